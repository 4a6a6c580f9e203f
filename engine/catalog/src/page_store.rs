//! Transactional access to catalog rows stored in heaps and btrees.

mod owning_tables;

use crate::ddl::{ObjectAddress, class};
use crate::invalidation::keys_of_row;
use crate::relation::Index;
use crate::rows::{PgClass, PgIndex};
use crate::storage_numbers::{STORAGE_NUMBERS_PER_DATABASE, system_rel_node};
use crate::store::{
    BreakingRowVisitor, CatalogSnapshotChoice, RowId, RowVisitor, Store, WriteStore, check_modify_result,
    probe_one,
};
use crate::system::{SystemCatalog, SystemIndex, system_catalog};
use crate::view::{Catalog, CatalogView, SessionCatalog};
use crate::{index_oids as index, page_index};
use redoubt_access::{
    Direction, Engine, FetchBuf, Heap, HeapScan, IndexKind, InsertOptions, TableId, Tid, UpdateOptions,
    deform, form_tuple,
};
use redoubt_buffer::RelNode;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_page::Lsn;
use redoubt_txn::{CommandId, Isolation, LockMode, LockOutcome, LockTag, LockWait, Snapshot, Txn, Xid};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// The on-disk catalogs of a session's database, as seen by one snapshot and its transaction.
///
/// All of the transaction's own writes are visible, regardless of the snapshot's command ID. This is safe because a
/// catalog is never read in the middle of a change to it.
pub struct PageStore<'a> {
    engine: &'a Engine,
    catalog: &'a Catalog,
    session: &'a SessionCatalog,
    txn: &'a Txn,
    initial_snapshot: Snapshot,
    /// The state for refreshing the snapshot after relation locks, or `None` if the snapshot is fixed. See
    /// [`PageStore::with_refresh_on_lock`].
    snapshot_refresh: Option<SnapshotRefresh>,
}

struct SnapshotRefresh {
    /// The value of [`Txn::relation_lock_count`] at the last check for catalog changes.
    last_seen_relation_lock_count: Cell<u32>,
    /// The newer snapshot that has replaced the store's initial one after a lock was acquired, if any.
    newer_snapshot: RefCell<Option<Snapshot>>,
}

impl<'a> PageStore<'a> {
    /// Opens the catalogs at `snapshot`.
    ///
    /// On a writer, the snapshot is taken at the start of the statement, even under REPEATABLE READ
    /// ([`Txn::latest_snapshot`]). The reason is that a transaction's catalog changes build on other transactions'
    /// commits. An older snapshot would show the transaction's own rows without the rows of those commits. For DDL, the
    /// snapshot is taken after the statement's locks.
    #[inline]
    pub fn new(
        engine: &'a Engine,
        catalog: &'a Catalog,
        session: &'a SessionCatalog,
        txn: &'a Txn,
        snapshot: &Snapshot,
    ) -> Self {
        PageStore {
            engine,
            catalog,
            session,
            txn,
            initial_snapshot: snapshot.with_command(CommandId::MAX),
            snapshot_refresh: None,
        }
    }

    /// Returns a store that advances to the latest committed catalogs whenever the transaction acquires a relation lock
    /// (PostgreSQL's `AcceptInvalidationMessages`).
    #[inline]
    pub fn with_refresh_on_lock(&self) -> Self {
        let following = SnapshotRefresh {
            last_seen_relation_lock_count: Cell::new(self.txn.relation_lock_count()),
            newer_snapshot: RefCell::default(),
        };
        PageStore { snapshot_refresh: Some(following), ..self.at_snapshot(self.snapshot()) }
    }

    /// Returns a store that also hides the transaction's own writes after `snapshot`. Its lookups must not be cached.
    #[inline]
    pub fn at_snapshot(&self, snapshot: Snapshot) -> Self {
        PageStore { initial_snapshot: snapshot, snapshot_refresh: None, ..*self }
    }

