//! Runs the scripted scenarios without injected bugs. Whichever faults coincide, no data may be lost and the volume
//! must not stall.

use redoubt_sim::{Options, Script, Trace, run};

/// Runs a script with the given seeds, and returns the first failure.
fn first_failure(script: Script, seeds: impl IntoIterator<Item = u64>) -> Option<String> {
    let options = Options { script: Some(script), ..Options::default() };
    seeds.into_iter().find_map(|seed| {
        let failure = run(seed, &options, Trace::Off).failure?;
        Some(format!("redoubt-sim --seed {seed} --script {}: {failure}", script.name()))
    })
}

/// Seeds beyond the usual range that once found a bug. In that bug, logs filled up with records that no recovery had
/// confirmed.
const REGRESSION_SEEDS: [u64; 5] = [62, 133, 200, 308, 355];

/// The scripts that are too slow for `make test`. Their own tests below include seed 0.
const SLOW_SCRIPTS: [Script; 2] = [Script::LastCopyIsDisplaced, Script::FullSegmentLags];

/// Runs one seed of each script but the slow ones. `make test` runs this instead of the long seed ranges.
#[test]
fn one_seed_of_each_script_passes() {
    for script in Script::ALL.iter().filter(|script| !SLOW_SCRIPTS.contains(script)) {
        assert_eq!(first_failure(*script, [0]), None);
    }
}

#[test]
fn survives_one_wiped_node_while_two_lag() {
    assert_eq!(first_failure(Script::NodeWipedWhileTwoLag, (0..20).chain(REGRESSION_SEEDS)), None);
}

/// Page images for a peer that is catching up must be read through the disk's bulk read path, so that commits do not
/// wait behind those reads.
#[test]
fn images_for_peers_use_the_bulk_read_path() {
    let options = Options { script: Some(Script::NodeWipedWhileTwoLag), ..Options::default() };
    let runs: Vec<_> = (0..8).map(|seed| run(seed, &options, Trace::Off).coverage).collect();
    // How far a segment lags depends on the seed.
    for event in ["pages given in the place of records", "image read for a peer"] {
        assert!(runs.iter().any(|coverage| coverage.event_count(event) > 0), "{event}: {runs:?}");
    }
}

#[test]
fn damage_to_page_stores_costs_only_the_pages_without_another_copy() {
    for script in Script::DAMAGE_SCRIPTS {
        assert_eq!(first_failure(script, 0..20), None);
    }
}

#[test]
fn survives_a_three_vs_three_network_split() {
    assert_eq!(first_failure(Script::ThreeVsThreeNetworkSplit, 0..20), None);
}

#[test]
fn survives_sealing_a_node_with_a_slow_disk() {
    assert_eq!(first_failure(Script::SealedWhileDiskIsSlow, 0..20), None);
}

#[test]
fn survives_a_replacement_while_a_node_is_paused() {
    assert_eq!(first_failure(Script::SegmentReplacedWhileNodePaused, 0..20), None);
}

#[test]
fn survives_two_full_segments_being_down() {
    assert_eq!(first_failure(Script::FullSegmentsDown, 0..20), None);
}

#[test]
fn nodes_catch_up_after_the_log_wraps_around() {
    assert_eq!(first_failure(Script::NodesDownWhileLogsWrap, 0..20), None);
}

#[test]
fn a_long_absence_stops_no_commit_and_copies_no_page() {
    assert_eq!(first_failure(Script::LongAbsence, 0..6), None);
}

#[test]
fn a_slow_refill_ends_although_donor_and_receiver_are_killed() {
    assert_eq!(first_failure(Script::SlowRefill, 0..6), None);
}

#[test]
fn a_substitute_does_not_forget_the_pages_that_it_has_lost() {
    assert_eq!(first_failure(Script::WrongBitInSubstitute, 0..6), None);
}

#[test]
fn stalled_transfers_resume_in_an_embedded_cluster() {
    for script in Script::EMBEDDED_SCRIPTS {
        assert_eq!(first_failure(script, 0..6), None);
    }
}

#[test]
fn commits_continue_when_leading_segments_stop_responding() {
    assert_eq!(first_failure(Script::FastestSegmentsUnresponsive, 0..20), None);
}

#[test]
fn survives_the_loss_of_a_zone_plus_one_node() {
    assert_eq!(first_failure(Script::ZonePlusOneLost, 0..20), None);
}

#[test]
fn survives_the_return_of_three_abandoned_nodes() {
    assert_eq!(first_failure(Script::ThreeAbandonedNodesReturn, 0..8), None);
}

#[test]
fn survives_a_writer_deposed_during_a_replacement() {
    assert_eq!(first_failure(Script::DeposedWhileReplacing, 0..6), None);
}

#[test]
fn survives_the_return_of_four_abandoned_nodes() {
    assert_eq!(first_failure(Script::FourAbandonedNodesReturn, 0..4), None);
}

#[test]
fn survives_slow_links_and_disks() {
    assert_eq!(first_failure(Script::SlowLinksAndDisks, 0..6), None);
}

#[test]
fn a_move_stops_no_commits_while_two_nodes_are_down() {
    assert_eq!(first_failure(Script::OutageDuringMove, 0..20), None);
}

#[test]
fn spares_replace_nodes_that_stay_down() {
    assert_eq!(first_failure(Script::SpareNodesReplaceFailed, 0..6), None);
}

/// Checks that a run depends only on its seed. It uses a script that keeps the logs full, because that case once was
/// nondeterministic.
#[test]
fn a_script_replays_deterministically() {
    let options = Options { script: Some(Script::NodeWipedWhileTwoLag), ..Options::default() };
    for seed in [0, 1] {
        let [first, again] = [(); 2].map(|()| run(seed, &options, Trace::in_memory(200_000)));
        assert_eq!(first.event_count, again.event_count, "seed {seed}");
        assert!(first.trace == again.trace, "seed {seed} did not say the same");
    }
}

#[test]
fn the_final_check_does_not_wait_for_a_lost_host() {
    let options = Options { script: Some(Script::HostLostForGood), ..Options::default() };
    for seed in 0..6 {
        let outcome = run(seed, &options, Trace::Off);
        assert_eq!((outcome.failure, outcome.coverage.event_count("host lost for good by rot")), (None, 1));
    }
}

#[test]
fn nodes_that_have_lost_their_slots_serve_again() {
    assert_eq!(first_failure(Script::SlotsLost, 0..6), None);
}

#[test]
fn a_volume_opens_once_peers_have_confirmed_three_corrupt_logs() {
    assert_eq!(first_failure(Script::LogsCorrupt, 0..6), None);
}

#[test]
fn one_tail_substitutes_for_a_full_segment_that_answers_but_lags() {
    assert_eq!(first_failure(Script::FullSegmentLags, 0..4), None);
}

#[test]
fn one_tail_substitutes_for_each_absent_full_segment() {
    assert_eq!(first_failure(Script::Substitution, 0..6), None);
}

#[test]
fn a_retired_segment_supplies_the_pages_that_only_it_has() {
    assert_eq!(first_failure(Script::LastCopyLeaves, 0..6), None);
}

#[test]
fn a_new_segment_does_not_displace_the_last_copy() {
    assert_eq!(first_failure(Script::LastCopyIsDisplaced, 0..6), None);
}
