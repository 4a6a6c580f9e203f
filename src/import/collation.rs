//! Collation order: detects which glibc collation version the source uses, and checks that the target sorts the
//! source's values the same way.

use super::check::Finding;
use super::connection::{Connection, sqlstate_of};
use super::database::Locale;
use crate::error::Result;
use redoubt_error::code;
use redoubt_functions::collation::CollatorVersion;
use redoubt_functions::quote_literal;
use std::collections::{BTreeMap, BTreeSet};

const DEFAULT_COLLATION_OID: &str = "100";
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

/// Makes the databases and collations that this target session creates use the source's collation version,
/// unless the user has chosen one.
pub(super) fn adopt_source_collation_version(source: &mut Connection, target: &mut Connection) -> Result<()> {
    let Some(mut version) = detect_glibc_version(source)? else { return Ok(()) };
    // A source that knows the second revision has the first in the names of the locales that keep it.
    if source.is_true(
        "EXISTS (SELECT FROM pg_settings WHERE name = 'redoubt.collation_version' AND 'glibc-2.28-r2' = ANY (enumvals))",
    )? {
        version = version.latest_revision();
    }
    target.run(&format!(
        "SELECT set_config(name, '{}', false) FROM pg_settings
         WHERE name = 'redoubt.collation_version' AND source <> 'client'",
        version.name()
    ))
}

/// A collation that the source's columns use.
struct SourceCollation {
    oid: String,
    name: String,
    /// The SQL that creates its counterpart on the target, in a transaction that will be rolled back.
    create_sql: String,
    name_on_target: &'static str,
}

impl SourceCollation {
    /// Lists the collations that do not sort by code point. `exists` is whether `target` is connected to the target
    /// database.
    fn list(source: &mut Connection, target: &mut Connection, exists: bool) -> Result<Vec<Self>> {
        if !exists {
            adopt_source_collation_version(source, target)?;
        }
        let default = |create_sql, name_on_target| SourceCollation {
            oid: DEFAULT_COLLATION_OID.into(),
            name: "\"default\"".into(),
            create_sql,
            name_on_target,
        };
        let (own, mut collations) = (Locale::read(source)?, Vec::new());
        if !exists && own.is_linguistic() {
            collations
                .push(default(own.closest_supported_by(target).locale_probe_sql(), "redoubt_import.locale"));
        } else if exists && (own.is_linguistic() || Locale::read(target)?.is_linguistic()) {
            collations.push(default("SELECT".into(), "\"default\""));
        }
        for [oid, name, provider, locale] in source.query_rows(NAMED_COLLATIONS_SQL)? {
            let locale = quote_literal(&locale);
            let create_sql = format!(
                "CREATE SCHEMA redoubt_import_order;
                 CREATE COLLATION redoubt_import_order.locale (provider = {provider}, locale = {locale})"
            );
            collations.push(SourceCollation {
                oid,
                name,
                create_sql,
                name_on_target: "redoubt_import_order.locale",
            });
        }
        Ok(collations)
    }

    /// Sorts values on the target, under `version` if one is given. The inner result fails if the target cannot create
    /// the collation.
    fn sort_on_target(
        &self,
        target: &mut Connection,
        values: &BTreeSet<String>,
        version: Option<CollatorVersion>,
    ) -> Result<Result<Vec<String>>> {
        let choice =
            version.map(|version| format!("SET LOCAL redoubt.collation_version = '{}';", version.name()));
        target.run("BEGIN")?;
        let created = target.run(&(choice.unwrap_or_default() + &self.create_sql));
        let sorted = created.and_then(|()| sort_on_server(target, values, self.name_on_target));
        target.run("ROLLBACK").map(|()| sorted)
    }

    /// Says which of the target's orders is nearest to this collation on a sample of the source's values, and how to
    /// choose it.
    fn recommend_version(&self, source: &mut Connection, target: &mut Connection) -> Result<Option<String>> {
        let values = sample_values(source, &self.oid)?;
        let expected = sort_on_server(source, &values, &self.name)?;
        // Of equally good orders, the source's own release of glibc is the most likely to fit other values too.
        let release = detect_glibc_version(source)?.map(CollatorVersion::first_revision);
        let mut candidates = Vec::new();
        for version in CollatorVersion::OF_LIBC {
            let Ok(found) = self.sort_on_target(target, &values, Some(version))? else { continue };
            let positions = BTreeMap::from_iter(found.iter().zip(0_usize..));
            let inversions =
                expected.windows(2).filter(|pair| positions.get(&pair[0]) > positions.get(&pair[1]));
            candidates.push((inversions.count(), Some(version.first_revision()) != release, version.name()));
        }
        Ok(candidates.into_iter().min_by_key(|(inversions, is_other, _)| (*inversions, *is_other)).map(|best| {
            let (count, (inversions, _, version)) = (values.len(), best);
            let fit = match inversions {
                0 => format!("which sorts a sample of {count} of your values as the source does"),
                _ => format!("the nearest order, which swaps {inversions} neighbours in a sample of {count} of your values"),
            };
            format!("add --collation-version {version}, {fit}")
        }))
    }
}

/// Reports the collations whose order the target refuses, each with the order that can replace it.
pub(super) fn check_refused_orders(
    source: &mut Connection,
    target: &mut Connection,
    exists: bool,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for collation in SourceCollation::list(source, target, exists)? {
        let Err(error) = collation.sort_on_target(target, &BTreeSet::new(), None)? else { continue };
        if sqlstate_of(&error) == Some(code::FEATURE_NOT_SUPPORTED)
            && let Some(remedy) = collation.recommend_version(source, target)?
        {
            let text =
                format!("the target lacks the sort order of the collation {}; {remedy}", collation.name);
            // A named collation may also be excluded, or created by the user.
            let is_default = collation.oid == DEFAULT_COLLATION_OID;
            findings.push(if is_default { Finding::Problem(text) } else { Finding::Note(text) });
        }
    }
    Ok(findings)
}

/// Returns a warning for each collation under which the two servers sort a sample of the source's values differently.
pub(super) fn compare_sort_orders(
    source: &mut Connection,
    target: &mut Connection,
    exists: bool,
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for collation in SourceCollation::list(source, target, exists)? {
        let values = sample_values(source, &collation.oid)?;
        let expected = sort_on_server(source, &values, &collation.name)?;
        // The dry run reports any collation that the target cannot create.
        let Ok(found) = collation.sort_on_target(target, &values, None)? else { continue };
        if let Some((first, second)) = expected.iter().zip(&found).find(|(a, b)| a != b) {
            findings.push(Finding::Warning(format!(
                "the target sorts text differently under the collation {}: {} comes before {} only on the source",
                collation.name,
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
