//! Tests of a single writer: how it allocates LSNs, what it sends, and when it counts records as durable.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch, records};

use super::rng::Rng;
use super::{lsn, member, sample_ops, six_members};
use crate::geometry::VolumeGeometry;
use crate::history::TruncationHistory;
use crate::ids::{RequestId, SegmentId};
use crate::message::*;
use crate::rejection::RejectReason;
use crate::writer::{
    InitialGroupState, MIN_UNACKED_LIMIT_BYTES, NewRecord, SendPacing, WriterCore, WriterEvent, WriterStart,
};

const EPOCH: VolumeEpoch = VolumeEpoch::new(3);

/// The initial state of a writer with two groups of 100 pages, recovered at VDL 9 with LSNs 10 to 50 truncated.
pub(super) fn writer_start() -> WriterStart {
    let history = TruncationHistory::new(VolumeEpoch::new(1));
    let history = history.with_truncation(EPOCH, lsn(9), lsn(50)).expect("a history");
    let group = |first, tail| InitialGroupState { membership: six_members(first), tail_lsn: lsn(tail) };
    WriterStart {
        volume_epoch: EPOCH,
        geometry: VolumeGeometry::new(100).expect("a geometry"),
        history: Arc::new(history),
        vdl: lsn(9),
        read_floor: lsn(4),
        groups: vec![group(1, 9), group(7, 6)],
        lsn_allocation_limit: 100,
        max_unacked_bytes: MIN_UNACKED_LIMIT_BYTES,
        max_straggler_bytes: 0,
    }
}

fn segment_address(segment: u64) -> Address {
    Address { pg: PgId::new(((segment - 1) / 6) as u32), segment: SegmentId::new(segment) }
}

/// Connects the writer to a segment that has the writer's truncation history and all records up to `scl`.
pub(super) fn connect(core: &mut WriterCore, segment: u64, scl: u64) {
    core.on_connected(segment_address(segment));
    assert!(matches!(core.poll_send(segment_address(segment)), Some(Message::StatusRequest(_))));
    core.on_message(&Message::Status(status(segment, scl, 3, 1)));
}

pub(super) fn status(segment: u64, scl: u64, history: u64, membership: u64) -> Status {
    Status {
        from: segment_address(segment),
        request: RequestId::new(1),
        volume_epoch: VolumeEpoch::new(history),
        history_epoch: VolumeEpoch::new(history),
        membership_epoch: MembershipEpoch::new(membership),
        scl: lsn(scl),
        highest_received_lsn: lsn(scl),
        persisted_vdl: lsn(0),
        coalesced_lsn: lsn(0),
        read_floor: lsn(0),
        has_caught_up_once: true,
        is_undamaged: true,
    }
}

pub(super) fn writer() -> WriterCore {
    let mut core = WriterCore::open(writer_start());
    (1..=6).for_each(|s| connect(&mut core, s, 9));
    (7..=12).for_each(|s| connect(&mut core, s, 6));
    core
}

/// Appends one mini-transaction that changes these pages. Returns its first and last LSN.
pub(super) fn append(core: &mut WriterCore, pages: &[u64]) -> (u64, u64) {
    let ops = sample_ops();
    let budget = core.reserve_append_budget(pages.len() as u32, (ops.as_bytes().len() * pages.len()) as u64);
    let records = pages.iter().map(|page| NewRecord {
        page: PageId::new(*page),
        prev_page_lsn: Lsn::ZERO,
        ops: ops.as_bytes(),
    });
    let mtr = core.append(budget.expect("there is room"), records, |_, _| {});
    (mtr.first_lsn.get(), mtr.cpl.get())
}

fn ack(core: &mut WriterCore, segment: u64, scl: u64) -> WriterEvent {
    core.on_message(&Message::AppendAck(AppendAck {
        from: segment_address(segment),
        volume_epoch: EPOCH,
        scl: lsn(scl),
    }))
}

pub(super) fn ack_from_segments(core: &mut WriterCore, segments: core::ops::RangeInclusive<u64>, scl: u64) {
    segments.for_each(|s| _ = ack(core, s, scl));
}

