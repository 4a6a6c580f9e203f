//! Signal handling. A member stops on SIGINT or SIGTERM and, if it is supervised, when its supervisor exits.
//!
//! SIGHUP requests a reload, and never terminates a member. Its handler is installed first, and sets a flag that stays
//! set until the member is ready to reload. A newly executed program has no handler yet, so SIGHUP is blocked before a
//! program is executed: the kernel keeps the signal pending until [`unblock_sighup`].

use nix::sys::signal::{self as nix_signal, SigSet};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::process::{self, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, oneshot};

static STOP_REQUESTED: Notify = Notify::const_new();
static ORIGINAL_STDIN: OnceLock<OwnedFd> = OnceLock::new();
/// Whether SIGINT or SIGTERM has been received. The flag is needed because, once a handler has been installed for them,
/// these signals no longer terminate the process.
static HAS_STOP_SIGNAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let is_signalled = Arc::default();
    for number in [SIGINT, SIGTERM] {
        flag::register(number, Arc::clone(&is_signalled)).expect("these signals can be caught");
    }
    is_signalled
});

/// Whether a SIGHUP has been received that no reload has handled yet.
static IS_RELOAD_PENDING: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let is_due = Arc::default();
    flag::register(SIGHUP, Arc::clone(&is_due)).expect("this signal can be caught");
    is_due
});
/// Whether the process is still starting. While it is, SIGINT and SIGTERM terminate the process at once, with exit
/// code 0.
static IS_STARTING: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let is_starting = Arc::new(AtomicBool::new(true));
    for number in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(number, 0, Arc::clone(&is_starting))
            .expect("these signals can be caught");
    }
    is_starting
});

/// A guard that blocks SIGHUP in this thread, and in the programs that it starts, until it is dropped.
pub(crate) struct SighupBlockGuard(());

impl SighupBlockGuard {
    pub(crate) fn new() -> Self {
        SigSet::from(nix_signal::SIGHUP).thread_block().expect("the mask is valid");
        Self(())
    }
}

impl Drop for SighupBlockGuard {
    fn drop(&mut self) {
        SigSet::from(nix_signal::SIGHUP).thread_unblock().expect("the mask is valid");
    }
}

/// Unblocks SIGHUP. From then on, the signal makes a cluster member reload its configuration, and terminates any other
/// command.
pub(crate) fn unblock_sighup(blocked: SighupBlockGuard, is_member: bool) {
    if is_member {
        LazyLock::force(&IS_RELOAD_PENDING);
    }
    drop(blocked);
}

/// Makes sure that a pending reload request, or one that arrives during the re-exec, is handled by the new program.
/// Call it before re-executing the process.
pub(crate) fn preserve_reload_across_exec() -> SighupBlockGuard {
    let blocked = SighupBlockGuard::new();
    if take_reload_request() {
        request_reload();
    }
    blocked
}

/// Requests a reload of this process, as SIGHUP does.
pub(crate) fn request_reload() {
    LazyLock::force(&IS_RELOAD_PENDING);
    nix_signal::raise(nix_signal::SIGHUP).expect("the signal is valid");
}

/// Returns whether a reload has been requested since the last call.
pub(crate) fn take_reload_request() -> bool {
    IS_RELOAD_PENDING.swap(false, Ordering::SeqCst)
}

/// Calls `reload` for each reload request, including one made before this call.
pub(crate) async fn on_reload(mut reload: impl FnMut()) {
    // Handlers run in the order in which they were installed, so the flag is set before the stream wakes this task.
    LazyLock::force(&IS_RELOAD_PENDING);
    let mut hangups = match signal(SignalKind::hangup()) {
        Ok(hangups) => hangups,
        Err(error) => {
            tracing::error!(%error, "SIGHUP cannot be received");
            return;
        }
    };
    loop {
        if take_reload_request() {
            reload();
        }
        if hangups.recv().await.is_none() {
            return;
        }
    }
}

