//! Creates and alters whole relations: the `pg_class` row and the objects that accompany it.

use super::columns::NewColumn;
use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::acl::{Acl, AclObjectKind};
use crate::index_oids as index;
use crate::relation::{Relation, has_storage};
use crate::rows::{PgAttribute, PgClass, PgInherits, PgType};
use crate::{RelKind, RelPersistence};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// The OID of the `heap` table access method.
const HEAP_METHOD_OID: Oid = 2;

/// The definition of a relation to create. Its indexes, constraints and defaults are added separately.
#[derive(Clone, Debug)]
pub struct NewRelation {
    /// The relation's OID, if one was allocated in advance.
    pub oid: Option<Oid>,
    /// The relation name.
    pub name: Arc<str>,
    /// The relation's schema.
    pub namespace: Oid,
    /// The kind of relation (`pg_class.relkind`).
    pub kind: RelKind,
    /// The owning role.
    pub owner: Oid,
    /// The `relpersistence`: `p` permanent, `u` unlogged or `t` temporary.
    pub persistence: RelPersistence,
    /// The access method of a table or materialized view. 0 for other kinds.
    pub method: Oid,
    /// The tablespace, or 0 for the database's default.
    pub tablespace: Oid,
    /// The relation's columns.
    pub columns: Vec<NewColumn>,
    /// The relation's storage parameters (`reloptions`), as `name=value` strings.
    pub options: Option<Vec<Arc<str>>>,
    /// The composite type of a typed table, or 0.
    pub of_type: Oid,
    /// Whether the relation is a partition.
    pub is_partition: bool,
    /// The relation's ACL, or `None` for the default privileges.
    pub acl: Option<Acl>,
}

impl NewRelation {
    /// Returns the definition of a permanent relation of the given kind, with no columns.
    pub fn new(kind: RelKind, namespace: Oid, name: impl Into<Arc<str>>, owner: Oid) -> Self {
        NewRelation {
            oid: None,
            name: name.into(),
            namespace,
            kind,
            owner,
            persistence: RelPersistence::Permanent,
            method: if matches!(kind, RelKind::Table | RelKind::MatView | RelKind::ToastTable) {
                HEAP_METHOD_OID
            } else {
                0
            },
            tablespace: 0,
            columns: Vec::new(),
            options: None,
            of_type: 0,
            is_partition: false,
            acl: None,
        }
    }
}

/// Whether relations of this kind have a row type. Sequences, TOAST tables and indexes do not.
fn has_row_type(kind: RelKind) -> bool {
    !matches!(kind, RelKind::Sequence | RelKind::ToastTable | RelKind::Index | RelKind::PartitionedIndex)
}

