//! Ranges and multiranges: spans between two bounds, in order and apart from each other.
//!
//! A range is one span or, when it is empty, none; a multirange is any number of them. So whatever compares positions
//! is written once, for lists of spans, and serves both.

pub(crate) mod io;
pub(crate) mod ops;

use crate::collation::{Collator, ValueOrder};
use crate::{CallContext, Datum, Env, Oid, compare, types};
use redoubt_error::{PgError, PgResult, code};
use smallvec::SmallVec;
use std::cmp::Ordering;

/// What `pg_range` says of a range type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeType {
    /// The range type.
    pub oid: Oid,
    /// The multirange type over it.
    pub multirange: Oid,
    /// The type of the bounds, as declared.
    pub subtype: Oid,
    /// `rngcanonical`: the function that gives equal ranges equal bounds, or 0.
    pub canonical: Oid,
    /// The order of its bounds, unless it is that of code points.
    pub collator: Option<&'static Collator>,
}

/// `int4range_canonical`, `daterange_canonical` and `int8range_canonical`.
pub const CANONICAL_FUNCTIONS: [Oid; 3] = [3914, 3915, 3928];

#[rustfmt::skip]
const BUILTIN_RANGES: [RangeType; 6] = [
    RangeType { oid: types::INT4RANGE, multirange: types::INT4MULTIRANGE, subtype: types::INT4, canonical: 3914, collator: None },
    RangeType { oid: types::NUMRANGE, multirange: types::NUMMULTIRANGE, subtype: types::NUMERIC, canonical: 0, collator: None },
    RangeType { oid: types::TSRANGE, multirange: types::TSMULTIRANGE, subtype: types::TIMESTAMP, canonical: 0, collator: None },
    RangeType { oid: types::TSTZRANGE, multirange: types::TSTZMULTIRANGE, subtype: types::TIMESTAMPTZ, canonical: 0, collator: None },
    RangeType { oid: types::DATERANGE, multirange: types::DATEMULTIRANGE, subtype: types::DATE, canonical: 3915, collator: None },
    RangeType { oid: types::INT8RANGE, multirange: types::INT8MULTIRANGE, subtype: types::INT8, canonical: 3928, collator: None },
];

/// The built-in range type with this OID, or that the built-in multirange type with this OID is over.
pub fn builtin_range(oid: Oid) -> Option<RangeType> {
    BUILTIN_RANGES.into_iter().find(|range| range.oid == oid || range.multirange == oid)
}

/// One end of a span.
#[derive(Clone, Debug)]
pub enum Bound {
    /// There is none.
    Infinite,
    /// The value belongs to the span.
    Inclusive(Datum),
    /// The span ends just before, or begins just after the value.
    Exclusive(Datum),
}

impl Bound {
    /// The value at the end, if there is one.
    pub fn value(&self) -> Option<&Datum> {
        match self {
            Bound::Infinite => None,
            Bound::Inclusive(value) | Bound::Exclusive(value) => Some(value),
        }
    }

    /// Where what this bound cuts off begins or ends: the bound of a neighbour.
    fn opposite(&self) -> Bound {
        match self {
            Bound::Infinite => Bound::Infinite,
            Bound::Inclusive(value) => Bound::Exclusive(value.clone()),
            Bound::Exclusive(value) => Bound::Inclusive(value.clone()),
        }
    }
}

/// All values between two bounds; never empty.
#[derive(Clone, Debug)]
pub struct Span {
    /// Where it begins.
    pub lower: Bound,
    /// Where it ends.
    pub upper: Bound,
}

/// A value of a range or multirange type.
#[derive(Clone, Debug)]
pub struct RangeValue {
    /// The range or multirange type.
    pub type_oid: Oid,
    /// The type by which bounds compare: that of the bounds, or what is under it if that is a domain.
    pub subtype: Oid,
    /// That of its type. The value keeps it, because keys and comparisons are made without the catalog.
    pub collator: Option<&'static Collator>,
    /// In order, no two of which touch. A range has one at most.
    pub spans: SmallVec<[Span; 1]>,
}

impl RangeValue {
    /// A value whose bounds compare in this order.
    pub fn new(type_oid: Oid, order: ValueOrder, spans: SmallVec<[Span; 1]>) -> RangeValue {
        RangeValue { type_oid, subtype: order.type_oid, collator: order.collator, spans }
    }

    /// How its bounds compare.
    #[inline]
    pub fn order(&self) -> ValueOrder {
        ValueOrder { type_oid: self.subtype, collator: self.collator }
    }

    /// The values of its finite bounds.
    pub fn bounds_mut(&mut self) -> impl Iterator<Item = &mut Datum> {
        let bounds = self.spans.iter_mut().flat_map(|span| [&mut span.lower, &mut span.upper]);
        bounds.filter_map(|bound| match bound {
            Bound::Infinite => None,
            Bound::Inclusive(value) | Bound::Exclusive(value) => Some(value),
        })
    }
}

