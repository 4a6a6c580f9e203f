//! CREATE, ALTER and DROP ROLE (PostgreSQL's src/backend/commands/user.c).

use super::membership::add_member;
use super::{rds_roles, role_authority, role_grants};
use crate::scram::stored_password;
use redoubt_catalog::ddl::{Ddl, NewRole};
use redoubt_catalog::rows::PgAuthid;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid, io, types};
use redoubt_sql::tree::{RoleKind, RoleOption, RoleOptionKind as Kind, RoleSpec};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::privileges::versioned_permission_error;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_version::Behavior;
use std::mem::discriminant;
use std::sync::Arc;

/// `pg_authid.oid` of the bootstrap superuser.
pub(crate) const BOOTSTRAP_SUPERUSER: Oid = 10;

/// Creates a role with an OID that suits this server, which may be a branch.
pub(super) fn store_new_role(ddl: &Ddl<'_>, new: &NewRole) -> PgResult<Oid> {
    if BranchMode::current().is_some() { ddl.create_branch_role(new) } else { ddl.create_role(new) }
}

/// Implements CREATE ROLE, CREATE USER and CREATE GROUP.
pub fn create_role(
    tx: Transaction<'_>,
    kind: RoleKind,
    name: &RoleSpec,
    options: &[RoleOption],
) -> PgResult<()> {
    check_no_duplicates(options)?;
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    let name = match name {
        RoleSpec::Name(name) => name.as_str(),
        RoleSpec::Public => return Err(reserved_name_error("public")),
        other => {
            let message = format!("{} cannot be used as a role name here", role_keyword(other));
            return Err(PgError::new(code::RESERVED_NAME, message));
        }
    };
    let mut new = NewRole::new(name);
    new.row.rolcanlogin = kind == RoleKind::User;
    apply_role_options(&scope, &mut new.row, options)?;
    check_may_create(&scope, &new.row, options)?;
    let oid = store_new_role(&Ddl::new(scope.store(), &scope.search_path), &new)?;
    if Behavior::MembershipsByGrantor.is_enabled() && !tx.session_info.is_superuser() {
        role_grants::grant_to_creator(tx, oid)?;
    }
    let grantor = tx.session_info.user_oid();
    for option in options {
        let scope = StatementScope::current(tx)?;
        match &option.kind {
            Kind::InRole(roles) => {
                for role in roles {
                    let role = role_oid(&scope, role)?;
                    add_member(&scope, role, oid, grantor, false)?;
                }
            }
            Kind::RoleMembers(members) | Kind::Admin(members) => {
                let admin = matches!(option.kind, Kind::Admin(_));
                for member in members {
                    let member = role_oid(&scope, member)?;
                    add_member(&scope, oid, member, grantor, admin)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Implements ALTER ROLE with a list of options.
pub fn alter_role(tx: Transaction<'_>, role: &RoleSpec, options: &[RoleOption]) -> PgResult<()> {
    check_no_duplicates(options)?;
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    if let RoleSpec::Name(name) = role
        && name.as_str().starts_with("pg_")
    {
        return Err(reserved_name_error(name.as_str()).detail("Cannot alter reserved roles."));
    }
    let oid = role_oid(&scope, role)?;
    let old = tx.role_row(&scope, oid)?;
    check_may_alter(&scope, &old, options)?;
    rds_roles::check_may_change_role(&scope, &old, "alter")?;
    let mut new = (*old).clone();
    apply_role_options(&scope, &mut new, options)?;
    if oid == BOOTSTRAP_SUPERUSER && !new.rolsuper {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "permission denied: bootstrap user must be superuser",
        ));
    }
    Ddl::new(scope.store(), &scope.search_path).change_role(oid, |row| *row = new)?;
    for option in options {
        if let Kind::RoleMembers(members) = &option.kind {
            super::membership::alter_group(tx, role, true, members)?;
        }
    }
    tx.refresh_superuser_status()
}

fn check_may_create(scope: &StatementScope<'_>, row: &PgAuthid, options: &[RoleOption]) -> PgResult<()> {
    if Behavior::MembershipsByGrantor.is_enabled() {
        return role_authority::check_may_create(scope, options);
    }
    let administrator = scope.tx.is_rds_administrator()?;
    let superuser_for = [
        (row.rolsuper, "superusers"),
        (row.rolreplication && !administrator, "replication users"),
        (row.rolbypassrls && !administrator, "bypassrls users"),
    ];
    if let Some((_, what)) = superuser_for.iter().find(|(asked, _)| *asked)
        && !scope.session_info().is_superuser()
    {
        return Err(permission_denied_error(format!("must be superuser to create {what}")));
    }
    if !may_create_roles(scope)? {
        return Err(permission_denied_error("permission denied to create role".into()));
    }
    Ok(())
}

fn check_may_alter(scope: &StatementScope<'_>, old: &PgAuthid, options: &[RoleOption]) -> PgResult<()> {
    if Behavior::MembershipsByGrantor.is_enabled() {
        return role_authority::check_may_alter(scope, old, options);
    }
    let says = |test: fn(&Kind) -> bool| options.iter().any(|option| test(&option.kind));
    let (superuser, administrator) = (scope.session_info().is_superuser(), scope.tx.is_rds_administrator()?);
    if (old.rolsuper || says(|kind| matches!(kind, Kind::Superuser(_)))) && !superuser {
        let message = "must be superuser to alter superuser roles or change superuser attribute";
        return Err(permission_denied_error(message.into()));
    }
    if (old.rolreplication || says(|kind| matches!(kind, Kind::Replication(_)))) && !administrator {
        let message = "must be superuser to alter replication roles or change replication attribute";
        return Err(permission_denied_error(message.into()));
    }
    if says(|kind| matches!(kind, Kind::BypassRls(_))) && !administrator {
        return Err(permission_denied_error("must be superuser to change bypassrls attribute".into()));
    }
    let own_password = old.oid == scope.session_info().user_oid()
        && options.iter().all(|option| matches!(option.kind, Kind::Password(_)));
    if !may_create_roles(scope)? && !own_password {
        return Err(permission_denied_error("permission denied".into()));
    }
    Ok(())
}

/// Applies the options to a role's `pg_authid` row. The caller handles memberships.
fn apply_role_options(
    scope: &StatementScope<'_>,
    row: &mut PgAuthid,
    options: &[RoleOption],
) -> PgResult<()> {
    for option in options {
        if matches!(option.kind, Kind::Password(_) | Kind::ValidUntil(_)) {
            rds_roles::check_may_change_passwords(scope)?;
        }
        match &option.kind {
            Kind::Password(password) => {
                row.rolpassword = self::password_to_store(scope.tx, &row.rolname, password.as_deref())?
            }
            Kind::Superuser(on) => row.rolsuper = *on,
            Kind::CreateDb(on) => row.rolcreatedb = *on,
            Kind::CreateRole(on) => row.rolcreaterole = *on,
            Kind::Inherit(on) => row.rolinherit = *on,
            Kind::Login(on) => row.rolcanlogin = *on,
            Kind::Replication(on) => row.rolreplication = *on,
            Kind::BypassRls(on) => row.rolbypassrls = *on,
            Kind::ConnectionLimit(limit) if *limit < -1 => {
                let message = format!("invalid connection limit: {limit}");
                return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
            }
            Kind::ConnectionLimit(limit) => row.rolconnlimit = *limit,
            Kind::ValidUntil(text) => {
                let value = io::input(types::TIMESTAMPTZ, -1, text, &scope.env())?;
                row.rolvaliduntil = match value {
                    Datum::TimestampTz(at) => Some(at),
                    _ => None,
                };
            }
            Kind::SysId(_) => {
                scope.tx.send_notice(code::SUCCESSFUL_COMPLETION, "SYSID can no longer be specified".into());
            }
            Kind::InRole(_) | Kind::RoleMembers(_) | Kind::Admin(_) => {}
        }
    }
    Ok(())
}

fn password_to_store(tx: Transaction<'_>, role: &str, text: Option<&str>) -> PgResult<Option<Arc<str>>> {
    match text {
        None => Ok(None),
        Some(text) if crate::scram::is_empty_password(text, role) => {
            let message = "empty string is not a valid password, clearing password";
            tx.send_notice(code::SUCCESSFUL_COMPLETION, message.into());
            Ok(None)
        }
        Some(text) => {
            /// The maximum length of a stored password. It must fit in the `pg_authid` row itself, because that row is
            /// read before a database is selected.
            const MAX_STORED_PASSWORD_BYTES: usize = 512;
            let by_md5 = &*tx.settings.text(Parameter::PasswordEncryption) == "md5";
            let stored = stored_password(
                text,
                by_md5.then_some(role),
                tx.settings.int(Parameter::ScramIterations) as u32,
            )?;
            if stored.len() > MAX_STORED_PASSWORD_BYTES && Behavior::PasswordLengthLimit.is_enabled() {
                return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "encrypted password is too long")
                    .detail(format!(
                        "Encrypted passwords must be no longer than {MAX_STORED_PASSWORD_BYTES} bytes."
                    )));
            }
            let warnings = Parameter::Md5PasswordWarnings;
            if crate::scram::is_md5_hash(&stored) && warnings.exists() && tx.settings.bool(warnings) {
                let detail = "MD5 password support is deprecated and will be removed in a future release of PostgreSQL.";
                let hint = "Refer to the PostgreSQL documentation for details about migrating to another password type.";
                let warning = PgError::report(
                    Severity::Warning,
                    code::WARNING_DEPRECATED_FEATURE,
                    "setting an MD5-encrypted password",
                );
                tx.notice(warning.detail(detail).hint(hint));
            }
            Ok(Some(stored.into()))
        }
    }
}

/// Implements DROP ROLE.
pub fn drop_roles(tx: Transaction<'_>, roles: &[RoleSpec], if_exists: bool) -> PgResult<()> {
    tx.ensure_transaction()?;
    let scope = StatementScope::current(tx)?;
    if !may_create_roles(&scope)? {
        let who_may = "the CREATEROLE attribute and the ADMIN option on the target roles may drop roles";
        return Err(versioned_permission_error("permission denied to drop role", "drop role", who_may));
    }
    // One role may be the grantor of another's membership, so remove all memberships before dropping any role.
    let mut last = Vec::new();
    for role in roles {
        let RoleSpec::Name(name) = role else {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                "cannot use special role specifier in DROP ROLE",
            ));
        };
        let scope = StatementScope::current(tx)?;
        let Some(row) = scope.catalog().role_by_name(name.as_str())? else {
            let message = format!("role \"{}\" does not exist", name.name);
            if !if_exists {
                return Err(PgError::new(code::UNDEFINED_OBJECT, message));
            }
            tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            continue;
        };
        if row.oid == tx.session_info.user_oid() {
            return Err(PgError::new(code::OBJECT_IN_USE, "current user cannot be dropped"));
        }
        if row.oid == tx.session_info.session_user_oid() || row.oid == tx.session_info.login_oid {
            return Err(PgError::new(code::OBJECT_IN_USE, "session user cannot be dropped"));
        }
        role_authority::check_may_manage(&scope, &row, "drop")?;
        if row.rolsuper && !tx.session_info.is_superuser() {
            return Err(permission_denied_error("must be superuser to drop superusers".into()));
        }
        rds_roles::check_may_remove_rds_role(&scope, row.oid)?;
        role_grants::lock_role(tx, row.oid, redoubt_txn::LockMode::AccessExclusive)?;
        tx.host.before_role_name_is_freed(&row.rolname, row.oid)?;
        let scope = StatementScope::current(tx)?;
        if !Behavior::MembershipsByGrantor.is_enabled() {
            Ddl::new(scope.store(), &scope.search_path).drop_role(row.oid)?;
        } else if !last.contains(&row.oid) {
            Ddl::new(scope.store(), &scope.search_path).remove_memberships(row.oid)?;
            last.push(row.oid);
        }
        tx.txn().advance_command()?;
    }
    let scope = StatementScope::current(tx)?;
    last.into_iter().try_for_each(|role| Ddl::new(scope.store(), &scope.search_path).drop_role(role))
}

