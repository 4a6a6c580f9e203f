//! Row locks (`SELECT FOR UPDATE` and its kin), as bitmaps in memory (`README.md`).
//!
//! A row that is being updated or deleted has no lock here: its page says so. Lockers check both under the page's shared
//! latch and updaters under its exclusive latch, so neither misses the other. Nothing here waits for a transaction: a
//! conflict is answered with the transactions to wait for.

mod owners;
mod tile;

use std::hash::{BuildHasher, BuildHasherDefault, Hash};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::RelNode;
use redoubt_page::Lsn;
use rustc_hash::{FxHashMap, FxHasher};

use crate::backend::BackendId;
use crate::manager::Inner;
use crate::table::XidState;
use crate::transaction::Txn;
use crate::xid::Xid;
pub(crate) use owners::OwnedTiles;
use tile::Place;
pub(crate) use tile::{Bitmap, Tile};

const SHARDS: usize = 64;
/// Rows that share a slot of [`RowLocks::released`] wait for each other's commits.
const RELEASE_SLOTS: usize = 4096;

/// The holders of each tile, oldest first. No list is empty.
type Shard = FxHashMap<Tile, Vec<Holder>>;

/// How a row is locked, weakest first. Each covers those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum RowLockMode {
    /// FOR KEY SHARE, and the foreign key's side of an insertion: the key stays.
    KeyShare,
    /// FOR SHARE: the row stays.
    Share,
    /// FOR NO KEY UPDATE, and an update that leaves the key alone.
    NoKeyUpdate,
    /// FOR UPDATE, deletion, and an update of the key.
    Update,
}

impl RowLockMode {
    pub(crate) const ALL: [Self; 4] = [Self::KeyShare, Self::Share, Self::NoKeyUpdate, Self::Update];

    /// The documentation's table "Conflicting Row-Level Locks".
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

/// A row version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RowKey {
    /// The table's storage.
    pub node: RelNode,
    /// The block.
    pub block: u32,
    /// The slot.
    pub slot: u16,
}

/// The row locks of one instance.
///
/// A lock names a slot. It always means the row version that was there when it was taken, because only existing versions
/// are locked and pruning calls [`RowLocks::forget`] for each one that it removes.
pub struct RowLocks {
    shards: Box<[Mutex<Shard>]>,
    /// By hash of the row: the last commit that has released a lock in each mode. It may not be durable yet, but a
    /// transaction that gets past such a lock must see it.
    released: Box<[[AtomicU64; RowLockMode::ALL.len()]]>,
    /// The number of tiles in all shards. While it is zero, a look-up costs one load.
    tiles: AtomicUsize,
}

/// Who holds a lock, and in which mode.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Owner {
    xid: Xid,
    backend: BackendId,
    mode: RowLockMode,
}

/// One owner's locks in one tile.
struct Holder {
    owner: Owner,
    rows: Bitmap,
}

/// The owners of the locks on one row version.
struct Owners<'a> {
    holders: std::slice::Iter<'a, Holder>,
    place: Place,
}

impl Iterator for Owners<'_> {
    type Item = Owner;

    #[inline]
    fn next(&mut self) -> Option<Owner> {
        self.holders.find(|holder| holder.rows.contains(self.place)).map(|holder| holder.owner)
    }
}

impl Default for RowLocks {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            released: (0..RELEASE_SLOTS).map(|_| Default::default()).collect(),
            tiles: AtomicUsize::new(0),
        }
    }
}

impl RowLocks {
    /// Locks a row version for `txn`, whose number is `xid`. If other running transactions have conflicting locks, it
    /// locks nothing and returns them. The caller has the row's page latched, at least shared.
    pub fn try_lock(&self, txn: &Txn, xid: Xid, key: RowKey, mode: RowLockMode) -> Vec<Xid> {
        let inner = &txn.manager().inner;
        let own = Owner { xid, backend: txn.backend().id(), mode };
        let (tile, place) = Tile::of(key);
        let mut shard = self.shard(tile);
        let holders = shard.entry(tile).or_default();
        let (mut in_the_way, mut is_covered, mut own_rows) = (Vec::new(), false, None);
        for Holder { owner, rows } in holders.iter_mut() {
            if !rows.contains(place) {
                if *owner == own {
                    own_rows = Some(rows);
                }
            } else if owner.backend == own.backend {
                is_covered |= owner.mode >= mode;
            } else if owner.mode.conflicts_with(mode) && self.is_held(inner, key, *owner) {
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
                self.push_holder(holders, own, Bitmap::of(place));
                drop(shard);
                txn.backend().row_locks.lock().add(xid, tile);
            }
        }
        self.depend_on_releases(txn, key, mode);
        in_the_way
    }

    /// The other running transactions that have the row version locked in a conflicting mode. The caller has the row's
    /// page latched exclusively.
    pub fn in_the_way(&self, txn: &Txn, key: RowKey, mode: RowLockMode) -> Vec<Xid> {
        let (inner, own) = (&txn.manager().inner, txn.backend().id());
        let blocks = |owner: &Owner| {
            owner.backend != own && owner.mode.conflicts_with(mode) && self.is_held(inner, key, *owner)
        };
        let in_the_way =
            self.with_owners(key, |owners| owners.filter(blocks).map(|owner| owner.xid).collect());
        // This comes last, because a commit is noted before its lock is removed.
        self.depend_on_releases(txn, key, mode);
        in_the_way
    }

