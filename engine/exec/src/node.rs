//! The run-time state of plan nodes.

mod interrupt_watch;

use crate::exec::Exec;
use crate::nodes;
use crate::recheck::RecheckRowScan;
use crate::table::TableOidAndTid;
use interrupt_watch::InterruptCheckPacer;
use redoubt_error::PgResult;
use redoubt_plan::modify::RowRecheckPlan;
use redoubt_plan::node::MergeAppend;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

/// The state of one plan node. Rows are not returned as values. A node that returns true has written its row's columns
/// into slots, which are positions in an array of values that all nodes share.
pub(crate) trait Node: Send {
    /// Produces the next row, before filter and projection. Returns false at the end. Call it through
    /// [`PlanState::next`], which checks for interrupts.
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool>;

    /// Called when a row has passed the filter. A scan that decoded only the filter's columns now decodes the rest.
    fn finish_row(&self, _x: &mut Exec<'_>) -> PgResult<()> {
        Ok(())
    }

    /// Restarts the node. `changed` lists the slots whose values differ from the previous scan.
    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()>;

    /// Ends a run that had no error, possibly before the last row. The node resets its children and then behaves like a
    /// new one. Returns false if it cannot be reset, in which case a new node is built.
    ///
    /// The node may keep small buffers, and state derived from the plan, the catalogs and the user, such as open
    /// tables. It must not keep any pin, snapshot, value, reservation or file, or anything about a transaction or its
    /// locks.
    fn reset(&mut self, _plan: &Plan) -> bool {
        false
    }

    /// Returns the table and TID of the last row produced, if the node is a scan or passes a scan's rows straight
    /// through.
    fn scanned_row(&self) -> Option<TableOidAndTid> {
        None
    }

    /// Repositions the node so that the next row is `row` (0-based), which was returned before. Returns false if the
    /// node does not store its rows.
    fn rewind_to_row(&mut self, _row: usize) -> bool {
        false
    }
}

/// A node with its filter and projection.
pub(crate) struct PlanState {
    id: NodeId,
    has_filter: bool,
    has_projection: bool,
    /// Whether some columns are decoded only after the filter. See [`Node::finish_row`].
    decodes_columns_after_filter: bool,
    /// Whether the node has no filter, no projection and no deferred columns, so that its rows are returned unchanged.
    is_pass_through: bool,
    interrupt_watch: InterruptCheckPacer,
    node: Box<dyn Node>,
}

impl PlanState {
    /// Builds the initial state of a node and its children.
    pub(crate) fn new(plan: &Plan, id: NodeId) -> PlanState {
        PlanState::from_node_state(plan, id, build(plan, id))
    }

    /// Builds the node state for an EvalPlanQual recheck. Each scan returns only the single row being rechecked, except
    /// the scans of the FROM items in `rescanned_items`, which run normally.
    pub(crate) fn for_recheck(
        plan: &Plan,
        id: NodeId,
        recheck: &RowRecheckPlan,
        rescanned_items: &[usize],
    ) -> PlanState {
        let state: Box<dyn Node> = match recheck.scanned_rte_with_row_mark(plan, id) {
            Some(range) if rescanned_items.contains(&range) => build(plan, id),
            Some(range) => Box::new(RecheckRowScan::new(plan, id, range, recheck)),
            None => build_with_children(plan, id, &|child| {
                PlanState::for_recheck(plan, child, recheck, rescanned_items)
            }),
        };
        PlanState::from_node_state(plan, id, state)
    }

    fn from_node_state(plan: &Plan, id: NodeId, state: Box<dyn Node>) -> PlanState {
        let node = &plan.nodes[id.index()];
        let has_filter = node.filter.is_some();
        let has_projection =
            !node.projection_program.steps.is_empty() || !node.deferred_toast_slots.is_empty();
        let defers_columns = match &node.kind {
            NodeKind::SeqScan(node) => node.scan.split_columns.is_some(),
            NodeKind::IndexScan(node) => node.scan.split_columns.is_some(),
            NodeKind::BitmapHeapScan(node) => node.scan.split_columns.is_some(),
            _ => false,
        };
        let is_pass_through = !(has_filter || has_projection || defers_columns);
        PlanState {
            id,
            has_filter,
            has_projection,
            decodes_columns_after_filter: defers_columns,
            is_pass_through,
            interrupt_watch: InterruptCheckPacer::INITIAL,
            node: state,
        }
    }

