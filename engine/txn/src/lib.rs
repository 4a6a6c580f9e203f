//! Transactions: numbers, status, snapshots, visibility, and locks.
//!
//! What upper crates use:
//!
//! | to | call |
//! |---|---|
//! | open a volume's transactions | [`TxnManager::open`] |
//! | register a connection | [`TxnManager::connect`] → `Arc<`[`Backend`]`>`; [`TxnManager::disconnect`] |
//! | run a transaction | [`TxnManager::begin`] → [`Txn`]; [`Txn::commit`] (appends, never waits), [`Txn::abort`] |
//! | savepoints | [`Txn::begin_sub`], [`Txn::commit_sub`], [`Txn::abort_sub`] |
//! | see | [`Txn::statement_snapshot`] → [`Snapshot`]; [`Snapshot::sees`] a row version's [`Stamps`] |
//! | write | [`Txn::xid`], [`Txn::command_for_write`]; after the statement [`Txn::advance_command`] |
//! | lock things | [`Txn::lock`] a [`LockTag`] in a [`LockMode`]; session-level: [`LockManager::acquire`] with [`LockLife::Session`] |
//! | lock rows | [`RowLocks::try_lock`], under the row's page latch; then [`Txn::wait_for`] whoever is in the way |
//! | be serializable | [`Snapshot::serial_reader`] for what is read, [`Txn::note_write`] for what is written |
//! | commit in two phases | [`Txn::prepare`], [`TxnManager::finish_prepared`] |
//! | replicate logically | [`Txn::log_change`]; [`TxnManager::hold_slot`] → [`HeldSlot::reader`] |
//! | tell when a transaction committed | [`TxnManager::track_commit_timestamps`], [`TxnManager::commit_timestamp`] |
//! | remove the dead | [`TxnManager::horizon`] → [`Horizon::all_see`] |
//! | answer the client | when VDL has reached what `commit` returned; for rows and errors within a transaction, [`Backend::dependency`] |
//! | stop | [`Backend::interrupts`] → [`Interrupts::raise`]; [`Backend::check_for_interrupts`] in every loop |
//!
//! `README.md` says how visibility follows from commit LSNs, and has the locking rules.

mod active;
mod backend;
mod borrowed;
mod changes;
mod combo;
mod commit_record;
mod commit_timestamps;
mod dependencies;
mod exported;
mod gate;
mod interrupts;
mod journal;
mod locks;
mod manager;
mod prepared;
pub mod progress;
mod replay;
mod rowlocks;
mod serializable;
mod snapshot;
mod speculation;
mod status;
mod table;
mod temporary_commits;
mod transaction;
mod xid;

pub use backend::{Backend, BackendId};
pub use changes::{
    ChangeReader, HeldSlot, LogEnd, LoggedChange, LoggedCommit, SlotDefinition, SlotStatistics, SlotStatus,
};
pub use combo::RowCommand;
pub use commit_record::{commit_time_us, last_commit_time_us, mark_time, mark_time_coarsely};
pub use commit_timestamps::{CommitOrigin, CommitTimestamp, TrackedCommits};
pub use interrupts::{Interrupt, Interrupts};
pub use journal::{Effects, Outcomes};
pub use locks::{
    LockInfo, LockLife, LockManager, LockMode, LockOutcome, LockTag, LockWait, LongWait, RowAction, RowWait,
    TupleLock, WaitLog,
};
pub use manager::TxnManager;
pub use prepared::{PreparedInfo, RowVersion};
pub use replay::ReplayLocks;
pub use rowlocks::{RowKey, RowLockMode, RowLocks};
pub use serializable::{
    Extent, KeyTest, Keys, PredicateLock, Promotion, Read, SerialOptions, SerialReader, TableId, Write,
};
pub use snapshot::{Horizon, Snapshot, Stamps, View, ViewCache};
pub use speculation::Speculation;
pub use status::StatusMissing;
pub use table::XidState;
pub use transaction::{Isolation, SubId, Txn};
pub use xid::{CommandId, Xid};
