//! A restore, a clone or a salvage builds its data directory in a staging subdirectory of the target, and moves the
//! contents up once they are complete. A server therefore never mistakes a partial directory for a cluster.
//!
//! ```text
//! DIR/unfinished-restore/         the new directory
//! DIR/unfinished-restore/MOVING   the list of its entries, written before the first is moved
//! DIR/restore-downloads/          objects fetched from a bucket, kept for the next attempt
//! ```
//!
//! The version file is moved last. Until then, the next attempt removes everything that this one has created, and
//! nothing else.

use crate::datadir::directory::{self, ProcessMode, VERSION_FILE};
use crate::datadir::permissions;
use crate::error::{Context, Result};
use crate::progress;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const STAGING_DIR: &str = "unfinished-restore";
const MOVE_LIST_FILE: &str = "MOVING";
pub(crate) const DOWNLOADS_DIR: &str = "restore-downloads";

/// Returns whether a restore, clone or salvage into this directory is in progress or was interrupted.
pub(crate) fn has_unfinished_attempt(dir: &Path) -> bool {
    dir.join(STAGING_DIR).exists() && !dir.join(VERSION_FILE).exists()
}

/// Fails if a restore, clone or salvage into this directory is unfinished. A server calls this before it changes
/// anything.
pub(crate) fn check_no_unfinished_attempt(dir: &Path) -> Result<()> {
    if has_unfinished_attempt(dir) {
        let dir = dir.display();
        return Err(format!(
            "directory \"{dir}\" holds an unfinished restore, clone or salvage; if that was interrupted, repeat it"
        )
        .into());
    }
    Ok(())
}

/// Fails unless the directory is missing or empty, ignoring the files left by an interrupted restore, clone or salvage.
pub(crate) fn check_empty(dir: &Path) -> Result<()> {
    let moved = already_moved_entries(dir);
    let is_left_over = |name: &OsString| name == STAGING_DIR || name == DOWNLOADS_DIR || moved.contains(name);
    match list_entry_names(dir) {
        Ok(names) if !names.iter().all(is_left_over) => {
            let what = if ProcessMode::detect(dir).is_some() { ": it holds a cluster" } else { "" };
            Err(format!("directory \"{}\" is not empty{what}", dir.display()).into())
        }
        _ => Ok(()),
    }
}

/// Returns the names of the entries that an interrupted restore, clone or salvage has already moved from the staging
/// subdirectory into `dir`.
fn already_moved_entries(dir: &Path) -> Vec<OsString> {
    let folder = dir.join(STAGING_DIR);
    // Once the version file has been moved, a server may have run here.
    let listed =
        fs::read_to_string(folder.join(MOVE_LIST_FILE)).ok().filter(|_| folder.join(VERSION_FILE).exists());
    let listed = listed.unwrap_or_default();
    list_entry_names(dir)
        .unwrap_or_default()
        .into_iter()
        .filter(|name| listed.lines().any(|line| name == line) && !folder.join(name).exists())
        .collect()
}

fn list_entry_names(dir: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// A target directory that this process has locked, with its staging subdirectory.
pub(crate) struct StagingDirectory {
    dir: PathBuf,
    staging_dir: PathBuf,
    handle: File,
    /// Whether the lock was acquired. The file system may not support locks.
    is_locked: bool,
}

impl StagingDirectory {
    /// Locks the target directory, creating it if it is missing.
    pub(crate) fn lock(dir: &Path) -> Result<Self> {
        let handle = permissions::create_private_dir(dir).and_then(|()| File::open(dir))?;
        let is_locked = match handle.try_lock() {
            Err(fs::TryLockError::WouldBlock) => return Err("another command is creating it".into()),
            locked => locked.is_ok(),
        };
        Ok(Self { dir: dir.into(), staging_dir: dir.join(STAGING_DIR), handle, is_locked })
    }

    /// Creates the empty staging subdirectory and returns its path.
    pub(crate) fn begin(&self) -> Result<PathBuf> {
        let failed = format!("could not make directory \"{}\"", self.staging_dir.display());
        // Without a lock, an existing staging directory may still be in use.
        if self.is_locked {
            check_empty(&self.dir)?;
            self.discard().context(&failed)?;
        }
        fs::create_dir(&self.staging_dir).context(&failed)?;
        Ok(self.staging_dir.clone())
    }

    /// Removes everything that this or an earlier restore, clone or salvage has created in the directory, except the
    /// downloaded objects.
    pub(crate) fn discard(&self) -> io::Result<()> {
        for name in already_moved_entries(&self.dir) {
            fs::rename(self.dir.join(&name), self.staging_dir.join(&name))?;
        }
        self.handle.sync_all()?;
        // Remove the list first, so that a partly deleted staging directory is never moved up.
        if fs::remove_file(self.staging_dir.join(MOVE_LIST_FILE)).is_ok() {
            File::open(&self.staging_dir)?.sync_all()?;
        }
        super::origin::release_unfinished_clone_hold(&self.staging_dir);
        if self.staging_dir.exists() { fs::remove_dir_all(&self.staging_dir) } else { Ok(()) }
    }

    /// Cleans up after an interrupted restore, clone or salvage that cannot be repeated. Moves its result into the
    /// target directory if that result is known to be complete, and discards it otherwise.
    pub(crate) fn finish_or_discard(&self) -> io::Result<()> {
        // Releases up to 0.4.0 did not write the list.
        let was_moving = self.staging_dir.join(MOVE_LIST_FILE).exists() || check_empty(&self.dir).is_err();
        if was_moving && ProcessMode::detect(&self.staging_dir).is_some() {
            self.move_into_place()
        } else {
            self.discard()
        }
    }

    /// Moves the finished cluster from the staging subdirectory into the target directory.
    pub(crate) fn move_into_place(&self) -> io::Result<()> {
        let (list, mut names) = (self.staging_dir.join(MOVE_LIST_FILE), list_entry_names(&self.staging_dir)?);
        names.retain(|name| Path::new(name).file_stem().is_none_or(|stem| stem != MOVE_LIST_FILE));
        names.sort_by_key(|name| name == VERSION_FILE);
        progress::mark_step("directory-finished");
        if !list.exists() {
            let lines: Vec<_> = names.iter().map(|name| name.to_string_lossy()).collect();
            directory::write_durably(&list, &lines.join("\n"))?;
        }
        for name in names {
            if name == VERSION_FILE {
                progress::mark_step("directory-partly-moved");
            }
            fs::rename(self.staging_dir.join(&name), self.dir.join(&name))?;
            self.handle.sync_all()?;
        }
        progress::mark_step("directory-moved");
        fs::remove_dir_all(&self.staging_dir)
    }
}