    /// Returns the table and TID of the last row produced, if the node is a scan or passes a scan's rows straight
    /// through.
    pub(crate) fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.node.scanned_row()
    }

    /// Returns the node's ID.
    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the next row that passes the filter, with its projection computed.
    ///
    /// Every row of every node passes through here, so this is where the executor checks for interrupts. A node needs
    /// its own check only in a loop that neither returns a row nor fetches one from a child.
    #[inline(always)]
    pub(crate) fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.interrupt_watch.is_check_due() {
            self.next_with_interrupt_check(x)
        } else if x.instrumentation.is_some() {
            self.next_row_instrumented(x)
        } else if self.is_pass_through {
            self.node.next(x)
        } else {
            self.next_row(x)
        }
    }

    #[cold]
    fn next_with_interrupt_check(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        self.interrupt_watch.check(x.ctx)?;
        if x.instrumentation.is_some() { self.next_row_instrumented(x) } else { self.next_row(x) }
    }

    #[cold]
    fn next_row_instrumented(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let started = x.instrumentation.as_ref().map(|meter| meter.start());
        let found = self.next_row(x)?;
        if let Some((meter, started)) = x.instrumentation.as_mut().zip(started) {
            meter.stop(self.id, started, found);
        }
        Ok(found)
    }

    #[inline(never)]
    fn next_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        loop {
            if !self.node.next(x)? {
                return Ok(false);
            }
            if self.has_filter {
                let filter = x.plan.nodes[self.id.index()].filter.as_ref().expect("filtered nodes have one");
                if !x.run(&filter.program)? {
                    if self.interrupt_watch.is_check_due() {
                        self.interrupt_watch.check(x.ctx)?;
                    }
                    x.update_stats(self.id, |stats| stats.removed_by_filter += 1);
                    continue;
                }
            }
            if self.decodes_columns_after_filter {
                self.node.finish_row(x)?;
            }
            if self.has_projection {
                let node = &x.plan.nodes[self.id.index()];
                if !node.deferred_toast_slots.is_empty() {
                    x.detoast_slots(&node.deferred_toast_slots)?;
                }
                x.run(&node.projection_program)?;
            }
            return Ok(true);
        }
    }

    /// Restarts the node. See [`Node::rescan`].
    pub(crate) fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        if let Some(meter) = &mut x.instrumentation {
            meter.end_loop(self.id);
        }
        self.node.rescan(x, changed)
    }

    /// Ends the current run, and prepares the node and its children for the next; see [`Node::reset`].
    #[inline]
    pub(crate) fn reset(&mut self, plan: &Plan) {
        if !self.node.reset(plan) {
            self.node = build(plan, self.id);
        }
    }

    pub(crate) fn rewind_to_row(&mut self, row: usize) -> bool {
        self.node.rewind_to_row(row)
    }

    /// Whether the node's rows depend on any of these slots.
    pub(crate) fn depends_on_slots(&self, x: &Exec<'_>, changed: &SlotSet) -> bool {
        x.plan.nodes[self.id.index()].slots_read_from_outside.intersects(changed)
    }
}

pub(crate) fn build(plan: &Plan, id: NodeId) -> Box<dyn Node> {
    build_with_children(plan, id, &|child| PlanState::new(plan, child))
}

