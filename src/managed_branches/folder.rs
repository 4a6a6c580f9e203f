//! The folders under `DIR/branches`, and the file locks by which the instances of a machine share them. The README
//! describes the locks.

use super::child::{CONTROL_SOCKET, ControlRequest, ProcessTerms};
use super::{HISTORY_DIR, poll};
use crate::backup::location::directory_identity;
use crate::datadir::origin::BASE_IMAGE_DIR;
use crate::datadir::process_discovery::{self, ProcessKind};
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::{directory, disk_space, encryption};
use crate::error::{Context, Result};
use crate::progress;
use redoubt_archive::{BaseImage, Location, RetentionHoldRef};
use redoubt_crypto::TRAILER_BYTES;
use redoubt_protocol::ClusterLocation;
use redoubt_session::branches::{InitScript, InterruptCheck};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const BRANCHES_DIR: &str = "branches";
const DATA_DIR: &str = "data";
const HOLD_FILE: &str = "hold.json";
const INIT_FILE: &str = "init.json";
const IN_USE_LOCK: &str = "in-use.lock";
const START_LOCK: &str = "start.lock";
const RUNNING_LOCK: &str = "running.lock";
const SLOTS_LOCK: &str = "slots.lock";
const TRASH_LOCK: &str = "trash.lock";
/// How long a process may take to answer on its control socket, or to stop. It ends itself well before that.
pub(super) const HUNG_AFTER: Duration = Duration::from_secs(10);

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
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Folder(pub(super) PathBuf);

