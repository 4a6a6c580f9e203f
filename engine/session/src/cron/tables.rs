//! The SQL statements that the scheduler runs on the tables of `engine/extensions/scripts/pg_cron.sql`.

use crate::instance::Instance;
use crate::session::{Session, SessionStart};
use redoubt_catalog::rows::PgExtension;
use redoubt_error::{PgResult, code};
use redoubt_extensions::CronSchedule;
use redoubt_functions::timestamp::now_us;
use redoubt_functions::types::{BOOL, INT8, TEXT, TIMESTAMPTZ};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::{Xid, XidState};
use std::sync::Arc;

const BOOTSTRAP_SUPERUSER: Oid = 10;

pub(super) struct Job {
    pub id: i64,
    pub schedule: String,
    pub command: String,
    pub host: String,
    pub database: String,
    pub user: String,
    /// The time up to which the job's scheduled runs are done, or `None` while the job is inactive.
    pub runs_done_until_us: Option<i64>,
}

/// The result of a run, with its `return_message`.
pub(super) enum RunOutcome {
    Succeeded(String),
    Failed(String),
}

/// Runs a statement as the superuser, with user-defined operators and triggers disabled. A NULL parameter has type
/// `text`.
pub(super) fn query(tx: Transaction<'_>, sql: &str, values: &[Datum]) -> PgResult<Vec<Vec<Datum>>> {
    let types = Vec::from_iter(values.iter().map(|value| match value {
        Datum::Bool(_) => BOOL,
        Datum::Int8(_) => INT8,
        Datum::TimestampTz(_) => TIMESTAMPTZ,
        _ => TEXT,
    }));
    let run = || {
        tx.txn().advance_command()?;
        let (plan, mut rows) = (tx.internal_plan(sql, &types)?, Vec::new());
        StatementScope::current(tx)?.run_plan_with_callback(
            &plan,
            values,
            StatementCallerKind::Nested,
            ALL_ROWS,
            &mut |row| {
                rows.push(row.to_vec());
                Ok(())
            },
        )?;
        tx.txn().advance_command().map(|()| rows)
    };
    let settings = [("search_path", "pg_catalog, pg_temp"), ("session_replication_role", "replica")];
    tx.settings.with_temporary_values(&settings, || tx.run_as_owner(BOOTSTRAP_SUPERUSER, run))
}

pub(super) fn connect(
    instance: &Arc<Instance>,
    parameters: &[(&str, &str)],
    ignores_role_setting: bool,
) -> PgResult<Session> {
    let parameters = parameters.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    Session::start_client_or_worker(
        instance,
        SessionStart { parameters, ignores_role_setting, ..SessionStart::default() },
        true,
        None,
    )
}

