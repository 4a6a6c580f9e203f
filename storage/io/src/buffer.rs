//! An owned buffer that a device can read from and write to directly.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The memory alignment that direct I/O requires, in bytes. Also the block size of log files.
pub const IO_ALIGNMENT: usize = 4096;

/// A byte buffer aligned to [`IO_ALIGNMENT`]. It is passed to and returned from I/O operations by value, because an
/// operation can outlive the future that waits for it. A buffer returned by a read from the page cache may be
/// unaligned.
#[derive(Default)]
pub struct IoBuf {
    /// The allocation, which has extra space for alignment. Never grown in place, because reallocation would break the
    /// alignment.
    backing: Vec<u8>,
    /// Where the bytes start in `backing`.
    start_offset: usize,
    len: usize,
    /// The pool that the allocation returns to when the buffer is dropped, if any.
    pool: Option<IoBufPool>,
}

/// The maximum number of pooled buffers. Only buffers with a size between `MIN_POOLED_BYTES` and `MAX_POOLED_BYTES`
/// count. Larger buffers are rare, and smaller ones would be too small for the next request.
const MAX_POOLED_BUFFERS: usize = 4;
const MIN_POOLED_BYTES: usize = 64 << 10;
const MAX_POOLED_BYTES: usize = 512 << 10;
/// The size of a huge page. Buffers above `MAX_POOLED_BYTES`, up to [`HUGE_BUFFER_BYTES`], are backed by huge pages, so
/// that a direct write reaches the device as a few contiguous pieces of memory instead of hundreds. One such buffer is
/// pooled.
const HUGE_PAGE_BYTES: usize = 2 << 20;
const HUGE_BUFFER_BYTES: usize = 2 * HUGE_PAGE_BYTES;
const HUGE_BUFFER_ALLOC_BYTES: usize = HUGE_BUFFER_BYTES + HUGE_PAGE_BYTES;

/// A pool of reusable I/O buffers, so that a commit's flush does not allocate or zero memory. Clones share the pool.
#[derive(Clone, Default)]
pub struct IoBufPool(Arc<Mutex<Vec<Vec<u8>>>>);

impl IoBufPool {
    /// Returns a buffer of `len` bytes with arbitrary contents. Its memory returns to the pool when it is dropped.
    pub fn take(&self, len: usize) -> IoBuf {
        let needed = len + IO_ALIGNMENT - 1;
        let is_huge = needed > MAX_POOLED_BYTES && len <= HUGE_BUFFER_BYTES;
        let mut spare = self.lock_free_list();
        let fitting = spare.iter().position(|backing| backing.len() >= needed);
        let fitting = fitting.map(|at| spare.swap_remove(at));
        drop(spare);
        let backing = fitting.unwrap_or_else(|| match is_huge {
            true => allocate_huge_backing(),
            false => vec![0; needed.next_power_of_two().max(MIN_POOLED_BYTES)],
        });
        let mut buffer = IoBuf::from_backing(backing);
        if is_huge {
            buffer.start_offset = buffer.backing.as_ptr().align_offset(HUGE_PAGE_BYTES);
        }
        (buffer.len, buffer.pool) = (len, Some(self.clone()));
        buffer
    }

    fn recycle(&self, backing: Vec<u8>) {
        let mut spare = self.lock_free_list();
        let is_huge = |backing: &Vec<u8>| backing.len() == HUGE_BUFFER_ALLOC_BYTES;
        if spare.len() < MAX_POOLED_BUFFERS && backing.len() <= MAX_POOLED_BYTES
            || is_huge(&backing) && !spare.iter().any(is_huge)
        {
            spare.push(backing);
        }
    }

    fn lock_free_list(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        // Poisoning can be ignored: nothing panics while the list is partly modified.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Allocates zeroed memory and advises the kernel to back its aligned part with huge pages. The memory is usable even
/// if the advice is ignored.
#[expect(unsafe_code, reason = "advice on memory has no safe interface")]
fn allocate_huge_backing() -> Vec<u8> {
    let mut backing = vec![0_u8; HUGE_BUFFER_ALLOC_BYTES];
    let start = backing.as_ptr().align_offset(HUGE_PAGE_BYTES);
    let aligned = &mut backing[start..start + HUGE_BUFFER_BYTES];
    // Pages that the allocator has used before must be dropped, or they would not become huge pages.
    for advice in [libc::MADV_HUGEPAGE, libc::MADV_DONTNEED] {
        // SAFETY: the range is whole pages of private, anonymous memory that is borrowed exclusively. It stays mapped, and
        // reads as zeroes after either advice, as it did before.
        unsafe { libc::madvise(aligned.as_mut_ptr().cast(), aligned.len(), advice) };
    }
    backing
}

impl fmt::Debug for IoBufPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IoBufPool({})", self.lock_free_list().len())
    }
}

impl Drop for IoBuf {
    fn drop(&mut self) {
        if let Some(home) = self.pool.take() {
            home.recycle(std::mem::take(&mut self.backing));
        }
    }
}

impl IoBuf {
    /// Creates a buffer of `len` zero bytes.
    pub fn zeroed(len: usize) -> Self {
        let mut buffer = Self::with_capacity(len);
        buffer.len = len;
        buffer
    }

    /// Creates an unaligned buffer of `len` zero bytes, for reads through the page cache, where aligning a short buffer
    /// costs more than the read.
    pub(crate) fn unaligned(len: usize) -> Self {
        Self { backing: vec![0; len], start_offset: 0, len, pool: None }
    }

    /// Converts the buffer to a `Vec`, without copying if the bytes fill the whole allocation.
    pub fn into_vec(mut self) -> Vec<u8> {
        if self.len == self.backing.len() { std::mem::take(&mut self.backing) } else { self.to_vec() }
    }

