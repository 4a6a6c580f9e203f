//! Finds and locks the relations that a statement operates on.

use crate::ddl::roles::owner::check_object_owner;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::ObjectAddress;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::ObjectName;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use redoubt_version::{Behavior, is_built_in};
use std::sync::Arc;

/// Finds a relation by name and locks it. Returns `None` if it does not exist and `missing_ok` is set. The lookup is
/// repeated once the lock is held, because the relation may have been dropped in the meantime.
pub(crate) fn lock_relation_by_name(
    tx: Transaction<'_>,
    name: &ObjectName,
    mode: LockMode,
    missing_ok: bool,
) -> PgResult<Option<Arc<Relation>>> {
    let mut locked = 0;
    loop {
        let scope = StatementScope::current(tx)?;
        let found = match missing_ok {
            true => scope.find_relation(name)?,
            false => Some(scope.require_relation_by_name(name)?),
        };
        let Some(found) = found else { return Ok(None) };
        if found.oid == locked {
            return Ok(Some(found));
        }
        tx.lock_relation(&scope, found.oid, mode)?;
        locked = found.oid;
    }
}

/// Finds a relation by name and locks it. Fails if it does not exist.
pub(crate) fn lock_existing_relation(
    tx: Transaction<'_>,
    name: &ObjectName,
    mode: LockMode,
) -> PgResult<Arc<Relation>> {
    let found = lock_relation_by_name(tx, name, mode, false)?;
    found.ok_or_else(|| PgError::internal("a relation that must exist was not found"))
}

/// Locks an object other than a relation, and returns whether the lock was newly acquired. Such a lock does not refresh
/// the catalog view of an existing `StatementScope`, so the caller must create a new one.
pub(crate) fn lock_object(tx: Transaction<'_>, address: ObjectAddress, mode: LockMode) -> PgResult<bool> {
    let is_shared = redoubt_catalog::system_catalog(address.class).is_some_and(|catalog| catalog.shared);
    let database = if is_shared { 0 } else { tx.session_info.database };
    let tag = LockTag::Object { database, class: address.class, object: address.object, sub: 0 };
    Ok(tx.txn().lock(tag, mode, LockWait::Block)? == LockOutcome::Acquired)
}

/// Checks that the current role owns a relation and that it is not a system catalog.
pub(crate) fn check_owner(scope: &StatementScope<'_>, relation: &Relation) -> PgResult<()> {
    check_object_owner(scope, ObjectAddress::relation(relation.oid), false)?;
    check_not_system(relation)
}

/// Checks that the current role owns a child table that ALTER TABLE reaches through its parent.
pub(crate) fn check_child_owner(tx: Transaction<'_>, table: Oid) -> PgResult<()> {
    check_object_owner(&StatementScope::current(tx)?, ObjectAddress::relation(table), false)
}

/// Rejects changes to a system catalog or a TOAST table.
pub(crate) fn check_not_system(relation: &Relation) -> PgResult<()> {
    if !is_built_in(relation.oid) && !relation.class.is_toast() {
        return Ok(());
    }
    let message = format!("permission denied: \"{}\" is a system catalog", relation.name);
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

/// Checks that the current role owns a relation or has MAINTAIN on it. For an index, the check applies to its table.
pub(crate) fn check_may_maintain(scope: &StatementScope<'_>, relation: &Relation) -> PgResult<()> {
    let table = scope.catalog().index_by_oid(relation.oid)?.map_or(relation.oid, |index| index.table);
    if scope.catalog().may_maintain(scope.session_info().user_oid(), &scope.relation(table)?.class)? {
        return Ok(());
    }
    if Behavior::MaintainPrivilege.is_enabled() {
        let kind = redoubt_statement::object_names::relkind_name(relation.kind);
        return Err(crate::ddl::roles::role::permission_denied_error(format!(
            "permission denied for {kind} {}",
            relation.name
        )));
    }
    check_object_owner(scope, ObjectAddress::relation(relation.oid), false)
}
