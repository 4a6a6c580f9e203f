//! The work that autovacuum does on one table.

use super::sample::analyze_table;
use super::{VacuumCommandOptions, VacuumTarget, vacuum_table};
use crate::steps::TransactionSteps;
use redoubt_catalog::Relation;
use redoubt_error::PgResult;

/// What a table needs from autovacuum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AutovacuumWork {
    /// Whether to vacuum the table's rows and indexes.
    pub vacuum: bool,
    /// Whether to vacuum its TOAST storage.
    pub vacuum_toast: bool,
    /// Whether to analyze it.
    pub analyze: bool,
}

/// Vacuums and/or analyzes one table for autovacuum. Returns a summary of each relation that was vacuumed.
pub fn autovacuum_table(
    steps: &mut dyn TransactionSteps,
    relation: &Relation,
    work: AutovacuumWork,
) -> PgResult<Vec<String>> {
    let target = VacuumTarget { relid: relation.oid, name: None, attnums: Vec::new() };
    let options = VacuumCommandOptions {
        analyze: work.analyze,
        verbose: false,
        // Do not queue for the lock, because a waiting autovacuum would only delay the session that holds it.
        skip_locked: true,
        index_cleanup: None,
        process_toast: work.vacuum_toast,
        process_main: work.vacuum,
        only_database_stats: false,
        buffer_limit_pages: None,
        is_autovacuum: true,
        parallel_workers: Some(0),
        disable_page_skipping: false,
        truncate: None,
        full: false,
    };
    let mut summaries = Vec::new();
    if work.vacuum || work.vacuum_toast {
        steps.tx().ensure_transaction()?;
        summaries = vacuum_table(steps.tx(), &target, options)?.unwrap_or_default();
        steps.commit()?;
    }
    if work.analyze {
        steps.tx().ensure_transaction()?;
        analyze_table(steps.tx(), &target, options)?;
        steps.commit()?;
    }
    Ok(summaries)
}
