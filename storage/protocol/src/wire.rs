//! The encoded form of messages.
//!
//! ```text
//! 0  version   u8    3
//! 1  kind      u8    which message
//! 2  reserved  u16   0
//! 4  length    u32   bytes that follow
//! 8  address   pg u32, segment u64
//! 20 the rest of the message; records and page images come last
//! ```

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PAGE_BYTES, PageId};

use crate::batch::{LsnRun, RecordBatch};
use crate::bytes::SharedBytes;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::comparison::RangeReplyFormat;
use crate::ids::RequestId;
use crate::message::*;
use crate::rejection::RejectReason;
use crate::segment_lookup::{SegmentLookup, SegmentLookupReply};

mod bundle;
mod data;
mod images;

pub use bundle::{Bundler, MAX_BUNDLE_BYTES, MAX_BUNDLE_MESSAGES, decode_frame, is_bundle};

/// The protocol version of this build. Any change to a message's encoding must increment it.
pub const PROTOCOL_VERSION: u8 = 3;

/// The size of the frame header, which precedes a message's body.
pub const FRAME_HEADER_BYTES: usize = 8;

/// The maximum accepted size of a message body. It has room for the largest message: a recovery report that lists the
/// maximum number of unacknowledged records.
pub const MAX_BODY_BYTES: usize = 64 * 1024 * 1024;

/// Returns the length of the body that follows a frame header, so that a stream can be split into frames.
///
/// # Errors
/// Fails if the version is unsupported or the length exceeds its limit.
pub fn body_length(header: &[u8; FRAME_HEADER_BYTES]) -> Result<usize, DecodeError> {
    let [version, _kind, reserved @ .., l0, l1, l2, l3] = *header;
    if version != PROTOCOL_VERSION {
        return Err(DecodeError::Version(version));
    }
    if reserved != [0, 0] {
        let value = u64::from(u16::from_le_bytes(reserved));
        return Err(DecodeError::OutOfRange { field: "reserved bytes", value });
    }
    let length = u32::from_le_bytes([l0, l1, l2, l3]);
    let within = usize::try_from(length).ok().filter(|l| *l <= MAX_BODY_BYTES);
    within.ok_or(DecodeError::OutOfRange { field: "message length", value: u64::from(length) })
}

impl Message {
    /// Appends the message's frame to `head`, except for its records or page image. Those are returned, to be sent
    /// right after `head`, because they are shared with other sends and need not be copied.
    pub fn encode(&self, head: &mut Vec<u8>) -> Option<SharedBytes> {
        let start = head.len();
        head.extend_from_slice(&[PROTOCOL_VERSION, self.kind(), 0, 0, 0, 0, 0, 0]);
        let mut writer = Encoder::new(head);
        writer.address(self.address());
        let tail = self.encode_body(&mut writer);
        let body = head.len() - start - FRAME_HEADER_BYTES + tail.as_ref().map_or(0, |t| t.len());
        assert!(body <= MAX_BODY_BYTES, "a message of {body} bytes is too long to send");
        head[start + 4..start + 8].copy_from_slice(&(body as u32).to_le_bytes());
        tail
    }

