//! Tests of a single segment: which records it counts, when it responds, and what it rejects.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, PageId};

use super::rng::Rng;
use super::segment_harness::*;
use super::{consecutive_batch, lsn, member, six_members};
use crate::control::ControlState;
use crate::history::TruncationHistory;
use crate::ids::{PersistToken, SegmentId};
use crate::message::*;
use crate::rejection::RejectReason;
use crate::segment::{SegmentCore, SegmentOutput, SegmentStartLsns};

#[test]
fn records_are_acknowledged_only_after_they_are_flushed() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    assert_outputs(&mut core, "log 1: 1..5");
    append(&mut core, 5, 6, 9);
    assert_outputs(&mut core, "log 2: 6..9");
    assert_eq!(core.scl(), Lsn::ZERO);
    complete_flush(&mut core, 1);
    assert_outputs(&mut core, "ack@1 5");
    append(&mut core, 9, 10, 12);
    complete_flush(&mut core, 3);
    assert_outputs(&mut core, "log 3: 10..12, ack@1 12");
}

#[test]
fn scl_does_not_advance_over_gaps() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    append(&mut core, 9, 10, 12);
    append(&mut core, 20, 21, 22);
    complete_flush(&mut core, 3);
    assert_outputs(&mut core, "log 1: 1..5, log 2: 10..12, log 3: 21..22, ack@1 5");
    assert!(core.has_gap());
    let question = core.gap_request(address()).expect("it may ask");
    assert_eq!((question.scl, question.gap_end), (lsn(5), lsn(9)));
    // A peer sends more than the gap. Only the missing records go to the log.
    let epochs = Epochs { volume: epoch(3), membership: MembershipEpoch::new(1) };
    core.on_message(
        OTHER_SENDER,
        Message::GapFill(GapFill::from_peer(address(), epochs, consecutive_batch(3, 4, 15))),
    );
    assert_outputs(&mut core, "log 4: 6..9, log 5: 13..15");
    complete_flush(&mut core, 5);
    assert_outputs(&mut core, "ack@2 15, ack@1 15");
    append(&mut core, 15, 16, 20);
    complete_flush(&mut core, 6);
    assert_outputs(&mut core, "log 6: 16..20, ack@1 22");
    assert!(!core.has_gap());
}

#[test]
fn duplicate_records_are_acknowledged_but_not_logged() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    append(&mut core, 0, 1, 5);
    assert_outputs(&mut core, "log 1: 1..5, ack@1 0");
    complete_flush(&mut core, 1);
    append(&mut core, 0, 1, 5);
    append(&mut core, 2, 3, 8);
    assert_outputs(&mut core, "ack@1 5, ack@1 5, log 2: 6..8");
}

#[test]
fn conflicting_records_are_rejected() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    append(&mut core, 8, 9, 10);
    assert_outputs(&mut core, "log 1: 1..5, log 2: 9..10");
    // Each case is (previous, first, last). A batch conflicts if it gives a stored record a second successor, or ends
    // inside stored records.
    for (prev, first, last) in [(3, 6, 7), (7, 11, 12), (5, 6, 8)] {
        append(&mut core, prev, first, last);
        let expected = if (prev, first) == (5, 6) { "log 3: 6..8" } else { "no@1 BadRecords" };
        assert_outputs(&mut core, expected);
    }
    let foreign = super::batch_from_records(1, 10, &[(11, 10, true)]);
    core.on_append(WRITER, append_message(3, 0, Some(foreign)));
    assert_outputs(&mut core, "no@1 BadRecords");
    let read_floor_above_vdl = Append { read_floor: lsn(5), ..append_message(3, 4, None) };
    core.on_append(WRITER, read_floor_above_vdl);
    assert_outputs(&mut core, "no@1 BadRecords");
}

#[test]
fn an_append_without_records_is_persisted_only_if_its_vdl_is_new() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    complete_flush(&mut core, 1);
    describe_outputs(&mut core);
    core.on_append(WRITER, append_message(3, 5, None));
    assert_outputs(&mut core, "log 2: VDL 5");
    assert_eq!(core.max_coalescible_lsn(), Lsn::ZERO);
    complete_flush(&mut core, 2);
    assert_outputs(&mut core, "ack@1 5");
    assert_eq!(core.max_coalescible_lsn(), lsn(5));
    core.on_append(WRITER, append_message(3, 5, None));
    assert_outputs(&mut core, "ack@1 5");
}

