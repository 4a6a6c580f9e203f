//! Server processes that the benchmark starts and that are killed when it exits.

use redoubt_conformance::members::is_running;
use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Returns a command prefix that makes the kernel kill the process when the benchmark exits for any reason. It uses
/// setpriv(1) from util-linux.
pub fn kill_on_parent_exit_command() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]);
    command
}

/// A child process that is killed on drop.
pub struct OwnedProcess(Child);

impl OwnedProcess {
    /// Starts the process and appends its output to `log`.
    pub fn start(mut command: Command, log: &Path) -> Result<OwnedProcess, String> {
        let file = OpenOptions::new().create(true).append(true).open(log);
        let file = file.map_err(|error| format!("{}: {error}", log.display()))?;
        let again = file.try_clone().map_err(|error| error.to_string())?;
        command.stdin(Stdio::null()).stdout(file).stderr(again);
        command.spawn().map(OwnedProcess).map_err(|error| format!("{command:?}: {error}"))
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Kills the process and its descendants with `kill -9`. Returns once all have exited and released their locks and
    /// ports.
    pub fn kill(&mut self) {
        let mut all = crate::accounting::process_tree(self.pid());
        // Kill parents first, so that a supervisor cannot restart its children.
        all.retain(|pid| *pid != self.pid());
        if !all.is_empty() {
            // Use one command, so that the children have no time to begin a clean shutdown. A process that has already
            // exited is not an error.
            let pids = std::iter::once(self.pid()).chain(all.iter().copied()).map(|pid| pid.to_string());
            let _gone = Command::new("kill").arg("-9").args(pids).stderr(Stdio::null()).status();
        }
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
        while all.iter().any(|pid| is_running(*pid)) {
            std::thread::yield_now();
        }
    }
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
