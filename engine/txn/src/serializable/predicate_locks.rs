//! The predicate locks of one transaction, and their promotion to coarser ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use redoubt_buffer::RelNode;
use rustc_hash::FxHashMap;

use crate::rowlocks::RowKey;

/// The maximum size of the bounds or conditions that a predicate lock on an index stores. A search with larger ones
/// locks the whole index instead.
const MAX_SEARCH_CONDITION_BYTES: usize = 4096;
/// The slot number that represents a whole page. Row slots start at 1.
const WHOLE_PAGE_SLOT: u16 = 0;

/// Identifies a table, independently of its current storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct TableId {
    /// OID of the database.
    pub database: u32,
    /// OID of the table.
    pub relation: u32,
}

/// A predicate that returns whether a search would have found an index key.
pub type IndexKeyPredicate = Box<dyn Fn(&[u8]) -> bool + Send>;

/// The target of a read, which a predicate lock must cover.
pub enum ReadTarget<'a> {
    /// All rows of the table, including those inserted later.
    Table,
    /// The rows that are currently in a block.
    Page(RelNode, u32),
    /// A row version.
    Row(RowKey),
    /// A set of keys, present and future, in the index with this OID and relation file.
    Index(u32, RelNode, IndexKeySet<'a>),
}

/// A set of keys in an index.
pub enum IndexKeySet<'a> {
    /// All keys.
    All,
    /// The keys from the first bound (inclusive) to the second (exclusive), in byte order.
    Range(&'a [u8], Option<&'a [u8]>),
    /// The keys that pass a test. The number is the test's memory usage in bytes.
    Matching(IndexKeyPredicate, usize),
}

/// The target of a write, which is checked against predicate locks.
#[derive(Clone, Copy)]
pub enum PredicateCheckTarget<'a> {
    /// The write removed all rows of the table.
    Table,
    /// A row was added.
    NewRow,
    /// A row version was deleted or replaced.
    Row(RowKey),
    /// An entry with this key was added to an index.
    Key(RelNode, &'a [u8]),
}

/// The number of fine-grained predicate locks that a transaction may have before one coarser lock replaces them.
#[derive(Clone, Copy, Debug, Default)]
pub struct LockPromotionLimits {
    /// The limit on row locks for one page.
    pub max_per_page: usize,
    /// The maximum number of row and page locks on one table, or of locked searches on one index, before they are
    /// promoted to a coarser lock.
    pub max_locks_per_relation: usize,
}

/// How much of a table or index a predicate lock covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PredicateLockExtent {
    /// The whole relation.
    Relation,
    /// One block.
    Page(u32),
    /// One row, by block and slot.
    Tuple(u32, u16),
    /// A set of index keys.
    Range,
}

#[derive(Default)]
pub(super) struct PredicateLockSet {
    /// The locks for each table, by relation file. `None` means that the whole table is locked.
    tables: FxHashMap<TableId, Option<FxHashMap<RelNode, RelationLocks>>>,
}

/// The predicate locks on one relation file: rows and pages for a heap, keys for an index.
#[derive(Default)]
struct RelationLocks {
    index_oid: u32,
    tids: BTreeSet<(u32, u16)>,
    /// Non-overlapping key ranges, mapping each lower bound to its upper bound.
    ranges: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    key_predicates: Vec<IndexKeyPredicate>,
}

impl PredicateLockSet {
    pub(super) fn add(&mut self, table: TableId, read: ReadTarget<'_>, limits: LockPromotionLimits) {
        let entry = self.tables.entry(table).or_insert_with(|| Some(FxHashMap::default()));
        let Some(parts) = entry else { return };
        let place = match read {
            ReadTarget::Table => return *entry = None,
            ReadTarget::Index(oid, node, keys) => {
                return parts.entry(node).or_default().add_keys(oid, keys, limits);
            }
            ReadTarget::Page(node, block) => RowKey { node, block, slot: WHOLE_PAGE_SLOT },
            ReadTarget::Row(row) => row,
        };
        let part = parts.entry(place.node).or_default();
        part.add_row(place, limits);
        if part.tids.len() > limits.max_locks_per_relation {
            *entry = None;
        }
    }

    pub(super) fn covers(&self, table: TableId, write: PredicateCheckTarget<'_>) -> bool {
        let Some(entry) = self.tables.get(&table) else { return false };
        let Some(parts) = entry else { return true };
        match write {
            PredicateCheckTarget::Table => true,
            PredicateCheckTarget::NewRow => false,
            PredicateCheckTarget::Row(row) => parts.get(&row.node).is_some_and(|part| part.covers_row(row)),
            PredicateCheckTarget::Key(node, key) => parts.get(&node).is_some_and(|part| part.covers_key(key)),
        }
    }

