//! PREPARE TRANSACTION, COMMIT PREPARED, ROLLBACK PREPARED and `pg_prepared_xacts`.

use crate::functions::{SetFunctionTable, all_rows, columns, row, session_sets};
use crate::session::Session;
use redoubt_buffer::Count;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Rows, timestamp, types};
use redoubt_page::Lsn;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::host::TransactionControl as _;
use redoubt_statement::settings::Parameter;
use redoubt_txn::PreparedInfo;

pub(crate) const SET_FUNCTIONS: SetFunctionTable = session_sets! {
    "pg_prepared_xact": prepared_transactions;
};

impl Session {
    /// Executes PREPARE TRANSACTION, which ends the transaction block. If the transaction cannot be prepared, it is
    /// rolled back.
    pub(crate) fn prepare_transaction(&mut self, gid: &str) -> PgResult<String> {
        if self.block.status() == b'I' {
            self.tx().warn(code::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress".into());
            self.tx().ensure_transaction()?;
        }
        self.portals.clear();
        let prepared = self.check_no_origin_progress().and_then(|()| self.finish_and_prepare(gid));
        self.transaction_timer.take();
        self.block.reset();
        let lsn = prepared.inspect_err(|_| self.abort())?;
        self.info.backend.acknowledge(lsn);
        // Count the changes as committed: statistics are estimates, and nearly all prepared transactions commit.
        self.tx().publish_changes(0, true);
        self.txn.take();
        self.catalog.transaction_ended();
        self.notify_actions.borrow_mut().clear();
        self.end_settings_level(0, true);
        // The wait is short, because the prepared transaction still holds its locks.
        self.throttle_after_transaction(false);
        Ok("PREPARE TRANSACTION".into())
    }

    fn finish_and_prepare(&self, gid: &str) -> PgResult<Lsn> {
        let tx = self.tx();
        self.check_not_in_recovery("PREPARE TRANSACTION")?;
        while tx.subtransactions() > 0 {
            self.commit_subtransaction();
        }
        tx.fire_deferred(true)?;
        self.state.triggers.deferred.take();
        let bound_to_session = [
            (self.foreign.are_in_use(), "operated on postgres_fdw foreign tables"),
            (self.has_new_held_cursor(), "created a cursor WITH HOLD"),
            (tx.txn().has_used_temporary(), "operated on temporary objects"),
            (!self.notify_actions.borrow().is_empty(), "executed LISTEN, UNLISTEN, or NOTIFY"),
        ];
        if let Some((_, what)) = bound_to_session.iter().find(|(is_so, _)| *is_so) {
            let message = format!("cannot PREPARE a transaction that has {what}");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        self.drop_cursors(0);
        tx.check_statements_ended()?;
        let info = PreparedInfo {
            xid: tx.txn().xid()?,
            gid: gid.to_owned(),
            prepared_us: timestamp::now_us(),
            owner: self.info.user_oid(),
            database: self.info.database,
            changes_catalog: self.catalog.has_changes(),
        };
        let limit = self.settings.int(Parameter::MaxPreparedTransactions) as usize;
        self.info.shared.engine.prepare(tx.txn(), info, limit)
    }

    pub(crate) fn finish_prepared(&self, gid: &str, commit: bool) -> PgResult<String> {
        let tag = if commit { "COMMIT PREPARED" } else { "ROLLBACK PREPARED" };
        self.block.check_not_failed()?;
        self.check_not_in_recovery(tag)?;
        self.tx().check_outside_block(tag)?;
        let (shared, mut changes_catalog) = (&self.info.shared, false);
        let check = |info: &PreparedInfo| {
            changes_catalog = info.changes_catalog;
            self.check_may_finish(info)
        };
        let lsn =
            shared.engine.txns().finish_prepared(gid, commit, self.info.backend.origin(), check, |lsn| {
                shared.catalog.invalidate(lsn)
            })?;
        self.info.backend.acknowledge(lsn);
        if commit {
            shared.metrics.count_commit();
            Count::Commits.record(1);
        } else {
            shared.metrics.count_rollback();
            Count::Rollbacks.record(1);
        }
        if changes_catalog {
            self.instance.subscriptions.wake_launcher();
            // The tables were marked as changed at PREPARE, when their new storage parameters were not yet visible.
            self.instance.autovacuum.request_full_round();
            self.sweep_storage();
        }
        if commit && &*self.settings.text(Parameter::SynchronousCommit) == "remote_apply" {
            self.wait_for_readers(lsn);
        }
        Ok(tag.into())
    }

    fn check_may_finish(&self, info: &PreparedInfo) -> PgResult<()> {
        if info.owner != self.info.user_oid() && !self.info.superuser() {
            return Err(PgError::new(
                code::INSUFFICIENT_PRIVILEGE,
                "permission denied to finish prepared transaction",
            )
            .hint("Must be superuser or the user that prepared the transaction."));
        }
        if info.database != self.info.database {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "prepared transaction belongs to another database",
            )
            .hint("Connect to the database where the transaction was prepared to finish it."));
        }
        Ok(())
    }
}

fn prepared_transactions(env: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = columns(&[
        ("transaction", types::XID),
        ("gid", types::TEXT),
        ("prepared", types::TIMESTAMPTZ),
        ("ownerid", types::OID),
        ("dbid", types::OID),
    ]);
    let rows = env.session_info.shared.engine.txns().prepared_transactions().into_iter().map(|info| {
        let [xid, owner, database] = [info.xid.low_bits(), info.owner, info.database].map(Datum::Oid);
        row(&desc, vec![xid, Datum::text(info.gid), Datum::TimestampTz(info.prepared_us), owner, database])
    });
    Ok(all_rows(rows.collect()))
}
