//! Autovacuum: a thread that looks after tables that have changed much, by PostgreSQL's thresholds.

use crate::instance::Instance;
use crate::session::{Session, SessionStart};
use parking_lot::{Condvar, Mutex};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::statistics::counters::{Counted, TableKey};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The user that automatic work is done as.
pub(crate) const USER: &str = "postgres";
/// Stack of the thread: as deep as sessions' are.
const STACK_BYTES: usize = 16 << 20;

/// The way to tell the thread that the server stops.
#[derive(Default)]
pub(crate) struct Autovacuum {
    stopping: Mutex<bool>,
    changed: Condvar,
}

impl Autovacuum {
    /// Ends the thread's sleep, for good.
    pub(crate) fn stop(&self) {
        *self.stopping.lock() = true;
        self.changed.notify_all();
    }

    /// Waits for the next round; false when the server stops.
    fn sleep(&self, naptime: Duration) -> bool {
        let mut stopping = self.stopping.lock();
        if !*stopping {
            self.changed.wait_for(&mut stopping, naptime);
        }
        !*stopping
    }
}

impl Instance {
    /// Starts the thread that vacuums and analyzes what has changed much. It does nothing while `autovacuum` is off.
    ///
    /// # Errors
    /// When there can be no thread.
    pub fn start_autovacuum(self: &Arc<Self>) -> std::io::Result<()> {
        self.after_each_nap("autovacuum", |instance| {
            if instance.settings().bool(Parameter::Autovacuum)
                && let Err(error) = round(instance)
            {
                tracing::warn!(error = error.message(), "autovacuum gave up a round");
            }
        })
    }

    /// Starts a thread that works every `autovacuum_naptime`, until the server stops.
    pub(crate) fn after_each_nap(self: &Arc<Self>, name: &str, work: fn(&Arc<Self>)) -> std::io::Result<()> {
        let signal = self.autovacuum.clone();
        let instance = Arc::downgrade(self);
        let body = move || {
            let naptime = |instance: Arc<Instance>| {
                Duration::from_secs(instance.settings().int(Parameter::AutovacuumNaptime) as u64)
            };
            while Weak::upgrade(&instance).map(naptime).is_some_and(|naptime| signal.sleep(naptime)) {
                let Some(instance) = Weak::upgrade(&instance) else { break };
                work(&instance);
            }
        };
        std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(body)?;
        Ok(())
    }
}

/// Looks after every database that has tables that changed.
fn round(instance: &Arc<Instance>) -> PgResult<()> {
    let tables = instance.shared.counters.changed_tables();
    let mut rest = &tables[..];
    while let [first, ..] = rest {
        let database = first.0.0;
        let end = rest.partition_point(|(key, _)| key.0 == database);
        look_after(instance, database, &rest[..end])?;
        rest = &rest[end..];
    }
    Ok(())
}

/// Vacuums and analyzes what needs it in one database.
fn look_after(instance: &Arc<Instance>, database: Oid, tables: &[(TableKey, Counted)]) -> PgResult<()> {
    let Some(mut session) = Session::start_worker(instance, USER, database)? else {
        // The database is gone, and its tables with it.
        tables.iter().for_each(|(key, _)| instance.shared.counters.forget(*key));
        return Ok(());
    };
    for (key, counted) in tables {
        session.tx().ensure_transaction()?;
        let scope = StatementScope::current(session.tx())?;
        let relation = scope.catalog().relation_by_oid(key.1)?;
        drop(scope);
        session.commit()?;
        let Some(relation) = relation else {
            instance.shared.counters.forget(*key);
            continue;
        };
        if relation.persistence == 't' {
            // Only its own session looks after a temporary table.
            instance.shared.counters.forget(*key);
            continue;
        }
        let (vacuum, analyze) = needs(instance, &relation, counted);
        if !vacuum && !analyze {
            continue;
        }
        session.begin_work();
        session.report_running(&format!(
            "autovacuum: {} {}",
            if vacuum { "VACUUM" } else { "ANALYZE" },
            relation.name
        ));
        let done = session.lifeline().attend(|| {
            redoubt_commands::vacuum::look_after_table(&mut session.steps(), &relation, vacuum, analyze)
        });
        if let Err(error) = done {
            session.abort();
            tracing::warn!(table = &*relation.name, error = error.message(), "automatic vacuum failed");
        }
    }
    Ok(())
}

/// Whether a table has changed enough to be vacuumed, and to be analyzed (PostgreSQL's `relation_needs_vacanalyze`).
fn needs(instance: &Instance, relation: &Relation, counted: &Counted) -> (bool, bool) {
    if relation.boolean_option("autovacuum_enabled") == Some(false) {
        return (false, false);
    }
    let settings = instance.settings();
    let rows = f64::from(relation.class.reltuples.max(0.0));
    // A table's own storage parameters have the names of the settings that they replace.
    let own = |parameter: Parameter| relation.option(parameter.definition().name)?.parse::<f64>().ok();
    let over = |count: u64, threshold: Parameter, scale: Parameter| {
        let threshold = own(threshold).unwrap_or_else(|| settings.int(threshold) as f64);
        let scale = own(scale).unwrap_or_else(|| settings.real(scale));
        // Only `autovacuum_vacuum_insert_threshold` may be negative: then insertions do not count.
        threshold >= 0.0 && count as f64 > threshold + scale * rows
    };
    let vacuum =
        over(counted.dead, Parameter::AutovacuumVacuumThreshold, Parameter::AutovacuumVacuumScaleFactor)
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
    /// A session for automatic work in a database; `None` if there is no such database any more.
    pub(crate) fn start_worker(
        instance: &Arc<Instance>,
        user: &str,
        database: Oid,
    ) -> PgResult<Option<Session>> {
        let Some(name) = crate::login::database_name(instance, database)? else { return Ok(None) };
        let parameters = vec![("user".into(), user.into()), ("database".into(), name.to_string())];
        let session = Session::start(instance, SessionStart { parameters, ..SessionStart::default() })?;
        session.registration.activity.lock().automatic = true;
        session.state.ledger.borrow_mut().is_automatic = true;
        Ok(Some(session))
    }
}
