//! CREATE FUNCTION and CREATE PROCEDURE (PostgreSQL's src/backend/commands/functioncmds.c and pg_proc.c).

use super::function_options::FunctionOptions;
use super::function_parameters::{
    RoutineSignature, TypeUsage, format_type_list, invalid_function_definition,
};
use super::library::check_c_function;
use crate::ddl::creation_target;
use crate::ddl::objects::find_object::find_type_by_name;
use crate::ddl::roles::owner::check_object_owner;
use redoubt_analyze::is_polymorphic;
use redoubt_analyze::{AnalyzeContext, Params, RoutineBody, query_references};
use redoubt_catalog::ddl::{Ddl, NewFunction, ObjectAddress, class};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Oid, types};
use redoubt_routines::plpgsql;
use redoubt_routines::routine::{self, PLPGSQL_LANGUAGE_NAME};
use redoubt_sql::tree::{CreateFunction, Persistence, SqlBody};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::stored_text::routine_body_to_stored;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

pub(crate) const INTERNAL_LANGUAGE: Oid = 12;
pub(crate) const C_LANGUAGE: Oid = 13;
pub(crate) const SQL_LANGUAGE: Oid = 14;

/// A function's body as stored in `pg_proc`, with the objects that it references. The fields used depend on the
/// language.
#[derive(Default)]
struct FunctionBody {
    source: Arc<str>,
    library: Option<Arc<str>>,
    sql_body: Option<Arc<str>>,
    referenced_objects: Vec<ObjectAddress>,
}

/// Implements CREATE FUNCTION and CREATE PROCEDURE.
pub fn create_function(tx: Transaction<'_>, create: &CreateFunction) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let place = creation_target(&scope, &create.name, Persistence::Permanent)?;
    let options = FunctionOptions::read(&create.options, create.is_procedure)?;
    let language_name = match (&options.language, &create.sql_body) {
        (Some(language), _) => language.clone(),
        (None, Some(_)) => "sql".into(),
        (None, None) => return Err(invalid_function_definition("no language specified")),
    };
    let language = scope
        .catalog()
        .language_by_name(&language_name)?
        .ok_or_else(|| routine::missing_language_error(&language_name))?;
    scope.check_language_usage(&language)?;
    let is_plpgsql = language.lanispl;
    if !is_plpgsql && !matches!(language.oid, INTERNAL_LANGUAGE | C_LANGUAGE | SQL_LANGUAGE) {
        return Err(PgError::unsupported(format!("language {language_name}")));
    }
    let makes_shell = create_shell_result_type(&scope, create, language.oid)?;
    let scope = if makes_shell { StatementScope::current(tx)? } else { scope };
    let mut parameters = RoutineSignature::read(create, &scope)?;
    scope.check_type_usage(
        parameters
            .all_types
            .as_ref()
            .unwrap_or(&parameters.input_types)
            .iter()
            .copied()
            .chain([parameters.result_type]),
    )?;
    if makes_shell {
        // A notice about the new shell result type was just sent, so do not send another.
        parameters.shell_types.retain(|(used, ..)| *used == TypeUsage::Argument);
    }
    report_shell_types(&scope, &parameters, language.oid)?;

    check_polymorphic_result(&scope, &parameters)?;
    let kind = if create.is_procedure {
        'p'
    } else if options.is_window {
        'w'
    } else {
        'f'
    };
    let mut row = new_proc_row(tx, kind, &place.name, place.namespace, &parameters, language.oid);
    options.apply(tx, &mut row)?;
    let body = self::resolve_body(&scope, create, &options, &row, language.oid)?;
    row.prosrc = body.source;
    row.probin = body.library;
    row.prosqlbody = body.sql_body;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let replaced = ddl.find_function(place.namespace, &place.name, &parameters.input_types)?;
    if let Some(oid) = replaced {
        check_may_replace(&scope, oid, &row, create.or_replace)?;
    }
    let mut referenced_objects = parameters.referenced_objects;
    referenced_objects.extend(body.referenced_objects);
    referenced_objects.extend(crate::ddl::data_types::transform::record_function_transforms(
        &scope,
        options.transforms,
        &language,
        &mut row,
    )?);
    ddl.create_function(&NewFunction { row: row.clone(), aggregate: None, referenced_objects }, replaced)?;
    // Always check a function with an `unknown` argument. The check rejects it, because it would match a literal better
    // than a built-in function does.
    let is_checked =
        tx.settings.bool(Parameter::CheckFunctionBodies) || row.proargtypes.contains(&types::UNKNOWN);
    if (is_plpgsql || language.oid == SQL_LANGUAGE) && is_checked {
        check_body(tx, &row, is_plpgsql, options.body_offset)?;
    }
    Ok(())
}

