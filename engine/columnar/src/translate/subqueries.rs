//! Determines which subqueries in expressions can run before the subtree that contains them (`crate::subquery`).

use super::{TranslateResult, Translator, untranslatable};
use crate::repr::ArrowRepr;
use crate::subquery::MAX_KEY_COLUMNS;
use redoubt_plan::node::KeyEquality;
use redoubt_plan::subplan::{HashedKey, SubPlanId, SubPlanKind};
use redoubt_plan::{NodeId, NodeKind, Plan};

/// Whether a subtree reads no outer values other than the statement's parameters.
pub(crate) fn is_uncorrelated(plan: &Plan, root: NodeId) -> bool {
    plan.nodes[root.index()].slots_read_from_outside.iter().all(|slot| plan.param_slots.contains(&Some(slot)))
}

impl Translator<'_> {
    /// Checks that a subquery can be translated for DataFusion, and returns the Arrow layout of its value.
    pub(super) fn check_subquery_translatable(
        &mut self,
        id: SubPlanId,
    ) -> TranslateResult<Option<ArrowRepr>> {
        let subplan = &self.plan.subplans[id.index()];
        if !is_uncorrelated(self.plan, subplan.root) {
            return untranslatable("correlated subqueries in expressions");
        }
        let eval_context = self.eval_context.clone();
        let mut inner = Translator::new(&eval_context, None, None, 1);
        inner.translate(subplan.root)?;
        // The subquery might never be needed, but an error in the row executor cannot be deferred.
        let is_bare = |id: &u32| {
            matches!(self.plan_node(NodeId(*id)).kind, NodeKind::Result { one_time_filter: None, .. })
        };
        if !inner.row_executor_inputs.keys().all(is_bare) {
            return untranslatable("subqueries in expressions that read rows not from tables");
        }
        self.subqueries.push(id);
        match &subplan.kind {
            SubPlanKind::Exists => Ok(Some(ArrowRepr::Bool)),
            SubPlanKind::Scalar => Ok(inner.slot_arrow_repr(subplan.columns[0])),
            SubPlanKind::Array { element_type, .. } => self.array_layout(*element_type).map(Some),
            SubPlanKind::HashedAny { keys, .. } if keys.len() > MAX_KEY_COLUMNS => {
                untranslatable(format!("IN over a subquery of more than {MAX_KEY_COLUMNS} columns"))
            }
            SubPlanKind::HashedAny { left_program, keys, .. } => {
                self.check_program(left_program)?;
                if keys.iter().all(|key| {
                    self.has_encodable_equality(
                        key,
                        self.slot_arrow_repr(key.left),
                        inner.slot_arrow_repr(key.right),
                    )
                }) {
                    Ok(Some(ArrowRepr::Bool))
                } else {
                    untranslatable("IN over a subquery of this type")
                }
            }
            SubPlanKind::Quantified { left_program: left, test, .. }
            | SubPlanKind::RowCompare { left_program: left, test, .. } => {
                self.check_program(left)?;
                for &column in &subplan.columns {
                    inner.slot_arrow_repr(column).map_or(Ok(()), |repr| self.set_layout(column, repr))?;
                }
                self.check_program(&test.program).map(|()| Some(ArrowRepr::Bool))
            }
        }
    }

    /// Whether a key's equality can be tested by comparing integers or normalised key bytes.
    fn has_encodable_equality(
        &self,
        key: &HashedKey,
        left: Option<ArrowRepr>,
        right: Option<ArrowRepr>,
    ) -> bool {
        let KeyEquality { type_oid, function, collator } = &key.equality;
        let are_integers = [left, right].into_iter().all(|repr| repr.is_some_and(ArrowRepr::is_integer));
        are_integers || function.is_none() && collator.is_none() && self.base_type_layout(*type_oid).is_ok()
    }
}
