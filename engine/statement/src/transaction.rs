//! The transaction that a statement runs in.

use crate::block::Block;
use crate::current_role::ChosenRoles;
use crate::domain_check::DomainChecks;
use crate::facts::SessionFacts;
use crate::host::Host;
use crate::internal_plan::InternalPlans;
use crate::plan_cache::{KeptExecutions, StatementCache};
use crate::scope::KnownPath;
use crate::settings::{Parameter, SessionSettings, Settings};
use crate::temporary::Temporary;
use crate::triggers::TriggerState;
use redoubt_catalog::SessionCatalog;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_exec::WorkSpace;
use redoubt_functions::Oid;
use redoubt_functions::random::Prng;
use redoubt_txn::{Isolation, Promotion, SerialOptions, Txn};
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

/// A session's transaction, lent to a statement: whom it acts for, under which settings, with which locks.
///
/// It may not have begun yet ([`Transaction::ensure_transaction`]). Catalogs and tables are read through a
/// [`StatementScope`](crate::scope::StatementScope).
#[derive(Clone, Copy)]
pub struct Transaction<'a> {
    /// The server, the database and the user.
    pub facts: &'a SessionFacts,
    /// The settings, which savepoints and rollback restore.
    pub settings: &'a SessionSettings,
    /// The catalogs with the transaction's own changes.
    pub catalog: &'a SessionCatalog,
    /// The transaction layer's part, once it has begun.
    pub txn: &'a OnceCell<Txn>,
    /// Whether it is in a transaction block.
    pub block: &'a Block,
    /// What earlier statements have left.
    pub state: &'a StatementState,
    /// The layers above.
    pub host: &'a dyn Host,
}

/// What this crate keeps from one statement of a session to the next.
pub struct StatementState {
    /// Plans of statements that came as text.
    pub(crate) statements: RefCell<StatementCache>,
    pub(crate) executions: RefCell<KeptExecutions>,
    pub(crate) open_tables: RefCell<crate::open::OpenTables>,
    /// Plans of foreign keys' actions.
    pub(crate) internal_plans: RefCell<InternalPlans>,
    pub(crate) domain_checks: RefCell<DomainChecks>,
    pub(crate) described: RefCell<crate::changes::DescribedTables>,
    /// Nothing unless `pgaudit` is preloaded.
    pub(crate) audit: Option<RefCell<crate::audit::AuditState>>,
    /// The pages that `pg_buffercache` has last shown, in the order of their `bufferid`.
    pub listed_buffers: RefCell<Vec<redoubt_page::PageId>>,
    pub(crate) path: RefCell<Option<KnownPath>>,
    pub(crate) roles: RefCell<ChosenRoles>,
    /// The relations whose row types the session has used.
    pub(crate) used_row_types: RefCell<rustc_hash::FxHashSet<Oid>>,
    /// Where statements keep what they hold back.
    pub work_space: WorkSpace,
    /// How many of the running functions run as their owners.
    pub(crate) definers: Cell<u32>,
    /// A security-restricted operation runs, on a table of another role than the one that has asked for it.
    pub(crate) acts_for_another: Cell<bool>,
    /// A stored definition is being made again from its SQL.
    pub is_recreating: Cell<bool>,
    /// The call depth at which plans are being made that will not run.
    pub(crate) only_plans_at: Cell<Option<u32>>,
    /// While a statement is planned on trial, or after an eviction: whether a notice has been dropped.
    pub(crate) dropped_notice: Cell<Option<bool>>,
    /// Set when a function reads something of the session other than its formats. See [`crate::analyzed`].
    pub(crate) has_read_session: Cell<bool>,
    /// How many functions are running inside each other.
    pub call_depth: Cell<u32>,
    /// The statements that have been started and have not ended.
    pub(crate) running: crate::in_use::Register,
    /// Whether one of them is computing rows right now.
    pub is_in_executor: Cell<bool>,
    /// The tables that commands are indexing, rewriting or filling, each with the command's call depth.
    pub(crate) maintained: RefCell<Vec<(Oid, u32)>>,
    /// `LOAD 'auto_explain'` has run.
    pub has_loaded_auto_explain: Cell<bool>,
    /// `LOAD 'pg_hint_plan'` has run.
    pub(crate) has_loaded_hint_plan: Cell<bool>,
    /// Noted only while the hint table is in use.
    pub(crate) client_text: RefCell<Option<crate::hints::ClientText>>,
    /// Whether the session has loaded or compiled PL/pgSQL.
    pub(crate) has_loaded_plpgsql: Cell<bool>,
    /// The generator behind `random()`.
    pub random: RefCell<Prng>,
    /// The temporary schema.
    pub temporary: Temporary,
    /// Compiled conditions and deferred events.
    pub triggers: TriggerState,
    /// Changed rows, for the statistics.
    pub ledger: RefCell<crate::statistics::ledger::Ledger>,
    /// The schema that a CREATE SCHEMA with elements is making: it is searched, and filled, before all others.
    pub schema_in_making: Cell<Option<Oid>>,
}

