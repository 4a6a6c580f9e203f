//! REASSIGN OWNED and DROP OWNED, which act on the objects that roles own in this database and on their privileges
//! (PostgreSQL's `shdepReassignOwned` and `shdepDropOwned`).

use super::role::role_oid;
use crate::ddl::databases::schema::check_may_create_in_database;
use crate::ddl::objects::drop::drop_and_report;
use crate::ddl::objects::move_object::{check_can_set_role, set_relation_owner};
use redoubt_catalog::acl::{Acl, AclItem};
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::index_oids;
use redoubt_catalog::rows::{PgDefaultAcl, PgShdepend};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{DropBehavior, RoleSpec};
use redoubt_statement::privileges::versioned_permission_error;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// The OID of `pg_default_acl_oid_index`.
const DEFAULT_ACL_OID_INDEX: Oid = 828;
/// The `pg_shdepend.deptype` for an object's owner.
const DEPTYPE_OWNER: char = 'o';
/// The `pg_shdepend.deptype` for a role that appears in an ACL.
const DEPTYPE_ACL: char = 'a';
/// The `pg_shdepend.deptype` for a role that a policy applies to.
const DEPTYPE_POLICY: char = 'r';

/// Implements REASSIGN OWNED.
pub fn reassign_owned(tx: Transaction<'_>, roles: &[RoleSpec], new_role: &RoleSpec) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let roles = resolve_and_lock_roles(&scope, roles, "reassign")?;
    let scope = StatementScope::current(tx)?;
    let new_owner = role_oid(&scope, new_role)?;
    if !scope.catalog().has_privileges_of(tx.session_info.user_oid(), new_owner)? {
        return Err(permission_denied_error("reassign", &tx.role_name(&scope, new_owner)?, "to"));
    }
    for role in roles.into_iter().filter(|role| *role != new_owner) {
        let owned = shared_dependents(&scope, role, DEPTYPE_OWNER)?;
        // Default privileges are not reassigned; only DROP OWNED removes them.
        for row in owned.iter().filter(|row| dependent_address(row).class != class::DEFAULT_ACL) {
            reassign_object(&scope, dependent_address(row), new_owner)?;
        }
    }
    Ok(())
}

/// Implements DROP OWNED: revokes the roles' privileges and drops the objects that they own.
pub fn drop_owned(tx: Transaction<'_>, roles: &[RoleSpec], behavior: DropBehavior) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let roles = resolve_and_lock_roles(&scope, roles, "drop")?;
    let scope = StatementScope::current(tx)?;
    let mut dropped = Vec::new();
    for role in roles {
        for policy in shared_dependents(&scope, role, DEPTYPE_POLICY)?.iter().map(dependent_address) {
            if !crate::ddl::tables::policy::remove_role(tx, policy, role)? {
                dropped.push(policy);
            }
        }
        for row in shared_dependents(&scope, role, DEPTYPE_ACL)? {
            revoke_all(&scope, dependent_address(&row), role)?;
        }
        let owned = shared_dependents(&scope, role, DEPTYPE_OWNER)?;
        dropped.extend(
            owned
                .iter()
                .map(dependent_address)
                .filter(|object| !matches!(object.class, class::DATABASE | class::TABLESPACE)),
        );
    }
    drop_and_report(&scope, &dropped, behavior)
}

