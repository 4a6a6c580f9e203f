//! Copies the parent's current roles to a branch, at each login.
//!
//! Roles are matched by OID. A role that is created on a branch has an OID in [`BRANCH_ROLE_OIDS`], which a parent never
//! gives to a role, so the two cannot be confused. All roles are copied, and not only the client's, because views and
//! SECURITY DEFINER functions run with the rights of their owners.

mod changes;

use super::private_login::maintenance_session;
use crate::instance::Instance;
use crate::login::{BOOTSTRAP_SUPERUSER, read_shared_catalogs};
use crate::session::Session;
pub(crate) use changes::RolesBeforeStatement;
use parking_lot::Mutex;
use redoubt_catalog::ddl::{BRANCH_ROLE_OIDS, Ddl, MembershipOption, NewRole, truncate_name};
use redoubt_catalog::rows::{PgAuthMembers, PgAuthid, PgDbRoleSetting};
use redoubt_catalog::{CatalogView, RdsRole, index_oids as index};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_version::{Behavior, is_built_in};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The newest roles that this branch has received. Logins can overtake each other, and can come through a reader that
/// lags.
static NEWEST_ROLES: Mutex<Option<Arc<ParentRoles>>> = Mutex::new(None);
/// Makes logins change the catalogs one at a time. Its holder may wait for a transaction, so no statement takes it.
static COPYING_ROLES: Mutex<()> = Mutex::new(());

/// The roles of a parent, without their passwords, in a form that is the same for all PostgreSQL versions.
#[derive(Serialize, Deserialize)]
pub(super) struct ParentRoles {
    /// The parent's LSN as of which they were read.
    lsn: u64,
    roles: Roles,
}

type Roles = BTreeMap<Oid, Role>;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Role {
    name: String,
    powers: Powers,
    inherits: bool,
    can_log_in: bool,
    connection_limit: i32,
    valid_until_us: Option<i64>,
    /// Whether the role has the meaning of its name on Amazon RDS, which a setting gives it.
    is_rds_role: bool,
    /// The roles of which this one is a direct member.
    memberships: BTreeMap<Oid, Membership>,
}

/// SUPERUSER, CREATEROLE, CREATEDB, REPLICATION and BYPASSRLS.
type Powers = [bool; 5];

/// The options of a membership, combined over all its grantors.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Membership {
    admin: bool,
    inherit: bool,
    set: bool,
}

impl Instance {
    /// Describes the current roles and their memberships, for [`Instance::prepare_branch`].
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    pub fn describe_roles(&self) -> PgResult<String> {
        serde_json::to_string(&ParentRoles::read(self)?).map_err(|error| PgError::internal(error.to_string()))
    }
}

impl ParentRoles {
    pub(super) fn read(instance: &Instance) -> PgResult<Self> {
        read_shared_catalogs(instance, |catalog| {
            Ok(Self { lsn: catalog.snapshot_lsn().get(), roles: read_roles(catalog)? })
        })
    }

    pub(super) fn contains(&self, role: Oid) -> bool {
        self.roles.contains_key(&role)
    }

    /// Makes the branch's roles agree with these, through a session in `database`. Writes only what differs.
    pub(super) fn apply(self, instance: &Arc<Instance>, database: &str) -> PgResult<()> {
        // This may wait for the database's lock, which must not delay logins to other databases.
        let mut session = maintenance_session(instance, database)?;
        let _copying = COPYING_ROLES.lock();
        let newer = NEWEST_ROLES.lock().clone().filter(|known| known.lsn > self.lsn);
        let newest = newer.unwrap_or_else(|| Arc::new(self));
        *NEWEST_ROLES.lock() = Some(newest.clone());
        let parent = &newest.roles;
        let steps = [free_names, copy_attributes, copy_rds_markers, remove_memberships, add_memberships];
        steps
            .into_iter()
            .try_for_each(|step| session.change_catalogs(|ddl| step(ddl, parent)))
            .and_then(|()| session.commit_durably())
            .map_err(|error| error.context("while the branch was taking the parent's roles"))
    }
}

