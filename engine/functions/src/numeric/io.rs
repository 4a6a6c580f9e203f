//! `numeric`: text and binary formats, type modifiers, conversions from and to other types.

use crate::integer::digits::{four_digits, write_prefix, write_uint};
use crate::integer::notation::{parse_radix_and_digits, parse_radix_digits};
use crate::io::binary::BinaryReader;
use crate::io::{TypeIo, invalid_syntax_error};
use crate::numeric::{
    BASE, DEC_DIGITS, Digits, Kind, MAX_PRECISION, MAX_STORED_SCALE, Numeric, numeric_format_overflow_error,
};
use crate::text::is_c_space;
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

/// I/O functions of `numeric`.
pub(crate) static NUMERIC_IO: TypeIo = TypeIo {
    input: |text, typmod, _| Ok(Datum::numeric(parse(text)?.apply_typmod(typmod)?)),
    output,
    recv: |bytes, typmod, _| Ok(Datum::numeric(receive(bytes)?.apply_typmod(typmod)?)),
    send,
};

const SIGN_NEGATIVE: u16 = 0x4000;
const SIGN_NAN: u16 = 0xC000;
const SIGN_POS_INF: u16 = 0xD000;
const SIGN_NEG_INF: u16 = 0xF000;

fn output(datum: &Datum, _env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    datum.as_numeric()?.write(out);
    Ok(())
}

fn send(datum: &Datum, _env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    write_binary(datum.as_numeric()?, out);
    Ok(())
}

pub(crate) fn write_binary(value: &Numeric, out: &mut Vec<u8>) {
    let (weight, sign, dscale) = value.binary_header();
    out.extend_from_slice(&(value.digits.len() as u16).to_be_bytes());
    out.extend_from_slice(&weight.to_be_bytes());
    out.extend_from_slice(&sign.to_be_bytes());
    out.extend_from_slice(&dscale.to_be_bytes());
    value.write_digits(out);
}

fn receive(bytes: &[u8]) -> PgResult<Numeric> {
    let mut reader = BinaryReader::new(bytes);
    let count = reader.i16()? as u16;
    let (weight, sign, dscale) = (reader.i16()?, reader.i16()? as u16, reader.i16()? as u16);
    let digits = reader.take(2 * usize::from(count))?;
    reader.finish()?;
    Numeric::from_binary_fields(weight, sign, dscale, digits)
}

/// Access to the fields of `numeric`'s binary form (PostgreSQL's `numeric_send`), which the stored form also uses.
impl Numeric {
    /// Returns the header fields of the binary form: weight, sign and display scale.
    pub fn binary_header(&self) -> (i16, u16, u16) {
        let sign = match self.kind {
            Kind::Positive => 0,
            Kind::Negative => SIGN_NEGATIVE,
            Kind::NaN => SIGN_NAN,
            Kind::PosInf => SIGN_POS_INF,
            Kind::NegInf => SIGN_NEG_INF,
        };
        // In PostgreSQL's binary form, infinities have a display scale of 32.
        let dscale = if self.is_infinite() { 0x20 } else { self.dscale as u16 };
        (self.weight as i16, sign, dscale)
    }

    /// Appends the base-10000 digits, two bytes each.
    pub fn write_digits(&self, out: &mut Vec<u8>) {
        self.digits.iter().for_each(|digit| out.extend_from_slice(&digit.to_be_bytes()));
    }

