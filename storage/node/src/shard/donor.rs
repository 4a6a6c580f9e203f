//! Sends page images to a peer that is too far behind to catch up from this node's log.
//!
//! `CatchUp` decides when a message is sent, and keeps this node's images from advancing beyond the transfer's LSN. The
//! code here runs in the read loop, and materialises the pages one message ahead.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{
    Address, CatchUpEvent, Epochs, Message, SegmentId, SenderId, StoredPage, TransferId, TransferredPages,
};

use super::Shard;
use super::materialise::MaterialiseError;
use crate::error::ShardError;
use crate::log::changed::ChangedPages;
use crate::pages::error::StoreError;
use crate::pages::transfer::to_stored_page;

/// The maximum number of pages in one message of a page transfer. The number is also limited to an eighth of the page
/// cache's size.
const MAX_MESSAGE_PAGES: usize = 128;
/// The maximum number of pages in a transfer's first message. That is also the offer, whose pages are often discarded.
const MAX_OFFERED_PAGES: usize = 4;
/// The maximum number of pages in one message that must be materialised by applying log records, which is much slower
/// than reading an image.
const MAX_MATERIALIZED_PAGES_PER_MESSAGE: usize = 32;
/// How many pages are materialised concurrently, since each waits for its image and records to be read.
const MAX_CONCURRENT_PAGE_BUILDS: usize = 16;
/// The maximum number of stored pages examined to fill one message of a page transfer to a peer.
const MAX_SCANNED_PAGES_PER_MESSAGE: usize = 1024;
/// A segment that is missing records from more than this many log chunks is sent pages instead, even if the log still
/// has all the records. A frequently changed page is then sent once, rather than as many records.
const MAX_CHUNKS_TO_CATCH_UP_BY_RECORDS: usize = 8;

/// Data that a node has read ahead while sending pages to a peer that is catching up.
#[derive(Default)]
pub(super) struct DonorReadAhead {
    /// The message after the one that was sent last.
    next_message: Option<TransferredPages>,
    /// The next pages to send whose stored images lack some of their log records. Paired with the LSN up to which the
    /// log was searched for such pages.
    changed_pages_in_log: Option<(Lsn, Rc<ChangedPages>)>,
}

impl<S: Storage> Shard<S> {
    /// Proposes to send page images to a peer, because the records that it requested are no longer in the log.
    pub(super) fn offer_images(
        &self,
        slot: usize,
        to: SenderId,
        peer: Address,
        epochs: Epochs,
        requested: (SegmentId, Lsn),
    ) {
        let (segment, above) = requested;
        // A receiver asks for the records above its transfer's target. An offer would displace its request for pages.
        if self.nodes.len() == 1 && self.catch_up.borrow().is_sending_older_changes(segment, peer, above) {
            return;
        }
        let mut segments = self.nodes[slot].segments.borrow_mut();
        let Some(core) = segments.get_mut(&segment) else { return };
        core.offer_page_images(to, peer, epochs, above);
        self.process_outputs(slot, core);
    }

    /// Whether a peer that lacks the records above the LSN `above` should be sent pages instead of records. It should
    /// if the missing records that this node has already coalesced span many log chunks.
    pub(super) fn is_peer_far_behind(&self, pg: PgId, above: Lsn, coalesced: Lsn) -> bool {
        above < coalesced
            && self.log.chunks_overlapping(pg, above, coalesced).len() > MAX_CHUNKS_TO_CATCH_UP_BY_RECORDS
    }

    /// Sends a peer one message of page images, and prepares the next message while that one is in transit.
    pub(super) async fn serve_page_images(
        &self,
        to: SenderId,
        request: TransferredPages,
    ) -> Result<(), ShardError> {
        let id = TransferId::from_message(&request);
        if let Some(slot) = self.slot_of_segment(request.from) {
            self.send_images_and_read_ahead(slot, to, request).await?;
        }
        self.handle_catch_up_event(CatchUpEvent::ServePagesFinished(id));
        Ok(())
    }

