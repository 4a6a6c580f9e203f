//! Log operations for reclaiming disk space.

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};

use super::error::LogError;
use super::ring::{ChunkIndex, Log, chunk_name};

impl<S: Storage> Log<S> {
    /// Returns the page-discarding records that were appended since the last call. It misses those in log chunks whose
    /// index is no longer in memory.
    pub fn take_page_discard_records(&self) -> Vec<(PgId, PageId, Lsn)> {
        let mut discards = Vec::new();
        for chunk in &self.ring.borrow().chunks {
            if let ChunkIndex::Open(index) = &mut *chunk.index.borrow_mut() {
                discards.append(&mut index.discards);
            }
        }
        discards
    }

    /// Removes the highest-numbered log chunk file that is not in use. Returns whether a file was removed.
    ///
    /// # Errors
    /// When the storage fails.
    pub async fn remove_free_file(&self) -> Result<bool, LogError> {
        let place = {
            let mut ring = self.ring.borrow_mut();
            // A task that is creating a file may be about to add this same file.
            let Some(place) = ring.free_files.iter().max().copied().filter(|_| ring.file_creation_count == 0)
            else {
                return Ok(false);
            };
            ring.free_files.retain(|free| *free != place);
            place
        };
        self.storage.remove(&chunk_name(place)).await.map_err(LogError::WriteFailed)?;
        // The file's number can be reused only after the removal.
        self.ring.borrow_mut().devices.remove(&place);
        Ok(true)
    }
}
