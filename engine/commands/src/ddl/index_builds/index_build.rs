//! Builds a new index from its table's rows.
//!
//! The caller's lock blocks writers. Every row that any snapshot may see gets an entry. The entry points to the root of
//! the row's HOT chain, and has the key of the newest row version. An older version with a different key may still be
//! visible. In that case the index is marked `indcheckxmin`, and transactions with older snapshots do not use it.

use super::build_entry::BuildEntry;
use super::index_gaps::insert_missing_entries;
use super::index_nearest::fill_vector_index;
use super::index_postings::PostingListBuilder;
use super::index_summaries::RangeSummarizer;
use super::key_builder::IndexKeyBuilder;
use super::progress::{IndexBuildCommand, PHASE_BUILDING, report_row_scanned, start_build_progress};
use crate::maintenance::{maintenance_memory_bytes, maintenance_workers};
use redoubt_access::{
    BTree, Brin, BulkBuilder, FetchBuf, Gist, GistBuilder, GistColumns, GistSearch, Heap, LongKey,
    RowVersionScan, Tid, TupleRef, VectorIndex, write_gist_curve_position,
};
use redoubt_buffer::Lsn;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, ExternalSort, OpenTable, SessionInterface, find_conflicting_row};
use redoubt_functions::Oid;
use redoubt_plan::metadata::{IndexForm, IndexInfo, PlannerContext, PlannerSettings};
use redoubt_plan::{CatalogReader, PlanCatalog};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::ProgressParam;
use std::sync::Arc;

/// The default fill factor of GiST leaf pages, in percent, as in PostgreSQL.
const GIST_FILLFACTOR: u8 = 90;
const PAGE_BYTES: usize = 8192;

/// The number of rows processed between checks for interrupts.
const ROWS_PER_INTERRUPT_CHECK: u64 = 1024;

/// The entries for an index, sorted in index order.
pub(crate) struct SortedIndexEntries {
    pub(crate) index_info: Arc<IndexInfo>,
    key_builder: IndexKeyBuilder,
    pub(crate) entries: ExternalSort<BuildEntry>,
    scan_stats: BuildScanStats,
}

impl SortedIndexEntries {
    /// Returns the root TID of the next entry's row.
    pub(crate) fn next_tid(&mut self) -> PgResult<Option<Tid>> {
        Ok(self.entries.next(&mut BuildEntry::compare_keys)?.map(|pair| pair.tid))
    }
}

/// Builds an index that [`Ddl::create_index`] has created. The transaction must hold the table's lock.
///
/// # Errors
/// `23505` if a unique index would have duplicates, or an error from evaluating the index's expressions.
pub(crate) fn build_index(tx: Transaction<'_>, table: Oid, index: Oid) -> PgResult<()> {
    if crate::ddl::online::note_copy(tx, table) {
        return Ok(());
    }
    fill_index(tx, table, index, IndexFillMode::AllEntries)
}

/// Adds entries to an index that may already have some. `fill` selects which entries to add. See [`build_index`].
pub(crate) fn fill_index(tx: Transaction<'_>, table: Oid, index: Oid, fill: IndexFillMode) -> PgResult<()> {
    run_build_pass(tx, table, index, fill, BuildPass::Only)
}

/// Like [`fill_index`], for one of several passes over the table.
pub(crate) fn run_build_pass(
    tx: Transaction<'_>,
    table: Oid,
    index: Oid,
    fill: IndexFillMode,
    pass: BuildPass,
) -> PgResult<()> {
    tx.run_as_table_owner(table, || {
        redoubt_buffer::run_blocking(|| add_index_entries(tx, table, index, fill, pass))
    })
}

