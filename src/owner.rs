//! What `redoubt start` does for other commands. It keeps its process id throughout, so that a service manager notices nothing.

use crate::requests::{self, Call};
use crate::{Start, ctl, signals};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

const SOCKET: &str = "owner";
/// Locked by a command that has the volume for itself. A server starts only when it is free.
const MAINTENANCE_FILE: &str = "maintenance";
/// Set in the environment of a process that has started itself again.
const RESTARTED: &str = "REDOUBT_RESTARTED";
const LOOK: Duration = Duration::from_millis(20);

/// Who waits for this process to have stopped its cluster.
static SUSPENDER: Mutex<Option<Call>> = Mutex::new(None);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Answered with a [`Description`].
    Describe,
    /// Stop the cluster, answer, and start it again.
    Suspend,
    RestartNode(u16),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) pid: u32,
    /// What members are started from.
    pub(crate) binary: PathBuf,
    /// See [`crate::upgrade::formats`].
    pub(crate) formats: String,
    /// Those of the command line.
    pub(crate) settings: Vec<String>,
}

/// Answers while it lives.
pub(crate) struct Owner {
    socket: PathBuf,
    /// Storage nodes that are to be started again.
    pub(crate) restarts: mpsc::Receiver<(u16, Call)>,
}

impl Owner {
    /// For who has locked the directory.
    pub(crate) fn serve(start: &Start) -> Result<Self, String> {
        let (restart, restarts) = mpsc::channel();
        let (pid, formats) = (std::process::id(), crate::upgrade::formats());
        let description = Description { pid, binary: binary()?, formats, settings: start.settings.clone() };
        let handle = move |request, call: Call| match request {
            Request::Describe => call.answer(Ok(&description)),
            Request::RestartNode(id) => drop(restart.send((id, call))),
            Request::Suspend => {
                *SUSPENDER.lock() = Some(call);
                signals::stop();
            }
        };
        if let Err(error) = requests::serve(&start.directory, SOCKET, handle) {
            tracing::warn!(%error, "no socket for commands: backtrack and ctl upgrade will not find this server");
        }
        Ok(Self { socket: start.directory.join(SOCKET), restarts })
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let _absent = fs::remove_file(&self.socket);
    }
}

/// Runs a server, and again if it was suspended.
pub(crate) fn run(start: &Start, serve: impl FnOnce(&Start) -> Result<(), String>) -> Result<(), String> {
    binary()?;
    if let Ok(file) = File::open(start.directory.join(MAINTENANCE_FILE))
        && file.try_lock_shared().is_err()
    {
        tracing::info!("waiting for a backtrack to end");
        file.lock_shared().map_err(|error| error.to_string())?;
    }
    // The volume is not new the second time.
    let segment_pages = start.segment_pages.filter(|_| std::env::var_os(RESTARTED).is_none());
    serve(&Start { segment_pages, ..start.clone() })?;
    let Some(suspender) = SUSPENDER.lock().take() else { return Ok(()) };
    suspender.answer(Ok(()));
    start_again()
}

/// Replaces this process by a new run of its command line. Returns only if that fails.
pub(crate) fn start_again() -> Result<(), String> {
    let error = Command::new(binary()?).args(std::env::args_os().skip(1)).env(RESTARTED, "1").exec();
    Err(format!("could not start again: {error}"))
}

/// Where this program was at the first call. Later the file may have been replaced.
pub(crate) fn binary() -> Result<PathBuf, String> {
    static BINARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    // A chroot may have no /proc.
    let as_called = |error| std::env::args_os().next().map(PathBuf::from).ok_or(error);
    let find = || {
        std::env::current_exe()
            .or_else(as_called)
            .map_err(|error| format!("this program cannot be found: {error}"))
    };
    BINARY.get_or_init(find).clone()
}

/// Whether a `redoubt start` runs in a directory, and is not stopping.
pub(crate) fn is_there(directory: &Path) -> bool {
    Call::to(directory, SOCKET).is_ok()
}

/// Asks the `redoubt start` that runs in a directory.
pub(crate) fn ask<A: serde::de::DeserializeOwned>(directory: &Path, request: &Request) -> Result<A, String> {
    let call = Call::to(directory, SOCKET);
    call.map_err(|error| format!("no server answers in \"{}\": {error}", directory.display()))?
        .ask(request, None)
}

/// Does `work` while a running cluster is stopped. It starts again however that ends.
pub(crate) fn while_suspended<T>(directory: &Path, pid: u32, work: impl FnOnce() -> T) -> Result<T, String> {
    let lock = File::create(directory.join(MAINTENANCE_FILE)).map_err(|error| error.to_string())?;
    lock.try_lock().map_err(|_| "another backtrack is under way")?;
    ask::<()>(directory, &Request::Suspend)?;
    let done = work();
    drop(lock);
    if let Err(error) = wait_for_writer(directory, pid) {
        tracing::error!("{error}");
    }
    Ok(done)
}

/// Waits for as long as the process lives that is to start one.
pub(crate) fn wait_for_writer(directory: &Path, pid: u32) -> Result<(), String> {
    while !ctl::status(directory).is_ok_and(|status| status["writer"].is_object()) {
        let has_ended =
            || !fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
        let had_ended = has_ended();
        std::thread::park_timeout(LOOK);
        if had_ended && has_ended() {
            return Err("the server did not start again; its log says why".into());
        }
    }
    Ok(())
}
