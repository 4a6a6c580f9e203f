//! Helpers that create a single segment, send it messages, complete its flushes, and describe its outputs.

use alloc::string::String;
use alloc::sync::Arc;
use core::fmt::Write as _;
use redoubt_page::{MembershipEpoch, PgId, VolumeEpoch};

use super::{consecutive_batch, lsn, six_members};
use crate::batch::RecordBatch;
use crate::control::ControlState;
use crate::geometry::Membership;
use crate::history::TruncationHistory;
use crate::ids::{ControlToken, PersistToken, RequestId, SegmentId, SenderId, VolumeId};
use crate::message::*;
use crate::segment::{ReceivedPages, SegmentCore, SegmentOutput, SegmentStartLsns, TransferStart};

pub(super) const WRITER: SenderId = SenderId::new(1);
pub(super) const OTHER_SENDER: SenderId = SenderId::new(2);
pub(super) const REQUEST: RequestId = RequestId::new(40);

pub(super) fn address() -> Address {
    Address { pg: PgId::new(0), segment: SegmentId::new(1) }
}

pub(super) fn epoch(raw: u64) -> VolumeEpoch {
    VolumeEpoch::new(raw)
}

pub(super) fn create_request(volume_epoch: u64, membership: Arc<Membership>) -> CreateSegment {
    CreateSegment {
        to: address(),
        request: REQUEST,
        volume: VolumeId::new([1; 16]),
        segment_pages: 100,
        volume_epoch: epoch(volume_epoch),
        history: Arc::new(TruncationHistory::new(epoch(volume_epoch))),
        membership,
    }
}

/// A new segment under volume epoch 3.
pub(super) fn segment() -> SegmentCore {
    let control = ControlState::for_new_segment(&create_request(3, six_members(1))).expect("a member");
    SegmentCore::restore(control, SegmentStartLsns::default())
}

pub(super) fn append_message(volume: u64, vdl: u64, batch: Option<RecordBatch>) -> Append {
    Append {
        to: address(),
        epochs: Epochs { volume: epoch(volume), membership: MembershipEpoch::new(1) },
        vdl: lsn(vdl),
        pg_tail: lsn(vdl),
        read_floor: lsn(0),
        batch,
    }
}

pub(super) fn append(core: &mut SegmentCore, prev: u64, first: u64, last: u64) {
    core.on_append(WRITER, append_message(3, 0, Some(consecutive_batch(prev, first, last))));
}

/// Drains the segment's outputs and describes each briefly: `log 1: 5..9`, `control 1`, `ack@1 9`, `no@2 Behind...`.
pub(super) fn describe_outputs(core: &mut SegmentCore) -> String {
    let mut words = String::new();
    while let Some(output) = core.poll_output() {
        let separator = if words.is_empty() { "" } else { ", " };
        let written = match output {
            SegmentOutput::PersistRecords { token, batch: Some(b), .. } => {
                write!(
                    words,
                    "{separator}log {token}: {}..{}",
                    b.summary().first_lsn(),
                    b.summary().last_lsn()
                )
            }
            SegmentOutput::PersistRecords { token, batch: None, positions } => {
                write!(words, "{separator}log {token}: VDL {}", positions.vdl)
            }
            SegmentOutput::PersistControl { token, .. } => write!(words, "{separator}control {token}"),
            SegmentOutput::DiscardRecords { token } => write!(words, "{separator}discard {token}"),
            SegmentOutput::TruncationHistoryInstalled { scl, .. } => {
                write!(words, "{separator}history, SCL {scl}")
            }
            SegmentOutput::ServePage { reply_to, .. } => write!(words, "{separator}page@{reply_to}"),
            SegmentOutput::ServeRecords { reply_to: to, after_lsn, upto_lsn, .. } => {
                write!(words, "{separator}records@{to} {after_lsn}..{upto_lsn}")
            }
            SegmentOutput::ServeImages { reply_to: to, response } => {
                let TransferredPages {
                    read_point,
                    last_group_record_lsn: pg_tail,
                    changed_after_lsn: changed_after,
                    first_page,
                    ..
                } = response;
                write!(
                    words,
                    "{separator}images@{to} {changed_after}..{pg_tail} at {read_point} from {first_page}"
                )
            }
            SegmentOutput::StageImages(ReceivedPages { start, images, .. }) => {
                let bytes: usize = images.iter().map(crate::StoredPage::len_bytes).sum();
                let start = match start {
                    Some(TransferStart::New) => "anew ",
                    Some(TransferStart::Resumed(_)) => "resumed ",
                    None => "",
                };
                write!(words, "{separator}stage {start}{bytes}")
            }
            SegmentOutput::CommitImages { token, start_lsns } => {
                write!(
                    words,
                    "{separator}commit {token}: {} at {}",
                    start_lsns.complete_lsn, start_lsns.persisted_vdl
                )
            }
            SegmentOutput::Send { to, message } => {
                write!(words, "{separator}{}@{to} {}", message_name(&message), message_details(&message))
            }
        };
        written.expect("a string takes everything");
    }
    words
}

fn message_name(message: &Message) -> &'static str {
    match message {
        Message::AppendAck(_) => "ack",
        Message::Rejected(_) => "no",
        Message::SealReport(_) => "report",
        Message::HistoryWritten(_) => "history",
        Message::MembershipWritten(_) => "membership",
        Message::Status(_) => "status",
        Message::ImageRequest(_) => "ask",
        _ => "something else",
    }
}

fn message_details(message: &Message) -> String {
    match message {
        Message::AppendAck(m) => alloc::format!("{}", m.scl),
        Message::Rejected(m) => alloc::format!("{:?}", m.reason),
        Message::SealReport(m) => alloc::format!("{} of {}", m.scl, m.volume_epoch),
        Message::HistoryWritten(m) => alloc::format!("{} of {}", m.scl, m.history_epoch),
        Message::MembershipWritten(m) => alloc::format!("{}", m.membership_epoch),
        Message::Status(m) => alloc::format!("{}", m.scl),
        Message::ImageRequest(m) => {
            alloc::format!("{}..{} at {}", m.changed_after_lsn, m.first_page, m.read_point)
        }
        _ => String::new(),
    }
}

pub(super) fn assert_outputs(core: &mut SegmentCore, expected: &str) {
    assert_eq!(describe_outputs(core), expected);
}

pub(super) fn complete_flush(core: &mut SegmentCore, token: u64) {
    core.on_persisted(PersistToken::new(token));
}

pub(super) fn complete_control_flush(core: &mut SegmentCore, token: u64) {
    core.on_control_persisted(ControlToken::new(token));
}

pub(super) fn seal(core: &mut SegmentCore, volume_epoch: u64) {
    let seal = Seal { to: address(), request: REQUEST, volume_epoch: epoch(volume_epoch) };
    core.on_message(OTHER_SENDER, Message::Seal(seal));
}

pub(super) fn write_history(core: &mut SegmentCore, volume_epoch: u64, history: &TruncationHistory) {
    let write = WriteHistory {
        to: address(),
        request: REQUEST,
        volume_epoch: epoch(volume_epoch),
        history: Arc::new(history.clone()),
    };
    core.on_message(OTHER_SENDER, Message::WriteHistory(write));
}
