//! Compiles the ON CONFLICT clause of INSERT.

use super::ModifyTarget;
use crate::builder::Builder;
use crate::metadata::{IndexColumn, IndexInfo};
use crate::modify::*;
use crate::slot::RowSlots;
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult};

impl Builder<'_> {
    /// Compiles ON CONFLICT for one table. The clause's expressions refer to the range-table entry `item`.
    pub(crate) fn compile_on_conflict(
        &mut self,
        conflict: OnConflict,
        item: usize,
        target: &ModifyTarget,
        node: &mut ModifyTable,
    ) -> PgResult<OnConflictPlan> {
        let arbiters = conflict
            .arbiter_indexes
            .iter()
            .map(|oid| {
                node.indexes
                    .iter()
                    .position(|index| index.index.oid == *oid)
                    .ok_or_else(|| PgError::internal("ON CONFLICT names an unknown index"))
            })
            .collect::<PgResult<Vec<usize>>>()?;
        let arbiters = with_equivalent_indexes(&arbiters, &node.indexes);
        if !conflict.do_update {
            return Ok(OnConflictPlan { arbiters, update: None });
        }
        let count = target.desc.len();
        let excluded = self.new_slots(count);
        let old_row = self.new_slots(count);
        node.old_row = Some(RowSlots(old_row));
        let excluded_range = self.add_rte_backed_by_slots(target.range, excluded, count);
        self.ranges[excluded_range].alias = "excluded".into();
        let old_range = self.add_rte_backed_by_slots(target.range, old_row, count);
        let rewrite = |builder: &mut Self, mut expr: Expr| -> PgResult<Expr> {
            if let Some(range) = conflict.excluded_rt {
                builder.redirect_range_references(&mut expr, range, excluded_range);
            }
            builder.redirect_range_references(&mut expr, item, old_range);
            Ok(expr)
        };
        let condition = match &conflict.where_clause {
            None => None,
            Some(expr) => {
                let mut conjuncts = Vec::new();
                crate::planner::conditions::clause::split_conjuncts(
                    rewrite(self, expr.clone())?,
                    &mut conjuncts,
                );
                self.compile_filter(&conjuncts)?
            }
        };
        let (mut assigned_columns, mut values) = (Vec::new(), Vec::new());
        for entry in &conflict.set {
            values.push(rewrite(self, entry.expr.clone())?);
            assigned_columns.push((entry.target_attno, self.new_slot()));
        }
        let assignment_program =
            self.compile_all_into(values.iter().zip(assigned_columns.iter().map(|(_, slot)| *slot)))?;
        let system_columns = self.system_columns(old_range);
        Ok(OnConflictPlan {
            arbiters,
            update: Some(ConflictUpdate {
                excluded_row_slots: RowSlots(excluded),
                system_columns,
                condition,
                assignment_program,
                assigned_columns,
            }),
        })
    }
}

/// Returns the arbiter indexes, plus any index that enforces the same constraint as one of them. REINDEX CONCURRENTLY
/// temporarily keeps such a duplicate, and a concurrent insert may reach it first.
fn with_equivalent_indexes(arbiters: &[usize], indexes: &[IndexMaintenance]) -> Vec<usize> {
    let is_twin = |at: usize, of: usize| {
        !indexes[at].index.valid && have_equivalent_uniqueness(&indexes[at].index, &indexes[of].index)
    };
    (0..indexes.len()).filter(|&at| arbiters.iter().any(|&of| at == of || is_twin(at, of))).collect()
}

/// Whether both are unique indexes that reject the same rows at the same time.
fn have_equivalent_uniqueness(one: &IndexInfo, other: &IndexInfo) -> bool {
    let kind =
        |index: &IndexInfo| (index.unique, index.immediate, index.nulls_not_distinct, index.key_column_count);
    let key =
        |column: &IndexColumn| (column.attno, column.expr_text.clone(), column.family, column.collation);
    one.unique
        && kind(one) == kind(other)
        && one.columns.iter().zip(&other.columns).take(one.key_column_count).all(|(a, b)| key(a) == key(b))
        && match (&one.predicate, &other.predicate) {
            (Some(a), Some(b)) => redoubt_analyze::equal::exprs_equal(a, b),
            (a, b) => a.is_none() && b.is_none(),
        }
}
