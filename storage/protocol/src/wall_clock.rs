//! Maps times to positions in the archived log, given a wall clock that may jump in either direction.
//!
//! Only the log has a reliable order. Its objects carry *stamps*: readings of the writer's clock, each with the VDL at
//! that time. A writer compares the wall clock with the monotonic clock, and inserts a *mark* where they disagree. So
//! between two stamps the clock was either *steady* and passed through every time in between, or it jumped, or no
//! writer was running to observe it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use redoubt_page::{Lsn, VolumeEpoch};

/// How far the wall clock and the monotonic clock may disagree between two readings without that counting as a jump of
/// the wall clock.
const JUMP_TOLERANCE_US: u64 = 250_000;
/// The largest backward step of the clock that counts as a normal adjustment, or as the difference between two
/// machines' clocks. A larger step suggests that the clock was wrong, which can make every time within a period of
/// downtime ambiguous.
const MAX_CLOCK_ADJUSTMENT_US: i64 = 60_000_000;
/// The maximum number of clock readings that may wait to be archived. Beyond it, further clock jumps are merged into
/// the last one.
const MAX_PENDING_STAMPS: usize = 192;

/// A wall clock reading tied to an LSN. No commit above `lsn` was acknowledged before the wall clock showed `time_us`.
/// The clock is that of the writer with volume epoch `epoch`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockStamp {
    /// A consistency point: the VDL at the time of the reading.
    pub lsn: Lsn,
    /// The time in microseconds since 1970, or [`ClockStamp::JUMP_MARKER_US`].
    pub time_us: i64,
    /// The epoch of the writer that read the clock.
    pub epoch: VolumeEpoch,
}

impl ClockStamp {
    /// The special time value that marks a jump of the wall clock. Code that does not know about such markers reads it
    /// as a time in 1970, which is harmless because no commit is earlier.
    pub const JUMP_MARKER_US: i64 = 0;
}

/// Detects jumps of one writer's wall clock.
#[derive(Debug, Default)]
pub struct ClockJumpDetector {
    last_reading: Option<(ClockStamp, i64)>,
    pending_stamps: VecDeque<ClockStamp>,
}

impl ClockJumpDetector {
    /// Records a reading of both clocks. Returns how far the wall clock has jumped since the last reading, if it has.
    pub fn record_reading(&mut self, now: ClockStamp, monotonic_us: i64) -> Option<i64> {
        let (before, before_us) = self.last_reading.replace((now, monotonic_us))?;
        let jump_us = now.time_us.saturating_sub(before.time_us).saturating_sub(monotonic_us - before_us);
        if jump_us.unsigned_abs() <= JUMP_TOLERANCE_US {
            return None;
        }
        if self.pending_stamps.len() < MAX_PENDING_STAMPS {
            self.pending_stamps
                .extend([before, ClockStamp { time_us: ClockStamp::JUMP_MARKER_US, ..before }]);
        } else {
            self.pending_stamps.pop_back();
        }
        self.pending_stamps.push_back(now);
        Some(jump_us)
    }

    /// The next clock stamp (a time paired with an LSN) that must be archived before any newer one. Such stamps record
    /// a clock jump: the reading before it, a jump marker, and the reading after it.
    pub fn next_pending_stamp(&self) -> Option<ClockStamp> {
        self.pending_stamps.front().copied()
    }

    /// Notes that the oldest pending wall clock reading has been archived, and removes it from the queue.
    pub fn on_stamp_archived(&mut self) {
        self.pending_stamps.pop_front();
    }
}

/// The range of the log that contains a target time: the writer's clock passed that time while these records were
/// written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRangeForTime {
    /// The clock reading at the start of the LSN range that contains the target time. Commits up to its LSN count as
    /// before the target time, whatever their timestamps. Commits within the range are judged by their timestamps.
    pub lower_bound: ClockStamp,
    /// The LSN of the last clock reading before the target time.
    pub last_lsn_before_target: Lsn,
    /// The end of the LSN range. Commits above this LSN happened after the target time, whatever their timestamps say.
    pub upper_bound: Lsn,
}

