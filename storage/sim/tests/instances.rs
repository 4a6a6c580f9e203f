//! Readers and the writer's lease, without planted bugs.

use redoubt_sim::{Wrong, run_leases, run_readers};

#[test]
fn nothing_is_found() {
    for seed in 0..200 {
        assert_eq!(run_readers(seed, Wrong::default()), Ok(()), "seed {seed}");
        assert_eq!(run_leases(seed, Wrong::default()), Ok(()), "seed {seed}");
    }
}
