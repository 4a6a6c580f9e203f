//! Finding and reading records of the log.

use std::borrow::Cow;
use std::cell::Ref;
use std::ops::Range;
use std::rc::Rc;

use futures_util::stream::{self, StreamExt};
use redoubt_crypto::Cipher;
use redoubt_io::{FileRange, IoBuf, LogDevice, Storage, is_bad_sector};
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::NodeId;

use super::active::{ActiveIndex, LsnRanges, index_sort_key};
use super::batch_directory::{BlockBatch, decode_batches, records_offset};
use super::block::{BlockError, BlockHeader, HEADER_BYTES, decrypt};
use super::compression::decompress_payload;
use super::entry::IndexEntry;
use super::error::LogError;
use super::position::{LogGeneration, LogId};
use super::ring::{CONCURRENT_CHUNK_READS, Chunk, ChunkIndex, INDEX_COPY_STEP_BYTES, Log};
use super::sealed::{INDEX_BLOCK_BYTES, read_index_block};
use crate::time_slice::{radix_sort, sort_by_key, yield_if_time_slice_used};

/// The location of a record in the log. Holding this value keeps the log chunk that contains the record from being
/// recycled.
#[derive(Clone, Debug)]
pub struct RecordLocation {
    /// The chunk that contains the record.
    pub chunk: Rc<Chunk>,
    /// The index entry that gives the record's position in its log chunk.
    pub entry: IndexEntry,
}

/// One storage node's copy of a log block, which has been read and verified.
#[derive(Debug)]
pub struct BlockCopy {
    header: BlockHeader,
    payload: BlockPayload,
}

#[derive(Debug)]
enum BlockPayload {
    /// An uncompressed block as it was read, and the length of its payload.
    Plain(IoBuf, usize),
    /// The payload alone, with its records decompressed.
    Decompressed(Vec<u8>),
}

impl BlockCopy {
    /// Returns the block's batches, or an empty list if the block is malformed.
    pub fn batches(&self) -> Vec<BlockBatch> {
        decode_batches(&self.header, self.payload()).unwrap_or_default()
    }

    /// The block's payload.
    pub fn payload(&self) -> &[u8] {
        match &self.payload {
            BlockPayload::Plain(buffer, payload_bytes) => &buffer[HEADER_BYTES..HEADER_BYTES + payload_bytes],
            BlockPayload::Decompressed(payload) => payload,
        }
    }
}

impl<S: Storage> Log<S> {
    /// Returns the locations of this page's records with LSNs in `(above, upto]`, in ascending LSN order. A record that
    /// was written more than once appears more than once, newest location first.
    ///
    /// # Errors
    /// When the device fails. A damaged index is rebuilt from the records, unless some of those are damaged too.
    pub async fn find_page_records(
        &self,
        pg: PgId,
        page: PageId,
        above: Lsn,
        upto: Lsn,
    ) -> Result<Vec<RecordLocation>, LogError> {
        let wanted = |entry: &IndexEntry| entry.page == page && entry.lsn > above && entry.lsn <= upto;
        let (mut found, mut blocks) = (Vec::new(), Vec::new());
        for chunk in self.chunks_overlapping(pg, above, upto) {
            while chunk.active_index().is_some_and(|index| index.link_next_entry_batch()) {
                yield_if_time_slice_used().await;
            }
            match &*chunk.index.borrow() {
                ChunkIndex::Open(index) => index.for_each_page_entry(page, |entry| {
                    if wanted(entry) {
                        found.push(RecordLocation { chunk: Rc::clone(&chunk), entry: *entry });
                    }
                }),
                ChunkIndex::Sealed(index) => {
                    blocks.extend(index.blocks_for_page(page).map(|block| (Rc::clone(&chunk), block)));
                }
            }
        }
        let read =
            async |(chunk, block): (Rc<Chunk>, usize)| (self.load_index_block(&chunk, block).await, chunk);
        let mut reading = stream::iter(blocks).map(read).buffered(CONCURRENT_CHUNK_READS);
        while let Some((entries, chunk)) = reading.next().await {
            let entries = entries?;
            let from = entries.partition_point(|entry| (entry.page, entry.lsn) <= (page, above));
            let entries = entries[from..].iter().take_while(|entry| wanted(entry));
            found.extend(entries.map(|entry| RecordLocation { chunk: Rc::clone(&chunk), entry: *entry }));
        }
        found.sort_by_key(|found| (found.entry.lsn, std::cmp::Reverse(found.chunk.generation)));
        Ok(found)
    }

