//! Maps positions back to the original text of a body. With `standard_conforming_strings` off, the compiler reads a
//! rewritten, longer text in which string constants with backslash escapes are marked as escape strings.

use redoubt_error::{PgError, PgResult};
use redoubt_sql::lexer::Backslashes;
use redoubt_sql::plpgsql::tree::Fragment;
use std::borrow::Cow;

pub(super) struct Written<'a> {
    pub text: &'a str,
    marked: Vec<Marked>,
}

/// A string constant that was marked as an escape string.
struct Marked {
    /// The offsets of the constant's opening quote in the original text and in the rewritten text.
    written_at: usize,
    read_at: usize,
    warning: PgError,
}

impl<'a> Written<'a> {
    /// Scans a body for escapes. Returns the position mapping, and the rewritten text to compile.
    pub fn read(text: &'a str, escape_everywhere: bool) -> PgResult<(Written<'a>, Cow<'a, str>)> {
        let mut marked = Vec::new();
        let read =
            Backslashes { escape_everywhere, may_quote: true }.standardize(text, |warning, read_at| {
                marked.push(Marked { written_at: warning.fields().position.unwrap_or(0), read_at, warning });
            })?;
        Ok((Written { text, marked }, read))
    }

    /// Converts the position of an error or warning from the rewritten text to the original text.
    pub fn place(&self, report: PgError) -> PgError {
        if self.marked.is_empty() {
            return report;
        }
        let position = report.fields().position.map(|at| self.position(at));
        redoubt_analyze::without_position(report).at(position)
    }

    /// Returns the warnings for the constants in a range of the rewritten text. Their positions refer to the original
    /// text.
    pub fn warnings(&self, from: usize, bytes: usize) -> impl Iterator<Item = PgError> {
        let within = self.marked.iter().filter(move |marked| (from..from + bytes).contains(&marked.read_at));
        within.map(|marked| marked.warning.clone())
    }

    /// Returns the warnings for the constants in an SQL fragment. They quote the fragment, and their positions refer to
    /// it.
    pub fn warnings_of(&self, piece: &Fragment) -> Vec<PgError> {
        let quoting = |warning: PgError| {
            let from = self.position(piece.pos);
            let text = self.text.get(from..self.position(piece.pos + piece.text.len()))?;
            let position = warning.fields().position?.checked_sub(from);
            Some(redoubt_analyze::without_position(warning).at(position).in_internal_query(text))
        };
        self.warnings(piece.pos, piece.text.len()).filter_map(quoting).collect()
    }

    /// Converts an offset in the rewritten text to one in the original text. An offset inside an inserted marker maps
    /// to the constant's quote.
    fn position(&self, read_at: usize) -> usize {
        let (before, after) =
            self.marked.split_at(self.marked.partition_point(|marked| marked.read_at <= read_at));
        let at = before.last().map_or(read_at, |last| last.written_at + (read_at - last.read_at));
        after.first().map_or(at, |next| at.min(next.written_at))
    }
}
