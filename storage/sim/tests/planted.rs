//! Tests that every injected bug is caught by a specific range of seeds. Without this, passing seeds would prove
//! little.

use std::ops::Range;

use redoubt_protocol::Planted;
use redoubt_sim::{FlushBug, Options, Script, Trace, Wrong, run, run_leases, run_readers};

/// The first of the seeds that pass in `tests/sim/clean.rs`.
const SEEDS: Range<u64> = 0..40;
/// The seeds of each script that pass in `tests/sim/scripts.rs`.
const SCRIPT_SEEDS: Range<u64> = 0..20;

/// Returns the first seed in the range that fails with the given bugs injected. No seed in these ranges fails without
/// them.
fn caught_by(wrong: Wrong, script: Option<Script>, mut seeds: Range<u64>) -> Option<u64> {
    let options = Options { wrong, script, ..Options::default() };
    seeds.find(|seed| run(*seed, &options, Trace::Off).failure.is_some())
}

#[test]
fn wrong_page_stores_are_caught() {
    use redoubt_node::pages::planted::StoreBug::*;
    for bug in [
        MergeForgetsOlderRecords,
        SuperblockBeforeFlush,
        CleanerDropsRot,
        FullSwitchFrees,
        ReadersIgnored,
        MigrationFreesEarly,
    ] {
        assert!(SEEDS.into_iter().any(|seed| redoubt_sim::run_store(seed, Some(bug)).is_err()), "{bug:?}");
    }
}

#[test]
fn wrong_discards_are_caught() {
    for planted in [Planted::DiscardedEarly, Planted::VoidDiscardStored] {
        let wrong = Wrong { planted, flush: FlushBug::None };
        let options = Options { wrong, has_discards: true, ..Options::default() };
        let found = SEEDS.into_iter().find_map(|seed| Some((seed, run(seed, &options, Trace::Off).failure?)));
        println!("{planted:?}: {found:?}");
        assert!(found.is_some(), "{planted:?} is not caught");
    }
}

#[test]
fn a_wrong_pipeline_is_caught() {
    let wrong = Wrong { planted: Planted::FirstBatchCoversAll, flush: FlushBug::None };
    let options = Options { wrong, pipelines: true, ..Options::default() };
    assert!(SEEDS.into_iter().any(|seed| run(seed, &options, Trace::Off).failure.is_some()));
}

#[test]
fn wrong_choices_of_a_node_are_caught() {
    for planted in [Planted::SlowNodeNeverProbed, Planted::ReadQueueIgnored] {
        let wrong = Wrong { planted, flush: FlushBug::None };
        assert!(redoubt_sim::run_read_balancing(0, wrong).is_err(), "{planted:?} is not caught");
    }
}

#[test]
fn wrong_throttles_are_caught() {
    for planted in [
        Planted::WindowInBytes,
        Planted::BaseDelayNeverRenewed,
        Planted::LightSessionsThrottled,
        Planted::PressureIgnored,
    ] {
        let wrong = Wrong { planted, flush: FlushBug::None };
        assert!(redoubt_sim::run_throttling(0, wrong).is_err(), "{planted:?} is not caught");
    }
}

