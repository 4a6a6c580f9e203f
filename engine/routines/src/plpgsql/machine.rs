//! The run-time state of a PL/pgSQL call: its variables, and the session state that its statements need.

use super::expression::Form;
use super::expression::{Columns, Expression, Origin, Value};
use super::linked::{Activation, UNVERIFIED};
use super::program::{Function, Slot, VariableType};
use crate::caller::Caller;
use redoubt_analyze::query::{ColumnType, CommandType};
use redoubt_catalog::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::StoreWriter;
use redoubt_functions::{Datum, Oid, TupleDesc, types};
use redoubt_plan::Plan;
use redoubt_statement::audit::AuditedPlan;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::in_use::Owner;
use redoubt_statement::nested::NestedMeter;
use redoubt_statement::run::{Bound, Planned};
use redoubt_statement::running::{ALL_ROWS, RunningStatement};
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Snapshot;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

/// The current position of a call, which its callees include in their reported context.
pub(crate) struct Frame {
    pub function: Arc<Function>,
    pub line: u32,
    pub doing: &'static str,
    /// The SQL fragment that the call is currently running.
    pub statement: Option<Origin>,
}

/// The interpreter state for one call of a PL/pgSQL function.
pub(super) struct Machine<'s> {
    pub caller: Caller<'s>,
    pub function: &'s Arc<Function>,
    /// The variables, followed by the working slots of the activation's programs.
    pub values: Vec<Datum>,
    pub activation: Box<Activation>,
    /// The environment of the calling statement.
    pub callers_env: Option<&'s StatementEnv<'s>>,
    /// The activation's generation while its stamp is known to be valid, and otherwise `UNVERIFIED`.
    pub verified: Cell<u64>,
    /// The environment in which the stamp was verified. `None` if it was verified in `scope`.
    pub verified_env: Option<&'s StatementEnv<'s>>,
    /// Whether only self-contained programs have run since `scope` was created.
    pub is_scope_fresh: Cell<bool>,
    /// Whether the call's [`Frame`] already shows the current statement.
    is_place_published: Cell<bool>,
    /// The types of the values that CASE statements are testing, by slot.
    tested: Vec<(Slot, ColumnType)>,
    /// For a trigger function, the row type and the columns of the trigger's table.
    pub table_row: Option<(Oid, TupleDesc)>,
    /// The transition tables of a trigger, which are only visible to this call.
    pub tables: Vec<(Arc<str>, ColumnType, Datum)>,
    /// The system columns of a trigger's OLD and NEW, if the function refers to any.
    pub system_rows: Vec<Datum>,
    /// The caller's snapshot, if the function is not VOLATILE and therefore uses it too.
    pub callers: Option<Snapshot>,
    /// The cached statement scope. It is reused until something happens that the next expression must see.
    pub scope: Option<Rc<StatementScope<'s>>>,
    /// Whether the call may not end transactions, because a query is waiting for its result.
    pub atomic: bool,
    /// Whether loops fetch rows in batches. They do if the call is atomic or was made inside a subtransaction.
    pub prefetches: bool,
    /// The result rows of a set-returning function, once it has returned any.
    pub results: Option<Box<StoreWriter>>,
    /// The value of the RETURN statement.
    pub returned: Option<Value>,
    /// The [`Expression::untyped_fields`] of the returned expression. These fields have become `text`, but error
    /// messages report them as untyped literals.
    pub returned_untyped: u64,
    /// The columns that the caller expects, if the function is declared to return `record`.
    pub expected: Option<TupleDesc>,
    /// The value of ROW_COUNT for GET DIAGNOSTICS.
    pub row_count: u64,
    /// The errors that exception handlers are currently handling, with the innermost last.
    pub handled: Vec<PgError>,
    /// The line of the current statement. `activity` is that statement's name, or a description of what else the
    /// function is doing.
    pub line: u32,
    pub doing: &'static str,
    /// Whether the error that is being propagated already has this function's context line.
    pub blamed: bool,
    /// The number of active loops over data-modifying queries. The transaction may not end inside one.
    pub writing_loops: u32,
    /// The bound cursors that have been opened under their declared names since their block was entered.
    pub open_cursors: Vec<Slot>,
    /// The value of `Routines::utilities_run` when the call started.
    pub utilities_before: u64,
}

