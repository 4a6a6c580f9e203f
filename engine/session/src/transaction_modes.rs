//! A transaction's isolation level, READ ONLY and DEFERRABLE modes, whether set by BEGIN, AND CHAIN, SET TRANSACTION or
//! their configuration parameters.

use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{IsolationLevel, TransactionModes};
use redoubt_statement::settings::value::{self, Value};
use redoubt_statement::settings::{Parameter, read_write_after_query_error};
use redoubt_statement::transaction::isolation_from_name;

impl Session {
    /// Returns the current transaction's modes, which AND CHAIN carries over.
    pub(crate) fn current_modes(&self) -> TransactionModes {
        TransactionModes {
            isolation: parse_isolation_level(&self.settings.text(Parameter::TransactionIsolation)).ok(),
            read_only: Some(self.settings.bool(Parameter::TransactionReadOnly)),
            deferrable: Some(self.settings.bool(Parameter::TransactionDeferrable)),
        }
    }

    /// Sets the transaction's modes, starting a transaction if there is none.
    pub(crate) fn set_modes(&self, modes: &TransactionModes) -> PgResult<()> {
        self.tx().ensure_transaction()?;
        if let Some(level) = modes.isolation {
            let before = self.tx().txn().isolation();
            self.set_isolation_level(level)?;
            self.check_isolation_in_recovery(before)?;
        }
        if let Some(read_only) = modes.read_only {
            self.check_change_of_access_mode(read_only)?;
            self.tx().set_access_mode(read_only)?;
        }
        if let Some(deferrable) = modes.deferrable {
            if self.tx().txn().has_taken_snapshot() {
                let message = "SET TRANSACTION [NOT] DEFERRABLE must be called before any query";
                return Err(PgError::new(code::ACTIVE_SQL_TRANSACTION, message));
            }
            self.settings
                .set_internal(Parameter::TransactionDeferrable, if deferrable { "on" } else { "off" });
        }
        Ok(())
    }

    /// Handles SET of `transaction_isolation`. RESET never fails: if it is too late to change the level, the level
    /// stays as it is.
    pub(crate) fn assign_isolation(&self, text: Option<&str>) -> PgResult<()> {
        let is_new = |txn: &redoubt_txn::Txn| {
            !txn.has_taken_snapshot() && txn.nesting_depth() == 1 && txn.xid_if_assigned().is_none()
        };
        let text = text.or(self.txn.get().is_some_and(is_new).then_some("read committed"));
        let isolation = text.map(parse_isolation_level).transpose()?;
        self.set_modes(&TransactionModes { isolation, ..TransactionModes::default() })
    }

    /// Validates a SET of `transaction_read_only` or `transaction_deferrable`.
    pub(crate) fn check_mode_setting(&self, mode: Parameter, text: Option<&str>) -> PgResult<()> {
        // Start the transaction now, because starting it later would reset the setting.
        self.tx().ensure_transaction()?;
        match text.map(|text| value::parse(mode.definition(), text)) {
            Some(Ok(Value::Bool(on))) if mode == Parameter::TransactionReadOnly => {
                self.check_change_of_access_mode(on)
            }
            _ => Ok(()),
        }
    }

    fn check_change_of_access_mode(&self, read_only: bool) -> PgResult<()> {
        if !read_only && self.settings.bool(Parameter::TransactionReadOnly) {
            if self.tx().subtransaction_depth() > 0 {
                let message = "cannot set transaction read-write mode inside a read-only transaction";
                return Err(PgError::new(code::ACTIVE_SQL_TRANSACTION, message));
            }
            if self.tx().txn().has_taken_snapshot() {
                return Err(read_write_after_query_error());
            }
        }
        self.check_access_mode(read_only)
    }

    /// Sets the isolation level.
    fn set_isolation_level(&self, level: IsolationLevel) -> PgResult<()> {
        if level.as_str() == &*self.settings.text(Parameter::TransactionIsolation) {
            return Ok(());
        }
        let (txn, isolation) = (self.tx().txn(), isolation_from_name(level.as_str()));
        if txn.xid_if_assigned().is_some() || txn.nesting_depth() > 1 || txn.has_taken_snapshot() {
            return Err(late_isolation_change_error());
        }
        txn.set_isolation(isolation);
        self.settings.set_internal(Parameter::TransactionIsolation, level.as_str());
        Ok(())
    }
}

fn parse_isolation_level(text: &str) -> PgResult<IsolationLevel> {
    use IsolationLevel as L;
    let levels = [L::Serializable, L::RepeatableRead, L::ReadCommitted, L::ReadUncommitted];
    levels.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(text)).ok_or_else(|| {
        let message = format!("invalid value for parameter \"transaction_isolation\": \"{text}\"");
        PgError::new(code::INVALID_PARAMETER_VALUE, message)
    })
}

fn late_isolation_change_error() -> PgError {
    let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
    PgError::new(code::ACTIVE_SQL_TRANSACTION, message)
}
