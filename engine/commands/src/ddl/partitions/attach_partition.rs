//! ATTACH PARTITION and DETACH PARTITION (PostgreSQL's `ATExecAttachPartition` and `ATExecDetachPartition`).

use super::partition::{
    CheckedBound, check_default_partition, check_rows_within_bound, record_partition, set_default_partition,
};
use super::partition_foreign_key::{detach_foreign_keys, inherit_foreign_keys};
use super::partition_index::inherit_indexes;
use super::partition_trigger::{drop_cloned_triggers, inherit_triggers};
use super::referenced_partition::detach_referencing_keys;
use crate::ddl::columns::identity::{shares_identities_with_partitions, sync_identities_with_parents};
use crate::ddl::objects::lookup::{check_owner, lock_existing_relation};
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::{
    check_no_transition_row_triggers, lock_inheritance_tree, merge_columns_into_existing,
    merge_constraints_into_existing,
};
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ObjectName, PartitionBound};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;

/// Implements ATTACH PARTITION, which makes an existing table a partition.
pub(crate) fn attach_partition(
    tx: Transaction<'_>,
    parent: &Relation,
    name: &ObjectName,
    bound: &PartitionBound,
) -> PgResult<()> {
    let table = lock_existing_relation(tx, name, LockMode::AccessExclusive)?;
    let scope = StatementScope::current(tx)?;
    check_owner(&scope, &table)?;
    check_attachable(&scope, parent, &table)?;
    lock_inheritance_tree(tx, table.oid, false)?;
    // Queries on the parent are not blocked. Lock its default partition to wait for those that rely on that partition's
    // current bound.
    if let Some(row) = parent.partition_key_row.as_ref().filter(|row| row.partdefid != 0) {
        tx.lock_relation(&scope, row.partdefid, LockMode::AccessExclusive)?;
    }
    let scope = StatementScope::current(tx)?;
    let bound = CheckedBound::new(&scope, parent, &table.name, bound)?;
    let parent = scope.relation(parent.oid)?;
    check_no_transition_row_triggers(&table, "a partition", "on partitions")?;
    merge_columns_into_existing(&scope, &table, &parent)?;
    merge_constraints_into_existing(&scope, &table, &parent)?;
    record_partition(&scope, table.oid, &parent, bound)?;
    drop(scope);
    mark_as_inherited(tx, table.oid)?;
    sync_identities_with_parents(tx, table.oid)?;
    crate::ddl::tables::foreign_table::check_may_be_partition(tx, table.oid, &parent, false)?;
    inherit_indexes(tx, table.oid, &parent)?;
    inherit_triggers(tx, table.oid, parent.oid)?;
    inherit_foreign_keys(tx, table.oid, parent.oid, true)?;
    let table = load_relation(tx, table.oid)?;
    check_rows_within_bound(tx, &table, |name| {
        format!("partition constraint of relation \"{name}\" is violated by some row")
    })?;
    check_default_partition(tx, parent.oid, table.oid, true)
}

fn check_attachable(scope: &StatementScope<'_>, parent: &Relation, table: &Relation) -> PgResult<()> {
    let wrong = |message: String| Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    if !matches!(table.kind, RelKind::Table | RelKind::PartitionedTable | RelKind::ForeignTable) {
        let message =
            format!("ALTER action ATTACH PARTITION cannot be performed on relation \"{}\"", table.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(table.kind.unsupported_detail()));
    }
    if table.class.relispartition {
        return wrong(format!("\"{}\" is already a partition", table.name));
    }
    if table.class.reloftype != 0 {
        return wrong("cannot attach a typed table as partition".into());
    }
    if !table.parents.is_empty() {
        return wrong("cannot attach inheritance child as partition".into());
    }
    if table.kind == RelKind::Table && !scope.catalog().direct_children(table.oid)?.is_empty() {
        return wrong("cannot attach inheritance parent as partition".into());
    }
    if scope.catalog().all_inheritors(table.oid)?.iter().any(|(oid, _)| *oid == parent.oid) {
        return Err(PgError::new(code::DUPLICATE_TABLE, "circular inheritance not allowed")
            .detail(format!("\"{}\" is already a child of \"{}\".", parent.name, table.name)));
    }
    match (parent.persistence.is_temporary(), table.persistence.is_temporary()) {
        (true, false) => {
            return wrong(format!(
                "cannot attach a permanent relation as partition of temporary relation \"{}\"",
                parent.name
            ));
        }
        (false, true) => {
            return wrong(format!(
                "cannot attach a temporary relation as partition of permanent relation \"{}\"",
                parent.name
            ));
        }
        _ => {}
    }
    if shares_identities_with_partitions(parent)
        && let Some(column) = table.desc.attrs.iter().find(|column| column.identity != 0)
    {
        let message = format!(
            "table \"{}\" being attached contains an identity column \"{}\"",
            table.name, column.name
        );
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail("The new partition may not contain an identity column."));
    }
    let mut columns = table.desc.attrs.iter().filter(|column| !column.dropped);
    match columns.find(|column| parent.desc.position(&column.name).is_none()) {
        Some(extra) => {
            let message = format!(
                "table \"{}\" contains column \"{}\" not found in parent \"{}\"",
                table.name, extra.name, parent.name
            );
            Err(PgError::new(code::DATATYPE_MISMATCH, message)
                .detail("The new partition may contain only the columns present in parent."))
        }
        None => Ok(()),
    }
}

