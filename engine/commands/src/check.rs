//! Implements `redoubt ctl check`, which verifies a table's pages, indexes and constraints against its rows without
//! blocking writers.
//!
//! Each [`CheckTarget`] is checked in its own transaction. The check locks the relations it reads, and then takes one
//! snapshot for both rows and catalogs. A row visible to this snapshot got its index entries before it was committed.
//! The row keeps those entries and its TID while the snapshot is held. Concurrent activity therefore cannot be mistaken
//! for corruption.

mod conflicts;
mod entries;
mod foreign_key;
mod index;
mod repair;
mod rows;

use redoubt_access::{FetchBuf, Heap, Tid, TupleRef};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::{PgClass, PgConstraint};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, io, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use std::sync::Arc;

/// The number of example rows listed in a finding.
const MAX_EXAMPLES: usize = 3;
/// The maximum number of rows that one repair statement covers. The statement lists each of them.
const MAX_REPAIRED_ROWS: usize = 10_000;

/// A table to be checked.
pub struct TableToCheck {
    /// The table's OID.
    pub oid: Oid,
    /// The quoted, schema-qualified name.
    pub name: String,
    /// Whether the table is a shared catalog, common to all databases.
    pub is_shared: bool,
    /// The estimated number of pages that checking the table reads.
    pub estimated_pages: u64,
}

/// One item of a table to check, such as its pages, an index or a constraint.
pub struct CheckTarget {
    /// The kind of item being checked, for display, such as `index` or `foreign key`.
    pub kind: &'static str,
    /// The checked item's quoted name; empty if a table has only one item of this kind.
    pub name: String,
    check_kind: CheckKind,
}

