//! The life cycle of a running statement: start, fetch, and finish or abort. Every caller of the executor goes through it.

use crate::client::{Client, OutputColumn};
use crate::in_use::{Owner, Registration};
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{EachRow, ExecContext, Execution};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::explain::Measurements;
use redoubt_plan::{NodeKind, Plan};
use redoubt_txn::Snapshot;
use std::sync::Arc;

/// As a limit, this asks for all rows.
pub const ALL_ROWS: u64 = u64::MAX;

/// A plan that has been started. Its tables are in use until it ends.
///
/// It ends by [`finish`](Self::finish), [`close`](Self::close) or [`abort`](Self::abort), by an error of its own, or by a
/// rollback of its subtransaction. So an owner that fails may simply drop it, because a rollback follows. If a commit follows
/// instead, that is a bug, which [`Transaction::check_statements_ended`] reports.
#[must_use]
pub struct RunningStatement {
    execution: Box<Execution>,
    registration: Registration,
    /// Rows are read with this snapshot, in place of the scope's.
    snapshot: Option<Snapshot>,
    fetched: u64,
    changes_rows: bool,
    uses_datafusion: bool,
}

/// Whether a plan inserts, updates or deletes rows anywhere, or has been rewritten by rules. Locking rows does not count.
#[inline]
pub fn changes_rows(plan: &Plan) -> bool {
    !plan.read_only
        && (plan.rewritten.is_some()
            || plan.nodes.iter().any(|node| matches!(node.kind, NodeKind::ModifyTable(_))))
}

impl StatementScope<'_> {
    /// Starts a plan whose tables are locked. A cached plan reuses the execution of its last run.
    #[inline]
    pub fn start(&self, plan: &Arc<Plan>, params: &[Datum], owner: Owner) -> RunningStatement {
        RunningStatement::new(self.tx, self.execution_of(plan, params), owner)
    }

    /// Starts a plan, hands up to `limit` rows to `each`, and finishes it. Returns what [`RunningStatement::finish`] does.
    ///
    /// # Errors
    /// Those of the statement and of `each`.
    pub fn run(
        &self,
        plan: &Arc<Plan>,
        params: &[Datum],
        owner: Owner,
        limit: u64,
        each: EachRow<'_>,
    ) -> PgResult<u64> {
        let mut statement = self.start(plan, params, owner);
        statement.fetch(self, limit, each)?;
        statement.finish(self)
    }
}

impl Transaction<'_> {
    /// As [`StatementScope::start`], but always with a new execution.
    pub fn start_new(self, plan: &Arc<Plan>, params: &[Datum], owner: Owner) -> RunningStatement {
        RunningStatement::new(self, Box::new(Execution::new(plan.clone(), params)), owner)
    }

    /// The same for EXPLAIN ANALYZE, which counts the rows and loops of every node and, with `timing`, their times.
    pub fn start_measured(
        self,
        plan: &Arc<Plan>,
        params: &[Datum],
        owner: Owner,
        timing: bool,
    ) -> RunningStatement {
        let mut statement = self.start_new(plan, params, owner);
        statement.execution.measure(timing);
        statement
    }
}

impl RunningStatement {
    #[inline]
    fn new(tx: Transaction<'_>, execution: Box<Execution>, owner: Owner) -> RunningStatement {
        let plan = execution.plan();
        let (changes_rows, uses_datafusion) = (changes_rows(plan), plan.offloaded().next().is_some());
        let registration = tx.register(plan, owner, changes_rows);
        RunningStatement {
            execution,
            registration,
            snapshot: None,
            fetched: 0,
            changes_rows,
            uses_datafusion,
        }
    }

    /// Notes that its owner stores its rows in a table, which is then in use too.
    pub fn fills(&mut self, table: Oid) {
        self.registration.add_target(table);
    }