    /// Creates an empty buffer with the given capacity.
    pub fn with_capacity(capacity: usize) -> Self {
        Self::from_backing(vec![0; capacity + IO_ALIGNMENT - 1])
    }

    fn from_backing(backing: Vec<u8>) -> Self {
        let start_offset = backing.as_ptr().align_offset(IO_ALIGNMENT);
        assert!(start_offset < IO_ALIGNMENT, "an allocation can be aligned by skipping bytes");
        Self { backing, start_offset, len: 0, pool: None }
    }

    /// Creates a buffer with a copy of `bytes`.
    pub fn from_slice(bytes: &[u8]) -> Self {
        let mut buffer = Self::with_capacity(bytes.len());
        buffer.extend_from_slice(bytes);
        buffer
    }

    /// How many bytes fit without another allocation.
    pub fn capacity(&self) -> usize {
        self.backing.len() - self.start_offset
    }

    /// Appends `bytes`, moving everything to a larger allocation when they do not fit.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len());
        let end = self.start_offset + self.len;
        self.backing[end..end + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Reserves capacity for `additional` more bytes.
    pub fn reserve(&mut self, additional: usize) {
        let needed = self.len + additional;
        if needed > self.capacity() {
            let mut larger = Self::with_capacity(needed.max(2 * self.capacity()));
            larger.extend_from_slice(self);
            *self = larger;
        }
    }

    /// Appends zeroes up to the next multiple of `alignment`.
    ///
    /// # Panics
    /// When `alignment` is zero.
    pub fn pad_to(&mut self, alignment: usize) {
        self.resize(self.len.next_multiple_of(alignment));
    }

    /// Truncates or zero-extends the buffer to `len` bytes.
    pub fn resize(&mut self, len: usize) {
        if len > self.len {
            self.reserve(len - self.len);
            let (from, to) = (self.start_offset + self.len, self.start_offset + len);
            self.backing[from..to].fill(0);
        }
        self.len = len;
    }

    /// Empties the buffer, keeping its allocation.
    pub fn clear(&mut self) {
        self.len = 0;
    }
}

impl Deref for IoBuf {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.backing[self.start_offset..self.start_offset + self.len]
    }
}

impl DerefMut for IoBuf {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.backing[self.start_offset..self.start_offset + self.len]
    }
}

impl Clone for IoBuf {
    fn clone(&self) -> Self {
        Self::from_slice(self)
    }
}

impl PartialEq for IoBuf {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for IoBuf {}

impl fmt::Debug for IoBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IoBuf({} bytes)", self.len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_pooled_buffers_reuse_one_huge_page_allocation() {
        let (spares, mut addresses) = (IoBufPool::default(), Vec::new());
        for len in [
            MAX_POOLED_BYTES,
            HUGE_BUFFER_BYTES,
            100,
            HUGE_BUFFER_BYTES + 1,
            3 * HUGE_BUFFER_BYTES,
            HUGE_PAGE_BYTES,
        ] {
            let mut buffer = spares.take(len);
            buffer.fill(7);
            assert!(*buffer == *vec![7; len] && buffer.as_ptr().addr().is_multiple_of(IO_ALIGNMENT));
            addresses.push(buffer.as_ptr().addr());
        }
        assert!(addresses[0].is_multiple_of(HUGE_PAGE_BYTES));
        assert_eq!([addresses[1], addresses[5]], [addresses[0]; 2]);
        assert_eq!(spares.lock_free_list().len(), 1);
    }

    fn is_aligned(buffer: &IoBuf) -> bool {
        buffer.as_ptr().align_offset(IO_ALIGNMENT) == 0
    }

    #[test]
    fn io_buffer_stays_aligned_as_it_grows() {
        let mut buffer = IoBuf::with_capacity(0);
        let mut expected = Vec::new();
        for step in 0..200_usize {
            let bytes = vec![step as u8; step * 7 % 300];
            buffer.extend_from_slice(&bytes);
            expected.extend_from_slice(&bytes);
            assert!(is_aligned(&buffer) && *buffer == *expected);
        }
        assert!(is_aligned(&buffer.clone()) && buffer.clone() == buffer);
        assert!(is_aligned(&IoBuf::zeroed(100_000)));
    }

    #[test]
    fn pooled_memory_is_reused_and_bounded() {
        let spare = IoBufPool::default();
        let mut buffer = spare.take(5000);
        assert!(is_aligned(&buffer) && buffer.len() == 5000);
        buffer.fill(7);
        let place = buffer.as_ptr();
        drop(buffer);
        let again = spare.take(20_000);
        assert_eq!((again.as_ptr(), again[4999]), (place, 7));
        drop(again);
        let many: Vec<IoBuf> = (0..3 * MAX_POOLED_BUFFERS).map(|_| spare.take(100)).collect();
        drop(many);
        drop(spare.take(2 * HUGE_BUFFER_BYTES));
        let kept = spare.lock_free_list();
        assert_eq!(
            (kept.len(), kept.iter().map(Vec::len).max()),
            (MAX_POOLED_BUFFERS, Some(MIN_POOLED_BYTES))
        );
    }

    #[test]
    fn padding_is_zeroed_after_truncation() {
        let mut buffer = IoBuf::from_slice(&[7; 5000]);
        buffer.resize(10);
        buffer.pad_to(IO_ALIGNMENT);
        assert_eq!((buffer.len(), &buffer[..10], buffer[10..].iter().max()), (4096, &[7; 10][..], Some(&0)));
        buffer.pad_to(IO_ALIGNMENT);
        assert_eq!(buffer.len(), 4096);
        buffer.clear();
        buffer.pad_to(512);
        assert!(buffer.is_empty());
    }
}
