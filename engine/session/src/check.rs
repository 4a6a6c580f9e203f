//! Runs `redoubt ctl check`: sets up the sessions and transactions in which `redoubt_commands::check` verifies each
//! database.

use crate::instance::Instance;
use crate::session::{Session, SessionStart};
use crate::{SessionHandle, login};
use parking_lot::Mutex;
use redoubt_buffer::PageId;
use redoubt_catalog::rows::PgDatabase;
use redoubt_commands::check::{self as work, TableToCheck};
use redoubt_commands::ddl::upgrades::unrestorable;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Oid;
use redoubt_statement::temporary::SCHEMA_OWNER;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Interrupt;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The `kind` of the findings in [`Report::unrestorable`].
pub const DEFINITION_KIND: &str = "definition";

/// Settings of the check's sessions. They override those of the server, the database and the role.
const CHECK_SESSION_SETTINGS: [(&str, &str); 5] = [
    ("application_name", "redoubt ctl check"),
    ("default_transaction_read_only", "on"),
    ("default_transaction_isolation", "read committed"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
];

/// The options of `redoubt ctl check`: which database and tables to verify.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The database to check, or `None` for all databases.
    pub database: Option<String>,
    /// The tables to check, named as in SQL. Empty means all tables.
    pub tables: Vec<String>,
    /// How long to wait for a lock. 0 means no timeout.
    pub lock_timeout_s: u32,
}

/// The result of a check, as printed by `redoubt ctl check --json`.
#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    /// The number of objects that were checked completely, whether valid or damaged.
    pub checked: CheckedObjectCounts,
    /// Damaged objects, in the order in which they should be repaired.
    pub damaged: Vec<Finding>,
    /// Objects that could not be checked, and may or may not be damaged.
    pub unchecked: Vec<Finding>,
    /// Objects that were skipped because there is nothing to verify, for example because they are marked as not valid
    /// or were dropped.
    pub skipped: Vec<Finding>,
    /// Indexes that queries do not use.
    #[serde(default)]
    pub unused: Vec<Finding>,
    /// Definitions that work, but that a dump would not restore, in the order in which they should be repaired. `name`
    /// describes the object.
    #[serde(default)]
    pub unrestorable: Vec<Finding>,
}

/// The number of checked objects of each kind. See [`Report::checked`].
#[derive(Default, Serialize, Deserialize)]
pub struct CheckedObjectCounts {
    /// The number of tables and materialized views checked.
    pub tables: u64,
    /// The number of indexes checked. A constraint that an index enforces is counted with that index.
    pub indexes: u64,
    /// The number of constraints checked that no index enforces. A table's NOT NULL constraints count as one.
    pub constraints: u64,
}

/// An object that is damaged or could not be verified.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Finding {
    /// The database that contains the object.
    pub database: String,
    /// The table's name as written in SQL, or `None` if the finding concerns the whole database.
    pub table: Option<String>,
    /// The kind of object: `database`, `table`, `index`, or a kind of constraint.
    pub kind: String,
    /// The name of the index or constraint.
    pub name: Option<String>,
    /// What is wrong with the object, or why it was not checked.
    pub problem: String,
    /// The SQL that repairs the object.
    pub repair: Option<String>,
}

/// Lets other threads monitor and cancel a running check.
#[derive(Default)]
pub struct CheckHandle {
    done_pages: AtomicU64,
    total_pages: AtomicU64,
    is_cancelled: AtomicBool,
    session: Mutex<Option<SessionHandle>>,
    visited_tables: Mutex<Vec<(String, String)>>,
}

impl CheckHandle {
    /// Returns the number of pages done and the total number of pages.
    pub fn done_and_total_pages(&self) -> (u64, u64) {
        (self.done_pages.load(Ordering::Relaxed), self.total_pages.load(Ordering::Relaxed))
    }

    /// Returns the database and name of each table that the check has started on, written as in a [`Finding`].
    pub fn visited_tables(&self) -> Vec<(String, String)> {
        self.visited_tables.lock().clone()
    }

    /// Cancels the check.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
        self.session.lock().iter().for_each(|session| session.raise(Interrupt::Terminate));
    }
}

