//! An archive session: the archiver's work from the time that it lists the object store's contents until the next
//! failure.

mod branch;
mod expiry;
mod merging;
mod requests;
mod scrub;

use std::time::{Duration, Instant};

use redoubt_client::{MAX_RECORD_RANGE_BYTES, RecordRange};
use redoubt_crypto::KeyId;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::ClockStamp;

use super::{HEARTBEAT_INTERVAL, POLL_INTERVAL, PendingRequest, StopReason, Worker};
use crate::ArchivedConfigFiles;
use crate::base_backup::{PAGES_PER_BACKUP_PART, RunningBackup};
use crate::error::{ArchiveError, Result};
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::origin::head::{self, PageSortedLogUpdater};
use crate::owner::Heartbeat;
use crate::ownership::OwnedFolder;
use crate::parallel::parallel_map;
use crate::point_in_time::{PgLsn, PointInTime, Time};
use crate::retention::ArchiveLimits;
pub(super) use scrub::ScrubState;

/// The longest time between two maintenance runs, which delete expired objects and start base backups. Maintenance also
/// runs whenever the archive has grown by a fixed fraction of its size limit.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);
const MAINTENANCE_RUNS_PER_SIZE_LIMIT: u32 = 32;
/// How many objects of a full base backup are read back, to check them, before an incremental backup uses it as its
/// parent.
const PARENT_BACKUP_OBJECTS_TO_VERIFY: usize = 64;
/// The maximum number of record batches in one log object. Each object costs several round trips, so objects grow while
/// there is a backlog.
const MAX_BATCHES_PER_OBJECT: usize = 4;
/// During a backlog, the archiver keeps increasing the size of log objects as long as an upload takes no longer than
/// this.
const FAST_UPLOAD_TIME: Duration = Duration::from_secs(1);
/// The archiver's polling interval while it has a backlog. It is short because writes are throttled during a backlog,
/// and so rarely wake the archiver.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct ArchiveSession<'a> {
    worker: &'a Worker,
    folder: OwnedFolder,
    /// The end of the archived log.
    archived_end: PointInTime,
    /// The earliest point in time from which the archive can be restored to any later point, up to `archived_end`.
    restore_window_start: Option<PointInTime>,
    backup: Option<RunningBackup>,
    archived_config_files: Option<ArchivedConfigFiles>,
    /// The ID of the master key that encrypts the objects needed to restore the latest state. While a base backup is
    /// running, some of them may still use another key.
    master_key_id: Option<KeyId>,
    page_sorted_log_updater: PageSortedLogUpdater,
    merges: merging::MergeState,
    /// How many record batches the next log object may contain.
    max_batches_per_log_object: usize,
    /// Whether the catalog includes orphans: page image objects that no base backup's manifest refers to.
    catalog_includes_orphans: bool,
    /// When the log was last flushed to the archive.
    last_flush: Instant,
    last_maintenance_time_and_bytes: (Instant, u64),
    /// When the last heartbeat was sent.
    last_heartbeat: Instant,
}

