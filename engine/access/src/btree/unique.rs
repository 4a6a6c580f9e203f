//! Insertion into unique indexes.
//!
//! Before the entry is inserted, all leaves that can hold an equal key (usually one) are latched together and searched.
//! The liveness of rows with an equal key is checked with no latch held, because that may fetch pages or wait. The
//! search is then repeated until it finds no row that still needs checking. A row found dead need not be checked again,
//! since it stays dead until vacuum frees its TID.
//!
//! An update that keeps a row's key skips the unique check, and inserts its entry at once. That is why another
//! transaction's check repeats its search after finding a row dead: the row's next version may now have an entry.

use redoubt_buffer::{LatchHandle, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Lsn, PageId};
use redoubt_txn::{RowAction, Txn, Xid};
use rustc_hash::FxHashSet;

use crate::btree::cleanup::{MIN_DEAD_CANDIDATES, VacuumCycle};
use crate::btree::descend::{FoundNode, right_sibling};
use crate::btree::insert::{Entry, IndexInsertResult, LeafInsertResult};
use crate::btree::item::LeafItem;
use crate::btree::long_keys::{LongKey, equality_lookup_key};
use crate::btree::node::Node;
use crate::btree::{BTree, LeafHint, NewEntry};
use crate::cycle_detector::CycleDetector;
use crate::heap::{Heap, Liveness};
use crate::tuple::Tid;

/// When uniqueness is enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UniqueCheckMode {
    /// Uniqueness is enforced at the time of the insertion.
    Immediate,
    /// Uniqueness is enforced at the end of the statement or transaction (deferrable constraints). The entry is always
    /// inserted, and the result shows whether it must be rechecked with [`BTree::find_conflict`].
    Deferred,
}

/// A sequence of adjacent latched leaves that hold all entries with one key.
struct LatchedLeaves<'p> {
    mtr: Mtr<'p>,
    pages: Vec<LatchHandle>,
}

/// The index entries that have a given key, as found in a set of [`LatchedLeaves`].
#[derive(Default)]
struct EntriesWithKey {
    /// The TIDs of the entries, in ascending order.
    tids: Vec<Tid>,
    /// The slot after the last entry with the key, on the last of the latched leaves.
    end_slot: u16,
    /// The page ID and LSN of the leaf that was searched, if only one leaf can hold the key.
    single_leaf_id_and_lsn: Option<(PageId, Lsn)>,
}

/// The rows that one uniqueness check has found to be dead.
struct KnownDeadRows {
    tids: FxHashSet<Tid>,
    vacuum_cycle: VacuumCycle,
}

impl KnownDeadRows {
    fn new(tree: &BTree) -> Self {
        Self { tids: FxHashSet::default(), vacuum_cycle: tree.current_vacuum_cycle() }
    }

    /// Returns those of `tids` whose rows must still be checked for liveness, because they are neither known to be dead
    /// nor in `except`. Returns `None` if a vacuum pass has completed meanwhile: the TID of a dead row may have been
    /// reused, so the uniqueness check must start over.
    fn unchecked_tids(&mut self, tree: &BTree, tids: &[Tid], except: [Tid; 2]) -> Option<Vec<Tid>> {
        if self.vacuum_cycle != tree.current_vacuum_cycle() {
            *self = Self::new(tree);
            return None;
        }
        Some(
            tids.iter()
                .copied()
                .filter(|found| !except.contains(found) && !self.tids.contains(found))
                .collect(),
        )
    }
}

impl BTree {
    /// Inserts an entry unless another live row of `heap` has the same key. If such a row's liveness depends on an
    /// in-progress transaction, waits for that transaction to end.
    ///
    /// # Errors
    /// Same as [`BTree::insert`]; also a deadlock, `lock_timeout` or an interrupt while waiting.
    pub fn insert_unique(
        &self,
        txn: &Txn,
        heap: &Heap,
        key: &[u8],
        tid: Tid,
        payload: &[u8],
        unique: UniqueCheckMode,
    ) -> PgResult<IndexInsertResult> {
        self.insert_unique_with_hint(
            txn,
            heap,
            NewEntry::new(key, tid, payload),
            unique,
            &mut LeafHint::default(),
        )
    }

