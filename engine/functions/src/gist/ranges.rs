//! The GiST class of ranges and multiranges. A key is the smallest range that covers its values, plus a flag for
//! whether any of them is empty.
//!
//! A key's endpoints are memory-comparable bytes (see `range::encode_position`). So this module does not need the
//! bounds' type, and distances are computed from the leading bytes.

use crate::Datum;
use crate::collation::ValueOrder;
use crate::gist::{GistClass, InsertPenalty};
use crate::key::leading_u128;
use crate::range::{PositionInTypeOrder, encode_position};
use redoubt_error::PgResult;

/// The operator class for ranges and multiranges.
pub(crate) static RANGE_CLASS: RangeGistClass = RangeGistClass;

#[derive(Debug)]
pub(crate) struct RangeGistClass;

/// Flag: the key covers an empty range.
const FLAG_HAS_EMPTY: u8 = 1;
/// A flag in a GiST key: the key covers at least one non-empty range. If it is set, the flags byte is followed by the
/// length of the lower endpoint and by both endpoints.
const FLAG_HAS_NON_EMPTY: u8 = 2;
/// A flag in an encoded query: the query's range could not be encoded, so every index key must be treated as a possible
/// match.
const FLAG_UNENCODED_QUERY: u8 = 4;
/// A flag in a GiST key: its endpoints are stored as a collator's sort keys. A query for a single element cannot be
/// compared with such endpoints, because an element, unlike a range, does not carry its collator.
const FLAG_COLLATED: u8 = 8;

/// Strategy numbers of the operator families.
mod strategy {
    pub(super) const BEFORE_STRATEGY: i16 = 1;
    pub(super) const NOT_RIGHT_OF_STRATEGY: i16 = 2;
    pub(super) const OVERLAPS_STRATEGY: i16 = 3;
    pub(super) const NOT_LEFT_OF_STRATEGY: i16 = 4;
    pub(super) const AFTER_STRATEGY: i16 = 5;
    pub(super) const ADJACENT_STRATEGY: i16 = 6;
    pub(super) const CONTAINS_STRATEGY: i16 = 7;
    pub(super) const CONTAINED_BY_STRATEGY: i16 = 8;
    pub(super) const CONTAINS_ELEMENT_STRATEGY: i16 = 16;
    pub(super) const EQUAL_STRATEGY: i16 = 18;
}

/// A decoded GiST key of the range class: flags, and the endpoints of the smallest range that covers the key's values.
#[derive(Clone, Copy)]
struct RangeKey<'k> {
    flags: u8,
    lower: &'k [u8],
    upper: &'k [u8],
}

