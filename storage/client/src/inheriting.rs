//! A clone's volume. Its nodes have only the pages that it has changed; the others are inherited from its origin.
//!
//! Its LSNs begin above the origin's, so a page's LSN tells whose it is. The first record for an inherited page is a full
//! image that follows nothing, so that nodes need not know of clones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use redoubt_page::{Lsn, Page, PageId};

use crate::error::{MetadataError, VolumeError};
use crate::metadata::MetadataStore;
use crate::read_only::ReadOnlyVolume;
use crate::reads::Source;
use crate::volume::Volume;

/// The origin's LSN; zero once the volume needs it no more.
const KEY: &str = "origin";

/// Another volume's pages at one consistency point.
pub trait Inherited: Send + Sync {
    /// That point.
    fn lsn(&self) -> Lsn;
    /// A page, which may be absent. Blocks.
    ///
    /// # Errors
    /// When it cannot be read.
    fn page(&self, page: PageId) -> Result<Page, VolumeError>;
    /// The same, without logging a failure.
    fn try_page(&self, page: PageId) -> Option<Page> {
        self.page(page).ok()
    }
}

/// Opens the origin. It is called only for a volume that has one.
pub type OpenOrigin<'a> = &'a dyn Fn() -> Result<Arc<dyn Inherited>, String>;

#[derive(Default)]
pub(crate) struct Inheritance {
    origin: RwLock<Option<Arc<dyn Inherited>>>,
    lsn: AtomicU64,
    metadata: OnceLock<Arc<dyn MetadataStore>>,
}

impl std::fmt::Debug for Inheritance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Inheritance").field(&self.lsn).finish()
    }
}

impl Inheritance {
    pub(crate) fn lsn(&self) -> Lsn {
        Lsn::new(self.lsn.load(Ordering::Acquire))
    }

    /// The volume's page, given the nodes'.
    pub(crate) fn complete(&self, page: Page) -> Result<Page, VolumeError> {
        let Some(origin) = (!page.is_initialised()).then(|| self.origin.read().clone()).flatten() else {
            return Ok(page);
        };
        if let Some(inherited) = origin.try_page(page.page_id()) {
            return Ok(inherited);
        }
        // Another instance may have detached the volume and deleted the origin. Then the page was never written.
        if self.metadata.get().is_some_and(|metadata| matches!(stored_lsn(&**metadata), Ok(Some(0)))) {
            *self.origin.write() = None;
            return Ok(page);
        }
        origin.page(page.page_id())
    }

    fn open(&self, metadata: &Arc<dyn MetadataStore>, open: OpenOrigin<'_>) -> Result<(), VolumeError> {
        let lsn = stored_lsn(&**self.metadata.get_or_init(|| metadata.clone()))?.unwrap_or(0);
        if lsn > 0 {
            let origin = open().map_err(VolumeError::Unavailable)?;
            if origin.lsn().get() != lsn {
                return Err(VolumeError::Unavailable(format!(
                    "its origin is at LSN {}, not {lsn}",
                    origin.lsn()
                )));
            }
            *self.origin.write() = Some(origin);
            self.lsn.store(lsn, Ordering::Release);
        }
        Ok(())
    }
}

fn stored_lsn(metadata: &dyn MetadataStore) -> Result<Option<u64>, MetadataError> {
    let Some(stored) = metadata.read(KEY)? else { return Ok(None) };
    Ok(Some(u64::from_le_bytes(stored.value.try_into().map_err(|_| MetadataError::Damaged(KEY.into()))?)))
}

impl Volume {
    /// Gives a clone its origin. To be called for any volume before a page is read.
    ///
    /// # Errors
    /// When it needs an origin and gets none, or one of another moment.
    pub fn inherit(&self, open: OpenOrigin<'_>) -> Result<(), VolumeError> {
        self.core.reads.inheritance.open(&self.core.metadata, open)
    }

    /// The LSN of its origin, while it reads from one.
    pub fn origin_lsn(&self) -> Option<Lsn> {
        Some(self.core.reads.inheritance.lsn()).filter(|lsn| *lsn > Lsn::ZERO)
    }

    /// No instance or follower reads below this any more, whether or not the nodes have been told.
    pub fn lowest_read_point(&self) -> Lsn {
        self.core.read_floor()
    }

    /// Notes durably which origin it needs, and lets go of the one that it has.
    ///
    /// # Errors
    /// When the metadata store fails.
    pub fn set_origin_lsn(&self, lsn: Option<Lsn>) -> Result<(), VolumeError> {
        let (metadata, inheritance) = (&self.core.metadata, &self.core.reads.inheritance);
        let revision = metadata.read(KEY)?.map(|stored| stored.revision);
        metadata.compare_and_set(KEY, revision, &lsn.map_or(0, Lsn::get).to_le_bytes())?;
        *inheritance.origin.write() = None;
        inheritance.lsn.store(0, Ordering::Release);
        Ok(())
    }
}

impl ReadOnlyVolume {
    /// As [`Volume::inherit`].
    ///
    /// # Errors
    /// As there.
    pub fn inherit(&self, open: OpenOrigin<'_>) -> Result<(), VolumeError> {
        self.reads().inheritance.open(&self.metadata, open)
    }
}
