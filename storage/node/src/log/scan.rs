//! Scans a chunk that has no index, block by block, trusting only checksums.
//!
//! The scan distinguishes three cases that look alike. The **tail** is where writing stopped: nothing after it was ever
//! flushed. A **torn** block was being written when the process died, and was never acknowledged. A **corrupt** block
//! was flushed, perhaps acknowledged, and is now unreadable. The surviving blocks distinguish the last two cases,
//! because each records how many of every node's blocks in the generation had been flushed when it was created.
//!
//! The scan does not stop at the first bad sector. The next block may be another node's copy of the same records, and
//! no block records that the last batch before a crash was flushed. So it continues sector by sector to the end of the
//! chunk. It cannot find stale data, because it rejects blocks of other generations, and a generation is appended to
//! after a restart only once the rest of its chunk has been erased.

use std::borrow::Cow;
use std::ops::Range;

use redoubt_crypto::Cipher;
use redoubt_protocol::NodeId;

use super::batch_directory::records_offset;
use super::block::{BlockHeader, BlockKind, MAX_NODES_PER_LOG, SECTOR_BYTES, block_bytes, decrypt};
use super::bytes::u32_at;
use super::compression::decompress_payload;
use super::position::{LogGeneration, LogId, LogPosition};
use super::state_block::STATE_HEADER_BYTES;

/// The expected identity of the chunk being scanned.
#[derive(Clone, Copy, Debug)]
pub struct ChunkIdentity {
    /// The log's ID.
    pub log_id: LogId,
    /// The chunk's expected generation number. Blocks from an earlier use of the file are rejected.
    pub generation: LogGeneration,
    /// The offset at which the scanned bytes start, counted as if all of the log's chunks formed a single file.
    pub file_offset: u64,
}

/// A valid block found by a scan of the log.
#[derive(Clone, Debug)]
pub struct ScannedBlock {
    /// The block's header.
    pub header: BlockHeader,
    /// The range of the block's payload in the scanned bytes.
    pub payload: Range<usize>,
    /// Where the block begins in the scanned bytes.
    pub offset: usize,
    /// Whether some of the block's copies are torn or corrupt.
    pub has_damaged_copies: bool,
}

impl ScannedBlock {
    /// Returns the block's payload with its records decompressed, or `None` if decompression fails.
    pub fn contents<'a>(&self, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let payload = &bytes[self.payload.clone()];
        decompress_payload(payload, records_offset(&self.header, payload), self.header.uncompressed_bytes)
    }
}

/// The result of scanning one chunk.
#[derive(Clone, Debug, Default)]
pub struct ChunkScan {
    /// The valid blocks that the scan of the log chunk found, in the order in which they were created.
    pub blocks: Vec<ScannedBlock>,
    /// Where the last block that the scan accepted ends, in bytes from the start of the log chunk.
    pub end_offset: usize,
    /// The byte ranges of the chunk, before `end`, in which no block could be read.
    pub unreadable_ranges: Vec<Range<usize>>,
    /// The highest log position that any scanned block's header reports as flushed.
    pub flushed_position: LogPosition,
    /// For each storage node that shares the log, how many of its blocks in this log chunk are known to have been
    /// flushed. This is the highest such count in any block's header.
    pub flushed_blocks_per_node: [u32; MAX_NODES_PER_LOG],
}

/// Scans `bytes`, the contents of a chunk, for all blocks of the expected generation.
pub fn scan(bytes: &[u8], identity: ChunkIdentity) -> ChunkScan {
    let mut found = ChunkScan::default();
    let mut offset = 0;
    while offset + SECTOR_BYTES <= bytes.len() {
        let Some((header, payload_bytes)) = decode_if_expected(&bytes[offset..], identity, offset) else {
            offset += SECTOR_BYTES;
            continue;
        };
        // Lanes and writes are padded with zeroes.
        if bytes[found.end_offset..offset].iter().any(|byte| *byte != 0) {
            found.unreadable_ranges.push(found.end_offset..offset);
        }
        found.flushed_position = found.flushed_position.max(header.flushed_position);
        for (most, count) in found.flushed_blocks_per_node.iter_mut().zip(header.flushed_block_counts) {
            *most = (*most).max(count);
        }
        let payload_at = offset + super::block::HEADER_BYTES;
        found.blocks.push(ScannedBlock {
            header,
            payload: payload_at..payload_at + payload_bytes,
            offset,
            has_damaged_copies: false,
        });
        offset += block_bytes(payload_bytes);
        found.end_offset = offset;
    }
    found
}

/// Decodes the block at the start of `bytes`, if its header shows that it was written at this offset during the current
/// use of the chunk file.
fn decode_if_expected(bytes: &[u8], identity: ChunkIdentity, at: usize) -> Option<(BlockHeader, usize)> {
    let (header, payload) = BlockHeader::decode(bytes).ok()?;
    let ours = header.log_id == identity.log_id
        && header.generation == identity.generation
        && header.offset == identity.file_offset + at as u64;
    ours.then_some((header, payload.len()))
}

