//! Per-session memory accounting, and enforcement of `redoubt.memory_limit` (decision 21).
//!
//! The allocator counts the bytes that each thread allocates and frees. While a thread works for a session,
//! [`check_memory_limit`] charges the difference to the session's [`Account`] after each megabyte of allocator
//! activity. Whenever a statement has grown by four megabytes, the process's resident size is read from the kernel.
//! Above the limit, sessions first evict their caches (`caches.rs`), and then the statement that uses the most memory
//! fails (`budget.rs`).
//!
//! Calling code must follow two rules. It calls [`check_allocation`] before it fills a large amount of memory without
//! checking for interrupts. Memory that it allocates or frees for a shared cache or for storage is handled inside
//! [`without_memory_accounting`], or reported with [`adjust_session_memory_charge`].

mod account;
mod allocator;
mod budget;
mod caches;
mod headroom;
mod huge_pages;
mod interner;
mod mappings;
mod shared_text;

pub use account::{Account, AccountOwner, AccountUsage};
pub use budget::{out_of_memory, set_limit, set_wait_hook};
pub use headroom::{mark_reservation_idle, set_machine_limit};
pub use huge_pages::{enable_huge_pages, request_huge_pages_for_thread};
pub use interner::Interner;
pub use mappings::{can_map_call_stack, can_map_stack, set_address_space_limits};
pub use shared_text::concat_shared;

use allocator::AllocationCounters;
use redoubt_error::PgResult;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How much a statement's memory may grow between two measurements of the process's memory. A statement that uses less
/// than this is never checked against the memory limit.
pub const MEMORY_MEASUREMENT_INTERVAL_BYTES: usize = 4 << 20;
/// The number of bytes that a thread may allocate and free between two readings of its allocation counters.
const SAMPLE_INTERVAL_BYTES: u64 = 1 << 20;
/// The interval between measurements of the process's memory while it is near the limit. Allocated memory only becomes
/// resident when it is written to. The allocator's counters do not show that, so timed measurements are needed.
const NEAR_LIMIT_MEASURE_INTERVAL: Duration = Duration::from_millis(5);
/// The value of [`AllocationMeter::next_sample_at_bytes`] for a thread whose allocations are not charged to any
/// account.
const NEVER_SAMPLE: u64 = u64::MAX;

/// A thread's allocation counters, and how much of them has been charged to an account.
struct AllocationMeter {
    counters: Cell<AllocationCounters>,
    /// The value of [`AllocationCounters::allocated_plus_freed_bytes`] at which [`check_memory_limit`] takes the next
    /// sample.
    next_sample_at_bytes: Cell<u64>,
    /// The value of [`AllocationCounters::net_bytes`] up to which allocations have been charged.
    charged_net_bytes: Cell<i64>,
    /// When to measure the process's memory next. Only set while the process is near its memory limit.
    next_measurement_at: Cell<Option<Instant>>,
}

thread_local! {
    static THREAD_ALLOCATION_METER: AllocationMeter = const {
        AllocationMeter {
            counters: Cell::new(AllocationCounters::ALWAYS_ZERO),
            next_sample_at_bytes: Cell::new(NEVER_SAMPLE),
            charged_net_bytes: Cell::new(0),
            next_measurement_at: Cell::new(None),
        }
    };
    static CURRENT_ACCOUNT: RefCell<Option<Arc<Account>>> = const { RefCell::new(None) };
}

/// Enforces the memory limit, as part of every interrupt check. May block while a larger statement is aborted.
///
/// # Errors
/// Fails with `53200` if the process is over its limit and this statement uses the most memory.
#[inline]
pub fn check_memory_limit() -> PgResult<()> {
    if is_memory_sample_due() { sample_allocations(0) } else { Ok(()) }
}

#[inline]
pub(crate) fn is_memory_sample_due() -> bool {
    THREAD_ALLOCATION_METER
        .with(|meter| meter.counters.get().allocated_plus_freed_bytes() >= meter.next_sample_at_bytes.get())
}

/// Checks that `bytes` more fit within the memory limit, before the caller allocates and fills them.
///
/// # Errors
/// Same as [`check_memory_limit`], with these bytes included.
#[inline]
pub fn check_allocation(bytes: usize) -> PgResult<()> {
    if bytes < MEMORY_MEASUREMENT_INTERVAL_BYTES { check_memory_limit() } else { sample_allocations(bytes) }
}

/// Reserves spare machine memory before a value of this size is copied or converted without an interrupt check (see
/// `headroom.rs`).
///
/// # Errors
/// Fails with `53200` if the machine lacks the free memory, or if the statement is canceled while waiting for it.
#[inline]
pub fn reserve_memory_for_copying(bytes: usize) -> PgResult<()> {
    if bytes < MEMORY_MEASUREMENT_INTERVAL_BYTES {
        Ok(())
    } else {
        reserve_bytes(bytes.saturating_mul(headroom::ARGUMENT_RESERVE_MULTIPLIER))
    }
}

