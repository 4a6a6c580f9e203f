//! Re-executes the supervisor from a new binary. Its members keep running, and remain its children.

use super::child::SavedChild;
use super::{SupervisedMember, Supervisor};
use crate::backup::reservation::VolumeReservation;
use crate::cluster::RouterHandoverState;
use crate::cluster::restart::HandoverFiles;
use crate::datadir::options::ServerOptions;
use crate::datadir::settings;
use crate::datadir::supervisor_socket::PRESERVED_SETTINGS;
use crate::error::Result;
use crate::launch::supervisor_requests::SupervisorSocket;
use redoubt_session::settings::{Parameter, SettingSource, Settings};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// The supervisor's state, which is passed across `exec` when it upgrades itself. Its format is part of the instance
/// protocol.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedSupervisor {
    running: Vec<(SupervisedMember, SavedChild)>,
    due: Vec<SupervisedMember>,
    settings: Vec<(String, String)>,
    pub(super) reservation: Option<VolumeReservation>,
    pub(super) router: Option<RouterHandoverState>,
}

impl SavedSupervisor {
    pub(super) fn load_settings(&self, start: &ServerOptions) -> Result<Settings> {
        let mut settings = settings::load_settings(start, true)?;
        for (name, value) in &self.settings {
            settings.set_base_value(name, value, SettingSource::CommandLine)?;
        }
        Ok(settings)
    }
}

impl Supervisor<'_> {
    /// Re-executes the supervisor if an upgrade was requested and its router is ready to hand over its connections.
    pub(super) fn upgrade_when_due(&mut self) -> Result<()> {
        let is_asked = self.was_writer_ready && SupervisorSocket::take_upgrade_request();
        let (router, mut files) = match &mut self.router {
            Some(router) => {
                if is_asked {
                    router.begin_handover(Duration::from_millis(
                        self.settings.int(Parameter::SwitchoverWait) as u64,
                    ));
                }
                let Some((handover, files)) = router.take_handover_state().transpose()? else {
                    return Ok(());
                };
                (Some(handover), files)
            }
            None if is_asked => (None, HandoverFiles::default()),
            None => return Ok(()),
        };
        let kept = SavedSupervisor {
            running: self
                .running_members
                .iter_mut()
                .map(|(member, child)| (*member, child.save_for_handover(&mut files)))
                .collect(),
            due: self.pending_starts.iter().map(|(member, _)| *member).collect(),
            settings: PRESERVED_SETTINGS
                .map(|kept| (kept.definition().name.into(), self.settings.pg_settings_values(kept).0))
                .into(),
            reservation: self.reservation.clone(),
            router,
        };
        tracing::info!("restarting the supervisor");
        files.re_exec(&kept)
    }

    pub(super) fn restore_saved_state(
        &mut self,
        kept: SavedSupervisor,
        files: &mut HandoverFiles,
    ) -> Result<()> {
        for (member, child) in kept.running {
            self.running_members.push((member, child.adopt(files)?));
        }
        self.pending_starts = kept.due.into_iter().map(|member| (member, Instant::now())).collect();
        self.was_writer_ready = true;
        Ok(())
    }
}
