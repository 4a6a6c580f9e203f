//! Ranges and multiranges, represented as sorted lists of disjoint spans between two bounds.
//!
//! A range has one span, or none if it is empty, and a multirange has any number. So the comparison logic is written
//! once, for lists of spans, and serves both.

pub(crate) mod io;
pub(crate) mod ops;

use crate::collation::{Collator, ValueOrder};
use crate::{CallContext, Datum, Env, Oid, compare, types};
use redoubt_error::{PgError, PgResult, code};
use smallvec::SmallVec;
use std::cmp::Ordering;

/// A range type's entry in `pg_range`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeType {
    /// The OID of the range type.
    pub oid: Oid,
    /// The corresponding multirange type.
    pub multirange_oid: Oid,
    /// The type of the bounds, as declared.
    pub subtype: Oid,
    /// `rngcanonical`: the function that gives equal ranges equal bounds, or 0.
    pub canonical_function: Oid,
    /// The collator that orders the bounds, or `None` for code point order.
    pub collator: Option<&'static Collator>,
}

/// The OIDs of the built-in functions `int4range_canonical`, `daterange_canonical` and `int8range_canonical`.
pub const CANONICAL_FUNCTION_OIDS: [Oid; 3] = [3914, 3915, 3928];

#[rustfmt::skip]
const BUILTIN_RANGES: [RangeType; 6] = [
    RangeType { oid: types::INT4RANGE, multirange_oid: types::INT4MULTIRANGE, subtype: types::INT4, canonical_function: 3914, collator: None },
    RangeType { oid: types::NUMRANGE, multirange_oid: types::NUMMULTIRANGE, subtype: types::NUMERIC, canonical_function: 0, collator: None },
    RangeType { oid: types::TSRANGE, multirange_oid: types::TSMULTIRANGE, subtype: types::TIMESTAMP, canonical_function: 0, collator: None },
    RangeType { oid: types::TSTZRANGE, multirange_oid: types::TSTZMULTIRANGE, subtype: types::TIMESTAMPTZ, canonical_function: 0, collator: None },
    RangeType { oid: types::DATERANGE, multirange_oid: types::DATEMULTIRANGE, subtype: types::DATE, canonical_function: 3915, collator: None },
    RangeType { oid: types::INT8RANGE, multirange_oid: types::INT8MULTIRANGE, subtype: types::INT8, canonical_function: 3928, collator: None },
];

/// Returns the built-in range type that has this OID, or whose multirange type has it.
pub fn builtin_range(oid: Oid) -> Option<RangeType> {
    BUILTIN_RANGES.into_iter().find(|range| range.oid == oid || range.multirange_oid == oid)
}

/// The lower or upper bound of a range.
#[derive(Clone, Debug)]
pub enum Bound {
    /// The range is unbounded on this side.
    Infinite,
    /// An inclusive bound: the value belongs to the range.
    Inclusive(Datum),
    /// An exclusive bound: the range ends just before the value, or begins just after it.
    Exclusive(Datum),
}

impl Bound {
    /// Returns the bound's value, or `None` if the bound is infinite.
    pub fn value(&self) -> Option<&Datum> {
        match self {
            Bound::Infinite => None,
            Bound::Inclusive(value) | Bound::Exclusive(value) => Some(value),
        }
    }

    /// Returns the same bound with inclusive and exclusive swapped. The result is the bound that an adjacent range has
    /// at this point.
    fn toggle_inclusive(&self) -> Bound {
        match self {
            Bound::Infinite => Bound::Infinite,
            Bound::Inclusive(value) => Bound::Exclusive(value.clone()),
            Bound::Exclusive(value) => Bound::Inclusive(value.clone()),
        }
    }
}

/// A non-empty interval of values between two bounds. A range consists of at most one, and a multirange of any number.
#[derive(Clone, Debug)]
pub struct Span {
    /// The lower bound.
    pub lower: Bound,
    /// The upper bound.
    pub upper: Bound,
}

/// A value of a range or multirange type.
#[derive(Clone, Debug)]
pub struct RangeValue {
    /// The range or multirange type.
    pub type_oid: Oid,
    /// The type used to compare the bounds: the subtype, or its base type if it is a domain.
    pub subtype: Oid,
    /// The collator of the range type. It is stored in the value because keys and comparisons are computed without the
    /// catalog.
    pub collator: Option<&'static Collator>,
    /// The intervals that make up the value, in ascending order, with no two overlapping or adjacent. A range has at
    /// most one, and a multirange any number.
    pub spans: SmallVec<Span, 1>,
}

impl RangeValue {
    /// Creates a range or multirange value whose bounds are compared by `order`.
    pub fn new(type_oid: Oid, order: ValueOrder, spans: SmallVec<Span, 1>) -> RangeValue {
        RangeValue { type_oid, subtype: order.type_oid, collator: order.collator, spans }
    }

