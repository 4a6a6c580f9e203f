//! The memory account of one session.

use super::caches::{self, CacheAccounting};
use super::{MEMORY_MEASUREMENT_INTERVAL_BYTES, budget, headroom};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8};

/// The value of [`Account::statement_start_bytes`] between statements.
const NO_STATEMENT_RUNNING: i64 = i64::MAX;
/// [`Account::check_retained_memory_growth`] runs whenever the memory that a session retains between statements has
/// changed by this many bytes.
const GROWTH_CHECK_STEP_BYTES: u64 = 1 << 20;
/// How much a session may grow while the process is over its memory limit. The session is terminated once the session
/// and the process have each grown by this many bytes.
const MAX_OVERRUN_BYTES: i64 = 16 << 20;

/// The value of [`Account::victim_state`] while the statement has not been chosen to be aborted to free memory.
const NOT_VICTIM: u8 = 0;
const CHOSEN_AS_VICTIM: u8 = 1;
const VICTIM_FAILING: u8 = 2;

/// The session that owns an account. Any thread may call these methods.
pub trait AccountOwner: Send + Sync {
    /// Makes the running statement fail with [`super::begin_out_of_memory_failure`], even if it is blocked in a wait.
    fn interrupt(&self);
    /// Clears the interrupt raised by [`AccountOwner::interrupt`].
    fn clear_interrupt(&self);
    /// Terminates the session because it retains too much memory.
    fn terminate(&self);
    /// Makes the session call [`Account::evict_if_requested`] as soon as it is idle. Returns false if it cannot be
    /// woken.
    fn wake_for_cache_eviction(&self) -> bool;
    /// Whether the session has a pending interrupt of any kind.
    fn is_interrupted(&self) -> bool;
}

/// The memory usage of one session. Only the session's own threads change the counters.
pub struct Account {
    owner: Box<dyn AccountOwner>,
    used_bytes: AtomicI64,
    /// The session's memory usage when the running statement began.
    statement_start_bytes: AtomicI64,
    peak_statement_bytes: AtomicI64,
    /// The session's lowest memory usage since the statement began or last measured the process's memory.
    lowest_usage_bytes: AtomicI64,
    /// The memory that the session retained between statements at the last [`Account::check_retained_memory_growth`].
    last_checked_bytes: AtomicI64,
    /// The session's memory usage and the process's resident size, as they were when the session first found the
    /// process over its memory limit. `None` while the process is within the limit.
    usage_when_limit_exceeded: Mutex<Option<(i64, i64)>>,
    /// Whether the account is listed among the large running statements (`budget.rs`) or has reserved memory
    /// (`headroom.rs`). If so, that registration must be removed when its statement ends.
    pub(super) needs_cleanup_after_statement: AtomicBool,
    victim_state: AtomicU8,
    pub(super) caches: CacheAccounting,
}

/// A snapshot of an account's memory usage.
#[derive(Clone, Copy, Debug)]
pub struct AccountUsage {
    /// The session's total usage.
    pub session_bytes: usize,
    /// The part of the session's memory usage that the running statement has added.
    pub statement_bytes: usize,
    /// The highest `statement_bytes` observed for any of the session's statements.
    pub peak_statement_bytes: usize,
}

impl Account {
    /// Creates an account with no memory charged to it.
    pub fn new(owner: Box<dyn AccountOwner>) -> Arc<Account> {
        Arc::new(Account {
            owner,
            used_bytes: AtomicI64::new(0),
            statement_start_bytes: AtomicI64::new(NO_STATEMENT_RUNNING),
            peak_statement_bytes: AtomicI64::new(0),
            lowest_usage_bytes: AtomicI64::new(0),
            last_checked_bytes: AtomicI64::new(0),
            usage_when_limit_exceeded: Mutex::new(None),
            needs_cleanup_after_statement: AtomicBool::new(false),
            victim_state: AtomicU8::new(NOT_VICTIM),
            caches: CacheAccounting::default(),
        })
    }

    /// Returns the session's memory usage as of the last interrupt check by its threads.
    pub fn usage(&self) -> AccountUsage {
        let statement_bytes = self.statement_bytes();
        AccountUsage {
            session_bytes: statement_bytes.max(at_least_zero(self.used_bytes.load(Relaxed))),
            statement_bytes,
            peak_statement_bytes: at_least_zero(self.peak_statement_bytes.load(Relaxed)),
        }
    }

    pub(super) fn owner(&self) -> &dyn AccountOwner {
        &*self.owner
    }

    pub(super) fn statement_bytes(&self) -> usize {
        at_least_zero(self.used_bytes.load(Relaxed).saturating_sub(self.statement_start_bytes.load(Relaxed)))
    }

