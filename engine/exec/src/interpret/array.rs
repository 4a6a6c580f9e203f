//! Arrays: construction, subscripts, `op ANY|ALL`, element casts.

use super::Interpreter;
use super::elements::{ArrayCache, compare_with_elements};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, CallContext, Datum, Dimension, JsonbRef, fixed_length_array_element};
use redoubt_plan::Slot;
use redoubt_plan::program::{ArrayCast, ArrayOp, SubscriptOp};
use std::sync::Arc;

/// Builds the value of an `ARRAY[...]` expression.
///
/// # Errors
/// `2202E` for sub-arrays with different dimensions.
pub fn make_array(elements: &[Datum], element_type: u32, multidim: bool) -> PgResult<Datum> {
    if !multidim {
        return Ok(Datum::Array(Arc::new(ArrayValue::from_elems(element_type, elements.to_vec()))));
    }
    let mut inner: Option<Vec<Dimension>> = None;
    let (mut elems, mut count) = (Vec::new(), 0);
    for element in elements {
        let sub = match element {
            // NULL and empty sub-arrays count as empty ones.
            Datum::Null => None,
            Datum::Array(array) => Some(array).filter(|array| array.ndim() > 0),
            other => return Err(other.type_mismatch_error("array")),
        };
        let dims: Vec<Dimension> = sub.map(|array| array.dims.to_vec()).unwrap_or_default();
        match &inner {
            None => inner = Some(dims),
            Some(known) if *known == dims => {}
            Some(_) => {
                return Err(PgError::new(
                    code::ARRAY_SUBSCRIPT_ERROR,
                    "multidimensional arrays must have array expressions with matching dimensions",
                ));
            }
        }
        if let Some(array) = sub {
            redoubt_functions::limits::reserve_elements(&mut elems, array.elems.len())?;
            elems.extend(array.elems.iter().cloned());
        }
        count += 1;
    }
    let inner = inner.unwrap_or_default();
    if inner.is_empty() {
        return Ok(Datum::Array(Arc::new(ArrayValue::empty(element_type))));
    }
    let mut dims = vec![Dimension { len: count, lower_bound: 1 }];
    dims.extend(inner);
    Ok(Datum::Array(Arc::new(ArrayValue::with_dims(element_type, &dims, elems)?)))
}

/// Copies `a[i]` if the array has that element. Otherwise does nothing and returns false.
#[inline(never)]
pub(super) fn try_copy_element(frame: &mut [Datum], op: &SubscriptOp) -> bool {
    let ([(None, Some(index))], false) = (&op.indexes[..], op.slice) else { return false };
    let Ok([Datum::Array(array), Datum::Int4(index), out]) =
        frame.get_disjoint_mut([op.container.index(), index.index(), op.out.index()])
    else {
        return false;
    };
    array.get(&[*index]).map(|element| out.set_to_clone(element)).is_some()
}

