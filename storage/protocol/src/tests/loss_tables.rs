//! Tests that nothing relies on records or promises that a damaged segment has lost (README, rules 31 to 33).

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::{MembershipEpoch, PgId};

use super::segment_harness::*;
use super::writer_tables::status;
use super::{consecutive_batch, lsn, member, six_members};
use crate::RejectReason;
use crate::geometry::{GroupMember, Membership};
use crate::history::TruncationHistory;
use crate::ids::SegmentId;
use crate::message::*;
use crate::segment::{SegmentCore, SegmentOutput, SuspectedLoss};
use crate::volume_recovery::{RecoveryCore, RecoveryState};

/// A segment that has the records up to 5 under epoch 3, and may have acknowledged more.
fn segment_with_corrupt_log() -> SegmentCore {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    complete_flush(&mut core, 1);
    core.suspect_loss(SuspectedLoss::Records);
    core
}

#[test]
fn only_peers_that_have_fenced_the_writer_refute_a_loss() {
    // Each case has the peers' promise and SCL.
    for (promise, scl, is_refuted) in [(3, 5, false), (4, 6, false), (4, 5, true)] {
        let mut core = segment_with_corrupt_log();
        seal(&mut core, 4);
        complete_control_flush(&mut core, 1);
        for peer in 2..=6 {
            core.on_peer_status(&Status { volume_epoch: epoch(promise), ..status(peer, scl, 3, 1) });
        }
        assert_eq!(core.is_loss_refuted_by_peers(), is_refuted, "{promise}, {scl}");
        assert_eq!(core.must_ask_about_loss(), promise == 3);
    }
}

#[test]
fn a_damaged_segment_needs_the_records_above_vdl_that_its_writer_does_not_resend() {
    let mut core = segment_with_corrupt_log();
    core.on_append(WRITER, append_message(3, 5, Some(consecutive_batch(7, 8, 9))));
    complete_flush(&mut core, 2);
    assert!(core.suspects_loss());
    append(&mut core, 5, 6, 7);
    complete_flush(&mut core, 3);
    assert!(!core.suspects_loss());
}

#[test]
fn a_damaged_segment_does_not_wait_for_truncated_records() {
    let mut core = segment_with_corrupt_log();
    core.on_append(WRITER, append_message(3, 5, Some(consecutive_batch(7, 8, 9))));
    let history = TruncationHistory::new(epoch(3)).with_truncation(epoch(4), lsn(5), lsn(50));
    write_history(&mut core, 4, &history.expect("a history"));
    complete_control_flush(&mut core, 1);
    core.on_append(WRITER, append_message(4, 5, None));
    assert!(!core.suspects_loss());
}

/// The report of a segment that has promised epoch 4, and has the records up to 5.
fn report(segment: u64, membership: &Arc<Membership>, is_undamaged: bool) -> Message {
    let report = SealReport {
        from: status(segment, 5, 3, 1).from,
        request: REQUEST,
        volume_epoch: epoch(4),
        membership: Arc::clone(membership),
        has_caught_up_once: true,
        is_undamaged,
        history: Arc::new(TruncationHistory::new(epoch(3))),
        scl: lsn(5),
        persisted_vdl: lsn(5),
        read_floor: lsn(0),
        chain_base_lsn: lsn(5),
        contiguous_runs: Vec::new(),
        cpls: Vec::new(),
    };
    Message::SealReport(report.into())
}

fn sent_messages(recovery: &mut RecoveryCore) -> Vec<Message> {
    core::iter::from_fn(|| recovery.poll_output()).map(|(_, message)| message).collect()
}

