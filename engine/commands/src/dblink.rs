//! The `dblink` extension, which runs a user's statements on another server. Its connections are independent of the
//! local transaction.

mod link;
pub mod statements;

pub use link::validate_options;

use crate::postgres_fdw::RemoteConnections;
use crate::remote::StatementOutcome;
use link::{DblinkConnection, is_connection_lost};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_exec::{StoreWriter, TupleStore};
use redoubt_functions::{Datum, TupleDesc, io};
use redoubt_statement::env::StatementEnv;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The maximum number of connections per session. Each uses a file descriptor, and all sessions share the process's
/// limit.
const MAX_CONNECTIONS: usize = 128;
const MAX_NAME_BYTES: usize = 63;

/// A session's `dblink` connections, by name.
#[derive(Default)]
pub struct DblinkConnections(RefCell<BTreeMap<Option<String>, DblinkConnection>>);

impl DblinkConnections {
    /// Whether no connection is open.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Implements `dblink_get_connections`.
    pub fn names(&self) -> Vec<String> {
        self.0.borrow().keys().flatten().cloned().collect()
    }
}

/// A call of a `dblink` function whose arguments are `[connection,] ... [, fail_on_error]`. Each public method
/// implements the SQL function of the same name.
pub struct DblinkCall<'a> {
    env: &'a StatementEnv<'a>,
    connections: &'a RefCell<BTreeMap<Option<String>, DblinkConnection>>,
    connection_name: Option<&'a str>,
    args: &'a [Datum],
    fails_on_error: bool,
}

