//! When to stop: at SIGINT, at SIGTERM, and, for a member that another process owns, when that process has gone.

use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::OnceLock;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, oneshot};

static STOP: Notify = Notify::const_new();
static REPLACED_INPUT: OnceLock<OwnedFd> = OnceLock::new();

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
