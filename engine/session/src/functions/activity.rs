//! Functions that show and signal other sessions: `pg_stat_activity`, `pg_locks`, `pg_cancel_backend` and
//! `pg_terminate_backend`.

use super::stream_processes::{StreamProcess, stream_processes};
use super::{
    FunctionTable, SrfTable, make_row, make_tuple_desc, rows_from_vec, session_functions, session_srfs,
};
use crate::activity::Activity;
use crate::instance::Instance;
use crate::session::Session;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{CallContext, Datum, Oid, Rows, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::privileges::versioned_permission_error;
use redoubt_txn::progress::Command;
use redoubt_txn::{Interrupt, LockInfo, LockTag, PredicateLock, PredicateLockExtent};
use redoubt_version::Behavior;
use std::time::{Duration, Instant};

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_cancel_backend"(&Instance): pg_cancel_backend;
    "pg_terminate_backend"(&Instance): pg_terminate_backend;
    "pg_stat_get_backend_pid"(&Instance): backend_pid;
    "pg_stat_get_backend_dbid"(&Instance): backend_database;
    "pg_stat_get_backend_userid"(&Instance): backend_user;
    "pg_stat_get_backend_activity"(&Instance): backend_query;
    "pg_stat_get_backend_start"(&Instance): backend_start;
    "pg_stat_get_backend_activity_start"(&Instance): backend_query_start;
    "pg_stat_get_backend_xact_start"(&Instance): backend_xact_start;
    "pg_stat_get_backend_client_addr"(&Instance): backend_client_address;
    "pg_stat_get_backend_client_port"(&Instance): backend_client_port;
    "pg_stat_get_backend_wait_event_type"(&Instance): backend_wait_type;
    "pg_stat_get_backend_wait_event"(&Instance): backend_wait_event;
    "pg_stat_get_db_numbackends"(&Instance): database_session_count;
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_stat_get_activity"(&Session): pg_stat_get_activity;
    "pg_stat_get_backend_idset"(&Instance): backend_ids;
    "pg_stat_get_progress_info"(&Instance): pg_stat_get_progress_info;
    "pg_get_wait_events": wait_events;
    "pg_lock_status": pg_lock_status;
    "redoubt_session_memory"(&Instance): session_memory;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

fn pg_cancel_backend(instance: &Instance, env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    signal_backend(instance, env, args[0].as_int4()?, Interrupt::Cancel)
}

/// `pg_terminate_backend(pid, timeout)`. With a timeout, it waits until the session has exited.
fn pg_terminate_backend(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let timeout_ms = args.get(1).map_or(Ok(0), Datum::as_int8)?;
    if timeout_ms < 0 {
        return Err(PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "\"timeout\" must not be negative"));
    }
    const POLL_INTERVAL: Duration = Duration::from_millis(10);
    let (pid, began, backend) = (args[0].as_int4()?, Instant::now(), &env.session_info.backend);
    let is_told = signal_backend(instance, env, pid, Interrupt::Terminate)?;
    while timeout_ms > 0 && instance.activities().iter().any(|(other, _)| *other == pid) {
        if began.elapsed() >= Duration::from_millis(timeout_ms as u64) {
            env.tx.warn(
                code::WARNING,
                format!("backend with PID {pid} did not terminate within {timeout_ms} milliseconds"),
            );
            return Ok(Datum::Bool(false));
        }
        redoubt_buffer::run_blocking(|| {
            backend.interrupts().wait(Some(Instant::now() + POLL_INTERVAL), || false)
        });
        backend.check_for_interrupts()?;
    }
    Ok(is_told)
}

fn signal_backend(instance: &Instance, env: &Env<'_>, pid: i32, interrupt: Interrupt) -> PgResult<Datum> {
    let all = instance.activities();
    let Some((_, other)) = all.iter().find(|(known, _)| *known == pid) else {
        let message = format!("PID {pid} is not a PostgreSQL server process");
        env.tx.notice(PgError::report(Severity::Warning, code::WARNING, message));
        return Ok(Datum::Bool(false));
    };
    const ROLE_PG_SIGNAL_AUTOVACUUM_WORKER: Oid = 6392;
    if !other.is_background
        || other.is_forwarded
        || !env.catalog.has_privileges_of(env.session_info.user_oid(), ROLE_PG_SIGNAL_AUTOVACUUM_WORKER)?
    {
        check_may_signal(env, other.user, interrupt)?;
    }
    let is_told = instance.interrupt(pid, interrupt, None);
    // If the session has signaled itself, the interrupt takes effect immediately.
    env.session_info.backend.check_for_interrupts()?;
    Ok(Datum::Bool(is_told))
}

