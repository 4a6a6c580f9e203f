//! The operations on branches that need no server: listing, dropping and cleaning up.

use super::folder::{Folder, FolderKind, Folders};
use super::list::{BranchList, BranchRecord, FolderId, LIST_KEY};
use super::{never_interrupted, run_in_thread};
use crate::backup::update_json;
use crate::datadir::directory::ProcessMode;
use crate::datadir::joining::Machine;
use crate::datadir::metadata;
use crate::error::Result;
use crate::progress;
use redoubt_client::MirroredMetadata;
use redoubt_page::Lsn;
use redoubt_session::branches::{BranchInfo, BranchState, InterruptCheck};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// How long a drop waits for a login that is starting the branch. After that, the folder is deleted in the background.
pub(super) const START_WAIT: Duration = Duration::from_secs(30);

/// The branches of a cluster, as one of its directories sees them.
pub(crate) struct BranchStore {
    pub(super) directory: PathBuf,
    pub(super) folders: Folders,
    /// This directory's instance, if the cluster has several machines.
    pub(super) machine_id: Option<u16>,
    metadata: OnceLock<MirroredMetadata>,
}

/// Returns the data directories of the complete branches in a cluster's directory.
pub(crate) fn data_directories(dir: &Path) -> Result<Vec<PathBuf>> {
    let folders = Folders::of(dir).list(FolderKind::Branch)?;
    Ok(folders.iter().map(Folder::data_dir).filter(|data| ProcessMode::detect(data).is_some()).collect())
}

impl BranchStore {
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let machine_id = Machine::read(dir)?.map(|machine| machine.id);
        Ok(Self { directory: dir.into(), folders: Folders::of(dir), machine_id, metadata: OnceLock::new() })
    }

    pub(crate) fn list(&self) -> Result<Vec<BranchInfo>> {
        let current = self.read()?.branches.into_iter().filter(|(_, record)| !record.has_expired());
        Ok(current.map(|(name, record)| self.describe(name, record)).collect())
    }

    /// Returns the name and the data directory of each branch that has files on this machine.
    pub(crate) fn local_branches(&self) -> Result<Vec<(String, PathBuf)>> {
        if !self.folders.exist() {
            return Ok(Vec::new());
        }
        let local =
            |(name, record): (String, BranchRecord)| Some((name, self.folder(record.folder)?.data_dir()));
        Ok(self.read()?.branches.into_iter().filter_map(local).filter(|(_, data)| data.exists()).collect())
    }

    pub(crate) fn describe_branch(&self, name: &str) -> Result<BranchInfo> {
        Ok(self.describe(name.into(), self.find(name)?))
    }

    pub(crate) fn drop_branch(&self, name: &str, check: InterruptCheck<'_>) -> Result<()> {
        let dropped = std::cell::Cell::new(None);
        self.update(|list| {
            let folder = list.get_mut(name)?.folder;
            list.branches.remove(name);
            list.unused_folders.push(folder);
            dropped.set(Some(folder));
            Ok(())
        })?;
        progress::mark_step("branch-unlisted");
        dropped.get().into_iter().for_each(|folder| self.delete_unused_folder(folder, check));
        Ok(())
    }

    /// Ends the sessions of an unused folder and deletes it. What fails is left to the server's maintenance.
    pub(super) fn delete_unused_folder(&self, id: FolderId, check: InterruptCheck<'_>) {
        let folders = self.folders.clone();
        let discarded = self.discard(id, START_WAIT, check);
        if let Err(error) = discarded.and_then(|()| run_in_thread(check, move || folders.empty_trash())) {
            tracing::warn!(%error, "the files of a branch are not deleted yet");
        }
    }

    /// Drops the expired branches, and moves this machine's unused folders to the trash.
    pub(super) fn discard_unused_folders(&self) -> Result<()> {
        let folders = self.folders.list(FolderKind::Branch)?;
        if folders.is_empty() {
            return Ok(());
        }
        let list = self.update(|list| {
            list.remove_expired();
            Ok(())
        })?;
        // A crash before a new folder was entered in the list leaves one without data.
        for folder in folders {
            let is_listed = |list: &BranchList| {
                let mut ids = list.branches.values().map(|record| &record.folder).chain(&list.unused_folders);
                ids.any(|id| self.folder(*id).as_ref() == Some(&folder))
            };
            if !folder.data_dir().exists()
                && let Some(_start) = folder.try_lock_start()?
                && !is_listed(&self.read()?)
                && !folder.data_dir().try_exists()?
            {
                self.folders.discard(&folder)?;
            }
        }
        let outcomes =
            list.unused_folders.iter().map(|id| self.discard(*id, Duration::ZERO, &never_interrupted));
        outcomes.fold(Ok(()), Result::and)
    }

    /// Moves an unused folder to the trash, unless it is on another machine or somebody is still building it.
    pub(super) fn discard(&self, id: FolderId, wait: Duration, check: InterruptCheck<'_>) -> Result<()> {
        let Some(folder) = self.folder(id) else { return Ok(()) };
        let Some(start_lock) = folder.lock_start_if_it_exists(wait, check)? else { return Ok(()) };
        if start_lock.is_some() {
            // Its builder may have finished since the caller read the list.
            let list = self.update(|list| {
                list.deletion_count = list.deletion_count.wrapping_add(1);
                Ok(())
            })?;
            if !list.unused_folders.contains(&id) {
                return Ok(());
            }
            folder.discard_process(check)?;
            self.folders.discard_moments_of(&folder, check)?;
            progress::mark_step("branch-stopped");
            self.folders.discard(&folder)?;
            self.folders.sync()?;
            progress::mark_step("branch-discarded");
        }
        self.update(|list| {
            list.unused_folders.retain(|unused| *unused != id);
            Ok(())
        })
        .map(drop)
    }

    pub(super) fn find(&self, name: &str) -> Result<BranchRecord> {
        self.read()?.get_mut(name).cloned()
    }

    /// Returns a branch's folder, or `None` if it is on another machine.
    pub(super) fn folder(&self, id: FolderId) -> Option<Folder> {
        (id.machine_id == self.machine_id)
            .then(|| self.folders.get(FolderKind::Branch, format!("{:016x}", id.number)))
    }

    pub(super) fn read(&self) -> Result<BranchList> {
        self.update(|_| Ok(()))
    }

    /// Changes the list atomically. `change` may be called several times.
    pub(super) fn update(&self, change: impl Fn(&mut BranchList) -> Result<()>) -> Result<BranchList> {
        let store = match self.metadata.get() {
            Some(store) => store,
            None => {
                let store = metadata::open(&self.directory)?;
                self.metadata.get_or_init(|| store)
            }
        };
        update_json(store, LIST_KEY, change)
    }

    fn describe(&self, name: String, record: BranchRecord) -> BranchInfo {
        let folder = self.folder(record.folder);
        let (own_bytes, linked_bytes) = folder.as_ref().map_or((0, 0), Folder::measure);
        let is_held = folder.as_ref().is_none_or(Folder::has_hold);
        BranchInfo {
            name,
            state: match folder {
                Some(folder) if folder.is_running() => BranchState::Running,
                Some(_) => BranchState::Idle,
                None => BranchState::Elsewhere,
            },
            access: record.access,
            created_at_us: record.created_at_us,
            expires_at_us: record.expires_at_us,
            start_lsn: Lsn::new(record.origin.lsn),
            has_init_script: record.has_init_script,
            own_bytes,
            shared_bytes: if is_held { record.origin.held_bytes } else { linked_bytes },
        }
    }
}
