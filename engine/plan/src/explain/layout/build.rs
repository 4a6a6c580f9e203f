//! Builds EXPLAIN's lines from the top down. Each line is told which output row its parent needs, and in turn requests
//! columns from its inputs.
//!
//! A node's projections are processed in reverse order. For most of them, the computed columns in the requested row are
//! just replaced by their expressions. A subquery's projection gets its own line, unless the subquery's row is exactly
//! the requested one.

use super::columns::{all_columns, display_column, is_column, replace_columns_with_values};
use super::inputs::node_keys;
use super::{ColumnSource, ExplainLayout, NodeLine, PlanLineKind, is_append};
use crate::explain::node_rt_index;
use crate::node::{NodeId, NodeKind, children};
use crate::planner::prep::copies::{self, ColumnReferenceCounts};
use crate::projection::{Projection, ProjectionKind};
use crate::range::RangeKind;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;

/// The output row that a node shown by EXPLAIN requests from one of its inputs.
#[derive(Clone)]
pub(super) struct ChildOutputRequest {
    pub row: Vec<Expr>,
    pub requirement: RowRequirement,
    /// For an input of a join, those of its columns that the query level returns. They come first in the input's output
    /// row, in this order.
    pub leading_columns: Option<Vec<Expr>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowRequirement {
    /// The row must have exactly the requested columns, because it is stored or sent.
    ExactColumns,
    /// The row must have exactly the requested columns, and comes from one child table of a Merge Append. EXPLAIN shows
    /// such a child as computing its values below any sort.
    MergeAppendMember,
    /// The parent selects the columns that it needs, so a scan may return all of its columns.
    ExtraColumnsAllowed,
    /// The parent is the scan node of this subquery.
    SubqueryScan(usize),
}

impl ChildOutputRequest {
    pub(super) fn new(row: Vec<Expr>, requirement: RowRequirement) -> Self {
        ChildOutputRequest { row, requirement, leading_columns: None }
    }
}

/// A plan node with its first few projections applied.
#[derive(Clone, Copy)]
struct ProjectedNode<'a> {
    node: NodeId,
    projections: &'a [Projection],
}

impl<'a> ExplainLayout<'a> {
    /// Adds the lines of a statement, a subplan or a WITH query.
    pub(super) fn add_root(&mut self, node: NodeId, is_assignment: bool) -> PgResult<usize> {
        let mut row = self.last_projection(node).map(Projection::targets).unwrap_or_default();
        if is_assignment && let [Expr::Row { fields, .. }] = &row[..] {
            row = fields.clone();
        }
        self.add_query_level(self.node_with_all_projections(node), row)
    }

