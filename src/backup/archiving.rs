//! Runs the writer's archiver: applies its settings, and reports its state to SQL, `ctl` and `/metrics`.

use crate::backup::restore_test::RestoreTester;
use crate::backup::{location, restore};
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::topology::Topology;
use crate::datadir::{config, directory, settings};
use crate::error::{Error, Result};
use crate::instance::reports::ArchiverStatus;
use metrics::{counter, gauge};
use redoubt_archive::{
    Archive, ArchiveError, ArchiveLimits, ArchiveListingSource, ArchiveRequest, ArchivedConfigFiles,
    Archiver, ArchiverHost, ArchiverReadFloorPin, BranchOrigin, CommitTimeFn, Location, PgLsn, StopReason,
    Time,
};
use redoubt_client::Volume;
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Page};
use redoubt_protocol::ClusterLocation;
use redoubt_session::branch_access::BranchMode;
use redoubt_session::settings::{Parameter, SettingSource, Settings};
use redoubt_session::{ArchiveControl, ArchiverStatistics, Instance};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

/// The configuration files that are archived along with the volume. Encryption keys are not archived.
pub(crate) const ARCHIVED_CONFIG_FILES: [&str; 4] =
    ["postgresql.conf", config::AUTO_FILE, "pg_hba.conf", "pg_ident.conf"];
/// The start of the engine's clock, 2000-01-01, in microseconds since the Unix epoch.
pub(crate) const ENGINE_CLOCK_ZERO: Time = Time(946_684_800_000_000);
/// The marker file left by a writer that stopped before everything was archived. It contains the volume's last LSN.
pub(crate) const UNARCHIVED_LOG_MARKER_FILE: &str = "archive_behind";
/// A file that exists from the start of a writer's archiver until its orderly end. A writer that dies leaves it behind.
const ARCHIVING_MARKER_FILE: &str = "archive_open";
/// The delay after which a paused cluster whose archive is behind starts a writer to retry archiving.
const ARCHIVING_RESUME_DELAY: Duration = Duration::from_secs(15);
/// The socket on which commands reach the archiver, whichever process is the writer.
pub(crate) const ARCHIVER_SOCKET: &str = "archiver";
/// How often a session that is waiting for the archiver checks for cancellation.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long an instance's report that it cannot see the archive stays valid. If the report is not repeated in this
/// time, the instance is assumed to have left the cluster.
const ARCHIVE_UNSEEN_REPORT_TTL: Duration = Duration::from_secs(120);

/// This process's archiver, if any. It is global because a process may become the writer long after it has started
/// serving `ctl` and `/metrics`.
static RUNNING_ARCHIVER: Mutex<Option<Arc<RunningArchiver>>> = Mutex::new(None);
/// The pin that makes the storage nodes retain the log that is not yet archived. It is held from the time the volume is
/// opened until the process exits, because even a stopping writer tells the nodes which log they may discard.
static UNARCHIVED_LOG_PIN: Mutex<Option<ArchiverReadFloorPin>> = Mutex::new(None);

/// A request to the archiver's socket.
#[derive(Serialize, Deserialize)]
pub(crate) enum ArchiverSocketRequest {
    Drill,
    /// Requests the name of the archive's newest log object. The name identifies the current archive: no other archive,
    /// and no older copy of this one, contains that object.
    NewestObject,
    /// Reports whether an instance can see the archive's newest log object from its machine.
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
    Archiver(ArchiveRequest),
}

struct RunningArchiver {
    archiver: Archiver,
    volume: Volume,
    directory: PathBuf,
    restore_tests: Arc<RestoreTester>,
    /// The instances that cannot see the archive, each with the reason and the time of its last report.
    visibility_problem_reports: parking_lot::Mutex<BTreeMap<String, (String, Instant)>>,
}

impl RunningArchiver {
    fn handle_request(&self, question: ArchiverSocketRequest, call: RequestConnection) {
        match question {
            ArchiverSocketRequest::Archiver(request) => {
                call.respond(self.archiver.submit_and_wait(request).map(Lsn::get).map_err(Error::from))
            }
            ArchiverSocketRequest::Drill => call.respond(self.restore_tests.run(false).and_then(|drilled| {
                match self.archive_visibility_problems().pop() {
                    Some(problem) => Err(problem.into()),
                    None => Ok(drilled),
                }
            })),
            ArchiverSocketRequest::SnapshotTaken { name, lsn } => {
                log_snapshot_created(&name, Lsn::new(lsn));
                call.respond(Ok(()));
            }
            ArchiverSocketRequest::NewestObject => {
                call.respond(Ok(self.archiver.progress().last_archived.map(|(name, _)| name)))
            }
            ArchiverSocketRequest::View { instance, problem } => {
                match problem {
                    Some(problem) => {
                        self.visibility_problem_reports.lock().insert(instance, (problem, Instant::now()))
                    }
                    None => self.visibility_problem_reports.lock().remove(&instance),
                };
                call.respond(Ok(()));
            }
        }
    }

