//! Problems of the writer's archiver.

use super::{DiagnosisBuilder, MAX_ARCHIVE_LAG_S, format_command};
use crate::instance::reports::ArchiverStatus;

impl DiagnosisBuilder {
    pub(super) fn check_archive(&mut self, archiver: &ArchiverStatus, timeout_s: u64) {
        let lag_s = archiver.lag_ms / 1000;
        match &archiver.error {
            Some(error) => self.add_degraded(
                format!("archiving fails: {error}"),
                "make that location writable, or correct redoubt.archive_location and restart",
            ),
            None if lag_s > MAX_ARCHIVE_LAG_S + timeout_s => self.add_degraded(
                format!("the archive is {lag_s} s behind"),
                "check that its store answers, and is fast enough",
            ),
            None => {}
        }
        if archiver.retention_cut {
            self.warn(
                "the restore window is shorter than redoubt.archive_retention, because the archive lacked space",
                "raise or remove redoubt.archive_size, free space on the archive's disk, or shorten the retention",
            );
        }
        for warning in &archiver.warnings {
            self.add_degraded(
                warning,
                format!(
                    "fix that, then test the archive with: {}",
                    format_command("ctl backup drill", &self.dir)
                ),
            );
        }
    }
}
