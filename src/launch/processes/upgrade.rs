//! Re-executes the supervisor from a new binary. Its members keep running, and remain its children.

use super::child::KeptChild;
use super::{Members, Owned};
use crate::backup::reservation::Reservation;
use crate::cluster::Handover;
use crate::cluster::restart::Files;
use crate::datadir::options::Start;
use crate::datadir::settings;
use crate::error::Result;
use crate::launch::owner::Owner;
use redoubt_session::settings::{Parameter, Settings, Source};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// The settings that the running instances depend on. They keep their values across the upgrade, whatever the files now
/// contain.
const KEPT_SETTINGS: [Parameter; 9] = [
    Parameter::ConsoleAddress,
    Parameter::DataApiPort,
    Parameter::ListenAddresses,
    Parameter::MaxReaders,
    Parameter::PauseAfter,
    Parameter::Port,
    Parameter::UnixSocketDirectories,
    Parameter::WriterConsolePort,
    Parameter::WriterLease,
];

/// The supervisor state that is passed across `exec`. It is part of the instance protocol.
#[derive(Serialize, Deserialize)]
pub(super) struct Kept {
    running: Vec<(Owned, KeptChild)>,
    due: Vec<Owned>,
    settings: Vec<(String, String)>,
    pub(super) reservation: Option<Reservation>,
    pub(super) router: Option<Handover>,
}

impl Kept {
    pub(super) fn settings(&self, start: &Start) -> Result<Settings> {
        let mut settings = settings::load_settings(start, true)?;
        for (name, value) in &self.settings {
            settings.set_base(name, value, Source::CommandLine)?;
        }
        Ok(settings)
    }
}

impl Members<'_> {
    /// Re-executes this process if an upgrade was requested and its router is ready.
    pub(super) fn upgrade_when_due(&mut self) -> Result<()> {
        let is_asked = self.was_ready && Owner::take_upgrade();
        let (router, mut files) = match &mut self.router {
            Some(router) => {
                if is_asked {
                    router.begin_handover(Duration::from_millis(
                        self.settings.int(Parameter::SwitchoverWait) as u64,
                    ));
                }
                let Some((handover, files)) = router.take_handover().transpose()? else { return Ok(()) };
                (Some(handover), files)
            }
            None if is_asked => (None, Files::default()),
            None => return Ok(()),
        };
        let kept = Kept {
            running: self
                .running
                .iter_mut()
                .map(|(member, child)| (*member, child.keep(&mut files)))
                .collect(),
            due: self.due.iter().map(|(member, _)| *member).collect(),
            settings: KEPT_SETTINGS
                .map(|kept| (kept.definition().name.into(), self.settings.row(kept).0))
                .into(),
            reservation: self.reservation.clone(),
            router,
        };
        tracing::info!("the supervisor starts again");
        files.start_again(&kept)
    }

    pub(super) fn adopt(&mut self, kept: Kept, files: &mut Files) -> Result<()> {
        for (member, child) in kept.running {
            self.running.push((member, child.adopt(files)?));
        }
        self.due = kept.due.into_iter().map(|member| (member, Instant::now())).collect();
        self.was_ready = true;
        Ok(())
    }
}
