//! `currtid2`: returns the current TID of the row that was at a given TID. ODBC's updatable cursors use it.

use super::{FunctionTable, session_functions};
use redoubt_access::Tid;
use redoubt_analyze::analyze_statement;
use redoubt_analyze::query::{Expr, Query, RteKind};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{CallContext, Datum, Oid, TidValue, io, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::object_names::cannot_open_error;
use redoubt_statement::scope::analyze_context;
use redoubt_txn::LockMode;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "currtid_byrelname": current_tid;
};

fn current_tid(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Datum::Tid(place) = args[1] else { return Err(PgError::internal("a tid was expected")) };
    find_latest_tid(env, io::input(types::REGCLASS, -1, args[0].as_str()?, env)?.as_oid()?, place)
        .map(Datum::Tid)
}

fn find_latest_tid(env: &StatementEnv<'_>, relid: Oid, place: TidValue) -> PgResult<TidValue> {
    let missing = || PgError::new(code::UNDEFINED_TABLE, format!("relation with OID {relid} does not exist"));
    let relation = env.scope.try_open_relation(relid, LockMode::AccessShare)?.ok_or_else(missing)?;
    let name = &relation.name;
    if !env.tx.may_read_columns(env.scope, relid, &[-1])? {
        return Err(PgError::new(
            code::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for table {name}"),
        ));
    }
    match relation.class.relkind {
        RelKind::Table | RelKind::MatView | RelKind::Sequence => {}
        RelKind::View => return find_latest_tid(env, ctid_source_table_of_view(env, &relation)?, place),
        RelKind::Index | RelKind::PartitionedIndex => {
            return Err(cannot_open_error(&relation.name, relation.kind, "is an index"));
        }
        _ => {
            let schema = env.catalog.namespace_by_oid(relation.namespace)?.ok_or_else(missing)?;
            return Err(not_supported_error(&format!(
                "cannot look at latest visible tid for relation \"{}.{name}\"",
                schema.nspname
            )));
        }
    }
    let (table, TidValue { block, slot }) = (env.scope.open(relid)?, place);
    if slot == 0 || block >= table.heap.nblocks() {
        let message = format!("tid ({block}, {slot}) is not valid for relation \"{name}\"");
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    let seen = table.heap.find_visible_version(Tid::new(block, slot), &env.scope.snapshot)?;
    Ok(seen.map_or(place, |tid| TidValue { block: tid.block, slot: tid.slot }))
}

/// Returns the table whose `ctid` a view exposes as its own `ctid` column.
fn ctid_source_table_of_view(env: &StatementEnv<'_>, view: &Relation) -> PgResult<Oid> {
    let at = view.desc.attrs.iter().position(|column| &*column.name == "ctid");
    let at = at.ok_or_else(|| not_supported_error("currtid cannot handle views with no CTID"))?;
    if view.desc.attrs[at].type_oid != types::TID {
        return Err(not_supported_error("ctid isn't of type TID"));
    }
    let unfit = || not_supported_error("currtid cannot handle this view");
    let select = redoubt_sql::parse_stored_query(view.view_definition().ok_or_else(unfit)?)?;
    let Query { target_list, rtable, .. } = analyze_statement(&select, analyze_context(env.scope, env))?.0;
    let Expr::Var(var) = &target_list[at].expr else { return Err(unfit()) };
    match rtable[var.rt].kind {
        RteKind::Relation { relid, .. } if var.attno == -1 => Ok(relid),
        _ => Err(unfit()),
    }
}

fn not_supported_error(message: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
}
