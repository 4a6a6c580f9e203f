//! The functions of `track_commit_timestamp`.

use super::{FunctionTable, make_record, session_functions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{OID, TIMESTAMPTZ, XID};
use redoubt_functions::{CallContext, Datum};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{CommitTimestamp, CommitTimestampRange, Xid};

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_xact_commit_timestamp": |env, _, args| Ok(timestamp_or_null(look_up_commit_timestamp(env, &args[0])?));
    "pg_xact_commit_timestamp_origin": commit_timestamp_and_origin;
    "pg_last_committed_xact": pg_last_committed_xact;
};

fn commit_timestamp_and_origin(
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let found = look_up_commit_timestamp(env, &args[0])?;
    Ok(make_record([
        ("timestamp", TIMESTAMPTZ, timestamp_or_null(found)),
        ("roident", OID, origin_or_null(found)),
    ]))
}

fn pg_last_committed_xact(env: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    let (xid, found) = require_tracking(env)?.last_commit.unzip();
    if let Some(xid) = xid {
        env.tx.txn().add_commit_dependency(xid);
    }
    Ok(make_record([
        ("xid", XID, xid.map_or(Datum::Null, |xid| Datum::Oid(xid.low_32_bits()))),
        ("timestamp", TIMESTAMPTZ, timestamp_or_null(found)),
        ("roident", OID, origin_or_null(found)),
    ]))
}

fn look_up_commit_timestamp(env: &StatementEnv<'_>, xid: &Datum) -> PgResult<Option<CommitTimestamp>> {
    let (low_bits, txns) = (xid.as_oid()?, env.session_info.shared.engine.txns());
    if low_bits == 0 {
        let message = "cannot retrieve commit timestamp for transaction 0";
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    if low_bits < Xid::FIRST_NORMAL.low_32_bits() {
        return Ok(None);
    }
    let known = widen_xid(low_bits, txns.next_xid()).map(|xid| (xid, txns.commit_timestamp(xid)));
    if let Some((xid, found)) = known
        && let Some(timestamp) = found?
    {
        // The result reveals a commit, so it must wait until that commit is durable.
        env.tx.txn().add_commit_dependency(xid);
        return Ok(Some(timestamp));
    }
    require_tracking(env).map(|_| None)
}

/// Converts a 32-bit `xid` value to the latest 64-bit XID, up to `next`, that has these low bits.
fn widen_xid(low_bits: u32, next: Xid) -> Option<Xid> {
    next.get().checked_sub(next.low_32_bits().wrapping_sub(low_bits).into()).map(Xid::new)
}

/// Returns the state of commit timestamp tracking, or fails if tracking is off. A reader follows the writer's setting
/// and ignores its own.
fn require_tracking(env: &StatementEnv<'_>) -> PgResult<CommitTimestampRange> {
    env.session_info.shared.engine.txns().tracked_commit_range()?.ok_or_else(|| {
        let place = if env.tx.settings.bool(Parameter::InHotStandby) { " on the primary server" } else { "" };
        PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, "could not get commit timestamp data")
            .hint(format!("Make sure the configuration parameter \"track_commit_timestamp\" is set{place}."))
    })
}

fn timestamp_or_null(found: Option<CommitTimestamp>) -> Datum {
    found.map_or(Datum::Null, |found| Datum::TimestampTz(found.time_us))
}

fn origin_or_null(found: Option<CommitTimestamp>) -> Datum {
    found.map_or(Datum::Null, |found| Datum::Oid(found.origin_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_32_bit_xid_widens_to_the_latest_matching_xid() {
        const XIDS_PER_EPOCH: u64 = 1 << 32;
        for (low_bits, next, expected) in [
            (7, 10, Some(7)),
            (11, 10, None),
            (7, XIDS_PER_EPOCH + 10, Some(XIDS_PER_EPOCH + 7)),
            (u32::MAX, XIDS_PER_EPOCH + 10, Some(XIDS_PER_EPOCH - 1)),
        ] {
            assert_eq!(widen_xid(low_bits, Xid::new(next)), expected.map(Xid::new));
        }
    }
}
