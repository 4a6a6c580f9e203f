//! The background: indexes of full chunks, chunks made ahead, records into the page stores, chunks given back.
//!
//! Chunks go oldest first. Every page with a record in the chunk is brought up to the limit with all its
//! records, those in later chunks included: when their turn comes, the store has them already. So a page
//! that changes all the time is written about once per round of the ring, and the lazier the round, the less
//! is written.

use std::collections::BTreeMap;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{CatchUpEvent, RequestId, SegmentCore};

use super::imaging::{Outcome, Wanted};
use super::pacing::Priority;
use super::{Node, RESERVED_CHUNKS, Shard};
use crate::error::ShardError;
use crate::log::ring::Chunk;
use crate::pages::error::StoreError;
use crate::signal::step_back;
use crate::slice::yield_if_due;
use crate::state::put_store;

/// How far records may be made into images, per group of a chunk.
type Limits = BTreeMap<PgId, Lsn>;

/// What a node in a process of its own makes between two nudges when nothing presses. It cannot see whether an engine on its
/// machine is busy.
const LEISURE_IMAGES: usize = 1024;

/// Entries of a chunk that are looked at before the shard's other work has its turn.
const ENTRIES_PER_TURN: usize = 512;

/// Why images are made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urge {
    /// The log is as full as it should get.
    Room,
    /// There is time for so many.
    Leisure(usize),
}

/// Why the oldest chunk cannot be made into images yet.
pub(super) enum Blocked {
    /// VDL and read floor are not known to have reached this.
    Positions(Lsn),
    /// Every segment lacks records.
    Gap,
    /// A peer is being given pages as of a point below what would have to be contained.
    Pin,
}

/// What has become of the records that wait for a gap to close.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiting {
    Kept,
    /// Those that are left wait for space, and no part of them is in the chunk.
    Forgotten,
}

impl<S: Storage> Shard<S> {
    /// Works whenever there is something to do in the background, until the handle is closed.
    pub(super) async fn background_loop(&self) -> Result<(), ShardError> {
        self.learn_free_space().await?;
        self.settle_lost_stores().await?;
        self.are_stores_settled.set(true);
        while !self.closed.get() {
            self.background_wanted.wait().await;
            self.keep_house().await?;
            self.run_staging_jobs().await?;
            self.repair().await?;
            self.report(CatchUpEvent::BackgroundPassed);
            self.deliver();
            self.shed().await?;
            self.recycle_empty();
            self.reclaim_space().await?;
            self.store_filled_pages().await?;
            self.coalesce_if_due().await?;
            self.shorten_chains().await?;
            self.scrub_some().await?;
        }
        Ok(())
    }

    /// One chunk at a time: a backlog lasts as long as a bulk load, and repair must not wait for its end.
    async fn coalesce_if_due(&self) -> Result<(), ShardError> {
        let urge = self.take_urge().filter(|_| !self.closed.get());
        self.reclaim.is_coalescing.set(urge.is_some());
        let Some(urge) = urge else { return Ok(()) };
        if self.coalesce_oldest(urge).await? {
            self.background_wanted.set();
        } else {
            self.reclaim.is_coalescing.set(false);
            self.idle_work_left.set((self.handle.nudges(), 0));
        }
        Ok(())
    }

    /// Indexes of full chunks, and a chunk in stock.
    pub(super) async fn keep_house(&self) -> Result<(), ShardError> {
        loop {
            self.collect_discards();
            let Some(busy) = self.log.seal_one().await? else { break };
            let imaged = busy.into_iter().filter(|(page, _)| !self.is_page_of_bare(*page));
            imaged.for_each(|(page, records)| self.chains.borrow_mut().add(page, records));
            step_back().await;
        }
        // Not at once: after a start, filling a file with zeroes would hold up the recovery's flushes.
        let wants_stock = self.log.is_well_begun() && !self.reclaim.is_disk_low.get();
        self.log.keep_free(RESERVED_CHUNKS + usize::from(wants_stock)).await?;
        Ok(())
    }

