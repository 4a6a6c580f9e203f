//! Prefetches the scattered records of many pages in one pass over the log, before those pages are coalesced.
//!
//! A bulk UPDATE changes index pages at random, so each log block has records of a hundred pages, and each page has
//! records in a hundred blocks. Going page by page, every record would cost reading and decompressing a whole block.

use std::collections::btree_map::IntoIter;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, decode_record_prefix};

use super::Shard;
use super::pacing::PageImageWritePriority;
use super::page_updates::PageImageLsnTarget;
use crate::error::ShardError;
use crate::log::block::SECTOR_BYTES;
use crate::log::entry::IndexEntry;
use crate::log::layout::ZONE_COUNT;
use crate::log::lookup::RecordLocation;
use crate::log::page_hash::PageIdBuildHasher;
use crate::log::ring::Chunk;
use crate::time_slice::{radix_sort, yield_if_time_slice_used};

/// A page's log records count as scattered, and are prefetched, if they are in at least this many blocks.
const MIN_BLOCKS_TO_PREFETCH: usize = 8;
/// After a page whose log records are not worth prefetching, this many pages are skipped without an index lookup. This
/// applies only while most lookups find nothing worth prefetching.
const PAGES_SKIPPED_PER_MISS: usize = 7;
/// The estimated memory use of one record and its location.
const MEMORY_BYTES_PER_RECORD: usize = 128;
/// The number of record locations processed between two checks of whether the task's time slice is used up.
const LOCATIONS_PER_YIELD_CHECK: usize = 4096;
/// The number of log blocks that are read at a time when records are prefetched. They total at most a megabyte, unless
/// a single record is longer than a normal block.
const BLOCKS_PER_READ: usize = 32;

/// Log records that were read ahead for coalescing, from one storage node's undamaged copies.
#[derive(Default)]
pub(super) struct PrefetchedRecords {
    node_slot: usize,
    /// Where each record begins in `bytes`, by LSN.
    offset_by_lsn: HashMap<Lsn, usize, PageIdBuildHasher>,
    bytes: Vec<u8>,
}

impl PrefetchedRecords {
    /// Returns a slice that starts with the record at `lsn`, if the record was prefetched from this node's copy of the
    /// log.
    pub(super) fn record(&self, lsn: Lsn, slot: usize) -> Option<&[u8]> {
        let start = self.offset_by_lsn.get(&lsn).filter(|_| slot == self.node_slot)?;
        Some(&self.bytes[*start..])
    }

    /// Stores the record at the start of `bytes`, unless it cannot be decoded.
    fn insert(&mut self, lsn: Lsn, bytes: &[u8]) {
        if let Ok((record, _)) = decode_record_prefix(bytes) {
            self.offset_by_lsn.insert(lsn, self.bytes.len());
            self.bytes.extend_from_slice(record.bytes());
        }
    }
}

/// A batch of pages that are coalesced together. It also lists the log locations to prefetch, for pages whose records
/// are scattered over many log blocks.
#[derive(Default)]
struct PrefetchBatch {
    pages: Vec<(PageId, PageImageLsnTarget)>,
    locations: Vec<RecordLocation>,
}

impl<S: Storage> Shard<S> {
    /// Takes the next batch of pages to coalesce (at least one), and prefetches the log records of up to `max_pages` of
    /// them. The batch may also get pages from the later log chunks in `ahead`, if their records there are scattered
    /// over many blocks. Read errors are ignored here; they recur, and are handled, when the page is materialised.
    pub(super) async fn prefetch_records(
        &self,
        pages: &mut IntoIter<PageId, PageImageLsnTarget>,
        mut max_pages: usize,
        ahead: &[Rc<Chunk>],
        priority: PageImageWritePriority,
    ) -> Result<Vec<(PageId, PageImageLsnTarget)>, ShardError> {
        self.coalesce_state.prefetched_records.take();
        let Some(slot) = self.nodes.iter().position(|node| !node.needs_rebuild.get()) else {
            return Ok(pages.collect());
        };
        let (mut batch, mut misses) = (PrefetchBatch::default(), 0);
        while self.has_prefetch_capacity(&batch)
            && max_pages > 0
            && let Some((page, wanted)) = pages.next()
        {
            yield_if_time_slice_used().await;
            self.pause_if_contended(priority).await?;
            batch.pages.push((page, wanted));
            let Some(stored) = self.stored_lsn_if_outdated(slot, page, wanted).await else { continue };
            if let Some(found) = self.find_scattered_records(slot, page, stored, wanted).await {
                batch.locations.extend(found);
                max_pages -= 1;
            } else {
                misses += 1;
                let skipped = if misses > batch.locations.len() { PAGES_SKIPPED_PER_MISS } else { 0 };
                batch.pages.extend(pages.by_ref().take(skipped));
            }
        }
        self.add_pages_of_later_chunks(slot, &mut batch, ahead, priority).await?;
        let prefetched =
            self.read_in_log_order(slot, batch.locations, self.prefetch_budget_bytes(), priority).await?;
        self.coalesce_state.prefetched_records.replace(prefetched);
        Ok(batch.pages)
    }

