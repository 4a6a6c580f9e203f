//! The layout of a slotted page, and read access to it. Changes to pages are in `apply.rs`.
//!
//! See `storage/page/FORMAT.md` for a diagram. All integers are little endian.

use alloc::boxed::Box;
use alloc::vec;
use core::fmt;

use crate::checksum::page_checksum;
use crate::ids::{Lsn, PageId, PageKind};

/// The size of a page, which is the unit of reading, caching and checksumming.
pub const PAGE_BYTES: usize = 8192;
/// The size of the page header, which precedes the slot array.
pub const PAGE_HEADER_BYTES: usize = 40;
/// The size of a slot: the item's offset and length, each a `u16`. Offset 0 marks an unused slot.
pub const SLOT_BYTES: usize = 4;
/// The maximum size of the special area, which leaves no space for items.
pub const MAX_SPECIAL_BYTES: usize = PAGE_BYTES - PAGE_HEADER_BYTES;
/// The maximum size of an item, when it is alone on a page without a special area.
pub const MAX_ITEM_BYTES: usize = MAX_SPECIAL_BYTES - SLOT_BYTES;
/// The page layout version that this release writes. Version 0 marks a page that was never initialised.
pub const PAGE_VERSION: u8 = 1;

/// The kind of a discarded page.
pub(crate) const BLANK_PAGE_KIND: u8 = 0;

pub(crate) const CHECKSUM_OFFSET: usize = 0;
pub(crate) const VERSION_OFFSET: usize = 4;
pub(crate) const KIND_OFFSET: usize = 5;
pub(crate) const FLAGS_OFFSET: usize = 6;
pub(crate) const LSN_OFFSET: usize = 8;
pub(crate) const PAGE_ID_OFFSET: usize = 16;
pub(crate) const SLOT_COUNT_OFFSET: usize = 24;
pub(crate) const FREE_START_OFFSET: usize = 26;
pub(crate) const FREE_END_OFFSET: usize = 28;
pub(crate) const SPECIAL_START_OFFSET: usize = 30;
pub(crate) const GARBAGE_BYTES_OFFSET: usize = 32;
pub(crate) const UNUSED_SLOTS_OFFSET: usize = 34;
pub(crate) const RESERVED_OFFSET: usize = 36;

/// Why a page image is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    /// The image is not exactly 8 KiB long.
    #[error("a page has {PAGE_BYTES} bytes, not {0}")]
    Length(usize),
    /// The checksum does not match, because of bit rot or a torn write.
    #[error("page checksum mismatch: stored {stored_checksum:#010x}, computed {computed_checksum:#010x}")]
    Checksum {
        /// The checksum stored in the page.
        stored_checksum: u32,
        /// The checksum computed from the page's bytes.
        computed_checksum: u32,
    },
    /// The image belongs to another page, because of a misdirected write or read.
    #[error("page {found} found where page {expected} should be")]
    WrongPage {
        /// The ID of the requested page.
        expected: PageId,
        /// The page ID stored in the image.
        found: u64,
    },
    /// The layout version is unknown to this release.
    #[error("unknown page layout version {0}")]
    Version(u8),
    /// The header's fields are inconsistent with each other or with the slots.
    #[error("page structure damaged: {0}")]
    Structure(&'static str),
}

/// One page in memory, owning its 8 KiB. Two pages are equal when their bytes are.
#[derive(Clone, PartialEq, Eq)]
pub struct Page {
    bytes: Box<[u8; PAGE_BYTES]>,
}

impl Page {
    /// Creates a page that no record has touched: uninitialised, with LSN 0.
    pub fn never_written(page_id: PageId) -> Self {
        let mut page = Self { bytes: zeroed_image() };
        page.put_u64(PAGE_ID_OFFSET, page_id.get());
        page
    }

    /// Creates the empty page that results from a discard at `lsn`. Unlike a page that was never written, it is
    /// initialised, and its next record follows that LSN.
    pub fn blank(page_id: PageId, lsn: Lsn) -> Self {
        let mut page = Self::never_written(page_id);
        crate::apply_op(&mut page, &crate::Op::Discard).expect("any page can be discarded");
        page.put_u64(LSN_OFFSET, lsn.get());
        page
    }

    /// Whether this page equals [`Page::blank`] for its ID and LSN, ignoring the checksum.
    pub fn is_blank(&self) -> bool {
        self.bytes[KIND_OFFSET] == BLANK_PAGE_KIND
            && self.slot_count() == 0
            && usize::from(self.u16_at(FREE_END_OFFSET)) == PAGE_BYTES
            && self.bytes[PAGE_HEADER_BYTES..] == [0; MAX_SPECIAL_BYTES]
    }

