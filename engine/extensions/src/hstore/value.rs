//! `hstore` values and their formats.
//!
//! The stored form is the alternating keys and values, a zero byte, the number of pairs, and then for each string its
//! end offset times two, plus one if it is NULL. The numbers are 32-bit big-endian, so the bytes sort in the same order
//! as PostgreSQL sorts the values.

use crate::calls::{corrupt_value_error, decode_stored_text, syntax_error};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{Datum, Env, io, types};

pub(super) const IO_FUNCTIONS: TypeIo = TypeIo { input, output, recv, send };

pub(super) type Pair<'a> = (&'a str, Option<&'a str>);

/// The pairs of an `hstore`, sorted by key length and then by key.
#[derive(Default)]
pub(super) struct Hstore<'a>(Vec<Pair<'a>>);

impl<'a> Hstore<'a> {
    /// Sorts the pairs into an `hstore`. If a key occurs more than once, its first pair is kept.
    pub(super) fn new(pairs: impl IntoIterator<Item = Pair<'a>>) -> Self {
        let mut pairs = Vec::from_iter(pairs);
        pairs.sort_by_key(|(key, _)| (key.len(), *key));
        pairs.dedup_by_key(|pair| pair.0);
        Hstore(pairs)
    }

    pub(super) fn from_datum_pairs(
        pairs: impl IntoIterator<Item = (&'a Datum, &'a Datum)>,
    ) -> PgResult<Self> {
        let pair = |(key, value): (&'a Datum, &'a Datum)| match key {
            Datum::Null => {
                Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key"))
            }
            key => Ok((key.as_str()?, FromDatum::from_datum(value)?)),
        };
        pairs.into_iter().map(pair).collect::<PgResult<Vec<_>>>().map(Hstore::new)
    }

    pub(super) fn pairs(&self) -> impl ExactSizeIterator<Item = Pair<'a>> {
        self.0.iter().copied()
    }

    /// Returns the keys and values, alternating.
    pub(super) fn keys_and_values(&self) -> impl Iterator<Item = Option<&'a str>> {
        self.pairs().flat_map(|(key, value)| [Some(key), value])
    }

    pub(super) fn get(&self, key: &str) -> Option<Option<&'a str>> {
        let at = self.0.binary_search_by_key(&(key.len(), key), |(key, _)| (key.len(), *key)).ok()?;
        Some(self.0[at].1)
    }

    pub(super) fn contains_pair(&self, (key, value): Pair<'_>) -> bool {
        self.get(key) == Some(value)
    }
}

impl<'a> FromDatum<'a> for Hstore<'a> {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        let bytes = datum.as_extension()?.0;
        let text_bytes = bytes.iter().position(|byte| *byte == 0).ok_or_else(corrupt_value_error)?;
        let (text, ends) = (
            decode_stored_text(&bytes[..text_bytes])?,
            bytes.get(text_bytes + 5..).ok_or_else(corrupt_value_error)?,
        );
        let mut start = 0;
        let pair = |ends: &[[u8; 4]; 2]| {
            let [key, value] = ends.map(|end| u32::from_be_bytes(end) as usize);
            let found =
                (text.get(start..key / 2)?, (value % 2 == 0).then_some(text.get(key / 2..value / 2)?));
            start = value / 2;
            Some(found)
        };
        ends.as_chunks()
            .0
            .as_chunks()
            .0
            .iter()
            .map(pair)
            .collect::<Option<_>>()
            .map(Hstore)
            .ok_or_else(corrupt_value_error)
    }
}

impl IntoDatum for Hstore<'_> {
    fn into_datum(self) -> PgResult<Datum> {
        // Several values may borrow the same string, but each is stored in full.
        let size = self.keys_and_values().map(|string| string.map_or(0, str::len) + 4).sum::<usize>() + 5;
        redoubt_functions::text::check_value_size(size)?;
        redoubt_functions::memory::check_allocation(2 * size)?;
        let (mut bytes, mut numbers) = (Vec::with_capacity(size), vec![self.0.len()]);
        for string in self.keys_and_values() {
            bytes.extend(string.unwrap_or("").as_bytes());
            numbers.push(bytes.len() * 2 + usize::from(string.is_none()));
        }
        bytes.push(0);
        bytes.extend(numbers.into_iter().flat_map(|number| (number as u32).to_be_bytes()));
        Datum::from_extension_bytes(&bytes, &[])
    }
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
}

