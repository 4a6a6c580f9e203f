//! The volume as the engine sees it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use redoubt_page::{Lsn, Op, OpsBuf, PAGE_BYTES, Page, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{Address, ChangeStatus, Copies, NewRecord, NodeId, SegmentView};

use crate::core::Core;
use crate::error::VolumeError;
use crate::following::Follower;
use crate::ranges::{self, Filtering};
use crate::reads::Source;
use crate::stock::Reserved;
use crate::throttle::{count_appended, is_throttle_overdue};

pub use redoubt_protocol::AppendedMtr;

/// A log in which nothing has become durable for so long stands still.
pub(crate) const STANDSTILL: Duration = Duration::from_millis(80);

/// A record of a mini-transaction before it has a number: the page, the version of the page it changes, and
/// what it changes.
#[derive(Debug, Default)]
pub struct PendingRecord {
    /// The page.
    pub page: PageId,
    /// The LSN of the page before this record.
    pub prev_page_lsn: Lsn,
    /// The operations; at least one.
    pub ops: OpsBuf,
}

/// Leave to append one mini-transaction. Given back when it is dropped unused.
#[must_use = "a reservation is used by `append`"]
pub struct Reservation {
    core: Arc<Core>,
    budget: Option<Reserved>,
}

impl Reservation {
    /// Whether a page with this LSN is a clone's origin's. Its record must be a full image, for which there is room.
    #[inline]
    pub fn is_inherited(&self, page_lsn: Lsn) -> bool {
        page_lsn <= self.core.reads.inheritance.lsn() && page_lsn > Lsn::ZERO
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if let Some(budget) = self.budget.take() {
            let mut writing = self.core.writing.lock();
            let budget = budget.into_budget(&mut writing);
            writing.writer.release(budget);
            drop(writing);
            self.core.room.notify_all();
        }
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reservation").field(&self.budget).finish()
    }
}

/// A volume that this process writes. Clones share it.
#[derive(Clone)]
pub struct Volume {
    pub(crate) core: Arc<Core>,
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").field("vdl", &self.vdl()).finish_non_exhaustive()
    }
}

