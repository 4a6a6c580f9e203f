//! The life cycle of a running statement: start, fetch, and finish or abort. Every caller of the executor uses it.

use crate::client::{Client, OutputColumn};
use crate::in_use::{StatementCallerKind, StatementRegistration};
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ExecContext, Execution, RowCallback};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::explain::Measurements;
use redoubt_plan::node::MergeAppend;
use redoubt_plan::{NodeKind, Plan, PlanNode};
use redoubt_txn::Snapshot;
use std::sync::Arc;

/// A row limit that means all rows.
pub const ALL_ROWS: u64 = u64::MAX;

/// A plan that has been started. Its tables are in use until it ends.
///
/// It ends through [`finish`](Self::finish), [`close`](Self::close) or [`abort`](Self::abort), through an error of its
/// own, or through a rollback of its subtransaction. Code that holds the statement and fails may simply drop it,
/// because a rollback follows. If a commit follows instead, that is a bug, which
/// [`Transaction::check_statements_ended`] reports.
#[must_use]
pub struct RunningStatement {
    execution: Box<Execution>,
    registration: StatementRegistration,
    /// If set, rows are read with this snapshot instead of the snapshot of the statement scope in which they are
    /// fetched.
    snapshot: Option<Snapshot>,
    fetched_row_count: u64,
    changes_rows: bool,
    uses_datafusion: bool,
}

/// Whether a plan inserts, updates or deletes rows anywhere, or has been rewritten by rules. Locking rows does not
/// count.
#[inline]
pub fn changes_rows(plan: &Plan) -> bool {
    !plan.read_only
        && (plan.rule_generated_plans.is_some()
            || plan.nodes.iter().any(|node| matches!(node.kind, NodeKind::ModifyTable(_))))
}

impl StatementScope<'_> {
    /// Starts a plan whose tables are locked. A cached plan reuses the executor state of its last run.
    #[inline]
    pub fn start_plan(
        &self,
        plan: &Arc<Plan>,
        params: &[Datum],
        owner: StatementCallerKind,
    ) -> RunningStatement {
        RunningStatement::new(self.tx, self.acquire_execution(plan, params), owner)
    }

    /// Starts a plan, passes up to `limit` rows to `each`, and finishes it. Returns the number of rows changed or, for
    /// a query, fetched (see [`RunningStatement::finish`]).
    ///
    /// # Errors
    /// Fails if the statement or `each` fails.
    pub fn run_plan_with_callback(
        &self,
        plan: &Arc<Plan>,
        params: &[Datum],
        owner: StatementCallerKind,
        limit: u64,
        each: RowCallback<'_>,
    ) -> PgResult<u64> {
        let mut statement = self.start_plan(plan, params, owner);
        statement.fetch(self, limit, each)?;
        statement.finish(self)
    }
}

impl Transaction<'_> {
    /// Starts a plan whose tables are locked. Unlike [`StatementScope::start_plan`], this always creates new executor
    /// state instead of reusing that of an earlier run.
    pub fn start_with_new_execution(
        self,
        plan: &Arc<Plan>,
        params: &[Datum],
        owner: StatementCallerKind,
    ) -> RunningStatement {
        RunningStatement::new(self, Box::new(Execution::new(plan.clone(), params)), owner)
    }

    /// Starts a plan for EXPLAIN ANALYZE, which counts the rows and loops of every node and, with `timing`, measures
    /// their times.
    pub fn start_for_explain_analyze(
        self,
        plan: &Arc<Plan>,
        params: &[Datum],
        owner: StatementCallerKind,
        timing: bool,
    ) -> RunningStatement {
        let mut statement = self.start_with_new_execution(plan, params, owner);
        statement.execution.enable_instrumentation(timing);
        statement
    }
}

impl RunningStatement {
    #[inline]
    fn new(tx: Transaction<'_>, execution: Box<Execution>, owner: StatementCallerKind) -> RunningStatement {
        let plan = execution.plan();
        assert!(plan.settings.hypothetical_indexes.is_none(), "a hypothetical plan is only explained");
        let (changes_rows, uses_datafusion) =
            (changes_rows(plan), plan.offloaded_subtrees().next().is_some());
        let registration = tx.register_statement(plan, owner, changes_rows);
        RunningStatement {
            execution,
            registration,
            snapshot: None,
            fetched_row_count: 0,
            changes_rows,
            uses_datafusion,
        }
    }

    /// Records that the statement's rows are being stored in `table`, so that this table also counts as in use by the
    /// statement.
    pub fn set_target_table(&mut self, table: Oid) {
        self.registration.set_target_table(table);
    }

