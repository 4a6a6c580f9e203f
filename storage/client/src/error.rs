//! The errors that a volume reports to the engine.

use redoubt_page::{Lsn, PageId, VolumeEpoch};
use redoubt_protocol::{DecisionError, DecodeError};

/// An error from an operation on a volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// A newer writer has opened the volume, so this writer is terminated. A commit that was in progress may still have
    /// become durable.
    #[error("this writer was fenced by a newer one (volume epoch {newer_epoch})")]
    Fenced {
        /// The volume epoch of the newer writer.
        newer_epoch: VolumeEpoch,
    },
    /// Too few segments respond. A commit that was in progress may still have become durable.
    #[error("the volume is not available: {0}")]
    Unavailable(String),
    /// Every segment that could serve the page has a damaged copy of it.
    #[error("every copy of page {page} that can be read as of {read_point} is damaged")]
    Corrupt {
        /// The damaged page.
        page: PageId,
        /// The LSN as of which the page was read.
        read_point: Lsn,
    },
    /// The copies of the page that could be read are damaged, but another copy may be intact.
    #[error("a copy of page {page} is damaged, and not all other copies are available")]
    DamagedOrUnavailable {
        /// The page.
        page: PageId,
    },
    /// An archive object that contains a clone's inherited page is damaged or missing. The message identifies the
    /// object.
    #[error("{0}")]
    BaseImageDamaged(String),
    /// The read point is below the read floor, so that version of the page is no longer retained.
    #[error("page {page} is no longer kept as of {read_point}; the read floor is {read_floor}")]
    ReadPointTooOld {
        /// The requested page.
        page: PageId,
        /// The requested read point.
        read_point: Lsn,
        /// The lowest read point that is still served.
        read_floor: Lsn,
    },
    /// The nodes have no space for another protection group.
    #[error("no space left for another protection group")]
    OutOfSpace,
    /// The nodes have had no space for records for some time. Nothing was appended.
    #[error("could not write to the volume: No space left on device")]
    DiskFull,
    /// The nodes' disks are full, but the records were already appended. They become durable if space is freed while
    /// this writer is running.
    #[error("a commit is not durable yet and its outcome is unknown: No space left on device")]
    DiskFullInDoubt,
    /// Adding or draining a node would leave a zone with too few nodes for its segments.
    #[error("every zone needs {}; add another first", if *.0 == 1 { "an active node" } else { "two active nodes" })]
    ZoneTooSmall(usize),
    /// The metadata store failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// An error from creating or opening a volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// No volume exists.
    #[error("there is no volume here")]
    NotFound,
    /// A volume exists already.
    #[error("a volume exists here already")]
    AlreadyExists,
    /// Another writer has started to open the volume with a newer epoch.
    #[error("another writer is opening the volume (volume epoch {newer_epoch})")]
    Superseded {
        /// The other writer's epoch.
        newer_epoch: VolumeEpoch,
    },
    /// Too few segments responded in time.
    #[error("the volume is not available: {0}")]
    Unavailable(String),
    /// The reports from the segments are not enough, or not consistent enough, to recover the volume.
    #[error("the volume cannot be recovered: {0}")]
    Unrecoverable(#[from] DecisionError),
    /// The metadata store failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// An error from the metadata store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// Another process changed the value in the metadata store first.
    #[error("the cluster's metadata were changed by another process")]
    Conflict,
    /// The stored value is damaged, or has an unknown format version.
    #[error("the cluster's metadata are damaged: {0}")]
    Damaged(String),
    /// The metadata store does not accept this client's credentials.
    #[error("the metadata store denies access: {0}")]
    Denied(String),
    /// The metadata store cannot be reached, or failed.
    #[error("the metadata store failed: {0}")]
    Failed(String),
}

impl From<DecodeError> for MetadataError {
    fn from(error: DecodeError) -> Self {
        Self::Damaged(error.to_string())
    }
}
