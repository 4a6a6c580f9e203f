//! The throttle's limit on the log bytes that bulk-writing sessions may have in flight (above VDL). It is the measured
//! write rate times a target delay.
//!
//! A *probe* records the backlog at some point in time, and ends when all of it is durable. Its duration is how long a
//! commit at that time would have waited. The target is a few milliseconds, or a multiple of the *base delay*, which is
//! the time that a write takes with no bulk records ahead of it: a round trip and a flush.
//!
//! A job that keeps CPUs or disks busy slows down every write. If that counted as base delay, the job would raise its
//! own target. So the window closes briefly in each period, while the commits of other sessions are timed.

use alloc::collections::VecDeque;
use redoubt_page::Lsn;

use super::Backlog;
use crate::injected_bugs::{BugInjection, InjectedBug};

/// The commit delay that bulk writes may cause while other sessions are committing: the greater of a time in
/// microseconds and a multiple of the idle write latency. The multiple is four because a bulk write often waits for a
/// commit's flush before its own, and needs that much to use half of the bandwidth.
const CONTENDED_TARGET_DELAY: (u64, u64) = (7_000, 4);
/// The upper limit on the extra commit delay that `CONTENDED_TARGET_DELAY` allows bulk writes to cause, on top of the
/// write latency without load.
const MAX_ADDED_DELAY_US: u64 = 100_000;
/// The commit delay that bulk writes may cause while no other session is committing, as (microseconds, multiple of the
/// unloaded write latency). The greater one applies. It is long because larger writes use the disks more efficiently.
const UNCONTENDED_TARGET_DELAY: (u64, u64) = (60_000, 24);
/// How long `CONTENDED_TARGET_DELAY` applies after another session has committed during a bulk write.
const CONTENDED_MODE_DURATION_US: u64 = 1_000_000;
/// The interval between measurements of the base delay, which is the write latency without bulk records ahead. The
/// lower of the last two measurements is used.
const BASE_DELAY_PERIOD_US: u64 = 2_000_000;
/// The number of commits that are timed to measure the unloaded write latency. Bulk writers are paused until then, or
/// for `MAX_SAMPLING_US` at most.
const BASE_DELAY_SAMPLES: u32 = 4;
const MAX_SAMPLING_US: u64 = 20_000;
const INITIAL_BYTES_PER_S: u64 = 32 << 20;
/// The smoothing factor of the write rate estimate. Each measurement adds `(measurement - estimate) /
/// RATE_SMOOTHING_DIVISOR` to the estimate.
const RATE_SMOOTHING_DIVISOR: u64 = 4;
const US_PER_S: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
struct WriteLatencyProbe {
    started_us: u64,
    backlog: Backlog,
    /// Whether this timed write measures the latency of unloaded storage. It does if no bulk records were queued ahead
    /// of it.
    measures_base_delay: bool,
}

/// The phase of the periodic measurement of the unloaded write latency.
#[derive(Clone, Copy, Debug)]
enum LatencyProbePhase {
    /// No measurement is in progress, and bulk writers may proceed.
    AdmittingWrites { until_us: u64 },
    /// Bulk writers are paused until the records up to `upto` are durable.
    Draining { upto: Lsn },
    /// Bulk-writing sessions are paused while other sessions' commits are timed, to measure the unloaded write latency.
    Sampling { until_us: u64, samples: u32 },
}

#[derive(Debug)]
pub(super) struct BulkWriteWindow {
    pub(super) max_bytes: u64,
    probes: VecDeque<WriteLatencyProbe>,
    bytes_per_s: u64,
    /// The lowest unloaded write latency measured in the previous period and in the current one.
    base_delays_us: [Option<u64>; 2],
    phase: LatencyProbePhase,
    contended_until_us: u64,
}

impl BulkWriteWindow {
    pub(super) fn new(max_bytes: u64) -> Self {
        Self {
            max_bytes,
            probes: VecDeque::new(),
            bytes_per_s: INITIAL_BYTES_PER_S,
            base_delays_us: [None; 2],
            phase: LatencyProbePhase::AdmittingWrites { until_us: 0 },
            contended_until_us: 0,
        }
    }

    /// The window size in bytes. A session that writes in bulk may continue only while the records that are not durable
    /// yet fit in the window.
    pub(super) fn size_bytes(&self, now_us: u64, bugs: BugInjection) -> u64 {
        match self.phase {
            _ if bugs.has(InjectedBug::FixedThrottleWindow) => self.max_bytes,
            LatencyProbePhase::Draining { .. } => 0,
            _ => {
                (self.bytes_per_s.saturating_mul(self.target_delay_us(now_us)) / US_PER_S).min(self.max_bytes)
            }
        }
    }

    /// If bulk writers are paused so that other sessions' commits can be timed, returns the time at which the pause
    /// ends.
    pub(super) fn sampling_pause_end_us(&self, now_us: u64) -> Option<u64> {
        match self.phase {
            LatencyProbePhase::Sampling { until_us, samples }
                if now_us < until_us && samples < BASE_DELAY_SAMPLES =>
            {
                Some(until_us)
            }
            _ => None,
        }
    }

