//! The read loop: serves pages to database instances, and records to recoveries and peers. Reads do not wait for writes
//! or for each other.

use std::rc::Rc;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PAGE_BYTES};
use redoubt_protocol::{
    Address, Epochs, Fill, Images, Message, Origin, PageReply, ReadPage, ReadRange, RecordBatch, Records,
    RecordsFor, Refusal, Refused, RequestId, SharedBytes,
};

use super::Shard;
use super::materialise::MakeError;
use crate::error::ShardError;
use crate::inbox::Work;
use crate::log::error::LogError;
use crate::log::lookup::{BlockCopy, Found};
use crate::page_work::PageWork;

/// The maximum number of reads in progress.
const CONCURRENT_READS: usize = 128;

/// A read request that has been accepted and is waiting to be served.
pub(super) enum Job {
    /// A page as of a read point.
    Page {
        /// The slot of the node that serves the read.
        slot: usize,
        /// The requester.
        to: Origin,
        /// The request.
        read: ReadPage,
    },
    /// A range of neighbouring pages.
    Range { slot: usize, to: Origin, range: ReadRange },
    /// The log records in an LSN range.
    Records {
        /// The slot of the node that serves the read.
        slot: usize,
        /// The segment to read from.
        address: Address,
        /// The requester.
        to: Origin,
        /// Who the records are for, which determines the type of the response.
        answer: RecordsFor,
        /// The epochs to include in the response.
        epochs: Epochs,
        /// The start of the LSN range (exclusive).
        after: Lsn,
        /// The end of the LSN range (inclusive).
        upto: Lsn,
        /// The size limit of the response. At least one record is returned.
        max_bytes: u32,
    },
    /// Page images for a peer, sent instead of records.
    Images {
        /// The requester.
        to: Origin,
        /// The response message, without its pages.
        request: Images,
    },
}

impl<S: Storage> Shard<S> {
    pub(super) fn queue_read(&self, job: Job) {
        self.reads.borrow_mut().push_back(job);
        self.reads_waiting.set();
    }

