//! Translation of Sort and Limit.

use super::{TranslateResult, TranslatedNode, Translator, coalesce_partitions, untranslatable};
use crate::program_exec::OutputColumn;
use crate::repr::ArrowRepr;
use crate::spilling::SpillingExec;
use crate::transition::ORDER_INSENSITIVE_AGGREGATE_OIDS;
use arrow::compute::SortOptions;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion_physical_plan::ExecutionPlanProperties;
use datafusion_physical_plan::limit::GlobalLimitExec;
use datafusion_physical_plan::sorts::sort::SortExec;
use datafusion_physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, SqlState, code};
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{Datum, types};
use redoubt_plan::aggregate::{AggCall, AggStrategy};
use redoubt_plan::node::{Limit, SortBound, SortKey};
use redoubt_plan::program::{CompiledValue, Program, Step};
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};
use std::sync::Arc;

/// The largest limit for which a top-N heap is used. The heap cannot spill.
const MAX_TOP_N_HEAP_ROWS: usize = 1 << 16;

/// A sort key: a slot and how its values are ordered.
pub(super) struct SortColumn {
    pub slot: Slot,
    pub order: ValueOrder,
    pub descending: bool,
    pub nulls_first: bool,
}

impl SortColumn {
    pub(super) fn from_sort_key(key: &SortKey) -> TranslateResult<SortColumn> {
        if key.less_function.is_some() {
            return untranslatable("ORDER BY ... USING an operator of its own");
        }
        let SortKey { slot, type_oid, collator, descending, nulls_first, .. } = *key;
        Ok(SortColumn { slot, order: ValueOrder { type_oid, collator }, descending, nulls_first })
    }
}

impl<'a> Translator<'a> {
    /// Returns the input and keys of the Sort node below a sort-based grouping.
    pub(super) fn sort_input_and_keys(&self, sort: NodeId) -> TranslateResult<(NodeId, &'a [SortKey])> {
        match &self.plan_node(sort).kind {
            NodeKind::Sort { child, keys, bound: None } => Ok((*child, keys)),
            _ => untranslatable("grouping of rows that come sorted"),
        }
    }

    /// Translates the Sort node below a grouping, keeping its key columns. Grouping is done by hashing, so the sort
    /// itself runs only if the result depends on row order (`needs_order`).
    pub(super) fn translate_grouping_input(
        &mut self,
        sort: NodeId,
        needs_order: bool,
    ) -> TranslateResult<TranslatedNode> {
        let ((child, keys), node) = (self.sort_input_and_keys(sort)?, self.plan_node(sort));
        let built =
            if needs_order { self.translate_sort(child, keys, None)? } else { self.translate_node(child)? };
        let work = self.filter_and_projection_ops(node, Vec::new())?;
        let wanted: SlotSet =
            node.live_slots.iter().copied().chain(keys.iter().map(|key| key.slot)).collect();
        let columns: Vec<_> =
            wanted.iter().map(|slot| Some((slot, self.arrow_repr_or_default(slot)))).collect();
        let outputs = columns.iter().flatten().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        let exec = self.program_exec(built, work, outputs);
        self.translated_nodes.extend(needs_order.then(|| (sort, exec.clone())));
        Ok(TranslatedNode { exec, columns })
    }

    pub(super) fn translate_sort(
        &mut self,
        child: NodeId,
        keys: &[SortKey],
        bound: Option<&SortBound>,
    ) -> TranslateResult<TranslatedNode> {
        let built = self.translate_node(child)?;
        // The sort's own projection reads the child's output columns.
        let live = self.plan_node(child).live_slots.clone();
        let keys: Vec<SortColumn> =
            keys.iter().map(SortColumn::from_sort_key).collect::<TranslateResult<_>>()?;
        let fetch = match bound {
            None => None,
            Some(bound) => {
                let offset = match &bound.offset {
                    None => Some(0),
                    Some(offset) => Some(self.constant_row_count(offset)?.unwrap_or(0)),
                };
                // The Limit node reports a negative count.
                match (self.constant_row_count(&bound.count)?, offset) {
                    (Some(count), Some(offset)) => usize::try_from(count)
                        .ok()
                        .zip(usize::try_from(offset).ok())
                        .map(|(c, o)| c.saturating_add(o)),
                    _ => None,
                }
            }
        };
        // DataFusion's sort requires a limit of at least one row.
        self.build_sort(built, &keys, fetch.map(|rows| rows.max(1)), &live)
    }

