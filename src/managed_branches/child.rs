//! The inside of a branch's or a moment's process: its instructions, its report, and the reasons for which it stops.

use super::building::BuildSpec;
use super::failure::Failure;
use super::folder::Folder;
use super::list::{OpeningPoint, OriginSummary};
use crate::datadir::options::ServerOptions;
use crate::datadir::requests::{self, RequestConnection};
use crate::error::{Error, Result};
use crate::signals;
use redoubt_archive::{CachedBaseImage, DiskSpace};
use redoubt_error::{PgError, code};
use redoubt_session::branch_access::BranchMode;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

/// The port in the name of the private socket.
pub(super) const PORT: u16 = 5432;
/// The request socket that exists exactly while the process accepts connections.
pub(super) const CONTROL_SOCKET: &str = "ready";
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a process may take to end its sessions and flush its log. It then exits, as in a crash.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// How long the process that has built a branch waits for the first login.
const FIRST_LOGIN_WAIT: Duration = Duration::from_secs(5);

/// What the parent tells a new process, as the first line of its standard input.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChildSpec {
    pub(super) folder: Folder,
    /// The branch's name, or `None` for a moment.
    pub(super) name: Option<String>,
    pub(super) terms: ProcessTerms,
    pub(super) settings: Vec<String>,
    pub(super) cache_bytes: u64,
    /// The free disk space below which the process stops. `None` stands for the disk's margin.
    pub(super) disk_reserve_bytes: Option<u64>,
    /// Where the past of a branch begins, once it has been built.
    pub(crate) opened: Option<OpeningPoint>,
    /// Set if the folder has no clone yet.
    pub(crate) build: Option<BuildSpec>,
}

/// What a login expects of a process.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct ProcessTerms {
    pub(super) has_outside_access: bool,
    /// When the parent loaded its configuration. A process that has had a user keeps the settings that it has.
    pub(super) config_load_time_us: i64,
}

/// A request to a running process.
#[derive(Serialize, Deserialize)]
pub(super) enum ControlRequest {
    /// Asks for the LSN from which the clone starts. A process that does not meet the terms stops instead.
    Check(ProcessTerms),
    Stop,
    /// Stops a process whose folder is about to be deleted.
    Discard,
}

/// This process, as a branch or a moment.
pub(crate) struct ChildProcess {
    pub(crate) spec: ChildSpec,
    lifeline: UnixStream,
    /// The open folder, through which the sockets have short paths.
    folder_handle: File,
    is_serving: AtomicBool,
    is_discarded: AtomicBool,
    /// Whether a login has come in time. It is unset while the process that has built a branch waits for one.
    has_had_user: OnceLock<bool>,
}

impl ChildSpec {
    pub(crate) fn serves_clients(&self) -> bool {
        self.build.as_ref().is_none_or(|build| build.serves_clients)
    }

    pub(super) fn label(&self) -> String {
        self.name.as_ref().map_or("the moment".into(), |name| format!("branch \"{name}\""))
    }
}

impl ChildProcess {
    /// Reads the instructions, and enters the safe mode of a branch or a moment. From now on the process stops when its
    /// parent does, or when the disk is nearly full.
    pub(crate) fn enter() -> Result<Arc<Self>> {
        let (lifeline, mut line) = (UnixStream::from(signals::original_stdin()?), String::new());
        BufReader::new(&lifeline).read_line(&mut line)?;
        let spec: ChildSpec = serde_json::from_str(&line)?;
        match spec.name.clone() {
            Some(name) => {
                BranchMode::Branch { name, has_outside_access: spec.terms.has_outside_access }.enter()
            }
            None => BranchMode::Moment.enter(),
        }
        CachedBaseImage::set_strict_cache_limit(spec.cache_bytes);
        let _only_for_display = rustix::thread::set_name(c"redoubt-branch");
        // When memory runs out, the kernel should kill a branch and not its parent.
        let _not_permitted = fs::write("/proc/self/oom_score_adj", "1000");
        let folder_handle = File::open(&spec.folder.0)?;
        let (is_serving, is_discarded, has_had_user) = Default::default();
        let process =
            Arc::new(Self { spec, lifeline, folder_handle, is_serving, is_discarded, has_had_user });
        process.stop_if_disk_is_low();
        let (orphaned, watched) = (process.clone(), process.clone());
        signals::on_stdin_closed(move || orphaned.stop()).map_err(Error::ThreadSpawn)?;
        let watch = move || {
            loop {
                thread::park_timeout(DISK_CHECK_INTERVAL);
                watched.stop_if_disk_is_low();
            }
        };
        thread::Builder::new()
            .name("redoubt-disk".into())
            .spawn::<_, ()>(watch)
            .map_err(Error::ThreadSpawn)?;
        Ok(process)
    }