    /// Serves reads until the handle is closed and none is left.
    pub(super) async fn read_loop(&self) -> Result<(), ShardError> {
        let mut running = FuturesUnordered::new();
        let mut is_closed = false;
        loop {
            while running.len() < CONCURRENT_READS {
                let Some(job) = self.reads.borrow_mut().pop_front() else { break };
                running.push(self.serve(job));
            }
            if is_closed && running.is_empty() {
                return Ok(());
            }
            if is_closed {
                running.next().await.unwrap_or(Ok(()))?;
                continue;
            }
            let questions = self.handle.questions();
            let queued = self.reads_waiting.wait();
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
                Some(Either::Left((Work::Messages(messages), _))) => {
                    messages.into_iter().for_each(|(from, message)| self.ask(from, message));
                }
                Some(Either::Left((Work::Closed, _))) => is_closed = true,
                Some(Either::Right(_)) | None => {}
            }
        }
    }

    /// Passes a read request to its segment, which accepts or rejects it.
    fn ask(&self, from: Origin, message: Message) {
        let to = message.address();
        let read = match message {
            Message::ReadPage(read) => read,
            Message::ReadRange(range) => return self.ask_range(from, range),
            _ => return,
        };
        match self.slot_of_segment(to.segment) {
            Some(slot) => {
                let mut segments = self.nodes[slot].segments.borrow_mut();
                let core = segments.get_mut(&to.segment).expect("the segment was just found");
                core.on_read(from, read);
                self.take_outputs(slot, core);
            }
            None => self.refuse(from, to, read.request, Refusal::UnknownSegment),
        }
        // Send any rejection immediately.
        self.deliver();
    }

    pub(super) fn refuse(&self, to: Origin, from: Address, request: RequestId, reason: Refusal) {
        self.outgoing.borrow_mut().push(to, Message::Refused(Refused { from, request, reason }));
    }

    async fn serve(&self, job: Job) -> Result<(), ShardError> {
        match job {
            Job::Page { slot, to, read } => self.serve_page(slot, to, read).await?,
            Job::Records { slot, address, to, answer, epochs, after, upto, max_bytes } => {
                let batch = self.collect_records(slot, address, answer, (after, upto), max_bytes).await?;
                self.answer_records(slot, address, to, answer, epochs, (after, batch));
            }
            Job::Range { slot, to, range } => self.serve_range(slot, to, range).await?,
            Job::Images { to, request } => self.serve_images(to, request).await?,
        }
        self.deliver();
        Ok(())
    }

    async fn serve_page(&self, slot: usize, to: Origin, read: ReadPage) -> Result<(), ShardError> {
        // Materialise inline: the reader is waiting for this single page, and queueing would cost more than the work.
        match self.page_to_serve(PageWork::INLINE, slot, to, read).await {
            Ok(image) => {
                self.count_served(1, PAGE_BYTES);
                let reply = PageReply { from: read.to, request: read.request, image: image.into() };
                self.outgoing.borrow_mut().push(to, Message::PageReply(reply));
            }
            Err(error) => self.refuse_unmade(slot, to, read, error)?,
        }
        Ok(())
    }

    pub(super) fn refuse_unmade(
        &self,
        slot: usize,
        to: Origin,
        read: ReadPage,
        error: MakeError,
    ) -> Result<(), ShardError> {
        let reason = match error {
            MakeError::Shed => Refusal::NoPages,
            MakeError::NewerImage(floor) => Refusal::BelowReadFloor { floor },
            _ => Refusal::Damaged,
        };
        match error {
            // A read error may affect only this location, so just reject the request. The reader will try another node.
            MakeError::Shard(ShardError::Log(LogError::Unreadable(_))) => {}
            MakeError::Shard(error) => return Err(error),
            damage => self.note_damage(slot, read.to.pg, read.page, damage),
        }
        self.refuse(to, read.to, read.request, reason);
        Ok(())
    }

    /// Returns the node's consecutive records from the start of `(after, upto]`, up to `max_bytes`. If any of them
    /// cannot be read, returns only an error.
    pub(super) async fn collect_records(
        &self,
        slot: usize,
        address: Address,
        answer: RecordsFor,
        (after, upto): (Lsn, Lsn),
        max_bytes: u32,
    ) -> Result<Result<Option<RecordBatch>, Refusal>, ShardError> {
        let (pages, coalesced) = {
            let segments = self.nodes[slot].segments.borrow();
            let Some(core) = segments.get(&address.segment) else {
                return Ok(Err(Refusal::UnknownSegment));
            };
            (core.control().pages(), core.status(RequestId::new(0)).coalesced)
        };
        let is_for_peer = matches!(answer, RecordsFor::Peer(_));
        if is_for_peer && self.is_far_behind(address.pg, after, coalesced) {
            return Ok(Err(Refusal::RecordsCollected { floor: coalesced }));
        }
        let kept = is_for_peer.then(|| self.transfers.listings.borrow_mut().take(address.segment, after));
        let mut listing = match kept.flatten() {
            Some(listing) => listing,
            None => self.list_records(slot, address.pg, &pages, (after, upto), max_bytes).await?,
        };
        let mut bytes = Vec::new();
        let mut block: Option<(Found, Rc<BlockCopy>)> = None;
        while let Some(Found { chunk, entry }) = listing.first().filter(|found| found.entry.lsn <= upto) {
            if self.is_voided(slot, address.pg, entry.lsn) {
                listing.advance();
                continue;
            }
            let at_hand = block.as_ref().is_some_and(|(other, _)| {
                other.chunk.lap == chunk.lap && other.entry.block_at(slot) == entry.block_at(slot)
            });
            if !at_hand {
                let copy = match self.log.read_copy(&chunk, &entry, slot).await {
                    Ok(copy) => copy,
                    Err(LogError::Rot | LogError::Unreadable(_)) => {
                        let page = entry.page;
                        let damage = MakeError::DamagedBlock(Box::new(Found { chunk, entry }));
                        self.note_damage(slot, address.pg, page, damage);
                        return Ok(Err(Refusal::Damaged));
                    }
                    Err(error) => return Err(error.into()),
                };
                block = Some((Found { chunk, entry }, copy));
            }
            let (_, copy) = block.as_ref().expect("a block was just read");
            let record = copy.payload().get(entry.record_at as usize..);
            let record = record.and_then(|bytes| redoubt_page::decode_record_prefix(bytes).ok());
            let Some((record, _)) = record else { return Ok(Err(Refusal::Damaged)) };
            if !bytes.is_empty() && bytes.len() + record.bytes().len() > max_bytes as usize {
                break;
            }
            bytes.extend_from_slice(record.bytes());
            listing.advance();
        }
        if bytes.is_empty() && after >= coalesced {
            return Ok(Ok(None));
        }
        let batch = RecordBatch::parse(SharedBytes::from(bytes)).map_err(|_| Refusal::Damaged);
        Ok(match batch {
            Ok(batch) if batch.summary().prev_pg_lsn() <= after => {
                if is_for_peer {
                    let (last, now_ms) = (batch.summary().last(), self.handle.now_ms());
                    self.transfers.listings.borrow_mut().keep(address.segment, last, listing, now_ms);
                }
                Ok(Some(batch))
            }
            // There is a hole before the first record found. Records that have been coalesced may have been recycled.
            _ if after < coalesced => Err(Refusal::RecordsCollected { floor: coalesced }),
            _ => Err(Refusal::Damaged),
        })
    }

    fn answer_records(
        &self,
        slot: usize,
        address: Address,
        to: Origin,
        answer: RecordsFor,
        epochs: Epochs,
        found: (Lsn, Result<Option<RecordBatch>, Refusal>),
    ) {
        let (after, batch) = found;
        match (answer, batch) {
            (RecordsFor::Recovery(request), Err(Refusal::RecordsCollected { .. }))
                if self.is_bare(address.pg) =>
            {
                self.refuse(to, address, request, Refusal::NoPages);
            }
            (RecordsFor::Recovery(request), Ok(batch)) => {
                let records = Records { from: address, request, batch };
                self.outgoing.borrow_mut().push(to, Message::Records(records));
            }
            (RecordsFor::Recovery(request), Err(reason)) => self.refuse(to, address, request, reason),
            (RecordsFor::Peer(peer), Ok(Some(batch))) => {
                self.outgoing.borrow_mut().push(to, Message::Fill(Fill::of_peer(peer, epochs, batch)));
            }
            (RecordsFor::Peer(peer), Err(Refusal::RecordsCollected { .. })) => {
                self.offer_images(slot, to, peer, epochs, (address.segment, after));
            }
            // There is nothing to send. The peer's request will time out.
            (RecordsFor::Peer(_), _) => {}
        }
    }
}