fn rows_to_index<'t>(
    tx: Transaction<'t>,
    heap: &Arc<Heap>,
    fill: IndexFillMode,
    pass: BuildPass,
) -> PgResult<RowVersionScan<'t>> {
    let (heap, txn) = (heap.clone(), tx.txn());
    let rows = match fill {
        IndexFillMode::AllEntries => RowVersionScan::new(heap, txn),
        IndexFillMode::MissingEntriesForNewSnapshot => {
            RowVersionScan::visible_to_snapshot(heap, txn, txn.latest_snapshot()?)
        }
        IndexFillMode::MissingEntriesForAllSnapshots => {
            RowVersionScan::created_before_snapshot(heap, txn, txn.latest_snapshot()?)
        }
    };
    Ok(match pass {
        BuildPass::Only | BuildPass::First => rows,
        BuildPass::Second { settled_lsn } => rows.with_pages_changed_after(settled_lsn),
    })
}

fn add_index_entries(
    tx: Transaction<'_>,
    table: Oid,
    index: Oid,
    fill: IndexFillMode,
    pass: BuildPass,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let heap = scope.open(table)?.heap;
    let _shown = start_build_progress(tx, IndexBuildCommand::Create, table, index);
    tx.session_info.backend.progress.set(ProgressParam::INDEX_PHASE, PHASE_BUILDING);
    tx.session_info.backend.progress.set(ProgressParam::INDEX_BLOCKS_TOTAL, heap.nblocks());
    let rows = rows_to_index(tx, &heap, fill, pass)?;
    let fill = if matches!(pass, BuildPass::First) { IndexFillMode::AllEntries } else { fill };
    let catalog_index = scope.catalog().index_by_oid(index)?;
    let catalog_index = catalog_index.ok_or_else(|| PgError::internal("the new index has gone"))?;
    let fillfactor =
        catalog_index.options.iter().find_map(|option| option.strip_prefix("fillfactor=")?.parse().ok());
    with_sorted_keys(&scope, &relation, index, rows, Some(fill), |ctx, keys| {
        let (pages, entries) = match &keys.index_info.clone().form {
            IndexForm::Gist(columns) => {
                let tree = scope.engine().gist(catalog_index.node)?;
                let entries = fill_gist(tx, (&tree, columns), fillfactor, fill, keys)?;
                (tree.nblocks(), entries)
            }
            &IndexForm::Vector { method, class, .. } => {
                let tree = scope.engine().btree(catalog_index.node)?;
                let index = VectorIndex::new(tree.clone(), method, class, maintenance_memory_bytes(tx));
                let entries = fill_vector_index(tx, index, method, (fill, pass), keys)?;
                (tree.nblocks(), entries)
            }
            IndexForm::Brin(layout) => {
                let (brin, mut entries) =
                    (Brin { tree: scope.engine().btree(catalog_index.node)?, layout: layout.clone() }, 0);
                brin.set_summary(&brin.range_for_block(0), &layout.empty_summary())?;
                while let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)? {
                    brin.set_summary(&brin.range_for_block(pair.tid.block), pair.payload())?;
                    report_entry_added(tx, &mut entries)?;
                }
                (brin.tree.nblocks(), entries)
            }
            _ => {
                let tree = scope.engine().btree(catalog_index.node)?;
                tree.set_deduplication(keys.index_info.deduplicates);
                let entries = match fill {
                    IndexFillMode::AllEntries => fill_btree(tx, &tree, fillfactor, keys),
                    IndexFillMode::MissingEntriesForNewSnapshot
                    | IndexFillMode::MissingEntriesForAllSnapshots => {
                        insert_missing_entries(tx, &heap, &tree, keys)
                    }
                };
                let entries = entries?.map_err(|tid| duplicate_key_error(ctx, &scope, &relation, keys, tid));
                (tree.nblocks(), entries?)
            }
        };
        if !keys.index_info.exclusion_operators.is_empty() {
            let table = scope.open(keys.key_builder.table_oid)?;
            let rows = RowVersionScan::new(table.heap.clone(), tx.txn());
            check_exclusion(ctx, &table, rows, &mut keys.key_builder)?;
        }
        if keys.scan_stats.has_broken_hot_chain {
            Ddl::new(scope.store(), &scope.search_path).change_index(index, |row| row.indcheckxmin = true)?;
        }
        if matches!(pass, BuildPass::Second { .. }) {
            return Ok(());
        }
        update_build_statistics(&scope, (table, heap.nblocks()), (index, pages, entries), &keys.scan_stats)
    })
}

