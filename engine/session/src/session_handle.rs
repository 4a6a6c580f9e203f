//! The thread-safe state that a session shares with its connection while a statement runs: interrupts, termination,
//! wait events and resource usage.

use crate::history::calls::SessionCallStats;
use crate::instance::SessionWakeCallback;
use crate::instance::statistics::ResettableUsage;
use parking_lot::Mutex;
use redoubt_buffer::{SessionWriteCounters, Usage, WaitEvent, WaitEventSlot};
use redoubt_error::PgResult;
use redoubt_functions::interrupts::Interruptible;
use redoubt_functions::memory::{Account, AccountOwner};
use redoubt_txn::{Interrupt, Interrupts};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A handle to a session that any thread may use.
#[derive(Clone)]
pub struct SessionHandle(Arc<SharedSessionState>);

struct SharedSessionState {
    interrupts: Arc<Interrupts>,
    /// The session's `client_connection_check_interval`. Zero disables the check.
    client_check_interval: Mutex<Duration>,
    is_terminated: AtomicBool,
    wait_event: WaitEventSlot,
    writes: SessionWriteCounters,
    recent_usage: Mutex<Usage>,
    cumulative_usage: Mutex<ResettableUsage>,
    calls: Mutex<SessionCallStats>,
    memory: Arc<Account>,
}

/// The interface through which the memory limit interrupts or wakes a session.
struct SessionMemoryOwner {
    interrupts: Arc<Interrupts>,
    waker: SessionWakeCallback,
}

impl SessionMemoryOwner {
    fn raise(&self, interrupt: Interrupt) {
        self.interrupts.raise(interrupt);
        self.waker.lock().iter().for_each(|wake| wake());
    }
}

impl AccountOwner for SessionMemoryOwner {
    fn interrupt(&self) {
        self.raise(Interrupt::OutOfMemory);
    }

    fn clear_interrupt(&self) {
        self.interrupts.clear(Interrupt::OutOfMemory);
    }

    fn terminate(&self) {
        self.raise(Interrupt::SessionMemoryExceeded);
    }

    fn wake_for_cache_eviction(&self) -> bool {
        self.waker.lock().as_ref().inspect(|wake| wake()).is_some()
    }

    fn is_interrupted(&self) -> bool {
        self.interrupts.is_pending()
    }
}

impl Interruptible for SharedSessionState {
    fn check(&self) -> PgResult<()> {
        self.interrupts.check()
    }
}

impl SessionHandle {
    pub(crate) fn new(interrupts: Arc<Interrupts>, waker: SessionWakeCallback) -> SessionHandle {
        SessionHandle(Arc::new(SharedSessionState {
            memory: Account::new(Box::new(SessionMemoryOwner { interrupts: interrupts.clone(), waker })),
            interrupts,
            client_check_interval: Mutex::default(),
            is_terminated: AtomicBool::new(false),
            wait_event: WaitEventSlot::default(),
            writes: SessionWriteCounters::default(),
            recent_usage: Mutex::default(),
            cumulative_usage: Mutex::default(),
            calls: Mutex::default(),
        }))
    }

    pub(crate) fn set_client_check_interval(&self, interval: Duration) {
        *self.0.client_check_interval.lock() = interval;
    }

    pub(crate) fn raise(&self, interrupt: Interrupt) {
        let is_end = matches!(
            interrupt,
            Interrupt::Terminate | Interrupt::RecoveryConflict | Interrupt::TransactionTimeout
        );
        self.0.is_terminated.fetch_or(is_end, Ordering::SeqCst);
        self.0.interrupts.raise(interrupt);
    }

    /// Runs a closure as the session's work: the session's interrupts are visible to the functions that it calls, and
    /// its memory and writes are charged to the session.
    pub fn run_in_session<T>(self, run: impl FnOnce() -> T) -> T {
        let before = Usage::thread_totals();
        let heeded = || redoubt_functions::interrupts::with_interrupts(self.0.clone(), run);
        let result = self
            .0
            .writes
            .track_writes(|| self.0.memory.run_statement(|| self.0.wait_event.publish_waits_during(heeded)));
        self.0.recent_usage.lock().add_thread_delta(&before);
        result
    }

    /// Returns the session's memory account.
    #[inline]
    pub fn memory(&self) -> &Arc<Account> {
        &self.0.memory
    }

    /// Returns the cell in which the session publishes its current wait event.
    pub fn wait_state(&self) -> &WaitEventSlot {
        &self.0.wait_event
    }

    /// Returns and resets the usage accumulated by [`SessionHandle::run_in_session`].
    pub(crate) fn take_usage(&self) -> Usage {
        std::mem::take(&mut self.0.recent_usage.lock())
    }

    /// Returns this session's own cumulative statistics.
    pub(crate) fn cumulative_usage(&self) -> &Mutex<ResettableUsage> {
        &self.0.cumulative_usage
    }

    pub(crate) fn call_stats_mutex(&self) -> &Mutex<SessionCallStats> {
        &self.0.calls
    }

    /// Reports that the client closed its connection during a statement that has run for `running_for`. Interrupts the
    /// statement once `client_connection_check_interval` has passed.
    pub fn report_client_disconnect(&self, running_for: Duration) {
        let check_after = self.0.client_check_interval.lock();
        if !check_after.is_zero() && running_for >= *check_after {
            self.raise(Interrupt::ClientGone);
        }
    }

    /// If the statement is waiting for a lock or sleeping, aborts it to free its thread. Returns whether it was
    /// aborted.
    pub fn abort_if_waiting(&self) -> bool {
        self.0.interrupts.raise_if_waiting(Interrupt::OutOfThreads)
    }

    /// Aborts the statement to free its thread, whatever it is doing. If the statement is blocked writing to a client
    /// that has stopped reading, the session is terminated.
    pub fn abort_to_free_thread(&self) {
        let is_stuck = self.0.wait_event.get() == Some(WaitEvent::ClientWrite);
        self.raise(if is_stuck { Interrupt::Terminate } else { Interrupt::OutOfThreads });
    }

    /// Whether the session has been told to terminate. If so, the server does not wait for a client that has stopped
    /// reading its output.
    pub fn is_terminated(&self) -> bool {
        self.0.is_terminated.load(Ordering::SeqCst)
    }
}
