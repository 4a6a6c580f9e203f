//! Hosts, URLs, e-mail addresses and file names. All are ASCII.

use super::{Kind, TokenMatch, Tokens};

/// A scanned host name: runs of letters and digits separated by a single `.`, `-` or `_`.
struct Labels {
    end: usize,
    /// The offset after the last label that can end a host name (two or more letters after a dot), or after its port.
    host_end: Option<usize>,
}

impl Tokens<'_> {
    pub(super) fn address(&mut self) -> Option<TokenMatch> {
        if self.at < self.no_host_before {
            return None;
        }
        let labels = self.labels(self.at)?;
        if let Some(email) = self.email(labels.end) {
            return Some(email);
        }
        self.no_host_before = labels.end;
        let host_end = labels.host_end?;
        let in_url = |c: char| c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c);
        let Some(end) = self.after_prefix(host_end, "/").and_then(|at| self.skip_at_least_one(at, in_url))
        else {
            return Some((Kind::Host, host_end));
        };
        self.parts.extend([(Kind::Host, host_end), (Kind::UrlPath, end)]);
        Some((Kind::Url, end))
    }

    /// Scans an `@` followed by a host.
    pub(super) fn email(&self, at: usize) -> Option<TokenMatch> {
        Some((Kind::Email, self.labels(self.after_prefix(at, "@")?)?.host_end?))
    }

    fn labels(&self, start: usize) -> Option<Labels> {
        if self.digits(start).and_then(|end| self.exponent(end)).is_some() {
            return None;
        }
        let label = |at| self.skip_at_least_one(at, |c| c.is_ascii_alphanumeric());
        let (mut end, mut host_end) = (label(start)?, None);
        while let joint @ (b'.' | b'-' | b'_') = self.byte(end)
            && let Some(further) = label(end + 1)
        {
            let name = &self.text.as_bytes()[end + 1..further];
            end = further;
            if joint == b'.' && name.len() > 1 && name.iter().all(u8::is_ascii_alphabetic) {
                host_end = self.after_prefix(end, ":").and_then(|at| self.digits(at)).or(Some(end));
            }
        }
        Some(Labels { end, host_end })
    }

    /// Scans a file path whose first `/`, `.` or `~` is at `start`, which is either the start of the token or the end
    /// of a word.
    pub(super) fn file(&mut self, start: usize) -> Option<TokenMatch> {
        let (mut at, mut is_whole) = match self.byte(start) {
            b'/' => (start, false),
            b'.' if start > self.at => (self.file_name(start + 1)?, true),
            b'.' if !matches!(self.byte(start + 1), b'.' | b'/') => return None,
            _ => self.path_step(start)?,
        };
        let mut end = is_whole.then_some(at);
        while self.byte(at) == b'/'
            && at >= self.no_file_before
            && let Some(step) = self.path_step(at + 1)
        {
            (at, is_whole) = step;
            end = is_whole.then_some(at).or(end);
        }
        self.no_file_before = self.no_file_before.max(at);
        Some((Kind::File, end?))
    }

    /// Scans one path component. Returns its end and whether a path may end with it.
    fn path_step(&self, at: usize) -> Option<(usize, bool)> {
        if let Some(end) = self.after_prefix(at, "..") {
            return self.char(end).is_none_or(|c| c == '/' || self.is_space(c)).then_some((end, true));
        }
        let name = at + usize::from(matches!(self.byte(at), b'.' | b'~'));
        self.file_name(name).map(|end| (end, true)).or((name > at).then_some((name, false)))
    }

    fn file_name(&self, start: usize) -> Option<usize> {
        let in_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        let piece = |at| (self.byte(at) != b'-').then(|| self.skip_at_least_one(at, in_name))?;
        std::iter::successors(piece(start), |end| piece(self.after_prefix(*end, ".")?)).last()
    }
}
