//! Translation of grouping and aggregates.

use super::layout::type_name;
use super::sort::Ordering;
use super::{Built, Translated, Translator, one_partition, refuse};
use crate::aggregate::{Kind, PgAggregate};
use crate::program_exec::{Output, Work};
use crate::repeat::RepeatExec;
use crate::repr::Repr;
use crate::spilling::SpillingExec;
use crate::transition::{EXACT, sort_keys};
use crate::user_types::base_type;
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

/// Above this number of groups, rows are repartitioned among the threads directly, without partial aggregation in each
/// thread.
const MANY_GROUPS: f64 = 30_000.0;
/// The maximum number of grouping sets in a subtree.
const MAX_SETS: usize = 16;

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

pub(super) fn kind_of(plan: &Plan, node: NodeId, at: usize, call: &AggCall) -> Kind {
    let arg = arg_type(call)
        .map(|type_oid| Repr::of_type(base_type(&plan.base_types, type_oid)).unwrap_or(Repr::Encoded));
    Kind::of_call(call, proc_oid(call), arg, node, at)
}

/// Whether the result of an aggregation may depend on the order of its input.
pub(crate) fn depends_on_order(plan: &Plan, node: NodeId, aggregation: &Aggregation) -> bool {
    !aggregation.keys.iter().all(|key| is_by_bytes(plan, key))
        || aggregation
            .calls
            .iter()
            .enumerate()
            .any(|(at, call)| matches!(kind_of(plan, node, at, call), Kind::Call(..)))
}

/// Whether input order can affect a call's result only in which of several equal values it returns.
fn is_order_free(call: &AggCall) -> bool {
    const ALWAYS: &str = "count min max bool_and bool_or every bit_and bit_or bit_xor";
    let Expr::Aggregate(aggregate) = &call.expr else { return false };
    !call.order.is_empty()
        || EXACT.contains(&aggregate.proc_oid)
        || ALWAYS.split(' ').any(|name| *aggregate.name == *name)
}

/// Whether equal values of a key have identical bytes. This includes `char(n)` and `numeric(p,s)`, whose padding and
/// scale are fixed.
pub(super) fn is_by_bytes(plan: &Plan, key: &GroupKey) -> bool {
    match key.equality.type_oid {
        types::NUMERIC if is_whole_field(plan, &key.expr) => true,
        types::BPCHAR | types::NUMERIC => {
            key.expr.ty().type_oid == key.equality.type_oid && key.expr.ty().typmod >= 0
        }
        type_oid => Repr::of_type(base_type(&plan.base_types, type_oid)).is_some_and(Repr::is_identity),
    }
}

/// Whether an expression is an `extract` of a field that has no fractional part.
fn is_whole_field(plan: &Plan, expr: &Expr) -> bool {
    const EXTRACT: std::ops::RangeInclusive<Oid> = 6199..=6204;
    const WHOLE: &str =
        "millennium century decade year isoyear quarter month week day dow isodow doy hour minute";
    if let Expr::Var(var) = expr
        && let RangeKind::Computed(exprs) = &plan.ranges[var.rt].kind
    {
        return exprs.get(var.attno as usize - 1).is_some_and(|expr| is_whole_field(plan, expr));
    }
    let Expr::Call(call) = expr else { return false };
    let Some(Expr::Const { value: Datum::Text(field), .. }) = call.args.first() else { return false };
    EXTRACT.contains(&call.proc_oid) && WHOLE.split(' ').any(|whole| field.eq_ignore_ascii_case(whole))
}

/// An aggregate call, with the positions of its arguments in the input.
struct Call {
    kind: Kind,
    args: Vec<(usize, Repr)>,
    filter: Option<usize>,
    result: Repr,
    out: Option<Slot>,
}

/// The keys, calls and input columns collected while building an `AggregateExec`.
#[derive(Default)]
struct Grouping {
    work: Vec<Work>,
    outputs: Vec<Output>,
    /// The input columns to group by. If a column is the key value itself, it comes with the slot that receives the
    /// value.
    keys: Vec<(usize, Option<(Slot, Repr)>)>,
    calls: Vec<Call>,
    /// The number of input columns so far.
    width: usize,
    /// Whether more than [`MANY_GROUPS`] groups are expected.
    are_many: bool,
}