impl<'k> RangeKey<'k> {
    fn read(key: &'k [u8]) -> RangeKey<'k> {
        let unknown = RangeKey { flags: FLAG_UNENCODED_QUERY, lower: &[], upper: &[] };
        let Some((&flags, rest)) = key.split_first() else { return unknown };
        if flags & FLAG_HAS_NON_EMPTY == 0 {
            return RangeKey { flags, ..unknown };
        }
        let Some((len, rest)) = rest.split_first_chunk::<2>() else { return unknown };
        match rest.split_at_checked(usize::from(u16::from_le_bytes(*len))) {
            Some((lower, upper)) => RangeKey { flags, lower, upper },
            None => unknown,
        }
    }

    fn write(self, out: &mut Vec<u8>) {
        out.push(self.flags);
        if self.has_flag(FLAG_HAS_NON_EMPTY) {
            // An endpoint too long for 16 bits does not fit into a page, and the limit on entry size rejects it.
            out.extend_from_slice(&u16::try_from(self.lower.len()).unwrap_or(u16::MAX).to_le_bytes());
            out.extend_from_slice(self.lower);
            out.extend_from_slice(self.upper);
        }
    }

    fn has_flag(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn union_with(self, other: RangeKey<'k>) -> RangeKey<'k> {
        let flags = self.flags | other.flags;
        match (self.has_flag(FLAG_HAS_NON_EMPTY), other.has_flag(FLAG_HAS_NON_EMPTY)) {
            (true, true) => {
                RangeKey { flags, lower: self.lower.min(other.lower), upper: self.upper.max(other.upper) }
            }
            (true, false) => RangeKey { flags, ..self },
            _ => RangeKey { flags, ..other },
        }
    }

    fn endpoints_as_numbers(self) -> [u128; 2] {
        [leading_u128(self.lower), leading_u128(self.upper)]
    }
}

/// Returns how much greater one endpoint's number is than another's, or 0.
fn distance(from: u128, to: u128) -> f64 {
    let apart = to.saturating_sub(from);
    // Converting the halves is several times faster than converting the whole.
    (apart >> 64) as u64 as f64 * (1_u128 << 64) as f64 + apart as u64 as f64
}

/// Returns an encoded range endpoint without its last byte. That byte only says whether the endpoint lies just before
/// or just after its value.
fn endpoint_value(end: &[u8]) -> &[u8] {
    if end.len() > 1 { &end[..end.len() - 1] } else { end }
}

impl GistClass for RangeGistClass {
    fn stores_original_values(&self, class_type: crate::Oid) -> bool {
        class_type == crate::types::ANYRANGE
    }

    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        let (mut lower, mut upper, mut flags) = (Vec::new(), Vec::new(), FLAG_HAS_NON_EMPTY);
        match value {
            Datum::Range(value) | Datum::Multirange(value) => {
                let (Some(first), Some(last)) = (value.spans.first(), value.spans.last()) else {
                    out.push(FLAG_HAS_EMPTY);
                    return Ok(());
                };
                encode_position(first.start(), value.bound_order(), &mut lower)?;
                encode_position(last.end(), value.bound_order(), &mut upper)?;
                flags |= if value.collator.is_some() { FLAG_COLLATED } else { 0 };
            }
            // Whether trailing spaces are significant depends on the type, which is not known here.
            Datum::Text(element) if element.ends_with(' ') => {
                out.push(FLAG_UNENCODED_QUERY);
                return Ok(());
            }
            element => {
                encode_position(
                    PositionInTypeOrder::at_value(element),
                    ValueOrder::by_code_point(0),
                    &mut lower,
                )?;
                upper.clone_from(&lower);
            }
        }
        RangeKey { flags, lower: &lower, upper: &upper }.write(out);
        Ok(())
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool {
        let (key, query) = (RangeKey::read(key), RangeKey::read(query));
        let is_unplaced = key.has_flag(FLAG_COLLATED)
            && query.has_flag(FLAG_HAS_NON_EMPTY)
            && !query.has_flag(FLAG_COLLATED);
        if key.has_flag(FLAG_UNENCODED_QUERY) || query.has_flag(FLAG_UNENCODED_QUERY) || is_unplaced {
            return true;
        }
        let query_is_empty = !query.has_flag(FLAG_HAS_NON_EMPTY);
        // Handle empty ranges first.
        match strategy {
            strategy::CONTAINS_STRATEGY if query_is_empty => return true,
            strategy::CONTAINED_BY_STRATEGY if key.has_flag(FLAG_HAS_EMPTY) => return true,
            strategy::EQUAL_STRATEGY if query_is_empty => return key.has_flag(FLAG_HAS_EMPTY),
            _ if query_is_empty || !key.has_flag(FLAG_HAS_NON_EMPTY) => return false,
            _ => {}
        }
        // The lowest possible end, and the highest possible start, of a range under this key.
        let end = if is_leaf { key.upper } else { key.lower };
        let start = if is_leaf { key.lower } else { key.upper };
        match strategy {
            strategy::BEFORE_STRATEGY => end < query.lower,
            strategy::NOT_RIGHT_OF_STRATEGY => end <= query.upper,
            strategy::OVERLAPS_STRATEGY => key.lower <= query.upper && query.lower <= key.upper,
            strategy::NOT_LEFT_OF_STRATEGY => start >= query.lower,
            strategy::AFTER_STRATEGY => start > query.upper,
            strategy::ADJACENT_STRATEGY => {
                endpoint_value(key.lower) <= endpoint_value(query.upper)
                    && endpoint_value(query.lower) <= endpoint_value(key.upper)
            }
            strategy::CONTAINS_STRATEGY | strategy::CONTAINS_ELEMENT_STRATEGY | strategy::EQUAL_STRATEGY => {
                key.lower <= query.lower && query.upper <= key.upper
            }
            strategy::CONTAINED_BY_STRATEGY => start >= query.lower && end <= query.upper,
            _ => true,
        }
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let mut both = Vec::with_capacity(key.len().max(other.len()));
        RangeKey::read(key).union_with(RangeKey::read(other)).write(&mut both);
        *key = both;
    }

    /// Returns the cost of adding `added` to `key`: how far the key's endpoints would move. The costs also favor
    /// grouping empty ranges under the same key.
    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        let (key, added) = (RangeKey::read(key), RangeKey::read(added));
        match (key.has_flag(FLAG_HAS_NON_EMPTY), added.has_flag(FLAG_HAS_NON_EMPTY)) {
            (true, true) => {
                let [lower, upper] = key.endpoints_as_numbers();
                let [added_lower, added_upper] = added.endpoints_as_numbers();
                (distance(added_lower, lower) + distance(upper, added_upper), distance(lower, upper))
            }
            (false, true) => (f64::MAX, 0.0),
            (true, false) => (if key.has_flag(FLAG_HAS_EMPTY) { 1.0 } else { 2.0 }, 0.0),
            (false, false) => (0.0, 0.0),
        }
    }

    fn has_space_filling_curve(&self) -> bool {
        true
    }

    /// Orders by the magnitude of the width, in steps of 256, so that a few long or unbounded ranges do not widen every
    /// leaf. Ranges of one magnitude are in the order of their endpoints.
    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        let key = RangeKey::read(key);
        let [lower, upper] = key.endpoints_as_numbers();
        out.push((upper.saturating_sub(lower).leading_zeros() / 8) as u8);
        out.extend_from_slice(key.lower);
        out.extend_from_slice(key.upper);
    }

    /// Splits at the median of the ranges' centers. Empty ranges sort first.
    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        let center = |key: &[u8]| {
            let hull = RangeKey::read(key);
            (hull.has_flag(FLAG_HAS_NON_EMPTY), leading_u128(hull.lower) / 2 + leading_u128(hull.upper) / 2)
        };
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_cached_key(|&at| center(keys[at]));
        let mut is_second = vec![false; keys.len()];
        order[keys.len() / 2..].iter().for_each(|&at| is_second[at] = true);
        is_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CallContext, PlainEnv, find_builtin_by_prosrc, io, types};

