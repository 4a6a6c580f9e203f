//! Hash aggregation, with one hash table per grouping set. As long as the groups fit in memory, they are returned in
//! the order in which their first rows arrived.
//!
//! Once the tables are full, no new groups are created. Rows of other groups are spilled to files, partitioned by the
//! hash of their keys, and aggregated after the groups in memory have been returned (PostgreSQL's nodeAgg.c).

use super::spilled::{AggregateSpill, SpilledBatch};
use super::{aggregation_plan, write_grouping_results};
use crate::aggregates::{AggCallState, InlineCall};
use crate::exec::Exec;
use crate::keys::{hash_collated, is_certainly_equal, is_same_group_key};
use crate::node::{Node, PlanState};
use crate::spill::{Reservation, row_bytes};
use hashbrown::HashTable;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::aggregate::Aggregation;
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::node::KeyEquality;
use redoubt_plan::{NodeId, Plan, Slot, SlotSet};

pub(crate) struct HashAggregateState {
    child: PlanState,
    groups: HashedGroups,
}

/// The hash tables of an aggregate node. Grouping sets are numbered here by their index among the hashed sets.
pub(super) struct HashedGroups {
    id: NodeId,
    inline_calls: Box<[InlineCall]>,
    tables: Option<Vec<GroupHashTable>>,
    /// The index of the hash table, and of the group within it, to return next.
    next_table_and_group_index: (usize, usize),
    reservation: Option<Reservation>,
    /// The spilled rows of groups that did not fit in memory.
    spill: Option<Box<AggregateSpill>>,
    /// The peak memory use, in bytes.
    peak_bytes: usize,
    batch_count: u64,
}

/// The hash table of one grouping set.
struct GroupHashTable {
    /// The keys of the grouping set.
    keys: Vec<(Slot, KeyEquality)>,
    index: HashTable<(u64, u32)>,
    group_count: usize,
    /// The stored values of all groups, concatenated. Each group has its keys, followed by the other input columns that
    /// the output needs.
    values: Vec<Datum>,
    values_per_group: usize,
    /// For each group in turn, one state per aggregate call.
    states: Vec<AggCallState>,
}

impl HashAggregateState {
    pub(crate) fn new(id: NodeId, child: PlanState, inline_calls: Box<[InlineCall]>) -> Self {
        HashAggregateState { child, groups: HashedGroups::new(id, inline_calls) }
    }

    /// Aggregates the whole input.
    #[inline(never)]
    fn build(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        let node = aggregation_plan(x, self.groups.id);
        let sets = self.groups.create_hash_tables(x);
        while self.child.next(x)? {
            for set in 0..sets {
                self.groups.add_row(x, node, set, 0)?;
            }
        }
        self.groups.finish_input(x)
    }
}

impl HashedGroups {
    pub(super) fn new(id: NodeId, inline_calls: Box<[InlineCall]>) -> Self {
        HashedGroups {
            id,
            inline_calls,
            tables: None,
            next_table_and_group_index: (0, 0),
            reservation: None,
            spill: None,
            peak_bytes: 0,
            batch_count: 1,
        }
    }

    /// Discards all groups and spilled rows.
    fn clear(&mut self) {
        *self = HashedGroups::new(self.id, std::mem::take(&mut self.inline_calls));
    }

    /// Creates the empty hash tables, one per hashed grouping set, and returns their number.
    pub(super) fn create_hash_tables(&mut self, x: &Exec<'_>) -> usize {
        let node = aggregation_plan(x, self.id);
        let sets = node.grouping_sets.as_ref().map_or(1, |sets| sets.hashed_sets.len());
        self.tables = Some((0..sets).map(|set| GroupHashTable::new(node, set)).collect());
        self.reservation = Some(x.ctx.storage.work_limits.new_reservation());
        sets
    }

    /// Ends the input phase of the hash aggregation, after all rows have been added.
    pub(super) fn finish_input(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        if let Some(spilled) = &mut self.spill {
            spilled.finish_pass()?;
        }
        self.record_stats(x);
        Ok(())
    }

    /// Writes the next group to the output slots. Returns false at the end.
    #[inline]
    pub(super) fn next_group(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = aggregation_plan(x, self.id);
        loop {
            let tables = self.tables.as_mut().expect("built");
            let Some(table) = tables.get_mut(self.next_table_and_group_index.0) else {
                if self.next_batch(x)? {
                    continue;
                }
                return Ok(false);
            };
            let (set, group) = self.next_table_and_group_index;
            if group >= table.group_count {
                self.next_table_and_group_index = (set + 1, 0);
                continue;
            }
            self.next_table_and_group_index.1 += 1;
            emit_group(x, node, set, table, group)?;
            return Ok(true);
        }
    }

