//! Role memberships tracked per grantor. Each grant is a row with its own options, and depends on its grantor's ADMIN
//! option. A grant by any superuser records the bootstrap superuser as its grantor, and has no such dependency.

use super::membership::PG_DATABASE_OWNER_OID;
use super::role::BOOTSTRAP_SUPERUSER;
use super::role_authority::check_may_manage_superuser;
use redoubt_catalog::ddl::{Ddl, MembershipOption, class};
use redoubt_catalog::index_oids::AUTH_MEMBERS_ROLE;
use redoubt_catalog::rows::PgAuthMembers;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::DropBehavior;
use redoubt_statement::privileges::action_denied_error;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockTag, LockWait};

/// The grantor and options specified in a GRANT or REVOKE of a role.
#[derive(Clone, Copy, Default)]
pub(crate) struct RoleGrantOptions {
    pub grantor: Option<Oid>,
    pub admin: Option<bool>,
    pub inherit: Option<bool>,
    pub set: Option<bool>,
}

impl RoleGrantOptions {
    /// Applies the options to a membership row and returns whether anything changed.
    fn apply(self, row: &mut PgAuthMembers) -> bool {
        let old = membership_options(row);
        let new = (self.admin.unwrap_or(old.0), self.inherit.unwrap_or(old.1), self.set.unwrap_or(old.2));
        (row.admin_option, row.inherit_option, row.set_option) = new;
        new != old
    }
}

pub(crate) fn grant_membership(
    tx: Transaction<'_>,
    role: Oid,
    members: &[Oid],
    terms: RoleGrantOptions,
) -> PgResult<()> {
    if role == PG_DATABASE_OWNER_OID {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "role \"pg_database_owner\" cannot have explicit members",
        ));
    }
    if members.contains(&PG_DATABASE_OWNER_OID) {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "role \"pg_database_owner\" cannot be a member of any role",
        ));
    }
    let (grantor, mut others) = lock_role_and_read_grants(tx, role, terms, true)?;
    if terms.admin == Some(true) && grantor != BOOTSTRAP_SUPERUSER {
        others.retain(|row| !members.contains(&row.member));
        remove_dependent_grants(&mut others, members);
        if members.contains(&BOOTSTRAP_SUPERUSER) || !has_admin_option(&others, grantor) {
            return Err(PgError::new(
                code::INVALID_GRANT_OPERATION,
                "ADMIN option cannot be granted back to your own grantor",
            ));
        }
    }
    members.iter().try_for_each(|member| store_membership(tx, [*member, role, grantor], terms))
}

