//! The transaction that a statement runs in.

use crate::block::TransactionBlock;
use crate::host::StatementHost;
use crate::session_info::SessionInfo;
use crate::session_state::SessionState;
use crate::settings::{Parameter, SessionSettings};
use redoubt_catalog::SessionCatalog;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_txn::{Isolation, LockPromotionLimits, SerializableOptions, Txn};
use std::cell::OnceCell;

/// A statement's borrowed handle to its session's transaction: the user, the settings and the locks.
///
/// The transaction may not have begun yet ([`Transaction::ensure_transaction`]). Catalogs and tables are read through a
/// [`StatementScope`](crate::scope::StatementScope).
#[derive(Clone, Copy)]
pub struct Transaction<'a> {
    /// Information about the server, the database and the user.
    pub session_info: &'a SessionInfo,
    /// The settings, which savepoints and rollback restore.
    pub settings: &'a SessionSettings,
    /// The session's catalog state, including the transaction's own changes.
    pub catalog: &'a SessionCatalog,
    /// The underlying transaction, once it has begun.
    pub txn: &'a OnceCell<Txn>,
    /// The transaction block state.
    pub block: &'a TransactionBlock,
    /// The state that persists between the session's statements.
    pub state: &'a SessionState,
    /// The callbacks into the layers above this crate.
    pub host: &'a dyn StatementHost,
}

impl<'s> Transaction<'s> {
    /// Implements SET TRANSACTION READ ONLY or READ WRITE. Inside a subtransaction, the mode lasts until that
    /// subtransaction ends.
    ///
    /// # Errors
    /// Same as SET.
    pub fn set_access_mode(self, read_only: bool) -> PgResult<()> {
        let text = if read_only { "on" } else { "off" };
        if self.subtransaction_depth() > 0 {
            return self.settings.set(
                "transaction_read_only",
                Some(text),
                true,
                self.setting_nesting_level(),
                true,
            );
        }
        self.settings.set_internal(Parameter::TransactionReadOnly, text);
        Ok(())
    }

    /// Starts a transaction if none is running.
    #[inline]
    pub fn ensure_transaction(self) -> PgResult<()> {
        if self.txn.get().is_some() { Ok(()) } else { self.start_default_transaction() }
    }

    fn start_default_transaction(self) -> PgResult<()> {
        if self.settings.borrow().has_default_transaction_modes() {
            let level = isolation_from_name(&self.settings.text(Parameter::TransactionIsolation));
            return self.begin_with_isolation(level);
        }
        let default = self.settings.text(Parameter::DefaultTransactionIsolation).to_string();
        self.start_transaction(&default)
    }

    /// Starts a transaction with the given isolation level.
    pub fn start_transaction(self, isolation: &str) -> PgResult<()> {
        self.settings.set_internal(Parameter::TransactionIsolation, isolation);
        self.reset_read_only_setting();
        let deferrable = self.settings.bool(Parameter::DefaultTransactionDeferrable);
        if deferrable != self.settings.bool(Parameter::TransactionDeferrable) {
            self.settings
                .set_internal(Parameter::TransactionDeferrable, if deferrable { "on" } else { "off" });
        }
        self.begin_with_isolation(isolation_from_name(isolation))
    }

    fn begin_with_isolation(self, level: Isolation) -> PgResult<()> {
        self.session_info.transaction_timestamp_us.set(self.session_info.statement_timestamp_us);
        let txn = self.session_info.txn_manager.begin(&self.session_info.backend, level);
        assert!(self.txn.set(txn).is_ok(), "a transaction ends before the next begins");
        self.host.update_transaction_timer()?;
        if self.settings.bool(Parameter::InHotStandby) { self.host.wait_for_writer_commits() } else { Ok(()) }
    }

    /// Resets `transaction_read_only` to the value with which a transaction begins.
    pub fn reset_read_only_setting(self) {
        let read_only = self.settings.bool(Parameter::DefaultTransactionReadOnly)
            || self.settings.bool(Parameter::InHotStandby);
        self.settings.set_internal(Parameter::TransactionReadOnly, if read_only { "on" } else { "off" });
    }