    async fn send_images_and_read_ahead(
        &self,
        slot: usize,
        to: SenderId,
        request: TransferredPages,
    ) -> Result<(), ShardError> {
        let ahead = self.with_read_ahead(&request, |ahead| ahead.next_message.take());
        let position =
            |message: &TransferredPages| (message.read_point, message.changed_after_lsn, message.first_page);
        let made = match ahead.filter(|ahead| position(ahead) == position(&request)) {
            Some(TransferredPages { images, next_page, .. }) => {
                Some(TransferredPages { images, next_page, ..request.clone() })
            }
            None => self.make_images_message(slot, request.clone()).await?,
        };
        let Some(message) = made.filter(|_| !self.is_log_only(request.to.pg)) else { return Ok(()) };
        let next_page = message.next_page;
        self.update_counters(|counters| counters.peer_images_sent += message.images.len() as u64);
        self.outgoing.borrow_mut().push(to, Message::TransferredPages(message));
        self.handle_catch_up_event(CatchUpEvent::PagesSent(TransferId::from_message(&request)));
        self.deliver_outgoing();
        if let Some(first_page) = next_page {
            let next =
                self.make_images_message(slot, TransferredPages { first_page, ..request.clone() }).await?;
            self.with_read_ahead(&request, |ahead| ahead.next_message = next);
        }
        Ok(())
    }

    fn with_read_ahead<T>(
        &self,
        request: &TransferredPages,
        change: impl FnOnce(&mut DonorReadAhead) -> T,
    ) -> T {
        change(
            self.transfer_buffers
                .read_ahead
                .borrow_mut()
                .entry(TransferId::from_message(request))
                .or_default(),
        )
    }

    async fn make_images_message(
        &self,
        slot: usize,
        offer: TransferredPages,
    ) -> Result<Option<TransferredPages>, ShardError> {
        let made = self.collect_page_images(slot, &offer).await?;
        Ok(made.map(|(images, next_page)| TransferredPages { images, next_page, ..offer }))
    }

