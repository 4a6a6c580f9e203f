//! The probes of load balancers. They ask no other member, so they answer while those hang.

use crate::instance::health::{InstanceStatus, Obstacle, Probe};
use redoubt_session::cluster::Role;

/// Whether an instance can do the work of its role now, and has the role that is asked for.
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
