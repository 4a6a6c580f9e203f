//! The queries of FOR loops whose bodies may end the transaction.
//!
//! Such a query is fetched incrementally as the loop runs. The first COMMIT or ROLLBACK, which may be in a procedure
//! that the body calls, materializes the remaining rows and ends the query. These queries are therefore owned by the
//! session, rather than by the calls that loop over them.

use super::expression::SqlFragment;
use super::machine::{Machine, RunningQuery, annotate_loop_error, counts_as_statement, statement_text};
use super::query::StoredRows;
use crate::caller::Caller;
use crate::routine::commit_in_modifying_loop_error;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::StoreWriter;
use redoubt_functions::{Datum, Oid};
use redoubt_statement::audit::AuditedPlan;
use redoubt_statement::nested_usage::NestedUsageMeter;
use redoubt_statement::running::{ALL_ROWS, RunningStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Snapshot;
use std::cell::RefCell;

/// The queries of a session's running FOR loops whose bodies may end the transaction, with the outermost loop first.
#[derive(Default)]
pub(crate) struct ForLoopQueryStack(RefCell<Vec<LoopQueryState>>);

enum LoopQueryState {
    Running(Box<RunningLoopQuery>),
    /// The query has ended, and its remaining rows are stored. The second field is the number of rows that the
    /// statement returned or modified.
    Materialized(Box<StoredRows>, u64),
    /// Materializing the loop's remaining rows failed with this error, which the loop raises at its next fetch. The
    /// original error may have been swallowed, because the planner ignores some errors of the functions that it calls.
    Failed(PgError),
    /// The FOR loop is running its query, and has taken the query out of this registry entry meanwhile.
    InUse,
}

struct RunningLoopQuery {
    statement: RunningStatement,
    snapshot: Snapshot,
    source_fragment: SqlFragment,
    meter: NestedUsageMeter,
    /// The functions that the statement has called; see [`StatementScope::swap_called_functions`].
    called_functions: Vec<(Oid, Oid)>,
}

/// A FOR loop's handle to its entry in `ForLoopQueryStack`. Dropping the handle removes the entry.
pub(super) struct LoopQueryHandle<'s> {
    caller: Caller<'s>,
    entry_index: usize,
    audited_plan: AuditedPlan<'s>,
    /// The most recently fetched row.
    pub row: Vec<Datum>,
}

impl<'s> LoopQueryHandle<'s> {
    /// Registers a running query with the session. The query must have completed all of its data modifications.
    pub fn new(machine: &mut Machine<'s>, running: RunningQuery<'s>) -> Self {
        let RunningQuery { scope, statement, origin, meter, audit, .. } = running;
        let (caller, snapshot) = (machine.caller, scope.snapshot.clone());
        let query = RunningLoopQuery {
            statement,
            snapshot,
            source_fragment: origin,
            meter,
            called_functions: Vec::new(),
        };
        let mut entries = caller.routines.loop_queries.0.borrow_mut();
        entries.push(LoopQueryState::Running(Box::new(query)));
        machine.invalidate_scope();
        LoopQueryHandle { caller, entry_index: entries.len() - 1, audited_plan: audit, row: Vec::new() }
    }

    /// Fetches the next row. Returns false if there are no more.
    pub fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        machine.set_frame_statement(None);
        let queries = &self.caller.routines.loop_queries;
        let mut entry = queries.take_entry(self.entry_index);
        let has_row = match &mut entry {
            LoopQueryState::Running(query) => query.read_next_row(self.caller.tx, &mut self.row),
            LoopQueryState::Materialized(rows, _) => rows.read_next_row(&mut self.row),
            LoopQueryState::Failed(error) => Err(error.clone()),
            LoopQueryState::InUse => unreachable!("a loop does not go on while its query runs"),
        };
        queries.restore_entry(self.entry_index, entry);
        has_row
    }

    /// Finishes the query, unless it has already been finished.
    pub fn finish(mut self, machine: &mut Machine<'_>) -> PgResult<()> {
        let rows = match self.caller.routines.loop_queries.take_entry(self.entry_index) {
            LoopQueryState::Running(query) if !query.statement.is_aborted() => {
                query.finish(self.caller.tx)?
            }
            LoopQueryState::Materialized(_, rows) => rows,
            LoopQueryState::Failed(error) => return Err(error),
            LoopQueryState::Running(_) | LoopQueryState::InUse => 0,
        };
        self.audited_plan.finish(rows);
        machine.invalidate_scope();
        Ok(())
    }
}