    /// Sorts the output of a translated node.
    pub(super) fn build_sort(
        &mut self,
        built: TranslatedNode,
        keys: &[SortColumn],
        fetch: Option<usize>,
        live: &[Slot],
    ) -> TranslateResult<TranslatedNode> {
        let wanted: Vec<(Slot, ArrowRepr)> =
            live.iter().map(|slot| (*slot, self.arrow_repr_or_default(*slot))).collect();
        let mut outputs: Vec<OutputColumn> =
            wanted.iter().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        let mut columns: Vec<Option<(Slot, ArrowRepr)>> = wanted.into_iter().map(Some).collect();
        let mut order = Vec::with_capacity(keys.len());
        for key in keys {
            let (output, options) = self.sort_column(key);
            outputs.push(output);
            let at = outputs.len() - 1;
            order.push(PhysicalSortExpr::new(Arc::new(Column::new(&format!("c{at}"), at)), options));
            columns.push(None);
        }
        // If the order of ties is unspecified anyway, each thread sorts its own rows.
        let exec = self.program_exec(
            if self.preserves_order { coalesce_partitions(built) } else { built },
            Vec::new(),
            outputs,
        );
        let Some(order) = LexOrdering::new(order) else {
            return Ok(coalesce_partitions(TranslatedNode { exec, columns }));
        };
        let is_divided = exec.output_partitioning().partition_count() > 1;
        let heap_rows = fetch.filter(|rows| *rows <= MAX_TOP_N_HEAP_ROWS);
        let sort = Arc::new(
            SortExec::new(order.clone(), exec).with_preserve_partitioning(true).with_fetch(heap_rows),
        );
        let sort = if heap_rows.is_none() { SpillingExec::wrap(sort) } else { sort };
        if !is_divided && heap_rows == fetch {
            return Ok(TranslatedNode { exec: sort, columns });
        }
        Ok(TranslatedNode {
            exec: Arc::new(SortPreservingMergeExec::new(order, sort).with_fetch(fetch)),
            columns,
        })
    }

    /// Returns the column to sort by for a key. Values that Arrow orders as PostgreSQL does are sorted directly. Others
    /// are sorted by their normalised key, which already encodes the direction and NULL ordering.
    pub(super) fn sort_column(&self, key: &SortColumn) -> (OutputColumn, SortOptions) {
        let &SortColumn { slot, order, descending, nulls_first } = key;
        let repr = self.arrow_repr_or_default(slot);
        if repr.is_natively_comparable() && order.type_oid != types::BPCHAR && order.collator.is_none() {
            return (OutputColumn::Slot(slot, repr), SortOptions { descending, nulls_first });
        }
        let key = OutputColumn::Key { slot, order, descending, nulls_first, keep_null: false };
        (key, SortOptions { descending: false, nulls_first: false })
    }

    pub(super) fn translate_limit(&mut self, limit: &Limit) -> TranslateResult<TranslatedNode> {
        if limit.with_ties_keys.is_some() {
            return untranslatable("FETCH FIRST ... WITH TIES");
        }
        // Batches are computed in full, so rows beyond the limit, which the row executor never computes, might raise
        // errors. A bounded sort is safe, since it returns no rows beyond the limit.
        let child = &self.plan_node(limit.child).kind;
        if !matches!(child, NodeKind::Sort { bound: Some(_), .. })
            && !cannot_fail_after_first_row(self.plan, limit.child)
        {
            return untranslatable("LIMIT without ORDER BY over computed rows");
        }
        let built = coalesce_partitions(self.translate_node(limit.child)?);
        let offset = self.limit_value(
            limit.offset.as_ref(),
            "OFFSET",
            code::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE,
        )?;
        let count =
            self.limit_value(limit.count.as_ref(), "LIMIT", code::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE)?;
        let exec = GlobalLimitExec::new(built.exec, offset.unwrap_or(0), count);
        Ok(TranslatedNode { exec: Arc::new(exec), columns: built.columns })
    }

    fn limit_value(
        &mut self,
        value: Option<&CompiledValue>,
        name: &str,
        code: SqlState,
    ) -> TranslateResult<Option<usize>> {
        let Some(value) = value else { return Ok(None) };
        match self.constant_row_count(value)? {
            None => Ok(None),
            Some(count) => match usize::try_from(count) {
                Ok(count) => Ok(Some(count)),
                Err(_) => {
                    self.open_error = Some(PgError::new(code, format!("{name} must not be negative")));
                    untranslatable("a negative row count")
                }
            },
        }
    }

    /// Returns the value of a LIMIT or OFFSET, which must be known when the subtree starts.
    fn constant_row_count(&self, value: &CompiledValue) -> TranslateResult<Option<i64>> {
        if !value.program.steps.is_empty() {
            return untranslatable("a computed LIMIT or OFFSET");
        }
        match &self.eval_context.frame[value.slot.index()] {
            Datum::Int8(count) => Ok(Some(*count)),
            Datum::Null => Ok(None),
            other => untranslatable(format!("a LIMIT of kind {}", other.variant_name())),
        }
    }
}

/// Whether a node computes nothing after returning its first row, so that no later row can raise an error.
pub(crate) fn cannot_fail_after_first_row(plan: &Plan, id: NodeId) -> bool {
    let node = &plan.nodes[id.index()];
    let copies = |program: &Program| program.steps.iter().all(|step| matches!(step, Step::Copy { .. }));
    let has_rows = match &node.kind {
        NodeKind::Aggregate(groups) if groups.strategy == AggStrategy::Sorted => {
            let is_exact = |call: &AggCall| matches!(&call.expr, Expr::Aggregate(call) if call.star || ORDER_INSENSITIVE_AGGREGATE_OIDS.contains(&call.proc_oid));
            let is_plain = |call| is_exact(call) && call.filter.is_none() && copies(&call.program);
            groups.calls.iter().all(is_plain) && cannot_fail_after_first_row(plan, groups.child)
        }
        NodeKind::Aggregate(groups) => matches!(groups.strategy, AggStrategy::Hashed | AggStrategy::Plain),
        kind => matches!(kind, NodeKind::SeqScan(_) | NodeKind::Sort { .. }),
    };
    has_rows && node.filter.is_none() && copies(&node.projection_program)
}
