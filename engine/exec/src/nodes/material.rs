//! The Material node, which stores its input's rows so that a rescan need not recompute them.

use crate::exec::Exec;
use crate::node::{Node, PlanState};
use crate::spill::tuple_store::TupleStore;
use redoubt_error::PgResult;
use redoubt_plan::{Plan, SlotSet};

pub(crate) struct MaterialState {
    child: PlanState,
    store: TupleStore,
    next_row: usize,
    is_complete: bool,
}

impl MaterialState {
    pub(crate) fn new(child: PlanState) -> Self {
        MaterialState { child, store: TupleStore::default(), next_row: 0, is_complete: false }
    }
}

impl Node for MaterialState {
    fn rewind_to_row(&mut self, row: usize) -> bool {
        self.next_row = row;
        true
    }
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let slots = &x.plan.nodes[self.child.id().index()].live_slots;
        if self.next_row < self.store.len() {
            self.store.load(x, slots, self.next_row)?;
            self.next_row += 1;
            return Ok(true);
        }
        if self.is_complete || !self.child.next(x)? {
            self.is_complete = true;
            return Ok(false);
        }
        self.store.push(x, slots)?;
        self.next_row += 1;
        Ok(true)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.store, self.next_row, self.is_complete) = Default::default();
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.next_row = 0;
        if self.child.depends_on_slots(x, changed) {
            self.store.clear();
            self.is_complete = false;
            return self.child.rescan(x, changed);
        }
        Ok(())
    }
}
