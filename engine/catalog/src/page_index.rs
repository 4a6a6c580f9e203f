//! The btree indexes of the on-disk system catalogs, and their maintenance.

use crate::index_key::{index_key, index_prefix};
use crate::page_store::{PageStore, open_catalog, row_id};
use crate::storage_numbers::system_rel_node;
use crate::store::BreakingRowVisitor;
use crate::system::{SystemCatalog, SystemIndex};
use redoubt_access::{
    BTree, BTreeScan, BulkBuilder, Direction, Engine, FetchBuf, Heap, IndexInsertResult, KeyRange, Tid,
    UniqueCheckMode, deform,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, PlainEnv, io};
use redoubt_txn::Xid;
use std::ops::Bound;
use std::sync::Arc;

/// Opens the btree of a system index in a database.
pub(crate) fn open_index(
    engine: &Engine,
    database: Oid,
    catalog: &SystemCatalog,
    index: &SystemIndex,
) -> PgResult<Arc<BTree>> {
    engine.btree(system_rel_node(if catalog.shared { 0 } else { database }, index.oid))
}

/// Implements [`crate::Store::probe_range`].
pub(crate) fn visit_rows_in_range(
    store: &PageStore<'_>,
    catalog: &'static SystemCatalog,
    index: &SystemIndex,
    [first, last]: [&[Datum]; 2],
    direction: Direction,
    visit: &mut BreakingRowVisitor<'_>,
) -> PgResult<()> {
    let database = store.session().database();
    let heap = open_catalog(store.engine(), database, catalog)?;
    let tree = open_index(store.engine(), database, catalog, index)?;
    let low = index_prefix(catalog, index, first)?;
    let high = if std::ptr::eq(first, last) { &low } else { &index_prefix(catalog, index, last)? };
    let mut scan = BTreeScan::new(tree, KeyRange::new(Bound::Included(&low), Bound::Included(high)));
    let mut buf = FetchBuf::default();
    let mut row = Vec::with_capacity(catalog.desc.len());
    let snapshot = store.snapshot();
    while let Some(entry) = scan.next(direction)? {
        // An entry remains while any version of its row may be visible to some snapshot, so many entries have no row
        // visible to this one.
        let Some(tid) = heap.fetch_from_index(entry.tid, &snapshot, &mut buf)? else { continue };
        row.clear();
        deform(buf.tuple(), &catalog.desc, catalog.desc.len(), &mut row)?;
        if visit(row_id(tid), &row)?.is_break() {
            break;
        }
    }
    Ok(())
}

/// Builds the indexes of a new catalog from its rows and their TIDs.
pub(crate) fn build_indexes(
    engine: &Engine,
    database: Oid,
    catalog: &SystemCatalog,
    rows: &[Vec<Datum>],
    tids: &[Tid],
    creator: Xid,
) -> PgResult<()> {
    for index in &catalog.indexes {
        let node = system_rel_node(if catalog.shared { 0 } else { database }, index.oid);
        let tree = engine.create_btree(node, creator)?;
        let mut entries = Vec::with_capacity(rows.len());
        for (row, tid) in rows.iter().zip(tids) {
            entries.push((index_key(catalog, index, row)?, *tid));
        }
        entries.sort_unstable();
        let mut builder = BulkBuilder::new(tree, None)?;
        for (key, tid) in &entries {
            builder.add(key, *tid, &[])?;
        }
        builder.finish()?;
    }
    Ok(())
}

/// Adds a new row version to all indexes of its catalog.
pub(crate) fn insert_index_entries(
    store: &PageStore<'_>,
    catalog: &'static SystemCatalog,
    heap: &Heap,
    row: &[Datum],
    tid: Tid,
) -> PgResult<()> {
    for index in &catalog.indexes {
        let tree = open_index(store.engine(), store.session().database(), catalog, index)?;
        insert_entry(store, (catalog, heap), (index, &tree), row, tid)?;
    }
    Ok(())
}

/// Like [`insert_index_entries`], for several rows. Consecutive entries on one leaf share a redo record.
pub(crate) fn insert_entries_of_rows(
    store: &PageStore<'_>,
    catalog: &'static SystemCatalog,
    heap: &Heap,
    rows: &[Vec<Datum>],
    tids: &[Tid],
) -> PgResult<()> {
    for index in &catalog.indexes {
        let tree = open_index(store.engine(), store.session().database(), catalog, index)?;
        let keys = rows.iter().map(|row| index_key(catalog, index, row)).collect::<PgResult<Vec<_>>>()?;
        let mut next = 0;
        while next < rows.len() {
            let entries = (next..rows.len()).map(|at| (&keys[at][..], tids[at], &[][..]));
            let count = tree.insert_batch_on_leaf(entries, index.unique)?;
            if count == 0 {
                insert_entry(store, (catalog, heap), (index, &tree), &rows[next], tids[next])?;
            }
            next += count.max(1);
        }
    }
    Ok(())
}

fn insert_entry(
    store: &PageStore<'_>,
    (catalog, heap): (&SystemCatalog, &Heap),
    (index, tree): (&SystemIndex, &BTree),
    row: &[Datum],
    tid: Tid,
) -> PgResult<()> {
    let key = index_key(catalog, index, row)?;
    if !index.unique {
        return tree.insert(&key, tid, &[]);
    }
    match tree.insert_unique(store.txn(), heap, &key, tid, &[], UniqueCheckMode::Immediate)? {
        IndexInsertResult::Done => Ok(()),
        IndexInsertResult::Conflict(_) | IndexInsertResult::PossibleDuplicate => {
            Err(duplicate_key_error(catalog, index, row))
        }
    }
}

/// Whether an update changes the key of any index of the catalog, and so needs new index entries.
pub(crate) fn index_keys_differ(catalog: &SystemCatalog, old: &[Datum], new: &[Datum]) -> PgResult<bool> {
    for index in &catalog.indexes {
        if index_key(catalog, index, old)? != index_key(catalog, index, new)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Builds the `23505` unique violation error for a row.
pub(crate) fn duplicate_key_error(catalog: &SystemCatalog, index: &SystemIndex, row: &[Datum]) -> PgError {
    let env = PlainEnv::default();
    let columns = || index.key_columns.iter().map(|column| (catalog.columns.columns[*column], &row[*column]));
    let names: Vec<&str> = columns().map(|((name, _), _)| name).collect();
    let values: PgResult<Vec<String>> =
        columns().map(|((_, type_oid), value)| io::output_string(value, type_oid, &env)).collect();
    let error = PgError::new(
        code::UNIQUE_VIOLATION,
        format!("duplicate key value violates unique constraint \"{}\"", index.name),
    )
    .table("pg_catalog", catalog.name)
    .constraint(&*index.name);
    match values {
        Ok(values) => {
            error.detail(format!("Key ({})=({}) already exists.", names.join(", "), values.join(", ")))
        }
        Err(_) => error,
    }
}
