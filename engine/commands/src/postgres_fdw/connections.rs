//! A session's `postgres_fdw` connections, one per user mapping. Their remote transactions and savepoints mirror the
//! local ones.

use super::is_option_on;
use crate::remote::{ConnectionInfo, RemoteConnection, RemoteResult, RowCallback};
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::{PgForeignServer, PgUserMapping};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::RemoteCursor;
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::Isolation;
use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};

/// One session's connections to other servers, for `postgres_fdw`, `dblink` and queries of the past.
#[derive(Default)]
pub struct RemoteConnections {
    /// The connections of `postgres_fdw`. The one that ran the latest statement is last.
    fdw_connections: RefCell<Vec<FdwConnection>>,
    cursor_counter: Cell<u64>,
    /// The `dblink` connections, which are independent of local transactions.
    pub dblink_connections: crate::dblink::DblinkConnections,
    pub(crate) past_connections: crate::past::PastConnections,
}

struct FdwConnection {
    user_mapping: Oid,
    server_oid: Oid,
    server_name: Arc<str>,
    info: ConnectionInfo,
    /// The connection to the remote server. It becomes `None` if the state of the remote transaction is unknown, and
    /// the local transaction then cannot commit.
    remote: Option<RemoteConnection>,
    /// The remote nesting depth: 0 outside a transaction, 1 inside one, plus one for each savepoint.
    transaction_depth: usize,
    cursors: Vec<OpenCursor>,
}

/// A cursor that exists on the remote server.
struct OpenCursor {
    number: u64,
    /// The scan's hold on the cursor. Once it is gone, the connection's next statement closes the cursor.
    scan: Weak<u64>,
    /// The remote nesting depth of the subtransaction whose rollback closes the cursor.
    transaction_depth: usize,
}

impl RemoteConnections {
    /// Returns the connections of the session that a transaction belongs to.
    pub fn for_transaction(tx: Transaction<'_>) -> &RemoteConnections {
        tx.host.remote_server_connections().downcast_ref().expect("the session keeps this type")
    }

