//! Implements [`crate::SocketWatch`] for glommio. glommio has no API to wait until a socket is readable, so this peeks
//! at the next datagram instead.

use std::os::fd::{FromRawFd, IntoRawFd};
use std::rc::Rc;
use std::task::Context;
use std::time::Instant;

use futures_util::future::{FutureExt, LocalBoxFuture};
use glommio::net::UdpSocket;
use glommio::timer::Timer;

pub(crate) struct GlommioWatch {
    socket: Rc<UdpSocket>,
    peek_future: Option<LocalBoxFuture<'static, ()>>,
    timer: Option<Timer>,
}

impl GlommioWatch {
    #[expect(unsafe_code, reason = "glommio takes a socket of the standard library only as a descriptor")]
    pub(crate) fn new(socket: std::net::UdpSocket) -> Self {
        // SAFETY: the descriptor is an open UDP socket, and `into_raw_fd` has given up its only owner.
        let socket = unsafe { UdpSocket::from_raw_fd(socket.into_raw_fd()) };
        Self { socket: Rc::new(socket), peek_future: None, timer: None }
    }

    pub(crate) fn poll_readable(&mut self, context: &mut Context<'_>) -> bool {
        self.peek_future.take_if(|peeking| peeking.poll_unpin(context).is_ready());
        self.peek_future.is_none()
    }

    pub(crate) fn arm(&mut self, context: &mut Context<'_>, deadline: Instant) {
        let socket = Rc::clone(&self.socket);
        // Errors are ignored here, because the actual receive call will report them.
        self.peek_future
            .get_or_insert_with(|| async move { drop(socket.peek_from(&mut [0]).await) }.boxed_local());
        let timer = self.timer.insert(Timer::new(deadline.saturating_duration_since(Instant::now())));
        if timer.poll_unpin(context).is_ready() | self.poll_readable(context) {
            context.waker().wake_by_ref();
        }
    }
}
