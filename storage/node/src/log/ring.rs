//! The log: a ring of chunks, shared by all nodes of a shard.
//!
//! One task appends, and any number read. Everything appended in one call goes to the device in one write and one
//! flush, whichever nodes and segments it belongs to. Each chunk is a separate preallocated file, so that the log can
//! grow while it is being written.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque, btree_map};
use std::rc::Rc;

use redoubt_crypto::Cipher;
use redoubt_io::{IoBuf, LogDevice, SpareBuffers, Storage};
use redoubt_page::{PageId, PgId};
use redoubt_protocol::{NodeId, Positions, SegmentId, SharedBytes};

use super::active::ActiveIndex;
use super::block::{BlockHeader, BlockKind, HEADER_BYTES, MAX_NODES, SECTOR_BYTES};
use super::entry::{CopySet, IndexEntry};
use super::error::LogError;
use super::fresh::Fresh;
use super::layout::Layout;
use super::lookup::BlockCopy;
use super::position::{Lap, LogId, LogPosition};
use super::recent::Recent;
use super::sealed::{Footer, SealedIndex, build, index_room};
use crate::slice::yield_if_due;

/// The maximum payload of a block, unless a single record is longer. This bounds what a node can lose to one damaged
/// sector, and how much is read to get one record.
pub const BLOCK_PAYLOAD_BYTES: usize = 16 * 1024 - HEADER_BYTES;
/// The minimum chunk size: enough for six copies of the longest record, the nodes' state, and the index.
pub const MIN_CHUNK_BYTES: usize = 1024 * 1024;
/// How many chunks are read concurrently by an operation that visits many. On a busy machine each read has to queue.
pub const CHUNKS_AT_ONCE: usize = 8;
/// The maximum capacity that a reused vector keeps between writes.
pub(crate) const KEPT_CAPACITY: usize = 1024;

/// While writes average at least this size, new files are not zero-filled first. The file system then has to update its
/// metadata for each write, which costs less than writing everything twice.
const BULK_WRITE_BYTES: usize = 64 << 10;

/// How much of an index is copied between two yield points.
pub(super) const COPY_STEP_BYTES: usize = 64 << 10;

/// The parameters of a log. They never change after it is created, except for the size limit.
#[derive(Clone, Debug)]
pub struct LogShape {
    /// The log's ID.
    pub log_id: LogId,
    /// Bytes of a chunk, a multiple of 4096.
    pub chunk_bytes: usize,
    /// The maximum number of chunks that the log may grow to.
    pub max_chunks: u32,
    /// The nodes that share the log; at most `MAX_NODES`.
    pub nodes: Vec<NodeId>,
    /// How many record blocks are cached after being read. See [`ShardOptions::cached_blocks`].
    ///
    /// [`ShardOptions::cached_blocks`]: crate::ShardOptions::cached_blocks
    pub cached_blocks: usize,
    /// The size of the cache of recently appended records.
    pub fresh_bytes: usize,
    /// The cipher for block payloads, if the log is encrypted.
    pub cipher: Option<Cipher>,
}

/// A unit to append to the log: a batch of records or a node's state items, and the nodes that store it.
#[derive(Clone, Debug)]
pub struct Group {
    /// The type of the payload.
    pub kind: BlockKind,
    /// The nodes that store it, by slot.
    pub copies: CopySet,
    /// For each node slot, the segment that the records belong to.
    pub segments: [SegmentId; MAX_NODES],
    /// The protection group of the records. Unused for other kinds.
    pub pg: PgId,
    /// The positions that were sent with the records.
    pub positions: Option<Positions>,
    /// The records or items.
    pub body: SharedBytes,
    /// The compressed body, if it is stored compressed.
    pub packed: Option<SharedBytes>,
    /// How many records there are in the body.
    pub record_count: u32,
}

