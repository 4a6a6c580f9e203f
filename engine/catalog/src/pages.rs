//! Catalog rows on pages: heaps and btrees under a transaction.

use crate::ddl::{ObjectAddress, class};
use crate::invalidation::keys_of_row;
use crate::nodes::{NODES_PER_DATABASE, system_node};
use crate::relation::Index;
use crate::rows::{PgAttrdef, PgClass, PgIndex, PgPolicy, PgRewrite, PgTrigger};
use crate::store::{Moment, RowId, Store, Visit, WriteStore, probe_one};
use crate::system::{SystemCatalog, SystemIndex, system_catalog};
use crate::view::{Catalog, CatalogView, SessionCatalog};
use crate::{index_oids as index, page_index};
use redoubt_access::{
    Direction, Engine, FetchBuf, Heap, HeapScan, IndexKind, InsertOptions, TableId, Tid, TmResult,
    UpdateOptions, deform, form_tuple,
};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_page::Lsn;
use redoubt_txn::{CommandId, Isolation, LockMode, LockOutcome, LockTag, LockWait, Snapshot, Txn, Xid};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// The catalogs of a session's database on pages, as one snapshot and its transaction see them.
///
/// All that the transaction itself has written is seen, whatever the snapshot's command: a catalog is never
/// read in the middle of a change to itself.
pub struct PageStore<'a> {
    engine: &'a Engine,
    catalog: &'a Catalog,
    session: &'a SessionCatalog,
    txn: &'a Txn,
    first: Snapshot,
    /// Of a store that follows locks.
    following: Option<Following>,
}

struct Following {
    /// [`Txn::relation_locks`] when it last looked for changes.
    locks: Cell<u32>,
    /// What has replaced the first snapshot.
    later: RefCell<Option<Snapshot>>,
}

