//! Exports and imports all catalogs, so that an upgrade can be tested on a copy while the cluster runs.
//!
//! The export is a sequence of values in row encoding: a header, then for each catalog its database, its OID, its row
//! count and the rows' values. It is only read by the binary that wrote it.

use super::matching_rows;
use crate::bootstrap::{CATALOG_VERSION, run_in_transaction, write_catalog};
use crate::feature_tables::feature_tables;
use crate::page_store::PageStore;
use crate::rows::PgDatabase;
use crate::storage_numbers::TEMPLATE1;
use crate::store::WriteStore;
use crate::system::{SystemCatalog, system_catalogs};
use crate::view::Catalog;
use redoubt_access::Engine;
use redoubt_access::value::{ValueReader, encode};
use redoubt_buffer::{ControlRegister, ReservedIdKind};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_version::PostgresVersion;

/// Tables whose names start with one of these prefixes contain data rather than definitions, and are exported empty.
const DATA_TABLE_PREFIXES: [&str; 3] = ["pg_largeobject", "pg_statistic_ext_data", "sql_"];

/// Exports the current catalogs of all databases. The process must be set to the same PostgreSQL major version as the
/// storage volume.
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn export_catalogs(engine: &Engine) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut put = |values: &[Datum]| values.iter().try_for_each(|value| encode(value, &mut bytes));
    run_in_transaction(engine, |txn| {
        let (caches, snapshot, space) = (Catalog::new(), txn.latest_snapshot()?, engine.space());
        let header = [
            PostgresVersion::current().major().into(),
            space.control_register_value(ControlRegister::BootstrapChecksum),
            space.reserved_id_limit(ReservedIdKind::Oid),
        ];
        put(&header.map(|number: u64| Datum::Int8(number.cast_signed())))?;
        let shared = caches.new_session(TEMPLATE1);
        let databases =
            PageStore::new(engine, &caches, &shared, txn, &snapshot).view().scan::<PgDatabase>()?;
        for database in databases.iter().map(|row| row.oid).chain([0]) {
            let session = caches.new_session(database);
            let store = PageStore::new(engine, &caches, &session, txn, &snapshot);
            for table in exported_tables().filter(|table| table.shared == (database == 0)) {
                let is_data = table.name == "pg_statistic"
                    || DATA_TABLE_PREFIXES.iter().any(|start| table.name.starts_with(start));
                let rows = if is_data { Vec::new() } else { matching_rows(&store, table, |_| true)? };
                put(&[Datum::Oid(database), Datum::Oid(table.oid), Datum::Int8(rows.len() as i64)])?;
                rows.iter().try_for_each(|(_, row)| put(row))?;
            }
        }
        Ok(())
    })?;
    Ok(bytes)
}

/// Fills an empty volume from the output of [`export_catalogs`], and switches the process to its version. No storage is
/// created for user tables.
///
/// # Errors
/// Fails if the data is corrupt or a page cannot be written.
pub fn import_catalogs(engine: &Engine, bytes: &[u8]) -> PgResult<()> {
    let (mut values, space) = (ValueReader::new(bytes), engine.space());
    let mut number = || values.read()?.as_int8().map(i64::cast_unsigned);
    space.set_register(ControlRegister::PostgresVersion, number()?)?;
    space.set_register(ControlRegister::BootstrapChecksum, number()?)?;
    space.raise_reserved_limit(ReservedIdKind::Oid, number()?)?;
    space.set_register(ControlRegister::CatalogVersion, CATALOG_VERSION)?;
    crate::version::sync_postgres_version(engine)?;
    run_in_transaction(engine, |txn| {
        while !values.is_empty() {
            let (database, oid, count) =
                (values.read()?.as_oid()?, values.read()?.as_oid()?, values.read()?.as_int8()?);
            let table = exported_tables()
                .find(|table| table.oid == oid)
                .ok_or_else(|| PgError::internal("unknown catalog"))?;
            let rows = (0..count).map(|_| (0..table.desc.len()).map(|_| values.read()).collect());
            write_catalog(engine, txn, database, table, &rows.collect::<PgResult<Vec<Vec<Datum>>>>()?)?;
        }
        Ok(())
    })
}

fn exported_tables() -> impl Iterator<Item = &'static SystemCatalog> {
    system_catalogs().iter().chain(feature_tables())
}
