//! The run-time state of a PL/pgSQL call: its variables, and the session state that its statements need.

use super::activation::{Activation, UNVERIFIED_GENERATION};
use super::expression::FragmentKind;
use super::expression::{BoundQuery, Expression, ResultColumns, SqlFragment, TypedValue};
use super::program::{CompiledFunction, Slot, VariableType};
use crate::caller::Caller;
use redoubt_analyze::query::{ColumnType, CommandType};
use redoubt_catalog::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{PendingRows, StoreWriter};
use redoubt_functions::{Datum, Oid, RecordValue, TupleDesc, types};
use redoubt_plan::Plan;
use redoubt_statement::audit::AuditedPlan;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::nested_usage::NestedUsageMeter;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::{ALL_ROWS, RunningStatement};
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Snapshot;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

/// The current position in a PL/pgSQL call. Functions called from there include this position in the context that they
/// report.
pub(crate) struct CallFrame {
    pub function: Arc<CompiledFunction>,
    pub line: u32,
    pub error_context_activity: &'static str,
    /// The SQL fragment that the call is currently running.
    pub statement: Option<SqlFragment>,
}

/// The interpreter state for one call of a PL/pgSQL function.
pub(super) struct Machine<'s> {
    pub caller: Caller<'s>,
    pub function: &'s Arc<CompiledFunction>,
    /// The function's variables, followed by the intermediate values of its compiled expressions.
    pub values: Vec<Datum>,
    pub activation: Box<Activation>,
    /// The environment of the calling statement.
    pub caller_env: Option<&'s StatementEnv<'s>>,
    /// The generation number (validation tag) of those compiled expressions of the call that are known to be valid. It
    /// is `UNVERIFIED_GENERATION` if the catalogs, search path, user or settings may have changed since they were
    /// validated.
    pub verified_generation: Cell<u64>,
    /// The statement environment in which this call's compiled expressions were last found to be valid. `None` if they
    /// were checked in `cached_scope`.
    pub verified_env: Option<&'s StatementEnv<'s>>,
    /// Whether `cached_scope` is still up to date. It stays so as long as the call only evaluates expressions that run
    /// no user code and read no table.
    pub is_cached_scope_current: Cell<bool>,
    /// Whether this call's [`CallFrame`], which is used for error context, has already been updated to the current
    /// statement.
    is_error_context_current: Cell<bool>,
    /// The type of the value that each CASE statement is testing, keyed by the slot of the hidden variable that holds
    /// the value.
    case_value_types: Vec<(Slot, ColumnType)>,
    /// For a trigger function, the row type and the columns of the trigger's table.
    pub trigger_table_row_type: Option<(Oid, TupleDesc)>,
    /// The transition tables of a trigger, which are only visible to this call.
    pub transition_tables: Vec<(Arc<str>, ColumnType, Datum)>,
    /// The system columns of a trigger's OLD and NEW, if the function refers to any.
    pub trigger_system_columns: Vec<Datum>,
    /// The rows that the INSERT which fired this trigger has already produced but not yet stored in the table.
    pub pending_rows: Option<PendingRows<'s>>,
    /// The caller's snapshot, if this function is not VOLATILE and therefore runs under that snapshot.
    pub caller_snapshot: Option<Snapshot>,
    /// The cached statement scope. It is reused until a change occurs that the next expression must see.
    pub cached_scope: Option<Rc<StatementScope<'s>>>,
    /// Whether the call is forbidden to end transactions, because a query is waiting for its result.
    pub atomic: bool,
    /// Whether FOR loops fetch rows in batches. They do if the call cannot end transactions (is atomic) or was made
    /// inside a subtransaction.
    pub prefetches_rows: bool,
    /// The result rows of a set-returning function, once it has returned any.
    pub result_rows: Option<Box<StoreWriter>>,
    /// The value of the RETURN statement.
    pub return_value: Option<TypedValue>,
    /// If the returned expression is a row constructor, a bit mask of its fields that are untyped literals. These
    /// fields have become `text`, but error messages report them as untyped literals.
    pub return_untyped_field_mask: u64,
    /// The result columns that the caller expects, if the function is declared to return `record`.
    pub expected_columns: Option<TupleDesc>,
    /// The value of ROW_COUNT for GET DIAGNOSTICS.
    pub row_count: u64,
    /// The errors that exception handlers are currently handling, with the innermost last.
    pub errors_being_handled: Vec<PgError>,
    /// The line of the current statement. `activity` is that statement's name, or a description of what else the
    /// function is doing.
    pub line: u32,
    pub error_context_activity: &'static str,
    /// Whether the error that is being propagated already has this function's context line.
    pub error_has_context: bool,
    /// The number of active FOR loops over data-modifying queries. The transaction may not end inside such a loop.
    pub active_dml_loop_count: u32,
    /// The number of utility statements that the session's PL/pgSQL code had run when this call started.
    pub utility_statement_count_at_start: u64,
}

