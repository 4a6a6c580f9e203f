//! Text search functions that need the session, to read `default_text_search_config` or to run a query.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_catalog::regnames::split_name;
use redoubt_catalog::rows::PgTsParser;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::text_search::{DEFAULT_PARSER_OID, rewrite_by_rules};
use redoubt_functions::{
    CallContext, Datum, Env, Oid, RegKind, Rows, builtin_srf, find_builtin_by_prosrc, types,
};
use redoubt_routines::routine::run_read_only_query;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use std::collections::BTreeMap;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "get_current_ts_config": |env, _, _| current_config(env);
    "to_tsvector": |env, context, args| call_with_current_config("to_tsvector_byid", env, context, args);
    "to_tsquery": |env, context, args| call_with_current_config("to_tsquery_byid", env, context, args);
    "plainto_tsquery": |env, context, args| call_with_current_config("plainto_tsquery_byid", env, context, args);
    "phraseto_tsquery": |env, context, args| call_with_current_config("phraseto_tsquery_byid", env, context, args);
    "websearch_to_tsquery": |env, context, args| call_with_current_config("websearch_to_tsquery_byid", env, context, args);
    "json_string_to_tsvector": |env, context, args| call_with_current_config("json_string_to_tsvector_byid", env, context, args);
    "jsonb_string_to_tsvector": |env, context, args| call_with_current_config("jsonb_string_to_tsvector_byid", env, context, args);
    "json_to_tsvector": |env, context, args| call_with_current_config("json_to_tsvector_byid", env, context, args);
    "jsonb_to_tsvector": |env, context, args| call_with_current_config("jsonb_to_tsvector_byid", env, context, args);
    "ts_headline": |env, context, args| call_with_current_config("ts_headline_byid", env, context, args);
    "ts_headline_opt": |env, context, args| call_with_current_config("ts_headline_byid_opt", env, context, args);
    "ts_headline_json": |env, context, args| call_with_current_config("ts_headline_json_byid", env, context, args);
    "ts_headline_json_opt": |env, context, args| call_with_current_config("ts_headline_json_byid_opt", env, context, args);
    "ts_headline_jsonb": |env, context, args| call_with_current_config("ts_headline_jsonb_byid", env, context, args);
    "ts_headline_jsonb_opt": |env, context, args| call_with_current_config("ts_headline_jsonb_byid_opt", env, context, args);
    "ts_match_tq": text_matches_query;
    "ts_match_tt": text_matches_query;
    "tsquery_rewrite_query": rewrite_by_query;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "ts_stat1": ts_stat;
    "ts_stat2": ts_stat;
    "ts_parse_byid": |env, context, args| call_parser_function("ts_parse_byid", env, context, args);
    "ts_parse_byname": |env, context, args| call_parser_function("ts_parse_byname", env, context, args);
    "ts_token_type_byid": |env, context, args| call_parser_function("ts_token_type_byid", env, context, args);
    "ts_token_type_byname": |env, context, args| call_parser_function("ts_token_type_byname", env, context, args);
};

/// Calls a text search parser function. A user-defined parser can only consist of the default parser's functions, so
/// the default parser is always used in its place.
fn call_parser_function(
    function: &str,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let mut parsers = env.catalog.scan::<PgTsParser>()?.into_iter();
    let exists = match &args[0] {
        Datum::Oid(oid) => parsers.any(|row| row.oid == *oid),
        name => match &split_name(name.as_str()?)?[..] {
            [name] => {
                parsers.any(|row| *row.prsname == **name && env.search_path.contains(&row.prsnamespace))
            }
            [schema, name] => {
                let schema = env.scope.require_schema_by_name(schema)?;
                parsers.any(|row| *row.prsname == **name && row.prsnamespace == schema)
            }
            _ => false,
        },
    };
    let parser = if exists { Datum::Oid(DEFAULT_PARSER_OID) } else { args[0].clone() };
    let function = builtin_srf(function).ok_or_else(|| PgError::internal("a function is missing"))?;
    function(context, &[&[parser], &args[1..]].concat())
}

