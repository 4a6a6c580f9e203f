//! Deliberate bugs, injected one at a time, to prove that the tests would detect them.
//!
//! In a production build no bug can be injected, and every check is resolved at compile time.

/// A bug that tests can inject. Each is a known way in which such systems have lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Planted {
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
    HistoryForgotten,
    /// A segment accepts records from peers of any epoch, including truncated records.
    StaleGossipTaken,
    /// Recovery and the writer count a joining segment before it has reached its join point.
    JoinerCountsEarly,
    /// Until a change is installed, the writer lets PGCL pass a joining segment's join point with only the old write
    /// quorum.
    JoinPointPassed,
    /// A segment commits a page transfer after its first message.
    ImagesCountInPart,
    /// Growth mistakes its own write, whose response was lost, for another process's.
    LostAnswerTakenForFailure,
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
    AbandonedHistoryBelieved,
    /// A survey keeps the stored attempt to add a group, although a later attempt was used.
    AbandonedGroupKept,
    /// A recovery relies on the survey that preceded its seals.
    NoSurveyAfterSealing,
    /// Growth does not confirm with group 0 that the writer has not been deposed.
    GrowthUnconfirmed,
    /// Growth counts nodes in its quorum that a survey treats as spares.
    GrowthHiddenOnSpares,
    /// A membership change ignores the segment IDs that its epoch and growth have reserved.
    RepairReusesNumbers,
    /// A recovery counts promises that were made to another recovery with the same epoch.
    EpochShared,
    /// A recovery serves reads of records that only part of its read quorum has.
    ReadBeforeCopied,
    /// A segment that lacks the new history serves pages with records that the history truncates.
    EarlyReadOfVoided,
    /// A segment commits a page transfer when only one donor's range is complete.
    RangeTakenForAll,
    /// Vacuum advances past the snapshots of an evicted reader before the barrier is logged.
    VacuumBeforeBarrier,
    /// A new writer logs no barrier for the readers that it does not know of.
    NoBarrierAtStart,
    /// The truncated range ends at the highest LSN seen rather than the highest that could exist.
    VoidOnlySeen,
    /// A segment serves a page although its SCL is below what the read point needs.
    ReadsBehind,
    /// The writer uses the newest VCL as the VDL, which splits mini-transactions.
    VdlIgnoresCpl,
    /// A pacing writer sends nothing to the trailing segments while the leading ones are connected.
    TrailersLeftOut,
    /// With several batches in flight, a write quorum for the first counts for all.
    FirstBatchCoversAll,
    /// A node that was once slow never gets page reads again.
    SlowNodeNeverProbed,
    /// Page reads go to a node regardless of how many it has outstanding.
    ReadQueueIgnored,
    /// Every new position is announced even to idle groups.
    IdleGroupsTold,
    /// A group becomes quiescent once its positions were sent, whether or not they arrived.
    QuiescentUnconfirmed,
    /// A tail segment trims records that only one full segment has.
    ShedForOne,
    /// A node stores a discard while the old page may still be read, or the record may still be truncated.
    DiscardedEarly,
    /// A node stores a discard that a recovery has truncated.
    VoidDiscardStored,
    /// A segment fetches only the pages that changed above its SCL, although its images lack older records.
    PagesAboveSclSuffice,
    /// A shard without a network never repeats a request for pages.
    EmbeddedRequestNotRepeated,
    /// A shard without a network does not retry its neighbours after a transfer has timed out.
    EmbeddedTransferNotRestarted,
    /// A tail segment continues to use its images after it has trimmed records.
    ImagesUsedAfterShedding,
    /// The new segments of a repair vote before they have any data.
    RepairedVoteAtOnce,
    /// A repair abandons segments although no read quorum is left.
    RepairFromTooFew,
    /// A recovery replaces segments that are merely unresponsive.
    SilenceTakenForLoss,
    /// A recovery keeps the metadata store's membership although segments report a newer one.
    StoreBelieved,
    /// A membership is installed although the request to publish it has timed out.
    TimeoutTakenForNamed,
    /// A writer publishes and installs memberships after another has acquired a newer epoch.
    DeposedNames,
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
    HalfMtrShown,
    /// A reader applies records that are not durable.
    AppliedAboveVdl,
    /// A reader drops the records for a page that it is fetching.
    FetchedBesideStream,
    /// The writer's floors ignore its readers.
    FloorForgotten,
    /// A router obeys an older appointment after the metadata store was rolled back.
    OldAppointmentBelieved,
    /// A router treats a failed write of an appointment as a success.
    AppointedWithoutAnswer,
    /// A router that cannot reach the writer's router deposes the writer at once.
    DeposedWithoutChallenge,
    /// A new writer does not wait for the read lease of a previous writer that is not known to have stopped.
    ReadLeaseNotAwaited,
    /// Segments that a newer writer has sealed count for the read lease.
    ConfirmedUnderAnyEpoch,
    /// Responses to earlier requests count for the read lease.
    ConfirmedByOldAnswers,
    /// A writer is appointed while the previous writer's lease is still valid.
    LeaseCutShort,
    /// A deposed writer's lease is renewed.
    DeposedRenewed,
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
pub(crate) struct Bugs {
    #[cfg(any(test, feature = "planted-bugs"))]
    planted: Planted,
}

impl Bugs {
    /// Activates one bug.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn planted(planted: Planted) -> Bugs {
        Bugs { planted }
    }

    /// Whether this bug is active.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn has(self, planted: Planted) -> bool {
        self.planted == planted
    }

    /// Always false, because a production build has no injected bugs.
    #[cfg(not(any(test, feature = "planted-bugs")))]
    pub(crate) fn has(self, _planted: Planted) -> bool {
        false
    }
}