    /// Returns the page images for the next message to a peer that is catching up, and the page at which the following
    /// message starts. Returns `None` if they are damaged or no longer available at the requested LSN; the peer then
    /// retries or asks another node.
    async fn collect_page_images(
        &self,
        slot: usize,
        offer: &TransferredPages,
    ) -> Result<Option<(Vec<StoredPage>, Option<PageId>)>, ShardError> {
        let (pg, node) = (offer.to.pg, &self.nodes[slot]);
        let Some(Range { start, end }) =
            node.segments.borrow().get(&offer.from).map(|core| core.control_state().page_range())
        else {
            return Ok(None);
        };
        let changed = self.find_pages_changed_in_log(slot, offer, end).await?;
        let (in_log, known_end) = (&changed.pages, changed.page_range.end);
        let store = Rc::clone(&node.store.borrow());
        let first = offer.first_page.get();
        let stored = match store.page_ids_in_range(first..known_end, MAX_SCANNED_PAGES_PER_MESSAGE).await {
            Ok(stored) => stored,
            Err(StoreError::Lost(_)) => {
                self.mark_page_store_lost(slot);
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };
        let full = stored.last().filter(|_| stored.len() == MAX_SCANNED_PAGES_PER_MESSAGE);
        let stop = full.map_or(known_end, |last| last.get() + 1);
        let mut pages = stored;
        pages.extend(in_log.range(offer.first_page..).take_while(|page| page.get() < stop));
        pages.sort();
        pages.dedup();
        let limit = if first == start { MAX_OFFERED_PAGES } else { MAX_MESSAGE_PAGES };
        let most_pages = (self.options.cached_pages / 8).clamp(1, limit);
        let mut images = Vec::with_capacity(most_pages.min(pages.len()));
        let (mut made_count, mut rest) = (0, &pages[..]);
        while let Some(next) = rest.first() {
            let room = most_pages - images.len();
            if room == 0 || made_count == MAX_MATERIALIZED_PAGES_PER_MESSAGE {
                return Ok(Some((images, Some(*next))));
            }
            let may_be_made = |page: &&PageId| {
                made_count += usize::from(in_log.contains(page));
                made_count <= MAX_MATERIALIZED_PAGES_PER_MESSAGE
            };
            let (some, later) = rest.split_at(rest.iter().take(room).take_while(may_be_made).count());
            made_count = made_count.min(MAX_MATERIALIZED_PAGES_PER_MESSAGE);
            let made = self.read_transfer_pages(slot, offer, some, in_log).await;
            // Images may have advanced past the transfer's LSN while it was not pinned.
            let is_too_new = match &made {
                Ok(made) => made.iter().any(|image| image.lsn > offer.last_group_record_lsn),
                Err((_, error)) => matches!(error, MaterialiseError::ImageTooNew(_)),
            };
            if is_too_new || self.applied_lsn(slot, pg) > offer.read_point {
                if let Some(core) = node.segments.borrow_mut().get_mut(&offer.from) {
                    core.stop_sending_old_pages();
                }
                return Ok(None);
            }
            let made = match made {
                Ok(made) => made,
                Err((_, MaterialiseError::Shard(error))) => return Err(error),
                Err((page, damage)) => {
                    self.record_damage(slot, pg, page, damage);
                    return Ok(None);
                }
            };
            images.extend(made);
            rest = later;
        }
        Ok(Some((images, (stop < end).then(|| PageId::new(stop)))))
    }

    /// Reads, in order, the pages that a peer is missing, as of the page transfer's LSN. No stored image may be newer
    /// than that LSN. Pages that have no records in the log are fetched together in one bulk read. An error names the
    /// page that caused it.
    async fn read_transfer_pages(
        &self,
        slot: usize,
        offer: &TransferredPages,
        pages: &[PageId],
        in_log: &BTreeSet<PageId>,
    ) -> Result<Vec<StoredPage>, (PageId, MaterialiseError)> {
        let is_lost = |page: &PageId| self.is_page_lost_for_transfer(offer.to.pg, *page, offer.to.segment);
        let (lost, pages): (Vec<PageId>, Vec<PageId>) = pages.iter().copied().partition(is_lost);
        let stored: Vec<PageId> = pages.iter().filter(|page| !in_log.contains(page)).copied().collect();
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let mut images = match store.read_stored_pages(&stored, offer.changed_after_lsn).await {
            Ok(read) => read,
            Err(StoreError::Corrupt(page)) => return Err((page, MaterialiseError::DamagedImage)),
            Err(StoreError::Lost(_)) => {
                self.mark_page_store_lost(slot);
                return Err((pages[0], MaterialiseError::LostStore));
            }
            Err(error) => return Err((pages[0], MaterialiseError::Shard(error.into()))),
        };
        let work = &self.handle.page_job_pool;
        let make = async |page: &PageId| {
            let made = self
                .materialise_page(work, slot, offer.to.pg, *page, offer.read_point)
                .await
                .map_err(|error| (*page, error))?;
            Ok(if made.lsn() > offer.changed_after_lsn {
                Some(work.run(move || to_stored_page(made)).await)
            } else {
                None
            })
        };
        let logged = stream::iter(pages.iter().filter(|page| in_log.contains(page)));
        let made: Vec<Option<StoredPage>> =
            logged.map(make).buffered(MAX_CONCURRENT_PAGE_BUILDS).try_collect().await?;
        images.extend(made.into_iter().flatten().chain(lost.into_iter().map(StoredPage::unknown)));
        images.sort_by_key(|image| image.page);
        Ok(images)
    }

    /// Finds the pages that need log records applied before they are sent to a peer. These have records above the page
    /// store's applied LSN and at or below the transfer's read point. The search starts at the first page of the
    /// outgoing message `offer`, and finds enough pages for several messages.
    async fn find_pages_changed_in_log(
        &self,
        slot: usize,
        offer: &TransferredPages,
        end: u64,
    ) -> Result<Rc<ChangedPages>, ShardError> {
        let (pg, first) = (offer.to.pg, offer.first_page.get());
        let known = self.with_read_ahead(offer, |ahead| ahead.changed_pages_in_log.clone());
        if let Some((_, known)) =
            known.filter(|(at, known)| *at == offer.read_point && known.page_range.contains(&first))
        {
            return Ok(known);
        }
        let (contained, most) = (
            self.applied_lsn(slot, pg),
            (self.options.cached_pages / 4).clamp(1, MAX_SCANNED_PAGES_PER_MESSAGE),
        );
        let chunks = self.log.chunks_overlapping(pg, contained, offer.read_point);
        let found = self.log.changed_pages(chunks, first..end, most, |entry| {
            entry.lsn > contained && entry.lsn <= offer.read_point && entry.copies.contains(slot)
        });
        let pages = Rc::new(found.await?);
        self.with_read_ahead(offer, |ahead| {
            ahead.changed_pages_in_log = Some((offer.read_point, Rc::clone(&pages)))
        });
        Ok(pages)
    }

    /// Whether the transfers' pins must go, given that coalescing waits for one. A receiver of release 0.6.0 starts over
    /// without its pin, so that pin stays while the log has room. A neighbour's stays until the disk is full, because the
    /// neighbour could otherwise end its transfer behind the shard's images.
    pub(super) fn should_release_pins(&self) -> bool {
        let resumes = |receiver| self.outbound_transport.resumes_transfers(receiver);
        let is_unneeded = self.catch_up.borrow().receivers().all(resumes);
        self.nodes.len() == 1 && (is_unneeded || self.log.set_aside_chunk_count() > 0) || self.is_log_full()
    }

    /// Returns the lowest LSN that one of a protection group's transfers to peers has
    /// pinned. The group's page images must stay at or below it.
    pub(super) fn min_transfer_lsn(&self, pg: PgId) -> Option<Lsn> {
        self.catch_up.borrow().min_transfer_lsn(pg)
    }
}