/// Implements `ALTER ROLE ... RENAME TO`.
pub(crate) fn rename_role(scope: &StatementScope<'_>, name: &str, new_name: &str) -> PgResult<()> {
    let row = scope.catalog().role_by_name(name)?;
    let row = row.ok_or_else(|| undefined_role_error(name))?;
    if row.oid == scope.session_info().session_user_oid() {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "session user cannot be renamed"));
    }
    if row.oid == scope.session_info().user_oid() {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "current user cannot be renamed"));
    }
    if name.starts_with("pg_") {
        return Err(reserved_name_error(name).detail("Role names starting with \"pg_\" are reserved."));
    }
    role_authority::check_may_manage(scope, &row, "rename")?;
    if row.rolsuper && !scope.session_info().is_superuser() {
        return Err(permission_denied_error("must be superuser to rename superusers".into()));
    }
    if !may_create_roles(scope)? {
        return Err(permission_denied_error("permission denied to rename role".into()));
    }
    rds_roles::check_may_change_passwords(scope)?;
    rds_roles::check_may_remove_rds_role(scope, row.oid)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.rename_role(row.oid, new_name)?;
    scope.tx.host.before_role_name_is_freed(name, row.oid)?;
    // An MD5 password hash is salted with the role's name.
    if row.rolpassword.as_deref().is_some_and(crate::scram::is_md5_hash) {
        ddl.change_role(row.oid, |row| row.rolpassword = None)?;
        scope
            .tx
            .send_notice(code::SUCCESSFUL_COMPLETION, "MD5 password cleared because of role rename".into());
    }
    Ok(())
}

