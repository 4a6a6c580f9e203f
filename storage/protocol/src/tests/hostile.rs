//! Feeds the state machines well-formed messages that no correct peer would send, in any order. They may reject, ignore
//! or abort, but must not panic or break the order of their positions.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch};

use super::rng::Rng;
use super::{batch_from_records, lsn, member, sample_ops, six_members};
use crate::batch::{LsnRun, RecordBatch};
use crate::control::ControlState;
use crate::geometry::{Membership, VolumeGeometry};
use crate::history::{TruncatedRange, TruncationHistory};
use crate::ids::{ControlToken, PersistToken, RequestId, SegmentId, SenderId, VolumeId};
use crate::message::*;
use crate::rejection::RejectReason;
use crate::segment::{SegmentCore, SegmentOutput, SegmentStartLsns};
use crate::volume_recovery::{RecoveryCore, RecoveryState};
use crate::writer::{NewRecord, WriterCore};

/// A random number: usually small, so that values collide, and sometimes near the maximum, to provoke overflow.
fn any_number(rng: &mut Rng) -> u64 {
    match rng.random_below(40) {
        0 => u64::MAX,
        1 => u64::MAX - 1 - rng.random_below(3) as u64,
        _ => rng.random_below(40) as u64,
    }
}

fn any_lsn(rng: &mut Rng) -> Lsn {
    lsn(any_number(rng))
}

fn any_epoch(rng: &mut Rng) -> VolumeEpoch {
    VolumeEpoch::new(if rng.percent_chance(3) { u64::MAX } else { 1 + rng.random_below(6) as u64 })
}

fn any_epochs(rng: &mut Rng) -> Epochs {
    Epochs { volume: any_epoch(rng), membership: MembershipEpoch::new(rng.random_below(4) as u64) }
}

fn any_history(rng: &mut Rng) -> Arc<TruncationHistory> {
    loop {
        let mut ranges = Vec::new();
        for _ in 0..rng.random_below(3) {
            let (start_lsn, end_lsn) = (any_lsn(rng), any_lsn(rng));
            ranges.push(TruncatedRange { start_lsn, end_lsn, epoch: any_epoch(rng) });
        }
        if let Ok(history) = TruncationHistory::from_ranges(any_epoch(rng), ranges) {
            return Arc::new(history);
        }
    }
}

fn any_membership(rng: &mut Rng) -> Arc<Membership> {
    let joining = member(20 + rng.random_below(3) as u64, any_number(rng));
    let changed = six_members(1).with_replacement(SegmentId::new(1 + rng.random_below(6) as u64), joining);
    if rng.percent_chance(50) { six_members(1) } else { Arc::new(changed.expect("a change")) }
}

fn any_batch(rng: &mut Rng) -> RecordBatch {
    let mut at = 1 + rng.random_below(40) as u64;
    if rng.percent_chance(3) {
        at = u64::MAX - 40;
    }
    let prev = at - 1 - (rng.random_below(6) as u64).min(at - 1);
    let mut records = Vec::new();
    let mut before = at - 1;
    for _ in 0..1 + rng.random_below(5) {
        records.push((at, before, rng.percent_chance(30)));
        before = at;
        at += 1 + if rng.percent_chance(30) { rng.random_below(4) as u64 } else { 0 };
    }
    batch_from_records(u32::from(rng.percent_chance(5)), prev, &records)
}

fn any_report(rng: &mut Rng, from: Address, volume_epoch: VolumeEpoch) -> SealReport {
    let mut chain = Vec::new();
    for _ in 0..rng.random_below(4) {
        chain.push(LsnRun { prev_volume_lsn: any_lsn(rng), first: any_lsn(rng), last: any_lsn(rng) });
    }
    if rng.percent_chance(70) {
        // Usually make the chain ordered, or it would be rejected at once.
        let mut at = rng.random_below(10) as u64;
        for run in &mut chain {
            let first = at + 1 + rng.random_below(3) as u64;
            let last = first + rng.random_below(4) as u64;
            *run = LsnRun { prev_volume_lsn: lsn(first - 1), first: lsn(first), last: lsn(last) };
            at = last;
        }
    }
    let base = any_lsn(rng);
    SealReport {
        from,
        request: RequestId::new(1),
        volume_epoch,
        membership: any_membership(rng),
        has_caught_up_once: rng.percent_chance(95),
        is_undamaged: rng.percent_chance(95),
        history: any_history(rng),
        scl: chain.last().map_or(base, |r| r.last),
        persisted_vdl: if rng.percent_chance(70) { lsn(0) } else { any_lsn(rng) },
        read_floor: any_lsn(rng),
        chain_base_lsn: if rng.percent_chance(70) { lsn(0) } else { base },
        cpls: chain.iter().map(|r| r.last).collect(),
        contiguous_runs: chain,
    }
}

