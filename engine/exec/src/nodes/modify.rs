//! The ModifyTable node, for INSERT, UPDATE, DELETE and MERGE.

mod bulk_insert;
mod conflict;
mod exclusion;
mod foreign;
mod formed_rows;
mod generated;
mod gin_batch;
mod index_entries;
mod insert;
mod insert_batch;
mod merge;
mod multi_delete;
mod multi_insert;
mod prefetch;
mod returning;
mod routed_batches;
mod routing;
mod tree;
mod update_delete;
mod view;

use crate::context::OpenIndex;
use crate::exec::Exec;
use crate::look_ahead::{LookAheadInput, are_changes_invisible_to_expressions};
use crate::node::{Node, PlanState};
use crate::table::{TableReader, system_column};
use gin_batch::GinBatch;
use redoubt_access::{FetchBuf, InsertOptions, LeafHint, MaybeToastedRow, MaybeToastedTuple, Tid, TupleRef};
use redoubt_analyze::query::{CommandType, MatchKind};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::RelKind;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::slot::RowSlots;
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};

pub use bulk_insert::{BulkInsert, RowSource};

/// The maximum capacity of the tuple, index key and index payload buffers that a ModifyTable node may keep between
/// executions.
const MAX_IDLE_BUFFER_BYTES: usize = 1024;

pub(crate) struct ModifyTableState {
    id: NodeId,
    child: LookAheadInput,
    target: Option<Box<TargetTable>>,
    /// The tables of an inheritance tree, each opened when its first row is reached.
    inheritance_tables: Vec<Option<Box<TargetTable>>>,
    /// The foreign tables in which the statement has encountered a row so far, by their positions among the tables of
    /// the inheritance tree.
    foreign_tables_with_rows: std::collections::BTreeSet<usize>,
    has_begun: bool,
    is_done: bool,
    /// The partitions that rows have been routed to.
    leaf_partitions: Vec<Option<Box<TargetTable>>>,
    /// The child's original row, saved while another version of it is in the slots.
    original_row: Option<Vec<Datum>>,
    /// For MERGE, why the last row could not be changed.
    merge_failure: Option<merge::MergeFailure>,
    /// For MERGE, the kind of WHEN clauses that apply to the child's row.
    match_kind: MatchKind,
    /// For MERGE, whether a concurrent change has left the current source row without a target row. The source row must
    /// then still be processed as unmatched.
    has_unmatched_source: bool,
}

/// The target table and its indexes, open for writing.
pub(crate) struct TargetTable {
    table: TableReader,
    /// The open indexes, parallel to `ModifyTable::indexes`.
    indexes: Vec<OpenIndex>,
    /// For each index, the leaf page at which the last insertion started. The next insertion may try that page first.
    leaf_hints: Vec<LeafHint>,
    /// The attribute number and old-row slot of every column.
    old_columns: Vec<(i16, Slot)>,
    /// Whether the statement is a blind write: the values of a changed row cannot affect any result, trigger or index
    /// conflict; see [`update_delete::is_blind_write`].
    is_blind_write: bool,
    /// The buffer in which new tuples are formed.
    tuple_buf: Vec<u8>,
    /// The buffer into which old tuples are fetched.
    old_tuple_buf: FetchBuf<MaybeToastedRow>,
    /// The buffer into which old tuples are fetched when they are locked.
    locked_tuple_buf: FetchBuf,
    /// The buffer in which index keys are built.
    key_buf: Vec<u8>,
    /// The buffer in which index payloads are built.
    payload_buf: Vec<u8>,
    /// The pending GIN entries, if batching them is allowed.
    gin_batch: Option<GinBatch>,
    /// Whether an INSERT or a DELETE changes its rows in batches, once that has been decided.
    batches_rows: Option<bool>,
}

impl TargetTable {
    fn open(x: &Exec<'_>, node: &ModifyTable) -> PgResult<Box<TargetTable>> {
        let table = TableReader::open(x, node.rt_index)?;
        let mut indexes = Vec::with_capacity(node.indexes.len());
        for index in &node.indexes {
            indexes.push(x.ctx.storage.open_for_insert(&index.index)?);
        }
        let columns =
            |old: RowSlots| (0..table.desc.len()).map(|at| (at as i16 + 1, old.column_slot(at))).collect();
        let target = Box::new(TargetTable {
            leaf_hints: vec![LeafHint::default(); indexes.len()],
            old_columns: node.old_row.map(columns).unwrap_or_default(),
            is_blind_write: update_delete::is_blind_write(node),
            table,
            indexes,
            tuple_buf: Vec::new(),
            old_tuple_buf: FetchBuf::without_detoasting(),
            locked_tuple_buf: FetchBuf::default(),
            key_buf: Vec::new(),
            payload_buf: Vec::new(),
            gin_batch: None,
            batches_rows: None,
        });
        target.declare_files_written_by_statement(x, node);
        Ok(target)
    }

