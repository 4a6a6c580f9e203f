//! Role membership: GRANT and REVOKE of roles, and ALTER GROUP.

use super::role::{may_create_roles, permission_denied_error, role_oid, role_oid_by_name};
use super::role_grants::{self, RoleGrantOptions};
use redoubt_catalog::ddl::{Ddl, MEMBERSHIP_LABEL_PROVIDER, MembershipOption, ObjectAddress, class};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CommentTarget, DropBehavior, GrantRole, ObjectType, RoleSpec};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;

/// The OID of `pg_database_owner`, whose only member is implicitly the database's owner.
pub(crate) const PG_DATABASE_OWNER_OID: Oid = 6171;

/// Implements GRANT and REVOKE of roles.
pub fn grant_role(tx: Transaction<'_>, grant: &GrantRole) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let grantor = match &grant.granted_by {
        Some(role) => role_oid(&scope, role)?,
        None => tx.session_info.user_oid(),
    };
    let mut members = Vec::with_capacity(grant.grantees.len());
    for grantee in &grant.grantees {
        members.push(role_oid(&scope, grantee)?);
    }
    for role in &grant.roles {
        let role = role_oid_by_name(&scope, role.as_str())?;
        if Behavior::MembershipsByGrantor.is_enabled() {
            let terms = RoleGrantOptions {
                grantor: grant.granted_by.as_ref().map(|_| grantor),
                admin: grant.admin_option,
                inherit: grant.inherit_option,
                set: grant.set_option,
            };
            match grant.is_grant {
                true => role_grants::grant_membership(tx, role, &members, terms)?,
                false => role_grants::revoke_membership(tx, role, &members, terms, grant.behavior)?,
            }
            continue;
        }
        for member in &members {
            let scope = StatementScope::current(tx)?;
            change_membership(&scope, grant, role, *member, grantor)?;
            tx.txn().advance_command()?;
        }
    }
    tx.refresh_superuser_status()
}

/// Grants or revokes one membership, or changes the options that the statement names.
fn change_membership(
    scope: &StatementScope<'_>,
    grant: &GrantRole,
    role: Oid,
    member: Oid,
    grantor: Oid,
) -> PgResult<()> {
    check_may_administer(scope, role)?;
    let known = scope.catalog().direct_memberships(member)?.iter().find(|row| row.roleid == role).cloned();
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let mut changed = Vec::new();
    for (option, value) in
        [(MembershipOption::Inherit, grant.inherit_option), (MembershipOption::Set, grant.set_option)]
    {
        let value = value.or(ddl.labeled_option(role, member, option)?.filter(|_| grant.is_grant));
        if value.is_some() && value != scope.catalog().membership_option(role, member, option)? {
            changed.push((option, value));
        }
    }
    let names_option = grant.admin_option.or(grant.inherit_option).or(grant.set_option).is_some();
    if !grant.is_grant && (known.is_none() || !names_option) {
        return remove_member(scope, role, member, false, grant.behavior);
    }
    match (known.map(|row| row.admin_option), grant.admin_option) {
        (Some(true), Some(false)) => remove_member(scope, role, member, true, grant.behavior)?,
        (Some(old), new) if new.is_none_or(|new| new == old) && (!grant.is_grant || !changed.is_empty()) => {}
        (_, new) => add_member(scope, role, member, grantor, new == Some(true))?,
    }
    changed.into_iter().try_for_each(|(option, value)| ddl.set_membership_option(role, member, option, value))
}

/// Implements SECURITY LABEL. Other providers need loadable libraries, so there is only the one with which a dump
/// carries the options of memberships.
pub fn security_label(
    tx: Transaction<'_>,
    provider: Option<&str>,
    object: ObjectType,
    target: &CommentTarget,
    label: Option<&str>,
) -> PgResult<()> {
    let (Some(MEMBERSHIP_LABEL_PROVIDER), ObjectType::Role, CommentTarget::Object(role)) =
        (provider, object, target)
    else {
        let message = match provider {
            Some(MEMBERSHIP_LABEL_PROVIDER) => {
                return Err(PgError::unsupported("a security label on an object other than a role"));
            }
            Some(name) => format!("security label provider \"{name}\" is not loaded"),
            None => "no security label providers have been loaded".into(),
        };
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    };
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let member = role_oid_by_name(&scope, role.name.last_part().as_str())?;
    crate::ddl::objects::comment::check_may_comment(&scope, ObjectAddress::new(class::ROLE, member))?;
    Ddl::new(scope.store(), &scope.search_path).set_membership_label(member, label.unwrap_or_default())
}

