//! HashJoin: builds a hash table from the inner input and probes it with the outer rows.
//!
//! The rows of a bucket are visited in reverse insertion order, as in PostgreSQL. If the inner input does not fit in
//! memory, it is split into batches; see [`batches`].

mod batches;
mod table;

use super::nested_loop::null_extend;
use crate::exec::Exec;
use crate::keys::{are_identical, equal_values, hash_collated, hash_keys, is_certainly_equal};
use crate::node::{Node, PlanState};
use batches::{HashJoinSide, JoinBatches};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::collation::ValueOrder;
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::join::{HashJoin, HashKey, JoinType};
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};
use table::{JoinHashTable, NO_ROW};

pub(crate) struct HashJoinState {
    id: NodeId,
    outer: PlanState,
    inner: PlanState,
    table: Option<JoinHashTable>,
    /// The spilled batches, if the inner rows did not fit in memory.
    batches: Option<Box<JoinBatches>>,
    /// Whether the outer slots contain a row that is currently being matched against the hash table.
    has_outer_row: bool,
    next_candidate_row: u32,
    outer_keys: Vec<Datum>,
    outer_has_match: bool,
    /// Once the outer input is exhausted, the index from which to return unmatched inner rows.
    next_unmatched_row: Option<usize>,
}

/// The result of [`HashJoinState::advance`].
enum NextInput {
    /// An outer row is in its slots, and must be matched against the hash table.
    OuterRow,
    /// A null-extended inner row is in the slots, ready to be returned.
    UnmatchedInnerRow,
    End,
}

impl HashJoinState {
    pub(crate) fn new(id: NodeId, outer: PlanState, inner: PlanState) -> Self {
        HashJoinState {
            id,
            outer,
            inner,
            table: None,
            batches: None,
            has_outer_row: false,
            next_candidate_row: NO_ROW,
            outer_keys: Vec::new(),
            outer_has_match: false,
            next_unmatched_row: None,
        }
    }

    fn new_table(&self, x: &Exec<'_>) -> JoinHashTable {
        let width = x.plan.nodes[self.inner.id().index()].live_slots.len();
        JoinHashTable::new(&x.ctx.storage.work_limits, hash_join_plan(x, self.id).keys.len(), width)
    }

    /// Reads the inner input into the hash table, spilling rows that do not fit to later batches.
    #[inline(never)]
    fn build(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        let node = hash_join_plan(x, self.id);
        let slots = &x.plan.nodes[self.inner.id().index()].live_slots;
        let keeps_unmatched = matches!(node.join_type, JoinType::Right | JoinType::Full);
        self.table = Some(self.new_table(x));
        let (mut row, mut last_keys) = (Vec::with_capacity(node.keys.len() + slots.len()), Vec::new());
        let mut rows = 0_u64;
        while self.inner.next(x)? {
            row.clear();
            for key in &node.keys {
                row.push(x.eval_value(&key.inner)?.clone());
            }
            // The hash table also drops duplicate keys, but duplicates for a later batch would first be written to its
            // file.
            if self.batches.is_some() && needs_one_row_per_key(node) {
                if are_identical(&row, &last_keys) {
                    continue;
                }
                last_keys.clone_from(&row);
            }
            let mut hash = hash_collated(
                x,
                node.keys
                    .iter()
                    .map(|key| ValueOrder { type_oid: key.inner_type, ..key.equality.built_in_order() })
                    .zip(&row),
            )?;
            if row.iter().any(Datum::is_null) {
                // NULL equals nothing, so the row is needed only to be returned as unmatched, from any batch.
                if !keeps_unmatched {
                    continue;
                }
                hash = hash_keys(std::iter::once((20, &Datum::Int8(rows as i64))));
            }
            rows += 1;
            row.extend(slots.iter().map(|slot| x.frame[slot.index()].clone()));
            self.insert_inner(x, hash, &mut row)?;
        }
        self.record_table_stats(x);
        Ok(())
    }