impl Parser<'_> {
    fn peek(&self) -> Option<char> {
        self.text[self.position..].chars().next()
    }

    fn take_if(&mut self, test: impl Fn(char) -> bool) -> Option<char> {
        self.peek().filter(|c| test(*c)).inspect(|c| self.position += c.len_utf8())
    }

    fn expect(&mut self, test: impl Fn(char) -> bool) -> PgResult<char> {
        self.take_if(test).ok_or_else(|| self.unexpected_token_error())
    }

    fn unexpected_token_error(&self) -> PgError {
        match self.peek() {
            Some(c) => syntax_error(format!("Syntax error near \"{c}\" at position {}", self.position)),
            None => syntax_error("Unexpected end of string"),
        }
    }

    /// Skips whitespace and returns the next character without consuming it.
    fn skip_spaces(&mut self) -> Option<char> {
        while self.take_if(is_space).is_some() {}
        self.peek()
    }

    /// Parses a quoted string, or an unquoted one that ends at whitespace or at `stop`.
    fn parse_string(&mut self, stop: char) -> PgResult<String> {
        let quoted = self.take_if(|c| c == '"').is_some();
        let goes_on = |c: char| if quoted { c != '"' } else { c != stop && !is_space(c) };
        let mut next =
            if quoted { self.take_if(goes_on) } else { Some(self.expect(|c| c != '=' || stop != '=')?) };
        let mut string = String::new();
        while let Some(c) = next {
            string.push(if c == '\\' { self.expect(|_| true)? } else { c });
            next = self.take_if(goes_on);
        }
        if quoted {
            self.expect(|c| c == '"')?;
        }
        Ok(string)
    }
}

fn input(text: &str, _: i32, _: &dyn Env) -> PgResult<Datum> {
    let (mut parser, mut pairs) = (Parser { text, position: 0 }, Vec::new());
    while parser.skip_spaces().is_some() {
        let key = parser.parse_string('=')?;
        parser.skip_spaces();
        parser.expect(|c| c == '=')?;
        parser.expect(|c| c == '>')?;
        let quoted = parser.skip_spaces() == Some('"');
        let value = parser.parse_string(',')?;
        pairs.push((key, (quoted || !value.eq_ignore_ascii_case("null")).then_some(value)));
        if parser.skip_spaces().is_some() {
            parser.expect(|c| c == ',')?;
        }
    }
    Hstore::new(pairs.iter().map(|(key, value)| (key.as_str(), value.as_deref()))).into_datum()
}

fn output(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    for (at, string) in Hstore::from_datum(value)?.keys_and_values().enumerate() {
        if at > 0 {
            out.extend(if at % 2 == 0 { b", " } else { b"=>" });
        }
        let Some(string) = string else {
            out.extend(b"NULL");
            continue;
        };
        out.push(b'"');
        for byte in string.bytes() {
            if matches!(byte, b'"' | b'\\') {
                out.push(b'\\');
            }
            out.push(byte);
        }
        out.push(b'"');
    }
    Ok(())
}

fn recv(bytes: &[u8], _: i32, env: &dyn Env) -> PgResult<Datum> {
    let (mut reader, mut strings) = (BinaryReader::new(bytes), Vec::new());
    for _ in 0..u64::from(reader.u32()?) * 2 {
        strings.push(match usize::try_from(reader.i32()?) {
            Ok(len) => io::recv(types::TEXT, -1, reader.take(len)?, env)?,
            Err(_) => Datum::Null,
        });
    }
    reader.finish()?;
    Hstore::from_datum_pairs(strings.as_chunks().0.iter().map(|[key, value]| (key, value))).into_datum()
}

fn send(value: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let hstore = Hstore::from_datum(value)?;
    out.extend((hstore.0.len() as u32).to_be_bytes());
    for string in hstore.keys_and_values() {
        let mut bytes = Vec::new();
        io::send(&Datum::text(string.unwrap_or("")), types::TEXT, env, &mut bytes)?;
        out.extend(string.map_or(-1, |_| bytes.len() as i32).to_be_bytes());
        out.extend(bytes);
    }
    Ok(())
}

fn is_space(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b' && redoubt_version::Behavior::VerticalTabIsSpace.is_enabled()
}