#[test]
fn a_seal_fences_records_that_are_not_durable_yet() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    append(&mut core, 5, 6, 9);
    complete_flush(&mut core, 1);
    assert_outputs(&mut core, "log 1: 1..5, log 2: 6..9, ack@1 5");
    seal(&mut core, 4);
    assert_outputs(&mut core, "discard 2, control 1");
    append(&mut core, 9, 10, 11);
    assert_outputs(&mut core, "no@1 Fenced { current: VolumeEpoch(4) }");
    complete_flush(&mut core, 2);
    assert_outputs(&mut core, "");
    complete_control_flush(&mut core, 1);
    assert_outputs(&mut core, "report@2 5 of 4");
    seal(&mut core, 4);
    assert_outputs(&mut core, "report@2 5 of 4");
    seal(&mut core, 3);
    assert_outputs(&mut core, "no@2 Fenced { current: VolumeEpoch(4) }");
    // A seal is not enough: appends are rejected until the epoch's history is installed.
    core.on_append(WRITER, append_message(4, 0, Some(consecutive_batch(5, 6, 9))));
    assert_outputs(&mut core, "no@1 NeedHistory { installed: VolumeEpoch(3) }");
}

#[test]
fn a_seal_superseded_by_a_newer_epoch_is_rejected_as_fenced() {
    let mut core = segment();
    seal(&mut core, 4);
    seal(&mut core, 5);
    complete_control_flush(&mut core, 1);
    assert_outputs(&mut core, "control 1, control 2, no@2 Fenced { current: VolumeEpoch(5) }");
    complete_control_flush(&mut core, 2);
    assert_outputs(&mut core, "report@2 0 of 5");
}

#[test]
fn seal_reports_list_the_record_chain_above_the_persisted_vdl() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    core.on_append(WRITER, append_message(3, 3, Some(consecutive_batch(5, 6, 9))));
    append(&mut core, 12, 13, 14);
    complete_flush(&mut core, 3);
    seal(&mut core, 4);
    complete_control_flush(&mut core, 1);
    let mut report = None;
    while let Some(output) = core.poll_output() {
        if let SegmentOutput::Send { message: Message::SealReport(found), .. } = output {
            report = Some(found);
        }
    }
    let report = report.expect("a report");
    assert_eq!((report.scl, report.persisted_vdl, report.chain_base_lsn), (lsn(9), lsn(3), lsn(3)));
    let runs: Vec<_> = report.contiguous_runs.iter().map(|r| (r.prev_volume_lsn, r.first, r.last)).collect();
    assert_eq!(runs, [(lsn(3), lsn(4), lsn(9))]);
    assert_eq!(report.cpls, [lsn(5), lsn(9)]);
}

#[test]
fn a_truncation_history_removes_the_records_in_its_ranges() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    append(&mut core, 5, 6, 9);
    append(&mut core, 12, 13, 14);
    complete_flush(&mut core, 3);
    describe_outputs(&mut core);
    let history =
        TruncationHistory::new(epoch(3)).with_truncation(epoch(4), lsn(7), lsn(100)).expect("a history");
    write_history(&mut core, 4, &history);
    assert_outputs(&mut core, "control 1");
    assert_eq!(core.scl(), lsn(9), "nothing happens before it is durable");
    complete_control_flush(&mut core, 1);
    assert_outputs(&mut core, "history, SCL 7, history@2 7 of 4");
    assert!(!core.has_gap());
    core.on_append(WRITER, append_message(4, 0, Some(consecutive_batch(7, 8, 9))));
    assert_outputs(&mut core, "no@1 BadRecords");
    let live = super::batch_from_records(0, 7, &[(101, 7, true)]);
    core.on_append(WRITER, append_message(4, 0, Some(live)));
    assert_outputs(&mut core, "log 4: 101..101");
    write_history(&mut core, 3, &TruncationHistory::new(epoch(3)));
    assert_outputs(&mut core, "no@2 Fenced { current: VolumeEpoch(4) }");
    write_history(&mut core, 4, &history);
    assert_outputs(&mut core, "history@2 7 of 4");
}

