//! The volume under an instance's engine, which is read-only until the instance is promoted.

use super::state::InstanceState;
use crate::instance::group_commit::GroupCommit;
use redoubt_buffer::{
    AppendedRange, FilteredScanState, LogReservation, PageChange, PageVolume, WaitForPagesFn,
    report_volume_error, run_blocking, wrap_started_read,
};
use redoubt_client::{ReadOnlyVolume, Volume};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_page::{Lsn, Page, PageId};
use redoubt_session::Durability;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// A volume that is read-only while the instance is a reader, and delegates to the writable volume after promotion.
pub(super) struct ReaderVolume {
    pub(super) state: Arc<InstanceState>,
    pub(super) read_only_volume: Arc<ReadOnlyVolume>,
    pub(super) read_floor: AtomicU64,
}

impl ReaderVolume {
    fn writable_volume(&self) -> PgResult<&dyn PageVolume> {
        match self.state.writer_volume.get() {
            Some(volume) => Ok(volume),
            None => Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, "cannot write during recovery")),
        }
    }
}

impl PageVolume for ReaderVolume {
    fn read_page(&self, id: PageId, at: Lsn) -> PgResult<Page> {
        match self.state.writer_volume.get() {
            Some(volume) => PageVolume::read_page(volume, id, at),
            None => run_blocking(|| self.read_only_volume.read_page(id, at)).map_err(report_volume_error),
        }
    }

    fn start_read(self: Arc<Self>, ids: &[PageId], at: Lsn) -> WaitForPagesFn {
        match self.state.writer_volume.get() {
            Some(volume) => wrap_started_read(volume.start_read(ids, at)),
            None => wrap_started_read(self.read_only_volume.clone().start_read(ids, at)),
        }
    }

    fn read_filtered(&self, ids: &[PageId], at: Lsn, filtering: &FilteredScanState) -> Vec<Page> {
        match self.state.writer_volume.get() {
            Some(volume) => PageVolume::read_filtered(volume, ids, at, filtering),
            None => self.read_only_volume.read_filtered(ids, at, filtering).into_iter().flatten().collect(),
        }
    }

    fn reserve(&self, records: u32, bytes: u32) -> PgResult<LogReservation> {
        self.writable_volume()?.reserve(records, bytes)
    }

    fn try_reserve(&self, records: u32, bytes: u32) -> PgResult<Option<LogReservation>> {
        self.writable_volume()?.try_reserve(records, bytes)
    }

    fn request_write_admission(&self) -> Option<redoubt_client::ThrottleWait<'_>> {
        PageVolume::request_write_admission(self.state.writer_volume.get()?)
    }

    fn throttle_status(&self) -> Option<redoubt_client::ThrottleStatus> {
        self.state.writer_volume.get().map(Volume::throttle_status)
    }

    fn append(
        &self,
        budget: LogReservation,
        changes: &mut [PageChange],
        stamp: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        self.writable_volume().expect("only a writer gives budgets").append(budget, changes, stamp)
    }

    fn vdl(&self) -> Lsn {
        self.state.vdl()
    }

    fn wait_durable_blocking(&self, lsn: Lsn) -> PgResult<()> {
        self.writable_volume()?.wait_durable_blocking(lsn)
    }

    fn set_read_floor(&self, lsn: Lsn) {
        self.read_floor.store(lsn.get(), Ordering::Release);
        self.state.writer_volume.get().into_iter().for_each(|volume| volume.set_read_floor(lsn));
    }

    fn reserve_pages(&self, up_to: PageId) -> PgResult<()> {
        self.writable_volume()?.reserve_pages(up_to)
    }
}

/// The [`Durability`] of a cluster instance. On a writer, responses to clients wait until the log is durable, and are
/// sent only while the writer's lease is valid.
pub(super) struct LeaseCheckedDurability {
    pub(super) state: Arc<InstanceState>,
    pub(super) group_commit: OnceLock<GroupCommit>,
}

impl LeaseCheckedDurability {
    async fn wait_as_writer(&self, volume: &Volume, lsn: Lsn) -> PgResult<()> {
        if lsn > volume.vdl() {
            self.group_commit.get_or_init(|| GroupCommit::new(volume.clone())).wait(lsn).await?;
        }
        while !self.state.has_lease() {
            if self.state.restart_reason.borrow().is_some() {
                return Err(PgError::report(
                    Severity::Fatal,
                    code::ADMIN_SHUTDOWN,
                    "this writer's lease has expired",
                ));
            }
            tokio::time::sleep(self.state.heartbeat_interval() / 16).await;
        }
        Ok(())
    }
}

impl Durability for LeaseCheckedDurability {
    fn vdl(&self) -> Lsn {
        self.state.vdl()
    }

    fn request_flush(&self, lsn: Lsn) {
        self.state.writer_volume.get().into_iter().for_each(|volume| volume.send_up_to(lsn));
    }

    fn may_send_responses(&self) -> bool {
        self.state.writer_volume.get().is_none() || self.state.has_lease()
    }

    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(self.wait_as_writer(
            self.state.writer_volume.get().expect("a reader shows only what is durable"),
            lsn,
        ))
    }
}
