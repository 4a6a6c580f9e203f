//! Lists of `name = value` options, as passed to `ts_headline` and stored in `pg_ts_dict.dictinitoption`.

use crate::text::is_c_space;
use redoubt_error::{PgError, PgResult, code};

/// One `name = value` option.
pub struct TsOption {
    /// The option's name, with its original case.
    pub name: String,
    /// The option's value, without quotes.
    pub value: String,
    /// Whether the value is written in quotes.
    pub quoted: bool,
}

impl TsOption {
    /// Parses a list of options separated by commas or whitespace.
    ///
    /// # Errors
    /// `42601` for a malformed list.
    pub fn parse_list(text: &str) -> PgResult<Vec<TsOption>> {
        let (mut rest, mut options) = (text.trim_start_matches(is_separator), Vec::new());
        while !rest.is_empty() {
            let (option, behind) = parse_option(rest).ok_or_else(|| {
                PgError::new(code::SYNTAX_ERROR, format!("invalid parameter list format: \"{text}\""))
            })?;
            options.push(option);
            rest = behind.trim_start_matches(is_separator);
        }
        Ok(options)
    }
}

fn is_separator(c: char) -> bool {
    c == ',' || is_c_space(c)
}

fn parse_option(text: &str) -> Option<(TsOption, &str)> {
    let (name, rest) = if text.starts_with('"') {
        unquote(text)
    } else {
        parse_unquoted_word(text, |c| c == '=' || is_c_space(c))
    }?;
    let rest = rest.trim_start_matches(is_c_space).strip_prefix('=')?.trim_start_matches(is_c_space);
    let rest = if rest.starts_with("E'") { &rest[1..] } else { rest };
    let quoted = rest.starts_with(['"', '\'']);
    let (value, rest) = if quoted { unquote(rest) } else { parse_unquoted_word(rest, is_separator) }?;
    Some((TsOption { name, value, quoted }, rest))
}

/// Parses an unquoted word up to a character for which `ends` is true. The first character is always part of the word.
fn parse_unquoted_word(text: &str, ends: impl Fn(char) -> bool) -> Option<(String, &str)> {
    let first = text.chars().next()?.len_utf8();
    let (word, rest) = text.split_at(text[first..].find(ends).map_or(text.len(), |at| first + at));
    Some((word.into(), rest))
}

fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut chars, mut value) = (text.chars(), String::new());
    let quote = chars.next()?;
    loop {
        let c = chars.next()?;
        if (c == quote || c == '\\' && quote == '\'') && chars.as_str().starts_with(c) {
            chars.next();
        } else if c == quote {
            return Some((value, chars.as_str()));
        }
        value.push(c);
    }
}