    /// Returns the chunks that may hold the protection group's records with LSNs in `(above, upto]`, oldest first.
    pub fn chunks_overlapping(&self, pg: PgId, above: Lsn, upto: Lsn) -> Vec<Rc<Chunk>> {
        let ring = self.ring.borrow();
        let overlaps =
            |chunk: &&Rc<Chunk>| chunk.lsn_range(pg).is_some_and(|(low, high)| low <= upto && high > above);
        ring.chunks.iter().filter(overlaps).map(Rc::clone).collect()
    }

    /// Returns all index entries of a chunk, sorted by page and LSN.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn index_entries(&self, chunk: &Rc<Chunk>) -> Result<Vec<IndexEntry>, LogError> {
        self.index_entries_for_pages(chunk, &(0..u64::MAX)).await
    }

    /// Like [`Log::index_entries`], but if both the index and some records are damaged, returns the entries of the other
    /// records. A page must not be built from those, because they may lack one of its records.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn surviving_index_entries(&self, chunk: &Rc<Chunk>) -> Result<Vec<IndexEntry>, LogError> {
        match self.index_entries(chunk).await {
            Err(LogError::IndexLost(_)) => {
                let scanned = self.rescan(chunk).await?;
                Ok(self.index_from_scan(&scanned.bytes, &scanned.scan).sorted_entries())
            }
            entries => entries,
        }
    }

    /// Returns a chunk's index entries for a range of pages.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn index_entries_for_pages(
        &self,
        chunk: &Rc<Chunk>,
        pages: &Range<u64>,
    ) -> Result<Vec<IndexEntry>, LogError> {
        let (mut entries, blocks) = match &*chunk.index.borrow() {
            ChunkIndex::Open(index) => (index.entries_for_pages(pages), 0..0),
            ChunkIndex::Sealed(index) => (Vec::new(), index.blocks_for_range(pages)),
        };
        sort_by_key(&mut entries, index_sort_key).await;
        for block in blocks {
            yield_if_time_slice_used().await;
            let all = self.load_index_block(chunk, block).await?;
            entries.extend(all.iter().filter(|entry| pages.contains(&entry.page.get())));
        }
        Ok(entries)
    }

    /// Returns the entries of one block of a chunk's on-disk index. If the block is damaged, they are rebuilt by
    /// scanning the chunk.
    pub(super) async fn load_index_block(
        &self,
        chunk: &Rc<Chunk>,
        block: usize,
    ) -> Result<Rc<Vec<IndexEntry>>, LogError> {
        let (at, first_page) = match &*chunk.index.borrow() {
            ChunkIndex::Sealed(index) => (index.block_offset(block), index.first_page_of_block(block)),
            ChunkIndex::Open(_) => panic!("only a sealed chunk has index blocks"),
        };
        let (device, log_id, generation) = (self.device(chunk), self.config.log_id, chunk.generation);
        let read = async move {
            let bytes = device.read_at(at as u64, INDEX_BLOCK_BYTES).await.ok()?;
            let entries = Vec::from_iter(read_index_block(log_id, generation, block, &bytes)?);
            // The blocks of release 0.6.0 and earlier have no number.
            (entries.first()?.page == first_page).then_some(entries)
        };
        if let Some(entries) = self.index_cache.get((generation, at), read).await {
            return Ok(entries);
        }
        // Return the whole chunk's entries. They are sorted like those of one block, and the caller filters them.
        let (bytes, scan) =
            self.scan_chunk(chunk.file_number, chunk.generation, chunk.data_end.get()).await?;
        let mut nodes = self.config.nodes.iter().zip(chunk.blocks_per_node.get()).enumerate();
        if nodes.any(|(slot, (node, count))| scan.lacks_sealed_blocks(*node, slot, count)) {
            return Err(LogError::IndexLost(chunk.file_number));
        }
        Ok(Rc::new(self.index_from_scan(&bytes, &scan).sorted_entries()))
    }

    /// Returns a slice that starts with the record, if this node holds it and it is in the cache of recently appended
    /// records.
    pub fn cached_record(&self, found: &RecordLocation, slot: usize) -> Option<Ref<'_, [u8]>> {
        let record = Ref::filter_map(self.tail_cache.borrow(), |fresh| {
            fresh.cached_record_bytes(found.chunk.generation, &found.entry)
        });
        record.ok().filter(|_| found.entry.copies.contains(slot))
    }

    /// Reads and verifies one storage node's copy of the log block that an index entry points to. `slot` is the node's
    /// index among those that share the log.
    ///
    /// # Errors
    /// `Corrupt` when verification fails, and `ReadFailed` when the device fails to read.
    ///
    /// # Panics
    /// When the entry has no copy for this node.
    pub async fn read_copy(
        &self,
        chunk: &Rc<Chunk>,
        entry: &IndexEntry,
        slot: usize,
    ) -> Result<Rc<BlockCopy>, LogError> {
        yield_if_time_slice_used().await;
        let (written, device) = (self.expected_block(chunk, entry, slot), self.device(chunk));
        let (at, len) = (entry.block_offset(slot), HEADER_BYTES + entry.payload_bytes as usize);
        let read = async move { written.verify(device.read_at(at as u64, len).await.ok()?).ok() };
        if let Some(copy) = self.block_cache.get((chunk.generation, at), read).await {
            return Ok(copy);
        }
        // Read again to get the error. If the failure was transient, this succeeds.
        let (buffer, _) = self.read(chunk.file_number, at, len).await?;
        written.verify(buffer).map(Rc::new)
    }

    /// Like `read_copy`, for several entries of one chunk, with a separate result for each. They are read in one
    /// request of at most [`redoubt_io::MAX_BULK_READ_BYTES`].
    ///
    /// # Errors
    /// `ReadFailed` when the device fails to read.
    pub async fn read_copies(
        &self,
        chunk: &Rc<Chunk>,
        entries: &[IndexEntry],
        slot: usize,
    ) -> Result<Vec<Result<Rc<BlockCopy>, LogError>>, LogError> {
        let stretch = |entry: &IndexEntry| FileRange {
            offset: entry.block_offset(slot) as u64,
            len: HEADER_BYTES + entry.payload_bytes as usize,
        };
        let ranges: Vec<FileRange> = entries.iter().map(stretch).collect();
        let read = match self.device(chunk).read_ranges(&ranges).await {
            Err(error) if is_bad_sector(&error) => {
                return Ok(stream::iter(entries)
                    .then(|entry| self.read_copy(chunk, entry, slot))
                    .collect()
                    .await);
            }
            read => read.map_err(LogError::ReadFailed)?,
        };
        let mut copies = Vec::with_capacity(entries.len());
        for (entry, bytes) in entries.iter().zip(read) {
            yield_if_time_slice_used().await;
            copies
                .push(self.expected_block(chunk, entry, slot).verify(IoBuf::from_slice(&bytes)).map(Rc::new));
        }
        Ok(copies)
    }

    /// Returns the header values expected in the block that an index entry points to.
    fn expected_block(&self, chunk: &Chunk, entry: &IndexEntry, node_slot: usize) -> ExpectedBlockHeader {
        ExpectedBlockHeader {
            log_id: self.config.log_id,
            generation: chunk.generation,
            offset: self.chunk_offset(chunk.file_number) + entry.block_offset(node_slot) as u64,
            node: self.config.nodes[node_slot],
            node_slot,
            payload_bytes: entry.payload_bytes as usize,
            cipher: self.config.cipher,
        }
    }
}

