//! Headroom: the memory between the process and the most that the machine can give it.
//!
//! A function may copy its arguments a few times before the next check, and so take the process beyond its limit. With a long
//! argument it first reserves headroom for that, so that all such calls together fit the machine.

use super::{Account, budget};
use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult, code};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How many times the size of an argument is reserved. The sweep fails a function that takes more without a check.
const COPIES: usize = 8;
/// A reservation serves further calls of its statement for so long, without a measurement.
const RENEW_AFTER: Duration = Duration::from_millis(100);
/// One that is not renewed lapses: its statement may be waiting for one that wants the headroom.
const LIFE: Duration = Duration::from_secs(5);

static CEILING_BYTES: AtomicUsize = AtomicUsize::new(0);
/// At most one for each statement, in the order in which they asked.
static RESERVATIONS: Mutex<Vec<Reservation>> = Mutex::new(Vec::new());

struct Reservation {
    account: Weak<Account>,
    bytes: usize,
    /// Nothing while it waits for those before it.
    granted_at: Option<Instant>,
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

/// Waits until the machine has room for the copies of an argument.
pub(super) fn reserve(account: &Arc<Account>, argument_bytes: usize) -> PgResult<()> {
    let (ceiling, limit) = (CEILING_BYTES.load(Ordering::Relaxed), budget::limit_bytes());
    if ceiling == 0 || limit == 0 {
        return Ok(());
    }
    let bytes = argument_bytes.saturating_mul(COPIES);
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
        let (argument_kb, needed_kb) = (argument_bytes >> 10, bytes >> 10);
        PgError::new(code::OUT_OF_MEMORY, "out of memory")
            .detail(format!("A value of {argument_kb} kB needs {needed_kb} kB of free memory."))
    }))
}

/// Ends the reservation of the account's statement.
pub(super) fn release(account: &Account) {
    RESERVATIONS.lock().retain(|reservation| !reservation.is_of(account));
}

fn ask(account: &Arc<Account>, mut bytes: usize, ceiling: usize) -> Answer {
    let mut all = RESERVATIONS.lock();
    if let Some(own) = all.iter().find(|reservation| reservation.is_of(account))
        && own.granted_at.is_some_and(|at| at.elapsed() < RENEW_AFTER)
        && own.bytes >= bytes
    {
        return Answer::Granted;
    }
    // A renewal goes to the end of the queue.
    all.retain(|other| other.granted_at.is_none_or(|at| at.elapsed() < LIFE && !other.is_of(account)));
    let place = all.iter().position(|reservation| reservation.is_of(account)).unwrap_or_else(|| {
        all.push(Reservation { account: Arc::downgrade(account), bytes, granted_at: None });
        all.len() - 1
    });
    account.is_listed.store(true, Ordering::Relaxed);
    // Another thread of the statement may be waiting for more.
    bytes = bytes.max(all[place].bytes);
    all[place].bytes = bytes;
    let Some(room) = ceiling.checked_sub(bytes) else { return Answer::Refused };
    let before: usize = all[..place].iter().map(|other| other.bytes).sum();
    if budget::resident_bytes_within(room).unwrap_or(0) + before > room {
        return if before > 0 { Answer::Wait } else { Answer::Refused };
    }
    all[place].granted_at = Some(Instant::now());
    Answer::Granted
}

impl Reservation {
    fn is_of(&self, account: &Account) -> bool {
        std::ptr::eq(self.account.as_ptr(), account)
    }
}
