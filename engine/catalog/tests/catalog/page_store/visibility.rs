//! Tests of when catalog changes become visible to each session.

use super::*;
use redoubt_catalog::{POSTGRES, WriteStore};
use redoubt_error::code;

#[test]
fn others_see_a_table_after_its_commit() {
    let server = Server::new();
    let (mut a, mut b) = (server.connect(POSTGRES), server.connect(POSTGRES));
    assert!(b.find_table("t").is_none(), "this answer is cached now");
    a.begin(Isolation::ReadCommitted);
    let oid = a.run_ddl(|ddl| create_table(ddl, "t"));
    assert_eq!(a.find_table("t").unwrap().oid, oid, "its own transaction sees it");
    assert!(b.find_table("t").is_none());
    b.begin(Isolation::RepeatableRead);
    assert!(b.find_table("t").is_none());
    a.commit();
    assert!(b.find_table("t").is_none(), "an older snapshot still does not");
    b.abort();
    assert_eq!(b.find_table("t").unwrap().oid, oid);
    assert_eq!(a.find_table("t").unwrap().oid, oid);
}

#[test]
fn an_aborted_table_leaves_no_trace() {
    let server = Server::new();
    let (mut a, mut b) = (server.connect(POSTGRES), server.connect(POSTGRES));
    a.begin(Isolation::ReadCommitted);
    let oid = a.run_ddl(|ddl| create_table(ddl, "t"));
    let node = a.find_table("t").unwrap().node;
    a.abort();
    assert!(a.find_table("t").is_none() && b.find_table("t").is_none());
    assert_eq!(server.engine.free_dead_storage().unwrap(), 1);
    let key = redoubt_buffer::RelKey::main(node);
    assert!(server.engine.space().relation(key).unwrap().is_none());
    let again = a.run_and_commit(|ddl| create_table(ddl, "t"));
    assert_ne!(again, oid, "no OID is given out twice");
}

#[test]
fn rollback_to_savepoint_undoes_catalog_changes() {
    let server = Server::new();
    let (mut a, mut b) = (server.connect(POSTGRES), server.connect(POSTGRES));
    a.begin(Isolation::ReadCommitted);
    let kept = a.run_ddl(|ddl| create_table(ddl, "kept"));
    a.txn().begin_sub().unwrap();
    a.run_ddl(|ddl| {
        create_table(ddl, "gone");
        ddl.rename_relation(kept, "renamed").unwrap();
    });
    assert!(
        a.find_table("gone").is_some() && a.find_table("renamed").is_some() && a.find_table("kept").is_none()
    );
    a.txn().abort_sub();
    a.catalog.on_savepoint_rollback();
    assert!(
        a.find_table("gone").is_none() && a.find_table("renamed").is_none() && a.find_table("kept").is_some()
    );
    a.commit();
    assert!(b.find_table("gone").is_none() && b.find_table("kept").is_some());
}

#[test]
fn others_see_a_drop_after_its_commit() {
    let server = Server::new();
    let (mut a, mut b) = (server.connect(POSTGRES), server.connect(POSTGRES));
    let oid = a.run_and_commit(|ddl| create_table(ddl, "t"));
    assert!(b.find_table("t").is_some());
    a.begin(Isolation::ReadCommitted);
    a.run_ddl(|ddl| drop_table(ddl, oid));
    assert!(a.find_table("t").is_none() && b.find_table("t").is_some());
    a.abort();
    assert!(a.find_table("t").is_some() && b.find_table("t").is_some());
    a.run_and_commit(|ddl| drop_table(ddl, oid));
    assert!(a.find_table("t").is_none() && b.find_table("t").is_none());
}

#[test]
fn one_transaction_can_update_a_row_repeatedly() {
    let server = Server::new();
    let mut a = server.connect(POSTGRES);
    a.begin(Isolation::ReadCommitted);
    let oid = a.run_ddl(|ddl| create_table(ddl, "t"));
    for n in 0..20 {
        a.run_ddl(|ddl| {
            ddl.rename_relation(oid, &format!("t{n}")).unwrap();
            ddl.add_column(oid, &NewColumn::new(format!("c{n}"), t::INT4, -1, 0)).unwrap();
        });
        assert_eq!(a.find_table(&format!("t{n}")).unwrap().desc.len(), 3 + n);
    }
    a.commit();
    let mut b = server.connect(POSTGRES);
    assert_eq!(b.find_table("t19").unwrap().desc.len(), 22);
    assert!(b.find_table("t18").is_none());
}

