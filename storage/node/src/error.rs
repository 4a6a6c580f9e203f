//! Shard errors.

use std::io;

use crate::log::error::LogError;
use crate::pages::error::StoreError;
use crate::state::StateError;

/// The reason why a shard could not be created or opened, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ShardError {
    /// An error in the log.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An error in a page store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An I/O error in the underlying storage.
    #[error("storage: {0}")]
    Storage(#[from] io::Error),
    /// The storage contains no shard.
    #[error("no shard has been made here")]
    NotFound,
    /// The storage already contains a shard.
    #[error("a shard exists here already")]
    AlreadyExists,
    /// The slots' file is missing and cannot be created, or a checkpoint is needed and cannot be written.
    #[error("the state of the shard cannot be saved, because the disk is full; free some disk space")]
    DiskFull,
    /// The shard's identity or its nodes' persisted state is damaged or has an unsupported version.
    #[error("the shard cannot be opened: {0}")]
    Unusable(String),
}

impl ShardError {
    /// Whether the shard has stopped only because of damage that its next start repairs.
    pub fn is_repaired_by_restart(&self) -> bool {
        matches!(self, Self::Log(LogError::IndexLost(_) | LogError::RecordsLost(_)))
    }
}

impl From<StateError> for ShardError {
    fn from(error: StateError) -> Self {
        Self::Unusable(error.to_string())
    }
}
