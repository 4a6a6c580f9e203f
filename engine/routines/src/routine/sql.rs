//! SQL-language functions (PostgreSQL's src/backend/executor/functions.c). The statements of the body run in sequence,
//! and the rows of the last one are the result.

mod inline;

pub use inline::body_to_inline;

use super::cache::CallSignature;
use super::result::{ResultShape, return_type_mismatch, same_columns, shape_of_result};
use super::search_path::{fixed_search_path, with_session_path};
use super::{argument_types, called_function, run_nested_call, uses_backslash_escapes};
use crate::caller::Caller;
use parking_lot::Mutex;
use redoubt_analyze::query::{CommandType, Query};
use redoubt_analyze::{
    AnalyzeContext, NameConflict, Params, VariableName, VariableNames, analyze_statement, coerce_results,
    output_types,
};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::StoreWriter;
use redoubt_functions::{CallContext, Datum, Oid, Rows, TupleDesc, types};
use redoubt_plan::Plan;
use redoubt_sql::tree::DmlStatement;
use redoubt_sql::tree::{StatementKind, UtilityStatement};
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::in_use::StatementOwner;
use redoubt_statement::nested_usage::NestedMeter;
use redoubt_statement::plan_cache::CachedPlan;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Snapshot;
use std::sync::Arc;

const SQL_LANGUAGE: Oid = 14;

/// An SQL-language function, prepared for calls with specific argument types.
pub(crate) struct SqlFunction {
    row: Arc<PgProc>,
    statements: Vec<BodyStatement>,
    params: Params,
    shape: ResultShape,
    /// The name of the declared result type, for error messages.
    result_type_name: String,
    /// The caller's column definition list, if the function returns `record`.
    expected_columns: Option<TupleDesc>,
    /// Whether the body was parsed with `standard_conforming_strings` off.
    uses_backslash_escapes: bool,
}

/// One statement of an SQL function's body.
pub(crate) struct BodyStatement {
    /// The parsed statement.
    pub action: Action,
    /// The statement's text. `None` if the body is stored as parse trees.
    text: Option<String>,
    /// The cached plans. The second one was built without checking USAGE on schemas.
    plans: [PlanSlot; 2],
}

/// A statement that needs planning, or a utility statement.
pub(crate) enum Action {
    Query(Box<DmlStatement>),
    Utility(Box<UtilityStatement>),
}

type PlanSlot = Mutex<Option<(Arc<CachedPlan>, Output)>>;
type Columns = Arc<[(Arc<str>, Oid)]>;

/// The names and types of a plan's columns, and the shape of the result that they form.
type Output = (Columns, ResultShape);

/// Parses a function's body into statements.
///
/// # Errors
/// Syntax errors, or `0A000` for a statement that is neither a query nor a utility statement.
pub(crate) fn parse_body(tx: Transaction<'_>, row: &PgProc) -> PgResult<Vec<BodyStatement>> {
    if let Some(stored) = &row.prosqlbody {
        let statement =
            |dml| BodyStatement { action: Action::Query(Box::new(dml)), text: None, plans: <_>::default() };
        return Ok(redoubt_analyze::RoutineBody::split_statements(stored)?
            .into_iter()
            .map(statement)
            .collect());
    }
    let source = &*tx.standard_source(&row.prosrc, uses_backslash_escapes(tx, Some(row)))?;
    let statements = redoubt_sql::parse(source)?;
    let read = |statement: redoubt_sql::tree::Statement| {
        let (tag, range) = (statement.kind.tag(), &statement.text_range);
        let text = source.get(range.clone());
        let action = match (statement.kind.as_dml(), statement.kind) {
            (Some(dml), _) => Action::Query(dml.into()),
            (None, StatementKind::Utility(utility)) => Action::Utility(utility),
            _ => return Err(PgError::unsupported(format!("{tag} in a function in language SQL"))),
        };
        Ok(BodyStatement { action, text: Some(text.unwrap_or(source).into()), plans: <_>::default() })
    };
    statements.into_iter().map(read).collect()
}

/// Returns the names by which the body can refer to the arguments.
pub fn argument_names(row: &PgProc) -> VariableNames {
    let qualifier = row.proname.clone();
    let inputs: Vec<Arc<str>> = match (&row.proargmodes, &row.proargnames) {
        (_, None) => Vec::new(),
        (None, Some(names)) => names.clone(),
        (Some(modes), Some(names)) => {
            let is_input = |mode: &char| matches!(mode, 'i' | 'b' | 'v');
            modes.iter().zip(names).filter(|(mode, _)| is_input(mode)).map(|(_, name)| name.clone()).collect()
        }
    };
    let name = |name| VariableName { qualifier: qualifier.clone(), name, ..VariableName::default() };
    VariableNames {
        names: inputs.into_iter().map(name).collect(),
        conflict: NameConflict::UseColumn,
        tables: Vec::new(),
    }
}

