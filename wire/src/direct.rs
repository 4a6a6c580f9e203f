//! Sessions for HTTP clients, which expose the extended protocol as function calls. All calls block.

use crate::login_log::LoginLog;
use crate::workers::block_on_future;
use crate::{AuthProof, ClientInfo, ConnectionHost, Credential};
use redoubt_error::{PgError, PgResult, Severity};
use redoubt_functions::{Datum, Env, Oid};
use redoubt_page::Lsn;
use redoubt_session::{Client, CopyReadResult, Format, Instance, OutputColumn, Session};
use std::sync::Arc;

const MAX_NAME_BYTES: usize = 63;

/// A callback that receives each row of a statement. An error from it fails the statement.
pub type RowCallback<'a> = &'a mut dyn FnMut(&[OutputColumn], &[Datum], &dyn Env) -> PgResult<()>;

/// A SQL session that is driven by function calls instead of a socket. It serves HTTP clients.
pub struct SocketlessSession {
    /// The underlying SQL session.
    pub session: Session,
    /// The credential with which the client authenticated.
    pub credential: Credential,
    instance: Arc<Instance>,
}

/// The result of a completed statement.
#[derive(Default)]
pub struct CompletedStatement {
    /// The statement's output columns, if it returns rows.
    pub columns: Option<Vec<OutputColumn>>,
    /// The statement's command tag.
    pub command_tag: String,
}

impl ConnectionHost {
    /// Starts a session subject to `pg_hba.conf`, with settings as in a startup packet.
    ///
    /// # Errors
    /// Returns the same errors that a client of PostgreSQL's protocol would get.
    pub fn log_in(
        &self,
        visitor: &ClientInfo,
        user: &str,
        database: &str,
        proof: AuthProof<'_>,
        settings: &[(&str, &str)],
    ) -> PgResult<SocketlessSession> {
        // The rules must be applied to the database that the session will actually use.
        let database = if database.is_empty() { user } else { database };
        let rules = self.auth_manager.rules();
        let mut log = LoginLog::new(&self.instance, visitor.source);
        let mut start = || {
            // Reject names that the rules and the catalogs could interpret differently.
            if [user, database].iter().any(|name| name.len() > MAX_NAME_BYTES || name.contains('\0')) {
                return Err(crate::credentials::authorization_error(
                    "invalid name of a role or a database".into(),
                ));
            }
            let rule = rules.check_access(&self.instance, visitor, user, database, &mut log)?;
            let credential = rules
                .check_auth_proof(&self.instance, rule, user, proof)
                .map_err(|error| rule.explain_refusal(error))?;
            let fixed =
                [("user", user), ("database", database), ("client_encoding", "UTF8"), ("DateStyle", "ISO")];
            let parameters =
                settings.iter().chain(&fixed).map(|(name, value)| (name.to_string(), value.to_string()));
            let system_user = visitor.system_user(rule.method, user);
            match proof {
                AuthProof::Password(_) => log.log_success(system_user.as_deref()),
                AuthProof::EarlierLogin(_) | AuthProof::AccessKeySignature(_) => log.skip_success(),
            }
            let mut start = visitor.session_start_info(parameters.collect(), system_user);
            start.slot = self.slot;
            log.connection.continue_in(&mut start);
            let mut session = Session::start(&self.instance, start)?;
            session.fire_login_triggers()?;
            Ok(SocketlessSession { session, credential, instance: self.instance.clone() })
        };
        start().inspect_err(|error| log.log_failure(error))
    }
}

impl SocketlessSession {
    /// Runs the statements in `run`, followed by a Sync. Outside a transaction block they commit or fail together.
    /// Returns once everything that their results depend on is durable.
    ///
    /// # Errors
    /// Returns any error from `run` or from the commit.
    pub fn run_and_sync<T>(&mut self, run: impl FnOnce(&mut Self) -> PgResult<T>) -> PgResult<T> {
        let result = run(self);
        let synced = self.run_and_collect(&mut |_, _, _| Ok(()), |session, answers| match &result {
            Ok(_) => session.sync(answers),
            Err(_) => {
                session.abandon_statement();
                Ok(())
            }
        });
        self.wait_durable(self.session.durability_barrier().required_lsn())?;
        synced.and(result)
    }

