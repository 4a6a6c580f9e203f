//! Subqueries in expressions that do not depend on the row: a value, or the set that IN looks into.
//!
//! They run before the subtree does. The row executor might never come to one, so its error counts only when a row does.

use crate::evaluate::Column;
use crate::repr::Repr;
use crate::steps::by_rows;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::OffloadedRows;
use redoubt_functions::Datum;
use redoubt_plan::subplan::{SubPlan, SubPlanKind};
use serde::{Deserialize, Serialize};

type HashSet<T> = std::collections::HashSet<T, hashbrown::DefaultHashBuilder>;

/// What a member of a set takes beside its text.
const MEMBER_BYTES: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    Value(#[serde(with = "crate::distributed::stored")] Datum),
    Set { integers: HashSet<i64>, texts: HashSet<Box<str>>, has_null: bool },
}

impl Answer {
    /// Reads a subquery's rows.
    pub(crate) fn of(
        subplan: &SubPlan,
        rows: &mut dyn OffloadedRows,
        frame: &mut [Datum],
        mut memory_bytes: usize,
    ) -> PgResult<Answer> {
        let SubPlanKind::HashedAny { keys, .. } = &subplan.kind else {
            if !rows.next(frame)? {
                return Ok(Answer::Value(Datum::Null));
            }
            let value = frame[subplan.columns[0].index()].clone();
            let message = "more than one row returned by a subquery used as an expression";
            return if rows.next(frame)? {
                Err(PgError::new(code::CARDINALITY_VIOLATION, message))
            } else {
                Ok(Answer::Value(value))
            };
        };
        let (mut integers, mut texts, mut has_null) = (HashSet::default(), HashSet::default(), false);
        while rows.next(frame)? {
            let value = &frame[keys[0].right.index()];
            let is_new = match value {
                Datum::Null => !std::mem::replace(&mut has_null, true),
                Datum::Text(text) => texts.insert(Box::from(&**text)),
                other => integers.insert(integer(other)?),
            };
            let left = memory_bytes.checked_sub(usize::from(is_new) * (MEMBER_BYTES + value.payload_bytes()));
            memory_bytes = left.ok_or_else(|| PgError::new(code::OUT_OF_MEMORY, "out of memory"))?;
        }
        let is_empty = integers.is_empty() && texts.is_empty() && !has_null;
        Ok(if is_empty {
            Answer::Value(Datum::Bool(false))
        } else {
            Answer::Set { integers, texts, has_null }
        })
    }

    pub(crate) fn apply(&self, operands: &[Column], rows: usize) -> PgResult<Column> {
        match self {
            Answer::Value(value) => Ok(Column::Same(value.clone())),
            Answer::Set { integers, texts, has_null } => by_rows(Repr::Bool, operands, rows, |values| {
                let is_in = match &values[0] {
                    Datum::Null => return Ok(Datum::Null),
                    Datum::Text(text) => texts.contains(&**text),
                    other => integers.contains(&integer(other)?),
                };
                Ok(if is_in || !has_null { Datum::Bool(is_in) } else { Datum::Null })
            }),
        }
    }
}

fn integer(datum: &Datum) -> PgResult<i64> {
    match *datum {
        Datum::Int2(value) => Ok(value.into()),
        Datum::Int4(value) => Ok(value.into()),
        Datum::Int8(value) => Ok(value),
        _ => Err(datum.mismatch("integer")),
    }
}
