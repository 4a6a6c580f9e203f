//! Which pages leave the pool, and how many it keeps.

use super::{Access, BufferPool, MAX_USAGE, Slot, Table};
use redoubt_page::Lsn;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl BufferPool {
    /// How many of its pages were asked for since the last call. The others become the first to leave.
    pub fn take_used_pages(&self) -> usize {
        let mut used = 0;
        for shard in &self.inner.shards {
            for slot in &shard.table.read().slots {
                slot.count_use_of_copy();
                match slot.is_used.swap(false, Ordering::Relaxed) {
                    true => used += 1,
                    false => slot.usage.store(0, Ordering::Relaxed),
                }
            }
        }
        used
    }

    /// Keeps about so many pages from now on. Those beyond that leave now, if they may.
    pub fn resize(&self, pages: usize) {
        /// A shard is locked for no more than so many at a time.
        const TOGETHER: usize = 64;
        let capacity = pages.div_ceil(self.inner.shards.len()).max(4);
        self.inner.shard_capacity.store(capacity, Ordering::Relaxed);
        for shard in &self.inner.shards {
            let mut dropped = TOGETHER;
            while std::mem::take(&mut dropped) == TOGETHER {
                let (mut table, mut leaving) = (shard.table.write(), Vec::new());
                while dropped < TOGETHER
                    && table.slots.len() > capacity
                    && let Some(place) = table.find_victim(self.vdl())
                {
                    leaving.extend(self.see_off(table.remove(place)));
                    dropped += 1;
                }
                self.write_to_file(table, leaving);
            }
        }
    }
}

impl Table {
    /// Turns the clock until a frame may go; nothing when all are pinned, in use, or not durable yet.
    pub(super) fn find_victim(&mut self, vdl: Lsn) -> Option<usize> {
        for _ in 0..self.slots.len() * (usize::from(MAX_USAGE) + 1) {
            let place = self.hand % self.slots.len();
            self.hand = place + 1;
            let slot = &self.slots[place];
            if Arc::strong_count(&slot.frame) > 1 {
                continue;
            }
            if slot.usage.load(Ordering::Relaxed) == 0 {
                slot.count_use_of_copy();
            }
            let usage = slot.usage.load(Ordering::Relaxed);
            if usage > 0 {
                slot.usage.store(usage - 1, Ordering::Relaxed);
            } else if slot.is_droppable(vdl) {
                return Some(place);
            }
        }
        None
    }

    /// The frame of a page that was wanted once, if there are more than `room` of them and nobody has come back to it.
    pub(super) fn find_passed(&mut self, vdl: Lsn, room: usize) -> Option<usize> {
        if self.passing.len() <= room {
            return None;
        }
        let place = *self.places.get(&self.passing.pop_front()?)?;
        let slot = &self.slots[place];
        let has_passed = slot.usage.load(Ordering::Relaxed) == 0 && !slot.is_ahead.load(Ordering::Relaxed);
        (has_passed && slot.is_droppable(vdl)).then_some(place)
    }

    pub(super) fn remove(&mut self, place: usize) -> Slot {
        let old = self.slots.swap_remove(place);
        self.places.remove(&old.id);
        if let Some(moved) = self.slots.get(place) {
            self.places.insert(moved.id, place);
        }
        old
    }
}

impl Slot {
    #[inline]
    pub(super) fn touch(&self, access: Access) {
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        let usage = self.usage.load(Ordering::Relaxed);
        if access == Access::Normal && usage < MAX_USAGE {
            self.usage.store(usage + 1, Ordering::Relaxed);
        }
    }

    /// Reads of the page's copy do not pass here. Only pages that are much read have one.
    pub(super) fn count_use_of_copy(&self) {
        if self.frame.try_read().is_some_and(|contents| contents.copy_slot.take_use()) {
            self.is_used.store(true, Ordering::Relaxed);
            self.usage.store(MAX_USAGE, Ordering::Relaxed);
        }
    }

    /// Whether nobody can reach the frame but through the table, which the caller has locked, and storage
    /// can make the page again.
    pub(super) fn is_droppable(&self, vdl: Lsn) -> bool {
        Arc::strong_count(&self.frame) == 1 && self.frame.try_read().is_some_and(|page| page.lsn() <= vdl)
    }
}