    /// Wraps bytes without validation. Call [`Page::verify`] or [`Page::verify_and_clear_checksum`] if they come from a
    /// disk or a peer.
    pub fn from_box(bytes: Box<[u8; PAGE_BYTES]>) -> Self {
        Self { bytes }
    }

    /// Copies bytes without validation. Call [`Page::verify`] or [`Page::verify_and_clear_checksum`] if they come from
    /// a disk or a peer.
    ///
    /// # Errors
    /// Returns [`PageError::Length`] if the slice is not exactly 8 KiB long.
    pub fn from_slice(image: &[u8]) -> Result<Self, PageError> {
        match Box::<[u8]>::from(image).try_into() {
            Ok(bytes) => Ok(Self { bytes }),
            Err(_) => Err(PageError::Length(image.len())),
        }
    }

    /// Overwrites this page with another without allocating.
    pub fn copy_from(&mut self, other: &Self) {
        self.bytes.copy_from_slice(&other.bytes[..]);
    }

    /// Returns a copy with a different page ID, for use in an [`crate::Op::FullImage`] of a copied page.
    pub fn with_page_id(&self, page_id: PageId) -> Self {
        let mut copy = self.clone();
        copy.put_u64(PAGE_ID_OFFSET, page_id.get());
        copy.put_u32(CHECKSUM_OFFSET, 0);
        copy
    }

    /// The complete page image.
    #[inline]
    pub fn bytes(&self) -> &[u8; PAGE_BYTES] {
        &self.bytes
    }

    /// Converts the page into its image.
    pub fn into_box(self) -> Box<[u8; PAGE_BYTES]> {
        self.bytes
    }

    /// The LSN of the last record applied, or [`Lsn::ZERO`] if there is none.
    #[inline]
    pub fn lsn(&self) -> Lsn {
        Lsn::new(self.u64_at(LSN_OFFSET))
    }

    /// The page's number.
    #[inline]
    pub fn page_id(&self) -> PageId {
        // The mask prevents a panic on damaged bytes. `verify` reports them.
        PageId::new(self.u64_at(PAGE_ID_OFFSET) & PageId::MAX.get())
    }

    /// The type of content that the engine stores in this page.
    #[inline]
    pub fn kind(&self) -> PageKind {
        PageKind::new(self.bytes[KIND_OFFSET])
    }

    /// Whether an [`crate::Op::Initialise`] or an image has been applied.
    #[inline]
    pub fn is_initialised(&self) -> bool {
        self.bytes[VERSION_OFFSET] != 0
    }

    /// The number of slots, including unused ones.
    #[inline]
    pub fn slot_count(&self) -> u16 {
        self.u16_at(SLOT_COUNT_OFFSET)
    }

    /// The number of unused slots.
    #[inline]
    pub fn unused_slot_count(&self) -> u16 {
        self.u16_at(UNUSED_SLOTS_OFFSET)
    }

    /// The item in `slot`, or `None` if the slot is unused, does not exist, or points outside the page.
    #[inline]
    pub fn item(&self, slot: u16) -> Option<&[u8]> {
        if slot >= self.slot_count() {
            return None;
        }
        let (offset, len) = self.slot_at(slot)?;
        if offset < PAGE_HEADER_BYTES { None } else { self.bytes.get(offset..offset + len) }
    }

    /// The items in slot order, with their slots; unused slots are skipped.
    #[inline]
    pub fn items(&self) -> impl Iterator<Item = (u16, &[u8])> {
        self.slots().iter().enumerate().filter_map(|(slot, &entry)| {
            let (offset, len) = slot_offset_and_length(entry);
            let item = self.bytes.get(offset..offset + len).filter(|_| offset >= PAGE_HEADER_BYTES)?;
            // The slot count is a `u16`, so the cast is lossless.
            Some((slot as u16, item))
        })
    }

    /// The special area at the end of the page; empty when the page is not initialised.
    #[inline]
    pub fn special(&self) -> &[u8] {
        if !self.is_initialised() {
            return &[];
        }
        self.bytes.get(usize::from(self.u16_at(SPECIAL_START_OFFSET))..).unwrap_or(&[])
    }

    /// Bytes between the slot array and the items.
    #[inline]
    pub fn free_bytes(&self) -> usize {
        usize::from(self.u16_at(FREE_END_OFFSET).saturating_sub(self.u16_at(FREE_START_OFFSET)))
    }

    /// Bytes that would be free after a compaction.
    #[inline]
    pub fn reclaimable_free_bytes(&self) -> usize {
        self.free_bytes() + usize::from(self.u16_at(GARBAGE_BYTES_OFFSET))
    }

    /// Whether an item of `len` bytes and its slot fit, possibly after a compaction, which the insertion performs
    /// automatically.
    #[inline]
    pub fn fits(&self, len: usize) -> bool {
        self.is_initialised() && len.saturating_add(SLOT_BYTES) <= self.reclaimable_free_bytes()
    }

