//! Brings the pages in each of a shard's page stores up to date with the log, by writing either a new page image or a
//! delta from the stored image.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};
use redoubt_protocol::{PageReplay, SegmentId};

use super::materialise::{MaterialiseError, replay_gathered_records};
use super::pacing::PageImageWritePriority;
use super::{Node, Shard};
use crate::error::ShardError;
use crate::page_work::PageJobPool;
use crate::pages::error::StoreError;
use crate::pages::staging::{PageUpdate, StagedUpdates};
use crate::pages::store::MAX_CONCURRENT_READS;
use crate::signal::yield_now;
use crate::time_slice::yield_if_time_slice_used;

/// Pending page updates are written to the page stores when they reach this size in bytes, or when there are
/// `STAGE_BATCH_PAGES` of them.
const STAGE_BATCH_BYTES: usize = 128 << 10;
const STAGE_BATCH_PAGES: usize = 1024;
/// A page with more new log records than this gets a new image, instead of having the records stored with its old image
/// as a delta.
const MAX_DELTA_RECORDS: usize = 32;
/// The number of pages processed before yielding to the shard's other work. The task also yields after each image that
/// it compresses on its own thread.
const PAGES_PER_YIELD: usize = 8;

/// While a chunk is coalesced, up to this many later chunks are searched for more pages to update at the same time.
/// Those are pages whose records are scattered over many log blocks.
const LOOK_AHEAD_CHUNKS: usize = 16;
/// When the log is this full, in thousandths, coalescing a log chunk stops taking on extra pages from later chunks,
/// because commits may be waiting for this chunk to be freed.
const MAX_LOG_FILL_PERMILLE_FOR_LOOK_AHEAD: u16 = 950;

/// The result of writing page images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageUpdateOutcome {
    /// Every node with a usable page store has all the updates.
    Complete,
    /// Some pages were not updated, because disk space ran out, the limit on new page images was reached, or a page has
    /// no undamaged copy. The log records of those pages are still needed.
    Incomplete,
}

/// The range of LSNs that a page's stored image should be brought up to.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageImageLsnTarget {
    pub pg: PgId,
    /// An existing page image needs no update if it already includes the record with this LSN.
    pub min_lsn: Lsn,
    /// A newly written page image includes all of the page's records up to this LSN.
    pub max_lsn: Lsn,
}

/// The state of one coalescing pass, which writes page updates to the shard's page stores.
struct PageUpdatePass {
    /// For each storage node that shares this shard, the page updates that are written but not committed. `None` if the
    /// node's page store is unusable, or is a shared store that another node updates.
    staged_updates: Vec<Option<StagedUpdates>>,
    pending_updates: Vec<PageUpdate>,
    pending_bytes: usize,
    /// How many more pages may be updated in this pass.
    remaining_page_budget: usize,
    /// Whether some page has no undamaged copy.
    has_unrecoverable_page: bool,
}

