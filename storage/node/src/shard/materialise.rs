//! Materialises a page as of a read point, from its newest durable image and the later log records.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{ApplyError, Lsn, Page, PageId, PgId, RecordRef, decode_record_prefix, records};
use redoubt_protocol::PageReplay;

use super::Shard;
use crate::error::ShardError;
use crate::log::block::block_bytes;
use crate::log::entry::IndexEntry;
use crate::log::error::LogError;
use crate::log::lookup::{BlockCopy, RecordLocation};
use crate::log::position::LogGeneration;
use crate::log::ring::CONCURRENT_CHUNK_READS;
use crate::page_work::PageJobPool;
use crate::pages::error::StoreError;
use crate::signal::yield_now;

/// How many bytes of log blocks are read ahead at a time.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// If at most this many blocks of a log chunk are needed, they are read one by one rather than with a bulk read.
const MAX_INDIVIDUAL_BLOCK_READS: usize = 8;
/// The number of records applied before yielding to the shard's other work.
const RECORDS_PER_YIELD: usize = 256;
/// The minimum number of log records for which applying them to a page is handed to another thread. Fewer are faster to
/// apply inline.
const MIN_OFFLOADED_RECORDS: usize = 16;

/// The reason why a page could not be materialised from one node's data.
#[derive(Debug)]
pub(super) enum MaterialiseError {
    /// The node's image is damaged.
    DamagedImage,
    /// The stored image has this LSN, which is above the read point. Either the read arrived after the read floor had
    /// passed its read point, or the node has lost its read floor.
    ImageTooNew(Lsn),
    /// This storage node's copy of a log block is damaged.
    DamagedBlock(Box<RecordLocation>),
    /// A record is missing, or cannot be applied.
    BrokenChain,
    /// The node's page store is damaged beyond use, and is being rebuilt.
    LostStore,
    /// The segment is a tail (log-only) segment, and has dropped the needed records since the read was accepted.
    RecordsTrimmed,
    /// A shard-wide error that is not specific to this page.
    Shard(ShardError),
}

impl From<ApplyError> for MaterialiseError {
    fn from(_: ApplyError) -> Self {
        Self::BrokenChain
    }
}

impl<S: Storage> Shard<S> {
    /// Builds a page from one storage node's stored image and log records, applying every record up to `upto` and none
    /// above. `slot` is the node's index in the shard.
    ///
    /// # Errors
    /// When this node's copies are unusable. Another node's copies may still work.
    pub(super) async fn materialise_page(
        &self,
        work: &PageJobPool,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
    ) -> Result<Page, MaterialiseError> {
        loop {
            let contained = self.applied_lsn(slot, pg);
            let made = self.try_materialize_page(work, slot, pg, page, upto, contained).await;
            // The other nodes continue without a node whose store is lost, and drop records that its old images lack.
            if self.nodes[slot].needs_rebuild.get() {
                return Err(MaterialiseError::LostStore);
            }
            if self.is_log_only(pg) {
                return Err(MaterialiseError::RecordsTrimmed);
            }
            // If the applied LSN advanced, the coalesced records may have been recycled during the search, and the page
            // could be missing some. In that case retry from the newer image.
            if self.applied_lsn(slot, pg) == contained {
                let (made, records) = made?;
                // A page that needed no records is not copied into the cache, because the kernel's page cache has its
                // image.
                if records > 0 {
                    self.on_page_materialized(&made, records);
                    self.reads.cache_page(page, &made, upto);
                }
                return Ok(made);
            }
        }
    }

    /// Returns the LSN up to which a node's page images include all of a protection group's records. All later records
    /// are in the log.
    pub(super) fn applied_lsn(&self, slot: usize, pg: PgId) -> Lsn {
        let node = &self.nodes[slot];
        let segment = node.segment_by_group.borrow().get(&pg).copied();
        segment.map_or(Lsn::ZERO, |segment| node.store.borrow().applied_lsn(segment))
    }

