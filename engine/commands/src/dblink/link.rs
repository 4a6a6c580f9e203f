//! A `dblink` connection, and the permission checks for opening one.

use crate::ddl::foreign::find_usable_server;
use crate::options::check_fdw_option_names;
use crate::postgres_fdw::connections::{build_connection_info, find_user_mapping};
use crate::remote::{ConnectionInfo, RemoteConnection, SERVER_KEYWORDS, StatementOutcome};
use redoubt_catalog::ddl::class;
use redoubt_catalog::rows::PgForeignServer;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::WorkLimits;
use redoubt_functions::Oid;
use redoubt_sql::tree::Ident;
use redoubt_statement::scope::StatementScope;
use redoubt_version::Behavior;

pub(super) struct DblinkConnection {
    pub remote: RemoteConnection,
    /// A description of the connection, for error contexts.
    pub description: String,
    /// The number of open cursors, or `None` unless `dblink_open` started the current remote transaction.
    pub open_cursor_count: Option<usize>,
    /// The last query's error, formatted as libpq would print it.
    pub last_error: Option<String>,
}

impl DblinkConnection {
    /// Opens a connection. `target` is either a foreign server's name or a connection string.
    pub(super) fn open(
        scope: &StatementScope<'_>,
        name: Option<&str>,
        target: &str,
    ) -> PgResult<DblinkConnection> {
        let (info, is_superuser) = (connection_info(scope, target)?, scope.session_info().is_superuser());
        // Without a password, the other server would authenticate the user as the account that this server runs as.
        let revised = Behavior::RevisedDblinkErrors;
        let message = revised
            .select_if_enabled("password or GSSAPI delegated credentials required", "password is required");
        let refusal = PgError::new(code::S_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED, message);
        if !is_superuser && info.get("password").is_none() {
            let other = revised.select_if_enabled(" or send delegated GSSAPI credentials", "");
            return Err(refusal
                .detail(format!("Non-superusers must provide a password in the connection string{other}.")));
        }
        if !is_superuser && info.get("sslcert").or(info.get("sslkey")).is_some() {
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "sslcert and sslkey are superuser-only"));
        }
        let remote =
            RemoteConnection::connect_without_setup(scope.tx, &info).map_err(|error| match error.code() {
                code::CONNECTION_FAILURE => connect_error(error.message()),
                _ => error,
            })?;
        if !is_superuser && !remote.used_password {
            return Err(refusal
                .detail("Non-superuser cannot connect if the server does not request a password.")
                .hint("Target server's authentication method must be changed."));
        }
        let description = name
            .map_or("unnamed dblink connection".into(), |name| format!("dblink connection named \"{name}\""));
        Ok(DblinkConnection { remote, description, open_cursor_count: None, last_error: None })
    }

    /// Runs statements and returns the last statement's result. Discards any unread results of an earlier query.
    pub(super) fn run(&mut self, sql: &str, work: &WorkLimits) -> PgResult<StatementOutcome> {
        let outcome = self.run_recording_error(|remote| {
            while remote.next_outcome(work)?.is_some() {}
            remote.send_query(sql)?;
            let mut last = None;
            loop {
                match remote.next_outcome(work) {
                    Ok(None) => return Ok(last),
                    // The server sent an error before closing the connection, so report that error.
                    Err(lost)
                        if is_connection_lost(&lost) && matches!(last, Some(StatementOutcome::Failed(_))) =>
                    {
                        return Ok(last);
                    }
                    next => last = next?,
                }
            }
        })?;
        Ok(outcome.unwrap_or_else(|| {
            StatementOutcome::Failed(PgError::new(
                code::CONNECTION_FAILURE,
                "could not obtain message string for remote error",
            ))
        }))
    }

    /// Runs `work` on the connection and records any remote error. A lost connection is treated as a failure of the
    /// remote statement. After a local error, the remote statement is canceled.
    pub(super) fn run_recording_error(
        &mut self,
        work: impl FnOnce(&mut RemoteConnection) -> PgResult<Option<StatementOutcome>>,
    ) -> PgResult<Option<StatementOutcome>> {
        let outcome = match work(&mut self.remote) {
            Err(lost) if is_connection_lost(&lost) => {
                self.last_error = Some(lost.message().into());
                return Ok(Some(StatementOutcome::Failed(lost)));
            }
            other => other.inspect_err(|_| self.remote.cancel())?,
        };
        match &outcome {
            Some(StatementOutcome::Failed(error)) => {
                let fields = error.fields();
                let parts =
                    [("DETAIL", &fields.detail), ("HINT", &fields.hint), ("CONTEXT", &fields.context)];
                let lines =
                    parts.iter().filter_map(|(label, text)| Some(format!("\n{label}:  {}", text.as_ref()?)));
                self.last_error = Some(format!("ERROR:  {}{}", fields.message, String::from_iter(lines)));
            }
            Some(_) => self.last_error = None,
            None => {}
        }
        Ok(outcome)
    }
}

/// Implements `dblink_fdw_validator`.
pub fn validate_options(options: &[&str], catalog: Oid) -> PgResult<()> {
    let known = match catalog {
        class::FOREIGN_SERVER => SERVER_KEYWORDS,
        class::USER_MAPPING => "user, password, sslpassword",
        _ => "",
    };
    check_fdw_option_names(options, known, code::FDW_OPTION_NAME_NOT_FOUND)
}

pub(super) fn is_connection_lost(error: &PgError) -> bool {
    error.code() == code::CONNECTION_FAILURE
}

fn connection_info(scope: &StatementScope<'_>, target: &str) -> PgResult<ConnectionInfo> {
    let servers = scope.catalog().scan::<PgForeignServer>()?;
    if let Some(server) = servers.iter().find(|row| *row.srvname == *target) {
        let mapping = find_user_mapping(scope, server.oid, scope.session_info().user_oid())?;
        find_usable_server(scope, &Ident { name: target.into(), pos: 0 })?;
        return Ok(build_connection_info(server, &mapping));
    }
    ConnectionInfo::parse(target).map_err(|error| {
        connect_error(error.message().trim_start_matches("invalid connection string syntax: "))
    })
}

fn connect_error(why: &str) -> PgError {
    PgError::new(code::SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, "could not establish connection")
        .detail(why.trim_end())
}
