//! Runs a `redoubt` command that pauses at a named step.

use crate::{s3, wait_until};
use redoubt_conformance::{redoubt_binary, scratch_dir};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

/// A command that is paused at a step. The process is killed on drop.
pub(crate) struct Paused {
    command: Child,
    waiting: PathBuf,
}

impl Paused {
    pub(crate) fn at(step: &str, words: &[&str], dir: &Path) -> Paused {
        let (steps, mut command) = (scratch_dir("steps"), Command::new(redoubt_binary()));
        fs::write(steps.join(step), "").expect("written");
        s3::give_keys(&mut command).args(words).arg("-D").arg(dir).env("REDOUBT_TEST_STEPS", &steps);
        command.stderr(fs::File::create(steps.join("log")).expect("a file"));
        let paused =
            Paused { command: command.spawn().expect("the binary starts"), waiting: steps.join("waiting") };
        wait_calmly(step, || paused.waiting.exists());
        paused
    }

    /// Resumes the command and waits for it to exit. On failure, returns its log.
    pub(crate) fn finish(mut self) -> Result<(), String> {
        fs::remove_file(&self.waiting).expect("removed");
        wait_calmly("the command ends", || self.command.try_wait().expect("a child").is_some());
        let log = fs::read_to_string(self.waiting.with_file_name("log")).expect("a log");
        if self.command.wait().expect("a child").success() { Ok(()) } else { Err(log) }
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        let _has_ended = self.command.kill().and_then(|()| self.command.wait());
    }
}

/// Like `wait_until`, but sleeps between checks to leave CPU time for the command.
fn wait_calmly(what: &str, mut is_so: impl FnMut() -> bool) {
    wait_until(what, || {
        std::thread::park_timeout(Duration::from_millis(20));
        is_so()
    });
}
