//! Finding and reading records of the log.

use std::borrow::Cow;
use std::cell::Ref;
use std::ops::Range;
use std::rc::Rc;

use futures_util::stream::{self, StreamExt};
use redoubt_crypto::Cipher;
use redoubt_io::{IoBuf, LogDevice, Storage, Stretch, is_bad_sector};
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::NodeId;

use super::active::{ActiveIndex, LsnRanges, index_order};
use super::block::{BlockError, BlockHeader, HEADER_BYTES, decrypt};
use super::boxcar::{Part, parts, records_at};
use super::entry::IndexEntry;
use super::error::LogError;
use super::packing::unpack;
use super::position::{Lap, LogId};
use super::ring::{CHUNKS_AT_ONCE, COPY_STEP_BYTES, Chunk, ChunkIndex, Log};
use super::sealed::{INDEX_BLOCK_BYTES, read_index_block};
use crate::slice::{sort_by_key, sort_by_number, yield_if_due};

/// The location of a record in the log. Holding this value keeps its chunk from being recycled.
#[derive(Clone, Debug)]
pub struct Found {
    /// The chunk that contains the record.
    pub chunk: Rc<Chunk>,
    /// The record's position in the chunk.
    pub entry: IndexEntry,
}

/// One verified copy of a block.
#[derive(Debug)]
pub struct BlockCopy {
    header: BlockHeader,
    payload: Payload,
}

#[derive(Debug)]
enum Payload {
    /// The block as it was read, and the length of its payload.
    Plain(IoBuf, usize),
    /// The payload alone, with its records decompressed.
    Unpacked(Vec<u8>),
}

impl BlockCopy {
    /// Returns the block's batches, or an empty list if the block is malformed.
    pub fn parts(&self) -> Vec<Part> {
        parts(&self.header, self.payload()).unwrap_or_default()
    }

    /// The block's payload.
    pub fn payload(&self) -> &[u8] {
        match &self.payload {
            Payload::Plain(buffer, payload_bytes) => &buffer[HEADER_BYTES..HEADER_BYTES + payload_bytes],
            Payload::Unpacked(payload) => payload,
        }
    }
}

impl<S: Storage> Log<S> {
    /// Returns the locations of this page's records with LSNs in `(above, upto]`, in ascending LSN order. A record that
    /// was written more than once appears more than once, newest location first.
    ///
    /// # Errors
    /// When the device fails. A damaged index is not an error: it is rebuilt from the records.
    pub async fn find(&self, pg: PgId, page: PageId, above: Lsn, upto: Lsn) -> Result<Vec<Found>, LogError> {
        let wanted = |entry: &IndexEntry| entry.page == page && entry.lsn > above && entry.lsn <= upto;
        let (mut found, mut blocks) = (Vec::new(), Vec::new());
        for chunk in self.chunks_with(pg, above, upto) {
            while chunk.open_index().is_some_and(|index| index.link_some()) {
                yield_if_due().await;
            }
            match &*chunk.index.borrow() {
                ChunkIndex::Open(index) => index.for_each_of(page, |entry| {
                    if wanted(entry) {
                        found.push(Found { chunk: Rc::clone(&chunk), entry: *entry });
                    }
                }),
                ChunkIndex::Sealed(index) => {
                    blocks.extend(index.blocks_of(page).map(|block| (Rc::clone(&chunk), block)));
                }
            }
        }
        let read = async |(chunk, block): (Rc<Chunk>, usize)| (self.index_block(&chunk, block).await, chunk);
        let mut reading = stream::iter(blocks).map(read).buffered(CHUNKS_AT_ONCE);
        while let Some((entries, chunk)) = reading.next().await {
            let entries = entries?;
            let from = entries.partition_point(|entry| (entry.page, entry.lsn) <= (page, above));
            let entries = entries[from..].iter().take_while(|entry| wanted(entry));
            found.extend(entries.map(|entry| Found { chunk: Rc::clone(&chunk), entry: *entry }));
        }
        found.sort_by_key(|found| (found.entry.lsn, std::cmp::Reverse(found.chunk.lap)));
        Ok(found)
    }

    /// Returns the chunks that may hold the protection group's records with LSNs in `(above, upto]`, oldest first.
    pub fn chunks_with(&self, pg: PgId, above: Lsn, upto: Lsn) -> Vec<Rc<Chunk>> {
        let ring = self.ring.borrow();
        let overlaps =
            |chunk: &&Rc<Chunk>| chunk.range_of(pg).is_some_and(|(low, high)| low <= upto && high > above);
        ring.chunks.iter().filter(overlaps).map(Rc::clone).collect()
    }

    /// Returns all index entries of a chunk, sorted by page and LSN.
    ///
    /// # Errors
    /// As `find`.
    pub async fn entries(&self, chunk: &Rc<Chunk>) -> Result<Vec<IndexEntry>, LogError> {
        self.entries_in(chunk, &(0..u64::MAX)).await
    }

