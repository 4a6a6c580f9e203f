//! SQL text for a remote server, with gaps for the values that are computed locally.

use redoubt_analyze::query::Expr;

/// A statement or a fragment of one. User-supplied values are never part of its text.
#[derive(Clone, Debug)]
pub(crate) struct ParameterizedSql {
    /// The pieces of SQL text before, between and after the `values`.
    pub fragments: Vec<String>,
    pub values: Vec<Expr>,
}

impl ParameterizedSql {
    pub(crate) fn new(text: impl Into<String>) -> ParameterizedSql {
        ParameterizedSql { fragments: vec![text.into()], values: Vec::new() }
    }

    /// Returns a fragment that consists of one value, which is sent as an untyped literal.
    pub(crate) fn from_value(expr: &Expr) -> ParameterizedSql {
        ParameterizedSql { fragments: vec![String::new(); 2], values: vec![expr.clone()] }
    }

    pub(crate) fn append_text(mut self, text: &str) -> ParameterizedSql {
        self.fragments.last_mut().expect("text follows the last value").push_str(text);
        self
    }

    pub(crate) fn append(self, other: &ParameterizedSql) -> ParameterizedSql {
        let mut sql = self.append_text(&other.fragments[0]);
        sql.fragments.extend_from_slice(&other.fragments[1..]);
        sql.values.extend_from_slice(&other.values);
        sql
    }

    /// Appends the prefix and the items, or nothing if there are no items.
    pub(crate) fn append_list(
        self,
        prefix: &str,
        items: &[ParameterizedSql],
        separator: &str,
    ) -> ParameterizedSql {
        let words = std::iter::once(prefix).chain(std::iter::repeat(separator));
        items.iter().zip(words).fold(self, |sql, (item, word)| sql.append_text(word).append(item))
    }
}
