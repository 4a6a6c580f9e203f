//! `CREATE TABLE ... PARTITION OF`: creates a partition with the columns, constraints and indexes of its partitioned
//! table.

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
use redoubt_catalog::ddl::{Ddl, NewColumn, ObjectAddress};
use redoubt_catalog::rows::PgPartitionedTable;
use redoubt_catalog::{RelKind, RelPersistence, Relation, index_oids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::partition::PartitionBound;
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
    let others = load_partitions(&scope, &new.parent)?;
    let bound = resolve_bound(&scope, &others.key, new.bound)?;
    check_new_bound(&scope, name, &others, &bound, new.bound)?;
    record_partition(&scope, table, &new.parent, &others, &bound)?;
    if let Some(default) = others.lookup.default_partition() {
        check_default_partition(tx, &others.tables[default], false)?;
    }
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

/// Records in the catalogs that a table is a partition.
pub(crate) fn record_partition(
    scope: &StatementScope<'_>,
    table: Oid,
    parent: &Relation,
    others: &Partitions,
    bound: &PartitionBound,
) -> PgResult<()> {
    let text = serialize_bound(scope, &others.key, bound)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_relation(table, |row| {
        row.relispartition = true;
        row.relpartbound = Some(text);
    })?;
    ddl.add_inheritance(table, parent.oid, 1, true)?;
    if bound.is_default() {
        set_default_partition(&ddl, parent.oid, table)?;
    }
    Ok(())
}

pub(crate) fn set_default_partition(ddl: &Ddl<'_>, parent: Oid, table: Oid) -> PgResult<()> {
    ddl.update_by_oid::<PgPartitionedTable>(index_oids::PARTITIONED_PARTRELID, parent, |row| {
        row.partdefid = table
    })
}

/// Fails if the default partition has a row that now belongs in another partition. With `names_leaf`, the message names
/// the leaf partition that contains the row, as PostgreSQL does for ATTACH. Otherwise it names the default partition,
/// as for CREATE TABLE.
///
/// # Errors
/// `23514` if there is such a row.
pub(crate) fn check_default_partition(
    tx: Transaction<'_>,
    default: &Relation,
    names_leaf: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    // Wait for transactions that have inserted rows which now belong elsewhere, and block new ones.
    tx.lock_relation(&scope, default.oid, LockMode::AccessExclusive)?;
    let tree = crate::ddl::tables::inheritance::lock_descendants(tx, default.oid, LockMode::AccessExclusive)?;
    tx.record_shrunk_default_partitions(&Vec::from_iter(tree.iter().map(|(oid, _)| *oid)));
    drop(scope);
    check_rows_within_bound(tx, default, |leaf| {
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
    let scope = StatementScope::current(tx)?;
    let env = scope.env();
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: &scope };
    let relation = scope.relation(partition.oid)?;
    // An attached table must also satisfy the bounds of its new ancestors.
    let levels = facts.partition_conditions(&relation)?.len();
    // Check each leaf separately, because in a query over all of them the planner would assume that the new bound
    // holds.
    for (oid, _) in scope.catalog().all_inheritors(partition.oid)? {
        let leaf = scope.relation(oid)?;
        if !leaf.has_storage() {
            continue;
        }
        let mut bounds = facts.partition_conditions(&leaf)?;
        bounds.truncate(levels);
        if constraints_imply(&scope, &leaf, &bounds)? {
            continue;
        }
        let condition = redoubt_analyze::query::Expr::And(bounds);
        if any_row_fails(tx, &qualified_table_name(tx, &leaf)?, &expression_to_stored(&scope, &condition)?)? {
            let error = PgError::new(code::CHECK_VIOLATION, message(&leaf.name));
            return Err(error.table(schema_name(tx, &leaf)?, &*leaf.name));
        }
    }
    Ok(())
}