/// Calls an SQL-language function that returns a single value.
pub fn call(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let mut value = None;
    let function = prepare(caller, env, context, args)?;
    run(caller, env, &function, args, &mut |row| {
        value.get_or_insert(row);
        Ok(())
    })?;
    // If the last statement returns no rows, the result is NULL.
    Ok(value.unwrap_or(Datum::Null))
}

/// Calls a set-returning SQL-language function.
pub fn call_set(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let mut rows = StoreWriter::new(env.tx.work_limits());
    let function = prepare(caller, env, context, args)?;
    run(caller, env, &function, args, &mut |row| rows.push([row]))?;
    Ok(rows.store.into_values())
}

/// Returns the prepared function for this call, rebuilding it if the cached one is out of date.
fn prepare(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Arc<SqlFunction>> {
    let row = called_function(env, context)?;
    let arguments = argument_types(&row, context, args);
    let result = if context.result_type == 0 { row.prorettype } else { context.result_type };
    let shape =
        CallSignature { function: row.oid, arguments, result, collation: context.collation, table: 0 };
    if let Some(known) = caller.routines.find_sql(&shape, &row)
        && known.shape.is_current(&env.catalog)?
        && known.uses_backslash_escapes == uses_backslash_escapes(env.tx, Some(&row))
        && known.matches_expected_columns(context.result_desc)
    {
        return Ok(known);
    }
    let startup = |error: PgError| {
        with_body_as_internal_query(error, &row)
            .context(format!("SQL function \"{}\" during startup", row.proname))
    };
    let function = SqlFunction::new(env, &row, &shape).map_err(startup)?;
    let function = Arc::new(SqlFunction { expected_columns: context.result_desc.cloned(), ..function });
    caller.routines.insert_sql(shape, row.clone(), function.clone());
    Ok(function)
}

/// If an error has a position, attaches the function's body as its internal query, because the client did not send that
/// text.
fn with_body_as_internal_query(error: PgError, row: &PgProc) -> PgError {
    if error.fields().position.is_some() { error.in_internal_query(&*row.prosrc) } else { error }
}

impl SqlFunction {
    fn new(env: &StatementEnv<'_>, row: &Arc<PgProc>, call: &CallSignature) -> PgResult<SqlFunction> {
        let context =
            AnalyzeContext { catalog: env.catalog, env, path: env.path, params: Params::fixed(Vec::new()) };
        if call.result == types::ANYARRAY {
            return Err(PgError::new(
                code::INVALID_FUNCTION_DEFINITION,
                "return type anyarray is not supported for SQL functions",
            ));
        }
        let outputs = output_types(row, &call.arguments, context)?;
        let mut names = argument_names(row);
        names.names.resize(call.arguments.len(), VariableName::default());
        if call.collation != redoubt_functions::collation::INDETERMINATE {
            names.names.iter_mut().for_each(|name| name.collation = call.collation);
        }
        Ok(SqlFunction {
            statements: parse_body(env.tx, row)?,
            expected_columns: None,
            uses_backslash_escapes: uses_backslash_escapes(env.tx, Some(row)),
            params: Params::named(call.arguments.clone(), Arc::new(names)),
            shape: shape_of_result(&env.catalog, row, call.result, outputs)?,
            result_type_name: env.catalog.format_type(call.result, None, env.path)?,
            row: row.clone(),
        })
    }

    /// Whether the function's plans are valid for a caller with this column definition list.
    fn matches_expected_columns(&self, expected: Option<&TupleDesc>) -> bool {
        match (&self.shape, &self.expected_columns, expected) {
            (ResultShape::AnyRow, Some(own), Some(other)) => same_columns(own, other),
            (ResultShape::AnyRow, own, other) => own.is_none() && other.is_none(),
            _ => true,
        }
    }

    /// Casts the last statement's columns to the declared result type, or to the caller's column definition list, and
    /// returns the resulting columns.
    fn convert_result(
        &self,
        query: &mut Query,
        shape: &ResultShape,
        defined: Option<&TupleDesc>,
        context: AnalyzeContext<'_>,
    ) -> PgResult<Columns> {
        let is_whole_row = match columns_of(query)[..] {
            [(_, only)] => {
                only == types::RECORD
                    || context.catalog.require_type_info(context.catalog.base_type(only, -1)?.0)?.typtype
                        == 'c'
            }
            _ => false,
        };
        let (ResultShape::AnyRow, Some(desc), false) = (shape, defined, is_whole_row) else {
            check_result(query, shape, &self.result_type_name, context)?;
            return Ok(columns_of(query));
        };
        check_result(
            query,
            &ResultShape::Row { type_oid: types::RECORD, desc: desc.clone() },
            &self.result_type_name,
            context,
        )?;
        Ok(desc.attrs.iter().map(|column| (column.name.clone(), column.type_oid)).collect())
    }

    /// Creates the statement scope for the body. A function that is not VOLATILE uses its caller's snapshot.
    fn scope<'s>(&self, tx: Transaction<'s>, callers: Option<&Snapshot>) -> PgResult<StatementScope<'s>> {
        let mut scope = match callers {
            Some(snapshot) => StatementScope::new(tx, snapshot.clone())?,
            None => StatementScope::current(tx)?,
        };
        if let Some(path) = fixed_search_path(&self.row) {
            scope.path = path;
        }
        Ok(scope)
    }

    /// Returns the plan for a statement, its output description, and the scope to run it in.
    fn plan<'s>(
        &self,
        calling: &StatementScope<'s>,
        callers: Option<&Snapshot>,
        (dml, statement): (&DmlStatement, &BodyStatement),
        is_last: bool,
    ) -> PgResult<(Arc<Plan>, Output, StatementScope<'s>)> {
        // As in PostgreSQL, USAGE on schemas is only checked the first time that a statement calls the function.
        let (tx, is_checked) = (calling.tx, calling.has_called_as_another_role(self.row.oid));
        let (look, kept) = (|| self.scope(tx, callers), &statement.plans[usize::from(is_checked)]);
        let ready = kept.lock().clone();
        if let Some((cached, output)) = ready {
            let mut scope = look()?;
            if tx.revalidate_in(&cached, &mut scope, look)? {
                return Ok((cached.planned.plan.clone(), output, with_session_path(&self.row, scope)?));
            }
        }
        let mut output: Output = (Arc::new([]), ResultShape::Void);
        let plan = |scope: &StatementScope<'_>| {
            let env = scope.env();
            // USAGE is only checked for names that are looked up through the scope's own search path, so passing a copy
            // skips the check.
            let path = if is_checked { &scope.path.clone() } else { &scope.path };
            let context = |params| AnalyzeContext { catalog: scope.catalog(), env: &env, path, params };
            let (mut query, params) = analyze_statement(dml, context(self.params.clone()))?;
            if is_last {
                // The result's row type may have changed while the statement was waiting for its locks.
                let shape = self.shape.with_current_columns(&scope.catalog())?;
                output = (
                    self.convert_result(
                        &mut query,
                        &shape,
                        self.expected_columns.as_ref(),
                        context(self.params.clone()),
                    )?,
                    shape,
                );
            }
            // The plan is only valid for the current role, because another role may lack USAGE on the schemas that the
            // body refers to.
            Ok(PlannedStatement {
                only_for_user: Some(tx.session_info.user_oid()),
                ..tx.plan_for_row_executor(scope, query, &params)?
            })
        };
        let (planned, cached) = tx.plan_for_cache_in(look, || tx.plan_locked(look, plan))?;
        *kept.lock() = cached.map(|cached| (Arc::new(cached), output.clone()));
        Ok((planned.plan, output, with_session_path(&self.row, look()?)?))
    }
}

