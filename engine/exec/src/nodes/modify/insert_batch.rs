//! Batches of new rows, for COPY FROM and INSERT. A page is latched and logged once for all the rows that go to it.

use super::bulk_insert::{as_tuple_ref, new_row_slots};
use super::index_entries::DuplicateCheck;
use super::{TargetTable, exclusion, index_entries};
use crate::context::OpenIndex;
use crate::counters::ChangeCounts;
use crate::exec::Exec;
use crate::referential::{RowChangeKind, logs_changed_rows, record_row_change};
use crate::table::deform_into;
use redoubt_access::{Heap, IndexPrefetcher, InsertOptions, NewEntry, Tid};
use redoubt_buffer::{ReadAhead, RelNode};
use redoubt_error::PgResult;
use redoubt_plan::Slot;
use redoubt_plan::metadata::{TriggerEvent, TriggerTiming};
use redoubt_plan::modify::{IndexMaintenance, ModifyTable};
use redoubt_txn::PredicateCheckTarget;
use std::ops::Range;

/// The maximum number of rows in a batch (PostgreSQL's MAX_BUFFERED_TUPLES).
const MAX_BATCH_ROWS: usize = 1000;
/// The maximum size of a batch in bytes (PostgreSQL's MAX_BUFFERED_BYTES).
const MAX_BATCH_BYTES: usize = 65_535;
/// The maximum initial capacity of a tuple buffer.
const MAX_INITIAL_TUPLE_BYTES: usize = 1024;

/// A batch of checked rows that are waiting to be inserted. The vectors are reused from batch to batch.
#[derive(Default)]
pub(super) struct InsertBatch {
    row_count: usize,
    bytes: usize,
    /// The tuple buffers, of which the first `row_count` are in use.
    tuples: Vec<Vec<u8>>,
    /// The index keys and payloads of all rows, concatenated.
    key_bytes: Vec<u8>,
    /// The location of each row's key for each index, or `None` where a partial index excludes the row.
    keys: Vec<Option<BatchedKey>>,
    tids: Vec<Tid>,
    /// The attribute number and new-row slot of every column, once a row has been loaded back.
    columns: Vec<(i16, Slot)>,
    read_ahead: ReadAhead,
    is_append_only: bool,
    freezes_rows: bool,
    /// Whether each row gets its entries in unique indexes before the next row gets any.
    inserts_unique_entries_by_row: bool,
    /// For each index, the first row that has no entry yet, once the rows are in the heap.
    first_unindexed_rows: Vec<usize>,
    /// Whether the stored rows are logged or fire triggers.
    has_events: bool,
}

/// The location of one index key and its payload in `key_bytes`, and whether any key column is NULL.
struct BatchedKey {
    key: Range<usize>,
    payload: Range<usize>,
    has_null: bool,
}

impl InsertBatch {
    pub(super) fn new(is_append_only: bool, freezes_rows: bool) -> InsertBatch {
        InsertBatch { is_append_only, freezes_rows, ..InsertBatch::default() }
    }

    /// Creates a batch for an INSERT. With several unique indexes, later rows' entries in one could cause a deadlock
    /// while a row waits for a duplicate in another.
    pub(super) fn for_insert(node: &ModifyTable) -> InsertBatch {
        let unique_count = node.indexes.iter().filter(|index| index.index.unique).count();
        InsertBatch { inserts_unique_entries_by_row: unique_count > 1, ..InsertBatch::default() }
    }

    pub(super) fn row_count(&self) -> usize {
        self.row_count
    }

