//! Estimates the fraction of documents that a query matches, assuming that its words occur independently.

use super::tsquery::{BinaryOperator, Node, TsQuery};

impl TsQuery {
    /// Estimates the query's selectivity. `word_selectivity` returns the fraction of documents that contain a lexeme,
    /// or, if its flag is true, a lexeme with that prefix.
    pub fn selectivity(&self, word_selectivity: &dyn Fn(&str, bool) -> f64) -> f64 {
        self.0.as_ref().map_or(0.0, |node| node_selectivity(node, word_selectivity))
    }
}

#[recursive::recursive]
fn node_selectivity(node: &Node, word_selectivity: &dyn Fn(&str, bool) -> f64) -> f64 {
    match node {
        Node::Word(word) => word_selectivity(&word.text, word.is_prefix),
        Node::Not(operand) => 1.0 - node_selectivity(operand, word_selectivity),
        Node::Binary(BinaryOperator::Or, a, b) => {
            1.0 - (1.0 - node_selectivity(a, word_selectivity))
                * (1.0 - node_selectivity(b, word_selectivity))
        }
        Node::Binary(_, a, b) => {
            node_selectivity(a, word_selectivity) * node_selectivity(b, word_selectivity)
        }
    }
}