/// Computes the index's keys for `rows` and passes them to the callback `with` in index order. If `fill` is given, as
/// in an index build, equal keys are ordered by TID.
///
/// # Errors
/// Returns any error from the index's expressions or from `with`.
pub(crate) fn with_sorted_keys<R>(
    scope: &StatementScope<'_>,
    relation: &Relation,
    index: Oid,
    rows: RowVersionScan<'_>,
    fill: Option<IndexFillMode>,
    with: impl FnOnce(&ExecContext<'_>, &mut SortedIndexEntries) -> PgResult<R>,
) -> PgResult<R> {
    let env = scope.env();
    let facts =
        CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
    let wanted = facts.indexes(relation.oid)?.into_iter().find(|facts| facts.oid == index);
    let index_facts =
        wanted.ok_or_else(|| PgError::internal(format!("table {} has no index {index}", relation.oid)))?;
    if fill.is_none()
        && matches!(&index_facts.form, IndexForm::Gist(columns) if !columns[0].has_space_filling_curve())
    {
        return Err(PgError::unsupported("CLUSTER by a GiST index"));
    }
    let settings = PlannerSettings::default();
    let planner =
        PlannerContext { catalog: &facts, env: &env, settings: &settings, params: None, tuple_fraction: 0.0 };
    let storage = scope.storage_context();
    scope.check_may_evaluate(&index_facts.predicate)?;
    let mut key_builder = IndexKeyBuilder::new(index_facts.clone(), relation, &planner)?;
    let ctx = ExecContext { env: &env, storage: &storage };
    key_builder.evaluate_constant_predicate(scope)?;
    let (mut entries, workers) = (
        ExternalSort::for_maintenance(&storage.work_limits, maintenance_memory_bytes(scope.tx)),
        maintenance_workers(scope.tx),
    );
    if fill.is_some() {
        entries
            .set_run_sorter(Box::new(move |run: &mut [BuildEntry]| workers.sort(run, BuildEntry::compare)));
    }
    let rows = rows.with_detoasted_columns(key_builder.needed_columns.clone());
    let scan_stats = collect_index_keys(scope, &ctx, rows, fill, &mut key_builder, &mut entries)?;
    if fill.is_some() {
        entries.finish(&mut BuildEntry::try_compare)?;
    } else {
        entries.finish(&mut BuildEntry::compare_keys)?;
    }
    with(&ctx, &mut SortedIndexEntries { index_info: index_facts, key_builder, entries, scan_stats })
}

/// Fills a GiST index and returns the number of entries.
fn fill_gist(
    tx: Transaction<'_>,
    (tree, columns): (&Arc<Gist>, &Arc<GistColumns>),
    fillfactor: Option<u8>,
    fill: IndexFillMode,
    keys: &mut SortedIndexEntries,
) -> PgResult<u64> {
    // In a concurrent build, the writers visible to the snapshot have inserted their entries by now. Collect those, so
    // that they are skipped.
    let mut search = GistSearch::new(tree.clone(), columns.clone(), Vec::new());
    let mut entered = Vec::new();
    if keys.scan_stats.has_rows {
        entered = std::iter::from_fn(|| search.next_tid().transpose()).collect::<PgResult<Vec<_>>>()?;
    }
    entered.sort_unstable();
    let spare = PAGE_BYTES * usize::from(100 - fillfactor.unwrap_or(GIST_FILLFACTOR).clamp(10, 100)) / 100;
    let mut entries = 0_u64;
    let has_curve = columns[0].has_space_filling_curve();
    let is_sorted = columns.iter().all(|class| class.has_space_filling_curve());
    let mut builder =
        (is_sorted && fill == IndexFillMode::AllEntries).then(|| GistBuilder::new(tree, columns, spare));
    while let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)? {
        match &mut builder {
            Some(builder) => builder.add(pair.payload(), pair.tid)?,
            None if entered.binary_search(&pair.tid).is_ok() => {}
            None if has_curve => tree.insert(columns, pair.payload(), pair.tid, spare)?,
            None => tree.insert(columns, &[pair.key(), pair.payload()].concat(), pair.tid, spare)?,
        }
        report_entry_added(tx, &mut entries)?;
    }
    builder.map(GistBuilder::finish).transpose()?;
    Ok(entries)
}

