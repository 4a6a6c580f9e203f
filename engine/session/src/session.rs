//! One connection's state.

use crate::CancelSecret;
use crate::extended::Prepared;
use crate::instance::{Instance, Registration};
use crate::login_settings::LoginRoles;
use crate::portals::Portals;
use crate::startup_options::apply_startup;
use crate::timekeeper::Timer;
use redoubt_catalog::SessionCatalog;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::timestamp;
use redoubt_page::Lsn;
use redoubt_sql::tree::Statement;
use redoubt_statement::block::{Block, State};
use redoubt_statement::client::Client;
use redoubt_statement::facts::{EncryptionFacts, SessionFacts, Users};
use redoubt_statement::host::TransactionControl as _;
use redoubt_statement::remembered::Remembered;
use redoubt_statement::settings::{Parameter, SessionSettings};
use redoubt_statement::transaction::StatementState;
use redoubt_txn::{Backend, Interrupt, Txn};
use rustc_hash::FxHashMap;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

/// What a client asked for when it connected.
#[derive(Clone, Debug, Default)]
pub struct SessionStart {
    /// The startup packet's parameters, in order.
    pub parameters: Vec<(String, String)>,
    /// Address and port it connects from; `None` for the Unix-domain socket.
    pub client_address: Option<(IpAddr, u16)>,
    /// Address and port it was accepted on; `None` for the Unix-domain socket.
    pub server_address: Option<(IpAddr, u16)>,
    /// `SYSTEM_USER`: the authentication method and the identity that it proved.
    pub system_user: Option<String>,
    /// How the connection is encrypted, if it is.
    pub encryption: Option<EncryptionFacts>,
    /// The server's own work, which neither NOLOGIN nor ALLOW_CONNECTIONS keeps out.
    pub is_admitted: bool,
    /// The server's own work, which does not take the `role` that its user or database has set.
    pub keeps_user: bool,
    /// The server's own work, which counts towards no CONNECTION LIMIT and gives way to DROP DATABASE.
    pub is_automatic: bool,
    /// The process id under which the log has its arrival.
    pub logged_id: Option<i32>,
}

/// One connection's session. It is driven by its connection alone and never waits for its own commits:
/// what it writes to its [`Client`] is held there until they are durable.
pub struct Session {
    pub(crate) large_objects: RefCell<crate::functions::large_objects::Descriptors>,
    /// The last transaction that dropped or truncated something. It may commit on a full disk.
    pub(crate) freeing_xid: std::cell::Cell<Option<redoubt_txn::Xid>>,
    pub(crate) instance: Arc<Instance>,
    /// Those of the startup packet.
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) facts: SessionFacts,
    pub(crate) state: StatementState,
    pub(crate) notify_actions: RefCell<crate::notify::NotifyActions>,
    pub(crate) registration: Registration,
    pub(crate) catalog: SessionCatalog,
    pub(crate) settings: SessionSettings,
    pub(crate) block: Block,
    pub(crate) txn: OnceCell<Txn>,
    pub(crate) prepared: RefCell<FxHashMap<String, Arc<Prepared>>>,
    pub(crate) portals: Portals,
    /// The portals and cursors that the failure of the transaction block has closed. They count as there until its rollback.
    pub(crate) failed_portals: RefCell<Vec<String>>,
    /// Those that DECLARE has made.
    pub(crate) cursors: RefCell<FxHashMap<String, crate::cursor::Cursor>>,
    /// While a portal of a utility statement runs: the formats that Bind asked for.
    pub(crate) portal_formats: Option<Box<[i16]>>,
    /// Statements that were parsed without a name.
    pub(crate) unnamed: RefCell<Remembered<Arc<Prepared>>>,
    /// Messages that only begin and end transactions, parsed.
    pub(crate) frames: RefCell<Remembered<Arc<[Statement]>>>,
    /// When the running statement was planned, if that is still to be counted.
    pub(crate) planning: Cell<Option<std::ops::Range<std::time::Instant>>>,
    pub(crate) notices: crate::notices::Notices,
    pub(crate) sequences: RefCell<redoubt_commands::sequence::UsedSequences>,
    pub(crate) unlisted_sequences: RefCell<crate::logged_ahead::Unlisted>,
    pub(crate) unsent_temporary_commits: Cell<u8>,
    /// What the client has sent, when it is longer than what others see of it.
    pub(crate) long_text: RefCell<String>,
    pub(crate) routines: redoubt_routines::routine::Routines,
    /// How often the configuration had been read again when the session last took it over.
    pub(crate) seen_reloads: u32,
    /// `statement_timeout`, while a statement runs.
    pub(crate) statement_timer: Option<Timer>,
    pub(crate) transaction_timer: RefCell<Option<Timer>>,
    pub(crate) origin: RefCell<Option<crate::replication_origins::SessionOrigin>>,
    pub(crate) foreign: redoubt_commands::postgres_fdw::Connections,
    pub(crate) replication: Option<crate::replication::ReplicationConnection>,
    /// Whether a client waits for its answers. The server's own sessions get no messages.
    pub(crate) has_client: bool,
    /// `dathasloginevt` when it began.
    pub(crate) may_have_login_triggers: bool,
    /// Whom its lines in the log are about.
    pub(crate) subject: Arc<crate::log::Subject>,
}

