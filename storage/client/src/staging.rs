//! Copies a mini-transaction's records before they have LSNs, so that no byte of them is touched under the volume's
//! lock. The batches and the log tail share the copy.

use std::cell::RefCell;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::StagedRecord;

use crate::volume::PendingRecord;

/// The size of the buffer that a thread's small mini-transactions share.
const THREAD_BUFFER_BYTES: usize = 16 << 10;
/// A longer mini-transaction gets a buffer of its own, so that at most this much of a shared one is wasted.
const MAX_SHARING_BYTES: usize = THREAD_BUFFER_BYTES / 4;
/// What precedes a record's operations: its page, the page's LSN, and the length of the operations.
const PREFIX_BYTES: usize = 8 + 8 + 4;

thread_local! {
    /// The unused rest of this thread's buffer.
    static THREAD_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// An immutable copy of a mini-transaction's records. Clones share the bytes. Iterating over it copies nothing.
#[derive(Clone)]
pub(crate) struct StagedMtr {
    bytes: Bytes,
    record_count: usize,
}

impl StagedMtr {
    pub(crate) fn copy_of(records: &[PendingRecord]) -> Self {
        let len_bytes = records.iter().map(|record| PREFIX_BYTES + record.ops.len_bytes()).sum();
        let copy_into = |buffer: &mut BytesMut| {
            for record in records {
                let mut prefix = [0; PREFIX_BYTES];
                let mut rest = &mut prefix[..];
                rest.put_u64_le(record.page.get());
                rest.put_u64_le(record.prev_page_lsn.get());
                rest.put_u32_le(record.ops.len_bytes() as u32);
                buffer.extend_from_slice(&prefix);
                buffer.extend_from_slice(record.ops.as_bytes());
            }
            Self { bytes: buffer.split().freeze(), record_count: records.len() }
        };
        if len_bytes > MAX_SHARING_BYTES {
            return copy_into(&mut BytesMut::with_capacity(len_bytes));
        }
        THREAD_BUFFER.with_borrow_mut(|buffer| {
            if !buffer.try_reclaim(len_bytes) {
                *buffer = BytesMut::with_capacity(THREAD_BUFFER_BYTES);
            }
            copy_into(buffer)
        })
    }

    /// The size of the copy, which is about that of the encoded records.
    pub(crate) fn len_bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl Iterator for StagedMtr {
    type Item = StagedRecord;

    #[inline]
    fn next(&mut self) -> Option<StagedRecord> {
        self.record_count = self.record_count.checked_sub(1)?;
        let mut prefix = &self.bytes[..PREFIX_BYTES];
        let (page, prev_page_lsn) = (PageId::new(prefix.get_u64_le()), Lsn::new(prefix.get_u64_le()));
        let ops_bytes = prefix.get_u32_le() as usize;
        self.bytes.advance(PREFIX_BYTES);
        Some(StagedRecord { page, prev_page_lsn, ops: self.bytes.split_to(ops_bytes) })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.record_count, Some(self.record_count))
    }
}

impl ExactSizeIterator for StagedMtr {}
