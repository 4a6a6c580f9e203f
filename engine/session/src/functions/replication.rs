//! Functions that report LSNs, instance roles and log streams: PostgreSQL's hot standby functions and their Aurora
//! counterparts.

use super::stream_processes::{WAL_RECEIVER_PROCESS_ID, wal_sender_process_id};
use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use crate::cluster::{ClusterStatus, Member, ReplayPauseState, Role, WaitCondition, cpu_percent, now_us};
use crate::instance::Instance;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{FLOAT4, INT4, INT8, INTERVAL, PG_LSN, TEXT, TIMESTAMPTZ, XID};
use redoubt_functions::{CallContext, Datum, Interval, Oid, Rows};
use redoubt_statement::branch_mode::BranchMode;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use std::time::Duration;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_current_wal_lsn"(&Instance): current_wal_lsn;
    "pg_current_wal_flush_lsn"(&Instance): current_wal_lsn;
    "pg_current_wal_insert_lsn"(&Instance): current_wal_lsn;
    "pg_is_in_recovery"(&Instance): |instance, env, _, _| Ok(Datum::Bool(cluster_status(instance, env).local_member.role == Role::Reader));
    "pg_is_wal_replay_paused"(&Instance): |instance, env, _, _| require_recovery_in_progress(env).map(|()| Datum::Bool(cluster_status(instance, env).pause_state != ReplayPauseState::NotPaused));
    "pg_get_wal_replay_pause_state"(&Instance): pause_state;
    "pg_wal_replay_pause"(&Instance): |instance, env, _, _| set_replay_paused(instance, env, true);
    "pg_wal_replay_resume"(&Instance): |instance, env, _, _| set_replay_paused(instance, env, false);
    "pg_last_wal_receive_lsn"(&Instance): |instance, env, _, _| Ok(lsn_on_reader(instance, env, |status| status.receiver.map(|at| at.received_lsn)));
    "pg_last_wal_replay_lsn"(&Instance): |instance, env, _, _| Ok(lsn_on_reader(instance, env, |_| None));
    "pg_last_xact_replay_timestamp"(&Instance): |instance, env, _, _| Ok(cluster_status(instance, env).last_commit_us.map_or(Datum::Null, Datum::TimestampTz));
    "pg_promote"(&Session): promote;
    "pg_stat_get_wal_receiver"(&Instance): pg_stat_get_wal_receiver;
    "aurora_db_instance_identifier"(&Instance): |instance, env, _, _| Ok(Datum::text(cluster_status(instance, env).local_member.name()));
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_stat_get_wal_senders"(&Instance): pg_stat_get_wal_senders;
    "aurora_replica_status"(&Instance): replica_status;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

/// Returns the cluster's status. A server without readers is reported as a cluster with one member.
fn cluster_status(instance: &Instance, env: &Env<'_>) -> ClusterStatus {
    if let Some(cluster) = instance.cluster() {
        return cluster.status();
    }
    let local_member = Member {
        id: 1,
        pid: std::process::id(),
        port: env.tx.settings.int(Parameter::Port) as u16,
        role: Role::Writer,
        lsn: instance.durable_lsn().get(),
        connections: instance.session_count(),
        cpu_percent: Some(cpu_percent()),
        at_us: now_us(),
        ..Member::default()
    };
    ClusterStatus { members: vec![local_member.clone()], local_member, ..ClusterStatus::default() }
}

fn require_recovery_in_progress(env: &Env<'_>) -> PgResult<()> {
    // A session in the past is read-only like a reader's, but nothing is being replayed.
    if crate::cluster::in_recovery(env.tx.settings) && !BranchMode::is_moment() {
        return Ok(());
    }
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is not in progress")
        .hint("Recovery control functions can only be executed during recovery."))
}

fn set_replay_paused(instance: &Instance, env: &Env<'_>, is_wanted: bool) -> PgResult<Datum> {
    require_recovery_in_progress(env)?;
    instance.cluster().expect("a reader is in a cluster").pause_replay(is_wanted);
    Ok(Datum::Void)
}

fn pause_state(instance: &Instance, env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    require_recovery_in_progress(env)?;
    Ok(Datum::text(match cluster_status(instance, env).pause_state {
        ReplayPauseState::NotPaused => "not paused",
        ReplayPauseState::Requested => "pause requested",
        ReplayPauseState::Paused => "paused",
    }))
}

fn current_wal_lsn(instance: &Instance, env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    crate::cluster::check_may_control_wal(env.tx.settings)?;
    Ok(Datum::Lsn(instance.durable_lsn().get()))
}

/// On a reader, returns the LSN that `ahead` picks from the cluster status, falling back to the LSN up to which commits
/// are visible. On a writer, returns the LSN at which replay ended, or NULL if it was not promoted.
fn lsn_on_reader(instance: &Instance, env: &Env<'_>, ahead: fn(&ClusterStatus) -> Option<u64>) -> Datum {
    let status = cluster_status(instance, env);
    if status.local_member.role == Role::Reader {
        Datum::Lsn(ahead(&status).unwrap_or(status.local_member.lsn))
    } else {
        status.replay_end_lsn.map_or(Datum::Null, Datum::Lsn)
    }
}

fn promote(session: &Session, env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    require_recovery_in_progress(env)?;
    let (waits, wait_s) = (args[0].as_bool()?, args[1].as_int4()?);
    if wait_s <= 0 {
        return Err(PgError::new(
            code::NUMERIC_VALUE_OUT_OF_RANGE,
            "\"wait_seconds\" must not be negative or zero",
        ));
    }
    session.instance.cluster().expect("a reader is in a cluster").request_promotion();
    Ok(Datum::Bool(
        !waits || session.wait_for_condition(WaitCondition::Promoted, Duration::from_secs(wait_s as u64))?,
    ))
}

