//! Begins and completes the requests to the archiver.

use super::ArchiveSession;
use crate::archiver::{ArchiveRequest, PendingRequest, RequestStage};
use crate::error::Result;
use crate::name::ObjectKind;
use crate::point_in_time::PgLsn;
use crate::retention::ArchiveLimits;

impl ArchiveSession<'_> {
    /// Starts the base backup that a request or an empty archive needs. A running full backup does not satisfy a later
    /// request for one, because it may have read pages that have since been repaired.
    pub(super) fn begin_needed_backup(
        &mut self,
        requests: &mut [PendingRequest],
        limits: &ArchiveLimits,
    ) -> Result<()> {
        let wants_full = |one: &PendingRequest| matches!(one.request, ArchiveRequest::FullBase);
        let has_full_begun = self.backup.as_ref().is_some_and(|copying| copying.name.parent_backup.is_none());
        if self.restore_window_start.is_none() || requests.iter().any(wants_full) {
            self.begin_full_backup()?;
        } else if requests.iter().any(|one| one.request.is_base_backup()) {
            self.begin_base_backup(limits)?;
        }
        for one in requests {
            if !(has_full_begun && wants_full(one)) {
                one.stage = RequestStage::Begun;
            } else if one.stage == RequestStage::New {
                tracing::info!("the requested full base backup will follow the one in progress");
                one.stage = RequestStage::BehindEarlierBackup;
            }
        }
        Ok(())
    }

    /// Responds to the pending requests that can be completed. No response is sent until the archive has a base backup
    /// to restore from.
    pub(super) fn complete_requests(&mut self, requests: &mut Vec<PendingRequest>) -> Result<()> {
        let is_copying = self.backup.is_some();
        let is_due = |one: &PendingRequest| {
            one.stage == RequestStage::Begun && !(is_copying && one.request.is_base_backup())
        };
        if self.restore_window_start.is_some() && requests.iter().any(is_due) {
            self.worker.follower.wait_until_all_durable()?;
            self.flush()?;
            self.publish_status();
        }
        while let (Some(at), Some(_)) = (requests.iter().position(is_due), self.restore_window_start) {
            if let ArchiveRequest::Point(point) = &requests[at].request {
                self.folder.put(self.new_object_name(ObjectKind::RestorePoint), point.as_bytes())?;
                tracing::info!("restore point \"{point}\" created at {}", PgLsn(self.archived_end.lsn));
            }
            if matches!(requests[at].request, ArchiveRequest::Claim) {
                self.folder.update_owner(|owner| owner.record.folder_switch_reason = None)?;
            }
            if matches!(requests[at].request, ArchiveRequest::Renew) {
                self.rearchive_files_and_pages()?;
            }
            let _cancelled = requests.remove(at).response.send(Ok(self.archived_end.lsn));
        }
        Ok(())
    }
}
