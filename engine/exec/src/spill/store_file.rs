//! The temporary files of tuple stores. A session may have any number of cursors, so their stores share a bounded
//! number of files.

use super::block_file::BlockFile;
use super::work::WorkLimits;
use redoubt_error::PgResult;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The maximum number of files for a session's stored results. Until it is reached, each result gets its own file,
/// whose space is freed as soon as the result is dropped.
const MAX_RESULT_FILES: usize = 8;

/// A temporary file used by one or more tuple stores.
#[derive(Debug)]
pub(super) struct TupleStoreFile {
    blocks: Mutex<BlockFile>,
    /// The `temp_file_limit` that the file was created under. It is shared only with tuple stores that have the same.
    limit_bytes: Option<u64>,
}

/// The files that hold a session's results.
#[derive(Debug, Default)]
pub(super) struct ResultFiles(Mutex<Vec<Weak<TupleStoreFile>>>);

impl TupleStoreFile {
    /// Finds or creates the file for a store that starts to spill.
    pub(super) fn open(work: &WorkLimits, is_result: bool) -> PgResult<Arc<TupleStoreFile>> {
        let limit_bytes = work.temp_file_limit_bytes;
        let new = |blocks| Arc::new(TupleStoreFile { blocks: Mutex::new(blocks), limit_bytes });
        if !is_result {
            return BlockFile::new(work).map(new);
        }
        let mut files = work.space.result_files().0.lock().unwrap_or_else(PoisonError::into_inner);
        files.retain(|file| file.strong_count() > 0);
        if files.len() >= MAX_RESULT_FILES
            && let Some(shared) =
                files.iter().filter_map(Weak::upgrade).rfind(|file| file.limit_bytes == limit_bytes)
        {
            return Ok(shared);
        }
        let file = new(BlockFile::new(work)?);
        files.push(Arc::downgrade(&file));
        Ok(file)
    }

    /// Locks the file, ignoring poisoning. That is safe because only the session's own thread takes the lock, and it
    /// does not use the file again after a panic.
    pub(super) fn lock(&self) -> MutexGuard<'_, BlockFile> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
