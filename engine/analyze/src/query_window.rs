//! Windows in the typed query tree.

use crate::query::{Expr, SortGroup};
use std::sync::Arc;

/// OVER (...) or a WINDOW clause.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowClause {
    /// Conditions set by the planner that end a partition as soon as they fail. Each is paired with the target entry
    /// that its single column refers to.
    pub run_conditions: Vec<(usize, Expr)>,
    /// Name, if given.
    pub name: Option<Arc<str>>,
    /// The named window that this one is based on, for deparsing. The keys below include those of the base window.
    pub base: Option<Arc<str>>,
    /// Whether ORDER BY is inherited from `base`.
    pub copies_order: bool,
    /// PARTITION BY.
    pub partition_by: Vec<SortGroup>,
    /// ORDER BY.
    pub order_by: Vec<SortGroup>,
    /// Frame.
    pub frame: WindowFrame,
}

/// A window frame.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowFrame {
    /// ROWS, RANGE or GROUPS.
    pub mode: FrameMode,
    /// The frame's start bound.
    pub start: FrameBound,
    /// The frame's end bound.
    pub end: FrameBound,
    /// EXCLUDE.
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
    /// ROWS.
    Rows,
    /// RANGE.
    Range,
    /// GROUPS.
    Groups,
}

/// One end of a frame.
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    /// UNBOUNDED PRECEDING.
    UnboundedPreceding,
    /// n PRECEDING.
    Preceding(Box<Expr>),
    /// CURRENT ROW.
    CurrentRow,
    /// n FOLLOWING.
    Following(Box<Expr>),
    /// UNBOUNDED FOLLOWING.
    UnboundedFollowing,
}

/// EXCLUDE of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclude {
    /// NO OTHERS.
    NoOthers,
    /// CURRENT ROW.
    CurrentRow,
    /// GROUP.
    Group,
    /// TIES.
    Ties,
}
