//! Opens a log by reading the on-disk indexes of its full chunks and scanning the few chunks that have no index.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use futures_util::stream::{self, StreamExt};
use redoubt_io::{IO_ALIGNMENT, IoBuf, IoBufPool, LogDevice, Storage};
use redoubt_page::Lsn;
use redoubt_protocol::NodeId;

use super::active::ActiveIndex;
use super::batch_directory::records_offset;
use super::block::{BlockHeader, BlockKind, SECTOR_BYTES, declared_block_bytes};
use super::block_cache::LogBlockCache;
use super::entry::{CopyHolderSet, IndexEntry, LaneStride};
use super::error::LogError;
use super::layout::BlockPlacement;
use super::position::LogGeneration;
use super::ring::{
    CONCURRENT_CHUNK_READS, Chunk, ChunkIndex, ChunkRing, Log, LogConfig, WriteCursor, chunk_name,
};
use super::scan::{ChunkIdentity, ChunkScan, ScannedBlock, scan};
use super::sealed::{Footer, SealedIndex};
use super::tail_cache::TailCache;
use crate::bad_sectors::read_tolerating_bad_sectors;

/// How many bytes at the start of a chunk are read to find its generation. This size covers more than the first block, in
/// case its write was lost.
const CHUNK_HEAD_BYTES: usize = 40 << 10;
/// How many index blocks are cached per cached record block. Index blocks get more, because looking up a page reads one
/// index block in most of the log's chunks.
const INDEX_BLOCKS_CACHED_PER_RECORD_BLOCK: usize = 4;
/// How much of an apparently unused chunk is read to confirm that it is blank.
const BLANK_CHUNK_CHECK_BYTES: usize = 64 << 10;

/// A log chunk that was read in full when the log was opened, because it has no index on disk.
pub struct ScannedChunk {
    /// The chunk's generation: its number in the order in which chunks were started.
    pub generation: LogGeneration,
    /// The chunk's contents.
    pub bytes: IoBuf,
    /// The blocks found in `bytes`.
    pub scan: ChunkScan,
}

impl<S: Storage> Log<S> {
    /// Creates a log with one chunk file. Nothing is written to it until `begin_generation`.
    ///
    /// # Errors
    /// When the storage fails or is full.
    pub async fn create(storage: Rc<S>, config: LogConfig) -> Result<Self, LogError> {
        let log = Self::without_chunks(storage, config);
        log.grow().await?;
        Ok(log)
    }

    /// Opens a log. Also returns the chunks that had to be scanned, oldest first: the one that was being written, and
    /// those whose index is unfinished or damaged. There are none if the log was never written to.
    ///
    /// # Errors
    /// When the storage fails.
    pub async fn open(storage: Rc<S>, config: LogConfig) -> Result<(Self, Vec<ScannedChunk>), LogError> {
        let log = Self::without_chunks(storage, config);
        log.open_files().await?;
        let places: Vec<u32> = log.ring.borrow().devices.keys().copied().collect();
        let mut opening =
            stream::iter(places).map(|place| log.open_chunk(place)).buffered(CONCURRENT_CHUNK_READS);
        let mut scanned = Vec::new();
        while let Some(opened) = opening.next().await {
            let (place, found) = opened?;
            let mut ring = log.ring.borrow_mut();
            match found {
                Some((chunk, scan)) => {
                    scanned.extend(scan);
                    ring.chunks.push_back(Rc::new(chunk));
                }
                None => ring.free_files.push(place),
            }
        }
        drop(opening);
        scanned.sort_by_key(|chunk| chunk.generation);
        let mut ring = log.ring.borrow_mut();
        ring.chunks.make_contiguous().sort_by_key(|chunk| chunk.generation);
        ring.next_generation = ring.chunks.back().map_or(LogGeneration::new(0), |chunk| chunk.generation);
        drop(ring);
        Ok((log, scanned))
    }