/// Evaluates `a[i]` or `a[i:j]`.
///
/// # Errors
/// `0A000` for a slice of a value that is not an array.
pub fn eval_subscript<'v>(op: &SubscriptOp, value_of: impl Fn(Slot) -> &'v Datum) -> PgResult<Datum> {
    let container = value_of(op.container);
    let array = match container {
        Datum::Null => return Ok(Datum::Null),
        Datum::Array(array) => array,
        value @ Datum::Extension { .. } => {
            let subscript = op.extension.ok_or_else(|| value.type_mismatch_error("array"))?;
            return match op.indexes[0].1.map(&value_of) {
                Some(Datum::Text(key)) => (subscript.fetch)(value, key),
                _ => Ok(Datum::Null),
            };
        }
        Datum::Jsonb(value) => return jsonb_subscript(value.root(), op, value_of),
        _ if op.slice => return Err(fixed_length_slice_error()),
        fixed => {
            return match op.indexes[..] {
                [(_, Some(index))] => match value_of(index) {
                    Datum::Null => Ok(Datum::Null),
                    index => Ok(fixed_length_array_element(fixed, index.as_int4()?)?.unwrap_or(Datum::Null)),
                },
                _ => Ok(Datum::Null),
            };
        }
    };
    if let ([(None, Some(index))], false) = (&op.indexes[..], op.slice)
        && let Datum::Int4(index) = value_of(*index)
    {
        return Ok(array.get(&[*index]).cloned().unwrap_or(Datum::Null));
    }
    let subscript = |slot: Option<Slot>| -> PgResult<Option<Option<i32>>> {
        match slot.map(&value_of) {
            None => Ok(None),
            Some(Datum::Null) => Ok(Some(None)),
            Some(Datum::Int4(value)) => Ok(Some(Some(*value))),
            Some(other) => Err(other.type_mismatch_error("int4")),
        }
    };
    let mut bounds = Vec::with_capacity(op.indexes.len());
    for (lower, upper) in &op.indexes {
        let (lower, upper) = (subscript(*lower)?, subscript(*upper)?);
        if lower == Some(None) || upper == Some(None) {
            return Ok(Datum::Null);
        }
        bounds.push((lower.flatten(), upper.flatten()));
    }
    if op.slice {
        return Ok(Datum::Array(Arc::new(redoubt_functions::slice(array, &bounds)?)));
    }
    let subscripts: Vec<i32> = bounds.into_iter().filter_map(|(_, upper)| upper).collect();
    Ok(array.get(&subscripts).cloned().unwrap_or(Datum::Null))
}

/// Evaluates `j['a'][0]`. Returns NULL if the path does not exist.
fn jsonb_subscript<'v>(
    value: JsonbRef<'_>,
    op: &SubscriptOp,
    value_of: impl Fn(Slot) -> &'v Datum,
) -> PgResult<Datum> {
    let mut found = value;
    for (_, index) in &op.indexes {
        let part = match index.map(&value_of) {
            Some(Datum::Int4(index)) if found.is_array() => found.element(*index),
            Some(Datum::Int4(index)) => found.follow_path_step(&index.to_string()),
            Some(Datum::Text(key)) => found.follow_path_step(key),
            _ => None,
        };
        let Some(part) = part else { return Ok(Datum::Null) };
        found = part;
    }
    found.to_value().map(Datum::Jsonb)
}

/// Returns the `0A000` error for slicing a fixed-length array, with PostgreSQL's message.
pub(super) fn fixed_length_slice_error() -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, "slices of fixed-length arrays not implemented")
}

/// Evaluates `scalar op ANY|ALL (array)`.
pub(super) fn eval_any_all(
    op: &ArrayOp,
    context: &CallContext<'_>,
    frame: &[Datum],
    caches: &mut [Option<ArrayCache>],
) -> PgResult<Datum> {
    let (scalar, array) = (&frame[op.args.index()], &frame[op.array.index()]);
    let set = op.hashed.and_then(|(type_oid, cache)| {
        ArrayCache::cached_set_for_search(&mut caches[cache as usize], type_oid, array)
    });
    compare_with_elements(op, context, scalar, array, set)
}

/// Casts every element of an array.
pub(super) fn cast_elements<'a>(interpreter: &mut impl Interpreter<'a>, cast: &ArrayCast) -> PgResult<Datum> {
    let array = match &interpreter.frame_and_caches().0[cast.arg.index()] {
        Datum::Null => return Ok(Datum::Null),
        Datum::Array(array) => array.clone(),
        other => return Err(other.type_mismatch_error("array")),
    };
    let mut elems = Vec::with_capacity(array.elems.len());
    for element in &array.elems {
        interpreter.frame_and_caches().0[cast.element_slot.index()] = element.clone();
        interpreter.run_steps(&cast.cast.program.steps, 0)?;
        elems.push(interpreter.frame_and_caches().0[cast.cast.slot.index()].clone());
    }
    Ok(Datum::Array(Arc::new(ArrayValue {
        elem_type: cast.element_type,
        // An empty `oidvector` has one dimension, but an empty array has none.
        dims: if elems.is_empty() { Default::default() } else { array.dims.clone() },
        elems,
    })))
}
