//! The work of `redoubt ctl check`: a table's pages, indexes and constraints are compared with its rows, beside writers.
//!
//! Each [`Subject`] takes a transaction of its own. It locks what it reads, and then takes one snapshot for rows and
//! catalogs alike. A row that this snapshot sees has had its index entries since before its commit, and keeps them and its
//! place while the snapshot is held. So nothing that others do meanwhile can look like damage.

mod conflicts;
mod entries;
mod foreign_key;
mod index;
mod repair;
mod rows;

use redoubt_access::{FetchBuf, Heap, Tid, TupleRef};
use redoubt_catalog::Relation;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::{PgClass, PgConstraint};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, io, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use std::sync::Arc;

/// How many rows a finding names.
const EXAMPLES: usize = 3;
/// How many rows one repair takes at most. It lists them.
const MAX_REPAIRED_ROWS: usize = 10_000;

/// A table that is to be checked.
pub struct Table {
    /// `pg_class.oid`.
    pub oid: Oid,
    /// Quoted, with its schema.
    pub name: String,
    /// All databases have it in common.
    pub is_shared: bool,
    /// About how many pages its check reads.
    pub cost_pages: u64,
}

/// One thing to check of a table.
pub struct Subject {
    /// What it is, in words: `index`, `foreign key`.
    pub kind: &'static str,
    /// Quoted; empty if a table has only one of the kind.
    pub name: String,
    task: Task,
}

