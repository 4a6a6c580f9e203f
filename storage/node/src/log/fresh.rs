//! The records that were appended last, in memory.
//!
//! The log is written past the page cache, and busy pages get their images as soon as a chunk is full. Without this the
//! whole log would be read back from the device, a block at a time.

use super::entry::IndexEntry;
use super::position::Lap;

/// Two buffers that take turns: when the newer one is full, the older one is emptied.
pub(super) struct Fresh {
    half_bytes: usize,
    /// The newer one first.
    halves: [Half; 2],
}

#[derive(Default)]
struct Half {
    records: Vec<u8>,
    /// In rising order: a batch's lap, first sector and offset in the payload, and where it begins here.
    blocks: Vec<((Lap, u32, u32), usize)>,
}

impl Fresh {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { half_bytes: max_bytes / 2, halves: Default::default() }
    }

    /// Keeps the records of a batch that is durable.
    pub(super) fn add(&mut self, lap: Lap, first_sector: u32, records_at: u32, records: &[u8]) {
        if records.is_empty() || records.len() > self.half_bytes {
            return;
        }
        if self.halves[0].records.len() + records.len() > self.half_bytes {
            self.halves.swap(0, 1);
            self.halves[0].records.clear();
            self.halves[0].blocks.clear();
        }
        let half = &mut self.halves[0];
        half.records.reserve_exact(self.half_bytes - half.records.len());
        half.blocks.push(((lap, first_sector, records_at), half.records.len()));
        half.records.extend_from_slice(records);
    }

    /// Bytes that begin with an entry's record, if it is still here.
    pub(super) fn record(&self, lap: Lap, entry: &IndexEntry) -> Option<&[u8]> {
        let wanted = (lap, entry.first_sector, entry.record_at);
        let half =
            self.halves.iter().find(|half| half.blocks.first().is_some_and(|(first, _)| *first <= wanted))?;
        let next = half.blocks.partition_point(|(batch, _)| *batch <= wanted);
        let ((found_lap, sector, records_at), start) = half.blocks[next - 1];
        let end = half.blocks.get(next).map_or(half.records.len(), |(_, start)| *start);
        let record = half.records[start..end].get(entry.record_at.checked_sub(records_at)? as usize..)?;
        ((found_lap, sector) == (lap, entry.first_sector) && !record.is_empty()).then_some(record)
    }
}
