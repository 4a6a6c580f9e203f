//! Reads the `postgres_fdw` options that give a table's remote names and its scan costs.

use crate::foreign::{RemoteTable, quote_remote_name};
use redoubt_catalog::rows::PgForeignServer;
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::PgResult;
use redoubt_functions::parse_bool;
use std::sync::Arc;

const DEFAULT_STARTUP_COST: f64 = 100.0;
const DEFAULT_TUPLE_COST: f64 = 0.01;

impl RemoteTable {
    /// Describes a foreign table. Returns `None` if its wrapper is not `postgres_fdw`.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read, and with `55000` if the wrapper has no handler.
    pub fn from_catalog(catalog: CatalogView<'_>, relation: &Relation) -> PgResult<Option<RemoteTable>> {
        let table = catalog.foreign_table(relation.oid)?;
        if !catalog.is_postgres_fdw_server(table.ftserver)? {
            return Ok(None);
        }
        let server: PgForeignServer = catalog.row_by_oid(table.ftserver)?;
        let option =
            |name: &str| find_option(&table.ftoptions, name).or(find_option(&server.srvoptions, name));
        let cost = |name: &str| option(name)?.trim().parse().ok().filter(|cost: &f64| cost.is_finite());
        let local_schema = catalog.namespace_by_oid(relation.namespace)?;
        let schema = option("schema_name").or(local_schema.as_ref().map(|row| &*row.nspname));
        let name = option("table_name").unwrap_or(&relation.name);
        let columns = relation.attributes.iter().zip(relation.desc.attrs.iter());
        Ok(Some(RemoteTable {
            relid: relation.oid,
            server: server.oid,
            past: None,
            name: format!("{}.{}", quote_remote_name(schema.unwrap_or_default()), quote_remote_name(name)),
            columns: columns
                .map(|(row, column)| {
                    quote_remote_name(find_option(&row.attfdwoptions, "column_name").unwrap_or(&column.name))
                })
                .collect(),
            uses_remote_estimate: option("use_remote_estimate").and_then(parse_bool).unwrap_or(false),
            startup_cost: cost("fdw_startup_cost").unwrap_or(DEFAULT_STARTUP_COST),
            tuple_cost: cost("fdw_tuple_cost").unwrap_or(DEFAULT_TUPLE_COST),
        }))
    }
}

fn find_option<'a>(options: &'a Option<Vec<Arc<str>>>, name: &str) -> Option<&'a str> {
    let mut values =
        options.iter().flatten().filter_map(|option| option.strip_prefix(name)?.strip_prefix('='));
    values.find(|value| !value.is_empty())
}
