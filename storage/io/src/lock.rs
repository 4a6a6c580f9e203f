//! Locks that prevent two processes from using one directory at the same time.
//!
//! A lock has two parts. The first is an exclusive `flock` on a lock file. Releases up to 0.5.0 use only this part, and
//! only this part works across machines on a network file system. But the file can be deleted, so the second part locks
//! the directory itself.
//!
//! The second part cannot be a `flock`, because a directory has only one `flock`, and release 0.5.0 waits for that one
//! at every start. The second part is therefore a byte-range lock on the directory's open file description. A directory
//! cannot be opened for writing, so only read locks are possible, and those do not exclude each other. A process
//! therefore sets its own lock first, and then checks for another's. If two processes do this at the same time, at
//! least one sees the other.

use nix::fcntl::{FcntlArg, fcntl};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

const LOCK_FILE_NAME: &str = ".lock";
/// Each lock name maps to a range of this many bytes in the directory, for byte-range locking. A process locks the byte
/// whose offset in the range is its process ID. Linux keeps process IDs below this number.
const LOCK_RANGE_BYTES: i64 = 1 << 22;
/// How often to retry the directory's byte-range lock. It must be polled, because there is no way to block until it is
/// free.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Why a directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The lock is held by another process, or by another handle in this process.
    #[error("{} is in use by another process{}", directory.display(), holder_pid.as_ref().map(|pid| format!(" (PID {pid})")).unwrap_or_default())]
    Held {
        /// The directory that is locked.
        directory: PathBuf,
        /// The holder's process id, if it is known.
        holder_pid: Option<u32>,
    },
    /// The directory or the lock file could not be opened or locked.
    #[error("could not lock {}: {source}", directory.display())]
    Io {
        /// The directory that could not be locked.
        directory: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// An exclusive lock on a directory. It is released when this value is dropped or the process ends in any way, and a
/// leftover lock file has no effect. Acquiring the lock therefore proves that the previous holder is gone.
#[derive(Debug)]
pub struct DirectoryLock {
    // Dropped first, so that the next holder of the file lock finds the directory unlocked.
    _directory: File,
    file: File,
}

impl DirectoryLock {
    /// Takes the lock of an existing directory, without waiting.
    ///
    /// # Errors
    /// [`LockError`].
    pub fn acquire(directory: &Path) -> Result<Self, LockError> {
        let mut lock = Self::acquire_named(directory, LOCK_FILE_NAME)?;
        // The PID is only used in error messages, so a failure to write it, for example on a full disk, is ignored.
        let _ = lock.file.set_len(0).and_then(|()| writeln!(lock.file, "{}", std::process::id()));
        Ok(lock)
    }

    /// Takes the lock with the file name `name` in a directory, without waiting. Locks with different names are
    /// independent.
    ///
    /// # Errors
    /// [`LockError`].
    pub fn acquire_named(directory: &Path, name: &str) -> Result<Self, LockError> {
        let io_error = |source| LockError::Io { directory: directory.to_owned(), source };
        let held = |holder_pid| LockError::Held { directory: directory.to_owned(), holder_pid };
        let mut file = open_lock_file(directory, name).map_err(io_error)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut text = String::new();
                return Err(held(file.read_to_string(&mut text).ok().and_then(|_| text.trim().parse().ok())));
            }
            Err(TryLockError::Error(source)) => return Err(io_error(source)),
        }
        let handle = File::open(directory).map_err(io_error)?;
        match take_byte_range_lock(&handle, name) {
            None => Ok(Self { _directory: handle, file }),
            holder => Err(held(holder)),
        }
    }

    /// As [`DirectoryLock::acquire_named`], but waits until the lock is free.
    ///
    /// # Errors
    /// When the directory or the lock file cannot be opened or locked.
    pub fn acquire_named_blocking(directory: &Path, name: &str) -> io::Result<Self> {
        loop {
            let file = open_lock_file(directory, name)?;
            file.lock()?;
            let handle = File::open(directory)?;
            if take_byte_range_lock(&handle, name).is_none() {
                return Ok(Self { _directory: handle, file });
            }
            drop((handle, file));
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }
}

