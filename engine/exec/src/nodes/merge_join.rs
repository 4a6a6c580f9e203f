//! The MergeJoin node, which joins two inputs sorted by the join keys.
//!
//! Inner rows with equal keys are collected into a group, which is scanned for each outer row with those keys, so no
//! input is read twice. A row with a NULL key matches nothing.
//!
//! An input that is itself a join expects its last row to still be in its output slots when it resumes. This node
//! overwrites those slots with rows of the group and with NULLs, so it restores that row before resuming the input.

use super::nested_loop::null_extend;
use crate::exec::Exec;
use crate::interpret::is_true;
use crate::node::{Node, PlanState};
use crate::rows::RowStore;
use crate::spill::tuple_store::TupleStore;
use redoubt_error::PgResult;
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{Datum, compare};
use redoubt_plan::join::{JoinType, MergeJoin, MergeKey};
use redoubt_plan::{NodeId, NodeKind, SlotSet};
use std::cmp::Ordering;

pub(crate) struct MergeJoinState {
    id: NodeId,
    outer: PlanState,
    inner: PlanState,
    phase: MergeJoinPhase,
    outer_keys: Vec<Datum>,
    /// The outer row, saved while unmatched inner rows are returned.
    outer_row: RowStore,
    outer_has_match: bool,
    /// The next inner row, which has been read ahead.
    next_inner: Option<InnerRow>,
    is_inner_done: bool,
    /// The current group of inner rows that have equal join keys.
    inner_group: TupleStore,
    group_keys: Vec<Datum>,
    group_row_match_flags: Vec<bool>,
    /// The position in the current group of inner rows, while matching the outer row or returning unmatched rows.
    group_position: usize,
}

struct InnerRow {
    keys: Vec<Datum>,
    values: Vec<Datum>,
}

#[derive(Clone, Copy, PartialEq)]
enum MergeJoinPhase {
    /// Fetch an outer row.
    NextOuter,
    /// Match the outer row against the current group of inner rows, which have the same keys.
    MatchGroup,
    /// Return the unmatched rows of the current group of inner rows, and then advance the inner side.
    FlushGroup,
    /// Advance the inner side to the outer row's keys.
    SeekInner,
    /// The outer side is exhausted: return the remaining inner rows.
    DrainInner,
}

impl MergeJoinState {
    pub(crate) fn new(id: NodeId, outer: PlanState, inner: PlanState) -> Self {
        MergeJoinState {
            id,
            outer,
            inner,
            phase: MergeJoinPhase::NextOuter,
            outer_keys: Vec::new(),
            outer_row: RowStore::default(),
            outer_has_match: false,
            next_inner: None,
            is_inner_done: false,
            inner_group: TupleStore::default(),
            group_keys: Vec::new(),
            group_row_match_flags: Vec::new(),
            group_position: 0,
        }
    }

    /// Reads the next inner row ahead, unless one is already buffered.
    fn buffer_next_inner(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        if self.next_inner.is_some() || self.is_inner_done {
            return Ok(());
        }
        if !self.inner.next(x)? {
            self.is_inner_done = true;
            return Ok(());
        }
        let node = merge_join_plan(x, self.id);
        let mut keys = Vec::with_capacity(node.keys.len());
        for key in &node.keys {
            keys.push(x.eval_value(&key.inner)?.clone());
        }
        let slots = &x.plan.nodes[self.inner.id().index()].live_slots;
        let values = slots.iter().map(|slot| x.get(*slot).clone()).collect();
        self.next_inner = Some(InnerRow { keys, values });
        Ok(())
    }

    /// Fetches an outer row and chooses the next phase. Returns false at the end.
    fn next_outer(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if !self.outer.next(x)? {
            return Ok(false);
        }
        let node = merge_join_plan(x, self.id);
        self.outer_has_match = false;
        self.outer_keys.clear();
        for key in &node.keys {
            let value = x.eval_value(&key.outer)?.clone();
            self.outer_keys.push(value);
        }
        if returns_unmatched_inner(node.join_type) {
            let slots = &x.plan.nodes[self.outer.id().index()].live_slots;
            self.outer_row = RowStore::new(slots.len());
            self.outer_row.push(x, slots);
        }
        let same = !self.inner_group.is_empty()
            && !self.outer_keys.iter().any(Datum::is_null)
            && compare_keys(x, &node.keys, &self.outer_keys, &self.group_keys)?.is_eq();
        self.group_position = 0;
        self.phase = if same { MergeJoinPhase::MatchGroup } else { MergeJoinPhase::FlushGroup };
        Ok(true)
    }

