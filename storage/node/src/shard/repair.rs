//! Tracks detected damage, and repairs it from the other nodes of the shard.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};
use redoubt_protocol::{PersistToken, RecordBatch, RequestId, SegmentCore, SharedBytes};

use super::Shard;
use super::handover::Handovers;
use super::lost_stores::LostStoreState;
use super::materialise::MaterialiseError;
use super::passing_faults::PassingFaults;
use super::peer_repair::PeerRepairs;
use super::scrub::ScrubProgress;
use crate::error::ShardError;
use crate::log::batch_directory::BlockBatch;
use crate::log::entry::CopyHolderSet;
use crate::log::error::LogError;
use crate::log::lookup::RecordLocation;
use crate::log::position::LogGeneration;
use crate::log::ring::chunk_name;
use crate::pages::error::StoreError;
use crate::pages::staging::StagedUpdates;

const MAX_DAMAGE_WARNINGS: u64 = 100;
/// A recovery asks its sources in turn. If it asks for the same corrupt block in this many periodic ticks, no other has answered.
const TICKS_UNTIL_RECOVERY_IS_BLOCKED: usize = 3;

/// The state of finding and repairing damage.
#[derive(Default)]
pub(super) struct RepairState {
    pub(super) scrub: Cell<ScrubProgress>,
    pub(super) peer_repairs: RefCell<PeerRepairs>,
    pub(super) lost_stores: RefCell<LostStoreState>,
    pub(super) passing_faults: PassingFaults,
    pub(super) handovers: Handovers,
    /// Whether a retired segment may have learnt that its pages are not needed any more.
    pub(super) is_release_due: Cell<bool>,
    /// The periodic tick in which the stores' unknown pages were last looked for in the other stores.
    pub(super) last_store_repair_tick: Cell<Option<u64>>,
    /// The periodic tick in which writers were last told of missing data.
    pub(super) last_notice_tick: Cell<u64>,
    damage: RefCell<UnrepairedDamage>,
    recent_damage: RefCell<RecentDamage>,
    /// The periodic ticks in which a recovery has asked for a corrupt block, by generation and first sector.
    refused_fetches: RefCell<BTreeMap<(LogGeneration, u32), BTreeSet<u64>>>,
    are_stores_checked: Cell<bool>,
    are_all_segments_clean: Cell<bool>,
}

impl RepairState {
    /// Whether any damaged page image or log block is queued for repair.
    pub(super) fn has_damage(&self) -> bool {
        !self.damage.borrow().is_empty()
    }

    /// Whether the page stores' indexes have been checked since startup, and any unusable stores handled.
    pub(super) fn are_stores_checked(&self) -> bool {
        self.are_stores_checked.get()
    }

    pub(super) fn mark_stores_checked(&self) {
        self.are_stores_checked.set(true);
    }

    /// Makes the next repair look at the segments and the unknown pages of a new store.
    pub(super) fn on_store_replaced(&self) {
        self.are_all_segments_clean.set(false);
        self.last_store_repair_tick.set(None);
        self.peer_repairs.borrow_mut().on_unknown_pages_changed();
    }

    /// Whether every segment that was damaged has been repaired and marked as clean again.
    pub(super) fn are_all_segments_clean(&self) -> bool {
        self.are_all_segments_clean.get()
    }
}

/// The damaged page images and log blocks that have not been repaired yet.
#[derive(Default)]
struct UnrepairedDamage {
    images: BTreeSet<(usize, PgId, PageId)>,
    blocks: Vec<(usize, PgId, RecordLocation)>,
}

impl UnrepairedDamage {
    fn is_empty(&self) -> bool {
        self.images.is_empty() && self.blocks.is_empty()
    }
}

/// The damage that has been found during one periodic tick.
#[derive(Default)]
struct RecentDamage {
    tick: u64,
    places: BTreeSet<DamagedPlace>,
}

/// A node's index, a page, and for a log block its chunk's generation and its first sector.
type DamagedPlace = (usize, PageId, Option<(LogGeneration, u32)>);

