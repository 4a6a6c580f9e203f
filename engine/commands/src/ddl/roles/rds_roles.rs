//! Creates the Amazon RDS roles, and restricts what non-superusers who manage roles may do
//! (`engine/catalog/src/view/rds_roles.rs`).

use super::membership::add_member;
use super::role::{BOOTSTRAP_SUPERUSER, permission_denied_error, store_new_role};
use redoubt_catalog::RdsRole;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, NewRole, ObjectAddress, class};
use redoubt_catalog::rows::{PgAuthid, PgNamespace, PgProc, PgShdepend};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    AlterDefaultPrivileges, AlterTableCommand, RoleOptionKind, RoleSpec, UtilityStatement,
};
use redoubt_statement::privileges::action_denied_error;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};

/// The predefined roles granted to `rds_superuser`. Those that do not exist in the cluster's PostgreSQL version are
/// skipped.
const RDS_SUPERUSER_MEMBERSHIPS: [&str; 8] = [
    "pg_checkpoint",
    "pg_create_subscription",
    "pg_maintain",
    "pg_monitor",
    "pg_read_all_data",
    "pg_signal_backend",
    "pg_use_reserved_connections",
    "pg_write_all_data",
];

/// Creates the missing RDS roles that an administrator's statement refers to. A new cluster has no RDS roles, so that
/// its dumps match PostgreSQL's and scripts can create roles with those names themselves.
pub fn create_missing_rds_roles(tx: Transaction<'_>, statement: &UtilityStatement) -> PgResult<()> {
    for role in referenced_role_names(statement).into_iter().filter_map(RdsRole::from_name) {
        tx.ensure_transaction()?;
        let is_missing =
            || StatementScope::current(tx)?.catalog().role_by_name(role.name()).map(|row| row.is_none());
        if is_missing()? && tx.is_rds_administrator()? {
            // Serialize concurrent creation, so that the second of two scripts finds the role that the first created.
            let tag = LockTag::Object { database: 0, class: class::ROLE, object: 0, sub: 0 };
            tx.txn().lock(tag, LockMode::Exclusive, LockWait::Block)?;
            if is_missing()? {
                create_rds_role(tx, role)?;
            }
        }
    }
    Ok(())
}

/// Rejects granting or changing a role if that would let the current role escalate its privileges. These restrictions
/// are in addition to PostgreSQL's.
pub(super) fn check_no_privilege_escalation(
    scope: &StatementScope<'_>,
    role: Oid,
    verb: &str,
) -> PgResult<()> {
    if scope.session_info().is_superuser() {
        return Ok(());
    }
    let (catalog, user) = (scope.catalog(), scope.session_info().user_oid());
    let refuse = |who_may: String| {
        Err(action_denied_error(&format!("{verb} role \"{}\"", scope.tx.role_name(scope, role)?), &who_may))
    };
    if catalog.has_rds_superuser_role()? && catalog.would_grant_server_access(role, user)? {
        return refuse(format!(
            "the SUPERUSER attribute may {verb} roles that lead to a superuser or to the server's files"
        ));
    }
    for which in [RdsRole::Superuser, RdsRole::Replication, RdsRole::Password] {
        if let Some(guarded) = catalog.rds_role(which)?
            && catalog.role_and_memberships(role, false)?.contains(&guarded)
            && !catalog.may_act_as_role(user, guarded)?
            && !catalog.is_rds_administrator(user)?
        {
            return refuse(format!("privileges of the \"{}\" role may {verb} this role", which.name()));
        }
    }
    Ok(())
}

/// Checks the RDS restrictions for ALTER ROLE and DROP ROLE. Only a superuser may change the RDS roles themselves,
/// because removing `rds_superuser` would also remove its restrictions.
pub(super) fn check_may_change_role(scope: &StatementScope<'_>, role: &PgAuthid, verb: &str) -> PgResult<()> {
    if !scope.session_info().is_superuser() && scope.catalog().has_rds_role_marker(role.oid)? {
        let who_may = format!("the SUPERUSER attribute may {verb} the roles of RDS");
        return Err(action_denied_error(&format!("{verb} role \"{}\"", role.rolname), &who_may));
    }
    if role.oid == scope.session_info().user_oid() {
        Ok(())
    } else {
        check_no_privilege_escalation(scope, role.oid, verb)
    }
}