/// A segment accepts an older truncation history only if a newer recovery writes it to replace the history of a
/// recovery that never completed.
#[test]
fn an_older_truncation_history_is_accepted_only_from_a_newer_recovery() {
    let mut core = segment();
    let unopened =
        TruncationHistory::new(epoch(3)).with_truncation(epoch(4), lsn(7), lsn(100)).expect("a history");
    let (base, last) = (TruncationHistory::new(epoch(3)), TruncationHistory::new(epoch(3)));
    let last = last.with_truncation(epoch(5), lsn(9), lsn(120)).expect("a history");
    // Each case has the writer's epoch, the history that it writes, and the history epoch in effect afterwards.
    let table =
        [(4, &unopened, 4), (5, &base, 3), (5, &unopened, 4), (5, &base, 4), (5, &last, 5), (5, &base, 5)];
    for (at, (writer, history, expected)) in (1..).zip(table) {
        write_history(&mut core, writer, history);
        complete_control_flush(&mut core, at);
        describe_outputs(&mut core);
        assert_eq!(core.control_state().history.epoch(), epoch(expected), "row {at}");
    }
    write_history(&mut core, 5, &TruncationHistory::new(epoch(6)));
    assert_outputs(&mut core, "no@2 BadRecords");
}

/// A VDL and read floor that arrive with records are persisted with them, or ahead of them if there is no space for
/// records.
#[test]
fn the_vdl_is_persisted_even_without_space_for_its_records() {
    let mut core = segment();
    core.on_append(WRITER, append_message(3, 0, Some(consecutive_batch(0, 1, 5))));
    complete_flush(&mut core, 1);
    core.on_append(WRITER, append_message(3, 5, Some(consecutive_batch(5, 6, 9))));
    assert_outputs(&mut core, "log 1: 1..5, ack@1 5, log 2: 6..9");
    assert_eq!(core.max_coalescible_lsn(), lsn(0));
    core.persist_vdl_and_read_floor();
    core.persist_vdl_and_read_floor();
    assert_outputs(&mut core, "log 3: VDL 5");
    core.on_vdl_and_read_floor_persisted(PersistToken::new(3));
    assert_outputs(&mut core, "ack@1 5");
    assert_eq!(core.max_coalescible_lsn(), lsn(5));
    core.persist_vdl_and_read_floor();
    assert_outputs(&mut core, "");
    // A recovery sends positions with its copies, under its promised epoch.
    seal(&mut core, 4);
    complete_control_flush(&mut core, 1);
    describe_outputs(&mut core);
    let fill = GapFill {
        to: address(),
        epochs: Epochs { volume: epoch(4), membership: MembershipEpoch::new(1) },
        source: GapFillSender::Recovery,
        vdl: lsn(8),
        pg_tail: lsn(7),
        batch: consecutive_batch(5, 6, 9),
    };
    core.on_message(OTHER_SENDER, Message::GapFill(fill.clone()));
    core.persist_vdl_and_read_floor();
    assert_outputs(&mut core, "log 4: 6..9, log 5: VDL 8");
    core.on_vdl_and_read_floor_persisted(PersistToken::new(5));
    assert_eq!((core.persisted_positions().vdl, core.persisted_positions().pg_tail), (lsn(8), lsn(7)));
    describe_outputs(&mut core);
    core.on_message(OTHER_SENDER, Message::GapFill(GapFill { pg_tail: lsn(9), ..fill }));
    assert_outputs(&mut core, "no@2 BadRecords");
}

