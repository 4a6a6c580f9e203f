//! Cached catalog lookups: the instance-wide caches, the per-session state, and a statement's view of the catalogs.

mod access;
mod class_order;
mod cluster;
mod collations;
mod dependencies;
mod foreign;
mod functions;
mod key_comparison;
mod partition_bounds;
mod past_privileges;
mod privileges;
mod publications;
mod rds_roles;
mod relations;
mod text_search;
mod types;

pub use access::{BTREE, GIST, HASH, SPGIST, SortOperators};
pub use class_order::OrderFromBuiltinOperators;
pub use dependencies::{CatalogDependencies, DependencyRecording};
pub use past_privileges::{PastPrivileges, PastRelation, SessionPastPrivileges, TodaysAccess};
pub use privileges::{MANAGE_BRANCHES_ROLE, READ_PAST_ROLE};
pub use rds_roles::RdsRole;
pub use types::Type;

use crate::cache::{
    DatabaseCache, Key, KeyRef, LookupKind, LookupResult, PendingInvalidations, RETAINED_CAPACITY,
};
use crate::oids::OidAllocator;
use crate::rows::CatalogRow;
use crate::store::{Store, probe_rows_without_ids, scan_rows};
use hashbrown::{HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_page::Lsn;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The instance-wide catalog caches and OID allocator. There is one per server, shared by all sessions.
#[derive(Debug, Default)]
pub struct Catalog {
    shared_cache: Arc<DatabaseCache>,
    database_caches: RwLock<FxHashMap<Oid, Arc<DatabaseCache>>>,
    oid_allocator: OidAllocator,
    /// The LSN of the last [`Catalog::invalidate`]. It also applies to database caches that are created later.
    last_invalidation_lsn: AtomicU64,
}

impl Catalog {
    /// Creates an instance with empty caches.
    pub fn new() -> Arc<Catalog> {
        Arc::default()
    }

    /// Creates the catalog state for a new session of this database.
    pub fn new_session(&self, database: Oid) -> SessionCatalog {
        let known = self.database_caches.read().get(&database).cloned();
        let new = || {
            let cache = Arc::<DatabaseCache>::default();
            cache.invalidate(Lsn::new(self.last_invalidation_lsn.load(Ordering::Acquire)));
            cache
        };
        let database_cache =
            known.unwrap_or_else(|| self.database_caches.write().entry(database).or_insert_with(new).clone());
        SessionCatalog {
            database,
            database_cache,
            shared_cache: self.shared_cache.clone(),
            local: TransactionLocalCatalog::default(),
            dependency_recorder: Default::default(),
            past_privileges: None,
        }
    }

    /// On a reader instance, invalidates all catalog caches because the writer changed the catalogs at or before `lsn`.
    /// Must be called before a snapshot can be taken at `lsn`.
    pub fn invalidate(&self, lsn: Lsn) {
        self.last_invalidation_lsn.store(lsn.get(), Ordering::Release);
        self.database_caches
            .read()
            .values()
            .chain([&self.shared_cache])
            .for_each(|cache| cache.invalidate(lsn));
    }

    pub(crate) fn oid_allocator(&self) -> &OidAllocator {
        &self.oid_allocator
    }

    /// Frees the cached entries of a database that is being dropped. The cache stays usable, since the transaction may
    /// still abort.
    pub fn release_database_cache(&self, database: Oid) {
        if let Some(cache) = self.database_caches.read().get(&database) {
            cache.release_memory();
        }
    }
}

/// A session's catalog state: the shared caches, and the changes made by its current transaction.
#[derive(Debug)]
pub struct SessionCatalog {
    database: Oid,
    database_cache: Arc<DatabaseCache>,
    shared_cache: Arc<DatabaseCache>,
    local: TransactionLocalCatalog,
    dependency_recorder: dependencies::DependencyRecorder,
    past_privileges: Option<Arc<SessionPastPrivileges>>,
}

impl SessionCatalog {
    /// Gives the role of a session in the past these privileges, in place of those in the catalogs.
    pub fn with_past_privileges(self, privileges: Option<PastPrivileges>) -> Self {
        Self { past_privileges: privileges.map(|first| SessionPastPrivileges::new(first).into()), ..self }
    }

    /// Returns the handle through which another thread replaces those privileges.
    pub fn past_privileges_handle(&self) -> Option<&Arc<SessionPastPrivileges>> {
        self.past_privileges.as_ref()
    }

    /// Takes over the privileges of [`SessionPastPrivileges::replace`], if there are any. Call it before a statement.
    #[inline]
    pub fn adopt_newer_past_privileges(&self) {
        if let Some(privileges) = &self.past_privileges {
            privileges.adopt_newer();
        }
    }

    /// Whether the session has been given such privileges.
    pub fn has_past_privileges(&self) -> bool {
        self.past_privileges.is_some()
    }

    fn cache_for_lookup(&self, lookup: LookupKind) -> &DatabaseCache {
        if lookup.is_shared() { &self.shared_cache } else { &self.database_cache }
    }

    /// Returns the journal of the running statement's catalog changes. Changes are recorded only while a journal is
    /// installed.
    pub fn journal(&self) -> &parking_lot::Mutex<Option<crate::ddl::DdlJournal>> {
        &self.local.journal
    }

    /// Returns the state of the statement of an extension's script that is running, if any.
    pub fn extension_script(&self) -> &parking_lot::Mutex<Option<crate::ddl::ExtensionScript>> {
        &self.local.extension_script
    }

    /// The session's database.
    pub fn database(&self) -> Oid {
        self.database
    }

    /// Returns a view that reads from `store` through the caches. `snapshot` is the LSN of the store's snapshot.
    #[inline]
    pub fn view_over_store<'a>(&'a self, store: &'a dyn Store, snapshot_lsn: Lsn) -> CatalogView<'a> {
        CatalogView { session: self, store, snapshot_lsn }
    }

    /// Records that the transaction changed catalog rows that affect `keys`, and clears its private cache. Its later
    /// lookups of those keys bypass the shared caches (rule 1 in `cache.rs`). With no keys, this records only that the
    /// transaction now sees a different set of its own changes.
    pub fn record_change(&self, keys: impl IntoIterator<Item = Key>) {
        let mut local = self.local.state.lock();
        self.local.uncommitted_change_generation.fetch_add(1, Ordering::Relaxed);
        local.clear_lookup_results();
        local.changed_keys.extend(keys);
        self.local.has_changes.store(!local.changed_keys.is_empty(), Ordering::Release);
    }

    /// Records an enum type that the transaction created outside any subtransaction.
    pub fn record_new_enum(&self, type_oid: Oid) {
        self.local.state.lock().new_enums.push(type_oid);
    }

    /// Whether the enum type was created by the current transaction, so that a rollback would remove it.
    pub fn is_new_enum(&self, type_oid: Oid) -> bool {
        self.local.state.lock().new_enums.contains(&type_oid)
    }

    /// Records a label that the transaction added to an enum type.
    pub fn record_new_enum_label(&self, label: Oid) {
        self.local.state.lock().new_enum_labels.push(label);
    }

    /// Whether the enum label was added by the current transaction. The addition could still be rolled back, so the
    /// label must not be used yet.
    pub fn is_new_enum_label(&self, label: Oid) -> bool {
        self.has_changes() && self.local.state.lock().new_enum_labels.contains(&label)
    }

    /// Clears the transaction's private cache after a rollback to a savepoint, which may have undone some of its
    /// changes.
    pub fn on_savepoint_rollback(&self) {
        self.record_change([]);
        self.local.state.lock().partition_bounds.values_mut().for_each(|bounds| *bounds = None);
    }

    /// Whether the current transaction changed catalogs.
    #[inline]
    pub fn has_changes(&self) -> bool {
        self.local.is_modified()
    }

    /// Starts a commit. Call this before the commit record is appended, call [`PendingInvalidations::mark_committed`]
    /// on the result once the LSN is known, and then call [`SessionCatalog::on_transaction_end`]. Returns `None` if the
    /// transaction changed no catalog.
    pub fn begin_commit(&self) -> Option<PendingInvalidations> {
        if !self.local.is_modified() {
            return None;
        }
        let keys: Vec<Key> = self.local.state.lock().changed_keys.iter().cloned().collect();
        let bounds = self.take_partition_bounds_for_commit(&keys);
        let mut pending =
            PendingInvalidations::begin(keys, self.database_cache.clone(), self.shared_cache.clone());
        pending.results_after_commit = bounds;
        Some(pending)
    }

    /// Marks the cache entries for `keys` as about to change, before a catalog row is overwritten in place
    /// (non-transactionally). Use the result in the same way as that of [`SessionCatalog::begin_commit`].
    pub(crate) fn begin_in_place_invalidation(&self, keys: Vec<Key>) -> PendingInvalidations {
        PendingInvalidations::begin(keys, self.database_cache.clone(), self.shared_cache.clone())
    }

    /// Resets the per-transaction state after a commit or abort.
    pub fn on_transaction_end(&self) {
        if self.local.is_modified() {
            let mut local = self.local.state.lock();
            local.changed_keys.clear();
            local.changed_keys.shrink_to(RETAINED_CAPACITY);
            local.new_enum_labels.clear();
            local.new_enums.clear();
            local.partition_bounds.clear();
            local.clear_lookup_results();
            self.local.has_changes.store(false, Ordering::Release);
        }
    }
}

/// Identifies a state of the catalogs as seen by one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogState {
    /// The LSN of the last committed catalog change.
    pub version: Lsn,
    /// A generation number for the catalog changes made by the session's current transaction; 0 if there are none.
    /// A session in the past makes no changes, and counts those of its privileges instead.
    local_change_generation: u64,
}

