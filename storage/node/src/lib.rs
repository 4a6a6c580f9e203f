//! A storage node. It stores the records of its segments in a log, coalesces them into page images in the background,
//! and serves reads from both.
//!
//! The state machines in `redoubt-protocol` make the decisions, and this crate does the I/O. Several nodes may share
//! one log and one thread; that unit is a shard. This crate's README describes the on-disk formats and the rules for
//! changing them.

mod bad_sectors;
mod checkpoint;
mod error;
mod inbox;
mod inspect;
pub mod log;
mod lru;
mod page_work;
pub mod pages;
mod placement;
mod saved_state;
mod shard;
mod signal;
mod slots;
mod state;
mod time_slice;

pub use error::ShardError;
pub use inbox::{BatchSource, OutboundTransport, ShardCounters, ShardHandle};
pub use inspect::{Inspector, image_offsets};
pub use page_work::PageJobPool;
pub use placement::{MAX_SHARDS, ShardPlacement};
pub use shard::{
    RESERVED_CHUNKS, SalvageError, SalvagedShard, SalvagedVolume, Scheduler, Shard, ShardIdentity,
    ShardOptions,
};
pub use slots::SLOTS_FILE_NAME;
