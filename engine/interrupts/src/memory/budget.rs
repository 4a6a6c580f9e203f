//! Chooses which statement to abort when the process reaches its memory limit.
//!
//! The limit applies to resident memory, so caches and fragmentation count too. Accounts are only used to find the
//! largest statement.

use super::{Account, MEMORY_MEASUREMENT_INTERVAL_BYTES, allocator, caches, mappings};
use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_error::{PgError, code};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long an allocation that a statement was allowed to make counts against the memory limit. After this time, the
/// memory is either resident or was never used.
const MEMORY_GRANT_LIFETIME: Duration = Duration::from_secs(2);
/// How long to wait for an aborted statement to free its memory before aborting another statement. The aborted one may
/// be stuck because its client has stopped reading.
const VICTIM_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of times that one statement waits for other sessions to evict their caches. It is limited because
/// busy sessions refill their caches.
const MAX_WAITS_FOR_CACHE_EVICTION: u32 = 400;
/// The interval at which a statement that waits for memory measures the process again.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

static LIMIT_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The running statements that have grown large enough to trigger a measurement of the process's memory. These are the
/// candidates for being aborted.
static LARGE_STATEMENTS: Mutex<Vec<LargeStatement>> = Mutex::new(Vec::new());
static ENTRY_REMOVED: Condvar = Condvar::new();

/// A function that wraps a blocking wait.
type WaitHook = fn(&dyn Fn());

thread_local! {
    static WAIT_HOOK: Cell<WaitHook> = const { Cell::new(|wait| wait()) };
}

struct LargeStatement {
    account: Weak<Account>,
    /// The size of the allocation that the statement is waiting for.
    requested_bytes: usize,
    /// The time and size of the last large allocation that the statement was allowed to make. It counts against the
    /// limit until it becomes resident, so that two statements are not promised the same free memory.
    last_memory_grant: Option<(Instant, usize)>,
    /// When the statement was last chosen to be aborted.
    chosen_as_victim_at: Option<Instant>,
    eviction_wait_count: u32,
}

