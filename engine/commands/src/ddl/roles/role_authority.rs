//! Permission checks for creating and changing roles, in versions where CREATEROLE is limited: it also requires ADMIN
//! on the target role, and can confer only attributes that its holder has.

use super::role::may_create_roles;
use redoubt_catalog::rows::PgAuthid;
use redoubt_error::PgResult;
use redoubt_sql::tree::{RoleOption, RoleOptionKind as Kind};
use redoubt_statement::privileges::action_denied_error;
use redoubt_statement::scope::StatementScope;
use redoubt_version::Behavior;

pub(crate) fn check_may_create(scope: &StatementScope<'_>, options: &[RoleOption]) -> PgResult<()> {
    if !may_create_roles(scope)? {
        return Err(action_denied_error("create role", "the CREATEROLE attribute may create roles"));
    }
    match attributes_current_role_lacks(scope, options)?.iter().find(|(_, is_on)| *is_on) {
        Some((name, _)) => Err(action_denied_error(
            "create role",
            &format!("the {name} attribute may create roles with the {name} attribute"),
        )),
        None => Ok(()),
    }
}

pub(crate) fn check_may_alter(
    scope: &StatementScope<'_>,
    role: &PgAuthid,
    options: &[RoleOption],
) -> PgResult<()> {
    check_may_manage_superuser(scope, role, "alter", "alter role")?;
    let lacked = attributes_current_role_lacks(scope, options)?.first().map(|(name, _)| *name);
    if options.iter().all(|option| matches!(option.kind, Kind::Password(_))) {
        if role.oid == scope.session_info().user_oid() {
            return Ok(());
        }
        let needed = "the CREATEROLE attribute and the ADMIN option on the role";
        let detail = format!("To change another role's password, the current user must have {needed}.");
        return check_may_manage(scope, role, "alter").map_err(|error| error.detail(detail));
    }
    if lacked != Some("SUPERUSER") {
        check_may_manage(scope, role, "alter")?;
    }
    lacked.map_or(Ok(()), |name| {
        Err(action_denied_error(
            "alter role",
            &format!("the {name} attribute may change the {name} attribute"),
        ))
    })
}

/// Checks that the current role has CREATEROLE and the ADMIN option on `role`, in the PostgreSQL versions that require
/// both. The RDS restrictions apply in all versions.
pub(crate) fn check_may_manage(scope: &StatementScope<'_>, role: &PgAuthid, verb: &str) -> PgResult<()> {
    super::rds_roles::check_may_change_role(scope, role, verb)?;
    if !Behavior::MembershipsByGrantor.is_enabled() {
        return Ok(());
    }
    let (action, name) = (format!("{verb} role"), &role.rolname);
    check_may_manage_superuser(scope, role, verb, &action)?;
    if may_create_roles(scope)?
        && scope.catalog().is_admin_of_role(scope.session_info().user_oid(), role.oid)?
    {
        return Ok(());
    }
    Err(action_denied_error(
        &action,
        &format!("the CREATEROLE attribute and the ADMIN option on role \"{name}\" may {verb} this role"),
    ))
}

/// Checks that, if `role` is a superuser, the current user is one too.
pub(crate) fn check_may_manage_superuser(
    scope: &StatementScope<'_>,
    role: &PgAuthid,
    verb: &str,
    action: &str,
) -> PgResult<()> {
    if !role.rolsuper || scope.session_info().is_superuser() {
        return Ok(());
    }
    Err(action_denied_error(
        action,
        &format!("the SUPERUSER attribute may {verb} roles with the SUPERUSER attribute"),
    ))
}

/// Returns the role attributes that the options set but the current role lacks, each with its new value. The most
/// powerful come first.
fn attributes_current_role_lacks(
    scope: &StatementScope<'_>,
    options: &[RoleOption],
) -> PgResult<Vec<(&'static str, bool)>> {
    let own = scope.tx.role_row(scope, scope.session_info().user_oid())?;
    let (mut found, is_administrator) = ([None; 4], scope.tx.is_rds_administrator()?);
    for option in options.iter().filter(|_| !own.rolsuper) {
        match option.kind {
            Kind::Superuser(on) => found[0] = Some(("SUPERUSER", on)),
            _ if is_administrator => {}
            Kind::CreateDb(on) if !own.rolcreatedb => found[1] = Some(("CREATEDB", on)),
            Kind::Replication(on) if !own.rolreplication => found[2] = Some(("REPLICATION", on)),
            Kind::BypassRls(on) if !own.rolbypassrls => found[3] = Some(("BYPASSRLS", on)),
            _ => {}
        }
    }
    Ok(found.into_iter().flatten().collect())
}