fn build_with_children(plan: &Plan, id: NodeId, child: &dyn Fn(NodeId) -> PlanState) -> Box<dyn Node> {
    match &plan.nodes[id.index()].kind {
        NodeKind::Result { child: inner, .. } => {
            Box::new(nodes::result::ResultState::new(id, inner.map(child)))
        }
        NodeKind::ProjectSet(node) => {
            Box::new(nodes::project_set::ProjectSetState::new(id, child(node.child), node.calls.len()))
        }
        NodeKind::SeqScan(_) => Box::new(nodes::seq_scan::SeqScanState::new(id)),
        NodeKind::SubqueryScan { child: inner, .. } | NodeKind::Hash(inner) => {
            Box::new(nodes::pass_through::PassThroughState::new(child(*inner)))
        }
        NodeKind::FunctionScan(node) => {
            Box::new(nodes::function_scan::FunctionScanState::new(id, node.functions.len()))
        }
        NodeKind::TuplestoreScan(_) => Box::new(nodes::tuplestore_scan::TuplestoreScanState::new(id)),
        NodeKind::ValuesScan(_) => Box::new(nodes::values_scan::ValuesScanState::new(id)),
        NodeKind::CteScan(_) => Box::new(nodes::cte_scan::CteScanState::new(id)),
        NodeKind::WorkTableScan(_) => Box::new(nodes::cte_scan::WorkTableScanState::new(id)),
        NodeKind::NestedLoop(node) => {
            Box::new(nodes::nested_loop::NestedLoopState::new(id, child(node.outer), child(node.inner)))
        }
        NodeKind::HashJoin(node) => {
            Box::new(nodes::hash_join::HashJoinState::new(id, child(node.outer), child(node.inner)))
        }
        NodeKind::MergeJoin(node) => {
            Box::new(nodes::merge_join::MergeJoinState::new(id, child(node.outer), child(node.inner)))
        }
        NodeKind::Material(inner) => Box::new(nodes::material::MaterialState::new(child(*inner))),
        NodeKind::Memoize { child: inner, .. } => {
            Box::new(nodes::memoize::MemoizeState::new(id, child(*inner)))
        }
        NodeKind::Sort { child: inner, .. } => Box::new(nodes::sort::SortState::new(id, child(*inner))),
        NodeKind::Limit(node) => Box::new(nodes::limit::LimitState::new(id, child(node.child))),
        NodeKind::Unique { child: inner, .. } | NodeKind::Group { child: inner, .. } => {
            Box::new(nodes::unique::UniqueState::new(id, child(*inner)))
        }
        NodeKind::Aggregate(node) => nodes::aggregate::build(plan, id, node, child(node.child)),
        NodeKind::MergeAppend(node) if !node.are_inputs_in_sequence => {
            Box::new(nodes::merge_append::MergeAppendState::new(
                id,
                node.children.iter().map(|id| child(*id)).collect(),
            ))
        }
        NodeKind::Append { children, .. } | NodeKind::MergeAppend(MergeAppend { children, .. }) => {
            Box::new(nodes::append::AppendState::new(id, children.iter().map(|id| child(*id)).collect()))
        }
        NodeKind::SetOp(node) => {
            Box::new(nodes::set_operation::SetOperationState::new(id, child(node.child)))
        }
        NodeKind::RecursiveUnion(node) => Box::new(nodes::recursive_union::RecursiveUnionState::new(
            id,
            child(node.non_recursive_term),
            child(node.recursive_term),
        )),
        NodeKind::ModifyTable(node) => Box::new(nodes::modify::ModifyTableState::new(id, child(node.child))),
        NodeKind::LockRows(node) => Box::new(nodes::lock_rows::LockRowsState::new(id, child(node.child))),
        NodeKind::IndexScan(_) => Box::new(nodes::index_scan::IndexScanState::new(id)),
        NodeKind::Window(node) => Box::new(nodes::window::WindowState::new(id, child(node.child))),
        NodeKind::Offload { .. } => Box::new(nodes::offload::OffloadState::new(id)),
        NodeKind::ForeignScan(_) => Box::new(nodes::foreign_scan::ForeignScanState::new(id)),
        NodeKind::TidScan(_) => Box::new(nodes::tid_scan::TidScanState::new(id)),
        NodeKind::BitmapHeapScan(_) => Box::new(nodes::bitmap_scan::BitmapScanState::new(id)),
        NodeKind::BitmapIndexScan(_) | NodeKind::BitmapAnd(_) | NodeKind::BitmapOr(_) => {
            unreachable!("bitmaps are made by the scan above them")
        }
    }
}
