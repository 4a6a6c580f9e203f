//! A shard's log: a ring of fixed-size files, called chunks. All storage nodes that share the shard write to it.
//!
//! One task appends, and any number read. Everything appended in one call goes to the device in one write and one
//! flush, whichever nodes and segments it belongs to. Each chunk is a separate preallocated file, so that the log can
//! grow while it is being written.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use redoubt_crypto::Cipher;
use redoubt_io::{IoBuf, IoBufPool, LogDevice, Storage};
use redoubt_page::{PageId, PgId};
use redoubt_protocol::{LogPositions, NodeId, SegmentId, SharedBytes};

use super::active::ActiveIndex;
use super::block::{BlockHeader, BlockKind, HEADER_BYTES, MAX_NODES_PER_LOG};
use super::block_cache::LogBlockCache;
use super::entry::{CopyHolderSet, IndexEntry};
use super::error::LogError;
use super::layout::WriteLayout;
use super::lookup::BlockCopy;
use super::position::{LogEnd, LogGeneration, LogId, LogPosition};
use super::sealed::{Footer, SealedIndex, build, max_index_bytes};
use super::state_block::state_write_groups;
use super::tail_cache::TailCache;
use crate::time_slice::yield_if_time_slice_used;

/// The maximum payload of a log block, unless a single record is longer. This bounds how much a node can lose to one
/// damaged sector, and how much must be read to get one record.
pub const MAX_BLOCK_PAYLOAD_BYTES: usize = 16 * 1024 - HEADER_BYTES;
/// The minimum size of a log chunk: enough for six copies of the longest record, the storage nodes' saved state, and
/// the chunk's index.
pub const MIN_CHUNK_BYTES: usize = 1024 * 1024;
/// How many log chunks are read concurrently by an operation that visits many of them. Concurrency helps because, on a
/// busy machine, each read has to wait in a queue.
pub const CONCURRENT_CHUNK_READS: usize = 8;
/// The maximum capacity that a reused vector keeps between writes.
pub(crate) const MAX_REUSED_VEC_CAPACITY: usize = 1024;

/// How many bytes of a log chunk's index are copied before yielding to the shard's other work.
pub(super) const INDEX_COPY_STEP_BYTES: usize = 64 << 10;

/// The parameters of a log. They never change after it is created, except for the size limit.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// The log's ID.
    pub log_id: LogId,
    /// The size of a log chunk in bytes, a multiple of 4096.
    pub chunk_bytes: usize,
    /// The number of chunks (fixed-size files) that the log may grow to, besides those that are set aside.
    pub max_chunks: u32,
    /// The nodes that share the log; at most `MAX_NODES_PER_LOG`.
    pub nodes: Vec<NodeId>,
    /// How many record blocks are cached after being read. See [`ShardOptions::cached_blocks`].
    ///
    /// [`ShardOptions::cached_blocks`]: crate::ShardOptions::cached_blocks
    pub max_cached_blocks: usize,
    /// The size of the cache of recently appended records.
    pub tail_cache_bytes: usize,
    /// The cipher for block payloads, if the log is encrypted.
    pub cipher: Option<Cipher>,
}

/// A unit to append to the log: either a batch of records or items of a node's state, together with the nodes that
/// store it.
#[derive(Clone, Debug)]
pub struct WriteGroup {
    /// The type of the payload of the log blocks to write.
    pub kind: BlockKind,
    /// The storage nodes that store a copy of this record batch or these node state items.
    pub storing_nodes: CopyHolderSet,
    /// The segment that the records belong to on each node, by the node's slot (index) in the log.
    pub segments: [SegmentId; MAX_NODES_PER_LOG],
    /// The protection group of the log records. Unused if the payload is not log records.
    pub pg: PgId,
    /// The VDL, read floor and other log positions that the writer sent with the records.
    pub positions: Option<LogPositions>,
    /// The encoded log records or node state items.
    pub body: SharedBytes,
    /// The compressed body, if it is stored compressed.
    pub compressed: Option<SharedBytes>,
    /// The number of log records in this write group's body.
    pub record_count: u32,
}

/// A chunk of the log: a fixed-size file that is filled once, and reused after its records have been coalesced.
#[derive(Debug)]
pub struct Chunk {
    /// The chunk's generation: its number in the order in which chunks were started.
    pub generation: LogGeneration,
    /// The number of the file that holds the chunk.
    pub file_number: u32,
    pub(super) index: RefCell<ChunkIndex>,
    /// The offset at which the log chunk's last block ends. Set once the chunk is full.
    pub(super) data_end: Cell<usize>,
    pub(super) blocks_per_node: Cell<[u32; MAX_NODES_PER_LOG]>,
    pub(super) is_seal_started: Cell<bool>,
    /// Whether the chunk is about to be retired, so that the slots no longer list it.
    pub(super) is_retiring: Cell<bool>,
}

