//! Autovacuum. A launcher queues the tables whose changes exceed PostgreSQL's thresholds, and each worker processes one
//! table at a time. The launcher also persists the table counters that it uses. A round only examines tables whose
//! counters have changed since the previous round, unless the thresholds have changed.

mod thresholds;

use crate::instance::Instance;
use crate::login::{read_database_catalogs, read_shared_catalogs};
use crate::session::{Session, SessionStart};
use parking_lot::{Condvar, Mutex};
use redoubt_access::SavedCounters;
use redoubt_buffer::RelNode;
use redoubt_catalog::rows::{PgClass, PgDatabase, PgDepend};
use redoubt_catalog::{CatalogView, RelKind, RelPersistence, Relation, index_oids};
use redoubt_commands::vacuum::AutovacuumWork;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::session_info::SharedState;
use redoubt_statement::settings::Parameter;
use redoubt_statement::statistics::counters::TableKey;
use redoubt_version::is_built_in;
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use thresholds::{SCALE_FACTOR_SETTINGS, THRESHOLD_SETTINGS, due_work};

/// The user that autovacuum runs as.
pub(crate) const AUTOVACUUM_USER: &str = "postgres";
/// The stack size of autovacuum threads, the same as that of sessions.
const STACK_BYTES: usize = 16 << 20;
/// The launcher examines all tables, including unchanged ones, once in this many rounds. Such a round also removes the
/// counters of dropped tables.
const ROUNDS_PER_FULL_SCAN: u64 = 60;
/// The number of tables examined under one snapshot.
const TABLES_PER_TRANSACTION: usize = 256;
/// How long shutdown waits for the tables' modification counters to be written to storage.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// State shared by the launcher and the workers.
#[derive(Default)]
pub(crate) struct Autovacuum {
    is_stopping: Mutex<bool>,
    state_changed: Condvar,
    round_count: AtomicU64,
    /// Whether [`find_uncounted_toast`] has run.
    has_found_uncounted_toast: AtomicBool,
    /// The autovacuum threshold settings that the launcher's last round used. `None` makes the next round examine all
    /// tables.
    last_round_thresholds:
        Mutex<Option<([i64; THRESHOLD_SETTINGS.len()], [u64; SCALE_FACTOR_SETTINGS.len()])>>,
    queue: Mutex<AutovacuumQueue>,
    /// The persisted table counters. Only set on the writer.
    saved_counters: Mutex<Option<SavedCounters>>,
}

#[derive(Default)]
struct AutovacuumQueue {
    waiting_tables: VecDeque<TableKey>,
    /// Tables that are queued or being processed by a worker.
    queued_or_running: FxHashSet<TableKey>,
    worker_count: usize,
}

impl Autovacuum {
    /// Saves the tables' modification counters. Returns the tables that have changed since the last call, and whether
    /// the save succeeded.
    fn save_counters(&self, shared: &SharedState) -> (Vec<TableKey>, PgResult<()>) {
        let mut saved = self.saved_counters.lock();
        let touched = shared.table_counters.take_changed_tables(saved.as_mut());
        let save =
            |saved: &mut SavedCounters| shared.engine.pool().wait_durable(saved.save(shared.engine.space())?);
        (touched, saved.as_mut().map_or(Ok(()), save))
    }

    /// Returns the next table for an autovacuum worker to process. If there is none, the worker is no longer counted as
    /// running.
    fn next_table(&self) -> Option<TableKey> {
        let mut queue = self.queue.lock();
        let next = queue.waiting_tables.pop_front().filter(|_| !*self.is_stopping.lock());
        queue.worker_count -= usize::from(next.is_none());
        next
    }

    /// Makes the next round examine all tables.
    pub(crate) fn examine_all_tables_next_round(&self) {
        *self.last_round_thresholds.lock() = None;
    }

    /// Wakes the sleeping background threads and makes them exit.
    pub(crate) fn stop(&self) {
        *self.is_stopping.lock() = true;
        self.state_changed.notify_all();
    }

    /// Waits for the next round. Returns false if the server is stopping.
    fn wait_for_next_round(&self, naptime: Duration) -> bool {
        let mut stopping = self.is_stopping.lock();
        if !*stopping {
            self.state_changed.wait_for(&mut stopping, naptime);
        }
        !*stopping
    }
}

