//! Repair from other shards: a node that is alone in its shard requests the pages that it cannot materialise from its
//! peers.
//!
//! A peer's page replaces a damaged image. It also makes the page's records in a damaged log block unnecessary, because
//! records older than an image are never read. The peer's page contains nothing that a recovery could truncate. It is
//! stored as the image once this node may coalesce up to the page's LSN.

use std::collections::BTreeMap;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};
use redoubt_protocol::{
    Message, PageReply, ReadPage, RequestId, SegmentCore, SenderId, decode_served_page, select_peer,
};

use super::Shard;
use super::read_loop::ReadJob;
use crate::error::ShardError;
use crate::log::lookup::RecordLocation;
use crate::pages::blob::decompress;
use crate::pages::error::StoreError;

/// The maximum number of damaged pages that one gossip round handles. It counts both those requested from peers and
/// those received but not stored yet.
const MAX_PAGES_PER_ROUND: usize = 128;

/// The pages that are being repaired from peers.
pub(super) type PeerRepairs = BTreeMap<PageId, PageRepair>;

pub(super) struct PageRepair {
    pg: PgId,
    /// The peer's page must contain every record up to this LSN.
    min_lsn: Lsn,
    /// The page received from a peer, in its stored form, and the LSN up to which it includes all records.
    received_page: Option<(Page, Lsn)>,
}

impl<S: Storage> Shard<S> {
    pub(super) fn queue_peer_repair(&self, pg: PgId, page: PageId, min_lsn: Lsn) {
        let mut mending = self.repairs.peer_repairs.borrow_mut();
        let wanted = mending.entry(page).or_insert(PageRepair { pg, min_lsn, received_page: None });
        wanted.min_lsn = wanted.min_lsn.max(min_lsn);
    }

    /// Queues a repair from peers for every page that has a record in this log block.
    pub(super) async fn queue_block_peer_repair(
        &self,
        pg: PgId,
        block: &RecordLocation,
    ) -> Result<(), ShardError> {
        let geometry = self.with_single_node_segment(pg, |core| core.control_state().geometry);
        for entry in self.log.index_entries(&block.chunk).await? {
            let pg = geometry.map_or(pg, |geometry| geometry.pg_of(entry.page));
            if entry.first_sector == block.entry.first_sector && !self.is_record_truncated(0, pg, entry.lsn) {
                self.queue_peer_repair(pg, entry.page, entry.lsn);
            }
        }
        Ok(())
    }

    /// Requests each damaged page from the peer chosen for this gossip round. Each request names the LSN up to which
    /// the page must include its records, and uses that LSN as its request ID.
    pub(super) fn request_repair_pages(&self, round: u64) {
        let (by_group, segments) = (self.nodes[0].segment_by_group.borrow(), self.nodes[0].segments.borrow());
        for (page, wanted) in self.repairs.peer_repairs.borrow().iter().take(MAX_PAGES_PER_ROUND) {
            let Some(core) = by_group.get(&wanted.pg).and_then(|segment| segments.get(segment)) else {
                continue;
            };
            if wanted.received_page.is_some() {
                self.background_loop_wakeup.set();
            } else if let Some((origin, to)) = select_peer(core, round, self) {
                let pg_tail = wanted.min_lsn.max(self.applied_lsn(0, wanted.pg));
                let (request, epochs) = (RequestId::new(pg_tail.get()), core.control_state().epochs());
                let read = ReadPage { to, request, epochs, page: *page, read_point: Lsn::MAX, pg_tail };
                self.outgoing.borrow_mut().push(origin, Message::ReadPage(read));
            }
        }
    }

    /// Sends a page to a peer that is repairing its own copy. The page is read as of the highest LSN that can no longer
    /// be truncated. If the request cannot be served, the peer tries another node.
    pub(super) fn serve_repair_page(
        &self,
        node_slot: usize,
        to: SenderId,
        core: &SegmentCore,
        read: ReadPage,
    ) {
        let read_point = core.max_coalescible_lsn();
        if read_point >= read.pg_tail && core.check_page_read(&read).is_ok() {
            self.queue_read(ReadJob::Page { node_slot, to, read: ReadPage { read_point, ..read } });
        }
    }

    pub(super) fn on_repair_page(&self, reply: &PageReply) {
        let Some(mut image) = decode_served_page(None, &reply.image, decompress) else { return };
        if let Some(wanted) = self.repairs.peer_repairs.borrow_mut().get_mut(&image.page_id()) {
            image.set_checksum(image.page_id());
            wanted.received_page.get_or_insert((image, Lsn::new(reply.request.get())));
            self.background_loop_wakeup.set();
        }
    }

    /// Writes to the page store the pages that peers have sent for a repair. A page is held back while its LSN is above
    /// the current limit for stored page images.
    pub(super) async fn store_repair_pages(&self) -> Result<(), ShardError> {
        if self.repairs.peer_repairs.borrow().is_empty() {
            return Ok(());
        }
        let mut ready = Vec::new();
        self.repairs.peer_repairs.borrow_mut().retain(|_, wanted| {
            // The log may have dropped records since the page was requested.
            wanted.received_page.take_if(|(_, complete_to)| *complete_to < self.applied_lsn(0, wanted.pg));
            let given = wanted
                .received_page
                .take_if(|(image, _)| self.current_max_image_lsn(wanted.pg) >= Some(image.lsn()));
            let is_done = given.is_some() || self.nodes[0].needs_rebuild.get() || self.is_log_only(wanted.pg);
            ready.extend(given.map(|(image, _)| image));
            !is_done && !self.is_record_truncated(0, wanted.pg, wanted.min_lsn)
        });
        let (store, mut images) = (Rc::clone(&self.nodes[0].store.borrow()), Vec::new());
        for image in ready {
            match store.read(image.page_id()).await {
                Ok(own) if own.as_ref().map_or(Lsn::ZERO, Page::lsn) >= image.lsn() => {}
                Ok(_) | Err(StoreError::Corrupt(_)) => images.push(image),
                Err(StoreError::Lost(_)) => self.mark_page_store_lost(0),
                Err(error) => return Err(error.into()),
            }
        }
        self.replace_images(0, &images).await
    }
}
