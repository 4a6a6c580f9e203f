//! Converts a value to search bounds of another type in the same B-tree operator family, for scanning an index of that
//! type.

use crate::datetime::calendar::USECS_PER_DAY;
use crate::datetime::compare::date_as_timestamp;
use crate::datetime::date;
use crate::datetime::timestamp::{NEG_INFINITY, POS_INFINITY, is_infinite, local_to_utc, to_unix_seconds};
use crate::timezone::Zone;
use crate::types::{DATE, FLOAT4, FLOAT8, TIMESTAMP, TIMESTAMPTZ};
use crate::{Datum, Env, Oid};

/// Whether [`cross_type_search_bounds`] can convert a value of one of these two types to search bounds of the other.
pub fn has_cross_type_bounds(types: [Oid; 2]) -> bool {
    [&[FLOAT4, FLOAT8][..], &[DATE, TIMESTAMP, TIMESTAMPTZ]]
        .iter()
        .any(|family| types.iter().all(|type_oid| family.contains(type_oid)))
}

/// Converts `value` to bounds for searching an index of the type `type_oid`. Returns one or more bounds in ascending
/// order, or `None` if `value` needs no conversion. Every value of that type that equals `value` is among the bounds.
/// Values below the first bound are at most `value`, and values above the last are at least `value`.
pub fn cross_type_search_bounds(value: &Datum, type_oid: Oid, env: &dyn Env) -> Option<Vec<Datum>> {
    let locals_us = match (type_oid, value) {
        (FLOAT4, Datum::Float8(wide)) => return Some(vec![Datum::Float4(*wide as f32)]),
        (FLOAT8, Datum::Float4(narrow)) => return Some(vec![Datum::Float8(f64::from(*narrow))]),
        (TIMESTAMP | TIMESTAMPTZ, Datum::Date(days)) => vec![date_as_timestamp(*days)],
        (DATE | TIMESTAMPTZ, Datum::Timestamp(us)) => vec![*us],
        (DATE | TIMESTAMP, Datum::TimestampTz(us)) => candidate_local_times(*us, &env.settings().timezone),
        _ => return None,
    };
    let converted = locals_us.into_iter().map(|us| match (type_oid, us) {
        (DATE, NEG_INFINITY) => Datum::Date(date::NEG_INFINITY),
        (DATE, POS_INFINITY) => Datum::Date(date::POS_INFINITY),
        (DATE, _) => Datum::Date(us.div_euclid(USECS_PER_DAY) as i32),
        (TIMESTAMP, _) => Datum::Timestamp(us),
        _ => Datum::TimestampTz(local_to_utc(us, &env.settings().timezone).unwrap_or(if us < 0 {
            NEG_INFINITY
        } else {
            POS_INFINITY
        })),
    });
    Some(converted.collect())
}

/// Returns the local time of a `timestamptz` under each UTC offset that the zone uses around that time. Several are
/// needed because local time does not increase monotonically around a clock change.
fn candidate_local_times(moment_us: i64, zone: &Zone) -> Vec<i64> {
    const SECONDS_PER_DAY: i64 = 86_400;
    if is_infinite(moment_us) {
        return vec![moment_us];
    }
    let offsets_s = (-2..=2)
        .map(|days| zone.local_time_type_at(to_unix_seconds(moment_us) + days * SECONDS_PER_DAY).offset_s);
    let mut times_us =
        Vec::from_iter(offsets_s.map(|offset_s| moment_us.saturating_add(i64::from(offset_s) * 1_000_000)));
    times_us.sort_unstable();
    times_us.dedup();
    times_us
}
