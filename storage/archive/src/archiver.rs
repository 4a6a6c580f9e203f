//! The archiver: a background thread of the writer that maintains the archive. It throttles writes when it falls
//! behind, but never blocks them.

mod pin;
mod session;

use std::cell::{Cell, RefCell};
use std::io;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_client::{FollowerBackpressure, LogFollower, ThrottleCause, Volume};
use redoubt_page::{Lsn, Page};
use redoubt_protocol::{ArchiveWriter, ClockJumpDetector, ClockStamp, ClusterLocation};

use crate::ArchivedConfigFiles;
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::name::ArchiveObjectName;
use crate::ownership;
use crate::point_in_time::{PointInTime, Time};
use crate::restore::CommitTimeFn;
use crate::retention::ArchiveLimits;
pub use pin::ArchiverReadFloorPin;
use session::{ArchiveSession, ScrubState};

/// How often the archiver thread polls for work, and retries after a failure of the object store.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a persistent failure is logged again.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How often the writer records its archiving progress in the archive's `owner` object, which says who may write to the
/// archive.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a server that is shutting down waits for the archiver when the object store is slow.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The object store is considered hung after this long without a response.
const HANG_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping writer waits for the archiver when clients may be waiting for the next writer.
const SHORT_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long archiving may keep failing while a request waits for a running base backup. After this time, the request
/// fails with the archiving error.
const BASE_BACKUP_RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long write throttling stays in effect after the last response from the object store. A hung store therefore does
/// not throttle writes forever.
const THROTTLE_LEASE_DURATION: Duration = Duration::from_secs(10);
/// How many write conflicts in a row the archiver retries immediately. A former writer that still writes to the archive
/// folder can cause a few conflicts.
const MAX_CONFLICT_RETRIES: u32 = 4;

/// The reason why the writer is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// Another writer takes over immediately and archives the remaining log.
    Handover,
    /// This writer was asked to stop. Another instance takes over as the writer, unless it is being stopped too.
    ShutdownRequested,
    /// The cluster is pausing. The next writer starts when a client connects.
    ClusterPause,
    /// The whole cluster is stopping. The last log object is marked so that standbys can see that the log is complete.
    ClusterShutdown,
}

/// The origin of a branch, which takes the place of its first base backup. See rule 18 in this crate's README.
#[derive(Clone, Debug)]
pub struct BranchOrigin {
    /// The origin's directory.
    pub directory: PathBuf,
    /// The origin's LSN.
    pub lsn: Lsn,
    /// The end of the branch's preparation, before which nothing may be restored. `None` while the branch is being
    /// prepared. The archiver then stores only log.
    pub opened: Option<PointInTime>,
    /// The free disk space below which the branch stops. `None` stands for the disk's margin.
    pub disk_reserve_bytes: Option<u64>,
}

/// The interface through which the archiver calls the server.
pub trait ArchiverHost: Send + 'static {
    /// Returns the current archive settings.
    fn limits(&self) -> ArchiveLimits;
    /// Returns the rate to which writes are throttled while the archive is behind, or `None` if throttling is off.
    fn throttle_bytes_per_s(&self) -> Option<NonZeroU64>;
    /// Returns the current configuration files.
    fn config_files(&self) -> ArchivedConfigFiles;
    /// Returns the format version of the data directory.
    fn format_version(&self) -> u32;
    /// Returns the number of pages that a volume has used, given its page 0.
    fn pages_in_use(&self, first: &Page) -> u64;
    /// Returns the function that extracts commit times from log records.
    fn commit_time_extractor(&self) -> CommitTimeFn;
    /// Records the folder, within the archive location, that this volume is archived in.
    ///
    /// # Errors
    /// When the metadata store fails.
    fn record_folder(&self, folder: &str) -> Result<()>;
    /// Called once the archive contains every transaction that earlier writers committed.
    fn on_caught_up(&self);
    /// Returns the identity that distinguishes this cluster from its copies.
    fn cluster_identity(&self) -> ClusterLocation;
    /// Returns the volume's origin, if the volume is a branch's.
    fn branch_origin(&self) -> Option<&BranchOrigin>;
}

