//! Materialises a page as of a read point, from its newest durable image and the later log records.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{ApplyError, Lsn, Page, PageId, PgId, RecordRef, decode_record_prefix, records};
use redoubt_protocol::PageReplay;

use super::{CachedPage, Shard};
use crate::error::ShardError;
use crate::log::block::block_bytes;
use crate::log::entry::IndexEntry;
use crate::log::error::LogError;
use crate::log::lookup::{BlockCopy, Found};
use crate::log::position::Lap;
use crate::log::ring::CHUNKS_AT_ONCE;
use crate::page_work::PageWork;
use crate::pages::error::StoreError;
use crate::signal::step_back;

/// How many bytes of log blocks are read ahead at a time.
const AHEAD_BYTES: usize = 1 << 20;
/// Up to this many blocks of a chunk are read individually, rather than with a bulk read.
const SINGLE_BLOCKS: usize = 8;
/// The number of records applied before yielding to the shard's other work.
const RECORDS_PER_TURN: usize = 256;
/// Fewer records than this are faster to apply inline than to hand to another thread.
const MIN_SHARED_RECORDS: usize = 16;

/// The reason why a page could not be materialised from one node's data.
#[derive(Debug)]
pub(super) enum MakeError {
    /// The node's image is damaged.
    DamagedImage,
    /// The stored image has this LSN, which is above the read point. Either the read is late, or the node has lost its
    /// read floor.
    NewerImage(Lsn),
    /// The node's copy of a block is damaged.
    DamagedBlock(Box<Found>),
    /// A record is missing, or cannot be applied.
    BrokenChain,
    /// The node's page store is lost, and is being rebuilt.
    LostStore,
    /// The segment is a tail, and has trimmed its records in the meantime.
    Shed,
    /// A shard-wide error that is not specific to this page.
    Shard(ShardError),
}

impl From<ApplyError> for MakeError {
    fn from(_: ApplyError) -> Self {
        Self::BrokenChain
    }
}

impl<S: Storage> Shard<S> {
    /// Materialises a page from the data of the node in `slot`, with every record up to `upto` and none above.
    ///
    /// # Errors
    /// When this node's copies are unusable. Another node's copies may still work.
    pub(super) async fn make_page(
        &self,
        work: &PageWork,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
    ) -> Result<Page, MakeError> {
        loop {
            let contained = self.contained(slot, pg);
            let made = self.try_make_page(work, slot, pg, page, upto, contained).await;
            // The other nodes continue without a node whose store is lost, and drop records that its old images lack.
            if self.nodes[slot].needs_rebuild.get() {
                return Err(MakeError::LostStore);
            }
            if self.is_bare(pg) {
                return Err(MakeError::Shed);
            }
            // If the applied LSN advanced, the coalesced records may have been recycled during the search, and the page
            // could be missing some. In that case retry from the newer image.
            if self.contained(slot, pg) == contained {
                let (made, records) = made?;
                // A page that needed no records is not copied into the cache, because the kernel's page cache has its
                // image.
                if records > 0 {
                    self.note_read(&made, records);
                    self.remember(page, &made, upto);
                }
                return Ok(made);
            }
        }
    }

    /// Returns the LSN up to which a node's images contain a protection group's records. All later records are in the
    /// log.
    pub(super) fn contained(&self, slot: usize, pg: PgId) -> Lsn {
        let node = &self.nodes[slot];
        let segment = node.by_group.borrow().get(&pg).copied();
        segment.map_or(Lsn::ZERO, |segment| node.store.borrow().applied(segment))
    }

    /// Returns the cached page if it can be brought up to `upto`. One older than the applied LSN cannot, because the
    /// records that it needs may have been recycled.
    pub(super) fn cached_page(&self, page: PageId, contained: Lsn, upto: Lsn) -> Option<Rc<CachedPage>> {
        self.cache
            .borrow_mut()
            .get(page)
            .filter(|cached| (contained..=upto).contains(&cached.complete_to))
            .cloned()
    }

