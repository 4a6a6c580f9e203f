//! Maps positions back to the original text of a body. With `standard_conforming_strings` off, the compiler reads a
//! rewritten, longer text in which string constants with backslash escapes are marked as escape strings.

use redoubt_error::{PgError, PgResult};
use redoubt_sql::lexer::BackslashSettings;
use redoubt_sql::plpgsql::tree::Fragment;
use std::borrow::Cow;

pub(super) struct OriginalBody<'a> {
    pub text: &'a str,
    escaped_literals: Vec<EscapedLiteral>,
}

/// A string constant with backslash escapes that was rewritten as an escape string (`E'...'`).
struct EscapedLiteral {
    /// The offset of the string constant's opening quote in the original text; `rewritten_offset` is its offset in the
    /// rewritten text.
    original_offset: usize,
    rewritten_offset: usize,
    warning: PgError,
}

impl<'a> OriginalBody<'a> {
    /// Scans a function body for string constants with backslash escapes. Returns the mapping of positions back to the
    /// original text, and the rewritten text to compile.
    pub fn rewrite(
        text: &'a str,
        escapes_in_plain_strings: bool,
    ) -> PgResult<(OriginalBody<'a>, Cow<'a, str>)> {
        let mut escaped_literals = Vec::new();
        let read = BackslashSettings { escapes_in_plain_strings, allows_backslash_quote: true }
            .rewrite_to_standard_strings(text, |warning, rewritten_offset| {
                escaped_literals.push(EscapedLiteral {
                    original_offset: warning.fields().position.unwrap_or(0),
                    rewritten_offset,
                    warning,
                });
            })?;
        Ok((OriginalBody { text, escaped_literals }, read))
    }

    /// Converts the position of an error or warning from the rewritten text to the original text.
    pub fn with_original_position(&self, report: PgError) -> PgError {
        if self.escaped_literals.is_empty() {
            return report;
        }
        let position = report.fields().position.map(|at| self.original_position(at));
        redoubt_analyze::without_position(report).at(position)
    }

    /// Returns the backslash escape warnings for the string constants in a range of the rewritten text. The warnings'
    /// positions refer to the original text.
    pub fn escape_warnings(&self, from: usize, bytes: usize) -> impl Iterator<Item = PgError> {
        let within = self
            .escaped_literals
            .iter()
            .filter(move |marked| (from..from + bytes).contains(&marked.rewritten_offset));
        within.map(|marked| marked.warning.clone())
    }

    /// Returns the backslash escape warnings for the string constants in an SQL fragment. The warnings quote the
    /// fragment, and their positions refer to it.
    pub fn fragment_escape_warnings(&self, piece: &Fragment) -> Vec<PgError> {
        let quoting = |warning: PgError| {
            let from = self.original_position(piece.pos);
            let text = self.text.get(from..self.original_position(piece.pos + piece.text.len()))?;
            let position = warning.fields().position?.checked_sub(from);
            Some(redoubt_analyze::without_position(warning).at(position).in_internal_query(text))
        };
        self.escape_warnings(piece.pos, piece.text.len()).filter_map(quoting).collect()
    }

    /// Converts an offset in the rewritten text to one in the original text. An offset inside text that was inserted to
    /// mark an escape string maps to that string's opening quote.
    fn original_position(&self, read_at: usize) -> usize {
        let (before, after) = self
            .escaped_literals
            .split_at(self.escaped_literals.partition_point(|marked| marked.rewritten_offset <= read_at));
        let at =
            before.last().map_or(read_at, |last| last.original_offset + (read_at - last.rewritten_offset));
        after.first().map_or(at, |next| at.min(next.original_offset))
    }
}
