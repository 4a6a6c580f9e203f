//! Reports which master keys a data directory needs, and rotates its key.

use crate::backup::{cloning, location};
use crate::datadir::encryption;
use crate::datadir::shared_config::{ConfigSyncLevel, SharedConfig};
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Result};
use crate::managed_branches::HISTORY_DIR;
use crate::managed_branches::store::{self, BranchStore};
use redoubt_archive::master_key_ids_in_folder;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The IDs of the master keys that a data directory needs.
pub(crate) struct KeyStatus {
    /// The ID of the master key that encrypts the directory's data key.
    pub(crate) master_key_id: String,
    /// The IDs of the master keys that encrypt the objects which a clone or a standby has taken from an archive. Key
    /// rotation does not re-encrypt those objects.
    pub(crate) base_image_key_ids: BTreeSet<String>,
    /// The IDs of the master keys that encrypt the directory's archive. `None` if the archive is not on this machine
    /// and so was not read.
    pub(crate) archive_key_ids: Option<BTreeSet<String>>,
    /// The IDs of the master keys that each branch on this machine needs, by the branch's name.
    pub(crate) branch_key_ids: Vec<(String, BTreeSet<String>)>,
    pub(crate) is_standby: bool,
}

impl KeyStatus {
    pub(crate) fn read(dir: &Path) -> Result<Self> {
        let master_key_id = encryption::master_key_of(dir)?.to_string();
        let is_standby = DataDirectory::read(dir)?.is_standby();
        let read = |folder: &Path| {
            folder.is_dir().then(|| master_key_ids_in_folder(folder)).transpose().context(folder.display())
        };
        let archive_key_ids = match location::last_archive_folder(dir) {
            Some(folder) => read(&dir.join(folder))?,
            None => Some(BTreeSet::new()),
        };
        let keys_of_branch = |(name, data): (String, PathBuf)| -> Result<_> {
            let mut ids = read(&data.join(cloning::BASE_IMAGE_DIR))?.unwrap_or_default();
            ids.extend(read(&data.join(HISTORY_DIR))?.unwrap_or_default());
            ids.insert(encryption::master_key_of(&data)?.to_string());
            Ok((name, ids))
        };
        let branches = BranchStore::open(dir)?.local_branches()?;
        Ok(Self {
            branch_key_ids: branches.into_iter().map(keys_of_branch).collect::<Result<_>>()?,
            master_key_id,
            base_image_key_ids: read(&dir.join(cloning::BASE_IMAGE_DIR))?.unwrap_or_default(),
            archive_key_ids,
            is_standby,
        })
    }
}

/// Re-encrypts the data keys of a directory and of its branches with the first of the configured master keys. From then
/// on, members that join the cluster need that master key.
pub(crate) fn rotate(dir: &Path) -> Result<KeyStatus> {
    encryption::rotate(dir)?;
    SharedConfig::for_directory(dir)?.synchronise(ConfigSyncLevel::Receive)?;
    let outcomes =
        store::data_directories(dir)?.into_iter().map(|branch| encryption::rotate(&branch).map(drop));
    // One damaged branch must not leave the others with the old key.
    outcomes.fold(Ok(()), Result::and)?;
    KeyStatus::read(dir)
}
