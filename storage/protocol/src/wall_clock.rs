//! Times in the archived log, by a wall clock that may jump in either direction.
//!
//! Only the log has an order. Its objects carry *stamps*: readings of the writer's clock, with the VDL of that moment. A writer
//! compares the wall clock with the monotonic one, and puts a *mark* where they disagree. So between two stamps the clock was
//! either *steady*, and showed every time in between, or it jumped, or no writer was there to tell.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use redoubt_page::{Lsn, VolumeEpoch};

/// The two clocks may disagree by so much between two readings.
const TOLERANCE_US: u64 = 250_000;
/// A clock that is set back by no more than this was adjusted, or is another machine's. That casts no doubt on a whole stop.
const ADJUSTMENT_US: i64 = 60_000_000;
/// While nothing can be archived, further jumps are joined to the last one.
const MAX_OWED: usize = 192;

/// No commit above `lsn` was acknowledged before the clock of the writer of `epoch` showed `time_us`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// A consistency point.
    pub lsn: Lsn,
    /// Since 1970, or [`Stamp::MARK_US`].
    pub time_us: i64,
    /// Which writer read the clock.
    pub epoch: VolumeEpoch,
}

impl Stamp {
    /// The time of a mark. To a reader that knows no marks it says nothing false.
    pub const MARK_US: i64 = 0;
}

/// Notices the jumps of one writer's clock.
#[derive(Debug, Default)]
pub struct ClockWatch {
    last: Option<(Stamp, i64)>,
    owed: VecDeque<Stamp>,
}

impl ClockWatch {
    /// Takes a reading of both clocks. Returns by how much the wall clock has jumped since the last one, if it has.
    pub fn observe(&mut self, now: Stamp, monotonic_us: i64) -> Option<i64> {
        let (before, before_us) = self.last.replace((now, monotonic_us))?;
        let jump_us = now.time_us.saturating_sub(before.time_us).saturating_sub(monotonic_us - before_us);
        if jump_us.unsigned_abs() <= TOLERANCE_US {
            return None;
        }
        if self.owed.len() < MAX_OWED {
            self.owed.extend([before, Stamp { time_us: Stamp::MARK_US, ..before }]);
        } else {
            self.owed.pop_back();
        }
        self.owed.push_back(now);
        Some(jump_us)
    }

    /// A stamp that must be archived before any newer reading: one of the two around a jump, or the mark between them.
    pub fn owed(&self) -> Option<Stamp> {
        self.owed.front().copied()
    }

    /// The archive has the stamp that was owed.
    pub fn on_archived(&mut self) {
        self.owed.pop_front();
    }
}

/// A place in the log where the clock passed a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crossing {
    /// Commits up to here came before, whatever time they carry. Above it their times decide.
    pub from: Stamp,
    /// The last stamp before that time.
    pub last_before: Lsn,
    /// Commits above this came later, whatever time they carry.
    pub upto: Lsn,
}

/// Where a time is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Located {
    /// Before its first stamp, or after all.
    Outside,
    /// At one place.
    At {
        /// The place.
        crossing: Crossing,
        /// Whether stamps on one side of it carry times of the other.
        is_disputed: bool,
    },
    /// The clock has shown it more than once, or may have passed it only by being wrong.
    Ambiguous(Vec<Crossing>),
}

/// Finds a time among stamps, which are in the order of the log.
pub fn locate_time(stamps: impl IntoIterator<Item = Stamp>, time_us: i64) -> Located {
    let readings = readings(stamps);
    let time = |at: usize| readings[at].1.time_us;
    let crossing = |at: usize| {
        // A stamp's VDL is read after its time, and a backlog's long after. Both were read before the second next time.
        let steady = (0..at).rev().take(2).take_while(|at| readings[*at].0 == Interval::Steady).count();
        let from = Some(at - 1 - steady).filter(|from| *from > 0).map(|from| readings[from].1);
        Crossing {
            from: from.unwrap_or_default(),
            last_before: readings[at - 1].1.lsn,
            upto: readings[at].1.lsn,
        }
    };
    let divides = |at: usize, below_us: i64, above_us: i64| {
        (0..at).all(|at| time(at) <= below_us) && (at..readings.len()).all(|at| time(at) >= above_us)
    };
    let is_skipped_rightly = |at: usize| {
        let slack_us = |at: usize| {
            if time(at).abs_diff(time_us) > ADJUSTMENT_US.unsigned_abs() { ADJUSTMENT_US } else { 0 }
        };
        let (below_us, above_us) = (time(at - 1) + slack_us(at - 1), time(at) - slack_us(at));
        divides(at, below_us, above_us)
            && time_us <= time(at).saturating_sub(taken_back_us(&readings[at - 1..]))
    };
    let all: Vec<_> =
        (1..readings.len()).filter(|at| time(at - 1) < time_us && time_us <= time(*at)).collect();
    let shown: Vec<_> = all.iter().copied().filter(|at| readings[*at].0 == Interval::Steady).collect();
    match (&shown[..], &all[..]) {
        (_, []) => Located::Outside,
        (&[at], _) => Located::At { crossing: crossing(at), is_disputed: !divides(at, time_us, time_us) },
        ([], &[at]) if is_skipped_rightly(at) => Located::At { crossing: crossing(at), is_disputed: false },
        _ => Located::Ambiguous(all.into_iter().map(crossing).collect()),
    }
}

