//! Pages in memory: the buffer pool, latches, mini-transactions, and the space allocator.
//!
//! The interface for higher-level crates:
//!
//! | to | call |
//! |---|---|
//! | access a page | [`BufferPool::pin`] → [`PinnedPage`], then [`PinnedPage::read`] → [`ReadGuard`] (derefs to `Page`) |
//! | read a page that is read often and seldom changed | [`Space::read_unlatched`] |
//! | read ahead | [`ReadAhead`] sizes the window, [`Space::read_ahead`] starts the fetch |
//! | change pages | [`BufferPool::begin_mtr`] → [`Mtr`]: [`Mtr::latch`], [`Mtr::change`], [`Mtr::commit`] |
//! | create, find, extend, drop relations | [`Space`]: `create_relation`, `relation`, `extend`, `pin`, `nblocks`, `drop_relation`, `sweep` |
//! | keep a relation off the volume | [`Space::create_temporary_relation`]; change it through [`Relation::pool`] |
//! | reserve IDs durably | [`Space::raise_reserved_limit`] with a [`ReservedIdKind`] |
//! | wait | [`run_blocking`], around everything that may wait for long |
//! | test without storage nodes | [`MemVolume`], which keeps the log and rebuilds pages from it |
//!
//! The order is always: pin the pages (may fetch and block), begin the MTR (may block for log space), latch, check,
//! change, commit. Nothing may block under a latch, which debug builds assert. `README.md` has the locking rules.

mod blocking;
mod client;
pub mod fields;
mod file_cache;
pub mod kinds;
mod last_changes;
mod latch;
mod memory;
mod mtr;
mod pool;
mod read_ahead;
mod space;
mod striped;
mod temporary;
mod throttle;
mod usage;
mod volume;
mod wait;
mod wait_totals;

pub use blocking::{BlockingHook, run_blocking, set_blocking_hook};
pub use client::{to_pg_error as report_volume_error, wrap_started_read};
pub use file_cache::{CacheFiles, CacheSlot, CachedPage};
pub use last_changes::LastChangeLsns;
pub use latch::{PinnedPage, ReadGuard};
pub use memory::MemVolume;
pub use mtr::{LatchHandle, Mtr, last_appended_lsn};
pub use pool::{AccessHint, BufferPool, BufferState, PoolStats};
pub use read_ahead::{ColdReadCount, ReadAhead};
pub use space::DroppedRelation;
pub use space::{
    BlockNo, CHANGE_LOG_NODE, COMMIT_TIMESTAMPS_NODE, ControlRegister, EVENT_LOG_NODE, EXTENT_PAGES,
    FIRST_DYNAMIC_REL_NODE, Fork, LOAD_HISTORY_NODE, PRELOGGED_SEQUENCES_NODE, PREPARED_TRANSACTIONS_NODE,
    REPLICATION_STATE_NODE, RelKey, RelNode, Relation, ReservedIdKind, Space, TABLE_COUNTERS_NODE,
    TRANSACTION_STATUS_NODE, TemporaryUsage, TransactionOutcome, backtrack_start_lsn, keep_assigned_oids,
    pages_in_use, record_backtrack, timestamp_record_time_us,
};
pub use temporary::{create_unlinked_file, temporary_file_error};
pub use usage::{RelationReadStats, Usage, UsageCounter};
pub use volume::{AppendedRange, LogReservation, PageChange, PageVolume, WaitForPagesFn};
pub use wait::{WaitEvent, WaitEventSlot};
pub use wait_totals::WaitTotals;

pub use redoubt_client::{DeferThrottleGuard, FilteredScanState, SessionWriteCounters, SpaceReclaimGuard};
pub use redoubt_page::{Lsn, PageId};
