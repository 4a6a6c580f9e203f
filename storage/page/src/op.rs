//! The fixed set of page operations, and their encoding.
//!
//! Adding an operation is a format change, because a node that does not support it cannot reconstruct the page.

use alloc::vec::Vec;

use crate::ids::PageKind;
use crate::image::MAX_IMAGE_FRAME_BYTES;
use crate::page::{MAX_ITEM_BYTES, MAX_SPECIAL_BYTES, PAGE_BYTES};
use crate::varint::{DecodeError, Reader, put_varint};

/// The part of a page that an [`Op::PatchBytes`] writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchTarget {
    /// The patch writes to the item in this slot.
    Slot(u16),
    /// The patch writes to the page's special area.
    Special,
}

/// One change to one page. It borrows its bytes from the caller or from the encoded record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op<'a> {
    /// Resets the page to an empty one with this kind and special area.
    Initialise {
        /// The type of content that the engine will store in the page.
        kind: PageKind,
        /// The special area, at most [`MAX_SPECIAL_BYTES`] long. Its length is fixed until the next initialisation.
        special: &'a [u8],
    },
    /// Adds an item.
    InsertItem {
        /// The slot for the new item. With `shifts_slots`, it must be at most the slot count. Otherwise it must be an
        /// unused slot, or equal the slot count to add a slot at the end.
        slot: u16,
        /// The item, which may be empty.
        bytes: &'a [u8],
        /// Whether the slots from `slot` on move up by one (B-tree), or `slot` must be free (heap).
        shifts_slots: bool,
    },
    /// Replaces an item's bytes. The item stays in place unless it grows.
    ReplaceItem {
        /// The item's slot, which must be in use.
        slot: u16,
        /// The new item.
        bytes: &'a [u8],
    },
    /// Removes an item. All unused slots at the end of the slot array are removed as well.
    DeleteItem {
        /// The item's slot, which must be in use.
        slot: u16,
        /// Whether the higher slots move down by one. Otherwise `slot` stays in place and becomes unused.
        shifts_slots: bool,
    },
    /// Overwrites some bytes of an item or of the special area; lengths do not change.
    PatchBytes {
        /// The item or special area to write to.
        target: PatchTarget,
        /// The offset of the first byte to overwrite, from the start of the target.
        offset: u16,
        /// The bytes to write. They must not extend past the end of the item or special area being patched.
        bytes: &'a [u8],
    },
    /// Removes the items in all slots from `from_slot` on, as for the left half of a B-tree split.
    TruncateItems {
        /// The new slot count, at most the old one.
        from_slot: u16,
    },
    /// Packs the items together and zeroes the free space. Slot numbers do not change.
    Compact,
    /// Replaces the whole page. The image must have the same page ID. Its LSN and checksum are ignored.
    FullImage {
        /// The image, which must pass [`crate::Page::validate`].
        bytes: &'a [u8; PAGE_BYTES],
    },
    /// Replaces the whole page, like [`Op::FullImage`]. It is made by [`crate::compress_image`].
    CompressedImage {
        /// The page's kind.
        kind: PageKind,
        /// The checksum that the page has with an LSN of zero.
        checksum: u32,
        /// The page from its ID on, as a zstd frame of at most [`MAX_IMAGE_FRAME_BYTES`].
        frame: &'a [u8],
    },
    /// Discards the page's contents, which are no longer needed. The page becomes [`crate::Page::blank`].
    Discard,
    /// Adds an item that is built from another item on the page and a delta. No slots are shifted.
    CopyItem {
        /// The slot for the new item: either an unused slot, or the page's slot count to add a slot at the end.
        slot: u16,
        /// The source item's slot, which must be in use.
        source_slot: u16,
        /// The difference from the source item, as produced by [`crate::encode_delta`].
        delta: &'a [u8],
    },
}