#[test]
fn a_recovery_asks_damaged_segments_again_while_it_lacks_a_quorum() {
    let membership = six_members(1);
    let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
    (1..=6).for_each(|segment| recovery.on_message(&report(segment, &membership, segment <= 3)));
    sent_messages(&mut recovery);
    recovery.on_tick();
    let seals = sent_messages(&mut recovery).into_iter().filter(|sent| matches!(sent, Message::Seal(_)));
    assert_eq!(Vec::from_iter(seals.map(|seal| seal.address().segment.get())), [4, 5, 6]);
    assert!(!recovery.is_sealed());
    recovery.on_message(&report(5, &membership, true));
    confirm_with(&mut recovery, |_| Some((4, 5)));
    assert_eq!(*recovery.state(), RecoveryState::Truncating);
}

#[test]
fn a_recovery_with_two_of_three_reports_checks_that_they_still_hold() {
    let members = (1..=3).map(|segment| member(segment, 0)).collect();
    let membership = Membership::with_default_quorums(MembershipEpoch::new(1), members);
    let membership = Arc::new(membership.expect("three equal members"));
    // Each case has the first segment's promise, its SCL and whether it is undamaged, after the second has promised.
    for (promise, scl, is_undamaged, expected) in [
        (4, 5, true, RecoveryState::Truncating),
        (3, 5, false, RecoveryState::Fenced(epoch(4))),
        (4, 5, false, RecoveryState::Fenced(epoch(4))),
        (4, 6, true, RecoveryState::Fenced(epoch(4))),
        (7, 5, true, RecoveryState::Fenced(epoch(7))),
    ] {
        let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
        recovery.request_early_reads();
        (1..=2).for_each(|segment| recovery.on_message(&report(segment, &membership, true)));
        sent_messages(&mut recovery);
        recovery.on_tick();
        assert_eq!(recovery.decision(), None);
        for sent in sent_messages(&mut recovery) {
            let Message::StatusRequest(StatusRequest { to, request }) = sent else { continue };
            let unchanged = Status { request, volume_epoch: epoch(4), ..status(to.segment.get(), 5, 3, 1) };
            let first = Status { volume_epoch: epoch(promise), scl: lsn(scl), is_undamaged, ..unchanged };
            recovery.on_message(&Message::Status(if to.segment.get() == 1 { first } else { unchanged }));
        }
        recovery.on_tick();
        assert_eq!(*recovery.state(), expected, "{promise}, {scl}, {is_undamaged}");
    }
}

#[test]
fn a_recovery_confirms_its_reports_again_under_a_newer_membership() {
    let [old, new] = [(1, 2), (2, 4)].map(|(number, second)| {
        let second = GroupMember { segment: SegmentId::new(second), ..member(2, 0) };
        let members = vec![member(1, 0), second, member(3, 0)];
        Arc::new(Membership::with_default_quorums(MembershipEpoch::new(number), members).expect("valid"))
    });
    let confirm = |recovery: &mut RecoveryCore, segments: &[u64]| {
        for sent in sent_messages(recovery) {
            if let Message::StatusRequest(StatusRequest { to, request }) = sent
                && segments.contains(&to.segment.get())
            {
                let status = Status { request, volume_epoch: epoch(4), ..status(to.segment.get(), 5, 3, 1) };
                recovery.on_message(&Message::Status(status));
            }
        }
    };
    let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&old)]);
    (1..=2).for_each(|segment| recovery.on_message(&report(segment, &old, true)));
    recovery.set_paused(true);
    recovery.on_tick();
    confirm(&mut recovery, &[1, 2]);
    assert!(recovery.adopt_membership(PgId::new(0), Arc::clone(&new)));
    recovery.on_message(&report(4, &new, true));
    recovery.on_tick();
    // Segment 1 may have lost its promise before segment 4 made its own.
    for (segment, is_decided) in [(4, false), (1, true)] {
        confirm(&mut recovery, &[segment]);
        recovery.on_tick();
        assert_eq!(recovery.decision().is_some(), is_decided, "{segment}");
    }
}

/// Answers the recovery's confirmations. `state` gives a segment's promise and SCL, unless it is silent.
fn confirm_with(recovery: &mut RecoveryCore, state: impl Fn(u64) -> Option<(u64, u64)>) {
    for sent in sent_messages(recovery) {
        if let Message::StatusRequest(StatusRequest { to, request }) = sent
            && let Some((promise, scl)) = state(to.segment.get())
        {
            let status =
                Status { request, volume_epoch: epoch(promise), ..status(to.segment.get(), scl, 3, 1) };
            recovery.on_message(&Message::Status(status));
        }
    }
}

