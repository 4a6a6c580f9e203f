//! Functions for server times and transaction IDs: `pg_postmaster_start_time`, `pg_current_xact_id`, `pg_sleep`.

use super::{FunctionTable, session_functions};
use crate::instance::Instance;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, types};
use redoubt_statement::env::StatementEnv;
use std::time::{Duration, Instant};

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_postmaster_start_time"(&Instance): start_time;
    "pg_conf_load_time"(&Instance): conf_load_time;
    "pg_current_xact_id": xact_id;
    "pg_current_xact_id_if_assigned": xact_id_if_assigned;
    "pg_export_snapshot": export_snapshot;
    "pg_xact_status": xact_status;
    "pg_sleep": sleep;
    "pg_jit_available": always_false;
    "pg_trigger_depth": trigger_depth;
};

type Env<'a> = StatementEnv<'a>;
type Context<'a> = CallContext<'a>;

fn export_snapshot(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    env.tx.txn().export_snapshot(env.scope.snapshot.clone(), env.session_info.database).map(Datum::text)
}

fn conf_load_time(instance: &Instance, _: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::TimestampTz(instance.config_load_time_us()))
}

fn start_time(instance: &Instance, _: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::TimestampTz(instance.started_us()))
}

fn xact_id(env: &Env<'_>, context: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    // In a subtransaction, return the top-level transaction's XID. Assigning the subtransaction's XID ensures that it
    // exists.
    let txn = env.tx.txn();
    let own = txn.xid()?;
    Ok(xid_to_datum(context, txn.top_xid().unwrap_or(own)))
}

fn xact_id_if_assigned(env: &Env<'_>, context: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(env.tx.txn().top_xid().map_or(Datum::Null, |xid| xid_to_datum(context, xid)))
}

/// Converts an XID to the function's result type: `xid8`, or `bigint` for the `txid_*` functions, which share these
/// implementations.
fn xid_to_datum(context: &Context<'_>, xid: redoubt_txn::Xid) -> Datum {
    match context.result_type {
        types::INT8 => Datum::Int8(xid.get() as i64),
        _ => Datum::Xid8(xid.get()),
    }
}

fn xact_status(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    // `txid_status` passes the XID as a bigint.
    let number = match args[0] {
        Datum::Xid8(number) => number,
        Datum::Int8(number) => number as u64,
        _ => return Err(args[0].type_mismatch_error("xid8")),
    };
    let txns = env.session_info.shared.engine.txns();
    let xid = redoubt_txn::Xid::new(number);
    if xid >= txns.next_xid() {
        let message = format!("transaction ID {number} is in the future");
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    match number {
        // As in PostgreSQL, XIDs 1 and 2 (bootstrap and frozen) count as committed, and the transaction that
        // initialized the cluster has no status.
        1 | 2 => return Ok(Datum::text("committed")),
        0 | 3 => return Ok(Datum::Null),
        _ => {}
    }
    Ok(Datum::text(match txns.xid_state_blocking(xid)? {
        redoubt_txn::XidState::Running(_) => "in progress",
        redoubt_txn::XidState::Committed(_) => {
            env.tx.txn().add_commit_dependency(xid);
            "committed"
        }
        redoubt_txn::XidState::Aborted if txns.is_in_doubt(xid) => "in progress",
        redoubt_txn::XidState::Aborted => "aborted",
    }))
}

fn always_false(_: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Bool(false))
}

/// `pg_sleep`. It waits on the session's interrupts, so that a cancel ends it immediately.
fn sleep(env: &Env<'_>, _: &Context<'_>, args: &[Datum]) -> PgResult<Datum> {
    /// The cap on the argument of `pg_sleep`. It is longer than any session lasts.
    const MAX_SLEEP_SECONDS: f64 = 1e9;
    let seconds = args[0].as_float8()?;
    if seconds > 0.0 {
        let until = Instant::now() + Duration::from_secs_f64(seconds.min(MAX_SLEEP_SECONDS));
        let interrupts = env.session_info.backend.interrupts();
        redoubt_buffer::WaitEvent::PgSleep.report_while_blocking(|| {
            while Instant::now() < until {
                env.session_info.backend.check_for_interrupts()?;
                interrupts.wait(Some(until), || false);
            }
            Ok::<(), PgError>(())
        })?;
    }
    env.session_info.backend.check_for_interrupts()?;
    Ok(Datum::Void)
}

fn trigger_depth(env: &Env<'_>, _: &Context<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Int4(env.tx.state.triggers.trigger_depth.get()))
}
