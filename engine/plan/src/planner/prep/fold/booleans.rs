//! Simplifies `b = true` to `b`, and `b = false` to `NOT b`. The operand is still computed once, so it may be any
//! expression.
//!
//! This is done last, when a filter is compiled. Until then, joins and sort orders use the equality to infer that `b`
//! is constant.

use redoubt_analyze::TruthTable;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use redoubt_functions::{Datum, types};

pub(crate) fn simplify_boolean_comparisons(condition: &mut Expr) {
    match condition {
        Expr::And(_) | Expr::Or(_) => visit::for_each_child_mut(condition, &mut simplify_boolean_comparisons),
        Expr::Call(_) => {
            if let Some(bare) = simplified_boolean_comparison(condition) {
                *condition = bare;
            }
        }
        _ => {}
    }
}

fn simplified_boolean_comparison(condition: &Expr) -> Option<Expr> {
    let Expr::Call(call) = condition else { return None };
    let ([operand, Expr::Const { value: Datum::Bool(_), .. }]
    | [Expr::Const { value: Datum::Bool(_), .. }, operand]) = &call.args[..]
    else {
        return None;
    };
    let wanted = TruthTable::from_condition(condition);
    let is_equivalent = |bare: &Expr| {
        wanted.implies(TruthTable::from_condition(bare)) && TruthTable::from_condition(bare).implies(wanted)
    };
    let negation = super::fold_not(operand).unwrap_or_else(|| Expr::Not(Box::new(operand.clone())));
    [operand.clone(), negation]
        .into_iter()
        .find(is_equivalent)
        .filter(|_| operand.ty().type_oid == types::BOOL)
}
