//! The messages between compute instances and segments, and between segments. `storage/protocol/MESSAGES.md` describes
//! their encoding byte by byte.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::filter::RowFilter;
use redoubt_page::{Lsn, MembershipEpoch, PageId, PgId, VolumeEpoch};

use crate::batch::{LsnRun, RecordBatch};
use crate::bytes::SharedBytes;
use crate::comparison::RangeReplyFormat;
use crate::geometry::Membership;
use crate::history::TruncationHistory;
use crate::ids::{RequestId, SegmentId, VolumeId};
use crate::rejection::RejectReason;
use crate::segment_lookup::{SegmentLookup, SegmentLookupReply};
use crate::stored_page::StoredPage;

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
    pub fn all_in_group(pg: PgId) -> core::ops::RangeInclusive<Self> {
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

/// A message from the writer to a segment, with records to store and the volume's current VDL and read floor. The
/// response is `AppendAck` once the records are durable, or `Rejected`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The destination segment.
    pub to: Address,
    /// The writer's epochs.
    pub epochs: Epochs,
    /// The VDL when the batch was sent. It is persisted with the batch.
    pub vdl: Lsn,
    /// The LSN of this protection group's last record at or below `vdl`.
    pub pg_tail: Lsn,
    /// The lowest read point that any live instance may still request. It is at most `vdl`.
    pub read_floor: Lsn,
    /// The records, or `None` if the message only announces the VDL and read floor.
    pub batch: Option<RecordBatch>,
}

/// A segment's acknowledgement of all records up to its SCL, sent to the writer, a recovery or a peer. It is sent
/// whenever SCL changes, even without a request.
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

/// A segment's response that rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The sending segment.
    pub from: Address,
    /// The ID of the rejected request, or zero for an `Append` or a `GapFill`, which have none.
    pub request: RequestId,
    /// Why the request was rejected.
    pub reason: RejectReason,
}

/// An instance's request to a segment for a page as of a read point. The response is `PageReply` or `Rejected`.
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
    /// The LSN as of which to read. The requesting instance must know that this LSN has been the VDL at some time.
    pub read_point: Lsn,
    /// The LSN of the protection group's last record at or below some VDL of the requester's choice. That VDL must
    /// **not be below** `read_point`.
    pub pg_tail: Lsn,
}

/// A segment's response to `ReadPage`: the page's image as of the requested read point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageReply {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The page in encoded form. Decode it with [`crate::decode_served_page`].
    pub image: SharedBytes,
}

/// An instance's request to a segment for up to 64 adjacent pages as of one read point. The response is `RangeReply`,
/// or `Rejected` for the whole range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRange {
    /// The read request for the first page.
    pub first_page_request: ReadPage,
    /// A bit mask of the requested pages. The lowest bit is the first page.
    pub page_mask: u64,
    /// A filter that selects the rows to return, or `None` for whole pages.
    pub filter: Option<Arc<RowFilter>>,
    /// What the response should contain. Only `Pages` can be combined with a filter.
    pub reply_format: RangeReplyFormat,
}

impl ReadRange {
    /// The pages selected by a page mask, in ascending order.
    pub fn pages(first: PageId, page_mask: u64) -> impl Iterator<Item = PageId> {
        (0..64)
            .filter(move |bit| page_mask >> bit & 1 != 0)
            .filter_map(move |bit| PageId::try_new(first.get() + bit))
    }
}

/// A segment's response to a [`ReadRange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeReply {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The requested pages, each as a `u16` length and that many bytes. An entry of full page size is the checksummed
    /// page. A shorter one is the row filter's output or, without a filter, the page's [`crate::PageParts`]. If the
    /// request was to compare page copies, this is a [`crate::CopyReport`] instead.
    pub encoded_pages: SharedBytes,
}

/// An `Append` with compressed records. Transports do the compression and decompression, so the state machines never
/// see this message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressedAppend {
    /// The `Append` without its records.
    pub header: Append,
    /// The records, in the compressed blocks that a log stores.
    pub compressed_blocks: SharedBytes,
}

