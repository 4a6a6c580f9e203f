//! The newer versions of the built-in extensions that come with later PostgreSQL versions.

use redoubt_version::PostgresVersion::{self, V18};

/// The later versions of built-in extensions, as (extension, PostgreSQL version that introduced it, extension version).
/// The rows of each extension are in ascending order.
const LATER_EXTENSION_VERSIONS: &[(&str, PostgresVersion, &str)] = &[
    ("amcheck", V18, "1.5"),
    ("btree_gist", V18, "1.8"),
    ("citext", V18, "1.8"),
    ("earthdistance", V18, "1.2"),
    ("fuzzystrmatch", V18, "1.2"),
    ("isn", V18, "1.3"),
    ("lo", V18, "1.2"),
    ("ltree", V18, "1.3"),
    ("pg_buffercache", V18, "1.6"),
    ("pg_hint_plan", V18, "1.8.0"),
    ("pg_stat_statements", V18, "1.12"),
    ("pgaudit", V18, "18.0"),
    ("pgcrypto", V18, "1.4"),
    ("postgres_fdw", V18, "1.2"),
];

/// Returns, in ascending order, the versions of an extension that are available in this cluster, omitting its first
/// version.
pub fn later_versions(extension: &str) -> impl Iterator<Item = &'static str> {
    let rows = LATER_EXTENSION_VERSIONS
        .iter()
        .filter(move |(name, since, _)| *name == extension && *since <= PostgresVersion::current());
    rows.map(|(.., version)| *version)
}

/// Returns the PostgreSQL version that introduced the given version of an extension.
pub(crate) fn postgres_version_that_introduced(extension: &str, version: &str) -> PostgresVersion {
    LATER_EXTENSION_VERSIONS
        .iter()
        .find(|row| (row.0, row.2) == (extension, version))
        .map_or(PostgresVersion::ALL[0], |row| row.1)
}
