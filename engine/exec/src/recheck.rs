//! Rechecks a row after a concurrent update (PostgreSQL's EvalPlanQual).
//!
//! Under READ COMMITTED, the newest version of a concurrently changed row is used, provided that it still satisfies the
//! statement. To test that, the plan below the ModifyTable or LockRows node runs again with new node states, and each
//! FROM item returns just one row: the newest version for the locked table, and the originally joined row for all
//! others. Subqueries in expressions and WITH queries that do not depend on those rows keep their results.
//!
//! PostgreSQL does not save the row of a UNION ALL, and scans it again. Here its marked row is tried first, so that a
//! row with several join partners is not matched with the first of them every time.

use crate::cte::CteState;
use crate::exec::Exec;
use crate::node::{Node, PlanState, build};
use crate::subplan::SubPlanState;
use crate::table::load_row_version;
use redoubt_access::{FetchBuf, Tid};
use redoubt_analyze::equal::datums_identical;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::modify::{FromItemRowMark, MarkedRowIdentity, RowRecheckPlan};
use redoubt_plan::range::RangeKind;
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};
use std::sync::Arc;

/// The single row that a FROM item returns during an EvalPlanQual recheck. An item that was null-extended by an outer
/// join has no such row.
pub(crate) struct RecheckRow {
    /// The range table index of the FROM item.
    range_table_index: usize,
    /// The table that contains the row, or 0 if the FROM item is not a table.
    table: Oid,
    row: RecheckRowData,
}

enum RecheckRowData {
    HeapTuple(Tid, Vec<u8>),
    Values(Vec<(Slot, Datum)>),
}

/// The rows that the FROM items return during a recheck.
pub(crate) type RecheckRows = Arc<[RecheckRow]>;

/// The saved states of subqueries and WITH queries, with their indices.
struct SavedSubqueryStates {
    subplans: Vec<(usize, Option<Box<SubPlanState>>)>,
    ctes: Vec<(usize, Option<Box<CteState>>)>,
}

impl RecheckRow {
    /// Creates the row that a FROM item returns during a recheck, from a version of a table's row.
    pub(crate) fn from_version(range_index: usize, table: Oid, tid: Tid, row: &FetchBuf) -> RecheckRow {
        RecheckRow {
            range_table_index: range_index,
            table,
            row: RecheckRowData::HeapTuple(tid, row.bytes().to_vec()),
        }
    }
}

impl<'a> Exec<'a> {
    /// Performs an EvalPlanQual recheck. Reruns `input` over just the rows that its current row was built from, using
    /// the row versions in `newer` in place of the old ones.
    ///
    /// If the rerun produces a row, that row becomes the current row. The replaced row is saved in `original`, unless
    /// an earlier row is already saved there.
    #[cold]
    pub(crate) fn recheck(
        &mut self,
        input: NodeId,
        recheck: &RowRecheckPlan,
        newer: Vec<RecheckRow>,
        original: &mut Option<Vec<Datum>>,
    ) -> PgResult<bool> {
        let mut candidates = newer;
        for mark in &recheck.marks {
            if candidates.iter().all(|candidate| candidate.range_table_index != mark.rt_index) {
                candidates.extend(self.row_for_source_mark(mark)?);
            }
        }
        // Save the slots, since the input's own node states are in the middle of their scans.
        let saved = Vec::from_iter(recheck.written_slots.iter().map(|slot| (slot, self.get(slot).clone())));
        let outer = (self.recheck_rows.replace(candidates.into()), self.instrumentation.take());
        let kept = self.take_dependent_subquery_states(&recheck.written_slots);
        let found = self.rechecked_rows_still_join(input, recheck);
        (self.recheck_rows, self.instrumentation) = outer;
        self.restore_subquery_states(kept);
        let row = found?.then(|| self.save_live_slots(input));
        saved.into_iter().for_each(|(slot, value)| self.set(slot, value));
        let Some(row) = row else { return Ok(false) };
        original.get_or_insert_with(|| self.save_live_slots(input));
        self.restore_live_slots(input, row);
        Ok(true)
    }

