//! The ProjectSet node, which evaluates the target list's set-returning functions in lockstep.

use crate::exec::Exec;
use crate::node::{Node, PlanState};
use crate::transition_table::TransitionTable;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Rows};
use redoubt_plan::{NodeId, NodeKind, SlotSet};

pub(crate) struct ProjectSetState {
    id: NodeId,
    child: PlanState,
    /// The remaining rows of each set-returning call for the current input row. `None` once a call has no more.
    remaining_rows: Vec<Option<Rows>>,
    has_input_row: bool,
}

impl ProjectSetState {
    pub(crate) fn new(id: NodeId, child: PlanState, calls: usize) -> Self {
        let mut remaining_rows = Vec::new();
        remaining_rows.resize_with(calls, || None);
        ProjectSetState { id, child, remaining_rows, has_input_row: false }
    }
}

impl Node for ProjectSetState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::ProjectSet(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        loop {
            if !self.has_input_row {
                if !self.child.next(x)? {
                    return Ok(false);
                }
                for (rows, call) in self.remaining_rows.iter_mut().zip(&node.calls) {
                    *rows = Some(x.start_set_returning_call(call)?);
                }
                self.has_input_row = true;
            }
            let mut any = false;
            for (rows, call) in self.remaining_rows.iter_mut().zip(&node.calls) {
                let value = match rows.as_mut().and_then(next_value) {
                    Some(value) => {
                        any = true;
                        value?
                    }
                    None => {
                        *rows = None;
                        Datum::Null
                    }
                };
                x.set(call.out, value);
            }
            if any {
                return Ok(true);
            }
            self.has_input_row = false;
        }
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.remaining_rows.iter_mut().for_each(|rows| *rows = None);
        self.has_input_row = false;
        self.child.rescan(x, changed)
    }
}

/// Returns the next value of a set. If the function returned a tuple store, the set continues with that store's rows.
#[inline]
fn next_value(rows: &mut Rows) -> Option<PgResult<Datum>> {
    match rows.next() {
        Some(Ok(store @ Datum::Table(_))) => {
            *rows = Box::new((0..).map_while(move |row| TransitionTable::row_at(&store, row).transpose()));
            rows.next()
        }
        other => other,
    }
}