/// A recovery's request that a segment promise to reject all older epochs, and then report its stored records. The
/// response is `SealReport` once the promise is durable, or `Rejected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The recovery's volume epoch. The segment must promise to reject all older ones.
    pub volume_epoch: VolumeEpoch,
}

/// A segment's response to `Seal`, a recovery's request to reject older epochs. It gives the segment's state at the
/// time that this promise became durable.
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
    /// Whether the segment has ever caught up after being added to its group, and so counts in quorums.
    pub has_caught_up_once: bool,
    /// Whether all of the segment's data can be read back from disk. A damaged segment does not count in a recovery's
    /// quorum.
    pub is_undamaged: bool,
    /// The truncation history that is durable on the segment. The LSNs in this report exclude the records that it
    /// truncates.
    pub history: Arc<TruncationHistory>,
    /// The LSN up to which the segment durably has all of its group's records, without a gap.
    pub scl: Lsn,
    /// The highest VDL that the segment has persisted.
    pub persisted_vdl: Lsn,
    /// The read floor that the segment has persisted.
    pub read_floor: Lsn,
    /// The segment has all records up to this LSN, without a gap. It is the highest such record LSN at or below
    /// `persisted_vdl`, and `contiguous_runs` continues from it.
    pub chain_base_lsn: Lsn,
    /// The LSN ranges of the segment's records above `persisted_vdl`, up to the first gap, in ascending order. If there
    /// are any, the last one ends at `scl`.
    pub contiguous_runs: Vec<LsnRun>,
    /// The records in `contiguous_runs` that end a mini-transaction, in ascending order.
    pub cpls: Vec<Lsn>,
}

/// A request from a recovery or the writer that a segment replace its truncation history, and reject older epochs from
/// now on. The response is `HistoryWritten` once that is durable, or `Rejected`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteHistory {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The epoch of the recovery or writer that sends it.
    pub volume_epoch: VolumeEpoch,
    /// The truncation history to store. Its epoch may be older than `volume_epoch`, because a recovery first installs
    /// the existing history before extending it. That updates a lagging segment, or undoes a history left by a recovery
    /// that never completed.
    pub history: Arc<TruncationHistory>,
}

/// A segment's response to `WriteHistory`. It reports the truncation history that is now durable, and the resulting
/// SCL.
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
    /// The segment's SCL after applying the truncation history. It may have decreased.
    pub scl: Lsn,
}

/// The writer's request that a segment install this membership if it is newer. The response is `MembershipWritten` once
/// it is durable, or `Rejected`.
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

/// A segment's response to `WriteMembership`. It reports the membership that is now durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipWritten {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The epoch of the membership that is durable on the segment.
    pub membership_epoch: MembershipEpoch,
}

/// The writer's request that a node durably create an empty segment, before the segment is recorded in the metadata
/// store. Creating an existing segment changes nothing. The response is `Status` or `Rejected`.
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

/// A request for a segment's records in an LSN range, up to its SCL. It is sent by a recovery or a log follower. The
/// response is `Records` or `Rejected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRecords {
    /// The destination segment.
    pub to: Address,
    /// The request ID, echoed in the response.
    pub request: RequestId,
    /// The requester's volume epoch. The segment must have promised exactly this epoch.
    pub volume_epoch: VolumeEpoch,
    /// The start of the LSN range, exclusive.
    pub after_lsn: Lsn,
    /// The end of the LSN range, inclusive.
    pub upto_lsn: Lsn,
    /// The maximum size of the response. At least one record is sent regardless.
    pub max_bytes: u32,
}

/// A segment's response to `FetchRecords`: the records at the start of the requested range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The sending segment.
    pub from: Address,
    /// The ID of the request.
    pub request: RequestId,
    /// The records, or `None` if the range contains none.
    pub batch: Option<RecordBatch>,
}