    fn declare_files_written_by_statement(&self, x: &Exec<'_>, node: &ModifyTable) {
        let heap = &self.table.table.heap;
        let storage = node.indexes.iter().map(|index| RelNode(index.index.file_number));
        x.ctx.storage.txn.declare_relation_files_to_write(heap.table_id(), storage.chain([heap.rel_node()]));
    }

    /// Ends a run of the statement, and returns whether the open table can be reused for the next run. A table with a
    /// vector index cannot, because the open index retains this run's settings and graph nodes.
    fn reset_for_reuse(&mut self) -> bool {
        self.old_tuple_buf.reset();
        self.locked_tuple_buf.reset();
        self.gin_batch = None;
        [&self.tuple_buf, &self.key_buf, &self.payload_buf]
            .iter()
            .all(|buffer| buffer.capacity() <= MAX_IDLE_BUFFER_BYTES)
            && !self.indexes.iter().any(|index| matches!(index, OpenIndex::Vector(_)))
    }

    fn insert_options(&self) -> InsertOptions<'_> {
        self.table.table.insert_options()
    }

    #[inline]
    fn flush_gin_batch_if_full(&mut self, x: &Exec<'_>, node: &ModifyTable) -> PgResult<()> {
        if self.gin_batch.as_ref().is_some_and(GinBatch::is_full) {
            self.flush_gin_batch(x, node)?;
        }
        Ok(())
    }
}

impl ModifyTableState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        ModifyTableState {
            id,
            child: LookAheadInput::new(child, id, prefetch::add_lookups_for_row),
            target: None,
            inheritance_tables: Vec::new(),
            leaf_partitions: Vec::new(),
            foreign_tables_with_rows: Default::default(),
            has_begun: false,
            is_done: false,
            original_row: None,
            merge_failure: None,
            match_kind: MatchKind::Matched,
            has_unmatched_source: false,
        }
    }

    /// Fetches the child's next row. Returns false at the end.
    fn next_source_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = modify_table_plan(x, self.id);
        loop {
            // The memory limit is checked for every row, since triggers may keep a copy of each.
            redoubt_functions::memory::check_memory_limit()?;
            if let Some(values) = self.original_row.take() {
                x.restore_live_slots(node.child, values);
            }
            self.is_done = !self.child.next(x)?;
            if self.is_done
                || !node.recheck.rechecks_all_rows
                || x.recheck(node.child, &node.recheck, Vec::new(), &mut self.original_row)?
            {
                return Ok(!self.is_done);
            }
        }
    }

    /// Applies `operation` to the child's current row. Returns whether a row was changed.
    fn change_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        operation: CommandType,
    ) -> PgResult<bool> {
        match operation {
            CommandType::Insert => insert::insert(x, node, target),
            CommandType::Update | CommandType::Delete if target.is_blind_write => {
                let txn = x.ctx.storage.txn;
                txn.backend().run_blind_write(|| match operation {
                    CommandType::Update => self.update(x, node, target),
                    _ => self.delete(x, node, target),
                })
            }
            CommandType::Update => self.update(x, node, target),
            CommandType::Delete => self.delete(x, node, target),
            CommandType::Merge | CommandType::Select => {
                Err(PgError::internal("a row is inserted, updated or deleted"))
            }
        }
    }
}

fn modify_table_plan<'a>(x: &Exec<'a>, id: NodeId) -> &'a ModifyTable {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::ModifyTable(node) => node,
        _ => unreachable!("the node is a ModifyTable"),
    }
}

/// Counts a changed row and checks it against views' CHECK OPTION. Returns whether RETURNING outputs it.
fn finish_row<'a>(x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<bool> {
    finish_row_for_action(x, node, node.operation)
}

/// Like `finish_row`, for a statement that can perform several kinds of change. `action` is the kind that was applied
/// to this row.
fn finish_row_for_action<'a>(x: &mut Exec<'a>, node: &'a ModifyTable, action: CommandType) -> PgResult<bool> {
    x.rows_processed += u64::from(node.sets_command_tag);
    if action != CommandType::Delete {
        x.check_view_options(node)?;
    }
    returning::set_returning_new_columns(x, node, action);
    Ok(node.has_returning)
}

/// Fills in the system columns that RETURNING reads.
fn set_returning_system_columns(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    tid: Tid,
    tuple: &[u8],
) -> PgResult<()> {
    if node.returning_system_columns.is_empty() {
        return Ok(());
    }
    let tuple = TupleRef::new(tuple).ok_or_else(|| PgError::internal("a row version without a header"))?;
    set_system_columns_from_tuple(x, node, tid, tuple.into());
    Ok(())
}