    fn archive_visibility_problems(&self) -> Vec<String> {
        let mut unshared = self.visibility_problem_reports.lock();
        unshared.retain(|_, (_, said)| said.elapsed() < ARCHIVE_UNSEEN_REPORT_TTL);
        unshared.iter().map(|(instance, (problem, _))| format!("on {instance}, {problem}")).collect()
    }
}

fn log_snapshot_created(name: &str, lsn: Lsn) {
    tracing::info!(target: "event::backup", lsn = %PgLsn(lsn), "created snapshot {name:?}");
}

/// Opens the archive that `place` refers to: the archive of a data directory, or an archive given by its own location.
pub(crate) fn open(place: &str, source: ArchiveListingSource) -> Result<Archive> {
    let directory = Path::new(place);
    let location = match location::last_archive_folder(directory) {
        Some(folder) => Location::parse(&folder, directory),
        None if directory::ProcessMode::detect(directory).is_some() => {
            return Err(format!(
                "directory \"{place}\" has no archive; a server keeps one with archive_mode=on, and if that is set, redoubt status shows why archiving fails"
            )
            .into());
        }
        None => Location::parse(place, Path::new("")),
    };
    Ok(Archive::open(&location?, source)?)
}

/// Returns when a writer in this directory stopped without having archived all of its log, unless it has caught up since.
pub(crate) fn unarchived_stop_time(directory: &Path) -> Option<SystemTime> {
    fs::metadata(directory.join(UNARCHIVED_LOG_MARKER_FILE)).ok()?.modified().ok()
}

/// Returns whether a writer in this directory has begun to archive and has not finished. If none runs, the last one has
/// died, and the archive may lack its last commits.
pub(crate) fn has_unfinished_archiver(directory: &Path) -> bool {
    directory.join(ARCHIVING_MARKER_FILE).exists()
}

/// Records that this directory's writer has finished archiving, or that another writer does it now.
pub(crate) fn mark_archiver_finished(directory: &Path) {
    let _absent = fs::remove_file(directory.join(ARCHIVING_MARKER_FILE));
}

/// Returns a warning, with the reason, if the archive of `place` is known to be missing some of its cluster's commits.
pub(crate) fn missing_commits_warning(place: &str, archive: &Archive) -> Option<String> {
    let last = fs::read_to_string(Path::new(place).join(UNARCHIVED_LOG_MARKER_FILE))
        .ok()
        .and_then(|text| text.parse::<PgLsn>().ok());
    let behind = last.filter(|last| last.0 > archive.catalog.end_lsn()).map(|last| {
        format!(
            "the server stopped at LSN {last}, beyond the archive's end; its next start archives the rest"
        )
    });
    let lost = archive
        .lost_log_end()
        .map(|end| format!("the end of the archive is missing: it previously reached LSN {}", PgLsn(end)));
    let is_stale = archive
        .owner_epoch()
        .is_some_and(|epoch| Some(epoch) < location::last_archiver_epoch(Path::new(place)));
    let stale = is_stale.then_some("the cluster's last writer has not written to this archive; redoubt.archive_location must be shared by all machines");
    behind.or(lost).or(stale.or(archive.abandonment_reason()).map(String::from))
}

/// Returns whether a paused cluster should start a writer so that the archive can catch up.
pub(crate) fn needs_writer_for_archiving(directory: &Path) -> bool {
    unarchived_stop_time(directory)
        .is_some_and(|left| !left.elapsed().is_ok_and(|since| since < ARCHIVING_RESUME_DELAY))
}

/// Makes the storage nodes retain the log that earlier writers have not archived. A writer must call this before its
/// engine raises the read floor, the LSN below which the nodes may discard log.
pub(crate) fn pin_unarchived_log(volume: &Volume, settings: &Settings) -> Result<()> {
    if settings.text(Parameter::ArchiveMode) != "off" || BranchMode::branch_name().is_some() {
        *UNARCHIVED_LOG_PIN.lock().expect("nothing panics under it") = Some(new_log_pin(volume)?);
    }
    Ok(())
}

