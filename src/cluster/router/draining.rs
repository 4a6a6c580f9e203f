//! Before a machine of a multi-machine cluster stops, the sessions that run on it or are proxied through it are closed
//! between transactions.
//!
//! Only an instance can tell when a session is between transactions. The other routers learn by gossip which router is
//! draining. A `Drain` message marks only the connections that already exist, so nothing has to be undone when the
//! machine returns. The message is repeated to cover connections that were in transit.

use super::{Router, RouterHandle};
use crate::cluster::link::RouterMessage;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const DRAIN_RESEND_INTERVAL_MS: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl RouterHandle {
    /// Rejects new clients from now on, and waits up to `limit` for the existing ones to disconnect.
    pub(crate) fn drain(&self, limit: Duration) {
        tracing::info!("draining sessions");
        self.begin_shutdown();
        self.0.should_drain.store(true, Ordering::SeqCst);
        let begun = Instant::now();
        while !self.0.is_drained.load(Ordering::SeqCst) {
            if begun.elapsed() >= limit {
                tracing::warn!("closing connections that are still open after --drain-seconds");
                break;
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }
}

impl Router {
    pub(super) fn drain(&mut self) {
        if !self.control_flags.should_drain.load(Ordering::SeqCst) {
            return;
        }
        if self.last_drain_sent_ms.is_none_or(|at_ms| self.now_ms >= at_ms + DRAIN_RESEND_INTERVAL_MS) {
            self.last_drain_sent_ms = Some(self.now_ms);
            self.broadcast(&RouterMessage::Drain { router: None });
        }
        let is_drained =
            self.connections.values().all(|local| local.member_status.is_none() || local.is_drained)
                && self.endpoints.iter().all(|address| address.waiting_clients.is_empty())
                && self.peers.as_ref().is_none_or(|peers| !peers.has_proxied_clients());
        self.control_flags.is_drained.store(is_drained, Ordering::SeqCst);
    }

    pub(super) fn on_connection_drained(&mut self, key: u64) {
        self.connections.entry(key).and_modify(|local| local.is_drained = true);
    }
}
