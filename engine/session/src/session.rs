//! One connection's state.

use crate::CancelSecret;
use crate::extended::PreparedStatement;
use crate::instance::{Instance, SessionRegistration};
use crate::login::LoginInfo;
use crate::login_settings::LoginRoleSettings;
use crate::portals::Portals;
use crate::startup_options::apply_startup_settings;
use crate::timers::Timer;
use redoubt_catalog::SessionCatalog;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::timestamp;
use redoubt_page::Lsn;
use redoubt_sql::tree::Statement;
use redoubt_statement::block::{BlockState, TransactionBlock};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::client::Client;
use redoubt_statement::host::TransactionControl as _;
use redoubt_statement::session_info::{EncryptionInfo, SessionAndCurrentUser, SessionInfo};
use redoubt_statement::session_state::SessionState;
use redoubt_statement::settings::{Parameter, SessionSettings, Settings};
use redoubt_statement::text_map::BoundedTextMap;
use redoubt_txn::{Backend, Interrupt, Txn};
use rustc_hash::FxHashMap;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;

/// The parameters with which a session is started.
#[derive(Clone, Debug, Default)]
pub struct SessionStart {
    /// The startup packet's parameters, in order.
    pub parameters: Vec<(String, String)>,
    /// The client's address and port, or `None` for a Unix-domain socket.
    pub client_address: Option<(IpAddr, u16)>,
    /// The local address and port of the connection, or `None` for a Unix-domain socket.
    pub server_address: Option<(IpAddr, u16)>,
    /// `SYSTEM_USER`: the authentication method and the identity that it proved.
    pub system_user: Option<String>,
    /// The connection's TLS details, if it is encrypted.
    pub encryption: Option<EncryptionInfo>,
    /// Whether to connect even if the role has NOLOGIN or the database has ALLOW_CONNECTIONS off. For internal
    /// sessions.
    pub bypasses_login_checks: bool,
    /// Whether to ignore a `role` setting stored for the user or the database. For internal sessions.
    pub ignores_role_setting: bool,
    /// Whether to ignore all settings stored for the user or the database. For internal sessions.
    pub ignores_stored_settings: bool,
    /// Whether this is a background worker's session. It does not count towards any CONNECTION LIMIT, and DROP DATABASE
    /// terminates it.
    pub is_background: bool,
    /// Today's privileges and settings, which replace the stored ones for a session in the past.
    pub past_login: Option<crate::branch_access::PastLogin>,
    /// Which limits on connections apply.
    pub slot: ConnectionSlot,
    /// The process ID under which the new connection has already been logged, for `log_connections`. The session must
    /// use this ID.
    pub logged_pid: Option<i32>,
    /// The number of lines that have been logged under that ID.
    pub logged_lines: u64,
}

/// How a session counts against the limits on connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConnectionSlot {
    /// The session needs one of `max_connections`, and a reserved one only if its role may use that.
    #[default]
    Ordinary,
    /// Another instance has admitted the session. It counts, but no limit refuses it.
    Moved,
    /// The session is outside `max_connections`, because the console limits the number of its sessions itself.
    Console,
}

