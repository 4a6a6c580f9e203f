//! The text of the initial data files. The oldest version's files are the base, and the files of later versions are
//! applied as overlays.

use redoubt_version::PostgresVersion;
use rustc_hash::FxHashSet;

/// Pairs of a catalog name and the text of its data file.
type DataFiles = &'static [(&'static str, &'static str)];

macro_rules! files {
    ($folder:literal: $($name:ident)*) => {
        &[$((stringify!($name), include_str!(concat!("../../facts/", $folder, stringify!($name), ".tsv"))),)*]
    };
}

static FILES_BY_VERSION: &[(PostgresVersion, DataFiles)] = &[
    (
        PostgresVersion::V15,
        files!("":
            pg_aggregate pg_am pg_amop pg_amproc pg_attribute pg_auth_members pg_authid pg_cast pg_class
            pg_collation pg_constraint pg_conversion pg_database pg_depend pg_description pg_extension pg_index
            pg_init_privs pg_language pg_namespace pg_opclass pg_operator pg_opfamily pg_proc pg_range pg_rewrite
            pg_tablespace pg_ts_config pg_ts_config_map pg_ts_dict pg_ts_parser pg_ts_template pg_type
            sql_features sql_implementation_info sql_parts sql_sizing
        ),
    ),
    (
        PostgresVersion::V18,
        files!("18/":
            pg_aggregate pg_amproc pg_attribute pg_auth_members pg_authid pg_cast pg_class pg_collation
            pg_constraint pg_database pg_depend pg_index pg_init_privs pg_proc pg_rewrite pg_ts_config
            pg_ts_config_map pg_ts_dict pg_type sql_features sql_implementation_info sql_parts
        ),
    ),
];

/// The prefix of a line, in a later version's data file, that deletes the earlier version's row with the given key.
const REMOVED_ROW_PREFIX: &str = "-\t";

/// Returns the initial data files that apply to the current PostgreSQL version, oldest first.
pub(super) fn current_version_files() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    FILES_BY_VERSION
        .iter()
        .filter(|(since, _)| *since <= PostgresVersion::current())
        .flat_map(|(_, files)| *files)
}

/// Returns the header line and the row lines of a catalog's initial data file, for the current PostgreSQL version. Both
/// are empty if the catalog has no data file.
pub(crate) fn header_and_rows(catalog: &str) -> (&'static str, Vec<&'static str>) {
    let (mut header, mut rows) = ("", Vec::new());
    let key = |line: &'static str| {
        line.trim_start_matches(REMOVED_ROW_PREFIX).split('\t').take(key_column_count(catalog))
    };
    for (_, text) in current_version_files().filter(|(name, _)| *name == catalog) {
        let mut lines = text.lines();
        let columns = lines.next().unwrap_or_default();
        if columns != header {
            (header, rows) = (columns, lines.collect());
            continue;
        }
        let replaced: FxHashSet<Vec<&str>> = lines.clone().map(|line| key(line).collect()).collect();
        rows.retain(|line| !replaced.contains(&key(line).collect::<Vec<_>>()));
        rows.extend(lines.filter(|line| !line.starts_with(REMOVED_ROW_PREFIX)));
        rows.sort_by_cached_key(|line| {
            key(line).map(|part| (part.parse::<i64>().ok(), part)).collect::<Vec<_>>()
        });
    }
    (header, rows)
}

/// Returns the number of leading columns that uniquely identify a row in a catalog's data file.
pub(crate) fn key_column_count(catalog: &str) -> usize {
    match catalog {
        "pg_attribute" => 2,
        "pg_init_privs" | "pg_ts_config_map" | "sql_features" => 3,
        "pg_depend" => 6,
        _ => 1,
    }
}
