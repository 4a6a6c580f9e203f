//! How far long work has come. As with the log, the work reports and the command line decides what is shown.

use std::sync::OnceLock;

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
