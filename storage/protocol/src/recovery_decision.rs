//! Decides the state of a volume after a crash, as pure functions of the reports from its sealed (fenced) segments.
//!
//! There is no redo replay. Recovery finds the last consistency point up to which no record is missing, copies the
//! records that only a few segments have, and truncates everything above (SIGMOD 2017, section 4.3; SIGMOD 2018,
//! section 2.4). The design's numbered steps are cited below as "step n".

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PgId, VolumeEpoch};

use crate::batch::LsnRun;
use crate::geometry::Membership;
use crate::history::TruncationHistory;
use crate::ids::SegmentId;
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::SealReport;

/// The reports that one protection group's segments sent when a recovery sealed them.
#[derive(Clone, Debug)]
pub struct GroupSealReports {
    /// The membership that the recovery uses.
    pub membership: Arc<Membership>,
    /// The segments' reports. There is at most one per segment, and all have the recovery's epoch.
    pub reports: Vec<SealReport>,
}

/// What a recovery decides about the end of the log. It depends only on the reports of the sealed segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryDecision {
    /// The LSN up to which no record of the volume is missing.
    pub vcl: Lsn,
    /// The highest consistency point at or below VCL.
    pub vdl: Lsn,
    /// The truncation history that the recovery starts from. Records that it truncates are ignored in what the segments
    /// report, and the recovery's new history extends it.
    pub base_history: Arc<TruncationHistory>,
    /// The new list of truncated LSN ranges: the list that the recovery started from, plus every LSN above VDL that any
    /// writer could have allocated.
    pub history: Arc<TruncationHistory>,
    /// The highest read floor that any segment persisted. No lower read point can be served.
    pub read_floor: Lsn,
    /// For each protection group, the LSN of its last record at or below VDL.
    pub last_lsn_by_group: Vec<Lsn>,
    /// The highest VDL that any segment persisted. Everything up to it was acknowledged to a writer, so it stays
    /// durable even if this recovery fails. In contrast, `vdl` is only certain once the recovery has copied the records
    /// to write quorums.
    pub persisted_vdl: Lsn,
    /// For each protection group, its last record at or below `persisted_vdl`.
    pub persisted_group_tails: Vec<Lsn>,
}

/// Why no recovery decision can be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecisionError {
    /// Too few of this group's undamaged, caught-up segments have reported.
    #[error("protection group {0} has too few clean reports")]
    TooFewReports(PgId),
    /// A segment has a newer membership than the recovery's. `MembershipCore` makes the recovery adopt it.
    #[error("protection group {0} has a newer membership than recovery started with")]
    NewerMembership(PgId),
    /// The states that this group's segments reported to the recovery are inconsistent, with each other or in
    /// themselves. Nothing may be written based on them.
    #[error("the reports of protection group {0} contradict each other")]
    Contradiction(PgId),
    /// The nodes store different protection groups than the recovery started with. It must query the layout again and
    /// restart.
    #[error("the storage nodes hold other protection groups than recovery started with")]
    LayoutChanged,
}

/// The quorum of group 0 that must have been sealed (promised to reject older epochs) before a recovery decides on the
/// end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequiredSealQuorum {
    WriteQuorum,
    /// A read quorum of segments must have fenced older writers. That is enough to serve page reads before the recovery
    /// is complete (README, rule 28).
    ReadQuorum,
}

/// The seal report of a segment that counts in the recovery's quorum, together with the SCL that the segment has after
/// earlier truncations are applied.
#[derive(Clone, Debug)]
struct QuorumMemberReport<'a> {
    report: &'a SealReport,
    scl: Lsn,
}

/// Decides the volume's recovered state, such as its VDL, from the reports of the sealed segments. This is steps 3, 4
/// and 6 of recovery.
///
/// # Errors
/// Fails if more reports are needed, or the reports are inconsistent.
pub fn decide_recovery(
    epoch: VolumeEpoch,
    allocation_limit: u64,
    groups: &[GroupSealReports],
) -> Result<RecoveryDecision, DecisionError> {
    decide_recovery_with_quorum(
        epoch,
        allocation_limit,
        groups,
        RequiredSealQuorum::WriteQuorum,
        BugInjection::default(),
    )
}