/// A statement that could be aborted to free memory, as passed to [`choose_memory_action`].
#[derive(Clone, Copy, Debug)]
struct VictimCandidate {
    /// Bytes in use plus bytes requested.
    bytes: usize,
    state: VictimCandidateState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VictimCandidateState {
    Running,
    /// The statement is being aborted and is about to free its memory.
    Aborting,
    /// The statement was chosen to be aborted more than [`VICTIM_TIMEOUT`] ago and has not freed its memory.
    Stuck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemoryPressureAction {
    Wait,
    /// Abort the candidate statement at this index.
    AbortStatement(usize),
}

/// Sets the memory limit of this process. 0 means no limit.
pub fn set_limit(bytes: usize) {
    LIMIT_BYTES.store(bytes, Ordering::Relaxed);
}

/// Sets a function that wraps this thread's waits for memory. A pool thread uses the function to hand off its other
/// tasks before blocking, because one of those tasks may be the statement that must free the memory.
pub fn set_wait_hook(hook: WaitHook) {
    WAIT_HOOK.set(hook);
}

/// Returns the error that a client gets when the memory limit aborts its statement.
pub fn out_of_memory() -> PgError {
    PgError::new(code::OUT_OF_MEMORY, "out of memory")
        .detail(format!("The server would use more than {} kB.", limit_bytes() >> 10))
        .hint("Consider raising \"redoubt.memory_limit\".")
}

/// Blocks until the process has `wanted_bytes` free under its memory limit. Returns `None` if the statement must fail
/// instead.
///
/// Otherwise returns whether the process is near the limit. It is near if its resident size plus the memory of all
/// statements, which may not be resident yet, exceeds the limit.
pub(super) fn wait_for_memory(account: &Arc<Account>, wanted_bytes: usize) -> Option<bool> {
    let limit = limit_bytes();
    if limit == 0 {
        return Some(false);
    }
    let (mut entries, began) = (LARGE_STATEMENTS.lock(), Instant::now());
    loop {
        let own = find_or_add_entry(&mut entries, account);
        (entries[own].requested_bytes, entries[own].last_memory_grant) = (0, None);
        let Some(room) = limit.checked_sub(wanted_bytes).filter(|_| !account.is_chosen_to_abort()) else {
            break;
        };
        let evictions = caches::eviction_count();
        let Some(resident) = purge_and_measure_resident(room) else { return Some(false) };
        let resident = match mapped_bytes_over_limit(&entries, own, wanted_bytes) {
            0 => resident,
            lacking => resident.max(room + lacking),
        };
        let grants = entries.iter().filter_map(|entry| entry.last_memory_grant);
        let granted: usize =
            grants.filter(|(at, _)| at.elapsed() < MEMORY_GRANT_LIFETIME).map(|(_, bytes)| bytes).sum();
        if resident + granted <= room {
            entries[own].last_memory_grant = (wanted_bytes > 0).then(|| (Instant::now(), wanted_bytes));
            let held: usize = entries.iter().map(|entry| entry.to_candidate().bytes).sum();
            return Some(
                account.statement_bytes() >= 4 * MEMORY_MEASUREMENT_INTERVAL_BYTES && resident + held > limit,
            );
        }
        if account.owner().is_interrupted() {
            break;
        }
        entries[own].requested_bytes = wanted_bytes;
        // Granted memory may already be resident, so grants alone only cause an abort if they keep being renewed.
        let demand = resident + if began.elapsed() < VICTIM_TIMEOUT { 0 } else { granted };
        let contenders = Vec::from_iter(entries.iter().map(LargeStatement::to_candidate));
        let awaits_eviction = demand > room
            && entries[own].eviction_wait_count < MAX_WAITS_FOR_CACHE_EVICTION
            && caches::request_evictions(account, demand - room, evictions);
        entries[own].eviction_wait_count += u32::from(awaits_eviction);
        match if demand <= room || awaits_eviction {
            MemoryPressureAction::Wait
        } else {
            choose_memory_action(&contenders, own, demand - room)
        } {
            MemoryPressureAction::Wait => {}
            MemoryPressureAction::AbortStatement(place) if place == own => break,
            MemoryPressureAction::AbortStatement(place) => {
                entries[place].chosen_as_victim_at = Some(Instant::now());
                entries[place].account.upgrade().inspect(|largest| largest.choose_as_victim());
            }
        }
        MutexGuard::unlocked(&mut entries, wait_for_statement_end);
    }
    let own = find_or_add_entry(&mut entries, account);
    (entries[own].requested_bytes, entries[own].chosen_as_victim_at) = (0, Some(Instant::now()));
    account.mark_victim_failing();
    None
}

/// Waits briefly, or until a large statement ends.
pub(super) fn wait_for_statement_end() {
    WAIT_HOOK.get()(&|| {
        ENTRY_REMOVED.wait_for(&mut LARGE_STATEMENTS.lock(), RETRY_INTERVAL);
    });
}

pub(super) fn limit_bytes() -> usize {
    LIMIT_BYTES.load(Ordering::Relaxed)
}

/// Removes the account's entry from the list of large statements, at the end of its statement.
#[cold]
pub(super) fn remove_large_statement(account: &Account) {
    let mut entries = LARGE_STATEMENTS.lock();
    entries.retain(|entry| !std::ptr::eq(entry.account.as_ptr(), account));
    account.needs_cleanup_after_statement.store(false, Ordering::Relaxed);
    account.clear_victim_state();
    ENTRY_REMOVED.notify_all();
}

/// Returns the process's resident size if it exceeds the limit.
pub(super) fn resident_bytes_if_over_limit() -> Option<usize> {
    let limit = Some(limit_bytes()).filter(|limit| *limit > 0)?;
    purge_and_measure_resident(limit).filter(|resident| *resident > limit)
}

/// Returns how many bytes statements must free to stay within a limit on mapped memory. It assumes the worst case: all
/// of a statement's used or requested memory is a single buffer, which grows by mapping twice its size.
fn mapped_bytes_over_limit(entries: &[LargeStatement], own: usize, wanted_bytes: usize) -> usize {
    let buffers = entries.iter().enumerate().map(|(place, entry)| {
        let granted = entry
            .last_memory_grant
            .filter(|(at, _)| at.elapsed() < MEMORY_GRANT_LIFETIME)
            .map_or(0, |(_, bytes)| bytes);
        let held = entry.account.upgrade().map_or(0, |account| account.statement_bytes());
        held.max(if place == own { wanted_bytes } else { granted })
    });
    mappings::address_space_shortfall_bytes(2 * buffers.sum::<usize>()).div_ceil(3)
}

/// Decides whether to wait for memory or which statement to abort, when the process is `lacking_bytes` short of what
/// the statement at index `own` of `contenders` needs.
fn choose_memory_action(
    contenders: &[VictimCandidate],
    own: usize,
    lacking_bytes: usize,
) -> MemoryPressureAction {
    let others = || contenders.iter().enumerate().filter(|(place, _)| *place != own).map(|(_, other)| other);
    // A request that would not fit even with all other statements aborted must not abort any of them.
    let freeable: usize =
        others().filter(|other| other.state != VictimCandidateState::Stuck).map(|other| other.bytes).sum();
    if freeable < lacking_bytes && contenders[own].bytes >= lacking_bytes {
        return MemoryPressureAction::AbortStatement(own);
    }
    if others().any(|other| other.state == VictimCandidateState::Aborting) {
        return MemoryPressureAction::Wait;
    }
    let running =
        (0..contenders.len()).filter(|place| contenders[*place].state == VictimCandidateState::Running);
    let largest = running.chain([own]).max_by_key(|place| contenders[*place].bytes);
    MemoryPressureAction::AbortStatement(largest.unwrap_or(own))
}

impl LargeStatement {
    fn to_candidate(&self) -> VictimCandidate {
        let Some(account) = self.account.upgrade() else {
            return VictimCandidate { bytes: 0, state: VictimCandidateState::Stuck };
        };
        let state = match self.chosen_as_victim_at.filter(|_| account.is_chosen_for_oom_abort()) {
            None => VictimCandidateState::Running,
            Some(at) if at.elapsed() < VICTIM_TIMEOUT => VictimCandidateState::Aborting,
            Some(_) => VictimCandidateState::Stuck,
        };
        VictimCandidate { bytes: account.statement_bytes() + self.requested_bytes, state }
    }
}

/// Returns the index of the account's entry in the list of large statements, adding an entry if there is none.
fn find_or_add_entry(entries: &mut Vec<LargeStatement>, account: &Arc<Account>) -> usize {
    entries.retain(|entry| entry.account.strong_count() > 0);
    account.needs_cleanup_after_statement.store(true, Ordering::Relaxed);
    entries.iter().position(|entry| entry.account.as_ptr() == Arc::as_ptr(account)).unwrap_or_else(|| {
        entries.push(LargeStatement {
            account: Arc::downgrade(account),
            requested_bytes: 0,
            last_memory_grant: None,
            chosen_as_victim_at: None,
            eviction_wait_count: 0,
        });
        entries.len() - 1
    })
}

/// Returns the process's resident size. If it exceeds `bytes`, freed memory is first returned to the operating system.
pub(super) fn purge_and_measure_resident(bytes: usize) -> Option<usize> {
    resident_bytes().filter(|resident| *resident <= bytes).or_else(|| {
        allocator::release_freed_pages();
        resident_bytes()
    })
}

/// Returns the process's resident size, excluding file-backed pages, which the kernel can reclaim.
fn resident_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(mappings::status_field(&status, "RssAnon:")? << 10)
}

#[cfg(test)]
mod tests {
    use super::MemoryPressureAction::{AbortStatement, Wait};
    use super::VictimCandidateState::{Aborting, Running, Stuck};
    use super::*;