/// Revokes the option named in `terms`, or the whole membership if none is named.
pub(crate) fn revoke_membership(
    tx: Transaction<'_>,
    role: Oid,
    members: &[Oid],
    terms: RoleGrantOptions,
    behavior: DropBehavior,
) -> PgResult<()> {
    let (grantor, before) = lock_role_and_read_grants(tx, role, terms, false)?;
    let (scope, mut after) = (StatementScope::current(tx)?, before.clone());
    for &member in members {
        match after.iter().position(|row| (row.member, row.grantor) == (member, grantor)) {
            None => tx.warn(code::WARNING, describe_grant(&scope, "not", [member, role, grantor])?),
            Some(at) if terms.admin.or(terms.inherit).or(terms.set).is_none() => _ = after.remove(at),
            Some(at) => _ = terms.apply(&mut after[at]),
        }
    }
    let admins: Vec<Oid> =
        members.iter().copied().filter(|member| has_admin_option(&before, *member)).collect();
    if remove_dependent_grants(&mut after, &admins) && behavior != DropBehavior::Cascade {
        return Err(PgError::new(code::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
            .hint("Use CASCADE to revoke them too."));
    }
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for old in &before {
        match after.iter().find(|new| new.oid == old.oid) {
            None => ddl.remove_role_grant(old.oid)?,
            Some(new) if membership_options(new) != membership_options(old) => {
                ddl.store_role_grant(new.clone())?
            }
            Some(_) => {}
        }
    }
    tx.txn().advance_command()
}

/// After a non-superuser has created a role, grants the new role to its creator, with ADMIN and the options listed in
/// `createrole_self_grant`.
pub(crate) fn grant_to_creator(tx: Transaction<'_>, role: Oid) -> PgResult<()> {
    let user = tx.session_info.user_oid();
    let terms = |admin, inherit, set| RoleGrantOptions {
        grantor: None,
        admin: Some(admin),
        inherit: Some(inherit),
        set: Some(set),
    };
    store_membership(tx, [user, role, BOOTSTRAP_SUPERUSER], terms(true, false, false))?;
    match ["inherit", "set"]
        .map(|word| tx.settings.borrow().list_includes(Parameter::CreateroleSelfGrant, word))
    {
        [false, false] => Ok(()),
        [inherit, set] => store_membership(tx, [user, role, user], terms(false, inherit, set)),
    }
}

pub(crate) fn lock_role(tx: Transaction<'_>, role: Oid, mode: LockMode) -> PgResult<()> {
    tx.txn().lock(
        LockTag::Object { database: 0, class: class::ROLE, object: role, sub: 0 },
        mode,
        LockWait::Block,
    )?;
    let found = StatementScope::current(tx)?.catalog().role_by_oid(role)?;
    found
        .map(drop)
        .ok_or_else(|| PgError::new(code::UNDEFINED_OBJECT, format!("role {role} was concurrently dropped")))
}

/// Locks a role against concurrent changes to its grants, and returns the grantor to use and all existing grants.
fn lock_role_and_read_grants(
    tx: Transaction<'_>,
    role: Oid,
    terms: RoleGrantOptions,
    is_grant: bool,
) -> PgResult<(Oid, Vec<PgAuthMembers>)> {
    lock_role(tx, role, LockMode::ShareUpdateExclusive)?;
    let scope = StatementScope::current(tx)?;
    Ok((
        choose_grantor(&scope, role, terms.grantor, is_grant)?,
        scope.catalog().probe(AUTH_MEMBERS_ROLE, &[Datum::Oid(role)])?,
    ))
}

fn choose_grantor(
    scope: &StatementScope<'_>,
    role: Oid,
    named: Option<Oid>,
    is_grant: bool,
) -> PgResult<Oid> {
    let (catalog, user, row) =
        (scope.catalog(), scope.session_info().user_oid(), scope.tx.role_row(scope, role)?);
    let (verb, as_or_by) = if is_grant { ("grant", "as") } else { ("revoke", "granted by") };
    let (action, option) =
        (format!("{verb} role \"{}\"", row.rolname), format!("the ADMIN option on role \"{}\"", row.rolname));
    check_may_manage_superuser(scope, &row, verb, &action)?;
    super::rds_roles::check_no_privilege_escalation(scope, role, "administer")?;
    let own = match scope.session_info().is_superuser() {
        true => Some(BOOTSTRAP_SUPERUSER),
        false => catalog
            .first_role_with_admin_option(&catalog.role_and_memberships(user, true)?, role)?
            .or(catalog.is_rds_administrator(user)?.then_some(BOOTSTRAP_SUPERUSER)),
    };
    let own = own.ok_or_else(|| action_denied_error(&action, &format!("{option} may {verb} this role")))?;
    let Some(named) = named else { return Ok(own) };
    let (name, action) = (scope.tx.role_name(scope, named)?, format!("{verb} privileges {as_or_by}"));
    let refusal = action_denied_error(
        &format!("{action} role \"{name}\""),
        &format!("privileges of role \"{name}\" may {action} this role"),
    );
    if !catalog.has_privileges_of(user, named)? {
        return Err(refusal);
    }
    if is_grant
        && named != BOOTSTRAP_SUPERUSER
        && catalog.first_role_with_admin_option(&[named], role)?.is_none()
    {
        return Err(refusal.detail(format!("The grantor must have {option}.")));
    }
    Ok(named)
}

fn store_membership(
    tx: Transaction<'_>,
    who @ [member, roleid, grantor]: [Oid; 3],
    mut terms: RoleGrantOptions,
) -> PgResult<()> {
    lock_role(tx, member, LockMode::AccessShare)?;
    lock_role(tx, grantor, LockMode::AccessShare)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let inherit_option = tx.role_row(&scope, member)?.rolinherit;
    let new = PgAuthMembers {
        oid: 0,
        roleid,
        member,
        grantor,
        admin_option: false,
        inherit_option,
        set_option: true,
    };
    let mut row = scope
        .catalog()
        .probe(AUTH_MEMBERS_ROLE, &[roleid, member, grantor].map(Datum::Oid))?
        .pop()
        .unwrap_or(new);
    // A dump of version 15 has the options in the member's label. Whoever administers the member may write that label,
    // so it must not widen a grant that exists.
    for (option, value) in
        [(MembershipOption::Inherit, &mut terms.inherit), (MembershipOption::Set, &mut terms.set)]
    {
        if row.oid == 0 {
            *value = value.or(ddl.labeled_option(roleid, member, option)?);
        }
        ddl.label_option(roleid, member, option, None)?;
    }
    if terms.apply(&mut row) || row.oid == 0 {
        ddl.store_role_grant(row)?;
    } else {
        tx.send_notice(code::SUCCESSFUL_COMPLETION, describe_grant(&scope, "already", who)?);
    }
    tx.txn().advance_command()
}

fn membership_options(row: &PgAuthMembers) -> (bool, bool, bool) {
    (row.admin_option, row.inherit_option, row.set_option)
}

fn has_admin_option(grants: &[PgAuthMembers], member: Oid) -> bool {
    grants.iter().any(|row| row.member == member && row.admin_option)
}

/// Finds the members of `roles` that no longer have the ADMIN option, and recursively removes the grants that they
/// made. Returns whether any grants were removed.
fn remove_dependent_grants(grants: &mut Vec<PgAuthMembers>, roles: &[Oid]) -> bool {
    let (mut pending, count) = (roles.to_vec(), grants.len());
    while let Some(role) = pending.pop() {
        if role != BOOTSTRAP_SUPERUSER && !has_admin_option(grants, role) {
            pending.extend(grants.extract_if(.., |row| row.grantor == role).map(|row| row.member));
        }
    }
    grants.len() < count
}

fn describe_grant(scope: &StatementScope<'_>, adverb: &str, who: [Oid; 3]) -> PgResult<String> {
    let [member, role, grantor] = who.map(|oid| scope.tx.role_name(scope, oid));
    Ok(format!(
        "role \"{}\" has {adverb} been granted membership in role \"{}\" by role \"{}\"",
        member?, role?, grantor?
    ))
}