    /// Returns the node's last projection. For a Material or Offload node that was added after planning, returns that
    /// of its child.
    pub(super) fn last_projection(&self, node: NodeId) -> Option<&'a Projection> {
        let node = &self.plan.nodes[node.index()];
        match node.kind {
            NodeKind::Material(child) | NodeKind::Offload { child, .. } if node.projections.is_empty() => {
                self.last_projection(child)
            }
            _ => node.projections.last(),
        }
    }

    fn node_with_all_projections(&self, node: NodeId) -> ProjectedNode<'a> {
        ProjectedNode { node, projections: &self.plan.nodes[node.index()].projections }
    }

    fn add_query_level(&mut self, stage: ProjectedNode<'a>, mut row: Vec<Expr>) -> PgResult<usize> {
        self.extend_row(&mut row, self.visible_junk_columns(stage));
        let top =
            self.add_projected_node(stage, ChildOutputRequest::new(row, RowRequirement::ExactColumns))?;
        self.lines[top].starts_query_level = true;
        Ok(top)
    }

    /// Returns the node's junk columns (row marks or a set operation's flag). The list is empty for the top node of a
    /// subquery, because junk columns are not visible outside their subquery.
    fn visible_junk_columns(&self, stage: ProjectedNode<'a>) -> Vec<Expr> {
        if stage.projections.iter().any(Projection::ends_subquery) {
            Vec::new()
        } else {
            self.junk_columns(stage.node)
        }
    }

    fn add_projected_node(
        &mut self,
        stage: ProjectedNode<'a>,
        request: ChildOutputRequest,
    ) -> PgResult<usize> {
        redoubt_functions::interrupts::check()?;
        let Some((last, projections)) = stage.projections.split_last() else {
            return self.add_node_with_optional_result(stage.node, request);
        };
        let (below, targets) = (ProjectedNode { projections, ..stage }, last.targets());
        match last.kind {
            ProjectionKind::Row => self.add_projected_node(below, request),
            ProjectionKind::Computed(range) => {
                self.add_with_inlined_projection(below, request, range, targets)
            }
            ProjectionKind::Subquery { range, is_plain: true }
                if request.requirement != RowRequirement::SubqueryScan(range)
                    && !is_too_large_to_inline(&request.row, range, &targets) =>
            {
                self.add_with_inlined_projection(below, request, range, targets)
            }
            ProjectionKind::Subquery { range, .. }
                if self.needs_no_projection(&request, range, &targets, below) =>
            {
                let top = self.add_query_level(below, targets.clone())?;
                self.record_column_source(range, self.output_source_line(top), ColumnSource::Values(targets));
                Ok(top)
            }
            ProjectionKind::Subquery { range, .. } => {
                self.add_subquery_scan(below, request.row, range, targets)
            }
            ProjectionKind::SetOpBranch { range, result } => {
                let has_flag = request.row.iter().any(|expr| matches!(expr, Expr::Const { .. }));
                if !has_flag && last.hidden_targets.is_empty() {
                    let top = self.add_with_inlined_projection(below, request, result, targets)?;
                    self.lines[top].starts_query_level = true;
                    return Ok(top);
                }
                let top = self.add_subquery_scan(below, request.row, range, targets)?;
                self.record_column_source(result, top, ColumnSource::Values(all_columns(self.plan, range)));
                Ok(top)
            }
        }
    }

    /// Whether a subquery's row can serve unchanged as the output row that the parent EXPLAIN line requests.
    fn needs_no_projection(
        &self,
        request: &ChildOutputRequest,
        range: usize,
        targets: &[Expr],
        stage: ProjectedNode<'a>,
    ) -> bool {
        let is_in_place = |(at, expr): (usize, &Expr)| match expr {
            Expr::Var(var) => var.rt == range && usize::try_from(var.attno) == Ok(at + 1),
            _ => matches!(expr, Expr::Const { .. }) && *expr == targets[at],
        };
        let is_exact = request.row.len() == targets.len() && request.row.iter().enumerate().all(is_in_place);
        request.requirement == RowRequirement::SubqueryScan(range)
            || (is_exact || accepts_extra_columns(request, range))
                && self.visible_junk_columns(stage).is_empty()
    }

    fn add_with_inlined_projection(
        &mut self,
        stage: ProjectedNode<'a>,
        mut request: ChildOutputRequest,
        range: usize,
        values: Vec<Expr>,
    ) -> PgResult<usize> {
        request.row.iter_mut().for_each(|expr| replace_columns_with_values(expr, range, &values));
        let top = self.add_projected_node(stage, ChildOutputRequest { leading_columns: None, ..request })?;
        self.record_column_source(range, self.output_source_line(top), ColumnSource::Values(values));
        Ok(top)
    }

    fn add_subquery_scan(
        &mut self,
        stage: ProjectedNode<'a>,
        row: Vec<Expr>,
        range: usize,
        targets: Vec<Expr>,
    ) -> PgResult<usize> {
        let at = self.begin_line(stage.node, PlanLineKind::SubqueryScan(range), row);
        self.record_column_source(range, at, ColumnSource::Scan(range));
        let input = self.add_query_level(stage, targets)?;
        Ok(self.finish_line(at, vec![input]))
    }

    /// Adds the EXPLAIN line of a node. If the node computes values that the corresponding PostgreSQL node cannot
    /// compute, a Result line is added above it.
    fn add_node_with_optional_result(
        &mut self,
        node: NodeId,
        request: ChildOutputRequest,
    ) -> PgResult<usize> {
        let plan = self.plan;
        let (kind, own) = (&plan.nodes[node.index()].kind, self.rt_index_of_computed_columns(node));
        let is_own = |expr: &Expr| matches!(expr, Expr::Var(var) if Some(var.rt) == own);
        let mut computed = request.row.iter().filter(|expr| !is_column(plan, expr));
        let needs_result = match kind {
            NodeKind::Sort { .. } | NodeKind::Unique { .. } | NodeKind::SetOp(_) => {
                let keys = node_keys(kind);
                let is_given = |expr: &Expr| {
                    matches!(expr, Expr::Const { .. } | Expr::Param { .. })
                        || self.find_in_row(&keys, expr).is_some()
                };
                request.requirement != RowRequirement::MergeAppendMember && !computed.all(is_given)
            }
            NodeKind::ProjectSet(_) => self.referenced_columns(computed).iter().any(is_own),
            _ => is_append(kind) && computed.next().is_some() && !self.appends_partitions(node),
        };
        if !needs_result {
            return self.add_node(node, request);
        }
        let mut columns =
            self.columns_supplied_with_projections(node, &[], self.referenced_columns(&request.row));
        columns.sort_by_key(|column| !is_own(column));
        let at = self.begin_line(node, PlanLineKind::Result, request.row);
        let input = self.add_node(node, ChildOutputRequest::new(columns, RowRequirement::ExactColumns))?;
        Ok(self.finish_line(at, vec![input]))
    }

    /// Whether an Append node reads partitions. EXPLAIN then shows the values that are computed from their rows on each
    /// partition's scan.
    fn appends_partitions(&self, node: NodeId) -> bool {
        let kind = &self.plan.nodes[node.index()].kind;
        match node_rt_index(kind) {
            Some(item) => matches!(
                self.plan.ranges[item].kind,
                RangeKind::Relation { relkind: RelKind::PartitionedTable, .. }
            ),
            None => !self.inheritance_parents_in_subtree(node, true).is_empty(),
        }
    }

    /// Returns the inheritance parents whose child tables a subtree scans, within one query level.
    fn inheritance_parents_in_subtree(&self, node: NodeId, enters_groups: bool) -> Vec<usize> {
        let mut items = Vec::new();
        for child in children(&self.plan.nodes[node.index()].kind) {
            let below = &self.plan.nodes[child.index()];
            let ends_level = below.projections.iter().any(Projection::ends_subquery);
            if !ends_level && (enters_groups || !matches!(below.kind, NodeKind::Aggregate(_))) {
                items.extend(below.kind.scanned_rt_index().and_then(|range| self.plan.ranges[range].parent));
                items.extend(self.inheritance_parents_in_subtree(child, enters_groups));
            }
        }
        items
    }

    fn add_node(&mut self, node: NodeId, mut request: ChildOutputRequest) -> PgResult<usize> {
        let plan = self.plan;
        let kind = &plan.nodes[node.index()].kind;
        let passes_on = self.is_pass_through(kind, &request.row);
        if passes_on || is_append(kind) {
            self.extend_row(&mut request.row, node_keys(kind));
        }
        let row = self.all_scanned_columns(kind, &request).unwrap_or_else(|| request.row.clone());
        let at = self.begin_line(node, PlanLineKind::Node, row);
        self.lines[at].passes_input_row_through = passes_on;
        self.record_node_columns(node, at);
        let requests = self.rows_requested_from_inputs(node, request, passes_on);
        let removed = self.pruned_nodes;
        let inputs = children(kind)
            .into_iter()
            .zip(requests)
            .filter(|(child, _)| removed.get(child.index()) != Some(&true));
        let inputs = inputs
            .map(|(child, request)| self.add_projected_node(self.node_with_all_projections(child), request))
            .collect::<PgResult<_>>()?;
        Ok(self.finish_line(at, inputs))
    }

    /// Records the columns that a node produces.
    fn record_node_columns(&mut self, node: NodeId, at: usize) {
        let plan = self.plan;
        let kind = &plan.nodes[node.index()].kind;
        let is_table = |range: &usize| matches!(plan.ranges[*range].kind, RangeKind::Relation { .. });
        match node_rt_index(kind).filter(|range| !is_append(kind) || is_table(range)) {
            Some(range) => {
                for shown in [range].into_iter().chain(plan.ranges[range].parent) {
                    self.record_column_source(shown, at, ColumnSource::Scan(range));
                }
            }
            None if let NodeKind::ForeignScan(scan) = kind => {
                scan.source
                    .table_rt_indexes()
                    .into_iter()
                    .for_each(|range| self.record_column_source(range, at, ColumnSource::Scan(range)));
            }
            None if is_append(kind) => {
                for item in self.inheritance_parents_in_subtree(node, false) {
                    self.record_column_source(item, at, ColumnSource::Scan(item));
                }
            }
            None => {}
        }
        if let Some((range, values)) = self.computed_values(node) {
            self.record_column_source(range, at, ColumnSource::Values(values));
        }
    }

    /// Returns all columns of a scanned relation as the scan's output row, if `request` allows more columns than it
    /// asks for.
    fn all_scanned_columns(&self, kind: &NodeKind, request: &ChildOutputRequest) -> Option<Vec<Expr>> {
        let range = kind.scanned_rt_index().filter(|range| accepts_extra_columns(request, *range))?;
        let entry = &self.plan.ranges[range];
        let has_gaps = match &entry.kind {
            RangeKind::Relation { desc, .. } => desc.attrs.iter().any(|column| column.dropped),
            _ => entry.column_names.iter().any(|name| name.is_empty()),
        };
        match kind {
            _ if entry.parent.is_some() => None,
            NodeKind::IndexScan(scan) if scan.index_only => {
                let keys = scan.index.columns.iter();
                keys.map(|key| (key.attno > 0).then(|| display_column(self.plan, range, key.attno))).collect()
            }
            NodeKind::BitmapHeapScan(_) if request.row.is_empty() => None,
            _ => (!has_gaps).then(|| all_columns(self.plan, range)),
        }
    }

    fn record_column_source(&mut self, range: usize, at: usize, source: ColumnSource) {
        self.column_sources.entry(range).or_default().entry(at).or_insert(source);
    }

    fn begin_line(&mut self, node: NodeId, role: PlanLineKind, output_row: Vec<Expr>) -> usize {
        let at = self.lines.len();
        self.lines.push(NodeLine {
            node,
            role,
            output_row,
            passes_input_row_through: false,
            input_line_indexes: Vec::new(),
            parent_line_index: None,
            subtree_end: at + 1,
            starts_query_level: false,
            attached_subplans: Vec::new(),
        });
        at
    }

    fn finish_line(&mut self, at: usize, inputs: Vec<usize>) -> usize {
        inputs.iter().for_each(|input| self.lines[*input].parent_line_index = Some(at));
        self.lines[at].subtree_end = self.lines.len();
        self.lines[at].input_line_indexes = inputs;
        at
    }
}

/// Whether `row` would become too large if its references to a subquery's columns were replaced by `values`. If so,
/// EXPLAIN shows the subquery as a node of its own.
fn is_too_large_to_inline(row: &[Expr], range: usize, values: &[Expr]) -> bool {
    let mut uses = ColumnReferenceCounts::new(range);
    row.iter().for_each(|expr| visit::visit(expr, 0, &mut |node, _| uses.count_reference(node)));
    uses.exceeds_limit(values, copies::MAX_ADDED_EXPR_NODES)
}

/// Whether an EXPLAIN line's request for an output row is satisfied by any row that contains the ordinary columns of
/// the range-table entry `range`.
fn accepts_extra_columns(request: &ChildOutputRequest, range: usize) -> bool {
    matches!(request.requirement, RowRequirement::ExtraColumnsAllowed | RowRequirement::SubqueryScan(_))
        && request.row.iter().all(|expr| matches!(expr, Expr::Var(var) if var.rt == range && var.attno > 0))
}
