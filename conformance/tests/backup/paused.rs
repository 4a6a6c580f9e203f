//! A command that waits at a step of its work.

use crate::{s3, wait_until};
use redoubt_conformance::{redoubt_binary, scratch_dir};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

/// It is killed when dropped.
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

    /// Lets it go on to its end. The error is what it has logged.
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

/// The pauses leave the processor to the command.
fn wait_calmly(what: &str, mut is_so: impl FnMut() -> bool) {
    wait_until(what, || {
        std::thread::park_timeout(Duration::from_millis(20));
        is_so()
    });
}