    /// Adds the current row to its group in one grouping set, or spills it if there is no memory for a new group.
    #[inline(always)]
    pub(super) fn add_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a Aggregation,
        set: usize,
        depth: u32,
    ) -> PgResult<()> {
        let table = &self.tables.as_ref().expect("set before rows come")[set];
        let (hash, identical) = match &table.keys[..] {
            // With a slice of known length, the loops over the keys compile to straight code.
            [key] => table.hash_and_find_identical(x, std::slice::from_ref(key))?,
            keys => table.hash_and_find_identical(x, keys)?,
        };
        let group = match identical {
            Some(group) => group,
            None => match self.find_or_add_group(x, node, set, depth, hash)? {
                Some(group) => group,
                None => return Ok(()),
            },
        };
        let held = self.reservation.as_mut().expect("set before rows come");
        let states = &mut self.tables.as_mut().expect("set before rows come")[set].states;
        x.accumulate_all(&node.calls, &self.inline_calls, &mut states[group * node.calls.len()..], held)
    }

    /// Returns the current row's group, creating it if needed. If there is no memory for a new group, spills the row
    /// and returns `None`.
    #[inline(never)]
    fn find_or_add_group(
        &mut self,
        x: &Exec<'_>,
        node: &Aggregation,
        set: usize,
        depth: u32,
        hash: u64,
    ) -> PgResult<Option<usize>> {
        let held = self.reservation.as_mut().expect("set before rows come");
        let table = &mut self.tables.as_mut().expect("set before rows come")[set];
        let work = &x.ctx.storage.work_limits;
        // States can shrink, but a group that already has spilled rows must not also be created in memory.
        let is_full = || {
            held.bytes() > held.spill_threshold_bytes(work.hash_limit_bytes)
                || self.spill.as_ref().is_some_and(|rows| rows.has_spilled())
        };
        match table.find_group(x, hash)? {
            Some(group) => Ok(Some(group)),
            // The first group is always admitted, so that every pass makes progress.
            None if !is_full() || table.group_count == 0 || !AggregateSpill::can_repartition(depth) => {
                table.add_group(x, node, hash, held).map(Some)
            }
            None => {
                let spilled = match &mut self.spill {
                    Some(spilled) => spilled,
                    None => self.spill.insert(Box::new(AggregateSpill::new(work, x, node.child)?)),
                };
                spilled.spill_row(x, set, depth, hash).map(|()| None)
            }
        }
    }

    /// Aggregates the next spilled batch. Returns false if there is none.
    fn next_batch(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let Some(mut part) = self.spill.as_mut().and_then(|spilled| spilled.next_batch()) else {
            return Ok(false);
        };
        let node = aggregation_plan(x, self.id);
        let tables = self.tables.as_mut().expect("built");
        tables.iter_mut().enumerate().for_each(|(set, table)| *table = GroupHashTable::new(node, set));
        self.reservation.as_mut().expect("built").clear();
        self.next_table_and_group_index = (part.set_index, 0);
        self.batch_count += 1;
        let SpilledBatch { set_index, partition_depth, .. } = part;
        while self.spill.as_mut().expect("parts are there").load_next_row(x, &mut part)? {
            x.ctx.check_for_interrupts()?;
            self.add_row(x, node, set_index, partition_depth + 1)?;
        }
        self.finish_input(x)?;
        Ok(true)
    }

    fn record_stats(&mut self, x: &mut Exec<'_>) {
        self.peak_bytes = self.peak_bytes.max(self.reservation.as_ref().map_or(0, Reservation::bytes));
        let (batches, memory_kib) = (self.batch_count, (self.peak_bytes as u64).div_ceil(1024));
        let disk_kib = self.spill.as_ref().map_or(0, |spilled| spilled.disk_kib());
        x.update_stats(self.id, |stats| {
            stats.detail = Some(NodeDetail::HashAggregate { batches, memory_kib, disk_kib })
        });
    }
}

impl GroupHashTable {
    fn new(node: &Aggregation, set: usize) -> Self {
        let keys = node
            .keys
            .iter()
            .enumerate()
            .filter(|(at, _)| grouping_set_keys(node, set).is_none_or(|members| members[*at]));
        let keys = Vec::from_iter(keys.map(|(_, key)| (key.slot, key.equality.clone())));
        let values_per_group = keys.len() + node.dependent_columns.len();
        GroupHashTable {
            keys,
            index: HashTable::new(),
            group_count: 0,
            values: Vec::new(),
            values_per_group,
            states: Vec::new(),
        }
    }

