//! Row locks (`SELECT FOR UPDATE` and its variants), stored as bitmaps in memory (`README.md`).
//!
//! An update or deletion takes no lock here, because it is recorded in the row's header. Lockers check both places
//! under the page's shared latch, and updaters under its exclusive latch, so neither misses the other. Nothing here
//! waits: on a conflict, the functions return the transactions to wait for.

mod owners;
mod tile;

use std::hash::{BuildHasher, BuildHasherDefault, Hash};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::RelNode;
use redoubt_page::Lsn;
use rustc_hash::{FxHashMap, FxHasher};

use crate::backend::BackendId;
use crate::manager::TxnManagerState;
use crate::table::XidState;
use crate::transaction::Txn;
use crate::xid::Xid;
pub(crate) use owners::BackendTidGroups;
use tile::TidGroupBitPosition;
pub(crate) use tile::{Bitmap, TidGroup};

const SHARD_COUNT: usize = 64;
/// The number of entries in [`RowLocks::lock_release_lsns`]. Several rows can hash to the same entry. A transaction
/// that locks one of them may then wait needlessly for a commit that unlocked another.
const RELEASE_LSN_SLOT_COUNT: usize = 4096;

/// One partition of the row lock table. Maps each [`TidGroup`] (a fixed group of row positions) to the holders of locks
/// in it, oldest first. No list is empty.
type Shard = FxHashMap<TidGroup, Vec<TidGroupLockHolder>>;

/// The row lock modes, weakest first. Each mode implies those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum RowLockMode {
    /// FOR KEY SHARE, and the foreign key check of an insertion. Prevents changes to the key.
    KeyShare,
    /// FOR SHARE. Prevents any change to the row.
    Share,
    /// FOR NO KEY UPDATE, and an update that does not change the key.
    NoKeyUpdate,
    /// FOR UPDATE, deletion, and an update of the key.
    Update,
}

impl RowLockMode {
    pub(crate) const ALL: [Self; 4] = [Self::KeyShare, Self::Share, Self::NoKeyUpdate, Self::Update];

    /// Whether two modes conflict, according to the table "Conflicting Row-Level Locks" in PostgreSQL's documentation.
    pub const fn conflicts_with(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Update, _)
                | (_, Self::Update)
                | (Self::NoKeyUpdate, Self::Share | Self::NoKeyUpdate)
                | (Self::Share, Self::NoKeyUpdate)
        )
    }
}

/// Identifies a row version in any table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RowKey {
    /// The table's relation file number.
    pub node: RelNode,
    /// The row's block number.
    pub block: u32,
    /// The row's slot within the block.
    pub slot: u16,
}

/// The row locks of one instance.
///
/// A lock is recorded by TID, but never passes to a later row that reuses the slot: only existing row versions are
/// locked, and pruning calls [`RowLocks::clear_locks`] for each version that it removes.
pub struct RowLocks {
    shards: Box<[Mutex<Shard>]>,
    /// The LSN of the last commit that released a row lock, by row hash and lock mode. A transaction that the lock
    /// would have blocked must see that commit, even if it is not durable yet.
    lock_release_lsns: Box<[[AtomicU64; RowLockMode::ALL.len()]]>,
    /// The number of [`TidGroup`]s (groups of row positions) that have locks, over all shards. While it is zero,
    /// checking a row for locks costs only one memory load.
    tid_group_count: AtomicUsize,
}

/// The transaction and backend that hold a lock, and its mode.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RowLockOwner {
    xid: Xid,
    backend: BackendId,
    mode: RowLockMode,
}

/// The rows that one transaction has locked in one mode within one [`TidGroup`] (a fixed group of row positions).
struct TidGroupLockHolder {
    owner: RowLockOwner,
    rows: Bitmap,
}

/// Iterates over the owners of the locks on one row version.
struct RowLockOwnerIter<'a> {
    holders: std::slice::Iter<'a, TidGroupLockHolder>,
    position: TidGroupBitPosition,
}

impl Iterator for RowLockOwnerIter<'_> {
    type Item = RowLockOwner;

    #[inline]
    fn next(&mut self) -> Option<RowLockOwner> {
        self.holders.find(|holder| holder.rows.contains(self.position)).map(|holder| holder.owner)
    }
}

impl Default for RowLocks {
    fn default() -> Self {
        Self {
            shards: (0..SHARD_COUNT).map(|_| Mutex::default()).collect(),
            lock_release_lsns: (0..RELEASE_LSN_SLOT_COUNT).map(|_| Default::default()).collect(),
            tid_group_count: AtomicUsize::new(0),
        }
    }
}