impl<'s> Machine<'s> {
    #[inline(always)]
    pub fn new(
        caller: Caller<'s>,
        function: &'s Arc<CompiledFunction>,
        caller_snapshot: Option<Snapshot>,
        atomic: bool,
    ) -> Self {
        let (activation, mut values) = function.acquire_activation();
        values[function.found_slot].set(Datum::Bool(false));
        let prefetches_rows = atomic || caller.tx.subtransaction_depth() > 0;
        Machine {
            caller,
            values,
            function,
            activation,
            caller_env: None,
            verified_generation: Cell::new(UNVERIFIED_GENERATION),
            verified_env: None,
            is_cached_scope_current: Cell::new(false),
            is_error_context_current: Cell::new(true),
            case_value_types: Vec::new(),
            trigger_table_row_type: None,
            transition_tables: Vec::new(),
            trigger_system_columns: Vec::new(),
            pending_rows: None,
            caller_snapshot,
            cached_scope: None,
            atomic,
            prefetches_rows,
            result_rows: None,
            return_value: None,
            return_untyped_field_mask: 0,
            expected_columns: None,
            row_count: 0,
            errors_being_handled: Vec::new(),
            line: 0,
            error_context_activity: "",
            error_has_context: false,
            active_dml_loop_count: 0,
            utility_statement_count_at_start: caller.routines.utility_statement_count.get(),
        }
    }

    /// Returns the current type of a variable.
    pub fn variable_type(&self, slot: Slot) -> ColumnType {
        match &self.function.variables[slot].ty {
            VariableType::Scalar(ty) | VariableType::Row(ty, _) => *ty,
            VariableType::Record => {
                // For function resolution, a record that contains a table's row has that table's row type.
                let type_oid = self.record_columns(slot).map_or(types::RECORD, |(type_oid, _)| type_oid);
                ColumnType { type_oid, typmod: -1, collation: 0 }
            }
            VariableType::CaseValue => self.case_value_type(slot),
        }
    }

    /// Returns the type and columns of the row that a `record` variable currently contains. A trigger's NEW and OLD
    /// have the table's columns even if the event has no such row, in which case their value is NULL.
    #[inline]
    pub fn record_columns(&self, slot: Slot) -> Option<(Oid, &TupleDesc)> {
        match &self.values[slot] {
            Datum::Record(record) => Some((record.type_oid, &record.desc)),
            _ => {
                let (new, old) = self.function.trigger_row_slots?;
                let (type_oid, desc) = self.trigger_table_row_type.as_ref()?;
                (slot == new || slot == old).then_some((*type_oid, desc))
            }
        }
    }

    /// Whether a row has the columns of the table whose trigger is running. These cannot change during the call.
    #[inline]
    pub fn has_trigger_table_columns(&self, row: &RecordValue) -> bool {
        self.trigger_table_row_type
            .as_ref()
            .is_some_and(|(_, desc)| Arc::ptr_eq(&desc.attrs, &row.desc.attrs))
    }

