//! The queries of FOR loops whose bodies may end the transaction.
//!
//! Such a query is fetched incrementally as the loop runs. The first COMMIT or ROLLBACK, which may be in a procedure
//! that the body calls, materializes the remaining rows and ends the query. These queries are therefore owned by the
//! session, rather than by the calls that loop over them.

use super::expression::SqlOrigin;
use super::machine::{Machine, RunningQuery, annotate_loop_error, is_statement, statement_text};
use super::query::StoredRows;
use crate::caller::Caller;
use crate::routine::commit_in_modifying_loop_error;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::StoreWriter;
use redoubt_functions::{Datum, Oid};
use redoubt_statement::audit::AuditedPlan;
use redoubt_statement::nested_usage::NestedMeter;
use redoubt_statement::running::{ALL_ROWS, RunningStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Snapshot;
use redoubt_version::Leniency;
use std::cell::RefCell;

/// The queries of a session's running FOR loops whose bodies may end the transaction, with the outermost loop first.
#[derive(Default)]
pub(crate) struct LoopQueries(RefCell<Vec<Entry>>);

enum Entry {
    Running(Box<Query>),
    /// The query has ended, and its remaining rows are stored. The second field is the number of rows that the
    /// statement returned or modified.
    Materialized(Box<StoredRows>, u64),
    /// Materializing the loop's remaining rows failed with this error. The loop raises it at its next fetch, because
    /// the error may not have been raised elsewhere: the planner ignores some errors of the functions that it calls.
    Failed(PgError),
    /// The entry has been temporarily taken out in order to run its query.
    InUse,
}

struct Query {
    statement: RunningStatement,
    snapshot: Snapshot,
    origin: SqlOrigin,
    meter: NestedMeter,
    /// The functions that the statement has called; see [`StatementScope::swap_calls`].
    calls: Vec<(Oid, Oid)>,
    /// The nesting depths when the loop started: of code running as an object's owner, and of subtransactions.
    nesting_at_start: (u32, usize),
}

/// A loop's handle to its entry in `LoopQueries`. Dropping the handle removes the entry.
pub(super) struct LoopQuery<'s> {
    caller: Caller<'s>,
    at: usize,
    audit: AuditedPlan<'s>,
    /// The most recently fetched row.
    pub row: Vec<Datum>,
}

impl<'s> LoopQuery<'s> {
    /// Registers a running query with the session. The query must have completed all of its data modifications.
    pub fn new(machine: &mut Machine<'s>, running: RunningQuery<'s>) -> Self {
        let RunningQuery { scope, statement, origin, meter, audit, .. } = running;
        let (caller, snapshot) = (machine.caller, scope.snapshot.clone());
        let query = Query {
            statement,
            snapshot,
            origin,
            meter,
            calls: Vec::new(),
            nesting_at_start: current_nesting(caller.tx),
        };
        let mut entries = caller.routines.loop_queries.0.borrow_mut();
        entries.push(Entry::Running(Box::new(query)));
        machine.invalidate_scope();
        LoopQuery { caller, at: entries.len() - 1, audit, row: Vec::new() }
    }

    /// Fetches the next row. Returns false if there are no more.
    pub fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        machine.publish_statement(None);
        let queries = &self.caller.routines.loop_queries;
        let mut entry = queries.take(self.at);
        let has_row = match &mut entry {
            Entry::Running(query) => query.read_into(self.caller.tx, &mut self.row),
            Entry::Materialized(rows, _) => rows.read_into(&mut self.row),
            Entry::Failed(error) => Err(error.clone()),
            Entry::InUse => unreachable!("a loop does not go on while its query runs"),
        };
        queries.put(self.at, entry);
        has_row
    }

    /// Finishes the query, unless it has already been finished.
    pub fn finish(mut self, machine: &mut Machine<'_>) -> PgResult<()> {
        let rows = match self.caller.routines.loop_queries.take(self.at) {
            Entry::Running(query) if !query.statement.is_aborted() => query.finish(self.caller.tx)?,
            Entry::Materialized(_, rows) => rows,
            Entry::Failed(error) => return Err(error),
            Entry::Running(_) | Entry::InUse => 0,
        };
        self.audit.finish(rows);
        machine.invalidate_scope();
        Ok(())
    }
}

impl Drop for LoopQuery<'_> {
    fn drop(&mut self) {
        self.caller.routines.loop_queries.0.borrow_mut().truncate(self.at);
    }
}

