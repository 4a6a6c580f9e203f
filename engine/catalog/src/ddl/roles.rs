//! Roles and their memberships.

use super::{Ddl, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgAuthMembers, PgAuthid, PgDbRoleSetting, PgShdepend, PgShseclabel};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_version::Behavior;
use std::sync::Arc;

/// An option of a membership that PostgreSQL 16 added. A cluster of 15 has no columns for them, so they lie in
/// `pg_shseclabel`, under the member's OID and the class of memberships.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipOption {
    /// The member has the role's privileges. Without it, the member's `rolinherit` decides.
    Inherit,
    /// The member may SET ROLE. Without it, it may.
    Set,
}

impl MembershipOption {
    /// Its `provider`, for a membership in this role.
    pub(crate) fn key(self, role: Oid) -> Arc<str> {
        format!("{} {role}", if self == MembershipOption::Inherit { "inherit" } else { "set" }).into()
    }
}

/// A role to be made.
#[derive(Clone, Debug)]
pub struct NewRole {
    /// Its row; `oid` is filled in.
    pub row: PgAuthid,
}

impl NewRole {
    /// A role that may nothing, not even log in.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        NewRole {
            row: PgAuthid {
                oid: 0,
                rolname: name.into(),
                rolsuper: false,
                rolinherit: true,
                rolcreaterole: false,
                rolcreatedb: false,
                rolcanlogin: false,
                rolreplication: false,
                rolbypassrls: false,
                rolconnlimit: -1,
                rolpassword: None,
                rolvaliduntil: None,
            },
        }
    }
}