impl StatementState {
    /// That of a new session.
    pub fn new(settings: &Settings, process_id: i32) -> StatementState {
        StatementState {
            statements: RefCell::default(),
            executions: RefCell::default(),
            open_tables: RefCell::default(),
            internal_plans: RefCell::default(),
            domain_checks: RefCell::default(),
            described: RefCell::default(),
            audit: settings.preloads("pgaudit").then(RefCell::default),
            listed_buffers: RefCell::default(),
            path: RefCell::default(),
            roles: RefCell::default(),
            used_row_types: RefCell::default(),
            work_space: crate::work::space(settings, process_id),
            definers: Cell::new(0),
            acts_for_another: Cell::new(false),
            is_recreating: Cell::new(false),
            only_plans_at: Cell::new(None),
            dropped_notice: Cell::new(None),
            has_read_session: Cell::new(false),
            call_depth: Cell::new(0),
            running: Arc::default(),
            is_in_executor: Cell::new(false),
            maintained: RefCell::default(),
            has_loaded_auto_explain: Cell::new(false),
            has_loaded_hint_plan: Cell::new(false),
            client_text: RefCell::default(),
            has_loaded_plpgsql: Cell::new(false),
            random: RefCell::new(Prng::from_entropy()),
            temporary: Temporary::default(),
            triggers: TriggerState::default(),
            ledger: RefCell::default(),
            schema_in_making: Cell::new(None),
        }
    }

    /// Forgets the plans of statements that came as text.
    pub fn discard_plans(&self) {
        self.statements.take();
    }
}

impl<'s> Transaction<'s> {
    /// SET TRANSACTION READ ONLY or READ WRITE. It ends with the subtransaction.
    ///
    /// # Errors
    /// Those of SET.
    pub fn set_access_mode(self, read_only: bool) -> PgResult<()> {
        let text = if read_only { "on" } else { "off" };
        if self.subtransactions() > 0 {
            return self.settings.set("transaction_read_only", Some(text), true, self.setting_level(), true);
        }
        self.settings.set_fact(Parameter::TransactionReadOnly, text);
        Ok(())
    }

    /// The transaction, started now if none runs.
    #[inline]
    pub fn ensure_transaction(self) -> PgResult<()> {
        if self.txn.get().is_some() { Ok(()) } else { self.start_default_transaction() }
    }

    fn start_default_transaction(self) -> PgResult<()> {
        if self.settings.borrow().has_default_modes() {
            let level = isolation_named(&self.settings.text(Parameter::TransactionIsolation));
            return self.begin_at(level);
        }
        let default = self.settings.text(Parameter::DefaultTransactionIsolation).to_string();
        self.start_transaction(&default)
    }

    /// Starts a transaction of an isolation level.
    pub fn start_transaction(self, isolation: &str) -> PgResult<()> {
        self.settings.set_fact(Parameter::TransactionIsolation, isolation);
        self.reset_access_mode();
        let deferrable = self.settings.bool(Parameter::DefaultTransactionDeferrable);
        if deferrable != self.settings.bool(Parameter::TransactionDeferrable) {
            self.settings.set_fact(Parameter::TransactionDeferrable, if deferrable { "on" } else { "off" });
        }
        self.begin_at(isolation_named(isolation))
    }

