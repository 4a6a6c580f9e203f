//! The text search parser `default`, which splits text into tokens of 23 kinds.
//!
//! At each position, the kinds that can start there are tried in a fixed order, and the first that matches is taken at
//! its greatest length. A URL or a hyphenated word is followed by its parts. An attempt that scans far ahead and fails
//! records how far it got, so that the total time is linear in the text.

mod addresses;
mod markup;

use super::TextSearchVersion;
use crate::text::unicode::CtypeRules;
use std::collections::VecDeque;
use unicode_normalization::char::is_combining_mark;

/// The spacing marks at which PostgreSQL ends a word.
const WORD_ENDING_MARKS: &str = "\u{1715}\u{1734}\u{1BF2}\u{1BF3}\u{1CE1}\u{1CF7}\u{302E}\u{302F}\u{A9C0}\
    \u{ABEC}\u{111C0}\u{11235}\u{1134D}\u{116B6}\u{1193D}\u{1D165}\u{1D166}\
    \u{1D16D}\u{1D16E}\u{1D16F}\u{1D170}\u{1D171}\u{1D172}";

/// Whether PostgreSQL continues a word with this character since version 16. These are the format characters,
/// such as the zero-width non-joiner of Persian, the marks that are new since Unicode 14, and unassigned code points
/// between them.
fn continues_word_since_16(c: char) -> bool {
    matches!(u32::from(c), 0xAD | 0x600..=0x605 | 0x61C | 0x6DD | 0x70F | 0x890..=0x897 | 0x8E2 | 0xECE | 0x180E
        | 0x200B..=0x200F | 0x202A..=0x202E | 0x2060..=0x206F | 0xFEFF | 0xFFF9..=0xFFFB | 0x10D69..=0x10D6D
        | 0x10EFC..=0x10EFF | 0x110BD | 0x110C3..=0x110CD | 0x11241 | 0x113BB..=0x113C0 | 0x113CE | 0x113D0 | 0x113D2
        | 0x113E1..=0x113E2 | 0x11F00..=0x11F01 | 0x11F36..=0x11F3A | 0x11F40 | 0x11F42 | 0x11F5A | 0x13430..=0x13440
        | 0x13447..=0x13455 | 0x1611E..=0x16129 | 0x1612D..=0x1612F | 0x1BCA0..=0x1BCA3 | 0x1D173..=0x1D17A | 0x1E08F
        | 0x1E4EC..=0x1E4EF | 0x1E5EE..=0x1E5EF | 0xE0001..=0xE00FF)
}

macro_rules! kinds {
    ($($kind:ident = $number:literal, $alias:literal, $description:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Kind {
            $($kind = $number,)*
        }

        /// The rows of `ts_token_type`: number, alias, description.
        pub const TOKEN_TYPES: &[(i32, &str, &str)] = &[$(($number, $alias, $description),)*];
    };
}

kinds! {
    AsciiWord = 1, "asciiword", "Word, all ASCII";
    Word = 2, "word", "Word, all letters";
    NumWord = 3, "numword", "Word, letters and digits";
    Email = 4, "email", "Email address";
    Url = 5, "url", "URL";
    Host = 6, "host", "Host";
    Scientific = 7, "sfloat", "Scientific notation";
    Version = 8, "version", "Version number";
    NumPart = 9, "hword_numpart", "Hyphenated word part, letters and digits";
    Part = 10, "hword_part", "Hyphenated word part, all letters";
    AsciiPart = 11, "hword_asciipart", "Hyphenated word part, all ASCII";
    Blank = 12, "blank", "Space symbols";
    Tag = 13, "tag", "XML tag";
    Protocol = 14, "protocol", "Protocol head";
    NumHyphenated = 15, "numhword", "Hyphenated word, letters and digits";
    AsciiHyphenated = 16, "asciihword", "Hyphenated word, all ASCII";
    Hyphenated = 17, "hword", "Hyphenated word, all letters";
    UrlPath = 18, "url_path", "URL path";
    File = 19, "file", "File or path name";
    Decimal = 20, "float", "Decimal notation";
    Signed = 21, "int", "Signed integer";
    Unsigned = 22, "uint", "Unsigned integer";
    Entity = 23, "entity", "XML entity";
}

/// A token's kind and the offset at which it ends.
type TokenKindAndEnd = (Kind, usize);

/// An iterator over the tokens of a text.
pub(crate) struct Tokenizer<'a> {
    text: &'a str,
    ctype_rules: CtypeRules,
    version: TextSearchVersion,
    offset: usize,
    /// The tokens for the parts of the URL that was just returned, which are still to be returned.
    pending_url_parts: VecDeque<TokenKindAndEnd>,
    in_hyphenated_word: bool,
    /// Whether the parser is inside a `script` or `style` element, where everything except tags is a blank token.
    is_in_script_or_style: bool,
    min_host_token_offset: usize,
    min_file_token_offset: usize,
    has_no_comment_end_ahead: bool,
}

