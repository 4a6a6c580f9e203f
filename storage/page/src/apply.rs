//! Applies changes to pages. The writer, the nodes and the readers all use this code.
//!
//! The result is a pure function of the page's bytes and the operation, with no clock or I/O, so that nodes
//! at the same LSN have identical bytes. That includes compaction: when it happens and how it orders the items depend
//! only on the page's bytes.

use core::ops::Range;

use crate::delta::visit_delta_steps;
use crate::ids::{Lsn, PageId};
use crate::image::{apply_compressed_image, apply_full_image};
use crate::op::{Op, Ops, PatchTarget};
use crate::page::{
    BLANK_PAGE_KIND, CHECKSUM_OFFSET, FREE_END_OFFSET, FREE_START_OFFSET, GARBAGE_BYTES_OFFSET, KIND_OFFSET,
    LSN_OFFSET, MAX_SPECIAL_BYTES, PAGE_BYTES, PAGE_HEADER_BYTES, PAGE_ID_OFFSET, PAGE_VERSION, Page,
    PageError, SLOT_BYTES, SLOT_COUNT_OFFSET, SPECIAL_START_OFFSET, UNUSED_SLOTS_OFFSET, VERSION_OFFSET,
    slot_offset_and_length,
};
use crate::record::RecordRef;

/// The outcome of [`apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// The record was applied, and the page's LSN is now the record's.
    Applied,
    /// The page was already at or above the record's LSN, and is unchanged.
    AlreadyApplied,
}

/// Why a change cannot be applied to a page. The page is left unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The record belongs to another page.
    #[error("record for page {record_page_id} applied to page {page}")]
    WrongPage {
        /// The ID of the page being changed.
        page: PageId,
        /// The page ID in the record's header or in its full image.
        record_page_id: u64,
    },
    /// The record applies to a different version of the page.
    #[error("record {lsn} follows {prev_page_lsn} on page {page}, which is at {page_lsn}")]
    WrongPageVersion {
        /// The ID of the page being changed.
        page: PageId,
        /// The page's current LSN.
        page_lsn: Lsn,
        /// The record's LSN.
        lsn: Lsn,
        /// The page LSN that the record expects.
        prev_page_lsn: Lsn,
    },
    /// The page is not initialised, and the operation is not one that initialises it.
    #[error("the page is not initialised")]
    NotInitialised,
    /// The slot does not exist, or is beyond the position at which one can be added.
    #[error("slot {slot} of a page with {slot_count}")]
    NoSuchSlot {
        /// The requested slot.
        slot: u16,
        /// The number of slots on the page.
        slot_count: u16,
    },
    /// The operation needs an item, but the slot is unused.
    #[error("slot {0} is unused")]
    SlotUnused(u16),
    /// The operation needs an unused slot, but the slot contains an item.
    #[error("slot {0} is in use")]
    SlotInUse(u16),
    /// The page has too little free space, even after compaction.
    #[error("{needed_bytes} bytes needed, {available_bytes} available")]
    NoSpace {
        /// The space needed for the item and its slot.
        needed_bytes: usize,
        /// The free space that there would be after compaction.
        available_bytes: usize,
    },
    /// A patch extends beyond the end of its target.
    #[error("patch of bytes {start_offset}..{end_offset} in {target_len_bytes}")]
    PatchOutOfBounds {
        /// The offset of the patch's first byte.
        start_offset: usize,
        /// The offset just past the patch's last byte.
        end_offset: usize,
        /// The target's length.
        target_len_bytes: usize,
    },
    /// The delta is not valid for the source item in this slot.
    #[error("the delta does not fit the item in slot {0}")]
    BadDelta(u16),
    /// The special area is too long to fit on a page.
    #[error("a special area of {0} bytes")]
    SpecialTooLong(usize),
    /// The page or an image is internally inconsistent.
    #[error("{0}")]
    Damaged(#[from] PageError),
}

