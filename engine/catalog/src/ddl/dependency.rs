//! Records dependencies between objects: in `pg_depend` within a database, and in `pg_shdepend` for dependencies on
//! roles and tablespaces.

use super::describe::object_row;
use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::index_oids as index;
use crate::rows::{PgDepend, PgShdepend};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_txn::LockMode;

/// `pg_shdepend.deptype` for the owner.
const DEPTYPE_OWNER: char = 'o';
/// `pg_shdepend.deptype` for a role that appears in the object's ACL.
const DEPTYPE_ACL: char = 'a';

impl Ddl<'_> {
    /// Records that `dependent` depends on `referenced`. Dependencies on pinned system objects are not recorded.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_dependency(
        &self,
        dependent: ObjectAddress,
        referenced: ObjectAddress,
        kind: DependencyKind,
    ) -> PgResult<()> {
        if referenced.is_pinned() || referenced.object == 0 {
            return Ok(());
        }
        // A field of a type is a column of the type's relation.
        if referenced.class == class::TYPE && referenced.sub_id != 0 {
            let base = self.catalog_view().base_type(referenced.object, -1)?.0;
            return self.record_dependency(
                dependent,
                ObjectAddress::column(
                    self.catalog_view().require_type(base)?.typrelid,
                    referenced.sub_id as i16,
                ),
                kind,
            );
        }
        if kind == DependencyKind::Normal && referenced.class != class::RELATION {
            self.lock_referenced_object(referenced)?;
            // An object that may store values of a row type also locks the type against changes to its attributes.
            if referenced.class == class::TYPE && [class::RELATION, class::TYPE].contains(&dependent.class) {
                self.store.lock_against_drop(referenced, LockMode::RowShare)?;
            }
        }
        self.insert(&PgDepend {
            classid: dependent.class,
            objid: dependent.object,
            objsubid: dependent.sub_id,
            refclassid: referenced.class,
            refobjid: referenced.object,
            refobjsubid: referenced.sub_id,
            deptype: kind.deptype_code(),
        })?;
        Ok(())
    }

    /// Records that a partitioned table compares its keys by this function, even if the function is pinned. See
    /// [`crate::CatalogView::has_routing_function`].
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_routing_function(&self, table: Oid, function: Oid) -> PgResult<()> {
        self.insert(&PgDepend {
            classid: class::RELATION,
            objid: table,
            objsubid: 0,
            refclassid: class::PROC,
            refobjid: function,
            refobjsubid: 0,
            deptype: DependencyKind::Normal.deptype_code(),
        })?;
        Ok(())
    }

    /// Locks a referenced object against being dropped, and fails if it was dropped concurrently. A DROP cannot see
    /// dependencies recorded by uncommitted transactions, so either the DROP or this transaction must wait for the
    /// other.
    fn lock_referenced_object(&self, object: ObjectAddress) -> PgResult<()> {
        if self.store.lock_against_drop(object, LockMode::AccessShare)?
            && let Some(newer) = self.store.at_newer_snapshot()?
            && object_row(&*newer, object)?.is_none()
        {
            let first = self.store.at_fixed_snapshot(crate::store::CatalogSnapshotChoice::Initial);
            for store in first.as_deref().into_iter().chain([self.store]) {
                if object_row(store, object)?.is_some() {
                    let by_kind = redoubt_version::Behavior::DroppedReferencesByKind.is_enabled();
                    let described = match object.class {
                        class::PROC if by_kind => "referenced function".to_owned(),
                        other if by_kind && other != class::ROLE => {
                            format!("referenced {}", super::ObjectIdentity::generic_type_name(other)?)
                        }
                        _ => Ddl::new(store, self.search_path).describe(object)?,
                    };
                    return Err(PgError::new(
                        code::UNDEFINED_OBJECT,
                        format!("{described} was concurrently dropped"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Like [`Ddl::record_dependency`], for several referenced objects. Duplicates are recorded only once.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_dependencies(
        &self,
        dependent: ObjectAddress,
        referenced: &[ObjectAddress],
        kind: DependencyKind,
    ) -> PgResult<()> {
        let mut unique = referenced.to_vec();
        unique.sort_unstable();
        unique.dedup();
        // A dependency on a column makes one on its whole relation redundant.
        unique.dedup_by(|column, whole| {
            let is_covered =
                column.class == class::RELATION && *whole == ObjectAddress::relation(column.object);
            if is_covered {
                *whole = *column;
            }
            is_covered
        });
        unique.iter().try_for_each(|object| self.record_dependency(dependent, *object, kind))
    }

    /// Returns the `pg_depend` rows in which `object` is the dependent.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_dependencies(&self, object: ObjectAddress) -> PgResult<Vec<PgDepend>> {
        let rows = self.find(index::DEPEND_DEPENDER, &object_key(object))?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Returns the `pg_depend` rows that reference `object` or one of its columns.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_dependents(&self, object: ObjectAddress) -> PgResult<Vec<PgDepend>> {
        let rows = self.find(index::DEPEND_REFERENCE, &object_key(object))?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Deletes the dependency records of `object`, including those of its columns if it is a whole relation. `kind` and
    /// `referenced_class`, if given, restrict which records are deleted.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn delete_dependencies(
        &self,
        object: ObjectAddress,
        kind: Option<DependencyKind>,
        referenced_class: Option<Oid>,
    ) -> PgResult<()> {
        for (id, row) in self.find::<PgDepend>(index::DEPEND_DEPENDER, &object_key(object))? {
            if kind.is_none_or(|kind| kind.deptype_code() == row.deptype)
                && referenced_class.is_none_or(|class| class == row.refclassid)
            {
                self.remove(id, &row)?;
            }
        }
        Ok(())
    }

    /// Deletes the record that `dependent` depends on `referenced`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn delete_dependency(&self, dependent: ObjectAddress, referenced: ObjectAddress) -> PgResult<()> {
        for (id, row) in self.find::<PgDepend>(index::DEPEND_DEPENDER, &object_key(dependent))? {
            let to = ObjectAddress { class: row.refclassid, object: row.refobjid, sub_id: row.refobjsubid };
            if to == referenced && row.objsubid == dependent.sub_id {
                self.remove(id, &row)?;
            }
        }
        Ok(())
    }

    /// Changes the dependencies of `dependent` on `from` into dependencies on `to`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn move_dependency(
        &self,
        dependent: ObjectAddress,
        from: ObjectAddress,
        to: ObjectAddress,
    ) -> PgResult<()> {
        if from.is_pinned() {
            return self.record_dependency(dependent, to, DependencyKind::Normal);
        }
        for (id, row) in self.find::<PgDepend>(index::DEPEND_DEPENDER, &object_key(dependent))? {
            if (row.refclassid, row.refobjid, row.refobjsubid) != (from.class, from.object, from.sub_id) {
                continue;
            }
            if to.is_pinned() {
                self.remove(id, &row)?;
            } else {
                if to.class != class::RELATION {
                    self.lock_referenced_object(to)?;
                }
                let new = PgDepend { refobjid: to.object, refobjsubid: to.sub_id, ..row.clone() };
                self.update(id, &row, &new)?;
            }
        }
        Ok(())
    }

    /// Records an object's dependency on its owner.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_owner(&self, object: ObjectAddress, owner: Oid) -> PgResult<()> {
        self.record_role_dependency(object, owner, DEPTYPE_OWNER)
    }

    /// Replaces an object's dependency on its old owner with one on `owner`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn change_owner_dependency(&self, object: ObjectAddress, owner: Oid) -> PgResult<()> {
        self.delete_shared_dependencies(object, Some(DEPTYPE_OWNER))?;
        // An owner's own privileges are not recorded.
        for (id, row) in self.find_shared_dependencies(object)? {
            if (row.deptype, row.objsubid, row.refobjid) == (DEPTYPE_ACL, object.sub_id, owner) {
                self.remove(id, &row)?;
            }
        }
        self.record_owner(object, owner)
    }

    /// Records an object's dependencies on the roles in its ACL, other than its owner.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_acl_roles(&self, object: ObjectAddress, owner: Oid, roles: &[Oid]) -> PgResult<()> {
        self.delete_shared_dependencies(object, Some(DEPTYPE_ACL))?;
        let mut roles: Vec<Oid> = roles.iter().copied().filter(|role| *role != 0 && *role != owner).collect();
        roles.sort_unstable();
        roles.dedup();
        roles.iter().try_for_each(|role| self.record_role_dependency(object, *role, DEPTYPE_ACL))
    }

    /// Records a policy's dependencies on the roles it applies to, replacing the previous ones.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn record_policy_roles(&self, policy: ObjectAddress, roles: &[Oid]) -> PgResult<()> {
        self.delete_shared_dependencies(policy, None)?;
        let roles: std::collections::BTreeSet<Oid> =
            roles.iter().copied().filter(|role| *role != 0).collect();
        roles.into_iter().try_for_each(|role| self.record_role_dependency(policy, role, 'r'))
    }

    /// Sets a relation's tablespace; 0 means the database's default. Only the catalogs change; no data is moved.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_tablespace(&self, relation: Oid, tablespace: Oid) -> PgResult<()> {
        self.change_relation(relation, |row| row.reltablespace = tablespace)?;
        self.record_tablespace_dependency(ObjectAddress::relation(relation), tablespace)
    }

    /// Sets a database's default tablespace. Only the catalogs change; no data is moved.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn set_database_tablespace(&self, database: Oid, tablespace: Oid) -> PgResult<()> {
        self.change_database(database, |row| row.dattablespace = tablespace)?;
        self.record_tablespace_dependency(ObjectAddress::new(class::DATABASE, database), tablespace)
    }

    fn record_tablespace_dependency(&self, object: ObjectAddress, tablespace: Oid) -> PgResult<()> {
        const DEPTYPE_TABLESPACE: char = 't';
        let place = ObjectAddress::new(class::TABLESPACE, tablespace);
        self.delete_shared_dependencies(object, Some(DEPTYPE_TABLESPACE))?;
        self.record_shared_dependency(object, place, DEPTYPE_TABLESPACE)
    }

    fn record_role_dependency(&self, object: ObjectAddress, role: Oid, deptype: char) -> PgResult<()> {
        self.record_shared_dependency(object, ObjectAddress::new(class::ROLE, role), deptype)
    }

    fn record_shared_dependency(
        &self,
        object: ObjectAddress,
        shared: ObjectAddress,
        deptype: char,
    ) -> PgResult<()> {
        if shared.is_pinned() {
            return Ok(());
        }
        self.lock_referenced_object(shared)?;
        self.insert(&PgShdepend {
            dbid: self.object_database(object),
            classid: object.class,
            objid: object.object,
            objsubid: object.sub_id,
            refclassid: shared.class,
            refobjid: shared.object,
            deptype,
        })?;
        Ok(())
    }

    /// Deletes an object's `pg_shdepend` rows. Without `deptype`, deletes all of them, including those of its columns.
    /// With it, deletes only that type, for exactly this object.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub(crate) fn delete_shared_dependencies(
        &self,
        object: ObjectAddress,
        deptype: Option<char>,
    ) -> PgResult<()> {
        for (id, row) in self.find_shared_dependencies(object)? {
            if deptype.is_none_or(|deptype| (deptype, object.sub_id) == (row.deptype, row.objsubid)) {
                self.remove(id, &row)?;
            }
        }
        Ok(())
    }

    fn find_shared_dependencies(&self, object: ObjectAddress) -> PgResult<Vec<(crate::RowId, PgShdepend)>> {
        let mut key = vec![Datum::Oid(self.object_database(object))];
        key.extend(object_key(object));
        self.find(index::SHDEPEND_DEPENDER, &key)
    }

    /// Returns the `pg_shdepend.dbid` for an object: the current database, or 0 for a shared object.
    fn object_database(&self, object: ObjectAddress) -> Oid {
        let shared = crate::system::system_catalog(object.class).is_some_and(|catalog| catalog.shared);
        if shared { 0 } else { self.catalog_view().database() }
    }
}

/// Returns the search key for an object in either `pg_depend` index. The key of a whole relation also matches its
/// columns.
fn object_key(object: ObjectAddress) -> Vec<Datum> {
    let mut key = vec![Datum::Oid(object.class), Datum::Oid(object.object)];
    if object.sub_id != 0 {
        key.push(Datum::Int4(object.sub_id));
    }
    key
}
