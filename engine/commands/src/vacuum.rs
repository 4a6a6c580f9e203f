//! VACUUM and ANALYZE, both manual and automatic.
//!
//! As in PostgreSQL, each table is vacuumed in its own transaction, so that one long transaction does not hold back the
//! removal of dead rows. Transaction IDs have 64 bits, so rows never need freezing and FREEZE has no effect.

mod automatic;
pub(crate) mod cluster;
mod elements;
mod extended;
mod foreign;
mod full;
pub mod import;
mod indexes;
mod repack;
mod sample;
mod toast;
mod tree;
mod truncate;

pub use automatic::{AutovacuumWork, autovacuum_table};
pub use cluster::{cluster_all, cluster_table};
pub use repack::{repack, repack_in_transaction};

pub(crate) use full::{
    PHASE_CATCH_UP, PHASE_REBUILDING_INDEX, PHASE_SCANNING_HEAP, PHASE_SWAPPING, RewriteCommand,
    start_rewrite_progress, visit_rows_in_order,
};

use crate::maintenance::{maintenance_memory_bytes, maintenance_workers};
use crate::options::option_boolean;
use crate::steps::TransactionSteps;
use full::vacuum_full;
use redoubt_access::{AccessMethod, Tid, VacuumOptions, VacuumStats, WorkerCount};
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::Oid;
use redoubt_sql::tree::{DefElem, Ident, Vacuum, VacuumRelation};
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_statement::settings::{Parameter, value};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::Command;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use redoubt_version::{Behavior, is_built_in};
use sample::analyze_table;
use std::sync::Arc;
use std::time::Instant;
use toast::vacuum_toast;
use truncate::truncate_tail;

/// The options of a VACUUM or ANALYZE.
#[derive(Clone, Copy, Debug)]
struct VacuumCommandOptions {
    analyze: bool,
    verbose: bool,
    skip_locked: bool,
    disable_page_skipping: bool,
    /// Whether to truncate empty pages at the table's end. If `None`, the table's storage parameter decides.
    truncate: Option<bool>,
    /// The INDEX_CLEANUP option, if specified. `Some(None)` means AUTO.
    index_cleanup: Option<Option<bool>>,
    /// The PARALLEL option, if specified.
    parallel_workers: Option<usize>,
    process_toast: bool,
    process_main: bool,
    /// Whether ONLY_DATABASE_STATS was specified. In PostgreSQL that option only updates the oldest unfrozen
    /// transaction IDs, which never change in Redoubt.
    only_database_stats: bool,
    buffer_limit_pages: Option<u32>,
    /// Whether this is an autovacuum run.
    is_autovacuum: bool,
    /// Whether to rewrite the table into new storage (VACUUM FULL).
    full: bool,
}

/// A table to vacuum or analyze, and the columns requested for it.
struct VacuumTarget {
    relid: Oid,
    /// The table's name if the statement lists it. A table included only implicitly has none, and is skipped without a
    /// warning.
    name: Option<Arc<str>>,
    attnums: Vec<i16>,
}

/// Runs VACUUM, with or without ANALYZE, or an ANALYZE outside a transaction. Each table is processed in its own
/// transaction.
pub fn vacuum(steps: &mut dyn TransactionSteps, statement: &Vacuum) -> PgResult<()> {
    let options = parse_vacuum_options(statement)?;
    let verb = if statement.is_vacuum { "vacuum" } else { "analyze" };
    steps.tx().check_outside_block(&verb.to_uppercase())?;
    check_column_lists(statement, options)?;
    if options.only_database_stats {
        return Ok(());
    }
    steps.tx().ensure_transaction()?;
    let targets = vacuum_targets(steps.tx(), &statement.relations, verb)?;
    // Commit, so that the transaction that listed the tables does not prevent the removal of their dead rows.
    steps.commit()?;
    for target in &targets {
        if statement.is_vacuum {
            steps.tx().ensure_transaction()?;
            let is_done = vacuum_target(steps.tx(), target, options)?;
            steps.commit()?;
            if !is_done {
                continue;
            }
        }
        if options.analyze {
            steps.tx().ensure_transaction()?;
            analyze_table(steps.tx(), target, options)?;
            steps.commit()?;
        }
    }
    Ok(())
}