/// How much of the first interval was the clock's error, to judge by later corrections. A step back is charged to the last
/// stop or jump before it that was long enough to hide it.
fn taken_back_us(readings: &[(Interval, Stamp)]) -> i64 {
    let unwatched = readings.windows(2).filter(|pair| pair[1].0 != Interval::Steady);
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

/// How much time is known to have passed from the first of these stamps to the last. Jumps do not count, nor does time that
/// the clock has taken back. Neither does the longest time without a writer: the next may have started with a wrong clock.
/// So may others, and each further such time counts up to `most_per_stop_us`.
pub fn elapsed_us(stamps: impl IntoIterator<Item = Stamp>, most_per_stop_us: u64) -> u64 {
    let (mut sum_us, mut longest_us, mut end_us) = (0_u64, 0, i64::MAX);
    for pair in readings(stamps).windows(2).rev() {
        let ((_, from), (interval, to)) = (pair[0], pair[1]);
        end_us = end_us.min(to.time_us);
        let length_us = end_us.saturating_sub(from.time_us).max(0).cast_unsigned();
        let counted_us = match interval {
            Interval::Steady => length_us,
            Interval::Jump => 0,
            Interval::Restart if length_us > longest_us => {
                core::mem::replace(&mut longest_us, length_us).min(most_per_stop_us)
            }
            Interval::Restart => length_us.min(most_per_stop_us),
        };
        sum_us = sum_us.saturating_add(counted_us);
    }
    sum_us
}

/// What lies between two readings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Interval {
    Steady,
    Restart,
    Jump,
}

/// Each reading with the interval before it. Marks are none, nor are a backlog's objects, which repeat the last time.
fn readings(stamps: impl IntoIterator<Item = Stamp>) -> Vec<(Interval, Stamp)> {
    let (mut readings, mut is_marked) = (Vec::<(Interval, Stamp)>::new(), false);
    for stamp in stamps {
        let interval = match readings.last() {
            _ if stamp.time_us == Stamp::MARK_US => {
                is_marked = true;
                continue;
            }
            // A deposed writer's objects overlap its successor's.
            Some((_, last)) if stamp.time_us == last.time_us || stamp.lsn < last.lsn => continue,
            Some((_, last)) if is_marked || stamp.time_us < last.time_us => Interval::Jump,
            Some((_, last)) if stamp.epoch == last.epoch => Interval::Steady,
            _ => Interval::Restart,
        };
        readings.push((interval, stamp));
        is_marked = false;
    }
    readings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stamps are pairs of an epoch and seconds.
    fn is_found(stamps: &[(u64, i64)], time_s: i64) -> bool {
        let stamps = (1..).zip(stamps).map(|(lsn, (epoch, time_s))| Stamp {
            lsn: Lsn::new(lsn),
            time_us: time_s * 1_000_000,
            epoch: VolumeEpoch::new(*epoch),
        });
        matches!(locate_time(stamps, time_s * 1_000_000), Located::At { .. })
    }

    #[test]
    fn a_late_correction_shows_that_a_stop_ended_earlier() {
        // The second writer really began at 2000.
        let stamps = [(1, 1), (1, 1000), (2, 5000), (2, 20_000), (2, 17_000)];
        assert!(is_found(&stamps, 1500));
        assert!(!is_found(&stamps, 3000));
    }

    #[test]
    fn a_correction_of_a_later_jump_says_nothing_of_a_stop() {
        assert!(is_found(&[(1, 1), (1, 1000), (2, 5000), (2, 6000), (2, 0), (2, 9001), (2, 6002)], 3000));
    }

    #[test]
    fn small_steps_cast_doubt_only_on_the_ends_of_a_stop() {
        let stamps = [(1, 1), (1, 1002), (2, 1000), (3, 5000), (4, 4998)];
        assert!(is_found(&stamps, 3000));
        assert!(!is_found(&stamps, 4990));
    }
}
