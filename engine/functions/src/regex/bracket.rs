//! Bracket expressions and character classes.

use crate::regex::parse::{BAD_BRACKETS_MSG, BAD_ESCAPE_MSG, Escape, Parser, invalid_regex_error};
use crate::text::unicode::{CtypeRules, build_class};
use redoubt_error::PgResult;
use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

fn class_from_ranges(parts: &[(char, char)]) -> ClassUnicode {
    ClassUnicode::new(parts.iter().map(|(first, last)| ClassUnicodeRange::new(*first, *last)))
}

/// A set of one character.
pub(crate) fn single_char(c: char) -> ClassUnicode {
    class_from_ranges(&[(c, c)])
}

/// Extends a character class with the upper and lower case forms of its letters.
pub(crate) fn fold_case(mut class: ClassUnicode, letters: CtypeRules) -> ClassUnicode {
    let cases =
        letters.cased_chars_in_class(&class).into_iter().flat_map(|c| [letters.lower(c), letters.upper(c)]);
    class.union(&ClassUnicode::new(cases.map(|c| ClassUnicodeRange::new(c, c))));
    class
}

/// The named character classes that contain non-ASCII characters in a Unicode locale, with their definitions. Digits of
/// other scripts count as letters, and non-breaking spaces as punctuation.
const UNICODE_CLASSES: &[(&str, &str)] = &[
    ("alnum", r"\p{Alphabetic}\p{Nd}"),
    ("alpha", r"\p{Alphabetic}\p{Nd}--0-9"),
    ("graph", r"[^\p{Cc}\p{Cn}\s]\xA0\u2007\u202F"),
    ("lower", r"\p{Lowercase}\u01C5\u01C8\u01CB\u01F2"),
    ("print", r"^\p{Cc}\p{Cn}\p{Zl}\p{Zp}"),
    ("punct", r"[^\p{Cc}\p{Cn}\s\p{Alphabetic}\p{Nd}]\xA0\u2007\u202F"),
    ("space", r"\s--\x85\xA0\u2007\u202F"),
    ("upper", r"\p{Uppercase}\p{Lt}"),
    ("word", r"\p{Alphabetic}\p{Nd}_"),
];

/// Returns the definition of a named character class under the collation provider `builtin`, which follows annex C of
/// Unicode Technical Standard #18.
fn builtin_class(name: &str, is_posix: bool) -> Option<&'static str> {
    Some(match (name, is_posix) {
        ("alnum", true) => r"\p{Alphabetic}0-9",
        ("alnum", false) => r"\p{Alphabetic}\p{Nd}",
        ("alpha", _) => r"\p{Alphabetic}",
        ("digit", false) => r"\p{Nd}",
        ("graph", _) => r"^\p{Cc}\p{Cn}\s",
        ("lower", _) => r"\p{Lowercase}",
        ("print", _) => r"^\p{Cc}\p{Cn}\p{Zl}\p{Zp}",
        ("punct", true) => r"\p{P}\p{S}--\p{Alphabetic}",
        ("punct", false) => r"\p{P}",
        ("space", _) => r"\s",
        ("upper", _) => r"\p{Uppercase}",
        ("word", true) => r"\p{Alphabetic}0-9_",
        ("word", false) => r"\p{Alphabetic}\p{Nd}_",
        _ => return None,
    })
}