    /// Stores an inner row (its keys, then its values) in the hash table or, if it belongs to a later batch, in the
    /// file.
    fn insert_inner(&mut self, x: &Exec<'_>, hash: u64, row: &mut Vec<Datum>) -> PgResult<()> {
        let table = self.table.as_mut().expect("being built");
        if let Some(batches) = &mut self.batches
            && !batches.is_in_current_batch(hash)
        {
            return batches.spill_row(HashJoinSide::Inner, hash, row.iter());
        }
        let node = hash_join_plan(x, self.id);
        if needs_one_row_per_key(node) && table.is_duplicate_key(hash, &row[..node.keys.len()]) {
            return Ok(());
        }
        table.insert(hash, row)?;
        if table.must_spill(x.ctx.storage.work_limits.hash_limit_bytes) {
            self.increase_batches(x)
        } else {
            Ok(())
        }
    }

    /// Doubles the number of batches because the table is too large, and spills the rows that now belong to later
    /// batches.
    #[cold]
    fn increase_batches(&mut self, x: &Exec<'_>) -> PgResult<()> {
        let (work, fresh) = (&x.ctx.storage.work_limits, self.new_table(x));
        let table = self.table.as_mut().expect("being built");
        let batches = match &mut self.batches {
            Some(batches) => batches,
            None => self.batches.insert(Box::new(JoinBatches::new(work)?)),
        };
        if table.bytes() < batches.batch_doubling_threshold_bytes() {
            return Ok(());
        }
        // No split separates the rows of one key. Rows with other keys may follow.
        if table.has_only_one_hash() {
            batches.min_bytes_to_split = 2 * table.bytes();
            return Ok(());
        }
        batches.double_batch_count()?;
        let (full, mut copy) = (std::mem::replace(table, fresh), Vec::new());
        full.for_each_row(|hash, row| {
            if batches.is_in_current_batch(hash) {
                copy.extend_from_slice(row);
                table.insert(hash, &mut copy)
            } else {
                batches.spill_row(HashJoinSide::Inner, hash, row)
            }
        })?;
        // Rows that one split does not separate probably have one key. An early split has seen too few rows to tell.
        if table.len() == 0 || table.len() == full.len() {
            let is_early = full.bytes() <= work.hash_limit_bytes;
            batches.min_bytes_to_split = if is_early { 2 * full.bytes() } else { usize::MAX };
        }
        drop(full);
        table.report_memory()
    }

    /// Advances to the next batch and loads its inner rows into the table. Returns false if there is none.
    #[inline(never)]
    fn next_batch(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let Some(batches) = &mut self.batches else { return Ok(false) };
        if !batches.advance_to_next_batch()? {
            return Ok(false);
        }
        let mut rows = batches.take_inner_rows();
        self.table = Some(self.new_table(x));
        let width =
            hash_join_plan(x, self.id).keys.len() + x.plan.nodes[self.inner.id().index()].live_slots.len();
        let mut row = Vec::with_capacity(width);
        while let Some(hash) =
            self.batches.as_mut().expect("just used").read_next_inner_row(&mut rows, width, &mut row)?
        {
            x.ctx.check_for_interrupts()?;
            self.insert_inner(x, hash, &mut row)?;
        }
        (self.next_unmatched_row, self.has_outer_row) = (None, false);
        self.record_table_stats(x);
        Ok(true)
    }

    fn record_table_stats(&self, x: &mut Exec<'_>) {
        let table = self.table.as_ref().expect("built");
        let (buckets, kib) = (table.bucket_count() as u64, (table.bytes() as u64).div_ceil(1024));
        let batches = self.batches.as_ref().map_or(1, |batches| batches.batch_count() as u64);
        x.update_stats(self.inner.id(), |stats| {
            let (buckets, memory_kib) = match stats.detail {
                Some(NodeDetail::Hash { buckets: old, memory_kib: most, .. }) => {
                    (old.max(buckets), most.max(kib))
                }
                _ => (buckets, kib),
            };
            stats.detail = Some(NodeDetail::Hash { buckets, batches, memory_kib });
        });
    }

