//! Parses backslash escapes: characters, classes, assertions and back references.

use super::{BAD_ESCAPE_MSG, Escape, Parser, invalid_regex_error};
use crate::regex::bracket::class_escape;
use redoubt_error::PgResult;
use regex_syntax::hir::Look;

impl Parser {
    /// Parses an escape. The backslash has already been consumed.
    pub(crate) fn parse_escape(&mut self) -> PgResult<Escape> {
        let Some(c) = self.peek() else { return Err(invalid_regex_error(BAD_ESCAPE_MSG)) };
        self.position += 1;
        if !self.is_advanced_flavor() || !c.is_ascii_alphanumeric() {
            return Ok(Escape::Char(c));
        }
        if let Some(class) = class_escape(c, self.flags.ctype_rules) {
            return Ok(Escape::Class(class));
        }
        Ok(match c {
            'a' => Escape::Char('\x07'),
            'b' => Escape::Char('\x08'),
            'B' => Escape::Char('\\'),
            'c' => {
                let Some(control) = self.peek() else { return Err(invalid_regex_error(BAD_ESCAPE_MSG)) };
                self.position += 1;
                Escape::Char(char::from_u32(control as u32 & 0x1F).unwrap_or('\0'))
            }
            'e' => Escape::Char('\x1B'),
            'f' => Escape::Char('\x0C'),
            'n' => Escape::Char('\n'),
            'r' => Escape::Char('\r'),
            't' => Escape::Char('\t'),
            'v' => Escape::Char('\x0B'),
            'u' => Escape::Char(self.parse_char_code(16, 4, 4)?),
            'U' => Escape::Char(self.parse_char_code(16, 8, 8)?),
            'x' => Escape::Char(self.parse_char_code(16, 1, 255)?),
            'A' => Escape::Assertion(Look::Start),
            'Z' => Escape::Assertion(Look::End),
            'm' => Escape::Assertion(Look::WordStartAscii),
            'M' => Escape::Assertion(Look::WordEndAscii),
            'y' => Escape::Assertion(Look::WordAscii),
            'Y' => Escape::Assertion(Look::WordAsciiNegate),
            '0'..='9' => self.parse_numeric_escape(c)?,
            _ => return Err(invalid_regex_error(BAD_ESCAPE_MSG)),
        })
    }

    /// Parses a back reference or an octal character code.
    fn parse_numeric_escape(&mut self, first: char) -> PgResult<Escape> {
        let start = self.position;
        if first != '0' {
            let mut value = first.to_digit(10).map_or(0, |digit| digit as usize);
            while let Some(digit) = self.peek().and_then(|c| c.to_digit(10)) {
                value = value.saturating_mul(10).saturating_add(digit as usize);
                self.position += 1;
            }
            // A single digit is always a back reference. Several digits are one only if there are at least that many
            // groups.
            if self.position == start || value <= self.opened_group_count {
                return Ok(Escape::BackReference(value));
            }
        }
        self.position = start - 1;
        let mut value = 0;
        let mut taken = 0;
        while taken < 3
            && let Some(digit) = self.peek().and_then(|c| c.to_digit(8))
        {
            if value * 8 + digit > 0xFF {
                break;
            }
            value = value * 8 + digit;
            taken += 1;
            self.position += 1;
        }
        if taken == 0 {
            return Err(invalid_regex_error(BAD_ESCAPE_MSG));
        }
        char::from_u32(value).map(Escape::Char).ok_or_else(|| invalid_regex_error(BAD_ESCAPE_MSG))
    }

    fn parse_char_code(&mut self, radix: u32, least: usize, most: usize) -> PgResult<char> {
        let mut value = 0u32;
        let mut taken = 0;
        while taken < most
            && let Some(digit) = self.peek().and_then(|c| c.to_digit(radix))
        {
            value = value
                .checked_mul(radix)
                .and_then(|v| v.checked_add(digit))
                .ok_or_else(|| invalid_regex_error(BAD_ESCAPE_MSG))?;
            taken += 1;
            self.position += 1;
        }
        if taken < least {
            return Err(invalid_regex_error(BAD_ESCAPE_MSG));
        }
        char::from_u32(value).ok_or_else(|| invalid_regex_error(BAD_ESCAPE_MSG))
    }
}