/// Vacuums one table. Returns false if it was skipped. For a TOAST table, vacuums the TOASTed values of the table that
/// owns it.
fn vacuum_target(
    tx: Transaction<'_>,
    target: &VacuumTarget,
    options: VacuumCommandOptions,
) -> PgResult<bool> {
    // A system catalog's storage is located by a fixed number before any catalog can be read, so it cannot be replaced.
    let moves = options.full && options.process_main && !is_built_in(target.relid);
    let scope = StatementScope::current(tx)?;
    let toast = scope
        .catalog()
        .relation_by_oid(target.relid)?
        .filter(|relation| relation.kind == RelKind::ToastTable);
    let owner = toast.map_or(Ok(None), |toast| scope.catalog().owner_of_toast(&toast))?;
    drop(scope);
    let owner =
        owner.map(|owner| VacuumTarget { relid: owner.oid, name: target.name.clone(), attnums: Vec::new() });
    let (target, options) = match &owner {
        Some(owner) => (
            owner,
            VacuumCommandOptions { process_main: false, process_toast: options.process_main, ..options },
        ),
        None => (target, options),
    };
    if moves {
        vacuum_full(tx, target, options)
    } else {
        vacuum_table(tx, target, options).map(|done| done.is_some())
    }
}

/// Runs ANALYZE within an enclosing transaction.
pub fn analyze_tables(tx: Transaction<'_>, statement: &Vacuum) -> PgResult<()> {
    let options = parse_vacuum_options(statement)?;
    if statement.is_vacuum {
        return tx.check_outside_block("VACUUM");
    }
    check_column_lists(statement, options)?;
    tx.ensure_transaction()?;
    let targets = vacuum_targets(tx, &statement.relations, "analyze")?;
    targets.iter().try_for_each(|target| analyze_table(tx, target, options))
}

/// Whether the user may vacuum or analyze a table. If not, warns that it is skipped (PostgreSQL's
/// `vacuum_is_permitted_for_relation`).
fn may_maintain(scope: &StatementScope<'_>, class: &PgClass, verb: &str) -> PgResult<bool> {
    let (catalog, user) = (scope.catalog(), scope.session_info().user_oid());
    if scope.session_info().is_superuser() || catalog.may_maintain(user, class)? {
        return Ok(true);
    }
    let database = catalog.database_by_oid(scope.session_info().database)?;
    if let Some(row) = database.filter(|_| !class.relisshared)
        && catalog.has_privileges_of(user, row.datdba)?
    {
        return Ok(true);
    }
    let who = match class.relisshared {
        true => "superuser",
        false if class.relnamespace == PG_CATALOG => "superuser or database owner",
        false => "table or database owner",
    };
    let message = format!("skipping \"{}\" --- only {who} can {verb} it", class.relname);
    let revised = format!("permission denied to {verb} \"{}\", skipping it", class.relname);
    scope.tx.warn(code::WARNING, Behavior::MaintainPrivilege.select_if_enabled(revised, message));
    Ok(false)
}

