//! Archive errors.

use std::fmt::Display;

use redoubt_client::{MetadataError, VolumeError};

use crate::name::ArchiveObjectName;

/// An error in reading or writing an archive.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The object store is unreachable or full, or rejected the request.
    #[error("archive \"{location}\": {reason}")]
    Store {
        /// The archive's location.
        location: String,
        /// The store's error message.
        reason: String,
    },
    /// The archive folder has changed since this writer last wrote to it.
    #[error("archive \"{0}\" was changed by another writer, or has lost objects")]
    Conflict(String),
    /// An object is corrupt or missing.
    #[error("archived object \"{name}\" is damaged: {reason}")]
    Damaged {
        /// The object's name.
        name: Box<ArchiveObjectName>,
        /// A description of the damage.
        reason: String,
    },
    /// The archive is missing data that the volume has, or differs from the volume.
    #[error("{0}")]
    Inconsistent(String),
    /// The request cannot be satisfied from the archive's contents.
    #[error("{0}")]
    Unsatisfiable(String),
    /// An I/O error on the temporary file in which pages are assembled.
    #[error("temporary file for pages: {0}")]
    ScratchFile(String),
    /// The volume failed.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// The metadata store failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl ArchiveError {
    /// Whether a bucket rejected the request or its credentials.
    pub(crate) fn is_rejected_by_bucket(&self) -> bool {
        matches!(self, Self::Store { reason, .. } if redoubt_s3::is_client_error_message(reason))
    }
}

pub(crate) type Result<T> = std::result::Result<T, ArchiveError>;

pub(crate) fn damaged_object_error(name: &ArchiveObjectName, reason: impl Display) -> ArchiveError {
    ArchiveError::Damaged { name: Box::new(*name), reason: reason.to_string() }
}

/// The error for reading a branch's archive as if it had all pages.
pub(crate) fn missing_origin_error() -> ArchiveError {
    ArchiveError::Unsatisfiable("the archive is a branch's, and serves only its queries of the past".into())
}