/// The retention hold that keeps an origin's objects in the archive, if they are not linked.
#[derive(Serialize, Deserialize)]
struct StoredHold {
    hold: RetentionHoldRef,
    /// The identity of the `DIR/branches` in which the hold was taken. A copy of that directory must not release it.
    taken_in: [u64; 3],
}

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

    /// Returns the directory that contains a folder.
    pub(super) fn around(folder: &Folder) -> Self {
        Self(folder.0.parent().expect("a folder is in a directory").into())
    }

    pub(super) fn exist(&self) -> bool {
        self.0.exists()
    }

    pub(super) fn get(&self, kind: FolderKind, key: impl std::fmt::Display) -> Folder {
        Folder(self.0.join(format!("{}{key}", kind.prefix())))
    }

    pub(super) fn list(&self, kind: FolderKind) -> Result<Vec<Folder>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<io::Result<_>>()?,
        };
        let is_of_kind =
            |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with(kind.prefix());
        Ok(entries.into_iter().filter(is_of_kind).map(|entry| Folder(entry.path())).collect())
    }

    /// Returns the folder of a moment of the parent, or of the branch in the folder `branch`.
    pub(super) fn moment(&self, branch: Option<&Folder>, key: &str) -> Folder {
        match branch.and_then(|branch| branch.0.file_name()) {
            Some(name) => self.get(FolderKind::Moment, format!("{}-{key}", name.display())),
            None => self.get(FolderKind::Moment, key),
        }
    }

    /// Moves the moments of a branch whose process has ended to the trash. They have links to its archive.
    pub(super) fn discard_moments_of(&self, branch: &Folder, check: InterruptCheck<'_>) -> Result<()> {
        let prefix = self.moment(Some(branch), "").0.into_os_string();
        let is_its =
            |moment: &&Folder| moment.0.as_os_str().as_encoded_bytes().starts_with(prefix.as_encoded_bytes());
        let moments = self.list(FolderKind::Moment)?;
        moments
            .iter()
            .filter(is_its)
            .try_for_each(|moment| moment.close_if_idle(self, FolderKind::Moment, check).map(drop))
    }

    /// Creates a folder unless it exists. Not even the group may enter it, because its socket asks for no password.
    pub(super) fn create(&self, folder: &Folder) -> Result<()> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder.0);
        created.context(format!("could not make directory \"{}\"", folder.0.display()))
    }

    /// Makes the renaming of folders durable.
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
            if folder.has_hold() {
                fs::rename(folder.0.join(HOLD_FILE), trash.0.join(HOLD_FILE))?;
            }
            fs::rename(folder.data_dir(), trash.data_dir())?;
        }
        Ok(())
    }

    /// Deletes the discarded folders, and releases their holds on the archive.
    pub(super) fn empty_trash(&self) -> Result<()> {
        if self.list(FolderKind::Trash)?.is_empty() {
            return Ok(());
        }
        let _alone = self.lock_trash()?;
        let outcomes = self.list(FolderKind::Trash)?.into_iter().map(|folder| self.delete(&folder));
        outcomes.fold(Ok(()), Result::and)
    }

    /// Replaces the holds of branches and moments by links, if the archive is on the same disk. They then no longer
    /// depend on where the archive is. Holds younger than `min_age` are left for later.
    pub(super) fn link_held_origins(&self, min_age: Duration) -> Result<()> {
        let link = |folder: &Folder| -> Result<()> {
            let Some(stored) = folder.read_hold()? else { return Ok(()) };
            if time_since_change(&folder.0.join(HOLD_FILE)).unwrap_or_default() < min_age
                || !folder.can_link_to(&stored.hold.location()?)
            {
                return Ok(());
            }
            // A builder has the start lock, and needs that of the trash to replace a clone.
            let _alone = self.lock_trash()?;
            if folder.try_lock_start()?.is_none() {
                return Ok(());
            }
            let Some(stored) = folder.read_hold()? else { return Ok(()) };
            BaseImage::fetch_published_objects(&folder.origin_dir())?;
            progress::mark_step("branch-linked");
            self.release_unless_needed(folder, &stored)?;
            Ok(fs::remove_file(folder.0.join(HOLD_FILE))?)
        };
        let unless_dropped = |folder: &Folder| {
            link(folder).or_else(|error| if folder.0.exists() { Err(error) } else { Ok(()) })
        };
        let folders = [self.list(FolderKind::Branch)?, self.list(FolderKind::Moment)?].concat();
        folders.iter().map(unless_dropped).fold(Ok(()), Result::and)
    }

    fn lock_trash(&self) -> Result<File> {
        let file = open_lock_file(&self.0.join(TRASH_LOCK))?;
        Ok(file.lock().map(|()| file)?)
    }

    fn delete(&self, folder: &Folder) -> Result<()> {
        let remove = |dir: &Path| match fs::remove_dir_all(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.context(format!("could not remove \"{}\"", dir.display())),
        };
        match folder.read_hold()? {
            // The space is freed first, because the archive may be unreachable.
            Some(stored) => {
                remove(&folder.data_dir()).and_then(|()| self.release_unless_needed(folder, &stored))?
            }
            None => BaseImage::release_hold_of_abandoned_image(&folder.origin_dir())?,
        }
        progress::mark_step("branch-hold-released");
        remove(&folder.0)
    }

    fn release_unless_needed(
        &self,
        folder: &Folder,
        StoredHold { hold, taken_in }: &StoredHold,
    ) -> Result<()> {
        // After a reset to its start, a branch's new folder has the hold of the old one.
        for other in self.list(FolderKind::Branch)? {
            if other != *folder && other.read_hold()?.is_some_and(|other| other.hold == *hold) {
                return Ok(());
            }
        }
        let [id, path_hash, device_id] = *taken_in;
        if directory_identity(&self.0)?.is_same_cluster(&ClusterLocation { id, path_hash, device_id }) {
            return Ok(hold.release()?);
        }
        tracing::warn!(
            hold = hold.created_at().0,
            "a branch's hold on the archive stays, because this directory is a copy of the one that took it"
        );
        Ok(())
    }
}

impl Folder {
    pub(super) fn data_dir(&self) -> PathBuf {
        self.0.join(DATA_DIR)
    }

