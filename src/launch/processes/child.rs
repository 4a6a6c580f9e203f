//! A handle to a child process that survives a re-exec of the parent, which `std::process::Child` does not.

use crate::cluster::restart::{HandoverFileIndex, HandoverFiles};
use crate::error::Result;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde::{Deserialize, Serialize};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

pub(super) struct Child {
    pid: Pid,
    pub(super) stdin: Option<OwnedFd>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedChild {
    pid: i32,
    stdin: Option<HandoverFileIndex>,
}

impl From<std::process::Child> for Child {
    fn from(child: std::process::Child) -> Self {
        Self { pid: Pid::from_child(&child), stdin: child.stdin.map(OwnedFd::from) }
    }
}

impl Child {
    pub(super) fn signal(&self, signal: Signal) {
        let _ended = kill_process(self.pid, signal);
    }

    /// Returns the child's exit status if it has exited. Its PID may be reused after that.
    pub(super) fn wait(&self, options: WaitOptions) -> Option<ExitStatus> {
        Some(ExitStatus::from_raw(waitpid(Some(self.pid), options).ok()??.1.as_raw()))
    }

    pub(super) fn save_for_handover(&mut self, files: &mut HandoverFiles) -> SavedChild {
        SavedChild {
            pid: self.pid.as_raw_nonzero().get(),
            stdin: self.stdin.take().map(|stdin| files.add(stdin)),
        }
    }
}

impl SavedChild {
    pub(super) fn adopt(self, files: &mut HandoverFiles) -> Result<Child> {
        let pid = Pid::from_raw(self.pid).ok_or("invalid process ID handed over from before the restart")?;
        Ok(Child { pid, stdin: self.stdin.map(|stdin| files.take(&stdin)).transpose()? })
    }
}
