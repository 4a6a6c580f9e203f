//! Windows in the typed query tree.

use crate::query::{Expr, SortGroup};
use std::sync::Arc;

/// A window definition, from an OVER (...) or WINDOW clause.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowClause {
    /// Conditions on window function results, added by the planner. Once one is false, the rest of the partition is
    /// skipped. Each is paired with the index of the target entry that it tests.
    pub run_conditions: Vec<(usize, Expr)>,
    /// The window's name, if it has one.
    pub name: Option<Arc<str>>,
    /// The named window that this one is based on, for deparsing. `partition_by` and `order_by` already include that
    /// window's keys.
    pub base: Option<Arc<str>>,
    /// Whether ORDER BY is inherited from `base`.
    pub copies_order: bool,
    /// The PARTITION BY keys.
    pub partition_by: Vec<SortGroup>,
    /// The ORDER BY keys.
    pub order_by: Vec<SortGroup>,
    /// The window's frame clause.
    pub frame: WindowFrame,
}

/// A window frame.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowFrame {
    /// Whether the frame is measured in ROWS, RANGE or GROUPS.
    pub mode: FrameMode,
    /// The frame's start bound.
    pub start: FrameBound,
    /// The frame's end bound.
    pub end: FrameBound,
    /// The frame's EXCLUDE option.
    pub exclude: FrameExclude,
    /// Whether the frame was written without BETWEEN.
    pub omits_end: bool,
    /// Whether the frame was written explicitly although it equals the default.
    pub repeats_default: bool,
}

impl WindowFrame {
    /// Whether this is the default frame, used when a window has no frame clause.
    pub fn is_default(&self) -> bool {
        self.mode == FrameMode::Range
            && matches!(self.start, FrameBound::UnboundedPreceding)
            && matches!(self.end, FrameBound::CurrentRow)
            && self.exclude == FrameExclude::NoOthers
    }
}

/// The unit of a frame's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameMode {
    /// ROWS mode: offsets count rows.
    Rows,
    /// RANGE mode: offsets are differences in the sort key's value.
    Range,
    /// GROUPS mode: offsets count peer groups.
    Groups,
}

/// One end of a frame.
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    /// The first row of the partition (UNBOUNDED PRECEDING).
    UnboundedPreceding,
    /// An offset before the current row (`n PRECEDING`).
    Preceding(Box<Expr>),
    /// The CURRENT ROW bound.
    CurrentRow,
    /// An offset after the current row (`n FOLLOWING`).
    Following(Box<Expr>),
    /// The last row of the partition (UNBOUNDED FOLLOWING).
    UnboundedFollowing,
}

/// The EXCLUDE option of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclude {
    /// Excludes no rows (EXCLUDE NO OTHERS).
    NoOthers,
    /// Excludes the current row (EXCLUDE CURRENT ROW).
    CurrentRow,
    /// Excludes the current row and its peers (EXCLUDE GROUP).
    Group,
    /// Excludes the current row's peers, but not the row itself (EXCLUDE TIES).
    Ties,
}