/// Checks that the current role may interrupt the sessions of `user`.
///
/// # Errors
/// Fails with `42501` if it may not.
pub(crate) fn check_may_signal(env: &Env<'_>, user: Oid, interrupt: Interrupt) -> PgResult<()> {
    const ROLE_PG_SIGNAL_BACKEND: Oid = 4200;
    let (verb, done, object, objects) = match interrupt {
        Interrupt::Cancel => ("cancel", "canceled", "query", "queries"),
        _ => ("terminate", "terminated", "process", "processes"),
    };
    let action = format!("{verb} {object}");
    if env.catalog.is_superuser(user)? && !env.session_info.is_superuser() {
        let who_may =
            format!("the SUPERUSER attribute may {verb} {objects} of roles with the SUPERUSER attribute");
        return Err(versioned_permission_error(
            format!("must be a superuser to {verb} superuser {object}"),
            &action,
            &who_may,
        ));
    }
    let own = env.session_info.user_oid();
    if !env.catalog.has_privileges_of(own, user)?
        && !env.catalog.has_privileges_of(own, ROLE_PG_SIGNAL_BACKEND)?
    {
        let (role, others) = (format!("the role whose {object} is being {done}"), "pg_signal_backend");
        let who_may = format!(
            "privileges of {role} or with privileges of the \"{others}\" role may {verb} this {object}"
        );
        return Err(versioned_permission_error(
            format!("must be a member of {role} or member of {others}"),
            &action,
            &who_may,
        ));
    }
    Ok(())
}

/// Converts a timestamp to a datum, with 0 as NULL.
fn timestamp_or_null(us: i64) -> Datum {
    if us == 0 { Datum::Null } else { Datum::TimestampTz(us) }
}

/// Whether the current role may see the details of the sessions of `user`.
pub(crate) fn may_see_sessions(env: &Env<'_>, user: Oid) -> PgResult<bool> {
    const ROLE_PG_READ_ALL_STATS: Oid = 3375;
    let own = env.session_info.user_oid();
    Ok(env.catalog.has_privileges_of(own, user)?
        || env.catalog.has_privileges_of(own, ROLE_PG_READ_ALL_STATS)?)
}

fn pg_stat_get_progress_info(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let command = match args[0].as_str()?.to_ascii_uppercase().as_str() {
        "VACUUM" => Command::Vacuum,
        "ANALYZE" => Command::Analyze,
        "CLUSTER" | "REPACK" => Command::Cluster,
        "CREATE INDEX" => Command::CreateIndex,
        "COPY" => Command::Copy,
        // Clients cannot request a base backup.
        "BASEBACKUP" => return Ok(rows_from_vec(Vec::new())),
        _ => {
            let message = format!("invalid command name: \"{}\"", args[0].as_str()?);
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        }
    };
    let names: Vec<_> = (1..=20).map(|number| format!("param{number}")).collect();
    let head = [("pid", types::INT4), ("datid", types::OID), ("relid", types::OID)];
    let desc = make_tuple_desc(
        &head.into_iter().chain(names.iter().map(|name| (&**name, types::INT8))).collect::<Vec<_>>(),
    );
    let backends = env.session_info.shared.engine.txns().backends().into_iter();
    let running: Vec<_> = backends
        .filter_map(|backend| Some((backend.pid(), backend.progress.read_if_running(command)?)))
        .collect();
    let mut rows = Vec::new();
    for (pid, seen) in instance.activities() {
        let Some(&(_, (relation, mut params))) = running.iter().find(|(own, _)| *own == pid) else {
            continue;
        };
        if matches!(command, Command::Vacuum) && Behavior::DetailedStatistics.is_enabled() {
            // The limit and the number of dead rows are converted to bytes, and the number of rows follows them.
            let row_bytes = size_of::<redoubt_access::Tid>() as i64;
            [params[5], params[6], params[7]] = [params[5] * row_bytes, params[6] * row_bytes, params[6]];
        }
        let mut fields = vec![Datum::Int4(pid), Datum::Oid(seen.database)];
        if may_see_sessions(env, seen.user)? {
            fields.extend([Datum::Oid(relation)].into_iter().chain(params.map(Datum::Int8)));
        }
        fields.resize(desc.len(), Datum::Null);
        rows.push(make_row(&desc, fields));
    }
    Ok(rows_from_vec(rows))
}

