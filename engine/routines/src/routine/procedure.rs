//! The CALL and DO statements.

use super::cache::CallSignature;
use super::result::{ResultShape, shape_of_result};
use super::{PLPGSQL_LANGUAGE_NAME, sql};
use crate::caller::Caller;
use crate::plpgsql::{run_do_block, run_procedure};
use redoubt_analyze::query::Expr;
use redoubt_analyze::{AnalyzeContext, Params, analyze_call, output_parameter_types, visit};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, RowEvaluator};
use redoubt_functions::{Attribute, CallContext, Datum, Oid, TupleDesc};
use redoubt_plan::compile_row_program;
use redoubt_sql::tree::{FuncCall, Ident};
use redoubt_statement::client::{Format, OutputColumn};
use redoubt_statement::privileges::check_execute;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::borrow::Cow;
use std::sync::Arc;

/// A resolved procedure, and the argument values to call it with.
pub struct ResolvedCall {
    /// The procedure's `pg_proc` row.
    pub proc_row: Arc<PgProc>,
    signature: CallSignature,
    args: Vec<Datum>,
}

/// Returns the types of the `$n` parameters of a CALL. `declared` has the types that the client specified.
pub fn call_parameter_types(tx: Transaction<'_>, call: &FuncCall, declared: Params) -> PgResult<Vec<Oid>> {
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let context = AnalyzeContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        params: declared,
    };
    let mut found =
        redoubt_analyze::call_parameter_types(&*without_output_arguments(&scope, call)?, context)?;
    // A parameter that is passed for an output argument is never read.
    for arg in &call.args {
        if let redoubt_sql::tree::Expr::Param { number, .. } = arg.value {
            found.resize(found.len().max(number.min(u16::MAX.into()) as usize), 0);
        }
    }
    Ok(found.into_iter().map(|oid| if oid == 0 { redoubt_functions::types::TEXT } else { oid }).collect())
}

/// Returns the result columns of a CALL, or `None` if the procedure has no output parameters.
pub fn call_result_columns(
    tx: Transaction<'_>,
    call: &FuncCall,
    params: &Params,
) -> PgResult<Option<Arc<[OutputColumn]>>> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let context = || AnalyzeContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        params: params.clone(),
    };
    let found = analyze_call(&*without_output_arguments(&scope, call)?, context())?;
    let row = scope.catalog().proc_by_oid(found.proc_oid)?;
    let row = row.ok_or_else(|| PgError::internal("a procedure that was found is there"))?;
    let outputs = output_parameter_types(&row, &found.arg_types, context())?;
    match shape_of_result(&scope.catalog(), &row, found.ty.type_oid, outputs)? {
        ResultShape::Row { desc, .. } => output_columns(&scope, &desc).map(Some),
        _ => Ok(None),
    }
}

/// Executes a DO block.
///
/// # Errors
/// `42704` if the language does not exist, `0A000` if it does not support inline code, and any error that the block
/// raises.
pub fn do_block(
    caller: Caller<'_>,
    language: Option<&Ident>,
    body: &str,
    begins: Option<usize>,
    atomic: bool,
) -> PgResult<()> {
    caller.tx.ensure_transaction()?;
    let name = language.map_or(PLPGSQL_LANGUAGE_NAME, Ident::as_str);
    let found = StatementScope::current(caller.tx)?.catalog().language_by_name(name)?;
    let Some(found) = found else {
        return Err(super::missing_language_error(name));
    };
    StatementScope::current(caller.tx)?.check_language_usage(&found)?;
    if found.laninline == 0 {
        let message = format!("language \"{name}\" does not support inline code execution");
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    super::with_stack_check(caller.tx, || run_do_block(caller, body, atomic)).map_err(|error| match begins {
        Some(begins) => error.shift_error_position(begins),
        None if error.fields().position.is_some() => error.in_internal_query(body),
        None => error,
    })
}

/// Resolves the procedure that a CALL refers to, and evaluates its arguments. `values` are the values of the parameters
/// in `params`.
pub fn resolve_call(
    tx: Transaction<'_>,
    call: &FuncCall,
    params: Params,
    values: &[Datum],
) -> PgResult<ResolvedCall> {
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let types = params.types().to_vec();
    let context = AnalyzeContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        params: params.clone(),
    };
    let mut found = analyze_call(&*without_output_arguments(&scope, call)?, context)?;
    if scope.wait_for_row_type_changes(&scope.contained_row_types(found.arg_types.clone())?)? {
        return resolve_call(tx, call, params, values);
    }
    let mut functions = vec![found.proc_oid];
    for arg in &mut found.args {
        visit::visit(arg, 0, &mut |node, _| {
            if let Expr::Call(inner) = node {
                functions.push(inner.proc_oid);
            }
            true
        });
        visit::params_to_columns(arg);
    }
    for function in functions {
        check_execute(&scope.catalog(), tx.session_info.user_oid(), function)?;
    }
    let desc = TupleDesc::new(types.iter().map(|oid| Attribute::new("", *oid)).collect::<Vec<_>>());
    let settings = tx.planner_settings();
    let program =
        tx.with_planner(&scope, &settings, |planner| compile_row_program(&found.args, &desc, planner))?;
    let mut evaluator = RowEvaluator::new(program);
    let storage = scope.storage_context();
    evaluator.evaluate(&ExecContext { env: &env, storage: &storage }, values)?;
    let args = (0..found.args.len()).map(|at| evaluator.output_value(at).clone()).collect();
    let row = scope.catalog().proc_by_oid(found.proc_oid)?;
    let proc_row = row.ok_or_else(|| PgError::internal("a procedure that was found is there"))?;
    let signature = CallSignature {
        function: proc_row.oid,
        argument_types: found.arg_types,
        result_type: found.ty.type_oid,
        collation: found.input_collation,
        trigger_table: 0,
    };
    Ok(ResolvedCall { proc_row, signature, args })
}

