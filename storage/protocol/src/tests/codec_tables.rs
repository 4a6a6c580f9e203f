//! Tests that every message round-trips through its encoding, and that invalid bytes are rejected.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::filter::{
    Comparison, DROP_ROW_JUMP_TARGET, FieldTest, KEEP_ROW_JUMP_TARGET, RowFilter, RowLayout,
};
use redoubt_page::{Lsn, MembershipEpoch, PAGE_BYTES, PageId, PageKind, PgId, VolumeEpoch};

use super::fuzz_targets::{fuzz_control_state, fuzz_message};
use super::rng::Rng;
use super::{consecutive_batch, lsn, member, six_members};
use crate::batch::LsnRun;
use crate::bytes::SharedBytes;
use crate::codec::DecodeError;
use crate::control::ControlState;
use crate::history::{TruncatedRange, TruncationHistory};
use crate::ids::{NodeId, RequestId, SegmentId, VolumeId};
use crate::message::*;
use crate::rejection::RejectReason;
use crate::segment_lookup::{SegmentLayoutInfo, SegmentLookup, SegmentLookupReply};
use crate::stored_page::{StoredBlob, StoredPage};
use crate::wire::{FRAME_HEADER_BYTES, body_length};

pub(super) fn address() -> Address {
    Address { pg: PgId::new(3), segment: SegmentId::new(0x0102_0304_0506_0708) }
}

fn request_id() -> RequestId {
    RequestId::new(77)
}

fn epoch(raw: u64) -> VolumeEpoch {
    VolumeEpoch::new(raw)
}

pub(super) fn history() -> Arc<TruncationHistory> {
    let range =
        |after, upto, by| TruncatedRange { start_lsn: lsn(after), end_lsn: lsn(upto), epoch: epoch(by) };
    Arc::new(
        TruncationHistory::from_ranges(epoch(9), vec![range(10, 20, 2), range(30, 40, 5)])
            .expect("a history"),
    )
}

fn reject_reasons() -> Vec<RejectReason> {
    vec![
        RejectReason::Fenced { current: epoch(4) },
        RejectReason::NeedHistory { installed: epoch(3) },
        RejectReason::StaleMembership { current: MembershipEpoch::new(2) },
        RejectReason::NeedMembership { installed: MembershipEpoch::new(1) },
        RejectReason::Behind { scl: lsn(5) },
        RejectReason::BelowReadFloor { read_floor: lsn(6) },
        RejectReason::UnknownSegment,
        RejectReason::WrongPage,
        RejectReason::BadRecords,
        RejectReason::TooManyGaps,
        RejectReason::LogDead,
        RejectReason::Damaged,
        RejectReason::OutOfSpace,
        RejectReason::RecordsGarbageCollected { collected_lsn: lsn(8) },
        RejectReason::TruncationTooDeep { untracked_lsn: lsn(9) },
        RejectReason::NoPages,
    ]
}

pub(super) fn seal_report() -> SealReport {
    SealReport {
        from: address(),
        request: request_id(),
        volume_epoch: epoch(12),
        membership: six_members(1),
        has_caught_up_once: true,
        is_undamaged: false,
        history: history(),
        scl: lsn(70),
        persisted_vdl: lsn(50),
        read_floor: lsn(45),
        chain_base_lsn: lsn(48),
        contiguous_runs: vec![
            LsnRun { prev_volume_lsn: lsn(50), first: lsn(51), last: lsn(60) },
            LsnRun { prev_volume_lsn: lsn(64), first: lsn(65), last: lsn(70) },
        ],
        cpls: vec![lsn(52), lsn(60), lsn(69)],
    }
}

