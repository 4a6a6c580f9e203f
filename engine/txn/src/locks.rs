//! Heavyweight locks on relations and other objects, with wait queues, deadlock detection, and transaction or session
//! scope.
//!
//! The eight modes and the queueing rules are PostgreSQL's (`backend/storage/lmgr/README`). Weak relation locks, which
//! every statement takes, are stored in the backend (the "fast path"). They cost one uncontended mutex, and modify no
//! shared state until another backend requests a conflicting lock.

mod contention;
mod deadlock;
mod held;
mod long_waits;
mod manager;
mod online;
mod row_queue;
mod shard;
mod waiting;

pub use long_waits::{LongLockWaitCallback, LongWaitReport, RowAction, RowWait};
pub use manager::{LockInfo, LockManager};
pub use online::{DeferredLocks, SwapLocks};
pub use row_queue::TupleLock;

pub(crate) use held::HeldLocks;
pub(crate) use long_waits::LockWaitLogState;
pub(crate) use online::OnlineRewriteState;
pub(crate) use waiting::LastLockWait;

use std::fmt;

use crate::xid::Xid;

/// PostgreSQL's table lock modes, weakest first, with PostgreSQL's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[repr(u8)]
pub enum LockMode {
    /// Taken by SELECT.
    AccessShare = 1,
    /// Taken by SELECT FOR UPDATE and its variants.
    RowShare = 2,
    /// Taken by INSERT, UPDATE, DELETE and MERGE.
    RowExclusive = 3,
    /// Taken by VACUUM, ANALYZE and CREATE INDEX CONCURRENTLY.
    ShareUpdateExclusive = 4,
    /// Taken by CREATE INDEX.
    Share = 5,
    /// Taken by CREATE TRIGGER.
    ShareRowExclusive = 6,
    /// Taken by REFRESH MATERIALIZED VIEW CONCURRENTLY, and by each transaction on its own ID.
    Exclusive = 7,
    /// Taken by ALTER TABLE, DROP TABLE and TRUNCATE.
    AccessExclusive = 8,
}

impl LockMode {
    /// All modes, weakest first.
    pub const ALL: [Self; 8] = [
        Self::AccessShare,
        Self::RowShare,
        Self::RowExclusive,
        Self::ShareUpdateExclusive,
        Self::Share,
        Self::ShareRowExclusive,
        Self::Exclusive,
        Self::AccessExclusive,
    ];

    /// Returns the mode's name, as shown in `pg_locks` and in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AccessShare => "AccessShareLock",
            Self::RowShare => "RowShareLock",
            Self::RowExclusive => "RowExclusiveLock",
            Self::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Self::Share => "ShareLock",
            Self::ShareRowExclusive => "ShareRowExclusiveLock",
            Self::Exclusive => "ExclusiveLock",
            Self::AccessExclusive => "AccessExclusiveLock",
        }
    }

    /// Whether a request for this mode must wait for another backend that holds `other` (PostgreSQL's documentation,
    /// "Conflicting Lock Modes").
    pub const fn conflicts_with(self, other: Self) -> bool {
        self.conflicting_modes().contains(other)
    }

    const fn conflicting_modes(self) -> LockModeSet {
        // Bit n represents mode n. Each line is a row of the table in the documentation.
        LockModeSet(match self {
            Self::AccessShare => 0b1_0000_0000,
            Self::RowShare => 0b1_1000_0000,
            Self::RowExclusive => 0b1_1110_0000,
            Self::ShareUpdateExclusive => 0b1_1111_0000,
            Self::Share => 0b1_1101_1000,
            Self::ShareRowExclusive => 0b1_1111_1000,
            Self::Exclusive => 0b1_1111_1100,
            Self::AccessExclusive => 0b1_1111_1110,
        })
    }

    /// Whether this is one of the weak modes, which do not conflict with each other and can use the fast path.
    const fn is_weak(self) -> bool {
        (self as u8) < Self::ShareUpdateExclusive as u8
    }

    /// Whether this is a strong mode: one that conflicts with at least one of the weak modes, which can use the fast
    /// path.
    const fn is_strong(self) -> bool {
        (self as u8) > Self::ShareUpdateExclusive as u8
    }
}

/// A set of lock modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LockModeSet(u16);

impl LockModeSet {
    const WEAK_MODES: Self = Self(0b1110);

    const fn single(mode: LockMode) -> Self {
        Self(1 << mode as u8)
    }

    const fn contains(self, mode: LockMode) -> bool {
        self.0 & 1 << mode as u8 != 0
    }

    const fn is_empty(self) -> bool {
        self.0 == 0
    }

    const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    fn iter(self) -> impl Iterator<Item = LockMode> {
        LockMode::ALL.into_iter().filter(move |&mode| self.contains(mode))
    }
}