impl<S: Storage> Shard<S> {
    /// Returns true only the first time that a place is found damaged in a periodic tick. Recording damage wakes the
    /// background loop, whose coalescing and catch-up read the same place again. Without this limit, the loop would not
    /// sleep while a repair is waiting for a flush or for space.
    fn is_first_report_in_tick(&self, place: DamagedPlace) -> bool {
        let (mut recent, tick) = (self.repairs.recent_damage.borrow_mut(), self.handle.periodic_ticks());
        if recent.tick != tick {
            *recent = RecentDamage { tick, places: BTreeSet::new() };
        }
        recent.places.insert(place)
    }

    /// Records that a storage node's copy of a page, or of its log records, is damaged, so that the background loop
    /// repairs it. `slot` is the node's index in the shard.
    pub(super) fn record_damage(&self, slot: usize, pg: PgId, page: PageId, damage: MaterialiseError) {
        // The page is already being repaired from a peer. Recording it again would make the background loop retry
        // endlessly.
        if self.repairs.peer_repairs.borrow().is_wanted(page) {
            return;
        }
        // The loss of an unknown page has been counted already, but something is waiting for it now.
        if matches!(damage, MaterialiseError::DamagedImage)
            && self.nodes[slot].store.borrow().is_unknown(page)
        {
            if self.nodes.len() == 1 {
                self.queue_peer_repair(pg, page, Lsn::ZERO);
            }
            return;
        }
        let file = match &damage {
            MaterialiseError::DamagedBlock(found) => chunk_name(found.chunk.file_number),
            _ => self.identity.borrow().store_file_and_id(slot).0,
        };
        let mut noted = self.repairs.damage.borrow_mut();
        let is_new = match damage {
            MaterialiseError::DamagedImage | MaterialiseError::BrokenChain => {
                self.is_first_report_in_tick((slot, page, None)) && noted.images.insert((slot, pg, page))
            }
            MaterialiseError::DamagedBlock(found) => {
                let position = |block: &RecordLocation| (block.chunk.generation, block.entry.first_sector);
                let is_queued = |(other, _, queued): &(usize, PgId, RecordLocation)| {
                    *other == slot && position(queued) == position(&found)
                };
                let is_new = !noted.blocks.iter().any(is_queued)
                    && self.is_first_report_in_tick((slot, page, Some(position(&found))));
                if is_new {
                    noted.blocks.push((slot, pg, *found));
                }
                is_new
            }
            MaterialiseError::ImageTooNew(_) | MaterialiseError::RecordsTrimmed => false,
            // A lost store was already counted when it was marked lost.
            MaterialiseError::LostStore | MaterialiseError::Shard(_) => false,
        };
        drop(noted);
        if is_new {
            // Log the first occurrences, and later ones exponentially less often.
            let count = self.handle.counters().damage_found_count + 1;
            if count <= MAX_DAMAGE_WARNINGS || count.is_power_of_two() {
                tracing::warn!(node = self.nodes[slot].id.get(), file, %page, count, "a copy is damaged or unreadable");
            }
            self.update_counters(|counters| counters.damage_found_count += 1);
            self.background_loop_wakeup.set();
        }
    }

    /// Notes that a recovery has asked for a record in a corrupt block. Above the VDL no peer may have that record, and
    /// every recovery would decide on it again. Only a start can lower the SCL, so a node that is alone in its shard stops.
    pub(super) fn stop_if_recovery_is_blocked(
        &self,
        pg: PgId,
        found: &RecordLocation,
    ) -> Result<(), LogError> {
        // A reader that follows the log asks in the same way, but the volume is open then.
        let is_undecided = |core: &mut SegmentCore| {
            let control = core.control_state();
            control.history.epoch() < control.volume_epoch && core.persisted_positions().vdl < found.entry.lsn
        };
        if self.nodes.len() > 1 || self.with_single_node_segment(pg, is_undecided) != Some(true) {
            return Ok(());
        }
        let mut refused = self.repairs.refused_fetches.borrow_mut();
        let ticks = refused.entry((found.chunk.generation, found.entry.first_sector)).or_default();
        ticks.insert(self.handle.periodic_ticks());
        match ticks.len() < TICKS_UNTIL_RECOVERY_IS_BLOCKED {
            true => Ok(()),
            false => Err(LogError::RecordsLost(found.chunk.file_number)),
        }
    }

