//! Archives a volume's log records and periodic base backups in an object store, and restores its pages from them to
//! any point in time. See this crate's README.

mod archiver;
mod base;
mod catalog;
mod claim;
mod drill;
mod error;
mod holds;
mod keys;
mod location;
mod merge;
mod mirror;
mod moment;
mod name;
mod origin;
mod owner;
mod pages;
mod parallel;
mod replay;
mod restore;
mod retention;
mod s3;
mod snapshot;
mod store;
mod times;
mod verify;
mod writing;

pub use archiver::{Archiver, Host, LogPin, Request, Status, Stop};
pub use base::Manifest;
pub use catalog::{Catalog, Window};
pub use claim::{claimed_epoch, claimed_home, has_object, note_departure};
pub use drill::{Drill, Proof};
pub use error::ArchiveError;
pub use holds::Hold;
pub use keys::master_keys_in;
pub use location::Location;
pub use mirror::{Mirror, Primary};
pub use moment::{Moment, Position, Time};
pub use name::{FullBase, Kind, Name};
pub use origin::{CachedOrigin, Held, Origin};
pub use replay::Restored;
pub use restore::{Archive, CatalogSource, CommitTime, Plan, Progress, Target};
pub use retention::Limits;
pub use store::{destroy, missing_bytes, outlast_outages};
pub use verify::Findings;
pub use writing::{Backtrack, fill_volume, packed_bytes};

/// The contents of the configuration files, by file name.
pub type Files = std::collections::BTreeMap<String, String>;
