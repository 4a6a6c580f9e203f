//! The batches of a hash join that does not fit in memory: rows of both sides, partitioned by the hash of their keys.
//!
//! This follows Kitsuregawa, Tanaka and Moto-oka, "Application of Hash to Data Base Machine and Its Architecture"
//! (1983), in the hybrid form of DeWitt and others (1984): the first batch is joined while the inputs are read. As in
//! PostgreSQL's nodeHash.c, the number of batches doubles whenever one turns out too large, and rows only ever move to
//! later batches.

use crate::spill::block_file::{BLOCK_BYTES, BlockFile, RecordStream, StreamCursor};
use crate::spill::row_format::RowFormat;
use crate::spill::{Reservation, WorkLimits};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;

/// The spill files of all batches. The first batch is never written out.
pub(super) struct JoinBatches {
    file: BlockFile,
    format: RowFormat,
    inner: Vec<RecordStream>,
    outer: Vec<RecordStream>,
    current_batch: usize,
    /// The read position in the current batch's outer rows.
    cursor: StreamCursor,
    /// The size that the hash table must reach before the next split, after one that did not separate its rows.
    pub min_bytes_to_split: usize,
    /// The memory reserved for write buffers.
    reservation: Reservation,
    scratch: Vec<u8>,
}

/// The side of the join that a row belongs to.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum HashJoinSide {
    Inner,
    Outer,
}

impl JoinBatches {
    pub(super) fn new(work: &WorkLimits) -> PgResult<Self> {
        Ok(JoinBatches {
            file: BlockFile::new(work)?,
            format: RowFormat::default(),
            inner: vec![RecordStream::default()],
            outer: vec![RecordStream::default()],
            current_batch: 0,
            cursor: StreamCursor::default(),
            min_bytes_to_split: 0,
            reservation: work.new_reservation(),
            scratch: Vec::new(),
        })
    }

    /// Returns the number of batches.
    pub(super) fn batch_count(&self) -> usize {
        self.inner.len()
    }

    /// Whether the current batch is the first, which is joined while the inputs are read.
    pub(super) fn is_first_batch(&self) -> bool {
        self.current_batch == 0
    }

    /// Returns the hash table size in bytes from which doubling the number of batches is worth the extra write buffers.
    pub(super) fn batch_doubling_threshold_bytes(&self) -> usize {
        self.min_bytes_to_split.max(self.batch_count() * 4 * BLOCK_BYTES)
    }

    /// Doubles the number of batches.
    pub(super) fn double_batch_count(&mut self) -> PgResult<()> {
        let count = self.batch_count() * 2;
        self.inner.resize_with(count, RecordStream::default);
        self.outer.resize_with(count, RecordStream::default);
        self.reservation.set_bytes(count * 2 * BLOCK_BYTES)
    }

    /// Whether a row with this hash belongs to the current batch.
    pub(super) fn is_in_current_batch(&self, hash: u64) -> bool {
        self.batch_for_hash(hash) == self.current_batch
    }

    fn batch_for_hash(&self, hash: u64) -> usize {
        // Remix the hash, since the hash table uses its bits directly.
        (hash.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as usize & (self.batch_count() - 1)
    }

    /// Writes a row to the file of its batch.
    pub(super) fn spill_row<'d>(
        &mut self,
        side: HashJoinSide,
        hash: u64,
        values: impl IntoIterator<Item = &'d Datum>,
    ) -> PgResult<()> {
        let part = self.batch_for_hash(hash);
        assert!(part > self.current_batch, "rows move to later parts only");
        self.scratch.clear();
        self.scratch.extend(hash.to_le_bytes());
        self.format.write(values, &mut self.scratch)?;
        let streams = if side == HashJoinSide::Inner { &mut self.inner } else { &mut self.outer };
        streams[part].append_record(&mut self.file, &self.scratch)
    }

    /// Advances to the next non-empty batch. Returns false if there is none.
    pub(super) fn advance_to_next_batch(&mut self) -> PgResult<bool> {
        loop {
            // Blocks that were read have been freed already, and unread ones are not needed.
            self.inner[self.current_batch] = RecordStream::default();
            self.outer[self.current_batch] = RecordStream::default();
            self.cursor = StreamCursor::default();
            self.current_batch += 1;
            if self.min_bytes_to_split != usize::MAX {
                self.min_bytes_to_split = 0;
            }
            if self.current_batch == self.batch_count() {
                self.current_batch -= 1;
                return Ok(false);
            }
            if self.inner[self.current_batch].record_count() + self.outer[self.current_batch].record_count()
                > 0
            {
                return Ok(true);
            }
        }
    }

    /// Removes and returns the current batch's inner rows, so that they can be read even if the number of batches
    /// changes meanwhile.
    pub(super) fn take_inner_rows(&mut self) -> (RecordStream, StreamCursor) {
        (std::mem::take(&mut self.inner[self.current_batch]), StreamCursor::default())
    }

    /// Reads a batch's next inner row, of `width` keys and values, into `row`. Returns its hash.
    pub(super) fn read_next_inner_row(
        &mut self,
        (stream, cursor): &mut (RecordStream, StreamCursor),
        width: usize,
        row: &mut Vec<Datum>,
    ) -> PgResult<Option<u64>> {
        match cursor.next(&mut self.file, stream, true)? {
            Some(bytes) => decode(&self.format, bytes, width, row).map(Some),
            None => Ok(None),
        }
    }

    /// Reads the current batch's next outer row, of `width` keys and values, into `row`. Returns its hash.
    pub(super) fn next_outer(&mut self, width: usize, row: &mut Vec<Datum>) -> PgResult<Option<u64>> {
        match self.cursor.next(&mut self.file, &self.outer[self.current_batch], true)? {
            Some(bytes) => decode(&self.format, bytes, width, row).map(Some),
            None => Ok(None),
        }
    }
}

fn decode(format: &RowFormat, bytes: &[u8], width: usize, row: &mut Vec<Datum>) -> PgResult<u64> {
    let (hash, bytes) = bytes
        .split_first_chunk()
        .ok_or_else(|| PgError::new(code::DATA_CORRUPTED, "a row in a temporary file is damaged"))?;
    row.clear();
    format.read(bytes, width, row)?;
    Ok(u64::from_le_bytes(*hash))
}
