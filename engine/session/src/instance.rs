//! The state shared by all sessions of one server.

mod major_upgrade;
mod migration;

use crate::CancelSecret;
use crate::activity::SharedActivity;
use crate::archive::ArchiveControl;
use crate::autovacuum::Autovacuum;
use crate::configuration_files::ConfigurationFiles;
use crate::notify::Notifications;
use crate::session::ConnectionSlot;
use crate::session_handle::SessionHandle;
use crate::set::AlterSystemChange;
use crate::timers::TimerService;
use parking_lot::{Condvar, Mutex, RwLock};
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Oid, memory};
use redoubt_page::Lsn;
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::session_info::SharedState;
use redoubt_statement::settings::{Parameter, Settings};
use redoubt_txn::{Interrupt, Interrupts};
use rustc_hash::FxHashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

mod member;
pub(crate) mod statistics;

/// The exclusive upper bound of sessions' process IDs. Those of the streams between instances follow. Linux PIDs have
/// at most seven digits, and monitoring tools such as pganalyze's collector rely on that.
pub(crate) const SESSION_PROCESS_ID_LIMIT: u32 = 9_900_000;

/// Access to the log's durable LSN, with asynchronous waits for it to advance.
pub trait Durability: Send + Sync {
    /// Returns the current volume durable LSN (VDL).
    fn vdl(&self) -> Lsn;
    /// Whether responses may be sent to clients now. If not, `wait` completes once they may be sent.
    fn may_send_responses(&self) -> bool {
        true
    }
    /// Starts sending the log up to `lsn` immediately, whereas `wait` would delay it for group commit.
    fn request_flush(&self, _lsn: Lsn) {}
    /// Completes when the durable LSN reaches `lsn`. Fails if this instance stops being the writer.
    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>>;
}

/// One server's engine, catalogs, settings and sessions.
pub struct Instance {
    /// The counters of `pg_stat_statements`, if it is loaded.
    pub(crate) statement_statistics: Option<redoubt_extensions::StatementStatistics>,
    pub(crate) shared: Arc<SharedState>,
    durability: Box<dyn Durability>,
    cluster: std::sync::OnceLock<Arc<dyn crate::cluster::Cluster>>,
    settings: RwLock<Arc<Settings>>,
    sessions: Mutex<FxHashMap<i32, RegisteredSession>>,
    /// Signaled when a session is added to the registry.
    session_started: Condvar,
    /// Signaled when a session is removed from the registry.
    session_ended: Condvar,
    on_session_end: OnceLock<Box<dyn Fn() + Send + Sync>>,
    next_process_id: AtomicU32,
    is_stopping: AtomicBool,
    started_us: i64,
    pub(crate) autovacuum: Arc<Autovacuum>,
    pub(crate) subscriptions: Arc<crate::subscriber::Subscriptions>,
    pub(crate) cron: crate::cron::Scheduler,
    pub(crate) advisory_freeze: crate::advisory::AdvisoryLockFreeze,
    pub(crate) notifications: Notifications,
    pub(crate) asynchronous_commits: crate::commit::AsynchronousCommits,
    pub(crate) prelogged_sequences: Arc<crate::sequence_prelogging::PreloggedSequences>,
    pub(crate) timers: TimerService,
    pub(crate) active_origins: Arc<crate::replication_origins::ActiveOrigins>,
    pub(crate) history: Mutex<crate::history::History>,
    pub(crate) call_statistics: crate::history::calls::CallStatistics,
    cumulative_statistics: Mutex<statistics::CumulativeStatistics>,
    /// The key from which fake SCRAM salts are derived for users that do not exist.
    pub(crate) mock_scram_key: [u8; 32],
    /// The number of configuration reloads. A session that has seen fewer reloads than this applies the new settings.
    reload_count: AtomicU32,
    /// The time of the last configuration reload, or `i64::MIN` if there has been none.
    config_reloaded_at_us: AtomicI64,
    reload_callback: Mutex<Option<ReloadFn>>,
    read_config_files: Mutex<Option<ReadConfigFilesFn>>,
    pub(crate) archiver: OnceLock<Box<dyn ArchiveControl>>,
    persist_settings_fn: Mutex<Option<PersistSettingsFn>>,
    pub(crate) bind_access_keys_fn: std::sync::OnceLock<crate::login::BindAccessKeysFn>,
    /// The parameters whose values in the configuration files only take effect after a restart.
    settings_pending_restart: Mutex<Vec<&'static str>>,
}

