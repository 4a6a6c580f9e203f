//! Tracks the cached query plans of a session's PL/pgSQL functions, so that they can be evicted.

use super::{PlanKind, PreparedPlan};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::{Arc, Weak};

type PlanSlot = Mutex<Option<PreparedPlan>>;

/// The cached plans that a session's PL/pgSQL functions have built since the last eviction, as weak references to the
/// `PlanSlot`s that hold them.
#[derive(Default)]
pub(crate) struct PlanRegistry(RefCell<Vec<Weak<PlanSlot>>>);

impl PlanRegistry {
    pub(super) fn add(&self, place: &Arc<PlanSlot>) {
        if Arc::weak_count(place) > 0 {
            return;
        }
        let mut places = self.0.borrow_mut();
        if places.len() == places.capacity() {
            // Remove the slots of DO blocks and replaced functions, which no longer exist.
            places.retain(|place| place.strong_count() > 0);
            let live = places.len();
            places.reserve(live);
        }
        places.push(Arc::downgrade(place));
    }

    /// Evicts all evictable plans. Each query is replanned the next time it runs.
    pub fn evict_plans(&self) {
        for place in self.0.take().iter().filter_map(Weak::upgrade) {
            if let Some(ready) = &mut *place.lock()
                && let PlanKind::Query(cached, _) = &ready.plan
                && cached.is_evictable()
            {
                ready.plan = PlanKind::Evicted(Box::new(cached.name_resolution_conditions().into_interned()));
            }
        }
    }
}
