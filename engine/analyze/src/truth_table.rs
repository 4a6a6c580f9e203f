//! Truth tables for conditions that depend on a single boolean value. `NOT b`, `b = false` and `b <> true` have the
//! same table, so implication proofs treat them alike.

use crate::equal::exprs_equal;
use crate::query::{Call, Expr};
use redoubt_functions::{Datum, Oid, types};
use redoubt_version::is_built_in;

/// An SQL truth value: true, false, or `None` for NULL.
type TruthValue = Option<bool>;

/// The truth table of a condition that depends on a single boolean operand.
#[derive(Clone, Copy, Debug)]
pub struct TruthTable<'e> {
    /// The boolean expression that the condition tests, after removing NOT, IS tests and comparisons with constants.
    /// Proofs that one condition implies another assume that this operand is not volatile.
    pub operand: &'e Expr,
    /// The condition's results when the operand is false, true and NULL.
    results: [TruthValue; 3],
}

impl<'e> TruthTable<'e> {
    /// Builds the truth table of a boolean expression. If the expression is not a NOT, an IS test or another recognized
    /// form, the table's operand is the expression itself.
    pub fn from_condition(condition: &'e Expr) -> Self {
        let found = match condition {
            Expr::Not(arg) => Some(Self::from_condition(arg).map_results(|truth| truth.map(|truth| !truth))),
            Expr::BooleanTest { arg, value, negated } => {
                Some(Self::from_condition(arg).map_results(|truth| Some((truth == *value) != *negated)))
            }
            Expr::IsNull { arg, negated, row: false } if arg.ty().type_oid == types::BOOL => {
                Some(Self::from_condition(arg).map_results(|truth| Some(truth.is_none() != *negated)))
            }
            Expr::Relabel { arg, ty, .. } if ty.type_oid == types::BOOL => Some(Self::from_condition(arg)),
            // A cast to a domain over boolean.
            Expr::Relabel { arg, ty, .. }
                if arg.ty().type_oid == types::BOOL && !is_built_in(ty.type_oid) =>
            {
                Some(Self::from_condition(arg))
            }
            Expr::Call(call) => Self::from_bool_comparison(call),
            _ => None,
        };
        found.unwrap_or(TruthTable { operand: condition, results: [Some(false), Some(true), None] })
    }

    /// Whether this condition implies `other`. `other` must be true wherever this condition is true, and may be false
    /// only where this condition is false. The implication therefore also holds for CHECK constraints, which accept
    /// NULL.
    pub fn implies(self, other: TruthTable<'_>) -> bool {
        self.holds_for_all_values(other, |own, other| {
            own == other || own == Some(false) || other == Some(true)
        })
    }

    /// Whether `other` is false whenever this condition is true. If `null_fails` is set, a NULL result of `other`
    /// counts as false.
    pub fn refutes(self, other: TruthTable<'_>, null_fails: bool) -> bool {
        self.holds_for_all_values(other, |own, other| {
            own != Some(true) || other.map_or(null_fails, |truth| !truth)
        })
    }

    /// Returns the boolean `value` for which this condition selects the same rows as `key = value`, if there is one.
    pub fn equivalent_key_value(self, key: &Expr) -> Option<bool> {
        let key = TruthTable::from_condition(key);
        [false, true].into_iter().find(|value| {
            self.holds_for_all_values(key, |own, key| (own == Some(true)) == (key == Some(*value)))
        })
    }

    /// Whether this condition can be true where `key` has this value.
    pub fn can_be_true_when(self, key: &Expr, value: Option<bool>) -> bool {
        !self.holds_for_all_values(TruthTable::from_condition(key), |own, key| {
            own != Some(true) || key != value
        })
    }

    fn holds_for_all_values(
        self,
        other: TruthTable<'_>,
        holds: impl Fn(TruthValue, TruthValue) -> bool,
    ) -> bool {
        self.results.into_iter().zip(other.results).all(|(own, other)| holds(own, other))
            && exprs_equal(self.operand, other.operand)
    }

    fn map_results(self, outer: impl Fn(TruthValue) -> TruthValue) -> Self {
        TruthTable { results: self.results.map(outer), ..self }
    }

    fn from_bool_comparison(call: &'e Call) -> Option<Self> {
        let compare = bool_comparison_fn(call.proc_oid)?;
        match &call.args[..] {
            [left, Expr::Const { value: Datum::Bool(right), .. }] => {
                Some(Self::from_condition(left).map_results(|left| Some(compare(&left?, right))))
            }
            [Expr::Const { value: Datum::Bool(left), .. }, right] => {
                Some(Self::from_condition(right).map_results(|right| Some(compare(left, &right?))))
            }
            _ => None,
        }
    }
}

/// The Rust equivalent of a boolean comparison function such as `booleq`.
fn bool_comparison_fn(function: Oid) -> Option<fn(&bool, &bool) -> bool> {
    Some(match function {
        60 => bool::eq,
        84 => bool::ne,
        56 => bool::lt,
        57 => bool::gt,
        1691 => bool::le,
        1692 => bool::ge,
        _ => return None,
    })
}