/// Validates a function's body. `offset` is the body's position in the statement, if it appears there verbatim.
fn check_body(tx: Transaction<'_>, row: &PgProc, is_plpgsql: bool, offset: Option<usize>) -> PgResult<()> {
    let checked = redoubt_routines::routine::with_function_settings(tx, row, || {
        // The body may call the function itself.
        let scope = StatementScope::current(tx)?;
        if is_plpgsql {
            let is_clients =
                tx.state.modes.call_depth.get() == 0 && tx.catalog.extension_script().lock().is_none();
            plpgsql::check_plpgsql_body(&scope, row, offset.filter(|_| is_clients))
        } else {
            routine::check_sql_body(&scope, row)
        }
    });
    checked.map_err(|error| match offset {
        Some(offset) => error.shift_error_position(offset),
        None if error.fields().position.is_some() => error.in_internal_query(&*row.prosrc),
        None => error,
    })
}

/// Creates a shell type for a result type that does not exist, if the function could be that type's input function.
/// Returns whether one was created.
fn create_shell_result_type(
    scope: &StatementScope<'_>,
    create: &CreateFunction,
    language: Oid,
) -> PgResult<bool> {
    let Some(name) = &create.returns else { return Ok(false) };
    if !matches!(language, INTERNAL_LANGUAGE | C_LANGUAGE)
        || name.pct_type
        || !name.array_bounds.is_empty()
        || find_type_by_name(scope, &name.name)?.is_some()
    {
        return Ok(false);
    }
    let shown = name.name.to_dotted_string();
    if !name.typmods.is_empty() {
        let message = format!("type modifier cannot be specified for shell type \"{shown}\"");
        return Err(PgError::new(code::SYNTAX_ERROR, message));
    }
    let message = format!("type \"{shown}\" is not yet defined");
    let notice = PgError::report(Severity::Notice, code::UNDEFINED_OBJECT, message);
    scope.tx.notice(notice.detail("Creating a shell type definition."));
    let place = creation_target(scope, &name.name, Persistence::Permanent)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.create_shell_type(place.namespace, &place.name, scope.session_info().user_oid())?;
    scope.tx.txn().advance_command()?;
    Ok(true)
}

/// Reports shell types in the signature: an error for an SQL function, a notice otherwise.
fn report_shell_types(
    scope: &StatementScope<'_>,
    parameters: &RoutineSignature,
    language: Oid,
) -> PgResult<()> {
    for (used, oid, pos) in &parameters.shell_types {
        let shown = scope.catalog().format_type(*oid, None, &scope.search_path)?;
        if language == SQL_LANGUAGE {
            let does = if *used == TypeUsage::Argument { "accept" } else { "return" };
            return Err(invalid_function_definition(format!(
                "SQL function cannot {does} shell type {shown}"
            )));
        }
        let pos = (*used == TypeUsage::Argument
            && redoubt_version::Behavior::DefinitionErrorPositions.is_enabled())
        .then_some(*pos);
        let used = if *used == TypeUsage::Argument { "argument" } else { "return" };
        let message = format!("{used} type {shown} is only a shell");
        scope.tx.notice(
            PgError::report(redoubt_error::Severity::Notice, code::WRONG_OBJECT_TYPE, message).at(pos),
        );
    }
    Ok(())
}

