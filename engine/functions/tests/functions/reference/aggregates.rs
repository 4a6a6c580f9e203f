//! Aggregates and set-returning functions against the reference server.

use super::client::Client;
use super::{
    Report, concrete_type, connect, env, format_local_result, format_server_result, pools, quote,
    sample_texts,
};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::aggregate::{final_function, transition_function};
use redoubt_functions::random::Prng;
use redoubt_functions::{
    AggState, CallContext, Datum, PlainEnv, builtin_srf, builtin_type, find_builtin_by_prosrc, io, types,
};

/// The `pg_aggregate` columns that the test needs to run an ordinary aggregate.
struct Aggregate {
    name: String,
    args: Vec<u32>,
    result: u32,
    transition_symbol: String,
    is_transition_strict: bool,
    final_symbol: String,
    is_final_strict: bool,
    state_type: u32,
    initial_value: Option<String>,
}

fn load_aggregates(client: &mut Client) -> Vec<Aggregate> {
    let only = std::env::var("REDOUBT_REFERENCE_ONLY").unwrap_or_default();
    let rows = client
        .query(
            "select a.proname, array_to_string(a.proargtypes::oid[], ','), a.prorettype, t.prosrc, t.proisstrict, \
             coalesce(f.prosrc, ''), coalesce(f.proisstrict, false), aggtranstype::oid, agginitval \
             from pg_aggregate join pg_proc a on a.oid = aggfnoid join pg_proc t on t.oid = aggtransfn \
             left join pg_proc f on f.oid = aggfinalfn where aggkind = 'n' order by a.oid",
        )
        .unwrap();
    rows.into_iter()
        .map(|row| {
            let text = |at: usize| row[at].clone().unwrap_or_default();
            Aggregate {
                name: text(0),
                args: text(1)
                    .split(',')
                    .filter(|oid| !oid.is_empty())
                    .map(|oid| oid.parse().unwrap())
                    .collect(),
                result: text(2).parse().unwrap(),
                transition_symbol: text(3),
                is_transition_strict: text(4) == "t",
                final_symbol: text(5),
                is_final_strict: text(6) == "t",
                state_type: text(7).parse().unwrap(),
                initial_value: row[8].clone(),
            }
        })
        .filter(|aggregate| aggregate.name.contains(&only))
        .collect()
}

/// Runs an aggregate as an executor does.
fn run(
    aggregate: &Aggregate,
    arg_types: &[u32],
    result: u32,
    rows: &[Vec<Datum>],
    env: &PlainEnv,
) -> PgResult<Datum> {
    let ctx = CallContext::new(env).with_types(arg_types, result);
    let initial = match &aggregate.initial_value {
        Some(text) => io::input(aggregate.state_type, -1, text, env)?,
        None => Datum::Null,
    };
    let mut state = AggState::Value(initial);
    for row in rows {
        if aggregate.is_transition_strict {
            if row.iter().any(Datum::is_null) {
                continue;
            }
            if state.is_null() && aggregate.state_type != types::INTERNAL {
                state = AggState::Value(row[0].clone());
                continue;
            }
        }
        match transition_function(&aggregate.transition_symbol) {
            Some(step) => step(&ctx, &mut state, row)?,
            None => {
                let step = find_builtin_by_prosrc(&aggregate.transition_symbol)
                    .ok_or_else(|| PgError::unsupported(&aggregate.transition_symbol))?;
                let mut args = vec![state.to_datum().expect("an SQL value")];
                args.extend_from_slice(row);
                let mut types = vec![result];
                types.extend_from_slice(arg_types);
                state = AggState::Value(step(&CallContext::new(env).with_types(&types, result), &args)?);
            }
        }
    }
    if aggregate.final_symbol.is_empty() {
        return Ok(state.to_datum().expect("an SQL value"));
    }
    if aggregate.is_final_strict && state.is_null() {
        return Ok(Datum::Null);
    }
    match final_function(&aggregate.final_symbol) {
        Some(finish) => finish(&ctx, &state, &[]),
        None => {
            let finish = find_builtin_by_prosrc(&aggregate.final_symbol)
                .ok_or_else(|| PgError::unsupported(&aggregate.final_symbol))?;
            finish(&ctx, &[state.to_datum().expect("an SQL value")])
        }
    }
}

#[test]
fn aggregate_results_match_postgresql() {
    let Some(mut client) = connect() else { return };
    let env = env();
    let mut report = Report::default();
    for aggregate in load_aggregates(&mut client) {
        let known = transition_function(&aggregate.transition_symbol).is_some()
            || find_builtin_by_prosrc(&aggregate.transition_symbol).is_some();
        for (element, array) in [(types::INT4, types::INT4_ARRAY), (types::TEXT, types::TEXT_ARRAY)] {
            let polymorphic =
                aggregate.args.iter().any(|&oid| builtin_type(oid).is_some_and(|info| info.typtype == 'p'));
            if !known || (element == types::TEXT && !polymorphic) {
                continue;
            }
            let args: Vec<u32> =
                aggregate.args.iter().map(|&oid| concrete_type(oid, element, array)).collect();
            let result = match aggregate.result {
                types::ANYARRAY if aggregate.args[0] == types::ANYNONARRAY => array,
                other => concrete_type(other, element, array),
            };
            let pools: Vec<Vec<&str>> = args.iter().map(|&oid| pools::sample_inputs(oid)).collect();
            if pools.iter().all(|pool| !pool.is_empty()) {
                compare_aggregate(&mut client, &mut report, &aggregate, &args, result, &pools, &env);
            }
        }
    }
    report.finish();
}

