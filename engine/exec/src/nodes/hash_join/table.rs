//! The hash table of one batch of inner rows.

use crate::keys::are_identical;
use crate::rows::RowStore;
use crate::spill::{Reservation, WorkLimits, row_bytes};
use hashbrown::hash_table::{Entry, HashTable};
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
    /// Each row consists of its keys, followed by its values.
    rows: RowStore,
    key_count: usize,
    pub is_row_matched: Vec<bool>,
    reservation: Reservation,
}

impl JoinHashTable {
    pub(super) fn new(work: &WorkLimits, key_count: usize, width: usize) -> Self {
        JoinHashTable {
            chain_heads: HashTable::new(),
            chain_links: Vec::new(),
            hashes: Vec::new(),
            rows: RowStore::new(key_count + width),
            key_count,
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

    /// Whether the table has outgrown `limit_bytes`, or what the session can spare.
    pub(super) fn must_spill(&self, limit_bytes: usize) -> bool {
        self.bytes() > self.reservation.spill_threshold_bytes(limit_bytes)
    }

    pub(super) fn has_only_one_hash(&self) -> bool {
        self.hashes.iter().all(|hash| *hash == self.hashes[0])
    }

    /// Learns again what the session can spare, after other memory has been released.
    pub(super) fn report_memory(&mut self) -> PgResult<()> {
        self.reservation.report_and_check_limit()
    }

    /// Returns the number of buckets that PostgreSQL would report.
    pub(super) fn bucket_count(&self) -> usize {
        self.len().next_power_of_two().max(1024)
    }

    /// Returns a row's keys, followed by its values.
    #[inline(always)]
    pub(super) fn row(&self, row: usize) -> &[Datum] {
        self.rows.row(row)
    }

    /// Inserts a row, given as its keys followed by its values, and leaves `values` empty. A row with a NULL key is
    /// never found by a lookup.
    pub(super) fn insert(&mut self, hash: u64, values: &mut Vec<Datum>) -> PgResult<()> {
        /// The overhead per row: the chain link, the hash, the match flag and a hash table entry.
        const ROW_OVERHEAD_BYTES: usize = 4 + 8 + 1 + 18;
        let (row, bytes, mut previous) = (self.rows.len() as u32, row_bytes(values), NO_ROW);
        if !values[..self.key_count].iter().any(Datum::is_null) {
            match self.chain_heads.entry(hash, |(known, _)| *known == hash, |(hash, _)| *hash) {
                Entry::Occupied(mut head) => previous = std::mem::replace(&mut head.get_mut().1, row),
                Entry::Vacant(vacant) => {
                    vacant.insert((hash, row));
                }
            }
        }
        self.rows.push_row_by_move(values);
        self.hashes.push(hash);
        self.is_row_matched.push(false);
        self.chain_links.push(previous);
        self.reservation.add(bytes + ROW_OVERHEAD_BYTES)
    }

    /// Returns the most recently inserted row with this hash, or `NO_ROW`.
    #[inline(always)]
    pub(super) fn find_row_by_hash(&self, hash: u64) -> u32 {
        self.chain_heads.find(hash, |(known, _)| *known == hash).map_or(NO_ROW, |(_, row)| *row)
    }

    /// Whether the most recently inserted row with this hash has identical keys.
    pub(super) fn is_duplicate_key(&self, hash: u64, keys: &[Datum]) -> bool {
        let row = self.find_row_by_hash(hash);
        row != NO_ROW && are_identical(&self.row(row as usize)[..self.key_count], keys)
    }

    /// Returns the next row in the hash chain, or `NO_ROW`.
    pub(super) fn next_in_chain(&self, row: usize) -> u32 {
        self.chain_links[row]
    }

    /// Calls `each` with the hash and the contents of every row, in insertion order.
    pub(super) fn for_each_row(&self, mut each: impl FnMut(u64, &[Datum]) -> PgResult<()>) -> PgResult<()> {
        for row in 0..self.rows.len() {
            each(self.hashes[row], self.row(row))?;
        }
        Ok(())
    }
}