    /// Asserts which decision is made when the first of the statements requests memory.
    #[track_caller]
    fn assert_memory_decision(
        contenders: &[(usize, VictimCandidateState)],
        lacking_bytes: usize,
        expect: MemoryPressureAction,
    ) {
        let contenders =
            Vec::from_iter(contenders.iter().map(|&(bytes, state)| VictimCandidate { bytes, state }));
        assert_eq!(choose_memory_action(&contenders, 0, lacking_bytes), expect);
    }

    #[test]
    fn the_largest_statement_is_aborted_when_memory_runs_out() {
        assert_memory_decision(&[(10, Running)], 1, AbortStatement(0));
        assert_memory_decision(&[(10, Running), (200, Running), (50, Running)], 1, AbortStatement(1));
        assert_memory_decision(&[(200, Running), (10, Running)], 1, AbortStatement(0));
        assert_memory_decision(&[(10, Running), (10, Running)], 1, AbortStatement(0));
        assert_memory_decision(&[(10, Running), (200, Running)], 500, AbortStatement(1));
    }

    #[test]
    fn only_one_statement_is_aborted_for_memory_at_a_time() {
        assert_memory_decision(&[(10, Running), (200, Aborting), (50, Running)], 1, Wait);
        assert_memory_decision(&[(300, Running), (200, Aborting)], 100, Wait);
        assert_memory_decision(&[(10, Running), (200, Stuck), (50, Running)], 1, AbortStatement(2));
        assert_memory_decision(&[(10, Running), (200, Stuck)], 1, AbortStatement(0));
    }

    #[test]
    fn an_unsatisfiable_request_aborts_no_other_statement() {
        assert_memory_decision(&[(100, Running), (20, Aborting)], 90, AbortStatement(0));
    }
}
