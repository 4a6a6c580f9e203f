//! Simulations of readers, the writer's lease, archive ownership and the archive's timestamps.

use redoubt_sim::{ClockBug, Wrong, run_clocks, run_leases, run_readers};

#[test]
fn nothing_is_found() {
    for seed in 0..200 {
        assert_eq!(run_readers(seed, Wrong::default()), Ok(()), "seed {seed}");
        assert_eq!(run_leases(seed, Wrong::default()), Ok(()), "seed {seed}");
    }
}

#[test]
fn an_archive_has_one_owner() {
    for seed in 0..400 {
        assert_eq!(redoubt_sim::run_archives(seed, Wrong::default()), Ok(()), "seed {seed}");
    }
}

#[test]
fn restores_and_retention_survive_jumps_of_the_clock() {
    for seed in 0..300 {
        assert_eq!(run_clocks(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn wrong_uses_of_the_clock_are_caught() {
    for (bug, expect) in [
        (ClockBug::Unmarked, "something expires early"),
        (ClockBug::FirstLateCommit, "a restore has the wrong commits"),
        (ClockBug::FirstCrossing, "a restore has the wrong commits"),
        (ClockBug::WallAge, "something expires early"),
        (ClockBug::WallAge, "something does not age"),
    ] {
        assert!((0..300).any(|seed| run_clocks(seed, Some(bug)) == Err(expect.into())), "{bug:?}");
    }
}
