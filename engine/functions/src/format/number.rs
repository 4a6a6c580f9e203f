//! `to_char` of numbers (PostgreSQL's src/backend/utils/adt/formatting.c, `NUM_processor`).

use crate::args::builtins;
use crate::format::number_picture::{NumberPatternItem, NumberPicture, SignPosition};
use crate::format::picture::{LetterCase, ordinal_suffix};
use crate::numeric::Numeric;
use crate::{CallContext, Datum};
use redoubt_error::PgResult;

/// Formats a number's digits according to a picture.
struct NumberWriter<'a> {
    picture: &'a NumberPicture,
    out: String,
    negative: bool,
    sign_written: bool,
    use_angle_brackets: bool,
    sign_position: SignPosition,
    zero_padding_start: usize,
    /// The text of the number being formatted, without its sign. `text_offset` is the position in it of the next
    /// character to output.
    unsigned_text: &'a [u8],
    text_offset: usize,
    /// The offset of the last digit (or the decimal point) that is printed when fill mode (`FM`) drops trailing zeros.
    /// Set only if the picture has a fraction.
    fill_mode_last_digit_offset: Option<usize>,
    leading_padding: usize,
    last_digit_position: usize,
    /// The number of digit positions in the format string that have been processed so far.
    current_digit_position: usize,
    /// Whether a digit has just been written, in which case a group separator is printed.
    just_wrote_digit: bool,
}

/// Formats a number's text (digits with an optional point and fraction) according to a `to_char` format string.
fn apply_picture(picture: &NumberPicture, number: &str, negative: bool, leading_padding: usize) -> String {
    let bytes = number.as_bytes();
    let mut writer = NumberWriter {
        picture,
        out: String::with_capacity(picture.items.len() + 8),
        negative,
        sign_written: false,
        use_angle_brackets: picture.has_angle_brackets,
        sign_position: picture.sign_position,
        zero_padding_start: picture.zero_padding_start.saturating_sub(1),
        unsigned_text: bytes,
        text_offset: 0,
        fill_mode_last_digit_offset: None,
        leading_padding,
        last_digit_position: (picture.integer_digits
            + picture.decimal_shift_digits
            + picture.fraction_digits)
            .saturating_sub(1),
        current_digit_position: 0,
        just_wrote_digit: false,
    };
    if picture.has_plus_sign || picture.has_minus_sign {
        // MI, PL and SG write the sign themselves, except that PL does not write a minus.
        writer.sign_written = picture.has_minus_sign;
    } else {
        if !negative && picture.is_fill_mode {
            writer.use_angle_brackets = false;
        }
        writer.sign_written = !negative && picture.is_fill_mode && !picture.has_locale_sign;
        if writer.sign_position == SignPosition::Before
            && picture.integer_digits == picture.digits_before_sign
        {
            writer.sign_position = SignPosition::After;
        }
    }
    if picture.is_fill_mode && picture.has_decimal_point {
        writer.find_last_kept_digit();
    }
    if !writer.sign_written && leading_padding == 0 {
        writer.last_digit_position += 1;
    }
    for item in picture.items.iter() {
        writer.write_item(*item);
    }
    writer.out
}