    /// The implementation of [`Node::next`]. `keys` are the node's keys.
    #[inline(always)]
    fn next_row<'a>(&mut self, x: &mut Exec<'a>, node: &'a HashJoin, keys: &'a [HashKey]) -> PgResult<bool> {
        loop {
            if !self.has_outer_row {
                if self.table.is_some() && self.batches.is_none() && self.next_unmatched_row.is_none() {
                    let Some(hash) = self.fetch_and_hash_outer_row(x, keys)? else {
                        self.finish_outer_rows(node);
                        continue;
                    };
                    self.start_matching(hash);
                } else {
                    match self.advance(x)? {
                        NextInput::OuterRow => {}
                        NextInput::UnmatchedInnerRow => return Ok(true),
                        NextInput::End => return Ok(false),
                    }
                }
            }
            if self.next_match(x, node, keys)? {
                self.outer_has_match = true;
                if node.join_type == JoinType::Anti {
                    self.has_outer_row = false;
                    continue;
                }
                if node.stops_at_first_match
                    || node.join_type == JoinType::Semi
                    || self.next_candidate_row == NO_ROW
                {
                    self.has_outer_row = false;
                }
                return Ok(true);
            }
            self.has_outer_row = false;
            if !self.outer_has_match
                && matches!(node.join_type, JoinType::Left | JoinType::Full | JoinType::Anti)
            {
                null_extend(x, self.inner.id());
                return Ok(true);
            }
        }
    }

    #[inline(never)]
    fn next_row_with_several_keys<'a>(&mut self, x: &mut Exec<'a>, node: &'a HashJoin) -> PgResult<bool> {
        self.next_row(x, node, &node.keys)
    }

    /// Advances to the next outer row or unmatched inner row, building the table and switching batches as needed.
    #[inline(never)]
    fn advance(&mut self, x: &mut Exec<'_>) -> PgResult<NextInput> {
        let node = hash_join_plan(x, self.id);
        if self.table.is_none() {
            self.build(x)?;
            if self.has_empty_result(node.join_type) {
                self.next_unmatched_row = Some(0);
            }
        }
        loop {
            if let Some(row) = self.next_unmatched_row {
                if self.next_unmatched(x, row) {
                    return Ok(NextInput::UnmatchedInnerRow);
                }
                if !self.next_batch(x)? {
                    return Ok(NextInput::End);
                }
            }
            if self.fetch_outer_row(x)? {
                return Ok(NextInput::OuterRow);
            }
            self.finish_outer_rows(node);
        }
    }

    /// Records that the current batch has no more outer rows.
    fn finish_outer_rows(&mut self, node: &HashJoin) {
        // Only right and full joins return unmatched inner rows. Other joins are done with this batch.
        let fills_inner = matches!(node.join_type, JoinType::Right | JoinType::Full);
        let rows = self.table.as_ref().map_or(0, JoinHashTable::len);
        self.next_unmatched_row = Some(if fills_inner { 0 } else { rows });
    }

    /// Fetches an outer row of the current batch and looks up its hash chain. Returns false at the end.
    fn fetch_outer_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let hash = loop {
            let first = self.batches.as_ref().is_none_or(|batches| batches.is_first_batch());
            let fetched = if first {
                self.fetch_and_hash_outer_row(x, &hash_join_plan(x, self.id).keys)?
            } else {
                self.fetch_spilled_outer_row(x)?
            };
            let Some(hash) = fetched else { return Ok(false) };
            let Some(batches) = &mut self.batches else { break hash };
            let Some(known) = hash else { break hash };
            if batches.is_in_current_batch(known) {
                break hash;
            }
            let slots = &x.plan.nodes[self.outer.id().index()].live_slots;
            let values = slots.iter().map(|slot| &x.frame[slot.index()]);
            batches.spill_row(HashJoinSide::Outer, known, self.outer_keys.iter().chain(values))?;
            x.ctx.check_for_interrupts()?;
        };
        self.start_matching(hash);
        Ok(true)
    }

    /// Looks up the hash chain of a new outer row. `hash` is `None` if one of its keys is NULL.
    #[inline(always)]
    fn start_matching(&mut self, hash: Option<u64>) {
        (self.has_outer_row, self.outer_has_match) = (true, false);
        self.next_candidate_row = match hash {
            Some(hash) => self.table.as_ref().expect("built").find_row_by_hash(hash),
            None => NO_ROW,
        };
    }

    /// Fetches the outer input's next row and returns the hash of its keys, or `Some(None)` if a key is NULL. Returns
    /// `None` at the end.
    #[inline(always)]
    fn fetch_and_hash_outer_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        keys: &'a [HashKey],
    ) -> PgResult<Option<Option<u64>>> {
        if !self.outer.next(x)? {
            return Ok(None);
        }
        if self.outer_keys.len() != keys.len() {
            self.resize_outer_keys(keys.len());
        }
        let (values, mut has_null) = (&mut self.outer_keys[..keys.len()], false);
        for (key, value) in keys.iter().zip(&mut *values) {
            value.set_to_clone(x.eval_value(&key.outer)?);
            has_null |= value.is_null();
        }
        if has_null {
            return Ok(Some(None));
        }
        Ok(Some(Some(hash_collated(x, keys.iter().map(|key| key.equality.built_in_order()).zip(&*values))?)))
    }

    #[cold]
    #[inline(never)]
    fn resize_outer_keys(&mut self, count: usize) {
        self.outer_keys.resize(count, Datum::Null);
    }

    /// Like [`Self::fetch_and_hash_outer_row`], but reads the spilled outer rows of the current batch.
    fn fetch_spilled_outer_row(&mut self, x: &mut Exec<'_>) -> PgResult<Option<Option<u64>>> {
        let slots = &x.plan.nodes[self.outer.id().index()].live_slots;
        let batches = self.batches.as_mut().expect("rows were kept");
        let keys = hash_join_plan(x, self.id).keys.len();
        let Some(hash) = batches.next_outer(keys + slots.len(), &mut self.outer_keys)? else {
            return Ok(None);
        };
        for (slot, value) in slots.iter().zip(self.outer_keys.drain(keys..)) {
            x.frame[slot.index()] = value;
        }
        Ok(Some(Some(hash)))
    }

    /// Finds the next inner row that matches the outer row, and loads it into its slots.
    #[inline(always)]
    fn next_match<'a>(&mut self, x: &mut Exec<'a>, node: &'a HashJoin, keys: &[HashKey]) -> PgResult<bool> {
        let table = self.table.as_mut().expect("built");
        while self.next_candidate_row != NO_ROW {
            let row = self.next_candidate_row as usize;
            self.next_candidate_row = table.next_in_chain(row);
            let (inner_keys, values) = table.row(row).split_at(keys.len());
            let (outer_keys, mut is_equal) = (&self.outer_keys[..keys.len()], true);
            for at in 0..keys.len() {
                is_equal &= is_certainly_equal(&keys[at].equality, &outer_keys[at], &inner_keys[at]);
            }
            if !is_equal && !have_equal_keys(x, keys, outer_keys, inner_keys)? {
                continue;
            }
            load_values(x, &x.plan.nodes[self.inner.id().index()].live_slots, values);
            if let Some(condition) = &node.condition
                && !x.run(&condition.program)?
            {
                x.ctx.check_for_interrupts()?;
                x.update_stats(self.id, |stats| stats.removed_by_join_filter += 1);
                continue;
            }
            table.is_row_matched[row] = true;
            return Ok(true);
        }
        Ok(false)
    }

    /// Loads the current batch's next unmatched inner row, starting at `row`. Returns false if there is none.
    fn next_unmatched(&mut self, x: &mut Exec<'_>, mut row: usize) -> bool {
        let table = self.table.as_ref().expect("built");
        while row < table.len() && table.is_row_matched[row] {
            row += 1;
        }
        self.next_unmatched_row = Some(row + 1);
        if row >= table.len() {
            return false;
        }
        null_extend(x, self.outer.id());
        let slots = &x.plan.nodes[self.inner.id().index()].live_slots;
        load_values(x, slots, &table.row(row)[hash_join_plan(x, self.id).keys.len()..]);
        true
    }

    /// Whether the hash table is empty and the join therefore returns no rows, whatever the outer input is.
    fn has_empty_result(&self, join: JoinType) -> bool {
        let empty = self.table.as_ref().is_some_and(|table| table.len() == 0);
        empty && self.batches.is_none() && matches!(join, JoinType::Inner | JoinType::Semi | JoinType::Right)
    }
}

