//! Garbage collection of the page store: the cleaner empties sparse extents, and surplus free extents are punched out
//! as holes.
//!
//! A *sweep* chooses the emptiest extents as victims and walks the index once, copying every blob that is in a victim.
//! Blobs therefore need no headers, and the copies end up in page order. Each step is an ordinary commit.

use futures_util::stream::{self, StreamExt};
use redoubt_io::PageDevice;
use redoubt_page::PageId;

use super::blob::BlobRef;
use super::entry::Entry;
use super::error::StoreError;
use super::extents::SPARE_EXTENTS;
use super::planted::StoreBug;
use super::staging::{Action, PageUpdate, Staged};
use super::store::{PageStore, READS_AT_ONCE};
use crate::signal::step_back;

/// The maximum number of index scans, of `SCAN_ENTRIES` entries each, in one step of a sweep.
const SCANS_PER_STEP: usize = 256;
const SCAN_ENTRIES: usize = 256;
/// A step of a sweep ends once it has found this many extents' worth of blobs to copy.
const STEP_EXTENTS: u64 = 16;
/// The maximum number of runs of free extents that one call returns to the file system.
const HOLES_AT_ONCE: usize = 64;

impl<D: PageDevice> PageStore<D> {
    /// Whether a sweep is worth its writes. That is when garbage exceeds half of the live data, or an eighth if
    /// `is_eager`, or a small minimum if the disk is full.
    pub fn wants_sweep(&self, is_eager: bool) -> bool {
        self.release_retired();
        let extents = self.file.extents.borrow();
        let least = 4 * extents.extent_bytes;
        let tolerated = match self.file.is_full.get() {
            true => least,
            false => least.max(extents.live_bytes / if is_eager { 8 } else { 2 }),
        };
        // Do not retry for garbage that the last sweep could not free, until the store has changed.
        let is_news = self.fruitless_at.get() != Some(self.sequence());
        is_news && (self.is_migrating() || extents.garbage_bytes() > tolerated)
    }

    /// Whether a sweep is under way.
    pub fn is_sweeping(&self) -> bool {
        self.sweep.get().is_some()
    }

    /// Whether the sweep takes priority over writing new pages, because there is more garbage than live data or the
    /// disk is full.
    pub fn is_sweep_urgent(&self) -> bool {
        let extents = self.file.extents.borrow();
        self.is_sweeping() && (self.file.is_full.get() || extents.garbage_bytes() > extents.live_bytes)
    }

    /// Performs one step of a sweep. If none is running, starts one that copies at most about `max_copy_bytes`. Returns
    /// the damaged pages that it found, which are not moved.
    ///
    /// # Errors
    /// As [`PageStore::commit_staged`]. The sweep is then abandoned.
    pub async fn sweep_some(&self, room_bytes: u64) -> Result<Vec<PageId>, StoreError> {
        self.file.keep_spares().await?;
        self.migrate_index().await?;
        let mut sweep = match self.sweep.take() {
            Some(sweep) => sweep,
            None => self.begin_sweep(room_bytes).await?,
        };
        let mut staged = Staged::default();
        let stepped = match self.copy_some(&mut sweep, &mut staged).await {
            Ok(damaged) if staged.is_empty() && !self.has_list_in_victim() => Ok(damaged),
            Ok(damaged) => self.switch(staged, &[]).await.map(|()| damaged),
            Err(error) => {
                self.abandon(staged);
                Err(error)
            }
        };
        if stepped.is_ok() && sweep.next_page.is_some() {
            self.sweep.set(Some(sweep));
        } else {
            self.file.extents.borrow_mut().forget_victims();
            let is_fruitless = stepped.is_ok() && sweep.sequence == self.sequence();
            self.fruitless_at.set(is_fruitless.then_some(sweep.sequence));
        }
        stepped
    }

    /// Whether [`PageStore::punch_holes`] has anything to do.
    pub fn has_surplus(&self) -> bool {
        self.release_retired();
        self.can_punch.get() && !self.is_sweeping() && self.file.extents.borrow().surplus() > 0
    }