    const OPERATORS: [(i16, &str); 8] = [
        (strategy::BEFORE_STRATEGY, "range_before"),
        (strategy::NOT_RIGHT_OF_STRATEGY, "range_overleft"),
        (strategy::OVERLAPS_STRATEGY, "range_overlaps"),
        (strategy::NOT_LEFT_OF_STRATEGY, "range_overright"),
        (strategy::AFTER_STRATEGY, "range_after"),
        (strategy::ADJACENT_STRATEGY, "range_adjacent"),
        (strategy::CONTAINS_STRATEGY, "range_contains"),
        (strategy::CONTAINED_BY_STRATEGY, "range_contained_by"),
    ];

    /// A key must not exclude a query that a range in its subtree satisfies.
    #[test]
    fn keys_never_exclude_matching_ranges() {
        let env = PlainEnv::default();
        let bounds = ["", "0", "1", "1.5", "2", "4"];
        let mut ranges = vec![io::input(types::NUMRANGE, -1, "empty", &env).unwrap()];
        for (lower, upper) in bounds.iter().flat_map(|lower| bounds.map(|upper| (lower, upper))) {
            for form in [["[", ")"], ["(", "]"], ["[", "]"], ["(", ")"]] {
                let text = format!("{}{lower},{upper}{}", form[0], form[1]);
                ranges.extend(io::input(types::NUMRANGE, -1, &text, &env));
            }
        }
        let key = |value: &Datum| {
            let mut out = Vec::new();
            RANGE_CLASS.compress(value, &mut out).unwrap();
            out
        };
        let context = CallContext::new(&env);
        for (at, value) in ranges.iter().enumerate() {
            let leaf = key(value);
            let mut above = leaf.clone();
            RANGE_CLASS.union_with(&mut above, &key(&ranges[at * 7 % ranges.len()]));
            for query in &ranges {
                for (strategy, symbol) in OPERATORS {
                    let args = [value.clone(), query.clone()];
                    let holds =
                        find_builtin_by_prosrc(symbol).unwrap()(&context, &args).unwrap().as_bool().unwrap();
                    if holds {
                        assert!(
                            RANGE_CLASS.consistent(&leaf, strategy, &key(query), true),
                            "{symbol} {args:?}"
                        );
                        assert!(
                            RANGE_CLASS.consistent(&above, strategy, &key(query), false),
                            "{symbol} {args:?}"
                        );
                    }
                }
            }
        }
    }
}
