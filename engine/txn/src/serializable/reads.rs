//! The predicate locks of one transaction, and their promotion to coarser ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use redoubt_buffer::RelNode;
use rustc_hash::FxHashMap;

use crate::rowlocks::RowKey;

/// A search with longer bounds or conditions locks its whole index, so that a lock's size has a limit.
const MAX_SEARCH_BYTES: usize = 4096;
/// Stands for all slots of a page; rows count from 1.
const WHOLE_PAGE: u16 = 0;

/// A table, whatever storage it has at the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct TableId {
    /// OID of the database.
    pub database: u32,
    /// OID of the table.
    pub relation: u32,
}

/// Says whether a search would have found an index key.
pub type KeyTest = Box<dyn Fn(&[u8]) -> bool + Send>;

/// What is read of a table.
pub enum Read<'a> {
    /// All rows, present and future.
    Table,
    /// The rows that are in a block now.
    Page(RelNode, u32),
    /// A row version.
    Row(RowKey),
    /// Keys, present and future, of the index with this OID and storage.
    Index(u32, RelNode, Keys<'a>),
}

/// Some keys of an index.
pub enum Keys<'a> {
    /// All of them.
    All,
    /// From the first bound to before the second, in the order of bytes.
    Range(&'a [u8], Option<&'a [u8]>),
    /// Those that pass a test, which holds so many bytes.
    Passing(KeyTest, usize),
}

/// What has been written to a table.
#[derive(Clone, Copy)]
pub enum Write<'a> {
    /// All rows are gone.
    Table,
    /// A row was added.
    NewRow,
    /// A row version was deleted or replaced.
    Row(RowKey),
    /// An index has got an entry.
    Key(RelNode, &'a [u8]),
}

/// How many fine locks a transaction may have before one coarse lock replaces them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Promotion {
    /// Rows of one page.
    pub per_page: usize,
    /// Rows and pages of one table, or searches of one index.
    pub per_relation: usize,
}

/// How much of a table or index a predicate lock covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// All of it.
    Relation,
    /// A block.
    Page(u32),
    /// A slot of a block.
    Tuple(u32, u16),
    /// Some keys.
    Range,
}

#[derive(Default)]
pub(super) struct Reads {
    /// A table without parts is locked as a whole.
    tables: FxHashMap<TableId, Option<FxHashMap<RelNode, Part>>>,
}

/// The locks on one storage: places for a heap, keys for an index.
#[derive(Default)]
struct Part {
    index: u32,
    places: BTreeSet<(u32, u16)>,
    /// From lower to upper bound, without overlaps.
    ranges: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    tests: Vec<KeyTest>,
}

impl Reads {
    pub(super) fn add(&mut self, table: TableId, read: Read<'_>, limits: Promotion) {
        let entry = self.tables.entry(table).or_insert_with(|| Some(FxHashMap::default()));
        let Some(parts) = entry else { return };
        let place = match read {
            Read::Table => return *entry = None,
            Read::Index(oid, node, keys) => {
                return parts.entry(node).or_default().add_keys(oid, keys, limits);
            }
            Read::Page(node, block) => RowKey { node, block, slot: WHOLE_PAGE },
            Read::Row(row) => row,
        };
        let part = parts.entry(place.node).or_default();
        part.add_place(place, limits);
        if part.places.len() > limits.per_relation {
            *entry = None;
        }
    }

    pub(super) fn covers(&self, table: TableId, write: Write<'_>) -> bool {
        let Some(entry) = self.tables.get(&table) else { return false };
        let Some(parts) = entry else { return true };
        match write {
            Write::Table => true,
            Write::NewRow => false,
            Write::Row(row) => parts.get(&row.node).is_some_and(|part| part.has_place(row)),
            Write::Key(node, key) => parts.get(&node).is_some_and(|part| part.has_key(key)),
        }
    }

    /// Locks the whole table if a lock is on other storage than `current`.
    pub(super) fn promote_outdated(&mut self, table: TableId, current: &[RelNode]) {
        if let Some(entry) = self.tables.get_mut(&table) {
            entry.take_if(|parts| parts.keys().any(|node| !current.contains(node)));
        }
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    /// Each lock with its table or index.
    pub(super) fn list(&self) -> Vec<(TableId, Extent)> {
        let mut list = Vec::new();
        for (&table, parts) in &self.tables {
            list.extend(parts.is_none().then_some((table, Extent::Relation)));
            for part in parts.iter().flat_map(FxHashMap::values) {
                list.extend(part.places.iter().map(|&(block, slot)| match slot {
                    WHOLE_PAGE => (table, Extent::Page(block)),
                    _ => (table, Extent::Tuple(block, slot)),
                }));
                let index = TableId { relation: part.index, ..table };
                let extent = if part.has_all_keys() { Extent::Relation } else { Extent::Range };
                list.extend(std::iter::repeat_n((index, extent), part.ranges.len() + part.tests.len()));
            }
        }
        list
    }
}

impl Part {
    fn has_place(&self, row: RowKey) -> bool {
        [WHOLE_PAGE, row.slot].iter().any(|&slot| self.places.contains(&(row.block, slot)))
    }

    fn add_place(&mut self, row: RowKey, limits: Promotion) {
        if self.has_place(row) {
            return;
        }
        let page = (row.block, WHOLE_PAGE)..=(row.block, u16::MAX);
        let is_page = row.slot == WHOLE_PAGE || self.places.range(page.clone()).count() >= limits.per_page;
        while is_page && let Some(&finer) = self.places.range(page.clone()).next() {
            self.places.remove(&finer);
        }
        self.places.insert((row.block, if is_page { WHOLE_PAGE } else { row.slot }));
    }

    fn has_all_keys(&self) -> bool {
        self.ranges.first_key_value().is_some_and(|(low, high)| low.is_empty() && high.is_none())
    }

    fn has_key(&self, key: &[u8]) -> bool {
        self.last_range(Some(key)).is_some_and(|(_, high)| high.is_none_or(|high| key < high))
            || self.tests.iter().any(|test| test(key))
    }

    /// The last range that begins at or before a key.
    fn last_range(&self, key: Option<&[u8]>) -> Option<(&[u8], Option<&[u8]>)> {
        let (low, high) =
            self.ranges.range::<[u8], _>((Unbounded, key.map_or(Unbounded, Included))).next_back()?;
        Some((low, high.as_deref()))
    }

    fn add_keys(&mut self, index: u32, keys: Keys<'_>, limits: Promotion) {
        self.index = index;
        match keys {
            _ if self.has_all_keys() => return,
            Keys::Range(low, high) if low.len() + high.map_or(0, <[u8]>::len) <= MAX_SEARCH_BYTES => {
                self.add_range(low.to_vec(), high.map(<[u8]>::to_vec));
            }
            Keys::Passing(test, ..=MAX_SEARCH_BYTES) => self.tests.push(test),
            _ => self.add_range(Vec::new(), None),
        }
        if self.has_all_keys() || self.ranges.len() + self.tests.len() > limits.per_relation {
            self.tests.clear();
            self.add_range(Vec::new(), None);
        }
    }

    /// Merges a range with those that it touches.
    fn add_range(&mut self, mut low: Vec<u8>, mut high: Option<Vec<u8>>) {
        while let Some((start, end)) = self.last_range(high.as_deref())
            && end.is_none_or(|end| end >= &low[..])
        {
            let start = start.to_vec();
            high = high.zip(self.ranges.remove(&start).flatten()).map(|(high, end)| high.max(end));
            low = low.min(start);
        }
        self.ranges.insert(low, high);
    }
}
