//! Converts values and conditions to the form that a BRIN index uses.

use crate::index_key::{encode_column, key_type};
use redoubt_error::PgResult;
use redoubt_functions::brin::{BrinClass, BrinTest, key_to_bound};
use redoubt_functions::{Datum, Env, cross_type_search_bounds};
use redoubt_plan::metadata::IndexColumn;

const EQUAL_STRATEGY: u8 = 3;

/// Returns the key of a non-NULL value. Equal integers of different widths have the same key.
pub(crate) fn encode_brin_key(class: BrinClass, column: &IndexColumn, value: &Datum) -> PgResult<Vec<u8>> {
    let mut key = Vec::new();
    match (class, value) {
        (BrinClass::Inclusion(class), _) => return class.compress(value, &mut key).map(|()| key),
        (_, Datum::Int2(small)) => encode_column(column, &Datum::Int8((*small).into()), &mut key)?,
        (_, Datum::Int4(small)) => encode_column(column, &Datum::Int8((*small).into()), &mut key)?,
        _ => encode_column(column, value, &mut key)?,
    }
    // The first byte is only the not-NULL marker.
    key.remove(0);
    Ok(key)
}

pub(crate) fn brin_condition_test(
    class: BrinClass,
    column: &IndexColumn,
    strategy: u8,
    value: &Datum,
    env: &dyn Env,
) -> PgResult<BrinTest> {
    let around = cross_type_search_bounds(value, key_type(column), env).unwrap_or_default();
    let [low, high] =
        [around.first(), around.last()].map(|end| encode_brin_key(class, column, end.unwrap_or(value)));
    Ok(match (class, strategy) {
        // These strategies compare ranges by sort order, about which their union says nothing.
        (BrinClass::Inclusion(_), 20..=23) => BrinTest::Between(0..=u128::MAX),
        (BrinClass::Inclusion(_), _) => BrinTest::Operator(strategy.into(), low?),
        (BrinClass::Bloom(..), _) => BrinTest::Equal(low?),
        // Even `<` and `>` include the bound, because other values may map to the same bound.
        (_, ..EQUAL_STRATEGY) => BrinTest::Between(0..=key_to_bound(&high?)),
        (_, EQUAL_STRATEGY) => BrinTest::Between(key_to_bound(&low?)..=key_to_bound(&high?)),
        _ => BrinTest::Between(key_to_bound(&low?)..=u128::MAX),
    })
}