impl RowLocks {
    /// Locks a row version for `txn`, whose ID is `xid`. If other running transactions hold conflicting locks, locks
    /// nothing and returns their IDs. The caller must hold at least a shared latch on the row's page.
    pub fn try_lock(&self, txn: &Txn, xid: Xid, key: RowKey, mode: RowLockMode) -> Vec<Xid> {
        let inner = &txn.manager().inner;
        let own = RowLockOwner { xid, backend: txn.backend().id(), mode };
        let (tid_group, place) = TidGroup::containing_row(key);
        let mut shard = self.lock_shard(tid_group);
        let holders = shard.entry(tid_group).or_default();
        let (mut in_the_way, mut is_covered, mut own_rows) = (Vec::new(), false, None);
        for TidGroupLockHolder { owner, rows } in holders.iter_mut() {
            if !rows.contains(place) {
                if *owner == own {
                    own_rows = Some(rows);
                }
            } else if owner.backend == own.backend {
                is_covered |= owner.mode >= mode;
            } else if owner.mode.conflicts_with(mode) && self.is_owner_running(inner, key, *owner) {
                in_the_way.push(owner.xid);
            }
        }
        if !in_the_way.is_empty() {
            return in_the_way;
        }
        match own_rows {
            _ if is_covered => (),
            Some(rows) => rows.insert(place),
            None => {
                self.push_holder(holders, own, Bitmap::with_single_row(place));
                drop(shard);
                txn.backend().row_locks.lock().add(xid, tid_group);
            }
        }
        self.add_lock_release_dependency(txn, key, mode);
        in_the_way
    }

    /// Returns the other running transactions that have locked the row version in a conflicting mode. The caller must
    /// hold an exclusive latch on the row's page.
    pub fn conflicting_lockers(&self, txn: &Txn, key: RowKey, mode: RowLockMode) -> Vec<Xid> {
        let (inner, own) = (&txn.manager().inner, txn.backend().id());
        let blocks = |owner: &RowLockOwner| {
            owner.backend != own
                && owner.mode.conflicts_with(mode)
                && self.is_owner_running(inner, key, *owner)
        };
        let in_the_way =
            self.with_owners(key, |owners| owners.filter(blocks).map(|owner| owner.xid).collect());
        // This must come last, because a commit is recorded before its lock is removed.
        self.add_lock_release_dependency(txn, key, mode);
        in_the_way
    }

    /// Returns the strongest lock mode that `txn` holds on a row version.
    pub fn strongest_mode_held_by(&self, txn: &Txn, key: RowKey) -> Option<RowLockMode> {
        let own = txn.backend().id();
        self.with_owners(key, |owners| {
            owners.filter(|owner| owner.backend == own).map(|owner| owner.mode).max()
        })
    }

    /// Returns one of the transactions that have locked a row version, usually the latest.
    pub fn last_holder(&self, key: RowKey) -> Option<Xid> {
        self.with_owners(key, |owners| owners.last().map(|owner| owner.xid))
    }

    /// Returns the locks on a row version. Their transactions may have ended.
    pub fn holders(&self, key: RowKey) -> Vec<(Xid, RowLockMode)> {
        self.with_owners(key, |owners| owners.map(|owner| (owner.xid, owner.mode)).collect())
    }

    /// Copies other transactions' locks from a row version to the version with which `txn` has replaced it. The caller
    /// must hold exclusive latches on both pages.
    pub fn copy_locks_to_new_version(&self, txn: &Txn, from: RowKey, to: RowKey) {
        let (inner, own) = (&txn.manager().inner, txn.backend().id());
        loop {
            let others: Vec<RowLockOwner> =
                self.with_owners(from, |owners| owners.filter(|owner| owner.backend != own).collect());
            if others.is_empty() || others.into_iter().all(|owner| self.copy_lock(inner, owner, from, to)) {
                break;
            }
        }
        // The update did not conflict with FOR KEY SHARE, so it does not depend on a commit that has just released such
        // a lock. A deletion of the new version must.
        let mode = RowLockMode::KeyShare;
        let released = Lsn::new(self.release_lsns_for(from)[mode as usize].load(Ordering::Acquire));
        if released > inner.space.pool().vdl() {
            self.record_release(to, mode, released);
        }
    }

    /// Clears all locks on row versions that are being removed from their page, so that the next row in the same slot
    /// does not inherit them. The caller must hold an exclusive latch on the page.
    pub fn clear_locks(&self, rows: impl Iterator<Item = RowKey>) {
        if self.is_empty() {
            return;
        }
        for (tid_group, place) in rows.map(TidGroup::containing_row) {
            // A holder without rows remains until its owner ends, because the owner's list refers to it.
            self.lock_shard(tid_group)
                .get_mut(&tid_group)
                .into_iter()
                .flatten()
                .for_each(|holder| holder.rows.remove(place));
        }
    }

