//! Propagates ALTER TABLE's changes to CHECK and NOT NULL constraints to the tables that inherit them.

use super::add_constraint::add_constraint;
use super::check_constraint::{CheckSpec, add_check_constraints};
use crate::ddl::objects::drop::to_catalog_behavior;
use crate::ddl::objects::lookup::check_child_owner;
use crate::ddl::tables::alter_settings::validate_constraint;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::{lock_children, lock_descendants};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ConstraintAttributes, DropBehavior, Ident, TableConstraint, TableConstraintKind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::parse_expression_for_copy;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Implements ADD CONSTRAINT. A CHECK constraint is also added to the table's descendants.
pub(crate) fn add_constraint_recursively(
    tx: Transaction<'_>,
    table: Oid,
    constraint: &TableConstraint,
    only: bool,
) -> PgResult<()> {
    if let TableConstraintKind::ForeignKey { references, .. } = &constraint.kind
        && only
    {
        let relation = load_relation(tx, table)?;
        if relation.kind == RelKind::PartitionedTable {
            let name = references.table.parts.last().map_or("", |name| name.as_str());
            return Err(super::foreign_key::partitioned_foreign_key_error(
                &relation,
                "use ONLY for foreign key",
                name,
            ));
        }
    }
    let inherited = matches!(constraint.kind, TableConstraintKind::Check { .. })
        && !constraint.attributes.no_inherit
        && !lock_children(tx, table)?.is_empty();
    if !inherited {
        return add_constraint(tx, table, constraint, only);
    }
    if only {
        let message = "constraint must be added to child tables too";
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    let before = load_relation(tx, table)?;
    add_constraint(tx, table, constraint, only)?;
    let after = load_relation(tx, table)?;
    let is_new = |row: &PgConstraint| before.constraints.iter().all(|known| known.oid != row.oid);
    match after.check_constraints().find(|row| is_new(row)) {
        Some(row) => propagate_check_constraint(tx, row, true),
        // The constraint was merged with an inherited one, which the children already have.
        None => Ok(()),
    }
}

/// Adds a table's CHECK constraint to its descendants. If `check` is set, their rows are verified, unless the
/// constraint is NOT VALID.
pub(crate) fn propagate_check_constraint(
    tx: Transaction<'_>,
    row: &PgConstraint,
    check: bool,
) -> PgResult<()> {
    let text = row.conbin.as_deref().unwrap_or_default();
    let spec = CheckSpec {
        name: Some(row.conname.clone()),
        expr: parse_expression_for_copy(text, row.conrelid)?,
        no_inherit: false,
        attributes: ConstraintAttributes {
            not_valid: !row.convalidated,
            enforced: Some(row.conenforced),
            ..Default::default()
        },
        pos: 0,
        inherited_count: 1,
    };
    for child in lock_children(tx, row.conrelid)? {
        check_child_owner(tx, child.oid)?;
        let known = child.check_constraints().any(|own| own.conname == row.conname);
        add_check_constraints(tx, child.oid, std::slice::from_ref(&spec), check)?;
        let child = load_relation(tx, child.oid)?;
        // If the child already had the constraint, so do its descendants.
        if let Some(own) = child.check_constraints().find(|own| own.conname == row.conname).filter(|_| !known)
        {
            propagate_check_constraint(tx, own, check)?;
        }
    }
    Ok(())
}

/// Drops an existing constraint, along with the copies that descendants inherit only from it.
pub(crate) fn drop_constraint_in_tree(
    tx: Transaction<'_>,
    table: &Relation,
    constraint: &PgConstraint,
    behavior: DropBehavior,
    only: bool,
) -> PgResult<()> {
    if constraint.coninhcount > 0 {
        let name = &constraint.conname;
        let message = format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name);
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    for part in StatementScope::current(tx)?.catalog().descendant_constraints(constraint.oid)? {
        tx.check_no_pending_events(&*load_relation(tx, part.conrelid)?, "ALTER TABLE")?;
    }
    if constraint.contype == 'f' {
        tx.check_no_pending_events(&*load_relation(tx, constraint.confrelid)?, "ALTER TABLE")?;
    }
    if only && constraint.contype == 'c' {
        check_may_drop_with_only(tx, table)?;
    }
    let mut found = Vec::new();
    collect_constraints_to_drop(tx, constraint, only, &mut found)?;
    let scope = StatementScope::current(tx)?;
    // Drop the children's copies explicitly, because no dependency cascades to them.
    let dropped = crate::ddl::objects::drop::drop_objects_unless_in_use(&scope, |ddl| {
        ddl.drop_objects(&found, to_catalog_behavior(behavior))
    })?;
    dropped.notices.into_iter().for_each(|notice| tx.notice(notice));
    Ok(())
}

/// Checks that a CHECK or NOT NULL constraint may be dropped from this table with ONLY.
pub(crate) fn check_may_drop_with_only(tx: Transaction<'_>, table: &Relation) -> PgResult<()> {
    if table.kind != RelKind::PartitionedTable
        || Behavior::DropFromOnlyPartitioned.is_enabled()
        || StatementScope::current(tx)?.catalog().direct_children(table.oid)?.is_empty()
    {
        return Ok(());
    }
    let message = "cannot remove constraint from only the partitioned table when partitions exist";
    Err(PgError::new(code::INVALID_TABLE_DEFINITION, message).hint("Do not specify the ONLY keyword."))
}

fn collect_constraints_to_drop(
    tx: Transaction<'_>,
    constraint: &PgConstraint,
    only: bool,
    found: &mut Vec<ObjectAddress>,
) -> PgResult<()> {
    found.push(ObjectAddress::new(class::CONSTRAINT, constraint.oid));
    let table = load_relation(tx, constraint.conrelid)?;
    if let Some(column) = table.not_null_column(constraint) {
        super::not_null::clear_attnotnull(tx, &table, column)?;
    }
    if !constraint.is_inheritable() {
        return Ok(());
    }
    for child in lock_children(tx, constraint.conrelid)? {
        // Reload the child, which may have been changed through a sibling in the meantime.
        let child = load_relation(tx, child.oid)?;
        let own = child.find_inherited_constraint(&table, constraint).ok_or_else(|| {
            let message = format!(
                "constraint \"{}\" of relation \"{}\" does not exist",
                constraint.conname, child.name
            );
            PgError::new(code::UNDEFINED_OBJECT, message)
        })?;
        if !only && own.coninhcount == 1 && !own.conislocal {
            check_child_owner(tx, child.oid)?;
            collect_constraints_to_drop(tx, own, only, found)?;
            continue;
        }
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).change_constraint(own.oid, |row| {
            row.coninhcount -= 1;
            row.conislocal |= only && (row.coninhcount == 0 || !Behavior::NamedNotNull.is_enabled());
        })?;
    }
    Ok(())
}

