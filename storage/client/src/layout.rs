//! Verifies the stored volume layout against the nodes, and restores any part that the metadata store has lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_page::PgId;
use redoubt_protocol::{
    GroupMember, LSN_ALLOCATION_LIMIT, LayoutSurveyCore, Membership, Message, NodeId, StoredLayout,
    VolumeCounters, VolumeLayout, Zone,
};

use crate::core::VolumeCore;
use crate::error::{MetadataError, OpenError, VolumeError};
use crate::growth::{find_group, find_groups, find_volume_record, next_create_segment_request_id, put_group};
use crate::metadata::{MetadataStore, VOLUME_KEY, VolumeRecord};
use crate::startup::NodeMessageReceiver;
use crate::transport::Transport;
use crate::volume::Volume;

/// How long a layout survey (a query of which segments each node stores) waits for the remaining nodes once it has a
/// tentative result.
const SURVEY_STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit for a layout survey (a query of which segments each node stores). A survey that took longer is
/// repeated, because the metadata store may have changed and been restored in the meantime.
const MAX_LAYOUT_SURVEY_AGE: Duration = Duration::from_secs(2);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// The retry interval for requests that are sent to all protection groups of a volume. It grows with the number of
/// groups.
pub(crate) fn resend_interval(groups: u32) -> Duration {
    Duration::from_millis(250) + groups * Duration::from_micros(100)
}

impl Volume {
    /// Queries which segments the cluster's `nodes` store, and corrects the metadata store if it is stale or empty.
    /// Call this before choosing between [`Volume::create`] and [`Volume::open`].
    ///
    /// # Errors
    /// Fails if too few nodes respond to determine the layout, or if the store describes another volume or fails.
    pub fn verify_layout(
        nodes: &[(NodeId, Zone)],
        metadata: &dyn MetadataStore,
        transport: &dyn Transport,
        receiver: &NodeMessageReceiver,
    ) -> Result<(), OpenError> {
        let mut previous = None;
        loop {
            let (begun, found) = (Instant::now(), find_volume_record(metadata)?);
            let stored = read_stored_layout(metadata, found.as_ref())?;
            let survey = LayoutSurveyCore::new(next_create_segment_request_id(), nodes, stored.clone());
            let layout =
                run_survey(survey, resend_interval(stored.counters.group_count), transport, receiver)?;
            let has_changed = find_volume_record(metadata)? != found;
            let is_confirmed = previous.replace(layout.clone()).as_ref() == Some(&layout);
            if has_changed || begun.elapsed() > MAX_LAYOUT_SURVEY_AGE && !is_confirmed {
                continue;
            }
            let Some(layout) = layout else { return Ok(()) };
            match write_layout(metadata, found, &stored, &layout, layout.corrected_counters(stored.counters))
            {
                Err(MetadataError::Conflict) => {}
                restored => return Ok(restored?),
            }
        }
    }
}

impl VolumeCore {
    /// The volume layout (its groups and their memberships) that the writer currently uses.
    pub(crate) fn layout(&self) -> VolumeLayout {
        let writing = self.write_state.lock();
        let (writer, volume_epoch) = (&writing.writer, writing.writer.volume_epoch());
        let count = writer.group_count() as u32;
        let groups: Vec<_> = (0..count).filter_map(|pg| writer.membership(PgId::new(pg)).cloned()).collect();
        drop(writing);
        let next_segment_id =
            groups.iter().map(|group| group.max_segment_id()).max().unwrap_or(0).saturating_add(1);
        let counters = VolumeCounters { volume_epoch, next_segment_id, group_count: count };
        VolumeLayout { volume: self.volume, segment_pages: self.segment_pages, counters, groups }
    }

    /// Writes this writer's volume layout to the metadata store, if the layout stored there is older.
    pub(crate) fn restore_layout(&self) -> Result<(), VolumeError> {
        restore_layout_if_stale(&*self.metadata, &self.layout())
    }
}