/// Checks that a record belongs to this page and version, applies its operations, and advances the page's LSN.
///
/// # Errors
/// Returns an [`ApplyError`] and leaves the page unchanged, even if the failing operation was not the first.
pub fn apply(page: &mut Page, record: &RecordRef<'_>) -> Result<ApplyOutcome, ApplyError> {
    let header = record.header();
    if page.page_id() != header.page_id {
        return Err(ApplyError::WrongPage { page: page.page_id(), record_page_id: header.page_id.get() });
    }
    let page_lsn = page.lsn();
    if page_lsn >= header.lsn {
        return Ok(ApplyOutcome::AlreadyApplied);
    }
    if page_lsn != header.prev_page_lsn && !record.applies_to_any_page_version() {
        return Err(ApplyError::WrongPageVersion {
            page: header.page_id,
            page_lsn,
            lsn: header.lsn,
            prev_page_lsn: header.prev_page_lsn,
        });
    }
    let mut ops = record.ops();
    let first = ops.next().expect("a decoded record has an operation");
    if ops.is_empty() {
        apply_op(page, &first)?;
    } else if later_ops_cannot_fail(page, &first, ops.clone()) {
        apply_op(page, &first)?;
        ops.try_for_each(|op| apply_op(page, &op))?;
    } else {
        apply_ops_atomically(page, record.ops())?;
    }
    set_lsn_after_record(page, header.lsn);
    Ok(ApplyOutcome::Applied)
}

/// Whether a record's operations after the first are certain to succeed, so that no backup copy of the page is needed.
/// Two conditions must hold: `first` preserves every item's slot and length, and the other operations are byte patches
/// that already fit the page. Commits and most updates meet both.
fn later_ops_cannot_fail(page: &Page, first: &Op<'_>, mut rest: Ops<'_>) -> bool {
    let Ok(space) = FreeSpaceHeader::load(page) else { return false };
    matches!(first, Op::PatchBytes { .. } | Op::CopyItem { .. } | Op::InsertItem { shifts_slots: false, .. })
        && rest.all(|op| match op {
            Op::PatchBytes { target, offset, bytes } => {
                space.patch_range(page, target, offset, bytes.len()).is_ok()
            }
            _ => false,
        })
}

/// Applies several operations atomically, by restoring a copy of the page on failure. Otherwise a half-applied page
/// would remain, and no later check would detect it.
#[inline(never)]
fn apply_ops_atomically(page: &mut Page, mut ops: Ops<'_>) -> Result<(), ApplyError> {
    let before: [u8; PAGE_BYTES] = *page.bytes();
    ops.try_for_each(|op| apply_op(page, &op)).inspect_err(|_| *page.bytes_mut() = before)
}

/// Sets the page's LSN after the record's operations were applied one by one.
///
/// # Panics
/// Panics if the page is uninitialised or already at or above `lsn`, which means that LSNs were assigned out of order.
pub fn set_lsn_after_record(page: &mut Page, lsn: Lsn) {
    assert!(page.lsn() < lsn, "page {} is at {} and cannot go to {lsn}", page.page_id(), page.lsn());
    assert!(page.is_initialised(), "page {} goes to {lsn} and is not initialised", page.page_id());
    page.put_u64(LSN_OFFSET, lsn.get());
    page.put_u32(CHECKSUM_OFFSET, 0);
}

/// Applies one operation without changing the page's LSN. Call [`set_lsn_after_record`] to set it.
///
/// # Errors
/// Returns an [`ApplyError`] and leaves the page unchanged.
pub fn apply_op(page: &mut Page, op: &Op<'_>) -> Result<(), ApplyError> {
    match *op {
        Op::Initialise { kind, special } => initialise(page, kind.get(), special),
        Op::InsertItem { slot, bytes, shifts_slots } => insert_item(page, slot, bytes, shifts_slots),
        Op::ReplaceItem { slot, bytes } => replace_item(page, slot, bytes),
        Op::DeleteItem { slot, shifts_slots: shift } => delete_item(page, slot, shift),
        Op::PatchBytes { target, offset, bytes } => patch_bytes(page, target, offset, bytes),
        Op::TruncateItems { from_slot } => truncate_items(page, from_slot),
        Op::Compact => {
            let mut space = FreeSpaceHeader::load(page)?;
            space.compact(page, None)?;
            space.write_to_page(page);
            Ok(())
        }
        Op::FullImage { bytes } => apply_full_image(page, bytes),
        Op::CompressedImage { kind, checksum, frame } => apply_compressed_image(page, kind, checksum, frame),
        Op::Discard => initialise(page, BLANK_PAGE_KIND, &[]),
        Op::CopyItem { slot, source_slot, delta } => copy_item(page, slot, source_slot, delta),
    }
}