pub(crate) fn decide_recovery_with_quorum(
    epoch: VolumeEpoch,
    allocation_limit: u64,
    groups: &[GroupSealReports],
    promises: RequiredSealQuorum,
    bugs: BugInjection,
) -> Result<RecoveryDecision, DecisionError> {
    for (pg, group) in with_pg_ids(groups) {
        check_group_seal_quorum(pg, group, epoch, promises, bugs)?;
    }
    let base = truncation_history_to_extend(groups, epoch, bugs);
    let mut voices = Vec::with_capacity(groups.len());
    for (pg, group) in with_pg_ids(groups) {
        voices.push(report_with_highest_scl(pg, group, &base, bugs)?);
    }
    let all_voters = || groups.iter().flat_map(|g| voting_reports(g, bugs));
    let persisted =
        all_voters().map(|r| base.clamp_to_untruncated(r.persisted_vdl)).max().unwrap_or(Lsn::ZERO);
    let (vcl, vdl) = find_vcl_and_vdl(persisted, &voices);
    let tails_at = |vdl| -> Result<Vec<Lsn>, DecisionError> {
        with_pg_ids(groups).zip(&voices).map(|((pg, _), voice)| group_tail_at_vdl(pg, voice, vdl)).collect()
    };
    let (group_tails, persisted_group_tails) = (tails_at(vdl)?, tails_at(persisted)?);
    let limit_from = vdl.max(base.end_lsn());
    let upto = limit_from.checked_add(allocation_limit).filter(|upto| *upto < Lsn::MAX);
    // Only incorrect reports can exhaust the LSN space.
    let mut upto = upto.ok_or(DecisionError::Contradiction(PgId::new(0)))?;
    if bugs.has(InjectedBug::TruncateOnlySeenLsns) {
        upto = all_voters().map(|r| r.scl).max().unwrap_or(Lsn::ZERO).max(limit_from).next();
    }
    let history =
        base.with_truncation(epoch, vdl, upto).map_err(|_| DecisionError::Contradiction(PgId::new(0)))?;
    let read_floor = all_voters().map(|r| r.read_floor).max().unwrap_or(Lsn::ZERO).min(vdl);
    let history = Arc::new(history);
    let persisted_vdl = persisted;
    Ok(RecoveryDecision {
        vcl,
        vdl,
        base_history: base,
        history,
        read_floor,
        last_lsn_by_group: group_tails,
        persisted_vdl,
        persisted_group_tails,
    })
}

fn with_pg_ids(groups: &[GroupSealReports]) -> impl Iterator<Item = (PgId, &GroupSealReports)> {
    (0_u32..).map(PgId::new).zip(groups)
}

/// Returns the segments' responses that count toward a recovery's quorum. A response counts if its segment is a member
/// of the group, has caught up since joining, and can read back its data.
pub(crate) fn voting_reports(
    group: &GroupSealReports,
    bugs: BugInjection,
) -> impl Iterator<Item = &SealReport> {
    let is_member = |r: &&SealReport| group.membership.member(r.from.segment).is_some();
    let joined =
        move |r: &&SealReport| r.has_caught_up_once || bugs.has(InjectedBug::JoiningSegmentCountsEarly);
    group.reports.iter().filter(is_member).filter(joined).filter(|r| r.is_healthy())
}

impl SealReport {
    /// Whether the segment can read back the data that it reports: it is neither damaged nor removed from its group.
    pub fn is_healthy(&self) -> bool {
        self.is_undamaged && self.membership.member(self.from.segment).is_some()
    }
}

