//! UUIDs that contain a timestamp (RFC 9562).

use crate::args::{TimestampTzArg, UuidArg, builtins};
use crate::datetime::interval_ops::timestamptz_plus;
use crate::datetime::timestamp::UNIX_TO_POSTGRES_EPOCH_S;
use crate::system_types::gen_random_uuid;
use crate::{CallContext, Interval};
use redoubt_error::{PgError, PgResult, code};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

const UNIX_EPOCH_US: i64 = -UNIX_TO_POSTGRES_EPOCH_S * 1_000_000;
/// 1582-10-15, the epoch of version 1 UUIDs.
const GREGORIAN_EPOCH_US: i64 = UNIX_EPOCH_US - 12_219_292_800_000_000;
/// The number of clock ticks per microsecond when generating version 7 UUIDs. Such a UUID divides a millisecond into
/// 4096 steps, so it can distinguish quarters of a microsecond.
const UUID_V7_TICKS_PER_US: i64 = 4;

/// Returns the current time in quarters of a microsecond. The result increases with each call, so that the UUIDs that
/// one instance generates ascend even if the clock is set back.
fn next_monotonic_time(now_us: i64) -> i64 {
    static NEXT_TICK: AtomicI64 = AtomicI64::new(i64::MIN);
    NEXT_TICK.fetch_max(now_us * UUID_V7_TICKS_PER_US, Relaxed);
    NEXT_TICK.fetch_add(1, Relaxed)
}

fn uuidv7(ctx: &CallContext<'_>) -> PgResult<UuidArg> {
    uuidv7_with_shift(ctx, Interval::default())
}

fn uuidv7_with_shift(ctx: &CallContext<'_>, shift: Interval) -> PgResult<UuidArg> {
    let refuse = |what: &str, why: &str| {
        let message = format!("{what} out of range for UUID version 7");
        Err(PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, message).detail(format!("UUID version 7 {why}.")))
    };
    if shift.is_infinite() {
        return refuse("interval", "does not support infinite intervals");
    }
    let tick = next_monotonic_time(ctx.env.clock_timestamp_us());
    let moment =
        timestamptz_plus(tick.div_euclid(UUID_V7_TICKS_PER_US), shift, &ctx.env.settings().timezone)?;
    let unix_us = moment.saturating_sub(UNIX_EPOCH_US);
    if !(0..1000 << 48).contains(&unix_us) {
        return refuse("timestamp", "supports timestamps from 1970-01-01 to approximately year 10889");
    }
    let steps = (unix_us % 1000 * UUID_V7_TICKS_PER_US + tick.rem_euclid(UUID_V7_TICKS_PER_US)) * 4096
        / (1000 * UUID_V7_TICKS_PER_US);
    let mut uuid = gen_random_uuid()?;
    uuid.0[..8].copy_from_slice(&((unix_us / 1000) << 16 | 0x7000 | steps).to_be_bytes());
    Ok(uuid)
}

/// Implements `uuid_extract_version`. Returns NULL unless the UUID has the variant that RFC 9562 defines, which is the
/// only one with version numbers.
fn uuid_extract_version(uuid: UuidArg) -> Option<i16> {
    (uuid.0[8] >> 6 == 0b10).then_some(i16::from(uuid.0[6] >> 4))
}

fn uuid_extract_timestamp(uuid: UuidArg) -> Option<TimestampTzArg> {
    let [a, b, c, d, e, f, g, h, ..] = uuid.0;
    Some(TimestampTzArg(match uuid_extract_version(uuid)? {
        1 => GREGORIAN_EPOCH_US + i64::from_be_bytes([g & 0x0F, h, e, f, a, b, c, d]) / 10,
        7 => UNIX_EPOCH_US + i64::from_be_bytes([0, 0, a, b, c, d, e, f]) * 1000,
        _ => return None,
    }))
}

builtins! {
    "uuidv7" = uuidv7: (ctx, 0);
    "uuidv7_interval" = uuidv7_with_shift: (ctx, 1);
    "uuid_extract_version" = uuid_extract_version: 1;
    "uuid_extract_timestamp" = uuid_extract_timestamp: 1;
}
