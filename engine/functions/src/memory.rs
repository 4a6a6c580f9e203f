//! Checks that keep the memory used by values within the server's memory limit (`docs/limits.md`).

pub use redoubt_interrupts::memory::*;

use crate::Datum;
use redoubt_error::PgResult;

/// Reserves memory for the copies that a function may make of a value. The payloads of array elements and row fields
/// are not included: code that processes them checks memory after each one.
///
/// # Errors
/// Fails if the memory limit does not allow it.
#[inline]
pub fn reserve_memory_for_copies(value: &Datum) -> PgResult<()> {
    reserve_memory_for_copying(match value {
        Datum::Text(text) => text.len(),
        Datum::Bytea(bytes) | Datum::Extension { bytes, .. } => bytes.len(),
        Datum::Bit(bits) => bits.bytes.len(),
        Datum::Array(array) => array.elems.len() * size_of::<Datum>(),
        _ => 0,
    })
}

/// Appends a row to an in-memory list, checking the memory limit.
///
/// # Errors
/// Fails if the memory limit does not allow it.
pub fn push_row_checked(rows: &mut Vec<Vec<Datum>>, row: &[Datum]) -> PgResult<()> {
    check_memory_limit()?;
    reserve_for_growth(rows, rows.capacity(), 1)?;
    rows.push(row.to_vec());
    Ok(())
}

/// Appends a value to an in-memory list, checking the memory limit.
///
/// # Errors
/// Fails if the memory limit does not allow it.
pub fn push_value_checked(values: &mut Vec<Datum>, value: Datum) -> PgResult<()> {
    check_memory_limit()?;
    reserve_for_growth(values, values.capacity(), 1)?;
    values.push(value);
    Ok(())
}

/// Reserves memory for `more` items of a vector, plus a copy of the existing items if it has to be reallocated.
///
/// # Errors
/// Fails if the memory limit does not allow it.
#[inline]
pub fn reserve_for_growth<T>(items: &[T], capacity: usize, more: usize) -> PgResult<()> {
    let moved = if items.len() + more > capacity { items.len() } else { 0 };
    check_allocation((moved + more) * size_of::<T>())
}