/// A callback that durably stores a change made by ALTER SYSTEM.
type PersistSettingsFn = Box<dyn Fn(&AlterSystemChange<'_>) -> Result<(), String> + Send + Sync>;

/// A callback that reads the current contents of the configuration files.
type ReadConfigFilesFn = Box<dyn Fn() -> ConfigurationFiles + Send + Sync>;

/// A callback that reloads and applies the configuration, and reports the outcome in the server log.
type ReloadFn = Box<dyn Fn(&Instance) + Send + Sync>;

/// The callback that wakes a session if an interrupt arrives while the session waits for its client. `None` until one
/// is set.
pub(crate) type SessionWakeCallback = Arc<Mutex<Option<Box<dyn Fn() + Send + Sync>>>>;

/// A session's entry in the registry, through which other sessions access it.
struct RegisteredSession {
    is_worker: bool,
    /// Whether the session takes one of `max_connections`.
    takes_slot: bool,
    secret: CancelSecret,
    handle: SessionHandle,
    waker: SessionWakeCallback,
    activity: SharedActivity,
}

/// A session's own reference to its entry in the session registry. Dropping it removes the entry.
pub(crate) struct SessionRegistration {
    instance: Arc<Instance>,
    pub process_id: i32,
    pub secret: CancelSecret,
    pub handle: SessionHandle,
    pub activity: SharedActivity,
    waker: SessionWakeCallback,
}

impl SessionRegistration {
    pub(crate) fn replace_secret(&mut self, secret: CancelSecret) {
        self.secret = secret;
        if let Some(session) = self.instance.sessions.lock().get_mut(&self.process_id) {
            session.secret = secret;
        }
    }

    /// Sets the callback that wakes the session when it is interrupted while waiting for its client.
    pub(crate) fn set_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        *self.waker.lock() = Some(Box::new(wake));
    }

    /// Returns a closure that interrupts the session from another thread, even while it waits for its client.
    pub(crate) fn interrupt_callback(&self, interrupt: Interrupt) -> impl FnOnce() + Send + use<> {
        let (lifeline, waker) = (self.handle.clone(), self.waker.clone());
        move || {
            lifeline.raise(interrupt);
            waker.lock().iter().for_each(|wake| wake());
        }
    }
}

impl Drop for SessionRegistration {
    fn drop(&mut self) {
        self.instance.notifications.remove_listener(self.process_id);
        self.instance.cumulative_statistics.lock().collect_from_session(&self.activity, &self.handle);
        self.instance.sessions.lock().remove(&self.process_id);
        self.instance.session_ended.notify_all();
        self.instance.on_session_end.get().into_iter().for_each(|tell| tell());
    }
}