pub(super) fn sample_messages() -> Vec<Message> {
    let epochs = Epochs { volume: epoch(12), membership: MembershipEpoch::new(2) };
    let nested = six_members(1).with_replacement(SegmentId::new(6), member(7, 100)).expect("a change");
    let nested = nested.with_replacement(SegmentId::new(5), member(8, 120)).expect("a nested change");
    let (to, from) = (address(), address());
    let (request, volume_epoch) = (request_id(), epoch(12));
    let append = Append {
        to,
        epochs,
        vdl: lsn(9),
        pg_tail: lsn(8),
        read_floor: lsn(7),
        batch: Some(consecutive_batch(9, 10, 19)),
    };
    let create = CreateSegment {
        to,
        request,
        volume: VolumeId::new([0xa5; 16]),
        segment_pages: 1_310_720,
        volume_epoch,
        history: history(),
        membership: Arc::new(nested.clone()),
    };
    let mut all = vec![
        Message::Append(append.clone()),
        Message::Append(Append { batch: None, ..append }),
        Message::AppendAck(AppendAck { from, volume_epoch, scl: lsn(19) }),
        Message::ReadPage(ReadPage {
            to,
            request,
            epochs,
            page: PageId::MAX,
            read_point: lsn(50),
            pg_tail: lsn(44),
        }),
        Message::PageReply(PageReply { from, request, image: SharedBytes::from(vec![3; PAGE_BYTES]) }),
        Message::Seal(Seal { to, request, volume_epoch }),
        Message::SealReport(Box::new(seal_report())),
        Message::SealReport(Box::new(SealReport { contiguous_runs: vec![], cpls: vec![], ..seal_report() })),
        Message::WriteHistory(WriteHistory { to, request, volume_epoch, history: history() }),
        Message::HistoryWritten(HistoryWritten {
            from,
            request,
            volume_epoch,
            history_epoch: epoch(9),
            scl: Lsn::MAX,
        }),
        Message::WriteMembership(WriteMembership { to, request, volume_epoch, membership: Arc::new(nested) }),
        Message::MembershipWritten(MembershipWritten {
            from,
            request,
            membership_epoch: MembershipEpoch::new(3),
        }),
        Message::CreateSegment(Box::new(create)),
        Message::FetchRecords(FetchRecords {
            to,
            request,
            volume_epoch,
            after_lsn: lsn(3),
            upto_lsn: lsn(30),
            max_bytes: 1 << 20,
        }),
        Message::Records(Records { from, request, batch: Some(consecutive_batch(0, 1, 2)) }),
        Message::Records(Records { from, request, batch: None }),
        Message::GapRequest(GapRequest {
            to,
            requesting_segment: SegmentId::new(4),
            epochs,
            scl: lsn(3),
            gap_end: Lsn::MAX,
        }),
        Message::StatusRequest(StatusRequest { to, request }),
        Message::Status(Status {
            from,
            request,
            volume_epoch,
            history_epoch: epoch(9),
            membership_epoch: MembershipEpoch::new(3),
            scl: lsn(5),
            highest_received_lsn: lsn(9),
            persisted_vdl: lsn(4),
            coalesced_lsn: lsn(3),
            read_floor: lsn(2),
            has_caught_up_once: false,
            is_undamaged: true,
        }),
    ];
    let (read_point, pg_tail, changed_after) = (lsn(90), lsn(88), lsn(5));
    all.push(Message::ImageRequest(ImageRequest {
        to,
        from: SegmentId::new(4),
        epochs,
        source: GapFillSender::Recovery,
        read_point,
        pg_tail,
        changed_after_lsn: changed_after,
        first_page: PageId::new(17),
    }));
    for next_page in [Some(PageId::MAX), None] {
        all.push(Message::TransferredPages(TransferredPages {
            to,
            from: SegmentId::new(4),
            epochs,
            source: GapFillSender::Peer,
            read_point,
            last_group_record_lsn: pg_tail,
            changed_after_lsn: changed_after,
            first_page: PageId::new(17),
            next_page,
            images: Vec::new(),
        }));
    }
    for source in [GapFillSender::Recovery, GapFillSender::Peer] {
        let batch = consecutive_batch(9, 10, 12);
        all.push(Message::GapFill(GapFill { to, epochs, source, vdl: lsn(8), pg_tail: lsn(7), batch }));
    }
    let refused = |reason| Message::Rejected(Rejected { from, request, reason });
    all.extend(reject_reasons().into_iter().map(refused));
    all.extend(all.iter().flat_map(related_message_variants).collect::<Vec<_>>());
    all.extend(survey_messages());
    all
}

