//! Counting each session's memory, and keeping the server within `redoubt.memory_limit` (decision 21).
//!
//! The allocator counts what each thread allocates and frees. While a thread works for a session, that goes to the
//! session's [`Account`], at every [`check`] after a megabyte has moved. Whenever a statement has grown by four, the
//! kernel is asked what the process has. Beyond the limit, sessions evict their caches (`caches.rs`), and then the
//! statement that holds most fails (`budget.rs`).
//!
//! Code has two duties. It calls [`claim`] before it fills much memory without a check for interrupts. And what it hands to
//! a shared cache or to storage, or frees for those, it does [`uncharged`] or reports by [`adjust`].

mod account;
mod allocator;
mod budget;
mod caches;
mod headroom;
mod interner;
mod mappings;

pub use account::{Account, AccountUsage, Owner};
pub use budget::{out_of_memory, set_limit, set_wait_hook};
pub use headroom::{pause, set_ceiling};
pub use interner::Interner;
pub use mappings::{has_room_for_call_stack, has_room_for_stack, set_mapping_limits};

use allocator::Counters;
use redoubt_error::PgResult;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What a statement may grow by between two measurements of the process. One that takes less never fails.
pub const STEP_BYTES: usize = 4 << 20;
/// What a thread may allocate and free between two samples of its counters.
const SAMPLE_BYTES: u64 = 1 << 20;
/// Allocated memory becomes resident as it is filled, which moves no counter. Near the limit, time decides too.
const MEASURE_EVERY: Duration = Duration::from_millis(5);
/// [`Meter::next_sample`] of a thread that is charged to nobody.
const NEVER: u64 = u64::MAX;

/// A thread's counters, and how far they have been charged.
struct Meter {
    counters: Cell<Counters>,
    /// The [`Counters::moved_bytes`] at which [`check`] takes a sample.
    next_sample: Cell<u64>,
    /// The [`Counters::net_bytes`] that have been charged.
    charged_net: Cell<i64>,
    /// Near the limit: when the process is measured next.
    next_measurement: Cell<Option<Instant>>,
}

thread_local! {
    static METER: Meter = const {
        Meter {
            counters: Cell::new(Counters::NONE),
            next_sample: Cell::new(NEVER),
            charged_net: Cell::new(0),
            next_measurement: Cell::new(None),
        }
    };
    static ACCOUNT: RefCell<Option<Arc<Account>>> = const { RefCell::new(None) };
}

/// Part of every check for interrupts. It may wait while a larger statement fails.
///
/// # Errors
/// `53200` when the process is beyond its limit and this statement holds most.
#[inline]
pub fn check() -> PgResult<()> {
    if is_sample_due() { sample(0) } else { Ok(()) }
}

#[inline]
pub(crate) fn is_sample_due() -> bool {
    METER.with(|meter| meter.counters.get().moved_bytes() >= meter.next_sample.get())
}

/// Says that so many bytes are about to be filled.
///
/// # Errors
/// As [`check`], with these bytes counted.
#[inline]
pub fn claim(bytes: usize) -> PgResult<()> {
    if bytes < STEP_BYTES { check() } else { sample(bytes) }
}

/// Says that a value of this size is about to be copied or converted without a check (`headroom.rs`).
///
/// # Errors
/// `53200` when the machine has no room for that, and a cancel while it waits for room.
#[inline]
pub fn reserve_copies(bytes: usize) -> PgResult<()> {
    if bytes < STEP_BYTES { Ok(()) } else { reserve(bytes.saturating_mul(headroom::COPIES)) }
}

/// The same for the one copy that a buffer of this size needs to grow.
///
/// # Errors
/// As [`reserve_copies`].
#[inline]
pub fn reserve_move(bytes: usize) -> PgResult<()> {
    if bytes < STEP_BYTES { Ok(()) } else { reserve(bytes) }
}

#[cold]
fn reserve(bytes: usize) -> PgResult<()> {
    // In steps, so that a value that grows by little keeps its reservation.
    let bytes = bytes.next_multiple_of(STEP_BYTES);
    current_account().map_or(Ok(()), |account| uncharged(|| headroom::reserve(&account, bytes)))
}

/// Runs something whose memory is not the session's: it fills a shared cache, or talks to storage.
#[inline]
pub fn uncharged<T>(run: impl FnOnce() -> T) -> T {
    let (owed, next_sample) = METER.with(|meter| (meter.uncharged_bytes(), meter.next_sample.replace(NEVER)));
    let result = run();
    METER.with(|meter| {
        meter.charged_net.set(meter.counters.get().net_bytes().wrapping_sub(owed));
        meter.next_sample.set(next_sample);
    });
    result
}

/// Says that the session has taken over so many bytes that others allocated or, if negative, has handed its own over.
pub fn adjust(bytes: i64) {
    METER.with(|meter| meter.charged_net.update(|net| net.wrapping_sub(bytes)));
}

/// The error of a statement that was interrupted by [`Owner::interrupt`]. Others wait until it has let go of its memory.
#[cold]
pub fn fail() -> redoubt_error::PgError {
    current_account().inspect(|account| account.note_failure());
    // Its next check tells what is left.
    METER.with(|meter| meter.next_sample.update(|next| if next == NEVER { NEVER } else { 0 }));
    out_of_memory()
}

pub(crate) fn current_account() -> Option<Arc<Account>> {
    ACCOUNT.with_borrow(Clone::clone)
}

