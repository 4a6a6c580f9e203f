//! Log blocks: the unit in which the log is written, checksummed and read.
//!
//! A block starts on a sector boundary and is one node's copy. Its header contains everything needed to validate it, so
//! a scan depends on no directory or preceding block. The byte diagram is in this crate's README.

use redoubt_crypto::{Cipher, TRAILER_BYTES};
use redoubt_protocol::NodeId;

use super::bytes::{u16_at, u32_at, u64_at};
use super::entry::{CopyHolderSet, LaneStride};
use super::position::{LogGeneration, LogId, LogPosition};

/// The size of a sector, which a device is assumed to write atomically.
pub const SECTOR_BYTES: usize = 512;
/// The size of a block's header.
pub const HEADER_BYTES: usize = 96;
/// The maximum number of nodes that can share one log. Each has a counter in every block header.
pub const MAX_NODES_PER_LOG: usize = 8;

const MAGIC: u32 = u32::from_le_bytes(*b"RdLg");
const CRC_OFFSET: usize = 4;
const CHECKSUMMED_START_OFFSET: usize = 8;

/// What a block's payload holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum BlockKind {
    /// Part of a storage node's state as of the start of the log chunk. In every chunk, each node's first blocks are of
    /// this kind.
    NodeState = 1,
    /// Redo records, with the VDL and read floor that were sent with them.
    Records = 2,
    /// Changes to a storage node's state since the log chunk was started, such as a segment's new epochs.
    StateChanges = 3,
}

impl BlockKind {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::NodeState,
            2 => Self::Records,
            3 => Self::StateChanges,
            _ => return None,
        })
    }
}

/// The fields of a block's header, except the magic number and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockHeader {
    /// The ID of the log that this block was written to. It tells this log's blocks apart from any that an earlier log
    /// left in the same file.
    pub log_id: LogId,
    /// The generation of the block's chunk: the chunk's number in the order in which chunks were started.
    pub generation: LogGeneration,
    /// The byte offset at which the block was meant to be written, used to detect misdirected writes.
    pub offset: u64,
    /// All of the log below this position was already flushed when the block was created.
    pub flushed_position: LogPosition,
    /// Where this log block's copies are; the same in every copy. The low 32 bits are the first copy's sector in the
    /// log chunk, and the high bits are a [`LaneStride`]. If `owning_nodes` is empty, this is the
    /// records' segment ID instead.
    pub copy_layout: u64,
    /// The storage nodes that this block belongs to, among those that share the log. Empty in on-disk formats 2 and 3,
    /// where each copy of a block is valid only for its own node.
    pub owning_nodes: CopyHolderSet,
    /// The node that stores the block.
    pub node: NodeId,
    /// The type of the payload.
    pub kind: BlockKind,
    /// The payload's size in bytes, including the cipher's trailer if it is encrypted.
    pub payload_bytes: u32,
    /// The number of blocks that this storage node wrote to the same log chunk before this one.
    pub sequence: u32,
    /// The uncompressed size of the records, or zero if the payload is not compressed. See the `compression` module.
    pub uncompressed_bytes: u32,
    /// For each storage node that shares the log, how many of its blocks in this log chunk were already flushed when
    /// this block was created.
    pub flushed_block_counts: [u32; MAX_NODES_PER_LOG],
}

/// The reason why bytes could not be decoded as a block. `scan` treats a corrupt block differently from a missing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockError {
    /// No block starts here: there are too few bytes, the magic number is missing, or the length reaches past the end.
    NotABlock,
    /// A block starts here, but its checksum does not match.
    Damaged,
}

/// Returns the log space taken by a block with this payload size: header and payload, rounded up to whole sectors.
pub const fn block_bytes(payload_bytes: usize) -> usize {
    (HEADER_BYTES + payload_bytes).div_ceil(SECTOR_BYTES) * SECTOR_BYTES
}

/// Returns the size of the block at the start of `bytes` according to its unverified header, rounded up to whole
/// sectors.
pub fn declared_block_bytes(bytes: &[u8]) -> Option<usize> {
    (bytes.len() >= HEADER_BYTES && u32_at(bytes, 0) == MAGIC)
        .then(|| block_bytes(u32_at(bytes, 52) as usize))
}

/// Returns the number of bytes that encryption adds to each payload.
pub fn trailer_bytes(cipher: Option<&Cipher>) -> usize {
    cipher.map_or(0, |_| TRAILER_BYTES)
}

