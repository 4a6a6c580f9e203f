//! Texts such as `now` and `today`, whose value is that of the transaction in which they are read.

use std::cell::Cell;

thread_local! {
    static READ: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn note_read() {
    READ.set(READ.get() + 1);
}

/// Does something, and says whether it has read such a text.
pub fn noting_relative_times<T>(run: impl FnOnce() -> T) -> (T, bool) {
    let before = READ.get();
    let result = run();
    (result, READ.get() != before)
}