fn new_log_pin(volume: &Volume) -> Result<ArchiverReadFloorPin> {
    ArchiverReadFloorPin::start(volume, BranchMode::branch_name().is_some()).map_err(Error::ThreadSpawn)
}

/// Starts archiving if the settings enable it. The writer calls this once its volume contains a database.
pub(crate) fn start(volume: &Volume, instance: &Arc<Instance>, directory: &Path) -> Result<()> {
    let settings = instance.settings();
    let location = settings::archive_location(&settings, directory)?;
    if let Err(error) = location::abandon_former_archive(volume, directory, location.as_ref()) {
        tracing::warn!(%error, "could not tell whether the archive's location has changed");
    }
    let Some(location) = location else {
        let _absent = fs::remove_file(directory.join(UNARCHIVED_LOG_MARKER_FILE));
        mark_archiver_finished(directory);
        return Ok(());
    };
    if let Err(error) = fs::File::create(directory.join(ARCHIVING_MARKER_FILE)) {
        tracing::warn!(%error, "could not create \"{ARCHIVING_MARKER_FILE}\"");
    }
    if !(settings.text(Parameter::ArchiveCommand).is_empty()
        && settings.text(Parameter::ArchiveLibrary).is_empty())
    {
        tracing::warn!(%location, "archive_command and archive_library are not used; see redoubt.archive_location");
    }
    let asked = Arc::clone(instance);
    let archiver = spawn_archiver(volume, directory, None, move || asked.settings())?;
    let asked = Arc::downgrade(instance);
    let interval_s =
        move || asked.upgrade().map_or(0, |asked| asked.settings().int(Parameter::ArchiveDrillInterval));
    let running = Arc::new(RunningArchiver {
        restore_tests: RestoreTester::start(volume, &archiver, directory, move || {
            Duration::from_secs(interval_s() as u64)
        })?,
        archiver: archiver.clone(),
        volume: volume.clone(),
        directory: directory.into(),
        visibility_problem_reports: parking_lot::Mutex::default(),
    });
    let asked = Arc::downgrade(&running);
    let answer = move |question, call: RequestConnection| match asked.upgrade() {
        Some(running) => running.handle_request(question, call),
        None => call.respond_with_error(Error::Unavailable("the archiver has stopped".into())),
    };
    if let Err(error) = requests::serve(directory, ARCHIVER_SOCKET, answer) {
        tracing::warn!(%error, "could not open the archiver's socket: ctl cannot make base backups or snapshots");
    }
    instance.set_archiver(Box::new(SessionArchiveControl(archiver, directory.into())));
    *RUNNING_ARCHIVER.lock().expect("nothing panics under it") = Some(running);
    Ok(())
}

/// Resumes archiving for a stopped cluster, at its last archive location. This archiver deletes no expired objects.
pub(crate) fn resume_for_stopped_cluster(volume: &Volume, directory: &Path) -> Result<Archiver> {
    let noted = location::last_archive_folder(directory).ok_or("the cluster has no archive")?;
    let location = &*Location::parse(&noted, Path::new(""))?.parent().to_string();
    let most = &*i32::MAX.to_string();
    let mut settings = Settings::default();
    for (name, value) in [("location", location), ("retention", most), ("size", most), ("scrub_rate", "0")] {
        settings.set_base_value(&format!("redoubt.archive_{name}"), value, SettingSource::CommandLine)?;
    }
    let settings = Arc::new(settings);
    spawn_archiver(volume, directory, None, move || Arc::clone(&settings))
}

/// Archives the last records and stops the archiver. Call this after sessions have ended and before the volume is
/// closed. Only the first call has an effect.
pub(crate) fn stop_archiver(stop: StopReason) {
    let Some(running) = RUNNING_ARCHIVER.lock().expect("nothing panics under it").take() else {
        return;
    };
    let RunningArchiver { archiver, volume, directory, .. } = &*running;
    let (is_done, status, last) = (archiver.stop(stop), archiver.progress(), PgLsn(volume.vdl()));
    // On one machine the next writer shares the marker, which must stay if that writer fails to start.
    if stop != StopReason::Handover || matches!(Topology::detect(directory), Ok(Topology::MultiMachine(_))) {
        mark_archiver_finished(directory);
    }
    if stop == StopReason::Handover {
        return;
    }
    if status.archived_up_to.lsn < last.0 || status.restorable_from.is_none() {
        tracing::warn!(%last, "the last records were not archived in time; the next start archives them");
        if let Err(error) =
            directory::write_durably(&directory.join(UNARCHIVED_LOG_MARKER_FILE), &last.to_string())
        {
            tracing::warn!(%error, "could not write \"{UNARCHIVED_LOG_MARKER_FILE}\"");
            // An empty file needs no block of a full disk, and is enough for `redoubt stop` and the status.
            let _logged_above = fs::File::create(directory.join(UNARCHIVED_LOG_MARKER_FILE));
        }
    } else if !is_done {
        tracing::warn!("the archive has every commit, but the server's shutdown is not recorded in it");
    }
}