    /// Makes it read rows with an older snapshot than that of the scope it is fetched in.
    pub fn read_as_of(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Hands it to an outer subtransaction: that in which its portal was bound.
    pub fn move_to_subtransaction(&mut self, level: usize) {
        self.registration.set_level(level);
    }

    /// Has its plan logged when it finishes, if `auto_explain` asks for that.
    #[inline]
    pub fn begin_auto_explain(&mut self, tx: Transaction<'_>) {
        tx.begin_auto_explain(&mut self.execution);
    }

    /// Promises that all rows will be fetched with no other statement in between, so that some may be computed early.
    #[inline]
    pub fn will_fetch_all(&mut self) {
        self.execution.will_fetch_all();
    }

    /// Its plan.
    #[inline]
    pub fn plan(&self) -> &Arc<Plan> {
        self.execution.plan()
    }

    /// See [`changes_rows`].
    #[inline]
    pub fn changes_rows(&self) -> bool {
        self.changes_rows
    }

    /// The executor's state, which tells where the current row is stored.
    pub fn execution(&self) -> &Execution {
        &self.execution
    }

    /// The row that was fetched last.
    #[inline]
    pub fn row(&self) -> &[Datum] {
        self.execution.row()
    }

    /// What EXPLAIN ANALYZE has measured so far.
    pub fn measurements(&mut self) -> Measurements {
        self.execution.measurements()
    }

    /// Fetches the next [`row`](Self::row), and says whether there was one.
    ///
    /// # Errors
    /// Those of the statement, which is aborted then.
    pub fn next_row(&mut self, scope: &StatementScope<'_>) -> PgResult<bool> {
        let has_row = self.drive(scope, |execution, context| execution.next(context))?;
        self.fetched += u64::from(has_row);
        Ok(has_row)
    }

    /// Hands up to `limit` rows to `each`, and says how many. If they are fewer, there are no more.
    ///
    /// # Errors
    /// Those of the statement and of `each`. The statement is aborted then.
    pub fn fetch(&mut self, scope: &StatementScope<'_>, limit: u64, each: EachRow<'_>) -> PgResult<u64> {
        let rows = self.drive(scope, |execution, context| execution.fetch(context, limit, each))?;
        self.fetched += rows;
        Ok(rows)
    }

    /// As [`fetch`](Self::fetch), but sends the rows to a client.
    ///
    /// # Errors
    /// Those of the statement and of the connection.
    #[inline]
    pub fn send(
        &mut self,
        scope: &StatementScope<'_>,
        columns: &[OutputColumn],
        limit: u64,
        client: &mut dyn Client,
    ) -> PgResult<u64> {
        if limit == ALL_ROWS {
            self.will_fetch_all();
        }
        // A query may have rows without columns.
        let has_rows = !columns.is_empty() || self.plan().command == CommandType::Select;
        let rows = self.drive(scope, |execution, context| match has_rows {
            true => client.data_rows(columns, execution, context, limit),
            false => execution.fetch(context, limit, &mut |_| Ok(())),
        })?;
        self.fetched += rows;
        Ok(rows)
    }

    /// An owner that lets other statements run between two fetches calls this first. A statement that changes rows then runs
    /// to its end, checks and triggers included, and keeps its result to be fetched. Its tables are no longer in use.
    ///
    /// # Errors
    /// Those of the statement.
    pub fn complete_changes(&mut self, scope: &StatementScope<'_>) -> PgResult<()> {
        if !self.has_pending_changes() {
            return Ok(());
        }
        self.drive(scope, |execution, context| execution.run_and_keep_rows(context))
    }

    /// Makes a row of a query that was fetched before, counted from 0, the next one. If the plan keeps no rows, it goes back to
    /// the start instead. Returns the number of the next row.
    pub fn go_back(&mut self, row: u64, params: &[Datum]) -> u64 {
        assert!(!self.changes_rows, "a statement that changes rows runs only once");
        if self.execution.go_back(row as usize) {
            return row;
        }
        *self.execution = Execution::new(self.plan().clone(), params);
        0
    }

    /// Ends it, however few rows were fetched. Pending writes are done, foreign keys are checked and AFTER triggers fire.
    /// Returns the number of rows that were changed or, of a query, fetched.
    ///
    /// # Errors
    /// Those of that work.
    #[inline]
    pub fn finish(self, scope: &StatementScope<'_>) -> PgResult<u64> {
        self.finish_as(scope, None)
    }

    /// The same, with the text that `auto_explain` logs if it is not the client's.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    pub fn finish_as(mut self, scope: &StatementScope<'_>, text: Option<&str>) -> PgResult<u64> {
        if self.has_pending_changes() {
            self.drive(scope, |execution, context| execution.finish(context))?;
        }
        if !self.registration.complete() {
            return Err(was_aborted());
        }
        let is_query = self.plan().command == CommandType::Select;
        let rows = if is_query { self.fetched } else { self.execution.processed() };
        scope.end_auto_explain(&mut self.execution, text);
        scope.keep_execution(self.execution);
        Ok(rows)
    }

    /// Ends a statement that has no work left, and so needs no scope: a query, or one whose changes are complete. Any other
    /// counts as dropped.
    pub fn close(mut self) {
        if !self.has_pending_changes() {
            self.registration.complete();
        }
    }

    /// Closes several, the newest first, because the register is quickest at removing its last entry.
    pub fn close_all(mut statements: Vec<RunningStatement>) {
        statements.sort_unstable_by_key(|statement| statement.registration.number);
        statements.into_iter().rev().for_each(RunningStatement::close);
    }

    /// Ends it without its pending work. If it has changed rows, a rollback must follow.
    pub fn abort(mut self) {
        self.registration.abort();
    }

    #[inline]
    fn has_pending_changes(&self) -> bool {
        self.changes_rows && !self.execution.is_done()
    }

    /// Runs the executor in a scope.
    #[inline]
    pub(crate) fn drive<T>(
        &mut self,
        scope: &StatementScope<'_>,
        run: impl FnOnce(&mut Execution, &ExecContext<'_>) -> PgResult<T>,
    ) -> PgResult<T> {
        let datafusion = if self.uses_datafusion { scope.tx.datafusion_for(self.plan()) } else { None };
        let (env, mut storage) = (scope.env(), scope.storage());
        storage.offload = datafusion.as_ref().map(|datafusion| datafusion as _);
        if let Some(snapshot) = &self.snapshot {
            storage.snapshot = snapshot.clone();
        }
        let was_in_executor = scope.tx.state.is_in_executor.replace(true);
        let result = self.lend(|execution| run(execution, &ExecContext { env: &env, storage: &storage }));
        scope.tx.state.is_in_executor.set(was_in_executor);
        result
    }

    /// Lends the execution to a part of the executor that runs the nodes itself: COPY FROM, or a foreign key's action.
    ///
    /// # Errors
    /// Those of `run`. The statement is aborted then.
    #[inline]
    pub fn lend<T>(&mut self, run: impl FnOnce(&mut Execution) -> PgResult<T>) -> PgResult<T> {
        if self.is_aborted() {
            return Err(was_aborted());
        }
        self.registration.may_have_written = self.changes_rows;
        let result = run(&mut self.execution);
        if result.is_err() {
            self.registration.abort();
        } else if self.changes_rows && self.execution.is_done() {
            self.registration.complete();
        }
        result
    }

    /// Whether it has failed, or its subtransaction has been rolled back.
    #[inline]
    pub fn is_aborted(&self) -> bool {
        self.registration.is_aborted()
    }
}

#[cold]
fn was_aborted() -> PgError {
    PgError::internal("a statement was resumed after it had been aborted")
}
