//! The read loop: serves pages to database instances, and records to recoveries and peers. Reads do not wait for writes
//! or for each other.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};
use redoubt_protocol::{
    Address, Epochs, GapFill, Message, PageReply, ReadPage, ReadRange, RecordBatch, RecordRequester, Records,
    RejectReason, Rejected, RepairRequest, RequestId, SenderId, SharedBytes, TransferredPages,
};

use super::Shard;
use super::materialise::MaterialiseError;
use crate::error::ShardError;
use crate::inbox::ReadWaitResult;
use crate::log::error::LogError;
use crate::log::lookup::{BlockCopy, RecordLocation};
use crate::lru::Lru;
use crate::page_work::PageJobPool;
use crate::signal::Signal;

/// The maximum number of reads in progress.
const CONCURRENT_READS: usize = 128;

/// A read request that has been accepted and is waiting to be served.
pub(super) enum ReadJob {
    /// A read of one page as of a read point.
    Page {
        /// The slot (index in the shard) of the node that serves the read.
        node_slot: usize,
        /// The connection to which the response is sent.
        to: SenderId,
        /// The page read request.
        read: ReadPage,
    },
    /// A read of a range of neighbouring pages.
    Range { slot: usize, to: SenderId, range: ReadRange },
    /// A peer's read of pages with which it repairs its own copies.
    Repair { slot: usize, to: SenderId, read: ReadPage, request: RepairRequest },
    /// A read of the log records in an LSN range.
    Records {
        /// The slot (index in the shard) of the node that serves the read.
        slot: usize,
        /// The segment to read from.
        address: Address,
        /// The connection to which the response is sent.
        reply_to: SenderId,
        /// The kind of requester that asked for the log records, which determines the type of the response.
        requester_kind: RecordRequester,
        /// The volume and membership epochs to include in the response.
        epochs: Epochs,
        /// The LSN after which the range of records to read starts (exclusive).
        after_lsn: Lsn,
        /// The last LSN (inclusive) of the range of records to read.
        upto_lsn: Lsn,
        /// The size limit of the response. At least one record is returned, even if it exceeds the limit.
        max_bytes: u32,
    },
    /// Page images for a peer, sent instead of records.
    Images {
        /// The connection to which the images are sent.
        to: SenderId,
        /// The response message to send, with its pages still to be filled in.
        response: TransferredPages,
    },
}

/// A cached page, as of a given LSN.
pub(super) struct CachedPage {
    pub(super) page: Page,
    /// All of the page's records up to this LSN have been applied.
    pub(super) applied_up_to_lsn: Lsn,
}

/// The state of the read loop: the reads that wait to be served, and the cache of materialised pages.
pub(super) struct ReadState {
    queue: RefCell<VecDeque<ReadJob>>,
    /// Wakes the read loop when there are reads to serve.
    wake_signal: Signal,
    page_cache: RefCell<Lru<PageId, Rc<CachedPage>>>,
}

impl ReadState {
    pub(super) fn new(cached_pages: usize) -> Self {
        Self {
            queue: RefCell::default(),
            wake_signal: Signal::default(),
            page_cache: Lru::new(cached_pages).into(),
        }
    }

    /// Returns the cached version of a page, if applying log records can bring it to `upto`. A version older than
    /// `contained`, the LSN of the stored page images, is unusable because the log may no longer have the records that
    /// it needs.
    pub(super) fn usable_cached_page(
        &self,
        page: PageId,
        contained: Lsn,
        upto: Lsn,
    ) -> Option<Rc<CachedPage>> {
        self.page_cache
            .borrow_mut()
            .get(page)
            .filter(|cached| (contained..=upto).contains(&cached.applied_up_to_lsn))
            .cloned()
    }

    /// Caches a version of a page, unless a newer one is cached.
    pub(super) fn cache_page(&self, page: PageId, image: &Page, complete_lsn: Lsn) {
        let mut cache = self.page_cache.borrow_mut();
        let newer = cache.get(page).is_some_and(|cached| cached.applied_up_to_lsn > complete_lsn);
        if !newer {
            cache.insert(page, Rc::new(CachedPage { page: image.clone(), applied_up_to_lsn: complete_lsn }));
        }
    }

    pub(super) fn clear_page_cache(&self) {
        self.page_cache.borrow_mut().retain(|_, _| false);
    }
}

impl<S: Storage> Shard<S> {
    pub(super) fn queue_read(&self, job: ReadJob) {
        self.reads.queue.borrow_mut().push_back(job);
        self.reads.wake_signal.set();
    }

