//! Repair from other shards: a node that is alone in its shard requests the pages that it cannot materialise from its
//! peers. Those are single pages that something waits for, and the ranges that its store has recorded as unknown.
//!
//! A peer's page replaces a damaged image. It also makes the page's records in a damaged log block unnecessary, because
//! records older than an image are never read. The peer's page contains nothing that a recovery could truncate.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::compression::decompress_page;
use redoubt_page::{Lsn, Page, PageId, PgId};
use redoubt_protocol::{
    Address, GroupMember, Message, PageReply, RepairReply, RepairRequest, RepairSource, SegmentCore,
    SegmentId, SenderId, select_peer,
};

use super::Shard;
use crate::error::ShardError;
use crate::log::lookup::RecordLocation;
use crate::pages::error::StoreError;
use crate::pages::ranges::PageRanges;
use crate::pages::staging::StagedUpdates;
use crate::pages::store::PageStore;

/// The maximum number of single pages that are requested in one gossip round.
const MAX_PAGES_PER_ROUND: usize = 128;
/// The maximum number of unknown ranges that are requested in one gossip round.
const MAX_RANGES_PER_ROUND: usize = 8;
/// Unknown ranges that together span no more than this are requested as one.
const MAX_MERGED_RANGE_PAGES: u64 = 64;
/// The same requests are made in this many consecutive rounds, which is enough to ask every peer.
const ROUNDS_PER_CYCLE: u64 = 8;
/// A page counts as lost once it has been requested in vain for this many rounds.
const ROUNDS_UNTIL_LOST: u64 = 3 * ROUNDS_PER_CYCLE;
/// Further responses are dropped while this many wait to be stored.
const MAX_WAITING_REPLIES: usize = MAX_PAGES_PER_ROUND + 2 * MAX_RANGES_PER_ROUND;
/// Unknown pages are fetched singly only while the store has fewer unknown ranges than this, because each such page
/// splits a range, and every commit writes all ranges.
const MAX_UNKNOWN_RANGES: usize = 16 << 10;

/// The state of repairs from peers.
#[derive(Default)]
pub(super) struct PeerRepairs {
    wanted_pages: BTreeMap<PageId, WantedPage>,
    /// The responses that have not been stored yet.
    replies: Vec<(Address, RepairReply<Page>)>,
    /// What each peer has last said about its segment, and in which round.
    sources: BTreeMap<SegmentId, (RepairSource, u64)>,
    /// The retired segments that have offered their pages, each with its connection and the round of its last message.
    retired_peers: BTreeMap<Address, (SenderId, u64)>,
    round: u64,
    /// The last round in which the store lost track of more pages, or a peer supplied some of them.
    last_change_round: u64,
    /// The number of rounds that it takes to request every unknown range from every peer.
    rounds_for_all_ranges: u64,
}

struct WantedPage {
    pg: PgId,
    /// The peer's page must contain every record up to this LSN.
    min_lsn: Lsn,
    first_round: u64,
}

impl PeerRepairs {
    pub(super) fn is_wanted(&self, page: PageId) -> bool {
        self.wanted_pages.contains_key(&page)
    }

    /// Restarts the time after which unknown pages count as lost.
    pub(super) fn on_unknown_pages_changed(&mut self) {
        self.last_change_round = self.round;
    }

    /// Whether pages from peers wait to be stored.
    pub(super) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Returns what a peer has recently said about its segment.
    pub(super) fn source(&self, segment: SegmentId) -> Option<RepairSource> {
        self.sources.get(&segment).map(|(source, _)| *source)
    }
}

/// Returns the other segments of a group that must store pages.
pub(super) fn full_peers(core: &SegmentCore) -> impl Iterator<Item = &GroupMember> {
    let control = core.control_state();
    let members = control.membership.members().iter();
    members.filter(|m| m.segment != control.address.segment && control.membership.is_full_segment(m.segment))
}

/// Returns up to `count` items. Successive cycles of rounds take turns with all items.
fn share_of_round<T>(
    items: impl Iterator<Item = T>,
    total: usize,
    count: usize,
    round: u64,
) -> impl Iterator<Item = T> {
    let turn = (round / ROUNDS_PER_CYCLE) as usize % total.div_ceil(count).max(1);
    items.skip(turn * count).take(count)
}

