//! `tsvector`: sorted lexemes with their positions (PostgreSQL's `tsvector.c` and `tsvector_parser.c`).

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, validate_client_text};
use crate::text::is_c_space;
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, code};
use smallvec::SmallVec;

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

/// The positions of a lexeme that is not part of a vector yet.
pub(crate) type Positions = SmallVec<Position, 4>;

/// A lexeme of a vector, with its positions.
#[derive(Clone, Copy, Debug)]
pub struct Lexeme<'a> {
    /// The lexeme's text, in UTF-8.
    pub bytes: &'a [u8],
    positions: &'a [[u8; 2]],
}

/// A `tsvector`: lexemes in byte order, without duplicates.
///
/// It is kept in its binary form, which is also the stored one: the number of lexemes, and for each its text, a zero
/// byte, the number of its positions, and the positions.
#[derive(Clone, Debug)]
pub struct TsVector {
    bytes: Vec<u8>,
    /// Where the text of each lexeme starts and ends in `bytes`.
    text_ranges: Vec<[u32; 2]>,
}

/// The size of the number of lexemes in the binary form.
const HEADER_BYTES: usize = 4;

impl Position {
    #[inline]
    fn from_bytes(bytes: [u8; 2]) -> Self {
        let packed = u16::from_be_bytes(bytes);
        Position { word_number: packed & MAX_POSITION, weight: (packed >> 14) as u8 }
    }
}