/// Transaction-local catalog state: the lookup keys that must bypass the shared caches because this transaction changed
/// them, and the results read for those keys.
#[derive(Debug, Default)]
struct TransactionLocalCatalog {
    journal: parking_lot::Mutex<Option<crate::ddl::DdlJournal>>,
    extension_script: parking_lot::Mutex<Option<crate::ddl::ExtensionScript>>,
    has_changes: AtomicBool,
    /// A counter that is incremented whenever the set of uncommitted catalog changes visible to this session's
    /// transaction changes.
    uncommitted_change_generation: AtomicU64,
    state: Mutex<TransactionCatalogState>,
}

#[derive(Debug, Default)]
struct TransactionCatalogState {
    changed_keys: HashSet<Key, FxBuildHasher>,
    /// The lookup results that are cached only for this transaction, each with the LSN of the snapshot it was read
    /// with. The LSN is needed because other transactions may change the same object; for example, two can create
    /// indexes on a table concurrently.
    lookup_results: HashMap<Key, (Lsn, LookupResult), FxBuildHasher>,
    /// The labels that the transaction has added to enum types.
    new_enum_labels: Vec<Oid>,
    new_enums: Vec<Oid>,
    /// The tables for which the transaction has called [`CatalogView::take_partition_bounds`], with what it has kept.
    partition_bounds: FxHashMap<Oid, Option<Arc<dyn Any + Send + Sync>>>,
}

