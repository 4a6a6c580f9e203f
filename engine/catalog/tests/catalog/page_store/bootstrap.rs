//! Tests that bootstrap writes the initial data to every database, even if it is interrupted at any point.

use super::*;
use redoubt_buffer::ControlRegister;
use redoubt_catalog::index_oids as index;
use redoubt_catalog::rows::CATALOGS;
use redoubt_catalog::rows::{PgCast, PgProc, PgRewrite};
use redoubt_catalog::{MemoryCatalog, POSTGRES, Store, TEMPLATE0, TEMPLATE1, system_catalog};
use std::time::{Duration, Instant};

/// All rows of all catalogs, one line each, sorted.
fn dump_catalog_rows(store: &dyn Store) -> Vec<String> {
    let mut lines = Vec::new();
    for catalog in CATALOGS {
        let catalog = system_catalog(catalog.oid).unwrap();
        store
            .scan(catalog, &mut |_, row| {
                lines.push(format!("{} {row:?}", catalog.name));
                Ok(())
            })
            .unwrap();
    }
    lines.sort();
    lines
}

fn assert_has_initial_data(server: &Server) {
    let expect = dump_catalog_rows(&MemoryCatalog::new());
    for database in [TEMPLATE1, TEMPLATE0, POSTGRES] {
        let mut session = server.connect(database);
        session.begin(Isolation::ReadCommitted);
        session.run_read(|store| {
            let found = dump_catalog_rows(store);
            assert_eq!(found.len(), expect.len());
            for (found, expect) in found.iter().zip(&expect) {
                assert_eq!(found, expect);
            }
            assert_indexes_agree(store);
        });
        session.abort();
    }
}

#[test]
fn every_database_has_the_initial_data() {
    let started = Instant::now();
    let server = Server::new();
    let (elapsed, log_bytes) = (started.elapsed(), server.volume.log_bytes());
    println!("bootstrap took {elapsed:?} and {log_bytes} bytes of log");
    assert!(elapsed < Duration::from_secs(2), "{elapsed:?}");
    assert_has_initial_data(&server);
    server.volume.assert_pool_matches(server.engine.pool());
}

#[test]
fn catalogs_are_rebuilt_from_the_log_alone() {
    let server = Server::new();
    assert_has_initial_data(&server.crash_and_restart());
}

#[test]
fn an_interrupted_bootstrap_starts_over() {
    let (engine, volume) = Engine::in_memory().unwrap();
    bootstrap(&engine).unwrap();
    let cpls = volume.consistency_points();
    let whole = cpls.len();
    // Crash while writing the rows, while copying the databases, and before each of the commit, the checksum and the
    // version.
    for at in [whole / 5, whole / 2, whole - 4, whole - 3, whole - 2] {
        assert_has_initial_data(&Server::open(volume.simulate_crash(cpls[at])));
    }
}

#[test]
fn unsupported_catalog_version_is_rejected() {
    let (engine, _) = Engine::in_memory().unwrap();
    bootstrap(&engine).unwrap();
    let register = redoubt_buffer::ControlRegister::CatalogVersion;
    engine.space().set_register(register, redoubt_catalog::CATALOG_VERSION + 1).unwrap();
    let error = bootstrap(&engine).unwrap_err();
    assert!(error.message().starts_with("the catalogs are of version"), "{error}");
    assert!(redoubt_catalog::postgres_version(&engine).is_err(), "a standby does not follow it either");
}

/// Removes built-in objects from a database and changes a view, as if an earlier release had created it.
fn simulate_earlier_release(server: &Server, database: Oid) {
    server.connect(database).run_and_commit(|ddl| {
        let view = |name| ddl.catalog_view().relation_by_name(11, name).unwrap().unwrap();
        ddl.drop_objects(&[ObjectAddress::relation(view("pg_tables").oid)], DeletionBehavior::Cascade)
            .unwrap();
        let rule = view("pg_views").rules[0].oid;
        ddl.update_by_oid::<PgRewrite>(index::REWRITE_OID, rule, |row| row.ev_action = "SELECT".into())
            .unwrap();
        let (id, row) = ddl.find_by_oid::<PgProc>(index::PROC_OID, LOWER_FUNCTION_OID).unwrap();
        ddl.remove(id, &row).unwrap();
    });
}

/// `pg_proc.oid` of `lower(text)`.
const LOWER_FUNCTION_OID: Oid = 870;

#[test]
fn new_initial_data_is_applied_to_every_database() {
    let server = Server::new();
    [TEMPLATE1, TEMPLATE0, POSTGRES]
        .into_iter()
        .for_each(|database| simulate_earlier_release(&server, database));
    // While the checksum is the same, nothing is compared or written.
    let before = server.volume.log_bytes();
    bootstrap(&server.engine).unwrap();
    assert_eq!(server.volume.log_bytes(), before);

    server.engine.space().set_register(ControlRegister::BootstrapChecksum, 0).unwrap();
    let upgraded = server.crash_and_restart();
    assert_has_initial_data(&upgraded);
    let cpls = upgraded.volume.consistency_points();
    assert_has_initial_data(&Server::open(upgraded.volume.simulate_crash(cpls[cpls.len() - 10])));
}

#[test]
fn user_changes_survive_an_initial_data_update() {
    let server = Server::new();
    let all_rows = |server: &Server| {
        let mut session = server.connect(POSTGRES);
        session.begin(Isolation::ReadCommitted);
        session.run_read(|store| dump_catalog_rows(store))
    };
    server.connect(POSTGRES).run_and_commit(|ddl| {
        for name in ["public", "information_schema"] {
            let schema = ddl.catalog_view().namespace_by_name(name).unwrap().unwrap().oid;
            ddl.drop_objects(&[ObjectAddress::new(class::NAMESPACE, schema)], DeletionBehavior::Cascade)
                .unwrap();
        }
        ddl.update_by_oid::<PgProc>(index::PROC_OID, LOWER_FUNCTION_OID, |row| row.procost = 7.0).unwrap();
        // A user-defined cast for the same types as a built-in cast.
        let by_oid = system_catalog(class::CAST).unwrap().oid_index().unwrap().oid;
        let cast = ddl.catalog_view().cast(20, 21).unwrap().unwrap().oid;
        ddl.update_by_oid::<PgCast>(by_oid, cast, |row| row.oid = 20_000).unwrap();
    });
    let before = all_rows(&server);
    server.engine.space().set_register(ControlRegister::BootstrapChecksum, 0).unwrap();
    assert!(all_rows(&server.crash_and_restart()) == before);
}
