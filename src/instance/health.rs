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
    /// Computes how many more failures a protection group can survive. While a segment is being replaced, both the old
    /// and the new membership need a quorum, so the leaving and the joining segment together count as at most one.
    fn for_group(group: &GroupStatus, copies: i32) -> Self {
        let ready = group.segments.iter().filter(|segment| segment.ready);
        let (changing, mut counted): (Vec<&SegmentStatus>, Vec<_>) = ready.partition(|segment| {
            group
                .change
                .as_ref()
                .is_some_and(|change| [change.leaving, change.joining].contains(&segment.segment))
        });
        if let (Some(change), 2) = (&group.change, changing.len()) {
            counted.extend(changing.into_iter().filter(|segment| segment.segment == change.leaving));
        }
        let (all, full) =
            (counted.len() as i32, counted.iter().filter(|segment| segment.full).count() as i32);
        Self { writes: all - (copies / 2 + 1), data: (all - (copies - copies / 2)).min(full - 1) }
    }
}

impl WriterStatus {
    /// Fills in the fault tolerances. The writer takes seconds to notice a failed node, so the caller may pass nodes
    /// that it knows are `down`.
    pub(crate) fn with_fault_tolerance(mut self, down: &[u16]) -> Self {
        let copies = *self.copies.get_or_insert(CopyCount::Six.count()) as i32;
        for group in &mut self.groups {
            let mut known = group.clone();
            known.segments.retain(|segment| !down.contains(&segment.node));
            group.tolerates = Some(FaultTolerance::for_group(&known, copies));
        }
        let least = |a: FaultTolerance, b: FaultTolerance| FaultTolerance {
            writes: a.writes.min(b.writes),
            data: a.data.min(b.data),
        };
        self.tolerates = self.groups.iter().filter_map(|group| group.tolerates).reduce(least);
        self.copies_missing = self.tolerates.map_or(0, |left| ((copies - 1) / 2 - left.writes).max(0));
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
