//! Aggregates computed with the row executor's transition and final functions.
//!
//! Rows are aggregated in arrival order. If the result may depend on that (float sums, `array_agg`), the plan reads its
//! tables in a single partition, so that it matches the row executor's. The states cannot be serialised, so they can be
//! neither merged nor spilled. Instead, the input rows of groups that do not fit in memory are spilled.

mod moving;

pub(crate) use moving::MovingAggregate;

use crate::accumulate::passes_filter;
use crate::error::to_datafusion;
use crate::evaluate::{BatchSlots, Column, EvalContext};
use crate::flow::RowSelection;
use crate::ordered_input::OrderedAggregateInput;
use crate::repr::{ArrowRepr, ColumnBuilder, ColumnReader, lacks_vector_kernels};
use arrow::array::{ArrayRef, BooleanArray};
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::aggregate::AggState;
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{CallContext, Datum, Oid, key, types};
use redoubt_plan::aggregate::{AggCall, FinalFunction, TransitionFunction};
use redoubt_plan::node::SortKey;
use redoubt_plan::window::WindowFunction;
use redoubt_plan::{NodeId, NodeKind};
use std::collections::HashSet;
use std::sync::Arc;

/// The OIDs of aggregates that do not depend on input order: `count`, and `sum` and `avg` of exact numbers.
pub(crate) const ORDER_INSENSITIVE_AGGREGATE_OIDS: [Oid; 9] =
    [2147, 2100, 2101, 2102, 2103, 2107, 2108, 2109, 2114];

/// Returns the keys by which an aggregate call's input is sorted. The key columns come after the argument columns.
pub(crate) fn sort_keys(call: &AggCall) -> &[SortKey] {
    match &call.expr {
        Expr::Aggregate(aggregate) if ORDER_INSENSITIVE_AGGREGATE_OIDS.contains(&aggregate.proc_oid) => &[],
        _ => &call.order,
    }
}

/// Whether a call's state grows with its input, as those of `array_agg` and `string_agg` do.
pub(crate) fn has_growing_state(call: &AggCall) -> bool {
    let is_string = matches!(call.result_type, types::TEXT | types::BYTEA);
    lacks_vector_kernels(call.result_type)
        || is_string && matches!(call.transition, TransitionFunction::State(_))
}

/// The state of one aggregate call for one group.
struct GroupState {
    state: AggState,
    /// Whether no row has been aggregated yet and there is no initial value, like PostgreSQL's `noTransValue`.
    no_trans_value: bool,
    /// For DISTINCT, the encoded forms of the arguments aggregated so far.
    seen_distinct_keys: HashSet<Box<[u8]>>,
}

impl GroupState {
    fn new(call: &AggCall) -> GroupState {
        GroupState {
            state: AggState::Value(call.initial_state.clone()),
            no_trans_value: call.initial_state.is_null(),
            seen_distinct_keys: HashSet::new(),
        }
    }
}

/// An accumulator that runs one call's transition function, with one state per group.
pub(crate) struct TransitionAccumulator {
    eval_context: Arc<EvalContext>,
    node: NodeId,
    call_index: usize,
    arg_reprs: Vec<ArrowRepr>,
    result_repr: ArrowRepr,
    states: Vec<GroupState>,
    ordered_input: OrderedAggregateInput,
    /// The approximate heap memory that the states own.
    state_heap_bytes: usize,
}

/// The assumed size of an aggregate state of type `internal`, since such states do not report their size.
const ASSUMED_STATE_BYTES: usize = 160;

impl TransitionAccumulator {
    pub(crate) fn new(
        eval_context: Arc<EvalContext>,
        node: NodeId,
        call_index: usize,
        arg_reprs: Vec<ArrowRepr>,
        result_repr: ArrowRepr,
    ) -> PgResult<Self> {
        let transitions = TransitionAccumulator {
            eval_context,
            node,
            call_index,
            arg_reprs,
            result_repr,
            states: Vec::new(),
            ordered_input: OrderedAggregateInput::default(),
            state_heap_bytes: 0,
        };
        transitions.agg_call()?;
        Ok(transitions)
    }

    fn agg_call(&self) -> PgResult<&AggCall> {
        find_aggregate_call(&self.eval_context, self.node, self.call_index)
    }

