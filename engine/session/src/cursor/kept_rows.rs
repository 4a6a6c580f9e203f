//! The rows that a cursor keeps, to go back to them or to outlive its transaction.

use redoubt_access::Tid;
use redoubt_error::PgResult;
use redoubt_exec::{TupleStore, Work};
use redoubt_functions::{Datum, Oid, TidValue};
use redoubt_statement::running::RunningStatement;

/// A place takes two values behind the row's own: the table, and the position in it.
const PLACE_VALUES: usize = 2;

/// Rows by their numbers in the cursor, which count from 1.
#[derive(Default)]
pub(super) struct KeptRows {
    store: TupleStore,
    /// Rows before the first one that is kept.
    skipped: u64,
    /// Each row has its place, for WHERE CURRENT OF.
    has_places: bool,
}

impl KeptRows {
    /// All rows of a cursor.
    pub(super) fn of(store: TupleStore) -> KeptRows {
        KeptRows { store, ..KeptRows::default() }
    }

    /// None yet. The first will be the one after `skipped` rows.
    pub(super) fn after(skipped: u64) -> KeptRows {
        KeptRows { skipped, ..KeptRows::default() }
    }

    /// None yet. They will be kept with the places where they were read.
    pub(super) fn with_places() -> KeptRows {
        KeptRows { has_places: true, ..KeptRows::default() }
    }

    /// The number of the last row.
    pub(super) fn end(&self) -> u64 {
        self.skipped + self.store.len() as u64
    }

    /// Whether a row is kept.
    pub(super) fn has(&self, row: u64) -> bool {
        self.skipped < row && row <= self.end()
    }

    /// Adds the statement's current row.
    pub(super) fn push(&mut self, work: &Work, statement: &RunningStatement) -> PgResult<()> {
        let place = self.has_places.then(|| match statement.execution().scanned_row() {
            Some((table, tid)) => {
                [Datum::Oid(table), Datum::Tid(TidValue { block: tid.block, slot: tid.slot })]
            }
            None => [Datum::Null, Datum::Null],
        });
        self.store.push_result(work, statement.row().iter().cloned().chain(place.into_iter().flatten()))
    }

    /// The values of a row that is kept.
    pub(super) fn values(&mut self, row: u64) -> PgResult<&[Datum]> {
        let extra = if self.has_places { PLACE_VALUES } else { 0 };
        self.stored(row).map(|values| &values[..values.len() - extra])
    }

    /// Where it was read.
    pub(super) fn place(&mut self, row: u64) -> PgResult<Option<(Oid, Tid)>> {
        let has_places = self.has_places;
        Ok(match self.stored(row)? {
            [.., Datum::Oid(table), Datum::Tid(tid)] if has_places => {
                Some((*table, Tid::new(tid.block, tid.slot)))
            }
            _ => None,
        })
    }

    fn stored(&mut self, row: u64) -> PgResult<&[Datum]> {
        self.store.row((row - self.skipped - 1) as usize)
    }
}
