//! The background loop: indexes full chunks, preallocates new ones, coalesces records into the page stores, and
//! recycles chunks.
//!
//! Chunks are coalesced oldest first. Every page with a record in the chunk is brought up to the limit with all its
//! records, including those in later chunks, which then need no work for that page. A frequently changed page is
//! therefore written about once per cycle of the log, and the longer the cycle, the less is written.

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

/// For each protection group in a chunk, the highest LSN that may be coalesced into images.
type Limits = BTreeMap<PgId, Lsn>;

/// How many images a node in its own process writes per periodic tick when it is idle. The limit exists because it
/// cannot see whether an engine on the same machine is busy.
const LEISURE_IMAGES: usize = 1024;

/// The number of a chunk's index entries examined before yielding to the shard's other work.
const ENTRIES_PER_TURN: usize = 512;

/// The reason for coalescing a chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urge {
    /// The log has reached its coalescing threshold, or is out of space.
    Room,
    /// Coalescing is optional, and may write up to this many images.
    Leisure(usize),
}

/// The reason why the oldest chunk cannot be coalesced yet.
pub(super) enum Blocked {
    /// VDL and the read floor are not known to have reached this LSN.
    Positions(Lsn),
    /// Every segment of a protection group is missing records.
    Gap,
    /// A page transfer to a peer has pinned an LSN below the one that the images would have to reach.
    Pin,
}

/// The state of out-of-order records, which are waiting for a gap to be filled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiting {
    Kept,
    /// They were dropped. Any that remain are still waiting for log space, and no part of them is in the chunk.
    Forgotten,
}

impl<S: Storage> Shard<S> {
    /// Runs background work whenever it is signalled, until the handle is closed.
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

    /// Coalesces at most one chunk, because a backlog can last as long as a bulk load, and repair must not wait for it
    /// to end.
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

    /// Writes the indexes of full chunks, and keeps a spare chunk file ready.
    pub(super) async fn keep_house(&self) -> Result<(), ShardError> {
        loop {
            self.collect_discards();
            let Some(busy) = self.log.seal_one().await? else { break };
            let imaged = busy.into_iter().filter(|(page, _)| !self.is_page_of_bare(*page));
            imaged.for_each(|(page, records)| self.chains.borrow_mut().add(page, records));
            step_back().await;
        }
        // Do not preallocate immediately after startup, when zero-filling a file would delay recovery's flushes.
        let wants_stock = self.log.is_well_begun() && !self.reclaim.is_disk_low.get();
        self.log.keep_free(RESERVED_CHUNKS + usize::from(wants_stock)).await?;
        Ok(())
    }