/// Whether the current role has CREATEROLE, is a superuser, or has the privileges of `rds_superuser`.
pub(crate) fn may_create_roles(scope: &StatementScope<'_>) -> PgResult<bool> {
    let row = scope.catalog().role_by_oid(scope.session_info().user_oid())?;
    Ok(row.is_some_and(|row| row.rolcreaterole) || scope.tx.is_rds_administrator()?)
}

/// Returns the OID of the role that a statement names.
///
/// # Errors
/// `42704` if there is no such role. PUBLIC does not count as a role.
pub(crate) fn role_oid(scope: &StatementScope<'_>, role: &RoleSpec) -> PgResult<Oid> {
    match role {
        RoleSpec::Name(name) => role_oid_by_name(scope, name.as_str()),
        RoleSpec::CurrentRole | RoleSpec::CurrentUser => Ok(scope.session_info().user_oid()),
        RoleSpec::SessionUser => Ok(scope.session_info().session_user_oid()),
        RoleSpec::Public => Err(undefined_role_error("public")),
    }
}

/// Returns the OID of the role with this name.
pub(crate) fn role_oid_by_name(scope: &StatementScope<'_>, name: &str) -> PgResult<Oid> {
    let row = scope.catalog().role_by_name(name)?;
    row.map(|row| row.oid).ok_or_else(|| undefined_role_error(name))
}

/// Checks that no option is repeated. The variants of PASSWORD count as one option.
fn check_no_duplicates(options: &[RoleOption]) -> PgResult<()> {
    for (at, option) in options.iter().enumerate() {
        if options[..at].iter().any(|other| discriminant(&other.kind) == discriminant(&option.kind)) {
            let message = "conflicting or redundant options";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(option.pos)));
        }
    }
    Ok(())
}

fn role_keyword(role: &RoleSpec) -> &'static str {
    match role {
        RoleSpec::CurrentRole => "CURRENT_ROLE",
        RoleSpec::CurrentUser => "CURRENT_USER",
        RoleSpec::SessionUser => "SESSION_USER",
        RoleSpec::Public | RoleSpec::Name(_) => "PUBLIC",
    }
}

fn undefined_role_error(name: &str) -> PgError {
    PgError::new(code::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
}

fn reserved_name_error(name: &str) -> PgError {
    PgError::new(code::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
}

pub(crate) fn permission_denied_error(message: String) -> PgError {
    PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
}