impl Instance {
    /// Creates an instance on an open engine. New sessions start with `settings`.
    pub fn new(
        engine: Arc<Engine>,
        catalog: Arc<Catalog>,
        mut settings: Settings,
        durability: Box<dyn Durability>,
    ) -> Arc<Instance> {
        settings.set_internal(Parameter::Branch, BranchMode::branch_name().unwrap_or_default());
        for assignment in settings.ignored_other_version_settings() {
            tracing::warn!("{assignment} is ignored: it belongs to another PostgreSQL version");
        }
        redoubt_statement::work_limits::remove_leftover_files(&settings);
        redoubt_statement::work_limits::configure_temporary_tables(engine.space(), &settings);
        redoubt_statement::executor_choice::configure_column_cache_file(&settings);
        redoubt_functions::text_search::set_dictionary_directory(settings.text(Parameter::TsearchData));
        memory::set_limit(settings.int(Parameter::MemoryLimit) as usize * 1024);
        engine.txns().set_change_log_limit(crate::replication::max_slot_wal_keep_bytes(&settings));
        Arc::new(Instance {
            statement_statistics: crate::statement_statistics::create_statement_stats_if_preloaded(&settings),
            shared: SharedState::new(engine, catalog),
            durability,
            cluster: std::sync::OnceLock::new(),
            settings: RwLock::new(Arc::new(settings)),
            sessions: Mutex::default(),
            session_started: Condvar::new(),
            session_ended: Condvar::new(),
            on_session_end: OnceLock::new(),
            next_process_id: AtomicU32::new(first_process_id()),
            is_stopping: AtomicBool::new(false),
            started_us: redoubt_functions::timestamp::now_us(),
            autovacuum: Arc::default(),
            subscriptions: Arc::default(),
            cron: Default::default(),
            advisory_freeze: Default::default(),
            notifications: Notifications::default(),
            asynchronous_commits: Default::default(),
            prelogged_sequences: Arc::default(),
            timers: TimerService::default(),
            active_origins: Arc::default(),
            history: Mutex::default(),
            call_statistics: Default::default(),
            cumulative_statistics: Mutex::default(),
            mock_scram_key: random_key(),
            reload_count: AtomicU32::new(0),
            config_reloaded_at_us: AtomicI64::new(i64::MIN),
            reload_callback: Mutex::new(None),
            read_config_files: Mutex::new(None),
            archiver: OnceLock::new(),
            persist_settings_fn: Mutex::new(None),
            bind_access_keys_fn: std::sync::OnceLock::new(),
            settings_pending_restart: Mutex::default(),
        })
    }