#[test]
fn concurrent_update_of_a_row_fails() {
    let server = Server::new();
    let (mut a, mut b) = (server.connect(POSTGRES), server.connect(POSTGRES));
    let oid = a.run_and_commit(|ddl| create_table(ddl, "t"));
    b.begin(Isolation::ReadCommitted);
    let snapshot = b.txn().latest_snapshot().unwrap();
    a.run_and_commit(|ddl| ddl.rename_relation(oid, "a").unwrap());
    // Without the table lock, b still uses its earlier snapshot.
    let error = Ddl::new(&b.store(&snapshot), SEARCH_PATH).rename_relation(oid, "b").unwrap_err();
    assert_eq!((error.code(), error.message()), (code::INTERNAL_ERROR, "tuple concurrently updated"));
    b.abort();
    assert!(b.find_table("a").is_some());
}

#[test]
fn committed_changes_survive_a_crash() {
    let server = Server::new();
    let mut a = server.connect(POSTGRES);
    let oid = a.run_and_commit(|ddl| create_table(ddl, "kept"));
    a.begin(Isolation::ReadCommitted);
    a.run_ddl(|ddl| create_table(ddl, "lost"));
    let after = server.crash_and_restart();
    let mut b = after.connect(POSTGRES);
    assert_eq!(b.find_table("kept").unwrap().oid, oid);
    assert!(b.find_table("lost").is_none());
    let next = b.run_and_commit(|ddl| create_table(ddl, "lost"));
    assert!(next > oid + 6, "OIDs of the crashed transaction are not given out again");
    b.begin(Isolation::ReadCommitted);
    b.run_read(|store| assert_eq!(store.view().relation_by_oid(oid).unwrap().unwrap().desc.len(), 2));
}

#[test]
fn concurrent_create_with_the_same_name_fails() {
    let server = Server::new();
    let (mut a, mut b) = (server.connect(POSTGRES), server.connect(POSTGRES));
    b.begin(Isolation::ReadCommitted);
    let snapshot = b.txn().latest_snapshot().unwrap();
    a.run_and_commit(|ddl| create_table(ddl, "t"));
    // b's snapshot predates the commit, so only the unique index can detect the conflict.
    let error =
        Ddl::new(&b.store(&snapshot), SEARCH_PATH).create_relation(&table_definition("t")).unwrap_err();
    assert_eq!(error.code(), code::UNIQUE_VIOLATION);
    assert_eq!(
        error.message(),
        "duplicate key value violates unique constraint \"pg_type_typname_nsp_index\""
    );
    assert_eq!(
        error.fields().detail.as_deref(),
        Some("Key (typname, typnamespace)=(t, 2200) already exists.")
    );
    b.abort();
    let error = b.run_failing(|ddl| ddl.create_relation(&table_definition("t")));
    assert_eq!(error.message(), "relation \"t\" already exists");
}

#[test]
fn catalogs_are_consistent_after_a_crash_at_any_point() {
    let server = Server::new();
    let before = server.volume.consistency_points().len();
    let mut a = server.connect(POSTGRES);
    let mut oids = Vec::new();
    for n in 0..12 {
        oids.push(a.run_and_commit(|ddl| {
            create_table(ddl, &format!("table_with_a_long_name_so_that_pages_fill_{n}"))
        }));
        if n % 3 == 2 {
            a.run_and_commit(|ddl| drop_table(ddl, oids[n - 1]));
        }
        a.begin(Isolation::ReadCommitted);
        a.run_ddl(|ddl| create_table(ddl, "gone"));
        a.abort();
    }
    let cpls = server.volume.consistency_points();
    for at in (before..cpls.len()).step_by((cpls.len() - before) / 25) {
        let after = Server::open(server.volume.simulate_crash(cpls[at]));
        after.engine.free_dead_storage().unwrap();
        let mut b = after.connect(POSTGRES);
        b.begin(Isolation::ReadCommitted);
        b.run_read(|store| {
            assert_indexes_agree(store);
            let view = store.view();
            let tables: Vec<redoubt_catalog::rows::PgClass> = view.scan().unwrap();
            for row in tables.iter().filter(|row| row.oid >= 16384) {
                let table = view.relation_by_name(PUBLIC_SCHEMA, &row.relname).unwrap().unwrap();
                assert_eq!((table.oid, table.desc.len()), (row.oid, 2));
                let key = redoubt_buffer::RelKey::main(table.node);
                assert!(after.engine.space().relation(key).unwrap().is_some(), "a table has its storage");
            }
        });
    }
}
