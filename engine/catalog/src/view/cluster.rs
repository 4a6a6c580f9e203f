//! Lookups in the shared catalogs: roles, databases and tablespaces.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::ddl::{MembershipOption, class};
use crate::index_oids as index;
use crate::rows::{PgAuthMembers, PgAuthid, PgDatabase, PgShseclabel, PgTablespace};
use crate::store::probe_one;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_version::Behavior;
use std::sync::Arc;

/// `pg_authid.oid` of `pg_database_owner`, whose one member is the owner of the session's database.
pub(super) const DATABASE_OWNER_ROLE: Oid = 6171;

impl CatalogView<'_> {
    /// Returns the role with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn role_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgAuthid>>> {
        let key = KeyRef::by_oid(LookupKind::RoleByOid, oid);
        let stored = self.cached_row(key, index::AUTHID_OID, &[Datum::Oid(oid)])?;
        Ok(self.past_privileges_of(oid).map(|today| today.role_row(stored.as_deref())).or(stored))
    }

    /// Returns the role with this name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn role_by_name(&self, name: &str) -> PgResult<Option<Arc<PgAuthid>>> {
        // The role of a session in the past may not have existed then.
        if let Some(today) = self.past_privileges()
            && let Some(own) = self.role_by_oid(today.role())?.filter(|row| *row.rolname == *name)
        {
            return Ok(Some(own));
        }
        let oid = self.cached_oid(KeyRef::by_name(LookupKind::RoleByName, 0, name), |store| {
            let row: Option<PgAuthid> = probe_one(store, index::AUTHID_NAME, &[Datum::text(name)])?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.role_by_oid(oid))
    }

    /// Returns the direct memberships of `member` in other roles.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn direct_memberships(&self, member: Oid) -> PgResult<Arc<Vec<Arc<PgAuthMembers>>>> {
        let key = KeyRef::by_oid(LookupKind::MembershipsByMember, member);
        self.cached_list(key, index::AUTH_MEMBERS_MEMBER, &[Datum::Oid(member)])
    }

    /// Returns the role and every role that it is a direct or indirect member of. With `only_inherited`, omits roles
    /// whose privileges are not inherited (NOINHERIT) and need SET ROLE.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn role_and_memberships(&self, role: Oid, only_inherited: bool) -> PgResult<Vec<Oid>> {
        self.reachable_roles(role, only_inherited.then_some(MembershipOption::Inherit))
    }

    /// Whether `role` may SET ROLE to `to`, which also allows it to transfer objects to `to`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn may_set_role(&self, role: Oid, to: Oid) -> PgResult<bool> {
        Ok(role == to
            || self.is_superuser(role)?
            || self.reachable_roles(role, Some(MembershipOption::Set))?.contains(&to))
    }

    /// Whether `role` may administer the role `of`: it is a superuser or an RDS administrator, or it has the admin
    /// option on `of` through any membership.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_admin_of_role(&self, role: Oid, of: Oid) -> PgResult<bool> {
        Ok(self.is_superuser(role)?
            || self.is_rds_administrator(role)? && !self.would_grant_server_access(of, role)?
            || self.first_role_with_admin_option(&self.role_and_memberships(role, false)?, of)?.is_some())
    }

    /// Returns the first role in `roles` that was directly granted membership in the role `of` WITH ADMIN OPTION.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn first_role_with_admin_option(&self, roles: &[Oid], of: Oid) -> PgResult<Option<Oid>> {
        for role in roles {
            if self.direct_memberships(*role)?.iter().any(|row| row.roleid == of && row.admin_option) {
                return Ok(Some(*role));
            }
        }
        Ok(None)
    }

    /// Returns the value of a membership option, if the GRANT specified it.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn membership_option(
        &self,
        role: Oid,
        member: Oid,
        option: MembershipOption,
    ) -> PgResult<Option<bool>> {
        let (key, columns) = (
            KeyRef::by_oid(LookupKind::MembershipOptions, member),
            [member, class::MEMBERSHIP].map(Datum::Oid),
        );
        let rows = self.cached_list::<PgShseclabel>(key, index::SHSECLABEL_OBJECT, &columns)?;
        Ok(rows
            .iter()
            .find(|row| row.provider == option.shseclabel_provider(role))
            .map(|row| &*row.label == "true"))
    }

    /// Returns the role and all roles reachable from it through memberships that have the given membership option.
    fn reachable_roles(&self, role: Oid, option: Option<MembershipOption>) -> PgResult<Vec<Oid>> {
        let mut roles = vec![role];
        if let Some(today) = self.past_privileges_of(role) {
            return Ok(if option == Some(MembershipOption::Set) { roles } else { today.roles().to_vec() });
        }
        let (mut next, has_columns) = (0, Behavior::MembershipsByGrantor.is_enabled());
        let owner = self.database_by_oid(self.database())?.map_or(0, |row| row.datdba);
        while let Some(&member) = roles.get(next) {
            next += 1;
            let by_default = has_columns
                || option != Some(MembershipOption::Inherit)
                || self.role_by_oid(member)?.is_some_and(|row| row.rolinherit);
            for membership in self.direct_memberships(member)?.iter() {
                let named = match option {
                    None => None,
                    Some(MembershipOption::Inherit) if has_columns => Some(membership.inherit_option),
                    Some(MembershipOption::Set) if has_columns => Some(membership.set_option),
                    Some(option) => self.membership_option(membership.roleid, member, option)?,
                };
                if named.unwrap_or(by_default) && !roles.contains(&membership.roleid) {
                    roles.push(membership.roleid);
                }
            }
            if by_default && member == owner && !roles.contains(&DATABASE_OWNER_ROLE) {
                roles.push(DATABASE_OWNER_ROLE);
            }
        }
        Ok(roles)
    }

    /// Returns the database with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn database_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgDatabase>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::DatabaseByOid, oid),
            index::DATABASE_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns the database with this name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn database_by_name(&self, name: &str) -> PgResult<Option<Arc<PgDatabase>>> {
        let oid = self.cached_oid(KeyRef::by_name(LookupKind::DatabaseByName, 0, name), |store| {
            let row: Option<PgDatabase> = probe_one(store, index::DATABASE_NAME, &[Datum::text(name)])?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.database_by_oid(oid))
    }

    /// Returns the tablespace with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn tablespace_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgTablespace>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::TablespaceByOid, oid),
            index::TABLESPACE_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns the tablespace with this name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn tablespace_by_name(&self, name: &str) -> PgResult<Option<Arc<PgTablespace>>> {
        let oid = self.cached_oid(KeyRef::by_name(LookupKind::TablespaceByName, 0, name), |store| {
            let row: Option<PgTablespace> = probe_one(store, index::TABLESPACE_NAME, &[Datum::text(name)])?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.tablespace_by_oid(oid))
    }
}
