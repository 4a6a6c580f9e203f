//! Determines which subqueries in expressions can run before the subtree that contains them (`crate::subquery`).

use super::{Translated, Translator, refuse};
use crate::repr::Repr;
use crate::subquery::MAX_KEYS;
use redoubt_plan::node::KeyEquality;
use redoubt_plan::subplan::{HashedKey, SubPlanId, SubPlanKind};
use redoubt_plan::{NodeId, NodeKind, Plan};

/// Whether a subtree reads no outer values other than the statement's parameters.
pub(crate) fn is_independent(plan: &Plan, root: NodeId) -> bool {
    plan.nodes[root.index()].external.iter().all(|slot| plan.params.contains(&Some(slot)))
}

impl Translator<'_> {
    /// Checks that a subquery can be translated, and returns the layout of its value.
    pub(super) fn learn_subquery(&mut self, id: SubPlanId) -> Translated<Option<Repr>> {
        let subplan = &self.plan.subplans[id.index()];
        if !is_independent(self.plan, subplan.root) {
            return refuse("correlated subqueries in expressions");
        }
        let around = self.around.clone();
        let mut inner = Translator::new(&around, None, None, 1);
        inner.translate(subplan.root)?;
        // The subquery might never be needed, but an error in the row executor cannot be deferred.
        let is_bare =
            |id: &u32| matches!(self.plan_node(NodeId(*id)).kind, NodeKind::Result { once: None, .. });
        if !inner.supplied.keys().all(is_bare) {
            return refuse("subqueries in expressions that read other rows than tables'");
        }
        self.subqueries.push(id);
        match &subplan.kind {
            SubPlanKind::Exists => Ok(Some(Repr::Bool)),
            SubPlanKind::Scalar => Ok(inner.layout(subplan.columns[0])),
            SubPlanKind::Array { element_type, .. } => self.array_repr(*element_type).map(Some),
            SubPlanKind::HashedAny { keys, .. } if keys.len() > MAX_KEYS => {
                refuse(format!("IN over a subquery of more than {MAX_KEYS} columns"))
            }
            SubPlanKind::HashedAny { left, keys, .. } => {
                self.learn(left)?;
                if keys.iter().all(|key| self.is_by_key(key, self.layout(key.left), inner.layout(key.right)))
                {
                    Ok(Some(Repr::Bool))
                } else {
                    refuse("IN over a subquery of this type")
                }
            }
            SubPlanKind::Quantified { left, test, .. } | SubPlanKind::RowCompare { left, test, .. } => {
                self.learn(left)?;
                for &column in &subplan.columns {
                    inner.layout(column).map_or(Ok(()), |repr| self.set_layout(column, repr))?;
                }
                self.learn(&test.program).map(|()| Some(Repr::Bool))
            }
        }
    }

    /// Whether a key's equality can be tested by comparing integers or normalised key bytes.
    fn is_by_key(&self, key: &HashedKey, left: Option<Repr>, right: Option<Repr>) -> bool {
        let KeyEquality { type_oid, function, collator } = &key.equality;
        let are_integers = [left, right].into_iter().all(|repr| repr.is_some_and(Repr::is_integer));
        are_integers || function.is_none() && collator.is_none() && self.base_repr(*type_oid).is_ok()
    }
}
