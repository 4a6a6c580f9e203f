//! Decides whether two dumps of an object are equivalent.
//!
//! A definition that is dumped and reloaded is not always printed the same way again, even in PostgreSQL. Only the
//! known differences are normalised here. Letting the target parse and print both texts would remove the differences
//! too, but would hide anything that the target parsed wrongly.

use redoubt_sql::MAX_NESTING_DEPTH;
use redoubt_sql::lexer::{byte_range, lex};

#[derive(Clone, PartialEq)]
enum TokenTree<'a> {
    Token(&'a str),
    Parentheses(Vec<TokenTree<'a>>),
    Brackets(Vec<TokenTree<'a>>),
}
use TokenTree::{Brackets, Parentheses, Token};

pub(super) fn are_equivalent(one: &str, other: &str) -> bool {
    one == other || normal_form(one).is_some_and(|form| Some(form) == normal_form(other))
}

fn normal_form(sql: &str) -> Option<Vec<TokenTree<'_>>> {
    let lexed = lex(sql);
    let (mut parts, mut outer) = (Vec::new(), Vec::new());
    for token in &lexed.tokens {
        match sql.get(byte_range(token.span))? {
            "(" | "[" if outer.len() > MAX_NESTING_DEPTH => return None,
            "(" | "[" => outer.push(std::mem::take(&mut parts)),
            end @ (")" | "]") => {
                let inner = std::mem::replace(&mut parts, outer.pop()?);
                parts.push(match end {
                    "]" => Brackets(inner),
                    _ => {
                        Parentheses(hoist_array_cast(&inner).unwrap_or_else(|| flatten_boolean_chain(inner)))
                    }
                });
            }
            text => parts.push(Token(text)),
        }
    }
    if let Some(relation) = single_from_item(&parts) {
        parts = strip_qualifier(&parts, relation);
    }
    (lexed.error.is_none() && outer.is_empty()).then_some(parts)
}

/// Turns `ARRAY[(a)::t, (b)::t]` into `(ARRAY[a, b])::t[]`. PostgreSQL prints `varchar IN (a, b)` in the second form,
/// and in the first after a dump and reload.
fn hoist_array_cast<'a>(parts: &[TokenTree<'a>]) -> Option<Vec<TokenTree<'a>>> {
    let [Token("ARRAY"), Brackets(elements)] = parts else { return None };
    let (mut values, mut common) = (Vec::new(), None);
    for element in elements.split(|part| *part == Token(",")) {
        let [Parentheses(value), Token("::"), name @ ..] = element else { return None };
        if *common.get_or_insert(name) != name {
            return None;
        }
        values.push(value.as_slice());
    }
    let array = Parentheses(vec![Token("ARRAY"), Brackets(values.join(&Token(",")))]);
    Some([&[array, Token("::")][..], common?, &[Brackets(Vec::new())]].concat())
}

/// Turns `(a AND b) AND c`, which results from BETWEEN, into `a AND b AND c`. In a dump, each pair of parentheses
/// contains only one kind of operator.
fn flatten_boolean_chain(mut parts: Vec<TokenTree<'_>>) -> Vec<TokenTree<'_>> {
    if let [Parentheses(first), operator @ Token("AND" | "OR"), ..] = &mut parts[..]
        && first.contains(operator)
        && !is_query(first)
    {
        let first = std::mem::take(first);
        parts.splice(..1, first);
    }
    parts
}

/// Returns the name of a view's FROM item, if it has exactly one. PostgreSQL 16 and later print such a view's columns
/// without that name as a qualifier.
fn single_from_item<'a>(parts: &[TokenTree<'a>]) -> Option<&'a str> {
    const KEYWORDS_AFTER_FROM: [&str; 11] =
        ["WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH", "FOR", "WITH", ";"];
    let [head, rest] = Vec::from_iter(parts.split(|part| *part == Token("FROM")))[..] else { return None };
    let item = rest.split(|part| matches!(part, Token(word) if KEYWORDS_AFTER_FROM.contains(word))).next()?;
    let ([.., Token(name)] | [.., Token(name), Parentheses(_)]) = item else { return None };
    (head.contains(&Token("VIEW")) && !item.contains(&Token(","))).then_some(name)
}

/// Removes the qualifier `relation` from column references. The qualifier is kept in subqueries, because all PostgreSQL
/// versions print it there. It is also kept where it names a schema.
fn strip_qualifier<'a>(mut parts: &[TokenTree<'a>], relation: &str) -> Vec<TokenTree<'a>> {
    let mut result = Vec::new();
    loop {
        if let [Token(name), Token("."), rest @ ..] = parts
            && *name == relation
            && !matches!(rest.get(1), Some(Parentheses(_)))
            && !matches!(result.last(), Some(Token("::" | "." | "COLLATE")))
        {
            parts = rest;
        }
        result.push(match parts.split_off_first() {
            None => return result,
            Some(Parentheses(inner)) if !is_query(inner) => Parentheses(strip_qualifier(inner, relation)),
            Some(Brackets(inner)) => Brackets(strip_qualifier(inner, relation)),
            Some(part) => part.clone(),
        });
    }
}

fn is_query(parts: &[TokenTree<'_>]) -> bool {
    matches!(parts.first(), Some(Token("SELECT" | "WITH" | "VALUES")))
}
