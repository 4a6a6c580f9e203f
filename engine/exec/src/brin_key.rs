//! Values and conditions as a block range index takes them.

use crate::index_key::{encode_column, key_type};
use redoubt_error::PgResult;
use redoubt_functions::brin::{BrinClass, BrinTest, bound};
use redoubt_functions::{Datum, types};
use redoubt_plan::facts::IndexColumn;

const EQUAL: u8 = 3;
const DAY_US: i64 = 86_400_000_000;
/// No time zone lies further from UTC.
const ZONE_US: i64 = 7 * DAY_US;

/// The key of a value that is not NULL. Integers of all widths share theirs.
pub(crate) fn key(class: BrinClass, column: &IndexColumn, value: &Datum) -> PgResult<Vec<u8>> {
    let mut key = Vec::new();
    match (class, value) {
        (BrinClass::Inclusion(class), _) => return class.compress(value, &mut key).map(|()| key),
        (_, Datum::Int2(small)) => encode_column(column, &Datum::Int8((*small).into()), &mut key)?,
        (_, Datum::Int4(small)) => encode_column(column, &Datum::Int8((*small).into()), &mut key)?,
        _ => encode_column(column, value, &mut key)?,
    }
    // The first byte only says that it is not NULL.
    key.remove(0);
    Ok(key)
}

pub(crate) fn test(
    class: BrinClass,
    column: &IndexColumn,
    strategy: u8,
    value: &Datum,
) -> PgResult<BrinTest> {
    let [low, high] = neighbours(column, value).map(|value| key(class, column, &value));
    Ok(match (class, strategy) {
        // The order of ranges, of which their hull says nothing.
        (BrinClass::Inclusion(_), 20..=23) => BrinTest::Between(0..=u128::MAX),
        (BrinClass::Inclusion(_), _) => BrinTest::Operator(strategy.into(), low?),
        (BrinClass::Bloom(..), _) => BrinTest::Equal(low?),
        // Even `<` and `>` include the bound, which other values may share.
        (_, ..EQUAL) => BrinTest::Between(0..=bound(&high?)),
        (_, EQUAL) => BrinTest::Between(bound(&low?)..=bound(&high?)),
        _ => BrinTest::Between(bound(&low?)..=u128::MAX),
    })
}

/// Values of the column's type around one of another type of its family.
fn neighbours(column: &IndexColumn, value: &Datum) -> [Datum; 2] {
    let (own_type, us) = match (key_type(column), value) {
        (types::FLOAT4, Datum::Float8(wide)) => return [*wide as f32; 2].map(Datum::Float4),
        (types::FLOAT8, Datum::Float4(narrow)) => return [f64::from(*narrow); 2].map(Datum::Float8),
        (own @ (types::TIMESTAMP | types::TIMESTAMPTZ), Datum::Date(days)) => {
            (own, i64::from(*days).saturating_mul(DAY_US))
        }
        (own @ (types::DATE | types::TIMESTAMPTZ), Datum::Timestamp(us))
        | (own @ (types::DATE | types::TIMESTAMP), Datum::TimestampTz(us)) => (own, *us),
        _ => return [value.clone(), value.clone()],
    };
    [us.saturating_sub(ZONE_US), us.saturating_add(ZONE_US)].map(|us| match (own_type, us) {
        (types::DATE, i64::MIN) => Datum::Date(i32::MIN),
        (types::DATE, i64::MAX) => Datum::Date(i32::MAX),
        (types::DATE, _) => Datum::Date((us / DAY_US) as i32),
        (types::TIMESTAMP, _) => Datum::Timestamp(us),
        _ => Datum::TimestampTz(us),
    })
}