impl<'s> Machine<'s> {
    #[inline]
    pub fn new(
        caller: Caller<'s>,
        function: &'s Arc<Function>,
        callers: Option<Snapshot>,
        atomic: bool,
    ) -> Self {
        let (activation, mut values) = function.activate();
        values[function.found].set(Datum::Bool(false));
        let prefetches = atomic || caller.tx.subtransactions() > 0;
        Machine {
            caller,
            values,
            function,
            activation,
            callers_env: None,
            verified: Cell::new(UNVERIFIED),
            verified_env: None,
            is_scope_fresh: Cell::new(false),
            is_place_published: Cell::new(true),
            tested: Vec::new(),
            table_row: None,
            tables: Vec::new(),
            system_rows: Vec::new(),
            callers,
            scope: None,
            atomic,
            prefetches,
            results: None,
            returned: None,
            returned_untyped: 0,
            expected: None,
            row_count: 0,
            handled: Vec::new(),
            line: 0,
            doing: "",
            blamed: false,
            writing_loops: 0,
            open_cursors: Vec::new(),
            utilities_before: caller.routines.utilities_run.get(),
        }
    }

    /// Returns the current type of a variable.
    pub fn type_of(&self, slot: Slot) -> ColumnType {
        match &self.function.variables[slot].ty {
            VariableType::Value(ty) | VariableType::Row(ty, _) => *ty,
            VariableType::Record => {
                // For function resolution, a record that contains a table's row has that table's row type.
                let type_oid = self.columns_of(slot).map_or(types::RECORD, |(type_oid, _)| type_oid);
                ColumnType { type_oid, typmod: -1, collation: 0 }
            }
            VariableType::Tested => self.tested_type(slot),
        }
    }

    /// Returns the type and columns of the row that a `record` variable currently contains. A trigger's NEW and OLD
    /// have the table's columns even if the event has no such row, in which case their value is NULL.
    #[inline]
    pub fn columns_of(&self, slot: Slot) -> Option<(Oid, &TupleDesc)> {
        match &self.values[slot] {
            Datum::Record(record) => Some((record.type_oid, &record.desc)),
            _ => {
                let (new, old) = self.function.rows?;
                let (type_oid, desc) = self.table_row.as_ref()?;
                (slot == new || slot == old).then_some((*type_oid, desc))
            }
        }
    }

    /// Returns the type of the value that a CASE statement is testing.
    pub fn tested_type(&self, slot: Slot) -> ColumnType {
        let known = self.tested.iter().rev().find(|(tested, _)| *tested == slot);
        known.map_or(ColumnType { type_oid: types::TEXT, typmod: -1, collation: 0 }, |(_, ty)| *ty)
    }

    pub fn set_tested(&mut self, slot: Slot, value: Value) {
        self.tested.retain(|(tested, _)| *tested != slot);
        self.tested.push((slot, value.ty));
        self.values[slot] = value.datum;
    }

    /// Returns the cached statement scope, creating one if there is none. It may be old, so it is only sufficient for
    /// code that reads nothing but variables.
    pub fn kept_access(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        if let Some(scope) = &self.scope {
            self.before_users_code();
            return Ok(scope.clone());
        }
        self.new_access()
    }

    /// Returns a scope that reflects the current search path and catalogs, reusing the cached one if it still does.
    pub fn fresh_access(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        if self.is_scope_fresh.get() { self.kept_access() } else { self.new_access() }
    }

    /// Creates and caches a new statement scope.
    pub fn new_access(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        self.forget_scope();
        if self.callers.is_none() {
            // A VOLATILE function sees the effects of all earlier statements, including what its caller has done so
            // far.
            self.caller.tx.txn().advance_command()?;
        }
        let scope = Rc::new(look(self.caller.tx, self.callers.as_ref())?);
        self.scope = Some(scope.clone());
        Ok(scope)
    }

    /// Discards the cached scope, because something has happened that the next expression must see.
    pub fn forget_scope(&mut self) {
        self.before_users_code();
        self.scope = None;
    }

    /// Prepares for running user code, which may read this call's position and may change settings or catalogs. Every
    /// method that returns a scope calls this.
    #[inline]
    fn before_users_code(&self) {
        self.verified.set(UNVERIFIED);
        self.is_scope_fresh.set(false);
        if !self.is_place_published.replace(true)
            && let Some(frame) = self.caller.routines.stack.borrow_mut().last_mut()
        {
            (frame.line, frame.doing, frame.statement) = (self.line, self.doing, None);
        }
    }

