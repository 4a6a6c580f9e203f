//! The symbols of `amcheck`, `pgstattuple` and `pg_prewarm`.

use super::{Family, SetFamily, all_rows, columns, row, session_functions, session_sets};
use redoubt_access::Damage;
use redoubt_catalog::rows::PgProc;
use redoubt_commands::inspect::{amcheck, pgstattuple, prewarm};
use redoubt_error::PgResult;
use redoubt_functions::{CallContext, Datum, Oid, Rows, TupleDesc, io, types};
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::transaction::Transaction;

pub(super) const BUILTINS: Family = session_functions! {
    "amcheck:bt_index_check": |env, _, args| amcheck::check_index(env.tx, args, false);
    "amcheck:bt_index_parent_check": |env, _, args| amcheck::check_index(env.tx, args, true);
    "amcheck:gin_index_check": |env, _, args| amcheck::check_gin_index(env.tx, args[0].as_oid()?);
    "pg_prewarm:pg_prewarm": |env, _, args| prewarm::prewarm(env.tx, args);
    "pgstattuple:pg_relpages": |env, _, args| pgstattuple::pages(env.tx, relation(env, args)?);
    "pgstattuple:pgstattuple": |env, call, args| statistics(env, call, args, pgstattuple::tuples);
    "pgstattuple:pgstattuple_approx": |env, call, args| statistics(env, call, args, pgstattuple::approximate);
    "pgstattuple:pgstatindex": |env, call, args| statistics(env, call, args, pgstattuple::btree);
    "pgstattuple:pgstatginindex": |env, call, args| statistics(env, call, args, pgstattuple::gin);
    "pgstattuple:pgstathashindex": |env, call, args| statistics(env, call, args, pgstattuple::hash);
};

pub(super) const SETS: SetFamily = session_sets! {
    "amcheck:verify_heapam": verify_heap;
};

fn relation(env: &Env<'_>, args: &[Datum]) -> PgResult<Oid> {
    match &args[0] {
        Datum::Text(name) => io::input(types::REGCLASS, -1, name, env)?.as_oid(),
        other => other.as_oid(),
    }
}

/// The output parameters of the function that is called.
fn outputs(env: &Env<'_>, call: &CallContext<'_>) -> PgResult<TupleDesc> {
    let function = env.catalog.row_by_oid::<PgProc>(call.function)?;
    let names = function.proargnames.iter().flatten().map(|name| &**name);
    let all = names.zip(function.proallargtypes.iter().flatten().copied());
    Ok(columns(&Vec::from_iter(all.skip(function.proargtypes.len()))))
}

fn statistics(
    env: &Env<'_>,
    call: &CallContext<'_>,
    args: &[Datum],
    gather: fn(Transaction<'_>, Oid) -> PgResult<Vec<Datum>>,
) -> PgResult<Datum> {
    Ok(row(&outputs(env, call)?, gather(env.tx, relation(env, args)?)?))
}

fn verify_heap(env: &Env<'_>, call: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = outputs(env, call)?;
    let one = |Damage { block, slot, column, message }| {
        let slot = slot.map_or(Datum::Null, |slot| Datum::Int4(slot.into()));
        let column = column.map_or(Datum::Null, |column| Datum::Int4(column as i32));
        row(&desc, vec![Datum::Int8(block.into()), slot, column, Datum::text(message)])
    };
    Ok(all_rows(amcheck::verify_heap(env.tx, args)?.into_iter().map(one).collect()))
}