fn any_reject_reason(rng: &mut Rng) -> RejectReason {
    match rng.random_below(8) {
        0 => RejectReason::Fenced { current: any_epoch(rng) },
        1 => RejectReason::NeedHistory { installed: any_epoch(rng) },
        2 => RejectReason::StaleMembership { current: MembershipEpoch::new(any_number(rng)) },
        3 => RejectReason::NeedMembership { installed: MembershipEpoch::new(any_number(rng)) },
        4 => RejectReason::LogDead,
        5 => RejectReason::BadRecords,
        6 => RejectReason::OutOfSpace,
        _ => RejectReason::Behind { scl: any_lsn(rng) },
    }
}

fn any_address(rng: &mut Rng) -> Address {
    Address {
        pg: PgId::new(rng.random_below(3) as u32),
        segment: SegmentId::new(rng.random_below(14) as u64),
    }
}

/// Returns a message from a peer or a recovery with records that continue the segment's log. Returns `None` if the
/// log's LSNs are already too high.
fn next_gap_fill(rng: &mut Rng, core: &SegmentCore, to: Address, epochs: Epochs) -> Option<Message> {
    let first = core.scl().max(core.control_state().history.end_lsn()).get().saturating_add(1);
    if first >= 1 << 40 {
        return None;
    }
    let batch =
        batch_from_records(0, core.scl().get(), &[(first, first - 1, true), (first + 1, first, false)]);
    let source = if rng.percent_chance(50) { GapFillSender::Peer } else { GapFillSender::Recovery };
    let (vdl, pg_tail) = (any_lsn(rng), lsn(rng.random_below(9) as u64));
    Some(Message::GapFill(GapFill { to, epochs, source, vdl, pg_tail, batch }))
}

/// A random message to a segment, often one that it must accept.
fn any_request(rng: &mut Rng, core: &SegmentCore) -> Message {
    let to = Address { pg: PgId::new(0), segment: SegmentId::new(1) };
    let (request, volume_epoch) = (RequestId::new(9), any_epoch(rng));
    let mut epochs = any_epochs(rng);
    if rng.percent_chance(75) {
        epochs = core.control_state().epochs();
    }
    if rng.percent_chance(30)
        && let Some(fill) = next_gap_fill(rng, core, to, epochs)
    {
        return fill;
    }
    match rng.random_below(13) {
        0..=2 => Message::Append(Append {
            to,
            epochs,
            vdl: any_lsn(rng),
            pg_tail: lsn(rng.random_below(9) as u64),
            read_floor: lsn(rng.random_below(9) as u64),
            batch: rng.percent_chance(90).then(|| any_batch(rng)),
        }),
        3 => Message::Seal(Seal { to, request, volume_epoch }),
        4 => Message::WriteHistory(WriteHistory { to, request, volume_epoch, history: any_history(rng) }),
        5 => {
            let membership = any_membership(rng);
            Message::WriteMembership(WriteMembership { to, request, volume_epoch, membership })
        }
        6 => {
            let source = if rng.percent_chance(50) { GapFillSender::Peer } else { GapFillSender::Recovery };
            let (vdl, pg_tail) = (any_lsn(rng), lsn(rng.random_below(9) as u64));
            Message::GapFill(GapFill { to, epochs, source, vdl, pg_tail, batch: any_batch(rng) })
        }
        7 => Message::ReadPage(ReadPage {
            to,
            request,
            epochs,
            page: PageId::new(rng.random_below(300) as u64),
            read_point: any_lsn(rng),
            pg_tail: any_lsn(rng),
        }),
        8 => {
            let (after_lsn, upto_lsn) = (any_lsn(rng), any_lsn(rng));
            Message::FetchRecords(FetchRecords {
                to,
                request,
                volume_epoch,
                after_lsn,
                upto_lsn,
                max_bytes: 1,
            })
        }
        9 => {
            let (scl, gap_end) = (any_lsn(rng), any_lsn(rng));
            Message::GapRequest(GapRequest {
                to,
                requesting_segment: SegmentId::new(2),
                epochs,
                scl,
                gap_end,
            })
        }
        10 => Message::ImageRequest(ImageRequest {
            to,
            from: SegmentId::new(2),
            epochs,
            source: if rng.percent_chance(50) { GapFillSender::Peer } else { GapFillSender::Recovery },
            read_point: any_lsn(rng),
            pg_tail: any_lsn(rng),
            changed_after_lsn: any_lsn(rng),
            first_page: PageId::new(rng.random_below(120) as u64),
        }),
        11 => any_images(rng, to, epochs),
        _ => Message::StatusRequest(StatusRequest { to, request }),
    }
}

