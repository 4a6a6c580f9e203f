//! The writer's thread that keeps the archive. It throttles writers that outrun it, and never stops them.

mod pin;
mod shift;

use std::cell::{Cell, RefCell};
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_client::{Backpressure, Follower, ThrottleCause, Volume};
use redoubt_page::{Lsn, Page};
use redoubt_protocol::{ArchiveWriter, ClockWatch, ClusterHome, Stamp};

use crate::Files;
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::moment::{Moment, Time};
use crate::name::Name;
use crate::restore::CommitTime;
use crate::retention::Limits;
pub use pin::LogPin;
use shift::{Scrub, Shift};

/// How often the thread looks for work, and tries a store that has failed.
const LOOK: Duration = Duration::from_secs(1);
/// How often a failure that lasts is logged.
const REMINDER: Duration = Duration::from_secs(60);
/// How often a writer says in the owner's object how far it has archived.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long a server that stops waits for a store that is slow,
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// and after how long without an answer the store is taken to hang.
const SILENCE_LIMIT: Duration = Duration::from_secs(5);
/// How long a writer waits when clients may be waiting for the next one.
const SHORT_LIMIT: Duration = Duration::from_secs(2);
/// Who waits for a base backup under way is not told of failures that end within this time.
const BASE_PATIENCE: Duration = Duration::from_secs(120);
/// A store that is silent for so long slows writers no more.
const THROTTLE_LEASE: Duration = Duration::from_secs(10);
/// So many conflicts in a row are tried again at once: a deposed writer causes some.
const CONFLICTS: u32 = 4;

/// Why a writer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Another takes over at once, and archives the rest.
    Handover,
    /// It is told to stop. Another takes over, unless that is being stopped too.
    Resign,
    /// The next one starts when a client comes.
    Pause,
    /// The cluster stops. Standbys are told that they have everything.
    Final,
}

/// What the archiver asks of the server.
pub trait Host: Send + 'static {
    /// The settings as they are now.
    fn limits(&self) -> Limits;
    /// The rate to which writers are slowed while the archive is behind, if they are.
    fn throttle_bytes_per_s(&self) -> Option<NonZeroU64>;
    /// The configuration files as they are now.
    fn files(&self) -> Files;
    /// The format of the data directory.
    fn format_version(&self) -> u32;
    /// How many pages a volume has used, by its first page.
    fn pages_in_use(&self, first: &Page) -> u64;
    /// How commits are recognised in the log.
    fn commit_time(&self) -> CommitTime;
    /// The volume is archived in this folder of the location.
    ///
    /// # Errors
    /// When the metadata store fails.
    fn note_folder(&self, folder: &str) -> Result<()>;
    /// The archive has all that earlier writers committed.
    fn note_caught_up(&self);
    /// What tells this cluster from its copies.
    fn home(&self) -> ClusterHome;
}

/// What can be waited for. The answer is a position that can be restored, not below the durable end at the time of asking.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub enum Request {
    /// No more than that.
    Flush,
    /// The position is given this name.
    Point(String),
    /// A base backup is made, or the one under way finished.
    Base,
    /// The same, but not an incremental one.
    FullBase,
    /// The operator declares this cluster the primary, whichever copy has claimed its folder too.
    Claim,
    /// The configuration files are archived again and a full base backup is begun, unless one is under way.
    Renew,
}

impl Request {
    fn is_for_base(&self) -> bool {
        matches!(self, Self::Base | Self::FullBase)
    }
}

/// How the archiver is doing.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Where the newest window begins; nothing until its base backup is done.
    pub restorable_from: Option<Moment>,
    /// How far the log is archived, and when that was last all of it.
    pub archived: Moment,
    /// The archive's size.
    pub bytes: u64,
    /// Objects of the log that this writer has archived.
    pub archived_count: u64,
    /// The last of them, and when.
    pub last_archived: Option<(Name, Time)>,
    /// Attempts that have failed.
    pub failed_count: u64,
    /// When the last one did.
    pub last_failed: Option<Time>,
    /// What is wrong, while something is.
    pub error: Option<String>,
    /// How often records were gone before they could be archived.
    pub gap_count: u64,
    /// How long writers have waited for the archive, added up.
    pub throttled: Duration,
    /// Objects that were found damaged when they were read back.
    pub damaged_count: u64,
    /// Those of them that were replaced.
    pub repaired_count: u64,
    /// Those that could not be, and have not expired.
    pub unrepaired_count: u64,
    /// What the scrub has read.
    pub scrubbed_bytes: u64,
    /// Why objects do not expire or are not read back, while the log is archived all the same.
    pub review_error: Option<String>,
    /// Since when the thread has been working without getting an object archived.
    busy_since: Option<Instant>,
}

