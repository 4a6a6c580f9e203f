//! Writing images and deltas to free space, where nobody sees them before a switch.

use std::collections::BTreeMap;

use redoubt_io::PageDevice;
use redoubt_page::{Lsn, Page, PageId, records};

use super::blob::{Blob, BlobRef};
use super::entry::Entry;
use super::error::StoreError;
use super::extents::{SPARE_EXTENTS, Stream};
use super::index::Moved;
use super::planted::StoreBug;
use super::store::PageStore;
use crate::signal::step_back;

/// Images that are compressed before the shard's other work has its turn.
const IMAGES_PER_TURN: usize = 4;

/// What becomes of a page's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Replace,
    /// The entry, which is at this LSN, keeps the blobs that the update has none for.
    Amend(Lsn),
    Remove,
}

/// A change of one page, compressed once for any number of stores.
#[derive(Debug)]
pub struct PageUpdate {
    pub(super) page: PageId,
    pub(super) action: Action,
    pub(super) lsn: Lsn,
    pub(super) image: Option<Blob>,
    pub(super) delta: Option<Blob>,
}

impl PageUpdate {
    /// Replaces a page by a sealed image.
    pub fn image(sealed: &Page) -> Self {
        let (page, lsn) = (sealed.page_id(), sealed.lsn());
        let is_blank = sealed.is_blank() && sealed.bytes()[4..] == Page::blank(page, lsn).bytes()[4..];
        Self { image: (!is_blank).then(|| Blob::compressed(sealed.bytes())), ..Self::discard(page, lsn) }
    }

    /// Replaces a page by a blank one, which takes no space but its entry.
    pub fn discard(page: PageId, lsn: Lsn) -> Self {
        Self { page, action: Action::Replace, lsn, image: None, delta: None }
    }

    /// Makes a page absent.
    pub fn remove(page: PageId) -> Self {
        Self { action: Action::Remove, ..Self::discard(page, Lsn::ZERO) }
    }

    /// Whether it writes records.
    pub fn is_delta(&self) -> bool {
        self.delta.is_some()
    }

    /// The bytes that it writes.
    pub fn stored_bytes(&self) -> usize {
        self.image.iter().chain(&self.delta).map(|blob| blob.bytes.len()).sum()
    }
}

/// Updates that no superblock knows yet. Must be given to `switch` or `abandon`.
#[derive(Debug, Default)]
pub struct Staged {
    /// The entries have only the blobs that were written for them.
    pub(super) pages: BTreeMap<u64, (Action, Entry)>,
    pub(super) nodes: Moved,
}

impl Staged {
    /// Whether nothing was staged.
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.nodes.is_empty()
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Merges the records that follow a page's current entry into its delta, without reading the image. Nothing when the page
    /// should get an image instead. The update suits every store whose entry has the same fingerprint.
    ///
    /// # Errors
    /// `Rot` when the present delta is damaged.
    pub async fn merge_delta(
        &self,
        page: PageId,
        entry: Entry,
        new: &[u8],
    ) -> Result<Option<PageUpdate>, StoreError> {
        // A delta is written whole each time. Grown to `len` in steps of `new`, it has cost `len² / (2 * new)`. The bytes
        // per change are fewest if an image is made when that reaches the image's length.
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
        let mut merged = match self.read_part(page, entry.delta).await? {
            Some(_) if self.has_bug(StoreBug::MergeForgetsOlderRecords) => Vec::new(),
            Some(delta) => delta.into_contents().ok_or(StoreError::Rot(page))?,
            None => Vec::new(),
        };
        merged.extend_from_slice(new);
        Ok((merged.len() <= entry.max_delta_bytes()).then(|| PageUpdate {
            action: Action::Amend(entry.lsn),
            delta: Some(Blob::compressed(&merged)),
            ..PageUpdate::discard(page, lsn)
        }))
    }

    /// Compresses sealed images and stages them.
    ///
    /// # Errors
    /// As [`PageStore::stage_updates`].
    pub async fn stage(&self, staged: &mut Staged, images: &[Page]) -> Result<(), StoreError> {
        let mut updates = Vec::with_capacity(images.len());
        for image in images {
            updates.push(PageUpdate::image(image));
            if updates.len() % IMAGES_PER_TURN == 1 {
                step_back().await;
            }
        }
        self.stage_updates(staged, &updates).await
    }

    /// Writes updates. Each takes the place of what was staged for its page.
    ///
    /// # Errors
    /// `Full` when there is no room; what was staged before stays staged.
    pub async fn stage_updates(&self, staged: &mut Staged, updates: &[PageUpdate]) -> Result<(), StoreError> {
        self.stage_leaving(SPARE_EXTENTS, staged, updates).await
    }

    /// Gives up what was staged.
    pub fn abandon(&self, staged: Staged) {
        self.file
            .extents
            .borrow_mut()
            .release(staged.pages.into_values().flat_map(|(_, entry)| entry.blobs()));
    }

    pub(super) async fn stage_leaving(
        &self,
        spare: usize,
        staged: &mut Staged,
        updates: &[PageUpdate],
    ) -> Result<(), StoreError> {
        self.release_retired();
        let images: Vec<&Blob> = updates.iter().filter_map(|update| update.image.as_ref()).collect();
        let deltas: Vec<&Blob> = updates.iter().filter_map(|update| update.delta.as_ref()).collect();
        let mut images = self.file.append(Stream::Images, &images, spare).await?.into_iter();
        let deltas = self.file.append(Stream::Deltas, &deltas, spare).await;
        let mut extents = self.file.extents.borrow_mut();
        let mut deltas = deltas.inspect_err(|_| extents.release(&mut images))?.into_iter();
        for update in updates {
            let image: Option<BlobRef> = update.image.as_ref().and_then(|_| images.next());
            let entry =
                Entry { lsn: update.lsn, image, delta: update.delta.as_ref().and_then(|_| deltas.next()) };
            if let Some((_, before)) = staged.pages.insert(update.page.get(), (update.action, entry)) {
                extents.release(before.blobs());
            }
        }
        Ok(())
    }
}
