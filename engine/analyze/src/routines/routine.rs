//! Casts the results of statements in a function to its declared return type (PostgreSQL's `check_sql_fn_retval`).

use crate::analyzer::ParseExprKind;
use crate::query::{Call, ColumnType, CommandType, Expr, Query, TargetEntry};
use crate::statements::setop::wrap_in_subquery;
use crate::statements::statement::AnalyzeContext;
use crate::types::coerce::CoercionContext;
use crate::visit;
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree as ast;

/// Casts a statement's output columns to the declared types where necessary. Returns the index of the first column that
/// cannot be cast, or `None` on success. The statement must have as many columns as `declared`.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn coerce_results(
    query: &mut Query,
    declared: &[(Oid, i32)],
    context: AnalyzeContext<'_>,
) -> PgResult<Option<usize>> {
    let mut analyzer = context.into_analyzer();
    for (at, &(wanted, typmod)) in declared.iter().enumerate() {
        let found = query.output_columns()[at].expr.ty();
        if (typmod < 0 || typmod == found.typmod)
            && (found.type_oid == wanted || needs_no_conversion(&analyzer, found.type_oid, wanted)?)
        {
            continue;
        }
        // Columns used to sort, group or compare rows must keep their types, so wrap the query first.
        let is_key = query.sort.iter().chain(&query.group_by).any(|key| key.target == at);
        if is_key || query.set_operation.is_some() || query.distinct.is_some() || !query.windows.is_empty() {
            *query = wrap_in_subquery(std::mem::take(query));
        }
        let entry = match query.command {
            CommandType::Select => &mut query.target_list[at],
            _ => &mut query.returning[at],
        };
        match analyzer.coerce_to_target(
            entry.expr.clone(),
            wanted,
            typmod,
            CoercionContext::Assignment,
            false,
            None,
        )? {
            Some(cast) => entry.expr = cast,
            None => return Ok(Some(at)),
        }
    }
    Ok(None)
}

/// Adapts a function's query so that it can be a FROM item with the given columns. Returns `None` if any of its output
/// values would need a conversion. Dropped columns become NULL.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn relabel_results(
    query: Query,
    columns: &[ColumnType],
    context: AnalyzeContext<'_>,
) -> PgResult<Option<Query>> {
    let found =
        Vec::from_iter(query.target_list.iter().filter(|target| !target.junk).map(|target| target.expr.ty()));
    let is_exact = |(found, wanted): (&ColumnType, &ColumnType)| {
        found == wanted || ColumnType { typmod: -1, ..*found } == *wanted
    };
    if found.len() == columns.len() && found.iter().zip(columns).all(is_exact) {
        return Ok(Some(query));
    }
    let (analyzer, mut query) = (context.into_analyzer(), wrap_in_subquery(query));
    let mut targets = std::mem::take(&mut query.target_list).into_iter();
    for &wanted in columns {
        if wanted.type_oid == 0 {
            let expr = crate::types::coerce::make_const(Datum::Null, types::INT4);
            query.target_list.push(TargetEntry {
                expr,
                name: "".into(),
                junk: false,
                target_attno: 0,
                origin: (0, 0),
            });
            continue;
        }
        let Some(target) = targets.next() else { return Ok(None) };
        let own = target.expr.ty();
        let has_type =
            own.type_oid == wanted.type_oid || needs_no_conversion(&analyzer, own.type_oid, wanted.type_oid)?;
        if !has_type || wanted.typmod >= 0 && wanted.typmod != own.typmod {
            return Ok(None);
        }
        query.target_list.push(TargetEntry { expr: target.expr.relabel_if_needed(wanted), ..target });
    }
    Ok(targets.next().is_none().then_some(query))
}

/// Whether values of `found` are valid values of `expected` without conversion. Never true for a domain, whose
/// constraints must be checked.
fn needs_no_conversion(
    analyzer: &crate::analyzer::Analyzer<'_>,
    found: Oid,
    expected: Oid,
) -> PgResult<bool> {
    if analyzer.catalog.require_type_info(expected)?.typtype == 'd' {
        return Ok(false);
    }
    // `integer` is binary-coercible to the OID types, but has a different datum representation.
    if analyzer.catalog.base_type(found, -1)?.0 == types::INT4 {
        return Ok(expected == types::INT4);
    }
    Ok(expected != types::RECORD && analyzer.catalog.is_binary_coercible(found, expected)?)
}

/// The types of a function's output parameters in a call with arguments of these types; `None` if it has none.
///
/// # Errors
/// Fails if polymorphic types cannot be resolved.
pub fn output_parameter_types(
    proc: &PgProc,
    arg_types: &[Oid],
    context: AnalyzeContext<'_>,
) -> PgResult<Option<Vec<Oid>>> {
    let found = context.into_analyzer().output_parameter_columns(proc, arg_types)?;
    Ok(found.map(|(_, columns)| columns.into_iter().map(|column| column.type_oid).collect()))
}

