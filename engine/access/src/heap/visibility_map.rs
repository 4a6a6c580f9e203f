//! The visibility map, which records the blocks whose rows are all visible to every snapshot. Each block has one bit in
//! a fork of the table, and a flag on its own page.
//!
//! Vacuum or COPY FREEZE sets both in one mini-transaction, and any change to a row on the block clears both in the
//! same mini-transaction as the change. So a set bit is always correct, which index-only scans rely on.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use redoubt_buffer::{BlockNo, LatchHandle, Mtr, PinnedPage, RelKey, Relation, Space, kinds};
use redoubt_error::PgResult;
use redoubt_page::{Op, Page, PatchTarget};

use crate::heap::Heap;
use crate::heap::modify::AttemptFailure;

const MAP_BYTES_PER_PAGE: usize = 8000;
const BLOCKS_PER_MAP_PAGE: u32 = MAP_BYTES_PER_PAGE as u32 * 8;

pub(super) const ALL_VISIBLE_FLAG: u8 = 1;

/// Caches a pin on the visibility map page that a scan read last.
#[derive(Default)]
pub struct VisibilityMapPin(Option<(u32, PinnedPage)>);

/// The visibility map of one table. Its fork is created by the first vacuum that needs it.
pub(super) struct VisibilityMap {
    key: RelKey,
    relation: RwLock<Option<Arc<Relation>>>,
    /// The number of times that a bit has been set.
    bit_set_operation_count: AtomicU64,
}

impl VisibilityMap {
    pub(super) fn open(space: &Space, key: RelKey) -> PgResult<Self> {
        let relation = space.relation(key)?;
        Ok(Self { key, relation: RwLock::new(relation), bit_set_operation_count: AtomicU64::new(0) })
    }

    /// Pins the map page that holds the bit for `block`, if that page exists.
    fn pin(&self, space: &Space, block: BlockNo) -> PgResult<Option<PinnedPage>> {
        let relation = self.relation.read().clone();
        match relation {
            Some(relation) if block / BLOCKS_PER_MAP_PAGE < relation.nblocks() => {
                space.pin(&relation, block / BLOCKS_PER_MAP_PAGE).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Pins the map page that holds the bit for `block`, creating it if necessary.
    fn pin_or_extend(&self, space: &Space, block: BlockNo) -> PgResult<PinnedPage> {
        if let Some(pin) = self.pin(space, block)? {
            return Ok(pin);
        }
        let relation = {
            let mut relation = self.relation.write();
            match &*relation {
                Some(relation) => relation.clone(),
                None => {
                    let key = self.key;
                    // A promoted replica may have opened the table while the previous writer was creating the fork.
                    let made = space.relation(key)?.map_or_else(|| space.create_relation(key, 0), Ok)?;
                    relation.insert(made).clone()
                }
            }
        };
        while relation.nblocks() <= block / BLOCKS_PER_MAP_PAGE {
            space.extend(&relation, kinds::VISIBILITY_MAP, &[0; MAP_BYTES_PER_PAGE])?;
        }
        space.pin(&relation, block / BLOCKS_PER_MAP_PAGE)
    }
}

fn bit_position(block: BlockNo) -> (usize, u8) {
    let index = block % BLOCKS_PER_MAP_PAGE;
    ((index / 8) as usize, 1 << (index % 8))
}

/// Whether the page's all-visible flag is set.
#[inline]
pub(super) fn is_all_visible(page: &Page) -> bool {
    page.special().first().is_some_and(|flags| flags & ALL_VISIBLE_FLAG != 0)
}

/// A pinned block that is about to be modified, with the visibility map page that may have to be modified too.
pub(super) struct BlockToModify {
    pub(super) pin: PinnedPage,
    pub(super) block: BlockNo,
    pub(super) visibility_map_page: Option<PinnedPage>,
}

impl BlockToModify {
    /// Latches the block. Fails with [`AttemptFailure::Retry`] if the block has become all-visible since it was pinned,
    /// because its visibility map page must then be pinned first. `mtr` must have space for two redo records. To latch
    /// several blocks, latch them in ascending order.
    #[inline]
    pub(super) fn latch(&self, mtr: &mut Mtr<'_>) -> Result<LatchHandle, AttemptFailure> {
        let page = mtr.latch(&self.pin);
        if is_all_visible(mtr.page(page)) && self.visibility_map_page.is_none() {
            return Err(AttemptFailure::Retry);
        }
        Ok(page)
    }

    /// Marks the block for an online rewrite, and clears its all-visible flag and its map bit. Call this with any
    /// change to the block's rows, after all blocks are latched.
    pub(super) fn record_change(&self, heap: &Heap, mtr: &mut Mtr<'_>, page: LatchHandle) {
        heap.changed_blocks.mark(self.block);
        if !is_all_visible(mtr.page(page)) {
            return;
        }
        set_all_visible_flag(mtr, page, false);
        // Two blocks may share the map page.
        let map = mtr
            .get_or_latch(self.visibility_map_page.as_ref().expect("looked for when the block was latched"));
        set_map_bit(mtr, map, self.block, false);
    }
}

fn set_all_visible_flag(mtr: &mut Mtr<'_>, page: LatchHandle, set: bool) {
    let flags = mtr.page(page).special()[0] & !ALL_VISIBLE_FLAG | u8::from(set);
    mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &[flags] });
}

fn set_map_bit(mtr: &mut Mtr<'_>, map: LatchHandle, block: BlockNo, set: bool) {
    let (byte, bit) = bit_position(block);
    let old = mtr.page(map).special()[byte];
    let new = if set { old | bit } else { old & !bit };
    // A special area is shorter than a page; the cast is exact.
    mtr.change(map, &Op::PatchBytes { target: PatchTarget::Special, offset: byte as u16, bytes: &[new] });
}

impl Heap {
    pub(super) fn pin_for_change(&self, block: BlockNo) -> PgResult<BlockToModify> {
        let pin = self.pin(block)?;
        let mut target = BlockToModify { pin, block, visibility_map_page: None };
        self.inspect_block_and_pin_vm_page(&mut target, |_| ())?;
        Ok(target)
    }