/// Step 2 of recovery: checks that a read quorum of a protection group's undamaged, caught-up segments has reported. In
/// group 0, a write quorum must also have been sealed (promised to reject older epochs), so that two recoveries cannot
/// both pass.
fn check_group_seal_quorum(
    pg: PgId,
    group: &GroupSealReports,
    epoch: VolumeEpoch,
    promises: RequiredSealQuorum,
    bugs: BugInjection,
) -> Result<(), DecisionError> {
    if group.reports.iter().any(|r| r.volume_epoch != epoch || r.from.pg != pg) {
        return Err(DecisionError::Contradiction(pg));
    }
    if group.reports.iter().any(|r| r.membership.epoch() > group.membership.epoch())
        && !bugs.has(InjectedBug::StaleMembershipTrusted)
    {
        return Err(DecisionError::NewerMembership(pg));
    }
    let votes = |s: SegmentId| voting_reports(group, bugs).any(|r| r.from.segment == s);
    let promised = |s: SegmentId| group.reports.iter().any(|r| r.from.segment == s);
    let enough = group.membership.read_quorum().is_satisfied(votes)
        && (pg != PgId::new(0)
            || promises == RequiredSealQuorum::ReadQuorum
            || group.membership.write_quorum().is_satisfied(promised));
    if enough { Ok(()) } else { Err(DecisionError::TooFewReports(pg)) }
}

/// Step 6 of recovery: chooses the existing truncation history to extend. For each protection group it finds the newest
/// history reported, and of those it takes the one with the lowest epoch.
///
/// Any newer history is missing from some group. So it was written by a recovery that never completed, because
/// completion needs a write quorum of every group. Its range must be ignored, or it would truncate records acknowledged
/// to a later writer (`storage/protocol/README.md`, rule 10).
fn truncation_history_to_extend(
    groups: &[GroupSealReports],
    epoch: VolumeEpoch,
    bugs: BugInjection,
) -> Arc<TruncationHistory> {
    let highest = |g: &GroupSealReports| voting_reports(g, bugs).map(|r| r.history.epoch()).max();
    // Ignore an empty last group, because writers may have opened the volume without it.
    let is_empty = |g| {
        voting_reports(g, bugs).all(|r| r.scl == Lsn::ZERO) && !bugs.has(InjectedBug::AbandonedHistoryTrusted)
    };
    let witnesses = match groups {
        [others @ .., last] if !others.is_empty() && is_empty(last) => others,
        all => all,
    };
    let e = witnesses.iter().filter_map(highest).min().unwrap_or(VolumeEpoch::ZERO);
    let all = || groups.iter().flat_map(|g| voting_reports(g, bugs)).map(|r| &r.history);
    if bugs.has(InjectedBug::EarlierTruncationsDropped) {
        return Arc::new(TruncationHistory::new(VolumeEpoch::ZERO));
    }
    if bugs.has(InjectedBug::TruncationHistoriesMerged) {
        return Arc::new(merged_history(all(), epoch));
    }
    let found = all().find(|h| h.epoch() == e);
    found.map_or_else(|| Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)), Arc::clone)
}

/// Returns the union of the truncated LSN ranges in all the truncation histories that segments have reported. Only used
/// by the injected bug `TruncationHistoriesMerged`.
fn merged_history<'a>(
    all: impl Iterator<Item = &'a Arc<TruncationHistory>>,
    epoch: VolumeEpoch,
) -> TruncationHistory {
    let mut ranges: Vec<_> = all.flat_map(|h| h.ranges().iter().copied()).collect();
    ranges.sort_by_key(|r| (r.start_lsn, core::cmp::Reverse(r.end_lsn)));
    let mut union = TruncationHistory::new(VolumeEpoch::ZERO);
    for (at, range) in ranges.iter().enumerate() {
        let number = VolumeEpoch::new(epoch.get().min(at as u64 + 1));
        union = union.with_truncation(number, range.start_lsn, range.end_lsn).unwrap_or(union);
    }
    union
}