impl Drop for LoopQueryHandle<'_> {
    fn drop(&mut self) {
        self.caller.routines.loop_queries.0.borrow_mut().truncate(self.entry_index);
    }
}

impl Caller<'_> {
    /// Materializes the remaining rows of all running FOR loops, before a COMMIT or ROLLBACK.
    pub(crate) fn materialize_loop_queries(self) -> PgResult<()> {
        let queries = &self.routines.loop_queries;
        let count = queries.0.borrow().len();
        for at in 0..count {
            let entry = match queries.take_entry(at) {
                LoopQueryState::Running(query) if query.statement.changes_rows() => {
                    queries.restore_entry(at, LoopQueryState::Running(query));
                    return Err(commit_in_modifying_loop_error());
                }
                LoopQueryState::Running(query) => query
                    .materialize(self.tx)
                    .inspect_err(|error| queries.restore_entry(at, LoopQueryState::Failed(error.clone())))?,
                other => other,
            };
            queries.restore_entry(at, entry);
        }
        Ok(())
    }
}

impl ForLoopQueryStack {
    /// Takes a FOR loop's entry out of this stack while its query runs, because the query may call functions that have
    /// their own loops.
    fn take_entry(&self, at: usize) -> LoopQueryState {
        std::mem::replace(&mut self.0.borrow_mut()[at], LoopQueryState::InUse)
    }

    fn restore_entry(&self, at: usize, entry: LoopQueryState) {
        self.0.borrow_mut()[at] = entry;
    }
}

impl RunningLoopQuery {
    fn read_next_row(&mut self, tx: Transaction<'_>, row: &mut Vec<Datum>) -> PgResult<bool> {
        let has_row = self.run(tx, |statement, scope| statement.next_row(scope))?;
        if has_row {
            self.statement.current_row().clone_into(row);
        }
        Ok(has_row)
    }

    fn materialize(mut self, tx: Transaction<'_>) -> PgResult<LoopQueryState> {
        let mut rows = StoreWriter::new(tx.work_limits());
        self.run(tx, |statement, scope| {
            statement.fetch(scope, ALL_ROWS, &mut |row| rows.push(row.iter().cloned()))
        })?;
        Ok(LoopQueryState::Materialized(Box::new(StoredRows::new(rows.store)), self.finish(tx)?))
    }

    fn run<T>(
        &mut self,
        tx: Transaction<'_>,
        fetch: impl FnOnce(&mut RunningStatement, &StatementScope<'_>) -> PgResult<T>,
    ) -> PgResult<T> {
        let scope = StatementScope::new(tx, self.snapshot.clone())?;
        scope.swap_called_functions(&mut self.called_functions);
        let fetched = self.meter.measure(|| fetch(&mut self.statement, &scope));
        scope.swap_called_functions(&mut self.called_functions);
        fetched.map_err(|error| annotate_loop_error(&self.source_fragment, error))
    }

    fn finish(self, tx: Transaction<'_>) -> PgResult<u64> {
        let RunningLoopQuery { statement, snapshot, source_fragment: origin, mut meter, .. } = self;
        let (scope, is_counted) =
            (StatementScope::new(tx, snapshot)?, counts_as_statement(&origin, statement.plan()));
        let rows = meter.measure(|| statement.finish_with_text(&scope, Some(&origin.text)));
        let rows = rows.map_err(|error| origin.annotate_error(error))?;
        if is_counted {
            meter.finish(tx, rows, || statement_text(&origin));
        }
        Ok(rows)
    }
}