/// The kind of sender that supplies a segment with missing records, or with pages that replace them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapFillSender {
    /// The sender is a recovery, which copies records to a write quorum before it writes its truncation history.
    Recovery,
    /// The sender is a peer segment that fills a gap in the receiver's records (gossip). As with an append, the
    /// receiver must have the truncation history of the message's epoch.
    Peer,
}

/// A message from a recovery or a peer with records that a segment is missing. The response is the same as for
/// `Append`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GapFill {
    /// The destination segment.
    pub to: Address,
    /// The sender's epochs.
    pub epochs: Epochs,
    /// Whether a recovery or a peer sent the records.
    pub source: GapFillSender,
    /// If a recovery sent this message, the highest VDL that any segment has persisted; zero if a peer sent it. No
    /// recovery can truncate below this VDL, so a segment with a full log can use it to make space for the message's
    /// records.
    pub vdl: Lsn,
    /// The last record of the group at or below `vdl`.
    pub pg_tail: Lsn,
    /// The missing records.
    pub batch: RecordBatch,
}

impl GapFill {
    /// Creates a peer's response to a `GapRequest`.
    pub fn from_peer(to: Address, epochs: Epochs, batch: RecordBatch) -> GapFill {
        GapFill { to, epochs, source: GapFillSender::Peer, vdl: Lsn::ZERO, pg_tail: Lsn::ZERO, batch }
    }
}

/// A segment's request to a peer for the records that it is missing above its SCL. The response is `GapFill`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GapRequest {
    /// The destination peer.
    pub to: Address,
    /// The requesting segment.
    pub requesting_segment: SegmentId,
    /// The requester's epochs.
    pub epochs: Epochs,
    /// The requester's SCL.
    pub scl: Lsn,
    /// The last LSN of the gap, if the requester has records above the gap. Otherwise it is the highest possible LSN.
    pub gap_end: Lsn,
}

/// A segment's request to a peer for the next pages of a page transfer. The response is `TransferredPages`. If the peer
/// can no longer serve the requested LSN, it restarts from the first page as of a later LSN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageRequest {
    /// The destination peer.
    pub to: Address,
    /// The requesting segment.
    pub from: SegmentId,
    /// The requester's epochs.
    pub epochs: Epochs,
    /// Whether the transfer is for a recovery or between peers.
    pub source: GapFillSender,
    /// The VDL as of which to send the pages, as proposed earlier by the peer that supplies them. If zero, that peer
    /// chooses the read point and starts at the first page.
    pub read_point: Lsn,
    /// The LSN of the protection group's last record at or below `read_point`, as reported by the peer that sends the
    /// pages.
    pub pg_tail: Lsn,
    /// Only pages with a record above this LSN are requested.
    pub changed_after_lsn: Lsn,
    /// The page at which to start.
    pub first_page: PageId,
}

/// A message with whole pages, which a peer sends instead of records that its log no longer has. The first message of a
/// transfer responds to a `GapRequest`, and the others to an `ImageRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferredPages {
    /// The destination segment.
    pub to: Address,
    /// The sending peer.
    pub from: SegmentId,
    /// The epochs under which the request was accepted.
    pub epochs: Epochs,
    /// Whether the transfer is for a recovery or between peers. A recovery relays the requests and responses.
    pub source: GapFillSender,
    /// The VDL as of which the pages are sent.
    pub read_point: Lsn,
    /// The LSN of the group's last record at or below `read_point`.
    pub last_group_record_lsn: Lsn,
    /// The message omits pages that have no record above this LSN. The requester must already have images of those
    /// pages.
    pub changed_after_lsn: Lsn,
    /// The start of the page range that this message covers.
    pub first_page: PageId,
    /// The exclusive end of the page range that this message covers, at which the transfer continues. `None` if these
    /// are the last pages.
    pub next_page: Option<PageId>,
    /// The page images.
    pub images: Vec<StoredPage>,
}

