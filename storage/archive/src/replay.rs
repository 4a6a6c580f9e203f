//! Applying the log to a base backup.

use std::ops::ControlFlow;
use std::path::Path;

use redoubt_page::{Lsn, Page, PageId, RecordRef, apply, records};

use crate::base_backup::{BaseBackupContents, Manifest, page_images};
use crate::error::{Result, damaged_object_error, missing_origin_error};
use crate::name::ArchiveObjectName;
use crate::pages::ScratchPages;
use crate::parallel::{CONCURRENCY, consume_in_order};
use crate::point_in_time::Time;
use crate::restore::{Archive, CommitTimeFn, ProgressCallback, RestorePlan};
use crate::times::{timestamp_record_time, updated_last_commit_time};

/// A volume's pages, restored to a point in time.
pub struct RestoredVolume<'a> {
    /// The volume's format and geometry.
    pub manifest: Manifest,
    /// The consistency point that the pages reflect.
    pub lsn: Lsn,
    /// The time of the last commit, if there was one after the base backup.
    pub last_commit_time: Option<Time>,
    archive: &'a Archive,
    pub(crate) pages: ScratchPages,
    base_backup: ArchiveObjectName,
    image_objects: Vec<ArchiveObjectName>,
}

impl<'a> RestoredVolume<'a> {
    /// Returns a restored page.
    ///
    /// # Errors
    /// When the temporary file fails.
    pub fn page(&mut self, id: PageId) -> Result<&mut Page> {
        self.pages.page_mut(id)
    }

    pub(crate) fn from_base_backup(
        archive: &'a Archive,
        base_backup: ArchiveObjectName,
        scratch: &Path,
    ) -> Result<Self> {
        let (contents, pages) =
            (archive.store.get_json::<BaseBackupContents>(&base_backup)?, ScratchPages::new(scratch)?);
        if contents.manifest.omits_inherited_pages {
            return Err(missing_origin_error());
        }
        Ok(Self {
            image_objects: contents.image_objects(&base_backup),
            manifest: contents.manifest,
            lsn: base_backup.after_lsn,
            last_commit_time: None,
            archive,
            pages,
            base_backup,
        })
    }

    pub(crate) fn replay(
        &mut self,
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
        progress: ProgressCallback<'_>,
    ) -> Result<()> {
        let (catalog, base) = (&self.archive.catalog, self.base_backup);
        let (store, log) = (&self.archive.store, self.archive.required_log_objects(plan, &base));
        let images = std::mem::take(&mut self.image_objects);
        let (mut done_bytes, total_bytes) =
            (0, images.iter().chain(&log).map(|name| catalog.object_bytes(name)).sum());
        let mut count = |name: &ArchiveObjectName| {
            done_bytes += catalog.object_bytes(name);
            progress(done_bytes, total_bytes);
        };
        let read_pages =
            |name: &ArchiveObjectName| page_images(name, &store.get(name)?).collect::<Result<Vec<_>>>();
        // An image object has at most 4 MiB, while one of the log may be much larger.
        consume_in_order(&images, 2 * CONCURRENCY, read_pages, |name, pages| {
            pages.iter().try_for_each(|page| self.pages.write(page))?;
            count(name);
            Ok(ControlFlow::Continue(()))
        })?;
        let apply_object = |name: &ArchiveObjectName, content: Vec<u8>| {
            let flow = self.apply_log(name, &content, plan, commit_time)?;
            if flow.is_continue() {
                count(name);
            }
            Ok(flow)
        };
        consume_in_order(&log, CONCURRENCY, |name| store.get(name), apply_object)
    }

    /// Applies whole mini-transactions, and returns `Break` at the plan's target.
    fn apply_log(
        &mut self,
        name: &ArchiveObjectName,
        content: &[u8],
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
    ) -> Result<ControlFlow<()>> {
        for mtr in records_above_lsn(name, content, self.lsn)?
            .split_inclusive(|record| record.header().flags.is_cpl())
        {
            let (cpl, mut committed) = (mtr[mtr.len() - 1].lsn(), None);
            // Up to the end of the base backup, a page may be newer than the record, so its kind cannot be used to
            // interpret the record.
            let is_consistent = cpl > self.base_backup.upto_lsn;
            let marked = timestamp_record_time(mtr, commit_time).filter(|_| is_consistent);
            for record in mtr {
                if let Some((kind, time)) = commit_time(record).filter(|_| is_consistent && marked.is_none())
                {
                    committed = committed.or((self.page(record.page_id())?.kind() == kind).then_some(time));
                }
            }
            if plan.is_beyond_target(cpl, committed.or(marked)) {
                return Ok(ControlFlow::Break(()));
            }
            for record in mtr {
                apply(self.page(record.page_id())?, record)
                    .map_err(|error| damaged_object_error(name, error))?;
            }
            (self.lsn, self.last_commit_time) =
                (cpl, updated_last_commit_time(self.last_commit_time, committed, name));
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Returns the records above `last` in a log object. They must form an unbroken chain from `last` to the end LSN in the
/// object's name.
pub(crate) fn records_above_lsn<'a>(
    name: &ArchiveObjectName,
    content: &'a [u8],
    mut last: Lsn,
) -> Result<Vec<RecordRef<'a>>> {
    let mut chain = Vec::new();
    for record in records(content) {
        let record = record.map_err(|error| damaged_object_error(name, error))?;
        if record.header().prev_volume_lsn == last {
            last = record.lsn();
            chain.push(record);
        }
    }
    if last != name.upto_lsn || chain.last().is_some_and(|record| !record.header().flags.is_cpl()) {
        return Err(damaged_object_error(name, format!("the log ends unexpectedly after record {last}")));
    }
    Ok(chain)
}
