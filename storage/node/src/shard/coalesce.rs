//! The shard's background loop. It indexes full log chunks, preallocates new ones, coalesces records into the page
//! stores, and recycles the coalesced chunks.
//!
//! Chunks are coalesced oldest first. Every page with a record in the chunk gets all its records that may be coalesced,
//! even those in later chunks. The later chunks then need no work for that page. A frequently changed page is therefore
//! written about once per cycle of the log, and the longer the cycle, the less is written.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{CatchUpEvent, LocalSegments, RequestId, SegmentCore};

use super::hot_pages::HotPages;
use super::pacing::{CoalescePacing, PageImageWritePriority};
use super::page_updates::{PageImageLsnTarget, PageUpdateOutcome};
use super::prefetch::PrefetchedRecords;
use super::{Node, RESERVED_CHUNKS, Shard};
use crate::error::ShardError;
use crate::log::ring::Chunk;
use crate::pages::error::StoreError;
use crate::signal::yield_now;
use crate::time_slice::yield_if_time_slice_used;

/// For each protection group with records in a log chunk, the highest LSN up to which they may be coalesced into page
/// images.
pub(super) type CoalesceLsnByGroup = BTreeMap<PgId, Lsn>;

/// How many page images an idle storage node process writes per periodic tick. The limit exists because the node cannot
/// detect whether a database instance on the same machine is busy.
const IDLE_PAGE_IMAGES_PER_TICK: usize = 1024;

/// The number of entries in a log chunk's index that coalescing examines before it yields to the shard's other work.
const ENTRIES_PER_YIELD: usize = 512;

/// The reason for coalescing a log chunk's records into page images.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CoalesceReason {
    /// Records must be coalesced into page images, because the number of full log chunks has reached its threshold or
    /// the log is out of space.
    LogPressure,
    /// Coalescing is optional, and may write up to this many page images.
    Opportunistic(usize),
}

/// The reason why the records in the oldest log chunk cannot be coalesced into page images yet.
pub(super) enum CoalesceBlocker {
    /// Coalescing must wait until the VDL and the read floor (the lowest LSN at which pages may still be read) are both
    /// known to have reached this LSN.
    AwaitingVdlAndReadFloor(Lsn),
    /// Coalescing is blocked because every segment of some protection group is missing records.
    MissingRecords,
    /// A transfer of pages to a peer needs them as of a fixed LSN. Coalescing the chunk would advance the page images
    /// beyond that LSN.
    PinnedByTransfer,
}

/// The state of a segment's out-of-order records, which arrived above a gap in its log and are waiting for the gap to
/// be filled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OutOfOrderRecords {
    Retained,
    /// Records that arrived after a gap in their segment's log have been dropped. If any such records remain, they are
    /// not written yet for lack of log space, so the log chunk being coalesced has none.
    Dropped,
}

/// The state of coalescing and of trimming. A tail (log-only) segment does not coalesce its old records; it trims
/// (drops) them.
#[derive(Default)]
pub(super) struct CoalesceState {
    /// Tracks the pages that have many log records newer than their stored images.
    pub(super) hot_pages: RefCell<HotPages>,
    /// Prefetched records of the pages that are being coalesced.
    pub(super) prefetched_records: RefCell<PrefetchedRecords>,
    pub(super) pacing: RefCell<CoalescePacing>,
    /// The LSN that was last requested so that bulk-loaded pages can be stored. The request asks the writer to send its
    /// VDL and read floor as soon as they reach this LSN.
    pub(super) vdl_requested_at_lsn: Cell<Lsn>,
    is_active: Cell<bool>,
    /// Whether coalescing is waiting for a newer VDL or read floor to be persisted, or for a segment to receive missing
    /// records.
    is_blocked: Cell<bool>,
    has_yielded: Cell<bool>,
    /// Whether the shard rejects records that arrive after a gap in their segment's log. Set when such records had to
    /// be dropped for lack of space.
    pub(super) is_rejecting_out_of_order: Cell<bool>,
    /// The budget for coalescing on an idle shard: the periodic tick after which it last ran, and how many more page
    /// images it may write before the next tick.
    idle_tick_and_image_budget: Cell<(u64, usize)>,
    /// Whether a tail (log-only) segment may have accumulated enough old records to drop since the last check.
    is_tail_trim_due: Cell<bool>,
}

