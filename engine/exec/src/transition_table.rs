//! Transition tables: the rows that a statement has changed, for its AFTER triggers.

use crate::context::ExecContext;
use crate::spill::{TupleStore, WorkLimits};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Rows, TableValue};
use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The old or new rows of one table, each as a record. A trigger's queries receive it as a parameter, which keeps it
/// alive, since a cursor may outlive the trigger that opened it.
#[derive(Debug, Default)]
pub struct TransitionTable(Option<Arc<SharedTupleStore>>);

#[derive(Debug, Default)]
struct SharedTupleStore(Mutex<TupleStore>);

impl TableValue for SharedTupleStore {
    fn row_count(&self) -> usize {
        lock(self).len()
    }
}

impl TupleStore {
    /// Converts a store of single-column rows into a function's result set, whose only item is the store itself. A scan
    /// that reads the set several times can then share the store. Copying it instead could fail after the function has
    /// already had its side effects.
    pub fn into_shared_result_set(self) -> Rows {
        Box::new(std::iter::once(Ok(Datum::Table(Arc::new(SharedTupleStore(Mutex::new(self)))))))
    }
}

impl TransitionTable {
    /// Returns the table as a parameter value.
    pub fn to_datum(&self) -> Datum {
        let shared: Arc<SharedTupleStore> = self.0.clone().unwrap_or_default();
        Datum::Table(shared)
    }

    /// Adds a row.
    pub(crate) fn push(&mut self, work: &WorkLimits, record: Datum) -> PgResult<()> {
        lock(self.0.get_or_insert_default()).push_result_row(work, [record])
    }

    /// Moves the rows of another table to the end of this one.
    pub(crate) fn append(&mut self, ctx: &ExecContext<'_>, other: &mut TransitionTable) -> PgResult<()> {
        let Some(more) = other.0.take() else { return Ok(()) };
        let Some(own) = &self.0 else {
            self.0 = Some(more);
            return Ok(());
        };
        let (mut own, mut more) = (lock(own), lock(&more));
        (0..more.len()).try_for_each(|row| {
            ctx.check_for_interrupts()?;
            own.push_result_row(&ctx.storage.work_limits, more.row(row)?.iter().cloned())
        })
    }

    /// Returns row number `row` (0-based) of the transition table that `parameter` holds, or `None` past the end.
    pub(crate) fn row_at(parameter: &Datum, row: usize) -> PgResult<Option<Datum>> {
        let store = match parameter {
            Datum::Table(table) => (&**table as &dyn Any).downcast_ref::<SharedTupleStore>(),
            _ => None,
        };
        let mut store = lock(store.ok_or_else(|| parameter.type_mismatch_error("table"))?);
        if row < store.len() { Ok(Some(store.row(row)?[0].clone())) } else { Ok(None) }
    }
}

/// Locks the store, ignoring poisoning. That is safe because only the session's own thread takes the lock, and it does
/// not use the store again after a panic.
fn lock(store: &SharedTupleStore) -> MutexGuard<'_, TupleStore> {
    store.0.lock().unwrap_or_else(PoisonError::into_inner)
}
