//! `to_number`: parsing of text according to a format picture (PostgreSQL's src/backend/utils/adt/formatting.c,
//! `NUM_numpart_from_char`).

use crate::args::builtins;
use crate::format::number::{ROMAN_WIDTH, roman_numeral};
use crate::format::number_picture::{NumberPatternItem, NumberPicture, SignPosition};
use crate::numeric::Numeric;
use crate::numeric::io::{pack_typmod, parse};
use crate::{CallContext, Datum};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

struct NumberReader<'a> {
    picture: &'a NumberPicture,
    text: &'a [u8],
    offset: usize,
    /// The sign found so far: `-`, `+`, or `None`.
    sign: Option<u8>,
    digits: String,
    integer_digits: usize,
    fraction_digits: usize,
    seen_decimal_point: bool,
}

impl NumberReader<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.offset).copied()
    }

    fn next_text_is(&self, symbol: &str) -> bool {
        self.text.get(self.offset..).is_some_and(|rest| rest.starts_with(symbol.as_bytes()))
    }

    /// Steps over a character of one or more bytes.
    fn skip_char(&mut self) {
        self.offset += 1;
        while self.peek().is_some_and(|byte| byte & 0xC0 == 0x80) {
            self.offset += 1;
        }
    }

    /// Skips up to `count` characters, stopping early at one that could be part of a number.
    fn skip_text(&mut self, count: usize) {
        for _ in 0..count {
            if self.peek().is_none_or(|byte| b"0123456789.,+-".contains(&byte)) {
                break;
            }
            self.skip_char();
        }
    }

    fn read_item(&mut self, item: NumberPatternItem) {
        match item {
            NumberPatternItem::NineDigit
            | NumberPatternItem::ZeroDigit
            | NumberPatternItem::DecimalPoint
            | NumberPatternItem::LocaleDecimalPoint => {
                self.read_digit_or_point(item);
                self.offset += 1;
            }
            NumberPatternItem::Comma if self.next_text_is(",") => self.offset += 1,
            NumberPatternItem::GroupSeparator if self.next_text_is(self.picture.group_separator) => {
                self.offset += self.picture.group_separator.len()
            }
            NumberPatternItem::Currency => self.skip_text(self.picture.currency_symbol.chars().count()),
            NumberPatternItem::Ordinal { .. }
                if self.sign != Some(b'-') && !self.picture.has_decimal_point =>
            {
                self.skip_text(2)
            }
            NumberPatternItem::Minus | NumberPatternItem::Plus | NumberPatternItem::Sign => {
                let takes: &[u8] = match item {
                    NumberPatternItem::Minus => b"-",
                    NumberPatternItem::Plus => b"+",
                    _ => b"-+",
                };
                match self.peek().filter(|byte| takes.contains(byte)) {
                    Some(sign) => {
                        self.sign = Some(sign);
                        self.offset += 1;
                    }
                    None => self.skip_text(1),
                }
            }
            NumberPatternItem::Text(_) => self.skip_char(),
            _ => {}
        }
    }

    /// Reads a digit or the decimal point, with an optional sign before or after it. The last character read is left
    /// unconsumed, and the caller must advance past it.
    fn read_digit_or_point(&mut self, item: NumberPatternItem) {
        if self.peek() == Some(b' ') {
            self.offset += 1;
        }
        let Some(byte) = self.peek() else { return };
        if self.sign.is_none()
            && matches!(item, NumberPatternItem::NineDigit | NumberPatternItem::ZeroDigit)
            && self.integer_digits + self.fraction_digits == 0
        {
            let local = self.picture.has_locale_sign && self.picture.sign_position == SignPosition::Before;
            match byte {
                b'-' | b'+' => {
                    self.sign = Some(byte);
                    self.offset += 1;
                }
                b'<' if self.picture.has_angle_brackets && !local => {
                    self.sign = Some(b'-');
                    self.offset += 1;
                }
                _ => {}
            }
        }
        let Some(byte) = self.peek() else { return };
        let mut taken = false;
        if byte.is_ascii_digit() {
            if self.seen_decimal_point && self.fraction_digits == self.picture.fraction_digits {
                return;
            }
            self.digits.push(char::from(byte));
            if self.seen_decimal_point {
                self.fraction_digits += 1
            } else {
                self.integer_digits += 1
            }
            taken = true;
        } else if self.picture.has_decimal_point
            && !self.seen_decimal_point
            && self.next_text_is(self.picture.decimal_point)
        {
            self.offset += self.picture.decimal_point.len() - 1;
            self.digits.push('.');
            self.seen_decimal_point = true;
            taken = true;
        }
        if self.sign.is_some() || self.integer_digits + self.fraction_digits == 0 {
            return;
        }
        if self.picture.has_locale_sign && taken {
            // The S sign directly follows the last digit.
            if let Some(sign @ (b'-' | b'+')) = self.text.get(self.offset + 1).copied() {
                self.sign = Some(sign);
                self.offset += 1;
            }
        } else if !(taken || self.picture.has_locale_sign)
            && let b'-' | b'+' = byte
        {
            self.sign = Some(byte);
        }
    }
}

