//! Storage operations on whole databases: copying a template, and freeing the storage of a dropped database.

use crate::page_store::{PageStore, open_catalog, scan_heap};
use crate::rows::{CatalogRow, PgClass};
use crate::storage_numbers::{
    has_bootstrap_storage, rel_node_for_class, system_rel_node, unshared_system_relations,
};
use crate::store::{WriteStore, catalog_for_row_type};
use redoubt_access::{Engine, visit_blocks};
use redoubt_buffer::{AccessHint, PinnedPage, RelKey, RelNode};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_page::{Op, Page};
use redoubt_txn::{Snapshot, Txn};
use std::collections::HashSet;

/// The number of blocks to prefetch per catalog. Most system relations of a new database are smaller than this.
const CATALOG_PREFETCH_BLOCKS: u32 = 32;

impl PageStore<'_> {
    /// Returns a store with a new snapshot that may read other databases too. Other snapshots do not keep their rows and
    /// storage from being removed.
    pub fn across_databases(&self) -> Self {
        self.at_snapshot(self.txn().manager().snapshot_of_all_databases(&self.snapshot()))
    }
}

/// Creates the storage of a new database by copying all of the template's relations. No session may be connected to the
/// template meanwhile. `store` may belong to a session of any database.
///
/// # Errors
/// Fails if a page cannot be read or written.
pub fn copy_database(store: &PageStore<'_>, template: Oid, database: Oid) -> PgResult<()> {
    let (engine, txn) = (store.engine(), store.txn());
    copy_system_relations(engine, txn, template, database)?;
    let session = store.catalog().new_session(database);
    let target = PageStore::new(engine, store.catalog(), &session, txn, &store.snapshot());
    let catalog = catalog_for_row_type::<PgClass>();
    for (row, node) in user_relations(engine, template, &store.snapshot())? {
        let copy = RelNode(store.allocate_oid()?);
        // No session will read the copy of a temporary relation, and the next start drops it.
        if !row.relpersistence.is_temporary() {
            copy_relation(engine, txn, node, copy)?;
        }
        let found = crate::store::probe_rows::<PgClass>(
            &target,
            crate::index_oids::CLASS_OID,
            &[redoubt_functions::Datum::Oid(row.oid)],
        )?;
        for (id, old) in found {
            let new = PgClass { relfilenode: copy.0, ..old.clone() };
            target.update(catalog, id, &old.to_datums(), &new.to_datums())?;
        }
    }
    Ok(())
}

/// Starts prefetching the catalogs that nearly every statement reads, unless they are already open. Otherwise each
/// would cost the first statement several round trips.
pub fn prefetch_catalogs(engine: &Engine, database: Oid) {
    const PREFETCHED_CATALOGS: [&str; 16] = [
        "pg_class",
        "pg_attribute",
        "pg_namespace",
        "pg_index",
        "pg_type",
        "pg_operator",
        "pg_proc",
        "pg_cast",
        "pg_am",
        "pg_amop",
        "pg_amproc",
        "pg_opclass",
        "pg_constraint",
        "pg_language",
        "pg_statistic",
        "pg_statistic_ext",
    ];
    let catalogs =
        crate::system::system_catalogs().iter().filter(|catalog| PREFETCHED_CATALOGS.contains(&catalog.name));
    let relations =
        catalogs.flat_map(|catalog| catalog.indexes.iter().map(|index| index.oid).chain([catalog.oid]));
    engine.space().prefetch_relations(
        relations.map(|relation| system_rel_node(database, relation)),
        CATALOG_PREFETCH_BLOCKS,
    );
}

/// Frees the storage of a dropped database.
///
/// # Errors
/// Fails if a page cannot be read or written.
pub fn drop_database_storage(store: &PageStore<'_>, database: Oid) -> PgResult<()> {
    let engine = store.engine();
    let dropper = store.txn().xid()?;
    for (_, node) in user_relations(engine, database, &store.snapshot())? {
        engine.drop_storage(node, database, dropper)?;
    }
    for relation in unshared_system_relations() {
        engine.drop_storage(system_rel_node(database, relation), database, dropper)?;
    }
    Ok(())
}

/// Returns the total number of pages in a database's non-shared relations. Relations that are dropped concurrently may
/// or may not be counted.
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn database_page_count(store: &PageStore<'_>, database: Oid) -> PgResult<i64> {
    let store = store.across_databases();
    if store.view().database_by_oid(database)?.is_none() {
        return Ok(0);
    }
    let engine = store.engine();
    let space = engine.space();
    let mut nodes: HashSet<RelNode> =
        unshared_system_relations().map(|relation| system_rel_node(database, relation)).collect();
    nodes.extend(user_relations(engine, database, &store.snapshot())?.into_iter().map(|(_, node)| node));
    let mut pages = 0;
    for key in nodes.into_iter().flat_map(|node| space.relation_forks(node)) {
        if let Some(relation) = space.relation(key)? {
            pages += i64::from(space.nblocks(&relation));
        }
    }
    Ok(pages)
}

