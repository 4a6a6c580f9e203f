//! Keeps a read fault that passes from costing pages: dropped index nodes are read again, and the records of a page
//! without another copy are kept for a while.

use std::cell::Cell;

use redoubt_io::Storage;

use super::Shard;
use crate::error::ShardError;

/// A read fault counts as permanent once it has lasted for this many periodic ticks.
const TICKS_UNTIL_PERMANENT: u64 = 600;
/// The longest interval, in periodic ticks, between two attempts to read what was unreadable.
const MAX_RETRY_TICKS: u64 = 60;

/// The periodic ticks of the first and of the last attempt that a fault has made fail.
#[derive(Clone, Copy)]
struct Failures {
    first_tick: u64,
    last_tick: u64,
}

/// How long the current read faults have lasted.
#[derive(Default)]
pub(super) struct PassingFaults {
    dropped_nodes: Cell<Option<Failures>>,
    unbuildable_pages: Cell<Option<Failures>>,
}

impl<S: Storage> Shard<S> {
    /// Reads the stores' dropped index nodes again, at growing intervals, and restores the pages that they list.
    pub(super) async fn restore_dropped_pages(&self) -> Result<(), ShardError> {
        let failures = &self.repairs.passing_faults.dropped_nodes;
        let stores = Vec::from_iter(self.usable_stores().filter(|(_, store)| store.has_dropped_nodes()));
        if stores.is_empty() {
            failures.set(None);
            return Ok(());
        }
        let tick = self.handle.periodic_ticks();
        let before = failures.get().unwrap_or(Failures { first_tick: tick, last_tick: tick });
        failures.set(Some(before));
        let is_disk_full = self.disk_space.is_store_full() || self.disk_space.is_low() && self.is_log_full();
        if tick - before.first_tick >= TICKS_UNTIL_PERMANENT || is_disk_full {
            stores.iter().for_each(|(_, store)| store.release_held_space());
        }
        if tick - before.last_tick < (before.last_tick - before.first_tick).clamp(1, MAX_RETRY_TICKS) {
            return Ok(());
        }
        failures.set(Some(Failures { last_tick: tick, ..before }));
        for (slot, store) in stores {
            let restored = self.none_if_store_full_or_unusable(slot, store.restore_dropped_pages().await)?;
            if let Some(count @ 1..) = restored {
                tracing::info!(node = self.nodes[slot].id.get(), count, "lost pages are readable again");
                self.update_counters(|counters| counters.damage_repaired += count);
                // There may be more.
                failures.set(Some(Failures { first_tick: tick - 1, last_tick: tick - 1 }));
                self.background_loop_wakeup.set();
            }
        }
        Ok(())
    }

    /// Notes that coalescing cannot build a page that has no copy elsewhere. Returns whether it has waited long enough for
    /// the fault to pass, or has no space to wait any longer.
    pub(super) fn has_waited_for_unbuildable_pages(&self) -> bool {
        let failures = &self.repairs.passing_faults.unbuildable_pages;
        let tick = self.handle.periodic_ticks();
        let recent = failures.get().filter(|before| tick - before.last_tick <= MAX_RETRY_TICKS);
        let first_tick = recent.map_or(tick, |before| before.first_tick);
        failures.set(Some(Failures { first_tick, last_tick: tick }));
        tick - first_tick >= TICKS_UNTIL_PERMANENT || self.has_set_aside_too_much()
    }
}
