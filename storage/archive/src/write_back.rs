//! Writes restored pages to a volume as full-image records: all pages to a new volume, or, for a backtrack, the changed
//! pages to the original volume.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use redoubt_client::{PendingRecord, Volume, VolumeError};
use redoubt_page::{Lsn, MAX_MTR_PAGES, Op, OpsBuf, PAGE_BYTES, Page, PageId};

use crate::archiver::{ArchiveRequest, Archiver};
use crate::base_backup::PAGES_PER_BACKUP_PART;
use crate::error::{ArchiveError, Result};
use crate::name::ObjectKind;
use crate::origin::BaseImage;
use crate::parallel::parallel_map;
use crate::point_in_time::PgLsn;
use crate::replay::{RestoredVolume, records_above_lsn};
use crate::restore::{Archive, CommitTimeFn, ProgressCallback, RestorePlan};

/// The number of pages that are compressed to estimate the compressed size of all pages.
const COMPRESSION_SAMPLE_PAGES: u64 = 1024;
/// How often a backtrack that is waiting for disk space retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The number of times that a request is retried when a bucket rejects it, in case credentials are being renewed. More
/// rejections may mean that different credentials are needed, which requires a new process.
const MAX_REJECTION_RETRIES: u32 = 10;

impl RestoredVolume<'_> {
    /// Estimates the space that the restored pages will take on a storage node, which compresses each page separately.
    ///
    /// # Errors
    /// When the temporary file fails.
    pub fn estimate_compressed_bytes(&self) -> Result<u64> {
        estimate_compressed_bytes(self.pages.page_count(), |at| self.pages.page_copy(PageId::new(at)))
    }

    /// Writes all restored pages to a volume. The volume's LSNs must start above `self.lsn`, because indexes store LSNs
    /// in their pages and compare them. The volume must be empty, or contain only what an interrupted call for the same
    /// point in time wrote.
    ///
    /// # Errors
    /// When the volume or the temporary file fails.
    pub fn write_to_volume(&self, volume: &Volume, progress: ProgressCallback<'_>) -> Result<()> {
        fill_volume(volume, self.pages.page_count(), |id| self.pages.page_copy(id), progress)
    }
}

/// The old images of the pages that have changed since the target of a backtrack (an in-place rewind of the volume).
pub struct BacktrackPageImages {
    /// The volume's pages as of the backtrack's target.
    pub target_image: BaseImage,
    changed_pages: BTreeSet<PageId>,
}

impl BacktrackPageImages {
    /// Prepares a backtrack by reading the old page images into the new directory `scratch`. The archive must have been
    /// opened with all of the volume's log, up to `end`. `check_space` is called with the number of bytes needed in
    /// `scratch`, and may return an error.
    ///
    /// # Errors
    /// When a required object is missing from the archive, or the object store fails.
    pub fn prepare(
        archive: &Archive,
        plan: &RestorePlan,
        commit_time: CommitTimeFn,
        end: Lsn,
        scratch: &Path,
        check_space: &dyn Fn(u64) -> std::result::Result<(), String>,
        progress: ProgressCallback<'_>,
    ) -> Result<Self> {
        let (mut plan, mut uses_page_sorted_log) = (plan.clone(), true);
        loop {
            let read = BaseImage::create_temporary(
                archive,
                &plan,
                uses_page_sorted_log,
                commit_time,
                scratch,
                progress,
            )
            .and_then(|target_image| {
                let changed_pages = archive.changed_pages_in_range(target_image.lsn(), end)?;
                let parts: BTreeSet<_> =
                    changed_pages.iter().map(|id| id.get() / PAGES_PER_BACKUP_PART).collect();
                check_space(parts.len() as u64 * PAGES_PER_BACKUP_PART * PAGE_BYTES as u64)
                    .map_err(ArchiveError::Unsatisfiable)?;
                changed_pages
                    .iter()
                    .chain([&PageId::new(0)])
                    .try_for_each(|id| target_image.read_page(*id).map(drop))?;
                Ok(Self { target_image, changed_pages })
            });
            match read {
                Err(ref error @ ArchiveError::Damaged { ref name, .. })
                    if name.kind != ObjectKind::Log
                        && (uses_page_sorted_log || plan.base_backups.len() > 1) =>
                {
                    tracing::warn!("{error}; reading from further back");
                    if !std::mem::take(&mut uses_page_sorted_log) {
                        plan.base_backups.pop();
                    }
                }
                read => return read,
            }
        }
    }