impl NumberWriter<'_> {
    /// Finds the last digit that is printed when fill mode (`FM`) drops trailing zeros. A digit whose pattern in the
    /// format string is `0` is kept even if it is zero.
    fn find_last_kept_digit(&mut self) {
        let Some(point) = self.unsigned_text.iter().position(|byte| *byte == b'.') else { return };
        let mut last = point;
        for (at, byte) in self.unsigned_text.iter().enumerate().skip(point + 1) {
            if *byte != b'0' {
                last = at;
            }
        }
        if self.picture.zero_padding_end > self.leading_padding {
            let asked =
                (self.unsigned_text.len() - 1).min(self.picture.zero_padding_end - self.leading_padding);
            last = last.max(asked);
        }
        self.fill_mode_last_digit_offset = Some(last);
    }

    fn write_item(&mut self, item: NumberPatternItem) {
        let fill = self.picture.is_fill_mode;
        match item {
            NumberPatternItem::NineDigit
            | NumberPatternItem::ZeroDigit
            | NumberPatternItem::DecimalPoint
            | NumberPatternItem::LocaleDecimalPoint => self.write_digit_position(item),
            NumberPatternItem::Comma | NumberPatternItem::GroupSeparator => {
                let separator = if item == NumberPatternItem::GroupSeparator {
                    self.picture.group_separator
                } else {
                    ","
                };
                if self.just_wrote_digit {
                    self.out.push_str(separator);
                } else if !fill {
                    self.out.extend(separator.chars().map(|_| ' '));
                }
            }
            NumberPatternItem::Currency => self.out.push_str(self.picture.currency_symbol),
            NumberPatternItem::Ordinal { is_lowercase } => {
                if self.picture.roman_is_lowercase.is_none()
                    && self.unsigned_text.first() != Some(&b'#')
                    && !self.negative
                    && !self.picture.has_decimal_point
                {
                    let digits = String::from_utf8_lossy(self.unsigned_text);
                    let case = if is_lowercase { LetterCase::Lower } else { LetterCase::Upper };
                    self.out.push_str(ordinal_suffix(&digits, case));
                }
            }
            NumberPatternItem::Minus if self.negative => self.out.push('-'),
            NumberPatternItem::Plus if !self.negative => self.out.push('+'),
            NumberPatternItem::Minus | NumberPatternItem::Plus => {
                if !fill {
                    self.out.push(' ');
                }
            }
            NumberPatternItem::Sign => self.out.push(if self.negative { '-' } else { '+' }),
            NumberPatternItem::Text(c) => self.out.push(c),
            NumberPatternItem::Blank
            | NumberPatternItem::Exponent
            | NumberPatternItem::FillMode
            | NumberPatternItem::AngleBrackets
            | NumberPatternItem::Roman { .. }
            | NumberPatternItem::LocaleSign
            | NumberPatternItem::DecimalShift
            | NumberPatternItem::Ignored => {}
        }
    }

    /// Whether the current digit is the lone zero before the decimal point, as in `0.5`. The format pattern `9` does
    /// not print that zero.
    fn is_zero_before_point(&self) -> bool {
        !self.picture.has_leading_zeros
            && self.text_offset == 0
            && self.unsigned_text.first() == Some(&b'0')
            && self.picture.fraction_digits != 0
    }

    fn fraction_is_dropped(&self) -> bool {
        self.fill_mode_last_digit_offset.is_some_and(|at| self.unsigned_text[at] == b'.')
    }

    fn write_digit_position(&mut self, item: NumberPatternItem) {
        let picture = self.picture;
        self.just_wrote_digit = false;
        let begins = self.current_digit_position >= self.leading_padding
            || (picture.has_leading_zeros && self.zero_padding_start == self.current_digit_position);
        if !self.sign_written && begins && (!self.is_zero_before_point() || self.fraction_is_dropped()) {
            self.write_leading_sign();
        }
        if self.current_digit_position < self.leading_padding
            && (self.zero_padding_start > self.current_digit_position || !picture.has_leading_zeros)
        {
            if !picture.is_fill_mode {
                self.out.push(' ');
            }
        } else if picture.has_leading_zeros
            && self.current_digit_position < self.leading_padding
            && self.zero_padding_start <= self.current_digit_position
        {
            self.out.push('0');
            self.just_wrote_digit = true;
        } else {
            self.write_next_char(item);
        }
        let mut end = self.last_digit_position
            + usize::from(self.leading_padding > 0)
            + usize::from(picture.has_decimal_point);
        if self.fill_mode_last_digit_offset.is_some_and(|last| last == self.text_offset) {
            end = self.current_digit_position;
        }
        if self.current_digit_position + 1 == end {
            if self.sign_written && self.use_angle_brackets {
                self.out.push(if self.negative { '>' } else { ' ' });
            } else if picture.has_locale_sign && self.sign_position == SignPosition::After {
                self.out.push(if self.negative { '-' } else { '+' });
            }
        }
        self.current_digit_position += 1;
    }

    fn write_leading_sign(&mut self) {
        if self.picture.has_locale_sign {
            if self.sign_position == SignPosition::Before {
                self.out.push(if self.negative { '-' } else { '+' });
                self.sign_written = true;
            }
        } else if self.use_angle_brackets {
            self.out.push(if self.negative { '<' } else { ' ' });
            self.sign_written = true;
        } else if self.negative {
            self.out.push('-');
            self.sign_written = true;
        } else {
            if !self.picture.is_fill_mode {
                self.out.push(' ');
            }
            self.sign_written = true;
        }
    }

    fn write_next_char(&mut self, item: NumberPatternItem) {
        let character = self.unsigned_text.get(self.text_offset).copied();
        match character {
            Some(b'.') => {
                if !self.fraction_is_dropped() || self.picture.is_fill_mode {
                    self.out.push_str(self.picture.decimal_point);
                }
            }
            // FM drops everything after the last significant digit.
            _ if self.fill_mode_last_digit_offset.is_some_and(|last| self.text_offset > last)
                && item != NumberPatternItem::ZeroDigit => {}
            _ if self.is_zero_before_point() => {
                if !self.picture.is_fill_mode {
                    self.out.push(' ');
                } else if self.fraction_is_dropped() {
                    self.out.push('0');
                }
            }
            Some(digit) => {
                self.out.push(char::from(digit));
                self.just_wrote_digit = true;
            }
            None => self.just_wrote_digit = true,
        }
        if character.is_some() {
            self.text_offset += 1;
        }
    }
}

