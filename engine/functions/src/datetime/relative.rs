//! Tracks the parsing of relative date and time inputs such as `now` and `today`, whose value depends on the current
//! transaction.

use std::cell::Cell;

thread_local! {
    static READ: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn record_use() {
    READ.set(READ.get() + 1);
}

/// Calls `run`. Returns its result and whether it parsed a relative date or time.
pub fn detect_relative_times<T>(run: impl FnOnce() -> T) -> (T, bool) {
    let before = READ.get();
    let result = run();
    (result, READ.get() != before)
}
