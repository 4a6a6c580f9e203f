//! Reservations of headroom, which is the difference between the process's size and the most memory that the machine
//! can give it.
//!
//! A function may copy its arguments a few times before the next interrupt check, and so take the process over its
//! limit. For a large argument it first reserves headroom, so that all such calls together fit in the machine's memory
//! (see the README).

use super::{Account, budget, mappings};
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

/// Before a function is called with a large argument, this multiple of the argument's size is reserved. A test calls
/// every function, and fails if one uses more than that without an interrupt check.
pub(super) const ARGUMENT_RESERVE_MULTIPLIER: usize = 8;
/// How long a memory reservation is reused for further function calls in the same statement before the process's memory
/// is measured again.
const RESERVATION_RENEW_AFTER: Duration = Duration::from_millis(100);
/// A memory reservation that is not renewed expires after this time, provided that its thread has blocked in the
/// meantime. The function call that needed the memory has then finished. Its statement may be waiting for another
/// statement that needs the memory.
const RESERVATION_LIFETIME: Duration = Duration::from_secs(5);
/// How long a request to reserve memory waits before it fails.
const MAX_RESERVATION_WAIT: Duration = Duration::from_secs(60);

static MACHINE_LIMIT_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The memory reservations in request order, at most one per thread.
static RESERVATIONS: Mutex<Vec<Reservation>> = Mutex::new(Vec::new());

thread_local! {
    /// Whether this thread may currently be using a memory reservation, which is then marked as in use.
    static MAY_HAVE_RESERVATION_IN_USE: Cell<bool> = const { Cell::new(false) };
}

