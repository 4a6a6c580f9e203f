//! Functions that monitoring tools use to read PostgreSQL's control file and WAL file names. Fields with no counterpart
//! in Redoubt are NULL.

use super::{FunctionTable, make_record, session_functions};
use crate::instance::Instance;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{BOOL, INT4, INT8, NUMERIC, OID, PG_LSN, TEXT, TIMESTAMPTZ, XID};
use redoubt_functions::{CallContext, Datum};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use redoubt_txn::Xid;
use redoubt_version::Behavior;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "xid_age": transaction_age;
    "pg_control_system": control_system;
    "pg_control_checkpoint"(&Instance): control_checkpoint;
    "pg_control_init": control_init;
    "pg_control_recovery": control_recovery;
    "pg_get_wal_summarizer_state": summarizer_state;
    "pg_split_walfile_name": split_segment_name;
    "pg_walfile_name": |env, _, args| {
        crate::cluster::check_recovery_has_ended(env.tx.settings, "pg_walfile_name()")?;
        Ok(wal_file_and_offset(&args[0])?.0)
    };
    "pg_walfile_name_offset": |env, _, args| {
        crate::cluster::check_recovery_has_ended(env.tx.settings, "pg_walfile_name_offset()")?;
        let (name, offset) = wal_file_and_offset(&args[0])?;
        Ok(make_record([("file_name", TEXT, name), ("file_offset", INT4, offset)]))
    };
};

/// The timeline ID. A volume has only one timeline.
const TIMELINE_ID: i32 = 1;
/// The base-2 logarithm of `wal_segment_size`.
const WAL_SEGMENT_SIZE_LOG2: u32 = 24;

/// `age(xid)`. `relfrozenxid` and `datfrozenxid` always hold the first normal XID. Nothing ever needs freezing in
/// Redoubt, so the age of that XID is reported as 0.
fn transaction_age(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let now = env.tx.txn().top_xid().unwrap_or_else(|| env.session_info.shared.engine.txns().next_xid());
    Ok(Datum::Int4(match Xid::new(args[0].as_oid()?.into()) {
        Xid::FIRST_NORMAL => 0,
        xid if xid.is_normal() => now.low_32_bits().wrapping_sub(xid.low_32_bits()).cast_signed(),
        _ => i32::MAX,
    }))
}

fn control_system(env: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    let identifier = env.session_info.shared.engine.space().system_identifier();
    Ok(make_record([
        ("pg_control_version", INT4, Datum::Null),
        ("catalog_version_no", INT4, Datum::Int4(redoubt_catalog::CATALOG_VERSION as i32)),
        ("system_identifier", INT8, Datum::Int8(identifier.cast_signed())),
        ("pg_control_last_modified", TIMESTAMPTZ, Datum::Null),
    ]))
}

fn control_init(env: &StatementEnv<'_>, context: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    let setting = |name, parameter| (name, INT4, Datum::Int4(env.tx.settings.int(parameter) as i32));
    let all = make_record([
        ("max_data_alignment", INT4, Datum::Int4(align_of::<u64>() as i32)),
        setting("database_block_size", Parameter::BlockSize),
        setting("blocks_per_segment", Parameter::SegmentSize),
        setting("wal_block_size", Parameter::WalBlockSize),
        ("bytes_per_wal_segment", INT4, Datum::Int4(1 << WAL_SEGMENT_SIZE_LOG2)),
        // Including the terminating NUL byte.
        (
            "max_identifier_length",
            INT4,
            Datum::Int4(env.tx.settings.int(Parameter::MaxIdentifierLength) as i32 + 1),
        ),
        setting("max_index_columns", Parameter::MaxIndexKeys),
        ("max_toast_chunk_size", INT4, Datum::Null),
        ("large_object_chunk_size", INT4, Datum::Int4(redoubt_page::PAGE_BYTES as i32 / 4)),
        ("float8_pass_by_value", BOOL, Datum::Bool(true)),
        ("data_page_checksum_version", INT4, Datum::Int4(1)),
        ("default_char_signedness", BOOL, Datum::Bool(true)),
    ]);
    super::project_declared_row(env, context, all)
}

/// `pg_control_recovery`. An instance never has to reach a minimum LSN or a backup's end to be consistent, so all
/// values are zero.
fn control_recovery(_: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(make_record([
        ("min_recovery_end_lsn", PG_LSN, Datum::Lsn(0)),
        ("min_recovery_end_timeline", INT4, Datum::Int4(0)),
        ("backup_start_lsn", PG_LSN, Datum::Lsn(0)),
        ("backup_end_lsn", PG_LSN, Datum::Lsn(0)),
        ("end_of_backup_record_required", BOOL, Datum::Bool(false)),
    ]))
}