    fn ensure_group_count(&mut self, group_count: usize) -> PgResult<()> {
        let call = find_aggregate_call(&self.eval_context, self.node, self.call_index)?;
        self.states.resize_with(group_count.max(self.states.len()), || GroupState::new(call));
        Ok(())
    }

    fn update(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
    ) -> PgResult<()> {
        let eval_context = self.eval_context.clone();
        let call = find_aggregate_call(&eval_context, self.node, self.call_index)?;
        let count = usize::from(call.arg_count);
        let readers: Vec<ColumnReader<'_>> =
            values.iter().zip(&self.arg_reprs).map(|(array, repr)| ColumnReader::new(*repr, array)).collect();
        let context = eval_context.call_context(call.transition_site);
        // An ordinary transition function takes the state as its first argument.
        let mut args = vec![Datum::Null; count + 1];
        let mut scratch = Vec::new();
        let keeps_rows = has_growing_state(call);
        let kept_bytes = |arg: &Datum| size_of::<Datum>() + arg.payload_bytes();
        let order = sort_keys(call);
        let mut key_values = vec![Datum::Null; order.len()];
        for (row, &group) in groups.iter().enumerate() {
            if !passes_filter(filter, row) {
                continue;
            }
            for (arg, reader) in args[1..].iter_mut().zip(&readers) {
                reader.read_into(row, arg)?;
            }
            if call.strict && args[1..].iter().any(Datum::is_null) {
                continue;
            }
            let state = &mut self.states[group];
            if let Some(distinct) = &call.distinct_equalities {
                scratch.clear();
                for (equality, arg) in distinct.iter().zip(&args[1..]) {
                    key::encode(equality.type_oid, arg, false, false, &mut scratch)?;
                }
                if state.seen_distinct_keys.contains(&*scratch) {
                    continue;
                }
                self.state_heap_bytes += scratch.len() + 48;
                state.seen_distinct_keys.insert(scratch.clone().into());
            }
            if !order.is_empty() {
                scratch.clear();
                for ((by, reader), value) in order.iter().zip(&readers[count..]).zip(&mut key_values) {
                    reader.read_into(row, value)?;
                    let order = ValueOrder { type_oid: by.type_oid, collator: by.collator };
                    key::encode(
                        by.type_oid,
                        &order.to_sort_key_form(value),
                        by.descending,
                        by.nulls_first,
                        &mut scratch,
                    )?;
                }
                self.ordered_input.push(group, &scratch, &args[1..])?;
                continue;
            }
            match args.get(1) {
                Some(Datum::Text(text)) if keeps_rows || state.no_trans_value => {
                    self.state_heap_bytes += text.len()
                }
                _ if keeps_rows => self.state_heap_bytes += args[1..].iter().map(kept_bytes).sum::<usize>(),
                _ => {}
            }
            advance_state(call, &context, state, &mut args)?;
        }
        Ok(())
    }

    fn finish(&mut self, to: EmitTo) -> PgResult<ArrayRef> {
        assert!(to == EmitTo::All, "groups do not come sorted");
        let (states, mut waiting) =
            (std::mem::take(&mut self.states), std::mem::take(&mut self.ordered_input));
        let eval_context = self.eval_context.clone();
        let call = find_aggregate_call(&eval_context, self.node, self.call_index)?;
        let mut builder = ColumnBuilder::new(self.result_repr, states.len());
        let context = eval_context.call_context(call.transition_site);
        let mut args = vec![Datum::Null; usize::from(call.arg_count) + 1];
        let direct = direct_arguments(&eval_context, call)?;
        waiting.sort();
        for (group, mut state) in states.into_iter().enumerate() {
            while waiting.pop(group, &mut args[1..])? {
                advance_state(call, &context, &mut state, &mut args)?;
            }
            builder.push(&finalize(&eval_context, call, &mut state.state, &direct)?)?;
        }
        Ok(builder.finish())
    }
}

