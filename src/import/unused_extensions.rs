//! Excludes PostGIS's companion extensions from an import when they are unused. Container images and providers install
//! them by default, and the target lacks them.
//!
//! Other extensions are never excluded automatically: they were installed deliberately, and may be called only from the
//! application.

use super::connection::Connection;
use super::schema::SchemaEntry;
use crate::error::Result;
use std::collections::BTreeSet;

const POSTGIS_COMPANION_EXTENSIONS: [&str; 6] = [
    "postgis_topology",
    "postgis_tiger_geocoder",
    "postgis_raster",
    "postgis_sfcgal",
    "address_standardizer",
    "address_standardizer_data_us",
];
/// Generates the queries that check for users' rows in the configuration tables of the extension `$extension`.
const USER_ROW_CHECKS_SQL: &str = "
    SELECT format('EXISTS (SELECT FROM %s %s)', relid::regclass, condition)
    FROM pg_extension e, unnest(extconfig, extcondition) wanted (relid, condition), pg_class c
    WHERE e.oid = $extension AND c.oid = relid AND relkind = 'r'";
/// A query for the names whose appearance in SQL text shows that an extension is used: the extension's schema, if it
/// has its own, and the function names that only the extension defines.
const EXTENSION_IDENTIFYING_NAMES_SQL: &str = "
    SELECT nspname || '.' FROM pg_extension e, pg_namespace n
    WHERE e.oid = $extension AND n.oid = extnamespace AND nspname IN ('topology', 'tiger');
    SELECT lower(proname) || '(' FROM pg_proc p
        LEFT JOIN pg_depend ON classid = p.tableoid AND objid = p.oid AND deptype = 'e' AND refobjid = $extension
    GROUP BY 1 HAVING count(objid) = count(*)";

/// Returns the schema entry names of the unused PostGIS companion extensions, such as `postgis_topology`. Objects in
/// `excluded` do not count as uses. An extension for which `is_substituted` is true is skipped, because it is already
/// on the target.
pub(super) fn find_unused(
    source: &mut Connection,
    target: &mut Connection,
    entries: &[SchemaEntry],
    excluded: &BTreeSet<String>,
    is_substituted: impl Fn(&String) -> bool,
) -> Result<BTreeSet<String>> {
    let (mut left_out, mut unused) = (BTreeSet::new(), BTreeSet::new());
    for entry in entries {
        if excluded.contains(&entry.name) || entry.depends_on(&left_out) {
            left_out.insert(entry.id);
        }
    }
    // Go in reverse order, because one extension may depend on another.
    for extension in entries.iter().rev() {
        let Some(name) = extension
            .name
            .strip_prefix("EXTENSION ")
            .filter(|name| POSTGIS_COMPANION_EXTENSIONS.contains(name))
        else {
            continue;
        };
        let is_available = format!("EXISTS (SELECT FROM pg_available_extensions WHERE name = '{name}')");
        if left_out.contains(&extension.id)
            || is_substituted(&extension.name)
            || target.is_true(&is_available)?
        {
            continue;
        }
        let others = entries.iter().filter(|entry| !left_out.contains(&entry.id));
        if !is_extension_used(source, extension, others)? {
            left_out.insert(extension.id);
            unused.insert(extension.name.clone());
        }
    }
    Ok(unused)
}

fn is_extension_used<'a>(
    source: &mut Connection,
    extension: &SchemaEntry,
    others: impl Iterator<Item = &'a SchemaEntry>,
) -> Result<bool> {
    let about = |query: &str| query.replace("$extension", &extension.oid.to_string());
    let names = source.query_column(&about(EXTENSION_IDENTIFYING_NAMES_SQL))?;
    for entry in others.filter(|entry| !matches!(&*entry.kind, "COMMENT" | "ACL")) {
        let is_routine = matches!(&*entry.kind, "FUNCTION" | "PROCEDURE");
        if entry.dependencies.contains(&extension.id) || is_routine && mentions(&entry.sql, &names) {
            return Ok(true);
        }
    }
    // If a table cannot be read, assume that it has rows.
    Ok(source
        .query_column(&about(USER_ROW_CHECKS_SQL))?
        .iter()
        .any(|has_rows| source.is_true(has_rows).unwrap_or(true)))
}

/// Returns whether `sql` mentions one of `names`. Each name includes a trailing `.` or `(`, as it would appear in SQL.
/// This text search is needed because routine bodies have no recorded dependencies.
fn mentions(sql: &str, names: &[String]) -> bool {
    let sql = sql.to_lowercase().replace('"', "");
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    sql.match_indices(['.', '(']).any(|(at, sign)| {
        let word = sql[..at].trim_end().rsplit(|c| !is_in_word(c)).next().unwrap_or_default();
        names.iter().any(|name| name.strip_suffix(sign) == Some(word))
    })
}