impl<S: Storage> Shard<S> {
    pub(super) fn queue_peer_repair(&self, pg: PgId, page: PageId, min_lsn: Lsn) {
        let store = self.nodes[0].store.borrow();
        if store.unknown_pages().range_count() >= MAX_UNKNOWN_RANGES && store.is_unknown(page) {
            return;
        }
        let mut repairs = self.repairs.peer_repairs.borrow_mut();
        let first_round = repairs.round;
        let wanted = repairs.wanted_pages.entry(page).or_insert(WantedPage { pg, min_lsn, first_round });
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

    /// Requests damaged pages and unknown ranges from the peer whose turn it is in this gossip round.
    pub(super) fn request_repair_pages(&self, round: u64) {
        let [node] = self.nodes.as_slice() else { return };
        let store = node.store.borrow();
        let unknown = store.unknown_pages();
        let mut repairs = self.repairs.peer_repairs.borrow_mut();
        repairs.round = round;
        repairs.sources.retain(|_, (_, heard)| round <= *heard + ROUNDS_UNTIL_LOST);
        repairs.retired_peers.retain(|_, (_, heard)| round <= *heard + ROUNDS_UNTIL_LOST);
        // The requests for a few unknown ranges cover their pages soon enough.
        if unknown.page_count() <= (MAX_RANGES_PER_ROUND * MAX_PAGES_PER_ROUND) as u64 {
            let is_covered = |page: &PageId| unknown.contains(page.get());
            repairs.wanted_pages.retain(|page, wanted| !is_covered(page) || wanted.min_lsn > Lsn::ZERO);
        }
        let retired_peers =
            Vec::from_iter(repairs.retired_peers.iter().map(|(to, (connection, _))| (*to, *connection)));
        let request = |pg: PgId, pages: Range<u64>, min_lsn: Lsn| {
            for (to, connection) in retired_peers.iter().filter(|_| round.is_multiple_of(ROUNDS_PER_CYCLE)) {
                if to.pg == pg {
                    self.request_pages(pg, pages.clone(), min_lsn, Peer::Connected(*connection, to.segment));
                }
            }
            self.request_pages(pg, pages, min_lsn, Peer::Turn(round));
        };
        let wanted = &repairs.wanted_pages;
        for (page, wanted) in share_of_round(wanted.iter(), wanted.len(), MAX_PAGES_PER_ROUND, round) {
            request(wanted.pg, page.get()..page.get() + 1, wanted.min_lsn);
        }
        // A peer that has pages is asked for the next ones as soon as its response is stored.
        if unknown.is_empty() || round <= repairs.last_change_round + 1 {
            return;
        }
        let mut ranges = Vec::new();
        for core in node.segments.borrow().values() {
            let control = core.control_state();
            ranges.extend(unknown.within(control.page_range()).map(|pages| (control.address.pg, pages)));
        }
        ranges.dedup_by(|(pg, pages), (earlier_pg, earlier)| {
            let is_near = pg == earlier_pg && pages.end - earlier.start <= MAX_MERGED_RANGE_PAGES;
            earlier.end = if is_near { pages.end } else { earlier.end };
            is_near
        });
        repairs.rounds_for_all_ranges = ranges.len().div_ceil(MAX_RANGES_PER_ROUND) as u64 * ROUNDS_PER_CYCLE;
        for (pg, pages) in share_of_round(ranges.iter(), ranges.len(), MAX_RANGES_PER_ROUND, round) {
            request(*pg, pages.clone(), Lsn::ZERO);
        }
    }

    /// Requests pages that contain the records up to `min_lsn`, and all that this node's log may have dropped.
    pub(super) fn request_pages(&self, pg: PgId, pages: Range<u64>, min_lsn: Lsn, peer: Peer) {
        let min_lsn = min_lsn.max(self.min_replacement_lsn(pg));
        let node = &self.nodes[0];
        let segments = node.segments.borrow();
        let core = node.segment_by_group.borrow().get(&pg).and_then(|segment| segments.get(segment));
        let Some(core) = core.filter(|core| min_lsn <= core.persisted_positions().vdl) else { return };
        let route = match peer {
            Peer::Turn(turn) => select_peer(core, turn, self),
            Peer::Connected(connection, segment) => Some((connection, Address { pg, segment })),
            Peer::Segment(segment) => core.control_state().membership.member(segment).and_then(|member| {
                Some((self.outbound_transport.peer_connection(member.node, pg)?, Address { pg, segment }))
            }),
        };
        if let Some((connection, to)) = route
            && let Some(read) = (RepairRequest { pages, min_lsn }).to_read(to, core.control_state().epochs())
        {
            self.outgoing.borrow_mut().push(connection, Message::ReadPage(read));
        }
    }

    pub(super) fn on_repair_reply(&self, connection: SenderId, reply: &PageReply) {
        let Some(decoded) = RepairReply::from_page_reply(reply, decompress_page) else { return };
        let own = self.with_single_node_segment(reply.from.pg, |core| core.control_state().page_range());
        let is_inside = |own: &Range<u64>| {
            decoded.ranges.iter().all(|range| own.start <= range.start && range.end <= own.end)
        };
        if !own.is_some_and(|own| is_inside(&own)) {
            return;
        }
        if !decoded.ranges.is_empty() {
            self.on_peer_has_pages(reply.from.pg, decoded.complete_lsn);
        }
        let mut repairs = self.repairs.peer_repairs.borrow_mut();
        let is_news = !decoded.ranges.is_empty() || repairs.source(reply.from.segment) != decoded.source;
        if let Some(source) = decoded.source {
            let round = repairs.round;
            repairs.sources.insert(reply.from.segment, (source, round));
            let is_stranger =
                |core: &mut SegmentCore| core.control_state().membership.member(reply.from.segment).is_none();
            if self.with_single_node_segment(reply.from.pg, is_stranger) == Some(true) {
                repairs.retired_peers.insert(reply.from, (connection, round));
            }
        }
        if !decoded.ranges.is_empty() && repairs.replies.len() < MAX_WAITING_REPLIES {
            repairs.replies.push((reply.from, decoded));
        }
        if is_news {
            self.background_loop_wakeup.set();
        }
    }

    /// Whether no peer can supply a page that this node cannot read: it has been requested in vain for some seconds,
    /// and every connected full segment has responded meanwhile.
    pub(super) fn is_page_lost_on_peers(&self, pg: PgId, page: PageId) -> bool {
        let repairs = self.repairs.peer_repairs.borrow();
        let first_round = match repairs.wanted_pages.get(&page) {
            _ if self.nodes[0].store.borrow().is_unknown(page) => repairs.last_change_round,
            Some(wanted) => wanted.first_round,
            None => return false,
        };
        let has_responded = |peer: &GroupMember| {
            repairs.sources.get(&peer.segment).is_some_and(|(_, heard)| *heard >= first_round)
                || self.outbound_transport.peer_connection(peer.node, pg).is_none()
        };
        repairs.round >= first_round + ROUNDS_UNTIL_LOST.max(repairs.rounds_for_all_ranges + ROUNDS_PER_CYCLE)
            && self.with_single_node_segment(pg, |core| full_peers(core).all(has_responded)) == Some(true)
    }

    /// Writes to the page store the pages that peers have sent for a repair, and asks for those that follow them.
    pub(super) async fn store_repair_pages(&self) -> Result<(), ShardError> {
        let replies = std::mem::take(&mut self.repairs.peer_repairs.borrow_mut().replies);
        let is_lost = self.nodes[0].needs_rebuild.get();
        self.repairs.peer_repairs.borrow_mut().wanted_pages.retain(|_, wanted| {
            !is_lost
                && !self.is_log_only(wanted.pg)
                && !self.is_record_truncated(0, wanted.pg, wanted.min_lsn)
        });
        if replies.is_empty() || is_lost {
            return Ok(());
        }
        let store = Rc::clone(&self.nodes[0].store.borrow());
        let mut staged = StagedUpdates::default();
        let mut batch = RepairBatch::default();
        let mut done = self.stage_repair_replies(&store, replies, &mut staged, &mut batch).await;
        if done.is_ok() && !staged.is_empty() {
            done = store.commit_staged(staged, &[]).await;
        } else {
            store.discard_staged_updates(staged);
        }
        if self.none_if_store_full_or_unusable(0, done)?.is_none() {
            return Ok(());
        }
        self.update_counters(|counters| counters.damage_repaired += batch.stored_count);
        for page in batch.repaired_pages {
            self.repairs.peer_repairs.borrow_mut().wanted_pages.remove(&page);
        }
        for (peer, first) in batch.continuations {
            self.repairs.peer_repairs.borrow_mut().on_unknown_pages_changed();
            let end = self.with_single_node_segment(peer.pg, |core| core.control_state().page_range().end);
            let next = store.unknown_pages().within(first..end.unwrap_or(first)).next();
            if let Some(pages) = next {
                let retired = self.repairs.peer_repairs.borrow().retired_peers.get(&peer).copied();
                let connected = retired.map(|(connection, _)| Peer::Connected(connection, peer.segment));
                self.request_pages(
                    peer.pg,
                    pages,
                    Lsn::ZERO,
                    connected.unwrap_or(Peer::Segment(peer.segment)),
                );
            }
        }
        self.deliver_outgoing();
        Ok(())
    }

    async fn stage_repair_replies(
        &self,
        store: &PageStore<S::Pages>,
        replies: Vec<(Address, RepairReply<Page>)>,
        staged: &mut StagedUpdates,
        batch: &mut RepairBatch,
    ) -> Result<(), StoreError> {
        let mut seen = PageRanges::default();
        for (peer, reply) in replies {
            // The log may have dropped records since the pages were requested.
            if reply.complete_lsn < self.min_replacement_lsn(peer.pg) || self.is_log_only(peer.pg) {
                continue;
            }
            // Two responses for a page may disagree on whether it exists yet. The first one counts.
            let mut fresh: PageRanges = reply.ranges.iter().cloned().collect();
            seen.iter().for_each(|range| fresh.remove(range));
            seen.extend(fresh.iter());
            for range in fresh.iter() {
                store.stage_absent(staged, range.clone()).await?;
                let repairs = self.repairs.peer_repairs.borrow();
                let wanted = repairs.wanted_pages.range(PageId::new(range.start)..);
                let wanted = wanted.take_while(|(page, _)| page.get() < range.end);
                let repaired = wanted.filter(|(_, wanted)| wanted.min_lsn <= reply.complete_lsn);
                batch.repaired_pages.extend(repaired.map(|(page, _)| *page));
            }
            let fills_unknown =
                |range: &Range<u64>| store.unknown_pages().within(range.clone()).next().is_some();
            // A single page was probably requested because something waits for it.
            let is_single = reply.source.is_some() && fresh.page_count() == 1;
            if let Some(last) = fresh.iter().filter(fills_unknown).last().filter(|_| !is_single) {
                batch.continuations.push((peer, last.end));
            }
            let mut images = Vec::new();
            for mut image in reply.pages.into_iter().filter(|page| fresh.contains(page.page_id().get())) {
                if self.is_improved_by(store, &image).await? {
                    image.set_checksum(image.page_id());
                    images.push(image);
                }
            }
            batch.stored_count += images.len() as u64;
            store.stage_images(staged, &images).await?;
        }
        batch.continuations.truncate(MAX_RANGES_PER_ROUND);
        Ok(())
    }

    /// Whether a peer's page should replace the stored one.
    async fn is_improved_by(&self, store: &PageStore<S::Pages>, image: &Page) -> Result<bool, StoreError> {
        let is_wanted = self.repairs.peer_repairs.borrow().is_wanted(image.page_id());
        if !is_wanted {
            return Ok(store.is_unknown(image.page_id()));
        }
        match store.read(image.page_id()).await {
            Ok(own) => Ok(own.as_ref().map_or(Lsn::ZERO, Page::lsn) < image.lsn()),
            Err(StoreError::Corrupt(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// The peer to which a request goes.
#[derive(Clone, Copy)]
pub(super) enum Peer {
    /// The connected peer that has this turn.
    Turn(u64),
    Segment(SegmentId),
    /// A segment that is no member any more, and the connection on which it has offered its pages.
    Connected(SenderId, SegmentId),
}

/// The effects of the responses that one commit stores.
#[derive(Default)]
struct RepairBatch {
    stored_count: u64,
    /// The single pages that are no longer wanted.
    repaired_pages: Vec<PageId>,
    /// The peers that have supplied unknown pages, each with the page after its last.
    continuations: Vec<(Address, u64)>,
}