    /// Returns the type of the value that a CASE statement is testing.
    pub fn case_value_type(&self, slot: Slot) -> ColumnType {
        let known = self.case_value_types.iter().rev().find(|(tested, _)| *tested == slot);
        known.map_or(ColumnType { type_oid: types::TEXT, typmod: -1, collation: 0 }, |(_, ty)| *ty)
    }

    pub fn set_case_value(&mut self, slot: Slot, value: TypedValue) {
        self.case_value_types.retain(|(tested, _)| *tested != slot);
        self.case_value_types.push((slot, value.ty));
        self.values[slot] = value.datum;
    }

    /// Returns the cached statement scope, creating one if there is none. The scope may be out of date, so it is only
    /// sufficient for code that reads nothing but variables.
    pub fn cached_scope(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        if let Some(scope) = &self.cached_scope {
            self.prepare_for_user_code();
            return Ok(scope.clone());
        }
        self.new_scope()
    }

    /// Returns a statement scope that reflects the current search path and catalogs, reusing the cached scope if it is
    /// still up to date.
    pub fn up_to_date_scope(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        if self.is_cached_scope_current.get() { self.cached_scope() } else { self.new_scope() }
    }

    /// Creates and caches a new statement scope.
    pub fn new_scope(&mut self) -> PgResult<Rc<StatementScope<'s>>> {
        self.begin_statement()?;
        let scope = Rc::new(function_scope(self.caller.tx, self.caller_snapshot.as_ref())?);
        self.cached_scope = Some(scope.clone());
        Ok(scope)
    }

    /// Discards the cached statement scope, because of a change that the next expression must see.
    pub fn invalidate_scope(&mut self) {
        self.prepare_for_user_code();
        self.cached_scope = None;
    }

    /// Prepares for running user code, which may read this call's current line and statement, and may change settings
    /// or catalogs. Every method that returns a statement scope calls this.
    #[inline]
    fn prepare_for_user_code(&self) {
        self.verified_generation.set(UNVERIFIED_GENERATION);
        self.is_cached_scope_current.set(false);
        if !self.is_error_context_current.replace(true)
            && let Some(frame) = self.caller.routines.plpgsql_stack.borrow_mut().last_mut()
        {
            (frame.line, frame.error_context_activity, frame.statement) =
                (self.line, self.error_context_activity, None);
        }
    }

    /// Sets the current line and activity.
    #[inline(always)]
    pub fn set_line_and_activity(&mut self, place: (u32, &'static str)) {
        (self.line, self.error_context_activity) = place;
        self.is_error_context_current.set(false);
    }

    /// Returns the calling statement's environment, if it sees the current catalogs and its search path is not just
    /// `pg_catalog`. That path is used for reading stored SQL text, and called functions must not inherit it.
    pub fn caller_env_if_current(&self) -> Option<&'s StatementEnv<'s>> {
        self.caller_env
            .filter(|env| env.catalog.version().is_some() && !matches!(env.search_path, [PG_CATALOG]))
    }

    /// Runs a catalog lookup by OID. It uses the calling statement's view of the catalogs if that is still current, and
    /// otherwise this call's cached statement scope.
    pub fn catalog_lookup<T>(&mut self, find: impl FnOnce(CatalogView<'_>) -> PgResult<T>) -> PgResult<T> {
        match self.caller_env_if_current() {
            Some(env) => find(env.catalog),
            None => find(self.cached_scope()?.catalog()),
        }
    }

    /// Evaluates an expression.
    pub fn evaluate(&mut self, expression: &Expression) -> PgResult<TypedValue> {
        if !self.is_program_verified(expression.program_index)? {
            return self.evaluate_slow_path(expression);
        }
        let output = self
            .run_verified_program(expression.program_index)
            .map_err(|error| expression.annotate_program_error(error))?;
        Ok(self.take_output(output))
    }

    /// Evaluates an expression by the slow path, because it has no compiled program that is known to be valid.
    #[inline(never)]
    pub fn evaluate_slow_path(&mut self, expression: &Expression) -> PgResult<TypedValue> {
        if let Some(value) = expression.evaluate_if_simple(self)? {
            return Ok(value);
        }
        let mut rows = self.start_query(expression)?;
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
        Ok(TypedValue { datum, ty })
    }

    /// Starts running a query.
    pub fn start_query(&mut self, expression: &Expression) -> PgResult<RunningQuery<'s>> {
        self.begin_statement()?;
        let BoundQuery { planned, columns, values } =
            expression.plan(self).map_err(|error| expression.annotate_error(error))?;
        self.start_plan(planned, &values, columns, expression.origin.clone())
    }

    /// Stores the rows that the INSERT which fired this trigger has batched but not yet stored. Call this before
    /// anything that could see those rows, or whose effects would survive an error in storing them.
    #[inline]
    pub fn store_pending_rows(&mut self) -> PgResult<()> {
        self.pending_rows.take().map_or(Ok(()), |store| store())
    }

    /// Prepares for a new statement. In a VOLATILE function it sees the effects of all earlier statements, including
    /// what the caller has done so far.
    pub fn begin_statement(&mut self) -> PgResult<()> {
        self.store_pending_rows()?;
        self.invalidate_scope();
        if self.caller_snapshot.is_none() { self.caller.tx.txn().advance_command() } else { Ok(()) }
    }

    /// Checks that the function may run the command `tag`, which only VOLATILE functions may do.
    pub fn require_volatile(&self, tag: &str) -> PgResult<()> {
        if self.caller_snapshot.is_none() {
            return Ok(());
        }
        let message = format!("{tag} is not allowed in a non-volatile function");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    }

    /// Records the running SQL fragment in this call's frame, so that callees can report it as context.
    pub fn set_frame_statement(&self, statement: Option<&SqlFragment>) {
        self.prepare_for_user_code();
        if let Some(frame) = self.caller.routines.plpgsql_stack.borrow_mut().last_mut() {
            frame.statement = statement.cloned();
        }
    }

    /// Starts running a plan, which must have been built or revalidated after [`Machine::begin_statement`].
    pub fn start_plan(
        &mut self,
        PlannedStatement { plan, param_types, .. }: PlannedStatement,
        values: &[Datum],
        columns: ResultColumns,
        origin: SqlFragment,
    ) -> PgResult<RunningQuery<'s>> {
        self.set_frame_statement(Some(&origin));
        if !plan.read_only {
            let tag = match plan.command {
                CommandType::Select => "SELECT FOR UPDATE",
                CommandType::Insert => "INSERT",
                CommandType::Update => "UPDATE",
                CommandType::Delete => "DELETE",
                CommandType::Merge => "MERGE",
            };
            self.require_volatile(tag).map_err(|error| origin.annotate_error(error))?;
        }
        let scope = self.cached_scope()?;
        let meter = NestedUsageMeter::new(self.caller.tx, Some(&plan));
        let mut values = std::borrow::Cow::Borrowed(values);
        if self.utility_statement_count_at_start != self.caller.routines.utility_statement_count.get() {
            for value in values.to_mut() {
                // Update row values to their types' current columns, because sorts and index keys compare whole rows. A
                // field that cannot be converted causes an error only where it is used.
                let _unfit = value.convert_to_current_row_types(&scope.env());
            }
        }
        let mut audit = AuditedPlan::default();
        if self.caller.tx.is_audited() && counts_as_statement(&origin, &plan) {
            let text = if matches!(origin.kind, FragmentKind::Perform) {
                &statement_text(&origin)
            } else {
                &*origin.text
            };
            audit = self.caller.tx.audit_plan(
                &plan,
                Some(text),
                BoundParams::from_numbered(&param_types, &values),
            )?;
        }
        let mut statement = scope.start_plan(&plan, &values, StatementCallerKind::Nested);
        if counts_as_statement(&origin, &plan) {
            statement.begin_auto_explain(self.caller.tx);
        }
        Ok(RunningQuery { scope, statement, columns, origin, meter, audit, is_read_by_loop: false })
    }
}

