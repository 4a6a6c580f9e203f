//! Readers and the writer's lease, without planted bugs.

use redoubt_sim::{Wrong, run_leases, run_readers};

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
