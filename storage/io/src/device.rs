//! The traits through which a storage node accesses its disk.
//!
//! Their futures need not be `Send`: a shard runs on one thread, and an io_uring implementation keeps its futures on
//! that thread. The rules and guarantees are in the crate's documentation.

use std::io;

use rustix::io::Errno;

use crate::buffer::IoBuf;
use crate::bulk_read::{FileRange, check_bulk_read_size};
use crate::event_loop::block_on_with_poll;

/// Whether a read error is specific to the location read: a media error, or a file system checksum failure.
pub fn is_bad_sector(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::NODATA | Errno::BADMSG | Errno::ILSEQ))
}

/// A file of fixed length, written mostly forward and recycled from its start.
///
/// Offsets and lengths that are multiples of [`crate::IO_ALIGNMENT`] go to the device directly where that is
/// possible; others work, and are slower.
#[expect(async_fn_in_trait, reason = "the futures stay on the shard's thread and need not be Send")]
pub trait LogDevice {
    /// Writes all of `bytes` at `offset`. The write is not durable until a later flush.
    ///
    /// # Errors
    /// `InvalidInput` when the write extends beyond the end of the file. Any device error, after which the range's
    /// contents are undefined. Always fails once a flush has failed.
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()>;

    /// Makes durable every write that completed before this call.
    ///
    /// # Errors
    /// Any device error. The device is then unusable, and the caller must not write to or flush it again.
    async fn flush(&self) -> io::Result<()>;

    /// Performs [`LogDevice::write_at`] and then [`LogDevice::flush`], without returning to the caller in between.
    /// Commits wait for this operation.
    ///
    /// # Errors
    /// As those two methods.
    async fn write_at_and_flush(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.write_at(offset, bytes).await?;
        self.flush().await
    }

    /// Reads `len` bytes at `offset`.
    ///
    /// # Errors
    /// `UnexpectedEof` when the range extends beyond the end of the file, or any device error.
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf>;

    /// Reads several byte ranges, in the order given, for a peer that is catching up. Their total size is limited to
    /// [`crate::MAX_BULK_READ_BYTES`]. If the device has a separate thread for this, commits do not wait behind it.
    /// Writes completed before the call are visible; concurrent writes may be partly visible.
    ///
    /// # Errors
    /// `InvalidInput` for too many bytes, `UnexpectedEof` when a range extends beyond the end of the file, or any
    /// device error.
    async fn read_ranges(&self, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
        check_bulk_read_size(ranges)?;
        let mut all = Vec::with_capacity(ranges.len());
        for stretch in ranges {
            all.push(self.read_at(stretch.offset, stretch.len).await?.to_vec());
        }
        Ok(all)
    }

    /// Hints that nothing in the file will be read again before it is overwritten, so that caches may drop it.
    fn discard_cached_data(&self) {}

    /// The file's length, fixed when it was created.
    fn len_bytes(&self) -> u64;
}

/// A growable file of pages, with random reads and writes.
#[expect(async_fn_in_trait, reason = "the futures stay on the shard's thread and need not be Send")]
pub trait PageDevice {
    /// Writes all of `bytes` at `offset`. The write is not durable until a later flush.
    ///
    /// # Errors
    /// As [`LogDevice::write_at`]. The file must already have been grown to cover the range.
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()>;

    /// Makes durable every write and file extension that completed before this call.
    ///
    /// # Errors
    /// As [`LogDevice::flush`].
    async fn flush(&self) -> io::Result<()>;

    /// Reads `len` bytes at `offset`.
    ///
    /// # Errors
    /// As [`LogDevice::read_at`].
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf>;

    /// Reads several byte ranges, in the order given, for a peer that is catching up. Their total size is limited to
    /// [`crate::MAX_BULK_READ_BYTES`]. If the device has a separate thread for this, commits do not wait behind it.
    /// Writes completed before the call are visible; concurrent writes may be partly visible.
    ///
    /// # Errors
    /// `InvalidInput` for too many bytes, `UnexpectedEof` when a range extends beyond the end of the file, or any
    /// device error.
    async fn read_ranges(&self, ranges: &[FileRange]) -> io::Result<Vec<Vec<u8>>> {
        check_bulk_read_size(ranges)?;
        let mut all = Vec::with_capacity(ranges.len());
        for stretch in ranges {
            all.push(self.read_at(stretch.offset, stretch.len).await?.to_vec());
        }
        Ok(all)
    }

