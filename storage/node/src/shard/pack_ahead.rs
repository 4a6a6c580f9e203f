//! An embedded shard compresses the next records of a bulk load while the device writes the previous ones.
//!
//! The messages are only fetched and compressed here. The segments receive them, in order, in the write loop's next
//! iteration.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::pin;

use futures_util::future::{Either, select};
use redoubt_io::Storage;
use redoubt_protocol::{Message, RecordBatch};

use super::{RESERVED_CHUNKS, Shard};
use crate::inbox::Changes;
use crate::log::error::LogError;
use crate::log::packing::split;
use crate::log::ring::Group;
use crate::signal::step_back;

/// A write with this many compressed blocks is assumed to be part of a bulk load. Ordinary commits are better left to
/// accumulate in one batch.
const LOAD_BLOCKS: usize = 4;
/// The number of blocks compressed before yielding to check for I/O completion.
const BLOCKS_PER_TURN: usize = 8;

impl<S: Storage> Shard<S> {
    /// Whether to compress the next records during this write. Not over a network, where the writer compresses them,
    /// and not when the log is nearly full, because each fetch then needs the newest positions (rule 7).
    #[inline]
    pub(super) fn should_pack_ahead(&self, groups: &[Group]) -> bool {
        groups.len() >= LOAD_BLOCKS
            && self.nodes.len() > 1
            && groups.iter().filter(|group| group.packed.is_some()).count() >= LOAD_BLOCKS
            && self.log.chunks_left() > RESERVED_CHUNKS + 1
            && !self.reclaim.is_disk_low.get()
            && !self.log.is_device_full()
    }

    /// How many more bytes of records may be fetched for the next write.
    #[inline]
    pub(super) fn bytes_left_to_load(&self, next: &Changes) -> usize {
        self.load_bytes().saturating_sub(batches(&next.messages).map(|batch| batch.bytes().len()).sum())
    }

    /// Appends to the log. Messages that arrive meanwhile are added to `next`, and their records are compressed.
    pub(super) async fn append_and_pack_ahead(
        &self,
        groups: &[Group],
        next: &mut Changes,
    ) -> Result<usize, LogError> {
        let (append, packing) = (pin!(self.log.append(groups)), pin!(self.pack_ahead(next)));
        let Either::Left((appended, _)) = select(append, packing).await;
        appended
    }

    async fn pack_ahead(&self, next: &mut Changes) -> Infallible {
        // Yield twice, because the event loop submits the write only after every second poll.
        step_back().await;
        step_back().await;
        loop {
            let (known, max_bytes) = (next.messages.len(), self.bytes_left_to_load(next));
            if max_bytes == 0 || !poll_fn(|context| self.handle.poll_changes(context, max_bytes, next)).await
            {
                return pending().await;
            }
            // Wake the write loop, so that it does not wait for what was just taken from the inbox, even if that was
            // only a tick.
            self.write_wanted.set();
            if next.messages.len() == known {
                return pending().await;
            }
            let mut distinct: Vec<_> = batches(&next.messages[known..]).collect();
            distinct.dedup_by(|a, b| a.shares_bytes_with(b));
            for (count, (body, _)) in (1_usize..).zip(distinct.into_iter().flat_map(split)) {
                self.pending.borrow_mut().packer.pack_ahead(body);
                if count.is_multiple_of(BLOCKS_PER_TURN) {
                    step_back().await;
                }
            }
            step_back().await;
        }
    }
}

fn batches(messages: &[Message]) -> impl Iterator<Item = &RecordBatch> {
    messages.iter().filter_map(|message| match message {
        Message::Append(append) => append.batch.as_ref(),
        _ => None,
    })
}
