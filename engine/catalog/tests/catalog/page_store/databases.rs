//! Tests that databases are isolated from each other, and that a new one is a copy of its template.

use super::*;
use redoubt_catalog::{POSTGRES, TEMPLATE1, copy_database, drop_database_storage};

fn new_database(name: &str, template: Oid) -> NewDatabase {
    NewDatabase {
        name: name.into(),
        owner: SUPERUSER,
        template,
        connection_limit: -1,
        is_template: false,
        allow_connections: true,
    }
}

fn create_database(session: &mut Session<'_>, name: &str, template: Oid) -> Oid {
    session.begin(Isolation::ReadCommitted);
    let snapshot = session.txn().latest_snapshot().unwrap();
    let store = session.store(&snapshot);
    let oid = Ddl::new(&store, SEARCH_PATH).create_database(&new_database(name, template)).unwrap();
    copy_database(&store, template, oid).unwrap();
    session.commit();
    oid
}

#[test]
fn databases_are_isolated() {
    let server = Server::new();
    let (mut one, mut two) = (server.connect(POSTGRES), server.connect(TEMPLATE1));
    one.run_and_commit(|ddl| create_table(ddl, "t"));
    assert!(one.find_table("t").is_some() && two.find_table("t").is_none());
    let role = one.run_and_commit(|ddl| ddl.create_role(&NewRole::new("shared")).unwrap());
    two.begin(Isolation::ReadCommitted);
    two.run_read(|store| {
        use redoubt_catalog::WriteStore;
        assert_eq!(store.view().role_by_name("shared").unwrap().unwrap().oid, role);
    });
}

#[test]
fn a_new_database_is_a_copy_with_pages_of_its_own() {
    let server = Server::new();
    let mut postgres = server.connect(POSTGRES);
    let table = postgres.run_and_commit(|ddl| create_table(ddl, "t"));
    let oid = create_database(&mut postgres, "d", POSTGRES);
    let mut d = server.connect(oid);
    let (old, new) = (postgres.find_table("t").unwrap(), d.find_table("t").unwrap());
    assert_eq!((old.oid, new.oid), (table, table));
    assert_ne!(old.node, new.node);
    postgres.run_and_commit(|ddl| drop_table(ddl, table));
    d.run_and_commit(|ddl| {
        create_table(ddl, "own");
    });
    assert!(postgres.find_table("t").is_none() && postgres.find_table("own").is_none());
    assert!(d.find_table("t").is_some() && d.find_table("own").is_some());

    let after = server.crash_and_restart();
    let mut d = after.connect(oid);
    assert!(d.find_table("t").is_some() && d.find_table("own").is_some());
}

#[test]
fn aborted_or_dropped_database_frees_its_pages() {
    let server = Server::new();
    let relations = || server.engine.space().relation_keys().len();
    let before = relations();
    let mut postgres = server.connect(POSTGRES);
    postgres.begin(Isolation::ReadCommitted);
    let snapshot = postgres.txn().latest_snapshot().unwrap();
    let store = postgres.store(&snapshot);
    let oid = Ddl::new(&store, SEARCH_PATH).create_database(&new_database("d", TEMPLATE1)).unwrap();
    copy_database(&store, TEMPLATE1, oid).unwrap();
    drop(store);
    drop(snapshot);
    postgres.abort();
    server.engine.free_dead_storage().unwrap();
    assert_eq!(relations(), before);

    let oid = create_database(&mut postgres, "d", TEMPLATE1);
    assert!(relations() > before);
    postgres.begin(Isolation::ReadCommitted);
    let snapshot = postgres.txn().latest_snapshot().unwrap();
    let store = postgres.store(&snapshot);
    Ddl::new(&store, SEARCH_PATH).drop_database(oid).unwrap();
    drop_database_storage(&store, oid).unwrap();
    // The pages are retained while a snapshot from before the drop exists.
    drop(store);
    drop(snapshot);
    postgres.commit();
    server.engine.free_dead_storage().unwrap();
    assert_eq!(relations(), before);
}

#[test]
fn oids_wrap_around_and_skip_those_in_use() {
    let server = Server::new();
    let mut session = server.connect(POSTGRES);
    let gap = session.run_and_commit(|ddl| ddl.allocate_oid().unwrap());
    let dropped = session.run_and_commit(|ddl| ddl.allocate_oid().unwrap());
    let listed = redoubt_access::sequence_list::ListedSequence {
        node: redoubt_buffer::RelNode(dropped),
        table: redoubt_access::TableId { database: POSTGRES, relation: dropped },
        increment: 1,
    };
    redoubt_access::sequence_list::set_entry(server.engine.space(), 0, listed).unwrap();
    let table = session.run_and_commit(|ddl| create_table(ddl, "old"));
    let role = session.run_and_commit(|ddl| ddl.create_role(&NewRole::new("old")).unwrap());
    let database = create_database(&mut session, "old", POSTGRES);
    let elsewhere = server.connect(database).run_and_commit(|ddl| create_table(ddl, "elsewhere"));
    server
        .engine
        .space()
        .raise_reserved_limit(redoubt_buffer::ReservedIdKind::Oid, u64::from(Oid::MAX) - 8192)
        .unwrap();

    let server = server.crash_and_restart();
    let mut session = server.connect(POSTGRES);
    assert!(session.run_and_commit(|ddl| create_table(ddl, "high")) > 1 << 31);
    let given: Vec<Oid> =
        session.run_and_commit(|ddl| (0..8200).map(|_| ddl.allocate_oid().unwrap()).collect());
    assert_eq!(given.iter().min(), Some(&gap));
    // The table's row type and array type have the next two OIDs.
    let in_use = [table, table + 1, table + 2, role, database, database + 511, elsewhere, dropped];
    assert!(in_use.iter().all(|oid| !given.contains(oid)), "{:?}", &given[8180..]);

    server.engine.space().raise_reserved_limit(redoubt_buffer::ReservedIdKind::Oid, (2 << 32) - 5).unwrap();
    let server = server.crash_and_restart();
    let copy = create_database(&mut server.connect(POSTGRES), "new", database);
    assert!((elsewhere + 1..elsewhere + 5).contains(&copy));
    let mut session = server.connect(copy);
    session.run_and_commit(|ddl| create_table(ddl, "new"));
    assert!(["old", "elsewhere", "new"].iter().all(|name| session.find_table(name).is_some()));
}