/// Fills an empty B-tree bottom-up. Returns the number of entries, or the TID of a row with a duplicate key.
fn fill_btree(
    tx: Transaction<'_>,
    tree: &Arc<BTree>,
    fillfactor: Option<u8>,
    keys: &mut SortedIndexEntries,
) -> PgResult<Result<u64, Tid>> {
    let mut builder = BulkBuilder::new(tree.clone(), fillfactor)?;
    let mut unique =
        keys.index_info.unique.then(|| DuplicateDetector::new(keys.index_info.nulls_not_distinct));
    let mut entries = 0_u64;
    while let Some(pair) = keys.entries.next(&mut BuildEntry::try_compare)? {
        if unique.as_mut().is_some_and(|unique| unique.is_duplicate(pair)) {
            return Ok(Err(pair.tid));
        }
        for (tid, payload) in pair.tids_and_payloads(matches!(keys.index_info.form, IndexForm::Gin(_))) {
            builder.add(pair.key(), tid, payload)?;
            if !LongKey::is_digest_or_chunk_entry(pair.key()) {
                report_entry_added(tx, &mut entries)?;
            }
        }
    }
    builder.finish()?;
    Ok(Ok(entries))
}

pub(crate) fn report_entry_added(tx: Transaction<'_>, entries: &mut u64) -> PgResult<()> {
    *entries += 1;
    tx.session_info.backend.progress.set(ProgressParam::INDEX_TUPLES_DONE, *entries);
    if entries.is_multiple_of(ROWS_PER_INTERRUPT_CHECK) {
        tx.session_info.backend.check_for_interrupts()
    } else {
        Ok(())
    }
}

/// Builds the `23505` error for a row with a duplicate key. If building the message fails, that failure is returned
/// instead.
fn duplicate_key_error(
    ctx: &ExecContext<'_>,
    scope: &StatementScope<'_>,
    relation: &Relation,
    keys: &mut SortedIndexEntries,
    tid: Tid,
) -> PgError {
    let mut tell = || {
        let table = scope.open(relation.oid)?;
        let mut buf = FetchBuf::default();
        let key = match table.heap.fetch_from_index(tid, &scope.tx.txn().latest_snapshot()?, &mut buf)? {
            Some(_) => Some(keys.key_builder.format_key(ctx, buf.tuple())?),
            // The row has been deleted since a concurrent build saw it.
            None => None,
        };
        Ok(unique_violation_error(&keys.index_info.name, key).table(&*table.schema, &*relation.name))
    };
    let told: PgResult<PgError> = tell();
    told.unwrap_or_else(|error| error)
}

/// Records the sizes of the table and its new index in the catalogs.
fn update_build_statistics(
    scope: &StatementScope<'_>,
    (table, pages): (Oid, u32),
    (index, index_pages, entries): (Oid, u32, u64),
    counted: &BuildScanStats,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_relation(index, |row| {
        row.relpages = index_pages as i32;
        row.reltuples = entries as f32;
    })?;
    ddl.update_relation_in_place(table, |row| {
        row.relpages = pages as i32;
        // Leave `reltuples` unknown for an empty table that has never been counted, since it may be about to be loaded.
        if counted.live_rows > 0 || row.reltuples >= 0.0 {
            row.reltuples = counted.live_rows as f32;
        }
    })
}

