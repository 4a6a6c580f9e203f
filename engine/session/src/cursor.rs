//! Cursors: DECLARE, FETCH, MOVE and CLOSE, and the protocol's named portals for queries.
//!
//! The executor only runs forward. A scrollable cursor either stores its rows (SCROLL, and WITH HOLD after its
//! transaction), or is re-executed from the start under its own snapshot. Re-execution is used where PostgreSQL would
//! run the plan backward, and gives the same rows in the same order.

pub(crate) mod current_of;
mod declaration;
mod errors;
pub(crate) mod from_portal;
mod in_routines;
mod row_store;
pub(crate) mod view;

use crate::session::Session;
use declaration::{check_declaration, supports_backward_scan};
use errors::forward_only_error;
pub(crate) use errors::{cursor_not_found_error, portal_cannot_run_error};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::StoreWriter;
use redoubt_functions::{Datum, Env};
use redoubt_plan::Plan;
use redoubt_routines::caller::{CursorQuery, RowSink};
use redoubt_sql::tree::{DeclareCursor, DmlStatement, Fetch, FetchDirection};
use redoubt_statement::client::{Client, Format, OutputColumn};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::RunningStatement;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::table_definitions::TableDefinitions;
use redoubt_txn::Snapshot;
use row_store::CursorRowStore;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// How a cursor scrolls backward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScrollMethod {
    /// The cursor cannot scroll backward.
    Never,
    /// The query is re-executed from the start.
    Rescan,
    /// The rows are stored and read back.
    Materialize,
}

/// A declared cursor.
pub(crate) struct Cursor {
    query: CursorQuery,
    /// The cursor's columns, in text format.
    text_columns: Arc<[OutputColumn]>,
    params: Vec<Datum>,
    /// The query string that declared the cursor.
    pub(crate) text: Arc<str>,
    declared_at_us: i64,
    is_binary: bool,
    pub(crate) columns: Arc<[OutputColumn]>,
    scroll: ScrollMethod,
    is_holdable: bool,
    /// Whether a FETCH has failed, after which the cursor's position is unknown.
    has_failed: bool,
    /// The number of open savepoints when the cursor was declared. Rolling back to one of those savepoints closes the
    /// cursor.
    savepoint_level: usize,
    /// The cursor's snapshot, or `None` once all of its rows are stored.
    snapshot: Option<Snapshot>,
    /// The running statement. A query starts when the cursor is opened, and a data-modifying statement at the first
    /// fetch.
    statement: Option<RunningStatement>,
    /// For a data-modifying statement that has not started yet: the definitions of its tables when the cursor was
    /// opened.
    table_definitions_at_open: Option<TableDefinitions>,
    /// The number of rows that the statement has returned.
    returned_row_count: u64,
    rows: CursorRowStore,
    /// The current row number, starting at 1. It is 0 before the first row, and the row count plus one after the last.
    position: u64,
    /// The total number of rows, once it is known.
    total_row_count: Option<u64>,
}