fn columns_of(query: &Query) -> Columns {
    let outputs = query.outputs();
    let shown = outputs.iter().filter(|entry| !entry.junk);
    shown.map(|entry| (entry.name.clone(), entry.expr.ty().type_oid)).collect()
}

/// Checks that the last statement returns the function's declared result type, and casts its columns to that type.
///
/// # Errors
/// `42P13` if the columns do not match.
pub(crate) fn check_result(
    query: &mut Query,
    shape: &ResultShape,
    declared: &str,
    context: AnalyzeContext<'_>,
) -> PgResult<()> {
    if matches!(shape, ResultShape::Void) {
        return Ok(());
    }
    let columns = columns_of(query);
    if query.command != CommandType::Select && columns.is_empty() {
        return Err(final_statement_error(declared));
    }
    let found: Vec<Oid> = columns.iter().map(|(_, oid)| *oid).collect();
    let Some(wanted) = shape.required_column_types(&found) else { return Ok(()) };
    let again = || AnalyzeContext { params: context.params.clone(), ..context };
    // A single `ROW(...)` column is either the whole result or, failing that, the result's only field.
    if let (ResultShape::Row { type_oid, .. }, [types::RECORD]) = (shape, &found[..])
        && *type_oid != types::RECORD
    {
        match coerce_results(query, &[(*type_oid, -1)], again()) {
            Ok(None) => return Ok(()),
            Err(error) if wanted.len() != 1 => return Err(error),
            _ => {}
        }
    }
    let shown = |oid| context.catalog.format_type(oid, None, context.path);
    match shape {
        ResultShape::Scalar(_) if found.len() != 1 => {
            return Err(return_type_mismatch(declared, "Final statement must return exactly one column."));
        }
        _ if found.len() < wanted.len() => {
            return Err(return_type_mismatch(declared, "Final statement returns too few columns."));
        }
        _ if found.len() > wanted.len() => {
            return Err(return_type_mismatch(declared, "Final statement returns too many columns."));
        }
        _ => {}
    }

    let typmods = match shape {
        ResultShape::Row { type_oid, desc } if wanted != [*type_oid] => &desc.attrs[..],
        _ => &[],
    };
    let typmods =
        typmods.iter().filter(|field| !field.dropped).map(|field| field.typmod).chain(std::iter::repeat(-1));
    let Some(at) = coerce_results(query, &Vec::from_iter(wanted.iter().copied().zip(typmods)), again())?
    else {
        return Ok(());
    };
    let actual = shown(found[at])?;
    Err(match shape {
        ResultShape::Scalar(_) => return_type_mismatch(declared, format!("Actual return type is {actual}.")),
        _ => {
            let wanted = shown(wanted[at])?;
            let detail =
                format!("Final statement returns {actual} instead of {wanted} at column {}.", at + 1);
            return_type_mismatch(declared, detail)
        }
    })
}

