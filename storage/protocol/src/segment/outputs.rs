//! The actions that a segment's state machine asks the storage node to perform, such as writing to the log or sending a
//! message.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, VolumeEpoch};

use crate::batch::RecordBatch;
use crate::catch_up::SavedTransfer;
use crate::control::ControlState;
use crate::history::TruncationHistory;
use crate::ids::{ControlToken, PersistToken, RequestId, SenderId};
use crate::message::*;
use crate::stored_page::StoredPage;

/// The writer's VDL and read floor, which a segment persists with every batch of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPositions {
    /// The volume epoch under which the batch of log records was received.
    pub volume_epoch: VolumeEpoch,
    /// The highest VDL received.
    pub vdl: Lsn,
    /// The LSN of the protection group's last record at or below `vdl`.
    pub pg_tail: Lsn,
    /// The lowest read point that must still be served.
    pub read_floor: Lsn,
}

/// The LSNs from which a segment's state machine starts: those of a new segment, or those found on disk before its log
/// is scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentStartLsns {
    /// The LSN up to which the segment durably has every record, without a gap. It is at or below `persisted_vdl`.
    pub complete_lsn: Lsn,
    /// The highest VDL persisted.
    pub persisted_vdl: Lsn,
    /// The LSN of the protection group's last record at or below `persisted_vdl`.
    pub pg_tail: Lsn,
    /// The persisted read floor.
    pub read_floor: Lsn,
    /// The LSN up to which the durable page images include all records.
    pub coalesced_lsn: Lsn,
    /// Page versions below this LSN may have been garbage-collected.
    pub gc_lsn: Lsn,
}

/// Who requested a range of records from a segment. This determines the form of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordRequester {
    /// The requester is a recovery, which gets one `Records` message with this request ID.
    Recovery(RequestId),
    /// The requester is this peer segment. It gets the records in `GapFill` messages, beginning at the start of the
    /// requested range.
    Peer(Address),
}

/// How a page transfer begins. Either way, the pages that an earlier transfer has staged are dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferStart {
    /// The transfer fetches every range of pages.
    New,
    /// The transfer fetches only what this one lacks. It must fail unless that is still the saved transfer.
    Resumed(SavedTransfer),
}

/// The pages of one message of a page transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedPages {
    /// How the transfer begins, if these are its first pages.
    pub start: Option<TransferStart>,
    /// The range of page numbers to keep. Another donor supplies the pages outside it.
    pub pages: Range<u64>,
    /// The highest LSN that any of the pages may have.
    pub max_lsn: Lsn,
    /// The pages, which are not validated yet.
    pub images: Vec<StoredPage>,
    /// The transfer's progress after these pages. The driver may commit the staged pages together with it, and must
    /// then call `set_saved_transfer`.
    pub progress: SavedTransfer,
}

