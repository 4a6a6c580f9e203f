//! Salvages a volume's pages from whatever segments remain, by reading the files of stopped nodes.
//!
//! Salvage works without a quorum, so it cannot know what was acknowledged. It finds the last consistency point up to
//! which the remaining segments have every record. Page images that are already past that point cannot be rolled back.
//! In that case each protection group provides whatever it has.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use redoubt_crypto::Cipher;
use redoubt_io::Storage;
use redoubt_page::{Lsn, MAX_MTR_PAGES, Page, PageId, PgId, decode_record_prefix};
use redoubt_protocol::{
    LogPositions, Membership, Message, NodeId, RequestId, SegmentId, SenderId, TruncationHistory,
    VolumeGeometry,
};

use super::{Shard, ShardOptions};
use crate::error::ShardError;
use crate::inbox::{OutboundTransport, ShardHandle};
use crate::log::lookup::RecordLocation;

/// Why nothing can be salvaged.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// The nodes hold no segments.
    #[error("these nodes hold no segment")]
    NoSegments,
    /// The nodes belong to different clusters.
    #[error("these nodes hold segments of different volumes")]
    SeveralVolumes,
}

/// A shard opened for salvage.
pub struct SalvagedShard<S: Storage>(Rc<Shard<S>>);

struct NullOutbound;

impl OutboundTransport for NullOutbound {
    fn deliver(&self, _: SenderId, messages: &mut Vec<Message>) {
        messages.clear();
    }
}

impl<S: Storage> SalvagedShard<S> {
    /// Opens a shard without changing its log or its pages.
    ///
    /// # Errors
    /// As [`Shard::open`].
    pub async fn open(storage: Rc<S>, cipher: Option<Cipher>) -> Result<Self, ShardError> {
        let options = ShardOptions { cipher, ..ShardOptions::default() };
        // No running shard creates such a file, so a read-only storage keeps it in memory.
        let placeholder_prefix = "pages/salvage";
        let (shard, _) =
            Shard::load(storage, options, ShardHandle::default(), Box::new(NullOutbound), placeholder_prefix)
                .await?;
        Ok(Self(Rc::new(shard)))
    }
}

/// A segment that survives on a stopped node, from which pages or log records can be salvaged.
struct SalvageSegment<S: Storage> {
    shard: Rc<Shard<S>>,
    slot: usize,
    has_pages: bool,
    /// The LSN up to which the segment's records are applied to its page images. Its log has the later records, up to
    /// `scl`.
    applied_lsn: Lsn,
    scl: Lsn,
    persisted_positions: LogPositions,
    segment: SegmentId,
    membership: Arc<Membership>,
    /// Whether there is no sign that the segment has lost a record.
    is_intact: bool,
}

/// The surviving segments of one protection group, in ascending SCL order.
struct SalvageGroup<S: Storage>(Vec<SalvageSegment<S>>);

impl<S: Storage> SalvageGroup<S> {
    /// Returns `base`, a segment with page images, followed by the segments whose logs extend `base`'s log without a
    /// gap. They are needed because a tail (log-only) segment may have newer records than `base`.
    fn base_and_log_continuations<'a>(
        &'a self,
        base: &'a SalvageSegment<S>,
    ) -> impl Iterator<Item = &'a SalvageSegment<S>> {
        let mut reached = base.scl;
        std::iter::once(base).chain(self.0.iter().filter(move |next| {
            let goes_on = next.applied_lsn <= reached && reached < next.scl;
            reached = if goes_on { next.scl } else { reached };
            goes_on
        }))
    }

    fn reachable_lsn_from_segment(&self, base: &SalvageSegment<S>) -> Option<Lsn> {
        self.base_and_log_continuations(base).last().filter(|_| base.has_pages).map(|last| last.scl)
    }

    /// Returns the highest LSN that the protection group's pages can be brought to, or `None` if none of its segments
    /// has pages.
    fn reachable_lsn(&self) -> Option<Lsn> {
        self.0.iter().filter_map(|base| self.reachable_lsn_from_segment(base)).max()
    }

    /// Returns the segments that are the best starting point for salvage: those whose page images reach the highest LSN
    /// once the surviving log records are applied.
    fn best_base_segments(&self) -> impl Iterator<Item = &SalvageSegment<S>> {
        let reach = self.reachable_lsn();
        self.0
            .iter()
            .rev()
            .filter(move |base| reach.is_some() && self.reachable_lsn_from_segment(base) == reach)
    }

    /// Whether every member segment of the protection group is present and intact, and none has evidence of a record
    /// above the LSN `reach`.
    fn is_known_to_end_at(&self, reach: Lsn) -> bool {
        let vouches =
            |s: &SalvageSegment<S>| s.is_intact && s.scl.max(s.persisted_positions.pg_tail) <= reach;
        let mut members = self.0.iter().flat_map(|source| source.membership.members());
        members.all(|member| self.0.iter().any(|s| s.segment == member.segment && vouches(s)))
    }

    /// Returns the LSN up to which the group is known to have every record.
    fn complete_lsn(&self, known_durable: Lsn) -> Option<Lsn> {
        let reach = self.reachable_lsn()?;
        // An idle protection group is not sent the VDL.
        if self.is_known_to_end_at(reach) {
            return Some(reach.max(known_durable));
        }
        Some(
            self.0
                .iter()
                .filter(|s| s.persisted_positions.pg_tail <= reach)
                .map(|s| s.persisted_positions.vdl)
                .fold(reach, Lsn::max),
        )
    }
}