    #[inline]
    fn with_snapshot<T>(&self, read: impl FnOnce(&Snapshot) -> T) -> T {
        let Some(SnapshotRefresh { last_seen_relation_lock_count: seen_lock_count, newer_snapshot }) =
            &self.snapshot_refresh
        else {
            return read(&self.initial_snapshot);
        };
        let (later, granted) = (&mut *newer_snapshot.borrow_mut(), self.txn.relation_lock_count());
        if seen_lock_count.replace(granted) != granted {
            let seen = later.as_ref().unwrap_or(&self.initial_snapshot).lsn();
            // On a reader, catalog commits are reported only to the caches, so check those too.
            if seen < self.txn.manager().last_catalog_commit_lsn()
                || self.session.view_over_store(self, seen).state().is_none()
            {
                *later = Some(self.txn.catalog_snapshot()).filter(|now| now.lsn() > seen).or(later.take());
            }
        }
        read(later.as_ref().unwrap_or(&self.initial_snapshot))
    }

    /// Returns the snapshot's LSN. Commits up to this LSN are visible.
    #[inline(always)]
    pub fn snapshot_lsn(&self) -> Lsn {
        match &self.snapshot_refresh {
            Some(SnapshotRefresh { last_seen_relation_lock_count: seen_lock_count, newer_snapshot })
                if seen_lock_count.get() != self.txn.relation_lock_count()
                    || newer_snapshot.borrow().is_some() =>
            {
                self.refreshed_snapshot_lsn()
            }
            _ => self.initial_snapshot.lsn(),
        }
    }

    fn refreshed_snapshot_lsn(&self) -> Lsn {
        self.with_snapshot(Snapshot::lsn)
    }

