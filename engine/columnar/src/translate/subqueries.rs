//! Which subqueries in expressions can run before the subtree that has them (`crate::subquery`).

use super::{Translated, Translator, refuse};
use crate::repr::Repr;
use redoubt_functions::types;
use redoubt_plan::subplan::{SubPlanId, SubPlanKind};
use redoubt_plan::{NodeId, Plan};

/// Whether a subtree reads nothing from outside but the statement's parameters.
pub(crate) fn is_independent(plan: &Plan, root: NodeId) -> bool {
    plan.nodes[root.index()].external.iter().all(|slot| plan.params.contains(&Some(slot)))
}

impl Translator<'_> {
    /// Checks a subquery, and gives the layout of its value.
    pub(super) fn learn_subquery(&mut self, id: SubPlanId) -> Translated<Option<Repr>> {
        let subplan = &self.plan.subplans[id.index()];
        if !is_independent(self.plan, subplan.root) {
            return refuse("correlated subqueries in expressions");
        }
        let around = self.around.clone();
        let mut inner = Translator::new(&around, None, None, 1);
        inner.translate(subplan.root)?;
        // No row might come to it, and the row executor cannot go on after an error of its own.
        if !inner.supplied.is_empty() {
            return refuse("subqueries in expressions that read other rows than tables'");
        }
        self.subqueries.push(id);
        match &subplan.kind {
            SubPlanKind::Scalar => Ok(inner.layout(subplan.columns[0])),
            SubPlanKind::HashedAny { left, keys, .. } if keys.len() == 1 => {
                self.learn(left)?;
                let (left, right, equality) = (
                    self.layouts.get(&keys[0].left).copied(),
                    inner.layouts.get(&keys[0].right).copied(),
                    &keys[0].equality,
                );
                let is_plain = match left.zip(right) {
                    Some((Repr::Text, Repr::Text)) => equality.type_oid != types::BPCHAR,
                    both => both.is_some_and(|(left, right)| left.is_integer() && right.is_integer()),
                };
                if is_plain && equality.function.is_none() && equality.collator.is_none() {
                    Ok(Some(Repr::Bool))
                } else {
                    refuse("IN over a subquery of this type")
                }
            }
            _ => refuse("subqueries in expressions of this kind"),
        }
    }
}
