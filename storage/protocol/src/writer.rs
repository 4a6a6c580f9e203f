//! The writer's side of the protocol: it assigns LSNs to records, retains and sends them, and tracks which are durable.
//!
//! SCL -> PGCL -> VCL -> VDL (SIGMOD 2017, section 4.1; SIGMOD 2018, section 2.3). Only the writer allocates LSNs.
//! Sending is pull-based: a connection with capacity polls for the next message, so a batch keeps filling until it is
//! actually sent and no timer is needed.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MAX_MTR_BYTES, MAX_RECORD_HEADER_BYTES, PageId, PgId, RecordFlags, RecordHeader};
use redoubt_page::{VolumeEpoch, encoded_len};

use crate::geometry::{Membership, VolumeGeometry};
use crate::history::TruncationHistory;
use crate::ids::NodeId;
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::*;
use crate::rejection::RejectReason;

mod appending;
mod batches;
mod group;
mod link;
mod quiescence;
mod read_route;
mod sending;

pub use appending::{AppendBudget, AppendedMtr, NewRecord, StagedRecord};
pub use batches::{DeferEncodingFn, LazyBatch, OutgoingMessage, UnencodedBatch};
use group::ProtectionGroupState;
pub use positions::SegmentView;
use read_route::PublishedLsn;
pub use read_route::{ReadCandidate, ReadRoute};
pub use sending::SegmentsWithDueMessages;

/// The default limit on how many LSNs a writer may allocate beyond the durable end of the log (SIGMOD 2017, section
/// 4.2.1). A recovery truncates that many, so the writer and the recovery must both use the limit with which the volume
/// was created.
pub const LSN_ALLOCATION_LIMIT: u64 = 10_000_000;

/// The lowest allowed limit on unacknowledged bytes. One mini-transaction of any size must fit.
pub const MIN_UNACKED_LIMIT_BYTES: u64 = 2 * MAX_MTR_BYTES as u64;

/// The target size of a batch of records. When the batch being filled reaches it, a new one is started.
const BATCH_TARGET_BYTES: usize = 512 * 1024;

/// The size at which the batch being filled is sent without waiting for the previous batch to be acknowledged. Filling
/// it further would gain nothing.
const IMMEDIATE_SEND_BYTES: usize = 64 * 1024;

/// Selects how many batches of records the writer sends at a time, and to which segments (README, rule 17). This
/// affects when records are sent, but never when they count as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendPacing {
    /// Send one batch of records at a time, and only to the segments that formed the first write quorum for the
    /// previous batch.
    FastestQuorum,
    /// Keep up to this many batches in flight to every segment. This suits nodes whose network latency exceeds the
    /// duration of a flush.
    Pipelined(usize),
    /// Send the batches of records that only some segments have received to the remaining segments.
    RemainingSegments,
    /// Send all records to every segment.
    All,
}

/// A writer's initial state, from a recovery or for a newly created volume.
#[derive(Clone, Debug)]
pub struct WriterStart {
    /// The writer's volume epoch.
    pub volume_epoch: VolumeEpoch,
    /// How the volume's pages are divided into groups.
    pub geometry: VolumeGeometry,
    /// The truncation history that was written under `volume_epoch`.
    pub history: Arc<TruncationHistory>,
    /// The recovered VDL, or zero for a new volume.
    pub vdl: Lsn,
    /// The initial read floor, at most `vdl`.
    pub read_floor: Lsn,
    /// The protection groups, indexed by group number.
    pub groups: Vec<InitialGroupState>,
    /// The maximum number of LSNs that the writer may allocate beyond the durable end of the log. It must be the limit
    /// with which the volume was created (see `LSN_ALLOCATION_LIMIT`).
    pub lsn_allocation_limit: u64,
    /// The limit on bytes of records above VDL, at least `MIN_UNACKED_LIMIT_BYTES`. No node can free those records, so
    /// each node's log must be large enough for them plus the records that a recovery copies.
    pub max_unacked_bytes: u64,
    /// The maximum number of bytes of records that are retained for slower segments after a write quorum has
    /// acknowledged them.
    pub max_straggler_bytes: u64,
}

/// The initial state of a protection group for a writer.
#[derive(Clone, Debug)]
pub struct InitialGroupState {
    /// The group's segments and quorums.
    pub membership: Arc<Membership>,
    /// The LSN of the group's last record at or below the recovered VDL.
    pub tail_lsn: Lsn,
}

