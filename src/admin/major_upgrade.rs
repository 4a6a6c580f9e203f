//! `redoubt upgrade-postgres`: upgrades a cluster in place to a later major version of PostgreSQL.
//!
//! The check runs the real upgrade on an in-memory copy of the catalogs. A running cluster is stopped only after that
//! has succeeded.

use super::maintenance::MaintenanceTarget;
use crate::backup::branch::{self, SourceClusterState};
use crate::backup::reservation::ReservationPurpose;
use crate::backup::{archiving, cloning, location, offline};
use crate::cluster::KeepAwakeGuard;
use crate::datadir::directory;
use crate::error::{Context, Error, Result};
use crate::instance::catalog_copy::{self, CatalogCopy};
use crate::instance::dry_run;
use crate::instance::server::open_engine;
use crate::progress;
use redoubt_archive::{ArchiveListingSource, ArchiveRequest, Location, PgLsn, StopReason};
use redoubt_client::Volume;
use redoubt_page::Lsn;
use redoubt_quic::MemberName;
use redoubt_session::Instance;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_version::PostgresVersion;
use std::path::Path;

/// The minimum for the estimate of how many compressed bytes a major upgrade writes to the catalogs.
const MIN_CATALOG_WRITE_BYTES: u64 = 4 << 20;

/// The result of an upgrade or of its check.
pub(crate) struct UpgradeOutcome {
    pub(crate) old_version: PostgresVersion,
    /// The problems that prevent the upgrade. If there are any, nothing was changed.
    pub(crate) blockers: Vec<String>,
    /// The LSN before the upgrade. Backtracking to it undoes the upgrade.
    pub(crate) undo_lsn: Option<Lsn>,
}

/// Upgrades the cluster in a directory, or only checks it. `overrides` are settings for the storage nodes.
pub(crate) fn run(
    place: &str,
    to: PostgresVersion,
    only_checks: bool,
    overrides: &[String],
) -> Result<UpgradeOutcome> {
    let dir = Path::new(place);
    let cluster = MaintenanceTarget::open(dir, overrides)?;
    if cluster.directory.is_standby() {
        return Err("a standby is upgraded by upgrading its primary".into());
    }
    if cluster
        .running_supervisor
        .as_ref()
        .is_some_and(|running| running.formats != super::upgrade::current_format_versions())
    {
        return Err("the cluster runs another release of Redoubt; restart it with this one first".into());
    }
    dry_run::check_files(dir, cluster.command_line_settings(), to)
        .context(format!("the cluster could not start as PostgreSQL {to}"))?;
    let _awake = KeepAwakeGuard::acquire(dir, None)?;
    let copy = match CatalogCopy::fetch(&cluster.directory.member_dir(MemberName::Writer))? {
        None if only_checks => Some(copy_catalogs_offline(&cluster)?),
        copy => copy,
    };
    if let Some(copy) = copy {
        let instance = Instance::new_offline(&copy.open_in_memory_engine()?);
        let outcome = try_upgrade(to, &copy.prepared_transactions, || Ok(instance.upgrade_catalogs(to)?))?;
        if only_checks || outcome.old_version == to || !outcome.blockers.is_empty() {
            return Ok(outcome);
        }
    }
    let is_archiving_off = cluster.settings.text(Parameter::ArchiveMode) == "off";
    let check_room =
        |is_archived| offline::check_disk_space(&cluster.directory, MIN_CATALOG_WRITE_BYTES, is_archived);
    let check = || check_room(!is_archiving_off && has_archive(place, false)?);
    let work = |stop: StopReason| {
        offline::with_volume(&cluster.directory, None, &cluster.settings, |volume| {
            let is_archived =
                !location::is_archive_abandoned(volume)? && has_archive(place, is_archiving_off)?;
            check_room(is_archived)?;
            directory::upgrade_version_file(dir)?;
            volume.attach_base_image(&cloning::base_image_opener(dir))?;
            if !is_archived {
                return upgrade(volume, to);
            }
            let archiver = archiving::resume_for_stopped_cluster(volume, dir)?;
            let before = archiver.submit_and_wait(ArchiveRequest::Flush)?;
            tracing::info!("upgrading from LSN {}", PgLsn(before));
            let outcome = upgrade(volume, to);
            archiver.stop_at_cli_exit(stop);
            Ok(UpgradeOutcome { undo_lsn: Some(before), ..outcome? })
        })
    };
    cluster.run_while_stopped(ReservationPurpose::Upgrade, check, work)
}

