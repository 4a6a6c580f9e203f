//! Telling storage which pages hold nothing: those of free extents, and blocks cut from either end of a relation.
//!
//! Pages are discarded in the mini-transaction that records it, so after a crash the work goes on where it stood.

use std::ops::Range;
use std::sync::atomic::Ordering;

use redoubt_error::PgResult;
use redoubt_page::{Lsn, MAX_MTR_PAGES, Op, Page, PageId, PatchTarget};

use super::extents::{Allocator, DISCARDED};
use super::relation::{AT_FIRST_BLOCK, AT_NBLOCKS, extent_entry};
use super::{BlockNo, EXTENT_PAGES, Relation, Space, damaged};
use crate::fields::u64_at;
use crate::kinds;
use crate::latch::PinnedPage;
use crate::mtr::{Latched, Mtr};
use crate::pool::Access;

/// Pages that one mini-transaction discards, beside the one that records it.
const MTR_PAGES: BlockNo = MAX_MTR_PAGES as BlockNo - 1;
const MTR_BYTES: usize = 256;
/// Mini-transactions between waits. Their pages stay in the pool until they are durable.
const BATCH: usize = 32;

impl Space {
    /// Discards some free extents that storage still keeps, and waits until that is durable. Returns whether more may be left.
    ///
    /// # Errors
    /// What the volume says.
    pub fn discard_free_extents(&self) -> PgResult<bool> {
        let (mut discarded, mut end) = (Vec::new(), Lsn::ZERO);
        for _ in 0..BATCH {
            if self.find_undiscarded(&mut self.allocator.lock())?.is_some() {
                end = end.max(self.discard_some(&mut discarded)?);
            }
        }
        self.pool.wait_durable(end)?;
        self.pool.drop_blank(&discarded);
        Ok(self.allocator.lock().next_to_search().is_some())
    }

    /// Cuts a relation to `nblocks` blocks. Those that go become blank; its extents stay its own. The caller sees to it
    /// that nobody uses them.
    ///
    /// # Errors
    /// What the volume says. Some of the blocks may have gone by then.
    pub fn truncate(&self, relation: &Relation, nblocks: BlockNo) -> PgResult<()> {
        let _tail = relation.tail.lock();
        let mut mtrs = 0_usize;
        while relation.nblocks() > nblocks {
            let first = relation.nblocks().saturating_sub(MTR_PAGES).max(nblocks);
            let length = relation.encode_length(first);
            let end = self.cut(relation, first..relation.nblocks(), AT_NBLOCKS, &length)?.commit();
            relation.set_length(first);
            mtrs += 1;
            if mtrs.is_multiple_of(BATCH) || first == nblocks {
                self.pool.wait_durable(end)?;
            }
        }
        Ok(())
    }

    /// Gives up the blocks below `end` of a relation that is never dropped or truncated. Their pages become blank, and later
    /// its new blocks: whoever reads a block meanwhile must be able to tell from the page which one it is.
    ///
    /// # Errors
    /// What the volume says. Some of the blocks may have gone by then.
    pub fn cut_front(&self, relation: &Relation, end: BlockNo) -> PgResult<()> {
        while relation.first_block() < end {
            let _tail = relation.tail.lock();
            let start = relation.first_block();
            let first = end.clamp(start, start.saturating_add(MTR_PAGES));
            // They are read until the cut commits, so none may be installed as absent before.
            let _pins = (start..first)
                .map(|block| self.pool.pin_for(relation.page_of_unchecked(&self.pool, block)?, Access::Once))
                .collect::<PgResult<Vec<_>>>()?;
            self.cut(relation, start..first, AT_FIRST_BLOCK, &first.to_le_bytes())?
                .commit_stamped(|_| relation.first_block.store(first, Ordering::Release));
        }
        Ok(())
    }

