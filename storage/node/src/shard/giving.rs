//! Giving pages to a peer that is further behind than this node's log reaches back.
//!
//! The machine decides what is given (`storage/protocol`, `segment/images.rs`); here the pages are made, a message
//! at a time and one ahead, in the read loop. For so long no durable image may pass the point as of which they are: the background
//! loop asks `pinned`. A peer that stops asking is forgotten after some looks, and so is everybody when records
//! wait for space that a pin may hold: whoever asks on begins anew then, as of a later point.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{
    Address, Backoff, Epochs, Images, Message, Origin, PageImages, SegmentCore, SegmentId, StoredPage,
};

use super::Shard;
use super::materialise::MakeError;
use super::read_loop::Job;
use crate::error::ShardError;
use crate::log::changed::ChangedPages;
use crate::pages::error::StoreError;
use crate::pages::transfer::stored_form;

/// The most pages in a message; no more than an eighth of what is kept in memory, either.
const MESSAGE_PAGES: usize = 128;
/// The most of them that have to be made of records: that takes much longer than to read an image.
const MADE_PAGES: usize = 32;
/// So many are made side by side, since each waits for its image and its records.
const MADE_AT_ONCE: usize = 16;
/// The most stored pages that are looked at for one.
const LOOK_PAGES: usize = 1024;
/// A peer that has not asked for so many looks has gone. In a cluster of processes there are six in a second.
const PATIENCE_LOOKS: u64 = 30;
/// A segment that lacks records of more than so many chunks is given pages, even if all of the records are left: a page
/// that changes all the time is sent once.
const RECORD_CHUNKS: usize = 8;

/// A peer that is being given pages.
pub(super) struct Giving {
    /// Whose pages.
    segment: SegmentId,
    /// Who gets them.
    asker: SegmentId,
    at: Lsn,
    above: Lsn,
    /// The look at which it asked last.
    asked_at: u64,
    /// The page that it asked for first. It may have had no use for that answer yet.
    first_page: PageId,
    /// Where the last message went, and with which page it began.
    sent: Option<(Origin, PageId)>,
    /// Counts the questions for that message, which may still be on its way.
    resend: Backoff,
    /// A message is being made.
    is_making: bool,
    /// What was asked last meanwhile.
    waiting: Option<(Origin, Images)>,
    /// The message after the one that was sent last.
    ahead: Option<Images>,
    /// The next pages with records in the log that are no part of the images.
    in_log: Option<Rc<ChangedPages>>,
}

impl<S: Storage> Shard<S> {
    /// Queues the making of a message, unless one is being made for this peer.
    pub(super) fn give_images(&self, slot: usize, to: Origin, offer: Images) {
        let looks = self.handle.looks();
        let mut all = self.giving.borrow_mut();
        let is_it = |g: &Giving| (g.segment, g.asker) == (offer.from, offer.to.segment);
        let at = all.iter().position(is_it).unwrap_or_else(|| {
            all.push(Giving::to(&offer));
            all.len() - 1
        });
        let giving = &mut all[at];
        if (giving.at, giving.above) != (offer.at, offer.above) {
            *giving = Giving { is_making: giving.is_making, ..Giving::to(&offer) };
        }
        giving.asked_at = looks;
        if giving.sent.take_if(|sent| *sent != (to, offer.first_page)).is_some() {
            giving.resend.on_answer();
        } else if giving.sent.is_some() && offer.first_page > giving.first_page && !giving.resend.on_tick() {
            return;
        }
        if std::mem::replace(&mut giving.is_making, true) {
            giving.waiting = Some((to, offer));
        } else {
            drop(all);
            self.queue_read(Job::Images { slot, to, offer });
        }
    }

    /// Pages in the place of records that a peer asked for, when the log has them no more.
    pub(super) fn offer_images(
        &self,
        slot: usize,
        to: Origin,
        peer: Address,
        epochs: Epochs,
        asked: (SegmentId, Lsn),
    ) {
        let (segment, above) = asked;
        let mut segments = self.nodes[slot].segments.borrow_mut();
        let Some(core) = segments.get_mut(&segment) else { return };
        core.offer_images(to, peer, epochs, above);
        self.take_outputs(slot, core);
    }

    /// Whether a peer that lacks records above this one is better off with pages: the records are still here, but
    /// those that have been made into images fill many chunks.
    pub(super) fn is_far_behind(&self, pg: PgId, above: Lsn, coalesced: Lsn) -> bool {
        above < coalesced && self.log.chunks_with(pg, above, coalesced).len() > RECORD_CHUNKS
    }

