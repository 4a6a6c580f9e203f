//! Headroom: the memory between the process and the most that the machine can give it.
//!
//! A function may copy its arguments a few times before the next check, and so take the process beyond its limit. With a long
//! argument it first reserves headroom for that, so that all such calls together fit the machine.

use super::{Account, budget};
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

/// How many times the size of an argument is reserved. The sweep fails a function that takes more without a check.
pub(super) const COPIES: usize = 8;
/// A reservation serves further calls of its statement for so long, without a measurement.
const RENEW_AFTER: Duration = Duration::from_millis(100);
/// One that is not renewed lapses: its statement may be waiting for one that wants the headroom.
const LIFE: Duration = Duration::from_secs(5);

static CEILING_BYTES: AtomicUsize = AtomicUsize::new(0);
/// At most one for each thread, in the order in which they asked.
static RESERVATIONS: Mutex<Vec<Reservation>> = Mutex::new(Vec::new());

struct Reservation {
    account: Weak<Account>,
    bytes: usize,
    thread: ThreadId,
    is_granted: bool,
    /// When it was granted, or began to wait.
    since: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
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
        match ask(account, bytes, ceiling) {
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

fn ask(account: &Arc<Account>, bytes: usize, ceiling: usize) -> Answer {
    let (mut all, thread, now) = (RESERVATIONS.lock(), thread::current().id(), Instant::now());
    let serves =
        |own: &Reservation| own.is_of(account) && own.bytes >= bytes && now - own.since < RENEW_AFTER;
    if all.iter().any(|own| own.thread == thread && own.is_granted && serves(own)) {
        return Answer::Granted;
    }
    // A renewal goes to the end of the queue.
    all.retain(|other| !other.is_granted || other.thread != thread && now - other.since < LIFE);
    let place = all.iter().position(|own| own.thread == thread).unwrap_or_else(|| {
        all.push(Reservation {
            account: Arc::downgrade(account),
            bytes,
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
        all.iter().filter(|other| other.is_granted).chain(overdue).map(|other| other.bytes).sum();
    if budget::resident_bytes_within(room).unwrap_or(0) + taken > room {
        return if taken > 0 { Answer::Wait } else { Answer::Refused };
    }
    (all[place].is_granted, all[place].since) = (true, now);
    Answer::Granted
}

impl Reservation {
    fn is_of(&self, account: &Account) -> bool {
        std::ptr::eq(self.account.as_ptr(), account)
    }
}
