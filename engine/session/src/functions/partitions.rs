//! Functions for partitioned tables and indexes: partition trees, and testing whether a row belongs to a hash
//! partition.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use redoubt_catalog::rows::PgInherits;
use redoubt_catalog::{RelKind, Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, Rows, types};
use redoubt_plan::partition::{HASH_SEED, PartitionStrategy, combine_hashes};
use redoubt_plan::{CatalogReader, PlanCatalog};
use redoubt_statement::env::StatementEnv;
use std::sync::Arc;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_partition_root": partition_root;
    "satisfies_hash_partition": satisfies_hash_partition;
    "redoubt_set_partition_expression": set_partition_expression;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_partition_ancestors": partition_ancestors;
    "pg_partition_tree": partition_tree;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// Returns the relation if it is a partition or is partitioned.
fn partition_tree_member(env: &Env<'_>, oid: Oid) -> PgResult<Option<Arc<Relation>>> {
    let found = env.catalog.relation_by_oid(oid)?;
    Ok(found.filter(|relation| {
        relation.class.relispartition
            || matches!(relation.kind, RelKind::PartitionedTable | RelKind::PartitionedIndex)
    }))
}

fn parent_of(env: &Env<'_>, relation: &Relation) -> PgResult<Option<Oid>> {
    if !relation.class.relispartition {
        return Ok(None);
    }
    let key = [Datum::Oid(relation.oid)];
    let rows = env.catalog.probe::<PgInherits>(index_oids::INHERITS_RELID, &key)?;
    Ok(rows.first().filter(|row| !row.inhdetachpending).map(|row| row.inhparent))
}

/// Returns the partition and its ancestors, innermost first. The result is empty if the relation is not in a partition
/// tree.
fn ancestors(env: &Env<'_>, oid: Oid) -> PgResult<Vec<Oid>> {
    let mut chain = Vec::new();
    let mut next = Some(oid);
    while let Some(oid) = next {
        let Some(relation) = partition_tree_member(env, oid)? else { break };
        chain.push(oid);
        next = parent_of(env, &relation)?;
    }
    Ok(chain)
}

fn partition_ancestors(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Rows> {
    Ok(rows_from_vec(ancestors(env, args[0].as_oid()?)?.into_iter().map(Datum::Oid).collect()))
}

fn partition_root(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(ancestors(env, args[0].as_oid()?)?.last().map_or(Datum::Null, |oid| Datum::Oid(*oid)))
}

/// Lists a relation and its partitions at all levels, each with its parent, whether it is a leaf, and its level.
fn partition_tree(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("relid", types::REGCLASS),
        ("parentrelid", types::REGCLASS),
        ("isleaf", types::BOOL),
        ("level", types::INT4),
    ]);
    let Some(root) = partition_tree_member(env, args[0].as_oid()?)? else {
        return Ok(rows_from_vec(Vec::new()));
    };
    let mut found = vec![(root.oid, 0)];
    let mut rows = Vec::new();
    let mut next = 0;
    while let Some(&(oid, level)) = found.get(next) {
        next += 1;
        let Some(relation) = env.catalog.relation_by_oid(oid)? else { continue };
        let parent = parent_of(env, &relation)?.map_or(Datum::Null, Datum::Oid);
        let leaf = !matches!(relation.kind, RelKind::PartitionedTable | RelKind::PartitionedIndex);
        rows.push(make_row(&desc, vec![Datum::Oid(oid), parent, Datum::Bool(leaf), Datum::Int4(level)]));
        if !leaf {
            found.extend(env.catalog.direct_children(oid)?.iter().map(|child| (child.inhrelid, level + 1)));
        }
    }
    Ok(rows_from_vec(rows))
}

/// `satisfies_hash_partition`: whether a key's hash has the given remainder for the given modulus.
fn satisfies_hash_partition(env: &Env<'_>, context: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    if args[..3].iter().any(Datum::is_null) {
        return Ok(Datum::Bool(false));
    }
    let (oid, modulus, remainder) = (args[0].as_oid()?, args[1].as_int4()?, args[2].as_int4()?);
    let invalid = |message: String| Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    let Some(table) = env.catalog.relation_by_oid(oid)? else {
        return Err(PgError::new(code::UNDEFINED_TABLE, format!("could not open relation with OID {oid}")));
    };
    let facts = CatalogReader { view: env.catalog, env, search_path: env.search_path, host: env.scope };
    let key = match table.partition_key_row {
        Some(_) => Some(facts.partition_key(&table)?),
        None => None,
    };
    let Some(key) = key.filter(|key| key.strategy == PartitionStrategy::Hash) else {
        return invalid(format!("\"{}\" is not a hash partitioned table", table.name));
    };
    if modulus <= 0 {
        return invalid("modulus for hash partition must be an integer value greater than zero".into());
    }
    if remainder < 0 {
        let message = "remainder for hash partition must be an integer value greater than or equal to zero";
        return invalid(message.into());
    }
    if remainder >= modulus {
        return invalid("remainder for hash partition must be less than modulus".into());
    }
    let elements;
    let values = match (context.is_variadic_call, args.get(3)) {
        (true, Some(Datum::Array(array))) => {
            elements = array.elems.clone();
            &elements[..]
        }
        (true, Some(Datum::Null)) => return Ok(Datum::Bool(false)),
        _ => &args[3..],
    };
    if values.len() != key.columns.len() {
        return invalid(format!(
            "number of partitioning columns ({}) does not match number of partition keys provided ({})",
            key.columns.len(),
            values.len()
        ));
    }
    let mut all = 0;
    for (at, (column, value)) in key.columns.iter().zip(values).enumerate() {
        let (given, quote) = match (context.is_variadic_call, &args[3]) {
            (true, Datum::Array(array)) => (array.elem_type, "\""),
            _ => (context.arg_type(3 + at)?, ""),
        };
        if !env.catalog.is_binary_coercible(given, column.type_oid)? {
            let [own, given] =
                [column.type_oid, given].map(|oid| env.catalog.format_type(oid, None, env.search_path));
            return invalid(format!(
                "column {} of the partition key has type {quote}{}{quote}, but supplied value is of type \
                 {quote}{}{quote}",
                at + 1,
                own?,
                given?
            ));
        }
        if value.is_null() {
            continue;
        }
        let found = facts.extended_hash_function(column.family, column.opclass_input_type)?;
        let (hash, function_oid) =
            found.ok_or_else(|| PgError::internal("a partition key has no hash function"))?;
        let own = CallContext { collation: column.collation, function_oid, ..CallContext::new(env) };
        let code = hash(&own, &[value.clone(), Datum::Int8(HASH_SEED)])?;
        all = combine_hashes(all, code.as_int8()? as u64);
    }
    Ok(Datum::Bool(all % modulus as u64 == remainder as u64))
}

fn set_partition_expression(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Datum::Int4(number) = args[1] else { return Err(PgError::internal("a position is no integer")) };
    redoubt_commands::ddl::replace_mutable_key_expression(
        env.tx,
        args[0].as_oid()?,
        number,
        args[2].as_str()?,
    )
    .map(|()| Datum::Void)
}
