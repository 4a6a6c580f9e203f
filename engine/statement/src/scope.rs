//! A statement's access to catalogs and tables: its snapshot, its view of the catalogs, and its environment.

mod relations;

use crate::env::{RelationLocking, StatementEnv};
use crate::session_info::{SessionAndCurrentUser, SessionInfo};
use crate::transaction::Transaction;
use redoubt_analyze::{AnalyzeContext, Params};
use redoubt_catalog::acl::{AclObjectKind, Privileges};
use redoubt_catalog::{CatalogState, CatalogView, PageStore};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{ExecContext, StorageContext};
use redoubt_functions::{Env, Oid};
use redoubt_page::Lsn;
use redoubt_txn::{Isolation, Snapshot};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// `pg_namespace.oid` of `pg_catalog`.
pub const PG_CATALOG: Oid = 11;
/// The alias by which a session refers to its own temporary schema.
pub const PG_TEMP: &str = "pg_temp";

/// The snapshots, catalogs and search path through which a statement reads. It borrows from the session while the
/// statement runs.
pub struct StatementScope<'a> {
    /// The transaction that the statement belongs to.
    pub tx: Transaction<'a>,
    /// The store for reading catalogs, which is refreshed after each relation lock. It shows the latest committed
    /// catalogs at every isolation level, because older catalogs would be inconsistent with the transaction's own
    /// catalog changes.
    store: PageStore<'a>,
    /// The catalogs as they were when the scope was created. A running plan and the functions that it calls both read
    /// this version.
    initial_store: PageStore<'a>,
    /// The snapshot with which table rows are read.
    pub snapshot: Snapshot,
    /// The schemas that unqualified names are looked up in, in order.
    pub search_path: Vec<Oid>,
    /// The `search_path` value and the role from which this scope's search path was computed.
    search_path_inputs: (Arc<[String]>, Oid),
    /// The SQL functions that the statement has called, each with the role that was current at its first call.
    called_functions: RefCell<Vec<(Oid, Oid)>>,
    /// State that the statement's functions cache between calls.
    pub(crate) function_cache: redoubt_functions::extension::StatementCache,
    /// The schema in which unqualified new objects are created.
    creation_schema: CreationSchema,
    /// The session's temporary schema, if it has one.
    pub(crate) temporary_schema: Option<Oid>,
    /// Whether this scope is for planning a query that enforces a constraint. At every isolation level, such a query
    /// excludes partitions whose detach is pending.
    pub(crate) is_for_constraint_query: bool,
    /// Whether analysis has taken a lock that the transaction did not have.
    pub(crate) has_new_lock: Cell<bool>,
}

/// The default creation schema: the first usable one in `search_path`.
#[derive(Clone, Copy)]
enum CreationSchema {
    NoUsableSchema,
    Schema(Oid),
    /// The session's temporary schema (`pg_temp`), which may not exist yet.
    Temporary,
}

/// The most recently computed search path. It is valid while its inputs are unchanged.
pub(crate) struct CachedSearchPath {
    inputs: SearchPathInputs,
    search_path: Vec<Oid>,
    creation_schema: CreationSchema,
    temporary_schema: Option<Oid>,
}

struct SearchPathInputs {
    catalog_state: CatalogState,
    search_path_setting: Arc<[String]>,
    users: SessionAndCurrentUser,
    temporary_schema_name: Option<Arc<str>>,
    schema_being_created: Option<Oid>,
}

impl SearchPathInputs {
    /// Whether these inputs equal the current ones.
    #[inline]
    fn are_current(&self, tx: &Transaction<'_>, catalogs: CatalogState) -> bool {
        let users = tx.session_info.users.borrow();
        self.catalog_state == catalogs
            && arc_values_equal(&self.search_path_setting, tx.settings.borrow().search_path())
            && (self.users.user_oid, self.users.is_superuser) == (users.user_oid, users.is_superuser)
            && arc_values_equal(&self.users.current_user, &users.current_user)
            && self.temporary_schema_name == tx.state.temporary_objects.schema_name()
            && self.schema_being_created == tx.state.modes.schema_being_created.get()
    }
}

