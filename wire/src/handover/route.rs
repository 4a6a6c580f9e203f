//! Tracks the machines that a connection's traffic passes through. When one of them is about to stop, the connection is
//! drained: it is closed between two transactions.

use super::returning::WayBack;
use super::{Handover, HandoverHandle};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct ForwardingRoute {
    /// The IDs of the routers that have forwarded the connection to another machine. One may be added each time the
    /// session moves to another instance.
    pub(super) routers: BTreeSet<u16>,
    pub(super) must_drain: AtomicBool,
    /// Set if the client connected to an address that is meant for readers.
    pub(super) way_back: Option<WayBack>,
}

impl Handover {
    /// Marks for draining the current connections that pass through `router`, or all connections if it is `None`.
    /// Returns whether there are any.
    pub(crate) fn drain_connections(&self, router: Option<u16>) -> bool {
        let mut is_any = false;
        for route in self.routes.lock().values() {
            if router.is_none_or(|router| route.routers.contains(&router)) {
                route.must_drain.store(true, Ordering::SeqCst);
                is_any = true;
            }
        }
        is_any
    }
}

impl HandoverHandle {
    #[inline]
    pub(crate) fn must_drain(&self) -> bool {
        self.1.must_drain.load(Ordering::SeqCst)
    }

    pub(crate) fn routers(&self) -> BTreeSet<u16> {
        self.1.routers.clone()
    }
}
