//! Tests how one segment sends and receives page images that replace missing records.

use alloc::sync::Arc;
use alloc::vec;
use redoubt_page::{Lsn, MembershipEpoch, PageId};

use super::segment_harness::*;
use super::{lsn, member};
use crate::bytes::SharedBytes;
use crate::catch_up::SavedTransfer;
use crate::control::ControlState;
use crate::geometry::Membership;
use crate::ids::{ControlToken, PersistToken, SegmentId};
use crate::injected_bugs::InjectedBug;
use crate::message::*;
use crate::segment::{SegmentCore, SegmentStartLsns};

/// Returns a message with the page images of a range, as of VDL 40. The protection group's last record at that VDL has
/// LSN 30.
fn images_message(first_page: u64, next_page: Option<u64>) -> Message {
    Message::TransferredPages(TransferredPages {
        to: address(),
        from: SegmentId::new(3),
        epochs: Epochs { volume: epoch(3), membership: MembershipEpoch::new(1) },
        source: GapFillSender::Peer,
        read_point: lsn(40),
        last_group_record_lsn: lsn(30),
        changed_after_lsn: Lsn::ZERO,
        first_page: PageId::new(first_page),
        next_page: next_page.map(PageId::new),
        images: vec![crate::StoredPage {
            page: PageId::new(0),
            lsn: Lsn::ZERO,
            image: Some(crate::StoredBlob {
                bytes: SharedBytes::from(vec![0; redoubt_page::PAGE_BYTES]),
                is_compressed: false,
            }),
            delta: None,
        }],
    })
}

#[test]
fn images_are_staged_four_messages_at_a_time_and_committed_atomically() {
    let mut core = segment();
    core.on_message(OTHER_SENDER, images_message(0, Some(1)));
    assert_outputs(&mut core, "stage anew 8192, ask@2 0..1 at 40");
    core.on_message(OTHER_SENDER, images_message(1, Some(2)));
    core.on_message(OTHER_SENDER, images_message(2, Some(3)));
    assert_outputs(&mut core, "stage 8192, ask@2 0..2 at 40, stage 8192, ask@2 0..3 at 40");
    core.on_message(OTHER_SENDER, images_message(3, Some(4)));
    assert_outputs(&mut core, "stage 8192");
    assert_eq!(core.retry_image_requests(), [], "nothing is asked for while four are put aside");
    core.on_images_staged();
    assert_outputs(&mut core, "ask@2 0..4 at 40");
    (0..3).for_each(|_| core.on_images_staged());
    core.on_message(OTHER_SENDER, images_message(0, Some(1)));
    assert_outputs(&mut core, "");
    // Records are logged meanwhile, whether or not they wait for the images.
    append(&mut core, 30, 31, 33);
    append(&mut core, 0, 1, 5);
    assert_outputs(&mut core, "log 1: 31..33, log 2: 1..5");
    core.on_message(OTHER_SENDER, images_message(4, None));
    core.on_images_staged();
    assert_outputs(&mut core, "stage 8192, commit 1: 30 at 40");
    // The last message may also arrive twice.
    core.on_message(OTHER_SENDER, images_message(4, None));
    assert_outputs(&mut core, "");
    assert_eq!(
        (core.scl(), core.status(REQUEST).coalesced_lsn),
        (Lsn::ZERO, Lsn::ZERO),
        "not before it is durable"
    );
    core.on_images_committed(ControlToken::new(1));
    assert_outputs(&mut core, "ack@2 30, ack@1 30");
    assert_eq!((core.scl(), core.page_transfer_progress()), (lsn(30), None));
}

fn transfer_offer_message(from: u64, above: u64, at: u64) -> Message {
    let Message::TransferredPages(images) = images_message(0, Some(1)) else { unreachable!() };
    Message::TransferredPages(TransferredPages {
        from: SegmentId::new(from),
        changed_after_lsn: lsn(above),
        read_point: lsn(at),
        ..images
    })
}

