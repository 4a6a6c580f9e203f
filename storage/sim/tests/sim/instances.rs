//! Simulations of readers, the writer's lease, archive ownership and the archive's timestamps.

use redoubt_sim::{ClockBug, InjectedBugs, run_clock_simulation, run_leases, run_readers};

#[test]
fn reader_and_lease_simulations_pass() {
    for seed in 0..200 {
        assert_eq!(run_readers(seed, InjectedBugs::default()), Ok(()), "seed {seed}");
        assert_eq!(run_leases(seed, InjectedBugs::default()), Ok(()), "seed {seed}");
    }
}

#[test]
fn an_archive_has_one_owner() {
    for seed in 0..400 {
        assert_eq!(redoubt_sim::run_archives(seed, InjectedBugs::default()), Ok(()), "seed {seed}");
    }
}

#[test]
fn restores_and_retention_survive_jumps_of_the_clock() {
    for seed in 0..300 {
        assert_eq!(run_clock_simulation(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn clock_bugs_are_caught() {
    for (bug, expect) in [
        (ClockBug::JumpsNotRecorded, "something expires early"),
        (ClockBug::StopAtFirstLaterCommit, "a restore has the wrong commits"),
        (ClockBug::FirstAmbiguousMatchUsed, "a restore has the wrong commits"),
        (ClockBug::AgeFromWallClock, "something expires early"),
        (ClockBug::AgeFromWallClock, "something does not age"),
    ] {
        assert!((0..300).any(|seed| run_clock_simulation(seed, Some(bug)) == Err(expect.into())), "{bug:?}");
    }
}