    /// Like [`BTree::insert_unique`], but uses `hint` to speed up a series of insertions.
    ///
    /// # Errors
    /// Same as [`BTree::insert_unique`].
    pub fn insert_unique_with_hint(
        &self,
        txn: &Txn,
        heap: &Heap,
        NewEntry { key, tid, payload, replaced_tid }: NewEntry<'_>,
        unique: UniqueCheckMode,
        hint: &mut LeafHint,
    ) -> PgResult<IndexInsertResult> {
        if let Some(long) = LongKey::new(key) {
            return self.insert_long_key_unique(txn, heap, long, tid, unique);
        }
        let entry = Entry::new(key, tid, payload)?;
        let mut judged = KnownDeadRows::new(self);
        let mut found = vec![self.find_with_hint(key, hint)?];
        let mut equal = EntriesWithKey::default();
        let mut may_be_duplicate = false;
        loop {
            let mut run = self.latch_leaves_for_key(key, &mut found, entry.mtr_bytes_needed())?;
            run.search(key, &mut equal)?;
            let is_last = run.pages.len() == 1 && equal.tids.last().is_none_or(|last| *last < tid);
            let Some(new) = judged.unchecked_tids(self, &equal.tids, [tid, replaced_tid]) else { continue };
            if new.is_empty() || may_be_duplicate {
                let (at, slot) =
                    if is_last { (0, equal.end_slot) } else { run.insert_position(entry.key_with_tid())? };
                match self.try_insert_at_slot(&mut run.mtr, run.pages[at], slot, &entry)? {
                    LeafInsertResult::Done => {
                        run.mtr.commit();
                        if judged.tids.len() >= MIN_DEAD_CANDIDATES {
                            let rows = judged.tids.into_iter().take(2 * MIN_DEAD_CANDIDATES).collect();
                            self.delete_dead_entries(heap, key, rows, judged.vacuum_cycle)?;
                        }
                        return Ok(if may_be_duplicate {
                            IndexInsertResult::PossibleDuplicate
                        } else {
                            IndexInsertResult::Done
                        });
                    }
                    LeafInsertResult::IncompleteSplit => {
                        drop(run);
                        self.finish_split(found[at].block)?;
                    }
                    LeafInsertResult::NeedsFreeBytes(bytes) => {
                        drop(run);
                        self.free_space_or_split(&found[at], Some(heap), entry.key_with_tid(), bytes)?;
                    }
                }
                continue;
            }
            drop(run);
            if unique == UniqueCheckMode::Deferred {
                may_be_duplicate = self.any_row_may_be_live(txn, heap, &new, &mut judged.tids)?;
            } else if let Some(other) = self.find_live_row(txn, heap, key, tid, &new, &mut judged)? {
                return Ok(IndexInsertResult::Conflict(other));
            }
        }
    }

    /// Returns a live row with this key, other than `except`. If such a row's liveness depends on an in-progress
    /// transaction, waits for that transaction to end.
    ///
    /// # Errors
    /// A deadlock, `lock_timeout` or an interrupt while waiting, or an error from the volume.
    pub fn find_conflict(&self, txn: &Txn, heap: &Heap, key: &[u8], except: Tid) -> PgResult<Option<Tid>> {
        let key = &*equality_lookup_key(key);
        let mut judged = KnownDeadRows::new(self);
        loop {
            let Some(new) = judged.unchecked_tids(self, &self.tids_for_key(key)?, [except; 2]) else {
                continue;
            };
            if new.is_empty() {
                return Ok(None);
            }
            if let Some(other) = self.find_live_row(txn, heap, key, except, &new, &mut judged)? {
                return Ok(Some(other));
            }
        }
    }