fn sent_appends(core: &mut WriterCore, segment: u64) -> Vec<Append> {
    let mut sent = Vec::new();
    while let Some(message) = core.poll_send(segment_address(segment)) {
        let Message::Append(append) = message else { panic!("not an append: {message:?}") };
        sent.push(append);
    }
    sent
}

/// The first and last LSN of each batch that is sent to the segment.
fn sent_ranges(core: &mut WriterCore, segment: u64) -> Vec<(u64, u64)> {
    let batches = sent_appends(core, segment).into_iter().filter_map(|a| a.batch);
    batches.map(|b| (b.summary().first_lsn().get(), b.summary().last_lsn().get())).collect()
}

#[test]
fn appended_records_get_consecutive_lsns_and_backlinks() {
    let mut core = writer();
    assert_eq!(append(&mut core, &[1, 150, 2]), (51, 53), "above everything voided");
    assert_eq!(append(&mut core, &[160]), (54, 54));
    let (mut links, mut cpls) = (Vec::new(), Vec::new());
    for segment in [1, 7] {
        let [append] = &sent_appends(&mut core, segment)[..] else { panic!("one batch each") };
        assert_eq!((append.vdl, append.read_floor), (lsn(9), lsn(4)));
        let batch = append.batch.as_ref().expect("records");
        for record in records(batch.bytes()) {
            let header = *record.expect("a record").header();
            links.push((header.lsn.get(), header.prev_pg_lsn.get(), header.prev_volume_lsn.get()));
            cpls.extend(header.flags.is_cpl().then_some(header.lsn.get()));
        }
    }
    assert_eq!(links, [(51, 9, 9), (53, 51, 52), (52, 6, 51), (54, 52, 53)]);
    assert_eq!(cpls, [53, 54]);
}

/// A group without newer records does not hold back VCL. If two groups have PGCLs of 53 and 54, and neither has a later
/// record, VCL is 54.
#[test]
fn vcl_and_vdl_follow_pgcls() {
    // Each case has the acknowledged LSNs of groups 0 and 1, then the expected VCL, VDL and group tails.
    let table = [
        (51, 6, 51, 9, [9, 6]),
        (53, 6, 51, 9, [9, 6]),
        (53, 52, 53, 53, [53, 52]),
        (53, 54, 54, 54, [53, 54]),
        // The newest mini-transaction is in group 0 and spans LSNs 55 to 57.
        (55, 54, 55, 54, [53, 54]),
        (56, 54, 56, 54, [53, 54]),
        (57, 54, 57, 57, [57, 54]),
    ];
    for (zero, one, vcl, vdl, tails) in table {
        let mut core = writer();
        append(&mut core, &[1, 150, 2]);
        append(&mut core, &[160]);
        append(&mut core, &[1, 2, 3]);
        ack_from_segments(&mut core, 1..=4, zero);
        ack_from_segments(&mut core, 7..=10, one);
        assert_eq!((core.vcl(), core.vdl()), (lsn(vcl), lsn(vdl)), "{zero} {one}");
        let found = [0, 1].map(|pg| core.pg_tail(PgId::new(pg)).expect("a group").get());
        assert_eq!(found, tails, "{zero} {one}");
    }
}

#[test]
fn a_write_needs_four_of_six_acknowledgements() {
    let mut core = writer();
    append(&mut core, &[1]);
    let events: Vec<WriterEvent> = [1, 2, 2, 3, 4, 5].map(|s| ack(&mut core, s, 51)).to_vec();
    let nothing = WriterEvent::Nothing;
    assert_eq!(events, [nothing, nothing, nothing, nothing, WriterEvent::VdlAdvanced, nothing]);
    assert_eq!(core.pgcl(PgId::new(0)), Some(lsn(51)));
    assert_eq!(core.up_to_date_segments(PgId::new(0), lsn(51)).count(), 5);
    assert_eq!(core.up_to_date_segments(PgId::new(1), lsn(51)).count(), 6, "an idle group is complete");
}

