//! The functions of the cumulative statistics system. Counters of events that cannot occur in Redoubt (checkpoints,
//! page writes) are 0, and values that are not tracked are NULL.

use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use crate::instance::Instance;
use crate::instance::statistics::{CumulativeStatistics, ResettableUsage};
use redoubt_buffer::{Fork, RelKey, RelationReadStats, UsageCounter};
use redoubt_catalog::RelKind;
use redoubt_catalog::rows::{PgClass, PgSubscription};
use redoubt_commands::vacuum::import;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::ChangeCounts;
use redoubt_functions::{CallContext, Datum, Oid, Rows, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::statistics::calls::FunctionCallStats;
use redoubt_statement::statistics::counters::TableActivity;
use redoubt_version::Behavior;

macro_rules! answers {
    ($($function:ident: $($symbol:literal),* $(,)?;)*) => {
        session_functions! { $($($symbol: $function;)*)* }
    };
}

pub(super) const COUNTER_FUNCTIONS: FunctionTable = session_functions! {
    "pg_stat_get_numscans": |env, _, args| sum_read_counters(env, args, &[UsageCounter::Scans]);
    "pg_stat_get_tuples_returned": |env, _, args| sum_read_counters(env, args, &[UsageCounter::RowsReturned]);
    "pg_stat_get_tuples_fetched": |env, _, args| sum_read_counters(env, args, &[UsageCounter::RowsFetched]);
    "pg_stat_get_xact_numscans": |env, _, args| Ok(count_datum(xact_scans(env, args)?.scan_count));
    "pg_stat_get_xact_tuples_returned": |env, _, args| Ok(count_datum(xact_scans(env, args)?.tuples_returned));
    "pg_stat_get_xact_tuples_fetched": |env, _, args| Ok(count_datum(xact_scans(env, args)?.tuples_fetched));
    "pg_stat_get_blocks_hit": |env, _, args| sum_read_counters(env, args, &[UsageCounter::BlocksHit]);
    "pg_stat_get_blocks_fetched": |env, _, args| sum_read_counters(env, args, &[UsageCounter::BlocksHit, UsageCounter::BlocksRead]);
    "pg_stat_get_tuples_inserted": |env, _, args| Ok(count_datum(table_counters(env, args)?.total_changes.inserted));
    "pg_stat_get_xact_tuples_inserted": |env, _, args| Ok(count_datum(xact_changes(env, args)?.inserted));
    "pg_stat_get_tuples_updated": |env, _, args| Ok(count_datum(table_counters(env, args)?.total_changes.updated));
    "pg_stat_get_xact_tuples_updated": |env, _, args| Ok(count_datum(xact_changes(env, args)?.updated));
    "pg_stat_get_tuples_hot_updated": |env, _, args| Ok(count_datum(table_counters(env, args)?.total_changes.hot_updated));
    "pg_stat_get_xact_tuples_hot_updated": |env, _, args| Ok(count_datum(xact_changes(env, args)?.hot_updated));
    "pg_stat_get_tuples_deleted": |env, _, args| Ok(count_datum(table_counters(env, args)?.total_changes.deleted));
    "pg_stat_get_xact_tuples_deleted": |env, _, args| Ok(count_datum(xact_changes(env, args)?.deleted));
    "pg_stat_get_live_tuples": |env, _, args| Ok(Datum::Int8(table_counters(env, args)?.live_rows.max(0)));
    "pg_stat_get_dead_tuples": |env, _, args| Ok(count_datum(table_counters(env, args)?.dead_rows));
    "pg_stat_get_mod_since_analyze": |env, _, args| Ok(count_datum(table_counters(env, args)?.changed_since_analyze));
    "pg_stat_get_ins_since_vacuum": |env, _, args| Ok(count_datum(table_counters(env, args)?.inserted_since_vacuum));
    "pg_stat_get_vacuum_count": |env, _, args| Ok(count_datum(table_counters(env, args)?.manual_and_auto_vacuums[0].count));
    "pg_stat_get_last_vacuum_time": |env, _, args| Ok(timestamp_or_null(table_counters(env, args)?.manual_and_auto_vacuums[0].last_run_at_us));
    "pg_stat_get_autovacuum_count": |env, _, args| Ok(count_datum(table_counters(env, args)?.manual_and_auto_vacuums[1].count));
    "pg_stat_get_last_autovacuum_time": |env, _, args| Ok(timestamp_or_null(table_counters(env, args)?.manual_and_auto_vacuums[1].last_run_at_us));
    "pg_stat_get_analyze_count": |env, _, args| Ok(count_datum(table_counters(env, args)?.manual_and_auto_analyzes[0].count));
    "pg_stat_get_last_analyze_time": |env, _, args| Ok(timestamp_or_null(table_counters(env, args)?.manual_and_auto_analyzes[0].last_run_at_us));
    "pg_stat_get_autoanalyze_count": |env, _, args| Ok(count_datum(table_counters(env, args)?.manual_and_auto_analyzes[1].count));
    "pg_stat_get_last_autoanalyze_time": |env, _, args| Ok(timestamp_or_null(table_counters(env, args)?.manual_and_auto_analyzes[1].last_run_at_us));
    "pg_stat_get_db_xact_commit"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::Commits]).map(count_datum);
    "pg_stat_get_db_xact_rollback"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::Rollbacks]).map(count_datum);
    "pg_stat_get_db_blocks_hit"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::BlocksHit]).map(count_datum);
    "pg_stat_get_db_blocks_fetched"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::BlocksHit, UsageCounter::BlocksRead]).map(count_datum);
    "pg_stat_get_db_tuples_returned"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::RowsReturned]).map(count_datum);
    "pg_stat_get_db_tuples_fetched"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::RowsFetched]).map(count_datum);
    "pg_stat_get_db_tuples_inserted"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::RowsInserted]).map(count_datum);
    "pg_stat_get_db_tuples_updated"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::RowsUpdated]).map(count_datum);
    "pg_stat_get_db_tuples_deleted"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::RowsDeleted]).map(count_datum);
    "pg_stat_get_db_temp_files"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::TempFiles]).map(count_datum);
    "pg_stat_get_db_temp_bytes"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::TempWrittenBytes]).map(count_datum);
    "pg_stat_get_db_deadlocks"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::Deadlocks]).map(count_datum);
    "pg_stat_get_db_sessions"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::Sessions]).map(count_datum);
    "pg_stat_get_db_sessions_abandoned"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::SessionsAbandoned]).map(count_datum);
    "pg_stat_get_db_sessions_fatal"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::SessionsFatal]).map(count_datum);
    "pg_stat_get_db_sessions_killed"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::SessionsKilled]).map(count_datum);
    "pg_stat_get_db_session_time"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::SessionUs]).map(milliseconds_datum);
    "pg_stat_get_db_active_time"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::StatementTimeUs]).map(milliseconds_datum);
    "pg_stat_get_db_idle_in_transaction_time"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::IdleInTransactionUs]).map(milliseconds_datum);
    "pg_stat_get_db_blk_read_time"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::BlockReadUs]).map(milliseconds_datum);
    "pg_stat_get_db_conflict_lock"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::LockConflicts]).map(count_datum);
    "pg_stat_get_db_conflict_snapshot"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::SnapshotConflicts]).map(count_datum);
    "pg_stat_get_db_conflict_all"(&Instance): |instance, _, _, args| sum_database_counters(instance, args, &[UsageCounter::LockConflicts, UsageCounter::SnapshotConflicts]).map(count_datum);
    "pg_stat_get_db_stat_reset_time"(&Instance): database_reset_time;
    "pg_stat_get_buf_alloc"(&Instance): |instance, _, _, _| Ok(count_datum(instance.lock_cumulative_statistics().bgwriter.usage[UsageCounter::BlocksRead]));
    "pg_stat_get_bgwriter_stat_reset_time"(&Instance): |instance, _, _, _| Ok(reset_time(instance, |totals| totals.bgwriter));
    "pg_stat_get_checkpointer_stat_reset_time"(&Instance): |instance, _, _, _| Ok(reset_time(instance, |totals| totals.checkpointer));
    "pg_stat_get_lastscan": |env, _, args| Ok(timestamp_or_null(with_read_stats(env, args[0].as_oid()?, RelationReadStats::last_scan_at_us)?.flatten()));
    "pg_stat_get_tuples_newpage_updated": |env, _, args| Ok(count_datum(table_counters(env, args)?.total_changes.new_page_updated));
    "pg_stat_get_xact_tuples_newpage_updated": |env, _, args| Ok(count_datum(xact_changes(env, args)?.new_page_updated));
    "pg_stat_get_total_vacuum_time": |env, _, args| Ok(milliseconds_datum(table_counters(env, args)?.manual_and_auto_vacuums[0].total_duration_us));
    "pg_stat_get_total_autovacuum_time": |env, _, args| Ok(milliseconds_datum(table_counters(env, args)?.manual_and_auto_vacuums[1].total_duration_us));
    "pg_stat_get_total_analyze_time": |env, _, args| Ok(milliseconds_datum(table_counters(env, args)?.manual_and_auto_analyzes[0].total_duration_us));
    "pg_stat_get_total_autoanalyze_time": |env, _, args| Ok(milliseconds_datum(table_counters(env, args)?.manual_and_auto_analyzes[1].total_duration_us));
    "pg_restore_relation_stats": import::restore_relation_stats;
    "pg_restore_attribute_stats": import::restore_attribute_stats;
    "pg_clear_relation_stats": import::clear_relation_stats;
    "pg_clear_attribute_stats": import::clear_attribute_stats;
    "pg_stat_get_function_calls": |env, _, args| function_statistic(env, args, |calls| count_datum(calls.count));
    "pg_stat_get_function_total_time": |env, _, args| function_statistic(env, args, |calls| milliseconds_datum(calls.total_time.as_micros() as u64));
    "pg_stat_get_function_self_time": |env, _, args| function_statistic(env, args, |calls| milliseconds_datum(calls.self_time.as_micros() as u64));
    "pg_stat_get_xact_function_calls": |env, _, args| xact_function_statistic(env, args, |calls| count_datum(calls.count));
    "pg_stat_get_xact_function_total_time": |env, _, args| xact_function_statistic(env, args, |calls| milliseconds_datum(calls.total_time.as_micros() as u64));
    "pg_stat_get_xact_function_self_time": |env, _, args| xact_function_statistic(env, args, |calls| milliseconds_datum(calls.self_time.as_micros() as u64));
    "pg_stat_have_stats": have_statistics;
    "pg_stat_reset_single_function_counters": |env, _, args| Ok(reset_function_statistics(env, Some(args[0].as_oid()?)));
    "pg_stat_reset"(&Instance): reset_database;
    "pg_stat_reset_shared"(&Instance): reset_shared;
    "pg_stat_reset_single_table_counters"(&Instance): reset_relation_counters;
};