    /// Returns the storage engine.
    pub fn engine(&self) -> &'a Engine {
        self.engine
    }

    /// Returns the transaction that reads and modifies the catalogs.
    pub fn txn(&self) -> &'a Txn {
        self.txn
    }

    /// Returns the session's catalog state.
    pub fn session(&self) -> &'a SessionCatalog {
        self.session
    }

    /// Returns the instance-wide catalog caches.
    pub fn catalog(&self) -> &'a Catalog {
        self.catalog
    }

    /// Returns the snapshot through which the catalogs are currently read.
    #[inline]
    pub fn snapshot(&self) -> Snapshot {
        self.with_snapshot(Snapshot::clone)
    }

    /// Whether a scan with `snapshot` can use the index, meaning that the index finds every visible row under its key.
    /// An index with `indcheckxmin` is usable only by snapshots taken after it was built. Such a snapshot sees the
    /// index as valid, and sees its current storage.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_index_usable(&self, found: &Index, snapshot: &Snapshot) -> PgResult<bool> {
        if !found.row.indcheckxmin || !self.view().has_index_changed(found.oid, snapshot.lsn()) {
            return Ok(true);
        }
        let snapshot = match self.txn.isolation() {
            Isolation::ReadCommitted => snapshot.clone(),
            // Above READ COMMITTED, the transaction's snapshot predates all of its own index builds.
            _ => snapshot.with_command(CommandId::FIRST),
        };
        let (then, key) = (self.at_snapshot(snapshot), [Datum::Oid(found.oid)]);
        let flags: Option<PgIndex> = probe_one(&then, index::INDEX_INDEXRELID, &key)?;
        let class: Option<PgClass> = probe_one(&then, index::CLASS_OID, &key)?;
        Ok(flags.is_some_and(|row| row.indisvalid)
            && class.is_some_and(|row| row.relfilenode == found.node.0))
    }

    fn heap(&self, catalog: &SystemCatalog) -> PgResult<Arc<Heap>> {
        open_catalog(self.engine, self.session.database(), catalog)
    }

    /// Invalidates the cached lookups affected by a changed row: immediately for this transaction, and at commit for
    /// others.
    ///
    /// # Errors
    /// `XX000` if the row does not match the catalog.
    pub fn invalidate(&self, catalog: &SystemCatalog, row: &[Datum]) -> PgResult<()> {
        // Large object data is never cached, so readers have nothing to invalidate.
        if catalog.oid != class::LARGE_OBJECT {
            self.txn.record_catalog_change()?;
        }
        self.session.record_change(keys_of_row(catalog.oid, row)?);
        Ok(())
    }

    /// Records the invalidations for these changed rows, and advances the command counter so that later reads see the
    /// change.
    fn invalidate_and_advance_command(&self, catalog: &SystemCatalog, rows: &[&[Datum]]) -> PgResult<()> {
        rows.iter().try_for_each(|row| self.invalidate(catalog, row))?;
        self.txn.advance_command()?;
        if let [_, new] = rows {
            self.record_write_in_journal(catalog, new, false);
        }
        Ok(())
    }

    fn record_insertion(&self, catalog: &SystemCatalog, row: &[Datum]) -> PgResult<()> {
        self.record_write_in_journal(catalog, row, true);
        if let Some(script) = &mut *self.session.extension_script().lock() {
            script.record_inserted_row(catalog.oid, row);
        }
        self.invalidate_and_advance_command(catalog, &[row])
    }

    fn record_write_in_journal(&self, catalog: &SystemCatalog, row: &[Datum], is_new: bool) {
        if let (Some(journal), Some(_), Some(Datum::Oid(oid))) =
            (&mut *self.session.journal().lock(), catalog.oid_index(), row.first())
            && crate::ddl::ObjectIdentity::generic_type_name(catalog.oid).is_ok()
        {
            journal.written_objects.push((ObjectAddress::new(catalog.oid, *oid), is_new));
        }
    }

    /// Allocates a database's OID, together with a range of relation storage numbers for its system relations. The
    /// range starts at that OID.
    pub(crate) fn allocate_database_oid(&self) -> PgResult<Oid> {
        self.catalog.oid_allocator().allocate(self, STORAGE_NUMBERS_PER_DATABASE)
    }

    /// Overwrites a row in place and invalidates the affected cache entries. The change is immediately visible to all
    /// transactions and is not rolled back; it is meant for statistics. Returns false, without changing anything, if
    /// the new row does not fit on the page.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn overwrite(&self, catalog: &'static SystemCatalog, id: RowId, row: &[Datum]) -> PgResult<bool> {
        self.overwrite_if_xmin_matches(catalog, id, None, row)
    }

    /// Like [`PageStore::overwrite`]. If `xmin` is given, overwrites the row only if that transaction created the
    /// version at this TID.
    fn overwrite_if_xmin_matches(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        xmin: Option<Xid>,
        row: &[Datum],
    ) -> PgResult<bool> {
        let mut tuple = Vec::new();
        form_tuple(&catalog.desc, row, &mut tuple)?;
        self.txn.record_catalog_change()?;
        let pending = self.session.begin_in_place_invalidation(keys_of_row(catalog.oid, row)?);
        if !self.heap(catalog)?.update_in_place(Tid::new(id.block, id.slot), xmin, &tuple)? {
            return Ok(false);
        }
        // The change is visible to every later read, regardless of snapshot.
        pending.mark_committed(self.snapshot_lsn());
        // This transaction's private cache entries are stale too.
        self.session.record_change([]);
        Ok(true)
    }

    /// Applies an in-place change of a catalog row to the row's newer versions as well. GRANT takes no table lock, so a
    /// concurrent GRANT may have created a newer version with the old values. Those values would otherwise come back
    /// when the GRANT commits.
    fn overwrite_newer_versions(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<()> {
        let (heap, mut version) = (self.heap(catalog)?, FetchBuf::default());
        let mut tid = Tid::new(id.block, id.slot);
        if !heap.fetch_ignoring_visibility(tid, &mut version)? {
            return Ok(());
        }
        loop {
            let (next, updater) = (version.tuple().ctid(), version.tuple().xmax());
            // The slot of a rolled-back version may now hold any row, even one whose TOASTed values are gone.
            let is_replaced = next != tid && heap.successor_tid(tid)? == Some(next);
            if !is_replaced
                || !heap.fetch_ignoring_visibility(next, &mut version)?
                || version.tuple().xmin() != updater
            {
                return Ok(());
            }
            let mut row = Vec::with_capacity(new.len());
            deform(version.tuple(), &catalog.desc, catalog.desc.len(), &mut row)?;
            for (at, value) in row.iter_mut().enumerate() {
                if encode_value(&old[at])? != encode_value(&new[at])? {
                    *value = new[at].clone();
                }
            }
            self.overwrite_if_xmin_matches(catalog, row_id(next), Some(updater), &row)?;
            tid = next;
        }
    }
}

