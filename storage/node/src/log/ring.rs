//! The log: a ring of chunks, written to by all nodes of a shard together.
//!
//! One task appends; any number read. What is appended in one call goes to the device in one write and is
//! made durable by one flush, whichever nodes and segments it belongs to. A chunk is one preallocated file,
//! so that the log can grow while it is written to.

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

/// The most payload that is put into one block, unless a single record is longer: what one damaged sector
/// can cost a node, and what reading one record reads.
pub const BLOCK_PAYLOAD_BYTES: usize = 16 * 1024 - HEADER_BYTES;
/// The smallest chunk: six copies of the longest record, the nodes' state, and the index.
pub const MIN_CHUNK_BYTES: usize = 1024 * 1024;
/// Chunks that are read in together by who has to look into many: on a busy machine each read waits for its turn.
pub const CHUNKS_AT_ONCE: usize = 8;
/// The most elements that a vector keeps room for from one write to the next.
pub(crate) const KEPT_CAPACITY: usize = 1024;

/// While writes are this long on average, new files are not filled with zeroes first. The file system then has to note each
/// write, which costs less than writing everything twice.
const BULK_WRITE_BYTES: usize = 64 << 10;

/// So much of an index is copied in one step.
pub(super) const COPY_STEP_BYTES: usize = 64 << 10;

/// What a log is made with; the same ever after, except for the cap.
#[derive(Clone, Debug)]
pub struct LogShape {
    /// The log's identity.
    pub log_id: LogId,
    /// Bytes of a chunk, a multiple of 4096.
    pub chunk_bytes: usize,
    /// The most chunks the log may grow to.
    pub max_chunks: u32,
    /// The nodes that share the log; at most `MAX_NODES`.
    pub nodes: Vec<NodeId>,
    /// How many blocks of records are kept in memory once they were read; see [`ShardOptions::cached_blocks`].
    ///
    /// [`ShardOptions::cached_blocks`]: crate::ShardOptions::cached_blocks
    pub cached_blocks: usize,
    /// How many bytes of the records that were appended last are kept in memory.
    pub fresh_bytes: usize,
    /// What payloads are encrypted with.
    pub cipher: Option<Cipher>,
}

/// A batch of records, or a node's items, and the nodes that store it.
#[derive(Clone, Debug)]
pub struct Group {
    /// What the payload is.
    pub kind: BlockKind,
    /// The nodes, by their places in the log's list.
    pub copies: CopySet,
    /// Per place, the segment that the node's block belongs to.
    pub segments: [SegmentId; MAX_NODES],
    /// The protection group of the records; of no meaning for other kinds.
    pub pg: PgId,
    /// The positions that travelled with records.
    pub positions: Option<Positions>,
    /// The records or items.
    pub body: SharedBytes,
    /// The body as it is stored, if it is packed.
    pub packed: Option<SharedBytes>,
    /// How many records there are in the body.
    pub record_count: u32,
}

/// One chunk of the ring.
#[derive(Debug)]
pub struct Chunk {
    /// Its number in the order of beginning.
    pub lap: Lap,
    /// The number of the file it lies in.
    pub place: u32,
    pub(super) index: RefCell<ChunkIndex>,
    /// Where its last block ends, once it is full.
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

/// Where the next block goes, and what is durable before it.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    pub end: usize,
    /// A moving average over the last writes, those of earlier laps included.
    pub usual_write_bytes: usize,
    /// See [`Log::appended_bytes`].
    pub appended_bytes: u64,
    pub flushed: LogPosition,
    pub node_blocks: [u32; MAX_NODES],
    pub flushed_blocks: [u32; MAX_NODES],
}

pub(super) struct Ring<D> {
    /// Oldest first. The last one is being written to, unless none was begun since opening.
    pub chunks: VecDeque<Rc<Chunk>>,
    /// Files that hold nothing needed.
    pub free: Vec<u32>,
    /// The files, by number.
    pub devices: BTreeMap<u32, Rc<D>>,
    /// Tasks that are making a file.
    pub growing: usize,
    pub next_lap: Lap,
    pub cursor: Cursor,
    /// Whether the last chunk was begun by this opening.
    pub writable: bool,
    pub dead: bool,
    /// The last file could not be made for lack of space.
    pub(super) is_device_full: bool,
}

