//! DELETE of many rows. Consecutive rows on one page are deleted together, with one latch and one redo record. A row that
//! another transaction has changed or locked is deleted on its own, in its turn.

use super::multi_insert::MIN_BATCHED_ROWS;
use super::{ModifyTableState, TargetTable, finish_row, target_tid};
use crate::exec::Exec;
use crate::look_ahead::is_evaluation_order_independent;
use redoubt_access::Tid;
use redoubt_error::PgResult;
use redoubt_plan::metadata::{TriggerEvent, TriggerTiming};
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::{NodeId, NodeKind};

/// Whether the ModifyTable node `id`, a DELETE, should delete its rows a page at a time. Its input must be one scan of the
/// table, because only a row's TID is kept for a recheck.
pub(super) fn should_batch(x: &Exec<'_>, id: NodeId, node: &ModifyTable) -> PgResult<bool> {
    let (plan, child) = (x.plan, &x.plan.nodes[node.child.index()]);
    Ok(child.estimate.rows >= MIN_BATCHED_ROWS
        && matches!(child.kind, NodeKind::SeqScan(_) | NodeKind::IndexScan(_) | NodeKind::BitmapHeapScan(_))
        && id == plan.root
        && plan.subplans.is_empty()
        && plan.ctes.iter().all(Option::is_none)
        && node.recheck.marks.iter().all(|mark| mark.rt_index == node.rt_index)
        && !node.has_returning
        && !node.write_info.relation.is_built_in()
        && node.write_info.triggers.iter().all(|trigger| {
            // A WHEN condition runs right after its row is deleted, and may read the table.
            !trigger.fires_on(TriggerEvent::Delete)
                || trigger.timing() == TriggerTiming::After && trigger.tgqual.is_none()
        })
        && is_evaluation_order_independent(x)?)
}

impl ModifyTableState {
    /// Deletes all of the child's rows.
    pub(super) fn delete_in_batches<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
    ) -> PgResult<()> {
        let mut tids: Vec<Tid> = Vec::new();
        loop {
            let next =
                self.next_source_row(x).and_then(|found| found.then(|| target_tid(x, node)).transpose());
            let is_on_same_page = match &next {
                Ok(Some(tid)) => tids.last().is_none_or(|last| last.block == tid.block),
                Err(error) if error.is_transient() => return next.map(drop),
                // An error in deleting the pending rows takes precedence, because they come before the failed row.
                Ok(None) | Err(_) => false,
            };
            if !is_on_same_page {
                self.delete_rows_of_page(x, node, target, &tids)?;
                tids.clear();
            }
            let Some(tid) = next? else { return Ok(()) };
            tids.push(tid);
        }
    }

    fn delete_rows_of_page<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        mut tids: &[Tid],
    ) -> PgResult<()> {
        while !tids.is_empty() {
            let count = target.table.table.heap.delete_uncontended_rows(x.ctx.storage.txn, tids)?;
            for &tid in &tids[..count] {
                self.after_delete(x, node, target, tid)?;
                finish_row(x, node)?;
            }
            let Some((&contended, rest)) = tids[count..].split_first() else { break };
            if self.delete_row(x, node, target, contended)? {
                finish_row(x, node)?;
            }
            tids = rest;
        }
        Ok(())
    }
}
