//! The messages between compute instances and segments, and between segments. `storage/protocol/MESSAGES.md` describes
//! their encoding byte by byte.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::filter::RowFilter;
use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch};

use crate::batch::{LsnRun, RecordBatch};
use crate::bytes::SharedBytes;
use crate::comparison::RangeForm;
use crate::geometry::Membership;
use crate::history::TruncationHistory;
use crate::ids::{RequestId, SegmentId, VolumeId};
use crate::rejection::RejectReason;
use crate::segment_lookup::{SegmentLookup, SegmentLookupReply};
use crate::stored_page::PageImages;

/// The segment that a message is sent to or from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The segment's protection group.
    pub pg: PgId,
    /// The segment's ID.
    pub segment: SegmentId,
}

impl Address {
    /// The range of all addresses in a group.
    pub fn group_range(pg: PgId) -> core::ops::RangeInclusive<Self> {
        Self { pg, segment: SegmentId::new(0) }..=Self { pg, segment: SegmentId::new(u64::MAX) }
    }
}

/// The fencing epochs that every request carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    /// The writer's volume epoch.
    pub volume: VolumeEpoch,
    /// The protection group's membership epoch.
    pub membership: MembershipEpoch,
}

/// Writer to segment: records to store, and the volume's current positions. The response is `AppendAck` once the
/// records are durable, or `Rejected`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The destination segment.
    pub to: Address,
    /// The writer's epochs.
    pub epochs: Epochs,
    /// The VDL when the batch was sent. It is persisted with the batch.
    pub vdl: Lsn,
    /// The last record of this protection group at or below `vdl`.
    pub pg_tail: Lsn,
    /// The lowest read point that any live instance may still request. It is at most `vdl`.
    pub read_floor: Lsn,
    /// The records, or `None` if the message only announces the positions.
    pub batch: Option<RecordBatch>,
}

/// Segment to writer, recovery or peer: acknowledges all records up to its SCL. It is sent whenever SCL changes, even
/// without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendAck {
    /// The sending segment.
    pub from: Address,
    /// The volume epoch in effect when the records became durable. The writer ignores an acknowledgement with an older
    /// epoch than its own.
    pub volume_epoch: VolumeEpoch,
    /// The segment's SCL.
    pub scl: Lsn,
}

/// Segment to requester: the request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The sending segment.
    pub from: Address,
    /// The ID of the rejected request, or zero for an `Append` or a `Fill`, which have none.
    pub request: RequestId,
    /// Why the request was rejected.
    pub reason: RejectReason,
}

/// Instance to segment: requests a page as of a read point. The response is `PageReply` or `Rejected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPage {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The instance's epochs.
    pub epochs: Epochs,
    /// The page to read.
    pub page: PageId,
    /// The LSN as of which to read. It is a VDL that the instance has established.
    pub read_point: Lsn,
    /// The last record of the protection group at or below some VDL that is **not below** `read_point`.
    pub pg_tail: Lsn,
}

/// Segment to instance: the page's image as of the requested read point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageReply {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The page in encoded form. Decode it with [`crate::decode_served_page`].
    pub image: SharedBytes,
}

/// Instance to segment: requests up to 64 adjacent pages as of one read point. The response is `RangeReply`, or
/// `Rejected` for the whole range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRange {
    /// The read request for the first page.
    pub first: ReadPage,
    /// A bit mask of the requested pages. The lowest bit is the first page.
    pub page_mask: u64,
    /// A filter that selects the rows to return, or `None` for whole pages.
    pub filter: Option<Arc<RowFilter>>,
    /// What the response should contain. Only `Pages` can be combined with a filter.
    pub form: RangeForm,
}

impl ReadRange {
    /// The pages selected by a page mask, in ascending order.
    pub fn pages(first: PageId, page_mask: u64) -> impl Iterator<Item = PageId> {
        (0..64)
            .filter(move |bit| page_mask >> bit & 1 != 0)
            .filter_map(move |bit| PageId::try_new(first.get() + bit))
    }
}