    /// Gives some of the surplus free extents back to the file system.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn punch_holes(&self) -> Result<(), StoreError> {
        for _ in (0..HOLES_AT_ONCE).take_while(|_| self.has_surplus()) {
            let Some(run) = self.file.extents.borrow_mut().take_surplus() else { break };
            let [start, end] = [run.start, run.end].map(|at| at as u64 * self.extent_bytes());
            let len = end.min(self.file.device.len_bytes()) - start;
            if !self.file.device.punch_hole(start, len).await? {
                self.can_punch.set(false);
                self.file.extents.borrow_mut().note_allocated(run);
            }
        }
        Ok(())
    }

    pub(super) fn is_in_victim(&self, blob: BlobRef) -> bool {
        self.file.extents.borrow().is_in_victim(blob)
    }

    fn has_list_in_victim(&self) -> bool {
        self.current.borrow().lists().any(|blob| self.is_in_victim(blob))
    }

    fn extent_bytes(&self) -> u64 {
        self.file.extents.borrow().extent_bytes
    }

    /// Starts a sweep. A victim may not become empty until the sweep ends, so the sweep chooses only as many as it has
    /// free space to copy.
    async fn begin_sweep(&self, room_bytes: u64) -> Result<Sweep, StoreError> {
        let extents = &self.file.extents;
        let budget_bytes =
            (self.live_bytes() / 8).min(room_bytes).max(4 * STEP_EXTENTS * self.extent_bytes());
        let mut moving_bytes = extents.borrow_mut().choose_victims(budget_bytes);
        let wanted = (moving_bytes / self.extent_bytes()) as usize + SPARE_EXTENTS;
        self.file.is_full.set(false);
        while extents.borrow().free_count() < wanted && !self.file.is_full.get() {
            match self.file.allocate().await {
                Err(StoreError::Full) => {
                    let room_bytes = extents.borrow().free_count().max(1) as u64 * self.extent_bytes();
                    moving_bytes = extents.borrow_mut().choose_victims(room_bytes / 2);
                }
                other => other?,
            }
        }
        Ok(Sweep { next_page: (moving_bytes > 0).then_some(0), sequence: self.sequence() })
    }

    async fn copy_some(&self, sweep: &mut Sweep, staged: &mut Staged) -> Result<Vec<PageId>, StoreError> {
        let moving = self.find_moving(sweep, staged).await?;
        let copy = async |(page, entry)| self.copy_page(page, entry).await;
        let mut copies = stream::iter(moving).map(copy).buffered(READS_AT_ONCE);
        let (mut updates, mut damaged, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(copy) = copies.next().await {
            match copy {
                Ok(update) => {
                    bytes += update.stored_bytes() as u64;
                    if update.action == Action::Replace || updates.len().is_multiple_of(READS_AT_ONCE) {
                        step_back().await;
                    }
                    updates.push(update);
                }
                Err(StoreError::Rot(page)) if self.has_bug(StoreBug::CleanerDropsRot) => {
                    updates.push(PageUpdate::remove(page));
                }
                Err(StoreError::Rot(page)) => damaged.push(page),
                Err(error) => return Err(error),
            }
            if bytes >= self.extent_bytes() {
                self.stage_leaving(0, staged, &std::mem::take(&mut updates)).await?;
                bytes = 0;
            }
        }
        self.stage_leaving(0, staged, &updates).await?;
        Ok(damaged)
    }

    /// Returns the next pages that have a blob in a victim extent. Index nodes in victim extents are added to `staged`.
    async fn find_moving(
        &self,
        sweep: &mut Sweep,
        staged: &mut Staged,
    ) -> Result<Vec<(PageId, Entry)>, StoreError> {
        let (mut moving, mut bytes) = (Vec::new(), 0);
        for _ in 0..SCANS_PER_STEP {
            let Some(first) = sweep.next_page.filter(|_| bytes < STEP_EXTENTS * self.extent_bytes()) else {
                break;
            };
            let (entries, nodes) = self.scan(first..u64::MAX, SCAN_ENTRIES).await?;
            sweep.next_page = entries.get(SCAN_ENTRIES - 1).map(|(last, _)| last.get() + 1);
            let nodes = nodes.iter().filter(|at| self.is_in_victim(at.blob));
            staged.nodes.extend(nodes.map(|at| (at.level, at.number)));
            for (page, entry) in entries {
                let blobs = entry.blobs().filter(|blob| self.is_in_victim(*blob));
                let len: u64 = blobs.map(|blob| u64::from(blob.len)).sum();
                moving.extend((len > 0).then_some((page, entry)));
                bytes += len;
            }
        }
        Ok(moving)
    }

    async fn copy_page(&self, page: PageId, entry: Entry) -> Result<PageUpdate, StoreError> {
        let Some(lsn) = entry.lsn() else {
            let mut image = self.read_entry(crate::PageWork::INLINE, page, entry).await?;
            image.seal(page);
            return Ok(PageUpdate::image(&image));
        };
        let image = self.read_part(page, entry.image.filter(|blob| self.is_in_victim(*blob))).await?;
        let delta = self.read_part(page, entry.delta.filter(|blob| self.is_in_victim(*blob))).await?;
        Ok(PageUpdate { page, action: Action::Amend(lsn), lsn, image, delta })
    }
}

/// The progress of a sweep.
#[derive(Clone, Copy)]
pub(super) struct Sweep {
    /// The next page to examine, or `None` when the sweep has finished.
    next_page: Option<u64>,
    /// The store's commit sequence number when the sweep started.
    sequence: u64,
}
