//! Lets a test observe the steps of an operation, and pause the process at one of them.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

/// The environment variable that names the directory which the test and the server share.
const STEPS_VARIABLE: &str = "REDOUBT_TEST_STEPS";

/// Appends a step's name to the file `passed` in the test's directory. If a file with the step's name exists, it is
/// renamed to `waiting`, and this thread waits until it is removed.
pub(super) fn record_step_and_maybe_pause(name: &str) {
    let Some(dir) = std::env::var_os(STEPS_VARIABLE).map(PathBuf::from) else { return };
    let (passed, waiting) =
        (File::options().create(true).append(true).open(dir.join("passed")), dir.join("waiting"));
    let _the_test_will_notice =
        passed.and_then(|mut passed| passed.write_all(format!("{name}\n").as_bytes()));
    if fs::rename(dir.join(name), &waiting).is_ok() {
        while waiting.exists() {
            std::thread::park_timeout(Duration::from_millis(10));
        }
    }
}
