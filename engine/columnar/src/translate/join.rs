//! Translation of joins. DataFusion builds its hash table from the left input and the row executor from the inner one,
//! so the sides are swapped.

use super::order::is_sorted;
use super::{TranslateResult, TranslatedNode, Translator, coalesce_partitions, untranslatable};
use crate::evaluate::ProgramPlanInfo;
use crate::key_filter::JoinKeyFilter;
use crate::predicate::Predicate;
use crate::program_exec::{BatchOp, OutputColumn, schema_of_types};
use crate::repr::ArrowRepr;
use crate::rerun::RerunExec;
use crate::spilling::SpillingExec;
use crate::steps;
use datafusion_common::{JoinSide, JoinType as DataFusionJoin, NullEquality};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion_physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, PartitionMode};
use redoubt_functions::types;
use redoubt_plan::join::{HashJoin, HashKey, JoinType, NestedLoop};
use redoubt_plan::node::Filter;
use redoubt_plan::program::{CompiledValue, Step};
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};
use std::sync::Arc;

/// The minimum number of inner rows at which a nested loop's outer batches are split into slices. Joining a whole batch
/// would otherwise occupy the thread for too long.
const MIN_INNER_ROWS_TO_SLICE_BATCHES: f64 = 256.0;

/// One input of a join, with its key columns after its other columns.
struct JoinInput {
    node: TranslatedNode,
    /// The index of the first key column.
    first_key_column: usize,
}

