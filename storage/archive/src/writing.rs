//! Restored pages into a volume, as records of full images: all of them into a new one, or those that have changed since
//! into the one that they came from.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use redoubt_client::{PendingRecord, Volume, VolumeError};
use redoubt_page::{Lsn, MAX_MTR_PAGES, Op, OpsBuf, PAGE_BYTES, Page, PageId};

use crate::archiver::{Archiver, Request};
use crate::base::PART_PAGES;
use crate::error::{ArchiveError, Result};
use crate::moment::Position;
use crate::name::Kind;
use crate::origin::Origin;
use crate::parallel::ahead;
use crate::replay::{Restored, records_above};
use crate::restore::{Archive, CommitTime, Plan, Progress};

/// So many pages are compressed to estimate all.
const SAMPLED_PAGES: u64 = 1024;
/// How often a backtrack that waits for room tries again, and says so.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const REMINDER: Duration = Duration::from_secs(60);
/// So many refusals of a bucket are taken for a renewal of keys. More may need other keys, which only a new process gets.
const REFUSALS: u32 = 10;

impl Restored<'_> {
    /// See [`packed_bytes`].
    ///
    /// # Errors
    /// When the temporary file fails.
    pub fn packed_bytes(&self) -> Result<u64> {
        packed_bytes(self.pages.end(), |at| self.pages.copy(PageId::new(at)))
    }

    /// Writes all pages to a volume whose LSNs begin above `self.lsn`, since indexes keep LSNs in their pages and compare them.
    /// The volume is empty, or holds what an interrupted call for the same moment wrote.
    ///
    /// # Errors
    /// When the volume or the temporary file fails.
    pub fn fill(&self, volume: &Volume, progress: Progress<'_>) -> Result<()> {
        fill_volume(volume, self.pages.end(), |id| self.pages.copy(id), progress)
    }
}

/// The old images of the pages that have changed since a moment.
pub struct Backtrack {
    /// That moment.
    pub past: Origin,
    changed: BTreeSet<PageId>,
}

impl Backtrack {
    /// Reads them into the new directory `scratch`. The archive must have been opened with all of its volume's log, up to `end`.
    /// `check_room` is told how many bytes they will take there, and may refuse.
    ///
    /// # Errors
    /// When the archive lacks something that cannot be done without, or the store fails.
    pub fn read(
        archive: &Archive,
        plan: &Plan,
        commit_time: CommitTime,
        end: Lsn,
        scratch: &Path,
        check_room: &dyn Fn(u64) -> std::result::Result<(), String>,
        progress: Progress<'_>,
    ) -> Result<Self> {
        let (mut plan, mut uses_head) = (plan.clone(), true);
        loop {
            let read =
                Origin::borrow(archive, &plan, uses_head, commit_time, scratch, progress).and_then(|past| {
                    let changed = archive.changed_between(past.lsn(), end)?;
                    let parts: BTreeSet<_> = changed.iter().map(|id| id.get() / PART_PAGES).collect();
                    check_room(parts.len() as u64 * PART_PAGES * PAGE_BYTES as u64)
                        .map_err(ArchiveError::Refused)?;
                    changed.iter().chain([&PageId::new(0)]).try_for_each(|id| past.page(*id).map(drop))?;
                    Ok(Self { past, changed })
                });
            match read {
                Err(ref error @ ArchiveError::Damaged { ref name, .. })
                    if name.kind != Kind::Log && (uses_head || plan.bases.len() > 1) =>
                {
                    tracing::warn!("{error}; reading from further back");
                    if !std::mem::take(&mut uses_head) {
                        plan.bases.pop();
                    }
                }
                read => return read,
            }
        }
    }

    /// See [`packed_bytes`].
    ///
    /// # Errors
    /// When the temporary file fails.
    pub fn packed_bytes(&self) -> Result<u64> {
        let changed: Vec<_> = self.changed.iter().collect();
        packed_bytes(changed.len() as u64, |at| self.past.page(*changed[at as usize]))
    }

    /// Makes the archived volume itself what it was. Nobody else may write to it. Page 0 is `meanwhile` from the first step
    /// on, and `afterwards` with the last. Returns how many other pages had changed.
    ///
    /// Nobody can use the volume in between, so this waits while a disk is full or the store is away.
    ///
    /// # Errors
    /// When the volume fails in another way, or a bucket keeps refusing.
    pub fn put_back(
        &self,
        volume: &Volume,
        archiver: &Archiver,
        meanwhile: &Page,
        afterwards: Page,
        progress: Progress<'_>,
    ) -> Result<usize> {
        let changed: Vec<_> = self.changed.iter().copied().filter(|id| *id != meanwhile.page_id()).collect();
        // The next attempt needs every record of an interrupted one, so the archive is never left far behind.
        let write = |images: &[Page]| {
            overwrite(volume, images)?;
            outlast(|| archiver.wait_for(Request::Flush)).map(|lsn| volume.set_read_floor(lsn))
        };
        write(std::slice::from_ref(meanwhile))?;
        for (step, ids) in (0..).zip(changed.chunks(PART_PAGES as usize)) {
            progress(step * PART_PAGES, changed.len() as u64);
            write(&ids.iter().map(|id| self.past.page(*id)).collect::<Result<Vec<_>>>()?)?;
        }
        write(&[afterwards])?;
        Ok(changed.len())
    }
}