impl<'a> ArchiveSession<'a> {
    pub(super) fn begin(worker: &'a Worker) -> Result<Self> {
        let commit_time = worker.host.commit_time_extractor();
        let folder = OwnedFolder::acquire(&worker.location, &worker.follower, worker.identity, commit_time)?;
        worker.status.lock().busy_since = Some(Instant::now());
        worker.host.record_folder(&folder.name)?;
        let OwnedFolder { store, catalog, .. } = &folder;
        store.clear_staging_folder()?;
        let (window, unfinished) = (catalog.restore_windows().pop(), catalog.unfinished_base_backup());
        let end = unfinished.map(|(_, end)| end).or(window.map(|window| window.latest));
        let origin = worker.host.branch_origin();
        let end = end.or_else(|| origin.map(|origin| branch::end_of_first_log(origin, catalog)));
        let archived_end = end.unwrap_or(PointInTime { lsn: worker.volume.vdl(), time: Time(0) });
        let is_unusable = branch::was_left_by_branch(worker, &folder);
        let (window, unfinished) = if is_unusable { (None, None) } else { (window, unfinished) };
        let archived_config_files = catalog
            .names_of_kind(ObjectKind::ConfigFiles)
            .next_back()
            .and_then(|name| store.get_json(name).ok());
        let mut newest = [ObjectKind::ConfigFiles, ObjectKind::BaseBackup]
            .into_iter()
            .filter_map(|kind| catalog.names_of_kind(kind).next_back());
        let is_current = |name: &ArchiveObjectName| {
            name.kind == ObjectKind::BaseBackup && unfinished.is_some()
                || store.uses_current_key(name).unwrap_or(true)
        };
        let master_key_id = store.current_key()?.filter(|_| newest.all(is_current));
        let (window_start, now) = (
            window.filter(|window| window.latest.lsn == archived_end.lsn).map(|window| window.earliest),
            Instant::now(),
        );
        let mut shift = Self {
            worker,
            page_sorted_log_updater: PageSortedLogUpdater::new(
                store.location.clone(),
                origin.map(|origin| origin.directory.clone()),
                commit_time,
            ),
            folder,
            archived_end,
            restore_window_start: window_start,
            backup: None,
            merges: merging::MergeState::default(),
            max_batches_per_log_object: 1,
            catalog_includes_orphans: false,
            archived_config_files,
            master_key_id,
            last_flush: now,
            last_maintenance_time_and_bytes: (now, 0),
            last_heartbeat: now,
        };
        if let Some((name, _)) = unfinished {
            tracing::info!(parts_done = name.part, "resuming a base backup");
            shift.resume_backup(name)?;
        }
        let flushed = shift.flush().and_then(|()| shift.adopt_origin());
        // The store may be full, so free space even if the flush failed.
        if matches!(flushed, Err(ArchiveError::Store { .. })) && worker.location.directory().is_some() {
            let _in_vain = head::remove_sorted_logs_except(&shift.folder.store, &[]);
        }
        flushed.and(shift.run_maintenance(&worker.host.limits()))?;
        if origin.is_some() {
            // A branch may not run until the first regular heartbeat, and its next process needs one.
            shift.send_heartbeat(false)?;
        }
        worker.host.on_caught_up();
        tracing::info!(archive = %shift.folder.store.location, up_to = %PgLsn(shift.archived_end.lsn), "archiving");
        Ok(shift)
    }

