//! The on-disk layout of the blocks in one log write.
//!
//! Consecutive blocks that the same nodes store form a *run*. A run is written once per node, and these copies are the
//! *lanes*, spaced at a fixed stride. If all six nodes store it, the two nodes of a zone share a lane, as they share a page
//! store. A block of node state belongs to one node, but gets two lanes in a shared log.
//! The first and last lanes share no device block, so one of them survives the loss of any single device block.

use std::ops::Range;

use redoubt_io::IO_ALIGNMENT;

use super::active::ActiveIndex;
use super::batch_directory::encode_batch_directory;
use super::block::{BlockKind, SECTOR_BYTES, block_bytes, trailer_bytes};
use super::entry::{CopyHolderSet, IndexEntry};
use super::ring::{LogConfig, MAX_BLOCK_PAYLOAD_BYTES, WriteGroup};

/// The bytes charged for each batch, beyond its records, when batches are combined into a log block. This bounds the
/// size of the block's batch directory.
const BATCH_OVERHEAD_BYTES: usize = 64;

pub(crate) const ZONE_COUNT: usize = 3;

/// The distance between the lanes of a block, and whether each lane serves the two nodes of a zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LaneStride(u32);

impl LaneStride {
    const ONE_LANE_PER_ZONE: u32 = 1 << 31;

    /// Decodes the value in a block's header or in an index entry.
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// Returns the stored value.
    pub const fn to_bits(self) -> u32 {
        self.0
    }

    /// Returns a stride of zero that is right for a new block with these holders.
    fn for_holders(holders: CopyHolderSet) -> Self {
        Self(if holders.len() == 2 * ZONE_COUNT { Self::ONE_LANE_PER_ZONE } else { 0 })
    }

    pub(super) fn with_bytes(self, bytes: usize) -> Self {
        Self(self.0 & Self::ONE_LANE_PER_ZONE | (bytes / SECTOR_BYTES) as u32)
    }

    pub(super) fn bytes(self) -> usize {
        (self.0 & !Self::ONE_LANE_PER_ZONE) as usize * SECTOR_BYTES
    }

    /// Returns the distance from the first lane to the lane of the node in this slot, in bytes.
    pub(super) fn lane_offset(self, holders: CopyHolderSet, slot: usize) -> usize {
        holders.copy_index(slot) % self.record_lane_count(holders) * self.bytes()
    }

    /// Returns how many copies a block has in a log that `nodes` storage nodes share.
    pub(super) fn lane_count(self, kind: BlockKind, holders: CopyHolderSet, nodes: usize) -> usize {
        if kind == BlockKind::Records { self.record_lane_count(holders) } else { nodes.min(2) }
    }

    fn record_lane_count(self, holders: CopyHolderSet) -> usize {
        if self.0 & Self::ONE_LANE_PER_ZONE == 0 { holders.len() } else { ZONE_COUNT }
    }
}

/// The position of a block and its copies, in bytes from the chunk's start.
#[derive(Default)]
pub(super) struct BlockPlacement {
    /// The indexes of the write groups that the block contains. A write group is a batch of records, or a set of items
    /// of a node's state.
    pub(super) write_groups: Range<usize>,
    /// Where this log block's directory of record batches lies within `WriteLayout::block_directories`.
    pub(super) directory_range: Range<usize>,
    pub(super) payload_bytes: usize,
    pub(super) offset: usize,
    pub(super) stride: LaneStride,
    pub(super) copy_count: usize,
}

/// The layout of the blocks in one write. It is computed once, and used for sizing, encoding and indexing. Its vectors
/// are reused.
#[derive(Default)]
pub(super) struct WriteLayout {
    pub(super) blocks: Vec<BlockPlacement>,
    block_directories: Vec<u8>,
    /// The end offset of the write. It is aligned to a device block, so that no later write touches a block that holds
    /// durable data.
    pub(super) end_offset: usize,
}

