//! The Offload node, whose subtree is run by another executor.

use crate::exec::Exec;
use crate::node::{Node, PlanState, build};
use crate::offload::OffloadedRows;
use redoubt_error::{PgError, PgResult};
use redoubt_plan::{NodeId, NodeKind, SlotSet};

pub(crate) struct OffloadState {
    id: NodeId,
    rows: Option<ActiveExecutor>,
    /// Whether falling back to the row executor is no longer possible, because a row has been returned or one of the
    /// row executor's own nodes has failed.
    cannot_fall_back: bool,
    is_done: bool,
}

/// The executor that is running the subtree.
enum ActiveExecutor {
    /// The executor that the subtree was offloaded to is producing the rows.
    Offloaded(Box<dyn OffloadedRows>),
    /// The row executor's own nodes produce the rows, after the executor that the subtree was offloaded to has failed.
    Fallback(PlanState),
}

impl OffloadState {
    pub(crate) fn new(id: NodeId) -> Self {
        OffloadState { id, rows: None, cannot_fall_back: false, is_done: false }
    }

    fn child(&self, x: &Exec<'_>) -> NodeId {
        let NodeKind::Offload { child, .. } = x.plan.nodes[self.id.index()].kind else { unreachable!() };
        child
    }

    /// Starts the executor that the subtree is offloaded to, and fetches the first row.
    fn start(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let (Some(executor), Some(plan)) = (x.ctx.storage.offload_executor, x.shared_plan) else {
            return Err(PgError::internal("a plan has a part for an executor that is not there"));
        };
        let (child, ctx, frame) = (self.child(x), x.ctx, x.frame.to_vec());
        let mut rows = executor.start(plan, child, ctx, &frame, &mut |leaf, take| {
            let mut leaf = build(plan, leaf);
            // The other executor applies the leaf's filter and projection, so there is no `PlanState` to check for
            // interrupts.
            while x
                .ctx
                .check_for_interrupts()
                .and_then(|()| leaf.next(x))
                .inspect_err(|_| self.cannot_fall_back = true)?
            {
                take(&x.frame)?;
            }
            Ok(())
        })?;
        let found = rows.next(&mut x.frame);
        self.rows = Some(ActiveExecutor::Offloaded(rows));
        found
    }

    /// Fetches the next row of the offloaded subtree. After an error, falls back to the row executor if that is
    /// allowed. Returns false at the end.
    fn fetch_next_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let child = self.child(x);
        let found = match &mut self.rows {
            None => self.start(x),
            Some(ActiveExecutor::Fallback(node)) => return node.next(x),
            Some(ActiveExecutor::Offloaded(rows)) => rows.next(&mut x.frame),
        };
        let Err(error) = found else { return found };
        let may = x.ctx.storage.offload_executor.is_some_and(|executor| executor.allows_fallback(&error));
        if self.cannot_fall_back || !may {
            return Err(error);
        }
        // Stop the other executor first, so that it releases its resources.
        self.rows = None;
        let mut node = PlanState::new(x.plan, child);
        let found = node.next(x);
        self.rows = Some(ActiveExecutor::Fallback(node));
        found
    }
}

impl Node for OffloadState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.is_done {
            return Ok(false);
        }
        let found = self.fetch_next_row(x)?;
        self.cannot_fall_back |= found;
        self.is_done = !found;
        if let (false, Some(instrumentation), Some(ActiveExecutor::Offloaded(rows))) =
            (found, &mut x.instrumentation, &self.rows)
        {
            rows.report_stats(&mut |node, stats| instrumentation.set_node_stats(node, stats));
        }
        Ok(found)
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        (self.rows, self.cannot_fall_back, self.is_done) = (None, false, false);
        Ok(())
    }
}
