//! Assignments to part of a value: an element, a slice or a field.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{
    ArrayValue, Datum, Env, JsonbRef, RecordValue, assign_element, assign_fixed_element, assign_jsonb,
    assign_slice,
};
use redoubt_plan::Slot;
use redoubt_plan::program::{AssignmentTarget, PartialAssignOp, SubscriptContainer};
use std::sync::Arc;

/// The subscripts of an assignment, as the slots of their lower and upper bounds.
type SubscriptSlots = [(Option<Slot>, Option<Slot>)];

/// Returns a value with one element, slice or field replaced. If the value is NULL, it first becomes a row of NULLs, an
/// empty array or an empty `jsonb`.
pub(super) fn assign_part(op: &PartialAssignOp, frame: &[Datum], env: &dyn Env) -> PgResult<Datum> {
    let (old, new) = (&frame[op.old_value.index()], &frame[op.new_part.index()]);
    match &op.part {
        AssignmentTarget::Field { field, type_oid, desc } => {
            let mut fields = match old {
                Datum::Null => vec![Datum::Null; desc.len()],
                Datum::Record(record) => record.convert_to(desc, env)?.fields.into_vec(),
                other => return Err(other.type_mismatch_error("record")),
            };
            fields[*field as usize - 1] = new.clone();
            let record = RecordValue { type_oid: *type_oid, desc: desc.clone(), fields: fields.into() };
            Ok(Datum::Record(Arc::new(record)))
        }
        AssignmentTarget::Subscript { indexes, slice, container } => match container {
            SubscriptContainer::Array(element) if *slice => {
                store_in_slice(old, *element, indexes, new, frame)
            }
            SubscriptContainer::Array(element) => {
                let empty;
                let array = match old {
                    Datum::Null => {
                        empty = ArrayValue::empty(*element);
                        &empty
                    }
                    Datum::Array(array) => array,
                    other => return Err(other.type_mismatch_error("array")),
                };
                let changed = assign_element(array, &read_subscripts(indexes, frame)?, new.clone())?;
                Ok(Datum::Array(Arc::new(changed)))
            }
            SubscriptContainer::FixedLength => {
                let subscripts = read_subscripts(indexes, frame)?;
                if *slice {
                    return Err(super::array::fixed_length_slice_error());
                }
                // Fixed-length arrays cannot store NULLs.
                if old.is_null() || new.is_null() {
                    return Ok(old.clone());
                }
                let [index] = subscripts[..] else {
                    let message = "wrong number of array subscripts";
                    return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message));
                };
                assign_fixed_element(old, index, new)
            }
            SubscriptContainer::Extension(subscript) => {
                let key = indexes[0].1.map_or(&Datum::Null, |slot| &frame[slot.index()]);
                (subscript.assign)(old, key, new)
            }
            SubscriptContainer::Jsonb => store_in_jsonb(
                old,
                indexes.iter().map(|(_, key)| key.map_or(&Datum::Null, |slot| &frame[slot.index()])),
                new,
            ),
        },
    }
}

fn null_subscript_error(what: &str) -> PgError {
    let message = format!("{what} subscript in assignment must not be null");
    PgError::new(code::NULL_VALUE_NOT_ALLOWED, message)
}

fn read_subscript_bound(slot: Option<Slot>, frame: &[Datum]) -> PgResult<Option<i32>> {
    match slot.map(|slot| &frame[slot.index()]) {
        None => Ok(None),
        Some(Datum::Null) => Err(null_subscript_error("array")),
        Some(value) => value.as_int4().map(Some),
    }
}

fn read_subscripts(indexes: &SubscriptSlots, frame: &[Datum]) -> PgResult<Vec<i32>> {
    let found: PgResult<Vec<Option<i32>>> =
        indexes.iter().map(|(_, upper)| read_subscript_bound(*upper, frame)).collect();
    Ok(found?.into_iter().flatten().collect())
}

fn store_in_slice(
    old: &Datum,
    element: u32,
    indexes: &SubscriptSlots,
    new: &Datum,
    frame: &[Datum],
) -> PgResult<Datum> {
    let bounds: PgResult<Vec<_>> = indexes
        .iter()
        .map(|(lower, upper)| {
            Ok((read_subscript_bound(*lower, frame)?, read_subscript_bound(*upper, frame)?))
        })
        .collect();
    let bounds = bounds?;
    let source = match new {
        // A NULL source has no elements to assign.
        Datum::Null if old.is_null() => return Ok(Datum::Array(Arc::new(ArrayValue::empty(element)))),
        Datum::Null => return Ok(old.clone()),
        Datum::Array(source) => source,
        other => return Err(other.type_mismatch_error("array")),
    };
    let changed = match old {
        Datum::Null => assign_slice(&ArrayValue::empty(element), &bounds, source)?,
        Datum::Array(array) => assign_slice(array, &bounds, source)?,
        other => return Err(other.type_mismatch_error("array")),
    };
    Ok(Datum::Array(Arc::new(changed)))
}

/// Returns a `jsonb` value with the part at these integer or text subscripts replaced.
///
/// # Errors
/// `22004` for a NULL subscript, `22023` for a path that passes through a scalar.
pub fn store_in_jsonb<'k>(
    old: &Datum,
    keys: impl Iterator<Item = &'k Datum>,
    new: &Datum,
) -> PgResult<Datum> {
    let mut path = Vec::new();
    let mut starts_with_index = false;
    for key in keys {
        match key {
            Datum::Int4(index) => {
                starts_with_index |= path.is_empty();
                path.push(index.to_string());
            }
            Datum::Text(key) => path.push(key.to_string()),
            _ => return Err(null_subscript_error("jsonb")),
        }
    }
    let (old, new) = (Option::<JsonbRef<'_>>::from_datum(old)?, Option::from_datum(new)?);
    assign_jsonb(old, &path, starts_with_index, new).map(Datum::Jsonb)
}
