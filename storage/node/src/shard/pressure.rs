//! Measures how full the log is, and derives from that how much time coalescing gets between two log writes (decision
//! 87).

use std::time::{Duration, Instant};

use redoubt_io::Storage;
use redoubt_protocol::log_usage_notice;

use super::{RESERVED_CHUNKS, Shard};
use crate::signal::yield_now;
use crate::time_slice::TimeSliceUnit;

/// The longest pause of the write loop for coalescing, used when the log is full.
const MAX_COALESCING_PAUSE: Duration = Duration::from_millis(8);
/// After a log write, the write loop may pause to let coalescing run. A write of at least this size is followed by the
/// full pause, and a smaller write by a proportionally shorter one.
const WRITE_BYTES_FOR_FULL_PAUSE: usize = 64 << 10;
/// How full the log must be, in thousandths, before the write loop pauses to let coalescing run. Below this level,
/// coalescing gets only the time that writes leave free.
const WRITE_PAUSE_LOG_FILL_PERMILLE: u16 = 500;
const FULL_PERMILLE: u16 = 1000;
/// If the log's fill level changes by this many thousandths, the new level is reported to writers immediately. A
/// smaller change waits for the next periodic tick.
const IMMEDIATE_REPORT_CHANGE_PERMILLE: u16 = 20;

/// How full the log was when that was last reported to writers, and the number of the shard's timer tick at that time.
#[derive(Clone, Copy, Default)]
pub(super) struct LogFillReport {
    fill_permille: u16,
    tick: u64,
}

impl LogFillReport {
    /// Whether to send the writer this report of how full the log is, given the `last` one sent. Reports expire at the
    /// writer, so a non-zero level is sent again after each periodic tick.
    fn should_send(self, last: Self) -> bool {
        match self.fill_permille {
            0 => last.fill_permille > 0,
            permille => {
                permille.abs_diff(last.fill_permille) >= IMMEDIATE_REPORT_CHANGE_PERMILLE
                    || self.tick != last.tick
            }
        }
    }
}

impl<S: Storage> Shard<S> {
    /// Returns how full the log is, in thousandths. The scale stays at 0 until the full log chunks exceed the
    /// coalescing threshold by more than one. It reaches 1000 when no chunk is free for new records.
    pub fn log_fill_permille(&self) -> u16 {
        if self.writes.is_waiting_for_space() {
            return FULL_PERMILLE;
        }
        fill_permille(
            self.counted_full_chunks(),
            self.log.available_chunk_count(),
            self.coalesce_threshold_in_chunks(),
        )
    }

    /// Whether records wait for space that only a recycled chunk can provide. They may also wait briefly while a log
    /// file is created.
    pub(super) fn is_log_full(&self) -> bool {
        self.writes.is_waiting_for_space()
            && (self.log.available_chunk_count() <= RESERVED_CHUNKS
                || self.log.is_device_full()
                || self.is_reserved_disk_space_in_use())
    }

    /// Reports to writers how full the log is, so that they can throttle themselves. Reports zero while throttling
    /// would not help: when coalescing is blocked, or the disk is low on space.
    pub(super) fn report_log_fill(&self) {
        let can_catch_up = self.coalesce_state.is_active()
            && !self.disk_space.is_low()
            && !self.disk_space.is_store_full()
            && !self.log.is_device_full();
        let fill_permille = if can_catch_up { self.log_fill_permille() } else { 0 };
        let report = LogFillReport { fill_permille, tick: self.handle.periodic_ticks() };
        if report.should_send(self.writes.last_fill_report.get()) {
            self.writes.last_fill_report.set(report);
            self.broadcast_notice(|from| log_usage_notice(from, fill_permille));
        }
    }

    /// Returns how many log chunks may be full before the oldest is coalesced into page images. Coalescing starts well
    /// before space runs low, because it may have to wait for a VDL that a writer has not sent yet.
    pub(super) fn coalesce_threshold_in_chunks(&self) -> usize {
        self.options.coalesce_threshold_chunks.min((self.log.size_in_chunks() - 1) / 2)
    }

