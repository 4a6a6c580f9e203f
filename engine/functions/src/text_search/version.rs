//! The versions of the rules that turn words into lexemes.

use redoubt_version::PostgresVersion;

/// The version of a database's parser, stemmers and `unaccent`. Indexes, constraints and stored `tsvector` values depend
/// on it, so a database that has data keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextSearchVersion {
    /// The rules of releases up to 0.6.0, which are those of PostgreSQL 15 but for a few French and Greek words.
    Redoubt06,
    /// The rules of PostgreSQL 15.
    Postgres15,
    /// The rules for data from PostgreSQL 16 and 17: the parser of 18, and otherwise those of 15.
    Postgres16,
    /// The rules of PostgreSQL 18.
    Postgres18,
}

impl TextSearchVersion {
    /// Returns the version that is closest to the rules of a major version of PostgreSQL.
    pub fn of_postgres(major: u32) -> Self {
        match major {
            ..16 => Self::Postgres15,
            16 | 17 => Self::Postgres16,
            _ => Self::Postgres18,
        }
    }

    /// Returns the version that this cluster's empty databases have.
    pub fn of_cluster() -> Self {
        Self::of_postgres(PostgresVersion::current().major())
    }

    /// Returns the name that the catalogs store.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redoubt06 => "redoubt-0.6",
            Self::Postgres15 => "postgres-15",
            Self::Postgres16 => "postgres-16",
            Self::Postgres18 => "postgres-18",
        }
    }

    /// Returns the version with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Redoubt06, Self::Postgres15, Self::Postgres16, Self::Postgres18]
            .into_iter()
            .find(|version| version.name() == name)
    }
}
