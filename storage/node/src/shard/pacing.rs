//! Coalescing leaves busy processors to other threads while the log has room (decision 87).
//!
//! Slices divide a shard's own thread, but the kernel sees only a thread that never sleeps. It makes such a thread wait for
//! its turn, and the next append waits with it. So when the thread has had to wait for a processor, coalescing pauses after
//! each millisecond. The pauses shrink as the log fills, and end before writers are slowed.

use std::time::Duration;

use futures_util::future::BoxFuture;
use redoubt_io::Storage;

use super::Shard;
use crate::error::ShardError;

/// Coalescing runs for so long between two pauses.
const RUN: Duration = Duration::from_millis(1);
/// The pause while the log is within its lazy share.
const MAX_PAUSE: Duration = Duration::from_millis(16);
/// From this fill of the log on there are no pauses.
const UNPACED_PERMILLE: u16 = 500;
/// Contention is judged over periods of at least this length.
const PERIOD: Duration = Duration::from_millis(50);
/// The processors are contended if the thread has waited for one during this fraction of a period.
const CONTENDED_FRACTION: u32 = 8;

/// What a shard needs of the operating system to pace its coalescing.
pub trait Scheduler: Send + Sync {
    /// A monotonic clock.
    fn now(&self) -> Duration;

    /// For how long the calling thread has waited for a processor so far.
    fn run_queue_time(&self) -> Duration;

    /// Completes after about this time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;
}

/// Whether making some images may be slowed down.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Normal,
    Low,
}

#[derive(Default)]
pub(super) struct Pacing {
    /// When coalescing may pause next.
    run_until: Duration,
    /// When this period began, and the totals at that time.
    period_start: Duration,
    run_queue_time: Duration,
    appended_bytes: u64,
    /// In the last period, records arrived and the processors were contended.
    is_contended: bool,
}

impl Pacing {
    fn is_pause_due(&mut self, scheduler: &dyn Scheduler, appended_bytes: u64) -> bool {
        let now = scheduler.now();
        if now >= self.period_start + PERIOD {
            let run_queue_time = scheduler.run_queue_time();
            let waited = run_queue_time.saturating_sub(self.run_queue_time);
            self.is_contended = appended_bytes > self.appended_bytes
                && waited * CONTENDED_FRACTION >= now - self.period_start;
            (self.period_start, self.run_queue_time, self.appended_bytes) =
                (now, run_queue_time, appended_bytes);
        }
        self.is_contended && now >= self.run_until
    }
}

impl<S: Storage> Shard<S> {
    /// Called between the steps of making images. Full chunks are still indexed at once, because that frees memory.
    pub(super) async fn pause_if_contended(&self, priority: Priority) -> Result<(), ShardError> {
        let Some(scheduler) = self.handle.scheduler.as_deref().filter(|_| priority == Priority::Low) else {
            return Ok(());
        };
        if !self.pacing.borrow_mut().is_pause_due(scheduler, self.log.appended_bytes()) {
            return Ok(());
        }
        let room_permille = UNPACED_PERMILLE.saturating_sub(self.log_fill_permille());
        if room_permille > 0 && !self.is_background_urgent() {
            scheduler.sleep(MAX_PAUSE * room_permille.into() / UNPACED_PERMILLE.into()).await;
            self.keep_house().await?;
        }
        self.pacing.borrow_mut().run_until = scheduler.now() + RUN;
        Ok(())
    }

    /// Whether a stop, a repair, a busy page or a shortage of space waits for the background loop.
    fn is_background_urgent(&self) -> bool {
        self.closed.get()
            || !self.is_running.get()
            || self.reclaim.is_disk_low.get()
            || self.log.is_device_full()
            || !self.is_all_trusted.get()
            || !self.transfers.staging_jobs.borrow().is_empty()
            || self.chains.borrow().is_overdue
            || !self.mending.borrow().is_empty()
            || !self.damage.borrow().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time, and the time in the run queue, in milliseconds.
    struct At(u64, u64);

    impl Scheduler for At {
        fn now(&self) -> Duration {
            Duration::from_millis(self.0)
        }

        fn run_queue_time(&self) -> Duration {
            Duration::from_millis(self.1)
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            Box::pin(async {})
        }
    }

    #[test]
    fn coalescing_pauses_only_while_records_arrive_and_processors_are_contended() {
        let mut pacing = Pacing::default();
        for (case, at, appended_bytes, is_due) in [
            ("idle processors", At(100, 2), 10, false),
            ("contention", At(200, 30), 20, true),
            ("the same period", At(210, 30), 20, true),
            ("no records", At(300, 80), 20, false),
            ("records again", At(400, 130), 30, true),
            ("contention has ended", At(500, 131), 40, false),
        ] {
            assert_eq!(pacing.is_pause_due(&at, appended_bytes), is_due, "{case}");
        }
    }
}
