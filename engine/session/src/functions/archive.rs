//! `pg_create_restore_point`, `pg_switch_wal`, `redoubt_snapshot` and `pg_stat_archiver`.

use super::{FunctionTable, make_row, make_tuple_desc, session_functions};
use crate::cluster::check_may_control_wal;
use crate::instance::Instance;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, types};
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_create_restore_point"(&Instance): create_restore_point;
    "pg_switch_wal"(&Instance): switch_wal;
    "redoubt_snapshot"(&Instance): create_snapshot;
    "pg_stat_get_archiver"(&Instance): pg_stat_get_archiver;
};

const MAX_NAME_BYTES: usize = 63;

fn create_restore_point(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    check_may_control_wal(env.tx.settings)?;
    let name = args[0].as_str()?;
    if name.len() > MAX_NAME_BYTES {
        let message = format!("value too long for restore point (maximum {MAX_NAME_BYTES} characters)");
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    archive_now(instance, env, Some(name))?.ok_or_else(|| archiving_disabled_error("a restore point"))
}

fn archiving_disabled_error(purpose: &str) -> PgError {
    PgError::new(
        code::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("this server keeps no archive for {purpose}"),
    )
    .hint("Set archive_mode to \"on\" and restart the writer.")
}

fn create_snapshot(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let archiving = instance.archiver.get().ok_or_else(|| archiving_disabled_error("a snapshot"))?;
    redoubt_buffer::run_blocking(|| {
        let lsn = archiving.archive_now(None, &|| env.session_info.backend.check_for_interrupts())?;
        archiving.create_snapshot(args[0].as_str()?, lsn).map(|()| Datum::Lsn(lsn.get()))
    })
}

fn switch_wal(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    _: &[Datum],
) -> PgResult<Datum> {
    check_may_control_wal(env.tx.settings)?;
    Ok(archive_now(instance, env, None)?.unwrap_or_else(|| Datum::Lsn(instance.durable_lsn().get())))
}

/// Archives the log written so far and returns its end LSN, or `None` if archiving is off.
fn archive_now(instance: &Instance, env: &StatementEnv<'_>, point: Option<&str>) -> PgResult<Option<Datum>> {
    let Some(archiving) = instance.archiver.get() else { return Ok(None) };
    let check = || env.session_info.backend.check_for_interrupts();
    redoubt_buffer::run_blocking(|| archiving.archive_now(point, &check))
        .map(|lsn| Some(Datum::Lsn(lsn.get())))
}

fn pg_stat_get_archiver(
    instance: &Instance,
    _: &StatementEnv<'_>,
    _: &CallContext<'_>,
    _: &[Datum],
) -> PgResult<Datum> {
    let desc = make_tuple_desc(&[
        ("archived_count", types::INT8),
        ("last_archived_wal", types::TEXT),
        ("last_archived_time", types::TIMESTAMPTZ),
        ("failed_count", types::INT8),
        ("last_failed_wal", types::TEXT),
        ("last_failed_time", types::TIMESTAMPTZ),
        ("stats_reset", types::TIMESTAMPTZ),
    ]);
    let done = instance.archiver.get().map(|archiving| archiving.statistics()).unwrap_or_default();
    let (name, archived_us) = done.last_archived.unzip();
    let fields = vec![
        Datum::Int8(done.archived_count as i64),
        name.map_or(Datum::Null, Datum::text),
        archived_us.map_or(Datum::Null, Datum::TimestampTz),
        Datum::Int8(done.failed_count as i64),
        Datum::Null,
        done.last_failed_us.map_or(Datum::Null, Datum::TimestampTz),
        Datum::TimestampTz(instance.started_us()),
    ];
    Ok(make_row(&desc, fields))
}
