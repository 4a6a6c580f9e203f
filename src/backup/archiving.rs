//! Runs the writer's archiver: applies its settings, and reports its state to SQL, `ctl` and `/metrics`.

use crate::backup::drill::Drills;
use crate::backup::{location, restore};
use crate::datadir::requests::{self, Call};
use crate::datadir::{config, directory, settings};
use crate::error::{Error, Result};
use crate::instance::reports::ArchiverStatus;
use metrics::{counter, gauge};
use redoubt_archive::{
    Archive, ArchiveError, Archiver, CatalogSource, CommitTime, Files, Host, Limits, Location, LogPin,
    Position, Request, Stop, Time,
};
use redoubt_client::Volume;
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Page};
use redoubt_protocol::ClusterHome;
use redoubt_session::settings::{Parameter, Settings, Source};
use redoubt_session::{ArchiverStatistics, Archiving, Instance};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The configuration files that are archived along with the volume. Encryption keys are not archived.
pub(crate) const FILES: [&str; 4] = ["postgresql.conf", config::AUTO_FILE, "pg_hba.conf", "pg_ident.conf"];
/// The start of the engine's clock, 2000-01-01, in microseconds since the Unix epoch.
pub(crate) const ENGINE_EPOCH: Time = Time(946_684_800_000_000);
/// The marker file left by a writer that stopped before everything was archived. It contains the volume's last LSN.
pub(crate) const BEHIND_FILE: &str = "archive_behind";
/// The delay after which a paused cluster whose archive is behind starts a writer to retry archiving.
const WAKE_AFTER: Duration = Duration::from_secs(15);
/// At most the storage nodes' log size divided by this number may be pinned. Six nodes may share one log, and small
/// commits leave its blocks half empty.
const LOG_PER_PINNED: usize = 32;
/// The socket on which commands reach the archiver, whichever process is the writer.
pub(crate) const SOCKET: &str = "archiver";
/// How often a session that is waiting for the archiver checks for cancellation.
const LOOK: Duration = Duration::from_millis(50);
/// An instance's report that it cannot see the archive expires after this time unless repeated. The instance is then
/// assumed to have left the cluster.
const VIEW_LIFETIME: Duration = Duration::from_secs(120);

/// This process's archiver, if any. It is global because a process may become the writer long after it has started
/// serving `ctl` and `/metrics`.
static RUNNING: Mutex<Option<Arc<Running>>> = Mutex::new(None);
/// Pins the unarchived log from the time the volume is opened until the process exits, because a stopping writer still
/// sends its read floor to the nodes.
static PINNED: Mutex<Option<LogPin>> = Mutex::new(None);

/// A request to the archiver's socket.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    Drill,
    /// Requests the name of the newest log object. No other archive, and no older copy of this one, contains that
    /// object.
    NewestObject,
    /// Reports whether an instance can see the newest log object.
    View {
        instance: String,
        problem: Option<String>,
    },
    /// Reports that a command has created a snapshot, so that the console lists the event.
    SnapshotTaken {
        name: String,
        lsn: u64,
    },
    #[serde(untagged)]
    Archiver(Request),
}

struct Running {
    archiver: Archiver,
    volume: Volume,
    directory: PathBuf,
    drills: Arc<Drills>,
    /// The instances that cannot see the archive, each with the reason and the time of its last report.
    unshared: parking_lot::Mutex<BTreeMap<String, (String, Instant)>>,
}

impl Running {
    fn answer(&self, question: Question, call: Call) {
        match question {
            Question::Archiver(request) => {
                call.answer(self.archiver.wait_for(request).map(Lsn::get).map_err(Error::from))
            }
            Question::Drill => {
                call.answer(self.drills.run(false).and_then(|drilled| match self.unshared().pop() {
                    Some(problem) => Err(problem.into()),
                    None => Ok(drilled),
                }))
            }
            Question::SnapshotTaken { name, lsn } => {
                log_snapshot(&name, Lsn::new(lsn));
                call.answer(Ok(()));
            }
            Question::NewestObject => {
                call.answer(Ok(self.archiver.status().last_archived.map(|(name, _)| name)))
            }
            Question::View { instance, problem } => {
                match problem {
                    Some(problem) => self.unshared.lock().insert(instance, (problem, Instant::now())),
                    None => self.unshared.lock().remove(&instance),
                };
                call.answer(Ok(()));
            }
        }
    }

    fn unshared(&self) -> Vec<String> {
        let mut unshared = self.unshared.lock();
        unshared.retain(|_, (_, said)| said.elapsed() < VIEW_LIFETIME);
        unshared.iter().map(|(instance, (problem, _))| format!("on {instance}, {problem}")).collect()
    }
}

