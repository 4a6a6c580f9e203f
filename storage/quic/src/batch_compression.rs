//! Compression of large record batches for sending. A compressed batch has the same block format that the nodes store
//! in their logs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use redoubt_node::log::compression::{MIN_BYTES_TO_COMPRESS, decompress_batch};
use redoubt_page::Lsn;
use redoubt_protocol::{
    Append, BatchSummary, CompressedAppend, DecodeError, Message, NodeId, RecordBatch, SharedBytes,
};

/// The size of the cache of compressed batches. A batch is cached so that it need not be compressed again when it is
/// later sent to another segment.
const CACHE_BYTES: usize = 16 << 20;
/// The upper size limit of the cache of compressed record batches. The cache grows beyond [`CACHE_BYTES`] only while
/// the writer may still need to send its oldest batch. For a segment that lags by more than this, batches are
/// compressed again.
const MAX_CACHE_BYTES: usize = 64 << 20;
/// The bytes of records that may be queued for each compressor, counting every copy: a batch of the usual maximum size
/// for six segments. Without a limit, compressed batches would pile up behind one whose thread is slow.
const MAX_WAITING_BYTES_PER_COMPRESSOR: usize = 3 << 20;

/// A queue that keeps outgoing messages in order while their record batches are compressed. Each batch is compressed
/// once for all segments. The callers do the compression, without holding a lock, and may finish in any order.
#[derive(Default)]
pub(crate) struct CompressionQueue {
    /// The queued messages, starting with the first one whose batch is not compressed yet.
    waiting_messages: VecDeque<(NodeId, Message)>,
    /// The bytes of records in `waiting_messages`.
    waiting_bytes: usize,
    /// The batches that those messages wait for, and that no thread has taken yet.
    unstarted_batches: VecDeque<RecordBatch>,
    /// The cache keys of the batches that threads are compressing.
    started_batches: Vec<(Lsn, Lsn)>,
    /// The compressed batches, keyed by their first and last LSN. The key is unique because no LSN is reused.
    cache: BTreeMap<(Lsn, Lsn), (SharedBytes, Weak<BatchSummary>)>,
    cached_bytes: usize,
}

impl CompressionQueue {
    /// Returns the message in the form to send, or queues it and returns `None` if it must wait for a batch to be
    /// compressed.
    pub(crate) fn push(&mut self, node: NodeId, message: Message) -> Option<Message> {
        let message = self.with_cached_compressed_blocks(message);
        if self.waiting_messages.is_empty() && batch_to_compress(&message).is_none() {
            return Some(message);
        }
        if let Some(batch) = batch_to_compress(&message)
            && !self.started_batches.contains(&cache_key(batch))
            && self.unstarted_batches.iter().all(|other| cache_key(other) != cache_key(batch))
        {
            self.unstarted_batches.push_back(batch.clone());
        }
        self.waiting_bytes += record_bytes(&message);
        self.waiting_messages.push_back((node, message));
        None
    }

    /// Removes and returns the next message that is ready to send.
    pub(crate) fn pop(&mut self) -> Option<(NodeId, Message)> {
        let ready =
            self.waiting_messages.pop_front_if(|(_, message)| batch_to_compress(message).is_none())?;
        self.waiting_bytes -= record_bytes(&ready.1);
        Some(ready)
    }

    /// Whether this many compressors could use a further batch.
    pub(crate) fn has_room(&self, compressor_count: usize) -> bool {
        self.unstarted_batches.len() + self.started_batches.len() < compressor_count
            && self.waiting_bytes < compressor_count * MAX_WAITING_BYTES_PER_COMPRESSOR
    }

    /// Returns the batch that `start_next_batch` would take.
    pub(crate) fn next_batch(&self) -> Option<&RecordBatch> {
        self.unstarted_batches.front()
    }

    /// Takes the oldest batch that no thread is compressing. The caller must pass it to `on_compressed`.
    pub(crate) fn start_next_batch(&mut self) -> Option<RecordBatch> {
        self.unstarted_batches.pop_front().inspect(|batch| self.started_batches.push(cache_key(batch)))
    }