    /// Encodes the whole frame into one buffer.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut frame = Vec::new();
        if let Some(tail) = self.encode(&mut frame) {
            frame.extend_from_slice(&tail);
        }
        frame
    }

    /// Decodes a whole frame, including its header. Records and images share the frame's bytes.
    ///
    /// # Errors
    /// Fails unless the bytes are exactly one well-formed message.
    pub fn decode(frame: &SharedBytes) -> Result<Message, DecodeError> {
        let body = frame_body(frame)?;
        let mut reader = Decoder::new(&body);
        let address = reader.address()?;
        let message = decode_body(frame[1], address, &mut reader, &body)?;
        reader.finish()?;
        Ok(message)
    }

    fn kind(&self) -> u8 {
        match self {
            Message::Append(_) => 1,
            Message::AppendAck(_) => 2,
            Message::Rejected(_) => 3,
            Message::ReadPage(_) => 4,
            Message::PageReply(_) => 5,
            Message::Seal(_) => 6,
            Message::SealReport(_) => 7,
            Message::WriteHistory(_) => 8,
            Message::HistoryWritten(_) => 9,
            Message::WriteMembership(_) => 10,
            Message::MembershipWritten(_) => 11,
            Message::CreateSegment(_) => 12,
            Message::FetchRecords(_) => 13,
            Message::Records(_) => 14,
            Message::GapFill(_) => 15,
            Message::GapRequest(_) => 16,
            Message::StatusRequest(_) => 17,
            Message::Status(_) => 18,
            Message::ImageRequest(_) => 19,
            Message::ReadRange(ReadRange { reply_format: RangeReplyFormat::Pages, .. }) => 21,
            Message::RangeReply(_) => 22,
            Message::CompressedAppend(_) => 23,
            Message::SegmentLookup(_) => 24,
            Message::SegmentLookupReply(_) => 25,
            Message::TransferredPages(_) => 26,
            Message::ReadRange(_) => 27,
        }
    }

    fn encode_body(&self, w: &mut Encoder<'_>) -> Option<SharedBytes> {
        match self {
            Message::Append(m) => return data::write_append(w, m, m.batch.as_ref().map(RecordBatch::bytes)),
            Message::CompressedAppend(m) => {
                return data::write_append(w, &m.header, Some(&m.compressed_blocks));
            }
            Message::AppendAck(m) => {
                w.u64(m.volume_epoch.get());
                w.lsn(m.scl);
            }
            Message::Rejected(m) => {
                w.u64(m.request.get());
                write_reject_reason(w, m.reason);
            }
            Message::ReadPage(m) => data::write_page_request(w, m),
            Message::ReadRange(m) => return data::write_range_request(w, m),
            Message::RangeReply(m) => {
                w.u64(m.request.get());
                return Some(m.encoded_pages.clone());
            }
            Message::PageReply(m) => {
                w.u64(m.request.get());
                return Some(m.image.clone());
            }
            Message::Seal(m) => {
                w.u64(m.request.get());
                w.u64(m.volume_epoch.get());
            }
            Message::SealReport(m) => write_seal_report(w, m),
            Message::WriteHistory(m) => {
                w.u64(m.request.get());
                w.u64(m.volume_epoch.get());
                w.history(&m.history);
            }
            Message::HistoryWritten(m) => {
                w.u64(m.request.get());
                w.u64(m.volume_epoch.get());
                w.u64(m.history_epoch.get());
                w.lsn(m.scl);
            }
            Message::WriteMembership(m) => {
                w.u64(m.request.get());
                w.u64(m.volume_epoch.get());
                w.membership(&m.membership);
            }
            Message::MembershipWritten(m) => {
                w.u64(m.request.get());
                w.u64(m.membership_epoch.get());
            }
            Message::CreateSegment(m) => {
                w.u64(m.request.get());
                w.bytes(&m.volume.get());
                w.u64(m.segment_pages);
                w.u64(m.volume_epoch.get());
                w.history(&m.history);
                w.membership(&m.membership);
            }
            Message::FetchRecords(m) => {
                w.u64(m.request.get());
                w.u64(m.volume_epoch.get());
                w.lsn(m.after_lsn);
                w.lsn(m.upto_lsn);
                w.u32(m.max_bytes);
            }
            Message::Records(m) => {
                w.u64(m.request.get());
                return m.batch.as_ref().map(|b| b.bytes().clone());
            }
            Message::GapFill(m) => {
                write_epochs(w, m.epochs);
                write_gap_fill_sender(w, m.source);
                w.lsn(m.vdl);
                w.lsn(m.pg_tail);
                return Some(m.batch.bytes().clone());
            }
            Message::GapRequest(m) => {
                w.u64(m.requesting_segment.get());
                write_epochs(w, m.epochs);
                w.lsn(m.scl);
                w.lsn(m.gap_end);
            }
            Message::StatusRequest(m) => w.u64(m.request.get()),
            Message::Status(m) => write_status(w, m),
            Message::SegmentLookup(m) => m.encode(w),
            Message::SegmentLookupReply(m) => m.encode(w),
            Message::ImageRequest(m) => {
                w.u64(m.from.get());
                write_epochs(w, m.epochs);
                write_gap_fill_sender(w, m.source);
                [m.read_point, m.pg_tail, m.changed_after_lsn].into_iter().for_each(|l| w.lsn(l));
                w.u64(m.first_page.get());
            }
            Message::TransferredPages(m) => {
                w.u64(m.from.get());
                write_epochs(w, m.epochs);
                write_gap_fill_sender(w, m.source);
                [m.read_point, m.last_group_record_lsn, m.changed_after_lsn]
                    .into_iter()
                    .for_each(|l| w.lsn(l));
                w.u64(m.first_page.get());
                w.u64(m.next_page.map_or(u64::MAX, |p| p.get()));
                images::write_stored_pages(w, &m.images);
            }
        }
        None
    }
}

