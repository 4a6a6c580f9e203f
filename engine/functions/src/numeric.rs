//! `numeric`: arbitrary precision decimals with a display scale, NaN and infinities.
//!
//! This module holds the value and its order. Formats are in `io`, arithmetic in `arith`, roots and logarithms in
//! `math`, and SQL functions in `ops`.

pub(crate) mod arith;
mod fixed_exp;
pub(crate) mod io;
pub(crate) mod math;
pub(crate) mod ops;
mod product;
mod scaled;

pub use scaled::{MAX_INTEGER_SCALE, power_of_ten};

use redoubt_error::{PgError, PgResult, code};
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

/// The radix in which a `numeric` stores its digits.
pub(crate) const BASE: i32 = 10_000;

/// The number of decimal digits in one base-10000 digit.
pub(crate) const DEC_DIGITS: i32 = 4;

/// The greatest number of decimals that a result keeps (`NUMERIC_DSCALE_MAX`).
pub(crate) const MAX_STORED_SCALE: i32 = 16_383;

/// The greatest weight of a number, that is, the power of 10000 of its first digit (`NUMERIC_WEIGHT_MAX`).
pub(crate) const MAX_WEIGHT: i32 = 32_767;

/// The greatest precision and scale that can be declared. It is also the greatest scale that division and other inexact
/// functions choose for their results.
pub(crate) const MAX_PRECISION: i32 = 1000;

/// Inexact functions return at least this many significant digits.
pub(crate) const MIN_SIGNIFICANT_DIGITS: i32 = 16;

/// Base-10000 digits, most significant first, each 0 to 9999.
pub(crate) type Digits = SmallVec<i16, 8>;

/// The sign or special class of a number, declared in PostgreSQL's sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    NegInf,
    /// A finite number below zero.
    Negative,
    /// A finite number that is zero or above.
    Positive,
    PosInf,
    /// Not a number. It sorts above all other values.
    NaN,
}

/// A `numeric` value.
///
/// Digits carry neither leading nor trailing zeros; zero has none at all. The value is
/// `sum(digits[i] * 10000^(weight - i))`.
#[derive(Clone, Debug)]
pub struct Numeric {
    pub(crate) kind: Kind,
    /// Decimal digits shown after the point. Only intermediate results have a negative one.
    pub(crate) dscale: i32,
    /// Power of 10000 of the first digit.
    pub(crate) weight: i32,
    pub(crate) digits: Digits,
}

/// Returns the `22003` error for a number that does not fit PostgreSQL's storage format.
#[cold]
pub(crate) fn numeric_format_overflow_error() -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format")
}

