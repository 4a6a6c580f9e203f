//! Interrupts, which end a statement or a connection from outside, and the condition variable that waiting backends
//! sleep on.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_interrupts::memory;

/// A reason to end a statement or a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Interrupt {
    /// A cancel request (`pg_cancel_backend`, the protocol's CancelRequest).
    Cancel = 1,
    /// `statement_timeout` has passed.
    StatementTimeout = 2,
    /// The connection is being terminated by `pg_terminate_backend` or a server shutdown.
    Terminate = 4,
    /// `idle_in_transaction_session_timeout` has passed.
    IdleInTransactionTimeout = 8,
    /// `idle_session_timeout` has passed.
    IdleSessionTimeout = 16,
    /// The client has disconnected.
    ClientGone = 32,
    /// On a read replica: the session has held a lock that blocks replay for too long, or its database was dropped.
    RecoveryConflict = 64,
    /// On a read replica: the writer no longer retains the row versions that the session's snapshots need.
    SnapshotTooOld = 128,
    /// `transaction_timeout` has passed.
    TransactionTimeout = 256,
    /// The server cannot start another thread, and other sessions need the thread that this statement is running on.
    OutOfThreads = 512,
    /// The server is at its memory limit, and this statement uses the most memory.
    OutOfMemory = 1024,
    /// The memory that the session retains between statements kept growing while the server was over its memory limit.
    SessionMemoryExceeded = 2048,
}

const OUT_OF_THREADS_MESSAGE: &str = "canceling statement because the server cannot start another thread";

/// A wrapping count of the interrupts raised in the whole process; see [`Interrupts::global_raise_count`].
static RAISED_INTERRUPT_COUNT: AtomicU32 = AtomicU32::new(0);

impl Interrupt {
    /// Whether an error is a statement cancellation. Code that catches all errors must propagate these.
    pub fn is_cancellation(error: &PgError) -> bool {
        error.code() == code::QUERY_CANCELED
            || error.code() == code::INSUFFICIENT_RESOURCES && error.message() == OUT_OF_THREADS_MESSAGE
    }
}

/// One connection's pending interrupts. Any thread may raise one, and the connection's own thread checks for them.
#[derive(Default)]
pub struct Interrupts {
    pending_bits: AtomicU32,
    lock: Mutex<()>,
    wakeup: Condvar,
}

impl Interrupts {
    /// Raises an interrupt and wakes the connection if it waits.
    pub fn raise(&self, interrupt: Interrupt) {
        self.set_pending(interrupt);
        self.wake();
    }

    fn set_pending(&self, interrupt: Interrupt) {
        self.pending_bits.fetch_or(interrupt as u32, Ordering::SeqCst);
        RAISED_INTERRUPT_COUNT.fetch_add(1, Ordering::Release);
    }

    /// Raises an interrupt only if the connection is sleeping in [`Interrupts::wait`], and returns whether it was.
    pub fn raise_if_waiting(&self, interrupt: Interrupt) -> bool {
        let _guard = self.lock.lock();
        let is_waiting = self.wakeup.notify_all() > 0;
        if is_waiting {
            self.set_pending(interrupt);
        }
        is_waiting
    }

    /// Clears a pending interrupt, for a timer that was switched off or a cancel request that came too late.
    #[inline]
    pub fn clear(&self, interrupt: Interrupt) {
        if self.pending_bits.load(Ordering::SeqCst) & interrupt as u32 != 0 {
            self.pending_bits.fetch_and(!(interrupt as u32), Ordering::SeqCst);
        }
    }

    /// Whether any interrupt is pending.
    #[inline]
    pub fn is_pending(&self) -> bool {
        self.pending_bits.load(Ordering::Relaxed) != 0
    }

    /// Returns a wrapping count of the interrupts raised in the whole process. While it is unchanged, no connection has
    /// a new interrupt. Reading it needs no pointer, so a loop can afford to do so for every row.
    #[inline]
    pub fn global_raise_count() -> u32 {
        RAISED_INTERRUPT_COUNT.load(Ordering::Acquire)
    }

    /// Whether the given interrupt is pending.
    pub fn is_raised(&self, interrupt: Interrupt) -> bool {
        self.pending_bits.load(Ordering::SeqCst) & interrupt as u32 != 0
    }

    /// Checks for pending interrupts and the thread's memory limit. An interrupt that ends only the statement is
    /// cleared when it is reported.
    ///
    /// # Errors
    /// A `FATAL` error such as `57P01` if the connection must end; `57014` or `53200` if the statement must.
    #[inline]
    pub fn check(&self) -> PgResult<()> {
        if self.is_pending() {
            self.raise_pending_as_error()
        } else {
            memory::check_memory_limit().map_err(|error| self.pending_interrupt_or_error(error))
        }
    }