fn current_config(env: &StatementEnv<'_>) -> PgResult<Datum> {
    // Read the setting now, so that a `set_config` earlier in the same statement takes effect.
    let name = env.tx.settings.text(Parameter::DefaultTextSearchConfig).to_string();
    let found = env.reg_lookup(RegKind::Config, &name)?;
    let found = found.ok_or_else(|| {
        let message = format!("text search configuration \"{name}\" does not exist");
        PgError::new(code::UNDEFINED_OBJECT, message)
    })?;
    Ok(Datum::Oid(found))
}

/// Calls a function with the default text search configuration prepended to its arguments.
fn call_with_current_config(
    function: &str,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    call_builtin(function, context, &[&[current_config(env)?], args].concat())
}

fn call_builtin(function: &str, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    find_builtin_by_prosrc(function).ok_or_else(|| PgError::internal("a function is missing"))?(context, args)
}

/// Implements the operators `text @@ tsquery` and `text @@ text`.
fn text_matches_query(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (text, query) = args.split_at(args.len().min(1));
    let vector = call_with_current_config("to_tsvector_byid", env, context, text)?;
    let query = match query {
        [query @ Datum::TsQuery(_)] => query.clone(),
        words => call_with_current_config("plainto_tsquery_byid", env, context, words)?,
    };
    call_builtin("ts_match_vq", context, &[vector, query])
}

fn rewrite_by_query(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let [Datum::TsQuery(query), text] = args else {
        return Err(PgError::internal("ts_rewrite takes a tsquery"));
    };
    let mut rules = Vec::new();
    let wanted = column_types_matcher(&[types::TSQUERY; 2]);
    let fits = run_read_only_query(env, context, text.as_str()?, wanted, &mut |row| {
        if let [Datum::TsQuery(target), Datum::TsQuery(substitute)] = row {
            rules.push((target.clone(), substitute.clone()));
        }
        Ok(())
    })?;
    if !fits {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            "ts_rewrite query must return two tsquery columns",
        ));
    }
    let rules = rules.iter().map(|(target, substitute)| (&**target, &**substitute));
    Ok(Datum::TsQuery(rewrite_by_rules(context, query, rules)?.into()))
}

/// `ts_stat`: for each lexeme, counts the documents that contain it and its occurrences, optionally only those with
/// certain weights.
fn ts_stat(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let letters = args.get(1).map_or(Ok(""), Datum::as_str)?.to_ascii_uppercase();
    let wanted = ['D', 'C', 'B', 'A'].map(|letter| letters.contains(letter));
    let mut counts: BTreeMap<Box<str>, (i32, i32)> = BTreeMap::new();
    let fits = run_read_only_query(
        env,
        context,
        args[0].as_str()?,
        column_types_matcher(&[types::TSVECTOR]),
        &mut |row| {
            let [Datum::TsVector(vector)] = row else { return Ok(()) };
            for lexeme in vector.lexemes() {
                let found = match wanted.contains(&true) {
                    true => {
                        lexeme.positions().filter(|position| wanted[usize::from(position.weight)]).count()
                    }
                    false => lexeme.positions().len().max(1),
                };
                if found > 0 {
                    let count = counts.entry(lexeme.text().into()).or_default();
                    *count = (count.0.saturating_add(1), count.1.saturating_add(found as i32));
                }
            }
            Ok(())
        },
    )?;
    if !fits {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            "ts_stat query must return one tsvector column",
        ));
    }
    let desc = make_tuple_desc(&[("word", types::TEXT), ("ndoc", types::INT4), ("nentry", types::INT4)]);
    let rows = counts.into_iter().rev().map(|(word, (documents, entries))| {
        make_row(&desc, vec![Datum::text(word), Datum::Int4(documents), Datum::Int4(entries)])
    });
    Ok(rows_from_vec(rows.collect()))
}

fn column_types_matcher(wanted: &[Oid]) -> impl Fn(&[OutputColumn]) -> bool {
    move |found| found.iter().map(|column| &column.type_oid).eq(wanted)
}