impl Ddl<'_> {
    /// Creates a relation with its row type, columns, storage and dependencies, and returns its OID.
    ///
    /// # Errors
    /// `42P07` if the schema has a relation with that name, `42710` if it has a type with that name, or an error for
    /// invalid columns.
    pub fn create_relation(&self, new: &NewRelation) -> PgResult<Oid> {
        self.check_columns(new.kind, &new.columns)?;
        self.check_relation_name(new.namespace, &new.name)?;
        if has_row_type(new.kind) {
            self.check_row_type_name(new.namespace, &new.name)?;
        }
        let oid = new.oid.map_or_else(|| self.allocate_oid(), Ok)?;
        let (array, row_type) =
            if has_row_type(new.kind) { (self.allocate_oid()?, self.allocate_oid()?) } else { (0, 0) };
        if has_storage(new.kind) {
            self.store.create_storage(RelNode(oid), oid, None, new.persistence)?;
        }
        // If two transactions concurrently create tables with the same name, the second fails on the row type, as in
        // PostgreSQL.
        if row_type != 0 {
            self.create_row_type(new, oid, row_type, array)?;
        }
        let with_acl;
        let new = match self.initial_relation_acl(new)? {
            Some(acl) => {
                with_acl = NewRelation { acl: Some(acl), ..new.clone() };
                &with_acl
            }
            None => new,
        };
        self.insert(&class_row(new, oid, row_type))?;
        self.insert_columns(oid, new.kind, &new.columns)?;
        self.record_relation_dependencies(new, oid)?;
        Ok(oid)
    }

    /// Returns the ACL that ALTER DEFAULT PRIVILEGES specifies for a new relation of this kind and owner.
    fn initial_relation_acl(&self, new: &NewRelation) -> PgResult<Option<Acl>> {
        match new.kind {
            _ if new.acl.is_some() => Ok(None),
            RelKind::Sequence => self.initial_acl('S', AclObjectKind::Sequence, new.owner, new.namespace),
            RelKind::Table
            | RelKind::View
            | RelKind::MatView
            | RelKind::PartitionedTable
            | RelKind::ForeignTable => self.initial_acl('r', AclObjectKind::Table, new.owner, new.namespace),
            _ => Ok(None),
        }
    }

    /// Checks that a schema has no relation with this name.
    ///
    /// # Errors
    /// `42P07` if it has one.
    pub fn check_relation_name(&self, namespace: Oid, name: &str) -> PgResult<()> {
        match self.catalog_view().relation_oid(namespace, name)? {
            Some(_) => {
                Err(PgError::new(code::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")))
            }
            None => Ok(()),
        }
    }

    fn check_row_type_name(&self, namespace: Oid, name: &str) -> PgResult<()> {
        let Some(found) = self.catalog_view().type_by_name(namespace, name)? else { return Ok(()) };
        if self.rename_conflicting_array_type(&found.row)? {
            return Ok(());
        }
        Err(PgError::new(code::DUPLICATE_OBJECT, format!("type \"{name}\" already exists")).hint(
            "A relation has an associated type of the same name, \
             so you must use a name that doesn't conflict with any existing type.",
        ))
    }

    fn create_row_type(&self, new: &NewRelation, relation: Oid, row_type: Oid, array: Oid) -> PgResult<()> {
        let row = PgType {
            typrelid: relation,
            typarray: array,
            ..super::types::composite_row(row_type, &new.name, new.namespace, new.owner)
        };
        self.insert(&row)?;
        let address = ObjectAddress::type_(row_type);
        if new.kind == RelKind::CompositeType {
            // For a standalone composite type, the type is the main object and the relation depends on it internally.
            self.record_dependency(ObjectAddress::relation(relation), address, DependencyKind::Internal)?;
            self.record_dependency(
                address,
                ObjectAddress::new(class::NAMESPACE, new.namespace),
                DependencyKind::Normal,
            )?;
            self.record_owner(address, new.owner)?;
            self.apply_default_type_acl(&row)?;
        } else {
            self.record_dependency(address, ObjectAddress::relation(relation), DependencyKind::Internal)?;
        }
        self.create_array_type(array, &row)
    }

    fn record_relation_dependencies(&self, new: &NewRelation, oid: Oid) -> PgResult<()> {
        if matches!(
            new.kind,
            RelKind::CompositeType | RelKind::ToastTable | RelKind::Index | RelKind::PartitionedIndex
        ) {
            return Ok(());
        }
        let address = ObjectAddress::relation(oid);
        let on = |referenced| self.record_dependency(address, referenced, DependencyKind::Normal);
        on(ObjectAddress::new(class::NAMESPACE, new.namespace))?;
        self.record_owner(address, new.owner)?;
        if new.of_type != 0 {
            on(ObjectAddress::type_(new.of_type))?;
        }
        if new.method != 0 {
            on(ObjectAddress::new(class::ACCESS_METHOD, new.method))?;
        }
        if let Some(acl) = &new.acl {
            self.record_acl_roles(address, new.owner, &acl_roles(acl))?;
        }
        Ok(())
    }

    /// Updates a relation's `pg_class` row.
    ///
    /// # Errors
    /// `XX000` if there is no such relation. Also fails if a catalog page cannot be written.
    pub fn change_relation(&self, oid: Oid, edit: impl FnOnce(&mut PgClass)) -> PgResult<()> {
        self.update_by_oid(index::CLASS_OID, oid, edit)
    }

    /// Updates hints and statistics in a relation's `pg_class` row in place. The change is visible to all transactions
    /// and is not rolled back.
    ///
    /// # Errors
    /// `XX000` if there is no such relation. Also fails if a catalog page cannot be written.
    pub fn update_relation_in_place(&self, oid: Oid, edit: impl FnOnce(&mut PgClass)) -> PgResult<()> {
        self.update_in_place(index::CLASS_OID, oid, edit)
    }

    /// Renames a relation and its row type. For an index, also renames the constraint that owns it.
    ///
    /// # Errors
    /// `42P07` if the schema has a relation with the new name, `42710` if it has a type with that name.
    pub fn rename_relation(&self, oid: Oid, name: &str) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgClass>(index::CLASS_OID, oid)?;
        self.check_relation_name(old.relnamespace, name)?;
        self.change_relation(oid, |row| row.relname = name.into())?;
        if old.reltype != 0 {
            self.rename_type(old.reltype, name)?;
        }
        if old.relkind.is_index()
            && let Some(constraint) = self.constraint_of_index(oid)?
        {
            self.rename_constraint_row(constraint, name)?;
        }
        Ok(())
    }

    /// Moves a relation and its row type to another schema. The caller must move its indexes, constraints and owned
    /// sequences.
    ///
    /// # Errors
    /// `42P07` if the target schema has a relation with the same name.
    pub fn move_relation(&self, oid: Oid, namespace: Oid) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgClass>(index::CLASS_OID, oid)?;
        if self.catalog_view().relation_oid(namespace, &old.relname)?.is_some() {
            let schema = self.catalog_view().namespace_by_oid(namespace)?;
            return Err(PgError::new(
                code::DUPLICATE_TABLE,
                format!(
                    "relation \"{}\" already exists in schema \"{}\"",
                    old.relname,
                    schema.map_or_else(String::new, |schema| schema.nspname.to_string())
                ),
            ));
        }
        self.change_relation(oid, |row| row.relnamespace = namespace)?;
        let schema = |oid| ObjectAddress::new(class::NAMESPACE, oid);
        if !matches!(old.relkind, RelKind::Index | RelKind::PartitionedIndex | RelKind::CompositeType) {
            self.move_dependency(ObjectAddress::relation(oid), schema(old.relnamespace), schema(namespace))?;
        }
        if old.reltype != 0 {
            self.move_type_rows(old.reltype, namespace)?;
        }
        Ok(())
    }

    /// Changes the owner of a relation, and of its row type, indexes and TOAST table. The new owner replaces the old one
    /// in the ACLs of the relation and its columns.
    ///
    /// # Errors
    /// `XX000` if there is no such relation. Also fails if a catalog page cannot be written.
    pub fn change_relation_owner(&self, oid: Oid, owner: Oid) -> PgResult<()> {
        let (_, old) = self.find_by_oid::<PgClass>(index::CLASS_OID, oid)?;
        let acl = old.relacl.as_ref().map(|acl| acl.with_owner(old.relowner, owner));
        self.change_relation(oid, |row| {
            row.relowner = owner;
            row.relacl = acl.clone();
        })?;
        if !matches!(
            old.relkind,
            RelKind::Index | RelKind::PartitionedIndex | RelKind::CompositeType | RelKind::ToastTable
        ) {
            let address = ObjectAddress::relation(oid);
            self.change_owner_dependency(address, owner)?;
            if let Some(acl) = &acl {
                self.record_acl_roles(address, owner, &acl_roles(acl))?;
            }
        }
        for (_, column) in self.find::<PgAttribute>(index::ATTRIBUTE_ATTNUM, &[Datum::Oid(oid)])? {
            if let Some(acl) = column.attacl {
                self.set_column_acl(oid, column.attnum, Some(acl.with_owner(old.relowner, owner)))?;
            }
        }
        if old.reltoastrelid != 0 {
            self.change_relation_owner(old.reltoastrelid, owner)?;
        }
        if old.reltype != 0 {
            self.change_type_owner_rows(old.reltype, owner)?;
        }
        for (_, row) in self.find::<crate::rows::PgIndex>(index::INDEX_INDRELID, &[Datum::Oid(oid)])? {
            self.change_relation(row.indexrelid, |row| row.relowner = owner)?;
        }
        Ok(())
    }

    /// Sets a relation's ACL. `None` means the default privileges.
    ///
    /// # Errors
    /// `XX000` if there is no such relation. Also fails if a catalog page cannot be written.
    pub fn set_relation_acl(&self, oid: Oid, acl: Option<Acl>) -> PgResult<()> {
        let (roles, mut owner) = (acl.as_ref().map(acl_roles).unwrap_or_default(), 0);
        self.change_relation(oid, |row| (row.relacl, owner) = (acl, row.relowner))?;
        self.record_acl_roles(ObjectAddress::relation(oid), owner, &roles)
    }

    /// Replaces a relation's storage with new, empty storage and returns the new relfilenode. Used by TRUNCATE and by
    /// index rebuilds.
    ///
    /// # Errors
    /// `XX000` if there is no such relation. Also fails if a catalog page cannot be written.
    pub fn replace_storage(&self, oid: Oid) -> PgResult<RelNode> {
        let node = self.create_new_storage(oid)?;
        self.switch_to_storage(oid, node)?;
        Ok(node)
    }

    /// Creates new, empty storage for a relation, which keeps its old storage until [`Ddl::switch_to_storage`]. Used by
    /// rewrites that read the old storage while writing the new.
    ///
    /// # Errors
    /// Same as [`Ddl::replace_storage`].
    pub fn create_new_storage(&self, oid: Oid) -> PgResult<RelNode> {
        let relation = self.require_relation(oid)?;
        let node = RelNode(self.allocate_oid()?);
        let kind = match relation.kind {
            RelKind::Index => Some(self.index_kind(relation.class.relam)?),
            _ => None,
        };
        self.store.create_storage(node, oid, kind, relation.persistence)?;
        Ok(node)
    }

    /// Switches a relation to storage created by [`Ddl::create_new_storage`], and drops its old storage.
    ///
    /// # Errors
    /// Same as [`Ddl::replace_storage`].
    pub fn switch_to_storage(&self, oid: Oid, node: RelNode) -> PgResult<()> {
        let relation = self.require_relation(oid)?;
        self.store.transfer_statistics(relation.node, node)?;
        self.store.drop_storage(relation.node)?;
        let forget_size = |row: &mut PgClass| {
            row.relpages = 0;
            row.reltuples = -1.0;
            row.relallvisible = 0;
        };
        let toast = relation.class.reltoastrelid;
        if toast != 0 && self.require_relation(toast)?.class.relpages > 0 {
            self.change_relation(toast, forget_size)?;
        }
        self.change_relation(oid, |row| {
            row.relfilenode = node.0;
            forget_size(row);
        })
    }

    fn require_relation(&self, oid: Oid) -> PgResult<Arc<Relation>> {
        let relation = self.catalog_view().relation_by_oid(oid)?;
        relation.ok_or_else(|| PgError::internal(format!("could not open relation with OID {oid}")))
    }

    /// Makes `child` an inheritance child or a partition of `parent`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn add_inheritance(&self, child: Oid, parent: Oid, sequence: i32, partition: bool) -> PgResult<()> {
        self.insert(&PgInherits {
            inhrelid: child,
            inhparent: parent,
            inhseqno: sequence,
            inhdetachpending: false,
        })?;
        let kind = if partition { DependencyKind::Auto } else { DependencyKind::Normal };
        self.record_dependency(ObjectAddress::relation(child), ObjectAddress::relation(parent), kind)?;
        self.mark_has_subclass(parent)
    }

    /// Sets `relhassubclass` unless it is set. Otherwise a transaction that adds many children would leave a version of
    /// the parent's row for each, and every lookup would step over them all.
    pub(super) fn mark_has_subclass(&self, parent: Oid) -> PgResult<()> {
        let (id, old) = self.find_by_oid::<PgClass>(index::CLASS_OID, parent)?;
        if old.relhassubclass {
            Ok(())
        } else {
            self.update(id, &old, &PgClass { relhassubclass: true, ..old.clone() })
        }
    }

    /// Returns the `pg_inherits` rows that list a table's parents.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find_parents(&self, child: Oid) -> PgResult<Vec<PgInherits>> {
        let rows = self.find::<PgInherits>(index::INHERITS_RELID, &[Datum::Oid(child)])?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Removes the inheritance or partition link between `child` and `parent`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn remove_inheritance(&self, child: Oid, parent: Oid) -> PgResult<()> {
        for (id, row) in self.find::<PgInherits>(index::INHERITS_RELID, &[Datum::Oid(child)])? {
            if row.inhparent == parent {
                self.remove(id, &row)?;
            }
        }
        Ok(())
    }
}

