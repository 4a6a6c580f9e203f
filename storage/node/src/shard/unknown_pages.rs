//! Pages that a store has lost track of (`pages/damage.rs`): recording them, fetching them from the shard's other
//! stores, and going on without those that nobody has.

use std::ops::Range;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};
use redoubt_protocol::{RequestId, SegmentCore, SegmentId, missing_data_notice};

use super::materialise::MaterialiseError;
use super::page_updates::PageImageLsnTarget;
use super::peer_repair::full_peers;
use super::{RESERVED_CHUNKS, Shard};
use crate::error::ShardError;
use crate::page_work::PageJobPool;
use crate::pages::error::StoreError;
use crate::pages::ranges::PageRanges;
use crate::pages::staging::StagedUpdates;
use crate::pages::store::PageStore;

/// The number of images that are copied from another store at a time.
pub(super) const PAGES_PER_COPY_BATCH: usize = 64;

impl<S: Storage> Shard<S> {
    /// Lets each store repair its own structures, and fills its unknown ranges from the shard's other stores.
    pub(super) async fn repair_stores(&self) -> Result<(), ShardError> {
        let tick = Some(self.handle.periodic_ticks());
        let is_retry_due = self.repairs.last_store_repair_tick.replace(tick) != tick;
        for (slot, store) in self.usable_stores() {
            let found_count = store.take_damage_count();
            if found_count > 0 {
                let file = self.identity.borrow().store_file_and_id(slot).0;
                tracing::warn!(
                    node = self.nodes[slot].id.get(),
                    file,
                    found_count,
                    "parts of a page store's index are damaged"
                );
                self.update_counters(|counters| counters.damage_found_count += found_count);
            }
            if found_count > 0 && self.replaces_lost_stores_blindly() {
                self.mark_page_store_lost(slot);
                continue;
            }
            if found_count == 0 && !is_retry_due {
                continue;
            }
            // Damage seldom comes alone, and the journal and the tables are otherwise read only at a start.
            if found_count > 0 {
                self.none_if_store_full_or_unusable(slot, store.verify_structures().await)?;
            }
            if store.has_damaged_structures() {
                let before = store.unknown_pages().page_count();
                let rewritten =
                    self.none_if_store_full_or_unusable(slot, store.rewrite_damaged_structures().await)?;
                if rewritten.is_some() && store.unknown_pages().page_count() == before {
                    self.update_counters(|counters| counters.damage_repaired += found_count);
                } else {
                    self.repairs.peer_repairs.borrow_mut().on_unknown_pages_changed();
                }
            }
            if !store.unknown_pages().is_empty() {
                self.none_if_store_full_or_unusable(slot, self.forget_unneeded_pages(&store).await)?;
                for (other, source) in self.usable_stores().filter(|(other, _)| *other != slot) {
                    if self.is_store_as_recent_as(other, slot) {
                        let copied = self.copy_unknown_pages(&source, &store).await;
                        self.none_if_store_full_or_unusable(slot, copied)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Declares the unknown pages absent that belong to no segment that stores pages.
    async fn forget_unneeded_pages(&self, store: &PageStore<S::Pages>) -> Result<(), StoreError> {
        let mut unneeded = store.unknown_pages().clone();
        for node in &self.nodes {
            let segments = node.segments.borrow();
            // A log-only tail that has saved some pages of a transfer will serve them once it has all.
            let has_transfer =
                |core: &SegmentCore| store.saved_transfer(core.control_state().address.segment).is_some();
            let storing = segments.values().filter(|core| {
                self.nodes.len() > 1
                    || !core.is_log_only()
                    || has_transfer(core)
                    || self.keeps_retired_pages(core)
            });
            storing.for_each(|core| unneeded.remove(core.control_state().page_range()));
        }
        if unneeded.is_empty() {
            return Ok(());
        }
        let mut staged = StagedUpdates::default();
        for range in unneeded.iter() {
            store.stage_absent(&mut staged, range).await?;
        }
        store.commit_staged(staged, &[]).await
    }

    /// Copies as many of a store's unknown pages as another store can read.
    async fn copy_unknown_pages(
        &self,
        source: &PageStore<S::Pages>,
        store: &PageStore<S::Pages>,
    ) -> Result<(), StoreError> {
        let mut staged = StagedUpdates::default();
        let mut copied_count = 0;
        let unknown: Vec<Range<u64>> = store.unknown_pages().iter().collect();
        let copied = async {
            for mut rest in unknown {
                while !rest.is_empty() {
                    let (images, readable, end) = read_pages(source, rest.clone()).await?;
                    for range in readable.iter() {
                        store.stage_absent(&mut staged, range).await?;
                    }
                    store.stage_images(&mut staged, &images).await?;
                    copied_count += images.len() as u64;
                    rest.start = end;
                }
            }
            Ok(())
        };
        let copied = copied.await;
        if copied.is_err() || staged.is_empty() {
            store.discard_staged_updates(staged);
            return copied;
        }
        store.commit_staged(staged, &[]).await?;
        self.update_counters(|counters| counters.damage_repaired += copied_count);
        Ok(())
    }

    /// Builds a page from the log alone. That works if the page was first written, or replaced as a whole, by a record
    /// that the log still has.
    pub(super) async fn rebuild_page_from_log(
        &self,
        work: &PageJobPool,
        slot: usize,
        pg: PgId,
        page: PageId,
        upto: Lsn,
    ) -> Result<(Page, usize), MaterialiseError> {
        let applied = self.applied_lsn(slot, pg);
        if self.saved_transfer_lsn(pg) > upto {
            return Err(MaterialiseError::DamagedImage);
        }
        match self.apply_records(work, slot, pg, Page::never_written(page), applied, upto).await {
            Ok((_, 0)) | Err(MaterialiseError::BrokenChain) => Err(MaterialiseError::DamagedImage),
            built => built,
        }
    }

    /// Whether coalescing may record a page as unknown and drop its records, rather than wait for a repair. It may if
    /// the log is nearly full, no store can read the page, and no peer can need the records from this log. Without peers,
    /// it first waits for the fault to pass.
    pub(super) async fn may_give_up_page(&self, page: PageId, target: PageImageLsnTarget) -> bool {
        let is_short = self.is_log_full()
            || self.log.available_chunk_count() <= RESERVED_CHUNKS + 2
            || self.log.set_aside_chunk_count() > 0;
        if !is_short || self.nodes.iter().any(|node| node.needs_rebuild.get()) {
            return false;
        }
        for (_, store) in self.usable_stores() {
            if !matches!(store.read(page).await, Err(StoreError::Corrupt(_))) {
                return false;
            }
        }
        let repairs = self.repairs.peer_repairs.borrow();
        // An empty segment is filled with pages, not with records.
        let is_served = |scl: Lsn| scl >= target.min_lsn || scl == Lsn::ZERO;
        let has_records = |segment| repairs.source(segment).is_some_and(|source| is_served(source.scl));
        let do_peers_have_records = |core: &mut SegmentCore| {
            full_peers(core).map(|peer| has_records(peer.segment)).reduce(|all, has| all && has)
        };
        match self.with_single_node_segment(target.pg, do_peers_have_records) {
            Some(Some(do_all_have_them)) => do_all_have_them,
            None if self.outbound_transport.has_remote_peers() => false,
            _ => self.has_waited_for_unbuildable_pages(),
        }
    }

    /// Whether a page transfer should tell its receiver that a page is unknown, rather than wait for a repair.
    pub(super) fn is_page_lost_for_transfer(&self, pg: PgId, page: PageId, receiver: SegmentId) -> bool {
        if self.nodes.len() > 1 {
            return !self.outbound_transport.has_remote_peers()
                && self.usable_stores().all(|(_, store)| store.is_unknown(page));
        }
        // A receiver that has described its segment is of a release that understands this.
        let is_understood = self.repairs.peer_repairs.borrow().source(receiver).is_some();
        is_understood && self.is_page_lost_on_peers(pg, page)
    }

    /// Tells the writers, once per periodic tick, which segments lack data although they accept records.
    pub(super) fn report_missing_data(&self) {
        let tick = self.handle.periodic_ticks();
        if self.repairs.last_notice_tick.replace(tick) == tick {
            return;
        }
        let has_work = |store: &Rc<PageStore<S::Pages>>| {
            store.has_damaged_structures() || !store.unknown_pages().is_empty()
        };
        if self.usable_stores().any(|(_, store)| has_work(&store)) {
            self.background_loop_wakeup.set();
        }
        for node in &self.nodes {
            let store = node.store.borrow();
            for core in node.segments.borrow().values().filter(|core| !core.is_removed_from_group()) {
                let status = core.status(RequestId::new(0));
                let lacks_pages =
                    store.unknown_pages().within(core.control_state().page_range()).next().is_some();
                if lacks_pages || !status.is_undamaged || core.is_full_segment_without_pages() {
                    for writer in self.handle.connected_senders() {
                        self.outgoing.borrow_mut().push(writer, missing_data_notice(status.from));
                    }
                }
            }
        }
    }
}

/// Reads the first pages of a range. Returns their sealed images, the part of the range in which there are no other
/// pages, and the page at which to continue.
async fn read_pages<D: redoubt_io::PageDevice>(
    store: &PageStore<D>,
    range: Range<u64>,
) -> Result<(Vec<Page>, PageRanges, u64), StoreError> {
    let listing = store.list_pages(range.clone(), PAGES_PER_COPY_BATCH).await?;
    let mut readable = PageRanges::default();
    readable.insert(range.start..listing.end);
    listing.unknown.iter().for_each(|range| readable.remove(range));
    let mut images = Vec::new();
    for page in listing.stored {
        match store.read(page).await {
            Ok(Some(mut image)) => {
                image.set_checksum(page);
                images.push(image);
            }
            Ok(None) | Err(StoreError::Corrupt(_)) => readable.remove_page(page.get()),
            Err(error) => return Err(error),
        }
    }
    Ok((images, readable, listing.end))
}