fn copy_item(page: &mut Page, slot: u16, source: u16, delta: &[u8]) -> Result<(), ApplyError> {
    let mut space = FreeSpaceHeader::load(page)?;
    let (_, source_bytes) = space.item_location(page, source)?;
    let len = visit_delta_steps(source_bytes, delta, |_, _| ()).ok_or(ApplyError::BadDelta(source))?;
    let mut at = space.insert(page, slot, len, false)?.start;
    space.write_to_page(page);
    // The insertion may have compacted the page and moved the source item.
    let (from, _) = space.item_location(page, source)?;
    let bytes = page.bytes_mut();
    visit_delta_steps(source_bytes, delta, |literal, part| {
        bytes[at..at + literal.len()].copy_from_slice(literal);
        bytes.copy_within(from + part.start..from + part.end, at + literal.len());
        at += literal.len() + part.len();
    });
    Ok(())
}

fn initialise(page: &mut Page, kind: u8, special: &[u8]) -> Result<(), ApplyError> {
    if special.len() > MAX_SPECIAL_BYTES {
        return Err(ApplyError::SpecialTooLong(special.len()));
    }
    let special_start = PAGE_BYTES - special.len();
    let bytes = page.bytes_mut();
    let (lsn, page_id) = (LSN_OFFSET..LSN_OFFSET + 8, PAGE_ID_OFFSET..PAGE_ID_OFFSET + 8);
    bytes[..lsn.start].fill(0);
    bytes[page_id.end..special_start].fill(0);
    bytes[special_start..].copy_from_slice(special);
    bytes[VERSION_OFFSET] = PAGE_VERSION;
    bytes[KIND_OFFSET] = kind;
    page.put_u16(SPECIAL_START_OFFSET, to_u16(special_start));
    FreeSpaceHeader::empty(special_start).write_to_page(page);
    Ok(())
}

fn insert_item(page: &mut Page, slot: u16, item: &[u8], shift: bool) -> Result<(), ApplyError> {
    let mut space = FreeSpaceHeader::load(page)?;
    let place = space.insert(page, slot, item.len(), shift)?;
    page.bytes_mut()[place].copy_from_slice(item);
    space.write_to_page(page);
    Ok(())
}

fn replace_item(page: &mut Page, slot: u16, item: &[u8]) -> Result<(), ApplyError> {
    let mut space = FreeSpaceHeader::load(page)?;
    let (offset, old_len) = space.item_location(page, slot)?;
    let index = usize::from(slot);
    if item.len() <= old_len {
        // The item does not move. The bytes freed at its end become garbage.
        space.garbage_bytes = space
            .garbage_bytes
            .checked_add(old_len - item.len())
            .filter(|&g| g <= PAGE_BYTES)
            .ok_or(BAD_SPACE_COUNTERS_ERROR)?;
        page.bytes_mut()[offset..offset + item.len()].copy_from_slice(item);
        let offset = if item.is_empty() { space.special_start } else { offset };
        put_slot(page, index, offset, item.len());
    } else {
        space.free_item_bytes(offset, old_len)?;
        space.ensure_free_space(page, item.len(), Some(index))?;
        let place = space.allocate(page, index, item.len());
        page.bytes_mut()[place].copy_from_slice(item);
    }
    space.write_to_page(page);
    Ok(())
}

fn delete_item(page: &mut Page, slot: u16, shift: bool) -> Result<(), ApplyError> {
    let mut space = FreeSpaceHeader::load(page)?;
    let (offset, len) = space.item_location(page, slot)?;
    space.free_item_bytes(offset, len)?;
    let at = PAGE_HEADER_BYTES + usize::from(slot) * SLOT_BYTES;
    if shift {
        page.bytes_mut().copy_within(at + SLOT_BYTES..space.free_start, at);
        space.set_slot_count(space.slot_count - 1);
    } else {
        page.bytes_mut()[at..at + SLOT_BYTES].fill(0);
        space.unused_slots += 1;
    }
    space.trim_unused_slots(page);
    space.write_to_page(page);
    Ok(())
}

fn patch_bytes(page: &mut Page, target: PatchTarget, offset: u16, patch: &[u8]) -> Result<(), ApplyError> {
    let place = FreeSpaceHeader::load(page)?.patch_range(page, target, offset, patch.len())?;
    page.bytes_mut()[place].copy_from_slice(patch);
    Ok(())
}

