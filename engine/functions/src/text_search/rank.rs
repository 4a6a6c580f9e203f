//! `ts_rank` and `ts_rank_cd`: how well a vector satisfies a query (PostgreSQL's `tsrank.c`).
//!
//! `ts_rank` scores how often words occur and, for AND, how close together they are. `ts_rank_cd` is cover density
//! ranking (Clarke, Cormack and Tudhope, "Relevance Ranking for One to Three Term Queries", 1999), based on the
//! shortest ranges of the text that satisfy the query. Both use the same mixture of `f32` and `f64` as PostgreSQL, so
//! that results match exactly.

use crate::args::builtins;
use crate::text_search::matching::{
    MatchPositions, PhraseMatch, SearchableDocument, matches, matching_lexemes,
};
use crate::text_search::tsquery::{BinaryOperator, Node, QueryWord, TsQuery};
use crate::text_search::tsvector::{Lexeme, MAX_POSITION, Position, TsVector};
use crate::{ArrayValue, Datum, interrupts};
use redoubt_error::{PgError, PgResult, code};
use smallvec::SmallVec;
use std::ptr;
use std::sync::LazyLock;

/// The default scores of the weights D, C, B and A.
const DEFAULT_WEIGHTS: [f32; 4] = [0.1, 0.2, 0.4, 1.0];

/// Bits of the argument `normalization`.
mod method {
    /// Normalization flag: divide the rank by 1 + the logarithm of the document's length.
    pub(super) const DIVIDE_BY_LOG_LENGTH: i32 = 1;
    /// Normalization flag: divide the rank by the document's length.
    pub(super) const DIVIDE_BY_LENGTH: i32 = 2;
    /// Normalization flag: divide the rank by the mean harmonic distance between covers, the shortest ranges of text
    /// that satisfy the query.
    pub(super) const DIVIDE_BY_COVER_DISTANCE: i32 = 4;
    /// Normalization flag: divide the rank by the number of lexemes.
    pub(super) const DIVIDE_BY_LEXEME_COUNT: i32 = 8;
    /// Normalization flag: divide the rank by 1 + the logarithm of the number of lexemes.
    pub(super) const DIVIDE_BY_LOG_LEXEME_COUNT: i32 = 16;
    /// Normalization flag: divide the rank by itself + 1.
    pub(super) const DIVIDE_BY_RANK_PLUS_ONE: i32 = 32;
}

/// Reads the `weights` argument of `ts_rank`. A negative entry selects the default weight.
fn parse_rank_weights(array: &ArrayValue) -> PgResult<[f32; 4]> {
    let wrong = |message: &str| Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message));
    if array.dims.len() != 1 {
        return wrong("array of weight must be one-dimensional");
    }
    if array.elems.len() < DEFAULT_WEIGHTS.len() {
        return wrong("array of weight is too short");
    }
    if array.elems.iter().any(Datum::is_null) {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "array of weight must not contain nulls"));
    }
    let mut weights = DEFAULT_WEIGHTS;
    for (weight, elem) in weights.iter_mut().zip(&array.elems) {
        let given = elem.as_float4()?;
        if given >= 0.0 {
            *weight = given;
        }
        if *weight > 1.0 {
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "weight out of range"));
        }
    }
    Ok(weights)
}

/// Returns the document's length: the number of positions, counting a lexeme without positions as one.
fn document_length(vector: &TsVector) -> usize {
    vector.lexemes().map(|lexeme| lexeme.positions().len().max(1)).sum()
}

type QueryWords<'q> = SmallVec<&'q QueryWord, 8>;

/// Collects the words of a query in PostgreSQL's storage order, with right operands first.
#[recursive::recursive]
fn collect_query_words<'q>(node: &'q Node, words: &mut QueryWords<'q>) {
    match node {
        Node::Word(word) => words.push(word),
        Node::Not(operand) => collect_query_words(operand, words),
        Node::Binary(_, left, right) => {
            collect_query_words(right, words);
            collect_query_words(left, words);
        }
    }
}