/// One chunk of the ring.
#[derive(Debug)]
pub struct Chunk {
    /// The chunk's generation: its number in the order in which chunks were started.
    pub lap: Lap,
    /// The number of the file that holds the chunk.
    pub place: u32,
    pub(super) index: RefCell<ChunkIndex>,
    /// The end offset of the chunk's last block, once the chunk is full.
    pub(super) data_end: Cell<usize>,
    pub(super) node_blocks: Cell<[u32; MAX_NODES]>,
    pub(super) sealing: Cell<bool>,
}

/// A chunk's index: in memory while it fills, then on disk.
#[derive(Debug)]
pub enum ChunkIndex {
    /// In memory.
    Open(ActiveIndex),
    /// On disk, with only a summary in memory.
    Sealed(SealedIndex),
}

/// The log's write position, and how much is durable before it.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    pub end: usize,
    /// A moving average of the size of recent writes, including those in earlier chunks.
    pub usual_write_bytes: usize,
    /// See [`Log::appended_bytes`].
    pub appended_bytes: u64,
    pub flushed: LogPosition,
    pub node_blocks: [u32; MAX_NODES],
    pub flushed_blocks: [u32; MAX_NODES],
}

pub(super) struct Ring<D> {
    /// The chunks in use, oldest first. The last one is being written, unless no chunk has been started since the log
    /// was opened.
    pub chunks: VecDeque<Rc<Chunk>>,
    /// The numbers of the files that are free for reuse.
    pub free: Vec<u32>,
    /// The files, by number.
    pub devices: BTreeMap<u32, Rc<D>>,
    /// The number of tasks that are creating a file.
    pub growing: usize,
    pub next_lap: Lap,
    pub cursor: Cursor,
    /// Whether the last chunk was started since the log was opened, and so can be appended to.
    pub writable: bool,
    pub dead: bool,
    /// Whether the last attempt to create a file failed for lack of space.
    pub(super) is_device_full: bool,
}

/// The log of one shard.
pub struct Log<S: Storage> {
    pub(super) storage: Rc<S>,
    pub(super) shape: LogShape,
    pub(super) ring: RefCell<Ring<S::Log>>,
    /// The pool of buffers in which writes are assembled.
    pub(super) buffers: SpareBuffers,
    pub(super) layout: Cell<Layout>,
    pub(super) fresh: RefCell<Fresh>,
    /// The cache of decoded index blocks.
    pub(super) recent_entries: Recent<Vec<IndexEntry>>,
    /// The cache of record blocks. Each entry is one node's copy.
    pub(super) recent_copies: Recent<BlockCopy>,
}

/// The name of a chunk's file.
pub(crate) fn chunk_name(place: u32) -> String {
    format!("log/chunk-{place:05}")
}

impl<S: Storage> Log<S> {
    /// The nodes that share the log.
    pub fn nodes(&self) -> &[NodeId] {
        &self.shape.nodes
    }