    /// Returns the ordering of the bounds.
    #[inline]
    pub fn bound_order(&self) -> ValueOrder {
        ValueOrder { type_oid: self.subtype, collator: self.collator }
    }

    /// Returns mutable references to the values of the finite bounds.
    pub fn bounds_mut(&mut self) -> impl Iterator<Item = &mut Datum> {
        let bounds = self.spans.iter_mut().flat_map(|span| [&mut span.lower, &mut span.upper]);
        bounds.filter_map(|bound| match bound {
            Bound::Infinite => None,
            Bound::Inclusive(value) | Bound::Exclusive(value) => Some(value),
        })
    }
}

/// A position in the ordering of a type: at a value, just before or after a value, or at an infinity.
#[derive(Clone, Copy)]
pub(crate) struct PositionInTypeOrder<'a> {
    /// -1 for minus infinity, 1 for plus infinity, and 0 for a position relative to `value`.
    infinity_sign: i8,
    value: Option<&'a Datum>,
    /// -1 for just before the value, 1 for just after it, and 0 for exactly at it.
    offset_from_value: i8,
}

impl<'a> PositionInTypeOrder<'a> {
    pub(crate) fn at_value(value: &'a Datum) -> Self {
        PositionInTypeOrder { infinity_sign: 0, value: Some(value), offset_from_value: 0 }
    }

    /// Returns the position of a bound. `side` is -1 for a lower bound and 1 for an upper one.
    fn new(bound: &'a Bound, side: i8) -> Self {
        match bound {
            Bound::Infinite => PositionInTypeOrder { infinity_sign: side, value: None, offset_from_value: 0 },
            Bound::Inclusive(value) => {
                PositionInTypeOrder { infinity_sign: 0, value: Some(value), offset_from_value: 0 }
            }
            Bound::Exclusive(value) => {
                PositionInTypeOrder { infinity_sign: 0, value: Some(value), offset_from_value: -side }
            }
        }
    }

    pub(crate) fn cmp(self, other: PositionInTypeOrder<'_>, order: ValueOrder) -> Ordering {
        match (self.value, other.value) {
            (Some(a), Some(b)) => {
                order.compare(a, b).then(self.offset_from_value.cmp(&other.offset_from_value))
            }
            _ => self.infinity_sign.cmp(&other.infinity_sign),
        }
    }
}

impl Span {
    pub(crate) fn start(&self) -> PositionInTypeOrder<'_> {
        PositionInTypeOrder::new(&self.lower, -1)
    }

    pub(crate) fn end(&self) -> PositionInTypeOrder<'_> {
        PositionInTypeOrder::new(&self.upper, 1)
    }

    /// Whether `next`, which does not begin before this span, begins exactly where this span ends.
    pub(crate) fn is_adjacent_to(&self, next: &Span, order: ValueOrder) -> bool {
        match (&self.upper, &next.lower) {
            (Bound::Inclusive(a), Bound::Exclusive(b)) | (Bound::Exclusive(a), Bound::Inclusive(b)) => {
                compare::eq(order.type_oid, a, b)
            }
            _ => false,
        }
    }

    /// Compares the lower bounds of two spans.
    pub fn cmp_lower(&self, other: &Span, order: ValueOrder) -> Ordering {
        self.start().cmp(other.start(), order)
    }

    /// Compares the upper bounds of two spans.
    pub fn cmp_upper(&self, other: &Span, order: ValueOrder) -> Ordering {
        self.end().cmp(other.end(), order)
    }

    fn cmp(&self, other: &Span, order: ValueOrder) -> Ordering {
        self.cmp_lower(other, order).then_with(|| self.cmp_upper(other, order))
    }
}

/// Compares ranges or multiranges span by span. If one list is a prefix of the other, the shorter is less.
pub(crate) fn cmp_spans(a: &[Span], b: &[Span], order: ValueOrder) -> Ordering {
    let unequal = a.iter().zip(b).map(|(a, b)| a.cmp(b, order)).find(|order| order.is_ne());
    unequal.unwrap_or_else(|| a.len().cmp(&b.len()))
}

/// Returns the smallest span (interval of values) that contains both `a` and `b`. Where their bounds are equal, `b`'s
/// bound is used. The choice matters because equal values can print differently.
pub(crate) fn covering_span(a: &Span, b: &Span, order: ValueOrder) -> Span {
    let lower = if a.start().cmp(b.start(), order).is_lt() { a } else { b };
    let upper = if a.end().cmp(b.end(), order).is_gt() { a } else { b };
    Span { lower: lower.lower.clone(), upper: upper.upper.clone() }
}