/// Identifies the object of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum LockTag {
    /// A table, index, sequence or view. The database is 0 for a shared relation.
    Relation {
        /// OID of the database.
        database: u32,
        /// OID of the relation.
        relation: u32,
    },
    /// A row version. It is locked by a transaction that is queued to modify or lock the row.
    Tuple {
        /// OID of the database.
        database: u32,
        /// OID of the relation.
        relation: u32,
        /// The row's block number.
        block: u32,
        /// The row's one-based slot.
        slot: u16,
    },
    /// A transaction ID, which the transaction itself holds locked until it ends.
    Transaction(Xid),
    /// A transaction's speculative insertion (ON CONFLICT), locked until the insertion is confirmed or aborted.
    Speculation(Xid),
    /// A virtual transaction, which need not have a transaction ID.
    VirtualTransaction {
        /// The backend's ID.
        backend: u32,
        /// The transaction's local number within the backend.
        local: u32,
    },
    /// Any other database object.
    Object {
        /// OID of the database.
        database: u32,
        /// The OID of the system catalog that describes the object.
        class: u32,
        /// OID of the object.
        object: u32,
        /// The column number, or 0.
        sub: u16,
    },
    /// An advisory lock, whose meaning is defined by the application.
    Advisory {
        /// OID of the database.
        database: u32,
        /// High half of the key, or the first of two keys.
        key1: u32,
        /// Low half of the key, or the second of two keys.
        key2: u32,
        /// The form of the advisory lock's key: 1 for one 64-bit key, 2 for two 32-bit keys.
        kind: u16,
    },
}

impl LockTag {
    /// Whether weak locks on this object can use the fast path, which records them in the backend instead of the shared
    /// lock table.
    const fn has_fast_path(&self) -> bool {
        matches!(self, Self::Relation { .. })
    }

    /// Returns the name of the tag's type, as shown in `pg_locks.locktype`.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Relation { .. } => "relation",
            Self::Tuple { .. } => "tuple",
            Self::Transaction(_) => "transactionid",
            Self::Speculation(_) => "spectoken",
            Self::VirtualTransaction { .. } => "virtualxid",
            Self::Object { .. } => "object",
            Self::Advisory { .. } => "advisory",
        }
    }

    /// All values that [`LockTag::type_name`] can return.
    pub const TYPE_NAMES: [&'static str; 7] =
        ["relation", "tuple", "transactionid", "spectoken", "virtualxid", "object", "advisory"];
}

/// Formats the tag as it appears in messages.
impl fmt::Display for LockTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Relation { database, relation } => write!(f, "relation {relation} of database {database}"),
            Self::Tuple { database, relation, block, slot } => {
                write!(f, "tuple ({block},{slot}) of relation {relation} of database {database}")
            }
            Self::Transaction(xid) => write!(f, "transaction {}", xid.low_32_bits()),
            Self::Speculation(xid) => write!(f, "speculative token of transaction {}", xid.low_32_bits()),
            Self::VirtualTransaction { backend, local } => write!(f, "virtual transaction {backend}/{local}"),
            Self::Object { database, class, object, .. } => {
                write!(f, "object {object} of class {class} of database {database}")
            }
            Self::Advisory { database, key1, key2, kind } => {
                write!(f, "advisory lock [{database},{key1},{key2},{kind}]")
            }
        }
    }
}

/// What to do if a lock cannot be granted immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// Wait in the lock's queue.
    Block,
    /// Return [`LockOutcome::NotAvailable`].
    NoWait,
}

/// The result of a lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOutcome {
    /// The lock was granted by this request.
    Acquired,
    /// The backend already held the lock in this mode.
    AlreadyHeld,
    /// Another backend holds a conflicting lock, and the caller chose not to wait.
    NotAvailable,
}

/// How long a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockScope {
    /// The lock is held until the subtransaction at this depth (1 for the top-level transaction) ends. If the
    /// subtransaction commits, the lock passes to its parent.
    Transaction {
        /// The subtransaction nesting depth, which is 1 for the top-level transaction; see
        /// [`crate::Txn::nesting_depth`].
        depth: u32,
    },
    /// The lock is held until it is released as many times as it was acquired, or the connection ends.
    Session,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_are_the_documented_ones() {
        // Rows and columns from AccessShare to AccessExclusive.
        let table =
            ["       x", "      xx", "    xxxx", "   xxxxx", "  xx xxx", "  xxxxxx", " xxxxxxx", "xxxxxxxx"];
        for (mode, row) in LockMode::ALL.into_iter().zip(table) {
            let found: String = LockMode::ALL
                .map(|other| if mode.conflicts_with(other) { 'x' } else { ' ' })
                .iter()
                .collect();
            assert_eq!(found, row, "{mode:?}");
        }
    }

    #[test]
    fn weak_modes_conflict_with_strong_ones_only() {
        for weak in LockMode::ALL.into_iter().filter(|mode| mode.is_weak()) {
            for mode in LockMode::ALL {
                assert!(!weak.conflicts_with(mode) || mode.is_strong(), "{weak:?} {mode:?}");
            }
        }
    }
}
