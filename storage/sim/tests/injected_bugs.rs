//! Tests that every injected bug is caught by a specific range of seeds. Without these tests, a passing seed would
//! prove little, because the checks might detect nothing.

use std::ops::Range;

use redoubt_protocol::InjectedBug;
use redoubt_sim::{FlushBug, InjectedBugs, Options, Script, Trace, run, run_leases, run_readers};

/// The seeds that are tried for each injected bug. `tests/sim/clean.rs` checks that they pass without the bug.
const SEEDS: Range<u64> = 0..40;
/// The seeds with which each script is run for each injected bug. `tests/sim/scripts.rs` checks that they pass without
/// the bug.
const SCRIPT_SEEDS: Range<u64> = 0..20;

/// Returns the first seed in the range that fails with the given bugs injected. No seed in these ranges fails without
/// them.
fn first_failing_seed(bugs: InjectedBugs, script: Option<Script>, mut seeds: Range<u64>) -> Option<u64> {
    let options = Options { injected_bugs: bugs, script, ..Options::default() };
    seeds.find(|seed| run(*seed, &options, Trace::Off).failure.is_some())
}

#[test]
fn page_store_bugs_are_caught() {
    use redoubt_node::pages::injected_bugs::StoreBug::*;
    for bug in [
        MergeDropsOlderRecords,
        SuperblockBeforeFlush,
        CleanerDropsCorruptPage,
        FailedCommitFreesLiveBlobs,
        SpaceFreedDuringRead,
        MigrationFreesEarly,
        DroppedLeafForgotten,
    ] {
        assert!(
            SEEDS.into_iter().any(|seed| redoubt_sim::run_page_store_simulation(seed, Some(bug)).is_err()),
            "{bug:?}"
        );
    }
}

#[test]
fn the_simulator_catches_injected_page_discard_bugs() {
    for bug in [InjectedBug::PageDiscardedEarly, InjectedBug::TruncatedPageDiscardApplied] {
        let bugs = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let options = Options { injected_bugs: bugs, has_page_discards: true, ..Options::default() };
        let found = SEEDS.into_iter().find_map(|seed| Some((seed, run(seed, &options, Trace::Off).failure?)));
        println!("{bug:?}: {found:?}");
        assert!(found.is_some(), "{bug:?} is not caught");
    }
}

#[test]
fn deleting_the_last_copy_of_a_page_is_caught() {
    let bugs = InjectedBugs { protocol: InjectedBug::LostStoreErasedEarly, flush: FlushBug::None };
    let options =
        Options { injected_bugs: bugs, script: Some(Script::WrongBitOnEveryNode), ..Options::default() };
    let mut failures = SCRIPT_SEEDS.filter_map(|seed| run(seed, &options, Trace::Off).failure);
    assert!(failures.any(|failure| failure.contains("deleted the last good copy")));
}

#[test]
fn commits_and_repairs_that_do_not_finish_are_caught() {
    for (bug, symptom) in [
        (InjectedBug::HeldChunksNotSetAside, "a commit waits"),
        (InjectedBug::TransferNeedsItsPin, "a repair does not end"),
    ] {
        let injected_bugs = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let options =
            Options { injected_bugs, has_large_volume: true, has_tail_segments: true, ..Options::default() };
        let mut failures = SEEDS
            .filter_map(|seed| run(seed, &options, Trace::Off).failure)
            .inspect(|failure| println!("{bug:?}: {failure}"));
        assert!(failures.any(|failure| failure.contains(symptom)), "{bug:?}");
    }
}

#[test]
fn a_pipelining_bug_is_caught() {
    let bugs = InjectedBugs { protocol: InjectedBug::FirstAckCoversAllBatches, flush: FlushBug::None };
    let options = Options { injected_bugs: bugs, pipelines_write_batches: true, ..Options::default() };
    assert!(SEEDS.into_iter().any(|seed| run(seed, &options, Trace::Off).failure.is_some()));
}

#[test]
fn read_balancing_bugs_are_caught() {
    for bug in [InjectedBug::SlowNodeNeverProbed, InjectedBug::OutstandingReadsIgnored] {
        let wrong = InjectedBugs { protocol: bug, flush: FlushBug::None };
        assert!(redoubt_sim::run_read_balancing_simulation(0, wrong).is_err(), "{bug:?} is not caught");
    }
}

#[test]
fn throttling_bugs_are_caught() {
    for bug in [
        InjectedBug::FixedThrottleWindow,
        InjectedBug::BaseDelayNeverRemeasured,
        InjectedBug::NonBulkSessionsThrottled,
        InjectedBug::BackpressureIgnored,
    ] {
        let wrong = InjectedBugs { protocol: bug, flush: FlushBug::None };
        assert!(redoubt_sim::run_throttling(0, wrong).is_err(), "{bug:?} is not caught");
    }
}