impl Instance {
    /// Loads the counters saved by the previous writer and starts the launcher, which is idle while `autovacuum` is
    /// off.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start_autovacuum(self: &Arc<Self>) -> std::io::Result<()> {
        match SavedCounters::load(self.shared.engine.space()) {
            Ok(saved) => {
                saved.records().for_each(|record| self.shared.table_counters.restore(record));
                *self.autovacuum.saved_counters.lock() = Some(saved);
            }
            Err(error) => tracing::warn!(error = error.message(), "the tables' counters could not be read"),
        }
        self.spawn_naptime_loop("autovacuum", |instance| {
            if instance.settings().bool(Parameter::Autovacuum)
                && !BranchMode::is_moment()
                && let Err(error) = run_launcher_round(instance)
            {
                redoubt_error::corruption::report_if_corruption(&error, None);
                tracing::warn!(error = error.message(), "autovacuum aborted a round");
            }
        })
    }

    /// Saves the table counters and sequence state at shutdown. This runs on a separate thread, because shutdown must
    /// not hang on storage that is full or unavailable.
    pub(crate) fn save_counters_at_shutdown(&self) {
        let (autovacuum, shared) = (self.autovacuum.clone(), self.shared.clone());
        let (done, saved) = std::sync::mpsc::channel();
        let logged_ahead = self.prelogged_sequences.clone();
        let save = move || {
            let _leaves_gaps = logged_ahead.close(shared.engine.space());
            done.send(autovacuum.save_counters(&shared).1.is_ok())
        };
        let is_started = std::thread::Builder::new().name("autovacuum".into()).spawn(save).is_ok();
        if !is_started || saved.recv_timeout(SAVE_TIMEOUT) != Ok(true) {
            tracing::info!("the tables' latest counters were not saved");
        }
    }

    /// Starts a thread that calls `work` every `autovacuum_naptime` until the server stops.
    pub(crate) fn spawn_naptime_loop(
        self: &Arc<Self>,
        name: &str,
        work: fn(&Arc<Self>),
    ) -> std::io::Result<()> {
        let signal = self.autovacuum.clone();
        let instance = Arc::downgrade(self);
        let body = move || {
            let naptime = |instance: Arc<Instance>| {
                Duration::from_secs(instance.settings().int(Parameter::AutovacuumNaptime) as u64)
            };
            while Weak::upgrade(&instance)
                .map(naptime)
                .is_some_and(|naptime| signal.wait_for_next_round(naptime))
            {
                let Some(instance) = Weak::upgrade(&instance) else { break };
                work(&instance);
            }
        };
        std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(body)?;
        Ok(())
    }
}

/// Runs one launcher round: saves the counters, and queues the tables that need vacuuming or analyzing.
fn run_launcher_round(instance: &Arc<Instance>) -> PgResult<()> {
    let (autovacuum, shared) = (&instance.autovacuum, &instance.shared);
    let settings = {
        let settings = instance.settings();
        (
            THRESHOLD_SETTINGS.map(|name| settings.int(name)),
            SCALE_FACTOR_SETTINGS.map(|name| settings.real(name).to_bits()),
        )
    };
    let has_other_settings = autovacuum.last_round_thresholds.lock().replace(settings) != Some(settings);
    let sweeps = autovacuum.round_count.fetch_add(1, Ordering::Relaxed).is_multiple_of(ROUNDS_PER_FULL_SCAN);
    if !autovacuum.has_found_uncounted_toast.load(Ordering::Relaxed) {
        match find_uncounted_toast(instance) {
            Ok(()) => autovacuum.has_found_uncounted_toast.store(true, Ordering::Relaxed),
            Err(error) => {
                tracing::warn!(error = error.message(), "autovacuum could not list the TOAST tables")
            }
        }
    }
    let (touched, saved) = autovacuum.save_counters(shared);
    let tables = if sweeps || has_other_settings { shared.table_counters.tables() } else { touched };
    for tables in tables.chunk_by(|a, b| a.0 == b.0) {
        if let Err(error) = check_database_tables(instance, tables) {
            tracing::warn!(database = tables[0].0, error = error.message(), "autovacuum skipped a database");
            tables.iter().for_each(|key| shared.table_counters.mark_changed(*key));
        }
    }
    saved
}

/// Counts as dead the rows of TOAST tables that are larger than their counters explain, so that they are vacuumed.
/// Release 0.6.0 did not count these rows.
fn find_uncounted_toast(instance: &Instance) -> PgResult<()> {
    let SharedState { engine, table_counters, .. } = &*instance.shared;
    let sizes = engine.unvacuumed_toast_sizes()?;
    if sizes.is_empty() {
        return Ok(());
    }
    for database in read_shared_catalogs(instance, |catalog| catalog.scan::<PgDatabase>())? {
        let classes = read_database_catalogs(instance, database.oid, |catalog| catalog.scan::<PgClass>())?;
        for class in classes.iter().filter(|class| class.reltoastrelid != 0 && !is_built_in(class.oid)) {
            let toast = (database.oid, class.reltoastrelid);
            if let Some(&(blocks, rows)) = sizes.get(&RelNode(class.relfilenode))
                && table_counters.get(toast).total_changes.inserted < blocks
            {
                table_counters.assume_dead_rows(toast, rows);
            }
        }
    }
    Ok(())
}