/// Resolves and locks the roles, and checks that the current role has their privileges. It may wait for other commands
/// on the same roles, so the catalog view in `scope` may be outdated afterwards.
fn resolve_and_lock_roles(scope: &StatementScope<'_>, roles: &[RoleSpec], verb: &str) -> PgResult<Vec<Oid>> {
    let mut found = Vec::with_capacity(roles.len());
    for role in roles {
        let oid = role_oid(scope, role)?;
        if !scope.catalog().has_privileges_of(scope.session_info().user_oid(), oid)? {
            return Err(permission_denied_error(verb, &scope.tx.role_name(scope, oid)?, "owned by"));
        }
        let address = ObjectAddress::new(class::ROLE, oid);
        if address.is_pinned() {
            let described = scope.catalog().describe_object(address, &scope.search_path)?;
            let (verb, objects) = match verb {
                "drop" => ("drop", "objects owned by"),
                _ => ("reassign ownership of", "objects owned by"),
            };
            let message = format!(
                "cannot {verb} {objects} {described} because they are required by the database system"
            );
            return Err(PgError::new(code::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        super::role_grants::lock_role(scope.tx, oid, redoubt_txn::LockMode::ShareUpdateExclusive)?;
        found.push(oid);
    }
    Ok(found)
}

/// Returns the dependencies of the given kind on a role, from objects in this database or shared objects.
fn shared_dependents(scope: &StatementScope<'_>, role: Oid, kind: char) -> PgResult<Vec<PgShdepend>> {
    let key = [Datum::Oid(class::ROLE), Datum::Oid(role)];
    let mut rows = scope.catalog().probe::<PgShdepend>(index_oids::SHDEPEND_REFERENCE, &key)?;
    rows.retain(|row| row.deptype == kind && (row.dbid == scope.session_info().database || row.dbid == 0));
    Ok(rows)
}

/// Changes an object's owner. As in PostgreSQL, relations and types skip the checks that OWNER TO performs.
fn reassign_object(scope: &StatementScope<'_>, object: ObjectAddress, owner: Oid) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    match object.class {
        class::RELATION => {
            // A column's sequence may already have been reassigned with its table.
            let Some(relation) =
                scope.try_open_relation(object.object, redoubt_txn::LockMode::AccessExclusive)?
            else {
                return Ok(());
            };
            if relation.owner == owner { Ok(()) } else { set_relation_owner(scope, &relation, owner) }
        }
        class::NAMESPACE => {
            check_can_set_role(scope, owner)?;
            check_may_create_in_database(scope)?;
            ddl.change_schema_owner(object.object, owner)
        }
        class::TYPE => ddl.change_type_owner(object.object, owner),
        class::DATABASE => {
            let named = |name| redoubt_sql::tree::Ident { name, pos: 0 };
            let database =
                scope.catalog().row_by_oid::<redoubt_catalog::rows::PgDatabase>(object.object)?.datname;
            crate::ddl::alter_database_owner(
                scope.tx,
                &named(database),
                &RoleSpec::Name(named(scope.tx.role_name(scope, owner)?)),
            )
        }
        // A user mapping refers to its role but is not owned by it.
        class::USER_MAPPING => Ok(()),
        _ => {
            check_can_set_role(scope, owner)?;
            if let Some((_, schema, _)) = super::owner::object_owner_info(scope, object)? {
                crate::ddl::data_types::type_definition::check_owner_may_create(scope, owner, schema)?;
            }
            crate::ddl::objects::named_object::transfer_ownership(scope, object, owner)
        }
    }
}

/// Removes a role from an object's ACL, both as grantee and as grantor.
fn revoke_all(scope: &StatementScope<'_>, object: ObjectAddress, role: Oid) -> PgResult<()> {
    let without = |acl: &Acl| -> Option<Acl> {
        let items: Vec<AclItem> =
            acl.0.iter().filter(|item| item.grantee != role && item.grantor != role).copied().collect();
        Some(Acl(items.into()))
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    match object.class {
        class::RELATION => {
            let relation = scope.relation(object.object)?;
            if object.sub_id == 0 {
                return ddl.set_relation_acl(relation.oid, relation.class.relacl.as_ref().and_then(without));
            }
            let system = scope.catalog().system_columns(relation.oid)?;
            let Some(column) =
                system.iter().chain(&relation.attributes).find(|row| i32::from(row.attnum) == object.sub_id)
            else {
                return Ok(());
            };
            let left = column.attacl.as_ref().and_then(without).filter(|acl| !acl.0.is_empty());
            ddl.set_column_acl(relation.oid, column.attnum, left)
        }
        class::NAMESPACE => {
            let row = scope.catalog().namespace_by_oid(object.object)?;
            ddl.set_schema_acl(object.object, row.and_then(|row| row.nspacl.as_ref().and_then(without)))
        }
        class::TYPE => {
            let row = scope.catalog().type_by_oid(object.object)?;
            ddl.set_type_acl(object.object, row.and_then(|row| row.row.typacl.as_ref().and_then(without)))
        }
        class::MEMBERSHIP => ddl.remove_role_grant(object.object),
        class::DEFAULT_ACL => {
            let (_, row) = ddl.find_by_oid::<PgDefaultAcl>(DEFAULT_ACL_OID_INDEX, object.object)?;
            let left = without(&row.defaclacl).filter(|acl| !acl.0.is_empty());
            ddl.set_default_acl(row.defaclrole, row.defaclnamespace, row.defaclobjtype, left)
        }
        _ => ddl.set_object_acl(object, scope.catalog().object_acl(object)?.as_ref().and_then(without)),
    }
}

fn dependent_address(row: &PgShdepend) -> ObjectAddress {
    ObjectAddress { class: row.classid, object: row.objid, sub_id: row.objsubid }
}

fn permission_denied_error(verb: &str, role: &str, relation: &str) -> PgError {
    let action = format!("{verb} objects");
    versioned_permission_error(
        format!("permission denied to {action}"),
        &action,
        &format!("privileges of role \"{role}\" may {action} {relation} it"),
    )
}
