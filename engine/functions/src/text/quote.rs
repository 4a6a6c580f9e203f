//! Quoting identifiers and literals, `concat`, `format` and `parse_ident`.

use crate::args::builtins;
use crate::limits::push_text;
use crate::text::is_c_space;
use crate::text::ops::{char_count, value_text};
use crate::{ArrayValue, CallContext, Datum, Oid, types};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::keywords::needs_quoting;
use std::borrow::Cow;

/// Quotes an identifier if the grammar requires it: if it contains anything but lower-case letters, digits and
/// underscores, or if it is a keyword other than an unreserved one.
pub fn quote_identifier(name: &str) -> Cow<'_, str> {
    let plain_start = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_');
    let plain =
        plain_start && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
    if plain && !needs_quoting(name) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(format!("\"{}\"", name.replace('"', "\"\"")))
}

/// Quotes a string as an SQL literal, with the `E` prefix when it holds backslashes.
pub fn quote_literal(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 3);
    if text.contains('\\') {
        out.push('E');
    }
    out.push('\'');
    let mut copied = 0;
    for at in memchr::memchr2_iter(b'\'', b'\\', text.as_bytes()) {
        // The next piece starts with the same character, which doubles it.
        out.push_str(&text[copied..=at]);
        copied = at;
    }
    out.push_str(&text[copied..]);
    out.push('\'');
    out
}

fn quote_ident(ctx: &CallContext<'_>, name: &str) -> String {
    if ctx.env.settings().quote_all_identifiers {
        return format!("\"{}\"", name.replace('"', "\"\""));
    }
    quote_identifier(name).into_owned()
}

fn quote_literal_text(text: &str) -> String {
    quote_literal(text)
}

fn quote_nullable(text: Option<&str>) -> String {
    text.map_or_else(|| "NULL".to_owned(), quote_literal)
}

/// Returns the arguments from `first` on, or the elements of a VARIADIC array, with their types. Returns `None` for a
/// NULL array.
pub(crate) fn variadic_args(
    ctx: &CallContext<'_>,
    args: &[Datum],
    first: usize,
) -> PgResult<Option<Vec<(Datum, Oid)>>> {
    if !ctx.is_variadic_call {
        let mut values = Vec::with_capacity(args.len());
        for (at, value) in args.iter().enumerate().skip(first) {
            values.push((value.clone(), ctx.arg_type(at)?));
        }
        return Ok(Some(values));
    }
    match args.get(first) {
        Some(Datum::Array(array)) => {
            Ok(Some(array.elems.iter().map(|value| (value.clone(), array.elem_type)).collect()))
        }
        _ => Ok(None),
    }
}

/// Concatenates the non-NULL values with a separator.
fn join_non_null(ctx: &CallContext<'_>, values: &[(Datum, Oid)], separator: &str) -> PgResult<Datum> {
    let mut out = String::with_capacity(64);
    let mut first = true;
    for (value, type_oid) in values.iter().filter(|(value, _)| !value.is_null()) {
        if !first {
            push_text(&mut out, separator)?;
        }
        first = false;
        push_text(&mut out, &value_text(ctx, value, *type_oid)?)?;
    }
    Ok(Datum::text(out))
}

fn concat(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    variadic_args(ctx, args, 0)?.map_or(Ok(Datum::Null), |values| join_non_null(ctx, &values, ""))
}

fn concat_ws(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let separator = match args.first() {
        Some(Datum::Null) | None => return Ok(Datum::Null),
        Some(separator) => separator.as_str()?,
    };
    variadic_args(ctx, args, 1)?.map_or(Ok(Datum::Null), |values| join_non_null(ctx, &values, separator))
}

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// One parsed specifier of a `format()` string, such as `%1$s`.
struct FormatSpecifier {
    /// The one-based position of the argument, if the specifier gives one as `n$`.
    argument_position: Option<i32>,
    align_left: bool,
    width: FieldWidth,
    type_char: char,
}

enum FieldWidth {
    Literal(i32),
    /// The width comes from an argument: the next one for `*`, or the one at position `n` for `*n$`.
    Argument(Option<i32>),
}

/// A parser for the `%` specifiers of a `format()` string.
struct FormatParser<'a> {
    rest: &'a str,
}

