//! The console's API requests, and the SQL queries that serve them.

use crate::branches::BranchRequest;
use crate::history::{Dimension, Period, StatementKey, TopSqlOptions, ViewerPrivileges, now_s};
use crate::logins::Login;
use crate::{Console, HttpError, Operation, RequestOutcome};
use axum::http::StatusCode;
use redoubt_error::{PgError, code};
use redoubt_wire::{AuthProof, ClientInfo, SocketlessSession};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Instant;

/// The settings of console sessions. `search_path` is fixed, because a database's owner could otherwise make a
/// superuser's console session call functions of the owner's choice.
const SESSION_SETTINGS: &[(&str, &str)] = &[
    ("application_name", "console"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "10s"),
    // Times that identify a session or a statement go to the browser and back as text.
    ("DateStyle", "ISO"),
    ("redoubt.executor", "row"),
];

const SESSION_INFO_SQL: &str = "
    SELECT current_user AS role, current_setting('redoubt.instance') AS instance, pg_is_in_recovery() AS is_reader,
        current_setting('is_superuser')::bool AS may_operate, pg_has_role('pg_monitor', 'USAGE') AS may_monitor,
        current_setting('archive_mode') <> 'off' AS archives, current_database() AS database";

/// A privilege: the column of [`SESSION_INFO_SQL`] that tests for it, and a description of who has it, for error
/// messages.
type RequiredPrivilege = (&'static str, &'static str);
const MONITOR_PRIVILEGE: RequiredPrivilege = ("may_monitor", "a member of pg_monitor");
const OPERATOR_PRIVILEGE: RequiredPrivilege = ("may_operate", "a superuser");

/// The query for the roles whose statements the current user may see, by the same rule as `pg_stat_activity`.
const VIEWER_PRIVILEGES_SQL: &str = "
    SELECT sees_all, (SELECT json_object_agg(oid, datname) FROM pg_database) AS databases,
        (SELECT json_object_agg(oid, rolname) FROM pg_roles WHERE sees_all OR pg_has_role(oid, 'USAGE')) AS roles
    FROM pg_has_role('pg_read_all_stats', 'USAGE') sees_all";

const LIST_DATABASES_SQL: &str = "
    SELECT datname AS name FROM pg_database WHERE datallowconn AND has_database_privilege(oid, 'CONNECT') ORDER BY 1";

/// The query for the largest tables. A partitioned table has the sum of its partitions.
const TABLE_SIZES_SQL: &str = "
    SELECT nspname AS schema, relname AS name, partitions, rows, table_bytes, index_bytes, bytes
    FROM (SELECT coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root,
            count(*) FILTER (WHERE relispartition AND relkind <> 'p') AS partitions,
            sum(nullif(reltuples, -1)::float8) FILTER (WHERE relkind <> 'p') AS rows,
            sum(pg_table_size(c.oid)) AS table_bytes, sum(pg_indexes_size(c.oid)) AS index_bytes,
            sum(pg_total_relation_size(c.oid)) AS bytes
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'm', 'p') AND nspname !~ '^(pg_|information_schema$)' GROUP BY 1) sizes
    JOIN pg_class c ON c.oid = root JOIN pg_namespace n ON n.oid = relnamespace
    ORDER BY bytes DESC NULLS LAST, 1, 2 LIMIT 50";

/// The query for the largest indexes. A partitioned index has the sum of its partitions.
const INDEX_SIZES_SQL: &str = "
    SELECT nspname AS schema, c.relname AS name, t.relname AS table, partitions, scans, bytes
    FROM (SELECT coalesce(pg_partition_root(indexrelid)::oid, indexrelid) AS root,
            count(pg_partition_root(indexrelid)) AS partitions, sum(idx_scan) AS scans,
            sum(pg_relation_size(indexrelid)) AS bytes
        FROM pg_stat_user_indexes WHERE schemaname !~ '^pg_' GROUP BY 1) sizes
    JOIN pg_class c ON c.oid = root JOIN pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_index ON indexrelid = root JOIN pg_class t ON t.oid = indrelid
    ORDER BY bytes DESC NULLS LAST, 1, 2 LIMIT 50";