impl CoalesceState {
    /// Whether a log chunk is being coalesced into page images, or the next one is about to be.
    pub(super) fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// Returns whether coalescing has been blocked since the last call. If so, the caller must wake the background
    /// loop.
    pub(super) fn take_blocked_flag(&self) -> bool {
        self.is_blocked.take()
    }

    /// Whether the background loop still had work to do at the end of its last time slice.
    pub(super) fn has_work_left_after_slice(&self) -> bool {
        self.has_yielded.get()
    }

    pub(super) fn set_yielded(&self, has_yielded: bool) {
        self.has_yielded.set(has_yielded);
    }

    /// Counts one written page image against the per-tick limit that applies to coalescing while the shard is idle.
    pub(super) fn spend_idle_image_budget(&self) {
        self.idle_tick_and_image_budget.update(|(tick, left)| (tick, left.saturating_sub(1)));
    }

    /// Makes the next pass of the background loop check whether tail (log-only) segments can be trimmed.
    pub(super) fn request_tail_segment_trim(&self) {
        self.is_tail_trim_due.set(true);
    }

    /// Returns whether `request_tail_segment_trim` has asked for old records of tail (log-only) segments to be dropped,
    /// and clears the request.
    pub(super) fn take_trim_request(&self) -> bool {
        self.is_tail_trim_due.take()
    }
}

impl<S: Storage> Shard<S> {
    /// Runs the shard's background work, such as coalescing and repair, whenever it is woken, until the shard is
    /// closed.
    pub(super) async fn background_loop(&self) -> Result<(), ShardError> {
        self.compute_store_free_space().await?;
        self.handle_lost_stores().await?;
        self.repairs.mark_stores_checked();
        while !self.is_closed.get() {
            self.background_loop_wakeup.wait().await;
            self.seal_and_preallocate_chunks().await?;
            self.run_staging_jobs().await?;
            self.repair().await?;
            self.handle_catch_up_event(CatchUpEvent::BackgroundPassFinished);
            self.deliver_outgoing();
            self.trim_tail_segments().await?;
            self.retire_obsolete_chunks().await;
            self.recycle_retired_chunks();
            self.reclaim_space().await?;
            self.store_bulk_loaded_pages().await?;
            self.coalesce_if_due().await?;
            self.store_hot_pages().await?;
            self.scrub_step().await?;
        }
        Ok(())
    }

    /// Coalesces at most one log chunk per call. A backlog of chunks can last as long as a bulk load, and repair must
    /// not have to wait for it to end.
    async fn coalesce_if_due(&self) -> Result<(), ShardError> {
        let urge = self.coalesce_reason().filter(|_| !self.is_closed.get());
        self.coalesce_state.is_active.set(urge.is_some());
        let Some(urge) = urge else { return Ok(()) };
        if self.coalesce_oldest_chunk(urge).await? {
            self.background_loop_wakeup.set();
        } else {
            self.coalesce_state.is_active.set(false);
            self.coalesce_state.idle_tick_and_image_budget.set((self.handle.periodic_ticks(), 0));
            if urge == CoalesceReason::LogPressure && !self.disk_space.is_store_full() {
                self.set_held_chunks_aside();
                if self.coalesce_beside_held_groups().await? {
                    self.background_loop_wakeup.set();
                }
            }
        }
        Ok(())
    }

    /// Writes the indexes of full chunks, and keeps a spare chunk file ready.
    pub(super) async fn seal_and_preallocate_chunks(&self) -> Result<(), ShardError> {
        loop {
            self.queue_page_discards();
            let Some(busy) = self.log.seal_oldest_chunk().await? else { break };
            let imaged = busy.into_iter().filter(|(page, _)| !self.is_in_log_only_segment(*page));
            imaged.for_each(|(page, records)| {
                self.coalesce_state.hot_pages.borrow_mut().add_records(page, records)
            });
            yield_now().await;
        }
        let needs_next = self.log.should_prepare_next_chunk() || !self.log.is_writable();
        let wants_stock = needs_next && !self.disk_space.is_low();
        self.log.ensure_free_chunks(RESERVED_CHUNKS + usize::from(wants_stock)).await?;
        Ok(())
    }

