//! INSERT of many rows. Each row is computed, passed through the BEFORE triggers and checked in the usual order, but is
//! stored later, in a batch. The batch is stored first whenever the delay could be observed: before a trigger function
//! does more than compute values, and before a later row's error is raised.

use super::insert_batch::InsertBatch;
use super::{ModifyTableState, TargetTable, insert};
use crate::exec::Exec;
use crate::look_ahead::{are_changes_invisible_to_expressions, is_evaluation_order_independent};
use redoubt_access::{Tid, form_tuple};
use redoubt_analyze::query::{CheckedRow, CommandType};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_plan::metadata::TriggerEvent;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::{NodeId, NodeKind};

/// The estimated number of rows from which a batch saves more than it costs.
pub(super) const MIN_BATCHED_ROWS: f64 = 3.0;
/// The size of the largest row that waits in a batch. A larger one may be toasted, and its values keep their compressed
/// form only if they are stored soon after they were read. It may also be too large for a page or an index.
pub(super) const MAX_BATCHED_ROW_BYTES: usize = 2000;

/// Whether the ModifyTable node `id` is an INSERT that should store its rows in batches.
pub(super) fn should_batch(x: &Exec<'_>, id: NodeId, node: &ModifyTable) -> PgResult<bool> {
    let plan = x.plan;
    let is_plain = node.operation == CommandType::Insert
        && plan.nodes[node.child.index()].estimate.rows >= MIN_BATCHED_ROWS
        && id == plan.root
        && !node.has_returning
        && node.on_conflict.is_none()
        && node
            .routing
            .iter()
            .flat_map(|routing| &routing.leaves)
            .all(|leaf| leaf.node.on_conflict.is_none())
        && node.view_check_options.is_empty()
        && !node.write_info.relation.is_built_in()
        && node.write_info.triggers.iter().all(|trigger| trigger.tgqual.is_none());
    // Other sessions could see the order in which rows are locked, remote tables are read, and keys are inserted.
    let is_observed = |kind: &NodeKind| matches!(kind, NodeKind::LockRows(_) | NodeKind::ForeignScan(_));
    if !is_plain
        || plan.nodes.iter().any(|node| is_observed(&node.kind))
        || node.indexes.iter().any(|index| !index.index.exclusion_operators.is_empty())
    {
        return Ok(false);
    }
    // The rows after a duplicate are computed before it is found, so they must not advance a sequence.
    let may_find_duplicate = node.indexes.iter().any(|index| index.index.unique);
    Ok(are_changes_invisible_to_expressions(x)?
        && (!may_find_duplicate || is_evaluation_order_independent(x)?))
}

impl ModifyTableState {
    /// Inserts the child's rows in batches. Stops early if a trigger needs the earlier rows, since it will probably
    /// need them for every row.
    pub(super) fn insert_in_batches<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
    ) -> PgResult<()> {
        let mut batch = InsertBatch::for_insert(node);
        match self.fill_batches(x, node, target, &mut batch) {
            Err(error) if error.is_transient() => Err(error),
            // An error in storing the pending rows takes precedence, because they come before the failed row.
            result => flush(x, node, target, &mut batch).and(result),
        }
    }

    fn fill_batches<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        batch: &mut InsertBatch,
    ) -> PgResult<()> {
        let has_triggers = x.has_before_row_trigger(node, TriggerEvent::Insert);
        // The result of the flush that a trigger has requested.
        let mut early_flush: Option<PgResult<()>> = None;
        while early_flush.is_none() && self.next_source_row(x)? {
            if has_triggers {
                let mut store_rows = |x: &mut Exec<'a>| match batch.is_empty() {
                    true => Ok(()),
                    false => early_flush.insert(flush(x, node, target, batch)).clone(),
                };
                let proceeds = x.run_before_row_triggers(
                    node,
                    TriggerEvent::Insert,
                    Tid::INVALID,
                    Some(&mut store_rows),
                );
                // An earlier row's error is raised without the context that the trigger function has added to it.
                if let Some(Err(error)) = early_flush {
                    return Err(error);
                }
                if !proceeds? {
                    continue;
                }
            }
            super::generated::compute_generated(x, node)?;
            x.check_policies(node, CheckedRow::Inserted)?;
            x.check_row(node, &target.table.table)?;
            add_row(x, node, target, batch)?;
            x.rows_processed += u64::from(node.sets_command_tag);
        }
        Ok(())
    }
}

/// Adds the new row to the batch, or stores it at once if it cannot wait.
#[inline]
fn add_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    batch: &mut InsertBatch,
) -> PgResult<()> {
    let tuple = batch.next_tuple_buffer();
    form_tuple(&target.table.desc, &x.detoasted_row(node, node.new_row)?, tuple)?;
    if tuple.len() > MAX_BATCHED_ROW_BYTES {
        return store_row_unbatched(x, node, target, batch);
    }
    if let Err(error) = propagate_transient_error(batch.push(x, node, target))? {
        // One index cannot compute its key, but an earlier index may reject the row first.
        return store_row_unbatched(x, node, target, batch).and(Err(error));
    }
    if batch.is_full() { flush(x, node, target, batch) } else { Ok(()) }
}

/// Stores the pending rows, and then the row in the batch's next tuple buffer.
fn store_row_unbatched<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    batch: &mut InsertBatch,
) -> PgResult<()> {
    target.tuple_buf = std::mem::take(batch.next_tuple_buffer());
    flush(x, node, target, batch)?;
    insert::store_new_tuple(x, node, target)?;
    target.flush_gin_batch_if_full(x, node)
}

/// Stores the pending rows. The new row's slots keep their values.
fn flush<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    batch: &mut InsertBatch,
) -> PgResult<()> {
    if batch.is_empty() {
        return Ok(());
    }
    let current = x.frame[node.new_row.column_slot(0).index()..][..node.write_info.desc.len()].to_vec();
    batch.flush(x, node, target, &mut |_| ())?;
    x.set_row(node.new_row, &current);
    target.flush_gin_batch_if_full(x, node)
}