impl<S: Storage> Shard<S> {
    /// Brings these pages' images up to their target LSNs on each storage node of this shard. The same page store
    /// commit records the groups' `applied` LSNs. Stops after `max_images` updates, commits them, and leaves the rest
    /// for later. A page that cannot be materialised is skipped, so one call finds all damage and the next has only the
    /// skipped pages left.
    pub(super) async fn update_pages(
        &self,
        pages: BTreeMap<PageId, PageImageLsnTarget>,
        applied: BTreeMap<PgId, Lsn>,
        max_images: usize,
        priority: PageImageWritePriority,
    ) -> Result<PageUpdateOutcome, ShardError> {
        let has_store = |(slot, node): (usize, &Node<S>)| {
            (node.store_owner_slot == slot && !node.needs_rebuild.get()).then(StagedUpdates::default)
        };
        let mut imaging = PageUpdatePass {
            staged_updates: self.nodes.iter().enumerate().map(has_store).collect(),
            pending_updates: Vec::new(),
            pending_bytes: 0,
            remaining_page_budget: max_images,
            has_unrecoverable_page: false,
        };
        // Only the first batch looks ahead. It has space for that only if it is also the last, so no page is updated
        // twice.
        let is_for_room = !applied.is_empty()
            && max_images == usize::MAX
            && self.log_fill_permille() < MAX_LOG_FILL_PERMILLE_FOR_LOOK_AHEAD
            && !self.disk_space.is_low()
            && !self.disk_space.is_store_full()
            && !self.log.is_device_full();
        let mut ahead = Vec::from_iter(self.log.full_chunks().into_iter().skip(1).take(if is_for_room {
            LOOK_AHEAD_CHUNKS
        } else {
            0
        }));
        let (mut pages, mut outcome) = (pages.into_iter(), PageUpdateOutcome::Complete);
        while outcome == PageUpdateOutcome::Complete && imaging.remaining_page_budget > 0 && pages.len() > 0 {
            let batch = self
                .prefetch_records(
                    &mut pages,
                    imaging.remaining_page_budget,
                    &std::mem::take(&mut ahead),
                    priority,
                )
                .await?;
            let made = self.update_page_batch(batch, &mut imaging, priority).await;
            self.coalesce_state.prefetched_records.take();
            outcome = made?;
        }
        if outcome == PageUpdateOutcome::Complete {
            outcome = self.stage_pending_updates(&mut imaging).await?;
        }
        if outcome == PageUpdateOutcome::Incomplete {
            for (node, staged) in self.nodes.iter().zip(imaging.staged_updates) {
                staged.into_iter().for_each(|staged| node.store.borrow().discard_staged_updates(staged));
            }
            return Ok(outcome);
        }
        if imaging.remaining_page_budget == 0 || imaging.has_unrecoverable_page {
            return self
                .commit_stores(imaging.staged_updates, &BTreeMap::new())
                .await
                .map(|_| PageUpdateOutcome::Incomplete);
        }
        self.commit_stores(imaging.staged_updates, &applied).await
    }

    /// Computes new images or deltas for a batch of pages. Whenever enough have accumulated, writes them to the page
    /// stores without committing them yet.
    async fn update_page_batch(
        &self,
        pages: Vec<(PageId, PageImageLsnTarget)>,
        pass: &mut PageUpdatePass,
        priority: PageImageWritePriority,
    ) -> Result<PageUpdateOutcome, ShardError> {
        let mut outcome = PageUpdateOutcome::Complete;
        let make = async |(page, wanted)| {
            // Otherwise all pages queued behind one that waits for the device would be processed without yielding.
            yield_if_time_slice_used().await;
            (page, self.compute_update(page, wanted).await)
        };
        let work = &self.handle.page_job_pool;
        let compress = async |(page, made): (PageId, Result<ComputedUpdate, ShardError>)| {
            Ok::<_, ShardError>((page, made?.compress(work, page).await))
        };
        let mut making = stream::iter(pages)
            .map(make)
            .buffered(MAX_CONCURRENT_READS)
            .map(compress)
            .buffered(work.concurrency())
            .enumerate();
        while outcome == PageUpdateOutcome::Complete
            && pass.remaining_page_budget > 0
            && let Some((count, made)) = making.next().await
        {
            let (page, made) = made?;
            if matches!(made, ComputedUpdate::Image(_)) && !work.uses_shared_queues()
                || count.is_multiple_of(PAGES_PER_YIELD)
            {
                yield_now().await;
                self.pause_if_contended(priority).await?;
            }
            pass.has_unrecoverable_page |= matches!(made, ComputedUpdate::Unrecoverable);
            if matches!(made, ComputedUpdate::LoggedImage(_)) {
                self.update_counters(|counters| counters.images_from_log += 1);
            }
            let (ComputedUpdate::Image(update)
            | ComputedUpdate::LoggedImage(update)
            | ComputedUpdate::Delta(update)
            | ComputedUpdate::GivenUp(update)) = made
            else {
                continue;
            };
            self.coalesce_state.hot_pages.borrow_mut().remove(page);
            self.coalesce_state.spend_idle_image_budget();
            pass.remaining_page_budget -= 1;
            pass.pending_bytes += update.stored_bytes();
            pass.pending_updates.push(update);
            if pass.pending_bytes >= STAGE_BATCH_BYTES || pass.pending_updates.len() == STAGE_BATCH_PAGES {
                outcome = self.stage_pending_updates(pass).await?;
            }
        }
        Ok(outcome)
    }