fn log_snapshot(name: &str, lsn: Lsn) {
    tracing::info!(target: "event::backup", lsn = %Position(lsn), "the snapshot {name:?} is taken");
}

/// Opens the archive that `place` refers to: the archive of a data directory, or an archive given by its own location.
pub(crate) fn open(place: &str, source: CatalogSource) -> Result<Archive> {
    let directory = Path::new(place);
    let location = match location::last_folder(directory) {
        Some(folder) => Location::parse(&folder, directory),
        None if directory::Mode::of(directory).is_some() => {
            return Err(format!(
                "directory \"{place}\" has no archive; a server keeps one with archive_mode=on"
            )
            .into());
        }
        None => Location::parse(place, Path::new("")),
    };
    Ok(Archive::open(&location?, source)?)
}

/// Returns why the archive of `place` is missing commits of its cluster, if it is known to.
pub(crate) fn shortfall(place: &str, archive: &Archive) -> Option<String> {
    let last = fs::read_to_string(Path::new(place).join(BEHIND_FILE))
        .ok()
        .and_then(|text| text.parse::<Position>().ok());
    let behind = last.filter(|last| last.0 > archive.catalog.end()).map(|last| {
        format!(
            "the server stopped at LSN {last}, beyond the archive's end; its next start archives the rest"
        )
    });
    let lost = archive
        .lost_end()
        .map(|end| format!("the archive has lost its end: it once reached LSN {}", Position(end)));
    let is_stale =
        archive.owner_epoch().is_some_and(|epoch| Some(epoch) < location::last_epoch(Path::new(place)));
    let stale = is_stale.then_some("the cluster's last writer has not reached this archive; redoubt.archive_location must be a place that all machines share");
    behind.or(lost).or(stale.or(archive.departure()).map(String::from))
}

/// Returns whether a paused cluster should start a writer so that the archive can catch up.
pub(crate) fn wants_writer(directory: &Path) -> bool {
    let left = fs::metadata(directory.join(BEHIND_FILE)).and_then(|file| file.modified());
    left.is_ok_and(|left| !left.elapsed().is_ok_and(|since| since < WAKE_AFTER))
}

/// Pins the log that earlier writers have not archived. A writer must call this before its engine raises the read
/// floor.
pub(crate) fn pin_log(volume: &Volume, settings: &Settings) -> Result<()> {
    if settings.text(Parameter::ArchiveMode) != "off" {
        *PINNED.lock().expect("nothing panics under it") = Some(new_pin(volume, settings)?);
    }
    Ok(())
}

fn new_pin(volume: &Volume, settings: &Settings) -> Result<LogPin> {
    let bytes = |parameter| settings.int(parameter) as usize * 1024;
    // The pinned amount is measured in the archiver's buffers, which never fill completely.
    let limit_bytes =
        (bytes(Parameter::ArchiveBuffers) / 8 * 7).min(bytes(Parameter::LogSize) / LOG_PER_PINNED);
    LogPin::start(volume, limit_bytes, bytes(Parameter::LogSize)).map_err(Error::Threads)
}

/// Starts archiving if the settings enable it. The writer calls this once its volume contains a database.
pub(crate) fn start(volume: &Volume, instance: &Arc<Instance>, directory: &Path) -> Result<()> {
    let settings = instance.settings();
    let location = settings::archive_location(&settings, directory)?;
    if let Err(error) = location::leave_former(volume, directory, location.as_ref()) {
        tracing::warn!(%error, "could not tell whether the archive's location has changed");
    }
    let Some(location) = location else {
        let _absent = fs::remove_file(directory.join(BEHIND_FILE));
        return Ok(());
    };
    if !(settings.text(Parameter::ArchiveCommand).is_empty()
        && settings.text(Parameter::ArchiveLibrary).is_empty())
    {
        tracing::warn!(%location, "archive_command and archive_library are not used; see redoubt.archive_location");
    }
    let asked = Arc::clone(instance);
    let archiver = spawn(volume, directory, move || asked.settings())?;
    let asked = Arc::downgrade(instance);
    let interval_s =
        move || asked.upgrade().map_or(0, |asked| asked.settings().int(Parameter::ArchiveDrillInterval));
    let running =
        Arc::new(Running {
            drills: Drills::start(volume, &archiver, directory, move || {
                Duration::from_secs(interval_s() as u64)
            })?,
            archiver: archiver.clone(),
            volume: volume.clone(),
            directory: directory.into(),
            unshared: parking_lot::Mutex::default(),
        });
    let asked = Arc::downgrade(&running);
    let answer = move |question, call: Call| match asked.upgrade() {
        Some(running) => running.answer(question, call),
        None => call.refuse(Error::Unavailable("the archiver has stopped".into())),
    };
    if let Err(error) = requests::serve(directory, SOCKET, answer) {
        tracing::warn!(%error, "no socket for the archiver: ctl will make no base backups or snapshots");
    }
    instance.set_archiving(Box::new(ForSessions(archiver, directory.into())));
    *RUNNING.lock().expect("nothing panics under it") = Some(running);
    Ok(())
}