    /// Extends the file to at least `len_bytes` and allocates the space, so that a full disk is reported here and not
    /// by a write. The new range reads as zeroes. Durable after the next flush.
    ///
    /// # Errors
    /// `StorageFull`, which leaves the file unchanged, or any device error.
    async fn grow(&self, len_bytes: u64) -> io::Result<()>;

    /// Deallocates a range of the file, discarding its contents. Returns false, and changes nothing, if the file system
    /// does not support holes.
    ///
    /// # Errors
    /// Any device error.
    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool>;

    /// Allocates space again for the holes in a range. Existing data in the range is preserved.
    ///
    /// # Errors
    /// As [`PageDevice::grow`].
    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()>;

    /// The file's length.
    fn len_bytes(&self) -> u64;
}

/// Opens log and page files, and stores control files, all by name.
///
/// A name consists of components separated by `/`, each of ASCII letters, digits, `-`, `_` and `.`, and none beginning
/// with a dot. A name is used for only one kind of file. Anything else is `InvalidInput`.
#[expect(async_fn_in_trait, reason = "the futures stay on the shard's thread and need not be Send")]
pub trait Storage {
    /// The device type that [`Storage::open_log`] returns.
    type Log: LogDevice + 'static;
    /// The device type that [`Storage::open_pages`] returns.
    type Pages: PageDevice;

    /// Returns the reserve of disk space that this storage keeps free, if any.
    fn disk_reserve(&self) -> Option<crate::DiskReserve> {
        None
    }

    /// Opens a log, or creates a preallocated, zero-filled one of `len_bytes` if it does not exist. A crash during
    /// creation leaves no file. An existing log keeps its original length.
    ///
    /// # Errors
    /// `StorageFull` when there is no space to create it, or any device error.
    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<Self::Log>;

    /// Creates a log without writing zeroes to it, so that [`Storage::open_log`] can skip that cost. The log still
    /// reads as zeroes, but the first flush of each part of it is slower.
    ///
    /// # Errors
    /// As [`Storage::open_log`].
    async fn allocate_log(&self, _name: &str, _len_bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Opens a page file, creating an empty one if it does not exist.
    ///
    /// # Errors
    /// Any device error.
    async fn open_pages(&self, name: &str) -> io::Result<Self::Pages>;

    /// Atomically replaces a control file: after a crash it has either the old or the new contents, and the new
    /// contents once this has returned. Works on a full disk, using reserved space, as long as all control files total
    /// at most 128 KiB.
    ///
    /// # Errors
    /// Any device error. The file then has either the old or the new contents.
    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Reads a control file. Returns `None` if it was never written.
    ///
    /// # Errors
    /// `InvalidData` when the file exists but is damaged, or any device error.
    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Durably removes a file of any kind. A missing file is not an error. Devices that are still open on it stay
    /// usable, and the space is freed when they are dropped.
    ///
    /// # Errors
    /// Any device error.
    async fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the sorted names of all files.
    ///
    /// # Errors
    /// Any device error.
    async fn list_names(&self) -> io::Result<Vec<String>>;

    /// Runs a future to completion on this thread, using the executor that the devices require. Logs and page files
    /// must be opened and used from that future; control files, listing and removal work under any executor.
    ///
    /// # Safety
    /// [`crate::wake_and_poll_inline`] may poll the future on another thread, although it is not `Send`. So between two
    /// polls, the future must hold nothing that is bound to a thread or shared with a thread-local, such as an `Rc`.
    /// This crate's own files and sockets are exempt.
    ///
    /// # Errors
    /// When the operating system cannot provide the executor's resources.
    #[expect(unsafe_code, reason = "the future may change threads")]
    unsafe fn drive<F>(&self, future: F) -> io::Result<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        block_on_with_poll(future)
    }
}
