//! Quoting identifiers and literals, `concat`, `format` and `parse_ident`.

use crate::args::builtins;
use crate::integer::digits::write_int;
use crate::io::into_string;
use crate::limits::push_bytes;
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
    quote_ident_for_session(ctx, name).into_owned()
}

fn quote_ident_for_session<'a>(ctx: &CallContext<'_>, name: &'a str) -> Cow<'a, str> {
    if ctx.env.settings().quote_all_identifiers {
        return format!("\"{}\"", name.replace('"', "\"\"")).into();
    }
    quote_identifier(name)
}

fn quote_literal_text(text: &str) -> String {
    quote_literal(text)
}

fn quote_nullable(text: Option<&str>) -> String {
    text.map_or_else(|| "NULL".to_owned(), quote_literal)
}

/// The values that a variadic parameter stands for.
#[derive(Clone, Copy, Default)]
struct VariadicValues<'a> {
    values: &'a [Datum],
    /// The type of each value, unless they are the elements of a VARIADIC array.
    types: &'a [Oid],
    element_type: Oid,
}

impl<'a> VariadicValues<'a> {
    /// Takes the arguments from `first` on, or the elements of a VARIADIC array. Returns `None` for a NULL array.
    fn new(ctx: &CallContext<'a>, args: &'a [Datum], first: usize) -> PgResult<Option<Self>> {
        Ok(match args.get(first) {
            Some(_) if !ctx.is_variadic_call => {
                // This fails unless the caller has supplied all types.
                ctx.arg_type(args.len() - 1)?;
                Some(VariadicValues {
                    values: &args[first..],
                    types: &ctx.arg_types[first..],
                    element_type: 0,
                })
            }
            None if !ctx.is_variadic_call => Some(VariadicValues::default()),
            Some(Datum::Array(array)) => {
                Some(VariadicValues { values: &array.elems, types: &[], element_type: array.elem_type })
            }
            _ => None,
        })
    }

    fn get(self, at: usize) -> Option<(&'a Datum, Oid)> {
        Some((self.values.get(at)?, self.types.get(at).copied().unwrap_or(self.element_type)))
    }

    fn iter(self) -> impl Iterator<Item = (&'a Datum, Oid)> {
        (0..self.values.len()).filter_map(move |at| self.get(at))
    }
}

/// Returns the arguments from `first` on, or the elements of a VARIADIC array, with their types. Returns `None` for a
/// NULL array.
pub(crate) fn variadic_args(
    ctx: &CallContext<'_>,
    args: &[Datum],
    first: usize,
) -> PgResult<Option<Vec<(Datum, Oid)>>> {
    Ok(VariadicValues::new(ctx, args, first)?.map(|all| {
        let mut values = Vec::with_capacity(all.values.len());
        values.extend(all.iter().map(|(value, type_oid)| (value.clone(), type_oid)));
        values
    }))
}

/// Appends the text form of a non-NULL value.
fn push_value(ctx: &CallContext<'_>, value: &Datum, type_oid: Oid, out: &mut Vec<u8>) -> PgResult<()> {
    match (value, type_oid) {
        (Datum::Int4(number), types::INT4) => write_int((*number).into(), out),
        (Datum::Int8(number), types::INT8) => write_int(*number, out),
        _ => return push_bytes(out, value_text(ctx, value, type_oid)?.as_bytes()),
    }
    // This checks the limits.
    push_bytes(out, &[])
}

/// Concatenates the non-NULL values with a separator.
fn join_non_null(ctx: &CallContext<'_>, values: VariadicValues<'_>, separator: &str) -> PgResult<Datum> {
    let mut out = Vec::with_capacity(128);
    for (at, (value, type_oid)) in values.iter().filter(|(value, _)| !value.is_null()).enumerate() {
        if at > 0 && !separator.is_empty() {
            push_bytes(&mut out, separator.as_bytes())?;
        }
        push_value(ctx, value, type_oid, &mut out)?;
    }
    into_string(out).map(Datum::text)
}

fn concat(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    VariadicValues::new(ctx, args, 0)?.map_or(Ok(Datum::Null), |values| join_non_null(ctx, values, ""))
}

fn concat_ws(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let separator = match args.first() {
        Some(Datum::Null) | None => return Ok(Datum::Null),
        Some(separator) => separator.as_str()?,
    };
    VariadicValues::new(ctx, args, 1)?.map_or(Ok(Datum::Null), |values| join_non_null(ctx, values, separator))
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
struct FormatArgs<'a> {
    values: VariadicValues<'a>,
    next_index: usize,
}

impl<'a> FormatArgs<'a> {
    fn take(&mut self, position: Option<i32>) -> PgResult<(&'a Datum, Oid)> {
        if let Some(position) = position {
            self.next_index = position as usize - 1;
        }
        let value = self.values.get(self.next_index);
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
        FormatArgs { values: VariadicValues::new(ctx, args, 1)?.unwrap_or_default(), next_index: 0 };
    let mut out = Vec::with_capacity(template.len() + 128);
    let mut parser = FormatParser { rest: template };
    while let Some(at) = parser.rest.bytes().position(|byte| byte == b'%') {
        out.extend_from_slice(&parser.rest.as_bytes()[..at]);
        parser.rest = &parser.rest[at + 1..];
        if parser.peek()? == '%' {
            out.push(b'%');
            parser.skip_char();
            continue;
        }
        let conversion = parser.parse_specifier()?;
        let width = match conversion.width {
            FieldWidth::Literal(width) => width,
            FieldWidth::Argument(position) => {
                let (value, type_oid) = arguments.take(position)?;
                width_from_argument(ctx, value, type_oid)?
            }
        };
        let (value, type_oid) = arguments.take(conversion.argument_position)?;
        let start = out.len();
        push_formatted(ctx, conversion.type_char, value, type_oid, &mut out)?;
        if width != 0 {
            pad(&mut out, start, width, conversion.align_left)?;
        }
    }
    out.extend_from_slice(parser.rest.as_bytes());
    into_string(out).map(Datum::text)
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

fn push_formatted(
    ctx: &CallContext<'_>,
    kind: char,
    value: &Datum,
    type_oid: Oid,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    match (kind, value) {
        ('s', Datum::Null) => Ok(()),
        ('L', Datum::Null) => push_bytes(out, b"NULL"),
        (_, Datum::Null) => Err(PgError::new(
            code::NULL_VALUE_NOT_ALLOWED,
            "null values cannot be formatted as an SQL identifier",
        )),
        ('I', _) => {
            push_bytes(out, quote_ident_for_session(ctx, &value_text(ctx, value, type_oid)?).as_bytes())
        }
        ('L', _) => push_bytes(out, quote_literal(&value_text(ctx, value, type_oid)?).as_bytes()),
        _ => push_value(ctx, value, type_oid, out),
    }
}

/// Pads the text from `start` on with blanks.
fn pad(out: &mut Vec<u8>, start: usize, width: i32, align_left: bool) -> PgResult<()> {
    let magnitude = width
        .checked_abs()
        .ok_or_else(|| PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range"))?;
    let missing = (magnitude as usize).saturating_sub(str::from_utf8(&out[start..]).map_or(0, char_count));
    crate::text::check_value_size(out.len() + missing + 4)?;
    crate::memory::reserve_for_growth(out, out.capacity(), missing)?;
    out.resize(out.len() + missing, b' ');
    if !align_left && width > 0 {
        out[start..].rotate_right(missing);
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
