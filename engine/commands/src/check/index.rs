//! Compares an index with its table in both directions: each row must have exactly the entries that inserting it now
//! would create.

use super::entries::{SortedEntries, open_verified_btree};
use super::{FaultyRows, Finding, REASON_DROPPED, REASON_NOT_VALID, VisibleRows, conflicts, repair};
use crate::ddl::index_builds::build_entry::BuildEntry;
use crate::ddl::index_builds::key_builder::IndexKeyBuilder;
use redoubt_access::value::ValueReader;
use redoubt_access::{Brin, LongKey, Tid, TupleRef, is_coarser_gist_key, split_gin_keys};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, bloom_key_matches, value_type};
use redoubt_functions::{Datum, Oid, io};
use redoubt_plan::metadata::{IndexForm, IndexInfo, PlannerSettings};
use redoubt_statement::privileges::index_expressions;

/// The faults found by comparing an index with its table.
#[derive(Default)]
struct IndexFaults {
    missing_entries: FaultyRows,
    wrong_key_rows: FaultyRows,
    repeated_entries: FaultyRows,
    wrong_value_rows: FaultyRows,
    dangling_entries: FaultyRows,
    /// The TIDs of the first few rows that are missing from the index.
    unindexed_tids: Vec<Tid>,
}

/// Checks an index, and the constraint that it enforces.
pub(super) fn check_index(rows: &VisibleRows<'_>, oid: Oid, findings: &mut Vec<Finding>) -> PgResult<()> {
    let scope = rows.scope;
    let is_valid = scope.catalog().index_by_oid(oid)?.map(|index| index.row.indisvalid);
    if is_valid != Some(true) {
        findings.push(Finding::Skipped(is_valid.map_or(REASON_DROPPED, |_| REASON_NOT_VALID)));
        return Ok(());
    }
    let (index, mut maker) = scope.tx.with_planner(scope, &PlannerSettings::default(), |planner| {
        let index = planner.catalog.indexes(rows.table.oid)?.into_iter().find(|index| index.oid == oid);
        let index = index.ok_or_else(|| PgError::internal(format!("the table has no index {oid}")))?;
        scope.check_may_evaluate(index_expressions(&index).chain(&index.predicate))?;
        Ok((index.clone(), IndexKeyBuilder::new(index, rows.table, planner)?))
    })?;
    scope.with_executor(|ctx| {
        let (problems, faults) = match compare_index_with_table(rows, ctx, &index, &mut maker) {
            Ok(faults) => (faults.describe(rows)?, Some(faults)),
            Err(error) if error.code() == code::INDEX_CORRUPTED => (vec![error.message().to_owned()], None),
            Err(error) => return Err(error),
        };
        let unindexed = faults
            .as_ref()
            .filter(|faults| faults.unindexed_tids.len() as u64 == faults.missing_entries.count);
        // Report conflicts first, because REINDEX fails until they are repaired.
        let unindexed = unindexed.map(|faults| &faults.unindexed_tids[..]);
        let conflicts = conflicts::check_unique_or_exclusion_constraint(
            rows,
            ctx,
            (&index, &mut maker),
            unindexed,
            findings,
        );
        let is_sound = faults
            .as_ref()
            .is_some_and(|faults| faults.repeated_entries.count + faults.dangling_entries.count == 0);
        let has_varying_cast = index.has_mutable_cast(ctx.env)?;
        if has_varying_cast {
            findings.push(Finding::NotUsedByQueries(
                "queries do not use it, since it casts a value whose text form can change",
            ));
        }
        if !problems.is_empty() && is_sound && has_varying_cast {
            findings.push(Finding::Skipped("its keys differ now, but they are not immutable"));
        } else if !problems.is_empty() {
            // REINDEX of a system catalog only adds missing entries.
            let can_mend = !redoubt_catalog::is_system_relation(rows.table.oid)
                || problems.len() == 1 && faults.is_some_and(|faults| faults.missing_entries.count > 0);
            let repair = can_mend.then(|| repair::reindex_sql(rows, &index)).transpose()?;
            findings.push(Finding::Damaged { problem: problems.join("; "), repair });
        }
        conflicts
    })
}

impl IndexFaults {
    fn describe(&self, rows: &VisibleRows<'_>) -> PgResult<Vec<String>> {
        let all = [
            ("rows missing from the index", &self.missing_entries),
            ("rows indexed under a wrong key", &self.wrong_key_rows),
            ("rows indexed twice", &self.repeated_entries),
            ("rows whose entry holds other values", &self.wrong_value_rows),
            ("entries that point to no row", &self.dangling_entries),
        ];
        all.into_iter().filter_map(|(what, tally)| rows.describe_fault(what, tally).transpose()).collect()
    }

    /// Compares the keys that a row should have with the keys of its index entries. Both lists are sorted.
    fn compare_keys(&mut self, root: Tid, expected: &[&[u8]], found: &[BuildEntry]) {
        if expected.iter().any(|key| found.binary_search_by(|entry| entry.key().cmp(key)).is_err()) {
            self.missing_entries.add_row(root);
            self.unindexed_tids
                .extend((self.unindexed_tids.len() < conflicts::MAX_UNINDEXED_ROWS).then_some(root));
        }
        if found.iter().any(|entry| expected.binary_search(&entry.key()).is_err()) {
            self.wrong_key_rows.add_row(root);
        }
        if found.windows(2).any(|pair| pair[0].key() == pair[1].key()) {
            self.repeated_entries.add_row(root);
        }
    }