    pub(super) fn origin_dir(&self) -> PathBuf {
        self.data_dir().join(BASE_IMAGE_DIR)
    }

    pub(super) fn can_link_to(&self, archive: &Location) -> bool {
        archive.directory().is_some_and(|at| disk_space::can_link_between(at, &self.0))
    }

    pub(super) fn write_hold(&self, hold: RetentionHoldRef) -> Result<()> {
        let ClusterLocation { id, path_hash, device_id } = directory_identity(&self.0.join(".."))?;
        self.write_json(HOLD_FILE, &StoredHold { hold, taken_in: [id, path_hash, device_id] })
    }

    /// Gives this folder the hold of `old`, if that has one.
    pub(super) fn share_hold_of(&self, old: &Self) -> Result<()> {
        old.read_hold()?.map_or(Ok(()), |stored| self.write_json(HOLD_FILE, &stored))
    }

    pub(super) fn has_hold(&self) -> bool {
        self.0.join(HOLD_FILE).exists()
    }

    fn read_hold(&self) -> Result<Option<StoredHold>> {
        // The file is looked for last, because the linking may remove it at any time.
        match self.read_json(HOLD_FILE) {
            Err(_) if !self.0.join(HOLD_FILE).try_exists()? => Ok(None),
            stored => stored.map(Some),
        }
    }

    /// Stores the init script. It may contain secrets, so it is encrypted with the data key of `parent`, if any.
    pub(super) fn write_init_script(&self, script: &InitScript, parent: &Path) -> Result<()> {
        let Some(cipher) = encryption::cipher_of(parent)? else { return self.write_json(INIT_FILE, script) };
        let mut bytes = [&serde_json::to_vec(script)?[..], &[0; TRAILER_BYTES]].concat();
        cipher.encrypt(INIT_FILE.as_bytes(), &mut bytes);
        self.write_json(INIT_FILE, &hex::encode(bytes))
    }