impl<'a> Lexeme<'a> {
    /// Returns the lexeme's text.
    pub fn text(self) -> &'a str {
        str::from_utf8(self.bytes).expect("a vector has only valid text")
    }

    /// Returns the positions, in ascending order and without duplicates. If there are none, they are unknown.
    #[inline]
    pub fn positions(self) -> impl ExactSizeIterator<Item = Position> + Clone + 'a {
        self.positions.iter().map(|bytes| Position::from_bytes(*bytes))
    }

    #[inline]
    pub(crate) fn has_positions(self) -> bool {
        !self.positions.is_empty()
    }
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
        out.extend_from_slice(as_tsvector(datum)?.as_bytes());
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
fn read_positions<'a>(mut rest: &'a str, whole: &str) -> PgResult<(Positions, &'a str)> {
    let malformed = || syntax_error(false, whole);
    let mut positions = Positions::new();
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
fn sort_and_dedup_positions(positions: &mut Positions) {
    positions.sort_by(|a, b| a.word_number.cmp(&b.word_number).then(b.weight.cmp(&a.weight)));
    positions.dedup_by(|later, first| later.word_number == first.word_number);
    positions.truncate(MAX_POSITIONS);
}

impl TsVector {
    /// Builds a vector from lexemes that are sorted and distinct, as the positions of each are.
    pub(crate) fn from_sorted<'t>(
        lexemes: impl Iterator<Item = (&'t [u8], impl IntoIterator<Item = Position>)>,
    ) -> Self {
        /// The size of a short word with one position.
        const USUAL_LEXEME_BYTES: usize = 12;
        let expected = lexemes.size_hint().0;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + expected * USUAL_LEXEME_BYTES);
        let mut text_ranges = Vec::with_capacity(expected);
        bytes.resize(HEADER_BYTES, 0);
        for (text, positions) in lexemes {
            text_ranges.push([bytes.len() as u32, (bytes.len() + text.len()) as u32]);
            bytes.extend_from_slice(text);
            bytes.extend_from_slice(&[0; 3]);
            let first = bytes.len();
            for position in positions {
                bytes.extend_from_slice(
                    &(u16::from(position.weight) << 14 | position.word_number).to_be_bytes(),
                );
            }
            let count = ((bytes.len() - first) / 2) as u16;
            bytes[first - 2..first].copy_from_slice(&count.to_be_bytes());
        }
        bytes[..HEADER_BYTES].copy_from_slice(&(text_ranges.len() as u32).to_be_bytes());
        TsVector { bytes, text_ranges }
    }

    /// Builds a vector from lexemes in any order, merging duplicates.
    pub(crate) fn from_lexemes(mut lexemes: Vec<(impl AsRef<str>, Positions)>) -> PgResult<Self> {
        lexemes.sort_by(|a, b| text_order(a.0.as_ref().as_bytes(), b.0.as_ref().as_bytes()));
        lexemes.dedup_by(|later, first| {
            let same = later.0.as_ref() == first.0.as_ref();
            if same {
                first.1.append(&mut later.1);
            }
            same
        });
        for (_, positions) in lexemes.iter_mut().filter(|(_, positions)| positions.len() > 1) {
            sort_and_dedup_positions(positions);
        }
        let sorted =
            lexemes.iter().map(|(text, positions)| (text.as_ref().as_bytes(), positions.iter().copied()));
        let vector = TsVector::from_sorted(sorted);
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
            let mut positions = Positions::new();
            if let Some(behind) = rest.strip_prefix(':') {
                (positions, rest) = read_positions(behind, whole)?;
            }
            lexemes.push((word.text, positions));
            rest = rest.trim_start_matches(is_c_space);
        }
        Self::from_lexemes(lexemes)
    }

    pub(crate) fn into_datum(self) -> Datum {
        Datum::TsVector(self.into())
    }

    fn to_text(&self) -> String {
        let mut out = String::with_capacity(self.bytes.len() + self.bytes.len() / 2);
        for (at, lexeme) in self.lexemes().enumerate() {
            if at > 0 {
                out.push(' ');
            }
            write_quoted(lexeme.text(), &mut out);
            for (at, position) in lexeme.positions().enumerate() {
                out.push(if at == 0 { ':' } else { ',' });
                out.push_str(itoa::Buffer::new().format(position.word_number));
                out.push_str(["", "C", "B", "A"][usize::from(position.weight & 3)]);
            }
        }
        out
    }

    /// Returns the binary form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Reads the binary form. A client may send lexemes and positions in any order.
    ///
    /// # Errors
    /// `08P01`, `22P03` and `22021` for malformed bytes.
    pub fn from_bytes(bytes: &[u8]) -> PgResult<Self> {
        if let Some(text_ranges) = locate_sorted_lexemes(bytes) {
            return Ok(TsVector { bytes: bytes.into(), text_ranges });
        }
        let mut reader = BinaryReader::new(bytes);
        let count = reader.i32()?;
        let mut lexemes = Vec::new();
        for _ in 0..count {
            let rest = reader.rest();
            let len = memchr::memchr(0, rest).ok_or_else(crate::io::binary::insufficient_data_error)?;
            let text = validate_client_text(reader.take(len)?)?;
            reader.take(1)?;
            let position_count = usize::from(reader.i16()? as u16);
            let positions = reader.take(2 * position_count)?.as_chunks().0.iter();
            lexemes.push((text, positions.map(|bytes| Position::from_bytes(*bytes)).collect()));
        }
        reader.finish()?;
        Self::from_lexemes(lexemes)
    }

    /// Returns the lexemes, in byte order.
    #[inline]
    pub fn lexemes(&self) -> impl ExactSizeIterator<Item = Lexeme<'_>> + Clone {
        self.lexemes_from(0)
    }

    /// Returns the lexemes from an index on.
    #[inline]
    pub(crate) fn lexemes_from(&self, first: usize) -> impl ExactSizeIterator<Item = Lexeme<'_>> + Clone {
        self.text_ranges[first..].iter().map(|&[start, end]| {
            let (text, rest) = self.bytes[start as usize..].split_at((end - start) as usize);
            let count = usize::from(u16::from_be_bytes([rest[1], rest[2]]));
            Lexeme { bytes: text, positions: &rest[3..].as_chunks().0[..count] }
        })
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes.capacity() + self.text_ranges.capacity() * size_of::<[u32; 2]>()
    }

    /// Returns the bytes that the lexemes and positions take in PostgreSQL's stored form. The size limit applies to
    /// this.
    fn stored_bytes(&self) -> usize {
        self.lexemes().fold(0, |at, lexeme| {
            let end = at + lexeme.bytes.len();
            match lexeme.positions.len() {
                0 => end,
                count => end.next_multiple_of(2) + 2 + 2 * count,
            }
        })
    }

    /// Appends a memory-comparable key in PostgreSQL's order: by stored size, number of lexemes, then lexeme by lexeme.
    /// Lexemes with positions, with more positions and with later positions sort first.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) {
        let size = 8 + 4 * self.text_ranges.len() + self.stored_bytes();
        out.extend((size as u32).to_be_bytes());
        out.extend((self.text_ranges.len() as u32).to_be_bytes());
        for lexeme in self.lexemes() {
            out.push(u8::from(lexeme.positions.is_empty()));
            out.extend_from_slice(lexeme.bytes);
            out.push(0);
            out.extend((!(lexeme.positions.len() as u16)).to_be_bytes());
            for position in lexeme.positions() {
                out.extend((!position.word_number).to_be_bytes());
                out.push(!position.weight);
            }
        }
    }

    /// Returns the memory-comparable key as a new vector.
    fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        self.encode_key(&mut key);
        key
    }

    /// Compares two vectors in PostgreSQL's order, by comparing their keys.
    pub(crate) fn compare(&self, other: &Self) -> std::cmp::Ordering {
        if self.bytes == other.bytes {
            return std::cmp::Ordering::Equal;
        }
        let size = |vector: &Self| 4 * vector.text_ranges.len() + vector.stored_bytes();
        size(self).cmp(&size(other)).then_with(|| self.sort_key().cmp(&other.sort_key()))
    }

    /// Returns the index of a lexeme in the vector, or else that of the first greater one.
    pub(crate) fn find(&self, text: &str) -> Result<usize, usize> {
        self.text_ranges.binary_search_by(|&[start, end]| {
            text_order(&self.bytes[start as usize..end as usize], text.as_bytes())
        })
    }
}

