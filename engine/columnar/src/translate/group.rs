//! Translation of grouping and aggregates.

use super::layout::type_name;
use super::order::has_one_result;
use super::sort::SortColumn;
use super::{TranslateResult, TranslatedNode, Translator, coalesce_partitions, untranslatable};
use crate::aggregate::{AggregateKind, PgAggregate};
use crate::program_exec::{BatchOp, OutputColumn};
use crate::repeat::RepeatExec;
use crate::repr::ArrowRepr;
use crate::spilling::SpillingExec;
use crate::transition::{ORDER_INSENSITIVE_AGGREGATE_OIDS, sort_keys};
use crate::user_types::arrow_layout_type;
use datafusion_common::ScalarValue;
use datafusion_expr::{AggregateUDF, Operator};
use datafusion_physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion_physical_expr::expressions::{BinaryExpr, Column, Literal};
use datafusion_physical_expr::{Partitioning, PhysicalExpr};
use datafusion_physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion_physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion_physical_plan::filter::FilterExec;
use datafusion_physical_plan::repartition::RepartitionExec;
use datafusion_physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use redoubt_analyze::query::{Expr, SetOp};
use redoubt_functions::{Datum, Oid, collation, types};
use redoubt_plan::aggregate::{AggCall, AggStrategy, Aggregation, GroupingSets};
use redoubt_plan::node::{GroupKey, SetOperationNode};
use redoubt_plan::range::RangeKind;
use redoubt_plan::{NodeId, Plan, Slot};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// The largest expected number of groups for which each thread aggregates its rows partially first. With more groups,
/// the rows are repartitioned among the threads directly.
const MAX_GROUPS_FOR_PARTIAL_AGG: f64 = 30_000.0;
/// The maximum number of grouping sets in a subtree.
const MAX_GROUPING_SETS: usize = 16;

fn proc_oid(call: &AggCall) -> Oid {
    match &call.expr {
        Expr::Aggregate(aggregate) => aggregate.proc_oid,
        _ => 0,
    }
}

fn arg_type(call: &AggCall) -> Option<Oid> {
    match &call.expr {
        Expr::Aggregate(aggregate) if !aggregate.star => aggregate.arg_types.first().copied(),
        _ => None,
    }
}

pub(super) fn aggregate_kind(plan: &Plan, node: NodeId, at: usize, call: &AggCall) -> AggregateKind {
    let arg = arg_type(call).map(|type_oid| {
        ArrowRepr::for_type(arrow_layout_type(&plan.base_types, type_oid)).unwrap_or(ArrowRepr::Encoded)
    });
    AggregateKind::for_call(call, proc_oid(call), arg, node, at)
}

/// Whether an aggregation has a call that needs the row executor's transition functions.
pub(crate) fn uses_transition_functions(plan: &Plan, node: NodeId, aggregation: &Aggregation) -> bool {
    let mut calls = aggregation.calls.iter().enumerate();
    calls.any(|(at, call)| matches!(aggregate_kind(plan, node, at, call), AggregateKind::Call(..)))
}

/// Whether the result of an aggregation may depend on the order of its input.
pub(super) fn depends_on_order(plan: &Plan, node: NodeId, aggregation: &Aggregation) -> bool {
    !aggregation.keys.iter().all(|key| has_bytewise_equality(plan, key))
        || aggregation.calls.iter().enumerate().any(|(at, call)| {
            matches!(aggregate_kind(plan, node, at, call), AggregateKind::Call(..)) && !has_one_result(call)
        })
}

/// Whether an aggregate call's result is independent of input order, except for which of several equal values it
/// returns.
fn is_order_insensitive(call: &AggCall) -> bool {
    const ORDER_INSENSITIVE_AGGREGATES: &str = "count min max bool_and bool_or every bit_and bit_or bit_xor";
    let Expr::Aggregate(aggregate) = &call.expr else { return false };
    !call.order.is_empty()
        || ORDER_INSENSITIVE_AGGREGATE_OIDS.contains(&aggregate.proc_oid)
        || ORDER_INSENSITIVE_AGGREGATES.split(' ').any(|name| *aggregate.name == *name)
}

