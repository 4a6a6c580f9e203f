//! Assigns the slots (variables of the compiled plan) from which RETURNING reads OLD, NEW and `merge_action()`.

use super::modify::ModifyTarget;
use crate::builder::{Builder, column_var};
use crate::modify::ReturningSlots;
use crate::planner::inspect;
use redoubt_analyze::null_unless_row_present;
use redoubt_analyze::query::{Expr, Query, ReturningRelation, RteKind};
use redoubt_functions::TupleDesc;

impl Builder<'_> {
    pub(crate) fn returning_rt_indexes(
        &self,
        query: &Query,
        target: &ModifyTarget,
    ) -> Vec<(usize, ReturningRelation)> {
        let entries = (target.range - self.local_range_indexes[target.range]..).zip(&query.rtable);
        let ranges = entries.filter_map(|(range, entry)| match entry.kind {
            RteKind::Returned(row) => Some((range, row)),
            _ => None,
        });
        ranges.collect()
    }

    /// Expands whole-row references to OLD and NEW into rows of their columns.
    pub(crate) fn expand_old_and_new_rows(&self, expr: &mut Expr, returned: &[(usize, ReturningRelation)]) {
        inspect::replace_vars(expr, &mut |var| {
            returned.iter().find(|(range, _)| (*range, 0) == (var.rt, var.attno))?;
            let columns = (1..).zip(&self.ranges[var.rt].column_types);
            let fields = columns.map(|(attno, ty)| column_var(var.rt, attno, *ty)).collect();
            Some(null_unless_row_present(
                var.rt,
                0,
                Expr::Row { fields, ty: Expr::Var(*var).ty(), names: Vec::new() },
            ))
        });
    }

    /// Returns the slots that the compiled RETURNING list reads.
    pub(crate) fn returning_slots(
        &mut self,
        returned: &[(usize, ReturningRelation)],
        target: &ModifyTarget,
    ) -> ReturningSlots {
        let mut slots = ReturningSlots::default();
        for &(range, row) in returned {
            let own = self.column_slots.iter().filter(|((of, _), _)| *of == range);
            for (attno, slot) in Vec::from_iter(own.map(|((_, attno), slot)| (*attno, *slot))) {
                match row {
                    ReturningRelation::Old => slots.old_slots_by_attno.push((attno, slot)),
                    ReturningRelation::New => {
                        slots.new_slot_copies.push((self.column_slot(target.new_row_rt_index, attno), slot))
                    }
                    ReturningRelation::MergeAction => slots.merge_action = Some(slot),
                }
            }
        }
        slots
    }
}

impl ReturningSlots {
    /// Returns the slots that RETURNING reads, with attribute numbers translated for one partition or inheritance
    /// child.
    pub(crate) fn for_child_table(&self, target: &TupleDesc, own: &TupleDesc) -> ReturningSlots {
        let old =
            self.old_slots_by_attno.iter().filter_map(|&(attno, slot)| match usize::try_from(attno - 1) {
                Ok(at) => Some((own.position(&target.attrs[at].name)? as i16 + 1, slot)),
                Err(_) => Some((attno, slot)),
            });
        ReturningSlots { old_slots_by_attno: old.collect(), ..ReturningSlots::default() }
    }

    pub(crate) fn written_slots(&self) -> impl Iterator<Item = crate::slot::Slot> {
        self.old_slots_by_attno
            .iter()
            .map(|(_, slot)| *slot)
            .chain(self.new_slot_copies.iter().map(|(_, slot)| *slot))
            .chain(self.merge_action)
    }
}
