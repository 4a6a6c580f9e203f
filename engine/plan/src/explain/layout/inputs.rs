//! The columns that each kind of node requests from its inputs.

use super::build::{ChildOutputRequest, RowRequirement};
use super::columns::{all_columns, display_column, is_column, replace_columns_with_values, subtree_nodes};
use super::{ExplainLayout, is_append, referenced_subplan};
use crate::modify::{FromItemRowMark, MarkedRowIdentity, ModifyTable};
use crate::node::{GroupKey, MergeAppend, NodeId, NodeKind, PlanNode, children};
use redoubt_analyze::query::{CommandType, Expr};
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_version::Behavior;

const CTID: i16 = -1;
const TABLEOID: i16 = -6;

impl ExplainLayout<'_> {
    /// Whether EXPLAIN shows a node as returning its input's row unchanged. OFFSET and row locking may skip rows, and
    /// expressions are not evaluated for skipped rows. Such a node is therefore shown as computing any expressions in
    /// `row` itself.
    pub(super) fn is_pass_through(&self, kind: &NodeKind, row: &[Expr]) -> bool {
        use NodeKind as K;
        match kind {
            K::Limit(limit) if limit.offset.is_none() => true,
            K::Limit(_) | K::LockRows(_) => {
                row.iter().all(|expr| is_column(self.plan, expr) || matches!(expr, Expr::Const { .. }))
            }
            K::Sort { .. } | K::Unique { .. } | K::SetOp(_) => true,
            _ => matches!(kind, K::Hash(_) | K::Material(_) | K::Memoize { .. } | K::Offload { .. }),
        }
    }

    /// Returns, for each input of a node, the output row that the node requests from it.
    pub(super) fn rows_requested_from_inputs(
        &self,
        id: NodeId,
        mut request: ChildOutputRequest,
        passes_on: bool,
    ) -> Vec<ChildOutputRequest> {
        let kind = &self.plan.nodes[id.index()].kind;
        let inputs = children(kind);
        match kind {
            NodeKind::Offload { .. } => vec![request],
            _ if passes_on || is_append(kind) => {
                self.extend_row(&mut request.row, self.junk_columns(id));
                let requirement = if matches!(kind, NodeKind::MergeAppend(_)) {
                    RowRequirement::MergeAppendMember
                } else {
                    RowRequirement::ExactColumns
                };
                vec![ChildOutputRequest { requirement, ..request }; inputs.len()]
            }
            NodeKind::SubqueryScan { range_table_index: range, .. } => {
                vec![ChildOutputRequest::new(
                    all_columns(self.plan, *range),
                    RowRequirement::SubqueryScan(*range),
                )]
            }
            NodeKind::NestedLoop(_) | NodeKind::HashJoin(_) | NodeKind::MergeJoin(_) => {
                self.join_child_output_requests(id, &inputs, request)
            }
            NodeKind::ModifyTable(modify) => {
                let mut row = self.modify_table_input_row(modify, &request.row);
                // The columns that identify a row of an inheritance tree come last, even after the columns of join
                // conditions.
                let leading_columns = Some(self.referenced_columns(&row));
                let identity =
                    [TABLEOID, CTID].map(|attno| display_column(self.plan, modify.rt_index, attno));
                row.extend(identity.into_iter().filter(|_| modify.target_tree.is_some()));
                vec![ChildOutputRequest { row, requirement: RowRequirement::ExactColumns, leading_columns }]
            }
            NodeKind::BitmapHeapScan(_) | NodeKind::BitmapAnd(_) | NodeKind::BitmapOr(_) => {
                vec![ChildOutputRequest::new(Vec::new(), RowRequirement::ExactColumns); inputs.len()]
            }
            _ => {
                let is_kept =
                    matches!(kind, NodeKind::Window(_) | NodeKind::Limit(_) | NodeKind::LockRows(_));
                let fit =
                    if is_kept { RowRequirement::ExactColumns } else { RowRequirement::ExtraColumnsAllowed };
                inputs
                    .iter()
                    .map(|input| ChildOutputRequest::new(self.input_row(id, *input, &request.row), fit))
                    .collect()
            }
        }
    }

    /// Returns the row that a node needs from an input: its keys, then the other columns that it reads.
    fn input_row(&self, id: NodeId, input: NodeId, row: &[Expr]) -> Vec<Expr> {
        let node = &self.plan.nodes[id.index()];
        let mut read = Vec::from_iter(row.iter().chain(node_conditions(node)).cloned());
        if let Some((range, values)) = self.computed_values(id) {
            read.iter_mut().for_each(|expr| replace_columns_with_values(expr, range, &values));
            read.extend(values);
        }
        let (keys, mut row) = (node_keys(&node.kind), Vec::new());
        self.extend_row(&mut row, read.iter().filter(|expr| keys.contains(expr)).cloned());
        self.extend_row(&mut row, keys);
        self.extend_row(&mut row, self.columns_supplied_by_node(input, self.referenced_columns(&read)));
        row
    }

    /// Returns the output rows that a join requests from its inputs. Columns are grouped by FROM item: first those that
    /// the query level returns, then those used in conditions.
    fn join_child_output_requests(
        &self,
        id: NodeId,
        inputs: &[NodeId],
        request: ChildOutputRequest,
    ) -> Vec<ChildOutputRequest> {
        let node = &self.plan.nodes[id.index()];
        let leading = request.leading_columns.unwrap_or_else(|| self.referenced_columns(&request.row));
        let mut read = Vec::from_iter(node_conditions(node));
        if matches!(&node.kind, NodeKind::NestedLoop(join) if !join.params.is_empty()) {
            read.extend(self.lateral_exprs(inputs[0], inputs[1]));
        }
        let mut columns = self.referenced_columns(read.into_iter().chain(&request.row));
        columns.sort_by_cached_key(|column| {
            let range = if let Expr::Var(var) = column { var.rt } else { 0 };
            (range, leading.iter().position(|first| first == column).unwrap_or(usize::MAX))
        });
        let each = |input: &NodeId| {
            let row = self.columns_supplied_by_node(*input, columns.clone());
            ChildOutputRequest {
                row,
                requirement: RowRequirement::ExtraColumnsAllowed,
                leading_columns: Some(leading.clone()),
            }
        };
        inputs.iter().map(each).collect()
    }

    /// The expressions on the inner side of a nested loop that read its outer side.
    fn lateral_exprs(&self, outer: NodeId, inner: NodeId) -> Vec<&Expr> {
        let mut exprs = Vec::new();
        for id in subtree_nodes(self.plan, inner) {
            let node = &self.plan.nodes[id.index()];
            exprs.extend(node_conditions(node));
            exprs.extend(node.projections.iter().flat_map(|part| &part.values).map(|(expr, _)| expr));
            if let NodeKind::FunctionScan(scan) = &node.kind {
                exprs.extend(scan.functions.iter().map(|function| &function.expr));
            }
        }
        exprs.retain(|expr| {
            !self.columns_supplied_by_node(outer, self.referenced_columns([*expr])).is_empty()
        });
        exprs
    }

    /// Returns the junk columns in the output row of a query level's top node: row marks, or the flag of a set
    /// operation.
    pub(super) fn junk_columns(&self, node: NodeId) -> Vec<Expr> {
        match &self.plan.nodes[node.index()].kind {
            NodeKind::Limit(limit) if self.plan.nodes[limit.child.index()].projections.is_empty() => {
                self.junk_columns(limit.child)
            }
            NodeKind::LockRows(lock) => {
                let mut marks = Vec::from_iter(&lock.recheck.marks);
                marks.sort_by_key(|mark| !lock.locks.iter().any(|lock| lock.rt_index == mark.rt_index));
                self.columns_supplied_by_node(
                    lock.child,
                    marks.into_iter().flat_map(|mark| self.row_mark_columns(mark)).collect(),
                )
            }
            NodeKind::SetOp(node) if !Behavior::RevisedExplain.is_enabled() => Vec::from_iter(
                self.computed_columns_by_slot
                    .get(&node.input_side_slot)
                    .map(|&(range, attno)| display_column(self.plan, range, attno)),
            ),
            _ => Vec::new(),
        }
    }

    fn row_mark_columns(&self, mark: &FromItemRowMark) -> Vec<Expr> {
        let row = if matches!(mark.row_identity, MarkedRowIdentity::Ctid(_)) { CTID } else { 0 };
        let is_tree = self.plan.ranges.iter().any(|range| range.parent == Some(mark.rt_index));
        [row]
            .into_iter()
            .chain(is_tree.then_some(TABLEOID))
            .map(|attno| display_column(self.plan, mark.rt_index, attno))
            .collect()
    }

    /// Returns the input row of a ModifyTable node: the new values, the row identity, and the columns of other tables
    /// that MERGE and RETURNING read.
    fn modify_table_input_row(&self, modify: &ModifyTable, returning: &[Expr]) -> Vec<Expr> {
        let Some(projection) = self.last_projection(modify.child) else { return Vec::new() };
        let mut values = projection.values.clone();
        values.sort_by_key(|(_, slot)| {
            let assigned = modify.assigned_columns.iter().find(|(_, own)| own == slot);
            (assigned.map_or(i16::MAX, |(attno, _)| *attno), *slot)
        });
        let mut row = Vec::from_iter(values.into_iter().map(|(expr, _)| expr));
        if modify.operation == CommandType::Insert {
            return row;
        }
        row.extend(self.multi_assignment_subplans(&row));
        let is_table = modify.target_tree.is_none() && modify.write_info.relation.kind != RelKind::View;
        let others = modify.recheck.marks.iter().filter(|mark| mark.rt_index != modify.rt_index);
        let mut read = Vec::from_iter(projection.hidden_targets.iter().map(|(_, expr)| expr.clone()));
        read.extend(others.flat_map(|mark| self.row_mark_columns(mark)));
        row.extend(is_table.then(|| display_column(self.plan, modify.rt_index, CTID)));
        self.extend_row(
            &mut row,
            self.columns_supplied_by_node(
                modify.child,
                self.referenced_columns(read.iter().chain(returning)),
            ),
        );
        row
    }

    /// The subqueries of `SET (a, b) = (SELECT ...)`, each once.
    fn multi_assignment_subplans(&self, values: &[Expr]) -> Vec<Expr> {
        let mut found = std::collections::BTreeMap::new();
        for value in values {
            visit::visit(value, 0, &mut |node, _| {
                let id = referenced_subplan(self.plan, node)
                    .filter(|id| self.plan.subplans[id.index()].assigned_column_count > 0);
                found.extend(id.map(|id| (id.index(), node.clone())));
                true
            });
        }
        found.into_values().collect()
    }
}

