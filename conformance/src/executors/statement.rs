//! A minimal SQL tokenizer: just enough to distinguish queries from other statements.

/// An iterator over a statement's words and punctuation outside quotes and comments, with their depth in parentheses.
struct Tokens<'a> {
    rest: &'a str,
    nesting_depth: usize,
}

/// A word (in lower case) or a single punctuation character, with its depth in parentheses.
type Token = (String, usize);

impl<'a> Tokens<'a> {
    fn new(text: &'a str) -> Tokens<'a> {
        Tokens { rest: text, nesting_depth: 0 }
    }

    /// Skips up to and including the next occurrence of `end`.
    fn skip_past(&mut self, end: &str) {
        self.rest = self.rest.find(end).map_or("", |at| &self.rest[at + end.len()..]);
    }

    /// Skips a block comment, including the comments nested in it.
    fn skip_comment(&mut self) {
        let mut level = 0;
        while !self.rest.is_empty() {
            if let Some(rest) = self.rest.strip_prefix("/*") {
                (self.rest, level) = (rest, level + 1);
            } else if let Some(rest) = self.rest.strip_prefix("*/") {
                (self.rest, level) = (rest, level - 1);
                if level == 0 {
                    return;
                }
            } else {
                self.rest = &self.rest[first_char_len(self.rest)..];
            }
        }
    }

    /// Skips the rest of a quoted string whose opening quote has been consumed.
    fn skip_quoted(&mut self, quote: char, escapes: bool) {
        let mut chars = self.rest.char_indices().peekable();
        while let Some((at, char)) = chars.next() {
            if escapes && char == '\\' {
                chars.next();
            } else if char == quote {
                if chars.peek().is_some_and(|next| next.1 == quote) {
                    chars.next();
                } else {
                    self.rest = &self.rest[at + 1..];
                    return;
                }
            }
        }
        self.rest = "";
    }

    /// Returns the tag of the dollar-quoted string that starts here, including both dollar signs.
    fn dollar_tag(&self) -> Option<&'a str> {
        let end = self.rest[1..].find('$')? + 2;
        let tag = &self.rest[..end];
        let inner = &tag[1..end - 1];
        let is_tag = !inner.starts_with(|c: char| c.is_ascii_digit())
            && inner.chars().all(|c| c.is_alphanumeric() || c == '_');
        is_tag.then_some(tag)
    }
}

fn first_char_len(text: &str) -> usize {
    text.chars().next().map_or(0, char::len_utf8)
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        loop {
            self.rest = self.rest.trim_start();
            let first = self.rest.chars().next()?;
            if self.rest.starts_with("--") {
                self.skip_past("\n");
            } else if self.rest.starts_with("/*") {
                self.skip_comment();
            } else if let Some(tag) = (first == '$').then(|| self.dollar_tag()).flatten() {
                self.rest = &self.rest[tag.len()..];
                self.skip_past(tag);
            } else if first == '\'' || first == '"' {
                self.rest = &self.rest[1..];
                self.skip_quoted(first, false);
                return Some((first.to_string(), self.nesting_depth));
            } else if first.is_alphabetic() || first == '_' {
                let length = self
                    .rest
                    .find(|c: char| !(c.is_alphanumeric() || c == '_' || c == '$'))
                    .unwrap_or(self.rest.len());
                let word = self.rest[..length].to_lowercase();
                self.rest = &self.rest[length..];
                if word == "e" && self.rest.starts_with('\'') {
                    self.rest = &self.rest[1..];
                    self.skip_quoted('\'', true);
                }
                return Some((word, self.nesting_depth));
            } else {
                self.rest = &self.rest[first.len_utf8()..];
                match first {
                    '(' => self.nesting_depth += 1,
                    ')' => self.nesting_depth = self.nesting_depth.saturating_sub(1),
                    _ => {}
                }
                return Some((first.to_string(), self.nesting_depth));
            }
        }
    }
}

/// Whether the text starts with a query keyword.
pub(super) fn is_query(text: &str) -> bool {
    let first = Tokens::new(text).find(|(token, _)| token != "(");
    first.is_some_and(|(token, _)| ["select", "values", "with", "table"].contains(&token.as_str()))
}

/// Whether the text of a query message contains more than one statement.
pub(super) fn is_multi_statement(text: &str) -> bool {
    let mut tokens = Tokens::new(text).skip_while(|(token, _)| token != ";");
    tokens.any(|(token, _)| token != ";")
}

/// Whether the query has a top-level FROM clause, or is a TABLE command.
pub(super) fn has_from_clause(text: &str) -> bool {
    Tokens::new(text).any(|(token, depth)| depth == 0 && ["from", "table"].contains(&token.as_str()))
}

/// The order in which a query's result rows must be returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequiredOrder {
    /// The rows may be in any order.
    Any,
    /// The rows are sorted by these result columns, given by name or number. Rows that are equal in them may be in any
    /// order.
    ByColumns(Vec<String>),
    /// The rows are sorted by expressions other than result columns, so the two compared results must have exactly the
    /// same order.
    Exact,
}

