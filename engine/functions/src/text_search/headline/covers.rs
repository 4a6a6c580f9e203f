//! Minimal covers: ranges of a text that satisfy a query and cannot be shortened at either end.

use super::Piece;
use crate::text_search::matching::{Found, Places, find, matches};
use crate::text_search::tsquery::{Join, Node};
use redoubt_error::PgResult;
use std::ops::Range;

/// Returns the minimal covers. `token_indexes` gives the index of each matched token among all tokens.
pub(super) fn minimal(matched: &[Piece<'_>], places: &[usize], query: &Node) -> PgResult<Vec<Range<usize>>> {
    let terms = required(matched, query)?.unwrap_or_default();
    let (mut covers, mut from) = (Vec::new(), 0);
    while let Some((first, last)) = next_span(&terms, from) {
        crate::interrupts::check()?;
        let [start, end] =
            [first, last + 1].map(|at| matched.partition_point(|piece| i32::from(piece.at) < at));
        if start < end && matches(&&matched[start..end], query) {
            covers.push(places[start]..places[end - 1] + 1);
        }
        from = first + 1;
    }
    Ok(covers)
}

/// Returns the first and last position of the next range in which every term occurs.
fn next_span(terms: &[Places], from: i32) -> Option<(i32, i32)> {
    let before = |term: &Places, limit: i32| term.positions.partition_point(|at| *at < limit);
    let last =
        terms.iter().try_fold(0, |last, term| Some(*term.positions.get(before(term, from))?.max(&last)))?;
    let starts =
        terms.iter().map(|term| term.positions[before(term, last + term.width + 1) - 1] - term.width);
    Some((starts.min()?.max(from), last))
}

/// Returns the positions of each term of the query's conjunctive form, omitting negated terms, or `None` if the text
/// does not match.
#[recursive::recursive]
fn required(text: &[Piece<'_>], node: &Node) -> PgResult<Option<Vec<Places>>> {
    crate::interrupts::check()?;
    Ok(match node {
        Node::Not(operand) => (!matches(&text, operand)).then(Vec::new),
        Node::Join(join @ (Join::And | Join::Or), left, right) => {
            match (join, required(text, left)?, required(text, right)?) {
                (Join::Or, Some(left), Some(right)) if !left.is_empty() && !right.is_empty() => {
                    Some(unions(&left, &right)?)
                }
                (_, Some(left), Some(right)) => Some(left.into_iter().chain(right).collect()),
                (Join::Or, left, right) => left.or(right),
                _ => None,
            }
        }
        _ => match find(&text, node) {
            Found::Yes(places) => Some(Vec::from_iter((!places.negated).then_some(places))),
            Found::No | Found::Maybe => None,
        },
    })
}

fn unions(left: &[Places], right: &[Places]) -> PgResult<Vec<Places>> {
    let bytes = |terms: &[Places]| {
        size_of_val(terms) + terms.iter().map(|term| size_of_val(&term.positions[..])).sum::<usize>()
    };
    crate::limits::claim_string(bytes(left) * right.len() + bytes(right) * left.len())?;
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
    pairs
        .map(|(a, b)| {
            crate::interrupts::check()?;
            Ok(Places {
                width: a.width.max(b.width),
                ..Places::of_word([&a.positions[..], &b.positions].concat())
            })
        })
        .collect()
}