impl Numeric {
    /// Returns the heap memory used by the digits, which is 0 if they fit inline.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        if self.digits.spilled() { size_of_val(&self.digits[..]) } else { 0 }
    }

    /// Zero without decimals.
    pub fn zero() -> Self {
        Numeric { kind: Kind::Positive, dscale: 0, weight: 0, digits: Digits::new() }
    }

    /// Zero that shows `dscale` decimals.
    pub(crate) fn zero_with_scale(dscale: i32) -> Self {
        Numeric { dscale, ..Self::zero() }
    }

    /// Returns the number 1.
    pub(crate) fn one() -> Self {
        Numeric::from(1)
    }

    /// Returns NaN (not a number).
    pub fn nan() -> Self {
        Numeric { kind: Kind::NaN, ..Self::zero() }
    }

    /// Infinity, positive or negative.
    pub fn infinity(negative: bool) -> Self {
        Numeric { kind: if negative { Kind::NegInf } else { Kind::PosInf }, ..Self::zero() }
    }

    /// True for zero, whatever its scale.
    pub fn is_zero(&self) -> bool {
        self.digits.is_empty() && self.is_finite()
    }

    /// Whether the value is neither NaN nor infinite.
    pub fn is_finite(&self) -> bool {
        matches!(self.kind, Kind::Negative | Kind::Positive)
    }

    /// Whether the value is NaN.
    pub fn is_nan(&self) -> bool {
        self.kind == Kind::NaN
    }

    /// Whether the value is a positive or negative infinity.
    pub fn is_infinite(&self) -> bool {
        matches!(self.kind, Kind::NegInf | Kind::PosInf)
    }

    /// Returns the sign as -1, 0 or 1. NaN gives 0.
    pub(crate) fn signum(&self) -> i32 {
        match self.kind {
            Kind::NegInf | Kind::Negative => -1,
            Kind::Positive if self.digits.is_empty() => 0,
            Kind::Positive | Kind::PosInf => 1,
            Kind::NaN => 0,
        }
    }

    /// Whether the value is finite and has no nonzero fractional digits.
    pub(crate) fn is_integral(&self) -> bool {
        self.is_finite() && self.digits.len() as i32 <= self.weight + 1
    }

    /// Whether the value is odd. Only meaningful if [`Numeric::is_integral`] is true.
    pub(crate) fn is_odd(&self) -> bool {
        self.digits.len() as i32 == self.weight + 1 && self.digits.last().is_some_and(|digit| digit & 1 == 1)
    }

    /// The negation. NaN stays NaN.
    pub fn negated(mut self) -> Self {
        self.kind = match self.kind {
            Kind::NegInf => Kind::PosInf,
            Kind::PosInf => Kind::NegInf,
            Kind::Positive if !self.digits.is_empty() => Kind::Negative,
            Kind::Negative => Kind::Positive,
            same => same,
        };
        self
    }

    /// The absolute value.
    pub fn abs(self) -> Self {
        if matches!(self.kind, Kind::NegInf | Kind::Negative) { self.negated() } else { self }
    }

    /// Returns the same value with a different display scale. The digits are unchanged.
    pub(crate) fn with_dscale(mut self, dscale: i32) -> Self {
        self.dscale = dscale;
        self
    }

    /// Builds a finite number from raw digits, which may have leading and trailing zeros.
    pub(crate) fn from_parts(negative: bool, weight: i32, dscale: i32, digits: Digits) -> Self {
        let mut value = Numeric { kind: Kind::Positive, dscale, weight, digits };
        value.strip_zero_digits();
        if negative && !value.digits.is_empty() {
            value.kind = Kind::Negative;
        }
        value
    }

    /// Removes leading and trailing zero digits, and normalizes zero.
    pub(crate) fn strip_zero_digits(&mut self) {
        while self.digits.last() == Some(&0) {
            self.digits.pop();
        }
        let leading = self.digits.iter().take_while(|digit| **digit == 0).count();
        if leading > 0 {
            // Most products have a leading zero, and `drain` would cost more than the multiplication did.
            self.digits.copy_within(leading.., 0);
            self.digits.truncate(self.digits.len() - leading);
            self.weight -= leading as i32;
        }
        if self.digits.is_empty() {
            self.weight = 0;
            if self.kind == Kind::Negative {
                self.kind = Kind::Positive;
            }
        }
    }

    /// Checks a result against the limits of PostgreSQL's storage format.
    ///
    /// # Errors
    /// `22003` when it is too large or has too many decimals.
    pub(crate) fn check_limits(self) -> PgResult<Self> {
        if self.weight > MAX_WEIGHT || self.weight < -MAX_WEIGHT - 1 || self.dscale > MAX_STORED_SCALE {
            return Err(numeric_format_overflow_error());
        }
        Ok(self)
    }

    /// Rounds half away from zero to `scale` decimals, which may be negative.
    pub(crate) fn rounded(mut self, scale: i32) -> Self {
        self.round_or_truncate(scale, true);
        self
    }

    /// Truncates towards zero to `scale` decimals, which may be negative.
    pub(crate) fn truncated(mut self, scale: i32) -> Self {
        self.round_or_truncate(scale, false);
        self
    }

    /// Drops decimals beyond `scale` and sets the display scale.
    fn round_or_truncate(&mut self, scale: i32, round: bool) {
        if !self.is_finite() {
            return;
        }
        self.dscale = scale;
        let kept = (i64::from(self.weight) + 1) * i64::from(DEC_DIGITS) + i64::from(scale);
        if kept < 0 || self.digits.is_empty() {
            self.digits.clear();
            self.strip_zero_digits();
            return;
        }
        let (whole, part) = ((kept / 4) as usize, (kept % 4) as u32);
        if whole >= self.digits.len() {
            return;
        }
        let unit = 10i32.pow(4 - part);
        let digit = i32::from(self.digits[whole]);
        let carries = round && digit % unit >= unit / 2;
        self.digits.truncate(whole);
        if part > 0 {
            let mut last = digit - digit % unit;
            if carries {
                last += unit;
            }
            // `last` may be 10000, which the carry below corrects.
            self.digits.push(last as i16);
            if last == BASE {
                self.digits.pop();
                self.digits.push(0);
                self.increment_digit_before(whole);
            }
        } else if carries {
            self.increment_digit_before(whole);
        }
        self.strip_zero_digits();
    }

    /// Adds one to the base-10000 digit at index `end - 1`, carrying as far as needed.
    fn increment_digit_before(&mut self, end: usize) {
        for digit in self.digits[..end].iter_mut().rev() {
            if i32::from(*digit) + 1 < BASE {
                *digit += 1;
                return;
            }
            *digit = 0;
        }
        self.digits.insert(0, 1);
        self.weight += 1;
    }

    /// The number of decimals needed to show every digit that is not zero.
    pub(crate) fn min_scale(&self) -> i32 {
        let Some(&last) = self.digits.last() else { return 0 };
        let scale = (self.digits.len() as i32 - 1 - self.weight) * DEC_DIGITS;
        if scale <= 0 {
            return 0;
        }
        let zeros = if last % 1000 == 0 {
            3
        } else if last % 100 == 0 {
            2
        } else {
            i32::from(last % 10 == 0)
        };
        scale - zeros
    }

    /// Compares magnitudes of finite numbers.
    pub(crate) fn cmp_abs(&self, other: &Self) -> Ordering {
        match (self.digits.is_empty(), other.digits.is_empty()) {
            (true, true) => Ordering::Equal,
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
            (false, false) => self.weight.cmp(&other.weight).then_with(|| self.digits.cmp(&other.digits)),
        }
    }

    /// Appends the memory-comparable key: a byte for the sign or special value, the weight, each digit plus one, and a
    /// terminating zero. Everything after the first byte is complemented for negative numbers.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) {
        let class = match self.kind {
            Kind::NegInf => 1,
            Kind::Negative => 2,
            Kind::Positive if self.digits.is_empty() => 3,
            Kind::Positive => 4,
            Kind::PosInf => 5,
            Kind::NaN => 6,
        };
        out.push(class);
        if !matches!(class, 2 | 4) {
            return;
        }
        let start = out.len();
        out.extend_from_slice(&(self.weight as u32 ^ 0x8000_0000).to_be_bytes());
        for digit in &self.digits {
            out.extend_from_slice(&(*digit as u16 + 1).to_be_bytes());
        }
        out.extend_from_slice(&[0, 0]);
        if class == 2 {
            for byte in &mut out[start..] {
                *byte = !*byte;
            }
        }
    }
}