    /// Opens one file of the log and returns the log chunk in it, or `None` if the file is unused. A chunk without an
    /// index on disk is scanned, and the scan's result is returned too.
    async fn open_chunk(
        &self,
        file_number: u32,
    ) -> Result<(u32, Option<(Chunk, Option<ScannedChunk>)>), LogError> {
        let generation = self.read_generation(file_number).await?;
        if let Some((footer, index)) = self.read_sealed_index(file_number).await?
            && self.is_footer_current(file_number, &footer, generation).await?
        {
            let chunk = chunk_from_footer(footer.generation, file_number, &footer, ChunkIndex::Sealed(index));
            return Ok((file_number, Some((chunk, None))));
        }
        let Some(generation) = generation else { return Ok((file_number, None)) };
        let (bytes, scan) = self.scan_chunk(file_number, generation, self.config.chunk_bytes).await?;
        let index = ChunkIndex::Open(self.index_from_scan(&bytes, &scan));
        let chunk = self.chunk_from_scan(generation, file_number, &scan, index);
        Ok((file_number, Some((chunk, Some(ScannedChunk { generation, bytes, scan })))))
    }

    /// Whether a footer describes the file's contents, whose start gives `generation`. An older footer is left from the
    /// file's previous use. A newer one means that either the start is damaged, or the footer was meant for another file.
    async fn is_footer_current(
        &self,
        file_number: u32,
        footer: &Footer,
        generation: Option<LogGeneration>,
    ) -> Result<bool, LogError> {
        if Some(footer.generation) <= generation {
            return Ok(Some(footer.generation) == generation);
        }
        let (_, scan) = self.scan_chunk(file_number, footer.generation, footer.data_end as usize).await?;
        Ok(!scan.blocks.is_empty())
    }

    fn without_chunks(storage: Rc<S>, config: LogConfig) -> Self {
        assert!(config.chunk_bytes >= super::ring::MIN_CHUNK_BYTES, "a chunk has room for six long records");
        assert!(config.chunk_bytes.is_multiple_of(redoubt_io::IO_ALIGNMENT), "a chunk is aligned");
        assert!(
            config.nodes.len() <= super::block::MAX_NODES_PER_LOG,
            "a log has room for its nodes' counters"
        );
        let ring = ChunkRing {
            chunks: std::collections::VecDeque::new(),
            retired_chunks: Vec::new(),
            free_files: Vec::new(),
            devices: Default::default(),
            file_creation_count: 0,
            next_generation: LogGeneration::new(0),
            cursor: WriteCursor::default(),
            is_writable: false,
            has_failed: false,
            is_device_full: false,
            set_aside_chunk_count: 0,
        };
        Self {
            storage,
            ring: RefCell::new(ring),
            buffers: IoBufPool::default(),
            layout: Default::default(),
            tail_cache: TailCache::new(config.tail_cache_bytes).into(),
            index_cache: LogBlockCache::new(config.max_cached_blocks * INDEX_BLOCKS_CACHED_PER_RECORD_BLOCK),
            block_cache: LogBlockCache::new(config.max_cached_blocks),
            config,
        }
    }

    /// Opens every chunk file there is.
    async fn open_files(&self) -> Result<(), LogError> {
        let names = self.storage.list_names().await.map_err(LogError::ReadFailed)?;
        let place_of =
            |name: &String| name.rsplit('-').next()?.parse().ok().filter(|place| chunk_name(*place) == *name);
        let bytes = self.config.chunk_bytes as u64;
        let open = async |file_number: u32| {
            (file_number, self.storage.open_log(&chunk_name(file_number), bytes).await)
        };
        let mut opening =
            stream::iter(names.iter().filter_map(place_of)).map(open).buffered(CONCURRENT_CHUNK_READS);
        while let Some((place, device)) = opening.next().await {
            self.ring.borrow_mut().devices.insert(place, Rc::new(device.map_err(LogError::ReadFailed)?));
        }
        Ok(())
    }

