//! The storage interface for catalog rows, used by lookups and DDL.

use crate::ddl::ObjectAddress;
use crate::rows::CatalogRow;
use crate::system::{SystemCatalog, SystemIndex, system_catalog};
use crate::view::CatalogView;
use redoubt_access::{Direction, IndexKind, TmResult};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, TidValue};
use std::ops::ControlFlow;

/// The location of a row. It is meaningful only to the store that returned it.
pub type RowId = TidValue;

/// A callback that is invoked for each row.
pub type RowVisitor<'a> = dyn FnMut(RowId, &[Datum]) -> PgResult<()> + 'a;

/// A callback that is invoked for each row until it breaks.
pub type BreakingRowVisitor<'a> = dyn FnMut(RowId, &[Datum]) -> PgResult<ControlFlow<()>> + 'a;

/// Read access to the catalog rows that are visible to one snapshot.
pub trait Store {
    /// Returns the LSN to which a lock has advanced the store's snapshot, if it has one that can advance.
    fn current_lsn(&self) -> Option<redoubt_page::Lsn> {
        None
    }

    /// Visits every visible row of a catalog, in physical order.
    ///
    /// # Errors
    /// Fails if a page cannot be read or the visitor fails.
    fn scan(&self, catalog: &'static SystemCatalog, visit: &mut RowVisitor<'_>) -> PgResult<()>;

    /// Visits every visible row whose leading index columns equal `key`, which may be a prefix of the index key.
    ///
    /// # Errors
    /// Fails if a page cannot be read or the visitor fails.
    fn probe(&self, index: &'static SystemIndex, key: &[Datum], visit: &mut RowVisitor<'_>) -> PgResult<()> {
        self.probe_range(index, [key, key], Direction::Forward, &mut |id, row| {
            visit(id, row).map(ControlFlow::Continue)
        })
    }

    /// Visits the visible rows whose keys lie between two keys or prefixes, both included, until `visit` breaks.
    ///
    /// # Errors
    /// Same as [`Store::probe`].
    fn probe_range(
        &self,
        index: &'static SystemIndex,
        keys: [&[Datum]; 2],
        direction: Direction,
        visit: &mut BreakingRowVisitor<'_>,
    ) -> PgResult<()>;
}

/// A modifiable store, plus the other engine services that DDL needs. Each change is visible to the next call.
pub trait WriteStore: Store {
    /// Returns a view of the catalogs that includes all changes so far.
    fn view(&self) -> CatalogView<'_>;

    /// Returns the journal in which changes are recorded for event triggers.
    fn journal(&self) -> Option<&parking_lot::Mutex<Option<crate::ddl::DdlJournal>>> {
        None
    }

    /// Returns the state in which a running extension script records the objects that it creates.
    fn extension_script(&self) -> Option<&parking_lot::Mutex<Option<crate::ddl::ExtensionScript>>> {
        None
    }