    async fn try_materialize_page(
        &self,
        work: &PageJobPool,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
        applied_lsn: Lsn,
    ) -> Result<(Page, usize), MaterialiseError> {
        if let Some(cached) = self.reads.usable_cached_page(page, applied_lsn, upto) {
            if cached.applied_up_to_lsn == upto {
                return Ok((cached.page.clone(), 0));
            }
            let made =
                self.apply_records(work, slot, pg, cached.page.clone(), cached.applied_up_to_lsn, upto).await;
            if made.is_ok() {
                return made;
            }
            // Starting from the stored image may not need the records that failed, so fall back to that.
        }
        if self.nodes[slot].store.borrow().is_unknown(page) {
            return self.rebuild_page_from_log(work, slot, pg, page, upto).await;
        }
        let image = self.stored_image(work, slot, page).await?;
        let above = image.lsn();
        if above > upto {
            return Err(MaterialiseError::ImageTooNew(above));
        }
        self.apply_records(work, slot, pg, image, above, upto).await
    }

    /// Reads a page's durable image on one node. A page that was never stored is returned as absent, with no records
    /// applied.
    pub(super) async fn stored_image(
        &self,
        work: &PageJobPool,
        slot: usize,
        page: PageId,
    ) -> Result<Page, MaterialiseError> {
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let image =
            store.read_using_pool(work, page).await.map_err(|error| self.handle_store_error(slot, error))?;
        Ok(image.unwrap_or_else(|| Page::never_written(page)))
    }

    pub(super) fn handle_store_error(&self, slot: usize, error: StoreError) -> MaterialiseError {
        match error {
            StoreError::Corrupt(_) => MaterialiseError::DamagedImage,
            StoreError::Lost(_) => {
                self.mark_page_store_lost(slot);
                MaterialiseError::LostStore
            }
            error => MaterialiseError::Shard(error.into()),
        }
    }

    /// Applies a storage node's untruncated records in `(above, upto]` to a page, and returns the page and the number
    /// of records. The node should have every record in that range. If the shard's shared log has one only for another
    /// node, this node's copy counts as lost.
    pub(super) async fn apply_records(
        &self,
        work: &PageJobPool,
        slot: usize,
        pg: PgId,
        page: Page,
        above: Lsn,
        upto: Lsn,
    ) -> Result<(Page, usize), MaterialiseError> {
        let found = self.find_records(pg, page.page_id(), above.max(page.lsn()), upto).await?;
        self.apply_records_at(work, slot, pg, page, &found).await
    }

    /// Applies the given records to a page, skipping truncated ones. Returns the page and the number of records
    /// applied.
    pub(super) async fn apply_records_at(
        &self,
        work: &PageJobPool,
        slot: usize,
        pg: PgId,
        page: Page,
        found: &[RecordLocation],
    ) -> Result<(Page, usize), MaterialiseError> {
        let (replay, count) = self.replay_records_at(work, slot, pg, page, found).await?;
        Ok((replay.finish().ok_or(MaterialiseError::BrokenChain)?, count))
    }

