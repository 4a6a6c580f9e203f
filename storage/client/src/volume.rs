//! The writer's handle to a volume, as used by the engine.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use redoubt_page::{Lsn, Op, OpsBuf, PAGE_BYTES, Page, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{Address, ChangeStatus, CopyCount, NodeId, SegmentView};

use crate::budget_pool::ReservedBudget;
use crate::core::VolumeCore;
use crate::error::VolumeError;
use crate::follower::LogFollower;
use crate::ranges::{self, FilteredScanState};
use crate::reads::PageSource;
use crate::staging::StagedMtr;
use crate::throttle::{count_appended_bytes, must_wait_for_throttle};

pub use redoubt_protocol::AppendedMtr;

/// The log counts as stalled if nothing has become durable for this long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_millis(80);

/// A record of a mini-transaction that has no LSN yet: the page, the page version that it applies to, and the changes.
#[derive(Debug, Default)]
pub struct PendingRecord {
    /// The page that the record changes.
    pub page: PageId,
    /// The LSN of the page before this record.
    pub prev_page_lsn: Lsn,
    /// The page operations. There is at least one.
    pub ops: OpsBuf,
}

/// Permission to append one mini-transaction. It is released if it is dropped unused.
#[must_use = "a reservation is used by `append`"]
pub struct Reservation {
    core: Arc<VolumeCore>,
    budget: Option<ReservedBudget>,
}

impl Reservation {
    /// Whether the records may contain [`Op::CompressedImage`]. That needs nodes in other processes, which are all known to
    /// understand it.
    #[inline]
    pub fn accepts_compressed_images(&self) -> bool {
        self.core.accepts_compressed_images.load(Ordering::Relaxed)
    }

    /// Whether a page with this LSN is still unchanged from the volume that this one was cloned from. If so, the page's
    /// next record must be a full image. The reservation includes space for that.
    #[inline]
    pub fn is_unchanged_since_clone(&self, page_lsn: Lsn) -> bool {
        page_lsn <= self.core.reads.base_image_slot.base_image_lsn() && page_lsn > Lsn::ZERO
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if let Some(budget) = self.budget.take() {
            let mut writing = self.core.write_state.lock();
            let budget = budget.into_budget(&mut writing);
            writing.writer.release_unused_budget(budget);
            drop(writing);
            self.core.capacity_freed.notify_all();
        }
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reservation").field(&self.budget).finish()
    }
}

/// A volume that this process writes to. Cloning the handle shares the volume.
#[derive(Clone)]
pub struct Volume {
    pub(crate) core: Arc<VolumeCore>,
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").field("vdl", &self.vdl()).finish_non_exhaustive()
    }
}

impl Volume {
    pub(crate) fn new(core: Arc<VolumeCore>) -> Self {
        Self { core }
    }

    /// Reads the page as of `at`, which must be an LSN that this instance knows to be durable. A page that no record up
    /// to `at` has changed is absent: uninitialised, with LSN zero. Blocks.
    ///
    /// # Errors
    /// Fails if this instance is fenced, no segment can serve the page, or every copy is damaged.
    ///
    /// # Panics
    /// Panics if `at` is above VDL.
    pub fn read_page(&self, page: PageId, at: Lsn) -> Result<Page, VolumeError> {
        self.core.read_page(page, at)
    }

    /// Like [`Volume::read_page`] for several pages, which are requested together. Blocks.
    ///
    /// # Panics
    /// Same as [`Volume::read_page`].
    pub fn read_pages(&self, pages: &[PageId], at: Lsn) -> Vec<Result<Page, VolumeError>> {
        ranges::read_pages(&*self.core, pages, at, None)
    }

    /// Like `read_pages`, but returns as soon as the requests are sent. Call the result to wait for the pages.
    pub fn start_read(&self, pages: &[PageId], at: Lsn) -> impl ranges::InFlightRead + use<> {
        ranges::start_shared_read(self.core.clone(), pages, at)
    }

