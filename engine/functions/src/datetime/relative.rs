//! Tracks the parsing of relative date and time inputs such as `now` and `today`, whose value depends on the current
//! transaction.

use std::cell::Cell;

thread_local! {
    static READ: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn note_read() {
    READ.set(READ.get() + 1);
}

/// Calls `run`. Returns its result and whether it parsed a relative date or time.
pub fn noting_relative_times<T>(run: impl FnOnce() -> T) -> (T, bool) {
    let before = READ.get();
    let result = run();
    (result, READ.get() != before)
}