    /// Returns the name of the field that [`Numeric::from_binary_fields`] would reject, if any.
    #[inline]
    pub(crate) fn invalid_field_name(sign: u16, dscale: u16, digits: &[u8]) -> Option<&'static str> {
        if !matches!(sign, 0 | SIGN_NEGATIVE | SIGN_NAN | SIGN_POS_INF | SIGN_NEG_INF) {
            return Some("sign");
        }
        if i32::from(dscale) > MAX_STORED_SCALE {
            return Some("scale");
        }
        digits.as_chunks().0.iter().any(|digit| u16::from_be_bytes(*digit) >= BASE as u16).then_some("digit")
    }

    /// Builds a number from its binary fields. Digits beyond the display scale are truncated.
    ///
    /// # Errors
    /// `22P03` when a field is out of its range.
    pub fn from_binary_fields(weight: i16, sign: u16, dscale: u16, digits: &[u8]) -> PgResult<Numeric> {
        let mut value = Numeric::zero();
        value.set_from_binary_fields(weight, sign, dscale, digits).map(|()| value)
    }

    /// Like [`Numeric::from_binary_fields`], but overwrites `self`.
    ///
    /// # Errors
    /// As [`Numeric::from_binary_fields`].
    #[inline]
    pub fn set_from_binary_fields(
        &mut self,
        weight: i16,
        sign: u16,
        dscale: u16,
        digits: &[u8],
    ) -> PgResult<()> {
        if let Some(what) = Numeric::invalid_field_name(sign, dscale, digits) {
            let message = format!("invalid {what} in external \"numeric\" value");
            return Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, message));
        }
        let (weight, dscale) = (i32::from(weight), i32::from(dscale));
        self.digits.clear();
        for digit in digits.as_chunks().0 {
            self.digits.push(i16::from_be_bytes(*digit));
        }
        match sign {
            SIGN_NAN => *self = Numeric::nan(),
            SIGN_POS_INF | SIGN_NEG_INF => *self = Numeric::infinity(sign == SIGN_NEG_INF),
            _ if digits.is_empty() => (self.kind, self.dscale, self.weight) = (Kind::Positive, dscale, 0),
            _ if is_normalized(&self.digits, weight, dscale) => {
                let kind = if sign == SIGN_NEGATIVE { Kind::Negative } else { Kind::Positive };
                (self.kind, self.dscale, self.weight) = (kind, dscale, weight);
            }
            _ => {
                let digits = std::mem::take(&mut self.digits);
                *self = Numeric::from_parts(sign == SIGN_NEGATIVE, weight, dscale, digits)
                    .truncated(dscale)
                    .check_limits()?;
            }
        }
        Ok(())
    }

    /// A fast path of [`Numeric::set_from_binary_fields`], for finite numbers with one to four base-10000 digits in
    /// normalized form. For anything else it returns false and leaves `self` unchanged.
    #[inline(always)]
    pub fn try_set_from_short_fields(
        &mut self,
        is_negative: bool,
        weight: i8,
        dscale: u8,
        digits: &[u8],
    ) -> bool {
        let kind = if is_negative { Kind::Negative } else { Kind::Positive };
        match digits.as_chunks() {
            (&[a], []) => self.try_set_digits(kind, weight, dscale, [a]),
            (&[a, b], []) => self.try_set_digits(kind, weight, dscale, [a, b]),
            (&[a, b, c], []) => self.try_set_digits(kind, weight, dscale, [a, b, c]),
            (&[a, b, c, d], []) => self.try_set_digits(kind, weight, dscale, [a, b, c, d]),
            _ => false,
        }
    }

    #[inline(always)]
    fn try_set_digits<const N: usize>(
        &mut self,
        kind: Kind,
        weight: i8,
        dscale: u8,
        stored: [[u8; 2]; N],
    ) -> bool {
        let (weight, dscale, mut digits) = (i32::from(weight), i32::from(dscale), [0; N]);
        for (digit, bytes) in digits.iter_mut().zip(stored) {
            *digit = i16::from_be_bytes(bytes);
            if !(0..BASE as i16).contains(digit) {
                return false;
            }
        }
        // Digits on the heap would have to be freed, and this function is faster if it calls no other.
        if self.digits.spilled() || !is_normalized(&digits, weight, dscale) {
            return false;
        }
        *self = Numeric { kind, dscale, weight, digits: Digits::from(digits) };
        true
    }
}

