//! Roles and their memberships.

use super::{Ddl, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgAuthMembers, PgAuthid, PgDbRoleSetting, PgShdepend, PgShseclabel};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_version::Behavior;
use std::ops::Range;
use std::sync::Arc;

/// The OIDs of the roles that are created on a branch. A branch and its parent allocate the same OIDs to different
/// objects, but must agree on which role an OID means.
pub const BRANCH_ROLE_OIDS: Range<Oid> = 0x7FFF_0000..0x8000_0000;

/// A role membership option added in PostgreSQL 16. A version 15 cluster has no columns for these options, so they are
/// stored in a `pg_shseclabel` row, whose object is the member's OID and whose class is the OID of `pg_auth_members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipOption {
    /// Whether the member inherits the role's privileges. If unset, the member's `rolinherit` applies.
    Inherit,
    /// Whether the member may SET ROLE to the role. If the option is unset, the member may.
    Set,
}

impl MembershipOption {
    /// Returns the `pg_shseclabel.provider` under which this option is stored for a membership in `role`.
    pub(crate) fn shseclabel_provider(self, role: Oid) -> Arc<str> {
        format!("{} {role}", if self == MembershipOption::Inherit { "inherit" } else { "set" }).into()
    }
}

/// The definition of a role to create.
#[derive(Clone, Debug)]
pub struct NewRole {
    /// The `pg_authid` row. Its `oid` is assigned on creation.
    pub row: PgAuthid,
}

impl NewRole {
    /// Returns the definition of a role with no special attributes, not even LOGIN.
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
    /// Creates a role and returns its OID.
    ///
    /// # Errors
    /// `42710` if a role with that name exists, `42939` if the name is reserved.
    pub fn create_role(&self, new: &NewRole) -> PgResult<Oid> {
        self.check_role_name(&new.row.rolname)?;
        let mut oid = self.allocate_oid()?;
        while BRANCH_ROLE_OIDS.contains(&oid) {
            oid = self.allocate_oid()?;
        }
        self.insert(&PgAuthid { oid, ..new.row.clone() }).map(|_| oid)
    }