impl<'a> PageStore<'a> {
    /// The catalogs at a snapshot.
    ///
    /// On a writer that is one taken when the statement starts, under REPEATABLE READ too
    /// ([`Txn::latest_snapshot`]): a transaction that changes catalogs builds on what others have committed,
    /// and would see its own rows without theirs through an older one. For DDL it is taken after the
    /// statement's locks.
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
            first: snapshot.at_command(CommandId::MAX),
            following: None,
        }
    }

    /// The same, but whenever the transaction is granted a lock on a relation, it moves on to what others have committed
    /// by then (PostgreSQL's `AcceptInvalidationMessages`).
    #[inline]
    pub fn following_locks(&self) -> Self {
        let following = Following { locks: Cell::new(self.txn.relation_locks()), later: RefCell::default() };
        PageStore { following: Some(following), ..self.at(self.snapshot()) }
    }

    #[inline]
    fn at(&self, snapshot: Snapshot) -> Self {
        PageStore { first: snapshot, following: None, ..*self }
    }

    #[inline]
    fn with_snapshot<T>(&self, read: impl FnOnce(&Snapshot) -> T) -> T {
        let Some(Following { locks, later }) = &self.following else { return read(&self.first) };
        let (later, granted) = (&mut *later.borrow_mut(), self.txn.relation_locks());
        if locks.replace(granted) != granted {
            let seen = later.as_ref().unwrap_or(&self.first).lsn();
            // On a reader only the caches hear of commits.
            if seen < self.txn.manager().last_catalog_commit()
                || self.session.view_of(self, seen).state().is_none()
            {
                *later = Some(self.txn.catalog_snapshot()).filter(|now| now.lsn() > seen).or(later.take());
            }
        }
        read(later.as_ref().unwrap_or(&self.first))
    }

    /// What was committed up to here is seen.
    #[inline(always)]
    pub fn lsn(&self) -> Lsn {
        match &self.following {
            Some(Following { locks, later })
                if locks.get() != self.txn.relation_locks() || later.borrow().is_some() =>
            {
                self.lsn_after_locks()
            }
            _ => self.first.lsn(),
        }
    }

    fn lsn_after_locks(&self) -> Lsn {
        self.with_snapshot(Snapshot::lsn)
    }

    /// The engine below.
    pub fn engine(&self) -> &'a Engine {
        self.engine
    }

    /// The transaction.
    pub fn txn(&self) -> &'a Txn {
        self.txn
    }

    /// The session's part of the caches.
    pub fn session(&self) -> &'a SessionCatalog {
        self.session
    }

    /// What the whole instance has read from the catalogs.
    pub fn catalog(&self) -> &'a Catalog {
        self.catalog
    }

    /// What is seen.
    #[inline]
    pub fn snapshot(&self) -> Snapshot {
        self.with_snapshot(Snapshot::clone)
    }

    /// Whether an index leads to all rows that a snapshot sees, each under its key. One with `indcheckxmin` does only for
    /// snapshots that were taken after its build, which are those that see it valid and in its present storage.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn index_serves(&self, found: &Index, snapshot: &Snapshot) -> PgResult<bool> {
        if !found.row.indcheckxmin || !self.view().has_index_changed(found.oid, snapshot.lsn()) {
            return Ok(true);
        }
        let snapshot = match self.txn.isolation() {
            Isolation::ReadCommitted => snapshot.clone(),
            // The transaction's one snapshot is older than all its own builds.
            _ => snapshot.at_command(CommandId::FIRST),
        };
        let (then, key) = (self.at(snapshot), [Datum::Oid(found.oid)]);
        let flags: Option<PgIndex> = probe_one(&then, index::INDEX_INDEXRELID, &key)?;
        let class: Option<PgClass> = probe_one(&then, index::CLASS_OID, &key)?;
        Ok(flags.is_some_and(|row| row.indisvalid)
            && class.is_some_and(|row| row.relfilenode == found.node.0))
    }

    /// The table that an object is a part of: whoever uses that relies on the part, and has locked the table alone.
    fn table_of(&self, object: ObjectAddress) -> PgResult<Option<Oid>> {
        let (view, key) = (self.view(), [Datum::Oid(object.object)]);
        Ok(match object.class {
            class::RELATION => match view.index_by_oid(object.object)? {
                Some(index) => Some(index.table),
                None => {
                    let partition =
                        view.relation_by_oid(object.object)?.filter(|table| table.class.relispartition);
                    partition.and_then(|table| table.parents.first().copied())
                }
            },
            class::CONSTRAINT => view.constraint_by_oid(object.object)?.map(|row| row.conrelid),
            class::REWRITE => {
                view.probe::<PgRewrite>(index::REWRITE_OID, &key)?.pop().map(|row| row.ev_class)
            }
            class::TRIGGER => view.probe::<PgTrigger>(index::TRIGGER_OID, &key)?.pop().map(|row| row.tgrelid),
            class::POLICY => view.probe::<PgPolicy>(index::POLICY_OID, &key)?.pop().map(|row| row.polrelid),
            class::ATTRDEF => view.probe::<PgAttrdef>(index::ATTRDEF_OID, &key)?.pop().map(|row| row.adrelid),
            _ => None,
        }
        .filter(|table| *table != 0))
    }

    /// If an object is a partition of this table: the default partition, whose bound widens when the object goes.
    fn default_beside(&self, object: ObjectAddress, table: Oid) -> PgResult<Option<Oid>> {
        let view = self.view();
        if object != ObjectAddress::relation(object.object) || view.index_by_oid(object.object)?.is_some() {
            return Ok(None);
        }
        let default =
            view.relation_by_oid(table)?.and_then(|table| Some(table.partitioned.as_ref()?.partdefid));
        Ok(default.filter(|oid| *oid != 0))
    }

    fn heap(&self, catalog: &SystemCatalog) -> PgResult<Arc<Heap>> {
        open_catalog(self.engine, self.session.database(), catalog)
    }

    /// Makes the cached answers about a changed row void: for this transaction now, for others at its commit.
    ///
    /// # Errors
    /// `XX000` when the row is not one of the catalog's.
    pub fn invalidate(&self, catalog: &SystemCatalog, row: &[Datum]) -> PgResult<()> {
        // Nobody keeps the bytes of large objects, so readers have nothing to forget.
        if catalog.oid != class::LARGE_OBJECT {
            self.txn.note_catalog_change()?;
        }
        self.session.note_change(keys_of_row(catalog.oid, row)?);
        Ok(())
    }

    /// Notes what the change of these rows makes void, and lets the next call see it.
    fn changed(&self, catalog: &SystemCatalog, rows: &[&[Datum]]) -> PgResult<()> {
        rows.iter().try_for_each(|row| self.invalidate(catalog, row))?;
        self.txn.advance_command()?;
        if let [_, new] = rows {
            self.note_written(catalog, new, false);
        }
        Ok(())
    }

    fn note_written(&self, catalog: &SystemCatalog, row: &[Datum], is_new: bool) {
        if let (Some(journal), Some(_), Some(Datum::Oid(oid))) =
            (&mut *self.session.journal().lock(), catalog.oid_index(), row.first())
            && crate::ddl::Identity::kind_of(catalog.oid).is_ok()
        {
            journal.written.push((ObjectAddress::new(catalog.oid, *oid), is_new));
        }
    }

    /// So many consecutive OIDs; the first is returned.
    pub(crate) fn allocate_database_oid(&self) -> PgResult<Oid> {
        self.catalog.oids().allocate(self, NODES_PER_DATABASE)
    }

    /// Overwrites a row where it lies, for everybody at once and for good: for statistics, which no transaction
    /// owns. The cached answers about it go too. Returns false, having done nothing, when the new row does not fit
    /// the page.
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn overwrite(&self, catalog: &'static SystemCatalog, id: RowId, row: &[Datum]) -> PgResult<bool> {
        self.overwrite_version(catalog, id, None, row)
    }

    /// The same, but with `xmin` only if that transaction has made the version in this place.
    fn overwrite_version(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        xmin: Option<Xid>,
        row: &[Datum],
    ) -> PgResult<bool> {
        let mut tuple = Vec::new();
        form_tuple(&catalog.desc, row, &mut tuple)?;
        self.txn.note_catalog_change()?;
        let pending = self.session.begin_overwrite(keys_of_row(catalog.oid, row)?);
        if !self.heap(catalog)?.update_in_place(Tid::new(id.block, id.slot), xmin, &tuple)? {
            return Ok(false);
        }
        // Whoever looks from now on sees it: there is no snapshot to wait for.
        pending.committed(self.lsn());
        // What this transaction answers itself is as old.
        self.session.note_change([]);
        Ok(true)
    }

    /// Makes the same change in the later versions of an overwritten row. GRANT takes no lock on a table, and its
    /// commit would bring the old values back.
    fn overwrite_successors(
        &self,
        catalog: &'static SystemCatalog,
        id: RowId,
        old: &[Datum],
        new: &[Datum],
    ) -> PgResult<()> {
        let (heap, mut version) = (self.heap(catalog)?, FetchBuf::default());
        let mut tid = Tid::new(id.block, id.slot);
        if !heap.fetch_any(tid, &mut version)? {
            return Ok(());
        }
        loop {
            let (next, updater) = (version.tuple().ctid(), version.tuple().xmax());
            // The place of a rolled-back version may hold any row, even one whose long values are gone.
            let is_replaced = next != tid && heap.successor(tid)? == Some(next);
            if !is_replaced || !heap.fetch_any(next, &mut version)? || version.tuple().xmin() != updater {
                return Ok(());
            }
            let mut row = Vec::with_capacity(new.len());
            deform(version.tuple(), &catalog.desc, catalog.desc.len(), &mut row)?;
            for (at, value) in row.iter_mut().enumerate() {
                if stored(&old[at])? != stored(&new[at])? {
                    *value = new[at].clone();
                }
            }
            self.overwrite_version(catalog, row_id(next), Some(updater), &row)?;
            tid = next;
        }
    }
}