impl Translator<'_> {
    pub(super) fn translate_hash_join(
        &mut self,
        id: NodeId,
        join: &HashJoin,
    ) -> TranslateResult<TranslatedNode> {
        let rows = |id| self.plan_node(id).estimate.rows;
        let is_turned =
            !self.preserves_order && join.join_type.hashes_outer_side(rows(join.outer), rows(join.inner));
        let mut collecting = self.push_down_key_filters(join, is_turned);
        let (mut outer, mut inner) = (self.translate_node(join.outer)?, self.translate_node(join.inner)?);
        let (mut outer_keys, mut inner_keys) = (Vec::new(), Vec::new());
        let (mut outer_work, mut inner_work) = (Vec::new(), Vec::new());
        for key in &join.keys {
            let outer_repr = self.add_key_computation(&key.outer, &mut outer_work)?;
            let inner_repr = self.add_key_computation(&key.inner, &mut inner_work)?;
            outer_keys.push(join_key_column(key, &key.outer, outer_repr, inner_repr)?);
            inner_keys.push(join_key_column(key, &key.inner, inner_repr, outer_repr)?);
        }
        if is_turned {
            outer = coalesce_partitions(outer);
            outer_work.append(&mut collecting);
        } else {
            inner = coalesce_partitions(inner);
            inner_work.append(&mut collecting);
        }
        let mut outer = self.append_key_columns(join.outer, outer, outer_work, outer_keys);
        let inner = self.append_key_columns(join.inner, inner, inner_work, inner_keys);
        let (kind, table, probing) = match is_turned {
            true => (to_datafusion_join_type(join.join_type).swap(), &outer, &inner),
            false => (to_datafusion_join_type(join.join_type), &inner, &outer),
        };
        let column = |at: usize| Arc::new(Column::new(&format!("c{at}"), at)) as Arc<dyn PhysicalExpr>;
        let on = (0..join.keys.len())
            .map(|key| (column(table.first_key_column + key), column(probing.first_key_column + key)))
            .collect();
        let filter = self.join_filter(join.condition.as_ref(), &table.node, &probing.node)?;
        let (table, probing) = (table.node.exec.clone(), probing.node.exec.clone());
        // The inner keys of a semi join's matching row are known, since they equal the outer keys.
        for (at, key) in join.keys.iter().enumerate().filter(|_| join.join_type == JoinType::Semi) {
            let repr = self.arrow_repr_or_default(key.inner.slot);
            if repr.is_integer() && repr == self.arrow_repr_or_default(key.outer.slot) {
                outer.node.columns[outer.first_key_column + at] = Some((key.inner.slot, repr));
            }
        }
        let (wanted, all) =
            (self.needed_slots(id), self.joined_columns(id, join.join_type, &inner.node, &outer.node)?);
        let (projection, columns) = all
            .into_iter()
            .enumerate()
            .filter(|(_, column)| column.is_some_and(|(slot, _)| wanted.contains(slot)))
            .unzip();
        let (mode, nulls) = (PartitionMode::CollectLeft, NullEquality::NullEqualsNothing);
        let exec =
            HashJoinExec::try_new(table, probing, on, filter, &kind, Some(projection), mode, nulls, false)?;
        Ok(TranslatedNode { exec: SpillingExec::wrap(Arc::new(exec)), columns })
    }

    /// Makes the probe side's scans filter rows by the build side's keys. Returns the operations that collect those
    /// keys.
    fn push_down_key_filters(&mut self, join: &HashJoin, builds_on_outer: bool) -> Vec<BatchOp> {
        let drops_unmatched =
            builds_on_outer || matches!(join.join_type, JoinType::Inner | JoinType::Semi | JoinType::Right);
        let is_integer = |type_oid| ArrowRepr::for_type(type_oid).is_some_and(ArrowRepr::is_integer);
        let keys = join
            .keys
            .iter()
            .filter(|key| drops_unmatched && is_integer(key.outer_type) && is_integer(key.inner_type));
        let ask = |key: &HashKey| {
            let (side, probing, table) = if builds_on_outer {
                (join.inner, &key.inner, &key.outer)
            } else {
                (join.outer, &key.outer, &key.inner)
            };
            let ((scan, slot), filter) = (
                find_source_scan(self.plan, &self.eval_context.program_metadata, side, probing.slot)?,
                Arc::new(JoinKeyFilter::new()),
            );
            self.pending_key_filters.entry(scan).or_default().push(BatchOp::Probe(slot, Arc::clone(&filter)));
            Some(BatchOp::Collect(table.slot, filter))
        };
        keys.filter_map(ask).collect()
    }

    /// Returns the value slots that a plan node's own filter and projection read, and those that its parents need.
    pub(super) fn needed_slots(&self, id: NodeId) -> SlotSet {
        let node = self.plan_node(id);
        let mut reads = node.live_slots.iter().copied().collect();
        for program in node.filter.iter().map(|filter| &filter.program).chain([&node.projection_program]) {
            steps::collect_read_slots(&self.eval_context.program_metadata, program, &mut reads);
        }
        reads
    }

    pub(super) fn translate_nested_loop(
        &mut self,
        id: NodeId,
        join: &NestedLoop,
    ) -> TranslateResult<TranslatedNode> {
        if !join.params.is_empty() {
            return match &self.plan_node(join.inner).kind {
                NodeKind::FunctionScan(scan) => self.translate_lateral_function(id, join, scan),
                _ => untranslatable("a nested loop whose inner side depends on the outer row"),
            };
        }
        if self.preserves_order && is_sorted(self.plan, join.outer) {
            return untranslatable("a nested loop that has to keep its rows sorted");
        }
        let mut outer = self.translate_node(join.outer)?;
        if self.plan_node(join.inner).estimate.rows >= MIN_INNER_ROWS_TO_SLICE_BATCHES {
            outer = self.append_key_columns(join.outer, outer, vec![BatchOp::Slice], Vec::new()).node;
        }
        let inner = coalesce_partitions(self.translate_node(join.inner)?);
        let filter = self.join_filter(join.condition.as_ref(), &inner, &outer)?;
        let kind = to_datafusion_join_type(join.join_type);
        let columns = self.joined_columns(id, join.join_type, &inner, &outer)?;
        let exec = NestedLoopJoinExec::try_new(RerunExec::wrap(inner.exec), outer.exec, filter, &kind, None)?;
        Ok(TranslatedNode { exec: Arc::new(exec), columns })
    }

    /// Returns the output columns of a join.
    fn joined_columns(
        &self,
        id: NodeId,
        kind: JoinType,
        inner: &TranslatedNode,
        outer: &TranslatedNode,
    ) -> TranslateResult<Vec<Option<(Slot, ArrowRepr)>>> {
        if !matches!(kind, JoinType::Semi | JoinType::Anti) {
            return Ok(inner.columns.iter().chain(&outer.columns).copied().collect());
        }
        // In the row executor, the matching inner row stays in its slots, where parent nodes can read it.
        let has = |side: &TranslatedNode, slot: Slot| {
            side.columns.iter().flatten().any(|(known, _)| *known == slot)
        };
        if self.plan_node(id).live_slots.iter().any(|slot| has(inner, *slot) && !has(outer, *slot)) {
            return untranslatable("a column of the row that a semi join has found");
        }
        Ok(outer.columns.clone())
    }

    fn add_key_computation(
        &mut self,
        value: &CompiledValue,
        work: &mut Vec<BatchOp>,
    ) -> TranslateResult<ArrowRepr> {
        let repr = self.check_value_and_get_repr(value)?;
        if !value.program.steps.is_empty() {
            work.push(BatchOp::Compute(value.program.clone()));
        }
        Ok(repr)
    }

    /// Appends the join's key columns after the other columns that are needed from one of its inputs.
    fn append_key_columns(
        &mut self,
        id: NodeId,
        built: TranslatedNode,
        work: Vec<BatchOp>,
        keys: Vec<OutputColumn>,
    ) -> JoinInput {
        let wanted = self.live_columns(self.plan_node(id));
        let first_key_column = wanted.len();
        let mut columns: Vec<Option<(Slot, ArrowRepr)>> = wanted.iter().copied().map(Some).collect();
        columns.extend(keys.iter().map(|_| None));
        let mut outputs: Vec<OutputColumn> =
            wanted.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        outputs.extend(keys);
        let exec = self.program_exec(built, work, outputs);
        JoinInput { node: TranslatedNode { exec, columns }, first_key_column }
    }

    fn join_filter(
        &mut self,
        condition: Option<&Filter>,
        left: &TranslatedNode,
        right: &TranslatedNode,
    ) -> TranslateResult<Option<JoinFilter>> {
        let Some(condition) = condition else { return Ok(None) };
        self.check_program(&condition.program)?;
        let mut reads = SlotSet::new();
        steps::collect_read_slots(&self.eval_context.program_metadata, &condition.program, &mut reads);
        let (mut column_slots, mut indices) = (Vec::new(), Vec::new());
        for (side, built) in [(JoinSide::Left, left), (JoinSide::Right, right)] {
            for (index, column) in built.columns.iter().enumerate() {
                if column.is_some_and(|(slot, _)| reads.contains(slot)) {
                    column_slots.push(*column);
                    indices.push(ColumnIndex { index, side });
                }
            }
        }
        let schema = schema_of_types(column_slots.iter().flatten().map(|(_, repr)| repr.data_type()));
        let (eval_context, backend) = (self.eval_context.clone(), self.backend.clone());
        let predicate = Predicate {
            eval_context,
            backend,
            program: condition.program.clone(),
            column_slots,
            removed_rows: Default::default(),
        };
        Ok(Some(JoinFilter::new(Arc::new(predicate), indices, schema)))
    }
}

