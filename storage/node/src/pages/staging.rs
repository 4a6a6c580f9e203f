//! Staging: writing page images and deltas to free space in a page store. They stay invisible until the store commits
//! them.

use std::collections::BTreeMap;

use redoubt_io::PageDevice;
use redoubt_page::{Lsn, Page, PageId, record_summaries, records};

use super::blob::{Blob, BlobRef, Encoding};
use super::entry::PageEntry;
use super::error::StoreError;
use super::extents::{BlobKind, RESERVED_FREE_EXTENTS};
use super::index::NodesToMove;
use super::injected_bugs::StoreBug;
use super::ranges::PageRanges;
use super::store::PageStore;
use super::usage_table::UsageNode;
use crate::signal::yield_now;

/// The number of images compressed before yielding to the shard's other work.
const IMAGES_PER_YIELD: usize = 4;

/// How an update changes a page's index entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpdateAction {
    ReplaceEntry,
    /// Update the page's existing index entry, whose LSN is given. The entry keeps its stored image or delta unless the
    /// update replaces it.
    UpdateExisting(Lsn),
    Remove,
    /// Record the page as unknown. Its entry stays, but is not read any more.
    MarkUnknown,
}

/// A change to one page. It is compressed once, and can then be written to any number of page stores.
#[derive(Debug)]
pub struct PageUpdate {
    pub(super) page: PageId,
    pub(super) action: UpdateAction,
    pub(super) lsn: Lsn,
    pub(super) image: Option<Blob>,
    pub(super) delta: Option<Blob>,
}

impl PageUpdate {
    /// Creates an update that replaces a page with a full image, which must already be sealed (in its stored form).
    pub fn from_full_image(sealed: &Page) -> Self {
        let (page, lsn) = (sealed.page_id(), sealed.lsn());
        let is_blank = sealed.is_blank() && sealed.bytes()[4..] == Page::blank(page, lsn).bytes()[4..];
        Self {
            image: (!is_blank).then(|| Blob::compress_if_worthwhile(sealed.bytes())),
            ..Self::discard(page, lsn)
        }
    }

    /// Creates an update from the last compressed image among a page's `new` records, without decompressing it. The later
    /// records become its delta. Returns `None` if there is no such image, if the delta would be too long, or if the
    /// records do not form a chain from `stored_lsn`. Building the page then finds the missing record.
    pub fn from_logged_image(page: PageId, stored_lsn: Lsn, new: &[u8]) -> Option<Self> {
        record_summaries(new).find(|record| record.is_compressed_image)?;
        let (mut unread, mut lsn, mut last_image) = (records(new), stored_lsn, None);
        while let Some(record) = unread.next() {
            let record = record.ok()?;
            let (header, starts_anew) = (record.header(), record.applies_to_any_page_version());
            if header.page_id != page || header.lsn <= lsn || header.prev_page_lsn != lsn && !starts_anew {
                return None;
            }
            lsn = header.lsn;
            match record.to_stored_image() {
                Some(image) => last_image = Some((image, unread.rest())),
                None if starts_anew => last_image = None,
                None => {}
            }
        }
        let (bytes, later) = last_image.filter(|(image, later)| later.len() <= image.len() / 2)?;
        Some(Self {
            image: Some(Blob { bytes, encoding: Encoding::Zstd }),
            delta: (!later.is_empty()).then(|| Blob::compress_if_worthwhile(later)),
            ..Self::discard(page, lsn)
        })
    }

    /// Creates an update that replaces a page with a blank one. A blank page takes no space except for its entry in the
    /// page store's index.
    pub fn discard(page: PageId, lsn: Lsn) -> Self {
        Self { page, action: UpdateAction::ReplaceEntry, lsn, image: None, delta: None }
    }

    /// Creates an update that removes a page from the store.
    pub fn remove(page: PageId) -> Self {
        Self { action: UpdateAction::Remove, ..Self::discard(page, Lsn::ZERO) }
    }

    /// Creates an update that records a page as unknown, because its current contents cannot be had.
    pub fn unknown(page: PageId) -> Self {
        Self { action: UpdateAction::MarkUnknown, ..Self::discard(page, Lsn::ZERO) }
    }

    /// Whether the update writes only a delta, that is, log records to apply to the existing image.
    pub fn is_delta(&self) -> bool {
        self.delta.is_some() && self.image.is_none()
    }

    /// Returns the number of bytes that the update writes.
    pub fn stored_bytes(&self) -> usize {
        self.image.iter().chain(&self.delta).map(|blob| blob.bytes.len()).sum()
    }
}

/// Updates that have been written but not committed. Must be passed to `commit_staged` or `discard_staged_updates`.
#[derive(Debug, Default)]
pub struct StagedUpdates {
    /// The page updates that are written but not committed yet. Each index entry refers only to the image or delta that
    /// was newly written for its page.
    pub(super) pages: BTreeMap<u64, (UpdateAction, PageEntry)>,
    pub(super) nodes_to_move: NodesToMove,
    pub(super) usage_nodes_to_move: Vec<UsageNode>,
    /// The pages that become unknown, unless they are in `pages`.
    pub(super) unknown_pages: PageRanges,
    /// The unknown pages that turn out to be absent, unless they are in `pages`.
    pub(super) absent_pages: PageRanges,
    /// Whether the journal and the tables are written again even if they do not change.
    pub(super) rewrites_metadata: bool,
}

