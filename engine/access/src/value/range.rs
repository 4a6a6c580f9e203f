//! The stored format of ranges and multiranges: the type, the subtype by which bounds are compared, and the bounds of
//! each range.

use super::{ValueReader, corrupt_value_error, encode_nested, put_varint};
use redoubt_error::PgResult;
use redoubt_functions::collation::Collator;
use redoubt_functions::{Bound, Datum, RangeValue, Span};

const BOUND_INFINITE: u8 = 0;
const BOUND_INCLUSIVE: u8 = 1;
const BOUND_EXCLUSIVE: u8 = 2;
/// A marker byte that is followed by the name of the collator for the range's bounds, as text, and then by the bounds.
/// Added in data format 7.
const COLLATOR_MARKER: u8 = 3;

pub(super) fn encode(value: &RangeValue, body: &mut Vec<u8>, depth: u32) -> PgResult<()> {
    put_varint(body, u64::from(value.type_oid));
    put_varint(body, u64::from(value.subtype));
    if let Some(collator) = value.collator {
        body.push(COLLATOR_MARKER);
        encode_nested(&Datum::text(collator.name()), body, depth + 1)?;
    }
    for bound in value.spans.iter().flat_map(|span| [&span.lower, &span.upper]) {
        body.push(match bound {
            Bound::Infinite => BOUND_INFINITE,
            Bound::Inclusive(_) => BOUND_INCLUSIVE,
            Bound::Exclusive(_) => BOUND_EXCLUSIVE,
        });
        if let Some(value) = bound.value() {
            encode_nested(value, body, depth + 1)?;
        }
    }
    Ok(())
}

pub(super) fn decode(mut body: ValueReader<'_>) -> PgResult<RangeValue> {
    let (type_oid, subtype) = (body.read_oid()?, body.read_oid()?);
    let mut value = RangeValue { type_oid, subtype, collator: None, spans: Default::default() };
    while !body.is_empty() {
        let kind = body.read_byte()?;
        if kind == COLLATOR_MARKER {
            let named = body.read()?.as_str().and_then(|name| Collator::named(name, true));
            value.collator = Some(named.map_err(|_| corrupt_value_error("the collation of a range"))?);
            continue;
        }
        let lower = decode_bound(kind, &mut body)?;
        let upper = decode_bound(body.read_byte()?, &mut body)?;
        value.spans.push(Span { lower, upper });
    }
    Ok(value)
}

fn decode_bound(kind: u8, body: &mut ValueReader<'_>) -> PgResult<Bound> {
    match kind {
        BOUND_INFINITE => Ok(Bound::Infinite),
        BOUND_INCLUSIVE => body.read().map(Bound::Inclusive),
        BOUND_EXCLUSIVE => body.read().map(Bound::Exclusive),
        _ => Err(corrupt_value_error("a bound of a range")),
    }
}
