//! A GiST operator class for any ordered type. Values are encoded as byte strings, and a key holds the lowest and the
//! highest string in its subtree.
//!
//! A key is stored as the length of the lower bound in one byte, followed by both bounds. For a single value the upper
//! bound is omitted.

use super::signature_bounds::SignatureBoundsClass;
use super::terms::GinKeyOperatorClass;
use crate::key::leading_u64;
use crate::{Datum, Env, GistClass, InsertPenalty};
use redoubt_error::PgResult;

/// The maximum length of a bound in a GiST key. Longer strings are truncated. Truncation preserves their order but can
/// make different strings equal, so all bounds are treated as inclusive.
const MAX_BOUND_BYTES: usize = 120;

/// SP-GiST's `text_ops`. Strategy numbers from 11 up are the collation-aware comparisons, which the planner uses only
/// if the collation orders by code point. The highest strategy number is that of the prefix operator `^@`.
pub(super) static TEXT_OPS: ByteBoundsGistClass = ByteBoundsGistClass {
    encode: |value| Ok(value.as_str()?.into()),
    search_for_strategy: |value, strategy| {
        let search = match strategy {
            11 | 12 => StringSearchKind::AtMost,
            14 | 15 => StringSearchKind::AtLeast,
            _ => StringSearchKind::StartingWith,
        };
        Ok((search, value.as_str()?.into()))
    },
    stores_original_values: true,
    distance: None,
    signature_gin_keys: None,
};

/// A GiST operator class that encodes values as order-preserving byte strings. Each key holds a lower and an upper
/// bound on those strings.
#[derive(Debug)]
pub struct ByteBoundsGistClass {
    /// Encodes a value as bytes that sort in the same order as the values.
    pub encode: fn(&Datum) -> PgResult<Vec<u8>>,
    /// Translates a condition into a kind of search and its encoded key, given the query value and the strategy number.
    /// Used only for strategy numbers above 5, the last B-tree strategy.
    pub search_for_strategy: fn(&Datum, i16) -> PgResult<SearchKey>,
    /// Whether index leaves store the original values, for index-only scans. See [`GistClass::stores_original_values`].
    pub stores_original_values: bool,
    /// The distance function, for nearest-neighbour searches.
    pub distance: Option<DistanceFn>,
    /// Extracts the searchable parts (terms) of a value. When the index has the option `siglen`, a bit signature of
    /// those terms is added to each key.
    pub signature_gin_keys: Option<&'static GinKeyOperatorClass>,
}

/// A function that returns a slight underestimate of the distance between two encoded values. The lower value is passed
/// first.
pub type DistanceFn = fn(&[u8], &[u8]) -> f64;

type SearchKey = (StringSearchKind, Vec<u8>);

/// How matching strings relate to the query string.
#[derive(Clone, Copy)]
#[allow(missing_docs)] // The variants say it.
pub enum StringSearchKind {
    AtMost,
    Equal,
    AtLeast,
    StartingWith,
    PrefixOf,
}

/// `inet_ops`: a value's bounds are the first and the last address of its network.
#[derive(Debug)]
pub(super) struct InetOps;

impl GistClass for InetOps {
    fn stores_original_values(&self, _: crate::Oid) -> bool {
        true
    }

    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        let Datum::Inet(value) = value else { return Err(value.type_mismatch_error("inet")) };
        let [low, high] =
            value.network_bounds().map(|end| [&[end.is_v6.into()], end.address_bytes()].concat());
        out.extend(encode_bounds(&low, &high));
        Ok(())
    }

    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], _: bool) -> bool {
        let (key, query) = (decode_bounds(key), decode_bounds(query));
        // Strategy 19 is `<>`, and 20 to 23 are `<`, `<=`, `>` and `>=`. All others require the networks to overlap.
        (key.0 <= query.1 || matches!(strategy, 19 | 22 | 23))
            && (query.0 <= key.1 || matches!(strategy, 19..=21))
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        TEXT_OPS.union_with(key, other);
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        TEXT_OPS.penalty(key, added)
    }

    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        TEXT_OPS.pick_split(keys)
    }

    fn has_space_filling_curve(&self) -> bool {
        true
    }

    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        TEXT_OPS.write_curve_position(key, out);
    }
}

