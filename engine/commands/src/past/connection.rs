//! A statement's connection to the clone of a moment.

use crate::postgres_fdw::RemoteConnections;
use crate::remote::{ConnectionInfo, RemoteConnection, RemoteResult, RowCallback};
use parking_lot::Mutex;
use redoubt_analyze::query::PastTable;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::RemoteCursor;
use redoubt_functions::interrupts;
use redoubt_statement::branch_mode::{DATABASE_OID_PARAMETER, INTERNAL_LOGIN_PARAMETER};
use redoubt_statement::branches::{BranchEndpoint, BranchPoint};
use redoubt_statement::scope::StatementScope;
use std::cell::RefCell;
use std::sync::{Arc, Weak};

/// The settings of the connection that must not depend on the clone's configuration.
const SETTINGS: [(&str, &str); 11] = [
    // The session is a superuser's, so it must read no view and no foreign partition.
    ("restrict_nonsystem_relation_kind", "view, foreign-table"),
    ("default_transaction_isolation", "repeatable read"),
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("lc_monetary", "C"),
    ("array_nulls", "on"),
    ("standard_conforming_strings", "on"),
    ("transform_null_equals", "off"),
    ("gin_fuzzy_search_limit", "0"),
    ("cursor_tuple_fraction", "1"),
    ("application_name", "FOR SYSTEM_TIME AS OF"),
];

/// A connection that a statement's query tree and plan own. It closes when they are dropped.
pub(super) struct PastConnection(Mutex<Option<OpenConnection>>);

struct OpenConnection {
    remote: RemoteConnection,
    /// The number of each remote cursor, and its scan's hold on it.
    cursors: Vec<(u64, Weak<u64>)>,
    cursor_count: u64,
    /// Keeps the clone running. It is dropped after the connection.
    _endpoint: BranchEndpoint,
}

/// The connections that a transaction has opened to the past.
#[derive(Default)]
pub(crate) struct PastConnections(RefCell<Vec<Weak<PastConnection>>>);

impl PastConnections {
    /// Closes the connections of the plans that outlive their transaction, such as that of a cursor WITH HOLD. They
    /// would keep their clones in use.
    pub(crate) fn close_all(&self) {
        for connection in self.0.take().iter().filter_map(Weak::upgrade) {
            connection.0.lock().take();
        }
    }
}

impl PastConnection {
    /// Connects to the session's database as of a moment. `moment` is for messages.
    pub(super) fn open(
        scope: &StatementScope<'_>,
        moment_us: i64,
        moment: &str,
    ) -> PgResult<Arc<PastConnection>> {
        let manager = scope.session_info().shared.branch_manager.get();
        let manager =
            manager.ok_or_else(|| PgError::unsupported("FOR SYSTEM_TIME AS OF on this kind of server"))?;
        let endpoint = redoubt_buffer::run_blocking(|| {
            manager.connect_past(&BranchPoint::Time(moment_us), &interrupts::check)
        })?;
        let mut info = ConnectionInfo::default();
        info.set("host", &endpoint.socket_directory.to_string_lossy());
        info.set("port", &endpoint.port.to_string());
        info.set("user", &scope.session_info().current_user());
        info.set("dbname", scope.database_name());
        let database = scope.session_info().database.to_string();
        let login = [INTERNAL_LOGIN_PARAMETER, (DATABASE_OID_PARAMETER, database.as_str())];
        let mut remote =
            RemoteConnection::open(&info, &[&login[..], &SETTINGS[..]].concat()).map_err(|error| {
                // A failed login has lost its SQLSTATE by now.
                if !error.message().ends_with("did not exist at that moment") {
                    return explain_error(error);
                }
                let message = format!("database \"{}\" did not exist at {moment}", scope.database_name());
                PgError::new(code::UNDEFINED_DATABASE, message)
            })?;
        remote.query("START TRANSACTION READ ONLY")?;
        let open = OpenConnection { remote, cursors: Vec::new(), cursor_count: 0, _endpoint: endpoint };
        let connection = Arc::new(PastConnection(Mutex::new(Some(open))));
        let mut all = RemoteConnections::for_transaction(scope.tx).past_connections.0.borrow_mut();
        all.retain(|earlier| earlier.strong_count() > 0);
        all.push(Arc::downgrade(&connection));
        Ok(connection)
    }

    /// Returns the connection through which a table is read.
    pub(super) fn of_table(table: &PastTable) -> PgResult<Arc<PastConnection>> {
        table.connection.clone().downcast().map_err(|_| PgError::internal("not a connection to the past"))
    }

    /// Returns the major version of PostgreSQL that the cluster had at the moment.
    pub(super) fn major_version(&self) -> PgResult<u32> {
        Ok(self.0.lock().as_ref().ok_or_else(closed_error)?.remote.major_version)
    }

    /// Runs statements on the clone. An error closes the connection, and cancels what the clone is still doing.
    pub(super) fn query(&self, sql: &str, each: Option<RowCallback<'_>>) -> PgResult<RemoteResult> {
        let mut open = self.0.lock();
        let result = open.as_mut().ok_or_else(closed_error)?.remote.query_with_callback(sql, each);
        if let Some(mut failed) = open.take_if(|_| result.is_err()) {
            let _closing_ends_the_session = failed.remote.cancel_query_and_run_cleanup("");
        }
        result.map_err(|error| explain_error(error).context("reading the past"))
    }

    /// Runs a query of the clone's catalogs. NULL becomes the empty string.
    pub(super) fn text_rows<const N: usize>(&self, sql: &str) -> PgResult<Vec<[String; N]>> {
        self.query(sql, None)?.into_text_rows()
    }

    /// Stores a new cursor in `cursor`. Returns the statements that declare it for `query`, and that close the cursors
    /// whose scans have ended.
    pub(super) fn declare_cursor(&self, query: &str, cursor: &mut Option<RemoteCursor>) -> PgResult<String> {
        let mut open = self.0.lock();
        let open = open.as_mut().ok_or_else(closed_error)?;
        let unused = open.cursors.extract_if(.., |(_, scan)| scan.strong_count() == 0);
        let closing = String::from_iter(unused.map(|(number, _)| format!("CLOSE c{number}; ")));
        open.cursor_count += 1;
        let number = open.cursor_count;
        open.cursors.push((number, Arc::downgrade(cursor.insert(Arc::new(number)))));
        Ok(format!("{closing}DECLARE c{number} NO SCROLL CURSOR FOR {query}; "))
    }
}

/// Makes an error about the clone's session say so, lest it be taken for one about the client's own.
fn explain_error(error: PgError) -> PgError {
    let is_lost = [code::CONNECTION_FAILURE, code::ADMIN_SHUTDOWN].contains(&error.code());
    if !is_lost {
        return error;
    }
    interrupts::check().err().unwrap_or_else(|| {
        closed_error()
            .detail(error.message())
            .hint("Run the statement again. The server's log says why the clone ended.")
    })
}

fn closed_error() -> PgError {
    PgError::new(code::CONNECTION_EXCEPTION, "the statement's connection to the past was lost")
}
