//! Which statement fails when the process is at its limit.
//!
//! The limit is on resident memory, so caches and fragmentation count too. Accounts only say who holds most.

use super::{Account, STEP_BYTES, allocator, caches, mappings};
use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_error::{PgError, code};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// By then a granted claim is resident, or was never used.
const GRANT_LIFE: Duration = Duration::from_secs(2);
/// A chosen statement that has not let go by then is passed over. Its client may not be reading.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often one statement waits for sessions that evict their caches. Busy ones fill them again.
const MAX_EVICTION_WAITS: u32 = 400;
/// How often a statement that waits for room measures again.
const RETRY_EVERY: Duration = Duration::from_millis(10);

static LIMIT_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The running statements that have measured the process.
static ENTRIES: Mutex<Vec<Entry>> = Mutex::new(Vec::new());
static ENTRY_REMOVED: Condvar = Condvar::new();

/// Runs a wait.
type WaitHook = fn(&dyn Fn());

thread_local! {
    static WAIT_HOOK: Cell<WaitHook> = const { Cell::new(|wait| wait()) };
}

struct Entry {
    account: Weak<Account>,
    /// What it waits for.
    wanted_bytes: usize,
    /// Its last large claim. That counts until it can be measured, so that two cannot both get the same room.
    grant: Option<(Instant, usize)>,
    /// When it was last told to fail.
    chosen_at: Option<Instant>,
    eviction_waits: u32,
}

/// What [`decide`] knows of a statement.
#[derive(Clone, Copy, Debug)]
struct Contender {
    /// Held and wanted.
    bytes: usize,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    /// It was told to fail, and its memory is about to be free.
    Failing,
    /// It was told so long ago.
    Stuck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Wait,
    /// The contender at this place fails.
    Fail(usize),
}

/// Sets the limit of this process; 0 is none.
pub fn set_limit(bytes: usize) {
    LIMIT_BYTES.store(bytes, Ordering::Relaxed);
}

/// Says how this thread waits for room. One of a pool must hand its other tasks on: the failing statement's may be among them.
pub fn set_wait_hook(hook: WaitHook) {
    WAIT_HOOK.set(hook);
}

/// What a client is told when the limit ends its statement.
pub fn out_of_memory() -> PgError {
    PgError::new(code::OUT_OF_MEMORY, "out of memory")
        .detail(format!("The server would use more than {} kB.", limit_bytes() >> 10))
        .hint("Consider raising \"redoubt.memory_limit\".")
}

/// Returns when the process has room for `wanted_bytes` more, and says whether it is near its limit: whether it would be
/// beyond if none of the statements' memory were resident yet. Nothing if the statement has to fail.
pub(super) fn make_room(account: &Arc<Account>, wanted_bytes: usize) -> Option<bool> {
    let limit = limit_bytes();
    if limit == 0 {
        return Some(false);
    }
    let (mut entries, began) = (ENTRIES.lock(), Instant::now());
    loop {
        let own = place_of(&mut entries, account);
        (entries[own].wanted_bytes, entries[own].grant) = (0, None);
        let Some(room) = limit.checked_sub(wanted_bytes).filter(|_| !account.is_chosen()) else { break };
        let evictions = caches::evictions();
        let Some(resident) = resident_bytes_within(room) else { return Some(false) };
        let resident = match lacking_mapped_bytes(&entries, own, wanted_bytes) {
            0 => resident,
            lacking => resident.max(room + lacking),
        };
        let grants = entries.iter().filter_map(|entry| entry.grant);
        let granted: usize = grants.filter(|(at, _)| at.elapsed() < GRANT_LIFE).map(|(_, bytes)| bytes).sum();
        if resident + granted <= room {
            entries[own].grant = (wanted_bytes > 0).then(|| (Instant::now(), wanted_bytes));
            let held: usize = entries.iter().map(|entry| entry.contender().bytes).sum();
            return Some(account.statement_bytes() >= 4 * STEP_BYTES && resident + held > limit);
        }
        if account.owner().is_interrupted() {
            break;
        }
        entries[own].wanted_bytes = wanted_bytes;
        // Grants may be resident already, so nobody fails for them alone unless they are renewed again and again.
        let demand = resident + if began.elapsed() < PATIENCE { 0 } else { granted };
        let contenders = Vec::from_iter(entries.iter().map(Entry::contender));
        let awaits_eviction = demand > room
            && entries[own].eviction_waits < MAX_EVICTION_WAITS
            && caches::make_room(account, demand - room, evictions);
        entries[own].eviction_waits += u32::from(awaits_eviction);
        match if demand <= room || awaits_eviction {
            Decision::Wait
        } else {
            decide(&contenders, own, demand - room)
        } {
            Decision::Wait => {}
            Decision::Fail(place) if place == own => break,
            Decision::Fail(place) => {
                entries[place].chosen_at = Some(Instant::now());
                entries[place].account.upgrade().inspect(|largest| largest.choose());
            }
        }
        MutexGuard::unlocked(&mut entries, wait_for_others);
    }
    let own = place_of(&mut entries, account);
    (entries[own].wanted_bytes, entries[own].chosen_at) = (0, Some(Instant::now()));
    account.note_failure();
    None
}

/// Waits a moment, or until a large statement ends.
pub(super) fn wait_for_others() {
    WAIT_HOOK.get()(&|| {
        ENTRY_REMOVED.wait_for(&mut ENTRIES.lock(), RETRY_EVERY);
    });
}

