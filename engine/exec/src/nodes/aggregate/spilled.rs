//! Spilled input rows of hash aggregation, for groups that did not fit in memory.

use crate::exec::Exec;
use crate::spill::block_file::{BLOCK_BYTES, BlockFile, RecordStream, StreamCursor};
use crate::spill::row_format::RowFormat;
use crate::spill::{Reservation, WorkLimits};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::{NodeId, Slot};

/// The minimum and maximum number of hash bits used in one partitioning pass.
const PARTITION_BITS_RANGE: std::ops::RangeInclusive<u32> = 2..=5;
/// The maximum depth of recursive partitioning. At that depth, a batch contains only rows with equal hashes.
const MAX_PARTITION_DEPTH: u32 = 10;

/// The spilled batches that are waiting to be aggregated, and those still being written.
pub(super) struct AggregateSpill {
    file: BlockFile,
    format: RowFormat,
    /// The input slots that are saved for each row.
    slots: Box<[Slot]>,
    partition_bits: u32,
    /// For each grouping set, the batches being written.
    open_batches: Vec<Option<Vec<RecordStream>>>,
    depth: u32,
    pending_batches: Vec<SpilledBatch>,
    reservation: Reservation,
    scratch: Vec<u8>,
    row: Vec<Datum>,
}

/// A spilled batch: rows of one grouping set whose key hashes have some bits in common.
pub(super) struct SpilledBatch {
    pub set_index: usize,
    pub partition_depth: u32,
    stream: RecordStream,
    cursor: StreamCursor,
}

impl AggregateSpill {
    pub(super) fn new(work: &WorkLimits, x: &Exec<'_>, child: NodeId) -> PgResult<Self> {
        // The write buffers should take only a small part of the memory.
        let streams = (work.hash_limit_bytes / (4 * BLOCK_BYTES)).max(1);
        Ok(AggregateSpill {
            file: BlockFile::new(work)?,
            format: RowFormat::default(),
            slots: x.plan.nodes[child.index()].live_slots.clone(),
            partition_bits: streams.ilog2().clamp(*PARTITION_BITS_RANGE.start(), *PARTITION_BITS_RANGE.end()),
            open_batches: Vec::new(),
            depth: 0,
            pending_batches: Vec::new(),
            reservation: work.new_reservation(),
            scratch: Vec::new(),
            row: Vec::new(),
        })
    }

    /// Whether the rows of a spilled batch that has been partitioned `depth` times can be partitioned further.
    pub(super) fn can_repartition(depth: u32) -> bool {
        depth < MAX_PARTITION_DEPTH
    }

    /// Whether the current pass has spilled any row.
    pub(super) fn has_spilled(&self) -> bool {
        self.open_batches.iter().any(Option::is_some)
    }

    /// Spills the current row.
    pub(super) fn spill_row(&mut self, x: &Exec<'_>, set: usize, depth: u32, hash: u64) -> PgResult<()> {
        self.depth = depth;
        if self.open_batches.len() <= set {
            self.open_batches.resize_with(set + 1, || None);
        }
        if self.open_batches[set].is_none() {
            let mut streams = Vec::new();
            streams.resize_with(1 << self.partition_bits, RecordStream::default);
            self.open_batches[set] = Some(streams);
            self.reservation.add(BLOCK_BYTES << self.partition_bits)?;
        }
        let streams = self.open_batches[set].as_mut().expect("just opened");
        // Remix the hash, since the hash table uses its bits directly.
        let part = hash.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (64 - self.partition_bits * (depth + 1));
        let part = part as usize & (streams.len() - 1);
        self.scratch.clear();
        self.format.write(self.slots.iter().map(|slot| x.get(*slot)), &mut self.scratch)?;
        streams[part].append_record(&mut self.file, &self.scratch)
    }

    /// Ends the current pass over the input, and queues the batches that it spilled to be read.
    pub(super) fn finish_pass(&mut self) -> PgResult<()> {
        for (set_index, streams) in self.open_batches.iter_mut().enumerate() {
            for mut stream in streams.take().into_iter().flatten() {
                if stream.record_count() > 0 {
                    stream.flush_tail(&mut self.file)?;
                    self.pending_batches.push(SpilledBatch {
                        set_index,
                        partition_depth: self.depth,
                        stream,
                        cursor: StreamCursor::default(),
                    });
                }
            }
        }
        self.reservation.clear();
        Ok(())
    }

    /// Removes and returns the next batch to aggregate.
    pub(super) fn next_batch(&mut self) -> Option<SpilledBatch> {
        self.pending_batches.pop()
    }

    /// Loads a batch's next row into its slots. Returns false at the end.
    pub(super) fn load_next_row(&mut self, x: &mut Exec<'_>, batch: &mut SpilledBatch) -> PgResult<bool> {
        let Some(bytes) = batch.cursor.next(&mut self.file, &batch.stream, true)? else { return Ok(false) };
        self.row.clear();
        self.format.read(bytes, self.slots.len(), &mut self.row)?;
        for (slot, value) in self.slots.iter().zip(self.row.drain(..)) {
            x.frame[slot.index()] = value;
        }
        Ok(true)
    }

    /// Returns the disk space used, in KiB.
    pub(super) fn disk_kib(&self) -> u64 {
        self.file.disk_kib()
    }
}