    /// The strongest lock that `txn` has on a row version.
    pub fn held_by(&self, txn: &Txn, key: RowKey) -> Option<RowLockMode> {
        let own = txn.backend().id();
        self.with_owners(key, |owners| {
            owners.filter(|owner| owner.backend == own).map(|owner| owner.mode).max()
        })
    }

    /// One of the transactions that have a row version locked, usually the latest.
    pub fn last_holder(&self, key: RowKey) -> Option<Xid> {
        self.with_owners(key, |owners| owners.last().map(|owner| owner.xid))
    }

    /// The locks on a row version. Their transactions may have ended.
    pub fn holders(&self, key: RowKey) -> Vec<(Xid, RowLockMode)> {
        self.with_owners(key, |owners| owners.map(|owner| (owner.xid, owner.mode)).collect())
    }

    /// Copies the locks of other transactions to the version with which `txn` has replaced a row version. The caller has
    /// both pages latched exclusively.
    pub fn carry_over(&self, txn: &Txn, from: RowKey, to: RowKey) {
        let (inner, own) = (&txn.manager().inner, txn.backend().id());
        loop {
            let others: Vec<Owner> =
                self.with_owners(from, |owners| owners.filter(|owner| owner.backend != own).collect());
            if others.is_empty() || others.into_iter().all(|owner| self.copy_lock(inner, owner, from, to)) {
                break;
            }
        }
        // The update did not conflict with FOR KEY SHARE, so it does not depend on a commit that has just released such a
        // lock. A deletion of the new version must.
        let mode = RowLockMode::KeyShare;
        let released = Lsn::new(self.releases(from)[mode as usize].load(Ordering::Acquire));
        if released > inner.space.pool().vdl() {
            self.note_release(to, mode, released);
        }
    }

    /// Drops all locks on row versions that are being removed from their page, so that none passes to the next row in the
    /// same slot. The caller has the page latched exclusively.
    pub fn forget(&self, rows: impl Iterator<Item = RowKey>) {
        if self.is_empty() {
            return;
        }
        for (tile, place) in rows.map(Tile::of) {
            // A holder without rows stays until its owner ends, because the owner lists it.
            self.shard(tile)
                .get_mut(&tile)
                .into_iter()
                .flatten()
                .for_each(|holder| holder.rows.remove(place));
        }
    }

    /// Whether no transaction has a row lock.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.tiles.load(Ordering::Acquire) == 0
    }

    /// The memory of the bitmaps and of the tables that find them.
    pub fn bytes(&self) -> usize {
        let of_shard = |shard: &Shard| {
            let holders: usize = shard.values().map(Vec::capacity).sum();
            shard.capacity() * size_of::<(Tile, Vec<Holder>)>() + holders * size_of::<Holder>()
        };
        self.shards.iter().map(|shard| of_shard(&shard.lock())).sum()
    }

    /// Passes the owners of the locks on a row version to `read`, under the shard's mutex. Without locks, the result is the
    /// default.
    #[inline]
    fn with_owners<T: Default>(&self, key: RowKey, read: impl FnOnce(Owners<'_>) -> T) -> T {
        if self.is_empty() {
            return T::default();
        }
        let (tile, place) = Tile::of(key);
        let shard = self.shard(tile);
        let Some(holders) = shard.get(&tile) else { return T::default() };
        read(Owners { holders: holders.iter(), place })
    }

    #[inline]
    fn push_holder(&self, holders: &mut Vec<Holder>, owner: Owner, rows: Bitmap) {
        if holders.is_empty() {
            // Most tiles never get a second holder.
            *holders = Vec::with_capacity(1);
            self.tiles.fetch_add(1, Ordering::AcqRel);
        }
        holders.push(Holder { owner, rows });
    }

    /// Whether a lock's transaction is still running. If it has committed, that is noted as by a release.
    fn is_held(&self, inner: &Inner, key: RowKey, owner: Owner) -> bool {
        match inner.table.state(owner.xid) {
            Some(XidState::Running(_)) => return true,
            Some(XidState::Committed(lsn)) => self.note_release(key, owner.mode, lsn),
            // A transaction leaves the table of transactions only when it is durable.
            Some(XidState::Aborted) | None => (),
        }
        false
    }

    #[inline]
    fn note_release(&self, key: RowKey, mode: RowLockMode, commit: Lsn) {
        self.releases(key)[mode as usize].fetch_max(commit.get(), Ordering::AcqRel);
    }

    /// Makes a transaction that has got past the locks on a row see the commits that released them.
    fn depend_on_releases(&self, txn: &Txn, key: RowKey, mode: RowLockMode) {
        let mut last = 0;
        for (lsn, other) in self.releases(key).iter().zip(&RowLockMode::ALL) {
            if other.conflicts_with(mode) {
                last = last.max(lsn.load(Ordering::Acquire));
            }
        }
        txn.backend().meet(Lsn::new(last));
    }

    #[inline]
    fn releases(&self, key: RowKey) -> &[AtomicU64; RowLockMode::ALL.len()] {
        &self.released[hash(key) % RELEASE_SLOTS]
    }

    #[inline]
    fn shard(&self, tile: Tile) -> MutexGuard<'_, Shard> {
        self.shards[hash(tile) % SHARDS].lock()
    }
}

/// The upper half of a hash, since the shards' tables choose their buckets by the lower half.
#[inline]
fn hash(value: impl Hash) -> usize {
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