/// Returns the words of a query, sorted and without duplicates.
fn unique_words(node: &Node) -> QueryWords<'_> {
    let mut words = QueryWords::new();
    collect_query_words(node, &mut words);
    words.sort_by(|a, b| a.text.as_bytes().cmp(b.text.as_bytes()));
    words.dedup_by(|later, first| later.text == first.text);
    words
}

/// Returns the score factor for two words at the given distance.
fn distance_score(distance: i32) -> f32 {
    static SCORES: LazyLock<[f32; 101]> = LazyLock::new(|| {
        std::array::from_fn(|distance| (1.0 / (1.005 + 0.05 * libm::exp(distance as f64 / 1.5 - 2.0))) as f32)
    });
    SCORES.get(distance as usize).copied().unwrap_or(1e-30)
}

/// Returns the positions of a lexeme. For one without recorded positions, it returns a position that is far from all
/// real ones.
fn positions_or_default(lexeme: Lexeme<'_>) -> impl Iterator<Item = Position> {
    let default = Position { word_number: MAX_POSITION, weight: 0 };
    lexeme.positions().chain((!lexeme.has_positions()).then_some(default))
}

fn rank_and_query(weights: &[f32; 4], vector: &TsVector, node: &Node) -> PgResult<f32> {
    let words = unique_words(node);
    if words.len() < 2 {
        return rank_or_query(weights, vector, node);
    }
    let weight = |position: Position| weights[usize::from(position.weight)];
    let mut result = -1.0_f32;
    let mut found: SmallVec<Option<Lexeme<'_>>, 8> = std::iter::repeat_n(None, words.len()).collect();
    for (at, word) in words.iter().enumerate() {
        for here in matching_lexemes(vector, word) {
            found[at] = Some(here);
            for there in found[..at].iter().flatten() {
                interrupts::check()?;
                let unknown = !here.has_positions() || !there.has_positions();
                for a in positions_or_default(here) {
                    for b in positions_or_default(*there) {
                        let mut distance = i32::from(a.word_number.abs_diff(b.word_number));
                        if distance == 0 && !unknown {
                            continue;
                        }
                        if distance == 0 {
                            distance = i32::from(MAX_POSITION) + 1;
                        }
                        let product = weight(a) * weight(b) * distance_score(distance);
                        let current = f64::from(product).sqrt() as f32;
                        result = if result < 0.0 {
                            current
                        } else {
                            (1.0 - (1.0 - f64::from(result)) * (1.0 - f64::from(current))) as f32
                        };
                    }
                }
            }
        }
    }
    Ok(result)
}

fn rank_or_query(weights: &[f32; 4], vector: &TsVector, node: &Node) -> PgResult<f32> {
    /// The sum of 1/n² over all n. However often a word occurs, the weighted sum of its occurrences stays below this
    /// limit.
    const SUM_OF_INVERSE_SQUARES: f64 = 1.644_934_066_85;
    let words = unique_words(node);
    let mut result = 0.0_f32;
    for lexeme in words.iter().flat_map(|word| matching_lexemes(vector, word)) {
        interrupts::check()?;
        let of_positions = positions_or_default(lexeme).map(|position| weights[usize::from(position.weight)]);
        let (mut sum, mut best, mut best_at) = (0.0_f32, -1.0_f32, 0);
        for (at, weight) in of_positions.enumerate() {
            sum += weight / ((at + 1) * (at + 1)) as f32;
            if weight > best {
                (best, best_at) = (weight, at);
            }
        }
        let counted = best + sum - best / ((best_at + 1) * (best_at + 1)) as f32;
        result = (f64::from(result) + f64::from(counted) / SUM_OF_INVERSE_SQUARES) as f32;
    }
    Ok(if words.is_empty() { result } else { result / words.len() as f32 })
}