/// Returns the archiver's status, or `None` if this process is not archiving.
pub(crate) fn current_status() -> Option<ArchiverStatus> {
    let running = running_archiver()?;
    let (status, drills, mut warnings) = (
        running.archiver.progress(),
        running.restore_tests.current_results(),
        running.archive_visibility_problems(),
    );
    warnings.extend(drills.error.iter().map(|error| format!("the last drill has failed: {error}")));
    warnings.extend(Some(status.unrepaired_count).filter(|count| *count > 0).map(|count| {
        format!("damaged objects that could not be replaced: {count}; redoubt ctl backup verify lists them")
    }));
    Some(ArchiverStatus {
        proven: drills.verified_point().map(Into::into),
        warnings,
        retention_cut: status.is_retention_cut,
        archived_lsn: PgLsn(status.archived_up_to.lsn).to_string(),
        lag_ms: Time::now().duration_since(status.archived_up_to.time).as_millis() as u64,
        failures: status.failed_count,
        error: status.error.or(status
            .maintenance_error
            .map(|error| format!("the log is archived, but archive maintenance failed: {error}"))),
    })
}

/// Updates the archive's metrics.
pub(crate) fn update_archive_metrics() {
    let Some(running) = running_archiver() else { return };
    let (status, drills) = (running.archiver.progress(), running.restore_tests.current_results());
    let proven = drills.verified_point().unwrap_or_default();
    let lag = Time::now().duration_since(status.archived_up_to.time);
    let window = status
        .restorable_from
        .map_or(Duration::ZERO, |from| status.archived_up_to.time.duration_since(from.time));
    for (name, value) in [
        ("redoubt_archive_lsn", status.archived_up_to.lsn.get() as f64),
        ("redoubt_archive_lag_seconds", lag.as_secs_f64()),
        ("redoubt_archive_window_seconds", window.as_secs_f64()),
        ("redoubt_archive_retention_cut", status.is_retention_cut.into()),
        ("redoubt_archive_bytes", status.archive_bytes as f64),
        ("redoubt_archive_proven_lsn", proven.lsn.get() as f64),
        ("redoubt_archive_proven_timestamp_seconds", proven.time.0 as f64 / 1e6),
        ("redoubt_archive_drill_interval_seconds", (running.restore_tests.interval_setting)().as_secs_f64()),
        ("redoubt_archive_drill_failed", drills.error.is_some().into()),
        ("redoubt_archive_unshared_instances", running.archive_visibility_problems().len() as f64),
    ] {
        gauge!(name).set(value);
    }
    for (name, value) in [
        ("redoubt_archive_failures_total", status.failed_count),
        ("redoubt_archive_gaps_total", status.gap_count),
        ("redoubt_archive_throttled_seconds_total", status.throttled_duration.as_secs()),
        ("redoubt_archive_damaged_total", status.damaged_count),
        ("redoubt_archive_repaired_total", status.repaired_count),
        ("redoubt_archive_scrubbed_bytes_total", status.scrubbed_bytes),
    ] {
        counter!(name).absolute(value);
    }
}

/// Starts an archiver, without the services and the status that [`start`] adds.
pub(crate) fn spawn_archiver(
    volume: &Volume,
    directory: &Path,
    branch_origin: Option<BranchOrigin>,
    settings: impl Fn() -> Arc<Settings> + Send + 'static,
) -> Result<Archiver> {
    let location = Location::parse(settings().text(Parameter::ArchiveLocation), directory)?;
    let buffer_bytes = settings().int(Parameter::ArchiveBuffers) as usize * 1024;
    let pinned = UNARCHIVED_LOG_PIN.lock().expect("nothing panics under it").clone();
    let (pin, cluster_identity) = (
        pinned.map_or_else(|| new_log_pin(volume), Ok)?,
        location::cluster_identity(volume, directory, &location)?,
    );
    let server = WriterArchiverHost {
        settings: Box::new(settings),
        directory: directory.into(),
        volume: volume.clone(),
        cluster_identity,
        branch_origin,
    };
    Archiver::start(volume, pin, location, buffer_bytes, server).map_err(Error::ThreadSpawn)
}

