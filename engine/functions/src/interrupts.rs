//! Cancelling the cores that take values alone, and so have no [`crate::Env`] to ask.
//!
//! A session lends its interrupts to the thread for as long as it runs there.

use redoubt_error::PgResult;
use std::cell::RefCell;
use std::sync::Arc;

/// What may end a statement from outside.
pub trait Interruptible {
    /// As [`crate::Env::check_interrupts`].
    ///
    /// # Errors
    /// The one that the statement is to end with.
    fn check(&self) -> PgResult<()>;
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Interruptible>>> = const { RefCell::new(None) };
}

/// Runs something whose long computations `source` may end.
pub fn heeding<T>(source: Arc<dyn Interruptible>, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<Arc<dyn Interruptible>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
            crate::memory::end_turn();
        }
    }
    let _restore = Restore(CURRENT.replace(Some(source)));
    run()
}

/// For each round of a loop whose work is not bounded by one pass over its input.
pub fn check() -> PgResult<()> {
    CURRENT.with_borrow(|source| source.as_ref().map_or(Ok(()), |source| source.check()))
}

/// `Iterator::any` of a test that may take long.
pub(crate) fn any<T>(items: &[T], mut test: impl FnMut(&T) -> PgResult<bool>) -> PgResult<bool> {
    for item in items {
        check()?;
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// `Iterator::all` of a test that may take long.
pub(crate) fn all<T>(items: &[T], mut test: impl FnMut(&T) -> PgResult<bool>) -> PgResult<bool> {
    any(items, |item| test(item).map(|holds| !holds)).map(|fails| !fails)
}