/// Reserves spare machine memory for the single copy that is made when a buffer of this size is reallocated.
///
/// # Errors
/// Same as [`reserve_memory_for_copying`].
#[inline]
pub fn reserve_for_realloc(bytes: usize) -> PgResult<()> {
    if bytes < MEMORY_MEASUREMENT_INTERVAL_BYTES { Ok(()) } else { reserve_bytes(bytes) }
}

#[cold]
fn reserve_bytes(bytes: usize) -> PgResult<()> {
    // Round up, so that a value that grows slightly can keep its reservation.
    let bytes = bytes.next_multiple_of(MEMORY_MEASUREMENT_INTERVAL_BYTES);
    current_account().map_or(Ok(()), |account| {
        without_memory_accounting(|| headroom::reserve_machine_memory(&account, bytes))
    })
}

/// Runs a closure without charging its allocations to the session, for filling a shared cache or communicating with
/// storage.
#[inline]
pub fn without_memory_accounting<T>(run: impl FnOnce() -> T) -> T {
    let (owed, next_sample) = THREAD_ALLOCATION_METER
        .with(|meter| (meter.uncharged_bytes(), meter.next_sample_at_bytes.replace(NEVER_SAMPLE)));
    let result = run();
    THREAD_ALLOCATION_METER.with(|meter| {
        meter.charged_net_bytes.set(meter.counters.get().net_bytes().wrapping_sub(owed));
        meter.next_sample_at_bytes.set(next_sample);
    });
    result
}

/// Charges the session for `bytes` that were allocated elsewhere and that it now owns. A negative value credits it for
/// memory that it has given away.
pub fn adjust_session_memory_charge(bytes: i64) {
    THREAD_ALLOCATION_METER.with(|meter| meter.charged_net_bytes.update(|net| net.wrapping_sub(bytes)));
}

/// Returns the error for a statement that was interrupted by [`AccountOwner::interrupt`]. Other statements wait until
/// it has freed its memory.
#[cold]
pub fn begin_out_of_memory_failure() -> redoubt_error::PgError {
    current_account().inspect(|account| account.mark_victim_failing());
    // Force a sample at the next check, which shows how much memory remains.
    THREAD_ALLOCATION_METER.with(|meter| {
        meter.next_sample_at_bytes.update(|next| if next == NEVER_SAMPLE { NEVER_SAMPLE } else { 0 })
    });
    out_of_memory()
}

pub(crate) fn current_account() -> Option<Arc<Account>> {
    CURRENT_ACCOUNT.with_borrow(Clone::clone)
}

impl Account {
    /// Runs a closure and charges its allocations to this account.
    #[inline]
    pub fn run_with_memory_accounting<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        struct RestoreAccountGuard(Option<Option<Arc<Account>>>);
        impl Drop for RestoreAccountGuard {
            #[inline]
            fn drop(&mut self) {
                if let Some(outer) = self.0.take() {
                    switch_account(outer);
                }
            }
        }
        let is_charged =
            CURRENT_ACCOUNT.with_borrow(|now| now.as_ref().is_some_and(|now| Arc::ptr_eq(now, self)));
        let _restore = RestoreAccountGuard((!is_charged).then(|| switch_account(Some(self.clone()))));
        run()
    }

    /// Like [`Account::run_with_memory_accounting`], for a client's statement or a scheduled job. Only work run this
    /// way can be aborted to free memory for other statements.
    #[inline]
    pub fn run_statement<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        struct EndStatementGuard<'a>(Option<&'a Arc<Account>>);
        impl Drop for EndStatementGuard<'_> {
            #[inline]
            fn drop(&mut self) {
                if let Some(account) = self.0 {
                    account.end_statement(THREAD_ALLOCATION_METER.with(AllocationMeter::uncharged_bytes));
                }
            }
        }
        self.run_with_memory_accounting(|| {
            let is_outermost =
                self.begin_statement(THREAD_ALLOCATION_METER.with(AllocationMeter::uncharged_bytes));
            let _end = EndStatementGuard(is_outermost.then_some(self));
            run()
        })
    }
}

impl AllocationMeter {
    #[inline]
    fn uncharged_bytes(&self) -> i64 {
        self.counters.get().net_bytes().wrapping_sub(self.charged_net_bytes.get())
    }

    #[inline]
    fn take_uncharged_bytes(&self) -> i64 {
        let net = self.counters.get().net_bytes();
        net.wrapping_sub(self.charged_net_bytes.replace(net))
    }