/// The session of one client connection. It runs only when its connection calls it. It never waits for its own commits:
/// its [`Client`] buffers the output until they are durable.
pub struct Session {
    pub(crate) large_objects: RefCell<crate::functions::large_objects::LargeObjectDescriptors>,
    /// The last transaction that dropped or truncated something. It is allowed to commit on a full disk.
    pub(crate) space_freeing_xid: std::cell::Cell<Option<redoubt_txn::Xid>>,
    pub(crate) instance: Arc<Instance>,
    /// The parameters of the startup packet.
    pub(crate) startup_parameters: Vec<(String, String)>,
    pub(crate) info: SessionInfo,
    pub(crate) state: SessionState,
    pub(crate) notify_actions: RefCell<crate::notify::NotifyActions>,
    pub(crate) registration: SessionRegistration,
    pub(crate) catalog: SessionCatalog,
    pub(crate) settings: SessionSettings,
    pub(crate) transaction_block: TransactionBlock,
    pub(crate) txn: OnceCell<Txn>,
    pub(crate) prepared: RefCell<FxHashMap<String, Arc<PreparedStatement>>>,
    pub(crate) portals: Portals,
    /// The names of the portals and cursors that were closed when the transaction block failed. They are treated as
    /// still existing until the block is rolled back.
    pub(crate) failed_portals: RefCell<Vec<String>>,
    /// The open cursors, by name.
    pub(crate) cursors: RefCell<FxHashMap<String, crate::cursor::Cursor>>,
    /// The rows of `pg_cursors` for the cursors that are running, and so have been taken out of `cursors`.
    pub(crate) running_cursor_rows: RefCell<Vec<[redoubt_functions::Datum; 6]>>,
    /// The result formats requested by Bind, while the portal of a utility statement runs.
    pub(crate) portal_formats: Option<Box<[i16]>>,
    /// A cache of the statements that were prepared without a name, keyed by their text.
    pub(crate) unnamed_statement_cache: RefCell<BoundedTextMap<Arc<PreparedStatement>>>,
    /// A cache of parsed query strings that contain only transaction control statements.
    pub(crate) transaction_statement_cache: RefCell<BoundedTextMap<Arc<[Statement]>>>,
    /// The start and end of the running statement's planning, if that time has not been added to the statistics yet.
    pub(crate) planning_interval: Cell<Option<std::ops::Range<std::time::Instant>>>,
    pub(crate) notices: crate::notices::NoticeDelivery,
    pub(crate) sequences: RefCell<redoubt_commands::sequence::SessionSequences>,
    pub(crate) open_sequences: RefCell<crate::sequence_functions::OpenSequences>,
    pub(crate) sequence_wait_tracker: RefCell<crate::sequence_prelogging::SequenceWaitTracker>,
    pub(crate) unflushed_temp_commit_count: Cell<u8>,
    /// The full query text, if it is longer than the truncated copy in the activity row.
    pub(crate) full_query_text: RefCell<String>,
    pub(crate) routine_state: redoubt_routines::routine::RoutineState,
    /// The instance's reload count when the session last applied the configuration.
    pub(crate) seen_reload_count: u32,
    /// The `statement_timeout` timer, while a statement runs.
    pub(crate) statement_timer: Option<Timer>,
    pub(crate) transaction_timer: RefCell<Option<Timer>>,
    pub(crate) replication_origin: RefCell<Option<crate::replication_origins::SessionOrigin>>,
    pub(crate) foreign_connections: redoubt_commands::postgres_fdw::RemoteConnections,
    pub(crate) replication_connection: Option<crate::replication::ReplicationConnection>,
    /// Whether a client is waiting for responses. False for internal sessions, which receive no messages.
    pub(crate) has_client: bool,
    /// Whether a Parse has come since the last Bind or Sync.
    pub(crate) has_unbound_parse: bool,
    /// The database's `dathasloginevt` when the session started.
    pub(crate) may_have_login_triggers: bool,
    /// The information about this session that its log entries need.
    pub(crate) log_context: Arc<crate::log::LogContext>,
}

impl Session {
    /// Starts a session for an authenticated client.
    ///
    /// # Errors
    /// Fails with `28000` for an unknown user, `3D000` for an unknown database, `53300` if there are too many sessions,
    /// or if a setting in the startup packet is invalid. All errors are fatal.
    pub fn start(instance: &Arc<Instance>, start: SessionStart) -> PgResult<Session> {
        Session::start_client_or_worker(instance, start, false, None)
    }

    /// Starts a client or worker session. If `cancel_key` is given, the session keeps the process ID and secret that
    /// its client already knows.
    pub(crate) fn start_client_or_worker(
        instance: &Arc<Instance>,
        start: SessionStart,
        is_worker: bool,
        cancel_key: Option<(i32, CancelSecret)>,
    ) -> PgResult<Session> {
        let (mut backend, logged_id) = (None, start.logged_pid);
        let logged_lines = start.logged_lines;
        let registration = instance.register(is_worker, start.slot, logged_id, cancel_key, |process_id| {
            let connected = instance.shared.engine.txns().connect(process_id);
            let interrupts = connected.interrupts().clone();
            backend = Some(connected);
            interrupts
        })?;
        let backend = backend.expect("a registered session has a backend");
        registration.activity.lock().is_background = start.is_background;
        let (mut roles, encryption, keeps_user) =
            (LoginRoleSettings::default(), start.encryption.clone(), start.ignores_role_setting);
        let mut session = Session::open(instance, start, registration, backend.clone(), &mut roles)
            .inspect_err(|_| instance.shared.engine.txns().disconnect(&backend))?;
        session.log_context.restore_line_number(logged_lines);
        backend.confine_to_database(session.info.database);
        redoubt_catalog::prefetch_catalogs(&instance.shared.engine, session.info.database);
        let finished =
            session.finish_login_settings(if keeps_user { LoginRoleSettings::default() } else { roles });
        session.notices.is_session_starting = false;
        session.report_session_start(encryption);
        finished.map(|()| session)
    }

