//! Translation of window functions.

use super::group::{is_by_bytes, kind_of};
use super::order::keeps_order;
use super::sort::Ordering;
use super::{Built, Translated, Translator, one_partition, refuse};
use crate::aggregate::PgAggregate;
use crate::program_exec::{Output, Work};
use crate::repr::Repr;
use crate::transition::collects;
use crate::window::{Edge, Frame, Function, Reach, Window, WindowExec};
use redoubt_analyze::query::FrameMode;
use redoubt_error::{PgError, code};
use redoubt_functions::Datum;
use redoubt_plan::node::GroupKey;
use redoubt_plan::program::{Program, Step, Value};
use redoubt_plan::window::{Bound, BuiltinWindow, WindowFunction, Windowing};
use redoubt_plan::{NodeId, NodeKind, Slot};
use std::sync::Arc;

/// The input columns to compute for a window node.
#[derive(Default)]
struct Input {
    work: Vec<Work>,
    outputs: Vec<Output>,
    /// The number of columns so far. One output can yield several, for a call's arguments.
    width: usize,
}

impl Input {
    fn push(&mut self, output: Output) -> usize {
        self.outputs.push(output);
        self.width += 1;
        self.width - 1
    }
}

impl Translator<'_> {
    pub(super) fn window(&mut self, id: NodeId, node: &Windowing) -> Translated<Built> {
        let (child, mut input) = (self.plan_node(node.child), Input::default());
        let (built, order) = match &child.kind {
            NodeKind::Sort { child: unsorted, keys, bound: None } if child.filter.is_none() => {
                let built = self.node(*unsorted)?;
                input.work = self.work_of(child, Vec::new())?;
                (built, keys.iter().map(Ordering::of).collect::<Translated<Vec<_>>>()?)
            }
            _ if keeps_order(self.plan, node.child) => (self.node(node.child)?, Vec::new()),
            _ => return refuse("a window over rows that come sorted"),
        };
        let mut columns: Vec<_> = self.live(child).into_iter().map(Some).collect();
        for &(slot, repr) in columns.iter().flatten() {
            input.push(Output::Slot(slot, repr));
        }
        let sort =
            order.iter().map(|key| self.sort_column(key)).map(|(key, how)| (input.push(key), how)).collect();
        let (passed, first_key) = (columns.len(), input.width);
        for key in node.partition.iter().chain(&node.order) {
            input.push(self.equality_column(key)?);
        }
        let (keys, frame) = (first_key..input.width, self.frame(node, &mut input)?);
        let mut functions = Vec::with_capacity(node.calls.len());
        for (at, call) in node.calls.iter().enumerate() {
            let function = self.window_function((id, at), node, &frame, &mut input)?;
            self.set_layout(call.out, function.result)?;
            columns.push(Some((call.out, function.result)));
            functions.push(function);
        }
        let exec = self.program(built, input.work, input.outputs);
        self.built.extend((!order.is_empty()).then(|| (node.child, exec.clone())));
        let (partition_keys, backend) = (node.partition.len(), self.backend.clone());
        let window = Arc::new(Window { passed, sort, keys, partition_keys, frame, functions, backend });
        let exec = one_partition(Built { exec, columns: Vec::new() }).exec;
        let built = Built { exec: Arc::new(WindowExec::new(exec, window)), columns: columns.clone() };
        // The run condition of a lower window is part of the top window's filter.
        let Some(condition) = node.run_condition.as_ref().filter(|_| node.is_top) else { return Ok(built) };
        self.learn(&condition.program)?;
        let outputs = columns.iter().flatten().map(|&(slot, repr)| Output::Slot(slot, repr)).collect();
        Ok(Built {
            exec: self.program(built, vec![Work::Filter(condition.program.clone())], outputs),
            columns,
        })
    }

    /// Returns a column whose bytes are identical for equal keys.
    fn equality_column(&self, key: &GroupKey) -> Translated<Output> {
        if key.equality.function.is_some() || key.equality.collator.is_some() {
            return refuse("a window by an operator of its own");
        }
        let (slot, type_oid) = (key.slot, key.equality.type_oid);
        Ok(if is_by_bytes(self.plan, key) {
            Output::Slot(slot, self.layout_or_any(slot))
        } else {
            Output::equality_key(slot, type_oid, false)
        })
    }

    fn frame(&mut self, node: &Windowing, input: &mut Input) -> Translated<Frame> {
        let (start, end) = (self.edge(node, true, input)?, self.edge(node, false, input)?);
        Ok(Frame { start, end, exclude: node.frame.exclude })
    }

    fn edge(&mut self, node: &Windowing, is_start: bool, input: &mut Input) -> Translated<Edge> {
        let frame = &node.frame;
        let (bound, which) = if is_start { (&frame.start, "starting") } else { (&frame.end, "ending") };
        let counted = if frame.mode == FrameMode::Rows { Edge::Rows } else { Edge::Groups };
        let (offset, precedes) = match bound {
            Bound::UnboundedPreceding | Bound::UnboundedFollowing => return Ok(Edge::Unbounded),
            Bound::CurrentRow => return Ok(counted(0)),
            Bound::Preceding(value) => (self.offset(value, which)?, true),
            Bound::Following(value) => (self.offset(value, which)?, false),
        };
        let in_range = frame.in_range.as_ref().and_then(|both| if is_start { both.start } else { both.end });
        let Some(in_range) = in_range else {
            let Datum::Int8(count) = offset else { unreachable!("rows and groups are counted by a bigint") };
            return Ok(counted(if precedes { -count } else { count }));
        };
        // Adding the offset might fail for a row that the row executor never reaches.
        if node.run_condition.is_some() {
            return refuse("RANGE with an offset in a window that ends early");
        }
        let key = &node.order_keys[0];
        let (repr, descending) = (self.base_repr(key.type_oid)?, key.descending);
        let (column, around) = (input.push(Output::Slot(key.slot, repr)), self.around.clone());
        Ok(Edge::Range(Reach { around, in_range, offset, precedes, column, repr, descending }))
    }

    fn offset(&mut self, value: &Value, which: &str) -> Translated<Datum> {
        let (code, what) = match &self.around.frame[value.slot.index()] {
            _ if !value.program.steps.is_empty() => return refuse("a frame whose offset is no constant"),
            // A parameter has no value until the plan runs.
            Datum::Null if self.open.is_none() => return Ok(Datum::Int8(0)),
            Datum::Null => (code::NULL_VALUE_NOT_ALLOWED, "null"),
            Datum::Int8(..0) => (code::INVALID_PRECEDING_OR_FOLLOWING_SIZE, "negative"),
            offset => return Ok(offset.clone()),
        };
        self.error = Some(PgError::new(code, format!("frame {which} offset must not be {what}")));
        refuse(format!("a {what} offset"))
    }

    fn window_function(
        &mut self,
        (id, at): (NodeId, usize),
        node: &Windowing,
        frame: &Frame,
        input: &mut Input,
    ) -> Translated<Function> {
        let (call, first) = (&node.calls[at], input.width);
        let result = self.base_repr(call.result_type)?;
        let copies = |program: &Program| program.steps.iter().all(|step| matches!(step, Step::Copy { .. }));
        // Arguments are computed for all rows, so they must not fail for rows that the row executor would skip.
        let require = |program: &Program, is_run_for_all: bool| {
            if copies(program) || is_run_for_all && node.run_condition.is_none() {
                Ok(())
            } else {
                refuse("a window function whose arguments are computed for some rows only")
            }
        };
        let aggregate = match &call.function {
            WindowFunction::Aggregate(aggregate) => aggregate,
            WindowFunction::Extension { .. } => return refuse("a window function of an extension"),
            WindowFunction::Builtin { kind, program, args, count, .. } => {
                require(program, matches!(kind, BuiltinWindow::Lag | BuiltinWindow::Lead))?;
                self.computes_ahead |= !copies(program);
                self.learn(program)?;
                input.work.push(Work::Compute(program.clone()));
                for at in 0..usize::from(*count) {
                    let repr = if at == 1 || *kind == BuiltinWindow::Ntile { Repr::Int4 } else { result };
                    self.push_argument(args.plus(at), repr, input)?;
                }
                return Ok(Function::builtin(*kind, first..input.width, result));
            }
        };
        for program in aggregate.filter.iter().map(|filter| &filter.program).chain([&aggregate.program]) {
            require(program, frame.has_current_row())?;
        }
        let (kind, args) = (kind_of(self.plan, id, at, aggregate), self.arguments(aggregate)?);
        // Each row would store its own copy of a result of unbounded size.
        if !kind.has_parts() && !frame.is_partition() && (collects(aggregate) || result == Repr::Text) {
            return refuse("this aggregate over a part of a partition");
        }
        let is_filtered = aggregate.filter.is_some();
        let calls_before = input.work.iter().filter(|work| matches!(work, Work::Arguments { .. })).count();
        input.outputs.push(Output::Arguments(calls_before));
        input.width += args.len() + usize::from(is_filtered);
        let function =
            PgAggregate::new(kind, args.iter().map(|arg| arg.1).collect(), result, self.around.clone());
        input.work.push(Work::Arguments {
            filter: aggregate.filter.clone(),
            program: aggregate.program.clone(),
            args,
        });
        Ok(Function::aggregate(function, is_filtered, first..input.width, result))
    }

    fn push_argument(&self, slot: Slot, repr: Repr, input: &mut Input) -> Translated<()> {
        if self.layout(slot).is_some_and(|own| own != repr) {
            return refuse("a value that has one type here and another there");
        }
        input.push(Output::Slot(slot, repr));
        Ok(())
    }
}
