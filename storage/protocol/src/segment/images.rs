//! Pages in the place of records: what a segment is given that is further behind than its peers' logs reach.
//!
//! All pages are as of one VDL of the source, whose last record in the group is known, so that the segment goes
//! on from there by records. They count all at once or not at all: half of them would be pages newer than what
//! the segment can say it holds. Other peers that have reached that VDL give a part of them (`sources.rs`).

use super::*;

use super::sources::{Patience, Source, Sources};
use crate::history::History;
use crate::ids::SegmentId;
use crate::stored_page::{PageImages, StoredPage};
use redoubt_page::PageId;

/// The most messages that are asked for or in memory. More come while the first are put aside and flushed.
const MESSAGES_AT_ONCE: u32 = 4;

/// Images on their way.
#[derive(Clone, Debug)]
pub(super) struct Receiving {
    sources: Sources,
    has_invited: bool,
    behalf: FillSource,
    /// Who sent the newest of them, and is told in the end.
    from: Origin,
    at: Lsn,
    pg_tail: Lsn,
    above: Lsn,
    /// Messages that have come and are not put aside yet.
    staging: u32,
    /// All have come and are being committed.
    committing: Option<ControlToken>,
    is_committed: bool,
}

/// How far a segment is with images that it is being given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageProgress {
    /// The first of those whom they come from.
    pub source: SegmentId,
    /// The VDL as of which they are.
    pub at: Lsn,
    /// Everything below this page has come; none once all have, and are being made current.
    pub next_page: Option<PageId>,
}

impl SegmentCore {
    /// Answers a peer whose question for records the log cannot answer any more: offers pages instead, all of
    /// those with records above `above`. The epochs are those under which its question was admitted (rule 7).
    pub fn offer_images(&mut self, to: Origin, peer: Address, epochs: Epochs, above: Lsn) {
        self.offer(to, peer.segment, epochs, FillSource::Peer, above);
    }

    fn offer(&mut self, to: Origin, from: SegmentId, epochs: Epochs, source: FillSource, above: Lsn) {
        let (at, pg_tail) = (self.persisted.vdl, self.persisted.pg_tail);
        // A point that the peer has passed already would be of no use to it.
        if !self.clean
            || self.is_bare()
            || self.links.scl() < pg_tail
            || pg_tail <= above
            || self.admit_fill(epochs, source).is_err()
        {
            return;
        }
        let Some(first_page) = PageId::try_new(self.durable.pages().start) else { return };
        let ask =
            AskImages { to: self.durable.address, from, epochs, source, at, pg_tail, above, first_page };
        self.serve_images(to, &ask);
    }

    fn serve_images(&mut self, to: Origin, ask: &AskImages) {
        self.image_pin = Some(self.image_pin.map_or(ask.at, |pin| pin.min(ask.at)));
        let offer = Images {
            to: Address { pg: self.durable.address.pg, segment: ask.from },
            from: self.durable.address.segment,
            epochs: ask.epochs,
            source: ask.source,
            at: ask.at,
            pg_tail: ask.pg_tail,
            above: ask.above,
            first_page: ask.first_page,
            next_page: None,
            images: PageImages::Stored(Vec::new()),
        };
        self.queue(Output::ServeImages { to, offer });
    }

    /// Goes on from where a peer stands, or begins anew when versions as old as its point may be gone.
    pub(super) fn on_ask_images(&mut self, from: Origin, ask: &AskImages) {
        if let Err(reason) = self.admit_fill(ask.epochs, ask.source) {
            return self.refuse(from, RequestId::new(0), reason);
        }
        // In an idle group the point may be a later VDL than this segment has heard of.
        let needed = if ask.source == FillSource::Peer { ask.pg_tail } else { ask.at };
        let is_known = needed <= self.persisted.vdl && ask.pg_tail <= ask.at.min(self.links.scl());
        // The read floor is no matter: what a page was as of this point is known for as long as no image passes it.
        let is_served = ask.at >= self.coalesced.max(self.collected);
        let is_here = ask.at > Lsn::ZERO && self.durable.pages().contains(&ask.first_page.get());
        if !self.clean || self.is_bare() || !is_known || !is_served || !is_here {
            return self.offer(from, ask.from, ask.epochs, ask.source, ask.above);
        }
        self.serve_images(from, ask);
    }

    /// The point as of which a peer is being given images: nothing above it is made into durable images for so
    /// long. The driver ends that with `release_images`, once the last was sent or nobody asks any more.
    pub fn image_pin(&self) -> Option<Lsn> {
        self.image_pin
    }

