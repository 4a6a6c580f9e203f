//! A binary min-heap whose comparison function may fail.
//!
//! This is Williams's heap (1964), with the same moves as in PostgreSQL's tuplesort.c. Which of several equal items is
//! on top determines the output order of equal rows, and that order should match PostgreSQL's.

use redoubt_error::PgResult;
use std::cmp::Ordering;

/// Adds an item.
///
/// # Errors
/// Returns any error from `compare`, after which the heap's order is undefined.
pub(super) fn insert<T>(
    heap: &mut Vec<T>,
    item: T,
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> PgResult<()> {
    heap.push(item);
    let mut at = heap.len() - 1;
    while at > 0 {
        let parent = (at - 1) / 2;
        if compare(&heap[at], &heap[parent])?.is_ge() {
            break;
        }
        heap.swap(at, parent);
        at = parent;
    }
    Ok(())
}

/// Restores the heap order after the top item has changed.
///
/// # Errors
/// The same as [`insert`].
pub(super) fn sift_down<T>(
    heap: &mut [T],
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> PgResult<()> {
    let mut at = 0;
    loop {
        let mut child = 2 * at + 1;
        if child >= heap.len() {
            return Ok(());
        }
        if child + 1 < heap.len() && compare(&heap[child], &heap[child + 1])?.is_gt() {
            child += 1;
        }
        if compare(&heap[at], &heap[child])?.is_le() {
            return Ok(());
        }
        heap.swap(at, child);
        at = child;
    }
}

/// Removes and returns the top item.
///
/// # Errors
/// The same as [`insert`].
pub(super) fn pop<T>(
    heap: &mut Vec<T>,
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> PgResult<Option<T>> {
    if heap.is_empty() {
        return Ok(None);
    }
    let top = heap.swap_remove(0);
    sift_down(heap, compare)?;
    Ok(Some(top))
}
