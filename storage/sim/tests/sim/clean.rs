//! Runs seeds without injected bugs. No invariant may be violated, and every kind of fault must actually occur.

use std::ops::Range;

use redoubt_protocol::CopyCount;
use redoubt_sim::{EventCoverage, Options, REQUIRED_EVENTS, Script, Trace, run};

/// Runs a few seeds of each kind of simulation. `make test` runs this instead of the long seed ranges.
#[test]
fn a_few_seeds_of_each_simulation_kind_pass() {
    for seed in 0..2 {
        for options in [
            Options::default(),
            Options { has_tail_segments: true, ..Options::default() },
            Options { has_page_discards: true, has_cold_pages: seed == 0, ..Options::default() },
            Options { pipelines_write_batches: true, ..Options::default() },
            Options { bundles_messages: true, ..Options::default() },
            Options { has_compressed_images: true, has_cold_pages: seed == 0, ..Options::default() },
            Options { copies: CopyCount::One, ..Options::default() },
            Options { copies: CopyCount::Three, ..Options::default() },
            Options {
                nodes_share_one_log: true,
                offloads_page_work: seed == 0,
                has_page_discards: true,
                ..Options::default()
            },
        ] {
            assert_eq!(run(seed, &options, Trace::Off).failure, None, "seed {seed}, {options:?}");
        }
        assert_eq!(redoubt_sim::run_page_store_simulation(seed, None).err(), None, "seed {seed}");
    }
}

#[test]
fn the_first_250_seeds_pass() {
    check_seeds(0..250);
}

#[test]
fn the_next_250_seeds_pass() {
    check_seeds(250..500);
}

/// In these seeds, the only segments with a recovery's last records go away before they are copied.
#[test]
fn commits_resume_after_a_recovery_loses_its_sources() {
    for seed in [100_041, 100_221] {
        let options = Options { has_tail_segments: true, ..Options::default() };
        assert_eq!(run(seed, &options, Trace::Off).failure, None, "seed {seed}");
    }
}

/// In this seed, one of the two segments with a recovery's last records dies, and the other finds them corrupt.
#[test]
fn commits_resume_after_a_recovery_finds_its_source_corrupt() {
    let options = Options {
        has_tail_segments: true,
        has_compressed_images: true,
        bundles_messages: true,
        ..Options::default()
    };
    assert_eq!(run(5025, &options, Trace::Off).failure, None);
}

/// In this seed, a segment has hundreds of gaps, and is nearly always flushing when its neighbours are compared.
#[test]
fn an_embedded_segment_fills_many_gaps_under_load() {
    let options = Options { copies: CopyCount::Three, ..Options::default() };
    assert_eq!(run(303_060, &options, Trace::Off).failure, None);
}

/// In this seed, a block of the newest chunk rots, and the node restarts from a slot that is newer than the block.
#[test]
fn a_node_misses_the_records_of_a_corrupt_block_without_an_index() {
    let options = Options { copies: CopyCount::Three, ..Options::default() };
    assert_eq!(run(326_357, &options, Trace::Off).failure, None);
}

#[test]
fn pipelined_batches_lose_no_data() {
    for seed in 0..40 {
        assert_eq!(
            run(seed, &Options { pipelines_write_batches: true, ..Options::default() }, Trace::Off).failure,
            None,
            "seed {seed}"
        );
    }
}

#[test]
fn bundled_messages_lose_no_data() {
    let mut total = EventCoverage::default();
    let scripts =
        [Script::SealedWhileDiskIsSlow, Script::ThreeVsThreeNetworkSplit, Script::NodeWipedWhileTwoLag];
    let scripted = scripts.into_iter().flat_map(|script| (0..4).map(move |seed| (seed, Some(script))));
    for (seed, script) in (0..60).map(|seed| (seed, None)).chain(scripted) {
        let options =
            Options { bundles_messages: true, has_tail_segments: seed >= 40, script, ..Options::default() };
        let outcome = run(seed, &options, Trace::Off);
        assert_eq!(outcome.failure, None, "seed {seed}, {options:?}");
        total.merge(&outcome.coverage);
    }
    for event in
        ["bundle of seals sent", "bundle of seal reports sent", "bundle of histories sent", "bundle lost"]
    {
        assert!(total.event_count(event) > 0, "{event}");
    }
}