/// Runs a procedure, and returns its output parameters.
pub fn run_call(caller: Caller<'_>, call: &ResolvedCall, atomic: bool) -> PgResult<Datum> {
    let scope = StatementScope::current(caller.tx)?;
    let language = scope.catalog().language_by_oid(call.proc_row.prolang)?;
    if language.is_some_and(|language| language.lanispl) {
        // Release the scope first, because the procedure may end the transaction that the scope belongs to.
        drop(scope);
        return run_procedure(caller, &call.proc_row, call.signature.clone(), &call.args, atomic);
    }
    let env = scope.env();
    let context = CallContext {
        function_oid: call.proc_row.oid,
        collation: call.signature.collation,
        ..CallContext::new(&env)
    };
    let context = context.with_types(&call.signature.argument_types, call.signature.result_type);
    sql::call(caller, &env, &context, &call.args)
}

/// Returns the call without the arguments for output parameters, which are not used to resolve the procedure.
fn without_output_arguments<'c>(
    scope: &StatementScope<'_>,
    call: &'c FuncCall,
) -> PgResult<Cow<'c, FuncCall>> {
    let rows = scope.catalog().procs_by_name(call.name.last_part().as_str())?;
    let inputs_for = |row: &Arc<PgProc>| {
        let modes = row.proargmodes.as_ref().filter(|modes| row.prokind == 'p' && modes.contains(&'o'))?;
        let mut inputs = Vec::new();
        for (at, arg) in call.args.iter().enumerate() {
            let at = match &arg.name {
                Some(name) => row.proargnames.as_ref()?.iter().position(|known| *known == name.name)?,
                None if row.provariadic != 0 => at.min(modes.len() - 1),
                None => at,
            };
            // Skip the type check for PL/pgSQL procedures, because the first release did not check their output
            // arguments.
            if *modes.get(at)? == 'o'
                && !scope.catalog().language_by_oid(row.prolang).ok()??.lanispl
                && !may_match_parameter(scope, &arg.value, *row.proallargtypes.as_ref()?.get(at)?)
            {
                return None;
            }
            inputs.extend((*modes.get(at)? != 'o').then(|| arg.clone()));
        }
        let has_all_outputs = call.args.len() - inputs.len() == modes.len() - row.pronargs as usize;
        (has_all_outputs && inputs.len() >= (row.pronargs - row.pronargdefaults) as usize).then_some(inputs)
    };
    Ok(rows
        .iter()
        .find_map(inputs_for)
        .map_or(Cow::Borrowed(call), |args| Cow::Owned(FuncCall { args, ..call.clone() })))
}

/// Converts a tuple descriptor to the column descriptions that are sent to clients.
pub fn output_columns(scope: &StatementScope<'_>, desc: &TupleDesc) -> PgResult<Arc<[OutputColumn]>> {
    let column = |attribute: &Attribute| {
        let (type_oid, typmod) = scope.catalog().base_type(attribute.type_oid, attribute.typmod)?;
        Ok(OutputColumn {
            name: attribute.name.clone(),
            table_oid: 0,
            attribute_number: 0,
            type_oid,
            type_length: scope.catalog().require_type_info(type_oid)?.len,
            typmod,
            format: Format::Text,
        })
    };
    desc.attrs.iter().map(column).collect()
}

/// Returns false if the argument's type is known not to match the parameter's.
fn may_match_parameter(scope: &StatementScope<'_>, arg: &redoubt_sql::tree::Expr, parameter: Oid) -> bool {
    redoubt_statement::stored_text::with_analyze_context(scope, |context| {
        redoubt_analyze::can_coerce_argument(arg, parameter, context)
    })
    .unwrap_or(true)
}
