//! SQL-language functions (PostgreSQL's src/backend/executor/functions.c). The statements of the body run in sequence,
//! and the rows of the last one are the result.

mod inline;

pub use inline::body_to_inline;

use super::cache::CallSignature;
use super::result::{ResultShape, have_same_columns, return_type_mismatch_error, shape_of_result};
use super::search_path::{fixed_search_path, with_session_search_path};
use super::{argument_types, called_function, run_nested_call, uses_backslash_escapes};
use crate::caller::Caller;
use parking_lot::Mutex;
use redoubt_analyze::query::{CommandType, Query};
use redoubt_analyze::{
    AnalyzeContext, NameConflict, Params, VariableName, VariableNames, coerce_results, output_parameter_types,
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
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::nested_usage::NestedUsageMeter;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::plan_cache::CachedPlan;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::{PG_CATALOG, StatementScope, analyze_context};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Snapshot;
use std::sync::Arc;

const SQL_LANGUAGE: Oid = 14;

/// An SQL-language function, prepared for calls with specific argument types.
pub(crate) struct SqlFunction {
    proc_row: Arc<PgProc>,
    statements: Vec<BodyStatement>,
    params: Params,
    result_shape: ResultShape,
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
    pub parsed: ParsedStatement,
    /// The statement's text. `None` if the body is stored as parse trees.
    text: Option<String>,
    /// The statement's two cached plans. The first is built with a check of USAGE on schemas. The second is built
    /// without it, for later calls that need not repeat the check.
    cached_plans: [PlanSlot; 2],
}

/// A statement that needs planning, or a utility statement.
pub(crate) enum ParsedStatement {
    Query(Box<DmlStatement>),
    Utility(Box<UtilityStatement>),
}

type PlanSlot = Mutex<Option<(Arc<CachedPlan>, OutputDescription)>>;
type Columns = Arc<[(Arc<str>, Oid)]>;

/// The names and types of the columns that an SQL function's last statement returns, and how they form the function's
/// result.
type OutputDescription = (Columns, ResultShape);

/// Parses a function's body into statements.
///
/// # Errors
/// Syntax errors, or `0A000` for a statement that is neither a query nor a utility statement.
pub(crate) fn parse_body(tx: Transaction<'_>, row: &PgProc) -> PgResult<Vec<BodyStatement>> {
    if let Some(stored) = &row.prosqlbody {
        let statement = |dml| BodyStatement {
            parsed: ParsedStatement::Query(Box::new(dml)),
            text: None,
            cached_plans: <_>::default(),
        };
        return Ok(redoubt_analyze::RoutineBody::split_statements(stored)?
            .into_iter()
            .map(statement)
            .collect());
    }
    let source = &*tx.to_standard_conforming_sql(&row.prosrc, uses_backslash_escapes(tx, Some(row)))?;
    let statements = redoubt_sql::parse(source)?;
    let read = |statement: redoubt_sql::tree::Statement| {
        let (tag, range) = (statement.kind.command_tag(), &statement.text_range);
        let text = source.get(range.clone());
        let parsed = match (statement.kind.as_dml(), statement.kind) {
            (Some(dml), _) => ParsedStatement::Query(dml.into()),
            (None, StatementKind::Utility(utility)) => ParsedStatement::Utility(utility),
            _ => return Err(PgError::unsupported(format!("{tag} in a function in language SQL"))),
        };
        Ok(BodyStatement { parsed, text: Some(text.unwrap_or(source).into()), cached_plans: <_>::default() })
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
        conflict_resolution: NameConflict::UseColumn,
        transition_tables: Vec::new(),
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
    let function = get_or_prepare_function(caller, env, context, args)?;
    run_body(caller, env, &function, args, &mut |row| {
        value.get_or_insert(row);
        Ok(())
    })?;
    // If the last statement returns no rows, the result is NULL.
    Ok(value.unwrap_or(Datum::Null))
}

/// Calls a set-returning SQL-language function.
pub fn call_set_returning(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let mut rows = StoreWriter::new(env.tx.work_limits());
    let function = get_or_prepare_function(caller, env, context, args)?;
    run_body(caller, env, &function, args, &mut |row| rows.push([row]))?;
    Ok(rows.store.into_values())
}

/// Returns the prepared function for this call, rebuilding it if the cached one is out of date.
fn get_or_prepare_function(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Arc<SqlFunction>> {
    let row = called_function(env, context)?;
    let arguments = argument_types(&row, context, args);
    let result_type = if context.result_type == 0 { row.prorettype } else { context.result_type };
    let shape = CallSignature {
        function: row.oid,
        argument_types: arguments,
        result_type,
        collation: context.collation,
        trigger_table: 0,
    };
    if let Some(known) = caller.routines.find_sql_function(&shape, &row)
        && known.result_shape.is_current(&env.catalog)?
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
    caller.routines.insert_sql_function(shape, row.clone(), function.clone());
    Ok(function)
}

/// If an error has a position, attaches the function's body as its internal query, because the client did not send that
/// text.
fn with_body_as_internal_query(error: PgError, row: &PgProc) -> PgError {
    if error.fields().position.is_some() { error.in_internal_query(&*row.prosrc) } else { error }
}

impl SqlFunction {
    fn new(env: &StatementEnv<'_>, row: &Arc<PgProc>, call: &CallSignature) -> PgResult<SqlFunction> {
        let context = AnalyzeContext {
            catalog: env.catalog,
            env,
            search_path: env.search_path,
            params: Params::with_fixed_types(Vec::new()),
        };
        if call.result_type == types::ANYARRAY {
            return Err(PgError::new(
                code::INVALID_FUNCTION_DEFINITION,
                "return type anyarray is not supported for SQL functions",
            ));
        }
        let outputs = output_parameter_types(row, &call.argument_types, context)?;
        let mut names = argument_names(row);
        names.names.resize(call.argument_types.len(), VariableName::default());
        // A built-in body has the default collation, as it has when it is inlined.
        if call.collation != redoubt_functions::collation::INDETERMINATE_COLLATION_OID
            && !redoubt_version::is_built_in(row.oid)
        {
            names.names.iter_mut().for_each(|name| name.collation = call.collation);
        }
        Ok(SqlFunction {
            statements: parse_body(env.tx, row)?,
            expected_columns: None,
            uses_backslash_escapes: uses_backslash_escapes(env.tx, Some(row)),
            params: Params::with_types_and_names(call.argument_types.clone(), Arc::new(names)),
            result_shape: shape_of_result(&env.catalog, row, call.result_type, outputs)?,
            result_type_name: env.catalog.format_type(call.result_type, None, env.search_path)?,
            proc_row: row.clone(),
        })
    }

    /// Whether the function's plans are valid for a caller with this column definition list.
    fn matches_expected_columns(&self, expected: Option<&TupleDesc>) -> bool {
        match (&self.result_shape, &self.expected_columns, expected) {
            (ResultShape::CallerDefinedRow, Some(own), Some(other)) => have_same_columns(own, other),
            (ResultShape::CallerDefinedRow, own, other) => own.is_none() && other.is_none(),
            _ => true,
        }
    }

    /// Casts the columns of an SQL function's last statement to the declared result type, or to the caller's column
    /// definition list. Returns the resulting columns.
    fn convert_result(
        &self,
        query: &mut Query,
        shape: &ResultShape,
        defined: Option<&TupleDesc>,
        context: AnalyzeContext<'_>,
    ) -> PgResult<Columns> {
        let is_whole_row = match query_columns(query)[..] {
            [(_, only)] => {
                only == types::RECORD
                    || context.catalog.require_type_info(context.catalog.base_type(only, -1)?.0)?.typtype
                        == 'c'
            }
            _ => false,
        };
        let (ResultShape::CallerDefinedRow, Some(desc), false) = (shape, defined, is_whole_row) else {
            check_result(query, shape, &self.result_type_name, context)?;
            return Ok(query_columns(query));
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
    fn new_scope<'s>(&self, tx: Transaction<'s>, callers: Option<&Snapshot>) -> PgResult<StatementScope<'s>> {
        let mut scope = match callers {
            Some(snapshot) => StatementScope::new(tx, snapshot.clone())?,
            None => StatementScope::current(tx)?,
        };
        if let Some(path) = fixed_search_path(&self.proc_row) {
            scope.search_path = path;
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
        args: &[Datum],
    ) -> PgResult<(Arc<Plan>, OutputDescription, StatementScope<'s>)> {
        // As in PostgreSQL, USAGE on schemas is only checked the first time that a statement calls the function.
        let (tx, is_checked) = (calling.tx, calling.has_called_as_another_role(self.proc_row.oid));
        let (look, kept) = (|| self.new_scope(tx, callers), &statement.cached_plans[usize::from(is_checked)]);
        let ready = kept.lock().clone();
        if let Some((cached, output)) = ready {
            let mut scope = look()?;
            if tx.revalidate_in_scope(&cached, &mut scope, look)? {
                return Ok((
                    cached.planned.plan.clone(),
                    output,
                    with_session_search_path(&self.proc_row, scope)?,
                ));
            }
        }
        let mut output: OutputDescription = (Arc::new([]), ResultShape::Void);
        let options = PlanOptions { has_checked_schema_usage: is_checked, ..PlanOptions::for_routine(None) };
        let analyze = |scope: &StatementScope<'_>| {
            let mut analyzed = scope.analyze(dml, self.params.clone().with_bound_values(args), &options)?;
            if is_last {
                // The result's row type may have changed while the statement was waiting for its locks.
                let shape = self.result_shape.with_current_columns(&scope.catalog())?;
                let env = StatementEnv { catalog: scope.catalog(), ..scope.env() };
                let context = AnalyzeContext { params: self.params.clone(), ..analyze_context(scope, &env) };
                let expected = self.expected_columns.as_ref();
                output = (self.convert_result(&mut analyzed.query, &shape, expected, context)?, shape);
            }
            Ok(analyzed)
        };
        let (planned, cached) = tx.plan_for_cache_in_scope(look, || {
            // The plan is only valid for the current role, because another role may lack USAGE on the schemas that the
            // body refers to.
            let valid_only_for_user = Some(tx.session_info.user_oid());
            Ok(PlannedStatement { valid_only_for_user, ..tx.run_pipeline(look, &options, analyze)? })
        })?;
        *kept.lock() = cached.map(|cached| (Arc::new(cached), output.clone()));
        Ok((planned.plan, output, with_session_search_path(&self.proc_row, look()?)?))
    }
}

fn query_columns(query: &Query) -> Columns {
    let outputs = query.output_columns();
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
    let columns = query_columns(query);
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
    let shown = |oid| context.catalog.format_type(oid, None, context.search_path);
    match shape {
        ResultShape::Scalar(_) if found.len() != 1 => {
            return Err(return_type_mismatch_error(
                declared,
                "Final statement must return exactly one column.",
            ));
        }
        _ if found.len() < wanted.len() => {
            return Err(return_type_mismatch_error(declared, "Final statement returns too few columns."));
        }
        _ if found.len() > wanted.len() => {
            return Err(return_type_mismatch_error(declared, "Final statement returns too many columns."));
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
        ResultShape::Scalar(_) => {
            return_type_mismatch_error(declared, format!("Actual return type is {actual}."))
        }
        _ => {
            let wanted = shown(wanted[at])?;
            let detail =
                format!("Final statement returns {actual} instead of {wanted} at column {}.", at + 1);
            return_type_mismatch_error(declared, detail)
        }
    })
}

/// Returns the error for a body whose last statement does not return rows.
pub(crate) fn final_statement_error(declared: &str) -> PgError {
    let detail = redoubt_version::Behavior::ExtendedMerge.select_if_enabled(
        "Function's final statement must be SELECT or INSERT/UPDATE/DELETE/MERGE RETURNING.",
        "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.",
    );
    return_type_mismatch_error(declared, detail)
}

/// The current position of an SQL-language call, for error context.
pub(crate) struct SqlFrame {
    /// The number of PL/pgSQL calls that enclose this call.
    pub plpgsql_depth: usize,
    name: Arc<str>,
    statement_number: usize,
}

impl SqlFrame {
    pub(crate) fn context_line(&self) -> String {
        format!("SQL function \"{}\" statement {}", self.name, self.statement_number)
    }
}

/// Runs the function's body, passing each result value to `each`.
fn run_body(
    caller: Caller<'_>,
    env: &StatementEnv<'_>,
    function: &SqlFunction,
    args: &[Datum],
    each: &mut dyn FnMut(Datum) -> PgResult<()>,
) -> PgResult<()> {
    run_nested_call(env.tx, &function.proc_row, || {
        let Some(last) = function.statements.len().checked_sub(1) else {
            return match function.result_shape {
                ResultShape::Void => Ok(()),
                _ if redoubt_version::Behavior::EmptyBodyContext.is_enabled() => {
                    Err(final_statement_error(&function.result_type_name)
                        .context(format!("SQL function \"{}\" during startup", function.proc_row.proname)))
                }
                _ => Err(final_statement_error(&function.result_type_name)),
            };
        };
        let role = env.session_info.user_oid();
        for (at, statement) in function.statements.iter().enumerate() {
            let (plpgsql_depth, name) =
                (caller.routines.plpgsql_stack.borrow().len(), function.proc_row.proname.clone());
            caller.routines.sql_stack.borrow_mut().push(SqlFrame {
                plpgsql_depth,
                name,
                statement_number: at + 1,
            });
            let done = match &statement.parsed {
                ParsedStatement::Query(dml) => {
                    run_statement(env, function, (dml, statement), at == last, args, each)
                }
                ParsedStatement::Utility(_)
                    if at == last && !matches!(function.result_shape, ResultShape::Void) =>
                {
                    Err(final_statement_error(&function.result_type_name))
                }
                ParsedStatement::Utility(utility) => {
                    let mut meter = NestedUsageMeter::new(env.tx, None);
                    let done = meter.measure(|| run_utility(caller, function, utility, args));
                    done.map(|()| meter.finish(env.tx, 0, || statement.text.clone().unwrap_or_default()))
                }
            };
            let frame = caller.routines.sql_stack.borrow_mut().pop().expect("it was pushed above");
            done.map_err(|error| {
                with_body_as_internal_query(error, &function.proc_row).context(frame.context_line())
            })?;
        }
        env.scope.record_called_sql_function(function.proc_row.oid, role);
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
            refuse(format!("{} is not allowed in an SQL function", utility.command_tag()))
        }
        UtilityStatement::Copy(copy) if copy.filename.is_none() => {
            refuse("cannot COPY to/from client in an SQL function".into())
        }
        _ if !function.proc_row.is_volatile() => {
            refuse(format!("{} is not allowed in a non-volatile function", utility.command_tag()))
        }
        _ => {
            let bound = BoundParams::from_named(&function.params, args);
            caller
                .host
                .run_utility(utility, &function.proc_row.prosrc, bound, &mut CapturedOutput::default())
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
    let callers = match function.proc_row.is_volatile() {
        true => {
            // A VOLATILE function sees the effects of all earlier statements, including what its caller has done so
            // far.
            tx.txn().advance_command()?;
            None
        }
        false => Some(&env.scope.snapshot),
    };
    let (plan, (columns, shape), scope) = function.plan(env.scope, callers, statement, is_last, args)?;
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
    if statement.1.text.is_none() && (tx.host.tracks_nested_statements() || tx.is_audited()) {
        let text = redoubt_error::propagate_transient_error(deparse_stored_statement(
            &scope.env(),
            function,
            statement.1,
        ))?;
        printed = text.ok().flatten().or_else(|| Some(function.proc_row.proname.to_string()));
    }
    let text = printed.as_deref().or(statement.1.text.as_deref());
    let mut audit = tx.audit_plan(plan, text, BoundParams::from_named(&function.params, args))?;
    let gives = is_last && !matches!(function.result_shape, ResultShape::Void);
    let mut running = scope.start_plan(plan, args, StatementCallerKind::Nested);
    running.begin_auto_explain(tx);
    // A function that returns a single value only needs the first row, unless the query modifies data.
    let limit = if gives && !function.proc_row.proretset && !running.changes_rows() { 1 } else { ALL_ROWS };
    let mut meter = NestedUsageMeter::new(tx, Some(plan));
    let mut take = |row: &[Datum]| if gives { each(shape.result_from_row(row, &columns)) } else { Ok(()) };
    meter.measure(|| running.fetch(&scope, limit, &mut take))?;
    let rows = running
        .finish_with_text(&scope, Some(statement.1.text.as_deref().unwrap_or(&function.proc_row.proname)))?;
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
    let (catalog, search_path) = (env.catalog, &[PG_CATALOG][..]);
    let context = AnalyzeContext { catalog, env, search_path, params: function.params.clone() };
    let Some(mut body) = redoubt_analyze::RoutineBody::read(&function.proc_row, context)? else {
        return Ok(None);
    };
    let at = function.statements.iter().position(|other| std::ptr::eq(other, statement));
    let Some((query, _)) = at.and_then(|at| body.statements.drain(..).nth(at)) else { return Ok(None) };
    body.statements.push((query, false));
    let text = redoubt_analyze::DeparseContext { catalog, env, search_path, pretty: false }
        .deparse_routine_body(&body, None)?;
    Ok(Some(text.trim_start_matches("BEGIN ATOMIC").trim_end_matches(";\nEND").trim().to_string()))
}