/// Compares the keys of an outer and an inner row in full. Checks for interrupts if they differ, because a hash chain
/// may be long.
#[inline(never)]
fn have_equal_keys(x: &Exec<'_>, keys: &[HashKey], outer: &[Datum], inner: &[Datum]) -> PgResult<bool> {
    for (key, (left, right)) in keys.iter().zip(outer.iter().zip(inner)) {
        if !equal_values(x, &key.equality, left, right)? {
            return x.ctx.check_for_interrupts().map(|()| false);
        }
    }
    Ok(true)
}

#[inline(always)]
fn load_values(x: &mut Exec<'_>, slots: &[Slot], values: &[Datum]) {
    let frame = &mut x.frame[..];
    for (slot, value) in slots.iter().zip(values) {
        frame[slot.index()].set_to_clone(value);
    }
}

/// Whether the join only tests for the existence of an inner row with given keys, so that one row per key is enough.
fn needs_one_row_per_key(node: &HashJoin) -> bool {
    matches!(node.join_type, JoinType::Semi | JoinType::Anti) && node.condition.is_none()
}

#[inline(always)]
fn hash_join_plan<'a>(x: &Exec<'a>, id: NodeId) -> &'a HashJoin {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::HashJoin(node) => node,
        _ => unreachable!("the node is a hash join"),
    }
}