    /// Checks an index entry that has no visible row. Usually the row is just dead or too new. But if the entry points
    /// to an all-visible heap page, it counts as dangling. Such a page has no invisible rows, and index-only scans rely
    /// on that.
    fn check_unmatched_entry(
        &mut self,
        rows: &VisibleRows<'_>,
        tid: Tid,
        visibility_marks: u64,
    ) -> PgResult<()> {
        rows.scope.tx.session_info.backend.check_for_interrupts()?;
        if rows.heap.is_all_visible(tid.block)? && rows.heap.visibility_map_generation() == visibility_marks {
            self.dangling_entries.add_row(tid);
        }
        Ok(())
    }
}

fn compare_index_with_table(
    rows: &VisibleRows<'_>,
    ctx: &ExecContext<'_>,
    index: &IndexInfo,
    maker: &mut IndexKeyBuilder,
) -> PgResult<IndexFaults> {
    let (mut faults, mut key, mut payload) = (IndexFaults::default(), Vec::new(), Vec::new());
    if let IndexForm::Brin(layout) = &index.form {
        let mut summaries =
            Brin { tree: open_verified_btree(rows, index)?, layout: layout.clone() }.scan_summaries();
        rows.for_each_row(|root, tuple| {
            if maker.encode_key(ctx, tuple, &mut key)?.is_some() && !summaries.covers_row(root.block, &key)? {
                faults.missing_entries.add_row(root);
            }
            Ok(())
        })?;
        return Ok(faults);
    }
    let visibility_marks = rows.heap.visibility_map_generation();
    let (mut entries, mut found) = (SortedEntries::read(rows, index)?, Vec::new());
    rows.for_each_row(|root, tuple| {
        while let Some(entry) = entries.next_if(|tid| tid < root)? {
            faults.check_unmatched_entry(rows, entry.tid, visibility_marks)?;
        }
        found.clear();
        while let Some(entry) = entries.next_if(|tid| tid == root)? {
            found.push(entry);
        }
        if maker.encode_key(ctx, tuple, &mut key)?.is_none() {
            faults.compare_keys(root, &[], &found);
        } else if matches!(index.form, IndexForm::Gin(_)) {
            faults.compare_keys(root, &Vec::from_iter(split_gin_keys(&key)), &found);
        } else {
            normalize_index_entries(ctx, (index, maker), tuple, &key, &mut found)?;
            faults.compare_keys(root, &[&key], &found);
            // An entry without stored values is valid: scans then read the table.
            if let Some(entry) = found.iter().find(|entry| entry.key() == key && !entry.payload().is_empty())
            {
                maker.encode_payload(&key, &mut payload)?;
                if entry.payload() != payload && !payloads_match(rows, index, entry.payload(), &payload)? {
                    faults.wrong_value_rows.add_row(root);
                }
            }
        }
        Ok(())
    })?;
    while let Some(entry) = entries.next_if(|_| true)? {
        faults.check_unmatched_entry(rows, entry.tid, visibility_marks)?;
    }
    Ok(faults)
}

/// Adjusts a row's index entries in `found` to match what an index search would see. The entries are later compared
/// with the expected key byte by byte, which would otherwise be too strict or too lax for some index methods.
fn normalize_index_entries(
    ctx: &ExecContext<'_>,
    (index, maker): (&IndexInfo, &mut IndexKeyBuilder),
    tuple: TupleRef<'_>,
    key: &[u8],
    found: &mut Vec<BuildEntry>,
) -> PgResult<()> {
    match (&index.form, &mut found[..]) {
        // A concurrent build may put a row into two lists. A search returns it once.
        (IndexForm::Vector { .. }, _) => found.dedup_by(|a, b| a.key() == b.key()),
        // The entry may predate an ALTER INDEX.
        (IndexForm::Bloom(layout), [entry]) if entry.key() != key => {
            let values = maker.values(ctx, tuple)?.unwrap_or_default();
            if bloom_key_matches(index, layout, ctx.env, &values, entry.key())? {
                *entry = BuildEntry::new(key, &[], entry.tid, (true, false));
            }
        }
        (IndexForm::Gist(columns), [entry])
            if entry.key() != key && is_coarser_gist_key(columns, entry.key(), key) =>
        {
            *entry = BuildEntry::new(key, entry.payload(), entry.tid, (true, false));
        }
        // Unique checks look up a long key's digest entry, which scans skip.
        (IndexForm::Btree, [entry]) if LongKey::new(key).is_some() && entry.key() == key => {
            let has_digest =
                ctx.storage.engine.btree(RelNode(index.file_number))?.contains(key, entry.tid)?;
            found.truncate(usize::from(has_digest));
        }
        _ => {}
    }
    Ok(())
}

/// Whether the stored and the expected payload of an index entry decode to the same values. Their bytes can differ
/// after a type change or an upgrade.
fn payloads_match(
    rows: &VisibleRows<'_>,
    index: &IndexInfo,
    stored: &[u8],
    expected: &[u8],
) -> PgResult<bool> {
    let decode = |payload| {
        let mut values = ValueReader::new(payload);
        std::iter::from_fn(|| (!values.is_empty()).then(|| values.read())).collect::<PgResult<Vec<_>>>()
    };
    let (Ok(stored), expected) = (decode(stored), decode(expected)?) else { return Ok(false) };
    if stored.len() != expected.len() {
        // If an entry has too few values, scans read the table instead.
        return Ok(stored.len() < expected.len());
    }
    let (env, returned) = (rows.scope.env(), (0..index.columns.len()).filter(|at| index.can_return(*at)));
    for (at, (stored, expected)) in returned.rev().zip(stored.into_iter().zip(expected).rev()) {
        let text = |mut value: Datum| {
            value.convert_to_current_row_types(&env)?;
            let type_oid = value_type(&index.columns[at], &rows.table.desc);
            (!value.is_null()).then(|| io::output_string(&value, type_oid, &env)).transpose()
        };
        if text(stored)? != text(expected)? {
            return Ok(false);
        }
    }
    Ok(true)
}
