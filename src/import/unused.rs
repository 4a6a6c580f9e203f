//! PostGIS's companions, which images and providers create unasked. The target lacks them, so an unused one is left out.
//!
//! Any other extension was created for a reason, and may be called from the application alone.

use super::connection::Connection;
use super::schema::Entry;
use crate::error::Result;
use std::collections::BTreeSet;

const COMPANIONS: [&str; 6] = [
    "postgis_topology",
    "postgis_tiger_geocoder",
    "postgis_raster",
    "postgis_sfcgal",
    "address_standardizer",
    "address_standardizer_data_us",
];
/// Queries for users' rows in the tables of the extension `$extension`.
const CONFIGURATION: &str = "
    SELECT format('EXISTS (SELECT FROM %s %s)', relid::regclass, condition)
    FROM pg_extension e, unnest(extconfig, extcondition) wanted (relid, condition), pg_class c
    WHERE e.oid = $extension AND c.oid = relid AND relkind = 'r'";
/// Its schema if that is its own, and the names that only its functions have.
const NAMES: &str = "
    SELECT nspname || '.' FROM pg_extension e, pg_namespace n
    WHERE e.oid = $extension AND n.oid = extnamespace AND nspname IN ('topology', 'tiger');
    SELECT lower(proname) || '(' FROM pg_proc p
        LEFT JOIN pg_depend ON classid = p.tableoid AND objid = p.oid AND deptype = 'e' AND refobjid = $extension
    GROUP BY 1 HAVING count(objid) = count(*)";

/// The names of their entries. What is `excluded` uses nothing, and one that `is_substituted` is on the target.
pub(super) fn extensions(
    source: &mut Connection,
    target: &mut Connection,
    entries: &[Entry],
    excluded: &BTreeSet<String>,
    is_substituted: impl Fn(&String) -> bool,
) -> Result<BTreeSet<String>> {
    let (mut left_out, mut unused) = (BTreeSet::new(), BTreeSet::new());
    for entry in entries {
        if excluded.contains(&entry.name) || entry.depends_on(&left_out) {
            left_out.insert(entry.id);
        }
    }
    // Backwards, since one may need another.
    for extension in entries.iter().rev() {
        let Some(name) = extension.name.strip_prefix("EXTENSION ").filter(|name| COMPANIONS.contains(name))
        else {
            continue;
        };
        let is_available = format!("EXISTS (SELECT FROM pg_available_extensions WHERE name = '{name}')");
        if left_out.contains(&extension.id)
            || is_substituted(&extension.name)
            || target.holds(&is_available)?
        {
            continue;
        }
        let others = entries.iter().filter(|entry| !left_out.contains(&entry.id));
        if !is_used(source, extension, others)? {
            left_out.insert(extension.id);
            unused.insert(extension.name.clone());
        }
    }
    Ok(unused)
}

fn is_used<'a>(
    source: &mut Connection,
    extension: &Entry,
    others: impl Iterator<Item = &'a Entry>,
) -> Result<bool> {
    let about = |query: &str| query.replace("$extension", &extension.oid.to_string());
    let names = source.column(&about(NAMES))?;
    for entry in others.filter(|entry| !matches!(&*entry.kind, "COMMENT" | "ACL")) {
        let is_routine = matches!(&*entry.kind, "FUNCTION" | "PROCEDURE");
        if entry.dependencies.contains(&extension.id) || is_routine && mentions(&entry.sql, &names) {
            return Ok(true);
        }
    }
    // Rows that cannot be read may be there.
    Ok(source.column(&about(CONFIGURATION))?.iter().any(|has_rows| source.holds(has_rows).unwrap_or(true)))
}

/// The body of a routine has no dependencies. Each of `names` ends with the sign that follows it.
fn mentions(sql: &str, names: &[String]) -> bool {
    let sql = sql.to_lowercase().replace('"', "");
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    sql.match_indices(['.', '(']).any(|(at, sign)| {
        let word = sql[..at].trim_end().rsplit(|c| !is_in_word(c)).next().unwrap_or_default();
        names.iter().any(|name| name.strip_suffix(sign) == Some(word))
    })
}
