//! Connections to the source and the target, and the lookup of their addresses and passwords.

use super::Options;
use crate::error::{Error, Result};
use redoubt_commands::remote::{ConnectionInfo, RemoteConnection, protocol_violation_error};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_version::Behavior;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

pub(crate) const SOURCE_PASSWORD_ENV_VAR: &str = "REDOUBT_SOURCE_PASSWORD";
pub(crate) const TARGET_PASSWORD_ENV_VAR: &str = "REDOUBT_TARGET_PASSWORD";

/// The environment variables that supply the source's connection parameters. The list includes variables that this
/// client does not support, so that they cause an error instead of being ignored.
pub(super) const SOURCE_ENV_VARS: &[(&str, &str)] = &[
    (SOURCE_PASSWORD_ENV_VAR, "password"),
    ("PGPASSWORD", "password"),
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGUSER", "user"),
    ("PGDATABASE", "dbname"),
    ("PGOPTIONS", "options"),
    ("PGSERVICE", "service"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLCRL", "sslcrl"),
];

/// Settings that make both servers, pg_dump and the subscription format values and names identically, whatever a role
/// or a database has set.
const TEXT_FORMAT_OPTIONS: &str = "-c bytea_output=hex -c lc_monetary=C -c standard_conforming_strings=on -c timezone=UTC \
                          -c quote_all_identifiers=off -c xmloption=content -c array_nulls=on";
/// The SQL that sets up every import session. It turns `row_security` off, so that a policy that would hide rows raises
/// an error instead.
const SESSION_SETUP_SQL: &str =
    "SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed';
    SET row_security = off; SET client_min_messages = error; SET synchronous_commit = local;
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout',
        'transaction_timeout', 'idle_session_timeout', 'idle_in_transaction_session_timeout')";
const TARGET_SESSION_SETUP_SQL: &str =
    "SET search_path = ''; SET check_function_bodies = off; SET session_replication_role = replica";
/// The SQL that keeps the session's statements, which may contain passwords, out of the server's log and statistics.
const DISABLE_LOGGING_SQL: &str =
    "SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
    SET pg_stat_statements.track_utility = off";

/// A connection to the source or the target. Its errors name the server that they come from.
pub(super) struct Connection {
    remote: RemoteConnection,
    server_label: &'static str,
}

/// Parses a URI or a connection string. The parser's error messages quote the text, so they are not shown if the text
/// may contain a password.
pub(crate) fn parse(text: &str) -> Result<ConnectionInfo> {
    // The part of a password after a slash would be parsed as the port and the database name, which appear in messages.
    let uri = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
    if let Some((login, _)) = uri.and_then(|uri| uri.split('?').next()?.rsplit_once('@'))
        && login.contains('/')
    {
        return Err("invalid URI; write / in a password as %2F, and @ in a database's name as %40".into());
    }
    ConnectionInfo::parse(text).map_err(|error| match text.contains('@') || text.contains("password") {
        true => "invalid URI or connection string".into(),
        false => error.message().trim_end().into(),
    })
}

/// Fills in the connection parameters that the command line has omitted.
pub(crate) fn apply_defaults(
    mut source: ConnectionInfo,
    mut target: ConnectionInfo,
) -> Result<(ConnectionInfo, ConnectionInfo)> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    SOURCE_ENV_VARS.iter().for_each(|(name, key)| source.set_default(key, &variable(*name)));
    target.set_default("password", &variable(TARGET_PASSWORD_ENV_VAR));
    target.set_default("dbname", source.get("dbname").ok_or("the source names no database")?);
    let passwords = read_password_file().unwrap_or_default();
    for info in [&mut source, &mut target] {
        let defaults = [
            ("host", "localhost"),
            ("port", "5432"),
            ("user", "postgres"),
            ("connect_timeout", "60"),
            ("keepalives_idle", "60"),
        ];
        defaults.iter().for_each(|(key, value)| info.set_default(key, value));
        let wanted = ["host", "port", "dbname", "user"].map(|key| info.get(key).unwrap_or_default());
        let password = passwords.lines().find_map(|line| matching_password(line, wanted));
        info.set_default("password", &password.unwrap_or_default());
        info.set("options", &format!("{} {TEXT_FORMAT_OPTIONS}", info.get("options").unwrap_or_default()));
        // Make the paths absolute, because the cluster also opens these files, from another working directory.
        for key in ["sslrootcert", "sslcert", "sslkey"] {
            if let Some(path) = info.get(key).map(std::path::absolute).transpose()? {
                info.set(key, &path.to_string_lossy());
            }
        }
    }
    Ok((source, target))
}