    pub(crate) fn on_compressed(&mut self, batch: &RecordBatch, blocks: SharedBytes) {
        self.started_batches.retain(|key| *key != cache_key(batch));
        while let Some(oldest) = self.cache.first_entry()
            && self.cached_bytes
                > if oldest.get().1.strong_count() > 0 { MAX_CACHE_BYTES } else { CACHE_BYTES }
        {
            self.cached_bytes -= oldest.remove().0.len();
        }
        self.cached_bytes += blocks.len();
        let replaced = self.cache.insert(cache_key(batch), (blocks, Arc::downgrade(batch.summary())));
        self.cached_bytes -= replaced.map_or(0, |(blocks, _)| blocks.len());
        let waiting = std::mem::take(&mut self.waiting_messages).into_iter();
        self.waiting_messages =
            waiting.map(|(node, message)| (node, self.with_cached_compressed_blocks(message))).collect();
        self.waiting_bytes = self.waiting_messages.iter().map(|(_, message)| record_bytes(message)).sum();
    }

    fn with_cached_compressed_blocks(&self, message: Message) -> Message {
        match (batch_to_compress(&message).and_then(|batch| self.cache.get(&cache_key(batch))), message) {
            (Some((blocks, _)), Message::Append(append)) => {
                let header = Append { batch: None, ..append };
                Message::CompressedAppend(Box::new(CompressedAppend {
                    header,
                    compressed_blocks: blocks.clone(),
                }))
            }
            (_, message) => message,
        }
    }
}

pub(crate) fn decompress_append(message: Message) -> Result<Message, DecodeError> {
    let Message::CompressedAppend(packed) = message else { return Ok(message) };
    let damaged =
        DecodeError::OutOfRange { field: "packed records", value: packed.compressed_blocks.len() as u64 };
    Ok(Message::Append(Append {
        batch: Some(decompress_batch(packed.compressed_blocks).ok_or(damaged)?),
        ..packed.header
    }))
}

/// The size of the records that a writer's message carries, as they are sent.
pub(crate) fn record_bytes(message: &Message) -> usize {
    match message {
        Message::Append(append) => append.batch.as_ref().map_or(0, |batch| batch.bytes().len()),
        Message::CompressedAppend(append) => append.compressed_blocks.len(),
        _ => 0,
    }
}

fn batch_to_compress(message: &Message) -> Option<&RecordBatch> {
    let Message::Append(append) = message else { return None };
    append.batch.as_ref().filter(|batch| batch.bytes().len() >= MIN_BYTES_TO_COMPRESS)
}

fn cache_key(batch: &RecordBatch) -> (Lsn, Lsn) {
    (batch.summary().first_lsn(), batch.summary().last_lsn())
}

#[cfg(test)]
mod tests {
    use redoubt_node::log::compression::BlockCompressor;
    use redoubt_page::{
        MembershipEpoch, Op, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader, VolumeEpoch,
    };
    use redoubt_protocol::{Address, BatchBuilder, Epochs, SegmentId};

    use super::*;

    fn batch(first: u64, count: u64) -> RecordBatch {
        let (mut ops, mut batch) = (OpsBuf::default(), BatchBuilder::default());
        ops.push(&Op::Initialise { kind: PageKind::new(1), special: &[] });
        for lsn in first..first + count {
            let header = RecordHeader {
                lsn: Lsn::new(lsn),
                page_id: PageId::new(lsn),
                pg: PgId::new(0),
                prev_pg_lsn: Lsn::new(lsn - 1),
                prev_page_lsn: Lsn::ZERO,
                prev_volume_lsn: Lsn::new(lsn - 1),
                flags: RecordFlags::CPL,
            };
            batch.push(&header, ops.as_bytes());
        }
        batch.take().expect("a record was pushed")
    }

