//! PostgreSQL's sort algorithm, used so that equal rows end up in the same order as there.
//!
//! Bentley and McIlroy, "Engineering a Sort Function" (1993): quicksort with a sampled pivot and a three-way partition,
//! and insertion sort for short runs. PostgreSQL adds a check for presorted input (src/include/lib/sort_template.h).
//! The comparison function may fail.

use redoubt_error::PgResult;
use std::cmp::Ordering;

/// Runs shorter than this are sorted by insertion.
const INSERTION_SORT_THRESHOLD: usize = 7;
/// The slice length above which the pivot is the median of three medians.
const MEDIAN_OF_NINE_THRESHOLD: usize = 40;

/// Sorts in place.
///
/// # Errors
/// Returns any error from `compare`, after which the order is undefined.
pub fn sort<T>(items: &mut [T], compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<()> {
    let mut items = items;
    loop {
        let len = items.len();
        if len < INSERTION_SORT_THRESHOLD {
            return insertion_sort(items, compare);
        }
        check_for_interrupts(len)?;
        if is_sorted(items, compare)? {
            return Ok(());
        }
        let pivot = choose_pivot(items, compare)?;
        items.swap(0, pivot);
        let (below, above) = partition(items, compare)?;
        // Recurse on the shorter part and iterate on the longer one.
        let (left, rest) = items.split_at_mut(below);
        let right_start = rest.len() - above;
        let right = &mut rest[right_start..];
        if left.len() <= right.len() {
            if left.len() > 1 {
                sort(left, compare)?;
            }
            if right.len() <= 1 {
                return Ok(());
            }
            items = right;
        } else {
            if right.len() > 1 {
                sort(right, compare)?;
            }
            if left.len() <= 1 {
                return Ok(());
            }
            items = left;
        }
    }
}

/// Checks for interrupts if the number of items is large, since the comparison function might not check for them.
#[inline]
pub(crate) fn check_for_interrupts(items: usize) -> PgResult<()> {
    const MIN_ITEMS_FOR_INTERRUPT_CHECK: usize = 4096;
    if items < MIN_ITEMS_FOR_INTERRUPT_CHECK { Ok(()) } else { redoubt_functions::interrupts::check() }
}

fn insertion_sort<T>(
    items: &mut [T],
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> PgResult<()> {
    for end in 1..items.len() {
        let mut at = end;
        while at > 0 && compare(&items[at - 1], &items[at])?.is_gt() {
            items.swap(at - 1, at);
            at -= 1;
        }
    }
    Ok(())
}

fn is_sorted<T>(items: &[T], compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<bool> {
    for pair in items.windows(2) {
        if compare(&pair[0], &pair[1])?.is_gt() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn choose_pivot<T>(items: &[T], compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>) -> PgResult<usize> {
    let len = items.len();
    let middle = len / 2;
    if len <= INSERTION_SORT_THRESHOLD {
        return Ok(middle);
    }
    let (mut low, mut mid, mut high) = (0, middle, len - 1);
    if len > MEDIAN_OF_NINE_THRESHOLD {
        let step = len / 8;
        low = median(items, low, low + step, low + 2 * step, compare)?;
        mid = median(items, mid - step, mid, mid + step, compare)?;
        high = median(items, high - 2 * step, high - step, high, compare)?;
    }
    median(items, low, mid, high, compare)
}

fn median<T>(
    items: &[T],
    a: usize,
    b: usize,
    c: usize,
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> PgResult<usize> {
    Ok(if compare(&items[a], &items[b])?.is_lt() {
        if compare(&items[b], &items[c])?.is_lt() {
            b
        } else if compare(&items[a], &items[c])?.is_lt() {
            c
        } else {
            a
        }
    } else if compare(&items[b], &items[c])?.is_gt() {
        b
    } else if compare(&items[a], &items[c])?.is_lt() {
        a
    } else {
        c
    })
}

/// Partitions around the pivot at index 0. Returns the numbers of smaller and of greater items; the equal ones lie
/// between.
fn partition<T>(
    items: &mut [T],
    compare: &mut impl FnMut(&T, &T) -> PgResult<Ordering>,
) -> PgResult<(usize, usize)> {
    let len = items.len();
    // Equal items collect at both ends, in [0, a) and (d, len). Smaller ones are in [a, b), greater ones in (c, d].
    let (mut a, mut b) = (1usize, 1usize);
    let (mut c, mut d) = (len as isize - 1, len as isize - 1);
    loop {
        while b as isize <= c {
            let order = compare(&items[b], &items[0])?;
            if order.is_gt() {
                break;
            }
            if order.is_eq() {
                items.swap(a, b);
                a += 1;
            }
            b += 1;
        }
        while b as isize <= c {
            let order = compare(&items[c as usize], &items[0])?;
            if order.is_lt() {
                break;
            }
            if order.is_eq() {
                items.swap(c as usize, d as usize);
                d -= 1;
            }
            c -= 1;
        }
        if b as isize > c {
            break;
        }
        items.swap(b, c as usize);
        b += 1;
        c -= 1;
    }
    let (less, greater) = (b - a, (d - c) as usize);
    swap_runs(items, 0, b - a.min(less), a.min(less));
    let right = greater.min(len - 1 - d as usize);
    swap_runs(items, b, len - right, right);
    Ok((less, greater))
}

/// Swaps two runs of the same length.
fn swap_runs<T>(items: &mut [T], a: usize, b: usize, len: usize) {
    for offset in 0..len {
        items.swap(a + offset, b + offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generates pseudo-random numbers from a seed, so that tests are repeatable.
    fn random_numbers(seed: u64, len: usize, range: u64) -> Vec<u64> {
        let mut state = seed;
        (0..len)
            .map(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % range
            })
            .collect()
    }

    #[test]
    fn sorts_like_the_standard_library() {
        for seed in 0..200 {
            for (len, range) in [(0, 1), (1, 5), (6, 3), (7, 100), (41, 4), (300, 1000), (1000, 7)] {
                let mut items = random_numbers(seed, len, range);
                let mut expected = items.clone();
                expected.sort_unstable();
                sort(&mut items, &mut |a, b| Ok(a.cmp(b))).unwrap();
                assert_eq!(items, expected, "seed {seed}, {len} of {range}");
            }
        }
    }
}