/// Makes SIGINT and SIGTERM exit the process successfully until [`wait_for_stop_signal`] is listening. Startup may wait
/// indefinitely, for etcd or for storage nodes, and is safe to interrupt anywhere, so the process exits at once.
pub(crate) fn exit_on_stop_during_startup() {
    LazyLock::force(&IS_STARTING);
}

/// The environment variable through which a re-executed process learns that it was signalled to stop before the `exec`.
/// Child processes inherit the variable. It therefore contains the PID, so that they can tell that it does not apply to
/// them.
const STOPPING_PID_ENV_VAR: &str = "REDOUBT_STOPPING_PID";

/// Passes an already received SIGINT or SIGTERM on across a re-exec, so that the new program takes over this one's
/// state and then stops cleanly. Any such signal that arrives between this call and the installation of the new
/// program's handlers kills the process.
pub(crate) fn preserve_stop_across_exec(next_run: &mut Command) -> std::io::Result<()> {
    for number in [SIGINT, SIGTERM] {
        flag::register_conditional_default(number, Arc::new(AtomicBool::new(true)))?;
    }
    if has_stop_signal() {
        next_run.env(STOPPING_PID_ENV_VAR, process::id().to_string());
    }
    Ok(())
}

/// Returns whether SIGINT or SIGTERM has been received, as opposed to only a call to [`request_stop`].
pub(crate) fn has_stop_signal() -> bool {
    HAS_STOP_SIGNAL.load(Ordering::SeqCst)
}

/// Returns the standard input that the process was originally started with.
pub(crate) fn original_stdin() -> std::io::Result<OwnedFd> {
    ORIGINAL_STDIN.get().map_or_else(|| std::io::stdin().as_fd().try_clone_to_owned(), OwnedFd::try_clone)
}

/// Records the original standard input, in a process that has re-executed itself with a different one.
pub(crate) fn set_original_stdin(first: OwnedFd) {
    ORIGINAL_STDIN.get_or_init(|| first);
}

/// Makes this process stop, as SIGTERM does.
pub(crate) fn request_stop() {
    STOP_REQUESTED.notify_one();
}

/// Completes on SIGINT or SIGTERM. If a supervisor started this process (`owned`), it also completes when the
/// supervisor's pipe to standard input is closed.
pub(crate) async fn wait_for_stop_signal(owned: bool) {
    let orphaned =
        async move { if owned { wait_for_stdin_closed().await } else { std::future::pending().await } };
    let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    match (interrupt, terminate) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            LazyLock::force(&HAS_STOP_SIGNAL);
            IS_STARTING.store(false, Ordering::SeqCst);
            if std::env::var(STOPPING_PID_ENV_VAR) == Ok(process::id().to_string()) {
                return;
            }
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                () = orphaned => {}
                () = STOP_REQUESTED.notified() => {}
            }
        }
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "signals cannot be received; stopping");
        }
    }
}

/// Calls `then` on a separate thread when standard input is closed.
pub(crate) fn on_stdin_closed(then: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    let mut input = std::fs::File::from(original_stdin()?);
    let watch = move || {
        let mut bytes = [0; 64];
        while input.read(&mut bytes).is_ok_and(|count| count > 0) {}
        then();
    };
    std::thread::Builder::new().name("redoubt-owner".into()).spawn(watch).map(drop)
}

async fn wait_for_stdin_closed() {
    let (ended, wait) = oneshot::channel();
    // A failed send is harmless: the receiver is gone only when the process is exiting anyway.
    match on_stdin_closed(move || _ = ended.send(())) {
        Ok(_) => {
            let _ = wait.await;
        }
        Err(_) => std::future::pending().await,
    }
}

/// Blocks until the process is signalled to stop.
pub(crate) fn block_until_stop_signal(owned: bool) {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(wait_for_stop_signal(owned)),
        Err(error) => tracing::error!(%error, "signals cannot be received; stopping"),
    }
}

/// Spawns a thread that exits when the process is signalled to stop.
pub(crate) fn watch_for_stop() -> std::io::Result<std::thread::JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new()
        .name("redoubt-signals".into())
        .spawn(move || runtime.block_on(wait_for_stop_signal(false)))
}
