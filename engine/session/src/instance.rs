//! What the sessions of one server share.

mod major_upgrade;
mod migration;

use crate::CancelSecret;
use crate::activity::SharedActivity;
use crate::archive::Archiving;
use crate::autovacuum::Autovacuum;
use crate::configuration_files::ConfigurationFiles;
use crate::lifeline::Lifeline;
use crate::notify::Notifications;
use crate::set::SystemChange;
use crate::timekeeper::Timekeeper;
use parking_lot::{Condvar, Mutex, RwLock};
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Oid, memory};
use redoubt_page::Lsn;
use redoubt_statement::facts::Shared;
use redoubt_statement::settings::{Parameter, Settings};
use redoubt_txn::{Interrupt, Interrupts};
use rustc_hash::FxHashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

mod member;
pub(crate) mod statistics;

/// Process ids stay below this. Linux's have at most seven digits, and monitors such as pganalyze's collector rely on that.
const PROCESS_IDS: u32 = 10_000_000;

/// The durable end of the log, waited for without blocking a thread.
pub trait Durability: Send + Sync {
    /// The durable end now.
    fn vdl(&self) -> Lsn;
    /// Whether answers may leave now; if not, `wait` completes when they may.
    fn may_answer(&self) -> bool {
        true
    }
    /// Has the log sent up to `lsn` now, where `wait` would let a group of commits gather.
    fn hasten(&self, _lsn: Lsn) {}
    /// Completes when the durable end has reached `lsn`, or fails when this writer is over.
    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>>;
}

/// One server: engine, catalogs, settings, sessions.
pub struct Instance {
    /// The counters of `pg_stat_statements`, if it is loaded.
    pub(crate) statement_statistics: Option<redoubt_extensions::StatementStatistics>,
    pub(crate) shared: Arc<Shared>,
    durability: Box<dyn Durability>,
    cluster: std::sync::OnceLock<Arc<dyn crate::cluster::Cluster>>,
    settings: RwLock<Arc<Settings>>,
    sessions: Mutex<FxHashMap<i32, Registered>>,
    /// Some session has left the register.
    session_left: Condvar,
    on_session_left: OnceLock<Box<dyn Fn() + Send + Sync>>,
    next_process_id: AtomicU32,
    stopping: AtomicBool,
    started_us: i64,
    pub(crate) autovacuum: Arc<Autovacuum>,
    pub(crate) subscriptions: Arc<crate::subscriber::Subscriptions>,
    pub(crate) cron: crate::cron::Scheduler,
    pub(crate) advisory_freeze: crate::advisory::Freeze,
    pub(crate) notifications: Notifications,
    pub(crate) asynchronous_commits: crate::commit::AsynchronousCommits,
    pub(crate) logged_ahead: Arc<crate::logged_ahead::LoggedAhead>,
    pub(crate) timekeeper: Timekeeper,
    pub(crate) origins: Arc<crate::replication_origins::Holders>,
    pub(crate) history: Mutex<crate::history::History>,
    pub(crate) calls: crate::history::calls::Calls,
    totals: Mutex<statistics::Totals>,
    /// Makes up the salts of users that there are not.
    pub(crate) mock_key: [u8; 32],
    /// How often the configuration has been read again: sessions that have seen fewer adopt it.
    reloads: AtomicU32,
    reload: Mutex<Option<Reload>>,
    read_files: Mutex<Option<ReadFiles>>,
    pub(crate) archiving: OnceLock<Box<dyn Archiving>>,
    keep_settings: Mutex<Option<KeepSettings>>,
    /// Parameters that the files have other values for than the running server.
    pending_restart: Mutex<Vec<&'static str>>,
}

