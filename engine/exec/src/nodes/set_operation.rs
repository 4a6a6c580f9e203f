//! The SetOp node, for INTERSECT and EXCEPT. It counts each row's occurrences on both sides: group by group if the
//! input is sorted, and in a hash table otherwise.

use crate::exec::Exec;
use crate::keys::{hash_collated, is_same_group_key};
use crate::node::{Node, PlanState};
use crate::spill::{Reservation, row_bytes};
use hashbrown::HashTable;
use redoubt_analyze::query::SetOp;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::node::SetOperationNode;
use redoubt_plan::{NodeId, NodeKind, SlotSet};

pub(crate) struct SetOperationState {
    id: NodeId,
    child: PlanState,
    /// In hashed mode, all groups and their memory reservation.
    groups: Option<(Vec<SetOpGroup>, Reservation)>,
    next_group_index: usize,
    /// The number of copies of the current group still to be returned.
    group_copies_left: u64,
    /// In sorted mode, the first row of the next group, with its side.
    next_group_row: Option<(Box<[Datum]>, usize)>,
    is_done: bool,
    /// In sorted mode, the group being returned.
    current_group: Option<SetOpGroup>,
}

/// A distinct row and its number of occurrences on each side.
struct SetOpGroup {
    keys: Box<[Datum]>,
    counts_by_side: [u64; 2],
}

impl SetOperationState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        SetOperationState {
            id,
            child,
            groups: None,
            next_group_index: 0,
            group_copies_left: 0,
            next_group_row: None,
            is_done: false,
            current_group: None,
        }
    }

    /// Returns the current row's keys and its side.
    fn current_keys_and_side(&self, x: &Exec<'_>, node: &SetOperationNode) -> (Box<[Datum]>, usize) {
        let keys = node.keys.iter().map(|key| x.get(key.slot).clone()).collect();
        (keys, usize::from(matches!(x.get(node.input_side_slot), Datum::Int4(1))))
    }

    /// Counts the rows of the next group of sorted input. Returns `None` at the end.
    fn next_group(&mut self, x: &mut Exec<'_>) -> PgResult<Option<SetOpGroup>> {
        let node = set_operation_plan(x, self.id);
        let (keys, side) = match self.next_group_row.take() {
            Some(row) => row,
            None => {
                self.is_done = self.is_done || !self.child.next(x)?;
                if self.is_done {
                    return Ok(None);
                }
                self.current_keys_and_side(x, node)
            }
        };
        let mut group = SetOpGroup { keys, counts_by_side: [0, 0] };
        group.counts_by_side[side] = 1;
        while self.child.next(x)? {
            for (key, value) in node.keys.iter().zip(&group.keys) {
                if !is_same_group_key(x, &key.equality, x.get(key.slot), value)? {
                    self.next_group_row = Some(self.current_keys_and_side(x, node));
                    return Ok(Some(group));
                }
            }
            group.counts_by_side[usize::from(matches!(x.get(node.input_side_slot), Datum::Int4(1)))] += 1;
        }
        self.is_done = true;
        Ok(Some(group))
    }

    /// Returns the next row in sorted mode.
    fn next_sorted_row(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = set_operation_plan(x, self.id);
        while self.group_copies_left == 0 {
            self.current_group = self.next_group(x)?;
            let Some(group) = &self.current_group else { return Ok(false) };
            self.group_copies_left = output_copy_count(node, group.counts_by_side);
        }
        self.group_copies_left -= 1;
        let group = self.current_group.as_ref().expect("it has copies");
        for (key, value) in node.keys.iter().zip(&group.keys) {
            x.frame[key.slot.index()] = value.clone();
        }
        Ok(true)
    }

    /// Counts all rows in a hash table. It cannot spill; the planner chooses hashing only if it expects the table to
    /// fit.
    fn build_hash_table(&mut self, x: &mut Exec<'_>) -> PgResult<(Vec<SetOpGroup>, Reservation)> {
        let node = set_operation_plan(x, self.id);
        let mut index: HashTable<(u64, u32)> = HashTable::new();
        let mut groups: Vec<SetOpGroup> = Vec::new();
        let mut held = x.ctx.storage.work_limits.new_reservation();
        while self.child.next(x)? {
            let side = usize::from(matches!(x.get(node.input_side_slot), Datum::Int4(1)));
            let hash = hash_collated(
                x,
                node.keys.iter().map(|key| (key.equality.built_in_order(), x.get(key.slot))),
            )?;
            let mut failure = None;
            let found = index.find(hash, |&(known, group)| {
                known == hash
                    && node.keys.iter().zip(&groups[group as usize].keys).all(|(key, value)| {
                        is_same_group_key(x, &key.equality, x.get(key.slot), value).unwrap_or_else(|error| {
                            failure.get_or_insert(error);
                            false
                        })
                    })
            });
            if let Some(&(_, group)) = found {
                groups[group as usize].counts_by_side[side] += 1;
                continue;
            }
            if let Some(error) = failure {
                return Err(error);
            }
            // A row that is not on the left side can never be returned.
            if side == 1 {
                continue;
            }
            index.insert_unique(hash, (hash, groups.len() as u32), |(hash, _)| *hash);
            let keys: Box<[Datum]> = node.keys.iter().map(|key| x.get(key.slot).clone()).collect();
            held.add(row_bytes(&keys) + size_of::<SetOpGroup>() + 2 * size_of::<(u64, u32)>())?;
            groups.push(SetOpGroup { keys, counts_by_side: [1, 0] });
        }
        Ok((groups, held))
    }
}

fn set_operation_plan<'a>(x: &Exec<'a>, id: NodeId) -> &'a SetOperationNode {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::SetOp(node) => node,
        _ => unreachable!("the node is a set operation"),
    }
}

/// Returns how many copies of a row are output.
fn output_copy_count(node: &SetOperationNode, [left, right]: [u64; 2]) -> u64 {
    match (node.op, node.is_all) {
        (SetOp::Intersect, true) => left.min(right),
        (SetOp::Intersect, false) => u64::from(left > 0 && right > 0),
        (_, true) => left.saturating_sub(right),
        (_, false) => u64::from(left > 0 && right == 0),
    }
}

impl Node for SetOperationState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let node = set_operation_plan(x, self.id);
        if !node.hashed {
            return self.next_sorted_row(x);
        }
        if self.groups.is_none() {
            let groups = self.build_hash_table(x)?;
            self.group_copies_left =
                groups.0.first().map_or(0, |group| output_copy_count(node, group.counts_by_side));
            (self.groups, self.next_group_index) = (Some(groups), 0);
        }
        let (groups, _) = self.groups.as_ref().expect("just counted");
        while self.next_group_index < groups.len() {
            if self.group_copies_left == 0 {
                self.next_group_index += 1;
                self.group_copies_left = groups
                    .get(self.next_group_index)
                    .map_or(0, |group| output_copy_count(node, group.counts_by_side));
                continue;
            }
            self.group_copies_left -= 1;
            for (key, value) in node.keys.iter().zip(&groups[self.next_group_index].keys) {
                x.set(key.slot, value.clone());
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.groups, self.next_group_row, self.current_group) = (None, None, None);
        (self.group_copies_left, self.is_done) = (0, false);
        self.child.rescan(x, changed)
    }
}
