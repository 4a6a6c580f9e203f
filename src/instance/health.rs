//! An instance's health: how many more failures its volume can survive, and the status from which health probes are
//! answered.

use crate::instance::reports::{GroupStatus, SegmentStatus, WriterStatus};
use redoubt_client::{ReadOnlyVolume, Volume};
use redoubt_protocol::CopyCount;
use redoubt_session::Instance;
use redoubt_session::cluster::Role;
use serde::{Deserialize, Serialize};

/// How many more storage nodes may fail, in the worst case. A number is negative if too many have failed already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FaultTolerance {
    /// The number of additional storage nodes that may fail without stopping commits.
    pub(crate) writes: i32,
    /// The number of additional storage nodes that may be lost permanently without losing a commit. No commit is lost
    /// as long as a read quorum that includes a full segment survives.
    pub(crate) data: i32,
}

impl FaultTolerance {
    /// Computes how many more failures a protection group can survive. A segment that is still being filled counts for
    /// nothing, and a damaged one only for writes.
    fn for_group(group: &GroupStatus, copies: i32) -> Self {
        let can_acknowledge = |segment: &SegmentStatus| segment.ready && !segment.filling;
        let mut writable = settled_segments(group, can_acknowledge);
        // While a segment is being replaced, commits need a quorum of the new membership too.
        if let Some(change) = &group.change
            && !group.segments.iter().any(|one| one.segment == change.joining && can_acknowledge(one))
        {
            writable.retain(|segment| segment.segment != change.leaving);
        }
        let whole = settled_segments(group, SegmentStatus::has_all_data);
        let full_count = whole.iter().filter(|segment| segment.full).count() as i32;
        Self {
            writes: writable.len() as i32 - (copies / 2 + 1),
            data: (whole.len() as i32 - (copies - copies / 2)).min(full_count - 1),
        }
    }
}

impl SegmentStatus {
    fn has_all_data(&self) -> bool {
        self.ready && !self.filling && !self.damaged
    }
}

/// Returns a group's segments that meet a condition. A segment that is replacing another is left out, because the two
/// count as one.
fn settled_segments(group: &GroupStatus, counts: impl Fn(&SegmentStatus) -> bool) -> Vec<&SegmentStatus> {
    let joining = group.change.as_ref().map(|change| change.joining);
    group.segments.iter().filter(|segment| Some(segment.segment) != joining && counts(segment)).collect()
}

impl WriterStatus {
    /// Fills in the fault tolerances. The writer takes seconds to notice a failed node, so the caller may pass nodes
    /// that it knows are `down`.
    pub(crate) fn with_fault_tolerance(mut self, down: &[u16]) -> Self {
        let copies = *self.copies.get_or_insert(CopyCount::Six.count()) as i32;
        self.copies_missing = 0;
        for group in &mut self.groups {
            let mut known = group.clone();
            known.segments.retain(|segment| !down.contains(&segment.node));
            group.tolerates = Some(FaultTolerance::for_group(&known, copies));
            let whole_count = settled_segments(&known, SegmentStatus::has_all_data).len() as i32;
            self.copies_missing = self.copies_missing.max(copies - whole_count);
        }
        let least = |a: FaultTolerance, b: FaultTolerance| FaultTolerance {
            writes: a.writes.min(b.writes),
            data: a.data.min(b.data),
        };
        self.tolerates = self.groups.iter().filter_map(|group| group.tolerates).reduce(least);
        self
    }
}

/// A load balancer's health probe.
#[derive(Clone, Copy)]
pub(crate) enum HealthProbe {
    Ready,
    Primary,
    Replica { max_lag_ms: u64 },
}

/// An instance's own status, from which probes are answered.
pub(crate) struct InstanceStatus {
    pub(crate) role: Role,
    pub(crate) lag_us: u64,
    /// The writer's status, as in `redoubt ctl status`.
    pub(crate) writer: Option<WriterStatus>,
    pub(crate) is_volume_closed: bool,
    pub(crate) can_read: bool,
    pub(crate) has_lease: bool,
}

impl InstanceStatus {
    /// Collects the instance's status. May block.
    pub(crate) fn collect(
        instance: &Instance,
        written: Option<&Volume>,
        read: Option<&ReadOnlyVolume>,
    ) -> Self {
        let own = instance.cluster().map(|cluster| cluster.status().local_member);
        let (role, lag_us) = own.map_or((Role::Writer, 0), |own| (own.role, own.lag_us));
        Self {
            role,
            lag_us,
            writer: written.map(|volume| WriterStatus::collect(volume, &[], 0, None)),
            is_volume_closed: written.is_some_and(|volume| volume.terminal_error().is_some()),
            can_read: written.is_some() || read.is_none_or(ReadOnlyVolume::is_readable),
            has_lease: instance.may_respond_to_clients(),
        }
    }
}

/// Why a probe fails.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum ProbeFailure {
    #[error("the volume is closed")]
    VolumeClosed,
    #[error("the disk is full")]
    DiskFull,
    #[error("no write quorum")]
    NoWriteQuorum,
    #[error("no storage node to read from")]
    NoReadableNode,
    #[error("no lease")]
    NoLease,
    #[error("it has another role")]
    WrongRole,
    #[error("it is too far behind")]
    Lagging,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_counts_as_a_copy_only_if_it_has_the_data() {
        // One letter for each node: up, filling, damaged or away. The odd nodes have the full segments.
        for (states, writes, data, missing) in [
            ("uuuuuu", 2, 2, 0),
            ("uufffu", -1, 0, 3),
            ("duuuuu", 2, 1, 1),
            ("dudufa", 0, -1, 4),
            ("ufuuuu", 1, 2, 1),
        ] {
            let segment = |(node, state): (u16, char)| SegmentStatus {
                node,
                ready: state != 'a',
                filling: state == 'f',
                damaged: state == 'd',
                full: node % 2 == 1,
                ..SegmentStatus::default()
            };
            let segments = (1..).zip(states.chars()).map(segment).collect();
            let groups = vec![GroupStatus { segments, ..GroupStatus::default() }];
            let status = WriterStatus { groups, ..WriterStatus::default() }.with_fault_tolerance(&[]);
            let expected = (Some(FaultTolerance { writes, data }), missing);
            assert_eq!((status.tolerates, status.copies_missing), expected, "{states}");
        }
    }
}
