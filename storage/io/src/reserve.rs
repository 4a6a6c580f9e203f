//! The part of a file system that logs and page files leave free: for temporary files, for overwriting on one that copies
//! on write, and for the records that free space on a full disk.

use std::fs::File;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{StatVfs, fstatvfs, statvfs};

/// The reserve, or a sixteenth of a small file system.
const RESERVE_BYTES: u64 = 128 << 20;
/// With less free space, a bulk load can fill a disk within seconds.
const LOW_BYTES: u64 = 1 << 30;

/// For the whole process, whose shards share a directory.
static OPEN_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// The reserve of the file system that a directory is on.
#[derive(Debug)]
pub struct DiskReserve(pub(crate) PathBuf);

impl DiskReserve {
    /// Whether files may soon be refused more space.
    pub fn is_near(&self) -> bool {
        statvfs(&self.0).is_ok_and(|space| has_less(&space, LOW_BYTES))
    }

    /// The free space of the file system, if it has a size.
    pub fn free_bytes(&self) -> Option<u64> {
        let space = statvfs(&self.0).ok().filter(|space| space.f_blocks > 0)?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Lets files grow into it for some time.
    pub fn open_for(&self, time: Duration) {
        let mut until = OPEN_UNTIL.lock().unwrap_or_else(PoisonError::into_inner);
        *until = (*until).max(Some(Instant::now() + time));
    }
}

/// Whether a file may grow by `len` bytes.
pub(crate) fn has_room(file: &File, len: u64) -> bool {
    let Ok(space) = fstatvfs(file) else { return true };
    let reserve = RESERVE_BYTES.min(space.f_blocks.saturating_mul(space.f_frsize) / 16);
    let is_open =
        OPEN_UNTIL.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|end| Instant::now() < end);
    !has_less(&space, len.saturating_add(if is_open { reserve / 16 } else { reserve }))
}

fn has_less(space: &StatVfs, bytes: u64) -> bool {
    // Some file systems have no size to tell.
    space.f_blocks > 0 && space.f_bavail.saturating_mul(space.f_frsize) < bytes
}