/// Returns whether the cluster still has an archive in which the upgrade can be recorded. An unreachable archive is an
/// error, because standbys may be following it.
fn has_archive(place: &str, is_archiving_off: bool) -> Result<bool> {
    let dir = Path::new(place);
    let Some(folder) = location::last_archive_folder(dir) else { return Ok(false) };
    if is_archiving_off && location::is_archive_deleted(dir, &Location::parse(&folder, dir)?) {
        tracing::warn!("the cluster's archive is gone, so no backtrack can undo the upgrade");
        return Ok(false);
    }
    let archive = archiving::open(place, ArchiveListingSource::FullListing);
    let archive =
        archive.context("the archive is needed until the cluster has run with archive_mode = off")?;
    Ok(archive.abandonment_reason().is_none())
}

fn copy_catalogs_offline(cluster: &MaintenanceTarget) -> Result<CatalogCopy> {
    let dir = cluster.directory.path();
    if cluster.running_supervisor.is_some() || cluster.directory.as_cluster_member().is_some() {
        return Err(Error::Unavailable(
            "no writer is running in this directory; run the check in the writer's directory".into(),
        ));
    }
    if directory::has_older_data_format(dir) {
        return Err(
            "reading this directory would convert it to the current format; start the server once first"
                .into(),
        );
    }
    offline::with_volume(&cluster.directory, None, &cluster.settings, |volume| {
        volume.attach_base_image(&cloning::base_image_opener(dir))?;
        let engine = open_engine(volume, &Settings::default())?;
        redoubt_catalog::postgres_version(&engine)?.ok_or("the cluster has no catalogs yet")?.make_current();
        CatalogCopy::export(&engine)
    })
}

fn upgrade(volume: &Volume, to: PostgresVersion) -> Result<UpgradeOutcome> {
    let outcome = upgrade_catalogs(volume, to)?;
    progress::mark_step("upgrade-committed");
    branch::open_and_record_branch(volume, SourceClusterState::SameVolume).map(|()| outcome)
}

fn upgrade_catalogs(volume: &Volume, to: PostgresVersion) -> Result<UpgradeOutcome> {
    let engine = open_engine(volume, &Settings::default())?;
    redoubt_catalog::bootstrap(&engine)?;
    try_upgrade(to, &catalog_copy::prepared_transactions(&engine), || {
        // First do what a normal start would do. Snapshots see a commit only once it is durable.
        let instance = Instance::new_offline(&engine);
        for step in [Instance::drop_orphaned_temporary_objects, Instance::migrate] {
            step(&instance)?;
            volume.wait_durable_blocking(engine.txns().last_commit_lsn())?;
        }
        progress::mark_step("upgrade-prepared");
        Ok(instance.upgrade_catalogs(to)?)
    })
}

/// Calls `change` to upgrade the catalogs, if an upgrade is needed and possible. `change` runs on a thread with a
/// session's stack size, because the stored object definitions were created in a session, so that size is known to be
/// enough for them.
fn try_upgrade(
    to: PostgresVersion,
    prepared: &[String],
    change: impl FnOnce() -> Result<Vec<String>> + Send,
) -> Result<UpgradeOutcome> {
    let old_version = PostgresVersion::current();
    let blockers = if old_version > to {
        return Err(format!(
            "the cluster is at PostgreSQL {old_version}; only a backtrack or a restore can downgrade it"
        )
        .into());
    } else if old_version == to {
        Vec::new()
    } else if prepared.is_empty() {
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(redoubt_wire::STACK_BYTES);
            let changed = thread.spawn_scoped(scope, change).map_err(Error::ThreadSpawn)?.join();
            changed.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?
    } else {
        prepared
            .iter()
            .map(|name| format!("prepared transaction \"{name}\": commit it or roll it back"))
            .collect()
    };
    Ok(UpgradeOutcome { old_version, blockers, undo_lsn: None })
}
