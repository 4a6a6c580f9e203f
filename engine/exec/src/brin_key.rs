//! Converts values and conditions to the form that a BRIN index uses.

use crate::index_key::{encode_column, key_type};
use redoubt_error::PgResult;
use redoubt_functions::brin::{BrinClass, BrinLayout, BrinTest, key_to_bound};
use redoubt_functions::{Datum, Env, cross_type_search_bounds};
use redoubt_plan::metadata::IndexColumn;
use std::cell::Cell;

const EQUAL_STRATEGY: u8 = 3;

/// Appends the summary of a non-NULL value in the index's column number `at`.
pub(crate) fn summarize_brin_value(
    layout: &BrinLayout,
    (at, column): (usize, &IndexColumn),
    value: &Datum,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    thread_local! {
        static KEY_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    const MAX_KEPT_BYTES: usize = 1024;
    let mut buffer = KEY_BUFFER.take();
    layout.summarize_value(at, Some(encode_brin_key(layout.classes[at], column, value, &mut buffer)?), out);
    if buffer.capacity() <= MAX_KEPT_BYTES {
        KEY_BUFFER.set(buffer);
    }
    Ok(())
}

/// Returns the key of a non-NULL value. Equal integers of different widths have the same key.
fn encode_brin_key<'b>(
    class: BrinClass,
    column: &IndexColumn,
    value: &Datum,
    buffer: &'b mut Vec<u8>,
) -> PgResult<&'b [u8]> {
    buffer.clear();
    match (class, value) {
        (BrinClass::Inclusion(class), _) => return class.compress(value, buffer).map(|()| &buffer[..]),
        (_, Datum::Int2(small)) => encode_column(column, &Datum::Int8((*small).into()), buffer)?,
        (_, Datum::Int4(small)) => encode_column(column, &Datum::Int8((*small).into()), buffer)?,
        _ => encode_column(column, value, buffer)?,
    }
    // The first byte is only the not-NULL marker.
    Ok(&buffer[1..])
}

pub(crate) fn brin_condition_test(
    class: BrinClass,
    column: &IndexColumn,
    strategy: u8,
    value: &Datum,
    env: &dyn Env,
) -> PgResult<BrinTest> {
    let around = cross_type_search_bounds(value, key_type(column), env).unwrap_or_default();
    let [low, high] = [around.first(), around.last()]
        .map(|end| encode_brin_key(class, column, end.unwrap_or(value), &mut Vec::new()).map(<[u8]>::to_vec));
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