    /// Estimates the space that the old page images will take on a storage node, which compresses each page separately.
    ///
    /// # Errors
    /// When the temporary file fails.
    pub fn estimate_compressed_bytes(&self) -> Result<u64> {
        let changed: Vec<_> = self.changed_pages.iter().collect();
        estimate_compressed_bytes(changed.len() as u64, |at| {
            self.target_image.read_page(*changed[at as usize])
        })
    }

    /// Rewinds the archived volume in place by writing the old page images. Nothing else may write to the volume. Page
    /// 0 is set to `meanwhile` before the other pages are written, and to `afterwards` at the end. Returns the number
    /// of other pages that had changed.
    ///
    /// The volume is unusable in between, so this waits and retries while a disk is full or the store is unreachable.
    ///
    /// # Errors
    /// When the volume fails in another way, or a bucket keeps rejecting requests.
    pub fn apply(
        &self,
        volume: &Volume,
        archiver: &Archiver,
        meanwhile: &Page,
        afterwards: Page,
        progress: ProgressCallback<'_>,
    ) -> Result<usize> {
        let changed: Vec<_> =
            self.changed_pages.iter().copied().filter(|id| *id != meanwhile.page_id()).collect();
        // Flush the archive after every step, because a retry needs every record of an interrupted attempt.
        let write = |images: &[Page]| {
            overwrite_pages(volume, images)?;
            retry_transient_errors(|| archiver.submit_and_wait(ArchiveRequest::Flush))
                .map(|lsn| volume.set_read_floor(lsn))
        };
        write(std::slice::from_ref(meanwhile))?;
        for (step, ids) in (0..).zip(changed.chunks(PAGES_PER_BACKUP_PART as usize)) {
            progress(step * PAGES_PER_BACKUP_PART, changed.len() as u64);
            write(&ids.iter().map(|id| self.target_image.read_page(*id)).collect::<Result<Vec<_>>>()?)?;
        }
        write(&[afterwards])?;
        Ok(changed.len())
    }
}