    /// Computes the new image or delta that brings a page to its target LSN, unless all of the shard's page stores
    /// already have it. Builds it from the first storage node with undamaged data, since nodes at the same LSN hold
    /// identical bytes. Checks every store, because a full disk or a crash between their commits can leave one behind.
    async fn compute_update(
        &self,
        page: PageId,
        target: PageImageLsnTarget,
    ) -> Result<ComputedUpdate, ShardError> {
        let PageImageLsnTarget { pg, max_lsn, .. } = target;
        let mut any_damage = false;
        for slot in 0..self.nodes.len() {
            if self.nodes[slot].needs_rebuild.get() || !self.has_records_upto(slot, pg, max_lsn) {
                continue;
            }
            // If the stores differ, one may be ahead of this node's, and only a full image at the limit can safely
            // replace its page.
            let made = if !any_damage && self.is_page_same_in_all_stores(page).await? {
                self.compute_update_from_node(slot, page, target).await
            } else {
                self.materialize_page_from_node(slot, page, target).await.map(ComputedUpdate::Image)
            };
            match made {
                // This store was lost meanwhile, so the others were not compared with it.
                Ok(_) if self.nodes[slot].needs_rebuild.get() => any_damage = true,
                Ok(made) => return Ok(made),
                Err(MaterialiseError::Shard(error)) => return Err(error),
                Err(damage) => {
                    any_damage = true;
                    self.record_damage(slot, pg, page, damage);
                }
            }
        }
        self.compute_update_without_image(page, target).await
    }

    /// Computes the update for a page that no node could build from its stored image.
    async fn compute_update_without_image(
        &self,
        page: PageId,
        target: PageImageLsnTarget,
    ) -> Result<ComputedUpdate, ShardError> {
        let PageImageLsnTarget { pg, max_lsn, .. } = target;
        for slot in 0..self.nodes.len() {
            if self.nodes[slot].needs_rebuild.get() || !self.has_records_upto(slot, pg, max_lsn) {
                continue;
            }
            match self.rebuild_page_from_log(&self.handle.page_job_pool, slot, pg, page, max_lsn).await {
                Ok((image, _)) => return Ok(ComputedUpdate::Image(image)),
                Err(MaterialiseError::Shard(error)) => return Err(error),
                Err(_) => {}
            }
        }
        self.update_counters(|counters| counters.damage_unrepairable += 1);
        Ok(match self.may_give_up_page(page, target).await {
            true => ComputedUpdate::GivenUp(PageUpdate::unknown(page)),
            false => ComputedUpdate::Unrecoverable,
        })
    }

    /// Whether a node's segment has every record of a protection group up to `upto`.
    fn has_records_upto(&self, slot: usize, pg: PgId, upto: Lsn) -> bool {
        let node = &self.nodes[slot];
        let (by_group, segments) = (node.segment_by_group.borrow(), node.segments.borrow());
        let core = by_group.get(&pg).and_then(|segment| segments.get(segment));
        core.is_some_and(|core| {
            // `upto` may be another group's LSN, above this one's last record.
            let positions = core.persisted_positions();
            core.scl() >= upto || positions.vdl >= upto && core.scl() >= positions.pg_tail
        })
    }

