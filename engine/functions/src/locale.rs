//! Locale data for `lc_time`, `lc_numeric` and `lc_monetary`. The data is compiled in, so all instances in a cluster
//! format values identically.

use pure_rust_locales::locale_match;
use redoubt_error::{PgError, PgResult};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The locales of a session.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Locales {
    /// The locale for month and day names (`lc_time`).
    pub time: Locale,
    /// The locale for formatting numbers (`lc_numeric`).
    pub numeric: Locale,
    /// The locale for formatting amounts of money (`lc_monetary`).
    pub monetary: Locale,
}

/// A language and a territory. The default is C.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Locale(pure_rust_locales::Locale);

/// Selects a list of localized month or day names.
#[derive(Clone, Copy)]
pub(crate) enum DateNameKind {
    Months,
    ShortMonths,
    /// Day names, starting with Sunday.
    Days,
    ShortDays,
}

/// How amounts of money are written.
pub(crate) struct MoneyFormat {
    pub decimal_point: char,
    pub group_separator: &'static str,
    pub digits_per_group: usize,
    pub currency_symbol: &'static str,
}

/// The positions of the sign and the currency symbol in an amount. The values are those of C's `localeconv`.
pub(crate) struct MoneyLayout {
    pub symbol_precedes: bool,
    pub sep_by_space: i64,
    pub sign_position: i64,
}

impl Locale {
    /// The locale of a name such as `de_DE.UTF-8` or `sr_RS.utf8@latin`, if there is one. An empty name means C.
    ///
    /// # Errors
    /// `0A000` for a character set other than UTF-8.
    pub fn from_name(name: &str) -> PgResult<Option<Locale>> {
        let lower = name.trim().to_ascii_lowercase();
        let (rest, modifier) = lower.split_at(lower.find('@').unwrap_or(lower.len()));
        let (place, charset) = rest.split_once('.').unwrap_or((rest, "utf8"));
        let found = match place.split_once(['_', '-']) {
            Some((language, territory)) => {
                format!("{language}_{}{modifier}", territory.to_ascii_uppercase()).parse().ok().map(Locale)
            }
            None if matches!(place, "c" | "posix") || lower.is_empty() => Some(Locale::default()),
            None => place.parse().ok().map(Locale),
        };
        if found.is_some() && charset.replace(['-', '_'], "") != "utf8" {
            return Err(PgError::unsupported(format!("the character set of locale \"{name}\"")));
        }
        Ok(found)
    }

    pub(crate) fn is_c(self) -> bool {
        self == Locale::default()
    }

    pub(crate) fn date_names(self, names: DateNameKind) -> &'static [&'static str] {
        match names {
            DateNameKind::Months => locale_match!(self.0 => LC_TIME::MON),
            DateNameKind::ShortMonths => locale_match!(self.0 => LC_TIME::ABMON),
            DateNameKind::Days => locale_match!(self.0 => LC_TIME::DAY),
            DateNameKind::ShortDays => locale_match!(self.0 => LC_TIME::ABDAY),
        }
    }

    pub(crate) fn decimal_point(self) -> &'static str {
        non_empty_or(locale_match!(self.0 => LC_NUMERIC::DECIMAL_POINT), ".")
    }

    /// Returns the thousands separator for a number that is written with this decimal point.
    pub(crate) fn group_separator(self, point: &str) -> &'static str {
        non_empty_or(locale_match!(self.0 => LC_NUMERIC::THOUSANDS_SEP), if point == "," { "." } else { "," })
    }

    /// The currency symbol, or `otherwise` if there is none.
    pub(crate) fn currency_symbol(self, otherwise: &'static str) -> &'static str {
        non_empty_or(locale_match!(self.0 => LC_MONETARY::CURRENCY_SYMBOL), otherwise)
    }

    /// Returns the number of digits after the decimal point in an amount of money.
    pub(crate) fn money_scale(self) -> u32 {
        let digits: i64 = locale_match!(self.0 => LC_MONETARY::FRAC_DIGITS);
        if (0..=10).contains(&digits) { digits as u32 } else { 2 }
    }

    /// Returns the format of amounts of money. As in PostgreSQL, all groups of digits are as long as the locale's first
    /// group, and the decimal point must be a single byte.
    pub(crate) fn money_format(self) -> MoneyFormat {
        let point: &str = locale_match!(self.0 => LC_MONETARY::MON_DECIMAL_POINT);
        let decimal_point = if let [byte] = point.as_bytes() { char::from(*byte) } else { '.' };
        let separator: &'static str = locale_match!(self.0 => LC_MONETARY::MON_THOUSANDS_SEP);
        let groups: &[i64] = locale_match!(self.0 => LC_MONETARY::MON_GROUPING);
        MoneyFormat {
            decimal_point,
            group_separator: non_empty_or(separator, if decimal_point == ',' { "." } else { "," }),
            digits_per_group: groups
                .first()
                .filter(|size| (1..=6).contains(*size))
                .map_or(3, |size| *size as usize),
            currency_symbol: self.currency_symbol("$"),
        }
    }

    pub(crate) fn money_layout(self, is_negative: bool) -> MoneyLayout {
        if is_negative {
            MoneyLayout {
                symbol_precedes: locale_match!(self.0 => LC_MONETARY::N_CS_PRECEDES) != 0,
                sep_by_space: locale_match!(self.0 => LC_MONETARY::N_SEP_BY_SPACE),
                sign_position: locale_match!(self.0 => LC_MONETARY::N_SIGN_POSN),
            }
        } else {
            MoneyLayout {
                symbol_precedes: locale_match!(self.0 => LC_MONETARY::P_CS_PRECEDES) != 0,
                sep_by_space: locale_match!(self.0 => LC_MONETARY::P_SEP_BY_SPACE),
                sign_position: locale_match!(self.0 => LC_MONETARY::P_SIGN_POSN),
            }
        }
    }
}

fn non_empty_or(text: &'static str, otherwise: &'static str) -> &'static str {
    if text.is_empty() { otherwise } else { text }
}

impl Serialize for Locale {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Locale {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let name = String::deserialize(input)?;
        name.parse().map(Locale).map_err(|_| de::Error::custom(format!("locale \"{name}\" is not known")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locale_names_are_parsed() {
        let found = |name| Locale::from_name(name).unwrap().map(|locale| locale.0.to_string());
        for name in ["", "C", "posix", "C.UTF-8", "C.utf8"] {
            assert_eq!(found(name).as_deref(), Some("POSIX"), "{name}");
        }
        for name in ["de_DE", "de_DE.UTF-8", "de_de.utf8"] {
            assert_eq!(found(name).as_deref(), Some("de_DE"), "{name}");
        }
        assert_eq!(found("sr_RS.UTF-8@latin").as_deref(), Some("sr_RS@latin"));
        for name in ["de", "xx_XX.UTF-8", ".UTF-8", "@", "English_United States.1252"] {
            assert_eq!(found(name), None, "{name}");
        }
        assert!(Locale::from_name("de_DE.ISO-8859-1").is_err());
    }
}
