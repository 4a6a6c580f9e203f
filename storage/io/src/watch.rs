//! Wakes a task when a socket is readable or a deadline passes, under any of this crate's executors.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::UdpSocket;
use std::rc::{Rc, Weak};
use std::task::{Context, Waker};
use std::time::Instant;

use crate::glommio_backend::{self, GlommioWatch};

thread_local! {
    static WATCHED_SOCKETS: RefCell<Vec<Weak<WatchedSocket>>> = const { RefCell::new(Vec::new()) };
}

/// Wakes a task when a socket has a datagram or a deadline has passed. For futures run by [`crate::Storage::drive`] or
/// [`crate::block_on_with_poll`].
pub struct SocketWatch(WatchBackend);

enum WatchBackend {
    EventLoop(Rc<WatchedSocket>),
    Glommio(GlommioWatch),
}

/// The event loop's state for a watched socket.
pub(crate) struct WatchedSocket {
    pub(crate) socket: UdpSocket,
    pub(crate) is_readable: Cell<bool>,
    /// Whether a poll request for this socket is pending in an io_uring.
    pub(crate) has_pending_ring_poll: Cell<bool>,
    waker_and_deadline: RefCell<Option<(Waker, Instant)>>,
}

impl SocketWatch {
    /// Watches a socket from the calling thread.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn new(socket: &UdpSocket) -> io::Result<Self> {
        assert!(
            !crate::inline_poll::is_polling_for_other_thread(),
            "sockets are watched from the loop's own thread"
        );
        let socket = socket.try_clone()?;
        if glommio_backend::is_in_executor() {
            return Ok(Self(WatchBackend::Glommio(GlommioWatch::new(socket))));
        }
        let watched = Rc::new(WatchedSocket {
            socket,
            is_readable: false.into(),
            has_pending_ring_poll: false.into(),
            waker_and_deadline: None.into(),
        });
        WATCHED_SOCKETS.with_borrow_mut(|all| {
            all.retain(|other| other.strong_count() > 0);
            all.push(Rc::downgrade(&watched));
        });
        Ok(Self(WatchBackend::EventLoop(watched)))
    }

    /// Whether the socket was found readable since the last call. It keeps being reported as readable for as long as it
    /// has an unread datagram.
    pub fn take_readable(&mut self, context: &mut Context<'_>) -> bool {
        match &mut self.0 {
            WatchBackend::EventLoop(watched) => watched.is_readable.take(),
            WatchBackend::Glommio(watch) => watch.poll_readable(context),
        }
    }

    /// Arranges for the task to be woken once, when the socket is readable or at the deadline.
    pub fn arm(&mut self, context: &mut Context<'_>, deadline: Instant) {
        match &mut self.0 {
            WatchBackend::EventLoop(watched) => {
                *watched.waker_and_deadline.borrow_mut() = Some((context.waker().clone(), deadline))
            }
            WatchBackend::Glommio(watch) => watch.arm(context, deadline),
        }
    }
}

impl WatchedSocket {
    pub(crate) fn wake_if_due(&self) {
        let is_due =
            |(_, deadline): &mut (Waker, Instant)| self.is_readable.get() || *deadline <= Instant::now();
        if let Some((waker, _)) = self.waker_and_deadline.borrow_mut().take_if(is_due) {
            waker.wake();
        }
    }
}

/// Whether this thread has ever watched a socket.
pub(crate) fn has_watched_sockets() -> bool {
    WATCHED_SOCKETS.with_borrow(|all| !all.is_empty())
}

/// Collects the sockets that tasks on this thread are waiting on, and returns the earliest of their deadlines.
pub(crate) fn collect_awaited_sockets(sockets: &mut Vec<Rc<WatchedSocket>>) -> Option<Instant> {
    WATCHED_SOCKETS.with_borrow(|all| {
        sockets.extend(
            all.iter()
                .filter_map(Weak::upgrade)
                .filter(|watched| watched.waker_and_deadline.borrow().is_some()),
        );
    });
    sockets.iter().filter_map(|watched| Some(watched.waker_and_deadline.borrow().as_ref()?.1)).min()
}