#[test]
fn records_copied_by_a_recovery_need_only_the_sealed_epoch() {
    let mut core = segment();
    seal(&mut core, 4);
    complete_control_flush(&mut core, 1);
    describe_outputs(&mut core);
    let fill = |volume: u64, source| GapFill {
        to: address(),
        epochs: Epochs { volume: epoch(volume), membership: MembershipEpoch::new(1) },
        source,
        vdl: Lsn::ZERO,
        pg_tail: Lsn::ZERO,
        batch: consecutive_batch(0, 1, 3),
    };
    let table = [
        (3, GapFillSender::Recovery, "no@2 Fenced { current: VolumeEpoch(4) }"),
        (5, GapFillSender::Recovery, "no@2 NeedHistory { installed: VolumeEpoch(3) }"),
        (4, GapFillSender::Peer, "no@2 NeedHistory { installed: VolumeEpoch(3) }"),
        (4, GapFillSender::Recovery, "log 1: 1..3"),
    ];
    for (volume, source, expected) in table {
        core.on_message(OTHER_SENDER, Message::GapFill(fill(volume, source)));
        assert_outputs(&mut core, expected);
    }
    complete_flush(&mut core, 1);
    assert_outputs(&mut core, "ack@2 3");
    let fetch = |volume: u64, upto: u64| FetchRecords {
        to: address(),
        request: REQUEST,
        volume_epoch: epoch(volume),
        after_lsn: lsn(0),
        upto_lsn: lsn(upto),
        max_bytes: 100,
    };
    for (volume, upto, expected) in [
        (4, 3, "records@2 0..3"),
        (4, 4, "no@2 Behind { scl: Lsn(3) }"),
        (3, 3, "no@2 Fenced { current: VolumeEpoch(4) }"),
    ] {
        core.on_message(OTHER_SENDER, Message::FetchRecords(fetch(volume, upto)));
        assert_outputs(&mut core, expected);
    }
}

#[test]
fn reads_are_checked_against_epochs_and_positions() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    core.on_append(WRITER, Append { read_floor: lsn(3), ..append_message(3, 5, None) });
    complete_flush(&mut core, 2);
    describe_outputs(&mut core);
    let epochs = |volume: u64, membership: u64| Epochs {
        volume: epoch(volume),
        membership: MembershipEpoch::new(membership),
    };
    // Each case has the epochs, page, read point and group tail, then the expected rejection.
    let table = [
        (epochs(3, 1), 7, 5, 5, None),
        // An idle group: the volume has advanced, but this group has not.
        (epochs(3, 1), 7, 900, 5, None),
        (epochs(3, 1), 7, 4, 900, None),
        (epochs(3, 1), 7, 900, 6, Some(RejectReason::Behind { scl: lsn(5) })),
        (epochs(3, 1), 7, 2, 2, Some(RejectReason::BelowReadFloor { read_floor: lsn(3) })),
        (epochs(3, 1), 100, 5, 5, Some(RejectReason::WrongPage)),
        (epochs(2, 1), 7, 5, 5, Some(RejectReason::Fenced { current: epoch(3) })),
        (epochs(4, 1), 7, 5, 5, Some(RejectReason::NeedHistory { installed: epoch(3) })),
        (epochs(3, 0), 7, 5, 5, Some(RejectReason::StaleMembership { current: MembershipEpoch::new(1) })),
        (epochs(3, 2), 7, 5, 5, Some(RejectReason::NeedMembership { installed: MembershipEpoch::new(1) })),
    ];
    for (epochs, page, read_point, pg_tail, refusal) in table {
        let read = ReadPage {
            to: address(),
            request: REQUEST,
            epochs,
            page: PageId::new(page),
            read_point: lsn(read_point),
            pg_tail: lsn(pg_tail),
        };
        assert_eq!(core.check_page_read(&read).err(), refusal, "{read:?}");
    }
    let read = ReadPage {
        to: address(),
        request: REQUEST,
        epochs: epochs(3, 1),
        page: PageId::new(7),
        read_point: lsn(5),
        pg_tail: lsn(5),
    };
    core.on_message(OTHER_SENDER, Message::ReadPage(read));
    assert_outputs(&mut core, "page@2");
    core.set_undamaged(false);
    core.on_message(OTHER_SENDER, Message::ReadPage(read));
    assert_outputs(&mut core, "no@2 Damaged");
}

#[test]
fn a_failed_flush_disables_the_segment() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    describe_outputs(&mut core);
    core.on_flush_failed();
    complete_flush(&mut core, 1);
    assert_outputs(&mut core, "");
    assert_eq!(core.scl(), Lsn::ZERO);
    append(&mut core, 0, 1, 5);
    seal(&mut core, 4);
    assert_outputs(&mut core, "no@1 LogDead, no@2 LogDead");
}

#[test]
fn a_full_disk_rejects_records_but_still_persists_a_new_epoch() {
    let mut core = segment();
    core.set_out_of_space(true);
    append(&mut core, 0, 1, 5);
    seal(&mut core, 4);
    assert_outputs(&mut core, "no@1 OutOfSpace, control 1");
    core.set_out_of_space(false);
    complete_control_flush(&mut core, 1);
    assert_outputs(&mut core, "report@2 0 of 4");
}

