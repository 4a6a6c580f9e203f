//! One statement's way to catalogs and tables: a snapshot, the catalogs under it, the environment.

mod relations;

use crate::env::StatementEnv;
use crate::facts::{SessionFacts, Users};
use crate::transaction::Transaction;
use redoubt_analyze::{AnalyzeContext, Params};
use redoubt_catalog::acl::{AclObject, Privileges};
use redoubt_catalog::{CatalogState, CatalogView, PageStore};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ExecContext, Storage};
use redoubt_functions::{Env, Oid};
use redoubt_page::Lsn;
use redoubt_txn::{Isolation, Snapshot};
use std::cell::RefCell;
use std::sync::Arc;

/// `pg_namespace.oid` of `pg_catalog`.
pub const PG_CATALOG: Oid = 11;
/// What a session calls its own temporary schema.
pub const PG_TEMP: &str = "pg_temp";

/// Everything that a statement reads through; borrowed from the session while it runs.
pub struct StatementScope<'a> {
    /// The transaction that it belongs to.
    pub tx: Transaction<'a>,
    /// Catalogs are read as of now, whatever the isolation level: an older state of them with the
    /// transaction's own changes on top would contradict itself. Each lock on a relation brings them up to date.
    store: PageStore<'a>,
    /// The catalogs as they were at first. A running plan's functions go by these, as the plan does.
    first_store: PageStore<'a>,
    /// Rows are read as of this.
    pub snapshot: Snapshot,
    /// The schemas that unqualified names are looked up in, in order.
    pub path: Vec<Oid>,
    /// The `search_path` and the role that the path was worked out for.
    path_for: (Arc<[String]>, Oid),
    /// The functions in SQL that it has called, each with the role of the first call.
    called: RefCell<Vec<(Oid, Oid)>>,
    /// What its functions keep between calls.
    pub(crate) cache: redoubt_functions::extension::StatementCache,
    /// Where unqualified new objects go.
    creation: Creation,
    /// The session's temporary schema, if it has one.
    pub(crate) temporary_schema: Option<Oid>,
    /// It plans a constraint's query, which leaves out a half-detached partition at any isolation level.
    pub(crate) for_constraint: bool,
    /// Its queries look for rows that violate constraints, so the planner may not take those for true.
    pub validates: bool,
}

/// The first schema that `search_path` names.
#[derive(Clone, Copy)]
enum Creation {
    Nowhere,
    Schema(Oid),
    /// `pg_temp`, which may not be there yet.
    Temporary,
}

/// The search path as it was last worked out. It holds while what it was made of does.
pub(crate) struct KnownPath {
    made_of: PathInputs,
    path: Vec<Oid>,
    creation: Creation,
    temporary_schema: Option<Oid>,
}

struct PathInputs {
    catalogs: CatalogState,
    setting: Arc<[String]>,
    users: Users,
    temporary_name: Option<Arc<str>>,
    schema_in_making: Option<Oid>,
}

impl PathInputs {
    /// Whether they are those of now.
    #[inline]
    fn hold(&self, tx: &Transaction<'_>, catalogs: CatalogState) -> bool {
        let users = tx.facts.users.borrow();
        self.catalogs == catalogs
            && is_same(&self.setting, tx.settings.borrow().search_path())
            && (self.users.user_oid, self.users.superuser) == (users.user_oid, users.superuser)
            && is_same(&self.users.current_user, &users.current_user)
            && self.temporary_name == tx.state.temporary.schema_name()
            && self.schema_in_making == tx.state.schema_in_making.get()
    }
}

/// Equality that looks at the addresses first.
#[inline]
fn is_same<T: PartialEq + ?Sized>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

impl<'a> StatementScope<'a> {
    /// As of a snapshot. The session must be in a transaction.
    pub fn new(tx: Transaction<'a>, snapshot: Snapshot) -> PgResult<StatementScope<'a>> {
        let txn = tx.txn();
        let is_enough = txn.isolation() == Isolation::ReadCommitted && txn.is_latest(&snapshot);
        let catalog_snapshot = if is_enough { None } else { Some(txn.latest_snapshot()?) };
        StatementScope::with(tx, snapshot, catalog_snapshot)
    }

    /// Without a snapshot of their own, the catalogs are read by that of the rows.
    fn with(
        tx: Transaction<'a>,
        snapshot: Snapshot,
        catalog_snapshot: Option<Snapshot>,
    ) -> PgResult<StatementScope<'a>> {
        let store = PageStore::new(
            &tx.facts.shared.engine,
            &tx.facts.shared.catalog,
            tx.catalog,
            tx.txn(),
            catalog_snapshot.as_ref().unwrap_or(&snapshot),
        );
        let catalogs = tx.catalog.view_of(&store, store.lsn()).state();
        if let Some(known) = &*tx.state.path.borrow()
            && catalogs.is_some_and(|now| known.made_of.hold(&tx, now))
        {
            return Ok(StatementScope::over(
                tx,
                snapshot,
                store,
                known.path.to_vec(),
                known.creation,
                known.temporary_schema,
            ));
        }
        let mut scope = StatementScope::over(tx, snapshot, store, Vec::new(), Creation::Nowhere, None);
        scope.set_path()?;
        Ok(scope)
    }