/// Checks that a role may be dropped, renamed or lose the [`RdsRole::MARKER_SETTING`] that marks it as an RDS role.
/// `rds_superuser` must remain while non-superusers own event triggers. Without that role, those triggers would start
/// to fire for superusers.
pub(crate) fn check_may_remove_rds_role(scope: &StatementScope<'_>, role: Oid) -> PgResult<()> {
    let catalog = scope.catalog();
    if catalog.rds_role(RdsRole::Superuser)? != Some(role) {
        return Ok(());
    }
    for row in catalog.scan::<PgShdepend>()? {
        if row.classid == class::EVENT_TRIGGER && !catalog.is_superuser(row.refobjid)? {
            let owner = scope.tx.role_name(scope, row.refobjid)?;
            let message =
                format!("role \"rds_superuser\" is needed while role \"{owner}\" owns an event trigger");
            return Err(PgError::new(code::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .hint("Drop the event trigger first. It would fire for superusers."));
        }
    }
    Ok(())
}

/// Checks that the current role may change passwords. Applies to PASSWORD and VALID UNTIL, and to RENAME TO, which may
/// clear a password.
pub(super) fn check_may_change_passwords(scope: &StatementScope<'_>) -> PgResult<()> {
    if !scope.tx.settings.bool(Parameter::RdsRestrictPasswordCommands)
        || scope.tx.is_rds_administrator()?
        || scope.catalog().inherits_rds_role(scope.session_info().user_oid(), RdsRole::Password)?
    {
        return Ok(());
    }
    Err(permission_denied_error("must be a member of rds_password to alter passwords".into()))
}

/// Whether the current role is an administrator (it has the privileges of `rds_superuser`) who may grant these
/// privileges on behalf of the object's owner. This is needed because a superuser owns an extension's objects even if
/// an administrator installed the extension.
pub(super) fn may_grant_as_owner(
    scope: &StatementScope<'_>,
    object: ObjectAddress,
    privileges: Privileges,
) -> PgResult<bool> {
    let catalog = scope.catalog();
    if scope.session_info().is_superuser() || !scope.tx.is_rds_administrator()? {
        return Ok(false);
    }
    Ok(match object.class {
        class::FOREIGN_DATA_WRAPPER => true,
        class::PROC => catalog.row_by_oid::<PgProc>(object.object)?.is_rds_admin_function(),
        class::NAMESPACE if privileges == Privileges::USAGE => {
            matches!(
                &*catalog.row_by_oid::<PgNamespace>(object.object)?.nspname,
                "aws_commons" | "aws_s3" | "cron"
            )
        }
        _ => false,
    })
}

/// Returns the names of the roles that a statement either grants or gives privileges or ownership to.
fn referenced_role_names(statement: &UtilityStatement) -> Vec<&str> {
    use UtilityStatement as U;
    match statement {
        U::GrantRole(grant) if grant.is_grant => {
            grant.roles.iter().map(|role| role.as_str()).chain(role_names(&grant.grantees)).collect()
        }
        U::Grant(grant) | U::AlterDefaultPrivileges(AlterDefaultPrivileges { action: grant, .. })
            if grant.is_grant =>
        {
            role_names(&grant.grantees)
        }
        U::CreateRole { options, .. } => role_names(options.iter().flat_map(|option| match &option.kind {
            RoleOptionKind::InRole(roles) => &roles[..],
            _ => &[],
        })),
        U::AlterTable(alter) => role_names(alter.commands.iter().filter_map(|command| match command {
            AlterTableCommand::OwnerTo(role) => Some(role),
            _ => None,
        })),
        U::AlterGroup { group: role, is_add: true, .. } | U::AlterOwner { new_owner: role, .. } => {
            role_names([role])
        }
        U::CreateSchema(schema) => role_names(&schema.authorization),
        U::CreatePolicy(create) => role_names(&create.policy.roles),
        _ => Vec::new(),
    }
}

fn role_names<'a>(roles: impl IntoIterator<Item = &'a RoleSpec>) -> Vec<&'a str> {
    roles
        .into_iter()
        .filter_map(|role| if let RoleSpec::Name(name) = role { Some(name.as_str()) } else { None })
        .collect()
}

fn create_rds_role(tx: Transaction<'_>, role: RdsRole) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let oid = store_new_role(&ddl, &NewRole::new(role.name()))?;
    ddl.store_db_role_settings(0, oid, &[format!("{}=on", RdsRole::MARKER_SETTING).into()])?;
    for name in RDS_SUPERUSER_MEMBERSHIPS.iter().filter(|_| role == RdsRole::Superuser) {
        let scope = StatementScope::current(tx)?;
        if let Some(predefined) = scope.catalog().role_by_name(name)? {
            add_member(&scope, predefined.oid, oid, BOOTSTRAP_SUPERUSER, true)?;
        }
    }
    tx.send_notice(
        code::SUCCESSFUL_COMPLETION,
        format!("created role \"{}\" with its meaning on Amazon RDS", role.name()),
    );
    tx.txn().advance_command()
}