/// Whether equal values of a key have identical bytes. This includes `char(n)` and `numeric(p,s)`, whose padding and
/// scale are fixed.
pub(super) fn has_bytewise_equality(plan: &Plan, key: &GroupKey) -> bool {
    match key.equality.type_oid {
        types::NUMERIC if is_integer_extract(plan, &key.expr) => true,
        types::BPCHAR | types::NUMERIC => {
            key.expr.ty().type_oid == key.equality.type_oid && key.expr.ty().typmod >= 0
        }
        type_oid => ArrowRepr::for_type(arrow_layout_type(&plan.base_types, type_oid))
            .is_some_and(ArrowRepr::is_natively_comparable),
    }
}

/// Whether an expression is an `extract` of a field that has no fractional part.
fn is_integer_extract(plan: &Plan, expr: &Expr) -> bool {
    const EXTRACT_OIDS: std::ops::RangeInclusive<Oid> = 6199..=6204;
    const INTEGER_EXTRACT_FIELDS: &str =
        "millennium century decade year isoyear quarter month week day dow isodow doy hour minute";
    if let Expr::Var(var) = expr
        && let RangeKind::Computed(exprs) = &plan.ranges[var.rt].kind
    {
        return exprs.get(var.attno as usize - 1).is_some_and(|expr| is_integer_extract(plan, expr));
    }
    let Expr::Call(call) = expr else { return false };
    let Some(Expr::Const { value: Datum::Text(field), .. }) = call.args.first() else { return false };
    EXTRACT_OIDS.contains(&call.proc_oid)
        && INTEGER_EXTRACT_FIELDS.split(' ').any(|whole| field.eq_ignore_ascii_case(whole))
}

/// An aggregate call, with the positions of its arguments in the input.
struct AggregateCallSpec {
    kind: AggregateKind,
    args: Vec<(usize, ArrowRepr)>,
    filter_column: Option<usize>,
    result_repr: ArrowRepr,
    out_slot: Option<Slot>,
}

/// The keys, calls and input columns collected while building an `AggregateExec`.
#[derive(Default)]
struct AggregateBuilder {
    ops: Vec<BatchOp>,
    outputs: Vec<OutputColumn>,
    /// The input columns to group by. A column that holds the key's actual value, not an encoding of it, comes with the
    /// slot (plan variable) that receives the value.
    keys: Vec<(usize, Option<(Slot, ArrowRepr)>)>,
    calls: Vec<AggregateCallSpec>,
    /// The number of input columns so far.
    column_count: usize,
    /// Whether more than [`MAX_GROUPS_FOR_PARTIAL_AGG`] groups are expected.
    has_many_groups: bool,
}

impl AggregateBuilder {
    fn add_output_column(&mut self, output: OutputColumn) -> usize {
        self.outputs.push(output);
        self.column_count += 1;
        self.column_count - 1
    }

    /// Adds a grouping key. The slot `out` receives the key's value from the group's first row.
    fn add_key(&mut self, plan: &Plan, key: &GroupKey, repr: ArrowRepr, out: Slot) -> TranslateResult<()> {
        if key.equality.function.is_some() || key.equality.collator.is_some() {
            return untranslatable("grouping by a custom operator");
        }
        let (slot, type_oid) = (key.slot, key.equality.type_oid);
        if has_bytewise_equality(plan, key) {
            let at = self.add_output_column(OutputColumn::Slot(slot, repr));
            self.keys.push((at, Some((out, repr))));
            return Ok(());
        }
        let key = OutputColumn::equality_key(slot, type_oid, false);
        let at = self.add_output_column(key);
        self.keys.push((at, None));
        self.add_first_value(slot, repr, out);
        Ok(())
    }

