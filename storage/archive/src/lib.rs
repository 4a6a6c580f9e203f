//! Archives a volume's log records and periodic base backups in an object store, and restores its pages from them to
//! any point in time. See this crate's README.

mod archiver;
mod base_backup;
mod catalog;
mod error;
mod holds;
mod keys;
mod location;
mod merge;
mod mirror;
mod name;
mod origin;
mod owner;
mod ownership;
mod pages;
mod parallel;
mod point_in_time;
mod replay;
mod restore;
mod restore_test;
mod retention;
mod s3;
mod snapshot;
mod store;
mod times;
mod verify;
mod write_back;

pub use archiver::{
    ArchiveRequest, Archiver, ArchiverHost, ArchiverProgress, ArchiverReadFloorPin, BranchOrigin, StopReason,
};
pub use base_backup::Manifest;
pub use catalog::{ArchiveCatalog, RestoreWindow};
pub use error::ArchiveError;
pub use holds::RetentionHold;
pub use keys::master_key_ids_in_folder;
pub use location::Location;
pub use mirror::{ArchivedPrimaryState, LogMirror};
pub use name::{ArchiveObjectName, FullBackupId, ObjectKind};
pub use origin::{BaseImage, CachedBaseImage, RetentionHoldRef};
pub use ownership::{has_object, last_archiving_cluster, last_archiving_epoch, record_archive_abandoned};
pub use point_in_time::{PgLsn, PointInTime, Time};
pub use replay::RestoredVolume;
pub use restore::{
    Archive, ArchiveListingSource, CommitTimeFn, ProgressCallback, RestorePlan, RestoreTarget,
};
pub use restore_test::{RestoreTest, RestoreTestReport};
pub use retention::{ArchiveLimits, DiskSpace};
pub use store::{destroy_archive, enable_long_retries, free_space_shortfall_bytes};
pub use verify::VerificationReport;
pub use write_back::{BacktrackPageImages, estimate_compressed_bytes, fill_volume};

/// The contents of the configuration files, by file name.
pub type ArchivedConfigFiles = std::collections::BTreeMap<String, String>;
