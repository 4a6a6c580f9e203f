//! Functions that return function definitions: `pg_get_functiondef` and related functions (PostgreSQL's ruleutils.c).

use super::{FunctionTable, session_functions};
use redoubt_analyze::DeparseContext;
use redoubt_analyze::{RoutineBody, analyze_parameter_defaults, deparse_expr};
use redoubt_catalog::names::{quote_identifier, quote_qualified};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, quote_literal};
use redoubt_statement::env::StatementEnv;
use std::fmt::Write;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_get_function_arguments": pg_get_function_arguments;
    "pg_get_function_identity_arguments": identity_arguments;
    "pg_get_function_result": pg_get_function_result;
    "pg_get_function_arg_default": argument_default;
    "pg_get_functiondef": pg_get_functiondef;
    "pg_get_function_sqlbody": sql_body;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

fn pg_get_function_arguments(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match env.catalog.proc_by_oid(args[0].as_oid()?)? {
        Some(row) => Ok(Datum::text(argument_list(env, &row, ArgumentListKind::WithDefaults)?)),
        None => Ok(Datum::Null),
    }
}

fn identity_arguments(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match env.catalog.proc_by_oid(args[0].as_oid()?)? {
        Some(row) => Ok(Datum::text(argument_list(env, &row, ArgumentListKind::Identity)?)),
        None => Ok(Datum::Null),
    }
}

fn pg_get_function_result(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    match env.catalog.proc_by_oid(args[0].as_oid()?)?.filter(|row| row.prokind != 'p') {
        Some(row) => Ok(Datum::text(result_type(env, &row)?)),
        None => Ok(Datum::Null),
    }
}

/// Which of a function's arguments are listed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ArgumentListKind {
    /// All arguments except the columns of RETURNS TABLE, with their defaults.
    WithDefaults,
    /// Like `WithDefaults` but without defaults, as used to identify a function in statements.
    Identity,
    /// The columns of RETURNS TABLE.
    TableColumns,
}

/// One argument of a function, as described in `pg_proc`.
struct Argument<'a> {
    type_oid: Oid,
    mode: char,
    name: Option<&'a str>,
    /// The argument's position among the input arguments, or `None` if it is output only.
    input_position: Option<usize>,
}

fn declared_arguments(row: &PgProc) -> Vec<Argument<'_>> {
    let types = row.proallargtypes.as_ref().unwrap_or(&row.proargtypes);
    let mut inputs = 0;
    types
        .iter()
        .enumerate()
        .map(|(at, type_oid)| {
            let mode = row.proargmodes.as_ref().and_then(|modes| modes.get(at)).copied().unwrap_or('i');
            let name = row.proargnames.as_ref().and_then(|names| names.get(at)).map(|name| &**name);
            let is_input = matches!(mode, 'i' | 'b' | 'v');
            let input_position = is_input.then_some(inputs);
            inputs += usize::from(is_input);
            Argument { type_oid: *type_oid, mode, name: name.filter(|name| !name.is_empty()), input_position }
        })
        .collect()
}

fn argument_list(env: &Env<'_>, row: &PgProc, shown: ArgumentListKind) -> PgResult<String> {
    let all = declared_arguments(row);
    let defaults =
        if shown == ArgumentListKind::WithDefaults { default_texts(env, row)? } else { Vec::new() };
    let first_default = usize::try_from(row.pronargs).unwrap_or(0).saturating_sub(defaults.len());
    // An ordered-set aggregate lists its direct arguments first, then those of WITHIN GROUP.
    let order_by_at = match env.catalog.aggregate(row.oid)?.filter(|_| row.prokind == 'a') {
        Some(aggregate) if matches!(aggregate.aggkind, 'o' | 'h') => {
            Some(usize::try_from(aggregate.aggnumdirectargs).unwrap_or(0))
        }
        _ => None,
    };
    let mut out = String::new();
    let mut printed = 0;
    let mut again = None;
    for argument in &all {
        let wanted = match shown {
            ArgumentListKind::TableColumns => argument.mode == 't',
            _ => argument.mode != 't',
        };
        if !wanted {
            continue;
        }
        if order_by_at == Some(printed) {
            out += if printed > 0 { " ORDER BY " } else { "ORDER BY " };
        } else if printed > 0 {
            out += ", ";
        }
        let mut text = match argument.mode {
            'o' => "OUT ",
            'b' => "INOUT ",
            'v' => "VARIADIC ",
            'i' if row.prokind == 'p' => "IN ",
            _ => "",
        }
        .to_string();
        if let Some(name) = argument.name {
            text += &quote_identifier(name);
            text.push(' ');
        }
        text += &env.catalog.format_type(argument.type_oid, None, env.search_path)?;
        let default = argument
            .input_position
            .and_then(|at| at.checked_sub(first_default))
            .and_then(|at| defaults.get(at));
        if let Some(default) = default {
            write!(text, " DEFAULT {default}").expect("a String takes all writes");
        }
        out += &text;
        printed += 1;
        again = Some((argument.mode, text));
    }
    // A variadic direct argument also represents the ORDER BY arguments.
    if let (Some(at), Some(('v', text))) = (order_by_at, &again)
        && at == printed
    {
        write!(out, " ORDER BY {text}").expect("a String takes all writes");
    }
    Ok(out)
}

