//! A small thread pool for blocking calls, with futures that work on any executor.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use futures_channel::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// A thread pool with one job queue. When it is dropped, the threads finish the queued jobs and exit.
pub(crate) struct IoThreadPool {
    queue: Arc<Queue>,
    handles: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Queue {
    state: Mutex<QueueState>,
    changed_condvar: Condvar,
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    is_closed: bool,
}

impl IoThreadPool {
    /// Starts `count` threads, at least one.
    pub(crate) fn start(name: &str, count: usize) -> io::Result<Arc<Self>> {
        let mut threads = Self { queue: Arc::default(), handles: Vec::new() };
        for number in 0..count.max(1) {
            let queue = Arc::clone(&threads.queue);
            let builder = thread::Builder::new().name(format!("{name}-{number}"));
            // On error, dropping the pool stops the threads that were already started.
            threads.handles.push(builder.spawn(move || queue.run_jobs())?);
        }
        Ok(Arc::new(threads))
    }

    /// Queues a blocking call immediately, and returns a future for its result. Dropping the future does not cancel the
    /// call.
    pub(crate) fn run<T, F>(&self, call: F) -> impl Future<Output = io::Result<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> io::Result<T> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        self.queue.push(Box::new(move || {
            let result = call();
            // The caller may have dropped the future.
            let _ = sender.send(result);
        }));
        async move { receiver.await.unwrap_or_else(|_| Err(io::Error::other("the I/O call panicked"))) }
    }
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, QueueState> {
        // Jobs run outside the lock, so the state is consistent even if the lock is poisoned.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, job: Job) {
        self.state().jobs.push_back(job);
        self.changed_condvar.notify_one();
    }

    fn run_jobs(&self) {
        loop {
            let mut state = self.state();
            let job = loop {
                if let Some(job) = state.jobs.pop_front() {
                    break job;
                }
                if state.is_closed {
                    return;
                }
                state = self.changed_condvar.wait(state).unwrap_or_else(PoisonError::into_inner);
            };
            drop(state);
            // A panic fails only this call's future. The thread survives, because other jobs depend on it.
            let _ = catch_unwind(AssertUnwindSafe(job));
        }
    }
}

impl Drop for IoThreadPool {
    fn drop(&mut self) {
        self.queue.state().is_closed = true;
        self.queue.changed_condvar.notify_all();
        for handle in self.handles.drain(..) {
            // Joining prevents a late write from landing after the directory has been reopened and read. The last owner
            // may be a task that was woken and dropped on one of the pool's own threads, which cannot join itself.
            if handle.thread().id() != thread::current().id() {
                let _ = handle.join();
            }
        }
    }
}

impl fmt::Debug for IoThreadPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Threads").field("count", &self.handles.len()).finish_non_exhaustive()
    }
}