pub(super) fn limit_bytes() -> usize {
    LIMIT_BYTES.load(Ordering::Relaxed)
}

/// The account's statement has ended.
#[cold]
pub(super) fn remove(account: &Account) {
    let mut entries = ENTRIES.lock();
    entries.retain(|entry| !std::ptr::eq(entry.account.as_ptr(), account));
    account.is_listed.store(false, Ordering::Relaxed);
    account.spare();
    ENTRY_REMOVED.notify_all();
}

/// What the process has, if that is beyond its limit.
pub(super) fn resident_beyond_limit() -> Option<usize> {
    let limit = Some(limit_bytes()).filter(|limit| *limit > 0)?;
    resident_bytes_within(limit).filter(|resident| *resident > limit)
}

/// What statements have to free under a limit on mappings. All that one holds or claims may be a single buffer, which grows by
/// mapping twice its size.
fn lacking_mapped_bytes(entries: &[Entry], own: usize, wanted_bytes: usize) -> usize {
    let buffers = entries.iter().enumerate().map(|(place, entry)| {
        let granted = entry.grant.filter(|(at, _)| at.elapsed() < GRANT_LIFE).map_or(0, |(_, bytes)| bytes);
        let held = entry.account.upgrade().map_or(0, |account| account.statement_bytes());
        held.max(if place == own { wanted_bytes } else { granted })
    });
    mappings::lacking_bytes(2 * buffers.sum::<usize>()).div_ceil(3)
}

/// Who gives way when the process lacks `lacking_bytes` for the contender at `own`.
fn decide(contenders: &[Contender], own: usize, lacking_bytes: usize) -> Decision {
    let others = || contenders.iter().enumerate().filter(|(place, _)| *place != own).map(|(_, other)| other);
    // A claim that would not fit with all the others gone must not end any of them.
    let freeable: usize = others().filter(|other| other.state != State::Stuck).map(|other| other.bytes).sum();
    if freeable < lacking_bytes && contenders[own].bytes >= lacking_bytes {
        return Decision::Fail(own);
    }
    if others().any(|other| other.state == State::Failing) {
        return Decision::Wait;
    }
    let running = (0..contenders.len()).filter(|place| contenders[*place].state == State::Running);
    let largest = running.chain([own]).max_by_key(|place| contenders[*place].bytes);
    Decision::Fail(largest.unwrap_or(own))
}

impl Entry {
    fn contender(&self) -> Contender {
        let Some(account) = self.account.upgrade() else {
            return Contender { bytes: 0, state: State::Stuck };
        };
        let state = match self.chosen_at.filter(|_| account.is_doomed()) {
            None => State::Running,
            Some(at) if at.elapsed() < PATIENCE => State::Failing,
            Some(_) => State::Stuck,
        };
        Contender { bytes: account.statement_bytes() + self.wanted_bytes, state }
    }
}

/// Adds an entry if there is none.
fn place_of(entries: &mut Vec<Entry>, account: &Arc<Account>) -> usize {
    entries.retain(|entry| entry.account.strong_count() > 0);
    account.is_listed.store(true, Ordering::Relaxed);
    entries.iter().position(|entry| entry.account.as_ptr() == Arc::as_ptr(account)).unwrap_or_else(|| {
        entries.push(Entry {
            account: Arc::downgrade(account),
            wanted_bytes: 0,
            grant: None,
            chosen_at: None,
            eviction_waits: 0,
        });
        entries.len() - 1
    })
}

/// What the process has. If that is more than `bytes`, freed memory is returned to the system first.
pub(super) fn resident_bytes_within(bytes: usize) -> Option<usize> {
    resident_bytes().filter(|resident| *resident <= bytes).or_else(|| {
        allocator::purge();
        resident_bytes()
    })
}

/// Without pages of files, which the kernel can take back.
fn resident_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(mappings::status_field(&status, "RssAnon:")? << 10)
}

#[cfg(test)]
mod tests {
    use super::Decision::{Fail, Wait};
    use super::State::{Failing, Running, Stuck};
    use super::*;

    /// The first contender asks.
    #[track_caller]
    fn check(contenders: &[(usize, State)], lacking_bytes: usize, expect: Decision) {
        let contenders = Vec::from_iter(contenders.iter().map(|&(bytes, state)| Contender { bytes, state }));
        assert_eq!(decide(&contenders, 0, lacking_bytes), expect);
    }

    #[test]
    fn the_statement_that_holds_most_fails() {
        check(&[(10, Running)], 1, Fail(0));
        check(&[(10, Running), (200, Running), (50, Running)], 1, Fail(1));
        check(&[(200, Running), (10, Running)], 1, Fail(0));
        check(&[(10, Running), (10, Running)], 1, Fail(0));
        check(&[(10, Running), (200, Running)], 500, Fail(1));
    }

    #[test]
    fn one_fails_at_a_time() {
        check(&[(10, Running), (200, Failing), (50, Running)], 1, Wait);
        check(&[(300, Running), (200, Failing)], 100, Wait);
        check(&[(10, Running), (200, Stuck), (50, Running)], 1, Fail(2));
        check(&[(10, Running), (200, Stuck)], 1, Fail(0));
    }

    #[test]
    fn a_hopeless_claim_ends_nobody_else() {
        check(&[(100, Running), (20, Failing)], 90, Fail(0));
    }
}