/// Returns the expressions that a node sorts or groups by.
pub(super) fn node_keys(kind: &NodeKind) -> Vec<Expr> {
    let exprs = |keys: &[GroupKey]| Vec::from_iter(keys.iter().map(|key| key.expr.clone()));
    match kind {
        NodeKind::Sort { keys, .. } | NodeKind::MergeAppend(MergeAppend { keys, .. }) => {
            keys.iter().map(|key| key.expr.clone()).collect()
        }
        NodeKind::Unique { keys, .. } | NodeKind::Group { keys, .. } => exprs(keys),
        NodeKind::Aggregate(node) => exprs(&node.keys),
        NodeKind::SetOp(node) => exprs(&node.keys),
        NodeKind::Window(node) => [exprs(&node.peer_keys), exprs(&node.partition_keys)].concat(),
        _ => Vec::new(),
    }
}

/// Returns the conditions and key expressions that a node evaluates for its rows.
fn node_conditions(node: &PlanNode) -> impl Iterator<Item = &Expr> {
    let (keys, condition): (&[Expr], _) = match &node.kind {
        NodeKind::NestedLoop(join) => (&[], join.condition.as_ref()),
        NodeKind::HashJoin(join) => (&join.key_exprs, join.condition.as_ref()),
        NodeKind::MergeJoin(join) => (&join.key_exprs, join.condition.as_ref()),
        NodeKind::IndexScan(scan) => (&scan.order_by, Some(&scan.recheck)),
        NodeKind::BitmapHeapScan(scan) => (&[], Some(&scan.recheck)),
        NodeKind::ForeignScan(scan) => {
            (scan.remote_query.as_ref().map_or(&[][..], |query| &query.value_exprs[..]), None)
        }
        NodeKind::TidScan(scan) => (&scan.exprs, None),
        NodeKind::Result { one_time_filter, .. } => (&[], one_time_filter.as_ref()),
        _ => (&[], None),
    };
    keys.iter().chain(condition.into_iter().chain(&node.filter).flat_map(|filter| &filter.exprs))
}
