//! The records that were appended last, in memory.
//!
//! The log is written past the page cache. Without this the whole log would be read back from the device, a block at a time.

use std::collections::VecDeque;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PAGE_BYTES, PageId, PgId, outlines};

use super::entry::IndexEntry;
use super::position::Lap;
use super::ring::{Group, Log};

/// The memory is divided into so many buffers. When all are full, the oldest is used again.
const BUFFERS: usize = 8;
/// A small memory has fewer, larger ones.
const MIN_BUFFER_BYTES: usize = 2048;
/// A record of this size fills its page. A load may take two for that.
const FILLING_BYTES: usize = PAGE_BYTES / 3;
/// A block with more records is no part of a load, and is not searched for such a record.
const MAX_LOAD_RECORDS: u32 = 64;
/// A load's pages are stored when so many buffers have followed theirs. A smaller load leaves its pages to coalescing.
const DUE_AFTER_BUFFERS: usize = 3;
/// So many of the oldest buffers could be used again before their pages are made.
const EXPIRING_BUFFERS: usize = 1;

/// A page, and the record that filled it.
#[derive(Clone, Copy, Debug)]
pub struct FilledPage {
    /// Its group.
    pub pg: PgId,
    /// The page.
    pub page: PageId,
    /// The record.
    pub lsn: Lsn,
}

pub(super) struct Fresh {
    buffer_bytes: usize,
    max_buffers: usize,
    /// The newest first.
    buffers: VecDeque<Buffer>,
}

#[derive(Default)]
struct Buffer {
    records: Vec<u8>,
    /// In rising order: a batch's lap, first sector and offset in the payload, and where it begins here.
    blocks: Vec<((Lap, u32, u32), usize)>,
    /// Those that nobody has taken yet.
    filled: Vec<FilledPage>,
}

impl Buffer {
    /// Splits of index pages among ordinary changes make no load.
    fn is_load(&self) -> bool {
        self.filled.len() * PAGE_BYTES * 2 > self.records.len()
    }
}

impl Fresh {
    pub(super) fn new(max_bytes: usize) -> Self {
        let max_buffers = (max_bytes / MIN_BUFFER_BYTES).clamp(2, BUFFERS);
        Self { buffer_bytes: max_bytes / max_buffers, max_buffers, buffers: [Buffer::default()].into() }
    }

    /// Keeps the records of a batch that is durable.
    pub(super) fn add(&mut self, lap: Lap, first_sector: u32, records_at: u32, group: &Group) {
        let records = &group.body[..];
        if records.is_empty() || records.len() > self.buffer_bytes {
            return;
        }
        if self.buffers[0].records.len() + records.len() > self.buffer_bytes {
            let mut next = self.buffers.remove(self.max_buffers - 1).unwrap_or_default();
            next.records.clear();
            next.blocks.clear();
            next.filled.clear();
            self.buffers.push_front(next);
        }
        let buffer = &mut self.buffers[0];
        buffer.records.reserve_exact(self.buffer_bytes - buffer.records.len());
        buffer.blocks.push(((lap, first_sector, records_at), buffer.records.len()));
        buffer.records.extend_from_slice(records);
        if records.len() >= FILLING_BYTES && group.record_count <= MAX_LOAD_RECORDS {
            let filling = outlines(records).filter(|record| record.len_bytes >= FILLING_BYTES);
            let headers = filling.map(|record| record.header);
            buffer.filled.extend(headers.map(|header| FilledPage {
                pg: header.pg,
                page: header.page_id,
                lsn: header.lsn,
            }));
        }
    }

    /// Bytes that begin with an entry's record, if it is still here.
    pub(super) fn record(&self, lap: Lap, entry: &IndexEntry) -> Option<&[u8]> {
        let wanted = (lap, entry.first_sector, entry.record_at);
        let buffer = self
            .buffers
            .iter()
            .find(|buffer| buffer.blocks.first().is_some_and(|(first, _)| *first <= wanted))?;
        let next = buffer.blocks.partition_point(|(batch, _)| *batch <= wanted);
        let ((found_lap, sector, records_at), start) = buffer.blocks[next - 1];
        let end = buffer.blocks.get(next).map_or(buffer.records.len(), |(_, start)| *start);
        let record = buffer.records[start..end].get(entry.record_at.checked_sub(records_at)? as usize..)?;
        ((found_lap, sector) == (lap, entry.first_sector) && !record.is_empty()).then_some(record)
    }

    /// The oldest buffer whose pages should be stored now.
    fn due(&self) -> Option<usize> {
        (DUE_AFTER_BUFFERS..self.buffers.len().min(BUFFERS - EXPIRING_BUFFERS))
            .rfind(|at| self.buffers[*at].is_load())
    }
}

impl<S: Storage> Log<S> {
    /// The last of the pages that [`Log::take_filled_pages`] would return.
    pub fn last_filled_page(&self) -> Option<FilledPage> {
        let fresh = self.fresh.borrow();
        fresh.buffers[fresh.due()?].filled.last().copied()
    }

    /// Some pages of a large load, whose records will soon have left memory.
    pub fn take_filled_pages(&self) -> Vec<FilledPage> {
        let mut fresh = self.fresh.borrow_mut();
        fresh.due().map(|at| std::mem::take(&mut fresh.buffers[at].filled)).unwrap_or_default()
    }
}