fn collect_index_keys(
    scope: &StatementScope<'_>,
    ctx: &ExecContext<'_>,
    mut rows: RowVersionScan<'_>,
    fill: Option<IndexFillMode>,
    maker: &mut IndexKeyBuilder,
    keys: &mut ExternalSort<BuildEntry>,
) -> PgResult<BuildScanStats> {
    let (tx, mut counted) = (scope.tx, BuildScanStats::default());
    let (mut seen, progress) = (0_u64, &tx.session_info.backend.progress);
    let mut range = RangeSummarizer::default();
    let mut postings = posting_list_builder(tx, &maker.index);
    let (mut newest, mut older, mut payload) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(row) = rows.next_row()? {
        if !std::mem::replace(&mut counted.has_rows, true) {
            scope.check_may_evaluate(redoubt_statement::privileges::index_expressions(&maker.index))?;
        }
        seen += 1;
        if seen.is_multiple_of(ROWS_PER_INTERRUPT_CHECK) {
            tx.session_info.backend.check_for_interrupts()?;
        }
        counted.live_rows += u64::from(row.is_live);
        report_row_scanned(progress, &row);
        let (last, before) = row.versions.split_last().expect("a row has a version");
        // For an inverted index, worker threads extract the keys.
        let needs_key = postings.is_none() || !before.is_empty();
        let made = if needs_key { maker.encode_key(ctx, as_tuple(last)?, &mut newest)? } else { None };
        if postings.is_none() {
            maker.encode_payload(&newest, &mut payload)?;
        }
        for version in before {
            let other = maker.encode_key(ctx, as_tuple(version)?, &mut older)?;
            counted.has_broken_hot_chain |= (other, &older) != (made, &newest);
        }
        if let Some(postings) = &mut postings {
            if let Some(values) = maker.values(ctx, as_tuple(last)?)? {
                progress.add(
                    ProgressParam::INDEX_TUPLES_TOTAL,
                    postings.add(row.hot_chain_root, values, last.len(), keys)?,
                );
            }
            continue;
        }
        let Some(has_null) = made else { continue };
        match &maker.index.form {
            IndexForm::Brin(layout) => range.add(layout, row.hot_chain_root, &newest, keys)?,
            _ => {
                progress.add(ProgressParam::INDEX_TUPLES_TOTAL, 1);
                if let IndexForm::Gist(columns) = &maker.index.form
                    && columns[0].has_space_filling_curve()
                {
                    // Sort by position on the curve: make that the key, and move the whole entry to the payload.
                    newest.extend_from_slice(&payload);
                    std::mem::swap(&mut newest, &mut payload);
                    newest.clear();
                    write_gist_curve_position(columns, &payload, &mut newest);
                }
                let pair = BuildEntry::new(&newest, &payload, row.hot_chain_root, (row.is_live, has_null));
                pair.add_to_sort(keys, fill == Some(IndexFillMode::AllEntries) && maker.index.is_ordered())?;
            }
        }
    }
    progress.add(ProgressParam::INDEX_TUPLES_TOTAL, postings.map_or(Ok(0), |mut rest| rest.flush(keys))?);
    range.flush(keys)?;
    Ok(counted)
}

/// Returns a builder for the posting lists of a GIN index, or `None` for any other index.
fn posting_list_builder(tx: Transaction<'_>, index: &IndexInfo) -> Option<PostingListBuilder> {
    match &index.form {
        IndexForm::Gin(classes) => Some(PostingListBuilder::new(
            classes.clone(),
            maintenance_workers(tx),
            maintenance_memory_bytes(tx),
        )),
        _ => None,
    }
}

/// Which entries an index build has to add.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IndexFillMode {
    /// The build adds all entries. The index is empty and there are no concurrent writers.
    AllEntries,
    /// The build adds the missing entries for rows that are visible to a new snapshot. Writers have been inserting
    /// entries since the index became ready.
    MissingEntriesForNewSnapshot,
    /// The build adds the missing entries for rows that are visible to any snapshot, including older ones.
    MissingEntriesForAllSnapshots,
}