/// A request to the archiver. The response is an LSN that the archive can be restored to. That LSN is at or above the
/// VDL at the time of the request.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub enum ArchiveRequest {
    /// Archive the log up to the current VDL, and do nothing else.
    Flush,
    /// Create a restore point with this name.
    Point(String),
    /// Take a base backup, or finish the one in progress.
    Base,
    /// Take a full base backup that reads every page after this request.
    FullBase,
    /// An operator's request to make this cluster the owner of the archive folder, even if a copy of the cluster also
    /// claims it.
    Claim,
    /// Archive the configuration files again, and start a full base backup unless one is in progress.
    Renew,
}

impl ArchiveRequest {
    fn is_base_backup(&self) -> bool {
        matches!(self, Self::Base | Self::FullBase)
    }
}

/// The archiver's progress and error counters.
#[derive(Clone, Debug, Default)]
pub struct ArchiverProgress {
    /// The start of the most recent period to which the archive can be restored. `None` until the base backup that
    /// begins the period has finished.
    pub restorable_from: Option<PointInTime>,
    /// The LSN at which the archived log ends, and the last time at which the archive was known to have all of the
    /// volume's durable log.
    pub archived_up_to: PointInTime,
    /// The total size of the archive's objects.
    pub archive_bytes: u64,
    /// The number of log objects that this writer has archived.
    pub archived_count: u64,
    /// The log object archived most recently, and when.
    pub last_archived: Option<(ArchiveObjectName, Time)>,
    /// The number of failed archiving attempts.
    pub failed_count: u64,
    /// The time of the last failed attempt.
    pub last_failed_at: Option<Time>,
    /// The current error, while archiving is failing.
    pub error: Option<String>,
    /// How many times log records were discarded before they could be archived.
    pub gap_count: u64,
    /// The total time for which writes were throttled for the archive.
    pub throttled_duration: Duration,
    /// The number of objects found damaged when they were read back.
    pub damaged_count: u64,
    /// The number of damaged objects that were replaced.
    pub repaired_count: u64,
    /// The number of damaged objects that could not be replaced and have not expired yet.
    pub unrepaired_count: u64,
    /// The number of bytes that the scrub, the background check of archived objects, has read.
    pub scrubbed_bytes: u64,
    /// The error that prevents expiry or scrubbing, if any. The log is still archived in that case.
    pub maintenance_error: Option<String>,
    /// Whether the restore window is shorter than the retention time, because this writer has deleted backups for lack
    /// of space.
    pub is_retention_cut: bool,
    /// When the archiver thread started its current work or last completed an object, or `None` while it is idle.
    busy_since: Option<Instant>,
}

struct PendingRequest {
    request: ArchiveRequest,
    response: Sender<Result<Lsn>>,
    stage: RequestStage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestStage {
    New,
    /// The request is for a full base backup, and one that began earlier is still running.
    BehindEarlierBackup,
    Begun,
}

enum ArchiverMessage {
    /// Wakes the thread because many records have accumulated.
    Wake,
    Request(PendingRequest),
    /// Stops the thread. A reply is sent only if everything was archived.
    Stop(StopReason, Sender<()>),
}

/// A handle to the archiver thread. Clones share the thread.
#[derive(Clone)]
pub struct Archiver {
    messages: Sender<ArchiverMessage>,
    status: Arc<Mutex<ArchiverProgress>>,
    /// Keeps unarchived log on the storage nodes. It is held here so that it outlives the archiver thread, which may
    /// exit before everything is archived.
    _pin: ArchiverReadFloorPin,
}

impl Archiver {
    /// Starts archiving from the current end of the volume's archive. Up to `buffer_bytes` of records are buffered in
    /// memory when the store is slow.
    ///
    /// # Errors
    /// When the thread cannot be spawned. Store failures are retried indefinitely.
    pub fn start(
        volume: &Volume,
        pin: ArchiverReadFloorPin,
        location: Location,
        buffer_bytes: usize,
        host: impl ArchiverHost,
    ) -> io::Result<Self> {
        let (messages, called) = mpsc::channel();
        let wake_sender = messages.clone();
        let follower = volume.follow_log(buffer_bytes, move || drop(wake_sender.send(ArchiverMessage::Wake)));
        let archived_up_to = PointInTime { lsn: Lsn::ZERO, time: Time::now() };
        let status = Arc::new(Mutex::new(ArchiverProgress { archived_up_to, ..ArchiverProgress::default() }));
        let (volume, host, next_object_serial) = (volume.clone(), Box::new(host), Cell::new(0));
        let writer_id = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let identity =
            ArchiveWriter { writer_id, epoch: volume.volume_epoch(), location: host.cluster_identity() };
        let worker = Worker {
            identity,
            log_pin: pin.clone(),
            is_backup_running: Cell::new(false),
            volume,
            follower,
            location,
            host,
            status: Arc::clone(&status),
            next_object_serial,
            started_at: Instant::now(),
            clock_jump_detector: RefCell::default(),
            scrub: RefCell::default(),
        };
        std::thread::Builder::new().name("redoubt-archive".into()).spawn(move || worker.run(&called))?;
        Ok(Self { messages, status, _pin: pin })
    }

