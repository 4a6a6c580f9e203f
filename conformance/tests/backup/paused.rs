//! Runs a `redoubt` command that pauses at a named step.

use crate::{s3, wait_until};
use redoubt_conformance::{redoubt_binary, scratch_dir};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

/// A `redoubt` command that is paused at one of its named steps. The process is killed on drop.
pub(crate) struct PausedCommand {
    process: Child,
    waiting_marker_file: PathBuf,
}

impl PausedCommand {
    pub(crate) fn start_and_pause_at(step: &str, words: &[&str], dir: &Path) -> PausedCommand {
        let (steps, mut command) = (scratch_dir("steps"), Command::new(redoubt_binary()));
        fs::write(steps.join(step), "").expect("written");
        s3::set_credentials(&mut command).args(words).arg("-D").arg(dir).env("REDOUBT_TEST_STEPS", &steps);
        command.stderr(fs::File::create(steps.join("log")).expect("a file"));
        let paused = PausedCommand {
            process: command.spawn().expect("the binary starts"),
            waiting_marker_file: steps.join("waiting"),
        };
        poll_until(step, || paused.waiting_marker_file.exists());
        paused
    }

    /// Resumes the command and waits for it to exit. On failure, returns its log.
    pub(crate) fn finish(mut self) -> Result<(), String> {
        fs::remove_file(&self.waiting_marker_file).expect("removed");
        poll_until("the command ends", || self.process.try_wait().expect("a child").is_some());
        let log = fs::read_to_string(self.waiting_marker_file.with_file_name("log")).expect("a log");
        if self.process.wait().expect("a child").success() { Ok(()) } else { Err(log) }
    }
}

impl Drop for PausedCommand {
    fn drop(&mut self) {
        let _has_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Waits until `condition` holds, sleeping between checks to leave CPU time for the paused command.
fn poll_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_until(what, || {
        std::thread::park_timeout(Duration::from_millis(20));
        condition()
    });
}