/// Chooses the report that represents a group (step 3): the one with the **highest** SCL. Every acknowledged record is
/// on a write quorum, which intersects the reporting segments, so the highest SCL covers them all. A lower one would
/// lose acknowledged commits (README, rule 9).
fn report_with_highest_scl<'a>(
    pg: PgId,
    group: &'a GroupSealReports,
    base: &TruncationHistory,
    bugs: BugInjection,
) -> Result<QuorumMemberReport<'a>, DecisionError> {
    let heard = voting_reports(group, bugs).filter_map(|report| {
        is_report_consistent(report).then_some(())?;
        Some(QuorumMemberReport { report, scl: reported_scl_after_truncation(report, base)? })
    });
    let chosen = if bugs.has(InjectedBug::RecoveryUsesLowestScl) {
        heard.min_by_key(|v| v.scl)
    } else {
        heard.max_by_key(|v| v.scl)
    };
    chosen.ok_or(DecisionError::Contradiction(pg))
}

/// Whether a report's positions are consistent with each other. The report comes from the network and is not trusted.
fn is_report_consistent(report: &SealReport) -> bool {
    let runs_link = report.contiguous_runs.windows(2).all(|w| w[1].prev_volume_lsn >= w[0].last);
    let starts = report.contiguous_runs.first().is_none_or(|r| r.first > report.persisted_vdl);
    let ends = report.contiguous_runs.last().map_or(report.chain_base_lsn, |r| r.last);
    let cpls_inside =
        report.cpls.iter().all(|c| report.contiguous_runs.iter().any(|r| r.first <= *c && *c <= r.last));
    let base_below = report.chain_base_lsn <= report.persisted_vdl;
    runs_link && starts && cpls_inside && base_below && ends == report.scl
}

/// Returns a segment's reported SCL, lowered to just before the first record that the truncation history `base`
/// removes. `base` may be newer than the segment's own history. Returns `None` if the truncation starts below the
/// records that the report lists.
pub(crate) fn reported_scl_after_truncation(report: &SealReport, base: &TruncationHistory) -> Option<Lsn> {
    if base.is_truncated(report.chain_base_lsn) {
        return None;
    }
    let mut scl = report.chain_base_lsn;
    for run in &report.contiguous_runs {
        match base.first_truncated_lsn(run.first, run.last) {
            None => scl = run.last,
            Some(voided) if voided > run.first => return voided.checked_sub(1),
            Some(_) => return Some(scl),
        }
    }
    Some(scl)
}

/// Follows the volume's record chain from the highest persisted VDL (step 4 of recovery). VCL is where the chain
/// breaks, and VDL is the last consistency point at or below VCL.
fn find_vcl_and_vdl(persisted_vdl: Lsn, voices: &[QuorumMemberReport<'_>]) -> (Lsn, Lsn) {
    let runs_of = |v: &QuorumMemberReport<'_>| -> Vec<LsnRun> {
        let live = v.report.contiguous_runs.iter().filter(|r| r.first <= v.scl);
        live.map(|r| LsnRun { last: r.last.min(v.scl), ..*r }).collect()
    };
    let mut runs: Vec<LsnRun> = voices.iter().flat_map(runs_of).collect();
    runs.sort_unstable_by_key(|r| r.first);
    let mut vcl = persisted_vdl;
    for run in runs.iter().filter(|r| r.last > persisted_vdl) {
        if run.first > vcl && run.prev_volume_lsn != vcl {
            break;
        }
        vcl = vcl.max(run.last);
    }
    // A report under an older history may list truncated consistency points, namely those above its live SCL.
    let cpls = voices.iter().flat_map(|v| v.report.cpls.iter().filter(|c| **c <= v.scl));
    let vdl = cpls.copied().filter(|c| *c > persisted_vdl && *c <= vcl).max().unwrap_or(persisted_vdl);
    (vcl, vdl)
}

/// Returns the LSN of a protection group's last record at or below `vdl`, according to one segment's report to the
/// recovery.
fn group_tail_at_vdl(pg: PgId, voice: &QuorumMemberReport<'_>, vdl: Lsn) -> Result<Lsn, DecisionError> {
    if voice.report.persisted_vdl > vdl {
        return Err(DecisionError::Contradiction(pg));
    }
    let below = voice.report.contiguous_runs.iter().rev().find(|r| r.first <= vdl);
    Ok(below.map_or(voice.report.chain_base_lsn, |r| r.last.min(vdl).min(voice.scl)))
}