impl Session {
    /// Starts a session for an authenticated client.
    ///
    /// # Errors
    /// `28000`, `3D000` for an unknown user or database, `53300` when there are too many sessions, those of
    /// settings in the startup packet. All are fatal.
    pub fn start(instance: &Arc<Instance>, start: SessionStart) -> PgResult<Session> {
        Session::start_as(instance, start, false, None)
    }

    /// With the process id and the secret that its client knows already, if they are given.
    pub(crate) fn start_as(
        instance: &Arc<Instance>,
        start: SessionStart,
        is_worker: bool,
        cancel_key: Option<(i32, CancelSecret)>,
    ) -> PgResult<Session> {
        let (mut backend, logged_id) = (None, start.logged_id);
        let registration = instance.register(is_worker, logged_id, cancel_key, |process_id| {
            let connected = instance.shared.engine.txns().connect(process_id);
            let interrupts = connected.interrupts().clone();
            backend = Some(connected);
            interrupts
        })?;
        let backend = backend.expect("a registered session has a backend");
        registration.activity.lock().automatic = start.is_automatic;
        let (mut roles, encryption, keeps_user) =
            (LoginRoles::default(), start.encryption.clone(), start.keeps_user);
        let mut session = Session::open(instance, start, registration, backend.clone(), &mut roles)
            .inspect_err(|_| instance.shared.engine.txns().disconnect(&backend))?;
        // The entry about its arrival was the first.
        session.subject.continue_after(logged_id.is_some().into());
        redoubt_catalog::read_catalogs_ahead(&instance.shared.engine, session.facts.database);
        let finished = session.finish_login_settings(if keeps_user { LoginRoles::default() } else { roles });
        session.notices.is_starting = false;
        session.report_start(encryption);
        finished.map(|()| session)
    }

    fn open(
        instance: &Arc<Instance>,
        start: SessionStart,
        registration: Registration,
        backend: Arc<Backend>,
        roles: &mut LoginRoles,
    ) -> PgResult<Session> {
        let parameter = |name: &str| {
            start.parameters.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
        };
        let user: Arc<str> = parameter("user").unwrap_or_default().into();
        let database_name: Arc<str> =
            parameter("database").filter(|name| !name.is_empty()).unwrap_or(&user).into();
        let (now, seen_reloads) = (timestamp::now_us(), instance.reloads());
        let found =
            crate::login::find(instance, &backend, &registration, &user, &database_name, start.is_admitted)?;
        let mut settings = (*instance.settings()).clone();
        let warnings = found.apply_kept(&mut settings, roles);
        apply_startup(&mut settings, &start.parameters, found.superuser, roles)?;
        settings.set_fact(Parameter::SessionAuthorization, &user);
        settings.set_fact(Parameter::IsSuperuser, if found.superuser { "on" } else { "off" });
        let replication =
            crate::replication::admit(instance, &registration, &start.parameters, found.may_replicate)?;
        let activity = registration.activity.clone();
        let session = Session {
            instance: instance.clone(),
            parameters: start.parameters,
            state: StatementState::new(&settings, registration.process_id),
            notify_actions: RefCell::default(),
            foreign: Default::default(),
            subject: crate::log::Subject::new(&backend, activity, user.clone(), database_name.clone()),
            facts: SessionFacts {
                shared: instance.shared.clone(),
                txns: instance.shared.engine.txns().for_session(),
                backend,
                database: found.database,
                database_name,
                login_oid: found.user,
                login_superuser: found.superuser,
                users: RefCell::new(Users::at_login(user, found.user, found.superuser)),
                client_address: start.client_address,
                server_address: start.server_address,
                system_user: start.system_user.clone(),
                encryption: start.encryption.clone().map(Box::new),
                transaction_timestamp_us: Cell::new(now),
                statement_timestamp_us: now,
            },
            registration,
            catalog: instance.shared.catalog.session(found.database),
            settings: SessionSettings::new(settings),
            block: Block::default(),
            txn: OnceCell::new(),
            prepared: RefCell::default(),
            portals: Portals::default(),
            failed_portals: RefCell::default(),
            cursors: RefCell::default(),
            portal_formats: None,
            unnamed: RefCell::default(),
            frames: RefCell::default(),
            planning: Cell::default(),
            notices: crate::notices::Notices::beginning_with(warnings),
            sequences: RefCell::default(),
            unlisted_sequences: RefCell::default(),
            unsent_temporary_commits: Cell::default(),
            large_objects: RefCell::default(),
            freeing_xid: std::cell::Cell::new(None),
            long_text: RefCell::default(),
            routines: redoubt_routines::routine::Routines::default(),
            seen_reloads,
            has_client: false,
            may_have_login_triggers: found.may_have_login_triggers,
            statement_timer: None,
            transaction_timer: RefCell::default(),
            origin: RefCell::default(),
            replication,
        };
        session.apply_timeouts();
        Ok(session)
    }