/// The result of a remote statement, with the DateStyle and IntervalStyle that its values are formatted in.
pub struct DblinkResult {
    outcome: Option<StatementOutcome>,
    output_styles: [(&'static str, String); 2],
}

impl<'a> DblinkCall<'a> {
    /// Parses a call's arguments. `required` is the number of arguments between the optional connection name, which
    /// comes first, and the optional `fail_on_error`, which comes last.
    pub fn new(env: &'a StatementEnv<'a>, args: &'a [Datum], required: usize) -> PgResult<DblinkCall<'a>> {
        let (args, fails_on_error) = match args {
            [rest @ .., Datum::Bool(fails)] => (rest, *fails),
            all => (all, true),
        };
        let (connection, args) = args.split_at(args.len().saturating_sub(required));
        let connection_name = connection.first().map(Datum::as_str).transpose()?;
        // The data sent to the other server may reveal a commit that is not durable yet.
        env.tx.txn().wait_for_observed_commits()?;
        Ok(DblinkCall {
            env,
            connections: &RemoteConnections::for_transaction(env.tx).dblink_connections.0,
            connection_name,
            args,
            fails_on_error,
        })
    }

    /// Opens a connection. An unnamed connection replaces the previous unnamed one.
    pub fn connect(&self) -> PgResult<Datum> {
        let key = self.connection_key();
        if key.is_some() && self.connections.borrow().contains_key(&key) {
            return Err(PgError::new(code::DUPLICATE_OBJECT, "duplicate connection name"));
        }
        if key.is_some() && self.connections.borrow().len() >= MAX_CONNECTIONS {
            let message = format!("a session can have at most {MAX_CONNECTIONS} dblink connections");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let link = DblinkConnection::open(self.env.scope, self.connection_name, self.args[0].as_str()?)?;
        self.connections.borrow_mut().insert(key, link);
        Ok(status_datum(true))
    }

    /// Closes a connection.
    pub fn disconnect(&self) -> PgResult<Datum> {
        self.connections
            .borrow_mut()
            .remove(&self.connection_key())
            .map(|_| status_datum(true))
            .ok_or_else(|| self.no_connection_error())
    }

    /// Implements the `dblink` function: runs a query and returns its result.
    pub fn query(&self) -> PgResult<DblinkResult> {
        self.with_named_or_temporary_connection(|link| {
            Ok(DblinkResult::new(self.run(link, self.args[0].as_str()?, "executing query")?, link))
        })
    }

    /// Runs a command and returns its command tag.
    pub fn exec(&self) -> PgResult<Datum> {
        self.with_named_or_temporary_connection(|link| {
            match self.run(link, self.args[0].as_str()?, "executing command")? {
                None => Ok(status_datum(false)),
                Some(StatementOutcome::CommandTag(tag)) => Ok(Datum::text(tag)),
                Some(_) => Err(PgError::new(
                    code::S_R_E_PROHIBITED_SQL_STATEMENT_ATTEMPTED,
                    "statement returning results not allowed",
                )),
            }
        })
    }

    /// Declares a cursor, starting a transaction if none is open. As in PostgreSQL, the cursor's name is inserted into
    /// the SQL unquoted.
    pub fn open_cursor(&self) -> PgResult<Datum> {
        let (cursor, query) = (self.args[0].as_str()?, self.args[1].as_str()?);
        let doing = format!("opening cursor \"{cursor}\"");
        self.with_connection(|link| {
            if !link.remote.server_status.is_in_transaction {
                link.open_cursor_count = self.run(link, "BEGIN", &doing)?.map(|_| 0);
            }
            link.open_cursor_count = link.open_cursor_count.map(|open| open + 1);
            Ok(status_datum(
                self.run(link, &format!("DECLARE {cursor} CURSOR FOR {query}"), &doing)?.is_some(),
            ))
        })
    }

    /// Fetches rows from a cursor.
    pub fn fetch(&self) -> PgResult<DblinkResult> {
        let (cursor, count) = (self.args[0].as_str()?, self.args[1].as_int4()?);
        let (sql, doing) =
            (format!("FETCH {count} FROM {cursor}"), format!("fetching from cursor \"{cursor}\""));
        self.with_connection(|link| Ok(DblinkResult::new(self.run(link, &sql, &doing)?, link)))
    }

    /// Closes a cursor. Closing the last one commits the transaction if [`DblinkCall::open_cursor`] started it.
    pub fn close(&self) -> PgResult<Datum> {
        let cursor = self.args[0].as_str()?;
        let doing = format!("closing cursor \"{cursor}\"");
        self.with_connection(|link| {
            if self.run(link, &format!("CLOSE {cursor}"), &doing)?.is_none() {
                return Ok(status_datum(false));
            }
            link.open_cursor_count = link.open_cursor_count.map(|open| open.saturating_sub(1));
            let is_last = link.open_cursor_count.take_if(|open| *open == 0).is_some();
            Ok(status_datum(!is_last || self.run(link, "COMMIT", &doing)?.is_some()))
        })
    }

    /// Sends a query without waiting for its result. Returns 1 if it was sent.
    pub fn send_query(&self) -> PgResult<Datum> {
        self.with_connection(|link| {
            link.last_error = None;
            let failure =
                link.run_recording_error(|remote| remote.send_query(self.args[0].as_str()?).map(|()| None))?;
            if let Some(StatementOutcome::Failed(error)) = &failure {
                self.env.tx.send_notice(
                    code::SUCCESSFUL_COMPLETION,
                    format!("could not send query: {}", error.message()),
                );
            }
            Ok(Datum::Int4(failure.is_none().into()))
        })
    }

    /// Returns 1 if [`DblinkCall::get_result`] would wait.
    pub fn is_busy(&self) -> PgResult<Datum> {
        self.with_connection(|link| Ok(Datum::Int4(poll_is_busy(link)?.into())))
    }

    /// Waits for the next statement's result, after a query was sent with `dblink_send_query`.
    pub fn get_result(&self) -> PgResult<DblinkResult> {
        self.with_connection(|link| {
            let outcome =
                link.run_recording_error(|remote| remote.next_outcome(&self.env.tx.work_limits()))?;
            Ok(DblinkResult::new(self.handle_failure(link, outcome, "executing query")?, link))
        })
    }

    /// Sends a cancel request to the other server.
    pub fn cancel_query(&self) -> PgResult<Datum> {
        self.with_connection(|link| {
            link.remote.cancel();
            Ok(status_datum(true))
        })
    }

    /// Returns the last query's error message, or `OK`.
    pub fn error_message(&self) -> PgResult<Datum> {
        self.with_connection(|link| Ok(link.last_error.as_deref().map_or(status_datum(true), Datum::text)))
    }

    /// Returns and clears the notifications received so far.
    pub fn get_notify(&self) -> PgResult<Vec<Vec<Datum>>> {
        self.with_connection(|link| {
            poll_is_busy(link)
                .map(|_| link.remote.server_status.notifications.replace(Vec::new()).unwrap_or_default())
        })
    }

    fn connection_key(&self) -> Option<String> {
        self.connection_name.map(|name| name[..name.floor_char_boundary(MAX_NAME_BYTES)].into())
    }

    fn no_connection_error(&self) -> PgError {
        let name = self.connection_name.map(|name| format!(" \"{name}\"")).unwrap_or_default();
        PgError::new(code::CONNECTION_DOES_NOT_EXIST, format!("connection{name} not available"))
    }

    fn with_connection<T>(&self, work: impl FnOnce(&mut DblinkConnection) -> PgResult<T>) -> PgResult<T> {
        work(
            self.connections
                .borrow_mut()
                .get_mut(&self.connection_key())
                .ok_or_else(|| self.no_connection_error())?,
        )
    }

    /// Runs `work` on the named connection. If there is none by that name, treats the name as a connection target and
    /// connects for this call only.
    fn with_named_or_temporary_connection<T>(
        &self,
        work: impl FnOnce(&mut DblinkConnection) -> PgResult<T>,
    ) -> PgResult<T> {
        match self.connection_name.filter(|_| !self.connections.borrow().contains_key(&self.connection_key()))
        {
            Some(target) => work(&mut DblinkConnection::open(self.env.scope, None, target)?),
            None => self.with_connection(work),
        }
    }

    fn run(&self, link: &mut DblinkConnection, sql: &str, doing: &str) -> PgResult<Option<StatementOutcome>> {
        let outcome = link.run(sql, &self.env.tx.work_limits())?;
        link.open_cursor_count =
            link.open_cursor_count.filter(|_| link.remote.server_status.is_in_transaction);
        self.handle_failure(link, Some(outcome), doing)
    }

    /// Turns a remote failure into an error or, if `fails_on_error` is off, into a notice and `None`.
    fn handle_failure(
        &self,
        link: &DblinkConnection,
        outcome: Option<StatementOutcome>,
        doing: &str,
    ) -> PgResult<Option<StatementOutcome>> {
        let Some(StatementOutcome::Failed(error)) = outcome else { return Ok(outcome) };
        let error = error.context(format!("while {doing} on {}", link.description));
        if self.fails_on_error {
            return Err(error);
        }
        self.env.tx.notice(error.with_severity(Severity::Notice));
        Ok(None)
    }
}

impl DblinkResult {
    fn new(outcome: Option<StatementOutcome>, link: &DblinkConnection) -> DblinkResult {
        let reported = &link.remote.server_status;
        DblinkResult {
            outcome,
            output_styles: [
                ("datestyle", reported.date_style.clone()),
                ("intervalstyle", reported.interval_style.clone()),
            ],
        }
    }

    /// Whether the statement returned rows rather than only a command tag.
    pub fn is_query(&self) -> bool {
        matches!(self.outcome, Some(StatementOutcome::Rows { .. }))
    }

    /// Returns the rows, converted to the types of the call's column definition list. A command tag is returned as one
    /// row.
    pub fn rows(self, env: &StatementEnv<'_>, desc: &TupleDesc) -> PgResult<TupleStore> {
        let (columns, mut texts) = match self.outcome {
            Some(StatementOutcome::Rows { column_count, rows }) => (column_count, *rows),
            Some(StatementOutcome::CommandTag(tag)) => {
                let mut only = StoreWriter::new(env.tx.work_limits());
                only.push([Datum::text(tag)])?;
                (1, only.store)
            }
            _ => return Ok(TupleStore::default()),
        };
        if columns != desc.len() {
            let message = "remote query result rowtype does not match the specified FROM clause rowtype";
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
        let styles = self.output_styles.iter().map(|(name, value)| (*name, &**value));
        let differs = |(name, value): &(&str, &str)| {
            !value.is_empty() && env.tx.settings.show(name).is_ok_and(|own| own != *value)
        };
        env.tx.settings.with_temporary_values(&Vec::from_iter(styles.filter(differs)), || {
            let mut rows = StoreWriter::new(env.tx.work_limits());
            for at in 0..texts.len() {
                env.session_info.backend.check_for_interrupts()?;
                let values =
                    texts.row(at)?.iter().zip(desc.attrs.iter()).map(|(value, column)| match value {
                        Datum::Text(text) => io::input(column.type_oid, column.typmod, text, env),
                        _ => io::domain_checked_null(column.type_oid, env),
                    });
                rows.push(values.collect::<PgResult<Vec<_>>>()?)?;
            }
            Ok(rows.store)
        })
    }
}

/// Returns whether the connection is busy. A lost connection does not count as busy, so that the caller goes on to read
/// the result and gets the error.
fn poll_is_busy(link: &mut DblinkConnection) -> PgResult<bool> {
    link.remote
        .poll_is_busy()
        .or_else(|error| if is_connection_lost(&error) { Ok(false) } else { Err(error) })
}

fn status_datum(is_ok: bool) -> Datum {
    Datum::text(if is_ok { "OK" } else { "ERROR" })
}
