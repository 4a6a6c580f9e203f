//! A background thread that refreshes the column cache while no session is active.

use crate::autovacuum::AUTOVACUUM_USER;
use crate::instance::Instance;
use crate::session::Session;
use redoubt_access::TableId;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::columnar::{ColumnarEngine, TableToCache};
use redoubt_statement::executor_choice::columnar_engine;
use redoubt_statement::scope::StatementScope;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use std::sync::Arc;

impl Instance {
    /// Starts the thread that refreshes the column cache. It wakes at the same interval as autovacuum, because
    /// autovacuum's changes to blocks make cached columns stale too.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start_column_cache_refresh(self: &Arc<Self>) -> std::io::Result<()> {
        self.spawn_naptime_loop("column-cache", |instance| {
            let Some(columnar) = columnar_engine() else { return };
            for table in columnar.recently_scanned_tables().into_iter().filter(|_| instance.is_idle()) {
                // A session that needs the table's lock or the database may cancel the refresh, which is not a failure.
                let is_failure =
                    |error: &PgError| ![code::ADMIN_SHUTDOWN, code::QUERY_CANCELED].contains(&error.code());
                if let Some(error) = refresh_table(instance, columnar, table).err().filter(is_failure) {
                    tracing::warn!(error = error.message(), "could not refresh the column cache");
                }
            }
        })
    }

    /// Whether only background workers are active. A session that waits for a lock counts as active, so that the column
    /// cache refresh yields to it.
    fn is_idle(&self) -> bool {
        self.running_activities().iter().all(|(_, seen)| seen.is_background)
    }
}

fn refresh_table(
    instance: &Arc<Instance>,
    columnar: &dyn ColumnarEngine,
    TableId { database, relation }: TableId,
) -> PgResult<()> {
    let Some(mut session) = Session::start_worker_session(instance, AUTOVACUUM_USER, database)? else {
        return Ok(());
    };
    session.reset_for_next_request();
    session.report_running("renewing the column cache");
    session.handle().run_in_session(|| {
        let tx = session.tx();
        tx.ensure_transaction()?;
        let tag = LockTag::Relation { database, relation };
        if tx.txn().lock(tag, LockMode::AccessShare, LockWait::NoWait)? == LockOutcome::NotAvailable {
            return Ok(());
        }
        let scope = StatementScope::current(tx)?;
        // A temporary table can only be read by its own session.
        let Some(table) =
            scope.catalog().relation_by_oid(relation)?.filter(|table| !table.persistence.is_temporary())
        else {
            return Ok(());
        };
        let heap = redoubt_exec::SessionInterface::open(&scope, relation)?.heap;
        let env = scope.env();
        let cache_bytes = tx.column_cache_bytes();
        let table =
            TableToCache { heap, desc: &table.desc, env: &env, snapshot: &scope.snapshot, cache_bytes };
        columnar.refresh_cached_columns(table, &|| instance.is_idle())
    })?;
    session.commit().map(drop)
}
