//! Each backend's list of its row locks, and the operations that transfer or release them.
//!
//! A subtransaction's ID is higher than its parent's. So the locks of a subtransaction and its descendants are those
//! whose transaction ID is at least the subtransaction's, and they are at the end of the list.

use std::collections::hash_map::Entry;
use std::sync::atomic::Ordering;

use redoubt_interrupts::memory;

use super::{Bitmap, RowKey, RowLockMode, RowLockOwner, RowLocks, TidGroup, TidGroupLockHolder};
use crate::backend::Backend;
use crate::manager::TxnManagerState;
use crate::table::XidState;
use crate::xid::Xid;

/// A backend's list of row locks keeps space for this many transaction IDs allocated between transactions.
const RETAINED_XID_CAPACITY: usize = 16;
/// The capacity above which a shard of the row lock table is shrunk when it is mostly empty.
const SHARD_SHRINK_THRESHOLD: usize = 64;

/// The [`TidGroup`]s (groups of row positions) in which a backend has row locks, grouped by ascending transaction ID. A
/// TID group is listed once for each transaction ID and lock mode that the backend holds in it.
#[derive(Default)]
pub(crate) struct BackendTidGroups(Vec<(Xid, Vec<TidGroup>)>);

impl BackendTidGroups {
    #[inline]
    pub(super) fn add(&mut self, xid: Xid, tid_group: TidGroup) {
        match self.0.binary_search_by_key(&xid, |(xid, _)| *xid) {
            Ok(at) => self.0[at].1.push(tid_group),
            Err(at) => self.0.insert(at, (xid, vec![tid_group])),
        }
    }

    /// Removes and returns the list's last entry if its transaction ID is at least `first`. That entry has the highest
    /// ID in the list, and the TID groups (groups of row positions) in which that ID has row locks.
    #[inline]
    fn pop_if_xid_at_least(&mut self, first: Xid) -> Option<(Xid, Vec<TidGroup>)> {
        let last = self.0.pop_if(|(xid, _)| *xid >= first)?;
        if self.0.is_empty() {
            self.0.shrink_to(RETAINED_XID_CAPACITY);
        }
        Some(last)
    }
}

impl RowLocks {
    /// Releases the row locks that a backend holds under transaction ID `first` or any higher ID. The transaction table
    /// must already record that these transactions have ended.
    pub(crate) fn release_locks_from_xid_onward(
        &self,
        backend: &Backend,
        first: Xid,
        inner: &TxnManagerState,
    ) {
        loop {
            let Some((xid, tid_groups)) = backend.row_locks.lock().pop_if_xid_at_least(first) else { return };
            let state = inner.commit_table.state(xid);
            for tid_group in tid_groups {
                self.release_in_tid_group(tid_group, xid, state);
            }
        }
    }

    /// Removes one of the lock bitmaps that `xid` has in a [`TidGroup`] (a fixed group of row positions). There is one
    /// bitmap per lock mode.
    fn release_in_tid_group(&self, tid_group: TidGroup, xid: Xid, state: Option<XidState>) {
        let mut shard = self.lock_shard(tid_group);
        let Entry::Occupied(mut entry) = shard.entry(tid_group) else {
            unreachable!("a listed tile is locked")
        };
        let holders = entry.get_mut();
        let at = holders.iter().rposition(|holder| holder.owner.xid == xid);
        let holder = holders.remove(at.expect("a tile is listed once for each holder"));
        if let Some(XidState::Committed(lsn)) = state {
            tid_group.for_each_row(&holder.rows, |key| self.record_release(key, holder.owner.mode, lsn));
        }
        if holders.is_empty() {
            entry.remove();
            self.tid_group_count.fetch_sub(1, Ordering::AcqRel);
            let len = shard.len();
            if shard.capacity() > SHARD_SHRINK_THRESHOLD && shard.capacity() / 8 > len {
                shard.shrink_to(2 * len);
            }
        }
    }

    /// Reassigns the row locks held by the committed subtransactions of `parent` to `parent` itself, so that they are
    /// stored in the same bitmaps as its own.
    pub(crate) fn merge_into_parent(&self, backend: &Backend, parent: Xid) {
        let mut owned = backend.row_locks.lock();
        while let Some((xid, tid_groups)) = owned.pop_if_xid_at_least(Xid::new(parent.get() + 1)) {
            for tid_group in tid_groups {
                let mut shard = self.lock_shard(tid_group);
                let holders = shard.get_mut(&tid_group).expect("a listed tile is locked");
                let at = holders.iter().rposition(|holder| holder.owner.xid == xid);
                let at = at.expect("a tile is listed once for each holder");
                let (owner, rows) = (RowLockOwner { xid: parent, ..holders[at].owner }, holders[at].rows);
                if let Some(merged) = holders.iter_mut().find(|holder| holder.owner == owner) {
                    merged.rows.insert_all(&rows);
                    holders.remove(at);
                } else {
                    holders[at].owner = owner;
                    owned.add(parent, tid_group);
                }
            }
        }
    }

