//! `CREATE TABLE ... PARTITION OF`: creates a partition with the columns, constraints and indexes of its partitioned
//! table.

use super::known_bounds::KnownBounds;
use super::partition_bound::{check_new_bound, resolve_bound, serialize_bound};
use super::partition_foreign_key::inherit_foreign_keys;
use super::partition_index::inherit_indexes;
use super::partition_trigger::inherit_triggers;
use crate::ddl::columns::inherited_columns::definition_of_column;
use crate::ddl::columns::new_column::{CollectedConstraints, new_column};
use crate::ddl::objects::lookup::lock_existing_relation;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::tables::merge_parents::merge_parents;
use crate::ddl::tables::row_check::{any_row_fails, constraints_imply, qualified_table_name, schema_name};
use crate::ddl::tables::truncate::check_not_in_use;
use redoubt_analyze::query::Expr;
use redoubt_catalog::ddl::{Ddl, NewColumn, ObjectAddress};
use redoubt_catalog::rows::PgPartitionedTable;
use redoubt_catalog::{RelKind, RelPersistence, Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::partition::{PartitionBound, PartitionKey};
use redoubt_plan::{CatalogReader, Partitions};
use redoubt_sql::tree::{self as ast, ColumnDef, ObjectName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::expression_to_stored;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The parent and bound of a new partition.
pub(crate) struct NewPartition<'c> {
    pub parent: Arc<Relation>,
    pub bound: &'c ast::PartitionBound,
}

/// Finds and locks the partitioned table named in a PARTITION OF clause.
///
/// # Errors
/// `42809` if the table is not partitioned, or if the table is temporary and the partition is not, or vice versa.
pub(crate) fn lock_partitioned_table(
    tx: Transaction<'_>,
    name: &ObjectName,
    persistence: RelPersistence,
) -> PgResult<Arc<Relation>> {
    let parent = lock_existing_relation(tx, name, LockMode::AccessExclusive)?;
    check_is_partitioned(tx, &parent, persistence)?;
    check_not_in_use(tx, &parent, "CREATE TABLE .. PARTITION OF")?;
    Ok(parent)
}

pub(crate) fn check_is_partitioned(
    tx: Transaction<'_>,
    parent: &Relation,
    persistence: RelPersistence,
) -> PgResult<()> {
    let wrong = |message: String| Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    if parent.kind != RelKind::PartitionedTable {
        let message = format!("\"{}\" is not partitioned", parent.name);
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    let name = &parent.name;
    match (parent.persistence.is_temporary(), persistence.is_temporary()) {
        (true, false) => {
            wrong(format!("cannot create a permanent relation as partition of temporary relation \"{name}\""))
        }
        (false, true) => {
            wrong(format!("cannot create a temporary relation as partition of permanent relation \"{name}\""))
        }
        _ => {
            let scope = StatementScope::current(tx)?;
            check_object_owner(&scope, ObjectAddress::relation(parent.oid), false)
        }
    }
}

/// Returns a new partition's columns: those of its parent, with the statement's column options applied.
pub(crate) fn columns_of_partition(
    scope: &StatementScope<'_>,
    parent: &Arc<Relation>,
    column_options: &[&ColumnDef],
    constraints: &mut CollectedConstraints,
) -> PgResult<Vec<NewColumn>> {
    for (at, column) in column_options.iter().enumerate() {
        if column_options[..at].iter().any(|other| other.name == column.name) {
            let message = format!("column \"{}\" specified more than once", column.name.name);
            return Err(PgError::new(code::DUPLICATE_COLUMN, message));
        }
    }
    let mut columns = merge_parents(scope.tx, std::slice::from_ref(parent), Vec::new(), constraints)?;
    for column in column_options {
        let name = column.name.as_str();
        let Some(at) = columns.iter().position(|known| &*known.name == name) else {
            let message = format!("column \"{name}\" does not exist");
            return Err(PgError::new(code::UNDEFINED_COLUMN, message));
        };
        let row = parent.attributes.iter().find(|row| !row.attisdropped && &*row.attname == name);
        let row = row.ok_or_else(|| PgError::internal("a partition has a column of its own"))?;
        let mut typed = (*column).clone();
        typed.type_name = definition_of_column(scope.tx, parent, row)?.type_name;
        let mut own = CollectedConstraints::default();
        let new = new_column(scope, &typed, at, &parent.name, &mut own)?;
        columns[at].not_null |= new.not_null;
        if !own.identities.is_empty() {
            let message = "identity columns are not supported on partitions";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if new.generated != '\0' && !redoubt_version::Behavior::ChildGenerationExpressions.is_enabled() {
            let message = "generated columns are not supported on partitions";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if redoubt_version::Behavior::VirtualColumns.is_enabled() {
            crate::ddl::columns::generated::check_child_column_generation(
                &columns[at],
                &new,
                !own.defaults.is_empty(),
            )?;
        }
        if own.defaults.iter().any(|(of, _)| *of == at) {
            constraints.defaults.retain(|(of, _)| *of != at);
        }
        constraints.add(own);
    }
    Ok(columns)
}

/// Makes a new table a partition: checks and stores its bound, and clones the parent's indexes and triggers.
pub(crate) fn attach_new_partition(
    tx: Transaction<'_>,
    table: Oid,
    name: &str,
    new: &NewPartition<'_>,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let bound = CheckedBound::new(&scope, &new.parent, name, new.bound)?;
    record_partition(&scope, table, &new.parent, bound)?;
    check_default_partition(tx, new.parent.oid, table, false)?;
    drop(scope);
    crate::ddl::tables::foreign_table::check_may_be_partition(tx, table, &new.parent, true)?;
    crate::ddl::columns::identity::sync_identities_with_parents(tx, table)?;
    inherit_indexes(tx, table, &new.parent)?;
    inherit_triggers(tx, table, new.parent.oid)?;
    inherit_foreign_keys(tx, table, new.parent.oid, false)
}

/// Returns a table's partitions as currently recorded in the catalogs.
pub(crate) fn load_partitions(scope: &StatementScope<'_>, table: &Relation) -> PgResult<Partitions> {
    let env = scope.env();
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
    facts.read_partitions(&*scope.relation(table.oid)?)
}

/// The bound of a new partition, which overlaps no other.
pub(crate) struct CheckedBound {
    key: PartitionKey,
    bound: PartitionBound,
    /// The bounds of the other partitions, if they can be kept for the next command.
    others: Option<KnownBounds>,
}

impl CheckedBound {
    /// Evaluates the bound of the partition `name`, and checks it against the others of `parent`, which must be locked.
    pub(crate) fn new(
        scope: &StatementScope<'_>,
        parent: &Relation,
        name: &str,
        raw: &ast::PartitionBound,
    ) -> PgResult<CheckedBound> {
        let env = scope.env();
        let facts =
            CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
        let key = facts.partition_key(parent)?;
        let bound = resolve_bound(scope, &key, raw)?;
        let kept = scope.catalog().take_partition_bounds(parent.oid);
        if let Some(mut known) = kept.and_then(|kept| Arc::into_inner(kept.downcast::<KnownBounds>().ok()?)) {
            let near = facts
                .read_bounds(key.clone(), conflicting_partitions(scope, parent.oid, &mut known, &bound)?)?;
            if check_new_bound(scope, name, &near, &bound, raw).is_ok() {
                return Ok(CheckedBound { key, bound, others: Some(known) });
            }
        }
        // The error, too, depends on all partitions.
        let all = load_partitions(scope, parent)?;
        check_new_bound(scope, name, &all, &bound, raw)?;
        Ok(CheckedBound { key, bound, others: KnownBounds::new(&all) })
    }
}

/// Returns the partitions that may conflict with a new bound. Former partitions that would are removed from `known`.
fn conflicting_partitions(
    scope: &StatementScope<'_>,
    parent: Oid,
    known: &mut KnownBounds,
    bound: &PartitionBound,
) -> PgResult<Vec<Arc<Relation>>> {
    loop {
        let (mut tables, candidates) = (Vec::new(), known.conflicting_partitions(bound));
        for oid in &candidates {
            match scope.catalog().relation_by_oid(*oid)?.filter(|table| table.parents == [parent]) {
                Some(table) => tables.push(table),
                None => known.remove(*oid),
            }
        }
        if tables.len() == candidates.len() {
            tables.extend(default_partition(scope, parent)?);
            return Ok(tables);
        }
    }
}

pub(crate) fn default_partition(scope: &StatementScope<'_>, parent: Oid) -> PgResult<Option<Arc<Relation>>> {
    let default = scope.relation(parent)?.partition_key_row.as_ref().map(|row| row.partdefid);
    default.filter(|oid| *oid != 0).map(|oid| scope.relation(oid)).transpose()
}

/// Records in the catalogs that a table is a partition.
pub(crate) fn record_partition(
    scope: &StatementScope<'_>,
    table: Oid,
    parent: &Relation,
    CheckedBound { key, bound, others }: CheckedBound,
) -> PgResult<()> {
    let text = serialize_bound(scope, &key, &bound)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_relation(table, |row| {
        row.relispartition = true;
        row.relpartbound = Some(text);
    })?;
    ddl.add_inheritance(table, parent.oid, 1, true)?;
    if bound.is_default() {
        set_default_partition(&ddl, parent.oid, table)?;
    }
    if let Some(mut known) = others {
        // The table may have been a partition before, with another bound.
        known.remove(table);
        known.insert(&bound, table);
        scope.catalog().keep_partition_bounds(parent.oid, Arc::new(known));
    }
    Ok(())
}

pub(crate) fn set_default_partition(ddl: &Ddl<'_>, parent: Oid, table: Oid) -> PgResult<()> {
    ddl.update_by_oid::<PgPartitionedTable>(index_oids::PARTITIONED_PARTRELID, parent, |row| {
        row.partdefid = table
    })
}

/// Fails if the default partition of `parent` has a row that belongs in the partition `added`. With `names_leaf`, the
/// message names the leaf partition that contains the row, as PostgreSQL does for ATTACH. Otherwise it names the
/// default partition, as for CREATE TABLE.
///
/// # Errors
/// `23514` if there is such a row.
pub(crate) fn check_default_partition(
    tx: Transaction<'_>,
    parent: Oid,
    added: Oid,
    names_leaf: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let Some(default) = default_partition(&scope, parent)?.filter(|default| default.oid != added) else {
        return Ok(());
    };
    let (parent, added) = (scope.relation(parent)?, scope.relation(added)?);
    // Wait for transactions that have inserted rows which now belong elsewhere, and block new ones.
    tx.lock_relation(&scope, default.oid, LockMode::AccessExclusive)?;
    let tree = crate::ddl::tables::inheritance::lock_descendants(tx, default.oid, LockMode::AccessExclusive)?;
    tx.record_shrunk_default_partitions(&Vec::from_iter(tree.iter().map(|(oid, _)| *oid)));
    drop(scope);
    let outside = |facts: &CatalogReader<'_>, leaf: &Relation| {
        Ok(vec![facts.outside_bound_condition(&parent, &added, leaf)?])
    };
    check_rows_of_leaves(tx, default.oid, outside, |leaf| {
        let name = if names_leaf { leaf } else { &default.name };
        format!("updated partition constraint for default partition \"{name}\" would be violated by some row")
    })
}

/// Fails if a partition, or any of its subpartitions, has rows outside its bound.
pub(crate) fn check_rows_within_bound(
    tx: Transaction<'_>,
    partition: &Relation,
    message: impl Fn(&str) -> String,
) -> PgResult<()> {
    let bounds = |facts: &CatalogReader<'_>, leaf: &Relation| {
        let mut bounds = facts.partition_conditions(leaf)?;
        // An attached table must also satisfy the bounds of its new ancestors.
        if leaf.oid != partition.oid {
            bounds.truncate(facts.partition_conditions(partition)?.len());
        }
        Ok(bounds)
    };
    check_rows_of_leaves(tx, partition.oid, bounds, message)
}

/// Fails if a table, or any of its subpartitions, has a row that violates its `conditions`.
fn check_rows_of_leaves(
    tx: Transaction<'_>,
    table: Oid,
    conditions: impl Fn(&CatalogReader<'_>, &Relation) -> PgResult<Vec<Expr>>,
    message: impl Fn(&str) -> String,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: &scope };
    // Check each leaf separately, because in a query over all of them the planner would assume that the new bound
    // holds.
    for (oid, _) in scope.catalog().all_inheritors(table)? {
        let leaf = scope.relation(oid)?;
        if !leaf.has_storage() {
            continue;
        }
        let bounds = conditions(&facts, &leaf)?;
        if constraints_imply(&scope, &leaf, &bounds)? {
            continue;
        }
        let condition = Expr::And(bounds);
        if any_row_fails(tx, &qualified_table_name(tx, &leaf)?, &expression_to_stored(&scope, &condition)?)? {
            let error = PgError::new(code::CHECK_VIOLATION, message(&leaf.name));
            return Err(error.table(schema_name(tx, &leaf)?, &*leaf.name));
        }
    }
    Ok(())
}