/// A place among the values of a type: at one, or just before or after it, or beyond all.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    /// -1 before all values, 1 after them.
    beyond: i8,
    value: Option<&'a Datum>,
    /// -1 just before the value, 1 just after it.
    shift: i8,
}

impl<'a> Place<'a> {
    pub(crate) fn of_value(value: &'a Datum) -> Self {
        Place { beyond: 0, value: Some(value), shift: 0 }
    }

    /// `side` is -1 for a lower bound and 1 for an upper one.
    fn new(bound: &'a Bound, side: i8) -> Self {
        match bound {
            Bound::Infinite => Place { beyond: side, value: None, shift: 0 },
            Bound::Inclusive(value) => Place { beyond: 0, value: Some(value), shift: 0 },
            Bound::Exclusive(value) => Place { beyond: 0, value: Some(value), shift: -side },
        }
    }

    pub(crate) fn cmp(self, other: Place<'_>, order: ValueOrder) -> Ordering {
        match (self.value, other.value) {
            (Some(a), Some(b)) => order.compare(a, b).then(self.shift.cmp(&other.shift)),
            _ => self.beyond.cmp(&other.beyond),
        }
    }
}

impl Span {
    pub(crate) fn start(&self) -> Place<'_> {
        Place::new(&self.lower, -1)
    }

    pub(crate) fn end(&self) -> Place<'_> {
        Place::new(&self.upper, 1)
    }

    /// Whether another span, which does not begin before this one, begins where this one ends.
    pub(crate) fn meets(&self, next: &Span, order: ValueOrder) -> bool {
        match (&self.upper, &next.lower) {
            (Bound::Inclusive(a), Bound::Exclusive(b)) | (Bound::Exclusive(a), Bound::Inclusive(b)) => {
                compare::eq(order.type_oid, a, b)
            }
            _ => false,
        }
    }

    /// Which begins first.
    pub fn cmp_lower(&self, other: &Span, order: ValueOrder) -> Ordering {
        self.start().cmp(other.start(), order)
    }

    /// Which ends first.
    pub fn cmp_upper(&self, other: &Span, order: ValueOrder) -> Ordering {
        self.end().cmp(other.end(), order)
    }

    fn cmp(&self, other: &Span, order: ValueOrder) -> Ordering {
        self.cmp_lower(other, order).then_with(|| self.cmp_upper(other, order))
    }
}

/// The order of ranges and multiranges: span by span, what ends first is less.
pub(crate) fn cmp_spans(a: &[Span], b: &[Span], order: ValueOrder) -> Ordering {
    let unequal = a.iter().zip(b).map(|(a, b)| a.cmp(b, order)).find(|order| order.is_ne());
    unequal.unwrap_or_else(|| a.len().cmp(&b.len()))
}

/// The smallest span with all of both. Of equal bounds, which may be written in several ways, the second's is taken.
pub(crate) fn cover(a: &Span, b: &Span, order: ValueOrder) -> Span {
    let lower = if a.start().cmp(b.start(), order).is_lt() { a } else { b };
    let upper = if a.end().cmp(b.end(), order).is_gt() { a } else { b };
    Span { lower: lower.lower.clone(), upper: upper.upper.clone() }
}

/// Brings spans in order, and makes one of those that touch or overlap.
pub(crate) fn join(mut spans: Vec<Span>, order: ValueOrder) -> SmallVec<[Span; 1]> {
    spans.sort_by(|a, b| a.cmp(b, order));
    let mut joined: SmallVec<[Span; 1]> = SmallVec::new();
    for span in spans {
        match joined.last_mut() {
            Some(last) if last.end().cmp(span.start(), order).is_ge() || last.meets(&span, order) => {
                *last = cover(last, &span, order);
            }
            _ => joined.push(span),
        }
    }
    joined
}

/// What two lists of spans have in common.
pub(crate) fn intersection(a: &[Span], b: &[Span], order: ValueOrder) -> SmallVec<[Span; 1]> {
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

/// What is in the first list of spans and not in the second.
pub(crate) fn difference(a: &[Span], b: &[Span], order: ValueOrder) -> SmallVec<[Span; 1]> {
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
                left.push(Span { lower: span.lower.clone(), upper: cut.lower.opposite() });
            }
            rest = cut
                .end()
                .cmp(span.end(), order)
                .is_lt()
                .then(|| Span { lower: cut.upper.opposite(), upper: span.upper.clone() });
        }
        left.extend(rest);
    }
    left
}

