//! What only the pool of temporary relations does (`crate::temporary`).

use std::sync::{Arc, Weak};

use redoubt_page::{Lsn, PageId};

use super::{BufferPool, PoolInner};
use crate::latch::PinnedPage;
use crate::volume::PageVolume;

/// A reference to a pool that does not keep it alive.
pub(crate) struct WeakPool(Weak<PoolInner>);

impl WeakPool {
    pub(crate) fn upgrade(&self) -> Option<BufferPool> {
        self.0.upgrade().map(|inner| BufferPool { inner })
    }
}

impl BufferPool {
    pub(crate) fn for_temporary_relations(volume: Arc<dyn PageVolume>, capacity_pages: usize) -> Self {
        let mut pool = Self::new(volume, capacity_pages);
        Arc::get_mut(&mut pool.inner).expect("a new pool has one owner").is_temporary = true;
        pool.set_redo_check_enabled(false);
        pool
    }

    /// Whether this pool holds temporary relations. Its changes are not logged, and the LSNs of its pages can be
    /// compared only with each other.
    #[inline]
    pub fn is_temporary(&self) -> bool {
        self.inner.is_temporary
    }

    pub(crate) fn downgrade(&self) -> WeakPool {
        WeakPool(Arc::downgrade(&self.inner))
    }

    /// Returns the pages whose LSN is above `lsn`, each with its LSN. Waits for the mini-transactions that have pages
    /// latched, so the result includes every change that was numbered before the call.
    pub(crate) fn pages_changed_after(&self, lsn: Lsn) -> Vec<(Lsn, PageId)> {
        let mut changed = Vec::new();
        let mut latched = Vec::new();
        for shard in &self.inner.shards {
            for slot in &shard.table.read().slots {
                match slot.frame.try_read() {
                    Some(page) => changed.extend((page.lsn() > lsn).then(|| (page.lsn(), slot.id))),
                    None => latched.push(PinnedPage::new(slot.id, slot.frame.clone())),
                }
            }
        }
        changed.extend(latched.iter().map(|pin| (pin.read().lsn(), pin.id())).filter(|(own, _)| *own > lsn));
        changed
    }

    /// Removes a page that no relation owns any longer, even if it is dirty or pinned. Returns its LSN if it was in the
    /// pool.
    pub(crate) fn forget(&self, id: PageId) -> Option<Lsn> {
        let mut table = self.shard(id).table.write();
        let place = *table.slot_by_page.get(&id)?;
        let pin = PinnedPage::new(id, table.remove(place).frame);
        drop(table);
        // The latch invalidates the page's copy for unlatched reads, which a remaining pin would otherwise keep valid.
        let latch = pin.latch_exclusively();
        Some(latch.guard.lsn())
    }
}