/// Returns the named tables, or all tables if none is named. Tables that the user may not maintain are left out.
fn vacuum_targets(tx: Transaction<'_>, named: &[VacuumRelation], verb: &str) -> PgResult<Vec<VacuumTarget>> {
    let scope = StatementScope::current(tx)?;
    let catalog = scope.catalog();
    if named.is_empty() {
        let mut classes: Vec<PgClass> = catalog.scan()?;
        let own = scope.session_temp_schema();
        // Skip other sessions' temporary tables.
        classes.retain(|class| {
            matches!(class.relkind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable)
                && (!class.relpersistence.is_temporary() || own == Some(class.relnamespace))
        });
        classes.sort_by_key(|class| class.oid);
        let mut permitted = Vec::with_capacity(classes.len());
        for class in classes {
            if may_maintain(&scope, &class, verb)? {
                permitted.push(class);
            }
        }
        let target = |class: PgClass| VacuumTarget { relid: class.oid, name: None, attnums: Vec::new() };
        return Ok(permitted.into_iter().map(target).collect());
    }
    let mut targets = Vec::with_capacity(named.len());
    for one in named {
        let relation = scope.require_relation_by_name(&one.name)?;
        if may_maintain(&scope, &relation.class, verb)? {
            let attnums = resolve_column_numbers(&relation, &one.columns)?;
            targets.push(VacuumTarget { relid: relation.oid, name: Some(relation.name.clone()), attnums });
        }
        if one.only && relation.kind == RelKind::PartitionedTable && verb == "vacuum" {
            tx.warn(
                code::WARNING,
                format!("VACUUM ONLY of partitioned table \"{}\" has no effect", relation.name),
            );
        }
        // Inheritance children are included only in versions that have ONLY to exclude them.
        if one.only
            || (relation.kind != RelKind::PartitionedTable
                && !Behavior::VacuumInheritanceChildren.is_enabled())
        {
            continue;
        }
        for (part, _) in catalog.all_inheritors(relation.oid)?.into_iter().skip(1) {
            let child = scope.relation(part)?;
            let is_foreign_temporary =
                child.persistence.is_temporary() && scope.session_temp_schema() != Some(child.namespace);
            if is_foreign_temporary || !may_maintain(&scope, &child.class, verb)? {
                continue;
            }
            let columns = resolve_column_numbers(&child, &one.columns)?;
            targets.push(VacuumTarget { relid: part, name: None, attnums: columns });
        }
    }
    Ok(targets)
}

/// Locks a table for VACUUM or ANALYZE. Returns `None` if it was dropped, is locked by another session under
/// SKIP_LOCKED, or cannot be processed. A partitioned table is returned although it has no rows of its own.
fn lock_target(
    tx: Transaction<'_>,
    target: &VacuumTarget,
    mode: LockMode,
    options: VacuumCommandOptions,
    verb: &str,
) -> PgResult<Option<Arc<Relation>>> {
    let pass_over = |code, why: &str| {
        if let Some(name) = &target.name {
            tx.warn(code, format!("skipping {verb} of \"{name}\" --- {why}"));
        }
        Ok(None)
    };
    let is_gone = || pass_over(code::UNDEFINED_TABLE, "relation no longer exists");
    let scope = StatementScope::current(tx)?;
    let Some(relation) = scope.catalog().relation_by_oid(target.relid)? else { return is_gone() };
    let database = if relation.class.relisshared { 0 } else { tx.session_info.database };
    let tag = LockTag::Relation { database, relation: target.relid };
    let wait = if options.skip_locked { LockWait::NoWait } else { LockWait::Block };
    if tx.txn().lock(tag, mode, wait)? == LockOutcome::NotAvailable {
        return pass_over(code::LOCK_NOT_AVAILABLE, "lock not available");
    }
    let scope = StatementScope::current(tx)?;
    let Some(relation) = scope.catalog().relation_by_oid(target.relid)? else { return is_gone() };
    // The owner may have changed during the lock wait.
    if !may_maintain(&scope, &relation.class, verb)? {
        return Ok(None);
    }
    if !matches!(relation.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable)
        && (relation.kind, verb) != (RelKind::ForeignTable, "analyze")
    {
        let message =
            format!("skipping \"{}\" --- cannot {verb} non-tables or special system tables", relation.name);
        tx.warn(code::WRONG_OBJECT_TYPE, message);
        return Ok(None);
    }
    Ok(Some(relation))
}

