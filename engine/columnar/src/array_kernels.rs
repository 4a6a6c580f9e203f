//! Array operators that run over the bytes of a column without making datums. Every value has exactly one stored form,
//! so elements of types whose equal values are identical can be compared as bytes.
//!
//! A kernel returns `None` for damaged bytes, and leaves it to the scalar function to report them.

use crate::evaluate::Column;
use crate::repr::{ArrowRepr, ColumnBuilder};
use arrow::array::{Array, ArrayRef, AsArray, BooleanBuilder, Int32Builder};
use redoubt_access::value::{StoredArray, encode};
use redoubt_functions::compare::eq_bytes;
use redoubt_functions::{ArrayValue, Datum, Oid, types};
use std::sync::Arc;

const LENGTH_OID: Oid = 2176;
const CARDINALITY_OID: Oid = 3179;
const OVERLAP_OID: Oid = 2747;
const CONTAINS_OID: Oid = 2748;
const CONTAINED_OID: Oid = 2749;

/// The types whose equal values are identical, each with its equality function. No collation that DataFusion accepts is
/// nondeterministic.
const BYTEWISE_EQUALITIES: [(Oid, Oid); 7] = [
    (types::INT2, 63),
    (types::INT4, 65),
    (types::INT8, 467),
    (types::TEXT, 67),
    (types::VARCHAR, 67),
    (types::DATE, 1086),
    (types::UUID, 2956),
];

/// Evaluates a function call with a kernel. Returns `None` if there is no kernel for it.
pub(crate) fn call_function(proc_oid: Oid, operands: &[Column]) -> Option<Column> {
    use Column::{Constant, PerRow};
    match (proc_oid, operands) {
        (CARDINALITY_OID, [PerRow(ArrowRepr::Encoded, arrays)]) => {
            measure(arrays, |array| Some(array.element_count as i32))
        }
        (LENGTH_OID, [PerRow(ArrowRepr::Encoded, arrays), Constant(Datum::Int4(number @ 1..))]) => {
            measure(arrays, |array| Some(array.dimensions().nth(*number as usize - 1)?.len))
        }
        (
            OVERLAP_OID..=CONTAINED_OID,
            [PerRow(ArrowRepr::Encoded, arrays), Constant(Datum::Array(other))],
        ) => compare_sets(proc_oid, arrays, other),
        (
            OVERLAP_OID..=CONTAINED_OID,
            [Constant(Datum::Array(other)), PerRow(ArrowRepr::Encoded, arrays)],
        ) => {
            let commuted = match proc_oid {
                CONTAINS_OID => CONTAINED_OID,
                CONTAINED_OID => CONTAINS_OID,
                symmetric => symmetric,
            };
            compare_sets(commuted, arrays, other)
        }
        _ => None,
    }
}

/// Evaluates `constant = ANY (column)`.
pub(crate) fn equals_any(proc_oid: Oid, operands: &[Column]) -> Option<Column> {
    let [Column::Constant(value), Column::PerRow(ArrowRepr::Encoded, arrays)] = operands else { return None };
    let wanted = stored_form(value).filter(|_| !value.is_null())?;
    test_each(arrays, |mut array| {
        BYTEWISE_EQUALITIES.contains(&(array.elem_type, proc_oid)).then_some(())?;
        let mut truth = Some(false);
        for _ in 0..array.element_count {
            match array.elements.next_non_null_bytes().ok()? {
                Some(element) if eq_bytes(element, &wanted) => return Some(Some(true)),
                Some(_) => {}
                None => truth = None,
            }
        }
        Some(truth)
    })
}

