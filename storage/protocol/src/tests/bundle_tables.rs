//! Tests of bundles: their bytes, their limits, and frames that no correct peer would send.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use redoubt_page::VolumeEpoch;

use super::codec_tables::{address, fuzz_damaged_frames, history, sample_messages, seal_report};
use super::lsn;
use super::rng::Rng;
use crate::codec::DecodeError;
use crate::history::{TruncatedRange, TruncationHistory};
use crate::ids::RequestId;
use crate::message::*;
use crate::wire::{Bundler, FRAME_HEADER_BYTES, MAX_BUNDLE_BYTES, MAX_BUNDLE_MESSAGES, decode_frame};

fn encode(messages: &[Message]) -> Vec<Vec<u8>> {
    let (mut bundler, mut frames, mut frame) = (Bundler::default(), Vec::new(), Vec::new());
    for message in messages {
        if bundler.push(message, &mut frame) {
            frames.push(core::mem::take(&mut frame));
        }
    }
    frames.extend(bundler.flush(&mut frame).then_some(frame));
    frames
}

fn decode(frame: &[u8]) -> Result<Vec<Message>, DecodeError> {
    let mut messages = vec![status_request()];
    let decoded = decode_frame(&frame.to_vec().into(), &mut messages);
    assert!(decoded.is_ok() || messages.len() == 1, "a bad frame has yielded messages");
    decoded.map(|()| messages.split_off(1))
}

/// Returns the number of messages in each frame, after checking that the frames have exactly these messages.
fn round_trip(messages: &[Message]) -> Vec<usize> {
    let decoded: Vec<_> = encode(messages).iter().map(|frame| decode(frame).expect("a frame")).collect();
    assert!(decoded.iter().flatten().eq(messages));
    decoded.iter().map(Vec::len).collect()
}

/// Builds a bundle's entry from a message's own frame.
fn entry(message: &Message) -> Vec<u8> {
    let frame = message.to_bytes();
    [&frame[1..2], &frame[FRAME_HEADER_BYTES..]].concat()
}

fn bundle(entries: &[Vec<u8>]) -> Vec<u8> {
    let body = entries.concat();
    [&[3, 254, 0, 0], &(body.len() as u32).to_le_bytes(), &body[..]].concat()
}

fn bundled_samples() -> Vec<Message> {
    sample_messages().into_iter().filter(Bundler::accepts).collect()
}

fn status_request() -> Message {
    Message::StatusRequest(StatusRequest { to: address(), request: RequestId::new(7) })
}

fn write_history(history: &Arc<TruncationHistory>) -> Message {
    let (request, volume_epoch) = (RequestId::new(7), VolumeEpoch::new(12));
    Message::WriteHistory(WriteHistory { to: address(), request, volume_epoch, history: Arc::clone(history) })
}

fn long_history(range_count: u64) -> Arc<TruncationHistory> {
    let range =
        |n| TruncatedRange { start_lsn: lsn(10 * n), end_lsn: lsn(10 * n + 5), epoch: VolumeEpoch::new(n) };
    let ranges = (0..range_count).map(range).collect();
    Arc::new(TruncationHistory::from_ranges(VolumeEpoch::new(range_count), ranges).expect("a history"))
}

#[test]
fn a_bundle_carries_messages_without_records_or_pages() {
    let samples = bundled_samples();
    assert_eq!(round_trip(&samples), [samples.len()]);
    let mut kinds: Vec<u8> = samples.iter().map(|message| message.to_bytes()[1]).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds, [1, 2, 3, 6, 7, 8, 9, 10, 11, 12, 16, 17, 18, 24, 25]);
}

#[test]
fn a_single_message_gets_its_ordinary_frame() {
    assert!(encode(&[]).is_empty());
    for message in bundled_samples() {
        assert_eq!(encode(core::slice::from_ref(&message)), [message.to_bytes()]);
    }
}

/// Other builds depend on these bytes.
#[test]
fn a_bundle_matches_its_golden_bytes() {
    let write = write_history(&long_history(1));
    let head = [
        &[8][..],                              // kind
        &[3, 0, 0, 0, 8, 7, 6, 5, 4, 3, 2, 1], // group, segment
        &[7, 0, 0, 0, 0, 0, 0, 0],             // request
        &[12, 0, 0, 0, 0, 0, 0, 0],            // volume epoch
        &[1, 0, 0, 0, 0, 0, 0, 0],             // the history's epoch
    ]
    .concat();
    let range = [0_u64, 5, 0].map(u64::to_le_bytes).concat();
    let expected =
        [&[3, 254, 0, 0, 106, 0, 0, 0][..], &head, &[1, 0, 0, 0], &range, &head, &[0xff; 4]].concat();
    assert_eq!(encode(&[write.clone(), write]), [expected]);
}