    /// Returns the archiver's current status.
    pub fn progress(&self) -> ArchiverProgress {
        self.status.lock().clone()
    }

    /// Submits a request and returns the channel for its response. No response arrives if the archiver has stopped.
    pub fn submit(&self, request: ArchiveRequest) -> Receiver<Result<Lsn>> {
        let (response, answered) = mpsc::channel();
        let pending = PendingRequest { request, response, stage: RequestStage::New };
        let _stopped = self.messages.send(ArchiverMessage::Request(pending));
        answered
    }

    /// Submits a request and waits for the response.
    ///
    /// # Errors
    /// When the store fails, or the archiver has stopped.
    pub fn submit_and_wait(&self, request: ArchiveRequest) -> Result<Lsn> {
        self.submit(request)
            .recv()
            .map_err(|_| ArchiveError::Unsatisfiable("the archiver has stopped".into()))?
    }

    /// Archives all appended log and stops the thread. Returns whether that finished before the timeout. If not, the
    /// next writer archives the rest.
    pub fn stop(&self, stop: StopReason) -> bool {
        let ((done, wait), begun) = (mpsc::channel(), Instant::now());
        drop(self.messages.send(ArchiverMessage::Stop(stop, done)));
        let limit = match stop {
            StopReason::Handover => Duration::ZERO,
            StopReason::ShutdownRequested | StopReason::ClusterPause => SHORT_STOP_TIMEOUT,
            StopReason::ClusterShutdown => STOP_TIMEOUT,
        };
        let hangs =
            || self.status.lock().busy_since.is_some_and(|since| since.elapsed() >= HANG_TIMEOUT.min(limit));
        while begun.elapsed() < limit && !hangs() {
            match wait.recv_timeout(POLL_INTERVAL / 10) {
                Err(RecvTimeoutError::Timeout) => {}
                answer => return answer.is_ok(),
            }
        }
        false
    }

    /// Stops the archiver at the end of a command-line operation. If no other writer will start, this waits for a slow
    /// object store without a timeout: no client is waiting, and nothing else would archive the remaining log. A store
    /// that is already failing gets only the normal timeout of `stop`.
    pub fn stop_at_cli_exit(&self, stop: StopReason) -> bool {
        if stop != StopReason::ClusterShutdown || self.progress().error.is_some() {
            return self.stop(stop);
        }
        let (done, wait) = mpsc::channel();
        self.messages.send(ArchiverMessage::Stop(stop, done)).is_ok() && wait.recv().is_ok()
    }
}

/// The state that lasts for the whole life of the archiver thread.
struct Worker {
    identity: ArchiveWriter,
    log_pin: ArchiverReadFloorPin,
    /// Whether a base backup was in progress in the last iteration of the archiver's loop.
    is_backup_running: Cell<bool>,
    volume: Volume,
    follower: LogFollower,
    location: Location,
    host: Box<dyn ArchiverHost>,
    status: Arc<Mutex<ArchiverProgress>>,
    next_object_serial: Cell<u64>,
    started_at: Instant,
    clock_jump_detector: RefCell<ClockJumpDetector>,
    scrub: RefCell<ScrubState>,
}

impl Worker {
    fn run(&self, calls: &Receiver<ArchiverMessage>) {
        let (mut session, mut requests, mut pause) = (None, Vec::new(), Duration::ZERO);
        if self.host.branch_origin().is_some() {
            // A branch starts because a client waits for it, so its first queries get the disk first. It may stop again
            // within that pause, and the nodes should discard old log all the same.
            pause = POLL_INTERVAL;
            let archived_lsn = ownership::last_heartbeat_lsn(&self.location, self.follower.metadata());
            self.log_pin.on_archived(archived_lsn.unwrap_or_default());
            self.log_pin.wake();
        }
        let (mut stop, mut logged, mut worked) = (None, None, Instant::now());
        while stop.is_none() {
            for call in calls.recv_timeout(pause).into_iter().chain(calls.try_iter()) {
                match call {
                    ArchiverMessage::Wake => {}
                    ArchiverMessage::Request(one) => requests.push(one),
                    ArchiverMessage::Stop(why, done) => stop = Some((why, done)),
                }
            }
            if self.volume.terminal_error().is_some() || matches!(stop, Some((StopReason::Handover, _))) {
                break;
            }
            // Until recovery has reached its write quorum, another recovering writer may truncate records below this
            // VDL.
            if self.volume.is_recovering() {
                pause = POLL_INTERVAL / 10;
                continue;
            }
            self.read_clock();
            self.status.lock().busy_since = Some(Instant::now());
            let turn = self.with_session(&mut session, |shift| match &stop {
                Some((why, _)) => shift.finish(*why).map(|()| POLL_INTERVAL),
                None => shift.poll(&mut requests),
            });
            self.status.lock().busy_since = None;
            pause = *turn.as_ref().unwrap_or(&POLL_INTERVAL);
            if let Err(error) = turn {
                self.record_failure(&error, &mut logged);
                let is_patient = self.is_backup_running.get() && worked.elapsed() < BASE_BACKUP_RETRY_TIMEOUT;
                let failed = requests.extract_if(.., |one| !(is_patient && one.request.is_base_backup()));
                failed.for_each(|one| drop(one.response.send(Err(error.clone()))));
                continue;
            }
            worked = Instant::now();
            if logged.take().is_some() {
                tracing::info!(target: "event::backup", "archiving works again");
            }
            let _given_up = stop.as_ref().map(|(_, done)| done.send(()));
        }
    }