impl Account {
    /// Runs something whose memory is this session's.
    #[inline]
    pub fn charge<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        struct Restore(Option<Option<Arc<Account>>>);
        impl Drop for Restore {
            #[inline]
            fn drop(&mut self) {
                if let Some(outer) = self.0.take() {
                    switch_account(outer);
                }
            }
        }
        let is_charged = ACCOUNT.with_borrow(|now| now.as_ref().is_some_and(|now| Arc::ptr_eq(now, self)));
        let _restore = Restore((!is_charged).then(|| switch_account(Some(self.clone()))));
        run()
    }

    /// The same for a client's statement or a job. Only such work can be told to fail for others.
    #[inline]
    pub fn run_statement<T>(self: &Arc<Self>, run: impl FnOnce() -> T) -> T {
        struct End<'a>(Option<&'a Arc<Account>>);
        impl Drop for End<'_> {
            #[inline]
            fn drop(&mut self) {
                if let Some(account) = self.0 {
                    account.end_statement(METER.with(Meter::uncharged_bytes));
                }
            }
        }
        self.charge(|| {
            let is_outermost = self.begin_statement(METER.with(Meter::uncharged_bytes));
            let _end = End(is_outermost.then_some(self));
            run()
        })
    }
}

impl Meter {
    #[inline]
    fn uncharged_bytes(&self) -> i64 {
        self.counters.get().net_bytes().wrapping_sub(self.charged_net.get())
    }

    #[inline]
    fn take_uncharged_bytes(&self) -> i64 {
        let net = self.counters.get().net_bytes();
        net.wrapping_sub(self.charged_net.replace(net))
    }

    #[inline]
    fn sample_later(&self) {
        self.next_sample.set(self.counters.get().moved_bytes().saturating_add(SAMPLE_BYTES));
    }
}

/// Settles with the thread's account, and returns it.
fn switch_account(next: Option<Arc<Account>>) -> Option<Arc<Account>> {
    let bytes = METER.with(|meter| {
        if meter.counters.get().is_none() {
            meter.counters.set(Counters::of_this_thread());
        }
        meter.next_measurement.set(None);
        if next.is_some() {
            meter.sample_later()
        } else {
            meter.next_sample.set(NEVER)
        }
        meter.take_uncharged_bytes()
    });
    ACCOUNT.replace(next).inspect(|last| last.add(bytes))
}

/// Brings the thread's account up to date, and returns what it holds.
fn settle(account: &Account) -> i64 {
    account.add(METER.with(Meter::take_uncharged_bytes));
    account.kept_bytes()
}

/// Brings the account up to date, and measures the process if that is due. A claim makes it due.
#[cold]
fn sample(claimed_bytes: usize) -> PgResult<()> {
    METER.with(|meter| {
        let Some(account) = current_account().filter(|_| meter.next_sample.get() != NEVER) else {
            return Ok(());
        };
        account.add(meter.take_uncharged_bytes());
        let is_time = meter.next_measurement.get().is_some_and(|at| at <= Instant::now());
        if account.needs_measurement() || is_time || claimed_bytes > 0 {
            meter.next_measurement.set(None);
            // Measuring allocates too.
            let Some(is_near) = uncharged(|| budget::make_room(&account, claimed_bytes)) else {
                // A cancel ends the wait for room too, and its error comes first.
                let error = fail();
                return Err(uncharged(crate::check).err().unwrap_or(error));
            };
            meter.next_measurement.set(is_near.then(|| Instant::now() + MEASURE_EVERY));
        }
        match meter.next_measurement.get() {
            Some(_) => meter.next_sample.set(0),
            None => meter.sample_later(),
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    const MB: usize = 1 << 20;

    pub(super) struct Nobody;

    impl Owner for Nobody {
        fn interrupt(&self) {}
        fn withdraw_interrupt(&self) {}
        fn terminate(&self) {}
        fn wake(&self) -> bool {
            false
        }
        fn is_interrupted(&self) -> bool {
            false
        }
    }

    fn block(megabytes: usize) -> Vec<u8> {
        black_box(vec![0; megabytes * MB])
    }

    /// Held, of the running statement, and the peak, in whole megabytes.
    fn megabytes(account: &Account) -> [usize; 3] {
        let usage = account.usage();
        [usage.session_bytes, usage.statement_bytes, usage.peak_statement_bytes]
            .map(|bytes| (bytes + MB / 2) / MB)
    }

    #[test]
    fn a_session_is_charged_with_its_workers_and_without_shared_memory() {
        let account = Account::new(Box::new(Nobody));
        let (kept, shared) = account.run_statement(|| {
            let (kept, shared) = (block(2), uncharged(|| uncharged(|| block(16))));
            let delegation = crate::Delegation::inherit();
            let workers = std::thread::spawn(move || delegation.run(|| block(8))).join().unwrap();
            check().unwrap();
            assert_eq!(megabytes(&account), [10, 10, 10]);
            drop(workers);
            check().unwrap();
            assert_eq!(megabytes(&account), [2, 2, 10]);
            (kept, shared)
        });
        assert_eq!(megabytes(&account), [2, 0, 10]);
        account.charge(|| {
            adjust(shared.len() as i64);
            drop(shared);
        });
        assert_eq!(megabytes(&account), [2, 0, 10]);
        account.run_statement(|| drop(kept));
        assert_eq!(megabytes(&account), [0, 0, 10]);
    }
}
