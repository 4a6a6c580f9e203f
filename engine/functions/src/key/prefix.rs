//! Normalised key prefixes for sorting: the first 127 bits of a row's sort key, which are enough to decide most
//! comparisons. They are never stored on disk.

use super::{encode_value, flip_sign_bit};
use crate::collation::ValueOrder;
use crate::text::trim_bpchar_padding;
use crate::{Datum, Oid, types};
use std::cmp::Ordering;

/// The last bit of an abbreviated sort key, which is set if the full key did not fit. This bit never decides a
/// comparison: no full key is a prefix of another, so if all other bits are equal, both keys fit or neither does.
const TRUNCATED_BIT: u64 = 1;

/// The leading bits of a row's key, used as an abbreviated sort key.
#[derive(Clone, Copy, Debug)]
pub struct SortKeyPrefix {
    high_bits: u64,
    low_bits: u64,
}

impl SortKeyPrefix {
    /// A sort key prefix that says nothing about the row's order. It may be compared only with other `UNKNOWN`
    /// prefixes.
    pub const UNKNOWN: SortKeyPrefix = SortKeyPrefix { high_bits: 0, low_bits: TRUNCATED_BIT };

    /// Compares two rows by their prefixes. Returns `None` if the full values must be compared.
    #[inline(always)]
    pub fn compare(&self, other: &SortKeyPrefix) -> Option<Ordering> {
        if self.high_bits != other.high_bits {
            return Some(if self.high_bits < other.high_bits { Ordering::Less } else { Ordering::Greater });
        }
        (self.low_bits != other.low_bits || self.low_bits & TRUNCATED_BIT == 0)
            .then(|| self.low_bits.cmp(&other.low_bits))
    }
}

/// Builds a [`SortKeyPrefix`] from the values of a key, one column at a time.
#[derive(Default)]
pub struct PrefixBuilder {
    bits: u128,
    used_bits: u32,
}

impl PrefixBuilder {
    /// Appends a column value to the sort key prefix, in the order of [`crate::compare::cmp`]. Returns false if the
    /// prefix is full or cannot represent the type. Nothing more may be appended after that.
    #[inline]
    pub fn push(&mut self, type_oid: Oid, value: &Datum, descending: bool, nulls_first: bool) -> bool {
        let has_room = self.append(u128::from(value.is_null() != nulls_first) << 127, 1);
        if !has_room || value.is_null() {
            return has_room;
        }
        let Some((bits, count)) = left_aligned_sort_key(type_oid, value) else { return false };
        self.append(if descending { bits ^ !u128::MAX.unbounded_shr(count) } else { bits }, count)
    }

    /// Like [`PrefixBuilder::push`], for a value that is ordered by a collator. It must be the last value appended to
    /// the prefix.
    pub fn push_collated(&mut self, order: ValueOrder, value: &Datum, descending: bool, nulls_first: bool) {
        if self.append(u128::from(value.is_null() != nulls_first) << 127, 1)
            && let Datum::Text(text) = value
            && let Some(bits) =
                order.collator.and_then(|collator| collator.abbreviated_key(order.strip_padding(text)))
        {
            self.append(if descending { !bits } else { bits }, u128::BITS);
        }
    }

    /// Returns the finished sort key prefix. `is_whole` says that the prefix holds the entire key: it may be true only
    /// if every column value was pushed and each `push` returned true.
    #[inline]
    pub fn finish(self, is_whole: bool) -> SortKeyPrefix {
        SortKeyPrefix {
            high_bits: (self.bits >> 64) as u64,
            low_bits: self.bits as u64 | if is_whole { 0 } else { TRUNCATED_BIT },
        }
    }

    #[inline]
    fn append(&mut self, bits: u128, count: u32) -> bool {
        self.bits |= bits >> self.used_bits;
        self.used_bits += count;
        self.used_bits < u128::BITS
    }
}

/// Returns a value's sort key, left-aligned in 128 bits, and the key's length in bits. Returns `None` for a type that
/// has no such key, so all values of a type either have one or do not.
#[inline]
fn left_aligned_sort_key(type_oid: Oid, value: &Datum) -> Option<(u128, u32)> {
    Some(match value {
        Datum::Bool(value) => (u128::from(*value) << 127, 1),
        Datum::Int2(value) => (u128::from(*value as u16 ^ 0x8000) << 112, 16),
        Datum::Int4(value) | Datum::Date(value) => (u128::from(*value as u32 ^ 0x8000_0000) << 96, 32),
        Datum::Oid(value) => (u128::from(*value) << 96, 32),
        Datum::Int8(value) | Datum::Time(value) | Datum::Timestamp(value) | Datum::TimestampTz(value) => {
            (u128::from(flip_sign_bit(*value)) << 64, 64)
        }
        Datum::Uuid(value) => (u128::from_be_bytes(*value), 128),
        Datum::Text(text) => {
            let text = if type_oid == types::BPCHAR { trim_bpchar_padding(text) } else { text };
            // Count the zero byte that terminates the text.
            let (bits, count) = leading_bits(text.as_bytes());
            (bits, count + 8)
        }
        Datum::Numeric(_) | Datum::Float4(_) | Datum::Float8(_) | Datum::Interval(_) => {
            let mut key = Vec::with_capacity(32);
            encode_value(type_oid, value, &mut key).ok()?;
            leading_bits(&key)
        }
        _ => return None,
    })
}

#[inline]
fn leading_bits(bytes: &[u8]) -> (u128, u32) {
    let (high, low) = (leading_u64(bytes), bytes.get(8..).map_or(0, leading_u64));
    (u128::from(high) << 64 | u128::from(low), 8 * bytes.len().min(16) as u32)
}

/// Returns the first eight bytes as a big-endian number, padded with zeros. If two such numbers differ, their order is
/// that of the strings.
#[inline(always)]
pub fn leading_u64(bytes: &[u8]) -> u64 {
    if let Some(word) = bytes.first_chunk() {
        return u64::from_be_bytes(*word);
    }
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let (first, last) = (u64::from(u32::from_be_bytes(*first)), u64::from(u32::from_be_bytes(*last)));
        return first << 32 | last << (64 - 8 * bytes.len());
    }
    let byte = |at: usize| bytes.get(at).map_or(0, |byte| u64::from(*byte));
    byte(0) << 56 | byte(1) << 48 | byte(2) << 40
}

/// Like [`leading_u64`], for the first 16 bytes.
#[inline]
pub fn leading_u128(bytes: &[u8]) -> u128 {
    u128::from(leading_u64(bytes)) << 64 | u128::from(bytes.get(8..).map_or(0, leading_u64))
}
