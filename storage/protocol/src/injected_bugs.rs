//! Deliberate bugs, injected one at a time, to prove that the tests would detect them.
//!
//! In a production build no bug can be injected, and every check is resolved at compile time.

/// A bug that tests can inject. Each is a known way in which such systems have lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum InjectedBug {
    /// No bug: the state machines behave correctly.
    #[default]
    None,
    /// The writer treats a read quorum of acknowledgements as a write quorum.
    ReadQuorumTreatedAsWriteQuorum,
    /// A segment's SCL skips over gaps.
    SclSkipsGaps,
    /// A segment acknowledges records on receipt, before they are flushed.
    AckBeforeFlush,
    /// A segment checks the epoch when records arrive but not when their flush completes.
    EpochCheckedOnlyAtReceipt,
    /// A segment's promise to reject older epochs is lost when it restarts.
    EpochNotPersisted,
    /// A segment builds its report for a recovery as soon as the seal request arrives, but keeps accepting older epochs
    /// until the new epoch is durable.
    ReportBeforeSeal,
    /// Recovery uses the lowest SCL that a group's segments report instead of the highest.
    RecoveryUsesLowestScl,
    /// Recovery adds its truncated range to the union of all truncation histories that it saw.
    TruncationHistoriesMerged,
    /// Recovery writes a truncation history with only its own truncated range, and drops the ranges of earlier
    /// recoveries.
    EarlierTruncationsDropped,
    /// A segment accepts gossiped records from its peers whatever their epoch, even records that a recovery has
    /// truncated.
    StaleGossipAccepted,
    /// Recovery and the writer count a joining segment in quorums before it has caught up.
    JoiningSegmentCountsEarly,
    /// The writer advances PGCL past the LSN that a joining segment must catch up to, using only the old write quorum.
    /// It does so while the membership change is being written to the metadata store.
    PgclPassesJoinLsn,
    /// A segment commits a page transfer after its first message.
    TransferCommittedEarly,
    /// When adding a group, the writer loses the response to its own metadata write. It then mistakes the stored value
    /// for another process's.
    LostResponseTreatedAsFailure,
    /// When adding a group, the writer does not check whether the metadata store has a newer volume epoch.
    DeposedWriterAddsGroup,
    /// When adding a group, the writer allocates segment IDs from a metadata store that was rolled back.
    AddGroupTrustsStaleStore,
    /// The writer adds a protection group even if too few of its segments were created to form a write quorum.
    GroupAddedWithoutQuorum,
    /// Before a recovery, the query that asks the nodes for the volume's layout ignores protection groups beyond the
    /// count in the metadata store.
    SurveyIgnoresUnrecordedGroups,
    /// Before a recovery, the query that asks the nodes for the volume's layout keeps the metadata store's volume
    /// epoch, and ignores newer epochs that segments report.
    SurveyKeepsStoredEpoch,
    /// Before a recovery, the query that asks the nodes for the volume's layout ends too early: the nodes that have not
    /// responded could still form a write quorum.
    SurveyEndsEarly,
    /// Recovery starts from the truncation history of an abandoned protection group. That is an empty last group
    /// without which a later writer has opened the volume.
    AbandonedHistoryTrusted,
    /// Adding a protection group was abandoned once and later succeeded. The layout survey (which asks the nodes what
    /// groups exist) wrongly keeps the membership from the abandoned attempt.
    AbandonedGroupMembershipKept,
    /// After a recovery has fenced the segments with its epoch, it does not ask the nodes again whether more protection
    /// groups exist.
    NoSurveyAfterSealing,
    /// When adding a protection group, the writer does not first check with the segments of group 0 that no newer
    /// writer has replaced it.
    AddGroupSkipsEpochCheck,
    /// When adding a group, the writer counts spare nodes toward the write quorum. A later recovery could miss the
    /// group, because it does not wait for spare nodes when it asks which groups exist.
    AddGroupCountsSpareNodes,
    /// A membership change reuses segment IDs that are reserved for earlier epochs or for a group being added.
    RepairReusesSegmentIds,
    /// A recovery counts segments as sealed for itself although another recovery with the same epoch has sealed them.
    RecoveriesShareEpoch,
    /// A recovery allows reads that depend on records which only some segments of its read quorum have.
    ReadBeforeRecordsCopied,
    /// A segment that does not have a recovery's new truncation history yet serves pages that include records which
    /// that history truncates.
    EarlyReadSeesTruncatedRecords,
    /// A segment commits a page transfer from several peers as soon as one peer's page range is complete.
    TransferCommittedAfterOneRange,
    /// A resumed page transfer ends at the position of its new donor, although the pages that it has saved are older.
    ResumedTransferEndsTooLate,
    /// A node's log stops growing at its size, although its oldest records are still needed.
    HeldChunksNotSetAside,
    /// Vacuum removes row versions that an evicted reader may still need, before the writer has logged the barrier
    /// record that stops that reader.
    VacuumBeforeBarrier,
    /// A new writer does not log its initial barrier record. That record stops any reader instances that the writer
    /// does not know about.
    NoReaderBarrierAtStart,
    /// The truncated range ends at the highest LSN that the recovery has seen, rather than the highest that an earlier
    /// writer could have allocated.
    TruncateOnlySeenLsns,
    /// A segment serves a page although its SCL is below what the read point needs.
    LaggingSegmentServesReads,
    /// The writer uses the newest VCL as the VDL, so the VDL can fall inside a mini-transaction.
    VdlIgnoresCpl,
    /// The writer sends nothing to the slower segments as long as the fastest write quorum is connected.
    SlowerSegmentsSkipped,
    /// With several batches in flight, a write quorum of acknowledgements for the first counts for all of them.
    FirstAckCoversAllBatches,
    /// A node that was once slow never gets page reads again.
    SlowNodeNeverProbed,
    /// Page reads go to a node regardless of how many reads it already has outstanding.
    OutstandingReadsIgnored,
    /// Every new VDL and read floor is sent even to idle groups.
    IdleGroupsNotified,
    /// The writer treats a protection group as idle once it has sent the VDL and read floor to its segments, without
    /// waiting for them to confirm.
    QuiescentBeforeConfirmation,
    /// A tail segment drops records that only one full segment has.
    TailDropsRecordsOnOneFullSegment,
    /// A node frees a discarded page while the page's old version may still be read, or while a recovery may still
    /// truncate the discard record.
    PageDiscardedEarly,
    /// A node applies a page discard whose record a recovery has truncated.
    TruncatedPageDiscardApplied,
    /// A segment fetches only the pages that changed above its SCL, although some records below SCL were never applied
    /// to its page images.
    TransferOmitsUncoalescedPages,
    /// In embedded mode, where a shard has no network, a segment that is catching up never repeats its request for
    /// pages.
    EmbeddedRequestNotRepeated,
    /// A shard that runs without a network (embedded) does not restart a timed-out page transfer between its segments.
    EmbeddedTransferNotRestarted,
    /// A tail segment keeps using its page images after it has dropped records that were never applied to those images.
    ImagesUsedAfterTrimming,
    /// The segments that a repair creates count in read quorums before they have any data.
    RepairedSegmentsVoteEarly,
    /// A repair abandons segments although no read quorum is left.
    RepairWithoutReadQuorum,
    /// A recovery replaces segments that are merely unresponsive.
    UnresponsiveTreatedAsLost,
    /// A recovery keeps the metadata store's membership although segments report a newer one.
    StaleMembershipTrusted,
    /// A membership is installed although the request to write it to the metadata store has timed out.
    TimeoutTreatedAsPublished,
    /// A writer writes memberships to the metadata store and installs them, although another writer has acquired a
    /// newer epoch.
    DeposedWriterPublishesMembership,
    /// A copy of a data directory takes over the archive folder (location in the object store) of the original.
    DirectoryCopyTakesOverArchive,
    /// A writer that takes over an archive folder lists its objects only before it locks out the previous owner, and
    /// not again afterwards.
    ArchiveListedBeforeSeal,
    /// The owner of an archive folder counts uploaded objects as archived although another writer has begun to take
    /// over the folder.
    ArchiveSealIgnored,
    /// The new owner of an archive folder does not invalidate the objects that earlier owners upload after losing the
    /// folder.
    ArchiveFenceOmitted,
    /// A writer appends to an archived log that an unknown writer produced. It assumes that this is its own volume's
    /// log, merely because the log's last LSN also exists in the volume.
    ArchiveAdoptedByLsnAlone,
    /// A writer starts a new archive folder without recording that in the old one.
    ArchiveSwitchNotRecorded,
    /// The owner of an archive folder does not notice that the object store has lost the most recently uploaded
    /// objects.
    ArchiveRollbackIgnored,
    /// A reader exposes its pages between the records of a mini-transaction.
    PartialMtrVisible,
    /// A reader applies records that are not durable.
    ReaderAppliesAboveVdl,
    /// A reader drops the records for a page that it is fetching.
    RecordsDroppedDuringFetch,
    /// The writer does not retain the page versions and snapshots that its readers still need.
    ReaderHorizonsIgnored,
    /// After the metadata store was rolled back, a router follows an outdated choice of writer.
    StaleElectionResultObeyed,
    /// A router treats a failed write of a writer election result to the metadata store as a success.
    FailedElectionWriteAccepted,
    /// A router that cannot reach the router on the writer's machine deposes the writer at once.
    DeposedWithoutChallenge,
    /// A new writer does not wait for the previous writer's read lease to expire, although that writer is not known to
    /// have stopped.
    ReadLeaseNotAwaited,
    /// The old writer's read lease is still renewed by responses from segments that a newer writer has sealed (made to
    /// reject older epochs).
    LeaseRenewedBySealedSegments,
    /// Responses to earlier requests renew the writer's read lease.
    LeaseConfirmedByOldResponses,
    /// A writer is appointed while the previous writer's lease is still valid.
    WriterAppointedBeforeLeaseEnds,
    /// A deposed writer's lease is renewed.
    DeposedWriterLeaseRenewed,
    /// The throttle lets sessions that write in bulk have a fixed number of bytes in flight, instead of adapting to the
    /// write rate.
    FixedThrottleWindow,
    /// The throttle never measures the unloaded write latency again, so it keeps the value from a disk that was slow
    /// once.
    BaseDelayNeverRemeasured,
    /// Sessions that write little are queued together with those that write in bulk.
    NonBulkSessionsThrottled,
    /// A lagging reader, archive or node does not slow down writers.
    BackpressureIgnored,
    /// A node replaces a page store whose index is damaged, and removes its file, without waiting for the pages.
    LostStoreErasedEarly,
    /// Every tail segment fetches all pages when a full segment has been absent for long.
    EveryTailSubstitutes,
    /// A segment that has left its group removes its pages at once.
    RetiredPagesRemovedEarly,
    /// A transfer starts over whenever its donor has released its pin.
    TransferNeedsItsPin,
}

/// The injected bug that is active, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct BugInjection {
    #[cfg(any(test, feature = "injected-bugs"))]
    active_bug: InjectedBug,
}

impl BugInjection {
    /// Activates one bug.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub(crate) fn with_bug(active: InjectedBug) -> BugInjection {
        BugInjection { active_bug: active }
    }

    /// Whether this bug is active.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub(crate) fn has(self, bug: InjectedBug) -> bool {
        self.active_bug == bug
    }

    /// Always false, because a production build has no injected bugs.
    #[cfg(not(any(test, feature = "injected-bugs")))]
    pub(crate) fn has(self, _bug: InjectedBug) -> bool {
        false
    }
}
