//! Redoubt's own SQL definitions of the system views, looked up by view name (views/*.sql).
//!
//! The views themselves, with their column names and types, are part of the initial data (facts/pg_class.tsv and
//! others). The analyzer's tests check the definitions against that data.

use redoubt_version::{PerVersion, PostgresVersion};
use rustc_hash::FxHashMap;

/// The SQL files that define the system views, each with the first PostgreSQL version that it applies to. A later
/// version's view replaces an earlier one with the same name.
static VIEW_SQL_FILES: &[(PostgresVersion, &str)] = &[
    (PostgresVersion::V15, include_str!("../views/pg_catalog.sql")),
    (PostgresVersion::V15, include_str!("../views/information_schema.sql")),
    (PostgresVersion::V18, include_str!("../views/18/pg_catalog.sql")),
    (PostgresVersion::V18, include_str!("../views/18/information_schema.sql")),
];

static VIEW_QUERIES: PerVersion<FxHashMap<&'static str, &'static str>> =
    PerVersion::new(|| current_sql_files().flat_map(parse_view_definitions).collect());

/// Returns the SQL files that apply to the current version, oldest first.
pub(crate) fn current_sql_files() -> impl Iterator<Item = &'static str> {
    VIEW_SQL_FILES.iter().filter(|(since, _)| *since <= PostgresVersion::current()).map(|(_, source)| *source)
}

/// The query of the system view of this name.
pub(crate) fn view_query(view: &str) -> Option<&'static str> {
    VIEW_QUERIES.get(view).copied()
}

/// Returns the name and query of each `CREATE VIEW name AS query;` in `source`. Each statement must start a line, and a
/// query must not contain a semicolon at the end of a line.
fn parse_view_definitions(source: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    source.split("\nCREATE VIEW ").skip(1).map(|statement| {
        let (name, rest) = statement.split_once(" AS\n").expect("a view has a query");
        let (query, _) = rest.split_once(";\n").expect("a statement ends with a semicolon");
        (name, query)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RelKind;
    use crate::rows::PgClass;

    #[test]
    fn every_view_has_a_body_and_every_body_a_view() {
        let classes: Vec<PgClass> = crate::initial_data::typed_rows();
        let mut views: Vec<&str> = classes
            .iter()
            .filter(|class| class.relkind == RelKind::View)
            .map(|class| &*class.relname)
            .collect();
        let mut bodies: Vec<&str> = VIEW_QUERIES.keys().copied().collect();
        views.sort_unstable();
        bodies.sort_unstable();
        assert_eq!(views, bodies);
    }
}
