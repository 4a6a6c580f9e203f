//! Vectorised `extract` of integer-valued fields from dates and timestamps. Infinities fall back to the scalar
//! function.

use crate::decimal;
use crate::evaluate::Column;
use crate::repr::{ArrowRepr, widen_to_int64};
use redoubt_functions::timestamp::year_month_day;
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

const MINUTE_US: i64 = 60_000_000;
pub(crate) const DAY_US: i64 = 24 * 60 * MINUTE_US;

pub(crate) fn call_function(proc_oid: Oid, operands: &[Column]) -> Option<Column> {
    let [Column::Constant(Datum::Text(field)), Column::PerRow(_, array)] = operands else { return None };
    let (units_per_day, infinities) = match proc_oid {
        6199 => (1, [i32::MIN, i32::MAX].map(i64::from)),
        6202 => (DAY_US, [i64::MIN, i64::MAX]),
        _ => return None,
    };
    let times = widen_to_int64(array);
    if times.values().iter().any(|time| infinities.contains(time)) {
        return None;
    }
    // The value stored under a NULL is arbitrary.
    let times = times.iter().map(Option::unwrap_or_default);
    let dates = times.clone().map(|time| year_month_day(time.div_euclid(units_per_day) as i32));
    let minutes = times.map(|time| time.rem_euclid(DAY_US) / MINUTE_US);
    let fields: Vec<i64> = match &*field.to_ascii_lowercase() {
        // There is no year 0.
        "year" => dates.map(|(year, ..)| (year - i32::from(year <= 0)).into()).collect(),
        "quarter" => dates.map(|(_, month, _)| ((month + 2) / 3).into()).collect(),
        "month" => dates.map(|(_, month, _)| month.into()).collect(),
        "day" => dates.map(|(.., day)| day.into()).collect(),
        "hour" if units_per_day > 1 => minutes.map(|minute| minute / 60).collect(),
        "minute" if units_per_day > 1 => minutes.map(|minute| minute % 60).collect(),
        _ => return None,
    };
    Some(Column::PerRow(
        ArrowRepr::Numeric,
        Arc::new(decimal::array_from_scaled_ints(fields.into_iter(), 0, array.nulls().cloned())),
    ))
}