/// Parses the Roman numeral at the start of a text. It must be in the form that `to_char` produces.
fn read_roman(text: &[u8]) -> PgResult<Datum> {
    let text = text.trim_ascii_start();
    let worth = |byte: &u8| {
        Some([1, 5, 10, 50, 100, 500, 1000][memchr::memchr(byte.to_ascii_uppercase(), b"IVXLCDM")?])
    };
    let worths: Vec<i32> = text.iter().take(ROMAN_WIDTH).map_while(worth).collect();
    let subtracted: i32 = worths.windows(2).filter(|pair| pair[0] < pair[1]).map(|pair| pair[0]).sum();
    let value = worths.iter().sum::<i32>() - 2 * subtracted;
    if roman_numeral(value).is_some_and(|own| own.as_bytes().eq_ignore_ascii_case(&text[..worths.len()])) {
        return Ok(Datum::numeric(Numeric::from(value)));
    }
    Err(PgError::new(code::INVALID_TEXT_REPRESENTATION, "invalid Roman numeral"))
}

fn to_number(ctx: &CallContext<'_>, text: &str, picture: &str) -> PgResult<Datum> {
    if picture.is_empty() {
        return Ok(Datum::Null);
    }
    let picture = NumberPicture::parse(picture, ctx.env)?;
    if picture.has_exponent {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "\"EEEE\" not supported for input"));
    }
    if picture.roman_is_lowercase.is_some() && !Behavior::RomanNumeralInput.is_enabled() {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "\"RN\" not supported for input"));
    }
    let mut reader = NumberReader {
        picture: &picture,
        text: text.as_bytes(),
        offset: 0,
        sign: None,
        digits: String::new(),
        integer_digits: 0,
        fraction_digits: 0,
        seen_decimal_point: false,
    };
    for item in picture.items.iter() {
        if reader.offset >= text.len() {
            break;
        }
        if let NumberPatternItem::Roman { .. } = item {
            return read_roman(&reader.text[reader.offset..]);
        }
        reader.read_item(*item);
    }
    let sign = if reader.sign == Some(b'-') { "-" } else { "" };
    let digits = reader.digits.strip_suffix('.').unwrap_or(&reader.digits);
    let number = if digits.is_empty() { " ".to_string() } else { format!("{sign}{digits}") };
    let scale = reader.fraction_digits as i32;
    let precision = (picture.integer_digits + picture.decimal_shift_digits + reader.fraction_digits)
        .clamp(1, 1000) as i32;
    let value = parse(&number)?.apply_typmod(pack_typmod(precision, scale))?;
    if !picture.has_decimal_shift {
        return Ok(Datum::numeric(value));
    }
    if Behavior::RevisedArithmetic.is_enabled() {
        let factor = Numeric::from(10_i64).power(&Numeric::from(-(picture.decimal_shift_digits as i64)))?;
        return value.multiply(&factor).map(Datum::numeric);
    }
    let divisor = parse(&format!("1{}", "0".repeat(picture.decimal_shift_digits)))?;
    Ok(Datum::numeric(Numeric::divide(&value, &divisor)?))
}

builtins! {
    "numeric_to_number" = to_number: (ctx, 2);
}