/// Starts an autovacuum session for the tables of a database. Any database serves for the shared catalogs; a template
/// comes last, since a session keeps it from being copied.
fn start_session(instance: &Arc<Instance>, mut database: Oid) -> PgResult<Option<Session>> {
    if database == 0 {
        let all = read_shared_catalogs(instance, |catalog| catalog.scan::<PgDatabase>())?;
        let chosen = all.iter().min_by_key(|row| (!row.datallowconn, row.datistemplate, row.oid));
        database = chosen.map_or(0, |row| row.oid);
    }
    Session::start_worker_session(instance, AUTOVACUUM_USER, database)
}

fn check_database_tables(instance: &Arc<Instance>, tables: &[TableKey]) -> PgResult<()> {
    let SharedState { engine, table_counters, .. } = &*instance.shared;
    // Snapshots must see the catalog changes of the commits that updated the counters.
    engine.pool().wait_durable(engine.txns().last_catalog_commit_lsn())?;
    let Some(mut session) = start_session(instance, tables[0].0)? else {
        // The database and its tables have been dropped. Shared catalogs belong to no database, so their counters are
        // kept.
        tables.iter().filter(|key| key.0 != 0).for_each(|key| table_counters.remove(*key));
        return Ok(());
    };
    tables
        .chunks(TABLES_PER_TRANSACTION)
        .try_for_each(|tables| enqueue_due_tables(instance, &mut session, tables))
}

/// Queues those of `tables` that need vacuuming or analyzing. Reads only their `pg_class` rows, so that examining all
/// tables does not fill the caches with unused table definitions.
fn enqueue_due_tables(instance: &Arc<Instance>, session: &mut Session, tables: &[TableKey]) -> PgResult<()> {
    let counters = &instance.shared.table_counters;
    session.tx().ensure_transaction()?;
    let scope = StatementScope::current(session.tx())?;
    for key in tables {
        let class = find_owner_class(scope.catalog(), key.1)?;
        match class.filter(|class| class.relpersistence != RelPersistence::Temporary) {
            None => counters.remove(*key),
            Some(class) => {
                let toast = find_class(scope.catalog(), class.reltoastrelid)?;
                if due_work(instance, key.0, &class, toast.as_ref()) != AutovacuumWork::default() {
                    enqueue(instance, (key.0, class.oid));
                }
            }
        }
    }
    drop(scope);
    session.commit().map(drop)
}

fn find_class(catalog: CatalogView<'_>, oid: Oid) -> PgResult<Option<PgClass>> {
    if oid == 0 {
        return Ok(None);
    }
    Ok(catalog.probe(index_oids::CLASS_OID, &[Datum::Oid(oid)])?.pop())
}

/// Returns the `pg_class` row of a table, or of the owner of a TOAST table. One worker processes both, because they
/// share a lock.
fn find_owner_class(catalog: CatalogView<'_>, oid: Oid) -> PgResult<Option<PgClass>> {
    let class = find_class(catalog, oid)?;
    if class.as_ref().is_none_or(|class| class.relkind != RelKind::ToastTable || is_built_in(oid)) {
        return Ok(class);
    }
    let key = [redoubt_catalog::ddl::class::RELATION, oid].map(Datum::Oid);
    let dependencies = catalog.probe::<PgDepend>(index_oids::DEPEND_DEPENDER, &key)?;
    find_class(catalog, dependencies.iter().find(|row| row.deptype == 'i').map_or(0, |row| row.refobjid))
}

/// Looks up a table and its TOAST table. Returns `None` for a temporary table, which only its own session can maintain.
fn find_table(session: &mut Session, table: Oid) -> PgResult<Option<(Arc<Relation>, Option<PgClass>)>> {
    session.tx().ensure_transaction()?;
    let scope = StatementScope::current(session.tx())?;
    let relation = scope.catalog().relation_by_oid(table)?;
    let toast = find_class(scope.catalog(), relation.as_ref().map_or(0, |table| table.class.reltoastrelid))?;
    drop(scope);
    session.commit()?;
    Ok(relation.filter(|table| table.persistence != RelPersistence::Temporary).map(|table| (table, toast)))
}

