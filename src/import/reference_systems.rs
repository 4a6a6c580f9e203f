//! User-defined rows of PostGIS's `spatial_ref_sys`. Other extension configuration is copied at the cutover, but
//! columns, values and indexes need these rows from the start. Each row is therefore also treated as a schema object.

use super::connection::Connection;
use super::schema::{ImportStage, SchemaEntry};
use crate::error::Result;
use redoubt_functions::quote_literal;

const CONFIGURATION_TABLES_SQL: &str = "
    SELECT relid::regclass, condition FROM pg_extension, unnest(extconfig, extcondition) c (relid, condition)
    WHERE extname = 'postgis' AND has_table_privilege(relid, 'SELECT')";
/// The first ID for the schema entries of spatial reference systems. It is above the IDs of all other entries.
const FIRST_SCHEMA_ENTRY_ID: i64 = i64::MAX / 2;

/// Adds a schema entry for each user-defined spatial reference system, directly after the entry for the PostGIS
/// extension.
pub(super) fn add_reference_system_entries(
    source: &mut Connection,
    entries: &mut Vec<SchemaEntry>,
) -> Result<()> {
    let Some(at) = entries.iter().position(|entry| entry.name == "EXTENSION postgis") else { return Ok(()) };
    let extension = entries[at].id;
    for [table, condition] in source.query_rows(CONFIGURATION_TABLES_SQL)? {
        let rows = source.query_rows(&format!("SELECT srid, s FROM {table} s {condition} ORDER BY 1"))?;
        let systems = rows.into_iter().zip(FIRST_SCHEMA_ENTRY_ID..).map(|([srid, row], id)| SchemaEntry {
            id,
            oid: 0,
            kind: "SRID".into(),
            name: format!("SRID {srid}"),
            stage: ImportStage::Definition,
            sql: format!(
                "INSERT INTO {table} SELECT ({}::{table}).* ON CONFLICT DO NOTHING;",
                quote_literal(&row)
            ),
            override_sql: None,
            dependencies: vec![extension],
        });
        entries.splice(at + 1..at + 1, systems);
    }
    Ok(())
}