    /// Returns the session's memory usage, excluding that of the running statement.
    pub(super) fn retained_bytes(&self) -> i64 {
        self.used_bytes.load(Relaxed).min(self.statement_start_bytes.load(Relaxed))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.statement_start_bytes.load(Relaxed) == NO_STATEMENT_RUNNING
    }

    #[inline]
    pub(super) fn add_bytes(&self, bytes: i64) {
        self.used_bytes.fetch_add(bytes, Relaxed);
    }

    /// Marks the start of a statement. Returns false if one is already running. `uncharged_bytes` are bytes allocated
    /// before the statement began that have not been charged to this account yet.
    #[inline]
    pub(super) fn begin_statement(&self, uncharged_bytes: i64) -> bool {
        if self.statement_start_bytes.load(Relaxed) != NO_STATEMENT_RUNNING {
            return false;
        }
        let held = self.used_bytes.load(Relaxed).wrapping_add(uncharged_bytes);
        self.statement_start_bytes.store(held, Relaxed);
        self.lowest_usage_bytes.store(held, Relaxed);
        if held.abs_diff(self.last_checked_bytes.load(Relaxed)) >= GROWTH_CHECK_STEP_BYTES {
            self.check_retained_memory_growth(held);
        }
        true
    }

    #[inline]
    pub(super) fn end_statement(self: &Arc<Self>, uncharged_bytes: i64) {
        self.statement_start_bytes.store(NO_STATEMENT_RUNNING, Relaxed);
        if self.needs_cleanup_after_statement.load(Relaxed) {
            headroom::release_reservations(self);
            budget::remove_large_statement(self);
        }
        let held = self.used_bytes.load(Relaxed).wrapping_add(uncharged_bytes);
        if self.caches.has_memory_grown(held) {
            caches::report_cache_growth(self, held);
        }
    }

    /// Whether the process's memory must be measured now. That is so if the statement has grown by
    /// [`super::MEMORY_MEASUREMENT_INTERVAL_BYTES`] since the last measurement, or was chosen to be aborted.
    pub(super) fn needs_measurement(&self) -> bool {
        let held = self.used_bytes.load(Relaxed);
        self.peak_statement_bytes.fetch_max(self.statement_bytes() as i64, Relaxed);
        // The statement has handled its error, so the count now shows the memory that remains.
        let _ = self.victim_state.compare_exchange(VICTIM_FAILING, NOT_VICTIM, SeqCst, SeqCst);
        let has_grown = held - self.lowest_usage_bytes.fetch_min(held, Relaxed)
            >= MEMORY_MEASUREMENT_INTERVAL_BYTES as i64;
        if has_grown {
            self.lowest_usage_bytes.store(held, Relaxed);
        }
        has_grown || self.is_chosen_to_abort()
    }

    /// Chooses the running statement as the one to abort in order to free memory, and interrupts it.
    pub(super) fn choose_as_victim(&self) {
        self.victim_state.store(CHOSEN_AS_VICTIM, SeqCst);
        self.owner.interrupt();
    }

    pub(super) fn is_chosen_to_abort(&self) -> bool {
        self.victim_state.load(SeqCst) == CHOSEN_AS_VICTIM
    }

    /// Whether the statement was chosen to be aborted to free memory, and its recorded usage still includes the memory
    /// that it will free.
    pub(super) fn is_chosen_for_oom_abort(&self) -> bool {
        self.victim_state.load(SeqCst) != NOT_VICTIM
    }

    pub(super) fn mark_victim_failing(&self) {
        self.victim_state.store(VICTIM_FAILING, SeqCst);
        self.owner.clear_interrupt();
    }

    pub(super) fn clear_victim_state(&self) {
        self.victim_state.store(NOT_VICTIM, SeqCst);
        self.owner.clear_interrupt();
    }

    /// Terminates the session if it keeps growing while the process is over its limit. Small statements never fail, but
    /// the memory that they leave behind accumulates: prepared statements, cursors, a transaction's locks.
    #[cold]
    fn check_retained_memory_growth(&self, held: i64) {
        self.caches.lower_baseline_bytes(held);
        let has_grown = self.last_checked_bytes.swap(held, Relaxed) < held;
        let resident = has_grown
            .then(|| super::without_memory_accounting(budget::resident_bytes_if_over_limit))
            .flatten();
        let mut overrun = self.usage_when_limit_exceeded.lock();
        let Some(resident) = resident.map(|bytes| bytes as i64) else { return *overrun = None };
        let (held_before, resident_before) = *overrun.get_or_insert((held, resident));
        if (held - held_before).min(resident - resident_before) >= MAX_OVERRUN_BYTES {
            self.owner.terminate();
        }
    }
}

fn at_least_zero(bytes: i64) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}
