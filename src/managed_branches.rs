//! Branches, which are clones that their parent manages, and moments, which are hidden read-only clones of the past.
//! See `src/managed_branches/README.md`. `backup::branch` is something else: it marks a fork in a volume's history.

pub(crate) mod building;
pub(crate) mod child;
mod failure;
mod folder;
pub(crate) mod history;
pub(crate) mod list;
mod manager;
mod process;
mod remote;
pub(crate) mod requests;
mod settings;
pub(crate) mod store;

use crate::datadir::options::ServerOptions;
use crate::error::{Error, Result};
use crate::instance::server::BranchManagerGuard;
use manager::Manager;
use parking_lot::Mutex;
use redoubt_session::Instance;
use redoubt_session::branch_access::BranchMode;
use redoubt_session::branches::InterruptCheck;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Connects to a named socket in the directory of an instance, or of the writer for `None`, on whichever machine it runs.
pub(crate) type ConnectToSocketFn = fn(&Path, Option<u16>, &str) -> io::Result<UnixStream>;

/// The archive in a branch's data directory.
pub(crate) const HISTORY_DIR: &str = "archive";
/// How often idle processes are stopped and unused folders are deleted.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
/// How often the list is read, to find the branches that have expired or that another process has dropped.
const LIST_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long the linking of a large clone waits, so that it does not slow the clone's first queries.
const LINK_DELAY: Duration = Duration::from_secs(15);
/// How often a wait checks its condition, and whether the caller was interrupted.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// This process's manager. It is global because the process may become the writer long after it has started.
static MANAGER: Mutex<Option<Arc<Manager>>> = Mutex::new(None);

/// Keeps the manager running. Dropping it ends the processes that this server has started, and waits for them.
struct ManagerGuard {
    manager: Arc<Manager>,
    _maintenance: mpsc::Sender<()>,
}

impl Drop for ManagerGuard {
    fn drop(&mut self) {
        MANAGER.lock().take();
        self.manager.children.end_all();
        // The directory of a stopped server may be moved.
        if let Err(error) = self.manager.store.folders.link_held_origins(Duration::ZERO) {
            tracing::warn!(%error, "a branch still depends on the archive");
        }
    }
}

/// Gives a server its branch manager, which runs until the result is dropped. That of a branch is part of its
/// [`history::History`].
pub(crate) fn start(
    start: &ServerOptions,
    instance: &Arc<Instance>,
    connect_to_socket: ConnectToSocketFn,
) -> Result<BranchManagerGuard> {
    if BranchMode::current().is_some() {
        return Ok(Box::new(()));
    }
    let manager = Arc::new(Manager::new(&start.directory, instance, connect_to_socket)?);
    instance.set_branch_manager(manager.clone());
    *MANAGER.lock() = Some(manager.clone());
    if manager.store.machine_id.is_some() {
        serve_requests();
    }
    let (maintained, (_maintenance, stopped)) = (manager.clone(), mpsc::channel());
    let thread = std::thread::Builder::new().name("redoubt-branches".into());
    thread.spawn(move || maintain(&maintained, &stopped)).map_err(Error::ThreadSpawn)?;
    Ok(Box::new(ManagerGuard { manager, _maintenance }))
}

/// Makes this process the one that answers the directory's requests about branches. That is the writer, or on several
/// machines each directory's only instance.
pub(crate) fn serve_requests() {
    MANAGER.lock().iter().for_each(requests::serve);
}

fn maintain(manager: &Manager, stopped: &mpsc::Receiver<()>) {
    let (mut check_list_at, mut last_error) = (Instant::now(), None);
    let mut interval = MAINTENANCE_INTERVAL;
    while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        if !manager.store.folders.exist() {
            interval = LIST_CHECK_INTERVAL;
            continue;
        }
        interval = MAINTENANCE_INTERVAL;
        let mut outcome = manager.stop_idle_processes();
        let is_list_due = Instant::now() >= check_list_at;
        if is_list_due {
            check_list_at = Instant::now() + LIST_CHECK_INTERVAL;
            outcome = outcome.and(manager.store.discard_unused_folders());
            outcome = outcome.and(manager.store.folders.link_held_origins(LINK_DELAY));
        }
        if is_list_due || last_error.is_none() {
            let error = outcome.and(manager.store.folders.empty_trash()).err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(error, "could not clean up after a branch");
            }
            last_error = error;
        }
    }
}

/// Calls `attempt` until it returns a value. Returns `None` once `limit` has passed.
fn poll<T>(
    limit: Duration,
    check: InterruptCheck<'_>,
    mut attempt: impl FnMut() -> Result<Option<T>>,
) -> Result<Option<T>> {
    let began = Instant::now();
    loop {
        let value = attempt()?;
        let waited = began.elapsed();
        if value.is_some() || waited >= limit {
            return Ok(value);
        }
        check()?;
        std::thread::park_timeout((waited / 20).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL));
    }
}

/// Runs `work` on a thread of its own, which continues if the caller is interrupted. A session's thread must not enter
/// the runtime of the S3 client.
fn run_in_thread<T: Send + 'static>(
    check: InterruptCheck<'_>,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (done, outcome) = mpsc::channel();
    let thread = std::thread::Builder::new().name("redoubt-branches".into());
    thread.spawn(move || drop(done.send(work()))).map_err(Error::ThreadSpawn)?;
    wait_for_message(&outcome, check)?
        .unwrap_or_else(|| Err("a thread of the branch manager has failed".into()))
}

/// Receives one message. Returns `None` if there will be none.
fn wait_for_message<T>(messages: &mpsc::Receiver<T>, check: InterruptCheck<'_>) -> Result<Option<T>> {
    loop {
        match messages.recv_timeout(10 * POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => check()?,
            received => return Ok(received.ok()),
        }
    }
}

/// The [`InterruptCheck`] of a caller that nothing interrupts.
fn never_interrupted() -> redoubt_error::PgResult<()> {
    Ok(())
}