    /// Performs all work that is due. Returns how long to wait before the next call.
    pub(super) fn poll(&mut self, requests: &mut Vec<PendingRequest>) -> Result<Duration> {
        let (limits, begun) = (self.worker.host.limits(), Instant::now());
        let planned_bytes = self.size_budget(&limits).planned_bytes;
        self.worker.renew_throttle_lease();
        self.current_stamp()?;
        if self.master_key_id != self.folder.store.current_key()? {
            (self.master_key_id, self.backup) = (self.folder.store.current_key()?, None);
            self.rearchive_files_and_pages()?;
        }
        if self.last_flush.elapsed() >= limits.flush_interval || self.has_backlog() {
            self.flush_if_log_advanced()?;
        }
        if self.last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
            self.send_heartbeat(false)?;
        }
        if self.last_maintenance_time_and_bytes.0.elapsed() >= maintenance_interval(&limits)
            || self.folder.catalog.total_bytes()
                >= self.last_maintenance_time_and_bytes.1
                    + planned_bytes / u64::from(MAINTENANCE_RUNS_PER_SIZE_LIMIT)
        {
            self.run_maintenance(&limits)?;
        }
        self.begin_needed_backup(requests, &limits)?;
        self.worker.is_backup_running.set(self.backup.is_some());
        self.copy_next_backup_part(&limits)?;
        if self.restore_window_start.is_some() {
            let are_writers_waiting = self.worker.volume.throttle_status().cause.is_some();
            self.page_sorted_log_updater.start_update_if_due(
                &limits,
                planned_bytes,
                &self.folder.catalog,
                are_writers_waiting,
            );
        }
        self.publish_status();
        self.complete_requests(requests)?;
        let look = if self.has_backlog() {
            BACKLOG_POLL_INTERVAL.saturating_sub(begun.elapsed())
        } else {
            self.merge_log()?;
            self.scrub(&limits)?.min(POLL_INTERVAL)
        };
        Ok(match (&self.backup, self.restore_window_start) {
            (_, None) if !self.stores_only_log() => Duration::ZERO,
            // While an older base backup is usable, leave the storage nodes half of their time for other work.
            (Some(_), _) => begun.elapsed().min(look),
            (None, _) => limits.flush_interval.saturating_sub(self.last_flush.elapsed()).min(look),
        })
    }

    fn has_backlog(&self) -> bool {
        self.worker.follower.retained_bytes() >= MAX_RECORD_RANGE_BYTES
    }

    /// Archives the remaining log before the writer stops, including asynchronous commits.
    pub(super) fn finish(&mut self, stop: StopReason) -> Result<()> {
        self.worker.follower.wait_until_all_durable()?;
        self.flush()?;
        if stop == StopReason::ClusterShutdown {
            self.folder.put(ArchiveObjectName { part: 1, ..self.new_object_name(ObjectKind::Log) }, &[])?;
        }
        self.publish_status();
        self.send_heartbeat(stop != StopReason::ShutdownRequested)
    }

    fn send_heartbeat(&mut self, is_last: bool) -> Result<()> {
        let now = self.current_stamp()?;
        if now.lsn == self.archived_end.lsn {
            self.archived_end.time = Time(now.time_us);
        }
        self.last_heartbeat = Instant::now();
        let heartbeat =
            Heartbeat { lsn: self.archived_end.lsn.get(), time_us: self.archived_end.time.0, is_last };
        self.folder.update_owner(|owner| owner.heartbeat = heartbeat)
    }

    fn publish_status(&self) {
        let mut status = self.worker.status.lock();
        (status.restorable_from, status.archived_up_to) = (self.restore_window_start, self.archived_end);
        (status.archive_bytes, status.error) = (self.folder.catalog.total_bytes(), None);
    }

    fn flush_if_log_advanced(&mut self) -> Result<()> {
        let now = self.current_stamp()?;
        if now.lsn > self.archived_end.lsn {
            return self.flush();
        }
        (self.last_flush, self.archived_end.time) = (Instant::now(), Time(now.time_us));
        self.archive_config_files()
    }

    /// Archives all durable log. If there are no new records, writes an empty log object to record that.
    fn flush(&mut self) -> Result<()> {
        self.last_flush = Instant::now();
        let now = self.current_stamp()?;
        self.flush_up_to(now)?;
        self.archive_config_files()
    }

    /// Reads the clock and returns the reading. Any clock jumps that were detected are first marked in the archived
    /// log.
    fn current_stamp(&mut self) -> Result<ClockStamp> {
        let (now, clock) = (self.worker.read_clock(), &self.worker.clock_jump_detector);
        let owed = || clock.borrow().next_pending_stamp();
        while let Some(stamp) = owed() {
            if stamp.lsn >= self.archived_end.lsn {
                self.flush_up_to(stamp)?;
            }
            clock.borrow_mut().on_stamp_archived();
        }
        Ok(now)
    }

    /// Returns the current time and VDL. After a clock jump that the archive does not record yet, returns the time and
    /// VDL at the jump instead. Does not access the object store.
    fn last_safe_clock_stamp(&self) -> ClockStamp {
        let now = self.worker.read_clock();
        self.worker.clock_jump_detector.borrow().next_pending_stamp().unwrap_or(now)
    }

    fn flush_up_to(&mut self, stamp: ClockStamp) -> Result<()> {
        let (time, vdl) = (Time(stamp.time_us), stamp.lsn);
        loop {
            let begun = Instant::now();
            let Some(stretch) = self.next_records(vdl)? else {
                self.record_gap_up_to(vdl)?;
                continue;
            };
            let time = if stretch.last_lsn == vdl { time } else { self.archived_end.time };
            let name = ArchiveObjectName {
                upto_lsn: stretch.last_lsn,
                time,
                ..self.new_object_name(ObjectKind::Log)
            };
            self.folder.put(name, &stretch.records)?;
            self.archived_end = name.end_point();
            self.worker.log_pin.on_archived(name.upto_lsn);
            self.page_sorted_log_updater.on_log_archived(&stretch.records);
            self.worker.follower.release_up_to(name.upto_lsn);
            self.worker.renew_throttle_lease();
            let quick_bytes = if begun.elapsed() < FAST_UPLOAD_TIME { stretch.records.len() } else { 0 };
            self.max_batches_per_log_object =
                (quick_bytes / MAX_RECORD_RANGE_BYTES * 2).clamp(1, MAX_BATCHES_PER_OBJECT);
            let mut status = self.worker.status.lock();
            status.archived_count += 1;
            status.busy_since = Some(Instant::now());
            status.last_archived = Some((name, Time::now()));
            if name.upto_lsn == vdl {
                return Ok(());
            }
        }
    }

    /// Returns the records for the next log object, or `None` if its first records are no longer available.
    fn next_records(&self, vdl: Lsn) -> Result<Option<RecordRange>> {
        let Some(mut all) = self.worker.follower.read_records(self.archived_end.lsn, vdl)? else {
            return Ok(None);
        };
        while all.last_lsn < vdl
            && all.records.len() < self.max_batches_per_log_object * MAX_RECORD_RANGE_BYTES
            && let Some(more) = self.worker.follower.read_records(all.last_lsn, vdl)?
        {
            all.records.reserve_exact(more.records.len());
            all.records.extend(more.records);
            all.last_lsn = more.last_lsn;
        }
        Ok(Some(all))
    }

    /// Marks a gap in the archived log, up to `vdl`. Used when the next records to archive are no longer available
    /// anywhere.
    fn record_gap_up_to(&mut self, vdl: Lsn) -> Result<()> {
        self.folder.put(
            ArchiveObjectName { upto_lsn: vdl, ..self.new_object_name(ObjectKind::LogGapMarker) },
            &[],
        )?;
        tracing::warn!(
            after = %self.archived_end,
            "log records were discarded before they were archived; point-in-time restore resumes at the end of the next base backup"
        );
        self.worker.status.lock().gap_count += 1;
        (self.archived_end.lsn, self.restore_window_start, self.backup) = (vdl, None, None);
        Ok(())
    }

    fn archive_config_files(&mut self) -> Result<()> {
        let files = self.worker.host.config_files();
        if self.archived_config_files.as_ref() != Some(&files) {
            self.folder.put_json(self.new_object_name(ObjectKind::ConfigFiles), &files)?;
            self.archived_config_files = Some(files);
        }
        Ok(())
    }

    /// Archives the configuration files again, and starts a full base backup unless one is in progress.
    fn rearchive_files_and_pages(&mut self) -> Result<()> {
        self.archived_config_files = None;
        self.flush()?;
        match self.worker.host.branch_origin() {
            // A backup that builds on the origin has all of a branch's own pages.
            Some(_) => self.begin_base_backup(&self.worker.host.limits()),
            None => self.begin_full_backup(),
        }
    }

    fn begin_base_backup(&mut self, limits: &ArchiveLimits) -> Result<()> {
        if self.backup.is_some() {
            return Ok(());
        }
        // An incremental backup finds its changed pages in the archived log.
        self.flush_if_log_advanced()?;
        let parts = self.pages_in_use()?.div_ceil(PAGES_PER_BACKUP_PART);
        let name = ArchiveObjectName {
            parent_backup: limits.choose_parent_backup(&self.folder.catalog, parts, Time::now()),
            ..self.new_object_name(ObjectKind::BaseBackup)
        };
        // After a key rotation, the old key must not be needed for longer than the retention time.
        let uses_current_key = |images| self.folder.store.uses_current_key(&images).unwrap_or(false);
        let is_usable =
            name.parent_backup.is_some() && name.parent_image_object_name(0).is_none_or(uses_current_key);
        if is_usable && self.default_if_unreadable(self.is_parent_backup_intact(&name))? {
            self.resume_backup(name)
        } else {
            self.begin_full_backup()
        }
    }

    fn is_parent_backup_intact(&self, base: &ArchiveObjectName) -> Result<bool> {
        let parent = base.full_base_backup();
        let first = getrandom::u64().unwrap_or(0) % parent.part.max(1);
        let (store, parts) =
            (&self.folder.store, (first..parent.part).chain(0..first).take(PARENT_BACKUP_OBJECTS_TO_VERIFY));
        for read in
            parallel_map(&parts.collect::<Vec<_>>(), |part| store.get(&parent.image_object_name(*part)))
        {
            self.worker.status.lock().damaged_count +=
                u64::from(matches!(read, Err(ArchiveError::Damaged { .. })));
            read?;
        }
        // The catalog takes these names from the manifest, so list the store to check that the objects still exist.
        let listed = store.list_from_lsn(ObjectKind::PageImages, parent.after_lsn)?;
        Ok(parent.possible_image_objects().all(|images| listed.contains(&images)))
    }

    /// Turns a read error into the default value, so that the caller falls back from an incremental to a full base
    /// backup. Errors from an S3 bucket are returned unchanged, because the bucket may only be throttling requests.
    fn default_if_unreadable<T: Default>(&self, read: Result<T>) -> Result<T> {
        read.or_else(|error| {
            if matches!(error, ArchiveError::Store { .. }) && self.folder.store.location.directory().is_none()
            {
                return Err(error);
            }
            tracing::error!(%error, "an incremental base backup is not possible; making a full one");
            Ok(T::default())
        })
    }

    /// Starts a full base backup unless one is running. Abandons a running incremental backup.
    fn begin_full_backup(&mut self) -> Result<()> {
        match &self.backup {
            Some(copying) if copying.name.parent_backup.is_none() => Ok(()),
            _ => self.resume_backup(self.new_object_name(ObjectKind::BaseBackup)),
        }
    }

    /// Starts or resumes a base backup at the part (page range) `name.part`.
    fn resume_backup(&mut self, name: ArchiveObjectName) -> Result<()> {
        if self.stores_only_log() {
            return Ok(());
        }
        let (pages, OwnedFolder { store, catalog, .. }) = (self.pages_in_use()?, &self.folder);
        let backup = match name.parent_backup {
            None => Some(RunningBackup::full(name, pages)),
            Some(_) => self.default_if_unreadable(RunningBackup::incremental(name, pages, store, catalog))?,
        };
        let origin_lsn = self.worker.host.branch_origin().map(|origin| origin.lsn);
        self.backup = backup.map(|backup| backup.with_origin_lsn(origin_lsn));
        if self.backup.is_none() { self.begin_full_backup() } else { Ok(()) }
    }

    fn pages_in_use(&self) -> Result<u64> {
        Ok(self.worker.host.pages_in_use(&self.worker.follower.read_pages(&[PageId::new(0)])?[0]))
    }

    fn copy_next_backup_part(&mut self, limits: &ArchiveLimits) -> Result<()> {
        self.folder.collect_uploads(usize::MAX)?;
        let Some(copying) = &mut self.backup else { return Ok(()) };
        if !copying.is_log_scan_complete() {
            let goes_on = copying.scan_for_changed_pages(&self.folder.store, &self.folder.catalog);
            return if self.default_if_unreadable(goes_on)? { Ok(()) } else { self.begin_full_backup() };
        }
        let has_more = copying.read_next_part(&self.worker.follower, &self.folder.catalog)?;
        // Archive the log first, so that a writer that resumes this backup has that log, and therefore these page
        // versions, in its history. Several parts share that wait.
        if copying.highest_page_lsn > self.archived_end.lsn {
            if has_more && copying.unsent_parts.len() < self.folder.max_uploads() / 2 {
                return Ok(());
            }
            self.flush()?;
        }
        // A gap in the log ends the backup.
        let Some(copying) = &mut self.backup else { return Ok(()) };
        for (name, content) in std::mem::take(&mut copying.unsent_parts) {
            self.folder.start_upload(name, content)?;
        }
        if has_more {
            Ok(())
        } else {
            self.folder.collect_uploads(0).and_then(|()| self.finish_base_backup(limits))
        }
    }

    fn finish_base_backup(&mut self, limits: &ArchiveLimits) -> Result<()> {
        // Here the clock is read last, so that no commit in the pages is later than that time.
        let (upto, time) = (self.worker.volume.vdl(), Time::now());
        self.flush()?;
        let Some(copying) = self.backup.take() else { return Ok(()) };
        let (name, contents) = copying.finish(self.manifest(), &self.folder.catalog);
        let name = ArchiveObjectName { upto_lsn: upto, time, ..name };
        self.folder.put_json(name, &contents)?;
        self.restore_window_start.get_or_insert(name.end_point());
        self.run_maintenance(limits)?;
        let (bytes, from) =
            (self.folder.catalog.base_backup_bytes(&name), self.restore_window_start.unwrap_or_default());
        tracing::info!(target: "event::backup", bytes, incremental = name.parent_backup.is_some(), restorable_from = %from, "a base backup is done");
        if limits.max_size_bytes.is_some_and(|limit| self.folder.catalog.total_bytes() > limit) {
            tracing::warn!(
                bytes = self.folder.catalog.total_bytes(),
                "redoubt.archive_size is too small for this volume, and is exceeded"
            );
        }
        Ok(())
    }

    /// Deletes expired objects, and starts a base backup if one is due.
    fn run_maintenance(&mut self, limits: &ArchiveLimits) -> Result<()> {
        let checked = self.folder.spot_check_saved_listing();
        if matches!(checked, Ok(false)) {
            return Err(self
                .folder
                .store
                .location
                .store_error("its log has changed unexpectedly; listing it again"));
        }
        let expired = self
            .delete_expired_objects(limits)
            .and_then(|()| self.folder.save_listing(self.new_object_name(ObjectKind::SavedListing)));
        self.last_maintenance_time_and_bytes = (Instant::now(), self.folder.catalog.total_bytes());
        if limits.is_base_backup_due(
            &self.folder.catalog,
            self.size_budget(limits),
            self.last_safe_clock_stamp(),
        ) {
            self.begin_base_backup(limits)?;
        }
        let error = match expired.and(checked).and(self.worker.scrub.borrow().outcome()) {
            Err(conflict @ ArchiveError::Conflict(_)) => return Err(conflict),
            reviewed => reviewed.err().map(|error| error.to_string()),
        };
        let mut status = self.worker.status.lock();
        if let (Some(error), None) = (&error, &status.maintenance_error) {
            tracing::error!(error, "old objects cannot be deleted or read back; archiving continues");
        }
        status.maintenance_error = error;
        Ok(())
    }

    /// Returns a new, unique name for an archive object. Both LSNs in the name are the LSN at which the archived log
    /// ends.
    fn new_object_name(&self, kind: ObjectKind) -> ArchiveObjectName {
        let serial = self.worker.next_object_serial.replace(self.worker.next_object_serial.get() + 1);
        let (PointInTime { lsn, time }, epoch) = (self.archived_end, self.worker.volume.volume_epoch());
        ArchiveObjectName {
            kind,
            after_lsn: lsn,
            upto_lsn: lsn,
            epoch,
            serial,
            part: 0,
            time,
            parent_backup: None,
        }
    }
}

fn maintenance_interval(limits: &ArchiveLimits) -> Duration {
    MAINTENANCE_INTERVAL.min(limits.retention / MAINTENANCE_RUNS_PER_SIZE_LIMIT)
}
