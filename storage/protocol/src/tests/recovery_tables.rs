//! Table-driven tests of what a recovery decides from the states that the segments report. They cover the known cases,
//! and the tests with random schedules search for unknown ones.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::{PgId, VolumeEpoch};

use super::{lsn, member, six_members};
use crate::batch::LsnRun;
use crate::geometry::Membership;
use crate::history::{TruncatedRange, TruncationHistory};
use crate::ids::{RequestId, SegmentId};
use crate::message::{Address, SealReport};
use crate::recovery_decision::{DecisionError, GroupSealReports, RecoveryDecision, decide_recovery};

const EPOCH: VolumeEpoch = VolumeEpoch::new(9);
const ALLOCATION_LIMIT: u64 = 100;

fn history(epoch: u64, ranges: &[(u64, u64, u64)]) -> Arc<TruncationHistory> {
    let range = |&(after, upto, by): &(u64, u64, u64)| TruncatedRange {
        start_lsn: lsn(after),
        end_lsn: lsn(upto),
        epoch: VolumeEpoch::new(by),
    };
    let ranges = ranges.iter().map(range).collect();
    Arc::new(TruncationHistory::from_ranges(VolumeEpoch::new(epoch), ranges).expect("a history"))
}

/// Runs of records, each as (previous LSN in the volume, first, last).
type LsnRuns<'a> = &'a [(u64, u64, u64)];

/// Builds a segment's report to a recovery. `runs` lists its runs of records above `persisted_vdl`, each as (previous
/// LSN in the volume, first LSN, last LSN).
fn seal_report(
    segment: u64,
    persisted_vdl: u64,
    base: u64,
    runs: &[(u64, u64, u64)],
    cpls: &[u64],
) -> SealReport {
    let chain: Vec<LsnRun> = runs
        .iter()
        .map(|&(prev, first, last)| LsnRun { prev_volume_lsn: lsn(prev), first: lsn(first), last: lsn(last) })
        .collect();
    SealReport {
        from: Address { pg: PgId::new(((segment - 1) / 6) as u32), segment: SegmentId::new(segment) },
        request: RequestId::new(1),
        volume_epoch: EPOCH,
        membership: six_members((segment - 1) / 6 * 6 + 1),
        has_caught_up_once: true,
        is_undamaged: true,
        history: history(1, &[]),
        scl: chain.last().map_or(lsn(base), |r| r.last),
        persisted_vdl: lsn(persisted_vdl),
        read_floor: lsn(0),
        chain_base_lsn: lsn(base),
        contiguous_runs: chain,
        cpls: cpls.iter().map(|c| lsn(*c)).collect(),
    }
}

fn group_reports(pg: u64, reports: Vec<SealReport>) -> GroupSealReports {
    GroupSealReports { membership: six_members(pg * 6 + 1), reports }
}

fn expect_decision(groups: &[GroupSealReports]) -> RecoveryDecision {
    decide_recovery(EPOCH, ALLOCATION_LIMIT, groups).expect("enough is known")
}

/// Makes the recovery decision for a volume with one protection group. Each element of `reports` is one segment's
/// (persisted VDL, last record at or below that VDL, last record). Every third record ends a mini-transaction.
fn decide_for_one_group(reports: &[(u64, u64, u64)]) -> RecoveryDecision {
    let reports = (1..).zip(reports).map(|(segment, &(persisted, base, last))| {
        let cpls: Vec<u64> = (persisted + 1..=last).filter(|l| l % 3 == 0).collect();
        let runs = [(persisted, persisted + 1, last)];
        let runs = if last > persisted { &runs[..] } else { &[] };
        seal_report(segment, persisted, base, runs, &cpls)
    });
    expect_decision(&[group_reports(0, reports.collect())])
}