#[test]
fn invalid_acknowledgments_are_not_counted() {
    let mut core = writer();
    append(&mut core, &[1]);
    let from = segment_address(1);
    let old = AppendAck { from, volume_epoch: VolumeEpoch::new(2), scl: lsn(51) };
    assert_eq!(core.on_ack(&old), WriterEvent::Nothing);
    assert_eq!(core.segments(PgId::new(0)).next().map(|s| s.scl), Some(lsn(9)));
    assert_eq!(ack(&mut core, 1, 52), WriterEvent::ImpossibleSegmentReport(from), "more than was written");
    let stranger = Address { segment: SegmentId::new(99), ..from };
    let ack = AppendAck { from: stranger, volume_epoch: EPOCH, scl: lsn(51) };
    assert_eq!(core.on_ack(&ack), WriterEvent::Nothing);
    let newer = AppendAck { from, volume_epoch: VolumeEpoch::new(4), scl: lsn(51) };
    assert_eq!(core.on_ack(&newer), WriterEvent::Fenced { newer_epoch: VolumeEpoch::new(4) });
    ack_from_segments(&mut core, 1..=6, 51);
    assert_eq!(core.vdl(), lsn(9), "a fenced writer acknowledges nothing more");
    assert!(core.poll_send(from).is_none());
}

#[test]
fn lsn_allocation_stops_at_the_allocation_limit() {
    let mut core = writer();
    // The allocation base is 50, the end of the truncated range, although VDL is 9. So LSNs 51 to 150 may be allocated.
    assert!(core.can_allocate(100, 0) && !core.can_allocate(101, 0));
    let pages: Vec<u64> = (0..60).collect();
    append(&mut core, &pages);
    let held = core.reserve_append_budget(40, 0).expect("the rest");
    assert_eq!(core.reserve_append_budget(1, 0), None, "the rest is taken");
    core.release_unused_budget(held);
    assert!(core.reserve_append_budget(40, 0).is_some_and(|b| {
        core.release_unused_budget(b);
        true
    }));
    ack_from_segments(&mut core, 1..=4, 110);
    assert_eq!((core.vdl(), core.can_allocate(100, 0), core.can_allocate(101, 0)), (lsn(110), true, false));
}

#[test]
fn unacknowledged_bytes_are_limited() {
    let mut core = writer();
    let all =
        core.reserve_append_budget(1, MIN_UNACKED_LIMIT_BYTES * 2).expect("the first one always passes");
    assert_eq!(core.reserve_append_budget(1, 1), None);
    core.release_unused_budget(all);
    append(&mut core, &[1, 150]);
    let unacked = core.unacked_bytes();
    assert!(unacked > 0);
    assert!(core.can_allocate(1, MIN_UNACKED_LIMIT_BYTES - unacked));
    assert!(!core.can_allocate(1, MIN_UNACKED_LIMIT_BYTES - unacked + 1));
    (1..=12).for_each(|s| _ = sent_appends(&mut core, s));
    ack_from_segments(&mut core, 1..=4, 51);
    assert_eq!(core.unacked_bytes(), unacked, "they count until VDL has passed them");
    ack_from_segments(&mut core, 7..=10, 52);
    assert_eq!(core.unacked_bytes(), 0);
}

#[test]
fn the_smallest_credit_limits_the_bytes_on_disk() {
    let start = WriterStart { lsn_allocation_limit: 1 << 30, max_unacked_bytes: 32 << 20, ..writer_start() };
    let mut core = WriterCore::open(start);
    // Each row adds a credit, and then gives the most megabytes that a number of records may have.
    for (disk_mb, copy_count, records, most_mb) in
        [(900, 6, 1, 32), (34, 1, 1, 31), (34, 1, 500_000, 16), (52, 6, 1, 8), (900, 1, 1, 8), (0, 1, 1, 2)]
    {
        core.on_credit(crate::LogCredit { disk_bytes: disk_mb << 20, copy_count });
        let budget = core.reserve_append_budget(1, 1).expect("the first one always passes");
        let allows = |megabytes: u64| core.can_allocate(records, (megabytes << 20) - 100);
        assert!(allows(most_mb) && !allows(most_mb + 2), "{disk_mb} MB, {records} records");
        core.release_unused_budget(budget);
    }
}