fn truncate_items(page: &mut Page, from_slot: u16) -> Result<(), ApplyError> {
    let mut space = FreeSpaceHeader::load(page)?;
    let first = usize::from(from_slot);
    if first > space.slot_count {
        return Err(space.no_such_slot(from_slot));
    }
    for index in first..space.slot_count {
        match space.slot_location(page, index)? {
            Some((offset, len)) => space.free_item_bytes(offset, len)?,
            None => space.unused_slots = space.unused_slots.checked_sub(1).ok_or(BAD_SPACE_COUNTERS_ERROR)?,
        }
    }
    space.set_slot_count(first);
    space.trim_unused_slots(page);
    space.write_to_page(page);
    Ok(())
}

const BAD_SPACE_COUNTERS_ERROR: ApplyError = ApplyError::Damaged(PageError::Structure("counters"));

/// A working copy of the page header's free-space fields. It is loaded and checked at the start of an operation and
/// stored at the end.
///
/// An operation updates this copy and fails before it writes to the page, which makes it atomic.
struct FreeSpaceHeader {
    slot_count: usize,
    unused_slots: usize,
    free_start: usize,
    free_end: usize,
    special_start: usize,
    garbage_bytes: usize,
}

impl FreeSpaceHeader {
    const fn empty(special_start: usize) -> Self {
        Self {
            slot_count: 0,
            unused_slots: 0,
            free_start: PAGE_HEADER_BYTES,
            free_end: special_start,
            special_start,
            garbage_bytes: 0,
        }
    }

    #[inline(always)]
    fn load(page: &Page) -> Result<Self, ApplyError> {
        let version = page.bytes()[VERSION_OFFSET];
        if version != PAGE_VERSION {
            return Err(if version == 0 {
                ApplyError::NotInitialised
            } else {
                PageError::Version(version).into()
            });
        }
        let field = |at| usize::from(page.u16_at(at));
        let space = Self {
            slot_count: field(SLOT_COUNT_OFFSET),
            unused_slots: field(UNUSED_SLOTS_OFFSET),
            free_start: field(FREE_START_OFFSET),
            free_end: field(FREE_END_OFFSET),
            special_start: field(SPECIAL_START_OFFSET),
            garbage_bytes: field(GARBAGE_BYTES_OFFSET),
        };
        let ordered = space.free_start == PAGE_HEADER_BYTES + space.slot_count * SLOT_BYTES
            && space.free_start <= space.free_end
            && space.free_end <= space.special_start
            && space.special_start <= PAGE_BYTES
            && space.garbage_bytes <= space.special_start - space.free_end
            && space.unused_slots <= space.slot_count;
        if ordered { Ok(space) } else { Err(PageError::Structure("boundaries").into()) }
    }

    #[inline(always)]
    fn write_to_page(&self, page: &mut Page) {
        page.put_u16(SLOT_COUNT_OFFSET, to_u16(self.slot_count));
        page.put_u16(UNUSED_SLOTS_OFFSET, to_u16(self.unused_slots));
        page.put_u16(FREE_START_OFFSET, to_u16(self.free_start));
        page.put_u16(FREE_END_OFFSET, to_u16(self.free_end));
        page.put_u16(GARBAGE_BYTES_OFFSET, to_u16(self.garbage_bytes));
    }

    fn no_such_slot(&self, slot: u16) -> ApplyError {
        ApplyError::NoSuchSlot { slot, slot_count: to_u16(self.slot_count) }
    }

    fn set_slot_count(&mut self, slot_count: usize) {
        self.slot_count = slot_count;
        self.free_start = PAGE_HEADER_BYTES + slot_count * SLOT_BYTES;
    }

    /// The offset and length of a slot's item, or `None` if the slot is unused. `index` must be below the slot count.
    #[inline(always)]
    fn slot_location(&self, page: &Page, index: usize) -> Result<Option<(usize, usize)>, ApplyError> {
        assert!(index < self.slot_count, "callers check the slot");
        let (offset, len) = page.slot_at(to_u16(index)).ok_or(PageError::Structure("slot array"))?;
        if offset == 0 {
            return Ok(None);
        }
        if offset < self.free_end || offset + len > self.special_start {
            return Err(PageError::Structure("an item lies outside the items").into());
        }
        Ok(Some((offset, len)))
    }