#[rustfmt::skip]
pub(super) const BUILTINS: FunctionTable = answers! {
    always_zero:
        "pg_stat_get_db_conflict_tablespace", "pg_stat_get_db_conflict_bufferpin",
        "pg_stat_get_db_conflict_startup_deadlock", "pg_stat_get_bgwriter_timed_checkpoints",
        "pg_stat_get_bgwriter_requested_checkpoints", "pg_stat_get_bgwriter_buf_written_checkpoints",
        "pg_stat_get_bgwriter_buf_written_clean", "pg_stat_get_bgwriter_maxwritten_clean",
        "pg_stat_get_buf_written_backend", "pg_stat_get_buf_fsync_backend", "pg_stat_get_db_conflict_logicalslot",
        "pg_stat_get_checkpointer_num_timed", "pg_stat_get_checkpointer_num_requested",
        "pg_stat_get_checkpointer_num_performed", "pg_stat_get_checkpointer_restartpoints_timed",
        "pg_stat_get_checkpointer_restartpoints_requested", "pg_stat_get_checkpointer_restartpoints_performed",
        "pg_stat_get_checkpointer_buffers_written", "pg_stat_get_checkpointer_slru_written",
        "pg_stat_get_db_parallel_workers_to_launch", "pg_stat_get_db_parallel_workers_launched";
    always_zero_float:
        "pg_stat_get_db_blk_write_time", "pg_stat_get_checkpoint_write_time",
        "pg_stat_get_checkpoint_sync_time", "pg_stat_get_checkpointer_write_time", "pg_stat_get_checkpointer_sync_time";
    always_null:
        "pg_stat_get_db_checksum_failures", "pg_stat_get_db_checksum_last_failure",
        "pg_stat_get_snapshot_timestamp", "pg_stat_get_xact_blocks_fetched", "pg_stat_get_xact_blocks_hit";
    no_op:
        "pg_stat_clear_snapshot", "pg_stat_force_next_flush", "pg_stat_reset_slru";
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_stat_get_recovery_prefetch"(&Instance): recovery_prefetch_statistics;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

pub(super) fn count_datum(count: u64) -> Datum {
    Datum::Int8(count.cast_signed())
}

pub(super) fn milliseconds_datum(time_us: u64) -> Datum {
    Datum::Float8(time_us as f64 / 1000.0)
}

pub(super) fn timestamp_or_null(at_us: Option<i64>) -> Datum {
    at_us.map_or(Datum::Null, Datum::TimestampTz)
}

/// Returns the modification counters of a table.
fn table_counters(env: &Env<'_>, args: &[Datum]) -> PgResult<TableActivity> {
    let table = env.catalog.relation_by_oid(args[0].as_oid()?)?;
    Ok(table
        .map(|table| env.session_info.shared.table_counters.get((table.database, table.oid)))
        .unwrap_or_default())
}

fn function_statistic(
    env: &Env<'_>,
    args: &[Datum],
    field: impl FnOnce(&FunctionCallStats) -> Datum,
) -> PgResult<Datum> {
    let Some(function) = env.catalog.proc_by_oid(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    Ok(env
        .session_info
        .shared
        .table_counters
        .function_calls
        .lock()
        .get(&(env.session_info.database, function.oid))
        .map_or(Datum::Null, field))
}

/// Returns a statistic of a function's calls in the current transaction.
fn xact_function_statistic(
    env: &Env<'_>,
    args: &[Datum],
    field: impl FnOnce(&FunctionCallStats) -> Datum,
) -> PgResult<Datum> {
    Ok(env
        .tx
        .state
        .transaction_stats
        .borrow()
        .function_calls
        .get(&args[0].as_oid()?)
        .map_or(Datum::Null, field))
}

fn reset_function_statistics(env: &Env<'_>, only: Option<Oid>) -> Datum {
    for ((database, function), calls) in
        env.session_info.shared.table_counters.function_calls.lock().iter_mut()
    {
        if *database == env.session_info.database && only.is_none_or(|only| only == *function) {
            *calls = FunctionCallStats::default();
        }
    }
    Datum::Void
}

fn xact_changes(env: &Env<'_>, args: &[Datum]) -> PgResult<ChangeCounts> {
    let table = env.catalog.relation_by_oid(args[0].as_oid()?)?;
    Ok(table
        .map(|table| env.tx.state.transaction_stats.borrow().table_changes(table.oid))
        .unwrap_or_default())
}

fn xact_scans(env: &Env<'_>, args: &[Datum]) -> PgResult<redoubt_exec::ScanCounts> {
    let relation = env.catalog.relation_by_oid(args[0].as_oid()?)?.filter(|relation| relation.has_storage());
    Ok(relation
        .map(|relation| env.tx.state.transaction_stats.borrow().scan_stats.for_storage(relation.node))
        .unwrap_or_default())
}

/// Calls `look` with a relation's read counters. Returns `None` if the relation's storage has never been opened, and
/// therefore never read.
fn with_read_stats<T>(
    env: &Env<'_>,
    relation: Oid,
    look: impl FnOnce(&RelationReadStats) -> T,
) -> PgResult<Option<T>> {
    let key = match env.catalog.relation_by_oid(relation)? {
        Some(toast) if toast.kind == RelKind::ToastTable => {
            env.catalog.owner_of_toast(&toast)?.map(|table| RelKey { node: table.node, fork: Fork::Overflow })
        }
        other => other.filter(|relation| relation.has_storage()).map(|relation| RelKey::main(relation.node)),
    };
    let storage = key.and_then(|key| env.session_info.shared.engine.space().relation_if_open(key));
    Ok(storage.map(|storage| look(&storage.read_stats)))
}

fn sum_read_counters(env: &Env<'_>, args: &[Datum], counts: &[UsageCounter]) -> PgResult<Datum> {
    let sum = with_read_stats(env, args[0].as_oid()?, |reads| {
        counts.iter().map(|count| reads.total(*count)).sum()
    })?;
    Ok(count_datum(sum.unwrap_or(0)))
}

fn sum_database_counters(instance: &Instance, args: &[Datum], counts: &[UsageCounter]) -> PgResult<u64> {
    let totals = instance.lock_cumulative_statistics();
    Ok(totals
        .databases
        .get(&args[0].as_oid()?)
        .map_or(0, |total| counts.iter().map(|count| total.usage[*count]).sum()))
}

fn database_reset_time(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(timestamp_or_null(
        instance
            .lock_cumulative_statistics()
            .databases
            .get(&args[0].as_oid()?)
            .and_then(|total| total.reset_us),
    ))
}

fn reset_time(instance: &Instance, of: fn(&CumulativeStatistics) -> ResettableUsage) -> Datum {
    let total = of(&instance.lock_cumulative_statistics());
    timestamp_or_null(super::io_statistics::with_default_reset_time(instance, total).reset_us)
}

/// `pg_stat_have_stats`. A relation or database has statistics as long as it exists. A function has them from its first
/// tracked call on.
fn have_statistics(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (kind, database) = (args[0].as_str()?, args[1].as_oid()?);
    let object = match &args[2] {
        Datum::Int8(number) => Oid::try_from(*number).unwrap_or(Oid::MAX),
        other => other.as_oid()?,
    };
    Ok(Datum::Bool(match kind.to_ascii_lowercase().as_str() {
        "archiver" | "bgwriter" | "checkpointer" | "slru" | "wal" => true,
        "io" if Behavior::DetailedStatistics.is_enabled() => true,
        "database" => object == 0 && env.catalog.database_by_oid(database)?.is_some(),
        "relation" => {
            env.catalog.relation_by_oid(object)?.is_some_and(|relation| relation.database == database)
        }
        "function" => {
            database == env.session_info.database
                && !function_statistic(env, &[Datum::Oid(object)], |_| Datum::Void)?.is_null()
        }
        "replslot" => (object as usize) < env.session_info.shared.engine.txns().replication_slots().len(),
        "subscription" => env.catalog.scan::<PgSubscription>()?.iter().any(|row| row.oid == object),
        _ => {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("invalid statistics kind: \"{kind}\""),
            ));
        }
    }))
}

