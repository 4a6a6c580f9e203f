//! What one session holds.

use super::caches::{self, Caches};
use super::{STEP_BYTES, budget, headroom};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8};

/// [`Account::statement_base`] between statements.
const IDLE: i64 = i64::MAX;
/// A session is looked at whenever what it keeps between statements has changed by so much.
const KEPT_STEP_BYTES: u64 = 1 << 20;
/// A session ends when it and the process have both grown by so much beyond the limit.
const OVERRUN_BYTES: i64 = 16 << 20;

/// Values of [`Account::verdict`].
const SPARED: u8 = 0;
const CHOSEN: u8 = 1;
const FAILING: u8 = 2;

/// The session behind an account. Any thread may call these.
pub trait Owner: Send + Sync {
    /// Has its statement fail with [`super::fail`], also if it waits.
    fn interrupt(&self);
    /// Takes that back.
    fn withdraw_interrupt(&self);
    /// Ends the session for keeping too much.
    fn terminate(&self);
    /// Has it call [`Account::evict_if_asked`] as soon as it is idle. False if nothing can wake it.
    fn wake(&self) -> bool;
    /// Whether it has an interrupt of any kind to report.
    fn is_interrupted(&self) -> bool;
}

/// One session's memory. Only its own threads change the counts.
pub struct Account {
    owner: Box<dyn Owner>,
    held_bytes: AtomicI64,
    /// What it held when the running statement began.
    statement_base: AtomicI64,
    peak_statement_bytes: AtomicI64,
    /// The least that it has held since the statement began or last measured the process.
    low_bytes: AtomicI64,
    /// What it held between statements when that was last looked at.
    reviewed_bytes: AtomicI64,
    /// What it and the process had when such a look first found the process beyond its limit.
    overrun: Mutex<Option<(i64, i64)>>,
    /// Whether it has an entry in the budget, or headroom.
    pub(super) is_listed: AtomicBool,
    verdict: AtomicU8,
    pub(super) caches: Caches,
}

/// An account's figures.
#[derive(Clone, Copy, Debug)]
pub struct AccountUsage {
    /// What the session holds.
    pub session_bytes: usize,
    /// What the running statement has added to that.
    pub statement_bytes: usize,
    /// The most that one of its statements was seen to add.
    pub peak_statement_bytes: usize,
}

impl Account {
    /// An empty account.
    pub fn new(owner: Box<dyn Owner>) -> Arc<Account> {
        Arc::new(Account {
            owner,
            held_bytes: AtomicI64::new(0),
            statement_base: AtomicI64::new(IDLE),
            peak_statement_bytes: AtomicI64::new(0),
            low_bytes: AtomicI64::new(0),
            reviewed_bytes: AtomicI64::new(0),
            overrun: Mutex::new(None),
            is_listed: AtomicBool::new(false),
            verdict: AtomicU8::new(SPARED),
            caches: Caches::default(),
        })
    }

    /// The figures as of its threads' last checks for interrupts.
    pub fn usage(&self) -> AccountUsage {
        let statement_bytes = self.statement_bytes();
        AccountUsage {
            session_bytes: statement_bytes.max(at_least_zero(self.held_bytes.load(Relaxed))),
            statement_bytes,
            peak_statement_bytes: at_least_zero(self.peak_statement_bytes.load(Relaxed)),
        }
    }

    pub(super) fn owner(&self) -> &dyn Owner {
        &*self.owner
    }

    pub(super) fn statement_bytes(&self) -> usize {
        at_least_zero(self.held_bytes.load(Relaxed).saturating_sub(self.statement_base.load(Relaxed)))
    }

    /// What it holds apart from the running statement.
    pub(super) fn kept_bytes(&self) -> i64 {
        self.held_bytes.load(Relaxed).min(self.statement_base.load(Relaxed))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.statement_base.load(Relaxed) == IDLE
    }

    #[inline]
    pub(super) fn add(&self, bytes: i64) {
        self.held_bytes.fetch_add(bytes, Relaxed);
    }

    /// False if one runs already. `uncharged_bytes` are from before it.
    #[inline]
    pub(super) fn begin_statement(&self, uncharged_bytes: i64) -> bool {
        if self.statement_base.load(Relaxed) != IDLE {
            return false;
        }
        let held = self.held_bytes.load(Relaxed).wrapping_add(uncharged_bytes);
        self.statement_base.store(held, Relaxed);
        self.low_bytes.store(held, Relaxed);
        if held.abs_diff(self.reviewed_bytes.load(Relaxed)) >= KEPT_STEP_BYTES {
            self.review(held);
        }
        true
    }

    #[inline]
    pub(super) fn end_statement(self: &Arc<Self>, uncharged_bytes: i64) {
        self.statement_base.store(IDLE, Relaxed);
        if self.is_listed.load(Relaxed) {
            headroom::release(self);
            budget::remove(self);
        }
        let held = self.held_bytes.load(Relaxed).wrapping_add(uncharged_bytes);
        if self.caches.has_grown(held) {
            caches::report_growth(self, held);
        }
    }

    /// After a sample: whether the statement has grown by a step, or has to learn that it was chosen.
    pub(super) fn needs_measurement(&self) -> bool {
        let held = self.held_bytes.load(Relaxed);
        self.peak_statement_bytes.fetch_max(self.statement_bytes() as i64, Relaxed);
        // It has handled its error, and the count is of what remains.
        let _ = self.verdict.compare_exchange(FAILING, SPARED, SeqCst, SeqCst);
        let has_grown = held - self.low_bytes.fetch_min(held, Relaxed) >= STEP_BYTES as i64;
        if has_grown {
            self.low_bytes.store(held, Relaxed);
        }
        has_grown || self.is_chosen()
    }

    /// Tells its statement to fail.
    pub(super) fn choose(&self) {
        self.verdict.store(CHOSEN, SeqCst);
        self.owner.interrupt();
    }

    pub(super) fn is_chosen(&self) -> bool {
        self.verdict.load(SeqCst) == CHOSEN
    }

    /// Whether it was chosen, and its count does not show yet what that has freed.
    pub(super) fn is_doomed(&self) -> bool {
        self.verdict.load(SeqCst) != SPARED
    }

    pub(super) fn note_failure(&self) {
        self.verdict.store(FAILING, SeqCst);
        self.owner.withdraw_interrupt();
    }

    pub(super) fn spare(&self) {
        self.verdict.store(SPARED, SeqCst);
        self.owner.withdraw_interrupt();
    }

    /// Small statements never fail, but what they leave behind adds up: prepared statements, cursors, a transaction's locks.
    #[cold]
    fn review(&self, held: i64) {
        self.caches.lower_to(held);
        let has_grown = self.reviewed_bytes.swap(held, Relaxed) < held;
        let resident = has_grown.then(|| super::uncharged(budget::resident_beyond_limit)).flatten();
        let mut overrun = self.overrun.lock();
        let Some(resident) = resident.map(|bytes| bytes as i64) else { return *overrun = None };
        let (held_before, resident_before) = *overrun.get_or_insert((held, resident));
        if (held - held_before).min(resident - resident_before) >= OVERRUN_BYTES {
            self.owner.terminate();
        }
    }
}

fn at_least_zero(bytes: i64) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}
