//! PREPARE TRANSACTION, COMMIT PREPARED, ROLLBACK PREPARED and `pg_prepared_xacts`.

use crate::functions::{SrfTable, make_row, make_tuple_desc, rows_from_vec, session_srfs};
use crate::session::Session;
use redoubt_buffer::UsageCounter;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Rows, timestamp, types};
use redoubt_page::Lsn;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::host::TransactionControl as _;
use redoubt_statement::settings::Parameter;
use redoubt_txn::PreparedInfo;

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_prepared_xact": prepared_transactions;
};

impl Session {
    /// Executes PREPARE TRANSACTION, which ends the transaction block. If the transaction cannot be prepared, it is
    /// rolled back.
    pub(crate) fn prepare_transaction(&mut self, gid: &str) -> PgResult<String> {
        if self.transaction_block.status_byte() == b'I' {
            self.tx().warn(code::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress".into());
            self.tx().ensure_transaction()?;
        }
        self.portals.clear();
        let prepared = self.check_no_origin_progress().and_then(|()| self.prepare_current_transaction(gid));
        self.transaction_timer.take();
        self.transaction_block.reset();
        let lsn = prepared.inspect_err(|_| self.abort())?;
        self.info.backend.record_acknowledged_lsn(lsn);
        // Count the changes as committed: statistics are estimates, and nearly all prepared transactions commit.
        self.tx().publish_changes(0, true);
        self.txn.take();
        self.catalog.on_transaction_end();
        self.notify_actions.borrow_mut().clear();
        self.end_settings_level(0, true);
        // The wait is short, because the prepared transaction still holds its locks.
        self.throttle_after_transaction(false);
        Ok("PREPARE TRANSACTION".into())
    }

    fn prepare_current_transaction(&self, gid: &str) -> PgResult<Lsn> {
        let tx = self.tx();
        self.check_not_in_recovery("PREPARE TRANSACTION")?;
        while tx.subtransaction_depth() > 0 {
            self.commit_subtransaction();
        }
        tx.fire_deferred_events(true)?;
        self.state.triggers.deferred_events.take();
        let bound_to_session = [
            (self.foreign_connections.has_remote_transaction(), "operated on postgres_fdw foreign tables"),
            (self.has_new_held_cursor(), "created a cursor WITH HOLD"),
            (tx.txn().has_used_temp_objects(), "operated on temporary objects"),
            (!self.notify_actions.borrow().is_empty(), "executed LISTEN, UNLISTEN, or NOTIFY"),
        ];
        if let Some((_, what)) = bound_to_session.iter().find(|(is_so, _)| *is_so) {
            let message = format!("cannot PREPARE a transaction that has {what}");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        self.drop_cursors_from_depth(0);
        tx.check_statements_ended()?;
        self.close_sequences(true);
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
        self.transaction_block.check_not_failed()?;
        self.check_not_in_recovery(tag)?;
        self.tx().check_outside_block(tag)?;
        let (shared, mut changes_catalog) = (&self.info.shared, false);
        let check = |info: &PreparedInfo| {
            changes_catalog = info.changes_catalog;
            self.check_may_finish(info)
        };
        let lsn = shared.engine.txns().finish_prepared(
            gid,
            commit,
            self.info.backend.replication_origin(),
            check,
            |lsn| shared.catalog.invalidate(lsn),
        )?;
        self.info.backend.record_acknowledged_lsn(lsn);
        if commit {
            shared.metrics.count_commit();
            UsageCounter::Commits.record(1);
        } else {
            shared.metrics.count_rollback();
            UsageCounter::Rollbacks.record(1);
        }
        if changes_catalog {
            self.instance.subscriptions.wake_launcher();
            // The tables were marked as changed at PREPARE, when their new storage parameters were not yet visible.
            self.instance.autovacuum.examine_all_tables_next_round();
            self.free_dropped_storage();
        }
        if commit && &*self.settings.text(Parameter::SynchronousCommit) == "remote_apply" {
            self.wait_for_readers_to_apply(lsn);
        }
        Ok(tag.into())
    }

    fn check_may_finish(&self, info: &PreparedInfo) -> PgResult<()> {
        if info.owner != self.info.user_oid() && !self.info.is_superuser() {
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
    let desc = make_tuple_desc(&[
        ("transaction", types::XID),
        ("gid", types::TEXT),
        ("prepared", types::TIMESTAMPTZ),
        ("ownerid", types::OID),
        ("dbid", types::OID),
    ]);
    let rows = env.session_info.shared.engine.txns().prepared_transactions().into_iter().map(|info| {
        let [xid, owner, database] = [info.xid.low_32_bits(), info.owner, info.database].map(Datum::Oid);
        make_row(
            &desc,
            vec![xid, Datum::text(info.gid), Datum::TimestampTz(info.prepared_us), owner, database],
        )
    });
    Ok(rows_from_vec(rows.collect()))
}