/// Builds the `pg_proc` row of a new routine, without its body.
pub(crate) fn new_proc_row(
    tx: Transaction<'_>,
    kind: char,
    name: &str,
    namespace: Oid,
    parameters: &RoutineSignature,
    language: Oid,
) -> PgProc {
    let usual_cost = if matches!(language, INTERNAL_LANGUAGE | C_LANGUAGE) { 1.0 } else { 100.0 };
    PgProc {
        oid: 0,
        proname: name.into(),
        pronamespace: namespace,
        proowner: tx.session_info.user_oid(),
        prolang: language,
        procost: usual_cost,
        prorows: if parameters.returns_set { 1000.0 } else { 0.0 },
        provariadic: parameters.variadic_element_type,
        prosupport: 0,
        prokind: kind,
        prosecdef: false,
        proleakproof: false,
        proisstrict: false,
        proretset: parameters.returns_set,
        provolatile: 'v',
        proparallel: 'u',
        pronargs: parameters.input_types.len() as i16,
        pronargdefaults: parameters.default_count,
        prorettype: parameters.result_type,
        proargtypes: parameters.input_types.clone(),
        proallargtypes: parameters.all_types.clone(),
        proargmodes: parameters.modes.clone(),
        proargnames: parameters.names.clone(),
        proargdefaults: parameters.defaults.clone(),
        protrftypes: None,
        prosrc: "".into(),
        probin: None,
        prosqlbody: None,
        proconfig: None,
        proacl: None,
    }
}

fn resolve_body(
    scope: &StatementScope<'_>,
    create: &CreateFunction,
    options: &FunctionOptions,
    row: &PgProc,
    language: Oid,
) -> PgResult<FunctionBody> {
    if let Some(sql) = &create.sql_body {
        if language != SQL_LANGUAGE {
            return Err(invalid_function_definition("inline SQL function body only valid for language SQL"));
        }
        if options.body.is_some() {
            return Err(invalid_function_definition("duplicate function body specified"));
        }
        return analyze_sql_body(scope, sql, row);
    }
    let Some(parts) = &options.body else {
        return Err(invalid_function_definition("no function body specified"));
    };
    let first: Arc<str> = parts[0].as_str().into();
    if language == C_LANGUAGE {
        let symbol = match parts.get(1).map(String::as_str) {
            None | Some("-") => row.proname.clone(),
            Some(symbol) => symbol.into(),
        };
        check_c_function(scope, &first, &symbol)?;
        return Ok(FunctionBody { source: symbol, library: Some(first), ..FunctionBody::default() });
    }
    if parts.len() > 1 {
        let name = match language {
            SQL_LANGUAGE => "sql",
            INTERNAL_LANGUAGE => "internal",
            _ => PLPGSQL_LANGUAGE_NAME,
        };
        return Err(invalid_function_definition(format!("only one AS item needed for language \"{name}\"")));
    }
    // Window functions are registered under their SQL name: `window_lag`, `window_lag_with_offset` and so on are all
    // `lag`.
    let name = first.strip_prefix("window_").and_then(|rest| rest.split("_with_").next()).unwrap_or(&first);
    if language == INTERNAL_LANGUAGE
        && scope.tx.host.find_scalar_function(&first).is_none()
        && scope.tx.host.find_set_function(&first).is_none()
        && !scope
            .catalog()
            .procs_by_name(name)?
            .iter()
            .any(|row| row.prolang == language && *row.prosrc == *first)
    {
        let message = format!("there is no built-in function named \"{first}\"");
        return Err(PgError::new(code::UNDEFINED_FUNCTION, message));
    }
    if language == INTERNAL_LANGUAGE && row.prorettype != types::VOID {
        check_builtin_returns_value(scope, &first)?;
    }
    Ok(FunctionBody { source: first, ..FunctionBody::default() })
}

