//! Tracks the heavyweight locks that one backend holds.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::locks::{LockMode, LockModeSet, LockScope, LockTag};

/// The locks of one backend, and the order in which its transaction acquired them.
#[derive(Default)]
pub(crate) struct HeldLocks {
    by_tag: FxHashMap<LockTag, HeldModes>,
    /// Each transaction-scoped lock, listed once with the depth of its (sub)transaction. Deeper ones come last.
    transaction_locks: Vec<(u32, LockTag, LockMode)>,
}

#[derive(Default)]
struct HeldModes {
    /// The modes held until the end of a (sub)transaction.
    transaction_modes: LockModeSet,
    /// The number of session-level acquisitions of each mode.
    session_counts: [u32; 9],
    /// The lock modes that are held at least once at session level.
    session_modes: LockModeSet,
    /// The modes that are recorded in the shared lock table. The other modes are held on the fast path, which only this
    /// backend records.
    shared_table_modes: LockModeSet,
}

impl HeldModes {
    fn modes(&self) -> LockModeSet {
        self.transaction_modes.union(self.session_modes)
    }

    /// Records that `mode` is held with the given scope. If this is the transaction's first hold of that mode, returns
    /// the subtransaction depth, for the caller to record in `transaction_locks`.
    fn add(&mut self, mode: LockMode, scope: LockScope) -> Option<u32> {
        let LockScope::Transaction { depth } = scope else {
            self.session_counts[mode as usize] += 1;
            self.session_modes = self.session_modes.union(LockModeSet::single(mode));
            return None;
        };
        let is_new = !self.transaction_modes.contains(mode);
        self.transaction_modes = self.transaction_modes.union(LockModeSet::single(mode));
        is_new.then_some(depth)
    }
}

/// The result of releasing a lock in the backend's own records, which determines whether the shared lock table must be
/// updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalReleaseResult {
    /// The backend still holds the lock, so the shared lock table is unchanged.
    StillHeld,
    /// The lock was held on the fast path, so the shared lock table is unchanged.
    ReleasedOnFastPath,
    /// The lock must be removed from the shared table.
    MustRemoveFromSharedTable,
}

impl HeldLocks {
    /// If `mode` is already held on `tag`, records that it is also held with the given scope, and returns true.
    /// Otherwise returns false.
    pub(super) fn acquire_if_already_held(&mut self, tag: LockTag, mode: LockMode, scope: LockScope) -> bool {
        let Some(held) = self.by_tag.get_mut(&tag) else { return false };
        if !held.modes().contains(mode) {
            return false;
        }
        if let Some(depth) = held.add(mode, scope) {
            self.transaction_locks.push((depth, tag, mode));
        }
        true
    }

    /// Records a newly acquired lock.
    pub(super) fn record_acquired(
        &mut self,
        tag: LockTag,
        mode: LockMode,
        scope: LockScope,
        is_in_shared_table: bool,
    ) {
        let held = self.by_tag.entry(tag).or_default();
        if is_in_shared_table {
            held.shared_table_modes = held.shared_table_modes.union(LockModeSet::single(mode));
        }
        if let Some(depth) = held.add(mode, scope) {
            self.transaction_locks.push((depth, tag, mode));
        }
    }

    /// Releases all locks at once if they are all transaction-scoped and on the fast path. Returns whether it did so.
    pub(super) fn release_if_all_fast_path(&mut self) -> bool {
        /// The maximum ratio of the hash table's capacity to the number of entries used. A larger table is shrunk,
        /// because clearing it takes time proportional to its capacity.
        const MAX_CAPACITY_TO_LEN_RATIO: usize = 32;
        let used = self.by_tag.len();
        let is_fast =
            self.by_tag.values().all(|held| held.shared_table_modes.union(held.session_modes).is_empty());
        if is_fast && used > 0 {
            self.by_tag.clear();
            self.transaction_locks.clear();
            if self.by_tag.capacity() > MAX_CAPACITY_TO_LEN_RATIO * used {
                self.by_tag.shrink_to(used);
            }
        }
        is_fast
    }

    /// Records that the fast-path locks on `tag` have moved to the shared lock table, and returns their modes.
    pub(super) fn move_fast_path_locks_to_shared_table(&mut self, tag: LockTag) -> LockModeSet {
        let Some(held) = self.by_tag.get_mut(&tag) else { return LockModeSet::default() };
        let moved = held.modes().intersection(LockModeSet::WEAK_MODES).without(held.shared_table_modes);
        held.shared_table_modes = held.shared_table_modes.union(moved);
        moved
    }

    /// Releases the most recent lock that is held by a (sub)transaction deeper than `depth`, and returns it.
    pub(super) fn release_last_deeper_than(
        &mut self,
        depth: u32,
    ) -> Option<(LockTag, LockMode, LocalReleaseResult)> {
        let &(at, tag, mode) = self.transaction_locks.last()?;
        if at <= depth {
            return None;
        }
        self.transaction_locks.pop();
        let held = self.by_tag.get_mut(&tag).expect("what is in the log is held");
        held.transaction_modes = held.transaction_modes.without(LockModeSet::single(mode));
        Some((tag, mode, self.finish_release(tag, mode)))
    }

