//! The restore test (drill): reads the archive as a new machine would, and compares every page at one LSN with the
//! running volume.
//!
//! Holding the read floor at that LSN for hours would fill the nodes' logs, so the volume is read at its current state.
//! A page that has not changed since that LSN must equal the archived page. A page that has changed must equal the
//! archived page with the later log applied.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

use redoubt_client::Volume;
use redoubt_page::{Lsn, Page, PageId, apply};

use crate::archiver::{ArchiveRequest, Archiver};
use crate::base_backup::{PAGES_PER_BACKUP_PART, PAGES_PER_READ, page_ids_of_part};
use crate::error::{ArchiveError, Result, damaged_object_error};
use crate::location::Location;
use crate::name::ObjectKind;
use crate::origin::BaseImage;
use crate::pages::ScratchPages;
use crate::point_in_time::{PgLsn, PointInTime, Time};
use crate::replay::records_above_lsn;
use crate::restore::{
    Archive, ArchiveListingSource, MISSING_CONFIG_FILES_MESSAGE, ProgressCallback, RestorePlan, RestoreTarget,
};
use crate::store::{Store, check_free_space};
use crate::verify::describe_log_gap;

/// The inputs of a restore test.
pub struct RestoreTest<'a> {
    /// The volume, as opened by its writer.
    pub volume: &'a Volume,
    /// The volume's archiver. The restore test does not rely on any of the archiver's cached state.
    pub archiver: &'a Archiver,
    /// The volume's folder in the archive.
    pub folder: &'a Location,
    /// An empty directory in which to store the log since the last base backup, and the pages that change during the
    /// test.
    pub scratch_directory: &'a Path,
    /// A function that returns the number of pages that a volume has used, given the volume's page 0.
    pub count_used_pages: fn(&Page) -> u64,
}

/// The result of a successful restore test.
#[derive(Clone, Debug)]
pub struct RestoreTestReport {
    /// The point in time at which the restored pages matched the volume's.
    pub verified_point: PointInTime,
    /// The number of pages compared.
    pub compared_page_count: u64,
    /// Problems noticed in older parts of the archive. The restore test does not read those parts.
    pub warnings: Vec<String>,
}

/// Pages that have changed in the volume since the LSN under test.
struct PagesChangedSinceTarget {
    archived_pages: ScratchPages,
    /// For each changed page, the LSN and checksum that it had when it was read from the running volume.
    expected_versions: BTreeMap<PageId, (Lsn, u64)>,
}

