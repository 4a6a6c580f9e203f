//! Replaces a page store that cannot be opened.
//!
//! A shard with several stores copies another one. A node that is alone in its shard waits until a peer has sent it a
//! page of each of its groups. It then starts a store in which every page is unknown, and fetches the pages like any
//! others that it has lost (`peer_repair.rs`). Either way the log stays, and so does the old file until the new store
//! has every page.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};
#[cfg(feature = "injected-bugs")]
use redoubt_protocol::InjectedBug;
use redoubt_protocol::{GroupMember, RequestId, SegmentCore, SegmentId};

use super::create::store_file_name;
use super::peer_repair::{Peer, full_peers};
use super::unknown_pages::PAGES_PER_COPY_BATCH;
use super::{Shard, ShardIdentity};
use crate::error::ShardError;
use crate::pages::error::StoreError;
use crate::pages::staging::StagedUpdates;
use crate::pages::store::{PageStore, key_for_trimmed_lsn};

/// For how many gossip rounds a node that expects to replace its store leaves seals unanswered.
const MAX_ROUNDS_WITHOUT_SEALS: u64 = 150;

/// The state of replacing lost stores.
#[derive(Default)]
pub(super) struct LostStoreState {
    /// For each group, an LSN above which the log has every record, and whether a peer has pages that reach it.
    bases: BTreeMap<PgId, (Lsn, bool)>,
    /// The segments whose records were all intact when their store was found to be lost.
    intact_segments: BTreeSet<SegmentId>,
    /// The number of gossip rounds since then.
    round_count: u64,
    /// Whether the files of earlier stores are known to be gone.
    are_old_files_removed: bool,
    /// Whether there are such files, and only the word of a tail segment's full segments is missing.
    is_awaiting_full_segments: bool,
}

impl<S: Storage> Shard<S> {
    /// Marks the segments of a node whose store is lost as damaged.
    pub(super) fn mark_segments_without_store(&self, slot: usize) {
        let intact = &mut self.repairs.lost_stores.borrow_mut().intact_segments;
        for (segment, core) in self.nodes[slot].segments.borrow_mut().iter_mut() {
            intact.extend(core.status(RequestId::new(0)).is_undamaged.then_some(*segment));
            core.set_undamaged(false);
        }
    }

    fn has_lost_only_store(&self) -> bool {
        matches!(self.nodes.as_slice(), [node] if node.needs_rebuild.get())
    }

    /// Whether to leave a recovery's seal unanswered for now. A recovery asks a segment only until it responds, and has
    /// no use for a damaged one.
    pub(super) fn should_delay_seal(&self, core: &SegmentCore) -> bool {
        if !self.has_lost_only_store() || !self.outbound_transport.has_remote_peers() {
            return false;
        }
        let state = self.repairs.lost_stores.borrow();
        let repairs = self.repairs.peer_repairs.borrow();
        let may_have_pages =
            |peer: &GroupMember| repairs.source(peer.segment).is_none_or(|source| source.scl > Lsn::ZERO);
        state.round_count < MAX_ROUNDS_WITHOUT_SEALS && full_peers(core).any(may_have_pages)
    }

    /// Asks the full segments for a page, if the replacement of the store or the removal of its file waits for them.
    /// Called in every gossip round.
    pub(super) fn probe_peers_for_pages(&self) {
        let mut state = self.repairs.lost_stores.borrow_mut();
        let is_lost = self.has_lost_only_store();
        if !is_lost && !state.is_awaiting_full_segments {
            return;
        }
        state.round_count += 1;
        for core in self.nodes[0].segments.borrow().values().filter(|core| !core.is_removed_from_group()) {
            let pg = core.control_state().address.pg;
            let (base, is_reached) =
                *state.bases.entry(pg).or_insert((core.start_lsns().complete_lsn, false));
            let pages = core.control_state().page_range();
            // A peer may be unable to read the first pages.
            let end = if state.round_count.is_multiple_of(8) { pages.end } else { pages.start + 1 };
            for peer in full_peers(core) {
                if is_lost && !is_reached || !is_lost && !self.has_peer_all_pages(core, peer) {
                    self.request_pages(pg, pages.start..end, base, Peer::Segment(peer.segment));
                }
            }
        }
        self.background_loop_wakeup.set();
    }

