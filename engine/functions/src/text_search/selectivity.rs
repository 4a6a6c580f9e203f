//! The share of documents that a query matches, if its words occur independently.

use super::tsquery::{Join, Node, TsQuery};

impl TsQuery {
    /// `of_word` gives the share of documents that have a lexeme, or with true one that begins so.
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