/// A running statement, with the information needed for error context, statistics and auditing.
pub(super) struct RunningQuery<'s> {
    pub scope: Rc<StatementScope<'s>>,
    pub statement: RunningStatement,
    pub columns: ResultColumns,
    pub origin: SqlFragment,
    pub meter: NestedUsageMeter,
    pub audit: AuditedPlan<'s>,
    /// Whether a FOR loop reads the statement. As with a cursor, errors then do not mention the statement.
    is_read_by_loop: bool,
}

impl RunningQuery<'_> {
    /// Prepares the statement to be read by a FOR loop, whose body runs between rows. Any data modifications by the
    /// statement are completed first.
    pub fn begin_loop(&mut self, machine: &Machine<'_>) -> PgResult<()> {
        self.is_read_by_loop = true;
        machine.set_frame_statement(None);
        let completed = self.meter.measure(|| self.statement.run_dml_to_completion(&self.scope));
        completed.map_err(|error| self.annotate_error(error))
    }

    /// Fetches the next row. Returns false if there are no more.
    pub fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        machine.prepare_for_user_code();
        let has_row = self.meter.measure(|| self.statement.next_row(&self.scope));
        has_row.map_err(|error| self.annotate_error(error))
    }

    #[cold]
    fn annotate_error(&self, error: PgError) -> PgError {
        if self.is_read_by_loop {
            annotate_loop_error(&self.origin, error)
        } else {
            self.origin.annotate_error(error)
        }
    }

    /// Passes all remaining rows to `each`, and returns their number.
    pub fn fetch_all(
        &mut self,
        machine: &Machine<'_>,
        each: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<u64> {
        machine.prepare_for_user_code();
        let count = self.meter.measure(|| self.statement.fetch(&self.scope, ALL_ROWS, each));
        count.map_err(|error| self.annotate_error(error))
    }

    pub fn row(&self) -> &[Datum] {
        self.statement.current_row()
    }

    /// Finishes the statement, and returns the number of rows that it modified or returned. Later statements see its
    /// effects.
    pub fn finish(self, machine: &mut Machine<'_>) -> PgResult<u64> {
        let RunningQuery { scope, statement, origin, mut meter, mut audit, .. } = self;
        let is_counted = counts_as_statement(&origin, statement.plan());
        let rows = meter.measure(|| statement.finish_with_text(&scope, Some(&origin.text)));
        let rows = rows.map_err(|error| origin.annotate_error(error))?;
        if is_counted {
            audit.finish(rows);
            meter.finish(machine.caller.tx, rows, || statement_text(&origin));
        }
        machine.set_frame_statement(None);
        machine.invalidate_scope();
        Ok(rows)
    }
}