/// The query for this instance's sessions. Every role may see who blocks whom, even if it may not see wait events.
const LIST_SESSIONS_SQL: &str = "
    SELECT pid, usename AS role, datname AS database, application_name, state, query, query_start::text,
        backend_start::text, backend_start IS NULL AS is_hidden, session_bytes,
        wait_event_type || ':' || wait_event AS wait, extract(epoch FROM now() - xact_start) AS transaction_s,
        CASE WHEN wait_event_type = 'Lock' OR (backend_start IS NULL AND pid IN (SELECT pid FROM pg_locks WHERE NOT granted))
            THEN pg_blocking_pids(pid) ELSE '{}' END AS blockers
    FROM pg_stat_activity LEFT JOIN redoubt_session_memory() USING (pid)
    WHERE pid <> pg_backend_pid() AND usesysid IS NOT NULL ORDER BY xact_start, pid";

/// The query that cancels a statement. It matches on `query_start` because the session may have started another
/// statement while the user was confirming.
const CANCEL_STATEMENT_SQL: &str = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid = $1 AND query_start = $2 AND state = 'active'";

/// The query that terminates a session, and waits for its end. It returns no row if the session had already ended. It
/// matches on `backend_start` because another session may have got the process ID.
const TERMINATE_SESSION_SQL: &str = "
    SELECT pg_terminate_backend(pid, 5000) AS has_ended FROM pg_stat_activity WHERE pid = $1 AND backend_start = $2";

#[derive(Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub(crate) enum ApiRequest {
    LogIn {
        user: String,
        database: String,
        password: String,
    },
    LogOut,
    About,
    Load {
        #[serde(flatten)]
        period: Period,
        by: Option<Dimension>,
        #[serde(flatten)]
        top: TopSqlOptions,
    },
    Events,
    Plan {
        usesysid: u32,
        datid: u32,
        query_id: String,
        plan: u32,
    },
    Databases,
    Sizes {
        database: String,
    },
    Format {
        query: String,
    },
    Sessions,
    Cancel {
        pid: i32,
        query_start: String,
    },
    Terminate {
        pid: i32,
        backend_start: String,
    },
    #[serde(untagged)]
    Branch(BranchRequest),
    #[serde(untagged)]
    Operate(Operation),
}

impl Console {
    pub(crate) fn handle(
        &self,
        visitor: &ClientInfo,
        ticket: &str,
        request: ApiRequest,
    ) -> Result<RequestOutcome, HttpError> {
        let session = |database: Option<&str>| self.open_session(visitor, ticket, database);
        let value = match request {
            ApiRequest::LogIn { user, database, password } => self.log_in(visitor, user, database, &password),
            ApiRequest::LogOut => Ok(self.logins.remove(ticket).into()),
            ApiRequest::About => query_session_info(&mut session(None)?),
            ApiRequest::Load { period, by, top } => {
                let viewer = query_viewer_privileges(session(None)?)?;
                self.history
                    .build_report(&viewer, &period, by.unwrap_or(Dimension::Wait), &top, now_s())
                    .map_err(to_http_error)
            }
            ApiRequest::Events => {
                require_privilege(&query_session_info(&mut session(None)?)?, MONITOR_PRIVILEGE)?;
                Ok(self.history.events.list())
            }
            ApiRequest::Plan { usesysid, datid, query_id, plan } => {
                let viewer = query_viewer_privileges(session(None)?)?;
                let id =
                    query_id.parse().map_err(|_| (StatusCode::BAD_REQUEST, "invalid query_id".into()))?;
                Ok(self
                    .history
                    .plan_text(&viewer, StatementKey(usesysid, datid, id), plan)
                    .map_err(to_http_error)?
                    .into())
            }
            ApiRequest::Databases => query_json(&mut session(None)?, LIST_DATABASES_SQL, &[]),
            ApiRequest::Sizes { database } => {
                let there =
                    &mut session(Some(&database)).map_err(|(_, reason)| (StatusCode::FORBIDDEN, reason))?;
                Ok(
                    json!({ "tables": query_json(there, TABLE_SIZES_SQL, &[])?, "indexes": query_json(there, INDEX_SIZES_SQL, &[])? }),
                )
            }
            ApiRequest::Format { query } => session(None).map(|_| crate::format::format_sql(&query).into()),
            ApiRequest::Sessions => query_json(&mut session(None)?, LIST_SESSIONS_SQL, &[]),
            ApiRequest::Cancel { pid, query_start } => {
                query_json(&mut session(None)?, CANCEL_STATEMENT_SQL, &[pid.to_string(), query_start])
            }
            ApiRequest::Terminate { pid, backend_start } => {
                query_json(&mut session(None)?, TERMINATE_SESSION_SQL, &[pid.to_string(), backend_start])
            }
            ApiRequest::Branch(request) => {
                session(None)?.run_and_sync(|session| request.run(session)).map_err(to_http_error)
            }
            ApiRequest::Operate(operation) => {
                let about = query_session_info(&mut session(None)?)?;
                let only_reads = matches!(operation, Operation::Status | Operation::Backups);
                require_privilege(&about, if only_reads { MONITOR_PRIVILEGE } else { OPERATOR_PRIVILEGE })?;
                if !only_reads {
                    tracing::info!(
                        role = about["role"].as_str(),
                        ?operation,
                        "operation requested in the console"
                    );
                }
                return Ok(RequestOutcome::OperationAuthorized(operation));
            }
        };
        value.map(RequestOutcome::Done)
    }