    /// The lowest unused slot below the slot count, if any. If the page has no unused slots, this returns without
    /// scanning.
    pub fn first_unused_slot(&self) -> Option<u16> {
        if self.unused_slot_count() == 0 {
            return None;
        }
        const SLOTS_PER_GROUP: usize = 16;
        let (slots, is_unused) =
            (self.slots(), |entry: &[u8; SLOT_BYTES]| slot_offset_and_length(*entry).0 == 0);
        // Test a group of slots at a time, to avoid a branch per slot.
        let is_full =
            |group: &&[_; SLOTS_PER_GROUP]| group.iter().fold(true, |all, entry| all & !is_unused(entry));
        let first = SLOTS_PER_GROUP * slots.as_chunks().0.iter().take_while(is_full).count();
        slots[first..].iter().position(is_unused).map(|at| (first + at) as u16)
    }

    /// Writes the checksum. This is the last step before the image is stored or sent.
    ///
    /// # Panics
    /// Panics if the page's ID is not `page_id`, because the caller is about to write it to the wrong location.
    pub fn set_checksum(&mut self, page_id: PageId) {
        assert_eq!(self.page_id(), page_id, "a page is sealed under its own number");
        let checksum = page_checksum(&self.bytes);
        self.put_u32(CHECKSUM_OFFSET, checksum);
    }

    /// Verifies a checksummed image: its checksum, page ID, layout version and header.
    ///
    /// # Errors
    /// Returns the first problem found. The caller must repair the page from a peer, and never treat it as absent.
    pub fn verify(&self, page_id: PageId) -> Result<(), PageError> {
        let (stored_checksum, computed_checksum) = (self.u32_at(CHECKSUM_OFFSET), page_checksum(&self.bytes));
        if stored_checksum != computed_checksum {
            return Err(PageError::Checksum { stored_checksum, computed_checksum });
        }
        self.check_page_id(page_id)?;
        self.check_header()
    }

    /// Calls [`Page::verify`], then zeroes the checksum field, as it is for pages in memory.
    ///
    /// # Errors
    /// Same as [`Page::verify`]. The page is then unchanged.
    pub fn verify_and_clear_checksum(&mut self, page_id: PageId) -> Result<(), PageError> {
        self.verify(page_id)?;
        self.put_u32(CHECKSUM_OFFSET, 0);
        Ok(())
    }

    /// Checks the page's internal consistency, except for the checksum: the header, every slot, that no two items
    /// overlap, and that the free-space counters are exact.
    ///
    /// # Errors
    /// Returns [`PageError::Version`] or [`PageError::Structure`].
    pub fn validate(&self) -> Result<(), PageError> {
        self.check_header()?;
        if !self.is_initialised() {
            return Ok(());
        }
        let (free_end, special_start) = (self.u16_at(FREE_END_OFFSET), self.u16_at(SPECIAL_START_OFFSET));
        let (mut live_bytes, mut unused) = (0usize, 0u16);
        let mut taken = [0u64; PAGE_BYTES / 64];
        for slot in 0..self.slot_count() {
            let (offset, len) = self.slot_at(slot).ok_or(PageError::Structure("slot array"))?;
            if offset == 0 {
                if len != 0 {
                    return Err(PageError::Structure("an unused slot has a length"));
                }
                unused += 1;
                continue;
            }
            if offset < usize::from(free_end) || offset + len > usize::from(special_start) {
                return Err(PageError::Structure("an item lies outside the items"));
            }
            if len == 0 && offset != usize::from(special_start) {
                return Err(PageError::Structure("an empty item is not at the items' end"));
            }
            let mut at = offset;
            while at < offset + len {
                let count = (64 - at % 64).min(offset + len - at);
                let (word, bits) = (&mut taken[at / 64], u64::MAX >> (64 - count) << (at % 64));
                if *word & bits != 0 {
                    return Err(PageError::Structure("two items overlap"));
                }
                *word |= bits;
                at += count;
            }
            live_bytes += len;
        }
        if unused != self.unused_slot_count() {
            return Err(PageError::Structure("unused slot count"));
        }
        if self.slot_count() > 0 && matches!(self.slot_at(self.slot_count() - 1), Some((0, _))) {
            return Err(PageError::Structure("the last slot is unused"));
        }
        if live_bytes + usize::from(self.u16_at(GARBAGE_BYTES_OFFSET))
            != usize::from(special_start - free_end)
        {
            return Err(PageError::Structure("garbage count"));
        }
        Ok(())
    }