    /// Whether the rows being rechecked still join to form a row of `input`. If the row that a UNION ALL originally
    /// contributed no longer joins, the union's other rows are tried.
    fn rechecked_rows_still_join(&mut self, input: NodeId, recheck: &RowRecheckPlan) -> PgResult<bool> {
        let mut found = PlanState::for_recheck(self.plan, input, recheck, &[]).next(self)?;
        let mut searched = Vec::new();
        // One union's new row may not join the marked row of the next.
        loop {
            let known = searched.len();
            for mark in recheck.marks.iter().filter(|mark| mark.recheck_may_search_other_rows) {
                if (!found || self.get(mark.tableoid_slot).is_null()) && !searched.contains(&mark.rt_index) {
                    searched.push(mark.rt_index);
                }
            }
            if searched.len() == known {
                return Ok(found);
            }
            let earlier = self.take_dependent_subquery_states(&recheck.written_slots);
            let outcome = PlanState::for_recheck(self.plan, input, recheck, &searched).next(self);
            // Keep the state of any WITH query that ran in an earlier iteration, so that it is known to have run.
            for (at, state) in earlier.ctes {
                self.ctes[at] = self.ctes[at].take().or(state);
            }
            found = outcome?;
        }
    }

    /// Loads another version of one table's row into the slots, as part of the current joined row of `input`, without
    /// checking any conditions.
    pub(crate) fn replace_row_version(
        &mut self,
        input: NodeId,
        recheck: &RowRecheckPlan,
        range: usize,
        (tid, version): (Tid, &FetchBuf),
    ) -> PgResult<()> {
        let scan = recheck
            .find_marked_scan(self.plan, input, range)
            .ok_or_else(|| PgError::internal("a row without a scan"))?;
        let saved = Vec::from_iter(recheck.written_slots.iter().map(|slot| (slot, self.get(slot).clone())));
        load_row_version(self, scan, tid, version.bytes())?;
        let row = self.save_live_slots(input);
        saved.into_iter().for_each(|(slot, value)| self.set(slot, value));
        self.restore_live_slots(input, row);
        Ok(())
    }

    /// Removes and returns the states of the subqueries and WITH queries that depend on the values in `slots`. Those
    /// states cannot be used in an EvalPlanQual recheck, because their results were computed for the earlier row.
    fn take_dependent_subquery_states(&mut self, slots: &SlotSet) -> SavedSubqueryStates {
        let plan = self.plan;
        let depends = |root: NodeId| plan.nodes[root.index()].slots_read_from_outside.intersects(slots);
        let subplans = (0..plan.subplans.len()).filter(|at| depends(plan.subplans[*at].root));
        let ctes =
            (0..plan.ctes.len()).filter(|at| plan.ctes[*at].as_ref().is_some_and(|cte| depends(cte.root)));
        SavedSubqueryStates {
            subplans: subplans.map(|at| (at, self.subplans[at].take())).collect(),
            ctes: ctes.map(|at| (at, self.ctes[at].take())).collect(),
        }
    }

    fn restore_subquery_states(&mut self, saved: SavedSubqueryStates) {
        saved.subplans.into_iter().for_each(|(at, state)| self.subplans[at] = state);
        for (at, state) in saved.ctes {
            // A WITH query that ran during the recheck has had its slots overwritten, so it must restart.
            self.ctes[at] = state.filter(|_| self.ctes[at].is_none());
        }
    }

    /// Returns the row that a FROM item contributed to the current row.
    fn row_for_source_mark(&self, mark: &FromItemRowMark) -> PgResult<Option<RecheckRow>> {
        let &Datum::Oid(table) = self.get(mark.tableoid_slot) else { return Ok(None) };
        match &mark.row_identity {
            MarkedRowIdentity::Values(slots) => {
                let values = slots.iter().map(|slot| (*slot, self.get(*slot).clone())).collect();
                Ok(Some(RecheckRow {
                    range_table_index: mark.rt_index,
                    table,
                    row: RecheckRowData::Values(values),
                }))
            }
            MarkedRowIdentity::Ctid(ctid) => {
                let Datum::Tid(place) = self.get(*ctid) else { return Ok(None) };
                let (tid, mut row) = (Tid::new(place.block, place.slot), FetchBuf::default());
                if !self
                    .ctx
                    .storage
                    .session_interface
                    .open(table)?
                    .heap
                    .fetch_ignoring_visibility(tid, &mut row)?
                {
                    return Err(PgError::internal(format!("the joined row {tid} of table {table} has gone")));
                }
                Ok(Some(RecheckRow::from_version(mark.rt_index, table, tid, &row)))
            }
        }
    }

