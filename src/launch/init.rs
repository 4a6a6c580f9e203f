//! The first process of a container inherits all orphans, and their zombies count towards its limit on tasks. A server cannot wait
//! for any child without taking other threads' results, so process 1 runs it as a child and does nothing else.

use crate::error::{Error, Result};
use crate::program;
use crate::signals::BlockedHangups;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Returns in any process but the first, which exits as its child does.
pub(super) fn leave_process_1() -> Result<()> {
    // One that an earlier release has started again has sockets and children to keep.
    if !getpid().is_init() || program::is_restarted() {
        return Ok(());
    }
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::Threads)?;
    std::process::exit(runtime.block_on(supervise())?)
}

async fn supervise() -> Result<i32> {
    let (mut ended, mut hangup) = (signal(SignalKind::child())?, signal(SignalKind::hangup())?);
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let blocked = BlockedHangups::new();
    let server = Pid::from_child(
        &std::process::Command::new(program::binary()?).args(std::env::args_os().skip(1)).spawn()?,
    );
    drop(blocked);
    loop {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == server {
                return Ok(status.exit_status().unwrap_or(128 + status.terminating_signal().unwrap_or(0)));
            }
        }
        let received = tokio::select! {
            _ = ended.recv() => continue,
            _ = hangup.recv() => Signal::HUP,
            _ = interrupt.recv() => Signal::INT,
            _ = terminate.recv() => Signal::TERM,
        };
        let _has_ended = kill_process(server, received);
    }
}