    /// Runs `work` in the current archive session, starting one if needed. A failure ends the session, because the
    /// object store's contents are then unknown; the next session starts by listing them.
    fn with_session<'a>(
        &'a self,
        session: &mut Option<ArchiveSession<'a>>,
        mut work: impl FnMut(&mut ArchiveSession<'a>) -> Result<Duration>,
    ) -> Result<Duration> {
        let mut conflicts = 0;
        loop {
            let begun = session.take().map_or_else(|| ArchiveSession::begin(self), Ok);
            match begun.and_then(|mut current| work(&mut current).inspect(|_| *session = Some(current))) {
                Err(error @ ArchiveError::Conflict(_)) if conflicts < MAX_CONFLICT_RETRIES => {
                    tracing::warn!("{error}; listing it again");
                    conflicts += 1;
                }
                done => return done,
            }
        }
    }

    /// Returns a clock stamp: the current time paired with the VDL. If the clock has jumped, the stamps that mark the
    /// jump must be archived before this one.
    fn read_clock(&self) -> ClockStamp {
        // Read the clock first, so that every commit acknowledged before that time is at or below this VDL.
        let (time, monotonic) = (Time::now(), self.started_at.elapsed());
        let now = ClockStamp { lsn: self.volume.vdl(), time_us: time.0, epoch: self.identity.epoch };
        if let Some(jump_us) =
            self.clock_jump_detector.borrow_mut().record_reading(now, monotonic.as_micros() as i64)
        {
            tracing::warn!(by_ms = jump_us / 1000, "the clock has jumped");
        }
        now
    }

    /// Extends the period during which writes are throttled if archiving falls behind. Called whenever the object store
    /// is seen to be working, so the throttling lapses if the store fails.
    fn renew_throttle_lease(&self) {
        self.follower.set_backpressure(
            self.host.throttle_bytes_per_s().map(FollowerBackpressure::ArchiveLag),
            THROTTLE_LEASE_DURATION,
        );
        let waited_us = self.volume.throttle_status().waited_us_by_cause[ThrottleCause::ArchiveLag as usize];
        self.status.lock().throttled_duration = Duration::from_micros(waited_us);
    }

    fn record_failure(&self, error: &ArchiveError, logged: &mut Option<Instant>) {
        self.follower.set_backpressure(None, THROTTLE_LEASE_DURATION);
        if logged.is_none_or(|at| at.elapsed() >= FAILURE_LOG_INTERVAL) {
            tracing::error!(target: "event::backup", %error, "archiving has failed and will be retried; writes continue");
            *logged = Some(Instant::now());
        }
        let mut status = self.status.lock();
        status.failed_count += 1;
        status.last_failed_at = Some(Time::now());
        status.error = Some(error.to_string());
    }
}