/// Formats a number's digits according to a `to_char` format string, with padding. If the number does not fit, its
/// digits are printed as `#`.
fn format_digits(picture: &NumberPicture, pre: usize, text: &str, negative: bool) -> Datum {
    let whole = text.find('.').unwrap_or(text.len());
    if whole > pre {
        let mut overflow = "#".repeat(pre);
        overflow.push('.');
        overflow.push_str(&"#".repeat(picture.fraction_digits));
        return Datum::text(apply_picture(picture, &overflow, negative, 0));
    }
    Datum::text(apply_picture(picture, text, negative, pre - whole))
}

/// The output width of the Roman numeral pattern `RN`, which is enough for any Roman numeral.
pub(super) const ROMAN_WIDTH: usize = 15;

/// Returns the standard Roman numeral for a number from 1 to 3999.
pub(super) fn roman_numeral(mut left: i32) -> Option<String> {
    const ROMAN_SYMBOLS: [(i32, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    if !(1..=3999).contains(&left) {
        return None;
    }
    let mut text = String::new();
    for (worth, symbol) in ROMAN_SYMBOLS {
        while left >= worth {
            text.push_str(symbol);
            left -= worth;
        }
    }
    Some(text)
}

fn format_roman(picture: &NumberPicture, value: Option<i32>, lower: bool) -> Datum {
    let mut text = value.and_then(roman_numeral).unwrap_or_else(|| "#".repeat(ROMAN_WIDTH));
    if lower {
        text.make_ascii_lowercase();
    }
    if !picture.is_fill_mode {
        text = format!("{text:>ROMAN_WIDTH$}");
    }
    Datum::text(text)
}

/// Formats a number like `1.23e+05`, with a leading space instead of a plus sign.
fn format_scientific(value: &Numeric, digits: usize) -> String {
    if value.is_zero() {
        let fraction = if digits > 0 { format!(".{}", "0".repeat(digits)) } else { String::new() };
        return format!(" 0{fraction}e+00");
    }
    let text = value.clone().abs().to_string();
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let all: String = whole.chars().chain(fraction.chars()).collect();
    let first = all.find(|c| c != '0').unwrap_or(0);
    let mut exponent = whole.len() as i32 - 1 - first as i32;
    // Rounding may carry into a new digit, as from 9 to 10.
    let significant = &all[first..];
    let unit = digits + 1;
    let mut kept: Vec<u8> = significant.bytes().chain(std::iter::repeat(b'0')).take(unit).collect();
    if significant.as_bytes().get(unit).is_some_and(|next| *next >= b'5') {
        let mut at = kept.len();
        loop {
            if at == 0 {
                kept.insert(0, b'1');
                kept.pop();
                exponent += 1;
                break;
            }
            at -= 1;
            if kept[at] < b'9' {
                kept[at] += 1;
                break;
            }
            kept[at] = b'0';
        }
    }
    let digits_text = String::from_utf8_lossy(&kept).into_owned();
    let sign = if value.signum() < 0 { '-' } else { ' ' };
    let mut out = format!("{sign}{}", &digits_text[..1]);
    if digits > 0 {
        out.push('.');
        out.push_str(&digits_text[1..]);
    }
    let exponent_sign = if exponent < 0 { '-' } else { '+' };
    out.push_str(&format!("e{exponent_sign}{:02}", exponent.abs()));
    out
}

/// Returns the string of `#` signs that `to_char` prints for NaN or an infinity when the format uses scientific
/// notation.
fn scientific_overflow_text(picture: &NumberPicture) -> String {
    let mut text: Vec<u8> = vec![b'#'; picture.integer_digits + picture.fraction_digits + 6];
    text[0] = b' ';
    text[picture.integer_digits + 1] = b'.';
    String::from_utf8_lossy(&text).into_owned()
}

fn numeric_to_char(ctx: &CallContext<'_>, value: &Numeric, text: &str) -> PgResult<Datum> {
    if text.is_empty() {
        return Ok(Datum::text(""));
    }
    let picture = NumberPicture::parse(text, ctx.env)?;
    if let Some(lower) = picture.roman_is_lowercase {
        let rounded = if value.is_finite() { value.clone().rounded(0).to_i64() } else { None };
        return Ok(format_roman(&picture, rounded.and_then(|value| i32::try_from(value).ok()), lower));
    }
    if picture.has_exponent {
        return Ok(Datum::text(match value.is_finite() {
            true => format_scientific(value, picture.fraction_digits),
            false => scientific_overflow_text(&picture),
        }));
    }
    let mut value = value.clone();
    let mut pre = picture.integer_digits;
    if picture.has_decimal_shift {
        value = value.multiply(&power_of_ten(picture.decimal_shift_digits)?)?;
        pre += picture.decimal_shift_digits;
    }
    let rounded = if value.is_finite() { value.rounded(picture.fraction_digits as i32) } else { value };
    let negative = rounded.signum() < 0 && !rounded.is_nan();
    let mut text = Vec::with_capacity(32);
    rounded.abs().write(&mut text);
    Ok(format_digits(&picture, pre, &crate::io::into_string(text)?, negative))
}

fn power_of_ten(exponent: usize) -> PgResult<Numeric> {
    let digits = format!("1{}", "0".repeat(exponent));
    crate::numeric::io::parse(&digits)
}

fn int4_to_char(ctx: &CallContext<'_>, value: i32, text: &str) -> PgResult<Datum> {
    numeric_to_char(ctx, &Numeric::from(i64::from(value)), text)
}

fn int8_to_char(ctx: &CallContext<'_>, value: i64, text: &str) -> PgResult<Datum> {
    numeric_to_char(ctx, &Numeric::from(value), text)
}

fn float4_to_char(ctx: &CallContext<'_>, value: f32, text: &str) -> PgResult<Datum> {
    /// The decimal digits of precision of a `real` (C's `FLT_DIG`).
    const FLOAT8_DIGITS: usize = 6;
    float_to_char(ctx, f64::from(value), text, FLOAT8_DIGITS)
}

fn float8_to_char(ctx: &CallContext<'_>, value: f64, text: &str) -> PgResult<Datum> {
    /// The decimal digits of precision of a `double` (C's `DBL_DIG`).
    const FLOAT8_DIGITS: usize = 15;
    float_to_char(ctx, value, text, FLOAT8_DIGITS)
}

fn float_to_char(ctx: &CallContext<'_>, value: f64, text: &str, significant: usize) -> PgResult<Datum> {
    if text.is_empty() {
        return Ok(Datum::text(""));
    }
    let mut picture = NumberPicture::parse(text, ctx.env)?;
    if let Some(lower) = picture.roman_is_lowercase {
        let rounded = value.round_ties_even();
        let fits = (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&rounded);
        return Ok(format_roman(&picture, fits.then_some(rounded as i32), lower));
    }
    if picture.has_exponent {
        if !value.is_finite() {
            return Ok(Datum::text(scientific_overflow_text(&picture)));
        }
        let shown = format!("{:+.*e}", picture.fraction_digits, value);
        let (mantissa, exponent) = shown.split_once('e').unwrap_or((&shown, "0"));
        let exponent: i32 = exponent.parse().unwrap_or(0);
        let mantissa = mantissa.replacen('+', " ", 1);
        let sign = if exponent < 0 { '-' } else { '+' };
        return Ok(Datum::text(format!("{mantissa}e{sign}{:02}", exponent.abs())));
    }
    let mut value = value;
    let mut pre = picture.integer_digits;
    if picture.has_decimal_shift {
        value *= 10f64.powi(picture.decimal_shift_digits as i32);
        pre += picture.decimal_shift_digits;
    }
    let magnitude = value.abs();
    let shown = if value.is_finite() {
        let whole = format!("{magnitude:.0}").len();
        if whole >= significant {
            picture.fraction_digits = 0;
        } else if whole + picture.fraction_digits > significant {
            picture.fraction_digits = significant - whole;
        }
        format!("{magnitude:.*}", picture.fraction_digits)
    } else if value.is_nan() {
        "NaN".to_string()
    } else {
        picture.fraction_digits = picture.fraction_digits.min(significant.saturating_sub("Infinity".len()));
        "Infinity".to_string()
    };
    Ok(format_digits(&picture, pre, &shown, value.is_sign_negative() && !value.is_nan()))
}

builtins! {
    "numeric_to_char" = numeric_to_char: (ctx, 2);
    "int4_to_char" = int4_to_char: (ctx, 2);
    "int8_to_char" = int8_to_char: (ctx, 2);
    "float4_to_char" = float4_to_char: (ctx, 2);
    "float8_to_char" = float8_to_char: (ctx, 2);
}