    #[inline(always)]
    fn over(
        tx: Transaction<'a>,
        snapshot: Snapshot,
        store: PageStore<'a>,
        path: Vec<Oid>,
        creation: Creation,
        temporary_schema: Option<Oid>,
    ) -> Self {
        StatementScope {
            tx,
            store: store.following_locks(),
            first_store: store,
            snapshot,
            path,
            path_for: (tx.settings.search_path(), tx.facts.user_oid()),
            called: RefCell::default(),
            cache: Default::default(),
            creation,
            temporary_schema,
            for_constraint: false,
            validates: false,
        }
    }

    /// What was committed up to here is seen in the catalogs.
    pub fn catalog_seen(&self) -> Lsn {
        self.store.lsn()
    }

    /// As of now: what a new statement sees.
    pub fn current(tx: Transaction<'a>) -> PgResult<StatementScope<'a>> {
        let snapshot = tx.before_snapshot().statement_snapshot()?;
        match tx.txn().isolation() {
            // The statement's snapshot is the latest there is.
            Isolation::ReadCommitted => StatementScope::with(tx, snapshot, None),
            Isolation::RepeatableRead | Isolation::Serializable => StatementScope::new(tx, snapshot),
        }
    }

    /// As [`StatementScope::current`], by an earlier snapshot of the transaction if a new one would see no more.
    pub fn renewed(tx: Transaction<'a>, earlier: Snapshot) -> PgResult<StatementScope<'a>> {
        if tx.txn().isolation() == Isolation::ReadCommitted && tx.txn().is_latest(&earlier) {
            return StatementScope::with(tx, earlier, None);
        }
        drop(earlier);
        StatementScope::current(tx)
    }

    /// As of now at any isolation level, without taking the transaction's own snapshot: that is to come after LOCK TABLE.
    pub fn latest(tx: Transaction<'a>) -> PgResult<StatementScope<'a>> {
        let snapshot = tx.txn().latest_snapshot()?;
        StatementScope::with(tx, snapshot, None)
    }

    /// The rows of the catalogs, to read and to change.
    pub fn store(&self) -> &PageStore<'a> {
        &self.store
    }

    /// The catalogs.
    #[inline]
    pub fn catalog(&self) -> CatalogView<'_> {
        self.tx.catalog.view_of(&self.store, self.store.lsn())
    }

    /// The catalogs as they were when the scope was made.
    #[inline]
    pub(crate) fn first_catalog(&self) -> CatalogView<'_> {
        self.tx.catalog.view_of(&self.first_store, self.first_store.lsn())
    }

    /// Tables, indexes and transactions.
    pub fn engine(&self) -> &std::sync::Arc<redoubt_access::Engine> {
        &self.tx.facts.shared.engine
    }

    /// What functions may know about the session.
    pub fn facts(&self) -> &SessionFacts {
        self.tx.facts
    }

    /// The name of the session's database.
    pub fn database_name(&self) -> &str {
        &self.tx.facts.database_name
    }

