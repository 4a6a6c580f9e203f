//! The scrub is a background check that reads back every archived object at a limited rate, and replaces damaged
//! objects. It covers the archive, its snapshots, and the page-sorted copies of the log that it keeps for clones.
//!
//! A *pass* visits each name in the archiver's catalog once, so it also detects deleted objects. A pass starts at a
//! random name, so that a series of short-lived writers still covers the whole archive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{ArchiveSession, maintenance_interval};
use crate::base_backup::{page_ids_of_part, read_page_images};
use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result};
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::origin::head;
use crate::retention::ArchiveLimits;
use crate::snapshot;
use crate::store::Store;

/// The minimum number of bytes that one request counts for against the scrub's rate limit, so that the limit also
/// bounds the number of requests.
const MIN_BYTES_CHARGED_PER_REQUEST: u64 = 64 << 10;
/// After a pass over the whole archive, the scrub pauses for the pass's duration times this factor, but for at most a
/// day.
const PAUSE_TO_PASS_DURATION_RATIO: u32 = 20;
const MAX_PAUSE_BETWEEN_PASSES: Duration = Duration::from_secs(86_400);

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ScrubFolder {
    #[default]
    Archive,
    Snapshot(String),
    /// The folder that holds a copy of the log since this base backup, sorted by page.
    PageSortedLog(ArchiveObjectName),
}

/// The progress of the background check that reads archived objects back. It is preserved across archive sessions.
#[derive(Default)]
pub(crate) struct ScrubState {
    /// The folders that the current pass of the scrub has not listed yet.
    remaining_folders: Vec<ScrubFolder>,
    current_folder: ScrubFolder,
    remaining_objects: Vec<(ArchiveObjectName, u64)>,
    /// The end time and size of the last read by the scrub (the background check of archived objects), for rate
    /// limiting. The time is measured from the archiver's start.
    last_read_end_time_and_bytes: (Duration, u64),
    bytes_in_current_pass: u64,
    unrepaired_objects: BTreeMap<ScrubFolder, BTreeSet<ArchiveObjectName>>,
    /// The error that prevented an object or folder from being read in this pass of the scrub (the background check of
    /// archived objects).
    error: Option<ArchiveError>,
}

impl ScrubState {
    pub(super) fn outcome(&self) -> Result<()> {
        self.error.clone().map_or(Ok(()), Err)
    }

    fn next_step_time(&self, limits: &ArchiveLimits) -> Duration {
        let time_for = |bytes: u64| Duration::from_secs_f64(bytes as f64 / limits.scrub_bytes_per_s as f64);
        let rest = match self.remaining_objects.is_empty() && self.remaining_folders.is_empty() {
            true if self.error.is_some() => maintenance_interval(limits),
            true => (time_for(self.bytes_in_current_pass) * PAUSE_TO_PASS_DURATION_RATIO)
                .clamp(maintenance_interval(limits), MAX_PAUSE_BETWEEN_PASSES),
            false => Duration::ZERO,
        };
        self.last_read_end_time_and_bytes.0 + time_for(self.last_read_end_time_and_bytes.1) + rest
    }
}