    /// Determines the free space of every page store, which is required before its first change.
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
        // Other users of this disk may need the space. This does not make a tail segment act as a full one, which would
        // take more space.
        if full > 0 && self.reclaim.is_disk_low.get() {
            return Some(Urge::Leisure(usize::MAX));
        }
        // When idle, coalesce so that reads and the next startup have fewer records to apply.
        match self.nodes.len() {
            _ if full <= 1 || !self.handle.is_quiet() => None,
            1 => self.leisure_left().map(Urge::Leisure),
            _ => Some(Urge::Leisure(usize::MAX)),
        }
    }

    /// Returns how many more pages a node that is alone in its shard may write before the next periodic tick.
    fn leisure_left(&self) -> Option<usize> {
        let nudges = self.handle.nudges();
        if self.idle_work_left.get().0 != nudges {
            self.idle_work_left.set((nudges, LEISURE_IMAGES));
        }
        Some(self.idle_work_left.get().1).filter(|left| *left > 0)
    }

    /// Recycles the full chunks whose contents are all stored elsewhere too, such as those left by a short-lived
    /// process. The newest full chunk is kept, in case a node's state at the start of the current generation becomes
    /// corrupt.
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

    /// Updates the counters and wakes the write loop after a chunk has been recycled.
    fn note_recycled(&self) {
        self.note_room();
        let in_use = self.log.chunks().len() as u64;
        self.count(|counters| {
            counters.chunks_recycled += 1;
            counters.chunks_in_use = in_use;
        });
        self.write_wanted.set();
    }

    /// Coalesces all records in the oldest full chunk, and recycles it. Returns false if that is not possible yet.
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
                // A newer VDL or read floor is needed. Coalescing is retried once it has been persisted.
                self.awaits_progress.set(true);
                self.handle.want_positions(lsn);
                if self.starved.get() {
                    self.persist_heard();
                }
                return Ok(false);
            }
            // Coalescing is retried when the pin is released.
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
            // A read is still using the chunk. The next write triggers a retry.
            self.awaits_progress.set(true);
        }
        Ok(is_free)
    }

    /// Whether aborting all page transfers might free space. It does not if writes are merely outpacing coalescing.
    pub(super) fn may_pins_hold_space(&self) -> bool {
        let is_pinned = |chunk: &Chunk| matches!(self.limits(chunk, Waiting::Forgotten), Err(Blocked::Pin));
        self.reclaim.is_disk_low.get()
            || self.is_store_full.get()
            || self.log.full_chunks().first().is_some_and(|chunk| is_pinned(chunk))
    }

    /// Removes log-only segments, which get no images, from `limits`. Returns whether they have trimmed all their valid
    /// records in the chunk.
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

    /// Persists newer positions that arrived with records for which there is no space, ahead of those records.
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

    /// Drops the out-of-order records. They keep the log full, while filling the gap that they wait for also needs log
    /// space.
    fn forget_waiting(&self) {
        let mut any = false;
        for node in &self.nodes {
            node.segments.borrow_mut().values_mut().for_each(|core| any |= core.forget_waiting());
        }
        self.is_cramped.set(self.is_cramped.get() || any);
    }

    /// Accepts out-of-order records again once half of the log is free.
    fn note_room(&self) {
        if self.is_cramped.get() && self.log.chunks_left() >= self.log.full_chunks().len() {
            self.is_cramped.set(false);
            for node in &self.nodes {
                node.segments.borrow_mut().values_mut().for_each(SegmentCore::set_roomy);
            }
        }
    }

    /// Returns the coalescing limit of each protection group in the chunk, provided that the limits cover the whole
    /// chunk.
    ///
    /// A segment that is behind the other segments in the shard does not block them. It receives their images, and
    /// continues from there.
    fn limits(&self, chunk: &Chunk, waiting: Waiting) -> Result<Limits, Blocked> {
        let mut limits = Limits::new();
        for (pg, _, high) in chunk.ranges() {
            let Some(best) = self.furthest(pg, high, waiting)? else { continue };
            // Records above this were truncated by a recovery, or were never acknowledged by any node.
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

    /// Returns a protection group's highest SCL among the nodes with usable page stores, or `None` if no node holds the
    /// group. Returns `Gap` if some node has records up to `high` that are beyond all those SCLs.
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

    /// Returns the LSN up to which, by this node's state, no recovery can truncate the group's records and no reader
    /// needs an older page version. Returns `None` if the node takes no part in the group's images.
    pub(super) fn known_to_stay(&self, node: &Node<S>, pg: PgId) -> Option<Lsn> {
        let (by_group, segments) = (node.by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment))?;
        if core.is_retired() || core.scl() < self.contained_anywhere(pg) {
            // The segment is behind the images, and serves nothing of the group until it has caught up completely.
            return None;
        }
        // The read floor is a promise by the current readers, so it is valid as soon as it is received. A node that
        // restarts without it may get an older read, and then finds its images too new to serve it.
        let floor = core.status(RequestId::new(0)).read_floor.max(self.handle.read_floor());
        let persisted = core.persisted_positions().vdl;
        // During a recovery no read points remain: reads from older epochs are rejected, and the next writer starts at
        // or above this VDL. Waiting for that writer to raise the floor would deadlock if the space is needed for its
        // own copies. While there is space the floor still applies, because it also retains unarchived log.
        let is_short = || self.starved.get() || self.log.chunks_left() <= self.log.full_chunks().len();
        let is_recovering = core.control().volume_epoch > core.control().history.epoch();
        Some(if is_recovering && is_short() { persisted } else { persisted.min(floor) })
    }

    /// Returns the pages with records in the chunk, and each protection group's applied LSN once those pages reach
    /// their limits, which is the group's last valid record in the chunk.
    ///
    /// A gap that was filled late, or a repair, puts records with lower LSNs in later chunks. Their pages must be
    /// updated too before the applied LSN can advance.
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
        // A record that becomes valid after this point has been written again, to a later chunk.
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
                // Recycling the chunk would lose this record.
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

    /// Returns a node's SCL for a protection group: the LSN up to which its segment is guaranteed to have every record.
    fn scl_of(&self, slot: usize, pg: PgId) -> Lsn {
        let node = &self.nodes[slot];
        let (by_group, segments) = (node.by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment));
        core.map_or(Lsn::ZERO, SegmentCore::scl)
    }

    /// Records the page stores' commit sequence numbers in the log, and waits for that. Required before recycling
    /// records that an older superblock would need.
    pub(super) async fn note_switches(&self) {
        if !self.is_running.get() || self.closed.get() {
            // The state at the start of the next generation will record them.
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

    /// Whether a record is in a truncated LSN range according to any node that holds its protection group.
    pub(super) fn is_voided_anywhere(&self, pg: PgId, lsn: Lsn) -> bool {
        (0..self.nodes.len()).any(|slot| self.is_voided(slot, pg, lsn))
    }
}