fn survey_messages() -> [Message; 3] {
    let lookup = SegmentLookup { to: address(), request: request_id(), node: NodeId::new(5) };
    let segment = SegmentLayoutInfo {
        id: SegmentId::new(4),
        volume: VolumeId::new([7; 16]),
        segment_pages: 1024,
        volume_epoch: epoch(9),
        history_epoch: epoch(8),
        has_caught_up_once: true,
        has_records: false,
        membership: six_members(1),
    };
    let held = |segment| Message::SegmentLookupReply(Box::new(SegmentLookupReply { lookup, segment }));
    [Message::SegmentLookup(lookup), held(None), held(Some(segment))]
}

fn related_message_variants(message: &Message) -> Vec<Message> {
    let layout = RowLayout { kind: PageKind::new(7), header_bytes: 30, value_length_by_tag: [1; 256] };
    let test = FieldTest {
        field_index: 2,
        comparable_tags: 3..=4,
        comparison: Comparison::Decimal,
        operand: vec![6],
        passing_outcome_mask: 1,
        jump_target_on_pass: KEEP_ROW_JUMP_TARGET,
        jump_target_on_fail: DROP_ROW_JUMP_TARGET,
    };
    let filter = Arc::new(RowFilter::new(layout, vec![test], vec![5]).expect("sound"));
    let bytes = SharedBytes::from(vec![1, 0, 9]);
    match message.clone() {
        Message::ReadPage(first_read) => {
            use crate::RangeReplyFormat::{Digests, Images, Pages};
            [(None, Pages), (Some(filter), Pages), (None, Digests), (None, Images)]
                .map(|(filter, reply_format)| {
                    Message::ReadRange(ReadRange {
                        first_page_request: first_read,
                        page_mask: 5,
                        filter,
                        reply_format,
                    })
                })
                .into()
        }
        Message::PageReply(PageReply { from, request, .. }) => {
            vec![Message::RangeReply(RangeReply { from, request, encoded_pages: bytes })]
        }
        Message::Append(header @ Append { batch: None, .. }) => {
            vec![Message::CompressedAppend(Box::new(CompressedAppend { header, compressed_blocks: bytes }))]
        }
        Message::TransferredPages(head @ TransferredPages { next_page: None, .. }) => {
            let blob = |is_compressed| Some(StoredBlob { bytes: bytes.clone(), is_compressed });
            let page =
                |number, image, delta| StoredPage { page: PageId::new(number), lsn: lsn(6), image, delta };
            let images = vec![page(17, blob(true), blob(false)), page(19, None, None)];
            vec![Message::TransferredPages(TransferredPages { images, ..head })]
        }
        _ => Vec::new(),
    }
}

#[test]
fn messages_round_trip() {
    let mut kinds = Vec::new();
    for message in sample_messages() {
        let frame = message.to_bytes();
        kinds.push(frame[1]);
        let header = frame.first_chunk().expect("a header");
        assert_eq!(body_length(header), Ok(frame.len() - FRAME_HEADER_BYTES));
        assert_eq!(Message::decode(&SharedBytes::from(frame)), Ok(message));
    }
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds, (1..=19).chain(21..=27).collect::<Vec<u8>>(), "every kind is in the table");
}

/// Checks the encoding against fixed bytes. Other builds depend on it, so these bytes may only change with the protocol
/// version.
#[test]
fn encoding_matches_golden_bytes() {
    let ack = AppendAck { from: address(), volume_epoch: epoch(12), scl: lsn(0x0a0b) };
    let expected = [
        3, 2, 0, 0, 28, 0, 0, 0, // version, kind, reserved, length
        3, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1, // group, segment
        12, 0, 0, 0, 0, 0, 0, 0, // volume epoch
        0x0b, 0x0a, 0, 0, 0, 0, 0, 0, // SCL
    ];
    assert_eq!(Message::AppendAck(ack).to_bytes(), expected);
    let refused = Rejected {
        from: address(),
        request: request_id(),
        reason: RejectReason::Fenced { current: epoch(4) },
    };
    let expected = [
        3, 3, 0, 0, 29, 0, 0, 0, 3, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1, //
        77, 0, 0, 0, 0, 0, 0, 0, 1, 4, 0, 0, 0, 0, 0, 0, 0,
    ];
    assert_eq!(Message::Rejected(refused).to_bytes(), expected);
}

