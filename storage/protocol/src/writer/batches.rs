//! The writer's batches before they are encoded.
//!
//! The state machine needs only the LSNs and the length of a batch, so it keeps each record as a header and a shared
//! reference to its operations. A driver that locks the state machine can therefore encode outside that lock.

use core::fmt;
use core::ops::Deref;

use ::bytes::Bytes;
use redoubt_page::MAX_RECORD_BYTES;

use super::*;
use crate::batch::{BatchBuilder, RecordBatch};

/// How many more records than the previous batch a batch can take without a reallocation.
const SPARE_RECORDS: usize = 2;

/// A batch that is encoded at the latest when it is first dereferenced. Its clones share the result.
pub type LazyBatch = Arc<dyn Deref<Target = RecordBatch> + Send + Sync>;

/// Turns a complete batch into a [`LazyBatch`]. See [`WriterCore::defer_encoding`].
pub type DeferEncodingFn = fn(UnencodedBatch) -> LazyBatch;

/// The [`DeferEncodingFn`] of a driver that has no lock.
pub(super) fn encode_now(batch: UnencodedBatch) -> LazyBatch {
    Arc::new(alloc::boxed::Box::new(batch.encode()))
}

/// Consecutive records of one protection group that have their LSNs and links. There is at least one.
#[derive(Debug)]
pub struct UnencodedBatch(OpenBatch);

impl UnencodedBatch {
    /// Encodes the records.
    pub fn encode(self) -> RecordBatch {
        let mut builder = BatchBuilder::with_capacity(self.0.len_bytes);
        self.0.records.iter().for_each(|(header, ops)| builder.push(header, ops));
        builder.take().expect("a closed batch has a record")
    }
}

/// The batch that a protection group is filling.
#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    records: Vec<(RecordHeader, Bytes)>,
    len_bytes: usize,
}

impl OpenBatch {
    /// Adds a record whose encoding takes `len_bytes`.
    #[inline]
    pub(super) fn push(&mut self, header: RecordHeader, ops: Bytes, len_bytes: usize) {
        // Encoding would panic too, but on a thread that did not make the record.
        assert!(
            !ops.is_empty() && len_bytes <= MAX_RECORD_BYTES && header.prev_page_lsn < header.lsn,
            "a record of {len_bytes} bytes cannot be encoded: {header:?}"
        );
        self.records.push((header, ops));
        self.len_bytes += len_bytes;
    }

    /// The length that the records will have when they are encoded.
    #[inline]
    pub(super) fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the batch, or `None` if it has no record, and starts the next one.
    pub(super) fn close(&mut self, defer: DeferEncodingFn) -> Option<ClosedBatch> {
        let (prev_pg_lsn, last_lsn) = (self.records.first()?.0.prev_pg_lsn, self.records.last()?.0.lsn);
        let next = Self { records: Vec::with_capacity(self.records.len() + SPARE_RECORDS), len_bytes: 0 };
        let full = core::mem::replace(self, next);
        Some(ClosedBatch {
            prev_pg_lsn,
            last_lsn,
            len_bytes: full.len_bytes,
            records: defer(UnencodedBatch(full)),
        })
    }
}

/// A batch that takes no more records.
#[derive(Clone)]
pub(super) struct ClosedBatch {
    pub(super) prev_pg_lsn: Lsn,
    pub(super) last_lsn: Lsn,
    pub(super) len_bytes: usize,
    records: LazyBatch,
}

impl fmt::Debug for ClosedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes in ({}, {}]", self.len_bytes, self.prev_pg_lsn, self.last_lsn)
    }
}

/// A message from the writer whose records, if it has any, may not be encoded yet.
#[derive(Debug)]
pub struct OutgoingMessage {
    message: Message,
    batch: Option<ClosedBatch>,
}

impl OutgoingMessage {
    pub(super) fn without_records(message: Message) -> Self {
        Self { message, batch: None }
    }

    pub(super) fn append(header: Append, batch: Option<ClosedBatch>) -> Self {
        Self { message: Message::Append(header), batch }
    }

    /// The encoded length of the message's records.
    #[inline]
    pub fn record_bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, |batch| batch.len_bytes)
    }

    /// Returns the complete message. The first message of a batch to get here encodes it for all segments.
    #[inline]
    pub fn finish(mut self) -> Message {
        if let (Message::Append(append), Some(batch)) = (&mut self.message, &self.batch) {
            append.batch = Some(RecordBatch::clone(&batch.records));
        }
        self.message
    }
}
