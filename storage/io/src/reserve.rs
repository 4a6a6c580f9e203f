//! The disk reserve: space that logs and page files leave free. It is for temporary files, for overwrites on a
//! copy-on-write file system, and for the log records needed to free space on a full disk.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{StatVfs, fstatvfs, statvfs};
use rustix::process::{Resource, getrlimit};

/// The amount of disk space that logs and page files normally leave free. On a small file system, a sixteenth of its
/// size is left free instead.
const RESERVE_BYTES: u64 = 128 << 20;
/// Free space is considered low below this, because a bulk load could then fill the disk within seconds.
const LOW_SPACE_BYTES: u64 = 1 << 30;

/// The time until which files may grow into the reserved disk space. Process-wide, because the shards share a
/// directory.
static RESERVE_UNLOCKED_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// The reserve of free disk space on the file system that contains a directory.
#[derive(Debug)]
pub struct DiskReserve(pub(crate) PathBuf);

impl DiskReserve {
    /// Whether free space is low, so that files may soon be unable to grow.
    pub fn is_space_low(&self) -> bool {
        statvfs(&self.0).is_ok_and(|space| is_free_space_below(&space, LOW_SPACE_BYTES))
    }

    /// Whether files have grown into the reserved disk space while use of that reserve is not allowed.
    pub fn is_reserve_used_without_permission(&self) -> bool {
        !is_disk_reserve_unlocked()
            && statvfs(&self.0).is_ok_and(|space| is_free_space_below(&space, reserve_bytes(&space)))
    }

    /// Returns the free space of the file system, or `None` if it does not report a size.
    pub fn free_bytes(&self) -> Option<u64> {
        let space = statvfs(&self.0).ok().filter(|space| space.f_blocks > 0)?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Whether the process may keep one more file open without nearing its limit on open files. Files that are opened
    /// under this condition take at most half of the limit, because a new descriptor gets the lowest unused number.
    pub fn has_spare_file_descriptors(&self) -> bool {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        File::open(&self.0).is_ok_and(|probe| u64::from(probe.as_raw_fd().unsigned_abs()) < limit / 2)
    }

    /// Allows files to grow into the reserved disk space for the given time.
    pub fn unlock_temporarily(&self, time: Duration) {
        let mut until = RESERVE_UNLOCKED_UNTIL.lock().unwrap_or_else(PoisonError::into_inner);
        *until = (*until).max(Some(Instant::now() + time));
    }
}

/// The purpose of a file, which determines how much of the reserved disk space it may use.
#[derive(Clone, Copy)]
pub(crate) enum FileKind {
    Log,
    /// A page file. It may use half of the reserved disk space, because a log can shrink only after its records have
    /// been applied to the page files.
    Pages,
}

/// Whether a file may grow by `len` bytes.
pub(crate) fn can_grow(file: &File, kind: FileKind, len: u64) -> bool {
    let Ok(space) = fstatvfs(file) else { return true };
    let part = match (kind, is_disk_reserve_unlocked()) {
        (FileKind::Log, false) => 1,
        (FileKind::Pages, false) => 2,
        (FileKind::Log, true) => 16,
        (FileKind::Pages, true) => 64,
    };
    !is_free_space_below(&space, len.saturating_add(reserve_bytes(&space) / part))
}

fn reserve_bytes(space: &StatVfs) -> u64 {
    RESERVE_BYTES.min(space.f_blocks.saturating_mul(space.f_frsize) / 16)
}

fn is_disk_reserve_unlocked() -> bool {
    RESERVE_UNLOCKED_UNTIL
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .is_some_and(|end| Instant::now() < end)
}

fn is_free_space_below(space: &StatVfs, bytes: u64) -> bool {
    // Some file systems do not report a size.
    space.f_blocks > 0 && space.f_bavail.saturating_mul(space.f_frsize) < bytes
}
