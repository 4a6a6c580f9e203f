//! PID 1 of a container inherits all orphaned processes, whose zombies count towards the container's task limit. A
//! server cannot reap arbitrary children without taking exit statuses that its other threads are waiting for, so PID 1
//! runs the server as a child and does nothing else.

use crate::error::{Error, Result};
use crate::program;
use crate::signals::SighupBlockGuard;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// In PID 1, runs the command line as a child process and exits with its status. In any other process, just returns.
pub(super) fn run_as_init_if_pid_1() -> Result<()> {
    // A process that an earlier release has re-executed has sockets and children that it must keep.
    if !getpid().is_init() || program::is_restarted() {
        return Ok(());
    }
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::ThreadSpawn)?;
    std::process::exit(runtime.block_on(supervise())?)
}

async fn supervise() -> Result<i32> {
    let (mut ended, mut hangup) = (signal(SignalKind::child())?, signal(SignalKind::hangup())?);
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let blocked = SighupBlockGuard::new();
    let server = Pid::from_child(
        &std::process::Command::new(program::binary_path()?).args(std::env::args_os().skip(1)).spawn()?,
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