/// Requests a segment's `Status`. The response includes the newest epoch that the segment has promised to honour, so a
/// read quorum of responses proves that a writer is not fenced, which renews its read lease.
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
    /// The LSN of the highest record received, whether or not there is a gap below it.
    pub highest_received_lsn: Lsn,
    /// The highest VDL that the segment has persisted.
    pub persisted_vdl: Lsn,
    /// The LSN up to which the durable page images include all records.
    pub coalesced_lsn: Lsn,
    /// The lowest read point that the segment serves.
    pub read_floor: Lsn,
    /// Whether the segment has caught up with its protection group at least once, and so counts in quorums.
    pub has_caught_up_once: bool,
    /// Whether all of the segment's data can be read back from disk.
    pub is_undamaged: bool,
}

/// A message of the storage protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Records for a segment to store. See [`Append`].
    Append(Append),
    /// A segment's acknowledgement of durable records. See [`AppendAck`].
    AppendAck(AppendAck),
    /// A segment's rejection of a request. See [`Rejected`].
    Rejected(Rejected),
    /// A request for one page. See [`ReadPage`].
    ReadPage(ReadPage),
    /// The response with one page. See [`PageReply`].
    PageReply(PageReply),
    /// A recovery's request to fence older writers. See [`Seal`].
    Seal(Seal),
    /// A segment's report to a recovery. See [`SealReport`].
    SealReport(Box<SealReport>),
    /// A request to store a truncation history. See [`WriteHistory`].
    WriteHistory(WriteHistory),
    /// The confirmation that a truncation history is durable. See [`HistoryWritten`].
    HistoryWritten(HistoryWritten),
    /// A request to store a membership. See [`WriteMembership`].
    WriteMembership(WriteMembership),
    /// The confirmation that a membership is durable. See [`MembershipWritten`].
    MembershipWritten(MembershipWritten),
    /// A request to create an empty segment. See [`CreateSegment`].
    CreateSegment(Box<CreateSegment>),
    /// A request for the records in an LSN range. See [`FetchRecords`].
    FetchRecords(FetchRecords),
    /// The response with the requested records. See [`Records`].
    Records(Records),
    /// Records that a segment is missing. See [`GapFill`].
    GapFill(GapFill),
    /// A segment's request to a peer for missing records. See [`GapRequest`].
    GapRequest(GapRequest),
    /// A request for a segment's status. See [`StatusRequest`].
    StatusRequest(StatusRequest),
    /// A segment's epochs and log positions. See [`Status`].
    Status(Status),
    /// A request for the next pages of a page transfer. See [`ImageRequest`].
    ImageRequest(ImageRequest),
    /// The pages of a page transfer. See [`TransferredPages`].
    TransferredPages(TransferredPages),
    /// A request for several adjacent pages. See [`ReadRange`].
    ReadRange(ReadRange),
    /// The response with several pages. See [`RangeReply`].
    RangeReply(RangeReply),
    /// Compressed records for a segment to store. See [`CompressedAppend`].
    CompressedAppend(Box<CompressedAppend>),
    /// A query of which segment of a group a node stores. See [`SegmentLookup`].
    SegmentLookup(SegmentLookup),
    /// A node's response to a segment lookup. See [`SegmentLookupReply`].
    SegmentLookupReply(Box<SegmentLookupReply>),
}

impl Message {
    /// Whether the message is a request to a segment, which must respond, if only with a rejection. A response never
    /// gets a response, or two nodes that do not know each other's segments would exchange rejections forever.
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
            Message::GapFill(m) => m.to,
            Message::GapRequest(m) => m.to,
            Message::StatusRequest(m) => m.to,
            Message::Status(m) => m.from,
            Message::ImageRequest(m) => m.to,
            Message::TransferredPages(m) => m.to,
            Message::ReadRange(m) => m.first_page_request.to,
            Message::RangeReply(m) => m.from,
            Message::CompressedAppend(m) => m.header.to,
            Message::SegmentLookup(m) => m.to,
            Message::SegmentLookupReply(m) => m.lookup.to,
        }
    }
}