    fn append_message(batch: &RecordBatch) -> Message {
        Message::Append(Append {
            to: Address { pg: PgId::new(0), segment: SegmentId::new(1) },
            epochs: Epochs { volume: VolumeEpoch::new(1), membership: MembershipEpoch::new(1) },
            vdl: Lsn::ZERO,
            pg_tail: Lsn::ZERO,
            read_floor: Lsn::ZERO,
            batch: Some(batch.clone()),
        })
    }

    #[test]
    fn messages_keep_their_order_and_a_batch_is_compressed_once() {
        let (mut packing, node) = (CompressionQueue::default(), NodeId::new(1));
        let (long, short, second) = (batch(1, 2000), batch(2001, 1), batch(2002, 2000));
        assert_eq!(packing.push(node, append_message(&short)), Some(append_message(&short)));
        let sent = [&long, &short, &second, &long, &second];
        sent.iter().for_each(|batch| assert_eq!(packing.push(node, append_message(batch)), None));
        assert_eq!(packing.pop(), None);
        let (mut packed, mut received) = (0, Vec::new());
        while let Some(batch) = packing.start_next_batch() {
            packing.on_compressed(&batch, BlockCompressor::default().compress_batch(&batch));
            packed += 1;
            while let Some((_, message)) = packing.pop() {
                let Ok(Message::Append(append)) = decompress_append(message) else {
                    panic!("an append was sent")
                };
                received.extend(append.batch.map(|batch| batch.bytes().clone()));
            }
        }
        assert_eq!((packed, received), (2, sent.map(|batch| batch.bytes().clone()).to_vec()));
        assert!(matches!(packing.push(node, append_message(&long)), Some(Message::CompressedAppend(_))));
    }

    #[test]
    fn batches_are_compressed_at_the_same_time_and_leave_in_order() {
        let (mut packing, node) = (CompressionQueue::default(), NodeId::new(1));
        let batches = [batch(1, 2000), batch(2001, 2000), batch(4001, 2000)];
        let mut started = Vec::new();
        for batch in &batches {
            assert!(packing.has_room(3));
            packing.push(node, append_message(batch));
            started.extend(packing.start_next_batch());
            packing.push(node, append_message(batch));
        }
        assert!(started.len() == 3 && packing.next_batch().is_none() && !packing.has_room(3));
        let mut finish = |at: usize| {
            packing.on_compressed(&started[at], vec![at as u8].into());
            let blocks = |(_, message)| match message {
                Message::CompressedAppend(append) => append.compressed_blocks[0],
                other => panic!("not compressed: {other:?}"),
            };
            Vec::from_iter(std::iter::from_fn(|| packing.pop()).map(blocks))
        };
        assert_eq!([finish(1), finish(0), finish(2)], [vec![], vec![0, 0, 1, 1], vec![2, 2]]);
        assert!(packing.has_room(1) && packing.waiting_bytes == 0);
    }

    #[test]
    fn compressed_batches_do_not_pile_up_behind_a_slow_one() {
        let (mut packing, node) = (CompressionQueue::default(), NodeId::new(1));
        let (slow, fast) = (batch(1, 2000), batch(2001, 2000));
        [&slow, &fast].into_iter().for_each(|batch| _ = packing.push(node, append_message(batch)));
        while packing.start_next_batch().is_some() {}
        packing.on_compressed(&fast, vec![0; MAX_WAITING_BYTES_PER_COMPRESSOR].into());
        assert!(packing.has_room(2));
        packing.push(node, append_message(&fast));
        assert!(!packing.has_room(2));
    }

    #[test]
    fn cache_is_larger_while_the_writer_holds_the_batches() {
        let (mut packing, blocks) = (CompressionQueue::default(), SharedBytes::from(vec![0; 1 << 20]));
        let held: Vec<_> = (1..100).map(|lsn| batch(lsn, 1)).collect();
        held.iter().for_each(|batch| packing.on_compressed(batch, blocks.clone()));
        assert_eq!(packing.cached_bytes, MAX_CACHE_BYTES + blocks.len());
        drop(held);
        packing.on_compressed(&batch(100, 1), blocks.clone());
        assert_eq!(packing.cached_bytes, CACHE_BYTES + blocks.len());
    }
}
