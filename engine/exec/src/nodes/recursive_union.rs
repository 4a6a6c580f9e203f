//! The RecursiveUnion node. It runs the recursive term repeatedly on the rows of the previous iteration, until an
//! iteration returns none.

use crate::exec::Exec;
use crate::keys::{hash_collated, is_same_group_key};
use crate::node::{Node, PlanState};
use crate::spill::row_set::RowSet;
use crate::spill::tuple_store::TupleStore;
use redoubt_error::PgResult;
use redoubt_plan::node::RecursiveUnion;
use redoubt_plan::{NodeId, NodeKind, SlotSet};

pub(crate) struct RecursiveUnionState {
    id: NodeId,
    non_recursive_term: PlanState,
    recursive_term: PlanState,
    is_recursing: bool,
    /// The rows of this iteration, which become the next one's working table.
    next_work_table: TupleStore,
    /// For UNION, all rows returned so far.
    seen_rows: Option<RowSet>,
}

impl RecursiveUnionState {
    pub(crate) fn new(id: NodeId, non_recursive_term: PlanState, recursive_term: PlanState) -> Self {
        RecursiveUnionState {
            id,
            non_recursive_term,
            recursive_term,
            is_recursing: false,
            next_work_table: TupleStore::default(),
            seen_rows: None,
        }
    }

    /// Whether the current row has not been seen before. Records it as seen.
    fn insert_row_if_unseen(&mut self, x: &Exec<'_>, node: &RecursiveUnion) -> PgResult<bool> {
        let Some(keys) = &node.distinct_keys else { return Ok(true) };
        let work = &x.ctx.storage.work_limits;
        let seen = self.seen_rows.get_or_insert_with(|| RowSet::new(work, keys.len()));
        let hash = hash_collated(x, keys.iter().map(|key| (key.equality.built_in_order(), x.get(key.slot))))?;
        let is_known = seen.contains(hash, |row| {
            for (key, value) in keys.iter().zip(row) {
                if !is_same_group_key(x, &key.equality, x.get(key.slot), value)? {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
        if !is_known {
            seen.insert(work, hash, keys.iter().map(|key| x.get(key.slot).clone()))?;
        }
        Ok(!is_known)
    }
}

impl Node for RecursiveUnionState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::RecursiveUnion(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if self.next_work_table.width() != node.columns.len() {
            self.next_work_table = TupleStore::new(&x.ctx.storage.work_limits, node.columns.len());
        }
        loop {
            let source =
                if self.is_recursing { &mut self.recursive_term } else { &mut self.non_recursive_term };
            if source.next(x)? {
                node.columns.iter().try_for_each(|slot| x.get(*slot).check_nesting())?;
                if self.insert_row_if_unseen(x, node)? {
                    self.next_work_table.push(x, &node.columns)?;
                    return Ok(true);
                }
                continue;
            }
            // The recursive term runs at least once, since it may produce rows from an empty working table.
            if self.is_recursing && self.next_work_table.is_empty() {
                return Ok(false);
            }
            let fresh = TupleStore::new(&x.ctx.storage.work_limits, node.columns.len());
            x.work_tables[node.cte_index] = std::mem::replace(&mut self.next_work_table, fresh);
            x.reset_dependent_caches(&x.plan.nodes[self.id.index()].caches_to_reset)?;
            if self.is_recursing {
                let mut changed = SlotSet::new();
                changed.insert(node.work_table_slot);
                self.recursive_term.rescan(x, &changed)?;
            }
            self.is_recursing = true;
        }
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        let NodeKind::RecursiveUnion(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if self.is_recursing {
            let mut changed = changed.clone();
            changed.insert(node.work_table_slot);
            self.recursive_term.rescan(x, &changed)?;
        }
        self.is_recursing = false;
        self.next_work_table.clear();
        self.seen_rows = None;
        self.non_recursive_term.rescan(x, changed)
    }
}