    /// Notes that a peer has sent pages of a group that contain every record up to `complete_lsn`.
    pub(super) fn on_peer_has_pages(&self, pg: PgId, complete_lsn: Lsn) {
        if let Some((base, is_reached)) = self.repairs.lost_stores.borrow_mut().bases.get_mut(&pg) {
            *is_reached |= complete_lsn >= *base;
        }
    }

    fn has_peer_all_pages(&self, core: &SegmentCore, peer: &GroupMember) -> bool {
        let applied = self.applied_lsn(0, core.control_state().address.pg);
        let source = self.repairs.peer_repairs.borrow().source(peer.segment);
        source.is_some_and(|source| source.has_all_pages && source.scl >= applied)
    }

    /// Replaces the page stores that are lost, as far as other copies allow.
    pub(super) async fn rebuild_lost_stores(&self) -> Result<(), ShardError> {
        let stores = self.identity.borrow().store_count;
        for slot in (0..stores).filter(|slot| self.nodes[*slot].needs_rebuild.get()) {
            let source = self.usable_stores().next();
            let rebuilt = match source {
                Some((from, _)) => self.rebuild_store_from_node(slot, from).await,
                None if self.nodes.len() == 1 => self.start_unknown_store().await,
                None => Ok(()),
            };
            match rebuilt {
                Ok(()) | Err(ShardError::Store(StoreError::Full | StoreError::Lost(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Gives a node that is alone in its shard a store in which the pages of its full segments are unknown, and its
    /// tail segments are log-only. Does nothing until peers have shown that they have the pages.
    async fn start_unknown_store(&self) -> Result<(), ShardError> {
        let mut staged = StagedUpdates::default();
        let mut applied = Vec::new();
        let mut trimmed = Vec::new();
        for (segment, core) in self.nodes[0].segments.borrow().iter() {
            let base = match self.repairs.lost_stores.borrow().bases.get(&core.control_state().address.pg) {
                _ if core.is_removed_from_group() => Lsn::ZERO,
                Some((base, true)) => core.start_lsns().complete_lsn.min(*base),
                _ if self.replaces_lost_stores_blindly() => core.start_lsns().complete_lsn,
                _ => return Ok(()),
            };
            applied.push((*segment, base));
            if core.is_tail_segment() || core.is_removed_from_group() {
                trimmed.push((key_for_trimmed_lsn(*segment), base));
            } else {
                staged.mark_unknown(core.control_state().page_range());
            }
        }
        let (store, identity) = self.create_next_store(0).await?;
        store.commit_staged(staged, &[&applied[..], &trimmed].concat()).await?;
        identity.write(&*self.storage).await?;
        let intact = std::mem::take(&mut self.repairs.lost_stores.borrow_mut().intact_segments);
        for (segment, core) in self.nodes[0].segments.borrow_mut().iter_mut() {
            core.set_log_only(store.is_log_only(*segment));
            // Records that only the old store had are at or below a VDL that the log has recorded.
            if intact.contains(segment) && core.scl() >= core.persisted_positions().pg_tail {
                core.set_undamaged(true);
            }
        }
        tracing::warn!(
            node = self.nodes[0].id.get(),
            "a new page store replaces the damaged one; fetching its pages from other nodes"
        );
        self.install_store(0, store, identity, applied);
        Ok(())
    }

    /// Replaces the lost store of node `slot` with a copy of the store of node `from`. A page that no store can read is
    /// unknown in the copy.
    async fn rebuild_store_from_node(&self, slot: usize, from: usize) -> Result<(), ShardError> {
        let source = Rc::clone(&self.nodes[from].store.borrow());
        let (store, identity) = self.create_next_store(slot).await?;
        let mut staged = StagedUpdates::default();
        let mut first = 0;
        while first < u64::MAX {
            let listing = source.list_pages(first..u64::MAX, PAGES_PER_COPY_BATCH).await?;
            listing.unknown.iter().for_each(|range| staged.mark_unknown(range));
            let mut images = Vec::new();
            for page in listing.stored {
                match self.read_stored_image_from_any_node(from, page).await? {
                    Some(image) => images.push(image),
                    None => staged.mark_unknown(page.get()..page.get() + 1),
                }
            }
            store.stage_images(&mut staged, &images).await?;
            first = listing.end;
        }
        let mut applied = Vec::new();
        for (_, node) in self.nodes_sharing_store(slot) {
            let groups = node.segment_by_group.borrow();
            applied.extend(groups.iter().map(|(pg, segment)| (*segment, self.store_applied_lsn(from, *pg))));
        }
        store.commit_staged(staged, &applied).await?;
        identity.write(&*self.storage).await?;
        self.install_store(slot, store, identity, applied);
        Ok(())
    }

    /// Returns a page's stored image from the store of node `from`, or else from another that is as recent.
    async fn read_stored_image_from_any_node(
        &self,
        from: usize,
        page: PageId,
    ) -> Result<Option<Page>, ShardError> {
        // `from` is the first usable store.
        for (slot, store) in self.usable_stores() {
            match store.read(page).await {
                Ok(Some(mut image)) if slot == from || self.is_store_as_recent_as(slot, from) => {
                    image.set_checksum(page);
                    return Ok(Some(image));
                }
                Ok(_) | Err(StoreError::Corrupt(_) | StoreError::Lost(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Creates an empty store under a new ID. Also returns the shard's identity with that store for node `slot`.
    async fn create_next_store(
        &self,
        slot: usize,
    ) -> Result<(PageStore<S::Pages>, ShardIdentity), ShardError> {
        let mut identity = self.identity.borrow().clone();
        let (id, store_id) = &mut identity.nodes[slot];
        *store_id = store_id.wrapping_add(1);
        let name = store_file_name(*id, *store_id);
        // Remove any file left by an earlier attempt.
        self.storage.remove(&name).await?;
        let device = self.storage.open_pages(&name).await?;
        Ok((PageStore::create(device, *store_id, self.options.store_options()).await?, identity))
    }

    fn install_store(
        &self,
        slot: usize,
        store: PageStore<S::Pages>,
        identity: ShardIdentity,
        applied: Vec<(SegmentId, Lsn)>,
    ) {
        let node = &self.nodes[slot];
        self.identity.replace(identity);
        node.store.replace(Rc::new(store));
        node.lost_store_sequence.set(0);
        self.notify_applied_lsns(applied);
        self.deliver_outgoing();
        node.needs_rebuild.set(false);
        node.is_free_space_known.set(true);
        self.repairs.lost_stores.take();
        self.repairs.on_store_replaced();
        self.update_counters(|counters| counters.damage_repaired += 1);
        self.update_lost_store_count();
    }

    /// Removes the files of replaced stores, once nothing in them can be the last copy of a page. Every page has then
    /// been received and verified. A tail segment, which receives none, needs the word of all its full segments.
    pub(super) async fn remove_replaced_stores(&self) -> Result<(), ShardError> {
        let is_complete = self
            .nodes
            .iter()
            .all(|node| !node.needs_rebuild.get() && node.store.borrow().unknown_pages().is_empty());
        let is_due = is_complete || self.replaces_lost_stores_blindly() && !self.has_lost_only_store();
        if !is_due || self.repairs.lost_stores.borrow().are_old_files_removed {
            return Ok(());
        }
        let is_covered = |core: &SegmentCore| {
            !core.is_tail_segment() || full_peers(core).all(|peer| self.has_peer_all_pages(core, peer))
        };
        let may_remove = self.nodes.len() > 1 || self.nodes[0].segments.borrow().values().all(is_covered);
        if !may_remove && self.repairs.lost_stores.borrow().is_awaiting_full_segments {
            return Ok(());
        }
        let current: Vec<String> =
            (0..self.nodes.len()).map(|slot| self.identity.borrow().store_file_and_id(slot).0).collect();
        let mut old = self.storage.list_names().await?;
        old.retain(|name| name.starts_with("pages/") && !current.contains(name));
        for name in old.iter().filter(|_| may_remove) {
            self.storage.remove(name).await?;
        }
        let mut state = self.repairs.lost_stores.borrow_mut();
        state.are_old_files_removed = may_remove || old.is_empty();
        state.is_awaiting_full_segments = !state.are_old_files_removed;
        Ok(())
    }

    pub(super) fn replaces_lost_stores_blindly(&self) -> bool {
        #[cfg(feature = "injected-bugs")]
        if self.injected_bug.get() == InjectedBug::LostStoreErasedEarly {
            return true;
        }
        false
    }
}
