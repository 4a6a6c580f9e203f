//! Verifies an origin (a point-in-time image of a volume) by reading its objects. They may be hard links to files that
//! have never been read since they were written.

use std::path::Path;

use super::BaseImage;
use crate::error::{ArchiveError, Result};
use crate::name::ObjectKind;
use crate::parallel::parallel_map;
use crate::restore::{Archive, CommitTimeFn, ProgressCallback, RestorePlan};

impl BaseImage {
    /// Like [`BaseImage::create`], but also reads every object. If one is damaged, retries without the archive's
    /// page-sorted copy of the log, using only the base backup and the ordinary log. After that it tries older base
    /// backups.
    ///
    /// # Errors
    /// When an object store fails, or the target cannot be reached with undamaged objects.
    pub fn create_verified(
        archive: &Archive,
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
        directory: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<Self> {
        Self::create_verified_with_fallback(
            archive,
            plan.clone().with_on_demand_fetch(false),
            commit_time,
            directory,
            progress,
            Self::verify,
        )
    }

    /// Creates a point-in-time image that passes `check`. If an archive object is damaged, retries with only the base
    /// backup and the ordinary log, without the page-sorted copy of the log. If that also fails, tries older base
    /// backups.
    pub(super) fn create_verified_with_fallback(
        archive: &Archive,
        mut plan: RestorePlan,
        commit_time: CommitTimeFn,
        directory: &Path,
        progress: ProgressCallback<'_>,
        check: impl Fn(&Self) -> Result<()>,
    ) -> Result<Self> {
        let mut uses_page_sorted_log = true;
        loop {
            let made = Self::create_with_page_sorted_log_option(
                archive,
                &plan,
                uses_page_sorted_log,
                commit_time,
                directory,
                progress,
            );
            match made.and_then(|base_image| check(&base_image).map(|()| base_image)) {
                Err(ref error @ ArchiveError::Damaged { ref name, .. })
                    if name.kind != ObjectKind::Log
                        && (uses_page_sorted_log || plan.base_backups.len() > 1) =>
                {
                    tracing::warn!("{error}; reading from further back");
                    Self::release_hold_of_abandoned_image(directory)?;
                    let _not_made_yet = std::fs::remove_dir_all(directory);
                    if !std::mem::take(&mut uses_page_sorted_log) {
                        plan.base_backups.pop();
                    }
                }
                made => return made,
            }
        }
    }

    /// Reads every object of this point-in-time image. Log may be applied to the image concurrently.
    ///
    /// # Errors
    /// When an object is damaged or missing.
    pub fn verify(&self) -> Result<()> {
        let objects: Vec<_> = self.state.lock().index.objects().collect();
        parallel_map(&objects, |name| match self.read_objects(&[*name]) {
            // A concurrent save has replaced the object, and read it in doing so.
            Err(_) if !self.state.lock().index.parts[&name.part].contains(name) => Ok(()),
            read => read.map(drop),
        })
        .collect()
    }
}