impl StagedUpdates {
    /// Moves the page updates of `other`, which must be for other pages, to these.
    pub fn append(&mut self, other: &mut Self) {
        self.pages.append(&mut other.pages);
    }

    /// Whether nothing was staged.
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
            && self.nodes_to_move.is_empty()
            && self.usage_nodes_to_move.is_empty()
            && self.unknown_pages.is_empty()
            && self.absent_pages.is_empty()
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Adds new log records to a page's delta (the records stored with its image), without reading the image. Returns
    /// `None` if the page should get a new image instead. The returned update is valid for every page store that holds
    /// the same image and delta for the page.
    ///
    /// # Errors
    /// `Corrupt` when the current delta is damaged.
    pub async fn merge_delta(
        &self,
        page: PageId,
        entry: PageEntry,
        new: &[u8],
    ) -> Result<Option<PageUpdate>, StoreError> {
        // A delta is rewritten in full each time, so growing it to `len` in steps of `new` costs `len² / (2 * new)`
        // bytes. Writing an image when that cost reaches the image's size minimises the bytes written per change.
        let image_bytes = entry.image.map_or(0, |image| usize::from(image.len));
        let len = entry.delta.map_or(0, |delta| usize::from(delta.len)) + new.len();
        if new.is_empty() || len > entry.max_delta_bytes() || len * len > 2 * new.len() * image_bytes {
            return Ok(None);
        }
        let last = records(new).try_fold(entry.lsn, |before, record| {
            let header = *record.ok()?.header();
            (header.page_id == page && header.prev_page_lsn == before).then_some(header.lsn)
        });
        let Some(lsn) = last else { return Ok(None) };
        let mut merged = match self.read_blob(page, entry.delta).await? {
            Some(_) if self.has_bug(StoreBug::MergeDropsOlderRecords) => Vec::new(),
            Some(delta) => delta.into_contents().ok_or(StoreError::Corrupt(page))?,
            None => Vec::new(),
        };
        merged.extend_from_slice(new);
        Ok((merged.len() <= entry.max_delta_bytes()).then(|| PageUpdate {
            action: UpdateAction::UpdateExisting(entry.lsn),
            delta: Some(Blob::compress_if_worthwhile(&merged)),
            ..PageUpdate::discard(page, lsn)
        }))
    }

    /// Compresses page images and writes them to free space, where they stay invisible until the commit.
    ///
    /// # Errors
    /// As [`PageStore::stage_updates`].
    pub async fn stage_images(&self, staged: &mut StagedUpdates, images: &[Page]) -> Result<(), StoreError> {
        let mut updates = Vec::with_capacity(images.len());
        for image in images {
            updates.push(PageUpdate::from_full_image(image));
            if updates.len() % IMAGES_PER_YIELD == 1 {
                yield_now().await;
            }
        }
        self.stage_updates(staged, &updates).await
    }

    /// Writes page updates to free space, where they stay invisible until the commit. Each replaces any update already
    /// staged for its page.
    ///
    /// # Errors
    /// `Full` when there is no space. Previously staged updates stay staged.
    pub async fn stage_updates(
        &self,
        staged: &mut StagedUpdates,
        updates: &[PageUpdate],
    ) -> Result<(), StoreError> {
        match self.stage_with_spare_extents(RESERVED_FREE_EXTENTS, staged, updates).await {
            Err(StoreError::Full) if self.has_unread_usage() => {}
            done => return done,
        }
        match self.read_more_usage(usize::MAX).await {
            // Only a commit reports the loss of the store.
            Err(StoreError::Lost(_)) => Err(StoreError::Full),
            Err(error) => Err(error),
            Ok(()) => self.stage_with_spare_extents(RESERVED_FREE_EXTENTS, staged, updates).await,
        }
    }

    /// Discards staged updates and frees their space.
    pub fn discard_staged_updates(&self, staged: StagedUpdates) {
        self.file
            .extents
            .borrow_mut()
            .release(staged.pages.into_values().flat_map(|(_, entry)| entry.blobs()));
    }

    pub(super) async fn stage_with_spare_extents(
        &self,
        spare: usize,
        staged: &mut StagedUpdates,
        updates: &[PageUpdate],
    ) -> Result<(), StoreError> {
        self.release_retired_blobs();
        let images: Vec<&Blob> = updates.iter().filter_map(|update| update.image.as_ref()).collect();
        let deltas: Vec<&Blob> = updates.iter().filter_map(|update| update.delta.as_ref()).collect();
        let mut images = self.file.append(BlobKind::Images, &images, spare).await?.into_iter();
        let deltas = self.file.append(BlobKind::Deltas, &deltas, spare).await;
        let mut extents = self.file.extents.borrow_mut();
        let mut deltas = deltas.inspect_err(|_| extents.release(&mut images))?.into_iter();
        for update in updates {
            let image: Option<BlobRef> = update.image.as_ref().and_then(|_| images.next());
            let entry = PageEntry {
                lsn: update.lsn,
                image,
                delta: update.delta.as_ref().and_then(|_| deltas.next()),
            };
            if let Some((_, before)) = staged.pages.insert(update.page.get(), (update.action, entry)) {
                extents.release(before.blobs());
            }
        }
        Ok(())
    }
}
