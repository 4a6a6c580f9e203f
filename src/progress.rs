//! Progress reporting for long operations. As with logging, the operation reports and the command line decides what is
//! shown.

#[cfg(feature = "test-hooks")]
mod test_hook;

use std::sync::OnceLock;

/// Creates a progress display with a label. The result is called with the amount done and the total, and the display
/// ends when it is dropped.
pub(crate) type DisplayFactory = fn(&str) -> Box<dyn FnMut(u64, u64)>;

static DISPLAY_FACTORY: OnceLock<DisplayFactory> = OnceLock::new();

/// Sets how progress is displayed. Only the first call has an effect.
pub(crate) fn set_progress_display(display: DisplayFactory) {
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
/// It does nothing without the Cargo feature `test-hooks`.
pub(crate) fn mark_step(_name: &str) {
    #[cfg(feature = "test-hooks")]
    test_hook::record_step_and_maybe_pause(_name);
}