const TAG_INITIALISE: u8 = 1;
const TAG_INSERT: u8 = 2;
const TAG_REPLACE: u8 = 3;
const TAG_DELETE: u8 = 4;
const TAG_PATCH: u8 = 5;
const TAG_TRUNCATE: u8 = 6;
const TAG_COMPACT: u8 = 7;
const TAG_FULL_IMAGE: u8 = 8;
const TAG_DISCARD: u8 = 9;
const TAG_COPY: u8 = 10;
pub(crate) const TAG_COMPRESSED_IMAGE: u8 = 11;
/// A flag bit in a page operation's tag byte. For an insertion or deletion it means that the later item slots are
/// shifted. For a patch it means that the target is the page's special area.
const TAG_VARIANT_BIT: u8 = 0x10;

impl<'a> Op<'a> {
    /// Appends the encoded form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Op::Initialise { kind, special } => {
                out.push(TAG_INITIALISE);
                out.push(kind.get());
                put_slice(out, special);
            }
            Op::InsertItem { slot, bytes, shifts_slots } => {
                out.push(TAG_INSERT | if shifts_slots { TAG_VARIANT_BIT } else { 0 });
                put_varint(out, u64::from(slot));
                put_slice(out, bytes);
            }
            Op::ReplaceItem { slot, bytes } => {
                out.push(TAG_REPLACE);
                put_varint(out, u64::from(slot));
                put_slice(out, bytes);
            }
            Op::DeleteItem { slot, shifts_slots: shift } => {
                out.push(TAG_DELETE | if shift { TAG_VARIANT_BIT } else { 0 });
                put_varint(out, u64::from(slot));
            }
            Op::PatchBytes { target, offset, bytes } => {
                match target {
                    PatchTarget::Slot(slot) => {
                        out.push(TAG_PATCH);
                        put_varint(out, u64::from(slot));
                    }
                    PatchTarget::Special => out.push(TAG_PATCH | TAG_VARIANT_BIT),
                }
                put_varint(out, u64::from(offset));
                put_slice(out, bytes);
            }
            Op::TruncateItems { from_slot } => {
                out.push(TAG_TRUNCATE);
                put_varint(out, u64::from(from_slot));
            }
            Op::Compact => out.push(TAG_COMPACT),
            Op::Discard => out.push(TAG_DISCARD),
            Op::CopyItem { slot, source_slot, delta } => {
                out.push(TAG_COPY);
                put_varint(out, u64::from(slot));
                put_varint(out, u64::from(source_slot));
                put_slice(out, delta);
            }
            Op::FullImage { bytes } => {
                out.push(TAG_FULL_IMAGE);
                out.extend_from_slice(bytes);
            }
            Op::CompressedImage { kind, checksum, frame } => {
                assert!(frame.len() <= MAX_IMAGE_FRAME_BYTES, "an image has {} bytes", frame.len());
                out.extend([TAG_COMPRESSED_IMAGE, kind.get()]);
                out.extend(checksum.to_le_bytes());
                put_slice(out, frame);
            }
        }
    }

    /// Decodes the next operation from `reader`.
    #[inline(always)]
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        const TAG_SHIFTED_INSERT: u8 = TAG_INSERT | TAG_VARIANT_BIT;
        const TAG_SHIFTED_DELETE: u8 = TAG_DELETE | TAG_VARIANT_BIT;
        const TAG_SPECIAL_PATCH: u8 = TAG_PATCH | TAG_VARIANT_BIT;
        let tag = reader.byte()?;
        Ok(match tag {
            TAG_INITIALISE => Op::Initialise {
                kind: PageKind::new(reader.byte()?),
                special: reader.length_prefixed_slice("special area length", MAX_SPECIAL_BYTES)?,
            },
            TAG_INSERT | TAG_SHIFTED_INSERT => Op::InsertItem {
                slot: reader.u16("slot")?,
                bytes: read_item(reader)?,
                shifts_slots: tag == TAG_SHIFTED_INSERT,
            },
            TAG_REPLACE => Op::ReplaceItem { slot: reader.u16("slot")?, bytes: read_item(reader)? },
            TAG_DELETE | TAG_SHIFTED_DELETE => {
                Op::DeleteItem { slot: reader.u16("slot")?, shifts_slots: tag == TAG_SHIFTED_DELETE }
            }
            TAG_PATCH | TAG_SPECIAL_PATCH => Op::PatchBytes {
                target: if tag == TAG_SPECIAL_PATCH {
                    PatchTarget::Special
                } else {
                    PatchTarget::Slot(reader.u16("slot")?)
                },
                offset: reader.u16("patch offset")?,
                bytes: reader.length_prefixed_slice("patch length", MAX_SPECIAL_BYTES)?,
            },
            TAG_TRUNCATE => Op::TruncateItems { from_slot: reader.u16("slot")? },
            TAG_COMPACT => Op::Compact,
            TAG_DISCARD => Op::Discard,
            TAG_COPY => Op::CopyItem {
                slot: reader.u16("slot")?,
                source_slot: reader.u16("slot")?,
                delta: read_item(reader)?,
            },
            TAG_FULL_IMAGE => Op::FullImage {
                bytes: reader.take(PAGE_BYTES)?.try_into().map_err(|_| DecodeError::Truncated)?,
            },
            TAG_COMPRESSED_IMAGE => Op::CompressedImage {
                kind: PageKind::new(reader.byte()?),
                checksum: u32::from_le_bytes(reader.take(4)?.try_into().map_err(|_| DecodeError::Truncated)?),
                frame: reader.length_prefixed_slice("image length", MAX_IMAGE_FRAME_BYTES)?,
            },
            other => return Err(DecodeError::UnknownOp(other)),
        })
    }
}