    /// Applies the log records at the given locations to a page. Unlike in `apply_records_at`, a record that cannot be
    /// applied is not an error.
    pub(super) async fn replay_records_at(
        &self,
        work: &PageJobPool,
        slot: usize,
        pg: PgId,
        page: Page,
        mut found: &[RecordLocation],
    ) -> Result<(PageReplay, usize), MaterialiseError> {
        let (mut replay, mut count) = (PageReplay::new(page), 0);
        while work.uses_shared_queues() && found.len() >= MIN_OFFLOADED_RECORDS {
            // Keep all locations of one record in the same batch.
            let places = found.chunk_by(|a, b| a.entry.lsn == b.entry.lsn).take(RECORDS_PER_YIELD);
            let (some, rest) = found.split_at(places.map(<[RecordLocation]>::len).sum());
            let (bytes, gathered) = self.gather_records(slot, pg, some).await?;
            replay = replay_gathered_records(work, replay, bytes, gathered).await?;
            (count, found) = (count + gathered, rest);
        }
        let apply = |record: &RecordRef<'_>| {
            replay.apply(record);
            Ok(())
        };
        count += self.for_each_record(slot, pg, found, apply).await?;
        Ok((replay, count))
    }

    /// Reads the log records at the locations in `found`, skipping truncated ones. Returns their concatenated bytes and
    /// their count.
    pub(super) async fn gather_records(
        &self,
        slot: usize,
        pg: PgId,
        found: &[RecordLocation],
    ) -> Result<(Vec<u8>, usize), MaterialiseError> {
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
    ) -> Result<Vec<RecordLocation>, MaterialiseError> {
        self.log
            .find_page_records(pg, page, above, upto)
            .await
            .map_err(|error| MaterialiseError::Shard(error.into()))
    }

    /// Calls `visit` for a storage node's copies of the log records at the locations in `found`, in order, skipping
    /// truncated ones. Returns how many were visited.
    pub(super) async fn for_each_record(
        &self,
        slot: usize,
        pg: PgId,
        found: &[RecordLocation],
        mut visit: impl FnMut(&RecordRef<'_>) -> Result<(), ApplyError>,
    ) -> Result<usize, MaterialiseError> {
        let is_wanted = |lsn: Lsn| !self.is_record_truncated(slot, pg, lsn);
        let wanted: Vec<&[RecordLocation]> =
            found.chunk_by(|a, b| a.entry.lsn == b.entry.lsn).filter(|c| is_wanted(c[0].entry.lsn)).collect();
        let count = wanted.len();
        let on_disk =
            wanted.iter().take_while(|copies| self.log.cached_record(&copies[0], slot).is_none()).count();
        let is_unread = |copies: &&[RecordLocation]| {
            self.coalesce_state.prefetched_records.borrow().record(copies[0].entry.lsn, slot).is_none()
        };
        let mut ahead = BlockReadAhead::new(wanted[..on_disk].iter().copied().filter(is_unread), slot);
        for (done, copies) in (1_usize..).zip(wanted) {
            if done.is_multiple_of(RECORDS_PER_YIELD) {
                yield_now().await;
            }
            if let Some(bytes) = self.log.cached_record(&copies[0], slot) {
                let (record, _) = decode_record_prefix(&bytes).map_err(|_| MaterialiseError::BrokenChain)?;
                visit(&record)?;
                continue;
            }
            if let Some(bytes) =
                self.coalesce_state.prefetched_records.borrow().record(copies[0].entry.lsn, slot)
            {
                let (record, _) = decode_record_prefix(bytes).map_err(|_| MaterialiseError::BrokenChain)?;
                visit(&record)?;
                continue;
            }
            let (block, record_at) = self.read_first_valid_block(slot, copies, &mut ahead).await?;
            let bytes = block.payload().get(record_at..);
            let Some((record, _)) = bytes.and_then(|bytes| decode_record_prefix(bytes).ok()) else {
                return Err(MaterialiseError::DamagedBlock(Box::new(copies[0].clone())));
            };
            visit(&record)?;
        }
        Ok(count)
    }

    /// Returns an undamaged log block that holds the node's copy of a record, and the record's offset in the block's
    /// payload. Tries all `locations`, because a damaged copy may have been written again elsewhere.
    async fn read_first_valid_block<'a>(
        &self,
        slot: usize,
        locations: &[RecordLocation],
        ahead: &'a mut BlockReadAhead,
    ) -> Result<(&'a BlockCopy, usize), MaterialiseError> {
        let mut undamaged = None;
        for place in locations.iter().filter(|place| place.entry.copies.contains(slot)) {
            let block = block_address(place, slot);
            if !ahead.blocks.contains_key(&block) {
                self.read_block(slot, place, ahead)
                    .await
                    .map_err(|error| MaterialiseError::Shard(error.into()))?;
            }
            if ahead.blocks[&block].is_some() {
                undamaged = Some((block, place.entry.record_offset as usize));
                break;
            }
        }
        let found = undamaged.and_then(|(block, at)| Some((ahead.blocks.get(&block)?.as_deref()?, at)));
        found.ok_or_else(|| MaterialiseError::DamagedBlock(Box::new(locations[0].clone())))
    }

    /// Reads a log block. If the block is among those planned for read-ahead, also reads the next planned blocks.
    async fn read_block(
        &self,
        slot: usize,
        location: &RecordLocation,
        ahead: &mut BlockReadAhead,
    ) -> Result<(), LogError> {
        let window = ahead.blocks_to_read(location, slot);
        let read = async |places: &[RecordLocation]| {
            if places.len() <= MAX_INDIVIDUAL_BLOCK_READS {
                // Read these through the block cache, because neighbouring pages will need them too.
                let copies = places.iter().map(|place| self.log.read_copy(&place.chunk, &place.entry, slot));
                return Ok(join_all(copies).await);
            }
            let entries: Vec<IndexEntry> = places.iter().map(|place| place.entry).collect();
            self.log.read_copies(&places[0].chunk, &entries, slot).await
        };
        let of_chunks = window.chunk_by(|a, b| a.chunk.generation == b.chunk.generation);
        let mut reading = stream::iter(of_chunks).map(read).buffered(CONCURRENT_CHUNK_READS);
        let mut places = window.iter();
        while let Some(copies) = reading.next().await {
            for (copy, place) in copies?.into_iter().zip(&mut places) {
                let copy = match copy {
                    Ok(copy) => Some(copy),
                    Err(LogError::Corrupt) => None,
                    Err(error) => return Err(error),
                };
                ahead.blocks.insert(block_address(place, slot), copy);
            }
        }
        Ok(())
    }

    /// Whether a record was truncated by a recovery, according to the truncation history of the node's segment.
    pub(super) fn is_record_truncated(&self, slot: usize, pg: PgId, lsn: Lsn) -> bool {
        let node = &self.nodes[slot];
        let by_group = node.segment_by_group.borrow();
        let segments = node.segments.borrow();
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment));
        core.is_some_and(|core| core.control_state().history.is_truncated(lsn))
    }
}