/// Which pass over the table a build makes.
#[derive(Clone, Copy)]
pub(crate) enum BuildPass {
    Only,
    /// The first pass of a concurrent build. The index is empty, and writers do not insert entries yet.
    First,
    /// The second pass, after writers have begun to. All transactions that changed the table up to `settled_lsn` ended
    /// before the first pass, which has therefore seen the pages that have not changed since.
    Second {
        settled_lsn: Lsn,
    },
}

#[derive(Default)]
struct BuildScanStats {
    has_rows: bool,
    /// The number of live rows.
    live_rows: u64,
    /// Whether the row versions in some HOT chain have different index keys.
    has_broken_hot_chain: bool,
}

pub(crate) fn as_tuple(bytes: &[u8]) -> PgResult<TupleRef<'_>> {
    TupleRef::new(bytes).ok_or_else(|| PgError::internal("a row version without a header"))
}

/// Checks that no two live rows violate the exclusion constraint. All rows must already be in the index.
fn check_exclusion(
    ctx: &ExecContext<'_>,
    table: &OpenTable,
    mut rows: RowVersionScan<'_>,
    maker: &mut IndexKeyBuilder,
) -> PgResult<()> {
    while let Some(row) = rows.next_row()? {
        ctx.storage.txn.backend().check_for_interrupts()?;
        let newest = as_tuple(row.versions.last().expect("a row has a version"))?;
        if row.is_live {
            check_row_exclusion(ctx, table, maker, row.hot_chain_root, newest)?;
        }
    }
    Ok(())
}

/// Checks that no other live row in the index conflicts with the one whose HOT chain starts at `root`.
pub(super) fn check_row_exclusion(
    ctx: &ExecContext<'_>,
    table: &OpenTable,
    maker: &mut IndexKeyBuilder,
    root: Tid,
    newest: TupleRef<'_>,
) -> PgResult<()> {
    let index = maker.index.clone();
    let Some(values) = maker.values(ctx, newest)? else { return Ok(()) };
    let rival = find_conflicting_row(ctx, &index, &table.heap, &values, root, &mut |tuple| {
        let found = maker.values(ctx, tuple)?;
        found.ok_or_else(|| PgError::internal("a partial index has a row that its condition leaves out"))
    })?;
    let Some(rival) = rival else { return Ok(()) };
    let mut buf = FetchBuf::default();
    table.heap.fetch_ignoring_visibility(rival.tid, &mut buf)?;
    let (new, old) = (maker.format_key(ctx, newest)?, maker.format_key(ctx, buf.tuple())?);
    let message = format!("could not create exclusion constraint \"{}\"", index.name);
    Err(PgError::new(code::EXCLUSION_VIOLATION, message)
        .detail(format!("Key {new} conflicts with key {old}."))
        .table(&*table.schema, &*table.name)
        .constraint(&*index.name))
}

/// Builds the `23505` error for a duplicate key. The caller adds the table's name.
pub(super) fn unique_violation_error(index: &str, key: Option<String>) -> PgError {
    PgError::new(code::UNIQUE_VIOLATION, format!("could not create unique index \"{index}\""))
        .detail(key.map_or("Duplicate keys exist.".into(), |key| format!("Key {key} is duplicated.")))
        .constraint(index)
}

/// Detects two live rows with the same key in a sorted stream of entries.
pub(crate) struct DuplicateDetector {
    nulls_not_distinct: bool,
    /// The key of the previous live row.
    previous_key: Option<Vec<u8>>,
}

impl DuplicateDetector {
    pub(crate) fn new(nulls_not_distinct: bool) -> Self {
        DuplicateDetector { nulls_not_distinct, previous_key: None }
    }

    /// Whether an earlier live row has the same key. Keys with NULLs count as duplicates only under NULLS NOT DISTINCT.
    pub(crate) fn is_duplicate(&mut self, pair: &BuildEntry) -> bool {
        if !pair.is_live || pair.has_null_key && !self.nulls_not_distinct {
            return false;
        }
        let before = self.previous_key.get_or_insert_with(Vec::new);
        if !before.is_empty() && before == pair.key() {
            return true;
        }
        before.clear();
        before.extend_from_slice(pair.key());
        false
    }
}