/// Returns the SQLSTATE, if the error was reported by a server.
pub(super) fn sqlstate_of(error: &Error) -> Option<SqlState> {
    if let Error::Engine(error) = error.cause() { Some(error.code()) } else { None }
}

impl Connection {
    pub(super) fn connect_to_source(options: &Options) -> Result<Self> {
        Self::open(options.source_and_target_labels()[0], &options.source, &[])
    }

    /// Opens a connection to the source that also accepts replication protocol commands.
    pub(super) fn connect_to_source_for_replication(options: &Options) -> Result<Self> {
        Self::open(options.source_and_target_labels()[0], &options.source, &[("replication", "database")])
    }

    pub(super) fn connect_to_target(options: &Options) -> Result<Self> {
        if !options.is_reverse_replication {
            return Self::open_target(&options.target);
        }
        let mut postgres = Self::open(options.source_and_target_labels()[1], &options.target, &[])?;
        postgres.run_if_permitted(DISABLE_LOGGING_SQL)?;
        postgres.run(TARGET_SESSION_SETUP_SQL).map(|()| postgres)
    }

    /// Opens a connection without the import's formatting options, so that each setting's `reset_val` is the server's
    /// own value.
    pub(super) fn open_with_server_settings(side: &'static str, info: &ConnectionInfo) -> Result<Self> {
        let mut plain = info.clone();
        plain.set("options", info.get("options").unwrap_or_default().trim_end_matches(TEXT_FORMAT_OPTIONS));
        Self::open(side, &plain, &[])
    }

    pub(super) fn open_target(info: &ConnectionInfo) -> Result<Self> {
        let mut target = Self::open("target", info, &[])?;
        // The database's settings, which are imported too, may set a role.
        if target.is_true("current_user <> session_user AND NOT current_setting('is_superuser')::bool")? {
            target = Self::open("target", info, &[("role", "none")])?;
        }
        if !target
            .is_true("to_regproc('redoubt_mark_table_copied') IS NOT NULL AND NOT pg_is_in_recovery()")?
        {
            return Err("the target is not the writer of a Redoubt cluster of this version".into());
        }
        if !target.is_true("current_setting('is_superuser')::bool")? {
            return Err("the target's role must be a superuser".into());
        }
        target.run(DISABLE_LOGGING_SQL)?;
        target.run(TARGET_SESSION_SETUP_SQL).map(|()| target)
    }

    fn open(server_label: &'static str, info: &ConnectionInfo, parameters: &[(&str, &str)]) -> Result<Self> {
        let remote =
            RemoteConnection::open(info, &[parameters, &[("application_name", "redoubt import")]].concat());
        let mut connection = Connection {
            remote: remote.map_err(|error| labelled_error(server_label, &error))?,
            server_label,
        };
        connection.run(SESSION_SETUP_SQL).map(|()| connection)
    }

    pub(super) fn major_version(&self) -> u32 {
        self.remote.major_version
    }

    /// Returns whether the server's major version has the given version-dependent behavior.
    pub(super) fn has_behavior(&self, behavior: Behavior) -> bool {
        self.major_version() >= behavior.since()
    }

    /// Returns whether the server's subscriptions record their errors and accept settings. PostgreSQL's do neither.
    pub(super) fn has_subscription_error_reporting(&mut self) -> Result<bool> {
        self.is_true("to_regproc('pg_catalog.redoubt_subscription_errors') IS NOT NULL")
    }

