//! Foreign keys on partitioned tables. Each partition has its own constraint, which is a child of the partitioned
//! table's constraint (PostgreSQL's `addFkRecurseReferencing`, `CloneFkReferencing` and
//! `tryAttachPartitionForeignKey`).
//!
//! Rows are checked by their partition's constraint. The action triggers that fire when a referenced row is removed
//! belong only to the partitioned table's constraint.

use super::referenced_partition::{
    add_referenced_partitions, drop_child_constraint, inherit_referencing_keys,
};
use crate::ddl::constraints::alter_constraint::validate_foreign_key;
use crate::ddl::constraints::foreign_key::check_references;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::{lock_children_in_mode, lock_descendants};
use redoubt_catalog::ddl::{Ddl, DependencyKind, NewConstraint, NewForeignKey, ObjectAddress, class};
use redoubt_catalog::rows::{PgConstraint, PgTrigger};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Creates a partition's child constraints: one for each foreign key of its parent table, and one for each foreign key
/// that references its parent table. If `check` is set, the partition's rows are verified.
pub(crate) fn inherit_foreign_keys(
    tx: Transaction<'_>,
    partition: Oid,
    parent: Oid,
    check: bool,
) -> PgResult<()> {
    let parent = load_relation(tx, parent)?;
    if let Some(key) = parent.foreign_keys().find(|key| key.confrelid == partition) {
        let message = format!(
            "cannot attach table \"{}\" as a partition because it is referenced by foreign key \"{}\"",
            load_relation(tx, partition)?.name,
            key.conname
        );
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let tree = StatementScope::current(tx)?.catalog().all_inheritors(partition)?;
    if let Some(key) = parent.foreign_keys().find(|key| tree.iter().any(|(oid, _)| *oid == key.confrelid)) {
        return Err(crate::ddl::tables::truncate::in_use_error(
            "ALTER TABLE",
            &load_relation(tx, key.confrelid)?.name,
        ));
    }
    // Do this first, so that an existing key that gets attached to the parent's does not get a child constraint whose
    // name would then go unused.
    parent.foreign_keys().try_for_each(|key| inherit_foreign_key(tx, partition, &parent, key, check))?;
    inherit_referencing_keys(tx, partition, &parent)
}

/// Adds a table's new foreign key to all its partitions.
pub(crate) fn propagate_foreign_key(
    tx: Transaction<'_>,
    table: Oid,
    constraint: Oid,
    check: bool,
) -> PgResult<()> {
    let table = load_relation(tx, table)?;
    if table.kind != RelKind::PartitionedTable {
        return Ok(());
    }
    let key = table.foreign_keys().find(|key| key.oid == constraint);
    let key = key.ok_or_else(|| PgError::internal("a table lacks the foreign key that it has got"))?;
    for partition in lock_children_in_mode(tx, table.oid, LockMode::ShareRowExclusive)? {
        inherit_foreign_key(tx, partition.oid, &table, key, check)?;
    }
    Ok(())
}

/// Clones one foreign key to a partition and its subpartitions. An equivalent existing key is attached instead.
fn inherit_foreign_key(
    tx: Transaction<'_>,
    partition: Oid,
    parent: &Relation,
    key: &PgConstraint,
    check: bool,
) -> PgResult<()> {
    let table = load_relation(tx, partition)?;
    // The referenced rows must not change until the partition's constraint is visible to all transactions.
    tx.lock_relation(&StatementScope::current(tx)?, key.confrelid, LockMode::ShareRowExclusive)?;
    let scope = StatementScope::current(tx)?;
    if scope.relation(key.confrelid)?.kind == RelKind::PartitionedTable {
        lock_descendants(tx, key.confrelid, LockMode::ShareRowExclusive)?;
    }
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let columns = map_attnums(&table, parent, key.conkey.as_deref())?;
    let similar = || table.foreign_keys().filter(|own| has_same_columns(own, key, &columns));
    if let Some(own) = similar().find(|own| own.conparentid == 0 && own.conenforced != key.conenforced) {
        let message = format!(
            "constraint \"{}\" enforceability conflicts with constraint \"{}\" on relation \"{}\"",
            key.conname, own.conname, table.name
        );
        return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
    }
    if let Some(own) = similar().find(|own| is_foreign_key_attachable(own, key)) {
        ddl.drop_foreign_key_triggers(own.oid, PgTrigger::is_foreign_key_action)?;
        for part in table.constraints.iter().filter(|part| part.conparentid == own.oid) {
            drop_child_constraint(&ddl, part.oid)?;
        }
        set_parent_constraint(&ddl, table.oid, own.oid, key.oid)?;
        return if key.convalidated && !own.convalidated { validate_foreign_key(tx, own) } else { Ok(()) };
    }
    let set_columns = match &key.confdelsetcols {
        Some(_) => Some(map_attnums(&table, parent, key.confdelsetcols.as_deref())?),
        None => None,
    };
    let foreign = NewForeignKey { set_columns, ..foreign_key_definition(key) };
    let made =
        ddl.create_constraint(&clone_foreign_key(&ddl, key, &key.conname, &table, columns, foreign)?)?;
    ddl.create_check_triggers(made)?;
    set_parent_constraint(&ddl, table.oid, made, key.oid)?;
    drop(scope);
    if table.kind == RelKind::PartitionedTable {
        return propagate_foreign_key(tx, table.oid, made, check);
    }
    if check && key.convalidated { check_references(tx, made) } else { Ok(()) }
}

/// Makes the inherited foreign keys of a detached partition independent.
pub(crate) fn detach_foreign_keys(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for key in table.foreign_keys().filter(|key| key.conparentid != 0) {
        // Lock the referenced table, because it gets new triggers that a running statement would not fire.
        tx.lock_relation(&scope, key.confrelid, LockMode::ShareRowExclusive)?;
        let address = ObjectAddress::new(class::CONSTRAINT, key.oid);
        for kind in [DependencyKind::PartitionPrimary, DependencyKind::PartitionSecondary] {
            ddl.delete_dependencies(address, Some(kind), None)?;
        }
        ddl.change_constraint(key.oid, |row| {
            (row.conparentid, row.conislocal, row.coninhcount) = (0, true, 0);
        })?;
        ddl.link_triggers_to_parent(key.oid, 0)?;
        ddl.create_action_triggers(key.oid)?;
        add_referenced_partitions(tx, key.oid)?;
    }
    Ok(())
}

/// Returns a foreign key's referenced table and columns, actions and operators.
pub(crate) fn foreign_key_definition(key: &PgConstraint) -> NewForeignKey {
    NewForeignKey {
        table: key.confrelid,
        columns: key.confkey.clone().unwrap_or_default(),
        on_update: key.confupdtype,
        on_delete: key.confdeltype,
        match_type: key.confmatchtype,
        set_columns: key.confdelsetcols.clone(),
        pk_fk_operators: key.conpfeqop.clone().unwrap_or_default(),
        pk_pk_operators: key.conppeqop.clone().unwrap_or_default(),
        fk_fk_operators: key.conffeqop.clone().unwrap_or_default(),
    }
}

/// Builds a copy of `key` on these columns of a table. It is named `name` unless that is already taken there.
pub(crate) fn clone_foreign_key(
    ddl: &Ddl<'_>,
    key: &PgConstraint,
    name: &str,
    table: &Relation,
    columns: Vec<i16>,
    foreign: NewForeignKey,
) -> PgResult<NewConstraint> {
    let is_taken = ddl.find_constraint(table.oid, 0, name)?.is_some();
    let mut name = name.to_string();
    if is_taken && Behavior::ExtendedPartitioning.is_enabled() {
        name = ddl.catalog_view().choose_constraint_name(&name, None, "", table.namespace, &[])?;
    } else if is_taken {
        let names: Vec<&str> =
            columns.iter().map(|attnum| &*table.desc.attrs[*attnum as usize - 1].name).collect();
        let addition = names.join("_");
        name = ddl.catalog_view().choose_constraint_name(
            &table.name,
            Some(&addition),
            "fkey",
            table.namespace,
            &[],
        )?;
    }
    Ok(NewConstraint {
        index: key.conindid,
        columns,
        deferrable: key.condeferrable,
        initially_deferred: key.condeferred,
        validated: key.convalidated,
        enforced: key.conenforced,
        has_period: key.conperiod,
        no_inherit: false,
        foreign_key: Some(foreign),
        ..NewConstraint::new('f', table.namespace, table.oid, name)
    })
}

/// Maps a parent's attribute numbers to those of the same columns in a partition.
pub(crate) fn map_attnums(
    table: &Relation,
    parent: &Relation,
    columns: Option<&[i16]>,
) -> PgResult<Vec<i16>> {
    let column = |attno: &i16| {
        let at = table.desc.position(&parent.desc.attrs[*attno as usize - 1].name);
        at.map(|at| at as i16 + 1).ok_or_else(|| PgError::internal("a partition lacks a column"))
    };
    columns.unwrap_or_default().iter().map(column).collect()
}

/// Whether a partition's foreign key `own` is on `columns`, and references the same table and columns as the parent
/// table's foreign key `key`.
fn has_same_columns(own: &PgConstraint, key: &PgConstraint, columns: &[i16]) -> bool {
    own.conkey.as_deref() == Some(columns)
        && (own.confrelid, &own.confkey, &own.conpfeqop) == (key.confrelid, &key.confkey, &key.conpfeqop)
}

/// Whether a partition's foreign key `own` can become a child of the parent table's foreign key `key`. The two must
/// already be known to have the same columns.
fn is_foreign_key_attachable(own: &PgConstraint, key: &PgConstraint) -> bool {
    own.conparentid == 0
        && (own.convalidated || Behavior::ExtendedPartitioning.is_enabled())
        && (own.confupdtype, own.confdeltype, own.confmatchtype)
            == (key.confupdtype, key.confdeltype, key.confmatchtype)
        && (own.condeferrable, own.condeferred) == (key.condeferrable, key.condeferred)
}

/// Makes a partition's foreign key a child of the partitioned table's foreign key.
fn set_parent_constraint(ddl: &Ddl<'_>, table: Oid, own: Oid, parent: Oid) -> PgResult<()> {
    ddl.change_constraint(own, |row| {
        (row.conparentid, row.conislocal, row.coninhcount) = (parent, false, 1);
    })?;
    let address = ObjectAddress::new(class::CONSTRAINT, own);
    ddl.record_dependency(
        address,
        ObjectAddress::new(class::CONSTRAINT, parent),
        DependencyKind::PartitionPrimary,
    )?;
    ddl.record_dependency(address, ObjectAddress::relation(table), DependencyKind::PartitionSecondary)?;
    ddl.link_triggers_to_parent(own, parent)
}
