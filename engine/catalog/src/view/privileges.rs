//! Privilege checks: the privileges that a role has on an object, including inherited ones.

use super::{CatalogView, PastPrivileges};
use crate::RelKind;
use crate::acl::{Acl, AclObjectKind, Privileges};
use crate::relation::Relation;
use crate::rows::{PgClass, PgParameterAcl};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_version::{Behavior, is_built_in};

/// The OID of the predefined role `pg_read_all_data`.
const READ_ALL_DATA_ROLE: Oid = 6181;
const WRITE_ALL_DATA_ROLE: Oid = 6182;
/// The OID of the predefined role `pg_maintain`.
const MAINTAIN_ROLE: Oid = 6337;
/// The OID of the predefined role `pg_manage_branches`.
pub const MANAGE_BRANCHES_ROLE: Oid = 8990;
/// The OID of the predefined role `pg_read_past`.
pub const READ_PAST_ROLE: Oid = 8991;

impl CatalogView<'_> {
    /// Returns the `pg_attribute` rows of a relation's system columns.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn system_columns(&self, relation: Oid) -> PgResult<Vec<crate::rows::PgAttribute>> {
        let mut rows: Vec<crate::rows::PgAttribute> =
            self.probe(crate::index_oids::ATTRIBUTE_ATTNUM, &[redoubt_functions::Datum::Oid(relation)])?;
        rows.retain(|row| row.attnum < 0);
        Ok(rows)
    }

    /// Whether the role is a superuser.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_superuser(&self, role: Oid) -> PgResult<bool> {
        Ok(self.role_by_oid(role)?.is_some_and(|row| row.rolsuper))
    }

    /// Whether `role` has the privileges of the role `of`: it is that role, inherits from it, or is a superuser.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn has_privileges_of(&self, role: Oid, of: Oid) -> PgResult<bool> {
        Ok(role == of || self.is_superuser(role)? || self.role_and_memberships(role, true)?.contains(&of))
    }

    /// Whether row security restricts a role on a table that has it enabled.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn row_security_restricts(&self, role: Oid, owner: Oid, is_forced: bool) -> PgResult<bool> {
        Ok(!self.role_by_oid(role)?.is_some_and(|row| row.rolsuper || row.rolbypassrls)
            && (is_forced || !self.has_privileges_of(role, owner)?))
    }

    /// Whether a role may VACUUM, ANALYZE, REINDEX, CLUSTER and REFRESH a relation.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn may_maintain(&self, role: Oid, class: &PgClass) -> PgResult<bool> {
        let without_entry = Behavior::MaintainPrivilege.select_if_enabled(MAINTAIN_ROLE, class.relowner);
        Ok(self.has_privileges_of(role, without_entry)?
            || self
                .privileges_on_object(role, AclObjectKind::Table, class.relowner, class.relacl.as_ref())?
                .contains(Privileges::MAINTAIN))
    }

    /// Whether a role has the privileges of `pg_maintain`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn has_pg_maintain(&self, role: Oid) -> PgResult<bool> {
        Ok(Behavior::MaintainPrivilege.is_enabled() && self.has_privileges_of(role, MAINTAIN_ROLE)?)
    }

    /// Returns the `pg_parameter_acl` row of a configuration parameter, if it has one.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn parameter_acl(&self, name: &str) -> PgResult<Option<PgParameterAcl>> {
        let key = [redoubt_functions::Datum::text(name.to_ascii_lowercase())];
        Ok(self.probe(crate::index_oids::PARAMETER_ACL_NAME, &key)?.pop())
    }

    /// Whether a role has been granted a privilege on a configuration parameter.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_granted_on_parameter(&self, role: Oid, name: &str, privilege: Privileges) -> PgResult<bool> {
        let Some(acl) = self.parameter_acl(name)?.and_then(|row| row.paracl) else { return Ok(false) };
        if self.past_privileges_of(role).is_some() {
            return Ok(false);
        }
        let roles = self.role_and_memberships(role, true)?;
        Ok(acl.effective_privileges(|role| roles.contains(&role)).contains(privilege))
    }

    /// Whether `role` is a member of the role `of`, regardless of membership options, or is a superuser.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_member_of(&self, role: Oid, of: Oid) -> PgResult<bool> {
        Ok(role == of || self.is_superuser(role)? || self.role_and_memberships(role, false)?.contains(&of))
    }

    /// Returns a role's privileges on an object. Superusers have all privileges. Other roles have those that the ACL
    /// (or the default ACL) grants to them and to the roles they inherit from.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn privileges_on_object(
        &self,
        role: Oid,
        kind: AclObjectKind,
        owner: Oid,
        acl: Option<&Acl>,
    ) -> PgResult<Privileges> {
        if self.past_privileges_of(role).is_some() {
            return Ok(PastPrivileges::on_object(kind, acl));
        }
        if self.is_superuser(role)? {
            return Ok(kind.all_privileges());
        }
        let default;
        let acl = match acl {
            Some(acl) => acl,
            None if role == owner => return Ok(kind.all_privileges()),
            None => {
                default = Acl::default_for_kind(kind, owner);
                &default
            }
        };
        let roles = self.role_and_memberships(role, true)?;
        let held = acl.effective_privileges(|grantee| roles.contains(&grantee));
        let of_administrators = match kind {
            AclObjectKind::Database => Privileges::CONNECT,
            AclObjectKind::ForeignDataWrapper => Privileges::USAGE,
            _ => Privileges::NONE,
        };
        if !held.contains(of_administrators) && self.is_rds_administrator(role)? {
            return Ok(held.union(of_administrators));
        }
        let reaches_all = matches!(kind, AclObjectKind::Schema)
            && [READ_ALL_DATA_ROLE, WRITE_ALL_DATA_ROLE].iter().any(|all| roles.contains(all));
        Ok(if reaches_all { held.union(Privileges::USAGE) } else { held })
    }

    /// Returns a role's relation-level privileges on a table, view or sequence. Only superusers may write to system
    /// catalogs.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn privileges_on_relation(&self, role: Oid, relation: &Relation) -> PgResult<Privileges> {
        if let Some(today) = self.past_privileges_of(role) {
            return today.on_relation(self, relation, None);
        }
        let kind =
            if relation.kind == RelKind::Sequence { AclObjectKind::Sequence } else { AclObjectKind::Table };
        let acl = relation.class.relacl.as_ref();
        let mut held = self.privileges_on_object(role, kind, relation.owner, acl)?;
        let read = Privileges::SELECT;
        let write = Privileges::INSERT.union(Privileges::UPDATE).union(Privileges::DELETE);
        if !held.contains(read)
            && self.has_privileges_of(role, READ_ALL_DATA_ROLE)?
            && !self.is_excluded_from_read_all_data(relation)?
        {
            held = held.union(read);
        }
        if !held.contains(write)
            && self.has_privileges_of(role, WRITE_ALL_DATA_ROLE)?
            && !self.is_excluded_from_write_all_data(relation)?
        {
            held = held.union(write);
        }
        if !held.contains(Privileges::MAINTAIN) && self.has_pg_maintain(role)? {
            held = held.union(Privileges::MAINTAIN);
        }
        let is_catalog = relation.namespace == crate::ddl::PG_CATALOG
            && is_built_in(relation.oid)
            && relation.kind != RelKind::View;
        if is_catalog && !self.is_superuser(role)? {
            held = held.minus(write.union(Privileges::TRUNCATE));
        }
        Ok(held)
    }

    /// Returns a role's column-level privileges on one column. Table-level privileges are not included.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn privileges_on_column(&self, role: Oid, relation: &Relation, attnum: i16) -> PgResult<Privileges> {
        if let Some(today) = self.past_privileges_of(role) {
            return today.on_relation(self, relation, Some(attnum));
        }
        let system = if attnum < 0 { self.system_columns(relation.oid)? } else { Vec::new() };
        let column = usize::try_from(attnum - 1).ok().and_then(|at| relation.attributes.get(at));
        let column = column.or_else(|| system.iter().find(|row| row.attnum == attnum));
        let Some(acl) = column.and_then(|column| column.attacl.as_ref()) else {
            return Ok(Privileges::NONE);
        };
        self.privileges_on_object(role, AclObjectKind::Column, relation.owner, Some(acl))
    }
}