/// Whether digits are in the normalized form that [`Numeric`] requires: no leading or trailing zero digits, and only
/// zeros beyond the display scale. All values that Redoubt has written are in this form.
#[inline(always)]
fn is_normalized(digits: &[i16], weight: i32, dscale: i32) -> bool {
    let (Some(&first), Some(&last)) = (digits.first(), digits.last()) else { return false };
    let decimals = (digits.len() as i32 - 1 - weight) * DEC_DIGITS;
    let has_no_excess = match decimals - dscale {
        ..=0 => true,
        1 => last % 10 == 0,
        2 => last % 100 == 0,
        3 => last % 1000 == 0,
        _ => false,
    };
    first != 0 && last != 0 && has_no_excess
}

/// Parses a number, `NaN`, or an optionally signed `Infinity` or `inf`, with optional surrounding whitespace.
///
/// # Errors
/// `22P02` for malformed text, `22003` when it does not fit the storage format.
pub(crate) fn parse(text: &str) -> PgResult<Numeric> {
    let trimmed = text.trim_matches(is_c_space);
    let (negative, body) = match trimmed.as_bytes() {
        [b'-', ..] => (true, &trimmed[1..]),
        [b'+', ..] => (false, &trimmed[1..]),
        _ => (false, trimmed),
    };
    if body.eq_ignore_ascii_case("infinity") || body.eq_ignore_ascii_case("inf") {
        return Ok(Numeric::infinity(negative));
    }
    if trimmed.eq_ignore_ascii_case("nan") {
        return Ok(Numeric::nan());
    }
    match parse_radix_and_digits(body.as_bytes()) {
        None => parse_digits(body.as_bytes(), negative, text),
        Some((10, digits)) => parse_digits(&digits, negative, text),
        Some((radix, digits)) => {
            from_radix(&digits, radix).map(|value| if negative { value.negated() } else { value })
        }
    }
}

fn from_radix(digits: &[u8], radix: u32) -> PgResult<Numeric> {
    const CHUNK_BITS: u32 = 120;
    digits.chunks((CHUNK_BITS / radix.ilog2()) as usize).try_fold(Numeric::zero(), |value, chunk| {
        crate::interrupts::check()?;
        let shifted = value.multiply(&i128::from(radix).pow(chunk.len() as u32).into())?;
        shifted.add(&parse_radix_digits(chunk, radix).ok_or_else(numeric_format_overflow_error)?.into())
    })
}

/// Parses decimal digits with at most one decimal point and an optional exponent.
fn parse_digits(body: &[u8], negative: bool, text: &str) -> PgResult<Numeric> {
    let malformed = || invalid_syntax_error("numeric", text);
    let end = body.iter().position(|byte| !byte.is_ascii_digit() && *byte != b'.').unwrap_or(body.len());
    let (mantissa, suffix) = body.split_at(end);
    let point = mantissa.iter().position(|byte| *byte == b'.').unwrap_or(end);
    let fraction = mantissa.get(point + 1..).unwrap_or(&[]);
    let starts_with_digit = mantissa.iter().find(|byte| **byte != b'.').is_some();
    if !starts_with_digit || fraction.contains(&b'.') {
        return Err(malformed());
    }
    let exponent = parse_exponent(suffix).map_err(|fault| match fault {
        ExponentError::Malformed => malformed(),
        ExponentError::TooLarge => numeric_format_overflow_error(),
    })?;
    let dscale = (fraction.len() as i64 - i64::from(exponent)).max(0);
    // Compute the decimal weight of the first digit, then its position within a base-10000 digit.
    let dweight = point as i64 - 1 + i64::from(exponent);
    let weight = dweight.div_euclid(4);
    let mut place = 3 - dweight.rem_euclid(4) as u32;
    let mut digits = Digits::with_capacity(mantissa.len() / 4 + 2);
    let mut digit = 0i16;
    for byte in mantissa.iter().filter(|byte| **byte != b'.') {
        digit = digit * 10 + i16::from(byte - b'0');
        place += 1;
        if place == 4 {
            digits.push(digit);
            (digit, place) = (0, 0);
        }
    }
    if place > 0 {
        digits.push(digit * 10i16.pow(4 - place));
    }
    let limit = |value: i64| i32::try_from(value).map_err(|_| numeric_format_overflow_error());
    Numeric::from_parts(negative, limit(weight)?, limit(dscale)?, digits).check_limits()
}