/// A short digest (FNV-1a), enough to detect a change in the bytes.
fn digest(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |h, b| (h ^ u32::from(*b)).wrapping_mul(0x0100_0193))
}

/// Checks the kind, length and digest of every message's encoding against golden values.
#[test]
fn every_message_kind_matches_its_golden_digest() {
    let found: Vec<(u8, usize, u32)> =
        sample_messages().iter().map(Message::to_bytes).map(|b| (b[1], b.len(), digest(&b))).collect();
    assert_eq!(found[..], GOLDEN_DIGESTS[..]);
}

#[test]
fn a_frame_is_its_header_followed_by_the_shared_bytes() {
    for message in sample_messages() {
        let mut head = vec![0xee; 3];
        let tail = message.encode(&mut head);
        let mut frame = head.split_off(3);
        frame.extend_from_slice(tail.as_deref().unwrap_or(&[]));
        assert_eq!(frame, message.to_bytes());
        assert_eq!(head, [0xee; 3]);
    }
}

#[test]
fn decoding_rejects_malformed_frames() {
    let frame = |bytes: &[u8]| Message::decode(&SharedBytes::from(bytes.to_vec())).map(|_| ());
    let good = Message::StatusRequest(StatusRequest { to: address(), request: request_id() }).to_bytes();
    let changed = |at: usize, to: u8| {
        let mut bytes = good.clone();
        bytes[at] = to;
        bytes
    };
    let table = [
        (changed(0, 1), DecodeError::Version(1)),
        (changed(1, 0), DecodeError::Kind(0)),
        (changed(1, 28), DecodeError::Kind(28)),
        (changed(3, 1), DecodeError::OutOfRange { field: "reserved bytes", value: 256 }),
        (changed(4, 19), DecodeError::Trailing(1)),
        (changed(4, 21), DecodeError::Truncated),
        (changed(7, 0xff), DecodeError::OutOfRange { field: "message length", value: 0xff00_0014 }),
        (vec![1, 2, 3], DecodeError::Truncated),
    ];
    for (bytes, expected) in table {
        assert_eq!(frame(&bytes), Err(expected), "{bytes:?}");
    }
}

/// A message cut off at any point is rejected, even if its length field is adjusted to match.
#[test]
fn truncated_messages_are_rejected() {
    for message in sample_messages() {
        let whole = message.to_bytes();
        let mut bytes = whole.clone();
        // A message that ends in records or an image may still be valid when cut, as a shorter message.
        let is_open_ended = message.encode(&mut Vec::new()).is_some();
        while bytes.len() > FRAME_HEADER_BYTES {
            bytes.pop();
            let length = (bytes.len() - FRAME_HEADER_BYTES) as u32;
            bytes[4..8].copy_from_slice(&length.to_le_bytes());
            let decoded = Message::decode(&SharedBytes::from(bytes.clone()));
            assert_ne!(decoded.as_ref(), Ok(&message));
            assert!(decoded.is_err() || is_open_ended, "{} of {} bytes", bytes.len(), whole.len());
        }
    }
}

/// Decoding any bytes must not panic, and accepted input must re-encode to the same bytes.
#[test]
fn damaged_messages_never_panic() {
    let mut rng = Rng::new(5);
    let originals: Vec<Vec<u8>> = sample_messages().iter().map(Message::to_bytes).collect();
    fuzz_damaged_frames(&mut rng, &originals);
}

pub(super) fn fuzz_damaged_frames(rng: &mut Rng, originals: &[Vec<u8>]) {
    for round in 0..40_000 {
        let mut bytes = originals[round % originals.len()].clone();
        for _ in 0..1 + rng.random_below(4) {
            let at = rng.random_below(bytes.len());
            match rng.random_below(4) {
                0 => bytes[at] = rng.next() as u8,
                1 => bytes[at] = 0xff,
                2 => bytes[at] ^= 1 << rng.random_below(8),
                _ => bytes.truncate(at.max(1)),
            }
        }
        if bytes.len() > FRAME_HEADER_BYTES && rng.percent_chance(70) {
            let length = (bytes.len() - FRAME_HEADER_BYTES) as u32;
            bytes[4..8].copy_from_slice(&length.to_le_bytes());
        }
        fuzz_message(&bytes);
    }
}