    async fn try_make_page(
        &self,
        work: &PageWork,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
        contained: Lsn,
    ) -> Result<(Page, usize), MakeError> {
        if let Some(cached) = self.cached_page(page, contained, upto) {
            if cached.complete_to == upto {
                return Ok((cached.page.clone(), 0));
            }
            let made =
                self.apply_records(work, slot, pg, cached.page.clone(), cached.complete_to, upto).await;
            if made.is_ok() {
                return made;
            }
            // Starting from the stored image may not need the records that failed, so fall back to that.
        }
        let image = self.stored_image(work, slot, page).await?;
        let above = image.lsn();
        if above > upto {
            return Err(MakeError::NewerImage(above));
        }
        self.apply_records(work, slot, pg, image, above, upto).await
    }

    /// Reads a page's durable image on one node. A page that was never stored is returned as absent, with no records
    /// applied.
    pub(super) async fn stored_image(
        &self,
        work: &PageWork,
        slot: usize,
        page: PageId,
    ) -> Result<Page, MakeError> {
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let image = store.read_by(work, page).await.map_err(|error| self.store_failed(slot, error))?;
        Ok(image.unwrap_or_else(|| Page::absent(page)))
    }

    pub(super) fn store_failed(&self, slot: usize, error: StoreError) -> MakeError {
        match error {
            StoreError::Rot(_) => MakeError::DamagedImage,
            StoreError::Lost(_) => {
                self.lose_store(slot);
                MakeError::LostStore
            }
            error => MakeError::Shard(error.into()),
        }
    }

    fn remember(&self, page: PageId, image: &Page, complete_to: Lsn) {
        let mut cache = self.cache.borrow_mut();
        let newer = cache.get(page).is_some_and(|cached| cached.complete_to > complete_to);
        if !newer {
            cache.insert(page, Rc::new(CachedPage { page: image.clone(), complete_to }));
        }
    }

    /// Applies the node's untruncated records in `(above, upto]`, and also returns how many there were. A record that
    /// the log has only for another node counts as lost, because a segment is read only in ranges where it is complete.
    pub(super) async fn apply_records(
        &self,
        work: &PageWork,
        slot: usize,
        pg: PgId,
        page: Page,
        above: Lsn,
        upto: Lsn,
    ) -> Result<(Page, usize), MakeError> {
        let found = self.find_records(pg, page.page_id(), above.max(page.lsn()), upto).await?;
        self.apply_found(work, slot, pg, page, &found).await
    }

    /// Applies the given records, except truncated ones, and also returns how many were applied.
    pub(super) async fn apply_found(
        &self,
        work: &PageWork,
        slot: usize,
        pg: PgId,
        page: Page,
        found: &[Found],
    ) -> Result<(Page, usize), MakeError> {
        let (replay, count) = self.replay_found(work, slot, pg, page, found).await?;
        Ok((replay.finish().ok_or(MakeError::BrokenChain)?, count))
    }