    /// Discards blocks and patches the root. The caller commits.
    fn cut(
        &self,
        relation: &Relation,
        blocks: Range<BlockNo>,
        offset: u16,
        bytes: &[u8],
    ) -> PgResult<Mtr<'_>> {
        let pages = blocks
            .map(|block| relation.page_of_unchecked(&self.pool, block))
            .collect::<PgResult<Vec<_>>>()?;
        let root = self.pool.pin(relation.root())?;
        let mut mtr = self.pool.begin_mtr(MAX_MTR_PAGES, MTR_BYTES)?;
        let root = self.discard_under(&mut mtr, &root, &pages);
        mtr.change(root, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes });
        Ok(mtr)
    }

    /// Latches `owner`, then discards `pages`.
    fn discard_under(&self, mtr: &mut Mtr<'_>, owner: &PinnedPage, pages: &[PageId]) -> Latched {
        let pins: Vec<_> = pages.iter().map(|id| self.pool.pin_unread(mtr, *id, Access::Once)).collect();
        let owner = mtr.latch(owner);
        for pin in &pins {
            mtr.discard(pin);
        }
        owner
    }

    /// One mini-transaction's worth of free extents.
    fn discard_some(&self, discarded: &mut Vec<PageId>) -> PgResult<Lsn> {
        self.pool.throttle()?;
        // Before the lock: sessions that wait for that cannot be cancelled.
        let mut mtr = self.pool.begin_mtr(MAX_MTR_PAGES, MTR_BYTES)?;
        let mut allocator = self.allocator.lock();
        let Some((list, extents)) = self.find_undiscarded(&mut allocator)? else { return Ok(Lsn::ZERO) };
        let start = discarded.len();
        discarded.extend(extents.iter().flat_map(|extent| extent.pages.clone()).map(PageId::new));
        let list = self.discard_under(&mut mtr, &list, &discarded[start..]);
        for FreeExtent { target, entry, .. } in extents {
            // Only the byte that changes: eight at the start of a special area would look like a commit to the archive.
            mtr.change(
                list,
                &Op::PatchBytes { target, offset: 7, bytes: &(entry | DISCARDED).to_le_bytes()[7..] },
            );
        }
        Ok(mtr.commit())
    }

    /// Searches one page of the free list. If it has nothing to discard, the next call searches another.
    fn find_undiscarded(&self, allocator: &mut Allocator) -> PgResult<Option<(PinnedPage, Vec<FreeExtent>)>> {
        let Some(number) = allocator.next_to_search() else { return Ok(None) };
        let id = PageId::try_new(number).ok_or_else(|| damaged(PageId::new(0), "free list"))?;
        let list = self.pool.pin(id)?;
        let extents = undiscarded_on(&list.read())?;
        if !extents.is_empty() {
            return Ok(Some((list, extents)));
        }
        allocator.undiscarded.remove(&number);
        if allocator.unsearched == number {
            allocator.unsearched = u64_at(list.read().special(), 0) & !DISCARDED;
        }
        Ok(None)
    }
}

impl Allocator {
    /// Extents were put on the free list, which begins at `head` now.
    pub(super) fn note_freed(&mut self, head: u64) {
        self.undiscarded.extend([self.free_head, head].into_iter().filter(|page| *page != 0));
        self.free_head = head;
    }

    fn next_to_search(&self) -> Option<u64> {
        self.undiscarded.first().copied().or(Some(self.unsearched).filter(|page| *page != 0))
    }
}

/// Pages to discard, and the number on the list's page that is marked for them.
struct FreeExtent {
    pages: Range<u64>,
    target: PatchTarget,
    entry: u64,
}

/// As many as one mini-transaction takes.
fn undiscarded_on(list: &Page) -> PgResult<Vec<FreeExtent>> {
    if list.kind() != kinds::FREE_EXTENTS || list.special().len() != 8 {
        return Err(damaged(list.page_id(), "it is not a page of the free list"));
    }
    let (own, entry) = (list.page_id().get(), u64_at(list.special(), 0));
    let own = FreeExtent { pages: own + 1..own + EXTENT_PAGES, target: PatchTarget::Special, entry };
    let listed = (0..list.slot_count()).map(|slot| {
        let entry = extent_entry(list, slot)?;
        let first = (entry & !DISCARDED) * EXTENT_PAGES;
        Ok(FreeExtent { pages: first..first + EXTENT_PAGES, target: PatchTarget::Slot(slot), entry })
    });
    let left = listed
        .chain([Ok(own)])
        .filter(|extent| !matches!(extent, Ok(extent) if extent.entry & DISCARDED != 0));
    left.take((u64::from(MTR_PAGES) / EXTENT_PAGES) as usize).collect()
}
