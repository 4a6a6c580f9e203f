//! Plans and performs a point-in-time restore from an archive.

use std::fmt;
use std::path::{Path, PathBuf};

use redoubt_page::{Lsn, PageKind, RecordRef, VolumeEpoch};

use crate::ArchivedConfigFiles;
use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result, damaged_object_error};
use crate::location::Location;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::owner::OwnerObject;
use crate::ownership::listing;
use crate::point_in_time::{PgLsn, Time};
use crate::replay::RestoredVolume;
use crate::store::Store;

pub(crate) const MISSING_CONFIG_FILES_MESSAGE: &str = "the archived configuration files are missing";

/// A progress callback, called with the amount of work done and the total.
pub type ProgressCallback<'a> = &'a mut dyn FnMut(u64, u64);

/// A function, supplied by the engine, that extracts a possible commit time from a log record. It returns a page kind
/// with the time, and the record is a commit only if its page is of that kind. For a record of page 0, the kind is
/// ignored, and the time dates a change made without a commit.
pub type CommitTimeFn = fn(&RecordRef<'_>) -> Option<(PageKind, Time)>;

/// Where a restore stops.
#[derive(Clone, Debug)]
pub enum RestoreTarget {
    /// Stop at the end of the archive.
    Latest,
    /// Stop before the first commit, or other timestamped change, that is later than this time.
    Time(Time),
    /// Stop at the last consistency point at or below this LSN.
    Lsn(Lsn),
    /// Stop at the newest restore point with this name.
    RestorePoint(String),
}

impl fmt::Display for RestoreTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("the end of the archive"),
            Self::Time(time) => time.fmt(f),
            Self::Lsn(lsn) => write!(f, "LSN {}", PgLsn(*lsn)),
            Self::RestorePoint(name) => write!(f, "restore point \"{name}\""),
        }
    }
}

/// The base backups and log range with which to reach a restore target.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// The base backups from which the restore target can be reached, with the preferred one last.
    pub(crate) base_backups: Vec<ArchiveObjectName>,
    /// No record above this LSN is applied.
    pub(crate) max_lsn: Lsn,
    /// For a restore to a time: replay stops at the first commit, or other timestamped change, that is above this LSN
    /// and later than this time.
    stop_after_lsn_and_time: Option<(Lsn, Time)>,
    /// The object that holds the configuration files.
    pub(crate) config_files_object: Option<ArchiveObjectName>,
    pub(crate) is_on_demand: bool,
    pub(crate) is_for_branch: bool,
}

impl RestorePlan {
    /// Returns a restore plan that starts from the backup `base` and restores only the pages, without configuration
    /// files.
    pub(crate) fn from_base_backup(base: ArchiveObjectName, max_lsn: Lsn) -> Self {
        Self {
            base_backups: vec![base],
            max_lsn,
            stop_after_lsn_and_time: None,
            config_files_object: None,
            is_on_demand: false,
            is_for_branch: false,
        }
    }

    /// Whether a mini-transaction that ends at the LSN `cpl` is beyond the restore target. `time` is the
    /// mini-transaction's timestamp, if it has one.
    pub(crate) fn is_beyond_target(&self, cpl: Lsn, time: Option<Time>) -> bool {
        cpl > self.max_lsn
            || self.stop_after_lsn_and_time.is_some_and(|(from, until)| cpl > from && time > Some(until))
    }

    /// Returns the base backup that the restore tries first.
    pub(crate) fn best_base_backup(&self) -> ArchiveObjectName {
        self.base_backups[self.base_backups.len() - 1]
    }

    /// Sets whether a clone reads its objects from the archive on demand, until
    /// [`crate::BaseImage::fetch_remaining_objects`] copies them.
    pub fn with_on_demand_fetch(self, is_on_demand: bool) -> Self {
        Self { is_on_demand, ..self }
    }

    /// Plans the origin of a branch, which is quicker to make and smaller. It stores the few changes of many parts
    /// together, and does not know the time of its last commit. Only a branch and the recent image may use
    /// it, and releases up to 0.6.0 cannot read it.
    pub fn for_branch(self) -> Self {
        Self { is_for_branch: true, ..self }
    }
}

