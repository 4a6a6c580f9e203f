//! In-memory catalogs: the initial data, plus any later changes.
//!
//! They serve code that needs catalogs but no volume: analyzer and planner tests, tools, and the comparison tests of
//! the page store. There is one user at a time and no transactions; each change takes effect immediately.

use crate::ddl::ObjectAddress;
use crate::index_key::{index_key, index_prefix};
use crate::initial_data;
use crate::invalidation::keys_of_row;
use crate::page_index::duplicate_key_error;
use crate::storage_numbers::POSTGRES;
use crate::store::{BreakingRowVisitor, RowId, RowVisitor, Store, WriteStore};
use crate::system::{SystemCatalog, SystemIndex, system_catalogs};
use crate::view::{Catalog, CatalogView, SessionCatalog};
use parking_lot::{Mutex, RwLock};
use redoubt_access::{Direction, IndexKind};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_page::Lsn;
use redoubt_version::FIRST_NORMAL_OID;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A set of catalogs in memory.
#[derive(Debug)]
pub struct MemoryStore {
    tables: RwLock<FxHashMap<Oid, Table>>,
    next_oid: AtomicU32,
}

#[derive(Debug, Default)]
struct Table {
    rows: BTreeMap<u32, Vec<Datum>>,
    next_row_number: u32,
    /// For each index OID, its entries: an encoded key and a row number.
    indexes: FxHashMap<Oid, BTreeMap<(Vec<u8>, u32), ()>>,
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryStore {
    /// Creates a store with the catalogs of a new database.
    pub fn new() -> MemoryStore {
        let store = MemoryStore { tables: RwLock::default(), next_oid: AtomicU32::new(FIRST_NORMAL_OID) };
        for catalog in system_catalogs() {
            for row in initial_data::initial_rows(&catalog.columns) {
                store.add(catalog, &row).expect("the facts violate no unique index");
            }
        }
        store
    }

    fn add(&self, catalog: &'static SystemCatalog, row: &[Datum]) -> PgResult<u32> {
        let mut tables = self.tables.write();
        let table = tables.entry(catalog.oid).or_default();
        let number = table.next_row_number;
        let mut keys = Vec::with_capacity(catalog.indexes.len());
        for index in &catalog.indexes {
            let key = index_key(catalog, index, row)?;
            if index.unique && table.find(index.oid, &key, &key).next().is_some() {
                return Err(duplicate_key_error(catalog, index, row));
            }
            keys.push((index.oid, key));
        }
        for (index, key) in keys {
            table.indexes.entry(index).or_default().insert((key, number), ());
        }
        table.rows.insert(number, row.to_vec());
        table.next_row_number += 1;
        Ok(number)
    }

    fn remove(&self, catalog: &'static SystemCatalog, id: RowId) -> PgResult<()> {
        let mut tables = self.tables.write();
        let table = tables.entry(catalog.oid).or_default();
        let row = table.rows.remove(&id.block).ok_or_else(|| PgError::internal("tuple already updated"))?;
        for index in &catalog.indexes {
            let key = index_key(catalog, index, &row)?;
            table.indexes.entry(index.oid).or_default().remove(&(key, id.block));
        }
        Ok(())
    }
}

impl Table {
    fn find<'a>(&'a self, index: Oid, first: &'a [u8], last: &'a [u8]) -> impl Iterator<Item = u32> + 'a {
        let entries = self.indexes.get(&index).into_iter();
        entries
            .flat_map(move |entries| entries.range((first.to_vec(), 0)..))
            .take_while(move |((key, _), ())| key.as_slice() < last || key.starts_with(last))
            .map(|((_, number), ())| *number)
    }
}

fn row_id(number: u32) -> RowId {
    RowId { block: number, slot: 1 }
}

impl Store for MemoryStore {
    fn scan(&self, catalog: &'static SystemCatalog, visit: &mut RowVisitor<'_>) -> PgResult<()> {
        let rows = self.tables.read().get(&catalog.oid).map(|table| table.rows.clone()).unwrap_or_default();
        rows.iter().try_for_each(|(number, row)| visit(row_id(*number), row))
    }