/// Annotates an error from a loop's query with the query's text, but only if the error has a position in that text.
pub(super) fn annotate_loop_error(origin: &SqlFragment, error: PgError) -> PgError {
    if error.fields().position.is_none() { error } else { origin.annotate_error(error) }
}

/// Whether a piece of SQL in a PL/pgSQL function counts as a statement for statistics and auditing. An expression that
/// reads no table does not.
pub(super) fn counts_as_statement(origin: &SqlFragment, plan: &Plan) -> bool {
    matches!(origin.kind, FragmentKind::Statement | FragmentKind::Perform) || !plan.ranges.is_empty()
}

pub(super) fn statement_text(SqlFragment { text, kind }: &SqlFragment) -> String {
    match kind {
        FragmentKind::Statement => text.to_string(),
        FragmentKind::Assignment(value_at) => format!("SELECT {}", text[*value_at..].trim_start()),
        FragmentKind::Value | FragmentKind::Argument(_) | FragmentKind::Perform => {
            format!("SELECT {}", text.trim_start())
        }
    }
}

/// Creates the statement scope for a function: with the caller's snapshot if one is given, and otherwise with a current
/// one.
pub(super) fn function_scope<'s>(
    tx: Transaction<'s>,
    callers: Option<&Snapshot>,
) -> PgResult<StatementScope<'s>> {
    match callers {
        Some(snapshot) => StatementScope::new(tx, snapshot.clone()),
        None => StatementScope::current(tx),
    }
}