/// Compares two `Arc`s by address first, and by value only if the addresses differ.
#[inline]
fn arc_values_equal<T: PartialEq + ?Sized>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

impl<'a> StatementScope<'a> {
    /// Creates a scope that reads rows with `snapshot`. The session must be in a transaction.
    pub fn new(tx: Transaction<'a>, snapshot: Snapshot) -> PgResult<StatementScope<'a>> {
        let txn = tx.txn();
        let is_enough = txn.isolation() == Isolation::ReadCommitted && txn.is_snapshot_current(&snapshot);
        let catalog_snapshot = if is_enough { None } else { Some(txn.latest_snapshot()?) };
        StatementScope::with_snapshots(tx, snapshot, catalog_snapshot)
    }

    /// Creates a scope with separate snapshots for rows and catalogs. Without `catalog_snapshot`, `snapshot` is used
    /// for both.
    fn with_snapshots(
        tx: Transaction<'a>,
        snapshot: Snapshot,
        catalog_snapshot: Option<Snapshot>,
    ) -> PgResult<StatementScope<'a>> {
        tx.catalog.adopt_newer_past_privileges();
        let store = PageStore::new(
            &tx.session_info.shared.engine,
            &tx.session_info.shared.catalog,
            tx.catalog,
            tx.txn(),
            catalog_snapshot.as_ref().unwrap_or(&snapshot),
        );
        let catalogs = tx.catalog.view_over_store(&store, store.snapshot_lsn()).state();
        if let Some(known) = &*tx.state.caches.search_path.borrow()
            && catalogs.is_some_and(|now| known.inputs.are_current(&tx, now))
        {
            return Ok(StatementScope::from_parts(
                tx,
                snapshot,
                store,
                known.search_path.to_vec(),
                known.creation_schema,
                known.temporary_schema,
            ));
        }
        let mut scope =
            StatementScope::from_parts(tx, snapshot, store, Vec::new(), CreationSchema::NoUsableSchema, None);
        scope.init_search_path()?;
        Ok(scope)
    }

    #[inline(always)]
    fn from_parts(
        tx: Transaction<'a>,
        snapshot: Snapshot,
        store: PageStore<'a>,
        search_path: Vec<Oid>,
        creation_schema: CreationSchema,
        temporary_schema: Option<Oid>,
    ) -> Self {
        StatementScope {
            tx,
            store: store.with_refresh_on_lock(),
            initial_store: store,
            snapshot,
            search_path,
            search_path_inputs: (tx.settings.search_path(), tx.session_info.user_oid()),
            called_functions: RefCell::default(),
            function_cache: Default::default(),
            creation_schema,
            temporary_schema,
            is_for_constraint_query: false,
            has_new_lock: Cell::new(false),
        }
    }

    /// Returns the LSN up to which commits are visible in the scope's catalogs.
    pub fn catalog_lsn(&self) -> Lsn {
        self.store.snapshot_lsn()
    }

    /// Creates a scope with the snapshot that a new statement would get.
    pub fn current(tx: Transaction<'a>) -> PgResult<StatementScope<'a>> {
        let snapshot = tx.txn_for_snapshot().statement_snapshot()?;
        match tx.txn().isolation() {
            // The statement's snapshot is already the latest one.
            Isolation::ReadCommitted => StatementScope::with_snapshots(tx, snapshot, None),
            Isolation::RepeatableRead | Isolation::Serializable => StatementScope::new(tx, snapshot),
        }
    }

    /// Like [`StatementScope::current`], but reuses an earlier snapshot of the transaction if a new snapshot would see
    /// exactly the same data.
    pub fn with_reused_snapshot(tx: Transaction<'a>, earlier: Snapshot) -> PgResult<StatementScope<'a>> {
        if tx.txn().isolation() == Isolation::ReadCommitted && tx.txn().is_snapshot_current(&earlier) {
            return StatementScope::with_snapshots(tx, earlier, None);
        }
        drop(earlier);
        StatementScope::current(tx)
    }

    /// Creates a scope with the latest snapshot, at any isolation level. This does not establish the transaction
    /// snapshot, which must be taken only after any LOCK TABLE.
    pub fn with_latest_snapshot(tx: Transaction<'a>) -> PgResult<StatementScope<'a>> {
        let snapshot = tx.txn().latest_snapshot()?;
        StatementScope::with_snapshots(tx, snapshot, None)
    }

    /// Returns the store through which catalog rows are read and changed.
    pub fn store(&self) -> &PageStore<'a> {
        &self.store
    }

    /// Returns a view of the current catalogs.
    #[inline]
    pub fn catalog(&self) -> CatalogView<'_> {
        self.tx.catalog.view_over_store(&self.store, self.store.snapshot_lsn())
    }

    /// Returns a view of the catalogs as they were when the scope was created.
    #[inline]
    pub(crate) fn initial_catalog(&self) -> CatalogView<'_> {
        self.tx.catalog.view_over_store(&self.initial_store, self.initial_store.snapshot_lsn())
    }