/// Vacuums a table in place and returns a summary of it and of its TOAST table, or `None` if it was skipped.
fn vacuum_table(
    tx: Transaction<'_>,
    target: &VacuumTarget,
    options: VacuumCommandOptions,
) -> PgResult<Option<Vec<String>>> {
    let mode = LockMode::ShareUpdateExclusive;
    let Some(relation) = lock_target(tx, target, mode, options, "vacuum")? else { return Ok(None) };
    if relation.kind == RelKind::PartitionedTable {
        return Ok(Some(Vec::new()));
    }
    let began = Instant::now();
    let _shown = tx.session_info.backend.start_progress(Command::Vacuum, relation.oid, &[]);
    let scope = StatementScope::current(tx)?;
    let table = scope.open(relation.oid)?;
    let mut indexes = scope.catalog().relation_indexes(&relation)?;
    // A failed concurrent build may have left half a tree.
    indexes.retain(|index| index.row.indisready || index.row.indisvalid);
    let trees: PgResult<Vec<Arc<dyn AccessMethod>>> =
        indexes.iter().map(|index| index.open(scope.engine())).collect();
    let trees = trees?;
    if relation.persistence.is_temporary() && options.parallel_workers > Some(0) && trees.len() > 1 {
        let reason = "cannot vacuum temporary tables in parallel";
        let message = format!("disabling parallel option of vacuum on \"{}\" --- {reason}", relation.name);
        tx.warn(code::WARNING, message);
    }
    if options.verbose {
        let place = format!("{}.{}.{}", tx.session_info.database_name, table.schema, table.name);
        report_info(tx, format!("vacuuming \"{place}\""));
    }
    // Release the scope's snapshot, which would prevent the removal of rows that died after it was taken.
    drop(scope);
    let how = VacuumOptions {
        scan_all_pages: options.disable_page_skipping,
        index_cleanup: options
            .index_cleanup
            .unwrap_or_else(|| relation.boolean_option("vacuum_index_cleanup")),
        workers: WorkerCount(maintenance_workers(tx).0.min(options.parallel_workers.unwrap_or(usize::MAX))),
        max_dead_rows: maintenance_memory_bytes(tx) / size_of::<Tid>(),
        buffer_limit_pages: options.buffer_limit_pages,
        throttle_page_count_and_pause: cost_delay(|name| relation.option(name))
            .filter(|_| options.is_autovacuum),
    };
    if !options.process_main {
        return vacuum_toast(tx, &relation, &table.heap, options, how)
            .map(|summary| Some(Vec::from_iter(summary)));
    }
    let stats = redoubt_buffer::run_blocking(|| table.heap.vacuum(&tx.session_info.backend, &trees, how))?;
    for index in indexes.iter().filter(|index| index.method == redoubt_catalog::BRIN) {
        crate::ddl::index_builds::summarize::summarize_ranges(tx, index, None)?;
    }
    if stats.index_passes > 0 && indexes.iter().any(|index| index.method == redoubt_catalog::HNSW) {
        let memory_bytes = maintenance_memory_bytes(tx);
        crate::ddl::index_builds::index_nearest::vacuum_hnsw_graphs(tx, relation.oid, memory_bytes)?;
    }
    let truncate = options.truncate.or_else(|| relation.boolean_option("vacuum_truncate"));
    let truncate = truncate.unwrap_or_else(|| tx.settings.bool(Parameter::VacuumTruncate));
    let cut = if truncate { truncate_tail(tx, &relation, &stats, &table.heap)? } else { 0 };
    update_relation_sizes(tx, &relation, &table.heap, &stats, began, options)?;
    let summary = summarize(tx, &format!("{}.{}", table.schema, table.name), &stats, cut);
    if options.verbose {
        report_info(tx, format!("finished vacuuming {summary}"));
    }
    let of_toast = vacuum_toast(tx, &relation, &table.heap, options, how)?;
    Ok(Some(std::iter::once(summary).chain(of_toast).collect()))
}

fn summarize(tx: Transaction<'_>, name: &str, stats: &VacuumStats, truncated_pages: u32) -> String {
    format!(
        "\"{}.{name}\": index scans: {}\n\
         pages: {truncated_pages} removed, {} remain, {} scanned\n\
         tuples: {} removed, {} remain, {} are dead but not yet removable",
        tx.session_info.database_name,
        stats.index_passes,
        stats.total_pages - truncated_pages,
        stats.pages_scanned,
        stats.rows_removed,
        stats.rows_remaining,
        stats.rows_recently_dead,
    )
}