/// Traces a plan node's output value (`slot`) back to the scan and column that it comes from, so that a join filter can
/// be applied at that scan. Returns `None` if that is unsafe, because dropping a row at the scan could affect output
/// rows with other values.
fn find_source_scan(
    plan: &Plan,
    code: &ProgramPlanInfo,
    id: NodeId,
    mut slot: Slot,
) -> Option<(NodeId, Slot)> {
    let node = &plan.nodes[id.index()];
    let mut writers = node
        .projection_program
        .steps
        .iter()
        .filter(move |step| steps::input_output_slots(code, step).1 == Some(slot));
    match (writers.next(), writers.next()) {
        (None, _) => {}
        (Some(Step::Copy { from, .. }), None) => slot = *from,
        _ => return None,
    }
    match &node.kind {
        NodeKind::SeqScan(scan) => {
            scan.scan.columns.iter().any(|(_, own)| *own == slot).then_some((id, slot))
        }
        NodeKind::SubqueryScan { child, .. } | NodeKind::Hash(child) => {
            find_source_scan(plan, code, *child, slot)
        }
        NodeKind::HashJoin(join) => match join.join_type {
            JoinType::Inner => find_source_scan(plan, code, join.outer, slot)
                .or_else(|| find_source_scan(plan, code, join.inner, slot)),
            JoinType::Left | JoinType::Semi | JoinType::Anti => {
                find_source_scan(plan, code, join.outer, slot)
            }
            JoinType::Right | JoinType::Full => None,
        },
        // With aggregate calls, a group that has lost some of its rows might cause an error in an expression.
        NodeKind::Aggregate(groups) if groups.calls.is_empty() && groups.grouping_sets.is_none() => {
            find_source_scan(
                plan,
                code,
                groups.child,
                groups.keys[groups.key_output_slots.iter().position(|out| *out == slot)?].slot,
            )
        }
        _ => None,
    }
}

/// Chooses how a join key is compared: in its own Arrow layout, widened to 64 bits, or as a normalised
/// (memory-comparable) key.
fn join_key_column(
    key: &HashKey,
    value: &CompiledValue,
    this_side: ArrowRepr,
    other_side: ArrowRepr,
) -> TranslateResult<OutputColumn> {
    let slot = value.slot;
    let is_float = |repr| matches!(repr, ArrowRepr::Float4 | ArrowRepr::Float8);
    let padded = [key.outer_type, key.inner_type, key.equality.type_oid].contains(&types::BPCHAR);
    if this_side.is_integer() && other_side.is_integer() {
        return Ok(if this_side == other_side {
            OutputColumn::Slot(slot, this_side)
        } else {
            OutputColumn::Wide(slot)
        });
    }
    // Integers of different widths, and floats, have their own equality functions, which mean ordinary equality.
    if key.equality.collator.is_some() {
        return untranslatable("a join under a nondeterministic collation");
    }
    if key.equality.function.is_some() && !(is_float(this_side) && is_float(other_side)) {
        return untranslatable("a join by a custom operator");
    }
    if this_side == other_side && this_side.is_natively_comparable() && !padded {
        return Ok(OutputColumn::Slot(slot, this_side));
    }
    // Floats of both widths have the same key bytes. For other types, both sides must have the same type.
    if key.outer_type != key.inner_type && !(is_float(this_side) && is_float(other_side)) {
        return untranslatable("a join of columns of different types");
    }
    let type_oid = key.outer_type;
    Ok(OutputColumn::equality_key(slot, type_oid, true))
}

/// Converts a join type to DataFusion's, in which the outer input is the right side.
fn to_datafusion_join_type(join: JoinType) -> DataFusionJoin {
    match join {
        JoinType::Inner => DataFusionJoin::Inner,
        JoinType::Left => DataFusionJoin::Right,
        JoinType::Right => DataFusionJoin::Left,
        JoinType::Full => DataFusionJoin::Full,
        JoinType::Semi => DataFusionJoin::RightSemi,
        JoinType::Anti => DataFusionJoin::RightAnti,
    }
}
