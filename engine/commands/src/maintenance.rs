//! The limits on threads and memory for an index build or a vacuum.

use redoubt_access::WorkerCount;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;

pub(crate) fn maintenance_workers(tx: Transaction<'_>) -> WorkerCount {
    WorkerCount::up_to(tx.settings.int(Parameter::MaxParallelMaintenanceWorkers) as usize)
}

/// Returns the memory limit for a maintenance operation, in bytes.
pub(crate) fn maintenance_memory_bytes(tx: Transaction<'_>) -> usize {
    /// The minimum value of `autovacuum_work_mem`. As in PostgreSQL, a lower setting is raised to it.
    const MIN_AUTOVACUUM_WORK_MEM_KIB: usize = 1024;
    let is_automatic = tx.state.transaction_stats.borrow().is_autovacuum;
    let own = usize::try_from(tx.settings.int(Parameter::AutovacuumWorkMem)).ok().filter(|_| is_automatic);
    let mut asked_kib = tx.settings.int(Parameter::MaintenanceWorkMem);
    // These roles could raise the limit too.
    if !tx.session_info.is_superuser() && !matches!(tx.is_rds_administrator(), Ok(true)) {
        asked_kib = asked_kib.min(tx.settings.int(Parameter::StatementMemory));
    }
    own.map_or(asked_kib as usize, |kib| kib.max(MIN_AUTOVACUUM_WORK_MEM_KIB)) * 1024
}