fn compare_aggregate(
    client: &mut Client,
    report: &mut Report,
    aggregate: &Aggregate,
    args: &[u32],
    result: u32,
    pools: &[Vec<&str>],
    env: &PlainEnv,
) {
    let mut random = Prng::from_seed(aggregate.name.len() as u64);
    let mut draw = |limit: usize| (random.next_u64() % limit as u64) as usize;
    for case in 0..25 {
        // Use small pools in every other case, so that values repeat.
        let reach = if case % 2 == 0 { usize::MAX } else { 6 };
        let rows: Vec<Vec<Option<&str>>> = (0..draw(7))
            .map(|_| {
                pools.iter().map(|pool| (draw(6) > 0).then(|| pool[draw(pool.len().min(reach))])).collect()
            })
            .collect();
        let sql = aggregate_query_sql(aggregate, args, &rows);
        let answer = client.query(&sql);
        let parsed: PgResult<Vec<Vec<Datum>>> = rows
            .iter()
            .map(|row| {
                row.iter()
                    .zip(args)
                    .map(|(text, &oid)| text.map_or(Ok(Datum::Null), |text| io::input(oid, -1, text, env)))
                    .collect()
            })
            .collect();
        let ours = parsed.and_then(|rows| run(aggregate, args, result, &rows, env));
        let ours = format_local_result(ours, result, env);
        report.compare_and_record(
            &format!("{} {}", aggregate.name, aggregate.transition_symbol),
            || sql.clone(),
            &ours,
            &format_server_result(&answer),
        );
    }
}

fn aggregate_query_sql(aggregate: &Aggregate, args: &[u32], rows: &[Vec<Option<&str>>]) -> String {
    let columns: Vec<String> = (0..args.len()).map(|at| format!("c{at}")).collect();
    let literal = |text: &Option<&str>, oid: u32| {
        let name = &builtin_type(oid).unwrap().name;
        format!("{}::pg_catalog.\"{name}\"", text.map_or("NULL".to_owned(), quote))
    };
    let mut lines: Vec<String> = rows
        .iter()
        .enumerate()
        .map(|(at, row)| {
            let cells: Vec<String> = row.iter().zip(args).map(|(text, &oid)| literal(text, oid)).collect();
            std::iter::once(at.to_string()).chain(cells).collect::<Vec<_>>().join(", ")
        })
        .collect();
    if lines.is_empty() {
        // Add a row that is filtered out, so that the columns have types.
        let nulls: Vec<String> = args.iter().map(|&oid| literal(&None, oid)).collect();
        lines.push(std::iter::once("-1".to_owned()).chain(nulls).collect::<Vec<_>>().join(", "));
    }
    let call = if columns.is_empty() {
        format!("{}(*)", aggregate.name)
    } else {
        format!("pg_catalog.\"{}\"({} order by o)", aggregate.name, columns.join(", "))
    };
    let header: Vec<String> = std::iter::once("o".to_owned()).chain(columns).collect();
    format!("select {call} from (values ({})) v({}) where o >= 0", lines.join("), ("), header.join(", "))
}

#[test]
fn set_returning_function_results_match_postgresql() {
    let Some(mut client) = connect() else { return };
    let env = env();
    let mut report = Report::default();
    let rows = client
        .query(
            "select prosrc, proname, array_to_string(proargtypes::oid[], ','), prorettype, proisstrict \
             from pg_proc where prolang = 12 and proretset and prokind = 'f' and provariadic = 0 order by oid",
        )
        .unwrap();
    for row in rows {
        let text = |at: usize| row[at].clone().unwrap_or_default();
        if text(0) == "pg_timezone_names" {
            // The server lists zones in the order of its directories.
            continue;
        }
        let Some(function) = builtin_srf(&text(0)) else { continue };
        let args: Vec<u32> = text(2)
            .split(',')
            .filter(|oid| !oid.is_empty())
            .map(|oid| concrete_type(oid.parse().unwrap(), types::INT4, types::INT4_ARRAY))
            .collect();
        let result = concrete_type(text(3).parse().unwrap(), types::INT4, types::INT4_ARRAY);
        let pools: Vec<Vec<&str>> = args
            .iter()
            .enumerate()
            .map(
                |(at, &oid)| {
                    if oid == types::TEXT { sample_texts(&text(0), at) } else { pools::sample_inputs(oid) }
                },
            )
            .collect();
        if pools.iter().any(Vec::is_empty) {
            continue;
        }
        let mut random = Prng::from_seed(3);
        for _ in 0..if text(0).contains("regex") { 2000 } else { 120 } {
            let call: Vec<&str> =
                pools.iter().map(|pool| pool[(random.next_u64() % pool.len() as u64) as usize]).collect();
            let literals: Vec<String> = call
                .iter()
                .zip(&args)
                .map(|(text, &oid)| {
                    format!("{}::pg_catalog.\"{}\"", quote(text), builtin_type(oid).unwrap().name)
                })
                .collect();
            let sql = format!("select pg_catalog.\"{}\"({}) limit 20", text(1), literals.join(", "));
            let answer = client.query(&sql);
            let ours = call
                .iter()
                .zip(&args)
                .map(|(text, &oid)| io::input(oid, -1, text, &env))
                .collect::<PgResult<Vec<_>>>()
                .and_then(|values| function(&CallContext::new(&env).with_types(&args, result), &values))
                .and_then(|rows| rows.take(20).collect::<PgResult<Vec<_>>>());
            let ours = match ours {
                Ok(rows) => rows
                    .into_iter()
                    .map(|row| format_local_result(Ok(row), result, &env))
                    .collect::<Vec<_>>()
                    .join(" | "),
                Err(error) => format_local_result(Err(error), result, &env),
            };
            report.compare_and_record(&text(0), || sql.clone(), &ours, &format_server_result(&answer));
        }
    }
    report.finish();
}