    /// Lets every page store learn which of its space is free, before the first change.
    pub(super) async fn learn_free_space(&self) -> Result<(), ShardError> {
        for (slot, node) in self.nodes.iter().enumerate() {
            if node.knows_space.get() || node.needs_rebuild.get() {
                continue;
            }
            let store = node.store.borrow().clone();
            match store.find_free_space().await {
                Ok(()) => node.knows_space.set(true),
                Err(StoreError::Lost(_)) => self.lose_store(slot),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn take_urge(&self) -> Option<Urge> {
        let full = self.log.full_chunk_count();
        if full > self.lazy_chunks() || full > 0 && self.starved.get() {
            return Some(Urge::Room);
        }
        // Others on this disk may need the space. A tail does not stand in for that, which would take more.
        if full > 0 && self.reclaim.is_disk_low.get() {
            return Some(Urge::Leisure(usize::MAX));
        }
        // With nothing else to do, reads and the next start are spared the records.
        match self.nodes.len() {
            _ if full <= 1 || !self.handle.is_quiet() => None,
            1 => self.leisure_left().map(Urge::Leisure),
            _ => Some(Urge::Leisure(usize::MAX)),
        }
    }

    /// How many more pages a node with a shard of its own may write before the next nudge.
    fn leisure_left(&self) -> Option<usize> {
        let nudges = self.handle.nudges();
        if self.idle_work_left.get().0 != nudges {
            self.idle_work_left.set((nudges, LEISURE_IMAGES));
        }
        Some(self.idle_work_left.get().1).filter(|left| *left > 0)
    }

    /// Gives back full chunks that hold nothing but what newer ones say as well: those of a short life. The
    /// newest of the full ones stays, in case the memory of a node at the beginning of the current lap rots.
    fn recycle_empty(&self) {
        let mut full = self.log.full_chunks();
        full.pop();
        for chunk in full {
            let (lap, is_done) = (chunk.lap, self.is_in_images(&chunk));
            drop(chunk);
            if is_done && self.log.recycle(lap) {
                self.note_recycled();
            }
        }
    }

    /// A chunk was given back.
    fn note_recycled(&self) {
        self.note_room();
        let in_use = self.log.chunks().len() as u64;
        self.count(|counters| {
            counters.chunks_recycled += 1;
            counters.chunks_in_use = in_use;
        });
        self.write_wanted.set();
    }

    /// Makes images of everything in the oldest full chunk and gives it back. Returns whether that was possible
    /// yet.
    pub(super) async fn coalesce_oldest(&self, urge: Urge) -> Result<bool, ShardError> {
        let Some(chunk) = self.log.full_chunks().into_iter().next() else { return Ok(false) };
        let mut limits = self.limits(&chunk, Waiting::Kept);
        if matches!(limits, Err(Blocked::Gap)) && self.starved.get() {
            self.forget_waiting();
            let is_finished = Some(chunk.lap) < self.unfinished_from.get();
            limits = self.limits(&chunk, if is_finished { Waiting::Forgotten } else { Waiting::Kept });
        }
        let mut limits = match limits {
            Ok(limits) => limits,
            Err(Blocked::Positions(lsn)) => {
                // A newer VDL or read floor is needed. When it has been persisted, this is tried again.
                self.awaits_progress.set(true);
                self.handle.want_positions(lsn);
                if self.starved.get() {
                    self.persist_heard();
                }
                return Ok(false);
            }
            // It is tried again when the pin is gone.
            Err(Blocked::Pin) => return Ok(false),
            Err(Blocked::Gap) => {
                self.awaits_progress.set(true);
                return Ok(false);
            }
        };
        if !self.leave_out_shed(&chunk, &mut limits, urge) {
            return Ok(false);
        }
        let most_images = if let Urge::Leisure(most) = urge { most } else { usize::MAX };
        let (pages, applied) = self.pages_of(&chunk, &limits).await?;
        let lap = chunk.lap;
        drop(chunk);
        if self.make_images(pages, applied, most_images, Priority::Low).await? == Outcome::NotAll {
            return Ok(false);
        }
        self.is_store_full.set(false);
        self.note_switches().await;
        let is_free = self.log.recycle(lap);
        if is_free {
            self.note_recycled();
        } else {
            // A read still holds the chunk. The next write has this tried again.
            self.awaits_progress.set(true);
        }
        Ok(is_free)
    }

    /// Whether the end of all transfers of pages may free space. Under a load that is merely faster than coalescing it does not.
    pub(super) fn may_pins_hold_space(&self) -> bool {
        let is_pinned = |chunk: &Chunk| matches!(self.limits(chunk, Waiting::Forgotten), Err(Blocked::Pin));
        self.reclaim.is_disk_low.get()
            || self.is_store_full.get()
            || self.log.full_chunks().first().is_some_and(|chunk| is_pinned(chunk))
    }

    /// Bare segments get no images. Returns whether they have shed all that counts in the chunk.
    fn leave_out_shed(&self, chunk: &Chunk, limits: &mut Limits, urge: Urge) -> bool {
        let mut is_shed = true;
        for (pg, _, high) in
            chunk.ranges().into_iter().filter(|(pg, ..)| self.is_bare(*pg) && !self.nodes[0].has_retired(*pg))
        {
            if limits.remove(&pg).is_none_or(|limit| limit.min(high) > self.contained(0, pg)) {
                is_shed = false;
                if urge == Urge::Room {
                    self.with_lone(pg, SegmentCore::note_no_room);
                }
            }
        }
        is_shed
    }

    /// Newer positions may have been heard beside records that have no room: they are written before these.
    fn persist_heard(&self) {
        for (slot, node) in self.nodes.iter().enumerate() {
            for core in node.segments.borrow_mut().values_mut() {
                core.persist_heard();
                self.take_outputs(slot, core);
            }
        }
        if self.pending.borrow().has_promises() {
            self.write_wanted.set();
        }
    }

    /// The log is full, and what waits in it for a gap to close keeps it so, although closing the gap takes space as
    /// well.
    fn forget_waiting(&self) {
        let mut any = false;
        for node in &self.nodes {
            node.segments.borrow_mut().values_mut().for_each(|core| any |= core.forget_waiting());
        }
        self.is_cramped.set(self.is_cramped.get() || any);
    }

    /// Half of the log is free: there is room again for records that wait.
    fn note_room(&self) {
        if self.is_cramped.get() && self.log.chunks_left() >= self.log.full_chunks().len() {
            self.is_cramped.set(false);
            for node in &self.nodes {
                node.segments.borrow_mut().values_mut().for_each(SegmentCore::set_roomy);
            }
        }
    }

    /// How far each group in the chunk may be made into images, if that is as far as the chunk goes.
    ///
    /// A segment that holds less than its neighbours in the shard does not hold them up: it is given their images,
    /// and counts from there.
    fn limits(&self, chunk: &Chunk, waiting: Waiting) -> Result<Limits, Blocked> {
        let mut limits = Limits::new();
        for (pg, _, high) in chunk.ranges() {
            let Some(best) = self.furthest(pg, high, waiting)? else { continue };
            // Above that there is nothing but what was voided, or never counted anywhere.
            let needed = high.min(best);
            for node in &self.nodes {
                let Some(known) = self.known_to_stay(node, pg) else { continue };
                if known < needed {
                    return Err(Blocked::Positions(needed));
                }
                let lowest = limits.entry(pg).or_insert(best);
                *lowest = (*lowest).min(known);
            }
            if let Some(pin) = self.pinned(pg) {
                if pin < needed {
                    return Err(Blocked::Pin);
                }
                limits.entry(pg).and_modify(|lowest| *lowest = (*lowest).min(pin));
            }
        }
        Ok(limits)
    }

    /// The highest SCL of a group among the nodes whose images can be gone on from. Nothing when no node holds the
    /// group; blocked while somebody holds records up to `high` that none of these can link.
    pub(super) fn furthest(&self, pg: PgId, high: Lsn, waiting: Waiting) -> Result<Option<Lsn>, Blocked> {
        let (mut best, mut top): (Option<Lsn>, Lsn) = (None, Lsn::ZERO);
        for node in self.nodes.iter().filter(|node| !node.has_retired(pg)) {
            let (by_group, segments) = (node.by_group.borrow(), node.segments.borrow());
            let Some(core) = by_group.get(&pg).and_then(|segment| segments.get(segment)) else { continue };
            let waits = core.waiting().take_while(|(first, ..)| waiting == Waiting::Kept && *first <= high);
            top = waits.map(|(_, last, _)| last).fold(top.max(core.scl()), Lsn::max);
            if !node.needs_rebuild.get() {
                best = best.max(Some(core.scl()));
            }
        }
        match best {
            _ if top > best.unwrap_or_default() && high > best.unwrap_or_default() => Err(Blocked::Gap),
            best => Ok(best),
        }
    }

    /// Up to where no recovery can void a group's records, and no reader asks for less, as a node knows durably; nothing
    /// of one that is to have no part in the images.
    pub(super) fn known_to_stay(&self, node: &Node<S>, pg: PgId) -> Option<Lsn> {
        let (by_group, segments) = (node.by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment))?;
        if core.is_retired() || core.scl() < self.contained_anywhere(pg) {
            // It is adrift, and serves nothing of the group until it has all of it.
            return None;
        }
        // The floor is the living readers' promise, good from when it is heard. A node that restarts without it may
        // be asked for less, and finds its images too new to answer.
        let floor = core.status(RequestId::new(0)).read_floor.max(self.handle.read_floor());
        let persisted = core.persisted_positions().vdl;
        // Under a recovery nobody's read points are left: reads of older epochs are refused, and the next writer
        // begins at a VDL not below this one. Waiting for it to raise the floor would be for ever when its copies are
        // what the space is wanted for. While there is room, the floor holds: it also keeps log that is not archived.
        let is_short = || self.starved.get() || self.log.chunks_left() <= self.log.full_chunks().len();
        let is_recovering = core.control().volume_epoch > core.control().history.epoch();
        Some(if is_recovering && is_short() { persisted } else { persisted.min(floor) })
    }

    /// The pages with records in the chunk, and what will be contained in the images once they all are up to
    /// their limits: per group the chunk's last record that counts.
    ///
    /// A gap that was closed late, or a repair, put lower records into later chunks. Their pages belong to what
    /// must be done before that can be said.
    async fn pages_of(
        &self,
        chunk: &std::rc::Rc<Chunk>,
        limits: &Limits,
    ) -> Result<(BTreeMap<PageId, Wanted>, BTreeMap<PgId, Lsn>), ShardError> {
        let mut applied: BTreeMap<PgId, Lsn> = BTreeMap::new();
        let mut pages = BTreeMap::new();
        let mut want = |page: PageId, pg: PgId, needed: Lsn| {
            let wanted = pages.entry(page).or_insert(Wanted { pg, needed, limit: limits[&pg] });
            wanted.needed = wanted.needed.max(needed);
        };
        let group_of = |page: PageId| self.pg_of(page).filter(|pg| limits.contains_key(pg));
        // A record that begins to count from now on has been written again, to a later chunk.
        let scls: BTreeMap<PgId, Vec<Lsn>> = limits
            .keys()
            .map(|pg| (*pg, (0..self.nodes.len()).map(|slot| self.scl_of(slot, *pg)).collect()))
            .collect();
        for (count, entry) in (1_usize..).zip(self.log.entries(chunk).await?) {
            if count.is_multiple_of(ENTRIES_PER_TURN) {
                step_back().await;
            }
            let Some(pg) = group_of(entry.page) else { continue };
            if entry.lsn > limits[&pg] {
                // Giving up the chunk would lose it.
                let is_counted = entry
                    .copies
                    .slots()
                    .any(|slot| entry.lsn <= scls[&pg][slot] && !self.is_voided(slot, pg, entry.lsn));
                assert!(!is_counted, "record {} counts and is above the limit", entry.lsn);
                continue;
            }
            if self.is_voided_anywhere(pg, entry.lsn) {
                continue;
            }
            want(entry.page, pg, entry.lsn);
            let last = applied.entry(pg).or_insert(entry.lsn);
            *last = entry.lsn.max(*last);
        }
        for later in self.log.chunks().into_iter().filter(|later| later.lap > chunk.lap) {
            let is_lower = |pg: &PgId, low: Lsn| applied.get(pg).is_some_and(|last| low <= *last);
            if !later.ranges().iter().any(|(pg, low, _)| is_lower(pg, *low)) {
                continue;
            }
            step_back().await;
            for (count, entry) in (1_usize..).zip(self.log.entries(&later).await?) {
                if count.is_multiple_of(ENTRIES_PER_TURN) {
                    yield_if_due().await;
                }
                let Some(pg) = group_of(entry.page) else { continue };
                if is_lower(&pg, entry.lsn) && !self.is_voided_anywhere(pg, entry.lsn) {
                    want(entry.page, pg, entry.lsn);
                }
            }
        }
        Ok((pages, applied))
    }

    /// Up to where a node's segment holds all records: whoever asks it is promised them.
    fn scl_of(&self, slot: usize, pg: PgId) -> Lsn {
        let node = &self.nodes[slot];
        let (by_group, segments) = (node.by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment));
        core.map_or(Lsn::ZERO, SegmentCore::scl)
    }

    /// Has it written to the log how far the page stores have come, before the records are given up that an older
    /// superblock would need.
    pub(super) async fn note_switches(&self) {
        if !self.is_running.get() || self.closed.get() {
            // The lap that is about to begin says it.
            return;
        }
        for (slot, node) in self.nodes.iter().enumerate() {
            let store = node.store.borrow();
            let mut items = Vec::new();
            put_store(&mut items, (store.store_id(), store.sequence()));
            self.pending.borrow_mut().push_switch(slot, items);
        }
        self.write_wanted.set();
        self.switch_noted.wait().await;
    }

    pub(super) fn pg_of(&self, page: PageId) -> Option<PgId> {
        let of_node =
            |node: &Node<S>| Some(node.segments.borrow().values().next()?.control().geometry.pg_of(page));
        self.nodes.iter().find_map(of_node)
    }

    /// Whether a record is voided by the history of the nodes that hold its group.
    pub(super) fn is_voided_anywhere(&self, pg: PgId, lsn: Lsn) -> bool {
        (0..self.nodes.len()).any(|slot| self.is_voided(slot, pg, lsn))
    }
}