impl GistClass for ByteBoundsGistClass {
    fn stores_original_values(&self, _: crate::Oid) -> bool {
        self.stores_original_values
    }

    fn with_signature_len(&'static self, bytes: usize) -> Option<&'static dyn GistClass> {
        SignatureBoundsClass::get_or_create(self, self.signature_gin_keys?, bytes)
    }

    fn has_distance(&self) -> bool {
        self.distance.is_some()
    }

    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        match (self.distance, decode_bounds(key), &query[1..]) {
            (Some(apart), (low, _), given) if given < low => apart(given, low),
            (Some(apart), (_, high), given) if high < given => apart(high, given),
            _ => 0.0,
        }
    }

    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        let ordered = (self.encode)(value)?;
        out.extend(encode_bounds(truncate_bound(&ordered), truncate_bound(&ordered)));
        Ok(())
    }

    fn encode_query(&self, value: &Datum, strategy: i16, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
        let (search, given) = match strategy {
            1 | 2 => (StringSearchKind::AtMost, (self.encode)(value)?),
            3 => (StringSearchKind::Equal, (self.encode)(value)?),
            4 | 5 => (StringSearchKind::AtLeast, (self.encode)(value)?),
            _ => (self.search_for_strategy)(value, strategy)?,
        };
        out.push(search as u8);
        out.extend(truncate_bound(&given));
        Ok(())
    }

    fn consistent(&self, key: &[u8], _: i16, query: &[u8], _: bool) -> bool {
        use StringSearchKind::{AtLeast, AtMost, Equal, PrefixOf, StartingWith};
        let ((low, high), given) = (decode_bounds(key), &query[1..]);
        match [AtMost, Equal, AtLeast, StartingWith, PrefixOf][usize::from(query[0])] {
            AtMost => low <= given,
            Equal => low <= given && given <= high,
            AtLeast => given <= high,
            StartingWith => given <= high && (low <= given || low.starts_with(given)),
            PrefixOf => (0..=given.len()).any(|len| (low..=high).contains(&&given[..len])),
        }
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let (a, b) = (decode_bounds(key), decode_bounds(other));
        *key = encode_bounds(a.0.min(b.0), a.1.max(b.1));
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        let (key, added) = (decode_bounds(key), decode_bounds(added));
        (byte_string_distance(added.0, key.0) + byte_string_distance(key.1, added.1), 0.0)
    }

    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_key(|at| decode_bounds(keys[*at]));
        // Keep equal keys together if possible, so that a later column can split them.
        let (count, half) = (keys.len(), keys.len() / 2);
        let changes =
            (1.max(count / 10)..count - count / 10).filter(|at| keys[order[at - 1]] != keys[order[*at]]);
        let middle = changes.min_by_key(|at| at.abs_diff(half)).unwrap_or(half);
        let mut second = vec![false; count];
        order[middle..].iter().for_each(|at| second[*at] = true);
        second
    }

    fn has_space_filling_curve(&self) -> bool {
        true
    }

    /// Appends the lower bound, and a zero that puts it before its extensions whatever the next column holds.
    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(decode_bounds(key).0);
        out.push(0);
    }
}

fn truncate_bound(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.len().min(MAX_BOUND_BYTES)]
}

fn encode_bounds(low: &[u8], high: &[u8]) -> Vec<u8> {
    [&[low.len() as u8][..], low, if low == high { &[] } else { high }].concat()
}

fn decode_bounds(key: &[u8]) -> (&[u8], &[u8]) {
    let parts = key.split_first().and_then(|(len, rest)| rest.split_at_checked(usize::from(*len)));
    let (low, high) = parts.unwrap_or_default();
    (low, if high.is_empty() { low } else { high })
}

/// Returns how much greater `to` is than `from`, reading both byte strings as base-256 fractions.
fn byte_string_distance(from: &[u8], to: &[u8]) -> f64 {
    if to <= from {
        return 0.0;
    }
    let shared = from.iter().zip(to).take_while(|(a, b)| a == b).count();
    // Eight further digits are as many as the result can hold.
    let apart = leading_u64(&to[shared..]).saturating_sub(leading_u64(&from[shared..])).max(1);
    apart as f64 * 256_f64.powi(-8 - shared as i32)
}