    /// Sends a message, and makes the next one while that is on its way.
    pub(super) async fn serve_images(
        &self,
        slot: usize,
        to: Origin,
        offer: Images,
    ) -> Result<(), ShardError> {
        let ahead = self.with_giving(&offer, |giving| giving.ahead.take()).flatten();
        let place = |message: &Images| (message.at, message.above, message.first_page);
        let made = match ahead.filter(|ahead| place(ahead) == place(&offer)) {
            Some(Images { images, next_page, .. }) => Some(Images { images, next_page, ..offer.clone() }),
            None => self.make_message(slot, offer.clone()).await?,
        };
        // What was asked again meanwhile is answered by this.
        self.with_giving(&offer, |giving| giving.waiting = None);
        let mut ahead = None;
        if let Some(message) = made.filter(|_| !self.is_bare(offer.to.pg)) {
            let next_page = message.next_page;
            self.with_giving(&offer, |giving| giving.sent = Some((to, offer.first_page)));
            self.outgoing.borrow_mut().push(to, Message::Images(message));
            self.deliver();
            if let Some(first_page) = next_page {
                ahead = self.make_message(slot, Images { first_page, ..offer.clone() }).await?;
            }
        }
        let waiting = self.with_giving(&offer, |giving| {
            (giving.ahead, giving.is_making) = (ahead, giving.waiting.is_some());
            giving.waiting.take()
        });
        if let Some((to, offer)) = waiting.flatten() {
            self.queue_read(Job::Images { slot, to, offer });
        }
        Ok(())
    }

    fn with_giving<T>(&self, offer: &Images, change: impl FnOnce(&mut Giving) -> T) -> Option<T> {
        let is_it = |g: &&mut Giving| (g.segment, g.asker) == (offer.from, offer.to.segment);
        self.giving.borrow_mut().iter_mut().find(is_it).map(change)
    }

    async fn make_message(&self, slot: usize, offer: Images) -> Result<Option<Images>, ShardError> {
        let made = self.collect_images(slot, &offer).await?;
        Ok(made.map(|(images, next_page)| Images { images: PageImages::Stored(images), next_page, ..offer }))
    }