    pub(crate) fn check_page_id(&self, page_id: PageId) -> Result<(), PageError> {
        let found = self.u64_at(PAGE_ID_OFFSET);
        if found == page_id.get() { Ok(()) } else { Err(PageError::WrongPage { expected: page_id, found }) }
    }

    /// Checks only the header: that the version is known and the boundaries are in order.
    fn check_header(&self) -> Result<(), PageError> {
        match self.bytes[VERSION_OFFSET] {
            0 => {
                // A page that was never initialised contains only its page ID.
                let number = PAGE_ID_OFFSET..PAGE_ID_OFFSET + 8;
                let blank = self
                    .bytes
                    .iter()
                    .enumerate()
                    .skip(VERSION_OFFSET)
                    .all(|(at, &byte)| byte == 0 || number.contains(&at));
                if blank { Ok(()) } else { Err(PageError::Structure("contents before initialisation")) }
            }
            PAGE_VERSION => {
                let [slots, start, end, special, garbage] = [
                    SLOT_COUNT_OFFSET,
                    FREE_START_OFFSET,
                    FREE_END_OFFSET,
                    SPECIAL_START_OFFSET,
                    GARBAGE_BYTES_OFFSET,
                ]
                .map(|at| usize::from(self.u16_at(at)));
                if start != PAGE_HEADER_BYTES + slots * SLOT_BYTES {
                    return Err(PageError::Structure("end of the slot array"));
                }
                if !(start <= end && end <= special && special <= PAGE_BYTES) {
                    return Err(PageError::Structure("boundaries out of order"));
                }
                if garbage > special - end || usize::from(self.unused_slot_count()) > slots {
                    return Err(PageError::Structure("counters"));
                }
                if self.u16_at(FLAGS_OFFSET) != 0 || self.u32_at(RESERVED_OFFSET) != 0 {
                    return Err(PageError::Structure("reserved bits"));
                }
                Ok(())
            }
            other => Err(PageError::Version(other)),
        }
    }

    /// A slot's raw offset (0 if unused) and length. `slot` must be below the slot count of a valid page.
    #[inline]
    pub(crate) fn slot_at(&self, slot: u16) -> Option<(usize, usize)> {
        let at = PAGE_HEADER_BYTES + usize::from(slot) * SLOT_BYTES;
        Some(slot_offset_and_length(self.bytes.get(at..at + SLOT_BYTES)?.try_into().ok()?))
    }

    /// The slot array, cut off at the end of the page if the slot count is too large.
    #[inline]
    pub(crate) fn slots(&self) -> &[[u8; SLOT_BYTES]] {
        let all = self.bytes[PAGE_HEADER_BYTES..].as_chunks().0;
        &all[..all.len().min(self.slot_count().into())]
    }

    #[inline]
    pub(crate) fn bytes_mut(&mut self) -> &mut [u8; PAGE_BYTES] {
        &mut self.bytes
    }

    #[inline]
    pub(crate) fn u16_at(&self, at: usize) -> u16 {
        u16::from_le_bytes([self.bytes[at], self.bytes[at + 1]])
    }

    #[inline]
    pub(crate) fn put_u16(&mut self, at: usize, value: u16) {
        self.bytes[at..at + 2].copy_from_slice(&value.to_le_bytes());
    }

    fn u32_at(&self, at: usize) -> u32 {
        let mut field = [0; 4];
        field.copy_from_slice(&self.bytes[at..at + 4]);
        u32::from_le_bytes(field)
    }

    #[inline]
    pub(crate) fn put_u32(&mut self, at: usize, value: u32) {
        self.bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
    }

    #[inline]
    fn u64_at(&self, at: usize) -> u64 {
        let mut field = [0; 8];
        field.copy_from_slice(&self.bytes[at..at + 8]);
        u64::from_le_bytes(field)
    }

    #[inline]
    pub(crate) fn put_u64(&mut self, at: usize, value: u64) {
        self.bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
    }
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Page")
            .field("page_id", &self.page_id())
            .field("lsn", &self.lsn())
            .field("kind", &self.kind())
            .field("slots", &self.slot_count())
            .field("free_bytes", &self.free_bytes())
            .finish_non_exhaustive()
    }
}

/// Splits a slot entry into its offset and length.
#[inline]
pub(crate) fn slot_offset_and_length(entry: [u8; SLOT_BYTES]) -> (usize, usize) {
    let word = u32::from_le_bytes(entry);
    ((word & 0xffff) as usize, (word >> 16) as usize)
}

/// Allocates a zeroed page directly on the heap, which avoids 8 KiB of stack in unoptimised builds.
fn zeroed_image() -> Box<[u8; PAGE_BYTES]> {
    match vec![0; PAGE_BYTES].into_boxed_slice().try_into() {
        Ok(bytes) => bytes,
        Err(_) => unreachable!("the vector was made with the page's length"),
    }
}
