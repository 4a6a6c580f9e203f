//! The Sort node.

use crate::exec::Exec;
use crate::keys::{compare_key, sort_prefix};
use crate::node::{Node, PlanState};
use crate::spill::ExternalSort;
use crate::spill::external_sort::TopNHeap;
use crate::spill::sorted_row::SortedRow;
use redoubt_analyze::properties;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::node::{SortBound, SortKey};
use redoubt_plan::range::RangeKind;
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};
use std::cmp::Ordering;

pub(crate) struct SortState {
    id: NodeId,
    child: PlanState,
    /// The slots stored for each row, keys first.
    slots: Vec<Slot>,
    sorter: Option<ExternalSort<SortedRow>>,
    /// For an incremental sort, the first row of the next batch.
    next_batch_row: Option<SortedRow>,
}

/// An incremental sort combines small groups until a batch has this many rows.
const MIN_INCREMENTAL_BATCH_ROWS: usize = 32;

impl SortState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        SortState { id, child, slots: Vec::new(), sorter: None, next_batch_row: None }
    }

    #[inline(never)]
    fn sort(&mut self, x: &mut Exec<'_>) -> PgResult<ExternalSort<SortedRow>> {
        if self.slots.is_empty() {
            self.slots = stored_slots(x, sort_keys_and_bound(x, self.id).0, self.child.id());
        }
        let slots = &self.slots;
        let (keys, bound) = sort_keys_and_bound(x, self.id);
        let wanted = bound.as_ref().map_or(Ok(None), |bound| rows_needed(x, bound))?.filter(|rows| *rows > 0);
        let work = &x.ctx.storage.work_limits;
        let mut sort = ExternalSort::new(work, work.sort_bytes);
        let mut top: Option<TopNHeap<SortedRow>> = None;
        let presorted = &keys[..keys.partition_point(|key| key.presorted)];
        let (mut taken, mut last_group) = (0, None);
        // The input expects its last row to be in the slots when it resumes.
        while self.next_batch_row.take().map(|row| row.load(x, slots)).is_some() || self.child.next(x)? {
            let prefix = sort_prefix(x, keys);
            if let (Some(top), []) = (&top, presorted)
                && prefix.compare(&top.greatest_kept_item().prefix).is_some_and(Ordering::is_ge)
            {
                continue;
            }
            let row = SortedRow::from_slots(x, prefix, slots);
            taken += 1;
            if !presorted.is_empty()
                && taken >= MIN_INCREMENTAL_BATCH_ROWS
                && compare_values(x, presorted, last_group.get_or_insert_with(|| row.clone()), &row)?.is_ne()
            {
                self.next_batch_row = Some(row);
                break;
            }
            let mut compare = |a: &SortedRow, b: &SortedRow| compare_rows(x, keys, a, b);
            if let Some(top) = &mut top {
                top.push(&mut sort, row, &mut compare)?;
                continue;
            }
            sort.push(row, &mut compare)?;
            // Discard rows that can no longer be among the first N (as tuplesort.c's bounded sort does).
            if let (Some(wanted), Some(rows)) = (wanted, sort.in_memory_item_count())
                && (rows > wanted.saturating_mul(2) || rows > wanted && sort.is_full())
            {
                top = Some(TopNHeap::from_sort(&mut sort, wanted, &mut compare)?);
            }
        }
        let mut compare = |a: &SortedRow, b: &SortedRow| compare_rows(x, keys, a, b);
        let in_heap = top.is_some();
        match top {
            Some(top) => top.finish(&mut sort, &mut compare)?,
            None => sort.finish(&mut compare)?,
        }
        let detail = match sort.disk_kib() {
            Some(space_kib) => {
                NodeDetail::Sort { method: "external merge", space_kib, spilled_to_disk: true }
            }
            None => {
                let method = if in_heap { "top-N heapsort" } else { "quicksort" };
                NodeDetail::Sort { method, space_kib: sort.memory_kib(), spilled_to_disk: false }
            }
        };
        x.update_stats(self.id, |stats| stats.detail = Some(detail));
        Ok(sort)
    }
}