    /// Moves a session's locks to its prepared transaction. Their memory is no longer charged to the session.
    pub(crate) fn transfer(&self, from: &Backend, to: &Backend) {
        let (mut owned, mut adopted) = (from.row_locks.lock(), to.row_locks.lock());
        for &tid_group in owned.0.iter().flat_map(|(_, tid_groups)| tid_groups) {
            let mut shard = self.lock_shard(tid_group);
            let holders = shard.get_mut(&tid_group).into_iter().flatten();
            holders
                .filter(|holder| holder.owner.backend == from.id())
                .for_each(|holder| holder.owner.backend = to.id());
        }
        let bytes = |tid_groups: &Vec<TidGroup>| {
            tid_groups.len() * size_of::<TidGroupLockHolder>() + tid_groups.capacity() * size_of::<TidGroup>()
        };
        memory::adjust_session_memory_charge(
            -(owned.0.iter().map(|(_, tid_groups)| bytes(tid_groups)).sum::<usize>() as i64),
        );
        memory::without_memory_accounting(|| adopted.0.append(&mut owned.0));
        owned.0.shrink_to(RETAINED_XID_CAPACITY);
    }

    /// Adds locks that are known not to conflict with any other.
    pub(crate) fn grant(
        &self,
        backend: &Backend,
        xid: Xid,
        tid_group: TidGroup,
        rows: &Bitmap,
        mode: RowLockMode,
    ) {
        let owner = RowLockOwner { xid, backend: backend.id(), mode };
        self.add_locks(&mut backend.row_locks.lock(), owner, tid_group, rows);
    }

    fn add_locks(
        &self,
        owned: &mut BackendTidGroups,
        owner: RowLockOwner,
        tid_group: TidGroup,
        rows: &Bitmap,
    ) {
        let mut shard = self.lock_shard(tid_group);
        let holders = shard.entry(tid_group).or_default();
        match holders.iter_mut().find(|holder| holder.owner == owner) {
            Some(holder) => holder.rows.insert_all(rows),
            None => {
                self.push_holder(holders, owner, *rows);
                owned.add(owner.xid, tid_group);
            }
        }
    }

    /// Copies another backend's lock from a row version to its successor. Returns false if, since the caller saw the
    /// lock, it has been released or has passed to another (sub)transaction or backend.
    pub(super) fn copy_lock(
        &self,
        inner: &TxnManagerState,
        owner: RowLockOwner,
        from: RowKey,
        to: RowKey,
    ) -> bool {
        let backend = inner.backends.find(owner.backend);
        // While its list is locked, the backend neither merges nor transfers its locks, nor begins to release them.
        let owned = backend.as_ref().map(|backend| backend.row_locks.lock());
        if !self.with_owners(from, |mut owners| owners.any(|other| other == owner)) {
            return false;
        }
        if self.is_owner_running(inner, from, owner)
            && let Some(mut owned) = owned
        {
            let (tid_group, place) = TidGroup::containing_row(to);
            // Do not charge the updater, which never frees this memory.
            memory::without_memory_accounting(|| {
                self.add_locks(&mut owned, owner, tid_group, &Bitmap::with_single_row(place))
            });
        }
        true
    }

    /// Returns the [`TidGroup`]s (groups of row positions) in which a backend has row locks, sorted by table and block.
    pub(crate) fn tid_groups_locked_by(&self, backend: &Backend) -> Vec<TidGroup> {
        let mut tid_groups: Vec<TidGroup> =
            backend.row_locks.lock().0.iter().flat_map(|(_, tid_groups)| tid_groups).copied().collect();
        tid_groups.sort_unstable_by_key(|tid_group| {
            let RowKey { node, block, slot } = tid_group.first_row();
            (node.0, block, slot)
        });
        tid_groups.dedup();
        tid_groups
    }

    /// Returns the rows within a [`TidGroup`] (a fixed group of row positions) that a backend has locked in the given
    /// mode.
    pub(crate) fn rows_locked_by(&self, backend: &Backend, tid_group: TidGroup, mode: RowLockMode) -> Bitmap {
        let mut rows = Bitmap::default();
        for holder in self.lock_shard(tid_group).get(&tid_group).into_iter().flatten() {
            if holder.owner.backend == backend.id() && holder.owner.mode == mode {
                rows.insert_all(&holder.rows);
            }
        }
        rows
    }
}