/// Returns the roles that appear in an ACL, as grantee or grantor.
pub(super) fn acl_roles(acl: &Acl) -> Vec<Oid> {
    acl.0.iter().flat_map(|item| [item.grantee, item.grantor]).collect()
}

/// Builds the `pg_class` row of a new relation.
pub(super) fn class_row(new: &NewRelation, oid: Oid, row_type: Oid) -> PgClass {
    let frozen = u32::from(matches!(new.kind, RelKind::Table | RelKind::MatView | RelKind::ToastTable));
    let (pages, tuples) = match new.kind {
        RelKind::Sequence => (1, 1.0),
        RelKind::Index => (0, 0.0),
        _ => (0, -1.0),
    };
    PgClass {
        oid,
        relname: new.name.clone(),
        relnamespace: new.namespace,
        reltype: row_type,
        reloftype: new.of_type,
        relowner: new.owner,
        relam: new.method,
        relfilenode: if has_storage(new.kind) { oid } else { 0 },
        reltablespace: new.tablespace,
        relpages: pages,
        reltuples: tuples,
        relallvisible: 0,
        relallfrozen: 0,
        reltoastrelid: 0,
        relhasindex: new.kind == RelKind::ToastTable,
        relisshared: false,
        relpersistence: new.persistence,
        relkind: new.kind,
        relnatts: new.columns.len() as i16,
        relchecks: 0,
        relhasrules: false,
        relhastriggers: false,
        relhassubclass: false,
        relrowsecurity: false,
        relforcerowsecurity: false,
        relispopulated: true,
        relreplident: if matches!(new.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable) {
            'd'
        } else {
            'n'
        },
        relispartition: new.is_partition,
        relrewrite: 0,
        relfrozenxid: frozen * 3,
        relminmxid: frozen,
        relacl: new.acl.clone(),
        reloptions: new.options.clone(),
        relpartbound: None,
    }
}
