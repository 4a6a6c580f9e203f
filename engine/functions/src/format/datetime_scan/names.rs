//! Names of months and days in the language of `lc_time`.

use super::{ParsedFields, Scanner, set_field};
use crate::collation::Collation;
use crate::format::picture::{Field, FieldPiece};
use redoubt_error::PgResult;

impl ParsedFields {
    /// Parses a localized month or day name: the first of `names` that the text starts with, preferring an exact match
    /// of case.
    pub(super) fn parse_localized_name(
        &mut self,
        piece: &FieldPiece,
        s: &mut Scanner<'_>,
        names: &[&str],
        collation: Collation,
    ) -> PgResult<()> {
        let rest = s.rest;
        let start =
            |name: &str| rest.char_indices().nth(name.chars().count()).map_or(rest, |(at, _)| &rest[..at]);
        let folded = |text: &str| collation.lower(&collation.upper(text));
        let exact = names.iter().position(|name| rest.starts_with(*name));
        let found = exact.or_else(|| names.iter().position(|name| folded(start(name)) == folded(name)));
        let at = found.ok_or_else(|| s.no_matching_word_error(piece.name))?;
        s.advance(start(names[at]).len());
        let field = if matches!(piece.field, Field::Month | Field::Mon) {
            &mut self.month
        } else {
            &mut self.day_of_week
        };
        set_field(field, at as i32 + 1, piece.name)
    }
}
