//! The reasons for which a segment rejects a request. Each carries the information that the requester needs for its
//! next step.

use redoubt_page::{Lsn, MembershipEpoch, VolumeEpoch};

use crate::ids::RequestId;
use crate::message::{Address, Message, Rejected};

/// The request ID of an unsolicited rejection that reports that the node's disk has no space for its records.
pub const DISK_FULL_NOTICE_ID: RequestId = RequestId::new(1 << 59);
/// The request ID of an unsolicited rejection that reports a nearly full disk, so that the writer keeps few records in
/// flight.
pub const DISK_LOW_NOTICE_ID: RequestId = RequestId::new(1 << 55);
/// The ID of a status request that permits the node to use its reserved disk space. The writer sends it when records
/// that would free space are blocked by a full disk.
pub const USE_DISK_RESERVE_REQUEST_ID: RequestId = RequestId::new(1 << 55 | 1);
/// How long a node may use its reserved disk space after the writer has requested that.
pub const DISK_RESERVE_USE_DURATION: core::time::Duration = core::time::Duration::from_secs(3);

/// Why a segment rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejectReason {
    /// The segment has promised to reject epochs older than a newer writer's, so the requester is permanently fenced.
    #[error("fenced: volume epoch {current} has been promised")]
    Fenced {
        /// The newest epoch that the segment has promised.
        current: VolumeEpoch,
    },
    /// The segment does not have the truncation history of the request's epoch yet. The requester must write it first.
    #[error("the history of this volume epoch is not installed; that of epoch {installed} is")]
    NeedHistory {
        /// The epoch of the truncation history that is durable on the segment.
        installed: VolumeEpoch,
    },
    /// The requester's membership has been superseded.
    #[error("the request's membership epoch has been superseded by epoch {current}")]
    StaleMembership {
        /// The segment's newest membership epoch.
        current: MembershipEpoch,
    },
    /// The requester's membership is not durable on the segment yet, and must be written first.
    #[error("this membership is not installed; that of epoch {installed} is")]
    NeedMembership {
        /// The epoch of the membership that is durable on the segment.
        installed: MembershipEpoch,
    },
    /// The segment lacks records up to the requested LSN. Another segment has them.
    #[error("complete only up to {scl}")]
    Behind {
        /// The segment's SCL.
        scl: Lsn,
    },
    /// Page versions as old as the read point may have been garbage-collected.
    #[error("the read point is below the read floor {read_floor}")]
    BelowReadFloor {
        /// The lowest read point that is still served.
        read_floor: Lsn,
    },
    /// The node does not have this segment. This never means that the segment is merely empty, because segments are
    /// created before they are used.
    #[error("no such segment here")]
    UnknownSegment,
    /// The page lies outside the segment's range.
    #[error("the page lies in another protection group")]
    WrongPage,
    /// The request's records conflict with the segment's own or were truncated, which indicates a fault in the
    /// requester.
    #[error("the records contradict the segment's")]
    BadRecords,
    /// The records would leave a gap in the segment's log, and too many records are already waiting above gaps. The
    /// missing records must arrive first.
    #[error("too many records wait for a gap to close")]
    TooManyGaps,
    /// A flush failed, so the segment's log is unusable and the segment must be rebuilt from its peers.
    #[error("the segment's log is unusable after a failed flush")]
    LogDead,
    /// Records or pages that were durable cannot be read back.
    #[error("damaged on media")]
    Damaged,
    /// The disk is full. Service resumes when space is freed.
    #[error("out of space")]
    OutOfSpace,
    /// The requested records have been garbage-collected. Their changes are already in the page images.
    #[error("records at or below {collected_lsn} have been garbage-collected")]
    RecordsGarbageCollected {
        /// The highest LSN that has been garbage-collected.
        collected_lsn: Lsn,
    },
    /// The segment is a tail (log-only) segment. It has dropped the requested records, and has no page images to send
    /// instead.
    #[error("a tail segment keeps no pages")]
    NoPages,
    /// The truncation history removes records that this segment no longer tracks individually, so the segment must be
    /// rebuilt.
    #[error("the history truncates records at or below {untracked_lsn}, which can no longer be undone here")]
    TruncationTooDeep {
        /// The segment no longer tracks individual records at or below this LSN.
        untracked_lsn: Lsn,
    },
}

/// The request ID that marks a `Rejected` message as a notice of missing data. Releases up to 0.6.0 mistake it for an
/// unexpected page read response and drop it.
const MISSING_DATA_NOTICE_ID: RequestId = RequestId::new(1 << 63 | 1 << 60 | 1 << 54);

/// Creates a notice that a segment cannot read some of its pages or records, and so is not a whole copy. A node repeats
/// it every second.
pub fn missing_data_notice(from: Address) -> Message {
    Message::Rejected(Rejected { from, request: MISSING_DATA_NOTICE_ID, reason: RejectReason::OutOfSpace })
}

/// Whether a message is a [`missing_data_notice`].
pub fn is_missing_data_notice(message: &Message) -> bool {
    matches!(message, Message::Rejected(refused) if refused.request == MISSING_DATA_NOTICE_ID)
}

/// The request ID that marks a `Rejected` message as a notice of how full the node's log is. The fill level goes in the
/// low 16 bits. Bits 63 and 60 are set so that releases up to 0.5.0 mistake it for an unexpected page read response and
/// drop it.
const LOG_USAGE_NOTICE_ID: u64 = 1 << 63 | 1 << 60 | 1 << 55;

/// Creates a notice of how full a node's log is, in thousandths. The value is 0 until the log passes the coalescing
/// threshold, and 1000 when there is no space for records.
pub fn log_usage_notice(from: Address, permille: u16) -> Message {
    let request = RequestId::new(LOG_USAGE_NOTICE_ID | u64::from(permille));
    Message::Rejected(Rejected { from, request, reason: RejectReason::OutOfSpace })
}

/// The log usage that a message reports, if it is a [`log_usage_notice`].
pub fn reported_log_usage(message: &Message) -> Option<u16> {
    let Message::Rejected(refused) = message else { return None };
    u16::try_from(refused.request.get() ^ LOG_USAGE_NOTICE_ID).ok()
}