    /// Checks that the session can move to another instance. `postgres_fdw` connections do not prevent a move, because
    /// the other instance reopens them.
    ///
    /// # Errors
    /// Returns the reason why the session cannot move.
    pub fn check_session_may_move(&self) -> Result<(), &'static str> {
        let RemoteConnections {
            dblink_connections,
            fdw_connections: _,
            cursor_counter: _,
            past_connections: _,
        } = self;
        if dblink_connections.is_empty() { Ok(()) } else { Err("dblink connection") }
    }

    /// Commits the remote transactions on all servers. Called just before the local commit.
    pub fn commit(&self) -> PgResult<()> {
        self.past_connections.close_all();
        let mut all = self.fdw_connections.borrow_mut();
        all.iter_mut().try_for_each(|connection| connection.remote().map(drop))?;
        for connection in all.iter_mut().filter(|connection| connection.transaction_depth > 0) {
            if connection.query("COMMIT", None)?.tag != "COMMIT" {
                return Err(connection.connection_lost_error());
            }
            connection.transaction_depth = 0;
            connection.cursors.clear();
        }
        all.retain(FdwConnection::should_keep_open);
        Ok(())
    }

    /// Commits or rolls back the remote subtransactions nested deeper than `level`. Level 0 rolls back the whole
    /// transaction.
    pub fn end_subtransaction_level(&self, level: usize, commits: bool) {
        if level == 0 {
            self.past_connections.close_all();
        }
        let mut all = self.fdw_connections.borrow_mut();
        for connection in all.iter_mut().filter(|connection| connection.transaction_depth > level) {
            let sql = match (level, commits) {
                (0, _) => "ROLLBACK".into(),
                (_, true) => format!("RELEASE s{level}"),
                (_, false) => format!("ROLLBACK TO s{level}; RELEASE s{level}"),
            };
            connection.remote.take_if(|remote| remote.cancel_query_and_run_cleanup(&sql).is_err());
            connection.transaction_depth = level;
            connection.cursors.retain_mut(|cursor| {
                let survives = level > 0 && commits || cursor.transaction_depth <= level;
                cursor.transaction_depth = cursor.transaction_depth.min(level);
                survives
            });
        }
        all.retain(FdwConnection::should_keep_open);
    }

    /// Whether the transaction has used another server.
    pub fn has_remote_transaction(&self) -> bool {
        self.fdw_connections.borrow().iter().any(|connection| connection.transaction_depth > 0)
    }

    /// Returns the rows of `postgres_fdw_get_connections` (version 1.2). A connection is reported as valid as long as
    /// its server and user mapping options are unchanged.
    pub fn connection_rows(&self, scope: &StatementScope<'_>, checks: bool) -> PgResult<Vec<[Datum; 6]>> {
        let (servers, mappings) =
            (scope.catalog().scan::<PgForeignServer>()?, scope.catalog().scan::<PgUserMapping>()?);
        let row = |connection: &mut FdwConnection| {
            let server = servers.iter().find(|row| row.oid == connection.server_oid);
            let mapping = mappings.iter().find(|row| row.oid == connection.user_mapping);
            let user = match mapping.map(|row| row.umuser) {
                None => Datum::Null,
                Some(0) => Datum::text("public"),
                Some(role) => Datum::Text(scope.tx.role_name(scope, role)?),
            };
            let is_valid = server
                .zip(mapping)
                .is_some_and(|(server, mapping)| build_connection_info(server, mapping) == connection.info);
            let is_closed = checks
                .then(|| connection.remote.as_mut().map_or(Ok(true), RemoteConnection::is_closed))
                .transpose()?;
            Ok([
                server.map_or(Datum::Null, |row| Datum::Text(row.srvname.clone())),
                user,
                Datum::Bool(is_valid),
                Datum::Bool(connection.transaction_depth > 0),
                is_closed.map_or(Datum::Null, Datum::Bool),
                connection
                    .remote
                    .as_ref()
                    .and_then(RemoteConnection::process_id)
                    .map_or(Datum::Null, Datum::Int4),
            ])
        };
        self.fdw_connections.borrow_mut().iter_mut().map(row).collect()
    }

    /// Implements `postgres_fdw_disconnect`, for one server or for all. Returns whether any connection was closed.
    pub fn disconnect(&self, scope: &StatementScope<'_>, server: Option<&str>) -> PgResult<bool> {
        let servers = scope.catalog().scan::<PgForeignServer>()?;
        let oid = |name| {
            let found = servers.iter().find(|row| &*row.srvname == name).map(|row| row.oid);
            found.ok_or_else(|| {
                PgError::new(code::UNDEFINED_OBJECT, format!("server \"{name}\" does not exist"))
            })
        };
        let (server, mut all) = (server.map(oid).transpose()?, self.fdw_connections.borrow_mut());
        let is_meant = |connection: &FdwConnection| server.is_none_or(|oid| oid == connection.server_oid);
        let closed = all
            .extract_if(.., |connection| is_meant(connection) && connection.transaction_depth == 0)
            .count();
        for FdwConnection { server_name, .. } in all.iter().filter(|connection| is_meant(connection)) {
            scope.tx.warn(
                code::WARNING,
                format!("cannot close connection for server \"{server_name}\" because it is still in use"),
            );
        }
        Ok(closed > 0)
    }

    pub(super) fn new_cursor(&self) -> RemoteCursor {
        Arc::new(self.cursor_counter.replace(self.cursor_counter.get() + 1))
    }

    /// Records that the latest remote statement has declared a cursor.
    pub(super) fn record_declared_cursor(&self, cursor: &RemoteCursor) {
        if let Some(connection) = self.fdw_connections.borrow_mut().last_mut() {
            let transaction_depth = connection.transaction_depth;
            connection.cursors.push(OpenCursor {
                number: **cursor,
                scan: Arc::downgrade(cursor),
                transaction_depth,
            });
        }
    }

    /// Runs a remote statement under the user mapping of `user`, where 0 means the current user. `each` must not run
    /// SQL.
    pub(super) fn query(
        &self,
        scope: &StatementScope<'_>,
        server: &PgForeignServer,
        user: Oid,
        sql: &str,
        each: Option<RowCallback<'_>>,
    ) -> PgResult<RemoteResult> {
        let (tx, user) = (scope.tx, if user == 0 { scope.session_info().user_oid() } else { user });
        tx.txn().wait_for_observed_commits()?;
        let mapping = find_user_mapping(scope, server.oid, user)?;
        let info = build_connection_info(server, &mapping);
        // Without a password, the other server would authenticate the user as the account that this server runs as.
        let needs_password =
            is_option_on(&info, "password_required") && !scope.catalog().is_superuser(user)?;
        let refusal = || PgError::new(code::S_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED, "password is required");
        if needs_password && info.get("password").is_none() {
            return Err(refusal().detail("Non-superusers must provide a password in the user mapping."));
        }
        let mut all = self.fdw_connections.borrow_mut();
        let known = all.iter().position(|known| known.user_mapping == mapping.oid).map(|at| all.remove(at));
        let connection = match known {
            Some(known) if known.transaction_depth > 0 => known,
            idle => {
                let remote = Some(begin_remote_transaction(
                    tx,
                    idle.filter(|idle| idle.info == info).and_then(|idle| idle.remote),
                    server,
                    &info,
                )?);
                FdwConnection {
                    user_mapping: mapping.oid,
                    server_oid: server.oid,
                    server_name: server.srvname.clone(),
                    info,
                    remote,
                    transaction_depth: 1,
                    cursors: Vec::new(),
                }
            }
        };
        all.push(connection);
        let connection = all.last_mut().expect("it has just been added");
        if needs_password && !connection.remote()?.used_password {
            return Err(refusal().detail("Non-superuser cannot connect if the server does not request a password.").hint(
                "Target server's authentication method must be changed or password_required=false set in the user mapping attributes.",
            ));
        }
        for level in connection.transaction_depth..=tx.subtransaction_depth() {
            connection.transaction_depth += 1;
            connection.query(&format!("SAVEPOINT s{level}"), None)?;
        }
        connection.close_unused_cursors()?;
        connection.query(sql, each)
    }
}