impl ChunkScan {
    /// Decrypts the payloads in place. A block that fails to decrypt is treated as missing, like a corrupt one.
    pub(super) fn decrypt(&mut self, cipher: Option<&Cipher>, bytes: &mut [u8]) {
        self.blocks.retain_mut(|block| {
            let plain_bytes = decrypt(cipher, &mut bytes[block.offset..block.payload.end]);
            block.payload.end = block.payload.start + plain_bytes.unwrap_or(0);
            plain_bytes.is_some()
        });
    }

    /// Gives every storage node the first undamaged copy of each scanned log block, so that a node whose own copy is
    /// damaged still has the block. `from` is the offset in the log chunk at which the scan started.
    pub(super) fn substitute_surviving_copies(&mut self, nodes: &[NodeId], from: usize) {
        if self.blocks.iter().any(|block| block.header.owning_nodes.is_empty()) {
            return;
        }
        let mut found = std::mem::take(&mut self.blocks);
        found.sort_by_key(|block| (block.header.first_copy_offset(), block.header.copy_layout));
        for write in found.chunk_by(|a, b| a.header.flushed_position == b.header.flushed_position) {
            // If all copies of a block are lost, the write's last sequence number will be missing.
            let mut sequences = write[0].header.flushed_block_counts;
            for copies in write.chunk_by(|a, b| a.header.copy_layout == b.header.copy_layout) {
                let header = copies[0].header;
                let has_damaged_copies = header.first_copy_offset() >= from
                    && copies.len()
                        < header.stride().lane_count(header.kind, header.owning_nodes, nodes.len());
                for slot in header.owning_nodes.slots().filter(|slot| *slot < nodes.len()) {
                    let header = BlockHeader { node: nodes[slot], sequence: sequences[slot], ..header };
                    self.blocks.push(ScannedBlock { header, has_damaged_copies, ..copies[0].clone() });
                    sequences[slot] = sequences[slot].saturating_add(1);
                }
            }
        }
    }

    /// Whether one of this storage node's blocks was flushed to this log chunk but is now unreadable.
    ///
    /// `slot` is the node's index in the log's node list. `flushed_at_least` is how many blocks the node wrote in this
    /// chunk, according to a later chunk or a footer, or zero if that is unknown.
    pub fn has_corruption(&self, node: NodeId, slot: usize, flushed_at_least: u32) -> bool {
        let flushed = self.flushed_blocks_per_node[slot].max(flushed_at_least);
        let mut present = vec![false; flushed as usize];
        for block in self.blocks.iter().filter(|block| block.header.node == node) {
            if let Some(seen) = present.get_mut(block.header.sequence as usize) {
                *seen = true;
            }
        }
        present.contains(&false)
    }

    /// Like [`Self::has_corruption`], for a chunk whose footer gives the node `count` blocks. That count may include the
    /// torn blocks of the last write, but never ends with one.
    pub(super) fn lacks_sealed_blocks(&self, node: NodeId, slot: usize, count: u32) -> bool {
        let has_last = |last| self.blocks_of_node(node).any(|block| block.header.sequence == last);
        self.has_corruption(node, slot, 0) || !count.checked_sub(1).is_none_or(has_last)
    }

    /// Returns the parts of the node's state that the chunk begins with, or `None` if any part is missing.
    pub fn node_state_parts<'a>(&self, bytes: &'a [u8], node: NodeId) -> Option<Vec<&'a [u8]>> {
        let blocks = self.blocks_of_node(node).filter(|block| block.header.kind == BlockKind::NodeState);
        let payloads: Vec<&[u8]> = blocks.map(|block| &bytes[block.payload.clone()]).collect();
        let count = payloads.first()?.first_chunk::<4>().map(|count| u32::from_le_bytes(*count))?;
        let parts: Option<Vec<&[u8]>> =
            payloads.iter().map(|payload| payload.get(STATE_HEADER_BYTES..)).collect();
        parts.filter(|parts| parts.len() == count as usize)
    }

    /// Returns how many blocks each storage node wrote in the previous log chunk. All those blocks were flushed before
    /// this chunk was started. Every node-state block in this chunk repeats the counts, so one readable block is
    /// enough.
    pub fn previous_chunk_block_counts(&self, bytes: &[u8]) -> Option<[u32; MAX_NODES_PER_LOG]> {
        let block = self.blocks.iter().find(|block| block.header.kind == BlockKind::NodeState)?;
        let counts = bytes[block.payload.clone()].get(4..STATE_HEADER_BYTES)?;
        Some(std::array::from_fn(|at| u32_at(counts, 4 * at)))
    }

    /// The blocks of one node, in order.
    pub fn blocks_of_node(&self, node: NodeId) -> impl Iterator<Item = &ScannedBlock> {
        self.blocks.iter().filter(move |block| block.header.node == node)
    }
}