impl FormatParser<'_> {
    fn peek(&self) -> PgResult<char> {
        self.rest.chars().next().ok_or_else(|| {
            invalid_parameter_error("unterminated format() type specifier")
                .hint("For a single \"%\" use \"%%\".")
        })
    }

    fn skip_char(&mut self) {
        let len = self.rest.chars().next().map_or(0, char::len_utf8);
        self.rest = &self.rest[len..];
    }

    /// Parses an optional run of digits. Fails if the format string ends after it.
    fn parse_number(&mut self) -> PgResult<Option<i32>> {
        let mut value = None;
        while let Some(digit) = self.peek()?.to_digit(10) {
            let next = value.unwrap_or(0i32).checked_mul(10).and_then(|tens| tens.checked_add(digit as i32));
            value =
                Some(next.ok_or_else(|| {
                    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range")
                })?);
            self.skip_char();
        }
        Ok(value)
    }

    /// Parses the conversion specification after a percent sign.
    fn parse_specifier(&mut self) -> PgResult<FormatSpecifier> {
        let check_position = |number: i32| {
            if number == 0 {
                return Err(invalid_parameter_error(
                    "format specifies argument 0, but arguments are numbered from 1",
                ));
            }
            Ok(number)
        };
        let mut conversion = FormatSpecifier {
            argument_position: None,
            align_left: false,
            width: FieldWidth::Literal(0),
            type_char: ' ',
        };
        if let Some(number) = self.parse_number()? {
            if self.peek()? != '$' {
                // A plain width ends the specification.
                conversion.width = FieldWidth::Literal(number);
                conversion.type_char = self.parse_type_char()?;
                return Ok(conversion);
            }
            conversion.argument_position = Some(check_position(number)?);
            self.skip_char();
        }
        while self.peek()? == '-' {
            conversion.align_left = true;
            self.skip_char();
        }
        if self.peek()? == '*' {
            self.skip_char();
            let position = self.parse_number()?;
            if let Some(number) = position {
                if self.peek()? != '$' {
                    return Err(invalid_parameter_error("width argument position must be ended by \"$\""));
                }
                check_position(number)?;
                self.skip_char();
            }
            conversion.width = FieldWidth::Argument(position);
        } else if let Some(number) = self.parse_number()? {
            conversion.width = FieldWidth::Literal(number);
        }
        conversion.type_char = self.parse_type_char()?;
        Ok(conversion)
    }

    fn parse_type_char(&mut self) -> PgResult<char> {
        let kind = self.peek()?;
        if !matches!(kind, 's' | 'I' | 'L') {
            return Err(invalid_parameter_error(format!("unrecognized format() type specifier \"{kind}\""))
                .hint("For a single \"%\" use \"%%\"."));
        }
        self.skip_char();
        Ok(kind)
    }
}

/// Supplies the arguments of `format()`, in order or by position.
struct FormatArgs {
    values: Vec<(Datum, Oid)>,
    next_index: usize,
}

impl FormatArgs {
    fn take(&mut self, position: Option<i32>) -> PgResult<(Datum, Oid)> {
        if let Some(position) = position {
            self.next_index = position as usize - 1;
        }
        let value = self.values.get(self.next_index).cloned();
        self.next_index += 1;
        value.ok_or_else(|| invalid_parameter_error("too few arguments for format()"))
    }
}

/// `format(text, ...)`.
fn format_text(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let template = match args.first() {
        Some(Datum::Null) | None => return Ok(Datum::Null),
        Some(template) => template.as_str()?,
    };
    let mut arguments =
        FormatArgs { values: variadic_args(ctx, args, 1)?.unwrap_or_default(), next_index: 0 };
    let mut out = String::with_capacity(template.len() + 128);
    let mut parser = FormatParser { rest: template };
    while let Some(at) = parser.rest.find('%') {
        out.push_str(&parser.rest[..at]);
        parser.rest = &parser.rest[at + 1..];
        if parser.peek()? == '%' {
            out.push('%');
            parser.skip_char();
            continue;
        }
        let conversion = parser.parse_specifier()?;
        let width = match conversion.width {
            FieldWidth::Literal(width) => width,
            FieldWidth::Argument(position) => {
                let (value, type_oid) = arguments.take(position)?;
                width_from_argument(ctx, &value, type_oid)?
            }
        };
        let (value, type_oid) = arguments.take(conversion.argument_position)?;
        let text = format_value(ctx, conversion.type_char, &value, type_oid)?;
        append_padded(&mut out, &text, width, conversion.align_left)?;
    }
    out.push_str(parser.rest);
    Ok(Datum::text(out))
}