#[test]
fn recovery_derives_vcl_and_vdl_from_the_highest_scl_in_a_group() {
    // Each case has the reports, then the expected VCL and VDL.
    let table: [(LsnRuns<'_>, u64, u64); 5] = [
        (&[(0, 0, 0), (0, 0, 0), (0, 0, 0), (0, 0, 0)], 0, 0),
        (&[(0, 0, 10), (0, 0, 7), (0, 0, 0), (0, 0, 2)], 10, 9),
        (&[(3, 3, 10), (6, 6, 9), (0, 0, 4), (0, 0, 4)], 10, 9),
        // There are no records above the persisted VDL.
        (&[(6, 6, 6), (0, 0, 4), (0, 0, 4), (0, 0, 4)], 6, 6),
        // One segment has persisted a VDL beyond its own records.
        (&[(9, 4, 4), (0, 0, 9), (0, 0, 4), (0, 0, 4)], 9, 9),
    ];
    for (reports, vcl, vdl) in table {
        let decision = decide_for_one_group(reports);
        assert_eq!((decision.vcl, decision.vdl), (lsn(vcl), lsn(vdl)), "{reports:?}");
        assert_eq!(decision.last_lsn_by_group, [lsn(vdl)], "{reports:?}");
        let expected =
            TruncatedRange { start_lsn: lsn(vdl), end_lsn: lsn(vdl + ALLOCATION_LIMIT), epoch: EPOCH };
        assert_eq!(decision.history.ranges(), [expected], "{reports:?}");
    }
}

/// Returns four copies of a seal report, as if sent by four segments with consecutive IDs.
fn four_identical_reports(first: SealReport) -> Vec<SealReport> {
    let at = first.from.segment.get();
    let copy = |n: u64| SealReport {
        from: Address { segment: SegmentId::new(at + n), ..first.from },
        ..first.clone()
    };
    (0..4).map(copy).collect()
}

#[test]
fn recovery_follows_the_record_chain_across_protection_groups() {
    let one = seal_report(1, 0, 0, &[(0, 1, 2), (4, 5, 6), (8, 9, 9)], &[2, 6]);
    // Each case has the other group's records, then the expected VCL, VDL and tails.
    type Row<'a> = (LsnRuns<'a>, &'a [u64], u64, u64, [u64; 2]);
    let table: [Row<'_>; 4] = [
        (&[(2, 3, 4), (6, 7, 8)], &[8], 9, 8, [6, 8]),
        (&[(2, 3, 4), (6, 7, 7)], &[], 7, 6, [6, 4]),
        (&[(2, 3, 3)], &[], 3, 2, [2, 0]),
        (&[], &[], 2, 2, [2, 0]),
    ];
    for (runs, cpls, vcl, vdl, tails) in table {
        let other = seal_report(7, 0, 0, runs, cpls);
        let decision = expect_decision(&[
            group_reports(0, four_identical_reports(one.clone())),
            group_reports(1, four_identical_reports(other)),
        ]);
        assert_eq!((decision.vcl, decision.vdl), (lsn(vcl), lsn(vdl)), "{runs:?}");
        assert_eq!(decision.last_lsn_by_group, tails.map(lsn), "{runs:?}");
    }
}

/// Tests that segments may rely on a VDL they have persisted even before the recovery has finished copying records. A
/// VDL that was acknowledged to a writer stays durable.
#[test]
fn the_persisted_vdl_is_final_before_recovery_finishes_copying_records() {
    // One group has no persisted VDL, and the other has one between its records. Each case has that VDL and the
    // expected tails at it.
    let one = seal_report(1, 0, 0, &[(0, 1, 2), (4, 5, 6), (8, 9, 9)], &[2, 6]);
    for (persisted, base, runs, tails) in [
        (0, 0, &[(2, 3, 4), (6, 7, 8)][..], [0, 0]),
        (4, 4, &[(6, 7, 8)], [2, 4]),
        (6, 4, &[(6, 7, 8)], [6, 4]),
    ] {
        let other = seal_report(7, persisted, base, runs, &[8]);
        let decision = expect_decision(&[
            group_reports(0, four_identical_reports(one.clone())),
            group_reports(1, four_identical_reports(other)),
        ]);
        assert_eq!(decision.vdl, lsn(8), "{persisted}");
        assert_eq!(decision.persisted_vdl, lsn(persisted));
        assert_eq!(decision.persisted_group_tails, tails.map(lsn), "{persisted}");
    }
}

/// The volume chain continues above a truncated range.
#[test]
fn recovery_follows_the_record_chain_across_truncated_ranges() {
    let lived = history(2, &[(5, 50, 2)]);
    let with = |mut r: SealReport| {
        r.history = Arc::clone(&lived);
        r
    };
    let one = with(seal_report(1, 0, 0, &[(0, 1, 5), (5, 51, 53)], &[5, 53]));
    let decision = expect_decision(&[group_reports(0, four_identical_reports(one))]);
    assert_eq!((decision.vcl, decision.vdl), (lsn(53), lsn(53)));
    let expected = [
        TruncatedRange { start_lsn: lsn(5), end_lsn: lsn(50), epoch: VolumeEpoch::new(2) },
        TruncatedRange { start_lsn: lsn(53), end_lsn: lsn(153), epoch: EPOCH },
    ];
    assert_eq!(decision.history.ranges(), expected);
    // Nothing was written since the last recovery, so the limit counts from the end of the truncated range, not from
    // VDL.
    let quiet = with(seal_report(1, 5, 5, &[], &[]));
    let decision = expect_decision(&[group_reports(0, four_identical_reports(quiet))]);
    assert_eq!(
        decision.history.ranges(),
        [TruncatedRange { start_lsn: lsn(5), end_lsn: lsn(150), epoch: EPOCH }]
    );
}

/// A segment that missed a recovery still has records that the recovery truncated, including consistency points.
#[test]
fn truncated_records_of_an_absent_segment_do_not_count() {
    let lived = history(2, &[(5, 50, 2)]);
    let mut absent = seal_report(1, 0, 0, &[(0, 1, 9)], &[5, 8, 9]);
    absent.from.segment = SegmentId::new(6);
    let mut present = seal_report(1, 0, 0, &[(0, 1, 5), (5, 51, 51)], &[5]);
    present.history = Arc::clone(&lived);
    let mut reports = four_identical_reports(present.clone());
    reports.push(absent.clone());
    let decision = expect_decision(&[group_reports(0, reports)]);
    assert_eq!((decision.vcl, decision.vdl), (lsn(51), lsn(5)));
    // The same applies if the absent segment has the most live records.
    present.contiguous_runs.clear();
    (present.scl, present.cpls) = (lsn(0), vec![]);
    let mut reports = four_identical_reports(present);
    reports.push(absent);
    let decision = expect_decision(&[group_reports(0, reports.clone())]);
    assert_eq!((decision.vcl, decision.vdl, decision.last_lsn_by_group), (lsn(5), lsn(5), vec![lsn(5)]));
    // It also applies if the volume continues in another group, past the truncated consistency points.
    let mut other = seal_report(7, 0, 0, &[(5, 51, 51)], &[]);
    other.history = Arc::clone(&lived);
    let decision =
        expect_decision(&[group_reports(0, reports), group_reports(1, four_identical_reports(other))]);
    assert_eq!(
        (decision.vcl, decision.vdl, decision.last_lsn_by_group),
        (lsn(51), lsn(5), vec![lsn(5), lsn(0)])
    );
}

/// Tests which truncation history a recovery starts from. It takes the newest history of each protection group, and of
/// those chooses the one with the lowest epoch.
#[test]
fn the_history_of_an_incomplete_recovery_is_ignored() {
    let (opened, unopened) = (history(2, &[(0, 10, 2)]), history(3, &[(0, 10, 2), (12, 110, 3)]));
    let groups = |in_second: &Arc<TruncationHistory>| {
        let mut first = four_identical_reports(seal_report(1, 0, 0, &[(0, 11, 15)], &[12, 15]));
        first.iter_mut().for_each(|r| r.history = Arc::clone(&opened));
        first[1].history = Arc::clone(&unopened);
        (first[1].scl, first[1].cpls) = (lsn(12), vec![lsn(12)]);
        first[1].contiguous_runs[0].last = lsn(12);
        let mut second = four_identical_reports(seal_report(7, 0, 0, &[], &[]));
        second.iter_mut().for_each(|r| r.history = Arc::clone(in_second));
        // An empty last group is ignored, because writers may have opened the volume without it.
        let third = four_identical_reports(seal_report(13, 0, 0, &[], &[]));
        [group_reports(0, first), group_reports(1, second), group_reports(2, third)]
    };
    let decision = expect_decision(&groups(&opened));
    assert_eq!((decision.base_history.epoch(), decision.vdl), (VolumeEpoch::new(2), lsn(15)));
    assert!(!decision.history.is_truncated(lsn(13)));
    // Once every group has the history, its recovery may have completed, so it is used.
    let decision = expect_decision(&groups(&unopened));
    assert_eq!((decision.base_history.epoch(), decision.vdl), (VolumeEpoch::new(3), lsn(12)));
    assert!(decision.history.is_truncated(lsn(13)));
}

#[test]
fn recovery_makes_no_decision_from_insufficient_seal_reports() {
    let whole = || four_identical_reports(seal_report(1, 0, 0, &[(0, 1, 3)], &[3]));
    let spoiled = |spoil: fn(&mut SealReport), count: usize| {
        let mut reports = whole();
        reports.iter_mut().take(count).for_each(spoil);
        decide_recovery(EPOCH, ALLOCATION_LIMIT, &[group_reports(0, reports)]).map(|d| d.vdl)
    };
    let pg = PgId::new(0);
    let few = Err(DecisionError::TooFewReports(pg));
    let contradiction = Err(DecisionError::Contradiction(pg));
    // Four promises are enough for group 0, even if one is from a segment that cannot vote.
    type Row = (fn(&mut SealReport), usize, Result<u64, DecisionError>);
    let table: [Row; 9] = [
        (|_| {}, 0, Ok(3)),
        (|r| r.is_undamaged = false, 1, Ok(3)),
        (|r| r.is_undamaged = false, 2, few.clone()),
        (|r| r.has_caught_up_once = false, 2, few),
        (|r| r.volume_epoch = VolumeEpoch::new(8), 1, contradiction.clone()),
        (|r| r.from.pg = PgId::new(1), 1, contradiction.clone()),
        (|r| r.chain_base_lsn = lsn(1), 4, contradiction.clone()),
        (|r| r.scl = lsn(4), 4, contradiction.clone()),
        (|r| r.cpls = vec![lsn(7)], 4, contradiction),
    ];
    for (at, (spoil, count, expected)) in table.into_iter().enumerate() {
        assert_eq!(spoiled(spoil, count), expected.map(lsn), "row {at}");
    }
    let mut reports = whole();
    reports.truncate(3);
    let three = decide_recovery(EPOCH, ALLOCATION_LIMIT, &[group_reports(0, reports)]);
    assert_eq!(three, Err(DecisionError::TooFewReports(pg)), "group 0 needs a write quorum of promises");
    let mut second = four_identical_reports(seal_report(7, 0, 0, &[], &[]));
    second.truncate(3);
    assert!(
        decide_recovery(
            EPOCH,
            ALLOCATION_LIMIT,
            &[group_reports(0, whole()), group_reports(1, second.clone())]
        )
        .is_ok()
    );
    second.truncate(2);
    let two =
        decide_recovery(EPOCH, ALLOCATION_LIMIT, &[group_reports(0, whole()), group_reports(1, second)]);
    assert_eq!(two, Err(DecisionError::TooFewReports(PgId::new(1))));
}

/// Incorrect segment reports can exhaust the LSN space, so that a new writer could not allocate a single LSN. The
/// recovery must reject them.
#[test]
fn recovery_rejects_reports_that_would_exhaust_the_lsn_space() {
    for (persisted_vdl, decided) in [(u64::MAX - 101, true), (u64::MAX - 100, false), (u64::MAX, false)] {
        let reports = four_identical_reports(seal_report(1, persisted_vdl, 0, &[], &[]));
        assert_eq!(
            decide_recovery(EPOCH, ALLOCATION_LIMIT, &[group_reports(0, reports)]).is_ok(),
            decided,
            "{persisted_vdl}"
        );
    }
}

#[test]
fn recovery_restarts_when_a_segment_reports_a_newer_membership() {
    let next: Arc<Membership> =
        Arc::new(six_members(1).with_replacement(SegmentId::new(6), member(20, 0)).expect("a change"));
    let mut reports = four_identical_reports(seal_report(1, 0, 0, &[], &[]));
    reports[2].membership = Arc::clone(&next);
    let decision = decide_recovery(EPOCH, ALLOCATION_LIMIT, &[group_reports(0, reports.clone())]);
    assert_eq!(decision, Err(DecisionError::NewerMembership(PgId::new(0))));
    // Once the recovery has the new membership, it needs a read quorum of either outcome, not counting the joining
    // segment.
    let known = GroupSealReports { membership: next, reports };
    assert!(decide_recovery(EPOCH, ALLOCATION_LIMIT, &[known]).is_ok());
}