fn partly_coalesced_segment() -> SegmentCore {
    let mut core = segment();
    append(&mut core, 0, 1, 9);
    complete_flush(&mut core, 1);
    core.on_coalesced(lsn(5));
    describe_outputs(&mut core);
    core
}

#[test]
fn a_late_transfer_offer_extends_the_timeout_for_the_next_source() {
    let mut core = partly_coalesced_segment();
    core.on_message(OTHER_SENDER, transfer_offer_message(3, 9, 40));
    (0..6).for_each(|_| drop(core.retry_image_requests()));
    assert_eq!(core.page_transfer_progress(), None);
    core.on_message(WRITER, transfer_offer_message(4, 9, 50));
    core.on_message(OTHER_SENDER, transfer_offer_message(3, 5, 40));
    (0..6).for_each(|_| drop(core.retry_image_requests()));
    assert_eq!(core.page_transfer_progress().map(|progress| progress.read_point), Some(lsn(50)));
}

#[test]
fn a_transfer_includes_every_page_that_is_not_coalesced() {
    let mut core = partly_coalesced_segment();
    core.on_message(OTHER_SENDER, transfer_offer_message(3, 9, 40));
    assert_outputs(&mut core, "ask@2 5..0 at 40");
    core.on_message(OTHER_SENDER, transfer_offer_message(4, 9, 50));
    assert_outputs(&mut core, "");
    assert_eq!((core.take_requests_for_extra_donors().len(), core.retry_image_requests().len()), (0, 1));
    assert_eq!(core.retry_image_requests(), [], "it is repeated only once");
    core.on_coalesced(lsn(7));
    core.on_message(OTHER_SENDER, transfer_offer_message(3, 5, 40));
    assert_outputs(&mut core, "stage anew 8192, ask@2 5..1 at 40");
    assert_eq!(core.take_requests_for_extra_donors().len(), 4);
    core.on_message(WRITER, transfer_offer_message(4, 9, 50));
    assert_outputs(&mut core, "ask@1 5..51 at 50");
    core.on_message(WRITER, transfer_offer_message(4, 9, 50));
    assert_eq!(core.retry_image_requests().len(), 2, "a late offer costs no source");
}

#[test]
fn donors_share_the_pages_and_take_over_from_an_unresponsive_one() {
    let of_helper = |at, first_page, next_page| match images_message(first_page, next_page) {
        Message::TransferredPages(images) => Message::TransferredPages(TransferredPages {
            from: SegmentId::new(4),
            read_point: lsn(at),
            last_group_record_lsn: lsn(at).min(images.last_group_record_lsn),
            ..images
        }),
        other => other,
    };
    let mut core = segment();
    core.on_message(OTHER_SENDER, images_message(0, Some(20)));
    core.on_images_staged();
    describe_outputs(&mut core);
    assert_eq!(
        (core.take_requests_for_extra_donors().len(), core.take_requests_for_extra_donors().len()),
        (4, 0)
    );
    core.on_message(WRITER, of_helper(29, 0, Some(20)));
    assert_outputs(&mut core, "");
    core.on_message(WRITER, of_helper(35, 0, Some(20)));
    assert_outputs(&mut core, "ask@1 0..60 at 35");
    core.on_message(WRITER, of_helper(40, 60, None));
    assert_outputs(&mut core, "stage 8192, ask@1 0..40 at 40");
    assert_eq!((core.retry_image_requests().len(), core.retry_image_requests().len()), (2, 1));
    core.on_message(OTHER_SENDER, images_message(20, Some(45)));
    assert_outputs(&mut core, "stage 8192, ask@2 0..40 at 40");
    core.on_message(OTHER_SENDER, images_message(40, Some(70)));
    assert_outputs(&mut core, "stage 8192, commit 1: 30 at 40");
}