    /// Releases one session-level acquisition. Returns `None` if the session does not hold the lock.
    pub(super) fn release_session_level_lock(
        &mut self,
        tag: LockTag,
        mode: LockMode,
    ) -> Option<LocalReleaseResult> {
        let held = self.by_tag.get_mut(&tag)?;
        let count = &mut held.session_counts[mode as usize];
        *count = count.checked_sub(1)?;
        if *count == 0 {
            held.session_modes = held.session_modes.without(LockModeSet::single(mode));
        }
        Some(self.finish_release(tag, mode))
    }

    /// Releases one mode before the end of its transaction. The search starts with the most recently acquired lock.
    pub(super) fn release_early(&mut self, tag: LockTag, mode: LockMode) -> Option<LocalReleaseResult> {
        let place = self.transaction_locks.iter().rposition(|&(_, t, m)| t == tag && m == mode)?;
        self.transaction_locks.remove(place);
        let held = self.by_tag.get_mut(&tag).expect("what is in the log is held");
        held.transaction_modes = held.transaction_modes.without(LockModeSet::single(mode));
        Some(self.finish_release(tag, mode))
    }

    /// Returns all session-level locks, with their counts.
    pub(crate) fn session_locks(&self) -> Vec<(LockTag, LockMode, u32)> {
        let all = self.by_tag.iter().flat_map(|(&tag, held)| {
            LockMode::ALL.into_iter().map(move |mode| (tag, mode, held.session_counts[mode as usize]))
        });
        all.filter(|&(_, _, count)| count > 0).collect()
    }

    /// Returns the locks that the transaction holds, or `None` if one of the same objects is also locked at session
    /// level.
    pub(crate) fn locks_transferable_to_prepared(&self) -> Option<Vec<(LockTag, LockMode)>> {
        let is_free = |tag: &LockTag| self.by_tag[tag].session_counts.iter().all(|count| *count == 0);
        self.transaction_locks.iter().map(|(_, tag, mode)| is_free(tag).then_some((*tag, *mode))).collect()
    }

    /// Reassigns the locks of a committed subtransaction to its parent at `depth`.
    pub(super) fn reassign_to_parent(&mut self, depth: u32) {
        let deeper = self.transaction_locks.iter_mut().rev().take_while(|(at, _, _)| *at > depth);
        deeper.for_each(|(at, _, _)| *at = depth);
    }

    /// Returns the locks that are on the fast path.
    pub(super) fn fast_path_locks(&self) -> Vec<(LockTag, LockMode)> {
        let fast = |held: &HeldModes| held.modes().without(held.shared_table_modes);
        self.by_tag.iter().flat_map(|(&tag, held)| fast(held).iter().map(move |mode| (tag, mode))).collect()
    }

    pub(super) fn has_fast_path_locks(&self) -> bool {
        self.by_tag.values().any(|held| !held.modes().without(held.shared_table_modes).is_empty())
    }

    /// Returns the relations and other objects that are locked in ACCESS EXCLUSIVE mode.
    pub(crate) fn access_exclusive_tags(&self) -> impl Iterator<Item = LockTag> {
        let held = self.by_tag.iter().filter(|(_, held)| held.modes().contains(LockMode::AccessExclusive));
        held.map(|(tag, _)| *tag)
            .filter(|tag| matches!(tag, LockTag::Relation { .. } | LockTag::Object { .. }))
    }

    pub(crate) fn has_relation_lock(&self) -> bool {
        self.by_tag.keys().any(|tag| matches!(tag, LockTag::Relation { .. }))
    }

    /// Returns one of `tags` that is locked in any mode.
    pub(super) fn any_held_among(&self, tags: &FxHashSet<LockTag>) -> Option<LockTag> {
        self.by_tag.keys().copied().find(|tag| tags.contains(tag))
    }

    /// Whether a mode that conflicts with `mode` is held on `tag`.
    pub(super) fn holds_conflicting_mode(&self, tag: LockTag, mode: LockMode) -> bool {
        self.by_tag.get(&tag).is_some_and(|held| held.modes().iter().any(|own| own.conflicts_with(mode)))
    }

    /// Returns the strongest mode held on `tag`, if any.
    pub(super) fn strongest_mode(&self, tag: LockTag) -> Option<LockMode> {
        let highest_bit = self.by_tag.get(&tag)?.modes().0.checked_ilog2()?;
        Some(LockMode::ALL[highest_bit as usize - 1])
    }

    /// Completes the release of one lock mode in this backend's own records, and removes the lock's entry if no mode is
    /// held any more. Returns whether the shared lock table must be updated.
    fn finish_release(&mut self, tag: LockTag, mode: LockMode) -> LocalReleaseResult {
        let held = self.by_tag.get_mut(&tag).expect("the caller has just changed it");
        if held.modes().contains(mode) {
            return LocalReleaseResult::StillHeld;
        }
        let was_shared = held.shared_table_modes.contains(mode);
        held.shared_table_modes = held.shared_table_modes.without(LockModeSet::single(mode));
        if held.modes().is_empty() {
            self.by_tag.remove(&tag);
        }
        if was_shared {
            LocalReleaseResult::MustRemoveFromSharedTable
        } else {
            LocalReleaseResult::ReleasedOnFastPath
        }
    }
}