fn pg_stat_get_activity(
    session: &Session,
    env: &Env<'_>,
    context: &Context<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let desc = make_tuple_desc(&ACTIVITY_COLUMNS);
    let only = if args[0].is_null() { None } else { Some(args[0].as_int4()?) };
    let backends = env.session_info.shared.engine.txns().backends();
    let mut rows = Vec::new();
    for (pid, seen) in session.instance.activities() {
        if only.is_some_and(|only| only != pid) {
            continue;
        }
        let (seen, mut fields) = (seen.for_display(), vec![Datum::Null; ACTIVITY_COLUMNS.len()]);
        fields[0] = Datum::Oid(seen.database);
        fields[1] = Datum::Int4(pid);
        fields[2] = Datum::Oid(seen.user);
        fields[3] = Datum::text(seen.application_name.as_str());
        fields[17] = Datum::text(if seen.is_apply_worker {
            "logical replication worker"
        } else if seen.is_forwarded {
            "branch connection"
        } else if seen.is_background {
            "autovacuum worker"
        } else if seen.wal_sender_progress.is_some() {
            "walsender"
        } else {
            "client backend"
        });
        if may_see_sessions(env, seen.user)? {
            let backend = backends.iter().find(|backend| backend.pid() == pid);
            fields[4] = Datum::text(if seen.is_tracked { seen.state.as_str() } else { "disabled" });
            fields[5] = Datum::text(seen.query.as_str());
            fields[29] = session.query_id(&seen.query).map_or(Datum::Null, Datum::Int8);
            if let Some((kind, event)) = seen.wait_event {
                fields[6] = Datum::text(kind);
                fields[7] = Datum::text(event);
            }
            fields[12] =
                seen.client_address.map_or(Datum::Null, |(address, _)| super::server::host_to_inet(address));
            fields[8] = timestamp_or_null(seen.transaction_start_us);
            fields[9] = timestamp_or_null(seen.query_start_us);
            fields[10] = timestamp_or_null(seen.session_start_us);
            fields[11] = timestamp_or_null(seen.state_change_us);
            fields[14] = Datum::Int4(seen.client_address.map_or(-1, |(_, port)| i32::from(port)));
            fields[18] = Datum::Bool(seen.encryption.is_some());
            [fields[25], fields[27], fields[30]] = [false; 3].map(Datum::Bool);
            if let Some(encryption) = &seen.encryption {
                fields[19] = Datum::text(encryption.version.as_str());
                fields[20] = Datum::text(encryption.cipher.as_str());
                let bits = if encryption.cipher.contains("AES_128") { 128 } else { 256 };
                fields[21] = Datum::Int4(bits);
                fields[23] =
                    encryption.serial_number.as_deref().map_or(Ok(Datum::Null), certificate_serial_datum)?;
                if let Some([subject, issuer]) = &encryption.subject_and_issuer {
                    (fields[22], fields[24]) = (Datum::text(subject.as_str()), Datum::text(issuer.as_str()));
                }
            }
            let short = |xid: redoubt_txn::Xid| Datum::Oid(xid.get() as u32);
            fields[15] = backend.and_then(|backend| backend.top_xid()).map_or(Datum::Null, short);
            fields[16] = backend.and_then(|backend| backend.xmin()).map_or(Datum::Null, short);
        } else {
            fields[5] = Datum::text("<insufficient privilege>");
        }
        rows.push(make_row(&desc, fields));
    }
    let streams = session.instance.cluster().map(|cluster| stream_processes(&cluster.status()));
    for process in streams.iter().flatten().filter(|process| only.is_none_or(|only| only == process.pid)) {
        rows.push(make_row(&desc, stream_process_fields(env, process)?));
    }
    super::project_declared_columns(env, context, rows)
}

