//! Aggregates computed with the row executor's transition and final functions.
//!
//! Rows are aggregated in arrival order, so these plans read their tables in a single partition, and order-dependent
//! results (float sums, `array_agg`) match the row executor's. The states cannot be serialised, so they can be neither
//! merged nor spilled. Instead, the input rows of groups that do not fit in memory are spilled.

mod moving;

pub(crate) use moving::Moving;

use crate::accumulate::passes;
use crate::error::to_datafusion;
use crate::evaluate::{Batch, Column, Surroundings};
use crate::flow::Rows;
use crate::repr::{Collector, Reader, Repr, is_opaque};
use crate::waiting::Waiting;
use arrow::array::{ArrayRef, BooleanArray};
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::aggregate::AggState;
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{CallContext, Datum, Oid, key, types};
use redoubt_plan::aggregate::{AggCall, FinalFunction, Transition};
use redoubt_plan::node::SortKey;
use redoubt_plan::window::WindowFunction;
use redoubt_plan::{NodeId, NodeKind};
use std::collections::HashSet;
use std::sync::Arc;

/// The OIDs of aggregates that do not depend on input order: `count`, and `sum` and `avg` of exact numbers.
pub(crate) const EXACT: [Oid; 9] = [2147, 2100, 2101, 2102, 2103, 2107, 2108, 2109, 2114];

/// Returns the keys by which a call's input is sorted before aggregation. Their columns follow those of the arguments.
pub(crate) fn sort_keys(call: &AggCall) -> &[SortKey] {
    match &call.expr {
        Expr::Aggregate(aggregate) if EXACT.contains(&aggregate.proc_oid) => &[],
        _ => &call.order,
    }
}

/// Whether a call's state grows with its input, as those of `array_agg` and `string_agg` do.
pub(crate) fn collects(call: &AggCall) -> bool {
    let is_string = matches!(call.result_type, types::TEXT | types::BYTEA);
    is_opaque(call.result_type) || is_string && matches!(call.transition, Transition::State(_))
}

/// The state of one aggregate call for one group.
struct State {
    state: AggState,
    /// Whether no row has been aggregated yet and there is no initial value, like PostgreSQL's `noTransValue`.
    blank: bool,
    /// For DISTINCT, the keys of the arguments aggregated so far.
    seen: HashSet<Box<[u8]>>,
}

impl State {
    fn new(call: &AggCall) -> State {
        State {
            state: AggState::Value(call.initial.clone()),
            blank: call.initial.is_null(),
            seen: HashSet::new(),
        }
    }
}

/// An accumulator that runs one call's transition function, with one state per group.
pub(crate) struct Transitions {
    around: Arc<Surroundings>,
    node: NodeId,
    at: usize,
    args: Vec<Repr>,
    result: Repr,
    states: Vec<State>,
    waiting: Waiting,
    /// The approximate heap memory that the states own.
    bytes: usize,
}

/// The assumed size of an internal state, since states do not report their size.
const STATE_BYTES: usize = 160;

impl Transitions {
    pub(crate) fn new(
        around: Arc<Surroundings>,
        node: NodeId,
        at: usize,
        args: Vec<Repr>,
        result: Repr,
    ) -> PgResult<Self> {
        let transitions = Transitions {
            around,
            node,
            at,
            args,
            result,
            states: Vec::new(),
            waiting: Waiting::default(),
            bytes: 0,
        };
        transitions.call()?;
        Ok(transitions)
    }

    fn call(&self) -> PgResult<&AggCall> {
        call_of(&self.around, self.node, self.at)
    }

    fn grow(&mut self, total: usize) -> PgResult<()> {
        let call = call_of(&self.around, self.node, self.at)?;
        self.states.resize_with(total.max(self.states.len()), || State::new(call));
        Ok(())
    }

    fn update(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
    ) -> PgResult<()> {
        let around = self.around.clone();
        let call = call_of(&around, self.node, self.at)?;
        let count = usize::from(call.count);
        let readers: Vec<Reader<'_>> =
            values.iter().zip(&self.args).map(|(array, repr)| Reader::new(*repr, array)).collect();
        let context = around.context(call.transition_site);
        // An ordinary transition function takes the state as its first argument.
        let mut args = vec![Datum::Null; count + 1];
        let mut scratch = Vec::new();
        let keeps_rows = collects(call);
        let kept_bytes = |arg: &Datum| size_of::<Datum>() + arg.payload_bytes();
        let order = sort_keys(call);
        for (row, &group) in groups.iter().enumerate() {
            if !passes(filter, row) {
                continue;
            }
            for (arg, reader) in args[1..].iter_mut().zip(&readers) {
                *arg = reader.get(row)?;
            }
            if call.strict && args[1..].iter().any(Datum::is_null) {
                continue;
            }
            let state = &mut self.states[group];
            if let Some(distinct) = &call.distinct {
                scratch.clear();
                for (equality, arg) in distinct.iter().zip(&args[1..]) {
                    key::encode(equality.type_oid, arg, false, false, &mut scratch)?;
                }
                if state.seen.contains(&*scratch) {
                    continue;
                }
                self.bytes += scratch.len() + 48;
                state.seen.insert(scratch.clone().into());
            }
            if !order.is_empty() {
                scratch.clear();
                for (by, reader) in order.iter().zip(&readers[count..]) {
                    let (order, value) =
                        (ValueOrder { type_oid: by.type_oid, collator: by.collator }, reader.get(row)?);
                    key::encode(
                        by.type_oid,
                        &order.stand_in(&value),
                        by.descending,
                        by.nulls_first,
                        &mut scratch,
                    )?;
                }
                self.waiting.push(group, &scratch, &args[1..])?;
                continue;
            }
            match args.get(1) {
                Some(Datum::Text(text)) if keeps_rows || state.blank => self.bytes += text.len(),
                _ if keeps_rows => self.bytes += args[1..].iter().map(kept_bytes).sum::<usize>(),
                _ => {}
            }
            take_in(call, &context, state, &mut args)?;
        }
        Ok(())
    }