/// A read-only view of a volume, reconstructed from the surviving segments of stopped nodes.
pub struct SalvagedVolume<S: Storage> {
    groups: BTreeMap<PgId, SalvageGroup<S>>,
    history: Arc<TruncationHistory>,
    /// The division of the volume's pages into protection groups.
    pub geometry: VolumeGeometry,
    /// The LSN as of which pages are salvaged. It applies to the protection groups that have all their records up to
    /// it.
    pub target_lsn: Lsn,
    /// The highest VDL that any segment has persisted.
    pub known_durable_lsn: Lsn,
    /// The LSN up to which no record is missing in any protection group that has pages.
    complete_lsn: Lsn,
}

impl<S: Storage> SalvagedVolume<S> {
    /// Determines what can be salvaged from these shards.
    ///
    /// # Errors
    /// When the shards hold no volume, or more than one.
    pub async fn from_shards(shards: &[SalvagedShard<S>]) -> Result<Self, SalvageError> {
        let mut controls = Vec::new();
        for node in shards.iter().flat_map(|shard| &shard.0.nodes) {
            controls.extend(node.segments.borrow().values().map(|core| core.control_state().clone()));
        }
        let newest =
            controls.iter().max_by_key(|control| control.history.epoch()).ok_or(SalvageError::NoSegments)?;
        if controls.iter().any(|control| control.volume != newest.volume) {
            return Err(SalvageError::SeveralVolumes);
        }
        let (history, geometry) = (Arc::clone(&newest.history), newest.geometry);
        let groups = collect_groups(shards, &history);
        let vdls: Vec<Lsn> =
            groups.values().flat_map(|group| &group.0).map(|source| source.persisted_positions.vdl).collect();
        let known_durable_lsn = vdls.iter().copied().max().unwrap_or_default();
        let complete_lsn = groups
            .values()
            .filter_map(|group| group.complete_lsn(known_durable_lsn))
            .min()
            .unwrap_or_default();
        let imaged = groups
            .values()
            .filter_map(|group| group.best_base_segments().map(|base| base.applied_lsn).min())
            .max();
        let mut salvage = Self {
            groups,
            history,
            geometry,
            target_lsn: known_durable_lsn,
            known_durable_lsn,
            complete_lsn,
        };
        salvage.complete_lsn = salvage.last_contiguous_lsn().await;
        let consistent =
            vdls.into_iter().filter(|vdl| *vdl <= salvage.complete_lsn).max().max(salvage.last_cpl().await);
        salvage.target_lsn = consistent.filter(|_| consistent >= imaged).unwrap_or(known_durable_lsn);
        Ok(salvage)
    }

