//! Statistics of pages read and log written, per backend type and per session. An instance writes no pages. Values that
//! are not tracked are NULL.

use super::statistics::{count_datum, milliseconds_datum, timestamp_or_null};
use super::{
    FunctionTable, SrfTable, make_record, may_see_sessions, project_declared_row, rows_from_vec,
    session_functions, session_srfs,
};
use crate::instance::Instance;
use crate::instance::statistics::{BACKEND_TYPES, ResettableUsage, backend_type_index};
use redoubt_buffer::UsageCounter;
use redoubt_error::PgResult;
use redoubt_functions::numeric::Numeric;
use redoubt_functions::types::{FLOAT8, INT8, NUMERIC, TEXT, TIMESTAMPTZ};
use redoubt_functions::{CallContext, Datum, Rows};
use redoubt_statement::env::StatementEnv as Env;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_stat_get_wal"(&Instance): |instance, env, context, _| {
        let total = instance.lock_cumulative_statistics().wal;
        project_declared_row(env, context, pg_stat_wal_row(&with_default_reset_time(instance, total)))
    };
    "pg_stat_get_backend_wal"(&Instance): |instance, env, context, args| {
        project_declared_row(env, context, session_type_and_usage(instance, env, args)?.map_or(Datum::Null, |(_, total)| pg_stat_wal_row(&total)))
    };
    "pg_stat_reset_backend_stats"(&Instance): reset_session_statistics;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_stat_get_io"(&Instance): pg_stat_get_io;
    "pg_stat_get_backend_io"(&Instance): |instance, env, _, args| {
        Ok(rows_from_vec(session_type_and_usage(instance, env, args)?.iter().flat_map(|(kind, total)| io_rows(kind, total)).collect()))
    };
};

/// Uses the instance's start time as the reset time of counters that were never reset.
pub(super) fn with_default_reset_time(instance: &Instance, total: ResettableUsage) -> ResettableUsage {
    ResettableUsage { reset_us: total.reset_us.or(Some(instance.started_us())), ..total }
}

fn session_type_and_usage(
    instance: &Instance,
    env: &Env<'_>,
    args: &[Datum],
) -> PgResult<Option<(&'static str, ResettableUsage)>> {
    let Some((seen, lifeline)) = instance.refreshed_session_activity(args[0].as_int4()?) else {
        return Ok(None);
    };
    let total = *lifeline.cumulative_usage().lock();
    Ok(may_see_sessions(env, seen.user)?.then_some((BACKEND_TYPES[backend_type_index(&seen)], total)))
}

fn reset_session_statistics(
    instance: &Instance,
    _: &Env<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    if let Some((_, lifeline)) = instance.refreshed_session_activity(args[0].as_int4()?) {
        lifeline.cumulative_usage().lock().reset();
    }
    Ok(Datum::Void)
}

fn pg_stat_get_io(instance: &Instance, _: &Env<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let totals = instance.lock_cumulative_statistics().io_totals;
    Ok(rows_from_vec(
        BACKEND_TYPES
            .iter()
            .zip(totals)
            .flat_map(|(kind, total)| io_rows(kind, &with_default_reset_time(instance, total)))
            .collect(),
    ))
}

fn io_rows(kind: &str, ResettableUsage { usage, reset_us }: &ResettableUsage) -> [Datum; 2] {
    [("relation", 0, 0), ("wal", usage[UsageCounter::RedoRecords], usage[UsageCounter::RedoBytes])].map(
        |(object, writes, write_bytes)| {
            let of_pages = |value| if object == "relation" { value } else { Datum::Null };
            make_record([
                ("backend_type", TEXT, Datum::text(kind)),
                ("object", TEXT, Datum::text(object)),
                ("context", TEXT, Datum::text("normal")),
                ("reads", INT8, of_pages(count_datum(usage[UsageCounter::BlocksRead]))),
                (
                    "read_bytes",
                    NUMERIC,
                    of_pages(byte_count_datum(
                        usage[UsageCounter::BlocksRead] * redoubt_page::PAGE_BYTES as u64,
                    )),
                ),
                ("read_time", FLOAT8, of_pages(milliseconds_datum(usage[UsageCounter::BlockReadUs]))),
                ("writes", INT8, count_datum(writes)),
                ("write_bytes", NUMERIC, byte_count_datum(write_bytes)),
                ("write_time", FLOAT8, milliseconds_datum(0)),
                ("writebacks", INT8, of_pages(count_datum(0))),
                ("writeback_time", FLOAT8, of_pages(milliseconds_datum(0))),
                ("extends", INT8, Datum::Null),
                ("extend_bytes", NUMERIC, Datum::Null),
                ("extend_time", FLOAT8, Datum::Null),
                ("hits", INT8, of_pages(count_datum(usage[UsageCounter::BlocksHit]))),
                ("evictions", INT8, Datum::Null),
                ("reuses", INT8, Datum::Null),
                ("fsyncs", INT8, count_datum(0)),
                ("fsync_time", FLOAT8, milliseconds_datum(0)),
                ("stats_reset", TIMESTAMPTZ, timestamp_or_null(*reset_us)),
            ])
        },
    )
}

/// Builds a row of `pg_stat_wal`. Its write and sync counters are 0, because storage nodes write and flush the log.
fn pg_stat_wal_row(total: &ResettableUsage) -> Datum {
    make_record([
        ("wal_records", INT8, count_datum(total.usage[UsageCounter::RedoRecords])),
        ("wal_fpi", INT8, count_datum(0)),
        ("wal_bytes", NUMERIC, byte_count_datum(total.usage[UsageCounter::RedoBytes])),
        ("wal_buffers_full", INT8, count_datum(0)),
        ("wal_write", INT8, count_datum(0)),
        ("wal_sync", INT8, count_datum(0)),
        ("wal_write_time", FLOAT8, milliseconds_datum(0)),
        ("wal_sync_time", FLOAT8, milliseconds_datum(0)),
        ("stats_reset", TIMESTAMPTZ, timestamp_or_null(total.reset_us)),
    ])
}

fn byte_count_datum(count: u64) -> Datum {
    Datum::numeric(Numeric::from(count.cast_signed()))
}
