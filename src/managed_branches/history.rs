//! A branch's own past. Its process runs an archiver, and starts the moments that read that archive.

use super::ConnectToSocketFn;
use super::child::ChildProcess;
use super::list::OpeningPoint;
use super::manager::Manager;
use crate::backup::archiving::{self, ARCHIVER_SOCKET};
use crate::datadir::requests::{self, RequestConnection};
use crate::error::{Error, Result};
use redoubt_archive::{ArchiveRequest, Archiver, BranchOrigin, PointInTime, StopReason, Time};
use redoubt_client::Volume;
use redoubt_error::{PgError, PgResult};
use redoubt_page::Lsn;
use redoubt_session::{ArchiveControl, ArchiverStatistics, Instance};
use std::sync::Arc;

const NO_BACKUPS: &str = "a branch has no backups; its archive serves only its queries of the past";

/// Keeps a branch's archiver running. Dropping it also ends the branch's moments.
pub(crate) struct History {
    process: Arc<ChildProcess>,
    archiver: Archiver,
    manager: Option<Arc<Manager>>,
}

impl History {
    /// Starts to archive a branch's log. Once the branch is `opened`, its sessions can also read the past. A moment has
    /// no history. Nothing here waits for the disk.
    pub(crate) fn start(
        process: &Arc<ChildProcess>,
        opened: Option<OpeningPoint>,
        volume: &Volume,
        instance: &Arc<Instance>,
        connect: ConnectToSocketFn,
    ) -> Result<Option<Self>> {
        let (spec, data) = (&process.spec, process.spec.folder.data_dir());
        if spec.name.is_none() {
            return Ok(None);
        }
        let origin = BranchOrigin {
            directory: spec.folder.origin_dir(),
            lsn: volume.base_image_lsn().ok_or("the branch has no origin")?,
            opened: opened.map(|at| PointInTime { lsn: Lsn::new(at.lsn), time: Time(at.unix_time_us) }),
            disk_reserve_bytes: spec.disk_reserve_bytes,
        };
        instance.set_archiver(Box::new(NoBackups(volume.clone())));
        let settings = instance.settings();
        let archiver = archiving::spawn_archiver(volume, &data, Some(origin), move || settings.clone())?;
        if opened.is_none() {
            return Ok(Some(Self { process: process.clone(), archiver, manager: None }));
        }
        let asked = archiver.clone();
        requests::serve(&data, ARCHIVER_SOCKET, move |request: ArchiveRequest, call: RequestConnection| {
            call.respond(match request {
                ArchiveRequest::Flush => asked.submit_and_wait(request).map(Lsn::get).map_err(Error::from),
                _ => Err(NO_BACKUPS.into()),
            });
        })?;
        let manager = Arc::new(Manager::for_branch(&spec.folder, instance, connect)?);
        instance.set_branch_manager(manager.clone());
        Ok(Some(Self { process: process.clone(), archiver, manager: Some(manager) }))
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.manager.iter().for_each(|manager| manager.children.end_all());
        // Somebody may be waiting for this process, and the volume keeps the unarchived log for the next one. But that
        // log would grow if all of a branch's processes were brief.
        let is_kept = self.process.has_had_user() && !self.process.is_discarded();
        let must_archive = is_kept && self.archiver.progress().archived_up_to.lsn == Lsn::ZERO;
        self.archiver.stop(if must_archive { StopReason::ShutdownRequested } else { StopReason::Handover });
    }
}

/// What SQL sees in place of a branch's archiver. Without it, the errors would advise setting `archive_mode`.
struct NoBackups(Volume);

impl ArchiveControl for NoBackups {
    fn archive_now(&self, point: Option<&str>, _: &dyn Fn() -> PgResult<()>) -> PgResult<Lsn> {
        match point {
            Some(_) => Err(PgError::unsupported("a restore point on a branch")
                .hint("Note the time instead, and read it with FOR SYSTEM_TIME AS OF.")),
            None => Ok(self.0.vdl()),
        }
    }

    fn create_snapshot(&self, _: &str, _: Lsn) -> PgResult<()> {
        Err(PgError::unsupported("a snapshot of a branch"))
    }

    fn statistics(&self) -> ArchiverStatistics {
        ArchiverStatistics::default()
    }
}