#[test]
fn records_above_a_gap_are_dropped_to_make_room_for_the_missing_ones() {
    let mut core = segment();
    append(&mut core, 5, 6, 9);
    complete_flush(&mut core, 1);
    assert_outputs(&mut core, "log 1: 6..9, ack@1 0");
    assert!(core.drop_records_above_gap());
    assert!(!core.drop_records_above_gap(), "there is nothing left");
    append(&mut core, 5, 6, 9);
    assert_outputs(&mut core, "no@1 TooManyGaps");
    append(&mut core, 0, 1, 5);
    append(&mut core, 5, 6, 9);
    assert_outputs(&mut core, "log 2: 1..5, log 3: 6..9");
    core.allow_gaps();
    append(&mut core, 12, 13, 14);
    assert_outputs(&mut core, "log 4: 13..14");
    complete_flush(&mut core, 4);
    assert_eq!(core.scl(), lsn(9));
}

#[test]
fn a_record_that_fills_a_gap_is_accepted_even_at_the_gap_limit() {
    let (mut core, most) = (segment(), crate::links::MAX_WAITING_EXTENTS as u64);
    (10..10 + most).for_each(|record| append(&mut core, record - 1, record, record));
    complete_flush(&mut core, most);
    describe_outputs(&mut core);
    append(&mut core, 9 + most, 10 + most, 10 + most);
    append(&mut core, 4, 5, 9);
    assert_outputs(&mut core, "no@1 TooManyGaps, no@1 TooManyGaps");
    append(&mut core, 0, 1, 4);
    complete_flush(&mut core, most + 1);
    append(&mut core, 4, 5, 9);
    complete_flush(&mut core, most + 2);
    assert_eq!(core.scl(), lsn(9 + most));
}

#[test]
fn a_partial_transfer_is_not_committed() {
    let said_by = |bug| {
        let mut core = segment();
        core.inject_bug(bug);
        core.on_message(OTHER_SENDER, images_message(0, Some(2)));
        describe_outputs(&mut core)
    };
    assert_eq!(said_by(InjectedBug::None), "stage anew 8192, ask@2 0..2 at 40");
    assert_eq!(said_by(InjectedBug::TransferCommittedEarly), "stage anew 8192, commit 1: 30 at 40");
}

#[test]
fn an_older_lsn_is_served_until_the_page_images_are_newer() {
    let mut core = segment();
    append(&mut core, 0, 1, 5);
    complete_flush(&mut core, 1);
    core.on_append(WRITER, append_message(3, 5, None));
    core.on_vdl_and_read_floor_persisted(PersistToken::new(2));
    describe_outputs(&mut core);
    core.offer_page_images(
        OTHER_SENDER,
        Address { segment: SegmentId::new(3), ..address() },
        core.control_state().epochs(),
        Lsn::ZERO,
    );
    assert_outputs(&mut core, "images@2 0..5 at 5 from 0");
    append(&mut core, 5, 6, 9);
    complete_flush(&mut core, 3);
    let positions = Append { read_floor: lsn(9), ..append_message(3, 9, None) };
    core.on_append(WRITER, positions);
    core.on_vdl_and_read_floor_persisted(PersistToken::new(4));
    describe_outputs(&mut core);
    let ask = |core: &mut SegmentCore| {
        let epochs = core.control_state().epochs();
        let (from, source) = (SegmentId::new(3), GapFillSender::Peer);
        let (read_point, pg_tail, changed_after, first_page) = (lsn(5), lsn(5), Lsn::ZERO, PageId::new(2));
        let to = address();
        let ask = ImageRequest {
            to,
            from,
            epochs,
            source,
            read_point,
            pg_tail,
            changed_after_lsn: changed_after,
            first_page,
        };
        core.on_message(OTHER_SENDER, Message::ImageRequest(ask));
    };
    ask(&mut core);
    assert_outputs(&mut core, "images@2 0..5 at 5 from 2");
    core.on_coalesced(lsn(9));
    ask(&mut core);
    assert_outputs(&mut core, "images@2 0..9 at 9 from 2");
}