impl TransactionCatalogState {
    fn clear_lookup_results(&mut self) {
        self.lookup_results.clear();
        if self.lookup_results.capacity() > 2 * RETAINED_CAPACITY {
            self.lookup_results.shrink_to(RETAINED_CAPACITY);
        }
    }
}

impl TransactionLocalCatalog {
    #[inline]
    fn is_modified(&self) -> bool {
        self.has_changes.load(Ordering::Acquire)
    }
}

/// The catalogs at one snapshot, read through the caches. Create one for each statement.
///
/// A cached lookup reads no pages and does not allocate. Lookups fail only if a page cannot be read. A missing object
/// is returned as `None`, and the caller raises the error.
#[derive(Clone, Copy)]
pub struct CatalogView<'a> {
    session: &'a SessionCatalog,
    store: &'a dyn Store,
    snapshot_lsn: Lsn,
}

impl<'a> CatalogView<'a> {
    /// Returns the OID of the database that these catalogs belong to.
    pub fn database(&self) -> Oid {
        self.session.database
    }

    /// Returns the LSN of the snapshot under which the catalogs are read.
    pub fn snapshot_lsn(&self) -> Lsn {
        self.snapshot_lsn
    }

    /// Returns the catalog version. Plans built under equal versions are interchangeable. Returns `None` if this
    /// transaction has catalog changes or a catalog commit is in progress; plans must then not be shared with other
    /// sessions.
    pub fn version(&self) -> Option<Lsn> {
        if self.session.local.is_modified() {
            return None;
        }
        let own = self.session.database_cache.visible_catalog_version(self.snapshot_lsn)?;
        Some(own.max(self.session.shared_cache.visible_catalog_version(self.snapshot_lsn)?))
    }

    /// Like [`CatalogView::version`], for session-private caches: the state includes the current transaction's changes.
    /// Returns `None` while another transaction's catalog changes are committing.
    #[inline]
    pub fn state(&self) -> Option<CatalogState> {
        let local = &self.session.local;
        let local_change_generation = match local.is_modified() {
            true => local.uncommitted_change_generation.load(Ordering::Relaxed),
            false => self.session.past_privileges.as_ref().map_or(0, |privileges| privileges.generation()),
        };
        let version = self.session.database_cache.visible_catalog_version(self.snapshot_lsn)?;
        Some(CatalogState {
            version: version.max(self.session.shared_cache.visible_catalog_version(self.snapshot_lsn)?),
            local_change_generation,
        })
    }

    /// Whether an index's definition may have changed after `lsn`, or in the current transaction.
    pub(crate) fn has_index_changed(&self, index: Oid, lsn: Lsn) -> bool {
        let (key, local) = (KeyRef::by_oid(LookupKind::IndexByOid, index), &self.session.local);
        local.is_modified() && local.state.lock().changed_keys.contains(&key)
            || !self.session.database_cache.is_unchanged(&key, lsn)
    }