impl ArchiveSession<'_> {
    /// Performs the next step of the scrub if it is due: reads one object back, or lists one folder. Returns the time
    /// until the next step.
    pub(super) fn scrub(&mut self, limits: &ArchiveLimits) -> Result<Duration> {
        let worker = self.worker;
        let scrub = &mut *worker.scrub.borrow_mut();
        if limits.scrub_bytes_per_s == 0 {
            scrub.error = None;
            return Ok(Duration::MAX);
        }
        if scrub.next_step_time(limits) <= worker.started_at.elapsed() {
            let (object, begun) = (scrub.remaining_objects.pop(), Instant::now());
            let step = match object {
                Some((name, _)) => self.scrub_object(scrub, name),
                None => self.list_next_folder(scrub),
            };
            let bytes = object.map_or(0, |(_, bytes)| bytes);
            // Leave half of a slow link's time for archiving the log.
            scrub.last_read_end_time_and_bytes =
                (worker.started_at.elapsed() + begun.elapsed(), bytes.max(MIN_BYTES_CHARGED_PER_REQUEST));
            scrub.bytes_in_current_pass += scrub.last_read_end_time_and_bytes.1;
            match step {
                Ok(()) => worker.status.lock().scrubbed_bytes += bytes,
                Err(conflict @ ArchiveError::Conflict(_)) => return Err(conflict),
                Err(error) => scrub.error = Some(error),
            }
        }
        scrub
            .unrepaired_objects
            .entry(ScrubFolder::Archive)
            .or_default()
            .retain(|name| self.folder.catalog.contains(name));
        worker.status.lock().unrepaired_count =
            scrub.unrepaired_objects.values().map(|names| names.len() as u64).sum();
        Ok(scrub.next_step_time(limits).saturating_sub(worker.started_at.elapsed()))
    }

    fn list_next_folder(&self, scrub: &mut ScrubState) -> Result<()> {
        let Some(folder) = scrub.remaining_folders.pop() else {
            (scrub.bytes_in_current_pass, scrub.error) = (0, None);
            let snapshots = self.folder.store.list_subfolders(snapshot::SNAPSHOTS_FOLDER)?;
            let page_sorted_logs = self
                .folder
                .catalog
                .names_of_kind(ObjectKind::BaseBackup)
                .copied()
                .map(ScrubFolder::PageSortedLog);
            scrub.remaining_folders = rotate_randomly(
                snapshots.into_iter().map(ScrubFolder::Snapshot).chain(page_sorted_logs).collect(),
            );
            scrub.remaining_folders.push(ScrubFolder::Archive);
            scrub.unrepaired_objects.retain(|folder, _| scrub.remaining_folders.contains(folder));
            return Ok(());
        };
        let Some(store) = self.open_folder_store(&folder)? else { return Ok(()) };
        let catalog = match folder {
            ScrubFolder::Archive => self.folder.catalog.clone(),
            ScrubFolder::PageSortedLog(_) => {
                store.list_objects_of_kinds(&head::PAGE_SORTED_LOG_OBJECT_KINDS)?
            }
            ScrubFolder::Snapshot(_) => self.list_snapshot(&store)?,
        };
        scrub.unrepaired_objects.entry(folder.clone()).or_default().retain(|name| catalog.contains(name));
        scrub.remaining_objects =
            rotate_randomly(catalog.names().map(|name| (*name, catalog.object_bytes(name))).collect());
        scrub.current_folder = folder;
        Ok(())
    }

    /// Returns the objects that an archive snapshot should contain. No manifest lists a snapshot's log objects, so
    /// missing ones are inferred: each gap in the snapshot's log is filled with the main archive's objects for that LSN
    /// range.
    fn list_snapshot(&self, store: &Store) -> Result<ArchiveCatalog> {
        let mut catalog = store.catalog_from_manifests()?;
        catalog.merge_from(store.list_objects_of_kinds(&[ObjectKind::Log])?);
        let Some(base) = catalog.names_of_kind(ObjectKind::BaseBackup).next().copied() else {
            return Ok(catalog);
        };
        for (after, upto) in catalog.missing_lsn_ranges() {
            let log = self
                .folder
                .catalog
                .contiguous_log_objects(after)
                .filter(|log| log.upto_lsn > after && log.after_lsn < upto);
            let cut = |log: &ArchiveObjectName| match log.merge_level() {
                0 => *log,
                _ => ArchiveObjectName {
                    after_lsn: after.max(log.after_lsn),
                    upto_lsn: upto.min(log.upto_lsn),
                    part: 0,
                    time: base.time,
                    ..*log
                },
            };
            catalog.extend(log.map(cut).filter(|log| log.upto_lsn <= upto).map(|log| (log, 0)));
        }
        let lost = |(after, upto)| {
            (
                ArchiveObjectName {
                    kind: ObjectKind::Log,
                    after_lsn: after,
                    upto_lsn: upto,
                    part: 0,
                    ..base
                },
                0,
            )
        };
        catalog.extend(catalog.missing_lsn_ranges().into_iter().map(lost));
        Ok(catalog)
    }

    fn scrub_object(&mut self, scrub: &mut ScrubState, name: ArchiveObjectName) -> Result<()> {
        let Some(store) = self.open_folder_store(&scrub.current_folder)? else { return Ok(()) };
        let is_snapshot = match scrub.current_folder {
            ScrubFolder::PageSortedLog(base) => {
                return self.scrub_page_sorted_log_object(&store, base, &name);
            }
            ScrubFolder::Archive if !self.folder.catalog.contains(&name) => return Ok(()),
            ScrubFolder::Archive => false,
            ScrubFolder::Snapshot(_) => true,
        };
        let unrepaired = scrub.unrepaired_objects.entry(scrub.current_folder.clone()).or_default();
        let error = match store.verify_object(&name) {
            Err(error @ ArchiveError::Damaged { .. }) => error,
            checked => return checked.map(|()| unrepaired.retain(|other| *other != name)),
        };
        if !is_snapshot {
            // If the disk is unmounted, every object appears to be missing.
            self.folder.confirm_ownership()?;
        } else if !store.has_object(&name)? && !self.list_snapshot(&store)?.contains(&name) {
            // The snapshot was dropped or recreated after it was listed.
            return Ok(());
        }
        if unrepaired.insert(name) {
            self.record_damage(&store, &error);
        }
        let sound = match is_snapshot.then(|| self.folder.store.get(&name)).and_then(Result::ok) {
            None => self.rebuild_from_volume(&name)?,
            sound => sound,
        };
        match (sound, is_snapshot) {
            (Some(content), true) => drop(store.put(&name, &content)?),
            (Some(content), false) => self.folder.rewrite_damaged_object(name, &content)?,
            (None, false) if self.is_needed_for_latest_restore(&name) => {
                tracing::warn!(%name, "the damaged object cannot be rebuilt from the volume; making a full base backup");
                self.backup = None;
                return self.rearchive_files_and_pages();
            }
            (None, _) => return Ok(()),
        }
        store.verify_object(&name)?;
        tracing::info!(target: "event::backup", archive = %store.location, %name, "a damaged object was replaced");
        unrepaired.remove(&name);
        self.worker.status.lock().repaired_count += 1;
        Ok(())
    }

    /// Checks one object of a head (a copy of the log since a base backup, sorted by page). A damaged head is removed,
    /// unless a clone has a retention hold on it. If the removed head was the newest, it is rebuilt from the log.
    fn scrub_page_sorted_log_object(
        &mut self,
        page_sorted_log: &Store,
        base: ArchiveObjectName,
        name: &ArchiveObjectName,
    ) -> Result<()> {
        match page_sorted_log.get(name) {
            Err(error @ ArchiveError::Damaged { .. }) if page_sorted_log.has_object(name)? => {
                self.folder.confirm_ownership()?;
                self.record_damage(page_sorted_log, &error);
                self.page_sorted_log_updater.on_damage(base, *name);
                Ok(())
            }
            // The head's maintenance thread may delete objects at any time.
            Ok(_) | Err(ArchiveError::Damaged { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn record_damage(&self, store: &Store, error: &ArchiveError) {
        tracing::error!(target: "event::backup", archive = %store.location, %error, "the scrub has found damage");
        self.worker.status.lock().damaged_count += 1;
    }

    /// Rebuilds the content of a damaged archive object from the volume. Returns `None` unless the new content is valid
    /// for every restore that would have used the damaged object.
    fn rebuild_from_volume(&self, name: &ArchiveObjectName) -> Result<Option<Vec<u8>>> {
        let (follower, catalog) = (&self.worker.follower, &self.folder.catalog);
        Ok(match name.kind {
            // Only objects in this folder are known to belong to this volume's history.
            _ if !catalog.contains(name) => None,
            ObjectKind::LogGapMarker => Some(Vec::new()),
            ObjectKind::Log if follower.is_durable(name.upto_lsn) => {
                let (mut records, mut last) = (Vec::new(), name.after_lsn);
                while last < name.upto_lsn {
                    let Some(stretch) = follower.read_records(last, name.upto_lsn)? else { return Ok(None) };
                    records.extend(stretch.records);
                    last = stretch.last_lsn;
                }
                Some(records)
            }
            ObjectKind::PageImages => {
                // A base backup may contain page versions from any LSN up to its end.
                let base = catalog
                    .names_of_kind(ObjectKind::BaseBackup)
                    .find(|base| base.image_object_name(name.part) == *name);
                let (content, highest) =
                    read_page_images(follower, &page_ids_of_part(name.part, self.pages_in_use()?), None)?;
                (highest <= base.unwrap_or(name).upto_lsn).then_some(content)
            }
            ObjectKind::ConfigFiles
                if catalog.names_of_kind(ObjectKind::ConfigFiles).next_back() == Some(name) =>
            {
                self.archived_config_files
                    .as_ref()
                    .map(|files| serde_json::to_vec(files).expect("texts are JSON"))
            }
            _ => None,
        })
    }

    /// Whether an object is needed to restore the latest state. A running base backup is treated as if it had finished.
    fn is_needed_for_latest_restore(&self, name: &ArchiveObjectName) -> bool {
        let newest = self.folder.catalog.names_of_kind(ObjectKind::BaseBackup).next_back();
        self.backup.as_ref().map(|copying| &copying.name).or(newest).is_some_and(|base| match name.kind {
            ObjectKind::PageImages => {
                [base.image_object_name(name.part), base.full_base_backup().image_object_name(name.part)]
                    .contains(name)
            }
            ObjectKind::Log => name.upto_lsn > base.after_lsn,
            _ => name == base,
        })
    }

    fn open_folder_store(&self, folder: &ScrubFolder) -> Result<Option<Store>> {
        let archive = &self.folder.store;
        match folder {
            ScrubFolder::Archive => Ok(Some(archive.clone())),
            ScrubFolder::Snapshot(name) => {
                Store::open_if_exists(archive.location.join(snapshot::SNAPSHOTS_FOLDER).join(name))
            }
            ScrubFolder::PageSortedLog(base) => {
                Store::open_if_exists(head::page_sorted_log_location(&archive.location, base))
            }
        }
    }
}

fn rotate_randomly<T>(mut items: Vec<T>) -> Vec<T> {
    let start = getrandom::u64().unwrap_or(0) as usize % items.len().max(1);
    items.rotate_left(start);
    items
}
