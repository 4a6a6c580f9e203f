//! Parts of a transaction that can be undone alone: savepoints, and blocks of procedural languages that catch errors;
//! and the transactions that procedures end.

use crate::session::Session;
use crate::settings::Parameter;
use redoubt_error::PgResult;

impl Session {
    /// How many parts are open, inside each other.
    pub(crate) fn subtransactions(&self) -> usize {
        self.txn.get().map_or(0, |txn| txn.nesting().saturating_sub(1) as usize)
    }

    /// Begins a part.
    pub(crate) fn begin_subtransaction(&self) -> PgResult<()> {
        self.txn().begin_sub()?;
        self.triggers.deferred.borrow_mut().begin_subtransaction();
        self.facts.said.borrow_mut().push();
        Ok(())
    }

    /// The innermost part stands, as far as what it belongs to stands.
    pub(crate) fn commit_subtransaction(&self) {
        let level = self.subtransactions();
        self.txn().commit_sub();
        self.triggers.deferred.borrow_mut().end_subtransaction(true);
        self.release_cursors(level - 1);
        self.facts.said.borrow_mut().release(level);
        self.settings.end_level(level as u32 + 1, true);
        self.apply_role();
    }

    /// Undoes the innermost part.
    pub(crate) fn abort_subtransaction(&self) {
        let level = self.subtransactions();
        self.txn().abort_sub();
        self.triggers.deferred.borrow_mut().end_subtransaction(false);
        self.drop_cursors(level);
        let mut said = self.facts.said.borrow_mut();
        said.roll_back(level);
        said.release(level);
        drop(said);
        self.catalog.rolled_back_to_savepoint();
        self.settings.end_level(level as u32 + 1, false);
        self.apply_role();
    }

    /// Undoes what the transaction has done, and the settings from a level up; leaves it there, ended.
    pub(crate) fn undo(&self, level: u32) {
        self.drop_cursors(0);
        self.triggers.deferred.take();
        self.facts.said.borrow_mut().clear();
        if let Some(txn) = self.txn.get().filter(|txn| txn.is_active()) {
            self.facts.instance.measures.rolled_back();
            txn.abort();
        }
        self.catalog.transaction_ended();
        self.settings.end_level(level, false);
        self.apply_role();
    }

    /// COMMIT or ROLLBACK of a procedure: the next transaction begins at once, with AND CHAIN one of the same kind.
    pub(crate) fn end_in_procedure(&self, commit: bool, chain: bool) -> PgResult<()> {
        let ended = match commit {
            true => self.end_transaction().map(drop),
            false => {
                self.undo(0);
                Ok(())
            }
        };
        self.facts.transaction_timestamp_us.set(redoubt_functions::timestamp::now_us());
        self.txn().begin_next();
        if !chain {
            let read_only = self.settings.bool(Parameter::DefaultTransactionReadOnly);
            self.settings.set_fact(Parameter::TransactionReadOnly, if read_only { "on" } else { "off" });
        }
        ended
    }
}
