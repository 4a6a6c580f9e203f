//! Transactions: IDs, commit status, snapshots, visibility, and locks.
//!
//! Entry points for upper crates:
//!
//! | to | call |
//! |---|---|
//! | open a volume's transaction state | [`TxnManager::open`] |
//! | register a connection | [`TxnManager::connect`] → `Arc<`[`Backend`]`>`; [`TxnManager::disconnect`] |
//! | run a transaction | [`TxnManager::begin`] → [`Txn`]; [`Txn::commit`] (appends, never waits), [`Txn::abort`] |
//! | use savepoints | [`Txn::begin_sub`], [`Txn::commit_sub`], [`Txn::abort_sub`] |
//! | check visibility | [`Txn::statement_snapshot`] → [`Snapshot`]; [`Snapshot::is_visible`] with a row version's [`MvccHeader`] |
//! | write | [`Txn::xid`], [`Txn::command_id_for_write`]; after the statement [`Txn::advance_command`] |
//! | lock objects | [`Txn::lock`] a [`LockTag`] in a [`LockMode`]; session-level: [`LockManager::acquire`] with [`LockScope::Session`] |
//! | lock rows | [`RowLocks::try_lock`], under the row's page latch; then [`Txn::wait_for_xid`] each conflicting transaction |
//! | support SERIALIZABLE | [`Snapshot::serializable_reader`] for reads, [`Txn::record_serializable_write`] for writes |
//! | commit in two phases | [`Txn::prepare`], [`TxnManager::finish_prepared`] |
//! | replicate logically | [`Txn::log_change`]; [`TxnManager::acquire_slot`] → [`AcquiredSlot::open_change_reader`] |
//! | get commit timestamps | [`TxnManager::configure_commit_timestamps`], [`TxnManager::commit_timestamp`] |
//! | remove dead rows | [`TxnManager::database_horizon`] → [`Horizon::is_visible_to_all`] |
//! | respond to the client | once VDL has reached the LSN that `commit` returned; for rows and errors within a transaction, [`Backend::dependency_lsn`] |
//! | cancel | [`Backend::interrupts`] → [`Interrupts::raise`]; [`Backend::check_for_interrupts`] in every loop |
//!
//! `README.md` explains how visibility follows from commit LSNs, and has the locking rules.

mod active;
mod backend;
mod borrowed;
mod changes;
mod combo;
mod commit_record;
mod commit_timestamps;
mod dependencies;
mod exported;
mod horizon;
mod interrupts;
mod journal;
mod locks;
mod manager;
mod prepared;
pub mod progress;
mod replay;
mod row_counts;
mod rowlocks;
mod serializable;
mod snapshot;
mod speculation;
mod standby_gate;
mod status;
mod table;
mod temporary_commits;
mod transaction;
mod xid;

pub use backend::{Backend, BackendId};
pub use changes::{
    AcquiredSlot, ChangeLogEnd, ChangeLogSummary, ChangeReader, LoggedChange, LoggedCommit, SlotDefinition,
    SlotStatistics, SlotStatus,
};
pub use combo::RowCommandId;
pub use commit_record::{
    commit_time_us, last_commit_time_us, log_current_timestamp_record, log_timestamp_record_unless_recent,
};
pub use commit_timestamps::{CommitOrigin, CommitTimestamp, CommitTimestampRange};
pub use horizon::{ALL_DATABASES, HeldSnapshot, Horizon, OpenSnapshots};
pub use interrupts::{Interrupt, Interrupts};
pub use journal::{ReplicaCommitEffects, TxnOutcomes};
pub use locks::{
    DeferredLocks, LockInfo, LockManager, LockMode, LockOutcome, LockScope, LockTag, LockWait,
    LongLockWaitCallback, LongWaitReport, RowAction, RowWait, SwapLocks, TupleLock,
};
pub use manager::TxnManager;
pub use prepared::{PreparedInfo, RowVersion};
pub use replay::ReplayLockGuard;
pub use row_counts::RowCounts;
pub use rowlocks::{RowKey, RowLockMode, RowLocks};
pub use serializable::{
    IndexKeyPredicate, IndexKeySet, LockPromotionLimits, PredicateCheckTarget, PredicateLock,
    PredicateLockExtent, ReadTarget, SerializableOptions, SerializableReader, TableId,
};
pub use snapshot::{MvccHeader, Snapshot, VisibilityCache, XidVisibility};
pub use speculation::SpeculativeInsertion;
pub use status::StatusPageMissing;
pub use table::XidState;
pub use transaction::{Isolation, SubTransactionId, Txn};
pub use xid::{CommandId, Xid};
