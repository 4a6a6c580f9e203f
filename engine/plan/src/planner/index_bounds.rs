//! Bounds on an index column that follow from a condition which the index cannot test itself: the fixed prefix of a
//! pattern, the first column of a row comparison. The condition stays as a filter.

use super::clause::{Clause, operator_of};
use super::index_paths::matches_column;
use super::level::LevelPlanner;
use crate::facts::IndexColumn;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, types};
use std::cell::Cell;
use std::rc::Rc;

/// Strategy numbers of B-tree operator families.
const LESS: u8 = 1;
const AT_MOST: u8 = 2;
const EQUAL: u8 = 3;
const AT_LEAST: u8 = 4;

impl LevelPlanner<'_, '_> {
    /// Comparisons of a B-tree's column that hold wherever the clause does.
    pub(super) fn bounds_of(
        &self,
        range: usize,
        column: &IndexColumn,
        clause: &Clause,
    ) -> PgResult<Vec<Rc<Clause>>> {
        let (call, bounds) = match (&clause.expr, operator_of(&clause.expr)) {
            (Expr::RowCompare { calls, op, .. }, _) => {
                let strategy = if matches!(op, RowCompareOp::Less | RowCompareOp::LessEqual) {
                    AT_MOST
                } else {
                    AT_LEAST
                };
                let CallForm::Operator { oid, .. } = calls[0].form else { return Ok(Vec::new()) };
                let is_member = self.builder.ctx.catalog.strategy(oid, column.family)?.is_some()
                    && self.builder.index_serves(column, true, oid, calls[0].input_collation)?;
                (&calls[0], Vec::from_iter(is_member.then(|| (strategy, calls[0].args[1].clone()))))
            }
            (_, Some((call, _)))
                if call.function.is_some() && self.builder.is_deterministic(call.input_collation) =>
            {
                let mut bounds = pattern_bounds(call);
                bounds.retain(|(strategy, _)| *strategy == EQUAL || column.collator.is_none());
                (call, bounds)
            }
            _ => return Ok(Vec::new()),
        };
        let mut found = Vec::new();
        for (strategy, value) in bounds.into_iter().filter(|_| matches_column(range, column, &call.args[0])) {
            let operator = self.builder.ctx.catalog.btree_operator(
                column.family,
                strategy,
                column.class_type,
                value.ty().type_oid,
            )?;
            if let Some(expr) = self.operator_expr(operator, call.args[0].clone(), value, column.collation)? {
                found.push(Rc::new(Clause { expr, selectivity: Cell::new(-1.0), ..clause.clone() }));
            }
        }
        Ok(found)
    }
}

/// In the order of code points, strings with one prefix lie together.
fn pattern_bounds(call: &Call) -> Vec<(u8, Expr)> {
    let Expr::Const { value: Datum::Text(pattern), ty } = &call.args[1] else { return Vec::new() };
    let (prefix, is_whole) = match &*call.name {
        "textlike" | "namelike" => like_prefix(pattern),
        "textregexeq" | "nameregexeq" => regex_prefix(pattern),
        "starts_with" => (pattern.to_string(), false),
        _ => return Vec::new(),
    };
    let text = |text: &str| Expr::Const {
        value: Datum::text(text),
        ty: ColumnType { type_oid: types::TEXT, ..*ty },
    };
    if is_whole {
        return vec![(EQUAL, text(&prefix))];
    }
    let mut end = prefix.clone();
    let Some(next) = end.pop().and_then(|last| char::from_u32(u32::from(last) + 1)) else {
        return Vec::new();
    };
    end.push(next);
    vec![(AT_LEAST, text(&prefix)), (LESS, text(&end))]
}

/// What all matches begin with, and whether that is the only match.
fn like_prefix(pattern: &str) -> (String, bool) {
    let (mut prefix, mut rest) = (String::new(), pattern.chars());
    while let Some(next) = rest.next() {
        let plain = match next {
            '%' | '_' => None,
            '\\' => rest.next(),
            plain => Some(plain),
        };
        let Some(plain) = plain else { return (prefix, false) };
        prefix.push(plain);
    }
    (prefix, true)
}

/// As [`like_prefix`], for `^abc...` and for `^(abc...)$`, which psql sends.
fn regex_prefix(pattern: &str) -> (String, bool) {
    let grouped = pattern
        .strip_prefix("^(")
        .and_then(|rest| rest.strip_suffix(")$"))
        .filter(|body| !body.contains(['(', ')']));
    let Some(body) = grouped.or(pattern.strip_prefix('^')).filter(|body| !body.contains('|')) else {
        return (String::new(), false);
    };
    let rest = body.trim_start_matches(|c: char| c.is_alphanumeric() || "_-/ ".contains(c));
    let mut prefix = body[..body.len() - rest.len()].to_owned();
    // A comment in parentheses may stand between a character and its quantifier.
    if rest.starts_with(['*', '?', '{', '(']) {
        prefix.pop();
    }
    (prefix, rest == "$" || rest.is_empty() && grouped.is_some())
}