    /// Returns the size of the rows and their keys.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + self.key_bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.row_count == 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.row_count == MAX_BATCH_ROWS || self.bytes >= MAX_BATCH_BYTES
    }

    pub(super) fn next_tuple_buffer(&mut self) -> &mut Vec<u8> {
        if self.tuples.len() == self.row_count {
            // A row is usually about as long as the previous one.
            let expected_bytes = self.tuples.last().map_or(0, Vec::len).min(MAX_INITIAL_TUPLE_BYTES);
            self.tuples.push(Vec::with_capacity(expected_bytes + 64));
        }
        &mut self.tuples[self.row_count]
    }

    /// Adds the row formed in [`InsertBatch::next_tuple_buffer`], whose indexed columns must be in their slots.
    pub(super) fn push<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
    ) -> PgResult<()> {
        self.bytes += self.tuples[self.row_count].len();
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
        self.row_count += 1;
        Ok(())
    }

    /// Inserts the B-tree entries of the first of `rows`, as long as they certainly belong on the same leaf.
    /// Returns the number inserted.
    fn insert_entries_on_one_leaf(
        &self,
        x: &Exec<'_>,
        index: &IndexMaintenance,
        target: &TargetTable,
        at: usize,
        rows: Range<usize>,
    ) -> PgResult<usize> {
        let facts = &index.index;
        let (OpenIndex::BTree(tree), true) = (&target.indexes[at], facts.exclusion_operators.is_empty())
        else {
            return Ok(0);
        };
        let entries = rows.map_while(|row| {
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
        let mut lookups = IndexPrefetcher::default();
        let added = self.add_index_lookups(target, rows, &mut lookups);
        self.read_ahead.shorten_window(added);
        lookups.start_prefetch();
    }

    /// Adds the keys of the first of `rows` to the prefetcher, until it is full. Returns the number of rows.
    pub(super) fn add_index_lookups(
        &self,
        target: &TargetTable,
        rows: Range<usize>,
        lookups: &mut IndexPrefetcher,
    ) -> usize {
        let mut added = 0;
        while added < rows.len() && !lookups.is_full() {
            let keys = &self.keys[(rows.start + added) * target.indexes.len()..];
            for (index, made) in
                target.indexes.iter().zip(keys).filter_map(|(index, key)| Some((index, key.as_ref()?)))
            {
                super::prefetch::add_lookup_for_key(index, &self.key_bytes[made.key.clone()], None, lookups);
            }
            added += 1;
        }
        added
    }

    /// Inserts the batch's rows into the heap and the indexes, and queues their events. Overwrites the new row's slots.
    /// If an index rejects a row, calls `on_error` with its position in the batch. The batch is empty afterwards, even
    /// after an error.
    pub(super) fn flush<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        on_error: &mut dyn FnMut(usize),
    ) -> PgResult<()> {
        let result = self
            .store_in_heap(x, node, target)
            .and_then(|()| self.finish_rows(x, node, target, 0..self.row_count, on_error));
        self.clear();
        result
    }

    pub(super) fn clear(&mut self) {
        // A large row ends its batch, so only the last buffer can have grown large.
        if self.row_count > 1 && self.tuples[self.row_count - 1].capacity() > MAX_BATCH_BYTES {
            self.tuples[self.row_count - 1] = Vec::new();
        }
        (self.row_count, self.bytes) = (0, 0);
        self.key_bytes.clear();
        self.keys.clear();
    }

    /// The first step of [`InsertBatch::flush`]: inserts all rows into the heap.
    pub(super) fn store_in_heap(
        &mut self,
        x: &Exec<'_>,
        node: &ModifyTable,
        target: &TargetTable,
    ) -> PgResult<()> {
        let heap = &target.table.table.heap;
        self.tids.clear();
        self.tids.reserve(self.row_count);
        let rows = &mut self.tuples[..self.row_count];
        let options = InsertOptions { append_only: self.is_append_only, ..target.insert_options() };
        let insert = if self.freezes_rows { Heap::multi_insert_frozen } else { Heap::multi_insert };
        insert(heap, x.ctx.storage.txn, rows, options, &mut self.tids)?;
        x.count_changes(heap, ChangeCounts::for_inserts(self.row_count as u64));
        // A partition's rows may belong in the transition table of the table that the statement names.
        let has_root_triggers = node.root_write_info.as_ref().is_some_and(|root| !root.triggers.is_empty());
        self.has_events = has_root_triggers || has_after_insert_trigger(node) || logs_changed_rows(x, node)?;
        self.first_unindexed_rows.clear();
        self.first_unindexed_rows.resize(node.indexes.len(), 0);
        Ok(())
    }

    /// The second step: inserts the index entries of the next `rows`, and queues their events. Later rows get no entries
    /// in unique indexes yet.
    pub(super) fn finish_rows<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        rows: Range<usize>,
        on_error: &mut dyn FnMut(usize),
    ) -> PgResult<()> {
        if node.indexes.is_empty() && !self.has_events {
            return Ok(());
        }
        for row in rows.clone() {
            if let window @ 1.. = self.read_ahead.next_prefetch_count(x.ctx.storage.engine.pool()) {
                self.prefetch_index_leaves(target, row..self.row_count.min(row + window));
            }
            let unique_end = if self.inserts_unique_entries_by_row { row + 1 } else { rows.end };
            self.insert_index_entries(x, node, target, row, unique_end).inspect_err(|_| on_error(row))?;
            if self.has_events {
                self.load_row(x, node, target, row)?;
                record_row_change(x, node, RowChangeKind::Inserted(self.tids[row]))?;
            }
        }
        Ok(())
    }

    /// Inserts those index entries of a row that were not inserted together with an earlier row's. In a unique index,
    /// only the rows before `unique_end` may be inserted together with it.
    fn insert_index_entries<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        row: usize,
        unique_end: usize,
    ) -> PgResult<()> {
        let tid = self.tids[row];
        for (at, index) in node.indexes.iter().enumerate() {
            let made = &self.keys[row * node.indexes.len() + at];
            let Some(BatchedKey { key, payload, has_null }) = made else { continue };
            let end = if index.index.unique { unique_end } else { self.row_count };
            if self.first_unindexed_rows[at] <= row && row + 1 < end {
                self.first_unindexed_rows[at] =
                    row + self.insert_entries_on_one_leaf(x, index, target, at, row..end)?;
            }
            if self.first_unindexed_rows[at] > row {
                continue;
            }
            let entry = NewEntry::new(&self.key_bytes[key.clone()], tid, &self.key_bytes[payload.clone()]);
            let conflict =
                index_entries::insert_entry(x, index, target, at, entry, *has_null, DuplicateCheck::Wait)?;
            if conflict.is_none() && index.index.exclusion_operators.is_empty() {
                continue;
            }
            self.load_row(x, node, target, row)?;
            x.run(&index.expression_program)?;
            if conflict.is_some() {
                index_entries::handle_duplicate_key(x, node, index, tid)?;
            } else {
                exclusion::check_exclusion_constraint(x, node, index, target, tid, false)?;
            }
        }
        Ok(())
    }

    /// Loads a row of the batch back into the new row's slots.
    fn load_row(
        &mut self,
        x: &mut Exec<'_>,
        node: &ModifyTable,
        target: &TargetTable,
        row: usize,
    ) -> PgResult<()> {
        if self.columns.is_empty() {
            self.columns = new_row_slots(node, |_| true);
        }
        deform_into(as_tuple_ref(&self.tuples[row])?, &target.table.desc, &self.columns, &mut x.frame)
    }
}

/// Whether an AFTER trigger or a foreign key fires for inserted rows.
fn has_after_insert_trigger(node: &ModifyTable) -> bool {
    node.write_info.relation.triggers.iter().any(|trigger| {
        trigger.fires_on(TriggerEvent::Insert)
            && trigger.timing() == TriggerTiming::After
            && !trigger.is_unique_key_recheck()
    })
}