    fn finish(&mut self, to: EmitTo) -> PgResult<ArrayRef> {
        assert!(to == EmitTo::All, "groups do not come sorted");
        let (states, mut waiting) = (std::mem::take(&mut self.states), std::mem::take(&mut self.waiting));
        let around = self.around.clone();
        let call = call_of(&around, self.node, self.at)?;
        let mut collector = Collector::new(self.result, states.len());
        let context = around.context(call.transition_site);
        let mut args = vec![Datum::Null; usize::from(call.count) + 1];
        let direct = direct_arguments(&around, call)?;
        waiting.sort();
        for (group, mut state) in states.into_iter().enumerate() {
            while waiting.pop(group, &mut args[1..])? {
                take_in(call, &context, &mut state, &mut args)?;
            }
            collector.push(&result(&around, call, &mut state.state, &direct)?)?;
        }
        Ok(collector.finish())
    }
}

fn call_of(around: &Surroundings, node: NodeId, at: usize) -> PgResult<&AggCall> {
    let plan = around.plan.as_ref().ok_or_else(|| PgError::internal("an aggregate call without its plan"))?;
    match &plan.nodes[node.index()].kind {
        NodeKind::Aggregate(aggregation) => Ok(&aggregation.calls[at]),
        NodeKind::Window(window) if let WindowFunction::Aggregate(call) = &window.calls[at].function => {
            Ok(call)
        }
        _ => Err(PgError::internal("an aggregate call of a node that is no aggregate")),
    }
}

/// Advances a state by one row, handling strict functions as the row executor does.
fn take_in(call: &AggCall, context: &CallContext<'_>, state: &mut State, args: &mut [Datum]) -> PgResult<()> {
    if call.strict {
        if state.blank {
            state.blank = false;
            state.state = AggState::Value(args[1].clone());
            return Ok(());
        }
        if state.state.is_null() {
            return Ok(());
        }
    }
    state.blank = false;
    apply(call.transition, context, state, args)
}

fn apply(
    transition: Transition,
    context: &CallContext<'_>,
    state: &mut State,
    args: &mut [Datum],
) -> PgResult<()> {
    match transition {
        Transition::State(function) => function(context, &mut state.state, &args[1..]),
        Transition::Scalar(function) => {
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
fn direct_arguments(around: &Surroundings, call: &AggCall) -> PgResult<Vec<Datum>> {
    let Some(finalizer) = &call.finalizer else { return Ok(Vec::new()) };
    let mut batch = Batch::new(around, 1);
    batch.run(&finalizer.direct, Rows::All)?;
    let value = |at| match batch.get(finalizer.args.plus(at), &Rows::All)? {
        Column::Same(value) => Ok(value),
        Column::Each(repr, array) => Reader::new(repr, &array).get(0),
    };
    (1..=usize::from(finalizer.count)).map(value).collect()
}

fn result(around: &Surroundings, call: &AggCall, state: &mut AggState, direct: &[Datum]) -> PgResult<Datum> {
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
    let context = around.context(finalizer.site);
    match finalizer.function {
        FinalFunction::State(function) => function(&context, state, direct),
        FinalFunction::Scalar(function) => {
            let AggState::Value(value) = state else {
                return Err(PgError::internal("an ordinary final function got an internal state"));
            };
            function(&context, &[std::slice::from_ref(value), direct].concat())
        }
    }
}

impl GroupsAccumulator for Transitions {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.grow(total).map_err(to_datafusion)?;
        self.update(values, groups, filter).map_err(to_datafusion)
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        self.finish(to).map_err(to_datafusion)
    }

    fn state(&mut self, _: EmitTo) -> Result<Vec<ArrayRef>> {
        Err(no_parts())
    }

    fn merge_batch(&mut self, _: &[ArrayRef], _: &[usize], _: usize) -> Result<()> {
        Err(no_parts())
    }

    fn convert_to_state(&self, _: &[ArrayRef], _: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        Err(no_parts())
    }

    fn size(&self) -> usize {
        self.states.len() * (size_of::<State>() + STATE_BYTES) + self.bytes + self.waiting.size_bytes()
    }
}

pub(crate) fn no_parts() -> datafusion_common::DataFusionError {
    datafusion_common::internal_datafusion_err!("an aggregate without parts is asked for one")
}