    /// Replaces the predicate locks on `table` with one lock on the whole table, if any of them is on a relation file
    /// that is not in `current`.
    pub(super) fn promote_locks_on_old_files(&mut self, table: TableId, current: &[RelNode]) {
        if let Some(entry) = self.tables.get_mut(&table) {
            entry.take_if(|parts| parts.keys().any(|node| !current.contains(node)));
        }
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    /// Lists each lock with its table or index.
    pub(super) fn list(&self) -> Vec<(TableId, PredicateLockExtent)> {
        let mut list = Vec::new();
        for (&table, parts) in &self.tables {
            list.extend(parts.is_none().then_some((table, PredicateLockExtent::Relation)));
            for part in parts.iter().flat_map(FxHashMap::values) {
                list.extend(part.tids.iter().map(|&(block, slot)| match slot {
                    WHOLE_PAGE_SLOT => (table, PredicateLockExtent::Page(block)),
                    _ => (table, PredicateLockExtent::Tuple(block, slot)),
                }));
                let index = TableId { relation: part.index_oid, ..table };
                let extent = if part.covers_all_keys() {
                    PredicateLockExtent::Relation
                } else {
                    PredicateLockExtent::Range
                };
                list.extend(std::iter::repeat_n(
                    (index, extent),
                    part.ranges.len() + part.key_predicates.len(),
                ));
            }
        }
        list
    }
}

impl RelationLocks {
    fn covers_row(&self, row: RowKey) -> bool {
        [WHOLE_PAGE_SLOT, row.slot].iter().any(|&slot| self.tids.contains(&(row.block, slot)))
    }

    fn add_row(&mut self, row: RowKey, limits: LockPromotionLimits) {
        if self.covers_row(row) {
            return;
        }
        let page = (row.block, WHOLE_PAGE_SLOT)..=(row.block, u16::MAX);
        let is_page =
            row.slot == WHOLE_PAGE_SLOT || self.tids.range(page.clone()).count() >= limits.max_per_page;
        while is_page && let Some(&finer) = self.tids.range(page.clone()).next() {
            self.tids.remove(&finer);
        }
        self.tids.insert((row.block, if is_page { WHOLE_PAGE_SLOT } else { row.slot }));
    }

    fn covers_all_keys(&self) -> bool {
        self.ranges.first_key_value().is_some_and(|(low, high)| low.is_empty() && high.is_none())
    }

    fn covers_key(&self, key: &[u8]) -> bool {
        self.range_starting_at_or_before(Some(key))
            .is_some_and(|(_, high)| high.is_none_or(|high| key < high))
            || self.key_predicates.iter().any(|test| test(key))
    }

    /// Returns the last locked range that starts at or before `key`, or the last range of all if `key` is `None`.
    fn range_starting_at_or_before(&self, key: Option<&[u8]>) -> Option<(&[u8], Option<&[u8]>)> {
        let (low, high) =
            self.ranges.range::<[u8], _>((Unbounded, key.map_or(Unbounded, Included))).next_back()?;
        Some((low, high.as_deref()))
    }

    fn add_keys(&mut self, index: u32, keys: IndexKeySet<'_>, limits: LockPromotionLimits) {
        self.index_oid = index;
        match keys {
            _ if self.covers_all_keys() => return,
            IndexKeySet::Range(low, high)
                if low.len() + high.map_or(0, <[u8]>::len) <= MAX_SEARCH_CONDITION_BYTES =>
            {
                self.add_range(low.to_vec(), high.map(<[u8]>::to_vec));
            }
            IndexKeySet::Matching(test, ..=MAX_SEARCH_CONDITION_BYTES) => self.key_predicates.push(test),
            _ => self.add_range(Vec::new(), None),
        }
        if self.covers_all_keys()
            || self.ranges.len() + self.key_predicates.len() > limits.max_locks_per_relation
        {
            self.key_predicates.clear();
            self.add_range(Vec::new(), None);
        }
    }

    /// Adds a locked key range, merging it with the ranges that it overlaps or touches.
    fn add_range(&mut self, mut low: Vec<u8>, mut high: Option<Vec<u8>>) {
        while let Some((start, end)) = self.range_starting_at_or_before(high.as_deref())
            && end.is_none_or(|end| end >= &low[..])
        {
            let start = start.to_vec();
            high = high.zip(self.ranges.remove(&start).flatten()).map(|(high, end)| high.max(end));
            low = low.min(start);
        }
        self.ranges.insert(low, high);
    }
}
