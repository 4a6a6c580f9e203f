//! How many bytes heavy sessions may have above VDL: the measured rate times a target delay.
//!
//! A *probe* notes the backlog at some moment, and ends when all of that is durable. Its duration is what a commit at that
//! moment would have waited. The target is a few milliseconds plus a multiple of the *base delay*, which is what a write
//! takes with no bulk records before it: a round trip and a flush.

use alloc::collections::VecDeque;
use redoubt_page::Lsn;

use super::{Backlog, PORTION_BYTES};
use crate::planted::{Bugs, Planted};

/// The target while commits are being made: a fixed time, and a multiple of the base delay.
const SHARED_TARGET: (u64, u64) = (6_000, 3);
/// The target otherwise. Larger writes use the disks better.
const ALONE_TARGET: (u64, u64) = (40_000, 16);
/// The first target holds for so long after a commit.
const SHARED_FOR_US: u64 = 1_000_000;
/// The least window.
const MIN_BYTES: u64 = PORTION_BYTES as u64;
/// A probe of at most so much measures the base delay.
const BASE_BYTES: u64 = 3 * MIN_BYTES;
/// The base delay is the least of the last two periods in which it was measured. After a period without a measurement,
/// the window closes until there is one.
const BASE_PERIOD_US: u64 = 2_000_000;
/// The window is closed for at most so long.
const BASE_ATTEMPT_US: u64 = 250_000;
/// After so long, a backlog that is still long is taken to be that of light sessions.
const DRAIN_US: u64 = 20_000;
const INITIAL_BYTES_PER_S: u64 = 32 << 20;
/// Each measurement moves the rate by this fraction of the difference.
const SMOOTHING: u64 = 4;
const US_PER_S: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
struct Probe {
    started_us: u64,
    backlog: Backlog,
    /// The backlog was short, or had no earlier portion of a heavy session.
    measures_base: bool,
}

#[derive(Debug)]
pub(super) struct Window {
    max_bytes: u64,
    probes: VecDeque<Probe>,
    bytes_per_s: u64,
    /// The least base delay of the period before, and of the one that began at `period_started_us`.
    base_us: Option<[u64; 2]>,
    period_started_us: u64,
    /// When the base delay was last measured, or the window was closed to measure it.
    base_checked_us: u64,
    /// The highest LSN that a commit has waited for, and until when that keeps the target low.
    awaited: Lsn,
    shared_until_us: u64,
}

impl Window {
    pub(super) fn new(max_bytes: u64) -> Self {
        Self {
            max_bytes,
            probes: VecDeque::new(),
            bytes_per_s: INITIAL_BYTES_PER_S,
            base_us: None,
            period_started_us: 0,
            base_checked_us: 0,
            awaited: Lsn::ZERO,
            shared_until_us: 0,
        }
    }

    /// A heavy session is admitted while the backlog is at most this.
    pub(super) fn bytes(&self, now_us: u64, bugs: Bugs) -> u64 {
        if bugs.has(Planted::WindowInBytes) {
            return self.max_bytes;
        }
        let closed_us = self.base_checked_us + BASE_PERIOD_US;
        if (closed_us..closed_us + BASE_ATTEMPT_US).contains(&now_us)
            && !bugs.has(Planted::BaseDelayNeverRenewed)
        {
            // One session is admitted behind at most a portion, and its next probe finds little more there.
            return MIN_BYTES;
        }
        (self.bytes_per_s.saturating_mul(self.target_us(now_us)) / US_PER_S)
            .max(MIN_BYTES)
            .min(self.max_bytes)
    }

    fn target_us(&self, now_us: u64) -> u64 {
        let (fixed_us, multiple) = if now_us < self.shared_until_us { SHARED_TARGET } else { ALONE_TARGET };
        fixed_us + multiple * self.base_us.map_or(0, |[before, now]| before.min(now))
    }

    pub(super) fn start_probe(&mut self, now_us: u64, backlog: Backlog) {
        if backlog.bytes == 0 || self.probes.back().is_some_and(|probe| probe.backlog.last >= backlog.last) {
            return;
        }
        // An attempt fails if the backlog never gets short. The next one follows after a period.
        if now_us >= self.base_checked_us + BASE_PERIOD_US + BASE_ATTEMPT_US {
            self.base_checked_us = now_us;
        }
        // Sessions that were admitted before the window closed have appended their portions by then.
        let is_drained = self.probes.is_empty() && now_us >= self.base_checked_us + BASE_PERIOD_US + DRAIN_US;
        let measures_base = backlog.bytes <= BASE_BYTES || is_drained;
        self.probes.push_back(Probe { started_us: now_us, backlog, measures_base });
    }

    #[inline]
    pub(super) fn has_probes(&self) -> bool {
        !self.probes.is_empty()
    }

    pub(super) fn backlog_us(&self, now_us: u64) -> u64 {
        self.probes.front().map_or(0, |probe| now_us.saturating_sub(probe.started_us))
    }

    pub(super) fn on_durable(&mut self, now_us: u64, vdl: Lsn, awaited: Lsn) {
        if awaited > self.awaited {
            (self.awaited, self.shared_until_us) = (awaited, now_us + SHARED_FOR_US);
        }
        // Only the newest counts: the others have also waited for later records that were flushed with theirs.
        let ended = self.probes.partition_point(|probe| probe.backlog.last <= vdl);
        let Some(probe) = self.probes.drain(..ended).next_back() else { return };
        let (bytes, delay_us) = (probe.backlog.bytes, now_us.saturating_sub(probe.started_us).max(1));
        if probe.measures_base {
            self.note_base(now_us, delay_us);
        }
        let measured = bytes * US_PER_S / delay_us;
        // A short queue that was quick says nothing against a higher rate, nor a slow one against a lower rate.
        if (delay_us > self.target_us(now_us)) == (measured < self.bytes_per_s) {
            self.bytes_per_s = (self.bytes_per_s * (SMOOTHING - 1) + measured) / SMOOTHING;
        }
    }

    fn note_base(&mut self, now_us: u64, delay_us: u64) {
        let base_us = self.base_us.get_or_insert([delay_us; 2]);
        if now_us >= self.period_started_us + BASE_PERIOD_US {
            (*base_us, self.period_started_us) = ([base_us[1], delay_us], now_us);
        }
        base_us[1] = base_us[1].min(delay_us);
        self.base_checked_us = now_us;
    }
}