/// A log chunk's index of records. It is in memory while the chunk fills, and on disk afterwards.
#[derive(Debug)]
pub enum ChunkIndex {
    /// The index is still in memory.
    Open(ActiveIndex),
    /// The log chunk's index has been written to disk, and only a summary of it is in memory.
    Sealed(SealedIndex),
}

/// The log's write position, and how much of the log before that position is durable.
#[derive(Debug, Default)]
pub(super) struct WriteCursor {
    pub end_offset: usize,
    /// A moving average of the size of recent writes, including those in earlier chunks.
    pub average_write_bytes: usize,
    /// The bytes appended since the log was opened, before compression and counting only one copy.
    pub appended_bytes: u64,
    pub flushed_position: LogPosition,
    pub blocks_per_node: [u32; MAX_NODES_PER_LOG],
    pub flushed_blocks_per_node: [u32; MAX_NODES_PER_LOG],
}

pub(super) struct ChunkRing<D> {
    /// The log chunks in use, oldest first. The last one is being written, unless no chunk has been started since the
    /// log was opened.
    pub chunks: VecDeque<Rc<Chunk>>,
    /// The chunks that have left the log, and whose files are not free yet because earlier reads still use them.
    pub retired_chunks: Vec<Rc<Chunk>>,
    /// The numbers of the files that are free for reuse.
    pub free_files: Vec<u32>,
    /// The files, by number.
    pub devices: BTreeMap<u32, Rc<D>>,
    /// The number of tasks that are currently creating a log chunk file.
    pub file_creation_count: usize,
    pub next_generation: LogGeneration,
    pub cursor: WriteCursor,
    /// Whether the newest log chunk was started or resumed since the log was opened. Only such a chunk can be appended to.
    pub is_writable: bool,
    pub has_failed: bool,
    /// Whether the last attempt to create a file failed for lack of space.
    pub(super) is_device_full: bool,
    /// How many chunks the log may have in addition to its configured size.
    pub(super) set_aside_chunk_count: usize,
}

/// The log of one shard.
pub struct Log<S: Storage> {
    pub(super) storage: Rc<S>,
    pub(super) config: LogConfig,
    pub(super) ring: RefCell<ChunkRing<S::Log>>,
    /// The pool of buffers in which writes are assembled.
    pub(super) buffers: IoBufPool,
    pub(super) layout: Cell<WriteLayout>,
    pub(super) tail_cache: RefCell<TailCache>,
    /// The cache of decoded index blocks.
    pub(super) index_cache: LogBlockCache<Vec<IndexEntry>>,
    /// The cache of log blocks that contain records. Each entry is one storage node's copy of a block.
    pub(super) block_cache: LogBlockCache<BlockCopy>,
}

/// Returns the name of a log chunk's file.
pub(crate) fn chunk_name(file_number: u32) -> String {
    format!("log/chunk-{file_number:05}")
}

impl<S: Storage> Log<S> {
    /// The nodes that share the log.
    pub fn nodes(&self) -> &[NodeId] {
        &self.config.nodes
    }

    /// Returns the log's parameters.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Returns the log's durable end. No write may be in progress.
    pub fn end(&self) -> LogEnd {
        let ring = self.ring.borrow();
        let ended =
            ring.chunks.back().filter(|chunk| !ring.is_writable && chunk.generation == ring.next_generation);
        LogEnd {
            generation: ring.next_generation,
            is_writable: ring.is_writable,
            blocks_per_node: ended
                .map_or(ring.cursor.flushed_blocks_per_node, |chunk| chunk.blocks_per_node.get()),
        }
    }

    /// Makes later chunks of a log that has just been opened have generations above `generation`, whose file may be
    /// gone.
    pub fn continue_after(&self, generation: LogGeneration) {
        let mut ring = self.ring.borrow_mut();
        ring.next_generation = ring.next_generation.max(generation);
    }

