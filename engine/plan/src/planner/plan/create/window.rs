//! Window nodes.

use crate::builder::Builder;
use crate::node::{NodeId, NodeKind};
use crate::planner::level::Level;
use crate::planner::path::{Path, SortItem, WindowSpec};
use crate::program::{CallSite, Program};
use crate::slot::Slot;
use crate::window::*;
use redoubt_analyze::query::{Expr, FrameBound, FrameExclude, FrameMode, WindowFunc};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{self, ExtensionSymbol};
use redoubt_functions::{ScalarFn, types};

impl Builder<'_> {
    pub(super) fn create_window(&mut self, level: &Level, sub: &Path, spec: &WindowSpec) -> PgResult<NodeId> {
        let child = self.create_plan(level, sub)?;
        let partition_keys = self.group_keys(child, &spec.partition)?;
        let peer_keys = self.group_keys(child, &spec.order)?;
        let order_keys = self.sort_keys(child, &spec.order)?;
        let in_range = self.in_range_functions(spec)?;
        let frame = Frame {
            mode: spec.frame.mode,
            start: self.compile_frame_bound(&spec.frame.start)?,
            end: self.compile_frame_bound(&spec.frame.end)?,
            exclude: spec.frame.exclude,
            in_range,
        };
        let moves = spec.frame.start != FrameBound::UnboundedPreceding
            && spec.frame.exclude == FrameExclude::NoOthers;
        let mut calls = Vec::with_capacity(spec.calls.len());
        for (index, call) in spec.calls.iter().enumerate() {
            let out = self.column_slot(spec.output_rt_index, index as i16 + 1);
            calls.push(self.compile_window_call(call, out, moves)?);
        }
        let (run_condition, is_top) = (self.compile_filter(&spec.run_conditions)?, spec.is_topmost);
        let id = self.add_node(NodeKind::Window(WindowAgg {
            name: spec.name.clone(),
            bounds: Box::new([spec.frame.start.clone(), spec.frame.end.clone()]),
            run_condition,
            is_topmost: is_top,
            child,
            partition_keys,
            estimated_partitions: spec.estimated_partitions,
            peer_keys,
            order_keys,
            frame,
            calls,
        }));
        self.node_mut(id).filter = self.compile_filter(&spec.lower_window_run_conditions)?;
        Ok(id)
    }

    fn compile_frame_bound(&mut self, bound: &FrameBound) -> PgResult<CompiledFrameBound> {
        Ok(match bound {
            FrameBound::UnboundedPreceding => CompiledFrameBound::UnboundedPreceding,
            FrameBound::CurrentRow => CompiledFrameBound::CurrentRow,
            FrameBound::UnboundedFollowing => CompiledFrameBound::UnboundedFollowing,
            FrameBound::Preceding(offset) => CompiledFrameBound::Preceding(self.compile(offset)?),
            FrameBound::Following(offset) => CompiledFrameBound::Following(self.compile(offset)?),
        })
    }

    /// Returns the `in_range` support functions for a RANGE frame with an offset.
    fn in_range_functions(&mut self, spec: &WindowSpec) -> PgResult<Option<InRangeFunctions>> {
        if spec.frame.mode != FrameMode::Range {
            return Ok(None);
        }
        let offset = |bound: &FrameBound| match bound {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset.ty().type_oid),
            _ => None,
        };
        let (start, end) = (offset(&spec.frame.start), offset(&spec.frame.end));
        if start.is_none() && end.is_none() {
            return Ok(None);
        }
        let key = spec
            .order
            .first()
            .ok_or_else(|| PgError::internal("RANGE with an offset is over one ORDER BY column"))?;
        let first_arg = self.new_slots(5);
        let start = start.map(|offset| self.in_range_function(key, offset)).transpose()?;
        let end = end.map(|offset| self.in_range_function(key, offset)).transpose()?;
        Ok(Some(InRangeFunctions { frame_start_fn: start, frame_end_fn: end, first_arg_slot: first_arg }))
    }

    fn in_range_function(
        &mut self,
        key: &SortItem,
        offset: redoubt_functions::Oid,
    ) -> PgResult<(ScalarFn, crate::program::CallSiteId)> {
        let catalog = self.ctx.catalog;
        let key_type = self.base_type(key.expr.ty().type_oid)?;
        let family = catalog.btree_members(key.operator)?.first().map_or(0, |member| member.family);
        let source = catalog.in_range_symbol(family, key_type, offset)?.ok_or_else(|| {
            PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "RANGE with offset PRECEDING/FOLLOWING is not supported for these column and offset types",
            )
        })?;
        let function = catalog
            .internal_function(&source)
            .ok_or_else(|| PgError::unsupported(format!("function {source}")))?;
        let site = self.add_call_site(CallSite {
            arg_types: [key_type, key_type, offset, types::BOOL, types::BOOL].into(),
            result_type: types::BOOL,
            result_desc: None,
            collation: key.expr.ty().collation,
            variadic: false,
            proc_oid: 0,
            name: "in_range".into(),
        });
        Ok((function, site))
    }

    fn compile_window_call(&mut self, call: &WindowFunc, out: Slot, moves: bool) -> PgResult<WindowCall> {
        let expr = Expr::WindowFunc(Box::new(call.clone()));
        let result_type = call.ty.type_oid;
        if call.is_aggregate {
            let aggregate = Box::new(self.compile_window_aggregate(call, out, moves)?);
            let function = WindowFunction::Aggregate(aggregate);
            return Ok(WindowCall { function, out, result_type, expr });
        }
        let unsupported = || PgError::unsupported(format!("window function {}", call.name));
        let proc = self.ctx.catalog.proc(call.proc_oid)?.ok_or_else(unsupported)?;
        let first_arg = self.new_slots(call.args.len());
        let each =
            call.args.iter().enumerate().map(|(index, arg)| self.compile_into(arg, first_arg.plus(index)));
        let arg_programs: Box<[Program]> = each.collect::<PgResult<_>>()?;
        let mut program = Program::default();
        arg_programs.iter().for_each(|part| program.append(part.clone()));
        let arg_count = call.args.len() as u16;
        let function = match (builtin_window(&proc.prosrc), extension::lookup_symbol(&proc.prosrc)) {
            (Some(kind), _) => WindowFunction::Builtin { kind, program, arg_programs, first_arg, arg_count },
            (_, Some(ExtensionSymbol::Window(implementation))) => {
                WindowFunction::Extension { implementation, program, first_arg, arg_count }
            }
            _ => return Err(unsupported()),
        };
        Ok(WindowCall { function, out, result_type, expr })
    }
}

/// Looks up a built-in window function by its C symbol.
fn builtin_window(source: &str) -> Option<BuiltinWindow> {
    Some(match source {
        "window_row_number" => BuiltinWindow::RowNumber,
        "window_rank" => BuiltinWindow::Rank,
        "window_dense_rank" => BuiltinWindow::DenseRank,
        "window_percent_rank" => BuiltinWindow::PercentRank,
        "window_cume_dist" => BuiltinWindow::CumeDist,
        "window_ntile" => BuiltinWindow::Ntile,
        "window_lag" | "window_lag_with_offset" | "window_lag_with_offset_and_default" => BuiltinWindow::Lag,
        "window_lead" | "window_lead_with_offset" | "window_lead_with_offset_and_default" => {
            BuiltinWindow::Lead
        }
        "window_first_value" => BuiltinWindow::FirstValue,
        "window_last_value" => BuiltinWindow::LastValue,
        "window_nth_value" => BuiltinWindow::NthValue,
        _ => return None,
    })
}