fn find_aggregate_call(eval_context: &EvalContext, node: NodeId, at: usize) -> PgResult<&AggCall> {
    let plan =
        eval_context.plan.as_ref().ok_or_else(|| PgError::internal("an aggregate call without its plan"))?;
    match &plan.nodes[node.index()].kind {
        NodeKind::Aggregate(aggregation) => Ok(&aggregation.calls[at]),
        NodeKind::Window(window) if let WindowFunction::Aggregate(call) = &window.calls[at].function => {
            Ok(call)
        }
        _ => Err(PgError::internal("an aggregate call of a node that is no aggregate")),
    }
}

/// Advances a state by one row, handling strict functions as the row executor does.
fn advance_state(
    call: &AggCall,
    context: &CallContext<'_>,
    state: &mut GroupState,
    args: &mut [Datum],
) -> PgResult<()> {
    if call.strict {
        if state.no_trans_value {
            state.no_trans_value = false;
            state.state = AggState::Value(args[1].clone());
            return Ok(());
        }
        if state.state.is_null() {
            return Ok(());
        }
    }
    state.no_trans_value = false;
    call_transition_function(call.transition, context, state, args)
}

fn call_transition_function(
    transition: TransitionFunction,
    context: &CallContext<'_>,
    state: &mut GroupState,
    args: &mut [Datum],
) -> PgResult<()> {
    match transition {
        TransitionFunction::State(function) => function(context, &mut state.state, &args[1..]),
        TransitionFunction::Scalar(function) => {
            let AggState::Value(value) = &mut state.state else {
                return Err(PgError::internal("an ordinary transition function got an internal state"));
            };
            args[0] = std::mem::replace(value, Datum::Null);
            *value = function(context, args)?;
            Ok(())
        }
    }
}

/// Returns the final function's arguments after the state: the direct arguments, which are constants, and dummy NULLs.
fn direct_arguments(eval_context: &EvalContext, call: &AggCall) -> PgResult<Vec<Datum>> {
    let Some(finalizer) = &call.finalizer else { return Ok(Vec::new()) };
    let mut batch = BatchSlots::new(eval_context, 1);
    batch.run(&finalizer.direct_args_program, RowSelection::All)?;
    let value = |at| match batch.get_column(finalizer.state_slot.plus(at), &RowSelection::All)? {
        Column::Constant(value) => Ok(value),
        Column::PerRow(repr, array) => ColumnReader::new(repr, &array).get(0),
    };
    (1..=usize::from(finalizer.extra_arg_count)).map(value).collect()
}

fn finalize(
    eval_context: &EvalContext,
    call: &AggCall,
    state: &mut AggState,
    direct: &[Datum],
) -> PgResult<Datum> {
    let Some(finalizer) = &call.finalizer else {
        return match state {
            AggState::Value(value) => Ok(value.clone()),
            AggState::Internal(_) => {
                Err(PgError::internal("an aggregate without final function has an internal state"))
            }
        };
    };
    if finalizer.strict && state.is_null() {
        return Ok(Datum::Null);
    }
    let context = eval_context.call_context(finalizer.site);
    match finalizer.function {
        FinalFunction::FromInternalState(function) => function(&context, state, direct),
        FinalFunction::Scalar(function) => {
            let AggState::Value(value) = state else {
                return Err(PgError::internal("an ordinary final function got an internal state"));
            };
            function(&context, &[std::slice::from_ref(value), direct].concat())
        }
    }
}

impl GroupsAccumulator for TransitionAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.ensure_group_count(total).map_err(to_datafusion)?;
        self.update(values, groups, filter).map_err(to_datafusion)
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        self.finish(to).map_err(to_datafusion)
    }

    fn state(&mut self, _: EmitTo) -> Result<Vec<ArrayRef>> {
        Err(partial_unsupported_error())
    }

    fn merge_batch(&mut self, _: &[ArrayRef], _: &[usize], _: usize) -> Result<()> {
        Err(partial_unsupported_error())
    }

    fn convert_to_state(&self, _: &[ArrayRef], _: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        Err(partial_unsupported_error())
    }

    fn size(&self) -> usize {
        self.states.len() * (size_of::<GroupState>() + ASSUMED_STATE_BYTES)
            + self.state_heap_bytes
            + self.ordered_input.size_bytes()
    }
}

pub(crate) fn partial_unsupported_error() -> datafusion_common::DataFusionError {
    datafusion_common::internal_datafusion_err!("an aggregate without parts is asked for one")
}