fn reset_relation(env: &Env<'_>, database: Oid, relation: Oid) -> PgResult<()> {
    env.session_info.shared.table_counters.remove((database, relation));
    with_read_stats(env, relation, |reads| reads.copy_from(&RelationReadStats::default())).map(drop)
}

/// Resets a relation's counters, and updates the reset time of its database. For a shared catalog, that database has
/// OID 0.
fn reset_relation_counters(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    let database =
        env.catalog.relation_by_oid(oid)?.map_or(env.session_info.database, |table| table.database);
    reset_relation(env, database, oid)?;
    let now_us = redoubt_functions::timestamp::now_us();
    instance.lock_cumulative_statistics().databases.entry(database).or_default().reset_us = Some(now_us);
    Ok(Datum::Void)
}

fn reset_database(instance: &Instance, env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    for class in env.catalog.scan::<PgClass>()?.iter().filter(|class| !class.relisshared) {
        reset_relation(env, env.session_info.database, class.oid)?;
    }
    instance.lock_cumulative_statistics().databases.entry(env.session_info.database).or_default().reset();
    Ok(reset_function_statistics(env, None))
}

fn reset_shared(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    let target = (!args[0].is_null()).then(|| args[0].as_str()).transpose()?;
    let known = Behavior::DetailedStatistics.select_if_enabled::<&[&str]>(
        &["archiver", "bgwriter", "checkpointer", "io", "recovery_prefetch", "slru", "wal"],
        &["archiver", "bgwriter", "recovery_prefetch", "wal"],
    );
    if let Some(other) = target.filter(|target| !known.contains(target)) {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("unrecognized reset target: \"{other}\""),
        ));
    }
    // The archiver's counters are not reset, because `/metrics` also reports them.
    let mut totals = instance.lock_cumulative_statistics();
    let CumulativeStatistics { wal, bgwriter, checkpointer, io_totals: io, .. } = &mut *totals;
    let all = io.iter_mut().map(|total| ("io", total)).chain([
        ("wal", wal),
        ("bgwriter", bgwriter),
        ("checkpointer", checkpointer),
    ]);
    all.filter(|(name, _)| target.is_none_or(|target| target == *name)).for_each(|(_, total)| total.reset());
    Ok(Datum::Void)
}

fn always_zero(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Int8(0))
}

fn always_zero_float(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Float8(0.0))
}

fn always_null(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Null)
}

/// Implements the statistics functions that have nothing to do in Redoubt, such as `pg_stat_clear_snapshot`: the
/// counters are always current, and there are no SLRU counters to reset.
fn no_op(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Void)
}

fn recovery_prefetch_statistics(
    instance: &Instance,
    _: &Env<'_>,
    _: &Context<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("stats_reset", types::TIMESTAMPTZ),
        ("prefetch", types::INT8),
        ("hit", types::INT8),
        ("skip_init", types::INT8),
        ("skip_new", types::INT8),
        ("skip_fpw", types::INT8),
        ("skip_rep", types::INT8),
        ("wal_distance", types::INT4),
        ("block_distance", types::INT4),
        ("io_depth", types::INT4),
    ]);
    let mut fields = vec![Datum::TimestampTz(instance.started_us())];
    fields.extend(std::iter::repeat_n(Datum::Int8(0), 6));
    fields.extend(std::iter::repeat_n(Datum::Int4(0), 3));
    Ok(rows_from_vec(vec![make_row(&desc, fields)]))
}
