//! REFRESH MATERIALIZED VIEW CONCURRENTLY: computes and applies the difference between a view's rows and its query's
//! result.
//!
//! Two rows are equal if their stored forms are, so `1.0` differs from `1.00` and columns need no equality operator.
//! Both sets are sorted by the SHA-256 of that form and merged. Unmatched old rows are deleted, and then unmatched new
//! rows are inserted in the query's order, as by INSERT. The stored rows and each of the four sorts use up to
//! `work_mem` before spilling to temporary files.

use crate::ddl::tables::create_table_as::fill_from_plan;
use redoubt_access::{Direction, FetchBuf, Heap, HeapScan, Tid, deform, form_tuple};
use redoubt_analyze::{AnalyzeContext, Params, analyze_refresh_insert};
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{
    BulkInsert, ChangeCounts, ExecContext, ExternalSort, RowSource, SessionInterface, Sortable, TupleStore,
    WorkLimits,
};
use redoubt_functions::{Datum, RecordValue, TupleDesc, interrupts, io, types};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::run::PlannedStatement;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{Isolation, LockWait, Txn};
use sha2::{Digest, Sha256};
use std::cmp::Ordering;
use std::sync::Arc;

/// The result rows of a view's query.
pub(super) struct RefreshedViewRows {
    rows: TupleStore,
    entries_by_digest: RowDigestSort,
}

/// The rows to insert into and delete from a view.
pub(super) struct RefreshDiff {
    new_rows: TupleStore,
    /// The view's rows to delete, sorted by TID.
    entries_to_delete: RowDigestSort,
    /// The digests of the rows in `new_rows` that must be inserted, sorted by row number.
    entries_to_insert: RowDigestSort,
}

impl RefreshedViewRows {
    /// Runs the view's query and collects its rows.
    pub(super) fn from_query(
        tx: Transaction<'_>,
        view: &Relation,
        planned: &PlannedStatement,
    ) -> PgResult<RefreshedViewRows> {
        let work = StatementScope::current(tx)?.storage_context().work_limits;
        let (mut rows, mut entries_by_digest) =
            (TupleStore::new(&work, view.desc.len()), RowDigestSort::by_digest(&work));
        let (mut place, mut tuple) = (0, Vec::new());
        fill_from_plan(tx, view.oid, planned, &[], None, None, &mut |row| {
            entries_by_digest.push(RowDigest::from_row(&view.desc, row, place, &mut tuple)?)?;
            place += 1;
            rows.push_result_row(&work, row.iter().cloned())
        })?;
        Ok(RefreshedViewRows { rows, entries_by_digest })
    }

    /// Compares the new rows with the view's current rows.
    ///
    /// # Errors
    /// `21000` if two new rows are identical and have no NULLs, `40001` if the transaction sees outdated rows of the
    /// view.
    pub(super) fn diff_against_view(self, tx: Transaction<'_>, view: &Relation) -> PgResult<RefreshDiff> {
        let RefreshedViewRows { rows: mut new_rows, entries_by_digest: mut new } = self;
        let scope = StatementScope::current(tx)?;
        let (heap, work) = (scope.open(view.oid)?.heap, scope.storage_context().work_limits);
        let (mut entries_to_delete, mut entries_to_insert) =
            (RowDigestSort::by_position(&work), RowDigestSort::by_position(&work));
        let duplicate = redoubt_buffer::run_blocking(|| {
            let mut old = RowDigestSort::by_digest(&work);
            // Replace the rows that this transaction cannot see, or its own later queries would miss them.
            let may_stay =
                tx.txn().isolation() == Isolation::ReadCommitted || sees_latest_rows(&heap, tx.txn())?;
            add_old_rows(
                &heap,
                tx.txn(),
                &view.desc,
                if may_stay { &mut old } else { &mut entries_to_delete },
            )?;
            diff_old_and_new_rows(&mut old, &mut new, &mut entries_to_delete, &mut entries_to_insert)
        })?;
        match duplicate {
            Some(place) => Err(duplicate_row_error(&scope, view, new_rows.row(place as usize)?)?),
            None => Ok(RefreshDiff { new_rows, entries_to_delete, entries_to_insert }),
        }
    }
}

impl RefreshDiff {
    /// Applies the changes to the view. Deletions come first, because they free the keys of changed rows.
    pub(super) fn apply(mut self, tx: Transaction<'_>, view: &Relation) -> PgResult<()> {
        let txn = tx.txn();
        self.delete_old_rows(tx, view)?;
        txn.advance_command()?;
        if !self.entries_to_insert.is_empty {
            self.entries_to_insert.finish()?;
            self.insert_new_rows(tx, view)?;
        }
        txn.advance_command().map(drop)
    }

