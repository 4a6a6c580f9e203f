//! The shortest decimal representation of floats, by PostgreSQL's rule.
//!
//! Rust's formatter finds the shortest decimal that rounds to the float when halfway cases round to even. PostgreSQL
//! (after Ryu, U. Adams, PLDI 2018) also requires it to be strictly inside the float's rounding interval, because not
//! every `strtod` rounds that way, and prefers an even last digit when two decimals are equally near. The two rules
//! differ only when a decimal falls exactly on an interval bound or a midpoint, which is detected with integer
//! arithmetic.

/// The powers of ten that are exact as a `float8`. Those up to 1e10 are also exact as a `float4`.
pub(crate) static POWERS_OF_TEN: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18,
    1e19, 1e20, 1e21, 1e22,
];

/// A decimal number in scientific form: its digits, without leading zeros, and the power of ten of the first digit.
pub(crate) struct Decimal {
    pub(crate) negative: bool,
    pub(crate) digits: [u8; 40],
    pub(crate) len: usize,
    pub(crate) exponent: i32,
}

/// A stack buffer large enough for any float in Rust's scientific notation.
struct FormatBuffer {
    bytes: [u8; 64],
    len: usize,
}

impl std::fmt::Write for FormatBuffer {
    fn write_str(&mut self, part: &str) -> std::fmt::Result {
        let end = self.len + part.len();
        self.bytes.get_mut(self.len..end).ok_or(std::fmt::Error)?.copy_from_slice(part.as_bytes());
        self.len = end;
        Ok(())
    }
}

impl Decimal {
    /// Reads Rust's `d.ddde-n`, of at most 40 digits.
    pub(crate) fn parse(formatted: std::fmt::Arguments<'_>) -> Self {
        let mut scratch = FormatBuffer { bytes: [0; 64], len: 0 };
        std::fmt::write(&mut scratch, formatted).expect("the formatted float fits");
        let text = &scratch.bytes[..scratch.len];
        let mut decimal = Decimal { negative: false, digits: [0; 40], len: 0, exponent: 0 };
        let mut bytes = text.iter();
        for &byte in bytes.by_ref() {
            match byte {
                b'-' => decimal.negative = true,
                b'.' => {}
                b'e' => break,
                digit => {
                    decimal.digits[decimal.len] = digit;
                    decimal.len += 1;
                }
            }
        }
        let (mut magnitude, mut negative) = (0i32, false);
        for &byte in bytes {
            match byte {
                b'-' => negative = true,
                digit => magnitude = magnitude * 10 + i32::from(digit - b'0'),
            }
        }
        decimal.exponent = if negative { -magnitude } else { magnitude };
        decimal
    }

    /// Returns the first `len` digits as an integer, and the power of ten to multiply that integer by to approximate
    /// the number.
    fn leading_digits(&self, len: usize) -> (u64, i32) {
        let value = self.digits[..len].iter().fold(0u64, |value, digit| value * 10 + u64::from(digit - b'0'));
        (value, self.exponent - (len as i32 - 1))
    }

    /// Sets the decimal to `value * 10^scale`, dropping trailing zero digits.
    fn set_integer(&mut self, value: u64, scale: i32) {
        let mut buffer = itoa::Buffer::new();
        let text = buffer.format(value).as_bytes();
        self.exponent = scale + text.len() as i32 - 1;
        let kept = text.len() - text.iter().rev().take_while(|digit| **digit == b'0').count();
        self.digits[..kept].copy_from_slice(&text[..kept]);
        self.len = kept;
    }
}

/// A positive float decomposed as `mantissa * 2^exponent`. It also records whether the next lower float is only half as
/// far away as the next higher one, which happens at a power of two.
struct BinaryFloat {
    mantissa: u64,
    exponent: i32,
    is_predecessor_closer: bool,
}

impl BinaryFloat {
    fn from_f64(value: f64) -> Self {
        let bits = value.to_bits();
        Self::new(bits & ((1 << 52) - 1), ((bits >> 52) & 0x7FF) as i32, 52, 1075)
    }

    fn from_f32(value: f32) -> Self {
        let bits = value.to_bits();
        Self::new(u64::from(bits & ((1 << 23) - 1)), ((bits >> 23) & 0xFF) as i32, 23, 150)
    }

    fn new(fraction: u64, biased: i32, fraction_bits: u32, bias: i32) -> Self {
        BinaryFloat {
            mantissa: if biased == 0 { fraction } else { fraction | (1 << fraction_bits) },
            exponent: biased.max(1) - bias,
            is_predecessor_closer: fraction == 0 && biased > 1,
        }
    }

    /// Whether `decimal * 10^scale` is exactly halfway between this float and an adjacent float.
    fn is_rounding_boundary(&self, decimal: u64, scale: i32) -> bool {
        if decimal_equals_binary(decimal, scale, 2 * self.mantissa + 1, self.exponent - 1) {
            return true;
        }
        if self.is_predecessor_closer {
            decimal_equals_binary(decimal, scale, 4 * self.mantissa - 1, self.exponent - 2)
        } else {
            decimal_equals_binary(decimal, scale, 2 * self.mantissa - 1, self.exponent - 1)
        }
    }

    /// Whether this float is exactly half of `twice * 10^scale`.
    fn equals_half_of_decimal(&self, twice: u64, scale: i32) -> bool {
        decimal_equals_binary(twice, scale, self.mantissa, self.exponent + 1)
    }
}