    /// Returns a chunk's index entries for a range of pages.
    ///
    /// # Errors
    /// As `find`.
    pub async fn entries_in(
        &self,
        chunk: &Rc<Chunk>,
        pages: &Range<u64>,
    ) -> Result<Vec<IndexEntry>, LogError> {
        let (mut entries, blocks) = match &*chunk.index.borrow() {
            ChunkIndex::Open(index) => (index.entries_in(pages), 0..0),
            ChunkIndex::Sealed(index) => (Vec::new(), index.blocks_in(pages)),
        };
        sort_by_key(&mut entries, index_order).await;
        for block in blocks {
            yield_if_due().await;
            let all = self.index_block(chunk, block).await?;
            entries.extend(all.iter().filter(|entry| pages.contains(&entry.page.get())));
        }
        Ok(entries)
    }

    /// Returns the entries of one index block of a sealed chunk. If the block is damaged, they are rebuilt by scanning
    /// the chunk.
    pub(super) async fn index_block(
        &self,
        chunk: &Rc<Chunk>,
        block: usize,
    ) -> Result<Rc<Vec<IndexEntry>>, LogError> {
        let at = match &*chunk.index.borrow() {
            ChunkIndex::Sealed(index) => index.block_at(block),
            ChunkIndex::Open(_) => panic!("only a sealed chunk has index blocks"),
        };
        let (device, log_id, lap) = (self.device(chunk), self.shape.log_id, chunk.lap);
        let read = async move {
            let bytes = device.read_at(at as u64, INDEX_BLOCK_BYTES).await.ok()?;
            Some(read_index_block(log_id, lap, &bytes)?.collect())
        };
        if let Some(entries) = self.recent_entries.get((lap, at), read).await {
            return Ok(entries);
        }
        // Return the whole chunk's entries. They are sorted like those of one block, and the caller filters them.
        let (bytes, scan) = self.scan_chunk(chunk.place, chunk.lap, chunk.data_end.get()).await?;
        Ok(Rc::new(self.index_of_scan(&bytes, &scan).sorted()))
    }

    /// Returns a slice that starts with the record, if this node holds it and it is in the cache of recently appended
    /// records.
    pub fn fresh_record(&self, found: &Found, slot: usize) -> Option<Ref<'_, [u8]>> {
        let record =
            Ref::filter_map(self.fresh.borrow(), |fresh| fresh.record(found.chunk.lap, &found.entry));
        record.ok().filter(|_| found.entry.copies.contains(slot))
    }

    /// Reads and verifies this node's copy of the block that an index entry points to.
    ///
    /// # Errors
    /// `Corrupt` when verification fails, and `Unreadable` when the device fails to read.
    ///
    /// # Panics
    /// When the entry has no copy for this node.
    pub async fn read_copy(
        &self,
        chunk: &Rc<Chunk>,
        entry: &IndexEntry,
        slot: usize,
    ) -> Result<Rc<BlockCopy>, LogError> {
        yield_if_due().await;
        let (written, device) = (self.written(chunk, entry, slot), self.device(chunk));
        let (at, len) = (entry.block_at(slot), HEADER_BYTES + entry.payload_bytes as usize);
        let read = async move { written.check(device.read_at(at as u64, len).await.ok()?).ok() };
        if let Some(copy) = self.recent_copies.get((chunk.lap, at), read).await {
            return Ok(copy);
        }
        // Read again to get the error. If the failure was transient, this succeeds.
        let (buffer, _) = self.read(chunk.place, at, len).await?;
        written.check(buffer).map(Rc::new)
    }

    /// Like `read_copy`, for several entries of one chunk, with a separate result for each. They are read in one
    /// request of at most [`redoubt_io::MAX_BULK_READ_BYTES`].
    ///
    /// # Errors
    /// `Unreadable` when the device fails to read.
    pub async fn read_copies(
        &self,
        chunk: &Rc<Chunk>,
        entries: &[IndexEntry],
        slot: usize,
    ) -> Result<Vec<Result<Rc<BlockCopy>, LogError>>, LogError> {
        let stretch = |entry: &IndexEntry| Stretch {
            offset: entry.block_at(slot) as u64,
            len: HEADER_BYTES + entry.payload_bytes as usize,
        };
        let stretches: Vec<Stretch> = entries.iter().map(stretch).collect();
        let read = match self.device(chunk).read_stretches(&stretches).await {
            Err(error) if is_bad_sector(&error) => {
                return Ok(stream::iter(entries)
                    .then(|entry| self.read_copy(chunk, entry, slot))
                    .collect()
                    .await);
            }
            read => read.map_err(LogError::Unreadable)?,
        };
        let mut copies = Vec::with_capacity(entries.len());
        for (entry, bytes) in entries.iter().zip(read) {
            yield_if_due().await;
            copies.push(self.written(chunk, entry, slot).check(IoBuf::from_slice(&bytes)).map(Rc::new));
        }
        Ok(copies)
    }

    /// Returns the header values expected in the block that an index entry points to.
    fn written(&self, chunk: &Chunk, entry: &IndexEntry, slot: usize) -> Written {
        Written {
            log_id: self.shape.log_id,
            lap: chunk.lap,
            offset: self.chunk_at(chunk.place) + entry.block_at(slot) as u64,
            node: self.shape.nodes[slot],
            slot,
            payload_bytes: entry.payload_bytes as usize,
            cipher: self.shape.cipher,
        }
    }
}

