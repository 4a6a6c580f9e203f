//! Where the blocks of one write lie.
//!
//! Neighbouring blocks with the same holders are a *run*. A run is written once for each holder, in *lanes* at a fixed stride.
//! States and items have one holder, and two lanes in a shared log. The first and the last lane share no device block, so
//! one of them is whole whichever device block is lost.

use redoubt_io::IO_ALIGNMENT;

use super::active::ActiveIndex;
use super::block::{BlockKind, SECTOR_BYTES, block_bytes, trailer_bytes};
use super::boxcar::{directory_bytes, put_directory};
use super::entry::{CopySet, IndexEntry};
use super::ring::{BLOCK_PAYLOAD_BYTES, Group, LogShape};

/// What a batch counts beside its records when blocks are filled. It bounds the directory.
const PART_BYTES: usize = 64;

/// A block and the places of its copies, in bytes from the chunk's start.
pub(super) struct Placed<'a> {
    pub(super) groups: &'a [Group],
    pub(super) payload_bytes: usize,
    pub(super) at: usize,
    pub(super) stride: usize,
    pub(super) lanes: usize,
}

/// How often a block is written in a log of so many nodes.
pub(super) fn lanes(kind: BlockKind, holders: CopySet, nodes: usize) -> usize {
    if kind == BlockKind::Records { holders.len() } else { nodes.min(2) }
}

/// Visits the blocks of a write that begins at `at`. Returns where it ends: on a device block's boundary (rule 3).
pub(super) fn lay_out(
    shape: &LogShape,
    groups: &[Group],
    mut at: usize,
    mut visit: impl FnMut(Placed<'_>),
) -> usize {
    let holders = |group: &Group| (group.kind == BlockKind::Records).then_some(group.copies);
    for run in groups.chunk_by(|a, b| shape.nodes.len() == 1 || holders(a) == holders(b)) {
        let lanes = lanes(run[0].kind, run[0].copies, shape.nodes.len());
        let lane_bytes: usize = blocks(run).map(|block| block_bytes(payload_bytes(shape, block))).sum();
        let apart = lane_bytes.next_multiple_of(IO_ALIGNMENT).div_ceil(lanes.max(2) - 1);
        let stride = lane_bytes.max(apart.next_multiple_of(SECTOR_BYTES));
        for groups in blocks(run) {
            let payload_bytes = payload_bytes(shape, groups);
            visit(Placed { groups, payload_bytes, at, stride, lanes });
            at += block_bytes(payload_bytes);
        }
        at = (at + (lanes - 1) * stride).next_multiple_of(IO_ALIGNMENT);
    }
    at
}

/// Batches that are not packed share blocks.
fn blocks(mut run: &[Group]) -> impl Iterator<Item = &[Group]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let shares = |group: &&Group| {
            bytes += group.body.len() + PART_BYTES;
            group.kind == BlockKind::Records && group.packed.is_none() && bytes <= BLOCK_PAYLOAD_BYTES
        };
        let count = run.iter().take_while(shares).count();
        run.split_off(..count.max(1))
    })
}

fn stored(group: &Group) -> &[u8] {
    group.packed.as_ref().unwrap_or(&group.body)
}

fn payload_bytes(shape: &LogShape, block: &[Group]) -> usize {
    let directory = if block[0].kind == BlockKind::Records { directory_bytes(block) } else { 0 };
    directory
        + block.iter().map(|group| stored(group).len()).sum::<usize>()
        + trailer_bytes(shape.cipher.as_ref())
}

impl Placed<'_> {
    /// The payload in two pieces. A long one is not copied.
    pub(super) fn payload<'a>(&'a self, scratch: &'a mut Vec<u8>) -> [&'a [u8]; 2] {
        let (last, others) = self.groups.split_last().expect("a block is not empty");
        scratch.clear();
        if last.kind == BlockKind::Records {
            put_directory(self.groups, scratch);
        }
        others.iter().for_each(|group| scratch.extend_from_slice(stored(group)));
        [scratch, stored(last)]
    }

    pub(super) fn first_sector(&self) -> u32 {
        (self.at / SECTOR_BYTES) as u32
    }

    /// Adds records that begin at `record_at` in the payload to an index.
    pub(super) fn index(
        &self,
        index: &mut ActiveIndex,
        copies: CopySet,
        records: &[u8],
        mut record_at: usize,
    ) {
        for record in redoubt_page::outlines(records) {
            let entry = IndexEntry {
                page: record.header.page_id,
                lsn: record.header.lsn,
                copies,
                first_sector: self.first_sector(),
                stride_sectors: (self.stride / SECTOR_BYTES) as u32,
                payload_bytes: self.payload_bytes as u32,
                record_at: record_at as u32,
            };
            index.note_discard(&record);
            index.add(record.header.pg, entry);
            record_at += record.len_bytes;
        }
    }
}