/// Whether `decimal * 10^scale == mantissa * 2^exponent`. Equality requires `5^|scale|` to divide `decimal` or
/// `mantissa`. Both are below 2^60, so it is impossible if `|scale|` exceeds 27.
#[inline]
fn decimal_equals_binary(decimal: u64, scale: i32, mantissa: u64, exponent: i32) -> bool {
    let has_other_twos =
        decimal.trailing_zeros() as i32 + scale != mantissa.trailing_zeros() as i32 + exponent;
    if has_other_twos || scale.abs() > 27 || decimal == 0 || mantissa == 0 {
        return false;
    }
    let fives = 5u128.pow(scale.unsigned_abs());
    let (left, right) = if scale >= 0 {
        (u128::from(decimal) * fives, u128::from(mantissa))
    } else {
        (u128::from(decimal), u128::from(mantissa) * fives)
    };
    let odd = |value: u128| value >> value.trailing_zeros();
    odd(left) == odd(right)
}

/// The fast path of float formatting: returns a decimal that parses back to `value`, if there is one with at most
/// `certain` digits. Most user-entered values have one. Such a decimal is unique, and has too few bits to lie exactly
/// halfway between two floats. `reads_back(digits, power)` tests whether `digits / power` equals `value`.
fn try_short_decimal(value: f64, certain: u32, reads_back: impl Fn(f64, f64) -> bool) -> Option<Decimal> {
    let whole_bits = ((value.to_bits() >> 52) & 0x7FF) as i32 - 1022;
    // 77 / 256 is about the decimal logarithm of 2. A wrong guess only fails the tests below.
    let decimals = certain as i32 - 1 - ((whole_bits * 77) >> 8);
    let power = *POWERS_OF_TEN.get(usize::try_from(decimals).ok()?)?;
    let (mut digits, mut scale) = ((value.abs() * power + 0.5) as u64, -decimals);
    if digits >= 10u64.pow(certain) || !reads_back(digits as f64, power) {
        return None;
    }
    for (divisor, zeros) in [(100_000_000, 8), (10_000, 4), (100, 2)] {
        if digits.is_multiple_of(divisor) {
            (digits, scale) = (digits / divisor, scale + zeros);
        }
    }
    let mut decimal = Decimal { negative: value < 0.0, digits: [0; 40], len: 0, exponent: 0 };
    decimal.set_integer(digits, scale);
    Some(decimal)
}

/// The shortest decimal of a finite, non-zero `float8`.
pub(crate) fn shortest_f64(value: f64) -> Decimal {
    let magnitude = value.abs();
    if let Some(decimal) = try_short_decimal(value, f64::DIGITS, |digits, power| digits / power == magnitude)
    {
        return decimal;
    }
    let mut decimal = Decimal::parse(format_args!("{value:e}"));
    break_ties_like_postgres(
        &mut decimal,
        &BinaryFloat::from_f64(magnitude),
        17,
        |digits, scale| format!("{digits}e{scale}").parse::<f64>() == Ok(magnitude),
        || Decimal::parse(format_args!("{magnitude:.35e}")),
    );
    decimal
}

/// The shortest decimal of a finite, non-zero `float4`.
pub(crate) fn shortest_f32(value: f32) -> Decimal {
    let magnitude = value.abs();
    let reads_back = |digits: f64, power: f64| power <= 1e10 && digits as f32 / power as f32 == magnitude;
    if let Some(decimal) = try_short_decimal(value.into(), f32::DIGITS, reads_back) {
        return decimal;
    }
    let mut decimal = Decimal::parse(format_args!("{value:e}"));
    break_ties_like_postgres(
        &mut decimal,
        &BinaryFloat::from_f32(magnitude),
        9,
        |digits, scale| format!("{digits}e{scale}").parse::<f32>() == Ok(magnitude),
        || Decimal::parse(format_args!("{magnitude:.35e}")),
    );
    decimal
}

/// Adjusts the shortest decimal that Rust's formatter found to the one that PostgreSQL prints. They differ only for a
/// decimal exactly halfway between two floats, or a float exactly halfway between two decimals.
fn break_ties_like_postgres(
    decimal: &mut Decimal,
    binary: &BinaryFloat,
    most_digits: usize,
    reads_back: impl Fn(u64, i32) -> bool,
    expansion: impl Fn() -> Decimal,
) {
    let (digits, scale) = decimal.leading_digits(decimal.len);
    let is_inside =
        |digits: u64, scale: i32| reads_back(digits, scale) && !binary.is_rounding_boundary(digits, scale);
    if binary.is_rounding_boundary(digits, scale) {
        let exact = expansion();
        for len in decimal.len..=most_digits {
            let (below, scale) = exact.leading_digits(len);
            let (low, high) = (is_inside(below, scale), is_inside(below + 1, scale));
            if low || high {
                // Round up if only the upper candidate is inside the interval, or if it is nearer, or equally near and
                // even.
                let upper_half = exact.digits[len] >= b'5';
                let tie = binary.equals_half_of_decimal(2 * below + 1, scale);
                let up = high && (!low || if tie { below % 2 == 1 } else { upper_half });
                decimal.set_integer(below + u64::from(up), scale);
                return;
            }
        }
        return;
    }
    let other = if binary.equals_half_of_decimal(2 * digits + 1, scale) {
        digits + 1
    } else if binary.equals_half_of_decimal(2 * digits - 1, scale) {
        digits - 1
    } else {
        return;
    };
    if other % 2 == 0 && is_inside(other, scale) {
        decimal.set_integer(other, scale);
    }
}
