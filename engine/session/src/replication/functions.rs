//! SQL functions that manage replication slots, and those behind the slot views.

use super::decoding::{Decoder, MessageSink};
use super::{invalid_parameter_error, max_slot_wal_keep_bytes, reject_two_phase};
use crate::functions::{
    FunctionTable, SrfTable, make_record, make_row, make_tuple_desc, may_see_sessions,
    project_declared_columns, session_functions, session_srfs,
};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::StoreWriter;
use redoubt_functions::types::{
    BOOL, BYTEA, INT4, INT8, INTERVAL, NAME, OID, PG_LSN, TEXT, TIMESTAMPTZ, XID,
};
use redoubt_functions::{CallContext, Datum, Interval, Rows, TupleDesc, timestamp};
use redoubt_page::Lsn;
use redoubt_sql::replication::{Options, format_lsn};
use redoubt_statement::change_log::format::Message;
use redoubt_statement::env::StatementEnv as Env;
use redoubt_txn::{LoggedCommit, SlotDefinition, SlotStatistics, SlotStatus};

pub(crate) const BUILTINS: FunctionTable = session_functions! {
    "pg_create_logical_replication_slot"(&Session): create_logical_slot;
    "pg_copy_logical_replication_slot_a"(&Session): copy_logical_slot;
    "pg_copy_logical_replication_slot_b"(&Session): copy_logical_slot;
    "pg_copy_logical_replication_slot_c"(&Session): copy_logical_slot;
    "pg_drop_replication_slot"(&Session): |session, env, _, args| {
        require_replication_role(env)?;
        session.drop_slot(args[0].as_str()?, false).map(|()| Datum::Void)
    };
    "pg_get_replica_identity_index": identity_index;
    "redoubt_slot_lag_bytes": lag_bytes;
    "pg_replication_slot_advance"(&Session): advance_slot;
    "pg_logical_emit_message_text"(&Session): |session, env, _, args| emit_message(session, env, args, args[2].as_str()?.as_bytes());
    "pg_logical_emit_message_bytea"(&Session): |session, env, _, args| emit_message(session, env, args, args[2].as_bytes()?);
    "pg_stat_get_replication_slot": slot_statistics;
    "pg_stat_reset_replication_slot": reset_statistics;
};

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_get_replication_slots": pg_get_replication_slots;
    "pg_logical_slot_get_changes"(&Session): |session, env, _, args| decode_slot_changes(session, env, args, true, false);
    "pg_logical_slot_peek_changes"(&Session): |session, env, _, args| decode_slot_changes(session, env, args, false, false);
    "pg_logical_slot_get_binary_changes"(&Session): |session, env, _, args| decode_slot_changes(session, env, args, true, true);
    "pg_logical_slot_peek_binary_changes"(&Session): |session, env, _, args| decode_slot_changes(session, env, args, false, true);
};

/// Checks that the current role may use replication slots.
fn require_replication_role(env: &Env<'_>) -> PgResult<()> {
    if env.catalog.may_replicate(env.session_info.user_oid())? {
        return Ok(());
    }
    Err(PgError::new(
        code::INSUFFICIENT_PRIVILEGE,
        "must be superuser or replication role to use replication slots",
    ))
}