type Asked = (Request, Sender<Result<Lsn>>);

enum Call {
    /// Many records have gathered.
    Look,
    Ask(Asked),
    /// Answered if everything is archived.
    Stop(Stop, Sender<()>),
}

/// The way to the thread. Clones share it.
#[derive(Clone)]
pub struct Archiver {
    calls: Sender<Call>,
    status: Arc<Mutex<Status>>,
    /// It outlives the thread, which may end before all is archived.
    _pin: LogPin,
}

impl Archiver {
    /// Begins where the volume's archive ends. Up to `buffer_bytes` of records wait in memory for a slow store.
    ///
    /// # Errors
    /// When there is no thread to be had. A store that fails is tried again and again.
    pub fn start(
        volume: &Volume,
        pin: LogPin,
        location: Location,
        buffer_bytes: usize,
        host: impl Host,
    ) -> io::Result<Self> {
        let (calls, called) = mpsc::channel();
        let bell = calls.clone();
        let follower = volume.follow(buffer_bytes, move || drop(bell.send(Call::Look)));
        let archived = Moment { lsn: Lsn::ZERO, time: Time::now() };
        let status = Arc::new(Mutex::new(Status { archived, ..Status::default() }));
        let (volume, host, serial) = (volume.clone(), Box::new(host), Cell::new(0));
        let token = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let identity = ArchiveWriter { token, epoch: volume.volume_epoch(), home: host.home() };
        let worker = Worker {
            identity,
            pin: pin.clone(),
            is_copying: Cell::new(false),
            volume,
            follower,
            location,
            host,
            status: Arc::clone(&status),
            serial,
            started: Instant::now(),
            clock: RefCell::default(),
            scrub: RefCell::default(),
        };
        std::thread::Builder::new().name("redoubt-archive".into()).spawn(move || worker.run(&called))?;
        Ok(Self { calls, status, _pin: pin })
    }

    /// How it is doing.
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// Where the answer will come. None does when the archiver has stopped.
    pub fn ask(&self, request: Request) -> Receiver<Result<Lsn>> {
        let (answer, answered) = mpsc::channel();
        let _stopped = self.calls.send(Call::Ask((request, answer)));
        answered
    }

    /// Asks, and waits for the answer.
    ///
    /// # Errors
    /// When the store fails, or the archiver has stopped.
    pub fn wait_for(&self, request: Request) -> Result<Lsn> {
        self.ask(request).recv().map_err(|_| ArchiveError::Refused("the archiver has stopped".into()))?
    }

    /// Archives what has been appended, and ends the thread. Returns whether that was done in time; the next writer
    /// archives what is left.
    pub fn stop(&self, stop: Stop) -> bool {
        let ((done, wait), begun) = (mpsc::channel(), Instant::now());
        drop(self.calls.send(Call::Stop(stop, done)));
        let limit = match stop {
            Stop::Handover => Duration::ZERO,
            Stop::Resign | Stop::Pause => SHORT_LIMIT,
            Stop::Final => STOP_LIMIT,
        };
        let hangs =
            || self.status.lock().busy_since.is_some_and(|since| since.elapsed() >= SILENCE_LIMIT.min(limit));
        while begun.elapsed() < limit && !hangs() {
            match wait.recv_timeout(LOOK / 10) {
                Err(RecvTimeoutError::Timeout) => {}
                answer => return answer.is_ok(),
            }
        }
        false
    }

    /// The same for a command. If no writer follows, nobody is waiting and nobody archives the rest, so a slow store gets
    /// all the time that it needs. One that is failing has had its time.
    pub fn stop_after_command(&self, stop: Stop) -> bool {
        if stop != Stop::Final || self.status().error.is_some() {
            return self.stop(stop);
        }
        let (done, wait) = mpsc::channel();
        self.calls.send(Call::Stop(stop, done)).is_ok() && wait.recv().is_ok()
    }
}