#[test]
fn control_states_round_trip() {
    let Some(Message::CreateSegment(create)) =
        sample_messages().into_iter().find(|m| matches!(m, Message::CreateSegment(_)))
    else {
        panic!("the table has one")
    };
    assert!(ControlState::for_new_segment(&create).is_err(), "the segment is not of the membership");
    let to = Address { pg: PgId::new(3), segment: SegmentId::new(7) };
    let state = ControlState::for_new_segment(&CreateSegment { to, ..*create.clone() }).expect("a member");
    assert!(!state.has_caught_up_once, "a joiner does not count yet");
    let mut bytes = Vec::new();
    state.encode(&mut bytes);
    assert_eq!(ControlState::decode(&bytes), Ok(state.clone()));
    for len in 0..bytes.len() {
        assert!(ControlState::decode(&bytes[..len]).is_err(), "cut at {len}");
        for damage in [1, 0x80, 0xff] {
            let mut damaged = bytes.clone();
            damaged[len] ^= damage;
            fuzz_control_state(&damaged);
        }
    }
    bytes[0] = 9;
    assert_eq!(ControlState::decode(&bytes), Err(DecodeError::Version(9)));
    let founder = Address { pg: PgId::new(3), segment: SegmentId::new(1) };
    let state = ControlState::for_new_segment(&CreateSegment { to: founder, ..*create.clone() });
    assert!(state.expect("a member").has_caught_up_once, "a founder counts from the start");
    let early = CreateSegment { to: founder, volume_epoch: epoch(8), ..*create };
    assert!(ControlState::for_new_segment(&early).is_err(), "a history from the future");
}

/// The expected kind, length and digest of each message's encoding, in the order of `sample_messages`.
const GOLDEN_DIGESTS: [(u8, usize, u32); 50] = [
    (1, 170, 0x82135cbc),
    (1, 60, 0xde3321fe),
    (2, 36, 0x81ca0958),
    (4, 68, 0x2e1abd3e),
    (5, 8220, 0x8d334277),
    (6, 36, 0x4f83305a),
    (7, 385, 0xb663a0f6),
    (7, 376, 0x5f894b2f),
    (8, 96, 0xc0255750),
    (9, 52, 0xc13ec7d6),
    (10, 636, 0x3004d01a),
    (11, 36, 0x8c1ca3ea),
    (12, 720, 0xc5e89c68),
    (13, 56, 0xec54f07a),
    (14, 50, 0x0e7fcbc4),
    (14, 28, 0x7252f4f6),
    (16, 60, 0xd4035040),
    (17, 28, 0xc7d1026b),
    (18, 94, 0x8e1b3ddc),
    (19, 77, 0x1e943743),
    (26, 89, 0xb2939367),
    (26, 89, 0x804a6f9d),
    (15, 86, 0x2fa4ab12),
    (15, 86, 0xf9e15cd7),
    (3, 37, 0x7d2b282f),
    (3, 37, 0xcb8d0d7d),
    (3, 37, 0x04f9ebd3),
    (3, 37, 0xc8e14da5),
    (3, 37, 0xb9e1d3d2),
    (3, 37, 0x68d42eac),
    (3, 37, 0xcf5a315d),
    (3, 37, 0xdc16e320),
    (3, 37, 0xfd5fa413),
    (3, 37, 0x1ea86506),
    (3, 37, 0x3ff125f9),
    (3, 37, 0x6139e6ec),
    (3, 37, 0x8282a7df),
    (3, 37, 0x8ed661da),
    (3, 37, 0x52bdc3ac),
    (3, 37, 0xfae8f9e8),
    (23, 63, 0xccf56951),
    (21, 76, 0x798d9f20),
    (21, 347, 0x4007062d),
    (27, 77, 0x4f8eaf89),
    (27, 77, 0x4e8eadf6),
    (22, 31, 0x8860960f),
    (26, 135, 0x1b0335e9),
    (24, 30, 0x6e782143),
    (25, 31, 0x8f6de027),
    (25, 319, 0x8cf4c844),
];
