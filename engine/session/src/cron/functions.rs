//! The functions of the schema `cron`. They modify `cron.job` on behalf of roles that cannot do so directly, so they
//! check who owns each job.

use super::tables::query;
use crate::functions::{FunctionTable, session_functions};
use crate::instance::Instance;
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::CronSchedule;
use redoubt_functions::Datum;
use redoubt_statement::env::StatementEnv as Env;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pg_cron:schedule": |env, _, args| schedule(env, &[&[Datum::Null], args].concat());
    "pg_cron:schedule_named": |env, _, args| require_not_null(&args[0], "job_name").and_then(|_| schedule(env, args));
    "pg_cron:alter_job": |env, _, args| alter_job(env, args);
    "pg_cron:unschedule": |env, _, args| unschedule(env, &args[0]);
    "pg_cron:reload_jobs"(&Instance): |instance, env, _, _| reload_jobs(instance, env);
};

/// Creates or updates a job. The arguments are name, schedule and command, optionally followed by database, role and
/// the active flag.
fn schedule(env: &Env<'_>, args: &[Datum]) -> PgResult<Datum> {
    const UPSERT_JOB_SQL: &str =
        "INSERT INTO cron.job (jobname, schedule, command, database, username, active)
        VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (jobname, username)
        DO UPDATE SET schedule = $2, command = $3, database = $4 RETURNING jobid";
    if !env.tx.settings.borrow().preloads_library("pg_cron") {
        let message = "pg_cron must be loaded via shared_preload_libraries";
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    CronSchedule::parse(require_not_null(&args[1], "schedule")?.as_str()?)?;
    require_not_null(&args[2], "command")?;
    let or = |at: usize, default| args.get(at).filter(|value| !value.is_null()).cloned().unwrap_or(default);
    let database = or(3, Datum::Text(env.session_info.database_name.clone()));
    let user = or(4, Datum::Text(env.session_info.current_user()));
    check_may_schedule_as_user(env, database.as_str()?, user.as_str()?)?;
    let rows =
        query(env.tx, UPSERT_JOB_SQL, &[&args[..3], &[database, user, or(5, Datum::Bool(true))]].concat())?;
    Ok(rows.into_iter().flatten().next().unwrap_or(Datum::Null))
}

fn alter_job(env: &Env<'_>, args: &[Datum]) -> PgResult<Datum> {
    const UPDATE_JOB_SQL: &str = "UPDATE cron.job SET schedule = coalesce($2, schedule), command = coalesce($3, command),
        database = coalesce($4, database), username = coalesce($5, username), active = coalesce($6::bool, active)
        WHERE jobid = $1 AND (username = $7 OR $8) RETURNING database, username";
    let id = require_not_null(&args[0], "job_id")?.as_int8()?;
    if args[1..].iter().all(Datum::is_null) {
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "no updates specified"));
    }
    if !args[1].is_null() {
        CronSchedule::parse(args[1].as_str()?)?;
    }
    if !args[4].is_null() {
        check_may_act_as_user(env, args[4].as_str()?)?;
    }
    let caller = [Datum::Text(env.session_info.current_user()), Datum::Bool(env.session_info.is_superuser())];
    let missing =
        || PgError::new(code::UNDEFINED_OBJECT, format!("Job {id} does not exist or you don't own it"));
    let row = query(env.tx, UPDATE_JOB_SQL, &[args, &caller].concat())?.pop().ok_or_else(missing)?;
    if !args[3].is_null() || !args[4].is_null() {
        check_may_schedule_as_user(env, row[0].as_str()?, row[1].as_str()?)?;
    }
    Ok(Datum::Void)
}

/// Deletes a job by ID or by name. A name only matches the caller's own jobs, even for a superuser.
fn unschedule(env: &Env<'_>, job: &Datum) -> PgResult<Datum> {
    let (column, shown, of_anybody) = match job {
        Datum::Int8(id) => ("jobid", id.to_string(), env.session_info.is_superuser()),
        name => ("jobname", format!("'{}'", name.as_str()?), false),
    };
    let delete = format!("DELETE FROM cron.job WHERE {column} = $1 AND (username = $2 OR $3) RETURNING true");
    let rows = query(
        env.tx,
        &delete,
        &[job.clone(), Datum::Text(env.session_info.current_user()), Datum::Bool(of_anybody)],
    )?;
    let missing =
        || PgError::new(code::UNDEFINED_OBJECT, format!("could not find valid entry for job {shown}"));
    rows.into_iter().flatten().next().ok_or_else(missing)
}

/// Makes the scheduler reread the jobs when this transaction ends.
fn reload_jobs(instance: &Instance, env: &Env<'_>) -> PgResult<Datum> {
    if env.tx.settings.borrow().preloads_library("pg_cron") {
        instance.cron.state.lock().modifying_xids.extend(env.session_info.backend.top_xid());
    }
    Ok(Datum::Void)
}

fn require_not_null<'a>(value: &'a Datum, name: &str) -> PgResult<&'a Datum> {
    match value {
        Datum::Null => Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, format!("{name} can not be NULL"))),
        _ => Ok(value),
    }
}

fn permission_denied(message: impl Into<String>) -> PgResult<()> {
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
}

fn check_may_act_as_user(env: &Env<'_>, user: &str) -> PgResult<()> {
    if user == &*env.session_info.current_user() || env.session_info.is_superuser() {
        return Ok(());
    }
    permission_denied("must be superuser to create a job for another role")
}

/// Checks that the caller may schedule a job to run as `user` in `database`.
fn check_may_schedule_as_user(env: &Env<'_>, database: &str, user: &str) -> PgResult<()> {
    check_may_act_as_user(env, user)?;
    let no_role = || PgError::new(code::UNDEFINED_OBJECT, format!("role \"{user}\" does not exist"));
    let role = env.catalog.role_by_name(user)?.ok_or_else(no_role)?;
    if !role.rolcanlogin {
        return permission_denied(format!("role \"{user}\" can not log in"));
    }
    let no_database =
        || PgError::new(code::UNDEFINED_DATABASE, format!("database \"{database}\" does not exist"));
    let row = env.catalog.database_by_name(database)?.ok_or_else(no_database)?;
    if !env
        .catalog
        .privileges_on_object(role.oid, AclObjectKind::Database, row.datdba, row.datacl.as_ref())?
        .contains(Privileges::CONNECT)
    {
        return permission_denied(format!("User {user} does not have CONNECT privilege on {database}"));
    }
    check_superuser_jobs_allowed(env.tx, role.rolsuper)
}

pub(super) fn check_superuser_jobs_allowed(tx: Transaction<'_>, is_superuser: bool) -> PgResult<()> {
    match is_superuser && !tx.settings.bool(Parameter::CronEnableSuperuserJobs) {
        true => permission_denied("cannot schedule jobs as superuser"),
        false => Ok(()),
    }
}