    /// Sets the current line and activity.
    #[inline(always)]
    pub fn set_place(&mut self, place: (u32, &'static str)) {
        (self.line, self.doing) = place;
        self.is_place_published.set(false);
    }

    /// Returns the caller's environment if it sees the current catalogs. An environment whose search path is only
    /// `pg_catalog` is excluded: that path is used for reading stored SQL text, and called functions must not inherit
    /// it.
    pub fn current_callers_env(&self) -> Option<&'s StatementEnv<'s>> {
        self.callers_env.filter(|env| env.catalog.version().is_some() && !matches!(env.path, [PG_CATALOG]))
    }

    /// Runs a catalog lookup by OID, in the caller's environment if possible and otherwise in the cached scope.
    pub fn look_up<T>(&mut self, find: impl FnOnce(CatalogView<'_>) -> PgResult<T>) -> PgResult<T> {
        match self.current_callers_env() {
            Some(env) => find(env.catalog),
            None => find(self.kept_access()?.catalog()),
        }
    }

    /// Evaluates an expression.
    pub fn value(&mut self, expression: &Expression) -> PgResult<Value> {
        if !self.is_ready(expression.number)? {
            return self.check_and_compute(expression);
        }
        let output = self.run_ready(expression.number).map_err(|error| expression.blame_position(error))?;
        Ok(self.take_output(output))
    }

    /// The slow path of `evaluate`, for an expression that has no verified program.
    #[inline(never)]
    pub fn check_and_compute(&mut self, expression: &Expression) -> PgResult<Value> {
        if let Some(value) = expression.simple_value(self)? {
            return Ok(value);
        }
        let mut rows = self.start(expression)?;
        let about = |error: PgError| error.context(format!("query: {}", expression.origin.text));
        let [(_, ty)] = rows.columns[..] else {
            let count = rows.columns.len();
            let message = format!("query returned {count} column{}", if count == 1 { "" } else { "s" });
            return Err(about(PgError::new(code::SYNTAX_ERROR, message)));
        };
        let mut datum = Datum::Null;
        if rows.next(self)? {
            datum = rows.row()[0].clone();
            if rows.next(self)? {
                let message = "query returned more than one row";
                return Err(about(PgError::new(code::CARDINALITY_VIOLATION, message)));
            }
        }
        rows.finish(self)?;
        Ok(Value { datum, ty })
    }

    /// Starts running a query.
    pub fn start(&mut self, expression: &Expression) -> PgResult<Running<'s>> {
        self.begin_statement()?;
        let (planned, columns) = expression.plan(self).map_err(|error| expression.blame(error))?;
        let values = expression.values(self);
        self.run_plan(planned, &values, columns, expression.origin.clone())
    }

    /// Prepares for a new statement, so that it sees the effects of the statements before it.
    pub fn begin_statement(&mut self) -> PgResult<()> {
        self.forget_scope();
        if self.callers.is_none() { self.caller.tx.txn().advance_command() } else { Ok(()) }
    }

    /// Returns an error if the function is not VOLATILE, because it may not run the command `tag`.
    pub fn check_volatile(&self, tag: &str) -> PgResult<()> {
        if self.callers.is_none() {
            return Ok(());
        }
        let message = format!("{tag} is not allowed in a non-volatile function");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }

    /// Records the running SQL fragment in this call's frame, so that callees can report it as context.
    pub fn publish_statement(&self, statement: Option<&Origin>) {
        self.before_users_code();
        if let Some(frame) = self.caller.routines.stack.borrow_mut().last_mut() {
            frame.statement = statement.cloned();
        }
    }

    /// Starts running a plan, which must have been built or revalidated after [`Machine::begin_statement`].
    pub fn run_plan(
        &mut self,
        Planned { plan, param_types, .. }: Planned,
        values: &[Datum],
        columns: Columns,
        origin: Origin,
    ) -> PgResult<Running<'s>> {
        self.publish_statement(Some(&origin));
        if !plan.read_only {
            let tag = match plan.command {
                CommandType::Select => "SELECT FOR UPDATE",
                CommandType::Insert => "INSERT",
                CommandType::Update => "UPDATE",
                CommandType::Delete => "DELETE",
                CommandType::Merge => "MERGE",
            };
            self.check_volatile(tag).map_err(|error| origin.blame(error))?;
        }
        let scope = self.kept_access()?;
        let meter = NestedMeter::new(self.caller.tx, Some(&plan));
        let mut values = std::borrow::Cow::Borrowed(values);
        if self.utilities_before != self.caller.routines.utilities_run.get() {
            for value in values.to_mut() {
                // Update row values to their types' current columns, because sorts and index keys compare whole rows. A
                // field that cannot be converted causes an error only where it is used.
                let _unfit = value.conform(&scope.env());
            }
        }
        let mut audit = AuditedPlan::default();
        if self.caller.tx.is_audited() && is_statement(&origin, &plan) {
            let text =
                if matches!(origin.form, Form::Perform) { &statement_text(&origin) } else { &*origin.text };
            audit = self.caller.tx.audit_plan(&plan, Some(text), Bound::numbered(&param_types, &values))?;
        }
        let mut statement = scope.start(&plan, &values, Owner::Inner);
        if is_statement(&origin, &plan) {
            statement.begin_auto_explain(self.caller.tx);
        }
        Ok(Running { scope, statement, columns, origin, meter, audit, is_looped_over: false })
    }
}

