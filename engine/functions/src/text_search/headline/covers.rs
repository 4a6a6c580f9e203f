//! Minimal covers: ranges of a text that satisfy a query and cannot be shortened at either end.

use super::HeadlineToken;
use crate::text_search::matching::{MatchPositions, PhraseMatch, match_in_phrase, matches};
use crate::text_search::tsquery::{BinaryOperator, Node};
use redoubt_error::PgResult;
use std::ops::Range;

/// Returns the minimal covers: the token ranges that satisfy the query and cannot be shortened at either end.
/// `token_indexes` gives the index of each matched token among all tokens.
pub(super) fn minimal_covers(
    matched: &[HeadlineToken<'_>],
    token_indexes: &[usize],
    query: &Node,
) -> PgResult<Vec<Range<usize>>> {
    let terms = required_positions(matched, query)?.unwrap_or_default();
    let (mut covers, mut from) = (Vec::new(), 0);
    while let Some((first, last)) = next_span_with_all_terms(&terms, from) {
        crate::interrupts::check()?;
        let [start, end] =
            [first, last + 1].map(|at| matched.partition_point(|piece| i32::from(piece.position) < at));
        if start < end && matches(&&matched[start..end], query) {
            covers.push(token_indexes[start]..token_indexes[end - 1] + 1);
        }
        from = first + 1;
    }
    Ok(covers)
}

/// Finds the next range of text positions, starting at `from`, in which every term of the query occurs. Returns its
/// first and last position.
fn next_span_with_all_terms(terms: &[MatchPositions], from: i32) -> Option<(i32, i32)> {
    let before = |term: &MatchPositions, limit: i32| term.positions.partition_point(|at| *at < limit);
    let last =
        terms.iter().try_fold(0, |last, term| Some(*term.positions.get(before(term, from))?.max(&last)))?;
    let starts =
        terms.iter().map(|term| term.positions[before(term, last + term.width + 1) - 1] - term.width);
    Some((starts.min()?.max(from), last))
}

/// Rewrites the query as an AND of terms, omitting negated ones, and returns the positions at which each term matches.
/// Returns `None` if the text does not match.
#[recursive::recursive]
fn required_positions(text: &[HeadlineToken<'_>], node: &Node) -> PgResult<Option<Vec<MatchPositions>>> {
    crate::interrupts::check()?;
    Ok(match node {
        Node::Not(operand) => (!matches(&text, operand)).then(Vec::new),
        Node::Binary(join @ (BinaryOperator::And | BinaryOperator::Or), left, right) => {
            match (join, required_positions(text, left)?, required_positions(text, right)?) {
                (BinaryOperator::Or, Some(left), Some(right)) if !left.is_empty() && !right.is_empty() => {
                    Some(union_positions_of_each_pair(&left, &right)?)
                }
                (_, Some(left), Some(right)) => Some(left.into_iter().chain(right).collect()),
                (BinaryOperator::Or, left, right) => left.or(right),
                _ => None,
            }
        }
        _ => match match_in_phrase(&text, node) {
            PhraseMatch::Yes(places) => Some(Vec::from_iter((!places.negated).then_some(places))),
            PhraseMatch::No | PhraseMatch::UnknownWithoutPositions => None,
        },
    })
}

fn union_positions_of_each_pair(
    left: &[MatchPositions],
    right: &[MatchPositions],
) -> PgResult<Vec<MatchPositions>> {
    let bytes = |terms: &[MatchPositions]| {
        size_of_val(terms) + terms.iter().map(|term| size_of_val(&term.positions[..])).sum::<usize>()
    };
    crate::limits::reserve_for_string(bytes(left) * right.len() + bytes(right) * left.len())?;
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
    pairs
        .map(|(a, b)| {
            crate::interrupts::check()?;
            Ok(MatchPositions {
                width: a.width.max(b.width),
                ..MatchPositions::for_word([&a.positions[..], &b.positions].concat())
            })
        })
        .collect()
}