impl Caller<'_> {
    /// Materializes the remaining rows of all loops, before a COMMIT or ROLLBACK.
    pub(crate) fn materialize_loop_queries(self) -> PgResult<()> {
        self.materialize_matching(|query| match query.statement.changes_rows() {
            true if self.tx.rejects(Leniency::CommitInChangingLoop) => Err(commit_in_modifying_loop_error()),
            _ => Ok(true),
        })
    }

    /// Materializes the remaining rows of running FOR loops, unless `redoubt.strict` is on. This is called before a
    /// utility statement, which may drop or rewrite what a loop's query reads. It is also called before switching to a
    /// routine's owner, applying a routine's settings or starting a subtransaction, because the rows must not be
    /// computed in any of those states.
    #[inline]
    pub(crate) fn materialize_loop_queries_early(self) -> PgResult<()> {
        if self.routines.loop_queries.is_empty() || self.tx.rejects(Leniency::DdlUnderInnerQuery) {
            return Ok(());
        }
        let now = current_nesting(self.tx);
        self.materialize_matching(|query| {
            Ok(query.nesting_at_start == now
                && !query.statement.changes_rows()
                && !query.statement.is_aborted())
        })
    }

    /// Materializes the remaining rows of running FOR loops if the routine that is about to be called has SECURITY
    /// DEFINER or a SET clause, so that they are not computed with its role or settings.
    #[inline]
    pub(crate) fn before_call(self, routine: &PgProc) -> PgResult<()> {
        if routine.prosecdef || routine.proconfig.is_some() {
            self.materialize_loop_queries_early()
        } else {
            Ok(())
        }
    }

    fn materialize_matching(self, is_chosen: impl Fn(&Query) -> PgResult<bool>) -> PgResult<()> {
        let queries = &self.routines.loop_queries;
        let count = queries.0.borrow().len();
        for at in 0..count {
            let entry = match queries.take(at) {
                Entry::Running(query) => match is_chosen(&query) {
                    Ok(true) => query
                        .materialize(self.tx)
                        .inspect_err(|error| queries.put(at, Entry::Failed(error.clone())))?,
                    chosen => {
                        queries.put(at, Entry::Running(query));
                        chosen?;
                        continue;
                    }
                },
                other => other,
            };
            queries.put(at, entry);
        }
        Ok(())
    }
}

impl Machine<'_> {
    /// Materializes the remaining rows of the session's running FOR loops, if there are any, after discarding the
    /// cached statement scope. See [`Caller::materialize_loop_queries_early`].
    #[inline]
    pub fn materialize_loop_queries_early(&mut self) -> PgResult<()> {
        if self.caller.routines.loop_queries.is_empty() {
            return Ok(());
        }
        self.invalidate_scope();
        self.caller.materialize_loop_queries_early()
    }
}

impl LoopQueries {
    #[inline]
    fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Takes an entry out while its query runs, because the query may call functions that have their own loops.
    fn take(&self, at: usize) -> Entry {
        std::mem::replace(&mut self.0.borrow_mut()[at], Entry::InUse)
    }

    fn put(&self, at: usize, entry: Entry) {
        self.0.borrow_mut()[at] = entry;
    }
}

impl Query {
    fn read_into(&mut self, tx: Transaction<'_>, row: &mut Vec<Datum>) -> PgResult<bool> {
        let has_row = self.run(tx, |statement, scope| statement.next_row(scope))?;
        if has_row {
            self.statement.row().clone_into(row);
        }
        Ok(has_row)
    }

    fn materialize(mut self, tx: Transaction<'_>) -> PgResult<Entry> {
        let mut rows = StoreWriter::new(tx.work_limits());
        self.run(tx, |statement, scope| {
            statement.fetch(scope, ALL_ROWS, &mut |row| rows.push(row.iter().cloned()))
        })?;
        Ok(Entry::Materialized(Box::new(StoredRows::new(rows.store)), self.finish(tx)?))
    }

    fn run<T>(
        &mut self,
        tx: Transaction<'_>,
        fetch: impl FnOnce(&mut RunningStatement, &StatementScope<'_>) -> PgResult<T>,
    ) -> PgResult<T> {
        let scope = StatementScope::new(tx, self.snapshot.clone())?;
        scope.swap_calls(&mut self.calls);
        let fetched = self.meter.measure(|| fetch(&mut self.statement, &scope));
        scope.swap_calls(&mut self.calls);
        fetched.map_err(|error| annotate_loop_error(&self.origin, error))
    }

    fn finish(self, tx: Transaction<'_>) -> PgResult<u64> {
        let Query { statement, snapshot, origin, mut meter, .. } = self;
        let (scope, is_counted) =
            (StatementScope::new(tx, snapshot)?, is_statement(&origin, statement.plan()));
        let rows = meter.measure(|| statement.finish_with_text(&scope, Some(&origin.text)));
        let rows = rows.map_err(|error| origin.annotate_error(error))?;
        if is_counted {
            meter.finish(tx, rows, || statement_text(&origin));
        }
        Ok(rows)
    }
}

fn current_nesting(tx: Transaction<'_>) -> (u32, usize) {
    (tx.owner_depth(), tx.subtransactions())
}
