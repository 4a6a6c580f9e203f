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

    /// Whether some of it is taken although it is not open.
    pub fn is_overdrawn(&self) -> bool {
        !is_open() && statvfs(&self.0).is_ok_and(|space| has_less(&space, reserve_bytes(&space)))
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

/// What a file is for.
#[derive(Clone, Copy)]
pub(crate) enum FileKind {
    Log,
    /// May take half of the reserve: a log can shrink only after its records are in the page files.
    Pages,
}

/// Whether a file may grow by `len` bytes.
pub(crate) fn has_room(file: &File, kind: FileKind, len: u64) -> bool {
    let Ok(space) = fstatvfs(file) else { return true };
    let part = match (kind, is_open()) {
        (FileKind::Log, false) => 1,
        (FileKind::Pages, false) => 2,
        (FileKind::Log, true) => 16,
        (FileKind::Pages, true) => 64,
    };
    !has_less(&space, len.saturating_add(reserve_bytes(&space) / part))
}

fn reserve_bytes(space: &StatVfs) -> u64 {
    RESERVE_BYTES.min(space.f_blocks.saturating_mul(space.f_frsize) / 16)
}

fn is_open() -> bool {
    OPEN_UNTIL.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|end| Instant::now() < end)
}

fn has_less(space: &StatVfs, bytes: u64) -> bool {
    // Some file systems have no size to tell.
    space.f_blocks > 0 && space.f_bavail.saturating_mul(space.f_frsize) < bytes
}
