//! Time slices for the tasks that share a shard's thread with the write loop.
//!
//! The read loop and the background loop each get one slice per poll of the shard. Long computations call
//! [`yield_if_time_slice_used`] between small steps. That does nothing outside a slice, for example while a shard is
//! being opened or inspected.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crate::signal::yield_now;

/// The length of a time slice. The event loop checks for completed I/O after every second poll of its task, so a
/// finished flush is noticed within two slices.
const SLICE_DURATION: Duration = Duration::from_micros(250);
/// The length of a time slice in steps of work, used when slices are measured by counting steps instead of by the
/// clock.
const STEPS_PER_SLICE: u32 = 64;
/// The number of elements sorted or merged between two yield points.
const ELEMENTS_PER_SORT_STEP: usize = 2048;

thread_local! {
    /// The remaining budget of the current time slice. It is valid only within one poll, so a shard may move to another
    /// thread between polls.
    static REMAINING_BUDGET: Cell<TimeSliceBudget> = const { Cell::new(TimeSliceBudget::Unlimited) };
    static HAS_YIELDED: Cell<bool> = const { Cell::new(false) };
}

/// How the time slices of a shard's tasks are measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimeSliceUnit {
    /// Slices are measured by counting steps, which is deterministic.
    #[default]
    StepCount,
    /// Slices are measured by the clock.
    Time,
}

#[derive(Clone, Copy)]
enum TimeSliceBudget {
    Unlimited,
    Steps(u32),
    /// The time slice has not started. The clock is not read until the task's first step, so that idle polls cost
    /// nothing.
    NotStarted,
    Until(Instant),
}

impl TimeSliceUnit {
    /// Polls a future for one time slice. Also returns whether the future yielded, which means that it has more work to
    /// do.
    pub(crate) fn poll<F: Future>(
        self,
        future: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> (Poll<F::Output>, bool) {
        REMAINING_BUDGET.set(match self {
            Self::StepCount => TimeSliceBudget::Steps(STEPS_PER_SLICE),
            Self::Time => TimeSliceBudget::NotStarted,
        });
        HAS_YIELDED.set(false);
        let _end = TimeSliceGuard;
        (future.poll(context), HAS_YIELDED.get())
    }
}

/// Yields if the current time slice is used up. After one yield the task continues, even if the next slice is used up
/// too. Otherwise one read could starve another by using up every slice.
pub(crate) async fn yield_if_time_slice_used() {
    if !try_consume_slice_step() {
        yield_now().await;
        try_consume_slice_step();
    }
}

/// Records that the future being polled has yielded, and has more work to do.
pub(crate) fn mark_yielded() {
    HAS_YIELDED.set(true);
}

/// A stable merge sort that yields between steps.
pub(crate) async fn sort_by_key<T: Copy, K: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> K) {
    for run in items.chunks_mut(ELEMENTS_PER_SORT_STEP) {
        yield_if_time_slice_used().await;
        run.sort_by_key(&key);
    }
    let (mut merged, mut run_len) = (Vec::new(), ELEMENTS_PER_SORT_STEP);
    while run_len < items.len() {
        merged.reserve_exact(items.len());
        for pair in items.chunks(2 * run_len) {
            let (mut left, mut right) = pair.split_at(run_len.min(pair.len()));
            while !left.is_empty() || !right.is_empty() {
                yield_if_time_slice_used().await;
                merge_step(&mut left, &mut right, &mut merged, &key);
            }
        }
        std::mem::swap(items, &mut merged);
        merged.clear();
        run_len *= 2;
    }
}

/// A stable radix sort that yields between steps. It makes one pass for each byte position in which the sort keys
/// differ.
pub(crate) async fn radix_sort<T: Copy>(items: &mut Vec<(u64, T)>) {
    let (mut differing, mut moved) = (0, Vec::with_capacity(items.len()));
    for some in items.chunks(ELEMENTS_PER_SORT_STEP) {
        yield_if_time_slice_used().await;
        differing = some.iter().fold(differing, |bits, (number, _)| bits | number ^ items[0].0);
        moved.extend_from_slice(some);
    }
    for shift in (0..u64::BITS).step_by(8).filter(|shift| (differing >> shift) as u8 != 0) {
        let (digit, mut starts) = (|number: u64| usize::from((number >> shift) as u8), vec![0; 256]);
        for some in items.chunks(ELEMENTS_PER_SORT_STEP) {
            yield_if_time_slice_used().await;
            some.iter().for_each(|(number, _)| starts[digit(*number)] += 1);
        }
        starts.iter_mut().fold(0, |start, count| start + std::mem::replace(count, start));
        for some in items.chunks(ELEMENTS_PER_SORT_STEP) {
            yield_if_time_slice_used().await;
            for item in some {
                let start = &mut starts[digit(item.0)];
                moved[*start] = *item;
                *start += 1;
            }
        }
        std::mem::swap(items, &mut moved);
    }
}

