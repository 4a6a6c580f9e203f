//! Threads that share the work of one index build or vacuum.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::interrupts::{self, Interruptible, WorkerContext};

/// The stack size of a worker. It equals a session's, because operator classes recurse into values.
const STACK_BYTES: usize = 16 << 20;
/// The interval at which the caller checks for interrupts while it waits for its workers.
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The number of worker threads to use in addition to the calling thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerCount(pub usize);

impl WorkerCount {
    /// Returns a count of up to `allowed` workers, limited by the number of CPU cores besides the caller's.
    pub fn up_to(allowed: usize) -> Self {
        static CORE_COUNT: OnceLock<usize> = OnceLock::new();
        Self(
            allowed.min(
                CORE_COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from)) - 1,
            ),
        )
    }

    /// Runs `work` on each task and returns the results in task order.
    ///
    /// # Errors
    /// The first error from `work`, or an interrupt of the caller. Either one stops the workers.
    pub fn parallel_map<T: Send, R: Send>(
        self,
        tasks: impl ExactSizeIterator<Item = T> + Send,
        work: impl Fn(T) -> PgResult<R> + Sync,
    ) -> PgResult<Vec<R>> {
        let threads = self.0.min(tasks.len().saturating_sub(1));
        let (tasks, results) = (Mutex::new(tasks.enumerate()), Mutex::new(Vec::new()));
        let failure = Arc::new(SharedFailure::default());
        let delegation = WorkerContext::new(failure.clone());
        let run = || loop {
            let Some((at, task)) = tasks.lock().next() else { break };
            match failure.check().and_then(|()| interrupts::check()).and_then(|()| work(task)) {
                Ok(result) => results.lock().push((at, result)),
                Err(error) => break failure.set(error),
            }
        };
        std::thread::scope(|scope| {
            let (running, ended) = channel::<()>();
            for running in std::iter::repeat_n(running, threads)
                .filter(|_| interrupts::memory::can_map_stack(STACK_BYTES))
            {
                let thread = std::thread::Builder::new().name("maintenance".into()).stack_size(STACK_BYTES);
                // If a thread cannot be started, the other threads do its share.
                let _ = thread.spawn_scoped(scope, || {
                    delegation.run(run);
                    drop(running);
                });
            }
            run();
            interrupts::memory::mark_reservation_idle();
            while ended.recv_timeout(INTERRUPT_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = failure.check().and_then(|()| interrupts::check()) {
                    failure.set(error);
                }
            }
        });
        if let Some(error) = failure.first_error.lock().take() {
            return Err(error);
        }
        let mut results = results.into_inner();
        results.sort_unstable_by_key(|(at, _)| *at);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Sorts in parallel: partitions the items at their median until the parts are small, then sorts the parts.
    ///
    /// # Errors
    /// Fails if interrupted.
    pub fn sort<T: Send>(
        self,
        items: &mut [T],
        order: impl Fn(&T, &T) -> std::cmp::Ordering + Sync,
    ) -> PgResult<()> {
        /// The minimum and maximum number of items that one worker sorts as one task. Fewer items are not worth a
        /// thread, and more would delay the handling of interrupts.
        const SORT_TASK_ITEM_LIMITS: (usize, usize) = (1 << 13, 1 << 19);
        if items.is_sorted_by(|a, b| order(a, b).is_le()) {
            return Ok(());
        }
        let most = items.len().div_ceil(self.0 + 1).clamp(SORT_TASK_ITEM_LIMITS.0, SORT_TASK_ITEM_LIMITS.1);
        let mut parts = vec![items];
        while parts[0].len() > most {
            let halves = self.parallel_map(parts.into_iter(), |part| {
                let (low, _, high) = part.select_nth_unstable_by(part.len() / 2, &order);
                Ok([low, high])
            })?;
            parts = halves.into_flattened();
        }
        self.parallel_map(parts.into_iter(), |part| {
            part.sort_unstable_by(&order);
            Ok(())
        })
        .map(drop)
    }
}

#[derive(Default)]
struct SharedFailure {
    has_failed: AtomicBool,
    first_error: Mutex<Option<PgError>>,
}

impl SharedFailure {
    fn set(&self, error: PgError) {
        self.first_error.lock().get_or_insert(error);
        self.has_failed.store(true, Ordering::Release);
    }
}

impl Interruptible for SharedFailure {
    fn check(&self) -> PgResult<()> {
        match self.has_failed.load(Ordering::Acquire) {
            true => Err(PgError::new(code::QUERY_CANCELED, "another worker has failed")),
            false => interrupts::memory::check_memory_limit(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorting_works_with_any_number_of_workers() {
        for (workers, count) in [(0, 0), (0, 9000), (1, 20_001), (4, 50_000)] {
            let mut items: Vec<u64> = (0..count).map(|n| n * 7919 % count).collect();
            WorkerCount(workers).sort(&mut items, u64::cmp).unwrap();
            assert!(items.into_iter().eq(0..count));
        }
    }

    #[test]
    fn parallel_map_interrupts_its_workers_and_returns_the_first_error() {
        let caller = std::thread::current().id();
        let result = WorkerCount(2).parallel_map(0..3, |_| -> PgResult<()> {
            while std::thread::current().id() != caller {
                interrupts::check()?;
                std::thread::yield_now();
            }
            Err(PgError::new(code::DIVISION_BY_ZERO, "first"))
        });
        assert_eq!(result.unwrap_err().message(), "first");
    }
}