fn open_lock_file(directory: &Path, name: &str) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(directory.join(name))
}

/// Takes a byte-range lock on `directory`, which lasts until `directory` is closed. The locked byte is determined by
/// `name` and this process's ID. If another process holds a lock for `name`, returns its ID.
fn take_byte_range_lock(directory: &File, name: &str) -> Option<u32> {
    let range = |kind: libc::c_int, l_start, l_len| libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start,
        l_len,
        l_pid: 0,
    };
    let start = i64::from(crc32fast::hash(name.as_bytes())) * LOCK_RANGE_BYTES;
    let own = range(libc::F_RDLCK, start + i64::from(std::process::id()) % LOCK_RANGE_BYTES, 1);
    let mut other = range(libc::F_WRLCK, start, LOCK_RANGE_BYTES);
    let tested = fcntl(directory, FcntlArg::F_OFD_SETLK(&own))
        .and_then(|_| fcntl(directory, FcntlArg::F_OFD_GETLK(&mut other)));
    if let Err(error) = tested {
        static WARN_ONCE: Once = Once::new();
        WARN_ONCE.call_once(
            || tracing::warn!(%error, "directories cannot be locked here; never delete a lock file"),
        );
        return None;
    }
    (libc::c_int::from(other.l_type) != libc::F_UNLCK).then_some((other.l_start % LOCK_RANGE_BYTES) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_lock_has_one_holder_at_a_time() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let lock = DirectoryLock::acquire(directory.path()).expect("nobody has it");
        match DirectoryLock::acquire(directory.path()) {
            Err(LockError::Held { holder_pid, .. }) => assert_eq!(holder_pid, Some(std::process::id())),
            other => panic!("held, but: {other:?}"),
        }
        drop(lock);
        DirectoryLock::acquire(directory.path()).expect("it was given back");
        let missing = DirectoryLock::acquire(&directory.path().join("missing"));
        assert!(matches!(missing, Err(LockError::Io { .. })));
    }

    #[test]
    fn a_lock_survives_deletion_of_its_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let dir = directory.path();
        let lock = DirectoryLock::acquire(dir).expect("nobody has it");
        // A refused attempt must not release the holder's lock.
        for _ in 0..2 {
            std::fs::remove_file(dir.join(LOCK_FILE_NAME)).expect("removed");
            match DirectoryLock::acquire(dir) {
                Err(LockError::Held { holder_pid, .. }) => assert_eq!(holder_pid, Some(std::process::id())),
                other => panic!("held, but: {other:?}"),
            }
        }
        DirectoryLock::acquire_named(dir, "other").expect("it is independent");
        drop(lock);
        DirectoryLock::acquire(dir).expect("it was given back");
    }

    #[test]
    fn waiters_exclude_each_other_while_the_file_is_deleted() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (dir, inside) = (directory.path(), std::sync::Mutex::new(()));
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    for _ in 0..20 {
                        let _lock = DirectoryLock::acquire_named_blocking(dir, "changing").expect("locked");
                        let _alone = inside.try_lock().expect("nobody else has the lock");
                        let _already_gone = std::fs::remove_file(dir.join("changing"));
                        std::thread::yield_now();
                    }
                });
            }
        });
    }

    #[test]
    fn locks_are_compatible_with_release_0_5() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let dir = directory.path();
        let old = open_lock_file(dir, LOCK_FILE_NAME).expect("opened");
        old.try_lock().expect("nobody has it");
        assert!(matches!(DirectoryLock::acquire(dir), Err(LockError::Held { .. })));
        old.unlock().expect("released");
        let _lock = DirectoryLock::acquire(dir).expect("it was given back");
        assert!(matches!(old.try_lock(), Err(TryLockError::WouldBlock)));
        File::open(dir).expect("opened").try_lock().expect("a starting member can check the format");
    }
}