    /// Repairs damaged data from other nodes' copies.
    pub(super) async fn repair(&self) -> Result<(), ShardError> {
        self.rebuild_lost_stores().await?;
        self.repair_stores().await?;
        self.restore_dropped_pages().await?;
        let damage = std::mem::take(&mut *self.repairs.damage.borrow_mut());
        for (slot, pg, found) in damage.blocks {
            self.repair_block(slot, pg, &found).await?;
        }
        for (slot, pg, page) in damage.images {
            self.repair_image(slot, pg, page).await?;
        }
        self.store_repair_pages().await?;
        let unknown_count = self.usable_stores().map(|(_, store)| store.unknown_pages().page_count()).sum();
        self.update_counters(|counters| counters.unknown_pages = unknown_count);
        self.remove_replaced_stores().await?;
        self.release_retired_segments().await?;
        self.mark_repaired_segments_clean();
        self.record_repair_of_losses().await;
        Ok(())
    }

    /// Once all of a node's segments have been repaired after a start has found a loss, writes a slot that says so.
    async fn record_repair_of_losses(&self) {
        let before = self.slots.unrepaired.get();
        if before.is_empty() {
            return;
        }
        let is_repaired =
            |core: &SegmentCore| core.is_removed_from_group() || core.status(RequestId::new(0)).is_undamaged;
        let mut left = before;
        for (slot, node) in self.nodes.iter().enumerate() {
            left.corrupt_nodes &= !(u8::from(node.segments.borrow().values().all(is_repaired)) << slot);
        }
        left.promises &= left.corrupt_nodes != 0;
        if left != before {
            self.slots.unrepaired.set(left);
            self.log_page_store_commit_numbers().await;
        }
    }

    /// Repairs a storage node's damaged copy of a log block, by getting the block's records from another node and
    /// appending them to the log again.
    async fn repair_block(&self, slot: usize, pg: PgId, found: &RecordLocation) -> Result<(), ShardError> {
        if self.nodes.len() == 1 {
            return self.queue_block_peer_repair(pg, found).await;
        }
        // The records could not be written, and would only pile up in memory. The damage will be found again.
        if self.disk_space.is_store_full() && self.writes.is_waiting_for_space() {
            return Ok(());
        }
        for other in found.entry.copies.slots().filter(|other| *other != slot) {
            let copy = match self.log.read_copy(&found.chunk, &found.entry, other).await {
                Ok(copy) => copy,
                Err(LogError::Corrupt | LogError::ReadFailed(_)) => continue,
                Err(error) => return Err(error.into()),
            };
            self.reappend_block_records(CopyHolderSet::new(1 << slot), copy.batches(), copy.payload());
            self.update_counters(|counters| counters.damage_repaired += 1);
            return Ok(());
        }
        Ok(())
    }

    /// Queues a log block's records to be appended to the log again. This is done for each storage node in `holders`
    /// whose segment still needs the records.
    pub(super) fn reappend_block_records(
        &self,
        holders: CopyHolderSet,
        batches: Vec<BlockBatch>,
        payload: &[u8],
    ) {
        for BlockBatch { positions, record_range, .. } in batches {
            let Ok(batch) = RecordBatch::parse(SharedBytes::from(payload[record_range].to_vec())) else {
                continue;
            };
            let (pg, first, last) =
                (batch.summary().pg(), batch.summary().first_lsn(), batch.summary().last_lsn());
            for (slot, node) in self.nodes.iter().enumerate().filter(|(slot, _)| holders.contains(*slot)) {
                let is_needed =
                    last > self.applied_lsn(slot, pg) && !self.is_record_truncated(slot, pg, first);
                let Some(segment) = node.segment_by_group.borrow().get(&pg).copied().filter(|_| is_needed)
                else {
                    continue;
                };
                // No state machine is waiting for this write, so the token is a dummy.
                let token = PersistToken::new(0);
                self.writes.pending_writes.borrow_mut().push_records(
                    slot,
                    segment,
                    pg,
                    token,
                    Some(batch.clone()),
                    positions,
                );
                self.writes.wake();
            }
        }
    }

