//! Scanning of host names, URLs, e-mail addresses and file names for the text search parser. All of these tokens are
//! ASCII.

use super::{Kind, TokenKindAndEnd, Tokenizer};

/// A scanned host name: runs of letters and digits separated by a single `.`, `-` or `_`.
struct HostLabels {
    end_offset: usize,
    /// The end offset of the longest valid host name scanned so far, including any port. A host name must end in a dot
    /// followed by two or more letters.
    longest_host_end_offset: Option<usize>,
}

impl Tokenizer<'_> {
    pub(super) fn scan_address(&mut self) -> Option<TokenKindAndEnd> {
        if self.offset < self.min_host_token_offset {
            return None;
        }
        let labels = self.scan_host_labels(self.offset)?;
        if let Some(email) = self.scan_email_host(labels.end_offset) {
            return Some(email);
        }
        self.min_host_token_offset = labels.end_offset;
        let host_end = labels.longest_host_end_offset?;
        let in_url = |c: char| c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c);
        let Some(end) = self.skip_literal(host_end, "/").and_then(|at| self.skip_at_least_one(at, in_url))
        else {
            return Some((Kind::Host, host_end));
        };
        self.pending_url_parts.extend([(Kind::Host, host_end), (Kind::UrlPath, end)]);
        Some((Kind::Url, end))
    }

    /// Scans an `@` followed by a host.
    pub(super) fn scan_email_host(&self, at: usize) -> Option<TokenKindAndEnd> {
        Some((Kind::Email, self.scan_host_labels(self.skip_literal(at, "@")?)?.longest_host_end_offset?))
    }

    fn scan_host_labels(&self, start: usize) -> Option<HostLabels> {
        if self.skip_digits(start).and_then(|end| self.scan_exponent(end)).is_some() {
            return None;
        }
        let label = |at| self.skip_at_least_one(at, |c| c.is_ascii_alphanumeric());
        let (mut end, mut host_end) = (label(start)?, None);
        while let joint @ (b'.' | b'-' | b'_') = self.byte_at(end)
            && let Some(further) = label(end + 1)
        {
            let name = &self.text.as_bytes()[end + 1..further];
            end = further;
            if joint == b'.' && name.len() > 1 && name.iter().all(u8::is_ascii_alphabetic) {
                host_end = self.skip_literal(end, ":").and_then(|at| self.skip_digits(at)).or(Some(end));
            }
        }
        Some(HostLabels { end_offset: end, longest_host_end_offset: host_end })
    }

    /// Scans a file path. `start` is the offset of its first `/`, `.` or `~`, which either begins the token or directly
    /// follows a word.
    pub(super) fn scan_file_path(&mut self, start: usize) -> Option<TokenKindAndEnd> {
        let (mut at, mut is_whole) = match self.byte_at(start) {
            b'/' => (start, false),
            b'.' if start > self.offset => (self.scan_file_name(start + 1)?, true),
            b'.' if !matches!(self.byte_at(start + 1), b'.' | b'/') => return None,
            _ => self.scan_path_component(start)?,
        };
        let mut end = is_whole.then_some(at);
        while self.byte_at(at) == b'/'
            && at >= self.min_file_token_offset
            && let Some(step) = self.scan_path_component(at + 1)
        {
            (at, is_whole) = step;
            end = is_whole.then_some(at).or(end);
        }
        self.min_file_token_offset = self.min_file_token_offset.max(at);
        Some((Kind::File, end?))
    }

    /// Scans one path component. Returns its end and whether a path may end with it.
    fn scan_path_component(&self, at: usize) -> Option<(usize, bool)> {
        if let Some(end) = self.skip_literal(at, "..") {
            return self.char_at(end).is_none_or(|c| c == '/' || self.is_space(c)).then_some((end, true));
        }
        let name = at + usize::from(matches!(self.byte_at(at), b'.' | b'~'));
        self.scan_file_name(name).map(|end| (end, true)).or((name > at).then_some((name, false)))
    }

    fn scan_file_name(&self, start: usize) -> Option<usize> {
        let in_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        let piece = |at| (self.byte_at(at) != b'-').then(|| self.skip_at_least_one(at, in_name))?;
        std::iter::successors(piece(start), |end| piece(self.skip_literal(*end, ".")?)).last()
    }
}
