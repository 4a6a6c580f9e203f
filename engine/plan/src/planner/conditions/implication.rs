//! Proves that conditions imply a predicate, mainly for partial indexes.
//!
//! This is a small part of PostgreSQL's predtest.c. A predicate is implied if each of its conjuncts is one of the
//! conditions, is an IS NOT NULL test of a column that a strict condition mentions, or is a comparison with a constant
//! that follows from a tighter one.

use super::clause::as_binary_operator;
use super::equivalence::strip_relabel;
use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::partition::UserDefinedOrder;
use crate::planner::inspect;
use redoubt_analyze::TruthTable;
use redoubt_analyze::query::*;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::Datum;
use redoubt_functions::collation::{self, ValueOrder};
use std::cmp::Ordering;

/// The maximum number of arms of an OR that is used in proofs. The effort grows quadratically with the arms.
const MAX_OR_ARMS: usize = 16;

/// Whether the predicate is true for every row for which all the conditions are true.
pub(crate) fn implies(builder: &Builder<'_>, conditions: &[&Expr], predicate: &Expr) -> PgResult<bool> {
    match predicate {
        Expr::And(parts) => {
            for part in parts {
                if !implies(builder, conditions, part)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        Expr::Or(parts) => {
            for part in parts {
                if implies(builder, conditions, part)? {
                    return Ok(true);
                }
            }
            is_implied_by_single_condition(builder, conditions, predicate)
        }
        _ => is_implied_by_single_condition(builder, conditions, predicate),
    }
}

fn is_implied_by_single_condition(
    builder: &Builder<'_>,
    conditions: &[&Expr],
    predicate: &Expr,
) -> PgResult<bool> {
    for condition in conditions {
        if TruthTable::from_condition(condition).implies(TruthTable::from_condition(predicate))
            || implies_not_null(condition, predicate)
        {
            return Ok(true);
        }
        if let Expr::And(parts) = condition {
            let parts: Vec<&Expr> = parts.iter().collect();
            if is_implied_by_single_condition(builder, &parts, predicate)? {
                return Ok(true);
            }
        }
        if let Expr::Or(arms) = condition
            && arms.len() <= MAX_OR_ARMS
            && arms
                .iter()
                .try_fold(true, |all, arm| PgResult::Ok(all && implies(builder, &[arm], predicate)?))?
        {
            return Ok(true);
        }
        if comparison_implies(builder, condition, predicate)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether one comparison with a constant implies another within a B-tree family. For example, `x < 3` implies `x <
/// 5`, and `x = 4` implies `x > 2`.
fn comparison_implies(builder: &Builder<'_>, condition: &Expr, predicate: &Expr) -> PgResult<bool> {
    let (Some(known), Some(wanted)) =
        (as_comparison(builder, condition)?, as_comparison(builder, predicate)?)
    else {
        return Ok(false);
    };
    if known.family != wanted.family || !exprs_equal(&known.column, &wanted.column) {
        return Ok(false);
    }
    let order = compare_constants(builder.ctx.env, &known, &wanted)?;
    Ok(order.is_some_and(|order| btree_comparison_implies(known.strategy, wanted.strategy, order)))
}

/// Decomposes an expression of the form `column op constant`.
pub(crate) fn as_comparison(builder: &Builder<'_>, expr: &Expr) -> PgResult<Option<ConstComparison>> {
    let Some((call, operator)) = as_binary_operator(expr) else { return Ok(None) };
    let catalog = builder.ctx.catalog;
    let (column, value, operator) = match (strip_relabel(&call.args[0]), strip_relabel(&call.args[1])) {
        (column, Expr::Const { value, .. }) => (column, value, operator),
        (Expr::Const { value, .. }, column) => {
            let commutator = catalog.operator(operator)?.map_or(0, |facts| facts.commutator);
            (column, value, commutator)
        }
        _ => return Ok(None),
    };
    // Only immutable operators qualify, because a time zone conversion does not preserve the order of local times.
    if value.is_null() || !call.properties.is_immutable() {
        return Ok(None);
    }
    let Some(member) = catalog.btree_members(operator)?.first().copied() else { return Ok(None) };
    let user_order = catalog.user_comparison_function(member.family, member.right_type)?.map(|function| {
        UserDefinedOrder {
            compare_function: function,
            type_oid: member.right_type,
            collation: call.input_collation,
        }
    });
    // A user-defined operator may order values in any way. Only its family's comparison function defines that
    // order, and only for a single non-polymorphic type.
    let is_known = match user_order {
        Some(_) => {
            member.left_type == member.right_type && !redoubt_analyze::is_polymorphic(member.right_type)
        }
        None => call.properties.is_native,
    };
    if !is_known {
        return Ok(None);
    }
    let ctx = &builder.ctx;
    let collation = if ctx.catalog.is_pattern_ops_family(member.family)? { 0 } else { call.input_collation };
    let Ok(collator) = collation::collator_for_type(ctx.env, column.ty().type_oid, collation) else {
        return Ok(None);
    };
    Ok(Some(ConstComparison {
        family: member.family,
        strategy: member.strategy,
        order: ValueOrder { type_oid: member.right_type, collator },
        user_defined_order: user_order,
        column: column.clone(),
        value: value.clone(),
    }))
}

/// A condition of the form `column op constant`.
pub(crate) struct ConstComparison {
    pub family: redoubt_functions::Oid,
    pub strategy: u8,
    pub order: ValueOrder,
    /// A user-defined comparison of the constants that replaces `order`.
    pub user_defined_order: Option<UserDefinedOrder>,
    pub column: Expr,
    pub value: Datum,
}

/// Compares the constants of two comparisons in the same operator family. Returns `None` if they are not comparable.
pub(crate) fn compare_constants(
    env: &dyn redoubt_functions::Env,
    a: &ConstComparison,
    b: &ConstComparison,
) -> PgResult<Option<Ordering>> {
    Ok(match (&a.value, &b.value) {
        _ if a.order.collator != b.order.collator => None,
        _ if a.user_defined_order.is_some() || b.user_defined_order.is_some() => {
            match a.user_defined_order.zip(b.user_defined_order) {
                Some((own, other))
                    if (own.compare_function.1, own.collation)
                        == (other.compare_function.1, other.collation) =>
                {
                    propagate_transient_error(own.compare(env, &a.value, &b.value))?.ok()
                }
                _ => None,
            }
        }
        (Datum::Record(_), Datum::Record(_)) | (Datum::Array(_), Datum::Array(_)) => {
            propagate_transient_error(b.order.compare_with_env(env, &a.value, &b.value))?.ok()
        }
        _ => compare_datums(b.order, &a.value, &b.value),
    })
}

/// Compares two values of the same operator family. Returns `None` if their representations differ.
pub(crate) fn compare_datums(order: ValueOrder, a: &Datum, b: &Datum) -> Option<Ordering> {
    let integer = |value: &Datum| match value {
        Datum::Int2(value) => Some(i64::from(*value)),
        Datum::Int4(value) => Some(i64::from(*value)),
        Datum::Int8(value) => Some(*value),
        _ => None,
    };
    if let (Some(a), Some(b)) = (integer(a), integer(b)) {
        return Some(a.cmp(&b));
    }
    let alike = std::mem::discriminant(a) == std::mem::discriminant(b);
    alike.then(|| order.compare(a, b))
}

/// Whether a comparison of a value with the constant `a` implies a comparison of it with the constant `b`. `known` and
/// `wanted` are their B-tree strategies (1 `<`, 2 `<=`, 3 `=`, 4 `>=`, 5 `>`), and `order` is how `a` compares with
/// `b`.
fn btree_comparison_implies(known: u8, wanted: u8, order: Ordering) -> bool {
    match (known, wanted) {
        (1..=3, 2) | (1, 1) => order.is_le(),
        (2 | 3, 1) => order.is_lt(),
        (3..=5, 4) | (5, 5) => order.is_ge(),
        (3 | 4, 5) => order.is_gt(),
        (3, 3) => order.is_eq(),
        _ => false,
    }
}

/// Whether the predicate is `x IS NOT NULL`, and the condition cannot be true if `x` is NULL.
fn implies_not_null(condition: &Expr, predicate: &Expr) -> bool {
    let Expr::IsNull { arg, negated: true, row: false } = predicate else { return false };
    let Expr::Var(wanted) = strip_relabel(arg) else { return false };
    inspect::rejects_nulls(condition, &|var| var.rt == wanted.rt && var.attno == wanted.attno)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strategy_implies_matches_brute_force() {
        let holds = |strategy: u8, x: i32, bound: i32| match strategy {
            1 => x < bound,
            2 => x <= bound,
            3 => x == bound,
            4 => x >= bound,
            _ => x > bound,
        };
        for known in 1..=5 {
            for wanted in 1..=5 {
                for a in -3..=3 {
                    for b in -3..=3 {
                        if btree_comparison_implies(known, wanted, a.cmp(&b)) {
                            let sound = (-10..=10).all(|x| !holds(known, x, a) || holds(wanted, x, b));
                            assert!(sound, "{known} {a} must not imply {wanted} {b}");
                        }
                    }
                }
            }
        }
    }
}
