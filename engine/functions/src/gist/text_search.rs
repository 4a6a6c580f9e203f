//! `tsvector_ops` and `tsquery_ops`: signatures of the lexemes.

use super::terms::{Step, Term, TermCondition, TermsClass};
use crate::args::FromDatum;
use crate::text_search::ops::words;
use crate::text_search::tsquery::{Join, Node};
use crate::{Datum, TsQuery, TsVector};
use redoubt_error::PgResult;

/// The strategy number of `@>`. The other strategy, `<@`, does not require a row to have any particular word.
const CONTAINS: i16 = 7;

pub(super) static VECTORS: TermsClass = TermsClass {
    extract_value: |value| {
        Ok(<&TsVector>::from_datum(value)?
            .lexemes
            .iter()
            .map(|lexeme| lexeme.text.as_bytes().into())
            .collect())
    },
    extract_query: |query, _, _| {
        Ok(<&TsQuery>::from_datum(query)?.0.as_ref().map_or(TermCondition::any(Vec::new()), required_terms))
    },
};

pub(super) static QUERIES: TermsClass = TermsClass {
    extract_value: terms,
    extract_query: |query, strategy, _| {
        Ok(TermCondition::all(if strategy == CONTAINS { terms(query)? } else { Vec::new() }))
    },
};

fn terms(query: &Datum) -> PgResult<Vec<Term>> {
    Ok(words(FromDatum::from_datum(query)?).into_iter().map(Term::from).collect())
}

/// Converts a `tsquery` to a term condition. Prefixes and negations always match, because a signature cannot test them.
fn required_terms(query: &Node) -> TermCondition {
    let (mut steps, mut pending) = (Vec::new(), vec![query]);
    while let Some(node) = pending.pop() {
        steps.push(match node {
            Node::Word(word) if !word.prefix => Step::Has(word.text.as_bytes().into()),
            Node::Word(_) | Node::Not(_) => Step::AtLeast { needed: 0, of: 0 },
            Node::Join(join, left, right) => {
                pending.extend([&**left, right]);
                Step::AtLeast { needed: if *join == Join::Or { 1 } else { 2 }, of: 2 }
            }
        });
    }
    steps.reverse();
    TermCondition(steps)
}