impl WriteLayout {
    /// Computes the layout of a write that starts at offset `at`, replacing the previous layout.
    pub(super) fn lay_out(&mut self, config: &LogConfig, groups: &[WriteGroup], mut at: usize) {
        self.blocks.clear();
        self.block_directories.clear();
        let holders = |group: &WriteGroup| (group.kind == BlockKind::Records).then_some(group.storing_nodes);
        for run in groups.chunk_by(|a, b| config.nodes.len() == 1 || holders(a) == holders(b)) {
            let stride = LaneStride::for_holders(holders(&run[0]).unwrap_or_default());
            let lanes = stride.lane_count(run[0].kind, run[0].storing_nodes, config.nodes.len());
            let (first_block, run_at) = (self.blocks.len(), at);
            for block in split_into_blocks(run) {
                at += self.push_block(config, block, at, lanes);
            }
            let lane_bytes = at - run_at;
            let apart = lane_bytes.next_multiple_of(IO_ALIGNMENT).div_ceil(lanes.max(2) - 1);
            let stride = stride.with_bytes(lane_bytes.max(apart.next_multiple_of(SECTOR_BYTES)));
            self.blocks[first_block..].iter_mut().for_each(|block| block.stride = stride);
            at = (at + (lanes - 1) * stride.bytes()).next_multiple_of(IO_ALIGNMENT);
        }
        self.end_offset = at;
    }

    /// Adds a block to the layout, and returns the space that one copy of it takes.
    fn push_block(
        &mut self,
        config: &LogConfig,
        block: &[WriteGroup],
        offset: usize,
        copy_count: usize,
    ) -> usize {
        let directory_at = self.block_directories.len();
        if block[0].kind == BlockKind::Records {
            encode_batch_directory(block, &mut self.block_directories);
        }
        let directory = directory_at..self.block_directories.len();
        let payload_bytes = directory.len()
            + block.iter().map(|group| stored_body(group).len()).sum::<usize>()
            + trailer_bytes(config.cipher.as_ref());
        let first = self.blocks.last().map_or(0, |before| before.write_groups.end);
        self.blocks.push(BlockPlacement {
            write_groups: first..first + block.len(),
            directory_range: directory,
            payload_bytes,
            offset,
            stride: LaneStride::default(),
            copy_count,
        });
        block_bytes(payload_bytes)
    }

    /// Writes a log block's payload to the start of `out`. The trailer that encryption adds is not included.
    pub(super) fn put_payload(&self, block: &BlockPlacement, groups: &[WriteGroup], out: &mut [u8]) {
        let mut at = block.directory_range.len();
        out[..at].copy_from_slice(&self.block_directories[block.directory_range.clone()]);
        for body in groups[block.write_groups.clone()].iter().map(stored_body) {
            out[at..][..body.len()].copy_from_slice(body);
            at += body.len();
        }
    }
}

/// Splits a sequence of write groups (record batches or node state) into log blocks. The same storage nodes must store
/// all of the groups. Consecutive uncompressed batches share a block.
fn split_into_blocks(mut run: &[WriteGroup]) -> impl Iterator<Item = &[WriteGroup]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let shares = |group: &&WriteGroup| {
            bytes += group.body.len() + BATCH_OVERHEAD_BYTES;
            group.kind == BlockKind::Records && group.compressed.is_none() && bytes <= MAX_BLOCK_PAYLOAD_BYTES
        };
        let count = run.iter().take_while(shares).count();
        run.split_off(..count.max(1))
    })
}

fn stored_body(group: &WriteGroup) -> &[u8] {
    group.compressed.as_ref().unwrap_or(&group.body)
}

impl BlockPlacement {
    pub(super) fn first_sector(&self) -> u32 {
        (self.offset / SECTOR_BYTES) as u32
    }

    /// Adds a log block's records to the index of its log chunk. The records start at offset `record_at` in the block's
    /// payload.
    pub(super) fn add_to_index(
        &self,
        index: &mut ActiveIndex,
        copies: CopyHolderSet,
        records: &[u8],
        mut record_at: usize,
    ) {
        for record in redoubt_page::record_summaries(records) {
            let entry = IndexEntry {
                page: record.header.page_id,
                lsn: record.header.lsn,
                copies,
                first_sector: self.first_sector(),
                stride: self.stride,
                payload_bytes: self.payload_bytes as u32,
                record_offset: record_at as u32,
            };
            index.track_discard(&record);
            index.add(record.header.pg, entry);
            record_at += record.len_bytes;
        }
    }
}
