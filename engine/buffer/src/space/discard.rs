//! Discards unused pages so that storage can reclaim them: the pages of free extents, and blocks truncated from either
//! end of a relation.
//!
//! Pages are discarded in the same mini-transaction that records the progress, so the work resumes at the same point
//! after a crash.

use std::ops::Range;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use redoubt_error::PgResult;
use redoubt_page::{Lsn, MAX_MTR_PAGES, Op, Page, PageId, PatchTarget};

use super::extents::{Allocator, DISCARDED_FLAG};
use super::relation::{FIRST_BLOCK_OFFSET, NBLOCKS_OFFSET, extent_entry};
use super::{BlockNo, EXTENT_PAGES, Relation, Space, corrupt_page_error};
use crate::fields::u64_at;
use crate::kinds;
use crate::latch::PinnedPage;
use crate::mtr::{LatchHandle, Mtr};
use crate::pool::AccessHint;

/// The number of pages that one mini-transaction discards, not counting the page that records the progress.
const PAGES_PER_MTR: BlockNo = MAX_MTR_PAGES as BlockNo - 1;
const DISCARD_MTR_LOG_BYTES: usize = 256;
/// The number of page-discarding mini-transactions between two waits for durability. The pages that they change stay in
/// the buffer pool until the changes are durable.
const MTRS_PER_DURABILITY_WAIT: usize = 32;

impl Space {
    /// Discards some free extents that still take space in storage, and waits until that is durable. Returns whether
    /// more may be left.
    ///
    /// # Errors
    /// Fails if the volume cannot be read or written.
    pub fn discard_free_extents(&self) -> PgResult<bool> {
        let (mut discarded, mut end) = (Vec::new(), Lsn::ZERO);
        for _ in 0..MTRS_PER_DURABILITY_WAIT {
            if self.find_extents_to_discard(&mut self.allocator.lock())?.is_some() {
                end = end.max(self.discard_extent_batch(&mut discarded)?);
            }
        }
        self.pool.wait_durable(end)?;
        self.pool.evict_discarded(&discarded);
        Ok(self.allocator.lock().next_free_list_page_to_search().is_some())
    }

    /// Truncates a relation to `nblocks` blocks. The removed blocks are discarded, but the relation keeps its extents.
    /// The caller must ensure that the blocks are not in use. Their pages stay in the buffer pool until the returned LSN
    /// is durable, so a caller removes a limited number, and waits for that LSN after releasing its locks.
    ///
    /// # Errors
    /// Fails if the volume cannot be read or written. Some of the blocks may have been removed by then.
    pub fn truncate(&self, relation: &Relation, nblocks: BlockNo) -> PgResult<Lsn> {
        if relation.temporary_owner().is_some() {
            self.temporary.truncate(relation, nblocks);
            return Ok(Lsn::ZERO);
        }
        let _tail = relation.extension_lock.lock();
        let mut end = Lsn::ZERO;
        while relation.nblocks() > nblocks {
            let first = relation.nblocks().saturating_sub(PAGES_PER_MTR).max(nblocks);
            let length = relation.encode_length(first);
            end = self.discard_blocks(relation, first..relation.nblocks(), NBLOCKS_OFFSET, &length)?.commit();
            relation.set_length(first);
        }
        Ok(end)
    }

    /// Removes the blocks below `end` from a relation, which must never be dropped or truncated at its end. The freed
    /// pages are discarded and later reused for new blocks, so a concurrent reader must be able to tell from a page's
    /// content which block it holds.
    ///
    /// # Errors
    /// Fails if the volume cannot be read or written. Some of the blocks may have been removed by then.
    pub fn truncate_leading_blocks(&self, relation: &Relation, end: BlockNo) -> PgResult<()> {
        while relation.first_block() < end {
            let tail = relation.extension_lock.lock();
            let start = relation.first_block();
            let first = end.clamp(start, start.saturating_add(PAGES_PER_MTR));
            // The blocks may be read until the truncation commits, so pin them to keep them from being installed as
            // absent earlier.
            let _pins = (start..first)
                .map(|block| {
                    self.pool.pin_with_hint(relation.block_page_id_unchecked(block)?, AccessHint::Once)
                })
                .collect::<PgResult<Vec<_>>>()?;
            self.discard_blocks(relation, start..first, FIRST_BLOCK_OFFSET, &first.to_le_bytes())?
                .commit_with_callback(|_| relation.first_block.store(first, Ordering::Release));
            // Let threads that are waiting to extend the relation run first.
            MutexGuard::unlock_fair(tail);
        }
        Ok(())
    }

