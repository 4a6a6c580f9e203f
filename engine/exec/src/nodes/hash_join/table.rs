//! The hash table of one batch of inner rows.

use crate::keys::are_identical;
use crate::rows::RowStore;
use crate::spill::{Reservation, WorkLimits, row_bytes};
use hashbrown::HashTable;
use redoubt_error::PgResult;
use redoubt_functions::Datum;

/// The row index that means "no row".
pub(super) const NO_ROW: u32 = u32::MAX;

/// A hash table of inner rows, indexed by the hash of their keys.
pub(super) struct JoinHashTable {
    /// Maps each hash to the most recently inserted row with that hash.
    chain_heads: HashTable<(u64, u32)>,
    /// For each row, the previously inserted row with the same hash.
    chain_links: Vec<u32>,
    hashes: Vec<u64>,
    pub rows: RowStore,
    pub keys: RowStore,
    pub is_row_matched: Vec<bool>,
    reservation: Reservation,
}

impl JoinHashTable {
    pub(super) fn new(work: &WorkLimits, keys: usize, width: usize) -> Self {
        JoinHashTable {
            chain_heads: HashTable::new(),
            chain_links: Vec::new(),
            hashes: Vec::new(),
            rows: RowStore::new(width),
            keys: RowStore::new(keys),
            is_row_matched: Vec::new(),
            reservation: work.new_reservation(),
        }
    }

    /// Returns the number of rows in the table.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.reservation.bytes()
    }

    /// Returns the number of buckets that PostgreSQL would report.
    pub(super) fn bucket_count(&self) -> usize {
        self.len().next_power_of_two().max(1024)
    }

    /// Inserts a row, given as its keys followed by its values. A row with a NULL key is never found by a lookup.
    pub(super) fn insert(&mut self, hash: u64, mut values: impl Iterator<Item = Datum>) -> PgResult<()> {
        /// The overhead per row: the chain link, the hash, the match flag and a hash table entry.
        const ROW_OVERHEAD_BYTES: usize = 4 + 8 + 1 + 18;
        let row = self.rows.len();
        let width = self.keys.width();
        self.keys.push_row(values.by_ref().take(width));
        self.rows.push_row(values);
        self.hashes.push(hash);
        self.is_row_matched.push(false);
        self.chain_links.push(NO_ROW);
        let keys = self.keys.row(row);
        if !keys.iter().any(Datum::is_null) {
            match self.chain_heads.find_mut(hash, |(known, _)| *known == hash) {
                Some((_, head)) => self.chain_links[row] = std::mem::replace(head, row as u32),
                None => {
                    self.chain_heads.insert_unique(hash, (hash, row as u32), |(hash, _)| *hash);
                }
            }
        }
        self.reservation.add(row_bytes(keys) + row_bytes(self.rows.row(row)) + ROW_OVERHEAD_BYTES)
    }

    /// Returns the most recently inserted row with this hash, or `NO_ROW`.
    pub(super) fn find_row_by_hash(&self, hash: u64) -> u32 {
        self.chain_heads.find(hash, |(known, _)| *known == hash).map_or(NO_ROW, |(_, row)| *row)
    }

    /// Whether the most recently inserted row with this hash has identical keys.
    pub(super) fn is_duplicate_key(&self, hash: u64, keys: &[Datum]) -> bool {
        let row = self.find_row_by_hash(hash);
        row != NO_ROW && are_identical(self.keys.row(row as usize), keys)
    }

    /// Returns the next row in the hash chain, or `NO_ROW`.
    pub(super) fn next_in_chain(&self, row: usize) -> u32 {
        self.chain_links[row]
    }

    /// Calls `each` with the hash, keys and values of every row, in insertion order.
    pub(super) fn for_each_row(
        &self,
        mut each: impl FnMut(u64, &[Datum], &[Datum]) -> PgResult<()>,
    ) -> PgResult<()> {
        for row in 0..self.rows.len() {
            each(self.hashes[row], self.keys.row(row), self.rows.row(row))?;
        }
        Ok(())
    }
}