#[test]
fn a_donor_that_responds_late_gets_a_longer_timeout() {
    let mut core = segment();
    let is_committed = |_: &u32| {
        core.on_message(OTHER_SENDER, images_message(0, Some(1)));
        core.on_images_staged();
        (0..25).for_each(|_| drop(core.retry_image_requests()));
        core.on_message(OTHER_SENDER, images_message(1, None));
        describe_outputs(&mut core).contains("commit")
    };
    assert_eq!((1..10).find(is_committed), Some(4));
}

fn tail_segment() -> SegmentCore {
    let members =
        (1..=6).rev().map(|s| crate::GroupMember { zone: crate::Zone::new(s as u8 % 3), ..member(s, 0) });
    let membership =
        Membership::with_tail_segments(MembershipEpoch::new(1), members.collect()).expect("overlaps");
    let control = ControlState::for_new_segment(&create_request(3, Arc::new(membership))).expect("a member");
    let core = SegmentCore::restore(control, SegmentStartLsns::default());
    assert!(core.is_tail_segment());
    core
}

#[test]
fn the_tail_in_the_zone_of_a_full_segment_that_lags_too_long_substitutes() {
    // The tail shares its zone with segment 4. Each case has the segment that lags, and whether it has for too long.
    for (lagging, is_excessive, substitutes) in [(4, false, false), (5, true, false), (4, true, true)] {
        let mut core = tail_segment();
        core.on_append(WRITER, append_message(3, 9, None));
        core.on_log_full();
        core.set_lag_excessive(is_excessive);
        let asks_for_pages = |round: u64| {
            for peer in 2..=6 {
                let status = super::writer_tables::status(peer, if peer == lagging { 2 } else { 9 }, 3, 1);
                core.on_peer_status(&Status { persisted_vdl: lsn(9), ..status });
            }
            core.take_periodic_requests(200 * round)
                .iter()
                .any(|(_, ask)| matches!(ask, Message::ImageRequest(_)))
        };
        assert_eq!((0..100).any(asks_for_pages), substitutes, "{lagging} {is_excessive}");
    }
}

#[test]
fn a_tail_segment_ends_a_transfer_once_trimmed_to_its_target() {
    // Each case has whether the last message has arrived, how far the tail trims, and whether the transfer continues.
    for (is_complete, shed, goes_on) in [(false, 29, true), (false, 30, false), (true, 30, true)] {
        let mut core = tail_segment();
        core.on_log_full();
        core.set_must_substitute(true);
        let asks_for_pages = |now_ms| {
            core.take_periodic_requests(now_ms).iter().any(|(_, ask)| matches!(ask, Message::ImageRequest(_)))
        };
        assert_eq!([0, 1_600, 1_800, 2_000, 2_200].map(asks_for_pages), [false, false, true, false, true]);
        core.on_message(OTHER_SENDER, images_message(0, (!is_complete).then_some(1)));
        assert!(core.page_transfer_progress().is_some(), "it stands in");
        core.on_coalesced(lsn(shed));
        assert_eq!(core.page_transfer_progress().is_some(), goes_on, "{is_complete} {shed}");
    }
}

/// Returns a message from segment 3 with the pages of a range, as of a later position than `images_message`.
fn later_images_message(first_page: u64, next_page: Option<u64>) -> Message {
    let Message::TransferredPages(images) = images_message(first_page, next_page) else { unreachable!() };
    Message::TransferredPages(TransferredPages {
        read_point: lsn(70),
        last_group_record_lsn: lsn(60),
        ..images
    })
}

