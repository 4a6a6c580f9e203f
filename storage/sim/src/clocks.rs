//! Simulates the archive's timestamps for one seed. The wall clock jumps in both directions, both while a writer runs
//! and between two writers, and the object store is sometimes unavailable. The checks compare against the true order
//! and true time of all events.

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{ClockJumpDetector, ClockStamp, TimeLookupResult, find_time_in_log, min_elapsed_us};

use crate::readers::ensure;
use crate::rng::Rng;

const TICK_COUNT: usize = 300;
const TICK_US: i64 = 1_000_000;
const MAX_AGE_PER_RESTART_US: i64 = 100 * TICK_US;
const START_US: i64 = 1 << 50;

/// An injected bug in the use of the clock, which the checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockBug {
    /// The archiver does not record clock jumps.
    JumpsNotRecorded,
    /// A point-in-time restore stops at the first commit whose timestamp is after the target time, wherever that commit
    /// is in the log.
    StopAtFirstLaterCommit,
    /// A restore to an ambiguous time, which matches several log positions, uses the first of them.
    FirstAmbiguousMatchUsed,
    /// An age is computed as the difference of two wall clock readings.
    AgeFromWallClock,
}

/// An interval between two clock readings in which the clock did not jump.
struct ClockInterval {
    start_us: i64,
    /// The number of commits that had been made by the middle of the interval.
    commit_count: usize,
}

#[derive(Default)]
struct World {
    true_time_us: i64,
    wall_clock_offset_us: i64,
    epoch: u64,
    jump_detector: ClockJumpDetector,
    /// The timestamp of each commit. A commit's LSN is its position here, counted from 1.
    commit_times_us: Vec<i64>,
    archived_stamps: Vec<ClockStamp>,
    /// Every clock reading, with the true time at which it was taken.
    clock_readings: Vec<(ClockStamp, i64)>,
    ticks: Vec<ClockInterval>,
    /// The true times of the restarts at which the wall clock had jumped forward.
    clock_jump_restart_times_us: Vec<i64>,
    steady_clock_since_us: i64,
}

/// Runs the clock simulation for one seed.
///
/// # Errors
/// Fails if a point-in-time restore has the wrong commits or is rejected without reason, or if archived data expires
/// early or never.
pub fn run_clock_simulation(seed: u64, bug: Option<ClockBug>) -> Result<(), String> {
    let (mut rng, mut world, mut away_until) = (Rng::new(seed, 0), World::default(), 0);
    world.archive_clock_stamps(bug);
    for tick in 0..TICK_COUNT {
        if rng.chance_permille(10) {
            world.restart(&mut rng, bug);
        }
        if rng.chance_permille(20) {
            away_until = tick + rng.next_below(30);
        }
        world.tick(&mut rng);
        if tick >= away_until && rng.chance_permille(400) {
            world.archive_clock_stamps(bug);
            world.check_stamp_age(rng.next_below(world.archived_stamps.len()), bug)?;
        }
    }
    world.archive_clock_stamps(bug);
    world.ticks.iter().try_for_each(|tick| world.check_restore(tick, bug))
}

impl World {
    fn wall_us(&self) -> i64 {
        START_US + self.true_time_us + self.wall_clock_offset_us
    }

    /// Makes the wall clock jump by seconds to weeks in either direction, or back to the true time.
    fn jump_clock(&mut self, rng: &mut Rng) {
        let by_us = (TICK_US << rng.next_below(22)) + rng.next_between(1, 100_000).cast_signed();
        self.wall_clock_offset_us = match self.wall_clock_offset_us != 0 && rng.chance_permille(600) {
            true if self.wall_clock_offset_us.abs() >= TICK_US => 0,
            _ => self.wall_clock_offset_us + if rng.chance_permille(500) { by_us } else { -by_us },
        };
        self.steady_clock_since_us = self.true_time_us;
    }