/// Checks a frame's header and length, and returns its body.
fn frame_body(frame: &SharedBytes) -> Result<SharedBytes, DecodeError> {
    let length = body_length(frame.first_chunk().ok_or(DecodeError::Truncated)?)?;
    let found = frame.len() - FRAME_HEADER_BYTES;
    if found < length {
        return Err(DecodeError::Truncated);
    }
    if found > length {
        return Err(DecodeError::Trailing(found - length));
    }
    Ok(frame.slice(FRAME_HEADER_BYTES..frame.len()))
}

fn write_epochs(w: &mut Encoder<'_>, epochs: Epochs) {
    w.u64(epochs.volume.get());
    w.u64(epochs.membership.get());
}

fn write_gap_fill_sender(w: &mut Encoder<'_>, source: GapFillSender) {
    w.u8(match source {
        GapFillSender::Recovery => 0,
        GapFillSender::Peer => 1,
    });
}

fn write_seal_report(w: &mut Encoder<'_>, m: &SealReport) {
    w.u64(m.request.get());
    w.u64(m.volume_epoch.get());
    w.bool(m.has_caught_up_once);
    w.bool(m.is_undamaged);
    [m.scl, m.persisted_vdl, m.read_floor, m.chain_base_lsn].into_iter().for_each(|l| w.lsn(l));
    w.membership(&m.membership);
    w.history(&m.history);
    // LSNs along the chain are close together, so each is written as its distance from the previous one.
    w.list_len(m.contiguous_runs.len());
    let mut at = Lsn::ZERO;
    for run in &m.contiguous_runs {
        w.varint(run.first.records_since(at));
        w.varint(run.first.records_since(run.prev_volume_lsn));
        w.varint(run.last.records_since(run.first));
        at = run.last;
    }
    w.list_len(m.cpls.len());
    let mut at = Lsn::ZERO;
    for cpl in &m.cpls {
        w.varint(cpl.records_since(at));
        at = *cpl;
    }
}

fn write_status(w: &mut Encoder<'_>, m: &Status) {
    w.u64(m.request.get());
    w.u64(m.volume_epoch.get());
    w.u64(m.history_epoch.get());
    w.u64(m.membership_epoch.get());
    [m.scl, m.highest_received_lsn, m.persisted_vdl, m.coalesced_lsn, m.read_floor]
        .into_iter()
        .for_each(|l| w.lsn(l));
    w.bool(m.has_caught_up_once);
    w.bool(m.is_undamaged);
}

