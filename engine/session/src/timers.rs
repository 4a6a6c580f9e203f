//! Statement and transaction timers. One thread serves all sessions, and sleeps while no timer is running.
//!
//! A running statement occupies its session's thread, so another thread has to watch the clock.

use crate::session::Session;
use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, PgResult};
use redoubt_statement::settings::Parameter;
use redoubt_txn::{Interrupt, Interrupts};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timers of one server. Dropping this ends the timer thread.
#[derive(Default)]
pub(crate) struct TimerService(Arc<SharedTimers>);

#[derive(Default)]
struct SharedTimers {
    state: Mutex<TimerState>,
    changed: Condvar,
}

#[derive(Default)]
struct TimerState {
    /// The pending timers by deadline. The number distinguishes timers with the same deadline.
    pending_timers: BTreeMap<(Instant, u64), Box<dyn FnOnce() + Send>>,
    next_timer_id: u64,
    /// When the thread wakes next. Timers with a later deadline need not wake it, so most statements do not.
    next_wakeup: Option<Instant>,
    /// Whether the thread has been started.
    is_thread_started: bool,
    is_stopped: bool,
}

/// A running timer. Dropping it stops it, and clears the interrupt if it has already been raised.
pub(crate) struct Timer {
    shared: Arc<SharedTimers>,
    deadline_and_id: (Instant, u64),
    /// The interrupt that the timer raises, which is cleared if the timer is dropped. `None` if the timer's action
    /// cannot be undone.
    interrupt_to_clear: Option<(Arc<Interrupts>, Interrupt)>,
}

impl TimerService {
    /// Starts a timer that raises an interrupt after the given time, unless it is dropped first.
    ///
    /// # Errors
    /// Fails with `53000` if the timer thread cannot be spawned.
    pub(crate) fn start(
        &self,
        after: Duration,
        interrupts: &Arc<Interrupts>,
        interrupt: Interrupt,
    ) -> PgResult<Timer> {
        let target = interrupts.clone();
        let mut timer = self.schedule(after, move || target.raise(interrupt))?;
        timer.interrupt_to_clear = Some((interrupts.clone(), interrupt));
        Ok(timer)
    }

    fn schedule(&self, after: Duration, action: impl FnOnce() + Send + 'static) -> PgResult<Timer> {
        let mut state = self.0.state.lock();
        if !state.is_thread_started {
            let shared = self.0.clone();
            let thread = std::thread::Builder::new().name("redoubt-timers".into());
            thread.spawn(move || shared.run()).map_err(|error| {
                PgError::new(
                    redoubt_error::code::INSUFFICIENT_RESOURCES,
                    format!("timers cannot run: {error}"),
                )
            })?;
            state.is_thread_started = true;
        }
        let key = (Instant::now() + after, state.next_timer_id);
        state.next_timer_id += 1;
        let is_first = state.next_wakeup.is_none_or(|alarm| key.0 < alarm);
        if is_first {
            state.next_wakeup = Some(key.0);
        }
        state.pending_timers.insert(key, Box::new(action));
        drop(state);
        if is_first {
            self.0.changed.notify_one();
        }
        Ok(Timer { shared: self.0.clone(), deadline_and_id: key, interrupt_to_clear: None })
    }
}

impl Drop for TimerService {
    fn drop(&mut self) {
        self.0.state.lock().is_stopped = true;
        self.0.changed.notify_one();
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        // Interrupts are raised under the lock, so a timer that is no longer pending has already raised its interrupt.
        if state.pending_timers.remove(&self.deadline_and_id).is_none()
            && let Some((interrupts, interrupt)) = &self.interrupt_to_clear
        {
            interrupts.clear(*interrupt);
        }
    }
}

impl SharedTimers {
    fn run(&self) {
        let mut state = self.state.lock();
        while !state.is_stopped {
            let now = Instant::now();
            let first = state.pending_timers.first_key_value().map(|(&(at, _), _)| at);
            state.next_wakeup = state.next_wakeup.filter(|alarm| *alarm > now).into_iter().chain(first).min();
            let Some(at) = state.next_wakeup else {
                self.changed.wait(&mut state);
                continue;
            };
            if at > now {
                self.changed.wait_until(&mut state, at);
            } else if let Some((_, action)) = state.pending_timers.pop_first() {
                action();
            }
        }
    }
}

impl Session {
    /// Starts the `statement_timeout` timer at the start of a statement or at its first protocol message, unless it is
    /// already running.
    ///
    /// # Errors
    /// Fails with `53000` if the timer thread cannot be spawned.
    #[inline]
    pub(crate) fn start_statement_timer(&mut self) -> PgResult<()> {
        let timeout_ms = self.settings.int(Parameter::StatementTimeout) as u64;
        if timeout_ms > 0 && self.statement_timer.is_none() {
            let interrupts = self.info.backend.interrupts();
            let timekeeper = &self.instance.timers;
            let after = Duration::from_millis(timeout_ms);
            self.statement_timer = Some(timekeeper.start(after, interrupts, Interrupt::StatementTimeout)?);
        }
        Ok(())
    }

    /// Starts the `transaction_timeout` timer if a client's transaction has none, or stops it if the setting is off. As
    /// in PostgreSQL 17, changing the value does not affect a running timer.
    pub(crate) fn update_transaction_timer(&self) -> PgResult<()> {
        let timeout_ms = self.settings.int(Parameter::TransactionTimeout) as u64;
        let mut timer = self.transaction_timer.borrow_mut();
        if timeout_ms == 0 {
            *timer = None;
        } else if timer.is_none()
            && self.has_client
            && self.replication_connection.is_none()
            && self.txn.get().is_some_and(|txn| txn.is_active())
        {
            let end_session = self.registration.interrupt_callback(Interrupt::TransactionTimeout);
            *timer = Some(self.instance.timers.schedule(Duration::from_millis(timeout_ms), end_session)?);
        }
        Ok(())
    }

    /// Stops the transaction timer before a commit. Fails if it has already expired; otherwise it can no longer fire.
    pub(crate) fn stop_transaction_timer(&self) -> PgResult<()> {
        let was_running = self.transaction_timer.take().is_some();
        if was_running { self.info.backend.check_for_interrupts() } else { Ok(()) }
    }

    /// Stops the statement timer at the end of a statement.
    pub(crate) fn stop_statement_timer(&mut self) {
        self.statement_timer = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_on_time_unless_dropped() {
        let keeper = TimerService::default();
        let interrupts: Arc<Interrupts> = Arc::default();
        let long = keeper.start(Duration::from_secs(3600), &interrupts, Interrupt::Cancel).expect("started");
        let short = keeper.start(Duration::from_millis(1), &interrupts, Interrupt::StatementTimeout);
        // This blocks until an interrupt is raised.
        assert!(!interrupts.wait(None, || false));
        assert_eq!(
            interrupts.check().expect_err("raised").message(),
            "canceling statement due to statement timeout"
        );
        let again = keeper.start(Duration::ZERO, &interrupts, Interrupt::StatementTimeout).expect("started");
        assert!(!interrupts.wait(None, || false));
        drop((short, again, long));
        assert!(interrupts.check().is_ok());
        assert!(keeper.0.state.lock().pending_timers.is_empty());
    }
}