/// Rejects declaring a non-void result for a built-in `void` function. PostgreSQL would read its result as a zero of
/// the declared type.
fn check_builtin_returns_value(scope: &StatementScope<'_>, symbol: &str) -> PgResult<()> {
    let is_void = |row: &PgProc| {
        ObjectAddress::new(class::PROC, row.oid).is_pinned()
            && &*row.prosrc == symbol
            && row.prorettype == types::VOID
    };
    if redoubt_version::Behavior::VoidBuiltInsStayVoid.is_enabled()
        && scope.catalog().scan::<PgProc>()?.iter().any(is_void)
    {
        return Err(PgError::unsupported(format!(
            "a result other than void for built-in function \"{symbol}\""
        )));
    }
    Ok(())
}

/// Analyzes an SQL-standard function body. Its names are resolved at creation time.
fn analyze_sql_body(scope: &StatementScope<'_>, sql: &SqlBody, row: &PgProc) -> PgResult<FunctionBody> {
    if row.proargtypes.iter().any(|oid| is_polymorphic(*oid)) {
        let message = "SQL function with unquoted function body cannot have polymorphic arguments";
        return Err(invalid_function_definition(message));
    }
    let params =
        Params::with_types_and_names(row.proargtypes.clone(), Arc::new(routine::argument_names(row)));
    let references = |body: &RoutineBody| {
        Vec::from_iter(body.statements.iter().flat_map(|(query, _)| query_references(query)))
    };
    let (scope, body) = crate::ddl::views::view::analyze_definition(
        scope.tx,
        |context| RoutineBody::analyze(sql, AnalyzeContext { params: params.clone(), ..context }),
        references,
    )?;
    let referenced_objects = references(&body);
    scope.check_referenced_types(&referenced_objects)?;
    let sql_body = Some(routine_body_to_stored(&scope, &body)?);
    Ok(FunctionBody { sql_body, referenced_objects, ..FunctionBody::default() })
}

/// Checks that a new definition may replace an existing function (PostgreSQL's `ProcedureCreate`).
pub(crate) fn check_may_replace(
    scope: &StatementScope<'_>,
    oid: Oid,
    new: &PgProc,
    or_replace: bool,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let Some(old) = catalog.proc_by_oid(oid)? else { return Ok(()) };
    if !or_replace {
        let message = format!("function \"{}\" already exists with same argument types", new.proname);
        return Err(PgError::new(code::DUPLICATE_FUNCTION, message));
    }
    check_object_owner(scope, ObjectAddress::new(class::PROC, oid), false)?;
    if old.prokind != new.prokind {
        let word = match old.prokind {
            'a' => "an aggregate function",
            'w' => "a window function",
            'p' => "a procedure",
            _ => "a function",
        };
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, "cannot change routine kind")
            .detail(format!("\"{}\" is {word}.", old.proname)));
    }
    let kind = match old.prokind {
        'p' => "PROCEDURE",
        'a' => "AGGREGATE",
        _ => "FUNCTION",
    };
    let signature = format!("{}({})", old.proname, format_type_list(scope, &old.proargtypes, ",")?);
    let hint = format!("Use DROP {kind} {signature} first.");
    if old.prorettype != new.prorettype || old.proretset != new.proretset {
        let message = match old.prokind {
            'p' => "cannot change whether a procedure has output parameters",
            _ => "cannot change return type of existing function",
        };
        return Err(invalid_function_definition(message).hint(hint));
    }
    let outputs = |row: &PgProc| -> Vec<(char, Oid, Arc<str>)> {
        let (Some(modes), Some(all)) = (&row.proargmodes, &row.proallargtypes) else { return Vec::new() };
        let name =
            |at: usize| row.proargnames.as_ref().and_then(|names| names.get(at).cloned()).unwrap_or_default();
        let found = modes.iter().zip(all).enumerate();
        let found = found.filter(|(_, (mode, _))| matches!(mode, 'o' | 'b' | 't'));
        found.map(|(at, (mode, oid))| (*mode, *oid, name(at))).collect()
    };
    let row_type = |row: &PgProc| -> Vec<(Oid, Arc<str>)> {
        outputs(row).into_iter().map(|(_, oid, name)| (oid, name)).collect()
    };
    if old.prorettype == types::RECORD && row_type(&old) != row_type(new) {
        return Err(invalid_function_definition("cannot change return type of existing function")
            .detail("Row type defined by OUT parameters is different.")
            .hint(hint));
    }
    let (old_names, new_names) = (
        redoubt_routines::routine::argument_names(&old).names,
        redoubt_routines::routine::argument_names(new).names,
    );
    for (at, name) in old_names.iter().enumerate().filter(|(_, name)| !name.name.is_empty()) {
        if new_names.get(at).is_none_or(|new| new.name != name.name) {
            let message = format!("cannot change name of input parameter \"{}\"", name.name);
            return Err(invalid_function_definition(message).hint(hint));
        }
    }
    if new.pronargdefaults < old.pronargdefaults {
        return Err(
            invalid_function_definition("cannot remove parameter defaults from existing function").hint(hint)
        );
    }
    Ok(())
}

