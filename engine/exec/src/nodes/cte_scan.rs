//! CteScan and WorkTableScan.

use crate::exec::Exec;
use crate::node::Node;
use redoubt_error::PgResult;
use redoubt_plan::{NodeId, NodeKind, SlotSet};

pub(crate) struct CteScanState {
    id: NodeId,
    next_row: usize,
}

impl CteScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        CteScanState { id, next_row: 0 }
    }
}

impl Node for CteScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::CteScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if !x.fetch_cte(node.cte_index, self.next_row)? {
            return Ok(false);
        }
        let state = x.ctes[node.cte_index].as_mut().expect("just fetched");
        let row = state.store.row(self.next_row)?;
        for &(column, slot) in &node.columns {
            x.frame[slot.index()] = row[column].clone();
        }
        self.next_row += 1;
        Ok(true)
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        self.next_row = 0;
        Ok(())
    }
}

pub(crate) struct WorkTableScanState {
    id: NodeId,
    next_row: usize,
}

impl WorkTableScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        WorkTableScanState { id, next_row: 0 }
    }
}

impl Node for WorkTableScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::WorkTableScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let table = &mut x.work_tables[node.cte_index];
        if self.next_row >= table.len() {
            return Ok(false);
        }
        let row = table.row(self.next_row)?;
        for &(column, slot) in &node.columns {
            x.frame[slot.index()] = row[column].clone();
        }
        self.next_row += 1;
        Ok(true)
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        self.next_row = 0;
        Ok(())
    }
}