/// The values that distinguish the block written at a position from anything else that might be read there.
#[derive(Clone, Copy)]
struct Written {
    log_id: LogId,
    lap: Lap,
    offset: u64,
    node: NodeId,
    slot: usize,
    payload_bytes: usize,
    cipher: Option<Cipher>,
}

impl Written {
    fn check(self, mut buffer: IoBuf) -> Result<BlockCopy, LogError> {
        let (header, payload) = match BlockHeader::decode(&buffer) {
            Ok(block) => block,
            Err(BlockError::NotABlock | BlockError::Damaged) => return Err(LogError::Rot),
        };
        let is_it = header.log_id == self.log_id
            && header.lap == self.lap
            && header.offset == self.offset
            && (header.node == self.node || header.holders.contains(self.slot))
            && payload.len() == self.payload_bytes;
        if !is_it {
            return Err(LogError::Rot);
        }
        let payload_bytes = decrypt(self.cipher.as_ref(), &mut buffer).ok_or(LogError::Rot)?;
        let stored = &buffer[HEADER_BYTES..][..payload_bytes];
        let payload =
            match unpack(stored, records_at(&header, stored), header.plain_bytes).ok_or(LogError::Rot)? {
                Cow::Owned(unpacked) => Payload::Unpacked(unpacked),
                Cow::Borrowed(_) => Payload::Plain(buffer, payload_bytes),
            };
        Ok(BlockCopy { header, payload })
    }
}

impl Chunk {
    /// Whether the chunk's index has been written to disk.
    pub fn is_sealed(&self) -> bool {
        matches!(&*self.index.borrow(), ChunkIndex::Sealed(_))
    }

    fn open_index(&self) -> Option<Ref<'_, ActiveIndex>> {
        let open = Ref::filter_map(self.index.borrow(), |index| match index {
            ChunkIndex::Open(index) => Some(index),
            ChunkIndex::Sealed(_) => None,
        });
        open.ok()
    }

    /// An empty index for the chunk that follows this one.
    pub(super) fn next_index(&self) -> Option<ActiveIndex> {
        Some(self.open_index()?.successor())
    }

    /// Returns the sorted entries and the LSN ranges of a full chunk, or `None` if it is already sealed.
    pub(super) async fn sort_open_index(&self) -> Option<(Vec<IndexEntry>, LsnRanges)> {
        const STEP: usize = COPY_STEP_BYTES / size_of::<IndexEntry>();
        let count = self.open_index()?.entry_count();
        let mut order = Vec::with_capacity(count);
        for first in (0..count).step_by(STEP) {
            yield_if_due().await;
            let index = self.open_index()?;
            order.extend(
                index.entries()[first..].iter().take(STEP).map(|entry| entry.page.get()).zip(first..),
            );
        }
        sort_by_number(&mut order).await;
        let (mut entries, mut sorted) = (Vec::<IndexEntry>::with_capacity(count), true);
        for some in order.chunks(STEP) {
            yield_if_due().await;
            let (index, last) = (self.open_index()?, entries.len().saturating_sub(1));
            entries.extend(some.iter().map(|(_, place)| index.entries()[*place]));
            sorted &= entries[last..].is_sorted_by_key(index_order);
        }
        // A page's records are out of order only if a gap was filled late.
        if !sorted {
            sort_by_key(&mut entries, index_order).await;
        }
        Some((entries, self.open_index()?.ranges().clone()))
    }

    /// Returns the lowest and highest LSN of a protection group in the chunk.
    pub fn range_of(&self, pg: PgId) -> Option<(Lsn, Lsn)> {
        match &*self.index.borrow() {
            ChunkIndex::Open(index) => index.ranges().get(&pg).copied(),
            ChunkIndex::Sealed(index) => index.ranges().get(&pg).copied(),
        }
    }

    /// Returns the lowest and highest LSN of every protection group in the chunk.
    pub fn ranges(&self) -> Vec<(PgId, Lsn, Lsn)> {
        let list = |ranges: &LsnRanges| ranges.iter().map(|(pg, (low, high))| (*pg, *low, *high)).collect();
        match &*self.index.borrow() {
            ChunkIndex::Open(index) => list(index.ranges()),
            ChunkIndex::Sealed(index) => list(index.ranges()),
        }
    }
}
