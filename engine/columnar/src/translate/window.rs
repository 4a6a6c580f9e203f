//! Translation of window functions.

use super::group::{aggregate_kind, has_bytewise_equality};
use super::order::preserves_order;
use super::sort::SortColumn;
use super::{TranslateResult, TranslatedNode, Translator, coalesce_partitions, untranslatable};
use crate::aggregate::PgAggregate;
use crate::program_exec::{BatchOp, OutputColumn};
use crate::repr::ArrowRepr;
use crate::transition::has_growing_state;
use crate::window::{FrameEdge, FrameSpec, RangeOffset, WindowExec, WindowFunctionCall, WindowSpec};
use redoubt_analyze::query::FrameMode;
use redoubt_error::{PgError, code};
use redoubt_functions::Datum;
use redoubt_plan::node::GroupKey;
use redoubt_plan::program::{CompiledValue, Program, Step};
use redoubt_plan::window::{BuiltinWindow, CompiledFrameBound, WindowAgg, WindowFunction};
use redoubt_plan::{NodeId, NodeKind, Slot};
use std::sync::Arc;

/// The input columns to compute for a window node.
#[derive(Default)]
struct WindowInput {
    ops: Vec<BatchOp>,
    outputs: Vec<OutputColumn>,
    /// The number of input columns of the window node so far. It can exceed the length of `outputs`, where a single
    /// entry stands for all the arguments of a function call.
    column_count: usize,
}

impl WindowInput {
    fn add_output_column(&mut self, output: OutputColumn) -> usize {
        self.outputs.push(output);
        self.column_count += 1;
        self.column_count - 1
    }
}