pub(crate) fn restore_layout_if_stale(
    metadata: &dyn MetadataStore,
    layout: &VolumeLayout,
) -> Result<(), VolumeError> {
    loop {
        let found = find_volume_record(metadata)?;
        let counters = found.as_ref().map_or(VolumeCounters::NO_VOLUME, |(record, _)| record.counters());
        if counters.volume_epoch > layout.counters.volume_epoch {
            return Err(VolumeError::Fenced { newer_epoch: counters.volume_epoch });
        }
        if !counters.is_behind(layout.counters) {
            return Ok(());
        }
        let stored = read_stored_layout(metadata, found.as_ref())?;
        match write_layout(
            metadata,
            found,
            &stored,
            layout,
            Some(counters.corrected_to_at_least(layout.counters)),
        ) {
            Err(MetadataError::Conflict) => {}
            restored => return Ok(restored?),
        }
    }
}

fn read_stored_layout(
    metadata: &dyn MetadataStore,
    found: Option<&(VolumeRecord, u64)>,
) -> Result<StoredLayout, MetadataError> {
    let counters = found.map_or(VolumeCounters::NO_VOLUME, |(record, _)| record.counters());
    let groups = find_groups(metadata, counters.group_count)?;
    let active_nodes = found.map(|(record, _)| record.nodes.clone()).unwrap_or_default();
    Ok(StoredLayout { counters, active_nodes, groups })
}

fn run_survey(
    mut survey: LayoutSurveyCore,
    tick: Duration,
    transport: &dyn Transport,
    receiver: &NodeMessageReceiver,
) -> Result<Option<VolumeLayout>, OpenError> {
    let (mut heard_at, mut tick_at) = (Instant::now(), Instant::now() + tick);
    loop {
        transport.send_all(
            survey
                .take_unsent_lookups()
                .into_iter()
                .map(|ask| (ask.node, Message::SegmentLookup(ask)))
                .collect(),
        );
        let mut deadline = tick_at;
        while let Some(message) = receiver.recv_until(deadline) {
            deadline = Instant::now();
            if let Message::SegmentLookupReply(held) = message {
                survey.on_lookup_reply(*held);
                heard_at = deadline;
            }
        }
        if let Some(found) = survey
            .outcome()
            .filter(|found| !found.is_tentative || heard_at.elapsed() >= SURVEY_STRAGGLER_TIMEOUT)
        {
            return Ok(found.layout);
        }
        if let Some(reason) = receiver.failure_message() {
            return Err(OpenError::Unavailable(reason));
        }
        if heard_at.elapsed() >= SURVEY_TIMEOUT {
            let silent: Vec<_> = survey.pending_nodes().map(|node| node.to_string()).collect();
            return Err(OpenError::Unavailable(format!(
                "storage nodes {} do not answer; if they are lost for good, remove the spares among them \
                 (redoubt ctl node remove), or else restore a backup or see redoubt salvage",
                silent.join(", ")
            )));
        }
        if Instant::now() >= tick_at {
            survey.on_tick();
            tick_at = Instant::now() + tick;
        }
    }
}

/// Writes `layout` to the metadata store. The volume record is written last, so that an interrupted write is detected
/// and the layout is restored again.
fn write_layout(
    metadata: &dyn MetadataStore,
    found: Option<(VolumeRecord, u64)>,
    stored: &StoredLayout,
    layout: &VolumeLayout,
    corrected: Option<VolumeCounters>,
) -> Result<(), MetadataError> {
    if found.as_ref().is_some_and(|(record, _)| record.group_count > 0 && record.volume != layout.volume) {
        return Err(MetadataError::Damaged(
            "they describe a different volume from the one on the storage nodes".into(),
        ));
    }
    for (pg, membership) in (0..).zip(&layout.groups) {
        if stored.groups.get(pg as usize).and_then(Option::as_ref) != Some(membership) {
            let before = find_group(metadata, pg)?;
            if before.as_ref().is_none_or(|before| membership.should_replace_stored(&before.membership)) {
                put_group(metadata, PgId::new(pg), before.map(|before| before.revision), membership)?;
            }
        }
    }
    let Some(VolumeCounters { volume_epoch, next_segment_id, group_count }) = corrected else {
        return Ok(());
    };
    let record = VolumeRecord {
        volume: layout.volume,
        segment_pages: layout.segment_pages,
        lsn_allocation_limit: found
            .as_ref()
            .map_or(LSN_ALLOCATION_LIMIT, |(record, _)| record.lsn_allocation_limit),
        volume_epoch,
        next_segment_id,
        group_count,
        nodes: infer_active_nodes(stored, layout),
    };
    metadata.compare_and_set(VOLUME_KEY, found.map(|(_, revision)| revision), &record.encode())?;
    tracing::warn!(
        stored_groups = stored.counters.group_count, groups = group_count, stored_epoch = %stored.counters.volume_epoch, epoch = %volume_epoch,
        "the stored layout of the volume was stale or lost, and has been rebuilt"
    );
    Ok(())
}