impl From<i64> for Numeric {
    fn from(value: i64) -> Self {
        Self::from_scaled_integer(value.into(), 0)
    }
}

impl From<i32> for Numeric {
    fn from(value: i32) -> Self {
        Numeric::from(i64::from(value))
    }
}

impl From<i128> for Numeric {
    fn from(value: i128) -> Self {
        Self::from_scaled_integer(value, 0)
    }
}

impl Numeric {
    /// The value rounded to an integer, if it fits.
    pub(crate) fn to_i128(&self) -> Option<i128> {
        if !self.is_finite() {
            return None;
        }
        if self.dscale == 0
            && let Some(whole) = self.to_scaled_i64()
        {
            return Some(whole.into());
        }
        let rounded = self.clone().rounded(0);
        if rounded.weight > 10 {
            return None;
        }
        let mut value = 0i128;
        for at in 0..=rounded.weight {
            let digit = rounded.digits.get(at as usize).copied().unwrap_or(0);
            value = value.checked_mul(BASE as i128)?.checked_add(i128::from(digit))?;
        }
        if rounded.digits.is_empty() {
            return Some(0);
        }
        Some(if rounded.kind == Kind::Negative { -value } else { value })
    }

    /// The value rounded to an integer, if it fits in 64 bits.
    pub(crate) fn to_i64(&self) -> Option<i64> {
        self.to_i128().and_then(|value| i64::try_from(value).ok())
    }
}

impl PartialEq for Numeric {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Numeric {}

impl PartialOrd for Numeric {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// PostgreSQL's order: -Infinity, finite numbers, Infinity, NaN. Scale does not matter.
impl Ord for Numeric {
    fn cmp(&self, other: &Self) -> Ordering {
        self.kind.cmp(&other.kind).then_with(|| match self.kind {
            Kind::Positive => self.cmp_abs(other),
            Kind::Negative => other.cmp_abs(self),
            _ => Ordering::Equal,
        })
    }
}

impl Hash for Numeric {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.kind.hash(state);
        if !self.digits.is_empty() {
            self.weight.hash(state);
            self.digits.hash(state);
        }
    }
}