/// Makes a change of ALTER SYSTEM's durable.
type KeepSettings = Box<dyn Fn(&SystemChange<'_>) -> Result<(), String> + Send + Sync>;

/// Reads the files of the configuration as they are now.
type ReadFiles = Box<dyn Fn() -> ConfigurationFiles + Send + Sync>;

/// Reads the configuration again and puts it into effect; the server's log says how it went.
type Reload = Box<dyn Fn(&Instance) + Send + Sync>;

/// What to call when a session is interrupted while it waits for its client, once there is something.
pub(crate) type SharedWaker = Arc<Mutex<Option<Box<dyn Fn() + Send + Sync>>>>;

/// A session as others see it.
struct Registered {
    is_worker: bool,
    secret: CancelSecret,
    lifeline: Lifeline,
    waker: SharedWaker,
    activity: SharedActivity,
}

/// A session's entry in the register of sessions, which goes when this is dropped.
pub(crate) struct Registration {
    instance: Arc<Instance>,
    pub process_id: i32,
    pub secret: CancelSecret,
    pub lifeline: Lifeline,
    pub activity: SharedActivity,
    waker: SharedWaker,
}

impl Registration {
    pub(crate) fn replace_secret(&mut self, secret: CancelSecret) {
        self.secret = secret;
        if let Some(session) = self.instance.sessions.lock().get_mut(&self.process_id) {
            session.secret = secret;
        }
    }

    /// What to call when the session is interrupted while it waits for its client.
    pub(crate) fn set_waker(&self, wake: impl Fn() + Send + Sync + 'static) {
        *self.waker.lock() = Some(Box::new(wake));
    }

    /// What interrupts the session from another thread, also while it waits for its client.
    pub(crate) fn interrupter(&self, interrupt: Interrupt) -> impl FnOnce() + Send + use<> {
        let (lifeline, waker) = (self.lifeline.clone(), self.waker.clone());
        move || {
            lifeline.raise(interrupt);
            waker.lock().iter().for_each(|wake| wake());
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.instance.notifications.forget(self.process_id);
        self.instance.totals.lock().collect(&self.activity, &self.lifeline);
        self.instance.sessions.lock().remove(&self.process_id);
        self.instance.session_left.notify_all();
        self.instance.on_session_left.get().into_iter().for_each(|tell| tell());
    }
}

impl Instance {
    /// A server over an open engine. `settings` are what new sessions start with.
    pub fn new(
        engine: Arc<Engine>,
        catalog: Arc<Catalog>,
        settings: Settings,
        durability: Box<dyn Durability>,
    ) -> Arc<Instance> {
        for assignment in settings.ignored() {
            tracing::warn!("{assignment} is ignored: it belongs to another PostgreSQL version");
        }
        redoubt_statement::work::clean(&settings);
        redoubt_statement::executor::cache_columns_in_file(&settings);
        redoubt_functions::text_search::set_directory(settings.text(Parameter::TsearchData));
        memory::set_limit(settings.int(Parameter::MemoryLimit) as usize * 1024);
        engine.txns().limit_change_log(crate::replication::retention_bytes(&settings));
        Arc::new(Instance {
            statement_statistics: crate::statement_statistics::if_loaded(&settings),
            shared: Shared::new(engine, catalog),
            durability,
            cluster: std::sync::OnceLock::new(),
            settings: RwLock::new(Arc::new(settings)),
            sessions: Mutex::default(),
            session_left: Condvar::new(),
            on_session_left: OnceLock::new(),
            next_process_id: AtomicU32::new(1),
            stopping: AtomicBool::new(false),
            started_us: redoubt_functions::timestamp::now_us(),
            autovacuum: Arc::default(),
            subscriptions: Arc::default(),
            cron: Default::default(),
            advisory_freeze: Default::default(),
            notifications: Notifications::default(),
            asynchronous_commits: Default::default(),
            logged_ahead: Arc::default(),
            timekeeper: Timekeeper::default(),
            origins: Arc::default(),
            history: Mutex::default(),
            calls: Default::default(),
            totals: Mutex::default(),
            mock_key: random_key(),
            reloads: AtomicU32::new(0),
            reload: Mutex::new(None),
            read_files: Mutex::new(None),
            archiving: OnceLock::new(),
            keep_settings: Mutex::new(None),
            pending_restart: Mutex::default(),
        })
    }

    /// The settings that new sessions start with.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.read().clone()
    }

    /// What `pg_reload_conf` does.
    pub fn on_reload(&self, reload: impl Fn(&Instance) + Send + Sync + 'static) {
        *self.reload.lock() = Some(Box::new(reload));
    }

    /// Reads the configuration again, if there is one to read.
    pub fn reload(&self) {
        if let Some(reload) = &*self.reload.lock() {
            reload(self);
        }
    }

    /// How the files of the configuration are read for those who ask what is in them.
    pub fn on_files_asked(&self, read: impl Fn() -> ConfigurationFiles + Send + Sync + 'static) {
        *self.read_files.lock() = Some(Box::new(read));
    }

    /// What the files of the configuration say now; a server without any has nothing in them.
    pub(crate) fn configuration_files(&self) -> ConfigurationFiles {
        self.read_files.lock().as_ref().map_or_else(ConfigurationFiles::default, |read| read())
    }

    /// Puts settings read again into effect: for new sessions, and for the others before their next statement.
    /// Gives the names of those that keep their values until the server starts again.
    pub fn adopt_settings(&self, new: &Settings) -> Vec<&'static str> {
        let mut settings = self.settings.write();
        let mut adopted = (**settings).clone();
        let refused = adopted.adopt(new);
        self.pending_restart.lock().clone_from(&refused);
        self.shared.engine.txns().limit_change_log(crate::replication::retention_bytes(&adopted));
        *settings = Arc::new(adopted);
        crate::log::files::adopt(&settings);
        self.reloads.fetch_add(1, Ordering::Release);
        refused
    }

    /// Takes over parameters that otherwise wait for a restart, for a part of the server that starts only now. Sessions that
    /// run already go on showing the old values.
    pub fn adopt_start_settings(&self, new: &Settings, parameters: &[Parameter]) {
        let mut settings = self.settings.write();
        for parameter in parameters {
            Arc::make_mut(&mut settings).take_from(new, *parameter);
            self.pending_restart.lock().retain(|name| *name != parameter.definition().name);
        }
    }

    pub(crate) fn waits_for_restart(&self, parameter: &'static str) -> bool {
        self.pending_restart.lock().contains(&parameter)
    }

    /// Where ALTER SYSTEM's changes go; one at a time.
    pub fn on_alter_system(
        &self,
        keep: impl Fn(&SystemChange<'_>) -> Result<(), String> + Send + Sync + 'static,
    ) {
        *self.keep_settings.lock() = Some(Box::new(keep));
    }

    pub(crate) fn alter_system(&self, change: &SystemChange<'_>) -> PgResult<()> {
        match &*self.keep_settings.lock() {
            Some(keep) => keep(change).map_err(|message| PgError::new(code::CONFIG_FILE_ERROR, message)),
            None => Err(PgError::unsupported("ALTER SYSTEM without a data directory")),
        }
    }

    /// How often the configuration has been read again.
    pub(crate) fn reloads(&self) -> u32 {
        self.reloads.load(Ordering::Acquire)
    }

    /// `authentication_timeout`, in seconds.
    pub fn authentication_timeout_s(&self) -> u64 {
        self.settings.read().int(Parameter::AuthenticationTimeout) as u64
    }

    /// Waits until the volume is durable up to `lsn`.
    ///
    /// # Errors
    /// When this writer is fenced or failed; what was to be told is then in doubt.
    pub async fn wait_durable(&self, lsn: Lsn, session: &Lifeline) -> PgResult<()> {
        if self.may_answer_up_to(lsn) {
            return Ok(());
        }
        let _shown = session.wait_sign().show(crate::Wait::QuorumCommit);
        let began = Instant::now();
        // A lone client's thread does storage's work here.
        let mut durable = memory::uncharged(|| self.durability.wait(lsn));
        let result = poll_fn(|context| memory::uncharged(|| durable.as_mut().poll(context))).await;
        memory::uncharged(|| drop(durable));
        let waited = began.elapsed();
        self.shared.measures.waited(waited);
        if self.calls.is_on() {
            session.calls().lock().count_commit_wait(waited);
        }
        result
    }

    /// See [`Durability::hasten`].
    pub fn hasten(&self, lsn: Lsn) {
        memory::uncharged(|| self.durability.hasten(lsn));
    }

    /// Whether [`Instance::wait_durable`] would return at once.
    #[inline]
    pub fn may_answer_up_to(&self, lsn: Lsn) -> bool {
        self.durability.vdl() >= lsn && self.durability.may_answer()
    }

    /// How many sessions wait for locks in queues that move.
    pub fn short_lock_waits(&self) -> usize {
        self.shared.engine.txns().locks().short_waits()
    }

    /// The type and the name of what a session waits for, as in `pg_stat_activity`.
    pub fn wait_event(&self, process_id: i32) -> Option<(&'static str, &'static str)> {
        self.activities().into_iter().find(|(pid, _)| *pid == process_id)?.1.wait
    }

    /// How far the log is durable.
    pub fn durable_end(&self) -> Lsn {
        self.durability.vdl()
    }

    /// When the server started, microseconds since 2000-01-01 UTC.
    pub(crate) fn started_us(&self) -> i64 {
        self.started_us
    }

    /// Cancels the statement that a session runs, if the secret is the session's own.
    pub fn cancel(&self, process_id: i32, secret: CancelSecret) {
        if !self.interrupt(process_id, Interrupt::Cancel, Some(secret))
            && let Some(cluster) = self.cluster()
        {
            // At the reader address the request and its session may have gone to different instances.
            cluster.forward_cancel(process_id, secret);
        }
    }

    /// Raises an interrupt; says whether there is such a session (with this secret, if one is asked for).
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
        raise(session, interrupt);
        true
    }

    /// Makes a session that waits for its client look at what there is for it.
    pub(crate) fn wake(&self, process_id: i32) {
        if let Some(session) = self.sessions.lock().get(&process_id)
            && let Some(wake) = session.waker.lock().as_ref()
        {
            wake();
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Ends all sessions and admits no more.
    pub fn shut_down(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.autovacuum.stop();
        self.subscriptions.stop();
        for session in self.sessions.lock().values() {
            raise(session, Interrupt::Terminate);
        }
        self.save_at_stop();
    }

    /// Waits until no session but `own` is in a database, `patience` at most; automatic work there is told to end.
    /// Returns how many sessions have stayed. No other may come: the database's lock is held.
    ///
    /// # Errors
    /// Those of `check_for_interrupts`.
    pub(crate) fn wait_until_left(
        &self,
        database: Oid,
        own: i32,
        patience: Duration,
        check_for_interrupts: &mut dyn FnMut() -> PgResult<()>,
    ) -> PgResult<usize> {
        /// How long an interrupt may go unnoticed.
        const LOOK: Duration = Duration::from_millis(20);
        let deadline = Instant::now() + patience;
        loop {
            check_for_interrupts()?;
            let mut sessions = self.sessions.lock();
            let mut others = 0;
            for (_, session) in sessions.iter().filter(|(pid, _)| **pid != own) {
                let (there, automatic) = {
                    let activity = session.activity.lock();
                    (activity.database == database, activity.automatic)
                };
                others += usize::from(there);
                if there && automatic {
                    raise(session, Interrupt::Terminate);
                }
            }
            let now = Instant::now();
            if others == 0 || now >= deadline {
                return Ok(others);
            }
            self.session_left.wait_for(&mut sessions, LOOK.min(deadline - now));
        }
    }

    /// How many sessions of clients are in a database, and how many are a role's.
    pub(crate) fn count_sessions(&self, database: Oid, user: Oid) -> (usize, usize) {
        let sessions = self.sessions.lock();
        let mut counts = (0, 0);
        for session in sessions.values() {
            let activity = session.activity.lock();
            if !activity.automatic {
                counts.0 += usize::from(activity.database == database);
                counts.1 += usize::from(activity.user == user);
            }
        }
        counts
    }

    /// The process id, user and memory of each session.
    pub(crate) fn memory_usage(&self) -> Vec<(i32, Oid, memory::AccountUsage)> {
        let sessions = self.sessions.lock();
        let usage = |(pid, session): (&i32, &Registered)| {
            (*pid, session.activity.lock().user, session.lifeline.memory().usage())
        };
        sessions.iter().map(usage).collect()
    }

    /// How many sessions there are.
    pub fn session_count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// How many more clients may connect after this session; `None` for a worker.
    pub(crate) fn free_connections(&self, process_id: i32) -> Option<i64> {
        let sessions = self.sessions.lock();
        sessions.get(&process_id).filter(|session| !session.is_worker)?;
        let clients = sessions.values().filter(|session| !session.is_worker).count();
        Some(self.settings.read().int(Parameter::MaxConnections) - clients as i64)
    }

    /// The next process id in turn, which a session may still have.
    pub(crate) fn draw_process_id(&self) -> i32 {
        (self.next_process_id.fetch_add(1, Ordering::Relaxed) % PROCESS_IDS).max(1).cast_signed()
    }

    /// Enters a session into the register, within the limits on connections. Workers have limits of their own.
    pub(crate) fn register(
        self: &Arc<Self>,
        is_worker: bool,
        logged_id: Option<i32>,
        cancel_key: Option<(i32, CancelSecret)>,
        backend: impl FnOnce(i32) -> Arc<Interrupts>,
    ) -> PgResult<Registration> {
        let fatal = |code, message: &str| Err(PgError::report(Severity::Fatal, code, message));
        if self.stopping.load(Ordering::SeqCst) {
            return fatal(code::CANNOT_CONNECT_NOW, "the database system is shutting down");
        }
        let mut sessions = self.sessions.lock();
        let limit = self.settings.read().int(Parameter::MaxConnections) as usize;
        let clients = || sessions.values().filter(|session| !session.is_worker).count();
        let is_full = |limit: usize| !is_worker && sessions.len() >= limit && clients() >= limit;
        if is_full(limit) {
            return fatal(code::TOO_MANY_CONNECTIONS, "sorry, too many clients already");
        }
        let mut process_id = logged_id.unwrap_or_else(|| self.draw_process_id());
        while sessions.contains_key(&process_id) {
            process_id = self.draw_process_id();
        }
        let cancel_key = cancel_key.filter(|(known, _)| !sessions.contains_key(known));
        let (process_id, secret) = cancel_key.unwrap_or((process_id, CancelSecret::random_short()?));
        let waker = Arc::default();
        let activity = SharedActivity::default();
        let lifeline = Lifeline::new(backend(process_id), Arc::clone(&waker));
        let registered = Registered {
            is_worker,
            secret,
            lifeline: lifeline.clone(),
            waker: Arc::clone(&waker),
            activity: activity.clone(),
        };
        sessions.insert(process_id, registered);
        Ok(Registration { instance: self.clone(), process_id, secret, lifeline, activity, waker })
    }
}

fn random_key() -> [u8; 32] {
    let mut key = [0; 32];
    getrandom::fill(&mut key).expect("the operating system provides randomness");
    key
}

fn raise(session: &Registered, interrupt: Interrupt) {
    session.lifeline.raise(interrupt);
    if let Some(wake) = session.waker.lock().as_ref() {
        wake();
    }
}
