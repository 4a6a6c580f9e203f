//! Sends pages to a peer that is repairing its own copies (`peer_repair.rs`).

use std::ops::Range;
use std::rc::Rc;

use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::{
    Message, ReadPage, RepairReply, RepairRequest, RepairSource, RequestId, SegmentCore, SenderId,
};

use super::Shard;
use super::materialise::MaterialiseError;
use super::read_loop::ReadJob;
use crate::error::ShardError;
use crate::log::entry::IndexEntry;
use crate::log::error::LogError;
use crate::pages::ranges::PageRanges;

const MAX_PAGES_PER_REPLY: usize = 128;
const MAX_CONCURRENT_PAGE_READS: usize = 16;

impl<S: Storage> Shard<S> {
    /// Handles a peer's request for pages. They are read as of an LSN that can no longer be truncated.
    pub(super) fn admit_repair_read(&self, slot: usize, to: SenderId, core: &SegmentCore, read: ReadPage) {
        let read_point = core.max_coalescible_lsn();
        if let Some(request) = RepairRequest::from_read(&read) {
            self.queue_read(ReadJob::Repair { slot, to, read, request });
        } else if read_point >= read.pg_tail && core.check_page_read(&read).is_ok() {
            self.queue_read(ReadJob::Page { node_slot: slot, to, read: ReadPage { read_point, ..read } });
        }
    }

    /// Tells a peer that this node does not have the segment from which it has requested pages.
    pub(super) fn decline_repair_read(&self, to: SenderId, read: &ReadPage) {
        let reply = RepairReply::default().to_page_reply(read.to);
        self.outgoing.borrow_mut().push(to, Message::PageReply(reply));
    }

    /// Responds with as many of the first requested pages as this node can read, which may be none. The epochs do not
    /// matter, so a repair also works while a recovery waits for it.
    pub(super) async fn serve_repair_pages(
        &self,
        slot: usize,
        to: SenderId,
        read: ReadPage,
        request: RepairRequest,
    ) -> Result<(), ShardError> {
        let mut reply = RepairReply::default();
        let mut pages = 0..0;
        let node = &self.nodes[slot];
        if let Some(core) = node.segments.borrow().get(&read.to.segment).filter(|_| !node.needs_rebuild.get())
        {
            let status = core.status(RequestId::new(0));
            let own = core.control_state().page_range();
            let stores_pages = !core.is_log_only() || self.keeps_retired_pages(core);
            let has_pages = status.is_undamaged && stores_pages && status.from == read.to;
            let has_all_pages = has_pages
                && !core.is_removed_from_group()
                && node.store.borrow().unknown_pages().within(own.clone()).next().is_none();
            let scl = status.scl;
            reply.source = Some(RepairSource { scl, has_all_pages });
            reply.complete_lsn = core.max_coalescible_lsn().max(request.min_lsn);
            // A retired segment drops its records above its last VDL, although its SCL still counts them.
            let held_lsn = if core.is_removed_from_group() { core.max_coalescible_lsn() } else { scl };
            if has_pages && held_lsn >= request.min_lsn {
                pages = request.pages.start.max(own.start)..request.pages.end.min(own.end);
            }
        }
        if !pages.is_empty() {
            match self.add_repair_pages(slot, read, pages, &mut reply).await {
                Ok(()) => {}
                // A read error may affect only this location. The requester will try another peer.
                Err(MaterialiseError::Shard(ShardError::Log(LogError::ReadFailed(_)))) => reply.pages.clear(),
                Err(MaterialiseError::Shard(error)) => return Err(error),
                Err(_) => reply = RepairReply::default(),
            }
        }
        // A request begins with a page that the peer lacks, unless it names no LSN and only asks for `has_all_pages`.
        if reply.ranges.first().is_some_and(|first| first.start == request.pages.start)
            && request.min_lsn > Lsn::ZERO
        {
            self.repairs.handovers.on_pages_fetched(read.to.pg);
        }
        self.outgoing.borrow_mut().push(to, Message::PageReply(reply.to_page_reply(read.to)));
        Ok(())
    }

    async fn add_repair_pages(
        &self,
        slot: usize,
        read: ReadPage,
        pages: Range<u64>,
        reply: &mut RepairReply<Vec<u8>>,
    ) -> Result<(), MaterialiseError> {
        let read_point = reply.complete_lsn;
        let (existing, mut readable) = self.list_repair_pages(slot, read, pages, read_point).await?;
        let work = &self.handle.page_job_pool;
        let serve = async |page: PageId| {
            (page, self.page_to_serve(work, slot, ReadPage { page, read_point, ..read }).await)
        };
        let mut served = stream::iter(existing).map(serve).buffered(MAX_CONCURRENT_PAGE_READS);
        while let Some((page, bytes)) = served.next().await {
            match bytes {
                Ok(bytes) => reply.pages.push(bytes),
                Err(error @ MaterialiseError::Shard(_)) => return Err(error),
                Err(damage) => {
                    self.record_damage(slot, read.to.pg, page, damage);
                    readable.remove_page(page.get());
                }
            }
        }
        // A segment that was replaced meanwhile has had its pages removed.
        let is_same_segment = self.nodes[slot].segments.borrow().contains_key(&read.to.segment);
        if !is_same_segment || self.is_log_only(read.to.pg) {
            return Err(MaterialiseError::RecordsTrimmed);
        }
        reply.ranges = readable.iter().collect();
        Ok(())
    }

    /// Returns the first pages of a range that exist, and the part of the range in which there are no others.
    async fn list_repair_pages(
        &self,
        slot: usize,
        read: ReadPage,
        pages: Range<u64>,
        read_point: Lsn,
    ) -> Result<(Vec<PageId>, PageRanges), MaterialiseError> {
        // Search the log first. A page that leaves it meanwhile is then found in the store.
        let applied = self.applied_lsn(slot, read.to.pg);
        let chunks = self.log.chunks_overlapping(read.to.pg, applied, read_point);
        let is_new = |entry: &&IndexEntry| entry.lsn > applied && entry.lsn <= read_point;
        let changed = self.log.changed_pages(chunks, pages, MAX_PAGES_PER_REPLY, is_new).await;
        let changed = changed.map_err(|error| MaterialiseError::Shard(error.into()))?;
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let listing = store.list_pages(changed.page_range.clone(), MAX_PAGES_PER_REPLY).await;
        let listing = listing.map_err(|error| self.handle_store_error(slot, error))?;
        if store.has_damaged_structures() {
            self.background_loop_wakeup.set();
        }
        let mut existing = changed.pages;
        existing.extend(listing.stored);
        let left_out = existing.iter().nth(MAX_PAGES_PER_REPLY);
        let end = left_out.map_or(listing.end, |page| page.get().min(listing.end));
        let mut readable = PageRanges::default();
        readable.insert(changed.page_range.start..end);
        listing.unknown.iter().for_each(|range| readable.remove(range));
        Ok((existing.into_iter().filter(|page| readable.contains(page.get())).collect(), readable))
    }
}