/// Why an exponent was rejected.
enum ExponentError {
    Malformed,
    TooLarge,
}

/// Parses an exponent: `e` and an optionally signed integer. An empty suffix gives 0.
fn parse_exponent(suffix: &[u8]) -> Result<i32, ExponentError> {
    let [b'e' | b'E', rest @ ..] = suffix else {
        return if suffix.is_empty() { Ok(0) } else { Err(ExponentError::Malformed) };
    };
    // PostgreSQL reads the exponent with C's `strtol`, which skips leading whitespace.
    let rest = Behavior::NoSpaceInExponent.select_if_enabled(rest, rest.trim_ascii_start());
    let (negative, digits) = match rest {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let run = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
    if run == 0 {
        return Err(ExponentError::Malformed);
    }
    let magnitude = digits[..run]
        .iter()
        .try_fold(0i64, |value, digit| {
            let value = value * 10 + i64::from(digit - b'0');
            (value < 1 << 40).then_some(value)
        })
        .unwrap_or(1 << 40);
    if magnitude >= i64::from(i32::MAX / 2) {
        return Err(ExponentError::TooLarge);
    }
    if run != digits.len() {
        return Err(ExponentError::Malformed);
    }
    Ok(if negative { -(magnitude as i32) } else { magnitude as i32 })
}

/// A declared precision and scale packed into a type modifier.
pub(crate) fn pack_typmod(precision: i32, scale: i32) -> i32 {
    ((precision << 16) | (scale & 0x7FF)) + 4
}

/// Precision and scale of a type modifier, or `None` when nothing is declared.
pub(crate) fn unpack_typmod(typmod: i32) -> Option<(i32, i32)> {
    if typmod < 4 {
        return None;
    }
    let packed = typmod - 4;
    Some(((packed >> 16) & 0xFFFF, ((packed & 0x7FF) ^ 1024) - 1024))
}

impl Numeric {
    /// Applies `numeric(precision, scale)`: rounds to the scale and checks the precision.
    ///
    /// # Errors
    /// `22003` when the number does not fit.
    pub(crate) fn apply_typmod(self, typmod: i32) -> PgResult<Self> {
        let Some((precision, scale)) = unpack_typmod(typmod) else { return Ok(self) };
        let overflow = |detail: String| {
            PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow").detail(detail)
        };
        if self.is_infinite() {
            return Err(overflow(format!(
                "A field with precision {precision}, scale {scale} cannot hold an infinite value."
            )));
        }
        if self.is_nan() {
            return Ok(self);
        }
        let rounded = self.rounded(scale).with_dscale(scale.max(0));
        let max_digits = precision - scale;
        if !rounded.digits.is_empty() && rounded.integer_digit_count() > max_digits {
            let limit = if max_digits == 0 { "1".to_owned() } else { format!("10^{max_digits}") };
            return Err(overflow(format!(
                "A field with precision {precision}, scale {scale} must round to an absolute value less than {limit}."
            )));
        }
        Ok(rounded)
    }

    /// Whether the value already has the modifier's scale and fits its precision, so that [`Numeric::apply_typmod`]
    /// would change nothing.
    pub(crate) fn conforms_to_typmod(&self, typmod: i32) -> bool {
        unpack_typmod(typmod).is_none_or(|(precision, scale)| {
            self.dscale == scale
                && is_normalized(&self.digits, self.weight, scale)
                && self.integer_digit_count() <= precision - scale
        })
    }

    /// Returns the number of decimal digits before the point, not counting leading zeros. For a fraction that has zeros
    /// right after the point, the result is negative.
    fn integer_digit_count(&self) -> i32 {
        let first = self.digits.first().copied().unwrap_or(0);
        let leading = match first {
            0..10 => 3,
            10..100 => 2,
            100..1000 => 1,
            _ => 0,
        };
        (self.weight + 1) * DEC_DIGITS - leading
    }

    /// Appends the text form, with exactly `dscale` decimals.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self.kind {
            Kind::NaN => return out.extend_from_slice(b"NaN"),
            Kind::PosInf => return out.extend_from_slice(b"Infinity"),
            Kind::NegInf => return out.extend_from_slice(b"-Infinity"),
            Kind::Negative => out.push(b'-'),
            Kind::Positive => {}
        }
        write_magnitude(self.digits.iter().map(|digit| *digit as u16), self.weight, self.dscale, out);
    }

    /// Appends the text form of a finite number, given the fields from [`Numeric::binary_header`] and
    /// [`Numeric::write_digits`].
    pub(crate) fn write_text_from_fields(
        weight: i16,
        sign: u16,
        dscale: u16,
        digits: &[u8],
        out: &mut Vec<u8>,
    ) {
        if sign == SIGN_NEGATIVE {
            out.push(b'-');
        }
        let digits = digits.as_chunks().0.iter().map(|digit| u16::from_be_bytes(*digit).min(BASE as u16 - 1));
        write_magnitude(digits, weight.into(), dscale.into(), out);
    }

    /// The nearest double, going through text as PostgreSQL does; infinite when out of range.
    pub fn to_f64_lossy(&self) -> f64 {
        match self.kind {
            Kind::NaN => f64::NAN,
            Kind::PosInf => f64::INFINITY,
            Kind::NegInf => f64::NEG_INFINITY,
            _ => match (self.to_scaled_i64(), super::power_of_ten(self.dscale as u32)) {
                // Both operands are exact, so the quotient is the nearest double.
                (Some(units), Some(unit)) if units.unsigned_abs() < 1 << 53 && self.dscale <= 18 => {
                    units as f64 / unit as i64 as f64
                }
                _ => self.to_string().parse().unwrap_or(f64::NAN),
            },
        }
    }
}