/// Returns the error for a body whose last statement does not return rows.
pub(crate) fn final_statement_error(declared: &str) -> PgError {
    let detail = redoubt_version::Behavior::ExtendedMerge.choose(
        "Function's final statement must be SELECT or INSERT/UPDATE/DELETE/MERGE RETURNING.",
        "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.",
    );
    return_type_mismatch(declared, detail)
}

/// The current position of an SQL-language call, for error context.
pub(crate) struct SqlFrame {
    /// The number of PL/pgSQL calls that enclose this call.
    pub depth: usize,
    name: Arc<str>,
    statement: usize,
}

impl SqlFrame {
    pub(crate) fn context_line(&self) -> String {
        format!("SQL function \"{}\" statement {}", self.name, self.statement)
    }
}

/// Runs the function's body, passing each result value to `each`.
fn run(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    function: &SqlFunction,
    args: &[Datum],
    each: &mut dyn FnMut(Datum) -> PgResult<()>,
) -> PgResult<()> {
    caller.before_call(&function.row)?;
    run_nested_call(env.tx, &function.row, || {
        let Some(last) = function.statements.len().checked_sub(1) else {
            return match function.shape {
                ResultShape::Void => Ok(()),
                _ if redoubt_version::Behavior::EmptyBodyContext.is_on() => {
                    Err(final_statement_error(&function.result_type_name)
                        .context(format!("SQL function \"{}\" during startup", function.row.proname)))
                }
                _ => Err(final_statement_error(&function.result_type_name)),
            };
        };
        let role = env.session_info.user_oid();
        for (at, statement) in function.statements.iter().enumerate() {
            let (depth, name) = (caller.routines.stack.borrow().len(), function.row.proname.clone());
            caller.routines.sql_stack.borrow_mut().push(SqlFrame { depth, name, statement: at + 1 });
            let done = match &statement.action {
                Action::Query(dml) => run_statement(env, function, (dml, statement), at == last, args, each),
                Action::Utility(_) if at == last && !matches!(function.shape, ResultShape::Void) => {
                    Err(final_statement_error(&function.result_type_name))
                }
                Action::Utility(utility) => {
                    let mut meter = NestedMeter::new(env.tx, None);
                    let done = meter.measure(|| run_utility(caller, function, utility, args));
                    done.map(|()| meter.finish(env.tx, 0, || statement.text.clone().unwrap_or_default()))
                }
            };
            let frame = caller.routines.sql_stack.borrow_mut().pop().expect("it was pushed above");
            done.map_err(|error| {
                with_body_as_internal_query(error, &function.row).context(frame.context_line())
            })?;
        }
        env.scope.record_call(function.row.oid, role);
        Ok(())
    })
}

