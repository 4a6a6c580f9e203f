//! When to stop: at SIGINT, at SIGTERM, and, for a member that another process owns, when that process has gone.

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::process::{self, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, oneshot};

static STOP: Notify = Notify::const_new();
static REPLACED_INPUT: OnceLock<OwnedFd> = OnceLock::new();
/// Whether SIGINT or SIGTERM has come. Once they have had a listener, they no longer end the process by themselves.
static IS_SIGNALLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let is_signalled = Arc::default();
    for number in [SIGINT, SIGTERM] {
        flag::register(number, Arc::clone(&is_signalled)).expect("these signals can be caught");
    }
    is_signalled
});

/// Names a process that was told to stop before it started itself again. Its children inherit the variable, and are not meant.
const STOPPING_PID: &str = "REDOUBT_STOPPING_PID";

/// Passes a SIGINT or SIGTERM on to the next run of this process, which takes over what this one leaves and then stops cleanly.
/// From here until that run listens, they kill the process, as at any start.
pub(crate) fn pass_on(next_run: &mut Command) -> std::io::Result<()> {
    for number in [SIGINT, SIGTERM] {
        flag::register_conditional_default(number, Arc::new(AtomicBool::new(true)))?;
    }
    if is_signalled() {
        next_run.env(STOPPING_PID, process::id().to_string());
    }
    Ok(())
}

/// Whether SIGINT or SIGTERM has come, and not only [`stop`].
pub(crate) fn is_signalled() -> bool {
    IS_SIGNALLED.load(Ordering::SeqCst)
}

/// The standard input that the process was first started with.
pub(crate) fn standard_input() -> std::io::Result<OwnedFd> {
    REPLACED_INPUT.get().map_or_else(|| std::io::stdin().as_fd().try_clone_to_owned(), OwnedFd::try_clone)
}

/// For a process that has started itself again with another.
pub(crate) fn replace_standard_input(first: OwnedFd) {
    REPLACED_INPUT.get_or_init(|| first);
}

/// Tells this process to stop, as SIGTERM does.
pub(crate) fn stop() {
    STOP.notify_one();
}

/// Completes at SIGINT or SIGTERM; with `owned`, also when standard input ends, which its owner holds open.
pub(crate) async fn told_to_stop(owned: bool) {
    let orphaned =
        async move { if owned { standard_input_ends().await } else { std::future::pending().await } };
    let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    match (interrupt, terminate) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            LazyLock::force(&IS_SIGNALLED);
            if std::env::var(STOPPING_PID) == Ok(process::id().to_string()) {
                return;
            }
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                () = orphaned => {}
                () = STOP.notified() => {}
            }
        }
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "signals cannot be received; stopping");
        }
    }
}

/// SIGHUPs as they come: nothing if the process cannot have them.
pub(crate) fn told_to_reload() -> Option<Signal> {
    match signal(SignalKind::hangup()) {
        Ok(told) => Some(told),
        Err(error) => {
            tracing::error!(%error, "SIGHUP cannot be received");
            None
        }
    }
}

/// Calls `then` on a thread of its own when standard input ends.
pub(crate) fn when_orphaned(then: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    let mut input = std::fs::File::from(standard_input()?);
    let watch = move || {
        let mut bytes = [0; 64];
        while input.read(&mut bytes).is_ok_and(|count| count > 0) {}
        then();
    };
    std::thread::Builder::new().name("redoubt-owner".into()).spawn(watch).map(drop)
}

async fn standard_input_ends() {
    let (ended, wait) = oneshot::channel();
    // Nobody waits any more when the process is ending anyway.
    match when_orphaned(move || _ = ended.send(())) {
        Ok(_) => {
            let _ = wait.await;
        }
        Err(_) => std::future::pending().await,
    }
}

/// Blocks until told to stop.
pub(crate) fn wait(owned: bool) {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(told_to_stop(owned)),
        Err(error) => tracing::error!(%error, "signals cannot be received; stopping"),
    }
}

/// A message for each SIGHUP. The channel is closed when the process is told to stop.
pub(crate) fn reloads_until_stop() -> std::io::Result<std::sync::mpsc::Receiver<()>> {
    let (tell, told) = std::sync::mpsc::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.spawn({
        let tell = tell.clone();
        async move {
            let Some(mut reloads) = told_to_reload() else { return };
            while reloads.recv().await.is_some() && tell.send(()).is_ok() {}
        }
    });
    std::thread::Builder::new().name("redoubt-signals".into()).spawn(move || {
        runtime.block_on(told_to_stop(false));
        drop(tell);
    })?;
    Ok(told)
}
