//! Windows in the typed query tree.

use crate::query::{Expr, SortGroup};
use std::sync::Arc;

/// OVER (...) or a WINDOW clause.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowClause {
    /// The planner's: conditions that end a partition once they fail, each with the target that its one column stands for.
    pub run_conditions: Vec<(usize, Expr)>,
    /// Name, if given.
    pub name: Option<Arc<str>>,
    /// The named window that it builds on, for printing. The keys below include those of that window.
    pub base: Option<Arc<str>>,
    /// ORDER BY is that of `base`.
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
    /// Where it starts.
    pub start: FrameBound,
    /// Where it ends.
    pub end: FrameBound,
    /// EXCLUDE.
    pub exclude: FrameExclude,
    /// It was written without BETWEEN.
    pub omits_end: bool,
    /// It was written although it is the default.
    pub repeats_default: bool,
}

impl WindowFrame {
    /// Whether it is the frame of a window that names none.
    pub fn is_default(&self) -> bool {
        self.mode == FrameMode::Range
            && matches!(self.start, FrameBound::UnboundedPreceding)
            && matches!(self.end, FrameBound::CurrentRow)
            && self.exclude == FrameExclude::NoOthers
    }
}

/// How frame bounds count.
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