#[test]
fn records_accumulate_in_one_batch_until_it_is_sent() {
    let mut core = writer();
    append(&mut core, &[1]);
    append(&mut core, &[2]);
    assert_eq!(sent_ranges(&mut core, 1), [(51, 52)]);
    append(&mut core, &[3]);
    append(&mut core, &[4]);
    assert_eq!(sent_ranges(&mut core, 2), [(51, 52), (53, 54)]);
    assert_eq!(sent_ranges(&mut core, 1), [(53, 54)]);
    assert!(!core.has_pending_message(segment_address(1)) && core.has_pending_message(segment_address(3)));
}

#[test]
fn lost_batches_are_resent() {
    let mut core = writer();
    append(&mut core, &[1]);
    assert_eq!(sent_ranges(&mut core, 1), [(51, 51)]);
    append(&mut core, &[2]);
    assert_eq!(sent_ranges(&mut core, 1), [(52, 52)]);
    core.on_tick();
    assert_eq!(sent_ranges(&mut core, 1), [], "it may still be on its way");
    core.on_tick();
    assert_eq!(sent_ranges(&mut core, 1), [(51, 51), (52, 52)]);
    ack(&mut core, 1, 51);
    core.on_disconnected(segment_address(1));
    append(&mut core, &[3]);
    assert_eq!(sent_ranges(&mut core, 1), []);
    connect(&mut core, 1, 51);
    assert_eq!(sent_ranges(&mut core, 1), [(52, 52), (53, 53)], "from above its SCL on");
}

#[test]
fn batches_are_not_resent_to_a_segment_until_it_fills_an_earlier_gap() {
    let mut core = writer();
    append(&mut core, &[1]);
    (1..=6).for_each(|s| _ = sent_appends(&mut core, s));
    ack_from_segments(&mut core, 1..=5, 51);
    append(&mut core, &[2]);
    assert_eq!(sent_ranges(&mut core, 6), [(52, 52)]);
    (0..2).for_each(|_| core.on_tick());
    assert_eq!(sent_ranges(&mut core, 6), [], "it lacks 51, which the writer has released");
    ack(&mut core, 6, 51);
    (0..2).for_each(|_| core.on_tick());
    assert_eq!(sent_ranges(&mut core, 6), [(52, 52)]);
}

#[test]
fn batches_are_kept_for_slow_segments_up_to_the_straggler_limit() {
    for (max_straggler_bytes, expected) in [(0, vec![]), (1 << 20, vec![(51, 51)])] {
        let mut core = WriterCore::open(WriterStart { max_straggler_bytes, ..writer_start() });
        (1..=6).for_each(|s| connect(&mut core, s, 9));
        append(&mut core, &[1]);
        (1..=4).for_each(|s| _ = sent_appends(&mut core, s));
        ack_from_segments(&mut core, 1..=4, 51);
        assert_eq!(core.unacked_bytes(), 0, "they count no longer");
        assert_eq!(sent_ranges(&mut core, 5), expected, "{max_straggler_bytes}");
    }
}

