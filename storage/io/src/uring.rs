//! One io_uring for a thread's file I/O, socket events and sleeping, so that each iteration of the event loop is one
//! system call.
//!
//! The ring owns an operation's buffer and file from submission to completion, so a future may be dropped at any time.

mod file;

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use rustix::event::PollFlags;
use rustix::io::{Errno, ReadWriteFlags, pwritev2, retry_on_intr};
use slab::Slab;

use crate::buffer::IoBuf;
use crate::event_loop::{self, EventWaiter};
use crate::inline_poll;
use crate::portable::FileCore;
use crate::watch::WatchedSocket;

pub(crate) use file::UringFile;

/// The number of entries in the io_uring submission queue. Submitting more operations than that at once takes
/// additional system calls.
const SUBMISSION_QUEUE_ENTRIES: u32 = 256;
/// The `user_data` of the request that polls the wake-up eventfd.
const WAKE_FD_USER_DATA: u64 = u64::MAX;
const POLL_READABLE_MASK: u32 = PollFlags::IN.bits() as u32;

thread_local! {
    static CURRENT_RING: RefCell<Option<Ring>> = const { RefCell::new(None) };
}

/// Returns a log message explaining why this backend cannot be used, or `None` if it can.
pub(crate) fn unavailable_reason() -> Option<String> {
    crate::glommio_backend::io_uring_unavailable_reason()
        .or_else(|| Ring::new().err().map(|error| format!("io_uring is refused: {error}")))
}

/// Runs a future to completion on this thread, with a new io_uring.
pub(crate) fn block_on_new_ring<F: Future>(future: F) -> io::Result<F::Output> {
    let mut ring = Ring::new()?;
    assert!(CURRENT_RING.replace(Some(ring.clone())).is_none(), "one executor runs on a thread at a time");
    let output = event_loop::run(future, &mut ring);
    CURRENT_RING.take();
    output
}

/// A thread's io_uring. Clones share it.
#[derive(Clone)]
pub(crate) struct Ring(Rc<RefCell<UringQueues>>);

struct UringQueues {
    uring: IoUring,
    requests: Slab<Request>,
    is_polling_wake_fd: bool,
}

/// A file I/O operation.
#[derive(Clone, Copy)]
enum Operation {
    /// Reads the data at `offset + filled` into the buffer, starting at index `filled`.
    Read {
        offset: u64,
        filled_bytes: usize,
    },
    Write {
        offset: u64,
        flags: ReadWriteFlags,
    },
    Flush,
}

enum Request {
    Socket(Rc<WatchedSocket>),
    /// The operation has been submitted to the kernel. `waker` is `None` once the future has been dropped.
    Running {
        buffer: IoBuf,
        _file: Arc<FileCore>,
        waker: Option<Waker>,
    },
    Done {
        buffer: IoBuf,
        result: i32,
    },
}

