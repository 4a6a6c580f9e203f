//! The lines of EXPLAIN's output, and the source of each column.
//!
//! Plan nodes do not pass rows to each other. They share one array of values (the frame), and any node may compute
//! values for several query levels. EXPLAIN still shows an output row for each line, as PostgreSQL does. `build.rs`
//! derives those rows from the top down.

mod build;
mod columns;
mod inputs;
mod subplans;

pub(super) use columns::{is_column, make_row_expr};

use crate::node::{NodeId, Plan};
use crate::range::RangeKind;
use crate::subplan::SubPlanId;
use redoubt_analyze::query::{EvaluationId, Expr, Var};
use redoubt_error::PgResult;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

/// The node lines of EXPLAIN's output: those of the statement, then those of each subplan and WITH query. A line comes
/// before the lines of its inputs.
pub(super) struct ExplainLayout<'a> {
    pub plan: &'a Plan,
    /// For each node, whether pruning removed it before execution. EXPLAIN does not show pruned nodes.
    pruned_nodes: &'a [bool],
    pub lines: Vec<NodeLine>,
    /// The label of each subplan.
    pub subplan_labels: Vec<SubPlanLabel>,
    /// The layout index of the top EXPLAIN line of each subplan and WITH query, in the order of their numbers.
    subplan_roots: Vec<usize>,
    /// The source of each range-table entry's columns, keyed by the entry and then by the index of the EXPLAIN line
    /// that produces them.
    column_sources: HashMap<usize, BTreeMap<usize, ColumnSource>>,
    /// Maps a value slot to the column that it holds. It covers computed range-table entries, whose columns are the
    /// results of a lower node.
    computed_columns_by_slot: HashMap<crate::Slot, (usize, i16)>,
    /// A cache of the results of `normalize` for the columns of computed range-table entries, keyed by entry and column
    /// index.
    normalized_columns: RefCell<HashMap<(usize, usize), Option<Expr>>>,
}

