//! ALTER ... SET SCHEMA and ALTER ... OWNER TO (PostgreSQL's `AlterTableNamespace` and `ATExecChangeOwner`).

use super::rename::lock_relation_for_alter;
use crate::ddl::databases::schema::check_may_create_in_database;
use crate::ddl::roles::owner::check_object_owner;
use crate::ddl::roles::role::role_oid;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ObjectRef, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::Behavior;

/// Implements `ALTER ... SET SCHEMA`.
pub fn set_schema(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    if_exists: bool,
    new_schema: &str,
) -> PgResult<()> {
    use ObjectType as O;
    tx.ensure_transaction()?;
    if matches!(
        object,
        O::Collation
            | O::Operator
            | O::OperatorClass
            | O::OperatorFamily
            | O::Statistics
            | O::Conversion
            | O::TextSearchParser
            | O::TextSearchTemplate
            | O::TextSearchConfiguration
            | O::TextSearchDictionary
    ) {
        return crate::ddl::text_search::set_schema(tx, object, target, new_schema);
    }
    if !matches!(object, O::Table | O::View | O::MaterializedView | O::Sequence | O::Index | O::ForeignTable)
    {
        return Err(PgError::unsupported(format!("ALTER {} SET SCHEMA", object.tag_name())));
    }
    let found = lock_relation_for_alter(tx, &target.name, object, LockMode::AccessExclusive, if_exists)?;
    let Some(relation) = found else { return Ok(()) };
    let scope = StatementScope::current(tx)?;
    if relation.kind.is_index() {
        let message = format!("cannot change schema of index \"{}\"", relation.name);
        return Err(
            PgError::new(code::WRONG_OBJECT_TYPE, message).hint("Change the schema of the table instead.")
        );
    }
    if let Some(table) = table_of_sequence(&scope, &relation)? {
        return Err(linked_sequence_error(
            "cannot move an owned sequence into another schema",
            &relation,
            &table,
        ));
    }
    let schema = scope.require_schema_by_name(new_schema)?;
    scope.check_may_create_in(schema)?;
    if scope.is_temporary_schema(schema)? || scope.is_temporary_schema(relation.namespace)? {
        let message = "cannot move objects into or out of temporary schemas";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if schema == relation.namespace {
        return Ok(());
    }
    move_relation(&scope, &relation, schema)
}

/// Moves a relation to another schema, along with its indexes, constraints and owned sequences.
pub(crate) fn move_relation(scope: &StatementScope<'_>, relation: &Relation, schema: Oid) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let sequences = lock_owned_sequences(scope, &ddl, relation)?;
    ddl.move_relation(relation.oid, schema)?;
    for oid in relation.indexes.iter().chain(&sequences) {
        scope.tx.lock_relation(scope, *oid, LockMode::AccessExclusive)?;
        ddl.move_relation(*oid, schema)?;
    }
    for constraint in &relation.constraints {
        ddl.change_constraint(constraint.oid, |row| row.connamespace = schema)?;
    }
    Ok(())
}

/// Implements `ALTER ... OWNER TO` for objects that ALTER TABLE's grammar does not cover.
pub fn alter_owner(
    tx: Transaction<'_>,
    object: ObjectType,
    target: &ObjectRef,
    new_owner: &RoleSpec,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    if matches!(
        object,
        ObjectType::Collation
            | ObjectType::Operator
            | ObjectType::OperatorClass
            | ObjectType::OperatorFamily
            | ObjectType::TextSearchConfiguration
            | ObjectType::TextSearchDictionary
    ) {
        return crate::ddl::text_search::set_owner(tx, object, target, new_owner);
    }
    if super::named_object::catalog_for_object_type(object).is_some() {
        return super::named_object::set_owner(tx, object, target, new_owner);
    }
    if object != ObjectType::Schema {
        return Err(PgError::unsupported(format!("ALTER {} OWNER TO", object.tag_name())));
    }
    let scope = StatementScope::current(tx)?;
    let oid = scope.require_schema_by_name(target.name.last_part().as_str())?;
    let owner = role_oid(&scope, new_owner)?;
    let current = scope.catalog().namespace_by_oid(oid)?.map(|row| row.nspowner);
    if current == Some(owner) {
        return Ok(());
    }
    check_object_owner(&scope, ObjectAddress::new(class::NAMESPACE, oid), false)?;
    check_can_set_role(&scope, owner)?;
    check_may_create_in_database(&scope)?;
    Ddl::new(scope.store(), &scope.search_path).change_schema_owner(oid, owner)
}

/// Implements OWNER TO for a relation. It must already be locked and be owned by the current role.
pub(crate) fn alter_relation_owner(tx: Transaction<'_>, relation: Oid, new_owner: &RoleSpec) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(relation)?;
    let owner = role_oid(&scope, new_owner)?;
    if relation.kind.is_index() {
        if relation.owner != owner {
            let message = format!("cannot change owner of index \"{}\"", relation.name);
            let warning = PgError::report(Severity::Warning, code::WRONG_OBJECT_TYPE, message);
            let hint = "Change the ownership of the index's table, instead.";
            tx.notice(warning.hint(hint));
        }
        return Ok(());
    }
    if relation.owner == owner {
        return Ok(());
    }
    if let Some(table) = table_of_sequence(&scope, &relation)? {
        let message = format!("cannot change owner of sequence \"{}\"", relation.name);
        return Err(linked_sequence_error(&message, &relation, &table));
    }
    if !tx.session_info.is_superuser() {
        check_can_set_role(&scope, owner)?;
        // The new owner must have the CREATE privilege on the relation's schema.
        let schema = scope.catalog().namespace_by_oid(relation.namespace)?;
        let schema = schema.ok_or_else(|| PgError::internal("a relation's schema has gone"))?;
        if !scope.role_has_schema_privilege(owner, &schema, Privileges::CREATE)? {
            let message = format!("permission denied for schema {}", schema.nspname);
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
    }
    set_relation_owner(&scope, &relation, owner)
}

/// Sets the owner of a relation, its indexes and its columns' sequences.
pub(crate) fn set_relation_owner(
    scope: &StatementScope<'_>,
    relation: &Relation,
    owner: Oid,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    scope.lock_relations_until_list_stable(LockMode::AccessExclusive, || Ok(relation.indexes.to_vec()))?;
    ddl.change_relation_owner(relation.oid, owner)?;
    for sequence in lock_owned_sequences(scope, &ddl, relation)? {
        ddl.change_relation_owner(sequence, owner)?;
    }
    Ok(())
}

pub(crate) fn check_can_set_role(scope: &StatementScope<'_>, role: Oid) -> PgResult<()> {
    if scope.catalog().may_set_role(scope.session_info().user_oid(), role)? {
        return Ok(());
    }
    let name = scope.tx.role_name(scope, role)?;
    let message = format!(
        "must be {} \"{name}\"",
        Behavior::MembershipsByGrantor.select_if_enabled("able to SET ROLE", "member of role")
    );
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

/// Returns the table whose column owns a sequence, if any.
fn table_of_sequence(
    scope: &StatementScope<'_>,
    sequence: &Relation,
) -> PgResult<Option<std::sync::Arc<Relation>>> {
    if sequence.kind != RelKind::Sequence {
        return Ok(None);
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let rows = ddl.find_dependencies(ObjectAddress::relation(sequence.oid))?;
    let owned = rows.iter().find(|row| row.refclassid == class::RELATION && matches!(row.deptype, 'a' | 'i'));
    owned.map(|row| scope.relation(row.refobjid)).transpose()
}

fn linked_sequence_error(message: &str, sequence: &Relation, table: &Relation) -> PgError {
    let detail = format!("Sequence \"{}\" is linked to table \"{}\".", sequence.name, table.name);
    PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(detail)
}

/// Locks the sequences owned by a table's columns exclusively, and returns them.
pub(crate) fn lock_owned_sequences(
    scope: &StatementScope<'_>,
    ddl: &Ddl<'_>,
    table: &Relation,
) -> PgResult<Vec<Oid>> {
    scope.lock_relations_until_list_stable(LockMode::AccessExclusive, || owned_sequences(scope, ddl, table))
}

fn owned_sequences(scope: &StatementScope<'_>, ddl: &Ddl<'_>, table: &Relation) -> PgResult<Vec<Oid>> {
    let mut found = Vec::new();
    for row in ddl.find_dependents(ObjectAddress::relation(table.oid))? {
        let is_owned = row.classid == class::RELATION
            && row.objsubid == 0
            && row.refobjsubid != 0
            && matches!(row.deptype, 'a' | 'i');
        if is_owned
            && scope
                .catalog()
                .relation_by_oid(row.objid)?
                .is_some_and(|other| other.kind == RelKind::Sequence)
        {
            found.push(row.objid);
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}