impl Session {
    /// Executes DECLARE.
    pub(crate) fn declare_cursor(
        &self,
        declare: &DeclareCursor,
        text: &str,
        bound: BoundParams<'_>,
    ) -> PgResult<()> {
        if declare.name.as_str().is_empty() {
            let message = "invalid cursor name: must not be empty";
            return Err(PgError::new(code::INVALID_CURSOR_NAME, message));
        }
        self.tx().ensure_transaction()?;
        let planned = self.plan_cursor(declare, &bound.to_analyzer_params(), PlanOptions::default())?;
        if !declare.hold
            && self.state.modes.call_depth.get() == 0
            && !self.transaction_block.is_inside_block()
        {
            let message = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(PgError::new(code::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        self.declare_planned_cursor(declare, text, planned, bound.values)
    }

    pub(crate) fn plan_cursor(
        &self,
        declare: &DeclareCursor,
        params: &redoubt_analyze::Params,
        options: PlanOptions<'_>,
    ) -> PgResult<PlannedStatement> {
        let select = DmlStatement::Select(declare.query.clone());
        let mut planned =
            self.tx().plan_with(&select, params, &PlanOptions { is_cursor: true, ..options })?;
        if declare.scroll == Some(true)
            && let Some(plan) = Arc::get_mut(&mut planned.plan)
            && !supports_backward_scan(plan, plan.root)
        {
            plan.add_material_on_top();
        }
        Ok(planned)
    }

    fn declare_planned_cursor(
        &self,
        declare: &DeclareCursor,
        text: &str,
        planned: PlannedStatement,
        values: &[Datum],
    ) -> PgResult<()> {
        if declare.hold {
            self.tx().check_not_restricted("create a cursor WITH HOLD")?;
        }
        let scroll = check_declaration(declare, &planned.plan)?;
        let name = declare.name.as_str();
        if self.cursors.borrow().contains_key(name) || self.portals.get(name).is_some() {
            return Err(PgError::new(code::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        let format = if declare.binary { Format::Binary } else { Format::Text };
        let columns =
            planned.columns.iter().map(|column| OutputColumn { format, ..column.clone() }).collect();
        let cursor = self.new_cursor(CursorQuery::Planned(planned), values.to_vec(), scroll, text)?;
        let cursor = Cursor { is_binary: declare.binary, columns, is_holdable: declare.hold, ..cursor };
        self.cursors.borrow_mut().insert(name.to_string(), cursor);
        Ok(())
    }

    fn new_cursor(
        &self,
        query: CursorQuery,
        params: Vec<Datum>,
        scroll: ScrollMethod,
        text: &str,
    ) -> PgResult<Cursor> {
        let (tx, columns) = (self.tx(), self.audit_and_describe_cursor(&query, &params, text)?);
        let snapshot = tx.txn().statement_snapshot()?;
        Ok(Cursor {
            table_definitions_at_open: match &query {
                CursorQuery::Modifying(planned, ..) => Some(TableDefinitions::capture(tx, &planned.plan)?),
                _ => None,
            },
            statement: match &query {
                CursorQuery::Planned(planned) => {
                    let mut statement =
                        tx.start_with_new_execution(&planned.plan, &params, StatementCallerKind::Client);
                    statement.prune_partitions(tx, &snapshot)?;
                    Some(statement)
                }
                _ => None,
            },
            snapshot: Some(snapshot),
            text_columns: columns.clone(),
            columns,
            query,
            params,
            text: text.into(),
            declared_at_us: self.info.statement_timestamp_us,
            is_binary: false,
            scroll,
            is_holdable: false,
            has_failed: false,
            savepoint_level: self.tx().subtransaction_depth(),
            returned_row_count: 0,
            rows: if scroll == ScrollMethod::Materialize {
                CursorRowStore::with_row_locations()
            } else {
                CursorRowStore::default()
            },
            position: 0,
            total_row_count: None,
        })
    }

    /// Runs `f` on a cursor, which is removed from the session's table during the call. An error marks the cursor as
    /// failed.
    fn with_cursor<T>(&self, name: &str, f: impl FnOnce(&mut Cursor) -> PgResult<T>) -> PgResult<T> {
        self.convert_portal_to_cursor(name)?;
        let found = self.cursors.borrow_mut().remove(name);
        let mut cursor = found.ok_or_else(|| cursor_not_found_error(name))?;
        self.running_cursor_rows.borrow_mut().push(cursor.view_row(name));
        let result = if cursor.has_failed { Err(portal_cannot_run_error(name)) } else { f(&mut cursor) };
        self.running_cursor_rows.borrow_mut().pop();
        if result.is_err() {
            (cursor.has_failed, cursor.rows) = (true, CursorRowStore::default());
            cursor.statement.take().into_iter().for_each(RunningStatement::abort);
        }
        self.reinsert_cursor(name.to_string(), cursor);
        result
    }

    /// Puts back a cursor that was removed while it ran. If functions in its query have opened another cursor of the
    /// same name, that one is closed.
    fn reinsert_cursor(&self, name: String, cursor: Cursor) {
        self.cursors.borrow_mut().insert(name, cursor).into_iter().for_each(Cursor::close);
    }

    /// Executes FETCH or MOVE, and returns the command tag.
    pub(crate) fn fetch_cursor(&self, fetch: &Fetch, client: &mut dyn Client) -> PgResult<String> {
        let name = fetch.cursor.as_str();
        self.tx().ensure_transaction()?;
        let rows = self.with_cursor(name, |cursor| self.fetch_from_cursor(cursor, fetch, client))?;
        Ok(format!("{} {rows}", if fetch.is_move { "MOVE" } else { "FETCH" }))
    }

    fn fetch_from_cursor(
        &self,
        cursor: &mut Cursor,
        fetch: &Fetch,
        client: &mut dyn Client,
    ) -> PgResult<u64> {
        if fetch.is_move {
            return match fetch.direction {
                FetchDirection::Backward(count @ 1..) => cursor.step_back(count as u64),
                direction => cursor.fetch(self, direction, &mut |_, _| Ok(())),
            };
        }
        let columns = self.begin_result_rows(cursor.fetched_columns(self), client)?;
        self.send_cursor_rows(cursor, fetch.direction, &columns, client)
    }

    fn send_cursor_rows(
        &self,
        cursor: &mut Cursor,
        direction: FetchDirection,
        columns: &[OutputColumn],
        client: &mut dyn Client,
    ) -> PgResult<u64> {
        cursor.fetch(self, direction, &mut |row, env| client.data_row(columns, row, env))
    }

    /// The columns that FETCH returns.
    pub(crate) fn fetch_result_columns(&self, fetch: &Fetch) -> Option<Arc<[OutputColumn]>> {
        // The FETCH itself reports any error.
        self.convert_portal_to_cursor(fetch.cursor.as_str()).ok()?;
        let cursors = self.cursors.borrow();
        cursors
            .get(fetch.cursor.as_str())
            .filter(|_| !fetch.is_move)
            .map(|cursor| cursor.text_columns.clone())
    }

    /// Executes CLOSE, or CLOSE ALL if `name` is `None`.
    pub(crate) fn close_cursor(&self, name: Option<&str>) -> PgResult<()> {
        let Some(name) = name else {
            self.portals.clear();
            self.close_cursors(|_| true);
            return Ok(());
        };
        // A routine's cursor variable may hold an empty name, but that never refers to the unnamed portal.
        if name.is_empty() {
            return self
                .cursors
                .borrow_mut()
                .remove(name)
                .map(Cursor::close)
                .ok_or_else(|| cursor_not_found_error(name));
        }
        if self.close_portal(name) { Ok(()) } else { Err(cursor_not_found_error(name)) }
    }

    /// Closes the portal or cursor with this name, and returns whether it existed.
    pub(crate) fn close_portal(&self, name: &str) -> bool {
        self.failed_portals.borrow_mut().retain(|failed| failed != name);
        self.portals.close(name) || self.cursors.borrow_mut().remove(name).map(Cursor::close).is_some()
    }

    /// Returns the names of the portals and cursors that are closed by a rollback to the savepoint at `level`.
    pub(crate) fn portals_closed_by_rollback(&self, level: usize) -> Vec<String> {
        let (mut names, cursors) = (self.portals.names_since_savepoint(level), self.cursors.borrow());
        let closed =
            cursors.iter().filter(|(_, cursor)| cursor.snapshot.is_some() && cursor.savepoint_level >= level);
        names.extend(closed.map(|(name, _)| name.clone()));
        names
    }

    fn close_cursors(&self, is_chosen: impl Fn(&Cursor) -> bool) {
        let mut cursors = self.cursors.borrow_mut();
        let chosen = cursors.extract_if(|_, cursor| is_chosen(cursor));
        RunningStatement::close_all(chosen.filter_map(|(_, cursor)| cursor.statement).collect());
    }

    /// Whether this transaction has declared a cursor WITH HOLD.
    pub(crate) fn has_new_held_cursor(&self) -> bool {
        self.cursors.borrow().values().any(|cursor| cursor.is_holdable && cursor.snapshot.is_some())
    }

    /// Prepares the cursors for commit: WITH HOLD cursors store their remaining rows, and all others are closed.
    pub(crate) fn persist_holdable_cursors(&self) -> PgResult<()> {
        if self.cursors.borrow().is_empty() {
            return Ok(());
        }
        self.close_cursors(|cursor| !cursor.is_holdable || cursor.has_failed && cursor.snapshot.is_some());
        let (mut cursors, mut result) = (self.cursors.take(), Ok(()));
        for cursor in cursors.values_mut().filter(|cursor| cursor.snapshot.is_some()) {
            result = result.and_then(|()| cursor.materialize_all(self));
        }
        // Close any cursors that functions in these queries have opened. If a query failed, the rollback closes this
        // transaction's cursors.
        self.cursors.replace(cursors).into_values().for_each(Cursor::close);
        result
    }

    /// Closes the cursors declared at savepoint depth `above` or deeper, when that part of the transaction is rolled
    /// back.
    pub(crate) fn drop_cursors_from_depth(&self, above: usize) {
        self.close_cursors(|cursor| cursor.snapshot.is_some() && cursor.savepoint_level >= above);
    }

    /// Reassigns the cursors of released savepoints to the enclosing level. `savepoints` is the number of savepoints
    /// that remain open.
    pub(crate) fn reassign_cursors_to_parent_level(&self, savepoints: usize) {
        for cursor in self.cursors.borrow_mut().values_mut() {
            cursor.savepoint_level = cursor.savepoint_level.min(savepoints);
        }
    }
}

/// Sends a range of stored rows to `sink` in reverse order, and returns how many were sent.
fn emit_rows_backward(
    session: &Session,
    kept: &mut CursorRowStore,
    rows: RangeInclusive<u64>,
    sink: RowSink<'_>,
) -> PgResult<u64> {
    let scope = StatementScope::current(session.tx())?;
    let env = scope.env();
    rows.rev().try_fold(0, |count, row| {
        session.check_for_interrupts()?;
        sink(kept.values(row)?, &env).map(|()| count + 1)
    })
}

impl Cursor {
    /// Returns the plan that the cursor is running.
    fn plan(&self) -> Option<&Arc<Plan>> {
        self.statement.as_ref().map(RunningStatement::plan)
    }

    /// Closes the cursor's statement. A data-modifying statement has either been completed by the first fetch or never
    /// started.
    fn close(self) {
        self.statement.into_iter().for_each(RunningStatement::close);
    }

    /// Returns the result columns for a FETCH. In the simple protocol, the cursor's BINARY option determines their
    /// format; in the extended protocol, the FETCH's Bind message does.
    fn fetched_columns(&self, session: &Session) -> &Arc<[OutputColumn]> {
        if self.is_binary && session.portal_formats.is_none() { &self.columns } else { &self.text_columns }
    }

    /// Moves the cursor in a FETCH direction and sends the selected rows to `sink`. Returns the number of rows.
    fn fetch(&mut self, session: &Session, direction: FetchDirection, sink: RowSink<'_>) -> PgResult<u64> {
        use FetchDirection as D;
        self.run_modifying_statement(session)?;
        match direction {
            D::Forward(0) | D::Backward(0) | D::Relative(0) => self.refetch_current(session, sink),
            D::Forward(count) if count > 0 => self.fetch_forward(session, count as u64, sink),
            D::Backward(count) if count < 0 => self.fetch_forward(session, count.unsigned_abs(), sink),
            D::Forward(count) | D::Backward(count) => {
                self.fetch_backward(session, count.unsigned_abs(), sink)
            }
            D::Absolute(row) if row >= 0 => self.fetch_absolute(session, row as u64, sink),
            D::Absolute(row) => {
                self.check_can_scroll_backward()?;
                let count = self.count_all_rows(session)?;
                let back = row.unsigned_abs();
                self.fetch_absolute(session, (count + 1).saturating_sub(back), sink)
            }
            D::Relative(by) if by > 0 => {
                self.fetch_absolute(session, self.position.saturating_add(by as u64), sink)
            }
            D::Relative(by) => {
                self.check_can_scroll_backward()?;
                self.fetch_absolute(session, self.position.saturating_sub(by.unsigned_abs()), sink)
            }
        }
    }

    fn check_can_scroll_backward(&self) -> PgResult<()> {
        if self.scroll == ScrollMethod::Never { Err(forward_only_error()) } else { Ok(()) }
    }

    /// Rewinds the statement to the point where it had returned `delivered` rows, or to the start if the plan does not
    /// materialize its rows.
    fn rewind(&mut self, delivered: u64) {
        if let Some(statement) = &mut self.statement {
            self.returned_row_count = statement.rewind(delivered, &self.params);
        }
    }

    /// Fetches the current row again.
    fn refetch_current(&mut self, session: &Session, sink: RowSink<'_>) -> PgResult<u64> {
        if self.position == 0 || self.total_row_count.is_some_and(|count| self.position > count) {
            return Ok(0);
        }
        self.check_can_scroll_backward()?;
        self.emit_rows(session, self.position, self.position, sink)
    }

    fn fetch_forward(&mut self, session: &Session, count: u64, sink: RowSink<'_>) -> PgResult<u64> {
        let last = self.position.saturating_add(count);
        let passed = self.emit_rows(session, self.position + 1, last, sink)?;
        self.position = if passed == count { last } else { self.position_after_last_row() };
        Ok(passed)
    }

    /// Moves backward without reading any rows, and returns the number of rows skipped.
    fn step_back(&mut self, count: u64) -> PgResult<u64> {
        self.check_can_scroll_backward()?;
        let passed = count.min(self.position.saturating_sub(1));
        self.position = self.position.saturating_sub(count);
        Ok(passed)
    }

    fn fetch_backward(&mut self, session: &Session, count: u64, sink: RowSink<'_>) -> PgResult<u64> {
        let high = self.position.saturating_sub(1);
        let low = high + 1 - self.step_back(count)?;
        if low > high {
            return Ok(0);
        }
        if self.rows.contains(low) && self.rows.contains(high) {
            return emit_rows_backward(session, &mut self.rows, low..=high, sink);
        }
        let mut read = StoreWriter::new(session.tx().work_limits());
        let count = self.emit_rows(session, low, high, &mut |row, _| read.push(row.iter().cloned()))?;
        emit_rows_backward(session, &mut CursorRowStore::from_store(read.store), 1..=count, sink)
            .map(|_| high - low + 1)
    }

    /// Moves to the given row, and sends it to `sink` if it exists.
    fn fetch_absolute(&mut self, session: &Session, row: u64, sink: RowSink<'_>) -> PgResult<u64> {
        if row <= self.position && self.position > 0 {
            self.check_can_scroll_backward()?;
        }
        if row == 0 {
            self.position = 0;
            return Ok(0);
        }
        let passed = self.emit_rows(session, row, row, sink)?;
        self.position = if passed == 1 { row } else { self.position_after_last_row() };
        Ok(passed)
    }

    fn position_after_last_row(&self) -> u64 {
        self.total_row_count.map_or(self.position, |count| count + 1)
    }

    fn count_all_rows(&mut self, session: &Session) -> PgResult<u64> {
        if self.total_row_count.is_none() {
            self.emit_rows(session, u64::MAX, u64::MAX, &mut |_, _| Ok(()))?;
        }
        self.total_row_count.ok_or_else(|| PgError::internal("a cursor has an end"))
    }

    /// Sends the rows numbered `first` to `last` to `sink`, stopping at the end of the result. Returns how many were
    /// sent.
    fn emit_rows(&mut self, session: &Session, first: u64, last: u64, sink: RowSink<'_>) -> PgResult<u64> {
        self.run_utility(session)?;
        let scope = match &self.snapshot {
            Some(snapshot) => StatementScope::new(session.tx(), snapshot.clone())?,
            None => StatementScope::current(session.tx())?,
        };
        let env = scope.env();
        if self.scroll == ScrollMethod::Rescan && self.statement.is_some() && self.returned_row_count >= first
        {
            self.rewind(first - 1);
        }
        let (mut passed, mut next) = (0, first);
        while next <= last {
            if self.rows.contains(next) {
                session.check_for_interrupts()?;
                sink(self.rows.values(next)?, &env)?;
            } else if self.scroll != ScrollMethod::Materialize
                && self.total_row_count.is_none()
                && next == self.returned_row_count + 1
            {
                return Ok(passed + self.stream_rows(&scope, &env, last - self.returned_row_count, sink)?);
            } else if self.total_row_count.is_some_and(|count| next > count)
                || !self.advance_to_row(&scope, next)?
            {
                break;
            } else {
                let statement = self.statement.as_ref().expect("it has just delivered a row");
                sink(statement.current_row(), &env)?;
            }
            passed += 1;
            next += 1;
        }
        Ok(passed)
    }

    /// Sends the statement's next rows to `sink` in a single executor run, and returns how many were sent.
    fn stream_rows(
        &mut self,
        scope: &StatementScope<'_>,
        env: &dyn Env,
        limit: u64,
        sink: RowSink<'_>,
    ) -> PgResult<u64> {
        let Some(statement) = &mut self.statement else { return Ok(0) };
        let rows = statement.fetch(scope, limit, &mut |row| {
            self.returned_row_count += 1;
            sink(row, env)
        })?;
        self.total_row_count = (rows < limit).then_some(self.returned_row_count);
        Ok(rows)
    }

    /// Runs the statement until it has returned row number `row`. Returns false if it ends first.
    fn advance_to_row(&mut self, scope: &StatementScope<'_>, row: u64) -> PgResult<bool> {
        let Some(statement) = &mut self.statement else { return Ok(false) };
        let work = (self.scroll == ScrollMethod::Materialize).then(|| scope.tx.work_limits());
        while self.returned_row_count < row {
            if !statement.next_row(scope)? {
                self.total_row_count = Some(self.returned_row_count);
                return Ok(false);
            }
            self.returned_row_count += 1;
            if let Some(work) = &work {
                self.rows.push(work, statement)?;
            }
        }
        Ok(true)
    }

    /// Reads and stores all rows that may be fetched later, so that the cursor no longer needs its transaction.
    fn materialize_all(&mut self, session: &Session) -> PgResult<()> {
        if self.has_failed {
            // A failed cursor has no statement left, and its rows will never be fetched.
            self.snapshot = None;
            return Ok(());
        }
        match self.scroll {
            ScrollMethod::Materialize => {}
            // A utility statement has no `statement`, and stores all of its rows when it runs.
            ScrollMethod::Never if self.statement.is_none() => {}
            ScrollMethod::Never => self.rows = CursorRowStore::starting_after(self.returned_row_count),
            ScrollMethod::Rescan => self.rewind(0),
        }
        let scroll = std::mem::replace(&mut self.scroll, ScrollMethod::Materialize);
        self.total_row_count.take_if(|_| self.statement.is_some());
        let read = self.emit_rows(session, u64::MAX, u64::MAX, &mut |_, _| Ok(()));
        self.scroll = scroll;
        read?;
        self.statement.take().into_iter().for_each(RunningStatement::close);
        self.snapshot = None;
        Ok(())
    }
}
