//! Implements the buffer pool's [`PageVolume`] interface for a volume on storage nodes.

use std::sync::Arc;

use redoubt_client::{FilteredScanState, InFlightRead, ThrottleStatus, ThrottleWait, Volume, VolumeError};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::{Lsn, Page, PageId};

use crate::blocking::run_blocking;
use crate::volume::{AppendedRange, LogReservation, PageChange, PageVolume, WaitForPagesFn};

impl PageVolume for Volume {
    fn read_page(&self, id: PageId, at: Lsn) -> PgResult<Page> {
        run_blocking(|| Volume::read_page(self, id, at)).map_err(to_pg_error)
    }

    fn start_read(self: Arc<Self>, ids: &[PageId], at: Lsn) -> WaitForPagesFn {
        wrap_started_read(Volume::start_read(&self, ids, at))
    }

    fn read_filtered(&self, ids: &[PageId], at: Lsn, filtering: &FilteredScanState) -> Vec<Page> {
        Volume::read_filtered(self, ids, at, filtering).into_iter().flatten().collect()
    }

    fn reserve(&self, max_records: u32, max_bytes: u32) -> PgResult<LogReservation> {
        loop {
            match without_memory_accounting(|| self.reserve_unless_stalled(max_records, max_bytes))
                .map_err(to_pg_error)?
            {
                None => redoubt_interrupts::check()?,
                reservation => return Ok(LogReservation { max_records, max_bytes, reservation }),
            }
        }
    }

    fn try_reserve(&self, max_records: u32, max_bytes: u32) -> PgResult<Option<LogReservation>> {
        let reservation = Volume::try_reserve(self, max_records, max_bytes).map_err(to_pg_error)?;
        Ok(reservation.map(|reservation| LogReservation {
            max_records,
            max_bytes,
            reservation: Some(reservation),
        }))
    }

    fn request_write_admission(&self) -> Option<ThrottleWait<'_>> {
        without_memory_accounting(|| Volume::request_admission(self))
    }

    fn throttle_status(&self) -> Option<ThrottleStatus> {
        Some(Volume::throttle_status(self))
    }

    fn append(
        &self,
        budget: LogReservation,
        changes: &mut [PageChange],
        stamp: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        let reservation = budget.reservation.expect("the budget was reserved from this volume");
        let appended = without_memory_accounting(|| Volume::append(self, reservation, changes, stamp));
        AppendedRange { first_lsn: appended.first_lsn, consistency_point: appended.cpl }
    }

    fn vdl(&self) -> Lsn {
        Volume::vdl(self)
    }

    fn wait_durable_blocking(&self, lsn: Lsn) -> PgResult<()> {
        Volume::wait_durable_blocking(self, lsn).map_err(to_pg_error)
    }

    fn set_read_floor(&self, lsn: Lsn) {
        without_memory_accounting(|| Volume::set_read_floor(self, lsn));
    }

    fn reserve_pages(&self, up_to: PageId) -> PgResult<()> {
        Volume::ensure_groups_for_pages(self, up_to).map_err(to_pg_error)
    }
}

/// Wraps a started read from storage nodes, converting its errors to SQL errors.
pub fn wrap_started_read(read: impl InFlightRead + 'static) -> WaitForPagesFn {
    Box::new(|| read().into_iter().map(|page| page.map_err(to_pg_error)).collect())
}

/// Converts a volume error to the SQL error sent to the client. On a fenced or failed writer the error is fatal and
/// closes the connection, because the outcome of that writer's commits is unknown and the error must not look like an
/// abort.
pub fn to_pg_error(error: VolumeError) -> PgError {
    let (severity, state) = match &error {
        VolumeError::Fenced { .. } => (Severity::Fatal, code::ADMIN_SHUTDOWN),
        VolumeError::Unavailable(_) => (Severity::Fatal, code::CANNOT_CONNECT_NOW),
        VolumeError::Corrupt { .. } | VolumeError::BaseImageDamaged(_) => {
            (Severity::Error, code::DATA_CORRUPTED)
        }
        VolumeError::ReadPointTooOld { .. } => (Severity::Error, code::SNAPSHOT_TOO_OLD),
        VolumeError::DiskFullInDoubt => (Severity::Fatal, code::DISK_FULL),
        VolumeError::DiskFull | VolumeError::OutOfSpace | VolumeError::ZoneTooSmall(_) => {
            (Severity::Error, code::DISK_FULL)
        }
        VolumeError::Metadata(_) | VolumeError::DamagedOrUnavailable { .. } => {
            (Severity::Error, code::IO_ERROR)
        }
    };
    let report = PgError::report(severity, state, error.to_string());
    match error {
        VolumeError::DiskFull | VolumeError::DiskFullInDoubt => {
            report.hint("Free disk space on the storage nodes. Writes resume without a restart.")
        }
        _ => report,
    }
}