impl Session {
    /// Runs one step of a change to the catalogs in the session's transaction. The next step sees its effects.
    pub(super) fn change_catalogs(&self, step: impl FnOnce(&Ddl<'_>) -> PgResult<()>) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        let scope = StatementScope::current(self.tx())?;
        step(&Ddl::new(scope.store(), &scope.search_path))?;
        self.tx().txn().advance_command()
    }

    /// Commits, and waits until the snapshots of other sessions include the commit.
    pub(super) fn commit_durably(&mut self) -> PgResult<()> {
        self.commit()?.map_or(Ok(()), |lsn| self.info.shared.engine.pool().wait_durable(lsn))
    }
}

fn read_roles(catalog: CatalogView<'_>) -> PgResult<Roles> {
    let mut roles: Roles =
        catalog.scan::<PgAuthid>()?.iter().map(|row| (row.oid, Role::from_row(row))).collect();
    for (oid, role) in &mut roles {
        role.is_rds_role = RdsRole::from_name(&role.name).is_some() && catalog.has_rds_role_marker(*oid)?;
    }
    for row in catalog.scan::<PgAuthMembers>()? {
        let Some(member) = roles.get_mut(&row.member) else { continue };
        let (inherit, set) = if Behavior::MembershipsByGrantor.is_enabled() {
            (row.inherit_option, row.set_option)
        } else {
            let option = |option| catalog.membership_option(row.roleid, row.member, option);
            (
                option(MembershipOption::Inherit)?.unwrap_or(member.inherits),
                option(MembershipOption::Set)?.unwrap_or(true),
            )
        };
        let all = member.memberships.entry(row.roleid).or_default();
        *all = Membership {
            admin: all.admin || row.admin_option,
            inherit: all.inherit || inherit,
            set: all.set || set,
        };
    }
    Ok(roles)
}

fn is_branch_role(oid: Oid, parent: &Roles) -> bool {
    BRANCH_ROLE_OIDS.contains(&oid) && !parent.contains_key(&oid)
}

/// Renames the roles whose names belong to other roles in the parent. `alice` becomes `alice_16390`.
fn free_names(ddl: &Ddl<'_>, parent: &Roles) -> PgResult<()> {
    const KEPT_NAME_BYTES: usize = 40;
    let owners: BTreeMap<&str, Oid> = parent.iter().map(|(oid, role)| (&*role.name, *oid)).collect();
    let rows = ddl.catalog_view().scan::<PgAuthid>()?;
    for row in rows.iter().filter(|row| owners.get(&*row.rolname).is_some_and(|owner| *owner != row.oid)) {
        let start = &row.rolname[..row.rolname.floor_char_boundary(KEPT_NAME_BYTES)];
        let is_free =
            |name: &String| !owners.contains_key(&**name) && rows.iter().all(|row| *row.rolname != **name);
        let later = (2..u32::MAX).map(|number| format!("{start}_{}_{number}", row.oid));
        let name = [format!("{start}_{}", row.oid)].into_iter().chain(later).find(is_free);
        ddl.rename_role(row.oid, truncate_name(&name.expect("there are fewer roles than names")))?;
    }
    Ok(())
}

/// Creates the parent's new roles, and copies names and attributes. A role that the parent has dropped may still own
/// objects here, so it only loses its attributes. Passwords are removed, because only the parent checks them.
fn copy_attributes(ddl: &Ddl<'_>, parent: &Roles) -> PgResult<()> {
    let mut missing: BTreeSet<Oid> = parent.keys().copied().collect();
    for row in ddl.catalog_view().scan::<PgAuthid>()? {
        missing.remove(&row.oid);
        let wanted = match parent.get(&row.oid) {
            Some(role) => role.to_row(row.oid),
            None if is_branch_role(row.oid, parent) => continue,
            None => PgAuthid { oid: row.oid, ..NewRole::new(row.rolname.clone()).row },
        };
        if wanted.rolname != row.rolname {
            ddl.rename_role(row.oid, &wanted.rolname)?;
        }
        if Role::from_row(&wanted) != Role::from_row(&row) || row.rolpassword.is_some() {
            ddl.change_role(row.oid, |row| *row = wanted)?;
        }
    }
    // A parent that has been upgraded has predefined roles that mean nothing in the branch's version.
    missing.retain(|oid| !is_built_in(*oid));
    missing.into_iter().try_for_each(|oid| ddl.insert(&parent[&oid].to_row(oid)).map(drop))
}

/// Makes the same roles special as in the parent. The marker both gives rights and limits `pg_read_all_data`.
fn copy_rds_markers(ddl: &Ddl<'_>, parent: &Roles) -> PgResult<()> {
    let catalog = ddl.catalog_view();
    for which in RdsRole::ALL {
        let Some(row) = catalog.role_by_name(which.name())? else { continue };
        let is_wanted = parent.get(&row.oid).is_some_and(|role| role.is_rds_role);
        if is_branch_role(row.oid, parent) || catalog.has_rds_role_marker(row.oid)? == is_wanted {
            continue;
        }
        let stored =
            catalog.probe::<PgDbRoleSetting>(index::DB_ROLE_SETTING, &[0, row.oid].map(Datum::Oid))?;
        let mut settings = Vec::from_iter(stored.into_iter().filter_map(|row| row.setconfig).flatten());
        let prefix = format!("{}=", RdsRole::MARKER_SETTING);
        settings.retain(|setting| !setting.starts_with(&prefix));
        settings.extend(is_wanted.then(|| format!("{prefix}on").into()));
        ddl.store_db_role_settings(0, row.oid, &settings)?;
    }
    Ok(())
}

impl Role {
    /// Returns what a role's row says of it.
    fn from_row(row: &PgAuthid) -> Self {
        Role {
            name: row.rolname.to_string(),
            powers: [row.rolsuper, row.rolcreaterole, row.rolcreatedb, row.rolreplication, row.rolbypassrls],
            inherits: row.rolinherit,
            can_log_in: row.rolcanlogin,
            connection_limit: row.rolconnlimit,
            valid_until_us: row.rolvaliduntil,
            is_rds_role: false,
            memberships: BTreeMap::new(),
        }
    }