    /// Serves reads until the handle is closed and none is left.
    pub(super) async fn read_loop(&self) -> Result<(), ShardError> {
        let mut running = FuturesUnordered::new();
        let mut is_closed = false;
        loop {
            while running.len() < CONCURRENT_READS {
                let Some(job) = self.reads.queue.borrow_mut().pop_front() else { break };
                running.push(self.serve(job));
            }
            if is_closed && running.is_empty() {
                return Ok(());
            }
            if is_closed {
                running.next().await.unwrap_or(Ok(()))?;
                continue;
            }
            let questions = self.handle.wait_for_read_requests();
            let queued = self.reads.wake_signal.wait();
            futures_util::pin_mut!(questions, queued);
            let news = select(questions, queued);
            let news = if running.is_empty() {
                Some(news.await)
            } else {
                match select(news, running.next()).await {
                    Either::Left((news, _)) => Some(news),
                    Either::Right((done, _)) => {
                        done.unwrap_or(Ok(()))?;
                        None
                    }
                }
            };
            match news {
                Some(Either::Left((ReadWaitResult::Messages(messages), _))) => {
                    messages.into_iter().for_each(|(from, message)| self.admit_read(from, message));
                }
                Some(Either::Left((ReadWaitResult::Closed, _))) => is_closed = true,
                Some(Either::Right(_)) | None => {}
            }
        }
    }

    /// Passes a read request to its segment, which accepts or rejects it.
    fn admit_read(&self, from: SenderId, message: Message) {
        let to = message.address();
        let read = match message {
            Message::ReadPage(read) => read,
            Message::ReadRange(range) => return self.admit_range_read(from, range),
            _ => return,
        };
        match self.slot_of_segment(to.segment) {
            Some(slot) => {
                let mut segments = self.nodes[slot].segments.borrow_mut();
                let core = segments.get_mut(&to.segment).expect("the segment was just found");
                core.on_read(from, read);
                self.process_outputs(slot, core);
            }
            None => self.reject(from, to, read.request, RejectReason::UnknownSegment),
        }
        // Send any rejection immediately.
        self.deliver_outgoing();
    }

    pub(super) fn reject(&self, to: SenderId, from: Address, request: RequestId, reason: RejectReason) {
        self.outgoing.borrow_mut().push(to, Message::Rejected(Rejected { from, request, reason }));
    }

    async fn serve(&self, job: ReadJob) -> Result<(), ShardError> {
        match job {
            ReadJob::Page { node_slot, to, read } => self.serve_page(node_slot, to, read).await?,
            ReadJob::Records {
                slot,
                address,
                reply_to,
                requester_kind,
                epochs,
                after_lsn: after,
                upto_lsn: upto,
                max_bytes,
            } => {
                let batch =
                    self.collect_records(slot, address, requester_kind, (after, upto), max_bytes).await?;
                self.send_records(slot, address, reply_to, requester_kind, epochs, (after, batch));
            }
            ReadJob::Range { slot, to, range } => self.serve_range(slot, to, range).await?,
            ReadJob::Repair { slot, to, read, request } => {
                self.serve_repair_pages(slot, to, read, request).await?
            }
            ReadJob::Images { to, response } => self.serve_page_images(to, response).await?,
        }
        self.deliver_outgoing();
        self.recycle_retired_chunks();
        Ok(())
    }

    async fn serve_page(&self, slot: usize, to: SenderId, read: ReadPage) -> Result<(), ShardError> {
        // Materialise inline: the reader is waiting for this single page, and queueing would cost more than the work.
        match self.page_to_serve(PageJobPool::RUN_INLINE, slot, read).await {
            Ok(image) => {
                self.count_served_pages(1, PAGE_BYTES);
                let reply = PageReply { from: read.to, request: read.request, image: image.into() };
                self.outgoing.borrow_mut().push(to, Message::PageReply(reply));
            }
            Err(error) => self.reject_failed_read(slot, to, read, error)?,
        }
        Ok(())
    }

    pub(super) fn reject_failed_read(
        &self,
        slot: usize,
        to: SenderId,
        read: ReadPage,
        error: MaterialiseError,
    ) -> Result<(), ShardError> {
        let reason = match error {
            MaterialiseError::RecordsTrimmed => RejectReason::NoPages,
            MaterialiseError::ImageTooNew(read_floor) => RejectReason::BelowReadFloor { read_floor },
            _ => RejectReason::Damaged,
        };
        match error {
            // A read error may affect only this location, so just reject the request. The reader will try another node.
            MaterialiseError::Shard(ShardError::Log(LogError::ReadFailed(_))) => {}
            MaterialiseError::Shard(error) => return Err(error),
            damage => self.record_damage(slot, read.to.pg, read.page, damage),
        }
        self.reject(to, read.to, read.request, reason);
        Ok(())
    }