    /// Raises `image_pin` to the lowest point that is still asked for, or ends it if there is none.
    pub fn release_images(&mut self, still_asked: Option<Lsn>) {
        self.image_pin = self.image_pin.zip(still_asked).map(|(pin, asked)| pin.max(asked));
    }

    /// Takes images in the place of records.
    pub(super) fn on_images(&mut self, from: Origin, message: Images) {
        if let Err(reason) = self.admit_fill(message.epochs, message.source) {
            return self.refuse(from, RequestId::new(0), reason);
        }
        let Some(images) = message.images.to_stored().filter(|images| self.are_sound(&message, images))
        else {
            return self.refuse(from, RequestId::new(0), Refusal::BadRecords);
        };
        if self.out_of_space {
            return self.refuse(from, RequestId::new(0), Refusal::OutOfSpace);
        }
        let is_first = message.first_page.get() == self.durable.pages().start;
        // A first message at SCL is an offer, and answers no question for pages.
        if !is_first || !self.is_tail() && message.above <= self.coalesced && message.above < self.links.scl()
        {
            self.image_patience.on_answer(message.from);
        }
        if is_first && self.take_other_offer(from, &message) {
            return self.ask_for_next_images();
        }
        match self.receiving.as_ref().filter(|r| r.goes_on_with(&message)) {
            Some(_) => {}
            None if is_first && self.wants(&message) => {
                let receiving = Receiving::beginning(&message, from, self.durable.pages());
                if message.above > self.coalesced && !self.bugs.has(Planted::PagesAboveSclSuffice) {
                    return self.ask_above_coalesced(receiving, message.from);
                }
                self.receiving = Some(receiving);
            }
            // Whoever sends what is here already may not have heard that it is.
            None if message.pg_tail <= self.links.scl() => return self.send_ack(from),
            None if self.is_tail() => return self.note_left_behind(from),
            None => return,
        }
        let Some(receiving) = self.receiving.as_mut().filter(|r| r.committing.is_none()) else { return };
        let sent = message.first_page.get()..message.next_page.map_or(self.durable.pages().end, PageId::get);
        // Otherwise it was sent twice.
        let Some(pages) = receiving.sources.on_pages(message.from, from, sent) else { return };
        (receiving.staging, receiving.from) = (receiving.staging + 1, from);
        let is_complete = receiving.sources.first_missing().is_none();
        self.queue(Output::StageImages { is_first, pages, upto: message.pg_tail, images });
        if is_complete
            || self.bugs.has(Planted::ImagesCountInPart)
            || self.bugs.has(Planted::RangeTakenForAll) && message.next_page.is_none()
        {
            self.commit_images();
        }
        self.ask_for_next_images();
        self.check_order();
    }

    /// An offer leaves out the pages without a record above SCL. But the commit lets the log go, and with it the only copy here
    /// of what is not coalesced, so the transfer has to bring those pages too.
    fn ask_above_coalesced(&mut self, offered: Receiving, source: SegmentId) {
        let to = offered.from;
        self.receiving = Some(Receiving { above: self.coalesced, ..offered });
        if let Some(question) = self.ask_images(source, self.durable.pages().start) {
            self.send(to, Message::AskImages(question));
        }
    }

    /// Takes a peer's first images while others are on their way. From a new peer they show that it holds all records up to the
    /// point. From a source they say that it cannot serve the point any more. Returns whether the transfer goes on.
    fn take_other_offer(&mut self, from: Origin, offer: &Images) -> bool {
        let is_shared = |r: &&mut Receiving| {
            r.has_invited && r.behalf == offer.source && !r.sources.are_silent(self.image_patience)
        };
        let Some(receiving) = self.receiving.as_mut().filter(is_shared) else { return false };
        let sources = &mut receiving.sources;
        match sources.contains(offer.from) {
            false if offer.pg_tail >= receiving.pg_tail => sources.add(offer.from, from),
            true if sources.all().len() == 1 => return false,
            true if offer.at != receiving.at && offer.above == receiving.above => sources.remove(offer.from),
            _ => {}
        }
        true
    }

