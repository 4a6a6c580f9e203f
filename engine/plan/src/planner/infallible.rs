//! Which expressions give a value for every row, and so may be computed for rows that nobody asks for.

use crate::builder::Builder;
use crate::planner::conditions::equivalence::strip_relabel;
use redoubt_analyze::query::*;
use redoubt_functions::{Datum, Oid, collation, types};
use redoubt_version::is_built_in;

/// Casts from an integer to a wider one, and to `numeric`.
const WIDENING: [Oid; 3] = [313, 481, 754];
const TO_NUMERIC: [Oid; 3] = [1740, 1781, 1782];
/// `+`, `-` and `*` of `numeric`.
const NUMERIC_ARITHMETIC: [Oid; 3] = [1724, 1725, 1726];
/// LIKE and NOT LIKE of `text` and `char(n)`.
const LIKE: [Oid; 4] = [850, 851, 1631, 1632];
/// So many numbers of a declared precision cannot overflow together.
const MAX_FACTORS: usize = 32;

impl Builder<'_> {
    /// Whether a node, its arguments aside, gives a value for every row.
    pub(super) fn cannot_fail(&self, node: &Expr) -> bool {
        match node {
            Expr::Var(_) | Expr::Const { .. } | Expr::Param { .. } | Expr::Coalesce { .. } => true,
            Expr::And(_) | Expr::Or(_) | Expr::Not(_) | Expr::IsNull { .. } | Expr::BooleanTest { .. } => {
                true
            }
            Expr::Case { .. } | Expr::CaseTest(_) => true,
            Expr::Relabel { ty, .. } => is_built_in(ty.type_oid) && !std::ptr::eq(strip_relabel(node), node),
            Expr::Call(call) if WIDENING.contains(&call.proc_oid) || is_plain_like(call) => true,
            Expr::Call(_) if factors(node).is_some_and(|count| count <= MAX_FACTORS) => true,
            Expr::Call(call) | Expr::ScalarArrayOp { call, .. } => {
                let is_plain = is_built_in(call.proc_oid) && !call.arg_types.contains(&types::RECORD);
                matches!(call.form, CallForm::Operator { oid, .. } if is_plain && self.compares(oid))
            }
            Expr::Aggregate(aggregate) => {
                let is_exact = matches!(aggregate.ty.type_oid, types::INT8 | types::NUMERIC);
                let is_known = match &*aggregate.name {
                    "sum" | "avg" => is_exact,
                    name => matches!(name, "count" | "min" | "max" | "bool_and" | "bool_or"),
                };
                is_known && is_built_in(aggregate.proc_oid) && aggregate.levels_up == 0
            }
            _ => false,
        }
    }

    fn compares(&self, operator: Oid) -> bool {
        let catalog = self.ctx.catalog;
        let negator = catalog.operator(operator).ok().flatten().map_or(operator, |facts| facts.negator);
        [operator, negator].into_iter().any(|oid| catalog.btree_members(oid).is_ok_and(|all| !all.is_empty()))
    }
}

/// LIKE fails for a pattern that ends in its escape character, and under some collations.
fn is_plain_like(call: &Call) -> bool {
    LIKE.contains(&call.proc_oid)
        && collation::is_basic(call.input_collation)
        && matches!(&call.args[1], Expr::Const { value: Datum::Text(pattern), .. } if !pattern.ends_with('\\'))
}

/// Of how many numbers of at most 2,000 digits an expression is a sum or product.
fn factors(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Var(_) => (expr.ty().type_oid == types::NUMERIC && expr.ty().typmod >= 0).then_some(1),
        Expr::Const { value: Datum::Numeric(number), .. } => (number.to_string().len() <= 2000).then_some(1),
        Expr::Call(call) if TO_NUMERIC.contains(&call.proc_oid) => Some(1),
        Expr::Call(call) if NUMERIC_ARITHMETIC.contains(&call.proc_oid) => {
            call.args.iter().map(factors).sum()
        }
        _ => None,
    }
}