impl Volume {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core }
    }

    /// The page as of `at`, a durable position that this instance has established. A page that no record up
    /// to there has changed is absent: not initialised, LSN zero. Blocks.
    ///
    /// # Errors
    /// When this instance is fenced, when no segment can answer, or when every copy is damaged.
    ///
    /// # Panics
    /// When `at` is above the durable end of the log.
    pub fn read_page(&self, page: PageId, at: Lsn) -> Result<Page, VolumeError> {
        self.core.read_page(page, at)
    }

    /// Several pages, each as [`Volume::read_page`] gives it, asked for together. Blocks.
    ///
    /// # Panics
    /// As [`Volume::read_page`].
    pub fn read_pages(&self, pages: &[PageId], at: Lsn) -> Vec<Result<Page, VolumeError>> {
        ranges::read(&*self.core, pages, at, None)
    }

    /// As `read_pages`, but it returns once they are asked for. The result waits for them.
    pub fn start_read(&self, pages: &[PageId], at: Lsn) -> impl ranges::StartedRead + use<> {
        ranges::start_shared(self.core.clone(), pages, at)
    }

    /// Whether commits wait for the network rather than for processors.
    pub fn is_distant(&self) -> bool {
        self.core.transport.is_distant()
    }

    /// As `read_pages`, but the pages have only what a filter leaves of them.
    pub fn read_filtered(
        &self,
        pages: &[PageId],
        at: Lsn,
        filtering: &Filtering,
    ) -> Vec<Result<Page, VolumeError>> {
        ranges::read(&*self.core, pages, at, Some(filtering))
    }

    /// Leave to append one mini-transaction of up to so many records with so many encoded bytes of operations.
    /// This is where back-pressure is felt: it blocks while too much is not durable yet, so it is asked
    /// for before any page is latched.
    ///
    /// # Errors
    /// When this instance is fenced, its volume has failed, or the nodes' disks have been full for too long.
    pub fn reserve(&self, records: u32, bytes: u32) -> Result<Reservation, VolumeError> {
        if is_throttle_overdue()
            && let Some(mut wait) = self.request_admission()
        {
            while !wait.wait_briefly() {}
        }
        loop {
            if let Some(reservation) = self.reserve_while_moving(records, bytes)? {
                return Ok(reservation);
            }
        }
    }

    /// As `reserve`, but nothing when the log has stood still for a moment: the caller may have a reason to give up. The
    /// caller also asks the throttle itself.
    ///
    /// # Errors
    /// As `reserve`.
    pub fn reserve_while_moving(&self, records: u32, bytes: u32) -> Result<Option<Reservation>, VolumeError> {
        let mut writing = self.core.writing.lock();
        loop {
            if let Some(error) = self.core.waiters.ended() {
                return Err(error);
            }
            let budget = self.core.stock.reserve(&mut writing, records, self.room_bytes(records, bytes));
            if let Some(budget) = budget.map(Reserved::Own) {
                return Ok(Some(Reservation { core: Arc::clone(&self.core), budget: Some(budget) }));
            }
            writing.disk_full.note_need(self.vdl().next());
            if writing.disk_full.is_overdue() {
                return Err(VolumeError::DiskFull);
            }
            // Room comes from records that became durable, and some may not have been sent.
            self.core.ring();
            if self.core.room.wait_for(&mut writing, STANDSTILL).timed_out() {
                return Ok(None);
            }
        }
    }

    /// Sets how long reservations and commits wait while the nodes' disks are full.
    pub fn set_disk_full_patience(&self, patience: Duration) {
        self.core.writing.lock().disk_full.patience = patience;
    }

    /// As `reserve`, but nothing instead of waiting.
    ///
    /// # Errors
    /// As `reserve`.
    pub fn try_reserve(&self, records: u32, bytes: u32) -> Result<Option<Reservation>, VolumeError> {
        if let Some(error) = self.core.waiters.ended() {
            return Err(error);
        }
        if is_throttle_overdue() {
            return Ok(None);
        }
        let (stock, bytes) = (&self.core.stock, self.room_bytes(records, bytes));
        let budget = match stock.claim(records, bytes) {
            true => Some(Reserved::Claim),
            false => stock.reserve(&mut self.core.writing.lock(), records, bytes).map(Reserved::Own),
        };
        Ok(budget.map(|budget| Reservation { core: Arc::clone(&self.core), budget: Some(budget) }))
    }

    /// On a clone any record may become a full image.
    fn room_bytes(&self, records: u32, bytes: u32) -> u32 {
        bytes + self.origin_lsn().map_or(0, |_| records * (PAGE_BYTES as u32 + 16))
    }

    /// Appends one mini-transaction: contiguous numbers, the last one a consistency point. Calls `stamp` with
    /// each record's place and number, in order and before any of them can be durable. Called with the pages
    /// latched: waits for nothing but the other appenders, and cannot fail. The records are sent when somebody waits for
    /// them to be durable, or when enough have gathered.
    ///
    /// # Panics
    /// When there are no records, more than were reserved, or one for a page that `reserve_pages` has not
    /// been asked about.
    pub fn append(
        &self,
        mut reservation: Reservation,
        records: &mut [PendingRecord],
        stamp: impl FnMut(usize, Lsn),
    ) -> AppendedMtr {
        assert!(Arc::ptr_eq(&self.core, &reservation.core), "a reservation is used where it was made");
        let budget = reservation.budget.take().expect("a reservation is used once");
        for record in records.iter_mut().filter(|record| reservation.is_inherited(record.prev_page_lsn)) {
            assert!(
                matches!(record.ops.iter().next(), Some(Op::FullImage { .. })),
                "the nodes lack this page"
            );
            record.prev_page_lsn = Lsn::ZERO;
        }
        let mut writing = self.core.writing.lock();
        let segment_pages = self.core.segment_pages;
        for record in records.iter() {
            writing.mark(PgId::new((record.page.get() / segment_pages) as u32), true);
        }
        let must_leave =
            writing.gather(records.iter().map(|record| record.ops.as_bytes().len() as u64).sum::<u64>());
        let new = records.iter().map(|record| NewRecord {
            page: record.page,
            prev_page_lsn: record.prev_page_lsn,
            ops: record.ops.as_bytes(),
        });
        let budget = budget.into_budget(&mut writing);
        let before_bytes = writing.writer.unacked_bytes();
        let appended = writing.writer.append(budget, new, stamp);
        count_appended(writing.writer.unacked_bytes() - before_bytes);
        self.core.stock.refill(&mut writing);
        writing.disk_full.note_need(appended.cpl);
        if !writing.tail.followers.is_empty() {
            let last = writing.before(appended.first);
            writing.tail.push(last, appended.first, records, segment_pages);
        }
        drop(writing);
        if must_leave {
            self.core.ring();
        }
        appended
    }

    /// Has up to `limit_bytes` of what is appended from now on kept in memory, until the follower forgets it. No append waits
    /// for a follower, unless it sets backpressure. `bell` is rung under the volume's lock after every [`crate::STRETCH_BYTES`].
    pub fn follow(&self, limit_bytes: usize, bell: impl Fn() + Send + 'static) -> Follower {
        Follower::new(Arc::clone(&self.core), limit_bytes, Box::new(bell))
    }

    /// The durable end of the log: the highest consistency point that no crash can lose. One atomic load.
    #[inline]
    pub fn vdl(&self) -> Lsn {
        self.core.waiters.vdl()
    }

    /// Waits until the durable end has reached `lsn`.
    ///
    /// # Errors
    /// When this instance is fenced or its volume has failed. That never means that `lsn` was not made
    /// durable: whoever waits is left in doubt.
    pub async fn wait_durable(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.send_up_to(lsn);
        self.watch_durable(lsn).await
    }

    /// The first half of `wait_durable`: has everything up to `lsn` sent. May make system calls.
    pub fn send_up_to(&self, lsn: Lsn) {
        self.core.send_for(lsn);
    }

    /// The second half: waits, and leaves the sending to others.
    ///
    /// # Errors
    /// As `wait_durable`.
    pub async fn watch_durable(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.core.waiters.wait(lsn).await
    }

    /// As `watch_durable`, for a client that is not to wait for ever.
    ///
    /// # Errors
    /// As `wait_durable`, and when the nodes' disks have been full for too long.
    pub async fn watch_commit(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.core.waiters.wait_for_commit(lsn).await
    }

    /// As `wait_durable`, blocking the thread.
    ///
    /// # Errors
    /// As `watch_commit`.
    pub fn wait_durable_blocking(&self, lsn: Lsn) -> Result<(), VolumeError> {
        self.core.send_for(lsn);
        if crate::FreeingSpace::is_active() && lsn > self.vdl() {
            self.core.writing.lock().disk_full.note_need(lsn);
            // Other waiters may have been given up already. This one waits for the reserve first.
            drop(self.reserve(1, 0)?);
        }
        self.core.waiters.wait_blocking(lsn)
    }

    /// Sends what nobody has waited for since it was appended. It goes by itself before long; this is for who is about to
    /// stop.
    pub fn send(&self) {
        self.core.send_gathered();
    }

    /// Why this instance is over, if it is: fenced, say.
    pub fn ended(&self) -> Option<VolumeError> {
        self.core.waiters.ended()
    }

    /// Promises that this instance reads no page at a position below `lsn` any more. It never falls.
    pub fn set_read_floor(&self, lsn: Lsn) {
        self.core.set_read_floor(lsn);
    }

    /// Makes sure that there is a protection group for every page up to and including `up_to`. Blocks when one
    /// has to be made.
    ///
    /// # Errors
    /// When the volume cannot grow, or this instance is fenced.
    pub fn reserve_pages(&self, up_to: PageId) -> Result<(), VolumeError> {
        if up_to.get() < self.core.page_count.load(Ordering::Acquire) {
            return Ok(());
        }
        self.core.grow(up_to)
    }

    /// How many pages there is a protection group for.
    pub fn page_count(&self) -> u64 {
        self.core.page_count.load(Ordering::Acquire)
    }

    /// For how long another writer may have had the volume. Over a network the nodes are asked four times a second.
    pub fn unconfirmed_for(&self) -> Duration {
        self.core.confirmation.age()
    }

    /// Asks them now.
    pub fn ask_for_confirmation(&self) {
        self.core.tick(false);
    }

    /// Reads which nodes are to hold segments, and moves those of all others from now on.
    ///
    /// # Errors
    /// When the metadata store fails.
    pub fn follow_placement(&self) -> Result<(), VolumeError> {
        self.core.restore_layout()?;
        self.core.follow_placement()
    }

    /// The writer's incarnation.
    pub fn volume_epoch(&self) -> VolumeEpoch {
        self.core.writing.lock().writer.volume_epoch()
    }

    /// Where everything stands.
    pub fn status(&self) -> VolumeStatus {
        let count = self.core.writing.lock().writer.group_count() as u32;
        // Changes come before `writing` in the order of locks.
        let changes: Vec<_> = (0..count).map(|pg| self.core.changes.of(PgId::new(pg))).collect();
        let writing = self.core.writing.lock();
        let writer = &writing.writer;
        let groups = (0..count).map(PgId::new).map(|pg| {
            let segments = writer.segments(pg).map(|view| SegmentStatus {
                node: writing.nodes.get(&view.segment).copied().unwrap_or_default(),
                failed: writing
                    .failed
                    .get(&Address { pg, segment: view.segment })
                    .filter(|_| !view.ready)
                    .map(ToString::to_string),
                is_full: writer.membership(pg).is_some_and(|members| members.is_full(view.segment)),
                view,
            });
            GroupStatus {
                pg,
                pgcl: writer.pgcl(pg).unwrap_or(Lsn::ZERO),
                tail: writer.pg_tail(pg).unwrap_or(Lsn::ZERO),
                membership_epoch: writer.membership(pg).map_or(0, |membership| membership.epoch().get()),
                change: changes[pg.get() as usize],
                segments: segments.collect(),
            }
        });
        VolumeStatus {
            copies: writer.membership(PgId::new(0)).map(|first| first.copies()).unwrap_or_default(),
            awake_groups: writer.awake_groups().len(),
            volume_epoch: writer.volume_epoch(),
            vdl: writer.vdl(),
            vcl: writer.vcl(),
            next_lsn: writer.next_lsn(),
            read_floor: writer.read_floor(),
            unacked_bytes: writer.unacked_bytes(),
            redo_bytes: writing.redo_bytes,
            hedged_reads: self.core.reads.hedged.load(Ordering::Relaxed),
            damaged_reads: self.core.reads.damaged.load(Ordering::Relaxed),
            groups: groups.collect(),
        }
    }
}