#[test]
fn state_machine_bugs_are_caught() {
    let by_chance = [
        InjectedBug::SclSkipsGaps,
        InjectedBug::AckBeforeFlush,
        InjectedBug::EpochNotPersisted,
        InjectedBug::RecoveryUsesLowestScl,
        InjectedBug::TruncationHistoriesMerged,
        InjectedBug::EarlierTruncationsDropped,
        InjectedBug::StaleGossipAccepted,
        InjectedBug::TruncateOnlySeenLsns,
        InjectedBug::LaggingSegmentServesReads,
        InjectedBug::VdlIgnoresCpl,
    ];
    // These bugs need several faults to coincide.
    let by_scripts = [
        (InjectedBug::ReadQuorumTreatedAsWriteQuorum, Script::ThreeVsThreeNetworkSplit),
        (InjectedBug::ReportBeforeSeal, Script::SealedWhileDiskIsSlow),
        (InjectedBug::EpochCheckedOnlyAtReceipt, Script::SealedWhileDiskIsSlow),
        (InjectedBug::JoiningSegmentCountsEarly, Script::NodeWipedWhileTwoLag),
        (InjectedBug::TransferCommittedEarly, Script::NodeWipedWhileTwoLag),
        (InjectedBug::PgclPassesJoinLsn, Script::SegmentReplacedWhileNodePaused),
        (InjectedBug::SlowerSegmentsSkipped, Script::FastestSegmentsUnresponsive),
        (InjectedBug::TailDropsRecordsOnOneFullSegment, Script::FullSegmentsDown),
        (InjectedBug::ImagesUsedAfterTrimming, Script::FullSegmentsDown),
        (InjectedBug::HeldChunksNotSetAside, Script::LongAbsence),
        (InjectedBug::ResumedTransferEndsTooLate, Script::SlowRefill),
        (InjectedBug::EveryTailSubstitutes, Script::Substitution),
        (InjectedBug::RetiredPagesRemovedEarly, Script::LastCopyLeaves),
    ];
    let by_scripts = by_scripts.map(|(bug, script)| (bug, Some(script)));
    let mut missed = Vec::new();
    for (bug, script) in by_chance.map(|bug| (bug, None)).into_iter().chain(by_scripts) {
        let wrong = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let seed = first_failing_seed(wrong, script, if script.is_some() { SCRIPT_SEEDS } else { SEEDS });
        println!("{bug:?} ({script:?}): seed {seed:?}");
        missed.extend(seed.is_none().then_some(bug));
    }
    assert!(missed.is_empty(), "not caught: {missed:?}");
}

#[test]
fn a_bug_in_transfers_from_several_peers_is_caught() {
    let wrong = InjectedBugs { protocol: InjectedBug::TransferCommittedAfterOneRange, flush: FlushBug::None };
    let scripts = [Script::ZonePlusOneLost, Script::NodeWipedWhileTwoLag, Script::SpareNodesReplaceFailed];
    let found = scripts
        .into_iter()
        .find_map(|script| Some((script, first_failing_seed(wrong, Some(script), SCRIPT_SEEDS)?)));
    println!("{found:?}");
    assert!(found.is_some());
}

#[test]
fn a_transfer_that_omits_pages_in_the_receivers_log_is_caught() {
    let wrong = InjectedBugs { protocol: InjectedBug::TransferOmitsUncoalescedPages, flush: FlushBug::None };
    assert!(first_failing_seed(wrong, Some(Script::NodesDownWhileLogsWrap), SCRIPT_SEEDS).is_some());
}

#[test]
fn stalled_transfers_in_an_embedded_cluster_are_caught() {
    for (bug, script) in [
        (InjectedBug::EmbeddedRequestNotRepeated, Script::EmbeddedPageRequestLost),
        (InjectedBug::EmbeddedTransferNotRestarted, Script::PageDonorDiesInEmbeddedCluster),
    ] {
        let bugs = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let options = Options { injected_bugs: bugs, script: Some(script), ..Options::default() };
        let found = (0..6).find_map(|seed| run(seed, &options, Trace::Off).failure);
        assert!(found.as_ref().is_some_and(|failure| failure.contains("still lags")), "{bug:?}: {found:?}");
    }
}

#[test]
fn repair_bugs_are_caught() {
    for (bug, script) in [
        (InjectedBug::RepairedSegmentsVoteEarly, Script::ZonePlusOneLost),
        (InjectedBug::TimeoutTreatedAsPublished, Script::ZonePlusOneLost),
        (InjectedBug::DeposedWriterPublishesMembership, Script::DeposedWhileReplacing),
        (InjectedBug::RepairWithoutReadQuorum, Script::FourAbandonedNodesReturn),
        (InjectedBug::UnresponsiveTreatedAsLost, Script::ThreeAbandonedNodesReturn),
        (InjectedBug::StaleMembershipTrusted, Script::ThreeAbandonedNodesReturn),
    ] {
        let options = Options {
            injected_bugs: InjectedBugs { protocol: bug, flush: FlushBug::None },
            script: Some(script),
            ..Options::default()
        };
        let found =
            SCRIPT_SEEDS.into_iter().find_map(|seed| Some((seed, run(seed, &options, Trace::Off).failure?)));
        println!("{bug:?}: {found:?}");
        assert!(found.is_some(), "{bug:?} is not caught");
    }
}