impl std::fmt::Display for Numeric {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = Vec::new();
        self.write(&mut out);
        f.write_str(std::str::from_utf8(&out).map_err(|_| std::fmt::Error)?)
    }
}

/// Appends base-10000 digits as decimal text. The first digit has the given weight.
#[inline]
fn write_magnitude(mut digits: impl Iterator<Item = u16>, weight: i32, dscale: i32, out: &mut Vec<u8>) {
    if weight >= 0
        && let Some(first) = digits.next()
    {
        write_uint(first.into(), out);
        for _ in 0..weight {
            out.extend_from_slice(&four_digits(digits.next().unwrap_or(0)));
        }
    } else {
        out.push(b'0');
    }
    if dscale > 0 {
        out.push(b'.');
        let (mut place, mut left) = (-1, dscale);
        while left > 0 {
            let digit = if place > weight { 0 } else { digits.next().unwrap_or(0) };
            write_prefix(four_digits(digit), left.min(DEC_DIGITS) as usize, out);
            place -= 1;
            left -= DEC_DIGITS;
        }
    }
}

/// Converts `numeric(precision, scale)` to a type modifier.
///
/// # Errors
/// `22023` for an invalid precision or scale.
pub(crate) fn typmod_in(modifiers: &[i32]) -> PgResult<i32> {
    let bad = |message: String| PgError::new(code::INVALID_PARAMETER_VALUE, message);
    let (precision, scale) = match *modifiers {
        [precision] => (precision, 0),
        [precision, scale] => (precision, scale),
        _ => return Err(bad("invalid NUMERIC type modifier".to_owned())),
    };
    if !(1..=MAX_PRECISION).contains(&precision) {
        return Err(bad(format!("NUMERIC precision {precision} must be between 1 and {MAX_PRECISION}")));
    }
    if !(-MAX_PRECISION..=MAX_PRECISION).contains(&scale) {
        return Err(bad(format!(
            "NUMERIC scale {scale} must be between -{MAX_PRECISION} and {MAX_PRECISION}"
        )));
    }
    Ok(pack_typmod(precision, scale))
}

/// The text of a type modifier: `(10,2)`.
pub(crate) fn typmod_out(typmod: i32) -> String {
    unpack_typmod(typmod).map_or_else(String::new, |(precision, scale)| format!("({precision},{scale})"))
}