/// Moves the lowest elements of two sorted runs to `merged`.
fn merge_step<'a, T: Copy, K: Ord>(
    left: &mut &'a [T],
    right: &mut &'a [T],
    merged: &mut Vec<T>,
    key: impl Fn(&T) -> K,
) {
    for _ in 0..ELEMENTS_PER_SORT_STEP {
        let lower = match (left.first(), right.first()) {
            (Some(first), Some(second)) if key(first) <= key(second) => &mut *left,
            (_, None) => &mut *left,
            _ => &mut *right,
        };
        let Some(item) = lower.split_off_first() else { return };
        merged.push(*item);
    }
}

/// Counts one step of work against the running task's time slice. Returns false if the slice is used up.
fn try_consume_slice_step() -> bool {
    match REMAINING_BUDGET.get() {
        TimeSliceBudget::Unlimited => {}
        TimeSliceBudget::Steps(0) => return false,
        TimeSliceBudget::Steps(steps) => REMAINING_BUDGET.set(TimeSliceBudget::Steps(steps - 1)),
        TimeSliceBudget::NotStarted => {
            REMAINING_BUDGET.set(TimeSliceBudget::Until(Instant::now() + SLICE_DURATION))
        }
        TimeSliceBudget::Until(end) => return Instant::now() < end,
    }
    true
}

/// A guard that ends the slice, even after a panic.
struct TimeSliceGuard;

impl Drop for TimeSliceGuard {
    fn drop(&mut self) {
        REMAINING_BUDGET.set(TimeSliceBudget::Unlimited);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Waker;

    use futures_util::FutureExt;

    use super::*;

    fn count_time_slices(slicing: TimeSliceUnit, future: impl Future<Output = ()>) -> usize {
        let (mut future, mut slices) = (pin!(future), 1);
        while let (Poll::Pending, has_yielded) =
            slicing.poll(future.as_mut(), &mut Context::from_waker(Waker::noop()))
        {
            assert!(has_yielded);
            slices += 1;
        }
        slices
    }

    async fn run_yielding_steps(count: u32) {
        for _ in 0..count {
            yield_if_time_slice_used().await;
        }
    }

    #[test]
    fn time_sliced_work_yields_after_each_slice_and_other_work_never_yields() {
        assert_eq!(count_time_slices(TimeSliceUnit::StepCount, run_yielding_steps(STEPS_PER_SLICE)), 1);
        assert_eq!(
            count_time_slices(TimeSliceUnit::StepCount, run_yielding_steps(2 * STEPS_PER_SLICE + 1)),
            3
        );
        assert_eq!(run_yielding_steps(10 * STEPS_PER_SLICE).now_or_never(), Some(()));
    }

    #[test]
    fn a_step_that_overruns_its_slice_ends_the_slice() {
        let slow_steps = async {
            for _ in 0..3 {
                yield_if_time_slice_used().await;
                let end = Instant::now() + SLICE_DURATION;
                while Instant::now() < end {}
            }
        };
        assert_eq!(count_time_slices(TimeSliceUnit::Time, slow_steps), 3);
    }

    #[test]
    fn the_radix_sort_is_stable_whichever_bytes_differ() {
        for mask in [0, 0xff, 0x1_00f0, 0xff << 56, u64::MAX] {
            for len in [0, 1, 3 * ELEMENTS_PER_SORT_STEP as u64 + 5] {
                let mut items: Vec<_> =
                    (0..len).map(|at| (at.wrapping_mul(0x9e37_79b9_7f4a_7c15) | !mask, at)).collect();
                let mut expected = items.clone();
                expected.sort_unstable();
                count_time_slices(TimeSliceUnit::StepCount, radix_sort(&mut items));
                assert_eq!(items, expected);
            }
        }
    }

    #[test]
    fn sorting_is_stable_and_a_long_sort_yields() {
        for len in [
            0,
            1,
            ELEMENTS_PER_SORT_STEP,
            ELEMENTS_PER_SORT_STEP + 1,
            3 * ELEMENTS_PER_SORT_STEP,
            21 * ELEMENTS_PER_SORT_STEP + 5,
        ] {
            let mut items: Vec<_> = (0..len).map(|at| (at * 7919 % 1009, at)).collect();
            let mut expected = items.clone();
            expected.sort_unstable();
            let slices = count_time_slices(TimeSliceUnit::StepCount, sort_by_key(&mut items, |item| item.0));
            assert_eq!(items, expected);
            assert_eq!(slices > 1, len > 3 * ELEMENTS_PER_SORT_STEP);
        }
    }
}
