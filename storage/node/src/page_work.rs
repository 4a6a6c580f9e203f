//! CPU work on pages that any thread of a node can run: decompressing, applying records, filtering and compressing.
//!
//! A job owns its input and touches no shard state, so a protection group's log and stores stay on one thread (decision
//! 62). Each thread has a queue that it serves first, and wakes other threads when jobs pile up.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use futures_channel::oneshot;
use futures_util::task::AtomicWaker;

use crate::pages::store::MAX_CONCURRENT_READS;
use crate::signal::yield_now;

/// How many page jobs (CPU work such as decompression) a thread runs before it yields to its log writes. Also, no other
/// thread is woken to help with fewer jobs than this.
const JOBS_PER_YIELD: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// One thread's handle to a node's queues of page jobs (CPU work such as decompression). The default handle has no
/// queues, and runs each job inline.
#[derive(Clone, Default)]
pub struct PageJobPool {
    queues: Option<Arc<[JobQueue]>>,
    thread_index: usize,
}

#[derive(Default)]
#[repr(align(128))]
struct JobQueue {
    jobs: Mutex<VecDeque<Job>>,
    /// How many times this queue's thread has woken another thread for help. Used to choose the next helper
    /// round-robin.
    helper_wake_count: AtomicUsize,
    is_notified: AtomicBool,
    waker: AtomicWaker,
}

impl PageJobPool {
    /// A handle without job queues, which runs each job immediately on the caller's thread.
    pub const RUN_INLINE: &'static Self = &Self { queues: None, thread_index: 0 };

    /// Creates a handle for each of `count` threads. Each thread must run [`crate::ShardHandle::run_page_job_worker`]
    /// concurrently with its shards.
    pub fn for_threads(count: usize) -> Vec<Self> {
        let queues: Option<Arc<[JobQueue]>> =
            (count > 1).then(|| (0..count).map(|_| JobQueue::default()).collect());
        (0..count).map(|thread_index| Self { queues: queues.clone(), thread_index }).collect()
    }

    /// Returns the number of page jobs, such as decompression, that this thread has queued and that have not started.
    pub fn waiting_job_count(&self) -> usize {
        self.queues.as_ref().map_or(0, |queues| queues[self.thread_index].jobs().len())
    }

    /// Runs one job, if there is any. Returns whether it was stolen from another thread.
    pub fn run_next_job(&self) -> Option<bool> {
        let queues = self.queues.as_ref()?;
        let take =
            |step: usize| Some((step, queues[(self.thread_index + step) % queues.len()].jobs().pop_front()?));
        let (step, job) = (0..queues.len()).find_map(take)?;
        job();
        Some(step > 0)
    }

    pub(crate) fn uses_shared_queues(&self) -> bool {
        self.queues.is_some()
    }

    /// Returns how many page jobs (CPU work such as decompression) a caller should keep in flight.
    pub(crate) fn concurrency(&self) -> usize {
        if self.uses_shared_queues() { MAX_CONCURRENT_READS } else { 1 }
    }

    /// Runs a job on any of the node's threads, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let Some(queues) = &self.queues else { return job() };
        let (own, (done, result)) = (&queues[self.thread_index], oneshot::channel());
        let waiting = {
            let mut jobs = own.jobs();
            jobs.push_back(Box::new(move || drop(done.send(job()))));
            jobs.len()
        };
        // Always wake this thread too, because the others may be busy or may have exited.
        own.notify();
        if waiting > JOBS_PER_YIELD && waiting % JOBS_PER_YIELD == 1 {
            let step = 1 + own.helper_wake_count.fetch_add(1, Ordering::Relaxed) % (queues.len() - 1);
            queues[(self.thread_index + step) % queues.len()].notify();
        }
        result.await.expect("a job on a page does not panic")
    }

    /// Runs queued page jobs whenever this thread is notified. Calls `on_stolen` with the number of jobs that it took
    /// from other threads' queues.
    pub(crate) async fn run_jobs_forever(&self, on_stolen: impl Fn(u64)) -> ! {
        let Some(queues) = &self.queues else { std::future::pending().await };
        loop {
            queues[self.thread_index].wait_for_notification().await;
            loop {
                let turn = std::iter::from_fn(|| self.run_next_job()).take(JOBS_PER_YIELD);
                let (done, stolen) =
                    turn.fold((0, 0), |(done, stolen), is_stolen| (done + 1, stolen + u64::from(is_stolen)));
                on_stolen(stolen);
                if done < JOBS_PER_YIELD {
                    break;
                }
                yield_now().await;
            }
        }
    }
}

impl JobQueue {
    fn jobs(&self) -> MutexGuard<'_, VecDeque<Job>> {
        // No job runs under the lock.
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify(&self) {
        if !self.is_notified.swap(true, Ordering::AcqRel) {
            self.waker.wake();
        }
    }

    async fn wait_for_notification(&self) {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_notified.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures_util::FutureExt;
    use futures_util::future::{Either, join_all, select};

    use super::*;

    #[test]
    fn other_threads_are_woken_only_for_a_backlog_and_are_not_required() {
        for (jobs, expected) in [(4, [0, 0]), (8, [4, 0]), (20, [4, 4])] {
            let threads = PageJobPool::for_threads(3);
            let mut all = pin!(join_all((0..jobs).map(|job| threads[0].run(move || job))));
            assert_eq!(all.as_mut().now_or_never(), None);
            let one_turn = |thread: usize| {
                let stolen = Cell::new(0);
                threads[thread].run_jobs_forever(|count| stolen.set(count)).now_or_never();
                stolen.get()
            };
            assert_eq!([1, 2].map(one_turn), expected);
            let own = pin!(threads[0].run_jobs_forever(|stolen| assert_eq!(stolen, 0)));
            let Either::Left((results, _)) = redoubt_io::block_on(select(all, own));
            assert_eq!(results, Vec::from_iter(0..jobs));
        }
    }
}
