//! Operations on composite values.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Env, Oid, RecordValue, types};
use redoubt_plan::Slot;
use redoubt_plan::program::MakeRow;
use std::sync::Arc;

/// Evaluates IS NULL (all fields are NULL) or, if `negated`, IS NOT NULL (no field is). Nested rows are not examined
/// field by field.
pub(super) fn eval_null_test(value: &Datum, negated: bool) -> bool {
    match value {
        Datum::Record(record) => record
            .fields
            .iter()
            .zip(record.desc.attrs.iter())
            .filter(|(_, attr)| !attr.dropped)
            .all(|(field, _)| field.is_null() != negated),
        other => other.is_null() != negated,
    }
}

/// Copies a field if it exists and has the type that the plan expects. Otherwise does nothing and returns false.
#[inline(never)]
pub(super) fn try_copy_field(frame: &mut [Datum], row: Slot, field: i16, ty: (Oid, i32), out: Slot) -> bool {
    let Ok([Datum::Record(row), out]) = frame.get_disjoint_mut([row.index(), out.index()]) else {
        return false;
    };
    let at = field as usize - 1;
    let Some(value) = row.field_if_type_matches(at, ty).filter(|_| !row.desc.attrs[at].dropped) else {
        return false;
    };
    out.set_to_clone(value);
    true
}

/// Returns a field by attribute number.
pub(super) fn get_field(value: &Datum, field: i16, ty: (Oid, i32), env: &dyn Env) -> PgResult<Datum> {
    match value {
        Datum::Null => Ok(Datum::Null),
        Datum::Record(record) if record.type_oid == types::RECORD && field as usize > record.fields.len() => {
            Err(PgError::new(
                code::DATATYPE_MISMATCH,
                format!("attribute {field} of type record has been dropped or does not exist"),
            ))
        }
        Datum::Record(record) => {
            check_column_not_dropped(record, field as usize - 1, env)?;
            record.field_as_type(field as usize - 1, ty, env)
        }
        other => Err(other.type_mismatch_error("record")),
    }
}

/// Fails if a column of a row value's type was dropped or replaced between two events: building the row value, and
/// planning the expression that reads it. The events may have happened in either order. Returning NULL for such a
/// column would be wrong.
#[inline]
pub(crate) fn check_column_not_dropped(row: &RecordValue, at: usize, env: &dyn Env) -> PgResult<()> {
    let own = row.desc.attrs.get(at);
    if own.is_some_and(|column| !column.dropped) || matches!(row.type_oid, 0 | types::RECORD) {
        return Ok(());
    }
    let known = env.composite_desc(row.type_oid)?;
    let Some(column) = known.attrs.get(at).filter(|column| !column.dropped) else { return Ok(()) };
    let is_lost = |earlier: &usize| known.attrs[*earlier].dropped && !row.fields[*earlier].is_null();
    let dropped = if own.is_some() { Some(at) } else { row.desc.position(&column.name).filter(is_lost) };
    let Some(dropped) = dropped else { return Ok(()) };
    let message =
        format!("attribute {} of type {} has been dropped", dropped + 1, env.type_name(row.type_oid, -1)?);
    Err(PgError::new(code::DATATYPE_MISMATCH, message))
}

/// Builds a row value from its fields' slots.
pub(super) fn make_row(make: &MakeRow, frame: &[Datum]) -> Datum {
    let fields =
        &frame[make.first_field_slot.index()..make.first_field_slot.index() + make.field_count as usize];
    let mut fields: Vec<Datum> = fields.to_vec();
    fields.resize(make.desc.len(), Datum::Null);
    Datum::Record(Arc::new(RecordValue {
        type_oid: make.type_oid,
        desc: make.desc.clone(),
        fields: fields.into(),
    }))
}