/// The effect of a message on the writer's state machine, which the caller may have to act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterEvent {
    /// Nothing happened that the caller must act on.
    Nothing,
    /// VDL has advanced, so commits at or below it are durable.
    VdlAdvanced,
    /// There is now something to send to this segment. Call `poll_send`.
    ReadyToSend(Address),
    /// A newer writer exists. This writer is fenced and never acknowledges anything again.
    Fenced {
        /// The newer writer's epoch.
        newer_epoch: VolumeEpoch,
    },
    /// A segment has a newer membership than the writer's. Read it from the metadata store.
    StaleMembership(Address),
    /// The segment cannot serve requests and needs attention. Nothing is sent to it until `on_connected`.
    SegmentFailed(Address, RejectReason),
    /// The segment's response cannot be right: it reported an SCL above the last record written, or rejected valid
    /// records as invalid.
    ImpossibleSegmentReport(Address),
}

/// Consecutive records of one mini-transaction in one protection group.
#[derive(Clone, Copy, Debug)]
struct MtrGroupRecords {
    group_index: u32,
    first_lsn: Lsn,
    last_lsn: Lsn,
    bytes: u64,
    ends_mtr: bool,
}

/// The writer's state machine, which allocates LSNs, sends batches, and computes PGCL, VCL and VDL.
#[derive(Debug)]
pub struct WriterCore {
    volume_epoch: VolumeEpoch,
    geometry: VolumeGeometry,
    history: Arc<TruncationHistory>,
    lsn_allocation_limit: u64,
    max_unacked_bytes: u64,
    /// The smallest credit that a node has reported. Nodes of release 0.6.0 report none.
    credit: Option<crate::LogCredit>,
    max_straggler_bytes: u64,
    /// The LSN of the last record appended, or the recovered VDL if there is none yet. The next record links to it as
    /// its predecessor in the volume.
    last_lsn: Lsn,
    next_lsn: Lsn,
    vcl: Lsn,
    vdl: Lsn,
    read_floor: Lsn,
    groups: Vec<ProtectionGroupState>,
    active_groups: Vec<PgId>,
    groups_with_changed_route: BTreeSet<PgId>,
    /// The records above VDL, in LSN order.
    runs_above_vdl: VecDeque<MtrGroupRecords>,
    /// How many of the oldest entries in `runs` (runs of consecutive LSNs) are at or below VCL.
    runs_at_or_below_vcl: usize,
    /// The number of entries at the front of `runs` that are durable. These are the entries at or below VCL, up to the
    /// last one that ends a mini-transaction.
    durable_run_count: usize,
    unacked_bytes: u64,
    reserved_records: u64,
    reserved_bytes: u64,
    fencing_epoch: Option<VolumeEpoch>,
    next_request_id: u64,
    defer_encoding: DeferEncodingFn,
    bugs: BugInjection,
}

