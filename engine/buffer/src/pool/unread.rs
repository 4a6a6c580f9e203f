//! Pinning pages without fetching them from storage, for callers that are about to discard their contents.

use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::PageId;

use super::{AccessHint, BufferPool};
use crate::latch::PinnedPage;
use crate::mtr::Mtr;

impl BufferPool {
    /// Pins a page without fetching it, adding an empty page if it is not in the pool. The caller must then discard or
    /// replace the contents. `_begun` proves that the mini-transaction for doing so has already begun, so that it
    /// cannot fail. May block, so the caller must not hold a latch yet.
    pub(crate) fn pin_without_fetch(&self, _begun: &Mtr<'_>, id: PageId, access: AccessHint) -> PinnedPage {
        loop {
            let table = self.shard(id).table.write();
            if let Some(&place) = table.slot_by_page.get(&id) {
                return table.slots[place].pin();
            }
            let Some(loading) = table.fetches_in_flight.get(&id).cloned() else {
                return self.install_empty_page(table, id, access);
            };
            drop(table);
            self.wait_for_fetch(&loading);
        }
    }

    /// Evicts those of the given pages whose contents were discarded, if they are evictable.
    pub(crate) fn evict_discarded(&self, ids: &[PageId]) {
        let vdl = self.vdl();
        for id in ids {
            let mut table = self.shard(*id).table.write();
            let Some(&place) = table.slot_by_page.get(id) else { continue };
            let slot = &table.slots[place];
            if slot.is_evictable(vdl) && slot.frame.try_read().is_some_and(|page| page.is_blank()) {
                without_memory_accounting(|| {
                    let leaving = self.finish_eviction(table.remove(place));
                    self.write_to_file_cache(table, leaving.into_iter().collect());
                });
            }
        }
    }
}
