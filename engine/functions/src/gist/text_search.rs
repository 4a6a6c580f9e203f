//! The GiST operator classes `tsvector_ops` and `tsquery_ops`, whose keys are bit signatures of the lexemes.

use super::terms::{ConditionStep, GinKey, GinKeyCondition, GinKeyOperatorClass};
use crate::args::FromDatum;
use crate::text_search::ops::sorted_words;
use crate::text_search::tsquery::{BinaryOperator, Node};
use crate::{Datum, TsQuery, TsVector};
use redoubt_error::PgResult;

/// The strategy number of `@>`. The other strategy, `<@`, does not require a row to have any particular word.
const CONTAINS_STRATEGY: i16 = 7;

pub(super) static TSVECTOR_OPS: GinKeyOperatorClass = GinKeyOperatorClass {
    extract_value: |value| {
        Ok(<&TsVector>::from_datum(value)?.lexemes().map(|lexeme| lexeme.bytes.into()).collect())
    },
    extract_query: |query, _, _| {
        Ok(<&TsQuery>::from_datum(query)?
            .0
            .as_ref()
            .map_or(GinKeyCondition::any(Vec::new()), required_gin_keys))
    },
};

pub(super) static TSQUERY_OPS: GinKeyOperatorClass = GinKeyOperatorClass {
    extract_value: tsquery_gin_keys,
    extract_query: |query, strategy, _| {
        Ok(GinKeyCondition::all(if strategy == CONTAINS_STRATEGY {
            tsquery_gin_keys(query)?
        } else {
            Vec::new()
        }))
    },
};

fn tsquery_gin_keys(query: &Datum) -> PgResult<Vec<GinKey>> {
    Ok(sorted_words(FromDatum::from_datum(query)?).into_iter().map(GinKey::from).collect())
}

/// Converts a `tsquery` to a condition on which lexemes are present. Prefix matches and negations are treated as always
/// true, because a GiST signature cannot test them.
fn required_gin_keys(query: &Node) -> GinKeyCondition {
    let (mut steps, mut pending) = (Vec::new(), vec![query]);
    while let Some(node) = pending.pop() {
        steps.push(match node {
            Node::Word(word) if !word.is_prefix => ConditionStep::HasGinKey(word.text.as_bytes().into()),
            Node::Word(_) | Node::Not(_) => ConditionStep::AtLeast { min_true: 0, operand_count: 0 },
            Node::Binary(join, left, right) => {
                pending.extend([&**left, right]);
                ConditionStep::AtLeast {
                    min_true: if *join == BinaryOperator::Or { 1 } else { 2 },
                    operand_count: 2,
                }
            }
        });
    }
    steps.reverse();
    GinKeyCondition(steps)
}
