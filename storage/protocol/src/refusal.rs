//! Why a segment does not do what it was asked. Every refusal names what the asker needs to know next.

use redoubt_page::{Lsn, MembershipEpoch, VolumeEpoch};

use crate::ids::RequestId;
use crate::message::{Address, Message, Refused};

/// The request number of a refusal that answers nothing: the node has records that its disk has no room for.
pub const DISK_FULL_NOTICE: RequestId = RequestId::new(1 << 59);
/// Likewise: the node's disk will soon be full, so the writer is to keep few records on their way.
pub const DISK_LOW_NOTICE: RequestId = RequestId::new(1 << 55);
/// The number of a request for status that also lets the node use its disk's reserve: records that free space are waiting.
pub const USE_RESERVE_REQUEST: RequestId = RequestId::new(1 << 55 | 1);
/// For how long one such request counts.
pub const USE_RESERVE_FOR: core::time::Duration = core::time::Duration::from_secs(3);

/// A segment's reason for refusing a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A newer volume epoch has been promised: the asker is fenced, for good.
    #[error("fenced: volume epoch {current} has been promised")]
    Fenced {
        /// The newest epoch promised.
        current: VolumeEpoch,
    },
    /// The history of the asked epoch is not durable here yet; it must be written first.
    #[error("the history of this volume epoch is not installed; that of epoch {installed} is")]
    NeedHistory {
        /// The epoch of the history that is durable here.
        installed: VolumeEpoch,
    },
    /// The asker's membership has been replaced.
    #[error("membership epoch {current} has replaced the one asked under")]
    StaleMembership {
        /// The newest membership epoch here.
        current: MembershipEpoch,
    },
    /// The asker's membership is not durable here yet; it must be written first.
    #[error("this membership is not installed; that of epoch {installed} is")]
    NeedMembership {
        /// The epoch of the membership that is durable here.
        installed: MembershipEpoch,
    },
    /// The segment is not complete up to what is asked; another one is.
    #[error("complete only up to {scl}")]
    Behind {
        /// The segment's SCL.
        scl: Lsn,
    },
    /// Versions as old as the read point may have been collected.
    #[error("the read point is below the read floor {floor}")]
    BelowReadFloor {
        /// The lowest read point still served.
        floor: Lsn,
    },
    /// The node does not hold this segment. It is not an empty one: a segment is created before it is used.
    #[error("no such segment here")]
    UnknownSegment,
    /// The page lies outside the segment's range.
    #[error("the page lies in another protection group")]
    WrongPage,
    /// The records contradict what the segment holds, or are voided: the asker has a fault.
    #[error("the records contradict the segment's")]
    BadRecords,
    /// The records do not link and too many such already wait; records in between must come first.
    #[error("too many records wait for a gap to close")]
    TooManyGaps,
    /// A flush failed: the segment's log is dead and the segment must be rebuilt from its peers.
    #[error("the segment's log is dead after a failed flush")]
    LogDead,
    /// Records or pages that were durable cannot be read back.
    #[error("damaged on media")]
    Damaged,
    /// The disk is full; freeing space resumes service.
    #[error("out of space")]
    OutOfSpace,
    /// The records asked for have been collected; their effect is in the pages.
    #[error("records at or below {floor} have been collected")]
    RecordsCollected {
        /// The highest LSN whose records are gone.
        floor: Lsn,
    },
    /// A tail segment has shed what is asked for, and has no pages in its place.
    #[error("a tail segment keeps no pages")]
    NoPages,
    /// The history voids records of which this segment no longer knows the links; it must be rebuilt.
    #[error("the history voids records at or below {linked}, which can no longer be undone here")]
    HistoryTooDeep {
        /// The record up to which links are no longer known one by one.
        linked: Lsn,
    },
}

/// The request number of a refusal that answers nothing, and has the fill of the node's log in its low 16 bits. Bits 63
/// and 60 mark answers to the reads of writers and readers, so those of releases up to 0.5.0 drop it as one that nobody waits for.
const LOG_FILL_NOTICE: u64 = 1 << 63 | 1 << 60 | 1 << 55;

/// Tells a writer how full a node's log is: 0 up to its lazy share, and 1000 when records find no room.
pub fn log_fill_notice(from: Address, permille: u16) -> Message {
    let request = RequestId::new(LOG_FILL_NOTICE | u64::from(permille));
    Message::Refused(Refused { from, request, reason: Refusal::OutOfSpace })
}

/// The fill that a message reports, if it is a [`log_fill_notice`].
pub fn log_fill_of(message: &Message) -> Option<u16> {
    let Message::Refused(refused) = message else { return None };
    u16::try_from(refused.request.get() ^ LOG_FILL_NOTICE).ok()
}
