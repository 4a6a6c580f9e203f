//! A switchover: connections stop between two transactions, and leave for the next writer together.

use parking_lot::Mutex;
use redoubt_session::{Instance, MovedSession};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long sessions that were told to end, or to leave, are waited for.
const LEAVING: Duration = Duration::from_secs(2);

/// A session, and what its client has sent that was not carried out.
pub(crate) struct Luggage {
    pub(crate) session: MovedSession,
    pub(crate) input: Vec<u8>,
}

impl Luggage {
    /// A line of JSON, then the input.
    fn encode(&self) -> Vec<u8> {
        [&serde_json::to_vec(&self.session).expect("a session is JSON")[..], b"\n", &self.input].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(Self { session: serde_json::from_slice(&bytes[..end])?, input: bytes[end + 1..].to_vec() })
    }
}

#[derive(Default)]
pub(crate) struct Handover {
    has_begun: AtomicBool,
    connections: AtomicUsize,
    stopped: AtomicUsize,
    may_leave: watch::Sender<bool>,
    left: Mutex<Vec<(OwnedFd, Luggage)>>,
    /// A connection has stopped, left or ended, or a session has.
    changed: Arc<Notify>,
}

/// One connection's part in it, from when its socket is accepted.
pub(crate) struct Ticket(Arc<Handover>);

impl Handover {
    pub(crate) fn ticket(self: &Arc<Self>) -> Ticket {
        self.connections.fetch_add(1, Ordering::SeqCst);
        Ticket(self.clone())
    }

    /// Gives running transactions `patience` to end. Returns the sessions that can move, listeners first; all others are over.
    pub(crate) async fn run(&self, instance: &Instance, patience: Duration) -> Vec<(OwnedFd, Vec<u8>)> {
        let all_stopped = || self.stopped.load(Ordering::SeqCst) >= self.connections.load(Ordering::SeqCst);
        let changed = self.changed.clone();
        instance.on_session_left(move || changed.notify_one());
        self.has_begun.store(true, Ordering::SeqCst);
        instance.end_replication_connections();
        instance.wake_all();
        self.wait_until(patience, all_stopped).await;
        instance.shut_down();
        // From here on nobody commits, so no notification is lost.
        self.wait_until(LEAVING, || instance.session_count() <= self.stopped.load(Ordering::SeqCst)).await;
        self.may_leave.send_replace(true);
        self.wait_until(LEAVING, || self.left.lock().len() >= self.stopped.load(Ordering::SeqCst)).await;
        let mut left = std::mem::take(&mut *self.left.lock());
        left.sort_by_key(|(_, luggage)| !luggage.session.listens());
        left.into_iter().map(|(socket, luggage)| (socket, luggage.encode())).collect()
    }

    async fn wait_until(&self, patience: Duration, is_done: impl Fn() -> bool) {
        let done = async {
            while !is_done() {
                self.changed.notified().await;
            }
        };
        let _late = tokio::time::timeout(patience, done).await;
    }
}

impl Ticket {
    /// Whether the connection is to stop before its next transaction.
    pub(crate) fn is_called(&self) -> bool {
        self.0.has_begun.load(Ordering::SeqCst)
    }

    /// Waits for all others. [`Ticket::leave`] must follow.
    pub(crate) async fn stop(&self) {
        self.0.stopped.fetch_add(1, Ordering::SeqCst);
        self.0.changed.notify_one();
        let _sender_is_ours = self.0.may_leave.subscribe().wait_for(|may_leave| *may_leave).await.is_ok();
    }

    /// Nothing if the client has gone meanwhile.
    pub(crate) fn leave(&self, moved: Option<(OwnedFd, Luggage)>) {
        self.0.stopped.fetch_sub(usize::from(moved.is_none()), Ordering::SeqCst);
        self.0.left.lock().extend(moved);
        self.0.changed.notify_one();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::SeqCst);
        self.0.changed.notify_one();
    }
}