    /// Loads the next row of the current group of equal-keyed inner rows that matches the outer row. Returns false if
    /// there is none.
    fn next_in_group(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = merge_join_plan(x, self.id);
        while self.group_position < self.inner_group.len() {
            let at = self.group_position;
            self.group_position += 1;
            let slots = &x.plan.nodes[self.inner.id().index()].live_slots;
            self.inner_group.load(x, slots, at)?;
            if let Some(condition) = &node.condition
                && !x.run(&condition.program)?
            {
                x.ctx.check_for_interrupts()?;
                continue;
            }
            self.group_row_match_flags[at] = true;
            return Ok(true);
        }
        Ok(false)
    }

    /// Loads the finished group's next unmatched row, if the join returns such rows. Otherwise clears the group and
    /// returns false.
    fn next_unmatched_in_group(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = merge_join_plan(x, self.id);
        while returns_unmatched_inner(node.join_type) && self.group_position < self.inner_group.len() {
            let at = self.group_position;
            self.group_position += 1;
            if !self.group_row_match_flags[at] {
                null_extend(x, self.outer.id());
                let slots = &x.plan.nodes[self.inner.id().index()].live_slots;
                self.inner_group.load(x, slots, at)?;
                return Ok(true);
            }
        }
        self.inner_group.clear();
        self.group_row_match_flags.clear();
        Ok(false)
    }

    /// Searches for the group of inner rows whose keys equal the outer row's. Returns true if an unmatched row must be
    /// returned first.
    fn seek_inner_group(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        // A key that contains a NULL matches nothing.
        if !self.outer_keys.iter().any(Datum::is_null)
            && let Some(delivers) = self.advance_inner(x)?
        {
            return Ok(delivers);
        }
        self.phase = MergeJoinPhase::NextOuter;
        self.restore_outer_row(x);
        if returns_unmatched_outer(merge_join_plan(x, self.id).join_type) {
            null_extend(x, self.inner.id());
            return Ok(true);
        }
        Ok(false)
    }

    /// Advances the inner side to the outer row's keys, and returns whether that produced an output row. Returns `None`
    /// if no inner row matches.
    fn advance_inner(&mut self, x: &mut Exec<'_>) -> PgResult<Option<bool>> {
        let node = merge_join_plan(x, self.id);
        loop {
            self.buffer_next_inner(x)?;
            let Some(ahead) = &self.next_inner else { return Ok(None) };
            let inner_null = ahead.keys.iter().any(Datum::is_null);
            let order = compare_keys(x, &node.keys, &self.outer_keys, &ahead.keys)?;
            if !inner_null && order.is_eq() {
                self.collect_group(x)?;
                (self.phase, self.group_position) = (MergeJoinPhase::MatchGroup, 0);
                self.restore_outer_row(x);
                return Ok(Some(false));
            }
            if !inner_null && order.is_lt() {
                return Ok(None);
            }
            let row = self.next_inner.take().expect("read ahead");
            x.restore_live_slots(self.inner.id(), row.values);
            if returns_unmatched_inner(node.join_type) {
                null_extend(x, self.outer.id());
                return Ok(Some(true));
            }
        }
    }

    fn collect_group(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        let node = merge_join_plan(x, self.id);
        let work = &x.ctx.storage.work_limits;
        let width = x.plan.nodes[self.inner.id().index()].live_slots.len();
        self.inner_group = TupleStore::new(work, width);
        let mut first = true;
        while let Some(row) = self.next_inner.take() {
            if std::mem::take(&mut first) {
                load_live_slots(x, self.inner.id(), &row.values);
                self.group_keys = row.keys;
            }
            self.inner_group.push_row(work, row.values)?;
            self.group_row_match_flags.push(false);
            self.buffer_next_inner(x)?;
            let same = self.next_inner.as_ref().is_some_and(|ahead| {
                !ahead.keys.iter().any(Datum::is_null)
                    && node
                        .keys
                        .iter()
                        .zip(self.group_keys.iter().zip(&ahead.keys))
                        .all(|(key, (first, next))| compare::cmp(key.inner_type, first, next).is_eq())
            });
            if !same {
                break;
            }
        }
        Ok(())
    }

    /// Restores the outer row to its slots, after unmatched inner rows have been returned.
    fn restore_outer_row(&self, x: &mut Exec<'_>) {
        if self.outer_row.len() == 1 {
            let slots = &x.plan.nodes[self.outer.id().index()].live_slots;
            self.outer_row.load(x, slots, 0);
        }
    }