/// Returns the character class with a name such as `alpha` or `digit`.
fn named_class(name: &str, letters: CtypeRules) -> Option<ClassUnicode> {
    if letters == CtypeRules::Unicode
        && let Some((_, set)) = UNICODE_CLASSES.iter().find(|(known, _)| *known == name)
    {
        return Some(build_class(set, letters));
    }
    if letters.is_builtin()
        && let Some(set) = builtin_class(name, letters == CtypeRules::BuiltinPosix)
    {
        return Some(build_class(set, letters));
    }
    Some(match name {
        "alnum" => class_from_ranges(&[('0', '9'), ('A', 'Z'), ('a', 'z')]),
        "alpha" => class_from_ranges(&[('A', 'Z'), ('a', 'z')]),
        "ascii" => class_from_ranges(&[('\0', '\x7F')]),
        "blank" => class_from_ranges(&[('\t', '\t'), (' ', ' ')]),
        "cntrl" => class_from_ranges(&[('\0', '\x1F'), ('\x7F', '\u{9F}')]),
        "digit" => class_from_ranges(&[('0', '9')]),
        "graph" => class_from_ranges(&[('!', '~')]),
        "lower" => class_from_ranges(&[('a', 'z')]),
        "print" => class_from_ranges(&[(' ', '~')]),
        "punct" => class_from_ranges(&[('!', '/'), (':', '@'), ('[', '`'), ('{', '~')]),
        "space" => class_from_ranges(&[('\t', '\r'), (' ', ' ')]),
        "upper" => class_from_ranges(&[('A', 'Z')]),
        "xdigit" => class_from_ranges(&[('0', '9'), ('A', 'F'), ('a', 'f')]),
        "word" => class_from_ranges(&[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')]),
        _ => return None,
    })
}

/// Returns the character class for the escape `\d`, `\s` or `\w`, or for one of their complements.
pub(crate) fn class_escape(c: char, letters: CtypeRules) -> Option<ClassUnicode> {
    let name = match c.to_ascii_lowercase() {
        'd' => "digit",
        's' => "space",
        'w' => "word",
        _ => return None,
    };
    let mut class = named_class(name, letters)?;
    if c.is_ascii_uppercase() {
        // Unlike negated brackets, these match newlines even where the dot does not.
        class.negate();
    }
    Some(class)
}

/// Names of characters that POSIX defines, as in `[[.hyphen.]]`.
const CHARACTER_NAMES: &[(&str, char)] = &[
    ("NUL", '\0'),
    ("SOH", '\x01'),
    ("STX", '\x02'),
    ("ETX", '\x03'),
    ("EOT", '\x04'),
    ("ENQ", '\x05'),
    ("ACK", '\x06'),
    ("BEL", '\x07'),
    ("alert", '\x07'),
    ("BS", '\x08'),
    ("backspace", '\x08'),
    ("HT", '\t'),
    ("tab", '\t'),
    ("LF", '\n'),
    ("newline", '\n'),
    ("VT", '\x0B'),
    ("vertical-tab", '\x0B'),
    ("FF", '\x0C'),
    ("form-feed", '\x0C'),
    ("CR", '\r'),
    ("carriage-return", '\r'),
    ("SO", '\x0E'),
    ("SI", '\x0F'),
    ("DLE", '\x10'),
    ("DC1", '\x11'),
    ("DC2", '\x12'),
    ("DC3", '\x13'),
    ("DC4", '\x14'),
    ("NAK", '\x15'),
    ("SYN", '\x16'),
    ("ETB", '\x17'),
    ("CAN", '\x18'),
    ("EM", '\x19'),
    ("SUB", '\x1A'),
    ("ESC", '\x1B'),
    ("IS4", '\x1C'),
    ("FS", '\x1C'),
    ("IS3", '\x1D'),
    ("GS", '\x1D'),
    ("IS2", '\x1E'),
    ("RS", '\x1E'),
    ("IS1", '\x1F'),
    ("US", '\x1F'),
    ("space", ' '),
    ("exclamation-mark", '!'),
    ("quotation-mark", '"'),
    ("number-sign", '#'),
    ("dollar-sign", '$'),
    ("percent-sign", '%'),
    ("ampersand", '&'),
    ("apostrophe", '\''),
    ("left-parenthesis", '('),
    ("right-parenthesis", ')'),
    ("asterisk", '*'),
    ("plus-sign", '+'),
    ("comma", ','),
    ("hyphen", '-'),
    ("hyphen-minus", '-'),
    ("period", '.'),
    ("full-stop", '.'),
    ("slash", '/'),
    ("solidus", '/'),
    ("zero", '0'),
    ("one", '1'),
    ("two", '2'),
    ("three", '3'),
    ("four", '4'),
    ("five", '5'),
    ("six", '6'),
    ("seven", '7'),
    ("eight", '8'),
    ("nine", '9'),
    ("colon", ':'),
    ("semicolon", ';'),
    ("less-than-sign", '<'),
    ("equals-sign", '='),
    ("greater-than-sign", '>'),
    ("question-mark", '?'),
    ("commercial-at", '@'),
    ("left-square-bracket", '['),
    ("backslash", '\\'),
    ("reverse-solidus", '\\'),
    ("right-square-bracket", ']'),
    ("circumflex", '^'),
    ("circumflex-accent", '^'),
    ("underscore", '_'),
    ("low-line", '_'),
    ("grave-accent", '`'),
    ("left-brace", '{'),
    ("left-curly-bracket", '{'),
    ("vertical-line", '|'),
    ("right-brace", '}'),
    ("right-curly-bracket", '}'),
    ("tilde", '~'),
    ("DEL", '\x7F'),
];

/// An element of a bracket expression: a character, which may be a range endpoint, or a class.
enum BracketElement {
    Char(char),
    Class(ClassUnicode),
}

impl Parser {
    /// Parses a bracket expression whose opening bracket has already been consumed.
    pub(crate) fn parse_bracket_expression(&mut self) -> PgResult<ClassUnicode> {
        let negated = self.eat('^');
        let mut class = ClassUnicode::empty();
        let mut is_first = true;
        loop {
            let Some(c) = self.peek() else { return Err(invalid_regex_error(BAD_BRACKETS_MSG)) };
            if c == ']' && !is_first {
                self.position += 1;
                break;
            }
            self.position += 1;
            // A hyphen is a literal in the first or last position. Anywhere else it must be part of a range.
            if c == '-' && !is_first && self.peek() != Some(']') {
                return Err(invalid_regex_error("invalid character range"));
            }
            let element = self.parse_bracket_element(c)?;
            is_first = false;
            let first = match element {
                BracketElement::Class(part) => {
                    class.union(&part);
                    continue;
                }
                BracketElement::Char(first) => first,
            };
            let last = self.parse_range_end(first)?;
            class.union(&class_from_ranges(&[(first, last)]));
        }
        let mut class = self.fold_if_ignoring_case(class);
        if negated {
            if self.flags.dot_excludes_newline {
                class.union(&single_char('\n'));
            }
            class.negate();
        }
        Ok(class)
    }

    /// Parses an optional `-last` after a character. Returns the end of the range, or `first` itself if there is no
    /// range.
    fn parse_range_end(&mut self, first: char) -> PgResult<char> {
        let next_is_end = self.chars.get(self.position + 1) == Some(&']');
        if self.peek() != Some('-') || next_is_end {
            return Ok(first);
        }
        self.position += 1;
        let Some(c) = self.peek() else { return Err(invalid_regex_error(BAD_BRACKETS_MSG)) };
        self.position += 1;
        let last = match c {
            '-' => '-',
            c => match self.parse_bracket_element(c)? {
                BracketElement::Char(last) => last,
                BracketElement::Class(_) => return Err(invalid_regex_error("invalid character range")),
            },
        };
        if first > last {
            return Err(invalid_regex_error("invalid character range"));
        }
        Ok(last)
    }

    fn parse_bracket_element(&mut self, c: char) -> PgResult<BracketElement> {
        if c == '\\' && self.is_advanced_flavor() {
            return match self.parse_escape()? {
                Escape::Char(c) => Ok(BracketElement::Char(c)),
                Escape::Class(class) => Ok(BracketElement::Class(class)),
                _ => Err(invalid_regex_error(BAD_ESCAPE_MSG)),
            };
        }
        if c != '[' {
            return Ok(BracketElement::Char(c));
        }
        match self.peek() {
            None => Err(invalid_regex_error(BAD_BRACKETS_MSG)),
            Some(':') => {
                let name = self.parse_delimited_name(':')?;
                // When case is ignored, `upper` and `lower` both mean `alpha`.
                let name = match &*name {
                    "upper" | "lower" if self.flags.ignore_case => "alpha",
                    name => name,
                };
                named_class(name, self.flags.ctype_rules)
                    .map(BracketElement::Class)
                    .ok_or_else(|| invalid_regex_error("invalid character class"))
            }
            Some('.') => {
                let name = self.parse_delimited_name('.')?;
                collating_element(&name).map(BracketElement::Char)
            }
            Some('=') => {
                let name = self.parse_delimited_name('=')?;
                collating_element(&name).map(|c| BracketElement::Class(single_char(c)))
            }
            Some(_) => Ok(BracketElement::Char('[')),
        }
    }

    /// Parses the name inside `[:name:]`, `[.name.]` or `[=name=]`. `mark` is the colon, dot or equals sign.
    fn parse_delimited_name(&mut self, mark: char) -> PgResult<String> {
        self.position += 1;
        let mut name = String::new();
        loop {
            match self.peek() {
                None => return Err(invalid_regex_error(BAD_BRACKETS_MSG)),
                Some(c) if c == mark && self.chars.get(self.position + 1) == Some(&']') => {
                    self.position += 2;
                    break;
                }
                Some(c) => {
                    name.push(c);
                    self.position += 1;
                }
            }
        }
        if name.is_empty() {
            let what = if mark == ':' { "invalid character class" } else { "invalid collating element" };
            return Err(invalid_regex_error(what));
        }
        Ok(name)
    }
}

fn collating_element(name: &str) -> PgResult<char> {
    let mut chars = name.chars();
    if let (Some(c), None) = (chars.next(), chars.next()) {
        return Ok(c);
    }
    CHARACTER_NAMES
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, c)| *c)
        .ok_or_else(|| invalid_regex_error("invalid collating element"))
}