fn run_utility(
    caller: Caller<'_>,
    function: &SqlFunction,
    utility: &UtilityStatement,
    args: &[Datum],
) -> PgResult<()> {
    let refuse = |message: String| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    caller.tx.txn().advance_command()?;
    match utility {
        UtilityStatement::Transaction(_) => {
            refuse(format!("{} is not allowed in an SQL function", utility.tag()))
        }
        UtilityStatement::Copy(copy) if copy.filename.is_none() => {
            refuse("cannot COPY to/from client in an SQL function".into())
        }
        _ if !function.row.is_volatile() => {
            refuse(format!("{} is not allowed in a non-volatile function", utility.tag()))
        }
        _ => {
            caller.materialize_loop_queries_early()?;
            let bound = BoundParams::named(&function.params, args);
            caller
                .host
                .run_utility(utility, &function.row.prosrc, bound, &mut CapturedOutput::default())
                .map(drop)
        }
    }
}

fn run_statement(
    env: &StatementEnv<'_>,
    function: &SqlFunction,
    statement: (&DmlStatement, &BodyStatement),
    is_last: bool,
    args: &[Datum],
    each: &mut dyn FnMut(Datum) -> PgResult<()>,
) -> PgResult<()> {
    let tx = env.tx;
    let callers = match function.row.is_volatile() {
        true => {
            // A VOLATILE function sees the effects of all earlier statements, including what its caller has done so
            // far.
            tx.txn().advance_command()?;
            None
        }
        false => Some(&env.scope.snapshot),
    };
    let (plan, (columns, shape), scope) = function.plan(env.scope, callers, statement, is_last)?;
    let plan = &plan;
    if callers.is_some() && !plan.read_only {
        let tag = match plan.command {
            CommandType::Select => "SELECT FOR UPDATE",
            CommandType::Insert => "INSERT",
            CommandType::Update => "UPDATE",
            CommandType::Delete => "DELETE",
            CommandType::Merge => "MERGE",
        };
        let message = format!("{tag} is not allowed in a non-volatile function");
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    // Statistics must not make a call fail, so a statement that cannot be deparsed is recorded under the function's
    // name.
    let mut printed = None;
    if statement.1.text.is_none() && (tx.host.counts_nested() || tx.is_audited()) {
        let text = redoubt_error::propagate_transient(deparse_stored_statement(
            &scope.env(),
            function,
            statement.1,
        ))?;
        printed = text.ok().flatten().or_else(|| Some(function.row.proname.to_string()));
    }
    let text = printed.as_deref().or(statement.1.text.as_deref());
    let mut audit = tx.audit_plan(plan, text, BoundParams::named(&function.params, args))?;
    let gives = is_last && !matches!(function.shape, ResultShape::Void);
    let mut running = scope.start(plan, args, StatementOwner::Nested);
    running.begin_auto_explain(tx);
    // A function that returns a single value only needs the first row, unless the query modifies data.
    let limit = if gives && !function.row.proretset && !running.changes_rows() { 1 } else { ALL_ROWS };
    let mut meter = NestedMeter::new(tx, Some(plan));
    let mut take = |row: &[Datum]| if gives { each(shape.result_from_row(row, &columns)) } else { Ok(()) };
    meter.measure(|| running.fetch(&scope, limit, &mut take))?;
    let rows = running
        .finish_with_text(&scope, Some(statement.1.text.as_deref().unwrap_or(&function.row.proname)))?;
    audit.finish(rows);
    meter.finish(tx, rows, || printed.or_else(|| statement.1.text.clone()).unwrap_or_default());
    Ok(())
}

/// Deparses a statement of a stored body to SQL, for `pg_stat_statements`.
fn deparse_stored_statement(
    env: &StatementEnv<'_>,
    function: &SqlFunction,
    statement: &BodyStatement,
) -> PgResult<Option<String>> {
    let (catalog, path) = (env.catalog, &[PG_CATALOG][..]);
    let context = AnalyzeContext { catalog, env, path, params: function.params.clone() };
    let Some(mut body) = redoubt_analyze::RoutineBody::read(&function.row, context)? else { return Ok(None) };
    let at = function.statements.iter().position(|other| std::ptr::eq(other, statement));
    let Some((query, _)) = at.and_then(|at| body.statements.drain(..).nth(at)) else { return Ok(None) };
    body.statements.push((query, false));
    let text =
        redoubt_analyze::DeparseContext { catalog, env, path, pretty: false }.routine_body(&body, None)?;
    Ok(Some(text.trim_start_matches("BEGIN ATOMIC").trim_end_matches(";\nEND").trim().to_string()))
}