pub(crate) fn make_record<const N: usize>(fields: [(&str, Oid, Datum); N]) -> Datum {
    let desc = make_tuple_desc(&fields.each_ref().map(|(name, type_oid, _)| (*name, *type_oid)));
    make_row(&desc, fields.map(|(_, _, value)| value).into())
}

fn pg_stat_get_wal_senders(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let status = cluster_status(instance, env);
    let rows = status.members.iter().filter_map(|member| {
        let sender = status.wal_senders.get(&member.run)?;
        let reported = |value| if sender.applied_lsn > 0 { value } else { Datum::Null };
        let lsn = reported(Datum::Lsn(sender.applied_lsn));
        let received_lsn = reported(Datum::Lsn(sender.received_lsn));
        let interval = |us: u64| reported(Datum::Interval(Interval { months: 0, days: 0, usecs: us as i64 }));
        let lag_us = member.effective_lag_us();
        // A reader that has fallen silent is not known to have received anything since.
        let silence_us = lag_us - member.lag_us;
        let receive_lag = interval(sender.receive_lag_us.saturating_add(silence_us).min(lag_us));
        Some(make_record([
            ("pid", INT4, Datum::Int4(wal_sender_process_id(member))),
            ("state", TEXT, Datum::text(if lsn.is_null() { "startup" } else { "streaming" })),
            ("sent_lsn", PG_LSN, Datum::Lsn(status.sent_lsn)),
            ("write_lsn", PG_LSN, received_lsn.clone()),
            ("flush_lsn", PG_LSN, received_lsn),
            ("replay_lsn", PG_LSN, lsn),
            ("write_lag", INTERVAL, receive_lag.clone()),
            ("flush_lag", INTERVAL, receive_lag),
            ("replay_lag", INTERVAL, interval(lag_us)),
            ("sync_priority", INT4, Datum::Int4(0)),
            ("sync_state", TEXT, Datum::text("async")),
            ("reply_time", TIMESTAMPTZ, reported(Datum::TimestampTz(sender.last_reply_us))),
        ]))
    });
    Ok(rows_from_vec(rows.chain(crate::replication::functions::wal_sender_rows(instance, env)?).collect()))
}

/// `pg_stat_get_wal_receiver`. A volume has a single timeline, and the stream has no slot or connection string.
fn pg_stat_get_wal_receiver(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    _: &[Datum],
) -> PgResult<Datum> {
    let status = cluster_status(instance, env);
    let Some(receiver) = status.receiver else { return Ok(Datum::Null) };
    let writer = status.members.iter().find(|member| member.role == Role::Writer);
    Ok(make_record([
        ("pid", INT4, Datum::Int4(WAL_RECEIVER_PROCESS_ID)),
        ("status", TEXT, Datum::text("streaming")),
        ("receive_start_lsn", PG_LSN, Datum::Lsn(receiver.start_lsn)),
        ("receive_start_tli", INT4, Datum::Int4(1)),
        ("written_lsn", PG_LSN, Datum::Lsn(receiver.received_lsn)),
        ("flushed_lsn", PG_LSN, Datum::Lsn(receiver.received_lsn)),
        ("received_tli", INT4, Datum::Int4(1)),
        ("last_msg_send_time", TIMESTAMPTZ, Datum::TimestampTz(receiver.sent_us)),
        ("last_msg_receipt_time", TIMESTAMPTZ, Datum::TimestampTz(receiver.received_us)),
        ("latest_end_lsn", PG_LSN, Datum::Lsn(receiver.received_lsn)),
        ("latest_end_time", TIMESTAMPTZ, Datum::TimestampTz(receiver.sent_us)),
        ("slot_name", TEXT, Datum::Null),
        ("sender_host", TEXT, super::text_or_null(writer.map(Member::name))),
        ("sender_port", INT4, writer.map_or(Datum::Null, |writer| Datum::Int4(writer.port.into()))),
        ("conninfo", TEXT, Datum::Null),
    ]))
}

fn replica_status(instance: &Instance, env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let status = cluster_status(instance, env);
    let rows = status.members.iter().filter(|member| member.role != Role::Starting).map(|member| {
        let sender = status.wal_senders.get(&member.run).filter(|sender| sender.applied_lsn > 0);
        let (session_id, lag) = match member.role {
            Role::Writer => ("MASTER_SESSION_ID".to_owned(), Datum::Null),
            _ => (member.run.to_string(), Datum::Float4(member.effective_lag_us() as f32 / 1000.0)),
        };
        make_record([
            ("server_id", TEXT, Datum::text(member.name())),
            ("session_id", TEXT, Datum::text(session_id)),
            ("durable_lsn", INT8, Datum::Int8(member.lsn as i64)),
            ("replica_lag_in_msec", FLOAT4, lag),
            ("last_update_timestamp", TIMESTAMPTZ, Datum::TimestampTz(member.at_us)),
            ("feedback_xmin", XID, sender.map_or(Datum::Null, |sender| Datum::Oid(sender.xmin as u32))),
            (
                "stream_start",
                TIMESTAMPTZ,
                sender.map_or(Datum::Null, |sender| Datum::TimestampTz(sender.started_us)),
            ),
            ("pid", INT4, Datum::Int4(member.pid as i32)),
            ("port", INT4, Datum::Int4(member.port.into())),
            ("connections", INT4, Datum::Int4(member.connections as i32)),
            ("cpu", FLOAT4, member.cpu_percent.map_or(Datum::Null, Datum::Float4)),
        ])
    });
    Ok(rows_from_vec(rows.collect()))
}