    /// Returns the underlying transaction, which must have begun.
    #[inline]
    pub fn txn(self) -> &'s Txn {
        self.txn.get().expect("a statement runs inside a transaction")
    }

    /// Returns the underlying transaction, for callers that may take its first snapshot. A serializable transaction
    /// without a snapshot is first given its READ ONLY and DEFERRABLE modes and its predicate lock limits.
    pub fn txn_for_snapshot(self) -> &'s Txn {
        let (txn, settings) = (self.txn(), self.settings);
        if txn.isolation() == Isolation::Serializable && !txn.has_taken_snapshot() {
            let per_relation = match settings.int(Parameter::MaxPredLocksPerRelation) {
                share @ ..0 => (settings.int(Parameter::MaxPredLocksPerTransaction) / -share - 1).max(0),
                count => count,
            };
            let max_per_page = settings.int(Parameter::MaxPredLocksPerPage) as usize;
            txn.set_serializable_options(SerializableOptions {
                // Ignore READ ONLY inside a subtransaction, since it may be rolled back.
                read_only: settings.bool(Parameter::TransactionReadOnly) && txn.nesting_depth() == 1,
                deferrable: settings.bool(Parameter::TransactionDeferrable),
                promotion_limits: LockPromotionLimits {
                    max_per_page,
                    max_locks_per_relation: per_relation as usize,
                },
            });
        }
        txn
    }

    /// Returns the nesting depth of open subtransactions.
    pub fn subtransaction_depth(self) -> usize {
        self.txn.get().map_or(0, |txn| txn.nesting_depth().saturating_sub(1) as usize)
    }

    /// Fails inside a transaction block or a function. Called for statements that cannot run there (`VACUUM`, `CREATE
    /// DATABASE`).
    pub fn check_outside_block(self, statement: &str) -> PgResult<()> {
        if self.state.modes.call_depth.get() > 0 {
            return Err(not_top_level_error(statement));
        }
        self.block.check_outside_block(statement)
    }

    /// Returns the nesting level whose rollback would undo a SET made now: 0 outside a block, 1 inside one, and one
    /// more for each subtransaction.
    pub fn setting_nesting_level(self) -> u32 {
        match self.subtransaction_depth() {
            0 if self.block.status_byte() == b'I' => 0,
            open => open as u32 + 1,
        }
    }

    /// Whether a procedure called by the client may commit or roll back. It may not inside a transaction block, which
    /// only the client can end.
    pub fn may_end_transactions(self) -> bool {
        !self.block.is_client_transaction() && self.state.modes.call_depth.get() == 0
    }

    /// Logs a notice or warning and sends it to the client, unless notices are suppressed.
    pub fn notice(self, report: PgError) {
        match self.state.modes.suppresses_notices.get() {
            true => self.state.modes.suppressed_notices.record(),
            false => self.host.notice(report),
        }
    }

    /// Calls `run` with notices suppressed. Used for trials, and to repeat work whose notices the client has received.
    pub(crate) fn without_notices<T>(self, run: impl FnOnce() -> T) -> T {
        let _mode = self.state.modes.suppresses_notices.enter(true);
        run()
    }

    /// Returns the value of `client_encoding`.
    #[inline]
    pub fn client_encoding(self) -> redoubt_functions::Encoding {
        self.settings.borrow().client_encoding()
    }

    /// Sends the client a message with severity NOTICE.
    pub fn send_notice(self, code: redoubt_error::SqlState, message: String) {
        self.notice(PgError::report(Severity::Notice, code, message));
    }

    /// The severity that a setting such as `auto_explain.log_level` names.
    pub(crate) fn log_level(self, setting: Parameter) -> Severity {
        match &*self.settings.text(setting) {
            "log" => Severity::Log,
            "info" => Severity::Info,
            "notice" => Severity::Notice,
            "warning" => Severity::Warning,
            _ => Severity::Debug,
        }
    }

    /// Sends the client a warning.
    pub fn warn(self, code: redoubt_error::SqlState, message: String) {
        self.notice(PgError::report(Severity::Warning, code, message));
    }
}

/// Converts a `transaction_isolation` value to an isolation level.
pub fn isolation_from_name(name: &str) -> Isolation {
    match name {
        "serializable" => Isolation::Serializable,
        "repeatable read" => Isolation::RepeatableRead,
        _ => Isolation::ReadCommitted,
    }
}

/// Builds the error for a top-level-only statement that is run from a function or another statement.
pub fn not_top_level_error(statement: &str) -> PgError {
    let message = format!("{statement} cannot be executed from a function");
    PgError::new(code::ACTIVE_SQL_TRANSACTION, message)
}
