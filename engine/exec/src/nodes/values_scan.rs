//! The ValuesScan node.

use crate::exec::Exec;
use crate::node::Node;
use redoubt_error::PgResult;
use redoubt_plan::scan::ValuesRow;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

pub(crate) struct ValuesScanState {
    id: NodeId,
    next_row: usize,
}

impl ValuesScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        ValuesScanState { id, next_row: 0 }
    }
}

impl Node for ValuesScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::ValuesScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let Some(row) = node.rows.get(self.next_row) else { return Ok(false) };
        self.next_row += 1;
        match row {
            ValuesRow::Constant(values) => {
                for (value, &(_, slot)) in values.iter().zip(&node.columns) {
                    x.frame[slot.index()] = value.clone();
                }
            }
            ValuesRow::Computed(program) => {
                x.run(program)?;
            }
        }
        Ok(true)
    }

    fn reset(&mut self, _: &Plan) -> bool {
        self.next_row = 0;
        true
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        self.next_row = 0;
        Ok(())
    }
}
