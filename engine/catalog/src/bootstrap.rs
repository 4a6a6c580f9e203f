//! Creates the catalogs of a new volume: loads the initial data into `template1`, then copies it to `template0` and
//! `postgres`.

use crate::database_storage::copy_system_relations;
use crate::feature_tables::feature_tables;
use crate::initial_data;
use crate::page_index;
use crate::storage_numbers::{POSTGRES, TEMPLATE0, TEMPLATE1, system_rel_node};
use crate::system::{SystemCatalog, system_catalogs};
use redoubt_access::{Engine, InsertOptions, TableId, form_tuple};
use redoubt_buffer::{ControlRegister, RelKey};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_txn::{Isolation, Txn};

/// The catalog version that a binary must support to write a volume or to replicate from its writer. A binary refuses
/// to open a volume with a later version. Changes to the initial data do not need a new version.
pub const CATALOG_VERSION: u64 = 7;
/// The oldest catalog version that this binary can open. Volumes up to format 4 have this version. The catalog layout
/// has not changed since. The version was raised because the binaries that wrote those volumes would misread the data
/// that is written now.
pub(crate) const OLDEST_CATALOG_VERSION: u64 = 3;

/// Creates the catalogs if the volume has none. Otherwise, updates them if the initial data has changed. A new volume
/// gets the PostgreSQL version that this process is set to. For an existing volume, the process switches to the
/// volume's version.
///
/// This runs as one transaction: after a crash it is either complete or leaves nothing behind.
///
/// # Errors
/// `XX001` if the catalogs have an unsupported version. Also fails if a page cannot be read or written.
pub fn bootstrap(engine: &Engine) -> PgResult<()> {
    if (OLDEST_CATALOG_VERSION..CATALOG_VERSION)
        .contains(&engine.space().control_register_value(ControlRegister::CatalogVersion))
    {
        engine.space().set_register(ControlRegister::CatalogVersion, CATALOG_VERSION)?;
    }
    crate::version::sync_postgres_version(engine)?;
    match engine.space().control_register_value(ControlRegister::CatalogVersion) {
        CATALOG_VERSION
            if engine.space().control_register_value(ControlRegister::BootstrapChecksum)
                == initial_data::initial_data_checksum() =>
        {
            return Ok(());
        }
        CATALOG_VERSION => return write_initial_data(engine, crate::upgrade::upgrade),
        _ => {}
    }
    engine.free_dead_storage()?;
    // The sweep has just removed anything that an unfinished bootstrap created. If `pg_class` exists, the catalogs are
    // complete and only the version remains to be written.
    let pg_class = RelKey::main(system_rel_node(TEMPLATE1, 1259));
    if engine.space().relation(pg_class)?.is_none() {
        write_initial_data(engine, write_catalogs)?;
    }
    engine.space().set_register(ControlRegister::CatalogVersion, CATALOG_VERSION)
}

/// Runs `write` as one transaction, then records that the catalogs match this binary's initial data.
fn write_initial_data(engine: &Engine, write: fn(&Engine, &Txn) -> PgResult<()>) -> PgResult<()> {
    run_in_transaction(engine, |txn| write(engine, txn).and_then(|()| txn.record_catalog_change()))?;
    engine.space().set_register(ControlRegister::BootstrapChecksum, initial_data::initial_data_checksum())
}

/// Runs `work` as one transaction without a session.
pub(crate) fn run_in_transaction(engine: &Engine, work: impl FnOnce(&Txn) -> PgResult<()>) -> PgResult<()> {
    let backend = engine.txns().connect(0);
    let txn = engine.txns().begin(&backend, Isolation::ReadCommitted);
    let end = work(&txn).and_then(|()| txn.commit());
    drop(txn);
    engine.txns().disconnect(&backend);
    // Wait for durability, because snapshots see only durable commits.
    engine.pool().wait_durable(end?)
}

fn write_catalogs(engine: &Engine, txn: &Txn) -> PgResult<()> {
    for catalog in system_catalogs().iter().chain(feature_tables()) {
        let database = if catalog.shared { 0 } else { TEMPLATE1 };
        write_catalog(engine, txn, database, catalog, &initial_data::initial_rows(&catalog.columns))?;
    }
    copy_system_relations(engine, txn, TEMPLATE1, TEMPLATE0)?;
    copy_system_relations(engine, txn, TEMPLATE1, POSTGRES)
}

/// Creates a catalog and its indexes. Shared catalogs belong to database 0.
pub(crate) fn write_catalog(
    engine: &Engine,
    txn: &Txn,
    database: Oid,
    catalog: &'static SystemCatalog,
    rows: &[Vec<Datum>],
) -> PgResult<()> {
    let table = TableId { database, relation: catalog.oid };
    let heap = engine.create_heap(system_rel_node(database, catalog.oid), table, txn.xid()?)?;
    let mut tuples = Vec::with_capacity(rows.len());
    for row in rows {
        let mut tuple = Vec::new();
        form_tuple(&catalog.desc, row, &mut tuple)?;
        tuples.push(tuple);
    }
    let mut tids = Vec::with_capacity(rows.len());
    heap.multi_insert(txn, &mut tuples, InsertOptions::default(), &mut tids)?;
    page_index::build_indexes(engine, database, catalog, rows, &tids, txn.xid()?)
}
