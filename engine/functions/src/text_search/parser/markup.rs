//! Tags, comments and entities of XML and HTML. Each function returns the end offset of what it scans.

use super::Tokens;

impl Tokens<'_> {
    pub(super) fn entity(&self) -> Option<usize> {
        let end = match self.text.as_bytes()[self.at + 1..] {
            [b'#', b'x' | b'X', ..] => self.skip_at_least_one(self.at + 3, |c| c.is_ascii_hexdigit()),
            [b'#', ..] => self.digits(self.at + 2),
            _ => self.xml_name(self.at + 1),
        };
        self.after_prefix(end?, ";")
    }

    pub(super) fn tag(&mut self) -> Option<usize> {
        let name_start = match self.text.as_bytes()[self.at + 1..] {
            [b'!', b'-', b'-', ..] => return self.comment(self.at + 4),
            [b'!', b'd' | b'D', ..] | [b'?', b'x', ..] => return self.attributes(self.at + 3),
            [b'/', letter, ..] if letter.is_ascii_alphabetic() => self.at + 2,
            _ => self.at + 1,
        };
        let name_end = self.xml_name(name_start)?;
        if !self.char(name_end).is_some_and(|c| c == '>' || self.is_space(c)) {
            return self.after_prefix(name_end, "/>");
        }
        let name = &self.text[name_start..name_end];
        if name.eq_ignore_ascii_case("script") || name.eq_ignore_ascii_case("style") {
            self.in_script = name_start == self.at + 1;
        }
        self.attributes(name_end)
    }

    fn xml_name(&self, at: usize) -> Option<usize> {
        self.char(at).filter(|c| c.is_ascii_alphabetic() || ":_".contains(*c))?;
        self.skip_at_least_one(at, |c| self.is_alphanumeric(c) || ":_.-".contains(c))
    }

    fn comment(&mut self, at: usize) -> Option<usize> {
        let length = if self.no_comment_ends { None } else { self.text[at..].find("-->") };
        self.no_comment_ends = length.is_none();
        Some(at + length? + 3)
    }

    fn attributes(&self, mut at: usize) -> Option<usize> {
        loop {
            at = self.end_of_run(at, |c| {
                c.is_ascii_alphanumeric() || "=-_#/:.&?%~".contains(c) || self.is_space(c)
            });
            match self.char(at)? {
                quote @ ('"' | '\'') => at = self.quoted(at + 1, quote)?,
                _ => return self.after_prefix(at, ">"),
            }
        }
    }

    fn quoted(&self, start: usize, quote: char) -> Option<usize> {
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
