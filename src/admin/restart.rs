//! `redoubt restart`: applies the settings that need a restart, by the steps of an upgrade.

use super::process_control;
use super::status::{Status, TopologyKind};
use super::upgrade::{self, UpgradeEvent, UpgradeReport};
use crate::datadir::last_start::LastStart;
use crate::datadir::supervisor_socket::PRESERVED_SETTINGS;
use crate::error::Result;
use redoubt_session::settings::Parameter;
use std::path::Path;

/// Restarts all members one at a time, and keeps the sessions. Refuses if a changed setting would not take effect.
pub(crate) fn run(dir: &Path, on_event: &dyn Fn(UpgradeEvent<'_>) -> Result<()>) -> Result<UpgradeReport> {
    let status = Status::query_dir(dir)?;
    let pending = status.settings_pending_restart(dir);
    let mut needing_stop = settings_needing_stop(&status, &pending);
    needing_stop.extend(has_new_router_port(dir, &status).then_some("port"));
    if !needing_stop.is_empty() {
        let names = needing_stop.join(", ");
        return Err(format!("a restart cannot change {names}; stop the server, and start it again").into());
    }
    if status.mode != TopologyKind::Standby && !upgrade::runs_this_release(dir)? {
        return Err("the cluster runs another release; use redoubt ctl upgrade".into());
    }
    upgrade::run(dir, on_event)
}

/// Whether the files give another port than the router listens on. No instance reports that as pending, because the
/// router gives each its port.
fn has_new_router_port(dir: &Path, status: &Status) -> bool {
    let Some(instances) = status.instances.as_ref().filter(|instances| !instances.is_empty()) else {
        return false;
    };
    if LastStart::read(dir).is_none_or(|last| last.has_option("port")) {
        return false;
    }
    let Ok(Some(settings)) = process_control::load_settings(dir, status) else { return false };
    !instances.iter().any(|instance| {
        let place = if status.mode == TopologyKind::Machine { 1 } else { instance.id };
        i64::from(instance.port) == settings.int(Parameter::Port) + 1 + i64::from(place)
    })
}

/// Returns those of the `pending` settings that change only when all processes of a directory stop.
pub(crate) fn settings_needing_stop(status: &Status, pending: &[String]) -> Vec<&'static str> {
    let fixed: &[Parameter] = match &status.instances {
        None => &[],
        // These decide whether there is a router.
        Some(instances) if instances.is_empty() => &[Parameter::MaxReaders, Parameter::PauseAfter],
        Some(_) => &PRESERVED_SETTINGS,
    };
    let names = fixed.iter().map(|parameter| parameter.definition().name);
    names.filter(|name| pending.iter().any(|changed| changed == name)).collect()
}
