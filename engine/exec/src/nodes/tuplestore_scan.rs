//! The TuplestoreScan node, which reads a trigger's transition table.

use crate::exec::Exec;
use crate::interpret::row::check_column_not_dropped;
use crate::node::Node;
use crate::transition_table::TransitionTable;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

pub(crate) struct TuplestoreScanState {
    id: NodeId,
    next_row: usize,
}

impl TuplestoreScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        TuplestoreScanState { id, next_row: 0 }
    }
}

impl Node for TuplestoreScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::TuplestoreScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let Some(mut row) =
            TransitionTable::row_at(x.eval_value(&node.transition_table_param)?, self.next_row)?
        else {
            return Ok(false);
        };
        self.next_row += 1;
        // The trigger may have altered a type in the row since it was saved.
        if let Datum::Record(saved) = &row {
            node.columns.iter().try_for_each(|&(at, _)| check_column_not_dropped(saved, at, x.ctx.env))?;
        }
        row.convert_to_current_row_types(x.ctx.env)?;
        let fields: &[Datum] = if let Datum::Record(row) = &row { &row.fields[..] } else { &[] };
        for &(at, slot) in &node.columns {
            x.set(slot, fields.get(at).cloned().unwrap_or(Datum::Null));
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