    /// Returns the number of full chunks that count against the log's size.
    fn counted_full_chunks(&self) -> usize {
        self.log.full_chunk_count().saturating_sub(self.log.set_aside_chunk_count())
    }

    /// Pauses the shard's log writes after one write, and leaves the thread to coalescing while that has CPU work to
    /// do. Reads and the network keep running.
    pub(super) async fn pause_for_coalescing(&self, written_bytes: usize) {
        if !self.is_coalescing_runnable() || self.handle.slice_measure != TimeSliceUnit::Time {
            return;
        }
        let end = Instant::now() + pause_duration(self.log_fill_permille(), written_bytes);
        while self.is_coalescing_runnable() && Instant::now() < end {
            yield_now().await;
        }
    }

    fn is_coalescing_runnable(&self) -> bool {
        self.coalesce_state.is_active()
            && (self.coalesce_state.has_work_left_after_slice()
                || self.handle.page_job_pool.waiting_job_count() > 0)
    }
}

fn fill_permille(full: usize, left: usize, lazy: usize) -> u16 {
    // The log counts as full only after a write has found no space, so the current chunk counts as free space too.
    let (excess, room) = (full.saturating_sub(lazy + 1), left.saturating_sub(RESERVED_CHUNKS) + 1);
    (excess * usize::from(FULL_PERMILLE) / (excess + room)) as u16
}

/// Returns how long the write loop pauses so that coalescing can run. The pause grows quadratically as the log fills
/// beyond `WRITE_PAUSE_LOG_FILL_PERMILLE`, so that a small backlog barely affects commits.
fn pause_duration(fill_permille: u16, written_bytes: usize) -> Duration {
    let fill = f64::from(fill_permille.saturating_sub(WRITE_PAUSE_LOG_FILL_PERMILLE))
        / f64::from(FULL_PERMILLE - WRITE_PAUSE_LOG_FILL_PERMILLE);
    MAX_COALESCING_PAUSE.mul_f64(
        fill * fill * written_bytes.min(WRITE_BYTES_FOR_FULL_PAUSE) as f64
            / WRITE_BYTES_FOR_FULL_PAUSE as f64,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_log_fill_rises_linearly_above_the_coalescing_threshold() {
        let fills = [0, 32, 33, 34, 80, 125].map(|full| fill_permille(full, 127 - full, 32));
        assert_eq!(fills, [0, 0, 0, 10, 505, 989]);
        assert_eq!(fill_permille(0, 0, 0), 0);
    }

    #[test]
    fn large_log_fill_changes_are_reported_at_once_and_a_backlog_every_tick() {
        let is_due = |(fill_permille, tick), last| {
            LogFillReport { fill_permille, tick }.should_send(LogFillReport { fill_permille: last, tick: 0 })
        };
        assert_eq!(
            [(0, 0), (0, 1), (10, 0), (10, 1), (20, 0)].map(|now| is_due(now, 0)),
            [false, false, false, true, true]
        );
        assert_eq!([(10, 0), (10, 1), (0, 0)].map(|now| is_due(now, 10)), [false, true, true]);
    }

    #[test]
    fn coalescing_pause_grows_with_log_fill_and_write_size() {
        assert_eq!(pause_duration(500, 1 << 20), Duration::ZERO);
        assert_eq!(pause_duration(1000, 0), Duration::ZERO);
        assert_eq!(pause_duration(750, 1 << 20), MAX_COALESCING_PAUSE / 4);
        assert_eq!(pause_duration(1000, WRITE_BYTES_FOR_FULL_PAUSE / 16), MAX_COALESCING_PAUSE / 16);
        assert_eq!(pause_duration(1000, 1 << 20), MAX_COALESCING_PAUSE);
    }
}
