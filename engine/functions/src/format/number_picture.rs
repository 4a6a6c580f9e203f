//! Parsing of numeric format pictures into items and overall options (PostgreSQL's src/backend/utils/adt/formatting.c,
//! `NUMDesc_prepare`).

use super::picture::PictureCache;
use crate::Env;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::rc::Rc;

/// One element of a numeric format picture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each is named as in the documentation's table.
pub(crate) enum NumberPatternItem {
    Comma,
    DecimalPoint,
    ZeroDigit,
    NineDigit,
    Blank,
    LocaleDecimalPoint,
    Exponent,
    FillMode,
    GroupSeparator,
    Currency,
    Minus,
    Plus,
    AngleBrackets,
    Roman {
        is_lowercase: bool,
    },
    Sign,
    LocaleSign,
    Ordinal {
        is_lowercase: bool,
    },
    DecimalShift,
    /// A pattern that is recognized but has no effect.
    Ignored,
    /// A literal character that is not part of any pattern.
    Text(char),
}

type KeywordEntry = (&'static str, NumberPatternItem);

/// The pattern keywords. Each is listed before any keyword that is a prefix of it.
#[rustfmt::skip]
static KEYWORDS: &[KeywordEntry] = &[
    (",", NumberPatternItem::Comma), (".", NumberPatternItem::DecimalPoint), ("0", NumberPatternItem::ZeroDigit), ("9", NumberPatternItem::NineDigit),
    ("B", NumberPatternItem::Blank), ("C", NumberPatternItem::Ignored), ("D", NumberPatternItem::LocaleDecimalPoint), ("EEEE", NumberPatternItem::Exponent), ("FM", NumberPatternItem::FillMode),
    ("G", NumberPatternItem::GroupSeparator), ("L", NumberPatternItem::Currency), ("MI", NumberPatternItem::Minus), ("PL", NumberPatternItem::Plus), ("PR", NumberPatternItem::AngleBrackets),
    ("RN", NumberPatternItem::Roman { is_lowercase: false }), ("SG", NumberPatternItem::Sign), ("SP", NumberPatternItem::Ignored), ("S", NumberPatternItem::LocaleSign),
    ("TH", NumberPatternItem::Ordinal { is_lowercase: false }), ("V", NumberPatternItem::DecimalShift),
    ("b", NumberPatternItem::Blank), ("c", NumberPatternItem::Ignored), ("d", NumberPatternItem::LocaleDecimalPoint), ("eeee", NumberPatternItem::Exponent), ("fm", NumberPatternItem::FillMode),
    ("g", NumberPatternItem::GroupSeparator), ("l", NumberPatternItem::Currency), ("mi", NumberPatternItem::Minus), ("pl", NumberPatternItem::Plus), ("pr", NumberPatternItem::AngleBrackets),
    ("rn", NumberPatternItem::Roman { is_lowercase: true }), ("sg", NumberPatternItem::Sign), ("sp", NumberPatternItem::Ignored), ("s", NumberPatternItem::LocaleSign),
    ("th", NumberPatternItem::Ordinal { is_lowercase: true }), ("v", NumberPatternItem::DecimalShift),
];

/// Whether the template pattern `S` puts the sign before or after the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SignPosition {
    #[default]
    None,
    Before,
    After,
}

/// A parsed numeric format picture: its items, and the options that they imply.
#[derive(Clone, Debug, Default)]
pub(crate) struct NumberPicture {
    pub(crate) items: Rc<[NumberPatternItem]>,
    /// The number of digits before the decimal point.
    pub(crate) integer_digits: usize,
    pub(crate) fraction_digits: usize,
    /// The number of digits after the pattern `V`, which multiplies the value by ten to the power of this number.
    pub(crate) decimal_shift_digits: usize,
    /// The one-based digit position from which leading zeros are written. The next field, `zero_padding_end`, is the
    /// position of the last `0` in the format string.
    pub(crate) zero_padding_start: usize,
    pub(crate) zero_padding_end: usize,
    pub(crate) sign_position: SignPosition,
    /// The number of digits before the sign pattern `S`.
    pub(crate) digits_before_sign: usize,
    pub(crate) has_decimal_point: bool,
    pub(crate) has_leading_zeros: bool,
    pub(crate) has_blank_pattern: bool,
    pub(crate) is_fill_mode: bool,
    pub(crate) has_locale_sign: bool,
    pub(crate) has_angle_brackets: bool,
    pub(crate) has_minus_sign: bool,
    pub(crate) has_plus_sign: bool,
    pub(crate) roman_is_lowercase: Option<bool>,
    pub(crate) has_decimal_shift: bool,
    pub(crate) has_exponent: bool,
    /// The text of the decimal point: the locale's for the pattern `D`, otherwise `.`.
    pub(crate) decimal_point: &'static str,
    pub(crate) group_separator: &'static str,
    pub(crate) currency_symbol: &'static str,
}

