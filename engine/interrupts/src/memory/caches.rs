//! Decides when sessions must evict their caches: plans, and anything else that they can rebuild (see the README).
//!
//! Caches do not report their size. Instead, the memory that a session has gained between statements since its last
//! eviction counts as cached. The caches of all sessions together may be as large as the memory that is still free
//! below the limit. A session evicts on its own task, so its caches need no lock.

use super::{Account, MEMORY_MEASUREMENT_INTERVAL_BYTES, budget, without_memory_accounting};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A session reports the growth of its caches in steps of this many bytes. A session that caches less than this is
/// never asked to evict.
const GROWTH_REPORT_STEP_BYTES: i64 = 32 << 10;
/// The caches of all sessions together may always use at least the memory limit divided by this number, however little
/// memory is free.
const MIN_CACHE_SHARE_DIVISOR: usize = 32;
/// How long a statement waits for an idle session to evict its caches. That session may be blocked writing to a client
/// that does not read.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The accounts of the sessions that have reported growth of their caches.
static ACCOUNTS_WITH_CACHES: Mutex<Vec<Weak<Account>>> = Mutex::new(Vec::new());
/// The total growth of the sessions' caches that has been reported since their total size was last checked.
static UNCHECKED_GROWTH_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The number of completed evictions.
static EVICTION_COUNT: AtomicUsize = AtomicUsize::new(0);

/// The cache-related state of an account.
#[derive(Default)]
pub(super) struct CacheAccounting {
    /// The session's memory usage after it last evicted its caches, or its lowest usage since then.
    baseline_bytes: AtomicI64,
    /// The session's usage when it last reported growth.
    last_reported_usage_bytes: AtomicI64,
    is_registered: AtomicBool,
    is_eviction_requested: AtomicBool,
    /// The time until which statements wait for this session to evict its caches after it was asked to.
    eviction_deadline: Mutex<Option<Instant>>,
}

impl CacheAccounting {
    #[inline]
    pub(super) fn has_memory_grown(&self, held_bytes: i64) -> bool {
        held_bytes.wrapping_sub(self.last_reported_usage_bytes.load(Relaxed)) >= GROWTH_REPORT_STEP_BYTES
    }

    /// Lowers the session's baseline and last reported memory usage, when it has freed memory without being asked to
    /// evict its caches.
    pub(super) fn lower_baseline_bytes(&self, held_bytes: i64) {
        self.baseline_bytes.fetch_min(held_bytes, Relaxed);
        self.last_reported_usage_bytes.fetch_min(held_bytes, Relaxed);
    }
}

impl Account {
    /// Runs `evict` if the session has been asked to evict its caches. No statement of the session may be running.
    #[inline]
    pub fn evict_if_requested(self: &Arc<Self>, evict: impl FnOnce()) {
        if self.caches.is_eviction_requested.load(Relaxed) {
            self.run_cache_eviction(evict);
        }
    }

    #[cold]
    fn run_cache_eviction(self: &Arc<Self>, evict: impl FnOnce()) {
        let held_bytes = self.run_with_memory_accounting(|| {
            evict();
            super::flush_memory_charges(self)
        });
        self.caches.baseline_bytes.store(held_bytes, Relaxed);
        self.caches.last_reported_usage_bytes.store(held_bytes, Relaxed);
        EVICTION_COUNT.fetch_add(1, SeqCst);
        self.caches.is_eviction_requested.store(false, SeqCst);
    }
}

/// Records that a statement has increased the memory that its session retains. The total size of all sessions' caches
/// is checked after each `MEMORY_MEASUREMENT_INTERVAL_BYTES` of such growth.
#[cold]
pub(super) fn report_cache_growth(account: &Arc<Account>, held_bytes: i64) {
    let growth_bytes =
        (held_bytes - account.caches.last_reported_usage_bytes.swap(held_bytes, Relaxed)).max(0) as usize;
    let limit = budget::limit_bytes();
    if limit == 0 {
        return;
    }
    without_memory_accounting(|| {
        if !account.caches.is_registered.swap(true, Relaxed) {
            ACCOUNTS_WITH_CACHES.lock().push(Arc::downgrade(account));
        }
        if UNCHECKED_GROWTH_BYTES.fetch_add(growth_bytes, Relaxed) + growth_bytes
            >= MEMORY_MEASUREMENT_INTERVAL_BYTES
        {
            UNCHECKED_GROWTH_BYTES.store(0, Relaxed);
            evict_caches_if_over_limit(limit);
        }
    });
}

pub(super) fn eviction_count() -> usize {
    EVICTION_COUNT.load(SeqCst)
}

