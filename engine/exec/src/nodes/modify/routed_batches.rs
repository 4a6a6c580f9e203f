//! INSERT of many rows into a partitioned table. Each partition collects its rows in a batch, so that a page is latched
//! and logged once for all of them. Unique keys are still inserted, and events queued, in the order of the input.

use super::insert_batch::InsertBatch;
use super::multi_insert::MAX_BATCHED_ROW_BYTES;
use super::routing::{find_leaf_partition, open_leaf, route_and_insert};
use super::tree::copy_slots;
use super::{ModifyTableState, TargetTable, finish_row};
use crate::exec::Exec;
use crate::look_ahead::is_evaluation_order_independent;
use redoubt_access::{IndexPrefetcher, form_tuple};
use redoubt_analyze::query::CheckedRow;
use redoubt_buffer::ReadAhead;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_plan::RelKind;
use redoubt_plan::metadata::TriggerTiming;
use redoubt_plan::modify::{ModifyTable, Routing};
use std::ops::Range;

/// The limit on the memory of all batches together, if `work_mem` is larger.
const MAX_PENDING_BYTES: usize = 16 << 20;
/// The memory that a pending row takes besides its tuple and its keys.
const ROW_OVERHEAD_BYTES: usize = 160;

type OpenLeaves = Vec<Option<Box<TargetTable>>>;

struct RoutedBatches<'a> {
    node: &'a ModifyTable,
    routing: &'a Routing,
    /// Whether a row may wait although it could be a duplicate, because computing later rows has no effects.
    may_delay_unique_checks: bool,
    by_leaf: Vec<Option<Box<InsertBatch>>>,
    /// The pending rows in the order of the input: runs of rows in one leaf's batch.
    runs: Vec<(usize, Range<usize>)>,
    bytes: usize,
    /// Counts runs. A batch prefetches only for its own partition.
    read_ahead: ReadAhead,
}

impl ModifyTableState {
    /// Inserts all of the child's rows into their partitions.
    pub(super) fn insert_routed_in_batches<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        routing: &'a Routing,
    ) -> PgResult<()> {
        self.leaf_partitions.resize_with(routing.leaves.len(), || None);
        let mut batches = RoutedBatches {
            node,
            routing,
            may_delay_unique_checks: is_evaluation_order_independent(x)?,
            by_leaf: routing.leaves.iter().map(|_| None).collect(),
            runs: Vec::new(),
            bytes: 0,
            read_ahead: ReadAhead::default(),
        };
        match self.fill_routed_batches(x, &mut batches) {
            Err(error) if error.is_transient() => Err(error),
            // An error in storing the pending rows takes precedence, because they come before the failed row.
            result => batches.flush(x, &mut self.leaf_partitions).and(result),
        }
    }

    fn fill_routed_batches<'a>(&mut self, x: &mut Exec<'a>, batches: &mut RoutedBatches<'a>) -> PgResult<()> {
        let RoutedBatches { node, routing, .. } = *batches;
        while self.next_source_row(x)? {
            if !batches.try_add_row(x, &mut self.leaf_partitions)? {
                batches.flush(x, &mut self.leaf_partitions)?;
                if !self.route_and_insert(x, node, routing)? {
                    continue;
                }
            }
            finish_row(x, node)?;
        }
        Ok(())
    }
}

impl<'a> RoutedBatches<'a> {
    fn may_batch(&self, leaf: &ModifyTable) -> bool {
        leaf.write_info.relation.kind == RelKind::Table
            && leaf
                .write_info
                .triggers
                .iter()
                .all(|trigger| trigger.timing() == TriggerTiming::After && trigger.tgqual.is_none())
            && leaf.indexes.iter().all(|index| {
                index.index.exclusion_operators.is_empty()
                    && (self.may_delay_unique_checks || !index.index.unique)
            })
    }

