//! Default privileges for newly created objects: ALTER DEFAULT PRIVILEGES (`pg_default_acl`).

use super::{Ddl, DeletionBehavior, ObjectAddress, ObjectDependencies, class};
use crate::acl::{Acl, AclItem, AclObjectKind};
use crate::rows::PgDefaultAcl;
use crate::store::RowId;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

/// The OID of the system index `pg_default_acl_role_nsp_obj_index`.
const DEFAULT_ACL_ROLE_INDEX: Oid = 827;

impl Ddl<'_> {
    pub(super) fn apply_default_type_acl(&self, row: &crate::rows::PgType) -> PgResult<()> {
        match self.initial_acl('T', AclObjectKind::Type, row.typowner, row.typnamespace)? {
            None => Ok(()),
            acl => self.set_type_acl(row.oid, acl),
        }
    }

    /// Finds the default ACL for objects of kind `letter` (`pg_default_acl.defaclobjtype`) that `role` creates in
    /// `schema`. Schema 0 means all schemas.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_default_acl(
        &self,
        role: Oid,
        schema: Oid,
        letter: char,
    ) -> PgResult<Option<(RowId, PgDefaultAcl)>> {
        let rows =
            self.find::<PgDefaultAcl>(DEFAULT_ACL_ROLE_INDEX, &[Datum::Oid(role), Datum::Oid(schema)])?;
        Ok(rows.into_iter().find(|(_, row)| row.defaclobjtype == letter))
    }

    /// Sets or removes the default ACL that [`Ddl::find_default_acl`] returns.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_default_acl(&self, role: Oid, schema: Oid, letter: char, acl: Option<Acl>) -> PgResult<()> {
        let known = self.find_default_acl(role, schema, letter)?;
        let address = |oid| ObjectAddress::new(class::DEFAULT_ACL, oid);
        match (known, acl) {
            (None, None) => Ok(()),
            (Some((_, row)), None) => {
                self.drop_objects(&[address(row.oid)], DeletionBehavior::Restrict)?;
                Ok(())
            }
            (Some((id, old)), Some(acl)) => {
                let roles = super::relations::acl_roles(&acl);
                self.update(id, &old, &PgDefaultAcl { defaclacl: acl, ..old.clone() })?;
                self.record_acl_roles(address(old.oid), role, &roles)
            }
            (None, Some(acl)) => {
                let oid = self.allocate_oid()?;
                let roles = super::relations::acl_roles(&acl);
                let row = PgDefaultAcl {
                    oid,
                    defaclrole: role,
                    defaclnamespace: schema,
                    defaclobjtype: letter,
                    defaclacl: acl,
                };
                let schema = [ObjectAddress::new(class::NAMESPACE, schema)];
                let automatic: &[ObjectAddress] = if schema[0].object == 0 { &[] } else { &schema };
                self.create_object(
                    &row,
                    oid,
                    &ObjectDependencies { owner: role, automatic, ..ObjectDependencies::default() },
                )?;
                self.record_acl_roles(address(oid), role, &roles)
            }
        }
    }

    /// Returns the initial ACL of a new object, merging the global default privileges with those of its schema. `None`
    /// means the built-in default for its kind.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn initial_acl(
        &self,
        letter: char,
        kind: AclObjectKind,
        owner: Oid,
        schema: Oid,
    ) -> PgResult<Option<Acl>> {
        let everywhere = self.find_default_acl(owner, 0, letter)?;
        let here = match schema {
            0 => None,
            schema => self.find_default_acl(owner, schema, letter)?,
        };
        if everywhere.is_none() && here.is_none() {
            return Ok(None);
        }
        let default = Acl::default_for_kind(kind, owner);
        let base = everywhere.map_or_else(|| default.clone(), |(_, row)| row.defaclacl);
        let mut items: Vec<AclItem> = base.0.to_vec();
        for item in here.iter().flat_map(|(_, row)| row.defaclacl.0.iter()) {
            match items
                .iter_mut()
                .find(|known| (known.grantee, known.grantor) == (item.grantee, item.grantor))
            {
                Some(known) => {
                    known.privileges = known.privileges.union(item.privileges);
                    known.grant_options = known.grant_options.union(item.grant_options);
                }
                None => items.push(*item),
            }
        }
        items.sort_by_key(|item| (item.grantee, item.grantor));
        Ok(Some(Acl(items.into())).filter(|acl| !have_same_items(acl, &default)))
    }
}

/// Whether two ACLs contain the same items, in any order.
pub fn have_same_items(a: &Acl, b: &Acl) -> bool {
    a.0.len() == b.0.len() && a.0.iter().all(|item| b.0.contains(item))
}