    /// Inserts a row.
    ///
    /// # Errors
    /// `23505` on a unique index violation. Also fails if a catalog page cannot be written.
    fn insert(&self, catalog: &'static SystemCatalog, row: &[Datum]) -> PgResult<RowId>;

    /// Inserts several rows, which a store may do with fewer redo records.
    ///
    /// # Errors
    /// Same as [`WriteStore::insert`].
    fn insert_all(&self, catalog: &'static SystemCatalog, rows: &[Vec<Datum>]) -> PgResult<()> {
        rows.iter().try_for_each(|row| self.insert(catalog, row).map(drop))
    }

    /// Replaces a row.
    ///
    /// # Errors
    /// Same as [`WriteStore::insert`], and `XX000` if another transaction changed the row.
    fn update(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<RowId>;

    /// Replaces a row in place. The change is visible to all transactions and is not rolled back. This is for
    /// statistics and hints, which several transactions may change concurrently. A row that no longer fits on its page
    /// is replaced as by [`WriteStore::update`].
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    fn overwrite(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<()> {
        self.update(catalog, id, old, new).map(|_| ())
    }

    /// Deletes a row.
    ///
    /// # Errors
    /// `XX000` if another transaction changed the row. Also fails if a catalog page cannot be written.
    fn delete(&self, catalog: &'static SystemCatalog, id: RowId, old: &[Datum]) -> PgResult<()>;

    /// Allocates a number that is unused both as an OID and as a relfilenode.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read or written.
    fn allocate_oid(&self) -> PgResult<Oid>;

    /// Like [`WriteStore::allocate_oid`], for a database. Also reserves a range of OIDs after the returned one, to
    /// serve as the `RelNode` numbers of the database's system relations.
    ///
    /// # Errors
    /// Same as [`WriteStore::allocate_oid`].
    fn allocate_database_oid(&self) -> PgResult<Oid>;

    /// Creates empty storage for a relation: an index of the given kind, or else a heap. The storage is removed if the
    /// transaction aborts.
    ///
    /// # Errors
    /// Fails if a page cannot be written.
    fn create_storage(
        &self,
        node: RelNode,
        relation: Oid,
        kind: Option<IndexKind>,
        persistence: crate::RelPersistence,
    ) -> PgResult<()>;

    /// Drops a relation's storage. The storage is retained if the transaction aborts.
    ///
    /// # Errors
    /// Fails if a page cannot be written.
    fn drop_storage(&self, node: RelNode) -> PgResult<()>;

    /// Copies the read statistics of a relation's old storage to its new storage, if the store keeps any.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    fn transfer_statistics(&self, _old: RelNode, _new: RelNode) -> PgResult<()> {
        Ok(())
    }

    /// Takes an exclusive lock on an object that is about to be dropped.
    ///
    /// # Errors
    /// Fails on a deadlock, `lock_timeout` or an interrupt while waiting.
    fn lock_for_drop(&self, object: ObjectAddress) -> PgResult<()>;

    /// Locks a non-relation object so that it cannot be dropped until the transaction ends. Returns whether the lock
    /// was newly acquired.
    ///
    /// # Errors
    /// Fails on a deadlock, `lock_timeout` or an interrupt while waiting.
    fn lock_against_drop(&self, _object: ObjectAddress, _mode: redoubt_txn::LockMode) -> PgResult<bool> {
        Ok(false)
    }

    /// Returns a store at the latest snapshot, if other transactions have committed since this store's initial
    /// snapshot.
    ///
    /// # Errors
    /// Fails if this instance is fenced.
    fn at_newer_snapshot(&self) -> PgResult<Option<Box<dyn WriteStore + '_>>> {
        Ok(None)
    }

    /// If this store refreshes its snapshot after relation locks, returns a store that stays at one snapshot: the
    /// initial or the current one, as the argument selects. Otherwise returns `None`.
    fn at_fixed_snapshot(&self, _moment: CatalogSnapshotChoice) -> Option<Box<dyn WriteStore + '_>> {
        None
    }
}

/// Selects which snapshot to read with, in a catalog store that takes a new snapshot after acquiring locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CatalogSnapshotChoice {
    /// The snapshot that the store was created with.
    Initial,
    /// The store's current snapshot, which has been refreshed after each lock acquired so far.
    Current,
}

/// Returns the system catalog that stores rows of type `R`.
pub(crate) fn catalog_for_row_type<R: CatalogRow>() -> &'static SystemCatalog {
    system_catalog(R::CATALOG.oid).expect("every row type has its catalog")
}

/// Returns all visible rows of a catalog, with their row IDs.
pub(crate) fn scan_rows<R: CatalogRow>(store: &dyn Store) -> PgResult<Vec<(RowId, R)>> {
    let mut rows = Vec::new();
    store.scan(catalog_for_row_type::<R>(), &mut |id, row| {
        rows.push((id, R::from_datums(row)?));
        Ok(())
    })?;
    Ok(rows)
}

/// Returns the rows whose leading index columns equal `key`, with their row IDs.
pub(crate) fn probe_rows<R: CatalogRow>(
    store: &dyn Store,
    index: u32,
    key: &[Datum],
) -> PgResult<Vec<(RowId, R)>> {
    let mut rows = Vec::new();
    store.probe(catalog_for_row_type::<R>().index_by_oid(index), key, &mut |id, row| {
        rows.push((id, R::from_datums(row)?));
        Ok(())
    })?;
    Ok(rows)
}

/// Returns the rows whose leading index columns equal `key`, without their row IDs.
pub(crate) fn probe_rows_without_ids<R: CatalogRow>(
    store: &dyn Store,
    index: u32,
    key: &[Datum],
) -> PgResult<Vec<R>> {
    Ok(probe_rows(store, index, key)?.into_iter().map(|(_, row)| row).collect())
}

/// Returns the row with this key in a unique index, if there is one.
pub(crate) fn probe_one<R: CatalogRow>(store: &dyn Store, index: u32, key: &[Datum]) -> PgResult<Option<R>> {
    Ok(probe_rows(store, index, key)?.pop().map(|(_, row)| row))
}

/// Converts the result of a heap update or delete into an error unless it succeeded. A concurrent change by another
/// transaction is not retried.
pub(crate) fn check_modify_result(result: TmResult) -> PgResult<()> {
    match result {
        TmResult::Ok => Ok(()),
        TmResult::SelfModified { .. } => Err(PgError::internal("tuple already updated by self")),
        TmResult::Updated { .. } => Err(PgError::internal("tuple concurrently updated")),
        TmResult::Deleted { .. } => Err(PgError::internal("tuple concurrently deleted")),
        TmResult::Invisible | TmResult::WouldBlock => {
            Err(PgError::internal(format!("unexpected result of changing a catalog row: {result:?}")))
        }
    }
}