    /// Returns the underlying store, bypassing the caches. After this call, any plan that is being built depends on all
    /// of the catalogs.
    pub fn store(&self) -> &'a dyn Store {
        self.depend_on_all_catalogs();
        self.store
    }

    /// Returns all rows of a catalog, bypassing the caches.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn scan<R: CatalogRow>(&self) -> PgResult<Vec<R>> {
        Ok(scan_rows(self.store())?.into_iter().map(|(_, row)| row).collect())
    }

    /// Returns the rows whose leading columns in a system index equal `key`, bypassing the caches. For catalogs that
    /// have no cached lookup.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    ///
    /// # Panics
    /// If the catalog has no index with that OID.
    pub fn probe<R: CatalogRow>(&self, index: Oid, key: &[Datum]) -> PgResult<Vec<R>> {
        probe_rows_without_ids(self.store(), index, key)
    }

    fn cached_lookup(
        &self,
        key: KeyRef<'_>,
        load: impl FnOnce(&dyn Store) -> PgResult<LookupResult>,
    ) -> PgResult<LookupResult> {
        self.session.dependency_recorder.add_key(key);
        let (local, cache) = (&self.session.local, self.session.cache_for_lookup(key.lookup));
        if local.is_modified() {
            // A lock may have advanced the store since this view was created.
            let read_lsn = self.store.current_lsn().unwrap_or(self.snapshot_lsn);
            let state = local.state.lock();
            if state.changed_keys.contains(&key) {
                if let Some((read_at, answer)) = state.lookup_results.get(&key)
                    && (read_lsn <= *read_at || cache.is_unchanged(&key, *read_at))
                {
                    return Ok(answer.clone());
                }
                drop(state);
                let answer = load(self.store)?;
                local.state.lock().lookup_results.insert(key.to_key(), (read_lsn, answer.clone()));
                return Ok(answer);
            }
        }
        if let Some(answer) = cache.get(&key, self.snapshot_lsn) {
            return Ok(answer);
        }
        let answer = load(self.store)?;
        cache.put(&key, self.snapshot_lsn, answer.clone());
        Ok(answer)
    }

    /// Looks up the object for `key`, calling `load` on a cache miss.
    pub(crate) fn cached_object<T: Any + Send + Sync>(
        &self,
        key: KeyRef<'_>,
        load: impl FnOnce(&dyn Store) -> PgResult<Option<T>>,
    ) -> PgResult<Option<Arc<T>>> {
        let answer = self.cached_lookup(key, |store| {
            Ok(match load(store)? {
                Some(object) => LookupResult::Object(Arc::new(object)),
                None => LookupResult::Absent,
            })
        })?;
        match answer {
            LookupResult::Absent => Ok(None),
            LookupResult::Object(object) => {
                Ok(Some(object.downcast().expect("a lookup has one type of answer")))
            }
            LookupResult::Oid(_) => unreachable!("a lookup of objects was answered by an OID"),
        }
    }

    /// Looks up the list of rows for `key`, searching `index` on a cache miss.
    fn cached_list<R: CatalogRow + Any + Send + Sync>(
        &self,
        key: KeyRef<'_>,
        index: Oid,
        columns: &[Datum],
    ) -> PgResult<Arc<Vec<Arc<R>>>> {
        let found = self.cached_object(key, |store| {
            let rows: Vec<R> = probe_rows_without_ids(store, index, columns)?;
            Ok(Some(rows.into_iter().map(Arc::new).collect::<Vec<Arc<R>>>()))
        })?;
        Ok(found.expect("a list is never absent"))
    }

    /// Looks up the single row for `key`, searching `index` on a cache miss.
    fn cached_row<R: CatalogRow + Any + Send + Sync>(
        &self,
        key: KeyRef<'_>,
        index: Oid,
        columns: &[Datum],
    ) -> PgResult<Option<Arc<R>>> {
        self.cached_object(key, |store| crate::store::probe_one(store, index, columns))
    }

    /// Looks up the OID for `key`, which is a lookup by name, calling `load` on a cache miss.
    fn cached_oid(
        &self,
        key: KeyRef<'_>,
        load: impl FnOnce(&dyn Store) -> PgResult<Option<Oid>>,
    ) -> PgResult<Option<Oid>> {
        let answer = self
            .cached_lookup(key, |store| Ok(load(store)?.map_or(LookupResult::Absent, LookupResult::Oid)))?;
        match answer {
            LookupResult::Absent => Ok(None),
            LookupResult::Oid(oid) => Ok(Some(oid)),
            LookupResult::Object(_) => unreachable!("a lookup of OIDs was answered by an object"),
        }
    }
}
