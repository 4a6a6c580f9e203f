//! The payload of a log block that holds redo records: a directory, then batches from any number of protection groups
//! (the boxcar of SIGMOD 2018, section 2.2). The directory names each batch's segment on every node that stores the
//! block, so those nodes can use each other's copies.

use std::ops::Range;

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{LogPositions, SegmentId};

use super::block::{BlockHeader, MAX_NODES_PER_LOG};
use super::bytes::u64_at;
use super::ring::WriteGroup;

/// The size of the directory at the start of a log block in on-disk formats 2 and 3. Such a block has one record batch,
/// and its directory is four 8-byte values: the epoch and three LSNs.
const LEGACY_DIRECTORY_BYTES: usize = 32;

/// One batch of log records within a log block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockBatch {
    /// For each storage node, the segment that the records belong to. Indexed by the node's slot (index) in the log.
    pub segments: [SegmentId; MAX_NODES_PER_LOG],
    /// The VDL, read floor and other log positions that the writer sent with the records.
    pub positions: LogPositions,
    /// The byte range of the records in the uncompressed payload. Empty if the batch only updates log positions such as
    /// the VDL.
    pub record_range: Range<usize>,
}

/// Appends a log block's directory, which lists the record batches in `groups` that the block contains.
pub(super) fn encode_batch_directory(groups: &[WriteGroup], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend([0; size_of::<u16>()]);
    let mut put_number = |mut number: u64| {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    };
    for group in groups {
        let LogPositions { volume_epoch, vdl, pg_tail, read_floor } =
            group.positions.expect("records have positions");
        let (vdl, mut before) = (vdl.get(), 0);
        [group.body.len() as u64, volume_epoch.get(), vdl, vdl ^ pg_tail.get(), vdl ^ read_floor.get()]
            .into_iter()
            .for_each(&mut put_number);
        for segment in group.storing_nodes.slots().map(|slot| group.segments[slot].get()) {
            put_number(segment ^ std::mem::replace(&mut before, segment));
        }
    }
    let len_bytes = u16::try_from(out.len() - start).expect("a block has few batches");
    out[start..][..size_of::<u16>()].copy_from_slice(&len_bytes.to_le_bytes());
}

/// Returns the offset in a log block's payload at which the records start, after the directory of their batches.
pub(super) fn records_offset(header: &BlockHeader, payload: &[u8]) -> usize {
    match header.owning_nodes.is_empty() {
        true => LEGACY_DIRECTORY_BYTES,
        false => payload.first_chunk().map_or(0, |bytes| u16::from_le_bytes(*bytes).into()),
    }
}

/// Decodes the batches of an uncompressed payload. Returns `None` if it is malformed.
pub fn decode_batches(header: &BlockHeader, payload: &[u8]) -> Option<Vec<BlockBatch>> {
    let mut at = records_offset(header, payload);
    let directory = payload.get(..at)?;
    if header.owning_nodes.is_empty() {
        let positions = decode_positions([0, 8, 16, 24].map(|at| u64_at(directory, at)));
        let segments = [SegmentId::new(header.copy_layout); MAX_NODES_PER_LOG];
        return Some(vec![BlockBatch { segments, positions, record_range: at..payload.len() }]);
    }
    let (mut rest, mut parts) = (directory.get(size_of::<u16>()..)?, Vec::new());
    while !rest.is_empty() {
        let mut next = || read_leb128(&mut rest);
        let (end, epoch, vdl) = (at.checked_add(next()? as usize)?, next()?, next()?);
        let positions = decode_positions([epoch, vdl, vdl ^ next()?, vdl ^ next()?]);
        let (mut segments, mut segment) = ([SegmentId::new(0); MAX_NODES_PER_LOG], 0);
        for slot in header.owning_nodes.slots() {
            segment ^= next()?;
            segments[slot] = SegmentId::new(segment);
        }
        parts.push(BlockBatch { segments, positions, record_range: at..end });
        at = end;
    }
    (at == payload.len()).then_some(parts)
}

fn decode_positions([epoch, lsns @ ..]: [u64; 4]) -> LogPositions {
    let [vdl, pg_tail, read_floor] = lsns.map(Lsn::new);
    LogPositions { volume_epoch: VolumeEpoch::new(epoch), vdl, pg_tail, read_floor }
}

/// Reads an unsigned LEB128 integer from the front of `bytes`.
fn read_leb128(bytes: &mut &[u8]) -> Option<u64> {
    let digits = bytes.split_off(..=bytes.iter().position(|byte| *byte < 0x80)?)?;
    Some(digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}