#[cold]
fn syntax_error(message: &str) -> PgError {
    PgError::new(code::SYNTAX_ERROR, message)
}

impl NumberPicture {
    pub(crate) fn parse(picture: &str, env: &dyn Env) -> PgResult<NumberPicture> {
        thread_local! {
            static CACHE: PictureCache<NumberPicture> = const { PictureCache::new() };
        }
        let mut parsed = CACHE.with(|cache| cache.get_or_parse(picture, Self::parse_without_locale))?;
        let locales = env.settings().locales;
        parsed.decimal_point = if parsed.items.contains(&NumberPatternItem::LocaleDecimalPoint) {
            locales.numeric.decimal_point()
        } else {
            "."
        };
        parsed.group_separator = locales.numeric.group_separator(parsed.decimal_point);
        parsed.currency_symbol = locales.monetary.currency_symbol(" ");
        Ok(parsed)
    }

    fn parse_without_locale(picture: &str) -> PgResult<NumberPicture> {
        let mut parsed = NumberPicture::default();
        let mut items = Vec::with_capacity(picture.len().min(64));
        let mut rest = picture;
        while let Some(first) = rest.chars().next() {
            super::picture::check_interrupts_if_long(rest)?;
            let begins = |word: &str| word.as_bytes()[0] == rest.as_bytes()[0] && rest.starts_with(word);
            if let Some((word, item)) = KEYWORDS.iter().find(|(word, _)| begins(word)) {
                rest = &rest[word.len()..];
                parsed.record_item(*item)?;
                items.push(*item);
            } else if first == '"' {
                rest = Self::parse_quoted_text(&rest[1..], &mut items);
            } else if rest.starts_with("\\\"") {
                rest = &rest[2..];
                items.push(NumberPatternItem::Text('"'));
            } else {
                rest = &rest[first.len_utf8()..];
                items.push(NumberPatternItem::Text(first));
            }
        }
        parsed.items = items.into();
        let has_sign = parsed.has_locale_sign
            || parsed.has_angle_brackets
            || parsed.has_minus_sign
            || parsed.has_plus_sign;
        let has_layout = parsed.has_decimal_point
            || parsed.has_blank_pattern
            || parsed.has_decimal_shift
            || parsed.items.contains(&NumberPatternItem::ZeroDigit);
        if parsed.roman_is_lowercase.is_some()
            && (has_sign || has_layout)
            && Behavior::RomanNumeralInput.is_enabled()
        {
            return Err(syntax_error("\"RN\" is incompatible with other formats")
                .detail("\"RN\" may only be used together with \"FM\"."));
        }
        Ok(parsed)
    }