    /// Replaces a damaged page image with another node's image.
    async fn repair_image(&self, slot: usize, pg: PgId, page: PageId) -> Result<(), ShardError> {
        if self.nodes[slot].needs_rebuild.get() {
            return Ok(());
        }
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        if let Ok(Some(_)) = store.read(page).await {
            // The image has been replaced in the meantime, or the fault was in the records.
            return Ok(());
        }
        if self.nodes.len() == 1 {
            self.queue_peer_repair(pg, page, Lsn::ZERO);
        }
        let others = (0..self.nodes.len()).filter(|other| *other != slot);
        for other in others.filter(|other| !self.nodes[*other].needs_rebuild.get()) {
            let peer = Rc::clone(&self.nodes[other].store.borrow());
            if !self.is_store_as_recent_as(other, slot) {
                continue;
            }
            let Ok(Some(mut image)) = peer.read(page).await else { continue };
            image.set_checksum(page);
            return self.replace_images(slot, &[image]).await;
        }
        Ok(())
    }

    /// Replaces damaged page images in one page store. If there is no space, the damage stays and will be found again
    /// later.
    async fn replace_images(&self, slot: usize, images: &[Page]) -> Result<(), ShardError> {
        if images.is_empty() || self.nodes[slot].needs_rebuild.get() {
            return Ok(());
        }
        let (store, mut staged) = (Rc::clone(&self.nodes[slot].store.borrow()), StagedUpdates::default());
        let done = match store.stage_images(&mut staged, images).await {
            Ok(()) => store.commit_staged(staged, &[]).await,
            failed => {
                store.discard_staged_updates(staged);
                failed
            }
        };
        match done {
            Ok(()) => self.update_counters(|counters| counters.damage_repaired += images.len() as u64),
            Err(StoreError::Full) => {}
            Err(StoreError::Lost(_)) => self.mark_page_store_lost(slot),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Whether the page store of node `slot` contains every record that the store of node `other` does; both are
    /// indexes within the shard. A store can fall behind after a full disk, or a crash between the stores' commits. A
    /// repair must not take an image from it, because the records that the image lacks may have left the log.
    pub(super) fn is_store_as_recent_as(&self, slot: usize, other: usize) -> bool {
        let is_as_new = |pg: &PgId| self.store_applied_lsn(slot, *pg) >= self.store_applied_lsn(other, *pg);
        self.nodes_sharing_store(other).all(|(_, node)| node.segment_by_group.borrow().keys().all(is_as_new))
    }

    /// Returns the LSN up to which a node's page store contains a protection group's records. If several nodes share
    /// the store, this is the highest applied LSN among their segments.
    pub(super) fn store_applied_lsn(&self, slot: usize, pg: PgId) -> Lsn {
        self.nodes_sharing_store(slot).map(|(slot, _)| self.applied_lsn(slot, pg)).fold(Lsn::ZERO, Lsn::max)
    }

    /// Clears the damaged flag of each repaired segment. A segment counts as repaired once it has the current epoch's
    /// truncation history and every record that its peers have.
    fn mark_repaired_segments_clean(&self) {
        if self.repairs.are_all_segments_clean.replace(true) {
            return;
        }
        for node in self.nodes.iter().filter(|node| !node.needs_rebuild.get()) {
            let mut segments = node.segments.borrow_mut();
            for core in segments.values_mut().filter(|core| !core.status(RequestId::new(0)).is_undamaged) {
                let pg = core.control_state().address.pg;
                let is_current = core.control_state().history.epoch() == core.control_state().volume_epoch;
                let mut others = self.nodes.iter().filter(|other| other.id != node.id);
                let behind = others.any(|other| {
                    let (by_group, segments) = (other.segment_by_group.borrow(), other.segments.borrow());
                    by_group
                        .get(&pg)
                        .and_then(|segment| segments.get(segment))
                        .is_some_and(|other| other.scl() > core.scl())
                });
                self.repairs.are_all_segments_clean.set(false);
                // Peers in other shards cannot be inspected, so compare with the LSN that the writer reports must
                // exist.
                let positions = core.persisted_positions();
                let is_told = positions.volume_epoch == core.control_state().volume_epoch;
                let is_complete = is_told && core.scl() >= positions.pg_tail;
                let is_alone = self.nodes.len() == 1 && core.control_state().membership.members().len() > 1;
                let is_confirmed = is_current && !core.suspects_loss() && (is_complete || !is_alone);
                if (is_confirmed || core.is_loss_refuted_by_peers()) && !behind && !core.has_gap() {
                    core.set_undamaged(true);
                    self.update_counters(|counters| counters.damage_repaired += 1);
                }
            }
        }
    }
}