/// One node line of EXPLAIN's output. It shows a plan node, or a part of a node's projection.
pub(super) struct NodeLine {
    pub node: NodeId,
    pub role: PlanLineKind,
    /// The line's output row.
    pub output_row: Vec<Expr>,
    /// Whether the node on this line of EXPLAIN's output returns its input's row unchanged.
    pub passes_input_row_through: bool,
    pub input_line_indexes: Vec<usize>,
    /// The index of the line under which this line is shown.
    parent_line_index: Option<usize>,
    /// The index of the first line after this line's subtree.
    subtree_end: usize,
    /// Whether this is the top line of a query level.
    starts_query_level: bool,
    /// The subplans and WITH queries that EXPLAIN shows under this node, each with the index of its top line in the
    /// layout.
    pub attached_subplans: Vec<(AttachedPlan, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlanLineKind {
    Node,
    /// A Result node that EXPLAIN shows for the values that are computed above a node that cannot project, such as a
    /// sort.
    Result,
    /// A Subquery Scan that EXPLAIN shows for the values that are computed from this subquery's rows.
    SubqueryScan(usize),
}

#[derive(Clone, Copy)]
pub(super) enum AttachedPlan {
    Cte(usize),
    InitPlan(SubPlanId),
    SubPlan(SubPlanId),
}

#[derive(Clone, Default)]
pub(super) struct SubPlanLabel {
    /// The subplan's number, as in `SubPlan 1`.
    pub number: usize,
    /// Whether the subplan is an InitPlan, which runs once for its query level.
    pub is_init_plan: bool,
    /// The parameter numbers of the subplan's results, as in `$0`.
    pub params: std::ops::Range<usize>,
}

/// Where a node shown by EXPLAIN gets the columns of a range-table entry from.
pub(super) enum ColumnSource {
    /// The columns come from a scan of this range-table entry, and are shown by name. The scanned entry is either the
    /// one whose columns were looked up, or one of its inheritance children.
    Scan(usize),
    Values(Vec<Expr>),
}

impl<'a> ExplainLayout<'a> {
    pub(super) fn new(plan: &'a Plan, pruned_nodes: &'a [bool]) -> PgResult<Self> {
        let mut computed_columns_by_slot = HashMap::new();
        for (&column, &slot) in &plan.column_slots {
            if matches!(plan.ranges[column.0].kind, RangeKind::Computed(_)) {
                let first = computed_columns_by_slot.entry(slot).or_insert(column);
                *first = column.min(*first);
            }
        }
        let mut layout = ExplainLayout {
            plan,
            pruned_nodes,
            lines: Vec::new(),
            subplan_labels: vec![SubPlanLabel::default(); plan.subplans.len()],
            subplan_roots: Vec::new(),
            column_sources: HashMap::new(),
            computed_columns_by_slot,
            normalized_columns: RefCell::default(),
        };
        layout.add_root(plan.root, false)?;
        layout.add_ctes_and_subplans()?;
        Ok(layout)
    }

    /// Finds the EXPLAIN line that produces a range-table entry's columns for the line with index `at`. The subtree
    /// under `at` is searched first, then the subtrees of its ancestors.
    pub(super) fn column_source(&self, range: usize, at: usize) -> Option<(usize, &ColumnSource)> {
        let sources = self.column_sources.get(&range)?;
        let mut around = std::iter::successors(Some(at), |at| self.lines[*at].parent_line_index);
        let nearest = around.find_map(|at| sources.range(at..self.lines[at].subtree_end).next());
        nearest.or(sources.first_key_value()).map(|(line, source)| (*line, source))
    }

    /// Returns the expression that a column represents, and the index of the EXPLAIN line that computes it.
    pub(super) fn column_expr(&self, var: &Var, at: usize) -> Option<(&Expr, usize)> {
        let (values, line) = match (self.column_source(var.rt, at), &self.plan.ranges.get(var.rt)?.kind) {
            (Some((line, ColumnSource::Values(values))), _) => (values, line),
            (None, RangeKind::Computed(values)) => (values, at),
            _ => return None,
        };
        Some((values.get(usize::try_from(var.attno).ok()?.checked_sub(1)?)?, line))
    }

    /// Returns the EXPLAIN line that computes the output row of the line with index `at`. Lines that only pass their
    /// input's row on are skipped.
    pub(super) fn output_source_line(&self, mut at: usize) -> usize {
        while self.lines[at].passes_input_row_through {
            at = self.lines[at].input_line_indexes[0];
        }
        at
    }

    /// Returns the range-table entries that are shown by name, those of outer query levels first.
    pub(super) fn ranges_shown_by_name(&self) -> Vec<usize> {
        let mut numbers = vec![0; self.lines.len()];
        for (number, &root) in (1_usize..).zip(&self.subplan_roots) {
            numbers[root..self.lines[root].subtree_end].fill(number);
        }
        let mut named = Vec::new();
        for (&range, sources) in &self.column_sources {
            let own = sources
                .iter()
                .filter(|(_, source)| matches!(source, ColumnSource::Scan(own) if *own == range));
            named.extend(
                own.map(|(at, _)| (numbers[*at], self.top_line_of_common_query_level(*at, *at), range)).min(),
            );
        }
        named.sort_unstable();
        named.into_iter().map(|(.., range)| range).collect()
    }

    /// Given two lines of EXPLAIN's output, returns the top line of the innermost query level that contains both.
    fn top_line_of_common_query_level(&self, at: usize, other: usize) -> usize {
        let mut around = std::iter::successors(Some(at), |at| self.lines[*at].parent_line_index);
        around
            .find(|at| {
                self.lines[*at].starts_query_level && (*at..self.lines[*at].subtree_end).contains(&other)
            })
            .unwrap_or(0)
    }

    /// Whether the node on an EXPLAIN line computes the expressions of its output row itself, instead of receiving them
    /// from its inputs.
    pub(super) fn line_computes_own_output(&self, at: usize) -> bool {
        let line = &self.lines[at];
        line.role != PlanLineKind::Node
            || !line.passes_input_row_through && !is_append(&self.plan.nodes[line.node.index()].kind)
    }
}

/// Whether a node returns the rows of several inputs unchanged.
pub(super) fn is_append(kind: &crate::NodeKind) -> bool {
    use crate::NodeKind as K;
    matches!(kind, K::Append { .. } | K::MergeAppend(_) | K::RecursiveUnion(_))
}

/// Returns the subplan whose result `expr` stands for.
pub(super) fn referenced_subplan(plan: &Plan, expr: &Expr) -> Option<SubPlanId> {
    match expr {
        Expr::Var(var) => match plan.ranges.get(var.rt)?.kind {
            RangeKind::SubPlan(id) => Some(id),
            _ => None,
        },
        Expr::SubLink(link) => find_unique_subplan(plan, link.identity),
        _ => None,
    }
}

/// Finds the subplan of a subquery by its `EvaluationId`, for a subquery that compilation did not replace by a subplan
/// reference. Returns `None` if copies of the subquery have different plans.
fn find_unique_subplan(plan: &Plan, identity: EvaluationId) -> Option<SubPlanId> {
    let mut plans = (0..).zip(&plan.subplans).filter(|(_, plan)| plan.evaluation_id == identity);
    plans.next().filter(|_| plans.next().is_none()).map(|(at, _)| SubPlanId(at))
}