    fn target_delay_us(&self, now_us: u64) -> u64 {
        let base_us = self.base_delays_us.into_iter().flatten().min().unwrap_or(0);
        let target_us = |(fixed_us, multiple): (u64, u64)| fixed_us.max(multiple * base_us);
        if now_us < self.contended_until_us {
            target_us(CONTENDED_TARGET_DELAY).min(base_us + MAX_ADDED_DELAY_US)
        } else {
            target_us(UNCONTENDED_TARGET_DELAY)
        }
    }

    /// Records that a session has waited for a commit while another session was writing in bulk.
    pub(super) fn on_concurrent_commit(&mut self, now_us: u64) {
        self.contended_until_us = now_us + CONTENDED_MODE_DURATION_US;
    }

    /// Records that a session which writes in bulk has asked the write throttle for permission to continue.
    pub(super) fn on_bulk_write(&mut self, now_us: u64, backlog: Backlog, bugs: BugInjection) {
        let mut measures_base_delay = self.probes.is_empty();
        match self.phase {
            LatencyProbePhase::AdmittingWrites { until_us }
                if now_us >= until_us && !bugs.has(InjectedBug::BaseDelayNeverRemeasured) =>
            {
                self.phase = LatencyProbePhase::Draining { upto: backlog.last_lsn };
                if backlog.bytes == 0 {
                    self.begin_commit_delay_sampling(now_us);
                }
            }
            LatencyProbePhase::Sampling { .. } if self.sampling_pause_end_us(now_us).is_none() => {
                self.phase = LatencyProbePhase::AdmittingWrites { until_us: now_us + BASE_DELAY_PERIOD_US };
                measures_base_delay = true;
            }
            _ => {}
        }
        self.start_delay_probe(WriteLatencyProbe { started_us: now_us, backlog, measures_base_delay });
    }

    /// Notes that the caller is sending the records that are not durable yet to the storage nodes.
    pub(super) fn on_send(&mut self, now_us: u64, backlog: Backlog) {
        if self.probes.is_empty() && self.sampling_pause_end_us(now_us).is_some() {
            self.start_delay_probe(WriteLatencyProbe {
                started_us: now_us,
                backlog,
                measures_base_delay: true,
            });
        }
    }

    fn start_delay_probe(&mut self, probe: WriteLatencyProbe) {
        let is_new = self.probes.back().is_none_or(|last| last.backlog.last_lsn < probe.backlog.last_lsn);
        if is_new && probe.backlog.bytes > 0 {
            self.probes.push_back(probe);
        }
    }

    #[inline]
    pub(super) fn has_probes(&self) -> bool {
        !self.probes.is_empty()
    }

    pub(super) fn backlog_age_us(&self, now_us: u64) -> u64 {
        self.probes.front().map_or(0, |probe| now_us.saturating_sub(probe.started_us))
    }

    pub(super) fn on_durable(&mut self, now_us: u64, vdl: Lsn) {
        let delay_us = |probe: &WriteLatencyProbe| now_us.saturating_sub(probe.started_us).max(1);
        let mut newest = None;
        while let Some(probe) = self.probes.pop_front_if(|probe| probe.backlog.last_lsn <= vdl) {
            if probe.measures_base_delay {
                self.base_delays_us[1] =
                    Some(delay_us(&probe).min(self.base_delays_us[1].unwrap_or(u64::MAX)));
            }
            newest = Some(probe);
        }
        // Only the newest probe measures the rate. The others also waited for later records that were flushed with
        // theirs.
        let Some(probe) = newest else { return };
        match &mut self.phase {
            LatencyProbePhase::AdmittingWrites { .. } => {
                self.update_rate(now_us, probe.backlog.bytes, delay_us(&probe))
            }
            LatencyProbePhase::Draining { upto } if vdl >= *upto => self.begin_commit_delay_sampling(now_us),
            LatencyProbePhase::Draining { .. } => {}
            LatencyProbePhase::Sampling { samples, .. } => *samples += u32::from(probe.measures_base_delay),
        }
    }

    fn begin_commit_delay_sampling(&mut self, now_us: u64) {
        let sampling_us = if now_us < self.contended_until_us { MAX_SAMPLING_US } else { 0 };
        self.phase = LatencyProbePhase::Sampling { until_us: now_us + sampling_us, samples: 0 };
        self.base_delays_us = [self.base_delays_us[1].or(self.base_delays_us[0]), None];
    }

    fn update_rate(&mut self, now_us: u64, bytes: u64, delay_us: u64) {
        let measured = bytes * US_PER_S / delay_us;
        // A queue that drained within the target does not rule out a higher rate, and one that missed it does not rule
        // out a lower rate.
        if (delay_us > self.target_delay_us(now_us)) == (measured < self.bytes_per_s) {
            self.bytes_per_s =
                (self.bytes_per_s * (RATE_SMOOTHING_DIVISOR - 1) + measured) / RATE_SMOOTHING_DIVISOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_write_window_reopens_with_or_without_a_backlog() {
        for bytes in [1000, 0] {
            let (mut window, bugs) = (BulkWriteWindow::new(1 << 20), BugInjection::default());
            for step in 1..10 {
                window.on_bulk_write(step * 1000, Backlog { last_lsn: Lsn::new(step), bytes }, bugs);
                window.on_durable(step * 1000, Lsn::new(step - 1));
            }
            assert!(window.size_bytes(10_000, bugs) > 0, "{window:?}");
        }
    }
}