    /// Calls `inspect` on a block that is about to be modified, and pins its visibility map page if that must be
    /// modified too.
    pub(super) fn inspect_block_and_pin_vm_page<T>(
        &self,
        target: &mut BlockToModify,
        inspect: impl FnOnce(&Page) -> T,
    ) -> PgResult<T> {
        let page = target.pin.read();
        let (is_flagged, seen) = (is_all_visible(&page), inspect(&page));
        drop(page);
        if is_flagged && target.visibility_map_page.is_none() {
            target.visibility_map_page = Some(self.pin_visibility_map(target.block)?);
        }
        Ok(seen)
    }

    /// Whether all rows of a block are visible to every snapshot, so that an index entry that points to it needs no
    /// visibility check.
    ///
    /// # Errors
    /// Returns any error from the volume.
    #[inline]
    pub fn is_all_visible(&self, block: BlockNo) -> PgResult<bool> {
        self.is_all_visible_cached(block, &mut VisibilityMapPin::default())
    }

    /// Like [`Heap::is_all_visible`], but reuses the visibility map page pinned in `map_pin` across calls.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn is_all_visible_cached(&self, block: BlockNo, map_pin: &mut VisibilityMapPin) -> PgResult<bool> {
        let number = block / BLOCKS_PER_MAP_PAGE;
        if map_pin.0.as_ref().is_none_or(|(pinned, _)| *pinned != number) {
            map_pin.0 = self.visibility_map.pin(&self.space, block)?.map(|map| (number, map));
        }
        let Some((_, map)) = &map_pin.0 else { return Ok(false) };
        let (byte, bit) = bit_position(block);
        let is_set = map.read().special().get(byte).is_some_and(|bits| bits & bit != 0);
        Ok(is_set)
    }

    /// Returns a counter that changes before any block is marked all-visible.
    ///
    /// A caller that reads an index entry and then finds its block all-visible may treat the row as visible only if the
    /// counter did not change in between. Otherwise vacuum may have removed the entry and its row, and marked the
    /// block, after the entry was read.
    pub fn visibility_map_generation(&self) -> u64 {
        self.visibility_map.bit_set_operation_count.load(Ordering::SeqCst)
            + self.pool().visibility_map_change_count()
    }

    pub(crate) fn has_visibility_map(&self) -> bool {
        self.visibility_map.relation.read().is_some()
    }

    /// Reopens the map on a read replica, since the writer may have created its fork.
    pub(crate) fn reopen_visibility_map(&self) -> PgResult<()> {
        *self.visibility_map.relation.write() = self.space.relation(self.visibility_map.key)?;
        Ok(())
    }

    /// Pins the map page for `block`, creating it if necessary, so that its bit can be changed.
    pub(super) fn pin_visibility_map(&self, block: BlockNo) -> PgResult<PinnedPage> {
        self.visibility_map.pin_or_extend(&self.space, block)
    }

    /// Marks a latched block as all-visible, both on its page and in the map.
    pub(super) fn mark_all_visible(
        &self,
        mtr: &mut Mtr<'_>,
        page: LatchHandle,
        map: &PinnedPage,
        block: BlockNo,
    ) {
        // This must happen before the bit can be seen; see `visibility_map_generation`.
        self.visibility_map.bit_set_operation_count.fetch_add(1, Ordering::SeqCst);
        set_all_visible_flag(mtr, page, true);
        let map = mtr.latch(map);
        set_map_bit(mtr, map, block, true);
    }

    /// Clears the bits of the blocks `first..end`, which are about to be truncated.
    pub(super) fn clear_visibility_bits(&self, first: BlockNo, end: BlockNo) -> PgResult<()> {
        for block in
            (first / BLOCKS_PER_MAP_PAGE * BLOCKS_PER_MAP_PAGE..end).step_by(BLOCKS_PER_MAP_PAGE as usize)
        {
            let Some(pin) = self.visibility_map.pin(&self.space, block)? else { continue };
            let mut mtr = self.pool().begin_mtr(1, MAP_BYTES_PER_PAGE + 64)?;
            let map = mtr.latch(&pin);
            // Blocks before `first` keep their bits. There are no blocks after `end`.
            let start = first.max(block);
            let (byte, bit) = bit_position(start);
            let mut bytes = mtr.page(map).special()[byte..].to_vec();
            bytes[0] &= bit - 1;
            bytes[1..].fill(0);
            let offset = byte as u16;
            mtr.change(map, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes: &bytes });
            mtr.commit();
        }
        Ok(())
    }

    /// Returns the number of blocks marked all-visible in the map (`pg_class.relallvisible`).
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn all_visible_blocks(&self) -> PgResult<u32> {
        let mut count = 0;
        for first in (0..self.nblocks()).step_by(BLOCKS_PER_MAP_PAGE as usize) {
            if let Some(map) = self.visibility_map.pin(&self.space, first)? {
                count += map.read().special().iter().map(|bits| bits.count_ones()).sum::<u32>();
            }
        }
        Ok(count)
    }
}