#[derive(Clone, Copy)]
enum Task {
    Pages,
    NotNull,
    Partition,
    Check(Oid),
    ForeignKey(Oid),
    Index(Oid),
    Skip(&'static str),
}

/// What is to be said of a subject that was not found sound.
pub enum Finding {
    /// It contradicts the rows.
    Damaged {
        /// How.
        problem: String,
        /// The SQL that mends it, if any does.
        repair: Option<String>,
    },
    /// It should have been checked, and this is why it was not.
    Unchecked(String),
    /// It promises nothing, for this reason.
    Skipped(&'static str),
    /// It was checked, but queries do not use it, for this reason.
    Unused(&'static str),
}

/// The named tables with their partitions and children, or else all tables of the database, in the order of OIDs.
///
/// # Errors
/// `42P01`, `42809` for a name that is no table's.
pub fn tables(tx: Transaction<'_>, names: &[String]) -> PgResult<Vec<Table>> {
    let scope = StatementScope::latest(tx)?;
    let (catalog, mut oids, mut tables) = (scope.catalog(), Vec::new(), Vec::new());
    let is_table = |kind| matches!(kind, 'r' | 'm' | 'p' | 'f');
    for name in names {
        let named = scope.relation_by_oid(io::input(types::REGCLASS, -1, name, &scope.env())?.as_oid()?)?;
        if !is_table(named.kind) {
            let message = format!("\"{}\" is not a table or materialized view", named.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        oids.extend(catalog.tree_of(named.oid)?.into_iter().map(|(oid, _)| oid));
    }
    oids.sort_unstable();
    for class in catalog.scan::<PgClass>()? {
        if is_table(class.relkind) && (names.is_empty() || oids.binary_search(&class.oid).is_ok()) {
            tables.push(Table {
                oid: class.oid,
                name: catalog.quote_in_schema(Some(class.relnamespace), &class.relname)?,
                is_shared: class.relisshared,
                // What is wrong with the table is reported in its turn.
                cost_pages: 1 + cost_pages(&scope, class.oid).unwrap_or(0),
            });
        }
    }
    tables.sort_unstable_by_key(|table| table.oid);
    Ok(tables)
}

/// What there is to check of one of the `chosen` [`tables`].
///
/// # Errors
/// Those of reading the catalogs.
pub fn subjects(tx: Transaction<'_>, table: Oid, chosen: &[Table]) -> PgResult<Vec<Subject>> {
    let scope = StatementScope::latest(tx)?;
    let whole = |kind, task| Subject { kind, name: String::new(), task };
    let skipped = |reason| Ok(vec![whole("table", Task::Skip(reason))]);
    let table = match scope.catalog().relation_by_oid(table)? {
        None => return skipped(DROPPED),
        Some(table) if table.persistence == 't' => return skipped("it is temporary"),
        Some(table) if table.kind == 'f' => return skipped("it is a foreign table"),
        Some(table) => table,
    };
    let mut all = Vec::new();
    if table.has_storage() {
        all.push(whole("table", Task::Pages));
        let has_not_null = table.attributes.iter().any(|column| table.is_never_null(column.attnum));
        all.extend(has_not_null.then(|| whole("not-null constraints", Task::NotNull)));
        all.extend(table.class.relispartition.then(|| whole("partition constraint", Task::Partition)));
        all.extend(table.checks().map(|row| constraint("check constraint", row, Task::Check(row.oid))));
        let not_valid = table.constraints.iter().filter(|row| row.contype == 'n' && !row.convalidated);
        all.extend(not_valid.map(|row| constraint("not-null constraints", row, Task::NotNull)));
        for index in scope.catalog().indexes_of(&table)? {
            let name = quote_identifier(&index.name);
            all.push(Subject { kind: "index", name, task: Task::Index(index.oid) });
        }
    }
    for key in table.foreign_keys() {
        // One join for a partitioned table reads the referenced table once, not once for each partition.
        let is_covered = scope.catalog().constraint_by_oid(key.conparentid)?.is_some_and(|parent| {
            parent.convalidated && chosen.binary_search_by_key(&parent.conrelid, |table| table.oid).is_ok()
        });
        all.extend((!is_covered).then(|| constraint("foreign key", key, Task::ForeignKey(key.oid))));
    }
    Ok(all)
}

/// Checks a subject, in a transaction that has done nothing else. `progress` is told the share that is done.
///
/// # Errors
/// What has kept it from being checked to its end. What was found until then is in `findings`.
pub fn check(
    tx: Transaction<'_>,
    (table, subject): (Oid, &Subject),
    progress: &dyn Fn(f64),
    findings: &mut Vec<Finding>,
) -> PgResult<()> {
    if let Task::Skip(reason) = subject.task {
        findings.push(Finding::Skipped(reason));
        return Ok(());
    }
    let Some(scope) = lock(tx, table, subject.task)? else {
        findings.push(Finding::Skipped(DROPPED));
        return Ok(());
    };
    let table = scope.relation(table)?;
    if let Task::ForeignKey(key) = subject.task {
        return foreign_key::check(&scope, &table, key, findings);
    }
    tx.as_owner_of(table.oid, || {
        // The database's owner must not choose which functions another owner's expressions call.
        tx.settings.set("search_path", Some("pg_catalog, pg_temp"), true, tx.setting_level(), true)?;
        let scope = StatementScope::latest(tx)?;
        let heap = scope.heap_of(&scope.open_relation(table.oid, LockMode::AccessShare)?)?;
        // A constraint that was validated after the snapshot need not hold for its rows.
        let table = scope.relation(table.oid)?;
        let rows = Rows { scope: &scope, table: &table, heap, progress };
        match subject.task {
            Task::Pages => rows::check_pages(&rows, findings),
            Task::NotNull => rows::check_not_null(&rows, findings),
            Task::Partition => rows::check_partition(&rows, findings),
            Task::Check(constraint) => rows::check_constraint(&rows, constraint, findings),
            Task::Index(index) => index::check(&rows, index, findings),
            Task::ForeignKey(_) | Task::Skip(_) => unreachable!("these were dealt with"),
        }
    })
}

const DROPPED: &str = "it was dropped or replaced during the check";
const NOT_VALID: &str = "it is not valid";

fn cost_pages(scope: &StatementScope<'_>, table: Oid) -> PgResult<u64> {
    let table = scope.relation(table)?;
    let pages = if table.has_storage() { scope.blocks_of(&table)? } else { 0 };
    Ok(u64::from(pages) * (1 + table.indexes.len() + table.constraints.len()) as u64)
}

fn constraint(kind: &'static str, row: &PgConstraint, task: Task) -> Subject {
    let task = if row.convalidated { task } else { Task::Skip(NOT_VALID) };
    Subject { kind, name: quote_identifier(&row.conname), task }
}

/// A scope that was taken with all that a task reads locked; nothing if the table is gone. No lock is held while another
/// is waited for, so that a check never makes a migration the victim of a deadlock.
fn lock(tx: Transaction<'_>, table: Oid, task: Task) -> PgResult<Option<StatementScope<'_>>> {
    let (mode, mut held) = (LockMode::AccessShare, Vec::new());
    loop {
        let scope = StatementScope::latest(tx)?;
        let Some(table) = scope.catalog().relation_by_oid(table)? else { return Ok(None) };
        let mut needed = vec![table.oid];
        match task {
            Task::Index(index) => needed.push(index),
            Task::ForeignKey(key) => needed.extend(foreign_key::tables(&scope, key)?),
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
            let locks = tx.facts.shared.engine.locks();
            held.drain(..).for_each(|tag| locks.release_early(&tx.facts.backend, tag, mode));
            tx.txn().lock(busy, mode, LockWait::Block)?;
            held.push(busy);
        } else if held.len() == held_before {
            return Ok(Some(scope));
        }
    }
}

/// A locked table as the scope's snapshot sees it.
struct Rows<'a> {
    scope: &'a StatementScope<'a>,
    table: &'a Relation,
    heap: Arc<Heap>,
    progress: &'a dyn Fn(f64),
}

impl Rows<'_> {
    /// Visits each row with its root, where index entries point, in the order of roots.
    fn each(&self, mut visit: impl FnMut(Tid, TupleRef<'_>) -> PgResult<()>) -> PgResult<()> {
        let (tx, blocks) = (self.scope.tx, f64::from(self.heap.nblocks()));
        self.heap.visit_roots(&self.scope.snapshot, &mut |root, tuple| {
            tx.facts.backend.check_for_interrupts()?;
            (self.progress)(f64::from(root.block) / blocks);
            visit(root, tuple)
        })
    }

    /// `what: 2, at ctid (0,1), (0,7)`; nothing if there are none.
    fn describe(&self, what: &str, tally: &Tally) -> PgResult<Option<String>> {
        let (mut buf, mut places) = (FetchBuf::default(), Vec::new());
        for root in tally.first.iter().take(EXAMPLES) {
            let seen = self.heap.fetch_from_index(*root, &self.scope.snapshot, &mut buf)?;
            places.push(seen.unwrap_or(*root).to_string());
        }
        Ok((tally.count > 0).then(|| with_examples(what, tally.count, "ctid", &places)))
    }
}

/// How many rows have one fault, and the roots of the first.
#[derive(Default)]
struct Tally {
    count: u64,
    first: Vec<Tid>,
}

impl Tally {
    fn add(&mut self, root: Tid) {
        self.count += 1;
        if self.first.len() < MAX_REPAIRED_ROWS {
            self.first.push(root);
        }
    }
}

fn with_examples(what: &str, count: u64, label: &str, examples: &[String]) -> String {
    let more = if count > examples.len() as u64 { ", ..." } else { "" };
    format!("{what}: {count}, at {label} {}{more}", examples.join(", "))
}
