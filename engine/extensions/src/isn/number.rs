//! The value representation shared by all `isn` types, and its text formats.
//!
//! A value's key is an eight-byte big-endian integer: the 13-digit number times two, plus one if it is marked as
//! invalid.

use super::hyphens::insert_hyphens;
use crate::calls::corrupt_value_error;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{Datum, Env};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Ean13,
    Isbn,
    Ismn,
    Issn,
    Upc,
}

impl Kind {
    pub(super) fn includes(self, other: Kind) -> bool {
        self == Kind::Ean13 || self == other
    }

    fn name(self) -> &'static str {
        match self {
            Kind::Ean13 => "EAN13",
            Kind::Isbn => "ISBN",
            Kind::Ismn => "ISMN",
            Kind::Issn => "ISSN",
            Kind::Upc => "UPC",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Number {
    /// The twelve digits before the check digit.
    pub leading_digits: i64,
    /// Whether the number is valid. False if it was entered with a wrong check digit or with a trailing `!`.
    pub is_valid: bool,
}

impl Number {
    /// Parses a number of the given kind. A `?` in place of the check digit is replaced by the correct digit.
    pub(super) fn parse(text: &str, wanted: Kind, env: &dyn Env) -> PgResult<Number> {
        let name = wanted.name();
        let unmarked = text.strip_suffix('!').unwrap_or(text);
        let symbols = unmarked.replace(['-', ' '], "").to_ascii_uppercase();
        if symbols.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'?').count() > 13 {
            let message = format!("value \"{text}\" is out of range for {name} type");
            return Err(PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let (form, leading_digits, given) = split_number(&symbols).ok_or_else(|| {
            invalid_text_error(format!("invalid input syntax for {name} number: \"{text}\""))
        })?;
        let number = Number { leading_digits, is_valid: given == '?' || unmarked == text };
        let found = if form == Kind::Ean13 && wanted != form { number.kind() } else { form };
        if found != wanted {
            return Err(invalid_text_error(format!(
                "cannot cast {} to {name} for number: \"{text}\"",
                found.name()
            )));
        }
        let right = number.check_digit_char(form);
        if given == right || given == '?' || !number.is_valid {
            Ok(number)
        } else if super::is_weak_mode(env)? {
            Ok(Number { is_valid: false, ..number })
        } else {
            Err(invalid_text_error(format!(
                "invalid check digit for {name} number: \"{text}\", should be {right}"
            )))
        }
    }

    pub(super) fn cast(self, wanted: Kind) -> PgResult<Number> {
        let found = match self.kind() {
            kind if wanted.includes(kind) => return Ok(self),
            Kind::Ean13 => "EAN13".into(),
            kind => format!("EAN13({})", kind.name()),
        };
        Err(invalid_text_error(format!(
            "cannot cast {found} to {} for number: \"{:013}\"",
            wanted.name(),
            self.sort_key() / 2
        )))
    }

    pub(super) fn format_as_ean13(self) -> String {
        self.append_check_digit(self.hyphenated_text() + "-", Kind::Ean13)
    }

    /// Formats the number in its short form. ISBNs with the prefix 979 have none, and use the long form.
    pub(super) fn short_form_text(self) -> String {
        let long = self.hyphenated_text();
        let start = match self.kind() {
            Kind::Isbn if long.starts_with("978") => format!("{}-", &long["978-".len()..]),
            Kind::Ismn => format!("M{}-", &long["979-0".len()..]),
            Kind::Issn => long["977-".len().."977-0000-000".len()].into(),
            Kind::Upc => format!("{:011}", self.leading_digits),
            Kind::Isbn | Kind::Ean13 => return self.format_as_ean13(),
        };
        self.append_check_digit(start, self.kind())
    }

    pub(super) fn sort_key(self) -> i64 {
        (self.leading_digits * 10 + self.compute_check_digit_value(Kind::Ean13)) * 2
            + i64::from(!self.is_valid)
    }

    fn hyphenated_text(self) -> String {
        insert_hyphens(&format!("{:012}", self.leading_digits))
    }

    fn append_check_digit(self, mut text: String, form: Kind) -> String {
        text.push(self.check_digit_char(form));
        text.extend((!self.is_valid).then_some('!'));
        text
    }

    /// Determines the kind of number from its first four digits.
    fn kind(self) -> Kind {
        match self.leading_digits / 100_000_000 {
            ..1000 => Kind::Upc,
            9770..9780 => Kind::Issn,
            9780..9790 | 9791..9800 => Kind::Isbn,
            9790 => Kind::Ismn,
            _ => Kind::Ean13,
        }
    }

    /// Computes the check digit's value: the number that brings a weighted sum of the digits shown in the format `form`
    /// to a multiple of 10 or 11. Digit positions count from the right.
    fn compute_check_digit_value(self, form: Kind) -> i64 {
        let digits = |places: std::ops::Range<u32>| {
            places.map(move |place| self.leading_digits / 10_i64.pow(place) % 10)
        };
        let rising =
            |places| digits(places).zip(2..).map(|(digit, weight): (i64, i64)| digit * weight).sum::<i64>();
        let (sum, modulus) = match form {
            Kind::Isbn => (rising(0..9), 11),
            Kind::Issn => (rising(2..9), 11),
            _ => (
                digits(0..12).zip([3, 1].into_iter().cycle()).map(|(digit, weight)| digit * weight).sum(),
                10,
            ),
        };
        (-sum).rem_euclid(modulus)
    }

    fn check_digit_char(self, form: Kind) -> char {
        char::from_digit(self.compute_check_digit_value(form) as u32, 10).unwrap_or('X')
    }
}

/// Splits a number into its format (which is determined by its length), the digits before its check digit, and its
/// check digit.
fn split_number(symbols: &str) -> Option<(Kind, i64, char)> {
    let mut rest = symbols.chars();
    let (check, digits) = (rest.next_back()?, rest.as_str());
    let (form, body) = match (digits.len(), digits.strip_prefix('M')) {
        (7, _) => (Kind::Issn, format!("977{digits}00")),
        (9, Some(digits)) => (Kind::Ismn, format!("9790{digits}")),
        (9, None) => (Kind::Isbn, format!("978{digits}")),
        (11, _) => (Kind::Upc, digits.into()),
        (12, _) => (Kind::Ean13, digits.into()),
        _ => return None,
    };
    let is_check = check.is_ascii_digit() || check == '?' || check == 'X' && digits.len() <= 9;
    (is_check && body.bytes().all(|byte| byte.is_ascii_digit())).then_some((form, body.parse().ok()?, check))
}

fn invalid_text_error(message: String) -> PgError {
    PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
}

impl IntoDatum for Number {
    fn into_datum(self) -> PgResult<Datum> {
        Datum::from_extension_bytes(&self.sort_key().to_be_bytes(), &[])
    }
}

impl FromDatum<'_> for Number {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum.as_extension()?.0.try_into().map(i64::from_be_bytes) {
            Ok(key @ 0..20_000_000_000_000) => {
                Ok(Number { leading_digits: key / 20, is_valid: key % 2 == 0 })
            }
            _ => Err(corrupt_value_error()),
        }
    }
}
