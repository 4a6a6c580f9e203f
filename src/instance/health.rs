//! What an instance can vouch for: how many more failures its volume survives, and the answers to probes.

use crate::instance::reports::{GroupStatus, SegmentStatus, WriterStatus};
use redoubt_client::{ReadOnlyVolume, Volume};
use redoubt_session::Instance;
use serde::{Deserialize, Serialize};

const WRITE_QUORUM: i32 = 4;
const READ_QUORUM: i32 = 3;

/// How many more storage nodes may fail, whichever they are. Negative when too many have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tolerance {
    /// With commits going on.
    pub(crate) writes: i32,
    /// For good, without the loss of a commit. That takes a read quorum with a full segment in it.
    pub(crate) data: i32,
}

impl Tolerance {
    /// During a replacement both memberships need their quorum, so its two segments count as one at best.
    fn of(group: &GroupStatus) -> Self {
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
        Self { writes: all - WRITE_QUORUM, data: (all - READ_QUORUM).min(full - 1) }
    }

    pub(crate) fn of_volume(volume: &Volume) -> Option<Self> {
        WriterStatus::of(volume, &[], 0, None).tolerates
    }
}

impl WriterStatus {
    /// Works the tolerances out. The writer takes seconds to miss a node, so the caller may know of some that are `down`.
    pub(crate) fn assessed(mut self, down: &[u16]) -> Self {
        for group in &mut self.groups {
            let mut known = group.clone();
            known.segments.retain(|segment| !down.contains(&segment.node));
            group.tolerates = Some(Tolerance::of(&known));
        }
        let least = |a: Tolerance, b: Tolerance| Tolerance {
            writes: a.writes.min(b.writes),
            data: a.data.min(b.data),
        };
        self.tolerates = self.groups.iter().filter_map(|group| group.tolerates).reduce(least);
        self
    }
}

/// Why an instance cannot do the work of its role now. May block.
pub(crate) fn obstacle(
    instance: &Instance,
    written: Option<&Volume>,
    read: Option<&ReadOnlyVolume>,
) -> Option<&'static str> {
    match written {
        Some(volume) if volume.ended().is_some() => Some("the volume is closed"),
        Some(volume) if Tolerance::of_volume(volume).is_some_and(|left| left.writes < 0) => {
            Some("no write quorum")
        }
        None if read.is_some_and(|volume| !volume.is_readable()) => Some("no storage node to read from"),
        _ => (!instance.may_answer()).then_some("no lease"),
    }
}