/// Applies `count` concatenated records to a page, on any thread if they are many.
pub(super) async fn replay_gathered_records(
    work: &PageJobPool,
    mut replay: PageReplay,
    bytes: Vec<u8>,
    count: usize,
) -> Result<PageReplay, MaterialiseError> {
    let job = move || {
        for record in records(&bytes) {
            replay.apply(&record.ok()?);
        }
        Some(replay)
    };
    let replayed =
        if work.uses_shared_queues() && count >= MIN_OFFLOADED_RECORDS { work.run(job).await } else { job() };
    replayed.ok_or(MaterialiseError::BrokenChain)
}

/// A log block's address: the generation (sequence number) of its log chunk, and its offset in that chunk.
type LogBlockAddress = (LogGeneration, usize);

fn block_address(location: &RecordLocation, slot: usize) -> LogBlockAddress {
    (location.chunk.generation, location.entry.block_offset(slot))
}

/// Reads ahead, in batches, the log blocks that hold a page's records. A frequently changed page can have thousands of
/// records between two images, each in a different block.
struct BlockReadAhead {
    /// The log blocks to read, in the order in which they are needed. Each is given by the location of one of its
    /// records.
    planned_reads: Vec<RecordLocation>,
    /// The index in `planned_reads` of the first block that has not been read.
    next_read_index: usize,
    /// The most recently read blocks, with `None` for those that were damaged.
    blocks: BTreeMap<LogBlockAddress, Option<Rc<BlockCopy>>>,
}

impl BlockReadAhead {
    /// Plans the log block reads for a sequence of records, on the storage node with index `slot`. Each record is given
    /// as the list of its locations in the log.
    fn new<'a>(records: impl Iterator<Item = &'a [RecordLocation]>, slot: usize) -> Self {
        let first = |places: &[RecordLocation]| {
            places.iter().find(|place| place.entry.copies.contains(slot)).cloned()
        };
        let mut planned_reads: Vec<RecordLocation> = records.filter_map(first).collect();
        planned_reads.dedup_by_key(|place| block_address(place, slot));
        Self { planned_reads, next_read_index: 0, blocks: BTreeMap::new() }
    }

    /// Returns the log blocks to read when the one at `location` is needed: that block and the next ones in the
    /// read-ahead plan, grouped by log chunk.
    fn blocks_to_read(&mut self, location: &RecordLocation, slot: usize) -> Vec<RecordLocation> {
        let rest = &self.planned_reads[self.next_read_index..];
        let Some(skipped) =
            rest.iter().position(|next| block_address(next, slot) == block_address(location, slot))
        else {
            return vec![location.clone()];
        };
        self.blocks.clear();
        let mut bytes = 0;
        let fits = |next: &&RecordLocation| {
            bytes += block_bytes(next.entry.payload_bytes as usize);
            bytes <= READ_AHEAD_BYTES
        };
        let mut window: Vec<RecordLocation> = rest[skipped..].iter().take_while(fits).cloned().collect();
        if window.is_empty() {
            window.push(location.clone());
        }
        self.next_read_index += skipped + window.len();
        window
    }
}