/// Decrypts the payload of a decoded block in place, and returns its plaintext length. Returns `None` if authentication
/// fails, meaning that the payload was not written with this header.
pub fn decrypt(cipher: Option<&Cipher>, block: &mut [u8]) -> Option<usize> {
    let (header, payload) = block.split_at_mut(HEADER_BYTES);
    let Some(cipher) = cipher else { return Some(payload.len()) };
    cipher.decrypt(&header[CHECKSUMMED_START_OFFSET..], payload).ok().map(|plain| plain.len())
}

impl BlockHeader {
    /// Returns the offset of this block's first copy in the log chunk.
    pub(super) fn first_copy_offset(&self) -> usize {
        self.copy_layout as u32 as usize * SECTOR_BYTES
    }

    pub(super) fn stride(&self) -> LaneStride {
        LaneStride::from_bits((self.copy_layout >> 32) as u32)
    }

    /// Writes the header fields that are the same in every storage node's copy of the log block.
    /// [`Self::finalize_node_copy`] writes the rest.
    pub(super) fn encode_common_fields(&self, out: &mut [u8]) {
        let out = &mut out[..HEADER_BYTES];
        out[0..4].copy_from_slice(&MAGIC.to_le_bytes());
        out[8..16].copy_from_slice(&self.log_id.get().to_le_bytes());
        out[16..24].copy_from_slice(&self.generation.get().to_le_bytes());
        out[32..40].copy_from_slice(&self.flushed_position.get().to_le_bytes());
        out[40..48].copy_from_slice(&self.copy_layout.to_le_bytes());
        out[50] = self.kind as u8;
        out[51] = self.owning_nodes.to_bitmask();
        out[52..56].copy_from_slice(&self.payload_bytes.to_le_bytes());
        out[60..64].copy_from_slice(&self.uncompressed_bytes.to_le_bytes());
        for (at, count) in self.flushed_block_counts.iter().enumerate() {
            out[64 + 4 * at..68 + 4 * at].copy_from_slice(&count.to_le_bytes());
        }
    }

    /// Turns the header and payload at the start of `out`, which are common to all copies of the block, into this
    /// node's copy: adds the per-copy fields, encrypts, and computes the checksum.
    #[inline]
    pub(super) fn finalize_node_copy(&self, cipher: Option<&Cipher>, out: &mut [u8]) {
        let out = &mut out[..HEADER_BYTES + self.payload_bytes as usize];
        out[24..32].copy_from_slice(&self.offset.to_le_bytes());
        out[48..50].copy_from_slice(&self.node.get().to_le_bytes());
        out[56..60].copy_from_slice(&self.sequence.to_le_bytes());
        if let Some(cipher) = cipher {
            let (header, payload) = out.split_at_mut(HEADER_BYTES);
            cipher.encrypt(&header[CHECKSUMMED_START_OFFSET..], payload);
        }
        let crc = crc32c::crc32c(&out[CHECKSUMMED_START_OFFSET..]);
        out[CRC_OFFSET..CHECKSUMMED_START_OFFSET].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes the block at the start of `bytes`, which may extend beyond it.
    ///
    /// # Errors
    /// `NotABlock` when no block starts here, and `Damaged` when one does but its checksum does not match.
    pub fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), BlockError> {
        if bytes.len() < HEADER_BYTES || u32_at(bytes, 0) != MAGIC {
            return Err(BlockError::NotABlock);
        }
        let payload_bytes = u32_at(bytes, 52);
        let end = HEADER_BYTES + payload_bytes as usize;
        if end > bytes.len() {
            return Err(BlockError::Damaged);
        }
        if crc32c::crc32c(&bytes[CHECKSUMMED_START_OFFSET..end]) != u32_at(bytes, CRC_OFFSET) {
            return Err(BlockError::Damaged);
        }
        let kind = BlockKind::from_byte(bytes[50]).ok_or(BlockError::NotABlock)?;
        let mut flushed_block_counts = [0; MAX_NODES_PER_LOG];
        for (at, count) in flushed_block_counts.iter_mut().enumerate() {
            *count = u32_at(bytes, 64 + 4 * at);
        }
        let header = Self {
            log_id: LogId::new(u64_at(bytes, 8)),
            generation: LogGeneration::new(u64_at(bytes, 16)),
            offset: u64_at(bytes, 24),
            flushed_position: LogPosition::new(u64_at(bytes, 32)),
            copy_layout: u64_at(bytes, 40),
            owning_nodes: CopyHolderSet::new(bytes[51]),
            node: NodeId::new(u16_at(bytes, 48)),
            kind,
            payload_bytes,
            sequence: u32_at(bytes, 56),
            uncompressed_bytes: u32_at(bytes, 60),
            flushed_block_counts,
        };
        Ok((header, &bytes[HEADER_BYTES..end]))
    }
}