    /// Whether commit latency is dominated by the network rather than by the CPU.
    pub fn is_high_latency(&self) -> bool {
        self.core.transport.is_high_latency()
    }

    /// Like `read_pages`, but the pages contain only the data that passes a row filter.
    pub fn read_filtered(
        &self,
        pages: &[PageId],
        at: Lsn,
        filtering: &FilteredScanState,
    ) -> Vec<Result<Page, VolumeError>> {
        ranges::read_pages(&*self.core, pages, at, Some(filtering))
    }

    /// Reserves capacity for one mini-transaction of up to `records` records and `bytes` encoded bytes of operations.
    /// This applies backpressure: it blocks while too many records are not durable yet, so call it before latching any
    /// page.
    ///
    /// # Errors
    /// Fails if this instance is fenced, its volume has failed, or the nodes' disks have been full for too long.
    pub fn reserve(&self, records: u32, bytes: u32) -> Result<Reservation, VolumeError> {
        if must_wait_for_throttle()
            && let Some(mut wait) = self.request_admission()
        {
            while !wait.wait_briefly_for_admission() {}
        }
        loop {
            if let Some(reservation) = self.reserve_unless_stalled(records, bytes)? {
                return Ok(reservation);
            }
        }
    }

    /// Like `reserve`, but returns `None` when the log stalls briefly, so that the caller can check for cancellation.
    /// It does not wait for the write throttle, so the caller must do that itself.
    ///
    /// # Errors
    /// Same as `reserve`.
    pub fn reserve_unless_stalled(
        &self,
        records: u32,
        bytes: u32,
    ) -> Result<Option<Reservation>, VolumeError> {
        let mut writing = self.core.write_state.lock();
        loop {
            if let Some(error) = self.core.waiters.terminal_error() {
                return Err(error);
            }
            let budget = self.core.budget_pool.reserve_unpooled(
                &mut writing,
                records,
                self.bytes_to_reserve(records, bytes),
            );
            if let Some(budget) = budget.map(ReservedBudget::Unpooled) {
                return Ok(Some(Reservation { core: Arc::clone(&self.core), budget: Some(budget) }));
            }
            writing.disk_full.record_wait_if_freeing_space(self.vdl().next());
            if writing.disk_full.has_timed_out() {
                return Err(VolumeError::DiskFull);
            }
            // Capacity is freed when records become durable, and some may not have been sent yet.
            self.core.notify_transport();
            if self.core.capacity_freed.wait_for(&mut writing, STALL_TIMEOUT).timed_out() {
                return Ok(None);
            }
        }
    }

    /// Sets how long reservations and commits wait while the nodes' disks are full.
    pub fn set_disk_full_timeout(&self, patience: Duration) {
        self.core.write_state.lock().disk_full.timeout = patience;
    }

    /// Whether a storage node has recently reported that its disk is full or nearly full.
    pub fn is_disk_low(&self) -> bool {
        self.core.write_state.lock().disk_full.is_low_on_space()
    }

    /// Whether the disks of so many nodes are nearly full that no write quorum may be left when they fill.
    pub fn are_half_of_disks_low(&self) -> bool {
        let writing = self.core.write_state.lock();
        writing.disk_full.are_half_low_on_space(&writing.nodes_by_segment.values().copied().collect())
    }

    /// Like `reserve`, but returns `None` instead of waiting.
    ///
    /// # Errors
    /// Same as `reserve`.
    pub fn try_reserve(&self, records: u32, bytes: u32) -> Result<Option<Reservation>, VolumeError> {
        if let Some(error) = self.core.waiters.terminal_error() {
            return Err(error);
        }
        if must_wait_for_throttle() {
            return Ok(None);
        }
        let (stock, bytes) = (&self.core.budget_pool, self.bytes_to_reserve(records, bytes));
        let budget = match stock.try_reserve_pooled(records, bytes) {
            true => Some(ReservedBudget::Pooled),
            false => stock
                .reserve_unpooled(&mut self.core.write_state.lock(), records, bytes)
                .map(ReservedBudget::Unpooled),
        };
        Ok(budget.map(|budget| Reservation { core: Arc::clone(&self.core), budget: Some(budget) }))
    }