impl FdwConnection {
    fn query(&mut self, sql: &str, each: Option<RowCallback<'_>>) -> PgResult<RemoteResult> {
        // Report only the first word. The rest may contain values that a view or a policy hides from the user.
        let verb = sql.split(' ').next().unwrap_or_default();
        self.remote()?.query_with_callback(sql, each).map_err(|error| {
            error.context(format!("remote SQL command {verb} on server \"{}\"", self.server_name))
        })
    }

    /// Closes the cursors whose scans have ended, so that they hold neither memory nor their tables.
    fn close_unused_cursors(&mut self) -> PgResult<()> {
        let unused = self.cursors.extract_if(.., |cursor| cursor.scan.strong_count() == 0);
        let sql = String::from_iter(unused.map(|cursor| format!("CLOSE c{}; ", cursor.number)));
        if sql.is_empty() { Ok(()) } else { self.query(&sql, None).map(drop) }
    }

    fn remote(&mut self) -> PgResult<&mut RemoteConnection> {
        match self.remote {
            Some(ref mut remote) => Ok(remote),
            None => Err(self.connection_lost_error()),
        }
    }

    fn connection_lost_error(&self) -> PgError {
        PgError::new(
            code::CONNECTION_EXCEPTION,
            format!("connection to server \"{}\" was lost", self.server_name),
        )
    }

    fn should_keep_open(&self) -> bool {
        self.transaction_depth > 0 || self.remote.is_some() && is_option_on(&self.info, "keep_connections")
    }
}

/// Starts a remote transaction in which all scans use one snapshot. Reuses the idle connection if it still works,
/// otherwise opens a new one.
fn begin_remote_transaction(
    tx: Transaction<'_>,
    idle: Option<RemoteConnection>,
    server: &PgForeignServer,
    info: &ConnectionInfo,
) -> PgResult<RemoteConnection> {
    let level =
        if tx.txn().isolation() == Isolation::Serializable { "SERIALIZABLE" } else { "REPEATABLE READ" };
    let begin = |mut remote: RemoteConnection| {
        remote.query(&format!("START TRANSACTION ISOLATION LEVEL {level}")).map(|_| remote)
    };
    if let Some(result) = idle.map(begin)
        && result.as_ref().err().is_none_or(crate::remote::is_interrupt)
    {
        return result;
    }
    begin(RemoteConnection::connect(tx, info, &[("application_name", "postgres_fdw")]).map_err(|error| {
        match error.code() {
            code::CONNECTION_FAILURE => {
                let message = format!("could not connect to server \"{}\"", server.srvname);
                PgError::new(code::SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, message)
                    .detail(error.message())
            }
            _ => error,
        }
    })?)
}

pub(crate) fn build_connection_info(server: &PgForeignServer, mapping: &PgUserMapping) -> ConnectionInfo {
    ConnectionInfo::from_options(server.srvoptions.iter().chain(&mapping.umoptions).flatten())
}

pub(crate) fn find_user_mapping(
    scope: &StatementScope<'_>,
    server: Oid,
    user: Oid,
) -> PgResult<PgUserMapping> {
    for role in [user, 0] {
        if let Some(mapping) =
            scope.catalog().probe(index::USER_MAPPING_USER, &[role, server].map(Datum::Oid))?.pop()
        {
            return Ok(mapping);
        }
    }
    Err(PgError::new(
        code::UNDEFINED_OBJECT,
        format!("user mapping not found for \"{}\"", scope.tx.role_name(scope, user)?),
    ))
}
