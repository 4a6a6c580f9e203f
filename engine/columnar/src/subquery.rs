//! Uncorrelated subqueries in expressions, whose result is a value or the rows that ANY and ALL compare with.
//!
//! They run before the offloaded subtree starts. The row executor might never have evaluated a subquery, so an error
//! from one is raised only if a row needs its result.

mod quantified;
mod set;

pub(crate) use set::MAX_KEY_COLUMNS;

use crate::evaluate::{Column, EvalContext};
use crate::repr::ArrowRepr;
use crate::steps::compute_row_by_row;
use quantified::QuantifiedComparison;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{OffloadedRows, make_array};
use redoubt_functions::{Datum, Oid, limits};
use redoubt_plan::Slot;
use redoubt_plan::subplan::{SubPlan, SubPlanKind};
use serde::{Deserialize, Serialize};
use set::InSubquerySet;

type HashSet<T> = std::collections::HashSet<T, hashbrown::DefaultHashBuilder>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum SubqueryResult {
    Value(#[serde(with = "crate::distributed::stored")] Datum),
    Set(InSubquerySet),
    Compared(QuantifiedComparison),
}

/// Reads a subquery's rows and tracks the memory that its result uses.
pub(crate) struct SubqueryReader<'a> {
    pub rows: &'a mut dyn OffloadedRows,
    pub frame: Vec<Datum>,
    /// The memory that the result may still use.
    pub memory_left_bytes: usize,
}

impl SubqueryReader<'_> {
    fn next(&mut self) -> PgResult<bool> {
        self.rows.next(&mut self.frame)
    }

    fn get(&self, slot: Slot) -> &Datum {
        &self.frame[slot.index()]
    }

    fn charge_memory(&mut self, bytes: usize) -> PgResult<()> {
        let left = self.memory_left_bytes.checked_sub(bytes);
        self.memory_left_bytes = left.ok_or_else(|| PgError::new(code::OUT_OF_MEMORY, "out of memory"))?;
        Ok(())
    }

    /// Builds the result from the subquery's single row. Returns NULL if there is no row, and an error if there are
    /// several.
    fn read_single_row(
        &mut self,
        make_result: impl FnOnce(&Self) -> PgResult<SubqueryResult>,
    ) -> PgResult<SubqueryResult> {
        if !self.next()? {
            return Ok(SubqueryResult::Value(Datum::Null));
        }
        let answer = make_result(self)?;
        if self.next()? {
            let message = "more than one row returned by a subquery used as an expression";
            return Err(PgError::new(code::CARDINALITY_VIOLATION, message));
        }
        Ok(answer)
    }

    fn read_array(&mut self, column: Slot, element_type: Oid, multidim: bool) -> PgResult<Datum> {
        let mut elements = Vec::new();
        while self.next()? {
            // Counted twice, because the array is a copy of the elements.
            self.charge_memory(2 * size_of::<Datum>() + self.get(column).payload_bytes())?;
            limits::reserve_elements(&mut elements, 1)?;
            elements.push(self.get(column).clone());
        }
        make_array(&elements, element_type, multidim)
    }
}

/// Whether the row executor stops reading a subquery once the result is known, and so might never reach a row that
/// fails.
pub(crate) fn can_stop_early(kind: &SubPlanKind) -> bool {
    matches!(kind, SubPlanKind::Exists | SubPlanKind::Quantified { .. })
}

impl SubqueryResult {
    pub(crate) fn from_rows(subplan: &SubPlan, mut rows: SubqueryReader<'_>) -> PgResult<SubqueryResult> {
        let columns = &subplan.columns;
        match &subplan.kind {
            SubPlanKind::Exists => Ok(SubqueryResult::Value(Datum::Bool(rows.next()?))),
            SubPlanKind::Scalar => {
                rows.read_single_row(|row| Ok(SubqueryResult::Value(row.get(columns[0]).clone())))
            }
            &SubPlanKind::Array { element_type, multidim } => {
                rows.read_array(columns[0], element_type, multidim).map(SubqueryResult::Value)
            }
            SubPlanKind::HashedAny { keys, .. } => Ok(InSubquerySet::from_rows(keys, &mut rows)?
                .map_or(SubqueryResult::Value(Datum::Bool(false)), SubqueryResult::Set)),
            SubPlanKind::RowCompare { left_slots, test, .. } => rows.read_single_row(|row| {
                let mut compared = QuantifiedComparison::new(true, left_slots, columns, test);
                compared.add_row(row)?;
                Ok(SubqueryResult::Compared(compared))
            }),
            SubPlanKind::Quantified { is_any, left_slots, test, .. } => {
                QuantifiedComparison::new(*is_any, left_slots, columns, test)
                    .read_distinct_rows(&mut rows)
                    .map(SubqueryResult::Compared)
            }
        }
    }

    /// Returns the value of the subquery expression for each row of the left-hand operands.
    pub(crate) fn evaluate(
        &self,
        eval_context: &EvalContext,
        left_operands: &[Column],
        rows: usize,
    ) -> PgResult<Column> {
        match self {
            SubqueryResult::Value(value) => Ok(Column::Constant(value.clone())),
            SubqueryResult::Set(set) => {
                let mut scratch = Vec::new();
                compute_row_by_row(ArrowRepr::Bool, left_operands, rows, |values| {
                    set.contains(values, &mut scratch)
                })
            }
            SubqueryResult::Compared(compared) => compared.evaluate(eval_context, left_operands, rows),
        }
    }
}