/// Updates the sizes of the table and its indexes in `pg_class`.
fn update_relation_sizes(
    tx: Transaction<'_>,
    relation: &Relation,
    heap: &redoubt_access::Heap,
    stats: &VacuumStats,
    began: Instant,
    options: VacuumCommandOptions,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    // Assume that skipped pages have the same row density as when they were last counted.
    let known = f64::from(relation.class.reltuples.max(0.0));
    let skipped = f64::from(stats.total_pages - stats.pages_scanned);
    let old_pages = f64::from(relation.class.relpages.max(0));
    let before = if old_pages > 0.0 {
        known / old_pages * skipped
    } else if skipped > 0.0 {
        // COPY FREEZE filled these pages and their rows have never been counted, so take a sample.
        const SAMPLE_BLOCKS: usize = 100;
        tx.sample_rows(&scope, relation, SAMPLE_BLOCKS)?.table_rows / f64::from(stats.total_pages) * skipped
    } else {
        0.0
    };
    let rows = (before + stats.rows_remaining as f64 - stats.rows_recently_dead as f64).max(0.0);
    tx.record_vacuum(
        (relation.database, relation.oid),
        Some((rows, began.elapsed())),
        stats.rows_recently_dead,
    );
    // The planner samples a catalog whose size is unknown, which keeps up with DDL better than autovacuum could.
    if options.is_autovacuum && relation.is_built_in() && relation.class.reltuples < 0.0 {
        return Ok(());
    }
    let visible = heap.all_visible_blocks()?;
    let pages = heap.nblocks();
    scope.store().set_relation_size(relation.oid, pages as i32, rows as f32, visible as i32)?;
    for index in scope.catalog().relation_indexes(relation)? {
        let pages = index.open(scope.engine())?.nblocks();
        scope.store().set_relation_size(index.oid, pages as i32, rows as f32, 0)?;
    }
    Ok(())
}

pub(crate) fn report_info(tx: Transaction<'_>, message: String) {
    let report = PgError::report(Severity::Info, code::SUCCESSFUL_COMPLETION, message);
    tx.notice(report);
}

/// Resolves column names to attribute numbers.
fn resolve_column_numbers(relation: &Relation, named: &[Ident]) -> PgResult<Vec<i16>> {
    let mut columns: Vec<i16> = Vec::with_capacity(named.len());
    for column in named {
        let wrong = |code, what: &str| {
            let message = format!("column \"{}\" of relation \"{}\" {what}", column.name, relation.name);
            PgError::new(code, message)
        };
        let index = relation.desc.position(column.as_str());
        let attno =
            index.map(|at| at as i16 + 1).ok_or_else(|| wrong(code::UNDEFINED_COLUMN, "does not exist"))?;
        if columns.contains(&attno) {
            return Err(wrong(code::DUPLICATE_COLUMN, "appears more than once"));
        }
        columns.push(attno);
    }
    Ok(columns)
}

fn parse_vacuum_options(statement: &Vacuum) -> PgResult<VacuumCommandOptions> {
    let mut options = VacuumCommandOptions {
        analyze: !statement.is_vacuum,
        verbose: false,
        skip_locked: false,
        index_cleanup: None,
        process_toast: true,
        process_main: true,
        only_database_stats: false,
        buffer_limit_pages: None,
        is_autovacuum: false,
        parallel_workers: None,
        disable_page_skipping: false,
        truncate: None,
        full: false,
    };
    let command = if statement.is_vacuum { "VACUUM" } else { "ANALYZE" };
    let (has_stats, mut does_work) = (Behavior::VacuumDatabaseStats.is_enabled(), false);
    for element in &statement.options {
        match (element.name.as_str(), statement.is_vacuum) {
            ("verbose", _) => options.verbose = option_boolean(element)?,
            ("skip_locked", _) => options.skip_locked = option_boolean(element)?,
            ("analyze", true) => options.analyze = option_boolean(element)?,
            ("disable_page_skipping", true) => options.disable_page_skipping = option_boolean(element)?,
            ("truncate", true) => options.truncate = Some(option_boolean(element)?),
            // FREEZE has no effect, because rows are never frozen.
            ("freeze", true) => does_work |= option_boolean(element)?,
            ("skip_database_stats", true) if has_stats => does_work |= option_boolean(element)?,
            ("only_database_stats", true) if has_stats => {
                options.only_database_stats = option_boolean(element)?
            }
            ("process_main", true) if Behavior::VacuumProcessMain.is_enabled() => {
                options.process_main = option_boolean(element)?
            }
            ("buffer_usage_limit", _) if Behavior::VacuumBufferLimit.is_enabled() => {
                options.buffer_limit_pages = Some(parse_buffer_usage_limit(element)?)
            }
            ("full", true) => options.full = option_boolean(element)?,
            ("index_cleanup", true) => {
                let is_auto = element.value_text().is_some_and(|word| word.eq_ignore_ascii_case("auto"));
                options.index_cleanup = Some(if is_auto { None } else { Some(option_boolean(element)?) });
            }
            ("process_toast", true) => options.process_toast = option_boolean(element)?,
            ("parallel", true) => options.parallel_workers = Some(parse_parallel_option(element)? as usize),
            (name, _) => {
                let message = format!("unrecognized {command} option \"{name}\"");
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(element.pos)));
            }
        }
    }
    let refuse = |message: &str| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    does_work |= options.full || options.analyze || options.skip_locked || options.disable_page_skipping;
    match options.full {
        true if options.parallel_workers > Some(0) => refuse("VACUUM FULL cannot be performed in parallel"),
        true if options.disable_page_skipping => {
            refuse("VACUUM option DISABLE_PAGE_SKIPPING cannot be used with FULL")
        }
        true if options.buffer_limit_pages.is_some() && !options.analyze => {
            refuse("BUFFER_USAGE_LIMIT cannot be specified for VACUUM FULL")
        }
        true if !options.process_toast => refuse("PROCESS_TOAST required with VACUUM FULL"),
        _ if options.only_database_stats && !statement.relations.is_empty() => {
            refuse("ONLY_DATABASE_STATS cannot be specified with a list of tables")
        }
        _ if options.only_database_stats && does_work => {
            refuse("ONLY_DATABASE_STATS cannot be specified with other VACUUM options")
        }
        _ => Ok(options),
    }
}