impl Ddl<'_> {
    /// Makes a role and returns its OID.
    ///
    /// # Errors
    /// `42710` when there is one of that name, `42939` when the name is reserved.
    pub fn create_role(&self, new: &NewRole) -> PgResult<Oid> {
        self.check_role_name(&new.row.rolname)?;
        let oid = self.allocate_oid()?;
        self.insert(&PgAuthid { oid, ..new.row.clone() })?;
        Ok(oid)
    }

    fn check_role_name(&self, name: &str) -> PgResult<()> {
        if name.starts_with("pg_") {
            return Err(PgError::new(code::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
                .detail("Role names starting with \"pg_\" are reserved."));
        }
        if matches!(name, "public" | "none") {
            return Err(PgError::new(code::RESERVED_NAME, format!("role name \"{name}\" is reserved")));
        }
        if self.view().role_by_name(name)?.is_some() {
            return Err(PgError::new(code::DUPLICATE_OBJECT, format!("role \"{name}\" already exists")));
        }
        Ok(())
    }

    /// Changes a role's row.
    ///
    /// # Errors
    /// `XX000` when there is no such role; those of writing pages.
    pub fn change_role(&self, oid: Oid, edit: impl FnOnce(&mut PgAuthid)) -> PgResult<()> {
        self.change(index::AUTHID_OID, oid, edit)
    }

    /// Renames a role.
    ///
    /// # Errors
    /// As for [`Ddl::create_role`].
    pub fn rename_role(&self, oid: Oid, name: &str) -> PgResult<()> {
        self.check_role_name(name)?;
        self.change_role(oid, |row| row.rolname = name.into())
    }

    /// Makes `member` a member of `role`, or changes the terms on which it is one.
    ///
    /// # Errors
    /// `0LP01` when `role` is a member of `member`.
    pub fn grant_role(&self, role: Oid, member: Oid, grantor: Oid, admin_option: bool) -> PgResult<()> {
        self.check_no_cycle(role, member)?;
        let row = PgAuthMembers {
            oid: 0,
            roleid: role,
            member,
            grantor,
            admin_option,
            inherit_option: true,
            set_option: true,
        };
        let key = [Datum::Oid(role), Datum::Oid(member)];
        match self.find::<PgAuthMembers>(index::AUTH_MEMBERS_ROLE, &key)?.pop() {
            Some((id, old)) => self.update(id, &old, &row),
            None => self.insert(&row).map(|_| ()),
        }
    }

    fn check_no_cycle(&self, role: Oid, member: Oid) -> PgResult<()> {
        let name = |oid| -> PgResult<String> {
            Ok(self.view().role_by_oid(oid)?.map_or_else(String::new, |row| row.rolname.to_string()))
        };
        if self.view().roles_of(role, false)?.contains(&member) {
            return Err(PgError::new(
                code::INVALID_GRANT_OPERATION,
                format!("role \"{}\" is a member of role \"{}\"", name(role)?, name(member)?),
            ));
        }
        Ok(())
    }

    /// Changes one grantor's grant of a role, or makes it if it has no OID yet.
    ///
    /// # Errors
    /// As for [`Ddl::grant_role`].
    pub fn store_role_grant(&self, mut row: PgAuthMembers) -> PgResult<()> {
        if row.oid != 0 {
            return self.change(index::AUTH_MEMBERS_OID, row.oid, |old| *old = row);
        }
        self.check_no_cycle(row.roleid, row.member)?;
        row.oid = self.allocate_oid()?;
        self.insert(&row)?;
        self.record_acl_roles(ObjectAddress::new(class::MEMBERSHIP, row.oid), 0, &[row.grantor])
    }

    /// Removes one grantor's grant of a role.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn remove_role_grant(&self, oid: Oid) -> PgResult<()> {
        self.record_acl_roles(ObjectAddress::new(class::MEMBERSHIP, oid), 0, &[])?;
        self.remove_all::<PgAuthMembers>(index::AUTH_MEMBERS_OID, &[Datum::Oid(oid)])
    }

    /// Ends the memberships in a role and those of it.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn end_memberships(&self, role: Oid) -> PgResult<()> {
        for side in [index::AUTH_MEMBERS_ROLE, index::AUTH_MEMBERS_MEMBER] {
            for (_, row) in self.find::<PgAuthMembers>(side, &[Datum::Oid(role)])? {
                if Behavior::MembershipsByGrantor.is_on() {
                    self.remove_role_grant(row.oid)?;
                } else {
                    self.revoke_role(row.roleid, row.member, false)?;
                }
            }
        }
        Ok(())
    }

    /// Ends a membership, or only its admin option. False when there was none.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn revoke_role(&self, role: Oid, member: Oid, only_admin_option: bool) -> PgResult<bool> {
        let key = [Datum::Oid(role), Datum::Oid(member)];
        let Some((id, old)) = self.find::<PgAuthMembers>(index::AUTH_MEMBERS_ROLE, &key)?.pop() else {
            return Ok(false);
        };
        if only_admin_option {
            self.update(id, &old, &PgAuthMembers { admin_option: false, ..old.clone() })?;
        } else {
            self.remove(id, &old)?;
            for option in [MembershipOption::Inherit, MembershipOption::Set] {
                self.set_membership_option(role, member, option, None)?;
            }
        }
        Ok(true)
    }

    /// Records an option of a membership, or forgets it.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn set_membership_option(
        &self,
        role: Oid,
        member: Oid,
        option: MembershipOption,
        value: Option<bool>,
    ) -> PgResult<()> {
        let (classoid, provider) = (class::MEMBERSHIP, option.key(role));
        let key = [Datum::Oid(member), Datum::Oid(classoid), Datum::Text(provider.clone())];
        self.remove_all::<PgShseclabel>(index::SHSECLABEL_OBJECT, &key)?;
        let Some(value) = value else { return Ok(()) };
        self.insert(&PgShseclabel { objoid: member, classoid, provider, label: value.to_string().into() })
            .map(drop)
    }

    /// Removes a role, its memberships and its settings.
    ///
    /// # Errors
    /// `2BP01` when something belongs to it or names it in its privileges.
    pub fn drop_role(&self, oid: Oid) -> PgResult<()> {
        let (id, row) = self.find_oid::<PgAuthid>(index::AUTHID_OID, oid)?;
        if ObjectAddress::new(class::ROLE, oid).is_pinned() {
            return Err(PgError::new(
                code::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("cannot drop role {} because it is required by the database system", row.rolname),
            ));
        }
        let details = self.role_dependents(oid)?;
        if !details.is_empty() {
            return Err(PgError::new(
                code::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("role \"{}\" cannot be dropped because some objects depend on it", row.rolname),
            )
            .detail(details.join("\n")));
        }
        self.end_memberships(oid)?;
        for (id, setting) in crate::store::scan_rows::<PgDbRoleSetting>(self.store)? {
            if setting.setrole == oid {
                self.remove(id, &setting)?;
            }
        }
        self.set_comment(ObjectAddress::new(class::ROLE, oid), None)?;
        self.remove(id, &row)
    }

    /// One line for each object that needs a role, in order of object, and one for each other database.
    fn role_dependents(&self, role: Oid) -> PgResult<Vec<String>> {
        let key = [Datum::Oid(class::ROLE), Datum::Oid(role)];
        let mut rows: Vec<PgShdepend> =
            self.find(index::SHDEPEND_REFERENCE, &key)?.into_iter().map(|(_, row)| row).collect();
        rows.sort_by_key(|row| (row.dbid, row.objid, row.classid, row.objsubid));
        let here = self.view().database();
        let (own, elsewhere): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.dbid == here || row.dbid == 0);
        let mut lines = Vec::new();
        // A multirange type goes with its range type, so that only that is named.
        let is_own_type = |row: &PgShdepend| (row.classid, row.deptype) == (class::TYPE, 'o');
        let mut implied = std::collections::BTreeSet::new();
        for row in own
            .iter()
            .filter(|row| is_own_type(row) && redoubt_version::Behavior::MultirangesFollowRanges.is_on())
        {
            implied.extend(
                self.view()
                    .range_type(row.objid)?
                    .map(|range| range.multirange)
                    .filter(|oid| *oid != row.objid),
            );
        }
        for row in own.iter().filter(|row| !(is_own_type(row) && implied.contains(&row.objid))) {
            let object = ObjectAddress { class: row.classid, object: row.objid, sub: row.objsubid };
            let object = self.describe(object)?;
            lines.push(match row.deptype {
                'o' => format!("owner of {object}"),
                'a' => format!("privileges for {object}"),
                'r' => format!("target of {object}"),
                _ => object,
            });
        }
        for database in elsewhere.chunk_by(|a, b| a.dbid == b.dbid) {
            let name = self.view().database_by_oid(database[0].dbid)?;
            let name = name.map_or_else(String::new, |row| row.datname.to_string());
            let objects = if database.len() == 1 { "object" } else { "objects" };
            lines.push(format!("{} {objects} in database {name}", database.len()));
        }
        Ok(lines)
    }
}