    /// Returns the hash of the current row's keys, and its group if [`is_certainly_equal`] is enough to find it. `keys`
    /// are the table's keys.
    #[inline(always)]
    fn hash_and_find_identical(
        &self,
        x: &Exec<'_>,
        keys: &[(Slot, KeyEquality)],
    ) -> PgResult<(u64, Option<usize>)> {
        let hash =
            hash_collated(x, keys.iter().map(|(slot, equality)| (equality.built_in_order(), x.get(*slot))))?;
        let Some(&(_, group)) = self.index.find(hash, |(known, _)| *known == hash) else {
            return Ok((hash, None));
        };
        let stored = &self.values[group as usize * self.values_per_group..][..keys.len()];
        for ((slot, equality), value) in keys.iter().zip(stored) {
            if !is_certainly_equal(equality, x.get(*slot), value) {
                return Ok((hash, None));
            }
        }
        Ok((hash, Some(group as usize)))
    }

    /// Finds the current row's group.
    #[inline(always)]
    fn find_group(&self, x: &Exec<'_>, hash: u64) -> PgResult<Option<usize>> {
        'groups: for &(_, group) in self.index.iter_hash(hash).filter(|(known, _)| *known == hash) {
            for ((slot, equality), value) in
                self.keys.iter().zip(&self.values[group as usize * self.values_per_group..])
            {
                if !is_same_group_key(x, equality, x.get(*slot), value)? {
                    continue 'groups;
                }
            }
            return Ok(Some(group as usize));
        }
        Ok(None)
    }

    /// Creates a group for the current row.
    #[inline(never)]
    fn add_group(
        &mut self,
        x: &Exec<'_>,
        node: &Aggregation,
        hash: u64,
        reservation: &mut Reservation,
    ) -> PgResult<usize> {
        /// The overhead per group: its hash table entry and its share of the vectors' spare capacity.
        const GROUP_OVERHEAD_BYTES: usize = 18 + 96;
        let (group, start) = (self.group_count, self.values.len());
        self.values.extend(self.keys.iter().map(|(slot, _)| x.get(*slot).clone()));
        self.values.extend(node.dependent_columns.iter().map(|(from, _)| x.get(*from).clone()));
        self.states.extend(node.calls.iter().map(|call| AggCallState::new(call, x)));
        self.group_count += 1;
        self.index.insert_unique(hash, (hash, group as u32), |&(hash, _)| hash);
        reservation.add(
            GROUP_OVERHEAD_BYTES
                + row_bytes(&self.values[start..])
                + node.calls.len() * size_of::<AggCallState>(),
        )?;
        Ok(group)
    }
}

impl Node for HashAggregateState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.groups.tables.is_none() {
            self.build(x)?;
        }
        self.groups.next_group(x)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        self.groups.clear();
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        // Finalising consumes the states, so the groups have to be rebuilt.
        self.groups.clear();
        self.child.rescan(x, changed)
    }
}

/// Returns which keys belong to a hashed grouping set, or `None` if there are no grouping sets.
fn grouping_set_keys(node: &Aggregation, set: usize) -> Option<&[bool]> {
    node.grouping_sets.as_ref().map(|sets| &*sets.key_flags_by_set[sets.hashed_sets[set].0])
}

/// Writes a group's keys and results to their slots.
fn emit_group<'a>(
    x: &mut Exec<'a>,
    node: &'a Aggregation,
    set: usize,
    table: &mut GroupHashTable,
    group: usize,
) -> PgResult<()> {
    let members = grouping_set_keys(node, set);
    let mut values = table.values[group * table.values_per_group..].iter();
    for (at, slot) in node.key_output_slots.iter().enumerate() {
        let in_set = members.is_none_or(|members| members[at]);
        let value = if in_set { values.next() } else { None };
        x.frame[slot.index()].set_to_clone(value.unwrap_or(&Datum::Null));
    }
    for ((_, slot), value) in node.dependent_columns.iter().zip(values) {
        x.frame[slot.index()].set_to_clone(value);
    }
    if let (Some(sets), Some(members)) = (&node.grouping_sets, members) {
        write_grouping_results(x, sets, members);
    }
    for (call, state) in node.calls.iter().zip(&mut table.states[group * node.calls.len()..]) {
        x.finish_call(call, state)?;
    }
    Ok(())
}
