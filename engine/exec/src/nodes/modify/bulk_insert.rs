//! Bulk insertion of rows from an external source, for COPY FROM.
//!
//! The plan is an INSERT of one row of parameters. Its input is run once per row, and each row is checked as in any
//! INSERT. Rows are then written to the heap and indexes in batches, so that a page is latched and logged once for all
//! the rows that go to it.

use super::formed_rows::CopyTupleCompleter;
use super::gin_batch::GinBatch;
use super::insert_batch::InsertBatch;
use super::routing::route_and_insert;
use super::{TargetTable, modify_table_plan};
use crate::context::ExecContext;
use crate::exec::{Exec, Execution};
use crate::interpret::is_true;
use crate::node::PlanState;
use redoubt_access::{Heap, Tid, TupleRef, form_tuple};
use redoubt_buffer::RelKey;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::RelKind;
use redoubt_plan::metadata::{TriggerEvent, TriggerTiming};
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::{NodeKind, Plan, Slot, SlotSet};
use redoubt_txn::Xid;
use redoubt_txn::progress::ProgressParam;
use std::sync::Arc;

/// The source of the rows to insert.
pub trait RowSource {
    /// Whether producing a row may read previously inserted rows.
    fn may_read_inserted_rows(&self) -> bool;

    /// Appends the next row's parameters to the empty `params`, and returns its line number, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the row is invalid.
    fn next_row(&mut self, params: &mut Vec<Datum>) -> PgResult<Option<u64>>;

    /// Returns the current row as a ready-made heap tuple, instead of as parameters. Allowed only if
    /// [`BulkInsert::accepts_heap_tuples`]. The source must check NOT NULL for the columns that it provides, and leave
    /// the others NULL.
    fn row_as_heap_tuple(&self) -> Option<&[u8]> {
        None
    }

    /// Attributes an error to a previously read line of the COPY input, whose text is no longer available.
    fn set_error_line(&mut self, line: u64);

    /// Called when all rows have been stored. Later errors are not attributed to any line of the COPY input.
    fn on_all_rows_stored(&mut self);
}

/// An INSERT whose rows come from a [`RowSource`].
#[derive(Debug)]
pub struct BulkInsert {
    plan: Arc<Plan>,
    input_column_positions: Vec<usize>,
    freezes_rows: bool,
}

impl BulkInsert {
    /// Creates a bulk insertion from the plan of a single INSERT, in which the values of the columns at the positions
    /// in `columns` are parameters.
    ///
    /// # Errors
    /// `XX000` for any other plan.
    pub fn new(plan: Arc<Plan>, input_column_positions: Vec<usize>) -> PgResult<BulkInsert> {
        match &plan.nodes[plan.root.index()].kind {
            NodeKind::ModifyTable(node) if node.on_conflict.is_none() && !node.reads_modified_rows() => {
                Ok(BulkInsert { plan, input_column_positions, freezes_rows: false })
            }
            _ => Err(PgError::internal("only a plain INSERT can be fed")),
        }
    }

    /// Enables or disables COPY FREEZE. It may be enabled only if nothing else that the session has started, such as a
    /// cursor, can still read the table.
    pub fn with_freeze(self, freezes_rows: bool) -> BulkInsert {
        BulkInsert { freezes_rows, ..self }
    }

    /// Whether the source may supply ready-made heap tuples. It may if rows go unchanged into a single table, with
    /// nothing that modifies or filters them.
    pub fn accepts_heap_tuples(&self) -> bool {
        let NodeKind::ModifyTable(node) = &self.plan.nodes[self.plan.root.index()].kind else { return false };
        node.write_info.relation.kind == RelKind::Table
            && node.copy_where_condition.is_none()
            && node.write_info.generated_columns.is_empty()
            && node.write_info.triggers.iter().all(|trigger| {
                trigger.timing() != TriggerTiming::Before || !trigger.fires_on(TriggerEvent::Insert)
            })
    }

    /// Inserts all rows of the source, using a new execution of the plan, and returns their number.
    ///
    /// # Errors
    /// Returns any error from the source or from inserting the rows.
    pub fn run(
        &self,
        execution: &mut Execution,
        ctx: &ExecContext<'_>,
        source: &mut dyn RowSource,
    ) -> PgResult<u64> {
        execution.with_nodes_then_finish(ctx, |x, _| self.insert_all(x, source))
    }

