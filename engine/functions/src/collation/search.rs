//! Substring search and LIKE under nondeterministic collations.
//!
//! Under such a collation, equal strings may differ in length, so every substring has to be tried.

use super::{Collator, check_deterministic, equality_collator};
use crate::CallContext;
use crate::text::like::trailing_escape_error;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use std::collections::BTreeSet;
use std::ops::Range;

/// Returns the collator that a substring search must use, or `None` if comparing bytes is enough.
#[inline]
pub(crate) fn substring_search_collator(
    ctx: &CallContext<'_>,
    purpose: &str,
) -> PgResult<Option<&'static Collator>> {
    if Behavior::ExtendedCollations.is_enabled() {
        equality_collator(ctx.env, ctx.collation)
    } else {
        check_deterministic(ctx, purpose).map(|()| None)
    }
}

impl Collator {
    /// Finds the first non-empty substring that equals `part`. If several start at the same position, returns the
    /// longest.
    pub(crate) fn find(&self, text: &str, part: &str) -> PgResult<Option<Range<usize>>> {
        for (start, _) in text.char_indices() {
            if let Some(end) = self.match_end_offsets(text, start, part)?.pop().filter(|end| *end > start) {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Splits `text` at each occurrence of `separator`.
    pub(crate) fn split<'t>(&self, mut text: &'t str, separator: &str) -> PgResult<Vec<&'t str>> {
        let mut fields = Vec::new();
        while let Some(found) = self.find(text, separator)? {
            fields.push(&text[..found.start]);
            text = &text[found.end..];
        }
        fields.push(text);
        Ok(fields)
    }

    /// Evaluates LIKE. The literal text between wildcards is compared as a whole, and `_` matches one code point.
    pub(crate) fn like(&self, text: &str, pattern: &str) -> PgResult<bool> {
        // The offsets in the text at which the pattern so far can end.
        let mut reached = BTreeSet::from([0]);
        let mut pattern = pattern.chars().peekable();
        while let (Some(&first), Some(&next)) = (reached.first(), pattern.peek()) {
            crate::interrupts::check()?;
            if pattern.next_if(|c| matches!(c, '%' | '_')).is_some() {
                reached = match next {
                    '%' => char_boundaries(text, first).collect(),
                    _ => reached.iter().filter_map(|at| char_boundaries(text, *at).nth(1)).collect(),
                };
                continue;
            }
            let mut literal = String::new();
            while let Some(c) = pattern.next_if(|c| !matches!(c, '%' | '_')) {
                literal.push(if c == '\\' { pattern.next().ok_or_else(trailing_escape_error)? } else { c });
            }
            let starts = std::mem::take(&mut reached).into_iter().filter(|start| *start < text.len());
            for start in starts {
                crate::interrupts::check()?;
                if pattern.peek().is_some() {
                    reached.extend(self.match_end_offsets(text, start, &literal)?);
                } else if self.compare(&text[start..], &literal).is_eq() {
                    return Ok(true);
                }
            }
        }
        Ok(reached.contains(&text.len()))
    }

    fn match_end_offsets(&self, text: &str, start: usize, part: &str) -> PgResult<Vec<usize>> {
        let mut ends = Vec::new();
        for end in char_boundaries(text, start) {
            crate::interrupts::check()?;
            if self.compare(&text[start..end], part).is_eq() {
                ends.push(end);
            }
        }
        Ok(ends)
    }
}

fn char_boundaries(text: &str, from: usize) -> impl Iterator<Item = usize> {
    (from..=text.len()).filter(|at| text.is_char_boundary(*at))
}