/// Implements VALIDATE CONSTRAINT for a table and all tables that inherit the constraint.
pub(crate) fn validate_constraint_in_tree(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    only: bool,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let inherited =
        relation.inheritable_constraints().find(|row| row.conname == name.name && !row.convalidated);
    let Some(row) = inherited else { return validate_constraint(tx, table, name) };
    let tree = lock_descendants(tx, table, LockMode::ShareUpdateExclusive)?;
    if only && tree.len() > 1 {
        let message = "constraint must be validated on child tables too";
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    tree.iter().try_for_each(|(oid, _)| {
        let table = load_relation(tx, *oid)?;
        let name = table.find_inherited_constraint(&relation, row).unwrap_or(row).conname.clone();
        validate_constraint(tx, *oid, &Ident { name, pos: 0 })
    })
}

/// Implements RENAME CONSTRAINT for a table and all tables that inherit the constraint.
pub(crate) fn rename_check_in_tree(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    new_name: &str,
    only: bool,
) -> PgResult<()> {
    let refuse = |message: String| Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    let tree = lock_descendants(tx, table, LockMode::AccessExclusive)?;
    if only && tree.len() > 1 {
        return refuse(format!("inherited constraint \"{}\" must be renamed in child tables too", name.name));
    }
    for (oid, parents) in tree.iter().rev() {
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        let found = ddl.find_constraint(*oid, 0, name.as_str())?;
        let Some(row) = found else {
            let message = format!(
                "constraint \"{}\" for table \"{}\" does not exist",
                name.name,
                scope.relation(*oid)?.name
            );
            return Err(PgError::new(code::UNDEFINED_OBJECT, message));
        };
        if row.coninhcount > *parents {
            return refuse(format!("cannot rename inherited constraint \"{}\"", name.name));
        }
        ddl.rename_constraint(row.oid, new_name)?;
    }
    Ok(())
}
