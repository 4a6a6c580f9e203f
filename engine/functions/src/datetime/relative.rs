//! Tracks the parsing of relative date and time inputs such as `now` and `today`, whose value depends on the current
//! transaction.

use std::cell::Cell;

thread_local! {
    static RELATIVE_TIME_PARSE_COUNT: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn count_relative_time_parse() {
    RELATIVE_TIME_PARSE_COUNT.set(RELATIVE_TIME_PARSE_COUNT.get() + 1);
}

/// Calls `run`. Returns its result and whether it parsed a relative date or time.
pub fn detect_relative_times<T>(run: impl FnOnce() -> T) -> (T, bool) {
    let before = RELATIVE_TIME_PARSE_COUNT.get();
    let result = run();
    (result, RELATIVE_TIME_PARSE_COUNT.get() != before)
}
