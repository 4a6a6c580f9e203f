//! `tsvector`: sorted lexemes with their positions (PostgreSQL's `tsvector.c` and `tsvector_parser.c`).

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, validate_client_text};
use crate::text::is_c_space;
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, code};

/// The longest lexeme, in bytes.
pub(crate) const MAX_LEXEME_BYTES: usize = (1 << 11) - 1;
/// The maximum position. Larger positions are clamped to it.
pub(crate) const MAX_POSITION: u16 = (1 << 14) - 1;
/// The maximum number of positions stored for one lexeme.
const MAX_POSITIONS: usize = 256;
/// The maximum total size of all lexemes and positions, in bytes.
const MAX_TEXT_BYTES: usize = (1 << 20) - 1;

/// One occurrence of a lexeme: its position and weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The position in the document, from 1 to 16383.
    pub word_number: u16,
    /// The weight, from 3 for `A` to 0 for `D`.
    pub weight: u8,
}

/// A lexeme and its positions. An empty list means that the positions are unknown.
#[derive(Clone, Debug)]
pub struct Lexeme {
    /// The lexeme's text.
    pub text: Box<str>,
    /// The positions, in ascending order and without duplicates.
    pub positions: Vec<Position>,
}

/// A `tsvector`: lexemes in byte order, without duplicates.
#[derive(Clone, Debug, Default)]
pub struct TsVector {
    /// The lexemes.
    pub lexemes: Vec<Lexeme>,
}

/// I/O functions of `tsvector`.
pub(crate) static TSVECTOR_IO: TypeIo = TypeIo {
    input: |text, _, _| TsVector::parse(text).map(TsVector::into_datum),
    output: |datum, _, out| {
        out.extend(as_tsvector(datum)?.to_text().into_bytes());
        Ok(())
    },
    recv: |bytes, _, _| TsVector::from_bytes(bytes).map(TsVector::into_datum),
    send: |datum, _: &dyn Env, out| {
        out.extend(as_tsvector(datum)?.to_bytes());
        Ok(())
    },
};

fn as_tsvector(datum: &Datum) -> PgResult<&TsVector> {
    match datum {
        Datum::TsVector(value) => Ok(value),
        other => Err(other.type_mismatch_error("tsvector")),
    }
}

/// Converts a weight letter to its number.
pub(crate) fn weight_from_letter(letter: u8) -> Option<u8> {
    match letter.to_ascii_uppercase() {
        b'A' => Some(3),
        b'B' => Some(2),
        b'C' => Some(1),
        b'D' => Some(0),
        _ => None,
    }
}

/// A parsed word of a `tsvector` or `tsquery`, and the remaining input.
pub(crate) struct ParsedWord<'a> {
    pub(crate) text: String,
    pub(crate) rest: &'a str,
}

fn syntax_error(is_query: bool, whole: &str) -> PgError {
    let kind = if is_query { "tsquery" } else { "tsvector" };
    PgError::new(code::SYNTAX_ERROR, format!("syntax error in {kind}: \"{whole}\""))
}

/// Parses a quoted or unquoted word. Leading whitespace must already have been skipped. In a query, operators end the
/// word.
///
/// # Errors
/// `42601` for malformed words.
pub(crate) fn read_word<'a>(text: &'a str, is_query: bool, whole: &str) -> PgResult<ParsedWord<'a>> {
    let malformed = || syntax_error(is_query, whole);
    let is_operator = |c: char| is_query && matches!(c, '!' | '&' | '|' | '(' | ')' | '<');
    let mut word = String::new();
    let mut chars = text.char_indices().peekable();
    let quoted = text.starts_with('\'');
    if quoted {
        chars.next();
    } else if text.starts_with(is_operator) {
        return Err(malformed());
    }
    let mut is_first = true;
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some((_, escaped)) => word.push(escaped),
                None => {
                    let message = format!("there is no escaped character: \"{whole}\"");
                    return Err(PgError::new(code::SYNTAX_ERROR, message));
                }
            },
            '\'' if quoted => {
                if chars.next_if(|(_, next)| *next == '\'').is_none() {
                    if word.is_empty() {
                        return Err(malformed());
                    }
                    return Ok(ParsedWord { text: word, rest: &text[at + 1..] });
                }
                word.push('\'');
            }
            // A colon that starts a word is part of it in a vector.
            ':' if !quoted && (is_query || !is_first) => {
                return if word.is_empty() {
                    Err(malformed())
                } else {
                    Ok(ParsedWord { text: word, rest: &text[at..] })
                };
            }
            _ if !quoted && (is_c_space(c) || is_operator(c)) => {
                return Ok(ParsedWord { text: word, rest: &text[at..] });
            }
            _ => word.push(c),
        }
        is_first = false;
    }
    if quoted { Err(malformed()) } else { Ok(ParsedWord { text: word, rest: "" }) }
}

