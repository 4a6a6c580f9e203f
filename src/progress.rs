//! Progress reporting for long operations. As with logging, the operation reports and the command line decides what is
//! shown.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// The environment variable with which tests name a directory in which [`mark_step`] records each step and checks
/// whether to pause.
const TEST_STEPS_ENV_VAR: &str = "REDOUBT_TEST_STEPS";

/// Creates a progress display with a label. The result is called with the amount done and the total, and the display
/// ends when it is dropped.
pub(crate) type DisplayFactory = fn(&str) -> Box<dyn FnMut(u64, u64)>;

static DISPLAY_FACTORY: OnceLock<DisplayFactory> = OnceLock::new();

/// Sets how progress is displayed. Only the first call has an effect.
pub(crate) fn set_display(display: DisplayFactory) {
    DISPLAY_FACTORY.get_or_init(|| display);
}

/// Runs `work`, passing it a callback to report the amount done and the total.
pub(crate) fn with_progress<T>(label: &str, work: impl FnOnce(&mut dyn FnMut(u64, u64)) -> T) -> T {
    match DISPLAY_FACTORY.get() {
        Some(display) => work(&mut *display(label)),
        None => work(&mut |_, _| ()),
    }
}

/// Marks a named intermediate state of a multi-step operation, so that tests can interrupt it there. From each such
/// state the operation can be finished or undone, even after a kill or on a full disk;
/// `conformance/tests/faults/steps.rs` tests them all.
///
/// If a test has named a steps directory, the step's name is appended to the file `passed` in it. If a file with the
/// step's name exists there, it is renamed to `waiting`, and this thread waits until it is removed.
pub(crate) fn mark_step(name: &str) {
    let Some(dir) = std::env::var_os(TEST_STEPS_ENV_VAR).map(PathBuf::from) else { return };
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
