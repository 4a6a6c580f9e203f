//! `ALTER TABLE ... INHERIT` and `NO INHERIT` (PostgreSQL's `ATExecAddInherit` and `ATExecDropInherit`), and locking of
//! the descendants that a change to a table affects.

use super::merge_parents::{check_parent, duplicate_parent_error};
use super::truncate::check_not_in_use;
use crate::ddl::objects::lookup::lock_existing_relation;
use redoubt_catalog::ddl::{Ddl, ObjectAddress};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::ObjectName;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::normalized_sql_for_comparison;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;
use std::sync::Arc;

/// Locks a table's descendants exclusively, and returns the table and its descendants, each with its number of parents
/// in that set. With `only`, returns just the table.
pub(crate) fn lock_inheritance_tree(
    tx: Transaction<'_>,
    table: Oid,
    only: bool,
) -> PgResult<Vec<(Oid, i32)>> {
    lock_inheritance_tree_in_mode(tx, table, only, LockMode::AccessExclusive)
}

/// Locks a table's descendants in the given mode, and returns the table and its descendants. See
/// [`lock_inheritance_tree`].
pub(crate) fn lock_inheritance_tree_in_mode(
    tx: Transaction<'_>,
    table: Oid,
    only: bool,
    mode: LockMode,
) -> PgResult<Vec<(Oid, i32)>> {
    if only {
        return Ok(vec![(table, 0)]);
    }
    let tree = lock_descendants(tx, table, mode)?;
    let scope = StatementScope::current(tx)?;
    for (oid, _) in &tree[1..] {
        check_may_alter_child(&scope, &*scope.relation(*oid)?)?;
    }
    Ok(tree)
}

/// Checks that ALTER TABLE may recurse to a descendant (PostgreSQL's `CheckAlterTableIsSafe`).
fn check_may_alter_child(scope: &StatementScope<'_>, child: &Relation) -> PgResult<()> {
    scope.check_may_act_on_temp(child, "alter")?;
    check_not_in_use(scope.tx, child, "ALTER TABLE")
}

/// Locks all descendants of an already locked table. Returns the tree as it is once the locks are held, because tables
/// may be attached or detached further down during a wait.
pub(crate) fn lock_descendants(tx: Transaction<'_>, table: Oid, mode: LockMode) -> PgResult<Vec<(Oid, i32)>> {
    lock_and_list_descendants(tx, mode, |scope| scope.catalog().all_inheritors(table))
}

/// Locks the descendants in the inheritance tree that `list` returns, and returns the list recomputed once the locks
/// are held. `list` must return the root first.
pub(crate) fn lock_and_list_descendants(
    tx: Transaction<'_>,
    mode: LockMode,
    list: impl Fn(&StatementScope<'_>) -> PgResult<Vec<(Oid, i32)>>,
) -> PgResult<Vec<(Oid, i32)>> {
    let scope = StatementScope::current(tx)?;
    scope.lock_relations_until_list_stable(mode, || {
        Ok(list(&scope)?[1..].iter().map(|(oid, _)| *oid).collect())
    })?;
    list(&scope)
}

/// Locks a table's direct children exclusively and returns them.
pub(crate) fn lock_children(tx: Transaction<'_>, table: Oid) -> PgResult<Vec<Arc<Relation>>> {
    lock_children_in_mode(tx, table, LockMode::AccessExclusive)
}

/// Locks a table's direct children in the given mode and returns them.
pub(crate) fn lock_children_in_mode(
    tx: Transaction<'_>,
    table: Oid,
    mode: LockMode,
) -> PgResult<Vec<Arc<Relation>>> {
    let scope = StatementScope::current(tx)?;
    if !scope.relation(table)?.class.relhassubclass {
        return Ok(Vec::new());
    }
    let mut children = Vec::new();
    let list = || Ok(scope.catalog().direct_children(table)?.iter().map(|row| row.inhrelid).collect());
    for oid in scope.lock_relations_until_list_stable(mode, list)? {
        let child = scope.relation(oid)?;
        check_may_alter_child(&scope, &child)?;
        children.push(child);
    }
    Ok(children)
}

/// Implements INHERIT.
pub(crate) fn add_parent(tx: Transaction<'_>, child: &Relation, name: &ObjectName) -> PgResult<()> {
    check_may_change_parents(child)?;
    let parent = lock_existing_relation(tx, name, LockMode::ShareUpdateExclusive)?;
    let scope = StatementScope::current(tx)?;
    if parent.class.relispartition && parent.kind != RelKind::PartitionedTable {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, "cannot inherit from a partition"));
    }
    check_parent(&scope, &parent, child.persistence)?;
    if scope.catalog().all_inheritors(child.oid)?.iter().any(|(oid, _)| *oid == parent.oid) {
        return Err(PgError::new(code::DUPLICATE_TABLE, "circular inheritance not allowed")
            .detail(format!("\"{}\" is already a child of \"{}\".", parent.name, child.name)));
    }
    let child = scope.relation(child.oid)?;
    if child.parents.contains(&parent.oid) {
        return Err(duplicate_parent_error(&parent));
    }
    check_no_transition_row_triggers(&child, "an inheritance child", "in inheritance hierarchies")?;
    merge_columns_into_existing(&scope, &child, &parent)?;
    merge_constraints_into_existing(&scope, &child, &parent)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let last = ddl.find_parents(child.oid)?.iter().map(|row| row.inhseqno).max().unwrap_or(0);
    ddl.add_inheritance(child.oid, parent.oid, last + 1, false)
}

