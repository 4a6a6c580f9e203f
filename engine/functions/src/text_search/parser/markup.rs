//! Tags, comments and entities of XML and HTML. Each function returns the end offset of what it scans.

use super::Tokenizer;

impl Tokenizer<'_> {
    pub(super) fn scan_entity(&self) -> Option<usize> {
        let end = match self.text.as_bytes()[self.offset + 1..] {
            [b'#', b'x' | b'X', ..] => self.skip_at_least_one(self.offset + 3, |c| c.is_ascii_hexdigit()),
            [b'#', ..] => self.skip_digits(self.offset + 2),
            _ => self.scan_xml_name(self.offset + 1),
        };
        self.skip_literal(end?, ";")
    }

    pub(super) fn scan_tag(&mut self) -> Option<usize> {
        let name_start = match self.text.as_bytes()[self.offset + 1..] {
            [b'!', b'-', b'-', ..] => return self.scan_comment(self.offset + 4),
            [b'!', b'd' | b'D', ..] | [b'?', b'x', ..] => return self.scan_attributes(self.offset + 3),
            [b'/', letter, ..] if letter.is_ascii_alphabetic() => self.offset + 2,
            _ => self.offset + 1,
        };
        let name_end = self.scan_xml_name(name_start)?;
        if !self.char_at(name_end).is_some_and(|c| c == '>' || self.is_space(c)) {
            return self.skip_literal(name_end, "/>");
        }
        let name = &self.text[name_start..name_end];
        if name.eq_ignore_ascii_case("script") || name.eq_ignore_ascii_case("style") {
            self.is_in_script_or_style = name_start == self.offset + 1;
        }
        self.scan_attributes(name_end)
    }

    fn scan_xml_name(&self, at: usize) -> Option<usize> {
        self.char_at(at).filter(|c| c.is_ascii_alphabetic() || ":_".contains(*c))?;
        self.skip_at_least_one(at, |c| self.is_alphanumeric(c) || ":_.-".contains(c))
    }

    fn scan_comment(&mut self, at: usize) -> Option<usize> {
        let length = if self.has_no_comment_end_ahead { None } else { self.text[at..].find("-->") };
        self.has_no_comment_end_ahead = length.is_none();
        Some(at + length? + 3)
    }

    fn scan_attributes(&self, mut at: usize) -> Option<usize> {
        loop {
            at = self.end_of_run(at, |c| {
                c.is_ascii_alphanumeric() || "=-_#/:.&?%~".contains(c) || self.is_space(c)
            });
            match self.char_at(at)? {
                quote @ ('"' | '\'') => at = self.scan_quoted_value(at + 1, quote)?,
                _ => return self.skip_literal(at, ">"),
            }
        }
    }

    fn scan_quoted_value(&self, start: usize, quote: char) -> Option<usize> {
        let mut chars = self.text[start..].char_indices();
        loop {
            let mut next = chars.next()?;
            if next.1 == '\\' {
                // As in PostgreSQL, a backslash directly after an escaped character escapes nothing.
                next = chars.nth(1)?;
            }
            if next.1 == quote {
                return Some(start + next.0 + 1);
            }
        }
    }
}