impl Node for HashJoinState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = hash_join_plan(x, self.id);
        match &node.keys[..] {
            // With a slice of known length, the loops over the keys compile to straight code.
            [key] => self.next_row(x, node, std::slice::from_ref(key)),
            _ => self.next_row_with_several_keys(x, node),
        }
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.table, self.batches) = (None, None);
        (self.has_outer_row, self.next_candidate_row, self.next_unmatched_row) = (false, NO_ROW, None);
        self.outer_keys.clear();
        self.outer.reset(plan);
        self.inner.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.has_outer_row, self.next_candidate_row, self.next_unmatched_row) = (false, NO_ROW, None);
        let depends = self.inner.depends_on_slots(x, changed)
            || hash_join_plan(x, self.id).inner_key_input_slots.intersects(changed);
        match &mut self.table {
            // The table still contains all inner rows, so it can be reused.
            Some(table) if !depends && self.batches.is_none() => {
                table.is_row_matched.iter_mut().for_each(|matched| *matched = false);
                if self.has_empty_result(hash_join_plan(x, self.id).join_type) {
                    self.next_unmatched_row = Some(0);
                }
            }
            Some(_) => {
                (self.table, self.batches) = (None, None);
                self.inner.rescan(x, changed)?;
            }
            // The previous scan never built the table, but nodes below may still have rows from an earlier one.
            None if depends => self.inner.rescan(x, changed)?,
            None => {}
        }
        self.outer.rescan(x, changed)
    }
}