fn enqueue(instance: &Arc<Instance>, table: TableKey) {
    let limits = [Parameter::AutovacuumMaxWorkers, Parameter::AutovacuumWorkerSlots]
        .into_iter()
        .filter(|limit| limit.exists());
    let most = limits.map(|limit| instance.settings().int(limit) as usize).fold(usize::MAX, usize::min);
    let mut queue = instance.autovacuum.queue.lock();
    if queue.queued_or_running.insert(table) {
        queue.waiting_tables.push_back(table);
    }
    if queue.worker_count < most.min(queue.queued_or_running.len()) {
        let (own, thread) = (instance.clone(), std::thread::Builder::new().name("autovacuum".into()));
        match thread.stack_size(STACK_BYTES).spawn(move || run_worker(&own)) {
            Ok(_) => queue.worker_count += 1,
            Err(error) => {
                tracing::warn!(%error, "an autovacuum worker could not be started");
                instance.shared.table_counters.mark_changed(table);
            }
        }
    }
}

fn run_worker(instance: &Arc<Instance>) {
    while let Some(table) = instance.autovacuum.next_table() {
        // A panic has already been logged, and must not permanently use up a worker slot.
        if let Ok(Err(error)) = catch_unwind(AssertUnwindSafe(|| process_table(instance, table))) {
            redoubt_error::corruption::report_if_corruption(&error, None);
            tracing::warn!(error = error.message(), "autovacuum skipped a table");
        }
        instance.autovacuum.queue.lock().queued_or_running.remove(&table);
        // The work may have been skipped or canceled.
        instance.shared.table_counters.mark_changed(table);
    }
}

/// Vacuums and analyzes a table, if it still needs it.
fn process_table(instance: &Arc<Instance>, table: TableKey) -> PgResult<()> {
    let Some(mut session) = start_session(instance, table.0)? else {
        return Ok(());
    };
    let Some((relation, toast)) = find_table(&mut session, table.1)? else { return Ok(()) };
    let work = due_work(instance, table.0, &relation.class, toast.as_ref());
    session.reset_for_next_request();
    session.report_running(&format!(
        "autovacuum: {} {}",
        if work.vacuum || work.vacuum_toast { "VACUUM" } else { "ANALYZE" },
        relation.name
    ));
    let began = Instant::now();
    let done = session.handle().run_in_session(|| {
        redoubt_commands::vacuum::autovacuum_table(&mut session.transaction_steps(), &relation, work)
    });
    let summaries = match done {
        Ok(summaries) => summaries,
        Err(error) => {
            session.abort();
            redoubt_error::corruption::report_if_corruption(&error, Some(&*session.info.database_name));
            tracing::warn!(table = &*relation.name, error = error.message(), "automatic vacuum failed");
            return Ok(());
        }
    };
    let parameter = Parameter::LogAutovacuumMinDuration;
    let name = parameter.definition().name;
    let of_toast =
        toast.as_ref().filter(|_| !work.vacuum && !work.analyze).and_then(|toast| toast.option(name));
    let own = of_toast.or(relation.option(name)).and_then(|text| text.parse::<f64>().ok());
    let least_ms = own.filter(|ms| *ms >= 0.0).unwrap_or_else(|| instance.settings().int(parameter) as f64);
    let elapsed = began.elapsed();
    if least_ms >= 0.0 && elapsed.as_millis() as f64 >= least_ms {
        session.tx().ensure_transaction()?;
        let name = StatementScope::current(session.tx())?
            .catalog()
            .quote_in_schema(Some(relation.namespace), &relation.name)?;
        let vacuumed = summaries.iter().map(|summary| format!("vacuum of table {summary}"));
        let analyzed =
            work.analyze.then(|| format!("analyze of table \"{}.{name}\"", session.info.database_name));
        for done in vacuumed.chain(analyzed) {
            let message = format!("automatic {done}\nelapsed: {:.2} s", elapsed.as_secs_f64());
            session.tx().notice(PgError::report(Severity::Log, code::SUCCESSFUL_COMPLETION, message));
        }
        session.commit()?;
    }
    Ok(())
}

impl Session {
    /// Starts a background worker's session in a database. Returns `None` if the database no longer exists.
    pub(crate) fn start_worker_session(
        instance: &Arc<Instance>,
        user: &str,
        database: Oid,
    ) -> PgResult<Option<Session>> {
        let Some(name) = crate::login::database_name(instance, database)? else { return Ok(None) };
        let parameters = vec![("user".into(), user.into()), ("database".into(), name.to_string())];
        let start = SessionStart {
            parameters,
            ignores_role_setting: true,
            is_background: true,
            ..SessionStart::default()
        };
        let session = Session::start_client_or_worker(instance, start, true, None)?;
        session.state.transaction_stats.borrow_mut().is_autovacuum = true;
        Ok(Some(session))
    }
}
