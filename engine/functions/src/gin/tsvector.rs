//! The GIN operator class `tsvector_ops`, which indexes a key for each lexeme. Positions and weights are not indexed,
//! and are checked when rows are rechecked.

use super::{GinClass, GinQuery, MAX_QUERY_DEPTH};
use crate::text_search::tsquery::{BinaryOperator, Node};
use crate::{Datum, Env};
use redoubt_error::PgResult;

#[derive(Debug)]
pub(super) struct TsVectorOps;

impl GinClass for TsVectorOps {
    fn extract_keys(&self, value: &Datum, keys: &mut Vec<Vec<u8>>) -> PgResult<()> {
        let Datum::TsVector(vector) = value else { return Err(value.type_mismatch_error("tsvector")) };
        keys.extend(vector.lexemes().map(|lexeme| lexeme.bytes.to_vec()));
        Ok(())
    }

    /// Builds the query for `@@` or `@@@`. The two strategies are equivalent.
    fn extract_query(&self, value: &Datum, _: i16, _: &dyn Env) -> PgResult<GinQuery> {
        let Datum::TsQuery(query) = value else { return Err(value.type_mismatch_error("tsquery")) };
        Ok(match query.0.as_ref().map(|node| KeyCondition::for_node(node, 0, false)) {
            None => GinQuery::or([]),
            // A vector without lexemes has no entry, so only the table has all the rows that lack a key.
            Some(condition) if condition.is_negated => GinQuery::All,
            Some(condition) => condition.query,
        })
    }

    fn needs_no_recheck(&self, value: &Datum, _: i16) -> bool {
        let is_exact = |node: &Node| KeyCondition::for_node(node, 0, false).is_exact;
        matches!(value, Datum::TsQuery(query) if query.0.as_ref().is_some_and(is_exact))
    }
}

/// A condition on the keys of a row that holds wherever a part of a `tsquery` matches.
struct KeyCondition {
    query: GinQuery,
    /// Whether the condition is that `query` does not match.
    is_negated: bool,
    /// Whether the part also matches wherever the condition holds.
    is_exact: bool,
}

impl KeyCondition {
    const ANY_ROW: KeyCondition = KeyCondition { query: GinQuery::All, is_negated: false, is_exact: false };

    fn for_node(node: &Node, depth: usize, is_in_phrase: bool) -> KeyCondition {
        match node {
            Node::Word(word) => {
                let key = word.text.as_bytes().to_vec();
                let query = if word.is_prefix { GinQuery::Prefix(key) } else { GinQuery::Key(key) };
                KeyCondition { query, is_negated: false, is_exact: word.weight_mask == 0 }
            }
            _ if depth >= MAX_QUERY_DEPTH => KeyCondition::ANY_ROW,
            // In a phrase, NOT excludes a lexeme from one position only.
            Node::Not(_) if is_in_phrase => KeyCondition::ANY_ROW,
            Node::Not(operand) => match KeyCondition::for_node(operand, depth + 1, false) {
                exact if exact.is_exact => KeyCondition { is_negated: !exact.is_negated, ..exact },
                _ => KeyCondition::ANY_ROW,
            },
            Node::Binary(join, ..) => {
                let is_or = *join == BinaryOperator::Or;
                // Flatten a chain of the same operator, so that it counts as one level of depth however long it is.
                let (mut pending, mut parts) = (vec![(node, is_in_phrase)], Vec::new());
                while let Some((next, is_in_phrase)) = pending.pop() {
                    match next {
                        Node::Binary(join, left, right) if (*join == BinaryOperator::Or) == is_or => {
                            let is_phrase = !matches!(join, BinaryOperator::And | BinaryOperator::Or);
                            pending.extend([&**left, &**right].map(|side| (side, is_in_phrase || is_phrase)));
                        }
                        other => {
                            let part = KeyCondition::for_node(other, depth + 1, is_in_phrase);
                            parts.push(KeyCondition { is_exact: part.is_exact && !is_in_phrase, ..part });
                        }
                    }
                }
                KeyCondition::combine(parts, is_or)
            }
        }
    }

    /// Returns the conjunction or disjunction of conditions.
    fn combine(parts: Vec<KeyCondition>, is_or: bool) -> KeyCondition {
        let is_exact = parts.iter().all(|part| part.is_exact);
        // `a | !b` is `!(b & !a)`, so a disjunction is a negated conjunction in which the parts change their roles.
        let (mut required, mut excluded) = (Vec::new(), Vec::new());
        for part in parts {
            if part.is_negated == is_or { &mut required } else { &mut excluded }.push(part.query);
        }
        let has_exclusions = !excluded.is_empty();
        let (query, is_negated) = match (GinQuery::and(required), GinQuery::or(excluded)) {
            (required, _) if !has_exclusions => (required, is_or),
            (GinQuery::All, excluded) => (excluded, !is_or),
            (required, excluded) => (GinQuery::Except(Box::new([required, excluded])), is_or),
        };
        KeyCondition { query, is_negated, is_exact }
    }
}
