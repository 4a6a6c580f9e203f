//! Row-level security policies, and enabling row-level security on a table.

use crate::ddl::objects::lookup::{check_not_system, check_owner, lock_existing_relation};
use crate::ddl::roles::role::role_oid;
use crate::ddl::views::view::analyze_definition;
use redoubt_analyze::{ParseExprKind, analyze_condition, policy_references};
use redoubt_catalog::ddl::{Ddl, DependencyKind, ObjectAddress, class};
use redoubt_catalog::index_oids::POLICY_OID;
use redoubt_catalog::rows::{PgClass, PgPolicy};
use redoubt_catalog::{RelKind, Relation, WriteStore};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CreatePolicy, ObjectName, ObjectRef, Policy, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{expression_table_info, expression_to_stored, read_expression};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The OID that represents PUBLIC in `pg_policy.polroles`.
const PUBLIC_ROLE_OID: Oid = 0;

/// Implements CREATE POLICY.
pub fn create_policy(tx: Transaction<'_>, create: &CreatePolicy) -> PgResult<()> {
    let policy = &create.policy;
    check_policy_clauses(policy, create.command, "WITH CHECK cannot be applied to SELECT or DELETE")?;
    let (scope, table) = lock_table(tx, &policy.target)?;
    let name = &policy.target.name.last_part().name;
    check_name_is_free(&table, name)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let mut row = PgPolicy {
        oid: ddl.allocate_oid()?,
        polname: name.clone(),
        polrelid: table.oid,
        polcmd: create.command,
        polpermissive: create.permissive,
        polroles: vec![PUBLIC_ROLE_OID],
        polqual: None,
        polwithcheck: None,
    };
    apply_clauses(&scope, &table, policy, &mut row)?;
    ddl.insert(&row)?;
    record_dependencies(&scope, &table, &row)
}

/// Implements ALTER POLICY for changes to roles or conditions.
pub fn alter_policy(tx: Transaction<'_>, policy: &Policy) -> PgResult<()> {
    let (scope, table) = lock_table(tx, &policy.target)?;
    let mut row = find_policy_by_name(&table, &policy.target)?.clone();
    check_policy_clauses(policy, row.polcmd, "only USING expression allowed for SELECT, DELETE")?;
    apply_clauses(&scope, &table, policy, &mut row)?;
    record_dependencies(&scope, &table, &row)?;
    Ddl::new(scope.store(), &scope.search_path).update_by_oid(POLICY_OID, row.oid, |old| *old = row)
}

/// Implements `ALTER POLICY ... RENAME TO`.
pub(crate) fn rename_policy(tx: Transaction<'_>, target: &ObjectRef, name: &str) -> PgResult<()> {
    let (scope, table) = lock_table(tx, target)?;
    check_name_is_free(&table, name)?;
    let oid = find_policy_by_name(&table, target)?.oid;
    Ddl::new(scope.store(), &scope.search_path)
        .update_by_oid::<PgPolicy>(POLICY_OID, oid, |row| row.polname = name.into())
}

/// Finds the policy that a statement identifies by its name and its table's name.
pub(crate) fn find_policy(scope: &StatementScope<'_>, target: &ObjectRef) -> PgResult<ObjectAddress> {
    let table = scope.require_relation_by_name(table_name(target)?)?;
    Ok(ObjectAddress::new(class::POLICY, find_policy_by_name(&table, target)?.oid))
}

/// Implements `ALTER TABLE ... ROW LEVEL SECURITY`.
pub(crate) fn set_row_security(
    tx: Transaction<'_>,
    table: Oid,
    set: impl FnOnce(&mut PgClass),
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).change_relation(table, set)
}

/// Removes a role from a policy, for DROP OWNED. Returns false if it is the policy's last role, in which case the
/// policy must be dropped.
pub(crate) fn remove_role(tx: Transaction<'_>, policy: ObjectAddress, role: Oid) -> PgResult<bool> {
    StatementScope::current(tx)?.store().lock_for_drop(policy)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let mut roles = ddl.find_by_oid::<PgPolicy>(POLICY_OID, policy.object)?.1.polroles;
    roles.retain(|named| *named != role);
    if roles.is_empty() {
        return Ok(false);
    }
    ddl.record_policy_roles(policy, &roles)?;
    ddl.update_by_oid::<PgPolicy>(POLICY_OID, policy.object, |row| row.polroles = roles)?;
    Ok(true)
}