/// Keeps an update of a `pg_class` row from losing a concurrently set `relhasindex`, which `pg_dump` relies on. The
/// updater (such as GRANT, which does not block CREATE INDEX) read the row version at `replaced` as `old`. If the flag
/// has since been set in place in that version, returns `new` with the flag set.
fn preserve_relhasindex(
    catalog: &SystemCatalog,
    heap: &Heap,
    replaced: Tid,
    old: &[Datum],
    new: &[Datum],
) -> PgResult<Option<Vec<Datum>>> {
    let Some(at) = catalog.desc.position("relhasindex") else { return Ok(None) };
    let is_set = |row: &[Datum]| matches!(row.get(at), Some(Datum::Bool(true)));
    let (mut version, mut latest) = (FetchBuf::default(), Vec::new());
    if is_set(old) || is_set(new) || !heap.fetch_ignoring_visibility(replaced, &mut version)? {
        return Ok(None);
    }
    deform(version.tuple(), &catalog.desc, at + 1, &mut latest)?;
    Ok(is_set(&latest).then(|| [&new[..at], &latest[at..=at], &new[at + 1..]].concat()))
}

fn encode_value(value: &Datum) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::new();
    redoubt_access::value::encode(value, &mut bytes).map(|()| bytes)
}

/// Opens the heap that stores a catalog in a database.
pub(crate) fn open_catalog(engine: &Engine, database: Oid, catalog: &SystemCatalog) -> PgResult<Arc<Heap>> {
    let database = if catalog.shared { 0 } else { database };
    let table = TableId { database, relation: catalog.oid };
    engine.heap(system_rel_node(database, catalog.oid), table)
}

/// Visits the rows of a catalog's heap that are visible to `snapshot`.
pub(crate) fn scan_heap(
    heap: Arc<Heap>,
    catalog: &SystemCatalog,
    snapshot: &Snapshot,
    visit: &mut RowVisitor<'_>,
) -> PgResult<()> {
    let mut scan = HeapScan::new(heap, snapshot.clone());
    let mut row = Vec::with_capacity(catalog.desc.len());
    while let Some((tid, tuple)) = scan.next(Direction::Forward)? {
        row.clear();
        deform(tuple, &catalog.desc, catalog.desc.len(), &mut row)?;
        visit(row_id(tid), &row)?;
    }
    Ok(())
}

pub(crate) fn row_id(tid: Tid) -> RowId {
    RowId { block: tid.block, slot: tid.slot }
}

impl Store for PageStore<'_> {
    fn current_lsn(&self) -> Option<Lsn> {
        Some(self.snapshot_lsn())
    }

    fn scan(&self, catalog: &'static SystemCatalog, visit: &mut RowVisitor<'_>) -> PgResult<()> {
        scan_heap(self.heap(catalog)?, catalog, &self.snapshot(), visit)
    }

    fn probe_range(
        &self,
        index: &'static SystemIndex,
        keys: [&[Datum]; 2],
        direction: Direction,
        visit: &mut BreakingRowVisitor<'_>,
    ) -> PgResult<()> {
        let catalog = system_catalog(index.catalog).expect("an index has its catalog");
        page_index::visit_rows_in_range(self, catalog, index, keys, direction, visit)
    }
}

