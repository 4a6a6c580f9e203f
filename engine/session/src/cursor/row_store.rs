//! The rows that a cursor stores in order to scroll backward or to outlive its transaction.

use redoubt_access::Tid;
use redoubt_error::PgResult;
use redoubt_exec::{TupleStore, WorkLimits};
use redoubt_functions::{Datum, Oid, TidValue};
use redoubt_statement::running::RunningStatement;

/// The number of extra values stored after a row for its location: the table OID and the TID.
const TABLE_OID_AND_TID_VALUE_COUNT: usize = 2;

/// A cursor's stored rows, addressed by their 1-based row numbers.
#[derive(Default)]
pub(super) struct CursorRowStore {
    store: TupleStore,
    /// The number of rows before the first stored row.
    skipped_row_count: u64,
    /// Whether each row is stored with its table OID and TID, for WHERE CURRENT OF.
    has_table_oids_and_tids: bool,
}

impl CursorRowStore {
    /// Wraps a tuple store that holds all of a cursor's rows.
    pub(super) fn from_store(store: TupleStore) -> CursorRowStore {
        CursorRowStore { store, ..CursorRowStore::default() }
    }

    /// Creates an empty store whose first row will be row number `skipped_row_count + 1`.
    pub(super) fn starting_after(skipped_row_count: u64) -> CursorRowStore {
        CursorRowStore { skipped_row_count, ..CursorRowStore::default() }
    }

    /// Creates an empty store that records the table OID and TID of each row.
    pub(super) fn with_row_locations() -> CursorRowStore {
        CursorRowStore { has_table_oids_and_tids: true, ..CursorRowStore::default() }
    }

    /// Returns the number of the last stored row.
    pub(super) fn last_row_number(&self) -> u64 {
        self.skipped_row_count + self.store.len() as u64
    }

    /// Whether the row with this number is stored.
    pub(super) fn contains(&self, row: u64) -> bool {
        self.skipped_row_count < row && row <= self.last_row_number()
    }

    /// Adds the statement's current row.
    pub(super) fn push(&mut self, work: &WorkLimits, statement: &RunningStatement) -> PgResult<()> {
        let place = self.has_table_oids_and_tids.then(|| match statement.execution().scanned_row() {
            Some((table, tid)) => {
                [Datum::Oid(table), Datum::Tid(TidValue { block: tid.block, slot: tid.slot })]
            }
            None => [Datum::Null, Datum::Null],
        });
        self.store
            .push_result_row(work, statement.current_row().iter().cloned().chain(place.into_iter().flatten()))
    }

    /// Returns the values of a stored row.
    pub(super) fn values(&mut self, row: u64) -> PgResult<&[Datum]> {
        let extra = if self.has_table_oids_and_tids { TABLE_OID_AND_TID_VALUE_COUNT } else { 0 };
        self.stored_values(row).map(|values| &values[..values.len() - extra])
    }

    /// Returns the table OID and TID from which a stored row was read.
    pub(super) fn row_table_and_tid(&mut self, row: u64) -> PgResult<Option<(Oid, Tid)>> {
        let has_places = self.has_table_oids_and_tids;
        Ok(match self.stored_values(row)? {
            [.., Datum::Oid(table), Datum::Tid(tid)] if has_places => {
                Some((*table, Tid::new(tid.block, tid.slot)))
            }
            _ => None,
        })
    }

    fn stored_values(&mut self, row: u64) -> PgResult<&[Datum]> {
        self.store.row((row - self.skipped_row_count - 1) as usize)
    }
}