    /// Returns the log space to reserve for a mini-transaction of `records` records and `bytes` bytes. On a clone, this
    /// allows for each record to be logged as a full page image.
    fn bytes_to_reserve(&self, records: u32, bytes: u32) -> u32 {
        bytes + self.base_image_lsn().map_or(0, |_| records * (PAGE_BYTES as u32 + 16))
    }

    /// Appends one mini-transaction. Its records get consecutive LSNs, and the last is a consistency point. Calls
    /// `stamp` with each record's index and LSN, in order and before any of them can be durable. The caller has the
    /// pages latched, so this method waits only for other appenders and cannot fail. The records are sent when a caller
    /// waits for them to be durable, or when enough are buffered.
    ///
    /// # Panics
    /// Panics if there are no records, more than were reserved, or one for a page that `ensure_groups_for_pages` has
    /// not covered.
    pub fn append(
        &self,
        mut reservation: Reservation,
        records: &mut [PendingRecord],
        stamp: impl FnMut(usize, Lsn),
    ) -> AppendedMtr {
        assert!(Arc::ptr_eq(&self.core, &reservation.core), "a reservation is used where it was made");
        let budget = reservation.budget.take().expect("a reservation is used once");
        for record in
            records.iter_mut().filter(|record| reservation.is_unchanged_since_clone(record.prev_page_lsn))
        {
            assert!(
                matches!(record.ops.iter().next(), Some(Op::FullImage { .. })),
                "the nodes lack this page"
            );
            record.prev_page_lsn = Lsn::ZERO;
        }
        let staged = StagedMtr::copy_of(records);
        let mut writing = self.core.write_state.lock();
        let segment_pages = self.core.segment_pages;
        for record in records.iter() {
            writing.mark_group_dirty(PgId::new((record.page.get() / segment_pages) as u32), true);
        }
        let must_leave = writing
            .add_buffered_bytes(records.iter().map(|record| record.ops.as_bytes().len() as u64).sum::<u64>());
        let for_followers = (!writing.log_tail.followers.is_empty()).then(|| staged.clone());
        let budget = budget.into_budget(&mut writing);
        let before_bytes = writing.writer.unacked_bytes();
        let appended = writing.writer.append_staged(budget, staged, stamp);
        count_appended_bytes(writing.writer.unacked_bytes() - before_bytes);
        self.core.budget_pool.refill(&mut writing);
        writing.disk_full.record_wait_if_freeing_space(appended.cpl);
        let trimmed = for_followers.map(|staged| {
            let previous_lsn = writing.previous_lsn(appended.first_lsn);
            writing.log_tail.push(previous_lsn, appended.cpl, staged)
        });
        drop(writing);
        drop(trimmed);
        if must_leave {
            self.core.notify_transport();
        }
        appended
    }

    /// Registers a log follower. Up to `limit_bytes` of the records appended from now on are retained in memory until
    /// the follower releases them. Appends never wait for a follower unless it sets backpressure. `waker` is called
    /// under the volume's lock after every [`crate::MAX_RECORD_RANGE_BYTES`].
    pub fn follow_log(&self, limit_bytes: usize, waker: impl Fn() + Send + 'static) -> LogFollower {
        LogFollower::new(Arc::clone(&self.core), limit_bytes, Box::new(waker))
    }

    /// The durable end of the log: the highest consistency point that no crash can lose. Costs one atomic load.
    #[inline]
    pub fn vdl(&self) -> Lsn {
        self.core.waiters.vdl()
    }

    /// Waits until VDL has reached `lsn`.
    ///
    /// # Errors
    /// Fails if this instance is fenced or its volume has failed. The outcome is then unknown: `lsn` may still have
    /// become durable.
    pub async fn wait_durable(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.send_up_to(lsn);
        self.wait_durable_without_sending(lsn).await
    }