#[test]
fn wrong_machines_are_caught() {
    let by_chance = [
        Planted::SclOverGaps,
        Planted::AckBeforeFlush,
        Planted::VolatileEpoch,
        Planted::RecoverMinimum,
        Planted::HistoryMerged,
        Planted::HistoryForgotten,
        Planted::StaleGossipTaken,
        Planted::VoidOnlySeen,
        Planted::ReadsBehind,
        Planted::VdlIgnoresCpl,
    ];
    // These bugs need several faults to coincide.
    let by_scripts = [
        (Planted::AckAtReadQuorum, Script::ThreeAndThree),
        (Planted::ReportBeforeSeal, Script::SealedWhileSlow),
        (Planted::EpochCheckedOnlyAtReceipt, Script::SealedWhileSlow),
        (Planted::JoinerCountsEarly, Script::WipedWhileTwoLag),
        (Planted::ImagesCountInPart, Script::WipedWhileTwoLag),
        (Planted::JoinPointPassed, Script::ReplacedWhileOnePauses),
        (Planted::TrailersLeftOut, Script::LeadersFallSilent),
        (Planted::ShedForOne, Script::FullSegmentsAway),
        (Planted::ImagesUsedAfterShedding, Script::FullSegmentsAway),
    ];
    let by_scripts = by_scripts.map(|(planted, script)| (planted, Some(script)));
    let mut missed = Vec::new();
    for (planted, script) in by_chance.map(|planted| (planted, None)).into_iter().chain(by_scripts) {
        let wrong = Wrong { planted, flush: FlushBug::None };
        let seed = caught_by(wrong, script, if script.is_some() { SCRIPT_SEEDS } else { SEEDS });
        println!("{planted:?} ({script:?}): seed {seed:?}");
        missed.extend(seed.is_none().then_some(planted));
    }
    assert!(missed.is_empty(), "not caught: {missed:?}");
}

#[test]
fn a_wrong_transfer_from_several_peers_is_caught() {
    let wrong = Wrong { planted: Planted::RangeTakenForAll, flush: FlushBug::None };
    let scripts = [Script::ZonePlusOneLost, Script::WipedWhileTwoLag, Script::SparesTakeOver];
    let found =
        scripts.into_iter().find_map(|script| Some((script, caught_by(wrong, Some(script), SCRIPT_SEEDS)?)));
    println!("{found:?}");
    assert!(found.is_some());
}

#[test]
fn a_transfer_without_the_pages_of_the_own_log_is_caught() {
    let wrong = Wrong { planted: Planted::PagesAboveSclSuffice, flush: FlushBug::None };
    assert!(caught_by(wrong, Some(Script::AwayForARound), SCRIPT_SEEDS).is_some());
}

#[test]
fn stalled_transfers_in_an_embedded_cluster_are_caught() {
    for (planted, script) in [
        (Planted::EmbeddedRequestNotRepeated, Script::EmbeddedRequestLost),
        (Planted::EmbeddedTransferNotRestarted, Script::EmbeddedDonorGone),
    ] {
        let wrong = Wrong { planted, flush: FlushBug::None };
        let options = Options { wrong, script: Some(script), ..Options::default() };
        let found = (0..6).find_map(|seed| run(seed, &options, Trace::Off).failure);
        assert!(
            found.as_ref().is_some_and(|failure| failure.contains("still lags")),
            "{planted:?}: {found:?}"
        );
    }
}

#[test]
fn wrong_repairs_are_caught() {
    for (planted, script) in [
        (Planted::RepairedVoteAtOnce, Script::ZonePlusOneLost),
        (Planted::TimeoutTakenForNamed, Script::ZonePlusOneLost),
        (Planted::DeposedNames, Script::DeposedWhileReplacing),
        (Planted::RepairFromTooFew, Script::TooManyGivenUp),
        (Planted::SilenceTakenForLoss, Script::GivenUpComeBack),
        (Planted::StoreBelieved, Script::GivenUpComeBack),
    ] {
        let options = Options {
            wrong: Wrong { planted, flush: FlushBug::None },
            script: Some(script),
            ..Options::default()
        };
        let found =
            SCRIPT_SEEDS.into_iter().find_map(|seed| Some((seed, run(seed, &options, Trace::Off).failure?)));
        println!("{planted:?}: {found:?}");
        assert!(found.is_some(), "{planted:?} is not caught");
    }
}

#[test]
fn wrong_owners_of_an_archive_are_caught() {
    for (planted, expect) in [
        (Planted::ArchiveTakenByCopy, "a copy owns its original's folder"),
        (Planted::ArchiveListedBeforeSeal, "a confirmed object is void"),
        (Planted::ArchiveSealIgnored, "a confirmed object is void"),
        (Planted::ArchiveUnfenced, "a folder mixes two histories"),
        (Planted::ArchiveLsnTrusted, "a folder mixes two histories"),
        (Planted::ArchiveLeftSilently, "a folder is left without a note"),
        (Planted::ArchiveRollbackIgnored, "a cluster's log is not in its folder"),
    ] {
        let wrong = Wrong { planted, flush: FlushBug::None };
        let seed = (0..400).find(|seed| redoubt_sim::run_archives(*seed, wrong) == Err(expect.into()));
        println!("{planted:?}: seed {seed:?}");
        assert!(seed.is_some(), "{planted:?} is not caught");
    }
}

