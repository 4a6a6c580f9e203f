//! Read routes: what a page read needs to know about its group, in a form that other threads use without the writer.
//!
//! A route is immutable, except for the group's pg_tail and the segments' SCLs. It shares those with the writer, so an
//! acknowledgement costs one store and needs no new route.

#[cfg(not(all(test, feature = "loom")))]
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering;
#[cfg(all(test, feature = "loom"))]
use loom::sync::atomic::AtomicU64;

use super::*;

/// The segments from which a group's pages can be read.
///
/// An outdated route still has the current pg_tail. Its segments and epochs may be wrong, which only makes a segment
/// reject the read.
#[derive(Debug, PartialEq, Eq)]
pub struct ReadRoute {
    membership: Arc<Membership>,
    pg_tail: PublishedLsn,
    candidates_with_scls: Vec<(ReadCandidate, PublishedLsn)>,
}

/// A segment to which a page read may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadCandidate {
    /// The segment.
    pub address: Address,
    /// The node that stores the segment.
    pub node: NodeId,
    /// The epochs to send with the read.
    pub epochs: Epochs,
    /// Whether the segment is connected and has the current truncation history and membership.
    pub is_connected_and_current: bool,
    /// Whether there is no connection to the node.
    pub is_unreachable: bool,
    /// Whether the segment must store page images.
    pub is_full_segment: bool,
}

impl ReadRoute {
    /// The group's membership that was in effect when the route was made.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.membership
    }

    /// The group's last record at or below VDL. The writer updates it before it reports that VDL, so obtain it *after*
    /// the read point (README, rule 14).
    pub fn pg_tail(&self) -> Lsn {
        self.pg_tail.get()
    }

    /// The segments, each with its current SCL. Those of a write quorum have reached a pg_tail that was obtained
    /// earlier.
    pub fn candidates(&self) -> impl Iterator<Item = (&ReadCandidate, Lsn)> {
        self.candidates_with_scls.iter().map(|(candidate, scl)| (candidate, scl.get()))
    }
}

impl WriterCore {
    /// Whether [`WriterCore::take_changed_read_route`] has a route to return. Appends and acknowledgements change none.
    #[inline]
    pub fn has_changed_read_routes(&self) -> bool {
        !self.groups_with_changed_route.is_empty()
    }

    /// Returns the lowest group that is new, or whose route may have changed since it was last returned, with that
    /// route.
    pub fn take_changed_read_route(
        &mut self,
        is_unreachable: impl Fn(NodeId) -> bool,
    ) -> Option<(PgId, ReadRoute)> {
        let pg = self.groups_with_changed_route.pop_first()?;
        let group = &self.groups[pg.get() as usize];
        let candidates = group.segment_links.iter().map(|link| {
            let candidate = ReadCandidate {
                address: Address { pg, segment: link.segment },
                node: link.node,
                epochs: Epochs { volume: self.volume_epoch, membership: link.membership_epoch },
                is_connected_and_current: link.is_ready(),
                is_unreachable: is_unreachable(link.node),
                is_full_segment: group.membership().is_full_segment(link.segment),
            };
            (candidate, link.published_scl.clone())
        });
        let route = ReadRoute {
            membership: Arc::clone(group.membership()),
            pg_tail: group.tail_lsn.clone(),
            candidates_with_scls: candidates.collect(),
        };
        Some((pg, route))
    }

    pub(super) fn mark_read_route_changed(&mut self, pg: PgId) {
        if (pg.get() as usize) < self.groups.len() {
            self.groups_with_changed_route.insert(pg);
        }
    }
}

/// An LSN that the writer advances and other threads read. Clones share it, and only they are equal.
#[derive(Clone, Debug)]
pub(super) struct PublishedLsn(Arc<AtomicU64>);

impl PublishedLsn {
    pub(super) fn new(lsn: Lsn) -> Self {
        Self(Arc::new(AtomicU64::new(lsn.get())))
    }

    #[inline]
    pub(super) fn get(&self) -> Lsn {
        Lsn::new(self.0.load(Ordering::Acquire))
    }

    #[inline]
    pub(super) fn set(&self, lsn: Lsn) {
        self.0.store(lsn.get(), Ordering::Release);
    }
}

impl PartialEq for PublishedLsn {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for PublishedLsn {}