#[test]
fn a_segment_that_missed_the_recovery_gets_the_history_first() {
    let mut core = WriterCore::open(writer_start());
    core.on_connected(segment_address(1));
    core.poll_send(segment_address(1));
    append(&mut core, &[1]);
    // The segment's SCL includes truncated records, so it is ignored for now.
    assert_eq!(
        core.on_message(&Message::Status(status(1, 30, 2, 1))),
        WriterEvent::ReadyToSend(segment_address(1))
    );
    assert_eq!(core.segments(PgId::new(0)).next().map(|s| s.scl), Some(Lsn::ZERO));
    let Some(Message::WriteHistory(write)) = core.poll_send(segment_address(1)) else {
        panic!("the history is due")
    };
    assert_eq!((write.volume_epoch, write.history.end_lsn()), (EPOCH, lsn(50)));
    assert!(core.poll_send(segment_address(1)).is_none(), "nothing else before it is durable");
    core.on_tick();
    assert!(
        matches!(core.poll_send(segment_address(1)), Some(Message::WriteHistory(_))),
        "asked again when lost"
    );
    let written = HistoryWritten {
        from: segment_address(1),
        request: write.request,
        volume_epoch: EPOCH,
        history_epoch: EPOCH,
        scl: lsn(9),
    };
    assert_eq!(
        core.on_message(&Message::HistoryWritten(written)),
        WriterEvent::ReadyToSend(segment_address(1))
    );
    assert!(matches!(core.poll_send(segment_address(1)), Some(Message::StatusRequest(_))));
    core.on_message(&Message::Status(status(1, 9, 3, 1)));
    assert_eq!(sent_ranges(&mut core, 1), [(51, 51)]);
}

#[test]
fn the_writer_maps_each_reject_reason_to_the_expected_event() {
    let refused =
        |reason| Message::Rejected(Rejected { from: segment_address(1), request: RequestId::new(0), reason });
    let table = [
        (
            RejectReason::Fenced { current: VolumeEpoch::new(4) },
            WriterEvent::Fenced { newer_epoch: VolumeEpoch::new(4) },
            false,
        ),
        (RejectReason::Fenced { current: EPOCH }, WriterEvent::Nothing, true),
        (
            RejectReason::NeedHistory { installed: VolumeEpoch::new(1) },
            WriterEvent::ReadyToSend(segment_address(1)),
            true,
        ),
        (
            RejectReason::NeedMembership { installed: MembershipEpoch::new(0) },
            WriterEvent::ReadyToSend(segment_address(1)),
            true,
        ),
        (RejectReason::LogDead, WriterEvent::SegmentFailed(segment_address(1), RejectReason::LogDead), false),
        (
            RejectReason::UnknownSegment,
            WriterEvent::SegmentFailed(segment_address(1), RejectReason::UnknownSegment),
            false,
        ),
        (RejectReason::BadRecords, WriterEvent::ImpossibleSegmentReport(segment_address(1)), true),
        (RejectReason::OutOfSpace, WriterEvent::Nothing, true),
    ];
    for (reason, expected, goes_on) in table {
        let mut core = writer();
        append(&mut core, &[1]);
        assert_eq!(core.on_message(&refused(reason)), expected, "{reason}");
        assert_eq!(core.has_pending_message(segment_address(1)), goes_on, "{reason}");
    }
}

#[test]
fn vdl_and_read_floor_are_announced_without_log_records() {
    let mut core = writer();
    append(&mut core, &[1]);
    (1..=6).for_each(|s| _ = sent_appends(&mut core, s));
    ack_from_segments(&mut core, 1..=4, 51);
    core.set_read_floor(lsn(51));
    core.announce_lsns();
    let [only] = &sent_appends(&mut core, 1)[..] else { panic!("one notice") };
    assert_eq!(
        (only.vdl, only.pg_tail, only.read_floor, only.batch.is_none()),
        (lsn(51), lsn(51), lsn(51), true)
    );
}

