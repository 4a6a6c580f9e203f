//! Allocates extents, from the free list or the unused end of the volume, and attaches them to relations.
//!
//! Allocating and attaching happen in one mini-transaction, so an extent always has exactly one owner.

use std::collections::BTreeSet;

use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PageId, PatchTarget};

use crate::fields::{u32_at, u64_at};
use crate::kinds;
use crate::latch::PinnedPage;
use crate::mtr::{LatchHandle, Mtr};
use crate::pool::BufferPool;
use crate::space::control::{self, Control, patch_u64};
use crate::space::relation::{
    ENTRIES_PER_MAP_PAGE, ExtentMapLocation, NEVER_WRITTEN_FLAG, RECYCLED_EXTENT_COUNT_OFFSET, Relation,
    extent_entry,
};
use crate::space::{BlockNo, EXTENT_PAGES, Space, corrupt_page_error};
use crate::temporary::FIRST_TEMPORARY_PAGE;

/// Extent numbers that one page of the free list holds.
pub(super) const EXTENTS_PER_FREE_LIST_PAGE: u16 = ENTRIES_PER_MAP_PAGE as u16;

/// A flag in a free list entry: the extent's pages have been discarded, so storage can reclaim them. The pages of the
/// free list are themselves stored in free extents. In such a page's next pointer, the flag means that the rest of that
/// page's own extent has been discarded.
pub(super) const DISCARDED_FLAG: u64 = NEVER_WRITTEN_FLAG;

/// The control page's information about free extents, cached in memory. It is protected by the allocator's lock.
pub(super) struct Allocator {
    /// The first extent that was never used.
    pub(super) first_unused_extent: u64,
    /// The first page of the free list; 0 when there is none.
    pub(super) free_list_head: u64,
    /// The first page of the free list that has not been searched for extents to discard since startup. 0 if the whole
    /// list has been searched.
    pub(super) first_unsearched_list_page: u64,
    /// The free list pages that have gained extents since startup. Those extents may still take space in storage,
    /// because they have not been discarded yet.
    pub(super) list_pages_to_search: BTreeSet<u64>,
}

impl Allocator {
    pub(super) fn open(control: &Control) -> Self {
        let page = control.page().read();
        Self {
            first_unused_extent: u64_at(page.special(), control::FIRST_UNUSED_EXTENT_OFFSET),
            free_list_head: u64_at(page.special(), control::FREE_LIST_HEAD_OFFSET),
            first_unsearched_list_page: u64_at(page.special(), control::FREE_LIST_HEAD_OFFSET),
            list_pages_to_search: BTreeSet::new(),
        }
    }
}

/// A planned allocation of extents. It is planned before any latch is taken, and logged by [`ExtentAllocation::apply`].
pub(super) struct ExtentAllocation {
    /// The allocated extents, encoded as entries of the relation's extent map, including the `NEVER_WRITTEN_FLAG` bit.
    pub(super) map_entries: Vec<u64>,
    first_unused_extent: u64,
    free_list_head: u64,
    /// The free list page from whose end the extents are taken, and the number of entries that remain on that page.
    shortened_free_list_page: Option<(PinnedPage, u16)>,
}

/// The number of records that [`ExtentAllocation::apply`] needs in its MTR.
pub(super) const RECORDS_PER_ALLOCATION: usize = 2;
pub(super) const LOG_BYTES_PER_ALLOCATION: usize = 64;

impl ExtentAllocation {
    /// Chooses `count` extents. The caller must hold the allocator's lock until it has called
    /// [`ExtentAllocation::finish`] or abandoned the allocation.
    pub(super) fn plan(pool: &BufferPool, allocator: &Allocator, count: usize) -> PgResult<Self> {
        let mut taking = Self {
            map_entries: Vec::with_capacity(count),
            first_unused_extent: allocator.first_unused_extent,
            free_list_head: allocator.free_list_head,
            shortened_free_list_page: None,
        };
        if taking.free_list_head != 0 && count > 0 {
            taking.plan_from_free_list(pool, count)?;
        }
        while taking.map_entries.len() < count {
            taking.map_entries.push(taking.first_unused_extent | NEVER_WRITTEN_FLAG);
            taking.first_unused_extent += 1;
        }
        if taking.first_unused_extent > allocator.first_unused_extent {
            let last = (taking.first_unused_extent * EXTENT_PAGES).checked_sub(1);
            let last = last.filter(|last| *last < FIRST_TEMPORARY_PAGE).map(PageId::new);
            let last =
                last.ok_or_else(|| PgError::new(code::DISK_FULL, "the volume has no page numbers left"))?;
            pool.volume().reserve_pages(last)?;
        }
        Ok(taking)
    }