#[test]
fn a_transfer_accepts_later_pages_and_ends_at_its_first_position() {
    // A donor either sends the requested pages as of a later position, or offers the first ones again.
    for (first_page, expected) in [
        (1, ["log 1: VDL 70, stage 8192, ask@2 0..2 at 70", ""]),
        (0, ["ask@2 0..1 at 70", "log 1: VDL 70, "]),
    ] {
        let mut core = segment();
        core.on_message(OTHER_SENDER, images_message(0, Some(1)));
        describe_outputs(&mut core);
        core.on_message(OTHER_SENDER, later_images_message(first_page, Some(2)));
        assert_outputs(&mut core, expected[0]);
        core.on_message(OTHER_SENDER, later_images_message(1 + first_page, None));
        assert_outputs(&mut core, &[expected[1], "stage 8192, commit 1: 30 at 40"].concat());
    }
}

#[test]
fn a_saved_transfer_is_resumed_only_if_its_pages_fit() {
    // Each case has the saved `pg_tail`, `changed_after_lsn` and missing pages, and the response to an offer at 60.
    let anew = "stage anew 8192, ask@2 0..1 at 70";
    let cases = [
        (30, 0, vec![20..50, 80..100], "ask@2 0..20 at 70"),
        (61, 0, vec![20..50, 80..100], anew),
        (30, 5, vec![20..50, 80..100], anew),
        (30, 0, vec![20..50, 40..100], anew),
        (30, 0, vec![20..50, 80..101], anew),
        (30, 0, vec![], anew),
    ];
    for (pg_tail, changed_after, missing_pages, expected) in cases {
        let mut core = segment();
        let pg_tail = lsn(pg_tail);
        let changed_after_lsn = lsn(changed_after);
        core.set_saved_transfer(Some(SavedTransfer {
            read_point: lsn(65),
            pg_tail,
            changed_after_lsn,
            missing_pages,
        }));
        core.on_message(OTHER_SENDER, later_images_message(0, Some(1)));
        assert_outputs(&mut core, expected);
        if expected != anew {
            core.on_message(OTHER_SENDER, later_images_message(20, Some(60)));
            core.on_message(OTHER_SENDER, later_images_message(80, None));
            assert_outputs(
                &mut core,
                "log 1: VDL 70, stage resumed 8192, ask@2 0..80 at 70, stage 8192, commit 1: 30 at 65",
            );
        }
    }
}

#[test]
fn any_number_of_records_wait_for_a_transfer_and_their_gaps_are_filled() {
    let mut core = segment();
    core.on_message(OTHER_SENDER, images_message(0, Some(1)));
    let last = 2 * crate::links::MAX_WAITING_EXTENTS as u64;
    let receive = |core: &mut SegmentCore, record: u64| {
        let batch = super::consecutive_batch(record - 1, record, record);
        core.on_append(WRITER, append_message(3, record - 1, Some(batch)));
        complete_flush(core, u64::MAX);
    };
    (25..=last).filter(|record| *record != 100).for_each(|record| receive(&mut core, record));
    let requested = |core: &SegmentCore| core.gap_request(address()).map(|ask| (ask.scl, ask.gap_end));
    assert_eq!(requested(&core), Some((lsn(99), lsn(100))));
    receive(&mut core, 100);
    assert_eq!((requested(&core), core.scl()), (None, Lsn::ZERO));
    core.on_message(OTHER_SENDER, images_message(1, None));
    core.on_images_committed(ControlToken::new(1));
    assert_eq!((core.scl(), core.status(REQUEST).coalesced_lsn), (lsn(last), lsn(30)));
}

#[test]
fn a_restart_merges_the_records_that_wait_for_a_transfer() {
    let last = 2 * crate::links::MAX_WAITING_EXTENTS as u64;
    let point =
        SegmentStartLsns { persisted_vdl: lsn(last), pg_tail: lsn(last), ..SegmentStartLsns::default() };
    let mut core = SegmentCore::restore(segment().control_state().clone(), point);
    for record in 25..=last {
        let batch = super::consecutive_batch(record - 1, record, record);
        core.restore_batch(Some(&batch), core.persisted_positions()).expect("the records are linked");
    }
    append(&mut core, last, last + 1, last + 1);
    assert_outputs(&mut core, &alloc::format!("log {}: {next}..{next}", last - 23, next = last + 1));
}