    /// Adds an aggregate call that returns the value that a slot (plan variable) has in the group's first row.
    fn add_first_value(&mut self, slot: Slot, repr: ArrowRepr, out: Slot) {
        let at = self.add_output_column(OutputColumn::Slot(slot, repr));
        self.calls.push(AggregateCallSpec {
            kind: AggregateKind::First,
            args: vec![(at, repr)],
            filter_column: None,
            result_repr: repr,
            out_slot: Some(out),
        });
    }
}

impl Translator<'_> {
    pub(super) fn translate_aggregate(
        &mut self,
        id: NodeId,
        aggregation: &Aggregation,
    ) -> TranslateResult<TranslatedNode> {
        if let Some(sets) = &aggregation.grouping_sets {
            let grouped = self.translate_grouping_sets(id, aggregation, sets)?;
            // With a single sorted pass, the planner relies on the output being ordered by all of its keys. The sort
            // below may omit some.
            let ([round], []) = (&sets.sorted_passes[..], &sets.hashed_sets[..]) else { return Ok(grouped) };
            let mut order = Vec::new();
            for (key, number) in round.sort_keys.iter().zip(&round.key_indexes) {
                order.push(SortColumn {
                    slot: aggregation.key_output_slots[*number],
                    ..SortColumn::from_sort_key(key)?
                });
            }
            return self.sort_groups(grouped, &order);
        }
        let is_sorted = aggregation.strategy == AggStrategy::Sorted;
        let order = if is_sorted { self.sort_input_and_keys(aggregation.child)?.1 } else { &[] };
        let mut order = order.iter().map(SortColumn::from_sort_key).collect::<TranslateResult<Vec<_>>>()?;
        // The groups are sorted afterwards. The sort key may be a different column that equals the grouping key.
        let mut others = Vec::new();
        for key in &mut order {
            match aggregation.keys.iter().position(|group| group.slot == key.slot) {
                Some(at) => key.slot = aggregation.key_output_slots[at],
                None => others.push(key.slot),
            }
        }
        let grouped =
            self.translate_group_by(id, aggregation, &others, &vec![true; aggregation.keys.len()])?;
        self.sort_groups(grouped, &order)
    }

    /// Translates the aggregation for one grouping set. `set` marks the keys to group by. The output also includes the
    /// values of `other_sort_keys` from each group's first row.
    fn translate_group_by(
        &mut self,
        id: NodeId,
        aggregation: &Aggregation,
        other_sort_keys: &[Slot],
        set: &[bool],
    ) -> TranslateResult<TranslatedNode> {
        let is_over_sort = match &aggregation.grouping_sets {
            Some(sets) => {
                sets.sorted_passes.first().is_some_and(|round| !round.key_indexes.is_empty())
                    && self.sort_input_and_keys(aggregation.child).is_ok()
            }
            None => aggregation.strategy == AggStrategy::Sorted,
        };
        let built = if is_over_sort {
            let sees_order =
                !other_sort_keys.is_empty() && !aggregation.calls.iter().all(is_order_insensitive);
            self.translate_grouping_input(aggregation.child, sees_order)?
        } else {
            self.translate_node(aggregation.child)?
        };
        let mut grouping = AggregateBuilder {
            has_many_groups: aggregation.estimated_groups > MAX_GROUPS_FOR_PARTIAL_AGG,
            ..AggregateBuilder::default()
        };
        for ((key, out), is_in_set) in aggregation.keys.iter().zip(&aggregation.key_output_slots).zip(set) {
            let repr = self.copy_layout(key.slot, *out)?;
            if *is_in_set {
                grouping.add_key(self.plan, key, repr, *out)?;
            }
        }
        for (from, to) in &aggregation.dependent_columns {
            let repr = self.copy_layout(*from, *to)?;
            grouping.add_first_value(*from, repr, *to);
        }
        for slot in other_sort_keys {
            grouping.add_first_value(*slot, self.arrow_repr_or_default(*slot), *slot);
        }
        for (at, call) in aggregation.calls.iter().enumerate() {
            self.add_aggregate_call(id, at, call, &mut grouping)?;
        }
        if grouping.keys.is_empty() && grouping.calls.is_empty() {
            // The single output row needs at least one column.
            grouping.calls.push(AggregateCallSpec {
                kind: AggregateKind::CountRows,
                args: Vec::new(),
                filter_column: None,
                result_repr: ArrowRepr::Int8,
                out_slot: None,
            });
        }
        self.build_aggregate(built, grouping, set.contains(&true))
    }

    /// Translates grouping sets. Each set reads the input separately.
    fn translate_grouping_sets(
        &mut self,
        id: NodeId,
        aggregation: &Aggregation,
        sets: &GroupingSets,
    ) -> TranslateResult<TranslatedNode> {
        self.grouping_set_count += sets.key_flags_by_set.len();
        // The row executor feeds some sets from sorted rows.
        if self.grouping_set_count > MAX_GROUPING_SETS || !aggregation.calls.iter().all(is_order_insensitive)
        {
            return untranslatable("GROUPING SETS that are many, or depend on the order of rows,");
        }
        let mut slots = aggregation.key_output_slots.clone();
        slots.extend(
            aggregation
                .dependent_columns
                .iter()
                .map(|(_, to)| *to)
                .chain(aggregation.calls.iter().map(|call| call.out)),
        );
        for (_, slot) in &sets.grouping_calls {
            self.set_layout(*slot, ArrowRepr::Int4)?;
            slots.push(*slot);
        }
        let mut inputs = Vec::new();
        for set in &sets.key_flags_by_set {
            let groups = self.translate_group_by(id, aggregation, &[], set)?;
            let absent = aggregation.key_output_slots.iter().zip(set).filter(|(_, is_in_set)| !**is_in_set);
            let mask = |keys: &[usize]| keys.iter().fold(0, |mask, key| mask << 1 | i32::from(!set[*key]));
            let masks =
                sets.grouping_calls.iter().map(|(keys, slot)| BatchOp::Set(*slot, Datum::Int4(mask(keys))));
            let work = absent.map(|(slot, _)| BatchOp::Set(*slot, Datum::Null)).chain(masks).collect();
            let outputs = slots
                .iter()
                .map(|slot| OutputColumn::Slot(*slot, self.arrow_repr_or_default(*slot)))
                .collect();
            inputs.push(self.program_exec(groups, work, outputs));
        }
        let columns = slots.iter().map(|slot| Some((*slot, self.arrow_repr_or_default(*slot)))).collect();
        Ok(TranslatedNode { exec: self.build_union(inputs)?, columns })
    }

    /// Translates INTERSECT and EXCEPT as an aggregation. Each input row has a flag for the side that it came from, so
    /// the minimum and maximum flag of a group show which sides contain its row. With ALL, the count and sum of the
    /// flags show how many times.
    pub(super) fn translate_set_op(&mut self, node: &SetOperationNode) -> TranslateResult<TranslatedNode> {
        if !node.hashed || node.keys.is_empty() {
            return untranslatable("this form of INTERSECT and EXCEPT");
        }
        let (built, mut grouping) = (self.translate_node(node.child)?, AggregateBuilder::default());
        for key in &node.keys {
            grouping.add_key(self.plan, key, self.arrow_repr_or_default(key.slot), key.slot)?;
        }
        if node.is_all {
            return self.translate_set_op_all(node, built, grouping);
        }
        let flag = grouping.add_output_column(OutputColumn::Wide(node.input_side_slot));
        let extreme = |kind| AggregateCallSpec {
            kind,
            args: vec![(flag, ArrowRepr::Int8)],
            filter_column: None,
            result_repr: ArrowRepr::Int8,
            out_slot: None,
        };
        grouping.calls.extend([AggregateKind::Min, AggregateKind::Max].map(extreme));
        let TranslatedNode { exec, columns } = self.build_aggregate(built, grouping, true)?;
        let schema = exec.schema();
        let [least, greatest] = [flag, flag + 1].map(|at| Arc::new(Column::new(schema.field(at).name(), at)));
        let test = match node.op {
            SetOp::Intersect => BinaryExpr::new(greatest, Operator::NotEq, least),
            _ => BinaryExpr::new(greatest, Operator::Eq, Arc::new(Literal::new(ScalarValue::Int64(Some(0))))),
        };
        Ok(TranslatedNode { exec: Arc::new(FilterExec::try_new(Arc::new(test), exec)?), columns })
    }

    fn translate_set_op_all(
        &mut self,
        node: &SetOperationNode,
        built: TranslatedNode,
        mut grouping: AggregateBuilder,
    ) -> TranslateResult<TranslatedNode> {
        let flag = (
            grouping.add_output_column(OutputColumn::Slot(node.input_side_slot, ArrowRepr::Int4)),
            ArrowRepr::Int4,
        );
        let count = |kind| AggregateCallSpec {
            kind,
            args: vec![flag],
            filter_column: None,
            result_repr: ArrowRepr::Int8,
            out_slot: None,
        };
        grouping.calls.extend([AggregateKind::CountValues, AggregateKind::SumInt8].map(count));
        let TranslatedNode { exec, columns } = self.build_aggregate(built, grouping, true)?;
        let exec = RepeatExec { input: exec, is_intersect: matches!(node.op, SetOp::Intersect) };
        Ok(TranslatedNode { exec: Arc::new(exec), columns })
    }

    /// Checks that an aggregate call can be translated, and returns its arguments.
    pub(super) fn check_aggregate_arguments(
        &mut self,
        call: &AggCall,
    ) -> TranslateResult<Vec<(Slot, ArrowRepr)>> {
        let Expr::Aggregate(aggregate) = &call.expr else {
            return untranslatable("an aggregate without a name");
        };
        if !is_built_in(aggregate.proc_oid) {
            return untranslatable(format!("aggregate {}", aggregate.name));
        }
        if let Some(type_oid) = aggregate.arg_types.iter().find(|type_oid| !is_built_in(**type_oid))
            && !matches!(&*aggregate.name, "count" | "min" | "max")
        {
            return untranslatable(format!("aggregate {} of {}", aggregate.name, type_name(*type_oid)));
        }
        let only_counts = &*aggregate.name == "count"
            && call.distinct_equalities.iter().flatten().all(|key| key.collator.is_none());
        if call.uses_collation
            && !only_counts
            && !collation::is_known_without_catalog(aggregate.input_collation)
        {
            return untranslatable(format!(
                "aggregate {} under another collation than the database's",
                aggregate.name
            ));
        }
        let is_constant = |arg: &Expr| matches!(arg, Expr::Const { .. } | Expr::Param { .. });
        if call.is_hypothetical || !aggregate.args[..aggregate.direct_args].iter().all(is_constant) {
            return untranslatable(format!(
                "ordered-set aggregate {} with these direct arguments",
                aggregate.name
            ));
        }
        self.check_program(&call.program)?;
        if let Some(filter) = &call.filter {
            self.check_program(&filter.program)?;
        }
        let mut args = Vec::with_capacity(usize::from(call.arg_count));
        let arg_types = aggregate.arg_types.iter().skip(aggregate.direct_args);
        for (arg, type_oid) in (1..=usize::from(call.arg_count)).zip(arg_types) {
            let slot = call.state_slot.plus(arg);
            let repr = match self.slot_arrow_repr(slot) {
                Some(repr) => repr,
                None => self.base_type_layout(*type_oid)?,
            };
            args.push((slot, repr));
        }
        Ok(args)
    }

    /// Checks that an aggregate call can be translated, and adds it and its argument columns to `grouping`.
    fn add_aggregate_call(
        &mut self,
        id: NodeId,
        at: usize,
        call: &AggCall,
        grouping: &mut AggregateBuilder,
    ) -> TranslateResult<()> {
        let Expr::Aggregate(aggregate) = &call.expr else {
            return untranslatable("an aggregate without a name");
        };
        let (kind, mut args) =
            (aggregate_kind(self.plan, id, at, call), self.check_aggregate_arguments(call)?);
        if matches!(kind, AggregateKind::Call(..)) {
            // Readers do not have the plan that the call refers to.
            self.reader_set = None;
        }
        for key in sort_keys(call).iter().filter(|_| matches!(kind, AggregateKind::Call(..))) {
            let SortColumn { slot, order, .. } = SortColumn::from_sort_key(key)?;
            self.base_type_layout(order.type_oid)?;
            args.push((slot, self.arrow_repr_or_default(slot)));
        }
        let Ok(result_repr) = self.base_type_layout(call.result_type) else {
            return untranslatable(format!(
                "aggregate {} of {}",
                aggregate.name,
                type_name(call.result_type)
            ));
        };
        self.set_layout(call.out, result_repr)?;
        let number = grouping.ops.len();
        let first = grouping.column_count;
        grouping.ops.push(BatchOp::Arguments {
            filter: call.filter.clone(),
            program: call.program.clone(),
            args: args.clone(),
        });
        grouping.outputs.push(OutputColumn::Arguments(number));
        grouping.column_count += args.len() + usize::from(call.filter.is_some());
        grouping.calls.push(AggregateCallSpec {
            kind,
            filter_column: call.filter.as_ref().map(|_| first + args.len()),
            args: args.into_iter().enumerate().map(|(index, (_, repr))| (first + index, repr)).collect(),
            result_repr,
            out_slot: Some(call.out),
        });
        Ok(())
    }

    /// Translates duplicate removal on sorted rows: groups by the keys, and takes the other columns from each group's
    /// first row.
    pub(super) fn translate_unique(
        &mut self,
        sort: NodeId,
        keys: &[GroupKey],
    ) -> TranslateResult<TranslatedNode> {
        let (input, sort_keys) = self.sort_input_and_keys(sort)?;
        let order = sort_keys.iter().map(SortColumn::from_sort_key).collect::<TranslateResult<Vec<_>>>()?;
        let is_key = |slot: Slot| keys.iter().any(|key| key.slot == slot);
        // DISTINCT ON takes the first row according to the remaining sort keys.
        let has_more_keys = !order.iter().all(|key| is_key(key.slot));
        let is_expanded = matches!(self.plan_node(input).kind, redoubt_plan::NodeKind::ProjectSet(_));
        let built = self.translate_grouping_input(sort, has_more_keys)?;
        // PostgreSQL's regression suite expects the row that its sort happens to put first.
        if is_expanded && !has_more_keys && built.columns.iter().flatten().any(|(slot, _)| !is_key(*slot)) {
            return untranslatable("DISTINCT ON without ORDER BY over a set-returning function");
        }
        let mut grouping = AggregateBuilder::default();
        for key in keys {
            grouping.add_key(self.plan, key, self.arrow_repr_or_default(key.slot), key.slot)?;
        }
        for &(slot, repr) in built.columns.iter().flatten().filter(|(slot, _)| !is_key(*slot)) {
            grouping.add_first_value(slot, repr, slot);
        }
        let grouped = self.build_aggregate(built, grouping, true)?;
        self.sort_groups(grouped, &order)
    }

    fn sort_groups(
        &mut self,
        built: TranslatedNode,
        order: &[SortColumn],
    ) -> TranslateResult<TranslatedNode> {
        if order.is_empty() {
            return Ok(built);
        }
        let live: Vec<Slot> = built.columns.iter().flatten().map(|(slot, _)| *slot).collect();
        self.build_sort(built, order, None, &live)
    }

    fn build_aggregate(
        &mut self,
        built: TranslatedNode,
        grouping: AggregateBuilder,
        by_keys: bool,
    ) -> TranslateResult<TranslatedNode> {
        let AggregateBuilder { ops, outputs, keys, calls, has_many_groups, .. } = grouping;
        let input = self.program_exec(built, ops, outputs);
        let schema = input.schema();
        let column = |at: usize| Arc::new(Column::new(&format!("c{at}"), at)) as Arc<dyn PhysicalExpr>;
        let mut functions: Vec<Arc<AggregateFunctionExpr>> = Vec::with_capacity(calls.len());
        let mut filters: Vec<Option<Arc<dyn PhysicalExpr>>> = Vec::with_capacity(calls.len());
        for (number, call) in calls.iter().enumerate() {
            let reprs = call.args.iter().map(|(_, repr)| *repr).collect();
            let function = PgAggregate::new(call.kind, reprs, call.result_repr, self.eval_context.clone());
            let mut args: Vec<Arc<dyn PhysicalExpr>> = call.args.iter().map(|(at, _)| column(*at)).collect();
            if args.is_empty() {
                // `count(*)` is computed over an argument that is never NULL.
                args.push(Arc::new(Literal::new(ScalarValue::Boolean(Some(true)))));
            }
            let function = AggregateExprBuilder::new(Arc::new(AggregateUDF::new_from_impl(function)), args)
                .schema(schema.clone())
                .alias(format!("a{number}"))
                .build()?;
            functions.push(Arc::new(function));
            filters.push(call.filter_column.map(column));
        }
        let mut columns: Vec<Option<(Slot, ArrowRepr)>> = keys.iter().map(|(_, out)| *out).collect();
        columns.extend(calls.iter().map(|call| Some((call.out_slot?, call.result_repr))));
        let by = keys.iter().enumerate().map(|(number, (at, _))| (column(*at), format!("g{number}")));
        let by = PhysicalGroupBy::new_single(by.collect());
        let make = |mode, by: PhysicalGroupBy, filters, input: Arc<dyn ExecutionPlan>| {
            AggregateExec::try_new(mode, by, functions.clone(), filters, input, schema.clone())
        };
        let in_parts = calls.iter().all(|call| call.kind.supports_partial_aggregation());
        let spilling = |groups: AggregateExec| match by_keys || !in_parts {
            true => SpillingExec::wrap(Arc::new(groups)),
            false => Arc::new(groups),
        };
        if by_keys && (has_many_groups || !in_parts) && self.partition_count > 1 {
            let hash = by.expr().iter().map(|(expr, _)| expr.clone()).collect();
            let spread =
                Arc::new(RepartitionExec::try_new(input, Partitioning::Hash(hash, self.partition_count))?);
            return Ok(TranslatedNode {
                exec: spilling(make(AggregateMode::SinglePartitioned, by, filters, spread)?),
                columns,
            });
        }
        if input.output_partitioning().partition_count() <= 1 || !in_parts {
            let input = coalesce_partitions(TranslatedNode { exec: input, columns: Vec::new() }).exec;
            let exec = make(AggregateMode::Single, by, filters, input)?;
            return Ok(TranslatedNode { exec: spilling(exec), columns });
        }
        let final_by = by.as_final();
        let partial: Arc<dyn ExecutionPlan> = Arc::new(make(AggregateMode::Partial, by, filters, input)?);
        let no_filters = vec![None; functions.len()];
        let exec = if by_keys {
            let hash = final_by.expr().iter().map(|(expr, _)| expr.clone()).collect();
            let spread = RepartitionExec::try_new(partial, Partitioning::Hash(hash, self.partition_count))?;
            make(AggregateMode::FinalPartitioned, final_by, no_filters, Arc::new(spread))?
        } else {
            let one = Arc::new(CoalescePartitionsExec::new(partial));
            make(AggregateMode::Final, final_by, no_filters, one)?
        };
        Ok(TranslatedNode { exec: spilling(exec), columns })
    }
}
