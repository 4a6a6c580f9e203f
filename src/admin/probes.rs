//! Health probes for load balancers. They contact no other member, so they respond even while other members hang.

use crate::instance::health::{HealthProbe, InstanceStatus, ProbeFailure};
use redoubt_session::cluster::Role;

/// Evaluates a health probe: checks that the instance can currently perform its role, and that it has the role that the
/// probe asks for.
pub(super) fn evaluate_probe(status: &InstanceStatus, probe: HealthProbe) -> Result<(), ProbeFailure> {
    match (&status.writer, probe) {
        _ if status.is_volume_closed => Err(ProbeFailure::VolumeClosed),
        (Some(writer), _) if writer.disk_full => Err(ProbeFailure::DiskFull),
        (Some(writer), _) if writer.tolerates.is_some_and(|left| left.writes < 0) => {
            Err(ProbeFailure::NoWriteQuorum)
        }
        _ if !status.can_read => Err(ProbeFailure::NoReadableNode),
        _ if !status.has_lease => Err(ProbeFailure::NoLease),
        (_, HealthProbe::Primary) if status.role != Role::Writer => Err(ProbeFailure::WrongRole),
        (_, HealthProbe::Replica { .. }) if status.role != Role::Reader => Err(ProbeFailure::WrongRole),
        (_, HealthProbe::Replica { max_lag_ms }) if status.lag_us.div_ceil(1000) > max_lag_ms => {
            Err(ProbeFailure::Lagging)
        }
        _ => Ok(()),
    }
}
