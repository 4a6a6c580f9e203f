//! The log's part in giving space back.

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};

use super::error::LogError;
use super::ring::{ChunkIndex, Log, chunk_name};

impl<S: Storage> Log<S> {
    /// The discard records that chunks without an index on disk have got since the last call.
    pub fn take_discards(&self) -> Vec<(PgId, PageId, Lsn)> {
        let mut discards = Vec::new();
        for chunk in &self.ring.borrow().chunks {
            if let ChunkIndex::Open(index) = &mut *chunk.index.borrow_mut() {
                discards.append(&mut index.discards);
            }
        }
        discards
    }

    /// Removes the free file with the highest number. Returns whether that was possible now.
    ///
    /// # Errors
    /// When the storage fails.
    pub async fn remove_free_file(&self) -> Result<bool, LogError> {
        let place = {
            let mut ring = self.ring.borrow_mut();
            // A task that is making a file may be about to add this very one.
            let Some(place) = ring.free.iter().max().copied().filter(|_| ring.growing == 0) else {
                return Ok(false);
            };
            ring.free.retain(|free| *free != place);
            place
        };
        self.storage.remove(&chunk_name(place)).await.map_err(LogError::Failed)?;
        // Only now may its number be taken again.
        self.ring.borrow_mut().devices.remove(&place);
        Ok(true)
    }
}