    /// The images of one message, and where the next goes on. Nothing when they cannot be made any more as of the
    /// point that was asked for, or are damaged: the peer asks again, or elsewhere.
    async fn collect_images(
        &self,
        slot: usize,
        offer: &Images,
    ) -> Result<Option<(Vec<StoredPage>, Option<PageId>)>, ShardError> {
        let (pg, node) = (offer.to.pg, &self.nodes[slot]);
        let Some(end) = node.segments.borrow().get(&offer.from).map(|core| core.control().pages().end) else {
            return Ok(None);
        };
        let changed = self.changed_in_log(slot, offer, end).await?;
        let (in_log, known_end) = (&changed.pages, changed.range.end);
        let store = Rc::clone(&node.store.borrow());
        let first = offer.first_page.get();
        let stored = match store.page_ids_in(first..known_end, LOOK_PAGES).await {
            Ok(stored) => stored,
            Err(StoreError::Lost(_)) => {
                self.lose_store(slot);
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };
        let full = stored.last().filter(|_| stored.len() == LOOK_PAGES);
        let stop = full.map_or(known_end, |last| last.get() + 1);
        let mut pages = stored;
        pages.extend(in_log.range(offer.first_page..).take_while(|page| page.get() < stop));
        pages.sort();
        pages.dedup();
        let most_pages = (self.options.cached_pages / 8).clamp(1, MESSAGE_PAGES);
        let mut images = Vec::with_capacity(most_pages.min(pages.len()));
        let (mut made_count, mut rest) = (0, &pages[..]);
        while let Some(next) = rest.first() {
            let room = most_pages - images.len();
            if room == 0 || made_count == MADE_PAGES {
                return Ok(Some((images, Some(*next))));
            }
            let may_be_made = |page: &&PageId| {
                made_count += usize::from(in_log.contains(page));
                made_count <= MADE_PAGES
            };
            let (some, later) = rest.split_at(rest.iter().take(room).take_while(may_be_made).count());
            made_count = made_count.min(MADE_PAGES);
            let made = self.images_of(slot, offer, some, in_log).await;
            // Nothing held newer images back while nobody asked.
            if self.contained(slot, pg) > offer.at {
                return Ok(None);
            }
            let made = match made {
                Ok(made) => made,
                Err((_, MakeError::Shard(error))) => return Err(error),
                Err((page, damage)) => {
                    self.note_damage(slot, pg, page, damage);
                    return Ok(None);
                }
            };
            images.extend(made);
            rest = later;
        }
        Ok(Some((images, (stop < end).then(|| PageId::new(stop)))))
    }

    /// The pages that the asker lacks, as of a point that no image has passed, in their order. Those without records in the log are read together,
    /// by what the device has for peers that are catching up. With an error comes the page that has it.
    async fn images_of(
        &self,
        slot: usize,
        offer: &Images,
        pages: &[PageId],
        in_log: &BTreeSet<PageId>,
    ) -> Result<Vec<StoredPage>, (PageId, MakeError)> {
        let stored: Vec<PageId> = pages.iter().filter(|page| !in_log.contains(page)).copied().collect();
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let mut images = match store.read_stored(&stored, offer.above).await {
            Ok(read) => read,
            Err(StoreError::Rot(page)) => return Err((page, MakeError::DamagedImage)),
            Err(StoreError::Lost(_)) => {
                self.lose_store(slot);
                return Err((pages[0], MakeError::LostStore));
            }
            Err(error) => return Err((pages[0], MakeError::Shard(error.into()))),
        };
        let work = &self.handle.work;
        let make = async |page: &PageId| {
            let made = self
                .make_page(work, slot, offer.to.pg, *page, offer.at)
                .await
                .map_err(|error| (*page, error))?;
            Ok(if made.lsn() > offer.above { Some(work.run(move || stored_form(made)).await) } else { None })
        };
        let logged = stream::iter(pages.iter().filter(|page| in_log.contains(page)));
        let made: Vec<Option<StoredPage>> = logged.map(make).buffered(MADE_AT_ONCE).try_collect().await?;
        images.extend(made.into_iter().flatten());
        images.sort_by_key(|image| image.page);
        Ok(images)
    }

    /// From the offer's first page on, enough for some messages of those with records above the images and at or below the point.
    async fn changed_in_log(
        &self,
        slot: usize,
        offer: &Images,
        end: u64,
    ) -> Result<Rc<ChangedPages>, ShardError> {
        let is_it = |g: &&mut Giving| (g.segment, g.asker, g.at) == (offer.from, offer.to.segment, offer.at);
        let (pg, first) = (offer.to.pg, offer.first_page.get());
        let known = self.giving.borrow_mut().iter_mut().find(is_it).and_then(|g| g.in_log.clone());
        if let Some(known) = known.filter(|known| known.range.contains(&first)) {
            return Ok(known);
        }
        let (contained, most) =
            (self.contained(slot, pg), (self.options.cached_pages / 4).clamp(1, LOOK_PAGES));
        let chunks = self.log.chunks_with(pg, contained, offer.at);
        let found = self.log.changed_pages(chunks, first..end, most, |entry| {
            entry.lsn > contained && entry.lsn <= offer.at && entry.copies.contains(slot)
        });
        let pages = Rc::new(found.await?);
        if let Some(giving) = self.giving.borrow_mut().iter_mut().find(is_it) {
            giving.in_log = Some(Rc::clone(&pages));
        }
        Ok(pages)
    }

    /// The lowest point as of which any node gives pages of a group: images stay at or below it.
    pub(super) fn pinned(&self, pg: PgId) -> Option<Lsn> {
        let of_node = |node: &super::Node<S>| {
            let segment = node.by_group.borrow().get(&pg).copied()?;
            node.segments.borrow().get(&segment).and_then(SegmentCore::image_pin)
        };
        self.nodes.iter().filter_map(of_node).min()
    }

    /// Forgets peers that do not ask any more; all of them when records wait for space that a pin may hold. Each pin
    /// then moves to the lowest point that is still asked for.
    pub(super) fn forget_givings(&self) {
        let mut giving = self.giving.borrow_mut();
        if giving.is_empty() {
            return;
        }
        let (looks, is_starved) = (self.handle.looks(), self.starved.get() && self.may_pins_hold_space());
        let sources: BTreeSet<SegmentId> = giving.iter().map(|g| g.segment).collect();
        giving.retain(|g| g.is_making || (!is_starved && looks <= g.asked_at + PATIENCE_LOOKS));
        let mut lowest = BTreeMap::new();
        for g in giving.iter() {
            // A message that is being made may be of an earlier point.
            let at = if g.is_making { Lsn::ZERO } else { g.at };
            lowest.entry(g.segment).and_modify(|lowest| *lowest = at.min(*lowest)).or_insert(at);
        }
        for segment in sources {
            let Some(slot) = self.slot_of_segment(segment) else { continue };
            let mut segments = self.nodes[slot].segments.borrow_mut();
            let core = segments.get_mut(&segment).expect("the segment was just found");
            let before = core.image_pin();
            core.release_images(lowest.get(&segment).copied());
            if core.image_pin() != before {
                self.background_wanted.set();
            }
        }
    }
}

impl Giving {
    fn to(offer: &Images) -> Self {
        Self {
            segment: offer.from,
            asker: offer.to.segment,
            at: offer.at,
            above: offer.above,
            asked_at: 0,
            first_page: offer.first_page,
            sent: None,
            resend: Backoff::default(),
            is_making: false,
            waiting: None,
            ahead: None,
            in_log: None,
        }
    }
}