    /// Loads the row being rechecked for the FROM item `range` into the slots, as the scan node `id` would. Returns
    /// false if that scan would not find the row.
    fn load_recheck_row(&mut self, id: NodeId, range: usize) -> PgResult<bool> {
        let (plan, candidates) =
            (self.plan, self.recheck_rows.clone().expect("a row is being checked again"));
        let item = plan.ranges[range].parent.unwrap_or(range);
        let table = if let RangeKind::Relation { relid, .. } = plan.ranges[range].kind { relid } else { 0 };
        let Some(candidate) =
            candidates.iter().find(|own| (own.range_table_index, own.table) == (item, table))
        else {
            return Ok(false);
        };
        match &candidate.row {
            RecheckRowData::Values(values) => {
                values.iter().for_each(|(slot, value)| self.set(*slot, value.clone()))
            }
            RecheckRowData::HeapTuple(tid, bytes) => load_row_version(self, id, *tid, bytes)?,
        }
        // The scan's own search conditions are not part of the filter, so check them here.
        match (&plan.nodes[id.index()].kind, &candidate.row) {
            (NodeKind::IndexScan(node), _) => self.run(&node.recheck.program),
            (NodeKind::BitmapHeapScan(node), _) => self.run(&node.recheck.program),
            (NodeKind::ForeignScan(node), _) => {
                let recheck = node.remote_query.as_ref().and_then(|query| query.recheck.as_ref());
                recheck.map_or(Ok(true), |filter| self.run(&filter.program))
            }
            (NodeKind::TidScan(node), RecheckRowData::HeapTuple(tid, _))
                if node.exprs.iter().all(|expr| expr.as_current_of_call().is_none()) =>
            {
                crate::nodes::tid_scan::includes_tid(self, node, *tid)
            }
            _ => Ok(true),
        }
    }

    /// Copies a subtree's live slots, to be restored by [`Exec::restore_live_slots`].
    pub(crate) fn save_live_slots(&self, child: NodeId) -> Vec<Datum> {
        self.plan.nodes[child.index()].live_slots.iter().map(|slot| self.get(*slot).clone()).collect()
    }

    /// Writes saved values back to a subtree's live slots.
    pub(crate) fn restore_live_slots(&mut self, child: NodeId, values: Vec<Datum>) {
        for (slot, value) in self.plan.nodes[child.index()].live_slots.iter().zip(values) {
            self.frame[slot.index()] = value;
        }
    }
}

/// A node that replaces a scan during an EvalPlanQual recheck, and returns only the row being rechecked.
pub(crate) struct RecheckRowScan {
    id: NodeId,
    rt_index: usize,
    is_done: bool,
    /// The real scan, if the FROM item is a LATERAL union. Such a union reads the columns of other FROM items, so when
    /// their rows change it may no longer produce the row that it originally contributed.
    lateral_scan: Option<Box<dyn Node>>,
}

impl RecheckRowScan {
    pub(crate) fn new(plan: &Plan, id: NodeId, rt_index: usize, recheck: &RowRecheckPlan) -> Self {
        let is_lateral =
            recheck.marks.iter().any(|mark| mark.rt_index == rt_index && mark.recheck_may_search_other_rows)
                && plan.nodes[id.index()].slots_read_from_outside.intersects(&recheck.written_slots);
        RecheckRowScan { id, rt_index, is_done: false, lateral_scan: is_lateral.then(|| build(plan, id)) }
    }
}

impl Node for RecheckRowScan {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if std::mem::replace(&mut self.is_done, true) || !x.load_recheck_row(self.id, self.rt_index)? {
            return Ok(false);
        }
        let Some(union) = &mut self.lateral_scan else { return Ok(true) };
        let marked = Vec::from_iter(x.plan.ranges[self.rt_index].column_types.iter().zip(1..).filter_map(
            |(ty, attno)| {
                let slot = *x.plan.column_slots.get(&(self.rt_index, attno))?;
                Some((ty.type_oid, slot, x.get(slot).clone()))
            },
        ));
        while union.next(x)? {
            if marked.iter().all(|(type_oid, slot, value)| datums_identical(*type_oid, x.get(*slot), value)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.is_done = false;
        self.lateral_scan.iter_mut().try_for_each(|union| union.rescan(x, changed))
    }
}