/// Returns the columns of `pg_stat_get_activity` for a process that has no role and no database.
fn stream_process_fields(env: &Env<'_>, process: &StreamProcess) -> PgResult<Vec<Datum>> {
    let mut fields = vec![Datum::Null; ACTIVITY_COLUMNS.len()];
    fields[1] = Datum::Int4(process.pid);
    fields[3] = Datum::text(process.application_name.as_str());
    fields[17] = Datum::text(process.backend_type);
    if !may_see_sessions(env, 0)? {
        fields[5] = Datum::text("<insufficient privilege>");
        return Ok(fields);
    }
    fields[4] = process.state.map_or(Datum::Null, Datum::text);
    fields[5] = Datum::text("");
    fields[6] = Datum::text(process.wait_event.0);
    fields[7] = Datum::text(process.wait_event.1);
    fields[10] = process.started_us.map_or(Datum::Null, Datum::TimestampTz);
    fields[12] = process.client_address.map_or(Datum::Null, super::server::host_to_inet);
    fields[16] = process.xmin.map_or(Datum::Null, |xmin| Datum::Oid(xmin as u32));
    Ok(fields)
}

fn session_memory(instance: &Instance, env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("pid", types::INT4),
        ("session_bytes", types::INT8),
        ("statement_bytes", types::INT8),
        ("peak_statement_bytes", types::INT8),
    ]);
    let mut sessions = instance.memory_usage();
    sessions.sort_unstable_by_key(|(pid, ..)| *pid);
    let mut rows = Vec::new();
    for (pid, user, usage) in sessions {
        let is_shown = may_see_sessions(env, user)?;
        let figures = [usage.session_bytes, usage.statement_bytes, usage.peak_statement_bytes]
            .map(|bytes| if is_shown { Datum::Int8(bytes as i64) } else { Datum::Null });
        rows.push(make_row(&desc, [Datum::Int4(pid)].into_iter().chain(figures).collect()));
    }
    Ok(rows_from_vec(rows))
}

pub(super) fn certificate_serial_datum(bytes: &[u8]) -> PgResult<Datum> {
    use redoubt_functions::numeric::Numeric;
    let append = |number: Numeric, byte: &u8| {
        number.multiply(&Numeric::from(256))?.add(&Numeric::from(i32::from(*byte)))
    };
    bytes.iter().try_fold(Numeric::from(0), append).map(Datum::numeric)
}

const ACTIVITY_COLUMNS: [(&str, Oid); 31] = [
    ("datid", types::OID),
    ("pid", types::INT4),
    ("usesysid", types::OID),
    ("application_name", types::TEXT),
    ("state", types::TEXT),
    ("query", types::TEXT),
    ("wait_event_type", types::TEXT),
    ("wait_event", types::TEXT),
    ("xact_start", types::TIMESTAMPTZ),
    ("query_start", types::TIMESTAMPTZ),
    ("backend_start", types::TIMESTAMPTZ),
    ("state_change", types::TIMESTAMPTZ),
    ("client_addr", types::INET),
    ("client_hostname", types::TEXT),
    ("client_port", types::INT4),
    ("backend_xid", types::XID),
    ("backend_xmin", types::XID),
    ("backend_type", types::TEXT),
    ("ssl", types::BOOL),
    ("sslversion", types::TEXT),
    ("sslcipher", types::TEXT),
    ("sslbits", types::INT4),
    ("ssl_client_dn", types::TEXT),
    ("ssl_client_serial", types::NUMERIC),
    ("ssl_issuer_dn", types::TEXT),
    ("gss_auth", types::BOOL),
    ("gss_princ", types::TEXT),
    ("gss_enc", types::BOOL),
    ("leader_pid", types::INT4),
    ("query_id", types::INT8),
    ("gss_delegation", types::BOOL),
];

/// Returns the session with the backend ID in `args[0]`. Sessions are numbered from 1, in order of process ID.
fn session_by_backend_id(instance: &Instance, args: &[Datum]) -> PgResult<Option<(i32, Activity)>> {
    let mut all = instance.activities();
    let at = usize::try_from(args[0].as_int4()?).ok().and_then(|number| number.checked_sub(1));
    Ok(at
        .filter(|at| *at < all.len())
        .map(|at| all.swap_remove(at))
        .map(|(pid, seen)| (pid, seen.for_display())))
}