/// Resumes archiving for a stopped cluster, at its last archive location. Nothing is expired in the meantime.
pub(crate) fn resume(volume: &Volume, directory: &Path) -> Result<Archiver> {
    let noted = location::last_folder(directory).ok_or("the cluster has no archive")?;
    let location = &*Location::parse(&noted, Path::new(""))?.parent().to_string();
    let most = &*i32::MAX.to_string();
    let mut settings = Settings::default();
    for (name, value) in [("location", location), ("retention", most), ("size", most), ("scrub_rate", "0")] {
        settings.set_base(&format!("redoubt.archive_{name}"), value, Source::CommandLine)?;
    }
    let settings = Arc::new(settings);
    spawn(volume, directory, move || Arc::clone(&settings))
}

/// Archives the last records and stops the archiver. Call this after sessions have ended and before the volume is
/// closed. Only the first call has an effect.
pub(crate) fn stop(stop: Stop) {
    let Some(running) = RUNNING.lock().expect("nothing panics under it").take() else {
        return;
    };
    let Running { archiver, volume, directory, .. } = &*running;
    let (is_done, status, last) = (archiver.stop(stop), archiver.status(), Position(volume.vdl()));
    if stop == Stop::Handover {
        return;
    }
    if status.archived.lsn < last.0 || status.restorable_from.is_none() {
        tracing::warn!(%last, "the last records were not archived in time; the next start archives them");
        if let Err(error) = directory::write_durably(&directory.join(BEHIND_FILE), &last.to_string()) {
            tracing::warn!(%error, "could not write \"{BEHIND_FILE}\"");
        }
    } else if !is_done {
        tracing::warn!("the archive has every commit, but does not say that the server has stopped");
    }
}

/// Returns the archiver's status, or `None` if this process is not archiving.
pub(crate) fn describe() -> Option<ArchiverStatus> {
    let running = running()?;
    let (status, drills, mut warnings) =
        (running.archiver.status(), running.drills.record(), running.unshared());
    warnings.extend(drills.error.iter().map(|error| format!("the last drill has failed: {error}")));
    warnings.extend(Some(status.unrepaired_count).filter(|count| *count > 0).map(|count| {
        format!("damaged objects that could not be replaced: {count}; redoubt ctl backup verify names them")
    }));
    Some(ArchiverStatus {
        proven: drills.proven().map(Into::into),
        warnings,
        archived_lsn: Position(status.archived.lsn).to_string(),
        lag_ms: Time::now().since(status.archived.time).as_millis() as u64,
        failures: status.failed_count,
        error: status.error.or(status.review_error.map(|error| format!("the log is archived, but: {error}"))),
    })
}

/// Updates the archive's metrics.
pub(crate) fn measure() {
    let Some(running) = running() else { return };
    let (status, drills) = (running.archiver.status(), running.drills.record());
    let proven = drills.proven().unwrap_or_default();
    let lag = Time::now().since(status.archived.time);
    let window = status.restorable_from.map_or(Duration::ZERO, |from| status.archived.time.since(from.time));
    for (name, value) in [
        ("redoubt_archive_lsn", status.archived.lsn.get() as f64),
        ("redoubt_archive_lag_seconds", lag.as_secs_f64()),
        ("redoubt_archive_window_seconds", window.as_secs_f64()),
        ("redoubt_archive_bytes", status.bytes as f64),
        ("redoubt_archive_proven_lsn", proven.lsn.get() as f64),
        ("redoubt_archive_proven_timestamp_seconds", proven.time.0 as f64 / 1e6),
        ("redoubt_archive_drill_interval_seconds", (running.drills.interval)().as_secs_f64()),
        ("redoubt_archive_drill_failed", drills.error.is_some().into()),
        ("redoubt_archive_unshared_instances", running.unshared().len() as f64),
    ] {
        gauge!(name).set(value);
    }
    for (name, value) in [
        ("redoubt_archive_failures_total", status.failed_count),
        ("redoubt_archive_gaps_total", status.gap_count),
        ("redoubt_archive_throttled_seconds_total", status.throttled.as_secs()),
        ("redoubt_archive_damaged_total", status.damaged_count),
        ("redoubt_archive_repaired_total", status.repaired_count),
        ("redoubt_archive_scrubbed_bytes_total", status.scrubbed_bytes),
    ] {
        counter!(name).absolute(value);
    }
}

