//! Executes one run of a job, in a session of the job's role.

use super::functions::check_superuser_jobs_allowed;
use super::tables::{self, Job, RunOutcome};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Env, Oid};
use redoubt_statement::client::{Client, CopyReadResult, Format, OutputColumn};
use redoubt_statement::settings::Parameter;
use redoubt_txn::Xid;
use std::sync::Arc;

/// Runs a job and records its outcome. Fails only if the `pg_cron` tables cannot be updated. The scheduler then treats
/// the run as if a crash had interrupted it.
pub(super) fn run(instance: &Arc<Instance>, job: &Job, due_us: i64) -> PgResult<()> {
    let opened = open_job_session(instance, job);
    let (pid, xid) =
        opened.as_ref().map_or((None, None), |(session, xid)| (Some(session.process_id()), *xid));
    instance.cron.state.lock().running_jobs.insert(job.id, pid);
    let claimed = tables::with_cron_transaction(instance, |tx| tables::begin_run(tx, job, due_us, pid, xid))?;
    let Some(run) = claimed.flatten() else { return Ok(()) };
    if instance.settings().bool(Parameter::CronLogStatement) {
        tracing::info!(job = job.id, run, command = job.command, "cron job starting");
    }
    let outcome = match opened.and_then(|(session, _)| execute(session, &job.command)) {
        Ok(tag) => RunOutcome::Succeeded(match tag.strip_prefix("SELECT ") {
            Some("1") => "1 row".into(),
            Some(rows) => format!("{rows} rows"),
            None => tag,
        }),
        Err(error) => {
            RunOutcome::Failed(format!("{}:  {}", error.fields().severity.as_str(), error.message()))
        }
    };
    // A server that is shutting down accepts no new session, so a run interrupted by shutdown is left for the next
    // writer to resolve.
    tables::with_cron_transaction(instance, |tx| tables::end_run(tx, run, &outcome)).map(drop)
}

/// Opens the job's session. If the job's command cannot commit or roll back by itself, its single transaction is
/// started here, so that the XID can be recorded with the run.
fn open_job_session(instance: &Arc<Instance>, job: &Job) -> PgResult<(Session, Option<Xid>)> {
    if !matches!(&*job.host, "" | "localhost" | "127.0.0.1" | "::1") && !job.host.starts_with('/') {
        return Err(PgError::unsupported("a job on another server"));
    }
    let parameters = [("user", &*job.user), ("database", &*job.database), ("application_name", "pg_cron")];
    let mut session = tables::connect(instance, &parameters, false)?;
    check_superuser_jobs_allowed(session.tx(), session.info.is_login_superuser)?;
    session.fire_login_triggers()?;
    let statements = redoubt_sql::parse(&session.to_standard_conforming_text(&job.command)?)?;
    if statements.iter().any(|statement| statement.kind.as_dml().is_none()) {
        return Ok((session, None));
    }
    session.tx().ensure_transaction()?;
    let xid = session.tx().txn().xid()?;
    Ok((session, Some(xid)))
}

pub(crate) fn execute(mut session: Session, command: &str) -> PgResult<String> {
    let answer = run_without_client(&mut session, command, "a job");
    match session.transaction_status() {
        b'T' => Err(PgError::new(code::ACTIVE_SQL_TRANSACTION, "the job has left its transaction open")),
        _ => answer,
    }
}

/// Runs statements, discards their rows, and returns the last command tag. `place` names the caller in errors.
pub(crate) fn run_without_client(session: &mut Session, sql: &str, place: &'static str) -> PgResult<String> {
    let mut answer = LastResultClient(Ok(String::new()), place);
    session.handle().run_in_session(|| session.simple_query(sql, &mut answer))?;
    answer.0
}

/// A client that keeps the last command tag or error, and discards rows.
struct LastResultClient(PgResult<String>, &'static str);

impl Client for LastResultClient {
    fn command_complete(&mut self, tag: &str) {
        self.0 = Ok(tag.into());
    }

    fn send_report(&mut self, error: &PgError, _: &str) {
        self.0 = Err(error.clone());
    }

    fn data_row(&mut self, _: &[OutputColumn], _: &[Datum], _: &dyn Env) -> PgResult<()> {
        Ok(())
    }

    fn copy_in(&mut self, _: Format, _: usize) -> PgResult<()> {
        Err(PgError::unsupported(format!("COPY FROM STDIN in {}", self.1)))
    }

    fn read_copy_data(&mut self, _: &mut Vec<u8>) -> PgResult<CopyReadResult> {
        Ok(CopyReadResult::Done)
    }

    fn copy_data(&mut self, _: &[u8]) -> PgResult<()> {
        Err(PgError::unsupported(format!("COPY TO STDOUT in {}", self.1)))
    }

    fn row_description(&mut self, _: &[OutputColumn]) -> PgResult<()> {
        Ok(())
    }

    fn empty_query(&mut self) {}
    fn parameter_status(&mut self, _: &str, _: &str) {}
    fn parse_complete(&mut self) {}
    fn bind_complete(&mut self) {}
    fn close_complete(&mut self) {}
    fn no_data(&mut self) {}
    fn parameter_description(&mut self, _: &[Oid]) {}
    fn portal_suspended(&mut self) {}
    fn copy_out(&mut self, _: Format, _: usize) {}
    fn copy_done(&mut self) {}
    fn notification(&mut self, _: i32, _: &str, _: &str) -> PgResult<()> {
        Ok(())
    }
}