    fn open(
        instance: &Arc<Instance>,
        start: SessionStart,
        registration: SessionRegistration,
        backend: Arc<Backend>,
        roles: &mut LoginRoleSettings,
    ) -> PgResult<Session> {
        let (user, database_name) = Self::requested_user_and_database(&start);
        let (now, seen_reload_count) = (timestamp::now_us(), instance.reload_count());
        let found =
            crate::login::look_up_login(instance, &backend, &registration, &user, &database_name, &start)?;
        let (settings, warnings) = Self::initial_settings(instance, &backend, &start, &user, &found, roles)?;
        let replication = crate::replication::admit_replication_connection(
            instance,
            &registration,
            &start.parameters,
            found.may_replicate,
        )?;
        let activity = registration.activity.clone();
        let session = Session {
            instance: instance.clone(),
            startup_parameters: start.parameters,
            state: SessionState::new(&settings, registration.process_id),
            notify_actions: RefCell::default(),
            foreign_connections: Default::default(),
            log_context: crate::log::LogContext::new(&backend, activity, user.clone(), database_name.clone()),
            info: SessionInfo {
                shared: instance.shared.clone(),
                txn_manager: instance.shared.engine.txns().clone_for_session(),
                backend,
                database: found.database,
                database_name,
                login_oid: found.user,
                is_login_superuser: found.superuser,
                users: RefCell::new(SessionAndCurrentUser::at_login(user, found.user, found.superuser)),
                client_address: start.client_address,
                server_address: start.server_address,
                system_user: start.system_user.clone(),
                encryption: start.encryption.clone().map(Box::new),
                transaction_timestamp_us: Cell::new(now),
                statement_timestamp_us: now,
            },
            registration,
            catalog: (instance.shared.catalog.new_session(found.database))
                .with_past_privileges(start.past_login.map(|login| login.privileges)),
            settings: SessionSettings::new(settings),
            transaction_block: TransactionBlock::default(),
            txn: OnceCell::new(),
            prepared: RefCell::default(),
            portals: Portals::default(),
            failed_portals: RefCell::default(),
            cursors: RefCell::default(),
            running_cursor_rows: RefCell::default(),
            portal_formats: None,
            unnamed_statement_cache: RefCell::default(),
            transaction_statement_cache: RefCell::default(),
            planning_interval: Cell::default(),
            notices: crate::notices::NoticeDelivery::with_startup_notices(warnings),
            sequences: RefCell::default(),
            open_sequences: RefCell::default(),
            sequence_wait_tracker: RefCell::default(),
            unflushed_temp_commit_count: Cell::default(),
            large_objects: RefCell::default(),
            space_freeing_xid: std::cell::Cell::new(None),
            full_query_text: RefCell::default(),
            routine_state: redoubt_routines::routine::RoutineState::default(),
            seen_reload_count,
            has_client: false,
            has_unbound_parse: false,
            may_have_login_triggers: found.may_have_login_triggers,
            statement_timer: None,
            transaction_timer: RefCell::default(),
            replication_origin: RefCell::default(),
            replication_connection: replication,
        };
        session.apply_timeouts();
        Ok(session)
    }

    /// Returns the settings that a session starts with: the server's, then those stored for the role and the database,
    /// then the startup packet's. Also returns the warnings about stored settings that could not be applied.
    fn initial_settings(
        instance: &Instance,
        backend: &Arc<Backend>,
        start: &SessionStart,
        user: &str,
        found: &LoginInfo,
        roles: &mut LoginRoleSettings,
    ) -> PgResult<(Settings, Vec<PgError>)> {
        let mut settings = (*instance.settings()).clone();
        let warnings = found.apply_stored_settings(&mut settings, roles);
        let is_privileged = |name: &str| {
            Ok(start.past_login.is_none() && found.may_set_superuser_parameter(instance, backend, name)?)
        };
        apply_startup_settings(&mut settings, &start.parameters, &is_privileged, roles)?;
        settings.set_internal(Parameter::SessionAuthorization, user);
        settings.set_internal(Parameter::IsSuperuser, if found.superuser { "on" } else { "off" });
        Ok((settings, warnings))
    }

    /// Returns the user and the database that the startup packet names. The database defaults to the user's name.
    pub(crate) fn requested_user_and_database(start: &SessionStart) -> (Arc<str>, Arc<str>) {
        let parameter = |name: &str| {
            start.parameters.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
        };
        let user: Arc<str> = parameter("user").unwrap_or_default().into();
        let database_name: Arc<str> =
            parameter("database").filter(|name| !name.is_empty()).unwrap_or(&user).into();
        (user, database_name)
    }

    /// Returns the process ID that is reported to clients.
    pub fn process_id(&self) -> i32 {
        self.registration.process_id
    }