/// The `new` row of `pg_class` with `relhasindex`, if that was set in the `replaced` version after it was read as `old`.
/// GRANT takes no lock that would keep CREATE INDEX out meanwhile, and `pg_dump` trusts the column.
fn with_late_index(
    catalog: &SystemCatalog,
    heap: &Heap,
    replaced: Tid,
    old: &[Datum],
    new: &[Datum],
) -> PgResult<Option<Vec<Datum>>> {
    let Some(at) = catalog.desc.position("relhasindex") else { return Ok(None) };
    let is_set = |row: &[Datum]| matches!(row.get(at), Some(Datum::Bool(true)));
    let (mut version, mut latest) = (FetchBuf::default(), Vec::new());
    if is_set(old) || is_set(new) || !heap.fetch_any(replaced, &mut version)? {
        return Ok(None);
    }
    deform(version.tuple(), &catalog.desc, at + 1, &mut latest)?;
    Ok(is_set(&latest).then(|| [&new[..at], &latest[at..=at], &new[at + 1..]].concat()))
}

fn stored(value: &Datum) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::new();
    redoubt_access::value::encode(value, &mut bytes).map(|()| bytes)
}

/// The table that holds a catalog in a database.
pub(crate) fn open_catalog(engine: &Engine, database: Oid, catalog: &SystemCatalog) -> PgResult<Arc<Heap>> {
    let database = if catalog.shared { 0 } else { database };
    let table = TableId { database, relation: catalog.oid };
    engine.heap(system_node(database, catalog.oid), table)
}

/// Visits the rows of a catalog in a database that a snapshot sees.
pub(crate) fn scan_heap(
    heap: Arc<Heap>,
    catalog: &SystemCatalog,
    snapshot: &Snapshot,
    visit: &mut Visit<'_>,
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
    fn scan(&self, catalog: &'static SystemCatalog, visit: &mut Visit<'_>) -> PgResult<()> {
        scan_heap(self.heap(catalog)?, catalog, &self.snapshot(), visit)
    }

    fn probe(&self, index: &'static SystemIndex, key: &[Datum], visit: &mut Visit<'_>) -> PgResult<()> {
        let catalog = system_catalog(index.catalog).expect("an index has its catalog");
        page_index::probe(self, catalog, index, key, visit)
    }
}

