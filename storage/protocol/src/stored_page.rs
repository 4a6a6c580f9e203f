//! The pages of an `Images` message.

use alloc::vec::Vec;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};

use crate::bytes::SharedBytes;

/// The most stored pages in one message.
pub const MAX_STORED_PAGES: usize = 1024;

/// Pages in rising order; perhaps none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageImages {
    /// As their sender stores them.
    Stored(Vec<StoredPage>),
    /// Sealed, one after the other: the only form that release 0.3.0 knows.
    Whole(SharedBytes),
}

/// A page as a node stores it, not encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPage {
    /// Its number.
    pub page: PageId,
    /// Its LSN with the delta applied.
    pub lsn: Lsn,
    /// The sealed image; none for a discarded page.
    pub image: Option<StoredBlob>,
    /// The records above the image.
    pub delta: Option<StoredBlob>,
}

/// An image or a delta: from one byte to a page's length, also when decompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBlob {
    /// Its bytes.
    pub bytes: SharedBytes,
    /// Whether they are a zstd frame.
    pub is_compressed: bool,
}

impl StoredPage {
    /// The bytes of image and delta.
    pub fn len_bytes(&self) -> usize {
        self.image.iter().chain(&self.delta).map(|blob| blob.bytes.len()).sum()
    }
}

impl PageImages {
    /// The memory that they take.
    pub fn len_bytes(&self) -> usize {
        match self {
            Self::Stored(pages) => pages.iter().map(|page| size_of::<StoredPage>() + page.len_bytes()).sum(),
            Self::Whole(bytes) => bytes.len(),
        }
    }

    /// Nothing if the last page is cut off. Their contents are not checked.
    pub(crate) fn to_stored(&self) -> Option<Vec<StoredPage>> {
        let whole = match self {
            Self::Stored(pages) => return Some(pages.clone()),
            Self::Whole(bytes) => bytes,
        };
        let page_at = |start: usize| {
            let bytes = whole.slice(start..whole.len().min(start + PAGE_BYTES));
            let page = Page::from_slice(&bytes).ok()?;
            let image = Some(StoredBlob { bytes, is_compressed: false });
            Some(StoredPage { page: page.page_id(), lsn: page.lsn(), image, delta: None })
        };
        (0..whole.len()).step_by(PAGE_BYTES).map(page_at).collect()
    }
}
