//! Paces coalescing, so that it leaves contended CPUs to other threads while the log has space (decision 87).
//!
//! A shard's tasks take turns on one thread, but the kernel sees only a thread that never sleeps. The kernel makes such
//! a thread wait in the run queue, which also delays the next log append. So when the thread has had to wait for a CPU,
//! coalescing pauses after each millisecond. The pauses shrink as the log fills, and stop before writers are throttled.

use std::time::Duration;

use futures_util::future::BoxFuture;
use redoubt_io::Storage;

use super::Shard;
use crate::error::ShardError;

/// How long coalescing runs between two pauses.
const TIME_BETWEEN_PAUSES: Duration = Duration::from_millis(1);
/// The longest pause that coalescing makes to leave the CPU to other threads. The full pause applies while no backlog
/// of log chunks is waiting to be coalesced.
const MAX_PAUSE: Duration = Duration::from_millis(16);
/// How full the log must be, in thousandths, for coalescing to stop pausing for other threads.
const STOP_PAUSING_LOG_FILL_PERMILLE: u16 = 500;
/// CPU contention is measured over periods of at least this length.
const MEASUREMENT_PERIOD: Duration = Duration::from_millis(50);
/// The CPUs count as contended if the thread waited for a CPU for at least the measurement period divided by this.
const CPU_WAIT_THRESHOLD_DIVISOR: u32 = 8;

/// The operating system services that a shard needs to pace its coalescing.
pub trait Scheduler: Send + Sync {
    /// Returns the time on a monotonic clock.
    fn now(&self) -> Duration;

    /// Returns the total time that the calling thread has spent waiting for a CPU.
    fn run_queue_time(&self) -> Duration;

    /// Completes after about this time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;
}

/// The priority of writing page images. Work with `Low` priority pauses while other threads need the CPUs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PageImageWritePriority {
    Normal,
    Low,
}

#[derive(Default)]
pub(super) struct CoalescePacing {
    /// When coalescing may pause next.
    next_pause_at: Duration,
    /// The start of the current period over which CPU contention is measured.
    contention_period_start: Duration,
    run_queue_time_at_start: Duration,
    appended_bytes_at_start: u64,
    /// Whether, in the last measurement period, the shard received records and also had to compete for a CPU.
    is_cpu_contended: bool,
}

impl CoalescePacing {
    fn is_pause_due(&mut self, scheduler: &dyn Scheduler, appended_bytes: u64) -> bool {
        let now = scheduler.now();
        if now >= self.contention_period_start + MEASUREMENT_PERIOD {
            let run_queue_time = scheduler.run_queue_time();
            let waited = run_queue_time.saturating_sub(self.run_queue_time_at_start);
            self.is_cpu_contended = appended_bytes > self.appended_bytes_at_start
                && waited * CPU_WAIT_THRESHOLD_DIVISOR >= now - self.contention_period_start;
            (self.contention_period_start, self.run_queue_time_at_start, self.appended_bytes_at_start) =
                (now, run_queue_time, appended_bytes);
        }
        self.is_cpu_contended && now >= self.next_pause_at
    }
}

impl<S: Storage> Shard<S> {
    /// Pauses coalescing if the CPUs are contended. Called between the steps of writing page images. After a pause, the
    /// indexes of full log chunks are written at once, because that frees memory.
    pub(super) async fn pause_if_contended(
        &self,
        priority: PageImageWritePriority,
    ) -> Result<(), ShardError> {
        let Some(scheduler) =
            self.handle.scheduler.as_deref().filter(|_| priority == PageImageWritePriority::Low)
        else {
            return Ok(());
        };
        if !self.coalesce_state.pacing.borrow_mut().is_pause_due(scheduler, self.log.appended_bytes()) {
            return Ok(());
        }
        let room_permille = STOP_PAUSING_LOG_FILL_PERMILLE.saturating_sub(self.log_fill_permille());
        if room_permille > 0 && !self.has_urgent_background_work() {
            scheduler.sleep(MAX_PAUSE * room_permille.into() / STOP_PAUSING_LOG_FILL_PERMILLE.into()).await;
            self.seal_and_preallocate_chunks().await?;
        }
        self.coalesce_state.pacing.borrow_mut().next_pause_at = scheduler.now() + TIME_BETWEEN_PAUSES;
        Ok(())
    }

    /// Whether the background loop has urgent work: a shutdown, a repair, a page with many records since its last
    /// image, or a shortage of space.
    fn has_urgent_background_work(&self) -> bool {
        self.is_closed.get()
            || self.disk_space.is_low()
            || self.log.is_device_full()
            || !self.repairs.are_all_segments_clean()
            || !self.transfer_buffers.staging_jobs.borrow().is_empty()
            || self.coalesce_state.hot_pages.borrow().has_urgent_page
            || self.repairs.peer_repairs.borrow().has_replies()
            || self.repairs.has_damage()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mock scheduler with a fixed current time and run queue time, in milliseconds.
    struct MockScheduler(u64, u64);

    impl Scheduler for MockScheduler {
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
        let mut pacing = CoalescePacing::default();
        for (case, at, appended_bytes, is_due) in [
            ("idle processors", MockScheduler(100, 2), 10, false),
            ("contention", MockScheduler(200, 30), 20, true),
            ("the same period", MockScheduler(210, 30), 20, true),
            ("no records", MockScheduler(300, 80), 20, false),
            ("records again", MockScheduler(400, 130), 30, true),
            ("contention has ended", MockScheduler(500, 131), 40, false),
        ] {
            assert_eq!(pacing.is_pause_due(&at, appended_bytes), is_due, "{case}");
        }
    }
}