/// Segment to instance: the response to a [`ReadRange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeReply {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// For each page, a `u16` length and that many bytes. A full-length entry is the checksummed page. A shorter one is
    /// the filter's output, or the page's [`crate::PageParts`] if there is no filter. For the other range forms, this
    /// is a [`crate::CopyReport`].
    pub parts: SharedBytes,
}

/// An `Append` with compressed records. Transports pack and unpack it, so the state machines never see one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackedAppend {
    /// The `Append` without its records.
    pub head: Append,
    /// The records, in the compressed blocks that a log stores.
    pub blocks: SharedBytes,
}

/// Recovery to segment: promise to reject all older epochs, then report the stored records. The response is
/// `SealReport` once the promise is durable, or `Rejected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The epoch to promise.
    pub volume_epoch: VolumeEpoch,
}

/// Segment to recovery: the segment's state at the time that its promise became durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealReport {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The epoch that the segment has promised.
    pub volume_epoch: VolumeEpoch,
    /// The newest membership that is durable on the segment.
    pub membership: Arc<Membership>,
    /// Whether the segment has ever reached its join point, and so counts in quorums.
    pub joined: bool,
    /// Whether all of the segment's data can be read back from disk. A damaged segment cannot vote.
    pub clean: bool,
    /// The history that is durable on the segment. The following positions are relative to it.
    pub history: Arc<TruncationHistory>,
    /// The last record up to which the segment has all records durably, without a gap.
    pub scl: Lsn,
    /// The highest VDL that the segment has persisted.
    pub persisted_vdl: Lsn,
    /// The read floor that the segment has persisted.
    pub read_floor: Lsn,
    /// The last linked record at or below `persisted_vdl`, from which `chain` continues.
    pub chain_base: Lsn,
    /// The linked records above `persisted_vdl`, in ascending order. If there are any, the last is `scl`.
    pub chain: Vec<LsnRun>,
    /// The records in `chain` that end a mini-transaction, in ascending order.
    pub cpls: Vec<Lsn>,
}

/// Recovery or writer to segment: replace the truncation history with this one, and promise the epoch. The response is
/// `HistoryWritten` once that is durable, or `Rejected`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteHistory {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The epoch of the recovery or writer that sends it.
    pub volume_epoch: VolumeEpoch,
    /// The history. Its own epoch may be older than `volume_epoch` when a recovery installs its base history, either to
    /// update the segment or to roll back the history of a recovery that never completed.
    pub history: Arc<TruncationHistory>,
}

/// Segment to recovery or writer: reports the history that is now durable, and the SCL under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryWritten {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The epoch that the segment has promised.
    pub volume_epoch: VolumeEpoch,
    /// The epoch of the history that is durable on the segment.
    pub history_epoch: VolumeEpoch,
    /// The segment's SCL under that history. It may have decreased.
    pub scl: Lsn,
}

/// Writer to segment: install this membership if it is newer. The response is `MembershipWritten` once it is durable,
/// or `Rejected`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMembership {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The writer's volume epoch.
    pub volume_epoch: VolumeEpoch,
    /// The membership to install.
    pub membership: Arc<Membership>,
}

/// Segment to writer: reports the membership that is now durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipWritten {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The epoch of the membership that is durable on the segment.
    pub membership_epoch: MembershipEpoch,
}

/// Writer to node: durably create an empty segment, before it is recorded in the metadata store. Creating an existing
/// segment changes nothing. The response is `Status` or `Rejected`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateSegment {
    /// The segment to create.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The volume that the segment belongs to.
    pub volume: VolumeId,
    /// The number of pages in each segment of the volume.
    pub segment_pages: u64,
    /// The writer's volume epoch.
    pub volume_epoch: VolumeEpoch,
    /// The truncation history in effect.
    pub history: Arc<TruncationHistory>,
    /// The protection group's membership.
    pub membership: Arc<Membership>,
}

/// Recovery to segment: requests the linked records in an LSN range. The response is `Records` or `Rejected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRecords {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The requester's volume epoch. The segment must have promised exactly this epoch.
    pub volume_epoch: VolumeEpoch,
    /// The start of the LSN range, exclusive.
    pub after: Lsn,
    /// The end of the LSN range, inclusive.
    pub upto: Lsn,
    /// The maximum size of the response. At least one record is sent regardless.
    pub max_bytes: u32,
}