/// How the catalog (the list of archived objects) is built when an archive is opened for reading.
#[derive(Clone, Copy, Debug)]
pub enum ArchiveListingSource {
    /// List all objects in the store.
    FullListing,
    /// Take the names of older objects from the base backups' manifests and from a list saved in the archive. Ask the
    /// object store to list only the newer ones. A lost object is then noticed only when it is read.
    SavedListing,
}

/// One volume's archive, opened for reading. Its writer may be running.
pub struct Archive {
    pub(crate) store: Store,
    /// The archive's objects at the time it was opened.
    pub catalog: ArchiveCatalog,
    pub(crate) owner: OwnerObject,
    /// The origin that has the pages which a branch's base backups omit.
    pub(crate) origin_directory: Option<PathBuf>,
}

impl Archive {
    /// Opens a volume's folder, or a location that contains exactly one such folder.
    ///
    /// # Errors
    /// When the store fails, or the location contains several volumes.
    pub fn open(location: &Location, source: ArchiveListingSource) -> Result<Self> {
        Self::from_store(Store::open(location.clone())?.resolve_single_volume_store()?, source)
    }

    pub(crate) fn from_store(store: Store, source: ArchiveListingSource) -> Result<Self> {
        // Read the heartbeat before listing, so that the listing must reach at least as far.
        let OwnerObject { saved_listing, heartbeat, .. } = OwnerObject::read(&store)?;
        let mut catalog = match source {
            ArchiveListingSource::FullListing => store.list()?,
            ArchiveListingSource::SavedListing => listing::load_catalog(&store, saved_listing)?.0,
        };
        // A listing may miss a concurrently written object and still show a later one.
        if !catalog.missing_lsn_ranges().is_empty() {
            let (end, again) = (catalog.end_lsn(), store.list()?);
            catalog = ArchiveCatalog::default();
            catalog.extend(
                again
                    .names()
                    .filter(|name| name.upto_lsn <= end)
                    .map(|name| (*name, again.object_bytes(name))),
            );
        }
        // Read the owner again after listing, so that it has the fences of every writer that appears in the listing.
        let mut owner = OwnerObject::read(&store)?;
        owner.heartbeat = heartbeat;
        owner.remove_fenced_writer_objects(&mut catalog);
        catalog.remove_superseded_log_objects();
        Ok(Self { store, catalog, owner, origin_directory: None })
    }

