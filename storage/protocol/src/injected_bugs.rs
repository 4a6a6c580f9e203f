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
    AckAtReadQuorum,
    /// A segment's SCL skips over gaps.
    SclOverGaps,
    /// A segment acknowledges records on receipt, before they are flushed.
    AckBeforeFlush,
    /// A segment checks the epoch when records arrive but not when their flush completes.
    EpochCheckedOnlyAtReceipt,
    /// A segment's promise to reject older epochs is lost when it restarts.
    EpochNotPersisted,
    /// A segment builds its report for a recovery as soon as the seal request arrives. But it keeps accepting older
    /// epochs until the new epoch is durable.
    ReportBeforeSeal,
    /// Recovery uses the lowest SCL that a group's segments report instead of the highest.
    RecoveryUsesLowestScl,
    /// Recovery adds its truncated range to the union of all truncation histories that it saw.
    HistoryMerged,
    /// Recovery writes only its own truncated range, and drops the earlier ones.
    HistoryDropped,
    /// A segment accepts records from peers of any epoch, including truncated records.
    StaleGossipAccepted,
    /// Recovery and the writer count a joining segment in quorums before it has caught up.
    JoiningSegmentCountsEarly,
    /// While a membership change is being published, the writer lets PGCL advance past the new segment's join LSN with
    /// only the old write quorum.
    PgclPassesJoinLsn,
    /// A segment commits a page transfer after its first message.
    TransferCommittedEarly,
    /// When adding a group, the writer loses the response to its own metadata write. It then mistakes the stored value
    /// for another process's.
    LostResponseTreatedAsFailure,
    /// When adding a group, the writer does not check the volume epoch in the metadata store.
    DeposedWriterAddsGroup,
    /// When adding a group, the writer allocates segment IDs from a metadata store that was rolled back.
    AddGroupTrustsStaleStore,
    /// The writer adds a group regardless of how few of its segments exist.
    GroupCountedWithoutQuorum,
    /// The layout survey before a recovery ignores groups beyond the metadata store's group count.
    SurveyStopsAtStoredCount,
    /// The layout survey before a recovery ignores the epochs that segments have promised.
    SurveyKeepsStoredEpoch,
    /// The layout survey before a recovery ends although the unresponsive nodes could contain a write quorum.
    SurveyEndsEarly,
    /// Recovery starts from the truncation history of an empty last group, although a later writer has opened the
    /// volume without that group.
    AbandonedHistoryTrusted,
    /// The layout survey keeps a group's membership from an abandoned attempt to add it, although a later attempt
    /// succeeded.
    AbandonedGroupKept,
    /// A recovery does not survey the nodes for further groups again after it has sealed the segments.
    NoSurveyAfterSealing,
    /// When adding a group, the writer does not confirm with group 0 that it has not been deposed.
    AddGroupSkipsEpochCheck,
    /// When adding a group, the writer counts spare nodes toward the write quorum. A later recovery could miss the
    /// group, because it does not wait for spare nodes when it asks which groups exist.
    AddGroupCountsSpareNodes,
    /// A membership change reuses segment IDs that are reserved for earlier epochs or for a group being added.
    RepairReusesSegmentIds,
    /// A recovery counts promises that were made to another recovery with the same epoch.
    RecoveriesShareEpoch,
    /// A recovery serves reads of records that only part of its read quorum has.
    ReadBeforeRecordsCopied,
    /// A segment that lacks the new truncation history serves pages with records that the history truncates.
    EarlyReadSeesTruncatedRecords,
    /// A segment commits a page transfer when only one donor's range is complete.
    TransferCommittedAfterOneRange,
    /// Vacuum advances past the snapshots of an evicted reader before the barrier record that stops that reader is
    /// logged.
    VacuumBeforeBarrier,
    /// A new writer logs no barrier record to stop the readers that it does not know of.
    NoBarrierAtStart,
    /// The truncated range ends at the highest LSN seen rather than the highest that could exist.
    TruncateOnlySeenLsns,
    /// A segment serves a page although its SCL is below what the read point needs.
    LaggingSegmentServesReads,
    /// The writer uses the newest VCL as the VDL, which splits mini-transactions.
    VdlIgnoresCpl,
    /// The writer sends nothing to the slower segments as long as the fastest write quorum is connected.
    TrailingSegmentsSkipped,
    /// With several batches in flight, a write quorum of acknowledgements for the first counts for all of them.
    FirstAckCoversAllBatches,
    /// A node that was once slow never gets page reads again.
    SlowNodeNeverProbed,
    /// Page reads go to a node regardless of how many it has outstanding.
    ReadQueueIgnored,
    /// Every new VDL and read floor is sent even to idle groups.
    IdleGroupsNotified,
    /// The writer treats a group as idle once it has sent the VDL and read floor, whether or not they arrived.
    QuiescentBeforeConfirmation,
    /// A tail segment drops records that only one full segment has.
    TrimAfterOneFullSegment,
    /// A node frees a discarded page while its old version may still be read, or the discard record may still be
    /// truncated.
    PageDiscardedEarly,
    /// A node applies a page discard whose record a recovery has truncated.
    TruncatedDiscardStored,
    /// A segment fetches only the pages that changed above its SCL, although its images lack older records.
    TransferOmitsUncoalescedPages,
    /// A shard without a network never repeats a request for pages.
    EmbeddedRequestNotRepeated,
    /// A shard without a network does not restart a page transfer between its segments after it has timed out.
    EmbeddedTransferNotRestarted,
    /// A tail segment continues to use its page images after it has dropped records that they lack.
    ImagesUsedAfterTrimming,
    /// The new segments of a repair count in read quorums before they have any data.
    RepairedSegmentsVoteEarly,
    /// A repair abandons segments although no read quorum is left.
    RepairWithoutReadQuorum,
    /// A recovery replaces segments that are merely unresponsive.
    UnresponsiveTreatedAsLost,
    /// A recovery keeps the metadata store's membership although segments report a newer one.
    StaleMembershipTrusted,
    /// A membership is installed although the request to publish it has timed out.
    TimeoutTreatedAsPublished,
    /// A writer publishes and installs memberships after another has acquired a newer epoch.
    DeposedWriterPublishes,
    /// A copy of a data directory takes over the archive folder (location in the object store) of the original.
    ArchiveTakenByCopy,
    /// A writer lists an archive folder only before it locks out the previous owner, and not again afterwards.
    ArchiveListedBeforeSeal,
    /// The owner of an archive folder counts objects as archived although another writer has begun to take the folder
    /// over.
    ArchiveSealIgnored,
    /// The new owner of an archive folder does not invalidate the objects that earlier owners upload late.
    ArchiveFenceOmitted,
    /// A writer appends to an archived log that an unknown writer produced. Its only evidence that the log is its own
    /// is that the log's last LSN also exists in the volume.
    ArchiveLsnTrusted,
    /// A writer starts a new archive folder without recording that in the old one.
    ArchiveSwitchNotRecorded,
    /// The owner of an archive folder does not notice that the object store has lost its last objects.
    ArchiveRollbackIgnored,
    /// A reader exposes its pages between the records of a mini-transaction.
    PartialMtrVisible,
    /// A reader applies records that are not durable.
    AppliedAboveVdl,
    /// A reader drops the records for a page that it is fetching.
    RecordsDroppedDuringFetch,
    /// The writer does not retain the page versions and snapshots that its readers still need.
    ReaderHorizonsIgnored,
    /// A router obeys an older election result after the metadata store was rolled back.
    OldAppointmentObeyed,
    /// A router treats a failed write of an election result as a success.
    FailedAppointmentAdopted,
    /// A router that cannot reach the writer's router deposes the writer at once.
    DeposedWithoutChallenge,
    /// A new writer does not wait for the read lease of a previous writer that is not known to have stopped.
    ReadLeaseNotAwaited,
    /// Responses from segments that a newer writer has sealed still renew the old writer's read lease.
    LeaseConfirmedUnderAnyEpoch,
    /// Responses to earlier requests renew the writer's read lease.
    LeaseConfirmedByOldResponses,
    /// A writer is appointed while the previous writer's lease is still valid.
    LeaseCutShort,
    /// A deposed writer's lease is renewed.
    DeposedLeaseRenewed,
    /// The throttle lets sessions that write in bulk have a fixed number of bytes in flight, instead of adapting to the
    /// write rate.
    FixedThrottleWindow,
    /// The throttle never measures the unloaded write latency again, so it keeps the value from a disk that was slow
    /// once.
    BaseDelayNeverRemeasured,
    /// Sessions that write little are queued together with those that write in bulk.
    NonBulkSessionsThrottled,
    /// A lagging reader, archive or node does not slow down writers.
    PressureIgnored,
}

/// The injected bug that is active, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct BugInjection {
    #[cfg(any(test, feature = "injected-bugs"))]
    active: InjectedBug,
}

impl BugInjection {
    /// Activates one bug.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub(crate) fn with_bug(active: InjectedBug) -> BugInjection {
        BugInjection { active }
    }

    /// Whether this bug is active.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub(crate) fn has(self, bug: InjectedBug) -> bool {
        self.active == bug
    }

    /// Always false, because a production build has no injected bugs.
    #[cfg(not(any(test, feature = "injected-bugs")))]
    pub(crate) fn has(self, _bug: InjectedBug) -> bool {
        false
    }
}
