//! Precompression: an embedded shard (one in the writer's process) compresses the next records of a bulk load while the
//! device writes the previous ones.
//!
//! The writer's messages are only fetched and compressed here. The segments receive them, in order, in the write loop's
//! next iteration.

use std::future::{pending, poll_fn};
use std::pin::pin;

use futures_util::future::{Either, select};
use redoubt_io::Storage;
use redoubt_protocol::{Message, RecordBatch};

use super::{RESERVED_CHUNKS, Shard};
use crate::inbox::WriteLoopMessages;
use crate::log::compression::split_batch_into_blocks;
use crate::log::error::LogError;
use crate::log::ring::WriteGroup;
use crate::signal::yield_now;

/// A write with this many compressed blocks is assumed to be part of a bulk load. Smaller writes are ordinary commits,
/// which are better left to accumulate in one batch.
const MIN_BULK_LOAD_BLOCKS: usize = 4;
/// The number of blocks compressed before yielding to check for I/O completion.
const BLOCKS_PER_YIELD: usize = 8;

impl<S: Storage> Shard<S> {
    /// Whether to fetch and compress the next records while this write is in progress. False over a network, where the
    /// writer compresses the records. Also false when the log is nearly full. Records are then fetched as late as
    /// possible, because they come with a newer VDL, which lets space be freed (rule 7 in this crate's README).
    #[inline]
    pub(super) fn should_precompress(&self, groups: &[WriteGroup]) -> bool {
        groups.len() >= MIN_BULK_LOAD_BLOCKS
            && self.nodes.len() > 1
            && groups.iter().filter(|group| group.compressed.is_some()).count() >= MIN_BULK_LOAD_BLOCKS
            && self.log.available_chunk_count() > RESERVED_CHUNKS + 1
            && !self.disk_space.is_low()
            && !self.log.is_device_full()
    }

    /// Returns how many more bytes of records the shard may fetch from writers for its next log write, given those
    /// already in `next`.
    #[inline]
    pub(super) fn remaining_record_fetch_bytes(&self, next: &WriteLoopMessages) -> usize {
        self.max_write_bytes()
            .saturating_sub(record_batches_in(&next.messages).map(|batch| batch.bytes().len()).sum())
    }

    /// Appends to the log. Messages that arrive during the write are added to `next`, and their records are compressed
    /// in advance.
    pub(super) async fn append_and_precompress(
        &self,
        groups: &[WriteGroup],
        next: &mut WriteLoopMessages,
    ) -> Result<usize, LogError> {
        let (append, packing) = (pin!(self.log.append(groups)), pin!(self.precompress(next)));
        let Either::Left((appended, _)) = select(append, packing).await;
        appended
    }

    async fn precompress(&self, next: &mut WriteLoopMessages) -> ! {
        // Yield twice, because the event loop submits the write only after every second poll.
        yield_now().await;
        yield_now().await;
        loop {
            let (known, max_bytes) = (next.messages.len(), self.remaining_record_fetch_bytes(next));
            if max_bytes == 0
                || !poll_fn(|context| self.handle.poll_write_messages(context, max_bytes, next)).await
            {
                pending::<!>().await;
            }
            // Wake the write loop, so that it does not wait for what was just taken from the inbox, even if that was
            // only a tick.
            self.writes.wake();
            if next.messages.len() == known {
                pending::<!>().await;
            }
            let mut distinct: Vec<_> = record_batches_in(&next.messages[known..]).collect();
            distinct.dedup_by(|a, b| a.shares_bytes_with(b));
            for (count, (body, _)) in (1_usize..).zip(distinct.into_iter().flat_map(split_batch_into_blocks))
            {
                self.writes.pending_writes.borrow_mut().compressor.precompress(body);
                if count.is_multiple_of(BLOCKS_PER_YIELD) {
                    yield_now().await;
                }
            }
            yield_now().await;
        }
    }
}

fn record_batches_in(messages: &[Message]) -> impl Iterator<Item = &RecordBatch> {
    messages.iter().filter_map(|message| match message {
        Message::Append(append) => append.batch.as_ref(),
        _ => None,
    })
}