    /// Questions that ask the other full segments to share in a transfer from a peer. There are some once for each transfer.
    pub fn image_invitations(&mut self) -> Vec<AskImages> {
        // The first message begins the staging, so no other may overtake it.
        let start = Some(self.durable.pages().start);
        let is_under_way = |r: &Receiving| r.sources.first_missing() != start && r.committing.is_none();
        let is_due = |r: &&mut Receiving| !r.has_invited && r.behalf == FillSource::Peer && is_under_way(r);
        let Some(receiving) = self.receiving.as_mut().filter(is_due) else { return Vec::new() };
        receiving.has_invited = true;
        let (own, membership) = (self.durable.address.segment, &self.durable.membership);
        let mut peers: Vec<_> = membership.members().iter().map(|member| member.segment).collect();
        peers.retain(|peer| *peer != own && membership.is_full(*peer) && !receiving.sources.contains(*peer));
        let invite =
            |peer| Some(AskImages { at: Lsn::ZERO, pg_tail: Lsn::ZERO, ..self.ask_images(peer, 0)? });
        peers.into_iter().filter_map(invite).collect()
    }

    /// The images of the oldest `StageImages` are put aside.
    pub fn on_images_staged(&mut self) {
        let Some(receiving) = self.receiving.as_mut().filter(|r| r.staging > 0) else { return };
        receiving.staging -= 1;
        self.ask_for_next_images();
    }

    fn ask_for_next_images(&mut self) {
        for (origin, question) in self.next_images() {
            self.send(origin, Message::AskImages(question));
        }
    }

    /// How far this segment is with images that it is being given, if it is.
    pub fn image_progress(&self) -> Option<ImageProgress> {
        let r = self.receiving.as_ref()?;
        let next_page = r.sources.first_missing().and_then(PageId::try_new);
        Some(ImageProgress { source: r.sources.all().first()?.segment, at: r.at, next_page })
    }

    /// Whether a message is what an honest peer could send.
    fn are_sound(&self, message: &Images, images: &[StoredPage]) -> bool {
        let pages = self.durable.pages();
        let end = message.next_page.map_or(pages.end, PageId::get);
        let in_range = pages.contains(&message.first_page.get()) && end <= pages.end;
        let are_inside = images.iter().all(|image| image.page.get() < end);
        // A history on its way counts already: what it voids must not become the base of everything.
        let histories = [&self.durable.history, &self.promised.history];
        let is_dead = |lsn| histories.iter().any(|h| h.is_voided(lsn));
        let voided = is_dead(message.at) || is_dead(message.pg_tail) || message.at == Lsn::MAX;
        in_range && are_inside && !voided && message.pg_tail <= message.at
    }

    /// Whether images would bring this segment forward, and their source would not replace a better one.
    fn wants(&self, message: &Images) -> bool {
        let scl = self.links.scl();
        let is_better = self.receiving.as_ref().is_none_or(|r| {
            let is_later = message.at > r.at && message.above <= self.coalesced;
            r.committing.is_none() && (is_later || r.sources.are_silent(self.image_patience))
        });
        if self.is_tail() {
            // It cannot build on images that it may shed at any time.
            return self.must_stand_in()
                && message.above == Lsn::ZERO
                && message.pg_tail > self.coalesced
                && is_better;
        }
        message.above <= scl && message.pg_tail > scl && is_better
    }

    /// Whether images that are being committed stand for records that this history voids. No honest peer sends
    /// such images: they are as of a VDL.
    pub(super) fn commits_what_is_voided(&self, history: &History) -> bool {
        let committing = self.receiving.as_ref().filter(|r| r.committing.is_some());
        committing.is_some_and(|r| history.is_voided(r.pg_tail) || history.is_voided(r.at))
    }

    /// Whether a batch leaves a gap that is being closed by images, and so would only wait for them. Peers have it
    /// when they are in.
    #[inline]
    pub(super) fn is_beyond_images(&self, batch: &RecordBatch) -> bool {
        let held = || if self.is_tail() { self.links.highest() } else { self.links.scl() };
        self.waits_for_images() && batch.summary().prev_pg_lsn() > held()
    }

    /// Whether images are on their way to close a gap. A tail that stands in may have none.
    #[inline]
    pub(super) fn waits_for_images(&self) -> bool {
        self.receiving.as_ref().is_some_and(|r| !self.is_tail() || r.pg_tail > self.links.scl())
    }

    fn commit_images(&mut self) {
        let Some(receiving) = &mut self.receiving else { return };
        let token = ControlToken::new(self.next_control_token);
        self.next_control_token += 1;
        let (at, pg_tail) = (receiving.at, receiving.pg_tail);
        let point = RestorePoint {
            linked: pg_tail,
            persisted_vdl: self.persisted.vdl.max(at),
            pg_tail: if at >= self.persisted.vdl { pg_tail } else { self.persisted.pg_tail },
            read_floor: self.persisted.read_floor,
            coalesced: pg_tail,
            collected: pg_tail,
        };
        receiving.committing = Some(token);
        self.queue(Output::CommitImages { token, point });
    }