/// What the thread has for as long as it lives.
struct Worker {
    identity: ArchiveWriter,
    pin: LogPin,
    /// Whether a base backup was under way at the last turn.
    is_copying: Cell<bool>,
    volume: Volume,
    follower: Follower,
    location: Location,
    host: Box<dyn Host>,
    status: Arc<Mutex<Status>>,
    serial: Cell<u64>,
    started: Instant,
    clock: RefCell<ClockWatch>,
    scrub: RefCell<Scrub>,
}

impl Worker {
    fn run(&self, calls: &Receiver<Call>) {
        let (mut shift, mut asked, mut pause) = (None, Vec::new(), Duration::ZERO);
        let (mut stop, mut logged, mut worked) = (None, None, Instant::now());
        while stop.is_none() {
            for call in calls.recv_timeout(pause).into_iter().chain(calls.try_iter()) {
                match call {
                    Call::Look => {}
                    Call::Ask(one) => asked.push(one),
                    Call::Stop(why, done) => stop = Some((why, done)),
                }
            }
            if self.volume.ended().is_some() || matches!(stop, Some((Stop::Handover, _))) {
                break;
            }
            // Until the opening has its write quorum, another opener may void records below this VDL.
            if self.volume.is_recovering() {
                pause = LOOK / 10;
                continue;
            }
            self.read_clock();
            self.status.lock().busy_since = Some(Instant::now());
            let turn = self.in_shift(&mut shift, |shift| match &stop {
                Some((why, _)) => shift.finish(*why).map(|()| LOOK),
                None => shift.turn(&mut asked),
            });
            self.status.lock().busy_since = None;
            pause = *turn.as_ref().unwrap_or(&LOOK);
            if let Err(error) = turn {
                self.note_failure(&error, &mut logged);
                let is_patient = self.is_copying.get() && worked.elapsed() < BASE_PATIENCE;
                let failed = asked.extract_if(.., |(request, _)| !(is_patient && request.is_for_base()));
                failed.for_each(|(_, answer)| drop(answer.send(Err(error.clone()))));
                continue;
            }
            worked = Instant::now();
            if logged.take().is_some() {
                tracing::info!(target: "event::backup", "archiving works again");
            }
            let _given_up = stop.as_ref().map(|(_, done)| done.send(()));
        }
    }

    /// After a failure nobody knows what the store holds, so the next shift begins with a listing.
    fn in_shift<'a>(
        &'a self,
        shift: &mut Option<Shift<'a>>,
        mut work: impl FnMut(&mut Shift<'a>) -> Result<Duration>,
    ) -> Result<Duration> {
        let mut conflicts = 0;
        loop {
            let begun = shift.take().map_or_else(|| Shift::begin(self), Ok);
            match begun.and_then(|mut current| work(&mut current).inspect(|_| *shift = Some(current))) {
                Err(error @ ArchiveError::Conflict(_)) if conflicts < CONFLICTS => {
                    tracing::warn!("{error}; listing it again");
                    conflicts += 1;
                }
                done => return done,
            }
        }
    }

    /// The present. It may be archived once the clock's watch is owed nothing.
    fn read_clock(&self) -> Stamp {
        // The clock comes first: whatever was acknowledged before that time is at or below this VDL.
        let (time, monotonic) = (Time::now(), self.started.elapsed());
        let now = Stamp { lsn: self.volume.vdl(), time_us: time.0, epoch: self.identity.epoch };
        if let Some(jump_us) = self.clock.borrow_mut().observe(now, monotonic.as_micros() as i64) {
            tracing::warn!(by_ms = jump_us / 1000, "the clock has jumped");
        }
        now
    }

    /// For whenever the store is seen to work.
    fn renew_throttle(&self) {
        self.follower
            .set_backpressure(self.host.throttle_bytes_per_s().map(Backpressure::Archive), THROTTLE_LEASE);
        let waited_us = self.volume.throttle_status().waited_us[ThrottleCause::Archive as usize];
        self.status.lock().throttled = Duration::from_micros(waited_us);
    }

    fn note_failure(&self, error: &ArchiveError, logged: &mut Option<Instant>) {
        self.follower.set_backpressure(None, THROTTLE_LEASE);
        if logged.is_none_or(|at| at.elapsed() >= REMINDER) {
            tracing::error!(target: "event::backup", %error, "archiving has failed and is tried again; writes go on");
            *logged = Some(Instant::now());
        }
        let mut status = self.status.lock();
        status.failed_count += 1;
        status.last_failed = Some(Time::now());
        status.error = Some(error.to_string());
    }
}