    /// Like [`BTree::find_conflict`], but does not wait. Returns the latest version of the first row with this key,
    /// other than `except`, that is or may be live. If the row's liveness depends on an in-progress transaction, also
    /// returns that transaction's ID.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn find_conflict_nowait(
        &self,
        txn: &Txn,
        heap: &Heap,
        key: &[u8],
        except: Tid,
    ) -> PgResult<Option<(Tid, Option<Xid>)>> {
        let key = &*equality_lookup_key(key);
        let cycle = self.current_vacuum_cycle();
        for tid in self.tids_for_key(key)? {
            match heap.row_liveness(txn, tid)? {
                _ if tid == except => {}
                Liveness::Dead => {}
                Liveness::Live(_) if !self.is_tid_still_same_row(key, tid, cycle)? => {
                    return self.find_conflict_nowait(txn, heap, key, except);
                }
                Liveness::Live(at) => return Ok(Some((at, None))),
                Liveness::InProgress(xid, at) => return Ok(Some((at, Some(xid)))),
            }
        }
        Ok(None)
    }

    /// Checks the liveness of `rows`, waiting if necessary. Returns the first live row, and adds dead rows to
    /// `known_dead`.
    fn find_live_row(
        &self,
        txn: &Txn,
        heap: &Heap,
        key: &[u8],
        inserted_tid: Tid,
        rows: &[Tid],
        known_dead: &mut KnownDeadRows,
    ) -> PgResult<Option<Tid>> {
        for &tid in rows {
            match heap.row_liveness(txn, tid)? {
                Liveness::Dead => drop(known_dead.tids.insert(tid)),
                Liveness::Live(at) if self.is_tid_still_same_row(key, tid, known_dead.vacuum_cycle)? => {
                    return Ok(Some(at));
                }
                Liveness::Live(_) => return Ok(None),
                Liveness::InProgress(xid, _) => {
                    let action = RowAction::Insert { index_file_number: Some(self.rel_node().0) };
                    txn.with_awaited_row(heap.row_wait_info(inserted_tid, action), || txn.wait_for_xid(xid))?;
                    return Ok(None);
                }
            }
        }
        Ok(None)
    }

    /// Whether `tid` still refers to the same row as when it was read from an index entry. `cycle` is the number of
    /// vacuum passes completed at that time. Vacuum may have freed the TID for reuse since then (`btree/README.md`,
    /// rules 7 and 8).
    fn is_tid_still_same_row(&self, key: &[u8], tid: Tid, cycle: VacuumCycle) -> PgResult<bool> {
        Ok(self.current_vacuum_cycle() == cycle || self.tids_for_key(key)?.contains(&tid))
    }

    /// Whether any of `rows` is or may be live. Does not wait, and adds dead rows to `dead`.
    fn any_row_may_be_live(
        &self,
        txn: &Txn,
        heap: &Heap,
        rows: &[Tid],
        dead: &mut FxHashSet<Tid>,
    ) -> PgResult<bool> {
        for &tid in rows {
            if heap.row_liveness(txn, tid)? != Liveness::Dead {
                return Ok(true);
            }
            dead.insert(tid);
        }
        Ok(false)
    }

    /// Returns the TIDs of all entries with this key.
    pub(super) fn tids_for_key(&self, key: &[u8]) -> PgResult<Vec<Tid>> {
        let mut places = Vec::new();
        self.visit_items_with_prefix(key, |item| append_tids(item, &mut places))?;
        Ok(places)
    }

    /// Calls `visit` for each item whose key starts with `key`, while holding its leaf's latch.
    pub(super) fn visit_items_with_prefix(
        &self,
        key: &[u8],
        mut visit: impl FnMut(LeafItem<'_>),
    ) -> PgResult<()> {
        let mut steps = CycleDetector::default();
        let mut found = self.find_node(key, 0)?;
        loop {
            let page = found.pin.read();
            let node = Node::new(&page)?;
            if !node.is_left_of_key(key) {
                items_with_prefix(node, key).for_each(&mut visit);
                if !key_may_continue_right(node, key) {
                    return Ok(());
                }
            }
            let right = right_sibling(node, &page)?;
            drop(page);
            found = self.step_right(right, &mut steps)?;
        }
    }

    /// Latches all leaves that can hold entries with this key. `found` holds the leaves that the previous attempt
    /// found, and is updated if the key's leaves have changed since.
    fn latch_leaves_for_key(
        &self,
        key: &[u8],
        found: &mut Vec<FoundNode>,
        mtr_bytes: usize,
    ) -> PgResult<LatchedLeaves<'_>> {
        self.pool().throttle()?;
        let mut steps = CycleDetector::default();
        loop {
            let mut mtr = self.pool().begin_mtr(1, mtr_bytes)?;
            let pages: Vec<LatchHandle> = found.iter().map(|leaf| mtr.latch(&leaf.pin)).collect();
            if leaves_exactly_cover_key(&mtr, found, &pages, key)? {
                return Ok(LatchedLeaves { mtr, pages });
            }
            // Count the attempts, because a corrupt link to a leaf outside the tree would make every one fail.
            steps.count_step(&self.main_fork, mtr.page(pages[0]))?;
            drop(mtr);
            *found = self.find_leaves_for_key(key)?;
        }
    }

    /// Finds all leaves that can hold entries with this key, without leaving them latched.
    fn find_leaves_for_key(&self, key: &[u8]) -> PgResult<Vec<FoundNode>> {
        let mut run = Vec::new();
        let mut steps = CycleDetector::default();
        let mut next = self.find_node(key, 0)?;
        loop {
            let (belongs, right) = {
                let page = next.pin.read();
                let node = Node::new(&page)?;
                let belongs = !node.is_left_of_key(key);
                if belongs && !key_may_continue_right(node, key) {
                    drop(page);
                    run.push(next);
                    return Ok(run);
                }
                (belongs, right_sibling(node, &page)?)
            };
            if belongs {
                run.push(next);
            }
            next = self.step_right(right, &mut steps)?;
        }
    }
}

