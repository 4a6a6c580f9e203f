//! Lists the log locations of a segment's records in LSN order, for a peer that is catching up.
//!
//! A chunk's index is ordered by page, so a listing has to read and sort the whole index. But one message may carry
//! only a hundredth of a chunk's records. The unsent part of a listing is therefore cached for the peer's next request.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::{Rc, Weak};

use redoubt_io::Storage;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::SegmentId;

use super::Shard;
use crate::error::ShardError;
use crate::log::entry::IndexEntry;
use crate::log::lookup::RecordLocation;
use crate::log::ring::Chunk;
use crate::time_slice;

/// A lower bound on the size of a record.
const MIN_RECORD_BYTES: usize = 16;
/// The maximum total number of entries, of 48 bytes each, in cached lists of record locations. The newest list is
/// cached regardless of its length.
const MAX_CACHED_ENTRIES: usize = 1 << 21;
/// A cached list of record locations is dropped if it has not been used for this long.
const LISTING_CACHE_TTL_MS: u64 = 6_000;

/// The log locations of consecutive records. The log chunks that hold them are not recycled while this value exists.
pub(super) struct RecordListing {
    chunks: Vec<Rc<Chunk>>,
    /// The log index entries of the records still to be read. Each is paired with the position in `chunks` of the log
    /// chunk that holds the record.
    entries: VecDeque<(usize, IndexEntry)>,
}

impl RecordListing {
    pub(super) fn first_record_location(&self) -> Option<RecordLocation> {
        self.entries
            .front()
            .map(|&(chunk, entry)| RecordLocation { chunk: Rc::clone(&self.chunks[chunk]), entry })
    }

    pub(super) fn advance(&mut self) {
        self.entries.pop_front();
    }
}

/// The log locations of the records that a peer has yet to be sent, cached until its next request. The cache does not
/// keep those log chunks from being recycled.
struct CachedListing {
    segment: SegmentId,
    after_lsn: Lsn,
    cached_at_ms: u64,
    chunks: Vec<Weak<Chunk>>,
    entries: VecDeque<(usize, IndexEntry)>,
}

/// Caches the log locations of records that were looked up for a peer but not sent yet, as lists, oldest first. Each
/// list ends at or below the SCL, so no new record can fall within it.
#[derive(Default)]
pub(super) struct ListingCache(VecDeque<CachedListing>);

impl ListingCache {
    pub(super) fn insert(&mut self, segment: SegmentId, after_lsn: Lsn, rest: RecordListing, now_ms: u64) {
        if rest.entries.is_empty() {
            return;
        }
        let chunks = rest.chunks.iter().map(Rc::downgrade).collect();
        self.0.push_back(CachedListing {
            segment,
            after_lsn,
            cached_at_ms: now_ms,
            chunks,
            entries: rest.entries,
        });
        while self.0.len() > 1
            && self.0.iter().map(|kept| kept.entries.capacity()).sum::<usize>() > MAX_CACHED_ENTRIES
        {
            self.0.pop_front();
        }
    }

    /// Removes and returns the cached locations of a segment's records after LSN `after`. Returns `None` if a log chunk
    /// that they point into has been recycled. `after` may lie in the middle of the cached list, because the requesting
    /// peer may have got some records from another node.
    pub(super) fn take(&mut self, segment: SegmentId, after: Lsn) -> Option<RecordListing> {
        let covers = |kept: &CachedListing| {
            kept.segment == segment
                && kept.after_lsn <= after
                && kept.entries.back().is_some_and(|(_, last)| last.lsn > after)
        };
        let at =
            (0..self.0.len()).filter(|at| covers(&self.0[*at])).max_by_key(|at| self.0[*at].after_lsn)?;
        let CachedListing { chunks, mut entries, .. } = self.0.remove(at)?;
        entries.drain(..entries.partition_point(|(_, entry)| entry.lsn <= after));
        Some(RecordListing { chunks: chunks.iter().map(Weak::upgrade).collect::<Option<_>>()?, entries })
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|kept| now_ms <= kept.cached_at_ms + LISTING_CACHE_TTL_MS);
    }
}

impl<S: Storage> Shard<S> {
    /// Lists the log locations of a storage node's records from the start of an LSN range, at least enough to fill
    /// `max_bytes`. Reads only as many log chunks as needed, starting with the one that has the lowest LSN.
    pub(super) async fn list_records(
        &self,
        slot: usize,
        pg: PgId,
        pages: &Range<u64>,
        (after, upto): (Lsn, Lsn),
        max_bytes: u32,
    ) -> Result<RecordListing, ShardError> {
        let mut chunks = self.log.chunks_overlapping(pg, after, upto);
        let low = |chunk: &Rc<Chunk>| chunk.lsn_range(pg).map_or(Lsn::MAX, |(low, _)| low);
        chunks.sort_by_key(low);
        let enough = max_bytes as usize / MIN_RECORD_BYTES + 1;
        let is_wanted =
            |entry: &IndexEntry| entry.lsn > after && entry.lsn <= upto && entry.copies.contains(slot);
        let mut entries: Vec<(usize, IndexEntry)> = Vec::new();
        for (at, chunk) in chunks.iter().enumerate() {
            let all = self.log.index_entries_for_pages(chunk, pages).await?;
            self.update_counters(|counters| counters.index_entries_read += all.len() as u64);
            entries.extend(all.into_iter().filter(is_wanted).map(|entry| (at, entry)));
            // The next chunk's first records may sort before some of these.
            let complete_below = chunks.get(at + 1).map_or(Lsn::MAX, low);
            if entries.iter().filter(|(_, entry)| entry.lsn < complete_below).count() >= enough {
                entries.retain(|(_, entry)| entry.lsn < complete_below);
                break;
            }
        }
        // If a record has several locations, use the newest, because an older one may have been replaced after damage.
        time_slice::sort_by_key(&mut entries, |(at, entry)| (entry.lsn, Reverse(chunks[*at].generation)))
            .await;
        entries.dedup_by_key(|(_, entry)| entry.lsn);
        Ok(RecordListing { chunks, entries: entries.into() })
    }
}
