//! The log's size: creates chunk files within its limit, and counts the free ones.

use std::collections::btree_map;
use std::rc::Rc;

use redoubt_io::Storage;

use super::error::LogError;
use super::ring::{Log, chunk_name};

/// If the average log write is at least this large, new chunk files are not filled with zeroes first. The file system
/// then has to update its metadata for each write. For large writes, that costs less than writing every block twice.
const BULK_WRITE_BYTES: usize = 64 << 10;

impl<S: Storage> Log<S> {
    /// Returns the log's configured size, in chunks.
    pub fn size_in_chunks(&self) -> usize {
        self.config.max_chunks as usize
    }

    /// Returns how many chunks the log may have in addition to its configured size.
    pub fn set_aside_chunk_count(&self) -> usize {
        self.ring.borrow().set_aside_chunk_count
    }

    /// Sets how many chunks the log may have in addition to its configured size.
    pub fn set_aside_chunks(&self, count: usize) {
        self.ring.borrow_mut().set_aside_chunk_count = count;
    }

    /// Returns the number of chunk files that are not free.
    pub fn used_chunk_count(&self) -> usize {
        let ring = self.ring.borrow();
        ring.devices.len() - ring.free_files.len()
    }

    /// Returns the bytes by which the chunks in use exceed the log's configured size.
    pub fn bytes_beyond_size(&self) -> u64 {
        self.used_chunk_count().saturating_sub(self.size_in_chunks()) as u64 * self.config.chunk_bytes as u64
    }

    /// Whether the log has more files than its limit allows now.
    pub fn has_files_beyond_limit(&self) -> bool {
        self.ring.borrow().devices.len() > self.max_file_count()
    }

    /// Returns how many more chunks could be started: the free chunks, plus the chunks that the log's size limit still
    /// allows it to create. Assumes that the device has space for them.
    pub fn available_chunk_count(&self) -> usize {
        let ring = self.ring.borrow();
        ring.free_files.len() + self.max_file_count().saturating_sub(ring.devices.len())
    }

    /// Returns how many log chunks can be started without creating a file. Free disk space is not considered.
    pub fn free_chunk_count(&self) -> usize {
        self.ring.borrow().free_files.len()
    }

    /// Whether the last attempt to create a file failed for lack of space.
    pub fn is_device_full(&self) -> bool {
        self.ring.borrow().is_device_full
    }

    /// Creates log files until `count` log chunks are free for writing. Returns false if the log reaches its size limit
    /// or the device is full first.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn ensure_free_chunks(&self, count: usize) -> Result<bool, LogError> {
        while self.free_chunk_count() < count {
            match self.grow().await {
                Ok(()) => {}
                Err(LogError::Full) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Grows the log by creating the file for one more log chunk.
    ///
    /// # Errors
    /// `Full` when the log is at its size limit or the device is full.
    pub async fn grow(&self) -> Result<(), LogError> {
        let max_file_count = self.max_file_count();
        let file_number = {
            let mut ring = self.ring.borrow_mut();
            let unused = (0..u32::MAX).find(|number| !ring.devices.contains_key(number));
            let number = unused.filter(|_| ring.devices.len() < max_file_count).ok_or(LogError::Full)?;
            ring.file_creation_count += 1;
            number
        };
        let device = self.create_chunk_file(file_number).await.map_err(LogError::from_grow_error);
        self.ring.borrow_mut().file_creation_count -= 1;
        let is_full = matches!(device, Err(LogError::Full));
        if is_full && !self.ring.borrow().is_device_full {
            tracing::error!(
                file = chunk_name(file_number),
                "the disk is full; when the log fills up too, writes will wait until space is freed"
            );
        }
        self.ring.borrow_mut().is_device_full = is_full;
        let device = device?;
        let mut ring = self.ring.borrow_mut();
        // Two tasks may have grown the log concurrently, in which case they created the same file.
        if let btree_map::Entry::Vacant(unused) = ring.devices.entry(file_number) {
            unused.insert(Rc::new(device));
            ring.free_files.push(file_number);
        }
        Ok(())
    }

    fn max_file_count(&self) -> usize {
        self.size_in_chunks() + self.set_aside_chunk_count()
    }

    async fn create_chunk_file(&self, file_number: u32) -> std::io::Result<S::Log> {
        let name = chunk_name(file_number);
        let bytes = self.config.chunk_bytes as u64;
        if self.ring.borrow().cursor.average_write_bytes >= BULK_WRITE_BYTES {
            self.storage.allocate_log(&name, bytes).await?;
        }
        self.storage.open_log(&name, bytes).await
    }
}