/// Returns the order that a query's ORDER BY specifies.
pub(super) fn required_order(text: &str) -> RequiredOrder {
    let top: Vec<Token> = Tokens::new(text).collect();
    let is_order = |pair: &[Token]| pair[0] == ("order".into(), 0) && pair[1] == ("by".into(), 0);
    let Some(at) = top.windows(2).rposition(is_order) else { return RequiredOrder::Any };
    let ends = ["limit", "offset", "fetch", "for", ";"];
    let keys: Vec<&str> = top[at + 2..]
        .iter()
        .map(|(token, _)| token.as_str())
        .take_while(|token| !ends.contains(token))
        .collect();
    let before: Vec<&str> = top[..at].iter().map(|(token, _)| token.as_str()).collect();
    let columns: Option<Vec<String>> =
        keys.split(|token| *token == ",").map(|key| result_column_for_key(key, &before)).collect();
    columns.map_or(RequiredOrder::Exact, RequiredOrder::ByColumns)
}

/// Returns the query with its ORDER BY expressions added as result columns, so that ties are visible. Returns `None` if
/// it has no FROM.
pub(super) fn with_sort_key_columns(text: &str) -> Option<String> {
    // Collect the tokens outside parentheses, each with its end offset.
    let (mut tokens, mut top) = (Tokens::new(text), Vec::new());
    while let Some((token, depth)) = tokens.next() {
        top.extend((depth == 0).then(|| (token, text.len() - tokens.rest.len())));
    }
    let from = top.iter().find(|(token, _)| token == "from")?.1 - "from".len();
    let by = 1 + top.windows(2).rposition(|pair| pair[0].0 == "order" && pair[1].0 == "by")?;
    let is_end = |token: &str| ["limit", "offset", "fetch", "for", ";"].contains(&token);
    let (mut columns, mut rest, mut copied, mut start) = (String::new(), String::new(), from, top[by].1);
    for key in
        top[by + 1..].split(|(token, _)| is_end(token)).next()?.split_inclusive(|(token, _)| token == ",")
    {
        let is_part =
            |(token, _): &&(String, usize)| !["asc", "desc", "nulls", ","].contains(&token.as_str());
        let end = key.iter().take_while(is_part).last()?.1;
        let expression = text[start..end].trim();
        if !expression.chars().all(|c| c.is_alphanumeric() || c == '_') {
            columns += &format!(", {expression} AS key_{start} ");
            rest += &format!("{} key_{start}", text.get(copied..start)?);
            copied = end;
        }
        start = key.last()?.1;
    }
    Some(format!("{}{columns}{rest}{}", &text[..from], &text[copied..]))
}

/// Returns the result column that an ORDER BY key refers to, if the key is just that column or repeats that column's
/// window function call.
fn result_column_for_key(key: &[&str], before: &[&str]) -> Option<String> {
    let end = key.iter().position(|token| ["asc", "desc", "nulls"].contains(token)).unwrap_or(key.len());
    let is_word = |word: &str| word.chars().all(|c| c.is_alphanumeric() || c == '_');
    match key[..end] {
        [column] | [_, ".", column] if is_word(column) => Some(column.to_string()),
        [name, "(", ")", "over", _] if before.windows(end).any(|call| call == &key[..end]) => {
            Some(name.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_distinguished_from_other_statements() {
        let check = |text: &str, query: bool, many: bool, ordered: bool| {
            let is_ordered = required_order(text) != RequiredOrder::Any;
            assert_eq!(
                (is_query(text), is_multi_statement(text), is_ordered),
                (query, many, ordered),
                "{text}"
            );
        };
        check("select 1", true, false, false);
        check("-- says\n/* a /* nested */ */ ((SELECT 1) union select 2) ORDER\n BY 1;", true, false, true);
        check("SELECT ';' , E'\\';', \"a;b\", $x$;$x$ FROM t;", true, false, false);
        check("SELECT 1; SELECT 2", true, true, false);
        check("with a as (select 1 order by 1) select * from a", true, false, false);
        check("select sum(x) over (order by y) from t", true, false, false);
        check("values (1) order by 1;;", true, false, true);
        check("table t", true, false, false);
        check("explain select 1", false, false, false);
        check("selection", false, false, false);
        check("select 'order' by, 1 from t", true, false, false);
        check("", false, false, false);
        check("select $1 order by $1", true, false, true);
    }

    #[test]
    fn sort_keys_are_added_as_columns() {
        let shown = with_sort_key_columns("select a from t order by f(a, 1) desc, 1, a + 1 limit 2;");
        let expect =
            "select a , f(a, 1) AS key_24 , a + 1 AS key_41 from t order by key_24 desc, 1, key_41 limit 2;";
        assert_eq!(shown.as_deref(), Some(expect));
        assert_eq!(with_sort_key_columns("values (1) order by column1 + 1"), None);
    }

    #[test]
    fn order_by_keys_resolve_to_columns_or_require_an_exact_order() {
        let by =
            |names: &[&str]| RequiredOrder::ByColumns(names.iter().map(|name| name.to_string()).collect());
        let check = |text: &str, expect: RequiredOrder| assert_eq!(required_order(text), expect, "{text}");
        check("select a from t", RequiredOrder::Any);
        check("select a, b from t order by a desc nulls last, t.b limit 3", by(&["a", "b"]));
        check("select a from (select 1 order by 2) t order by 1;", by(&["1"]));
        check("select rank() over w from t order by rank() over w", by(&["rank"]));
        check("select rank() over v from t order by rank() over w", RequiredOrder::Exact);
        check("select a from t order by a + 1", RequiredOrder::Exact);
        check("select a from t order by f(a), a", RequiredOrder::Exact);
        check("select a from t order by \"A\"", RequiredOrder::Exact);
    }
}