    /// Whether all usable stores have the same image and delta for a page.
    async fn is_page_same_in_all_stores(&self, page: PageId) -> Result<bool, ShardError> {
        let mut known = None;
        for (slot, store) in self.usable_stores() {
            match store.entry(page).await.map(|entry| entry.map(|entry| entry.fingerprint())) {
                Ok(fingerprint) if *known.get_or_insert(fingerprint) == fingerprint => {}
                Ok(_) | Err(StoreError::Corrupt(_)) => return Ok(false),
                Err(StoreError::Lost(_)) => self.mark_page_store_lost(slot),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    /// Computes the update that coalescing writes for a page, using one storage node's log and page store. All of the
    /// shard's page stores must have the same version of the page. The old image is read only if a new image must be
    /// built.
    async fn compute_update_from_node(
        &self,
        slot: usize,
        page: PageId,
        target: PageImageLsnTarget,
    ) -> Result<ComputedUpdate, MaterialiseError> {
        let (store, failed) =
            (Rc::clone(&self.nodes[slot].store.borrow()), |error| self.handle_store_error(slot, error));
        let entry = store.entry(page).await.map_err(failed)?.unwrap_or_default();
        let stored = match entry.lsn() {
            Some(lsn) => lsn,
            None => self.stored_image(&self.handle.page_job_pool, slot, page).await?.lsn(),
        };
        if stored >= target.min_lsn {
            return Ok(ComputedUpdate::UpToDate);
        }
        if let Some(made) = self.coalesce_state.hot_pages.borrow_mut().take_materialised_page(page, target) {
            return Ok(ComputedUpdate::Image(made));
        }
        let found = self.find_records(target.pg, page, stored, target.max_lsn).await?;
        let work = &self.handle.page_job_pool;
        let (image, count) = if found.len() <= MAX_DELTA_RECORDS {
            let (records, count) = self.gather_records(slot, target.pg, &found).await?;
            if let Some(update) = PageUpdate::from_logged_image(page, stored, &records) {
                return Ok(ComputedUpdate::LoggedImage(update));
            }
            if let Some(update) = store.merge_delta(page, entry, &records).await.map_err(failed)? {
                return Ok(ComputedUpdate::Delta(update));
            }
            let replay = PageReplay::new(self.stored_image(work, slot, page).await?);
            let replay = replay_gathered_records(work, replay, records, count).await?;
            (replay.finish().ok_or(MaterialiseError::BrokenChain)?, count)
        } else {
            let image = self.stored_image(work, slot, page).await?;
            self.apply_records_at(work, slot, target.pg, image, &found).await?
        };
        Ok(if count > 0 { ComputedUpdate::Image(image) } else { ComputedUpdate::UpToDate })
    }

    /// Materialises a page as of `target.max_lsn` from one node's image and log records.
    async fn materialize_page_from_node(
        &self,
        slot: usize,
        page: PageId,
        target: PageImageLsnTarget,
    ) -> Result<Page, MaterialiseError> {
        let image = self.stored_image(&self.handle.page_job_pool, slot, page).await?;
        Ok(self
            .apply_records(&self.handle.page_job_pool, slot, target.pg, image, Lsn::ZERO, target.max_lsn)
            .await?
            .0)
    }

    /// Writes the pending page updates to all of the shard's page stores. They stay invisible until each store commits.
    async fn stage_pending_updates(
        &self,
        pass: &mut PageUpdatePass,
    ) -> Result<PageUpdateOutcome, ShardError> {
        let updates = &std::mem::take(&mut pass.pending_updates);
        pass.pending_bytes = 0;
        if updates.is_empty() {
            return Ok(PageUpdateOutcome::Complete);
        }
        let work = self.nodes.iter().zip(&mut pass.staged_updates).map(async |(node, staged)| {
            let store = Rc::clone(&node.store.borrow());
            let Some(staged) = staged else { return Ok(0) };
            store.stage_updates(staged, updates).await.map(|()| 1)
        });
        let (outcome, done) = self.combine_store_results(join_all(work).await)?;
        let stores: u64 = done.into_iter().flatten().sum();
        let deltas = updates.iter().filter(|update| update.is_delta()).count() as u64;
        self.update_counters(|counters| {
            counters.images_written += stores * (updates.len() as u64 - deltas);
            counters.deltas_written += stores * deltas;
        });
        self.seal_and_preallocate_chunks().await?;
        Ok(outcome)
    }

    /// Commits the page updates that were written but not yet committed, in the page store of each storage node that
    /// shares this shard.
    async fn commit_stores(
        &self,
        staged: Vec<Option<StagedUpdates>>,
        applied: &BTreeMap<PgId, Lsn>,
    ) -> Result<PageUpdateOutcome, ShardError> {
        let contained: BTreeMap<PgId, Lsn> =
            applied.keys().map(|pg| (*pg, self.max_applied_lsn(*pg))).collect();
        let work = self.nodes.iter().zip(staged).map(|(node, staged)| {
            let store = node.store.borrow().clone();
            // A store that was lost meanwhile may lack the images that the deltas build on.
            let staged = staged.filter(|_| !node.needs_rebuild.get());
            let applied: Vec<_> = self
                .nodes_sharing_store(node.store_owner_slot)
                .flat_map(|(_, node)| node.advanced_applied_lsns(applied, &contained))
                .collect();
            async move {
                match staged {
                    Some(staged) if !staged.is_empty() || !applied.is_empty() => {
                        store.commit_staged(staged, &applied).await?;
                        Ok(applied)
                    }
                    _ => Ok(Vec::new()),
                }
            }
        });
        let (outcome, done) = self.combine_store_results(join_all(work).await)?;
        done.into_iter().flatten().for_each(|applied| self.notify_applied_lsns(applied));
        self.deliver_outgoing();
        Ok(outcome)
    }

    /// Tells each segment its new applied LSN: its durable page images now contain all records up to that LSN. The
    /// images may have been built from another node's copies of the records.
    pub(super) fn notify_applied_lsns(&self, applied: Vec<(SegmentId, Lsn)>) {
        // A write loop that waits for space wakes coalescing in turn, so waking it without progress would never end.
        if applied.is_empty() {
            return;
        }
        for (segment, lsn) in applied {
            let Some(slot) = self.slot_of_segment(segment) else { continue };
            let mut segments = self.nodes[slot].segments.borrow_mut();
            let Some(core) = segments.get_mut(&segment) else { continue };
            core.on_coalesced(lsn);
            self.process_outputs(slot, core);
        }
        if !self.writes.pending_writes.borrow().is_empty() {
            self.writes.wake();
        }
    }

    /// Returns the highest LSN up to which any page store of this shard includes a protection group's records. The log
    /// may have dropped records up to that LSN, so a segment with a lower SCL cannot catch up from the log.
    pub(super) fn max_applied_lsn(&self, pg: PgId) -> Lsn {
        let whole = self.nodes.iter().filter(|node| !node.needs_rebuild.get());
        let contained = whole.filter_map(|node| {
            let segment = node.segment_by_group.borrow().get(&pg).copied()?;
            Some(node.store.borrow().applied_lsn(segment))
        });
        contained.max().unwrap_or(Lsn::ZERO)
    }

    /// Combines the results of an operation on all nodes' page stores. One store being full or unusable does not affect
    /// the others.
    fn combine_store_results<T>(
        &self,
        results: Vec<Result<T, StoreError>>,
    ) -> Result<(PageUpdateOutcome, Vec<Option<T>>), ShardError> {
        let mut outcome = PageUpdateOutcome::Complete;
        let mut done = Vec::with_capacity(results.len());
        for (slot, result) in results.into_iter().enumerate() {
            done.push(match result {
                Ok(value) => Some(value),
                Err(StoreError::Full) => {
                    self.disk_space.set_store_full(true);
                    outcome = PageUpdateOutcome::Incomplete;
                    None
                }
                Err(StoreError::Corrupt(_)) => {
                    outcome = PageUpdateOutcome::Incomplete;
                    self.background_loop_wakeup.set();
                    None
                }
                Err(StoreError::Lost(_)) => {
                    self.mark_page_store_lost(slot);
                    None
                }
                Err(error) => return Err(error.into()),
            });
        }
        Ok((outcome, done))
    }

    /// Marks a node's page store as damaged beyond use. The node serves no pages until the store has been rebuilt.
    pub(super) fn mark_page_store_lost(&self, slot: usize) {
        let node = &self.nodes[slot];
        if node.needs_rebuild.replace(true) {
            return;
        }
        let file = self.identity.borrow().store_file_and_id(slot).0;
        let remedy = if self.nodes.len() > 1 {
            "rebuilding it"
        } else {
            "it is replaced once other nodes show that they have its pages"
        };
        tracing::error!(node = node.id.get(), file, "a page store is damaged; {remedy}");
        // During startup, leave this decision to `handle_lost_stores`.
        for (slot, _) in self.nodes_sharing_store(slot).filter(|_| self.repairs.are_stores_checked()) {
            self.mark_segments_without_store(slot);
        }
        self.update_counters(|counters| counters.damage_found_count += 1);
        self.update_lost_store_count();
        self.background_loop_wakeup.set();
    }

    pub(super) fn update_lost_store_count(&self) {
        let lost = self.nodes[..self.identity.borrow().store_count]
            .iter()
            .filter(|node| node.needs_rebuild.get())
            .count() as u64;
        self.update_counters(|counters| counters.unreadable_stores = lost);
    }
}

/// The update computed for a page.
enum ComputedUpdate<Image = Page> {
    Image(Image),
    /// A compressed image from the log, which is stored as the writer made it.
    LoggedImage(PageUpdate),
    Delta(PageUpdate),
    /// The page cannot be built, and is recorded as unknown so that its records may leave the log.
    GivenUp(PageUpdate),
    /// The page stores already have a recent enough version of the page.
    UpToDate,
    /// The page cannot be built, because every node's copies are damaged.
    Unrecoverable,
}

impl ComputedUpdate {
    async fn compress(self, work: &PageJobPool, page: PageId) -> ComputedUpdate<PageUpdate> {
        match self {
            Self::Image(mut image) => {
                let job = move || {
                    image.set_checksum(page);
                    PageUpdate::from_full_image(&image)
                };
                ComputedUpdate::Image(work.run(job).await)
            }
            Self::LoggedImage(update) => ComputedUpdate::LoggedImage(update),
            Self::Delta(update) => ComputedUpdate::Delta(update),
            Self::GivenUp(update) => ComputedUpdate::GivenUp(update),
            Self::UpToDate => ComputedUpdate::UpToDate,
            Self::Unrecoverable => ComputedUpdate::Unrecoverable,
        }
    }
}

impl<S: Storage> Node<S> {
    /// Returns this node's segments whose applied LSN advances, each with its new LSN from `applied`. A segment does
    /// not advance if its SCL is below its group's entry in `contained`: the highest LSN previously applied on any of
    /// the shard's nodes.
    fn advanced_applied_lsns(
        &self,
        applied: &BTreeMap<PgId, Lsn>,
        contained: &BTreeMap<PgId, Lsn>,
    ) -> Vec<(SegmentId, Lsn)> {
        let (store, by_group, segments) =
            (self.store.borrow(), self.segment_by_group.borrow(), self.segments.borrow());
        let newer = |(pg, lsn): (&PgId, &Lsn)| {
            let segment = *by_group.get(pg)?;
            let is_adrift = segments.get(&segment)?.scl() < contained[pg];
            (!is_adrift && *lsn > store.applied_lsn(segment)).then_some((segment, *lsn))
        };
        applied.iter().filter_map(newer).collect()
    }
}
