//! Sends a session that is meant for a reader back to one, after a change of roles has left it on the writer.
//!
//! Unlike a switchover, this move can be left undone, so it must not end the session. The writer therefore first
//! *offers* the session to the reader, which tries to resume a copy of it. The connection leaves only if that succeeds.

use super::{Handover, HandoverHandle};
use crate::wakeup::Wakeup;
use parking_lot::Mutex;
use redoubt_page::Lsn;
use redoubt_session::MovedSession;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// How long a session that has stayed is left alone.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The reader address or a custom endpoint, as a session that came through it remembers it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadAddress {
    /// The instances of a custom endpoint, or `None` for the reader address.
    pub instances: Option<Vec<u16>>,
    /// Whether the session began on the writer.
    pub began_on_writer: bool,
}

/// The writer's means of reaching a reader, which is identified by its run ID.
pub trait SessionCourier: Send + Sync {
    /// Asks a reader whether it has replayed `lsn`, and could resume the session that `session` holds as JSON. Blocks
    /// for a limited time, and fails unless the answer is yes.
    fn offer(&self, reader: u64, lsn: Lsn, session: &[u8]) -> io::Result<()>;
    /// Sends a connection to a reader. If that reader has gone, the connection comes back to the writer.
    fn send(&self, reader: u64, socket: OwnedFd, connection: &[u8]) -> io::Result<()>;
}

/// The permission to make an offer.
pub(crate) type OfferTurn = OwnedMutexGuard<()>;

/// One connection's progress towards a reader.
pub(super) struct WayBack {
    address: ReadAddress,
    /// Whether the connection should make an offer when it is next between transactions.
    is_due: AtomicBool,
    was_offered: AtomicBool,
    wakeup: OnceLock<Arc<Wakeup>>,
    state: Mutex<OfferState>,
}

#[derive(Default)]
struct OfferState {
    reader: u64,
    last_offer_at: Option<Instant>,
    accepted: Option<(u64, Box<MovedSession>)>,
}

impl WayBack {
    pub(super) fn new(address: ReadAddress) -> Self {
        Self {
            address,
            is_due: AtomicBool::new(false),
            was_offered: AtomicBool::new(false),
            wakeup: OnceLock::new(),
            state: Mutex::default(),
        }
    }
}

impl Handover {
    /// See [`crate::ConnectionHost::send_sessions_to_readers`].
    pub(crate) fn choose_readers(
        &self,
        courier: &Arc<dyn SessionCourier>,
        mut choose: impl FnMut(&ReadAddress) -> Option<u64>,
    ) {
        self.courier.get_or_init(|| courier.clone());
        for way in self.routes.lock().values().filter_map(|route| route.way_back.as_ref()) {
            let mut state = way.state.lock();
            if way.is_due.load(Ordering::SeqCst)
                || state.last_offer_at.is_some_and(|at| at.elapsed() < RETRY_AFTER)
            {
                continue;
            }
            let Some(reader) = choose(&way.address) else { continue };
            state.reader = reader;
            way.is_due.store(true, Ordering::SeqCst);
            way.wakeup.get().into_iter().for_each(|wakeup| wakeup.raise());
        }
    }
}

impl HandoverHandle {
    pub(crate) fn read_address(&self) -> Option<ReadAddress> {
        self.1.way_back.as_ref().map(|way| way.address.clone())
    }

    /// Sets the signal that wakes the connection when an offer becomes due.
    pub(crate) fn set_wakeup(&self, wakeup: &Arc<Wakeup>) {
        if let Some(way) = &self.1.way_back {
            way.wakeup.get_or_init(|| wakeup.clone());
        }
    }

    #[inline]
    pub(crate) fn is_offer_due(&self) -> bool {
        self.1.way_back.as_ref().is_some_and(|way| way.is_due.load(Ordering::SeqCst))
    }

    /// Returns a future that completes when no other session is being offered.
    pub(crate) fn queue_for_offer(&self) -> Pin<Box<dyn Future<Output = OfferTurn> + Send>> {
        Box::pin(self.0.offer_turn.clone().lock_owned())
    }

    /// Returns the reader to which the session should be offered.
    pub(crate) fn chosen_reader(&self) -> Option<(u64, Arc<dyn SessionCourier>)> {
        Some((self.1.way_back.as_ref()?.state.lock().reader, self.0.courier.get()?.clone()))
    }

    /// Returns true once for each connection, so that the log has only its first refusal.
    pub(crate) fn is_first_offer(&self) -> bool {
        self.1.way_back.as_ref().is_some_and(|way| !way.was_offered.swap(true, Ordering::SeqCst))
    }

    /// Records the outcome of an offer: the reader and the session that it has accepted, or `None`.
    pub(crate) fn finish_offer(&self, accepted: Option<(u64, Box<MovedSession>)>) {
        if let Some(way) = &self.1.way_back {
            *way.state.lock() = OfferState { reader: 0, last_offer_at: Some(Instant::now()), accepted };
            way.is_due.store(false, Ordering::SeqCst);
        }
    }

    /// Takes the outcome of an offer that was accepted.
    pub(crate) fn take_accepted_offer(&self) -> Option<(u64, Box<MovedSession>, Arc<dyn SessionCourier>)> {
        let (reader, session) = self.1.way_back.as_ref()?.state.lock().accepted.take()?;
        Some((reader, session, self.0.courier.get()?.clone()))
    }
}
