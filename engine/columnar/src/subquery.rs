//! Uncorrelated subqueries in expressions, whose result is a value or the rows that ANY and ALL compare with.
//!
//! They run before the subtree. The row executor might never evaluate a subquery, so its error is raised only if a row
//! reaches it.

mod compared;
mod set;

pub(crate) use set::MAX_KEYS;

use crate::evaluate::{Column, Surroundings};
use crate::repr::Repr;
use crate::steps::by_rows;
use compared::Compared;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{OffloadedRows, make_array};
use redoubt_functions::{Datum, Oid, limits};
use redoubt_plan::Slot;
use redoubt_plan::subplan::{SubPlan, SubPlanKind};
use serde::{Deserialize, Serialize};
use set::Set;

type HashSet<T> = std::collections::HashSet<T, hashbrown::DefaultHashBuilder>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    Value(#[serde(with = "crate::distributed::stored")] Datum),
    Set(Set),
    Compared(Compared),
}

/// Reads a subquery's rows and tracks the memory that its result uses.
pub(crate) struct Reading<'a> {
    pub rows: &'a mut dyn OffloadedRows,
    pub frame: Vec<Datum>,
    /// The memory that the result may still use.
    pub memory_bytes: usize,
}

impl Reading<'_> {
    fn next(&mut self) -> PgResult<bool> {
        self.rows.next(&mut self.frame)
    }

    fn get(&self, slot: Slot) -> &Datum {
        &self.frame[slot.index()]
    }

    fn keep(&mut self, bytes: usize) -> PgResult<()> {
        let left = self.memory_bytes.checked_sub(bytes);
        self.memory_bytes = left.ok_or_else(|| PgError::new(code::OUT_OF_MEMORY, "out of memory"))?;
        Ok(())
    }

    /// Builds the result from the subquery's single row. Returns NULL if there is no row, and an error if there are
    /// several.
    fn only(&mut self, answer: impl FnOnce(&Self) -> PgResult<Answer>) -> PgResult<Answer> {
        if !self.next()? {
            return Ok(Answer::Value(Datum::Null));
        }
        let answer = answer(self)?;
        if self.next()? {
            let message = "more than one row returned by a subquery used as an expression";
            return Err(PgError::new(code::CARDINALITY_VIOLATION, message));
        }
        Ok(answer)
    }

    fn array(&mut self, column: Slot, element_type: Oid, multidim: bool) -> PgResult<Datum> {
        let mut elements = Vec::new();
        while self.next()? {
            // Counted twice, because the array is a copy of the elements.
            self.keep(2 * size_of::<Datum>() + self.get(column).payload_bytes())?;
            limits::reserve_elements(&mut elements, 1)?;
            elements.push(self.get(column).clone());
        }
        make_array(&elements, element_type, multidim)
    }
}

/// Whether the row executor stops reading a subquery once the result is known, and so might never reach a row that
/// fails.
pub(crate) fn is_read_in_part(kind: &SubPlanKind) -> bool {
    matches!(kind, SubPlanKind::Exists | SubPlanKind::Quantified { .. })
}

impl Answer {
    pub(crate) fn of(subplan: &SubPlan, mut rows: Reading<'_>) -> PgResult<Answer> {
        let columns = &subplan.columns;
        match &subplan.kind {
            SubPlanKind::Exists => Ok(Answer::Value(Datum::Bool(rows.next()?))),
            SubPlanKind::Scalar => rows.only(|row| Ok(Answer::Value(row.get(columns[0]).clone()))),
            &SubPlanKind::Array { element_type, multidim } => {
                rows.array(columns[0], element_type, multidim).map(Answer::Value)
            }
            SubPlanKind::HashedAny { keys, .. } => {
                Ok(Set::of(keys, &mut rows)?.map_or(Answer::Value(Datum::Bool(false)), Answer::Set))
            }
            SubPlanKind::RowCompare { left_slots, test, .. } => rows.only(|row| {
                let mut compared = Compared::new(true, left_slots, columns, test);
                compared.add(row)?;
                Ok(Answer::Compared(compared))
            }),
            SubPlanKind::Quantified { any, left_slots, test, .. } => {
                Compared::new(*any, left_slots, columns, test).with_all(&mut rows).map(Answer::Compared)
            }
        }
    }

    /// Returns the value of the subquery expression for each row of the left-hand operands.
    pub(crate) fn apply(&self, around: &Surroundings, lefts: &[Column], rows: usize) -> PgResult<Column> {
        match self {
            Answer::Value(value) => Ok(Column::Same(value.clone())),
            Answer::Set(set) => {
                let mut scratch = Vec::new();
                by_rows(Repr::Bool, lefts, rows, |values| set.has(values, &mut scratch))
            }
            Answer::Compared(compared) => compared.apply(around, lefts, rows),
        }
    }
}
