//! Page inheritance for clones. A clone's nodes store only the pages that it has changed. It reads the others from its
//! origin, the archived volume that it was cloned from.
//!
//! A clone's LSNs start above the origin's, so a page's LSN shows which of the two it comes from. The first record for
//! an inherited page is a full image with no predecessor, so the nodes need no special handling for clones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use redoubt_page::{Lsn, Page, PageId};

use crate::error::{MetadataError, VolumeError};
use crate::metadata::MetadataStore;
use crate::read_only::ReadOnlyVolume;
use crate::reads::PageSource;
use crate::volume::Volume;

/// The metadata key that stores the LSN at which this volume was cloned from its origin volume. The value is zero once
/// the clone no longer needs its origin.
const BASE_IMAGE_LSN_KEY: &str = "origin";

/// Read access to a clone's origin, the volume that it was cloned from, as of the consistency point at which it was
/// cloned.
pub trait BaseImageReader: Send + Sync {
    /// The LSN of the consistency point at which the clone was made.
    fn clone_lsn(&self) -> Lsn;
    /// Reads a page, which may be absent (never written). Blocks.
    ///
    /// # Errors
    /// Fails if the page cannot be read.
    fn read_page(&self, page: PageId) -> Result<Page, VolumeError>;
    /// Reads a page from the volume that this clone was made from. Returns `None` on failure, without logging it.
    fn try_read_page(&self, page: PageId) -> Option<Page> {
        self.read_page(page).ok()
    }
}

/// A callback that opens the volume from which a clone was made. It is only called for a clone that still needs that
/// volume.
pub type OpenBaseImageFn<'a> = &'a dyn Fn() -> Result<Arc<dyn BaseImageReader>, String>;

#[derive(Default)]
pub(crate) struct BaseImageSlot {
    base_image: RwLock<Option<Arc<dyn BaseImageReader>>>,
    base_image_lsn: AtomicU64,
    metadata: OnceLock<Arc<dyn MetadataStore>>,
}

impl std::fmt::Debug for BaseImageSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Inheritance").field(&self.base_image_lsn).finish()
    }
}

impl BaseImageSlot {
    pub(crate) fn base_image_lsn(&self) -> Lsn {
        Lsn::new(self.base_image_lsn.load(Ordering::Acquire))
    }

    /// Returns `page` if the nodes have ever stored it. Otherwise reads the page from the volume that this one was
    /// cloned from, if there is one.
    pub(crate) fn fall_back_to_base_image(&self, page: Page) -> Result<Page, VolumeError> {
        let Some(base_image) = (!page.is_initialised()).then(|| self.base_image.read().clone()).flatten()
        else {
            return Ok(page);
        };
        if let Some(inherited) = base_image.try_read_page(page.page_id()) {
            return Ok(inherited);
        }
        // Another instance may have detached the clone and deleted the origin. In that case the page was never written.
        if self.metadata.get().is_some_and(|metadata| matches!(read_base_image_lsn(&**metadata), Ok(Some(0))))
        {
            *self.base_image.write() = None;
            return Ok(page);
        }
        base_image.read_page(page.page_id())
    }

    fn open(&self, metadata: &Arc<dyn MetadataStore>, open: OpenBaseImageFn<'_>) -> Result<(), VolumeError> {
        let lsn = read_base_image_lsn(&**self.metadata.get_or_init(|| metadata.clone()))?.unwrap_or(0);
        if lsn > 0 {
            let base_image = open().map_err(VolumeError::Unavailable)?;
            if base_image.clone_lsn().get() != lsn {
                return Err(VolumeError::Unavailable(format!(
                    "its origin is at LSN {}, not {lsn}",
                    base_image.clone_lsn()
                )));
            }
            *self.base_image.write() = Some(base_image);
            self.base_image_lsn.store(lsn, Ordering::Release);
        }
        Ok(())
    }
}

fn read_base_image_lsn(metadata: &dyn MetadataStore) -> Result<Option<u64>, MetadataError> {
    let Some(stored) = metadata.read(BASE_IMAGE_LSN_KEY)? else { return Ok(None) };
    Ok(Some(u64::from_le_bytes(
        stored.value.try_into().map_err(|_| MetadataError::Damaged(BASE_IMAGE_LSN_KEY.into()))?,
    )))
}

impl Volume {
    /// If this volume is a clone, opens the origin volume from which it reads its unchanged pages. Must be called on
    /// every volume before any page is read.
    ///
    /// # Errors
    /// Fails if the volume needs an origin and `open` fails or returns one at a different LSN.
    pub fn attach_base_image(&self, open: OpenBaseImageFn<'_>) -> Result<(), VolumeError> {
        self.core.reads.base_image_slot.open(&self.core.metadata, open)
    }

    /// The LSN at which this volume was cloned, or `None` if it does not read pages from an origin volume.
    pub fn base_image_lsn(&self) -> Option<Lsn> {
        Some(self.core.reads.base_image_slot.base_image_lsn()).filter(|lsn| *lsn > Lsn::ZERO)
    }

    /// The effective read floor: no instance or log follower reads below this LSN any more. It may not have been sent
    /// to the nodes yet.
    pub fn lowest_read_point(&self) -> Lsn {
        self.core.read_floor()
    }

    /// Stores the LSN at which this volume was cloned, or `None` if it no longer reads pages from its parent. Also
    /// closes the currently attached image of the parent.
    ///
    /// # Errors
    /// Fails if the metadata store fails.
    pub fn set_base_image_lsn(&self, lsn: Option<Lsn>) -> Result<(), VolumeError> {
        let (metadata, inheritance) = (&self.core.metadata, &self.core.reads.base_image_slot);
        let revision = metadata.read(BASE_IMAGE_LSN_KEY)?.map(|stored| stored.revision);
        metadata.compare_and_set(BASE_IMAGE_LSN_KEY, revision, &lsn.map_or(0, Lsn::get).to_le_bytes())?;
        *inheritance.base_image.write() = None;
        inheritance.base_image_lsn.store(0, Ordering::Release);
        Ok(())
    }
}

impl ReadOnlyVolume {
    /// If this volume is a clone, opens the origin volume from which it reads its unchanged pages, like
    /// [`Volume::attach_base_image`].
    ///
    /// # Errors
    /// Same as [`Volume::attach_base_image`].
    pub fn attach_base_image(&self, open: OpenBaseImageFn<'_>) -> Result<(), VolumeError> {
        self.read_tracker().base_image_slot.open(&self.metadata, open)
    }
}