fn running_archiver() -> Option<Arc<RunningArchiver>> {
    RUNNING_ARCHIVER.lock().expect("nothing panics under it").clone()
}

struct WriterArchiverHost {
    settings: Box<dyn Fn() -> Arc<Settings> + Send>,
    directory: PathBuf,
    volume: Volume,
    cluster_identity: ClusterLocation,
    branch_origin: Option<BranchOrigin>,
}

impl ArchiverHost for WriterArchiverHost {
    fn limits(&self) -> ArchiveLimits {
        let settings = (self.settings)();
        let number = |parameter| settings.int(parameter) as u64;
        ArchiveLimits {
            flush_interval: match number(Parameter::ArchiveTimeout) {
                0 => Duration::from_millis(number(Parameter::ArchiveInterval)),
                timeout_s => Duration::from_secs(timeout_s),
            },
            retention: Duration::from_secs(number(Parameter::ArchiveRetention)),
            max_size_bytes: Some(number(Parameter::ArchiveSize) << 20).filter(|bytes| *bytes > 0),
            page_sorted_log_lag_bytes: number(Parameter::ArchiveHeadLag) << 10,
            scrub_bytes_per_s: number(Parameter::ArchiveScrubRate) << 10,
        }
    }

    fn throttle_bytes_per_s(&self) -> Option<NonZeroU64> {
        NonZeroU64::new((self.settings)().int(Parameter::ArchiveThrottleRate) as u64 * 1024)
    }

    fn commit_time_extractor(&self) -> CommitTimeFn {
        restore::commit_time
    }

    fn config_files(&self) -> ArchivedConfigFiles {
        let read = |name: &str| Some((name.to_owned(), fs::read_to_string(self.directory.join(name)).ok()?));
        ARCHIVED_CONFIG_FILES.into_iter().filter_map(read).collect()
    }

    fn format_version(&self) -> u32 {
        directory::FORMAT_VERSION
    }

    fn pages_in_use(&self, first: &Page) -> u64 {
        redoubt_buffer::pages_in_use(first)
    }

    fn record_folder(&self, folder: &str) -> Result<(), ArchiveError> {
        let location = Location::parse((self.settings)().text(Parameter::ArchiveLocation), Path::new(""));
        let folder = location.expect("the archiver was started with it").join(folder);
        Ok(location::record_archive_folder(&self.volume, &self.directory, &folder.to_string())?)
    }

    fn on_caught_up(&self) {
        let _absent = fs::remove_file(self.directory.join(UNARCHIVED_LOG_MARKER_FILE));
    }

    fn cluster_identity(&self) -> ClusterLocation {
        self.cluster_identity
    }

    fn branch_origin(&self) -> Option<&BranchOrigin> {
        self.branch_origin.as_ref()
    }
}

/// The archiver's interface for SQL sessions: the archiver and the path of the data directory.
struct SessionArchiveControl(Archiver, PathBuf);

impl ArchiveControl for SessionArchiveControl {
    fn archive_now(&self, point: Option<&str>, check: &dyn Fn() -> PgResult<()>) -> PgResult<Lsn> {
        let answer =
            self.0.submit(point.map_or(ArchiveRequest::Flush, |name| ArchiveRequest::Point(name.into())));
        loop {
            match answer.recv_timeout(CANCEL_CHECK_INTERVAL) {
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
        let archive = open(&self.1.to_string_lossy(), ArchiveListingSource::FullListing)
            .map_err(|error| failed(&error))?;
        archive.create_snapshot(name, lsn).map_err(|error| match error {
            ArchiveError::Unsatisfiable(reason) => PgError::new(code::INVALID_PARAMETER_VALUE, reason),
            other => failed(&other),
        })?;
        log_snapshot_created(name, lsn);
        Ok(())
    }

    fn statistics(&self) -> ArchiverStatistics {
        let (status, engine_us) = (self.0.progress(), |time: Time| time.0 - ENGINE_CLOCK_ZERO.0);
        ArchiverStatistics {
            archived_count: status.archived_count,
            last_archived: status.last_archived.map(|(name, time)| (name.to_string(), engine_us(time))),
            failed_count: status.failed_count,
            last_failed_us: status.last_failed_at.map(engine_us),
        }
    }
}
