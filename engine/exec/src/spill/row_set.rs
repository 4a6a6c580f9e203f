//! A hash set of rows with immediate lookups, for hashed subqueries and the UNION of a recursive query.
//!
//! Unlike a hash join, neither can defer a row to a later batch. So rows that do not fit in memory go to a tuple store,
//! and their hashes to an index in a second file.

use super::hash_file::HashFile;
use super::tuple_store::TupleStore;
use super::work::{Reservation, WorkLimits, row_bytes};
use crate::rows::RowStore;
use hashbrown::HashTable;
use redoubt_error::PgResult;
use redoubt_functions::Datum;

/// A hash set of rows of equal width, numbered in insertion order.
pub(crate) struct RowSet {
    index: HashTable<(u64, u32)>,
    rows: RowStore,
    reservation: Reservation,
    spilled: Option<Box<(HashFile, TupleStore)>>,
}

impl RowSet {
    pub(crate) fn new(work: &WorkLimits, width: usize) -> RowSet {
        RowSet {
            index: HashTable::new(),
            rows: RowStore::new(width),
            reservation: work.new_reservation(),
            spilled: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len() + self.spilled.as_ref().map_or(0, |spilled| spilled.1.len())
    }

    pub(crate) fn row(&mut self, number: usize) -> PgResult<&[Datum]> {
        match &mut self.spilled {
            Some(spilled) if number >= self.rows.len() => spilled.1.row(number - self.rows.len()),
            _ => Ok(self.rows.row(number)),
        }
    }

    /// Whether any row with this hash passes `test`.
    #[inline]
    pub(crate) fn contains(
        &mut self,
        hash: u64,
        test: impl Fn(&[Datum]) -> PgResult<bool>,
    ) -> PgResult<bool> {
        for &(known, number) in self.index.iter_hash(hash) {
            if known == hash && test(self.rows.row(number as usize))? {
                return Ok(true);
            }
        }
        let Some((index, rows)) = self.spilled.as_deref_mut() else { return Ok(false) };
        index.any_row_matches(hash, &mut |number| test(rows.row(number as usize)?))
    }

    pub(crate) fn insert(
        &mut self,
        work: &WorkLimits,
        hash: u64,
        row: impl IntoIterator<Item = Datum>,
    ) -> PgResult<()> {
        if let Some((index, rows)) = self.spilled.as_deref_mut() {
            rows.push_result_row(work, row)?;
            return index.insert(work, hash, rows.len() as u64 - 1);
        }
        let number = self.rows.len();
        self.rows.push_row(row);
        self.reservation.add(row_bytes(self.rows.row(number)) + 2 * size_of::<(u64, u32)>())?;
        self.index.insert_unique(hash, (hash, number as u32), |(hash, _)| *hash);
        if self.reservation.bytes() as u64 > work.dedup_table_limit_bytes {
            self.spilled =
                Some(Box::new((HashFile::new(work, 1)?, TupleStore::new(work, self.rows.width()))));
        }
        Ok(())
    }
}
