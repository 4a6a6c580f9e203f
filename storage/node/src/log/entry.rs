//! An entry of the log's index. It locates one record in each storage node's copy of a log block.

use redoubt_page::{Lsn, PageId};

use super::block::SECTOR_BYTES;
pub use super::layout::LaneStride;

/// The set of nodes that hold a copy of a block. Each node is identified by its slot, that is, its index in the log's
/// node list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct CopyHolderSet(u8);

impl CopyHolderSet {
    /// Creates a set from a bitmask in which bit `n` represents the node in slot `n`.
    pub const fn new(bits: u8) -> Self {
        Self(bits)
    }

    /// Returns the set as a bitmask.
    pub const fn to_bitmask(self) -> u8 {
        self.0
    }

    /// Adds a storage node to the set. `slot` is its index among the nodes that share the log.
    pub fn insert(&mut self, slot: usize) {
        self.0 |= 1 << slot;
    }

    /// Whether the node in this slot holds a copy.
    pub const fn contains(self, slot: usize) -> bool {
        self.0 & (1 << slot) != 0
    }

    /// How many copies there are.
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether there is no copy at all.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns a node's position among the holders. `slot` is the node's index among those that share the log.
    pub const fn copy_index(self, slot: usize) -> usize {
        (self.0 & ((1 << slot) - 1)).count_ones() as usize
    }

    /// Returns the storage nodes that hold a copy of the record, as their indexes in the shard, in ascending order.
    pub fn slots(self) -> impl Iterator<Item = usize> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let slot = std::num::NonZeroU8::new(rest)?.trailing_zeros();
            rest &= rest - 1;
            Some(slot as usize)
        })
    }
}

/// The index entry for one record in a log chunk: the page that the record changes, and the location of the record's
/// copies.
///
/// The copies of a block follow each other at a fixed stride, so one entry covers all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The page the record changes.
    pub page: PageId,
    /// The record's LSN.
    pub lsn: Lsn,
    /// The nodes that hold a copy of the record.
    pub copies: CopyHolderSet,
    /// The sector, counted from the chunk's start, at which the first copy of the block begins.
    pub first_sector: u32,
    /// The distance between consecutive copies of the record's log block. It is zero if a scan of the log
    /// chunk found some copies missing; all nodes then read the same copy.
    pub stride: LaneStride,
    /// The payload size of the log block that holds the record.
    pub payload_bytes: u32,
    /// The byte offset of the record within its log block's payload.
    pub record_offset: u32,
}

/// The on-disk size of one entry of a log chunk's index.
pub const ENTRY_BYTES: usize = 32;

impl IndexEntry {
    /// The offset in the log chunk, in bytes, of one storage node's copy of the block. `slot` is that node's index in
    /// the shard.
    pub fn block_offset(&self, slot: usize) -> usize {
        assert!(self.copies.contains(slot), "asked for a copy that was not written");
        self.first_sector as usize * SECTOR_BYTES + self.stride.lane_offset(self.copies, slot)
    }

    /// Encodes the entry in its on-disk format.
    pub fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut out = [0; ENTRY_BYTES];
        let page_and_copies = self.page.get() << 8 | u64::from(self.copies.to_bitmask());
        out[0..8].copy_from_slice(&page_and_copies.to_le_bytes());
        out[8..16].copy_from_slice(&self.lsn.get().to_le_bytes());
        out[16..20].copy_from_slice(&self.first_sector.to_le_bytes());
        out[20..24].copy_from_slice(&self.stride.to_bits().to_le_bytes());
        out[24..28].copy_from_slice(&self.payload_bytes.to_le_bytes());
        out[28..32].copy_from_slice(&self.record_offset.to_le_bytes());
        out
    }

    /// Decodes a stored entry. It is covered by the checksum of its index block.
    pub fn decode(bytes: &[u8; ENTRY_BYTES]) -> Self {
        let page_and_copies = super::bytes::u64_at(bytes, 0);
        Self {
            page: PageId::new(page_and_copies >> 8),
            lsn: Lsn::new(super::bytes::u64_at(bytes, 8)),
            copies: CopyHolderSet::new(page_and_copies as u8),
            first_sector: super::bytes::u32_at(bytes, 16),
            stride: LaneStride::from_bits(super::bytes::u32_at(bytes, 20)),
            payload_bytes: super::bytes::u32_at(bytes, 24),
            record_offset: super::bytes::u32_at(bytes, 28),
        }
    }
}
