//! Builds the clone of a branch or a moment. This runs in the clone's own process, because opening a volume sets the
//! PostgreSQL version of the whole process.

use super::ConnectToSocketFn;
use super::child::ChildProcess;
use super::folder::Folder;
use super::list::OriginSummary;
use crate::backup::archiving::{self, ARCHIVER_SOCKET, ENGINE_CLOCK_ZERO};
use crate::backup::cloning::{self, FetchMode};
use crate::backup::restore::RecoveryTarget;
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::requests::RequestConnection;
use crate::datadir::topology::DataDirectory;
use crate::datadir::{copies, settings};
use crate::error::{Context, Error, Result};
use crate::instance::storage::{RunningStorage, create_embedded_clone};
use crate::progress;
use redoubt_archive::{
    Archive, ArchiveError, ArchiveListingSource, ArchiveRequest, BaseImage, RestorePlan, RestoreTarget, Time,
};
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use redoubt_protocol::CopyCount;
use redoubt_session::Instance;
use redoubt_session::branches::{BranchPoint, InitScript};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How to build a clone.
#[derive(Serialize, Deserialize)]
pub(crate) struct BuildSpec {
    pub(super) source: OriginSource,
    pub(super) init: Option<InitSpec>,
    pub(super) is_reset: bool,
    /// Whether the process goes on to accept connections once the clone is built.
    pub(super) serves_clients: bool,
}

/// Where a new clone's origin comes from.
#[derive(Serialize, Deserialize)]
pub(super) enum OriginSource {
    /// The archive of the cluster in `parent`. For a moment, that may be a branch.
    Archive { parent: PathBuf, is_branch: bool, point: BranchPoint },
    /// The origin of an existing branch, which may be older than the archive's window.
    Branch { folder: Folder, origin: OriginSummary },
}

/// An init script, and the rights with which it runs.
#[derive(Serialize, Deserialize)]
pub(super) struct InitSpec {
    pub(super) script: InitScript,
    pub(super) owner: Oid,
    /// The parent's current roles.
    pub(super) roles: String,
}

impl BuildSpec {
    /// Creates the clone's data directory, and returns its open volume. The folder is not in use before its build has
    /// been reported, so this needs no staging.
    pub(crate) fn create_clone(
        &self,
        process: &ChildProcess,
        connect: ConnectToSocketFn,
    ) -> Result<(OriginSummary, RunningStorage)> {
        let (folder, start) = (&process.spec.folder, process.server_options());
        drop(directory::begin_initialization(&start.directory)?);
        let data = DataDirectory::for_start(&start.directory, ProcessMode::Embedded)?;
        // More copies on the same disk would protect against little.
        copies::record_copy_count(&data, Some(CopyCount::One))?;
        let (image, origin) = match &self.source {
            OriginSource::Archive { parent, is_branch, point } => {
                let (mut archive, plan) = plan_clone(parent, point, connect)?;
                archive.set_origin_directory(parent.join(cloning::BASE_IMAGE_DIR));
                create_origin(process, &archive, &plan.for_branch(), *is_branch)?
            }
            OriginSource::Branch { folder: old, origin } => {
                folder.share_hold_of(old)?;
                (BaseImage::duplicate(&old.origin_dir(), &folder.origin_dir())?, *origin)
            }
        };
        let settings = settings::load_settings(&start, true)?;
        let storage = create_embedded_clone(&start.directory, cloning::volume_parameters(&image), &settings)?;
        progress::mark_step("volume-made");
        // A branch archives its log from the first record on.
        archiving::pin_unarchived_log(&storage.volume, &settings)?;
        cloning::initialize_volume(&image, &storage.volume)?;
        directory::finish_initialization(&start.directory, ProcessMode::Embedded)?;
        Ok((origin, storage))
    }

    /// Removes what a clone must not inherit, and runs the init script.
    pub(crate) fn prepare(&self, instance: &Arc<Instance>) -> Result<()> {
        let init = self.init.as_ref();
        Ok(instance
            .prepare_branch(init.map(|init| &*init.roles), init.map(|init| (&init.script, init.owner)))?)
    }
}

/// Plans the way to a point. The writer is asked to archive its latest commits only if the point needs them.
fn plan_clone(
    parent: &Path,
    point: &BranchPoint,
    connect: ConnectToSocketFn,
) -> Result<(Archive, RestorePlan)> {
    let target = match point {
        BranchPoint::Present => RecoveryTarget::Log(RestoreTarget::Lsn(flush_archiver(parent, connect)?)),
        BranchPoint::Time(time_us) => {
            RecoveryTarget::Log(RestoreTarget::Time(Time(time_us.saturating_add(ENGINE_CLOCK_ZERO.0))))
        }
        BranchPoint::Lsn(lsn) => RecoveryTarget::Log(RestoreTarget::Lsn(*lsn)),
        BranchPoint::RestorePoint(name) => RecoveryTarget::Log(RestoreTarget::RestorePoint(name.clone())),
        BranchPoint::Snapshot(name) => RecoveryTarget::Snapshot(name.clone()),
    };
    let place = parent.to_str().ok_or("the path of the data directory is not UTF-8")?;
    let plan = || target.plan(place, ArchiveListingSource::SavedListing);
    let may_be_recent = matches!(point, BranchPoint::Time(_) | BranchPoint::Lsn(_));
    match plan() {
        Err(Error::Archive(ArchiveError::Unsatisfiable(_)) | Error::Rejected(_))
            if may_be_recent && flush_archiver(parent, connect).is_ok() =>
        {
            plan()
        }
        planned => planned,
    }
}

/// Makes the writer archive all its commits, and returns the LSN that they reach.
fn flush_archiver(parent: &Path, connect: ConnectToSocketFn) -> Result<Lsn> {
    let dir = parent.to_owned();
    let reconnect = move || connect(&dir, None, ARCHIVER_SOCKET);
    let stream = reconnect().map_err(|error| Error::connect_failed("writer", parent, error))?;
    let flushed = RequestConnection::with_reconnect(stream, reconnect).request(&ArchiveRequest::Flush, None);
    flushed.map(Lsn::new).context("could not archive the latest commits")
}

/// Creates an origin that reads the archive's objects on demand, or that links to them if they are few and on the same
/// disk.
fn create_origin(
    process: &ChildProcess,
    archive: &Archive,
    plan: &RestorePlan,
    is_branch_archive: bool,
) -> Result<(BaseImage, OriginSummary)> {
    let folder = &process.spec.folder;
    let can_link = folder.can_link_to(archive.location());
    // A branch's archive goes with the branch, and a hold could not be released then.
    let links_at_once = can_link && (is_branch_archive || archive.is_volume_small(plan));
    let mode = if links_at_once { FetchMode::LinkOrCopy } else { FetchMode::OnDemand };
    let image = cloning::create_origin(archive, plan, mode, &folder.data_dir())?;
    let mut origin = OriginSummary { lsn: image.lsn().get(), ..OriginSummary::default() };
    // A published index lets the archive keep only the objects that the clone needs. But a moment's hold on a remote
    // archive stays unconfirmed, so that it expires if this machine is lost.
    if let Some(hold) = image.retention_hold().filter(|_| can_link || process.spec.name.is_some()) {
        folder.write_hold(hold)?;
        let owner = format!("{} in {}", process.spec.label(), cloning::describe_place(&folder.0)?);
        image.publish_to_archive(&folder.origin_dir(), &owner)?;
        origin.held_bytes = archive.base_backup_bytes(plan);
    }
    Ok((image, origin))
}
