//! Health probes for load balancers. They contact no other member, so they respond even while other members hang.

use crate::instance::health::{InstanceStatus, Obstacle, Probe};
use redoubt_session::cluster::Role;

/// Checks that an instance can currently perform its role, and that this is the role that the probe asks for.
pub(super) fn answer(status: &InstanceStatus, probe: Probe) -> Result<(), Obstacle> {
    match (&status.writer, probe) {
        _ if status.is_closed => Err(Obstacle::Closed),
        (Some(writer), _) if writer.disk_full => Err(Obstacle::DiskFull),
        (Some(writer), _) if writer.tolerates.is_some_and(|left| left.writes < 0) => {
            Err(Obstacle::NoWriteQuorum)
        }
        _ if !status.can_read => Err(Obstacle::Unreadable),
        _ if !status.has_lease => Err(Obstacle::NoLease),
        (_, Probe::Primary) if status.role != Role::Writer => Err(Obstacle::OtherRole),
        (_, Probe::Replica { .. }) if status.role != Role::Reader => Err(Obstacle::OtherRole),
        (_, Probe::Replica { max_lag_ms }) if status.lag_us.div_ceil(1000) > max_lag_ms => {
            Err(Obstacle::Lagging)
        }
        _ => Ok(()),
    }
}
