//! Vectorised string functions.

use crate::evaluate::Column;
use crate::kernels::{comparison_for_function, satisfies};
use crate::repr::ArrowRepr;
use arrow::array::{AsArray, BooleanArray, Int32Array, StringViewArray};
use memchr::memmem::Finder;
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

/// Evaluates a function call with a kernel. Returns `None` if there is no kernel for it.
pub(crate) fn call_function(proc_oid: Oid, operands: &[Column]) -> Option<Column> {
    let [Column::PerRow(ArrowRepr::Text, texts), others @ ..] = operands else { return None };
    let texts = texts.as_string_view();
    let truths = match (proc_oid, others) {
        // length
        (1257 | 1317 | 1381, []) => {
            return Some(Column::PerRow(
                ArrowRepr::Int4,
                Arc::new(Int32Array::from_unary(texts, |text| text.chars().count() as i32)),
            ));
        }
        // substr and substring
        (
            877 | 936,
            &[Column::Constant(Datum::Int4(from @ 1..)), Column::Constant(Datum::Int4(count @ 0..))],
        ) => {
            let offset = |text: &str, chars: i32| {
                text.char_indices().nth(chars as usize).map_or(text.len(), |(at, _)| at)
            };
            let rests = texts.iter().map(|text| text.map(|text| &text[offset(text, from - 1)..]));
            let parts: StringViewArray =
                rests.map(|rest| rest.map(|rest| &rest[..offset(rest, count)])).collect();
            return Some(Column::PerRow(ArrowRepr::Text, Arc::new(parts)));
        }
        // cast from char(n) to text
        (401, []) => {
            let trimmed: StringViewArray =
                texts.iter().map(|text| text.map(|text| text.trim_end_matches(' '))).collect();
            return Some(Column::PerRow(ArrowRepr::Text, Arc::new(trimmed)));
        }
        // LIKE and NOT LIKE, of text and of char(n)
        (850 | 851 | 1631 | 1632, [Column::Constant(Datum::Text(pattern))]) => {
            let (pattern, is_like) = (LikePattern::parse(pattern)?, matches!(proc_oid, 850 | 1631));
            BooleanArray::from_unary(texts, |text| pattern.matches(text.as_bytes()) == is_like)
        }
        // equality of char(n); ordering is not handled, since it depends on the database's locale
        (1048 | 1053, [Column::Constant(Datum::Text(other))]) => {
            let (comparison, other) = (comparison_for_function(proc_oid)?, other.trim_end_matches(' '));
            BooleanArray::from_unary(texts, |text| {
                satisfies(comparison, text.trim_end_matches(' ').cmp(other))
            })
        }
        _ => return None,
    };
    Some(Column::PerRow(ArrowRepr::Bool, Arc::new(truths)))
}

/// A LIKE pattern whose only special character is `%`.
struct LikePattern<'a> {
    prefix: &'a [u8],
    middle_parts: Vec<Finder<'a>>,
    suffix: &'a [u8],
}

impl<'a> LikePattern<'a> {
    fn parse(pattern: &'a str) -> Option<Self> {
        let mut parts = pattern.split('%').map(str::as_bytes);
        let (prefix, suffix) = (parts.next()?, parts.next_back()?);
        (!pattern.contains(['_', '\\'])).then(|| LikePattern {
            prefix,
            middle_parts: parts.map(Finder::new).collect(),
            suffix,
        })
    }

    fn matches(&self, text: &[u8]) -> bool {
        let text = if self.prefix.is_empty() { Some(text) } else { text.strip_prefix(self.prefix) };
        let text =
            if self.suffix.is_empty() { text } else { text.and_then(|text| text.strip_suffix(self.suffix)) };
        text.and_then(|text| {
            self.middle_parts
                .iter()
                .try_fold(text, |rest, part| Some(&rest[part.find(rest)? + part.needle().len()..]))
        })
        .is_some()
    }
}