    /// The process id that clients are told.
    pub fn process_id(&self) -> i32 {
        self.registration.process_id
    }

    /// Gives it a secret of protocol 3.2, before the client is told.
    pub fn lengthen_secret(&mut self) -> PgResult<()> {
        CancelSecret::random_long().map(|secret| self.registration.replace_secret(secret))
    }

    /// The secret that a cancel request must know.
    pub fn secret(&self) -> CancelSecret {
        self.registration.secret
    }

    /// What to call when the session is interrupted while it waits for its client.
    pub fn on_interrupt(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.registration.set_waker(wake);
    }

    /// A handle for the threads that look after the connection.
    #[inline]
    pub fn lifeline(&self) -> crate::Lifeline {
        self.registration.lifeline.clone()
    }

    /// `client_encoding`.
    #[inline]
    pub fn client_encoding(&self) -> redoubt_functions::Encoding {
        self.settings.borrow().client_encoding()
    }

    /// Its settings, to be read.
    #[inline]
    pub fn settings(&self) -> std::cell::Ref<'_, redoubt_statement::settings::Settings> {
        self.settings.borrow()
    }

    /// All reported settings, for the start of the session.
    pub fn reports(&self) -> Vec<(&'static str, String)> {
        self.settings.all_reports()
    }

    /// Reported settings that changed since the last call.
    pub fn take_reports(&mut self) -> Vec<(&'static str, String)> {
        self.settings.take_reports()
    }

    /// The status byte of ReadyForQuery.
    pub fn transaction_status(&self) -> u8 {
        self.block.status()
    }

    /// A commit that the next statement builds on, and that is not durable yet: the connection waits for
    /// it without blocking a thread.
    #[inline]
    pub fn dependency(&self) -> Option<Lsn> {
        let lsn = self.facts.backend.barrier();
        (lsn > Lsn::ZERO).then_some(lsn)
    }

    /// Whether its next transaction is likely to wait for a lock, and may be held back instead: nobody can be waiting for
    /// the session, and no timeout would be overrun.
    #[inline]
    pub fn needs_admission(&self) -> bool {
        let timeouts = [Parameter::StatementTimeout, Parameter::LockTimeout, Parameter::TransactionTimeout];
        self.facts.backend.has_waited_lately()
            && self.is_between_transactions()
            && !self.facts.backend.has_session_locks()
            && timeouts.into_iter().all(|timeout| self.settings.int(timeout) == 0)
    }

    /// Looks at its interrupts while a message that has arrived is held back.
    ///
    /// # Errors
    /// A cancel, or the session's end.
    pub fn check_for_interrupts(&self) -> PgResult<()> {
        self.facts.backend.check_for_interrupts()
    }

    /// How long the client may stay silent now, in milliseconds.
    #[inline]
    pub fn idle_timeout_ms(&self) -> Option<u64> {
        let parameter = match self.block.state() {
            State::Idle | State::Implicit => Parameter::IdleSessionTimeout,
            State::Block | State::Failed => Parameter::IdleInTransactionSessionTimeout,
        };
        u64::try_from(self.settings.int(parameter)).ok().filter(|timeout| *timeout > 0)
    }

    /// The error that ends a session whose client stayed silent for too long.
    pub fn idle_timeout_error(&self) -> PgError {
        let (code, message) = match self.block.state() {
            State::Idle | State::Implicit => {
                (code::IDLE_SESSION_TIMEOUT, "terminating connection due to idle-session timeout")
            }
            State::Block | State::Failed => (
                code::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            ),
        };
        PgError::report(Severity::Fatal, code, message)
    }

    /// What to do about an interrupt that came while the session was idle: a cancel came too late, all else
    /// ends the session.
    ///
    /// # Errors
    /// The fatal error that ends the session.
    pub fn check_while_idle(&self) -> PgResult<()> {
        let interrupts = self.facts.backend.interrupts();
        interrupts.clear(Interrupt::Cancel);
        interrupts.clear(Interrupt::OutOfThreads);
        interrupts.clear(Interrupt::OutOfMemory);
        if !interrupts.is_pending() {
            return Ok(());
        }
        interrupts.check()
    }

    /// A statement is done.
    pub(crate) fn complete(&self, tag: &str, client: &mut dyn Client) {
        self.facts.shared.measures.completed(tag);
        client.command_complete(tag);
        client.set_encoding(self.client_encoding());
    }

    /// Frees the storage that dropped tables and failed transactions have left. The commit stands
    /// whatever happens here; what could not be freed is tried again next time.
    pub(crate) fn sweep_storage(&self) {
        if let Err(error) = self.facts.shared.engine.sweep_oldest_storage() {
            let message = format!("storage could not be freed: {}", error.message());
            self.notice(PgError::report(Severity::Warning, error.code(), message));
        }
    }

    /// Undoes the transaction, if one runs.
    pub(crate) fn abort(&mut self) {
        self.portals.clear();
        self.undo(0);
        self.txn.take();
    }

    /// A statement failed: undoes what the failure undoes. Inside a block the transaction's work is given
    /// up at once, its locks too, except that savepoints keep what came before them.
    pub(crate) fn fail(&mut self) {
        if self.block.state() == State::Block {
            self.failed_portals.replace(self.portals_from(self.block.depth()));
        }
        match self.block.fail() {
            State::Idle | State::Implicit => self.abort(),
            State::Block if self.block.depth() > 0 => {
                self.portals.close_from(self.block.depth());
                self.abort_subtransaction();
            }
            State::Block => {
                self.portals.clear();
                self.undo(1);
                self.txn.take();
            }
            State::Failed => {}
        }
    }

    /// Takes over the configuration if it has been read again.
    pub(crate) fn adopt_reloaded_settings(&mut self) {
        let reloads = self.instance.reloads();
        if reloads != self.seen_reloads {
            self.seen_reloads = reloads;
            let settings = self.instance.settings();
            self.settings.adopt(&settings);
            if self.in_recovery() && !settings.bool(Parameter::InHotStandby) {
                self.settings.set_fact(Parameter::InHotStandby, "off");
                if self.txn.get().is_none() {
                    self.tx().reset_access_mode();
                }
            }
            self.apply_timeouts();
        }
    }

    /// Passes the settings on that the transaction layer keeps itself.
    pub(crate) fn apply_timeouts(&self) {
        let millis = |parameter| std::time::Duration::from_millis(self.settings.int(parameter) as u64);
        self.facts.backend.set_lock_timeout(millis(Parameter::LockTimeout));
        self.facts.backend.set_deadlock_timeout(millis(Parameter::DeadlockTimeout));
        self.registration.lifeline.check_client_after(millis(Parameter::ClientConnectionCheckInterval));
        self.apply_log_settings();
        if let Err(error) = self.update_transaction_timer() {
            self.notice(error.with_severity(Severity::Warning));
        }
    }

    /// What a transaction has to finish before it commits: deferred events, and cursors WITH HOLD, whose queries may
    /// make more of them.
    ///
    /// # Errors
    /// Violations of constraints; those of triggers and of the cursors' queries.
    pub(crate) fn finish_deferred_work(&self) -> PgResult<()> {
        if self.state.triggers.deferred.borrow().is_unused() && self.cursors.borrow().is_empty() {
            return Ok(());
        }
        loop {
            self.tx().fire_deferred(true)?;
            self.keep_held_cursors()?;
            if self.state.triggers.deferred.borrow().is_empty() {
                self.state.triggers.deferred.take();
                return Ok(());
            }
        }
    }
}

/// What was not committed is undone, however the session ends.
impl Drop for Session {
    fn drop(&mut self) {
        // Clearing up goes on without the client.
        self.has_client = false;
        self.transaction_timer.take();
        self.origin.take();
        self.registration.lifeline.check_client_after(std::time::Duration::ZERO);
        self.portals.clear();
        self.tx().abort_statements(0);
        self.cursors.get_mut().clear();
        self.log_temporary_files();
        self.report_end();
        if let Some(txn) = self.txn.take() {
            txn.abort();
            self.catalog.transaction_ended();
        }
        self.end_temporary();
        self.facts.shared.engine.txns().disconnect(&self.facts.backend);
    }
}