impl Ring {
    fn new() -> io::Result<Self> {
        // Since Linux 6.1, completion work can be deferred until the thread requests it, instead of interrupting the
        // thread.
        let deferring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .build(SUBMISSION_QUEUE_ENTRIES);
        let uring = deferring.or_else(|_| IoUring::new(SUBMISSION_QUEUE_ENTRIES))?;
        // Multishot polls have no feature flag, so test for a feature that was added in the same release.
        if !uring.params().is_feature_resource_tagging() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "Linux 5.13 or later is needed"));
        }
        Ok(Self(Rc::new(RefCell::new(UringQueues {
            uring,
            requests: Slab::new(),
            is_polling_wake_fd: false,
        }))))
    }

    /// Returns the ring that this thread's event loop uses, if any.
    pub(crate) fn current() -> Option<Self> {
        CURRENT_RING.with_borrow(Clone::clone)
    }

    /// Runs `poll` with this io_uring as the thread's current ring. Used when a thread polls another thread's future:
    /// files that the future opens must belong to the ring of the future's own thread. `poll` must not panic.
    pub(crate) fn with_current<T>(&self, poll: impl FnOnce() -> T) -> T {
        let outer = CURRENT_RING.replace(Some(self.clone()));
        let polled = poll();
        CURRENT_RING.set(outer);
        polled
    }

    /// Carries out an operation; returns the bytes transferred and the buffer.
    async fn run(
        &self,
        file: &Arc<FileCore>,
        operation: Operation,
        buffer: IoBuf,
    ) -> io::Result<(usize, IoBuf)> {
        if let Operation::Write { offset, flags } = operation
            && flags == ReadWriteFlags::DSYNC
            && inline_poll::take_inline_write_permit()
        {
            let write = || {
                pwritev2(file.file_for_write(offset, &buffer), &[io::IoSlice::new(&buffer)], offset, flags)
            };
            return Ok((retry_on_intr(write)?, buffer));
        }
        poll_fn(yield_to_ring_thread).await;
        let key = self.0.borrow_mut().start(file, operation, buffer)?;
        let _claim = RequestGuard { ring: self, key };
        poll_fn(|context| match &mut self.0.borrow_mut().requests[key] {
            Request::Running { waker, .. } => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            Request::Done { buffer, result } => Poll::Ready(match usize::try_from(*result) {
                Ok(bytes) => Ok((bytes, std::mem::take(buffer))),
                Err(_) => Err(io::Error::from_raw_os_error(-*result)),
            }),
            Request::Socket(_) => unreachable!("a claimed key is not used again"),
        })
        .await
    }
}

/// If this thread is polling another thread's future, yields so that the thread that owns the ring resumes the
/// operation. Only that thread may use the ring's queues.
fn yield_to_ring_thread(context: &mut Context<'_>) -> Poll<()> {
    if !inline_poll::is_polling_for_other_thread() {
        return Poll::Ready(());
    }
    context.waker().wake_by_ref();
    Poll::Pending
}

/// A guard for a future's request. Dropping it detaches a running request, or frees a completed one.
struct RequestGuard<'a> {
    ring: &'a Ring,
    key: usize,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let requests = &mut self.ring.0.borrow_mut().requests;
        match &mut requests[self.key] {
            Request::Running { waker, .. } => *waker = None,
            _ => drop(requests.remove(self.key)),
        }
    }
}

#[expect(unsafe_code, reason = "the kernel is given addresses of buffers")]
impl UringQueues {
    fn start(&mut self, file: &Arc<FileCore>, operation: Operation, mut buffer: IoBuf) -> io::Result<usize> {
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(io::Error::other);
        let entry = match operation {
            Operation::Read { offset, filled_bytes } => {
                let (offset, rest) = (offset + filled_bytes as u64, &mut buffer[filled_bytes..]);
                let (fd, len) = (Fd(file.buffered_file().as_raw_fd()), length(rest)?);
                opcode::Read::new(fd, rest.as_mut_ptr(), len).offset(offset).build()
            }
            Operation::Write { offset, flags } => {
                let fd = Fd(file.file_for_write(offset, &buffer).as_raw_fd());
                let write = opcode::Write::new(fd, buffer.as_ptr(), length(&buffer)?);
                write.offset(offset).rw_flags(flags.bits().cast_signed()).build()
            }
            Operation::Flush => {
                opcode::Fsync::new(Fd(file.buffered_file().as_raw_fd())).flags(FsyncFlags::DATASYNC).build()
            }
        };
        // SAFETY: the entry names a range of the buffer's heap allocation, which moving the buffer leaves in place, and
        // a descriptor of `file`. Both go into `requests` below, where nothing touches or frees them before `reap` has
        // seen the completion: a dropped future only takes its waker away, and a dropped ring waits or leaks them.
        unsafe { self.push(&entry.user_data(self.requests.vacant_key() as u64))? };
        Ok(self.requests.insert(Request::Running { buffer, _file: Arc::clone(file), waker: None }))
    }

    fn start_poll(&mut self, poll: opcode::PollAdd, key: u64) -> io::Result<()> {
        // SAFETY: a poll request refers to no memory.
        unsafe { self.push(&poll.build().user_data(key)) }
    }