    /// Triggers the sending of all records up to `lsn`, without waiting for them to become durable. May make system
    /// calls.
    pub fn send_up_to(&self, lsn: Lsn) {
        self.core.send_unless_durable(lsn);
    }

    /// Waits until `lsn` is durable, without triggering a send. The caller does that with `send_up_to`.
    ///
    /// # Errors
    /// Same as `wait_durable`.
    pub async fn wait_durable_without_sending(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.core.waiters.wait(lsn).await
    }

    /// Waits until `lsn` is durable, without triggering a send. Gives up if the disks stay full, because a client's
    /// commit must not wait forever.
    ///
    /// # Errors
    /// Same as `wait_durable`. Also fails if the nodes' disks have been full for too long.
    pub async fn wait_commit_without_sending(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.core.waiters.wait_for_commit(lsn).await
    }

    /// Like `wait_durable`, but blocks the thread.
    ///
    /// # Errors
    /// Same as `wait_commit_without_sending`.
    pub fn wait_durable_blocking(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.core.send_unless_durable(lsn);
        if crate::SpaceReclaimGuard::is_active() && lsn > self.vdl() {
            self.core.write_state.lock().disk_full.record_wait_if_freeing_space(lsn);
            // Other waiters may already have timed out. This thread frees space, so it first waits for the disk
            // reserve.
            drop(self.reserve(1, 0)?);
        }
        self.core.waiters.wait_blocking(lsn)
    }

    /// Sends the buffered records that no caller has waited for. They would be sent shortly anyway, so this is for use
    /// before shutdown.
    pub fn send_buffered_records(&self) {
        self.core.send_buffered_records();
    }

    /// The error that terminated this writer, such as being fenced, or `None` if it is still running.
    pub fn terminal_error(&self) -> Option<VolumeError> {
        self.core.waiters.terminal_error()
    }

    /// Declares that this instance will no longer read pages as of an LSN below `lsn`. The read floor never decreases.
    pub fn set_read_floor(&self, lsn: Lsn) {
        self.core.set_read_floor(lsn);
    }

    /// Ensures that there is a protection group for every page up to and including `up_to`. Blocks if one has to be
    /// created.
    ///
    /// # Errors
    /// Fails if the volume cannot grow, or this instance is fenced.
    pub fn ensure_groups_for_pages(&self, up_to: PageId) -> Result<(), VolumeError> {
        if up_to.get() < self.core.page_count.load(Ordering::Acquire) {
            return Ok(());
        }
        self.core.grow(up_to)
    }

    /// The number of pages covered by the existing protection groups.
    pub fn page_count(&self) -> u64 {
        self.core.page_count.load(Ordering::Acquire)
    }

    /// The time since a quorum last confirmed that this writer is not fenced. Over a network, the nodes are polled four
    /// times a second.
    pub fn time_since_lease_confirmation(&self) -> Duration {
        self.core.lease_confirmation.time_since_confirmation()
    }

    /// Immediately requests confirmation from the nodes that this writer is not fenced.
    pub fn request_fencing_check(&self) {
        self.core.tick(false);
    }

    /// Reloads the list of active nodes from the metadata store. From then on, the writer moves segments off all other
    /// nodes.
    ///
    /// # Errors
    /// Fails if the metadata store fails.
    pub fn reload_placement(&self) -> Result<(), VolumeError> {
        self.core.restore_layout()?;
        self.core.reload_placement()
    }

    /// This writer's volume epoch.
    pub fn volume_epoch(&self) -> VolumeEpoch {
        self.core.write_state.lock().writer.volume_epoch()
    }

