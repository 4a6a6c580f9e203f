//! The engine's interface to a volume: read pages as of an LSN, append mini-transactions, and wait for them to be
//! durable.
//!
//! The state machines in `redoubt-protocol` make the decisions. This crate runs the writer state machine under one
//! briefly held lock, sends its messages over a [`Transport`], wakes waiting threads, and hedges slow reads to a second
//! segment. It does not depend on disks or on what the engine stores in its pages. See this crate's README.

mod comparison;
mod confirmation;
mod core;
mod decompression;
mod disk_full;
mod error;
mod following;
mod growth;
mod inheriting;
mod layout;
mod membership;
mod metadata;
mod mirrored;
mod opening;
mod placement;
mod ranges;
mod read_only;
mod reads;
mod stock;
mod tail;
mod throttle;
mod transport;
mod volume;
mod waiters;

pub use comparison::{COMPARED_PAGES, ComparedPage, Comparison, Uncompared};
pub use decompression::decompress;
pub use disk_full::FreeingSpace;
pub use error::{MetadataError, OpenError, VolumeError};
pub use following::{Follower, STRETCH_BYTES, Stretch};
pub use inheriting::{Inherited, OpenOrigin};
pub use metadata::{MemoryMetadata, MetadataStore, Revised, newest_epoch};
pub use mirrored::{MIRRORED_KEYS, MirroredMetadata, without_version};
pub use opening::{OpenOptions, Receiver, VolumeShape, WriterOptions};
pub use placement::Placement;
pub use ranges::{Filtering, StartedRead};
pub use read_only::ReadOnlyVolume;
pub use redoubt_protocol::{
    ChangeStatus, ChangeStep, ReaderCore, StreamError, ThrottleCause, ThrottleStatus,
};
pub use throttle::{
    Backpressure, DeferredThrottle, SessionWrites, ThrottleWait, is_throttle_due, is_throttle_overdue,
    throttle_between_transactions,
};
pub use transport::{Load, Transport};
pub use volume::{AppendedMtr, GroupStatus, PendingRecord, Reservation, SegmentStatus, Volume, VolumeStatus};