/// Checks that each polymorphic result type can be determined from a polymorphic argument.
fn check_polymorphic_result(scope: &StatementScope<'_>, parameters: &RoutineSignature) -> PgResult<()> {
    let outputs = parameters.all_types.iter().flatten().zip(parameters.modes.iter().flatten());
    let outputs = outputs.filter(|(_, mode)| matches!(mode, 'o' | 't')).map(|(oid, _)| *oid);
    for result in std::iter::once(parameters.result_type).chain(outputs) {
        let Some((sources, named)) = arg_types_determining_result(result) else { continue };
        if parameters.input_types.iter().any(|oid| sources.contains(oid)) {
            continue;
        }
        let shown = scope.catalog().format_type(result, None, &scope.search_path)?;
        return Err(invalid_function_definition("cannot determine result data type")
            .detail(format!("A result of type {shown} requires at least one input of type {named}.")));
    }
    Ok(())
}

/// Returns the argument types that can determine a polymorphic result type, and their list for error messages; `None`
/// if the result is not polymorphic. Several range types can share a subtype, so only a range or multirange argument
/// can determine a range result.
fn arg_types_determining_result(result: Oid) -> Option<(&'static [Oid], &'static str)> {
    use types::*;
    const ANYELEMENT_FAMILY: &[Oid] = &[ANYRANGE, ANYMULTIRANGE, ANYELEMENT, ANYARRAY, ANYNONARRAY, ANYENUM];
    const ANYCOMPATIBLE_FAMILY: &[Oid] = &[
        ANYCOMPATIBLERANGE,
        ANYCOMPATIBLEMULTIRANGE,
        ANYCOMPATIBLE,
        ANYCOMPATIBLEARRAY,
        ANYCOMPATIBLENONARRAY,
    ];
    Some(match result {
        ANYRANGE | ANYMULTIRANGE => (&ANYELEMENT_FAMILY[..2], "anyrange or anymultirange"),
        ANYCOMPATIBLERANGE | ANYCOMPATIBLEMULTIRANGE => {
            (&ANYCOMPATIBLE_FAMILY[..2], "anycompatiblerange or anycompatiblemultirange")
        }
        _ if ANYELEMENT_FAMILY.contains(&result) => {
            (ANYELEMENT_FAMILY, "anyelement, anyarray, anynonarray, anyenum, anyrange, or anymultirange")
        }
        _ if ANYCOMPATIBLE_FAMILY.contains(&result) => (
            ANYCOMPATIBLE_FAMILY,
            "anycompatible, anycompatiblearray, anycompatiblenonarray, anycompatiblerange, or anycompatiblemultirange",
        ),
        _ => return None,
    })
}