impl RestoreTest<'_> {
    /// Tests a restore to `lsn`. The archiver must have flushed up to `lsn`.
    ///
    /// # Errors
    /// `Damaged` or `Inconsistent` when the archive is faulty. Any other error means that the test was inconclusive.
    pub fn run(&self, lsn: Lsn, progress: ProgressCallback<'_>) -> Result<RestoreTestReport> {
        let (time, store) = (Time::now(), Store::open_with_current_key(self.folder.clone())?);
        let archive = Archive::from_store(store, ArchiveListingSource::FullListing)?;
        let plan =
            archive.plan(&RestoreTarget::Lsn(lsn)).map_err(|error| archive.unrestorable_error(&error))?;
        match self.compare_with_volume(&archive, &plan, progress) {
            Err(ArchiveError::Damaged { .. } | ArchiveError::Inconsistent(_))
                if archive.has_restore_plan_expired(&plan)? =>
            {
                Err(ArchiveError::Unsatisfiable(
                    "its base backup has expired meanwhile; raise the archive's limits".into(),
                ))
            }
            pages => {
                let warnings =
                    archive.catalog.missing_lsn_ranges().into_iter().map(describe_log_gap).collect();
                Ok(RestoreTestReport {
                    verified_point: PointInTime { lsn, time },
                    compared_page_count: pages?,
                    warnings,
                })
            }
        }
    }

    fn compare_with_volume(
        &self,
        archive: &Archive,
        plan: &RestorePlan,
        progress: ProgressCallback<'_>,
    ) -> Result<u64> {
        plan.config_files_object
            .ok_or_else(|| ArchiveError::Inconsistent(MISSING_CONFIG_FILES_MESSAGE.into()))?;
        archive.config_files(plan)?;
        let past =
            BaseImage::create_temporary(archive, plan, false, |_| None, self.scratch_directory, progress)?;
        let (follower, page_count) =
            (self.volume.follow_log(0, || ()), (self.count_used_pages)(&past.read_page(PageId::new(0))?));
        let mut changed = PagesChangedSinceTarget {
            archived_pages: ScratchPages::new(self.scratch_directory)?,
            expected_versions: BTreeMap::new(),
        };
        let parts = past.part_count().max(page_count.div_ceil(PAGES_PER_BACKUP_PART));
        for part in 0..parts {
            check_free_space(self.scratch_directory)
                .map_err(|error| ArchiveError::ScratchFile(error.to_string()))?;
            let mut archived: BTreeMap<_, _> =
                past.read_part(part)?.into_iter().map(|page| (page.page_id(), page)).collect();
            for ids in page_ids_of_part(part, page_count.max(1)).chunks(PAGES_PER_READ) {
                for (id, mut present) in ids.iter().zip(follower.read_pages(ids)?) {
                    let mut archived = archived.remove(id).unwrap_or_else(|| Page::never_written(*id));
                    archived.set_checksum(*id);
                    present.set_checksum(*id);
                    if present.lsn() > plan.max_lsn {
                        changed.archived_pages.write(&archived)?;
                        changed.expected_versions.insert(*id, (present.lsn(), checksum(&present)));
                    } else if present.bytes() != archived.bytes() {
                        return Err(page_mismatch_error(*id, plan.max_lsn));
                    }
                }
            }
            progress(part + 1, parts);
        }
        if !changed.expected_versions.is_empty() {
            self.archiver.submit_and_wait(ArchiveRequest::Flush)?;
            changed.compare(
                &Archive::from_store(archive.store.clone(), ArchiveListingSource::FullListing)?,
                plan.max_lsn,
            )?;
        }
        Ok(page_count)
    }
}

impl PagesChangedSinceTarget {
    /// Checks the pages that have changed during the test. Applies the log after `last` to each archived page, until it
    /// reaches the version that was read from the volume. Then compares the two versions.
    fn compare(mut self, archive: &Archive, mut last: Lsn) -> Result<()> {
        for name in archive.catalog.contiguous_log_objects(last) {
            if name.upto_lsn == last || self.expected_versions.is_empty() {
                continue;
            }
            for record in records_above_lsn(name, &archive.store.get(name)?, last)? {
                let id = record.page_id();
                let Some(&(lsn, expected)) = self.expected_versions.get(&id) else { continue };
                let page = self.archived_pages.page_mut(id)?;
                apply(page, &record).map_err(|error| damaged_object_error(name, error))?;
                if page.lsn() == lsn {
                    page.set_checksum(id);
                    if checksum(page) != expected {
                        return Err(page_mismatch_error(id, lsn));
                    }
                    self.expected_versions.remove(&id);
                }
            }
            last = name.upto_lsn;
        }
        self.expected_versions
            .first_key_value()
            .map_or(Ok(()), |(id, (lsn, _))| Err(page_mismatch_error(*id, *lsn)))
    }
}

impl Archive {
    fn unrestorable_error(&self, error: &ArchiveError) -> ArchiveError {
        ArchiveError::Inconsistent(
            self.catalog.missing_lsn_ranges().pop().map_or_else(|| error.to_string(), describe_log_gap),
        )
    }

    fn has_restore_plan_expired(&self, plan: &RestorePlan) -> Result<bool> {
        Ok(self
            .store
            .list_objects_of_kinds(&[ObjectKind::BaseBackup])?
            .names()
            .next()
            .is_some_and(|oldest| *oldest > plan.best_base_backup()))
    }
}

/// Hashes a page whose checksum field is set. A CRC would be nearly useless as the hash, because the page contains its
/// own CRC.
fn checksum(sealed: &Page) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(sealed.bytes());
    hasher.finish()
}

fn page_mismatch_error(id: PageId, lsn: Lsn) -> ArchiveError {
    ArchiveError::Inconsistent(format!(
        "page {id} of the archive differs from the volume's at LSN {}",
        PgLsn(lsn)
    ))
}