fn sort_keys_and_bound<'a>(x: &Exec<'a>, id: NodeId) -> (&'a [SortKey], &'a Option<SortBound>) {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::Sort { keys, bound, .. } => (keys, bound),
        _ => unreachable!("the node is a sort"),
    }
}

/// Whether a sort key is volatile, as in `ORDER BY random()`, and so is recomputed for each row of an outer query.
fn is_volatile_key(x: &Exec<'_>, key: &SortKey) -> bool {
    let Expr::Var(var) = &key.expr else { return false };
    let RangeKind::Computed(exprs) = &x.plan.ranges[var.rt].kind else { return false };
    let value = &exprs[var.attno as usize - 1];
    redoubt_analyze::visit::any_node(value, &mut |node, depth| depth == 0 && properties::calls_volatile(node))
}

/// Returns the number of rows needed, if the sort is bounded.
fn rows_needed<'a>(x: &mut Exec<'a>, bound: &'a SortBound) -> PgResult<Option<usize>> {
    let mut number = |value: &'a redoubt_plan::program::CompiledValue| -> PgResult<Option<i64>> {
        Ok(match x.eval_value(value)? {
            Datum::Int8(count) => Some(*count),
            _ => None,
        })
    };
    let Some(count) = number(&bound.count)? else { return Ok(None) };
    let offset = match &bound.offset {
        None => 0,
        Some(offset) => number(offset)?.unwrap_or(0),
    };
    Ok(count.checked_add(offset).and_then(|rows| usize::try_from(rows).ok()))
}

#[inline(always)]
pub(super) fn compare_rows(
    x: &Exec<'_>,
    keys: &[SortKey],
    left: &SortedRow,
    right: &SortedRow,
) -> PgResult<Ordering> {
    left.prefix.compare(&right.prefix).map_or_else(|| compare_values(x, keys, left, right), Ok)
}

#[inline(never)]
fn compare_values(x: &Exec<'_>, keys: &[SortKey], left: &SortedRow, right: &SortedRow) -> PgResult<Ordering> {
    x.ctx.check_for_interrupts()?;
    for (key, (left, right)) in keys.iter().zip(left.values.iter().zip(&right.values)) {
        let order = compare_key(x, key, left, right)?;
        if order.is_ne() {
            return Ok(order);
        }
    }
    Ok(Ordering::Equal)
}

/// Returns the slots (executor variables) that a sort stores for each row: the keys, then the child's other outputs
/// that are still needed. The Sort node's own `live` set is not enough, because its projection reads inputs that no
/// parent needs.
pub(super) fn stored_slots(x: &Exec<'_>, keys: &[SortKey], child: NodeId) -> Vec<Slot> {
    let mut slots: Vec<Slot> = keys.iter().map(|key| key.slot).collect();
    for slot in &x.plan.nodes[child.index()].live_slots {
        if !slots.contains(slot) {
            slots.push(*slot);
        }
    }
    slots
}

impl Node for SortState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.sorter.is_none() {
            self.sorter = Some(self.sort(x)?);
        }
        let (keys, _) = sort_keys_and_bound(x, self.id);
        let sorted = self.sorter.as_mut().expect("just sorted");
        let Some(row) = sorted.next(&mut |a, b| compare_rows(x, keys, a, b))? else {
            if self.next_batch_row.is_none() {
                return Ok(false);
            }
            self.sorter = None;
            return self.next(x);
        };
        row.load(x, &self.slots);
        Ok(true)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.sorter, self.next_batch_row) = (None, None);
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        // A bounded sort may have discarded rows that a new bound needs.
        let (keys, bound) = sort_keys_and_bound(x, self.id);
        let is_passing = |key: &SortKey| {
            key.presorted || changed.contains(key.slot) || !changed.is_empty() && is_volatile_key(x, key)
        };
        if self.child.depends_on_slots(x, changed) || bound.is_some() || keys.iter().any(is_passing) {
            (self.sorter, self.next_batch_row) = (None, None);
            return self.child.rescan(x, changed);
        }
        match &mut self.sorter {
            Some(sorted) => sorted.rewind(&mut |a, b| compare_rows(x, keys, a, b)),
            None => Ok(()),
        }
    }
}
