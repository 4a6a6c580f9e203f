//! The text format of `cube`: `1, 2`, `(1, 2)`, `(1, 2),(3, 4)` or `[(1, 2),(3, 4)]`.

use super::value::{Cube, MAX_DIMENSIONS, with_dimension_limit_detail};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{Datum, Env, io, types};

pub(super) fn input(text: &str, _: i32, env: &dyn Env) -> PgResult<Datum> {
    let mut parser = Parser(text.trim_ascii_start());
    let is_bracketed = parser.accept('[');
    let is_bare = !is_bracketed && !parser.0.starts_with('(');
    let first = if is_bare { parser.parse_numbers()? } else { parser.parse_corner()? };
    let second = if parser.accept(',') { Some(parser.parse_corner()?) } else { None };
    if is_bracketed && !(second.is_some() && parser.accept(']')) {
        return Err(parser.unexpected_token_error());
    }
    let second = second.as_ref().unwrap_or(&first);
    if first.len() != second.len() {
        let (first, second) = (first.join(","), second.join(","));
        return Err(
            invalid_syntax_error().detail(format!("Different point dimensions in ({first}) and ({second})."))
        );
    }
    let numbers = |words: &[&str]| -> PgResult<Vec<f64>> {
        words.iter().map(|word| io::input(types::FLOAT8, -1, word, env)?.as_float8()).collect()
    };
    let cube = Cube::from_corners(&numbers(&first)?, &numbers(second)?);
    if parser.0.is_empty() { cube.into_datum() } else { Err(parser.unexpected_token_error()) }
}

pub(super) fn output(value: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let cube = Cube::from_datum(value)?;
    let openings: &[&str] = if cube.is_point() { &["("] } else { &["(", ",("] };
    for (opening, corner) in openings.iter().zip(cube.corners()) {
        out.extend(opening.bytes());
        for (at, number) in corner.into_iter().enumerate() {
            if at > 0 {
                out.extend(b", ");
            }
            io::output(&Datum::Float8(number), types::FLOAT8, env, out)?;
        }
        out.push(b')');
    }
    Ok(())
}

fn invalid_syntax_error() -> PgError {
    PgError::new(code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for cube")
}

/// A parser that holds the remaining input, starting at the next token.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn accept(&mut self, token: char) -> bool {
        let Some(rest) = self.0.strip_prefix(token) else { return false };
        self.0 = rest.trim_ascii_start();
        true
    }

    fn parse_corner(&mut self) -> PgResult<Vec<&'a str>> {
        if !self.accept('(') {
            return Err(self.unexpected_token_error());
        }
        let numbers = if self.0.starts_with(')') { Vec::new() } else { self.parse_numbers()? };
        if self.accept(')') { Ok(numbers) } else { Err(self.unexpected_token_error()) }
    }

    fn parse_numbers(&mut self) -> PgResult<Vec<&'a str>> {
        let mut numbers = Vec::new();
        while numbers.is_empty() || self.accept(',') {
            if numbers.len() == MAX_DIMENSIONS {
                return Err(with_dimension_limit_detail(invalid_syntax_error()));
            }
            let (number, rest) = self
                .0
                .split_at(number_length(self.0.as_bytes()).ok_or_else(|| self.unexpected_token_error())?);
            numbers.push(number);
            self.0 = rest.trim_ascii_start();
        }
        Ok(numbers)
    }

    fn unexpected_token_error(&self) -> PgError {
        invalid_syntax_error().detail(
            match number_length(self.0.as_bytes()).or(self.0.chars().next().map(char::len_utf8)) {
                Some(length) => format!("syntax error at or near \"{}\"", &self.0[..length]),
                None => "syntax error at end of input".into(),
            },
        )
    }
}

/// Returns the length of the longest number at the start of `text`.
fn number_length(text: &[u8]) -> Option<usize> {
    let past_one =
        |at: usize, of: &[u8]| at + usize::from(text.get(at).is_some_and(|byte| of.contains(byte)));
    let past_digits = |at: usize| at + text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let start = past_one(0, b"+-");
    for (at, word) in [(start, "infinity"), (start, "inf"), (0, "nan")] {
        if text.get(at..at + word.len()).is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes())) {
            return Some(at + word.len());
        }
    }
    let end = past_digits(past_one(past_digits(start), b"."));
    let exponent = past_one(past_one(end, b"eE"), b"+-");
    let has_exponent = past_one(end, b"eE") > end && past_digits(exponent) > exponent;
    text[..end].iter().any(u8::is_ascii_digit).then(|| if has_exponent { past_digits(exponent) } else { end })
}
