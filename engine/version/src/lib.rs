//! A cluster's PostgreSQL major version, and the behaviors that depend on it.
//!
//! A process serves one cluster, so the version is process-wide. Code tests for a named [`Behavior`]. Only static
//! tables (catalogs, keywords, settings, extensions) refer to a [`PostgresVersion`] directly.

mod behavior;
pub mod keywords;
mod per_version;

pub use behavior::Behavior;
pub use per_version::PerVersion;

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU8, Ordering};

/// The first OID of objects created by users and extensions, in every version.
pub const FIRST_NORMAL_OID: u32 = 16384;

/// Whether an OID belongs to a built-in object, which every database has. Objects of extensions are not built in.
#[inline]
pub const fn is_built_in(oid: u32) -> bool {
    oid < FIRST_NORMAL_OID
}

/// A major version that a cluster can have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PostgresVersion {
    /// PostgreSQL 15. Every cluster whose data directory has format version 2 or 3 has this version.
    #[default]
    V15,
    /// PostgreSQL 18.
    V18,
}

/// The current version, as an index into [`PostgresVersion::ALL`].
static CURRENT_VERSION_INDEX: AtomicU8 = AtomicU8::new(0);

impl PostgresVersion {
    /// All supported versions, oldest first.
    pub const ALL: [Self; 2] = [Self::V15, Self::V18];

    /// The version of this process's cluster.
    #[inline]
    pub fn current() -> Self {
        Self::ALL[usize::from(CURRENT_VERSION_INDEX.load(Ordering::Relaxed))]
    }

    /// Makes this the version of the process. No session may be running.
    pub fn make_current(self) {
        CURRENT_VERSION_INDEX.store(self as u8, Ordering::Relaxed);
    }

    /// Returns the major version number, such as 15.
    pub const fn major(self) -> u32 {
        match self {
            Self::V15 => 15,
            Self::V18 => 18,
        }
    }

    /// Returns the minor release from which the catalog data was taken.
    pub const fn minor(self) -> u32 {
        match self {
            Self::V15 => 18,
            Self::V18 => 6,
        }
    }

    /// Returns the full version string, such as `15.18`.
    pub fn version_string(self) -> String {
        format!("{self}.{}", self.minor())
    }

    /// Returns the version number as in `server_version_num`.
    pub const fn version_num(self) -> u32 {
        self.major() * 10_000 + self.minor()
    }

    /// The version with this major number.
    pub fn from_major(major: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|version| version.major() == major)
    }
}

impl fmt::Display for PostgresVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.major().fmt(f)
    }
}

impl FromStr for PostgresVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = || format!("expected {}", Self::ALL.map(|version| version.to_string()).join(" or "));
        text.parse().ok().and_then(Self::from_major).ok_or_else(known)
    }
}