    /// Returns the reason, if any, why the cluster may have commits that will never reach this archive.
    pub fn abandonment_reason(&self) -> Option<&'static str> {
        self.owner.abandonment_reason()
    }

    /// The epoch of the last writer that has archived here, if that is known.
    pub fn owner_epoch(&self) -> Option<VolumeEpoch> {
        self.owner.record.owner.map(|owner| owner.epoch)
    }

    /// Detects lost log. If the archived log ends before the LSN in the writer's last heartbeat, returns that LSN.
    pub fn lost_log_end(&self) -> Option<Lsn> {
        Some(Lsn::new(self.owner.heartbeat.lsn)).filter(|end| *end > self.catalog.end_lsn())
    }

    /// Caches objects downloaded from a bucket in this directory. Objects that are already there are not downloaded
    /// again.
    pub fn set_download_cache(&mut self, directory: &Path) {
        self.store.download_cache_directory = Some(directory.into());
    }

    /// Names the volume's origin. It is read only if the archive is a branch's, and must then outlive every image that
    /// is made from the archive.
    pub fn set_origin_directory(&mut self, directory: PathBuf) {
        self.origin_directory = Some(directory);
    }

    /// Returns the archive's location.
    pub fn location(&self) -> &Location {
        &self.store.location
    }

    /// Returns the user-given name of a restore point.
    ///
    /// # Errors
    /// When its object cannot be read.
    pub fn restore_point_name(&self, point: &ArchiveObjectName) -> Result<String> {
        String::from_utf8(self.store.get(point)?).map_err(|error| damaged_object_error(point, error))
    }

    /// Plans a restore to a target.
    ///
    /// # Errors
    /// When the target cannot be reached. The message lists what can be restored.
    pub fn plan(&self, target: &RestoreTarget) -> Result<RestorePlan> {
        let (max_lsn, point, timed) = match target {
            RestoreTarget::Latest => (self.catalog.end_lsn(), None, None),
            RestoreTarget::Lsn(lsn) => (*lsn, None, None),
            RestoreTarget::RestorePoint(name) => {
                self.find_restore_point(name).map(|point| (point.upto_lsn, Some(point), None))?
            }
            RestoreTarget::Time(time) => self
                .find_log_range_at_time(*time)
                .map(|at| (at.upper_bound, None, Some((at.lower_bound, *time))))?,
        };
        let leads_there = |base: &&ArchiveObjectName| {
            let window = self.catalog.restore_window_of_backup(base);
            window.is_some_and(|window| (window.earliest.lsn..=window.latest.lsn).contains(&max_lsn))
                && timed.is_none_or(|(from, until)| {
                    base.upto_lsn <= from.lsn || (Time(from.time_us)..=until).contains(&base.time)
                })
        };
        let base_backups: Vec<_> =
            self.catalog.names_of_kind(ObjectKind::BaseBackup).filter(leads_there).copied().collect();
        if base_backups.is_empty() {
            return Err(self.out_of_range_error(target));
        }
        let was_there = |files: &&ArchiveObjectName| {
            files.upto_lsn <= max_lsn
                && point.is_none_or(|point| files.creation_order_key() < point.creation_order_key())
                && timed.is_none_or(|(from, until)| {
                    (files.upto_lsn, files.epoch) < (from.lsn, from.epoch) || files.time <= until
                })
        };
        let all = || self.catalog.names_of_kind(ObjectKind::ConfigFiles);
        let config_files_object = all().rfind(was_there).or(all().next()).copied();
        Ok(RestorePlan {
            base_backups,
            max_lsn,
            stop_after_lsn_and_time: timed.map(|(from, until)| (from.lsn, until)),
            config_files_object,
            is_on_demand: false,
            is_for_branch: false,
        })
    }

    /// The configuration files at a plan's target.
    ///
    /// # Errors
    /// When their object cannot be read.
    pub fn config_files(&self, plan: &RestorePlan) -> Result<ArchivedConfigFiles> {
        let Some(name) = &plan.config_files_object else {
            tracing::warn!("{MISSING_CONFIG_FILES_MESSAGE}; the defaults are used");
            return Ok(ArchivedConfigFiles::new());
        };
        self.store.get_json(name)
    }

    /// Restores the pages into a temporary file in `scratch`.
    ///
    /// # Errors
    /// When a required object is damaged.
    pub fn restore(
        &self,
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
        scratch: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<RestoredVolume<'_>> {
        let mut bases = plan.base_backups.clone();
        loop {
            let base = bases.pop().expect("a plan has a base backup");
            let begun = RestoredVolume::from_base_backup(self, base, scratch);
            match begun.and_then(|mut past| past.replay(plan, commit_time, progress).map(|()| past)) {
                Err(ref error @ ArchiveError::Damaged { ref name, .. })
                    if name.kind != ObjectKind::Log && !bases.is_empty() =>
                {
                    tracing::warn!("{error}; trying an older base backup");
                }
                restored => return restored,
            }
        }
    }

    /// Returns the log objects needed to get from a base backup to a plan's target.
    pub(crate) fn required_log_objects(
        &self,
        plan: &RestorePlan,
        base: &ArchiveObjectName,
    ) -> Vec<ArchiveObjectName> {
        let is_needed =
            |log: &&ArchiveObjectName| log.after_lsn.max(base.after_lsn) < log.upto_lsn.min(plan.max_lsn);
        self.catalog.contiguous_log_objects(base.after_lsn).filter(is_needed).copied().collect()
    }

    fn find_restore_point(&self, point_name: &str) -> Result<&ArchiveObjectName> {
        for point in self.catalog.names_of_kind(ObjectKind::RestorePoint).rev() {
            if self.restore_point_name(point)? == point_name {
                return Ok(point);
            }
        }
        Err(ArchiveError::Unsatisfiable(format!("restore point \"{point_name}\" is not in the archive")))
    }

    pub(crate) fn out_of_range_error(&self, target: &RestoreTarget) -> ArchiveError {
        let windows: Vec<_> = self.catalog.restore_windows().iter().map(ToString::to_string).collect();
        ArchiveError::Unsatisfiable(match windows.is_empty() {
            true => format!("\"{}\" holds no complete base backup", self.location()),
            false => format!("{target} cannot be restored; the archive covers {}", windows.join(" and ")),
        })
    }
}
