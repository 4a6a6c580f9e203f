//! `tsvector @@ tsquery` (PostgreSQL's `TS_execute` and `TS_phrase_execute`).
//!
//! Under a phrase operator, a subquery yields not only whether it matches but at which positions. Such a result may be
//! negated, meaning every position except the listed ones. Lexemes without positions make the result uncertain.

use crate::text_search::tsquery::{Join, Node, QueryWord};
use crate::text_search::tsvector::{Lexeme, TsVector};
use redoubt_error::{PgError, PgResult};
use std::cell::OnceCell;

/// The positions at which a subquery matches.
#[derive(Default)]
pub(crate) struct MatchPositions {
    /// The last position of each match, ascending.
    pub(super) positions: Vec<i32>,
    /// Whether the subquery matches at every position except those listed.
    pub(super) negated: bool,
    /// The distance from the first position of a match to its last.
    pub(super) width: i32,
}

impl MatchPositions {
    /// Builds the match positions of a single word.
    pub(crate) fn for_word(mut positions: Vec<i32>) -> MatchPositions {
        positions.sort_unstable();
        positions.dedup();
        MatchPositions { positions, ..MatchPositions::default() }
    }
}

pub(crate) enum PhraseMatch {
    No,
    Yes(MatchPositions),
    /// The result is unknown, because it depends on positions that the document lacks.
    Maybe,
}

/// A document in which the words of a query can be looked up.
pub(crate) trait Document {
    /// Whether the document contains the word.
    fn contains_word(&self, word: &QueryWord) -> bool;

    /// Returns the positions at which the word occurs.
    fn find(&self, word: &QueryWord) -> PhraseMatch;
}

/// A wrapper around a `tsvector` that checks for interrupts during matching, and reports no more matches once one is
/// pending. Matching can be slow, because each prefix word in a query may match all of the vector's lexemes.
struct InterruptibleVector<'v> {
    vector: &'v TsVector,
    interrupt: OnceCell<PgError>,
}

impl InterruptibleVector<'_> {
    fn may_search(&self, word: &QueryWord) -> bool {
        if word.prefix
            && self.interrupt.get().is_none()
            && let Err(error) = crate::interrupts::check()
        {
            self.interrupt.get_or_init(|| error);
        }
        self.interrupt.get().is_none()
    }
}

impl Document for InterruptibleVector<'_> {
    fn contains_word(&self, word: &QueryWord) -> bool {
        self.may_search(word) && candidates(self.vector, word).any(|lexeme| has_weight(lexeme, word))
    }

    fn find(&self, word: &QueryWord) -> PhraseMatch {
        if self.may_search(word) { find_word(self.vector, word) } else { PhraseMatch::No }
    }
}

/// Like [`matches`], for a `tsvector`.
///
/// # Errors
/// Fails if the statement is interrupted.
pub(crate) fn vector_satisfies(vector: &TsVector, node: &Node) -> PgResult<bool> {
    let searched = InterruptibleVector { vector, interrupt: OnceCell::new() };
    let is_match = matches(&searched, node);
    searched.interrupt.into_inner().map_or(Ok(is_match), Err)
}

/// Whether the document satisfies the query.
#[recursive::recursive]
pub(crate) fn matches(document: &impl Document, node: &Node) -> bool {
    match node {
        Node::Word(word) => document.contains_word(word),
        Node::Not(operand) => !matches(document, operand),
        Node::Join(Join::And, left, right) => matches(document, left) && matches(document, right),
        Node::Join(Join::Or, left, right) => matches(document, left) || matches(document, right),
        // A result that is uncertain because positions are missing counts as no match.
        Node::Join(Join::Phrase(_), ..) => matches!(find(document, node), PhraseMatch::Yes(_)),
    }
}

/// Returns the lexemes whose text matches a query word, exactly or by prefix.
pub(crate) fn candidates<'v>(vector: &'v TsVector, word: &QueryWord) -> impl Iterator<Item = &'v Lexeme> {
    let text = word.text.as_bytes();
    let start = vector.lexemes.partition_point(|lexeme| lexeme.text.as_bytes() < text);
    let len = vector.lexemes[start..]
        .iter()
        .take_while(|lexeme| {
            let found = lexeme.text.as_bytes();
            if word.prefix { found.starts_with(text) } else { found == text }
        })
        .count();
    vector.lexemes[start..start + len].iter()
}

/// Whether a lexeme has one of the query word's weights at any position. A lexeme without positions matches every
/// weight.
fn has_weight(lexeme: &Lexeme, word: &QueryWord) -> bool {
    word.weights == 0
        || lexeme.positions.is_empty()
        || lexeme.positions.iter().any(|position| word.weights & 1 << position.weight != 0)
}

fn find_word(vector: &TsVector, word: &QueryWord) -> PhraseMatch {
    let mut positions = Vec::new();
    for lexeme in candidates(vector, word) {
        if lexeme.positions.is_empty() {
            return PhraseMatch::Maybe;
        }
        let wanted = |weight: u8| word.weights == 0 || word.weights & 1 << weight != 0;
        let places = lexeme.positions.iter().filter(|position| wanted(position.weight));
        positions.extend(places.map(|position| i32::from(position.at)));
    }
    if positions.is_empty() {
        return PhraseMatch::No;
    }
    PhraseMatch::Yes(MatchPositions::for_word(positions))
}

