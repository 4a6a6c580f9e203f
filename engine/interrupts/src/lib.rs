//! What ends a statement from outside its own code: a cancel, or the server's memory limit.
//!
//! A session lends its interrupts and its [`memory::Account`] to a thread for as long as it runs there. So code that
//! knows no session, such as the parser or a function of values, can call [`check`].

pub mod memory;

use redoubt_error::PgResult;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// What may end a statement from outside.
pub trait Interruptible: Send + Sync {
    /// Looks for an interrupt, and calls [`memory::check`].
    ///
    /// # Errors
    /// The one that the statement is to end with.
    fn check(&self) -> PgResult<()>;
}

/// [`check_periodically`] makes a full check after so many calls.
const STEPS_PER_CHECK: u32 = 64;

thread_local! {
    static STEPS: Cell<u32> = const { Cell::new(0) };
    static CURRENT: RefCell<Option<Arc<dyn Interruptible>>> = const { RefCell::new(None) };
}

/// Runs something whose long computations `source` may end.
pub fn heeding<T>(source: Arc<dyn Interruptible>, run: impl FnOnce() -> T) -> T {
    with_source(Some(source), run)
}

/// Runs a short attempt whose errors are ignored. An interrupt stays pending for the next check.
pub fn deferring<T>(run: impl FnOnce() -> T) -> T {
    with_source(None, run)
}

#[inline]
fn with_source<T>(source: Option<Arc<dyn Interruptible>>, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<Arc<dyn Interruptible>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
        }
    }
    let _restore = Restore(CURRENT.replace(source));
    run()
}

/// For each round of a loop whose work or memory is not bounded by one pass over its input.
///
/// # Errors
/// The one that the statement is to end with.
pub fn check() -> PgResult<()> {
    CURRENT.with_borrow(|source| source.as_ref().map_or(Ok(()), |source| source.check()))
}

/// For each step of a long series of short ones, such as the nodes of a query tree. It costs a few instructions, and makes the
/// full check after some dozen calls, or sooner if the thread has allocated much.
///
/// # Errors
/// As [`check`].
#[inline]
pub fn check_periodically() -> PgResult<()> {
    #[cold]
    fn check_now() -> PgResult<()> {
        check().and_then(|()| memory::check())
    }
    let steps = STEPS.get().wrapping_add(1);
    STEPS.set(steps);
    if steps.is_multiple_of(STEPS_PER_CHECK) || memory::is_sample_due() { check_now() } else { Ok(()) }
}

/// For each round of a loop that allocates little at a time, and only takes long if it allocates much. It costs a comparison, and
/// does nothing in a statement that holds less than [`memory::STEP_BYTES`].
///
/// # Errors
/// As [`check`].
#[inline]
pub fn check_if_large() -> PgResult<()> {
    #[cold]
    fn sample() -> PgResult<()> {
        memory::check()?;
        let usage = memory::current_account().map(|account| account.usage());
        if usage.is_some_and(|usage| usage.statement_bytes >= memory::STEP_BYTES) { check() } else { Ok(()) }
    }
    if memory::is_sample_due() { sample() } else { Ok(()) }
}

/// `Iterator::any` of a test that may take long.
///
/// # Errors
/// Those of `test` and of [`check`].
pub fn any<T>(items: &[T], mut test: impl FnMut(&T) -> PgResult<bool>) -> PgResult<bool> {
    for item in items {
        check()?;
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// `Iterator::all` of a test that may take long.
///
/// # Errors
/// As [`any`].
pub fn all<T>(items: &[T], mut test: impl FnMut(&T) -> PgResult<bool>) -> PgResult<bool> {
    any(items, |item| test(item).map(|holds| !holds)).map(|fails| !fails)
}

/// A statement's interrupts and account, for another thread that works for it.
#[derive(Clone)]
pub struct Delegation {
    source: Option<Arc<dyn Interruptible>>,
    account: Option<Arc<memory::Account>>,
}

impl Delegation {
    /// Those of this thread.
    pub fn inherit() -> Delegation {
        Delegation { source: CURRENT.with_borrow(Clone::clone), account: memory::current_account() }
    }

    /// This thread's account, with other interrupts: reporting a session's own would use them up.
    pub fn new(source: Arc<dyn Interruptible>) -> Delegation {
        Delegation { source: Some(source), account: memory::current_account() }
    }

    /// This thread's account alone, for work in short pieces.
    pub fn without_interrupts() -> Delegation {
        Delegation { source: None, account: memory::current_account() }
    }

    /// Runs something for the statement.
    pub fn run<T>(&self, run: impl FnOnce() -> T) -> T {
        let heeded = || match &self.source {
            Some(source) => heeding(source.clone(), run),
            None => run(),
        };
        let result = match &self.account {
            Some(account) => account.charge(heeded),
            None => heeded(),
        };
        memory::pause();
        result
    }

    /// A task that is polled and dropped for the statement.
    pub fn task<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        Task { delegation: self, future: Some(Box::pin(future)) }
    }
}

struct Task<F> {
    delegation: Delegation,
    /// Until it is dropped.
    future: Option<Pin<Box<F>>>,
}

impl<F: Future> Future for Task<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Task { delegation, future } = self.get_mut();
        delegation.run(|| future.as_mut().expect("a dropped task is not polled").as_mut().poll(context))
    }
}

impl<F> Drop for Task<F> {
    fn drop(&mut self) {
        self.delegation.run(|| self.future = None);
    }
}