    /// Authenticates a user, and returns the ticket of the new login.
    fn log_in(
        &self,
        visitor: &ClientInfo,
        user: String,
        database: String,
        password: &str,
    ) -> Result<Value, HttpError> {
        let direct = self
            .host
            .log_in(visitor, &user, &database, AuthProof::Password(password), SESSION_SETTINGS)
            .map_err(to_http_error)?;
        direct.session.log_connection();
        let login = Login { user, database, credential: direct.credential, logged_in_at: Instant::now() };
        Ok(self.logins.add(login).into())
    }

    fn open_session(
        &self,
        visitor: &ClientInfo,
        ticket: &str,
        database: Option<&str>,
    ) -> Result<SocketlessSession, HttpError> {
        let login = self.logins.find(ticket).ok_or((StatusCode::UNAUTHORIZED, "Please log in.".into()))?;
        let (database, proof) =
            (database.unwrap_or(&login.database), AuthProof::EarlierLogin(login.credential));
        self.host
            .log_in(visitor, &login.user, database, proof, SESSION_SETTINGS)
            .inspect(|direct| direct.session.exclude_from_history())
            .inspect_err(|error| {
                if error.code() == code::INVALID_PASSWORD {
                    self.logins.remove(ticket);
                }
            })
            .map_err(to_http_error)
    }
}

fn query_session_info(session: &mut SocketlessSession) -> Result<Value, HttpError> {
    Ok(query_json(session, SESSION_INFO_SQL, &[])?[0].take())
}

fn require_privilege(about: &Value, (right, who): RequiredPrivilege) -> Result<(), HttpError> {
    if about[right] == true { Ok(()) } else { Err((StatusCode::FORBIDDEN, format!("must be {who}"))) }
}

fn query_viewer_privileges(mut session: SocketlessSession) -> Result<ViewerPrivileges, HttpError> {
    serde_json::from_value(query_json(&mut session, VIEWER_PRIVILEGES_SQL, &[])?[0].take())
        .map_err(|error| (StatusCode::CONFLICT, error.to_string()))
}

fn query_json(
    session: &mut SocketlessSession,
    query: &str,
    parameters: &[String],
) -> Result<Value, HttpError> {
    session.run_and_sync(|session| session.select_json(query, parameters)).map_err(to_http_error)
}

fn to_http_error(error: PgError) -> HttpError {
    let status = match error.code() {
        code::INVALID_PASSWORD | code::INVALID_AUTHORIZATION_SPECIFICATION => StatusCode::UNAUTHORIZED,
        code::INSUFFICIENT_PRIVILEGE => StatusCode::FORBIDDEN,
        _ => StatusCode::CONFLICT,
    };
    let fields = error.fields();
    match (&fields.detail, &fields.hint) {
        (Some(detail), Some(hint)) if fields.code == code::INVALID_PASSWORD => {
            (status, format!("{}. {detail} {hint}", fields.message))
        }
        _ => (status, fields.message.clone()),
    }
}
