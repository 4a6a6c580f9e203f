//! Counters that many cores can increment without sharing a cache line.
//!
//! The counters start in a single cache line. When a thread detects a concurrent write, it expands them to
//! [`STRIPE_COUNT`] lines, called stripes. After that, a thread that detects a concurrent write moves to another
//! stripe. So only contended counters use the extra memory.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

const STRIPE_COUNT: usize = 128;

thread_local! {
    static THREAD_STRIPE: Cell<usize> = const { Cell::new(0) };
}

/// Up to eight striped counters, addressed by index.
#[derive(Default)]
pub(crate) struct StripedCounters {
    first_stripe: Stripe,
    extra_stripes: OnceLock<Box<[Stripe]>>,
}

#[derive(Default)]
#[repr(align(64))]
struct Stripe([AtomicU64; 8]);

impl StripedCounters {
    /// Adds to a counter. Returns the previous value of this thread's stripe (its share of the counter), not of the
    /// total.
    #[inline]
    pub(crate) fn add(&self, index: usize, amount: u64) -> u64 {
        let part = self.thread_counter(index);
        let (seen, before) = (part.load(Ordering::Relaxed), part.fetch_add(amount, Ordering::Relaxed));
        if seen != before {
            self.switch_thread_stripe();
        }
        before
    }

    #[inline]
    pub(crate) fn thread_counter(&self, index: usize) -> &AtomicU64 {
        &self.extra_stripes.get().map_or(&self.first_stripe, |stripes| &stripes[THREAD_STRIPE.get()]).0[index]
    }

    pub(crate) fn stripe_values(&self, index: usize) -> impl Iterator<Item = u64> {
        self.iter_extra_stripes()
            .chain([&self.first_stripe])
            .map(move |stripe| stripe.0[index].load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, index: usize, value: u64) {
        self.iter_extra_stripes().for_each(|stripe| stripe.0[index].store(0, Ordering::Relaxed));
        self.first_stripe.0[index].store(value, Ordering::Relaxed);
    }

    fn iter_extra_stripes(&self) -> impl Iterator<Item = &Stripe> {
        self.extra_stripes.get().into_iter().flatten()
    }

    #[cold]
    fn switch_thread_stripe(&self) {
        static NEXT_STRIPE: AtomicUsize = AtomicUsize::new(1);
        self.extra_stripes.get_or_init(|| (0..STRIPE_COUNT).map(|_| Stripe::default()).collect());
        THREAD_STRIPE.set(NEXT_STRIPE.fetch_add(1, Ordering::Relaxed) % STRIPE_COUNT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_count_is_lost_when_changing_stripes() {
        let counters = StripedCounters::default();
        for _ in 0..2 * STRIPE_COUNT {
            counters.add(1, 3);
            counters.switch_thread_stripe();
        }
        assert_eq!(counters.stripe_values(1).sum::<u64>(), 6 * STRIPE_COUNT as u64);
        counters.set(1, 5);
        assert_eq!([0, 1].map(|index| counters.stripe_values(index).sum::<u64>()), [0, 5]);
    }
}