fn write_reject_reason(w: &mut Encoder<'_>, reason: RejectReason) {
    let (code, value) = match reason {
        RejectReason::Fenced { current } => (1, current.get()),
        RejectReason::NeedHistory { installed } => (2, installed.get()),
        RejectReason::StaleMembership { current } => (3, current.get()),
        RejectReason::NeedMembership { installed } => (4, installed.get()),
        RejectReason::Behind { scl } => (5, scl.get()),
        RejectReason::BelowReadFloor { read_floor } => (6, read_floor.get()),
        RejectReason::UnknownSegment => (7, 0),
        RejectReason::WrongPage => (8, 0),
        RejectReason::BadRecords => (9, 0),
        RejectReason::TooManyGaps => (10, 0),
        RejectReason::LogDead => (11, 0),
        RejectReason::Damaged => (12, 0),
        RejectReason::OutOfSpace => (13, 0),
        RejectReason::RecordsGarbageCollected { collected_lsn } => (14, collected_lsn.get()),
        RejectReason::TruncationTooDeep { untracked_lsn } => (15, untracked_lsn.get()),
        RejectReason::NoPages => (16, 0),
    };
    w.u8(code);
    w.u64(value);
}

fn decode_body(
    kind: u8,
    address: Address,
    r: &mut Decoder<'_>,
    body: &SharedBytes,
) -> Result<Message, DecodeError> {
    Ok(match kind {
        1 => data::read_append(address, r, body)?,
        2 => Message::AppendAck(AppendAck { from: address, volume_epoch: r.volume_epoch()?, scl: r.lsn()? }),
        3 => Message::Rejected(Rejected {
            from: address,
            request: r.request_id()?,
            reason: read_reject_reason(r)?,
        }),
        4 => Message::ReadPage(data::read_page_request(address, r)?),
        5 => read_page_reply(address, r, body)?,
        6 => Message::Seal(Seal { to: address, request: r.request_id()?, volume_epoch: r.volume_epoch()? }),
        7 => Message::SealReport(Box::new(read_seal_report(address, r)?)),
        8 => Message::WriteHistory(WriteHistory {
            to: address,
            request: r.request_id()?,
            volume_epoch: r.volume_epoch()?,
            history: r.history()?,
        }),
        9 => Message::HistoryWritten(HistoryWritten {
            from: address,
            request: r.request_id()?,
            volume_epoch: r.volume_epoch()?,
            history_epoch: r.volume_epoch()?,
            scl: r.lsn()?,
        }),
        10 => Message::WriteMembership(WriteMembership {
            to: address,
            request: r.request_id()?,
            volume_epoch: r.volume_epoch()?,
            membership: Arc::new(r.membership()?),
        }),
        11 => Message::MembershipWritten(MembershipWritten {
            from: address,
            request: r.request_id()?,
            membership_epoch: r.membership_epoch()?,
        }),
        12 => Message::CreateSegment(Box::new(CreateSegment {
            to: address,
            request: r.request_id()?,
            volume: r.volume_id()?,
            segment_pages: r.u64()?,
            volume_epoch: r.volume_epoch()?,
            history: r.history()?,
            membership: Arc::new(r.membership()?),
        })),
        13 => Message::FetchRecords(FetchRecords {
            to: address,
            request: r.request_id()?,
            volume_epoch: r.volume_epoch()?,
            after_lsn: r.lsn()?,
            upto_lsn: r.lsn()?,
            max_bytes: r.u32()?,
        }),
        14 => {
            let request = r.request_id()?;
            Message::Records(Records { from: address, request, batch: read_batch(r, body)? })
        }
        15 => Message::GapFill(GapFill {
            to: address,
            epochs: read_epochs(r)?,
            source: read_fill_source(r)?,
            vdl: r.lsn()?,
            pg_tail: r.lsn()?,
            batch: read_batch(r, body)?.ok_or(DecodeError::Truncated)?,
        }),
        16 => Message::GapRequest(GapRequest {
            to: address,
            requesting_segment: r.segment_id()?,
            epochs: read_epochs(r)?,
            scl: r.lsn()?,
            gap_end: r.lsn()?,
        }),
        17 => Message::StatusRequest(StatusRequest { to: address, request: r.request_id()? }),
        18 => Message::Status(read_status(address, r)?),
        19 => Message::ImageRequest(ImageRequest {
            to: address,
            from: r.segment_id()?,
            epochs: read_epochs(r)?,
            source: read_fill_source(r)?,
            read_point: r.lsn()?,
            pg_tail: r.lsn()?,
            changed_after_lsn: r.lsn()?,
            first_page: read_page_id(r)?,
        }),
        26 => decode_page_transfer_message(address, r, body)?,
        21 | 27 => data::read_range_request(kind, address, r, body)?,
        22 => Message::RangeReply(RangeReply {
            from: address,
            request: r.request_id()?,
            encoded_pages: read_rest(r, body)?,
        }),
        23 => data::read_compressed_append(address, r, body)?,
        24 => Message::SegmentLookup(SegmentLookup::decode(address, r)?),
        25 => SegmentLookupReply::decode(address, r)?,
        other => return Err(DecodeError::Kind(other)),
    })
}