    /// Returns a short path to the folder, for its sockets.
    pub(crate) fn socket_directory(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.folder_handle.as_raw_fd()).into()
    }

    pub(crate) fn server_options(&self) -> ServerOptions {
        let socket = format!("unix_socket_directories={}", self.socket_directory().display());
        ServerOptions {
            directory: self.spec.folder.data_dir(),
            port: Some(PORT),
            settings: self.spec.settings.iter().cloned().chain([socket]).collect(),
            ..ServerOptions::default()
        }
    }

    /// Opens the control socket, and tells the parent that clients may connect.
    pub(crate) fn announce_ready(self: &Arc<Self>, origin: OriginSummary) -> Result<()> {
        if self.spec.build.is_some() && self.spec.name.is_some() {
            self.stop_unless_used_soon()?;
        } else {
            self.has_had_user.get_or_init(|| true);
        }
        let process = self.clone();
        let handle = move |request, call: RequestConnection| match request {
            ControlRequest::Check(terms) if process.accepts_user(terms) => {
                // With its first user, the builder of a reset loses its share of the reserve.
                process.stop_if_disk_is_low();
                call.respond(Ok(origin.lsn));
            }
            _ => {
                process.is_discarded.fetch_or(matches!(request, ControlRequest::Discard), Ordering::SeqCst);
                drop(call);
                process.stop();
            }
        };
        requests::serve(&self.spec.folder.0, CONTROL_SOCKET, handle)?;
        self.is_serving.store(true, Ordering::SeqCst);
        self.report(Ok(origin));
        Ok(())
    }

    fn accepts_user(&self, terms: ProcessTerms) -> bool {
        let own = self.spec.terms;
        terms.has_outside_access == own.has_outside_access
            && *self.has_had_user.get_or_init(|| terms.config_load_time_us == own.config_load_time_us)
    }

    fn stop_unless_used_soon(self: &Arc<Self>) -> Result<()> {
        let process = self.clone();
        let wait = move || {
            thread::park_timeout(FIRST_LOGIN_WAIT);
            if !process.has_had_user.get_or_init(|| false) {
                process.stop();
            }
        };
        thread::Builder::new().name("redoubt-unused".into()).spawn(wait).map(drop).map_err(Error::ThreadSpawn)
    }

    pub(super) fn has_had_user(&self) -> bool {
        self.has_had_user.get() == Some(&true)
    }

    /// Sends the parent the outcome of the start or of the build. It reads only the first report.
    pub(crate) fn report(&self, outcome: Result<OriginSummary>) {
        let line =
            serde_json::to_string(&outcome.map_err(Failure::from)).expect("texts and numbers are JSON");
        let _parent_has_gone = (&self.lifeline).write_all((line + "\n").as_bytes());
    }

    /// Whether the parent has been told that clients may connect.
    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::SeqCst)
    }

    /// Whether the process is stopping for a reset or a drop.
    pub(super) fn is_discarded(&self) -> bool {
        self.is_discarded.load(Ordering::SeqCst)
    }

    /// Makes the next login start a new process, once this one has ended.
    pub(crate) fn refuse_new_users(&self) {
        let _absent = fs::remove_file(self.socket_directory().join(CONTROL_SOCKET));
    }

    /// Ends the process. Only a branch that accepts connections has anything to save.
    fn stop(&self) -> ! {
        self.refuse_new_users();
        if self.is_serving() && self.spec.name.is_some() {
            signals::request_stop();
            let began = std::time::Instant::now();
            while began.elapsed() < STOP_GRACE {
                thread::park_timeout(STOP_GRACE);
            }
        }
        std::process::exit(0)
    }

    fn stop_if_disk_is_low(&self) {
        let Some(disk) = DiskSpace::measure(&self.socket_directory()) else { return };
        let mut reserve_bytes = self.spec.disk_reserve_bytes.unwrap_or(disk.margin_bytes);
        // A reset must be possible for the branch that has used up the space.
        if !self.has_had_user() && self.spec.build.as_ref().is_some_and(|build| build.is_reset) {
            reserve_bytes /= 2;
        }
        if disk.free_bytes >= reserve_bytes {
            return;
        }
        let (label, free_mb, reserve_mb) = (self.spec.label(), disk.free_bytes >> 20, reserve_bytes >> 20);
        let message = format!(
            "{label} cannot run: {free_mb} MB of the disk are free, and {reserve_mb} MB are reserved"
        );
        tracing::warn!("{message}");
        let hint = "Drop or reset a branch, free other space, or lower redoubt.branch_disk_reserve.";
        self.report(Err(PgError::new(code::DISK_FULL, message).hint(hint).into()));
        self.stop();
    }
}