fn spawn(
    volume: &Volume,
    directory: &Path,
    settings: impl Fn() -> Arc<Settings> + Send + 'static,
) -> Result<Archiver> {
    let location = Location::parse(settings().text(Parameter::ArchiveLocation), directory)?;
    let buffer_bytes = settings().int(Parameter::ArchiveBuffers) as usize * 1024;
    let pinned = PINNED.lock().expect("nothing panics under it").clone();
    let (pin, home) = (
        pinned.map_or_else(|| new_pin(volume, &settings()), Ok)?,
        location::home(volume, directory, &location)?,
    );
    let server =
        Server { settings: Box::new(settings), directory: directory.into(), volume: volume.clone(), home };
    Archiver::start(volume, pin, location, buffer_bytes, server).map_err(Error::Threads)
}

fn running() -> Option<Arc<Running>> {
    RUNNING.lock().expect("nothing panics under it").clone()
}

struct Server {
    settings: Box<dyn Fn() -> Arc<Settings> + Send>,
    directory: PathBuf,
    volume: Volume,
    home: ClusterHome,
}

impl Host for Server {
    fn limits(&self) -> Limits {
        let settings = (self.settings)();
        let number = |parameter| settings.int(parameter) as u64;
        Limits {
            interval: match number(Parameter::ArchiveTimeout) {
                0 => Duration::from_millis(number(Parameter::ArchiveInterval)),
                timeout_s => Duration::from_secs(timeout_s),
            },
            retention: Duration::from_secs(number(Parameter::ArchiveRetention)),
            size_bytes: number(Parameter::ArchiveSize) << 20,
            head_lag_bytes: number(Parameter::ArchiveHeadLag) << 10,
            scrub_bytes_per_s: number(Parameter::ArchiveScrubRate) << 10,
        }
    }

    fn throttle_bytes_per_s(&self) -> Option<NonZeroU64> {
        NonZeroU64::new((self.settings)().int(Parameter::ArchiveThrottleRate) as u64 * 1024)
    }

    fn commit_time(&self) -> CommitTime {
        restore::commit_time
    }

    fn files(&self) -> Files {
        let read = |name: &str| Some((name.to_owned(), fs::read_to_string(self.directory.join(name)).ok()?));
        FILES.into_iter().filter_map(read).collect()
    }

    fn format_version(&self) -> u32 {
        directory::FORMAT_VERSION
    }

    fn pages_in_use(&self, first: &Page) -> u64 {
        redoubt_buffer::pages_in_use(first)
    }

    fn note_folder(&self, folder: &str) -> Result<(), ArchiveError> {
        let location = Location::parse((self.settings)().text(Parameter::ArchiveLocation), Path::new(""));
        let folder = location.expect("the archiver was started with it").join(folder);
        Ok(location::note(&self.volume, &self.directory, &folder.to_string())?)
    }

    fn note_caught_up(&self) {
        let _absent = fs::remove_file(self.directory.join(BEHIND_FILE));
    }

    fn home(&self) -> ClusterHome {
        self.home
    }
}

/// The archiver's interface for SQL sessions: the archiver and the path of the data directory.
struct ForSessions(Archiver, PathBuf);

impl Archiving for ForSessions {
    fn archive_now(&self, point: Option<&str>, check: &dyn Fn() -> PgResult<()>) -> PgResult<Lsn> {
        let answer = self.0.ask(point.map_or(Request::Flush, |name| Request::Point(name.into())));
        loop {
            match answer.recv_timeout(LOOK) {
                Ok(answer) => return answer.map_err(|error| PgError::new(code::IO_ERROR, error.to_string())),
                Err(RecvTimeoutError::Timeout) => check()?,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(PgError::new(
                        code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "the archiver has stopped",
                    ));
                }
            }
        }
    }

    fn create_snapshot(&self, name: &str, lsn: Lsn) -> PgResult<()> {
        let failed = |error: &dyn std::error::Error| PgError::new(code::IO_ERROR, error.to_string());
        let archive =
            open(&self.1.to_string_lossy(), CatalogSource::Store).map_err(|error| failed(&error))?;
        archive.create_snapshot(name, lsn).map_err(|error| match error {
            ArchiveError::Refused(reason) => PgError::new(code::INVALID_PARAMETER_VALUE, reason),
            other => failed(&other),
        })?;
        log_snapshot(name, lsn);
        Ok(())
    }

    fn statistics(&self) -> ArchiverStatistics {
        let (status, engine_us) = (self.0.status(), |time: Time| time.0 - ENGINE_EPOCH.0);
        ArchiverStatistics {
            archived_count: status.archived_count,
            last_archived: status.last_archived.map(|(name, time)| (name.to_string(), engine_us(time))),
            failed_count: status.failed_count,
            last_failed_us: status.last_failed.map(engine_us),
        }
    }
}