/// Repeats an attempt for as long as it fails for want of room, or of the store.
fn outlast<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut logged: Option<Instant> = None;
    let mut refusals = 0;
    loop {
        let outcome = attempt();
        refusals += u32::from(outcome.as_ref().is_err_and(ArchiveError::is_refusal_of_bucket));
        match outcome {
            Err(
                error @ (ArchiveError::Store { .. }
                | ArchiveError::Volume(VolumeError::DiskFull | VolumeError::DiskFullInDoubt)),
            ) if refusals <= REFUSALS => {
                if logged.is_none_or(|at| at.elapsed() >= REMINDER) {
                    tracing::warn!(%error, "the backtrack waits, and goes on when this is mended");
                    logged = Some(Instant::now());
                }
                std::thread::park_timeout(RETRY_AFTER);
            }
            outcome => return outcome,
        }
    }
}

/// About how much `count` pages take when each is compressed, as on a storage node.
///
/// # Errors
/// When `page` fails.
pub fn packed_bytes(count: u64, page: impl Fn(u64) -> Result<Page>) -> Result<u64> {
    let (sampled, mut bytes) = (count.min(SAMPLED_PAGES), 0);
    for at in 0..sampled {
        let page = page(at * count / sampled)?;
        if page.is_initialised() && !page.is_blank() {
            bytes += zstd::bulk::compress(page.bytes(), 1).map_or(PAGE_BYTES, |packed| packed.len()) as u64;
        }
    }
    Ok(bytes * count / sampled.max(1))
}

impl Archive {
    /// What the objects of the full base backup take that a plan begins with.
    pub fn base_bytes(&self, plan: &Plan) -> u64 {
        self.catalog.base_bytes(&plan.base().full())
    }

    /// The pages with records above `last`.
    fn changed_between(&self, mut last: Lsn, end: Lsn) -> Result<BTreeSet<PageId>> {
        let (mut changed, store) = (BTreeSet::new(), &self.store);
        let log: Vec<_> = self.catalog.log_from(last).collect();
        for (name, content) in log.iter().zip(ahead(&log, |name| store.get(name))) {
            changed.extend(records_above(name, &content?, last)?.iter().map(|record| record.page_id()));
            last = name.upto;
        }
        if last != end {
            let reason = format!(
                "the archive lacks the log after LSN {}; only redoubt restore can go there",
                Position(last)
            );
            return Err(ArchiveError::Refused(reason));
        }
        Ok(changed)
    }
}

impl Origin {
    /// As [`Restored::fill`], for its first `page_count` pages.
    ///
    /// # Errors
    /// When the volume fails, or a page cannot be read.
    pub fn fill(&self, volume: &Volume, page_count: u64, progress: Progress<'_>) -> Result<()> {
        fill_volume(volume, page_count, |id| self.page(id), progress)
    }

    /// Makes an empty volume, whose LSNs begin above this origin's, its clone. It gets a copy of page 0, so that nobody takes it
    /// for empty, and protection groups for `page_count` pages.
    ///
    /// # Errors
    /// When the volume fails, or the page cannot be read.
    pub fn bequeath(&self, volume: &Volume, page_count: u64) -> Result<()> {
        volume.set_origin_lsn(Some(self.lsn()))?;
        volume.reserve_pages(PageId::new(page_count.saturating_sub(1)))?;
        let first = image_record(&self.page(PageId::new(0))?, Lsn::ZERO);
        Ok(volume.wait_durable_blocking(append(volume, &mut Vec::from_iter(first))?)?)
    }
}

/// Writes the pages below `end` to a new volume, but for the free ones. They go in order, so those of an interrupted call are the first ones.
///
/// # Errors
/// When the volume or `page` fails.
pub fn fill_volume(
    volume: &Volume,
    end: u64,
    page: impl Fn(PageId) -> Result<Page>,
    progress: Progress<'_>,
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
            // Nothing is read until all is written.
            volume.set_read_floor(last);
            last = last.max(append(volume, &mut records)?);
        }
        progress(first, end);
    }
    // Free pages at the end are used again without being reserved.
    volume.reserve_pages(PageId::new(end.saturating_sub(1)))?;
    Ok(volume.wait_durable_blocking(last)?)
}

/// Gives pages other contents. None of them may have a record that is not durable.
fn overwrite(volume: &Volume, images: &[Page]) -> Result<()> {
    let images: Vec<_> = images.iter().filter(|image| image.is_initialised()).collect();
    for images in images.chunks(MAX_MTR_PAGES) {
        let ids: Vec<_> = images.iter().map(|image| image.page_id()).collect();
        let mut records = Vec::new();
        for (image, present) in images.iter().zip(volume.read_pages(&ids, volume.vdl())) {
            records.extend(image_record(image, present?.lsn()));
        }
        outlast(|| append(volume, &mut records))?;
    }
    Ok(())
}

/// No record makes a page absent.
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

/// Appends records, in the order of their pages, as one mini-transaction. Returns its end, or zero for none. After an
/// error nothing was appended.
fn append(volume: &Volume, records: &mut [PendingRecord]) -> Result<Lsn> {
    let Some(highest) = records.last() else { return Ok(Lsn::ZERO) };
    volume.reserve_pages(highest.page)?;
    let bytes: usize = records.iter().map(|record| record.ops.len_bytes()).sum();
    Ok(volume.append(volume.reserve(records.len() as u32, bytes as u32)?, records, |_, _| {}).cpl)
}
