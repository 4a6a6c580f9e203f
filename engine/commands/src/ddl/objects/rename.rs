//! ALTER ... RENAME of relations, their columns and constraints, and of schemas (PostgreSQL's `RenameRelation`,
//! `renameatt`, `RenameConstraint`, `RenameSchema`).

use super::lookup::{check_owner, lock_relation_by_name};
use crate::ddl::columns::inherited_columns::rename_column_in_tree;
use crate::ddl::constraints::inherited_constraints::rename_check_in_tree;
use crate::ddl::databases::schema::check_may_create_in_database;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::roles::role::rename_role;
use crate::ddl::tables::trigger::rename_trigger;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class, system_column};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{ObjectName, ObjectType, Rename};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// Implements `ALTER ... RENAME`.
pub fn rename(tx: Transaction<'_>, rename: &Rename) -> PgResult<()> {
    use ObjectType as O;
    tx.ensure_transaction()?;
    match rename.object {
        O::Role => {
            let scope = StatementScope::current(tx)?;
            rename_role(&scope, rename.target.name.last_part().as_str(), rename.new_name.as_str())
        }
        O::Table | O::View | O::MaterializedView | O::Index | O::ForeignTable | O::Sequence => {
            rename_relation(tx, rename)
        }
        O::Column if rename.relation_kind != O::Type => rename_column(tx, rename),
        O::TableConstraint => rename_constraint(tx, rename),
        O::Policy => crate::ddl::tables::policy::rename_policy(tx, &rename.target, rename.new_name.as_str()),
        O::Trigger => rename_trigger(tx, &rename.target, rename.new_name.as_str()),
        O::Collation
        | O::OperatorClass
        | O::OperatorFamily
        | O::TextSearchConfiguration
        | O::TextSearchDictionary => {
            crate::ddl::text_search::rename(tx, rename.object, &rename.target, rename.new_name.as_str())
        }
        O::Schema => rename_schema(tx, rename.target.name.last_part().as_str(), rename.new_name.as_str()),
        O::Rule => crate::ddl::views::rule::rename_rule(tx, &rename.target, rename.new_name.as_str()),
        other if super::named_object::catalog_for_object_type(other).is_some() => {
            if other == O::Tablespace {
                crate::ddl::databases::tablespace::check_name(rename.new_name.as_str())?;
            }
            crate::ddl::text_search::rename(tx, other, &rename.target, rename.new_name.as_str())
        }
        other => Err(PgError::unsupported(format!("ALTER {} RENAME", other.tag_name()))),
    }
}

fn rename_relation(tx: Transaction<'_>, rename: &Rename) -> PgResult<()> {
    let name = &rename.target.name;
    let seen = StatementScope::current(tx)?.find_relation(name)?;
    if seen.as_ref().is_some_and(|seen| seen.class.is_toast() && !seen.is_built_in())
        && matches!(rename.object, ObjectType::Table | ObjectType::Index)
        && tx.settings.bool(Parameter::AllowSystemTableMods)
    {
        return rename_toast(tx, name, rename.new_name.as_str());
    }
    // Queries access an index by OID, so renaming one need not block them.
    let is_index = rename.object == ObjectType::Index && seen.is_none_or(|seen| seen.kind.is_index());
    let mode = if is_index { LockMode::ShareUpdateExclusive } else { LockMode::AccessExclusive };
    let Some(relation) = lock_relation_for_alter(tx, name, rename.object, mode, rename.if_exists)? else {
        return Ok(());
    };
    let scope = StatementScope::current(tx)?;
    if !relation.kind.is_index() {
        tx.lock_relation(&scope, relation.oid, LockMode::AccessExclusive)?;
    }
    scope.check_may_create_in(relation.namespace)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.rename_relation(relation.oid, rename.new_name.as_str())
}

fn rename_toast(tx: Transaction<'_>, name: &ObjectName, new_name: &str) -> PgResult<()> {
    crate::ddl::tables::toast::lock_owning_table(tx, name, LockMode::ShareUpdateExclusive)?;
    let scope = StatementScope::current(tx)?;
    let toast = scope.require_relation_by_name(name)?;
    check_object_owner(&scope, ObjectAddress::relation(toast.oid), false)?;
    scope.check_may_create_in(toast.namespace)?;
    Ddl::new(scope.store(), &scope.search_path).rename_relation(toast.oid, new_name)
}