    /// Returns the error for a pending interrupt, or `error` if none is pending. Used when a wait for memory fails,
    /// since an interrupt may be what ended it.
    #[cold]
    fn pending_interrupt_or_error(&self, error: PgError) -> PgError {
        self.raise_pending_as_error().err().unwrap_or(error)
    }

    #[cold]
    fn raise_pending_as_error(&self) -> PgResult<()> {
        let pending = self.pending_bits.load(Ordering::SeqCst);
        let is = |interrupt: Interrupt| pending & interrupt as u32 != 0;
        let fatal = |code, message: &str| Err(PgError::report(Severity::Fatal, code, message));
        if is(Interrupt::ClientGone) {
            return fatal(code::CONNECTION_FAILURE, "connection to client lost");
        }
        if is(Interrupt::RecoveryConflict) {
            return fatal(
                code::T_R_SERIALIZATION_FAILURE,
                "terminating connection due to conflict with recovery",
            );
        }
        if is(Interrupt::SnapshotTooOld) {
            return fatal(code::SNAPSHOT_TOO_OLD, "snapshot too old");
        }
        if is(Interrupt::Terminate) {
            return fatal(code::ADMIN_SHUTDOWN, "terminating connection due to administrator command");
        }
        if is(Interrupt::IdleInTransactionTimeout) {
            return fatal(
                code::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            );
        }
        if is(Interrupt::TransactionTimeout) {
            return fatal(code::TRANSACTION_TIMEOUT, "terminating connection due to transaction timeout");
        }
        if is(Interrupt::IdleSessionTimeout) {
            return fatal(code::IDLE_SESSION_TIMEOUT, "terminating connection due to idle-session timeout");
        }
        if is(Interrupt::SessionMemoryExceeded) {
            let message = "terminating connection because it keeps too much memory between statements";
            return Err(PgError::report(Severity::Fatal, code::OUT_OF_MEMORY, message)
                .hint("Close cursors and prepared statements, or raise \"redoubt.memory_limit\"."));
        }
        if is(Interrupt::OutOfThreads) {
            self.clear(Interrupt::OutOfThreads);
            return Err(PgError::new(code::INSUFFICIENT_RESOURCES, OUT_OF_THREADS_MESSAGE)
                .hint("Raise the limit on tasks (TasksMax, pids.max, ulimit -u) above max_connections."));
        }
        for (interrupt, message) in [
            (Interrupt::StatementTimeout, "canceling statement due to statement timeout"),
            (Interrupt::Cancel, "canceling statement due to user request"),
        ] {
            if is(interrupt) {
                self.clear(interrupt);
                return Err(PgError::new(code::QUERY_CANCELED, message));
            }
        }
        if is(Interrupt::OutOfMemory) {
            self.clear(Interrupt::OutOfMemory);
            return Err(memory::begin_out_of_memory_failure());
        }
        Ok(())
    }

    /// Wakes the connection if it is waiting, so that it rechecks its condition.
    pub fn wake(&self) {
        // Taking the lock ensures that a waiter has either seen the change or is already asleep.
        drop(self.lock.lock());
        self.wakeup.notify_all();
    }

    /// Sleeps until `is_done` returns true, an interrupt is raised, or the deadline `until` passes. Returns the result
    /// of `is_done`.
    pub fn wait(&self, until: Option<Instant>, is_done: impl Fn() -> bool) -> bool {
        let mut guard = self.lock.lock();
        loop {
            if is_done() {
                return true;
            }
            if self.pending_bits.load(Ordering::SeqCst) != 0 {
                return false;
            }
            match until {
                None => self.wakeup.wait(&mut guard),
                Some(until) => {
                    if self.wakeup.wait_until(&mut guard, until).timed_out() {
                        return is_done();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interrupt_reports_its_error_code() {
        for (interrupt, code, again) in [
            (Interrupt::Cancel, "57014", false),
            (Interrupt::StatementTimeout, "57014", false),
            (Interrupt::OutOfMemory, "53200", false),
            (Interrupt::SessionMemoryExceeded, "53200", true),
            (Interrupt::Terminate, "57P01", true),
            (Interrupt::IdleInTransactionTimeout, "25P03", true),
            (Interrupt::IdleSessionTimeout, "57P05", true),
            (Interrupt::ClientGone, "08006", true),
        ] {
            let interrupts = Interrupts::default();
            assert!(interrupts.check().is_ok());
            interrupts.raise(interrupt);
            assert!(!interrupts.wait(None, || false));
            assert_eq!(interrupts.check().unwrap_err().code().as_str(), code);
            assert_eq!(interrupts.check().is_err(), again, "{interrupt:?}");
        }
    }
}
