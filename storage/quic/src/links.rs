//! The connections of a socket. A turn looks only at the *active* ones, so that a commit does not pay for idle peers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use redoubt_protocol::Origin;

use crate::link::Link;

/// A connection whose next timer is nearer stays active: it waits for an acknowledgement, or owes one.
const LEAST_IDLE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(crate) struct Links {
    /// In rising order.
    active: Vec<(Origin, Box<Link>)>,
    idle: BTreeMap<Origin, Box<Link>>,
    /// No timer of an idle connection runs out earlier.
    idle_until: Option<Instant>,
}

impl Links {
    pub(crate) fn len(&self) -> usize {
        self.active.len() + self.idle.len()
    }

    pub(crate) fn insert(&mut self, origin: Origin, link: Box<Link>) {
        let at = self.place(origin).expect_err("a number is not used again");
        self.active.insert(at, (origin, link));
    }

    pub(crate) fn get(&self, origin: Origin) -> Option<&Link> {
        self.place(origin)
            .map_or_else(|_| self.idle.get(&origin), |at| Some(&self.active[at].1))
            .map(|link| &**link)
    }

    /// Makes it active.
    pub(crate) fn get_mut(&mut self, origin: Origin) -> Option<&mut Link> {
        let place = self.place(origin);
        if let Err(at) = place {
            self.active.insert(at, self.idle.remove_entry(&origin)?);
        }
        let (Ok(at) | Err(at)) = place;
        Some(&mut self.active[at].1)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Link> {
        self.active().map(|(_, link)| link).chain(self.idle.values().map(|link| &**link))
    }

    /// Among them are all that are not [`Link::is_idle`].
    pub(crate) fn active(&self) -> impl Iterator<Item = (Origin, &Link)> {
        self.active.iter().map(|(origin, link)| (*origin, &**link))
    }

    pub(crate) fn active_mut(&mut self) -> impl Iterator<Item = (Origin, &mut Link)> {
        self.active.iter_mut().map(|(origin, link)| (*origin, &mut **link))
    }

    pub(crate) fn activate_all(&mut self) {
        self.active.extend(std::mem::take(&mut self.idle));
        self.active.sort_by_key(|(origin, _)| *origin);
        self.idle_until = None;
    }

    /// When [`Links::activate_all`] is due.
    pub(crate) fn idle_until(&self) -> Option<Instant> {
        self.idle_until
    }

    /// Drops the active connections that `keep` refuses, and sets aside those that have nothing to do for a while.
    pub(crate) fn retain_active(&mut self, now: Instant, mut keep: impl FnMut(&mut Link) -> bool) {
        self.active.retain_mut(|(_, link)| keep(link));
        let soon = Some(now + LEAST_IDLE);
        for (origin, link) in self.active.extract_if(.., |(_, link)| link.deadline > soon && link.is_idle()) {
            self.idle_until = self.idle_until.into_iter().chain(link.deadline).min();
            self.idle.insert(origin, link);
        }
    }

    fn place(&self, origin: Origin) -> Result<usize, usize> {
        self.active.binary_search_by_key(&origin, |(origin, _)| *origin)
    }
}