/// The log of one shard.
pub struct Log<S: Storage> {
    pub(super) storage: Rc<S>,
    pub(super) shape: LogShape,
    pub(super) ring: RefCell<Ring<S::Log>>,
    /// What is written is laid out in these.
    pub(super) buffers: SpareBuffers,
    pub(super) layout: Cell<Layout>,
    pub(super) fresh: RefCell<Fresh>,
    /// Entries of index blocks.
    pub(super) recent_entries: Recent<Vec<IndexEntry>>,
    /// One node's copies of blocks of records.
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

    /// Appends as many of the groups as fit into the chunk that is being written, in order, with one write
    /// and one flush, and returns how many. They are durable and can be found when it returns. None means
    /// that a new lap must be begun first.
    ///
    /// # Errors
    /// Any error kills the log: what is durable is unknown from then on, and nothing is tried again.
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

    /// How many of the groups leave a quarter of the current chunk free.
    pub fn how_many_leave_room(&self, groups: &[Group]) -> usize {
        self.how_many_fit(&self.ring.borrow(), groups, self.shape.chunk_bytes / 4 * 3, &mut Layout::default())
    }

    /// How many of the groups fit behind one another, the index of the chunk included. If any do, `layout` is theirs.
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

    /// Encodes the groups that were laid out behind the cursor, and moves it.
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
                // States and items have one holder, in all their lanes.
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
        // Unpacked bytes count too, so that the small, well-packed writes of a load still skip zero-filling.
        ring.cursor.usual_write_bytes =
            (ring.cursor.usual_write_bytes * 15 + buffer.len().max(plain_bytes)) / 16;
        buffer
    }

    /// Writes at the given offset of the current chunk, flushes, and notes what is durable.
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

    /// Begins a new lap, which starts with every node's state. `states` holds, per place in the list of
    /// nodes, the parts of the state.
    ///
    /// # Errors
    /// `Full` when no chunk is free and the file may not grow; otherwise as `append`.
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
    /// `Full` at the cap or when the device has no room.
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
        // Two tasks may have grown the log at once; the file is the same one then.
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

    /// Writes the index of the oldest full chunk that has none on disk yet, and returns the chunk's busy pages with
    /// the numbers of their records there; nothing when every full chunk has its index.
    ///
    /// # Errors
    /// When the device fails; the index stays in memory then.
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
        // After damage a scan may find more entries than there is room for; such a chunk keeps its index in
        // memory until it is recycled.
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

    /// Bytes that were appended since the opening, before packing and without copies.
    pub fn appended_bytes(&self) -> u64 {
        self.ring.borrow().cursor.appended_bytes
    }

    /// All chunks, oldest first.
    pub fn chunks(&self) -> Vec<Rc<Chunk>> {
        self.ring.borrow().chunks.iter().map(Rc::clone).collect()
    }

    /// The lap that was begun last.
    pub fn newest_lap(&self) -> Option<Lap> {
        self.ring.borrow().chunks.iter().next_back().map(|chunk| chunk.lap)
    }

    /// Chunks that could still be begun: free ones and those the log may grow by, if the device has room.
    pub fn chunks_left(&self) -> usize {
        let ring = self.ring.borrow();
        ring.free.len() + (self.shape.max_chunks as usize).saturating_sub(ring.devices.len())
    }

    /// Chunks that can be begun without making a file first, whatever room the device has.
    pub fn free_chunks(&self) -> usize {
        self.ring.borrow().free.len()
    }

    /// Whether the last file that was wanted could not be made for lack of space.
    pub fn is_device_full(&self) -> bool {
        self.ring.borrow().is_device_full
    }

    /// Whether so much of the current chunk is written that a file for the next one should be at hand.
    pub fn is_well_begun(&self) -> bool {
        self.ring.borrow().cursor.end >= self.shape.chunk_bytes / 8
    }

    /// Makes files until so many chunks are free. Returns whether they are: the log may be at its cap, or the
    /// device full.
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

    /// Gives a full chunk's place back, unless someone is still reading in it. Nothing in it is needed any
    /// more: whoever calls this has durable images of all it holds. Returns whether it was given back.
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

    /// Where a chunk begins in the log taken as one file, in bytes: what its blocks say of their place.
    pub(super) fn chunk_at(&self, place: u32) -> u64 {
        u64::from(place) * self.shape.chunk_bytes as u64
    }

    pub(super) fn position(&self, lap: Lap, offset: usize) -> LogPosition {
        LogPosition::new(lap.get() * self.shape.chunk_bytes as u64 + offset as u64)
    }
}

/// Bytes of a state block's payload before the node's own: how many parts there are, and how many blocks each
/// node had in the lap before.
pub const STATE_HEADER_BYTES: usize = 4 + 4 * MAX_NODES;

/// One group per part of a node's state.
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
