//! The Material node, which stores its input's rows so that a rescan need not recompute them.

use crate::exec::Exec;
use crate::node::{Node, PlanState};
use crate::spill::tuple_store::TupleStore;
use redoubt_error::PgResult;
use redoubt_plan::{Plan, SlotSet};

pub(crate) struct MaterialState {
    child: PlanState,
    store: TupleStore,
    next: usize,
    complete: bool,
}

impl MaterialState {
    pub(crate) fn new(child: PlanState) -> Self {
        MaterialState { child, store: TupleStore::default(), next: 0, complete: false }
    }
}

impl Node for MaterialState {
    fn rewind_to(&mut self, row: usize) -> bool {
        self.next = row;
        true
    }
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let slots = &x.plan.nodes[self.child.id().index()].live;
        if self.next < self.store.len() {
            self.store.load(x, slots, self.next)?;
            self.next += 1;
            return Ok(true);
        }
        if self.complete || !self.child.next(x)? {
            self.complete = true;
            return Ok(false);
        }
        self.store.push(x, slots)?;
        self.next += 1;
        Ok(true)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.store, self.next, self.complete) = Default::default();
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.next = 0;
        if self.child.depends_on(x, changed) {
            self.store.clear();
            self.complete = false;
            return self.child.rescan(x, changed);
        }
        Ok(())
    }
}
