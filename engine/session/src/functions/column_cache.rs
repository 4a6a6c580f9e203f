//! SQL functions that list the contents of the column cache and prewarm it.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::columnar::{ColumnarEngine, TableToCache};
use redoubt_functions::types::{INT8, OID};
use redoubt_functions::{CallContext, Datum, Rows};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::executor_choice::columnar_engine;
use redoubt_txn::LockMode;

pub(super) const BUILTINS: FunctionTable = session_functions! { "redoubt_prewarm": prewarm; };
pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! { "redoubt_column_cache": cached_tables; };

fn prewarm(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let relid = args[0].as_oid()?;
    let Some(relation) = env.scope.try_open_relation(relid, LockMode::AccessShare)? else {
        return Ok(Datum::Null);
    };
    if !matches!(relation.kind, RelKind::Table | RelKind::MatView) {
        let message = format!("\"{}\" is not a table or materialized view", relation.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    if !env.tx.may_read_columns(env.scope, relid, &[])? {
        return Err(PgError::new(
            code::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for table {}", relation.name),
        ));
    }
    env.scope.check_may_act_on_temp(&relation, "access")?;
    let columnar = columnar_engine().ok_or_else(|| PgError::unsupported("the column cache"))?;
    let blocks = columnar.prewarm(TableToCache {
        heap: env.scope.open_heap(&relation)?,
        desc: &relation.desc,
        env,
        snapshot: &env.scope.snapshot,
        cache_bytes: env.tx.column_cache_bytes(),
    })?;
    Ok(Datum::Int8(blocks.into()))
}

fn cached_tables(_: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("datid", OID),
        ("relid", OID),
        ("blks_cached", INT8),
        ("bytes", INT8),
        ("blks_hit", INT8),
        ("blks_read", INT8),
        ("file_bytes", INT8),
    ]);
    let rows = columnar_engine().into_iter().flat_map(ColumnarEngine::cached_tables).map(|cached| {
        let table = [cached.table.database, cached.table.relation].map(Datum::Oid);
        let counts = [
            cached.cached_blocks,
            cached.memory_bytes,
            cached.blocks_hit,
            cached.blocks_read,
            cached.file_bytes,
        ]
        .map(|count| Datum::Int8(count as i64));
        make_row(&desc, table.into_iter().chain(counts).collect())
    });
    Ok(rows_from_vec(rows.collect()))
}