    /// What functions see.
    #[inline]
    pub fn env(&self) -> StatementEnv<'_> {
        StatementEnv {
            tx: self.tx,
            scope: self,
            facts: self.tx.facts,
            catalog: self.first_catalog(),
            path: &self.path,
            formats: None,
            random: &self.tx.state.random,
        }
    }

    /// Lends the row executor what it works with.
    pub fn with_executor<T>(&self, run: impl FnOnce(&ExecContext<'_>) -> T) -> T {
        run(&ExecContext { env: &self.env(), storage: &self.storage() })
    }

    /// Tables, for the row executor alone.
    #[inline]
    pub fn storage(&self) -> Storage<'_> {
        Storage {
            engine: self.engine(),
            txn: self.tx.txn(),
            snapshot: self.snapshot.clone(),
            relations: self,
            work: self.tx.work(),
            offload: None,
        }
    }

    /// A relation that the caller knows to be there.
    pub fn relation(&self, oid: Oid) -> PgResult<Arc<redoubt_catalog::Relation>> {
        self.catalog().relation_by_oid(oid)?.ok_or_else(|| crate::open::missing(oid))
    }

    /// Whether the snapshot that rows are read with is older than a partition's pending detach.
    pub(crate) fn sees_attached(&self, partition: Oid) -> PgResult<bool> {
        let rows: Vec<redoubt_catalog::rows::PgInherits> =
            self.probe_at_snapshot(redoubt_catalog::index_oids::INHERITS_RELID, partition)?;
        Ok(rows.iter().any(|row| !row.inhdetachpending))
    }

    /// A catalog's rows about an object, by the snapshot that tables are read with.
    pub(crate) fn probe_at_snapshot<R: redoubt_catalog::rows::CatalogRow>(
        &self,
        index: Oid,
        object: Oid,
    ) -> PgResult<Vec<R>> {
        let (tx, shared) = (self.tx, &self.tx.facts.shared);
        let store = PageStore::new(&shared.engine, &shared.catalog, tx.catalog, tx.txn(), &self.snapshot);
        tx.catalog.view_of(&store, self.snapshot.lsn()).probe(index, &[redoubt_functions::Datum::Oid(object)])
    }

    /// A scope with the search path of this moment, if a function has set `search_path` or the role since this one was made.
    pub(crate) fn with_changed_path(&self) -> PgResult<Option<Box<StatementScope<'a>>>> {
        let (setting, role) = &self.path_for;
        if is_same(setting, self.tx.settings.borrow().search_path()) && *role == self.tx.facts.user_oid() {
            return Ok(None);
        }
        let mut scope = Box::new(StatementScope::new(self.tx, self.snapshot.clone())?);
        scope.called.clone_from(&self.called);
        Ok(Some(scope))
    }

    /// Notes a call of a function in SQL that has succeeded.
    pub fn note_call(&self, function: Oid, role: Oid) {
        let mut called = self.called.borrow_mut();
        if called.iter().all(|(known, _)| *known != function) {
            called.push((function, role));
        }
    }

    /// Exchanges the noted calls, for a statement that is fetched in one scope after another.
    pub fn swap_calls(&self, calls: &mut Vec<(Oid, Oid)>) {
        std::mem::swap(&mut *self.called.borrow_mut(), calls);
    }

    /// Whether the statement has called a function, and the role has changed since, as the body of a FOR loop may do.
    pub fn has_called_as_another_role(&self, function: Oid) -> bool {
        self.called
            .borrow()
            .iter()
            .any(|(known, role)| *known == function && *role != self.tx.facts.user_oid())
    }

    /// Works out the search path, and leaves it for later scopes.
    #[cold]
    fn set_path(&mut self) -> PgResult<()> {
        let Some(catalogs) = self.first_catalog().state() else { return self.find_schemas() };
        let state = self.tx.state;
        self.find_schemas()?;
        let made_of = PathInputs {
            catalogs,
            setting: self.tx.settings.search_path(),
            users: self.tx.facts.users.borrow().clone(),
            temporary_name: state.temporary.schema_name(),
            schema_in_making: state.schema_in_making.get(),
        };
        let StatementScope { creation, temporary_schema, .. } = *self;
        state.path.replace(Some(KnownPath { made_of, path: self.path.clone(), creation, temporary_schema }));
        Ok(())
    }

    /// Makes the search path of the schemas of `search_path` that exist, `pg_catalog` first unless it is named, and
    /// the temporary schema before it.
    #[cold]
    fn find_schemas(&mut self) -> PgResult<()> {
        // The catalogs or the user have changed, perhaps by another session's ALTER ROLE.
        let superuser = self.catalog().is_superuser(self.tx.facts.user_oid())?;
        if superuser != self.tx.facts.superuser() {
            self.tx.facts.users.borrow_mut().superuser = superuser;
        }
        let mut path = Vec::new();
        let mut creation = Creation::Nowhere;
        if let Some(schema) = self.tx.state.schema_in_making.get() {
            path.push(schema);
            creation = Creation::Schema(schema);
        }
        let temporary = match self.tx.state.temporary.schema_name() {
            Some(name) => self.catalog().namespace_by_name(&name)?.map(|row| row.oid),
            None => None,
        };
        self.temporary_schema = temporary;
        let user = self.tx.facts.current_user();
        for name in self.tx.settings.search_path().iter() {
            let name = if name == "$user" { &*user } else { name.as_str() };
            if name == PG_TEMP {
                if matches!(creation, Creation::Nowhere) {
                    creation = Creation::Temporary;
                }
                path.extend(temporary.filter(|oid| !path.contains(oid)));
                continue;
            }
            if let Some(namespace) = self.catalog().namespace_by_name(name)?
                && !path.contains(&namespace.oid)
                && self.may_use_schema(&namespace)?
            {
                path.push(namespace.oid);
                if matches!(creation, Creation::Nowhere)
                    && (namespace.oid != PG_CATALOG || self.tx.catalog.extension_script().lock().is_some())
                {
                    creation = Creation::Schema(namespace.oid);
                }
            }
        }
        if !path.contains(&PG_CATALOG) {
            path.insert(0, PG_CATALOG);
        }
        if let Some(temporary) = temporary.filter(|oid| !path.contains(oid)) {
            path.insert(0, temporary);
        }
        self.path = path;
        self.creation = creation;
        Ok(())
    }

    /// The schema of this name, if there is one; `pg_temp` is the session's own.
    pub(crate) fn schema_oid(&self, name: &str) -> PgResult<Option<Oid>> {
        if name == PG_TEMP && self.temporary_schema.is_some() {
            return Ok(self.temporary_schema);
        }
        Ok(self.catalog().namespace_by_name(name)?.map(|row| row.oid))
    }

    fn may_use_schema(&self, schema: &redoubt_catalog::rows::PgNamespace) -> PgResult<bool> {
        self.may_in_schema(schema, Privileges::USAGE)
    }

    fn may_in_schema(
        &self,
        schema: &redoubt_catalog::rows::PgNamespace,
        privilege: Privileges,
    ) -> PgResult<bool> {
        let facts = self.tx.facts;
        // A session may do in its own temporary schema what it was allowed to have it for.
        if self.temporary_schema == Some(schema.oid) {
            return Ok(true);
        }
        Ok(facts.superuser() || self.role_may_in_schema(facts.user_oid(), schema, privilege)?)
    }

    /// Whether a role may do something in a schema.
    pub fn role_may_in_schema(
        &self,
        role: Oid,
        schema: &redoubt_catalog::rows::PgNamespace,
        privilege: Privileges,
    ) -> PgResult<bool> {
        let acl = schema.nspacl.as_ref();
        let held = self.catalog().privileges(role, AclObject::Schema, schema.nspowner, acl)?;
        Ok(held.contains(privilege))
    }

    /// Whether the current role may look up objects in a schema.
    ///
    /// # Errors
    /// `42501` when it may not.
    /// Refuses a role without USAGE on the schema.
    pub fn check_schema_usage(&self, schema: Oid) -> PgResult<()> {
        self.check_in_schema(schema, Privileges::USAGE)
    }

    /// Whether the current role may make objects in a schema.
    ///
    /// # Errors
    /// `42501` when it may not.
    pub fn check_may_create_in(&self, schema: Oid) -> PgResult<()> {
        self.check_in_schema(schema, Privileges::CREATE)
    }

    /// Whether a schema holds the temporary objects of some session.
    pub fn is_temporary_schema(&self, schema: Oid) -> PgResult<bool> {
        let row = self.catalog().namespace_by_oid(schema)?;
        Ok(row.is_some_and(|row| row.nspname.starts_with("pg_temp_")))
    }

    fn check_in_schema(&self, schema: Oid, privilege: Privileges) -> PgResult<()> {
        if self.tx.facts.superuser() {
            return Ok(());
        }
        match self.catalog().namespace_by_oid(schema)? {
            Some(row) if !self.may_in_schema(&row, privilege)? => Err(PgError::new(
                redoubt_error::code::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for schema {}", row.nspname),
            )),
            _ => Ok(()),
        }
    }

    /// Where unqualified new objects go: the first schema of the path that was named; `None` is the temporary one.
    pub fn creation_namespace(&self) -> PgResult<Option<Oid>> {
        match self.creation {
            Creation::Schema(oid) => Ok(Some(oid)),
            Creation::Temporary => Ok(None),
            Creation::Nowhere => Err(PgError::new(
                redoubt_error::code::UNDEFINED_SCHEMA,
                "no schema has been selected to create in",
            )),
        }
    }
}

/// What a statement without parameters is analyzed with.
pub fn analysis<'a>(scope: &'a StatementScope<'_>, env: &'a dyn Env) -> AnalyzeContext<'a> {
    AnalyzeContext { catalog: scope.catalog(), env, path: &scope.path, params: Params::fixed(Vec::new()) }
}