/// Implements `ALTER GROUP ... ADD USER` and `DROP USER`.
pub fn alter_group(tx: Transaction<'_>, group: &RoleSpec, add: bool, members: &[RoleSpec]) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let group = role_oid(&scope, group)?;
    if Behavior::MembershipsByGrantor.is_enabled() {
        if !scope.catalog().is_admin_of_role(tx.session_info.user_oid(), group)? {
            let who_may = format!(
                "the ADMIN option on role \"{}\" may add or drop members",
                tx.role_name(&scope, group)?
            );
            return Err(redoubt_statement::privileges::action_denied_error("alter role", &who_may));
        }
    } else if !may_create_roles(&scope)? {
        return Err(permission_denied_error("permission denied".into()));
    }
    for member in members {
        let scope = StatementScope::current(tx)?;
        let member = role_oid(&scope, member)?;
        if add {
            add_member(&scope, group, member, tx.session_info.user_oid(), false)?;
        } else if Behavior::MembershipsByGrantor.is_enabled() {
            role_grants::revoke_membership(
                tx,
                group,
                &[member],
                RoleGrantOptions::default(),
                DropBehavior::Restrict,
            )?;
        } else {
            remove_member(&scope, group, member, false, DropBehavior::Restrict)?;
        }
        tx.txn().advance_command()?;
    }
    Ok(())
}

/// Makes `member` a member of `role`.
pub(crate) fn add_member(
    scope: &StatementScope<'_>,
    role: Oid,
    member: Oid,
    grantor: Oid,
    admin: bool,
) -> PgResult<()> {
    if Behavior::MembershipsByGrantor.is_enabled() {
        return role_grants::grant_membership(
            scope.tx,
            role,
            &[member],
            RoleGrantOptions { admin: admin.then_some(true), ..RoleGrantOptions::default() },
        );
    }
    check_may_administer(scope, role)?;
    if grantor != scope.session_info().user_oid() && !scope.session_info().is_superuser() {
        return Err(permission_denied_error("must be superuser to set grantor".into()));
    }
    let name = scope.tx.role_name(scope, role)?;
    let member_name = scope.tx.role_name(scope, member)?;
    if role == PG_DATABASE_OWNER_OID {
        let message = format!("role \"{name}\" cannot have explicit members");
        return Err(PgError::new(code::INVALID_GRANT_OPERATION, message));
    }
    if member == PG_DATABASE_OWNER_OID {
        let message = format!("role \"{member_name}\" cannot be a member of any role");
        return Err(PgError::new(code::INVALID_GRANT_OPERATION, message));
    }
    let known = scope.catalog().direct_memberships(member)?;
    if known.iter().any(|row| row.roleid == role && (!admin || row.admin_option)) {
        scope.tx.send_notice(
            code::SUCCESSFUL_COMPLETION,
            format!("role \"{member_name}\" is already a member of role \"{name}\""),
        );
        return Ok(());
    }
    Ddl::new(scope.store(), &scope.search_path).grant_role(role, member, grantor, admin)
}

fn remove_member(
    scope: &StatementScope<'_>,
    role: Oid,
    member: Oid,
    only_admin: bool,
    _: DropBehavior,
) -> PgResult<()> {
    check_may_administer(scope, role)?;
    let removed = Ddl::new(scope.store(), &scope.search_path).revoke_role(role, member, only_admin)?;
    if !removed {
        let (name, member) = (scope.tx.role_name(scope, role)?, scope.tx.role_name(scope, member)?);
        let message = format!("role \"{member}\" is not a member of role \"{name}\"");
        scope.tx.notice(PgError::report(Severity::Warning, code::WARNING, message));
    }
    Ok(())
}

/// Checks that the current role may grant or revoke `role`. A superuser role requires a superuser; other roles require
/// CREATEROLE or the ADMIN option.
fn check_may_administer(scope: &StatementScope<'_>, role: Oid) -> PgResult<()> {
    if scope.session_info().is_superuser() {
        return Ok(());
    }
    if scope.catalog().is_superuser(role)? {
        return Err(permission_denied_error("must be superuser to alter superusers".into()));
    }
    super::rds_roles::check_no_privilege_escalation(scope, role, "administer")?;
    if may_create_roles(scope)? || scope.catalog().is_admin_of_role(scope.session_info().user_oid(), role)? {
        return Ok(());
    }
    let name = scope.tx.role_name(scope, role)?;
    Err(permission_denied_error(format!("must have admin option on role \"{name}\"")))
}