impl<'a> Iterator for Tokenizer<'a> {
    type Item = (Kind, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        let (start, first) = (self.offset, self.char_at(self.offset)?);
        let part = self.pending_url_parts.pop_front().or_else(|| self.scan_hyphenated_part());
        let (kind, end) = part.or_else(|| self.scan_token(first)).unwrap_or_else(|| self.scan_blank(first));
        match kind {
            Kind::Url => {}
            Kind::AsciiHyphenated | Kind::Hyphenated | Kind::NumHyphenated => self.in_hyphenated_word = true,
            _ => self.offset = end,
        }
        Some((kind, &self.text[start..end]))
    }
}

impl<'a> Tokenizer<'a> {
    pub(crate) fn new(text: &'a str, ctype_rules: CtypeRules, version: TextSearchVersion) -> Self {
        Tokenizer {
            text,
            ctype_rules,
            version,
            offset: 0,
            pending_url_parts: VecDeque::new(),
            in_hyphenated_word: false,
            is_in_script_or_style: false,
            min_host_token_offset: 0,
            min_file_token_offset: 0,
            has_no_comment_end_ahead: false,
        }
    }

    fn scan_token(&mut self, first: char) -> Option<TokenKindAndEnd> {
        match first {
            '<' => self.scan_tag().map(|end| (Kind::Tag, end)),
            _ if self.is_in_script_or_style => None,
            '&' => self.scan_entity().map(|end| (Kind::Entity, end)),
            '/' | '~' | '.' => self.scan_file_path(self.offset),
            '+' | '-' => self.scan_number(self.offset + 1).map(|found| match found {
                (Kind::Unsigned, end) => (Kind::Signed, end),
                (Kind::Version, _) => (Kind::Blank, self.offset + 1),
                found => found,
            }),
            _ if self.is_alphanumeric(first) => {
                self.scan_address().or_else(|| Some(self.scan_number_or_word()))
            }
            _ => None,
        }
    }

    fn scan_blank(&self, first: char) -> TokenKindAndEnd {
        let may_begin = |c| "+-&/".contains(c) || self.is_alphanumeric(c);
        (
            Kind::Blank,
            self.end_of_run(self.offset + first.len_utf8(), |c| {
                c != '<' && (self.is_in_script_or_style || !may_begin(c))
            }),
        )
    }

    fn scan_number(&self, start: usize) -> Option<TokenKindAndEnd> {
        let (mut end, mut points) = (self.skip_digits(start)?, 0);
        while let Some(further) = self.skip_literal(end, ".").and_then(|at| self.skip_digits(at)) {
            (end, points) = (further, points + 1);
        }
        Some(match (points, self.scan_exponent(end)) {
            (2.., _) => (Kind::Version, end),
            (_, Some(end)) => (Kind::Scientific, end),
            (1, None) => (Kind::Decimal, end),
            _ => (Kind::Unsigned, end),
        })
    }

    fn scan_exponent(&self, at: usize) -> Option<usize> {
        let signed = matches!(self.byte_at(at + 1), b'+' | b'-');
        matches!(self.byte_at(at), b'e' | b'E').then(|| self.skip_digits(at + 1 + usize::from(signed)))?
    }

    fn scan_number_or_word(&mut self) -> TokenKindAndEnd {
        match self.scan_number(self.offset) {
            Some((Kind::Unsigned, end)) if self.byte_at(end) == b'/' => {
                self.scan_file_path(end).unwrap_or((Kind::Unsigned, end))
            }
            Some((Kind::Unsigned, end)) if self.char_at(end).is_some_and(|c| self.can_continue_word(c)) => {
                self.scan_word()
            }
            Some(number) => number,
            None => self.scan_word(),
        }
    }

