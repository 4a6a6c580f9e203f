//! Readiness notification for client sockets: one edge-triggered epoll instance, which the worker threads poll
//! themselves.
//!
//! Any thread may call [`Reactor::poll`]. One thread at a time, the *sleeper*, may block in epoll, and other threads
//! can interrupt it.

use parking_lot::{Mutex, RwLock};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU32};
use std::task::{Context, Poll, Waker};

const EVENTS_PER_POLL: usize = 256;
/// The events that are always watched. Writability is watched only while a write is waiting, because a Unix-domain
/// socket would report it whenever its client reads.
const BASE_INTEREST: EventFlags = EventFlags::IN.union(EventFlags::RDHUP).union(EventFlags::ET);
const INTERRUPT_EPOLL_TOKEN: u64 = u64::MAX;

/// The value of [`Reactor::sleeper_state`] while no thread is blocked in epoll.
const NO_THREAD_IN_EPOLL: u8 = 0;
const SLEEPER_WAITING: u8 = 1;
const SLEEPER_INTERRUPTED: u8 = 2;

#[repr(align(64))]
pub(crate) struct Reactor {
    epoll: OwnedFd,
    /// The eventfd that interrupts a thread blocked in epoll. It never has to be read, because it is edge-triggered and
    /// every write causes an event.
    interrupt_fd: OwnedFd,
    sleeper_state: AtomicU8,
    /// The registered sockets, indexed by descriptor.
    sources: RwLock<Vec<Option<Arc<WatchedSocket>>>>,
    registration_count: AtomicU32,
}

/// Events that a thread has collected and must pass to [`Reactor::dispatch`].
pub(crate) struct Events(Vec<Event>);

/// A socket that the reactor watches. Dropping this closes it.
pub(crate) struct SocketRegistration {
    reactor: Arc<Reactor>,
    source: Arc<WatchedSocket>,
}

struct WatchedSocket {
    socket: OwnedFd,
    /// The socket's epoll token, with a serial number in the high half and the descriptor in the low half. The serial
    /// number is needed because an event may be dispatched after its descriptor has been reused.
    epoll_token: u64,
    readiness: Mutex<Readiness>,
}

struct Readiness {
    is_readable: bool,
    /// Whether the client has closed its sending side, so that no read will block.
    is_read_closed: bool,
    /// The waker of the task that reads from the socket. It is kept between waits because it is almost always the same.
    read_waker: Waker,
    is_reader_waiting: bool,
    write_waker: Option<Waker>,
}

impl Default for Events {
    fn default() -> Self {
        Events(Vec::with_capacity(EVENTS_PER_POLL))
    }
}

impl Reactor {
    pub(crate) fn new() -> io::Result<Reactor> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let interrupt_fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        epoll::add(&epoll, &interrupt_fd, EventData::new_u64(INTERRUPT_EPOLL_TOKEN), BASE_INTEREST)?;
        Ok(Reactor {
            epoll,
            interrupt_fd,
            sleeper_state: NO_THREAD_IN_EPOLL.into(),
            sources: RwLock::default(),
            registration_count: 0.into(),
        })
    }

    /// Starts watching a non-blocking socket.
    pub(crate) fn register(self: &Arc<Self>, socket: OwnedFd) -> io::Result<SocketRegistration> {
        let epoll_token =
            u64::from(self.registration_count.fetch_add(1, Relaxed)) << 32 | socket.as_raw_fd() as u64;
        let readiness = Mutex::new(Readiness {
            is_readable: true,
            is_read_closed: false,
            read_waker: Waker::noop().clone(),
            is_reader_waiting: false,
            write_waker: None,
        });
        let source = Arc::new(WatchedSocket { socket, epoll_token, readiness });
        let mut sources = self.sources.write();
        if sources.len() <= token_to_descriptor(epoll_token) {
            sources.resize(token_to_descriptor(epoll_token) + 1, None);
        }
        sources[token_to_descriptor(epoll_token)] = Some(source.clone());
        drop(sources);
        let registration = SocketRegistration { reactor: self.clone(), source };
        epoll::add(&self.epoll, &registration, EventData::new_u64(epoll_token), BASE_INTEREST)?;
        Ok(registration)
    }

    /// Collects events without waiting.
    pub(crate) fn poll(&self, events: &mut Events) {
        self.collect_events(events, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
    }

    /// Waits for events or an interrupt. Returns false if another thread is already waiting. Calls `may_sleep` just
    /// before blocking, at a point from which any interrupt will end the wait. If `may_sleep` returns false, this only
    /// polls.
    pub(crate) fn wait_for_events(&self, events: &mut Events, may_sleep: impl FnOnce() -> bool) -> bool {
        if self.sleeper_state.compare_exchange(NO_THREAD_IN_EPOLL, SLEEPER_WAITING, SeqCst, SeqCst).is_err() {
            return false;
        }
        if may_sleep() {
            self.collect_events(events, None);
        } else {
            self.poll(events);
        }
        self.sleeper_state.store(NO_THREAD_IN_EPOLL, SeqCst);
        true
    }

    pub(crate) fn has_thread_blocked_in_epoll(&self) -> bool {
        self.sleeper_state.load(SeqCst) != NO_THREAD_IN_EPOLL
    }

    /// Wakes the thread that is blocked in epoll, if there is one.
    pub(crate) fn interrupt(&self) {
        if self.sleeper_state.compare_exchange(SLEEPER_WAITING, SLEEPER_INTERRUPTED, SeqCst, SeqCst).is_ok() {
            self.send_interrupt();
        }
    }

    /// Wakes the tasks that are waiting for these events.
    pub(crate) fn dispatch(&self, events: &mut Events) {
        let sources = self.sources.read();
        for &Event { flags, data } in &events.0 {
            match sources.get(token_to_descriptor(data.u64())) {
                Some(Some(source)) if source.epoll_token == data.u64() => {
                    self.record_socket_readiness(source, flags)
                }
                // This thread consumed the interrupt meant for the sleeper, so send it again.
                _ if data.u64() == INTERRUPT_EPOLL_TOKEN
                    && self.sleeper_state.load(SeqCst) == SLEEPER_INTERRUPTED =>
                {
                    self.send_interrupt()
                }
                _ => {}
            }
        }
        events.0.clear();
    }

    fn record_socket_readiness(&self, source: &WatchedSocket, flags: EventFlags) {
        let mut readiness = source.readiness.lock();
        if flags != EventFlags::OUT {
            readiness.is_readable = true;
            readiness.is_read_closed |= flags.intersects(EventFlags::RDHUP | EventFlags::HUP);
            if std::mem::take(&mut readiness.is_reader_waiting) {
                readiness.read_waker.wake_by_ref();
            }
        }
        if flags.intersects(EventFlags::OUT | EventFlags::HUP | EventFlags::ERR)
            && let Some(writer) = readiness.write_waker.take()
        {
            let _costs_only_events = self.set_interest(source, BASE_INTEREST);
            writer.wake();
        }
    }

    /// Changes which epoll events are watched for a socket. The kernel then also reports any of these events that are
    /// already pending.
    fn set_interest(&self, source: &WatchedSocket, interest: EventFlags) -> io::Result<()> {
        Ok(epoll::modify(&self.epoll, &source.socket, EventData::new_u64(source.epoll_token), interest)?)
    }

    fn collect_events(&self, events: &mut Events, timeout: Option<&Timespec>) {
        let result = epoll::wait(&self.epoll, spare_capacity(&mut events.0), timeout);
        assert!(matches!(result, Ok(_) | Err(Errno::INTR)), "waiting for sockets: {result:?}");
    }

    fn send_interrupt(&self) {
        rustix::io::write(&self.interrupt_fd, &1u64.to_ne_bytes()).expect("an eventfd counts to 2^64");
    }
}