fn set_system_columns_from_tuple(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    tid: Tid,
    tuple: MaybeToastedTuple<'_>,
) {
    for &(attno, slot) in &node.returning_system_columns {
        x.set(slot, system_column(attno, node.relid, tid, tuple));
    }
}

/// Returns the TID in the child's ctid column.
fn target_tid(x: &Exec<'_>, node: &ModifyTable) -> PgResult<Tid> {
    let slot = node.ctid.ok_or_else(|| PgError::internal("UPDATE and DELETE know their rows by ctid"))?;
    match x.get(slot) {
        Datum::Tid(place) => Ok(Tid::new(place.block, place.slot)),
        _ => Err(PgError::internal("ctid is NULL")),
    }
}

impl Node for ModifyTableState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.is_done {
            return Ok(false);
        }
        let node = modify_table_plan(x, self.id);
        if !self.has_begun {
            self.has_begun = true;
            // The command ID is consumed even if no row is found, which later rows' `cmin` reveals.
            x.ctx.storage.txn.command_id_for_write();
            x.fire_before_statement(node)?;
            if let Some(kept) = &self.target {
                kept.declare_files_written_by_statement(x, node);
            }
            if node.reads_whole_input_first {
                self.child.read_all(x)?;
            }
        }
        let _reuse = redoubt_access::compression::CompressionReuseGuard::begin();
        let found = self.next_changed_row(x, node)?;
        if !found {
            x.evaluate_after_statement_conditions(node)?;
        }
        Ok(found)
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        Err(PgError::internal("a ModifyTable node cannot be rescanned"))
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        // The pattern lists every field, so that a new one cannot be left out of the reset.
        #[rustfmt::skip]
        let Self {
            id: _, child, target, inheritance_tables, foreign_tables_with_rows: reached_foreign_tables, has_begun, is_done, leaf_partitions, original_row, merge_failure, match_kind, has_unmatched_source,
        } = self;
        child.reset(plan);
        target.take_if(|target| !target.reset_for_reuse());
        (*inheritance_tables, *leaf_partitions) = (Vec::new(), Vec::new());
        (*has_begun, *is_done, *has_unmatched_source) = (false, false, false);
        (*original_row, *merge_failure, *match_kind) = (None, None, MatchKind::Matched);
        reached_foreign_tables.is_empty()
    }
}

impl ModifyTableState {
    /// Changes rows until one has to be output by RETURNING. Returns false at the end.
    fn next_changed_row<'a>(&mut self, x: &mut Exec<'a>, node: &'a ModifyTable) -> PgResult<bool> {
        if node.operation == CommandType::Merge {
            return self.next_merged_row(x, node);
        }
        if node.write_info.relation.kind == RelKind::View {
            return self.next_view_row(x, node);
        }
        if let Some(tree) = &node.target_tree {
            return self.next_inheritance_row(x, node, tree);
        }
        if let Some(routing) = &node.routing {
            return self.next_routed_row(x, node, routing);
        }
        if node.write_info.relation.kind == RelKind::ForeignTable {
            while self.next_source_row(x)? {
                if foreign::change_foreign_row(x, node, node.operation)? && finish_row(x, node)? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        let mut target = match self.target.take() {
            Some(target) => target,
            None => TargetTable::open(x, node)?,
        };
        // Without RETURNING, this one call processes all rows.
        if node.operation == CommandType::Insert
            && !node.has_returning
            && node.on_conflict.is_none()
            && let Some(batch) = GinBatch::for_target(node, &target)
            && !matches!(x.plan.nodes[node.child.index()].kind, NodeKind::Result { child: None, .. })
            && are_changes_invisible_to_expressions(x)?
        {
            target.gin_batch = Some(batch);
        }
        if target.batches_rows.is_none() {
            target.batches_rows = Some(match node.operation {
                CommandType::Delete => multi_delete::should_batch(x, self.id, node)?,
                _ => multi_insert::should_batch(x, self.id, node)?,
            });
        }
        match node.operation {
            _ if target.batches_rows != Some(true) => {}
            CommandType::Delete => self.delete_in_batches(x, node, &mut target)?,
            _ => self.insert_in_batches(x, node, &mut target)?,
        }
        loop {
            if self.is_done || !self.next_source_row(x)? {
                target.flush_gin_batch(x, node)?;
                self.target = Some(target);
                return Ok(false);
            }
            target.flush_gin_batch_if_full(x, node)?;
            if self.change_row(x, node, &mut target, node.operation)? && finish_row(x, node)? {
                self.target = Some(target);
                return Ok(true);
            }
        }
    }
}
