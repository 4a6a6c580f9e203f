//! Transition tables: the rows that a statement has changed, for its AFTER triggers.

use crate::context::ExecContext;
use crate::spill::{TupleStore, Work};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Rows, TableValue};
use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The old or the new rows of one table, each as a record. A trigger's queries get it as a parameter, and so keep it alive:
/// a cursor may outlive the trigger that opened it.
#[derive(Debug, Default)]
pub struct TransitionTable(Option<Arc<Shared>>);

#[derive(Debug, Default)]
struct Shared(Mutex<TupleStore>);

impl TableValue for Shared {
    fn row_count(&self) -> usize {
        lock(self).len()
    }
}

impl TupleStore {
    /// Returns rows of one value as a function's set, whose only item is the store itself. A scan that reads the set
    /// several times then needs no copy, which could fail after the function has had its effects.
    pub fn into_shared_set(self) -> Rows {
        Box::new(std::iter::once(Ok(Datum::Table(Arc::new(Shared(Mutex::new(self)))))))
    }
}

impl TransitionTable {
    /// The value of that parameter.
    pub fn to_datum(&self) -> Datum {
        let shared: Arc<Shared> = self.0.clone().unwrap_or_default();
        Datum::Table(shared)
    }

    /// Adds a row.
    pub(crate) fn push(&mut self, work: &Work, record: Datum) -> PgResult<()> {
        lock(self.0.get_or_insert_default()).push_result(work, [record])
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
            own.push_result(&ctx.storage.work, more.row(row)?.iter().cloned())
        })
    }

    /// A row of the table that a parameter holds, counted from 0; nothing behind the last.
    pub(crate) fn row_of(parameter: &Datum, row: usize) -> PgResult<Option<Datum>> {
        let store = match parameter {
            Datum::Table(table) => (&**table as &dyn Any).downcast_ref::<Shared>(),
            _ => None,
        };
        let mut store = lock(store.ok_or_else(|| parameter.mismatch("table"))?);
        if row < store.len() { Ok(Some(store.row(row)?[0].clone())) } else { Ok(None) }
    }
}

/// Only the session's own thread takes the lock, so after a panic nobody goes on reading.
fn lock(store: &Shared) -> MutexGuard<'_, TupleStore> {
    store.0.lock().unwrap_or_else(PoisonError::into_inner)
}
