//! Interrupts that abort a running statement: a cancel request, or the server's memory limit.
//!
//! While a session runs on a thread, its interrupt source and its [`memory::Account`] are installed in thread-local
//! storage. Code without access to the session, such as the parser or a scalar function, can therefore call [`check`].

pub mod memory;

use redoubt_error::PgResult;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A source of interrupts for a running statement.
pub trait Interruptible: Send + Sync {
    /// Checks for a pending interrupt, and calls [`memory::check_memory_limit`].
    ///
    /// # Errors
    /// Returns the error that must abort the statement.
    fn check(&self) -> PgResult<()>;
}

/// The number of calls to [`check_periodically`] between two full checks.
const CALLS_PER_INTERRUPT_CHECK: u32 = 64;

thread_local! {
    static PERIODIC_CALL_COUNT: Cell<u32> = const { Cell::new(0) };
    static INTERRUPT_SOURCE: RefCell<Option<Arc<dyn Interruptible>>> = const { RefCell::new(None) };
}

/// Runs a closure with `interrupt_source` installed as this thread's interrupt source.
pub fn with_interrupts<T>(source: Arc<dyn Interruptible>, run: impl FnOnce() -> T) -> T {
    with_interrupt_source(Some(source), run)
}

/// Runs a closure with interrupts held off, for short attempts whose errors are ignored. An interrupt stays pending
/// until the next check.
pub fn hold_interrupts<T>(run: impl FnOnce() -> T) -> T {
    with_interrupt_source(None, run)
}

#[inline]
fn with_interrupt_source<T>(source: Option<Arc<dyn Interruptible>>, run: impl FnOnce() -> T) -> T {
    struct RestoreInterruptSourceGuard(Option<Arc<dyn Interruptible>>);
    impl Drop for RestoreInterruptSourceGuard {
        fn drop(&mut self) {
            INTERRUPT_SOURCE.set(self.0.take());
        }
    }
    let _restore = RestoreInterruptSourceGuard(INTERRUPT_SOURCE.replace(source));
    run()
}

/// Checks for interrupts, like `CHECK_FOR_INTERRUPTS`. Call it in each iteration of a loop whose time or memory is not
/// bounded by one pass over its input.
///
/// # Errors
/// Returns the error that must abort the statement.
pub fn check() -> PgResult<()> {
    INTERRUPT_SOURCE.with_borrow(|source| source.as_ref().map_or(Ok(()), |source| source.check()))
}

/// A cheap interrupt check for long sequences of short steps, such as visiting the nodes of a query tree. It costs a
/// few instructions, and makes a full check every few dozen calls, or sooner if the thread has allocated a lot.
///
/// # Errors
/// Same as [`check`].
#[inline]
pub fn check_periodically() -> PgResult<()> {
    #[cold]
    fn check_now() -> PgResult<()> {
        check().and_then(|()| memory::check_memory_limit())
    }
    let steps = PERIODIC_CALL_COUNT.get().wrapping_add(1);
    PERIODIC_CALL_COUNT.set(steps);
    if steps.is_multiple_of(CALLS_PER_INTERRUPT_CHECK) || memory::is_memory_sample_due() {
        check_now()
    } else {
        Ok(())
    }
}

/// A very cheap interrupt check for loops that allocate a little in each iteration, so that a long run always uses much
/// memory. It costs one comparison, and does nothing while the statement uses less than
/// [`memory::MEMORY_MEASUREMENT_INTERVAL_BYTES`].
///
/// # Errors
/// Same as [`check`].
#[inline]
pub fn check_interrupts_if_memory_use_is_high() -> PgResult<()> {
    #[cold]
    fn check_memory_limit_and_maybe_interrupts() -> PgResult<()> {
        memory::check_memory_limit()?;
        let usage = memory::current_account().map(|account| account.usage());
        if usage.is_some_and(|usage| usage.statement_bytes >= memory::MEMORY_MEASUREMENT_INTERVAL_BYTES) {
            check()
        } else {
            Ok(())
        }
    }
    if memory::is_memory_sample_due() { check_memory_limit_and_maybe_interrupts() } else { Ok(()) }
}

/// Like `Iterator::any`, but checks for interrupts before each item, for predicates that may be slow.
///
/// # Errors
/// Fails if `test` or [`check`] fails.
pub fn any_interruptibly<T>(items: &[T], mut test: impl FnMut(&T) -> PgResult<bool>) -> PgResult<bool> {
    for item in items {
        check()?;
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Like `Iterator::all`, but checks for interrupts before each item, for predicates that may be slow.
///
/// # Errors
/// Same as [`any_interruptibly`].
pub fn all_interruptibly<T>(items: &[T], mut test: impl FnMut(&T) -> PgResult<bool>) -> PgResult<bool> {
    any_interruptibly(items, |item| test(item).map(|holds| !holds)).map(|fails| !fails)
}

/// A statement's interrupt source and memory account, for use by a worker thread that runs on its behalf.
#[derive(Clone)]
pub struct WorkerContext {
    interrupt_source: Option<Arc<dyn Interruptible>>,
    account: Option<Arc<memory::Account>>,
}

impl WorkerContext {
    /// Captures the calling thread's interrupt source and memory account.
    pub fn from_current_thread() -> WorkerContext {
        WorkerContext {
            interrupt_source: INTERRUPT_SOURCE.with_borrow(Clone::clone),
            account: memory::current_account(),
        }
    }

    /// Creates a worker's context with the calling thread's memory account and a separate interrupt source. A worker
    /// cannot share the session's source, because reporting an interrupt clears it, so only one thread would see it.
    pub fn new(source: Arc<dyn Interruptible>) -> WorkerContext {
        WorkerContext { interrupt_source: Some(source), account: memory::current_account() }
    }

    /// Creates a context with the calling thread's memory account and no interrupt source, for work that is done in
    /// short pieces.
    pub fn without_interrupts() -> WorkerContext {
        WorkerContext { interrupt_source: None, account: memory::current_account() }
    }

    /// Runs a closure with the statement's interrupt source and memory account installed on the current thread.
    pub fn run<T>(&self, run: impl FnOnce() -> T) -> T {
        let heeded = || match &self.interrupt_source {
            Some(source) => with_interrupts(source.clone(), run),
            None => run(),
        };
        let result = match &self.account {
            Some(account) => account.run_with_memory_accounting(heeded),
            None => heeded(),
        };
        memory::mark_reservation_idle();
        result
    }

    /// Wraps a future so that it is polled and dropped in this context.
    pub fn wrap_future<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        FutureInContext { context: self, future: Some(Box::pin(future)) }
    }
}

struct FutureInContext<F> {
    context: WorkerContext,
    /// The wrapped future. It is `None` only while this wrapper is being dropped.
    future: Option<Pin<Box<F>>>,
}

impl<F: Future> Future for FutureInContext<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let FutureInContext { context: delegation, future } = self.get_mut();
        delegation.run(|| future.as_mut().expect("a dropped task is not polled").as_mut().poll(context))
    }
}

impl<F> Drop for FutureInContext<F> {
    fn drop(&mut self) {
        self.context.run(|| self.future = None);
    }
}