    /// Like `apply_records_at`, but a record that does not apply is not an error.
    pub(super) async fn replay_found(
        &self,
        work: &PageWork,
        slot: usize,
        pg: PgId,
        page: Page,
        mut found: &[Found],
    ) -> Result<(PageReplay, usize), MakeError> {
        let (mut replay, mut count) = (PageReplay::new(page), 0);
        while work.is_shared() && found.len() >= MIN_SHARED_RECORDS {
            // Keep all locations of one record in the same batch.
            let places = found.chunk_by(|a, b| a.entry.lsn == b.entry.lsn).take(RECORDS_PER_TURN);
            let (some, rest) = found.split_at(places.map(<[Found]>::len).sum());
            let (bytes, gathered) = self.gather_records(slot, pg, some).await?;
            let job = move || {
                for record in records(&bytes) {
                    replay.apply(&record.ok()?);
                }
                Some(replay)
            };
            replay = work.run(job).await.ok_or(MakeError::BrokenChain)?;
            (count, found) = (count + gathered, rest);
        }
        let apply = |record: &RecordRef<'_>| {
            replay.apply(record);
            Ok(())
        };
        count += self.for_each_record(slot, pg, found, apply).await?;
        Ok((replay, count))
    }

    /// Returns the concatenated bytes of the given records, except truncated ones, and their count.
    pub(super) async fn gather_records(
        &self,
        slot: usize,
        pg: PgId,
        found: &[Found],
    ) -> Result<(Vec<u8>, usize), MakeError> {
        let mut bytes = Vec::new();
        let gather = |record: &RecordRef<'_>| {
            bytes.extend_from_slice(record.bytes());
            Ok(())
        };
        let count = self.for_each_record(slot, pg, found, gather).await?;
        Ok((bytes, count))
    }

    pub(super) async fn find_records(
        &self,
        pg: PgId,
        page: PageId,
        above: Lsn,
        upto: Lsn,
    ) -> Result<Vec<Found>, MakeError> {
        self.log.find(pg, page, above, upto).await.map_err(|error| MakeError::Shard(error.into()))
    }

    /// Visits the node's copies of the given records in order, skipping truncated ones, and returns how many were
    /// visited.
    pub(super) async fn for_each_record(
        &self,
        slot: usize,
        pg: PgId,
        found: &[Found],
        mut visit: impl FnMut(&RecordRef<'_>) -> Result<(), ApplyError>,
    ) -> Result<usize, MakeError> {
        let is_wanted = |lsn: Lsn| !self.is_voided(slot, pg, lsn);
        let wanted: Vec<&[Found]> =
            found.chunk_by(|a, b| a.entry.lsn == b.entry.lsn).filter(|c| is_wanted(c[0].entry.lsn)).collect();
        let count = wanted.len();
        let on_disk =
            wanted.iter().take_while(|copies| self.log.fresh_record(&copies[0], slot).is_none()).count();
        let is_unread =
            |copies: &&[Found]| self.prefetched.borrow().record(copies[0].entry.lsn, slot).is_none();
        let mut ahead = ReadAhead::new(wanted[..on_disk].iter().copied().filter(is_unread), slot);
        for (done, copies) in (1_usize..).zip(wanted) {
            if done.is_multiple_of(RECORDS_PER_TURN) {
                step_back().await;
            }
            if let Some(bytes) = self.log.fresh_record(&copies[0], slot) {
                let (record, _) = decode_record_prefix(&bytes).map_err(|_| MakeError::BrokenChain)?;
                visit(&record)?;
                continue;
            }
            if let Some(bytes) = self.prefetched.borrow().record(copies[0].entry.lsn, slot) {
                let (record, _) = decode_record_prefix(bytes).map_err(|_| MakeError::BrokenChain)?;
                visit(&record)?;
                continue;
            }
            let (block, record_at) = self.read_any(slot, copies, &mut ahead).await?;
            let bytes = block.payload().get(record_at..);
            let Some((record, _)) = bytes.and_then(|bytes| decode_record_prefix(bytes).ok()) else {
                return Err(MakeError::DamagedBlock(Box::new(copies[0].clone())));
            };
            visit(&record)?;
        }
        Ok(count)
    }

    /// Returns an undamaged block that holds the node's copy of a record, and the record's offset in its payload. Tries
    /// each location, because a damaged one may have been replaced by a newer one.
    async fn read_any<'a>(
        &self,
        slot: usize,
        places: &[Found],
        ahead: &'a mut ReadAhead,
    ) -> Result<(&'a BlockCopy, usize), MakeError> {
        let mut undamaged = None;
        for place in places.iter().filter(|place| place.entry.copies.contains(slot)) {
            let block = block_of(place, slot);
            if !ahead.blocks.contains_key(&block) {
                self.read_block(slot, place, ahead).await.map_err(|error| MakeError::Shard(error.into()))?;
            }
            if ahead.blocks[&block].is_some() {
                undamaged = Some((block, place.entry.record_at as usize));
                break;
            }
        }
        let found = undamaged.and_then(|(block, at)| Some((ahead.blocks.get(&block)?.as_deref()?, at)));
        found.ok_or_else(|| MakeError::DamagedBlock(Box::new(places[0].clone())))
    }

    /// Reads a block. If it is in the read-ahead plan, also reads the blocks that follow it there.
    async fn read_block(&self, slot: usize, place: &Found, ahead: &mut ReadAhead) -> Result<(), LogError> {
        let window = ahead.window(place, slot);
        let read = async |places: &[Found]| {
            if places.len() <= SINGLE_BLOCKS {
                // Read these through the block cache, because neighbouring pages will need them too.
                let copies = places.iter().map(|place| self.log.read_copy(&place.chunk, &place.entry, slot));
                return Ok(join_all(copies).await);
            }
            let entries: Vec<IndexEntry> = places.iter().map(|place| place.entry).collect();
            self.log.read_copies(&places[0].chunk, &entries, slot).await
        };
        let of_chunks = window.chunk_by(|a, b| a.chunk.lap == b.chunk.lap);
        let mut reading = stream::iter(of_chunks).map(read).buffered(CHUNKS_AT_ONCE);
        let mut places = window.iter();
        while let Some(copies) = reading.next().await {
            for (copy, place) in copies?.into_iter().zip(&mut places) {
                let copy = match copy {
                    Ok(copy) => Some(copy),
                    Err(LogError::Rot) => None,
                    Err(error) => return Err(error),
                };
                ahead.blocks.insert(block_of(place, slot), copy);
            }
        }
        Ok(())
    }

    /// Whether a record was truncated by a recovery, according to the node's segment.
    pub(super) fn is_voided(&self, slot: usize, pg: PgId, lsn: Lsn) -> bool {
        let node = &self.nodes[slot];
        let by_group = node.by_group.borrow();
        let segments = node.segments.borrow();
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment));
        core.is_some_and(|core| core.control().history.is_voided(lsn))
    }
}