/// Runs a check on the calling thread, which needs a stack as large as a session's.
///
/// # Errors
/// Fails if the request names a database or table that does not exist. Later errors are recorded in the report.
pub fn run(instance: &Arc<Instance>, request: &Request, handle: &CheckHandle) -> PgResult<Report> {
    let mut databases = login::read_shared_catalogs(instance, |catalog| catalog.scan::<PgDatabase>())?;
    if let Some(name) = &request.database {
        databases.retain(|row| *row.datname == **name);
        if databases.is_empty() {
            return Err(PgError::new(
                code::UNDEFINED_DATABASE,
                format!("database \"{name}\" does not exist"),
            ));
        }
    }
    // Shared catalogs are checked with the first database, which should be one that allows connections so that they can
    // be repaired there.
    databases.sort_by_key(|row| (!row.datallowconn, row.oid));
    let (mut run, mut listed) =
        (CheckRun { instance, request, handle, report: Report::default() }, Vec::new());
    for database in databases {
        let list = |tx: Transaction<'_>| work::list_tables(tx, &request.tables);
        match run
            .connect(database.oid)
            .and_then(|mut session| in_rolled_back_transaction(&mut session, "tables", list))
        {
            Ok(mut tables) => {
                tables.retain(|table| listed.is_empty() || !table.is_shared);
                handle
                    .total_pages
                    .fetch_add(tables.iter().map(|table| table.estimated_pages).sum(), Ordering::Relaxed);
                listed.push((database, tables));
            }
            Err(error) if request.database.is_some() => return Err(error),
            Err(error) => drop(run.abandon_database(&database, error)),
        }
    }
    let (mut done_pages, mut stop) = (0, None);
    for (database, tables) in listed {
        let checked = stop.clone().map_or(Ok(()), Err).and_then(|()| {
            tables.iter().try_for_each(|table| {
                done_pages += table.estimated_pages;
                run.check_table(database.oid, (table, &tables), done_pages - table.estimated_pages)
            })?;
            if request.tables.is_empty() { run.check_definitions(database.oid) } else { Ok(()) }
        });
        stop = stop.or(checked.err().and_then(|error| run.abandon_database(&database, error)));
    }
    // List indexes first: repairing a foreign key may cascade, and cascades use indexes.
    run.report.damaged.sort_by_key(|finding| finding.kind != "index");
    Ok(run.report)
}

/// Lists only the definitions that a dump would not restore, which needs nothing but the catalogs. The calling thread
/// needs a stack as large as a session's.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn list_unrestorable(instance: &Arc<Instance>) -> PgResult<Vec<Finding>> {
    let request = Request { database: None, tables: Vec::new(), lock_timeout_s: 0 };
    let mut run =
        CheckRun { instance, request: &request, handle: &CheckHandle::default(), report: Report::default() };
    let mut databases = login::read_shared_catalogs(instance, |catalog| catalog.scan::<PgDatabase>())?;
    databases.sort_by_key(|row| (!row.datallowconn, row.oid));
    databases.iter().try_for_each(|database| run.check_definitions(database.oid))?;
    Ok(run.report.unrestorable)
}

/// Describes the object that each of the sorted `pages` belongs to. The calling thread needs a stack as large as a
/// session's.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn page_owners(instance: &Arc<Instance>, pages: &[PageId]) -> PgResult<Vec<Option<String>>> {
    let databases = login::read_shared_catalogs(instance, |catalog| catalog.scan::<PgDatabase>())?;
    let Some(database) = databases.iter().min_by_key(|row| (!row.datallowconn, row.oid)) else {
        return Ok(Vec::new());
    };
    let request = Request { database: None, tables: Vec::new(), lock_timeout_s: 60 };
    let run =
        CheckRun { instance, request: &request, handle: &CheckHandle::default(), report: Report::default() };
    let mut session = run.connect(database.oid)?;
    in_rolled_back_transaction(&mut session, "pages", |tx| {
        redoubt_commands::inspect::page_owners::describe_pages(tx, pages)
    })
}

struct CheckRun<'a> {
    instance: &'a Arc<Instance>,
    request: &'a Request,
    handle: &'a CheckHandle,
    report: Report,
}

