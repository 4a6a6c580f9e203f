//! Subtransactions, for savepoints and for the exception blocks of procedural languages, and commits and rollbacks
//! inside procedures.

use crate::commit::CommitPlace;
use crate::session::Session;
use redoubt_error::PgResult;
use redoubt_statement::host::TransactionControl;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::isolation_from_name;

impl Session {
    /// Commits or reverts the settings changed in a transaction or subtransaction, and updates the state derived from
    /// them.
    pub(crate) fn end_settings_level(&self, level: u32, commit: bool) {
        if self.settings.undo_stack_len() > 0 {
            self.settings.end_nesting_level(level, commit);
            self.tx().apply_role_settings();
            // Skip this during session cleanup, because it would re-enable the client connection check.
            if self.has_client {
                self.apply_timeouts();
            }
        }
    }

    /// Rolls back the transaction, and the settings changed at nesting level `level` or deeper. Leaves the ended
    /// transaction in `self.txn`.
    pub(crate) fn roll_back_transaction(&self, level: u32) {
        self.transaction_timer.take();
        self.drop_cursors_from_depth(0);
        self.tx().abort_statements(0);
        self.large_objects.take();
        self.state.triggers.deferred_events.take();
        self.notify_actions.borrow_mut().clear();
        self.close_sequences(false);
        if let Some(txn) = self.txn.get().filter(|txn| txn.is_active()) {
            self.info.shared.metrics.count_rollback();
            redoubt_buffer::UsageCounter::Rollbacks.record(1);
            txn.abort();
            self.free_aborted_temporary_storage();
        }
        self.foreign_connections.end_subtransaction_level(0, false);
        self.tx().publish_changes(0, false);
        self.catalog.on_transaction_end();
        self.end_settings_level(level, false);
        self.throttle_after_transaction(false);
    }
}

impl TransactionControl for Session {
    fn begin_subtransaction(&self) -> PgResult<()> {
        self.tx().collect_row_counts(self.tx().subtransaction_depth());
        self.tx().txn().begin_sub()?;
        self.state.triggers.deferred_events.borrow_mut().begin_subtransaction();
        self.notify_actions.borrow_mut().push_savepoint();
        Ok(())
    }

    fn commit_subtransaction(&self) {
        let level = self.tx().subtransaction_depth();
        self.tx().txn().commit_sub();
        self.foreign_connections.end_subtransaction_level(level, true);
        self.state.transaction_stats.borrow_mut().merge_into_parent(level);
        self.state.triggers.deferred_events.borrow_mut().end_subtransaction(true);
        self.reassign_cursors_to_parent_level(level - 1);
        self.tx().move_statements_to_parent(level);
        self.large_objects.borrow_mut().reassign_to_parent(level);
        self.notify_actions.borrow_mut().release_savepoint(level);
        self.end_settings_level(level as u32 + 1, true);
    }

    fn abort_subtransaction(&self) {
        let level = self.tx().subtransaction_depth();
        self.close_sequences(false);
        self.tx().txn().abort_sub();
        self.foreign_connections.end_subtransaction_level(level, false);
        self.tx().publish_changes(level, false);
        self.state.triggers.deferred_events.borrow_mut().end_subtransaction(false);
        self.drop_cursors_from_depth(level);
        self.tx().abort_statements(level);
        self.large_objects.borrow_mut().close_from_level(level);
        let mut actions = self.notify_actions.borrow_mut();
        actions.roll_back_to_savepoint(level);
        actions.release_savepoint(level);
        drop(actions);
        self.catalog.on_savepoint_rollback();
        self.end_settings_level(level as u32 + 1, false);
        self.free_aborted_temporary_storage();
    }

    fn end_transaction_in_procedure(&self, commit: bool, chain: bool) -> PgResult<()> {
        let chained = chain.then(|| self.current_modes());
        self.portals.clear();
        let ended = match commit {
            true => self.end_transaction(CommitPlace::InProcedure).map(drop),
            false => {
                self.roll_back_transaction(0);
                Ok(())
            }
        };
        self.info.transaction_timestamp_us.set(redoubt_functions::timestamp::now_us());
        self.tx().txn().begin_next_transaction();
        if !chain {
            self.tx().reset_read_only_setting();
            let level = self.settings.text(Parameter::DefaultTransactionIsolation).to_string();
            self.tx().txn().set_isolation(isolation_from_name(&level));
            self.settings.set_internal(Parameter::TransactionIsolation, &level);
        }
        ended.and(self.update_transaction_timer()).and(chained.map_or(Ok(()), |modes| self.set_modes(&modes)))
    }
}
