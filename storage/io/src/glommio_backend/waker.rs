//! Wakes the single task of a glommio executor, from its own thread or from others.
//!
//! The future is never given glommio's wakers: they count clones in sixteen bits, queue every cross-thread wake-up
//! separately, and can free the task while another thread is dropping the last clone. It gets this module's waker
//! instead, which any thread may clone, keep, use and drop. Only the first wake-up between two polls is forwarded to
//! the executor.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use glommio::timer::Timer;

/// How many times in a row a self-waking future is polled before I/O completions are processed.
const MAX_CONSECUTIVE_POLLS: usize = 2;
/// The duration of the timer with which a task yields to glommio's reactor. A shorter timer would already have expired
/// when it is first polled.
const SHORTEST_WAIT: Duration = Duration::from_micros(1);

thread_local! {
    /// The waker whose future this thread is currently polling, or null.
    static CURRENT_WAKER: Cell<*const TaskWaker> = const { Cell::new(ptr::null()) };
}

/// The waker given to the executor's single future.
#[derive(Default)]
struct TaskWaker {
    /// Whether the future has been woken since it was last polled.
    is_woken: AtomicBool,
    /// Whether the future woke itself during the current poll. Accessed only by its own thread.
    woke_itself: AtomicBool,
    /// The task's waker, until the future has ended. It is cloned and dropped by the task's thread only.
    task_waker: Mutex<Option<Waker>>,
}

impl TaskWaker {
    fn set_task_waker(&self, task: Option<Waker>) {
        *self.task_waker.lock().unwrap_or_else(PoisonError::into_inner) = task;
    }

    /// Polls the future once. Afterwards, the `woke_itself` field shows whether the future woke itself during the poll.
    fn poll<F: Future>(self: &Arc<Self>, waker: &Waker, future: Pin<&mut F>) -> Poll<F::Output> {
        // This makes everything written before a wake-up visible to the poll.
        self.is_woken.swap(false, Ordering::AcqRel);
        self.woke_itself.store(false, Ordering::Relaxed);
        let _polled = PollingGuard::enter(self);
        future.poll(&mut Context::from_waker(waker))
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        if ptr::eq(CURRENT_WAKER.get(), Arc::as_ptr(self)) {
            self.woke_itself.store(true, Ordering::Relaxed);
            return;
        }
        let task = self.task_waker.lock().unwrap_or_else(PoisonError::into_inner);
        task.iter().for_each(Waker::wake_by_ref);
    }
}

/// A guard that marks this thread as polling until it is dropped, including by a panic.
struct PollingGuard;

impl PollingGuard {
    fn enter(bell: &Arc<TaskWaker>) -> Self {
        CURRENT_WAKER.set(Arc::as_ptr(bell));
        Self
    }
}

impl Drop for PollingGuard {
    fn drop(&mut self) {
        CURRENT_WAKER.set(ptr::null());
    }
}

/// A guard that clears the task's waker, on the task's thread, when the future finishes or is dropped.
struct ClearWakerGuard(Arc<TaskWaker>);

impl Drop for ClearWakerGuard {
    fn drop(&mut self) {
        self.0.set_task_waker(None);
    }
}

/// Runs a future in the calling task, using a `TaskWaker`.
///
/// Even if the future keeps waking itself, like a background loop that yields, I/O completions are still processed.
/// Without this wrapper, the executor, which never preempts a task, would run nothing else.
pub(super) async fn run_with_task_waker<F: Future>(future: F) -> F::Output {
    let bell = Arc::new(TaskWaker::default());
    let waker = Waker::from(Arc::clone(&bell));
    let silence = ClearWakerGuard(Arc::clone(&bell));
    let mut future = pin!(future);
    let mut is_first = true;
    let mut turn = None;
    poll_fn(move |context| {
        let bell = &silence.0;
        if std::mem::take(&mut is_first) {
            bell.set_task_waker(Some(context.waker().clone()));
        }
        drop(turn.take());
        for _ in 0..MAX_CONSECUTIVE_POLLS {
            if let Poll::Ready(output) = bell.poll(&waker, future.as_mut()) {
                return Poll::Ready(output);
            }
            if !bell.woke_itself.load(Ordering::Relaxed) {
                return Poll::Pending;
            }
        }
        turn = Some(yield_timer(context));
        Poll::Pending
    })
    .await
}

/// Returns an armed timer that wakes the task in the reactor's next iteration.
fn yield_timer(context: &mut Context<'_>) -> Timer {
    let mut wait = SHORTEST_WAIT;
    loop {
        let mut timer = Timer::new(wait);
        if Pin::new(&mut timer).poll(context).is_pending() {
            return timer;
        }
        wait *= 2;
    }
}

/// Yields to the reactor once, so that it processes and releases the last wake-ups of a finished task.
pub(super) async fn yield_to_reactor() {
    let mut turn = None;
    poll_fn(|context| match turn.take() {
        Some(_) => Poll::Ready(()),
        None => {
            turn = Some(yield_timer(context));
            Poll::Pending
        }
    })
    .await;
}