    fn plan_from_free_list(&mut self, pool: &BufferPool, count: usize) -> PgResult<()> {
        let head = PageId::try_new(self.free_list_head)
            .ok_or_else(|| corrupt_page_error(PageId::new(0), "free list head"))?;
        let pin = pool.pin(head)?;
        let page = pin.read();
        if page.kind() != kinds::FREE_EXTENTS || page.special().len() != 8 {
            return Err(corrupt_page_error(head, "it is not a page of the free list"));
        }
        if page.slot_count() == 0 {
            // The list's page itself is the first page of a free extent.
            self.map_entries.push(head.get() / EXTENT_PAGES);
            self.free_list_head = u64_at(page.special(), 0) & !DISCARDED_FLAG;
            return Ok(());
        }
        let mut left = page.slot_count();
        while self.map_entries.len() < count && left > 0 {
            left -= 1;
            self.map_entries.push(extent_entry(&page, left)? & !DISCARDED_FLAG);
        }
        drop(page);
        self.shortened_free_list_page = Some((pin, left));
        Ok(())
    }

    /// Applies the allocation to the control page and the free list. The control page must be latched before any other
    /// page.
    pub(super) fn apply(&self, mtr: &mut Mtr<'_>, control: &Control) {
        let page = mtr.latch(control.page());
        let special = mtr.page(page).special();
        let frontier_moved = u64_at(special, control::FIRST_UNUSED_EXTENT_OFFSET) != self.first_unused_extent;
        let head_moved = u64_at(special, control::FREE_LIST_HEAD_OFFSET) != self.free_list_head;
        if frontier_moved {
            mtr.change(
                page,
                &patch_u64(control::FIRST_UNUSED_EXTENT_OFFSET, &self.first_unused_extent.to_le_bytes()),
            );
        }
        if head_moved {
            mtr.change(page, &patch_u64(control::FREE_LIST_HEAD_OFFSET, &self.free_list_head.to_le_bytes()));
        }
        if let Some((pin, left)) = &self.shortened_free_list_page {
            let list = mtr.latch(pin);
            mtr.change(list, &Op::TruncateItems { from_slot: *left });
        }
    }

    /// Updates the in-memory allocator state after the allocation has committed.
    pub(super) fn finish(&self, allocator: &mut Allocator) {
        if allocator.free_list_head != self.free_list_head {
            allocator.list_pages_to_search.remove(&allocator.free_list_head);
            if allocator.first_unsearched_list_page == allocator.free_list_head {
                allocator.first_unsearched_list_page = self.free_list_head;
            }
        }
        allocator.first_unused_extent = self.first_unused_extent;
        allocator.free_list_head = self.free_list_head;
    }
}

/// Ensures that the relation has the extent that contains `block`, and returns whether that extent had never been
/// written before. The caller must hold the relation's `extension_lock`.
pub(super) fn ensure_extent(space: &Space, relation: &Relation, block: BlockNo) -> PgResult<bool> {
    let index = (u64::from(block) + 1) / EXTENT_PAGES;
    if let Some(entry) = relation.extent(index)? {
        return Ok(entry & NEVER_WRITTEN_FLAG != 0);
    }
    let place = match ExtentMapLocation::from_extent_index(index) {
        Some(place) if block < BlockNo::MAX => place,
        _ => return Err(too_many_blocks_error(block)),
    };
    let entry = attach_extent(space, relation, place)?;
    relation.set_extent(index, entry);
    Ok(entry & NEVER_WRITTEN_FLAG != 0)
}

pub(super) fn too_many_blocks_error(nblocks: BlockNo) -> PgError {
    PgError::new(code::PROGRAM_LIMIT_EXCEEDED, format!("cannot extend relation beyond {nblocks} blocks"))
}

