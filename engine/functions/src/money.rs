//! `money`: a 64-bit count of a currency's smallest unit. `lc_monetary` determines the currency and the format.

use crate::args::{FromDatum, IntoDatum, builtins};
use crate::compare::generic as op;
use crate::float;
use crate::integer::ops::{division_by_zero, out_of_range_error};
use crate::integer::value_out_of_range;
use crate::io::binary::BinaryReader;
use crate::io::{TypeIo, invalid_syntax_error};
use crate::locale::{Locale, MoneyFormat, MoneyLayout};
use crate::numeric::Numeric;
use crate::text::is_c_space;
use crate::{CallContext, Env};
use redoubt_error::PgResult;

/// I/O functions of `money`, whose values are stored as `int8`.
pub(crate) static MONEY_IO: TypeIo = TypeIo {
    input: |text, _, env| parse(text, monetary_locale(env))?.into_datum(),
    output: |datum, env, out| {
        out.extend_from_slice(format_amount(i64::from_datum(datum)?, monetary_locale(env)).as_bytes());
        Ok(())
    },
    recv: |bytes, _, _| {
        let mut reader = BinaryReader::new(bytes);
        let value = reader.i64()?;
        reader.finish()?;
        value.into_datum()
    },
    send: |datum, _, out| {
        out.extend_from_slice(&i64::from_datum(datum)?.to_be_bytes());
        Ok(())
    },
};

fn monetary_locale(env: &dyn Env) -> Locale {
    env.settings().locales.monetary
}

fn format_amount(value: i64, locale: Locale) -> String {
    let (format, scale) = (locale.money_format(), locale.money_scale() as usize);
    let digits = format!("{:0width$}", value.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let mut amount = String::new();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(format.digits_per_group) {
            amount.push_str(format.group_separator);
        }
        amount.push(digit);
    }
    if scale > 0 {
        amount.push(format.decimal_point);
        amount.push_str(fraction);
    }
    let MoneyLayout { symbol_precedes, sep_by_space, sign_position } = locale.money_layout(value < 0);
    let (amount, symbol, sign) = (amount.as_str(), format.currency_symbol, if value < 0 { "-" } else { "" });
    let [amount_gap, sign_gap] = [1, 2].map(|kind| if sep_by_space == kind { " " } else { "" });
    match (sign_position, symbol_precedes) {
        (0, true) => ["(", symbol, amount_gap, amount, ")"],
        (0, false) => ["(", amount, amount_gap, symbol, ")"],
        (2, true) => [symbol, amount_gap, amount, sign_gap, sign],
        (2 | 4, false) => [amount, amount_gap, symbol, sign_gap, sign],
        (3, false) => [amount, amount_gap, sign, sign_gap, symbol],
        (4, true) => [symbol, sign_gap, sign, amount_gap, amount],
        (_, true) => [sign, sign_gap, symbol, amount_gap, amount],
        (_, false) => [sign, sign_gap, amount, amount_gap, symbol],
    }
    .concat()
}

fn strip_currency_symbol<'t>(text: &'t str, symbol: &str) -> &'t str {
    let rest = text.trim_start_matches(is_c_space);
    rest.strip_prefix(symbol).unwrap_or(rest).trim_start_matches(is_c_space)
}

/// Parses `[$][-]###[,]###[.##]`. Parentheses or a minus sign after the digits also mean a negative amount.
fn parse(text: &str, locale: Locale) -> PgResult<i64> {
    let (MoneyFormat { decimal_point, group_separator, currency_symbol, .. }, scale) =
        (locale.money_format(), locale.money_scale());
    let overflow = || value_out_of_range(text, "money");
    let mut rest = strip_currency_symbol(text, currency_symbol);
    let mut negative = rest.starts_with(['-', '(']);
    rest = strip_currency_symbol(rest.strip_prefix(['-', '(', '+']).unwrap_or(rest), currency_symbol);
    // Accumulate as a negative number, because the negative range is larger by one.
    let mut value = 0_i64;
    let mut decimals: Option<u32> = None;
    while let Some(next) = rest.chars().next() {
        let bytes = match next.to_digit(10) {
            Some(digit) if decimals.is_none_or(|count| count < scale) => {
                let longer = value.checked_mul(10).and_then(|value| value.checked_sub(digit.into()));
                value = longer.ok_or_else(overflow)?;
                decimals = decimals.map(|count| count + 1);
                1
            }
            None if next == decimal_point && decimals.is_none() => {
                decimals = Some(0);
                1
            }
            None if rest.starts_with(group_separator) => group_separator.len(),
            _ => break,
        };
        rest = &rest[bytes..];
    }
    if rest.starts_with(['5', '6', '7', '8', '9']) {
        value = value.checked_sub(1).ok_or_else(overflow)?;
    }
    value = value.checked_mul(10_i64.pow(scale - decimals.unwrap_or(0))).ok_or_else(overflow)?;
    rest = rest.trim_start_matches(|next: char| next.is_ascii_digit());
    while !rest.is_empty() {
        negative |= rest.starts_with('-');
        let after_sign = rest.strip_prefix(|next: char| is_c_space(next) || matches!(next, '-' | '+' | ')'));
        rest = after_sign
            .or_else(|| rest.strip_prefix(currency_symbol))
            .ok_or_else(|| invalid_syntax_error("money", text))?;
    }
    if negative { Ok(value) } else { value.checked_neg().ok_or_else(overflow) }
}