    /// Logs that the contents of `blocks` are no longer needed, and in the same mini-transaction writes `bytes` at
    /// `offset` in the relation's root page. The caller commits the returned mini-transaction.
    fn discard_blocks(
        &self,
        relation: &Relation,
        blocks: Range<BlockNo>,
        offset: u16,
        bytes: &[u8],
    ) -> PgResult<Mtr<'_>> {
        let pages =
            blocks.map(|block| relation.block_page_id_unchecked(block)).collect::<PgResult<Vec<_>>>()?;
        let root = self.pool.pin(relation.root())?;
        let mut mtr = self.pool.begin_mtr(MAX_MTR_PAGES, DISCARD_MTR_LOG_BYTES)?;
        let root = self.latch_owner_and_discard(&mut mtr, &root, &pages);
        mtr.change(root, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes });
        Ok(mtr)
    }

    /// Latches the page `owner`, then logs in `mtr` that the contents of `pages` are no longer needed.
    fn latch_owner_and_discard(
        &self,
        mtr: &mut Mtr<'_>,
        owner: &PinnedPage,
        pages: &[PageId],
    ) -> LatchHandle {
        let pins: Vec<_> =
            pages.iter().map(|id| self.pool.pin_without_fetch(mtr, *id, AccessHint::Once)).collect();
        let owner = mtr.latch(owner);
        for pin in &pins {
            mtr.discard(pin);
        }
        owner
    }

    /// Discards as many free extents as fit in one mini-transaction.
    fn discard_extent_batch(&self, discarded: &mut Vec<PageId>) -> PgResult<Lsn> {
        self.pool.throttle()?;
        // Begin the MTR before taking the allocator's lock, because sessions that wait for that lock cannot be
        // cancelled.
        let mut mtr = self.pool.begin_mtr(MAX_MTR_PAGES, DISCARD_MTR_LOG_BYTES)?;
        let mut allocator = self.allocator.lock();
        let Some((list, extents)) = self.find_extents_to_discard(&mut allocator)? else {
            return Ok(Lsn::ZERO);
        };
        let start = discarded.len();
        discarded.extend(extents.iter().flat_map(|extent| extent.pages.clone()).map(PageId::new));
        let list = self.latch_owner_and_discard(&mut mtr, &list, &discarded[start..]);
        for FreeExtent { entry_location, free_list_entry, .. } in extents {
            // Patch only the byte that changes: the archive would mistake an eight-byte patch at the start of a special
            // area for a commit.
            mtr.change(
                list,
                &Op::PatchBytes {
                    target: entry_location,
                    offset: 7,
                    bytes: &(free_list_entry | DISCARDED_FLAG).to_le_bytes()[7..],
                },
            );
        }
        Ok(mtr.commit())
    }

    /// Searches one page of the free list for free extents whose pages have not been discarded on the storage nodes
    /// yet. If there are none, the next call searches another page.
    fn find_extents_to_discard(
        &self,
        allocator: &mut Allocator,
    ) -> PgResult<Option<(PinnedPage, Vec<FreeExtent>)>> {
        let Some(number) = allocator.next_free_list_page_to_search() else { return Ok(None) };
        let id = PageId::try_new(number).ok_or_else(|| corrupt_page_error(PageId::new(0), "free list"))?;
        let list = self.pool.pin(id)?;
        let extents = undiscarded_extents(&list.read())?;
        if !extents.is_empty() {
            return Ok(Some((list, extents)));
        }
        allocator.list_pages_to_search.remove(&number);
        if allocator.first_unsearched_list_page == number {
            allocator.first_unsearched_list_page = u64_at(list.read().special(), 0) & !DISCARDED_FLAG;
        }
        Ok(None)
    }
}

impl Allocator {
    /// Records that extents were added to the free list, whose first page is now `head`.
    pub(super) fn record_freed_extents(&mut self, head: u64) {
        self.list_pages_to_search.extend([self.free_list_head, head].into_iter().filter(|page| *page != 0));
        self.free_list_head = head;
    }

    fn next_free_list_page_to_search(&self) -> Option<u64> {
        self.list_pages_to_search
            .first()
            .copied()
            .or(Some(self.first_unsearched_list_page).filter(|page| *page != 0))
    }
}

/// A free extent to discard: its pages, and the free list entry that is then marked as discarded.
struct FreeExtent {
    pages: Range<u64>,
    entry_location: PatchTarget,
    free_list_entry: u64,
}

/// Returns the extents on a free list page that are not discarded yet, up to as many as fit in one mini-transaction.
fn undiscarded_extents(list: &Page) -> PgResult<Vec<FreeExtent>> {
    if list.kind() != kinds::FREE_EXTENTS || list.special().len() != 8 {
        return Err(corrupt_page_error(list.page_id(), "it is not a page of the free list"));
    }
    let (own, free_list_entry) = (list.page_id().get(), u64_at(list.special(), 0));
    let own = FreeExtent {
        pages: own + 1..own + EXTENT_PAGES,
        entry_location: PatchTarget::Special,
        free_list_entry,
    };
    let listed = (0..list.slot_count()).map(|slot| {
        let entry = extent_entry(list, slot)?;
        let first = (entry & !DISCARDED_FLAG) * EXTENT_PAGES;
        Ok(FreeExtent {
            pages: first..first + EXTENT_PAGES,
            entry_location: PatchTarget::Slot(slot),
            free_list_entry: entry,
        })
    });
    let left = listed
        .chain([Ok(own)])
        .filter(|extent| !matches!(extent, Ok(extent) if extent.free_list_entry & DISCARDED_FLAG != 0));
    left.take((u64::from(PAGES_PER_MTR) / EXTENT_PAGES) as usize).collect()
}
