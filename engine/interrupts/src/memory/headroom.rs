//! Headroom: the memory between the process and the most that the machine can give it.
//!
//! A function may copy its arguments a few times before the next check, and so take the process beyond its limit. With a long
//! argument it first reserves headroom for that, so that all such calls together fit the machine (decision 78).

use super::{Account, budget, mappings};
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

/// How many times the size of an argument is reserved. The sweep fails a function that takes more without a check.
pub(super) const COPIES: usize = 8;
/// A reservation serves further calls of its statement for so long, without a measurement.
const RENEW_AFTER: Duration = Duration::from_millis(100);
/// One that is not renewed lapses after so long if its thread has blocked since. The call is then over, and its statement may be
/// waiting for one that wants the headroom.
const LIFE: Duration = Duration::from_secs(5);
/// A call that has waited so long is refused.
const MAX_WAIT: Duration = Duration::from_secs(60);

static CEILING_BYTES: AtomicUsize = AtomicUsize::new(0);
/// At most one for each thread, in the order in which they asked.
static RESERVATIONS: Mutex<Vec<Reservation>> = Mutex::new(Vec::new());

thread_local! {
    /// Whether this thread may have a reservation that is in use.
    static IS_USING: Cell<bool> = const { Cell::new(false) };
}

struct Reservation {
    account: Weak<Account>,
    bytes: usize,
    /// What others leave to it: the most that was asked for while in use. A call may ask again for a part of its work.
    peak_bytes: usize,
    /// Its thread has not blocked since it asked.
    is_in_use: bool,
    thread: ThreadId,
    is_granted: bool,
    /// When it was granted, or began to wait.
    since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Granted,
    Wait,
    Refused,
}

/// Sets the most that the process can have; 0 is unknown.
pub fn set_ceiling(bytes: usize) {
    CEILING_BYTES.store(bytes, Ordering::Relaxed);
}

/// Waits until the machine has room for so many bytes.
pub(super) fn reserve(account: &Arc<Account>, bytes: usize) -> PgResult<()> {
    let (ceiling, limit) = (CEILING_BYTES.load(Ordering::Relaxed), budget::limit_bytes());
    if ceiling == 0 || limit == 0 {
        return Ok(());
    }
    // Whoever sets a higher limit than the default counts on swap, or on the shares of other instances.
    let ceiling = ceiling.max(limit + limit / 4);
    let error = loop {
        match ask(account, bytes, ceiling, Instant::now()) {
            Answer::Granted => return Ok(()),
            Answer::Wait if !account.owner().is_interrupted() => budget::wait_for_others(),
            Answer::Wait | Answer::Refused => break crate::check().err(),
        }
    };
    release(account);
    Err(error.unwrap_or_else(|| {
        PgError::new(code::OUT_OF_MEMORY, "out of memory")
            .detail(format!("A long value needs {} kB of free memory.", bytes >> 10))
    }))
}

/// Ends the reservations of the account's statement.
pub(super) fn release(account: &Account) {
    RESERVATIONS.lock().retain(|reservation| !reservation.is_of(account));
}

/// Says that this thread is between two calls: it is about to block, or has done its piece of a statement's work.
#[inline]
pub fn pause() {
    #[cold]
    fn mark() {
        let thread = thread::current().id();
        RESERVATIONS
            .lock()
            .iter_mut()
            .filter(|own| own.thread == thread)
            .for_each(|own| own.is_in_use = false);
    }
    if IS_USING.replace(false) {
        mark();
    }
}

fn ask(account: &Arc<Account>, bytes: usize, ceiling: usize, now: Instant) -> Answer {
    let (mut all, thread) = (RESERVATIONS.lock(), thread::current().id());
    let mut peak_bytes = bytes;
    IS_USING.set(true);
    if let Some(own) = all.iter_mut().find(|own| own.thread == thread && own.is_granted && own.is_of(account))
    {
        if own.bytes >= bytes && now - own.since < RENEW_AFTER {
            own.is_in_use = true;
            return Answer::Granted;
        }
        if own.is_in_use {
            peak_bytes = bytes.max(own.peak_bytes);
        }
    }
    // A renewal goes to the end of the queue.
    all.retain(|other| !other.is_granted || other.thread != thread && other.lasts(now));
    let place = all.iter().position(|own| own.thread == thread).unwrap_or_else(|| {
        all.push(Reservation {
            account: Arc::downgrade(account),
            bytes,
            peak_bytes,
            is_in_use: true,
            thread,
            is_granted: false,
            since: now,
        });
        all.len() - 1
    });
    account.is_listed.store(true, Ordering::Relaxed);
    let Some(room) = ceiling.checked_sub(bytes) else { return Answer::Refused };
    // What fits passes those that wait, until they have waited long.
    let overdue = all[..place].iter().filter(|other| !other.is_granted && now - other.since >= LIFE);
    let taken: usize =
        all.iter().filter(|other| other.is_granted).chain(overdue).map(|other| other.peak_bytes).sum();
    if budget::resident_bytes_within(room).unwrap_or(0) + taken > room
        || mappings::lacking_bytes(bytes + taken) > 0
    {
        return if taken > 0 && now - all[place].since < MAX_WAIT { Answer::Wait } else { Answer::Refused };
    }
    (all[place].is_granted, all[place].is_in_use, all[place].since) = (true, true, now);
    Answer::Granted
}

impl Reservation {
    fn lasts(&self, now: Instant) -> bool {
        now - self.since < LIFE || self.is_in_use && self.account.strong_count() > 0
    }

    fn is_of(&self, account: &Account) -> bool {
        std::ptr::eq(self.account.as_ptr(), account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::tests::Nobody;

    #[test]
    fn a_reservation_lasts_until_its_thread_blocks() {
        const GB: usize = 1 << 30;
        let (holder, began) = (Account::new(Box::new(Nobody)), Instant::now());
        let rival = |times: [Duration; 2]| {
            let asking = thread::spawn(move || {
                let account = Account::new(Box::new(Nobody));
                let answers = times.map(|after| ask(&account, 6 * GB, 10 * GB, began + after));
                release(&account);
                answers
            });
            asking.join().unwrap()
        };
        assert_eq!(ask(&holder, 6 * GB, 10 * GB, began), Answer::Granted);
        assert_eq!(ask(&holder, GB, 10 * GB, began + RENEW_AFTER), Answer::Granted);
        assert_eq!(rival([2 * LIFE, 2 * MAX_WAIT]), [Answer::Wait, Answer::Refused]);
        pause();
        assert_eq!(rival([LIFE / 2, 2 * LIFE]), [Answer::Wait, Answer::Granted]);
    }
}