    /// Whether no transaction has a row lock.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.tid_group_count.load(Ordering::Acquire) == 0
    }

    /// Returns the memory used by the bitmaps and their hash tables.
    pub fn memory_bytes(&self) -> usize {
        let of_shard = |shard: &Shard| {
            let holders: usize = shard.values().map(Vec::capacity).sum();
            shard.capacity() * size_of::<(TidGroup, Vec<TidGroupLockHolder>)>()
                + holders * size_of::<TidGroupLockHolder>()
        };
        self.shards.iter().map(|shard| of_shard(&shard.lock())).sum()
    }

    /// Calls `read` with the owners of the locks on a row version, under the shard's mutex. Returns the default value
    /// if there are no locks.
    #[inline]
    fn with_owners<T: Default>(&self, key: RowKey, read: impl FnOnce(RowLockOwnerIter<'_>) -> T) -> T {
        if self.is_empty() {
            return T::default();
        }
        let (tid_group, position) = TidGroup::containing_row(key);
        let shard = self.lock_shard(tid_group);
        let Some(holders) = shard.get(&tid_group) else { return T::default() };
        read(RowLockOwnerIter { holders: holders.iter(), position })
    }

    #[inline]
    fn push_holder(&self, holders: &mut Vec<TidGroupLockHolder>, owner: RowLockOwner, rows: Bitmap) {
        if holders.is_empty() {
            // Most TID groups never get a second holder.
            *holders = Vec::with_capacity(1);
            self.tid_group_count.fetch_add(1, Ordering::AcqRel);
        }
        holders.push(TidGroupLockHolder { owner, rows });
    }

    /// Whether a row lock's transaction is still running. If it has committed, records its commit LSN in
    /// `lock_release_lsns`, as releasing the lock would.
    fn is_owner_running(&self, inner: &TxnManagerState, key: RowKey, owner: RowLockOwner) -> bool {
        match inner.commit_table.state(owner.xid) {
            Some(XidState::Running(_)) => return true,
            Some(XidState::Committed(lsn)) => self.record_release(key, owner.mode, lsn),
            // A transaction leaves the transaction table only once its outcome is durable.
            Some(XidState::Aborted) | None => (),
        }
        false
    }

    #[inline]
    fn record_release(&self, key: RowKey, mode: RowLockMode, commit: Lsn) {
        self.release_lsns_for(key)[mode as usize].fetch_max(commit.get(), Ordering::AcqRel);
    }

    /// Makes `txn` depend on the durability of the commits that released conflicting locks on the row.
    fn add_lock_release_dependency(&self, txn: &Txn, key: RowKey, mode: RowLockMode) {
        let mut last = 0;
        for (lsn, other) in self.release_lsns_for(key).iter().zip(&RowLockMode::ALL) {
            if other.conflicts_with(mode) {
                last = last.max(lsn.load(Ordering::Acquire));
            }
        }
        txn.backend().record_row_commit_dependency(Lsn::new(last));
    }

    #[inline]
    fn release_lsns_for(&self, key: RowKey) -> &[AtomicU64; RowLockMode::ALL.len()] {
        &self.lock_release_lsns[shard_hash(key) % RELEASE_LSN_SLOT_COUNT]
    }

    #[inline]
    fn lock_shard(&self, tid_group: TidGroup) -> MutexGuard<'_, Shard> {
        self.shards[shard_hash(tid_group) % SHARD_COUNT].lock()
    }
}

/// Returns the hash that selects a partition of the row lock table. It is the upper half of the full hash, because each
/// partition's own hash table uses the lower half.
#[inline]
fn shard_hash(value: impl Hash) -> usize {
    (BuildHasherDefault::<FxHasher>::default().hash_one(value) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use super::RowLockMode::{KeyShare, NoKeyUpdate, Share, Update};

    #[test]
    fn conflicts_are_the_documented_ones() {
        for (mode, row) in [(KeyShare, "   x"), (Share, "  xx"), (NoKeyUpdate, " xxx"), (Update, "xxxx")] {
            let others = [KeyShare, Share, NoKeyUpdate, Update];
            let found: String =
                others.map(|other| if mode.conflicts_with(other) { 'x' } else { ' ' }).iter().collect();
            assert_eq!(found, row, "{mode:?}");
        }
    }
}