    /// Adds an entry to the submission queue. On error it is not queued.
    ///
    /// # Safety
    /// The memory that the entry refers to must stay valid and untouched until the operation completes.
    unsafe fn push(&mut self, entry: &squeue::Entry) -> io::Result<()> {
        // SAFETY: guaranteed by the caller.
        while unsafe { self.uring.submission().push(entry) }.is_err() {
            self.uring.submit()?;
        }
        Ok(())
    }
}

impl UringQueues {
    /// Submits what is queued and waits for a completion.
    fn submit_and_wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let entered = match timeout {
            Some(Duration::ZERO) => {
                let queue = self.uring.submission();
                let (has_completions, is_empty) = (queue.taskrun() || queue.cq_overflow(), queue.is_empty());
                drop(queue);
                match (has_completions, is_empty) {
                    (true, _) => self.wait_with_timeout(Duration::ZERO),
                    (false, false) => self.uring.submit(),
                    (false, true) => Ok(0),
                }
            }
            Some(timeout) => self.wait_with_timeout(timeout),
            None => self.uring.submit_and_wait(1),
        };
        entered.map(drop).or_else(|error| match Errno::from_io_error(&error) {
            Some(Errno::TIME | Errno::INTR | Errno::BUSY | Errno::AGAIN) => Ok(()),
            _ => Err(error),
        })
    }

    fn wait_with_timeout(&self, timeout: Duration) -> io::Result<usize> {
        self.uring.submitter().submit_with_args(1, &SubmitArgs::new().timespec(&Timespec::from(timeout)))
    }

    fn reap_completions(&mut self) {
        for completion in self.uring.completion() {
            if completion.user_data() == WAKE_FD_USER_DATA {
                self.is_polling_wake_fd = cqueue::more(completion.flags());
                continue;
            }
            let key = completion.user_data() as usize;
            match &mut self.requests[key] {
                Request::Running { buffer, waker: Some(waker), .. } => {
                    waker.wake_by_ref();
                    self.requests[key] =
                        Request::Done { buffer: std::mem::take(buffer), result: completion.result() };
                    continue;
                }
                Request::Running { waker: None, .. } => {}
                Request::Socket(watched) => {
                    watched.has_pending_ring_poll.set(false);
                    watched.is_readable.set(true);
                }
                Request::Done { .. } => unreachable!("a request completes once"),
            }
            self.requests.remove(key);
        }
    }
}

impl Drop for UringQueues {
    fn drop(&mut self) {
        // Waiting also prevents a late write from landing after the file has been reopened and read.
        while self.requests.iter().any(|(_, request)| matches!(request, Request::Running { .. })) {
            if self.submit_and_wait(None).is_err() {
                return std::mem::forget(std::mem::take(&mut self.requests));
            }
            self.reap_completions();
        }
    }
}

impl EventWaiter for Ring {
    fn sleep(
        &mut self,
        wake_fd: BorrowedFd<'_>,
        sockets: &[Rc<WatchedSocket>],
        timeout: Option<Duration>,
    ) -> io::Result<()> {
        let mut queues = self.0.borrow_mut();
        // A multishot poll completes on every write to the eventfd, so its counter never needs to be read.
        if !std::mem::replace(&mut queues.is_polling_wake_fd, true) {
            queues.start_poll(
                opcode::PollAdd::new(Fd(wake_fd.as_raw_fd()), POLL_READABLE_MASK).multi(true),
                WAKE_FD_USER_DATA,
            )?;
        }
        for watched in sockets.iter().filter(|watched| !watched.has_pending_ring_poll.replace(true)) {
            let key = queues.requests.insert(Request::Socket(Rc::clone(watched)));
            queues.start_poll(
                opcode::PollAdd::new(Fd(watched.socket.as_raw_fd()), POLL_READABLE_MASK),
                key as u64,
            )?;
        }
        queues.submit_and_wait(timeout)
    }

    fn wake_completed_tasks(&mut self) {
        self.0.borrow_mut().reap_completions();
    }

    fn io_uring_if_idle(&self) -> Option<Ring> {
        self.0.borrow().requests.is_empty().then(|| self.clone())
    }
}
