//! A function that runs: its variables, and what its statements need of the session.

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

/// Where a call has got to, for the context that its callees report.
pub(crate) struct Frame {
    pub function: Arc<Function>,
    pub line: u32,
    pub doing: &'static str,
    /// The SQL that it is running.
    pub statement: Option<Origin>,
}

/// One call of a function.
pub(super) struct Machine<'s> {
    pub caller: Caller<'s>,
    pub function: &'s Arc<Function>,
    /// The variables, and behind them the slots of the activation's programs.
    pub values: Vec<Datum>,
    pub activation: Box<Activation>,
    /// The environment of the statement that waits for the call.
    pub callers_env: Option<&'s StatementEnv<'s>>,
    /// The activation's generation, while its stamp is known to hold.
    pub verified: Cell<u64>,
    /// What that was found in, unless it was `scope`.
    pub verified_env: Option<&'s StatementEnv<'s>>,
    /// Only self-contained programs have run since `scope` was made.
    pub is_scope_fresh: Cell<bool>,
    /// Its [`Frame`] has the statement at hand.
    is_place_published: Cell<bool>,
    /// The types of values that CASE statements test.
    tested: Vec<(Slot, ColumnType)>,
    /// Of a trigger for rows: the type and the columns of its table.
    pub table_row: Option<(Oid, TupleDesc)>,
    /// Tables that only this call has: the transition tables of a trigger.
    pub tables: Vec<(Arc<str>, ColumnType, Datum)>,
    /// The system columns of a trigger's OLD and NEW, if the function names any.
    pub system_rows: Vec<Datum>,
    /// What the caller sees, which a function sees too that changes nothing.
    pub callers: Option<Snapshot>,
    /// Kept while nothing happens that the next expression must see.
    pub scope: Option<Rc<StatementScope<'s>>>,
    /// It may not end transactions: a query waits for it.
    pub atomic: bool,
    /// Its loops fetch rows in batches: it is atomic, or was called within a subtransaction.
    pub prefetches: bool,
    /// The rows of a function that returns a set, once it has returned any.
    pub results: Option<Box<StoreWriter>>,
    /// What RETURN has given.
    pub returned: Option<Value>,
    /// [`Expression::untyped_fields`] of that. They are texts here, but an error calls them what the author wrote.
    pub returned_untyped: u64,
    /// The columns that the caller expects where the function is declared to return any.
    pub expected: Option<TupleDesc>,
    /// ROW_COUNT.
    pub row_count: u64,
    /// The errors that are being handled, innermost last.
    pub handled: Vec<PgError>,
    /// The statement at hand, or what the function does besides.
    pub line: u32,
    pub doing: &'static str,
    /// The error on its way knows already where in this function it comes from.
    pub blamed: bool,
    /// Loops over rows of queries that write: no transaction may end inside of them.
    pub writing_loops: u32,
    /// Declared cursors that have been opened under their own names since their block began.
    pub open_cursors: Vec<Slot>,
    /// `Routines::utilities_run` when the call began.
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

    /// The type of a variable.
    pub fn type_of(&self, slot: Slot) -> ColumnType {
        match &self.function.variables[slot].ty {
            VariableType::Value(ty) | VariableType::Row(ty, _) => *ty,
            VariableType::Record => {
                // A row of a table is one of its type, as far as functions ask.
                let type_oid = self.columns_of(slot).map_or(types::RECORD, |(type_oid, _)| type_oid);
                ColumnType { type_oid, typmod: -1, collation: 0 }
            }
            VariableType::Tested => self.tested_type(slot),
        }
    }

    /// The type and the columns that a variable of type `record` has now: its row's. A trigger's NEW or OLD has the table's
    /// even when the event has no such row; it is NULL then.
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

    /// The type of the value that a CASE tests.
    pub fn tested_type(&self, slot: Slot) -> ColumnType {
        let known = self.tested.iter().rev().find(|(tested, _)| *tested == slot);
        known.map_or(ColumnType { type_oid: types::TEXT, typmod: -1, collation: 0 }, |(_, ty)| *ty)
    }

    pub fn set_tested(&mut self, slot: Slot, value: Value) {
        self.tested.retain(|(tested, _)| *tested != slot);
        self.tested.push((slot, value.ty));
        self.values[slot] = value.datum;
    }

    /// A way to the catalogs and tables that is good enough for what looks at nothing but variables.
    pub fn kept_access(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        if let Some(scope) = &self.scope {
            self.before_users_code();
            return Ok(scope.clone());
        }
        self.new_access()
    }

    /// The same with the search path and the catalogs of now.
    pub fn fresh_access(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        if self.is_scope_fresh.get() { self.kept_access() } else { self.new_access() }
    }

    /// The same as of now.
    pub fn new_access(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        self.forget_scope();
        if self.callers.is_none() {
            // It sees what the statements before it have done, its caller's so far among them.
            self.caller.tx.txn().advance_command()?;
        }
        let scope = Rc::new(look(self.caller.tx, self.callers.as_ref())?);
        self.scope = Some(scope.clone());
        Ok(scope)
    }

    /// Something has happened that the next expression must see.
    pub fn forget_scope(&mut self) {
        self.before_users_code();
        self.scope = None;
    }

    /// What follows may ask where this call is, and change settings or the catalogs. Whoever takes a scope says so.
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

    /// Moves on to a line, and what is done there.
    #[inline(always)]
    pub fn set_place(&mut self, place: (u32, &'static str)) {
        (self.line, self.doing) = place;
        self.is_place_published.set(false);
    }

    /// The caller's environment, if it sees the catalogs as they are now. Stored texts are read with `pg_catalog` alone in
    /// the place of the session's search path, and their callees must not take that over.
    pub fn current_callers_env(&self) -> Option<&'s StatementEnv<'s>> {
        self.callers_env.filter(|env| env.catalog.version().is_some() && !matches!(env.path, [PG_CATALOG]))
    }

    /// Looks something up by its OID.
    pub fn look_up<T>(&mut self, find: impl FnOnce(CatalogView<'_>) -> PgResult<T>) -> PgResult<T> {
        match self.current_callers_env() {
            Some(env) => find(env.catalog),
            None => find(self.kept_access()?.catalog()),
        }
    }

    /// Computes an expression.
    pub fn value(&mut self, expression: &Expression) -> PgResult<Value> {
        if !self.is_ready(expression.number)? {
            return self.check_and_compute(expression);
        }
        let output = self.run_ready(expression.number).map_err(|error| expression.blame_position(error))?;
        Ok(self.take_output(output))
    }

    /// The same for one that is not ready.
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

    /// Begins to run a query.
    pub fn start(&mut self, expression: &Expression) -> PgResult<Running<'s>> {
        self.begin_statement()?;
        let (planned, columns) = expression.plan(self).map_err(|error| expression.blame(error))?;
        let values = expression.values(self);
        self.run_plan(planned, &values, columns, expression.origin.clone())
    }

    /// A statement sees what those before it have done.
    pub fn begin_statement(&mut self) -> PgResult<()> {
        self.forget_scope();
        if self.callers.is_none() { self.caller.tx.txn().advance_command() } else { Ok(()) }
    }

    /// Refuses what a function must not do that is said to change nothing.
    pub fn check_volatile(&self, tag: &str) -> PgResult<()> {
        if self.callers.is_none() {
            return Ok(());
        }
        let message = format!("{tag} is not allowed in a non-volatile function");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }

    /// Shows callees which SQL has called them.
    pub fn publish_statement(&self, statement: Option<&Origin>) {
        self.before_users_code();
        if let Some(frame) = self.caller.routines.stack.borrow_mut().last_mut() {
            frame.statement = statement.cloned();
        }
    }

    /// Begins to run a plan, which was made or checked after [`Machine::begin_statement`].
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
                // Sorts and index keys compare whole rows. A field that cannot be converted fails where it is used.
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

/// A running statement, with what a routine reports of it.
pub(super) struct Running<'s> {
    pub scope: Rc<StatementScope<'s>>,
    pub statement: RunningStatement,
    pub columns: Columns,
    pub origin: Origin,
    pub meter: NestedMeter,
    pub audit: AuditedPlan<'s>,
    /// A FOR loop reads it as it would a cursor: errors do not name the statement.
    is_looped_over: bool,
}