/// Which positions to keep when two lists are merged.
#[derive(Clone, Copy)]
struct MergeMode {
    both: bool,
    left_only: bool,
    right_only: bool,
}

const BOTH: MergeMode = MergeMode { both: true, left_only: false, right_only: false };
const LEFT_ONLY: MergeMode = MergeMode { both: false, left_only: true, right_only: false };
const RIGHT_ONLY: MergeMode = MergeMode { both: false, left_only: false, right_only: true };
const ALL: MergeMode = MergeMode { both: true, left_only: true, right_only: true };

/// Merges two lists of positions, each shifted by an offset.
fn merge(
    left: &MatchPositions,
    right: &MatchPositions,
    keep: MergeMode,
    left_offset: i32,
    right_offset: i32,
) -> Vec<i32> {
    let mut lefts = left.positions.iter().map(|at| at + left_offset).peekable();
    let mut rights = right.positions.iter().map(|at| at + right_offset).peekable();
    let mut merged = Vec::new();
    loop {
        let (at, kept) = match (lefts.peek().copied(), rights.peek().copied()) {
            (None, None) => return merged,
            (Some(a), Some(b)) if a == b => {
                lefts.next();
                rights.next();
                (b, keep.both)
            }
            (Some(a), b) if b.is_none_or(|b| a < b) => {
                lefts.next();
                (a, keep.left_only)
            }
            (_, Some(b)) => {
                rights.next();
                (b, keep.right_only)
            }
            (Some(_), None) => unreachable!("a left position without a right one is taken above"),
        };
        if kept && at > 0 {
            merged.push(at);
        }
    }
}

/// Builds a result from a list of positions. An empty list that is not negated means no match.
fn match_at_positions(positions: Vec<i32>, negated: bool, width: i32) -> PhraseMatch {
    if positions.is_empty() && !negated {
        PhraseMatch::No
    } else {
        PhraseMatch::Yes(MatchPositions { positions, negated, width })
    }
}

#[recursive::recursive]
pub(super) fn find(document: &impl Document, node: &Node) -> PhraseMatch {
    match node {
        Node::Word(word) => document.find(word),
        Node::Not(operand) => match find(document, operand) {
            PhraseMatch::No => {
                PhraseMatch::Yes(MatchPositions { negated: true, ..MatchPositions::default() })
            }
            PhraseMatch::Yes(found) if !found.positions.is_empty() => {
                PhraseMatch::Yes(MatchPositions { negated: !found.negated, ..found })
            }
            PhraseMatch::Yes(_) => PhraseMatch::No,
            PhraseMatch::Maybe => PhraseMatch::Maybe,
        },
        Node::Join(Join::Or, left, right) => match (find(document, left), find(document, right)) {
            (PhraseMatch::No, PhraseMatch::No) => PhraseMatch::No,
            (PhraseMatch::Maybe, _) | (_, PhraseMatch::Maybe) => PhraseMatch::Maybe,
            (left, right) => {
                let inside = |found| {
                    if let PhraseMatch::Yes(places) = found { places } else { MatchPositions::default() }
                };
                combine_or(&inside(left), &inside(right))
            }
        },
        Node::Join(join, left, right) => {
            let left = match find(document, left) {
                PhraseMatch::No => return PhraseMatch::No,
                found => found,
            };
            match (left, find(document, right)) {
                (_, PhraseMatch::No) => PhraseMatch::No,
                (PhraseMatch::Yes(left), PhraseMatch::Yes(right)) => combine_and(&left, &right, *join),
                _ => PhraseMatch::Maybe,
            }
        }
    }
}

/// Returns the offsets that align two operands' positions with the end of the wider one, and the resulting width.
fn alignment(left: &MatchPositions, right: &MatchPositions) -> (i32, i32, i32) {
    let width = left.width.max(right.width);
    (width - left.width, width - right.width, width)
}

fn combine_and(left: &MatchPositions, right: &MatchPositions, join: Join) -> PhraseMatch {
    let (left_offset, right_offset, width) = match join {
        Join::Phrase(distance) => {
            let distance = i32::from(distance);
            (distance + right.width, 0, distance + left.width + right.width)
        }
        _ => alignment(left, right),
    };
    let merged = |keep| merge(left, right, keep, left_offset, right_offset);
    match (left.negated, right.negated) {
        (true, true) => match_at_positions(merged(ALL), true, width),
        (true, false) => match_at_positions(merged(RIGHT_ONLY), false, width),
        (false, true) => match_at_positions(merged(LEFT_ONLY), false, width),
        (false, false) => match_at_positions(merged(BOTH), false, width),
    }
}

fn combine_or(left: &MatchPositions, right: &MatchPositions) -> PhraseMatch {
    let (left_offset, right_offset, width) = alignment(left, right);
    let merged = |keep| merge(left, right, keep, left_offset, right_offset);
    match (left.negated, right.negated) {
        (true, true) => match_at_positions(merged(BOTH), true, width),
        (true, false) => match_at_positions(merged(LEFT_ONLY), true, width),
        (false, true) => match_at_positions(merged(RIGHT_ONLY), true, width),
        (false, false) => match_at_positions(merged(ALL), false, width),
    }
}