    /// Returns the generation number under which a chunk file was last used, or `None` if it was never used. Reads only
    /// its start if possible.
    async fn read_generation(&self, file_number: u32) -> Result<Option<LogGeneration>, LogError> {
        let mut head = self.read(file_number, 0, CHUNK_HEAD_BYTES).await?.0;
        // A node with segments of many protection groups starts a generation with a larger block.
        if let Some(bytes) = declared_block_bytes(&head)
            && (CHUNK_HEAD_BYTES + 1..=self.config.chunk_bytes).contains(&bytes)
        {
            head = self.read(file_number, 0, bytes).await?.0;
        }
        let chunk_at = self.chunk_offset(file_number);
        let lap_at = |bytes: &[u8], at: usize| {
            let (header, _) = BlockHeader::decode(&bytes[at..]).ok()?;
            (header.log_id == self.config.log_id && header.offset == chunk_at + at as u64)
                .then_some(header.generation)
        };
        let newest_in =
            |bytes: &[u8]| (0..bytes.len()).step_by(SECTOR_BYTES).filter_map(|at| lap_at(bytes, at)).max();
        if lap_at(&head, 0).is_some() {
            return Ok(newest_in(&head));
        }
        // A chunk starts with one write that holds every node's state, and is used only after that write is durable. If
        // there is no trace of it, the rest of the chunk is unused too.
        let is_blank = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        if is_blank(&head)
            && is_blank(
                &self
                    .read(file_number, CHUNK_HEAD_BYTES, BLANK_CHUNK_CHECK_BYTES - CHUNK_HEAD_BYTES)
                    .await?
                    .0,
            )
        {
            return Ok(None);
        }
        // The first block is damaged, but any other block also gives the generation.
        let (bytes, bad) = self.read(file_number, 0, self.config.chunk_bytes).await?;
        // The first device block holds only states. If more is unreadable, it may have been everything that a new
        // generation contained.
        if bad.starts_with(&[0, IO_ALIGNMENT]) {
            return Err(possible_lost_write_error(file_number));
        }
        Ok(newest_in(&bytes))
    }

    /// Reads the footer of a log chunk's index, and the index summary that is kept in memory. Returns `None` if the
    /// index is missing or damaged.
    async fn read_sealed_index(&self, file_number: u32) -> Result<Option<(Footer, SealedIndex)>, LogError> {
        let footer_at = self.config.chunk_bytes - SECTOR_BYTES;
        let bytes = self.read(file_number, footer_at, SECTOR_BYTES).await?.0;
        let Some(footer) = Footer::decode(&bytes, self.config.chunk_bytes) else { return Ok(None) };
        if footer.log_id != self.config.log_id {
            return Ok(None);
        }
        let summary = self.read(file_number, footer.summary_offset(), footer.summary_bytes as usize).await?.0;
        Ok(SealedIndex::decode_summary(&footer, &summary).map(|index| (footer, index)))
    }

    /// Reads a byte range of a chunk. Also returns the offsets of unreadable blocks, as [`read_tolerating_bad_sectors`]
    /// does.
    pub(super) async fn read(
        &self,
        file_number: u32,
        at: usize,
        len: usize,
    ) -> Result<(IoBuf, Vec<usize>), LogError> {
        let device = Rc::clone(&self.ring.borrow().devices[&file_number]);
        read_tolerating_bad_sectors(at as u64, len, async |at, len| device.read_at(at, len).await)
            .await
            .map_err(LogError::ReadFailed)
    }

    /// Reads a log chunk up to the byte offset `end`, and scans those bytes for blocks.
    pub(super) async fn scan_chunk(
        &self,
        file_number: u32,
        generation: LogGeneration,
        end: usize,
    ) -> Result<(IoBuf, ChunkScan), LogError> {
        let (mut bytes, bad) = self.read(file_number, 0, end).await?;
        let mut scan = scan(
            &bytes,
            ChunkIdentity {
                log_id: self.config.log_id,
                generation,
                file_offset: self.chunk_offset(file_number),
            },
        );
        // No later block records that the last write was flushed, so losing it would look like a torn tail.
        let last = scan
            .blocks
            .iter()
            .rev()
            .take_while(|block| block.header.flushed_position == scan.flushed_position)
            .count();
        let before = scan.blocks.iter().rev().nth(last).map_or(0, |block| block.payload.end);
        let tail = before.next_multiple_of(IO_ALIGNMENT)..=scan.end_offset.next_multiple_of(IO_ALIGNMENT);
        // A write can be lost completely only if two device blocks are bad.
        let is_covered = |at: &usize| {
            self.has_redundant_copies(&scan)
                && !bad.iter().any(|other| other > at && *other <= tail.end() + IO_ALIGNMENT)
        };
        if bad.iter().any(|at| tail.contains(at) && !is_covered(at)) {
            return Err(possible_lost_write_error(file_number));
        }
        if !bad.is_empty() {
            tracing::warn!(file = chunk_name(file_number), blocks = bad.len(), "sectors are unreadable");
        }
        scan.decrypt(self.config.cipher.as_ref(), &mut bytes);
        scan.substitute_surviving_copies(&self.config.nodes, 0);
        Ok((bytes, scan))
    }

