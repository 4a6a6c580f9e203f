//! Inspection of the pool, for `pg_buffercache`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_page::PageId;

use super::{BufferPool, PoolEntry};

/// The state of one page in the pool.
#[derive(Clone, Copy)]
pub struct BufferState {
    /// The page's ID.
    pub id: PageId,
    /// The page's usage count: the number of clock sweeps that it will survive unused.
    pub usage_count: u8,
    /// The number of pins on the page.
    pub pin_count: usize,
    /// Whether the page is being changed, or its last change is not yet durable.
    pub is_dirty: bool,
}

impl BufferPool {
    /// The pages in memory, in the order of their numbers.
    pub fn buffer_states(&self) -> Vec<BufferState> {
        let (vdl, mut all) = (self.vdl(), Vec::new());
        for shard in &self.inner.shards {
            let table = shard.table.read();
            table.slots.iter().for_each(PoolEntry::record_unlatched_accesses);
            all.extend(table.slots.iter().map(|slot| BufferState {
                id: slot.id,
                usage_count: slot.usage_count.load(Ordering::Relaxed),
                pin_count: Arc::strong_count(&slot.frame) - 1,
                is_dirty: slot.frame.try_read().is_none_or(|page| page.lsn() > vdl),
            }));
        }
        all.sort_unstable_by_key(|buffer| buffer.id);
        all
    }

    /// Evicts a page. Returns false if it is absent, pinned or dirty.
    pub fn evict(&self, id: PageId) -> bool {
        let mut table = self.shard(id).table.write();
        let place = table.slot_by_page.get(&id).copied();
        let Some(place) = place.filter(|place| table.slots[*place].is_evictable(self.vdl())) else {
            return false;
        };
        let leaving = Vec::from_iter(self.finish_eviction(table.remove(place)));
        self.write_to_file_cache(table, leaving);
        true
    }
}