    /// The offset and length of a slot's item. Fails if the slot does not exist or is unused.
    #[inline(always)]
    fn item_location(&self, page: &Page, slot: u16) -> Result<(usize, usize), ApplyError> {
        if usize::from(slot) >= self.slot_count {
            return Err(self.no_such_slot(slot));
        }
        self.slot_location(page, usize::from(slot))?.ok_or(ApplyError::SlotUnused(slot))
    }

    /// Returns the byte range of the page that a `PatchBytes` redo operation overwrites.
    #[inline(always)]
    fn patch_range(
        &self,
        page: &Page,
        target: PatchTarget,
        offset: u16,
        len: usize,
    ) -> Result<Range<usize>, ApplyError> {
        let (target_start, target_len_bytes) = match target {
            PatchTarget::Slot(slot) => self.item_location(page, slot)?,
            PatchTarget::Special => (self.special_start, PAGE_BYTES - self.special_start),
        };
        let start_offset = usize::from(offset);
        let end_offset = start_offset + len;
        if end_offset > target_len_bytes {
            return Err(ApplyError::PatchOutOfBounds { start_offset, end_offset, target_len_bytes });
        }
        Ok(target_start + start_offset..target_start + end_offset)
    }

    /// Allocates space and a slot for an item of `len` bytes. Returns the byte range into which the caller must write
    /// it.
    #[inline(always)]
    fn insert(
        &mut self,
        page: &mut Page,
        slot: u16,
        len: usize,
        shift: bool,
    ) -> Result<Range<usize>, ApplyError> {
        let index = usize::from(slot);
        if index > self.slot_count {
            return Err(self.no_such_slot(slot));
        }
        let reuse = !shift && index < self.slot_count;
        if reuse && self.slot_location(page, index)?.is_some() {
            return Err(ApplyError::SlotInUse(slot));
        }
        if reuse {
            self.unused_slots = self.unused_slots.checked_sub(1).ok_or(BAD_SPACE_COUNTERS_ERROR)?;
        }
        self.ensure_free_space(page, len + if reuse { 0 } else { SLOT_BYTES }, None)?;
        if !reuse {
            let at = PAGE_HEADER_BYTES + index * SLOT_BYTES;
            page.bytes_mut().copy_within(at..self.free_start, at + SLOT_BYTES);
            self.set_slot_count(self.slot_count + 1);
        }
        Ok(self.allocate(page, index, len))
    }

    /// Frees an item's bytes. They join the free space if they are adjacent to it, and otherwise count as garbage.
    #[inline]
    fn free_item_bytes(&mut self, offset: usize, len: usize) -> Result<(), ApplyError> {
        if offset == self.free_end {
            self.free_end += len;
        } else {
            self.garbage_bytes += len;
        }
        // Only overlapping items can free more bytes than there are.
        if self.garbage_bytes > self.special_start - self.free_end {
            Err(BAD_SPACE_COUNTERS_ERROR)
        } else {
            Ok(())
        }
    }

    /// Ensures `needed_bytes` of contiguous free space, and compacts the page only if necessary. `without` may name a
    /// slot whose item has already been freed. The compaction skips that slot.
    #[inline]
    fn ensure_free_space(
        &mut self,
        page: &mut Page,
        needed_bytes: usize,
        without: Option<usize>,
    ) -> Result<(), ApplyError> {
        let contiguous = self.free_end - self.free_start;
        if needed_bytes <= contiguous {
            return Ok(());
        }
        let available_bytes = contiguous + self.garbage_bytes;
        if needed_bytes > available_bytes {
            return Err(ApplyError::NoSpace { needed_bytes, available_bytes });
        }
        self.compact(page, without)
    }

    /// Packs the items against the special area, in slot order from the end of the page, and zeroes the free space.
    ///
    /// Zeroing ensures that deleted rows do not survive a compaction, and keeps page images compressible.
    #[inline(never)]
    fn compact(&mut self, page: &mut Page, without: Option<usize>) -> Result<(), ApplyError> {
        let mut before: [u8; PAGE_BYTES] = *page.bytes();
        let left_out = without.map(|index| (index, page.slots()[index]));
        if let Some(index) = without {
            before[PAGE_HEADER_BYTES..].as_chunks_mut().0[index] = [0; SLOT_BYTES];
        }
        let Some(end) = self.pack_items(&before, page.bytes_mut()) else {
            if let Some((index, entry)) = left_out {
                before[PAGE_HEADER_BYTES..].as_chunks_mut().0[index] = entry;
            }
            *page.bytes_mut() = before;
            let mut others = (0..self.slot_count).filter(|&index| Some(index) != without);
            return Err(others
                .find_map(|index| self.slot_location(page, index).err())
                .unwrap_or(BAD_SPACE_COUNTERS_ERROR));
        };
        page.bytes_mut()[self.free_start..end].fill(0);
        self.free_end = end;
        self.garbage_bytes = 0;
        Ok(())
    }