/// Adds an extent to a relation in one MTR. It also allocates an extent for each extent map page that is missing on the
/// path to the new entry.
fn attach_extent(space: &Space, relation: &Relation, location: ExtentMapLocation) -> PgResult<u64> {
    let pool = &space.pool;
    let mut allocator = space.allocator.lock();
    let path = pin_extent_map_path(pool, relation, location)?;
    let missing = extent_map_path_slots(location).len() - path.len();
    let recycling = next_recyclable_extent(relation, &path[0])?;
    let mut taking = ExtentAllocation::plan(pool, &allocator, usize::from(recycling.is_none()) + missing)?;
    taking.map_entries.extend(recycling.map(|(_, extent)| extent));
    let mut new_maps = Vec::with_capacity(missing);
    for entry in &taking.map_entries[..missing] {
        let first = Space::extent_first_page(entry & !NEVER_WRITTEN_FLAG);
        new_maps.push(if entry & NEVER_WRITTEN_FLAG != 0 {
            pool.pin_never_written_page(first)?
        } else {
            pool.pin(first)?
        });
    }
    let mut mtr = pool.begin_mtr(
        RECORDS_PER_ALLOCATION + path.len() + missing,
        LOG_BYTES_PER_ALLOCATION + 64 * (1 + missing),
    )?;
    taking.apply(&mut mtr, &space.control);
    let mut holders: Vec<LatchHandle> = path.iter().map(|pin| mtr.latch(pin)).collect();
    for pin in &new_maps {
        let map = mtr.latch(pin);
        mtr.change(map, &Op::Initialise { kind: kinds::EXTENT_MAP, special: &[] });
        holders.push(map);
    }
    if let Some((index, _)) = recycling {
        let target = PatchTarget::Special;
        mtr.change(
            holders[0],
            &Op::PatchBytes { target, offset: RECYCLED_EXTENT_COUNT_OFFSET, bytes: &index.to_le_bytes() },
        );
    }
    // Starting with the deepest existing page, each page on the path gets one entry. It points to the next map page's
    // extent or, in the last page, to the new extent.
    let slots = extent_map_path_slots(location);
    for (position, entry) in (path.len() - 1..slots.len()).zip(&taking.map_entries) {
        let op = Op::InsertItem { slot: slots[position], bytes: &entry.to_le_bytes(), shifts_slots: false };
        mtr.change(holders[position], &op);
    }
    mtr.commit();
    taking.finish(&mut allocator);
    Ok(*taking.map_entries.last().expect("at least one extent was taken"))
}

/// Returns the next extent that [`Space::truncate_leading_blocks`] has freed for reuse. The result is the extent's
/// index within the relation and its number within the volume.
fn next_recyclable_extent(relation: &Relation, root: &PinnedPage) -> PgResult<Option<(u32, u64)>> {
    let index = u32_at(root.read().special(), usize::from(RECYCLED_EXTENT_COUNT_OFFSET)) + 1;
    if u64::from(index) >= (u64::from(relation.first_block()) + 1) / EXTENT_PAGES {
        return Ok(None);
    }
    Ok(relation.extent(index.into())?.map(|entry| (index, entry & !NEVER_WRITTEN_FLAG)))
}

/// Returns the slot number to follow on each page of a relation's extent map, from the root page down to the entry at
/// `location`.
fn extent_map_path_slots(location: ExtentMapLocation) -> Vec<u16> {
    match location {
        ExtentMapLocation::Direct { slot } => vec![slot],
        ExtentMapLocation::SingleIndirect { root_slot, slot } => vec![root_slot, slot],
        ExtentMapLocation::DoubleIndirect { root_slot, middle_slot, slot } => {
            vec![root_slot, middle_slot, slot]
        }
    }
}

/// Pins the relation's root page and the existing extent map pages on the path to `location`.
fn pin_extent_map_path(
    pool: &BufferPool,
    relation: &Relation,
    location: ExtentMapLocation,
) -> PgResult<Vec<PinnedPage>> {
    let slots = extent_map_path_slots(location);
    let mut path = vec![pool.pin(relation.root())?];
    for &slot in &slots[..slots.len() - 1] {
        let page = path.last().expect("the root is there").read();
        if slot >= page.slot_count() {
            break;
        }
        let child = Space::extent_first_page(extent_entry(&page, slot)? & !NEVER_WRITTEN_FLAG);
        drop(page);
        path.push(pool.pin(child)?);
    }
    Ok(path)
}