fn add(a: i64, b: i64) -> PgResult<i64> {
    a.checked_add(b).ok_or_else(|| out_of_range_error("money"))
}

fn subtract(a: i64, b: i64) -> PgResult<i64> {
    a.checked_sub(b).ok_or_else(|| out_of_range_error("money"))
}

/// Rounds a floating-point product or quotient to an amount, with ties to even.
fn round_to_amount(value: f64) -> PgResult<i64> {
    let value = value.round_ties_even();
    // The upper bound is the power of two just beyond the greatest integer.
    if value >= i64::MIN as f64 && value < -(i64::MIN as f64) {
        return Ok(value as i64);
    }
    Err(out_of_range_error("money"))
}

fn times_float(a: i64, b: f64) -> PgResult<i64> {
    round_to_amount(float::ops::mul(a as f64, b)?)
}

fn float_times(a: f64, b: i64) -> PgResult<i64> {
    times_float(b, a)
}

fn divided_by_float(a: i64, b: f64) -> PgResult<i64> {
    round_to_amount(float::ops::div(a as f64, b)?)
}

fn times_float4(a: i64, b: f32) -> PgResult<i64> {
    times_float(a, b.into())
}

fn float4_times(a: f32, b: i64) -> PgResult<i64> {
    times_float(b, a.into())
}

fn divided_by_float4(a: i64, b: f32) -> PgResult<i64> {
    divided_by_float(a, b.into())
}

fn money_times_integer<T: Into<i64>>(a: i64, b: T) -> PgResult<i64> {
    a.checked_mul(b.into()).ok_or_else(|| out_of_range_error("money"))
}

fn integer_times_money<T: Into<i64>>(a: T, b: i64) -> PgResult<i64> {
    money_times_integer(b, a)
}

/// Divides an amount by an integer, dropping any fraction of a cent.
fn divide_by_integer<T: Into<i64>>(a: i64, b: T) -> PgResult<i64> {
    match b.into() {
        0 => Err(division_by_zero()),
        b => a.checked_div(b).ok_or_else(|| out_of_range_error("money")),
    }
}

fn divide_money_by_money(a: i64, b: i64) -> PgResult<f64> {
    if b == 0 { Err(division_by_zero()) } else { Ok(a as f64 / b as f64) }
}

/// Returns the number of smallest units in one whole currency unit, such as 100 cents.
fn subunits_per_unit(ctx: &CallContext<'_>) -> i64 {
    10_i64.pow(monetary_locale(ctx.env).money_scale())
}

fn from_integer<T: Into<i64>>(ctx: &CallContext<'_>, value: T) -> PgResult<i64> {
    value.into().checked_mul(subunits_per_unit(ctx)).ok_or_else(|| out_of_range_error("bigint"))
}

fn to_numeric(ctx: &CallContext<'_>, value: i64) -> Numeric {
    Numeric::from_scaled_integer(value.into(), monetary_locale(ctx.env).money_scale() as i32)
}

fn from_numeric(ctx: &CallContext<'_>, value: &Numeric) -> PgResult<i64> {
    let product = value.multiply(&Numeric::from(subunits_per_unit(ctx)))?;
    let cast = crate::find_builtin_by_prosrc("numeric_int8").ok_or_else(|| out_of_range_error("bigint"))?;
    i64::from_datum(&cast(&CallContext::new(ctx.env), &[product.into_datum()?])?)
}

const WORDS_BELOW_20: [&str; 20] = [
    "zero",
    "one",
    "two",
    "three",
    "four",
    "five",
    "six",
    "seven",
    "eight",
    "nine",
    "ten",
    "eleven",
    "twelve",
    "thirteen",
    "fourteen",
    "fifteen",
    "sixteen",
    "seventeen",
    "eighteen",
    "nineteen",
];
const WORDS_FOR_TENS: [&str; 10] =
    ["", "", "twenty", "thirty", "forty", "fifty", "sixty", "seventy", "eighty", "ninety"];

