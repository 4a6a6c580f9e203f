//! Executes SQL statements from PL/pgSQL: planned statements, utility statements, and dynamic SQL.

use super::expression::{Expression, FragmentKind, ResultColumns, SqlFragment, TypedValue};
use super::extra_checks::{extra_check_severity, report_violation};
use super::machine::{Machine, RunningQuery, function_scope};
use super::program::*;
use crate::caller::CursorQuery;
use crate::routine::{do_block, resolve_call, run_call, uses_backslash_escapes};
use redoubt_analyze::query::{ColumnType, CommandType};
use redoubt_analyze::{Params, VariableNames};
use redoubt_error::Severity;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::TupleStore;
use redoubt_functions::{Datum, types};
use redoubt_sql::tree::{self as ast, FuncCall, StatementKind, UtilityStatement};
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::nested_usage::NestedUsageMeter;
use redoubt_statement::plan_cache::{DynamicPlan, DynamicStatement};
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::changes_rows;
use std::rc::Rc;
use std::sync::Arc;

/// The rows of a statement, either from a running query or already materialized.
pub(super) enum RowStream<'s> {
    Running(RunningQuery<'s>),
    Materialized {
        columns: ResultColumns,
        rows: Box<StoredRows>,
        current: Vec<Datum>,
        processed_row_count: u64,
    },
}

impl<'s> RowStream<'s> {
    pub fn columns(&self) -> ResultColumns {
        match self {
            RowStream::Running(running) => running.columns.clone(),
            RowStream::Materialized { columns, .. } => columns.clone(),
        }
    }

    pub fn next(&mut self, machine: &Machine<'_>) -> PgResult<bool> {
        match self {
            RowStream::Running(running) => running.next(machine),
            RowStream::Materialized { rows, current, .. } => rows.read_next_row(current),
        }
    }

    /// Passes all remaining rows to `each`, and returns their number.
    pub fn fetch_all(
        &mut self,
        machine: &Machine<'_>,
        each: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<u64> {
        match self {
            RowStream::Running(running) => running.fetch_all(machine, each),
            RowStream::Materialized { rows, current, .. } => {
                let mut count = 0;
                while rows.read_next_row(current)? {
                    machine.caller.tx.session_info.backend.check_for_interrupts()?;
                    each(current)?;
                    count += 1;
                }
                Ok(count)
            }
        }
    }

    pub fn row(&self) -> &[Datum] {
        match self {
            RowStream::Running(running) => running.row(),
            RowStream::Materialized { current, .. } => current,
        }
    }

    /// Adds the statement's text to an error, if the statement is a running query.
    pub fn annotate_error(&self, error: PgError) -> PgError {
        match self {
            RowStream::Running(running) => running.origin.annotate_error(error),
            RowStream::Materialized { .. } => error,
        }
    }

    /// Whether the statement is a SELECT. It may still have a data-modifying WITH clause.
    pub fn is_select(&self) -> bool {
        match self {
            RowStream::Running(running) => running.statement.plan().command == CommandType::Select,
            RowStream::Materialized { .. } => true,
        }
    }

    /// Finishes the statement, and returns the number of rows that it modified or returned.
    pub fn finish(self, machine: &mut Machine<'_>) -> PgResult<u64> {
        match self {
            RowStream::Running(running) => running.finish(machine),
            RowStream::Materialized { processed_row_count, .. } => Ok(processed_row_count),
        }
    }
}

/// Materialized rows that are read once, from first to last.
pub(super) struct StoredRows {
    store: TupleStore,
    next_row_index: usize,
}

impl StoredRows {
    pub fn new(store: TupleStore) -> Self {
        StoredRows { store, next_row_index: 0 }
    }

