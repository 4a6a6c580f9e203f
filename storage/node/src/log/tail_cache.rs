//! An in-memory cache of the most recently appended records.
//!
//! Log writes bypass the page cache, so without this cache the whole log would be read back from the device, one block
//! at a time.

use std::collections::VecDeque;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PAGE_BYTES, PageId, PgId, record_summaries};

use super::compression::MIN_BYTES_TO_COMPRESS;
use super::entry::IndexEntry;
use super::position::LogGeneration;
use super::ring::{Log, WriteGroup};

/// The number of buffers that the cache is divided into. When all are full, the oldest is reused.
const BUFFER_COUNT: usize = 8;
/// The minimum size of one of the tail cache's buffers. A small cache uses fewer buffers rather than smaller ones.
const MIN_BUFFER_BYTES: usize = 2048;
/// A record of at least this size is assumed to fill its page. A bulk load may use two such records per page.
const PAGE_FILLING_RECORD_BYTES: usize = PAGE_BYTES / 3;
/// A log block with more records than this is assumed not to be part of a bulk load, unless it consists of compressed
/// images. It is not searched for records that fill a whole page.
const MAX_RECORDS_PER_BULK_LOAD_BLOCK: u32 = 64;
/// During a bulk load, pages are stored as images once this many buffers of the log record cache have been started
/// after the one that holds their records. A load that fills fewer buffers is left to normal coalescing.
const IMAGE_STORE_DELAY_BUFFERS: usize = 3;
/// How many of the oldest buffers in the cache of recent log records are skipped when looking for bulk-loaded pages to
/// store. Those buffers could be reused before the pages have been built from their records.
const OLDEST_BUFFERS_TO_SKIP: usize = 1;

/// A page filled by a bulk load, and the record that filled it.
#[derive(Clone, Copy, Debug)]
pub struct BulkLoadedPage {
    /// The page's protection group.
    pub pg: PgId,
    /// The page's ID.
    pub page: PageId,
    /// The LSN of the record that filled the page.
    pub lsn: Lsn,
}

pub(super) struct TailCache {
    buffer_bytes: usize,
    max_buffers: usize,
    /// The buffers, newest first.
    buffers: VecDeque<TailBuffer>,
}

#[derive(Default)]
struct TailBuffer {
    records: Vec<u8>,
    /// The cached batches, in ascending order. Each entry has the batch's location in the log (chunk generation, first
    /// sector of the block, offset in the payload), and then its offset in `records`.
    batch_offsets: Vec<((LogGeneration, u32, u32), usize)>,
    /// The pages that a bulk load has filled and that `take_bulk_loaded_pages` has not returned yet.
    bulk_loaded_pages: Vec<BulkLoadedPage>,
}

impl TailBuffer {
    /// Whether the buffer consists mostly of page-filling records. Occasional index page splits among ordinary changes
    /// do not count as a bulk load.
    fn is_bulk_load(&self) -> bool {
        self.bulk_loaded_pages.len() * PAGE_BYTES * 2 > self.records.len()
    }
}

impl TailCache {
    pub(super) fn new(max_bytes: usize) -> Self {
        let max_buffers = (max_bytes / MIN_BUFFER_BYTES).clamp(2, BUFFER_COUNT);
        Self { buffer_bytes: max_bytes / max_buffers, max_buffers, buffers: [TailBuffer::default()].into() }
    }

    /// Caches the records of a durable batch.
    pub(super) fn add(
        &mut self,
        generation: LogGeneration,
        first_sector: u32,
        records_at: u32,
        group: &WriteGroup,
    ) {
        let records = &group.body[..];
        if records.is_empty() || records.len() > self.buffer_bytes {
            return;
        }
        if self.buffers[0].records.len() + records.len() > self.buffer_bytes {
            let mut next = self.buffers.remove(self.max_buffers - 1).unwrap_or_default();
            next.records.clear();
            next.batch_offsets.clear();
            next.bulk_loaded_pages.clear();
            self.buffers.push_front(next);
        }
        let buffer = &mut self.buffers[0];
        buffer.records.reserve_exact(self.buffer_bytes - buffer.records.len());
        buffer.batch_offsets.push(((generation, first_sector, records_at), buffer.records.len()));
        buffer.records.extend_from_slice(records);
        // Compressed images can be short, but a long block of them is recognisable by not being compressed itself.
        let may_have_images = records.len() >= MIN_BYTES_TO_COMPRESS && group.compressed.is_none();
        let may_have_long_records = records.len() >= PAGE_FILLING_RECORD_BYTES
            && group.record_count <= MAX_RECORDS_PER_BULK_LOAD_BLOCK;
        if may_have_images || may_have_long_records {
            let filling = record_summaries(records)
                .filter(|record| record.is_compressed_image || record.len_bytes >= PAGE_FILLING_RECORD_BYTES);
            let headers = filling.map(|record| record.header);
            buffer.bulk_loaded_pages.extend(headers.map(|header| BulkLoadedPage {
                pg: header.pg,
                page: header.page_id,
                lsn: header.lsn,
            }));
        }
    }

    /// Returns a slice that starts with the entry's record, if the record is still cached.
    pub(super) fn cached_record_bytes(&self, generation: LogGeneration, entry: &IndexEntry) -> Option<&[u8]> {
        let wanted = (generation, entry.first_sector, entry.record_offset);
        let buffer = self
            .buffers
            .iter()
            .find(|buffer| buffer.batch_offsets.first().is_some_and(|(first, _)| *first <= wanted))?;
        let next = buffer.batch_offsets.partition_point(|(batch, _)| *batch <= wanted);
        let ((found_lap, sector, records_at), start) = buffer.batch_offsets[next - 1];
        let end = buffer.batch_offsets.get(next).map_or(buffer.records.len(), |(_, start)| *start);
        let record =
            buffer.records[start..end].get(entry.record_offset.checked_sub(records_at)? as usize..)?;
        ((found_lap, sector) == (generation, entry.first_sector) && !record.is_empty()).then_some(record)
    }

    /// Returns the index of the oldest cache buffer whose bulk-loaded pages are now due to be stored as page images.
    fn next_buffer_to_store(&self) -> Option<usize> {
        (IMAGE_STORE_DELAY_BUFFERS..self.buffers.len().min(BUFFER_COUNT - OLDEST_BUFFERS_TO_SKIP))
            .rfind(|at| self.buffers[*at].is_bulk_load())
    }
}

impl<S: Storage> Log<S> {
    /// Returns the last page in the next batch of bulk-loaded pages, without taking the batch as
    /// [`Log::take_bulk_loaded_pages`] does.
    pub fn last_bulk_loaded_page(&self) -> Option<BulkLoadedPage> {
        let fresh = self.tail_cache.borrow();
        fresh.buffers[fresh.next_buffer_to_store()?].bulk_loaded_pages.last().copied()
    }

    /// Takes the next batch of pages that a bulk load has filled, and whose log records are about to be evicted from
    /// the in-memory cache of the log's tail.
    pub fn take_bulk_loaded_pages(&self) -> Vec<BulkLoadedPage> {
        let mut fresh = self.tail_cache.borrow_mut();
        fresh
            .next_buffer_to_store()
            .map(|at| std::mem::take(&mut fresh.buffers[at].bulk_loaded_pages))
            .unwrap_or_default()
    }
}
