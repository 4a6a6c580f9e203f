//! Bulk insertion of rows from an external source, for COPY FROM.
//!
//! The plan is an INSERT of one row of parameters. Its input is run once per row, and each row is checked as in any
//! INSERT. Rows are then written to the heap and indexes in batches, so that a page is latched and logged once for all
//! the rows that go to it.

use super::formed_rows::CopyTupleCompleter;
use super::gin_batch::GinBatch;
use super::routing::route_and_insert;
use super::{TargetTable, exclusion, index_entries, modify_table_plan};
use crate::context::{ExecContext, OpenIndex};
use crate::counters::ChangeCounts;
use crate::exec::{Exec, Execution};
use crate::interpret::is_true;
use crate::node::PlanState;
use crate::referential::{RowChangeKind, record_row_change};
use crate::table::deform_into;
use redoubt_access::{Heap, IndexPrefetcher, InsertOptions, NewEntry, Tid, TupleRef, form_tuple};
use redoubt_buffer::{ReadAhead, RelKey, RelNode};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::metadata::{TriggerEvent, TriggerTiming};
use redoubt_plan::modify::{IndexMaintenance, ModifyTable};
use redoubt_plan::{NodeKind, Plan, Slot, SlotSet};
use redoubt_txn::progress::ProgressParam;
use redoubt_txn::{PredicateCheckTarget, Xid};
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of rows in a batch (PostgreSQL's MAX_BUFFERED_TUPLES).
const MAX_BATCH_ROWS: usize = 1000;
/// The maximum size of a batch in bytes (PostgreSQL's MAX_BUFFERED_BYTES).
const MAX_BATCH_BYTES: usize = 65_535;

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
        node.write_info.relation.kind == 'r'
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
        if node.routing.is_some() || matches!(node.write_info.relation.kind, 'v' | 'f') {
            return insert_row_by_row(x, node, &mut child, source);
        }
        let mut target = TargetTable::open(x, node)?;
        target.gin_batch = GinBatch::for_target(node, &target);
        // Freezing would erase the command IDs that a trigger's queries rely on, and the transaction ID that a foreign
        // key check does.
        let freezes_rows = self.freezes_rows && !has_insert_trigger(node);
        let mut batch = InsertBatch {
            freezes_rows,
            is_append_only: is_new_in_transaction(x, &target.table.table.heap),
            ..InsertBatch::default()
        };
        let mut params = Vec::new();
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
                x.run(&node.generated_columns_program)?;
                x.check_row(node, &target.table.table)?;
                form_tuple(desc, &x.detoasted_row(node, node.new_row)?, batch.next_tuple_buffer())?;
            }
            batch.push(x, node, &mut target, line)?;
            ctx.storage.txn.backend().progress.add(ProgressParam::COPY_TUPLES_PROCESSED, 1);
            // Rows that a trigger or a default expression might read must be stored first.
            if batch.is_full()
                || node.may_read_copied_rows
                || source.may_read_inserted_rows()
                || x.has_before_row_trigger(node, TriggerEvent::Insert)
            {
                batch.flush(x, node, &mut target, source)?;
            }
        }
        batch.flush(x, node, &mut target, source)?;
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

/// A batch of checked rows that are waiting to be inserted. The vectors are reused from batch to batch.
#[derive(Default)]
struct InsertBatch {
    row_count: usize,
    total_bytes: usize,
    /// The tuple buffers, of which the first `row_count` are in use.
    tuples: Vec<Vec<u8>>,
    line_numbers: Vec<u64>,
    /// The index keys and payloads of all rows, concatenated.
    key_bytes: Vec<u8>,
    /// The location of each row's key for each index, or `None` where a partial index excludes the row.
    keys: Vec<Option<BatchedKey>>,
    tids: Vec<Tid>,
    read_ahead: ReadAhead,
    is_append_only: bool,
    freezes_rows: bool,
}

/// The location of one index key and its payload in `key_bytes`, and whether any key column is NULL.
struct BatchedKey {
    key: Range<usize>,
    payload: Range<usize>,
    has_null: bool,
}

impl InsertBatch {
    fn is_full(&self) -> bool {
        self.row_count == MAX_BATCH_ROWS || self.total_bytes >= MAX_BATCH_BYTES
    }

    fn next_tuple_buffer(&mut self) -> &mut Vec<u8> {
        if self.tuples.len() == self.row_count {
            self.tuples.push(Vec::new());
        }
        &mut self.tuples[self.row_count]
    }