/// While one segment is replacing another, records must reach a write quorum both with the old segment and with the new
/// one.
#[test]
fn a_membership_change_needs_both_write_quorums() {
    let pg = PgId::new(0);
    let mut core = writer();
    let next = six_members(1).with_replacement(SegmentId::new(6), member(20, 9)).expect("a change");
    core.change_membership(pg, Arc::new(next.clone()));
    let g = Address { pg, segment: SegmentId::new(20) };
    append(&mut core, &[1]);
    for segment in 1..=6 {
        let sent = core.poll_send(segment_address(segment));
        assert!(matches!(sent, Some(Message::WriteMembership(_))), "{sent:?}");
        if segment != 2 {
            core.on_message(&Message::MembershipWritten(MembershipWritten {
                from: segment_address(segment),
                request: RequestId::new(1),
                membership_epoch: MembershipEpoch::new(2),
            }));
        }
    }
    assert_eq!(core.membership(pg).map(|m| m.epoch()), Some(MembershipEpoch::new(2)), "1, 3, 4, 5 have it");
    for segment in [1, 2, 3, 6] {
        ack(&mut core, segment, 51);
    }
    assert_eq!(core.vdl(), lsn(9), "four of ABCDEF, three of ABCDEG");
    core.on_connected(g);
    core.poll_send(g);
    core.on_message(&Message::Status(Status { from: g, ..status(1, 51, 3, 2) }));
    assert_eq!(core.vdl(), lsn(51));
    core.change_membership(pg, Arc::new(next.without_segment(SegmentId::new(6)).expect("complete")));
    for segment in [1, 3, 4, 5] {
        core.poll_send(segment_address(segment));
        core.on_message(&Message::MembershipWritten(MembershipWritten {
            from: segment_address(segment),
            request: RequestId::new(1),
            membership_epoch: MembershipEpoch::new(3),
        }));
    }
    let left: Vec<u64> = core.segments(pg).map(|s| s.segment.get()).collect();
    assert_eq!(left, [1, 2, 3, 4, 5, 20]);
}

#[test]
fn the_writer_appends_to_a_newly_added_protection_group() {
    let mut core = writer();
    assert_eq!(core.add_group(six_members(13)), PgId::new(2));
    (13..=18).for_each(|s| connect(&mut core, s, 0));
    append(&mut core, &[250, 1]);
    assert_eq!(sent_ranges(&mut core, 13), [(51, 51)]);
    ack_from_segments(&mut core, 13..=16, 51);
    ack_from_segments(&mut core, 1..=4, 52);
    assert_eq!(core.vdl(), lsn(52));
}

/// Checks PGCL, VCL and VDL against their definitions, under random acknowledgements.
#[test]
fn pgcl_vcl_and_vdl_match_their_definitions_under_random_acks() {
    let mut rng = Rng::new(21);
    for _ in 0..200 {
        let mut core = writer();
        // Track every record's LSN and group, and which records end a mini-transaction.
        let (mut written, mut cpls) = (Vec::new(), vec![9]);
        let mut scls = [9, 9, 9, 9, 9, 9, 6, 6, 6, 6, 6, 6];
        for _ in 0..60 {
            if rng.percent_chance(40) && core.can_allocate(8, 1000) {
                let pages: Vec<u64> =
                    (0..1 + rng.random_below(4)).map(|_| rng.random_below(200) as u64).collect();
                let (first, cpl) = append(&mut core, &pages);
                written.extend((first..).zip(&pages).map(|(l, page)| (l, page / 100)));
                cpls.push(cpl);
            }
            let segment = rng.random_below(12);
            let group = segment as u64 / 6;
            let mine: Vec<u64> = written.iter().filter(|w| w.1 == group).map(|w| w.0).collect();
            if !mine.is_empty() {
                let scl = mine[rng.random_below(mine.len())];
                scls[segment] = scls[segment].max(scl);
                ack(&mut core, segment as u64 + 1, scl);
            }
            let pgcl = |group: u64| {
                let mut six = scls[group as usize * 6..group as usize * 6 + 6].to_vec();
                six.sort_unstable();
                six[2]
            };
            let first_missing = written.iter().find(|(l, group)| *l > pgcl(*group));
            let before = first_missing.map_or(u64::MAX, |(l, _)| *l);
            let vcl = written.iter().map(|w| w.0).filter(|l| *l < before).max().unwrap_or(9);
            let vdl = cpls.iter().copied().filter(|c| *c <= vcl).max().unwrap_or(9);
            assert_eq!((core.vcl(), core.vdl()), (lsn(vcl), lsn(vdl)), "{scls:?} {written:?}");
            for group in [0, 1] {
                let floor = if group == 0 { 9 } else { 6 };
                let tail = written.iter().filter(|w| w.1 == group && w.0 <= vdl).map(|w| w.0).max();
                assert_eq!(core.pg_tail(PgId::new(group as u32)), Some(lsn(tail.unwrap_or(floor))));
            }
        }
    }
}