    pub(super) fn read_init_script(&self, parent: &Path) -> Result<InitScript> {
        let Some(cipher) = encryption::cipher_of(parent)? else { return self.read_json(INIT_FILE) };
        let mut bytes = hex::decode(self.read_json::<String>(INIT_FILE)?).unwrap_or_default();
        let json =
            cipher.decrypt(INIT_FILE.as_bytes(), &mut bytes).map_err(|_| "the init script is damaged")?;
        Ok(serde_json::from_slice(json)?)
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let read = || -> Result<T> { Ok(serde_json::from_slice(&fs::read(self.0.join(name))?)?) };
        read().context(format!("could not read \"{}\"", self.0.join(name).display()))
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<()> {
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

    /// Waits for the right to start or delete the folder. Returns `None` after `wait`, and no lock if the folder is gone.
    pub(super) fn lock_start_if_it_exists(
        &self,
        wait: Duration,
        check: InterruptCheck<'_>,
    ) -> Result<Option<Option<File>>> {
        poll(wait, check, || {
            Ok(if self.0.try_exists()? { self.try_lock_start()?.map(Some) } else { Some(None) })
        })
    }

    /// Takes the lock that a new process inherits, and holds for its whole life.
    pub(super) fn try_lock_running(&self) -> Result<Option<File>> {
        Ok(try_lock(&self.0.join(RUNNING_LOCK), File::try_lock)?)
    }

    /// Returns whether the folder has a process. If that cannot be told, as without a free descriptor, it may have one.
    pub(super) fn is_running(&self) -> bool {
        match File::open(self.0.join(RUNNING_LOCK)) {
            Ok(lock) => lock.try_lock_shared().is_err(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Returns how long ago the last lease ended.
    pub(super) fn idle_time(&self) -> Duration {
        time_since_change(&self.0.join(IN_USE_LOCK))
            .or_else(|_| time_since_change(&self.0))
            .unwrap_or_default()
    }

    /// Returns the LSN from which the clone starts, if its process accepts connections. A process that does not meet the
    /// terms stops instead.
    pub(super) fn check_process(&self, terms: ProcessTerms) -> Result<Option<u64>> {
        let ask =
            |call: RequestConnection| call.request(&ControlRequest::Check(terms), Some(HUNG_AFTER)).ok();
        Ok(self.connect_to_process()?.map(RequestConnection::from).and_then(ask))
    }

    /// Returns `None` if no process listens. A failure of this process is an error, so that it never takes a healthy
    /// branch for a hung one.
    fn connect_to_process(&self) -> Result<Option<UnixStream>> {
        use io::ErrorKind::{ConnectionRefused, NotFound};
        match requests::connect(&self.0, CONTROL_SOCKET) {
            Err(error) if matches!(error.kind(), NotFound | ConnectionRefused) => Ok(None),
            Err(error) if requests::is_timeout(&error) => Ok(None),
            connected => Ok(Some(connected?)),
        }
    }

    /// Stops the folder's process, and waits for its end. The caller must hold a lock that keeps others from starting
    /// one.
    pub(super) fn stop_process(&self, check: InterruptCheck<'_>) -> Result<()> {
        self.stop_process_by(&ControlRequest::Stop, check)
    }

    /// Like [`Self::stop_process`], for a folder that is about to be deleted.
    pub(super) fn discard_process(&self, check: InterruptCheck<'_>) -> Result<()> {
        self.stop_process_by(&ControlRequest::Discard, check)
    }

    fn stop_process_by(&self, request: &ControlRequest, check: InterruptCheck<'_>) -> Result<()> {
        if let Some(mut control) = self.connect_to_process()? {
            let _it_has_ended = control.write_all((serde_json::to_string(request)? + "\n").as_bytes());
        }
        self.wait_for_exit(check)
    }

    /// Waits for the end of a process that has no control socket any more, or that does not answer on it. If it hangs,
    /// it is killed, which loses no more than a crash does.
    pub(super) fn wait_for_exit(&self, check: InterruptCheck<'_>) -> Result<()> {
        let wait = || poll(HUNG_AFTER, check, || Ok((!self.is_running()).then_some(())));
        if wait()?.is_some() {
            return Ok(());
        }
        self.kill_process()?;
        Ok(wait()?.ok_or_else(|| format!("the process in \"{}\" does not end", self.0.display()))?)
    }

    pub(super) fn kill_process(&self) -> Result<()> {
        let holders = process_discovery::list_holders([self.0.join(RUNNING_LOCK)].into_iter());
        // An instance holds the lock for a moment whenever it looks for the process.
        for process in holders.iter().filter(|process| process.kind == ProcessKind::Branch) {
            tracing::warn!(pid = %process.pid, "killing the process of a branch, because it does not answer");
            process.signal(Signal::KILL)?;
        }
        Ok(())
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

    /// Returns the disk space of the files that have no other link, and of those that have. The branch's own archive
    /// counts as the former, although its moments link to it.
    pub(super) fn measure(&self) -> (u64, u64) {
        let (mut own_bytes, mut shared_bytes, mut pending) = (0, 0, vec![self.0.clone()]);
        let history = self.data_dir().join(HISTORY_DIR);
        while let Some(dir) = pending.pop() {
            let is_history = dir.starts_with(&history);
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let Ok(file) = entry.metadata() else { continue };
                let is_shared = file.is_file() && file.nlink() > 1 && !is_history;
                *(if is_shared { &mut shared_bytes } else { &mut own_bytes }) += file.blocks() * 512;
                pending.extend(file.is_dir().then(|| entry.path()));
            }
        }
        (own_bytes, shared_bytes)
    }
}

fn time_since_change(path: &Path) -> io::Result<Duration> {
    // The clock may have been set back.
    Ok(fs::metadata(path)?.modified()?.elapsed().unwrap_or_else(|ahead| ahead.duration()))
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
