//! Estimates the fraction of documents that a query matches, assuming that its words occur independently.

use super::tsquery::{Join, Node, TsQuery};

impl TsQuery {
    /// Estimates the query's selectivity. `word_selectivity` returns the fraction of documents that contain a lexeme,
    /// or, if its flag is true, a lexeme with that prefix.
    pub fn selectivity(&self, of_word: &dyn Fn(&str, bool) -> f64) -> f64 {
        self.0.as_ref().map_or(0.0, |node| share(node, of_word))
    }
}

#[recursive::recursive]
fn share(node: &Node, of_word: &dyn Fn(&str, bool) -> f64) -> f64 {
    match node {
        Node::Word(word) => of_word(&word.text, word.prefix),
        Node::Not(operand) => 1.0 - share(operand, of_word),
        Node::Join(Join::Or, a, b) => 1.0 - (1.0 - share(a, of_word)) * (1.0 - share(b, of_word)),
        Node::Join(_, a, b) => share(a, of_word) * share(b, of_word),
    }
}