/// Returns the deparsed default expressions of the trailing arguments.
fn default_texts(env: &Env<'_>, row: &PgProc) -> PgResult<Vec<String>> {
    let defaults = redoubt_statement::stored_text::with_analyze_context(env.scope, |context| {
        analyze_parameter_defaults(row, context)
    })?;
    let printer =
        || DeparseContext { catalog: env.catalog, env, search_path: env.search_path, pretty: false };
    defaults.iter().map(|expr| deparse_expr(expr, None, printer())).collect()
}

fn result_type(env: &Env<'_>, row: &PgProc) -> PgResult<String> {
    let table = row.proargmodes.as_ref().is_some_and(|modes| modes.contains(&'t'));
    if row.proretset && table {
        return Ok(format!("TABLE({})", argument_list(env, row, ArgumentListKind::TableColumns)?));
    }
    let name = env.catalog.format_type(row.prorettype, None, env.search_path)?;
    Ok(if row.proretset { format!("SETOF {name}") } else { name })
}

fn argument_default(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(row) = env.catalog.proc_by_oid(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    let number = args[1].as_int4()?;
    let all = declared_arguments(&row);
    let argument =
        usize::try_from(number).ok().and_then(|number| number.checked_sub(1)).and_then(|at| all.get(at));
    let Some(input) = argument.and_then(|argument| argument.input_position) else { return Ok(Datum::Null) };
    let defaults = default_texts(env, &row)?;
    let first = usize::try_from(row.pronargs).unwrap_or(0).saturating_sub(defaults.len());
    let found = input.checked_sub(first).and_then(|at| defaults.get(at));
    Ok(found.map_or(Datum::Null, |text| Datum::text(text.as_str())))
}

fn sql_body(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let row = env.catalog.proc_by_oid(args[0].as_oid()?)?;
    row.map_or(Ok(None), |row| deparse_sql_body(env, &row)).map(super::text_or_null)
}

fn deparse_sql_body(env: &Env<'_>, row: &PgProc) -> PgResult<Option<String>> {
    let body = redoubt_statement::stored_text::with_analyze_context(env.scope, |context| {
        RoutineBody::read(row, context)
    })?;
    let context = DeparseContext { catalog: env.catalog, env, search_path: env.search_path, pretty: false };
    body.map(|body| {
        context.deparse_routine_body(&body, Some(&redoubt_routines::routine::argument_names(row)))
    })
    .transpose()
}

const INTERNAL_LANGUAGE: Oid = 12;
const C_LANGUAGE: Oid = 13;

fn pg_get_functiondef(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(row) = env.catalog.proc_by_oid(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    if row.prokind == 'a' {
        let message = format!("\"{}\" is an aggregate function", row.proname);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    let is_procedure = row.prokind == 'p';
    let schema = env.catalog.namespace_by_oid(row.pronamespace)?;
    let name = quote_qualified(schema.as_ref().map(|schema| &*schema.nspname), &row.proname);
    let mut out = format!(
        "CREATE OR REPLACE {} {name}({})\n",
        if is_procedure { "PROCEDURE" } else { "FUNCTION" },
        argument_list(env, &row, ArgumentListKind::WithDefaults)?
    );
    if !is_procedure {
        writeln!(out, " RETURNS {}", result_type(env, &row)?).expect("a String takes all writes");
    }
    if let Some(types) = &row.protrftypes {
        let names = types.iter().map(|oid| env.catalog.format_type(*oid, None, env.search_path));
        out += &format!(" TRANSFORM FOR TYPE {}\n", names.collect::<PgResult<Vec<_>>>()?.join(", FOR TYPE "));
    }
    let language = env.catalog.language_by_oid(row.prolang)?;
    let language = language.map_or_else(|| "???".into(), |language| quote_identifier(&language.lanname));
    writeln!(out, " LANGUAGE {language}").expect("a String takes all writes");
    let options = non_default_options(env, &row)?;
    if !options.is_empty() {
        writeln!(out, " {}", options.join(" ")).expect("a String takes all writes");
    }
    for setting in row.proconfig.iter().flatten() {
        let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
        // Settings that are lists of names are stored with the names already quoted.
        let list = matches!(
            name,
            "search_path" | "temp_tablespaces" | "local_preload_libraries" | "session_preload_libraries"
        );
        let value = if list {
            split_list(value)
                .iter()
                .map(|part| quote_literal(part.trim_matches('"')).to_string())
                .collect::<Vec<_>>()
                .join(", ")
        } else {
            quote_literal(value).to_string()
        };
        writeln!(out, " SET {} TO {value}", quote_identifier(name)).expect("a String takes all writes");
    }
    if let Some(body) = &deparse_sql_body(env, &row)? {
        out += body;
    } else {
        out += "AS ";
        if let Some(library) = row.probin.as_ref().filter(|_| row.prolang == C_LANGUAGE) {
            write!(out, "{}, ", quote_literal(library)).expect("a String takes all writes");
        }
        let mut tag = if is_procedure { "$procedure" } else { "$function" }.to_string();
        while row.prosrc.contains(&*tag) {
            tag.push('x');
        }
        write!(out, "{tag}${}{tag}$", row.prosrc).expect("a String takes all writes");
    }
    out.push('\n');
    Ok(Datum::text(out))
}

/// Returns the function's options that differ from the defaults of CREATE FUNCTION.
fn non_default_options(env: &Env<'_>, row: &PgProc) -> PgResult<Vec<String>> {
    let mut words: Vec<String> = Vec::new();
    let mut add = |word: &str| words.push(word.to_string());
    if row.prokind == 'w' {
        add("WINDOW");
    }
    match row.provolatile {
        'i' => add("IMMUTABLE"),
        's' => add("STABLE"),
        _ => {}
    }
    match row.proparallel {
        's' => add("PARALLEL SAFE"),
        'r' => add("PARALLEL RESTRICTED"),
        _ => {}
    }
    if row.proisstrict {
        add("STRICT");
    }
    if row.prosecdef {
        add("SECURITY DEFINER");
    }
    if row.proleakproof {
        add("LEAKPROOF");
    }
    let usual_cost = if matches!(row.prolang, INTERNAL_LANGUAGE | C_LANGUAGE) { 1.0 } else { 100.0 };
    if row.procost != usual_cost {
        add(&format!("COST {}", row.procost));
    }
    if row.prorows > 0.0 && row.prorows != 1000.0 {
        add(&format!("ROWS {}", row.prorows));
    }
    if row.prosupport != 0
        && let Some(support) = env.catalog.proc_by_oid(row.prosupport)?
    {
        let schema = env.catalog.namespace_by_oid(support.pronamespace)?;
        let visible = env.search_path.contains(&support.pronamespace);
        let schema = schema.as_ref().filter(|_| !visible).map(|schema| &*schema.nspname);
        add(&format!("SUPPORT {}", quote_qualified(schema, &support.proname)));
    }
    Ok(words)
}

/// Splits a list at its outermost commas.
fn split_list(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let (mut depth, mut quote) = (0_i32, None);
    for c in text.chars() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '(' | '[') => depth += 1,
            (None, ')' | ']') => depth -= 1,
            (None, ',') if depth == 0 => {
                parts.push(String::new());
                continue;
            }
            _ => {}
        }
        parts.last_mut().expect("there is always one").push(c);
    }
    parts.into_iter().map(|part| part.trim().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::split_list;

    #[test]
    fn lists_are_split_at_outermost_commas() {
        let check = |text: &str, expect: &[&str]| assert_eq!(split_list(text), expect, "{text}");
        check("1, 'a,b', f(1, 2)", &["1", "'a,b'", "f(1, 2)"]);
        check("'it''s, so'", &["'it''s, so'"]);
        check("ARRAY[1,2], 3", &["ARRAY[1,2]", "3"]);
    }
}
