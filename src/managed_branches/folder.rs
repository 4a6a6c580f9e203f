//! The folders under `DIR/branches`, and the file locks by which the instances of a machine share them. The README
//! describes the locks.

use super::child::{CONTROL_SOCKET, ControlRequest};
use super::poll;
use crate::datadir::directory;
use crate::datadir::origin::BASE_IMAGE_DIR;
use crate::datadir::requests::{self, RESPONSE_TIMEOUT, RequestConnection};
use crate::error::{Context, Result};
use crate::progress;
use redoubt_archive::{BaseImage, RetentionHoldRef};
use redoubt_session::branches::InterruptCheck;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const BRANCHES_DIR: &str = "branches";
const DATA_DIR: &str = "data";
/// The retention hold that keeps the origin's objects in the archive, if they are not linked.
pub(super) const HOLD_FILE: &str = "hold.json";
pub(super) const INIT_FILE: &str = "init.json";
const IN_USE_LOCK: &str = "in-use.lock";
const START_LOCK: &str = "start.lock";
const RUNNING_LOCK: &str = "running.lock";
const SLOTS_LOCK: &str = "slots.lock";
const TRASH_LOCK: &str = "trash.lock";
/// How long a process may take to stop. It ends itself well before that.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// What a folder holds. The kind is the first word of its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FolderKind {
    Branch,
    Moment,
    /// The socket that leads to a branch on another machine.
    Relay,
    /// A folder that is being deleted.
    Trash,
}

impl FolderKind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Branch => "branch-",
            Self::Moment => "moment-",
            Self::Relay => "relay-",
            Self::Trash => "trash-",
        }
    }
}

/// `DIR/branches`.
#[derive(Clone)]
pub(super) struct Folders(PathBuf);

/// The folder of one branch or moment.
#[derive(Clone, PartialEq, Serialize, serde::Deserialize)]
pub(super) struct Folder(pub(super) PathBuf);

/// Marks a folder as in use until it is dropped.
pub(super) struct Lease(File);

impl Drop for Lease {
    fn drop(&mut self) {
        let _then_it_stops_sooner = self.0.set_modified(SystemTime::now());
    }
}

impl Folders {
    pub(super) fn of(dir: &Path) -> Self {
        Self(dir.join(BRANCHES_DIR))
    }

    pub(super) fn exist(&self) -> bool {
        self.0.exists()
    }

    pub(super) fn get(&self, kind: FolderKind, key: impl std::fmt::Display) -> Folder {
        Folder(self.0.join(format!("{}{key}", kind.prefix())))
    }

    pub(super) fn list(&self, kind: FolderKind) -> Vec<Folder> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let is_of_kind =
            |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with(kind.prefix());
        entries.filter(is_of_kind).map(|entry| Folder(entry.path())).collect()
    }

    /// Creates a folder unless it exists. Not even the group may enter it, because its socket asks for no password.
    pub(super) fn create(&self, folder: &Folder) -> Result<()> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder.0);
        created.context(format!("could not make directory \"{}\"", folder.0.display()))
    }

    /// Makes the creation and the renaming of folders durable.
    pub(super) fn sync(&self) -> Result<()> {
        Ok(File::open(&self.0)?.sync_all()?)
    }

    /// Locks the count of running processes.
    pub(super) fn try_lock_slots(&self) -> Result<Option<File>> {
        Ok(try_lock(&self.0.join(SLOTS_LOCK), File::try_lock)?)
    }

    /// Moves a folder without a process to the trash.
    pub(super) fn discard(&self, folder: &Folder) -> Result<()> {
        Ok(fs::rename(&folder.0, self.get(FolderKind::Trash, getrandom::u64()?).0)?)
    }

    /// Moves the clone that an earlier process has left in a folder to the trash.
    pub(super) fn discard_data(&self, folder: &Folder) -> Result<()> {
        if folder.data_dir().exists() {
            let trash = self.get(FolderKind::Trash, getrandom::u64()?);
            let _alone = self.lock_trash()?;
            self.create(&trash)?;
            fs::rename(folder.data_dir(), trash.data_dir())?;
        }
        Ok(())
    }

    /// Deletes the discarded folders, and releases their holds on the archive.
    pub(super) fn empty_trash(&self) -> Result<()> {
        if self.list(FolderKind::Trash).is_empty() {
            return Ok(());
        }
        let _alone = self.lock_trash()?;
        let outcomes = self.list(FolderKind::Trash).into_iter().map(|folder| self.delete(&folder));
        outcomes.fold(Ok(()), Result::and)
    }

    fn lock_trash(&self) -> Result<File> {
        let file = open_lock_file(&self.0.join(TRASH_LOCK))?;
        Ok(file.lock().map(|()| file)?)
    }

    fn delete(&self, folder: &Folder) -> Result<()> {
        let hold_of = |folder: &Folder| folder.read_json::<RetentionHoldRef>(HOLD_FILE).ok();
        // After a reset to its start, a branch's new folder has the hold of the old one.
        let is_shared = |hold: &RetentionHoldRef| {
            self.list(FolderKind::Branch).iter().any(|other| hold_of(other).as_ref() == Some(hold))
        };
        match hold_of(folder) {
            Some(hold) if is_shared(&hold) => {}
            Some(hold) => hold.release()?,
            None => BaseImage::release_hold_of_abandoned_image(&folder.origin_dir())?,
        }
        progress::mark_step("branch-hold-released");
        fs::remove_dir_all(&folder.0).context(format!("could not remove \"{}\"", folder.0.display()))
    }
}

