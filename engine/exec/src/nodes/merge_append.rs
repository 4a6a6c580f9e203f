//! The MergeAppend node, which merges the rows of sorted children.
//!
//! All children write the same slots, so each child's next row is buffered until it is returned.

use super::append::AppendChildren;
use crate::exec::Exec;
use crate::keys::compare_key;
use crate::node::{Node, PlanState};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::node::{MergeAppend, SortKey};
use redoubt_plan::{NodeId, NodeKind, SlotSet};
use std::cmp::Ordering;

pub(crate) struct MergeAppendState {
    id: NodeId,
    children: AppendChildren,
    /// The next row of each chosen child, or `None` if it has no more.
    head_rows: Vec<Option<HeadRow>>,
    is_started: bool,
    /// The child whose row was returned last, and whose next row must be fetched.
    last_child: Option<usize>,
}

struct HeadRow {
    keys: Vec<Datum>,
    values: Vec<Datum>,
}

impl MergeAppendState {
    pub(crate) fn new(id: NodeId, children: Vec<PlanState>) -> Self {
        MergeAppendState {
            id,
            children: AppendChildren::new(children),
            head_rows: Vec::new(),
            is_started: false,
            last_child: None,
        }
    }

    /// Fetches a child's next row.
    fn fetch(&mut self, x: &mut Exec<'_>, node: &MergeAppend, at: usize) -> PgResult<Option<HeadRow>> {
        let at = self.children.unpruned_indices[at];
        let child = &mut self.children.states[at];
        if !child.next(x)? {
            return Ok(None);
        }
        let keys = node.key_slots[at].iter().map(|slot| x.get(*slot).clone()).collect();
        Ok(Some(HeadRow { keys, values: x.save_live_slots(child.id()) }))
    }
}

impl Node for MergeAppendState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let plan = x.plan;
        let NodeKind::MergeAppend(node) = &plan.nodes[self.id.index()].kind else { unreachable!() };
        if !self.is_started {
            self.is_started = true;
            self.head_rows.clear();
            self.children.prune(x, self.id, node.pruning.as_deref())?;
            for at in 0..self.children.unpruned_indices.len() {
                self.children.prefetch_children(x, at)?;
                let row = self.fetch(x, node, at)?;
                self.head_rows.push(row);
            }
        }
        if let Some(at) = self.last_child.take() {
            self.head_rows[at] = self.fetch(x, node, at)?;
        }
        let mut first: Option<usize> = None;
        for (at, row) in self.head_rows.iter().enumerate() {
            let Some(row) = row else { continue };
            let best = first.and_then(|first| self.head_rows[first].as_ref());
            let before = match best {
                Some(best) => compare_head_keys(x, &node.keys, &row.keys, &best.keys)?.is_lt(),
                None => true,
            };
            if before {
                first = Some(at);
            }
        }
        let Some(at) = first else { return Ok(false) };
        let row = self.head_rows[at].take().expect("the first row is there");
        x.restore_live_slots(self.children.states[self.children.unpruned_indices[at]].id(), row.values);
        self.last_child = Some(at);
        Ok(true)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.is_started, self.last_child) = (false, None);
        self.children.rescan(x, changed)
    }
}

fn compare_head_keys(x: &Exec<'_>, keys: &[SortKey], left: &[Datum], right: &[Datum]) -> PgResult<Ordering> {
    for (key, (left, right)) in keys.iter().zip(left.iter().zip(right)) {
        let order = compare_key(x, key, left, right)?;
        if order.is_ne() {
            return Ok(order);
        }
    }
    Ok(Ordering::Equal)
}