fn rank(weights: &[f32; 4], vector: &TsVector, query: &TsQuery, normalization: i32) -> PgResult<f32> {
    let (Some(node), lexemes) = (&query.0, vector.lexemes().len()) else { return Ok(0.0) };
    if lexemes == 0 {
        return Ok(0.0);
    }
    let mut result = match node {
        Node::Binary(BinaryOperator::And | BinaryOperator::Phrase(_), ..) => {
            rank_and_query(weights, vector, node)
        }
        _ => rank_or_query(weights, vector, node),
    }?;
    if result < 0.0 {
        result = 1e-20;
    }
    let by_logarithm =
        |result: f32, count: usize| (f64::from(result) / (((count + 1) as f64).ln() / 2.0_f64.ln())) as f32;
    if normalization & method::DIVIDE_BY_LOG_LENGTH != 0 {
        result = by_logarithm(result, document_length(vector));
    }
    if normalization & method::DIVIDE_BY_LENGTH != 0 {
        result /= document_length(vector) as f32;
    }
    if normalization & method::DIVIDE_BY_LEXEME_COUNT != 0 {
        result /= lexemes as f32;
    }
    if normalization & method::DIVIDE_BY_LOG_LEXEME_COUNT != 0 {
        result = by_logarithm(result, lexemes);
    }
    if normalization & method::DIVIDE_BY_RANK_PLUS_ONE != 0 {
        result /= result + 1.0;
    }
    Ok(result)
}

/// A position in the text at which query words occur.
struct QueryWordOccurrence {
    position: Position,
    /// The indexes of the query words that occur at this position.
    word_indexes: SmallVec<usize, 2>,
}

/// A candidate cover for `ts_rank_cd`: the query words that occur in a range of the text, with their positions.
struct CoverCandidate<'q> {
    /// The query's words, each with its index in `positions_by_word`. They are sorted by memory address, for binary
    /// search.
    words: Vec<(&'q QueryWord, usize)>,
    /// For each query word, the positions at which it occurs in the range, in no particular order.
    positions_by_word: Vec<Vec<i32>>,
}

impl CoverCandidate<'_> {
    fn clear(&mut self) {
        self.positions_by_word.iter_mut().for_each(Vec::clear);
    }

    fn add_hit(&mut self, entry: &QueryWordOccurrence) {
        for word in &entry.word_indexes {
            self.positions_by_word[*word].push(i32::from(entry.position.word_number));
        }
    }

    fn word_positions(&self, word: &QueryWord) -> &[i32] {
        let at = self.words.binary_search_by_key(&ptr::from_ref(word), |(known, _)| ptr::from_ref(*known));
        at.map_or(&[], |at| &self.positions_by_word[self.words[at].1])
    }
}

impl SearchableDocument for CoverCandidate<'_> {
    fn contains_word(&self, word: &QueryWord) -> bool {
        !self.word_positions(word).is_empty()
    }

    fn find_positions(&self, word: &QueryWord) -> PhraseMatch {
        match self.word_positions(word) {
            [] => PhraseMatch::No,
            positions => PhraseMatch::Yes(MatchPositions::for_word(positions.to_vec())),
        }
    }
}

/// Returns every position in the text at which a query word occurs, in order.
fn find_query_hits(vector: &TsVector, words: &[&QueryWord]) -> PgResult<Vec<QueryWordOccurrence>> {
    let mut found: Vec<(Position, *const u8, usize)> = Vec::new();
    for (number, word) in words.iter().enumerate() {
        for lexeme in matching_lexemes(vector, word) {
            interrupts::check()?;
            let wanted =
                |position: &Position| word.weight_mask == 0 || word.weight_mask & 1 << position.weight != 0;
            let places = lexeme.positions().filter(wanted);
            found.extend(places.map(|position| (position, lexeme.bytes.as_ptr(), number)));
        }
    }
    found.sort_by_key(|(position, lexeme, _)| (position.word_number, position.weight, *lexeme));
    let mut entries: Vec<QueryWordOccurrence> = Vec::new();
    let mut last = None;
    for (position, lexeme, word) in found {
        match entries.last_mut() {
            Some(entry) if last == Some((position.word_number, position.weight, lexeme)) => {
                entry.word_indexes.push(word)
            }
            _ => entries.push(QueryWordOccurrence { position, word_indexes: SmallVec::from([word]) }),
        }
        last = Some((position.word_number, position.weight, lexeme));
    }
    Ok(entries)
}