    fn begin_at(self, level: Isolation) -> PgResult<()> {
        self.facts.transaction_timestamp_us.set(self.facts.statement_timestamp_us);
        let txn = self.facts.txns.begin(&self.facts.backend, level);
        assert!(self.txn.set(txn).is_ok(), "a transaction ends before the next begins");
        self.host.update_transaction_timer()?;
        if self.settings.bool(Parameter::InHotStandby) { self.host.catch_up() } else { Ok(()) }
    }

    /// Gives `transaction_read_only` the value that a transaction begins with.
    pub fn reset_access_mode(self) {
        let read_only = self.settings.bool(Parameter::DefaultTransactionReadOnly)
            || self.settings.bool(Parameter::InHotStandby);
        self.settings.set_fact(Parameter::TransactionReadOnly, if read_only { "on" } else { "off" });
    }

    /// The transaction layer's part. It must have begun.
    #[inline]
    pub fn txn(self) -> &'s Txn {
        self.txn.get().expect("a statement runs inside a transaction")
    }

    /// The same where it may take its first snapshot: a serializable transaction is told its modes then.
    pub fn before_snapshot(self) -> &'s Txn {
        let (txn, settings) = (self.txn(), self.settings);
        if txn.isolation() == Isolation::Serializable && !txn.has_read() {
            let per_relation = match settings.int(Parameter::MaxPredLocksPerRelation) {
                share @ ..0 => (settings.int(Parameter::MaxPredLocksPerTransaction) / -share - 1).max(0),
                count => count,
            };
            let per_page = settings.int(Parameter::MaxPredLocksPerPage) as usize;
            txn.set_serial_options(SerialOptions {
                // What a subtransaction has set may be rolled back.
                read_only: settings.bool(Parameter::TransactionReadOnly) && txn.nesting() == 1,
                deferrable: settings.bool(Parameter::TransactionDeferrable),
                promotion: Promotion { per_page, per_relation: per_relation as usize },
            });
        }
        txn
    }

    /// How many subtransactions are open, inside each other.
    pub fn subtransactions(self) -> usize {
        self.txn.get().map_or(0, |txn| txn.nesting().saturating_sub(1) as usize)
    }

    /// Fails for what must not run inside a block or a function (`VACUUM`, `CREATE DATABASE`).
    pub fn check_outside(self, statement: &str) -> PgResult<()> {
        if self.state.call_depth.get() > 0 {
            return Err(not_from_inside(statement));
        }
        self.block.check_outside(statement)
    }

    /// The level whose rollback undoes a SET made now: 0 outside a block, one more for each subtransaction.
    pub fn setting_level(self) -> u32 {
        match self.subtransactions() {
            0 if self.block.status() == b'I' => 0,
            open => open as u32 + 1,
        }
    }

    /// Whether a procedure that the client calls may end the transaction: inside a block that is the client's to do.
    pub fn may_end_transactions(self) -> bool {
        !self.block.is_atomic() && self.state.call_depth.get() == 0
    }

    /// Logs a notice or a warning and tells the client.
    pub fn notice(self, report: PgError) {
        match self.state.dropped_notice.get() {
            Some(_) => self.state.dropped_notice.set(Some(true)),
            None => self.host.notice(report),
        }
    }

    /// `client_encoding`.
    #[inline]
    pub fn client_encoding(self) -> redoubt_functions::Encoding {
        self.settings.borrow().client_encoding()
    }

    /// Tells the client something that it may want to know.
    pub fn note(self, code: redoubt_error::SqlState, message: String) {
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

/// The level that a value of `transaction_isolation` stands for.
pub fn isolation_named(name: &str) -> Isolation {
    match name {
        "serializable" => Isolation::Serializable,
        "repeatable read" => Isolation::RepeatableRead,
        _ => Isolation::ReadCommitted,
    }
}

/// The refusal of a statement that only the client itself may give, where a function or another statement does.
pub fn not_from_inside(statement: &str) -> PgError {
    let message = format!("{statement} cannot be executed from a function");
    PgError::new(code::ACTIVE_SQL_TRANSACTION, message)
}