/// Marks the columns and constraints that a partition shares with its parent as purely inherited.
fn mark_as_inherited(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let relation = scope.relation(table)?;
    for row in relation.attributes.iter().filter(|row| !row.attisdropped && row.attinhcount > 0) {
        ddl.change_column(table, row.attnum, |row| row.attislocal = false)?;
    }
    for row in relation.inheritable_constraints().filter(|row| row.coninhcount > 0) {
        ddl.change_constraint(row.oid, |row| row.conislocal = false)?;
    }
    Ok(())
}

/// Implements DETACH PARTITION, which makes a partition a standalone table.
pub(crate) fn detach_partition(tx: Transaction<'_>, parent: &Relation, name: &ObjectName) -> PgResult<()> {
    // Lock the default partition, because its bound widens.
    if let Some(row) = parent.partition_key_row.as_ref().filter(|row| row.partdefid != 0) {
        tx.lock_relation(&StatementScope::current(tx)?, row.partdefid, LockMode::AccessExclusive)?;
    }
    let table = lock_existing_relation(tx, name, LockMode::AccessExclusive)?;
    super::concurrent_detach::check_no_pending_detach(tx, &table)?;
    detach_locked_partition(tx, parent, &table)
}

pub(crate) fn check_is_partition(parent: &Relation, table: &Relation) -> PgResult<()> {
    if !table.class.relispartition || !table.parents.contains(&parent.oid) {
        let message =
            format!("relation \"{}\" is not a partition of relation \"{}\"", table.name, parent.name);
        return Err(PgError::new(code::UNDEFINED_TABLE, message));
    }
    Ok(())
}

/// Detaches a partition that is already locked.
pub(crate) fn detach_locked_partition(
    tx: Transaction<'_>,
    parent: &Relation,
    table: &Relation,
) -> PgResult<()> {
    check_is_partition(parent, table)?;
    crate::ddl::tables::inheritance::lock_descendants(tx, table.oid, LockMode::AccessExclusive)?;
    drop_cloned_triggers(tx, table)?;
    detach_referencing_keys(tx, table)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let is_default = parent.partition_key_row.as_ref().is_some_and(|row| row.partdefid == table.oid);
    if is_default {
        set_default_partition(&ddl, parent.oid, 0)?;
    }
    ddl.remove_inheritance(table.oid, parent.oid)?;
    ddl.delete_dependency(ObjectAddress::relation(table.oid), ObjectAddress::relation(parent.oid))?;
    ddl.change_relation(table.oid, |row| {
        row.relispartition = false;
        row.relpartbound = None;
    })?;
    for row in table.attributes.iter().filter(|row| !row.attisdropped && row.attinhcount > 0) {
        ddl.change_column(table.oid, row.attnum, |row| (row.attislocal, row.attinhcount) = (true, 0))?;
    }
    for row in table.inheritable_constraints().filter(|row| row.coninhcount > 0) {
        ddl.change_constraint(row.oid, |row| (row.conislocal, row.coninhcount) = (true, 0))?;
    }
    table.indexes.iter().try_for_each(|index| detach_index(&ddl, *index))?;
    sync_identities_with_parents(tx, table.oid)?;
    detach_foreign_keys(tx, table)
}

/// Makes an index of a detached partition, and its constraint, independent of the parent's index.
fn detach_index(ddl: &Ddl<'_>, index: Oid) -> PgResult<()> {
    let kinds = [DependencyKind::PartitionPrimary, DependencyKind::PartitionSecondary];
    for row in ddl.find_parents(index)? {
        ddl.remove_inheritance(index, row.inhparent)?;
        ddl.change_relation(index, |row| row.relispartition = false)?;
        let constraint = ddl.constraint_of_index(index)?;
        for kind in kinds {
            ddl.delete_dependencies(ObjectAddress::relation(index), Some(kind), None)?;
            if let Some(constraint) = constraint {
                let address = ObjectAddress::new(class::CONSTRAINT, constraint);
                ddl.delete_dependencies(address, Some(kind), None)?;
            }
        }
        if let Some(constraint) = constraint {
            ddl.change_constraint(constraint, |row| {
                (row.conparentid, row.conislocal, row.coninhcount) = (0, true, 0);
            })?;
        }
    }
    Ok(())
}
