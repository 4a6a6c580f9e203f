//! What can go wrong with an archive.

use std::fmt::Display;

use redoubt_client::{MetadataError, VolumeError};

use crate::name::Name;

/// Why an archive was not written or read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The store is away, full, or refuses.
    #[error("archive \"{place}\": {reason}")]
    Store {
        /// Where the archive is.
        place: String,
        /// What the store said.
        reason: String,
    },
    /// The folder is not as this writer left it.
    #[error("archive \"{0}\" was changed by another writer, or has lost objects")]
    Conflict(String),
    /// An object is not what was written.
    #[error("archived object \"{name}\" is damaged: {reason}")]
    Damaged {
        /// The object.
        name: Box<Name>,
        /// What is wrong with it.
        reason: String,
    },
    /// The archive lacks something that the volume has, or has something else.
    #[error("{0}")]
    Unsound(String),
    /// What was asked for cannot be done with what the archive holds.
    #[error("{0}")]
    Refused(String),
    /// The file in which pages are put together failed.
    #[error("temporary file for pages: {0}")]
    Scratch(String),
    /// The volume failed.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// The metadata store failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl ArchiveError {
    /// Whether a bucket has turned down the request or its keys.
    pub(crate) fn is_refusal_of_bucket(&self) -> bool {
        matches!(self, Self::Store { reason, .. } if redoubt_s3::is_refusal(reason))
    }
}

pub(crate) type Result<T> = std::result::Result<T, ArchiveError>;

pub(crate) fn damaged(name: &Name, reason: impl Display) -> ArchiveError {
    ArchiveError::Damaged { name: Box::new(*name), reason: reason.to_string() }
}
