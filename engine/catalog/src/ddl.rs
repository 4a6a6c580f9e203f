//! Catalog modification: the primitives from which CREATE, ALTER and DROP are built.
//!
//! They keep the catalogs consistent with each other (rows, dependencies, owners) and check names. The caller is
//! responsible for interpreting the statement, checking permissions and taking the initial locks.

mod address;
mod base_types;
mod columns;
mod comments;
mod constraints;
mod databases;
mod default_privileges;
mod delete;
mod dependency;
mod describe;
mod enum_labels;
mod extensions;
mod foreign_keys;
mod functions;
mod identity;
mod indexes;
mod journal;
mod large_objects;
mod membership_labels;
mod not_null;
mod objects;
mod operators;
mod ranges;
mod relations;
mod roles;
mod schemas;
mod sequences;
mod statistics;
mod toast;
mod types;
mod views;

pub use address::{DependencyKind, ObjectAddress};
pub use columns::{NewColumn, system_column};
pub use constraints::NewConstraint;
pub use databases::NewDatabase;
pub use default_privileges::have_same_items;
pub use delete::{DeletionBehavior, DropResult};
pub use extensions::ExtensionScript;
pub use foreign_keys::NewForeignKey;
pub use functions::NewFunction;
pub use identity::ObjectIdentity;
pub use indexes::{NewIndex, NewIndexColumn};
pub use journal::{DdlJournal, DroppedObject};
pub use large_objects::MAX_LARGE_OBJECT_BYTES;
pub use membership_labels::MEMBERSHIP_LABEL_PROVIDER;
pub use objects::ObjectDependencies;
pub use operators::{NewOperator, OperatorKey};
pub use ranges::NewRange;
pub use relations::NewRelation;
pub use roles::{BRANCH_ROLE_OIDS, MembershipOption, NewRole};
pub use sequences::NewSequence;
pub use types::{EnumLabelPosition, NewDomain};

use crate::rows::CatalogRow;
use crate::store::{RowId, WriteStore, catalog_for_row_type, probe_rows};
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};

/// OIDs of the catalogs, for [`ObjectAddress`].
pub mod class {
    #![allow(missing_docs)] // Each names its catalog.
    use redoubt_functions::Oid;

    pub const TYPE: Oid = 1247;
    pub const ATTRIBUTE: Oid = 1249;
    pub const PROC: Oid = 1255;
    pub const RELATION: Oid = 1259;
    pub const ROLE: Oid = 1260;
    pub const DATABASE: Oid = 1262;
    pub const TABLESPACE: Oid = 1213;
    pub const PARAMETER_ACL: Oid = 6243;
    pub const MEMBERSHIP: Oid = 1261;
    pub const ACCESS_METHOD: Oid = 2601;
    pub const AMOP: Oid = 2602;
    pub const AMPROC: Oid = 2603;
    pub const ATTRDEF: Oid = 2604;
    pub const CAST: Oid = 2605;
    pub const CONSTRAINT: Oid = 2606;
    pub const CONVERSION: Oid = 2607;
    pub const LANGUAGE: Oid = 2612;
    pub const NAMESPACE: Oid = 2615;
    pub const OPCLASS: Oid = 2616;
    pub const OPERATOR: Oid = 2617;
    pub const REWRITE: Oid = 2618;
    pub const TRIGGER: Oid = 2620;
    pub const OPFAMILY: Oid = 2753;
    pub const EXTENSION: Oid = 3079;
    pub const POLICY: Oid = 3256;
    pub const STATISTIC_EXT: Oid = 3381;
    pub const COLLATION: Oid = 3456;
    pub const TS_DICT: Oid = 3600;
    pub const TS_PARSER: Oid = 3601;
    pub const TS_CONFIG: Oid = 3602;
    pub const TS_TEMPLATE: Oid = 3764;
    pub const EVENT_TRIGGER: Oid = 3466;
    pub const FOREIGN_DATA_WRAPPER: Oid = 2328;
    pub const FOREIGN_SERVER: Oid = 1417;
    pub const PUBLICATION: Oid = 6104;
    pub const DEFAULT_ACL: Oid = 826;
    pub const PUBLICATION_REL: Oid = 6106;
    pub const PUBLICATION_NAMESPACE: Oid = 6237;
    pub const SUBSCRIPTION: Oid = 6100;
    pub const TRANSFORM: Oid = 3576;
    pub const USER_MAPPING: Oid = 1418;
    pub const FOREIGN_TABLE: Oid = 3118;
    pub const LARGE_OBJECT: Oid = 2613;
}

/// Objects with lower OIDs are pinned system objects: they are never dropped, so dependencies on them are not recorded
/// (PostgreSQL's `FirstUnpinnedObjectId`).
pub const FIRST_UNPINNED_OID: Oid = 12000;

