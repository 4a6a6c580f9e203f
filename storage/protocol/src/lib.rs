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
mod election;
pub mod fuzz;
mod geometry;
mod growth;
mod held;
mod history;
mod ids;
mod lease;
mod links;
mod membership;
mod message;
mod opening;
mod ownership;
mod planted;
mod quorum;
mod read_balancer;
mod reader;
mod recovery;
mod refusal;
mod replacement;
mod roster;
mod segment;
mod served_page;
mod stored_page;
mod survey;
#[cfg(test)]
mod tests;
mod throttle;
mod wall_clock;
mod wire;
mod writer;

pub use batch::{BatchBuilder, BatchError, BatchSummary, LsnRun, MAX_BATCH_BYTES, RecordBatch};
pub use bytes::SharedBytes;
pub use catch_up::{
    CATCH_UP_TICK_MS, CatchUp, CatchUpAction, CatchUpEvent, DonationId, ImageProgress, LocalSegments, Route,
    peer_in_turn,
};
pub use codec::DecodeError;
pub use comparison::{CopyReport, Difference, PageCopy, PageReplay, RangeForm, UnappliedRecord};
pub use control::ControlState;
pub use election::{
    Announcement, Appointment, Candidate, Election, ElectionRecord, ElectionRequest, RoleChange,
};
pub use geometry::{Copies, Member, Membership, QuorumPair, VolumeGeometry};
pub use growth::{GrowthCore, GrowthError, GrowthStep, VolumeCounters};
pub use held::{AskHeld, Held, HeldSegment};
pub use history::{History, HistoryError, MAX_VOIDED_RANGES, VoidedRange};
pub use ids::{ControlToken, NodeId, Origin, PersistToken, RequestId, SegmentId, VolumeId, Zone};
pub use lease::{ReadLease, Renewal, Takeover, heartbeat_interval_ms, usable_lease_ms};
pub use membership::{
    ChangeReason, ChangeStatus, ChangeStep, LayoutAnswer, LayoutRequest, MembershipCore, MembershipOutput,
    NodePool,
};
pub use message::*;
pub use opening::{OpeningCore, OpeningState};
pub use ownership::{
    ArchiveClaim, ArchiveWriter, ClusterHome, Departure, FolderListing, Lineage, OwnerRecord, OwnershipCore,
    OwnershipStep,
};
pub use planted::Planted;
pub use quorum::{MAX_QUORUM_DEPTH, MAX_QUORUM_SEGMENTS, MAX_QUORUM_TERMS, QuorumError, QuorumSet, overlaps};
pub use read_balancer::ReadBalancer;
pub use reader::{Accepted, ReaderCore, StreamError};
pub use recovery::{Decision, GroupReports, Undecided, decide};
pub use refusal::{
    DISK_FULL_NOTICE, DISK_LOW_NOTICE, Refusal, USE_RESERVE_FOR, USE_RESERVE_REQUEST, log_fill_notice,
    log_fill_of,
};
pub use replacement::{NewSegment, ReplacementCore, ReplacementState};
pub use roster::{Floors, Roster};
pub use segment::{CompactOutput, Output, Positions, RecordsFor, RestorePoint, SegmentCore};
pub use served_page::{Decompress, PageParts, served_page};
pub use stored_page::{MAX_STORED_PAGES, PageImages, StoredBlob, StoredPage};
pub use survey::{StoredLayout, SurveyCore, Surveyed, VolumeLayout};
pub use throttle::{
    Admission, Backlog, PORTION_BYTES, Portion, Pressure, RecentWrites, Throttle, ThrottleCause,
    ThrottleStatus, Ticket,
};
pub use wall_clock::{ClockWatch, Crossing, Located, Stamp, elapsed_us, locate_time};
pub use wire::{FRAME_HEADER_BYTES, MAX_BODY_BYTES, PROTOCOL_VERSION, body_length};
pub use writer::{
    AppendedMtr, Budget, DueSegments, GroupStart, LSN_ALLOCATION_LIMIT, MIN_UNACKED_BYTES, NewRecord, Pace,
    SegmentView, WriterCore, WriterEvent, WriterStart,
};