/// A block's address: its chunk's generation, and its offset in the chunk.
type BlockAt = (Lap, usize);

fn block_of(place: &Found, slot: usize) -> BlockAt {
    (place.chunk.lap, place.entry.block_at(slot))
}

/// Reads the blocks that hold a page's records in batches. A hot page can have thousands of records between two images,
/// each in a different block.
struct ReadAhead {
    /// One record location in each block, in the order in which the blocks are needed.
    foreseen: Vec<Found>,
    /// The index in `planned` of the first block that has not been read.
    next: usize,
    /// The most recently read blocks, with `None` for those that were damaged.
    blocks: BTreeMap<BlockAt, Option<Rc<BlockCopy>>>,
}

impl ReadAhead {
    /// Plans the reads for a sequence of records, each given as its list of locations.
    fn new<'a>(records: impl Iterator<Item = &'a [Found]>, slot: usize) -> Self {
        let first = |places: &[Found]| places.iter().find(|place| place.entry.copies.contains(slot)).cloned();
        let mut foreseen: Vec<Found> = records.filter_map(first).collect();
        foreseen.dedup_by_key(|place| block_of(place, slot));
        Self { foreseen, next: 0, blocks: BTreeMap::new() }
    }

    /// Returns the blocks to read when the block at `location` is needed: that one and the next planned ones, grouped
    /// by chunk.
    fn window(&mut self, place: &Found, slot: usize) -> Vec<Found> {
        let rest = &self.foreseen[self.next..];
        let Some(skipped) = rest.iter().position(|next| block_of(next, slot) == block_of(place, slot)) else {
            return vec![place.clone()];
        };
        self.blocks.clear();
        let mut bytes = 0;
        let fits = |next: &&Found| {
            bytes += block_bytes(next.entry.payload_bytes as usize);
            bytes <= AHEAD_BYTES
        };
        let mut window: Vec<Found> = rest[skipped..].iter().take_while(fits).cloned().collect();
        if window.is_empty() {
            window.push(place.clone());
        }
        self.next += skipped + window.len();
        window
    }
}
