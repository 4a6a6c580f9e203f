//! The comparison methods that a filter test can use.

use core::cmp::Ordering;

use super::{FieldTest, OUTCOME_EQUAL_BIT, OUTCOME_GREATER_BIT, OUTCOME_LESS_BIT, OUTCOME_NULL_BIT};

/// How a field and an operand are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Compares the field's tag with a one-byte operand.
    FieldTag,
    /// Compares little-endian two's complement integers of up to eight bytes.
    SignedInteger,
    /// Compares byte by byte.
    Bytes,
    /// Compares byte by byte, ignoring trailing spaces.
    BlankPadded,
    /// Compares little-endian IEEE 754 doubles. A comparison with NaN is undecided.
    Float,
    /// Compares decimals: a sign byte, a weight byte, then big-endian digits in base 10000.
    Decimal,
}

impl Comparison {
    /// All comparison methods, in the order of their encoded values.
    pub(super) const ALL: [Self; 6] =
        [Self::FieldTag, Self::SignedInteger, Self::Bytes, Self::BlankPadded, Self::Float, Self::Decimal];
}

impl FieldTest {
    /// Compares a row's field with this test's operand. Returns the bit for the outcome (less, equal, greater or NULL),
    /// or `None` if the two cannot be compared.
    pub(super) fn compare_field(&self, tag: u8, value: &[u8]) -> Option<u8> {
        let operand = self.operand.as_slice();
        let order = match self.comparison {
            _ if tag == 0 => return Some(OUTCOME_NULL_BIT),
            _ if !self.comparable_tags.contains(&tag) => return None,
            Comparison::FieldTag => tag.cmp(operand.first()?),
            Comparison::SignedInteger => decode_signed(value)?.cmp(&decode_signed(operand)?),
            Comparison::Bytes => value.cmp(operand),
            Comparison::BlankPadded => trim_padding(value, b' ').cmp(trim_padding(operand, b' ')),
            Comparison::Float => decode_float(value)?.partial_cmp(&decode_float(operand)?)?,
            Comparison::Decimal => match (decode_decimal(value)?, decode_decimal(operand)?) {
                (a @ (-1, ..), b @ (-1, ..)) => b.cmp(&a),
                (a, b) => a.cmp(&b),
            },
        };
        Some(match order {
            Ordering::Less => OUTCOME_LESS_BIT,
            Ordering::Equal => OUTCOME_EQUAL_BIT,
            Ordering::Greater => OUTCOME_GREATER_BIT,
        })
    }
}

pub(super) fn decode_signed(bytes: &[u8]) -> Option<i64> {
    let sign = bytes.last().map_or(0, |last| i64::from(last.cast_signed() >> 7));
    (bytes.len() <= 8).then(|| bytes.iter().rev().fold(sign, |value, byte| value << 8 | i64::from(*byte)))
}

fn decode_float(bytes: &[u8]) -> Option<f64> {
    bytes.try_into().ok().map(f64::from_le_bytes)
}

fn trim_padding(bytes: &[u8], padding: u8) -> &[u8] {
    &bytes[..bytes.iter().rposition(|byte| *byte != padding).map_or(0, |last| last + 1)]
}

/// Decodes the sign, weight and digits of a finite decimal in the short format.
pub(super) fn decode_decimal(bytes: &[u8]) -> Option<(i8, i8, &[u8])> {
    let [head @ ..0xf8, weight, digits @ ..] = bytes else { return None };
    let sign = *[1, -1].get(usize::from(head & 7))?;
    match (weight.cast_signed(), trim_padding(digits, 0)) {
        (i8::MIN, _) | (_, [0, 0, ..]) => None,
        (_, []) => Some((0, 0, &[])),
        (weight, digits) => Some((sign, weight, digits)),
    }
}