    fn probe_range(
        &self,
        index: &'static SystemIndex,
        keys: [&[Datum]; 2],
        direction: Direction,
        visit: &mut BreakingRowVisitor<'_>,
    ) -> PgResult<()> {
        let catalog = crate::system::system_catalog(index.catalog).expect("an index has its catalog");
        let (first, last) = (index_prefix(catalog, index, keys[0])?, index_prefix(catalog, index, keys[1])?);
        let mut found: Vec<(u32, Vec<Datum>)> = match self.tables.read().get(&index.catalog) {
            Some(table) => {
                table.find(index.oid, &first, &last).map(|n| (n, table.rows[&n].clone())).collect()
            }
            None => Vec::new(),
        };
        if direction == Direction::Backward {
            found.reverse();
        }
        for (number, row) in &found {
            if visit(row_id(*number), row)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// In-memory catalogs of the database `postgres`, with one session that reads and modifies them.
#[derive(Debug)]
pub struct MemoryCatalog {
    store: MemoryStore,
    session: SessionCatalog,
    commit_count: Mutex<u64>,
    _catalog: Arc<Catalog>,
}

impl Default for MemoryCatalog {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryCatalog {
    /// Creates the catalogs of a new database.
    pub fn new() -> MemoryCatalog {
        let catalog = Catalog::new();
        let session = catalog.new_session(POSTGRES);
        MemoryCatalog { store: MemoryStore::new(), session, commit_count: Mutex::new(0), _catalog: catalog }
    }

    /// Returns a view of the current state of the catalogs.
    pub fn view(&self) -> CatalogView<'_> {
        self.session.view_over_store(&self.store, Lsn::new(*self.commit_count.lock()))
    }

    fn commit_changed_rows(&self, catalog: &SystemCatalog, rows: &[&[Datum]]) -> PgResult<()> {
        for row in rows {
            self.session.record_change(keys_of_row(catalog.oid, row)?);
        }
        let mut changes = self.commit_count.lock();
        *changes += 1;
        if let Some(pending) = self.session.begin_commit() {
            pending.mark_committed(Lsn::new(*changes));
        }
        self.session.on_transaction_end();
        Ok(())
    }
}

impl Store for MemoryCatalog {
    fn scan(&self, catalog: &'static SystemCatalog, visit: &mut RowVisitor<'_>) -> PgResult<()> {
        self.store.scan(catalog, visit)
    }

    fn probe_range(
        &self,
        index: &'static SystemIndex,
        keys: [&[Datum]; 2],
        direction: Direction,
        visit: &mut BreakingRowVisitor<'_>,
    ) -> PgResult<()> {
        self.store.probe_range(index, keys, direction, visit)
    }
}

impl WriteStore for MemoryCatalog {
    fn insert(&self, catalog: &'static SystemCatalog, row: &[Datum]) -> PgResult<RowId> {
        let number = self.store.add(catalog, row)?;
        self.commit_changed_rows(catalog, &[row])?;
        Ok(row_id(number))
    }

    fn update(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<RowId> {
        self.store.remove(catalog, id)?;
        let number = self.store.add(catalog, new)?;
        self.commit_changed_rows(catalog, &[old, new])?;
        Ok(row_id(number))
    }

    fn delete(&self, catalog: &'static SystemCatalog, id: RowId, old: &[Datum]) -> PgResult<()> {
        self.store.remove(catalog, id)?;
        self.commit_changed_rows(catalog, &[old])
    }

    fn view(&self) -> CatalogView<'_> {
        MemoryCatalog::view(self)
    }

    fn allocate_oid(&self) -> PgResult<Oid> {
        Ok(self.store.next_oid.fetch_add(1, Ordering::Relaxed))
    }

    fn allocate_database_oid(&self) -> PgResult<Oid> {
        self.allocate_oid()
    }

    /// Does nothing, since in-memory catalogs have no relation storage.
    fn create_storage(
        &self,
        _node: RelNode,
        _relation: Oid,
        _kind: Option<IndexKind>,
        _persistence: crate::RelPersistence,
    ) -> PgResult<()> {
        Ok(())
    }

    /// Does nothing, since in-memory catalogs have no relation storage.
    fn drop_storage(&self, _node: RelNode) -> PgResult<()> {
        Ok(())
    }

    /// Does nothing, since there is only one user.
    fn lock_for_drop(&self, _object: ObjectAddress) -> PgResult<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{CatalogRow, PgDatabase};
    use crate::store::catalog_for_row_type;
    use redoubt_error::code;

    #[test]
    fn initial_databases_exist() {
        let catalog = MemoryCatalog::new();
        let names: Vec<_> = catalog.view().scan::<PgDatabase>().unwrap();
        assert_eq!(
            names.iter().map(|row| &*row.datname).collect::<Vec<_>>(),
            ["template1", "template0", "postgres"]
        );
        assert_eq!(catalog.view().database(), POSTGRES);
    }

    #[test]
    fn unique_indexes_reject_duplicates() {
        let catalog = MemoryCatalog::new();
        let row = catalog.view().database_by_name("postgres").unwrap().unwrap();
        let error = catalog.insert(catalog_for_row_type::<PgDatabase>(), &row.to_datums()).unwrap_err();
        assert_eq!(error.code(), code::UNIQUE_VIOLATION);
    }
}