    /// Runs one statement inside [`SocketlessSession::run_and_sync`]. Each parameter is a type OID (0 for unknown) and
    /// a text value.
    ///
    /// # Errors
    /// Returns the statement's error, which the closure of `run_and_sync` must return.
    pub fn execute(
        &mut self,
        sql: &str,
        parameters: &[(Oid, Option<String>)],
        rows: RowCallback<'_>,
    ) -> PgResult<CompletedStatement> {
        self.session.pending_commit_lsn().map_or(Ok(()), |lsn| self.wait_durable(lsn))?;
        let (types, values): (Vec<Oid>, Vec<_>) =
            parameters.iter().map(|(oid, value)| (*oid, value.as_ref().map(String::as_bytes))).unzip();
        self.run_and_collect(rows, |session, answers| {
            session.parse("", sql, &types, answers)?;
            session.bind("", "", &[], &mut values.into_iter(), &[], answers)?;
            session.describe_portal("", answers)?;
            session.execute("", 0, answers)
        })
    }

    /// Runs a query and returns its rows as a JSON array of objects. It must be called inside
    /// [`SocketlessSession::run_and_sync`].
    ///
    /// # Errors
    /// See [`SocketlessSession::execute`].
    pub fn select_json(&mut self, query: &str, parameters: &[String]) -> PgResult<serde_json::Value> {
        let sql = format!(
            "SELECT coalesce(pg_catalog.json_agg(found)::pg_catalog.text, '[]') FROM ({query}) found"
        );
        let (parameters, mut found) =
            (Vec::from_iter(parameters.iter().map(|text| (0, Some(text.clone())))), None);
        self.execute(&sql, &parameters, &mut |_, row, _| {
            row[0].as_str().map(|text| found = serde_json::from_str(text).ok())
        })?;
        found.ok_or_else(|| PgError::internal("json_agg has made no JSON"))
    }

    fn wait_durable(&self, lsn: Lsn) -> PgResult<()> {
        let waited = block_on_future(self.instance.wait_durable(lsn, &self.session.handle()));
        waited.map_err(|error| error.with_severity(Severity::Fatal))
    }

    fn run_and_collect(
        &mut self,
        row_callback: RowCallback<'_>,
        run: impl FnOnce(&mut Session, &mut dyn Client) -> PgResult<()>,
    ) -> PgResult<CompletedStatement> {
        let mut answers =
            ResultCollector { row_callback, result: CompletedStatement::default(), error: None };
        self.session.evict_caches_if_requested();
        self.session.handle().run_in_session(|| run(&mut self.session, &mut answers))?;
        answers.error.map_or(Ok(answers.result), Err)
    }
}

struct ResultCollector<'a> {
    row_callback: RowCallback<'a>,
    result: CompletedStatement,
    error: Option<PgError>,
}

fn copy_unsupported_error<T>() -> PgResult<T> {
    Err(PgError::unsupported("COPY over HTTP"))
}

impl Client for ResultCollector<'_> {
    fn row_description(&mut self, columns: &[OutputColumn]) -> PgResult<()> {
        self.result.columns = Some(columns.to_vec());
        Ok(())
    }
    fn data_row(&mut self, columns: &[OutputColumn], values: &[Datum], env: &dyn Env) -> PgResult<()> {
        (self.row_callback)(columns, values, env)
    }
    fn command_complete(&mut self, tag: &str) {
        tag.clone_into(&mut self.result.command_tag);
    }
    fn send_report(&mut self, report: &PgError, _: &str) {
        if report.fields().severity >= Severity::Error {
            self.error = Some(report.clone());
        }
    }
    fn copy_in(&mut self, _: Format, _: usize) -> PgResult<()> {
        copy_unsupported_error()
    }
    fn read_copy_data(&mut self, _: &mut Vec<u8>) -> PgResult<CopyReadResult> {
        copy_unsupported_error()
    }
    fn copy_data(&mut self, _: &[u8]) -> PgResult<()> {
        copy_unsupported_error()
    }
    fn copy_out(&mut self, _: Format, _: usize) {}
    fn copy_done(&mut self) {}
    fn empty_query(&mut self) {}
    fn parameter_status(&mut self, _: &str, _: &str) {}
    fn parse_complete(&mut self) {}
    fn bind_complete(&mut self) {}
    fn close_complete(&mut self) {}
    fn no_data(&mut self) {}
    fn parameter_description(&mut self, _: &[Oid]) {}
    fn portal_suspended(&mut self) {}
    fn notification(&mut self, _: i32, _: &str, _: &str) -> PgResult<()> {
        Ok(())
    }
}