/// Compares lexemes by their bytes. Most differ too early for `memcmp` to pay.
#[inline]
fn text_order(a: &[u8], b: &[u8]) -> std::cmp::Ordering {
    a.iter().cmp(b)
}

/// Returns where the text of each lexeme is, if `bytes` are exactly what [`TsVector::from_lexemes`] would make of them.
fn locate_sorted_lexemes(bytes: &[u8]) -> Option<Vec<[u32; 2]>> {
    // PostgreSQL's form, to which the limit applies, is never longer.
    let count = u32::from_be_bytes(*bytes.first_chunk().filter(|_| bytes.len() <= MAX_TEXT_BYTES)?) as usize;
    let mut ranges = Vec::with_capacity(count.min(bytes.len() / 3));
    let (mut start, mut last, mut last_prefix): (_, &[u8], _) = (HEADER_BYTES, &[], 0);
    for _ in 0..count {
        let rest = bytes.get(start..)?;
        let (len, prefix) = scan_text(rest)?;
        let (text, [_, high, low, rest @ ..]) = rest.split_at(len) else { return None };
        let positions = rest.as_chunks().0.get(..usize::from(u16::from_be_bytes([*high, *low])))?;
        let word_number = |bytes: &[u8; 2]| Position::from_bytes(*bytes).word_number;
        let is_next = prefix > last_prefix || prefix == last_prefix && text > last;
        let has_sorted_positions = positions.len() < 2
            || positions.len() <= MAX_POSITIONS
                && positions.is_sorted_by(|a, b| word_number(a) < word_number(b));
        if !is_next || !has_sorted_positions {
            return None;
        }
        ranges.push([start as u32, (start + len) as u32]);
        (start, last, last_prefix) = (start + len + 3 + 2 * positions.len(), text, prefix);
    }
    (start == bytes.len()).then_some(ranges)
}

/// Returns the length of the UTF-8 text that ends at the first zero byte, and its first eight bytes as a big-endian
/// number.
#[inline]
fn scan_text(bytes: &[u8]) -> Option<(usize, u64)> {
    const ONES: u128 = u128::MAX / 0xff;
    if let Some(chunk) = bytes.first_chunk() {
        // The lowest marked byte is the first that is zero or not ASCII.
        let word = u128::from_le_bytes(*chunk);
        let len = ((word.wrapping_sub(ONES) | word) & ONES << 7).trailing_zeros() as usize / 8;
        if chunk.get(len) == Some(&0) {
            let text = word & !(u128::MAX << (8 * len));
            return Some((len, (text as u64).swap_bytes()));
        }
    }
    let text = str::from_utf8(&bytes[..memchr::memchr(0, bytes)?]).ok()?;
    Some((text.len(), crate::key::leading_u64(text.as_bytes())))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_bytes_are_rejected_or_give_a_sorted_vector() {
        let text = "a:1,3A ab abcdefgh:2 abcdefghi:7,8 abcdefghijklmnopq:9 bä:5 w:5,6,12B,13A ω";
        let stored = TsVector::parse(text).unwrap().bytes;
        assert_eq!(locate_sorted_lexemes(&stored).map(|ranges| ranges.len()), Some(8));
        for at in 0..stored.len() {
            assert!(TsVector::from_bytes(&stored[..at]).is_err());
            for byte in [0, 1, 2, b'a', b'i', b'z', 0x80, 0xc3, 0xff] {
                let mut bent = stored.clone();
                bent[at] = byte;
                let Ok(vector) = TsVector::from_bytes(&bent) else { continue };
                let lexemes = vector.lexemes().map(|lexeme| (lexeme.text(), lexeme.positions().collect()));
                assert_eq!(TsVector::from_lexemes(lexemes.collect()).unwrap().bytes, vector.bytes);
            }
        }
    }
}