/// Converts a table's autovacuum cost parameters to a batch size in pages and the delay after each batch.
fn cost_delay<'a>(option: impl Fn(&str) -> Option<&'a str>) -> Option<(u32, std::time::Duration)> {
    const DEFAULT_COST_LIMIT: f64 = 200.0;
    const VACUUM_COST_PER_PAGE: f64 = 2.0;
    let number = |name| option(name)?.parse::<f64>().ok();
    let delay_ms =
        number("autovacuum_vacuum_cost_delay").filter(|delay_ms| *delay_ms > 0.0 && *delay_ms <= 100.0)?;
    let pages =
        (number("autovacuum_vacuum_cost_limit").unwrap_or(DEFAULT_COST_LIMIT) / VACUUM_COST_PER_PAGE).ceil();
    Some((pages as u32, std::time::Duration::from_secs_f64(delay_ms / 1000.0)))
}

/// Parses BUFFER_USAGE_LIMIT into a number of pages.
fn parse_buffer_usage_limit(element: &DefElem) -> PgResult<u32> {
    match value::parse(
        Parameter::VacuumBufferUsageLimit.definition(),
        &element.value_text().unwrap_or_default(),
    ) {
        Ok(value::Value::Int(0)) => Ok(u32::MAX),
        Ok(value::Value::Int(size_kib @ 128..)) => Ok((size_kib / 8) as u32),
        other => {
            let message = "BUFFER_USAGE_LIMIT option must be 0 or between 128 kB and 16777216 kB";
            let error = PgError::new(code::INVALID_PARAMETER_VALUE, message);
            Err(match other.err().and_then(|cause| cause.fields().hint.clone()) {
                Some(hint) => error.hint(hint),
                None => error,
            })
        }
    }
}

/// Parses the PARALLEL option, the maximum number of workers.
fn parse_parallel_option(element: &DefElem) -> PgResult<i32> {
    const MAX_PARALLEL_WORKERS: i32 = 1024;
    let workers = element.value_text().and_then(|text| text.parse::<i32>().ok());
    match workers {
        Some(workers @ 0..=MAX_PARALLEL_WORKERS) => Ok(workers),
        Some(_) => {
            let message = format!("parallel workers for vacuum must be between 0 and {MAX_PARALLEL_WORKERS}");
            Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(element.pos)))
        }
        None => {
            let message = format!("parallel option requires a value between 0 and {MAX_PARALLEL_WORKERS}");
            Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(element.pos)))
        }
    }
}

/// Rejects column lists unless ANALYZE is specified.
fn check_column_lists(statement: &Vacuum, options: VacuumCommandOptions) -> PgResult<()> {
    if options.analyze || statement.relations.iter().all(|relation| relation.columns.is_empty()) {
        return Ok(());
    }
    let message = "ANALYZE option must be specified when a column list is provided";
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}
