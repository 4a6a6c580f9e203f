//! Reads the scattered records of many pages in one pass over the log, before those pages are made.
//!
//! A bulk UPDATE changes index pages at random, so each block of the log has records of a hundred pages, and each page has
//! records in a hundred blocks. Page by page, every record would cost reading and unpacking a whole block.

use std::collections::btree_map::IntoIter;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, decode_record_prefix};

use super::Shard;
use super::imaging::Wanted;
use crate::log::entry::IndexEntry;
use crate::log::lookup::Found;
use crate::slice::{sort_by_key, yield_if_due};

/// A page is scattered if its records lie in at least so many blocks.
const SCATTERED_BLOCKS: usize = 8;
/// After a page that is not scattered, so many are passed over without a look at the indexes.
const SKIPPED_PAGES: usize = 7;
/// What a record and its place are expected to take in memory.
const BYTES_PER_RECORD: usize = 128;
const MIN_BYTES: usize = 1 << 20;
/// Blocks that are read at a time: at most a megabyte, unless single records are longer than a block.
const BLOCKS_AT_ONCE: usize = 32;

/// Records that were read from one node's undamaged copies.
#[derive(Default)]
pub(super) struct Prefetched {
    slot: usize,
    /// Where each record begins in `bytes`, by LSN.
    starts: Vec<(Lsn, usize)>,
    bytes: Vec<u8>,
}

impl Prefetched {
    /// Bytes that begin with the record, if it was read from this node's copy.
    pub(super) fn record(&self, lsn: Lsn, slot: usize) -> Option<&[u8]> {
        let at =
            self.starts.binary_search_by_key(&lsn, |(lsn, _)| *lsn).ok().filter(|_| slot == self.slot)?;
        Some(&self.bytes[self.starts[at].1..])
    }
}

impl<S: Storage> Shard<S> {
    /// Takes the next of these pages, at least one, and prefetches the records of up to `most_pages` of them. A failure is
    /// ignored here, because making the page meets it again and deals with it.
    pub(super) async fn prefetch_records(
        &self,
        pages: &mut IntoIter<PageId, Wanted>,
        mut most_pages: usize,
    ) -> Vec<(PageId, Wanted)> {
        self.prefetched.take();
        let Some(slot) = self.nodes.iter().position(|node| !node.needs_rebuild.get()) else {
            return pages.collect();
        };
        let max_bytes = self.options.fresh_bytes.max(MIN_BYTES);
        let (mut batch, mut places) = (Vec::new(), Vec::new());
        while places.len() < max_bytes / BYTES_PER_RECORD
            && most_pages > 0
            && let Some((page, wanted)) = pages.next()
        {
            yield_if_due().await;
            batch.push((page, wanted));
            match self.scattered_records(slot, page, wanted).await {
                Some(found) => {
                    places.extend(found);
                    most_pages -= 1;
                }
                None => batch.extend(pages.by_ref().take(SKIPPED_PAGES)),
            }
        }
        let prefetched = self.read_in_log_order(slot, places, max_bytes).await;
        self.prefetched.replace(prefetched);
        batch
    }

    /// The node's records that a page needs from the device, if they are scattered.
    async fn scattered_records(&self, slot: usize, page: PageId, wanted: Wanted) -> Option<Vec<Found>> {
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let stored = store.entry(page).await.ok()?.and_then(|entry| entry.lsn()).unwrap_or(Lsn::ZERO);
        if stored >= wanted.needed {
            return None;
        }
        let mut found = self.log.find(wanted.pg, page, stored, wanted.limit).await.ok()?;
        found.retain(|place| {
            place.entry.copies.contains(slot) && self.log.fresh_record(place, slot).is_none()
        });
        let blocks = found
            .chunk_by(|a, b| (a.chunk.lap, a.entry.block_at(slot)) == (b.chunk.lap, b.entry.block_at(slot)));
        (blocks.count() >= SCATTERED_BLOCKS).then_some(found)
    }

    /// Reads each block once, and keeps the records at these places up to about `max_bytes`.
    async fn read_in_log_order(&self, slot: usize, places: Vec<Found>, max_bytes: usize) -> Prefetched {
        let mut prefetched = Prefetched { slot, ..Prefetched::default() };
        let block_of = |at: &usize| (places[*at].chunk.lap, places[*at].entry.block_at(slot));
        let mut order: Vec<usize> = (0..places.len()).collect();
        sort_by_key(&mut order, block_of).await;
        let blocks: Vec<&[usize]> = order.chunk_by(|a, b| block_of(a) == block_of(b)).collect();
        let of_chunks = blocks.chunk_by(|a, b| block_of(&a[0]).0 == block_of(&b[0]).0);
        for some in of_chunks.flat_map(|blocks| blocks.chunks(BLOCKS_AT_ONCE)) {
            let entries: Vec<IndexEntry> = some.iter().map(|block| places[block[0]].entry).collect();
            let Ok(copies) = self.log.read_copies(&places[some[0][0]].chunk, &entries, slot).await else {
                break;
            };
            for (block, copy) in some.iter().zip(copies) {
                yield_if_due().await;
                let Ok(copy) = copy else { continue };
                for entry in block.iter().map(|at| &places[*at].entry) {
                    let bytes = copy.payload().get(entry.record_at as usize..).unwrap_or_default();
                    if let Ok((record, _)) = decode_record_prefix(bytes) {
                        prefetched.starts.push((entry.lsn, prefetched.bytes.len()));
                        prefetched.bytes.extend_from_slice(record.bytes());
                    }
                }
            }
            if prefetched.bytes.len() >= max_bytes {
                break;
            }
        }
        sort_by_key(&mut prefetched.starts, |(lsn, _)| *lsn).await;
        prefetched
    }
}