    #[inline]
    fn schedule_next_sample(&self) {
        self.next_sample_at_bytes
            .set(self.counters.get().allocated_plus_freed_bytes().saturating_add(SAMPLE_INTERVAL_BYTES));
    }
}

/// Charges outstanding bytes to the thread's current account, installs `next`, and returns the previous account.
fn switch_account(next: Option<Arc<Account>>) -> Option<Arc<Account>> {
    let bytes = THREAD_ALLOCATION_METER.with(|meter| {
        if meter.counters.get().is_always_zero() {
            meter.counters.set(AllocationCounters::for_current_thread());
        }
        meter.next_measurement_at.set(None);
        if next.is_some() {
            meter.schedule_next_sample()
        } else {
            meter.next_sample_at_bytes.set(NEVER_SAMPLE)
        }
        meter.take_uncharged_bytes()
    });
    CURRENT_ACCOUNT.replace(next).inspect(|last| last.add_bytes(bytes))
}

/// Charges the thread's outstanding bytes to the account, and returns the account's retained bytes.
fn flush_memory_charges(account: &Account) -> i64 {
    account.add_bytes(THREAD_ALLOCATION_METER.with(AllocationMeter::take_uncharged_bytes));
    account.retained_bytes()
}

/// Charges the thread's recent allocations to its account, and measures the process's memory if a measurement is due.
/// `claimed_bytes` is the size of an allocation that the caller is about to make; a nonzero value forces a measurement.
#[cold]
fn sample_allocations(claimed_bytes: usize) -> PgResult<()> {
    THREAD_ALLOCATION_METER.with(|meter| {
        let Some(account) = current_account().filter(|_| meter.next_sample_at_bytes.get() != NEVER_SAMPLE)
        else {
            return Ok(());
        };
        account.add_bytes(meter.take_uncharged_bytes());
        let is_time = meter.next_measurement_at.get().is_some_and(|at| at <= Instant::now());
        if account.needs_measurement() || is_time || claimed_bytes > 0 {
            meter.next_measurement_at.set(None);
            // Measuring allocates too.
            let Some(is_near) =
                without_memory_accounting(|| budget::wait_for_memory(&account, claimed_bytes))
            else {
                // A cancel also ends the wait for memory, and its error takes precedence.
                let error = begin_out_of_memory_failure();
                return Err(without_memory_accounting(crate::check).err().unwrap_or(error));
            };
            meter.next_measurement_at.set(is_near.then(|| Instant::now() + NEAR_LIMIT_MEASURE_INTERVAL));
        }
        match meter.next_measurement_at.get() {
            Some(_) => meter.next_sample_at_bytes.set(0),
            None => meter.schedule_next_sample(),
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    const MB: usize = 1 << 20;

    pub(super) struct NoopOwner;

    impl AccountOwner for NoopOwner {
        fn interrupt(&self) {}
        fn clear_interrupt(&self) {}
        fn terminate(&self) {}
        fn wake_for_cache_eviction(&self) -> bool {
            false
        }
        fn is_interrupted(&self) -> bool {
            false
        }
    }

    fn allocate_megabytes(megabytes: usize) -> Vec<u8> {
        black_box(vec![0; megabytes * MB])
    }

    /// Returns the session's, the running statement's and the peak usage, in whole megabytes.
    fn usage_in_megabytes(account: &Account) -> [usize; 3] {
        let usage = account.usage();
        [usage.session_bytes, usage.statement_bytes, usage.peak_statement_bytes]
            .map(|bytes| (bytes + MB / 2) / MB)
    }

    #[test]
    fn session_memory_usage_includes_workers_and_excludes_shared_memory() {
        let account = Account::new(Box::new(NoopOwner));
        let (kept, shared) = account.run_statement(|| {
            let (kept, shared) = (
                allocate_megabytes(2),
                without_memory_accounting(|| without_memory_accounting(|| allocate_megabytes(16))),
            );
            let delegation = crate::WorkerContext::from_current_thread();
            let workers =
                std::thread::spawn(move || delegation.run(|| allocate_megabytes(8))).join().unwrap();
            check_memory_limit().unwrap();
            assert_eq!(usage_in_megabytes(&account), [10, 10, 10]);
            drop(workers);
            check_memory_limit().unwrap();
            assert_eq!(usage_in_megabytes(&account), [2, 2, 10]);
            (kept, shared)
        });
        assert_eq!(usage_in_megabytes(&account), [2, 0, 10]);
        account.run_with_memory_accounting(|| {
            adjust_session_memory_charge(shared.len() as i64);
            drop(shared);
        });
        assert_eq!(usage_in_megabytes(&account), [2, 0, 10]);
        account.run_statement(|| drop(kept));
        assert_eq!(usage_in_megabytes(&account), [0, 0, 10]);
    }
}