/// Asks sessions to evict their caches, for a statement that needs `lacking_bytes` more than are free. Returns true if
/// the statement has reason to try again, after waiting for the evictions or measuring memory anew. `evictions_before`
/// is the value of [`eviction_count`] before the statement's last measurement.
pub(super) fn request_evictions(own: &Arc<Account>, lacking_bytes: usize, evictions_before: usize) -> bool {
    let (accounts, now) = (registered_accounts(), Instant::now());
    let can_answer = |account: &Arc<Account>| !Arc::ptr_eq(account, own) && account.is_idle();
    let is_awaited = |account: &Arc<Account>| {
        can_answer(account)
            && account.caches.is_eviction_requested.load(SeqCst)
            && account.caches.eviction_deadline.lock().is_some_and(|deadline| now < deadline)
    };
    if accounts.iter().any(is_awaited) || eviction_count() != evictions_before {
        return true;
    }
    let candidates = eviction_candidates(&accounts);
    let cached_bytes: usize = candidates.iter().map(|(bytes, _)| bytes).sum();
    if cached_bytes < lacking_bytes / 2 {
        return false;
    }
    // Plans share memory pages with data that stays allocated, so not all freed memory returns to the system.
    // Requesting at least an eighth of the total keeps the number of rounds low for a statement that keeps growing.
    let (wanted_bytes, mut coming_bytes) = (lacking_bytes.saturating_mul(2).max(cached_bytes / 8), 0);
    for (bytes, account) in candidates {
        if request_cache_eviction(account) && can_answer(account) {
            coming_bytes += bytes;
        }
        if coming_bytes >= wanted_bytes {
            break;
        }
    }
    coming_bytes > 0
}

fn evict_caches_if_over_limit(limit: usize) {
    let accounts = registered_accounts();
    let candidates = eviction_candidates(&accounts);
    let cached_bytes: usize = candidates.iter().map(|(bytes, _)| bytes).sum();
    if cached_bytes <= limit / MIN_CACHE_SHARE_DIVISOR {
        return;
    }
    let Some(resident) = budget::purge_and_measure_resident(limit.saturating_sub(cached_bytes)) else {
        return;
    };
    let mut excess = bytes_to_evict(cached_bytes, resident, limit);
    for (bytes, account) in candidates {
        if excess == 0 {
            break;
        }
        request_cache_eviction(account);
        excess = excess.saturating_sub(bytes);
    }
}

/// Returns how many bytes of the sessions' caches to evict. The target is three quarters of the allowed size, so that
/// the next check does not evict again.
fn bytes_to_evict(cached_bytes: usize, resident_bytes: usize, limit: usize) -> usize {
    let allowed = limit.saturating_sub(resident_bytes).max(limit / MIN_CACHE_SHARE_DIVISOR);
    if cached_bytes <= allowed { 0 } else { cached_bytes - allowed / 4 * 3 }
}

fn registered_accounts() -> Vec<Arc<Account>> {
    let mut accounts = ACCOUNTS_WITH_CACHES.lock();
    accounts.retain(|account| account.strong_count() > 0);
    accounts.iter().filter_map(Weak::upgrade).collect()
}

/// Returns the sessions that can be asked to evict, with their cached bytes, largest first. Sessions with a pending
/// request are woken again.
fn eviction_candidates(accounts: &[Arc<Account>]) -> Vec<(usize, &Arc<Account>)> {
    let mut candidates = Vec::new();
    for account in accounts {
        let cached_bytes = account.retained_bytes() - account.caches.baseline_bytes.load(Relaxed);
        if account.caches.is_eviction_requested.load(SeqCst) {
            account.owner().wake_for_cache_eviction();
        } else if cached_bytes >= GROWTH_REPORT_STEP_BYTES {
            candidates.push((cached_bytes as usize, account));
        }
    }
    candidates.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
    candidates
}

/// Asks a session to evict its caches. Returns false if it cannot be woken, as is the case for the server's internal
/// sessions.
fn request_cache_eviction(account: &Account) -> bool {
    *account.caches.eviction_deadline.lock() = Some(Instant::now() + EVICTION_TIMEOUT);
    account.caches.is_eviction_requested.store(true, SeqCst);
    let is_woken = account.owner().wake_for_cache_eviction();
    if !is_woken {
        *account.caches.eviction_deadline.lock() = None;
    }
    is_woken
}

#[cfg(test)]
mod tests {
    use super::super::tests::NoopOwner;
    use super::*;
    use std::hint::black_box;

    #[test]
    fn session_caches_are_evicted_only_when_larger_than_free_memory() {
        assert_eq!(bytes_to_evict(120, 200, 320), 0);
        assert_eq!(bytes_to_evict(121, 200, 320), 31);
        assert_eq!(bytes_to_evict(10, 400, 320), 0);
        assert_eq!(bytes_to_evict(50, 400, 320), 44);
    }

    #[test]
    fn memory_left_after_eviction_does_not_count_as_cached() {
        let accounts = [Account::new(Box::new(NoopOwner))];
        let [account] = &accounts;
        let cached_mb =
            || Vec::from_iter(eviction_candidates(&accounts).iter().map(|(bytes, _)| bytes >> 20));
        let block = || account.run_statement(|| black_box(vec![0_u8; (2 << 20) + (64 << 10)]));
        let (plans, _cursor) = (block(), block());
        assert_eq!(cached_mb(), [4]);
        account.evict_if_requested(|| panic!("it was not asked"));
        request_cache_eviction(account);
        account.evict_if_requested(|| drop(plans));
        assert!(cached_mb().is_empty());
        let _plans = block();
        assert_eq!(cached_mb(), [2]);
    }
}
