//! The engine's interface to a volume: read pages as of an LSN, append mini-transactions, and wait for them to be
//! durable.
//!
//! The state machines in `redoubt-protocol` make the decisions. This crate runs the writer state machine under one
//! briefly held lock, sends its messages over a [`Transport`], wakes waiting threads, and hedges slow reads to a second
//! segment. It does not depend on disks or on what the engine stores in its pages. See this crate's README.

mod budget_pool;
mod comparison;
mod core;
mod disk_full;
mod error;
mod follower;
mod growth;
mod image_support;
mod inheritance;
mod layout;
mod log_tail;
mod membership;
mod metadata;
mod mirror;
mod notices;
mod placement;
mod ranges;
mod read_lease;
mod read_only;
mod read_routes;
mod reads;
mod staging;
mod startup;
mod throttle;
mod transport;
mod volume;
mod waiters;

pub use comparison::{ComparedPage, MAX_COMPARED_PAGES, NotComparedReason, PageCopyComparison};
pub use disk_full::SpaceReclaimGuard;
pub use error::{MetadataError, OpenError, VolumeError};
pub use follower::{LogFollower, MAX_RECORD_RANGE_BYTES, RecordRange};
pub use inheritance::{BaseImageReader, OpenBaseImageFn};
pub use metadata::{MemoryMetadata, MetadataStore, ValueWithRevision, newest_epoch};
pub use mirror::{MIRRORED_KEYS, MirroredMetadata, strip_version_trailer};
pub use placement::SegmentPlacement;
pub use ranges::{FilteredScanState, InFlightRead};
pub use read_only::ReadOnlyVolume;
pub use redoubt_protocol::{
    ChangeStatus, ChangeStep, PagesBeingFetched, ReaderCore, StreamError, ThrottleCause, ThrottleStatus,
};
pub use startup::{NodeMessageReceiver, OpenOptions, VolumeParameters, WriterOptions};
pub use throttle::{
    DeferThrottleGuard, FollowerBackpressure, SessionWriteCounters, ThrottleWait, must_wait_for_throttle,
    needs_throttle_admission, throttle_between_transactions,
};
pub use transport::{DrainOptions, Transport};
pub use volume::{AppendedMtr, GroupStatus, PendingRecord, Reservation, SegmentStatus, Volume, VolumeStatus};
