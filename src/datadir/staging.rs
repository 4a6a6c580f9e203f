//! A restore, a clone or a salvage makes its data directory in a folder of the target, and moves it up when it is whole. So no
//! server takes half of one for a cluster.
//!
//! ```text
//! DIR/unfinished-restore/         the new directory
//! DIR/unfinished-restore/MOVING   the names in it, written before the first is moved
//! DIR/restore-downloads/          what was fetched from a bucket, for the next attempt
//! ```
//!
//! The version file is moved last. Until then the next attempt removes all that this one has made, and nothing else.

use crate::datadir::directory::{self, Mode, VERSION_FILE};
use crate::datadir::permissions;
use crate::error::{Context, Result};
use crate::progress;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const FOLDER: &str = "unfinished-restore";
const MOVING_FILE: &str = "MOVING";
pub(crate) const DOWNLOADS: &str = "restore-downloads";

/// Whether an attempt is under way in a directory, or was interrupted.
pub(crate) fn is_there(dir: &Path) -> bool {
    dir.join(FOLDER).exists() && !dir.join(VERSION_FILE).exists()
}

/// For a server, before it touches anything.
pub(crate) fn refuse_start(dir: &Path) -> Result<()> {
    if is_there(dir) {
        let dir = dir.display();
        return Err(format!(
            "directory \"{dir}\" holds an unfinished restore, clone or salvage; if that was interrupted, repeat it"
        )
        .into());
    }
    Ok(())
}

/// What an interrupted attempt has left does not count.
pub(crate) fn check_empty(dir: &Path) -> Result<()> {
    let moved = moved_names(dir);
    let is_left_over = |name: &OsString| name == FOLDER || name == DOWNLOADS || moved.contains(name);
    match names_in(dir) {
        Ok(names) if !names.iter().all(is_left_over) => {
            let what = if Mode::of(dir).is_some() { ": it holds a cluster" } else { "" };
            Err(format!("directory \"{}\" is not empty{what}", dir.display()).into())
        }
        _ => Ok(()),
    }
}

/// What an interrupted attempt has moved up.
fn moved_names(dir: &Path) -> Vec<OsString> {
    let folder = dir.join(FOLDER);
    // Once the version has left, a server may have run here.
    let listed =
        fs::read_to_string(folder.join(MOVING_FILE)).ok().filter(|_| folder.join(VERSION_FILE).exists());
    let listed = listed.unwrap_or_default();
    names_in(dir)
        .unwrap_or_default()
        .into_iter()
        .filter(|name| listed.lines().any(|line| name == line) && !folder.join(name).exists())
        .collect()
}

fn names_in(dir: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// A target that this process has locked.
pub(crate) struct Staging {
    dir: PathBuf,
    folder: PathBuf,
    handle: File,
    /// The file system may have no locks.
    is_locked: bool,
}

impl Staging {
    /// Makes the directory if it is missing.
    pub(crate) fn lock(dir: &Path) -> Result<Self> {
        let handle = permissions::create(dir).and_then(|()| File::open(dir))?;
        let is_locked = match handle.try_lock() {
            Err(fs::TryLockError::WouldBlock) => return Err("another command is making it".into()),
            locked => locked.is_ok(),
        };
        Ok(Self { dir: dir.into(), folder: dir.join(FOLDER), handle, is_locked })
    }

    /// Returns the folder to work in, which is empty.
    pub(crate) fn begin(&self) -> Result<PathBuf> {
        let failed = format!("could not make directory \"{}\"", self.folder.display());
        // Without locks, a folder that is there may be in use.
        if self.is_locked {
            check_empty(&self.dir)?;
            self.discard().context(&failed)?;
        }
        fs::create_dir(&self.folder).context(&failed)?;
        Ok(self.folder.clone())
    }

    /// Removes what this or an earlier attempt has made, but for the downloads.
    pub(crate) fn discard(&self) -> io::Result<()> {
        for name in moved_names(&self.dir) {
            fs::rename(self.dir.join(&name), self.folder.join(&name))?;
        }
        self.handle.sync_all()?;
        // First, so that half of a folder is never moved up.
        if fs::remove_file(self.folder.join(MOVING_FILE)).is_ok() {
            File::open(&self.folder)?.sync_all()?;
        }
        super::origin::abandon(&self.folder);
        if self.folder.exists() { fs::remove_dir_all(&self.folder) } else { Ok(()) }
    }

    /// For an interrupted attempt that cannot be made again: its result is moved up if it is known to be whole.
    pub(crate) fn finish_or_discard(&self) -> io::Result<()> {
        // Releases up to 0.4.0 wrote no list.
        let was_moving = self.folder.join(MOVING_FILE).exists() || check_empty(&self.dir).is_err();
        if was_moving && Mode::of(&self.folder).is_some() { self.move_up() } else { self.discard() }
    }

    /// Makes the finished cluster in the folder the directory's.
    pub(crate) fn move_up(&self) -> io::Result<()> {
        let (list, mut names) = (self.folder.join(MOVING_FILE), names_in(&self.folder)?);
        names.retain(|name| Path::new(name).file_stem().is_none_or(|stem| stem != MOVING_FILE));
        names.sort_by_key(|name| name == VERSION_FILE);
        progress::step("directory-finished");
        if !list.exists() {
            let lines: Vec<_> = names.iter().map(|name| name.to_string_lossy()).collect();
            directory::write_durably(&list, &lines.join("\n"))?;
        }
        for name in names {
            if name == VERSION_FILE {
                progress::step("directory-partly-moved");
            }
            fs::rename(self.folder.join(&name), self.dir.join(&name))?;
            self.handle.sync_all()?;
        }
        progress::step("directory-moved");
        fs::remove_dir_all(&self.folder)
    }
}