fn any_images(rng: &mut Rng, to: Address, epochs: Epochs) -> Message {
    let first_page = if rng.percent_chance(60) { 0 } else { rng.random_below(110) as u64 };
    let next_page = rng.percent_chance(30).then(|| PageId::new(first_page + 1 + rng.random_below(50) as u64));
    let read_point = any_lsn(rng);
    Message::TransferredPages(TransferredPages {
        to,
        from: SegmentId::new(2 + rng.random_below(2) as u64),
        epochs,
        source: if rng.percent_chance(50) { GapFillSender::Peer } else { GapFillSender::Recovery },
        read_point,
        last_group_record_lsn: if rng.percent_chance(70) { read_point } else { any_lsn(rng) },
        changed_after_lsn: if rng.percent_chance(70) { Lsn::ZERO } else { any_lsn(rng) },
        first_page: PageId::new(first_page),
        next_page,
        images: (0..rng.random_below(3) as u64)
            .map(|page| crate::StoredPage::unknown(PageId::new(page)))
            .collect(),
    })
}

/// A random message from a segment.
fn any_response(rng: &mut Rng, epoch: VolumeEpoch) -> Message {
    let (from, request) = (any_address(rng), RequestId::new(rng.random_below(30) as u64));
    let volume_epoch =
        if rng.percent_chance(70) { epoch } else { VolumeEpoch::new(1 + rng.random_below(9) as u64) };
    let history_epoch = if rng.percent_chance(70) { epoch } else { any_epoch(rng) };
    let membership_epoch = MembershipEpoch::new(rng.random_below(4) as u64);
    match rng.random_below(7) {
        0 | 1 => Message::AppendAck(AppendAck { from, volume_epoch, scl: any_lsn(rng) }),
        2 => Message::Rejected(Rejected { from, request, reason: any_reject_reason(rng) }),
        3 => Message::HistoryWritten(HistoryWritten {
            from,
            request,
            volume_epoch,
            history_epoch,
            scl: any_lsn(rng),
        }),
        4 => Message::MembershipWritten(MembershipWritten { from, request, membership_epoch }),
        5 => {
            Message::Records(Records { from, request, batch: rng.percent_chance(80).then(|| any_batch(rng)) })
        }
        _ => Message::Status(Status {
            from,
            request,
            volume_epoch,
            history_epoch,
            membership_epoch,
            scl: any_lsn(rng),
            highest_received_lsn: any_lsn(rng),
            persisted_vdl: any_lsn(rng),
            coalesced_lsn: any_lsn(rng),
            read_floor: any_lsn(rng),
            has_caught_up_once: true,
            is_undamaged: true,
        }),
    }
}

