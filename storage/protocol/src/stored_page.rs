//! The pages of a `TransferredPages` message.

use redoubt_page::{Lsn, PageId};

use crate::bytes::SharedBytes;

/// The maximum number of stored pages in one message.
pub const MAX_STORED_PAGES_PER_MESSAGE: usize = 1024;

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