/// The result of looking up a time in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimeLookupResult {
    /// The time is before the log's first clock reading, or after its last.
    OutOfRange,
    /// The time maps to one position in the log.
    Found {
        /// The range of the log in which the clock passed the time.
        range: LogRangeForTime,
        /// Whether some clock readings contradict the result: they precede the LSN range but are later than the target
        /// time, or follow the range but are earlier.
        has_conflicting_stamps: bool,
    },
    /// The writer's wall clock has shown the target time more than once, or may have passed that time only because the
    /// clock was wrong.
    Ambiguous(Vec<LogRangeForTime>),
}

/// Finds the range of the log that contains a wall clock time, given the log's clock readings in log order.
pub fn find_time_in_log(stamps: impl IntoIterator<Item = ClockStamp>, time_us: i64) -> TimeLookupResult {
    let readings = clock_readings(stamps);
    let time = |at: usize| readings[at].1.time_us;
    let crossing = |at: usize| {
        // Go back up to two stamps: a stamp's VDL is read after its time, much later if there is a backlog, but always
        // before the time of the stamp after next.
        let steady =
            (0..at).rev().take(2).take_while(|at| readings[*at].0 == ClockIntervalKind::Steady).count();
        let from = Some(at - 1 - steady).filter(|from| *from > 0).map(|from| readings[from].1);
        LogRangeForTime {
            lower_bound: from.unwrap_or_default(),
            last_lsn_before_target: readings[at - 1].1.lsn,
            upper_bound: readings[at].1.lsn,
        }
    };
    let divides = |at: usize, below_us: i64, above_us: i64| {
        (0..at).all(|at| time(at) <= below_us) && (at..readings.len()).all(|at| time(at) >= above_us)
    };
    let is_skipped_rightly = |at: usize| {
        let slack_us = |at: usize| {
            if time(at).abs_diff(time_us) > MAX_CLOCK_ADJUSTMENT_US.unsigned_abs() {
                MAX_CLOCK_ADJUSTMENT_US
            } else {
                0
            }
        };
        let (below_us, above_us) = (time(at - 1) + slack_us(at - 1), time(at) - slack_us(at));
        divides(at, below_us, above_us)
            && time_us <= time(at).saturating_sub(estimate_clock_error_us(&readings[at - 1..]))
    };
    let all: Vec<_> =
        (1..readings.len()).filter(|at| time(at - 1) < time_us && time_us <= time(*at)).collect();
    let shown: Vec<_> =
        all.iter().copied().filter(|at| readings[*at].0 == ClockIntervalKind::Steady).collect();
    match (&shown[..], &all[..]) {
        (_, []) => TimeLookupResult::OutOfRange,
        (&[at], _) => TimeLookupResult::Found {
            range: crossing(at),
            has_conflicting_stamps: !divides(at, time_us, time_us),
        },
        ([], &[at]) if is_skipped_rightly(at) => {
            TimeLookupResult::Found { range: crossing(at), has_conflicting_stamps: false }
        }
        _ => TimeLookupResult::Ambiguous(all.into_iter().map(crossing).collect()),
    }
}

/// Estimates how much of the first interval in `readings` was clock error rather than real time, judging by later
/// backward steps of the clock. Each backward step is assumed to correct the most recent downtime or clock jump that
/// was at least as long.
fn estimate_clock_error_us(readings: &[(ClockIntervalKind, ClockStamp)]) -> i64 {
    let unwatched = readings.windows(2).filter(|pair| pair[1].0 != ClockIntervalKind::Steady);
    let mut steps_us = unwatched.map(|pair| pair[1].1.time_us.saturating_sub(pair[0].1.time_us));
    let (first_us, mut longest_us, mut sum_us) = (steps_us.next().unwrap_or(0), 0, 0_i64);
    for step_us in steps_us {
        longest_us = longest_us.max(step_us);
        if (-first_us..-longest_us).contains(&step_us) {
            sum_us = sum_us.saturating_sub(step_us);
        }
    }
    sum_us
}