/// Retries an operation for as long as it fails with a full disk or a store error.
fn retry_transient_errors<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut logged: Option<Instant> = None;
    let mut refusals = 0;
    loop {
        let outcome = attempt();
        refusals += u32::from(outcome.as_ref().is_err_and(ArchiveError::is_rejected_by_bucket));
        match outcome {
            Err(
                error @ (ArchiveError::Store { .. }
                | ArchiveError::Volume(VolumeError::DiskFull | VolumeError::DiskFullInDoubt)),
            ) if refusals <= MAX_REJECTION_RETRIES => {
                if logged.is_none_or(|at| at.elapsed() >= FAILURE_LOG_INTERVAL) {
                    tracing::warn!(%error, "the backtrack is waiting, and will continue when this error is fixed");
                    logged = Some(Instant::now());
                }
                std::thread::park_timeout(RETRY_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

/// Estimates the size of `count` pages when each is compressed separately, as on a storage node.
///
/// # Errors
/// When `page` fails.
pub fn estimate_compressed_bytes(count: u64, page: impl Fn(u64) -> Result<Page>) -> Result<u64> {
    let (sampled, mut bytes) = (count.min(COMPRESSION_SAMPLE_PAGES), 0);
    for at in 0..sampled {
        let page = page(at * count / sampled)?;
        if page.is_initialised() && !page.is_blank() {
            bytes += zstd::bulk::compress(page.bytes(), 1).map_or(PAGE_BYTES, |packed| packed.len()) as u64;
        }
    }
    Ok(bytes * count / sampled.max(1))
}

impl Archive {
    /// Returns the size of the full base backup that a restore plan starts from.
    pub fn base_backup_bytes(&self, plan: &RestorePlan) -> u64 {
        self.catalog.base_backup_bytes(&plan.best_base_backup().full_base_backup())
    }

    /// Returns the pages that have archived log records above `last`, up to `end`.
    fn changed_pages_in_range(&self, mut last: Lsn, end: Lsn) -> Result<BTreeSet<PageId>> {
        let (mut changed, store) = (BTreeSet::new(), &self.store);
        let log: Vec<_> = self.catalog.contiguous_log_objects(last).collect();
        for (name, content) in log.iter().zip(parallel_map(&log, |name| store.get(name))) {
            changed.extend(records_above_lsn(name, &content?, last)?.iter().map(|record| record.page_id()));
            last = name.upto_lsn;
        }
        if last != end {
            let reason = format!(
                "the archive lacks the log after LSN {}; only redoubt restore can reach that target",
                PgLsn(last)
            );
            return Err(ArchiveError::Unsatisfiable(reason));
        }
        Ok(changed)
    }
}

impl BaseImage {
    /// Writes the first `page_count` pages of this point-in-time image to a volume, with the same requirements as
    /// [`RestoredVolume::write_to_volume`].
    ///
    /// # Errors
    /// When the volume fails, or a page cannot be read.
    pub fn write_to_volume(
        &self,
        volume: &Volume,
        page_count: u64,
        progress: ProgressCallback<'_>,
    ) -> Result<()> {
        fill_volume(volume, page_count, |id| self.read_page(id), progress)
    }

    /// Initialises an empty volume as a clone of this point-in-time image. The volume's LSNs must start above the
    /// image's. The volume gets protection groups for `page_count` pages. It also gets a copy of page 0, so that it is
    /// not mistaken for an empty volume.
    ///
    /// # Errors
    /// When the volume fails, or the page cannot be read.
    pub fn initialize_clone(&self, volume: &Volume, page_count: u64) -> Result<()> {
        volume.set_base_image_lsn(Some(self.lsn()))?;
        volume.ensure_groups_for_pages(PageId::new(page_count.saturating_sub(1)))?;
        let first = image_record(&self.read_page(PageId::new(0))?, Lsn::ZERO);
        Ok(volume.wait_durable_blocking(append_mtr(volume, &mut Vec::from_iter(first))?)?)
    }
}

/// Writes the pages below `end`, except free ones, to a new volume. They are written in ascending order, so after an
/// interruption the volume has all pages up to some point.
///
/// # Errors
/// When the volume or `page` fails.
pub fn fill_volume(
    volume: &Volume,
    end: u64,
    page: impl Fn(PageId) -> Result<Page>,
    progress: ProgressCallback<'_>,
) -> Result<()> {
    let (mut is_skipping, mut last) = (true, Lsn::ZERO);
    for first in (0..end).step_by(MAX_MTR_PAGES) {
        let mut records = Vec::new();
        for id in (first..end).take(MAX_MTR_PAGES).map(PageId::new) {
            records.extend(
                Some(page(id)?)
                    .filter(|page| !page.is_blank())
                    .and_then(|page| image_record(&page, Lsn::ZERO)),
            );
        }
        if let Some(record) = records.first().filter(|_| is_skipping) {
            is_skipping = record.page.get() < volume.page_count()
                && volume.read_page(record.page, volume.vdl())?.is_initialised();
        }
        if !is_skipping {
            // The read floor can advance, because nothing is read until all pages are written.
            volume.set_read_floor(last);
            last = last.max(append_mtr(volume, &mut records)?);
        }
        progress(first, end);
    }
    // Reserve up to `end`, because free pages at the end are later reused without being reserved.
    volume.ensure_groups_for_pages(PageId::new(end.saturating_sub(1)))?;
    Ok(volume.wait_durable_blocking(last)?)
}

/// Overwrites pages with these images. All existing records of those pages must be durable.
fn overwrite_pages(volume: &Volume, images: &[Page]) -> Result<()> {
    let images: Vec<_> = images.iter().filter(|image| image.is_initialised()).collect();
    for images in images.chunks(MAX_MTR_PAGES) {
        let ids: Vec<_> = images.iter().map(|image| image.page_id()).collect();
        let mut records = Vec::new();
        for (image, present) in images.iter().zip(volume.read_pages(&ids, volume.vdl())) {
            records.extend(image_record(image, present?.lsn()));
        }
        retry_transient_errors(|| append_mtr(volume, &mut records))?;
    }
    Ok(())
}

/// Returns a record that sets a page to `image`, or `None` for an absent page, which no record can produce.
fn image_record(image: &Page, prev_page_lsn: Lsn) -> Option<PendingRecord> {
    image.is_initialised().then(|| {
        let mut ops = OpsBuf::default();
        let (op, prev_page_lsn) = if image.is_blank() {
            (Op::Discard, Lsn::ZERO)
        } else {
            (Op::FullImage { bytes: image.bytes() }, prev_page_lsn)
        };
        ops.push(&op);
        PendingRecord { page: image.page_id(), prev_page_lsn, ops }
    })
}

/// Appends records, sorted by page, as one mini-transaction. Returns its end LSN, or zero if there are no records.
/// Nothing is appended on error.
fn append_mtr(volume: &Volume, records: &mut [PendingRecord]) -> Result<Lsn> {
    let Some(highest) = records.last() else { return Ok(Lsn::ZERO) };
    volume.ensure_groups_for_pages(highest.page)?;
    let bytes: usize = records.iter().map(|record| record.ops.len_bytes()).sum();
    Ok(volume.append(volume.reserve(records.len() as u32, bytes as u32)?, records, |_, _| {}).cpl)
}