/// Whether these leaves are consecutive siblings, and are exactly those that can hold entries with this key.
fn leaves_exactly_cover_key(
    mtr: &Mtr<'_>,
    found: &[FoundNode],
    pages: &[LatchHandle],
    key: &[u8],
) -> PgResult<bool> {
    for (at, &page) in pages.iter().enumerate() {
        let node = Node::new(mtr.page(page))?;
        let follows = match found.get(at + 1) {
            Some(next) => key_may_continue_right(node, key) && node.right_link() == next.block,
            None => !key_may_continue_right(node, key),
        };
        if node.is_left_of_key(key) || !follows {
            return Ok(false);
        }
    }
    Ok(true)
}

impl LatchedLeaves<'_> {
    /// Updates `equal` with the entries for `key`. A leaf that has not changed since the last search is not searched
    /// again.
    fn search(&self, key: &[u8], equal: &mut EntriesWithKey) -> PgResult<()> {
        let first = self.mtr.page(self.pages[0]);
        let leaf = (self.pages.len() == 1).then(|| (first.page_id(), first.lsn()));
        if leaf.is_some() && leaf == equal.single_leaf_id_and_lsn {
            return Ok(());
        }
        equal.tids.clear();
        for &page in &self.pages {
            let node = Node::new(self.mtr.page(page))?;
            equal.end_slot = node.lower_bound(key);
            for item in node.leaf_items(equal.end_slot).take_while(|item| item.key.starts_with(key)) {
                append_tids(item, &mut equal.tids);
                equal.end_slot += 1;
            }
        }
        equal.single_leaf_id_and_lsn = leaf;
        Ok(())
    }

    /// Returns the index of the leaf that an entry belongs on, and its slot on that leaf.
    fn insert_position(&self, full_key: &[u8]) -> PgResult<(usize, u16)> {
        for (at, &page) in self.pages.iter().enumerate() {
            let node = Node::new(self.mtr.page(page))?;
            if !node.is_left_of_key(full_key) {
                return Ok((at, node.seek(full_key)));
            }
        }
        unreachable!("the last leaf of a run takes every place of its key")
    }
}

#[inline]
fn append_tids(item: LeafItem<'_>, tids: &mut Vec<Tid>) {
    if item.is_posting_list() { tids.extend(item.tids()) } else { tids.push(item.first_tid) }
}

/// Returns the items whose keys start with `key`. Keys are prefix-free, so a complete key matches only its own items.
fn items_with_prefix<'a>(node: Node<'a>, key: &[u8]) -> impl Iterator<Item = LeafItem<'a>> {
    node.leaf_items(node.lower_bound(key)).take_while(move |item| item.key.starts_with(key))
}

/// Whether entries with `key` may continue on the right sibling of `node`.
pub(super) fn key_may_continue_right(node: Node<'_>, key: &[u8]) -> bool {
    node.high_key().is_some_and(|high| high.starts_with(key))
}
