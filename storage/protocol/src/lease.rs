//! Which instance is the writer.
//!
//! Epochs fence a deposed writer's records. The lease fences its answers: it counts from when it asked for a renewal, the
//! grantor from when the request arrived, each on its own clock. So the holder falls silent before another is appointed.

use alloc::collections::BTreeMap;
use redoubt_page::Lsn;

use crate::planted::{Bugs, Planted};

/// For how much of a lease its holder answers. The rest allows for clocks that run at different rates.
pub const fn usable_lease_ms(lease_ms: u64) -> u64 {
    lease_ms - lease_ms / 16
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    heard_ms: u64,
    /// How far it has followed the writer; zero before it has attached.
    applied: Lsn,
}

/// A change of the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appointment {
    /// The instance that is to open the volume.
    pub writer: u16,
    /// The one whose lease has run out. It is no candidate until it joins again.
    pub deposed: Option<u16>,
}

/// The grantor of the writer's lease.
#[derive(Debug, Default)]
pub struct LeaseCore {
    lease_ms: u64,
    instances: BTreeMap<u16, Candidate>,
    holder: Option<u16>,
    successor: Option<u16>,
    bugs: Bugs,
}

impl LeaseCore {
    /// No instances yet.
    pub fn new(lease_ms: u64) -> Self {
        Self { lease_ms, ..Self::default() }
    }

    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// Who has the lease.
    pub fn holder(&self) -> Option<u16> {
        self.holder
    }

    /// An instance has started.
    pub fn on_joined(&mut self, instance: u16, now_ms: u64) {
        self.instances.insert(instance, Candidate { heard_ms: now_ms, applied: Lsn::ZERO });
    }

    /// An instance is alive. Returns whether that renews a lease.
    pub fn on_heartbeat(&mut self, instance: u16, applied: Lsn, now_ms: u64) -> bool {
        if let Some(candidate) = self.instances.get_mut(&instance) {
            *candidate = Candidate { heard_ms: now_ms, applied };
        }
        self.holder == Some(instance) || self.bugs.has(Planted::DeposedRenewed)
    }

    /// An instance's process is known to have ended: its lease need not be waited for.
    pub fn on_ended(&mut self, instance: u16) {
        self.instances.remove(&instance);
        self.holder.take_if(|holder| *holder == instance);
    }

    /// This instance is the next writer, if it is alive then.
    pub fn prefer(&mut self, instance: u16) {
        self.successor = Some(instance);
    }

    /// Whether an instance was heard of within half a lease. After a pause of the whole machine nobody was.
    pub fn is_alive(&self, instance: u16, now_ms: u64) -> bool {
        self.instances.get(&instance).is_some_and(|found| now_ms <= found.heard_ms + self.lease_ms / 2)
    }

    /// Who would be appointed now: the preferred one, else the one that is furthest.
    pub fn next_writer(&self, now_ms: u64) -> Option<u16> {
        let others = self.instances.iter().rev().filter(|(instance, _)| Some(**instance) != self.holder);
        others
            .filter(|(instance, _)| self.is_alive(**instance, now_ms))
            .max_by_key(|(instance, found)| (Some(**instance) == self.successor, found.applied))
            .map(|(instance, _)| *instance)
    }

    /// Appoints a writer if there is none, or its lease has run out and another could take over.
    pub fn poll(&mut self, now_ms: u64) -> Option<Appointment> {
        let lease_ms = self.lease_ms / if self.bugs.has(Planted::LeaseCutShort) { 2 } else { 1 };
        if self.holder.is_some_and(|holder| now_ms <= self.instances[&holder].heard_ms + lease_ms) {
            return None;
        }
        let writer = self.next_writer(now_ms)?;
        let deposed = self.holder.replace(writer);
        self.instances.retain(|instance, _| Some(*instance) != deposed);
        self.successor = None;
        Some(Appointment { writer, deposed })
    }
}