    /// Like [`Ddl::create_role`], with an OID from [`BRANCH_ROLE_OIDS`].
    ///
    /// # Errors
    /// Also `54000` if all those OIDs are in use.
    pub fn create_branch_role(&self, new: &NewRole) -> PgResult<Oid> {
        self.check_role_name(&new.row.rolname)?;
        for _ in BRANCH_ROLE_OIDS {
            let oid = BRANCH_ROLE_OIDS.start
                + self.allocate_oid()? % (BRANCH_ROLE_OIDS.end - BRANCH_ROLE_OIDS.start);
            if self.catalog_view().role_by_oid(oid)?.is_none() {
                return self.insert(&PgAuthid { oid, ..new.row.clone() }).map(|_| oid);
            }
        }
        Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "too many roles have been created on this branch"))
    }

    fn check_role_name(&self, name: &str) -> PgResult<()> {
        if name.starts_with("pg_") {
            return Err(PgError::new(code::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
                .detail("Role names starting with \"pg_\" are reserved."));
        }
        if matches!(name, "public" | "none") {
            return Err(PgError::new(code::RESERVED_NAME, format!("role name \"{name}\" is reserved")));
        }
        if self.catalog_view().role_by_name(name)?.is_some() {
            return Err(PgError::new(code::DUPLICATE_OBJECT, format!("role \"{name}\" already exists")));
        }
        Ok(())
    }

    /// Updates a role's row.
    ///
    /// # Errors
    /// `XX000` if there is no such role. Also fails if a catalog page cannot be written.
    pub fn change_role(&self, oid: Oid, edit: impl FnOnce(&mut PgAuthid)) -> PgResult<()> {
        self.update_by_oid(index::AUTHID_OID, oid, edit)
    }

    /// Renames a role.
    ///
    /// # Errors
    /// Same as [`Ddl::create_role`].
    pub fn rename_role(&self, oid: Oid, name: &str) -> PgResult<()> {
        self.check_role_name(name)?;
        let (_, old) = self.find_by_oid::<PgAuthid>(index::AUTHID_OID, oid)?;
        self.rename_role_in_labels(&old.rolname, Some(name))?;
        self.change_role(oid, |row| row.rolname = name.into())
    }

    /// Makes `member` a member of `role`, or updates the grantor and options of the existing membership.
    ///
    /// # Errors
    /// `0LP01` if `role` is a member of `member`.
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
            Ok(self.catalog_view().role_by_oid(oid)?.map_or_else(String::new, |row| row.rolname.to_string()))
        };
        if self.catalog_view().role_and_memberships(role, false)?.contains(&member) {
            return Err(PgError::new(
                code::INVALID_GRANT_OPERATION,
                format!("role \"{}\" is a member of role \"{}\"", name(role)?, name(member)?),
            ));
        }
        Ok(())
    }

    /// Updates one grantor's grant of a role, or creates it if the row has no OID yet.
    ///
    /// # Errors
    /// Same as [`Ddl::grant_role`].
    pub fn store_role_grant(&self, mut row: PgAuthMembers) -> PgResult<()> {
        if row.oid != 0 {
            return self.update_by_oid(index::AUTH_MEMBERS_OID, row.oid, |old| *old = row);
        }
        self.check_no_cycle(row.roleid, row.member)?;
        row.oid = self.allocate_oid()?;
        self.insert(&row)?;
        self.record_acl_roles(ObjectAddress::new(class::MEMBERSHIP, row.oid), 0, &[row.grantor])
    }

    /// Removes one grantor's grant of a role.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn remove_role_grant(&self, oid: Oid) -> PgResult<()> {
        self.record_acl_roles(ObjectAddress::new(class::MEMBERSHIP, oid), 0, &[])?;
        self.remove_all::<PgAuthMembers>(index::AUTH_MEMBERS_OID, &[Datum::Oid(oid)])
    }

    /// Removes all memberships in which `role` is either the granted role or the member.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn remove_memberships(&self, role: Oid) -> PgResult<()> {
        for side in [index::AUTH_MEMBERS_ROLE, index::AUTH_MEMBERS_MEMBER] {
            for (_, row) in self.find::<PgAuthMembers>(side, &[Datum::Oid(role)])? {
                if Behavior::MembershipsByGrantor.is_enabled() {
                    self.remove_role_grant(row.oid)?;
                } else {
                    self.revoke_role(row.roleid, row.member, false)?;
                }
            }
        }
        Ok(())
    }

    /// Revokes a membership, or only its admin option. Returns false if the membership does not exist.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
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

    /// Stores a membership option, or removes it if `value` is `None`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_membership_option(
        &self,
        role: Oid,
        member: Oid,
        option: MembershipOption,
        value: Option<bool>,
    ) -> PgResult<()> {
        self.label_option(role, member, option, value)?;
        let (classoid, provider) = (class::MEMBERSHIP, option.shseclabel_provider(role));
        let key = [Datum::Oid(member), Datum::Oid(classoid), Datum::Text(provider.clone())];
        self.remove_all::<PgShseclabel>(index::SHSECLABEL_OBJECT, &key)?;
        let Some(value) = value else { return Ok(()) };
        self.insert(&PgShseclabel { objoid: member, classoid, provider, label: value.to_string().into() })
            .map(drop)
    }

    /// Removes a role, its memberships and its settings.
    ///
    /// # Errors
    /// `2BP01` if the role owns an object or appears in an ACL.
    pub fn drop_role(&self, oid: Oid) -> PgResult<()> {
        let (id, row) = self.find_by_oid::<PgAuthid>(index::AUTHID_OID, oid)?;
        if ObjectAddress::new(class::ROLE, oid).is_pinned() {
            return Err(PgError::new(
                code::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("cannot drop role {} because it is required by the database system", row.rolname),
            ));
        }
        let details = self.describe_role_dependents(oid)?;
        if !details.is_empty() {
            return Err(PgError::new(
                code::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("role \"{}\" cannot be dropped because some objects depend on it", row.rolname),
            )
            .detail(details.join("\n")));
        }
        self.remove_memberships(oid)?;
        self.store_label(oid, &std::collections::BTreeSet::new())?;
        self.rename_role_in_labels(&row.rolname, None)?;
        for (id, setting) in crate::store::scan_rows::<PgDbRoleSetting>(self.store)? {
            if setting.setrole == oid {
                self.remove(id, &setting)?;
            }
        }
        self.set_comment(ObjectAddress::new(class::ROLE, oid), None)?;
        self.remove(id, &row)
    }

    /// Describes the objects that depend on a role: one line per object, in OID order, and one summary line per other
    /// database.
    fn describe_role_dependents(&self, role: Oid) -> PgResult<Vec<String>> {
        let key = [Datum::Oid(class::ROLE), Datum::Oid(role)];
        let mut rows: Vec<PgShdepend> =
            self.find(index::SHDEPEND_REFERENCE, &key)?.into_iter().map(|(_, row)| row).collect();
        rows.sort_by_key(|row| (row.dbid, row.objid, row.classid, row.objsubid));
        let here = self.catalog_view().database();
        let (own, elsewhere): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.dbid == here || row.dbid == 0);
        let mut lines = Vec::new();
        // A multirange type is dropped with its range type, so list only the range type.
        let is_own_type = |row: &PgShdepend| (row.classid, row.deptype) == (class::TYPE, 'o');
        let mut implied = std::collections::BTreeSet::new();
        for row in own
            .iter()
            .filter(|row| is_own_type(row) && redoubt_version::Behavior::MultirangesFollowRanges.is_enabled())
        {
            implied.extend(
                self.catalog_view()
                    .range_type(row.objid)?
                    .map(|range| range.multirange_oid)
                    .filter(|oid| *oid != row.objid),
            );
        }
        for row in own.iter().filter(|row| !(is_own_type(row) && implied.contains(&row.objid))) {
            let object = ObjectAddress { class: row.classid, object: row.objid, sub_id: row.objsubid };
            let object = self.describe(object)?;
            lines.push(match row.deptype {
                'o' => format!("owner of {object}"),
                'a' => format!("privileges for {object}"),
                'r' => format!("target of {object}"),
                _ => object,
            });
        }
        for database in elsewhere.chunk_by(|a, b| a.dbid == b.dbid) {
            let name = self.catalog_view().database_by_oid(database[0].dbid)?;
            let name = name.map_or_else(String::new, |row| row.datname.to_string());
            let objects = if database.len() == 1 { "object" } else { "objects" };
            lines.push(format!("{} {objects} in database {name}", database.len()));
        }
        Ok(lines)
    }
}