/// `pg_control_checkpoint`. Startup replays no log, so the durable LSN takes the role of PostgreSQL's checkpoint
/// location.
fn control_checkpoint(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    _: &[Datum],
) -> PgResult<Datum> {
    let lsn = Datum::Lsn(instance.durable_lsn().get());
    let next = env.session_info.shared.engine.txns().next_xid();
    let tracked = env.session_info.shared.engine.txns().tracked_commit_range()?;
    let [oldest_tracked, newest_tracked] = tracked.map_or([Datum::Null, Datum::Null], |tracked| {
        [tracked.oldest_xid, tracked.oldest_xid.max(Xid::new(next.get() - 1))]
            .map(|xid| Datum::Oid(xid.low_32_bits()))
    });
    Ok(make_record([
        ("checkpoint_lsn", PG_LSN, lsn.clone()),
        ("redo_lsn", PG_LSN, lsn.clone()),
        ("redo_wal_file", TEXT, wal_file_and_offset(&lsn)?.0),
        ("timeline_id", INT4, Datum::Int4(TIMELINE_ID)),
        ("prev_timeline_id", INT4, Datum::Int4(TIMELINE_ID)),
        ("full_page_writes", BOOL, Datum::Bool(false)),
        ("next_xid", TEXT, Datum::text(format!("{}:{}", next.get() >> 32, next.low_32_bits()))),
        ("next_oid", OID, Datum::Null),
        // Use the values of a PostgreSQL that has never created a multixact, because pganalyze's collector fails on
        // NULL.
        ("next_multixact_id", XID, Datum::Oid(1)),
        ("next_multi_offset", XID, Datum::Oid(0)),
        ("oldest_xid", XID, Datum::Oid(Xid::FIRST_NORMAL.low_32_bits())),
        ("oldest_xid_dbid", OID, Datum::Null),
        (
            "oldest_active_xid",
            XID,
            Datum::Oid(env.scope.snapshot.in_progress_xids().first().unwrap_or(&next).low_32_bits()),
        ),
        ("oldest_multi_xid", XID, Datum::Oid(1)),
        ("oldest_multi_dbid", OID, Datum::Null),
        ("oldest_commit_ts_xid", XID, oldest_tracked),
        ("newest_commit_ts_xid", XID, newest_tracked),
        ("checkpoint_time", TIMESTAMPTZ, Datum::TimestampTz(env.session_info.transaction_timestamp_us.get())),
    ]))
}

/// Returns the name of the WAL file that would contain an LSN in PostgreSQL, and the offset in that file. In version
/// 15, an LSN on a boundary belongs to the previous file.
fn wal_file_and_offset(position: &Datum) -> PgResult<(Datum, Datum)> {
    let Datum::Lsn(lsn) = position else { return Err(position.type_mismatch_error("pg_lsn")) };
    let last = Behavior::WalBoundaryStartsSegment.select_if_enabled(*lsn, lsn.wrapping_sub(1));
    let name = format!("{TIMELINE_ID:08X}{:08X}{:08X}", last >> 32, last as u32 >> WAL_SEGMENT_SIZE_LOG2);
    Ok((Datum::text(name), Datum::Int4((lsn % (1 << WAL_SEGMENT_SIZE_LOG2)) as i32)))
}

fn split_segment_name(_: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    let number = u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 24 && !name.starts_with('+'));
    let number = number.ok_or_else(|| {
        PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid WAL file name \"{name}\""))
    })?;
    let [timeline, high, low] = [64, 32, 0].map(|shift| i64::from((number >> shift) as u32));
    let segment = redoubt_functions::numeric::Numeric::from((high << (32 - WAL_SEGMENT_SIZE_LOG2)) + low);
    Ok(make_record([
        ("segment_number", NUMERIC, Datum::numeric(segment)),
        ("timeline_id", INT8, Datum::Int8(timeline)),
    ]))
}

/// `pg_get_wal_summarizer_state`. The summarizer never runs, because `summarize_wal` cannot be enabled.
fn summarizer_state(_: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(make_record([
        ("summarized_tli", INT8, Datum::Int8(0)),
        ("summarized_lsn", PG_LSN, Datum::Lsn(0)),
        ("pending_lsn", PG_LSN, Datum::Lsn(0)),
        ("summarizer_pid", INT4, Datum::Null),
    ]))
}