/// Segment to recovery: the records at the start of the requested range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The records, or `None` if the range contains none.
    pub batch: Option<RecordBatch>,
}

/// On whose behalf missing records, or pages that replace them, are sent to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillSource {
    /// A recovery that copies records to a write quorum before it writes its history.
    Recovery,
    /// A peer that closes a gap (gossip). As for an append, the segment must have the epoch's history.
    Peer,
}

/// Recovery or peer to segment: records that the segment is missing. The response is the same as for `Append`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fill {
    /// The destination segment.
    pub to: Address,
    /// The sender's epochs.
    pub epochs: Epochs,
    /// Whether a recovery or a peer sent the records.
    pub source: FillSource,
    /// From a recovery, the highest VDL that any segment has persisted, which no recovery can truncate. A full log may
    /// need it to free space for the records. Zero from a peer.
    pub vdl: Lsn,
    /// The last record of the group at or below `vdl`.
    pub pg_tail: Lsn,
    /// The missing records.
    pub batch: RecordBatch,
}

impl Fill {
    /// Creates a peer's response to a `GapRequest`.
    pub fn from_peer(to: Address, epochs: Epochs, batch: RecordBatch) -> Fill {
        Fill { to, epochs, source: FillSource::Peer, vdl: Lsn::ZERO, pg_tail: Lsn::ZERO, batch }
    }
}

/// Segment to peer: requests the records above the sender's SCL, up to the end of its gap. The response is `Fill`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GapRequest {
    /// The destination peer.
    pub to: Address,
    /// The requesting segment.
    pub from: SegmentId,
    /// The requester's epochs.
    pub epochs: Epochs,
    /// The requester's SCL.
    pub scl: Lsn,
    /// The last LSN of the gap if the requester has records above it, and otherwise the highest possible LSN.
    pub upto: Lsn,
}

/// Segment to peer: requests the next pages of a transfer. The response is `Images`, with the next pages, or with the
/// first pages as of a later LSN if the earlier one can no longer be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageRequest {
    /// The destination peer.
    pub to: Address,
    /// The requesting segment.
    pub from: SegmentId,
    /// The requester's epochs.
    pub epochs: Epochs,
    /// Whether the transfer is for a recovery or between peers.
    pub source: FillSource,
    /// The VDL as of which to send the pages, as offered by the peer. With zero, the peer chooses one and starts at the
    /// first page.
    pub at: Lsn,
    /// The group's last record at or below `at`, as offered by the peer.
    pub pg_tail: Lsn,
    /// Only pages with a record above this LSN are requested.
    pub above: Lsn,
    /// The page at which to start.
    pub first_page: PageId,
}

/// Peer to segment: whole pages that replace records which the peer's log no longer has. The first message responds to
/// a `GapRequest`, and the others to an `ImageRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Images {
    /// The destination segment.
    pub to: Address,
    /// The sending peer.
    pub from: SegmentId,
    /// The epochs under which the request was accepted.
    pub epochs: Epochs,
    /// Whether the transfer is for a recovery or between peers. A recovery relays the requests and responses.
    pub source: FillSource,
    /// The pages are as of this VDL.
    pub at: Lsn,
    /// The last record of the group at or below `at`.
    pub pg_tail: Lsn,
    /// Pages without a record above this LSN are omitted. The requester must already have images of them.
    pub above: Lsn,
    /// The start of the page range that this message covers.
    pub first_page: PageId,
    /// The end of that range, exclusive, at which the transfer continues. `None` if these are the last pages.
    pub next_page: Option<PageId>,
    /// The page images.
    pub images: PageImages,
}

/// Requests a segment's `Status`. The response includes the promised epoch, so a read quorum of responses renews a
/// writer's read lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusRequest {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
}

