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
    VolatileEpoch,
    /// A segment reports its state at the time that the seal arrived, and rejects older epochs only once its promise is
    /// durable.
    ReportBeforeSeal,
    /// Recovery uses the voters' lowest SCL instead of the highest.
    RecoverMinimum,
    /// Recovery adds its range to the union of all histories that it saw.
    HistoryMerged,
    /// Recovery writes only its own range, and drops the earlier ones.
    HistoryDropped,
    /// A segment accepts records from peers of any epoch, including truncated records.
    StaleGossipAccepted,
    /// Recovery and the writer count a joining segment before it has reached its join point.
    JoinerCountsEarly,
    /// Until a change is installed, the writer lets PGCL pass a joining segment's join point with only the old write
    /// quorum.
    JoinPointPassed,
    /// A segment commits a page transfer after its first message.
    TransferCommittedEarly,
    /// Growth mistakes its own write, whose response was lost, for another process's.
    LostResponseTreatedAsFailure,
    /// Growth does not check the stored epoch.
    DeposedWriterGrows,
    /// Growth allocates segment IDs from a store that was rolled back.
    GrowthTrustsStaleStore,
    /// Growth adds a group regardless of how few of its segments exist.
    GroupCountedWithoutQuorum,
    /// A survey ignores groups beyond the store's group count.
    SurveyStopsAtStoredCount,
    /// A survey ignores the epochs that segments have promised.
    SurveyKeepsStoredEpoch,
    /// A survey ends although the unresponsive nodes could contain a write quorum.
    SurveyEndsEarly,
    /// Recovery starts from the history of an empty group that a later writer has omitted.
    AbandonedHistoryTrusted,
    /// A survey keeps the stored attempt to add a group, although a later attempt was used.
    AbandonedGroupKept,
    /// A recovery relies on the survey that preceded its seals.
    NoSurveyAfterSealing,
    /// Growth does not confirm with group 0 that the writer has not been deposed.
    GrowthUnconfirmed,
    /// Growth counts nodes in its quorum that a survey treats as spares.
    GrowthHiddenOnSpares,
    /// A membership change ignores the segment IDs that its epoch and growth have reserved.
    RepairReusesSegmentIds,
    /// A recovery counts promises that were made to another recovery with the same epoch.
    EpochShared,
    /// A recovery serves reads of records that only part of its read quorum has.
    ReadBeforeCopied,
    /// A segment that lacks the new history serves pages with records that the history truncates.
    EarlyReadOfTruncated,
    /// A segment commits a page transfer when only one donor's range is complete.
    TransferCommittedAfterOneRange,
    /// Vacuum advances past the snapshots of an evicted reader before the barrier is logged.
    VacuumBeforeBarrier,
    /// A new writer logs no barrier for the readers that it does not know of.
    NoBarrierAtStart,
    /// The truncated range ends at the highest LSN seen rather than the highest that could exist.
    TruncateOnlySeenLsns,
    /// A segment serves a page although its SCL is below what the read point needs.
    ReadsBehind,
    /// The writer uses the newest VCL as the VDL, which splits mini-transactions.
    VdlIgnoresCpl,
    /// A pacing writer sends nothing to the trailing segments while the leading ones are connected.
    TrailingSegmentsSkipped,
    /// With several batches in flight, a write quorum for the first counts for all.
    FirstBatchCoversAll,
    /// A node that was once slow never gets page reads again.
    SlowNodeNeverProbed,
    /// Page reads go to a node regardless of how many it has outstanding.
    ReadQueueIgnored,
    /// Every new position is announced even to idle groups.
    IdleGroupsNotified,
    /// A group becomes quiescent once its positions were sent, whether or not they arrived.
    QuiescentUnconfirmed,
    /// A tail segment trims records that only one full segment has.
    TrimAfterOneFullSegment,
    /// A node stores a discard while the old page may still be read, or the record may still be truncated.
    DiscardedEarly,
    /// A node stores a discard that a recovery has truncated.
    TruncatedDiscardStored,
    /// A segment fetches only the pages that changed above its SCL, although its images lack older records.
    PagesAboveSclSuffice,
    /// A shard without a network never repeats a request for pages.
    EmbeddedRequestNotRepeated,
    /// A shard without a network does not retry its neighbours after a transfer has timed out.
    EmbeddedTransferNotRestarted,
    /// A tail segment continues to use its images after it has trimmed records.
    ImagesUsedAfterTrimming,
    /// The new segments of a repair vote before they have any data.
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
    /// A copied data directory takes over the original's archive folder.
    ArchiveTakenByCopy,
    /// A writer lists the archive only before sealing it.
    ArchiveListedBeforeSeal,
    /// An owner counts objects as archived although the folder is sealed.
    ArchiveSealIgnored,
    /// A new owner sets no fence against late objects.
    ArchiveUnfenced,
    /// An unknown owner's log is continued merely because it ends at an LSN that the volume has.
    ArchiveLsnTrusted,
    /// A writer starts a new folder without recording that in the old one.
    ArchiveLeftSilently,
    /// An owner does not notice that the store has lost its last objects.
    ArchiveRollbackIgnored,
    /// A reader exposes its pages between the records of a mini-transaction.
    PartialMtrVisible,
    /// A reader applies records that are not durable.
    AppliedAboveVdl,
    /// A reader drops the records for a page that it is fetching.
    RecordsDroppedDuringFetch,
    /// The writer's floors ignore its readers.
    ReaderFloorsIgnored,
    /// A router obeys an older appointment after the metadata store was rolled back.
    OldAppointmentObeyed,
    /// A router treats a failed write of an appointment as a success.
    AppointedWithoutResponse,
    /// A router that cannot reach the writer's router deposes the writer at once.
    DeposedWithoutChallenge,
    /// A new writer does not wait for the read lease of a previous writer that is not known to have stopped.
    ReadLeaseNotAwaited,
    /// Segments that a newer writer has sealed count for the read lease.
    ConfirmedUnderAnyEpoch,
    /// Responses to earlier requests count for the read lease.
    ConfirmedByOldResponses,
    /// A writer is appointed while the previous writer's lease is still valid.
    LeaseCutShort,
    /// A deposed writer's lease is renewed.
    DeposedLeaseRenewed,
    /// Heavy sessions may fill the log up to a fixed number of bytes.
    WindowInBytes,
    /// The throttle keeps the base delay of a disk that was slow once.
    BaseDelayNeverRenewed,
    /// Light sessions queue with the heavy ones.
    LightSessionsThrottled,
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
