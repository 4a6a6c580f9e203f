//! Properties of access methods, indexes and index columns: `pg_indexam_has_property` and related functions
//! (PostgreSQL's amutils.c). The result is NULL if the property is unknown or does not apply to the function called, or
//! if the object does not exist.

use super::{FunctionTable, session_functions};
use redoubt_catalog::{BTREE, GIST, Index, IndexMethod, SPGIST};
use redoubt_commands::ddl::index_builds::summarize::{desummarize_range, summarize_ranges};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid};
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "gin_clean_pending_list": |env, _, args| require_maintainable_index(env, &args[0], redoubt_catalog::GIN, "GIN").map(|_| Datum::Int8(0));
    "brin_desummarize_range": brin_desummarize;
    "brin_summarize_new_values": brin_summarize;
    "brin_summarize_range": brin_summarize;
    "pg_indexam_has_property": access_method_has_property;
    "pg_index_has_property": index_has_property;
    "pg_index_column_has_property": index_column_has_property;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

fn bool_or_null(found: Option<bool>) -> PgResult<Datum> {
    Ok(found.map_or(Datum::Null, Datum::Bool))
}

fn access_method_has_property(_: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let property = args[1].as_str()?.to_ascii_lowercase();
    let Some(method) = IndexMethod::by_oid(args[0].as_oid()?) else { return Ok(Datum::Null) };
    bool_or_null(match property.as_str() {
        "can_order" => Some(method.can_order),
        "can_unique" => Some(method.can_be_unique),
        "can_multi_col" => Some(method.can_be_multicolumn),
        "can_exclude" => Some(method.supports_index_scan),
        "can_include" => Some(method.can_include),
        _ => None,
    })
}

fn index_has_property(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let property = args[1].as_str()?.to_ascii_lowercase();
    let Some((_, method)) = find_index(env, args[0].as_oid()?)? else { return Ok(Datum::Null) };
    bool_or_null(match property.as_str() {
        "clusterable" => Some(method.can_cluster),
        "index_scan" => Some(method.supports_index_scan),
        // Every access method supports bitmap scans.
        "bitmap_scan" => Some(true),
        "backward_scan" => Some(method.can_go_backward),
        _ => None,
    })
}

fn find_index(env: &Env<'_>, oid: Oid) -> PgResult<Option<(std::sync::Arc<Index>, &'static IndexMethod)>> {
    let Some(index) = env.catalog.index_by_oid(oid)? else { return Ok(None) };
    Ok(IndexMethod::by_oid(index.method).map(|method| (index, method)))
}

fn index_column_has_property(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let property = args[2].as_str()?.to_ascii_lowercase();
    let Datum::Int4(number) = args[1] else { return Ok(Datum::Null) };
    let Some((index, method)) = find_index(env, args[0].as_oid()?)? else { return Ok(Datum::Null) };
    let at = usize::try_from(number).ok().and_then(|number| number.checked_sub(1));
    let Some((at, column)) = at.and_then(|at| Some((at, index.columns.get(at)?))) else {
        return Ok(Datum::Null);
    };
    let is_key = at < index.key_column_count;
    let ordered = |holds: bool| is_key.then_some(method.can_order && holds);
    bool_or_null(match property.as_str() {
        "asc" => ordered(!column.descending),
        "desc" => ordered(column.descending),
        "nulls_first" => ordered(column.nulls_first),
        "nulls_last" => ordered(!column.nulls_first),
        "orderable" => Some(is_key && method.can_order),
        "distance_orderable" => Some(is_key && orders_by_distance(env, method.oid, column.opfamily)?),
        "returnable" => Some(can_return_column(env, method.oid, column.opfamily, is_key)?),
        "search_array" => is_key.then_some(method.searches_arrays),
        "search_nulls" => is_key.then_some(method.searches_nulls),
        _ => None,
    })
}

/// Whether an operator family supports ordering by a distance operator. Only access methods for which indexes can be
/// created are considered.
fn orders_by_distance(env: &Env<'_>, method: Oid, family: Oid) -> PgResult<bool> {
    /// The number of GiST's distance support function.
    const GIST_DISTANCE_PROC: i16 = 8;
    match method {
        GIST => {
            Ok(env.catalog.procs_of_family(family)?.iter().any(|row| row.amprocnum == GIST_DISTANCE_PROC))
        }
        SPGIST => Ok(env.catalog.operators_of_family(family)?.iter().any(|row| row.amoppurpose == 'o')),
        _ => Ok(false),
    }
}

/// Whether the index can return the column's values (the `returnable` property).
fn can_return_column(env: &Env<'_>, method: Oid, family: Oid, is_key: bool) -> PgResult<bool> {
    /// The number of GiST's support function that converts a value to a stored key. The fetch function converts it
    /// back.
    const GIST_COMPRESS_PROC: i16 = 3;
    const GIST_FETCH_PROC: i16 = 9;
    match method {
        BTREE => Ok(true),
        GIST | SPGIST if !is_key => Ok(true),
        // Operator classes that store something other than the values themselves declare a key type.
        SPGIST => {
            let classes = env.catalog.opclasses_of_method(SPGIST)?;
            Ok(classes.iter().any(|class| class.opcfamily == family && class.opckeytype == 0))
        }
        GIST => {
            let rows = env.catalog.procs_of_family(family)?;
            let has = |number| rows.iter().any(|row| row.amprocnum == number);
            Ok(has(GIST_FETCH_PROC) || !has(GIST_COMPRESS_PROC))
        }
        _ => Ok(false),
    }
}

fn brin_summarize(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    // The maximum block number means all blocks.
    let block = args.get(1).map(block_number).transpose()?.filter(|block| *block != u32::MAX);
    let index = require_maintainable_index(env, &args[0], redoubt_catalog::BRIN, "BRIN")?;
    summarize_ranges(env.tx, &index, block).map(|ranges| Datum::Int4(ranges as i32))
}

fn brin_desummarize(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let block = block_number(&args[1])?;
    desummarize_range(
        env.tx,
        &*require_maintainable_index(env, &args[0], redoubt_catalog::BRIN, "BRIN")?,
        block,
    )
    .map(|()| Datum::Void)
}

fn block_number(value: &Datum) -> PgResult<u32> {
    let &Datum::Int8(block) = value else { return Err(value.type_mismatch_error("int8")) };
    u32::try_from(block).map_err(|_| {
        PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, format!("block number out of range: {block}"))
    })
}

/// Returns the index after checking its access method and that the user may maintain it. GIN has no pending list in
/// Redoubt, so `gin_clean_pending_list` does nothing but this check.
fn require_maintainable_index(
    env: &Env<'_>,
    index: &Datum,
    method: Oid,
    method_name: &str,
) -> PgResult<std::sync::Arc<Index>> {
    if crate::cluster::in_recovery(env.tx.settings) {
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is in progress"));
    }
    let oid = index.as_oid()?;
    let missing = || PgError::new(code::UNDEFINED_TABLE, format!("could not open relation with OID {oid}"));
    let relation = env.catalog.relation_by_oid(oid)?.ok_or_else(missing)?;
    let name = &relation.name;
    let (code, message) = match env.catalog.index_by_oid(oid)? {
        None => (code::WRONG_OBJECT_TYPE, format!("\"{name}\" is not an index")),
        Some(index) if index.method != method => {
            (code::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a {method_name} index"))
        }
        Some(index) if env.catalog.has_privileges_of(env.session_info.user_oid(), relation.owner)? => {
            return Ok(index);
        }
        Some(_) => (code::INSUFFICIENT_PRIVILEGE, format!("must be owner of index {name}")),
    };
    Err(PgError::new(code, message))
}