#[test]
fn wrong_growth_and_surveys_are_caught() {
    let mut missed = Vec::new();
    for planted in [
        Planted::LostAnswerTakenForFailure,
        Planted::DeposedWriterGrows,
        Planted::GrowthTrustsStaleStore,
        Planted::GroupCountedWithoutQuorum,
        Planted::SurveyStopsAtStoredCount,
        Planted::SurveyKeepsStoredEpoch,
        Planted::SurveyEndsEarly,
        Planted::AbandonedHistoryBelieved,
        Planted::AbandonedGroupKept,
        Planted::NoSurveyAfterSealing,
        Planted::GrowthUnconfirmed,
        Planted::GrowthHiddenOnSpares,
        Planted::EpochShared,
        Planted::ReadBeforeCopied,
        Planted::RepairReusesNumbers,
    ] {
        let wrong = Wrong { planted, flush: FlushBug::None };
        let found = (0..400).find_map(|seed| Some((seed, redoubt_sim::run_growth(seed, wrong).err()?)));
        println!("{planted:?}: {found:?}");
        missed.extend(found.is_none().then_some(planted));
    }
    assert!(missed.is_empty(), "not caught: {missed:?}");
}

#[test]
fn idle_groups_are_silent_and_wrong_ones_are_caught() {
    let failure = |planted| {
        let options =
            Options { wrong: Wrong { planted, flush: FlushBug::None }, idles: true, ..Options::default() };
        (0..10).find_map(|seed| run(seed, &options, Trace::Off).failure).unwrap_or_default()
    };
    assert_eq!(failure(Planted::None), "");
    assert!(failure(Planted::IdleGroupsTold).contains("an idle segment is sent messages"));
    assert!(failure(Planted::QuiescentUnconfirmed).contains("an idle segment cannot free its log"));
}

#[test]
fn wrong_flushes_are_caught() {
    for flush in [FlushBug::NeverFlushed, FlushBug::ErrorSwallowed] {
        let wrong = Wrong { planted: Planted::None, flush };
        assert!(caught_by(wrong, None, SEEDS).is_some(), "{flush:?} is not caught by seeds {SEEDS:?}");
    }
}

#[test]
fn wrong_readers_and_leases_are_caught() {
    let check = |planted, expect: &str| {
        let wrong = Wrong { planted, flush: FlushBug::None };
        let mut found = SEEDS.filter_map(|seed| run_readers(seed, wrong).and(run_leases(seed, wrong)).err());
        assert!(found.any(|found| found == expect), "{planted:?} is not caught");
    };
    check(Planted::HalfMtrShown, "a reader shows half a mini-transaction");
    check(Planted::AppliedAboveVdl, "a reader shows what is not durable");
    check(Planted::FetchedBesideStream, "a reader's page is of another time");
    check(Planted::FloorForgotten, "a reader reads below the floor");
    check(Planted::VacuumBeforeBarrier, "a reader's snapshot has lost rows");
    check(Planted::NoBarrierAtStart, "a reader's snapshot has lost rows");
    check(Planted::OldAppointmentBelieved, "a sound writer is deposed");
    check(Planted::AppointedWithoutAnswer, "two instances lead in one term");
    check(Planted::DeposedWithoutChallenge, "a sound writer is deposed");
    check(Planted::ReadLeaseNotAwaited, "an instance answers that is not the writer");
    check(Planted::ConfirmedUnderAnyEpoch, "an instance answers that is not the writer");
    check(Planted::ConfirmedByOldAnswers, "an instance answers that is not the writer");
    check(Planted::LeaseCutShort, "an instance answers that is not the writer");
    check(Planted::DeposedRenewed, "an instance answers that is not the writer");
}
