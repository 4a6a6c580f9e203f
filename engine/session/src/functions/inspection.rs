//! The built-in functions of `amcheck`, `pg_buffercache`, `pg_prewarm`, `pgrowlocks` and `pgstattuple`, by C symbol.

use super::objects::output_rows;
use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_access::HeapCorruption;
use redoubt_catalog::rows::PgProc;
use redoubt_commands::inspect::{amcheck, buffercache, pgstattuple, prewarm, rowlocks};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, Rows, TupleDesc, io, types};
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::transaction::Transaction;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "amcheck:bt_index_check": |env, _, args| amcheck::check_index(env.tx, args, false);
    "amcheck:bt_index_parent_check": |env, _, args| amcheck::check_index(env.tx, args, true);
    "amcheck:gin_index_check": |env, _, args| amcheck::check_gin_index(env.tx, args[0].as_oid()?);
    "pg_buffercache:evict": |env, call, args| Ok(make_row(&output_tuple_desc(env, call)?, buffercache::evict(env.tx, args[0].as_int4()?)?));
    "pg_buffercache:evict_all": |env, call, _| Ok(make_row(&output_tuple_desc(env, call)?, buffercache::evict_all(env.tx)?));
    "pg_buffercache:evict_relation": |env, call, args| relation_statistics_row(env, call, args, buffercache::evict_relation);
    "pg_buffercache:summary": |env, call, _| Ok(make_row(&output_tuple_desc(env, call)?, buffercache::buffercache_summary(env.tx)));
    "pg_prewarm:pg_prewarm": |env, _, args| prewarm::prewarm(env.tx, args);
    "pgstattuple:pg_relpages": |env, _, args| pgstattuple::relation_pages(env.tx, relation_argument(env, args)?);
    "pgstattuple:pgstattuple": |env, call, args| relation_statistics_row(env, call, args, pgstattuple::tuple_stats);
    "pgstattuple:pgstattuple_approx": |env, call, args| relation_statistics_row(env, call, args, pgstattuple::approximate_tuple_stats);
    "pgstattuple:pgstatindex": |env, call, args| relation_statistics_row(env, call, args, pgstattuple::btree_index_stats);
    "pgstattuple:pgstatginindex": |env, call, args| relation_statistics_row(env, call, args, pgstattuple::gin_index_stats);
    "pgstattuple:pgstathashindex": |env, call, args| relation_statistics_row(env, call, args, pgstattuple::hash_index_stats);
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "amcheck:verify_heapam": verify_heap;
    "pg_buffercache:numa_pages": |_, _, _| Err(PgError::unsupported("pg_buffercache_numa"));
    "pg_buffercache:pages": buffer_pages;
    "pg_buffercache:usage_counts": |env, call, _| output_rows(env, call, buffercache::usage_counts(env.tx));
    "pgrowlocks:pgrowlocks": |env, call, args| output_rows(env, call, rowlocks::locked_rows(env.scope, relation_argument(env, args)?)?);
};

fn relation_argument(env: &Env<'_>, args: &[Datum]) -> PgResult<Oid> {
    match &args[0] {
        Datum::Text(name) => io::input(types::REGCLASS, -1, name, env)?.as_oid(),
        other => other.as_oid(),
    }
}

/// Returns the tuple descriptor of the called function's output parameters.
fn output_tuple_desc(env: &Env<'_>, call: &CallContext<'_>) -> PgResult<TupleDesc> {
    let function = env.catalog.row_by_oid::<PgProc>(call.function_oid)?;
    let names = function.proargnames.iter().flatten().map(|name| &**name);
    let all = names.zip(function.proallargtypes.iter().flatten().copied());
    Ok(make_tuple_desc(&Vec::from_iter(all.skip(function.proargtypes.len()))))
}

fn relation_statistics_row(
    env: &Env<'_>,
    call: &CallContext<'_>,
    args: &[Datum],
    gather: fn(Transaction<'_>, Oid) -> PgResult<Vec<Datum>>,
) -> PgResult<Datum> {
    Ok(make_row(&output_tuple_desc(env, call)?, gather(env.tx, relation_argument(env, args)?)?))
}

fn verify_heap(env: &Env<'_>, call: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = output_tuple_desc(env, call)?;
    let one = |HeapCorruption { block, slot, column, message }| {
        let slot = slot.map_or(Datum::Null, |slot| Datum::Int4(slot.into()));
        let column = column.map_or(Datum::Null, |column| Datum::Int4(column as i32));
        make_row(&desc, vec![Datum::Int8(block.into()), slot, column, Datum::text(message)])
    };
    Ok(rows_from_vec(amcheck::verify_heap(env.tx, args)?.into_iter().map(one).collect()))
}

fn buffer_pages(env: &Env<'_>, call: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    use types::{BOOL, INT2, INT4, INT8, OID};
    let fits = |desc: &&TupleDesc| {
        desc.attrs
            .iter()
            .map(|column| column.type_oid)
            .eq([INT4, OID, OID, OID, INT2, INT8, BOOL, INT2, INT4])
    };
    let message = "function return row and query-specified return row do not match";
    let desc = call
        .result_desc
        .filter(fits)
        .cloned()
        .ok_or_else(|| PgError::new(code::DATATYPE_MISMATCH, message))?;
    Ok(Box::new(buffercache::buffer_rows(env.scope)?.map(move |fields| Ok(make_row(&desc, fields)))))
}