    fn drain_inner(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        self.buffer_next_inner(x)?;
        match self.next_inner.take() {
            Some(row) => {
                null_extend(x, self.outer.id());
                load_live_slots(x, self.inner.id(), &row.values);
                Ok(true)
            }
            None => Ok(false),
        }
    }
}

fn merge_join_plan<'a>(x: &Exec<'a>, id: NodeId) -> &'a MergeJoin {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::MergeJoin(node) => node,
        _ => unreachable!("the node is a merge join"),
    }
}

fn returns_unmatched_inner(join: JoinType) -> bool {
    matches!(join, JoinType::Right | JoinType::Full)
}

fn returns_unmatched_outer(join: JoinType) -> bool {
    matches!(join, JoinType::Left | JoinType::Full | JoinType::Anti)
}

fn load_live_slots(x: &mut Exec<'_>, id: NodeId, values: &[Datum]) {
    for (slot, value) in x.plan.nodes[id.index()].live_slots.iter().zip(values) {
        x.frame[slot.index()] = value.clone();
    }
}

/// Compares an outer row's keys with an inner row's, in the inputs' sort order.
fn compare_keys(x: &Exec<'_>, keys: &[MergeKey], outer: &[Datum], inner: &[Datum]) -> PgResult<Ordering> {
    for (key, (outer, inner)) in keys.iter().zip(outer.iter().zip(inner)) {
        let (order, is_reversed) = match (outer.is_null(), inner.is_null()) {
            (false, false) => (compare_sides(x, key, outer, inner)?, key.descending),
            (outer_null, inner_null) => (outer_null.cmp(&inner_null), key.nulls_first),
        };
        if order.is_ne() {
            return Ok(if is_reversed { order.reverse() } else { order });
        }
    }
    Ok(Ordering::Equal)
}

/// Compares an outer and an inner value whose types belong to one operator family.
fn compare_sides(x: &Exec<'_>, key: &MergeKey, outer: &Datum, inner: &Datum) -> PgResult<Ordering> {
    if let Some(operators) = &key.operators {
        let pair = [outer.clone(), inner.clone()];
        for ((test, site), order) in operators.iter().zip([Ordering::Less, Ordering::Equal]) {
            if is_true(&test(&x.call_context(*site), &pair)?) {
                return Ok(order);
            }
        }
        return Ok(Ordering::Greater);
    }
    let int = |value: &Datum| match value {
        Datum::Int2(value) => Some(i64::from(*value)),
        Datum::Int4(value) => Some(i64::from(*value)),
        Datum::Int8(value) => Some(*value),
        _ => None,
    };
    match (int(outer), int(inner)) {
        (Some(outer), Some(inner)) => Ok(outer.cmp(&inner)),
        _ => ValueOrder::by_code_point(key.inner_type).compare_with_env(x.ctx.env, outer, inner),
    }
}

impl Node for MergeJoinState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = merge_join_plan(x, self.id);
        loop {
            match self.phase {
                MergeJoinPhase::NextOuter => {
                    if !self.next_outer(x)? {
                        if !returns_unmatched_inner(node.join_type) {
                            return Ok(false);
                        }
                        (self.phase, self.group_position) = (MergeJoinPhase::DrainInner, 0);
                    }
                }
                MergeJoinPhase::MatchGroup => {
                    if self.next_in_group(x)? {
                        self.outer_has_match = true;
                        if node.join_type == JoinType::Anti {
                            self.phase = MergeJoinPhase::NextOuter;
                            continue;
                        }
                        if node.stops_at_first_match || node.join_type == JoinType::Semi {
                            self.phase = MergeJoinPhase::NextOuter;
                        }
                        return Ok(true);
                    }
                    self.phase = MergeJoinPhase::NextOuter;
                    if !self.outer_has_match && returns_unmatched_outer(node.join_type) {
                        null_extend(x, self.inner.id());
                        return Ok(true);
                    }
                }
                MergeJoinPhase::FlushGroup => {
                    if self.next_unmatched_in_group(x)? {
                        return Ok(true);
                    }
                    self.phase = MergeJoinPhase::SeekInner;
                }
                MergeJoinPhase::SeekInner => {
                    if self.seek_inner_group(x)? {
                        return Ok(true);
                    }
                }
                MergeJoinPhase::DrainInner => {
                    if self.next_unmatched_in_group(x)? {
                        return Ok(true);
                    }
                    return self.drain_inner(x);
                }
            }
        }
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.phase = MergeJoinPhase::NextOuter;
        (self.next_inner, self.is_inner_done) = (None, false);
        self.inner_group.clear();
        self.group_row_match_flags.clear();
        self.outer.rescan(x, changed)?;
        self.inner.rescan(x, changed)
    }
}