/// A minimal range of the text that satisfies the query, given by the indexes of its first and last
/// [`QueryWordOccurrence`].
struct Cover {
    first_hit: usize,
    last_hit: usize,
    /// The index, among the occurrences of query words in the text, at which the search for the next matching range
    /// starts.
    next_search_start: usize,
}

/// Finds the first minimal range of text that satisfies the query (a cover). The search begins at index `start` in the
/// list of query word occurrences.
fn next_cover(
    entries: &[QueryWordOccurrence],
    node: &Node,
    candidate: &mut CoverCandidate<'_>,
    mut start: usize,
) -> PgResult<Option<Cover>> {
    // Adds entries in the given order, and returns the first one at which they together satisfy the query.
    let mut satisfied_at = |places: &mut dyn Iterator<Item = usize>| -> PgResult<Option<usize>> {
        candidate.clear();
        for at in places {
            interrupts::check()?;
            candidate.add_hit(&entries[at]);
            if matches(candidate, node) {
                return Ok(Some(at));
            }
        }
        Ok(None)
    };
    while let Some(last_hit) = satisfied_at(&mut (start..entries.len()))? {
        if let Some(first_hit) = satisfied_at(&mut (start..=last_hit).rev())? {
            return Ok(Some(Cover { first_hit, last_hit, next_search_start: first_hit + 1 }));
        }
        start += 1;
    }
    Ok(None)
}

fn cover_density_rank(
    weights: &[f32; 4],
    vector: &TsVector,
    query: &TsQuery,
    normalization: i32,
) -> PgResult<f32> {
    let Some(node) = &query.0 else { return Ok(0.0) };
    let mut words = QueryWords::new();
    collect_query_words(node, &mut words);
    let entries = find_query_hits(vector, &words)?;
    if entries.is_empty() {
        return Ok(0.0);
    }
    let mut stretch = CoverCandidate {
        positions_by_word: vec![Vec::new(); words.len()],
        words: words.into_iter().zip(0..).collect(),
    };
    stretch.words.sort_unstable_by_key(|(word, _)| ptr::from_ref(*word));
    let place = |at: usize| f64::from(entries[at].position.word_number);
    let (mut result, mut inverse_distances, mut before, mut covers) = (0.0_f64, 0.0_f64, 0.0_f64, 0_u32);
    let mut start = 0;
    while let Some(found) = next_cover(&entries, node, &mut stretch, start)? {
        let inside = &entries[found.first_hit..=found.last_hit];
        let inverse_weights: f64 =
            inside.iter().map(|entry| 1.0 / f64::from(weights[usize::from(entry.position.weight)])).sum();
        let density = inside.len() as f64 / inverse_weights;
        let width = place(found.last_hit) - place(found.first_hit);
        let steps = found.last_hit - found.first_hit;
        // If positions are clamped at their maximum, half of the cover is assumed to be noise words.
        let noise = if width < steps as f64 { (steps / 2) as f64 } else { width - steps as f64 };
        result += density / (1.0 + noise);
        let centre = (place(found.last_hit) + place(found.first_hit)) / 2.0;
        if covers > 0 && centre > before {
            inverse_distances += 1.0 / (centre - before);
        }
        before = centre;
        covers += 1;
        start = found.next_search_start;
    }
    let (length, lexemes) = (|| document_length(vector) as f64, vector.lexemes().len() as f64);
    if normalization & method::DIVIDE_BY_LOG_LENGTH != 0 {
        result /= (length() + 1.0).ln();
    }
    if normalization & method::DIVIDE_BY_LENGTH != 0 {
        result /= length();
    }
    if normalization & method::DIVIDE_BY_COVER_DISTANCE != 0 && covers > 0 && inverse_distances > 0.0 {
        result /= f64::from(covers) / inverse_distances;
    }
    if normalization & method::DIVIDE_BY_LEXEME_COUNT != 0 {
        result /= lexemes;
    }
    if normalization & method::DIVIDE_BY_LOG_LEXEME_COUNT != 0 {
        result /= (lexemes + 1.0).ln() / 2.0_f64.ln();
    }
    if normalization & method::DIVIDE_BY_RANK_PLUS_ONE != 0 {
        result /= result + 1.0;
    }
    Ok(result as f32)
}