/// Sorts spans and merges those that overlap or are adjacent.
pub(crate) fn normalize_spans(mut spans: Vec<Span>, order: ValueOrder) -> SmallVec<Span, 1> {
    spans.sort_by(|a, b| a.cmp(b, order));
    let mut joined: SmallVec<Span, 1> = SmallVec::new();
    for span in spans {
        match joined.last_mut() {
            Some(last)
                if last.end().cmp(span.start(), order).is_ge() || last.is_adjacent_to(&span, order) =>
            {
                *last = covering_span(last, &span, order);
            }
            _ => joined.push(span),
        }
    }
    joined
}

/// Returns the intersection of two lists of spans.
pub(crate) fn intersection(a: &[Span], b: &[Span], order: ValueOrder) -> SmallVec<Span, 1> {
    let mut common = SmallVec::new();
    let (mut i, mut j) = (0, 0);
    while let (Some(x), Some(y)) = (a.get(i), b.get(j)) {
        let later_start = if x.start().cmp(y.start(), order).is_lt() { y } else { x };
        let x_ends_first = x.end().cmp(y.end(), order).is_le();
        let earlier_end = if x_ends_first { x } else { y };
        if later_start.start().cmp(earlier_end.end(), order).is_le() {
            common.push(Span { lower: later_start.lower.clone(), upper: earlier_end.upper.clone() });
        }
        if x_ends_first { i += 1 } else { j += 1 }
    }
    common
}

/// Returns the parts of the first list of spans that are not in the second.
pub(crate) fn difference(a: &[Span], b: &[Span], order: ValueOrder) -> SmallVec<Span, 1> {
    let mut left = SmallVec::new();
    for span in a {
        let mut rest = Some(span.clone());
        let first = b.partition_point(|cut| cut.end().cmp(span.start(), order).is_lt());
        for cut in &b[first..] {
            let Some(span) = &rest else { break };
            if cut.start().cmp(span.end(), order).is_gt() {
                break;
            }
            if span.start().cmp(cut.start(), order).is_lt() {
                left.push(Span { lower: span.lower.clone(), upper: cut.lower.toggle_inclusive() });
            }
            rest = cut
                .end()
                .cmp(span.end(), order)
                .is_lt()
                .then(|| Span { lower: cut.upper.toggle_inclusive(), upper: span.upper.clone() });
        }
        left.extend(rest);
    }
    left
}

/// Builds a span, converting the bounds to the type's canonical form. Returns `None` if the range is empty.
///
/// # Errors
/// `22000` for a lower bound above the upper one; `22003` or `22008` if canonicalizing a bound overflows.
pub(crate) fn canonical_span(
    range: &RangeType,
    order: ValueOrder,
    lower: Bound,
    upper: Bound,
) -> PgResult<Option<Span>> {
    if let (Some(a), Some(b)) = (lower.value(), upper.value()) {
        let ends = order.compare(a, b);
        if ends.is_gt() {
            let message = "range lower bound must be less than or equal to range upper bound";
            return Err(PgError::new(code::DATA_EXCEPTION, message));
        }
        if ends.is_eq() && !matches!((&lower, &upper), (Bound::Inclusive(_), Bound::Inclusive(_))) {
            return Ok(None);
        }
    }
    if range.canonical_function == 0 {
        return Ok(Some(Span { lower, upper }));
    }
    let lower = match lower {
        Bound::Exclusive(value) => successor(value).map(|(value, moved)| match moved {
            true => Bound::Inclusive(value),
            false => Bound::Exclusive(value),
        })?,
        other => other,
    };
    let upper = match upper {
        Bound::Inclusive(value) => successor(value).map(|(value, moved)| match moved {
            true => Bound::Exclusive(value),
            false => Bound::Inclusive(value),
        })?,
        other => other,
    };
    let is_empty = match (&lower, &upper) {
        (Bound::Inclusive(a), Bound::Exclusive(b)) => order.compare(a, b).is_ge(),
        _ => false,
    };
    Ok((!is_empty).then_some(Span { lower, upper }))
}

/// Returns the next value of a discrete type, and whether the value was advanced. An infinity has no successor, and is
/// returned unchanged with false.
fn successor(value: Datum) -> PgResult<(Datum, bool)> {
    Ok(match value {
        Datum::Int4(value) => {
            let next =
                value.checked_add(1).ok_or_else(|| crate::integer::ops::out_of_range_error("integer"))?;
            (Datum::Int4(next), true)
        }
        Datum::Int8(value) => {
            let next =
                value.checked_add(1).ok_or_else(|| crate::integer::ops::out_of_range_error("bigint"))?;
            (Datum::Int8(next), true)
        }
        Datum::Date(days) if crate::datetime::date::is_infinite(days) => (value, false),
        Datum::Date(days) => {
            if !crate::datetime::date::is_valid_date(days + 1) {
                return Err(crate::datetime::date::out_of_range_error());
            }
            (Datum::Date(days + 1), true)
        }
        other => return Err(other.type_mismatch_error("a value with a successor")),
    })
}