/// Runs `work` in a transaction that sees all commits so far, and returns once it is durable. Does nothing if the
/// extension is not installed. No session is kept open, because that would prevent the instance from pausing.
pub(super) fn with_cron_transaction<T>(
    instance: &Arc<Instance>,
    work: impl FnOnce(Transaction<'_>) -> PgResult<T>,
) -> PgResult<Option<T>> {
    let (engine, settings) = (&instance.shared.engine, instance.settings());
    engine.pool().wait_durable(engine.txns().last_commit_lsn())?;
    let (user, _) = crate::login::role_and_database_names(instance, BOOTSTRAP_SUPERUSER)?;
    let parameters = [
        ("user", &*user),
        ("database", settings.text(Parameter::CronDatabaseName)),
        ("application_name", "pg_cron scheduler"),
        ("default_transaction_isolation", "read committed"),
        ("default_transaction_read_only", "off"),
    ];
    let mut session = match connect(instance, &parameters, true) {
        Err(error) if error.code() == code::UNDEFINED_DATABASE => return Ok(None),
        other => other?,
    };
    session.tx().ensure_transaction()?;
    let extensions = StatementScope::current(session.tx())?.catalog().scan::<PgExtension>()?;
    let is_installed = extensions.iter().any(|row| &*row.extname == "pg_cron");
    let result = is_installed.then(|| work(session.tx())).transpose()?;
    engine.pool().wait_durable(session.commit()?.unwrap_or_default())?;
    Ok(result)
}

/// Returns all jobs. The schedule of a job that is new, reactivated or rescheduled starts at the current time.
pub(super) fn read_jobs(tx: Transaction<'_>, launches: bool) -> PgResult<Vec<Job>> {
    const DELETE_STALE_PROGRESS_SQL: &str =
        "DELETE FROM cron.job_progress p WHERE runid IS NULL AND NOT EXISTS
        (SELECT FROM cron.job j WHERE j.jobid = p.jobid AND j.schedule = p.schedule AND active AND $1)";
    const INSERT_PROGRESS_SQL: &str =
        "INSERT INTO cron.job_progress SELECT jobid, schedule, now() FROM cron.job
        WHERE active AND $1 AND jobid NOT IN (SELECT jobid FROM cron.job_progress)";
    const SELECT_JOBS_SQL: &str = "SELECT jobid, schedule, command, nodename, database, username, done_until
        FROM cron.job LEFT JOIN cron.job_progress USING (jobid, schedule)";
    query(tx, DELETE_STALE_PROGRESS_SQL, &[Datum::Bool(launches)])?;
    query(tx, INSERT_PROGRESS_SQL, &[Datum::Bool(launches)])?;
    let job = |row: &Vec<Datum>| {
        Ok(Job {
            id: row[0].as_int8()?,
            schedule: row[1].as_str()?.into(),
            command: row[2].as_str()?.into(),
            host: row[3].as_str()?.into(),
            database: row[4].as_str()?.into(),
            user: row[5].as_str()?.into(),
            runs_done_until_us: if let Datum::TimestampTz(at_us) = row[6] { Some(at_us) } else { None },
        })
    };
    query(tx, SELECT_JOBS_SQL, &[])?.iter().map(job).collect()
}

/// Skips the runs that were due up to `until_us`, for the schedules that `is_affected` selects.
pub(super) fn skip_missed_runs(
    tx: Transaction<'_>,
    until_us: i64,
    is_affected: impl Fn(&CronSchedule) -> bool,
) -> PgResult<()> {
    const SELECT_BEHIND_SQL: &str = "SELECT jobid, schedule FROM cron.job_progress WHERE done_until < $1";
    const SKIP_MISSED_RUNS_SQL: &str = "UPDATE cron.job_progress
        SET done_until = greatest(done_until, $2),
            started = CASE WHEN runid IS NULL THEN started ELSE greatest(started, $2) END
        WHERE jobid = $1";
    for row in query(tx, SELECT_BEHIND_SQL, &[Datum::TimestampTz(until_us)])? {
        if CronSchedule::parse(row[1].as_str()?).is_ok_and(|schedule| is_affected(&schedule)) {
            query(tx, SKIP_MISSED_RUNS_SQL, &[row[0].clone(), Datum::TimestampTz(until_us)])?;
        }
    }
    Ok(())
}

/// Corrects the times up to which jobs count as done, if a clock that was ahead recorded them in the future. A job
/// whose last run is only slightly in the future does not repeat that run.
pub(super) fn reset_future_job_progress(tx: Transaction<'_>) -> PgResult<()> {
    const SELECT_FUTURE_PROGRESS_SQL: &str = "SELECT jobid, schedule FROM cron.job_progress WHERE runid IS NULL AND done_until > clock_timestamp()";
    const RESET_PROGRESS_SQL: &str = "UPDATE cron.job_progress
        SET done_until = least(done_until, CASE WHEN started BETWEEN $2 AND $3 THEN started ELSE $2 END) WHERE jobid = $1";
    for row in query(tx, SELECT_FUTURE_PROGRESS_SQL, &[])? {
        let tolerance_us =
            CronSchedule::parse(row[1].as_str()?).map_or(0, |schedule| schedule.max_backward_clock_jump_us());
        let now_us = now_us();
        query(
            tx,
            RESET_PROGRESS_SQL,
            &[row[0].clone(), Datum::TimestampTz(now_us), Datum::TimestampTz(now_us + tolerance_us)],
        )?;
    }
    Ok(())
}

/// Marks the run that is due at `due_us` as started, unless it is already done or the job has been removed. Returns the
/// run ID.
///
/// A run counts only for its own time, so the times that pass while it runs each get a run afterwards. An interval
/// counts from the start of the run instead.
pub(super) fn begin_run(
    tx: Transaction<'_>,
    job: &Job,
    due_us: i64,
    pid: Option<i32>,
    xid: Option<Xid>,
) -> PgResult<Option<i64>> {
    const MARK_STARTED_SQL: &str = "UPDATE cron.job_progress
        SET runid = nextval('cron.runid_seq'), xid = $3::int8,
            started = CASE WHEN $4 THEN greatest(now(), $2) ELSE $2 END
        WHERE jobid = $1 AND runid IS NULL AND done_until < $2 AND (SELECT active FROM cron.job WHERE jobid = $1)
        RETURNING runid";
    const UPDATE_RUN_DETAILS_SQL: &str =
        "INSERT INTO cron.job_run_details VALUES ($1, $2, $3::int4, $4, $5, $6, 'running', NULL, now())";
    let xid = xid.map_or(Datum::Null, |xid| Datum::Int8(xid.get().cast_signed()));
    let is_interval = CronSchedule::parse(&job.schedule)?.is_interval();
    let values = [Datum::Int8(job.id), Datum::TimestampTz(due_us), xid, Datum::Bool(is_interval)];
    let Some(row) = query(tx, MARK_STARTED_SQL, &values)?.pop() else { return Ok(None) };
    if tx.settings.bool(Parameter::CronLogRun) {
        let numbers =
            [Datum::Int8(job.id), row[0].clone(), pid.map_or(Datum::Null, |pid| Datum::Int8(pid.into()))];
        query(
            tx,
            UPDATE_RUN_DETAILS_SQL,
            &[numbers, [&*job.database, &job.user, &job.command].map(Datum::text)].concat(),
        )?;
    }
    row[0].as_int8().map(Some)
}

pub(super) fn end_run(tx: Transaction<'_>, run: i64, outcome: &RunOutcome) -> PgResult<()> {
    const MARK_DONE_SQL: &str =
        "UPDATE cron.job_progress SET runid = NULL, done_until = started WHERE runid = $1";
    const UPDATE_RUN_DETAILS_SQL: &str =
        "UPDATE cron.job_run_details SET status = $2, return_message = $3, end_time = now() WHERE runid = $1";
    query(tx, MARK_DONE_SQL, &[Datum::Int8(run)])?;
    let (status, message) = match outcome {
        RunOutcome::Succeeded(message) => ("succeeded", message),
        RunOutcome::Failed(message) => ("failed", message),
    };
    query(tx, UPDATE_RUN_DETAILS_SQL, &[Datum::Int8(run), Datum::text(status), Datum::text(&**message)])
        .map(drop)
}

/// Resolves the job runs that are recorded as started but that no thread is executing. A run has failed unless it
/// is known to have committed. As in pg_cron, it is not repeated.
pub(super) fn resolve_orphaned_runs(tx: Transaction<'_>, is_running: impl Fn(i64) -> bool) -> PgResult<()> {
    const SELECT_STARTED_RUNS_SQL: &str =
        "SELECT jobid, runid, xid FROM cron.job_progress WHERE runid IS NOT NULL";
    let failed = RunOutcome::Failed("server restarted".into());
    for row in query(tx, SELECT_STARTED_RUNS_SQL, &[])? {
        if is_running(row[0].as_int8()?) {
            continue;
        }
        let (run, xid) = (row[1].as_int8()?, row[2].as_int8().ok().map(|xid| Xid::new(xid.cast_unsigned())));
        match xid.map(|xid| tx.session_info.shared.engine.txns().xid_state_blocking(xid)).transpose()? {
            Some(XidState::Committed(_)) => end_run(tx, run, &RunOutcome::Succeeded("COMMIT".into()))?,
            _ => end_run(tx, run, &failed)?,
        }
    }
    Ok(())
}