impl Folder {
    pub(super) fn data_dir(&self) -> PathBuf {
        self.0.join(DATA_DIR)
    }

    pub(super) fn origin_dir(&self) -> PathBuf {
        self.data_dir().join(BASE_IMAGE_DIR)
    }

    pub(super) fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let read = || -> Result<T> { Ok(serde_json::from_slice(&fs::read(self.0.join(name))?)?) };
        read().context(format!("could not read \"{}\"", self.0.join(name).display()))
    }

    pub(super) fn write_json(&self, name: &str, value: &impl Serialize) -> Result<()> {
        Ok(directory::write_durably(&self.0.join(name), &serde_json::to_string(value)?)?)
    }

    /// Marks the folder as in use. Returns `None` if its process is being stopped for idleness, or the folder is gone.
    pub(super) fn try_lease(&self) -> Result<Option<Lease>> {
        Ok(try_lock(&self.0.join(IN_USE_LOCK), File::try_lock_shared)?.map(Lease))
    }

    /// Keeps new users out of the folder. Returns `None` if it is in use.
    pub(super) fn try_lock_idle(&self) -> Result<Option<File>> {
        Ok(try_lock(&self.0.join(IN_USE_LOCK), File::try_lock)?)
    }

    /// Takes the right to build, start or delete the folder.
    pub(super) fn try_lock_start(&self) -> Result<Option<File>> {
        Ok(try_lock(&self.0.join(START_LOCK), File::try_lock)?)
    }

    /// Takes the lock that a new process inherits, and holds for its whole life.
    pub(super) fn try_lock_running(&self) -> Result<Option<File>> {
        Ok(try_lock(&self.0.join(RUNNING_LOCK), File::try_lock)?)
    }

    pub(super) fn is_running(&self) -> bool {
        let lock = File::open(self.0.join(RUNNING_LOCK));
        lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Returns how long ago the last lease ended.
    pub(super) fn idle_time(&self) -> Duration {
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified());
        let used_at = modified(&self.0.join(IN_USE_LOCK)).or_else(|_| modified(&self.0));
        // The clock may have been set back.
        used_at.map_or(Duration::ZERO, |at| at.elapsed().unwrap_or_else(|ahead| ahead.duration()))
    }

    /// Returns the LSN from which the clone starts, if its process accepts connections. A process whose outside access
    /// differs stops instead.
    pub(super) fn check_process(&self, has_outside_access: bool) -> Option<u64> {
        let call = RequestConnection::from(requests::connect(&self.0, CONTROL_SOCKET).ok()?);
        call.request(&ControlRequest::Check { has_outside_access }, Some(RESPONSE_TIMEOUT)).ok()
    }

    /// Stops the folder's process, and waits for its end. The caller must hold a lock that keeps others from starting
    /// one.
    pub(super) fn stop_process(&self, check: InterruptCheck<'_>) -> Result<()> {
        if let Ok(mut control) = requests::connect(&self.0, CONTROL_SOCKET) {
            let _it_has_ended =
                control.write_all((serde_json::to_string(&ControlRequest::Stop)? + "\n").as_bytes());
        }
        self.wait_for_exit(check)
    }

    /// Waits for the end of a process that has no control socket any more, or that does not answer on it.
    pub(super) fn wait_for_exit(&self, check: InterruptCheck<'_>) -> Result<()> {
        let ended = poll(STOP_TIMEOUT, check, || Ok((!self.is_running()).then_some(())))?;
        Ok(ended.ok_or_else(|| format!("the process in \"{}\" does not answer", self.0.display()))?)
    }

    /// Stops the process unless the folder is in use, and discards the folder unless it is a branch's. Returns whether
    /// it was idle.
    pub(super) fn close_if_idle(
        &self,
        folders: &Folders,
        kind: FolderKind,
        check: InterruptCheck<'_>,
    ) -> Result<bool> {
        let Some(_idle) = self.try_lock_idle()? else { return Ok(false) };
        self.stop_process(check)?;
        if kind != FolderKind::Branch {
            folders.discard(self)?;
        }
        Ok(true)
    }

    /// Returns the disk space of the files that have no other link, and of those that have.
    pub(super) fn measure(&self) -> (u64, u64) {
        let (mut own_bytes, mut shared_bytes, mut pending) = (0, 0, vec![self.0.clone()]);
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let Ok(file) = entry.metadata() else { continue };
                let is_shared = file.is_file() && file.nlink() > 1;
                *(if is_shared { &mut shared_bytes } else { &mut own_bytes }) += file.blocks() * 512;
                pending.extend(file.is_dir().then(|| entry.path()));
            }
        }
        (own_bytes, shared_bytes)
    }
}

fn open_lock_file(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

/// Locks a file without waiting. Returns `None` if it is locked, or if its folder has been discarded.
fn try_lock(path: &Path, lock: fn(&File) -> Result<(), TryLockError>) -> io::Result<Option<File>> {
    let file = match open_lock_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    match lock(&file) {
        Ok(()) => {
            let inode = file.metadata()?.ino();
            Ok(fs::metadata(path).is_ok_and(|found| found.ino() == inode).then_some(file))
        }
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}