    /// Returns the storage engine.
    pub fn engine(&self) -> &std::sync::Arc<redoubt_access::Engine> {
        &self.tx.session_info.shared.engine
    }

    /// Returns the session information that is available to functions.
    pub fn session_info(&self) -> &SessionInfo {
        self.tx.session_info
    }

    /// The name of the session's database.
    pub fn database_name(&self) -> &str {
        &self.tx.session_info.database_name
    }

    /// Returns the environment that is passed to functions.
    #[inline]
    pub fn env(&self) -> StatementEnv<'_> {
        StatementEnv {
            tx: self.tx,
            scope: self,
            session_info: self.tx.session_info,
            catalog: self.initial_catalog(),
            search_path: &self.search_path,
            formats: None,
            locking: RelationLocking::None,
        }
    }

    /// Returns an environment in which analysis locks relations. Its catalogs advance with those locks.
    #[inline]
    pub fn locking_env(&self, locking: RelationLocking) -> StatementEnv<'_> {
        StatementEnv { catalog: self.catalog(), locking, ..self.env() }
    }

    /// Calls `run` with a row executor context for this scope.
    pub fn with_executor<T>(&self, run: impl FnOnce(&ExecContext<'_>) -> T) -> T {
        run(&ExecContext { env: &self.env(), storage: &self.storage_context() })
    }

    /// Returns the context through which the row executor accesses tables. It does not offload any work to DataFusion.
    #[inline]
    pub fn storage_context(&self) -> StorageContext<'_> {
        StorageContext {
            engine: self.engine(),
            txn: self.tx.txn(),
            snapshot: self.snapshot.clone(),
            session_interface: self,
            work_limits: self.tx.work_limits(),
            offload_executor: None,
        }
    }

    /// Returns a relation that must exist.
    pub fn relation(&self, oid: Oid) -> PgResult<Arc<redoubt_catalog::Relation>> {
        self.catalog().relation_by_oid(oid)?.ok_or_else(|| crate::open::missing_relation_error(oid))
    }

    /// Whether the snapshot used to read table rows predates a partition's pending detach, and so still sees the
    /// partition as attached.
    pub(crate) fn sees_partition_as_attached(&self, partition: Oid) -> PgResult<bool> {
        let rows: Vec<redoubt_catalog::rows::PgInherits> =
            self.look_up_with_row_snapshot(redoubt_catalog::index_oids::INHERITS_RELID, partition)?;
        Ok(rows.iter().any(|row| !row.inhdetachpending))
    }

    /// Looks up the OID `object` in the catalog index `index`. The catalog is read with the statement's snapshot for
    /// table rows, not with the catalog snapshot.
    pub(crate) fn look_up_with_row_snapshot<R: redoubt_catalog::rows::CatalogRow>(
        &self,
        index: Oid,
        object: Oid,
    ) -> PgResult<Vec<R>> {
        let (tx, shared) = (self.tx, &self.tx.session_info.shared);
        let store = PageStore::new(&shared.engine, &shared.catalog, tx.catalog, tx.txn(), &self.snapshot);
        tx.catalog
            .view_over_store(&store, self.snapshot.lsn())
            .probe(index, &[redoubt_functions::Datum::Oid(object)])
    }

    /// Returns a new scope with the current search path, if a function has changed `search_path` or the role since this
    /// scope was created.
    pub(crate) fn with_updated_search_path(&self) -> PgResult<Option<Box<StatementScope<'a>>>> {
        let (setting, role) = &self.search_path_inputs;
        if arc_values_equal(setting, self.tx.settings.borrow().search_path())
            && *role == self.tx.session_info.user_oid()
        {
            return Ok(None);
        }
        let mut scope = Box::new(StatementScope::new(self.tx, self.snapshot.clone())?);
        scope.called_functions.clone_from(&self.called_functions);
        Ok(Some(scope))
    }

    /// Records a successful call of a SQL function.
    pub fn record_called_sql_function(&self, function: Oid, role: Oid) {
        let mut called = self.called_functions.borrow_mut();
        if called.iter().all(|(known, _)| *known != function) {
            called.push((function, role));
        }
    }

    /// Swaps the scope's list of called SQL functions with `calls`. This lets a statement keep one list when each fetch
    /// of its rows uses a new scope.
    pub fn swap_called_functions(&self, calls: &mut Vec<(Oid, Oid)>) {
        std::mem::swap(&mut *self.called_functions.borrow_mut(), calls);
    }

    /// Whether the statement has called this function as a role other than the current one. The role can change during
    /// a statement, for example in the body of a FOR loop.
    pub fn has_called_as_another_role(&self, function: Oid) -> bool {
        self.called_functions
            .borrow()
            .iter()
            .any(|(known, role)| *known == function && *role != self.tx.session_info.user_oid())
    }

    /// Computes the search path, and caches it for later scopes.
    #[cold]
    fn init_search_path(&mut self) -> PgResult<()> {
        let Some(catalog_state) = self.initial_catalog().state() else { return self.compute_search_path() };
        let state = self.tx.state;
        self.compute_search_path()?;
        let inputs = SearchPathInputs {
            catalog_state,
            search_path_setting: self.tx.settings.search_path(),
            users: self.tx.session_info.users.borrow().clone(),
            temporary_schema_name: state.temporary_objects.schema_name(),
            schema_being_created: state.modes.schema_being_created.get(),
        };
        let StatementScope { creation_schema, temporary_schema, .. } = *self;
        state.caches.search_path.replace(Some(CachedSearchPath {
            inputs,
            search_path: self.search_path.clone(),
            creation_schema,
            temporary_schema,
        }));
        Ok(())
    }

    /// Builds the search path from the existing schemas in `search_path`. `pg_catalog` is put first unless it is listed
    /// explicitly, and the temporary schema is put before `pg_catalog`.
    #[cold]
    fn compute_search_path(&mut self) -> PgResult<()> {
        // Refresh the superuser flag: the catalogs or the user have changed, perhaps through another session's ALTER
        // ROLE.
        let superuser = self.catalog().is_superuser(self.tx.session_info.user_oid())?;
        if superuser != self.tx.session_info.is_superuser() {
            self.tx.session_info.users.borrow_mut().is_superuser = superuser;
        }
        let mut path = Vec::new();
        let mut creation = CreationSchema::NoUsableSchema;
        if let Some(schema) = self.tx.state.modes.schema_being_created.get() {
            path.push(schema);
            creation = CreationSchema::Schema(schema);
        }
        let temporary = match self.tx.state.temporary_objects.schema_name() {
            Some(name) => self.catalog().namespace_by_name(&name)?.map(|row| row.oid),
            None => None,
        };
        self.temporary_schema = temporary;
        let user = self.tx.session_info.current_user();
        for name in self.tx.settings.search_path().iter() {
            let name = if name == "$user" { &*user } else { name.as_str() };
            if name == PG_TEMP {
                if matches!(creation, CreationSchema::NoUsableSchema) {
                    creation = CreationSchema::Temporary;
                }
                path.extend(temporary.filter(|oid| !path.contains(oid)));
                continue;
            }
            if let Some(namespace) = self.catalog().namespace_by_name(name)?
                && !path.contains(&namespace.oid)
                && self.may_use_schema(&namespace)?
            {
                path.push(namespace.oid);
                if matches!(creation, CreationSchema::NoUsableSchema)
                    && (namespace.oid != PG_CATALOG || self.tx.catalog.extension_script().lock().is_some())
                {
                    creation = CreationSchema::Schema(namespace.oid);
                }
            }
        }
        if !path.contains(&PG_CATALOG) {
            path.insert(0, PG_CATALOG);
        }
        if let Some(temporary) = temporary.filter(|oid| !path.contains(oid)) {
            path.insert(0, temporary);
        }
        self.search_path = path;
        self.creation_schema = creation;
        Ok(())
    }

    /// Returns the OID of the schema with this name, if it exists. `pg_temp` means the session's temporary schema.
    pub(crate) fn schema_oid(&self, name: &str) -> PgResult<Option<Oid>> {
        if name == PG_TEMP && self.temporary_schema.is_some() {
            return Ok(self.temporary_schema);
        }
        Ok(self.catalog().namespace_by_name(name)?.map(|row| row.oid))
    }

    fn may_use_schema(&self, schema: &redoubt_catalog::rows::PgNamespace) -> PgResult<bool> {
        self.has_schema_privilege(schema, Privileges::USAGE)
    }

    fn has_schema_privilege(
        &self,
        schema: &redoubt_catalog::rows::PgNamespace,
        privilege: Privileges,
    ) -> PgResult<bool> {
        let facts = self.tx.session_info;
        // A session needs no further privileges on its own temporary schema, since it was allowed to create it.
        if self.temporary_schema == Some(schema.oid) {
            return Ok(true);
        }
        Ok(facts.is_superuser() || self.role_has_schema_privilege(facts.user_oid(), schema, privilege)?)
    }

    /// Whether a role has a privilege on a schema.
    pub fn role_has_schema_privilege(
        &self,
        role: Oid,
        schema: &redoubt_catalog::rows::PgNamespace,
        privilege: Privileges,
    ) -> PgResult<bool> {
        let acl = schema.nspacl.as_ref();
        let held = self.catalog().privileges_on_object(role, AclObjectKind::Schema, schema.nspowner, acl)?;
        Ok(held.contains(privilege))
    }

    /// Checks that the current role has USAGE on a schema, which it needs to look up objects there.
    ///
    /// # Errors
    /// `42501` if it does not.
    pub fn check_schema_usage(&self, schema: Oid) -> PgResult<()> {
        self.check_schema_privilege(schema, Privileges::USAGE)
    }

    /// Checks that the current role may create objects in a schema.
    ///
    /// # Errors
    /// `42501` if it may not.
    pub fn check_may_create_in(&self, schema: Oid) -> PgResult<()> {
        self.check_schema_privilege(schema, Privileges::CREATE)
    }

    /// Whether a schema is the temporary schema of any session.
    pub fn is_temporary_schema(&self, schema: Oid) -> PgResult<bool> {
        let row = self.catalog().namespace_by_oid(schema)?;
        Ok(row.is_some_and(|row| row.nspname.starts_with("pg_temp_")))
    }

    fn check_schema_privilege(&self, schema: Oid, privilege: Privileges) -> PgResult<()> {
        if self.tx.session_info.is_superuser() {
            return Ok(());
        }
        match self.catalog().namespace_by_oid(schema)? {
            Some(row) if !self.has_schema_privilege(&row, privilege)? => Err(PgError::new(
                redoubt_error::code::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for schema {}", row.nspname),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the schema in which unqualified new objects are created: the first usable one in `search_path`. `None`
    /// means the temporary schema.
    pub fn creation_namespace(&self) -> PgResult<Option<Oid>> {
        match self.creation_schema {
            CreationSchema::Schema(oid) => Ok(Some(oid)),
            CreationSchema::Temporary => Ok(None),
            CreationSchema::NoUsableSchema => Err(PgError::new(
                redoubt_error::code::UNDEFINED_SCHEMA,
                "no schema has been selected to create in",
            )),
        }
    }
}

/// Returns the analyzer context for a statement without parameters.
pub fn analyze_context<'a>(scope: &'a StatementScope<'_>, env: &'a dyn Env) -> AnalyzeContext<'a> {
    AnalyzeContext {
        catalog: scope.catalog(),
        env,
        search_path: &scope.search_path,
        params: Params::with_fixed_types(Vec::new()),
    }
}
