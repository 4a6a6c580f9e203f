//! `tsvector @@ tsquery` (PostgreSQL's `TS_execute` and `TS_phrase_execute`).
//!
//! Under a phrase operator, a subquery yields not only whether it matches but at which positions. Such a result may be
//! negated, meaning every position except the listed ones. Lexemes without positions make the result uncertain.

use crate::text_search::tsquery::{BinaryOperator, Node, QueryWord};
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
    UnknownWithoutPositions,
}

/// A document in which the words of a query can be looked up.
pub(crate) trait SearchableDocument {
    /// Whether the document contains the word.
    fn contains_word(&self, word: &QueryWord) -> bool;

    /// Returns the positions at which the word occurs.
    fn find_positions(&self, word: &QueryWord) -> PhraseMatch;
}

/// A wrapper around a `tsvector` that checks for interrupts during matching, and reports no more matches once one is
/// pending. Matching can be slow, because each prefix word in a query may match all of the vector's lexemes.
struct InterruptibleVector<'v> {
    vector: &'v TsVector,
    pending_interrupt: OnceCell<PgError>,
}

impl InterruptibleVector<'_> {
    fn is_not_interrupted(&self, word: &QueryWord) -> bool {
        if word.is_prefix
            && self.pending_interrupt.get().is_none()
            && let Err(error) = crate::interrupts::check()
        {
            self.pending_interrupt.get_or_init(|| error);
        }
        self.pending_interrupt.get().is_none()
    }
}

impl SearchableDocument for InterruptibleVector<'_> {
    fn contains_word(&self, word: &QueryWord) -> bool {
        self.is_not_interrupted(word)
            && matching_lexemes(self.vector, word).any(|lexeme| has_weight(lexeme, word))
    }

    fn find_positions(&self, word: &QueryWord) -> PhraseMatch {
        if self.is_not_interrupted(word) { find_word(self.vector, word) } else { PhraseMatch::No }
    }
}

/// Like [`matches()`], for a `tsvector`.
///
/// # Errors
/// Fails if the statement is interrupted.
pub(crate) fn vector_satisfies(vector: &TsVector, node: &Node) -> PgResult<bool> {
    let searched = InterruptibleVector { vector, pending_interrupt: OnceCell::new() };
    let is_match = matches(&searched, node);
    searched.pending_interrupt.into_inner().map_or(Ok(is_match), Err)
}

/// Whether the document satisfies the query.
#[recursive::recursive]
pub(crate) fn matches(document: &impl SearchableDocument, node: &Node) -> bool {
    match node {
        Node::Word(word) => document.contains_word(word),
        Node::Not(operand) => !matches(document, operand),
        Node::Binary(BinaryOperator::And, left, right) => matches(document, left) && matches(document, right),
        Node::Binary(BinaryOperator::Or, left, right) => matches(document, left) || matches(document, right),
        // A result that is uncertain because positions are missing counts as no match.
        Node::Binary(BinaryOperator::Phrase(_), ..) => {
            matches!(match_in_phrase(document, node), PhraseMatch::Yes(_))
        }
    }
}

/// Returns the lexemes whose text matches a query word, exactly or by prefix.
pub(crate) fn matching_lexemes<'v>(
    vector: &'v TsVector,
    word: &QueryWord,
) -> impl Iterator<Item = Lexeme<'v>> {
    let (text, found) = (word.text.as_bytes(), vector.find(&word.text));
    let most = if word.is_prefix { usize::MAX } else { usize::from(found.is_ok()) };
    let (Ok(first) | Err(first)) = found;
    vector.lexemes_from(first).take(most).take_while(move |lexeme| lexeme.bytes.starts_with(text))
}

/// Whether a lexeme has one of the query word's weights at any position. A lexeme without positions matches every
/// weight.
fn has_weight(lexeme: Lexeme<'_>, word: &QueryWord) -> bool {
    word.weight_mask == 0
        || !lexeme.has_positions()
        || lexeme.positions().any(|position| word.weight_mask & 1 << position.weight != 0)
}

fn find_word(vector: &TsVector, word: &QueryWord) -> PhraseMatch {
    let mut positions = Vec::new();
    for lexeme in matching_lexemes(vector, word) {
        if !lexeme.has_positions() {
            return PhraseMatch::UnknownWithoutPositions;
        }
        let wanted = |weight: u8| word.weight_mask == 0 || word.weight_mask & 1 << weight != 0;
        let places = lexeme.positions().filter(|position| wanted(position.weight));
        positions.extend(places.map(|position| i32::from(position.word_number)));
    }
    if positions.is_empty() {
        return PhraseMatch::No;
    }
    PhraseMatch::Yes(MatchPositions::for_word(positions))
}

/// Which positions to keep when two lists are merged.
#[derive(Clone, Copy)]
struct PositionMergeMode {
    keep_common: bool,
    keep_left_only: bool,
    keep_right_only: bool,
}

const KEEP_COMMON_POSITIONS: PositionMergeMode =
    PositionMergeMode { keep_common: true, keep_left_only: false, keep_right_only: false };
const KEEP_LEFT_ONLY_POSITIONS: PositionMergeMode =
    PositionMergeMode { keep_common: false, keep_left_only: true, keep_right_only: false };
