//! HashJoin: builds a hash table from the inner input and probes it with the outer rows.
//!
//! The rows of a bucket are visited in reverse insertion order, as in PostgreSQL. If the inner input does not fit in
//! memory, it is split into batches; see [`batches`].

mod batches;
mod table;

use super::nested_loop::null_extend;
use crate::exec::Exec;
use crate::keys::{are_identical, equal_values, hash_collated, hash_keys};
use crate::node::{Node, PlanState};
use batches::{HashJoinSide, JoinBatches};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::collation::ValueOrder;
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::join::{HashJoin, JoinType};
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};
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
        table.insert(hash, row.drain(..))?;
        if table.bytes() > x.ctx.storage.work_limits.hash_limit_bytes {
            self.increase_batches(x)
        } else {
            Ok(())
        }
    }

    /// Doubles the number of batches because the table is too large, and spills the rows that now belong to later
    /// batches.
    #[cold]
    fn increase_batches(&mut self, x: &Exec<'_>) -> PgResult<()> {
        let work = &x.ctx.storage.work_limits;
        let table = self.table.as_mut().expect("being built");
        let batches = match &mut self.batches {
            Some(batches) => batches,
            None => self.batches.insert(Box::new(JoinBatches::new(work)?)),
        };
        if !batches.can_increase_batches || table.bytes() < batches.batch_doubling_threshold_bytes() {
            return Ok(());
        }
        batches.double_batch_count()?;
        let fresh = JoinHashTable::new(work, table.keys.width(), table.rows.width());
        let full = std::mem::replace(table, fresh);
        full.for_each_row(|hash, keys, values| {
            if batches.is_in_current_batch(hash) {
                table.insert(hash, keys.iter().chain(values).cloned())
            } else {
                batches.spill_row(HashJoinSide::Inner, hash, keys.iter().chain(values))
            }
        })?;
        batches.can_increase_batches = table.len() > 0 && table.len() < full.len();
        Ok(())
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

    /// Fetches an outer row of the current batch and looks up its hash chain. Returns false at the end.
    fn fetch_outer_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let hash = loop {
            let first = self.batches.as_ref().is_none_or(|batches| batches.is_first_batch());
            let fetched = if first {
                self.fetch_and_hash_outer_row(x)?
            } else {
                self.fetch_spilled_outer_row_and_hash(x)?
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
        (self.has_outer_row, self.outer_has_match) = (true, false);
        self.next_candidate_row =
            hash.map_or(NO_ROW, |hash| self.table.as_ref().expect("built").find_row_by_hash(hash));
        Ok(true)
    }

    /// Fetches the outer input's next row and returns the hash of its keys, or `Some(None)` if a key is NULL. Returns
    /// `None` at the end.
    fn fetch_and_hash_outer_row(&mut self, x: &mut Exec<'_>) -> PgResult<Option<Option<u64>>> {
        if !self.outer.next(x)? {
            return Ok(None);
        }
        let node = hash_join_plan(x, self.id);
        if self.outer_keys.len() != node.keys.len() {
            self.outer_keys.resize(node.keys.len(), Datum::Null);
        }
        for (key, value) in node.keys.iter().zip(&mut self.outer_keys) {
            value.set_to_clone(x.eval_value(&key.outer)?);
        }
        if self.outer_keys.iter().any(Datum::is_null) {
            return Ok(Some(None));
        }
        Ok(Some(Some(hash_collated(
            x,
            node.keys.iter().map(|key| key.equality.built_in_order()).zip(&self.outer_keys),
        )?)))
    }

    /// Like [`Self::fetch_and_hash_outer_row`], but reads the spilled outer rows of the current batch.
    fn fetch_spilled_outer_row_and_hash(&mut self, x: &mut Exec<'_>) -> PgResult<Option<Option<u64>>> {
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
    fn next_match(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = hash_join_plan(x, self.id);
        let table = self.table.as_mut().expect("built");
        let slots = &x.plan.nodes[self.inner.id().index()].live_slots;
        'candidates: while self.next_candidate_row != NO_ROW {
            let row = self.next_candidate_row as usize;
            self.next_candidate_row = table.next_in_chain(row);
            for (key, (left, right)) in node.keys.iter().zip(self.outer_keys.iter().zip(table.keys.row(row)))
            {
                if !equal_values(x, &key.equality, left, right)? {
                    x.ctx.check_for_interrupts()?;
                    continue 'candidates;
                }
            }
            table.rows.load(x, slots, row);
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
        table.rows.load(x, slots, row);
        true
    }

    /// Whether the hash table is empty and the join therefore returns no rows, whatever the outer input is.
    fn has_empty_result(&self, join: JoinType) -> bool {
        let empty = self.table.as_ref().is_some_and(|table| table.len() == 0);
        empty && self.batches.is_none() && matches!(join, JoinType::Inner | JoinType::Semi | JoinType::Right)
    }
}

/// Whether the join only tests for the existence of an inner row with given keys, so that one row per key is enough.
fn needs_one_row_per_key(node: &HashJoin) -> bool {
    matches!(node.join_type, JoinType::Semi | JoinType::Anti) && node.condition.is_none()
}

fn hash_join_plan<'a>(x: &Exec<'a>, id: NodeId) -> &'a HashJoin {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::HashJoin(node) => node,
        _ => unreachable!("the node is a hash join"),
    }
}

impl Node for HashJoinState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = hash_join_plan(x, self.id);
        if self.table.is_none() {
            self.build(x)?;
            if self.has_empty_result(node.join_type) {
                self.next_unmatched_row = Some(0);
            }
        }
        let fills_inner = matches!(node.join_type, JoinType::Right | JoinType::Full);
        loop {
            if let Some(row) = self.next_unmatched_row {
                if self.next_unmatched(x, row) {
                    return Ok(true);
                }
                if !self.next_batch(x)? {
                    return Ok(false);
                }
            }
            if !self.has_outer_row && !self.fetch_outer_row(x)? {
                // Only right and full joins return unmatched inner rows. Other joins are done with this batch.
                let rows = self.table.as_ref().map_or(0, JoinHashTable::len);
                self.next_unmatched_row = Some(if fills_inner { 0 } else { rows });
                continue;
            }
            if self.next_match(x)? {
                self.outer_has_match = true;
                if node.join_type == JoinType::Anti {
                    self.has_outer_row = false;
                    continue;
                }
                if node.stops_at_first_match || node.join_type == JoinType::Semi {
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