fn read_epochs(r: &mut Decoder<'_>) -> Result<Epochs, DecodeError> {
    Ok(Epochs { volume: r.volume_epoch()?, membership: r.membership_epoch()? })
}

fn read_page_id(r: &mut Decoder<'_>) -> Result<PageId, DecodeError> {
    let value = r.u64()?;
    PageId::try_new(value).ok_or(DecodeError::OutOfRange { field: "page id", value })
}

/// Returns the rest of the body as shared bytes.
fn read_rest(r: &mut Decoder<'_>, body: &SharedBytes) -> Result<SharedBytes, DecodeError> {
    let rest = body.slice(r.position()..body.len());
    r.take(rest.len())?;
    Ok(rest)
}

fn read_batch(r: &mut Decoder<'_>, body: &SharedBytes) -> Result<Option<RecordBatch>, DecodeError> {
    let rest = read_rest(r, body)?;
    if rest.is_empty() { Ok(None) } else { Ok(Some(RecordBatch::parse(rest)?)) }
}

fn read_page_reply(from: Address, r: &mut Decoder<'_>, body: &SharedBytes) -> Result<Message, DecodeError> {
    let request: RequestId = r.request_id()?;
    let image = read_rest(r, body)?;
    if image.is_empty() || image.len() > PAGE_BYTES && request != crate::page_repair::REPLY_ID {
        return Err(DecodeError::OutOfRange { field: "page image length", value: image.len() as u64 });
    }
    Ok(Message::PageReply(PageReply { from, request, image }))
}

fn decode_page_transfer_message(
    to: Address,
    r: &mut Decoder<'_>,
    body: &SharedBytes,
) -> Result<Message, DecodeError> {
    let (from, epochs, source) = (r.segment_id()?, read_epochs(r)?, read_fill_source(r)?);
    let (read_point, pg_tail, changed_after) = (r.lsn()?, r.lsn()?, r.lsn()?);
    let first_page = read_page_id(r)?;
    let next_page = match r.u64()? {
        u64::MAX => None,
        value => {
            let page = PageId::try_new(value).filter(|next| *next > first_page);
            Some(page.ok_or(DecodeError::OutOfRange { field: "next page", value })?)
        }
    };
    let images = images::read_stored_pages(r, body)?;
    Ok(Message::TransferredPages(TransferredPages {
        to,
        from,
        epochs,
        source,
        read_point,
        last_group_record_lsn: pg_tail,
        changed_after_lsn: changed_after,
        first_page,
        next_page,
        images,
    }))
}

fn read_fill_source(r: &mut Decoder<'_>) -> Result<GapFillSender, DecodeError> {
    match r.u8()? {
        0 => Ok(GapFillSender::Recovery),
        1 => Ok(GapFillSender::Peer),
        other => Err(DecodeError::OutOfRange { field: "fill source", value: u64::from(other) }),
    }
}

fn read_seal_report(from: Address, r: &mut Decoder<'_>) -> Result<SealReport, DecodeError> {
    Ok(SealReport {
        from,
        request: r.request_id()?,
        volume_epoch: r.volume_epoch()?,
        has_caught_up_once: r.bool("joined")?,
        is_undamaged: r.bool("clean")?,
        scl: r.lsn()?,
        persisted_vdl: r.lsn()?,
        read_floor: r.lsn()?,
        chain_base_lsn: r.lsn()?,
        membership: Arc::new(r.membership()?),
        history: r.history()?,
        contiguous_runs: read_lsn_runs(r)?,
        cpls: read_cpls(r)?,
    })
}

