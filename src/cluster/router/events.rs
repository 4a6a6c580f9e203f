//! The channel through which the threads that wait on the metadata store and on other machines send events to the
//! router.

use super::delivery::{OutgoingCall, RouterCall};
use super::roles::RequestedRoleChange;
use super::view::RouterGossipMessage;
use crate::error::Result;
use redoubt_protocol::ElectionRecord;
use rustix::event::{EventfdFlags, eventfd};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, mpsc};
use tokio::sync::oneshot;

pub(super) enum Event {
    /// The metadata store's response to a read or write made for the writer election.
    StoreResponse(Result<Option<(u64, ElectionRecord)>>),
    /// The result of checking that the metadata store is writable before a role change. The number identifies the
    /// connection that requested the change.
    StoreWritabilityChecked(u64, RequestedRoleChange, Result<()>),
    Gossip(RouterGossipMessage),
    /// A request from another router, with the channel on which to report whether it was executed.
    IncomingCall(RouterCall, Vec<OwnedFd>, oneshot::Sender<bool>),
    CallUndelivered(OutgoingCall),
}

/// A channel that can be polled together with sockets.
pub(super) struct Inbox(mpsc::Receiver<Event>, EventSender);

#[derive(Clone)]
pub(super) struct EventSender(mpsc::Sender<Event>, Arc<OwnedFd>);

impl Inbox {
    pub(super) fn new() -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel();
        Ok(Self(
            receiver,
            EventSender(sender, eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?.into()),
        ))
    }

    pub(super) fn sender(&self) -> EventSender {
        self.1.clone()
    }

    /// Returns the eventfd that is readable while events are pending.
    pub(super) fn wakeup_fd(&self) -> &OwnedFd {
        &self.1.1
    }

    pub(super) fn drain(&self) -> impl Iterator<Item = Event> {
        let _not_rung = rustix::io::read(self.wakeup_fd(), &mut [0; 8]);
        self.0.try_iter()
    }
}

impl EventSender {
    pub(super) fn send(&self, event: Event) {
        let _router_has_ended = self.0.send(event);
        let _rung_already = rustix::io::write(&*self.1, &1_u64.to_ne_bytes());
    }
}
