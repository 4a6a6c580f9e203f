//! Nodes that pass their child's rows through.

use crate::exec::Exec;
use crate::node::{Node, PlanState};
use crate::table::TableOidAndTid;
use redoubt_error::PgResult;
use redoubt_plan::{Plan, SlotSet};

/// The state of a node that at most filters its child's rows: SubqueryScan or Hash.
pub(crate) struct PassThroughState {
    child: PlanState,
}

impl PassThroughState {
    pub(crate) fn new(child: PlanState) -> Self {
        PassThroughState { child }
    }
}

impl Node for PassThroughState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        self.child.next(x)
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.child.scanned_row()
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.child.rescan(x, changed)
    }
}