/// A running statement, with the information needed for error context, statistics and auditing.
pub(super) struct Running<'s> {
    pub scope: Rc<StatementScope<'s>>,
    pub statement: RunningStatement,
    pub columns: Columns,
    pub origin: Origin,
    pub meter: NestedMeter,
    pub audit: AuditedPlan<'s>,
    /// Whether a FOR loop reads the statement. As with a cursor, errors then do not mention the statement.
    is_looped_over: bool,
}

impl Running<'_> {
    /// Prepares the statement for a FOR loop, whose body runs between rows. Any data modifications are completed now.
    pub fn begin_loop(&mut self, machine: &Machine<'_>) -> PgResult<()> {
        self.is_looped_over = true;
        machine.publish_statement(None);
        let completed = self.meter.around(|| self.statement.complete_changes(&self.scope));
        completed.map_err(|error| self.blame(error))
    }

    /// Fetches the next row. Returns false if there are no more.
    pub fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        machine.before_users_code();
        let has_row = self.meter.around(|| self.statement.next_row(&self.scope));
        has_row.map_err(|error| self.blame(error))
    }

    #[cold]
    fn blame(&self, error: PgError) -> PgError {
        if self.is_looped_over { blame_in_loop(&self.origin, error) } else { self.origin.blame(error) }
    }

    /// Passes all remaining rows to `each`, and returns their number.
    pub fn fetch_all(
        &mut self,
        machine: &Machine<'_>,
        each: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<u64> {
        machine.before_users_code();
        let count = self.meter.around(|| self.statement.fetch(&self.scope, ALL_ROWS, each));
        count.map_err(|error| self.blame(error))
    }

    pub fn row(&self) -> &[Datum] {
        self.statement.row()
    }

    /// Finishes the statement, and returns the number of rows that it modified or returned. Later statements see its
    /// effects.
    pub fn finish(self, machine: &mut Machine<'_>) -> PgResult<u64> {
        let Running { scope, statement, origin, mut meter, mut audit, .. } = self;
        let is_counted = is_statement(&origin, statement.plan());
        let rows = meter.around(|| statement.finish_as(&scope, Some(&origin.text)));
        let rows = rows.map_err(|error| origin.blame(error))?;
        if is_counted {
            audit.finish(rows);
            meter.finish(machine.caller.tx, rows, || statement_text(&origin));
        }
        machine.publish_statement(None);
        machine.forget_scope();
        Ok(rows)
    }

    /// Cleans up a failed statement whose error is not going to be raised.
    pub fn abort(self, machine: &mut Machine<'_>) {
        self.statement.abort();
        machine.publish_statement(None);
        machine.forget_scope();
    }
}

/// Annotates an error from a loop's query with the query's text, but only if the error has a position in that text.
pub(super) fn blame_in_loop(origin: &Origin, error: PgError) -> PgError {
    if error.fields().position.is_none() { error } else { origin.blame(error) }
}

/// Whether a fragment counts as a statement for statistics and auditing. An expression that reads no table does not.
pub(super) fn is_statement(origin: &Origin, plan: &Plan) -> bool {
    matches!(origin.form, Form::Statement | Form::Perform) || !plan.ranges.is_empty()
}

pub(super) fn statement_text(Origin { text, form }: &Origin) -> String {
    match form {
        Form::Statement => text.to_string(),
        Form::Assignment(value_at) => format!("SELECT {}", text[*value_at..].trim_start()),
        Form::Value | Form::Argument(_) | Form::Perform => format!("SELECT {}", text.trim_start()),
    }
}

/// Creates the statement scope for a function: with the caller's snapshot if one is given, and otherwise with a current
/// one.
pub(super) fn look<'s>(tx: Transaction<'s>, callers: Option<&Snapshot>) -> PgResult<StatementScope<'s>> {
    match callers {
        Some(snapshot) => StatementScope::new(tx, snapshot.clone()),
        None => StatementScope::current(tx),
    }
}