    /// Erases the footer of a sealed chunk's file, so that the next start scans the chunk.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn erase_footer(&self, file_number: u32) -> Result<(), LogError> {
        let device = Rc::clone(&self.ring.borrow().devices[&file_number]);
        let at = (self.config.chunk_bytes - IO_ALIGNMENT) as u64;
        device.write_at_and_flush(at, IoBuf::zeroed(IO_ALIGNMENT)).await.map_err(LogError::WriteFailed)
    }

    /// Scans a chunk that already has an index, to find the blocks that hold something other than records.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn rescan(&self, chunk: &Chunk) -> Result<ScannedChunk, LogError> {
        let (bytes, scan) =
            self.scan_chunk(chunk.file_number, chunk.generation, chunk.data_end.get()).await?;
        Ok(ScannedChunk { generation: chunk.generation, bytes, scan })
    }

    /// Scans a full log chunk, starting at the first block that has a record above `lsn`. That is usually one of the
    /// chunk's last few blocks. Also returns the entries of those records whose block is missing, or `None` if the index is
    /// damaged too.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn rescan_above_lsn(
        &self,
        chunk: &Rc<Chunk>,
        lsn: Lsn,
    ) -> Result<(ScannedChunk, Option<Vec<IndexEntry>>), LogError> {
        let entries = match self.index_entries(chunk).await {
            Err(LogError::IndexLost(_)) => return Ok((self.rescan(chunk).await?, None)),
            entries => entries?,
        };
        let end = chunk.data_end.get();
        let above = entries.iter().filter(|entry| entry.lsn > lsn);
        let from =
            above.clone().map(|entry| entry.first_sector as usize * SECTOR_BYTES).fold(end, usize::min);
        let from = from - from % IO_ALIGNMENT;
        let (mut bytes, bad) = self.read(chunk.file_number, from, end - from).await?;
        let file_offset = self.chunk_offset(chunk.file_number) + from as u64;
        let mut scan = scan(
            &bytes,
            ChunkIdentity { log_id: self.config.log_id, generation: chunk.generation, file_offset },
        );
        scan.decrypt(self.config.cipher.as_ref(), &mut bytes);
        // A lone node treats the missing records as corrupt. Nodes that share the log have no peer to get them from.
        if self.config.nodes.len() > 1 && bad.len() > usize::from(self.has_redundant_copies(&scan)) {
            return Err(possible_lost_write_error(chunk.file_number));
        }
        let is_found =
            |offset| scan.blocks.binary_search_by_key(&offset, |block| from + block.offset).is_ok();
        let is_missing =
            |entry: &&IndexEntry| !entry.copies.slots().any(|slot| is_found(entry.block_offset(slot)));
        let missing = above.filter(is_missing).copied().collect();
        scan.substitute_surviving_copies(&self.config.nodes, from);
        Ok((ScannedChunk { generation: chunk.generation, bytes, scan }, Some(missing)))
    }

    /// Whether the log chunk was written with redundant copies of its blocks, so that it survives the loss of any one
    /// device block.
    fn has_redundant_copies(&self, scan: &ChunkScan) -> bool {
        self.config.nodes.len() > 1 && scan.blocks.iter().any(|block| !block.header.owning_nodes.is_empty())
    }

    fn chunk_from_scan(
        &self,
        generation: LogGeneration,
        file_number: u32,
        scan: &ChunkScan,
        index: ChunkIndex,
    ) -> Chunk {
        let mut node_blocks = [0; super::block::MAX_NODES_PER_LOG];
        for block in &scan.blocks {
            if let Some(slot) = self.slot_of_node(block.header.node) {
                node_blocks[slot] = node_blocks[slot].max(block.header.sequence + 1);
            }
        }
        Chunk {
            generation,
            file_number,
            index: RefCell::new(index),
            data_end: Cell::new(scan.end_offset),
            blocks_per_node: Cell::new(node_blocks),
            is_seal_started: Cell::new(false),
            is_retiring: Cell::new(false),
        }
    }

    /// Returns a node's slot: its index in the log's node list.
    pub fn slot_of_node(&self, node: NodeId) -> Option<usize> {
        self.config.nodes.iter().position(|member| *member == node)
    }

    /// Builds the index of the records found by scanning a log chunk.
    pub(super) fn index_from_scan(&self, bytes: &[u8], scan: &ChunkScan) -> ActiveIndex {
        let mut index = ActiveIndex::default();
        let records: Vec<&ScannedBlock> =
            scan.blocks.iter().filter(|block| block.header.kind == BlockKind::Records).collect();
        let mut rest = records.as_slice();
        while let Some(first) = rest.first() {
            let (copies, stride) = self.find_block_copies(bytes, rest);
            if !copies.is_empty() {
                index_block_copies(&mut index, bytes, first, copies, stride);
            }
            rest = &rest[copies.len().clamp(1, rest.len())..];
        }
        index
    }

    /// Returns the storage nodes that have a copy of the first of `blocks`, and the distance between the
    /// copies in the log chunk. In a log of an older format, copies count only if they follow one another without a
    /// gap.
    fn find_block_copies(&self, bytes: &[u8], blocks: &[&ScannedBlock]) -> (CopyHolderSet, LaneStride) {
        let first = blocks[0];
        if !first.header.owning_nodes.is_empty() {
            let stride = if first.has_damaged_copies { LaneStride::default() } else { first.header.stride() };
            return (first.header.owning_nodes, stride);
        }
        let mut copies = CopyHolderSet::default();
        let Some(slot) = self.slot_of_node(first.header.node) else { return (copies, LaneStride::default()) };
        copies.insert(slot);
        let stride = super::block::block_bytes(first.header.payload_bytes as usize);
        let mut last_slot = slot;
        for (step, block) in blocks.iter().enumerate().skip(1) {
            let Some(slot) = self.slot_of_node(block.header.node) else { break };
            let continues = slot > last_slot
                && block.offset == first.offset + step * stride
                && bytes[block.payload.clone()] == bytes[first.payload.clone()];
            if !continues {
                break;
            }
            copies.insert(slot);
            last_slot = slot;
        }
        (copies, LaneStride::default().with_bytes(stride))
    }
}

fn possible_lost_write_error(file_number: u32) -> LogError {
    let reason =
        format!("{} has a bad sector where its last acknowledged write may be", chunk_name(file_number));
    LogError::ReadFailed(std::io::Error::other(reason))
}

fn chunk_from_footer(
    generation: LogGeneration,
    file_number: u32,
    footer: &Footer,
    index: ChunkIndex,
) -> Chunk {
    Chunk {
        generation,
        file_number,
        index: RefCell::new(index),
        data_end: Cell::new(footer.data_end as usize),
        blocks_per_node: Cell::new(footer.blocks_per_node),
        is_seal_started: Cell::new(true),
        is_retiring: Cell::new(false),
    }
}

fn index_block_copies(
    index: &mut ActiveIndex,
    bytes: &[u8],
    block: &ScannedBlock,
    copies: CopyHolderSet,
    stride: LaneStride,
) {
    let Some(contents) = block.contents(bytes) else { return };
    let (start, payload_bytes) =
        (records_offset(&block.header, &contents), block.header.payload_bytes as usize);
    let placed = BlockPlacement { payload_bytes, offset: block.offset, stride, ..BlockPlacement::default() };
    placed.add_to_index(index, copies, contents.get(start..).unwrap_or_default(), start);
}
