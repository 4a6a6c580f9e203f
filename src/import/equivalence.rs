//! Decides whether two dumps of an object are equivalent.
//!
//! A definition that is dumped and reloaded is not always printed the same way again, even in PostgreSQL. Only the
//! known differences are normalised here. Having the target parse and print both texts would also hide anything that it
//! parsed wrongly.

use redoubt_sql::MAX_NESTING;
use redoubt_sql::lexer::{byte_range, lex};

#[derive(Clone, PartialEq)]
enum Part<'a> {
    Token(&'a str),
    Parentheses(Vec<Part<'a>>),
    Brackets(Vec<Part<'a>>),
}
use Part::{Brackets, Parentheses, Token};

pub(super) fn are_equivalent(one: &str, other: &str) -> bool {
    one == other || normal_form(one).is_some_and(|form| Some(form) == normal_form(other))
}

fn normal_form(sql: &str) -> Option<Vec<Part<'_>>> {
    let lexed = lex(sql);
    let (mut parts, mut outer) = (Vec::new(), Vec::new());
    for token in &lexed.tokens {
        match sql.get(byte_range(token.span))? {
            "(" | "[" if outer.len() > MAX_NESTING => return None,
            "(" | "[" => outer.push(std::mem::take(&mut parts)),
            end @ (")" | "]") => {
                let inner = std::mem::replace(&mut parts, outer.pop()?);
                parts.push(match end {
                    "]" => Brackets(inner),
                    _ => Parentheses(cast_array(&inner).unwrap_or_else(|| flattened(inner))),
                });
            }
            text => parts.push(Token(text)),
        }
    }
    if let Some(relation) = only_relation(&parts) {
        parts = unqualified(&parts, relation);
    }
    (lexed.error.is_none() && outer.is_empty()).then_some(parts)
}

/// Turns `ARRAY[(a)::t, (b)::t]` into `(ARRAY[a, b])::t[]`. PostgreSQL prints `varchar IN (a, b)` in the second form,
/// and in the first after a dump and reload.
fn cast_array<'a>(parts: &[Part<'a>]) -> Option<Vec<Part<'a>>> {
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
fn flattened(mut parts: Vec<Part<'_>>) -> Vec<Part<'_>> {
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
fn only_relation<'a>(parts: &[Part<'a>]) -> Option<&'a str> {
    const CLAUSES: [&str; 11] =
        ["WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH", "FOR", "WITH", ";"];
    let [head, rest] = Vec::from_iter(parts.split(|part| *part == Token("FROM")))[..] else { return None };
    let item = rest.split(|part| matches!(part, Token(word) if CLAUSES.contains(word))).next()?;
    let ([.., Token(name)] | [.., Token(name), Parentheses(_)]) = item else { return None };
    (head.contains(&Token("VIEW")) && !item.contains(&Token(","))).then_some(name)
}

/// Removes the qualifier `relation` from column references. It is not removed in subqueries, where all PostgreSQL
/// versions print it, or where it names a schema.
fn unqualified<'a>(mut parts: &[Part<'a>], relation: &str) -> Vec<Part<'a>> {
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
            Some(Parentheses(inner)) if !is_query(inner) => Parentheses(unqualified(inner, relation)),
            Some(Brackets(inner)) => Brackets(unqualified(inner, relation)),
            Some(part) => part.clone(),
        });
    }
}

fn is_query(parts: &[Part<'_>]) -> bool {
    matches!(parts.first(), Some(Token("SELECT" | "WITH" | "VALUES")))
}