#[test]
fn a_recovery_with_four_of_six_reports_checks_that_they_still_hold() {
    let membership = six_members(1);
    // Each case has the state of the first two segments, which form a write quorum with the two silent ones.
    for (first_two, expected) in [
        (Some((4, 5)), RecoveryState::Truncating),
        (None, RecoveryState::Sealing),
        (Some((3, 6)), RecoveryState::Fenced(epoch(4))),
        (Some((4, 6)), RecoveryState::Fenced(epoch(4))),
    ] {
        let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
        (1..=4).for_each(|segment| recovery.on_message(&report(segment, &membership, true)));
        recovery.on_tick();
        confirm_with(&mut recovery, |segment| if segment <= 2 { first_two } else { Some((4, 5)) });
        assert_eq!(*recovery.state(), expected, "{first_two:?}");
    }
}

#[test]
fn a_recovery_that_hears_from_every_segment_confirms_nothing() {
    let membership = six_members(1);
    let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
    (1..=6).for_each(|segment| recovery.on_message(&report(segment, &membership, true)));
    assert_eq!(*recovery.state(), RecoveryState::Truncating);
    assert!(!sent_messages(&mut recovery).iter().any(|sent| matches!(sent, Message::StatusRequest(_))));
}

#[test]
fn early_reads_truncate_no_record_that_a_lost_promise_let_the_old_writer_commit() {
    let membership = six_members(1);
    // Each case has the SCL of the three late segments, and the state of the first one, which forms a write quorum with them.
    for (late_scl, first, expected) in [
        (6, Some((4, 5)), RecoveryState::Truncating),
        (6, Some((3, 6)), RecoveryState::Fenced(epoch(4))),
        (6, None, RecoveryState::Fenced(epoch(4))),
        (5, None, RecoveryState::Truncating),
    ] {
        let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
        recovery.request_early_reads();
        (1..=3).for_each(|segment| recovery.on_message(&report(segment, &membership, true)));
        recovery.on_tick();
        assert_eq!(recovery.decision().map(|decision| decision.vdl), Some(lsn(5)));
        for segment in 4..=6 {
            let Message::SealReport(mut late) = report(segment, &membership, true) else { unreachable!() };
            (late.scl, late.chain_base_lsn) = (lsn(late_scl), lsn(late_scl));
            recovery.on_message(&Message::SealReport(late));
        }
        for _ in 0..130 {
            confirm_with(&mut recovery, |segment| match segment {
                1 => first,
                2 | 3 => Some((4, 5)),
                _ => Some((4, late_scl)),
            });
            recovery.on_tick();
        }
        assert_eq!(*recovery.state(), expected, "{late_scl}, {first:?}");
    }
}

#[test]
fn a_full_segment_without_pages_confirms_its_report() {
    let membership = six_members(1);
    let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
    (1..=4).for_each(|segment| recovery.on_message(&report(segment, &membership, true)));
    recovery.on_tick();
    let mut core = segment();
    core.set_log_only(true);
    assert!(core.is_full_segment_without_pages());
    let confirmation = sent_messages(&mut recovery).into_iter().find_map(|sent| match sent {
        Message::StatusRequest(StatusRequest { request, .. }) => Some(request),
        _ => None,
    });
    for (request, is_undamaged) in [(REQUEST, false), (confirmation.expect("the recovery asks"), true)] {
        core.on_message(WRITER, Message::StatusRequest(StatusRequest { to: address(), request }));
        let status = core::iter::from_fn(|| core.poll_output()).find_map(|output| match output {
            SegmentOutput::Send { message: Message::Status(status), .. } => Some(status),
            _ => None,
        });
        assert_eq!(status.map(|status| status.is_undamaged), Some(is_undamaged));
    }
}

