//! Admission control. A statement that waits for a lock keeps its thread and its other locks. So while many statements
//! are waiting, sessions that are likely to wait too are queued before their next transaction. At that point they hold
//! neither a thread nor locks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// New transactions are queued once this many statements per core (worker slot) are waiting for locks. This many
/// statements are enough to keep a core busy.
const LOCK_WAITS_PER_WORKER_SLOT: usize = 16;
/// How often the session at the head of the queue checks the number of lock waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The number of times that the session at the head of the queue checks the lock wait count before it is admitted
/// anyway. Without this limit, sessions that bypass the queue could keep the count high forever.
const MAX_CHECKS_BEFORE_FORCED_ADMISSION: usize = 8;

/// The queue in which sessions wait to begin a transaction while many statements are waiting for locks.
#[derive(Default)]
pub(crate) struct TransactionAdmissionQueue {
    max_lock_waits: AtomicUsize,
    /// How many more sessions may begin a transaction before the number of lock waits is checked again. The mutex is
    /// fair, so the sessions waiting for it form the queue.
    admissions_until_recheck: Mutex<usize>,
}

impl TransactionAdmissionQueue {
    pub(crate) fn set_worker_slots(&self, slots: usize) {
        self.max_lock_waits.store(slots.max(2) * LOCK_WAITS_PER_WORKER_SLOT, Ordering::Relaxed);
    }

    /// Whether a transaction may begin without queueing, given that `waits` statements are waiting for locks.
    pub(crate) fn can_skip_queue(&self, waits: usize) -> bool {
        self.remaining_lock_wait_slots(waits) > 0 && self.admissions_until_recheck.try_lock().is_ok()
    }

    /// Queues until a transaction may begin.
    pub(crate) async fn wait_for_admission(&self, waits: impl Fn() -> usize) {
        let mut credit = self.admissions_until_recheck.lock().await;
        let mut ticks = 0;
        while *credit == 0 && ticks < MAX_CHECKS_BEFORE_FORCED_ADMISSION {
            ticks += 1;
            tokio::time::sleep(CHECK_INTERVAL).await;
            // Admit only half of the free capacity, because admitted sessions reach their locks only some round trips
            // later.
            *credit = self.remaining_lock_wait_slots(waits()).div_ceil(2);
        }
        *credit = credit.saturating_sub(1);
    }

    fn remaining_lock_wait_slots(&self, waits: usize) -> usize {
        self.max_lock_waits.load(Ordering::Relaxed).saturating_sub(waits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::cell::Cell;

    #[tokio::test]
    async fn transactions_queue_until_lock_waits_drop_below_the_limit() {
        let (admission, waits) = (TransactionAdmissionQueue::default(), Cell::new(35));
        admission.set_worker_slots(2);
        assert!(admission.can_skip_queue(31) && !admission.can_skip_queue(32));
        let mut first = std::pin::pin!(admission.wait_for_admission(|| waits.replace(waits.get() - 1)));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(!admission.can_skip_queue(0), "nobody overtakes");
        first.await;
        assert_eq!(waits.get(), 30);
        assert!(admission.can_skip_queue(30));
    }

    #[tokio::test]
    async fn queue_advances_even_if_lock_waits_stay_high() {
        let (admission, looks) = (TransactionAdmissionQueue::default(), Cell::new(0));
        admission.set_worker_slots(2);
        let waits = || {
            assert!(looks.replace(looks.get() + 1) < MAX_CHECKS_BEFORE_FORCED_ADMISSION);
            100
        };
        admission.wait_for_admission(waits).await;
    }
}
