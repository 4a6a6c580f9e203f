//! Collation order: detects which glibc collation version the source uses, and checks that the target sorts the
//! source's values the same way.

use super::check::Finding;
use super::connection::Connection;
use super::database::Locale;
use crate::error::Result;
use redoubt_functions::collation::CollatorVersion;
use redoubt_functions::quote_literal;
use std::collections::BTreeSet;

/// A query that lists the collations used by user columns. It omits the database's default collation, and collations
/// that sort by code point.
const NAMED_COLLATIONS_SQL: &str = "
    SELECT o.oid, o.oid::regcollation, CASE collprovider WHEN 'i' THEN 'icu' ELSE 'libc' END,
        coalesce(j ->> 'colllocale', j ->> 'colliculocale', collcollate)
    FROM pg_collation o, to_jsonb(o) j
    WHERE collisdeterministic AND (collprovider = 'i' OR collprovider = 'c' AND strpos(collcollate, '_') > 0)
      AND o.oid IN (SELECT attcollation FROM pg_attribute WHERE attrelid >= 16384)";
/// The number of columns whose values are sampled for each collation. Columns of the largest tables are chosen first.
const MAX_SAMPLED_COLUMNS: usize = 100;
const SAMPLED_VALUES_PER_COLUMN: usize = 200;

/// Returns the glibc version whose order a database's `libc` collations use, if it can be determined.
pub(super) fn detect_glibc_version(server: &mut Connection) -> Result<Option<CollatorVersion>> {
    let [version, of_others] = server.query_row(
        "SELECT to_jsonb(d) ->> 'datcollversion',
             (SELECT collversion FROM pg_collation WHERE collprovider = 'c' AND collversion IS NOT NULL ORDER BY oid LIMIT 1)
         FROM pg_database d WHERE datname = current_database()",
    )?;
    if let Some(version) = CollatorVersion::from_remote_version(&version) {
        return Ok(Some(version));
    }
    if matches!(Locale::read(server)?, Locale::Libc { collate, .. } if collate.contains('_')) {
        let is_old = server.is_true("'11'::text < '1-1'")?;
        return Ok(Some(if is_old { CollatorVersion::Glibc226R2 } else { CollatorVersion::Glibc228R2 }));
    }
    Ok(CollatorVersion::from_remote_version(&of_others))
}

/// Makes the databases and collations that this target session creates use the source's collation version.
pub(super) fn adopt_source_collation_version(source: &mut Connection, target: &mut Connection) -> Result<()> {
    let Some(mut version) = detect_glibc_version(source)? else { return Ok(()) };
    // A source that knows the second revision has the first in the names of the locales that keep it.
    if source.is_true(
        "EXISTS (SELECT FROM pg_settings WHERE name = 'redoubt.collation_version' AND 'glibc-2.28-r2' = ANY (enumvals))",
    )? {
        version = version.latest_revision();
    }
    target.run(&format!(
        "SELECT set_config(name, '{}', false) FROM pg_settings WHERE name = 'redoubt.collation_version'",
        version.name()
    ))
}

/// Returns a warning for each collation under which the two servers sort a sample of the source's values differently.
/// `exists` is whether `target` is connected to the target database.
pub(super) fn compare_sort_orders(
    source: &mut Connection,
    target: &mut Connection,
    exists: bool,
) -> Result<Vec<Finding>> {
    if !exists {
        adopt_source_collation_version(source, target)?;
    }
    // For each collation: its OID and name on the source, and the SQL that creates it and its name on the target.
    let mut collations = Vec::new();
    let (own, default) = (Locale::read(source)?, "\"default\"".to_owned());
    if !exists && own.is_linguistic() {
        let made = own.closest_supported_by(target).locale_probe_sql();
        collations.push(("100".to_owned(), default, made, "redoubt_import.locale"));
    } else if exists && (own.is_linguistic() || Locale::read(target)?.is_linguistic()) {
        collations.push(("100".to_owned(), default, "SELECT".to_owned(), "\"default\""));
    }
    for [oid, name, provider, locale] in source.query_rows(NAMED_COLLATIONS_SQL)? {
        let locale = quote_literal(&locale);
        let made = format!(
            "CREATE SCHEMA redoubt_import_order;
             CREATE COLLATION redoubt_import_order.locale (provider = {provider}, locale = {locale})"
        );
        collations.push((oid, name, made, "redoubt_import_order.locale"));
    }
    let mut findings = Vec::new();
    for (oid, name, made, on_target) in collations {
        let values = sample_values(source, &oid)?;
        let expected = sort_on_server(source, &values, &name)?;
        target.run("BEGIN")?;
        let found = target.run(&made).and_then(|()| sort_on_server(target, &values, on_target));
        target.run("ROLLBACK")?;
        // The dry run reports any collation that the target cannot create.
        let Ok(found) = found else { continue };
        if let Some((first, second)) = expected.iter().zip(&found).find(|(a, b)| a != b) {
            findings.push(Finding::Warning(format!(
                "the target sorts text differently under the collation {name}: {} comes before {} only on the source",
                quote_literal(first),
                quote_literal(second)
            )));
        }
    }
    Ok(findings)
}

/// Samples the values of the columns that use a collation, from about ten pages of each table.
fn sample_values(source: &mut Connection, collation: &str) -> Result<BTreeSet<String>> {
    let columns = source.query_rows(&format!(
        "SELECT c.oid::regclass, quote_ident(attname), 1000.0 / greatest(relpages, 10)
         FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
         WHERE relkind = 'r' AND relpersistence <> 't' AND c.oid >= 16384 AND attnum > 0 AND NOT attisdropped
           AND attcollation = {collation}
         ORDER BY relpages DESC, c.oid, attnum LIMIT {MAX_SAMPLED_COLUMNS}"
    ))?;
    let mut values = BTreeSet::new();
    for [table, column, percent] in columns {
        let read = source.query_column(&format!(
            "SELECT left({column}::text, 200) FROM ONLY {table} TABLESAMPLE SYSTEM ({percent})
             WHERE {column} IS NOT NULL LIMIT {SAMPLED_VALUES_PER_COLUMN}"
        ));
        // Other checks report any table that cannot be read.
        values.extend(read.unwrap_or_default());
    }
    Ok(values)
}

fn sort_on_server(
    server: &mut Connection,
    values: &BTreeSet<String>,
    collation: &str,
) -> Result<Vec<String>> {
    let list = values.iter().map(|value| quote_literal(value)).collect::<Vec<_>>().join(", ");
    server.query_column(&format!(
        "SELECT v FROM unnest(ARRAY[{list}]::text[]) v ORDER BY v COLLATE {collation}"
    ))
}