pub(crate) fn table_name(target: &ObjectRef) -> PgResult<&ObjectName> {
    target.parent.as_ref().ok_or_else(|| PgError::internal("a policy is named with its table"))
}

fn lock_table<'a>(tx: Transaction<'a>, target: &ObjectRef) -> PgResult<(StatementScope<'a>, Arc<Relation>)> {
    tx.ensure_transaction()?;
    let table = lock_existing_relation(tx, table_name(target)?, LockMode::AccessExclusive)?;
    let scope = StatementScope::current(tx)?;
    check_owner(&scope, &table)?;
    check_not_system(&table)?;
    if !matches!(table.kind, RelKind::Table | RelKind::PartitionedTable) {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", table.name)));
    }
    Ok((scope, table))
}

fn find_policy_by_name<'t>(table: &'t Relation, target: &ObjectRef) -> PgResult<&'t PgPolicy> {
    let name = &target.name.last_part().name;
    table.policies.iter().map(Arc::as_ref).find(|row| row.polname == *name).ok_or_else(|| {
        let message = format!("policy \"{name}\" for table \"{}\" does not exist", table.name);
        PgError::new(code::UNDEFINED_OBJECT, message)
    })
}

fn check_name_is_free(table: &Relation, name: &str) -> PgResult<()> {
    if table.policies.iter().all(|row| *row.polname != *name) {
        return Ok(());
    }
    let message = format!("policy \"{name}\" for table \"{}\" already exists", table.name);
    Err(PgError::new(code::DUPLICATE_OBJECT, message))
}

/// Rejects WITH CHECK for SELECT and DELETE, which have no new rows, and USING for INSERT, which has no old rows.
fn check_policy_clauses(policy: &Policy, command: char, no_new_rows: &str) -> PgResult<()> {
    let message = match command {
        'r' | 'd' if policy.with_check.is_some() => no_new_rows,
        'a' if policy.using.is_some() => "only WITH CHECK expression allowed for INSERT",
        _ => return Ok(()),
    };
    Err(PgError::new(code::SYNTAX_ERROR, message))
}

/// Stores the statement's roles and conditions in `row`, leaving unspecified ones unchanged.
fn apply_clauses(
    scope: &StatementScope<'_>,
    table: &Relation,
    policy: &Policy,
    row: &mut PgPolicy,
) -> PgResult<()> {
    if policy.roles.iter().any(|role| matches!(role, RoleSpec::Public)) {
        if policy.roles.len() > 1 {
            let message = "ignoring specified roles other than PUBLIC";
            let warning = PgError::report(Severity::Warning, code::INVALID_PARAMETER_VALUE, message);
            scope.tx.notice(warning.hint("All roles are members of the PUBLIC role."));
        }
        row.polroles = vec![PUBLIC_ROLE_OID];
    } else if !policy.roles.is_empty() {
        row.polroles = policy.roles.iter().map(|role| role_oid(scope, role)).collect::<PgResult<_>>()?;
    }
    let shape = expression_table_info(table);
    for (raw, text) in [(&policy.using, &mut row.polqual), (&policy.with_check, &mut row.polwithcheck)] {
        let Some(raw) = raw else { continue };
        let (scope, condition) = analyze_definition(
            scope.tx,
            |context| {
                analyze_condition(raw, ParseExprKind::Policy, "POLICY", &shape, context)
                    .map_err(redoubt_analyze::without_position)
            },
            |condition| policy_references(condition, table.oid),
        )?;
        scope.check_expression_type_usage(raw, &condition)?;
        *text = Some(expression_to_stored(&scope, &condition)?);
    }
    Ok(())
}

fn record_dependencies(scope: &StatementScope<'_>, table: &Relation, row: &PgPolicy) -> PgResult<()> {
    // Take a new scope, because analyzing the conditions may have waited for locks.
    let scope = &StatementScope::current(scope.tx)?;
    let mut needs = Vec::new();
    for text in row.polqual.iter().chain(&row.polwithcheck) {
        needs.extend(policy_references(&read_expression(scope, text, table)?, table.oid));
    }
    let (ddl, address) =
        (Ddl::new(scope.store(), &scope.search_path), ObjectAddress::new(class::POLICY, row.oid));
    ddl.delete_dependencies(address, None, None)?;
    ddl.record_dependency(address, ObjectAddress::relation(table.oid), DependencyKind::Auto)?;
    ddl.record_dependencies(address, &needs, DependencyKind::Normal)?;
    ddl.record_policy_roles(address, &row.polroles)
}