impl Translator<'_> {
    pub(super) fn translate_window(
        &mut self,
        id: NodeId,
        node: &WindowAgg,
    ) -> TranslateResult<TranslatedNode> {
        let (child, mut input) = (self.plan_node(node.child), WindowInput::default());
        let (built, order) = match &child.kind {
            NodeKind::Sort { child: unsorted, keys, bound: None } if child.filter.is_none() => {
                let built = self.translate_node(*unsorted)?;
                input.ops = self.filter_and_projection_ops(child, Vec::new())?;
                (built, keys.iter().map(SortColumn::from_sort_key).collect::<TranslateResult<Vec<_>>>()?)
            }
            _ if preserves_order(self.plan, node.child) => (self.translate_node(node.child)?, Vec::new()),
            _ => return untranslatable("a window over rows that come sorted"),
        };
        let mut columns: Vec<_> = self.live_columns(child).into_iter().map(Some).collect();
        for &(slot, repr) in columns.iter().flatten() {
            input.add_output_column(OutputColumn::Slot(slot, repr));
        }
        let sort_columns = order
            .iter()
            .map(|key| self.sort_column(key))
            .map(|(key, how)| (input.add_output_column(key), how))
            .collect();
        let (passthrough_columns, first_key) = (columns.len(), input.column_count);
        for key in node.partition_keys.iter().chain(&node.peer_keys) {
            input.add_output_column(self.byte_comparable_key_column(key)?);
        }
        let (key_columns, frame) = (first_key..input.column_count, self.translate_frame(node, &mut input)?);
        let mut functions = Vec::with_capacity(node.calls.len());
        for (at, call) in node.calls.iter().enumerate() {
            let function = self.translate_window_function((id, at), node, &frame, &mut input)?;
            self.set_layout(call.out, function.result_repr)?;
            columns.push(Some((call.out, function.result_repr)));
            functions.push(function);
        }
        let exec = self.program_exec(built, input.ops, input.outputs);
        self.translated_nodes.extend((!order.is_empty()).then(|| (node.child, exec.clone())));
        let (partition_key_count, backend) = (node.partition_keys.len(), self.backend.clone());
        let window = Arc::new(WindowSpec {
            passthrough_column_count: passthrough_columns,
            sort_columns,
            key_columns,
            partition_key_count,
            frame,
            functions,
            backend,
        });
        let exec = coalesce_partitions(TranslatedNode { exec, columns: Vec::new() }).exec;
        let built =
            TranslatedNode { exec: Arc::new(WindowExec::new(exec, window)), columns: columns.clone() };
        // The run condition of a lower window is part of the top window's filter.
        let Some(condition) = node.run_condition.as_ref().filter(|_| node.is_topmost) else {
            return Ok(built);
        };
        self.check_program(&condition.program)?;
        let outputs = columns.iter().flatten().map(|&(slot, repr)| OutputColumn::Slot(slot, repr)).collect();
        Ok(TranslatedNode {
            exec: self.program_exec(built, vec![BatchOp::Filter(condition.program.clone())], outputs),
            columns,
        })
    }

    /// Returns a column whose bytes are identical for equal keys.
    fn byte_comparable_key_column(&self, key: &GroupKey) -> TranslateResult<OutputColumn> {
        if key.equality.function.is_some() || key.equality.collator.is_some() {
            return untranslatable("a window with a custom operator");
        }
        let (slot, type_oid) = (key.slot, key.equality.type_oid);
        Ok(if has_bytewise_equality(self.plan, key) {
            OutputColumn::Slot(slot, self.arrow_repr_or_default(slot))
        } else {
            OutputColumn::equality_key(slot, type_oid, false)
        })
    }

    fn translate_frame(&mut self, node: &WindowAgg, input: &mut WindowInput) -> TranslateResult<FrameSpec> {
        let (start, end) =
            (self.translate_frame_edge(node, true, input)?, self.translate_frame_edge(node, false, input)?);
        Ok(FrameSpec { start, end, exclude: node.frame.exclude })
    }

    fn translate_frame_edge(
        &mut self,
        node: &WindowAgg,
        is_start: bool,
        input: &mut WindowInput,
    ) -> TranslateResult<FrameEdge> {
        let frame = &node.frame;
        let (bound, which) = if is_start { (&frame.start, "starting") } else { (&frame.end, "ending") };
        let counted = if frame.mode == FrameMode::Rows { FrameEdge::Rows } else { FrameEdge::Groups };
        let (offset, is_preceding) = match bound {
            CompiledFrameBound::UnboundedPreceding | CompiledFrameBound::UnboundedFollowing => {
                return Ok(FrameEdge::Unbounded);
            }
            CompiledFrameBound::CurrentRow => return Ok(counted(0)),
            CompiledFrameBound::Preceding(value) => (self.frame_offset(value, which)?, true),
            CompiledFrameBound::Following(value) => (self.frame_offset(value, which)?, false),
        };
        let in_range = frame
            .in_range
            .as_ref()
            .and_then(|both| if is_start { both.frame_start_fn } else { both.frame_end_fn });
        let Some(in_range) = in_range else {
            let Datum::Int8(count) = offset else { unreachable!("rows and groups are counted by a bigint") };
            return Ok(counted(if is_preceding { -count } else { count }));
        };
        // Adding the offset might fail for a row that the row executor never reaches.
        if node.run_condition.is_some() {
            return untranslatable("RANGE with an offset in a window that ends early");
        }
        let key = &node.order_keys[0];
        let (repr, descending) = (self.base_type_layout(key.type_oid)?, key.descending);
        let (key_column, eval_context) =
            (input.add_output_column(OutputColumn::Slot(key.slot, repr)), self.eval_context.clone());
        Ok(FrameEdge::Range(RangeOffset {
            eval_context,
            in_range_function: in_range,
            offset,
            is_preceding,
            key_column,
            repr,
            descending,
        }))
    }

    fn frame_offset(&mut self, value: &CompiledValue, which: &str) -> TranslateResult<Datum> {
        let (code, what) = match &self.eval_context.frame[value.slot.index()] {
            _ if !value.program.steps.is_empty() => {
                return untranslatable("a frame whose offset is not a constant");
            }
            // A parameter has no value until the plan runs.
            Datum::Null if self.open_source.is_none() => return Ok(Datum::Int8(0)),
            Datum::Null => (code::NULL_VALUE_NOT_ALLOWED, "null"),
            Datum::Int8(..0) => (code::INVALID_PRECEDING_OR_FOLLOWING_SIZE, "negative"),
            offset => return Ok(offset.clone()),
        };
        self.open_error = Some(PgError::new(code, format!("frame {which} offset must not be {what}")));
        untranslatable(format!("a {what} offset"))
    }

    fn translate_window_function(
        &mut self,
        (id, at): (NodeId, usize),
        node: &WindowAgg,
        frame: &FrameSpec,
        input: &mut WindowInput,
    ) -> TranslateResult<WindowFunctionCall> {
        let (call, first) = (&node.calls[at], input.column_count);
        let result = self.base_type_layout(call.result_type)?;
        let copies = |program: &Program| program.steps.iter().all(|step| matches!(step, Step::Copy { .. }));
        // Arguments are computed for all rows, so they must not fail for rows that the row executor would skip.
        let require = |program: &Program, is_run_for_all: bool| {
            if copies(program) || is_run_for_all && node.run_condition.is_none() {
                Ok(())
            } else {
                untranslatable("a window function whose arguments are computed for some rows only")
            }
        };
        let aggregate = match &call.function {
            WindowFunction::Aggregate(aggregate) => aggregate,
            WindowFunction::Extension { .. } => return untranslatable("a window function of an extension"),
            WindowFunction::Builtin { kind, program, first_arg, arg_count, .. } => {
                require(program, matches!(kind, BuiltinWindow::Lag | BuiltinWindow::Lead))?;
                self.may_compute_unneeded_values |= !copies(program);
                self.check_program(program)?;
                input.ops.push(BatchOp::Compute(program.clone()));
                for at in 0..usize::from(*arg_count) {
                    let repr =
                        if at == 1 || *kind == BuiltinWindow::Ntile { ArrowRepr::Int4 } else { result };
                    self.push_argument(first_arg.plus(at), repr, input)?;
                }
                return Ok(WindowFunctionCall::builtin(*kind, first..input.column_count, result));
            }
        };
        for program in aggregate.filter.iter().map(|filter| &filter.program).chain([&aggregate.program]) {
            require(program, frame.includes_current_row())?;
        }
        let (kind, args) =
            (aggregate_kind(self.plan, id, at, aggregate), self.check_aggregate_arguments(aggregate)?);
        // Each row would store its own copy of a result of unbounded size.
        if !kind.supports_partial_aggregation()
            && !frame.is_whole_partition()
            && (has_growing_state(aggregate) || result == ArrowRepr::Text)
        {
            return untranslatable("this aggregate over a part of a partition");
        }
        let is_filtered = aggregate.filter.is_some();
        let calls_before = input.ops.iter().filter(|work| matches!(work, BatchOp::Arguments { .. })).count();
        input.outputs.push(OutputColumn::Arguments(calls_before));
        input.column_count += args.len() + usize::from(is_filtered);
        let function =
            PgAggregate::new(kind, args.iter().map(|arg| arg.1).collect(), result, self.eval_context.clone());
        input.ops.push(BatchOp::Arguments {
            filter: aggregate.filter.clone(),
            program: aggregate.program.clone(),
            args,
        });
        Ok(WindowFunctionCall::aggregate(function, is_filtered, first..input.column_count, result))
    }

    fn push_argument(&self, slot: Slot, repr: ArrowRepr, input: &mut WindowInput) -> TranslateResult<()> {
        if self.slot_arrow_repr(slot).is_some_and(|own| own != repr) {
            return untranslatable("a value that has one type here and another there");
        }
        input.add_output_column(OutputColumn::Slot(slot, repr));
        Ok(())
    }
}
