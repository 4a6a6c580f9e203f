//! Keeping values within the server's memory limit (`docs/limits.md`).

pub use redoubt_interrupts::memory::*;

use crate::Datum;
use redoubt_error::PgResult;

/// [`reserve_copies`] of a value. What handles the elements of an array or the fields of a row checks after each.
///
/// # Errors
/// As [`reserve_copies`].
#[inline]
pub fn reserve_copies_of(value: &Datum) -> PgResult<()> {
    reserve_copies(match value {
        Datum::Text(text) => text.len(),
        Datum::Bytea(bytes) | Datum::Extension { bytes, .. } => bytes.len(),
        Datum::Bit(bits) => bits.bytes.len(),
        Datum::Array(array) => array.elems.len() * size_of::<Datum>(),
        _ => 0,
    })
}

/// Adds a row to those that are kept in memory.
///
/// # Errors
/// As [`claim`].
pub fn keep_row(rows: &mut Vec<Vec<Datum>>, row: &[Datum]) -> PgResult<()> {
    check()?;
    claim_growth(rows, rows.capacity(), 1)?;
    rows.push(row.to_vec());
    Ok(())
}

/// The same for a value.
///
/// # Errors
/// As [`claim`].
pub fn keep_value(values: &mut Vec<Datum>, value: Datum) -> PgResult<()> {
    check()?;
    claim_growth(values, values.capacity(), 1)?;
    values.push(value);
    Ok(())
}

/// Claims `more` items of a vector, and a copy of the others if it has to move.
///
/// # Errors
/// As [`claim`].
#[inline]
pub fn claim_growth<T>(items: &[T], capacity: usize, more: usize) -> PgResult<()> {
    let moved = if items.len() + more > capacity { items.len() } else { 0 };
    claim((moved + more) * size_of::<T>())
}