    fn scan_word(&mut self) -> TokenKindAndEnd {
        let end = self.end_of_run(self.offset, |c| self.can_continue_word(c));
        let word = self.classify_word(end, [Kind::AsciiWord, Kind::Word, Kind::NumWord]);
        let longer = match (word.0, self.byte_at(end)) {
            (_, b'-') => self.scan_hyphenated_word(end),
            (Kind::AsciiWord, b':') => self.skip_literal(end, "://").map(|end| (Kind::Protocol, end)),
            (Kind::NumWord, b'@') => self.scan_email_host(end),
            (Kind::AsciiWord | Kind::NumWord, b'.' | b'/') => self.scan_file_path(end),
            _ => None,
        };
        longer.unwrap_or(word)
    }

    fn scan_hyphenated_word(&self, first_end: usize) -> Option<TokenKindAndEnd> {
        let next = |end: &usize| self.hyphenated_part_end(self.skip_literal(*end, "-")?);
        let end = std::iter::successors(next(&first_end), next).last()?;
        Some(self.classify_word(end, [Kind::AsciiHyphenated, Kind::Hyphenated, Kind::NumHyphenated]))
    }

    /// Returns the end of the part of a hyphenated word that begins at `start`. Digits alone do not count as a part.
    fn hyphenated_part_end(&self, start: usize) -> Option<usize> {
        self.char_at(start).filter(|c| self.is_alphanumeric(*c))?;
        Some(self.end_of_run(start, |c| self.can_continue_word(c)))
            .filter(|end| self.skip_digits(start) != Some(*end))
    }

    fn scan_hyphenated_part(&mut self) -> Option<TokenKindAndEnd> {
        if !std::mem::take(&mut self.in_hyphenated_word) {
            return None;
        }
        let found = match self.skip_literal(self.offset, "-") {
            // A hyphen after the last part is a separator too, not a minus sign.
            Some(end) => {
                self.char_at(end).filter(|c| self.can_continue_word(*c)).map(|_| (Kind::Blank, end))?
            }
            None => self.classify_word(
                self.hyphenated_part_end(self.offset)?,
                [Kind::AsciiPart, Kind::Part, Kind::NumPart],
            ),
        };
        self.in_hyphenated_word = true;
        Some(found)
    }

    fn classify_word(&self, end: usize, [ascii, letters, with_digits]: [Kind; 3]) -> TokenKindAndEnd {
        match &self.text.as_bytes()[self.offset..end] {
            token if token.iter().any(u8::is_ascii_digit) => (with_digits, end),
            token if token.is_ascii() => (ascii, end),
            _ => (letters, end),
        }
    }

    /// Whether a character is a letter or digit. In the locale `C`, every non-ASCII character counts as a letter.
    fn is_alphanumeric(&self, c: char) -> bool {
        if c.is_ascii() {
            return c.is_ascii_alphanumeric();
        }
        self.ctype_rules == CtypeRules::Ascii || self.ctype_rules.is_alphanumeric(c)
    }

    /// Whether a character can continue a word. Combining marks can, although they cannot start one.
    fn can_continue_word(&self, c: char) -> bool {
        self.is_alphanumeric(c)
            || !c.is_ascii()
                && (is_combining_mark(c) && !WORD_ENDING_MARKS.contains(c)
                    || matches!(self.version, TextSearchVersion::Postgres16 | TextSearchVersion::Postgres18)
                        && continues_word_since_16(c))
    }

    fn is_space(&self, c: char) -> bool {
        let breaks = !matches!(c, '\u{85}' | '\u{A0}' | '\u{2007}' | '\u{202F}');
        c.is_whitespace() && (c.is_ascii() || self.ctype_rules != CtypeRules::Ascii && breaks)
    }

    /// Returns the byte at `at`, or zero at the end. Text never contains a zero byte.
    fn byte_at(&self, at: usize) -> u8 {
        self.text.as_bytes().get(at).copied().unwrap_or(0)
    }

    fn char_at(&self, at: usize) -> Option<char> {
        self.text[at..].chars().next()
    }

    fn skip_literal(&self, at: usize, expected: &str) -> Option<usize> {
        self.text[at..].starts_with(expected).then_some(at + expected.len())
    }

    fn end_of_run(&self, at: usize, belongs: impl Fn(char) -> bool) -> usize {
        self.text.len() - self.text[at..].trim_start_matches(belongs).len()
    }

    /// Returns the offset after the run of characters from `at` that satisfy the predicate, or `None` if the run is
    /// empty.
    fn skip_at_least_one(&self, at: usize, belongs: impl Fn(char) -> bool) -> Option<usize> {
        Some(self.end_of_run(at, belongs)).filter(|end| *end > at)
    }

    fn skip_digits(&self, at: usize) -> Option<usize> {
        self.skip_at_least_one(at, |c| c.is_ascii_digit())
    }
}
