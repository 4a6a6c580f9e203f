//! Simplifies `b = true` to `b`, and `b = false` to `NOT b`. The operand is still computed once, so it may be any
//! expression.
//!
//! This is done last, when a filter is compiled. Until then, joins and sort orders use the equality to infer that `b`
//! is constant.

use redoubt_analyze::TruthTable;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use redoubt_functions::{Datum, types};

pub(crate) fn drop_comparisons(condition: &mut Expr) {
    match condition {
        Expr::And(_) | Expr::Or(_) => visit::children_mut(condition, &mut drop_comparisons),
        Expr::Call(_) => {
            if let Some(bare) = without_comparison(condition) {
                *condition = bare;
            }
        }
        _ => {}
    }
}

fn without_comparison(condition: &Expr) -> Option<Expr> {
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
