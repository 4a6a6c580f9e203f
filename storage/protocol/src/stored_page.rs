//! The pages of an `TransferredPages` message.

use alloc::vec::Vec;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};

use crate::bytes::SharedBytes;

/// The maximum number of stored pages in one message.
pub const MAX_STORED_PAGES_PER_MESSAGE: usize = 1024;

/// The pages of an `TransferredPages` message, in ascending order. There may be none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageImages {
    /// The pages in the form in which their sender stores them.
    StoredForm(Vec<StoredPage>),
    /// Concatenated checksummed images. This is the only form that release 0.3.0 supports.
    FullImages(SharedBytes),
}

/// A page in the form in which a node stores it, but not encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPage {
    /// The page's ID.
    pub page: PageId,
    /// The page's LSN after the delta is applied.
    pub lsn: Lsn,
    /// The checksummed image, or `None` for a discarded page.
    pub image: Option<StoredBlob>,
    /// The records to apply to the image.
    pub delta: Option<StoredBlob>,
}

/// A stored image or delta. Its length is between one byte and a page, both compressed and decompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBlob {
    /// The stored bytes.
    pub bytes: SharedBytes,
    /// Whether the bytes are a zstd frame.
    pub is_compressed: bool,
}

/// The delta that marks a page as unknown. No other page has a delta without an image.
const UNKNOWN_PAGE_MARK: &[u8] = b"unknown";

impl StoredPage {
    /// Creates the mark for a page that neither the sender nor its peers can read. Releases up to 0.6.0 reject it.
    pub fn unknown(page: PageId) -> Self {
        let mark = StoredBlob { bytes: UNKNOWN_PAGE_MARK.to_vec().into(), is_compressed: false };
        Self { page, lsn: Lsn::ZERO, image: None, delta: Some(mark) }
    }

    /// Whether this is the mark for a page that the sender cannot read.
    pub fn is_unknown(&self) -> bool {
        self.image.is_none() && self.delta.as_ref().is_some_and(|delta| delta.bytes[..] == *UNKNOWN_PAGE_MARK)
    }

    /// The total size of the image and the delta.
    pub fn len_bytes(&self) -> usize {
        self.image.iter().chain(&self.delta).map(|blob| blob.bytes.len()).sum()
    }
}

impl PageImages {
    /// The memory that the pages occupy.
    pub fn len_bytes(&self) -> usize {
        match self {
            Self::StoredForm(pages) => {
                pages.iter().map(|page| size_of::<StoredPage>() + page.len_bytes()).sum()
            }
            Self::FullImages(bytes) => bytes.len(),
        }
    }

    /// Converts the pages to the stored form, without validating their contents. Returns `None` if the last page is
    /// incomplete.
    pub(crate) fn to_stored(&self) -> Option<Vec<StoredPage>> {
        let whole = match self {
            Self::StoredForm(pages) => return Some(pages.clone()),
            Self::FullImages(bytes) => bytes,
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