#[test]
fn a_joining_segment_counts_toward_quorum_only_after_catching_up() {
    let next = six_members(1).with_replacement(SegmentId::new(6), member(7, 5)).expect("a change");
    let to = Address { segment: SegmentId::new(7), ..address() };
    let create = CreateSegment { to, ..create_request(3, Arc::new(next)) };
    let control = ControlState::for_new_segment(&create).expect("a member");
    let mut core = SegmentCore::restore(control, SegmentStartLsns::default());
    let send = |core: &mut SegmentCore, prev, first, last| {
        let epochs = Epochs { volume: epoch(3), membership: MembershipEpoch::new(2) };
        core.on_message(
            OTHER_SENDER,
            Message::GapFill(GapFill::from_peer(to, epochs, consecutive_batch(prev, first, last))),
        );
    };
    send(&mut core, 0, 1, 4);
    complete_flush(&mut core, 1);
    assert!(!core.status(REQUEST).has_caught_up_once);
    send(&mut core, 4, 5, 5);
    complete_flush(&mut core, 2);
    assert_outputs(&mut core, "log 1: 1..4, ack@2 4, log 2: 5..5, ack@2 5, control 1");
    assert!(!core.status(REQUEST).has_caught_up_once, "not before it is durable");
    complete_control_flush(&mut core, 1);
    assert!(core.status(REQUEST).has_caught_up_once);
}

#[test]
fn only_newer_memberships_are_installed() {
    let mut core = segment();
    let next = six_members(1).with_replacement(SegmentId::new(6), member(7, 0)).expect("a change");
    for (membership, expected) in
        [(next.clone(), "control 1, membership@2 2"), ((*six_members(1)).clone(), "membership@2 2")]
    {
        let write = WriteMembership {
            to: address(),
            request: REQUEST,
            volume_epoch: epoch(3),
            membership: Arc::new(membership),
        };
        core.on_message(OTHER_SENDER, Message::WriteMembership(write));
        complete_control_flush(&mut core, 1);
        assert_outputs(&mut core, expected);
    }
    append(&mut core, 0, 1, 5);
    assert_outputs(&mut core, "no@1 StaleMembership { current: MembershipEpoch(2) }");
}

/// Restoring from any log, in any order and from any restore point, recovers everything that was durable.
#[test]
fn a_restart_recovers_all_durable_records() {
    let mut rng = Rng::new(8);
    for _ in 0..300 {
        let mut core = segment();
        let mut log = Vec::new();
        let (mut at, mut vdl) = (0, 0);
        for _ in 0..1 + rng.random_below(30) {
            let last = at + 1 + rng.random_below(5) as u64;
            if rng.percent_chance(80) {
                vdl = if rng.percent_chance(50) { at.min(core.scl().get()).max(vdl) } else { vdl };
                core.on_append(WRITER, append_message(3, vdl, Some(consecutive_batch(at, at + 1, last))));
            }
            at = last;
        }
        let mut last = None;
        while let Some(output) = core.poll_output() {
            let SegmentOutput::PersistRecords { token, batch, positions } = output else { continue };
            last = Some(token);
            log.push((batch, positions));
        }
        last.into_iter().for_each(|t| core.on_persisted(t));
        let point = if rng.percent_chance(50) { core.start_lsns() } else { SegmentStartLsns::default() };
        let mut again = SegmentCore::restore(core.control_state().clone(), point);
        for (batch, positions) in &log {
            let batch = batch.as_ref().filter(|b| b.summary().last_lsn() > point.complete_lsn);
            again.restore_batch(batch, *positions).expect("a sound log");
        }
        assert_eq!(again.status(REQUEST), core.status(REQUEST));
        for core in [&mut core, &mut again] {
            describe_outputs(core);
            seal(core, 4);
            complete_control_flush(core, 1);
        }
        let mut reports = vec![];
        for core in [&mut core, &mut again] {
            while let Some(output) = core.poll_output() {
                reports.extend(match output {
                    SegmentOutput::Send { message: Message::SealReport(report), .. } => Some(report),
                    _ => None,
                });
            }
        }
        assert_eq!(reports[0], reports[1]);
    }
}