fn rename_column(tx: Transaction<'_>, rename: &Rename) -> PgResult<()> {
    let old = rename.subname.as_ref().expect("a column has a name");
    let mode = LockMode::AccessExclusive;
    let found =
        lock_relation_for_alter(tx, &rename.target.name, rename.relation_kind, mode, rename.if_exists)?;
    let Some(relation) = found else { return Ok(()) };
    if !matches!(
        relation.kind,
        RelKind::Table
            | RelKind::View
            | RelKind::MatView
            | RelKind::CompositeType
            | RelKind::Index
            | RelKind::PartitionedIndex
            | RelKind::ForeignTable
            | RelKind::PartitionedTable
    ) {
        let message = format!("cannot rename columns of relation \"{}\"", relation.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(relation.kind.unsupported_detail()));
    }
    if relation.class.reloftype != 0 {
        return crate::ddl::tables::typed_table::reject_for_typed_table("rename column of");
    }
    if !relation.attributes.iter().any(|a| !a.attisdropped && *a.attname == *old.name) {
        if system_column(old.as_str()).is_some() && !matches!(relation.kind, RelKind::View | RelKind::Index) {
            let message = format!("cannot rename system column \"{}\"", old.name);
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let message = format!("column \"{}\" does not exist", old.name);
        return Err(PgError::new(code::UNDEFINED_COLUMN, message));
    }
    rename_column_in_tree(tx, relation.oid, old, rename.new_name.as_str(), rename.only)
}

fn rename_constraint(tx: Transaction<'_>, rename: &Rename) -> PgResult<()> {
    let old = rename.subname.as_ref().expect("a constraint has a name");
    let name = &rename.target.name;
    let found =
        lock_relation_for_alter(tx, name, ObjectType::Table, LockMode::AccessExclusive, rename.if_exists)?;
    let Some(relation) = found else { return Ok(()) };
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let Some(constraint) = ddl.find_constraint(relation.oid, 0, old.as_str())? else {
        let message = format!("constraint \"{}\" for table \"{}\" does not exist", old.name, relation.name);
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    };
    if constraint.is_inheritable() {
        drop(scope);
        return rename_check_in_tree(tx, relation.oid, old, rename.new_name.as_str(), rename.only);
    }
    ddl.rename_constraint(constraint.oid, rename.new_name.as_str())
}

fn rename_schema(tx: Transaction<'_>, name: &str, new_name: &str) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let oid = scope.require_schema_by_name(name)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    if scope.catalog().namespace_by_name(new_name)?.is_some() {
        let message = format!("schema \"{new_name}\" already exists");
        return Err(PgError::new(code::DUPLICATE_SCHEMA, message));
    }
    check_object_owner(&scope, ObjectAddress::new(class::NAMESPACE, oid), false)?;
    check_may_create_in_database(&scope)?;
    ddl.rename_schema(oid, new_name)
}

/// Finds and locks the relation named in an ALTER, and checks its kind and that the current role owns it. If it does
/// not exist and `missing_ok` is set, sends a notice and returns `None`.
///
/// # Errors
/// `42P01` if it does not exist, `42809` for the wrong kind, `42501` if the role does not own it.
pub(crate) fn lock_relation_for_alter(
    tx: Transaction<'_>,
    name: &ObjectName,
    object: ObjectType,
    mode: LockMode,
    missing_ok: bool,
) -> PgResult<Option<Arc<Relation>>> {
    // Check before locking, so that an unprivileged role cannot queue for the lock and block others.
    let scope = StatementScope::current(tx)?;
    if let Some(seen) = scope.find_relation(name)? {
        check_alterable(&scope, &seen, object)?;
    }
    drop(scope);
    let Some(relation) = lock_relation_by_name(tx, name, mode, missing_ok)? else {
        let message = format!("relation \"{}\" does not exist, skipping", name.last_part().name);
        tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
        return Ok(None);
    };
    let scope = StatementScope::current(tx)?;
    check_alterable(&scope, &relation, object)?;
    Ok(Some(relation))
}

fn check_alterable(scope: &StatementScope<'_>, relation: &Relation, object: ObjectType) -> PgResult<()> {
    check_owner(scope, relation)?;
    let wanted = match object {
        ObjectType::Sequence => Some(("a sequence", &[RelKind::Sequence] as &[RelKind])),
        ObjectType::Type => Some(("a composite type", &[RelKind::CompositeType] as &[RelKind])),
        ObjectType::View => Some(("a view", &[RelKind::View] as &[RelKind])),
        ObjectType::MaterializedView => Some(("a materialized view", &[RelKind::MatView] as &[RelKind])),
        ObjectType::ForeignTable => Some(("a foreign table", &[RelKind::ForeignTable] as &[RelKind])),
        _ => None,
    };
    let wrong = |message: String| PgError::new(code::WRONG_OBJECT_TYPE, message);
    if let Some((what, kinds)) = wanted
        && !kinds.contains(&relation.kind)
    {
        return Err(wrong(format!("\"{}\" is not {what}", relation.name)));
    }
    if relation.kind == RelKind::CompositeType && object != ObjectType::Type {
        let message = format!("\"{}\" is a composite type", relation.name);
        return Err(wrong(message).hint("Use ALTER TYPE instead."));
    }
    Ok(())
}
