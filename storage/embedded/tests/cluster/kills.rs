//! Crash tests: after a kill at any point, no acknowledged write is lost and no mini-transaction is partly applied.

use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_node::ShardOptions;
use redoubt_page::{Lsn, PageId};

use crate::model::{Model, small_options};

/// A small random number generator, so that a seed reproduces its run.
pub struct SeededRng(u64);

impl SeededRng {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub fn random_below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound
    }
}

/// Writes mini-transactions that span two or three groups, kills the machine repeatedly, and checks all pages after
/// each kill.
fn run_crash_test(seed: u64, max_steps: u64, max_text_bytes: u64, tail_cache_bytes: usize) {
    let mut random = SeededRng::new(seed);
    let storage = CrashSimStorage::new();
    let mut model = Model::default();
    // For every other seed, the number of shards changes at each start.
    let options = |start: u64| EmbeddedOptions {
        shard_count: 1 + (seed % 2 * (seed + start) % 3) as usize,
        shard_options: ShardOptions { tail_cache_bytes, ..small_options().shard_options },
        ..small_options()
    };
    let (mut volume, mut cluster) =
        EmbeddedCluster::create_on_storage(storage.clone(), options(0)).expect("a new cluster");
    for kill in 0..4 {
        let mut acknowledged = volume.vdl();
        for step in 0..random.random_below(max_steps) {
            let text = vec![b'a' + (step % 26) as u8; 1 + random.random_below(max_text_bytes) as usize];
            // Always change one page in group 0 and one in group 1, so that a partly applied mini-transaction would be
            // detected.
            let mut pages =
                vec![PageId::new(random.random_below(16)), PageId::new(16 + random.random_below(16))];
            if random.random_below(4) == 0 {
                pages.push(PageId::new(32 + random.random_below(16)));
            }
            let cpl = model.append_text(&volume, &pages, &text);
            if random.random_below(3) == 0 {
                volume.wait_durable_blocking(cpl).expect("durable");
                acknowledged = acknowledged.max(volume.vdl());
                let page = PageId::new(random.random_below(32));
                let read = volume.read_page(page, cpl).expect("readable");
                assert!(read == model.page_at(page, cpl), "seed {seed}: page {page} as of {cpl}");
                if random.random_below(2) == 0 {
                    volume.set_read_floor(cpl);
                    model.prune_old_versions(cpl);
                }
            }
        }
        acknowledged = acknowledged.max(volume.vdl());
        storage.kill(seed * 16 + kill);
        drop(cluster);
        (volume, cluster) = EmbeddedCluster::open_on_storage(storage.clone(), options(kill + 1))
            .unwrap_or_else(|error| panic!("seed {seed}: not opened after kill {kill}: {error}"));
        let vdl = volume.vdl();
        assert!(vdl >= acknowledged, "seed {seed}: {acknowledged} was acknowledged, {vdl} is left");
        let is_consistent = vdl == Lsn::ZERO || model.pages_by_mtr.contains_key(&vdl);
        assert!(is_consistent, "seed {seed}: {vdl} ends no mini-transaction");
        model.roll_back_to(vdl);
        model.check_all(&volume, vdl);
    }
    cluster.shutdown().expect("a clean end");
}

#[test]
fn kills_lose_no_acknowledged_write_and_leave_no_partial_mtr() {
    for seed in 0..100 {
        run_crash_test(seed, 60, 700, 1024);
    }
}

/// Runs long enough between kills for the log to wrap around, so that kills interrupt image writes, superblock commits
/// and chunk recycling.
#[test]
fn kills_during_log_wraparound_lose_nothing() {
    for seed in 100..112 {
        run_crash_test(seed, 3000, 700, 1024);
    }
}

/// Tests kills during a bulk load. Records that fill their pages are then turned into images directly from memory,
/// before their log chunk is coalesced.
#[test]
fn kills_during_a_bulk_load_lose_nothing() {
    for seed in 200..208 {
        run_crash_test(seed, 300, 7800, 512 << 10);
    }
}
