//! How far long work has come. As with the log, the work reports and the command line decides what is shown.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// For tests: names a directory in which [`step`] reports, and looks whether to wait.
const STEPS_VARIABLE: &str = "REDOUBT_TEST_STEPS";

/// Makes a display with a label. It is told how much of how much is done, and ends when it is dropped.
pub(crate) type Display = fn(&str) -> Box<dyn FnMut(u64, u64)>;

static DISPLAY: OnceLock<Display> = OnceLock::new();

/// The first call counts.
pub(crate) fn set_display(display: Display) {
    DISPLAY.get_or_init(|| display);
}

/// Runs `work`, which tells how much of how much it has done.
pub(crate) fn show<T>(label: &str, work: impl FnOnce(&mut dyn FnMut(u64, u64)) -> T) -> T {
    match DISPLAY.get() {
        Some(display) => work(&mut *display(label)),
        None => work(&mut |_, _| ()),
    }
}

/// Names a state that work of many steps has reached. From each it can be finished or undone, also after a kill or with a full
/// disk; `conformance/tests/faults/steps.rs` tries them all.
///
/// In a test's directory, the name is added to the file `passed`. If there is a file of that name, it is renamed to `waiting`,
/// and this thread waits until it is gone.
pub(crate) fn step(name: &str) {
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
