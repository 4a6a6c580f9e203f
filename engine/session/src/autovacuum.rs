//! Autovacuum. A launcher queues the tables whose changes exceed PostgreSQL's thresholds, and each worker processes one
//! table at a time. The launcher also persists the table counters that it uses. A round only examines tables whose
//! counters have changed since the previous round, unless the thresholds have changed.

use crate::instance::Instance;
use crate::session::{Session, SessionStart};
use parking_lot::{Condvar, Mutex};
use redoubt_access::SavedCounters;
use redoubt_catalog::rows::PgClass;
use redoubt_catalog::{Relation, index_oids};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::session_info::SharedState;
use redoubt_statement::settings::Parameter;
use redoubt_statement::statistics::counters::{TableActivity, TableKey};
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The user that autovacuum runs as.
pub(crate) const AUTOVACUUM_USER: &str = "postgres";
/// The stack size of autovacuum threads, the same as that of sessions.
const STACK_BYTES: usize = 16 << 20;
/// The launcher examines all tables, including unchanged ones, once in this many rounds. Such a round also removes the
/// counters of dropped tables.
const ROUNDS_PER_FULL_SCAN: u64 = 60;
/// The number of tables examined under one snapshot.
const TABLES_PER_TRANSACTION: usize = 256;
/// The threshold settings that [`needs_vacuum_or_analyze`] reads.
const THRESHOLD_SETTINGS: [Parameter; 4] = [
    Parameter::AutovacuumVacuumThreshold,
    Parameter::AutovacuumVacuumMaxThreshold,
    Parameter::AutovacuumVacuumInsertThreshold,
    Parameter::AutovacuumAnalyzeThreshold,
];
const SCALE_FACTOR_SETTINGS: [Parameter; 3] = [
    Parameter::AutovacuumVacuumScaleFactor,
    Parameter::AutovacuumVacuumInsertScaleFactor,
    Parameter::AutovacuumAnalyzeScaleFactor,
];
/// How long shutdown waits for the tables' modification counters to be written to storage.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// State shared by the launcher and the workers.
#[derive(Default)]
pub(crate) struct Autovacuum {
    is_stopping: Mutex<bool>,
    state_changed: Condvar,
    round_count: AtomicU64,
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

fn check_database_tables(instance: &Arc<Instance>, tables: &[TableKey]) -> PgResult<()> {
    let SharedState { engine, table_counters, .. } = &*instance.shared;
    // Snapshots must see the catalog changes of the commits that updated the counters.
    engine.pool().wait_durable(engine.txns().last_catalog_commit_lsn())?;
    let Some(mut session) = Session::start_worker_session(instance, AUTOVACUUM_USER, tables[0].0)? else {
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
        let class = scope.catalog().probe::<PgClass>(index_oids::CLASS_OID, &[Datum::Oid(key.1)])?.pop();
        match class.filter(|class| !class.relpersistence.is_temporary()) {
            None => counters.remove(*key),
            Some(class)
                if needs_vacuum_or_analyze(instance, &class, &counters.get(*key)) == (false, false) => {}
            Some(_) => enqueue(instance, *key),
        }
    }
    drop(scope);
    session.commit().map(drop)
}

/// Looks up a table. Returns `None` for a temporary table, which only its own session can maintain.
fn find_table(session: &mut Session, table: Oid) -> PgResult<Option<Arc<Relation>>> {
    session.tx().ensure_transaction()?;
    let relation = StatementScope::current(session.tx())?.catalog().relation_by_oid(table)?;
    session.commit()?;
    Ok(relation.filter(|relation| !relation.persistence.is_temporary()))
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
    let Some(mut session) = Session::start_worker_session(instance, AUTOVACUUM_USER, table.0)? else {
        return Ok(());
    };
    let Some(relation) = find_table(&mut session, table.1)? else { return Ok(()) };
    let (vacuum, analyze) =
        needs_vacuum_or_analyze(instance, &relation.class, &instance.shared.table_counters.get(table));
    session.reset_for_next_request();
    session.report_running(&format!(
        "autovacuum: {} {}",
        if vacuum { "VACUUM" } else { "ANALYZE" },
        relation.name
    ));
    let began = Instant::now();
    let done = session.handle().run_in_session(|| {
        redoubt_commands::vacuum::autovacuum_table(
            &mut session.transaction_steps(),
            &relation,
            vacuum,
            analyze,
        )
    });
    let summary = match done {
        Ok(summary) => summary,
        Err(error) => {
            session.abort();
            redoubt_error::corruption::report_if_corruption(&error, Some(&*session.info.database_name));
            tracing::warn!(table = &*relation.name, error = error.message(), "automatic vacuum failed");
            return Ok(());
        }
    };
    let parameter = Parameter::LogAutovacuumMinDuration;
    let own = relation.option(parameter.definition().name).and_then(|text| text.parse::<f64>().ok());
    let least_ms = own.filter(|ms| *ms >= 0.0).unwrap_or_else(|| instance.settings().int(parameter) as f64);
    let elapsed = began.elapsed();
    if least_ms >= 0.0 && elapsed.as_millis() as f64 >= least_ms {
        session.tx().ensure_transaction()?;
        let name = StatementScope::current(session.tx())?
            .catalog()
            .quote_in_schema(Some(relation.namespace), &relation.name)?;
        let vacuumed = summary.map(|summary| format!("vacuum of table {summary}"));
        let analyzed = analyze.then(|| format!("analyze of table \"{}.{name}\"", session.info.database_name));
        for work in vacuumed.into_iter().chain(analyzed) {
            let message = format!("automatic {work}\nelapsed: {:.2} s", elapsed.as_secs_f64());
            session.tx().notice(PgError::report(Severity::Log, code::SUCCESSFUL_COMPLETION, message));
        }
        session.commit()?;
    }
    Ok(())
}

/// Returns whether a table has changed enough to need VACUUM, and to need ANALYZE (PostgreSQL's
/// `relation_needs_vacanalyze`).
fn needs_vacuum_or_analyze(instance: &Instance, class: &PgClass, counted: &TableActivity) -> (bool, bool) {
    if class.option("autovacuum_enabled").and_then(redoubt_functions::parse_bool) == Some(false) {
        return (false, false);
    }
    let settings = instance.settings();
    let rows = f64::from(class.reltuples.max(0.0));
    // A table's storage parameters have the same names as the settings that they override.
    let own = |parameter: Parameter| class.option(parameter.definition().name)?.parse::<f64>().ok();
    let over = |count: u64, threshold: Parameter, scale: Parameter| {
        let threshold = own(threshold).unwrap_or_else(|| settings.int(threshold) as f64);
        let scale = own(scale).unwrap_or_else(|| settings.real(scale));
        // Only `autovacuum_vacuum_insert_threshold` may be negative, which disables the insert check.
        threshold >= 0.0 && count as f64 > threshold + scale * rows
    };
    let cap = Parameter::AutovacuumVacuumMaxThreshold;
    let most_dead = own(cap).unwrap_or_else(|| settings.int(cap) as f64);
    let vacuum = (cap.exists() && most_dead >= 0.0 && counted.dead_rows as f64 > most_dead)
        || over(
            counted.dead_rows,
            Parameter::AutovacuumVacuumThreshold,
            Parameter::AutovacuumVacuumScaleFactor,
        )
        || over(
            counted.inserted_since_vacuum,
            Parameter::AutovacuumVacuumInsertThreshold,
            Parameter::AutovacuumVacuumInsertScaleFactor,
        );
    let analyze = over(
        counted.changed_since_analyze,
        Parameter::AutovacuumAnalyzeThreshold,
        Parameter::AutovacuumAnalyzeScaleFactor,
    );
    (vacuum, analyze)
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