#[test]
fn archive_ownership_bugs_are_caught() {
    for (bug, expect) in [
        (InjectedBug::DirectoryCopyTakesOverArchive, "a copy owns its original's folder"),
        (InjectedBug::ArchiveListedBeforeSeal, "a confirmed object is void"),
        (InjectedBug::ArchiveSealIgnored, "a confirmed object is void"),
        (InjectedBug::ArchiveFenceOmitted, "a folder mixes two histories"),
        (InjectedBug::ArchiveAdoptedByLsnAlone, "a folder mixes two histories"),
        (InjectedBug::ArchiveSwitchNotRecorded, "a folder is left without a note"),
        (InjectedBug::ArchiveRollbackIgnored, "a cluster's log is not in its folder"),
    ] {
        let wrong = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let seed = (0..400).find(|seed| redoubt_sim::run_archives(*seed, wrong) == Err(expect.into()));
        println!("{bug:?}: seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} is not caught");
    }
}

#[test]
fn growth_and_survey_bugs_are_caught() {
    let mut missed = Vec::new();
    for bug in [
        InjectedBug::LostResponseTreatedAsFailure,
        InjectedBug::DeposedWriterAddsGroup,
        InjectedBug::AddGroupTrustsStaleStore,
        InjectedBug::GroupAddedWithoutQuorum,
        InjectedBug::SurveyIgnoresUnrecordedGroups,
        InjectedBug::SurveyKeepsStoredEpoch,
        InjectedBug::SurveyEndsEarly,
        InjectedBug::AbandonedHistoryTrusted,
        InjectedBug::AbandonedGroupMembershipKept,
        InjectedBug::NoSurveyAfterSealing,
        InjectedBug::AddGroupSkipsEpochCheck,
        InjectedBug::AddGroupCountsSpareNodes,
        InjectedBug::RecoveriesShareEpoch,
        InjectedBug::ReadBeforeRecordsCopied,
        InjectedBug::RepairReusesSegmentIds,
    ] {
        let wrong = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let found = (0..400).find_map(|seed| Some((seed, redoubt_sim::run_growth(seed, wrong).err()?)));
        println!("{bug:?}: {found:?}");
        missed.extend(found.is_none().then_some(bug));
    }
    assert!(missed.is_empty(), "not caught: {missed:?}");
}

#[test]
fn idle_groups_get_no_messages_and_idling_bugs_are_caught() {
    let failure = |bug| {
        let options = Options {
            injected_bugs: InjectedBugs { protocol: bug, flush: FlushBug::None },
            checks_idle_groups: true,
            ..Options::default()
        };
        (0..10).find_map(|seed| run(seed, &options, Trace::Off).failure).unwrap_or_default()
    };
    assert_eq!(failure(InjectedBug::None), "");
    assert!(failure(InjectedBug::IdleGroupsNotified).contains("an idle segment is sent messages"));
    assert!(
        failure(InjectedBug::QuiescentBeforeConfirmation).contains("an idle segment cannot free its log")
    );
}

#[test]
fn flush_bugs_are_caught() {
    for flush in [FlushBug::NeverFlushed, FlushBug::ErrorIgnored] {
        let wrong = InjectedBugs { protocol: InjectedBug::None, flush };
        assert!(
            first_failing_seed(wrong, None, SEEDS).is_some(),
            "{flush:?} is not caught by seeds {SEEDS:?}"
        );
    }
}

#[test]
fn reader_and_lease_bugs_are_caught() {
    let check = |bug, expect: &str| {
        let wrong = InjectedBugs { protocol: bug, flush: FlushBug::None };
        let mut found = SEEDS.filter_map(|seed| run_readers(seed, wrong).and(run_leases(seed, wrong)).err());
        assert!(found.any(|found| found == expect), "{bug:?} is not caught");
    };
    check(InjectedBug::PartialMtrVisible, "a reader shows half a mini-transaction");
    check(InjectedBug::ReaderAppliesAboveVdl, "a reader shows what is not durable");
    check(InjectedBug::RecordsDroppedDuringFetch, "a reader's page is of another time");
    check(InjectedBug::ReaderHorizonsIgnored, "a reader reads below the floor");
    check(InjectedBug::VacuumBeforeBarrier, "a reader's snapshot has lost rows");
    check(InjectedBug::NoReaderBarrierAtStart, "a reader's snapshot has lost rows");
    check(InjectedBug::StaleElectionResultObeyed, "a sound writer is deposed");
    check(InjectedBug::FailedElectionWriteAccepted, "two instances lead in one term");
    check(InjectedBug::DeposedWithoutChallenge, "a sound writer is deposed");
    check(InjectedBug::ReadLeaseNotAwaited, "an instance answers that is not the writer");
    check(InjectedBug::LeaseRenewedBySealedSegments, "an instance answers that is not the writer");
    check(InjectedBug::LeaseConfirmedByOldResponses, "an instance answers that is not the writer");
    check(InjectedBug::WriterAppointedBeforeLeaseEnds, "an instance answers that is not the writer");
    check(InjectedBug::DeposedWriterLeaseRenewed, "an instance answers that is not the writer");
}
