//! Rewrites `(a AND b) OR (a AND c)` as `a AND (b OR c)`. A condition that all arms of an OR share can then be tested
//! first, and be used for a join or an index search (`canonicalize_qual` in PostgreSQL's prepqual.c).
//!
//! As in PostgreSQL, such a condition may be volatile or able to fail.

use crate::equal::exprs_equal;
use crate::planner::conditions::clause::split_conjuncts;
use redoubt_analyze::query::Expr;

/// Splits a condition into its conjuncts, after factoring out the conditions that all arms of an OR share.
pub(crate) fn split_canonical_conjuncts(condition: Expr, into: &mut Vec<Expr>) {
    split_conjuncts(canonicalize(condition), into);
}

fn canonicalize(expr: Expr) -> Expr {
    match expr {
        Expr::And(args) => Expr::And(args.into_iter().map(canonicalize).collect()),
        Expr::Or(args) => factor_out_common_conjuncts(args.into_iter().map(canonicalize).collect()),
        other => other,
    }
}

/// Builds the OR of these arms, with their common conjuncts factored out in front.
fn factor_out_common_conjuncts(args: Vec<Expr>) -> Expr {
    let mut arms: Vec<Vec<Expr>> = args.into_iter().map(or_arm_conjuncts).collect();
    // The shortest arm has the fewest candidates.
    let Some(shortest) = (0..arms.len()).min_by_key(|index| arms[*index].len()) else {
        return Expr::Or(Vec::new());
    };
    let mut common: Vec<Expr> = Vec::new();
    for candidate in &arms[shortest] {
        let everywhere = arms.iter().all(|arm| contains(arm, candidate));
        if everywhere && !contains(&common, candidate) {
            common.push(candidate.clone());
        }
    }
    arms.iter_mut().for_each(|arm| arm.retain(|condition| !contains(&common, condition)));
    // An arm with no remaining conditions is always true, which makes the OR redundant.
    if arms.iter().all(|arm| !arm.is_empty()) {
        common.push(Expr::Or(arms.into_iter().map(conjunction).collect()));
    }
    conjunction(common)
}

/// Returns the conjuncts of one arm of an OR. Unlike [`split_conjuncts`], it keeps constants, because an arm that is
/// always true must remain.
fn or_arm_conjuncts(expr: Expr) -> Vec<Expr> {
    match expr {
        Expr::And(args) => args.into_iter().flat_map(or_arm_conjuncts).collect(),
        other => vec![other],
    }
}

fn contains(list: &[Expr], expr: &Expr) -> bool {
    list.iter().any(|other| exprs_equal(other, expr))
}

fn conjunction(mut conditions: Vec<Expr>) -> Expr {
    if conditions.len() == 1 { conditions.remove(0) } else { Expr::And(conditions) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_analyze::query::ColumnType;
    use redoubt_functions::types;

    /// Parses a condition in which each letter is a separate operand, and `&` binds tighter than `|`.
    fn parse(text: &str) -> Expr {
        let arms: Vec<Expr> = text
            .split('|')
            .map(|arm| conjunction(arm.split('&').map(|name| column(name.trim())).collect()))
            .collect();
        if arms.len() == 1 { arms.into_iter().next().expect("one arm") } else { Expr::Or(arms) }
    }

    fn column(name: &str) -> Expr {
        let number = name.bytes().next().expect("a letter") as usize;
        let ty = ColumnType { type_oid: types::BOOL, typmod: -1, collation: 0 };
        Expr::Param { number, ty }
    }

    fn format_expr(expr: &Expr) -> String {
        let list = |args: &[Expr], word: &str| {
            let shown: Vec<String> = args.iter().map(format_expr).collect();
            format!("({})", shown.join(word))
        };
        match expr {
            Expr::Param { number, .. } => char::from(*number as u8).to_string(),
            Expr::And(args) => list(args, "&"),
            Expr::Or(args) => list(args, "|"),
            other => unreachable!("not made here: {other:?}"),
        }
    }

    #[test]
    fn common_conjuncts_are_factored_out() {
        let check = |text: &str, expect: &str| {
            let mut list = Vec::new();
            split_canonical_conjuncts(parse(text), &mut list);
            let shown: Vec<String> = list.iter().map(format_expr).collect();
            assert_eq!(shown.join(" "), expect, "{text}");
        };
        check("a", "a");
        check("a & b", "a b");
        check("a | b", "(a|b)");
        check("a & b | a & c", "a (b|c)");
        check("b & a | c & a | a & d & e", "a (b|c|(d&e))");
        check("a & b | a", "a");
        check("a | a", "a");
        check("a & b & c | c & b & d", "b c (a|d)");
        check("a & b | c & d", "((a&b)|(c&d))");
        check("a & a & b | a & c", "a (b|c)");
    }
}
