//! Record batches. A batch contains consecutive records of one protection group, and a summary that makes the cost of
//! handling it independent of the number of records.
//!
//! The summary is computed once, when the writer encodes the batch or a receiver decodes it, and is shared by all
//! clones of the batch. A segment uses only summaries to link, count and report records.

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{DecodeError, Lsn, PgId, RecordHeader, encode_record, records};

use crate::bytes::SharedBytes;

/// The maximum encoded size of a batch that is accepted from a peer.
pub const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;

/// The initial capacity of a batch summary's list of CPLs (LSNs that end a mini-transaction), enough for a short
/// transaction.
const INITIAL_CPL_CAPACITY: usize = 16;

/// A run of records of one protection group with consecutive LSNs, each directly following the previous one in the
/// volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LsnRun {
    /// The LSN of the record that precedes this run's first record in the volume. It is not always the next lower LSN,
    /// because of truncated ranges.
    pub prev_volume_lsn: Lsn,
    /// The LSN of the first record.
    pub first: Lsn,
    /// The LSN of the last record.
    pub last: Lsn,
}

/// A description of a batch's records, without their bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchSummary {
    pg: PgId,
    prev_pg_lsn: Lsn,
    first_lsn: Lsn,
    last_lsn: Lsn,
    lsn_runs: Vec<LsnRun>,
    cpls: Vec<Lsn>,
    record_count: u32,
}

/// Why bytes are not a valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A record cannot be decoded.
    #[error("a record cannot be decoded: {0}")]
    Record(#[from] DecodeError),
    /// The batch contains no records.
    #[error("a batch without records")]
    Empty,
    /// The batch is longer than `MAX_BATCH_BYTES`.
    #[error("a batch of {0} bytes is too long")]
    TooLong(usize),
    /// The batch contains records of two protection groups.
    #[error("record {0} belongs to another protection group than its batch")]
    MixedGroups(Lsn),
    /// A record does not link to its predecessor in the protection group or in the volume.
    #[error("record {0} does not follow the one before it")]
    BrokenLink(Lsn),
}

impl BatchSummary {
    fn from_first_record(header: &RecordHeader) -> BatchSummary {
        let mut summary = BatchSummary {
            pg: header.pg,
            prev_pg_lsn: header.prev_pg_lsn,
            first_lsn: header.lsn,
            last_lsn: header.lsn,
            lsn_runs: Vec::with_capacity(1),
            cpls: Vec::with_capacity(INITIAL_CPL_CAPACITY),
            record_count: 0,
        };
        summary.push_run(header);
        summary.add_record(header);
        summary
    }

    fn push(&mut self, header: &RecordHeader) -> Result<(), BatchError> {
        if header.pg != self.pg {
            return Err(BatchError::MixedGroups(header.lsn));
        }
        let last = self.last_lsn();
        if header.prev_pg_lsn != last || header.prev_volume_lsn < last {
            return Err(BatchError::BrokenLink(header.lsn));
        }
        let run = self.lsn_runs.last_mut().expect("a summary has at least one run");
        if header.lsn == last.next() {
            // No record can lie between two consecutive LSNs, so this record extends the run.
            run.last = header.lsn;
        } else {
            self.push_run(header);
        }
        self.add_record(header);
        Ok(())
    }

    fn push_run(&mut self, header: &RecordHeader) {
        self.lsn_runs.push(LsnRun {
            prev_volume_lsn: header.prev_volume_lsn,
            first: header.lsn,
            last: header.lsn,
        });
    }

    #[inline]
    fn add_record(&mut self, header: &RecordHeader) {
        if header.flags.is_cpl() {
            self.cpls.push(header.lsn);
        }
        self.last_lsn = header.lsn;
        self.record_count += 1;
    }

    /// The protection group of every record in the batch.
    pub fn pg(&self) -> PgId {
        self.pg
    }

    /// The LSN of the record that precedes the batch's first record in the protection group.
    pub fn prev_pg_lsn(&self) -> Lsn {
        self.prev_pg_lsn
    }

    /// The LSN of the first record.
    pub fn first_lsn(&self) -> Lsn {
        self.first_lsn
    }

    /// The LSN of the last record.
    pub fn last_lsn(&self) -> Lsn {
        self.last_lsn
    }

    /// The records as runs of consecutive LSNs, in ascending order. There is at least one run.
    pub fn runs(&self) -> &[LsnRun] {
        &self.lsn_runs
    }

    /// The LSNs of the records that end a mini-transaction, in ascending order.
    pub fn cpls(&self) -> &[Lsn] {
        &self.cpls
    }

    /// The number of records, at least one.
    pub fn record_count(&self) -> u32 {
        self.record_count
    }

    /// The last record of the batch at or below `lsn`.
    #[inline]
    pub fn last_lsn_at_or_below(&self, lsn: Lsn) -> Option<Lsn> {
        if lsn >= self.last_lsn {
            return Some(self.last_lsn);
        }
        if lsn < self.first_lsn {
            return None;
        }
        let at = self.lsn_runs.partition_point(|r| r.first <= lsn);
        Some(self.lsn_runs[at.checked_sub(1)?].last.min(lsn))
    }
}