#[test]
fn equal_histories_are_sent_once_and_share_their_memory() {
    // Each report has a copy of its own, as segments do that got the history in separate messages.
    let report =
        |_| Message::SealReport(Box::new(SealReport { history: long_history(1000), ..seal_report() }));
    let reports: Vec<_> = (0..100).map(report).collect();
    let frames = encode(&reports);
    assert!(frames[0].len() < 1000 * 24 + 100 * 400, "{} bytes", frames[0].len());
    let decoded = decode(&frames[0]).expect("a bundle");
    assert_eq!(decoded, reports);
    let Some(Message::SealReport(first)) = decoded.first() else { panic!("a report was sent") };
    assert_eq!(Arc::strong_count(&first.history), 100);
}

#[test]
fn different_histories_are_kept_apart() {
    let same_epoch = Arc::new(TruncationHistory::new(history().epoch()));
    let histories = [history(), same_epoch, history(), history(), long_history(3), history()];
    assert_eq!(round_trip(&histories.each_ref().map(write_history)), [6]);
}

#[test]
fn a_full_bundle_is_continued_in_another_frame() {
    let write = write_history(&history());
    assert_eq!(round_trip(&vec![write; MAX_BUNDLE_MESSAGES + 2]), [MAX_BUNDLE_MESSAGES, 2]);
    let third = MAX_BUNDLE_BYTES as u64 / 24 / 3;
    let thirds = [0, 1, 2, 2].map(|more| write_history(&long_history(third + more)));
    assert_eq!(round_trip(&thirds), [2, 2]);
    let too_long = write_history(&long_history(4 * third));
    assert_eq!(round_trip(&[status_request(), too_long, status_request(), status_request()]), [1, 1, 2]);
}

#[test]
fn decoding_rejects_malformed_bundles() {
    let (ask, write) = (entry(&status_request()), entry(&write_history(&history())));
    let repetition = |epoch: u64| [&write[..29], &epoch.to_le_bytes(), &[0xff; 4]].concat();
    let bad_repetition = |value| DecodeError::OutOfRange { field: "repeated history", value };
    assert!(decode(&bundle(&[write.clone(), repetition(9)])).is_ok());
    let table = [
        (bundle(&[]), DecodeError::Truncated),
        (bundle(core::slice::from_ref(&ask)), DecodeError::Truncated),
        (bundle(&[ask.clone(), ask.clone(), ask[..20].to_vec()]), DecodeError::Truncated),
        (bundle(&[ask.clone(), [&[254], &ask[1..]].concat()]), DecodeError::Kind(254)),
        (bundle(&vec![ask.clone(); MAX_BUNDLE_MESSAGES + 1]), DecodeError::Trailing(ask.len())),
        (
            bundle(&[vec![0; MAX_BUNDLE_BYTES + 1]]),
            DecodeError::OutOfRange { field: "bundle length", value: MAX_BUNDLE_BYTES as u64 + 1 },
        ),
        (bundle(&[ask.clone(), repetition(9)]), bad_repetition(9)),
        (bundle(&[write.clone(), repetition(8)]), bad_repetition(8)),
        (bundle(&[write.clone(), write.clone()]), bad_repetition(9)),
        ([&[3, 8, 0, 0, 40, 0, 0, 0], &repetition(9)[1..]].concat(), bad_repetition(9)),
    ];
    for (at, (frame, expected)) in table.into_iter().enumerate() {
        assert_eq!(decode(&frame), Err(expected), "case {at}");
    }
    for message in sample_messages().iter().filter(|message| !Bundler::accepts(message)) {
        assert!(decode(&bundle(&[ask.clone(), entry(message)])).is_err(), "{message:?}");
    }
}

/// Decoding any bytes must not panic, and accepted input must re-encode to the same bytes.
#[test]
fn damaged_bundles_never_panic() {
    let bundles: Vec<_> = bundled_samples().windows(3).flat_map(encode).collect();
    fuzz_damaged_frames(&mut Rng::new(6), &bundles);
}