/// Whether a database has no user relations with storage.
pub(crate) fn is_empty_database(store: &PageStore<'_>, database: Oid) -> PgResult<bool> {
    Ok(user_relations(store.engine(), database, &store.snapshot())?.is_empty())
}

/// Returns the `pg_class` rows of any database, each with its relfilenode if it has storage. Unless no session can be
/// connected to that database, `store` must come from [`PageStore::across_databases`].
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn database_relations(store: &PageStore<'_>, database: Oid) -> PgResult<Vec<(PgClass, Option<RelNode>)>> {
    let (catalog, mut relations) = (catalog_for_row_type::<PgClass>(), Vec::new());
    scan_heap(
        open_catalog(store.engine(), database, catalog)?,
        catalog,
        &store.snapshot(),
        &mut |_, row| {
            let row = PgClass::from_datums(row)?;
            let node = row.has_storage().then(|| rel_node_for_class(&row, database));
            relations.push((row, node));
            Ok(())
        },
    )?;
    Ok(relations)
}

/// Returns a database's relations that have storage, with their relfilenodes. Shared relations and system relations
/// still at their bootstrap relfilenode are excluded.
fn user_relations(engine: &Engine, database: Oid, snapshot: &Snapshot) -> PgResult<Vec<(PgClass, RelNode)>> {
    let catalog = catalog_for_row_type::<PgClass>();
    let heap = open_catalog(engine, database, catalog)?;
    let mut relations = Vec::new();
    scan_heap(heap, catalog, snapshot, &mut |_, row| {
        let row = PgClass::from_datums(row)?;
        let node = rel_node_for_class(&row, database);
        if row.has_storage() && !row.relisshared && !has_bootstrap_storage(&row) {
            relations.push((row, node));
        }
        Ok(())
    })?;
    Ok(relations)
}

/// Copies the system relations of database `from` to database `to`.
pub(crate) fn copy_system_relations(engine: &Engine, txn: &Txn, from: Oid, to: Oid) -> PgResult<()> {
    engine.space().prefetch_relations(
        unshared_system_relations().map(|relation| system_rel_node(from, relation)),
        CATALOG_PREFETCH_BLOCKS,
    );
    for relation in unshared_system_relations() {
        copy_relation(engine, txn, system_rel_node(from, relation), system_rel_node(to, relation))?;
    }
    Ok(())
}

/// Copies all forks of a relation, page by page. Pages refer to each other only by block number, so the copies need no
/// adjustment.
fn copy_relation(engine: &Engine, txn: &Txn, from: RelNode, to: RelNode) -> PgResult<()> {
    let space = engine.space();
    for key in space.relation_forks(from) {
        let source = space.existing_relation(key)?;
        let target = space.create_relation(RelKey { node: to, fork: key.fork }, txn.xid()?.get())?;
        visit_blocks(space, &source, 0..source.nblocks(), AccessHint::Once, |block, page| {
            space.pool().throttle()?;
            let (at, pin) = space.extend(&target, page.kind(), page.special())?;
            assert_eq!(at, block, "nobody else extends a new relation");
            copy_items(engine, page, &pin)
        })?;
    }
    Ok(())
}

/// Copies a page's items to the same slots of a newly allocated page.
fn copy_items(engine: &Engine, from: &Page, to: &PinnedPage) -> PgResult<()> {
    /// The size of one logged page operation, excluding the item that it inserts.
    const OP_OVERHEAD_BYTES: usize = 16;
    let slots = from.slot_count();
    if slots == 0 {
        return Ok(());
    }
    let bytes = (0..slots).map(|slot| from.item(slot).map_or(0, <[u8]>::len) + 2 * OP_OVERHEAD_BYTES).sum();
    let mut mtr = engine.pool().begin_mtr(1, bytes)?;
    let page = mtr.latch(to);
    for slot in 0..slots {
        let bytes = from.item(slot).unwrap_or_default();
        mtr.change(page, &Op::InsertItem { slot, bytes, shifts_slots: false });
    }
    // Unused slots between used ones were filled temporarily so that the later slots could be inserted. Delete them
    // now.
    for slot in (0..slots).filter(|slot| from.item(*slot).is_none()) {
        mtr.change(page, &Op::DeleteItem { slot, shifts_slots: false });
    }
    mtr.log_as_compressed_image(page);
    mtr.commit();
    Ok(())
}
