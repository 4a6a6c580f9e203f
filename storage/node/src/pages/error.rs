//! Page store errors.

use std::io;

use redoubt_page::PageId;

/// An error from a page store operation.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// One page's stored data is corrupt, or the index has lost the page. It can be repaired from a peer.
    #[error("the stored image of page {0} is damaged")]
    Corrupt(PageId),
    /// Both copies of the superblock, the journal or a table are damaged, or the file is truncated. The store can be
    /// rebuilt from peers.
    #[error("the page store is damaged: {0}")]
    Lost(&'static str),
    /// The device has no space for another image. Nothing was changed.
    #[error("no space left for page images")]
    Full,
    /// A flush failed. Earlier writes may or may not be durable, and nothing is retried.
    #[error("a flush of the page store failed: {0}")]
    FlushFailed(io::Error),
    /// A device operation other than a flush failed.
    #[error("page store: {0}")]
    Io(io::Error),
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::Io(error),
        }
    }
}