    fn to_row(&self, oid: Oid) -> PgAuthid {
        let [rolsuper, rolcreaterole, rolcreatedb, rolreplication, rolbypassrls] = self.powers;
        PgAuthid {
            oid,
            rolname: self.name.as_str().into(),
            rolsuper,
            rolinherit: self.inherits,
            rolcreaterole,
            rolcreatedb,
            rolcanlogin: self.can_log_in,
            rolreplication,
            rolbypassrls,
            rolconnlimit: self.connection_limit,
            rolpassword: None,
            rolvaliduntil: self.valid_until_us,
        }
    }
}

/// Removes the memberships of the parent's roles that the parent does not have, or has with other options.
fn remove_memberships(ddl: &Ddl<'_>, parent: &Roles) -> PgResult<()> {
    let own = read_roles(ddl.catalog_view())?;
    for row in ddl.catalog_view().scan::<PgAuthMembers>()? {
        let membership_in = |roles: &Roles| roles.get(&row.member)?.memberships.get(&row.roleid).copied();
        let is_kept = is_branch_role(row.member, parent)
            || membership_in(parent) == membership_in(&own)
            || is_branch_role(row.roleid, parent) && is_harmless(row.member, row.roleid, parent, &own);
        if is_kept {
            continue;
        }
        if Behavior::MembershipsByGrantor.is_enabled() {
            ddl.remove_role_grant(row.oid)?;
        } else {
            ddl.revoke_role(row.roleid, row.member, false)?;
        }
    }
    Ok(())
}

/// Whether a role of the parent may stay a member of a role that was created on the branch. That role must not lead to
/// an attribute that the member lacks, or to a role of the parent that it cannot become there.
fn is_harmless(member: Oid, branch_role: Oid, parent: &Roles, own: &Roles) -> bool {
    let Some(held) = parent.get(&member) else { return false };
    let has_powers_of = |role: &Role| {
        let is_superuser = held.powers[0];
        is_superuser
            || !role.is_rds_role && role.powers.iter().zip(held.powers).all(|(given, held)| held || !given)
    };
    let in_parent = reachable_roles(member, parent, |_, options| options.set || options.admin);
    let reached = reachable_roles(branch_role, own, |oid, _| is_branch_role(oid, parent));
    reached.into_iter().all(|oid| match is_branch_role(oid, parent) {
        true => own.get(&oid).is_some_and(has_powers_of),
        false => oid != member && in_parent.contains(&oid),
    })
}

/// Returns `start` and the roles of which it is a member, through the memberships that `passes` accepts for a member.
fn reachable_roles(start: Oid, roles: &Roles, passes: impl Fn(Oid, Membership) -> bool) -> BTreeSet<Oid> {
    let (mut found, mut pending) = (BTreeSet::from([start]), vec![start]);
    while let Some(oid) = pending.pop() {
        let memberships = roles.get(&oid).into_iter().flat_map(|role| &role.memberships);
        let passed = memberships.filter(|(_, options)| passes(oid, **options)).map(|(role, _)| *role);
        pending.extend(passed.filter(|role| found.insert(*role)));
    }
    found
}

fn add_memberships(ddl: &Ddl<'_>, parent: &Roles) -> PgResult<()> {
    let own = read_roles(ddl.catalog_view())?;
    for (member, role) in parent {
        let Some(held) = own.get(member) else { continue };
        let is_missing = |(oid, _): &(&Oid, _)| own.contains_key(oid) && !held.memberships.contains_key(oid);
        for (oid, options) in role.memberships.iter().filter(is_missing) {
            grant(ddl, *oid, *member, role.inherits, *options)?;
        }
    }
    Ok(())
}

fn grant(ddl: &Ddl<'_>, role: Oid, member: Oid, member_inherits: bool, options: Membership) -> PgResult<()> {
    let Membership { admin, inherit, set } = options;
    if Behavior::MembershipsByGrantor.is_enabled() {
        return ddl.store_role_grant(PgAuthMembers {
            oid: 0,
            roleid: role,
            member,
            grantor: BOOTSTRAP_SUPERUSER,
            admin_option: admin,
            inherit_option: inherit,
            set_option: set,
        });
    }
    ddl.grant_role(role, member, BOOTSTRAP_SUPERUSER, admin)?;
    ddl.set_membership_option(
        role,
        member,
        MembershipOption::Inherit,
        (inherit != member_inherits).then_some(inherit),
    )?;
    ddl.set_membership_option(role, member, MembershipOption::Set, (!set).then_some(false))
}
