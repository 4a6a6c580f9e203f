//! Statistics of pages read and log written, per backend type and per session. An instance writes no pages. Values that
//! are not tracked are NULL.

use super::statistics::{milliseconds, number, timestamp_or_null};
use super::{
    FunctionTable, SetFunctionTable, all_rows, may_see, project_declared_row, record, session_functions,
    session_sets,
};
use crate::instance::statistics::{BACKEND_TYPES, Total, backend_type};
use crate::session::Session;
use redoubt_buffer::Count;
use redoubt_error::PgResult;
use redoubt_functions::numeric::Numeric;
use redoubt_functions::types::{FLOAT8, INT8, NUMERIC, TEXT, TIMESTAMPTZ};
use redoubt_functions::{CallContext, Datum, Rows};
use redoubt_statement::env::StatementEnv as Env;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_stat_get_wal": |env, context, _| {
        let total = Session::from_tx(env.tx).instance.totals().wal;
        project_declared_row(env, context, wal_row(&with_default_reset_time(env, total)))
    };
    "pg_stat_get_backend_wal": |env, context, args| {
        project_declared_row(env, context, session_totals(env, args)?.map_or(Datum::Null, |(_, total)| wal_row(&total)))
    };
    "pg_stat_reset_backend_stats": reset_session;
};

pub(super) const SET_FUNCTIONS: SetFunctionTable = session_sets! {
    "pg_stat_get_io": io;
    "pg_stat_get_backend_io": |env, _, args| {
        Ok(all_rows(session_totals(env, args)?.iter().flat_map(|(kind, total)| io_rows(kind, total)).collect()))
    };
};

/// Uses the instance's start time as the reset time of counters that were never reset.
pub(super) fn with_default_reset_time(env: &Env<'_>, total: Total) -> Total {
    Total { reset_us: total.reset_us.or(Some(Session::from_tx(env.tx).instance.started_us())), ..total }
}

fn session_totals(env: &Env<'_>, args: &[Datum]) -> PgResult<Option<(&'static str, Total)>> {
    let Some((seen, lifeline)) = Session::from_tx(env.tx).instance.session_with_totals(args[0].as_int4()?)
    else {
        return Ok(None);
    };
    let total = *lifeline.total().lock();
    Ok(may_see(env, seen.user)?.then_some((BACKEND_TYPES[backend_type(&seen)], total)))
}

fn reset_session(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    if let Some((_, lifeline)) = Session::from_tx(env.tx).instance.session_with_totals(args[0].as_int4()?) {
        lifeline.total().lock().reset();
    }
    Ok(Datum::Void)
}

fn io(env: &Env<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let totals = Session::from_tx(env.tx).instance.totals().io;
    Ok(all_rows(
        BACKEND_TYPES
            .iter()
            .zip(totals)
            .flat_map(|(kind, total)| io_rows(kind, &with_default_reset_time(env, total)))
            .collect(),
    ))
}

fn io_rows(kind: &str, Total { used, reset_us }: &Total) -> [Datum; 2] {
    [("relation", 0, 0), ("wal", used[Count::RedoRecords], used[Count::RedoBytes])].map(
        |(object, writes, write_bytes)| {
            let of_pages = |value| if object == "relation" { value } else { Datum::Null };
            record([
                ("backend_type", TEXT, Datum::text(kind)),
                ("object", TEXT, Datum::text(object)),
                ("context", TEXT, Datum::text("normal")),
                ("reads", INT8, of_pages(number(used[Count::BlocksRead]))),
                (
                    "read_bytes",
                    NUMERIC,
                    of_pages(bytes(used[Count::BlocksRead] * redoubt_page::PAGE_BYTES as u64)),
                ),
                ("read_time", FLOAT8, of_pages(milliseconds(used[Count::BlockReadUs]))),
                ("writes", INT8, number(writes)),
                ("write_bytes", NUMERIC, bytes(write_bytes)),
                ("write_time", FLOAT8, milliseconds(0)),
                ("writebacks", INT8, of_pages(number(0))),
                ("writeback_time", FLOAT8, of_pages(milliseconds(0))),
                ("extends", INT8, Datum::Null),
                ("extend_bytes", NUMERIC, Datum::Null),
                ("extend_time", FLOAT8, Datum::Null),
                ("hits", INT8, of_pages(number(used[Count::BlocksHit]))),
                ("evictions", INT8, Datum::Null),
                ("reuses", INT8, Datum::Null),
                ("fsyncs", INT8, number(0)),
                ("fsync_time", FLOAT8, milliseconds(0)),
                ("stats_reset", TIMESTAMPTZ, timestamp_or_null(*reset_us)),
            ])
        },
    )
}

/// Builds a row of `pg_stat_wal`. Its write and sync counters are 0, because storage nodes write and flush the log.
fn wal_row(total: &Total) -> Datum {
    record([
        ("wal_records", INT8, number(total.used[Count::RedoRecords])),
        ("wal_fpi", INT8, number(0)),
        ("wal_bytes", NUMERIC, bytes(total.used[Count::RedoBytes])),
        ("wal_buffers_full", INT8, number(0)),
        ("wal_write", INT8, number(0)),
        ("wal_sync", INT8, number(0)),
        ("wal_write_time", FLOAT8, milliseconds(0)),
        ("wal_sync_time", FLOAT8, milliseconds(0)),
        ("stats_reset", TIMESTAMPTZ, timestamp_or_null(total.reset_us)),
    ])
}

fn bytes(count: u64) -> Datum {
    Datum::numeric(Numeric::from(count.cast_signed()))
}