/// A lower bound on the real time that has passed from the first clock reading to the last.
///
/// It excludes jumps, and time by which the clock was later set back. It also excludes the longest period without a
/// writer, because the next writer may have started with a wrong clock. For the same reason, each other such period
/// counts for at most `max_per_downtime_us`.
pub fn min_elapsed_us(stamps: impl IntoIterator<Item = ClockStamp>, max_per_downtime_us: u64) -> u64 {
    let (mut sum_us, mut longest_us, mut end_us) = (0_u64, 0, i64::MAX);
    for pair in clock_readings(stamps).windows(2).rev() {
        let ((_, from), (interval, to)) = (pair[0], pair[1]);
        end_us = end_us.min(to.time_us);
        let length_us = end_us.saturating_sub(from.time_us).max(0).cast_unsigned();
        let counted_us = match interval {
            ClockIntervalKind::Steady => length_us,
            ClockIntervalKind::Jump => 0,
            ClockIntervalKind::Restart if length_us > longest_us => {
                core::mem::replace(&mut longest_us, length_us).min(max_per_downtime_us)
            }
            ClockIntervalKind::Restart => length_us.min(max_per_downtime_us),
        };
        sum_us = sum_us.saturating_add(counted_us);
    }
    sum_us
}

/// What happened between two clock readings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClockIntervalKind {
    Steady,
    Restart,
    Jump,
}

/// Returns each clock reading among the archive's `stamps`, with the kind of interval that precedes it. It skips stamps
/// that only mark a clock jump. It also skips those of log objects archived late, which only repeat the previous time.
fn clock_readings(stamps: impl IntoIterator<Item = ClockStamp>) -> Vec<(ClockIntervalKind, ClockStamp)> {
    let (mut readings, mut is_marked) = (Vec::<(ClockIntervalKind, ClockStamp)>::new(), false);
    for stamp in stamps {
        let interval = match readings.last() {
            _ if stamp.time_us == ClockStamp::JUMP_MARKER_US => {
                is_marked = true;
                continue;
            }
            // A deposed writer's objects can overlap its successor's.
            Some((_, last)) if stamp.time_us == last.time_us || stamp.lsn < last.lsn => continue,
            Some((_, last)) if is_marked || stamp.time_us < last.time_us => ClockIntervalKind::Jump,
            Some((_, last)) if stamp.epoch == last.epoch => ClockIntervalKind::Steady,
            _ => ClockIntervalKind::Restart,
        };
        readings.push((interval, stamp));
        is_marked = false;
    }
    readings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether `time_s` can be located in a log with the clock readings `stamps`, each given as (volume epoch,
    /// seconds).
    fn is_time_found(stamps: &[(u64, i64)], time_s: i64) -> bool {
        let stamps = (1..).zip(stamps).map(|(lsn, (epoch, time_s))| ClockStamp {
            lsn: Lsn::new(lsn),
            time_us: time_s * 1_000_000,
            epoch: VolumeEpoch::new(*epoch),
        });
        matches!(find_time_in_log(stamps, time_s * 1_000_000), TimeLookupResult::Found { .. })
    }

    #[test]
    fn a_late_clock_correction_shortens_an_earlier_downtime() {
        // The second writer actually started at time 2000.
        let stamps = [(1, 1), (1, 1000), (2, 5000), (2, 20_000), (2, 17_000)];
        assert!(is_time_found(&stamps, 1500));
        assert!(!is_time_found(&stamps, 3000));
    }

    #[test]
    fn a_corrected_clock_jump_does_not_make_an_earlier_downtime_ambiguous() {
        assert!(is_time_found(
            &[(1, 1), (1, 1000), (2, 5000), (2, 6000), (2, 0), (2, 9001), (2, 6002)],
            3000
        ));
    }

    #[test]
    fn small_clock_steps_make_only_the_ends_of_a_downtime_ambiguous() {
        let stamps = [(1, 1), (1, 1002), (2, 1000), (3, 5000), (4, 4998)];
        assert!(is_time_found(&stamps, 3000));
        assert!(!is_time_found(&stamps, 4990));
    }
}
