//! Size limits for values. Code that makes a value grow calls these checks before it allocates (`docs/limits.md`).

use crate::Datum;
use crate::composite::{MAX_ARRAY_SIZE, array_size_error};
use crate::memory::{check_allocation, reserve_for_growth};
use crate::text::check_value_size;
use redoubt_error::{PgError, PgResult, code};

/// The size of the length word that PostgreSQL includes in every string's size.
const VARLENA_HEADER_BYTES: usize = 4;
/// The most memory that the parts of a `jsonb` value may take while it is being built.
const MAX_JSONB_BYTES: usize = 1 << 30;

fn out_of_memory_error(bytes: usize) -> PgError {
    PgError::new(code::OUT_OF_MEMORY, "out of memory").detail(format!("Failed on request of size {bytes}."))
}

/// Reserves capacity for more elements of an array.
///
/// # Errors
/// `54000` for too many elements, `53200` if there is not enough memory for them.
pub fn reserve_elements(elements: &mut Vec<Datum>, more: usize) -> PgResult<()> {
    let count = elements.len().saturating_add(more);
    if count > MAX_ARRAY_SIZE {
        return Err(array_size_error());
    }
    reserve_for_growth(elements, elements.capacity(), more)?;
    elements.try_reserve(more).map_err(|_| out_of_memory_error(count * size_of::<Datum>()))
}

/// Concatenates two lists of elements. Fails like [`reserve_elements`].
pub(crate) fn concat_elements(first: &[Datum], second: &[Datum]) -> PgResult<Vec<Datum>> {
    let mut elements = Vec::new();
    reserve_elements(&mut elements, first.len() + second.len())?;
    elements.extend_from_slice(first);
    elements.extend_from_slice(second);
    Ok(elements)
}

/// Checks the size limit and reserves memory for building a string of this length and then copying it into a datum.
pub(crate) fn reserve_for_string(bytes: usize) -> PgResult<()> {
    check_value_size(bytes)?;
    check_allocation(2 * bytes)
}

/// Checks the size limit and reserves memory for copying a finished string into a datum.
#[inline]
pub(crate) fn reserve_for_datum(bytes: usize) -> PgResult<()> {
    check_value_size(bytes)?;
    check_allocation(bytes)
}

/// Checks the size limit and reserves memory for reallocating a growing string. Called after each append.
#[inline]
pub(crate) fn check_and_reserve_string_growth(bytes: usize) -> PgResult<()> {
    check_value_size(bytes)?;
    crate::memory::reserve_for_realloc(bytes)
}

/// Appends to a string that will become a value, checking the size and memory limits.
pub(crate) fn push_text(text: &mut String, more: &str) -> PgResult<()> {
    let bytes = text.len() + more.len();
    check_value_size(bytes + VARLENA_HEADER_BYTES)?;
    reserve_for_growth(text.as_bytes(), text.capacity(), more.len())?;
    text.try_reserve(more.len()).map_err(|_| out_of_memory_error(bytes))?;
    text.push_str(more);
    Ok(())
}

/// Appends to a byte string that will become a value, checking the size and memory limits.
pub(crate) fn push_bytes(value: &mut Vec<u8>, more: &[u8]) -> PgResult<()> {
    let bytes = value.len() + more.len();
    check_value_size(bytes + VARLENA_HEADER_BYTES)?;
    reserve_for_growth(value, value.capacity(), more.len())?;
    value.try_reserve(more.len()).map_err(|_| out_of_memory_error(bytes))?;
    value.extend_from_slice(more);
    Ok(())
}

/// Rejects a `jsonb` value if its size in memory, `bytes`, exceeds the limit.
pub(crate) fn check_jsonb_size(bytes: usize) -> PgResult<()> {
    if bytes <= MAX_JSONB_BYTES {
        return Ok(());
    }
    let message = format!("jsonb value exceeds the maximum of {MAX_JSONB_BYTES} bytes in memory");
    Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message))
}