/// A segment's epochs and positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The newest volume epoch that the segment has durably promised.
    pub volume_epoch: VolumeEpoch,
    /// The epoch of the history that is durable on the segment.
    pub history_epoch: VolumeEpoch,
    /// The epoch of the membership that is durable on the segment.
    pub membership_epoch: MembershipEpoch,
    /// The segment's SCL.
    pub scl: Lsn,
    /// The highest record received, whether linked or not.
    pub highest_received: Lsn,
    /// The highest VDL that the segment has persisted.
    pub persisted_vdl: Lsn,
    /// The LSN up to which the durable page images include all records.
    pub coalesced: Lsn,
    /// The lowest read point that the segment serves.
    pub read_floor: Lsn,
    /// Whether the segment counts in quorums.
    pub joined: bool,
    /// Whether all of the segment's data can be read back from disk.
    pub clean: bool,
}

/// A message of the storage protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// See [`Append`].
    Append(Append),
    /// See [`AppendAck`].
    AppendAck(AppendAck),
    /// See [`Rejected`].
    Rejected(Rejected),
    /// See [`ReadPage`].
    ReadPage(ReadPage),
    /// See [`PageReply`].
    PageReply(PageReply),
    /// See [`Seal`].
    Seal(Seal),
    /// See [`SealReport`].
    SealReport(Box<SealReport>),
    /// See [`WriteHistory`].
    WriteHistory(WriteHistory),
    /// See [`HistoryWritten`].
    HistoryWritten(HistoryWritten),
    /// See [`WriteMembership`].
    WriteMembership(WriteMembership),
    /// See [`MembershipWritten`].
    MembershipWritten(MembershipWritten),
    /// See [`CreateSegment`].
    CreateSegment(Box<CreateSegment>),
    /// See [`FetchRecords`].
    FetchRecords(FetchRecords),
    /// See [`Records`].
    Records(Records),
    /// See [`Fill`].
    Fill(Fill),
    /// See [`GapRequest`].
    GapRequest(GapRequest),
    /// See [`StatusRequest`].
    StatusRequest(StatusRequest),
    /// See [`Status`].
    Status(Status),
    /// See [`ImageRequest`].
    ImageRequest(ImageRequest),
    /// See [`Images`].
    Images(Images),
    /// See [`ReadRange`].
    ReadRange(ReadRange),
    /// See [`RangeReply`].
    RangeReply(RangeReply),
    /// See [`PackedAppend`].
    PackedAppend(Box<PackedAppend>),
    /// See [`SegmentLookup`].
    SegmentLookup(SegmentLookup),
    /// See [`SegmentLookupReply`].
    SegmentLookupReply(Box<SegmentLookupReply>),
}

impl Message {
    /// Whether the message is addressed to a segment, which must respond, if only with a rejection. Responses are never
    /// responded to, or two nodes that do not know each other's segments would loop forever.
    pub fn is_to_segment(&self) -> bool {
        !matches!(
            self,
            Message::AppendAck(_)
                | Message::Rejected(_)
                | Message::PageReply(_)
                | Message::RangeReply(_)
                | Message::SealReport(_)
                | Message::HistoryWritten(_)
                | Message::MembershipWritten(_)
                | Message::Records(_)
                | Message::Status(_)
                | Message::SegmentLookupReply(_)
        )
    }

    /// The segment that the message is sent to or from.
    #[inline]
    pub fn address(&self) -> Address {
        match self {
            Message::Append(m) => m.to,
            Message::AppendAck(m) => m.from,
            Message::Rejected(m) => m.from,
            Message::ReadPage(m) => m.to,
            Message::PageReply(m) => m.from,
            Message::Seal(m) => m.to,
            Message::SealReport(m) => m.from,
            Message::WriteHistory(m) => m.to,
            Message::HistoryWritten(m) => m.from,
            Message::WriteMembership(m) => m.to,
            Message::MembershipWritten(m) => m.from,
            Message::CreateSegment(m) => m.to,
            Message::FetchRecords(m) => m.to,
            Message::Records(m) => m.from,
            Message::Fill(m) => m.to,
            Message::GapRequest(m) => m.to,
            Message::StatusRequest(m) => m.to,
            Message::Status(m) => m.from,
            Message::ImageRequest(m) => m.to,
            Message::Images(m) => m.to,
            Message::ReadRange(m) => m.first.to,
            Message::RangeReply(m) => m.from,
            Message::PackedAppend(m) => m.head.to,
            Message::SegmentLookup(m) => m.to,
            Message::SegmentLookupReply(m) => m.lookup.to,
        }
    }
}
