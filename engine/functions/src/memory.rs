//! The server's memory budget, `redoubt.memory_limit` (`docs/limits.md`).
//!
//! Nothing keeps an account of who holds what. Whoever takes memory says how much, and every few megabytes the kernel is
//! asked what the process has. So whatever is resident counts, nothing has to be given back, and only a statement that
//! grows can fail.

use crate::Datum;
use redoubt_error::{PgError, PgResult, code};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// What a statement may claim between two measurements.
const STEP_BYTES: usize = 4 << 20;
/// By then a granted claim is resident, or was never used.
const GRANT_LIFE: Duration = Duration::from_secs(2);

static LIMIT_BYTES: AtomicUsize = AtomicUsize::new(0);
/// Each thread's last large claim. It counts until it can be measured, so that two cannot both get the same room.
static GRANTS: Mutex<Vec<Grant>> = Mutex::new(Vec::new());

thread_local! {
    static UNMEASURED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// What the process had at this statement's last measurement.
    static MEASURED_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
}

struct Grant {
    thread: ThreadId,
    at: Instant,
    bytes: usize,
}

/// Sets the budget of this process; 0 is none.
pub fn set_limit(bytes: usize) {
    LIMIT_BYTES.store(bytes, Ordering::Relaxed);
}

/// Says that so many bytes are about to be allocated.
///
/// # Errors
/// `53200` when that takes the process beyond its budget.
#[inline]
pub fn claim(bytes: usize) -> PgResult<()> {
    count(bytes, if bytes < STEP_BYTES { 0 } else { bytes })
}

/// Says that so many bytes, which are allocated already, will be kept.
///
/// # Errors
/// As [`claim`].
#[inline]
pub fn keep(bytes: usize) -> PgResult<()> {
    count(bytes, 0)
}

/// Adds a row to those that are kept in memory.
///
/// # Errors
/// As [`claim`].
pub fn keep_row(rows: &mut Vec<Vec<Datum>>, row: &[Datum]) -> PgResult<()> {
    keep(size_of_val(row) + row.iter().map(Datum::payload_bytes).sum::<usize>())?;
    claim_growth(rows, rows.capacity(), 1)?;
    rows.push(row.to_vec());
    Ok(())
}

/// The same for a value.
///
/// # Errors
/// As [`claim`].
pub fn keep_value(values: &mut Vec<Datum>, value: Datum) -> PgResult<()> {
    keep(value.payload_bytes())?;
    claim_growth(values, values.capacity(), 1)?;
    values.push(value);
    Ok(())
}

/// Claims `more` items of a vector, and a copy of the others if it has to move.
#[inline]
pub(crate) fn claim_growth<T>(items: &[T], capacity: usize, more: usize) -> PgResult<()> {
    let moved = if items.len() + more > capacity { items.len() } else { 0 };
    claim((moved + more) * size_of::<T>())
}

/// The thread leaves its session.
pub(crate) fn end_turn() {
    UNMEASURED_BYTES.set(0);
    if MEASURED_BYTES.take().is_some() {
        drop(others_grants());
    }
}

#[inline]
fn count(bytes: usize, wanted: usize) -> PgResult<()> {
    UNMEASURED_BYTES.set(UNMEASURED_BYTES.get() + bytes);
    if UNMEASURED_BYTES.get() < STEP_BYTES { Ok(()) } else { measure(wanted) }
}

#[cold]
fn measure(wanted: usize) -> PgResult<()> {
    UNMEASURED_BYTES.set(0);
    let limit = LIMIT_BYTES.load(Ordering::Relaxed);
    let mut grants = others_grants();
    let Some(resident) = (limit > 0).then(resident_bytes).flatten() else { return Ok(()) };
    // The allocator keeps freed memory for a while. Using that again costs nothing.
    let has_grown =
        MEASURED_BYTES.replace(Some(resident)).is_some_and(|before| resident > before + STEP_BYTES / 16);
    let granted: usize = grants.iter().map(|grant| grant.bytes).sum();
    if has_grown && resident > limit || wanted > 0 && resident + granted + wanted > limit {
        return Err(PgError::new(code::OUT_OF_MEMORY, "out of memory")
            .detail(format!("The server would use more than {} kB.", limit >> 10))
            .hint("Consider raising \"redoubt.memory_limit\"."));
    }
    if wanted > 0 {
        grants.push(Grant { thread: std::thread::current().id(), at: Instant::now(), bytes: wanted });
    }
    Ok(())
}

fn others_grants() -> MutexGuard<'static, Vec<Grant>> {
    let mut grants = GRANTS.lock().unwrap_or_else(PoisonError::into_inner);
    grants.retain(|grant| grant.thread != std::thread::current().id() && grant.at.elapsed() < GRANT_LIFE);
    grants
}

/// Without pages of files, which the kernel can take back.
fn resident_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib: usize = status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}