/// Evaluates `column[constant]`.
pub(crate) fn subscript(operands: &[Column], result: ArrowRepr) -> Option<Column> {
    let [Column::PerRow(ArrowRepr::Encoded, arrays), Column::Constant(Datum::Int4(index))] = operands else {
        return None;
    };
    let mut elements = ColumnBuilder::new(result, arrays.len());
    for_each_array(arrays, |array| {
        let offset = array.as_ref().filter(|array| array.dimensions().len() == 1).and_then(|array| {
            let offset = i64::from(*index) - i64::from(array.dimensions().next()?.lower_bound);
            usize::try_from(offset).ok().filter(|offset| *offset < array.element_count)
        });
        match array.zip(offset) {
            Some((mut array, offset)) => {
                array.elements.skip_many(offset).ok()?;
                elements.push_heap_encoded(&mut array.elements).ok()?;
            }
            None => elements.push_null(),
        }
        Some(())
    })?;
    Some(Column::PerRow(result, elements.finish()))
}

/// Evaluates `&&`, `@>` or `<@` with a constant on the right.
fn compare_sets(proc_oid: Oid, arrays: &ArrayRef, other: &ArrayValue) -> Option<Column> {
    /// Up to this many elements, a linear search is faster than a binary one.
    const MAX_ELEMENTS_TO_SCAN: usize = 8;
    BYTEWISE_EQUALITIES.iter().find(|(type_oid, _)| *type_oid == other.elem_type)?;
    let present = other.elems.iter().filter(|element| !element.is_null());
    let mut set = present.map(stored_form).collect::<Option<Vec<_>>>()?;
    set.sort_unstable();
    set.dedup();
    let position = |element: &[u8]| match set.len() {
        ..=MAX_ELEMENTS_TO_SCAN => set.iter().position(|member| eq_bytes(member, element)),
        _ => set.binary_search_by(|member| member[..].cmp(element)).ok(),
    };
    let (mut last_row_of_member, mut row, has_nulls) = (vec![0; set.len()], 0, other.has_nulls());
    test_each(arrays, |mut array| {
        (array.elem_type == other.elem_type).then_some(())?;
        row += 1;
        let mut members_found = 0;
        for _ in 0..array.element_count {
            match (position(array.elements.next_stored_bytes().ok()?), proc_oid) {
                (Some(_), OVERLAP_OID) => return Some(Some(true)),
                (None, CONTAINED_OID) => return Some(Some(false)),
                (Some(at), _) => {
                    members_found += usize::from(std::mem::replace(&mut last_row_of_member[at], row) != row)
                }
                (None, _) => {}
            }
        }
        Some(Some(
            proc_oid == CONTAINED_OID || proc_oid == CONTAINS_OID && !has_nulls && members_found == set.len(),
        ))
    })
}

fn stored_form(value: &Datum) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    encode(value, &mut bytes).ok().map(|()| bytes)
}

fn measure(arrays: &ArrayRef, size_of: impl Fn(StoredArray<'_>) -> Option<i32>) -> Option<Column> {
    let mut sizes = Int32Builder::with_capacity(arrays.len());
    for_each_array(arrays, |array| {
        sizes.append_option(array.and_then(&size_of));
        Some(())
    })?;
    Some(Column::PerRow(ArrowRepr::Int4, Arc::new(sizes.finish())))
}

/// Applies a test that returns SQL's truth value, or `None` to give up.
fn test_each(
    arrays: &ArrayRef,
    mut test: impl FnMut(StoredArray<'_>) -> Option<Option<bool>>,
) -> Option<Column> {
    let mut truths = BooleanBuilder::with_capacity(arrays.len());
    for_each_array(arrays, |array| {
        array.map_or(Some(None), &mut test).map(|truth| truths.append_option(truth))
    })?;
    Some(Column::PerRow(ArrowRepr::Bool, Arc::new(truths.finish())))
}

#[inline]
fn for_each_array(
    arrays: &ArrayRef,
    mut each: impl FnMut(Option<StoredArray<'_>>) -> Option<()>,
) -> Option<()> {
    arrays
        .as_binary::<i64>()
        .iter()
        .try_for_each(|stored| each(stored.map(StoredArray::new).transpose().ok()?))
}