fn width_from_argument(ctx: &CallContext<'_>, value: &Datum, type_oid: Oid) -> PgResult<i32> {
    match value {
        Datum::Null => Ok(0),
        Datum::Int4(width) => Ok(*width),
        Datum::Int2(width) => Ok(i32::from(*width)),
        other => {
            let text = value_text(ctx, other, type_oid)?;
            crate::io::input(types::INT4, -1, &text, ctx.env)?.as_int4()
        }
    }
}

fn format_value<'a>(
    ctx: &CallContext<'_>,
    kind: char,
    value: &'a Datum,
    type_oid: Oid,
) -> PgResult<Cow<'a, str>> {
    if value.is_null() {
        return match kind {
            's' => Ok(Cow::Borrowed("")),
            'L' => Ok(Cow::Borrowed("NULL")),
            _ => Err(PgError::new(
                code::NULL_VALUE_NOT_ALLOWED,
                "null values cannot be formatted as an SQL identifier",
            )),
        };
    }
    let text = value_text(ctx, value, type_oid)?;
    Ok(match kind {
        'I' => Cow::Owned(quote_ident(ctx, &text)),
        'L' => Cow::Owned(quote_literal(&text)),
        _ => text,
    })
}

fn append_padded(out: &mut String, text: &str, width: i32, align_left: bool) -> PgResult<()> {
    let magnitude = width
        .checked_abs()
        .ok_or_else(|| PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range"))?;
    let missing = (magnitude as usize).saturating_sub(char_count(text));
    crate::text::check_value_size(out.len() + text.len() + missing + 4)?;
    crate::memory::reserve_for_growth(out.as_bytes(), out.capacity(), text.len() + missing)?;
    let blanks = std::iter::repeat_n(' ', missing);
    if align_left || width < 0 {
        out.push_str(text);
        out.extend(blanks);
    } else {
        out.extend(blanks);
        out.push_str(text);
    }
    Ok(())
}

fn invalid_identifier_error(text: &str) -> PgError {
    invalid_parameter_error(format!("string is not a valid identifier: \"{text}\""))
}

/// Splits a qualified name into its identifiers.
fn parse_ident(text: &str, strict: bool) -> PgResult<ArrayValue> {
    let is_start = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
    let is_part = |c: char| is_start(c) || c.is_ascii_digit() || c == '$';
    let mut rest = text.trim_start_matches(is_c_space);
    let mut parts = Vec::new();
    let mut after_dot = false;
    loop {
        if let Some(quoted) = rest.strip_prefix('"') {
            let (name, tail) = parse_quoted_identifier(quoted)
                .ok_or_else(|| invalid_identifier_error(text).detail("String has unclosed double quotes."))?;
            if name.is_empty() {
                return Err(invalid_identifier_error(text).detail("Quoted identifier must not be empty."));
            }
            parts.push(Datum::text(name));
            rest = tail;
        } else if rest.starts_with(is_start) {
            let end = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
            parts.push(Datum::text(rest[..end].to_ascii_lowercase()));
            rest = &rest[end..];
        } else {
            let error = invalid_identifier_error(text);
            return Err(if rest.starts_with('.') {
                error.detail("No valid identifier before \".\".")
            } else if after_dot {
                error.detail("No valid identifier after \".\".")
            } else {
                error
            });
        }
        rest = rest.trim_start_matches(is_c_space);
        match rest.strip_prefix('.') {
            Some(tail) => {
                after_dot = true;
                rest = tail.trim_start_matches(is_c_space);
            }
            None if rest.is_empty() || !strict => return Ok(ArrayValue::from_elems(types::TEXT, parts)),
            None => return Err(invalid_identifier_error(text)),
        }
    }
}

/// Parses a quoted identifier whose opening quote has been consumed. Returns its content and the remaining text.
fn parse_quoted_identifier(text: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    let mut rest = text;
    loop {
        let at = rest.find('"')?;
        name.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        match rest.strip_prefix('"') {
            Some(tail) => {
                name.push('"');
                rest = tail;
            }
            None => return Some((name, rest)),
        }
    }
}

builtins! {
    "quote_ident" = quote_ident: (ctx, 1);
    "quote_literal" = quote_literal_text: 1;
    "quote_nullable" = quote_nullable: 1;
    "text_concat" = concat;
    "text_concat_ws" = concat_ws;
    "text_format" = format_text;
    "text_format_nv" = format_text;
    "parse_ident" = parse_ident: 2;
}