    /// Copies the next row into `row`. Returns false if there are no more.
    pub fn read_next_row(&mut self, row: &mut Vec<Datum>) -> PgResult<bool> {
        if self.next_row_index == self.store.len() {
            return Ok(false);
        }
        self.store.row(self.next_row_index)?.clone_into(row);
        self.next_row_index += 1;
        Ok(true)
    }
}

/// The parsed statements of an EXECUTE, and the values of its USING clause.
pub(super) struct DynamicSql {
    pub origin: SqlFragment,
    pub statements: Vec<ast::Statement>,
    params: Params,
    values: Vec<Datum>,
    /// Whether the text is a single statement, and has no transition tables to refer to.
    is_self_contained: bool,
}

/// The SQL that produced a statement's rows: a static statement in the body, or an EXECUTE.
#[derive(Clone, Copy)]
enum ExecutedSql<'a> {
    Static(&'a Expression),
    Execute(&'a DynamicSql),
}

/// A function that builds the error for a statement that should return rows but does not. It receives the statement's
/// command tag.
type ReturnsNoRowsErrorFn = fn(&str, &SqlFragment) -> PgError;

impl<'s> Machine<'s> {
    /// Executes a static SQL statement from the body.
    pub fn run_sql(&mut self, query: &Expression, into: Option<&IntoClause>) -> PgResult<()> {
        if let Some(utility) = query.utility() {
            match utility {
                UtilityStatement::Call(call) => return self.run_call_statement(query, call),
                UtilityStatement::Do { language, body, body_offset } => {
                    self.begin_statement()?;
                    let done = do_block(self.caller, language.as_ref(), body, *body_offset, self.atomic);
                    return done.map_err(|error| query.annotate_error(error));
                }
                _ => {}
            }
            return match (self.run_static_utility(utility, query)?, into) {
                (Some(rows), Some(_)) => self.consume_rows(rows, into, ExecutedSql::Static(query)).map(drop),
                (Some(_), None) => Err(no_destination_error()),
                (None, Some(_)) => Err(into_clause_without_rows_error()),
                (None, None) => Ok(()),
            };
        }
        let processed = self.run_query(query, into, true)?;
        self.set_found(processed > 0);
        Ok(())
    }

    /// Runs a planned statement to completion, and returns the number of rows processed. A statement that returns rows
    /// must have an INTO clause.
    pub fn run_query(
        &mut self,
        query: &Expression,
        into: Option<&IntoClause>,
        is_statement: bool,
    ) -> PgResult<u64> {
        let rows = RowStream::Running(self.start_query(query)?);
        if is_statement && into.is_none() && !rows.columns().is_empty() {
            return Err(no_destination_error());
        }
        if is_statement && into.is_none() && rows.is_select() {
            return Err(no_destination_error());
        }
        self.consume_rows(rows, into, ExecutedSql::Static(query))
    }

    /// Consumes a statement's rows, and assigns the first one to the INTO targets if there are any.
    fn consume_rows(
        &mut self,
        mut rows: RowStream<'s>,
        into: Option<&IntoClause>,
        executed: ExecutedSql<'_>,
    ) -> PgResult<u64> {
        let Some(into) = into else {
            rows.fetch_all(self, &mut |_| Ok(()))?;
            self.row_count = rows.finish(self)?;
            return Ok(self.row_count);
        };
        let columns = rows.columns();
        if columns.is_empty() {
            return Err(into_clause_without_rows_error());
        }
        // A data-modifying statement must not return more than one row, because INTO could not report the others. This
        // rule does not apply to EXECUTE.
        let is_static = matches!(executed, ExecutedSql::Static(_));
        let one_only = into.strict || is_static && !rows.is_select();
        let too_many = if one_only {
            Some(Severity::Error)
        } else {
            is_static.then(|| extra_check_severity(self.caller.tx, "too_many_rows")).flatten()
        };
        let mut first = None;
        let mut fetched = 0;
        while rows.next(self)? {
            fetched += 1;
            if fetched == 1 {
                first = Some(rows.row().to_vec());
                // EXECUTE always runs its query to completion.
                if is_static && too_many.is_none() {
                    break;
                }
            } else if too_many.is_some() {
                break;
            }
        }
        let sets_found = is_static && matches!(rows, RowStream::Running(_));
        let is_first_only = sets_found && rows.is_select();
        let processed = rows.finish(self).map(|count| if is_first_only { count.min(1) } else { count })?;
        // The statement is finished before its row count is checked, so that its own errors take precedence and an
        // exception handler sees the updated FOUND.
        if sets_found {
            self.set_found(processed > 0);
        }
        if let (2, Some(severity)) = (fetched, too_many) {
            let mut finding =
                PgError::report(severity, code::TOO_MANY_ROWS, "query returned more than one row");
            if is_static {
                finding = finding.hint("Make sure the query returns a single row, or use LIMIT 1.");
            }
            report_violation(self.caller.tx, self.add_params_to_error(finding, executed)?)?;
        }
        if first.is_none() && into.strict {
            let error = PgError::new(code::NO_DATA_FOUND, "query returned no rows");
            return Err(self.add_params_to_error(error, executed)?);
        }
        self.assign_row(&into.targets, first.as_deref(), &columns)?;
        self.row_count = processed;
        Ok(processed)
    }

    /// Adds the query's parameter values to an error, if `plpgsql.print_strict_params` is on.
    fn add_params_to_error(&mut self, error: PgError, executed: ExecutedSql<'_>) -> PgResult<PgError> {
        let inputs = match executed {
            _ if !self.function.print_strict_params => return Ok(error),
            ExecutedSql::Static(query) => Vec::from_iter(query.input_variables().map(|(name, slot)| {
                (name.to_string(), self.variable_type(slot).type_oid, self.values[slot].clone())
            })),
            ExecutedSql::Execute(DynamicSql { params, values, .. }) => {
                let using = 0..values.len() - self.transition_tables.len();
                using.map(|at| (format!("${}", at + 1), params.types()[at], values[at].clone())).collect()
            }
        };
        let mut shown = Vec::new();
        for (name, type_oid, value) in inputs {
            shown.push(match value {
                Datum::Null => format!("{name} = NULL"),
                value => format!("{name} = '{}'", self.value_to_text(&value, type_oid)?.replace('\'', "''")),
            });
        }
        if shown.is_empty() {
            return Ok(error);
        }
        Ok(error.detail(format!("parameters: {}", shown.join(", "))))
    }

    /// Runs an EXECUTE statement.
    pub fn run_execute_statement(
        &mut self,
        query: &Expression,
        using: &[Expression],
        into: Option<&IntoClause>,
    ) -> PgResult<()> {
        let dynamic = self.parse_dynamic(query, using)?;
        let Some(rows) = self.start_dynamic(&dynamic)? else {
            return if into.is_some() { Err(into_clause_without_rows_error()) } else { Ok(()) };
        };
        self.consume_rows(rows, into, ExecutedSql::Execute(&dynamic)).map(drop)
    }

    /// Runs the statements of an EXECUTE, and returns the rows of the last one, or `None` if that is a utility
    /// statement without rows.
    fn start_dynamic(&mut self, dynamic: &DynamicSql) -> PgResult<Option<RowStream<'s>>> {
        let mut result = None;
        for statement in &dynamic.statements {
            if let Some(rows) = result.take() {
                self.discard_rows(rows, dynamic)?;
            }
            result = self.start_dynamic_statement(dynamic, statement)?;
        }
        Ok(result)
    }

    /// Runs one statement of an EXECUTE to completion, and discards its rows.
    fn discard_rows(&mut self, rows: RowStream<'s>, dynamic: &DynamicSql) -> PgResult<()> {
        self.consume_rows(rows, None, ExecutedSql::Execute(dynamic)).map(drop)
    }

    /// Starts running one statement of an EXECUTE.
    pub fn start_dynamic_statement(
        &mut self,
        dynamic: &DynamicSql,
        statement: &ast::Statement,
    ) -> PgResult<Option<RowStream<'s>>> {
        let DynamicSql { origin, params, values, .. } = dynamic;
        Ok(match &statement.kind {
            StatementKind::Utility(utility) => {
                match &**utility {
                    UtilityStatement::Transaction(_) => {
                        let message = "EXECUTE of transaction commands is not implemented";
                        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
                    }
                    UtilityStatement::CreateTableAs(create) if create.select_into => {
                        let message = "EXECUTE of SELECT ... INTO is not implemented";
                        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint(
                            "You might want to use EXECUTE ... INTO or EXECUTE CREATE TABLE ... AS instead.",
                        ));
                    }
                    _ => {}
                }
                self.run_utility(utility, origin, BoundParams::from_named(params, values))?
            }
            kind => {
                let (planned, columns) = self.plan_dml(dynamic, kind, dynamic.is_self_contained)?;
                Some(RowStream::Running(self.start_plan(planned, values, columns, origin.clone())?))
            }
        })
    }

    /// Plans the dynamic query of a cursor. Returns the query, its parameter values and its text.
    pub fn plan_dynamic(
        &mut self,
        query: &Expression,
        using: &[Expression],
    ) -> PgResult<(CursorQuery, Vec<Datum>, Arc<str>)> {
        let dynamic = self.parse_dynamic(query, using)?;
        let (statements, params) = (&dynamic.statements, dynamic.params.clone());
        let [statement] = &statements[..] else { return Err(cannot_open_cursor_error("multi-query plan")) };
        let query = match (&statement.kind, statement.kind.as_dml()) {
            (StatementKind::Utility(utility), _) => self.utility_cursor_query(utility, params)?,
            (_, Some(dml)) => match self.plan_dml(&dynamic, &statement.kind, false)?.0 {
                planned if changes_rows(&planned.plan) => {
                    CursorQuery::Modifying(planned, Box::new(dml), params)
                }
                planned if planned.plan.has_derived_joins => {
                    CursorQuery::Planned(self.plan_for_current_of(&dml, &params)?)
                }
                planned => CursorQuery::Planned(planned),
            },
            (_, None) => return Err(PgError::internal("a statement is either planned or a utility")),
        };
        Ok((query, dynamic.values, dynamic.origin.text))
    }

    /// Builds the cursor query for a utility statement. Returns an error if the statement does not return rows.
    pub fn utility_cursor_query(&self, utility: &UtilityStatement, params: Params) -> PgResult<CursorQuery> {
        let columns = self.caller.host.describe_utility(utility, &params)?;
        let columns =
            columns.ok_or_else(|| cannot_open_cursor_error(&format!("{} query", utility.command_tag())))?;
        self.require_volatile(&utility.command_tag())?;
        Ok(CursorQuery::Utility(Box::new(utility.clone()), params, columns))
    }

    pub fn parse_dynamic(&mut self, query: &Expression, using: &[Expression]) -> PgResult<DynamicSql> {
        let value = self.evaluate(query)?;
        if value.datum.is_null() {
            let message = "query string argument of EXECUTE is null";
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
        }
        let text = self.value_to_text(&value.datum, value.ty.type_oid)?;
        let using = using.iter().map(|value| self.evaluate(value)).collect::<PgResult<Vec<TypedValue>>>()?;
        let (tx, mut origin) =
            (self.caller.tx, SqlFragment { text: text.as_str().into(), kind: FragmentKind::Statement });
        if uses_backslash_escapes(tx, None) {
            origin.text = tx
                .to_standard_conforming_sql(&text, true)
                .map_err(|error| origin.annotate_error(error))?
                .into();
        }
        let statements = redoubt_sql::parse(&origin.text).map_err(|error| origin.annotate_error(error))?;
        for notice in statements.iter().flat_map(|statement| &statement.notices) {
            tx.notice(origin.annotate_error(notice.clone()));
        }
        // The call's transition tables are passed as parameters after the USING values.
        let given = using.iter().map(|value| value.ty.type_oid);
        let oids = given.chain(self.transition_tables.iter().map(|(_, ty, _)| ty.type_oid)).collect();
        let first = using.len() as u32 + 1;
        let transition_tables = (first..)
            .zip(&self.transition_tables)
            .map(|(number, (name, _, _))| (name.clone(), number))
            .collect();
        let params = match self.transition_tables.is_empty() {
            true => Params::with_fixed_types(oids),
            false => Params::with_types_and_names(
                oids,
                Arc::new(VariableNames { transition_tables, ..VariableNames::default() }),
            ),
        };
        let given = using.into_iter().map(|value| value.datum);
        let values = given.chain(self.transition_tables.iter().map(|(_, _, rows)| rows.clone())).collect();
        let is_self_contained = statements.len() == 1 && self.transition_tables.is_empty();
        Ok(DynamicSql { origin, statements, params, values, is_self_contained })
    }

    fn plan_dml(
        &mut self,
        DynamicSql { origin, params, values, .. }: &DynamicSql,
        kind: &StatementKind,
        is_cacheable: bool,
    ) -> PgResult<(PlannedStatement, ResultColumns)> {
        self.begin_statement()?;
        let (tx, callers) = (self.caller.tx, self.caller_snapshot.as_ref());
        let statement = DynamicStatement { text: &origin.text, kind, params, values, is_cacheable };
        let plan = tx.plan_dynamic_statement(&statement, || function_scope(tx, callers));
        let DynamicPlan { planned, columns, scope } = plan.map_err(|error| origin.annotate_error(error))?;
        self.cached_scope = scope.map(Rc::new);
        Ok((planned, columns))
    }

    /// Runs a static utility statement from the body, passing the variables that it refers to.
    fn run_static_utility(
        &mut self,
        utility: &UtilityStatement,
        query: &Expression,
    ) -> PgResult<Option<RowStream<'s>>> {
        let (params, values) =
            (query.params(self).prefer_columns_on_conflict(), query.parameter_values(self));
        self.run_utility(utility, &query.origin, BoundParams::from_named(&params, &values))
    }

    /// Runs a utility statement, and returns its rows if it is a kind of statement that returns rows.
    pub fn run_utility(
        &mut self,
        utility: &UtilityStatement,
        origin: &SqlFragment,
        bound: BoundParams<'_>,
    ) -> PgResult<Option<RowStream<'s>>> {
        match utility {
            UtilityStatement::Transaction(_) => {
                let message = "unsupported transaction command in PL/pgSQL";
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            }
            UtilityStatement::Copy(copy) if copy.filename.is_none() => {
                let message = "cannot COPY to/from client in PL/pgSQL";
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            }
            UtilityStatement::Show { .. } | UtilityStatement::Explain(_) => {}
            other => self.require_volatile(&other.command_tag())?,
        }
        self.begin_statement()?;
        self.caller.routines.utility_statement_count.update(|count| count + 1);
        let columns = self
            .caller
            .host
            .describe_utility(utility, &bound.to_analyzer_params())
            .map_err(|error| origin.annotate_error(error))?;
        self.set_frame_statement(Some(origin));
        let mut client = CapturedOutput::with_row_store(self.caller.tx.work_limits());
        let mut meter = NestedUsageMeter::new(self.caller.tx, None);
        let tag = meter.measure(|| self.caller.host.run_utility(utility, &origin.text, bound, &mut client));
        self.invalidate_scope();
        let tag = tag.map_err(|error| origin.annotate_error(error))?;
        // The command tag of COPY and CREATE TABLE AS ends with the number of rows.
        let is_counted = matches!(utility, UtilityStatement::Copy(_) | UtilityStatement::CreateTableAs(_));
        let counted = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).filter(|_| is_counted);
        let rows = client.take_rows();
        let processed_row_count = counted.unwrap_or(rows.len() as u64);
        meter.finish(self.caller.tx, processed_row_count, || origin.text.to_string());
        self.row_count = processed_row_count;
        let Some(columns) = columns else { return Ok(None) };
        let rows = Box::new(StoredRows::new(rows));
        Ok(Some(RowStream::Materialized { columns, rows, current: Vec::new(), processed_row_count }))
    }

    /// Executes a CALL. The called procedure may end transactions if the calling routine may. The procedure's output
    /// parameters are assigned to the variables passed as the corresponding arguments.
    fn run_call_statement(&mut self, query: &Expression, call: &FuncCall) -> PgResult<()> {
        self.begin_statement()?;
        let (params, values) = (query.params(self), query.parameter_values(self));
        let found = resolve_call(self.caller.tx, call, params, &values)
            .map_err(|error| query.annotate_error(error))?;
        self.invalidate_scope();
        self.set_frame_statement(Some(&query.origin));
        let result =
            run_call(self.caller, &found, self.atomic).map_err(|error| query.annotate_error(error))?;
        let Datum::Record(record) = result else { return Ok(()) };
        let modes = found.proc_row.proargmodes.clone().unwrap_or_default();
        let names = found.proc_row.proargnames.clone().unwrap_or_default();
        let mut outputs = record.desc.attrs.iter().zip(record.fields.iter());
        for (at, _) in modes.iter().enumerate().filter(|(_, mode)| matches!(mode, 'o' | 'b')) {
            let Some((attribute, value)) = outputs.next() else { break };
            let name = names.get(at).cloned().unwrap_or_default();
            let argument =
                call.args.iter().find(|arg| arg.name.as_ref().is_some_and(|given| given.name == name));
            let argument = argument.or_else(|| call.args.get(at).filter(|arg| arg.name.is_none()));
            let target = match argument.map(|argument| &argument.value) {
                Some(ast::Expr::Column(column)) => query.output_target(column),
                Some(ast::Expr::Param { number, .. }) => {
                    let parameter =
                        (*number as usize).checked_sub(1).and_then(|at| query.input_variables().nth(at));
                    parameter.map(|(_, slot)| Target { slot, path: Vec::new() })
                }
                // An omitted argument used its default, so there is no variable to assign the result to.
                None => continue,
                _ => None,
            };
            let Some(target) = target else {
                let message = format!(
                    "procedure parameter \"{name}\" is an output parameter but corresponding argument is not writable"
                );
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            };
            self.function.variables[target.slot].check_assignable()?;
            let value = TypedValue { datum: value.clone(), ty: super::cast::column_type(attribute) };
            self.assign(&target, value)?;
        }
        Ok(())
    }

    /// Starts a static or dynamic query, and returns its rows.
    pub fn open_row_stream(
        &mut self,
        rows: &QuerySource,
        without_rows: ReturnsNoRowsErrorFn,
    ) -> PgResult<RowStream<'s>> {
        match rows {
            QuerySource::Query(query) => match query.utility() {
                None => Ok(RowStream::Running(self.start_query(query)?)),
                Some(utility) => self
                    .run_static_utility(utility, query)?
                    .ok_or_else(|| without_rows(&utility.command_tag(), &query.origin)),
            },
            QuerySource::Execute(query, using) => {
                let dynamic = self.parse_dynamic(query, using)?;
                self.open_dynamic_stream(&dynamic, without_rows)
            }
        }
    }

    /// Runs the statements of an EXECUTE, and returns the rows of the last one. It is an error if that statement does
    /// not return rows.
    pub fn open_dynamic_stream(
        &mut self,
        dynamic: &DynamicSql,
        without_rows: ReturnsNoRowsErrorFn,
    ) -> PgResult<RowStream<'s>> {
        let Some(last) = dynamic.statements.last() else {
            return Err(without_rows("empty", &dynamic.origin));
        };
        let rows = match &last.kind {
            StatementKind::Utility(utility) if matches!(**utility, UtilityStatement::CreateTableAs(_)) => {
                None
            }
            _ => self.start_dynamic(dynamic)?,
        };
        rows.ok_or_else(|| without_rows(&last.kind.command_tag(), &dynamic.origin))
    }
}

pub(super) fn cannot_open_cursor_error(what: &str) -> PgError {
    PgError::new(code::INVALID_CURSOR_DEFINITION, format!("cannot open {what} as cursor"))
}

fn no_destination_error() -> PgError {
    PgError::new(code::SYNTAX_ERROR, "query has no destination for result data")
        .hint("If you want to discard the results of a SELECT, use PERFORM instead.")
}

fn into_clause_without_rows_error() -> PgError {
    PgError::new(code::SYNTAX_ERROR, "INTO used with a command that cannot return data")
}

/// The type `text` with the default collation.
pub(super) const TEXT_TYPE: ColumnType = ColumnType { type_oid: types::TEXT, typmod: -1, collation: 100 };