/// The header values that a log block must have. They distinguish the block from stale or misdirected data at the same
/// position.
#[derive(Clone, Copy)]
struct ExpectedBlockHeader {
    log_id: LogId,
    generation: LogGeneration,
    offset: u64,
    node: NodeId,
    node_slot: usize,
    payload_bytes: usize,
    cipher: Option<Cipher>,
}

impl ExpectedBlockHeader {
    fn verify(self, mut buffer: IoBuf) -> Result<BlockCopy, LogError> {
        let (header, payload) = match BlockHeader::decode(&buffer) {
            Ok(block) => block,
            Err(BlockError::NotABlock | BlockError::Damaged) => return Err(LogError::Corrupt),
        };
        let is_it = header.log_id == self.log_id
            && header.generation == self.generation
            && header.offset == self.offset
            && (header.node == self.node || header.owning_nodes.contains(self.node_slot))
            && payload.len() == self.payload_bytes;
        if !is_it {
            return Err(LogError::Corrupt);
        }
        let payload_bytes = decrypt(self.cipher.as_ref(), &mut buffer).ok_or(LogError::Corrupt)?;
        let stored = &buffer[HEADER_BYTES..][..payload_bytes];
        let payload =
            match decompress_payload(stored, records_offset(&header, stored), header.uncompressed_bytes)
                .ok_or(LogError::Corrupt)?
            {
                Cow::Owned(unpacked) => BlockPayload::Decompressed(unpacked),
                Cow::Borrowed(_) => BlockPayload::Plain(buffer, payload_bytes),
            };
        Ok(BlockCopy { header, payload })
    }
}