    /// Makes the statement read rows with `snapshot`, which is older than the snapshot of the statement scope in which
    /// the rows are fetched.
    pub fn set_read_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Transfers the statement to the enclosing subtransaction at `level`, which is where its portal was bound.
    pub fn move_to_subtransaction(&mut self, level: usize) {
        self.registration.set_subtransaction_level(level);
    }

    /// Arranges for the plan to be logged when the statement finishes, if `auto_explain` requires that.
    #[inline]
    pub fn begin_auto_explain(&mut self, tx: Transaction<'_>) {
        tx.begin_auto_explain(&mut self.execution);
    }

    /// Declares that all rows will be fetched with no other statement in between, so that the executor may compute rows
    /// ahead of their fetch.
    #[inline]
    pub fn expect_fetch_of_all_rows(&mut self) {
        self.execution.expect_fetch_of_all_rows();
    }

    /// Returns the statement's plan.
    #[inline]
    pub fn plan(&self) -> &Arc<Plan> {
        self.execution.plan()
    }

    /// Whether the statement's plan changes rows. See [`changes_rows`].
    #[inline]
    pub fn changes_rows(&self) -> bool {
        self.changes_rows
    }

    /// Returns the executor state, which includes the location of the current row.
    pub fn execution(&self) -> &Execution {
        &self.execution
    }

    /// The row that was fetched last.
    #[inline]
    pub fn current_row(&self) -> &[Datum] {
        self.execution.row()
    }

    /// Returns the EXPLAIN ANALYZE measurements collected so far.
    pub fn measurements(&mut self) -> Measurements {
        self.execution.measurements()
    }

    /// Fetches the next row, which [`current_row`](Self::current_row) then returns. Returns whether there was one.
    ///
    /// # Errors
    /// Fails if execution fails. The statement is then aborted.
    pub fn next_row(&mut self, scope: &StatementScope<'_>) -> PgResult<bool> {
        let has_row = self.run_executor(scope, |execution, context| execution.next(context))?;
        self.fetched_row_count += u64::from(has_row);
        Ok(has_row)
    }

    /// Passes up to `limit` rows to `each`, and returns their number. A smaller number means that there are no more
    /// rows.
    ///
    /// # Errors
    /// Fails if execution or `each` fails. The statement is then aborted.
    pub fn fetch(&mut self, scope: &StatementScope<'_>, limit: u64, each: RowCallback<'_>) -> PgResult<u64> {
        let rows = self.run_executor(scope, |execution, context| execution.fetch(context, limit, each))?;
        self.fetched_row_count += rows;
        Ok(rows)
    }

    /// Prunes partitions now instead of at the first fetch, so that a new cursor does not keep them in use.
    ///
    /// # Errors
    /// Fails if a value that selects partitions cannot be computed. The statement is then aborted.
    pub fn prune_partitions(&mut self, tx: Transaction<'_>, snapshot: &Snapshot) -> PgResult<()> {
        let prunes = |node: &PlanNode| {
            matches!(
                node.kind,
                NodeKind::Append { pruning: Some(_), .. }
                    | NodeKind::MergeAppend(MergeAppend { pruning: Some(_), .. })
            )
        };
        if self.plan().nodes.iter().any(prunes) {
            self.fetch(&StatementScope::new(tx, snapshot.clone())?, 0, &mut |_| Ok(()))?;
        }
        Ok(())
    }

    /// Like [`fetch`](Self::fetch), but sends the rows to a client.
    ///
    /// # Errors
    /// Fails if execution or the connection fails.
    #[inline]
    pub fn send_rows(
        &mut self,
        scope: &StatementScope<'_>,
        columns: &[OutputColumn],
        limit: u64,
        client: &mut dyn Client,
    ) -> PgResult<u64> {
        if limit == ALL_ROWS {
            self.expect_fetch_of_all_rows();
        }
        // A query may have rows without columns.
        let has_rows = !columns.is_empty() || self.plan().command == CommandType::Select;
        let rows = self.run_executor(scope, |execution, context| match has_rows {
            true => client.data_rows(columns, execution, context, limit),
            false => execution.fetch(context, limit, &mut |_| Ok(())),
        })?;
        self.fetched_row_count += rows;
        Ok(rows)
    }

    /// Runs a data-modifying statement to completion, including checks and triggers, and stores its result for later
    /// fetches. Its tables are then no longer in use. Call this before the first fetch if other statements may run
    /// between fetches.
    ///
    /// # Errors
    /// Fails if execution fails.
    pub fn run_dml_to_completion(&mut self, scope: &StatementScope<'_>) -> PgResult<()> {
        if !self.has_pending_changes() {
            return Ok(());
        }
        self.run_executor(scope, |execution, context| execution.run_and_store_rows(context))
    }