    fn delete_old_rows(&mut self, tx: Transaction<'_>, view: &Relation) -> PgResult<()> {
        let scope = StatementScope::current(tx)?;
        let (heap, mut fetched, mut row) = (scope.open(view.oid)?.heap, FetchBuf::default(), Vec::new());
        self.entries_to_delete.finish()?;
        while let Some(entry) = self.entries_to_delete.next()? {
            let tid = decode_tid(entry.position);
            heap.delete(tx.txn(), tid, LockWait::Block)?;
            tx.count_changes(view.oid, ChangeCounts::for_deletes(1));
            if scope.should_log_rows(view.oid)? && heap.fetch_ignoring_visibility(tid, &mut fetched)? {
                row.clear();
                deform(fetched.tuple(), &view.desc, view.desc.len(), &mut row)?;
                scope.log_row(view.oid, Some(&row), None)?;
            }
        }
        Ok(())
    }

    fn insert_new_rows(&mut self, tx: Transaction<'_>, view: &Relation) -> PgResult<()> {
        let scope = StatementScope::current(tx)?;
        let env = scope.env();
        let params = Params::with_fixed_types(view.desc.attrs.iter().map(|column| column.type_oid).collect());
        let analysis =
            AnalyzeContext { catalog: scope.catalog(), env: &env, search_path: &scope.search_path, params };
        let (query, settings) = (analyze_refresh_insert(view, analysis)?, tx.planner_settings());
        let plan =
            tx.with_planner(&scope, &settings, |context| redoubt_plan::plan_copy_from(query, None, context))?;
        let plan = Arc::new(plan);
        // Check the privileges on the functions that the indexes call.
        tx.check_relation_privileges(&scope, &plan)?;
        // The view's own lock has blocked all DDL, so the plan remains valid.
        tx.lock_tables(&scope, &plan)?;
        let storage = scope.storage_context();
        let context = ExecContext { env: &env, storage: &storage };
        let feed = BulkInsert::new(plan.clone(), (0..view.desc.len()).collect())?;
        let mut statement = tx.start_with_new_execution(&plan, &[], StatementCallerKind::Nested);
        statement.with_execution(|execution| feed.run(execution, &context, self))?;
        statement.finish(&scope).map(drop)
    }
}

impl RowSource for RefreshDiff {
    fn may_read_inserted_rows(&self) -> bool {
        false
    }

    fn next_row(&mut self, params: &mut Vec<Datum>) -> PgResult<Option<u64>> {
        let Some(entry) = self.entries_to_insert.next()? else { return Ok(None) };
        params.extend_from_slice(self.new_rows.row(entry.position as usize)?);
        Ok(Some(entry.position))
    }

    /// Does nothing, because a query's rows have no line numbers for an error to report.
    fn set_error_line(&mut self, _: u64) {}

    fn on_all_rows_stored(&mut self) {}
}

/// Adds the view's current rows to a sort. The view's lock blocks writers, so the latest snapshot sees all its live
/// rows.
fn add_old_rows(heap: &Arc<Heap>, txn: &Txn, desc: &TupleDesc, sort: &mut RowDigestSort) -> PgResult<()> {
    let mut scan = HeapScan::new(heap.clone(), txn.latest_snapshot()?);
    let (mut row, mut tuple) = (Vec::new(), Vec::new());
    while let Some((tid, found)) = scan.next(Direction::Forward)? {
        row.clear();
        deform(found, desc, desc.len(), &mut row)?;
        sort.push(RowDigest::from_row(desc, &row, encode_tid(tid), &mut tuple)?)?;
    }
    Ok(())
}

/// Pairs a materialized view's old rows with equal new rows. Adds unmatched old rows to `gone` and unmatched new rows
/// to `added`. If a new row has no NULLs and occurs twice, returns the row number of the first such row.
fn diff_old_and_new_rows(
    old: &mut RowDigestSort,
    new: &mut RowDigestSort,
    gone: &mut RowDigestSort,
    added: &mut RowDigestSort,
) -> PgResult<Option<u64>> {
    old.finish()?;
    new.finish()?;
    let (mut next_old, mut before, mut duplicate) = (old.next()?, None::<RowDigest>, None::<u64>);
    while let Some(entry) = new.next()? {
        if let Some(first) =
            before.replace(entry).filter(|first| first.digest == entry.digest && !entry.has_null)
        {
            duplicate = Some(duplicate.map_or(first.position, |known| known.min(first.position)));
        }
        while let Some(unpaired) = next_old.filter(|other| other.digest < entry.digest) {
            gone.push(unpaired)?;
            next_old = old.next()?;
        }
        if next_old.is_some_and(|other| other.digest == entry.digest) {
            next_old = old.next()?;
        } else {
            added.push(entry)?;
        }
    }
    while let Some(unpaired) = next_old {
        gone.push(unpaired)?;
        next_old = old.next()?;
    }
    Ok(duplicate)
}

