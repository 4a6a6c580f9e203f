//! How full the log is, and the time that coalescing gets between two writes because of it (decision 87).

use std::time::{Duration, Instant};

use redoubt_io::Storage;
use redoubt_protocol::log_fill_notice;

use super::{RESERVED_CHUNKS, Shard};
use crate::signal::step_back;
use crate::slice::Slicing;

/// The longest that the write loop waits for coalescing, which is when the log is full.
const MAX_PAUSE: Duration = Duration::from_millis(8);
/// A write of fewer bytes is followed by a shorter pause, in proportion.
const FULL_PAUSE_BYTES: usize = 64 << 10;
/// Up to this fill, coalescing has only the time that writes leave it.
const PAUSE_FROM_PERMILLE: u16 = 500;
const FULL_PERMILLE: u16 = 1000;
/// Writers hear of a smaller change of the fill only at the next nudge.
const REPORTED_CHANGE_PERMILLE: u16 = 20;

/// What writers were last told of the fill.
#[derive(Clone, Copy, Default)]
pub(super) struct FillReport {
    permille: u16,
    nudges: u64,
}

impl FillReport {
    /// A report expires at the writer, so one above zero is repeated after each nudge.
    fn is_due_after(self, last: Self) -> bool {
        match self.permille {
            0 => last.permille > 0,
            permille => {
                permille.abs_diff(last.permille) >= REPORTED_CHANGE_PERMILLE || self.nudges != last.nudges
            }
        }
    }
}

impl<S: Storage> Shard<S> {
    /// How full the log is: 0 up to its lazy share and the chunk that is being coalesced, 1000 when records find no chunk.
    pub fn log_fill_permille(&self) -> u16 {
        if self.starved.get() {
            return FULL_PERMILLE;
        }
        fill_permille(self.log.full_chunk_count(), self.log.chunks_left(), self.lazy_chunks())
    }

    /// Tells writers the fill. It counts as zero while slowing them would not help: coalescing is blocked, or the disk is short of space.
    pub(super) fn report_log_fill(&self) {
        let can_catch_up = self.reclaim.is_coalescing.get()
            && !self.reclaim.is_disk_low.get()
            && !self.is_store_full.get()
            && !self.log.is_device_full();
        let permille = if can_catch_up { self.log_fill_permille() } else { 0 };
        let report = FillReport { permille, nudges: self.handle.nudges() };
        if report.is_due_after(self.fill_report.get()) {
            self.fill_report.set(report);
            self.send_notice(|from| log_fill_notice(from, permille));
        }
    }

    /// How many chunks may be full before the oldest is coalesced. That begins well before space is short, because freeing
    /// it may depend on positions that a writer has yet to send.
    pub(super) fn lazy_chunks(&self) -> usize {
        self.options.lazy_chunks.min((self.log.full_chunk_count() + self.log.chunks_left()) / 2)
    }

    /// Leaves the thread to coalescing after a write, for as long as that has something to compute. Reads and the network go on.
    pub(super) async fn pause_for_coalescing(&self, written_bytes: usize) {
        if !self.is_coalescing_runnable() || self.handle.slicing != Slicing::Time {
            return;
        }
        let end = Instant::now() + pause(self.log_fill_permille(), written_bytes);
        while self.is_coalescing_runnable() && Instant::now() < end {
            step_back().await;
        }
    }

    fn is_coalescing_runnable(&self) -> bool {
        self.reclaim.is_coalescing.get()
            && (self.has_background_yielded.get() || self.handle.work.waiting_jobs() > 0)
    }
}

fn fill_permille(full: usize, left: usize, lazy: usize) -> u16 {
    // Only a write that has found no room makes the log count as full, so the current chunk is room too.
    let (excess, room) = (full.saturating_sub(lazy + 1), left.saturating_sub(RESERVED_CHUNKS) + 1);
    (excess * usize::from(FULL_PERMILLE) / (excess + room)) as u16
}

/// The pause grows with the square of the further fill, so that a small backlog costs commits next to nothing.
fn pause(fill_permille: u16, written_bytes: usize) -> Duration {
    let fill = f64::from(fill_permille.saturating_sub(PAUSE_FROM_PERMILLE))
        / f64::from(FULL_PERMILLE - PAUSE_FROM_PERMILLE);
    MAX_PAUSE.mul_f64(fill * fill * written_bytes.min(FULL_PAUSE_BYTES) as f64 / FULL_PAUSE_BYTES as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fill_rises_evenly_beyond_the_lazy_share() {
        let fills = [0, 32, 33, 34, 80, 125].map(|full| fill_permille(full, 127 - full, 32));
        assert_eq!(fills, [0, 0, 0, 10, 505, 989]);
        assert_eq!(fill_permille(0, 0, 0), 0);
    }

    #[test]
    fn writers_hear_of_large_changes_at_once_and_of_a_backlog_at_each_nudge() {
        let is_due = |(permille, nudges), last| {
            FillReport { permille, nudges }.is_due_after(FillReport { permille: last, nudges: 0 })
        };
        assert_eq!(
            [(0, 0), (0, 1), (10, 0), (10, 1), (20, 0)].map(|now| is_due(now, 0)),
            [false, false, false, true, true]
        );
        assert_eq!([(10, 0), (10, 1), (0, 0)].map(|now| is_due(now, 10)), [false, true, true]);
    }

    #[test]
    fn the_pause_grows_with_the_fill_and_the_write() {
        assert_eq!(pause(500, 1 << 20), Duration::ZERO);
        assert_eq!(pause(1000, 0), Duration::ZERO);
        assert_eq!(pause(750, 1 << 20), MAX_PAUSE / 4);
        assert_eq!(pause(1000, FULL_PAUSE_BYTES / 16), MAX_PAUSE / 16);
        assert_eq!(pause(1000, 1 << 20), MAX_PAUSE);
    }
}
