//! Deliberately wrong variants, one at a time, so that the tests can prove that they would notice.
//!
//! In a product build the only variant is "none" and every question below is answered at compile time.

/// A known way in which such systems have lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Planted {
    /// The machines as they are meant to be.
    #[default]
    None,
    /// The writer takes a read quorum of acknowledgements for a write quorum.
    AckAtReadQuorum,
    /// A segment's SCL skips over gaps.
    SclOverGaps,
    /// A segment acknowledges on receipt.
    AckBeforeFlush,
    /// A segment checks the epoch when records arrive but not when their flush completes.
    EpochCheckedOnlyAtReceipt,
    /// A segment's promise to refuse older epochs is lost when it restarts.
    VolatileEpoch,
    /// A segment reports what it held when the seal arrived, and refuses older epochs only once its promise
    /// is durable.
    ReportBeforeSeal,
    /// Recovery takes the lowest SCL of the voters.
    RecoverMinimum,
    /// Recovery adds its range to the union of all histories it saw.
    HistoryMerged,
    /// Recovery writes only its own range.
    HistoryForgotten,
    /// A segment takes records from peers whatever their epoch, the voided ones included.
    StaleGossipTaken,
    /// Recovery and the writer count a joining segment before it has reached its join point.
    JoinerCountsEarly,
    /// The writer lets PGCL pass a joining segment's join point on the old write quorum alone, for as long as the change
    /// is not installed.
    JoinPointPassed,
    /// A segment takes the first of the images that a peer gives it for all of them.
    ImagesCountInPart,
    /// Growth takes its own write, whose answer was lost, for another process's.
    LostAnswerTakenForFailure,
    /// Growth does not look at the stored epoch.
    DeposedWriterGrows,
    /// Growth takes segment numbers from a store that has gone back in time.
    GrowthTrustsStaleStore,
    /// Growth counts a group however few of its segments exist.
    GroupCountedWithoutQuorum,
    /// A survey ignores the groups that the store does not count.
    SurveyStopsAtStoredCount,
    /// A survey ignores the epochs that segments have promised.
    SurveyKeepsStoredEpoch,
    /// A survey ends while the silent nodes could hold a write quorum.
    SurveyEndsEarly,
    /// Recovery starts from the history of an empty group that a later writer has left out.
    AbandonedHistoryBelieved,
    /// A survey keeps the store's attempt at a group although a later one was used.
    AbandonedGroupKept,
    /// An opener relies on the survey that came before its seals.
    NoSurveyAfterSealing,
    /// Growth does not ask group 0 whether the writer has been deposed.
    GrowthUnconfirmed,
    /// Growth counts on nodes that a survey takes for spares.
    GrowthHiddenOnSpares,
    /// A change of membership ignores the segment numbers that its epoch and its growth have reserved.
    RepairReusesNumbers,
    /// An opener counts promises that were made to another one with the same epoch.
    EpochShared,
    /// An opener serves reads of records that only part of its read quorum holds.
    ReadBeforeCopied,
    /// A segment that lacks the new history serves pages with records that it voids.
    EarlyReadOfVoided,
    /// A segment takes the images of one peer's range for all of them.
    RangeTakenForAll,
    /// Vacuum passes the snapshots of a reader that was given up before the barrier is logged.
    VacuumBeforeBarrier,
    /// A new writer logs no barrier for the readers that it does not know of.
    NoBarrierAtStart,
    /// The voided range ends at the highest LSN seen rather than the highest that could exist.
    VoidOnlySeen,
    /// A segment serves a page although its SCL is below what the read point needs.
    ReadsBehind,
    /// The writer takes the newest VCL for the VDL, splitting mini-transactions.
    VdlIgnoresCpl,
    /// A writer that paces sends nothing to the trailing segments while the leading ones are connected.
    TrailersLeftOut,
    /// With several batches under way, a write quorum for the first counts for all.
    FirstBatchCoversAll,
    /// A node that was once slow is not asked for pages again.
    SlowNodeNeverProbed,
    /// Page reads go to a node however many it has left unanswered.
    ReadQueueIgnored,
    /// Groups without changes are told every new position.
    IdleGroupsTold,
    /// A group falls quiescent once its positions were sent, whether they arrived or not.
    QuiescentUnconfirmed,
    /// A tail sheds what one full segment holds.
    ShedForOne,
    /// A node stores a discard while the page may still be read as it was, or the record be voided.
    DiscardedEarly,
    /// A node stores a discard that a recovery has voided.
    VoidDiscardStored,
    /// A segment takes only the pages that changed above its SCL, although older records are not in its images.
    PagesAboveSclSuffice,
    /// A shard without a network never repeats a request for pages.
    EmbeddedRequestNotRepeated,
    /// A shard without a network does not ask its neighbours again after a transfer has timed out.
    EmbeddedTransferNotRestarted,
    /// A tail goes on using its images after it has shed records.
    ImagesUsedAfterShedding,
    /// The new segments of a repair vote before they hold anything.
    RepairedVoteAtOnce,
    /// A repair gives segments up although no read quorum is left.
    RepairFromTooFew,
    /// An opener repairs without segments that are merely silent.
    SilenceTakenForLoss,
    /// An opener keeps the metadata store's membership although segments report a newer one.
    StoreBelieved,
    /// A membership is installed although the request to name it has timed out.
    TimeoutTakenForNamed,
    /// A writer names and installs memberships after another has taken a newer epoch.
    DeposedNames,
    /// A copied directory takes its original's folder of the archive.
    ArchiveTakenByCopy,
    /// A writer lists the archive before it has sealed it, and not again.
    ArchiveListedBeforeSeal,
    /// An owner counts objects as archived although the folder is sealed.
    ArchiveSealIgnored,
    /// A new owner sets no fence against late objects.
    ArchiveUnfenced,
    /// A stranger's log is continued because it ends at an LSN that the volume has.
    ArchiveLsnTrusted,
    /// A writer takes a new folder without saying so in the old one.
    ArchiveLeftSilently,
    /// An owner does not notice that the store has lost its last objects.
    ArchiveRollbackIgnored,
    /// A reader lets its pages be seen between the records of a mini-transaction.
    HalfMtrShown,
    /// A reader takes records that are not durable.
    AppliedAboveVdl,
    /// A reader drops the records of a page that it is fetching.
    FetchedBesideStream,
    /// The writer's floors do not wait for its readers.
    FloorForgotten,
    /// A router obeys an older appointment after the metadata store has gone back in time.
    OldAppointmentBelieved,
    /// A router takes a failed write of an appointment for a success.
    AppointedWithoutAnswer,
    /// A router that does not hear the writer's router deposes the writer at once.
    DeposedWithoutChallenge,
    /// A new writer does not wait for the read lease of one that nobody has seen end.
    ReadLeaseNotAwaited,
    /// Segments that a newer writer has sealed count for the read lease.
    ConfirmedUnderAnyEpoch,
    /// Answers to earlier questions count for the read lease.
    ConfirmedByOldAnswers,
    /// A writer is appointed while the lease of the one before still runs.
    LeaseCutShort,
    /// A deposed writer's lease is renewed.
    DeposedRenewed,
    /// Heavy sessions may fill the log up to a fixed number of bytes.
    WindowInBytes,
    /// The throttle keeps the base delay of a disk that was slow once.
    BaseDelayNeverRenewed,
    /// Light sessions queue with the heavy ones.
    LightSessionsThrottled,
    /// A reader, the archive or a node that falls behind slows nobody.
    PressureIgnored,
}

/// Which wrong variant is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Bugs {
    #[cfg(any(test, feature = "planted-bugs"))]
    planted: Planted,
}

impl Bugs {
    /// Plants one.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn planted(planted: Planted) -> Bugs {
        Bugs { planted }
    }

    /// Whether this one is in force.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn has(self, planted: Planted) -> bool {
        self.planted == planted
    }

    /// None ever is.
    #[cfg(not(any(test, feature = "planted-bugs")))]
    pub(crate) fn has(self, _planted: Planted) -> bool {
        false
    }
}