fn duplicate_row_error(scope: &StatementScope<'_>, view: &Relation, row: &[Datum]) -> PgResult<PgError> {
    let record = RecordValue { type_oid: types::RECORD, desc: view.desc.clone(), fields: row.into() };
    let text = io::output_string(&Datum::Record(Arc::new(record)), types::RECORD, &scope.env())?;
    let message = format!(
        "new data for materialized view \"{}\" contains duplicate rows without any null columns",
        view.name
    );
    Ok(PgError::new(code::CARDINALITY_VIOLATION, message).detail(format!("Row: {text}")))
}

/// Whether the transaction's snapshot sees the materialized view's latest rows. `false` means that the snapshot sees no
/// rows at all.
///
/// # Errors
/// `40001` if the snapshot sees the rows from before another transaction's refresh. After this refresh it would see a
/// mixture of those rows and the new ones.
fn sees_latest_rows(heap: &Arc<Heap>, txn: &Txn) -> PgResult<bool> {
    let mut seen = HeapScan::new(heap.clone(), txn.statement_snapshot()?);
    let mut latest = HeapScan::new(heap.clone(), txn.latest_snapshot()?);
    let next = |scan: &mut HeapScan| {
        scan.next_without_detoasting(Direction::Forward).map(|row| row.map(|(tid, _)| tid))
    };
    let mut sees_any = false;
    loop {
        interrupts::check_periodically()?;
        match (next(&mut seen)?, next(&mut latest)?) {
            (None, None) => return Ok(true),
            (None, Some(_)) if !sees_any => return Ok(false),
            (own, other) if own == other => sees_any = true,
            _ => {
                let message = "could not serialize access due to concurrent delete";
                return Err(PgError::new(code::T_R_SERIALIZATION_FAILURE, message));
            }
        }
    }
}

fn encode_tid(tid: Tid) -> u64 {
    u64::from(tid.block) << u16::BITS | u64::from(tid.slot)
}

fn decode_tid(position: u64) -> Tid {
    Tid::new((position >> u16::BITS) as u32, position as u16)
}

/// The digest and position of one row, by which old and new rows are sorted and matched.
#[derive(Clone, Copy)]
struct RowDigest {
    digest: [u8; 32],
    /// The encoded TID of an old row, or the row number of a new one.
    position: u64,
    has_null: bool,
}

impl RowDigest {
    fn from_row(desc: &TupleDesc, row: &[Datum], position: u64, tuple: &mut Vec<u8>) -> PgResult<RowDigest> {
        form_tuple(desc, row, tuple)?;
        Ok(RowDigest {
            digest: Sha256::digest(&tuple).into(),
            position,
            has_null: row.iter().any(Datum::is_null),
        })
    }
}

impl Sortable for RowDigest {
    type Format = ();

    fn write(&self, (): &mut (), out: &mut Vec<u8>) -> PgResult<()> {
        out.extend(self.digest);
        out.extend(self.position.to_le_bytes());
        out.push(u8::from(self.has_null));
        Ok(())
    }

    fn read((): &(), bytes: &[u8]) -> PgResult<Self> {
        let damaged = || PgError::new(code::DATA_CORRUPTED, "a row's digest in a temporary file is damaged");
        let (digest, rest) = bytes.split_first_chunk().ok_or_else(damaged)?;
        let (place, has_null) = rest.split_first_chunk().ok_or_else(damaged)?;
        Ok(RowDigest { digest: *digest, position: u64::from_le_bytes(*place), has_null: has_null != [0] })
    }

    fn memory_bytes(&self) -> usize {
        0
    }
}

/// An external sort of row digests, with its comparison function.
struct RowDigestSort {
    entries: ExternalSort<RowDigest>,
    order: fn(&RowDigest, &RowDigest) -> PgResult<Ordering>,
    is_empty: bool,
}

impl RowDigestSort {
    fn by_digest(work: &WorkLimits) -> RowDigestSort {
        RowDigestSort::new(work, |a, b| Ok((&a.digest, a.position).cmp(&(&b.digest, b.position))))
    }

    fn by_position(work: &WorkLimits) -> RowDigestSort {
        RowDigestSort::new(work, |a, b| Ok(a.position.cmp(&b.position)))
    }

    fn new(work: &WorkLimits, order: fn(&RowDigest, &RowDigest) -> PgResult<Ordering>) -> RowDigestSort {
        RowDigestSort { entries: ExternalSort::new(work, work.sort_bytes), order, is_empty: true }
    }

    fn push(&mut self, entry: RowDigest) -> PgResult<()> {
        interrupts::check_periodically()?;
        self.is_empty = false;
        self.entries.push(entry, &mut self.order)
    }

    fn finish(&mut self) -> PgResult<()> {
        self.entries.finish(&mut self.order)
    }

    fn next(&mut self) -> PgResult<Option<RowDigest>> {
        interrupts::check_periodically()?;
        Ok(self.entries.next(&mut self.order)?.copied())
    }
}