    fn insert_all(&self, x: &mut Exec<'_>, source: &mut dyn RowSource) -> PgResult<u64> {
        let (plan, ctx) = (x.plan, x.ctx);
        let node = modify_table_plan(x, plan.root);
        let mut child = PlanState::new(plan, node.child);
        x.fire_before_statement(node)?;
        if node.routing.is_some()
            || matches!(node.write_info.relation.kind, RelKind::View | RelKind::ForeignTable)
        {
            return insert_row_by_row(x, node, &mut child, source);
        }
        let mut target = TargetTable::open(x, node)?;
        target.gin_batch = GinBatch::for_target(node, &target);
        // Freezing would erase the command IDs that a trigger's queries rely on, and the transaction ID that a foreign
        // key check does.
        let freezes_rows = self.freezes_rows && !has_insert_trigger(node);
        let mut batch = InsertBatch::new(is_new_in_transaction(x, &target.table.table.heap), freezes_rows);
        let (mut params, mut line_numbers) = (Vec::new(), Vec::new());
        let formed = CopyTupleCompleter::new(node, &self.input_column_positions);
        loop {
            ctx.check_for_interrupts()?;
            params.clear();
            let Some(line) = source.next_row(&mut params)? else { break };
            let desc = &target.table.desc;
            if let Some(tuple) = source.row_as_heap_tuple() {
                formed.complete_tuple(x, &mut child, &target, tuple, batch.next_tuple_buffer())?;
            } else {
                if !compute_insert_row(x, node, &mut child, &mut params)?
                    || !x.fire_before_row(node, TriggerEvent::Insert, Tid::INVALID)?
                {
                    continue;
                }
                super::generated::compute_generated(x, node)?;
                x.check_row(node, &target.table.table)?;
                form_tuple(desc, &x.detoasted_row(node, node.new_row)?, batch.next_tuple_buffer())?;
            }
            batch.push(x, node, &mut target)?;
            line_numbers.push(line);
            ctx.storage.txn.backend().progress.add(ProgressParam::COPY_TUPLES_PROCESSED, 1);
            // Rows that a trigger or a default expression might read must be stored first.
            if batch.is_full()
                || node.may_read_copied_rows
                || source.may_read_inserted_rows()
                || x.has_before_row_trigger(node, TriggerEvent::Insert)
            {
                flush_batch(x, node, &mut target, (&mut batch, &mut line_numbers), source)?;
            }
        }
        flush_batch(x, node, &mut target, (&mut batch, &mut line_numbers), source)?;
        source.on_all_rows_stored();
        x.process_after_events()?;
        Ok(x.rows_processed)
    }
}

/// Whether this transaction has created or truncated the table.
fn is_new_in_transaction(x: &Exec<'_>, heap: &Heap) -> bool {
    let creator = x.ctx.storage.engine.space().creating_xid(RelKey::main(heap.rel_node()));
    x.ctx.storage.txn.is_current_xid(Xid::new(creator))
}

/// Stores a batch of COPY's rows. `line_numbers` has the input line of each.
fn flush_batch<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    (batch, line_numbers): (&mut InsertBatch, &mut Vec<u64>),
    source: &mut dyn RowSource,
) -> PgResult<()> {
    batch.flush(x, node, target, &mut |row| source.set_error_line(line_numbers[row]))?;
    target.flush_gin_batch(x, node)?;
    if node.sets_command_tag {
        x.rows_processed += line_numbers.len() as u64;
    }
    line_numbers.clear();
    Ok(())
}

pub(super) fn as_tuple_ref(tuple: &[u8]) -> PgResult<TupleRef<'_>> {
    TupleRef::new(tuple).ok_or_else(|| PgError::internal("a row version without a header"))
}

/// Returns the attribute numbers and new-row slots of the selected columns.
pub(super) fn new_row_slots(node: &ModifyTable, is_wanted: impl Fn(usize) -> bool) -> Vec<(i16, Slot)> {
    (0..node.write_info.desc.len())
        .filter(|at| is_wanted(*at))
        .map(|at| (at as i16 + 1, node.new_row.column_slot(at)))
        .collect()
}

/// Computes the new row from parameters and defaults. Returns false if the WHERE clause rejects it.
pub(super) fn compute_insert_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    child: &mut PlanState,
    params: &mut Vec<Datum>,
) -> PgResult<bool> {
    for (slot, value) in x.plan.param_slots.iter().zip(params.drain(..)) {
        if let Some(slot) = slot {
            x.set(*slot, value);
        }
    }
    child.rescan(x, &SlotSet::new())?;
    if !child.next(x)? {
        return Err(PgError::internal("a row of parameters is always one row"));
    }
    let Some(condition) = &node.copy_where_condition else { return Ok(true) };
    let passes = is_true(x.eval_value(condition)?);
    x.ctx.storage.txn.backend().progress.add(ProgressParam::COPY_TUPLES_EXCLUDED, usize::from(!passes));
    Ok(passes)
}

/// Inserts rows one at a time. Used for partitioned tables, views with triggers, and foreign tables.
fn insert_row_by_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,

    child: &mut PlanState,
    source: &mut dyn RowSource,
) -> PgResult<u64> {
    let (mut leaves, mut params) = (Vec::new(), Vec::new());
    loop {
        x.ctx.check_for_interrupts()?;
        params.clear();
        x.ctx.storage.txn.backend().progress.set(ProgressParam::COPY_TUPLES_PROCESSED, x.rows_processed);
        if source.next_row(&mut params)?.is_none() {
            break;
        }
        if !compute_insert_row(x, node, child, &mut params)? {
            continue;
        }
        let counts = match &node.routing {
            Some(routing) => route_and_insert(x, node, routing, &mut leaves)?,
            None if node.write_info.relation.kind == RelKind::ForeignTable => {
                super::foreign::change_foreign_row(x, node, node.operation)?
            }
            // COPY counts a row whatever the trigger returns.
            None => super::view::fire_instead_of_triggers(x, node, node.operation).map(|_| true)?,
        };
        if counts && node.sets_command_tag {
            x.rows_processed += 1;
        }
    }
    source.on_all_rows_stored();
    x.process_after_events()?;
    Ok(x.rows_processed)
}

/// Whether a user trigger or a foreign key fires for inserted rows.
fn has_insert_trigger(node: &ModifyTable) -> bool {
    node.write_info
        .relation
        .triggers
        .iter()
        .any(|trigger| trigger.fires_on(TriggerEvent::Insert) && !trigger.is_unique_key_recheck())
}