    /// Packs the page's items together, updates their slots, and returns the offset at which the items now begin.
    /// Returns `None` for a damaged page, which may be left partly changed.
    ///
    /// Most items are still contiguous from the last compaction. Each contiguous run of items is checked and moved as a
    /// whole.
    fn pack_items(&self, before: &[u8; PAGE_BYTES], page: &mut [u8; PAGE_BYTES]) -> Option<usize> {
        let Self { free_start, free_end, special_start, garbage_bytes, .. } = *self;
        let (front, items) = page.split_at_mut(free_start);
        let mut move_run = |run: Range<usize>, to: usize| {
            let bytes = before[..special_start].get(run.clone()).filter(|_| run.start >= free_end)?;
            if run.start != to {
                items.get_mut(to.checked_sub(free_start)?..)?.get_mut(..bytes.len())?.copy_from_slice(bytes);
            }
            Some(())
        };
        let (mut run, mut end) = (special_start..special_start, special_start);
        let new_slots = front[PAGE_HEADER_BYTES..].as_chunks_mut::<SLOT_BYTES>().0;
        for (new, old) in new_slots.iter_mut().zip(before[PAGE_HEADER_BYTES..].as_chunks().0) {
            let (offset, len) = slot_offset_and_length(*old);
            if offset == 0 {
                continue;
            }
            if offset + len != run.start {
                move_run(run.clone(), end)?;
                run.end = offset + len;
            }
            (run.start, end) = (offset, end.checked_sub(len)?);
            // Both offsets are within the page, so the cast is lossless.
            new[..2].copy_from_slice(&(if len == 0 { special_start } else { end } as u16).to_le_bytes());
        }
        move_run(run, end)?;
        // The totals match unless items overlap or the counters are wrong. Either would make the nodes' copies diverge.
        (end == free_end + garbage_bytes).then_some(end)
    }

    /// Allocates an item's bytes from the free space, which must be large enough, and points its slot at them.
    #[inline(always)]
    fn allocate(&mut self, page: &mut Page, index: usize, len: usize) -> Range<usize> {
        self.free_end -= len;
        assert!(self.free_start <= self.free_end, "room was made");
        // An empty item points at the end of the item area. Anywhere else, the free space could grow past it when its
        // neighbours are deleted, and it would appear to lie outside the item area.
        put_slot(page, index, if len == 0 { self.special_start } else { self.free_end }, len);
        self.free_end..self.free_end + len
    }

    /// Removes unused slots from the end of the slot array. A page left without slots regains all its space.
    #[inline]
    fn trim_unused_slots(&mut self, page: &Page) {
        while self.slot_count > 0 && matches!(page.slot_at(to_u16(self.slot_count - 1)), Some((0, _))) {
            self.set_slot_count(self.slot_count - 1);
            // Saturating, because a damaged page must not panic; `load` bounds the counter again.
            self.unused_slots = self.unused_slots.saturating_sub(1);
        }
        if self.slot_count == 0 {
            *self = Self::empty(self.special_start);
        }
    }
}

#[inline]
fn put_slot(page: &mut Page, index: usize, offset: usize, len: usize) {
    let at = PAGE_HEADER_BYTES + index * SLOT_BYTES;
    let (offset, len) = (to_u16(offset).to_le_bytes(), to_u16(len).to_le_bytes());
    page.bytes_mut()[at..at + SLOT_BYTES].copy_from_slice(&[offset[0], offset[1], len[0], len[1]]);
}

/// Converts an offset, length or count within a page. These are at most [`PAGE_BYTES`], so the cast is lossless.
#[inline]
fn to_u16(value: usize) -> u16 {
    assert!(value <= PAGE_BYTES, "the number is within a page");
    value as u16
}