impl CheckRun<'_> {
    fn connect(&self, database: Oid) -> PgResult<Session> {
        let row = login::read_shared_catalogs(self.instance, |catalog| catalog.database_by_oid(database))?;
        let row = row.ok_or_else(|| PgError::new(code::UNDEFINED_DATABASE, "the database was dropped"))?;
        let (user, _) = login::role_and_database_names(self.instance, SCHEMA_OWNER)?;
        let lock_timeout = format!("{}s", self.request.lock_timeout_s);
        let own = [("user", &*user), ("database", &*row.datname), ("lock_timeout", &*lock_timeout)];
        let parameters =
            own.into_iter().chain(CHECK_SESSION_SETTINGS).map(|(name, value)| (name.into(), value.into()));
        let start = SessionStart {
            parameters: parameters.collect(),
            bypasses_login_checks: true,
            ignores_role_setting: true,
            ..SessionStart::default()
        };
        let mut session = Session::start_client_or_worker(self.instance, start, true, None)?;
        session.reset_for_next_request();
        *self.handle.session.lock() = Some(session.handle());
        if self.handle.is_cancelled.load(Ordering::SeqCst) {
            self.handle.cancel();
        }
        Ok(session)
    }

    fn check_definitions(&mut self, database: Oid) -> PgResult<()> {
        let mut session = self.connect(database)?;
        for found in in_rolled_back_transaction(&mut session, "definitions", unrestorable::list)? {
            self.report.unrestorable.push(Finding {
                database: session.info.database_name.to_string(),
                table: None,
                kind: DEFINITION_KIND.into(),
                name: Some(found.object),
                problem: found.problem,
                repair: found.repair,
            });
        }
        Ok(())
    }

    /// Records that a database was not checked completely. Returns the error if it must abort the whole check.
    fn abandon_database(&mut self, database: &PgDatabase, error: PgError) -> Option<PgError> {
        let about =
            Finding { database: database.datname.to_string(), kind: "database".into(), ..Finding::default() };
        // Connecting waits for a concurrent DROP DATABASE that may have terminated the previous session.
        drop(self.connect(database.oid));
        if matches!(
            login::read_shared_catalogs(self.instance, |catalog| catalog.database_by_oid(database.oid)),
            Ok(None)
        ) {
            self.report.skipped.push(Finding { problem: "it was dropped during the check".into(), ..about });
            return None;
        }
        self.report.unchecked.push(Finding { problem: error.message().into(), ..about });
        (error.code() == code::ADMIN_SHUTDOWN).then_some(error)
    }

    /// Checks one table in a new session, so that functions of one table's owner cannot leave state behind for those of
    /// another owner. As a further benefit, a statement that copies or drops the database waits for only one table's
    /// check.
    fn check_table(
        &mut self,
        database: Oid,
        (table, all): (&TableToCheck, &[TableToCheck]),
        done_pages: u64,
    ) -> PgResult<()> {
        let mut session = self.connect(database)?;
        let about = Finding {
            database: session.info.database_name.to_string(),
            table: Some(table.name.clone()),
            kind: "table".into(),
            ..Finding::default()
        };
        self.handle.visited_tables.lock().push((about.database.clone(), table.name.clone()));
        let subjects = match in_rolled_back_transaction(&mut session, &table.name, |tx| {
            work::list_targets(tx, table.oid, all)
        }) {
            Ok(subjects) => subjects,
            Err(error) => return self.record_error(about, error),
        };
        for (at, subject) in subjects.iter().enumerate() {
            let progress = |share: f64| {
                let pages = table.estimated_pages as f64 * (at as f64 + share) / subjects.len() as f64;
                self.handle.done_pages.fetch_max(done_pages + pages as u64, Ordering::Relaxed);
            };
            let (mut found, activity) =
                (Vec::new(), format!("{}: {} {}", table.name, subject.kind, subject.name));
            let checked = in_rolled_back_transaction(&mut session, &activity, |tx| {
                work::check_target(tx, (table.oid, subject), &progress, &mut found)
            });
            progress(1.0);
            let name = Some(subject.name.clone()).filter(|name| !name.is_empty());
            let about = Finding { kind: subject.kind.into(), name, ..about.clone() };
            let is_complete = checked.is_ok();
            if let Err(error) = checked {
                // The table's remaining checks would wait for the same lock.
                let is_locked = subject.kind == "table"
                    && [code::LOCK_NOT_AVAILABLE, code::QUERY_CANCELED].contains(&error.code());
                self.record_error(about.clone(), error)?;
                if is_locked {
                    break;
                }
            }
            self.report.add_findings(&about, found, is_complete);
        }
        Ok(())
    }

    /// Records an error in the report, or returns it if it is fatal to the session. A table's own functions may raise
    /// any non-fatal error.
    fn record_error(&mut self, about: Finding, error: PgError) -> PgResult<()> {
        if error.fields().severity == Severity::Fatal {
            return Err(error);
        }
        let is_damage = about.kind == "table" && error.code() == code::DATA_CORRUPTED;
        let list = if is_damage { &mut self.report.damaged } else { &mut self.report.unchecked };
        list.push(Finding { problem: error.message().into(), ..about });
        Ok(())
    }
}

