//! Tracks the parsing of relative date and time inputs such as `now` and `today`, whose value depends on the current
//! transaction.

use std::cell::Cell;

thread_local! {
    static RELATIVE_TIMES_PARSED: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn record_relative_time() {
    RELATIVE_TIMES_PARSED.set(RELATIVE_TIMES_PARSED.get() + 1);
}

/// Calls `run`. Returns its result and whether it parsed a relative date or time.
pub fn detect_relative_times<T>(run: impl FnOnce() -> T) -> (T, bool) {
    let before = RELATIVE_TIMES_PARSED.get();
    let result = run();
    (result, RELATIVE_TIMES_PARSED.get() != before)
}
