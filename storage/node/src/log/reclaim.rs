//! Log operations for reclaiming disk space.

use std::rc::Rc;

use redoubt_io::{LogDevice, Storage};
use redoubt_page::{Lsn, PageId, PgId};

use super::error::LogError;
use super::position::LogGeneration;
use super::ring::{Chunk, ChunkIndex, Log, chunk_name};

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

    /// Returns the generations without which a start would lack records: the chunks that have some or may get some.
    pub fn needed_generations(&self) -> Vec<LogGeneration> {
        let ring = self.ring.borrow();
        let is_needed = |chunk: &&Rc<Chunk>| {
            let is_writable = ring.is_writable && chunk.generation == ring.next_generation;
            !chunk.is_retiring.get() && (is_writable || chunk.has_records())
        };
        ring.chunks.iter().filter(is_needed).map(|chunk| chunk.generation).collect()
    }

    /// Leaves a chunk out of [`Self::needed_generations`]. A slot must be written between this and [`Self::retire`].
    pub fn begin_retiring(&self, generation: LogGeneration) {
        let ring = self.ring.borrow();
        if let Ok(at) = ring.chunks.binary_search_by_key(&generation, |chunk| chunk.generation) {
            ring.chunks[at].is_retiring.set(true);
        }
    }

    /// Takes a full chunk out of the log, so that no later read finds it. The caller guarantees that durable page
    /// images include all of the chunk's records. [`Self::recycle_retired_chunks`] then frees its file.
    pub fn retire(&self, generation: LogGeneration) {
        let mut ring = self.ring.borrow_mut();
        let full = ring.chunks.len() - usize::from(ring.is_writable);
        let found = ring.chunks.iter().take(full).position(|chunk| chunk.generation == generation);
        let chunk = found.and_then(|at| ring.chunks.remove(at));
        ring.retired_chunks.extend(chunk);
    }

    /// Frees the files of the retired chunks that no read uses any more, and returns their number.
    pub fn recycle_retired_chunks(&self) -> usize {
        let ring = &mut *self.ring.borrow_mut();
        let free_before = ring.free_files.len();
        for chunk in ring.retired_chunks.extract_if(.., |chunk| Rc::strong_count(chunk) == 1) {
            ring.devices[&chunk.file_number].discard_cached_data();
            ring.free_files.push(chunk.file_number);
        }
        ring.free_files.len() - free_before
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