    fn parse_quoted_text<'a>(text: &'a str, items: &mut Vec<NumberPatternItem>) -> &'a str {
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            match c {
                '"' => break,
                '\\' => items.extend(chars.next().map(NumberPatternItem::Text)),
                c => items.push(NumberPatternItem::Text(c)),
            }
        }
        chars.as_str()
    }

    fn record_item(&mut self, item: NumberPatternItem) -> PgResult<()> {
        if self.has_exponent && item != NumberPatternItem::Exponent {
            return Err(syntax_error("\"EEEE\" must be the last pattern used"));
        }
        match item {
            NumberPatternItem::NineDigit => {
                if self.has_angle_brackets {
                    return Err(syntax_error("\"9\" must be ahead of \"PR\""));
                }
                if self.has_decimal_shift {
                    self.decimal_shift_digits += 1;
                } else if self.has_decimal_point {
                    self.fraction_digits += 1;
                } else {
                    self.integer_digits += 1;
                }
            }
            NumberPatternItem::ZeroDigit => {
                if self.has_angle_brackets {
                    return Err(syntax_error("\"0\" must be ahead of \"PR\""));
                }
                if !self.has_leading_zeros && !self.has_decimal_point {
                    self.has_leading_zeros = true;
                    self.zero_padding_start = self.integer_digits + 1;
                }
                if self.has_decimal_point {
                    self.fraction_digits += 1
                } else {
                    self.integer_digits += 1
                }
                self.zero_padding_end = self.integer_digits + self.fraction_digits;
            }
            NumberPatternItem::Blank => {
                self.has_blank_pattern |=
                    self.integer_digits == 0 && self.fraction_digits == 0 && !self.has_leading_zeros
            }
            NumberPatternItem::LocaleDecimalPoint | NumberPatternItem::DecimalPoint => {
                if self.has_decimal_point {
                    return Err(syntax_error("multiple decimal points"));
                }
                if self.has_decimal_shift {
                    return Err(syntax_error("cannot use \"V\" and decimal point together"));
                }
                self.has_decimal_point = true;
            }
            NumberPatternItem::FillMode => self.is_fill_mode = true,
            NumberPatternItem::LocaleSign => self.record_locale_sign()?,
            NumberPatternItem::Minus => {
                if self.has_locale_sign {
                    return Err(syntax_error("cannot use \"S\" and \"MI\" together"));
                }
                self.has_minus_sign = true;
            }
            NumberPatternItem::Plus => {
                if self.has_locale_sign {
                    return Err(syntax_error("cannot use \"S\" and \"PL\" together"));
                }
                self.has_plus_sign = true;
            }
            NumberPatternItem::Sign => {
                if self.has_locale_sign {
                    return Err(syntax_error("cannot use \"S\" and \"SG\" together"));
                }
                (self.has_minus_sign, self.has_plus_sign) = (true, true);
            }
            NumberPatternItem::AngleBrackets => {
                if self.has_locale_sign || self.has_plus_sign || self.has_minus_sign {
                    return Err(syntax_error("cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together"));
                }
                self.has_angle_brackets = true;
            }
            NumberPatternItem::Roman { .. }
                if self.roman_is_lowercase.is_some() && Behavior::RomanNumeralInput.is_enabled() =>
            {
                return Err(syntax_error("cannot use \"RN\" twice"));
            }
            NumberPatternItem::Roman { is_lowercase } => self.roman_is_lowercase = Some(is_lowercase),
            NumberPatternItem::DecimalShift => {
                if self.has_decimal_point {
                    return Err(syntax_error("cannot use \"V\" and decimal point together"));
                }
                self.has_decimal_shift = true;
            }
            NumberPatternItem::Exponent => self.record_exponent()?,
            NumberPatternItem::Comma
            | NumberPatternItem::GroupSeparator
            | NumberPatternItem::Currency
            | NumberPatternItem::Ordinal { .. }
            | NumberPatternItem::Ignored
            | NumberPatternItem::Text(_) => {}
        }
        Ok(())
    }

    fn record_locale_sign(&mut self) -> PgResult<()> {
        if self.has_locale_sign {
            return Err(syntax_error("cannot use \"S\" twice"));
        }
        if self.has_plus_sign || self.has_minus_sign || self.has_angle_brackets {
            return Err(syntax_error("cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together"));
        }
        if !self.has_decimal_point {
            self.sign_position = SignPosition::Before;
            self.digits_before_sign = self.integer_digits;
        } else if self.sign_position == SignPosition::None {
            self.sign_position = SignPosition::After;
        }
        self.has_locale_sign = true;
        Ok(())
    }

    fn record_exponent(&mut self) -> PgResult<()> {
        if self.has_exponent {
            return Err(syntax_error("cannot use \"EEEE\" twice"));
        }
        let others = self.has_blank_pattern
            || self.is_fill_mode
            || self.has_locale_sign
            || self.has_angle_brackets
            || self.has_minus_sign
            || self.has_plus_sign;
        if others || self.roman_is_lowercase.is_some() || self.has_decimal_shift {
            return Err(syntax_error("\"EEEE\" is incompatible with other formats")
                .detail("\"EEEE\" may only be used together with digit and decimal point patterns."));
        }
        self.has_exponent = true;
        Ok(())
    }
}