fn backend_ids(instance: &Instance, _: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let count = instance.activities().len() as i32;
    Ok(Box::new((1..=count).map(|number| Ok(Datum::Int4(number)))))
}

fn backend_pid(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(session_by_backend_id(instance, args)?.map_or(Datum::Null, |(pid, _)| Datum::Int4(pid)))
}

fn backend_database(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(session_by_backend_id(instance, args)?.map_or(Datum::Null, |(_, seen)| Datum::Oid(seen.database)))
}

fn backend_user(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(session_by_backend_id(instance, args)?.map_or(Datum::Null, |(_, seen)| Datum::Oid(seen.user)))
}

fn backend_query(instance: &Instance, env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text(match session_by_backend_id(instance, args)? {
        None => "<backend information not available>".to_string(),
        Some((_, seen)) if !may_see_sessions(env, seen.user)? => "<insufficient privilege>".to_string(),
        Some((_, seen)) => seen.query,
    }))
}

fn backend_start(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(session_by_backend_id(instance, args)?
        .map_or(Datum::Null, |(_, seen)| timestamp_or_null(seen.session_start_us)))
}

fn backend_query_start(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(session_by_backend_id(instance, args)?
        .map_or(Datum::Null, |(_, seen)| timestamp_or_null(seen.query_start_us)))
}

fn backend_xact_start(instance: &Instance, _: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(session_by_backend_id(instance, args)?
        .map_or(Datum::Null, |(_, seen)| timestamp_or_null(seen.transaction_start_us)))
}

/// Returns a field of a session's activity if the current role may see it, and NULL otherwise.
fn activity_field_if_permitted(
    instance: &Instance,
    env: &Env<'_>,
    args: &[Datum],
    field: impl FnOnce(i32, &Activity) -> Option<Datum>,
) -> PgResult<Datum> {
    let Some((pid, seen)) = session_by_backend_id(instance, args)? else { return Ok(Datum::Null) };
    let shown = if may_see_sessions(env, seen.user)? { field(pid, &seen) } else { None };
    Ok(shown.unwrap_or(Datum::Null))
}

fn backend_client_address(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    activity_field_if_permitted(instance, env, args, |_, seen| {
        seen.client_address.map(|(address, _)| super::server::host_to_inet(address))
    })
}

/// Returns the client's port, or -1 for a Unix-domain socket.
fn backend_client_port(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    activity_field_if_permitted(instance, env, args, |_, seen| {
        Some(Datum::Int4(seen.client_address.map_or(-1, |(_, port)| port.into())))
    })
}

fn backend_wait_type(instance: &Instance, env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    activity_field_if_permitted(instance, env, args, |_, seen| {
        seen.wait_event.map(|(kind, _)| Datum::text(kind))
    })
}

fn backend_wait_event(
    instance: &Instance,
    env: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    activity_field_if_permitted(instance, env, args, |_, seen| {
        seen.wait_event.map(|(_, event)| Datum::text(event))
    })
}

fn database_session_count(
    instance: &Instance,
    _: &Env<'_>,
    _: &Context<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let database = args[0].as_oid()?;
    let all = instance.activities();
    Ok(Datum::Int4(all.iter().filter(|(_, seen)| seen.database == database).count() as i32))
}

/// `pg_get_wait_events`: lists the wait events that can occur in Redoubt.
fn wait_events(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&["type", "name", "description"].map(|name| (name, types::TEXT)));
    let locks =
        LockTag::TYPE_NAMES.map(|name| (("Lock", name), format!("Waiting for a lock of type {name}")));
    let others = redoubt_buffer::WaitEvent::ALL
        .map(|(wait, what)| (crate::activity::wait_event_names(wait), format!("Waiting for {what}")));
    let events = locks.into_iter().chain(others);
    Ok(rows_from_vec(
        events
            .map(|((kind, name), text)| make_row(&desc, [kind, name, &text].map(Datum::text).into()))
            .collect(),
    ))
}