#[test]
fn batches_go_to_the_fastest_quorum_first_and_to_the_other_segments_later() {
    let mut core = WriterCore::open(WriterStart { max_straggler_bytes: 1 << 20, ..writer_start() });
    (1..=6).for_each(|s| connect(&mut core, s, 9));
    let check = |core: &mut WriterCore, pace: SendPacing, expect: [usize; 6], why: &str| {
        let sent = [1, 2, 3, 4, 5, 6].map(|s| {
            core::iter::from_fn(|| {
                core.is_send_due(segment_address(s), pace).then(|| core.poll_send(segment_address(s)))?
            })
            .count()
        });
        assert_eq!(sent, expect, "{why}");
    };
    append(&mut core, &[1]);
    check(&mut core, SendPacing::FastestQuorum, [1; 6], "nobody is known to be faster");
    append(&mut core, &[1]);
    append(&mut core, &[1]);
    check(&mut core, SendPacing::FastestQuorum, [0; 6], "a batch is under way");
    check(&mut core, SendPacing::RemainingSegments, [0; 6], "the next one goes on filling");
    ack_from_segments(&mut core, 3..=6, 51);
    ack_from_segments(&mut core, 1..=2, 51);
    check(&mut core, SendPacing::FastestQuorum, [0, 0, 1, 1, 1, 1], "the first four to answer lead");
    ack_from_segments(&mut core, 3..=6, 53);
    append(&mut core, &[1]);
    check(&mut core, SendPacing::FastestQuorum, [0, 0, 1, 1, 1, 1], "and go on leading");
    ack_from_segments(&mut core, 3..=5, 54);
    assert_eq!(core.vdl(), lsn(53), "three are no quorum");
    check(
        &mut core,
        SendPacing::RemainingSegments,
        [2, 2, 0, 0, 0, 0],
        "the others get what they have missed",
    );
    ack(&mut core, 2, 54);
    append(&mut core, &[1]);
    check(&mut core, SendPacing::FastestQuorum, [0, 1, 1, 1, 1, 0], "a slow one is overtaken");
    core.on_disconnected(segment_address(3));
    check(
        &mut core,
        SendPacing::FastestQuorum,
        [1, 0, 0, 0, 0, 1],
        "without a leading quorum everybody is needed",
    );
}

#[test]
fn pipelined_batches_go_to_all_segments_and_advance_the_vdl_in_order() {
    let mut core = WriterCore::open(WriterStart { max_straggler_bytes: 1 << 20, ..writer_start() });
    (1..=6).for_each(|s| connect(&mut core, s, 9));
    let commit = |core: &mut WriterCore| {
        append(core, &[1]);
        (1..=6)
            .filter(|s| {
                core.is_send_due(segment_address(*s), SendPacing::Pipelined(3))
                    && core.poll_send(segment_address(*s)).is_some()
            })
            .count()
    };
    assert_eq!([(); 4].map(|()| commit(&mut core)), [6, 6, 6, 0]);
    ack_from_segments(&mut core, 4..=6, 53);
    ack(&mut core, 3, 51);
    assert_eq!(core.vdl(), lsn(51));
    assert_eq!([(); 2].map(|()| commit(&mut core)), [6, 0]);
}

#[test]
fn a_damaged_segment_gets_no_positions_below_the_records_that_it_has_acknowledged() {
    let mut core = writer();
    append(&mut core, &[1]);
    sent_appends(&mut core, 1);
    ack(&mut core, 1, 51);
    core.on_connected(segment_address(1));
    core.on_message(&Message::Status(Status { is_undamaged: false, ..status(1, 9, 3, 1) }));
    core.announce_lsns();
    assert_eq!(sent_appends(&mut core, 1), []);
    ack_from_segments(&mut core, 2..=4, 51);
    core.announce_lsns();
    assert_eq!(Vec::from_iter(sent_appends(&mut core, 1).iter().map(|append| append.pg_tail)), [lsn(51)]);
}
