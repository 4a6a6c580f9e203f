//! Window functions.

use crate::aggregate::AggCall;
use crate::node::{GroupKey, NodeId, SortKey};
use crate::program::{CallSiteId, CompiledValue, Program};
use crate::slot::Slot;
use redoubt_analyze::query::{Expr, FrameExclude, FrameMode};
use redoubt_functions::{Oid, ScalarFn};

/// A window node: all functions over one window definition.
#[derive(Debug)]
pub struct WindowAgg {
    /// The window's name in EXPLAIN.
    pub name: std::sync::Arc<str>,
    /// The start and end of the frame, for EXPLAIN.
    pub bounds: Box<[redoubt_analyze::query::FrameBound; 2]>,
    /// The run condition. Once a row fails it, the rest of its partition would fail it too.
    pub run_condition: Option<crate::node::Filter>,
    /// Whether this is the topmost window, which drops rows that fail the run condition. A lower window passes them on
    /// with NULL results.
    pub is_topmost: bool,
    /// The input node, sorted by the PARTITION BY and ORDER BY keys.
    pub child: NodeId,
    /// The PARTITION BY keys.
    pub partition_keys: Vec<GroupKey>,
    /// The estimated number of partitions.
    pub estimated_partitions: f64,
    /// The ORDER BY keys, compared for equality. Rows that are equal in them are peers.
    pub peer_keys: Vec<GroupKey>,
    /// The ORDER BY keys with their directions, for a RANGE frame with an offset.
    pub order_keys: Vec<SortKey>,
    /// The window frame.
    pub frame: Frame,
    /// The window function calls.
    pub calls: Vec<WindowCall>,
}

/// A window frame.
#[derive(Debug)]
pub struct Frame {
    /// The frame mode: ROWS, RANGE or GROUPS.
    pub mode: FrameMode,
    /// The start of the frame.
    pub start: CompiledFrameBound,
    /// The end of the frame.
    pub end: CompiledFrameBound,
    /// The frame's EXCLUDE clause.
    pub exclude: FrameExclude,
    /// For RANGE with an offset, the `in_range` functions that compare with the order key plus or minus the offset.
    pub in_range: Option<InRangeFunctions>,
}

/// One end of a frame.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum CompiledFrameBound {
    UnboundedPreceding,
    Preceding(CompiledValue),
    CurrentRow,
    Following(CompiledValue),
    UnboundedFollowing,
}

/// The `in_range` support function of the order key's operator class.
#[derive(Debug)]
pub struct InRangeFunctions {
    /// `in_range(value, base, offset, subtract, less)` for the frame's start, if that has an offset.
    pub frame_start_fn: Option<(ScalarFn, CallSiteId)>,
    /// The `in_range` function for the frame's end, if that has an offset.
    pub frame_end_fn: Option<(ScalarFn, CallSiteId)>,
    /// Five consecutive slots for the arguments.
    pub first_arg_slot: Slot,
}

/// One window function call.
#[derive(Debug)]
pub struct WindowCall {
    /// The function to compute.
    pub function: WindowFunction,
    /// The slot for the result.
    pub out: Slot,
    /// The result's type.
    pub result_type: Oid,
    /// The call, for EXPLAIN.
    pub expr: Expr,
}

/// The built-in window functions, and aggregates.
#[derive(Debug)]
pub enum WindowFunction {
    /// An aggregate over the frame. Its `inverse` function removes rows that leave the frame.
    Aggregate(Box<AggCall>),
    /// An extension's window function, which processes a whole partition at once.
    Extension {
        /// The function's implementation.
        implementation: redoubt_functions::extension::WindowFn,
        /// Computes the arguments for a row.
        program: Program,
        /// The slot of the first argument.
        first_arg: Slot,
        /// Number of arguments.
        arg_count: u16,
    },
    /// A built-in window function.
    Builtin {
        /// Which built-in function it is.
        kind: BuiltinWindow,
        /// Computes the arguments for a row.
        program: Program,
        /// A separate program for each argument of the window function. They are separate because `lag` and `lead`
        /// compute their value on a different row than their offset and default.
        arg_programs: Box<[Program]>,
        /// The slot of the first argument.
        first_arg: Slot,
        /// Number of arguments.
        arg_count: u16,
    },
}

/// The built-in window functions that are not aggregates (`window_*` in `pg_proc`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum BuiltinWindow {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile,
    Lag,
    Lead,
    FirstValue,
    LastValue,
    NthValue,
}