/// The OID of the schema `pg_catalog`.
pub const PG_CATALOG: Oid = 11;

/// The longest name, in bytes (PostgreSQL's `NAMEDATALEN - 1`).
pub const MAX_NAME_BYTES: usize = 63;

/// The handle through which one statement modifies the catalogs.
#[derive(Clone, Copy)]
pub struct Ddl<'a> {
    pub(crate) store: &'a dyn WriteStore,
    search_path: &'a [Oid],
}

impl<'a> Ddl<'a> {
    /// Creates a handle that writes to `store`. `search_path` determines whether object names in messages are
    /// schema-qualified.
    pub fn new(store: &'a dyn WriteStore, search_path: &'a [Oid]) -> Self {
        Ddl { store, search_path }
    }

    /// Returns a view of the catalogs that includes all changes so far.
    pub fn catalog_view(&self) -> CatalogView<'a> {
        self.store.view()
    }

    /// Inserts a row.
    ///
    /// # Errors
    /// Same as [`WriteStore::insert`].
    pub fn insert<R: CatalogRow>(&self, row: &R) -> PgResult<RowId> {
        self.store.insert(catalog_for_row_type::<R>(), &row.to_datums())
    }

    /// Replaces a previously read row.
    ///
    /// # Errors
    /// Same as [`WriteStore::update`].
    pub fn update<R: CatalogRow>(&self, id: RowId, old: &R, new: &R) -> PgResult<()> {
        self.store.update(catalog_for_row_type::<R>(), id, &old.to_datums(), &new.to_datums())?;
        Ok(())
    }

    /// Deletes a previously read row.
    ///
    /// # Errors
    /// Same as [`WriteStore::delete`].
    pub fn remove<R: CatalogRow>(&self, id: RowId, old: &R) -> PgResult<()> {
        self.store.delete(catalog_for_row_type::<R>(), id, &old.to_datums())
    }

    /// Returns the rows, with their row IDs, that match `key` on the leading columns of a system index.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn find<R: CatalogRow>(&self, index: Oid, key: &[Datum]) -> PgResult<Vec<(RowId, R)>> {
        probe_rows(self.store, index, key)
    }

    /// Returns the row with this OID, which must exist.
    ///
    /// # Errors
    /// `XX000` if it does not. Also fails if a catalog page cannot be read.
    pub fn find_by_oid<R: CatalogRow>(&self, index: Oid, oid: Oid) -> PgResult<(RowId, R)> {
        self.find(index, &[Datum::Oid(oid)])?
            .pop()
            .ok_or_else(|| PgError::internal(format!("could not find tuple {oid} in {}", R::CATALOG.name)))
    }

    /// Updates the row with this OID by applying `edit`.
    ///
    /// # Errors
    /// Same as [`Ddl::find_by_oid`] and [`Ddl::update`].
    pub fn update_by_oid<R: CatalogRow + Clone>(
        &self,
        index: Oid,
        oid: Oid,
        edit: impl FnOnce(&mut R),
    ) -> PgResult<()> {
        let (id, old) = self.find_by_oid::<R>(index, oid)?;
        let mut new = old.clone();
        edit(&mut new);
        self.update(id, &old, &new)
    }

    /// Updates the row with this OID in place. The change is visible to all transactions and is not rolled back; see
    /// [`WriteStore::overwrite`].
    ///
    /// # Errors
    /// Same as [`Ddl::find_by_oid`] and [`WriteStore::overwrite`].
    pub fn update_in_place<R: CatalogRow + Clone>(
        &self,
        index: Oid,
        oid: Oid,
        edit: impl FnOnce(&mut R),
    ) -> PgResult<()> {
        let (id, old) = self.find_by_oid::<R>(index, oid)?;
        let mut new = old.clone();
        edit(&mut new);
        self.store.overwrite(catalog_for_row_type::<R>(), id, &old.to_datums(), &new.to_datums())
    }

    /// Deletes all rows that match `key` on the leading columns of a system index.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    pub fn remove_all<R: CatalogRow>(&self, index: Oid, key: &[Datum]) -> PgResult<()> {
        for (id, row) in self.find::<R>(index, key)? {
            self.remove(id, &row)?;
        }
        Ok(())
    }

    /// Allocates an OID that has never been used.
    ///
    /// # Errors
    /// Same as [`WriteStore::allocate_oid`].
    pub fn allocate_oid(&self) -> PgResult<Oid> {
        self.store.allocate_oid()
    }
}

/// Truncates a name to [`MAX_NAME_BYTES`], at a character boundary.
pub fn truncate_name(name: &str) -> &str {
    let mut end = name.len().min(MAX_NAME_BYTES);
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    &name[..end]
}