    /// The settings that new sessions start with.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.read().clone()
    }

    /// Sets the callback that `pg_reload_conf` runs.
    pub fn on_reload(&self, reload: impl Fn(&Instance) + Send + Sync + 'static) {
        *self.reload_callback.lock() = Some(Box::new(reload));
    }

    /// Reloads the configuration, if a reload callback is set.
    pub fn reload(&self) {
        if let Some(reload) = &*self.reload_callback.lock() {
            reload(self);
        }
    }

    /// Sets the callback that reads the configuration files for `pg_file_settings` and similar views.
    pub fn set_configuration_reader(&self, read: impl Fn() -> ConfigurationFiles + Send + Sync + 'static) {
        *self.read_config_files.lock() = Some(Box::new(read));
    }

    /// Returns the current contents of the configuration files. The result is empty for a server without configuration
    /// files, and on a branch.
    pub(crate) fn configuration_files(&self) -> ConfigurationFiles {
        let read = self.read_config_files.lock();
        read.as_ref().filter(|_| BranchMode::current().is_none()).map_or_else(Default::default, |read| read())
    }

    /// Applies reloaded settings, immediately for new sessions and before the next statement for existing ones. Returns
    /// the names of the settings that only change at the next restart.
    pub fn apply_reloaded_settings(&self, new: &Settings) -> Vec<&'static str> {
        let mut settings = self.settings.write();
        let mut adopted = (**settings).clone();
        let refused = adopted.apply_reload(new);
        self.settings_pending_restart.lock().clone_from(&refused);
        self.shared.engine.txns().set_change_log_limit(crate::replication::max_slot_wal_keep_bytes(&adopted));
        *settings = Arc::new(adopted);
        crate::log::files::apply_settings(&settings);
        self.config_reloaded_at_us.store(redoubt_functions::timestamp::now_us(), Ordering::Relaxed);
        self.reload_count.fetch_add(1, Ordering::Release);
        refused
    }

    /// Applies parameters that normally need a restart, for a server component that is only starting now. Existing
    /// sessions keep showing the old values.
    pub fn apply_restart_settings(&self, new: &Settings, parameters: &[Parameter]) {
        let mut settings = self.settings.write();
        for parameter in parameters {
            Arc::make_mut(&mut settings).copy_parameter(new, *parameter);
            self.settings_pending_restart.lock().retain(|name| *name != parameter.definition().name);
        }
    }

    pub(crate) fn is_pending_restart(&self, parameter: &'static str) -> bool {
        self.settings_pending_restart.lock().contains(&parameter)
    }

    /// Sets the callback that stores the changes of ALTER SYSTEM. Calls to it are serialized.
    pub fn set_alter_system_callback(
        &self,
        keep: impl Fn(&AlterSystemChange<'_>) -> Result<(), String> + Send + Sync + 'static,
    ) {
        *self.persist_settings_fn.lock() = Some(Box::new(keep));
    }

    pub(crate) fn alter_system(&self, change: &AlterSystemChange<'_>) -> PgResult<()> {
        match &*self.persist_settings_fn.lock() {
            Some(keep) => keep(change).map_err(|message| PgError::new(code::CONFIG_FILE_ERROR, message)),
            None => Err(PgError::unsupported("ALTER SYSTEM without a data directory")),
        }
    }

    /// Returns the number of configuration reloads so far.
    pub(crate) fn reload_count(&self) -> u32 {
        self.reload_count.load(Ordering::Acquire)
    }

    /// Returns `authentication_timeout`, in seconds.
    pub fn authentication_timeout_s(&self) -> u64 {
        self.settings.read().int(Parameter::AuthenticationTimeout) as u64
    }

    /// Waits until the volume is durable up to `lsn`.
    ///
    /// # Errors
    /// Fails if this writer is fenced or has failed. The outcome that was to be reported to the client is then in
    /// doubt.
    pub async fn wait_durable(&self, lsn: Lsn, session: &SessionHandle) -> PgResult<()> {
        if self.can_acknowledge_up_to(lsn) {
            return Ok(());
        }
        let _shown = session.wait_state().publish(crate::WaitEvent::QuorumCommit);
        let began = Instant::now();
        // With a single client, this thread does the storage client's work here, which must not be charged to the
        // session.
        let mut durable = memory::without_memory_accounting(|| self.durability.wait(lsn));
        let result =
            poll_fn(|context| memory::without_memory_accounting(|| durable.as_mut().poll(context))).await;
        memory::without_memory_accounting(|| drop(durable));
        let waited = began.elapsed();
        self.shared.metrics.record_commit_wait(waited);
        if self.call_statistics.is_enabled() {
            session.call_stats_mutex().lock().count_commit_wait(waited);
        }
        result
    }

    /// Starts sending the log up to `lsn` immediately. See [`Durability::request_flush`].
    pub fn request_flush(&self, lsn: Lsn) {
        memory::without_memory_accounting(|| self.durability.request_flush(lsn));
    }

    /// Whether [`Instance::wait_durable`] would return immediately.
    #[inline]
    pub fn can_acknowledge_up_to(&self, lsn: Lsn) -> bool {
        self.durability.vdl() >= lsn && self.durability.may_send_responses()
    }

    /// Returns the number of sessions that are waiting for a lock whose wait queue keeps moving, so that their waits
    /// are expected to be short.
    pub fn short_lock_wait_count(&self) -> usize {
        self.shared.engine.txns().locks().contended_waiter_count()
    }

    /// Returns the type and name of a session's wait event, as in `pg_stat_activity`.
    pub fn wait_event(&self, process_id: i32) -> Option<(&'static str, &'static str)> {
        self.activities().into_iter().find(|(pid, _)| *pid == process_id)?.1.wait_event
    }

    /// Returns the LSN up to which the log is durable.
    pub fn durable_lsn(&self) -> Lsn {
        self.durability.vdl()
    }

    /// When the server started, microseconds since 2000-01-01 UTC.
    pub(crate) fn started_us(&self) -> i64 {
        self.started_us
    }

    /// When the configuration was last loaded, in microseconds since 2000-01-01 UTC.
    pub fn config_load_time_us(&self) -> i64 {
        self.config_reloaded_at_us.load(Ordering::Relaxed).max(self.started_us)
    }

    /// Cancels a session's running statement, if `secret` matches the session's cancel key.
    pub fn cancel(&self, process_id: i32, secret: CancelSecret) {
        if !self.interrupt(process_id, Interrupt::Cancel, Some(secret))
            && let Some(cluster) = self.cluster()
        {
            // Behind the reader endpoint, the cancel request and its session may have been routed to different
            // instances.
            cluster.forward_cancel(process_id, secret);
        }
    }

    /// Raises an interrupt in a session. Returns false if there is no such session, or if `secret` is given and does
    /// not match.
    pub(crate) fn interrupt(
        &self,
        process_id: i32,
        interrupt: Interrupt,
        secret: Option<CancelSecret>,
    ) -> bool {
        let sessions = self.sessions.lock();
        let Some(session) = sessions.get(&process_id) else { return false };
        if secret.is_some_and(|secret| !secret.matches(session.secret)) {
            return false;
        }
        interrupt_and_wake(session, interrupt);
        true
    }

    /// Wakes a session that is waiting for its client, so that it checks for pending work.
    pub(crate) fn wake(&self, process_id: i32) {
        if let Some(session) = self.sessions.lock().get(&process_id)
            && let Some(wake) = session.waker.lock().as_ref()
        {
            wake();
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Terminates all sessions and rejects new ones.
    pub fn shut_down(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.autovacuum.stop();
        self.subscriptions.stop();
        for session in self.sessions.lock().values() {
            interrupt_and_wake(session, Interrupt::Terminate);
        }
        self.save_counters_at_shutdown();
    }

    /// Waits up to `timeout` until no session other than `own` is connected to a database, terminating background
    /// workers in it. Returns how many sessions remain. The caller holds the database's lock, so no new session can
    /// connect.
    ///
    /// # Errors
    /// Fails if `check_for_interrupts` fails.
    pub(crate) fn wait_for_other_sessions(
        &self,
        database: Oid,
        own: i32,
        timeout: Duration,
        check_for_interrupts: &mut dyn FnMut() -> PgResult<()>,
    ) -> PgResult<usize> {
        /// How often the wait for other sessions to exit checks for interrupts.
        const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
        let deadline = Instant::now() + timeout;
        loop {
            check_for_interrupts()?;
            let mut sessions = self.sessions.lock();
            let mut others = 0;
            for (_, session) in sessions.iter().filter(|(pid, _)| **pid != own) {
                let (there, automatic) = {
                    let activity = session.activity.lock();
                    (activity.database == database, activity.is_background)
                };
                others += usize::from(there);
                if there && automatic {
                    interrupt_and_wake(session, Interrupt::Terminate);
                }
            }
            let now = Instant::now();
            if others == 0 || now >= deadline {
                return Ok(others);
            }
            self.session_ended.wait_for(&mut sessions, INTERRUPT_CHECK_INTERVAL.min(deadline - now));
        }
    }

    /// Returns the number of client sessions in a database, and the number that belong to a role.
    pub(crate) fn count_sessions(&self, database: Oid, user: Oid) -> (usize, usize) {
        let sessions = self.sessions.lock();
        let mut counts = (0, 0);
        for session in sessions.values() {
            let activity = session.activity.lock();
            if !activity.is_background {
                counts.0 += usize::from(activity.database == database);
                counts.1 += usize::from(activity.user == user);
            }
        }
        counts
    }

    /// Returns the process ID, user and memory usage of each session.
    pub(crate) fn memory_usage(&self) -> Vec<(i32, Oid, memory::AccountUsage)> {
        let sessions = self.sessions.lock();
        let usage = |(pid, session): (&i32, &RegisteredSession)| {
            (*pid, session.activity.lock().user, session.handle.memory().usage())
        };
        sessions.iter().map(usage).collect()
    }

    /// Returns the number of sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// Returns how many more clients may connect after this session, or `None` if it takes no connection slot.
    pub(crate) fn free_connection_count(&self, process_id: i32) -> Option<i64> {
        let sessions = self.sessions.lock();
        sessions.get(&process_id).filter(|session| session.takes_slot)?;
        let clients = sessions.values().filter(|session| session.takes_slot).count();
        Some(self.settings.read().int(Parameter::MaxConnections) - clients as i64)
    }

    /// Returns the next process ID in sequence. It may still be in use by a session.
    pub(crate) fn allocate_process_id(&self) -> i32 {
        (self.next_process_id.fetch_add(1, Ordering::Relaxed) % SESSION_PROCESS_ID_LIMIT).max(1).cast_signed()
    }

    /// Adds a session to the registry, enforcing the connection limits. Workers have separate limits.
    pub(crate) fn register(
        self: &Arc<Self>,
        is_worker: bool,
        slot: ConnectionSlot,
        logged_id: Option<i32>,
        cancel_key: Option<(i32, CancelSecret)>,
        backend: impl FnOnce(i32) -> Arc<Interrupts>,
    ) -> PgResult<SessionRegistration> {
        let fatal = |code, message: &str| Err(PgError::report(Severity::Fatal, code, message));
        if self.is_stopping.load(Ordering::SeqCst) {
            return fatal(code::CANNOT_CONNECT_NOW, "the database system is shutting down");
        }
        let mut sessions = self.sessions.lock();
        let limit = self.settings.read().int(Parameter::MaxConnections) as usize;
        let clients = || sessions.values().filter(|session| session.takes_slot).count();
        if !is_worker && slot == ConnectionSlot::Ordinary && sessions.len() >= limit && clients() >= limit {
            return fatal(code::TOO_MANY_CONNECTIONS, "sorry, too many clients already");
        }
        let mut process_id = logged_id.unwrap_or_else(|| self.allocate_process_id());
        while sessions.contains_key(&process_id) {
            process_id = self.allocate_process_id();
        }
        let cancel_key = cancel_key.filter(|(known, _)| !sessions.contains_key(known));
        let (process_id, secret) = cancel_key.unwrap_or((process_id, CancelSecret::random_short()?));
        let waker = Arc::default();
        let activity = SharedActivity::default();
        let handle = SessionHandle::new(backend(process_id), Arc::clone(&waker));
        let registered = RegisteredSession {
            is_worker,
            takes_slot: !is_worker && slot != ConnectionSlot::Console,
            secret,
            handle: handle.clone(),
            waker: Arc::clone(&waker),
            activity: activity.clone(),
        };
        sessions.insert(process_id, registered);
        self.session_started.notify_all();
        Ok(SessionRegistration { instance: self.clone(), process_id, secret, handle, activity, waker })
    }
}

/// Returns where the process IDs start. A branch's sessions keep the IDs that its parent gave them, so its own start
/// elsewhere.
fn first_process_id() -> u32 {
    let [a, b, c, d, ..] = random_key();
    BranchMode::current().map_or(1, |_| u32::from_le_bytes([a, b, c, d]) % SESSION_PROCESS_ID_LIMIT)
}

fn random_key() -> [u8; 32] {
    let mut key = [0; 32];
    getrandom::fill(&mut key).expect("the operating system provides randomness");
    key
}

fn interrupt_and_wake(session: &RegisteredSession, interrupt: Interrupt) {
    session.handle.raise(interrupt);
    if let Some(wake) = session.waker.lock().as_ref() {
        wake();
    }
}
