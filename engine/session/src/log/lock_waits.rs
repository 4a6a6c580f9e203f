//! Log entries for long lock waits and deadlocks.

use super::{LogContext, make_log_report};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_catalog::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, interrupts};
use redoubt_statement::settings::Parameter;
use redoubt_txn::{LongWaitReport, RowAction, RowWait};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Session {
    /// Passes `log_lock_waits` on to the transaction layer.
    pub(super) fn apply_log_lock_waits(&self) {
        let is_wanted = self.settings.bool(Parameter::LogLockWaits);
        if is_wanted == self.log_context.logs_lock_waits.load(Ordering::Relaxed) {
            return;
        }
        self.log_context.logs_lock_waits.store(is_wanted, Ordering::Relaxed);
        *self.log_context.full_query_text.lock() =
            if is_wanted { self.full_query_text.borrow().clone() } else { String::new() };
        let log = is_wanted.then(|| {
            let (subject, instance) = (self.log_context.clone(), Arc::downgrade(&self.instance));
            let database = self.info.database;
            Arc::new(move |wait: LongWaitReport| {
                if let Some(instance) = instance.upgrade() {
                    subject.log_lock_wait(&instance, database, wait);
                }
            }) as _
        });
        self.info.backend.set_long_wait_logger(log);
    }

    /// Updates the log context's copy of the full query text, which is kept when the text is too long for the activity
    /// row.
    pub(crate) fn sync_full_query_text(&self) {
        if self.log_context.logs_lock_waits.load(Ordering::Relaxed) {
            *self.log_context.full_query_text.lock() = self.full_query_text.borrow().clone();
        }
    }

    /// Logs an error. For a deadlock, the statements of the sessions involved are added only to the log, because the
    /// client must not see them.
    pub(crate) fn log_error(&self, error: &PgError, statement: &str) {
        if let Err(fenced) = self.wait_for_passed_commit() {
            return self.log(&fenced, statement);
        }
        let cycle = error.fields().detail.as_ref().filter(|_| error.code() == code::T_R_DEADLOCK_DETECTED);
        let Some(cycle) = cycle else { return self.log(error, statement) };
        let (mut detail, activities) = (cycle.clone(), self.instance.activities());
        for line in cycle.lines() {
            let waits = |pid: &i32| line.starts_with(&format!("Process {pid} waits for "));
            if let Some((pid, activity)) = activities.iter().find(|(pid, _)| waits(pid)) {
                detail += &format!("\nProcess {pid}: {}", activity.query);
            }
        }
        self.log(&error.clone().detail(detail), statement);
    }
}

impl LogContext {
    fn log_lock_wait(&self, instance: &Instance, database: Oid, wait: LongWaitReport) {
        let mut report = make_log_report(wait.message);
        if let Some((holders, queue)) = wait.holder_and_waiter_pids {
            let list = |pids: &[i32]| Vec::from_iter(pids.iter().map(i32::to_string)).join(", ");
            let noun = if holders.len() == 1 { "Process" } else { "Processes" };
            let (holders, queue) = (list(&holders), list(&queue));
            report = report.detail(format!("{noun} holding the lock: {holders}. Wait queue: {queue}."));
        }
        if let Some(row) = wait.row {
            // The session is blocked in the middle of a statement, so its own catalog view cannot be used.
            let read = || {
                crate::login::read_database_catalogs(instance, database, |catalog| {
                    relation_name(catalog, row)
                })
            };
            let name =
                interrupts::hold_interrupts(read).ok().flatten().unwrap_or_else(|| row.table_oid.to_string());
            let action = match row.action {
                RowAction::Update => "updating tuple",
                RowAction::Delete => "deleting tuple",
                RowAction::Lock => "locking tuple",
                RowAction::Recheck => "rechecking updated tuple",
                RowAction::Insert { .. } => "inserting index tuple",
                RowAction::CheckExclusion => "checking exclusion constraint on tuple",
            };
            report =
                report.context(format!("while {action} ({},{}) in relation \"{name}\"", row.block, row.slot));
        }
        let long_text = self.full_query_text.lock().clone();
        let statement = if long_text.is_empty() { self.activity.lock().query.clone() } else { long_text };
        self.write(&instance.settings(), &report, &statement);
    }
}

fn relation_name(catalog: CatalogView<'_>, row: RowWait) -> PgResult<Option<String>> {
    let Some(table) = catalog.relation_by_oid(row.table_oid)? else { return Ok(None) };
    if let RowAction::Insert { index_file_number: Some(file) } = row.action {
        for index in catalog.relation_indexes(&table)? {
            if catalog.relation_by_oid(index.oid)?.is_some_and(|index| index.node.0 == file) {
                return Ok(Some(index.name.to_string()));
            }
        }
    }
    Ok(Some(table.name.to_string()))
}
