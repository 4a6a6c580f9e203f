//! The writer's thread that keeps the archive. Nothing on the way of a commit waits for it.

mod shift;

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_client::{Follower, Volume};
use redoubt_page::{Lsn, Page};

use crate::Files;
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::moment::{Moment, Time};
use crate::name::Name;
use crate::restore::CommitTime;
use crate::retention::Limits;
use shift::Shift;

/// How often the thread looks for work, and tries a store that has failed.
const LOOK: Duration = Duration::from_secs(1);
/// How often a failure that lasts is logged.
const REMINDER: Duration = Duration::from_secs(60);
/// How long a server that stops waits for its last records to be archived.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// What the archiver asks of the server.
pub trait Host: Send + 'static {
    /// The settings as they are now.
    fn limits(&self) -> Limits;
    /// The configuration files as they are now.
    fn files(&self) -> Files;
    /// The format of the data directory.
    fn format_version(&self) -> u32;
    /// How many pages a volume has used, by its first page.
    fn pages_in_use(&self, first: &Page) -> u64;
    /// How commits are recognised in the log.
    fn commit_time(&self) -> CommitTime;
    /// The volume is archived in this folder of the location.
    fn note_folder(&self, folder: &str);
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
    /// Objects that were found damaged when they were read back.
    pub damaged_count: u64,
}

type Asked = (Request, Sender<Result<Lsn>>);

enum Call {
    /// Many records have gathered.
    Look,
    Ask(Asked),
    /// The sender is dropped when it is done.
    Stop {
        done: Sender<()>,
        is_final: bool,
    },
}

/// The way to the thread. Clones share it.
#[derive(Clone)]
pub struct Archiver {
    calls: Sender<Call>,
    status: Arc<Mutex<Status>>,
}

impl Archiver {
    /// Begins where the volume's archive ends. Up to `buffer_bytes` of records wait in memory for a slow store.
    ///
    /// # Errors
    /// When there is no thread to be had. A store that fails is tried again and again.
    pub fn start(
        volume: &Volume,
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
        let worker = Worker { volume, follower, location, host, status: Arc::clone(&status), serial };
        std::thread::Builder::new().name("redoubt-archive".into()).spawn(move || worker.run(&called))?;
        Ok(Self { calls, status })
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

    /// Archives what has been appended, and ends the thread. `is_final` tells standbys that no other writer takes over.
    pub fn stop(&self, is_final: bool) {
        let (done, wait) = mpsc::channel();
        drop(self.calls.send(Call::Stop { done, is_final }));
        if wait.recv_timeout(STOP_LIMIT) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!("the last records were not archived in time; the next start archives them");
        }
    }
}

/// What the thread has for as long as it lives.
struct Worker {
    volume: Volume,
    follower: Follower,
    location: Location,
    host: Box<dyn Host>,
    status: Arc<Mutex<Status>>,
    serial: Cell<u64>,
}

impl Worker {
    fn run(&self, calls: &Receiver<Call>) {
        let (mut shift, mut asked, mut pause) = (None, Vec::new(), Duration::ZERO);
        let (mut stop, mut logged) = (None, None);
        while stop.is_none() {
            for call in calls.recv_timeout(pause).into_iter().chain(calls.try_iter()) {
                match call {
                    Call::Look => {}
                    Call::Ask(one) => asked.push(one),
                    Call::Stop { done, is_final } => stop = Some((done, is_final)),
                }
            }
            if self.volume.ended().is_some() {
                return;
            }
            // After a failure nobody knows what the store holds, so the next shift begins with a listing.
            let turn = shift.take().map_or_else(|| Shift::begin(self), Ok).and_then(|mut current| {
                pause = match &stop {
                    Some((_, is_final)) => current.finish(*is_final).map(|()| LOOK),
                    None => current.turn(&mut asked),
                }?;
                shift = Some(current);
                Ok(())
            });
            match turn {
                Err(error) => {
                    self.note_failure(&error, &mut logged);
                    asked.drain(..).for_each(|(_, answer)| drop(answer.send(Err(error.clone()))));
                    pause = LOOK;
                }
                Ok(()) if logged.take().is_some() => tracing::info!("archiving works again"),
                Ok(()) => {}
            }
        }
    }

    fn note_failure(&self, error: &ArchiveError, logged: &mut Option<Instant>) {
        if logged.is_none_or(|at| at.elapsed() >= REMINDER) {
            tracing::error!(%error, "archiving has failed and is tried again; writes go on");
            *logged = Some(Instant::now());
        }
        let mut status = self.status.lock();
        status.failed_count += 1;
        status.last_failed = Some(Time::now());
        status.error = Some(error.to_string());
    }
}