/// Returns the type used to compare bounds: the subtype, or its base type if it is a domain.
fn bound_comparison_type(mut subtype: Oid, env: &dyn Env) -> PgResult<Oid> {
    while let Some(info) = env.type_info(subtype)?.filter(|info| info.typtype == 'd') {
        subtype = info.basetype;
    }
    Ok(subtype)
}

impl RangeValue {
    /// Returns the range type for a range or multirange type, and the ordering of its bounds.
    ///
    /// # Errors
    /// `XX000` if it is neither kind of type. Also fails if the catalog cannot be read.
    pub(crate) fn lookup_type(type_oid: Oid, env: &dyn Env) -> PgResult<(RangeType, ValueOrder)> {
        let range = env.range_type(type_oid)?;
        let range = range.ok_or_else(|| PgError::internal(format!("type {type_oid} is not a range type")))?;
        Ok((
            range,
            ValueOrder { type_oid: bound_comparison_type(range.subtype, env)?, collator: range.collator },
        ))
    }

    /// A value of the same type with other spans.
    pub(crate) fn with_spans(&self, spans: SmallVec<Span, 1>) -> RangeValue {
        RangeValue::new(self.type_oid, self.bound_order(), spans)
    }

    /// Returns the heap memory used by the value, in bytes.
    pub(crate) fn payload_bytes(&self) -> usize {
        let bound = |bound: &Bound| bound.value().map_or(0, Datum::payload_bytes);
        let spans = self.spans.iter();
        spans.map(|span| size_of::<Span>() + bound(&span.lower) + bound(&span.upper)).sum()
    }

    /// Appends a key whose byte order matches the order of ranges. Each span is preceded by a marker byte, and a
    /// smaller marker byte ends the key.
    ///
    /// # Errors
    /// `42883` when the bounds' type has no order.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) -> PgResult<()> {
        for span in &self.spans {
            out.push(1);
            encode_position(span.start(), self.bound_order(), out)?;
            encode_position(span.end(), self.bound_order(), out)?;
        }
        out.push(0);
        Ok(())
    }
}

/// Appends an encoding of a range bound's position whose byte order matches the order of the positions.
pub(crate) fn encode_position(
    place: PositionInTypeOrder<'_>,
    order: ValueOrder,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    out.push((place.infinity_sign + 1) as u8);
    if let Some(value) = place.value {
        crate::key::encode_value(order.type_oid, &order.to_sort_key_form(value), out)?;
        out.push((place.offset_from_value + 1) as u8);
    }
    Ok(())
}

/// Feeds a value to a hasher, so that equal ones hash alike.
pub(crate) fn hash<H: std::hash::Hasher>(value: &RangeValue, state: &mut H) {
    for span in &value.spans {
        for place in [span.start(), span.end()] {
            state.write_i8(place.infinity_sign);
            if let Some(bound) = place.value {
                compare::hash(value.subtype, bound, state);
                state.write_i8(place.offset_from_value);
            }
        }
    }
}

/// Returns the range type of a call's result, and the ordering of that type's bounds.
pub(crate) fn result_range_type(ctx: &CallContext<'_>) -> PgResult<(RangeType, ValueOrder)> {
    RangeValue::lookup_type(ctx.result_type, ctx.env)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PlainEnv, io};

    fn value(type_oid: Oid, text: &str) -> Datum {
        io::input(type_oid, -1, text, &PlainEnv::default()).unwrap()
    }

    /// Checks that the ordering, equality, hashes and index keys of ranges agree.
    #[test]
    fn range_index_keys_sort_like_the_ranges() {
        let ordered = [
            (types::INT4RANGE, "empty | (,5) | (,) | [1,2) | [1,3) | [1,) | [2,3)"),
            (types::NUMRANGE, "empty | (,1) | (,1] | [1,1] | [1,2) | [1,2] | (1,2) | (1,2] | [1.5,)"),
            (types::NUMMULTIRANGE, "{} | {[1,2)} | {[1,2),[3,4)} | {[1,3)} | {[2,3)}"),
        ];
        for (type_oid, texts) in ordered {
            let values: Vec<Datum> = texts.split(" | ").map(|text| value(type_oid, text)).collect();
            let keys: Vec<Vec<u8>> = values
                .iter()
                .map(|value| {
                    let mut key = Vec::new();
                    crate::key::encode(type_oid, value, false, false, &mut key).unwrap();
                    key
                })
                .collect();
            for (i, a) in values.iter().enumerate() {
                for (j, b) in values.iter().enumerate() {
                    assert_eq!(compare::cmp(type_oid, a, b), i.cmp(&j), "{texts}: {i}, {j}");
                    assert_eq!(keys[i].cmp(&keys[j]), i.cmp(&j), "{texts}: keys {i}, {j}");
                }
            }
        }
    }
}