/// Parses the positions after a word, such as `:1A,2B`.
fn read_positions<'a>(mut rest: &'a str, whole: &str) -> PgResult<(Vec<Position>, &'a str)> {
    let malformed = || syntax_error(false, whole);
    let mut positions: Vec<Position> = Vec::new();
    loop {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        if digits == 0 {
            return Err(malformed());
        }
        let word_number = rest[..digits].parse::<u64>().unwrap_or(u64::MAX).min(MAX_POSITION.into()) as u16;
        if word_number == 0 {
            let message = format!("wrong position info in tsvector: \"{whole}\"");
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        rest = &rest[digits..];
        let mut position = Position { word_number, weight: 0 };
        loop {
            match rest.as_bytes().first() {
                Some(letter @ (b'a'..=b'c' | b'A'..=b'C' | b'*')) => {
                    if position.weight != 0 {
                        return Err(malformed());
                    }
                    position.weight =
                        if *letter == b'*' { 3 } else { weight_from_letter(*letter).unwrap_or(0) };
                }
                Some(b'd' | b'D') => {
                    if position.weight != 0 {
                        return Err(malformed());
                    }
                }
                _ => break,
            }
            rest = &rest[1..];
        }
        positions.push(position);
        match rest.chars().next() {
            Some(',') => rest = &rest[1..],
            Some(c) if !is_c_space(c) => return Err(malformed()),
            _ => return Ok((positions, rest)),
        }
    }
}

/// Sorts positions and removes duplicates, keeping the highest weight at each position.
fn sort_and_dedup_positions(positions: &mut Vec<Position>) {
    positions.sort_by(|a, b| a.word_number.cmp(&b.word_number).then(b.weight.cmp(&a.weight)));
    positions.dedup_by(|later, first| later.word_number == first.word_number);
    positions.truncate(MAX_POSITIONS);
}

impl TsVector {
    /// Builds a vector from lexemes in any order, merging duplicates.
    pub(crate) fn from_lexemes(mut lexemes: Vec<Lexeme>) -> PgResult<Self> {
        lexemes.sort_by(|a, b| a.text.as_bytes().cmp(b.text.as_bytes()));
        lexemes.dedup_by(|later, first| {
            let same = later.text == first.text;
            if same {
                first.positions.append(&mut later.positions);
            }
            same
        });
        lexemes.iter_mut().for_each(|lexeme| sort_and_dedup_positions(&mut lexeme.positions));
        let vector = TsVector { lexemes };
        let bytes = vector.stored_bytes();
        if bytes > MAX_TEXT_BYTES {
            let message =
                format!("string is too long for tsvector ({bytes} bytes, max {MAX_TEXT_BYTES} bytes)");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(vector)
    }

    fn parse(whole: &str) -> PgResult<Self> {
        let mut lexemes = Vec::new();
        let mut rest = whole.trim_start_matches(is_c_space);
        while !rest.is_empty() {
            let word = read_word(rest, false, whole)?;
            rest = word.rest;
            if word.text.len() >= MAX_LEXEME_BYTES {
                let message =
                    format!("word is too long ({} bytes, max {MAX_LEXEME_BYTES} bytes)", word.text.len());
                return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
            }
            let mut positions = Vec::new();
            if let Some(behind) = rest.strip_prefix(':') {
                (positions, rest) = read_positions(behind, whole)?;
            }
            lexemes.push(Lexeme { text: word.text.into(), positions });
            rest = rest.trim_start_matches(is_c_space);
        }
        Self::from_lexemes(lexemes)
    }

    pub(crate) fn into_datum(self) -> Datum {
        Datum::TsVector(self.into())
    }

    fn to_text(&self) -> String {
        let mut out = String::new();
        for (at, lexeme) in self.lexemes.iter().enumerate() {
            if at > 0 {
                out.push(' ');
            }
            write_quoted(&lexeme.text, &mut out);
            for (at, position) in lexeme.positions.iter().enumerate() {
                out.push(if at == 0 { ':' } else { ',' });
                out.push_str(&position.word_number.to_string());
                out.push_str(["", "C", "B", "A"][usize::from(position.weight & 3)]);
            }
        }
        out
    }

    /// The binary form, which is also the stored one.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = (self.lexemes.len() as u32).to_be_bytes().to_vec();
        for lexeme in &self.lexemes {
            out.extend_from_slice(lexeme.text.as_bytes());
            out.push(0);
            out.extend((lexeme.positions.len() as u16).to_be_bytes());
            for position in &lexeme.positions {
                out.extend((u16::from(position.weight) << 14 | position.word_number).to_be_bytes());
            }
        }
        out
    }

    /// Reads the binary form.
    ///
    /// # Errors
    /// `08P01`, `22P03` and `22021` for malformed bytes.
    pub fn from_bytes(bytes: &[u8]) -> PgResult<Self> {
        let mut reader = BinaryReader::new(bytes);
        let count = reader.i32()?;
        let mut lexemes = Vec::new();
        for _ in 0..count {
            let rest = reader.rest();
            let len = memchr::memchr(0, rest).ok_or_else(crate::io::binary::insufficient_data_error)?;
            let text = validate_client_text(reader.take(len)?)?.into();
            reader.take(1)?;
            let mut positions = Vec::new();
            for _ in 0..reader.i16()? as u16 {
                let packed = reader.i16()? as u16;
                positions.push(Position { word_number: packed & MAX_POSITION, weight: (packed >> 14) as u8 });
            }
            lexemes.push(Lexeme { text, positions });
        }
        reader.finish()?;
        Self::from_lexemes(lexemes)
    }

    /// Returns the bytes that the lexemes and positions take in PostgreSQL's stored form. The size limit applies to
    /// this.
    fn stored_bytes(&self) -> usize {
        self.lexemes.iter().fold(0, |at, lexeme| {
            let end = at + lexeme.text.len();
            match lexeme.positions.len() {
                0 => end,
                count => end.next_multiple_of(2) + 2 + 2 * count,
            }
        })
    }

    /// Appends a memory-comparable key in PostgreSQL's order: by stored size, number of lexemes, then lexeme by lexeme.
    /// Lexemes with positions, with more positions and with later positions sort first.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) {
        let size = 8 + 4 * self.lexemes.len() + self.stored_bytes();
        out.extend((size as u32).to_be_bytes());
        out.extend((self.lexemes.len() as u32).to_be_bytes());
        for lexeme in &self.lexemes {
            out.push(u8::from(lexeme.positions.is_empty()));
            out.extend_from_slice(lexeme.text.as_bytes());
            out.push(0);
            out.extend((!(lexeme.positions.len() as u16)).to_be_bytes());
            for position in &lexeme.positions {
                out.extend((!position.word_number).to_be_bytes());
                out.push(!position.weight);
            }
        }
    }

    /// Returns the memory-comparable key as a new vector.
    pub(crate) fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        self.encode_key(&mut key);
        key
    }

    /// Compares two vectors in PostgreSQL's order, by comparing their keys.
    pub(crate) fn compare(&self, other: &Self) -> std::cmp::Ordering {
        self.sort_key().cmp(&other.sort_key())
    }

    /// Returns the index of a lexeme in the vector.
    pub(crate) fn find(&self, text: &str) -> Option<usize> {
        self.lexemes.binary_search_by(|lexeme| lexeme.text.as_bytes().cmp(text.as_bytes())).ok()
    }
}

/// Appends a lexeme in quotes; quotes and backslashes inside are doubled.
pub(crate) fn write_quoted(text: &str, out: &mut String) {
    out.push('\'');
    for c in text.chars() {
        if matches!(c, '\'' | '\\') {
            out.push(c);
        }
        out.push(c);
    }
    out.push('\'');
}