#[test]
fn a_recovery_ends_if_only_another_one_can_use_the_available_write_quorum() {
    let membership = six_members(1);
    // Each case has the segments that have record 6, those that report damage, and those that are away afterwards.
    for (ahead, damaged, away, has_ended) in [
        (&[1][..], &[][..], &[1][..], true),
        (&[1, 2], &[], &[1], false),
        (&[1, 2], &[], &[1, 2], true),
        (&[1], &[], &[1, 2, 3], false),
        (&[1], &[6], &[2, 3], true),
        (&[1, 2], &[6], &[2, 3], false),
    ] {
        let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
        for segment in 1..=6 {
            let Message::SealReport(mut sent) = report(segment, &membership, !damaged.contains(&segment))
            else {
                unreachable!()
            };
            if ahead.contains(&segment) {
                (sent.scl, sent.chain_base_lsn, sent.persisted_vdl) = (lsn(6), lsn(6), lsn(6));
            }
            recovery.on_message(&Message::SealReport(sent));
        }
        recovery.on_tick();
        confirm_with(&mut recovery, |_| Some((4, 5)));
        assert!(recovery.is_sealed() && *recovery.state() == RecoveryState::Copying);
        recovery.end_if_stranded(|_, member| !away.contains(&member.segment.get()));
        assert_eq!(
            *recovery.state() == RecoveryState::Fenced(epoch(4)),
            has_ended,
            "{ahead:?}, {damaged:?}, {away:?}"
        );
    }
}

#[test]
fn a_recovery_ends_if_its_source_has_lost_records() {
    let membership = six_members(1);
    for (reason, has_ended) in [(RejectReason::Behind { scl: lsn(5) }, true), (RejectReason::Damaged, false)]
    {
        let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
        for segment in 1..=6 {
            let Message::SealReport(mut sent) = report(segment, &membership, true) else { unreachable!() };
            if segment == 1 {
                (sent.scl, sent.chain_base_lsn, sent.persisted_vdl) = (lsn(6), lsn(6), lsn(6));
            }
            recovery.on_message(&Message::SealReport(sent));
        }
        let fetch = core::iter::from_fn(|| recovery.poll_output()).find_map(|(_, message)| match message {
            Message::FetchRecords(fetch) => Some(fetch),
            _ => None,
        });
        let FetchRecords { to: from, request, .. } = fetch.expect("the others lack a record");
        recovery.on_message(&Message::Rejected(Rejected { from, request, reason }));
        assert_eq!(*recovery.state() == RecoveryState::Fenced(epoch(4)), has_ended, "{reason:?}");
    }
}

#[test]
fn a_damaged_report_needs_the_same_confirmation_as_a_missing_one() {
    let membership = six_members(1);
    let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
    (1..=6).for_each(|segment| recovery.on_message(&report(segment, &membership, segment <= 4)));
    recovery.on_tick();
    confirm_with(&mut recovery, |segment| Some(if segment <= 2 { (3, 6) } else { (4, 5) }));
    assert_eq!(*recovery.state(), RecoveryState::Fenced(epoch(4)));
}

#[test]
fn early_reads_end_only_if_a_write_quorum_has_reported_and_does_not_confirm() {
    let membership = six_members(1);
    // The first segment falls silent after its report. Each case says whether the fourth is undamaged.
    for is_undamaged in [true, false] {
        let mut recovery = RecoveryCore::start(epoch(4), 100, vec![Arc::clone(&membership)]);
        recovery.request_early_reads();
        (1..=3).for_each(|segment| recovery.on_message(&report(segment, &membership, true)));
        recovery.on_tick();
        recovery.on_message(&report(4, &membership, is_undamaged));
        for _ in 0..130 {
            confirm_with(&mut recovery, |segment| (segment > 1).then_some((4, 5)));
            recovery.on_tick();
        }
        assert_eq!(*recovery.state() == RecoveryState::Fenced(epoch(4)), is_undamaged);
    }
}