impl Report {
    fn add_findings(&mut self, about: &Finding, found: Vec<work::Finding>, is_complete: bool) {
        if is_complete
            && found.iter().all(|finding| {
                matches!(finding, work::Finding::Damaged { .. } | work::Finding::NotUsedByQueries(_))
            })
        {
            match &*about.kind {
                "table" => self.checked.tables += 1,
                "index" => self.checked.indexes += 1,
                _ => self.checked.constraints += 1,
            }
        }
        for finding in found {
            let (list, problem, repair) = match finding {
                work::Finding::Damaged { problem, repair } => (&mut self.damaged, problem, repair),
                work::Finding::Unchecked(reason) => (&mut self.unchecked, reason, None),
                work::Finding::Skipped(reason) => (&mut self.skipped, reason.into(), None),
                work::Finding::NotUsedByQueries(reason) => (&mut self.unused, reason.into(), None),
            };
            list.push(Finding { problem, repair, ..about.clone() });
        }
    }
}

/// Runs `work` in a transaction that is rolled back.
fn in_rolled_back_transaction<T>(
    session: &mut Session,
    activity: &str,
    work: impl FnOnce(Transaction<'_>) -> PgResult<T>,
) -> PgResult<T> {
    session.report_running(&format!("check {}", activity.trim_end()));
    let result = session.handle().run_in_session(|| {
        session.check_for_interrupts()?;
        session.tx().ensure_transaction()?;
        let value = work(session.tx())?;
        // On a standby, replay may have removed what was being read.
        session.check_for_interrupts().map(|()| value)
    });
    session.abort();
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_access::{Engine, Tid, build_gist_key};
    use redoubt_functions::{PlainEnv, gist_class, io, types};
    use redoubt_statement::scope::StatementScope;

    /// Tests that index entries without a matching row are reported. SQL cannot produce such entries, so the test
    /// inserts them directly into the indexes.
    #[test]
    fn index_entries_without_a_row_are_reported() -> PgResult<()> {
        let (engine, _volume) = Engine::in_memory()?;
        redoubt_catalog::bootstrap(&engine)?;
        let instance = Instance::new_offline(&engine);
        let connect = || {
            let parameters = vec![("user".into(), "postgres".into())];
            Session::start(&instance, SessionStart { parameters, ..SessionStart::default() })
        };
        for sql in
            ["CREATE TABLE t AS SELECT point(1, 1) AS p; CREATE INDEX i ON t USING gist (p)", "VACUUM t"]
        {
            crate::cron::run::execute(connect()?, sql)?;
        }
        let storage_of = |index: &str| {
            in_rolled_back_transaction(&mut connect()?, "", |tx| {
                let scope = StatementScope::with_latest_snapshot(tx)?;
                Ok(scope.relation(io::input(types::REGCLASS, -1, index, &scope.env())?.as_oid()?)?.node)
            })
        };
        let (columns, mut key) = ([gist_class("gist_point_consistent").expect("built in")], Vec::new());
        build_gist_key(
            &columns,
            [io::input(types::POINT, -1, "(1,1)", &PlainEnv::default())?].iter(),
            &mut key,
        )?;
        for slot in [1, 2] {
            engine.gist(storage_of("i")?)?.insert(&columns, &key, Tid::new(0, slot), 0)?;
        }
        engine.btree(storage_of("pg_am_name_index")?)?.insert(b"stray", Tid::new(0, 1), &[])?;

        let tables = vec!["t".into(), "pg_am".into()];
        let request = Request { database: Some("postgres".into()), tables, lock_timeout_s: 0 };
        let damaged = run(&instance, &request, &CheckHandle::default())?.damaged;
        let of_table = "rows indexed twice: 1, at ctid (0,1); entries that point to no row: 1, at ctid (0,2)";
        assert_eq!(
            Vec::from_iter(damaged.iter().map(|finding| (&*finding.problem, finding.repair.as_deref()))),
            [
                ("rows indexed under a wrong key: 1, at ctid (0,1)", None),
                (of_table, Some("REINDEX INDEX CONCURRENTLY public.i;"))
            ]
        );
        Ok(())
    }
}