    /// Adds the new row to its partition's batch. Returns false if the row must be inserted on its own instead.
    fn try_add_row(&mut self, x: &mut Exec<'a>, leaves: &mut OpenLeaves) -> PgResult<bool> {
        let RoutedBatches { node, routing, .. } = *self;
        x.check_partition(node, &routing.router.name)?;
        let at = find_leaf_partition(x, &routing.router)?;
        let leaf = &routing.leaves[at];
        if !self.may_batch(&leaf.node) {
            return Ok(false);
        }
        let target = open_leaf(x, &leaf.node, &mut leaves[at])?;
        let batch = self.by_leaf[at].get_or_insert_with(|| Box::new(InsertBatch::for_insert(&leaf.node)));
        copy_slots(x, &leaf.input_slots);
        super::generated::compute_generated(x, &leaf.node)?;
        let (row, bytes_before) = (batch.row_count(), batch.memory_bytes());
        let tuple = batch.next_tuple_buffer();
        form_tuple(&target.table.desc, &x.detoasted_row(&leaf.node, leaf.node.new_row)?, tuple)?;
        if tuple.len() > MAX_BATCHED_ROW_BYTES {
            *tuple = Vec::new();
            return Ok(false);
        }
        x.check_policies(&leaf.node, CheckedRow::Inserted)?;
        x.check_row(&leaf.node, &target.table.table)?;
        // If one index cannot compute its key, an earlier index may reject the row first.
        if let Err(error) = propagate_transient_error(batch.push(x, &leaf.node, target))? {
            self.flush(x, leaves)?;
            return route_and_insert(x, node, routing, leaves).and(Err(error));
        }
        match self.runs.last_mut() {
            Some((last, rows)) if *last == at => rows.end += 1,
            _ => self.runs.push((at, row..row + 1)),
        }
        self.bytes += batch.memory_bytes() - bytes_before + ROW_OVERHEAD_BYTES;
        if batch.is_full() || self.bytes >= x.ctx.storage.work_limits.sort_bytes.min(MAX_PENDING_BYTES) {
            self.flush(x, leaves)?;
        }
        Ok(true)
    }

    fn prefetch_index_leaves(&mut self, leaves: &OpenLeaves, runs: &[(usize, Range<usize>)]) {
        let (mut lookups, mut added) = (IndexPrefetcher::default(), 0);
        while added < runs.len() && !lookups.is_full() {
            let (at, rows) = &runs[added];
            if let (Some(batch), Some(target)) = (&self.by_leaf[*at], &leaves[*at]) {
                batch.add_index_lookups(target, rows.clone(), &mut lookups);
            }
            added += 1;
        }
        self.read_ahead.shorten_window(added);
        lookups.start_prefetch();
    }

    /// Stores the pending rows, of which none remains even after an error. The new row's slots keep their values.
    fn flush(&mut self, x: &mut Exec<'a>, leaves: &mut OpenLeaves) -> PgResult<()> {
        let runs = std::mem::take(&mut self.runs);
        let Some(&(last_leaf, _)) = runs.last() else { return Ok(()) };
        let RoutedBatches { node, routing, .. } = *self;
        let current = x.frame[node.new_row.column_slot(0).index()..][..node.write_info.desc.len()].to_vec();
        self.bytes = 0;
        for (position, (at, rows)) in runs.iter().enumerate() {
            if let window @ 1.. = self.read_ahead.next_prefetch_count(x.ctx.storage.engine.pool()) {
                self.prefetch_index_leaves(leaves, &runs[position..runs.len().min(position + window)]);
            }
            let (Some(batch), Some(target)) = (&mut self.by_leaf[*at], &mut leaves[*at]) else {
                unreachable!("a partition with pending rows is open")
            };
            if rows.start == 0 {
                batch.store_in_heap(x, &routing.leaves[*at].node, target)?;
            }
            batch.finish_rows(x, &routing.leaves[*at].node, target, rows.clone(), &mut |_| ())?;
        }
        // Only the last partition keeps its buffers, since the next rows often go there.
        let mut kept = self.by_leaf[last_leaf].take();
        runs.iter().for_each(|(at, _)| self.by_leaf[*at] = None);
        kept.iter_mut().for_each(|batch| batch.clear());
        self.by_leaf[last_leaf] = kept;
        x.set_row(node.new_row, &current);
        Ok(())
    }
}