/// Puts the bounds of a range in the form that its type has for them; nothing if no value is between them.
///
/// # Errors
/// `22000` for a lower bound above the upper one; `22003` or `22008` when the type has no next value.
pub(crate) fn span(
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
    if range.canonical == 0 {
        return Ok(Some(Span { lower, upper }));
    }
    let lower = match lower {
        Bound::Exclusive(value) => following(value).map(|(value, moved)| match moved {
            true => Bound::Inclusive(value),
            false => Bound::Exclusive(value),
        })?,
        other => other,
    };
    let upper = match upper {
        Bound::Inclusive(value) => following(value).map(|(value, moved)| match moved {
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

/// The next value of a type whose values can be counted; false with the same value if that is an infinity.
fn following(value: Datum) -> PgResult<(Datum, bool)> {
    Ok(match value {
        Datum::Int4(value) => {
            let next = value.checked_add(1).ok_or_else(|| crate::integer::ops::out_of_range("integer"))?;
            (Datum::Int4(next), true)
        }
        Datum::Int8(value) => {
            let next = value.checked_add(1).ok_or_else(|| crate::integer::ops::out_of_range("bigint"))?;
            (Datum::Int8(next), true)
        }
        Datum::Date(days) if crate::datetime::date::is_infinite(days) => (value, false),
        Datum::Date(days) => {
            if !crate::datetime::date::is_valid(days + 1) {
                return Err(crate::datetime::date::out_of_range());
            }
            (Datum::Date(days + 1), true)
        }
        other => return Err(other.mismatch("a value with a successor")),
    })
}

/// The type by which bounds compare.
fn compared_type(mut subtype: Oid, env: &dyn Env) -> PgResult<Oid> {
    while let Some(info) = env.type_info(subtype)?.filter(|info| info.typtype == 'd') {
        subtype = info.basetype;
    }
    Ok(subtype)
}

impl RangeValue {
    /// The range type behind the type of a range or multirange, and how its bounds compare.
    ///
    /// # Errors
    /// `XX000` when it is no such type; those of reading the catalog.
    pub(crate) fn types(type_oid: Oid, env: &dyn Env) -> PgResult<(RangeType, ValueOrder)> {
        let range = env.range_type(type_oid)?;
        let range = range.ok_or_else(|| PgError::internal(format!("type {type_oid} is not a range type")))?;
        Ok((range, ValueOrder { type_oid: compared_type(range.subtype, env)?, collator: range.collator }))
    }

    /// A value of the same type with other spans.
    pub(crate) fn with(&self, spans: SmallVec<[Span; 1]>) -> RangeValue {
        RangeValue::new(self.type_oid, self.order(), spans)
    }

    /// Bytes of memory behind the value.
    pub(crate) fn payload_bytes(&self) -> usize {
        let bound = |bound: &Bound| bound.value().map_or(0, Datum::payload_bytes);
        let spans = self.spans.iter();
        spans.map(|span| size_of::<Span>() + bound(&span.lower) + bound(&span.upper)).sum()
    }

    /// Appends bytes whose order is that of the values: each span behind a mark, and a lesser mark at the end.
    ///
    /// # Errors
    /// `42883` when the bounds' type has no order.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) -> PgResult<()> {
        for span in &self.spans {
            out.push(1);
            encode_place(span.start(), self.order(), out)?;
            encode_place(span.end(), self.order(), out)?;
        }
        out.push(0);
        Ok(())
    }
}

/// Appends a place as bytes in its order.
pub(crate) fn encode_place(place: Place<'_>, order: ValueOrder, out: &mut Vec<u8>) -> PgResult<()> {
    out.push((place.beyond + 1) as u8);
    if let Some(value) = place.value {
        crate::key::encode_value(order.type_oid, &order.stand_in(value), out)?;
        out.push((place.shift + 1) as u8);
    }
    Ok(())
}

/// Feeds a value to a hasher, so that equal ones hash alike.
pub(crate) fn hash<H: std::hash::Hasher>(value: &RangeValue, state: &mut H) {
    for span in &value.spans {
        for place in [span.start(), span.end()] {
            state.write_i8(place.beyond);
            if let Some(bound) = place.value {
                compare::hash(value.subtype, bound, state);
                state.write_i8(place.shift);
            }
        }
    }
}

/// The range type of a call's result, and how its bounds compare.
pub(crate) fn result_types(ctx: &CallContext<'_>) -> PgResult<(RangeType, ValueOrder)> {
    RangeValue::types(ctx.result_type, ctx.env)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PlainEnv, io};

    fn value(type_oid: Oid, text: &str) -> Datum {
        io::input(type_oid, -1, text, &PlainEnv::default()).unwrap()
    }

    /// Order, equality, hashes and index keys of ranges must agree.
    #[test]
    fn keys_are_in_the_order_of_values() {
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