    /// Returns a storage node's consecutive log records from the start of the LSN range `(after, upto]`, up to
    /// `max_bytes`. If any of them cannot be read, returns only an error.
    pub(super) async fn collect_records(
        &self,
        slot: usize,
        address: Address,
        purpose: RecordRequester,
        (after, upto): (Lsn, Lsn),
        max_bytes: u32,
    ) -> Result<Result<Option<RecordBatch>, RejectReason>, ShardError> {
        let (pages, coalesced) = {
            let segments = self.nodes[slot].segments.borrow();
            let Some(core) = segments.get(&address.segment) else {
                return Ok(Err(RejectReason::UnknownSegment));
            };
            (core.control_state().page_range(), core.status(RequestId::new(0)).coalesced_lsn)
        };
        let is_for_peer = matches!(purpose, RecordRequester::Peer(_));
        if is_for_peer && self.is_peer_far_behind(address.pg, after, coalesced) {
            return Ok(Err(RejectReason::RecordsGarbageCollected { collected_lsn: coalesced }));
        }
        let kept =
            is_for_peer.then(|| self.transfer_buffers.listings.borrow_mut().take(address.segment, after));
        let mut listing = match kept.flatten() {
            Some(listing) => listing,
            None => self.list_records(slot, address.pg, &pages, (after, upto), max_bytes).await?,
        };
        let mut bytes = Vec::new();
        let mut block: Option<(RecordLocation, Rc<BlockCopy>)> = None;
        while let Some(RecordLocation { chunk, entry }) =
            listing.first_record_location().filter(|found| found.entry.lsn <= upto)
        {
            if self.is_record_truncated(slot, address.pg, entry.lsn) {
                listing.advance();
                continue;
            }
            let at_hand = block.as_ref().is_some_and(|(other, _)| {
                other.chunk.generation == chunk.generation
                    && other.entry.block_offset(slot) == entry.block_offset(slot)
            });
            if !at_hand {
                let location = RecordLocation { chunk, entry };
                let Some(copy) = self.read_block_or_record_damage(slot, address, &location).await? else {
                    if !is_for_peer {
                        self.stop_if_recovery_is_blocked(address.pg, &location)?;
                    }
                    return Ok(Err(RejectReason::Damaged));
                };
                block = Some((location, copy));
            }
            let (_, copy) = block.as_ref().expect("a block was just read");
            let record = copy.payload().get(entry.record_offset as usize..);
            let record = record.and_then(|bytes| redoubt_page::decode_record_prefix(bytes).ok());
            let Some((record, _)) = record else { return Ok(Err(RejectReason::Damaged)) };
            if !bytes.is_empty() && bytes.len() + record.bytes().len() > max_bytes as usize {
                break;
            }
            bytes.extend_from_slice(record.bytes());
            listing.advance();
        }
        if bytes.is_empty() && after >= coalesced {
            return Ok(Ok(None));
        }
        let batch = RecordBatch::parse(SharedBytes::from(bytes)).map_err(|_| RejectReason::Damaged);
        Ok(match batch {
            Ok(batch) if batch.summary().prev_pg_lsn() <= after => {
                if is_for_peer {
                    let (last, now_ms) = (batch.summary().last_lsn(), self.handle.now_ms());
                    self.transfer_buffers.listings.borrow_mut().insert(
                        address.segment,
                        last,
                        listing,
                        now_ms,
                    );
                }
                Ok(Some(batch))
            }
            // There is a hole before the first record found. Records that have been coalesced may have been recycled.
            _ if after < coalesced => Err(RejectReason::RecordsGarbageCollected { collected_lsn: coalesced }),
            _ => Err(RejectReason::Damaged),
        })
    }

    /// Reads the node's copy of the block that holds a record. If the copy is damaged, records that and returns `None`.
    async fn read_block_or_record_damage(
        &self,
        slot: usize,
        address: Address,
        location: &RecordLocation,
    ) -> Result<Option<Rc<BlockCopy>>, ShardError> {
        match self.log.read_copy(&location.chunk, &location.entry, slot).await {
            Ok(copy) => Ok(Some(copy)),
            Err(LogError::Corrupt | LogError::ReadFailed(_)) => {
                let damage = MaterialiseError::DamagedBlock(Box::new(location.clone()));
                self.record_damage(slot, address.pg, location.entry.page, damage);
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn send_records(
        &self,
        slot: usize,
        address: Address,
        to: SenderId,
        purpose: RecordRequester,
        epochs: Epochs,
        found: (Lsn, Result<Option<RecordBatch>, RejectReason>),
    ) {
        let (after, batch) = found;
        match (purpose, batch) {
            (RecordRequester::Recovery(request), Err(RejectReason::RecordsGarbageCollected { .. }))
                if self.is_log_only(address.pg) =>
            {
                self.reject(to, address, request, RejectReason::NoPages);
            }
            (RecordRequester::Recovery(request), Ok(batch)) => {
                let records = Records { from: address, request, batch };
                self.outgoing.borrow_mut().push(to, Message::Records(records));
            }
            (RecordRequester::Recovery(request), Err(reason)) => self.reject(to, address, request, reason),
            (RecordRequester::Peer(peer), Ok(Some(batch))) => {
                self.outgoing
                    .borrow_mut()
                    .push(to, Message::GapFill(GapFill::from_peer(peer, epochs, batch)));
            }
            (RecordRequester::Peer(peer), Err(RejectReason::RecordsGarbageCollected { .. })) => {
                self.offer_images(slot, to, peer, epochs, (address.segment, after));
            }
            // There is nothing to send. The peer's request will time out.
            (RecordRequester::Peer(_), _) => {}
        }
    }
}
