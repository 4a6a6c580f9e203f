//! The last step of every command that creates or rewinds a volume. It opens the volume as a server start would, and
//! marks replication slots and subscriptions to show that the history has branched (`docs/decisions/0066-branches.md`).

use crate::error::{Context, Result};
use crate::instance::server::open_engine;
use crate::instance::{dry_run, history};
use redoubt_access::Engine;
use redoubt_archive::{Archive, ObjectKind};
use redoubt_buffer::ControlRegister;
use redoubt_client::Volume;
use redoubt_page::Lsn;
use redoubt_session::Instance;
use redoubt_session::settings::Settings;
use redoubt_version::PostgresVersion;
use std::path::Path;
use std::sync::Arc;

/// The state of the cluster that a volume was copied from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceClusterState {
    /// The volume is the original, not a restored or cloned copy. If it was backtracked, its control page already
    /// records that.
    SameVolume,
    /// The source cluster was shut down cleanly at this LSN, and the new volume replaces it.
    Replaced(Lsn),
    /// The source cluster was shut down cleanly at this LSN, but may be started again.
    Stopped(Lsn),
    MayHaveAdvanced,
}

impl SourceClusterState {
    pub(crate) fn from_archive_at(archive: &Archive, lsn: Lsn) -> Self {
        let last = archive.catalog.names_of_kind(ObjectKind::Log).next_back();
        let stop = last.filter(|last| last.is_last_before_shutdown() && last.upto_lsn == lsn);
        let has_ended = archive.abandonment_reason().is_none()
            && archive.lost_log_end().is_none()
            && stop.zip(archive.owner_epoch()).is_some_and(|(stop, owner)| owner <= stop.epoch);
        if has_ended { Self::Stopped(lsn) } else { Self::MayHaveAdvanced }
    }
}

/// Opens a new or rewound volume as a server start would, and records that its history has branched. Every page must be
/// in the volume or, for a clone, in its base image. This process switches to the volume's PostgreSQL version.
pub(crate) fn open_and_record_branch(volume: &Volume, source: SourceClusterState) -> Result<()> {
    let open = || -> Result<()> {
        // An engine reads pages as of the VDL. Its records would not apply to a page that has later records.
        wait_until_all_records_durable(volume)?;
        let engine = open_engine(volume, &Settings::default())?;
        redoubt_catalog::bootstrap(&engine)?;
        wait_until_all_records_durable(volume)?;
        let instance = Instance::new_offline(&engine);
        instance.check_login_catalogs_readable()?;
        match source {
            SourceClusterState::SameVolume => {}
            SourceClusterState::Replaced(lsn) => engine.txns().mark_slots_source_stopped(lsn)?,
            SourceClusterState::Stopped(lsn) => {
                engine.txns().mark_slots_source_stopped(lsn)?;
                instance.suspend_subscriptions()?;
            }
            SourceClusterState::MayHaveAdvanced => record_new_timeline(&engine)?,
        }
        if matches!(source, SourceClusterState::Stopped(_))
            || engine.space().control_register_value(ControlRegister::NewTimelineFlag) != 0
        {
            for slot in engine.txns().replication_slots() {
                tracing::warn!(
                    "replication slot \"{}\" will reject clients that may have received later commits",
                    slot.definition.name
                );
            }
            for name in instance.subscription_names()? {
                tracing::warn!(
                    "subscription \"{name}\" is suspended; the server's log will explain how to resume it"
                );
            }
        }
        wait_until_all_records_durable(volume)
    };
    open().context("could not open the resulting volume")
}

/// Records that the volume's source may have later commits, for [`mark_replication_slots_if_branched`].
pub(crate) fn record_new_timeline(engine: &Engine) -> Result<()> {
    Ok(engine.space().set_register(ControlRegister::NewTimelineFlag, 1)?)
}

/// If this is the first writer since the volume was restored, cloned or rewound, marks the replication slots as
/// branched and suspends the subscriptions. Must be called before anything is replicated.
pub(crate) fn mark_replication_slots_if_branched(engine: &Arc<Engine>, instance: &Instance) -> Result<()> {
    if engine.space().control_register_value(ControlRegister::NewTimelineFlag) != 0 {
        engine.txns().mark_slots_branched()?;
        instance.suspend_subscriptions()?;
        history::record_first_start_on_branch(engine);
        engine.space().set_register(ControlRegister::NewTimelineFlag, 0)?;
    }
    Ok(())
}

/// Checks the configuration files of the finished data directory. Call it after [`open_and_record_branch`]. The
/// directory is kept on failure, because the files can be fixed by hand.
pub(crate) fn check_config_files(dir: &Path) -> Result<()> {
    let checked = dry_run::check_files(dir, &[], PostgresVersion::current())
        .context("the data is in place, but the server cannot start until this is corrected");
    // Files that access rules refer to are never archived. The user has to copy them in after every such restore.
    let refers_to_files = |name: &&str| {
        let text = std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        let mut rules = text.lines().filter_map(|line| line.split('#').next());
        rules.any(|rule| rule.contains('@') || rule.trim_start().starts_with("include"))
    };
    match checked {
        Err(error) if ["pg_hba.conf", "pg_ident.conf"].iter().any(refers_to_files) => {
            tracing::warn!("{error}");
            Ok(())
        }
        checked => checked,
    }
}

pub(crate) fn wait_until_all_records_durable(volume: &Volume) -> Result<()> {
    let status = volume.status();
    if status.unacked_bytes > 0 {
        volume.wait_durable_blocking(Lsn::new(status.next_lsn.get() - 1))?;
    }
    Ok(())
}