struct Reservation {
    account: Weak<Account>,
    bytes: usize,
    /// The largest size requested while the reservation has been in use. This amount, not the latest, counts against
    /// other statements' requests, because a function call may make a second, smaller request for part of its work.
    peak_bytes: usize,
    /// Whether the reserved memory may still be in use, which is assumed until the thread next blocks.
    is_in_use: bool,
    thread: ThreadId,
    is_granted: bool,
    /// When the memory reservation was granted or, if it is not granted yet, when it began to wait.
    granted_or_queued_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReservationResult {
    Granted,
    Wait,
    Refused,
}

/// Sets the most memory that the machine can give the process. 0 means unknown.
pub fn set_machine_limit(bytes: usize) {
    MACHINE_LIMIT_BYTES.store(bytes, Ordering::Relaxed);
}

/// Waits until the machine has `bytes` of memory to spare for this process, and reserves it for the account's
/// statement.
pub(super) fn reserve_machine_memory(account: &Arc<Account>, bytes: usize) -> PgResult<()> {
    let (ceiling, limit) = (MACHINE_LIMIT_BYTES.load(Ordering::Relaxed), budget::limit_bytes());
    if ceiling == 0 || limit == 0 {
        return Ok(());
    }
    // A user who sets a limit above the default relies on swap, or on the memory share of other instances.
    let ceiling = ceiling.max(limit + limit / 4);
    let error = loop {
        match try_reserve(account, bytes, ceiling, Instant::now()) {
            ReservationResult::Granted => return Ok(()),
            ReservationResult::Wait if !account.owner().is_interrupted() => budget::wait_for_statement_end(),
            ReservationResult::Wait | ReservationResult::Refused => break crate::check().err(),
        }
    };
    release_reservations(account);
    Err(error.unwrap_or_else(|| {
        PgError::new(code::OUT_OF_MEMORY, "out of memory")
            .detail(format!("A large value needs {} kB of free memory.", bytes >> 10))
    }))
}

/// Releases the memory reservations of the account's running statement.
pub(super) fn release_reservations(account: &Account) {
    RESERVATIONS.lock().retain(|reservation| !reservation.belongs_to(account));
}

/// Marks this thread's memory reservation as no longer in use, because the thread is about to block or has finished its
/// part of a statement's work.
#[inline]
pub fn mark_reservation_idle() {
    #[cold]
    fn mark_idle() {
        let thread = thread::current().id();
        RESERVATIONS
            .lock()
            .iter_mut()
            .filter(|own| own.thread == thread)
            .for_each(|own| own.is_in_use = false);
    }
    if MAY_HAVE_RESERVATION_IN_USE.replace(false) {
        mark_idle();
    }
}

fn try_reserve(account: &Arc<Account>, bytes: usize, ceiling: usize, now: Instant) -> ReservationResult {
    let (mut all, thread) = (RESERVATIONS.lock(), thread::current().id());
    let mut peak_bytes = bytes;
    MAY_HAVE_RESERVATION_IN_USE.set(true);
    if let Some(own) =
        all.iter_mut().find(|own| own.thread == thread && own.is_granted && own.belongs_to(account))
    {
        if own.bytes >= bytes && now - own.granted_or_queued_at < RESERVATION_RENEW_AFTER {
            own.is_in_use = true;
            return ReservationResult::Granted;
        }
        if own.is_in_use {
            peak_bytes = bytes.max(own.peak_bytes);
        }
    }
    // A renewal goes to the end of the queue.
    all.retain(|other| !other.is_granted || other.thread != thread && other.is_valid_at(now));
    let place = all.iter().position(|own| own.thread == thread).unwrap_or_else(|| {
        all.push(Reservation {
            account: Arc::downgrade(account),
            bytes,
            peak_bytes,
            is_in_use: true,
            thread,
            is_granted: false,
            granted_or_queued_at: now,
        });
        all.len() - 1
    });
    account.needs_cleanup_after_statement.store(true, Ordering::Relaxed);
    let Some(room) = ceiling.checked_sub(bytes) else { return ReservationResult::Refused };
    // A request that fits may overtake waiting requests, unless they have waited for a long time.
    let overdue = all[..place]
        .iter()
        .filter(|other| !other.is_granted && now - other.granted_or_queued_at >= RESERVATION_LIFETIME);
    let taken: usize =
        all.iter().filter(|other| other.is_granted).chain(overdue).map(|other| other.peak_bytes).sum();
    if budget::purge_and_measure_resident(room).unwrap_or(0) + taken > room
        || mappings::address_space_shortfall_bytes(bytes + taken) > 0
    {
        return if taken > 0 && now - all[place].granted_or_queued_at < MAX_RESERVATION_WAIT {
            ReservationResult::Wait
        } else {
            ReservationResult::Refused
        };
    }
    (all[place].is_granted, all[place].is_in_use, all[place].granted_or_queued_at) = (true, true, now);
    ReservationResult::Granted
}

impl Reservation {
    fn is_valid_at(&self, now: Instant) -> bool {
        now - self.granted_or_queued_at < RESERVATION_LIFETIME
            || self.is_in_use && self.account.strong_count() > 0
    }

    fn belongs_to(&self, account: &Account) -> bool {
        std::ptr::eq(self.account.as_ptr(), account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::tests::NoopOwner;

    #[test]
    fn a_reservation_lasts_until_its_thread_blocks() {
        const GB: usize = 1 << 30;
        let (holder, began) = (Account::new(Box::new(NoopOwner)), Instant::now());
        let rival = |times: [Duration; 2]| {
            let asking = thread::spawn(move || {
                let account = Account::new(Box::new(NoopOwner));
                let answers = times.map(|after| try_reserve(&account, 6 * GB, 10 * GB, began + after));
                release_reservations(&account);
                answers
            });
            asking.join().unwrap()
        };
        assert_eq!(try_reserve(&holder, 6 * GB, 10 * GB, began), ReservationResult::Granted);
        assert_eq!(
            try_reserve(&holder, GB, 10 * GB, began + RESERVATION_RENEW_AFTER),
            ReservationResult::Granted
        );
        assert_eq!(
            rival([2 * RESERVATION_LIFETIME, 2 * MAX_RESERVATION_WAIT]),
            [ReservationResult::Wait, ReservationResult::Refused]
        );
        mark_reservation_idle();
        assert_eq!(
            rival([RESERVATION_LIFETIME / 2, 2 * RESERVATION_LIFETIME]),
            [ReservationResult::Wait, ReservationResult::Granted]
        );
    }
}