impl Grouping {
    fn push(&mut self, output: Output) -> usize {
        self.outputs.push(output);
        self.width += 1;
        self.width - 1
    }

    /// Adds a grouping key. `out` receives its value from the group's first row.
    fn key(&mut self, plan: &Plan, key: &GroupKey, repr: Repr, out: Slot) -> Translated<()> {
        if key.equality.function.is_some() || key.equality.collator.is_some() {
            return refuse("grouping by an operator of its own");
        }
        let (slot, type_oid) = (key.slot, key.equality.type_oid);
        if is_by_bytes(plan, key) {
            let at = self.push(Output::Slot(slot, repr));
            self.keys.push((at, Some((out, repr))));
            return Ok(());
        }
        let key = Output::equality_key(slot, type_oid, false);
        let at = self.push(key);
        self.keys.push((at, None));
        self.first(slot, repr, out);
        Ok(())
    }

    /// Adds a call that returns a slot's value from the group's first row.
    fn first(&mut self, slot: Slot, repr: Repr, out: Slot) {
        let at = self.push(Output::Slot(slot, repr));
        self.calls.push(Call {
            kind: Kind::First,
            args: vec![(at, repr)],
            filter: None,
            result: repr,
            out: Some(out),
        });
    }
}

impl Translator<'_> {
    pub(super) fn aggregate(&mut self, id: NodeId, aggregation: &Aggregation) -> Translated<Built> {
        if let Some(sets) = &aggregation.sets {
            let grouped = self.grouping_sets(id, aggregation, sets)?;
            // With a single sorted pass, the planner relies on the output being ordered by all of its keys. The sort
            // below may omit some.
            let ([round], []) = (&sets.sorted[..], &sets.hashed[..]) else { return Ok(grouped) };
            let mut order = Vec::new();
            for (key, number) in round.sort.iter().zip(&round.keys) {
                order.push(Ordering { slot: aggregation.key_outs[*number], ..Ordering::of(key)? });
            }
            return self.in_order(grouped, &order);
        }
        let is_sorted = aggregation.strategy == AggStrategy::Sorted;
        let order = if is_sorted { self.sort_below(aggregation.child)?.1 } else { &[] };
        let mut order = order.iter().map(Ordering::of).collect::<Translated<Vec<_>>>()?;
        // The groups are sorted afterwards. The sort key may be a different column that equals the grouping key.
        let mut others = Vec::new();
        for key in &mut order {
            match aggregation.keys.iter().position(|group| group.slot == key.slot) {
                Some(at) => key.slot = aggregation.key_outs[at],
                None => others.push(key.slot),
            }
        }
        let grouped = self.group_by(id, aggregation, &others, &vec![true; aggregation.keys.len()])?;
        self.in_order(grouped, &order)
    }

    /// Groups by the keys that are in `set`, and also returns the values of `other_sort_keys` from each group's first
    /// row.
    fn group_by(
        &mut self,
        id: NodeId,
        aggregation: &Aggregation,
        other_sort_keys: &[Slot],
        set: &[bool],
    ) -> Translated<Built> {
        let is_over_sort = match &aggregation.sets {
            Some(sets) => {
                sets.sorted.first().is_some_and(|round| !round.keys.is_empty())
                    && self.sort_below(aggregation.child).is_ok()
            }
            None => aggregation.strategy == AggStrategy::Sorted,
        };
        let built = if is_over_sort {
            let sees_order = !other_sort_keys.is_empty() && !aggregation.calls.iter().all(is_order_free);
            self.rows_to_group(aggregation.child, sees_order)?
        } else {
            self.node(aggregation.child)?
        };
        let mut grouping = Grouping { are_many: aggregation.groups > MANY_GROUPS, ..Grouping::default() };
        for ((key, out), is_in_set) in aggregation.keys.iter().zip(&aggregation.key_outs).zip(set) {
            let repr = self.copy_layout(key.slot, *out)?;
            if *is_in_set {
                grouping.key(self.plan, key, repr, *out)?;
            }
        }
        for (from, to) in &aggregation.carried {
            let repr = self.copy_layout(*from, *to)?;
            grouping.first(*from, repr, *to);
        }
        for slot in other_sort_keys {
            grouping.first(*slot, self.layout_or_any(*slot), *slot);
        }
        for (at, call) in aggregation.calls.iter().enumerate() {
            self.call(id, at, call, &mut grouping)?;
        }
        if grouping.keys.is_empty() && grouping.calls.is_empty() {
            // The single output row needs at least one column.
            grouping.calls.push(Call {
                kind: Kind::CountRows,
                args: Vec::new(),
                filter: None,
                result: Repr::Int8,
                out: None,
            });
        }
        self.grouped(built, grouping, set.contains(&true))
    }

    /// Translates grouping sets. Each set reads the input separately.
    fn grouping_sets(
        &mut self,
        id: NodeId,
        aggregation: &Aggregation,
        sets: &GroupingSets,
    ) -> Translated<Built> {
        self.sets += sets.sets.len();
        // The row executor feeds some sets from sorted rows.
        if self.sets > MAX_SETS || !aggregation.calls.iter().all(is_order_free) {
            return refuse("GROUPING SETS that are many, or depend on the order of rows,");
        }
        let mut slots = aggregation.key_outs.clone();
        slots.extend(
            aggregation
                .carried
                .iter()
                .map(|(_, to)| *to)
                .chain(aggregation.calls.iter().map(|call| call.out)),
        );
        for (_, slot) in &sets.groupings {
            self.set_layout(*slot, Repr::Int4)?;
            slots.push(*slot);
        }
        let mut inputs = Vec::new();
        for set in &sets.sets {
            let groups = self.group_by(id, aggregation, &[], set)?;
            let absent = aggregation.key_outs.iter().zip(set).filter(|(_, is_in_set)| !**is_in_set);
            let mask = |keys: &[usize]| keys.iter().fold(0, |mask, key| mask << 1 | i32::from(!set[*key]));
            let masks = sets.groupings.iter().map(|(keys, slot)| Work::Set(*slot, Datum::Int4(mask(keys))));
            let work = absent.map(|(slot, _)| Work::Set(*slot, Datum::Null)).chain(masks).collect();
            let outputs = slots.iter().map(|slot| Output::Slot(*slot, self.layout_or_any(*slot))).collect();
            inputs.push(self.program(groups, work, outputs));
        }
        let columns = slots.iter().map(|slot| Some((*slot, self.layout_or_any(*slot)))).collect();
        Ok(Built { exec: self.union(inputs)?, columns })
    }

    /// Translates INTERSECT and EXCEPT. A group's minimum and maximum flag show which inputs contain its row. With ALL,
    /// the count and sum of the flags show how often.
    pub(super) fn set_operation(&mut self, node: &SetOperationNode) -> Translated<Built> {
        if !node.hashed || node.keys.is_empty() {
            return refuse("this form of INTERSECT and EXCEPT");
        }
        let (built, mut grouping) = (self.node(node.child)?, Grouping::default());
        for key in &node.keys {
            grouping.key(self.plan, key, self.layout_or_any(key.slot), key.slot)?;
        }
        if node.all {
            return self.repeated(node, built, grouping);
        }
        let flag = grouping.push(Output::Wide(node.flag));
        let extreme =
            |kind| Call { kind, args: vec![(flag, Repr::Int8)], filter: None, result: Repr::Int8, out: None };
        grouping.calls.extend([Kind::Min, Kind::Max].map(extreme));
        let Built { exec, columns } = self.grouped(built, grouping, true)?;
        let schema = exec.schema();
        let [least, greatest] = [flag, flag + 1].map(|at| Arc::new(Column::new(schema.field(at).name(), at)));
        let test = match node.op {
            SetOp::Intersect => BinaryExpr::new(greatest, Operator::NotEq, least),
            _ => BinaryExpr::new(greatest, Operator::Eq, Arc::new(Literal::new(ScalarValue::Int64(Some(0))))),
        };
        Ok(Built { exec: Arc::new(FilterExec::try_new(Arc::new(test), exec)?), columns })
    }

    fn repeated(
        &mut self,
        node: &SetOperationNode,
        built: Built,
        mut grouping: Grouping,
    ) -> Translated<Built> {
        let flag = (grouping.push(Output::Slot(node.flag, Repr::Int4)), Repr::Int4);
        let count = |kind| Call { kind, args: vec![flag], filter: None, result: Repr::Int8, out: None };
        grouping.calls.extend([Kind::CountValues, Kind::SumInt8].map(count));
        let Built { exec, columns } = self.grouped(built, grouping, true)?;
        let exec = RepeatExec { input: exec, intersects: matches!(node.op, SetOp::Intersect) };
        Ok(Built { exec: Arc::new(exec), columns })
    }

    /// Checks that an aggregate call can be translated, and returns its arguments.
    pub(super) fn arguments(&mut self, call: &AggCall) -> Translated<Vec<(Slot, Repr)>> {
        let Expr::Aggregate(aggregate) = &call.expr else { return refuse("an aggregate without a name") };
        if !is_built_in(aggregate.proc_oid) {
            return refuse(format!("aggregate {}", aggregate.name));
        }
        if let Some(type_oid) = aggregate.arg_types.iter().find(|type_oid| !is_built_in(**type_oid))
            && !matches!(&*aggregate.name, "count" | "min" | "max")
        {
            return refuse(format!("aggregate {} of {}", aggregate.name, type_name(*type_oid)));
        }
        let only_counts =
            &*aggregate.name == "count" && call.distinct.iter().flatten().all(|key| key.collator.is_none());
        if call.collated && !only_counts && !collation::is_basic(aggregate.input_collation) {
            return refuse(format!(
                "aggregate {} under another collation than the database's",
                aggregate.name
            ));
        }
        let is_constant = |arg: &Expr| matches!(arg, Expr::Const { .. } | Expr::Param { .. });
        if call.hypothetical || !aggregate.args[..aggregate.direct_args].iter().all(is_constant) {
            return refuse(format!("ordered-set aggregate {} with these direct arguments", aggregate.name));
        }
        self.learn(&call.program)?;
        if let Some(filter) = &call.filter {
            self.learn(&filter.program)?;
        }
        let mut args = Vec::with_capacity(usize::from(call.count));
        let arg_types = aggregate.arg_types.iter().skip(aggregate.direct_args);
        for (arg, type_oid) in (1..=usize::from(call.count)).zip(arg_types) {
            let slot = call.args.plus(arg);
            let repr = match self.layout(slot) {
                Some(repr) => repr,
                None => self.base_repr(*type_oid)?,
            };
            args.push((slot, repr));
        }
        Ok(args)
    }

    /// Checks an aggregate call, and adds it and its argument columns to `grouping`.
    fn call(&mut self, id: NodeId, at: usize, call: &AggCall, grouping: &mut Grouping) -> Translated<()> {
        let Expr::Aggregate(aggregate) = &call.expr else { return refuse("an aggregate without a name") };
        let (kind, mut args) = (kind_of(self.plan, id, at, call), self.arguments(call)?);
        for key in sort_keys(call).iter().filter(|_| matches!(kind, Kind::Call(..))) {
            let Ordering { slot, order, .. } = Ordering::of(key)?;
            self.base_repr(order.type_oid)?;
            args.push((slot, self.layout_or_any(slot)));
        }
        let Ok(result) = self.base_repr(call.result_type) else {
            return refuse(format!("aggregate {} of {}", aggregate.name, type_name(call.result_type)));
        };
        self.set_layout(call.out, result)?;
        let number = grouping.work.len();
        let first = grouping.width;
        grouping.work.push(Work::Arguments {
            filter: call.filter.clone(),
            program: call.program.clone(),
            args: args.clone(),
        });
        grouping.outputs.push(Output::Arguments(number));
        grouping.width += args.len() + usize::from(call.filter.is_some());
        grouping.calls.push(Call {
            kind,
            filter: call.filter.as_ref().map(|_| first + args.len()),
            args: args.into_iter().enumerate().map(|(index, (_, repr))| (first + index, repr)).collect(),
            result,
            out: Some(call.out),
        });
        Ok(())
    }

    /// Translates duplicate removal on sorted rows: groups by the keys, and takes the other columns from each group's
    /// first row.
    pub(super) fn unique(&mut self, sort: NodeId, keys: &[GroupKey]) -> Translated<Built> {
        let order = self.sort_below(sort)?.1.iter().map(Ordering::of).collect::<Translated<Vec<_>>>()?;
        let is_key = |slot: Slot| keys.iter().any(|key| key.slot == slot);
        // DISTINCT ON takes the first row according to the remaining sort keys.
        let built = self.rows_to_group(sort, !order.iter().all(|key| is_key(key.slot)))?;
        let mut grouping = Grouping::default();
        for key in keys {
            grouping.key(self.plan, key, self.layout_or_any(key.slot), key.slot)?;
        }
        for &(slot, repr) in built.columns.iter().flatten().filter(|(slot, _)| !is_key(*slot)) {
            grouping.first(slot, repr, slot);
        }
        let grouped = self.grouped(built, grouping, true)?;
        self.in_order(grouped, &order)
    }

    fn in_order(&mut self, built: Built, order: &[Ordering]) -> Translated<Built> {
        if order.is_empty() {
            return Ok(built);
        }
        let live: Vec<Slot> = built.columns.iter().flatten().map(|(slot, _)| *slot).collect();
        self.sorted(built, order, None, &live)
    }

    fn grouped(&mut self, built: Built, grouping: Grouping, by_keys: bool) -> Translated<Built> {
        let Grouping { work, outputs, keys, calls, are_many, .. } = grouping;
        let input = self.program(built, work, outputs);
        let schema = input.schema();
        let column = |at: usize| Arc::new(Column::new(&format!("c{at}"), at)) as Arc<dyn PhysicalExpr>;
        let mut functions: Vec<Arc<AggregateFunctionExpr>> = Vec::with_capacity(calls.len());
        let mut filters: Vec<Option<Arc<dyn PhysicalExpr>>> = Vec::with_capacity(calls.len());
        for (number, call) in calls.iter().enumerate() {
            let reprs = call.args.iter().map(|(_, repr)| *repr).collect();
            let function = PgAggregate::new(call.kind, reprs, call.result, self.around.clone());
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
            filters.push(call.filter.map(column));
        }
        let mut columns: Vec<Option<(Slot, Repr)>> = keys.iter().map(|(_, out)| *out).collect();
        columns.extend(calls.iter().map(|call| Some((call.out?, call.result))));
        let by = keys.iter().enumerate().map(|(number, (at, _))| (column(*at), format!("g{number}")));
        let by = PhysicalGroupBy::new_single(by.collect());
        let make = |mode, by: PhysicalGroupBy, filters, input: Arc<dyn ExecutionPlan>| {
            AggregateExec::try_new(mode, by, functions.clone(), filters, input, schema.clone())
        };
        let in_parts = calls.iter().all(|call| call.kind.has_parts());
        let spilling = |groups: AggregateExec| match by_keys || !in_parts {
            true => SpillingExec::over(Arc::new(groups)),
            false => Arc::new(groups),
        };
        if by_keys && (are_many || !in_parts) && self.partitions > 1 {
            let hash = by.expr().iter().map(|(expr, _)| expr.clone()).collect();
            let spread =
                Arc::new(RepartitionExec::try_new(input, Partitioning::Hash(hash, self.partitions))?);
            return Ok(Built {
                exec: spilling(make(AggregateMode::SinglePartitioned, by, filters, spread)?),
                columns,
            });
        }
        if input.output_partitioning().partition_count() <= 1 || !in_parts {
            let input = one_partition(Built { exec: input, columns: Vec::new() }).exec;
            let exec = make(AggregateMode::Single, by, filters, input)?;
            return Ok(Built { exec: spilling(exec), columns });
        }
        let final_by = by.as_final();
        let partial: Arc<dyn ExecutionPlan> = Arc::new(make(AggregateMode::Partial, by, filters, input)?);
        let no_filters = vec![None; functions.len()];
        let exec = if by_keys {
            let hash = final_by.expr().iter().map(|(expr, _)| expr.clone()).collect();
            let spread = RepartitionExec::try_new(partial, Partitioning::Hash(hash, self.partitions))?;
            make(AggregateMode::FinalPartitioned, final_by, no_filters, Arc::new(spread))?
        } else {
            let one = Arc::new(CoalescePartitionsExec::new(partial));
            make(AggregateMode::Final, final_by, no_filters, one)?
        };
        Ok(Built { exec: spilling(exec), columns })
    }
}