    /// Appends as many of the write groups (record batches or node state) as fit in the current log chunk, in order,
    /// with one write and one flush. Returns how many are now durable and indexed. Zero means that `begin_generation`
    /// must first start a new chunk.
    ///
    /// # Errors
    /// Any error is fatal for the log: it is then unknown what is durable, and nothing is retried.
    pub async fn append(&self, groups: &[WriteGroup]) -> Result<usize, LogError> {
        let mut layout = self.layout.take();
        let (count, at, buffer) = {
            let mut ring = self.ring.borrow_mut();
            if ring.has_failed {
                return Err(LogError::FailedEarlier);
            }
            let count = self.count_write_groups_that_fit(&ring, groups, &mut layout);
            if count == 0 {
                return Ok(0);
            }
            let at = ring.cursor.end_offset;
            (count, at, self.encode(&mut ring, groups, &layout))
        };
        self.write_and_flush(at, buffer).await?;
        let mut ring = self.ring.borrow_mut();
        let ring = &mut *ring;
        let chunk = ring.chunks.back().expect("a chunk is being written");
        let ChunkIndex::Open(index) = &mut *chunk.index.borrow_mut() else {
            panic!("the chunk being written has its index in memory");
        };
        for block in
            layout.blocks.iter().filter(|block| groups[block.write_groups.start].kind == BlockKind::Records)
        {
            let mut records_at = block.directory_range.len();
            for group in &groups[block.write_groups.clone()] {
                block.add_to_index(index, group.storing_nodes, &group.body, records_at);
                self.tail_cache.borrow_mut().add(
                    chunk.generation,
                    block.first_sector(),
                    records_at as u32,
                    group,
                );
                records_at += group.body.len();
            }
        }
        if groups.len() <= MAX_REUSED_VEC_CAPACITY {
            self.layout.set(layout);
        }
        Ok(count)
    }

    /// Returns how many of `groups` (batches of records, or parts of a node's state) fit in the current chunk, leaving
    /// room for its index. If any fit, `layout` is set to their layout.
    fn count_write_groups_that_fit(
        &self,
        ring: &ChunkRing<S::Log>,
        groups: &[WriteGroup],
        layout: &mut WriteLayout,
    ) -> usize {
        if !ring.is_writable {
            return 0;
        }
        let chunk = ring.chunks.back().expect("a chunk is being written");
        let ChunkIndex::Open(index) = &*chunk.index.borrow() else { return 0 };
        let mut fit = |count: &usize| {
            let records =
                groups[..*count].iter().map(|group| group.record_count as usize).filter(|count| *count > 0);
            let room = max_index_bytes(
                index.entry_count() + records.clone().sum::<usize>(),
                index.group_count() + records.count(),
            );
            layout.lay_out(&self.config, &groups[..*count], ring.cursor.end_offset);
            layout.end_offset + room <= self.config.chunk_bytes
        };
        if fit(&groups.len()) {
            return groups.len();
        }
        let count = Vec::from_iter(1..groups.len()).partition_point(fit);
        layout.lay_out(&self.config, &groups[..count], ring.cursor.end_offset);
        count
    }

    /// Encodes `groups` (record batches or state items) as log blocks according to their layout, and advances the log's
    /// write position.
    fn encode(&self, ring: &mut ChunkRing<S::Log>, groups: &[WriteGroup], layout: &WriteLayout) -> IoBuf {
        let chunk = ring.chunks.back().expect("a chunk is being written");
        let (chunk_at, generation, cursor) =
            (self.chunk_offset(chunk.file_number), chunk.generation, &mut ring.cursor);
        let mut buffer = self.buffers.take(layout.end_offset - cursor.end_offset);
        buffer.fill(0);
        for block in &layout.blocks {
            let (group, out) =
                (&groups[block.write_groups.start], &mut buffer[block.offset - cursor.end_offset..]);
            let mut header = BlockHeader {
                log_id: self.config.log_id,
                generation,
                offset: chunk_at + block.offset as u64,
                flushed_position: cursor.flushed_position,
                copy_layout: u64::from(block.stride.to_bits()) << 32 | u64::from(block.first_sector()),
                owning_nodes: group.storing_nodes,
                node: NodeId::default(),
                kind: group.kind,
                payload_bytes: block.payload_bytes as u32,
                sequence: 0,
                uncompressed_bytes: group.compressed.as_ref().map_or(0, |_| group.body.len() as u32),
                flushed_block_counts: cursor.flushed_blocks_per_node,
            };
            header.encode_common_fields(out);
            layout.put_payload(block, groups, &mut out[HEADER_BYTES..]);
            let stride = block.stride.bytes();
            for lane in 1..block.copy_count {
                out.copy_within(..HEADER_BYTES + block.payload_bytes, lane * stride);
            }
            let mut slots = group.storing_nodes.slots();
            for lane in 0..block.copy_count {
                // State and item blocks have a single holder, which is the same in all their lanes.
                if let Some(slot) = slots.next() {
                    (header.node, header.sequence) = (self.config.nodes[slot], cursor.blocks_per_node[slot]);
                    cursor.blocks_per_node[slot] += 1;
                }
                header.finalize_node_copy(self.config.cipher.as_ref(), &mut out[lane * stride..]);
                header.offset += stride as u64;
            }
            slots.for_each(|slot| cursor.blocks_per_node[slot] += 1);
        }
        ring.cursor.end_offset += buffer.len();
        let count = layout.blocks.last().map_or(0, |block| block.write_groups.end);
        let plain_bytes: usize = groups[..count].iter().map(|group| group.body.len()).sum();
        ring.cursor.appended_bytes += plain_bytes as u64;
        // Uncompressed bytes count too, so that the small, highly compressed writes of a bulk load still skip
        // zero-filling.
        ring.cursor.average_write_bytes =
            (ring.cursor.average_write_bytes * 15 + buffer.len().max(plain_bytes)) / 16;
        buffer
    }

