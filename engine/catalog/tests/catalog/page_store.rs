//! Tests of page-backed catalogs on an in-memory volume: bootstrap, DDL visibility, caches, databases and crashes.

mod bootstrap;
mod caches;
mod databases;
mod visibility;

use redoubt_access::Engine;
use redoubt_buffer::MemVolume;
use redoubt_catalog::ddl::*;
use redoubt_catalog::{Catalog, PageStore, RelKind, Relation, SessionCatalog, bootstrap};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, types as t};
use redoubt_txn::{Backend, Isolation, Snapshot, Txn};
use std::sync::Arc;

const SUPERUSER: Oid = 10;
const PUBLIC_SCHEMA: Oid = 2200;
const SEARCH_PATH: &[Oid] = &[PUBLIC_SCHEMA];

/// A test instance: an engine and its catalog caches.
struct Server {
    engine: Arc<Engine>,
    volume: MemVolume,
    catalog: Arc<Catalog>,
}

impl Server {
    /// Starts a server on a new, bootstrapped volume.
    fn new() -> Server {
        let (engine, volume) = Engine::in_memory().unwrap();
        bootstrap(&engine).unwrap();
        Server { engine, volume, catalog: Catalog::new() }
    }

    /// Simulates a crash, and starts a new server on the resulting volume.
    fn crash_and_restart(&self) -> Server {
        let last = *self.volume.consistency_points().last().unwrap();
        Server::open(self.volume.simulate_crash(last))
    }

    fn open(volume: MemVolume) -> Server {
        let engine = Engine::open(Arc::new(volume.clone()), 1024, 1).unwrap();
        bootstrap(&engine).unwrap();
        Server { engine, volume, catalog: Catalog::new() }
    }

    fn connect(&self, database: Oid) -> Session<'_> {
        let backend = self.engine.txns().connect(0);
        Session { server: self, backend, catalog: self.catalog.new_session(database), txn: None }
    }
}

/// A test connection that uses the catalogs as the session layer does.
struct Session<'s> {
    server: &'s Server,
    backend: Arc<Backend>,
    catalog: SessionCatalog,
    txn: Option<Txn>,
}

impl Session<'_> {
    fn begin(&mut self, isolation: Isolation) {
        self.txn = Some(self.server.engine.txns().begin(&self.backend, isolation));
    }

    fn txn(&self) -> &Txn {
        self.txn.as_ref().expect("a transaction is open")
    }

    fn store(&self, snapshot: &Snapshot) -> PageStore<'_> {
        PageStore::new(&self.server.engine, &self.server.catalog, &self.catalog, self.txn(), snapshot)
    }

    /// Runs a statement that reads.
    fn run_read<R>(&self, statement: impl FnOnce(&PageStore<'_>) -> R) -> R {
        let snapshot = self.txn().statement_snapshot().unwrap();
        statement(&self.store(&snapshot))
    }

    /// Runs a statement that changes the catalogs.
    fn run_ddl<R>(&self, statement: impl FnOnce(&Ddl<'_>) -> R) -> R {
        let snapshot = self.txn().latest_snapshot().unwrap();
        statement(&Ddl::new(&self.store(&snapshot), SEARCH_PATH))
    }

    fn commit(&mut self) {
        let txn = self.txn.take().unwrap();
        let pending = self.catalog.begin_commit();
        let lsn = txn.commit().unwrap();
        if let Some(pending) = pending {
            pending.mark_committed(lsn);
        }
        self.catalog.on_transaction_end();
    }

    fn abort(&mut self) {
        self.txn.take().unwrap().abort();
        self.catalog.on_transaction_end();
    }

    /// Runs one statement in its own transaction and commits.
    fn run_and_commit<R>(&mut self, statement: impl FnOnce(&Ddl<'_>) -> R) -> R {
        self.begin(Isolation::ReadCommitted);
        let result = self.run_ddl(statement);
        self.commit();
        result
    }

    /// Runs one statement, which must fail, in its own transaction and aborts.
    fn run_failing<R>(&mut self, statement: impl FnOnce(&Ddl<'_>) -> PgResult<R>) -> PgError {
        self.begin(Isolation::ReadCommitted);
        let result = self.run_ddl(statement);
        self.abort();
        match result {
            Ok(_) => panic!("the statement should have failed"),
            Err(error) => error,
        }
    }

    /// Looks up a table in `public`, in the open transaction or else in a new one.
    fn find_table(&mut self, name: &str) -> Option<Arc<Relation>> {
        let own = self.txn.is_none();
        if own {
            self.begin(Isolation::ReadCommitted);
        }
        let found = self.run_read(|store| {
            use redoubt_catalog::WriteStore;
            store.view().relation_by_name(PUBLIC_SCHEMA, name).unwrap()
        });
        if own {
            self.abort();
        }
        found
    }
}

/// Returns the definition of a table, as for `CREATE TABLE name (a int, b text)`.
fn table_definition(name: &str) -> NewRelation {
    let columns = vec![NewColumn::new("a", t::INT4, -1, 0), NewColumn::new("b", t::TEXT, -1, 100)];
    NewRelation { columns, ..NewRelation::new(RelKind::Table, PUBLIC_SCHEMA, name, SUPERUSER) }
}

/// Asserts that every index of every catalog finds exactly the rows that a scan of the catalog returns.
fn assert_indexes_agree(store: &PageStore<'_>) {
    use redoubt_catalog::Store;
    for catalog in redoubt_catalog::system_catalogs() {
        let mut expect = Vec::new();
        let collect = |rows: &mut Vec<String>, id, row: &[_]| {
            rows.push(format!("{id:?} {row:?}"));
            Ok(())
        };
        store.scan(catalog, &mut |id, row| collect(&mut expect, id, row)).unwrap();
        expect.sort();
        for index in &catalog.indexes {
            let mut found = Vec::new();
            store.probe(index, &[], &mut |id, row| collect(&mut found, id, row)).unwrap();
            found.sort();
            assert!(found == expect, "{} and {} differ", index.name, catalog.name);
        }
    }
}

fn create_table(ddl: &Ddl<'_>, name: &str) -> Oid {
    ddl.create_relation(&table_definition(name)).unwrap()
}

fn drop_table(ddl: &Ddl<'_>, oid: Oid) {
    ddl.drop_objects(&[ObjectAddress::relation(oid)], DeletionBehavior::Cascade).unwrap();
}