fn slot_status(env: &Env<'_>, name: &str) -> PgResult<SlotStatus> {
    let txns = env.session_info.shared.engine.txns();
    let found = txns.replication_slots().into_iter().find(|slot| slot.definition.name == name);
    found.ok_or_else(|| {
        PgError::new(code::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
    })
}

/// Returns the bytes of log that a slot retains. Returns NULL for a slot that is invalidated or dropped, so that a
/// listing does not fail during a concurrent drop.
fn lag_bytes(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let retained = slot_status(env, args[0].as_str()?).ok().and_then(|slot| slot.retained_bytes);
    Ok(retained.map_or(Datum::Null, |bytes| Datum::Int8(bytes.cast_signed())))
}

fn slot_lsn_row(name: &Datum, column: &str, lsn: Lsn) -> Datum {
    make_record([("slot_name", NAME, name.clone()), (column, PG_LSN, Datum::Lsn(lsn.get()))])
}

fn create_logical_slot(
    session: &Session,
    env: &Env<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    require_replication_role(env)?;
    let (name, plugin) = (args[0].as_str()?.into(), args[1].as_str()?.into());
    reject_two_phase(args[3].as_bool()?)?;
    let definition = SlotDefinition {
        name,
        plugin,
        database: env.session_info.database,
        is_temporary: args[2].as_bool()?,
        failover: args.get(4).map_or(Ok(false), Datum::as_bool)?,
    };
    Ok(slot_lsn_row(&args[0], "lsn", session.create_slot(definition)?.lsn()))
}

fn copy_logical_slot(
    session: &Session,
    env: &Env<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    require_replication_role(env)?;
    let source = slot_status(env, args[0].as_str()?)?.definition;
    session.check_slot_database(&source)?;
    let slot = session.reserve_slot(SlotDefinition {
        name: args[1].as_str()?.into(),
        is_temporary: args.get(2).map_or(Ok(source.is_temporary), Datum::as_bool)?,
        plugin: args.get(3).map_or(Ok(source.plugin.as_str()), Datum::as_str)?.into(),
        database: source.database,
        failover: false,
    })?;
    slot.start_as_copy_of(&source.name).map(|()| slot_lsn_row(&args[1], "lsn", slot.confirmed_lsn()))
}

fn advance_slot(session: &Session, env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    require_replication_role(env)?;
    let Datum::Lsn(target @ 1..) = args[1] else {
        return Err(invalid_parameter_error("invalid target WAL LSN"));
    };
    let slot = session.acquire_slot(args[0].as_str()?)?;
    if target < slot.confirmed_lsn().get() {
        let [target, least] = [target, slot.confirmed_lsn().get()].map(format_lsn);
        let message = format!("cannot advance replication slot to {target}, minimum is {least}");
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    slot.allow_client_without_position()?;
    env.session_info.backend.record_nontransactional_change(slot.confirm(Lsn::new(target))?);
    Ok(slot_lsn_row(&args[0], "end_lsn", slot.confirmed_lsn()))
}

fn identity_index(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(table) = env.catalog.relation_by_oid(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    Ok(env.scope.replica_identity_index(&table)?.map_or(Datum::Null, |index| Datum::Oid(index.oid)))
}

fn emit_message(session: &Session, env: &Env<'_>, args: &[Datum], content: &[u8]) -> PgResult<Datum> {
    session.check_not_in_recovery("pg_logical_emit_message()")?;
    let message = Message { prefix: args[1].as_str()?.into(), content: content.into() };
    Ok(Datum::Lsn(env.tx.log_message(&message, args[0].as_bool()?)?.get()))
}

struct RowSink {
    is_binary: bool,
    desc: TupleDesc,
    rows: StoreWriter,
}

impl MessageSink for RowSink {
    fn send(&mut self, lsn: Lsn, _: bool, commit: &LoggedCommit, data: Vec<u8>) -> PgResult<()> {
        let data = match self.is_binary {
            true => Datum::Bytea(data.into()),
            // A logical message may contain arbitrary bytes.
            false => Datum::text(String::from_utf8_lossy(&data).replace('\0', "\u{fffd}")),
        };
        self.rows.push([make_row(
            &self.desc,
            vec![Datum::Lsn(lsn.get()), Datum::Oid(commit.xid.low_32_bits()), data],
        )])
    }
}

fn decode_slot_changes(
    session: &Session,
    env: &Env<'_>,
    args: &[Datum],
    consumes: bool,
    is_binary: bool,
) -> PgResult<Rows> {
    require_replication_role(env)?;
    if args[0].is_null() {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "slot name must not be null"));
    }
    let (options, slot) = (plugin_options(&args[3])?, session.acquire_slot(args[0].as_str()?)?);
    slot.validate_start_position(Lsn::ZERO)?;
    let (mut decoder, end) = (Decoder::new(&slot, &options, env.scope)?, slot.log_end()?);
    if decoder.plugin.is_binary() && !is_binary {
        let (plugin, verb) = (&slot.definition.plugin, if consumes { "get" } else { "peek" });
        let message = format!(
            "logical decoding output plugin \"{plugin}\" produces binary output, but function \
             \"pg_logical_slot_{verb}_changes(name,pg_lsn,integer,text[])\" expects textual data"
        );
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let mut up_to = if let Datum::Lsn(lsn @ 1..) = args[1] { end.lsn.min(Lsn::new(lsn)) } else { end.lsn };
    let desc =
        make_tuple_desc(&[("lsn", PG_LSN), ("xid", XID), ("data", if is_binary { BYTEA } else { TEXT })]);
    let mut gathered = RowSink { is_binary, desc, rows: StoreWriter::new(env.tx.work_limits()) };
    while let Some(commit) = decoder.reader.next_commit(&end, up_to)? {
        decoder.decode(&commit, env.scope, &mut gathered)?;
        if matches!(args[2], Datum::Int4(limit @ 1..) if gathered.rows.store.len() >= limit as usize) {
            up_to = commit.end_lsn();
        }
    }
    if consumes {
        env.session_info.backend.record_nontransactional_change(slot.confirm(up_to)?);
    }
    Ok(gathered.rows.store.into_shared_result_set())
}

fn plugin_options(array: &Datum) -> PgResult<Options> {
    let Datum::Array(array) = array else {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "options array must not be null"));
    };
    let pair = |pair: &[Datum]| match pair {
        [Datum::Text(name), Datum::Text(value)] => Ok((name.to_string(), Some(value.to_string()))),
        [_] => Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "array must have even number of elements")),
        _ => Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "array must not contain nulls")),
    };
    array.elems.chunks(2).map(pair).collect()
}