/// Where a volume stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeStatus {
    /// The segments that each group should have.
    pub copies: Copies,
    /// Groups that are not quiescent.
    pub awake_groups: usize,
    /// The writer's incarnation.
    pub volume_epoch: VolumeEpoch,
    /// The durable end of the log.
    pub vdl: Lsn,
    /// Up to where every record is durable.
    pub vcl: Lsn,
    /// The number the next record gets.
    pub next_lsn: Lsn,
    /// The lowest read point that may still be asked for.
    pub read_floor: Lsn,
    /// Bytes of records above VDL.
    pub unacked_bytes: u64,
    /// Bytes of changes appended since the volume was opened: what each copy's records hold.
    pub redo_bytes: u64,
    /// Reads for which a second segment was asked because the first was slow or refused.
    pub hedged_reads: u64,
    /// Answers to reads that were damaged.
    pub damaged_reads: u64,
    /// The protection groups.
    pub groups: Vec<GroupStatus>,
}

/// Where a protection group stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub pg: PgId,
    /// What a write quorum holds.
    pub pgcl: Lsn,
    /// Its last record at or below the durable end.
    pub tail: Lsn,
    /// Its membership's epoch.
    pub membership_epoch: u64,
    /// The change of membership under way.
    pub change: Option<ChangeStatus>,
    /// Its segments.
    pub segments: Vec<SegmentStatus>,
}

/// Where a segment stands, as the writer knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentStatus {
    /// Its node.
    pub node: NodeId,
    /// Its identity, SCL, and whether it takes records.
    pub view: SegmentView,
    /// Whether it has to keep page images.
    pub is_full: bool,
    /// Why it does not, if it said so.
    pub failed: Option<String>,
}
