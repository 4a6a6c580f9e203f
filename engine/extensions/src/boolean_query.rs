//! Boolean queries, made of operands joined by `&`, `|`, `!` and parentheses: the grammar of `query_int` and
//! `ltxtquery`.
//!
//! Queries are stored in postfix order and no function here is recursive, so they may nest to any depth.

use crate::calls::{push_checked, syntax_error};
use crate::index::terms::{ConditionStep, GinKey, GinKeyCondition};
use redoubt_error::PgResult;
use std::fmt::Display;

pub(crate) struct BooleanQuery<T>(Vec<PostfixItem<T>>);

enum PostfixItem<T> {
    Operand(T),
    Not,
    And,
    Or,
}

impl<T> BooleanQuery<T> {
    /// Parses a query. The `operand` callback parses one operand from the start of a string and returns it with the
    /// remaining text.
    pub(crate) fn parse<'t>(
        text: &'t str,
        operand: impl Fn(&'t str) -> PgResult<(T, &'t str)>,
    ) -> PgResult<Self> {
        // On the operator stack, `None` represents an open parenthesis.
        let (mut items, mut waiting, mut rest) = (Vec::new(), Vec::<Option<PostfixItem<T>>>::new(), text);
        let mut wants_operand = true;
        loop {
            rest = rest.trim_ascii_start();
            match (wants_operand, rest.chars().next()) {
                (true, Some('!')) => push_checked(&mut waiting, Some(PostfixItem::Not))?,
                (true, Some('(')) => push_checked(&mut waiting, None)?,
                (true, _) => {
                    let (found, after) = operand(rest)?;
                    push_checked(&mut items, PostfixItem::Operand(found))?;
                    (rest, wants_operand) = (after, false);
                    continue;
                }
                (false, next) => {
                    let is_due =
                        |item: &PostfixItem<T>| next != Some('&') || !matches!(item, PostfixItem::Or);
                    while let Some(Some(item)) = waiting.pop_if(|top| top.as_ref().is_some_and(is_due)) {
                        push_checked(&mut items, item)?;
                    }
                    match next {
                        Some('&') => push_checked(&mut waiting, Some(PostfixItem::And))?,
                        Some('|') => push_checked(&mut waiting, Some(PostfixItem::Or))?,
                        Some(')') if waiting.pop().is_some() => {}
                        None if waiting.is_empty() => return Ok(BooleanQuery(items)),
                        _ => return Err(syntax_error("syntax error")),
                    }
                    wants_operand = next != Some(')');
                }
            }
            rest = &rest[1..];
        }
    }

    pub(crate) fn evaluate(&self, test: impl Fn(&T) -> PgResult<bool>) -> PgResult<bool> {
        let mut results = Vec::new();
        for item in &self.0 {
            let mut pop = || results.pop() == Some(true);
            let result = match item {
                PostfixItem::Operand(operand) => test(operand)?,
                PostfixItem::Not => !pop(),
                PostfixItem::And => [pop(), pop()] == [true; 2],
                PostfixItem::Or => [pop(), pop()] != [false; 2],
            };
            results.push(result);
        }
        Ok(results == [true])
    }

    /// Returns the condition that an index can search for. Subexpressions under `!`, and operands for which `gin_key`
    /// returns `None`, do not restrict the search.
    pub(crate) fn index_condition(&self, gin_key: impl Fn(&T) -> Option<GinKey>) -> GinKeyCondition {
        let step = |item: &PostfixItem<T>| match item {
            PostfixItem::Operand(operand) => gin_key(operand)
                .map_or(ConditionStep::AtLeast { min_true: 0, operand_count: 0 }, ConditionStep::HasGinKey),
            PostfixItem::Not => ConditionStep::AtLeast { min_true: 0, operand_count: 1 },
            PostfixItem::And => ConditionStep::AtLeast { min_true: 2, operand_count: 2 },
            PostfixItem::Or => ConditionStep::AtLeast { min_true: 1, operand_count: 2 },
        };
        GinKeyCondition(self.0.iter().map(step).collect())
    }
}

impl<T: Display> Display for BooleanQuery<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        enum PrintStep {
            Text(&'static str),
            Unparenthesized(usize),
            Parenthesized(usize),
        }
        // For each item, the index of the first item of the subexpression that it ends.
        let mut starts: Vec<usize> = Vec::with_capacity(self.0.len());
        for (at, item) in self.0.iter().enumerate() {
            starts.push(match item {
                PostfixItem::Operand(_) => at,
                PostfixItem::Not => starts[at - 1],
                PostfixItem::And | PostfixItem::Or => starts[starts[at - 1] - 1],
            });
        }
        let side = |at: usize| {
            if matches!(self.0[at], PostfixItem::Or) {
                PrintStep::Parenthesized(at)
            } else {
                PrintStep::Unparenthesized(at)
            }
        };
        let mut stack = vec![PrintStep::Unparenthesized(self.0.len() - 1)];
        while let Some(next) = stack.pop() {
            match next {
                PrintStep::Text(text) => f.write_str(text)?,
                PrintStep::Parenthesized(at) => stack.extend([
                    PrintStep::Text(" )"),
                    PrintStep::Unparenthesized(at),
                    PrintStep::Text("( "),
                ]),
                PrintStep::Unparenthesized(at) => match &self.0[at] {
                    PostfixItem::Operand(operand) => operand.fmt(f)?,
                    PostfixItem::Not if starts[at] == at - 1 => {
                        stack.extend([PrintStep::Unparenthesized(at - 1), PrintStep::Text("!")])
                    }
                    PostfixItem::Not => {
                        stack.extend([PrintStep::Parenthesized(at - 1), PrintStep::Text("!")])
                    }
                    PostfixItem::And => {
                        stack.extend([side(at - 1), PrintStep::Text(" & "), side(starts[at - 1] - 1)])
                    }
                    PostfixItem::Or => {
                        stack.extend([side(at - 1), PrintStep::Text(" | "), side(starts[at - 1] - 1)])
                    }
                },
            }
        }
        Ok(())
    }
}
