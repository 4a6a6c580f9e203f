//! Translation of set-returning functions that are called for each row: in a target list, or laterally in FROM.

use super::layout::type_layout;
use super::{TranslateResult, TranslatedNode, Translator, untranslatable};
use crate::expand::{ExpandExec, Expansion, ResultPart};
use crate::program_exec::{BatchOp, OutputColumn};
use crate::repr::ArrowRepr;
use crate::steps::collect_read_slots;
use crate::verified::is_verified_set_returning_function;
use redoubt_functions::collation::is_known_without_catalog;
use redoubt_plan::join::{JoinType, NestedLoop};
use redoubt_plan::node::{ProjectSet, SrfCall};
use redoubt_plan::scan::{FunctionScan, ScanCall, ScanFunction};
use redoubt_plan::{NodeId, Slot, SlotSet};
use std::sync::Arc;

impl Translator<'_> {
    pub(super) fn translate_project_set(
        &mut self,
        id: NodeId,
        node: &ProjectSet,
    ) -> TranslateResult<TranslatedNode> {
        let [call] = &node.calls[..] else {
            return untranslatable("several set-returning functions in a target list");
        };
        let input = self.translate_node(node.child)?;
        let repr = type_layout(self.plan.call_sites[call.site.0 as usize].result_type)?;
        self.expand(input, call, &self.needed_slots(id), &[(call.out, ResultPart::Whole, repr)], false)
    }

    /// Translates a nested loop whose inner side is a function of the outer row.
    pub(super) fn translate_lateral_function(
        &mut self,
        id: NodeId,
        join: &NestedLoop,
        scan: &FunctionScan,
    ) -> TranslateResult<TranslatedNode> {
        let [function @ ScanFunction { call: ScanCall::SetReturning(call), .. }] = &scan.functions[..] else {
            return untranslatable("this lateral call of functions");
        };
        let inner = self.plan_node(join.inner);
        let is_unconditional =
            join.condition.is_none() && inner.filter.is_none() && inner.projection_program.steps.is_empty();
        let is_left = join.join_type == JoinType::Left && is_unconditional;
        if join.stops_at_first_match || join.join_type != JoinType::Inner && !is_left {
            return untranslatable("this kind of join with a lateral function");
        }
        let input = self.translate_node(join.outer)?;
        let part = |at| if function.is_composite { ResultPart::Field(at) } else { ResultPart::Whole };
        let parts = (0..function.columns.len()).map(part).chain([ResultPart::Ordinality]);
        let mut results = Vec::new();
        for (at, (slot, part)) in
            function.columns.iter().chain([&scan.ordinality_slot]).zip(parts).enumerate()
        {
            if let Some(slot) = slot {
                results.push((
                    *slot,
                    part,
                    type_layout(self.plan.ranges[scan.rt_index].column_types[at].type_oid)?,
                ));
            }
        }
        let mut needed = self.needed_slots(id);
        needed.union_with(&self.needed_slots(join.inner));
        if let Some(condition) = &join.condition {
            collect_read_slots(&self.eval_context.program_metadata, &condition.program, &mut needed);
        }
        let expanded = self.expand(input, call, &needed, &results, is_left)?;
        let ops = self.filter_and_projection_ops(inner, Vec::new())?;
        let mut slots = Vec::from_iter(expanded.columns.iter().flatten().map(|(slot, _)| *slot));
        slots.extend(Vec::from_iter(inner.live_slots.iter().filter(|slot| !slots.contains(slot)).copied()));
        let filtered = self.apply_ops(expanded, ops, &slots);
        self.translated_nodes.push((join.inner, filtered.exec.clone()));
        let Some(condition) = &join.condition else { return Ok(filtered) };
        self.check_program(&condition.program)?;
        Ok(self.apply_ops(filtered, vec![BatchOp::Filter(condition.program.clone())], &slots))
    }

    /// Returns the rows of a call for each input row, with the input columns that are needed above.
    fn expand(
        &mut self,
        input: TranslatedNode,
        call: &SrfCall,
        needed: &SlotSet,
        results: &[(Slot, ResultPart, ArrowRepr)],
        keeps_unmatched_rows: bool,
    ) -> TranslateResult<TranslatedNode> {
        let site = &self.plan.call_sites[call.site.0 as usize];
        let is_verified =
            is_verified_set_returning_function(site) && is_known_without_catalog(site.collation);
        let Some(function) = call.function.filter(|_| is_verified) else {
            return untranslatable(format!("function {}", site.name));
        };
        // JSON_TABLE converts its variables and all its columns, which needs the catalog for user-defined types.
        let declared =
            site.result_desc.iter().flat_map(|desc| desc.attrs.iter().map(|column| column.type_oid));
        for type_oid in site.arg_types.iter().copied().chain(declared) {
            if type_layout(type_oid)? == ArrowRepr::Enum {
                return untranslatable(format!("enums in function {}", site.name));
            }
        }
        self.check_program(&call.program)?;
        results.iter().try_for_each(|(slot, _, repr)| self.set_layout(*slot, *repr))?;
        // The node cannot be sent to readers.
        self.reader_set = None;
        let is_kept = |at: &usize| input.columns[*at].is_some_and(|(slot, _)| needed.contains(slot));
        let kept_columns = Vec::from_iter((0..input.columns.len()).filter(is_kept));
        let kept = kept_columns.iter().map(|at| input.columns[*at]);
        let columns = Vec::from_iter(kept.chain(results.iter().map(|(slot, _, repr)| Some((*slot, *repr)))));
        let expansion = Expansion {
            eval_context: self.eval_context.clone(),
            function,
            site: call.site,
            is_strict: call.strict,
            program: call.program.clone(),
            arg_slots: (0..usize::from(call.arg_count)).map(|at| call.first_arg.plus(at)).collect(),
            input_slots: input.columns,
            kept_columns,
            results: results.iter().map(|(_, part, repr)| (*part, *repr)).collect(),
            keeps_unmatched_rows,
        };
        Ok(TranslatedNode { exec: Arc::new(ExpandExec::new(input.exec, Arc::new(expansion))), columns })
    }

    fn apply_ops(&self, input: TranslatedNode, ops: Vec<BatchOp>, slots: &[Slot]) -> TranslatedNode {
        let columns = Vec::from_iter(slots.iter().map(|slot| (*slot, self.arrow_repr_or_default(*slot))));
        let outputs = columns.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        TranslatedNode {
            exec: self.program_exec(input, ops, outputs),
            columns: columns.into_iter().map(Some).collect(),
        }
    }
}