    /// Adds the row formed in [`InsertBatch::next_tuple_buffer`], whose indexed columns must be in their slots.
    fn push<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        line: u64,
    ) -> PgResult<()> {
        self.total_bytes += self.tuples[self.row_count].len();
        let TargetTable { key_buf, payload_buf, .. } = target;
        for index in &node.indexes {
            let Some(has_null) = index_entries::build_index_key(x, index, key_buf)? else {
                self.keys.push(None);
                continue;
            };
            index_entries::make_payload(x, index, key_buf, payload_buf)?;
            let start = self.key_bytes.len();
            let end = start + key_buf.len();
            self.key_bytes.extend_from_slice(key_buf);
            self.key_bytes.extend_from_slice(payload_buf);
            self.keys.push(Some(BatchedKey {
                key: start..end,
                payload: end..self.key_bytes.len(),
                has_null,
            }));
        }
        self.line_numbers.push(line);
        self.row_count += 1;
        Ok(())
    }

    /// Inserts the B-tree entries of consecutive rows, starting at row `first`, as long as they certainly belong on the
    /// same leaf. Returns the number inserted.
    fn insert_entries_on_one_leaf(
        &self,
        x: &Exec<'_>,
        index: &IndexMaintenance,
        target: &TargetTable,
        at: usize,
        first: usize,
    ) -> PgResult<usize> {
        let facts = &index.index;
        let (OpenIndex::BTree(tree), true) = (&target.indexes[at], facts.exclusion_operators.is_empty())
        else {
            return Ok(0);
        };
        let entries = (first..self.row_count).map_while(|row| {
            let BatchedKey { key, payload, .. } = self.keys[row * target.indexes.len() + at].as_ref()?;
            Some((&self.key_bytes[key.clone()], self.tids[row], &self.key_bytes[payload.clone()]))
        });
        let count = tree.insert_batch_on_leaf(entries.clone(), facts.unique)?;
        for (key, ..) in entries.take(count) {
            x.ctx.storage.txn.record_serializable_write(
                target.table.table.heap.table_id(),
                PredicateCheckTarget::Key(RelNode(facts.file_number), key),
            )?;
        }
        Ok(count)
    }

    /// Starts prefetching the index leaves for a range of rows.
    #[cold]
    fn prefetch_index_leaves(&mut self, target: &TargetTable, rows: Range<usize>) {
        let (mut lookups, mut added) = (IndexPrefetcher::default(), 0);
        while added < rows.len() && !lookups.is_full() {
            let keys = &self.keys[(rows.start + added) * target.indexes.len()..];
            for (index, made) in
                target.indexes.iter().zip(keys).filter_map(|(index, key)| Some((index, key.as_ref()?)))
            {
                super::prefetch::add_lookup_for_key(
                    index,
                    &self.key_bytes[made.key.clone()],
                    None,
                    &mut lookups,
                );
            }
            added += 1;
        }
        self.read_ahead.shorten_window(added);
        lookups.start_prefetch();
    }

    /// Inserts the batch's rows into the heap and the indexes.
    fn flush<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        source: &mut dyn RowSource,
    ) -> PgResult<()> {
        let heap = target.table.table.heap.clone();
        self.tids.clear();
        let rows = &mut self.tuples[..self.row_count];
        let options = InsertOptions { append_only: self.is_append_only, ..target.insert_options() };
        let insert = if self.freezes_rows { Heap::multi_insert_frozen } else { Heap::multi_insert };
        insert(&heap, x.ctx.storage.txn, rows, options, &mut self.tids)?;
        x.count_changes(&heap, ChangeCounts::for_inserts(self.row_count as u64));
        // For each index, the first row that has no entry yet.
        let mut next = vec![0; node.indexes.len()];
        for row in 0..self.row_count {
            if let window @ 1.. = self.read_ahead.next_prefetch_count(x.ctx.storage.engine.pool()) {
                self.prefetch_index_leaves(target, row..self.row_count.min(row + window));
            }
            for (at, index) in node.indexes.iter().enumerate() {
                let made = &self.keys[row * node.indexes.len() + at];
                let Some(BatchedKey { key, payload, has_null }) = made else { continue };
                if next[at] <= row {
                    let entered = self.insert_entries_on_one_leaf(x, index, target, at, row);
                    next[at] =
                        row + entered.inspect_err(|_| source.set_error_line(self.line_numbers[row]))?;
                }
                if next[at] > row {
                    continue;
                }
                let entry = NewEntry::new(
                    &self.key_bytes[key.clone()],
                    self.tids[row],
                    &self.key_bytes[payload.clone()],
                );
                let entered = index_entries::insert_entry(x, index, target, at, entry, *has_null, true);
                match entered {
                    Ok(None) if index.index.exclusion_operators.is_empty() => {}
                    Ok(None) => {
                        load_tuple_into_slots(x, node, target, &self.tuples[row])?;
                        x.run(&index.expression_program)?;
                        let checked = exclusion::check_exclusion_constraint(
                            x,
                            node,
                            index,
                            target,
                            self.tids[row],
                            false,
                        );
                        checked.inspect_err(|_| source.set_error_line(self.line_numbers[row]))?;
                    }
                    Ok(Some(_)) => {
                        load_tuple_into_slots(x, node, target, &self.tuples[row])?;
                        x.run(&index.expression_program)?;
                        let met = index_entries::handle_duplicate_key(x, node, index, self.tids[row]);
                        met.inspect_err(|_| source.set_error_line(self.line_numbers[row]))?;
                    }
                    Err(error) => {
                        source.set_error_line(self.line_numbers[row]);
                        return Err(error);
                    }
                }
            }
            if x.ctx.storage.txn.logs_changes() || has_insert_trigger(node) {
                load_tuple_into_slots(x, node, target, &self.tuples[row])?;
                record_row_change(x, node, RowChangeKind::Inserted(self.tids[row]))?;
            }
        }
        target.flush_gin_batch(x, node)?;
        if node.sets_command_tag {
            x.rows_processed += self.row_count as u64;
        }
        (self.row_count, self.total_bytes) = (0, 0);
        self.line_numbers.clear();
        self.key_bytes.clear();
        self.keys.clear();
        Ok(())
    }
}

/// Loads a row of the batch back into the new row's slots.
fn load_tuple_into_slots(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    target: &TargetTable,
    tuple: &[u8],
) -> PgResult<()> {
    deform_into(as_tuple_ref(tuple)?, &target.table.desc, &new_row_slots(node, |_| true), &mut x.frame)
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
            None if node.write_info.relation.kind == 'f' => {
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