    /// The nodes that have a segment of a group.
    pub fn nodes_of_group(&self, pg: PgId) -> Vec<NodeId> {
        let sources = self.groups.get(&pg).into_iter().flat_map(|group| &group.0);
        let mut nodes: Vec<_> = sources.map(|source| source.shard.nodes[source.slot].id).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Returns the LSN up to which all of a protection group's records are known to be present, capped at the salvage's
    /// `target_lsn`. Returns `None` if no segment has the group's pages.
    pub fn group_complete_lsn(&self, pg: PgId) -> Option<Lsn> {
        Some(
            self.groups
                .get(&pg)?
                .complete_lsn(self.known_durable_lsn)?
                .max(self.complete_lsn)
                .min(self.target_lsn),
        )
    }

    /// Returns a page as of `target_lsn`, or a later version if every stored image of the page is already newer than
    /// that. Returns `None` if no copy is readable.
    pub async fn read_page(&self, id: PageId) -> Option<Page> {
        let pg = self.geometry.pg_of(id);
        let (group, mut newer) = (self.groups.get(&pg)?, None);
        for base in group.best_base_segments() {
            match self.read_page_from_base(group, base, id).await {
                Some(page) if page.lsn() <= self.target_lsn => return Some(page),
                page => newer = newer.or(page),
            }
        }
        newer
    }

    async fn read_page_from_base(
        &self,
        group: &SalvageGroup<S>,
        base: &SalvageSegment<S>,
        id: PageId,
    ) -> Option<Page> {
        let mut page = base.shard.stored_image(crate::PageJobPool::RUN_INLINE, base.slot, id).await.ok()?;
        let mut above = page.lsn();
        for SalvageSegment { shard, slot, scl, .. } in group.base_and_log_continuations(base) {
            let upto = self.target_lsn.min(*scl);
            if above < upto {
                (page, _) = shard
                    .apply_records(
                        crate::PageJobPool::RUN_INLINE,
                        *slot,
                        self.geometry.pg_of(id),
                        page,
                        above,
                        upto,
                    )
                    .await
                    .ok()?;
                above = upto;
            }
        }
        Some(page)
    }

    /// Follows the log from `complete_lsn`, and returns the last LSN before the first missing record. LSNs are
    /// consecutive, except for truncated ranges.
    async fn last_contiguous_lsn(&self) -> Lsn {
        let (mut held, mut reached) = (Vec::new(), self.complete_lsn);
        self.for_each_record(reached, Lsn::MAX, |_, found| held.push(found.entry.lsn)).await;
        held.sort_unstable();
        for lsn in held {
            if lsn.checked_sub(1).map(|before| self.history.clamp_to_untruncated(before)) == Some(reached) {
                reached = lsn;
            }
        }
        reached
    }

    /// Returns the end of the last whole mini-transaction at or below `complete_lsn`, if a log still has it.
    async fn last_cpl(&self) -> Option<Lsn> {
        let (above, mut last) =
            (self.complete_lsn.checked_sub(MAX_MTR_PAGES as u64).unwrap_or_default(), Vec::new());
        self.for_each_record(above, self.complete_lsn, |source, found| last.push((source, found))).await;
        let mut cpl = None;
        for (source, RecordLocation { chunk, entry }) in last {
            let Ok(copy) = source.shard.log.read_copy(&chunk, &entry, source.slot).await else { continue };
            let record = copy
                .payload()
                .get(entry.record_offset as usize..)
                .and_then(|bytes| decode_record_prefix(bytes).ok());
            if record.is_some_and(|(record, _)| record.header().flags.is_cpl()) {
                cpl = cpl.max(Some(entry.lsn));
            }
        }
        cpl
    }

    /// Visits the untruncated records in `(above, upto]` that can be applied to pages. An unreadable chunk is treated
    /// as empty.
    async fn for_each_record<'a>(
        &'a self,
        above: Lsn,
        upto: Lsn,
        mut visit: impl FnMut(&'a SalvageSegment<S>, RecordLocation),
    ) {
        for (pg, group) in &self.groups {
            for source in &group.0 {
                let upto = upto.min(source.scl).min(group.reachable_lsn().unwrap_or_default());
                for chunk in source.shard.log.chunks_overlapping(*pg, above, upto) {
                    for entry in source.shard.log.index_entries(&chunk).await.unwrap_or_default() {
                        let is_own =
                            entry.copies.contains(source.slot) && self.geometry.pg_of(entry.page) == *pg;
                        if is_own
                            && above < entry.lsn
                            && entry.lsn <= upto
                            && !self.history.is_truncated(entry.lsn)
                        {
                            visit(source, RecordLocation { chunk: Rc::clone(&chunk), entry });
                        }
                    }
                }
            }
        }
    }
}

fn collect_groups<S: Storage>(
    shards: &[SalvagedShard<S>],
    history: &TruncationHistory,
) -> BTreeMap<PgId, SalvageGroup<S>> {
    let mut groups = BTreeMap::new();
    for SalvagedShard(shard) in shards {
        // Without its page store, it is unknown where a node's log starts.
        for (slot, node) in shard.nodes.iter().enumerate().filter(|(_, node)| !node.needs_rebuild.get()) {
            for core in node.segments.borrow().values().filter(|core| !core.is_removed_from_group()) {
                let (pg, Some(scl)) = (core.control_state().address.pg, core.scl_after_truncation(history))
                else {
                    continue;
                };
                let (applied_lsn, persisted_positions) =
                    (shard.applied_lsn(slot, pg), core.persisted_positions());
                let unlinked = shard.log.chunks_overlapping(pg, scl, Lsn::MAX);
                let mut lasts = unlinked.iter().filter_map(|chunk| Some(chunk.lsn_range(pg)?.1));
                let is_intact = core.status(RequestId::new(0)).is_undamaged
                    && lasts.all(|last| history.is_truncated(last));
                let source = SalvageSegment {
                    shard: Rc::clone(shard),
                    slot,
                    has_pages: !core.is_log_only(),
                    applied_lsn,
                    scl,
                    persisted_positions,
                    segment: core.control_state().address.segment,
                    membership: Arc::clone(&core.control_state().membership),
                    is_intact,
                };
                groups.entry(pg).or_insert_with(|| SalvageGroup(Vec::new())).0.push(source);
            }
        }
    }
    groups.values_mut().for_each(|group| group.0.sort_by_key(|source| source.scl));
    groups
}