/// Checks that the child already has the parent's columns, and marks them as inherited.
pub(crate) fn merge_columns_into_existing(
    scope: &StatementScope<'_>,
    child: &Relation,
    parent: &Relation,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for row in parent.attributes.iter().filter(|row| !row.attisdropped) {
        let name = &row.attname;
        let own = child.attributes.iter().find(|own| !own.attisdropped && own.attname == *name);
        let mismatch = |message: String| Err(PgError::new(code::DATATYPE_MISMATCH, message));
        let Some(own) = own else {
            return mismatch(format!("child table is missing column \"{name}\""));
        };
        if (own.atttypid, own.atttypmod) != (row.atttypid, row.atttypmod) {
            let message = format!("child table \"{}\" has different type for column \"{name}\"", child.name);
            return mismatch(message);
        }
        if own.attcollation != row.attcollation {
            let message =
                format!("child table \"{}\" has different collation for column \"{name}\"", child.name);
            return Err(PgError::new(code::COLLATION_MISMATCH, message));
        }
        if parent.has_inheritable_not_null(row.attnum) && !own.attnotnull {
            let table = Behavior::NotNullMismatchNamesChild
                .select_if_enabled(format!(" \"{}\"", child.name), String::new());
            return mismatch(format!("column \"{name}\" in child table{table} must be marked NOT NULL"));
        }
        crate::ddl::columns::generated::check_existing_column_generation(row, own)?;
        if row.attgenerated != '\0'
            && !Behavior::ChildGenerationExpressions.is_enabled()
            && let (Some(ours), Some(theirs)) =
                (child.column_default(own.attnum), parent.column_default(row.attnum))
            && normalized_sql_for_comparison(scope, &ours.expression, child)?
                != normalized_sql_for_comparison(scope, &theirs.expression, parent)?
        {
            return mismatch(format!(
                "column \"{name}\" in child table has a conflicting generation expression"
            ));
        }
        ddl.change_column(child.oid, own.attnum, |own| own.attinhcount += 1)?;
    }
    Ok(())
}

/// Checks that the child already has the parent's CHECK and NOT NULL constraints, and marks them as inherited.
pub(crate) fn merge_constraints_into_existing(
    scope: &StatementScope<'_>,
    child: &Relation,
    parent: &Relation,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for row in parent.inheritable_constraints() {
        let name = &row.conname;
        let Some(own) = child.find_inherited_constraint(parent, row) else {
            let message = format!("child table is missing constraint \"{name}\"");
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        };
        let (name, mut conflict) = (&own.conname, None);
        if row.contype == 'c'
            && normalized_sql_for_comparison(scope, own.conbin.as_deref().unwrap_or_default(), child)?
                != normalized_sql_for_comparison(scope, row.conbin.as_deref().unwrap_or_default(), parent)?
        {
            let message = format!(
                "child table \"{}\" has different definition for check constraint \"{name}\"",
                child.name
            );
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
        if own.connoinherit {
            conflict = Some("non-inherited");
        } else if row.conenforced && !own.conenforced {
            conflict = Some("NOT ENFORCED");
        } else if row.convalidated && !own.convalidated {
            conflict = Some("NOT VALID");
        }
        if let Some(kind) = conflict {
            let message = format!(
                "constraint \"{name}\" conflicts with {kind} constraint on child table \"{}\"",
                child.name
            );
            return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
        }
        ddl.change_constraint(own.oid, |own| own.coninhcount += 1)?;
    }
    Ok(())
}

/// Implements NO INHERIT. Columns and constraints inherited only from this parent become local to the child.
pub(crate) fn remove_parent(tx: Transaction<'_>, child: &Relation, name: &ObjectName) -> PgResult<()> {
    check_may_change_parents(child)?;
    let parent = lock_existing_relation(tx, name, LockMode::AccessShare)?;
    let scope = StatementScope::current(tx)?;
    let child = scope.relation(child.oid)?;
    if !child.parents.contains(&parent.oid) {
        let message = format!("relation \"{}\" is not a parent of relation \"{}\"", parent.name, child.name);
        return Err(PgError::new(code::UNDEFINED_TABLE, message));
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.remove_inheritance(child.oid, parent.oid)?;
    for row in child.attributes.iter().filter(|row| !row.attisdropped && row.attinhcount > 0) {
        if parent.desc.position(&row.attname).is_some() {
            ddl.change_column(child.oid, row.attnum, |row| {
                row.attinhcount -= 1;
                row.attislocal |= row.attinhcount == 0;
            })?;
        }
    }
    for other in parent.inheritable_constraints() {
        if let Some(row) = child.find_inherited_constraint(&parent, other).filter(|row| row.coninhcount > 0) {
            ddl.change_constraint(row.oid, |row| {
                row.coninhcount -= 1;
                row.conislocal |= row.coninhcount == 0;
            })?;
        }
    }
    ddl.delete_dependency(ObjectAddress::relation(child.oid), ObjectAddress::relation(parent.oid))
}

fn check_may_change_parents(child: &Relation) -> PgResult<()> {
    let what = match () {
        () if child.class.reloftype != 0 => "typed table",
        () if child.class.relispartition => "a partition",
        () if child.kind == RelKind::PartitionedTable => "partitioned table",
        () => return Ok(()),
    };
    Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("cannot change inheritance of {what}")))
}

/// Rejects a child table that has row triggers with transition tables, because a statement on the parent does not
/// collect transition rows for the child.
pub(crate) fn check_no_transition_row_triggers(child: &Relation, role: &str, place: &str) -> PgResult<()> {
    let mut of_rows = child.triggers.iter().filter(|trigger| trigger.is_row_level());
    let found = of_rows.find(|trigger| trigger.tgoldtable.is_some() || trigger.tgnewtable.is_some());
    let Some(trigger) = found else {
        return Ok(());
    };
    let message =
        format!("trigger \"{}\" prevents table \"{}\" from becoming {role}", trigger.tgname, child.name);
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
        .detail(format!("ROW triggers with transition tables are not supported {place}.")))
}