impl WriteStore for PageStore<'_> {
    fn view(&self) -> CatalogView<'_> {
        self.session.view_of(self, self.lsn())
    }

    fn insert(&self, catalog: &'static SystemCatalog, row: &[Datum]) -> PgResult<RowId> {
        let mut tuple = Vec::new();
        form_tuple(&catalog.desc, row, &mut tuple)?;
        let heap = self.heap(catalog)?;
        let tid = heap.insert(self.txn, &mut tuple, InsertOptions::default())?;
        page_index::insert(self, catalog, &heap, row, tid)?;
        self.note_written(catalog, row, true);
        if let Some(script) = &mut *self.session.extension_script().lock() {
            script.note_inserted(catalog.oid, row);
        }
        self.changed(catalog, &[row])?;
        Ok(row_id(tid))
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
        let indexed_changed = page_index::keys_differ(catalog, old, new)?;
        let options = UpdateOptions { key_changed: true, indexed_changed, insert: InsertOptions::default() };
        let heap = self.heap(catalog)?;
        let tid = Tid::new(id.block, id.slot);
        let updated = heap.update(self.txn, tid, &mut tuple, options, LockWait::Block)?;
        check_result(updated.result)?;
        if !updated.hot {
            page_index::insert(self, catalog, &heap, new, updated.tid)?;
        }
        self.changed(catalog, &[old, new])?;
        let id = row_id(updated.tid);
        match with_late_index(catalog, &heap, tid, old, new)? {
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
            return self.overwrite_successors(catalog, id, old, new);
        }
        // Numbers that have grown take more bytes: where the page has none left, the row moves.
        self.update(catalog, id, old, new).map(|_| ())
    }

    fn delete(&self, catalog: &'static SystemCatalog, id: RowId, old: &[Datum]) -> PgResult<()> {
        let tid = Tid::new(id.block, id.slot);
        check_result(self.heap(catalog)?.delete(self.txn, tid, LockWait::Block)?)?;
        if catalog.oid == class::RELATION {
            let row: crate::rows::PgClass = crate::rows::CatalogRow::from_datums(old)?;
            if row.relpersistence == 't' {
                self.txn.note_temporary_use();
            }
            // A table that is dropped loses all its rows.
            let table = TableId { database: self.session.database(), relation: row.oid };
            self.txn.note_write(table, redoubt_txn::Write::Table)?;
        }
        self.changed(catalog, &[old])
    }

    fn allocate_oid(&self) -> PgResult<Oid> {
        self.catalog.oids().allocate(self, 1)
    }

    fn allocate_database_oid(&self) -> PgResult<Oid> {
        PageStore::allocate_database_oid(self)
    }

    fn create_storage(&self, node: RelNode, relation: Oid, kind: Option<IndexKind>) -> PgResult<()> {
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

    fn pass_on_statistics(&self, old: RelNode, new: RelNode) -> PgResult<()> {
        let open = |node| self.engine.space().relation(redoubt_buffer::RelKey::main(node));
        if let Some((old, new)) = open(old)?.zip(open(new)?) {
            new.reads.copy_from(&old.reads);
        }
        Ok(())
    }

    fn drop_storage(&self, node: RelNode) -> PgResult<()> {
        self.engine.drop_storage(node, self.txn.xid()?)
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

    fn newer(&self) -> PgResult<Option<Box<dyn WriteStore + '_>>> {
        let now = self.txn.latest_snapshot()?.at_command(CommandId::MAX);
        Ok((now.lsn() != self.first.lsn()).then(|| Box::new(self.at(now)) as _))
    }

    fn fixed(&self, moment: Moment) -> Option<Box<dyn WriteStore + '_>> {
        self.following.as_ref()?;
        Some(Box::new(self.at(if moment == Moment::First { self.first.clone() } else { self.snapshot() })))
    }

    fn journal(&self) -> Option<&parking_lot::Mutex<Option<crate::ddl::Journal>>> {
        Some(self.session.journal())
    }

    fn extension_script(&self) -> Option<&parking_lot::Mutex<Option<crate::ddl::ExtensionScript>>> {
        Some(self.session.extension_script())
    }

    fn lock_for_drop(&self, object: ObjectAddress) -> PgResult<()> {
        let database = self.session.database();
        if object.class == class::STATISTIC_EXT {
            // ANALYZE must not write its data meanwhile.
            for row in self.view().probe::<crate::rows::PgStatisticExt>(
                index::STATISTIC_EXT_OID,
                &[Datum::Oid(object.object)],
            )? {
                let tag = LockTag::Relation { database, relation: row.stxrelid };
                self.txn.lock(tag, LockMode::ShareUpdateExclusive, LockWait::Block)?;
            }
        }
        if let Some(table) = self.table_of(object)? {
            let tag = LockTag::Relation { database, relation: table };
            self.txn.lock(tag, LockMode::AccessExclusive, LockWait::Block)?;
            if let Some(relation) = self.default_beside(object, table)? {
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

/// Whether a row was changed; another transaction's change in between is no way to go on.
fn check_result(result: TmResult) -> PgResult<()> {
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