const LOCK_COLUMNS: [(&str, Oid); 16] = [
    ("locktype", types::TEXT),
    ("database", types::OID),
    ("relation", types::OID),
    ("page", types::INT4),
    ("tuple", types::INT2),
    ("virtualxid", types::TEXT),
    ("transactionid", types::XID),
    ("classid", types::OID),
    ("objid", types::OID),
    ("objsubid", types::INT2),
    ("virtualtransaction", types::TEXT),
    ("pid", types::INT4),
    ("mode", types::TEXT),
    ("granted", types::BOOL),
    ("fastpath", types::BOOL),
    ("waitstart", types::TIMESTAMPTZ),
];

fn pg_lock_status(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = make_tuple_desc(&LOCK_COLUMNS);
    let txns = env.session_info.shared.engine.txns();
    let list = txns.locks().list_locks();
    let all =
        list.iter().map(lock_fields).chain(txns.predicate_locks().into_iter().map(predicate_lock_fields));
    Ok(rows_from_vec(all.map(|fields| make_row(&desc, fields)).collect()))
}

fn predicate_lock_fields(lock: PredicateLock) -> Vec<Datum> {
    let mut fields = vec![Datum::Null; LOCK_COLUMNS.len()];
    (fields[0], fields[3], fields[4]) = match lock.extent {
        PredicateLockExtent::Relation => (Datum::text("relation"), Datum::Null, Datum::Null),
        PredicateLockExtent::Range => (Datum::text("range"), Datum::Null, Datum::Null),
        PredicateLockExtent::Page(block) => (Datum::text("page"), Datum::Int4(block as i32), Datum::Null),
        PredicateLockExtent::Tuple(block, slot) => {
            (Datum::text("tuple"), Datum::Int4(block as i32), Datum::Int2(slot as i16))
        }
    };
    fields[1] = Datum::Oid(lock.relation.database);
    fields[2] = Datum::Oid(lock.relation.relation);
    fields[10] = Datum::text(format!("{}/{}", lock.virtual_xid.0, lock.virtual_xid.1));
    fields[11] = if lock.pid == 0 { Datum::Null } else { Datum::Int4(lock.pid) };
    fields[12] = Datum::text("SIReadLock");
    (fields[13], fields[14]) = (Datum::Bool(true), Datum::Bool(false));
    fields
}

fn lock_fields(lock: &LockInfo) -> Vec<Datum> {
    let mut fields = vec![Datum::Null; LOCK_COLUMNS.len()];
    fields[0] = Datum::text(lock.tag.type_name());
    match lock.tag {
        LockTag::Relation { database, relation } => {
            fields[1] = Datum::Oid(database);
            fields[2] = Datum::Oid(relation);
        }
        LockTag::Tuple { database, relation, block, slot } => {
            fields[1] = Datum::Oid(database);
            fields[2] = Datum::Oid(relation);
            fields[3] = Datum::Int4(block as i32);
            fields[4] = Datum::Int2(slot as i16);
        }
        LockTag::Transaction(xid) | LockTag::Speculation(xid) => fields[6] = Datum::Oid(xid.get() as u32),
        LockTag::VirtualTransaction { backend, local } => {
            fields[5] = Datum::text(format!("{backend}/{local}"));
        }
        LockTag::Object { database, class, object, sub } => {
            fields[1] = Datum::Oid(database);
            fields[7] = Datum::Oid(class);
            fields[8] = Datum::Oid(object);
            fields[9] = Datum::Int2(sub as i16);
        }
        LockTag::Advisory { database, key1, key2, kind } => {
            fields[1] = Datum::Oid(database);
            fields[7] = Datum::Oid(key1);
            fields[8] = Datum::Oid(key2);
            fields[9] = Datum::Int2(kind as i16);
        }
    }
    fields[10] = Datum::text(format!("{}/{}", lock.backend.id().get(), lock.backend.local_xid()));
    fields[11] = if lock.backend.has_session() { Datum::Int4(lock.backend.pid()) } else { Datum::Null };
    fields[12] = Datum::text(format!("{:?}Lock", lock.mode));
    fields[13] = Datum::Bool(lock.granted);
    fields[14] = Datum::Bool(lock.fast_path);
    if let Some(start) = lock.wait_start {
        fields[15] =
            Datum::TimestampTz(redoubt_functions::timestamp::now_us() - start.elapsed().as_micros() as i64);
    }
    fields
}
