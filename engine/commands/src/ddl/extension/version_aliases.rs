//! Older versions of built-in extensions, which are accepted because users' migration scripts name them. Each is an
//! alias for the next version that Redoubt implements. That version's objects are backward compatible with the older
//! one.

/// The oldest accepted version of each extension, which is the oldest that PostgreSQL can install. For
/// `pg_stat_statements` it is instead the first version with the current column names.
const OLDEST_ACCEPTED_VERSIONS: &[(&str, &str)] = &[
    ("amcheck", "1.0"),
    ("aws_commons", "1.0"),
    ("aws_s3", "1.0"),
    ("btree_gin", "1.0"),
    ("btree_gist", "1.2"),
    ("citext", "1.4"),
    ("cube", "1.2"),
    ("hstore", "1.4"),
    ("intarray", "1.2"),
    ("isn", "1.1"),
    ("ltree", "1.1"),
    ("pg_buffercache", "1.2"),
    ("pg_prewarm", "1.1"),
    ("pg_stat_statements", "1.8"),
    ("pg_trgm", "1.3"),
    ("pgstattuple", "1.4"),
    ("postgres_fdw", "1.0"),
];

/// Returns all accepted versions of an extension in ascending order, each paired with the version that implements it.
/// `built` lists the versions that Redoubt implements.
pub(super) fn all_versions(extension: &str, built: &[&str]) -> Vec<(String, String)> {
    let minor = |version: &str| version.strip_prefix("1.")?.parse::<u32>().ok();
    let mut next = OLDEST_ACCEPTED_VERSIONS
        .iter()
        .find(|(name, _)| *name == extension)
        .and_then(|(_, version)| minor(version));
    let mut all = Vec::new();
    for &version in built {
        let before = next.zip(minor(version)).into_iter().flat_map(|(from, to)| from..to);
        all.extend(before.map(|minor| (format!("1.{minor}"), version.into())));
        all.push((version.into(), version.into()));
        next = minor(version).map(|minor| minor + 1);
    }
    all
}
