//! An event loop that runs one future on the calling thread, woken by other threads, sockets and deadlines.
//!
//! The loop is the same with and without io_uring; only the system call in which it sleeps differs.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::Errno;

use crate::inline_poll::{self, PollFnSlot};
use crate::uring::Ring;
use crate::watch::{self, WatchedSocket};

/// How many times in a row a self-waking future is polled before the loop checks the kernel for events.
const MAX_CONSECUTIVE_POLLS: usize = 2;

const STATE_RUNNING: u8 = 0;
const STATE_WOKEN: u8 = 1;
const STATE_ASLEEP: u8 = 2;

/// Runs a future to completion on this thread, sleeping in `poll(2)`. Unlike with [`crate::block_on`], the future may
/// use a [`crate::SocketWatch`].
///
/// # Errors
/// When the system is out of file descriptors or memory.
pub fn block_on_with_poll<F: Future>(future: F) -> io::Result<F::Output> {
    run(future, &mut PollWaiter)
}

/// The mechanism with which an event loop waits for events.
pub(crate) trait EventWaiter {
    /// Waits for the wake-up eventfd, one of the sockets or the timeout, and marks the sockets that are readable.
    fn sleep(
        &mut self,
        wake_fd: BorrowedFd<'_>,
        sockets: &[Rc<WatchedSocket>],
        timeout: Option<Duration>,
    ) -> io::Result<()>;

    /// Wakes the tasks whose I/O operations have completed.
    fn wake_completed_tasks(&mut self) {}

    /// Returns the io_uring that the loop sleeps on, if it has no operations in flight.
    fn io_uring_if_idle(&self) -> Option<Ring> {
        None
    }
}

/// Runs a future to completion.
pub(crate) fn run<F: Future>(future: F, sleep: &mut impl EventWaiter) -> io::Result<F::Output> {
    let event_fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
    let doorbell =
        Arc::new(LoopWaker { state: AtomicU8::new(STATE_WOKEN), event_fd, poll_slot: PollFnSlot::default() });
    let waker = Waker::from(Arc::clone(&doorbell));
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    let mut sockets = Vec::new();
    loop {
        for _ in 0..MAX_CONSECUTIVE_POLLS {
            if doorbell.state.swap(STATE_RUNNING, Ordering::AcqRel) != STATE_WOKEN {
                break;
            }
            if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
                return Ok(output);
            }
        }
        let deadline = watch::collect_awaited_sockets(&mut sockets);
        let timeout = match doorbell.try_transition(STATE_RUNNING, STATE_ASLEEP) {
            true => deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())),
            false => Some(Duration::ZERO),
        };
        match sleep.io_uring_if_idle().filter(|_| timeout.is_none() && !watch::has_watched_sockets()) {
            Some(ring) => {
                if let Poll::Ready(output) =
                    sleep_allowing_inline_poll(ring, &doorbell, future.as_mut(), &mut context)?
                {
                    return Ok(output);
                }
            }
            None => sleep.sleep(doorbell.event_fd.as_fd(), &sockets, timeout)?,
        }
        // Mark the loop as running before waking any task, so that those wake-ups need no system call.
        doorbell.try_transition(STATE_ASLEEP, STATE_RUNNING);
        sleep.wake_completed_tasks();
        sockets.drain(..).for_each(|socket| socket.wake_if_due());
    }
}

/// Sleeps on an io_uring that has no operations in flight. Meanwhile, other threads may poll the future through
/// `wake_and_poll_inline`. If the future finishes or panics on such a thread, its output is returned or its panic
/// resumed here.
#[expect(unsafe_code, reason = "see the module `inline_poll`")]
fn sleep_allowing_inline_poll<F: Future>(
    mut ring: Ring,
    loop_waker: &LoopWaker,
    mut future: Pin<&mut F>,
    context: &mut Context<'_>,
) -> io::Result<Poll<F::Output>> {
    let (mut polled, for_files) = (Ok(Poll::Pending), ring.clone());
    // Returns whether the loop may keep sleeping.
    let mut poll = || {
        (0..MAX_CONSECUTIVE_POLLS).any(|_| {
            if matches!(polled, Ok(Poll::Pending)) {
                loop_waker.state.swap(STATE_RUNNING, Ordering::AcqRel);
                polled = for_files
                    .with_current(|| catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))));
            }
            matches!(polled, Ok(Poll::Pending)) && loop_waker.try_transition(STATE_RUNNING, STATE_ASLEEP)
        })
    };
    // SAFETY: sleeping touches only the ring's queues, not even its reference count. The future has no request in them,
    // and `Ring::run` makes none on a thread that is lent. Only `Storage::drive` runs a future on a ring, and its
    // caller guarantees that the future may change threads.
    unsafe {
        loop_waker
            .poll_slot
            .share_while_sleeping(&mut poll, || ring.sleep(loop_waker.event_fd.as_fd(), &[], None))?
    };
    Ok(polled.unwrap_or_else(|panic| resume_unwind(panic)))
}

/// The waker of the event loop's future. Waking makes a system call only if the loop is asleep.
pub(crate) struct LoopWaker {
    state: AtomicU8,
    event_fd: OwnedFd,
    poll_slot: PollFnSlot,
}

impl LoopWaker {
    /// Polls the woken future on the calling thread, and wakes the event loop's own thread if work remains.
    pub(crate) fn poll_on_this_thread(&self) {
        if std::thread::panicking() || !self.poll_slot.call_poll_fn() {
            self.signal_eventfd();
        }
    }

    fn signal_eventfd(&self) {
        rustix::io::write(&self.event_fd, &1_u64.to_ne_bytes()).expect("an eventfd counts to 2^64");
    }

    fn try_transition(&self, from: u8, to: u8) -> bool {
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(STATE_WOKEN, Ordering::AcqRel) == STATE_ASLEEP
            && !inline_poll::try_reserve_thread_for_polling(self)
        {
            self.signal_eventfd();
        }
    }
}

struct PollWaiter;

impl EventWaiter for PollWaiter {
    fn sleep(
        &mut self,
        doorbell: BorrowedFd<'_>,
        sockets: &[Rc<WatchedSocket>],
        timeout: Option<Duration>,
    ) -> io::Result<()> {
        if sockets.is_empty() && timeout == Some(Duration::ZERO) {
            return Ok(());
        }
        let readable = |fd| PollFd::from_borrowed_fd(fd, PollFlags::IN);
        let (mut alone, mut with_sockets);
        let all: &mut [PollFd<'_>] = if sockets.is_empty() {
            alone = [readable(doorbell)];
            &mut alone
        } else {
            let all = std::iter::once(doorbell).chain(sockets.iter().map(|watched| watched.socket.as_fd()));
            with_sockets = Vec::from_iter(all.map(readable));
            &mut with_sockets
        };
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        match poll(all, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        if !all[0].revents().is_empty() {
            rustix::io::read(doorbell, &mut [0; 8])?;
        }
        for (watched, polled) in sockets.iter().zip(&all[1..]) {
            watched.is_readable.set(!polled.revents().is_empty());
        }
        Ok(())
    }
}