impl Running<'_> {
    /// Prepares it for a FOR loop, whose body runs between the rows. Any changes are made now.
    pub fn begin_loop(&mut self, machine: &Machine<'_>) -> PgResult<()> {
        self.is_looped_over = true;
        machine.publish_statement(None);
        let completed = self.meter.around(|| self.statement.complete_changes(&self.scope));
        completed.map_err(|error| self.blame(error))
    }

    /// Fetches the next row; false at the end.
    pub fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        machine.before_users_code();
        let has_row = self.meter.around(|| self.statement.next_row(&self.scope));
        has_row.map_err(|error| self.blame(error))
    }

    #[cold]
    fn blame(&self, error: PgError) -> PgError {
        if self.is_looped_over { blame_in_loop(&self.origin, error) } else { self.origin.blame(error) }
    }

    /// Hands all remaining rows to `each`, and says how many they were.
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

    /// Finishes the statement, and says how many rows it has changed or returned. What follows sees what it has done.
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

    /// Ends a statement that has failed, when its error is not raised.
    pub fn abort(self, machine: &mut Machine<'_>) {
        self.statement.abort();
        machine.publish_statement(None);
        machine.forget_scope();
    }
}

/// An error of a loop's query names the query only if it points into its text.
pub(super) fn blame_in_loop(origin: &Origin, error: PgError) -> PgError {
    if error.fields().position.is_none() { error } else { origin.blame(error) }
}

/// An expression that reads no table is no statement.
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

/// How a function sees the catalogs and tables: as of now, or as its caller does.
pub(super) fn look<'s>(tx: Transaction<'s>, callers: Option<&Snapshot>) -> PgResult<StatementScope<'s>> {
    match callers {
        Some(snapshot) => StatementScope::new(tx, snapshot.clone()),
        None => StatementScope::current(tx),
    }
}