const KEEP_RIGHT_ONLY_POSITIONS: PositionMergeMode =
    PositionMergeMode { keep_common: false, keep_left_only: false, keep_right_only: true };
const KEEP_ALL_POSITIONS: PositionMergeMode =
    PositionMergeMode { keep_common: true, keep_left_only: true, keep_right_only: true };

/// Merges two lists of positions, each shifted by an offset.
fn merge_positions(
    left: &MatchPositions,
    right: &MatchPositions,
    keep: PositionMergeMode,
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
                (b, keep.keep_common)
            }
            (Some(a), b) if b.is_none_or(|b| a < b) => {
                lefts.next();
                (a, keep.keep_left_only)
            }
            (_, Some(b)) => {
                rights.next();
                (b, keep.keep_right_only)
            }
            (Some(_), None) => unreachable!("a left position without a right one is taken above"),
        };
        if kept && at > 0 {
            merged.push(at);
        }
    }
}

/// Builds a phrase match result from a list of positions. An empty list means no match, unless `negated` is set.
fn match_at_positions(positions: Vec<i32>, negated: bool, width: i32) -> PhraseMatch {
    if positions.is_empty() && !negated {
        PhraseMatch::No
    } else {
        PhraseMatch::Yes(MatchPositions { positions, negated, width })
    }
}

#[recursive::recursive]
pub(super) fn match_in_phrase(document: &impl SearchableDocument, node: &Node) -> PhraseMatch {
    match node {
        Node::Word(word) => document.find_positions(word),
        Node::Not(operand) => match match_in_phrase(document, operand) {
            PhraseMatch::No => {
                PhraseMatch::Yes(MatchPositions { negated: true, ..MatchPositions::default() })
            }
            PhraseMatch::Yes(found) if !found.positions.is_empty() => {
                PhraseMatch::Yes(MatchPositions { negated: !found.negated, ..found })
            }
            PhraseMatch::Yes(_) => PhraseMatch::No,
            PhraseMatch::UnknownWithoutPositions => PhraseMatch::UnknownWithoutPositions,
        },
        Node::Binary(BinaryOperator::Or, left, right) => {
            match (match_in_phrase(document, left), match_in_phrase(document, right)) {
                (PhraseMatch::No, PhraseMatch::No) => PhraseMatch::No,
                (PhraseMatch::UnknownWithoutPositions, _) | (_, PhraseMatch::UnknownWithoutPositions) => {
                    PhraseMatch::UnknownWithoutPositions
                }
                (left, right) => {
                    let inside = |found| {
                        if let PhraseMatch::Yes(places) = found { places } else { MatchPositions::default() }
                    };
                    combine_or(&inside(left), &inside(right))
                }
            }
        }
        Node::Binary(join, left, right) => {
            let left = match match_in_phrase(document, left) {
                PhraseMatch::No => return PhraseMatch::No,
                found => found,
            };
            match (left, match_in_phrase(document, right)) {
                (_, PhraseMatch::No) => PhraseMatch::No,
                (PhraseMatch::Yes(left), PhraseMatch::Yes(right)) => combine_and(&left, &right, *join),
                _ => PhraseMatch::UnknownWithoutPositions,
            }
        }
    }
}

/// Returns the offsets to add to the left and right operands' match positions so that both line up with the end of the
/// wider match, and the width of the combined match.
fn alignment_offsets(left: &MatchPositions, right: &MatchPositions) -> (i32, i32, i32) {
    let width = left.width.max(right.width);
    (width - left.width, width - right.width, width)
}

fn combine_and(left: &MatchPositions, right: &MatchPositions, join: BinaryOperator) -> PhraseMatch {
    let (left_offset, right_offset, width) = match join {
        BinaryOperator::Phrase(distance) => {
            let distance = i32::from(distance);
            (distance + right.width, 0, distance + left.width + right.width)
        }
        _ => alignment_offsets(left, right),
    };
    let merged = |keep| merge_positions(left, right, keep, left_offset, right_offset);
    match (left.negated, right.negated) {
        (true, true) => match_at_positions(merged(KEEP_ALL_POSITIONS), true, width),
        (true, false) => match_at_positions(merged(KEEP_RIGHT_ONLY_POSITIONS), false, width),
        (false, true) => match_at_positions(merged(KEEP_LEFT_ONLY_POSITIONS), false, width),
        (false, false) => match_at_positions(merged(KEEP_COMMON_POSITIONS), false, width),
    }
}

fn combine_or(left: &MatchPositions, right: &MatchPositions) -> PhraseMatch {
    let (left_offset, right_offset, width) = alignment_offsets(left, right);
    let merged = |keep| merge_positions(left, right, keep, left_offset, right_offset);
    match (left.negated, right.negated) {
        (true, true) => match_at_positions(merged(KEEP_COMMON_POSITIONS), true, width),
        (true, false) => match_at_positions(merged(KEEP_LEFT_ONLY_POSITIONS), true, width),
        (false, true) => match_at_positions(merged(KEEP_RIGHT_ONLY_POSITIONS), true, width),
        (false, false) => match_at_positions(merged(KEEP_ALL_POSITIONS), false, width),
    }
}