    /// Rewinds a query so that the already fetched row `row` (counted from 0) is fetched next. If the plan does not
    /// store its rows, rewinds to the start instead. Returns the number of the next row.
    pub fn rewind(&mut self, row: u64, params: &[Datum]) -> u64 {
        assert!(!self.changes_rows, "a statement that changes rows runs only once");
        if self.execution.rewind_to_row(row as usize) {
            return row;
        }
        self.execution.restart(params);
        0
    }

    /// Finishes the statement, however few rows were fetched: completes pending writes, checks foreign keys and fires
    /// AFTER triggers. Returns the number of rows changed or, for a query, fetched.
    ///
    /// # Errors
    /// Fails if any of that work fails.
    #[inline]
    pub fn finish(self, scope: &StatementScope<'_>) -> PgResult<u64> {
        self.finish_with_text(scope, None)
    }

    /// Like [`finish`](Self::finish), but `auto_explain` logs `text`, if given, instead of the client's statement text.
    ///
    /// # Errors
    /// Same as [`finish`](Self::finish).
    pub fn finish_with_text(mut self, scope: &StatementScope<'_>, text: Option<&str>) -> PgResult<u64> {
        if self.has_pending_changes() {
            self.run_executor(scope, |execution, context| execution.finish(context))?;
        }
        if !self.registration.mark_complete() {
            return Err(aborted_statement_error());
        }
        let is_query = self.plan().command == CommandType::Select;
        let rows = if is_query { self.fetched_row_count } else { self.execution.rows_processed() };
        scope.end_auto_explain(&mut self.execution, text);
        scope.release_execution(self.execution);
        Ok(rows)
    }

    /// Ends a statement that has no work left, and so needs no scope: a query, or a statement whose changes are
    /// complete. Any other statement is treated as abandoned, as if it had been dropped unfinished.
    pub fn close(mut self) {
        if !self.has_pending_changes() {
            self.registration.mark_complete();
        }
    }

    /// Closes several statements, newest first, because the session's registry of running statements removes its last
    /// entry fastest.
    pub fn close_all(mut statements: Vec<RunningStatement>) {
        statements.sort_unstable_by_key(|statement| statement.registration.sequence_number);
        statements.into_iter().rev().for_each(RunningStatement::close);
    }

    /// Ends the statement without doing its pending work. If it has changed rows, a rollback must follow.
    pub fn abort(mut self) {
        self.registration.abort();
    }

    #[inline]
    fn has_pending_changes(&self) -> bool {
        self.changes_rows && !self.execution.is_done()
    }

    /// Calls `run` with the statement's executor state and an executor context for `scope`.
    #[inline]
    pub(crate) fn run_executor<T>(
        &mut self,
        scope: &StatementScope<'_>,
        run: impl FnOnce(&mut Execution, &ExecContext<'_>) -> PgResult<T>,
    ) -> PgResult<T> {
        let datafusion = if self.uses_datafusion { scope.tx.datafusion_for_plan(self.plan()) } else { None };
        let (env, mut storage) = (scope.env(), scope.storage_context());
        storage.offload_executor = datafusion.as_deref();
        if let Some(snapshot) = &self.snapshot {
            storage.snapshot = snapshot.clone();
        }
        self.with_execution(|execution| run(execution, &ExecContext { env: &env, storage: &storage }))
    }

    /// Passes the execution to a part of the executor that drives the plan's nodes itself: COPY FROM, or a foreign key
    /// action.
    ///
    /// # Errors
    /// Returns any error from `run`. The statement is then aborted.
    #[inline]
    pub fn with_execution<T>(&mut self, run: impl FnOnce(&mut Execution) -> PgResult<T>) -> PgResult<T> {
        if self.is_aborted() {
            return Err(aborted_statement_error());
        }
        self.registration.may_have_written = self.changes_rows;
        let result = run(&mut self.execution);
        if result.is_err() {
            self.registration.abort();
        } else if self.changes_rows && self.execution.is_done() {
            self.registration.mark_complete();
        }
        result
    }

    /// Whether the statement has failed or its subtransaction has been rolled back.
    #[inline]
    pub fn is_aborted(&self) -> bool {
        self.registration.is_aborted()
    }
}

#[cold]
fn aborted_statement_error() -> PgError {
    PgError::internal("a statement was resumed after it had been aborted")
}