    pub(super) fn with_remote<T>(
        &mut self,
        work: impl FnOnce(&mut RemoteConnection) -> PgResult<T>,
    ) -> Result<T> {
        work(&mut self.remote).map_err(|error| labelled_error(self.server_label, &error))
    }

    pub(super) fn run(&mut self, sql: &str) -> Result<()> {
        self.with_remote(|remote| remote.query(sql).map(drop))
    }

    /// Runs a query and returns its rows as text, with NULL as the empty string.
    pub(super) fn query_rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        self.with_remote(|remote| remote.query(sql)?.into_text_rows())
    }

    pub(super) fn query_row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        self.with_remote(|remote| {
            remote.query(sql)?.into_text_rows()?.pop().ok_or_else(protocol_violation_error)
        })
    }

    pub(super) fn query_column(&mut self, sql: &str) -> Result<Vec<String>> {
        self.query_rows::<1>(sql).map(Vec::into_flattened)
    }

    pub(super) fn is_true(&mut self, condition: &str) -> Result<bool> {
        Ok(self.query_row(&format!("SELECT {condition}"))? == ["t"])
    }

    /// Runs statements under a savepoint, so that a failure does not abort the transaction. Returns their error, if
    /// any.
    pub(super) fn try_run(&mut self, sql: &str) -> Result<Option<Error>> {
        self.with_savepoint(|server| server.run(sql)).map(Result::err)
    }

    /// Runs `work` under a savepoint. If `work` fails, its error is returned in the inner result, and the transaction
    /// can continue.
    pub(super) fn with_savepoint<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<Result<T>> {
        self.run("SAVEPOINT attempt")?;
        let result = work(self);
        self.run(if result.is_err() { "ROLLBACK TO attempt; RELEASE attempt" } else { "RELEASE attempt" })?;
        Ok(result)
    }

    /// Prevents ordinary event triggers from firing in this session, if the role has permission.
    pub(super) fn disable_event_triggers(&mut self) -> Result<()> {
        self.run_if_permitted("SET session_replication_role = replica")
    }

    fn run_if_permitted(&mut self, sql: &str) -> Result<()> {
        match self.run(sql) {
            Err(error) if sqlstate_of(&error) == Some(code::INSUFFICIENT_PRIVILEGE) => Ok(()),
            other => other,
        }
    }

    pub(super) fn with_transaction<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.run("BEGIN")?;
        let result = work(self);
        let ended = self.run(if result.is_ok() { "COMMIT" } else { "ROLLBACK" });
        result.and_then(|value| ended.map(|()| value))
    }
}

/// Parses a number returned by a server.
pub(super) fn parse_number<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| protocol_violation_error().into())
}

fn labelled_error(side: &str, error: &PgError) -> Error {
    let more = [&error.fields().detail, &error.fields().context].into_iter().flatten();
    let message = more.fold(format!("{side}: {}", error.message()), |text, more| format!("{text} ({more})"));
    PgError::new(error.code(), message).into()
}

/// Reads the password file. Like libpq, ignores a file that other users can access.
fn read_password_file() -> Option<String> {
    let named = std::env::var_os("PGPASSFILE").map(PathBuf::from);
    let path = named.or_else(|| Some(std::env::home_dir()?.join(".pgpass")))?;
    if path.metadata().ok()?.permissions().mode() & 0o077 != 0 {
        tracing::warn!("password file \"{}\" is ignored because others have access to it", path.display());
        return None;
    }
    std::fs::read_to_string(path).ok()
}

/// Returns the password in a line of the password file, if the line's host, port, database and user match.
fn matching_password(line: &str, wanted: [&str; 4]) -> Option<String> {
    let (mut fields, mut chars) = (vec![String::new()], line.chars());
    while let Some(c) = chars.next() {
        match c {
            ':' => fields.push(String::new()),
            '\\' => fields.last_mut()?.extend(chars.next()),
            _ => fields.last_mut()?.push(c),
        }
    }
    let matches = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
    fields.into_iter().nth(4).filter(|_| matches)
}