    /// Writes at the given offset of the current chunk, flushes, and advances the flushed position.
    async fn write_and_flush(&self, at: usize, buffer: IoBuf) -> Result<(), LogError> {
        let (device, generation) = {
            let ring = self.ring.borrow();
            let chunk = ring.chunks.back().expect("a chunk is being written");
            (Rc::clone(&ring.devices[&chunk.file_number]), chunk.generation)
        };
        let flushed = device.write_at_and_flush(at as u64, buffer).await;
        let mut ring = self.ring.borrow_mut();
        if let Err(error) = flushed {
            ring.has_failed = true;
            return Err(LogError::WriteFailed(error));
        }
        let cursor = &mut ring.cursor;
        cursor.flushed_position = self.position(generation, cursor.end_offset);
        cursor.flushed_blocks_per_node = cursor.blocks_per_node;
        Ok(())
    }

    /// Starts writing to a free log chunk, which gets the next generation number. The chunk begins with the state of
    /// each storage node that shares this log. `states` holds each node's encoded state, in parts, in the log's node
    /// order.
    ///
    /// # Errors
    /// `Full` when no chunk is free and the log cannot grow. Otherwise as `append`.
    pub async fn begin_generation(&self, states: &[Vec<Vec<u8>>]) -> Result<(), LogError> {
        assert_eq!(states.len(), self.config.nodes.len(), "every node states where it stands");
        if self.ring.borrow().has_failed {
            return Err(LogError::FailedEarlier);
        }
        if self.ring.borrow().free_files.is_empty() {
            self.grow().await?;
        }
        let groups = {
            let ring = self.ring.borrow();
            let counts = if ring.is_writable {
                ring.cursor.blocks_per_node
            } else {
                self.newest_chunk_blocks_per_node(&ring)
            };
            state_write_groups(states, &counts)
        };
        let mut layout = WriteLayout::default();
        layout.lay_out(&self.config, &groups, 0);
        if layout.end_offset + max_index_bytes(0, 0) > self.config.chunk_bytes / 2 {
            return Err(LogError::ChunkTooSmall(layout.end_offset));
        }
        let buffer = {
            let mut ring = self.ring.borrow_mut();
            let ring = &mut *ring;
            if ring.is_writable {
                let full = ring.chunks.back().expect("a chunk is being written");
                full.data_end.set(ring.cursor.end_offset);
                full.blocks_per_node.set(ring.cursor.blocks_per_node);
            }
            let file_number = ring.free_files.pop().ok_or(LogError::Full)?;
            ring.next_generation = ring.next_generation.next();
            let index =
                ring.chunks.back().and_then(|full| full.empty_index_for_next_chunk()).unwrap_or_default();
            ring.chunks.push_back(Rc::new(Chunk {
                generation: ring.next_generation,
                file_number,
                index: RefCell::new(ChunkIndex::Open(index)),
                data_end: Cell::new(0),
                blocks_per_node: Cell::default(),
                is_seal_started: Cell::new(false),
                is_retiring: Cell::new(false),
            }));
            ring.is_writable = true;
            let WriteCursor { average_write_bytes, appended_bytes, .. } = ring.cursor;
            ring.cursor = WriteCursor {
                flushed_position: self.position(ring.next_generation, 0),
                average_write_bytes,
                appended_bytes,
                ..WriteCursor::default()
            };
            self.encode(ring, &groups, &layout)
        };
        self.write_and_flush(0, buffer).await
    }

    /// Returns how many log blocks each of the shard's storage nodes has in the newest log chunk.
    fn newest_chunk_blocks_per_node(&self, ring: &ChunkRing<S::Log>) -> [u32; MAX_NODES_PER_LOG] {
        ring.chunks.back().map_or([0; MAX_NODES_PER_LOG], |chunk| chunk.blocks_per_node.get())
    }

