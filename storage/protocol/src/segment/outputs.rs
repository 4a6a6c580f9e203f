//! The actions that a segment's state machine requests from its driver.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, VolumeEpoch};

use crate::batch::RecordBatch;
use crate::control::ControlState;
use crate::history::TruncationHistory;
use crate::ids::{ControlToken, Origin, PersistToken, RequestId};
use crate::message::*;
use crate::stored_page::StoredPage;

/// Positions that are persisted with every batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Positions {
    /// The volume epoch under which the batch was received.
    pub volume_epoch: VolumeEpoch,
    /// The highest VDL received.
    pub vdl: Lsn,
    /// The last record of the protection group at or below `vdl`.
    pub pg_tail: Lsn,
    /// The lowest read point that must still be served.
    pub read_floor: Lsn,
}

/// The positions from which a segment starts: those of a new segment, or those found on disk before its log is scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestorePoint {
    /// Every record up to this LSN is present, linked and durable. It is at or below `persisted_vdl`.
    pub linked: Lsn,
    /// The highest VDL persisted.
    pub persisted_vdl: Lsn,
    /// The last record of the protection group at or below `persisted_vdl`.
    pub pg_tail: Lsn,
    /// The persisted read floor.
    pub read_floor: Lsn,
    /// The LSN up to which the durable page images include all records.
    pub coalesced: Lsn,
    /// Page versions below this LSN may have been garbage-collected.
    pub collected: Lsn,
}

/// The requester of records, which determines the form of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordRequester {
    /// A recovery, which gets one `Records` message with this request ID.
    Recovery(RequestId),
    /// This peer, which gets `Fill` messages from the start of the range on.
    Peer(Address),
}

/// An action that the driver must perform for a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Write the records and positions to the log, flush, and call `on_persisted`. Requests must be logged in token
    /// order, except that positions-only requests may overtake others and complete with `on_positions_persisted`.
    PersistRecords {
        /// Identifies this persist request.
        token: PersistToken,
        /// The records, or `None` if only the positions are new.
        batch: Option<RecordBatch>,
        /// The positions to log with the records.
        positions: Positions,
    },
    /// Durably replace the stored control state, then call `on_control_persisted`.
    PersistControl {
        /// Identifies this persist request.
        token: ControlToken,
        /// The state to store.
        control: ControlState,
    },
    /// The records of this persist request do not count, even if they reach the log, because the epoch changed before
    /// they were durable. They must not be applied or sent to a peer. This is output before the flush completes.
    Discard {
        /// The persist request whose records are discarded.
        token: PersistToken,
    },
    /// A new history is in effect. Remove truncated records from every index, and drop page images above the start of a
    /// truncated range and anything else materialised from such records.
    HistoryInstalled {
        /// The new history.
        history: Arc<TruncationHistory>,
        /// The SCL under the new history. It may have decreased.
        scl: Lsn,
    },
    /// The read is accepted: build the page from the records up to the read point and no higher, and send a
    /// `PageReply`.
    ServePage {
        /// The requester.
        to: Origin,
        /// The read request.
        read: ReadPage,
    },
    /// Read the linked records of a range from the log and send them. The message must carry the epochs given here, not
    /// those in effect when the read finishes, so that records of a since-replaced history are not mistaken for the new
    /// one's (rule 7).
    ServeRecords {
        /// The requester.
        to: Origin,
        /// The kind of requester, which determines the form of the response.
        requester: RecordRequester,
        /// The epochs in effect now.
        epochs: Epochs,
        /// The start of the LSN range, exclusive.
        after: Lsn,
        /// The end of the LSN range, inclusive.
        upto: Lsn,
        /// The maximum size of the response. At least one record is sent regardless.
        max_bytes: u32,
    },
    /// Build the segment's pages as of `at` that changed above `above`, starting at `first_page`, and send them as
    /// `Images`, one message per request. The driver must immediately pass this to `CatchUp` as `PagesRequested`, which
    /// pins `at`.
    ServeImages {
        /// The requester.
        to: Origin,
        /// The message to send, without its pages and `next_page`.
        offer: Images,
    },
    /// Stage these pages, durably or not. They become part of the segment all at once with `CommitImages`.
    StageImages {
        /// Whether these are the first pages of a transfer. Any previously staged pages are then dropped.
        is_first: bool,
        /// The range of page numbers to stage. Higher pages come from another donor.
        pages: Range<u64>,
        /// The highest LSN that any of the pages may have.
        upto: Lsn,
        /// The pages, not validated yet. Report the result to `CatchUp` as `PagesStaged` or `StagingFailed`.
        images: Vec<StoredPage>,
    },
    /// Atomically and durably make the staged pages current, together with this restore point. Report the result to
    /// `CatchUp` as `PagesCommitted` or `StagingFailed`.
    CommitImages {
        /// Identifies this commit request.
        token: ControlToken,
        /// The positions that the images correspond to.
        point: RestorePoint,
    },
    /// Send a message.
    Send {
        /// The destination.
        to: Origin,
        /// The message to send.
        message: Message,
    },
}

/// An [`Output`] in less than half the size. The two outputs that occur for every copy of every batch are not boxed.
#[derive(Debug)]
pub enum CompactOutput {
    /// The same as [`Output::PersistRecords`].
    PersistRecords {
        /// Identifies this persist request.
        token: PersistToken,
        /// The records, or `None` if only the positions are new.
        batch: Option<RecordBatch>,
        /// The positions to log with the records.
        positions: Positions,
    },
    /// An [`Output::Send`] of an acknowledgement.
    Ack {
        /// The destination.
        to: Origin,
        /// The acknowledgement to send.
        ack: AppendAck,
    },
    /// Any other output, boxed.
    Other(Box<Output>),
}

impl From<CompactOutput> for Output {
    fn from(compact: CompactOutput) -> Output {
        match compact {
            CompactOutput::PersistRecords { token, batch, positions } => {
                Output::PersistRecords { token, batch, positions }
            }
            CompactOutput::Ack { to, ack } => Output::Send { to, message: Message::AppendAck(ack) },
            CompactOutput::Other(output) => *output,
        }
    }
}