/// A number below 1000 in words.
fn words_below_1000(value: u64) -> String {
    let (hundreds, rest) = ((value / 100) as usize, (value % 100) as usize);
    let tail = match rest {
        0..20 => WORDS_BELOW_20[rest].to_owned(),
        _ if rest % 10 == 0 => WORDS_FOR_TENS[rest / 10].to_owned(),
        _ => format!("{} {}", WORDS_FOR_TENS[rest / 10], WORDS_BELOW_20[rest % 10]),
    };
    match (hundreds, rest) {
        (0, _) => tail,
        (_, 0) => format!("{} hundred", WORDS_BELOW_20[hundreds]),
        (_, 1..20) => format!("{} hundred and {tail}", WORDS_BELOW_20[hundreds]),
        _ => format!("{} hundred {tail}", WORDS_BELOW_20[hundreds]),
    }
}

fn amount_in_words(value: i64) -> String {
    const MAGNITUDE_WORDS: [(u64, &str); 6] = [
        (100_000_000_000_000_000, " quadrillion "),
        (100_000_000_000_000, " trillion "),
        (100_000_000_000, " billion "),
        (100_000_000, " million "),
        (100_000, " thousand "),
        (100, ""),
    ];
    let cents = value.unsigned_abs();
    let mut amount = String::new();
    for (unit, name) in MAGNITUDE_WORDS {
        let group = cents / unit % 1000;
        if group != 0 {
            amount.push_str(&words_below_1000(group));
            amount.push_str(name);
        }
    }
    if amount.is_empty() {
        amount.push_str("zero");
    }
    let dollars = if cents / 100 == 1 { "dollar" } else { "dollars" };
    let rest = cents % 100;
    let unit = if rest == 1 { "cent" } else { "cents" };
    let sign = if value < 0 { "minus " } else { "" };
    let mut all = format!("{sign}{amount} {dollars} and {} {unit}", words_below_1000(rest));
    all[..1].make_ascii_uppercase();
    all
}

builtins! {
    "cash_cmp" = op::cmp::<i64>: 2;
    "cash_eq" = op::eq::<i64>: 2;
    "cash_ne" = op::ne::<i64>: 2;
    "cash_lt" = op::lt::<i64>: 2;
    "cash_le" = op::le::<i64>: 2;
    "cash_gt" = op::gt::<i64>: 2;
    "cash_ge" = op::ge::<i64>: 2;
    "cashlarger" = op::larger::<i64>: 2;
    "cashsmaller" = op::smaller::<i64>: 2;
    "cash_pl" = add: 2;
    "cash_mi" = subtract: 2;
    "cash_mul_flt8" = times_float: 2;
    "flt8_mul_cash" = float_times: 2;
    "cash_div_flt8" = divided_by_float: 2;
    "cash_mul_flt4" = times_float4: 2;
    "flt4_mul_cash" = float4_times: 2;
    "cash_div_flt4" = divided_by_float4: 2;
    "cash_mul_int8" = money_times_integer::<i64>: 2;
    "int8_mul_cash" = integer_times_money::<i64>: 2;
    "cash_div_int8" = divide_by_integer::<i64>: 2;
    "cash_mul_int4" = money_times_integer::<i32>: 2;
    "int4_mul_cash" = integer_times_money::<i32>: 2;
    "cash_div_int4" = divide_by_integer::<i32>: 2;
    "cash_mul_int2" = money_times_integer::<i16>: 2;
    "int2_mul_cash" = integer_times_money::<i16>: 2;
    "cash_div_int2" = divide_by_integer::<i16>: 2;
    "cash_div_cash" = divide_money_by_money: 2;
    "cash_words" = amount_in_words: 1;
    "cash_numeric" = to_numeric: (ctx, 1);
    "numeric_cash" = from_numeric: (ctx, 1);
    "int4_cash" = from_integer::<i32>: (ctx, 1);
    "int8_cash" = from_integer::<i64>: (ctx, 1);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_forms() {
        for (text, expected) in [
            ("1234567890", "$1,234,567,890.00"),
            ("$123.451", "$123.45"),
            ("$123.455", "$123.46"),
            ("-12,345.6", "-$12,345.60"),
            ("(1)", "-$1.00"),
            ("$ 3-", "-$3.00"),
            (".5", "$0.50"),
            ("92233720368547758.07", "$92,233,720,368,547,758.07"),
            ("-92233720368547758.08", "-$92,233,720,368,547,758.08"),
        ] {
            assert_eq!(
                format_amount(parse(text, Locale::default()).unwrap(), Locale::default()),
                expected,
                "{text}"
            );
        }
        for text in ["92233720368547758.08", "\\x0001", "1 2x"] {
            assert!(parse(text, Locale::default()).is_err(), "{text}");
        }
    }

    #[test]
    fn amounts_are_spelled_out() {
        for (cents, expected) in [
            (0, "Zero dollars and zero cents"),
            (123, "One dollar and twenty three cents"),
            (10_000, "One hundred dollars and zero cents"),
            (-11_001, "Minus one hundred and ten dollars and one cent"),
            (12_000, "One hundred twenty dollars and zero cents"),
        ] {
            assert_eq!(amount_in_words(cents), expected);
        }
    }
}