impl WriteStore for PageStore<'_> {
    fn view(&self) -> CatalogView<'_> {
        self.session.view_over_store(self, self.snapshot_lsn())
    }

    fn insert(&self, catalog: &'static SystemCatalog, row: &[Datum]) -> PgResult<RowId> {
        let mut tuple = Vec::new();
        form_tuple(&catalog.desc, row, &mut tuple)?;
        let heap = self.heap(catalog)?;
        let tid = heap.insert(self.txn, &mut tuple, InsertOptions::default())?;
        self.txn.backend().count_rows(heap.table_id(), |rows| rows.inserted += 1);
        page_index::insert_index_entries(self, catalog, &heap, row, tid)?;
        self.record_insertion(catalog, row).map(|()| row_id(tid))
    }

    fn insert_all(&self, catalog: &'static SystemCatalog, rows: &[Vec<Datum>]) -> PgResult<()> {
        let (mut tuples, mut tids) = (vec![Vec::new(); rows.len()], Vec::new());
        rows.iter().zip(&mut tuples).try_for_each(|(row, tuple)| form_tuple(&catalog.desc, row, tuple))?;
        let heap = self.heap(catalog)?;
        heap.multi_insert(self.txn, &mut tuples, InsertOptions::default(), &mut tids)?;
        self.txn.backend().count_rows(heap.table_id(), |counts| counts.inserted += rows.len() as u64);
        page_index::insert_entries_of_rows(self, catalog, &heap, rows, &tids)?;
        rows.iter().try_for_each(|row| self.record_insertion(catalog, row))
    }

    fn update(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<RowId> {
        let mut tuple = Vec::new();
        form_tuple(&catalog.desc, new, &mut tuple)?;
        let indexed_column_changed = page_index::index_keys_differ(catalog, old, new)?;
        let options = UpdateOptions {
            key_changed: true,
            indexed_column_changed,
            insert_options: InsertOptions::default(),
        };
        let heap = self.heap(catalog)?;
        let tid = Tid::new(id.block, id.slot);
        let updated = heap.update(self.txn, tid, &mut tuple, options, LockWait::Block)?;
        check_modify_result(updated.result)?;
        self.txn.backend().count_rows(heap.table_id(), |rows| rows.updated += 1);
        if !updated.is_hot {
            page_index::insert_index_entries(self, catalog, &heap, new, updated.tid)?;
        }
        self.invalidate_and_advance_command(catalog, &[old, new])?;
        let id = row_id(updated.tid);
        match preserve_relhasindex(catalog, &heap, tid, old, new)? {
            Some(indexed) => self.update(catalog, id, new, &indexed),
            None => Ok(id),
        }
    }

    fn overwrite(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<()> {
        if PageStore::overwrite(self, catalog, id, new)? {
            return self.overwrite_newer_versions(catalog, id, old, new);
        }
        // Larger numbers take more bytes. If the page has no space for them, fall back to a normal update, which moves
        // the row.
        self.update(catalog, id, old, new).map(|_| ())
    }

    fn delete(&self, catalog: &'static SystemCatalog, id: RowId, old: &[Datum]) -> PgResult<()> {
        let tid = Tid::new(id.block, id.slot);
        let heap = self.heap(catalog)?;
        check_modify_result(heap.delete(self.txn, tid, LockWait::Block)?)?;
        self.txn.backend().count_rows(heap.table_id(), |rows| rows.deleted += 1);
        if catalog.oid == class::RELATION {
            let row: crate::rows::PgClass = crate::rows::CatalogRow::from_datums(old)?;
            if row.relpersistence.is_temporary() {
                self.txn.mark_used_temp_objects();
            }
            // Dropping a table counts as a write to all of its rows.
            let table = TableId { database: self.session.database(), relation: row.oid };
            self.txn.record_serializable_write(table, redoubt_txn::PredicateCheckTarget::Table)?;
        }
        self.invalidate_and_advance_command(catalog, &[old])
    }

    fn allocate_oid(&self) -> PgResult<Oid> {
        self.catalog.oid_allocator().allocate(self, 1)
    }

    fn allocate_database_oid(&self) -> PgResult<Oid> {
        PageStore::allocate_database_oid(self)
    }

    fn create_storage(
        &self,
        node: RelNode,
        relation: Oid,
        kind: Option<IndexKind>,
        persistence: crate::RelPersistence,
    ) -> PgResult<()> {
        if persistence.is_temporary() {
            return self.engine.create_temporary_storage(node, kind, self.txn);
        }
        let creator = self.txn.xid()?;
        match kind {
            Some(IndexKind::BTree) => self.engine.create_btree(node, creator).map(|_| ()),
            Some(IndexKind::Gist) => self.engine.create_gist(node, creator).map(|_| ()),
            None => {
                let table = TableId { database: self.session.database(), relation };
                self.engine.create_heap(node, table, creator).map(|_| ())
            }
        }
    }

    fn transfer_statistics(&self, old: RelNode, new: RelNode) -> PgResult<()> {
        // Storage that is not open has no counts, and its root page may be lost.
        let space = self.engine.space();
        let old = space.relation_if_open(redoubt_buffer::RelKey::main(old));
        if let Some((old, new)) = old.zip(space.relation(redoubt_buffer::RelKey::main(new))?) {
            new.read_stats.copy_from(&old.read_stats);
        }
        Ok(())
    }

    fn drop_storage(&self, node: RelNode) -> PgResult<()> {
        self.engine.drop_storage(node, self.session.database(), self.txn.xid()?)
    }

    fn lock_against_drop(&self, object: ObjectAddress, mode: LockMode) -> PgResult<bool> {
        let shared = system_catalog(object.class).is_some_and(|catalog| catalog.shared);
        let tag = LockTag::Object {
            database: if shared { 0 } else { self.session.database() },
            class: object.class,
            object: object.object,
            sub: 0,
        };
        Ok(self.txn.lock(tag, mode, LockWait::Block)? == LockOutcome::Acquired)
    }

    fn at_newer_snapshot(&self) -> PgResult<Option<Box<dyn WriteStore + '_>>> {
        let now = self.txn.latest_snapshot()?.with_command(CommandId::MAX);
        Ok((now.lsn() != self.initial_snapshot.lsn()).then(|| Box::new(self.at_snapshot(now)) as _))
    }

    fn at_fixed_snapshot(&self, moment: CatalogSnapshotChoice) -> Option<Box<dyn WriteStore + '_>> {
        self.snapshot_refresh.as_ref()?;
        Some(Box::new(self.at_snapshot(if moment == CatalogSnapshotChoice::Initial {
            self.initial_snapshot.clone()
        } else {
            self.snapshot()
        })))
    }

    fn journal(&self) -> Option<&parking_lot::Mutex<Option<crate::ddl::DdlJournal>>> {
        Some(self.session.journal())
    }

    fn extension_script(&self) -> Option<&parking_lot::Mutex<Option<crate::ddl::ExtensionScript>>> {
        Some(self.session.extension_script())
    }

    fn lock_for_drop(&self, object: ObjectAddress) -> PgResult<()> {
        let database = self.session.database();
        if object.class == class::STATISTIC_EXT {
            // Prevent a concurrent ANALYZE from writing data for this statistics object.
            for row in self.view().probe::<crate::rows::PgStatisticExt>(
                index::STATISTIC_EXT_OID,
                &[Datum::Oid(object.object)],
            )? {
                let tag = LockTag::Relation { database, relation: row.stxrelid };
                self.txn.lock(tag, LockMode::ShareUpdateExclusive, LockWait::Block)?;
            }
        }
        if let Some(table) = self.owning_table(object)? {
            let tag = LockTag::Relation { database, relation: table };
            self.txn.lock(tag, LockMode::AccessExclusive, LockWait::Block)?;
            if let Some(relation) = self.sibling_default_partition(object, table)? {
                self.txn.lock(
                    LockTag::Relation { database, relation },
                    LockMode::AccessExclusive,
                    LockWait::Block,
                )?;
            }
        }
        let tag = if object.class == class::RELATION {
            LockTag::Relation { database, relation: object.object }
        } else {
            let shared = system_catalog(object.class).is_some_and(|catalog| catalog.shared);
            let database = if shared { 0 } else { database };
            LockTag::Object { database, class: object.class, object: object.object, sub: 0 }
        };
        self.txn.lock(tag, LockMode::AccessExclusive, LockWait::Block)?;
        Ok(())
    }
}