    /// Appends as many of the write groups as fit in the current chunk, in order, with one write and one flush, and
    /// returns how many. On return they are durable and indexed. Zero means that a new generation must be started
    /// first.
    ///
    /// # Errors
    /// Any error is fatal for the log: it is then unknown what is durable, and nothing is retried.
    pub async fn append(&self, groups: &[Group]) -> Result<usize, LogError> {
        let mut layout = self.layout.take();
        let (count, at, buffer) = {
            let mut ring = self.ring.borrow_mut();
            if ring.dead {
                return Err(LogError::Dead);
            }
            let count = self.how_many_fit(&ring, groups, self.shape.chunk_bytes, &mut layout);
            if count == 0 {
                return Ok(0);
            }
            let at = ring.cursor.end;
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
            layout.blocks.iter().filter(|block| groups[block.groups.start].kind == BlockKind::Records)
        {
            let mut records_at = block.directory.len();
            for group in &groups[block.groups.clone()] {
                block.index(index, group.copies, &group.body, records_at);
                self.fresh.borrow_mut().add(chunk.lap, block.first_sector(), records_at as u32, group);
                records_at += group.body.len();
            }
        }
        if groups.len() <= KEPT_CAPACITY {
            self.layout.set(layout);
        }
        Ok(count)
    }

    /// Returns how many of the write groups fit while leaving a quarter of the current chunk free.
    pub fn how_many_leave_room(&self, groups: &[Group]) -> usize {
        self.how_many_fit(&self.ring.borrow(), groups, self.shape.chunk_bytes / 4 * 3, &mut Layout::default())
    }

    /// Returns how many of the write groups fit within `limit_bytes`, allowing for the chunk's index. If any fit,
    /// `layout` is set to their layout.
    fn how_many_fit(
        &self,
        ring: &Ring<S::Log>,
        groups: &[Group],
        limit_bytes: usize,
        layout: &mut Layout,
    ) -> usize {
        if !ring.writable {
            return 0;
        }
        let chunk = ring.chunks.back().expect("a chunk is being written");
        let ChunkIndex::Open(index) = &*chunk.index.borrow() else { return 0 };
        let mut fit = |count: &usize| {
            let records =
                groups[..*count].iter().map(|group| group.record_count as usize).filter(|count| *count > 0);
            let room = index_room(
                index.entry_count() + records.clone().sum::<usize>(),
                index.group_count() + records.count(),
            );
            layout.lay_out(&self.shape, &groups[..*count], ring.cursor.end);
            layout.end + room <= limit_bytes
        };
        if fit(&groups.len()) {
            return groups.len();
        }
        let count = Vec::from_iter(1..groups.len()).partition_point(fit);
        layout.lay_out(&self.shape, &groups[..count], ring.cursor.end);
        count
    }

    /// Encodes the write groups according to their layout, and advances the cursor.
    fn encode(&self, ring: &mut Ring<S::Log>, groups: &[Group], layout: &Layout) -> IoBuf {
        let chunk = ring.chunks.back().expect("a chunk is being written");
        let (chunk_at, lap, cursor) = (self.chunk_at(chunk.place), chunk.lap, &mut ring.cursor);
        let mut buffer = self.buffers.take(layout.end - cursor.end);
        buffer.fill(0);
        for block in &layout.blocks {
            let (group, out) = (&groups[block.groups.start], &mut buffer[block.at - cursor.end..]);
            let mut header = BlockHeader {
                log_id: self.shape.log_id,
                lap,
                offset: chunk_at + block.at as u64,
                flushed: cursor.flushed,
                origin: ((block.stride / SECTOR_BYTES) as u64) << 32 | u64::from(block.first_sector()),
                holders: group.copies,
                node: NodeId::default(),
                kind: group.kind,
                length: block.payload_bytes as u32,
                sequence: 0,
                plain_bytes: group.packed.as_ref().map_or(0, |_| group.body.len() as u32),
                flushed_blocks: cursor.flushed_blocks,
            };
            header.encode_common(out);
            layout.put_payload(block, groups, &mut out[HEADER_BYTES..]);
            for lane in 1..block.lanes {
                out.copy_within(..HEADER_BYTES + block.payload_bytes, lane * block.stride);
            }
            let mut slots = group.copies.slots();
            for lane in 0..block.lanes {
                // State and item blocks have a single holder, which is the same in all their lanes.
                if let Some(slot) = slots.next() {
                    (header.node, header.sequence) = (self.shape.nodes[slot], cursor.node_blocks[slot]);
                    cursor.node_blocks[slot] += 1;
                }
                header.finish_copy(self.shape.cipher.as_ref(), &mut out[lane * block.stride..]);
                header.offset += block.stride as u64;
            }
            slots.for_each(|slot| cursor.node_blocks[slot] += 1);
        }
        ring.cursor.end += buffer.len();
        let count = layout.blocks.last().map_or(0, |block| block.groups.end);
        let plain_bytes: usize = groups[..count].iter().map(|group| group.body.len()).sum();
        ring.cursor.appended_bytes += plain_bytes as u64;
        // Uncompressed bytes count too, so that the small, highly compressed writes of a bulk load still skip
        // zero-filling.
        ring.cursor.usual_write_bytes =
            (ring.cursor.usual_write_bytes * 15 + buffer.len().max(plain_bytes)) / 16;
        buffer
    }

    /// Writes at the given offset of the current chunk, flushes, and advances the flushed position.
    async fn write_and_flush(&self, at: usize, buffer: IoBuf) -> Result<(), LogError> {
        let (device, lap) = {
            let ring = self.ring.borrow();
            let chunk = ring.chunks.back().expect("a chunk is being written");
            (Rc::clone(&ring.devices[&chunk.place]), chunk.lap)
        };
        let flushed = device.write_at_and_flush(at as u64, buffer).await;
        let mut ring = self.ring.borrow_mut();
        if let Err(error) = flushed {
            ring.dead = true;
            return Err(LogError::Failed(error));
        }
        let cursor = &mut ring.cursor;
        cursor.flushed = self.position(lap, cursor.end);
        cursor.flushed_blocks = cursor.node_blocks;
        Ok(())
    }

    /// Starts a new generation in a free chunk, beginning with every node's state. `states` holds the parts of each
    /// node's state, indexed by slot.
    ///
    /// # Errors
    /// `Full` when no chunk is free and the log cannot grow. Otherwise as `append`.
    pub async fn begin_lap(&self, states: &[Vec<Vec<u8>>]) -> Result<(), LogError> {
        assert_eq!(states.len(), self.shape.nodes.len(), "every node states where it stands");
        if self.ring.borrow().dead {
            return Err(LogError::Dead);
        }
        if self.ring.borrow().free.is_empty() {
            self.grow().await?;
        }
        let groups = {
            let ring = self.ring.borrow();
            let counts = if ring.writable { ring.cursor.node_blocks } else { self.last_counts(&ring) };
            state_groups(states, &counts)
        };
        let mut layout = Layout::default();
        layout.lay_out(&self.shape, &groups, 0);
        if layout.end + index_room(0, 0) > self.shape.chunk_bytes / 2 {
            return Err(LogError::ChunkTooSmall(layout.end));
        }
        let buffer = {
            let mut ring = self.ring.borrow_mut();
            let ring = &mut *ring;
            if ring.writable {
                let full = ring.chunks.back().expect("a chunk is being written");
                full.data_end.set(ring.cursor.end);
                full.node_blocks.set(ring.cursor.node_blocks);
            }
            let place = ring.free.pop().ok_or(LogError::Full)?;
            ring.next_lap = ring.next_lap.next();
            let index = ring.chunks.back().and_then(|full| full.next_index()).unwrap_or_default();
            ring.chunks.push_back(Rc::new(Chunk {
                lap: ring.next_lap,
                place,
                index: RefCell::new(ChunkIndex::Open(index)),
                data_end: Cell::new(0),
                node_blocks: Cell::default(),
                sealing: Cell::new(false),
            }));
            ring.writable = true;
            let Cursor { usual_write_bytes, appended_bytes, .. } = ring.cursor;
            ring.cursor = Cursor {
                flushed: self.position(ring.next_lap, 0),
                usual_write_bytes,
                appended_bytes,
                ..Cursor::default()
            };
            self.encode(ring, &groups, &layout)
        };
        self.write_and_flush(0, buffer).await
    }

    /// How many blocks each node has in the newest chunk.
    fn last_counts(&self, ring: &Ring<S::Log>) -> [u32; MAX_NODES] {
        ring.chunks.back().map_or([0; MAX_NODES], |chunk| chunk.node_blocks.get())
    }

    /// Adds a file for one more chunk.
    ///
    /// # Errors
    /// `Full` when the log is at its size limit or the device is full.
    pub async fn grow(&self) -> Result<(), LogError> {
        let place = {
            let mut ring = self.ring.borrow_mut();
            let unused = (0..self.shape.max_chunks).find(|place| !ring.devices.contains_key(place));
            let place = unused.filter(|_| ring.devices.len() < self.shape.max_chunks as usize);
            ring.growing += usize::from(place.is_some());
            place.ok_or(LogError::Full)?
        };
        let device = self.make_file(place).await.map_err(LogError::from_growing);
        self.ring.borrow_mut().growing -= 1;
        let is_full = matches!(device, Err(LogError::Full));
        if is_full && !self.ring.borrow().is_device_full {
            tracing::error!(
                file = chunk_name(place),
                "the disk is full; once the log is, writes wait until space is freed"
            );
        }
        self.ring.borrow_mut().is_device_full = is_full;
        let device = device?;
        let mut ring = self.ring.borrow_mut();
        // Two tasks may have grown the log concurrently, in which case they created the same file.
        if let btree_map::Entry::Vacant(unused) = ring.devices.entry(place) {
            unused.insert(Rc::new(device));
            ring.free.push(place);
        }
        Ok(())
    }

    async fn make_file(&self, place: u32) -> std::io::Result<S::Log> {
        let (name, bytes) = (chunk_name(place), self.shape.chunk_bytes as u64);
        if self.ring.borrow().cursor.usual_write_bytes >= BULK_WRITE_BYTES {
            self.storage.allocate_log(&name, bytes).await?;
        }
        self.storage.open_log(&name, bytes).await
    }

    /// Writes the index of the oldest full chunk that has none on disk yet. Returns the chunk's hot pages with their
    /// record counts, or `None` if every full chunk is already sealed.
    ///
    /// # Errors
    /// When the device fails. The index then stays in memory.
    pub async fn seal_one(&self) -> Result<Option<Vec<(PageId, u32)>>, LogError> {
        let Some(chunk) = self.next_to_seal() else { return Ok(None) };
        let footer = Footer {
            log_id: self.shape.log_id,
            lap: chunk.lap,
            data_end: chunk.data_end.get() as u32,
            index_at: 0,
            index_blocks: 0,
            summary_bytes: 0,
            node_blocks: chunk.node_blocks.get(),
        };
        let Some((entries, ranges)) = chunk.sort_open_index().await else { return Ok(Some(Vec::new())) };
        let built = build(entries, ranges, self.shape.chunk_bytes, &footer).await;
        // After damage, a scan may find more entries than fit in the space left for the index. Such a chunk keeps its
        // index in memory until it is recycled.
        let Some(built) = built else { return Ok(Some(Vec::new())) };
        let device = self.device(&chunk);
        let at = (self.shape.chunk_bytes - built.bytes.len()) as u64;
        let mut buffer = IoBuf::with_capacity(built.bytes.len());
        for part in built.bytes.chunks(COPY_STEP_BYTES) {
            yield_if_due().await;
            buffer.extend_from_slice(part);
        }
        device.write_at_and_flush(at, buffer).await.map_err(LogError::Failed)?;
        *chunk.index.borrow_mut() = ChunkIndex::Sealed(built.index);
        Ok(Some(built.busy))
    }

    fn next_to_seal(&self) -> Option<Rc<Chunk>> {
        let ring = self.ring.borrow();
        let full = ring.chunks.len() - usize::from(ring.writable);
        let chunk = ring.chunks.iter().take(full).find(|chunk| !chunk.sealing.get())?;
        chunk.sealing.set(true);
        Some(Rc::clone(chunk))
    }

    /// How many full chunks still have their index in memory.
    pub fn unsealed_chunks(&self) -> usize {
        let ring = self.ring.borrow();
        let full = ring.chunks.len() - usize::from(ring.writable);
        ring.chunks.iter().take(full).filter(|chunk| !chunk.is_sealed()).count()
    }

    /// Full chunks, oldest first.
    pub fn full_chunks(&self) -> Vec<Rc<Chunk>> {
        let ring = self.ring.borrow();
        let full = ring.chunks.len() - usize::from(ring.writable);
        ring.chunks.iter().take(full).map(Rc::clone).collect()
    }

    /// How many chunks are full.
    pub fn full_chunk_count(&self) -> usize {
        let ring = self.ring.borrow();
        ring.chunks.len() - usize::from(ring.writable)
    }

    /// Returns the bytes appended since the log was opened, before compression and counting only one copy.
    pub fn appended_bytes(&self) -> u64 {
        self.ring.borrow().cursor.appended_bytes
    }

    /// All chunks, oldest first.
    pub fn chunks(&self) -> Vec<Rc<Chunk>> {
        self.ring.borrow().chunks.iter().map(Rc::clone).collect()
    }

    /// Returns the generation of the newest chunk.
    pub fn newest_lap(&self) -> Option<Lap> {
        self.ring.borrow().chunks.iter().next_back().map(|chunk| chunk.lap)
    }

    /// Returns how many more chunks could be started: the free ones, plus those that the log may grow by if the device
    /// has space.
    pub fn chunks_left(&self) -> usize {
        let ring = self.ring.borrow();
        ring.free.len() + (self.shape.max_chunks as usize).saturating_sub(ring.devices.len())
    }

    /// Returns how many chunks can be started without creating a file, regardless of free disk space.
    pub fn free_chunks(&self) -> usize {
        self.ring.borrow().free.len()
    }

    /// Whether the last attempt to create a file failed for lack of space.
    pub fn is_device_full(&self) -> bool {
        self.ring.borrow().is_device_full
    }

    /// Whether the current chunk is full enough that a file for the next one should be prepared.
    pub fn is_well_begun(&self) -> bool {
        self.ring.borrow().cursor.end >= self.shape.chunk_bytes / 8
    }

    /// Creates files until `count` chunks are free. Returns false if the log reaches its size limit or the device is
    /// full first.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn keep_free(&self, count: usize) -> Result<bool, LogError> {
        while self.free_chunks() < count {
            match self.grow().await {
                Ok(()) => {}
                Err(LogError::Full) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Frees a full chunk's file for reuse, unless a reader is still using the chunk. The caller guarantees that
    /// durable images contain all its records. Returns whether the chunk was freed.
    pub fn recycle(&self, lap: Lap) -> bool {
        let mut ring = self.ring.borrow_mut();
        let full = ring.chunks.len() - usize::from(ring.writable);
        let found = ring.chunks.iter().take(full).position(|chunk| chunk.lap == lap);
        let Some(at) = found else { return false };
        if Rc::strong_count(&ring.chunks[at]) > 1 {
            return false;
        }
        let chunk = ring.chunks.remove(at).expect("it was just found");
        ring.devices[&chunk.place].discard();
        ring.free.push(chunk.place);
        true
    }

    pub(super) fn device(&self, chunk: &Chunk) -> Rc<S::Log> {
        Rc::clone(&self.ring.borrow().devices[&chunk.place])
    }

    /// Returns a chunk's start offset if the log is viewed as a single file. Block headers store offsets of this kind.
    pub(super) fn chunk_at(&self, place: u32) -> u64 {
        u64::from(place) * self.shape.chunk_bytes as u64
    }

    pub(super) fn position(&self, lap: Lap, offset: usize) -> LogPosition {
        LogPosition::new(lap.get() * self.shape.chunk_bytes as u64 + offset as u64)
    }
}

/// The size of a state block's own header, which holds the number of parts and each node's block count in the previous
/// generation.
pub const STATE_HEADER_BYTES: usize = 4 + 4 * MAX_NODES;

/// Returns one write group for each part of each node's state.
fn state_groups(states: &[Vec<Vec<u8>>], counts_before: &[u32; MAX_NODES]) -> Vec<Group> {
    let mut groups = Vec::new();
    for (slot, parts) in states.iter().enumerate() {
        let count = u32::try_from(parts.len()).expect("a state has few parts");
        for part in parts {
            let mut copies = CopySet::default();
            copies.insert(slot);
            let mut body = Vec::with_capacity(STATE_HEADER_BYTES + part.len());
            body.extend_from_slice(&count.to_le_bytes());
            counts_before.iter().for_each(|count| body.extend_from_slice(&count.to_le_bytes()));
            body.extend_from_slice(part);
            groups.push(Group {
                kind: BlockKind::State,
                copies,
                segments: [SegmentId::new(0); MAX_NODES],
                pg: PgId::new(0),
                positions: None,
                body: SharedBytes::from(body),
                packed: None,
                record_count: 0,
            });
        }
    }
    groups
}