/// Reads an LSN that is encoded as its distance from `at`. The distance must be at least one.
fn read_lsn_delta(r: &mut Decoder<'_>, at: Lsn, field: &'static str) -> Result<Lsn, DecodeError> {
    let value = r.varint(field)?;
    let moved = if value == 0 { None } else { at.checked_add(value) };
    moved.ok_or(DecodeError::OutOfRange { field, value })
}

fn read_lsn_runs(r: &mut Decoder<'_>) -> Result<Vec<LsnRun>, DecodeError> {
    let count = r.list_len("chain runs", 3)?;
    let mut chain = Vec::with_capacity(count);
    let mut at = Lsn::ZERO;
    for _ in 0..count {
        let first = read_lsn_delta(r, at, "chain run start")?;
        let back = r.varint("chain run link")?;
        let link = if back == 0 { None } else { first.checked_sub(back) };
        let prev_volume_lsn = link.ok_or(DecodeError::OutOfRange { field: "chain run link", value: back })?;
        let length = r.varint("chain run length")?;
        let end = first.checked_add(length);
        let last = end.ok_or(DecodeError::OutOfRange { field: "chain run length", value: length })?;
        chain.push(LsnRun { prev_volume_lsn, first, last });
        at = last;
    }
    Ok(chain)
}

fn read_cpls(r: &mut Decoder<'_>) -> Result<Vec<Lsn>, DecodeError> {
    let count = r.list_len("consistency points", 1)?;
    let mut cpls = Vec::with_capacity(count);
    let mut at = Lsn::ZERO;
    for _ in 0..count {
        at = read_lsn_delta(r, at, "consistency point")?;
        cpls.push(at);
    }
    Ok(cpls)
}

fn read_status(from: Address, r: &mut Decoder<'_>) -> Result<Status, DecodeError> {
    Ok(Status {
        from,
        request: r.request_id()?,
        volume_epoch: r.volume_epoch()?,
        history_epoch: r.volume_epoch()?,
        membership_epoch: r.membership_epoch()?,
        scl: r.lsn()?,
        highest_received_lsn: r.lsn()?,
        persisted_vdl: r.lsn()?,
        coalesced_lsn: r.lsn()?,
        read_floor: r.lsn()?,
        has_caught_up_once: r.bool("joined")?,
        is_undamaged: r.bool("clean")?,
    })
}

fn read_reject_reason(r: &mut Decoder<'_>) -> Result<RejectReason, DecodeError> {
    let code = r.u8()?;
    let value = r.u64()?;
    let (epoch, lsn) = (redoubt_page::VolumeEpoch::new(value), Lsn::new(value));
    let membership = redoubt_page::MembershipEpoch::new(value);
    if matches!(code, 7..=13 | 16) && value != 0 {
        return Err(DecodeError::OutOfRange { field: "refusal value", value });
    }
    Ok(match code {
        1 => RejectReason::Fenced { current: epoch },
        2 => RejectReason::NeedHistory { installed: epoch },
        3 => RejectReason::StaleMembership { current: membership },
        4 => RejectReason::NeedMembership { installed: membership },
        5 => RejectReason::Behind { scl: lsn },
        6 => RejectReason::BelowReadFloor { read_floor: lsn },
        7 => RejectReason::UnknownSegment,
        8 => RejectReason::WrongPage,
        9 => RejectReason::BadRecords,
        10 => RejectReason::TooManyGaps,
        11 => RejectReason::LogDead,
        12 => RejectReason::Damaged,
        13 => RejectReason::OutOfSpace,
        14 => RejectReason::RecordsGarbageCollected { collected_lsn: lsn },
        15 => RejectReason::TruncationTooDeep { untracked_lsn: lsn },
        16 => RejectReason::NoPages,
        other => {
            return Err(DecodeError::OutOfRange { field: "refusal code", value: u64::from(other) });
        }
    })
}
