//! Schedules and runs the writer's restore tests (`ctl backup drill`). Their results are kept in the metadata store for
//! the next writer.

use crate::backup::{location, update_json};
use crate::datadir::permissions;
use crate::error::{Context, Error, Result};
use crate::instance::reports::ArchivePoint;
use parking_lot::Mutex;
use redoubt_archive::{
    ArchiveError, ArchiveRequest, Archiver, Location, PointInTime, RestoreTest, RestoreTestReport, Time,
};
use redoubt_client::{MetadataError, Volume};
use redoubt_page::Lsn;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, thread};

const RESULTS_KEY: &str = "archive-drill";
const SCRATCH_DIR: &str = "drill.tmp";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A writer starts no scheduled restore test during this time after startup, while its caches are cold.
const STARTUP_DELAY: Duration = Duration::from_secs(300);
/// Slows a scheduled restore test while sessions are waiting on the write throttle: after each piece of work, the test
/// pauses for this multiple of the time that the work took.
const THROTTLED_PAUSE_FACTOR: u32 = 10;
/// The longest delay before a failed restore test is retried.
const RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The JSON output of `redoubt ctl backup drill --json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct RestoreTestSummary {
    pub(crate) proven: ArchivePoint,
    pub(crate) pages: u64,
    pub(crate) warnings: Vec<String>,
}

/// The stored results of the restore tests of one archive folder.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RestoreTestResults {
    folder: Option<String>,
    /// The LSN and time up to which the last successful restore test verified the archive.
    proven: Option<(u64, i64)>,
    /// When the last restore test ended, in microseconds. If it failed, `error` gives the reason.
    ended_us: i64,
    pub(super) error: Option<String>,
}

impl RestoreTestResults {
    pub(super) fn verified_point(&self) -> Option<PointInTime> {
        self.proven.map(|(lsn, time_us)| PointInTime { lsn: Lsn::new(lsn), time: Time(time_us) })
    }
}

/// Runs the writer's restore tests, on a schedule and on request.
pub(super) struct RestoreTester {
    volume: Volume,
    archiver: Archiver,
    directory: PathBuf,
    /// Returns the current setting for the interval between tests. Zero disables scheduled tests.
    pub(super) interval_setting: Box<dyn Fn() -> Duration + Send + Sync>,
    results: Mutex<RestoreTestResults>,
    /// Held while a test is running.
    run_lock: Mutex<()>,
}

impl RestoreTester {
    pub(super) fn start(
        volume: &Volume,
        archiver: &Archiver,
        directory: &Path,
        interval: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Result<Arc<Self>> {
        let drills = Arc::new(Self {
            volume: volume.clone(),
            archiver: archiver.clone(),
            directory: directory.into(),
            interval_setting: Box::new(interval),
            results: Mutex::default(),
            run_lock: Mutex::default(),
        });
        let scheduled = Arc::clone(&drills);
        let thread = thread::Builder::new().name("redoubt-drill".into());
        thread.spawn(move || scheduled.run_scheduled_tests()).map_err(Error::ThreadSpawn)?;
        Ok(drills)
    }

    /// Returns the restore test results for the current archive folder. Results recorded for another folder are
    /// ignored.
    pub(super) fn current_results(&self) -> RestoreTestResults {
        let (record, folder) =
            (self.results.lock().clone(), location::read_archive_location_file(&self.directory));
        if record.folder == folder { record } else { RestoreTestResults::default() }
    }

    /// Runs a restore test, after waiting for any test in progress. With `is_paced`, the test pauses so that it loads
    /// the storage nodes and the object store only half of the time.
    pub(super) fn run(&self, is_paced: bool) -> Result<RestoreTestSummary> {
        let _turn = self.run_lock.lock();
        let mut proof = self.verify_archive(is_paced);
        let _absent = fs::remove_dir_all(self.directory.join(SCRATCH_DIR));
        self.volume.terminal_error().map_or(Ok(()), Err)?;
        if let Err(Error::Archive(ArchiveError::Damaged { .. } | ArchiveError::Inconsistent(_))) = proof
            && self.archiver.submit_and_wait(ArchiveRequest::Renew).is_ok()
        {
            proof = proof.context("the archive failed verification, so a full base backup is being made");
        }
        let record = RestoreTestResults {
            folder: location::read_archive_location_file(&self.directory),
            proven: proof
                .as_ref()
                .ok()
                .map(|proof| (proof.verified_point.lsn.get(), proof.verified_point.time.0))
                .or(self.current_results().proven),
            ended_us: Time::now().0,
            error: proof.as_ref().err().map(ToString::to_string),
        };
        if let Err(error) = self.update_results(|stored| stored.clone_from(&record)) {
            tracing::warn!(%error, "could not record this drill for the next writer");
        }
        *self.results.lock() = record;
        let RestoreTestReport { verified_point, compared_page_count, warnings } = proof
            .inspect_err(|error| tracing::error!(target: "event::backup", %error, "a drill has failed"))?;
        tracing::info!(target: "event::backup", at = %verified_point, pages = compared_page_count, "a drill has proven the archive");
        Ok(RestoreTestSummary { proven: verified_point.into(), pages: compared_page_count, warnings })
    }

    fn verify_archive(&self, is_paced: bool) -> Result<RestoreTestReport> {
        let lsn = self.archiver.submit_and_wait(ArchiveRequest::Flush)?;
        let folder =
            location::last_archive_folder(&self.directory).ok_or("the archive's location is not recorded")?;
        let (folder, scratch) =
            (Location::parse(&folder, &self.directory)?, self.directory.join(SCRATCH_DIR));
        permissions::create_private_dir(&scratch).context(scratch.display())?;
        let drill = RestoreTest {
            volume: &self.volume,
            archiver: &self.archiver,
            folder: &folder,
            scratch_directory: &scratch,
            count_used_pages: redoubt_buffer::pages_in_use,
        };
        let mut rested = Instant::now();
        Ok(drill.run(lsn, &mut |_, _| {
            if is_paced {
                let is_throttled = self.volume.throttle_status().cause.is_some();
                let multiple = if is_throttled { THROTTLED_PAUSE_FACTOR } else { 1 };
                thread::park_timeout(rested.elapsed().min(POLL_INTERVAL) * multiple);
                rested = Instant::now();
            }
        })?)
    }

    fn run_scheduled_tests(&self) {
        let (started, turn) = (Instant::now(), self.run_lock.lock());
        let _of_an_interrupted_one = fs::remove_dir_all(self.directory.join(SCRATCH_DIR));
        *self.results.lock() = self.update_results(|_| ()).unwrap_or_default();
        drop(turn);
        while self.volume.terminal_error().is_none() {
            if self.is_due(started) {
                let _recorded = self.run(true);
            }
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn is_due(&self, started: Instant) -> bool {
        let interval = (self.interval_setting)();
        if interval.is_zero() || started.elapsed() < interval.min(STARTUP_DELAY) || self.run_lock.is_locked()
        {
            return false;
        }
        let record = self.current_results();
        // If the clock jumps in either direction, the next test runs early.
        let since = Time::now()
            .0
            .checked_sub(record.ended_us)
            .and_then(|us| us.try_into().ok())
            .map(Duration::from_micros);
        since.is_none_or(|since| {
            since >= if record.error.is_some() { interval.min(RETRY_AFTER) } else { interval }
        })
    }

    fn update_results(
        &self,
        change: impl Fn(&mut RestoreTestResults),
    ) -> Result<RestoreTestResults, MetadataError> {
        update_json(self.volume.follow_log(0, || ()).metadata(), RESULTS_KEY, |record| {
            change(record);
            Ok(())
        })
    }
}