impl SocketRegistration {
    /// Returns the reactor that watches the socket.
    pub(crate) fn reactor(&self) -> &Arc<Reactor> {
        &self.reactor
    }

    /// Returns ready if there may be data to read. The readable flag is cleared before the read, so that no event
    /// during the read is lost. A caller that may have left data unread must call
    /// [`SocketRegistration::mark_readable`].
    pub(crate) fn poll_take_readable(&self, context: &Context<'_>) -> Poll<()> {
        let mut readiness = self.source.readiness.lock();
        // A timer may fire before any thread has collected a pending event. Try to read anyway, so that data that
        // arrived in time wins over the timeout.
        let is_woken_otherwise = std::mem::take(&mut readiness.is_reader_waiting);
        if std::mem::take(&mut readiness.is_readable) || is_woken_otherwise || readiness.is_read_closed {
            return Poll::Ready(());
        }
        readiness.read_waker.clone_from(context.waker());
        readiness.is_reader_waiting = true;
        Poll::Pending
    }

    pub(crate) fn mark_readable(&self) {
        self.source.readiness.lock().is_readable = true;
    }

    #[cold]
    pub(crate) fn wake_when_writable(&self, context: &Context<'_>) -> io::Result<()> {
        let mut readiness = self.source.readiness.lock();
        readiness.write_waker = Some(context.waker().clone());
        self.reactor.set_interest(&self.source, BASE_INTEREST | EventFlags::OUT)
    }

    /// Whether the reactor has seen the client close its sending side.
    pub(crate) fn is_read_closed(&self) -> bool {
        self.source.readiness.lock().is_read_closed
    }
}

impl AsFd for SocketRegistration {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.source.socket.as_fd()
    }
}

impl Drop for SocketRegistration {
    fn drop(&mut self) {
        // Closing the descriptor does not remove it from epoll if the session is being handed over, because its socket
        // has a second descriptor.
        let _was_never_added = epoll::delete(&self.reactor.epoll, &self.source.socket);
        self.reactor.sources.write()[token_to_descriptor(self.source.epoll_token)] = None;
    }
}

fn token_to_descriptor(token: u64) -> usize {
    token as u32 as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socket::Socket;
    use futures_util::FutureExt;
    use tokio::io::AsyncReadExt;

    #[test]
    fn reader_woken_by_a_timer_reads_data_before_its_event_is_collected() {
        let reactor = Arc::new(Reactor::new().expect("descriptors"));
        let (client, served) = std::os::unix::net::UnixStream::pair().expect("sockets");
        served.set_nonblocking(true).expect("a socket");
        let mut socket = Socket::new(&reactor, served.into(), false).expect("registered");
        assert!(socket.read_u8().now_or_never().is_none());
        rustix::io::write(&client, &[7]).expect("sent");
        assert!(matches!(socket.read_u8().now_or_never(), Some(Ok(7))));
    }

    #[test]
    fn polling_from_another_thread_does_not_consume_a_reactor_interrupt() {
        let (reactor, mut events) = (Reactor::new().expect("descriptors"), Events::default());
        reactor.wait_for_events(&mut Events::default(), || {
            reactor.interrupt();
            for _ in 0..3 {
                reactor.poll(&mut events);
                assert_eq!(events.0.len(), 1);
                reactor.dispatch(&mut events);
            }
            true
        });
        assert!(!reactor.has_thread_blocked_in_epoll());
    }
}
