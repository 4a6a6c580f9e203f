//! The Result node. It returns one row, or its child's rows, subject to a one-time filter.

use crate::exec::Exec;
use crate::node::{Node, PlanState};
use crate::table::TableOidAndTid;
use redoubt_error::PgResult;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

pub(crate) struct ResultState {
    id: NodeId,
    child: Option<PlanState>,
    /// Whether the one-time filter has been evaluated and is true.
    filter_passed: bool,
    is_done: bool,
}

impl ResultState {
    pub(crate) fn new(id: NodeId, child: Option<PlanState>) -> Self {
        ResultState { id, child, filter_passed: false, is_done: false }
    }
}

impl Node for ResultState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.is_done {
            return Ok(false);
        }
        if !self.filter_passed {
            let NodeKind::Result { one_time_filter, .. } = &x.plan.nodes[self.id.index()].kind else {
                unreachable!()
            };
            if let Some(condition) = one_time_filter
                && !x.run(&condition.program)?
            {
                self.is_done = true;
                return Ok(false);
            }
            self.filter_passed = true;
        }
        match &mut self.child {
            Some(child) => child.next(x),
            None => {
                self.is_done = true;
                Ok(true)
            }
        }
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.child.as_ref()?.scanned_row()
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.filter_passed, self.is_done) = (false, false);
        self.child.iter_mut().for_each(|child| child.reset(plan));
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.filter_passed, self.is_done) = (false, false);
        self.child.as_mut().map_or(Ok(()), |child| child.rescan(x, changed))
    }
}