#[test]
fn a_volume_twenty_times_the_log_is_repaired_in_time() {
    for seed in 0..8 {
        let options =
            Options { has_large_volume: true, has_tail_segments: seed % 2 == 0, ..Options::default() };
        assert_eq!(run(seed, &options, Trace::Off).failure, None, "seed {seed}");
    }
}

#[test]
fn reads_go_to_the_best_node() {
    for seed in 0..4 {
        assert_eq!(
            redoubt_sim::run_read_balancing_simulation(seed, Default::default()),
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn small_commits_stay_fast_during_bulk_writes() {
    for seed in 0..4 {
        assert_eq!(redoubt_sim::run_throttling(seed, Default::default()), Ok(()), "seed {seed}");
    }
}

fn check_seeds(seeds: Range<u64>) {
    let mut total = EventCoverage::default();
    for seed in seeds {
        let outcome = run(seed, &Options::default(), Trace::Off);
        assert!(outcome.failure.is_none(), "make sim SEED={seed}: {}", outcome.failure.unwrap_or_default());
        total.merge(&outcome.coverage);
    }
    let absent: Vec<&str> =
        REQUIRED_EVENTS.iter().copied().filter(|what| total.event_count(what) == 0).collect();
    assert!(absent.is_empty(), "never happened: {absent:?}");
}

#[test]
fn a_seed_replays_deterministically() {
    for seed in [3, 8] {
        let [first, again] = [(); 2].map(|()| run(seed, &Options::default(), Trace::in_memory(100_000)));
        assert_eq!(first.event_count, again.event_count, "seed {seed}");
        assert!(first.trace == again.trace, "seed {seed} did not say the same");
    }
}

#[test]
fn clusters_with_tail_segments_lose_no_data() {
    let mut total = EventCoverage::default();
    let wiped = (0..4).map(|seed| (seed, Some(Script::NodeWipedWhileTwoLag)));
    for (seed, script) in (0..20).map(|seed| (seed, None)).chain(wiped) {
        let outcome =
            run(seed, &Options { has_tail_segments: true, script, ..Options::default() }, Trace::Off);
        assert_eq!(outcome.failure, None, "redoubt-sim --tails --seed {seed}, script {script:?}");
        total.merge(&outcome.coverage);
    }
    for event in ["read refused: a bare tail", "segment replaced"] {
        assert!(total.event_count(event) > 0, "{event}");
    }
}

#[test]
fn page_discards_lose_no_other_data() {
    let mut total = EventCoverage::default();
    for (seed, has_tail_segments) in (0..60).map(|seed| (seed, seed >= 50)) {
        let outcome = run(
            seed,
            &Options { has_page_discards: true, has_tail_segments, ..Options::default() },
            Trace::Off,
        );
        assert_eq!(outcome.failure, None, "redoubt-sim --discards --seed {seed}, tails: {has_tail_segments}");
        total.merge(&outcome.coverage);
    }
    for event in ["disk full", "damage repaired", "log recycled", "flush failed"] {
        assert!(total.event_count(event) > 0, "{event}");
    }
}

#[test]
fn compressed_images_survive_all_faults() {
    let mut total = EventCoverage::default();
    for seed in 0..60 {
        let options = Options {
            has_compressed_images: true,
            has_cold_pages: seed % 2 == 0,
            has_page_discards: seed % 3 == 0,
            has_tail_segments: seed % 5 < 2,
            nodes_share_one_log: seed % 5 == 2,
            has_long_outages: seed % 10 == 0,
            ..Options::default()
        };
        let outcome = run(seed, &options, Trace::Off);
        assert_eq!(outcome.failure, None, "seed {seed}, {options:?}");
        total.merge(&outcome.coverage);
    }
    for event in ["logged image stored", "image read for a peer", "damage repaired", "log recycled"] {
        assert!(total.event_count(event) > 0, "{event}");
    }
}

#[test]
fn volumes_with_one_or_three_copies_lose_no_data() {
    for copies in [CopyCount::One, CopyCount::Three] {
        for seed in 0..20 {
            let outcome = run(seed, &Options { copies, ..Options::default() }, Trace::Off);
            assert_eq!(outcome.failure, None, "redoubt-sim --copies {} --seed {seed}", copies.count());
        }
    }
}

#[test]
fn a_host_does_not_spin_while_a_repair_waits() {
    let options = Options { nodes_share_one_log: true, ..Options::default() };
    for (seed, case) in [
        (2_001_094, "coalescing meets a damaged log block while the page stores cannot grow"),
        (2_018_633, "a lagging copy asks for a damaged log block while its repair is being flushed"),
    ] {
        assert_eq!(run(seed, &options, Trace::Off).failure, None, "{case}");
    }
}

/// In this seed the log is full, and a startup is killed while it writes the last chunk of the reserve.
#[test]
fn a_host_with_a_full_log_starts_after_an_interrupted_startup() {
    let options = Options {
        nodes_share_one_log: true,
        offloads_page_work: true,
        has_page_discards: true,
        ..Options::default()
    };
    assert_eq!(run(2_001_772, &options, Trace::Off).failure, None);
}

/// In this seed the log is full, and a recovery and a startup have used both chunks of the reserve.
#[test]
fn a_host_with_a_full_log_starts_twice_in_a_row() {
    let options = Options {
        nodes_share_one_log: true,
        offloads_page_work: true,
        has_cold_pages: true,
        ..Options::default()
    };
    assert_eq!(run(2_002_425, &options, Trace::Off).failure, None);
}

#[test]
fn segments_catch_up_after_outages_that_outlast_the_logs() {
    for seed in 0..8 {
        let options =
            Options { has_long_outages: true, has_tail_segments: seed % 2 == 1, ..Options::default() };
        assert_eq!(run(seed, &options, Trace::Off).failure, None, "seed {seed}");
    }
}

#[test]
fn three_copies_recover_from_long_outages() {
    let options = Options { has_long_outages: true, copies: CopyCount::Three, ..Options::default() };
    for (seed, case) in [
        (20_400_010, "an emptied disk is full when its node is to be created"),
        (20_400_032, "a recovery forwards four page transfers over the same slow links"),
    ] {
        assert_eq!(run(seed, &options, Trace::Off).failure, None, "{case}");
    }
}

/// The seeds go on until one has the case, because any change to a node's I/O changes what happens in a seed.
#[test]
fn a_host_can_start_several_times_on_a_full_disk() {
    let options = Options { nodes_share_one_log: true, ..Options::default() };
    let has_the_case = |seed| {
        let outcome = run(seed, &options, Trace::Off);
        assert_eq!(outcome.failure, None, "seed {seed}");
        outcome.coverage.event_count("host started on a full disk") > 1
    };
    assert!((10_006_779..10_007_000).any(has_the_case));
}

/// In this seed a superblock is corrupted, and the host is killed again while it rebuilds that page store.
#[test]
fn a_page_store_stays_lost_across_a_kill_during_its_rebuild() {
    let options = Options {
        nodes_share_one_log: true,
        offloads_page_work: true,
        has_cold_pages: true,
        ..Options::default()
    };
    assert_eq!(run(6_002_916, &options, Trace::Off).failure, None);
}

/// These seeds put six nodes on one small log (the last seed two), without `nodes_share_one_log`. Records above
/// VDL fill that log, and a recovery needs space for its copies.
#[test]
fn a_shared_log_that_is_full_of_records_above_vdl_has_room_for_a_recovery() {
    for seed in [3_010_334, 3_012_468, 3_013_190, 9_005_446] {
        assert_eq!(run(seed, &Options::default(), Trace::Off).failure, None, "seed {seed}");
    }
}

/// In this seed the records above VDL lie in two chunks when the host restarts. Its log of five chunks must grow for the
/// recovery's copies.
#[test]
fn a_small_log_has_room_for_a_recovery_after_a_restart() {
    let options = Options { has_cold_pages: true, has_page_discards: true, ..Options::default() };
    assert_eq!(run(16_002_601, &options, Trace::Off).failure, None);
}

/// In this seed a disk is corrupted after a replacement segment was created on it, and before the metadata lists that
/// segment.
#[test]
fn a_segment_that_is_not_published_yet_counts_as_damaged_with_its_disk() {
    let options = Options { has_tail_segments: true, ..Options::default() };
    assert_eq!(run(3_021_237, &options, Trace::Off).failure, None);
}

/// In this seed a recovery replaces two wiped full segments and stalls before it fills them. The third full segment
/// is then damaged.
#[test]
fn damage_to_a_third_host_during_a_refill_is_safe() {
    let options = Options { has_tail_segments: true, ..Options::default() };
    assert_eq!(run(3_040_502, &options, Trace::Off).failure, None);
}

/// In this seed a writer obtains a segment ID before a disk is wiped, and uses it for a replacement on the new disk.
#[test]
fn a_segment_on_a_new_disk_is_not_lost_even_if_its_id_is_older() {
    let options = Options { has_tail_segments: true, ..Options::default() };
    assert_eq!(run(15_000_394, &options, Trace::Off).failure, None);
}

#[test]
fn a_shared_log_with_page_discards_survives_all_disk_faults() {
    let mut total = EventCoverage::default();
    for copies in [CopyCount::One, CopyCount::Three, CopyCount::Six] {
        for seed in 0..8 {
            let options = Options {
                copies,
                nodes_share_one_log: true,
                offloads_page_work: seed % 2 == 0,
                has_page_discards: true,
                ..Options::default()
            };
            let outcome = run(seed, &options, Trace::Off);
            assert_eq!(outcome.failure, None, "seed {seed}, {options:?}");
            total.merge(&outcome.coverage);
        }
    }
    for event in ["host killed with writes in flight", "sector rotted", "disk full", "log recycled"] {
        assert!(total.event_count(event) > 0, "{event}");
    }
}

#[test]
fn volume_growth_and_layout_surveys_survive_metadata_store_failures() {
    // In seed 598, the store hands a repair the segment IDs of a new group.
    for seed in (0..400).chain([598]) {
        assert_eq!(redoubt_sim::run_growth(seed, Default::default()), Ok(()), "seed {seed}");
    }
}

/// Runs the page store simulation. Set `STORE_SEEDS` to run more seeds.
#[test]
fn page_stores_lose_nothing() {
    let (mut total, mut failed) = (EventCoverage::default(), Vec::new());
    for seed in 0..std::env::var("STORE_SEEDS").map_or(40, |seeds| seeds.parse().expect("a number")) {
        match redoubt_sim::run_page_store_simulation(seed, None) {
            Ok(coverage) => total.merge(&coverage),
            Err(error) => failed.push((seed, error)),
        }
    }
    assert_eq!(failed, []);
    let kills = [
        "killed while merging",
        "killed while discarding",
        "killed while cleaning",
        "killed while migrating",
    ];
    for event in [
        "delta merged",
        "disk full",
        "full while migrating",
        "rot while migrating",
        "sector rotted",
        "index rotted",
    ]
    .iter()
    .chain(&kills)
    {
        assert!(total.event_count(event) > 0, "{event}");
    }
}