    /// Replaces the cancel key with a long one for protocol 3.2. Must be called before the key is sent to the client.
    pub fn use_long_cancel_secret(&mut self) -> PgResult<()> {
        CancelSecret::random_long().map(|secret| self.registration.replace_secret(secret))
    }

    /// Returns the secret key that a cancel request must contain.
    pub fn cancel_secret(&self) -> CancelSecret {
        self.registration.secret
    }

    /// Sets the callback that wakes the session when it is interrupted while waiting for its client.
    pub fn set_interrupt_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.registration.set_waker(wake);
    }

    /// Returns a handle for the threads that manage the connection.
    #[inline]
    pub fn handle(&self) -> crate::SessionHandle {
        self.registration.handle.clone()
    }

    /// Returns the session's `client_encoding`.
    #[inline]
    pub fn client_encoding(&self) -> redoubt_functions::Encoding {
        self.settings.borrow().client_encoding()
    }

    /// Returns the session's settings, read-only.
    #[inline]
    pub fn settings(&self) -> std::cell::Ref<'_, redoubt_statement::settings::Settings> {
        self.settings.borrow()
    }

    /// Returns all settings that are reported to the client with ParameterStatus, for the start of the session.
    pub fn reported_settings(&self) -> Vec<(&'static str, String)> {
        self.settings.current_reported_settings()
    }

    /// Returns the settings reported with ParameterStatus that have changed since the last call.
    pub fn take_changed_settings(&mut self) -> Vec<(&'static str, String)> {
        self.settings.take_changed_reported_settings()
    }

    /// The status byte of ReadyForQuery.
    pub fn transaction_status(&self) -> u8 {
        self.transaction_block.status_byte()
    }

    /// Returns the LSN of a commit that the next statement depends on and that is not durable yet. The connection waits
    /// for it without blocking a thread.
    #[inline]
    pub fn pending_commit_lsn(&self) -> Option<Lsn> {
        let lsn = self.info.backend.durable_lsn_required_for_snapshot();
        (lsn > Lsn::ZERO).then_some(lsn)
    }

    /// Whether admission control should delay the session's next transaction, which would probably wait for a lock
    /// anyway. A transaction is delayed only if no other session can be waiting for this session, and the delay could
    /// not exceed a timeout.
    #[inline]
    pub fn needs_admission_control(&self) -> bool {
        let timeouts = [Parameter::StatementTimeout, Parameter::LockTimeout, Parameter::TransactionTimeout];
        self.info.backend.has_waited_recently()
            && self.is_between_transactions()
            && !self.info.backend.has_session_locks()
            && timeouts.into_iter().all(|timeout| self.settings.int(timeout) == 0)
    }

    /// Checks for interrupts, for example while a received message is being delayed.
    ///
    /// # Errors
    /// Fails if the statement is canceled or the session is terminated.
    pub fn check_for_interrupts(&self) -> PgResult<()> {
        self.info.backend.check_for_interrupts()
    }

    /// Returns the idle timeout that applies in the current transaction state, in milliseconds.
    #[inline]
    pub fn idle_timeout_ms(&self) -> Option<u64> {
        let parameter = match self.transaction_block.state() {
            BlockState::Idle | BlockState::Implicit => Parameter::IdleSessionTimeout,
            BlockState::InProgress | BlockState::Failed => Parameter::IdleInTransactionSessionTimeout,
        };
        u64::try_from(self.settings.int(parameter)).ok().filter(|timeout| *timeout > 0)
    }

    /// Returns the error that terminates a session whose idle timeout has expired.
    pub fn idle_timeout_error(&self) -> PgError {
        let (code, message) = match self.transaction_block.state() {
            BlockState::Idle | BlockState::Implicit => {
                (code::IDLE_SESSION_TIMEOUT, "terminating connection due to idle-session timeout")
            }
            BlockState::InProgress | BlockState::Failed => (
                code::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            ),
        };
        PgError::report(Severity::Fatal, code, message)
    }

    /// Handles an interrupt that arrived while the session was idle. A cancel is ignored because its statement has
    /// ended, and any other interrupt terminates the session.
    ///
    /// # Errors
    /// Returns the fatal error that terminates the session.
    pub fn handle_idle_interrupts(&self) -> PgResult<()> {
        let interrupts = self.info.backend.interrupts();
        interrupts.clear(Interrupt::Cancel);
        interrupts.clear(Interrupt::OutOfThreads);
        interrupts.clear(Interrupt::OutOfMemory);
        if !interrupts.is_pending() {
            return Ok(());
        }
        interrupts.check()
    }

    /// Counts a finished statement in the metrics, and sends its CommandComplete.
    pub(crate) fn complete_command(&self, tag: &str, client: &mut dyn Client) {
        self.info.shared.metrics.count_statement(tag);
        client.command_complete(tag);
        client.set_encoding(self.client_encoding());
    }

    /// Frees the storage left by dropped tables and aborted transactions. A failure does not affect the commit that
    /// precedes this call, and the remaining storage is retried next time.
    pub(crate) fn free_dropped_storage(&self) {
        if let Err(error) = self.info.shared.engine.free_oldest_dead_storage() {
            let message = format!("storage could not be freed: {}", error.message());
            self.emit_notice(PgError::report(Severity::Warning, error.code(), message));
        }
    }

    /// Rolls back the current transaction, if there is one.
    pub(crate) fn abort(&mut self) {
        self.portals.clear();
        self.roll_back_transaction(0);
        self.txn.take();
    }

    /// Handles a failed statement. Inside a transaction block, the work and locks since the last savepoint, or those of
    /// the whole transaction if there is none, are released immediately.
    pub(crate) fn handle_statement_failure(&mut self) {
        if self.transaction_block.state() == BlockState::InProgress {
            self.failed_portals
                .replace(self.portals_closed_by_rollback(self.transaction_block.savepoint_depth()));
        }
        match self.transaction_block.record_failure() {
            BlockState::Idle | BlockState::Implicit => self.abort(),
            BlockState::InProgress if self.transaction_block.savepoint_depth() > 0 => {
                self.portals.close_since_savepoint(self.transaction_block.savepoint_depth());
                self.abort_subtransaction();
            }
            BlockState::InProgress => {
                self.portals.clear();
                self.roll_back_transaction(1);
                self.txn.take();
            }
            BlockState::Failed => {}
        }
    }

    /// Applies the server's configuration if it has been reloaded.
    pub(crate) fn apply_reloaded_settings(&mut self) {
        let reloads = self.instance.reload_count();
        if reloads != self.seen_reload_count {
            self.seen_reload_count = reloads;
            let settings = self.instance.settings();
            self.settings.apply_reload(&settings);
            if self.in_recovery() && !settings.bool(Parameter::InHotStandby) && !BranchMode::is_moment() {
                self.settings.set_internal(Parameter::InHotStandby, "off");
                if self.txn.get().is_none() {
                    self.tx().reset_read_only_setting();
                }
            }
            self.apply_timeouts();
        }
    }

    /// Propagates the timeout and logging settings to the transaction layer, which keeps its own copies.
    pub(crate) fn apply_timeouts(&self) {
        let millis = |parameter| std::time::Duration::from_millis(self.settings.int(parameter) as u64);
        self.info.backend.set_lock_timeout(millis(Parameter::LockTimeout));
        self.info.backend.set_deadlock_timeout(millis(Parameter::DeadlockTimeout));
        self.registration.handle.set_client_check_interval(millis(Parameter::ClientConnectionCheckInterval));
        self.apply_log_settings();
        if let Err(error) = self.update_transaction_timer() {
            self.emit_notice(error.with_severity(Severity::Warning));
        }
    }

    /// Completes the work that must precede a commit: deferred trigger events, and WITH HOLD cursors, whose queries may
    /// queue more events.
    ///
    /// # Errors
    /// Fails if a constraint is violated, or if a trigger or a cursor's query fails.
    pub(crate) fn finish_deferred_work(&self) -> PgResult<()> {
        if self.state.triggers.deferred_events.borrow().is_in_initial_state()
            && self.cursors.borrow().is_empty()
        {
            return Ok(());
        }
        loop {
            self.tx().fire_deferred_events(true)?;
            self.persist_holdable_cursors()?;
            if self.state.triggers.deferred_events.borrow().is_empty() {
                self.state.triggers.deferred_events.take();
                return Ok(());
            }
        }
    }
}

/// Rolls back any uncommitted work, regardless of how the session ends.
impl Drop for Session {
    fn drop(&mut self) {
        // Cleanup must continue even though the client is gone.
        self.has_client = false;
        self.transaction_timer.take();
        self.replication_origin.take();
        self.registration.handle.set_client_check_interval(std::time::Duration::ZERO);
        self.portals.clear();
        self.tx().abort_statements(0);
        self.cursors.get_mut().clear();
        self.log_temporary_files();
        self.report_session_end();
        self.close_sequences(false);
        if let Some(txn) = self.txn.take() {
            txn.abort();
            self.catalog.on_transaction_end();
        }
        self.drop_temporary_objects();
        self.info.shared.engine.txns().disconnect(&self.info.backend);
    }
}
