//! Repair from other shards: a node that is alone in its shard asks its peers for the pages that it cannot make.
//!
//! A peer's page takes the place of a damaged image, and of the page's records in a damaged block: nobody looks for records
//! below an image. It holds nothing that a recovery can void, and becomes the image once images may go that far here.

use std::collections::BTreeMap;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};
use redoubt_protocol::{
    Message, Origin, PageReply, ReadPage, RequestId, SegmentCore, peer_in_turn, served_page,
};

use super::Shard;
use super::read_loop::Job;
use crate::error::ShardError;
use crate::log::lookup::Found;
use crate::pages::blob::decompress;
use crate::pages::error::StoreError;

/// Pages that are asked for in a round of gossip, or wait to be stored.
const PAGES_AT_ONCE: usize = 128;

/// Pages that are wanted of peers.
pub(super) type Mending = BTreeMap<PageId, Wanted>;

pub(super) struct Wanted {
    pg: PgId,
    /// The peer's page must have every record up to here.
    needed: Lsn,
    /// A sealed page that has, and up to where.
    given: Option<(Page, Lsn)>,
}

impl<S: Storage> Shard<S> {
    pub(super) fn want_of_peers(&self, pg: PgId, page: PageId, needed: Lsn) {
        let mut mending = self.mending.borrow_mut();
        let wanted = mending.entry(page).or_insert(Wanted { pg, needed, given: None });
        wanted.needed = wanted.needed.max(needed);
    }

    /// Wants every page that has a record in a block.
    pub(super) async fn want_block_of_peers(&self, pg: PgId, block: &Found) -> Result<(), ShardError> {
        let geometry = self.with_lone(pg, |core| core.control().geometry);
        for entry in self.log.entries(&block.chunk).await? {
            let pg = geometry.map_or(pg, |geometry| geometry.pg_of(entry.page));
            if entry.first_sector == block.entry.first_sector && !self.is_voided(0, pg, entry.lsn) {
                self.want_of_peers(pg, entry.page, entry.lsn);
            }
        }
        Ok(())
    }

    /// Asks the peers whose turn it is. The request's number says up to where the answer is complete.
    pub(super) fn ask_for_pages(&self, round: u64) {
        let (by_group, segments) = (self.nodes[0].by_group.borrow(), self.nodes[0].segments.borrow());
        for (page, wanted) in self.mending.borrow().iter().take(PAGES_AT_ONCE) {
            let Some(core) = by_group.get(&wanted.pg).and_then(|segment| segments.get(segment)) else {
                continue;
            };
            if wanted.given.is_some() {
                self.background_wanted.set();
            } else if let Some((origin, to)) = peer_in_turn(core, round, self) {
                let pg_tail = wanted.needed.max(self.contained(0, wanted.pg));
                let (request, epochs) = (RequestId::new(pg_tail.get()), core.control().epochs());
                let read = ReadPage { to, request, epochs, page: *page, read_point: Lsn::MAX, pg_tail };
                self.outgoing.borrow_mut().push(origin, Message::ReadPage(read));
            }
        }
    }

    /// Gives a peer a page as of the highest point that stays. One that is not served asks the next.
    pub(super) fn give_page(&self, slot: usize, to: Origin, core: &SegmentCore, read: ReadPage) {
        let read_point = core.coalesce_limit();
        if read_point >= read.pg_tail && core.admit_read(&read).is_ok() {
            self.queue_read(Job::Page { slot, to, read: ReadPage { read_point, ..read } });
        }
    }

    pub(super) fn take_page(&self, reply: &PageReply) {
        let Some(mut image) = served_page(None, &reply.image, decompress) else { return };
        if let Some(wanted) = self.mending.borrow_mut().get_mut(&image.page_id()) {
            image.seal(image.page_id());
            wanted.given.get_or_insert((image, Lsn::new(reply.request.get())));
            self.background_wanted.set();
        }
    }

    /// Makes images of the pages that peers gave, as far as that may be done yet.
    pub(super) async fn store_given_pages(&self) -> Result<(), ShardError> {
        if self.mending.borrow().is_empty() {
            return Ok(());
        }
        let mut ready = Vec::new();
        self.mending.borrow_mut().retain(|_, wanted| {
            // The log may have given up records since the peer was asked.
            wanted.given.take_if(|(_, complete_to)| *complete_to < self.contained(0, wanted.pg));
            let given = wanted.given.take_if(|(image, _)| self.present_limit(wanted.pg) >= Some(image.lsn()));
            let is_done = given.is_some() || self.nodes[0].needs_rebuild.get() || self.is_bare(wanted.pg);
            ready.extend(given.map(|(image, _)| image));
            !is_done && !self.is_voided(0, wanted.pg, wanted.needed)
        });
        let (store, mut images) = (Rc::clone(&self.nodes[0].store.borrow()), Vec::new());
        for image in ready {
            match store.read(image.page_id()).await {
                Ok(own) if own.as_ref().map_or(Lsn::ZERO, Page::lsn) >= image.lsn() => {}
                Ok(_) | Err(StoreError::Rot(_)) => images.push(image),
                Err(StoreError::Lost(_)) => self.lose_store(0),
                Err(error) => return Err(error.into()),
            }
        }
        self.replace_images(0, &images).await
    }
}