/// An action that a segment's state machine asks its caller to perform, such as a disk write or sending a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentOutput {
    /// Write the records, the VDL and the read floor to the log, flush, and call `on_persisted`. Log these requests in
    /// `token` order. Only a request without records may overtake others; it then completes with
    /// `on_vdl_and_read_floor_persisted`.
    PersistRecords {
        /// Identifies this persist request.
        token: PersistToken,
        /// The records, or `None` if only the VDL or read floor is new.
        batch: Option<RecordBatch>,
        /// The VDL and read floor to log with the records.
        positions: LogPositions,
    },
    /// Durably replace the segment's stored control state (its epochs, truncation history and membership), then call
    /// `on_control_persisted`.
    PersistControl {
        /// Identifies this persist request.
        token: ControlToken,
        /// The state to store.
        control: ControlState,
    },
    /// Ignore the records of an earlier `PersistRecords` even if they reach the log, because the epoch changed before
    /// they were durable. Do not apply them or send them to a peer. This is output before their flush completes.
    DiscardRecords {
        /// Identifies the earlier request to persist the records that are now to be discarded.
        token: PersistToken,
    },
    /// A new truncation history is in effect. Remove the truncated records from every index. Drop the page images whose
    /// LSN is above the start of a truncated range, and anything else that was built from truncated records.
    TruncationHistoryInstalled {
        /// The new history.
        history: Arc<TruncationHistory>,
        /// The SCL after applying the new truncation history. It may have decreased.
        scl: Lsn,
    },
    /// The read is accepted: build the page from the records up to the read point and no higher, and send a
    /// `PageReply`.
    ServePage {
        /// The driver's handle for the sender of the request.
        reply_to: SenderId,
        /// The read request.
        read: ReadPage,
    },
    /// Read a range of records at or below SCL from the log and send them. The message must carry the epochs given
    /// here, not those in effect when the read finishes. Otherwise records that were truncated in the meantime could be
    /// mistaken for valid ones (README, rule 7).
    ServeRecords {
        /// The driver's handle for the sender of the request.
        reply_to: SenderId,
        /// The kind of process that requested the records, which determines the form of the response.
        requester: RecordRequester,
        /// The segment's current volume and membership epochs, which the response must carry.
        epochs: Epochs,
        /// The LSN after which the range of records to read starts (exclusive).
        after_lsn: Lsn,
        /// The inclusive end of the LSN range whose records were requested.
        upto_lsn: Lsn,
        /// The maximum size of the response. At least one record is sent regardless.
        max_bytes: u32,
    },
    /// Build the requested pages and send them as `TransferredPages`, one message per request. `response` gives the
    /// read point, the first page, and the LSN after which a page must have changed to be included. The driver must
    /// immediately pass this output to `CatchUp` as `PagesRequested`, which pins the read point.
    ServeImages {
        /// The driver's handle for the sender of the request.
        reply_to: SenderId,
        /// The `TransferredPages` message to send. The driver fills in the pages and `next_page`.
        response: TransferredPages,
    },
    /// Write these pages, received from a peer, to a staging area, which need not be durable. Report the result to
    /// `CatchUp` as `PagesStaged` or `StagingFailed`.
    StageImages(ReceivedPages),
    /// Atomically and durably replace the segment's page images with the staged pages, and store `start_lsns` with
    /// them. Report the result to `CatchUp` as `PagesCommitted` or `StagingFailed`.
    CommitImages {
        /// Identifies this request to commit the page images received from a peer.
        token: ControlToken,
        /// The segment's LSNs once the images are committed.
        start_lsns: SegmentStartLsns,
    },
    /// Send a message.
    Send {
        /// The driver's handle for the recipient.
        to: SenderId,
        /// The message to send.
        message: Message,
    },
}

/// A [`SegmentOutput`] in less than half the size. Only two outputs are stored unboxed: persisting records and
/// acknowledging them. These occur for every copy of every batch.
#[derive(Debug)]
pub enum CompactSegmentOutput {
    /// Write the records to the log and flush, as for [`SegmentOutput::PersistRecords`].
    PersistRecords {
        /// Identifies this persist request.
        token: PersistToken,
        /// The records, or `None` if only the VDL or read floor is new.
        batch: Option<RecordBatch>,
        /// The VDL and read floor to log with the records.
        positions: LogPositions,
    },
    /// Send an acknowledgement, as for [`SegmentOutput::Send`].
    Ack {
        /// The driver's handle for the recipient.
        to: SenderId,
        /// The acknowledgement to send.
        ack: AppendAck,
    },
    /// Any other output, boxed.
    Other(Box<SegmentOutput>),
}

impl From<CompactSegmentOutput> for SegmentOutput {
    fn from(compact: CompactSegmentOutput) -> SegmentOutput {
        match compact {
            CompactSegmentOutput::PersistRecords { token, batch, positions } => {
                SegmentOutput::PersistRecords { token, batch, positions }
            }
            CompactSegmentOutput::Ack { to, ack } => {
                SegmentOutput::Send { to, message: Message::AppendAck(ack) }
            }
            CompactSegmentOutput::Other(output) => *output,
        }
    }
}
