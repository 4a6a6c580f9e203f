//! The storage protocol without any I/O: quorums, epochs, replication and recovery.
//!
//! The state machines take messages, completions and the driver's commands as arguments, and return the actions to
//! perform. They use no clock, socket, file or random number. Messages and quorums are plain data. Crash recovery
//! decisions are pure functions of the surviving segments' reports. This crate's README lists the papers, our
//! deviations from them, and the numbered rules that comments cite.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod backoff;
mod batch;
mod bytes;
mod catch_up;
mod codec;
mod comparison;
mod control;
mod credit;
mod election;
mod geometry;
mod growth;
mod held_log;
mod history;
mod ids;
mod injected_bugs;
mod lease;
mod links;
mod membership;
mod message;
mod ownership;
mod page_repair;
mod quorum;
mod read_balancer;
mod reader;
mod recovery_decision;
mod rejection;
mod replacement;
mod roster;
mod segment;
mod segment_lookup;
mod served_page;
mod stored_page;
mod survey;
#[cfg(test)]
mod tests;
mod throttle;
mod volume_recovery;
mod wall_clock;
mod wire;
mod writer;

pub use batch::{BatchBuilder, BatchError, BatchSummary, LsnRun, MAX_BATCH_BYTES, RecordBatch};
pub use bytes::SharedBytes;
pub use catch_up::{
    CATCH_UP_TICK_MS, CatchUp, CatchUpAction, CatchUpEvent, LocalSegments, MessageRoute,
    PageTransferProgress, SavedTransfer, TransferId, select_peer,
};
pub use codec::DecodeError;
pub use comparison::{
    CopyReport, PageCopy, PageCopyDifference, PageReplay, RangeReplyFormat, UnappliedRecord,
};
pub use control::ControlState;
pub use credit::LogCredit;
pub use election::{
    Candidate, Election, ElectionRecord, ElectionRequest, RoleChange, RouterElectionState, WriterAppointment,
};
pub use geometry::{CopyCount, GroupMember, Membership, ReadWriteQuorums, VolumeGeometry};
pub use growth::{AddGroupCore, AddGroupError, AddGroupStep, VolumeCounters};
pub use held_log::{HELD_LOG_MARKS_PERMILLE, HeldLog, HeldLogMark};
pub use history::{HistoryError, MAX_TRUNCATED_RANGES, TruncatedRange, TruncationHistory};
pub use ids::{ControlToken, NodeId, PersistToken, RequestId, SegmentId, SenderId, VolumeId, Zone};
pub use injected_bugs::InjectedBug;
pub use lease::{LeaseRenewal, ReadLease, WriterTakeover, heartbeat_interval_ms, usable_lease_ms};
pub use membership::{
    ChangeReason, ChangeStatus, ChangeStep, LayoutRequest, LayoutResponse, MembershipCore, MembershipOutput,
    NodePool,
};
pub use message::*;
pub use ownership::{
    ArchiveClaim, ArchiveWriter, ClusterLocation, FolderListing, FolderOwnershipCore, FolderSwitchReason,
    LogPrefixMatch, OwnerRecord, OwnershipStep,
};
pub use page_repair::{RepairReply, RepairRequest, RepairSource};
pub use quorum::{
    MAX_QUORUM_DEPTH, MAX_QUORUM_SEGMENTS, MAX_QUORUM_TERMS, QuorumError, QuorumSet, quorums_always_intersect,
};
pub use read_balancer::ReadBalancer;
pub use reader::{AcceptedRecords, PagesBeingFetched, ReaderCore, StreamError};
pub use recovery_decision::{DecisionError, GroupSealReports, RecoveryDecision, decide_recovery};
pub use rejection::{
    DISK_FULL_NOTICE_ID, DISK_LOW_NOTICE_ID, DISK_RESERVE_USE_DURATION, RejectReason,
    USE_DISK_RESERVE_REQUEST_ID, is_missing_data_notice, log_usage_notice, missing_data_notice,
    reported_log_usage,
};
pub use replacement::{NewSegmentParams, ReplacementCore, ReplacementState};
pub use roster::{EvictionCause, ReaderRegistry, RetentionHorizons};
pub use segment::{
    CompactSegmentOutput, LogPositions, ReceivedPages, RecordRequester, SegmentCore, SegmentOutput,
    SegmentStartLsns, SuspectedLoss, TransferStart,
};
pub use segment_lookup::{SegmentLayoutInfo, SegmentLookup, SegmentLookupReply};
pub use served_page::{DecompressFn, PageParts, decode_served_page};
pub use stored_page::{MAX_STORED_PAGES_PER_MESSAGE, StoredBlob, StoredPage};
pub use survey::{LayoutSurveyCore, LayoutSurveyResult, StoredLayout, VolumeLayout};
pub use throttle::{
    Admission, AdmissionTicket, BYTES_PER_ADMISSION, Backlog, Pressure, RecentWrites, Throttle,
    ThrottleCause, ThrottleStatus, WritesSinceAdmission,
};
pub use volume_recovery::{RecoveryCore, RecoveryState};
pub use wall_clock::{
    ClockJumpDetector, ClockStamp, LogRangeForTime, TimeLookupResult, find_time_in_log, min_elapsed_us,
};
pub use wire::{
    Bundler, FRAME_HEADER_BYTES, MAX_BODY_BYTES, MAX_BUNDLE_BYTES, MAX_BUNDLE_MESSAGES, PROTOCOL_VERSION,
    body_length, decode_frame, is_bundle,
};
pub use writer::{
    AppendBudget, AppendedMtr, DeferEncodingFn, InitialGroupState, LSN_ALLOCATION_LIMIT, LazyBatch,
    MIN_UNACKED_LIMIT_BYTES, NewRecord, OutgoingMessage, ReadCandidate, ReadRoute, SegmentView,
    SegmentsWithDueMessages, SendPacing, StagedRecord, UnencodedBatch, WriterCore, WriterEvent, WriterStart,
};
