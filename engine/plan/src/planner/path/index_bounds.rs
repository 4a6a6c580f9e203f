//! Derives bounds on an index column from a condition that the index cannot test itself, such as the fixed prefix of a
//! pattern or the first and last address of a network. The condition remains as a filter.

use super::index_paths::matches_column;
use crate::builder::Builder;
use crate::metadata::IndexInfo;
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::equivalence::operator_expr;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, types};
use std::cell::Cell;
use std::rc::Rc;

/// The strategy number of `<` in B-tree operator families.
const LESS_STRATEGY: u8 = 1;
const LESS_EQUAL_STRATEGY: u8 = 2;
const EQUAL_STRATEGY: u8 = 3;
const GREATER_EQUAL_STRATEGY: u8 = 4;
const GREATER_STRATEGY: u8 = 5;
/// The OID of the operator `^@`.
const STARTS_WITH_OPERATOR: redoubt_functions::Oid = 3877;

/// Returns comparisons on a B-tree column that are true whenever the clause is.
pub(crate) fn implied_bounds(
    builder: &Builder<'_>,
    range: usize,
    index: &IndexInfo,
    column: usize,
    clause: &Clause,
) -> PgResult<Vec<Rc<Clause>>> {
    let (Expr::Call(call), column) = (&clause.expr, &index.columns[column]) else {
        return Ok(Vec::new());
    };
    let side = usize::from(matches!(&*call.name, "network_sup" | "network_supeq"));
    if !redoubt_version::is_built_in(call.proc_oid)
        || call.args.len() != 2
        || !matches_column(range, column, &call.args[side])
        || !builder.is_deterministic(call.input_collation)
    {
        return Ok(Vec::new());
    }
    let bounds = match (&*call.name, &call.args[1 - side]) {
        (
            name @ ("network_sub" | "network_subeq" | "network_sup" | "network_supeq"),
            Expr::Const { value: Datum::Inet(network), ty },
        ) => {
            let [first, last] =
                network.network_bounds().map(|end| Expr::Const { value: Datum::Inet(end), ty: *ty });
            vec![
                (if name.ends_with("eq") { GREATER_EQUAL_STRATEGY } else { GREATER_STRATEGY }, first),
                (LESS_EQUAL_STRATEGY, last),
            ]
        }
        _ => pattern_bounds(call, column.opclass_input_type == types::BPCHAR),
    };
    let mut found = Vec::new();
    for (strategy, value) in bounds {
        let operator = match strategy {
            _ if index.is_ordered() && (strategy == EQUAL_STRATEGY || column.collator.is_none()) => builder
                .ctx
                .catalog
                .btree_operator(column.family, strategy, column.opclass_input_type, value.ty().type_oid)?,
            EQUAL_STRATEGY | GREATER_EQUAL_STRATEGY if value.ty().type_oid == types::TEXT => {
                STARTS_WITH_OPERATOR
            }
            _ => continue,
        };
        let bound = operator_expr(builder, operator, call.args[side].clone(), value, column.collation)?;
        found.extend(
            bound.map(|expr| Rc::new(Clause { selectivity: Cell::new(-1.0), ..clause.with_expr(expr) })),
        );
    }
    Ok(found)
}

/// Returns the bounds implied by a pattern's fixed prefix. In code point order, all strings with the same prefix are
/// adjacent.
fn pattern_bounds(call: &Call, is_padded: bool) -> Vec<(u8, Expr)> {
    let Expr::Const { value: Datum::Text(pattern), ty } = &call.args[1] else { return Vec::new() };
    let (prefix, is_whole) = match &*call.name {
        "bpcharlike" if is_padded => like_prefix(pattern),
        _ if is_padded => return Vec::new(),
        "textlike" | "namelike" => like_prefix(pattern),
        "texticlike" | "nameiclike" => {
            let caseless = |c: &char| c.is_ascii() && !c.is_ascii_alphabetic();
            (like_prefix(pattern).0.chars().take_while(caseless).collect(), false)
        }
        "textregexeq" | "nameregexeq" => regex_prefix(pattern),
        "starts_with" => (pattern.to_string(), false),
        _ => return Vec::new(),
    };
    let text = |text: &str| Expr::Const {
        value: Datum::text(text),
        ty: ColumnType { type_oid: if is_padded { types::BPCHAR } else { types::TEXT }, ..*ty },
    };
    if is_whole {
        return vec![(EQUAL_STRATEGY, text(&prefix))];
    }
    let mut end = prefix.clone();
    let Some(next) = end
        .pop()
        .filter(|last| !is_padded || *last >= ' ')
        .and_then(|last| char::from_u32(u32::from(last) + 1))
    else {
        return Vec::new();
    };
    end.push(next);
    vec![(GREATER_EQUAL_STRATEGY, text(&prefix)), (LESS_STRATEGY, text(&end))]
}

/// Returns the fixed prefix of a LIKE pattern, and whether the pattern matches only that prefix.
fn like_prefix(pattern: &str) -> (String, bool) {
    let (mut prefix, mut rest) = (String::new(), pattern.chars());
    while let Some(next) = rest.next() {
        let plain = match next {
            '%' | '_' => None,
            // As in PostgreSQL, the index is searched for the text before an escape character that ends the pattern.
            '\\' if rest.as_str().is_empty() => break,
            '\\' => rest.next(),
            plain => Some(plain),
        };
        let Some(plain) = plain else { return (prefix, false) };
        prefix.push(plain);
    }
    (prefix, true)
}

/// Returns the fixed prefix of a regular expression, and whether the pattern matches only that prefix. It recognizes
/// `^abc...`, and `^(abc...)$`, which psql sends.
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
    // A regex comment in parentheses may appear between a character and its quantifier.
    if rest.starts_with(['*', '?', '{', '(']) {
        prefix.pop();
    }
    (prefix, rest == "$" || rest.is_empty() && grouped.is_some())
}