/// Analyzes a procedure call, casting the arguments to the parameter types.
///
/// # Errors
/// `42883` if the procedure does not exist, `42809` if the routine is not a procedure, and any error from analyzing the
/// arguments.
pub fn analyze_call(call: &ast::FuncCall, context: AnalyzeContext<'_>) -> PgResult<Call> {
    analyze_procedure_call(&mut context.into_analyzer(), call)
}

/// Infers the types of the `$n` parameters in a procedure call, as far as possible.
///
/// # Errors
/// As [`analyze_call`].
pub fn call_parameter_types(call: &ast::FuncCall, context: AnalyzeContext<'_>) -> PgResult<Vec<Oid>> {
    let mut analyzer = context.into_analyzer();
    analyze_procedure_call(&mut analyzer, call)?;
    Ok(analyzer.params.types().to_vec())
}

fn analyze_procedure_call(analyzer: &mut crate::Analyzer<'_>, call: &ast::FuncCall) -> PgResult<Call> {
    let raw = ast::Expr::Call(Box::new(call.clone()));
    let value = analyzer.in_new_level(|analyzer| analyzer.transform_expr(&raw, ParseExprKind::CallArgument));
    let value = value.map_err(|error| match error.message().strip_prefix("function ") {
        // The error is about the procedure itself, not a function among its arguments.
        Some(rest) if error.code() == code::UNDEFINED_FUNCTION && error.fields().position == Some(call.pos) => {
            let hint = "No procedure matches the given name and argument types. You might need to add explicit \
                        type casts.";
            PgError::new(code::UNDEFINED_FUNCTION, format!("procedure {rest}")).hint(hint).at(Some(call.pos))
        }
        None if error.code() == code::GROUPING_ERROR && error.fields().position == Some(call.pos) => {
let types = call.args.iter().map(|arg| Ok(analyzer.in_new_level(|analyzer| analyzer.transform_expr(&arg.value, ParseExprKind::CallArgument))?.ty().type_oid));
types.collect::<PgResult<Vec<_>>>().map_or(error, |types| not_a_procedure_error(analyzer, call, &types)) } _ => error,
    })?;
    let found = match value {
        Expr::Call(found) => Some(*found),
        _ => None,
    };
    let proc = match &found {
        Some(found) => Some(analyzer.require_proc(found.proc_oid)?),
        None => None,
    };
    let (Some(found), Some(_)) = (found, proc.as_ref().filter(|proc| proc.prokind == 'p')) else {
        let actual: Vec<Oid> = match &proc {
            Some(proc) => proc.proargtypes.clone(),
            None => Vec::new(),
        };
        return Err(not_a_procedure_error(analyzer, call, &actual));
    };
    let mut nested = None;
    for arg in &found.args {
        visit::visit(arg, 0, &mut |node, _| {
            if let Expr::Call(inner) = node {
                nested.get_or_insert_with(Vec::new).push((inner.proc_oid, inner.position));
            }
            true
        });
    }
    for (oid, position) in nested.into_iter().flatten().filter(|(oid, _)| *oid != 0) {
        let proc = analyzer.require_proc(oid)?;
        if proc.prokind == 'p' {
            let signature = analyzer.format_call_signature(&proc.proname, &proc.proargtypes, &[])?;
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("{signature} is a procedure"))
                .hint("To call a procedure, use CALL.")
                .at(position));
        }
    }
    Ok(found)
}

fn not_a_procedure_error(analyzer: &crate::Analyzer<'_>, call: &ast::FuncCall, types: &[Oid]) -> PgError {
    match analyzer.format_call_signature(&call.name.to_dotted_string(), types, &[]) {
        Ok(signature) => PgError::new(code::WRONG_OBJECT_TYPE, format!("{signature} is not a procedure"))
            .hint("To call a function, use SELECT.")
            .at(Some(call.pos)),
        Err(error) => error,
    }
}

/// Whether an argument of CALL can be cast implicitly to a parameter's type.
///
/// # Errors
/// Returns any error from analyzing the argument.
pub fn can_coerce_argument(arg: &ast::Expr, parameter: Oid, context: AnalyzeContext<'_>) -> PgResult<bool> {
    let mut analyzer = context.into_analyzer();
    let value =
        analyzer.in_new_level(|analyzer| analyzer.transform_expr(arg, ParseExprKind::CallArgument))?;
    analyzer.can_coerce_types(&[value.ty().type_oid], &[parameter], CoercionContext::Implicit)
}