/// Consecutive encoded records of one protection group. Clones share the bytes and the summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch(Arc<BatchContents>);

/// The shared contents of a [`RecordBatch`]. The summary has its own reference count, because segments retain it longer
/// than the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BatchContents {
    bytes: SharedBytes,
    summary: Arc<BatchSummary>,
    compressed_blocks: Option<SharedBytes>,
}

impl RecordBatch {
    fn new(bytes: SharedBytes, summary: Arc<BatchSummary>) -> RecordBatch {
        RecordBatch(Arc::new(BatchContents { bytes, summary, compressed_blocks: None }))
    }

    /// Parses a batch from untrusted bytes. Decodes every record, and checks that each links to the previous one in the
    /// protection group.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid batch.
    pub fn parse(bytes: SharedBytes) -> Result<RecordBatch, BatchError> {
        if bytes.len() > MAX_BATCH_BYTES {
            return Err(BatchError::TooLong(bytes.len()));
        }
        let mut summary: Option<BatchSummary> = None;
        for record in records(&bytes) {
            let record = record?;
            match &mut summary {
                None => summary = Some(BatchSummary::from_first_record(record.header())),
                Some(summary) => summary.push(record.header())?,
            }
        }
        let summary = Arc::new(summary.ok_or(BatchError::Empty)?);
        Ok(RecordBatch::new(bytes, summary))
    }

    /// The encoded records, concatenated.
    #[inline]
    pub fn bytes(&self) -> &SharedBytes {
        &self.0.bytes
    }

    /// Attaches the compressed blocks that the batch was decompressed from, so that a node's log can store them
    /// unchanged.
    pub fn with_compressed_blocks(mut self, blocks: SharedBytes) -> RecordBatch {
        Arc::make_mut(&mut self.0).compressed_blocks = Some(blocks);
        self
    }

    /// The batch in compressed form, if it was attached with [`RecordBatch::with_compressed_blocks`].
    #[inline]
    pub fn compressed_blocks(&self) -> Option<&SharedBytes> {
        self.0.compressed_blocks.as_ref()
    }

    /// Whether both batches refer to the same bytes in memory, as copies of a batch within one process do.
    #[inline]
    pub fn shares_bytes_with(&self, other: &RecordBatch) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || core::ptr::eq(self.0.bytes.as_slice(), other.0.bytes.as_slice())
    }

    /// The summary of the batch's records.
    #[inline]
    pub fn summary(&self) -> &Arc<BatchSummary> {
        &self.0.summary
    }

    /// The part of the batch in `(after, upto]`, or `None` if no record is in that range. It shares the bytes, and only
    /// scans the records if some are cut off.
    pub fn slice(&self, after: Lsn, upto: Lsn) -> Option<RecordBatch> {
        if after < self.0.summary.first_lsn() && upto >= self.0.summary.last_lsn() {
            return Some(self.clone());
        }
        let mut summary: Option<BatchSummary> = None;
        let (mut start, mut end) = (0, 0);
        let mut rest = records(&self.0.bytes);
        while let Some(record) = rest.next() {
            let record = record.expect("a batch was decoded or encoded here, so its records decode");
            let record_end = self.0.bytes.len() - rest.rest().len();
            if record.lsn() > upto {
                break;
            }
            if record.lsn() > after {
                match &mut summary {
                    None => {
                        start = record_end - record.bytes().len();
                        summary = Some(BatchSummary::from_first_record(record.header()));
                    }
                    Some(summary) => {
                        summary.push(record.header()).expect("a part of a linked batch is linked");
                    }
                }
                end = record_end;
            }
        }
        let summary = Arc::new(summary?);
        Some(RecordBatch::new(self.0.bytes.slice(start..end), summary))
    }
}

/// Builds a batch record by record.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    bytes: Vec<u8>,
    summary: Option<BatchSummary>,
}

impl BatchBuilder {
    /// Creates a builder with space for `capacity` bytes of records.
    pub fn with_capacity(capacity: usize) -> BatchBuilder {
        BatchBuilder { bytes: Vec::with_capacity(capacity), summary: None }
    }

    /// Appends a record made of a header and encoded operations.
    ///
    /// # Panics
    /// Panics if the record does not link to the previous one, which means that the writer's ordering is broken.
    pub fn push(&mut self, header: &RecordHeader, ops: &[u8]) {
        encode_record(header, ops, &mut self.bytes);
        match &mut self.summary {
            None => self.summary = Some(BatchSummary::from_first_record(header)),
            Some(summary) => summary.push(header).expect("the writer's records follow each other"),
        }
    }

    /// How many bytes of records have been appended.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether no record has been appended.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.summary.is_none()
    }

    /// Returns the batch, or `None` if no record was appended. The builder is left empty.
    pub fn take(&mut self) -> Option<RecordBatch> {
        let summary = Arc::new(self.summary.take()?);
        Some(RecordBatch::new(SharedBytes::from(core::mem::take(&mut self.bytes)), summary))
    }
}