/// A buffer in which the encoded operations of a new record are accumulated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpsBuf {
    bytes: Vec<u8>,
}

impl OpsBuf {
    /// Creates an empty buffer, which allocates when the first operation is pushed.
    pub const fn new() -> Self {
        Self { bytes: Vec::new() }
    }

    /// Creates an empty buffer with a capacity of `capacity_bytes`.
    pub fn with_capacity(capacity_bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(capacity_bytes) }
    }

    /// Wraps encoded operations after validating each.
    ///
    /// # Errors
    /// Returns the error for the first invalid operation.
    pub fn from_encoded(bytes: Vec<u8>) -> Result<Self, DecodeError> {
        Ops::from_untrusted(&bytes)?;
        Ok(Self { bytes })
    }

    /// Appends one operation.
    ///
    /// # Panics
    /// Panics if an item or special area is too long to fit on a page, because such an operation could never be
    /// applied.
    #[inline]
    pub fn push(&mut self, op: &Op<'_>) {
        op.encode(&mut self.bytes);
    }

    /// Whether the buffer contains no operations.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The encoded length. One record can contain up to [`crate::MAX_OPS_BYTES`].
    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The encoded operations.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The operations, in order.
    pub fn iter(&self) -> Ops<'_> {
        Ops::from_validated(&self.bytes)
    }

    /// Removes all operations but keeps the allocation.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
    }
}

impl<'a> IntoIterator for &'a OpsBuf {
    type Item = Op<'a>;
    type IntoIter = Ops<'a>;

    fn into_iter(self) -> Ops<'a> {
        self.iter()
    }
}

/// An iterator over a record's operations. It is only created for bytes that were validated or that this crate encoded.
#[derive(Clone, Debug)]
pub struct Ops<'a> {
    reader: Reader<'a>,
}

impl<'a> Ops<'a> {
    /// Validates all operations once, so that iterating later cannot fail.
    pub(crate) fn from_untrusted(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        while !reader.is_empty() {
            Op::decode(&mut reader)?;
        }
        Ok(Self::from_validated(bytes))
    }

    /// Creates an iterator over bytes that [`Ops::from_untrusted`] has accepted before.
    #[inline]
    pub(crate) const fn from_validated(bytes: &'a [u8]) -> Self {
        Self { reader: Reader::new(bytes) }
    }

    /// Whether no operation is left.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.reader.is_empty()
    }
}

impl<'a> Iterator for Ops<'a> {
    type Item = Op<'a>;

    fn next(&mut self) -> Option<Op<'a>> {
        if self.reader.is_empty() {
            return None;
        }
        Some(Op::decode(&mut self.reader).expect("the operations were checked when they were taken in"))
    }
}

#[inline(always)]
fn read_item<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    reader.length_prefixed_slice("item length", MAX_ITEM_BYTES)
}

#[inline]
fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    assert!(bytes.len() <= MAX_SPECIAL_BYTES, "nothing on a page has {} bytes", bytes.len());
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
