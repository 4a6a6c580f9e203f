//! Foreign keys that reference partitioned tables.
//!
//! Referencing rows are checked against the whole partitioned table. For each referenced partition, the foreign key has
//! a child constraint on the referencing table. That constraint's triggers fire when a row of the partition is removed.

use super::partition_foreign_key::{clone_foreign_key, foreign_key_definition, map_attnums};
use crate::ddl::constraints::foreign_key::{format_key, referencing_keys_query};
use crate::ddl::tables::inheritance::lock_inheritance_tree;
use crate::ddl::tables::row_check::{query_with_latest_snapshot, schema_name};
use redoubt_catalog::ddl::{
    Ddl, DeletionBehavior, DependencyKind, NewConstraint, NewForeignKey, ObjectAddress, class,
};
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// Creates a foreign key's child constraints, if the referenced table is partitioned.
pub(crate) fn add_referenced_partitions(tx: Transaction<'_>, constraint: Oid) -> PgResult<()> {
    add_child_constraints(tx, constraint, None)
}

/// Creates a foreign key's child constraint for each partition of the referenced table. Their names are derived from
/// `name`, or else from the foreign key's name.
fn add_child_constraints(tx: Transaction<'_>, constraint: Oid, name: Option<&str>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let key = scope.catalog().constraint_by_oid(constraint)?;
    let key = key.ok_or_else(|| PgError::internal("the foreign key has gone"))?;
    let referenced = scope.relation(key.confrelid)?;
    if referenced.kind != RelKind::PartitionedTable {
        return Ok(());
    }
    let partitions = crate::ddl::partitions::partition::load_partitions(&scope, &referenced)?;
    // The child constraints are numbered in bound order.
    for partition in partitions.lookup.ordered_partitions().iter().map(|at| &partitions.tables[*at]) {
        tx.lock_relation(&scope, partition.oid, LockMode::ShareRowExclusive)?;
        add_child_constraint(tx, &key, partition.oid, name.unwrap_or(&key.conname))?;
    }
    Ok(())
}

/// For each foreign key that references a table, creates the child constraint for the table's new partition.
pub(crate) fn inherit_referencing_keys(
    tx: Transaction<'_>,
    partition: Oid,
    parent: &Relation,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    for key in referencing_keys(&scope, parent)? {
        tx.lock_relation(&scope, key.conrelid, LockMode::ShareRowExclusive)?;
        add_child_constraint(tx, &key, partition, &key.conname)?;
    }
    Ok(())
}

fn add_child_constraint(tx: Transaction<'_>, key: &PgConstraint, partition: Oid, name: &str) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let (table, partition) = (scope.relation(key.conrelid)?, scope.relation(partition)?);
    let mut index = None;
    for own in &partition.indexes {
        if ddl.find_parents(*own)?.iter().any(|row| row.inhparent == key.conindid) {
            index = Some(*own);
        }
    }
    let columns = map_attnums(&partition, &*scope.relation(key.confrelid)?, key.confkey.as_deref())?;
    let foreign = NewForeignKey { table: partition.oid, columns, ..foreign_key_definition(key) };
    let part = ddl.create_constraint(&NewConstraint {
        index: index.ok_or_else(|| PgError::internal("a partition lacks its parent's index"))?,
        parent: key.oid,
        is_local: false,
        inherited_count: 1,
        ..clone_foreign_key(&ddl, key, name, &table, key.conkey.clone().unwrap_or_default(), foreign)?
    })?;
    let [address, whole] = [part, key.oid].map(|oid| ObjectAddress::new(class::CONSTRAINT, oid));
    ddl.record_dependency(address, whole, DependencyKind::Internal)?;
    ddl.create_action_triggers(part)?;
    ddl.link_triggers_to_parent(part, key.oid)?;
    add_child_constraints(tx, part, Some(name))
}

/// Drops the child constraints that reference a partition being detached.
///
/// # Errors
/// `23503` if one of its rows is still referenced.
pub(crate) fn detach_referencing_keys(tx: Transaction<'_>, partition: &Relation) -> PgResult<()> {
    check_not_referenced(tx, partition, LockMode::AccessExclusive)?;
    for part in
        referencing_keys(&StatementScope::current(tx)?, partition)?.iter().filter(|key| key.conparentid != 0)
    {
        // Reject pending trigger events, because the deferred check of a deleted row would be lost with the child
        // constraint's triggers.
        lock_inheritance_tree(tx, partition.oid, false)?;
        tx.check_no_pending_events(partition, "ALTER TABLE")?;
        let scope = StatementScope::current(tx)?;
        drop_child_constraint(&Ddl::new(scope.store(), &scope.search_path), part.oid)?;
    }
    Ok(())
}

/// Fails if a foreign key to the partitioned table references a row of this partition. Locks the referencing tables.
pub(crate) fn check_not_referenced(
    tx: Transaction<'_>,
    partition: &Relation,
    mode: LockMode,
) -> PgResult<()> {
    for part in
        referencing_keys(&StatementScope::current(tx)?, partition)?.iter().filter(|key| key.conparentid != 0)
    {
        tx.lock_relation(&StatementScope::current(tx)?, part.conrelid, mode)?;
        let scope = StatementScope::current(tx)?;
        if let Some(values) =
            query_with_latest_snapshot(tx, &referencing_keys_query(&scope, part, true)?, 1)?.first()
        {
            let (table, key) = (scope.relation(part.conrelid)?, format_key(&scope, part, values)?);
            let message = format!(
                "removing partition \"{}\" violates foreign key constraint \"{}\"",
                partition.name, part.conname
            );
            return Err(PgError::new(code::FOREIGN_KEY_VIOLATION, message)
                .detail(format!("Key {key}is still referenced from table \"{}\".", table.name))
                .table(schema_name(tx, &table)?, &*table.name)
                .constraint(&*part.conname));
        }
    }
    Ok(())
}

/// Returns the foreign keys that reference a table, including child constraints.
fn referencing_keys(scope: &StatementScope<'_>, table: &Relation) -> PgResult<Vec<Arc<PgConstraint>>> {
    Ddl::new(scope.store(), &scope.search_path).referencing_foreign_keys(table.oid)
}

/// Drops a foreign key's child constraint for a referenced partition, and that constraint's descendants. The foreign
/// key itself is kept.
pub(crate) fn drop_child_constraint(ddl: &Ddl<'_>, part: Oid) -> PgResult<()> {
    let address = ObjectAddress::new(class::CONSTRAINT, part);
    ddl.delete_dependencies(address, Some(DependencyKind::Internal), None)?;
    ddl.drop_objects(&[address], DeletionBehavior::Restrict).map(drop)
}