#[derive(Clone, Copy)]
enum CheckKind {
    Pages,
    NotNull,
    PartitionBound,
    Check(Oid),
    ForeignKey(Oid),
    Index(Oid),
    Skip(&'static str),
}

/// A problem or caveat to report about a checked item, such as an index or a constraint.
pub enum Finding {
    /// The item is inconsistent with the table's rows.
    Damaged {
        /// A description of the inconsistency.
        problem: String,
        /// SQL that repairs the damage, if there is any.
        repair: Option<String>,
    },
    /// The item should have been checked but could not be, for the given reason.
    Unchecked(String),
    /// The item was skipped because it makes no guarantee that could be checked. The value is the reason.
    Skipped(&'static str),
    /// The checked item, such as an index, is not used by queries. The value is the reason.
    NotUsedByQueries(&'static str),
}

/// Returns the named tables with their partitions and children, or all tables of the database if none is named, in OID
/// order.
///
/// # Errors
/// `42P01` or `42809` if a name does not refer to a table.
pub fn list_tables(tx: Transaction<'_>, names: &[String]) -> PgResult<Vec<TableToCheck>> {
    let scope = StatementScope::with_latest_snapshot(tx)?;
    let (catalog, mut oids, mut tables) = (scope.catalog(), Vec::new(), Vec::new());
    let is_table = |kind| {
        matches!(kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable | RelKind::ForeignTable)
    };
    for name in names {
        let named = scope.relation_by_oid(io::input(types::REGCLASS, -1, name, &scope.env())?.as_oid()?)?;
        if !is_table(named.kind) {
            let message = format!("\"{}\" is not a table or materialized view", named.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        oids.extend(catalog.all_inheritors(named.oid)?.into_iter().map(|(oid, _)| oid));
    }
    oids.sort_unstable();
    for class in catalog.scan::<PgClass>()? {
        if is_table(class.relkind) && (names.is_empty() || oids.binary_search(&class.oid).is_ok()) {
            tables.push(TableToCheck {
                oid: class.oid,
                name: catalog.quote_in_schema(Some(class.relnamespace), &class.relname)?,
                is_shared: class.relisshared,
                // Errors are ignored here: they are reported when the table is checked.
                estimated_pages: 1 + estimate_pages_to_read(&scope, class.oid).unwrap_or(0),
            });
        }
    }
    tables.sort_unstable_by_key(|table| table.oid);
    Ok(tables)
}

/// Returns the items to check for `table`, such as its pages, indexes and constraints. `chosen` is the result of
/// [`list_tables`].
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn list_targets(tx: Transaction<'_>, table: Oid, chosen: &[TableToCheck]) -> PgResult<Vec<CheckTarget>> {
    let scope = StatementScope::with_latest_snapshot(tx)?;
    let whole = |kind, check_kind| CheckTarget { kind, name: String::new(), check_kind };
    let skipped = |reason| Ok(vec![whole("table", CheckKind::Skip(reason))]);
    let table = match scope.catalog().relation_by_oid(table)? {
        None => return skipped(REASON_DROPPED),
        Some(table) if table.persistence.is_temporary() => return skipped("it is temporary"),
        Some(table) if table.kind == RelKind::ForeignTable => return skipped("it is a foreign table"),
        Some(table) => table,
    };
    let mut all = Vec::new();
    if table.has_storage() {
        all.push(whole("table", CheckKind::Pages));
        let has_not_null = table.attributes.iter().any(|column| table.is_never_null(column.attnum));
        all.extend(has_not_null.then(|| whole("not-null constraints", CheckKind::NotNull)));
        all.extend(
            table.class.relispartition.then(|| whole("partition constraint", CheckKind::PartitionBound)),
        );
        all.extend(
            table
                .check_constraints()
                .map(|row| constraint_check_target("check constraint", row, CheckKind::Check(row.oid))),
        );
        let not_valid = table.constraints.iter().filter(|row| row.contype == 'n' && !row.convalidated);
        all.extend(
            not_valid.map(|row| constraint_check_target("not-null constraints", row, CheckKind::NotNull)),
        );
        for index in scope.catalog().relation_indexes(&table)? {
            let name = quote_identifier(&index.name);
            all.push(CheckTarget { kind: "index", name, check_kind: CheckKind::Index(index.oid) });
        }
    }
    for key in table.foreign_keys() {
        // One join for a partitioned table reads the referenced table once, not once for each partition.
        let is_covered = scope.catalog().constraint_by_oid(key.conparentid)?.is_some_and(|parent| {
            parent.convalidated && chosen.binary_search_by_key(&parent.conrelid, |table| table.oid).is_ok()
        });
        all.extend(
            (!is_covered)
                .then(|| constraint_check_target("foreign key", key, CheckKind::ForeignKey(key.oid))),
        );
    }
    Ok(all)
}

/// Checks one item of a table, such as an index or a constraint. Must be the first work done in the transaction.
/// `progress` is called with the fraction completed.
///
/// # Errors
/// Returns the error that stopped the check. Anything found before the error is in `findings`.
pub fn check_target(
    tx: Transaction<'_>,
    (table, subject): (Oid, &CheckTarget),
    report_progress: &dyn Fn(f64),
    findings: &mut Vec<Finding>,
) -> PgResult<()> {
    if let CheckKind::Skip(reason) = subject.check_kind {
        findings.push(Finding::Skipped(reason));
        return Ok(());
    }
    let Some(scope) = lock_for_check(tx, table, subject.check_kind)? else {
        findings.push(Finding::Skipped(REASON_DROPPED));
        return Ok(());
    };
    let table = scope.relation(table)?;
    if let CheckKind::ForeignKey(key) = subject.check_kind {
        return foreign_key::check_foreign_key(&scope, &table, key, findings);
    }
    tx.run_as_table_owner(table.oid, || {
        // Fix the search path: the database's owner must not be able to choose which functions another owner's
        // expressions call.
        tx.settings.set(
            "search_path",
            Some("pg_catalog, pg_temp"),
            true,
            tx.setting_nesting_level(),
            true,
        )?;
        let scope = StatementScope::with_latest_snapshot(tx)?;
        let heap = scope.open_heap(&scope.open_relation(table.oid, LockMode::AccessShare)?)?;
        // Reload the table, because a constraint validated after the snapshot need not hold for the rows that the
        // snapshot sees.
        let table = scope.relation(table.oid)?;
        let rows = VisibleRows { scope: &scope, table: &table, heap, report_progress };
        match subject.check_kind {
            CheckKind::Pages => rows::check_pages(&rows, findings),
            CheckKind::NotNull => rows::check_not_null(&rows, findings),
            CheckKind::PartitionBound => rows::check_partition(&rows, findings),
            CheckKind::Check(constraint) => rows::check_constraint(&rows, constraint, findings),
            CheckKind::Index(index) => index::check_index(&rows, index, findings),
            CheckKind::ForeignKey(_) | CheckKind::Skip(_) => unreachable!("these were dealt with"),
        }
    })
}

const REASON_DROPPED: &str = "it was dropped or replaced during the check";
const REASON_NOT_VALID: &str = "it is not valid";

fn estimate_pages_to_read(scope: &StatementScope<'_>, table: Oid) -> PgResult<u64> {
    let table = scope.relation(table)?;
    let pages = if table.has_storage() { scope.table_block_count(&table)? } else { 0 };
    Ok(u64::from(pages) * (1 + table.indexes.len() + table.constraints.len()) as u64)
}

fn constraint_check_target(kind: &'static str, row: &PgConstraint, task: CheckKind) -> CheckTarget {
    let check_kind = if row.convalidated { task } else { CheckKind::Skip(REASON_NOT_VALID) };
    CheckTarget { kind, name: quote_identifier(&row.conname), check_kind }
}

/// Locks all relations that a check reads, and returns a `StatementScope` created under those locks. Returns `None` if
/// the table was dropped. This function never waits for a lock while holding another, so that a check cannot cause a
/// deadlock that aborts a user's DDL.
fn lock_for_check(tx: Transaction<'_>, table: Oid, task: CheckKind) -> PgResult<Option<StatementScope<'_>>> {
    let (mode, mut held) = (LockMode::AccessShare, Vec::new());
    loop {
        let scope = StatementScope::with_latest_snapshot(tx)?;
        let Some(table) = scope.catalog().relation_by_oid(table)? else { return Ok(None) };
        let mut needed = vec![table.oid];
        match task {
            CheckKind::Index(index) => needed.push(index),
            CheckKind::ForeignKey(key) => needed.extend(foreign_key::tables_read_by_check(&scope, key)?),
            _ => {}
        }
        let (database, held_before, mut busy) = (table.table_id().database, held.len(), None);
        for tag in needed.into_iter().map(|relation| LockTag::Relation { database, relation }) {
            match tx.txn().lock(tag, mode, LockWait::NoWait)? {
                LockOutcome::Acquired => held.push(tag),
                LockOutcome::AlreadyHeld => {}
                LockOutcome::NotAvailable => busy = busy.or(Some(tag)),
            }
        }
        if let Some(busy) = busy {
            drop(scope);
            let locks = tx.session_info.shared.engine.locks();
            held.drain(..).for_each(|tag| locks.release_before_txn_end(&tx.session_info.backend, tag, mode));
            tx.txn().lock(busy, mode, LockWait::Block)?;
            held.push(busy);
        } else if held.len() == held_before {
            return Ok(Some(scope));
        }
    }
}

/// The rows of a locked table that are visible to the scope's snapshot.
struct VisibleRows<'a> {
    scope: &'a StatementScope<'a>,
    table: &'a Relation,
    heap: Arc<Heap>,
    report_progress: &'a dyn Fn(f64),
}

impl VisibleRows<'_> {
    /// Calls `visit` for each row, in order of root TID (the start of the row's HOT chain, which index entries point
    /// to).
    fn for_each_row(&self, mut visit: impl FnMut(Tid, TupleRef<'_>) -> PgResult<()>) -> PgResult<()> {
        let (tx, blocks) = (self.scope.tx, f64::from(self.heap.nblocks()));
        self.heap.visit_rows_with_root_tids(&self.scope.snapshot, &mut |root, tuple| {
            tx.session_info.backend.check_for_interrupts()?;
            (self.report_progress)(f64::from(root.block) / blocks);
            visit(root, tuple)
        })
    }

    /// Formats a fault as `what: 2, at ctid (0,1), (0,7)`. Returns `None` if no row has the fault.
    fn describe_fault(&self, what: &str, tally: &FaultyRows) -> PgResult<Option<String>> {
        let (mut buf, mut places) = (FetchBuf::default(), Vec::new());
        for root in tally.first_tids.iter().take(MAX_EXAMPLES) {
            let seen = self.heap.fetch_from_index(*root, &self.scope.snapshot, &mut buf)?;
            places.push(seen.unwrap_or(*root).to_string());
        }
        Ok((tally.count > 0).then(|| format_with_examples(what, tally.count, "ctid", &places)))
    }
}

/// The number of rows that have a particular fault, and the root TIDs (starts of the HOT chains) of the first few such
/// rows.
#[derive(Default)]
struct FaultyRows {
    count: u64,
    first_tids: Vec<Tid>,
}

impl FaultyRows {
    fn add_row(&mut self, root: Tid) {
        self.count += 1;
        if self.first_tids.len() < MAX_REPAIRED_ROWS {
            self.first_tids.push(root);
        }
    }
}

fn format_with_examples(what: &str, count: u64, label: &str, examples: &[String]) -> String {
    let more = if count > examples.len() as u64 { ", ..." } else { "" };
    format!("{what}: {count}, at {label} {}{more}", examples.join(", "))
}
