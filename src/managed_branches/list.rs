//! The list of branches, which is one value in the cluster's metadata. Each create, reset and drop takes effect by one
//! change to it.

use crate::error::{Error, Result};
use redoubt_error::{PgError, code};
use redoubt_functions::timestamp::now_us;
use redoubt_session::branches::BranchAccess;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const LIST_KEY: &str = "branches";
const MAX_NAME_BYTES: usize = 63;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BranchList {
    pub(super) branches: BTreeMap<String, BranchRecord>,
    /// The folders that are still being built, or no longer used. Only these are ever deleted, so the loss of the
    /// metadata deletes no branch.
    pub(super) unused_folders: Vec<FolderId>,
    /// Raised before a folder is deleted. A change that has timed out may still happen, but not after another change.
    #[serde(default)]
    pub(super) deletion_count: u64,
}

/// Where a branch's files are. A reset gives the branch a new folder.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FolderId {
    /// The instance in whose directory the folder is, if the cluster has several machines.
    pub(super) machine_id: Option<u16>,
    pub(super) number: u64,
}

/// One branch. Times are in microseconds since 2000-01-01.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct BranchRecord {
    pub(super) folder: FolderId,
    pub(super) access: BranchAccess,
    pub(super) created_at_us: i64,
    pub(super) expires_at_us: Option<i64>,
    pub(super) has_init_script: bool,
    pub(super) origin: OriginSummary,
}

/// The state of the parent from which a clone starts.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OriginSummary {
    pub(crate) lsn: u64,
    /// The size of the base backup that the clone holds in the archive, or 0 if it has had links to the objects from the start.
    pub(super) held_bytes: u64,
    /// The end of a branch's preparation, which its builder reports.
    pub(crate) opened: Option<OpeningPoint>,
}

/// The point of a branch's own log and clock at which its past begins.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct OpeningPoint {
    pub(crate) lsn: u64,
    pub(crate) unix_time_us: i64,
}

impl BranchRecord {
    pub(super) fn has_expired(&self) -> bool {
        self.expires_at_us.is_some_and(|at_us| at_us <= now_us())
    }
}

impl BranchList {
    pub(super) fn get_mut(&mut self, name: &str) -> Result<&mut BranchRecord> {
        let found = self.branches.get_mut(name).filter(|record| !record.has_expired());
        found.ok_or_else(|| sql_error(code::UNDEFINED_OBJECT, format!("branch \"{name}\" does not exist")))
    }

    /// Returns a branch, unless it has been given another folder than `folder`.
    pub(super) fn get_unchanged(&mut self, name: &str, folder: FolderId) -> Result<&mut BranchRecord> {
        let found = Some(self.get_mut(name)?).filter(|record| record.folder == folder);
        found.ok_or_else(|| {
            sql_error(code::OBJECT_IN_USE, format!("branch \"{name}\" was reset concurrently"))
        })
    }

    /// Removes the expired branches, and marks their folders as unused.
    pub(super) fn remove_expired(&mut self) {
        let expired = self.branches.extract_if(.., |_, record| record.has_expired());
        self.unused_folders.extend(expired.map(|(_, record)| record.folder));
    }

    /// Fails unless a branch with this name can be added.
    pub(super) fn check_may_add(&mut self, name: &str, max_count: usize) -> Result<()> {
        self.remove_expired();
        if self.branches.contains_key(name) {
            return Err(sql_error(code::DUPLICATE_OBJECT, format!("branch \"{name}\" already exists")));
        }
        if self.branches.len() >= max_count {
            let error = PgError::new(code::CONFIGURATION_LIMIT_EXCEEDED, "there are too many branches");
            return Err(error.hint(format!("Drop one, or raise redoubt.max_branches ({max_count}).")).into());
        }
        Ok(())
    }

    /// Takes a finished folder off the unused ones.
    pub(super) fn claim(&mut self, folder: FolderId) -> Result<()> {
        let at = self.unused_folders.iter().position(|unused| *unused == folder);
        self.unused_folders.remove(at.ok_or("the list of branches was replaced meanwhile")?);
        Ok(())
    }
}

pub(super) fn check_name(name: &str) -> Result<()> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if is_plain && (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.starts_with('-') {
        return Ok(());
    }
    let rule = format!(
        "A name has 1 to {MAX_NAME_BYTES} ASCII letters, digits, \"_\" and \"-\", and does not begin with \"-\"."
    );
    Err(PgError::new(code::INVALID_NAME, "invalid branch name").detail(rule).into())
}

pub(super) fn sql_error(code: redoubt_error::SqlState, message: impl Into<String>) -> Error {
    PgError::new(code, message).into()
}