    fn prefetch_budget_bytes(&self) -> usize {
        self.options.tail_cache_bytes.max(self.options.prefetch_bytes).max(MEMORY_BYTES_PER_RECORD)
    }

    fn has_prefetch_capacity(&self, batch: &PrefetchBatch) -> bool {
        batch.locations.len() < self.prefetch_budget_bytes() / MEMORY_BYTES_PER_RECORD
    }

    /// Extends a batch of pages to coalesce with pages from later log chunks whose records are scattered over many log
    /// blocks. Otherwise each later chunk would reread the same blocks for only a few more pages. Applies only if the
    /// batch already reads more than a chunk's worth of blocks.
    async fn add_pages_of_later_chunks(
        &self,
        slot: usize,
        batch: &mut PrefetchBatch,
        ahead: &[Rc<Chunk>],
        priority: PageImageWritePriority,
    ) -> Result<(), ShardError> {
        let chunk_bytes = self.identity.borrow().log_chunk_bytes / self.nodes.len().min(ZONE_COUNT);
        let (mut read_bytes, mut blocks) = (0, HashSet::<_, PageIdBuildHasher>::default());
        let exceeds_chunk = |place: &RecordLocation| {
            if blocks.insert(block_sort_key(place, slot)) {
                read_bytes += place.entry.payload_bytes as usize;
            }
            read_bytes > chunk_bytes
        };
        if ahead.is_empty() || !batch.locations.iter().any(exceeds_chunk) {
            return Ok(());
        }
        let mut limits = BTreeMap::new();
        limits.extend(batch.pages.iter().map(|(_, wanted)| (wanted.pg, wanted.max_lsn)));
        let mut seen: HashSet<_, PageIdBuildHasher> = batch.pages.iter().map(|(page, _)| *page).collect();
        let mut examined = 0;
        for chunk in ahead {
            // Examining a page costs only a fraction of reading a block for one record.
            if !self.has_prefetch_capacity(batch) || examined > batch.locations.len() {
                break;
            }
            let Ok(entries) = self.log.index_entries(chunk).await else { break };
            for entry in entries.chunk_by(|a, b| a.page == b.page).map(|of_page| of_page[0]) {
                yield_if_time_slice_used().await;
                if !self.has_prefetch_capacity(batch) || !seen.insert(entry.page) {
                    continue;
                }
                examined += 1;
                self.pause_if_contended(priority).await?;
                let Some((&pg, &max_lsn)) =
                    self.pg_of_page(entry.page).and_then(|pg| limits.get_key_value(&pg))
                else {
                    continue;
                };
                let wanted = PageImageLsnTarget { pg, min_lsn: entry.lsn, max_lsn };
                if entry.lsn <= max_lsn
                    && let Some(stored) = self.stored_lsn_if_outdated(slot, entry.page, wanted).await
                    && let Some(found) = self.find_scattered_records(slot, entry.page, stored, wanted).await
                {
                    batch.pages.push((entry.page, wanted));
                    batch.locations.extend(found);
                }
            }
        }
        Ok(())
    }

    /// Returns the LSN of a page's stored version on one storage node, if that version is older than `target` requires.
    /// `slot` is the node's index in the shard.
    async fn stored_lsn_if_outdated(
        &self,
        slot: usize,
        page: PageId,
        target: PageImageLsnTarget,
    ) -> Option<Lsn> {
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let stored = store.entry(page).await.ok()?.and_then(|entry| entry.lsn()).unwrap_or(Lsn::ZERO);
        (stored < target.min_lsn).then_some(stored)
    }