    /// Finds free space in every page store, which must be done before its first change, and checks a part of its index.
    pub(super) async fn compute_store_free_space(&self) -> Result<(), ShardError> {
        for (slot, node) in self.nodes.iter().enumerate() {
            if node.is_free_space_known.get() || node.needs_rebuild.get() {
                continue;
            }
            let store = node.store.borrow().clone();
            match store.prepare_for_changes(self.slots.sequence()).await {
                Ok(()) => node.is_free_space_known.set(true),
                Err(StoreError::Lost(_)) => self.mark_page_store_lost(slot),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn coalesce_reason(&self) -> Option<CoalesceReason> {
        let full = self.log.full_chunk_count();
        if full > self.coalesce_threshold_in_chunks() || full > 0 && self.writes.is_waiting_for_space() {
            return Some(CoalesceReason::LogPressure);
        }
        // Other users of this disk may need the space.
        if full > 0 && self.disk_space.is_low() {
            return Some(CoalesceReason::Opportunistic(usize::MAX));
        }
        // When idle, coalesce so that reads and the next startup have fewer records to apply.
        match self.nodes.len() {
            _ if full <= 1 || !self.handle.is_idle() => None,
            1 => self.remaining_idle_image_budget().map(CoalesceReason::Opportunistic),
            _ => Some(CoalesceReason::Opportunistic(usize::MAX)),
        }
    }

    /// Returns how many more page images may be written by coalescing while idle, before the next periodic tick.
    /// Applies only to a node that is alone in its shard.
    fn remaining_idle_image_budget(&self) -> Option<usize> {
        let ticks = self.handle.periodic_ticks();
        if self.coalesce_state.idle_tick_and_image_budget.get().0 != ticks {
            self.coalesce_state.idle_tick_and_image_budget.set((ticks, IDLE_PAGE_IMAGES_PER_TICK));
        }
        Some(self.coalesce_state.idle_tick_and_image_budget.get().1).filter(|left| *left > 0)
    }

    /// Retires the full log chunks whose contents are all stored elsewhere, such as those left by a short-lived
    /// process. The newest full chunk is kept: it has another copy of the storage nodes' state, in case the slots are
    /// lost.
    async fn retire_obsolete_chunks(&self) {
        let mut obsolete = self.log.full_chunks();
        obsolete.pop();
        obsolete.retain(|chunk| self.is_fully_coalesced(chunk));
        if !obsolete.is_empty() {
            self.retire_chunks(&Vec::from_iter(obsolete.iter().map(|chunk| chunk.generation))).await;
        }
    }

    /// Frees the retired log chunks that no read uses any more, and wakes the write loop if there were any.
    pub(super) fn recycle_retired_chunks(&self) {
        let count = self.log.recycle_retired_chunks() as u64;
        if count == 0 {
            return;
        }
        self.release_set_aside_chunks(count as usize);
        self.resume_out_of_order_records();
        let in_use = self.log.chunks().len() as u64;
        self.update_counters(|counters| {
            counters.chunks_recycled += count;
            counters.chunks_in_use = in_use;
        });
        self.writes.wake();
    }

    /// Coalesces all records in the oldest full chunk, and retires it. Returns false if that is not possible yet.
    pub(super) async fn coalesce_oldest_chunk(&self, reason: CoalesceReason) -> Result<bool, ShardError> {
        let Some(chunk) = self.log.full_chunks().into_iter().next() else { return Ok(false) };
        let mut limits = self.coalescible_lsns_by_group(&chunk.lsn_ranges(), OutOfOrderRecords::Retained);
        if limits.is_err() {
            self.set_held_chunks_aside();
            if self.is_log_full() || self.disk_space.is_store_full() {
                limits = self.coalescible_lsns_on_full_disk(&chunk).await?;
            }
        }
        let mut limits = match limits {
            Ok(limits) => limits,
            Err(CoalesceBlocker::AwaitingVdlAndReadFloor(lsn)) => {
                // A newer VDL or read floor is needed. Coalescing is retried once it has been persisted.
                self.coalesce_state.is_blocked.set(true);
                self.handle.request_vdl_and_read_floor(lsn);
                if self.writes.is_waiting_for_space() {
                    self.persist_received_vdl_and_read_floor();
                }
                return Ok(false);
            }
            Err(CoalesceBlocker::PinnedByTransfer) => {
                if self.should_release_pins() {
                    self.handle_catch_up_event(CatchUpEvent::SpaceNeeded);
                }
                self.coalesce_state.is_blocked.set(true);
                return Ok(false);
            }
            Err(CoalesceBlocker::MissingRecords) => {
                self.coalesce_state.is_blocked.set(true);
                return Ok(false);
            }
        };
        if !self.exclude_log_only_segments(&chunk, &mut limits) {
            return Ok(false);
        }
        let most_images = if let CoalesceReason::Opportunistic(most) = reason { most } else { usize::MAX };
        let generation = chunk.generation;
        if !self.coalesce_groups(chunk, &limits, most_images).await?
            || !self.retire_chunks(&[generation]).await
        {
            return Ok(false);
        }
        self.recycle_retired_chunks();
        Ok(true)
    }

    /// Coalesces the records that the groups in `limits` have in a chunk, and returns whether that is complete.
    pub(super) async fn coalesce_groups(
        &self,
        chunk: Rc<Chunk>,
        limits: &CoalesceLsnByGroup,
        most_images: usize,
    ) -> Result<bool, ShardError> {
        let (pages, applied) = self.pages_to_coalesce(&chunk, limits).await?;
        drop(chunk);
        let outcome = self.update_pages(pages, applied, most_images, PageImageWritePriority::Low).await?;
        if outcome == PageUpdateOutcome::Incomplete {
            return Ok(false);
        }
        self.disk_space.set_store_full(false);
        self.forget_records_of_segments_behind_images(limits.keys());
        Ok(true)
    }

    /// Removes from `limits` the log-only segments, which store records but no page images. Returns true if none of
    /// them still needs a valid record in this log chunk.
    fn exclude_log_only_segments(&self, chunk: &Chunk, limits: &mut CoalesceLsnByGroup) -> bool {
        let mut is_shed = true;
        for (pg, _, high) in chunk
            .lsn_ranges()
            .into_iter()
            .filter(|(pg, ..)| self.is_log_only(*pg) && !self.is_segment_released(&self.nodes[0], *pg))
        {
            if limits.remove(&pg).is_none_or(|limit| limit.min(high) > self.applied_lsn(0, pg)) {
                is_shed = false;
                self.set_held_chunks_aside();
                if self.has_set_aside_too_much() {
                    self.with_single_node_segment(pg, SegmentCore::on_log_full);
                }
            }
        }
        is_shed
    }

    /// Persists the VDL and read floor that came with batches still waiting for log space, without waiting to write
    /// those batches' records. The newer values may allow log space to be freed.
    fn persist_received_vdl_and_read_floor(&self) {
        for (slot, node) in self.nodes.iter().enumerate() {
            // A retired segment may already have dropped its records above the VDL that it has persisted.
            for core in node.segments.borrow_mut().values_mut().filter(|core| !core.is_removed_from_group()) {
                core.persist_vdl_and_read_floor();
                self.process_outputs(slot, core);
            }
        }
        if self.writes.pending_writes.borrow().has_writes_without_records() {
            self.writes.wake();
        }
    }

    /// Makes the segments that are behind their neighbours' images forget the records above their gaps. Those records
    /// leave the log without having reached these segments' pages.
    fn forget_records_of_segments_behind_images<'a>(&self, groups: impl Iterator<Item = &'a PgId>) {
        for &pg in groups {
            let applied_lsn = self.max_applied_lsn(pg);
            self.visit_group(pg, &mut |core| {
                if core.scl() < applied_lsn {
                    core.forget_records_above_gap();
                }
            });
        }
    }

    /// Returns the LSN up to which each protection group in a log chunk's `ranges` may be coalesced, or the reason
    /// why some of those records cannot be coalesced yet.
    ///
    /// A segment that is behind the other segments in the shard does not block their coalescing. It receives their page
    /// images, and continues from the LSN of those images.
    pub(super) fn coalescible_lsns_by_group(
        &self,
        ranges: &[(PgId, Lsn, Lsn)],
        waiting: OutOfOrderRecords,
    ) -> Result<CoalesceLsnByGroup, CoalesceBlocker> {
        let mut limits = CoalesceLsnByGroup::new();
        for &(pg, _, high) in ranges {
            let Some(best) = self.highest_scl(pg, high, waiting)? else { continue };
            // Records above this were truncated by a recovery, or were never acknowledged by any node.
            let needed = high.min(best);
            for node in &self.nodes {
                let Some(known) = self.max_safe_image_lsn(node, pg) else { continue };
                if known < needed {
                    return Err(CoalesceBlocker::AwaitingVdlAndReadFloor(needed));
                }
                let lowest = limits.entry(pg).or_insert(best);
                *lowest = (*lowest).min(known);
            }
            if let Some(pin) = self.min_transfer_lsn(pg) {
                if pin < needed {
                    return Err(CoalesceBlocker::PinnedByTransfer);
                }
                limits.entry(pg).and_modify(|lowest| *lowest = (*lowest).min(pin));
            }
        }
        Ok(limits)
    }

    /// Returns a protection group's highest SCL among the shard's nodes with usable page stores, or `None` if no node
    /// holds the group. Fails with `MissingRecords` if that SCL is below `high` and some node has later records, which
    /// shows a gap.
    pub(super) fn highest_scl(
        &self,
        pg: PgId,
        high: Lsn,
        waiting: OutOfOrderRecords,
    ) -> Result<Option<Lsn>, CoalesceBlocker> {
        let (mut best, mut top): (Option<Lsn>, Lsn) = (None, Lsn::ZERO);
        for node in self.nodes.iter().filter(|node| !self.is_segment_released(node, pg)) {
            let (by_group, segments) = (node.segment_by_group.borrow(), node.segments.borrow());
            let Some(core) = by_group.get(&pg).and_then(|segment| segments.get(segment)) else { continue };
            if core.is_removed_from_group() {
                return Ok(Some(core.scl().min(core.max_coalescible_lsn())));
            }
            let waits = core
                .extents_above_scl()
                .take_while(|(first, ..)| waiting == OutOfOrderRecords::Retained && *first <= high);
            top = waits.map(|(_, last, _)| last).fold(top.max(core.scl()), Lsn::max);
            if !node.needs_rebuild.get() {
                best = best.max(Some(core.scl()));
            }
        }
        match best {
            _ if top > best.unwrap_or_default() && high > best.unwrap_or_default() => {
                Err(CoalesceBlocker::MissingRecords)
            }
            best => Ok(best),
        }
    }

    /// Returns the highest LSN that a protection group's page images may contain, according to this node. No recovery
    /// can truncate records up to that LSN, and no reader needs an older page version. Returns `None` if the node has
    /// no segment of the group. Also returns `None` if its segment has left the group, or is behind the existing
    /// images.
    pub(super) fn max_safe_image_lsn(&self, node: &Node<S>, pg: PgId) -> Option<Lsn> {
        let (by_group, segments) = (node.segment_by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment))?;
        if self.keeps_retired_pages(core) {
            return Some(core.max_coalescible_lsn());
        }
        if core.is_removed_from_group() || core.scl() < self.max_applied_lsn(pg) {
            // The segment is behind the images, and serves nothing of the group until it has caught up completely.
            return None;
        }
        // The read floor is a promise by the current readers, so it is valid as soon as it is received. A node that
        // restarts without it may get an older read, and then finds its images too new to serve it.
        let read_floor = core.status(RequestId::new(0)).read_floor.max(self.handle.read_floor());
        let persisted = core.persisted_positions().vdl;
        // During a recovery no read points remain: reads from older epochs are rejected, and the next writer starts at
        // or above this VDL. Waiting for that writer to raise the floor would deadlock if the space is needed for its
        // own copies. While there is space the floor still applies, because it also retains unarchived log.
        let is_short = || {
            self.writes.is_waiting_for_space()
                || self.log.available_chunk_count() <= self.log.full_chunks().len()
        };
        let is_recovering = core.control_state().volume_epoch > core.control_state().history.epoch();
        Some(if is_recovering && is_short() { persisted } else { persisted.min(read_floor) })
    }

    /// Returns the pages that must be written to coalesce a log chunk. Also returns, for each protection group, the LSN
    /// of its last valid record in the chunk, up to which its pages will then be current.
    ///
    /// Other chunks can hold records with lower LSNs: earlier ones that are held, and later ones after a repair or when
    /// a gap was filled late. The pages of those records are included, because the applied LSN cannot advance
    /// without them.
    async fn pages_to_coalesce(
        &self,
        chunk: &Rc<Chunk>,
        limits: &CoalesceLsnByGroup,
    ) -> Result<(BTreeMap<PageId, PageImageLsnTarget>, BTreeMap<PgId, Lsn>), ShardError> {
        let mut applied: BTreeMap<PgId, Lsn> = BTreeMap::new();
        let mut pages = BTreeMap::new();
        let mut want = |page: PageId, pg: PgId, min_lsn: Lsn| {
            let wanted =
                pages.entry(page).or_insert(PageImageLsnTarget { pg, min_lsn, max_lsn: limits[&pg] });
            wanted.min_lsn = wanted.min_lsn.max(min_lsn);
        };
        let group_of = |page: PageId| self.pg_of_page(page).filter(|pg| limits.contains_key(pg));
        // A record that becomes valid after this point has been written again, to a later chunk.
        let scls: BTreeMap<PgId, Vec<Lsn>> = limits
            .keys()
            .map(|pg| (*pg, (0..self.nodes.len()).map(|slot| self.segment_scl(slot, *pg)).collect()))
            .collect();
        for (count, entry) in (1_usize..).zip(self.log.index_entries(chunk).await?) {
            if count.is_multiple_of(ENTRIES_PER_YIELD) {
                yield_now().await;
            }
            let Some(pg) = group_of(entry.page) else { continue };
            if entry.lsn > limits[&pg] {
                // Recycling the chunk would lose this record.
                let is_counted = entry.copies.slots().any(|slot| {
                    entry.lsn <= scls[&pg][slot] && !self.is_record_truncated(slot, pg, entry.lsn)
                });
                assert!(!is_counted, "record {} counts and is above the limit", entry.lsn);
                continue;
            }
            if self.is_truncated_on_any_node(pg, entry.lsn) {
                continue;
            }
            want(entry.page, pg, entry.lsn);
            let last = applied.entry(pg).or_insert(entry.lsn);
            *last = entry.lsn.max(*last);
        }
        for other in self.log.chunks().into_iter().filter(|other| other.generation != chunk.generation) {
            let is_lower = |pg: &PgId, low: Lsn| applied.get(pg).is_some_and(|last| low <= *last);
            let is_later = other.generation > chunk.generation;
            let is_needed = |&(pg, low, high): &(PgId, Lsn, Lsn)| {
                is_lower(&pg, low) && (is_later || !self.is_group_coalesced(pg, high))
            };
            if !other.lsn_ranges().iter().any(is_needed) {
                continue;
            }
            yield_now().await;
            for (count, entry) in (1_usize..).zip(self.log.index_entries(&other).await?) {
                if count.is_multiple_of(ENTRIES_PER_YIELD) {
                    yield_if_time_slice_used().await;
                }
                let Some(pg) = group_of(entry.page) else { continue };
                if is_lower(&pg, entry.lsn) && !self.is_truncated_on_any_node(pg, entry.lsn) {
                    want(entry.page, pg, entry.lsn);
                }
            }
        }
        Ok((pages, applied))
    }

    /// Returns a node's SCL for a protection group: the LSN up to which its segment is guaranteed to have every record.
    fn segment_scl(&self, slot: usize, pg: PgId) -> Lsn {
        let node = &self.nodes[slot];
        let (by_group, segments) = (node.segment_by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment));
        core.filter(|core| !core.is_removed_from_group()).map_or(Lsn::ZERO, SegmentCore::scl)
    }

    pub(super) fn pg_of_page(&self, page: PageId) -> Option<PgId> {
        let of_node = |node: &Node<S>| {
            Some(node.segments.borrow().values().next()?.control_state().geometry.pg_of(page))
        };
        self.nodes.iter().find_map(of_node)
    }

    /// Whether a record is in a truncated LSN range, according to any node that has a segment of the record's
    /// protection group.
    pub(super) fn is_truncated_on_any_node(&self, pg: PgId, lsn: Lsn) -> bool {
        (0..self.nodes.len()).any(|slot| self.is_record_truncated(slot, pg, lsn))
    }
}