    /// The current status of the volume, its groups and their segments.
    pub fn status(&self) -> VolumeStatus {
        let count = self.core.write_state.lock().writer.group_count() as u32;
        // The membership lock comes before `write_state` in the lock order.
        let changes: Vec<_> =
            (0..count).map(|pg| self.core.membership_driver.change_status(PgId::new(pg))).collect();
        let damaged = self.core.reads.damaged_segments();
        let writing = self.core.write_state.lock();
        let writer = &writing.writer;
        let groups = (0..count).map(PgId::new).map(|pg| {
            let segments = writer.segments(pg).map(|view| SegmentStatus {
                node: writing.nodes_by_segment.get(&view.segment).copied().unwrap_or_default(),
                failure_reason: writing
                    .failed_segments
                    .get(&Address { pg, segment: view.segment })
                    .filter(|_| !view.is_connected_and_current)
                    .map(ToString::to_string),
                is_full_segment: writer
                    .membership(pg)
                    .is_some_and(|members| members.is_full_segment(view.segment)),
                is_damaged: damaged.contains(&Address { pg, segment: view.segment }),
                view,
            });
            GroupStatus {
                pg,
                pgcl: writer.pgcl(pg).unwrap_or(Lsn::ZERO),
                tail_lsn: writer.pg_tail(pg).unwrap_or(Lsn::ZERO),
                membership_epoch: writer.membership(pg).map_or(0, |membership| membership.epoch().get()),
                membership_change: changes[pg.get() as usize],
                segments: segments.collect(),
            }
        });
        VolumeStatus {
            copies: writer.membership(PgId::new(0)).map(|first| first.copies()).unwrap_or_default(),
            active_group_count: writer.active_groups().len(),
            volume_epoch: writer.volume_epoch(),
            vdl: writer.vdl(),
            vcl: writer.vcl(),
            next_lsn: writer.next_lsn(),
            read_floor: writer.read_floor(),
            unacked_bytes: writer.unacked_bytes(),
            redo_bytes: writing.redo_bytes,
            hedged_reads: self.core.reads.hedged_reads.load(Ordering::Relaxed),
            damaged_reads: self.core.reads.damaged_responses.load(Ordering::Relaxed),
            groups: groups.collect(),
        }
    }
}

/// A snapshot of a volume's state, for monitoring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeStatus {
    /// The number of segments that each group should have.
    pub copies: CopyCount,
    /// The number of protection groups that are not idle, so that the writer still sends messages to them.
    pub active_group_count: usize,
    /// This writer's volume epoch.
    pub volume_epoch: VolumeEpoch,
    /// The durable end of the log.
    pub vdl: Lsn,
    /// The LSN up to which every record is durable.
    pub vcl: Lsn,
    /// The LSN that the next record will get.
    pub next_lsn: Lsn,
    /// The lowest read point that may still be requested.
    pub read_floor: Lsn,
    /// Bytes of records above VDL.
    pub unacked_bytes: u64,
    /// Bytes of page changes appended since the volume was opened, counted once rather than per copy.
    pub redo_bytes: u64,
    /// The number of reads that were sent to a second segment because the first was slow or rejected them.
    pub hedged_reads: u64,
    /// The number of read responses that were damaged.
    pub damaged_reads: u64,
    /// The status of each protection group.
    pub groups: Vec<GroupStatus>,
}

/// The status of a protection group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group's ID.
    pub pg: PgId,
    /// The LSN up to which a write quorum has all of the group's records.
    pub pgcl: Lsn,
    /// The group's last record at or below VDL.
    pub tail_lsn: Lsn,
    /// The epoch of the group's membership.
    pub membership_epoch: u64,
    /// The membership change in progress, if any.
    pub membership_change: Option<ChangeStatus>,
    /// The status of each of the group's segments.
    pub segments: Vec<SegmentStatus>,
}

/// The status of a segment, as known to the writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentStatus {
    /// The node that stores the segment.
    pub node: NodeId,
    /// The segment's ID and SCL, and whether it accepts records.
    pub view: SegmentView,
    /// Whether this is a full segment, which must store page images.
    pub is_full_segment: bool,
    /// Whether the segment's node reports that it cannot read some of the segment's pages or records.
    pub is_damaged: bool,
    /// Why the segment does not accept records, if it has reported a reason.
    pub failure_reason: Option<String>,
}
