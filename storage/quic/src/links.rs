//! The set of QUIC connections on one socket. Each poll examines only the *active* connections, so that idle peers add
//! no cost to a commit.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use redoubt_protocol::SenderId;

use crate::link::Link;

/// A connection counts as idle only if its next timer is at least this far away. An earlier timer means that the
/// connection is waiting for an acknowledgement or has to send one, so it stays active.
const MIN_TIMER_DELAY_FOR_IDLE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(crate) struct Links {
    /// The active connections, sorted by ID.
    active: Vec<(SenderId, Box<Link>)>,
    idle: BTreeMap<SenderId, Box<Link>>,
    /// A time at or before the earliest timer deadline of any idle QUIC connection.
    next_idle_timer: Option<Instant>,
}

impl Links {
    pub(crate) fn len(&self) -> usize {
        self.active.len() + self.idle.len()
    }

    pub(crate) fn insert(&mut self, origin: SenderId, link: Box<Link>) {
        let at = self.find_active_link_index(origin).expect_err("a number is not used again");
        self.active.insert(at, (origin, link));
    }

    pub(crate) fn get(&self, origin: SenderId) -> Option<&Link> {
        self.find_active_link_index(origin)
            .map_or_else(|_| self.idle.get(&origin), |at| Some(&self.active[at].1))
            .map(|link| &**link)
    }

    /// Returns the connection with this ID for modification, and moves it from the idle to the active connections.
    pub(crate) fn get_mut(&mut self, origin: SenderId) -> Option<&mut Link> {
        let place = self.find_active_link_index(origin);
        if let Err(at) = place {
            self.active.insert(at, self.idle.remove_entry(&origin)?);
        }
        let (Ok(at) | Err(at)) = place;
        Some(&mut self.active[at].1)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Link> {
        self.active().map(|(_, link)| link).chain(self.idle.values().map(|link| &**link))
    }

    /// Iterates over the active connections. They include every connection for which [`Link::is_idle`] is false.
    pub(crate) fn active(&self) -> impl Iterator<Item = (SenderId, &Link)> {
        self.active.iter().map(|(origin, link)| (*origin, &**link))
    }

    pub(crate) fn active_mut(&mut self) -> impl Iterator<Item = (SenderId, &mut Link)> {
        self.active.iter_mut().map(|(origin, link)| (*origin, &mut **link))
    }

    pub(crate) fn activate_all(&mut self) {
        self.active.extend(std::mem::take(&mut self.idle));
        self.active.sort_by_key(|(origin, _)| *origin);
        self.next_idle_timer = None;
    }

    /// Returns the earliest time at which an idle connection's timer may expire. [`Links::activate_all`] must be called
    /// then.
    pub(crate) fn next_idle_timer(&self) -> Option<Instant> {
        self.next_idle_timer
    }

    /// Removes the active connections for which `keep` returns false, and moves those with no work in the near future
    /// to the idle set.
    pub(crate) fn retain_active(&mut self, now: Instant, mut keep: impl FnMut(&mut Link) -> bool) {
        self.active.retain_mut(|(_, link)| keep(link));
        let soon = Some(now + MIN_TIMER_DELAY_FOR_IDLE);
        for (origin, link) in self.active.extract_if(.., |(_, link)| link.deadline > soon && link.is_idle()) {
            self.next_idle_timer = self.next_idle_timer.into_iter().chain(link.deadline).min();
            self.idle.insert(origin, link);
        }
    }

    fn find_active_link_index(&self, origin: SenderId) -> Result<usize, usize> {
        self.active.binary_search_by_key(&origin, |(origin, _)| *origin)
    }
}