    fn restart(&mut self, rng: &mut Rng, bug: Option<ClockBug>) {
        self.archive_clock_stamps(bug);
        let before_us = self.wall_clock_offset_us;
        self.true_time_us += TICK_US << rng.next_below(12);
        if rng.chance_permille(500) {
            self.jump_clock(rng);
        }
        self.clock_jump_restart_times_us
            .extend((self.wall_clock_offset_us > before_us).then_some(self.true_time_us));
        (self.epoch, self.jump_detector, self.steady_clock_since_us) =
            (self.epoch + 1, ClockJumpDetector::default(), self.true_time_us);
        self.archive_clock_stamps(bug);
    }

    fn tick(&mut self, rng: &mut Rng) {
        let start_us = self.wall_us();
        self.advance_half_tick(rng);
        match rng.chance_permille(15) {
            true => self.jump_clock(rng),
            false => self.ticks.push(ClockInterval { start_us, commit_count: self.commit_times_us.len() }),
        }
        self.advance_half_tick(rng);
        self.read_clock();
    }

    fn advance_half_tick(&mut self, rng: &mut Rng) {
        self.commit_times_us.extend(rng.chance_permille(300).then_some(self.wall_us() + TICK_US / 4));
        self.true_time_us += TICK_US / 2;
    }

    fn read_clock(&mut self) -> ClockStamp {
        let (lsn, epoch) = (Lsn::new(self.commit_times_us.len() as u64), VolumeEpoch::new(self.epoch));
        let now = ClockStamp { lsn, time_us: self.wall_us(), epoch };
        self.jump_detector.record_reading(now, self.true_time_us);
        self.clock_readings.push((now, self.true_time_us));
        now
    }

    fn archive_clock_stamps(&mut self, bug: Option<ClockBug>) {
        let now = self.read_clock();
        while let Some(owed) = self.jump_detector.next_pending_stamp() {
            self.archived_stamps.extend((bug != Some(ClockBug::JumpsNotRecorded)).then_some(owed));
            self.jump_detector.on_stamp_archived();
        }
        self.archived_stamps.push(now);
    }

    fn check_stamp_age(&self, first: usize, bug: Option<ClockBug>) -> Result<(), String> {
        let stamps = &self.archived_stamps[first..];
        let Some((_, then_us)) = self.clock_readings.iter().find(|(read, _)| *read == stamps[0]) else {
            return Ok(());
        };
        let age_us = match bug {
            Some(ClockBug::AgeFromWallClock) => (self.wall_us() - stamps[0].time_us).max(0),
            _ => min_elapsed_us(stamps.iter().copied(), MAX_AGE_PER_RESTART_US.cast_unsigned()).cast_signed(),
        };
        let further_wrong_starts =
            self.clock_jump_restart_times_us.iter().filter(|at_us| *at_us > then_us).skip(1);
        let error_us: i64 = further_wrong_starts.map(|_| MAX_AGE_PER_RESTART_US).sum();
        ensure(age_us <= self.true_time_us - then_us + error_us, "something expires early")?;
        ensure(
            age_us + TICK_US >= self.true_time_us - self.steady_clock_since_us.max(*then_us),
            "something does not age",
        )
    }

    fn check_restore(&self, tick: &ClockInterval, bug: Option<ClockBug>) -> Result<(), String> {
        let target_us = tick.start_us + TICK_US / 2;
        let shows = |other: &&ClockInterval| (1..=TICK_US).contains(&(target_us - other.start_us));
        let crossing = match find_time_in_log(self.archived_stamps.iter().copied(), target_us) {
            TimeLookupResult::Found { range, .. } => range,
            TimeLookupResult::Ambiguous(all) if bug == Some(ClockBug::FirstAmbiguousMatchUsed) => all[0],
            _ => {
                return ensure(
                    self.ticks.iter().filter(shows).count() > 1,
                    "a time that was shown once is refused",
                );
            }
        };
        let timed_from =
            if bug == Some(ClockBug::StopAtFirstLaterCommit) { 0 } else { crossing.lower_bound.lsn.get() };
        let is_taken = |(lsn, time_us): &(u64, &i64)| *lsn <= timed_from || **time_us <= target_us;
        let restored =
            (1..=crossing.upper_bound.get()).zip(&self.commit_times_us).take_while(is_taken).count();
        ensure(restored == tick.commit_count, "a restore has the wrong commits")
    }
}