#[test]
fn a_segment_survives_arbitrary_messages() {
    let mut rng = Rng::new(31);
    let (mut linked, mut imaged) = (0, 0);
    for _ in 0..1_500 {
        let create = CreateSegment {
            to: Address { pg: PgId::new(0), segment: SegmentId::new(1) },
            request: RequestId::new(0),
            volume: VolumeId::new([1; 16]),
            segment_pages: 100,
            volume_epoch: VolumeEpoch::new(2),
            history: Arc::new(TruncationHistory::new(VolumeEpoch::new(2))),
            membership: six_members(1),
        };
        let control = ControlState::for_new_segment(&create).expect("a member");
        let mut core = SegmentCore::restore(control, SegmentStartLsns::default());
        let (mut logged, mut stored) = (PersistToken::new(0), ControlToken::new(0));
        let (mut committing, mut is_staged) = (None, false);
        for _ in 0..120 {
            core.on_message(SenderId::new(rng.random_below(3) as u64), any_request(&mut rng, &core));
            while let Some(output) = core.poll_output() {
                match output {
                    SegmentOutput::PersistRecords { token, .. } => logged = token,
                    SegmentOutput::PersistControl { token, .. } => stored = token,
                    SegmentOutput::CommitImages { token, .. } => committing = Some(token),
                    SegmentOutput::StageImages(_) => is_staged = true,
                    _ => {}
                }
            }
            if is_staged && rng.percent_chance(80) {
                core.on_images_staged();
            }
            if rng.percent_chance(40) {
                core.on_persisted(logged);
            }
            if rng.percent_chance(40) {
                core.on_control_persisted(stored);
            }
            if rng.percent_chance(10) {
                core.on_coalesced(core.max_coalescible_lsn());
            }
            if let Some(token) = committing.take_if(|_| rng.percent_chance(50)) {
                core.on_images_committed(token);
                imaged += 1;
            }
            core.retry_image_requests();
            core.take_requests_for_extra_donors();
        }
        linked += u32::from(core.scl() > Lsn::ZERO);
    }
    assert!(linked > 700, "only {linked} segments ever linked a record");
    assert!(imaged > 100, "only {imaged} times were images taken in");
}

#[test]
fn recovery_and_writer_survive_arbitrary_messages() {
    let mut rng = Rng::new(32);
    let (mut decided, mut opened) = (0, 0);
    for _ in 0..4_000 {
        let epoch = VolumeEpoch::new(7);
        let mut core = RecoveryCore::start(epoch, 100, [six_members(1)].to_vec());
        for segment in 1..=6 {
            let from = Address { pg: PgId::new(0), segment: SegmentId::new(segment) };
            let mut report = any_report(&mut rng, from, epoch);
            if rng.percent_chance(90) {
                report.membership = six_members(1);
            }
            core.on_message(&Message::SealReport(Box::new(report)));
        }
        decided += u32::from(core.decision().is_some());
        for _ in 0..150 {
            core.on_message(&any_response(&mut rng, epoch));
            if rng.percent_chance(10) {
                core.on_tick();
            }
            while let Some((to, sent)) = core.poll_output() {
                if let Message::StatusRequest(StatusRequest { request, .. }) = sent {
                    let scl = if rng.percent_chance(95) { 0 } else { u64::MAX >> 1 };
                    let status = super::writer_tables::status(to.segment.get(), scl, 7, 1);
                    core.on_message(&Message::Status(Status { request, volume_epoch: epoch, ..status }));
                }
            }
        }
        if *core.state() != RecoveryState::Open {
            continue;
        }
        opened += 1;
        let geometry = VolumeGeometry::new(100).expect("a geometry");
        let start = core.writer_start(geometry, crate::writer::MIN_UNACKED_LIMIT_BYTES, 0).expect("open");
        send_random_messages_to_writer(&mut rng, WriterCore::open(start));
    }
    assert!(decided > 300 && opened > 30, "{decided} decided, {opened} opened");
}

fn send_random_messages_to_writer(rng: &mut Rng, mut core: WriterCore) {
    let ops = sample_ops();
    let epoch = core.volume_epoch();
    for _ in 0..200 {
        let to = any_address(rng);
        match rng.random_below(6) {
            0 => core.on_connected(to),
            1 => _ = core.poll_send(to),
            2 => core.on_tick(),
            3 => {
                if let Some(budget) = core.reserve_append_budget(1, ops.as_bytes().len() as u64) {
                    let page = PageId::new(rng.random_below(100) as u64);
                    let record = NewRecord { page, prev_page_lsn: Lsn::ZERO, ops: ops.as_bytes() };
                    core.append(budget, [record].into_iter(), |_, _| {});
                }
            }
            _ => _ = core.on_message(&any_response(rng, epoch)),
        }
    }
}