/// `pg_get_replication_slots`. A slot does not hold back the removal of row versions, so it has no `xmin`.
fn pg_get_replication_slots(env: &Env<'_>, context: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let limit = max_slot_wal_keep_bytes(&env.tx.settings.borrow());
    let rows = env.session_info.shared.engine.txns().replication_slots().into_iter().map(|slot| {
        let room = limit.zip(slot.retained_bytes).map(|(limit, retained)| limit as i64 - retained as i64);
        make_record([
            ("slot_name", NAME, Datum::text(slot.definition.name)),
            ("plugin", NAME, Datum::text(slot.definition.plugin)),
            ("slot_type", TEXT, Datum::text("logical")),
            ("datoid", OID, Datum::Oid(slot.definition.database)),
            ("temporary", BOOL, Datum::Bool(slot.definition.is_temporary)),
            ("active", BOOL, Datum::Bool(slot.pid.is_some())),
            ("active_pid", INT4, slot.pid.map_or(Datum::Null, Datum::Int4)),
            ("xmin", XID, Datum::Null),
            ("catalog_xmin", XID, Datum::Null),
            (
                "restart_lsn",
                PG_LSN,
                slot.retained_bytes.and(slot.confirmed_lsn).map_or(Datum::Null, Datum::Lsn),
            ),
            ("confirmed_flush_lsn", PG_LSN, slot.confirmed_lsn.map_or(Datum::Null, Datum::Lsn)),
            (
                "wal_status",
                TEXT,
                Datum::text(if slot.retained_bytes.is_some() { "reserved" } else { "lost" }),
            ),
            ("safe_wal_size", INT8, room.map_or(Datum::Null, Datum::Int8)),
            ("two_phase", BOOL, Datum::Bool(false)),
            ("two_phase_at", PG_LSN, Datum::Null),
            ("inactive_since", TIMESTAMPTZ, slot.inactive_since_us.map_or(Datum::Null, Datum::TimestampTz)),
            ("conflicting", BOOL, Datum::Bool(false)),
            (
                "invalidation_reason",
                TEXT,
                slot.retained_bytes.map_or_else(|| Datum::text("wal_removed"), |_| Datum::Null),
            ),
            ("failover", BOOL, Datum::Bool(slot.definition.failover)),
            ("synced", BOOL, Datum::Bool(false)),
        ])
    });
    project_declared_columns(env, context, rows.collect())
}

/// `pg_stat_get_replication_slot`. Decoding never spills to disk or streams in-progress transactions, so those counters
/// are 0.
fn slot_statistics(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let counted = slot_status(env, args[0].as_str()?).map(|slot| slot.statistics).unwrap_or_default();
    let count = |name, value: u64| (name, INT8, Datum::Int8(value as i64));
    Ok(make_record([
        ("slot_name", TEXT, args[0].clone()),
        count("spill_txns", 0),
        count("spill_count", 0),
        count("spill_bytes", 0),
        count("stream_txns", 0),
        count("stream_count", 0),
        count("stream_bytes", 0),
        count("total_txns", counted.transaction_count),
        count("total_bytes", counted.change_bytes),
        ("stats_reset", TIMESTAMPTZ, counted.reset_time_us.map_or(Datum::Null, Datum::TimestampTz)),
    ]))
}

fn reset_statistics(env: &Env<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let txns = env.session_info.shared.engine.txns();
    let reset = SlotStatistics { reset_time_us: Some(timestamp::now_us()), ..SlotStatistics::default() };
    for slot in
        if args[0].is_null() { txns.replication_slots() } else { vec![slot_status(env, args[0].as_str()?)?] }
    {
        txns.update_slot_statistics(&slot.definition.name, |counted| *counted = reset)?;
    }
    Ok(Datum::Void)
}

/// Returns the rows of the replication connections for `pg_stat_get_wal_senders`.
pub(crate) fn wal_sender_rows(instance: &Instance, env: &Env<'_>) -> PgResult<Vec<Datum>> {
    let mut rows = Vec::new();
    for (pid, activity) in instance.activities() {
        let Some(progress) = activity.wal_sender_progress else { continue };
        let is_shown = may_see_sessions(env, activity.user)?;
        let shown = |value| if is_shown { value } else { Datum::Null };
        let lsn = |name, lsn| (name, PG_LSN, if lsn == 0 { Datum::Null } else { shown(Datum::Lsn(lsn)) });
        let interval = |usecs| shown(Datum::Interval(Interval { months: 0, days: 0, usecs }));
        let [write_lag, flush_lag, replay_lag] =
            progress.lags_us.map(|lag| lag.map_or(Datum::Null, interval));
        rows.push(make_record([
            ("pid", INT4, Datum::Int4(pid)),
            ("state", TEXT, shown(Datum::text(progress.state.unwrap_or("startup")))),
            lsn("sent_lsn", progress.sent_lsn),
            lsn("write_lsn", progress.write_flush_apply_lsns[0]),
            lsn("flush_lsn", progress.write_flush_apply_lsns[1]),
            lsn("replay_lsn", progress.write_flush_apply_lsns[2]),
            ("write_lag", INTERVAL, write_lag),
            ("flush_lag", INTERVAL, flush_lag),
            ("replay_lag", INTERVAL, replay_lag),
            ("sync_priority", INT4, shown(Datum::Int4(0))),
            ("sync_state", TEXT, shown(Datum::text("async"))),
            ("reply_time", TIMESTAMPTZ, shown(progress.replied_us.map_or(Datum::Null, Datum::TimestampTz))),
        ]));
    }
    Ok(rows)
}
