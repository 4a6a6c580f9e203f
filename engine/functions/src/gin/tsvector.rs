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
        Ok(query.0.as_ref().map_or_else(|| GinQuery::or([]), |node| required_keys(node, 0)))
    }

    fn needs_no_recheck(&self, value: &Datum) -> bool {
        matches!(value, Datum::TsQuery(query) if query.0.as_ref().is_some_and(|node| depends_only_on_lexeme_presence(node, 0)))
    }
}

fn required_keys(node: &Node, depth: usize) -> GinQuery {
    match node {
        Node::Word(word) if word.is_prefix => GinQuery::Prefix(word.text.as_bytes().to_vec()),
        Node::Word(word) => GinQuery::Key(word.text.as_bytes().to_vec()),
        Node::Binary(join, ..) if depth < MAX_QUERY_DEPTH => {
            let is_or = *join == BinaryOperator::Or;
            // Flatten a chain of the same operator, so that it counts as one level of depth however long it is.
            let (mut pending, mut parts) = (vec![node], Vec::new());
            while let Some(next) = pending.pop() {
                match next {
                    Node::Binary(join, left, right) if (*join == BinaryOperator::Or) == is_or => {
                        pending.extend([&**left, &**right])
                    }
                    other => parts.push(required_keys(other, depth + 1)),
                }
            }
            if is_or { GinQuery::or(parts) } else { GinQuery::and(parts) }
        }
        Node::Binary(..) | Node::Not(_) => GinQuery::All,
    }
}

fn depends_only_on_lexeme_presence(node: &Node, depth: usize) -> bool {
    match node {
        Node::Word(word) => word.weight_mask == 0,
        Node::Binary(BinaryOperator::And | BinaryOperator::Or, left, right) if depth < MAX_QUERY_DEPTH => {
            depends_only_on_lexeme_presence(left, depth + 1)
                && depends_only_on_lexeme_presence(right, depth + 1)
        }
        Node::Binary(..) | Node::Not(_) => false,
    }
}
