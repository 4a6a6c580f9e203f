//! Functions that report which sessions block a given session.

use crate::functions::session_info;
use redoubt_error::PgResult;
use redoubt_functions::{ArrayValue, CallContext, Datum, ScalarFn, types};
use std::sync::Arc;

/// The functions that report blocking sessions, each with its C symbol.
pub(crate) const BUILTINS: &[(&str, ScalarFn)] = &[
    ("pg_blocking_pids", blocking_pids),
    ("pg_safe_snapshot_blocking_pids", safe_snapshot_blocking_pids),
    ("pg_isolation_test_session_is_blocked", is_blocked_by_any),
];

/// Returns the process IDs of the sessions that block a session's lock request.
fn blockers(context: &CallContext<'_>, pid: i32) -> PgResult<Vec<i32>> {
    let txns = session_info(context)?.shared.engine.txns();
    let Some(waiting) = txns.backends().into_iter().find(|backend| backend.pid() == pid) else {
        return Ok(Vec::new());
    };
    Ok(txns.locks().blockers(&waiting).iter().map(|backend| backend.pid()).collect())
}

fn blocking_pids(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let pids = blockers(context, args[0].as_int4()?)?.into_iter().map(Datum::Int4).collect();
    Ok(Datum::Array(Arc::new(ArrayValue::from_elems(types::INT4, pids))))
}

fn safe_snapshot_blocking_pids(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let pids = session_info(context)?.shared.engine.txns().safe_snapshot_blockers(args[0].as_int4()?);
    Ok(Datum::Array(Arc::new(ArrayValue::from_elems(
        types::INT4,
        pids.into_iter().map(Datum::Int4).collect(),
    ))))
}

/// Whether a session is blocked by any of the given sessions, for PostgreSQL's isolation tester.
fn is_blocked_by_any(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let pid = args[0].as_int4()?;
    let mut blockers = blockers(context, pid)?;
    blockers.extend(session_info(context)?.shared.engine.txns().safe_snapshot_blockers(pid));
    let Datum::Array(interesting) = &args[1] else { return Ok(Datum::Bool(false)) };
    let blocked =
        interesting.elems.iter().any(|element| matches!(element, Datum::Int4(pid) if blockers.contains(pid)));
    Ok(Datum::Bool(blocked))
}