impl Chunk {
    /// Whether the chunk's index has been written to disk.
    pub fn is_sealed(&self) -> bool {
        matches!(&*self.index.borrow(), ChunkIndex::Sealed(_))
    }

    fn active_index(&self) -> Option<Ref<'_, ActiveIndex>> {
        let open = Ref::filter_map(self.index.borrow(), |index| match index {
            ChunkIndex::Open(index) => Some(index),
            ChunkIndex::Sealed(_) => None,
        });
        open.ok()
    }

    /// Returns an empty in-memory index for the next log chunk, with a capacity similar to this chunk's index.
    pub(super) fn empty_index_for_next_chunk(&self) -> Option<ActiveIndex> {
        Some(self.active_index()?.empty_with_similar_capacity())
    }

    /// Returns the sorted index entries and the LSN ranges of a full log chunk, or `None` if its index is already on
    /// disk.
    pub(super) async fn sort_active_index(&self) -> Option<(Vec<IndexEntry>, LsnRanges)> {
        const INDEX_ENTRIES_PER_YIELD: usize = INDEX_COPY_STEP_BYTES / size_of::<IndexEntry>();
        let count = self.active_index()?.entry_count();
        let mut order = Vec::with_capacity(count);
        for first in (0..count).step_by(INDEX_ENTRIES_PER_YIELD) {
            yield_if_time_slice_used().await;
            let index = self.active_index()?;
            order.extend(
                index.entries()[first..]
                    .iter()
                    .take(INDEX_ENTRIES_PER_YIELD)
                    .map(|entry| entry.page.get())
                    .zip(first..),
            );
        }
        radix_sort(&mut order).await;
        let (mut entries, mut sorted) = (Vec::<IndexEntry>::with_capacity(count), true);
        for some in order.chunks(INDEX_ENTRIES_PER_YIELD) {
            yield_if_time_slice_used().await;
            let (index, last) = (self.active_index()?, entries.len().saturating_sub(1));
            entries.extend(some.iter().map(|(_, place)| index.entries()[*place]));
            sorted &= entries[last..].is_sorted_by_key(index_sort_key);
        }
        // A page's records are out of order only if a gap was filled late.
        if !sorted {
            sort_by_key(&mut entries, index_sort_key).await;
        }
        Some((entries, self.active_index()?.lsn_ranges().clone()))
    }

    /// Returns the lowest and highest LSN of a protection group in the chunk.
    pub fn lsn_range(&self, pg: PgId) -> Option<(Lsn, Lsn)> {
        match &*self.index.borrow() {
            ChunkIndex::Open(index) => index.lsn_ranges().get(&pg).copied(),
            ChunkIndex::Sealed(index) => index.lsn_ranges().get(&pg).copied(),
        }
    }

    /// Whether any record has been written to the chunk.
    pub(super) fn has_records(&self) -> bool {
        match &*self.index.borrow() {
            ChunkIndex::Open(index) => !index.lsn_ranges().is_empty(),
            ChunkIndex::Sealed(index) => !index.lsn_ranges().is_empty(),
        }
    }

    /// Returns the lowest and highest LSN of every protection group in the chunk.
    pub fn lsn_ranges(&self) -> Vec<(PgId, Lsn, Lsn)> {
        let list = |ranges: &LsnRanges| ranges.iter().map(|(pg, (low, high))| (*pg, *low, *high)).collect();
        match &*self.index.borrow() {
            ChunkIndex::Open(index) => list(index.lsn_ranges()),
            ChunkIndex::Sealed(index) => list(index.lsn_ranges()),
        }
    }
}