    /// Writes the index of the oldest full log chunk that has none on disk yet. Returns the pages that have many
    /// records in that chunk, with their record counts. Returns `None` if there is no such chunk.
    ///
    /// # Errors
    /// When the device fails. The index then stays in memory.
    pub async fn seal_oldest_chunk(&self) -> Result<Option<Vec<(PageId, u32)>>, LogError> {
        let Some(chunk) = self.next_chunk_to_seal() else { return Ok(None) };
        let footer = Footer {
            log_id: self.config.log_id,
            generation: chunk.generation,
            data_end: chunk.data_end.get() as u32,
            index_offset_bytes: 0,
            index_block_count: 0,
            summary_bytes: 0,
            blocks_per_node: chunk.blocks_per_node.get(),
        };
        let Some((entries, ranges)) = chunk.sort_active_index().await else { return Ok(Some(Vec::new())) };
        let built = build(entries, ranges, self.config.chunk_bytes, &footer).await;
        // After damage, a scan may find more entries than fit in the space left for the index. Such a chunk keeps its
        // index in memory until it is recycled.
        let Some(built) = built else { return Ok(Some(Vec::new())) };
        let device = self.device(&chunk);
        let at = (self.config.chunk_bytes - built.bytes.len()) as u64;
        let mut buffer = IoBuf::with_capacity(built.bytes.len());
        for part in built.bytes.chunks(INDEX_COPY_STEP_BYTES) {
            yield_if_time_slice_used().await;
            buffer.extend_from_slice(part);
        }
        device.write_at_and_flush(at, buffer).await.map_err(LogError::WriteFailed)?;
        *chunk.index.borrow_mut() = ChunkIndex::Sealed(built.index);
        Ok(Some(built.hot_pages))
    }

    fn next_chunk_to_seal(&self) -> Option<Rc<Chunk>> {
        let ring = self.ring.borrow();
        let full = ring.chunks.len() - usize::from(ring.is_writable);
        let chunk = ring.chunks.iter().take(full).find(|chunk| !chunk.is_seal_started.get())?;
        chunk.is_seal_started.set(true);
        Some(Rc::clone(chunk))
    }

    /// How many full chunks still have their index in memory.
    pub fn unsealed_chunk_count(&self) -> usize {
        let ring = self.ring.borrow();
        let full = ring.chunks.len() - usize::from(ring.is_writable);
        ring.chunks.iter().take(full).filter(|chunk| !chunk.is_sealed()).count()
    }

    /// Returns the full chunks, oldest first.
    pub fn full_chunks(&self) -> Vec<Rc<Chunk>> {
        let ring = self.ring.borrow();
        let full = ring.chunks.len() - usize::from(ring.is_writable);
        ring.chunks.iter().take(full).map(Rc::clone).collect()
    }

    /// Returns the number of log chunks that are full.
    pub fn full_chunk_count(&self) -> usize {
        let ring = self.ring.borrow();
        ring.chunks.len() - usize::from(ring.is_writable)
    }

    /// Returns the bytes appended since the log was opened, before compression and counting only one copy.
    pub fn appended_bytes(&self) -> u64 {
        self.ring.borrow().cursor.appended_bytes
    }

    /// Returns all chunks in use, oldest first.
    pub fn chunks(&self) -> Vec<Rc<Chunk>> {
        self.ring.borrow().chunks.iter().map(Rc::clone).collect()
    }

    /// Returns the generation (sequence number) of the newest log chunk.
    pub fn newest_generation(&self) -> Option<LogGeneration> {
        self.ring.borrow().chunks.iter().next_back().map(|chunk| chunk.generation)
    }

    /// Whether a generation has been started or resumed since the log was opened.
    pub fn is_writable(&self) -> bool {
        self.ring.borrow().is_writable
    }

    /// Whether the current chunk is full enough that a file for the next one should be prepared.
    pub fn should_prepare_next_chunk(&self) -> bool {
        self.ring.borrow().cursor.end_offset >= self.config.chunk_bytes / 8
    }

    pub(super) fn device(&self, chunk: &Chunk) -> Rc<S::Log> {
        Rc::clone(&self.ring.borrow().devices[&chunk.file_number])
    }

    /// Returns a chunk's start offset if the log is viewed as a single file. Block headers store offsets of this kind.
    pub(super) fn chunk_offset(&self, file_number: u32) -> u64 {
        u64::from(file_number) * self.config.chunk_bytes as u64
    }

    pub(super) fn position(&self, generation: LogGeneration, offset: usize) -> LogPosition {
        LogPosition::new(generation.get() * self.config.chunk_bytes as u64 + offset as u64)
    }
}