/// Infers which nodes are active (may receive new segments), by comparing the volume's actual `layout` with the one
/// from the metadata store.
///
/// A node that has segments only in `layout` was added, and one that has segments only in `stored` was drained. An
/// earlier, interrupted restore of the layout may already have rewritten some groups in `stored`, so nodes are also
/// added to each zone until it has as many as a group needs.
fn infer_active_nodes(stored: &StoredLayout, layout: &VolumeLayout) -> Vec<(NodeId, Zone)> {
    fn member_nodes<'a>(groups: impl Iterator<Item = &'a Arc<Membership>>) -> BTreeSet<(NodeId, Zone)> {
        groups.flat_map(|group| group.members()).map(|member| (member.node, member.zone)).collect()
    }
    let (before, now) = (member_nodes(stored.groups.iter().flatten()), member_nodes(layout.groups.iter()));
    let first_unknown = stored.counters.next_segment_id;
    // If groups were rewritten, an idle node cannot be distinguished from a drained one.
    let is_rewritten = stored.groups.iter().flatten().any(|group| group.max_segment_id() >= first_unknown);
    let kept = stored
        .active_nodes
        .iter()
        .filter(|node| now.contains(node) || !before.contains(node) && !is_rewritten);
    let mut active: Vec<_> = kept.copied().collect();
    let mut members: Vec<_> =
        layout.groups.iter().flat_map(|group| group.members().iter().map(move |m| (group, m))).collect();
    members.sort_by_key(|(_, member)| std::cmp::Reverse(member.segment));
    let kept_count = active.len();
    for (group, &GroupMember { segment, node, zone, .. }) in members {
        let needed = group
            .members()
            .iter()
            .filter(|m| m.zone == zone && group.quorum_alternatives()[0].write.contains(m.segment));
        let is_short = active.iter().filter(|(_, of)| *of == zone).count() < needed.count();
        let is_new = segment.get() >= first_unknown || !before.contains(&(node, zone));
        if (is_new || is_short) && !active.contains(&(node, zone)) {
            active.push((node, zone));
        }
    }
    active[kept_count..].sort();
    active
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::{Lsn, MembershipEpoch};
    use redoubt_protocol::{SegmentId, VolumeId};

    #[test]
    fn interrupted_restore_leaves_enough_nodes_in_every_zone() {
        let (zone, join_lsn) = (Zone::new(0), Lsn::ZERO);
        let group = |members: [(u16, u64); 2]| {
            let members = members.map(|(node, id)| GroupMember {
                segment: SegmentId::new(id),
                node: NodeId::new(node),
                zone,
                join_lsn,
            });
            Arc::new(
                Membership::with_default_quorums(MembershipEpoch::new(1), members.into()).expect("a group"),
            )
        };
        let nodes = |ids: [u16; 2]| ids.map(|id| (NodeId::new(id), zone)).to_vec();
        // Node 7 has replaced node 2, and the stored membership of group 0 already reflects that.
        for (next_segment_id, in_second) in [(5, (2, 4)), (20, (2, 4)), (5, (7, 11))] {
            let counters = VolumeCounters { next_segment_id, ..VolumeCounters::NO_VOLUME };
            let groups = vec![group([(1, 1), (7, 10)]), group([(1, 3), (7, 11)])];
            let keys = vec![Some(groups[0].clone()), Some(group([(1, 3), in_second]))];
            let stored = StoredLayout { counters, active_nodes: nodes([1, 2]), groups: keys };
            let layout = VolumeLayout { volume: VolumeId::new([1; 16]), segment_pages: 1, counters, groups };
            assert_eq!(infer_active_nodes(&stored, &layout), nodes([1, 7]));
        }
    }
}