/// The four forms of a ranking function: with and without weights, with and without normalization.
macro_rules! forms {
    ($($rank:ident: $plain:ident $normalized:ident $weighted:ident $both:ident;)*) => {$(
        fn $plain(vector: &TsVector, query: &TsQuery) -> PgResult<f32> {
            $rank(&DEFAULT_WEIGHTS, vector, query, 0)
        }
        fn $normalized(vector: &TsVector, query: &TsQuery, method: i32) -> PgResult<f32> {
            $rank(&DEFAULT_WEIGHTS, vector, query, method)
        }
        fn $weighted(weights: &ArrayValue, vector: &TsVector, query: &TsQuery) -> PgResult<f32> {
            $rank(&parse_rank_weights(weights)?, vector, query, 0)
        }
        fn $both(weights: &ArrayValue, vector: &TsVector, query: &TsQuery, method: i32) -> PgResult<f32> {
            $rank(&parse_rank_weights(weights)?, vector, query, method)
        }
    )*};
}

forms! {
    rank: rank_plain rank_normalized rank_weighted rank_both;
    cover_density_rank: covers_plain covers_normalized covers_weighted covers_both;
}

builtins! {
    "ts_rank_tt" = rank_plain: 2;
    "ts_rank_ttf" = rank_normalized: 3;
    "ts_rank_wtt" = rank_weighted: 3;
    "ts_rank_wttf" = rank_both: 4;
    "ts_rankcd_tt" = covers_plain: 2;
    "ts_rankcd_ttf" = covers_normalized: 3;
    "ts_rankcd_wtt" = covers_weighted: 3;
    "ts_rankcd_wttf" = covers_both: 4;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::arg;
    use crate::{PlainEnv, io, types};

    fn rank_as_text(
        f: fn(&TsVector, &TsQuery, i32) -> PgResult<f32>,
        vector: &str,
        query: &str,
        method: i32,
    ) -> String {
        let read = |type_oid, text| io::input(type_oid, -1, text, &PlainEnv::default()).expect("valid");
        let values = [read(types::TSVECTOR, vector), read(types::TSQUERY, query)];
        let (vector, query) = (arg(&values, 0).expect("a vector"), arg(&values, 1).expect("a query"));
        let rank = Datum::Float4(f(vector, query, method).expect("a rank"));
        io::output_string(&rank, types::FLOAT4, &PlainEnv::default()).expect("a number")
    }

    /// The expected values are from PostgreSQL 15.18.
    #[test]
    fn ts_rank_matches_postgres() {
        for (vector, query, method, expect) in [
            (" a:1 s:2C d g", "a | s", 0, "0.091189064"),
            (" a:1 sa:2C d g", "a | s:*", 0, "0.091189064"),
            (" a:1 s:2B d g", "a & s", 0, "0.19820644"),
            ("a b c", "a & b", 0, "1e-16"),
            ("a:1,2,3 b:7", "a & b & c", 63, "0.00835757"),
        ] {
            assert_eq!(rank_as_text(rank_normalized, vector, query, method), expect, "{vector} {query}");
        }
    }

    #[test]
    fn ts_rank_cd_matches_postgres() {
        for (vector, query, method, expect) in [
            (" a:1 s:2C d g", "a | s", 0, "0.3"),
            (" a:1 sa:3C sab:2c d g", "a | sa:*", 0, "0.5"),
            (" a:1 s:2A d g", "a <-> s", 0, "0.18181819"),
            (" a:1 s:2,3A d:2A g", "a <2> s:A", 0, "0.09090909"),
            (" a:1 sa:2A sb:2D g", "a <-> s:* <-> sa:A", 0, "0"),
            ("a:1,9,20 b:4,22", "a & b", 63, "0.00038671965"),
        ] {
            assert_eq!(rank_as_text(covers_normalized, vector, query, method), expect, "{vector} {query}");
        }
    }
}