    /// The questions for the next images, to be put again at an interval of some round trips for as long as
    /// images are on their way: to their sources, or, when a recovery passes them on, to the origin given with each.
    /// After some without an answer another source may take over.
    pub fn image_questions(&mut self) -> Vec<(Option<Origin>, AskImages)> {
        self.receiving
            .iter_mut()
            .filter(|r| r.has_room())
            .for_each(|r| r.sources.on_tick(&mut self.image_patience));
        self.receiving.take_if(|r| r.sources.all().is_empty());
        let routed = |(origin, ask): (Origin, AskImages)| {
            ((ask.source == FillSource::Recovery).then_some(origin), ask)
        };
        self.next_images().into_iter().map(routed).collect()
    }

    /// There is no connection to a source. The others take its part, or whoever is there begins anew.
    pub fn on_source_gone(&mut self, source: SegmentId) {
        self.receiving.iter_mut().filter(|r| r.committing.is_none()).for_each(|r| r.sources.remove(source));
        self.receiving.take_if(|r| r.sources.all().is_empty());
    }

    fn next_images(&mut self) -> Vec<(Origin, AskImages)> {
        let due = self.receiving.as_mut().filter(|r| r.has_room()).map(|r| r.sources.take_due());
        let ask =
            |source: Source| Some((source.origin, self.ask_images(source.segment, source.pages.start)?));
        // A source answers every question for the first message, which would fill a slow link (rule 30).
        let may_ask =
            |source: &Source| source.pages.start > self.durable.pages().start || source.unanswered <= 1;
        due.into_iter().flatten().filter(may_ask).filter_map(ask).collect()
    }

    fn ask_images(&self, segment: SegmentId, first_page: u64) -> Option<AskImages> {
        let &Receiving { at, pg_tail, above, behalf: source, .. } = self.receiving.as_ref()?;
        let (to, from) = (Address { segment, ..self.durable.address }, self.durable.address.segment);
        let epochs = Epochs { volume: self.promised.volume_epoch, ..self.durable.epochs() };
        Some(AskImages {
            to,
            from,
            epochs,
            source,
            at,
            pg_tail,
            above,
            first_page: PageId::try_new(first_page)?,
        })
    }

    /// Images that came cannot be used or put aside: they are asked for anew.
    pub fn abandon_images(&mut self) {
        self.receiving = None;
    }

    /// A tail that has shed up to the point of a transfer has no use for its pages.
    pub(super) fn abandon_outdated_images(&mut self) {
        if self.is_tail() {
            self.receiving.take_if(|r| r.committing.is_none() && r.pg_tail <= self.coalesced);
        }
    }

    /// The images and the positions that came with `CommitImages` are durable, in one.
    pub fn on_images_committed(&mut self, token: ControlToken) {
        if let Some(receiving) = self.receiving.as_mut().filter(|r| r.committing == Some(token)) {
            receiving.is_committed = true;
            self.take_committed_images();
        }
    }

    /// Positions move once no history is on its way: it was admitted by what they were.
    pub(super) fn take_committed_images(&mut self) {
        let is_settled = self.promised.history == self.durable.history && self.health == Health::Running;
        let Some(done) = self.receiving.take_if(|r| r.is_committed && is_settled) else { return };
        for positions in [&mut self.heard, &mut self.persisted] {
            if done.at > positions.vdl {
                positions.vdl = done.at;
                positions.pg_tail = done.pg_tail;
            }
        }
        self.image_patience = Patience::default();
        self.links.jump_to(done.pg_tail, self.persisted.vdl);
        self.coalesced = self.coalesced.max(done.pg_tail);
        self.collected = self.collected.max(done.pg_tail);
        self.send_ack(done.from);
        self.writer.into_iter().filter(|w| *w != done.from).for_each(|w| self.send_ack(w));
        self.join_if_reached();
        self.check_order();
    }
}

impl Receiving {
    fn beginning(message: &Images, from: Origin, pages: core::ops::Range<u64>) -> Receiving {
        Receiving {
            sources: Sources::new(message.from, from, pages),
            has_invited: false,
            behalf: message.source,
            from,
            at: message.at,
            pg_tail: message.pg_tail,
            above: message.above,
            staging: 0,
            committing: None,
            is_committed: false,
        }
    }

    fn has_room(&self) -> bool {
        self.committing.is_none() && self.staging < MESSAGES_AT_ONCE
    }

    fn goes_on_with(&self, message: &Images) -> bool {
        self.sources.contains(message.from)
            && (self.behalf, self.at, self.pg_tail, self.above)
                == (message.source, message.at, message.pg_tail, message.above)
    }
}
