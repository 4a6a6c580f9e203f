//! Snapshots. A snapshot is a separate folder with the objects needed to restore one point in time, and is itself a
//! normal archive. Its objects are hard links or copies, so the archive and its snapshots can be deleted in any order.

use redoubt_page::Lsn;

use crate::base_backup::BaseBackupContents;
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::location::Location;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::point_in_time::Time;
use crate::restore::{Archive, RestoreTarget};
use crate::store::Store;

pub(crate) const SNAPSHOTS_FOLDER: &str = "snapshots";
const MAX_NAME_BYTES: usize = 63;

impl Archive {
    /// Creates a snapshot at `lsn`, which must be an LSN returned by the archiver. It is retained until it is dropped.
    ///
    /// # Errors
    /// When the name is invalid or already in use, the store fails, or an object cannot be read back.
    pub fn create_snapshot(&self, name: &str, lsn: Lsn) -> Result<()> {
        let place = self.snapshot_location(name)?;
        if self.has_snapshot(name)? {
            return Err(ArchiveError::Unsatisfiable(format!("snapshot \"{name}\" already exists")));
        }
        let plan = self.plan(&RestoreTarget::Lsn(lsn))?;
        let base = plan.best_base_backup();
        let mut names = self.store.get_json::<BaseBackupContents>(&base)?.image_objects(&base);
        names.extend(plan.config_files_object);
        let is_needed =
            |log: &&ArchiveObjectName| log.upto_lsn <= lsn || log.merge_level() > 0 && log.after_lsn < lsn;
        let log = self.catalog.contiguous_log_objects(base.after_lsn).filter(is_needed);
        // If a merged object extends past the snapshot's LSN, keep only its records up to that LSN.
        let log: Vec<_> = log
            .map(|log| {
                if log.upto_lsn > lsn {
                    ArchiveObjectName { upto_lsn: lsn, part: 0, time: base.time, ..*log }
                } else {
                    *log
                }
            })
            .collect();
        // This restore point marks the end, so that a loss of the last records can be detected.
        let last = log.iter().rfind(|log| log.time != Time::CLOCK_JUMP_MARKER).unwrap_or(&base);
        let end =
            ArchiveObjectName { kind: ObjectKind::RestorePoint, after_lsn: lsn, upto_lsn: lsn, ..*last };
        let replayed: Vec<_> = log.iter().filter(|log| log.upto_lsn > base.after_lsn).copied().collect();
        let kept = Store::create(place)?;
        let made = self
            .link_or_copy_log(&log, &kept)
            .and_then(|()| self.store.link_or_copy(&names, &kept))
            .and_then(|()| {
                parallel_map(&[&names[..], &replayed].concat(), |name| kept.verify_object(name)).collect()
            })
            .and_then(|()| kept.put(&end, name.as_bytes()));
        // The manifest goes last, because nothing can be restored from the snapshot without it.
        made.and_then(|_| self.store.link_or_copy(&[base], &kept))
            .and_then(|()| kept.verify_object(&base))
            .inspect_err(|_| {
                let _in_vain = kept.destroy();
            })
    }

    /// Returns the names of all snapshots, including unfinished ones.
    ///
    /// # Errors
    /// When the store fails.
    pub fn snapshot_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for name in self.store.list_subfolders(SNAPSHOTS_FOLDER)? {
            if self.snapshot_location(&name).is_ok() && self.has_snapshot(&name)? {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// Opens a snapshot as an archive that ends at the snapshot's point in time.
    ///
    /// # Errors
    /// When the snapshot does not exist or is unfinished, or the store fails.
    pub fn open_snapshot(&self, name: &str) -> Result<Archive> {
        let snapshot =
            Archive::open(&self.existing_snapshot_location(name)?, crate::ArchiveListingSource::FullListing)?;
        if snapshot.catalog.names_of_kind(ObjectKind::BaseBackup).next().is_none() {
            return Err(ArchiveError::Unsatisfiable(format!("snapshot \"{name}\" is unfinished")));
        }
        Ok(snapshot)
    }

    /// Deletes a snapshot.
    ///
    /// # Errors
    /// When the snapshot does not exist, or the store fails.
    pub fn drop_snapshot(&self, name: &str) -> Result<()> {
        let store = Store::open(self.existing_snapshot_location(name)?)?;
        if let Some(hold) = holds::delete_expired_holds(&store)?.first() {
            return Err(ArchiveError::Unsatisfiable(format!(
                "a clone still reads from snapshot \"{name}\"; start and detach that, or delete it and run: redoubt ctl backup release {}",
                hold.time.0
            )));
        }
        store.destroy()
    }

    /// Hard-links or copies log objects to another object store. If one has been merged into a larger object since it
    /// was listed, it is extracted from that object.
    fn link_or_copy_log(&self, log: &[ArchiveObjectName], to: &Store) -> Result<()> {
        let copy = |name: &ArchiveObjectName| {
            if to.has_object(name)? { Ok(()) } else { to.put(name, &self.store.get(name)?).map(drop) }
        };
        self.store.link_or_copy(log, to).or_else(|_| parallel_map(log, copy).collect())
    }

    fn has_snapshot(&self, name: &str) -> Result<bool> {
        self.store.folder_has_objects(&format!("{SNAPSHOTS_FOLDER}/{name}"))
    }

    fn existing_snapshot_location(&self, name: &str) -> Result<Location> {
        let place = self.snapshot_location(name)?;
        let absent = || ArchiveError::Unsatisfiable(format!("snapshot \"{name}\" does not exist"));
        self.has_snapshot(name)?.then_some(place).ok_or_else(absent)
    }

    fn snapshot_location(&self, name: &str) -> Result<Location> {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if !is_plain || name.starts_with('.') || !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(ArchiveError::Unsatisfiable(format!(
                "a snapshot name must be 1 to {MAX_NAME_BYTES} ASCII letters, digits, \"-\", \"_\" or \".\", and must not start with \".\""
            )));
        }
        Ok(self.location().join(SNAPSHOTS_FOLDER).join(name))
    }
}
