//! The lines of an explanation, and where each column comes from.
//!
//! A plan passes no rows: its nodes share a frame, and any node may compute values for several query levels. An explanation
//! has a row for each line, as PostgreSQL's has. `build.rs` derives those from the top down.

mod build;
mod columns;
mod inputs;
mod subplans;

pub(super) use columns::{is_column, row_of};

use crate::node::{NodeId, Plan};
use crate::range::RangeKind;
use crate::subplan::SubPlanId;
use redoubt_analyze::query::{Expr, Identity, Var};
use redoubt_error::PgResult;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

/// The lines of the statement, then those of each subplan and WITH query. A line comes before its inputs.
pub(super) struct Layout<'a> {
    pub plan: &'a Plan,
    /// As [`super::Report::removed`]. Those nodes get no line.
    removed: &'a [bool],
    pub lines: Vec<Line>,
    /// What each subplan is called.
    pub labels: Vec<Label>,
    /// The top lines of subplans and WITH queries, in the order of their numbers.
    numbered: Vec<usize>,
    /// By range, and by the line at which its columns arise.
    sources: HashMap<usize, BTreeMap<usize, Source>>,
    /// The column of a computed range that a slot holds.
    computed: HashMap<crate::Slot, (usize, i16)>,
    /// What `essence` has found for the columns of computed ranges, by range and place.
    essences: RefCell<HashMap<(usize, usize), Option<Expr>>>,
}

/// A node, or a part of its projection.
pub(super) struct Line {
    pub node: NodeId,
    pub role: Role,
    /// What it delivers.
    pub row: Vec<Expr>,
    /// Its input computes all of that.
    pub passes_on: bool,
    pub inputs: Vec<usize>,
    /// The line that it is shown under.
    parent: Option<usize>,
    /// The first line behind its inputs and theirs.
    end: usize,
    /// It is the top of a query level.
    starts_level: bool,
    /// The subplans and WITH queries that are shown under it, with their top lines.
    pub attached: Vec<(Attached, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Node,
    /// The values that are computed on the rows of a sort or the like.
    Result,
    /// The values that are computed on the rows of this subquery.
    SubqueryScan(usize),
}

#[derive(Clone, Copy)]
pub(super) enum Attached {
    Cte(usize),
    InitPlan(SubPlanId),
    SubPlan(SubPlanId),
}

#[derive(Clone, Default)]
pub(super) struct Label {
    /// As in `SubPlan 1`.
    pub number: usize,
    /// It runs once for its query level.
    pub is_init: bool,
    /// The numbers that its values are shown by, as in `$0`.
    pub params: std::ops::Range<usize>,
}

/// What the columns of a range are at some line.
pub(super) enum Source {
    /// Those of this range, by name: itself, or one table of its tree.
    Scan(usize),
    Values(Vec<Expr>),
}

impl<'a> Layout<'a> {
    pub(super) fn new(plan: &'a Plan, removed: &'a [bool]) -> PgResult<Self> {
        let mut computed = HashMap::new();
        for (&column, &slot) in &plan.column_slots {
            if matches!(plan.ranges[column.0].kind, RangeKind::Computed(_)) {
                let first = computed.entry(slot).or_insert(column);
                *first = column.min(*first);
            }
        }
        let mut layout = Layout {
            plan,
            removed,
            lines: Vec::new(),
            labels: vec![Label::default(); plan.subplans.len()],
            numbered: Vec::new(),
            sources: HashMap::new(),
            computed,
            essences: RefCell::default(),
        };
        layout.add_root(plan.root, false)?;
        layout.add_attached()?;
        Ok(layout)
    }

    /// Where the columns of a range arise for a line: among its inputs, or else among those of the lines around it.
    pub(super) fn source(&self, range: usize, at: usize) -> Option<(usize, &Source)> {
        let sources = self.sources.get(&range)?;
        let mut around = std::iter::successors(Some(at), |at| self.lines[*at].parent);
        let nearest = around.find_map(|at| sources.range(at..self.lines[at].end).next());
        nearest.or(sources.first_key_value()).map(|(line, source)| (*line, source))
    }

    /// The expression that a column stands for, and the line that computes it.
    pub(super) fn value(&self, var: &Var, at: usize) -> Option<(&Expr, usize)> {
        let (values, line) = match (self.source(var.rt, at), &self.plan.ranges.get(var.rt)?.kind) {
            (Some((line, Source::Values(values))), _) => (values, line),
            (None, RangeKind::Computed(values)) => (values, at),
            _ => return None,
        };
        Some((values.get(usize::try_from(var.attno).ok()?.checked_sub(1)?)?, line))
    }

    /// The line that computes what this one delivers.
    pub(super) fn origin(&self, mut at: usize) -> usize {
        while self.lines[at].passes_on {
            at = self.lines[at].inputs[0];
        }
        at
    }

    /// The ranges that are shown by name, those of outer query levels first.
    pub(super) fn named_ranges(&self) -> Vec<usize> {
        let mut numbers = vec![0; self.lines.len()];
        for (number, &root) in (1_usize..).zip(&self.numbered) {
            numbers[root..self.lines[root].end].fill(number);
        }
        let mut named = Vec::new();
        for (&range, sources) in &self.sources {
            let own =
                sources.iter().filter(|(_, source)| matches!(source, Source::Scan(own) if *own == range));
            named.extend(own.map(|(at, _)| (numbers[*at], self.common_level(*at, *at), range)).min());
        }
        named.sort_unstable();
        named.into_iter().map(|(.., range)| range).collect()
    }

    /// The top of the innermost query level that has both lines.
    fn common_level(&self, at: usize, other: usize) -> usize {
        let mut around = std::iter::successors(Some(at), |at| self.lines[*at].parent);
        around
            .find(|at| self.lines[*at].starts_level && (*at..self.lines[*at].end).contains(&other))
            .unwrap_or(0)
    }

    /// Whether the expressions in a line's row are its own, and not its inputs'.
    pub(super) fn computes(&self, at: usize) -> bool {
        let line = &self.lines[at];
        line.role != Role::Node || !line.passes_on && !is_append(&self.plan.nodes[line.node.index()].kind)
    }
}

/// Whether a node delivers the rows of several inputs as they are.
pub(super) fn is_append(kind: &crate::NodeKind) -> bool {
    use crate::NodeKind as K;
    matches!(kind, K::Append { .. } | K::MergeAppend(_) | K::RecursiveUnion(_))
}

/// The subplan that an expression is the value of.
pub(super) fn subplan_of(plan: &Plan, expr: &Expr) -> Option<SubPlanId> {
    match expr {
        Expr::Var(var) => match plan.ranges.get(var.rt)?.kind {
            RangeKind::SubPlan(id) => Some(id),
            _ => None,
        },
        Expr::SubLink(link) => only_plan(plan, link.identity),
        _ => None,
    }
}

/// A subquery that was not named when it was compiled. If its copies have different plans, it stays without a name.
fn only_plan(plan: &Plan, identity: Identity) -> Option<SubPlanId> {
    let mut plans = (0..).zip(&plan.subplans).filter(|(_, plan)| plan.identity == identity);
    plans.next().filter(|_| plans.next().is_none()).map(|(at, _)| SubPlanId(at))
}