impl WriterCore {
    /// Creates the writer for a recovered or new volume. The truncation history of the writer's epoch must be on a
    /// write quorum of every protection group.
    ///
    /// # Panics
    /// Panics if `start` is inconsistent. It comes from the local recovery, not from a peer.
    pub fn open(start: WriterStart) -> WriterCore {
        assert!(start.history.epoch() == start.volume_epoch, "a writer opens under its own epoch's history");
        assert!(start.max_unacked_bytes >= MIN_UNACKED_LIMIT_BYTES, "the cap is below one mini-transaction");
        assert!(start.lsn_allocation_limit > 0, "a writer needs LSNs to allocate");
        let groups = start.groups.into_iter().enumerate().map(|(at, group)| {
            assert!(group.tail_lsn <= start.vdl, "a group's tail is above VDL");
            ProtectionGroupState::open(PgId::new(u32::try_from(at).expect("groups are numbered")), group)
        });
        let core = WriterCore {
            volume_epoch: start.volume_epoch,
            geometry: start.geometry,
            lsn_allocation_limit: start.lsn_allocation_limit,
            max_unacked_bytes: start.max_unacked_bytes,
            credit: None,
            max_straggler_bytes: start.max_straggler_bytes,
            last_lsn: start.vdl,
            next_lsn: start.history.end_lsn().max(start.vdl).next(),
            vcl: start.vdl,
            vdl: start.vdl,
            read_floor: start.read_floor,
            groups_with_changed_route: (0..).map(PgId::new).take(groups.len()).collect(),
            groups: groups.collect(),
            active_groups: Vec::new(),
            history: start.history,
            runs_above_vdl: VecDeque::new(),
            runs_at_or_below_vcl: 0,
            durable_run_count: 0,
            unacked_bytes: 0,
            reserved_records: 0,
            reserved_bytes: 0,
            fencing_epoch: None,
            next_request_id: 1,
            defer_encoding: batches::encode_now,
            bugs: BugInjection::default(),
        };
        core.assert_lsn_order();
        core
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Advances VCL and VDL as far as the PGCLs allow. Returns whether VDL changed.
    fn advance_vcl_and_vdl(&mut self) -> bool {
        while let Some(run) = self.runs_above_vdl.get(self.runs_at_or_below_vcl) {
            let pgcl = self.groups[run.group_index as usize].pgcl();
            if pgcl < run.last_lsn {
                // Within a run, every LSN is a record of the run's own group.
                if pgcl >= run.first_lsn {
                    self.vcl = self.vcl.max(pgcl);
                }
                break;
            }
            self.vcl = run.last_lsn;
            self.runs_at_or_below_vcl += 1;
            if run.ends_mtr {
                self.durable_run_count = self.runs_at_or_below_vcl;
            }
        }
        let before = self.vdl;
        self.runs_at_or_below_vcl -= self.durable_run_count;
        for _ in 0..core::mem::take(&mut self.durable_run_count) {
            let Some(run) = self.runs_above_vdl.pop_front() else { break };
            self.groups[run.group_index as usize].set_tail_lsn(run.last_lsn);
            self.vdl = run.last_lsn;
            self.unacked_bytes -= run.bytes;
        }
        if self.bugs.has(InjectedBug::VdlIgnoresCpl) {
            self.vdl = self.vcl;
        }
        self.vdl > before
    }

    /// Reports that a connection to a segment is established. The writer first queries the segment's epochs and SCL,
    /// then brings the segment up to date.
    pub fn on_connected(&mut self, to: Address) {
        self.mark_read_route_changed(to.pg);
        if let Some(group) = self.activate_group(to.pg) {
            group.on_connected(to.segment);
        }
    }

    /// Reports that the connection to a segment is lost, along with any messages in flight.
    pub fn on_disconnected(&mut self, to: Address) {
        self.mark_read_route_changed(to.pg);
        if let Some(group) = self.groups.get_mut(to.pg.get() as usize) {
            group.on_disconnected(to.segment);
            group.drop_acked_batches(self.max_straggler_bytes);
        }
    }

    /// Handles a message from a segment. Messages that only writers send are ignored.
    #[inline]
    pub fn on_message(&mut self, message: &Message) -> WriterEvent {
        self.activate_group(message.address().pg);
        if let Message::AppendAck(m) = message {
            return self.on_ack(m);
        }
        self.mark_read_route_changed(message.address().pg);
        match message {
            Message::Rejected(m) => self.on_rejected(m),
            Message::Status(m) => self.on_status(m),
            Message::HistoryWritten(m) => self.on_history_written(m),
            Message::MembershipWritten(m) => self.on_membership_written(m),
            _ => WriterEvent::Nothing,
        }
    }

    /// Handles a segment's acknowledgement of its durable SCL. Does not allocate.
    #[inline]
    pub fn on_ack(&mut self, ack: &AppendAck) -> WriterEvent {
        if ack.volume_epoch > self.volume_epoch {
            return self.fence(ack.volume_epoch);
        }
        if ack.volume_epoch < self.volume_epoch {
            return WriterEvent::Nothing;
        }
        self.update_scl(ack.from, ack.scl)
    }

    #[inline(always)]
    fn update_scl(&mut self, from: Address, scl: Lsn) -> WriterEvent {
        if self.fencing_epoch.is_some() {
            return WriterEvent::Nothing;
        }
        let Some(group) = self.groups.get_mut(from.pg.get() as usize) else {
            return WriterEvent::Nothing;
        };
        if self.history.is_truncated(scl) {
            // This is a late response to the recovery, from before the segment had its history (README, rule 12).
            return WriterEvent::Nothing;
        }
        if scl > group.last_lsn() {
            return WriterEvent::ImpossibleSegmentReport(from);
        }
        // Even an unchanged SCL may advance PGCL, because the quorum may have changed.
        group.update_scl(from.segment, scl);
        if !group.try_advance_pgcl(self.bugs) {
            return WriterEvent::Nothing;
        }
        self.on_pgcl_raised(from.pg)
    }

    #[inline(never)]
    fn on_pgcl_raised(&mut self, pg: PgId) -> WriterEvent {
        self.groups[pg.get() as usize].drop_acked_batches(self.max_straggler_bytes);
        let advanced = self.advance_vcl_and_vdl();
        self.assert_lsn_order();
        if advanced { WriterEvent::VdlAdvanced } else { WriterEvent::Nothing }
    }

    fn on_rejected(&mut self, refused: &Rejected) -> WriterEvent {
        if let RejectReason::Fenced { current } = refused.reason {
            return if current > self.volume_epoch { self.fence(current) } else { WriterEvent::Nothing };
        }
        match self.groups.get_mut(refused.from.pg.get() as usize) {
            Some(group) => group.on_rejected(refused),
            None => WriterEvent::Nothing,
        }
    }

    fn on_status(&mut self, status: &Status) -> WriterEvent {
        if status.volume_epoch > self.volume_epoch {
            return self.fence(status.volume_epoch);
        }
        let Some(group) = self.groups.get_mut(status.from.pg.get() as usize) else {
            return WriterEvent::Nothing;
        };
        if status.history_epoch < self.volume_epoch {
            // The segment's SCL may include truncated records, so it is ignored for now (README, rule 12).
            return group.on_history_missing(status.from);
        }
        group.record_vdl_and_read_floor(status);
        let woken = group.on_membership_reported(status.from, status.membership_epoch);
        self.update_scl_or_return_event(status.from, status.scl, woken)
    }

    fn on_history_written(&mut self, written: &HistoryWritten) -> WriterEvent {
        if written.volume_epoch > self.volume_epoch {
            return self.fence(written.volume_epoch);
        }
        if written.history_epoch != self.volume_epoch {
            return WriterEvent::Nothing;
        }
        let Some(group) = self.groups.get_mut(written.from.pg.get() as usize) else {
            return WriterEvent::Nothing;
        };
        let woken = group.on_history_written(written.from);
        self.update_scl_or_return_event(written.from, written.scl, woken)
    }

    fn on_membership_written(&mut self, written: &MembershipWritten) -> WriterEvent {
        let Some(group) = self.groups.get_mut(written.from.pg.get() as usize) else {
            return WriterEvent::Nothing;
        };
        let woken = group.on_membership_reported(written.from, written.membership_epoch);
        // A membership change that has just taken effect may have advanced PGCL.
        group.try_advance_pgcl(self.bugs);
        if self.advance_vcl_and_vdl() { WriterEvent::VdlAdvanced } else { woken }
    }

    fn update_scl_or_return_event(&mut self, from: Address, scl: Lsn, woken: WriterEvent) -> WriterEvent {
        match self.update_scl(from, scl) {
            WriterEvent::Nothing => woken,
            event => event,
        }
    }

    fn fence(&mut self, newer_epoch: VolumeEpoch) -> WriterEvent {
        self.fencing_epoch = Some(self.fencing_epoch.map_or(newer_epoch, |known| known.max(newer_epoch)));
        WriterEvent::Fenced { newer_epoch }
    }

    /// Adds the next protection group. Its segments must exist durably, and it must be recorded in the metadata store
    /// (README, rule 13).
    ///
    /// # Panics
    /// Panics if the group would lie beyond the highest page number.
    pub fn add_group(&mut self, membership: Arc<Membership>) -> PgId {
        let pg = PgId::new(u32::try_from(self.groups.len()).expect("groups are numbered in 32 bits"));
        assert!(!self.geometry.page_range_of_group(pg).is_empty(), "{pg} would hold no page");
        self.groups
            .push(ProtectionGroupState::open(pg, InitialGroupState { membership, tail_lsn: Lsn::ZERO }));
        self.mark_read_route_changed(pg);
        pg
    }

    /// Starts a membership change that is already in the metadata store. Until its epoch is on a write quorum of both
    /// the old and the new membership, records must reach a write quorum of both. Has no effect if the membership is
    /// not newer.
    ///
    /// # Panics
    /// Panics if the group does not exist.
    pub fn change_membership(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.activate_group(pg).expect("the group exists").change_membership(membership);
        self.mark_read_route_changed(pg);
    }

    /// Starts repairing a protection group by switching to `membership`, which is already in the metadata store. This
    /// supersedes any change in progress. It takes effect once a read quorum of the previous membership has stored the
    /// new one (README, rule 20).
    pub(crate) fn begin_membership_repair(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.activate_group(pg).expect("the group exists").begin_membership_repair(membership);
        self.mark_read_route_changed(pg);
    }

    /// Replaces a group's membership at once, without a membership change. This is only allowed before the writer has
    /// sent anything. The segments must then be reported as connected again.
    pub(crate) fn reset_membership(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.groups[pg.get() as usize].reset_membership(membership);
        self.mark_read_route_changed(pg);
    }

    /// Registers a membership that is about to be written to the metadata store, or `None` if the change was abandoned.
    /// From now on, records must also reach that membership's write quorum, even before `change_membership` is called.
    /// Its new segment must have the group's PGCL as its join LSN.
    pub(crate) fn set_expected_membership(&mut self, pg: PgId, expected: Option<Arc<Membership>>) {
        self.groups[pg.get() as usize].set_expected_membership(expected);
    }

    /// Raises the lowest read point that any live instance may still request.
    ///
    /// # Panics
    /// Panics if the floor would decrease or exceed VDL.
    pub fn set_read_floor(&mut self, read_floor: Lsn) {
        assert!(
            read_floor >= self.read_floor,
            "the read floor fell from {} to {read_floor}",
            self.read_floor
        );
        self.read_floor = read_floor;
        self.assert_lsn_order();
    }
}

mod positions;