    /// Returns the log locations of the records that a page needs on this storage node, so that they can be prefetched.
    /// Returns `None` if they are in few blocks or are all cached. Otherwise cached records are included, because a
    /// bulk job evicts them before the page is built.
    async fn find_scattered_records(
        &self,
        slot: usize,
        page: PageId,
        stored: Lsn,
        target: PageImageLsnTarget,
    ) -> Option<Vec<RecordLocation>> {
        let mut found = self.log.find_page_records(target.pg, page, stored, target.max_lsn).await.ok()?;
        found.retain(|place| place.entry.copies.contains(slot));
        if self.log.cached_record(found.first()?, slot).is_some() {
            return None;
        }
        let blocks = found.chunk_by(|a, b| {
            (a.chunk.generation, a.entry.block_offset(slot))
                == (b.chunk.generation, b.entry.block_offset(slot))
        });
        (blocks.count() >= MIN_BLOCKS_TO_PREFETCH).then_some(found)
    }

    /// Collects the records at these locations, up to about `max_bytes`, reading each log block only once.
    async fn read_in_log_order(
        &self,
        node_slot: usize,
        mut locations: Vec<RecordLocation>,
        max_bytes: usize,
        priority: PageImageWritePriority,
    ) -> Result<PrefetchedRecords, ShardError> {
        let offset_by_lsn = HashMap::with_capacity_and_hasher(locations.len(), PageIdBuildHasher::default());
        let mut prefetched = PrefetchedRecords { node_slot, offset_by_lsn, bytes: Vec::new() };
        let mut order = Vec::with_capacity(locations.len());
        for some in locations.chunks(LOCATIONS_PER_YIELD_CHECK) {
            yield_if_time_slice_used().await;
            order.extend(some.iter().map(|place| (block_sort_key(place, node_slot), place)));
        }
        radix_sort(&mut order).await;
        let mut blocks = Vec::new();
        for same in order.chunk_by(|(a, _), (b, _)| a == b) {
            yield_if_time_slice_used().await;
            blocks.push((same[0].1, same));
        }
        let of_chunks = blocks.chunk_by(|(a, _), (b, _)| a.chunk.generation == b.chunk.generation);
        for some in of_chunks.flat_map(|blocks| blocks.chunks(BLOCKS_PER_READ)) {
            self.pause_if_contended(priority).await?;
            let mut unread = Vec::new();
            for (first, block) in some {
                yield_if_time_slice_used().await;
                let keep_fresh = |(_, place): &(u64, &RecordLocation)| {
                    self.log
                        .cached_record(place, node_slot)
                        .map(|bytes| prefetched.insert(place.entry.lsn, &bytes))
                };
                if block.iter().try_for_each(keep_fresh).is_none() {
                    unread.push((first.entry, *block));
                }
            }
            let entries: Vec<IndexEntry> = unread.iter().map(|(entry, _)| *entry).collect();
            let copies = match entries.is_empty() {
                true => Vec::new(),
                false => {
                    self.log.read_copies(&some[0].0.chunk, &entries, node_slot).await.unwrap_or_default()
                }
            };
            for ((_, block), copy) in unread.into_iter().zip(copies) {
                yield_if_time_slice_used().await;
                let Ok(copy) = copy else { continue };
                for (_, RecordLocation { entry, .. }) in block {
                    prefetched.insert(
                        entry.lsn,
                        copy.payload().get(entry.record_offset as usize..).unwrap_or_default(),
                    );
                }
            }
            if prefetched.bytes.len() >= max_bytes {
                break;
            }
        }
        while !locations.is_empty() {
            yield_if_time_slice_used().await;
            locations.truncate(locations.len().saturating_sub(LOCATIONS_PER_YIELD_CHECK));
        }
        Ok(prefetched)
    }
}

/// Returns a key that sorts log blocks in log order. It uses only the low 32 bits of the log chunk's generation
/// (sequence number), which are enough to tell apart all chunks that exist at one time.
fn block_sort_key(location: &RecordLocation, slot: usize) -> u64 {
    location.chunk.generation.get() << 32 | (location.entry.block_offset(slot) / SECTOR_BYTES) as u64
}
