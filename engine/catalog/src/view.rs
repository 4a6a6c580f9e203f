//! The catalogs as one statement sees them.

mod access;
mod class_order;
mod cluster;
mod collations;
mod dependencies;
mod foreign;
mod functions;
mod key_comparison;
mod privileges;
mod publications;
mod rds_roles;
mod relations;
mod text_search;
mod types;

pub use access::{BTREE, GIST, HASH, SPGIST, SortOperators};
pub use class_order::BorrowedOrder;
pub use dependencies::{Dependencies, Recording};
pub use rds_roles::RdsRole;
pub use types::Type;

use crate::cache::{Answer, DatabaseCache, KEPT_CAPACITY, Key, KeyRef, Lookup, Pending};
use crate::oids::OidAllocator;
use crate::rows::CatalogRow;
use crate::store::{Store, probe_list, scan_rows};
use hashbrown::{HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_page::Lsn;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// What the whole instance has read from the catalogs: one per server, shared by its sessions.
#[derive(Debug, Default)]
pub struct Catalog {
    shared: Arc<DatabaseCache>,
    databases: RwLock<FxHashMap<Oid, Arc<DatabaseCache>>>,
    oids: OidAllocator,
    /// The last [`Catalog::invalidate`], which holds for databases without a cache too.
    invalidated: AtomicU64,
}

impl Catalog {
    /// Nothing read yet.
    pub fn new() -> Arc<Catalog> {
        Arc::default()
    }

    /// A session's part, for sessions of this database.
    pub fn session(&self, database: Oid) -> SessionCatalog {
        let known = self.databases.read().get(&database).cloned();
        let new = || {
            let cache = Arc::<DatabaseCache>::default();
            cache.invalidate(Lsn::new(self.invalidated.load(Ordering::Acquire)));
            cache
        };
        let own = known.unwrap_or_else(|| self.databases.write().entry(database).or_insert_with(new).clone());
        SessionCatalog {
            database,
            own,
            shared: self.shared.clone(),
            local: LocalCatalog::default(),
            recorder: Default::default(),
        }
    }

    /// On a reader: the writer has changed catalogs at or before `lsn`. Called before a snapshot can be taken there.
    pub fn invalidate(&self, lsn: Lsn) {
        self.invalidated.store(lsn.get(), Ordering::Release);
        self.databases.read().values().chain([&self.shared]).for_each(|cache| cache.invalidate(lsn));
    }

    pub(crate) fn oids(&self) -> &OidAllocator {
        &self.oids
    }

    /// Forgets a database that has been dropped.
    pub fn forget_database(&self, database: Oid) {
        self.databases.write().remove(&database);
    }
}

/// One session's way to the catalogs: the shared caches, and what its own transaction changed.
#[derive(Debug)]
pub struct SessionCatalog {
    database: Oid,
    own: Arc<DatabaseCache>,
    shared: Arc<DatabaseCache>,
    local: LocalCatalog,
    recorder: dependencies::Recorder,
}

impl SessionCatalog {
    fn cache_of(&self, lookup: Lookup) -> &DatabaseCache {
        if lookup.is_shared() { &self.shared } else { &self.own }
    }

    /// What the statement under way has done, while somebody has put a journal here.
    pub fn journal(&self) -> &parking_lot::Mutex<Option<crate::ddl::Journal>> {
        &self.local.journal
    }

    /// The statement of an extension's script that is running.
    pub fn extension_script(&self) -> &parking_lot::Mutex<Option<crate::ddl::ExtensionScript>> {
        &self.local.extension_script
    }

    /// The session's database.
    pub fn database(&self) -> Oid {
        self.database
    }

    /// The catalogs as `store` has them; `snapshot` is the LSN of the store's snapshot.
    #[inline]
    pub fn view_of<'a>(&'a self, store: &'a dyn Store, snapshot: Lsn) -> CatalogView<'a> {
        CatalogView { session: self, store, snapshot }
    }

    /// Notes that the transaction changed rows that these questions depend on, or that what it sees
    /// of its own changes is another set than before (rule 1 in `cache.rs`).
    pub fn note_change(&self, keys: impl IntoIterator<Item = Key>) {
        let mut local = self.local.state.lock();
        self.local.generation.fetch_add(1, Ordering::Relaxed);
        local.forget_answers();
        local.keys.extend(keys);
        self.local.touched.store(!local.keys.is_empty(), Ordering::Release);
    }

    /// Notes an enumeration that the transaction has created outside all subtransactions.
    pub fn note_new_enum(&self, type_oid: Oid) {
        self.local.state.lock().new_enums.push(type_oid);
    }

    /// Whether an enumeration ends with the transaction if that is rolled back.
    pub fn is_new_enum(&self, type_oid: Oid) -> bool {
        self.local.state.lock().new_enums.contains(&type_oid)
    }

    /// Notes a label that the transaction has added to an enumeration.
    pub fn note_new_label(&self, label: Oid) {
        self.local.state.lock().new_labels.push(label);
    }

    /// Whether a label may still be taken back, so that nothing may use it yet.
    pub fn is_new_label(&self, label: Oid) -> bool {
        self.has_changes() && self.local.state.lock().new_labels.contains(&label)
    }

    /// Part of the transaction was rolled back: what it sees of itself is no longer what it saw.
    pub fn rolled_back_to_savepoint(&self) {
        self.note_change([]);
    }

    /// Whether the current transaction changed catalogs.
    #[inline]
    pub fn has_changes(&self) -> bool {
        self.local.is_touched()
    }

    /// The first half of committing: call it before the commit record is appended, tell the result
    /// [`Pending::committed`] when the LSN is known, and then call [`SessionCatalog::transaction_ended`].
    /// `None` when the transaction changed no catalog.
    pub fn begin_commit(&self) -> Option<Pending> {
        if !self.local.is_touched() {
            return None;
        }
        let keys = self.local.state.lock().keys.iter().cloned().collect();
        Some(Pending::begin(keys, self.own.clone(), self.shared.clone()))
    }

    /// As [`SessionCatalog::begin_commit`], for a change that no transaction owns.
    pub(crate) fn begin_overwrite(&self, keys: Vec<Key>) -> Pending {
        Pending::begin(keys, self.own.clone(), self.shared.clone())
    }

    /// The transaction is over, one way or the other.
    pub fn transaction_ended(&self) {
        if self.local.is_touched() {
            let mut local = self.local.state.lock();
            local.keys.clear();
            local.keys.shrink_to(KEPT_CAPACITY);
            local.new_labels.clear();
            local.new_enums.clear();
            local.forget_answers();
            self.local.touched.store(false, Ordering::Release);
        }
    }
}

/// A state of the catalogs as one session sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogState {
    /// What has been committed.
    pub version: Lsn,
    /// What the session's own transaction has changed; 0 for nothing.
    own_changes: u64,
}

/// Which questions the current transaction must answer itself, and the answers it found.
#[derive(Debug, Default)]
struct LocalCatalog {
    journal: parking_lot::Mutex<Option<crate::ddl::Journal>>,
    extension_script: parking_lot::Mutex<Option<crate::ddl::ExtensionScript>>,
    touched: AtomicBool,
    /// Counts changes of what the session's transactions see of themselves.
    generation: AtomicU64,
    state: Mutex<LocalState>,
}

#[derive(Debug, Default)]
struct LocalState {
    keys: HashSet<Key, FxBuildHasher>,
    /// Each with the snapshot that it was read by. Others may change the same object: two can index a table at once.
    answers: HashMap<Key, (Lsn, Answer), FxBuildHasher>,
    /// Labels that the transaction has added to enumerations.
    new_labels: Vec<Oid>,
    new_enums: Vec<Oid>,
}

impl LocalState {
    fn forget_answers(&mut self) {
        self.answers.clear();
        if self.answers.capacity() > 2 * KEPT_CAPACITY {
            self.answers.shrink_to(KEPT_CAPACITY);
        }
    }
}

impl LocalCatalog {
    #[inline]
    fn is_touched(&self) -> bool {
        self.touched.load(Ordering::Acquire)
    }
}

/// The catalogs at one snapshot, through the caches. Make one for each statement.
///
/// A lookup that has been answered before reads no page and allocates nothing. All lookups fail
/// only as reading pages fails; "no such object" is `None`, and the error is the caller's.
#[derive(Clone, Copy)]
pub struct CatalogView<'a> {
    session: &'a SessionCatalog,
    store: &'a dyn Store,
    snapshot: Lsn,
}

impl<'a> CatalogView<'a> {
    /// The database whose catalogs these are.
    pub fn database(&self) -> Oid {
        self.session.database
    }

    /// Names the state of the catalogs: plans made under equal versions are good for each other.
    /// `None` when this transaction or a commit under way has changes of its own, so that nothing may
    /// be kept for others or taken from them.
    pub fn version(&self) -> Option<Lsn> {
        if self.session.local.is_touched() {
            return None;
        }
        let own = self.session.own.version(self.snapshot)?;
        Some(own.max(self.session.shared.version(self.snapshot)?))
    }

    /// As [`CatalogView::version`], for what the session keeps for itself: its transaction's changes are part of the
    /// state. `None` while others' changes are on their way.
    #[inline]
    pub fn state(&self) -> Option<CatalogState> {
        let local = &self.session.local;
        let own_changes = if local.is_touched() { local.generation.load(Ordering::Relaxed) } else { 0 };
        let version = self.session.own.version(self.snapshot)?;
        Some(CatalogState { version: version.max(self.session.shared.version(self.snapshot)?), own_changes })
    }

    /// Whether an index's definition may have changed after `lsn`, or in the own transaction.
    pub(crate) fn has_index_changed(&self, index: Oid, lsn: Lsn) -> bool {
        let (key, local) = (KeyRef::oid(Lookup::IndexByOid, index), &self.session.local);
        local.is_touched() && local.state.lock().keys.contains(&key)
            || !self.session.own.is_unchanged(&key, lsn)
    }

    /// The rows below the caches.
    pub fn store(&self) -> &'a dyn Store {
        self.depend_on_all();
        self.store
    }

    /// All rows of a catalog, read from its pages.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn scan<R: CatalogRow>(&self) -> PgResult<Vec<R>> {
        Ok(scan_rows(self.store())?.into_iter().map(|(_, row)| row).collect())
    }

    /// The rows whose leading columns in a system index equal `key`, read from pages: for catalogs
    /// that no lookup below covers.
    ///
    /// # Errors
    /// Those of reading pages.
    ///
    /// # Panics
    /// If the catalog has no index with that OID.
    pub fn probe<R: CatalogRow>(&self, index: Oid, key: &[Datum]) -> PgResult<Vec<R>> {
        probe_list(self.store(), index, key)
    }

    fn answer(&self, key: KeyRef<'_>, load: impl FnOnce(&dyn Store) -> PgResult<Answer>) -> PgResult<Answer> {
        self.session.recorder.add(key);
        let (local, cache) = (&self.session.local, self.session.cache_of(key.lookup));
        if local.is_touched() {
            let state = local.state.lock();
            if state.keys.contains(&key) {
                if let Some((read_at, answer)) = state.answers.get(&key)
                    && (self.snapshot <= *read_at || cache.is_unchanged(&key, *read_at))
                {
                    return Ok(answer.clone());
                }
                drop(state);
                let answer = load(self.store)?;
                local.state.lock().answers.insert(key.to_key(), (self.snapshot, answer.clone()));
                return Ok(answer);
            }
        }
        if let Some(answer) = cache.get(&key, self.snapshot) {
            return Ok(answer);
        }
        let answer = load(self.store)?;
        cache.put(&key, self.snapshot, answer.clone());
        Ok(answer)
    }

    /// The object that a question is about.
    fn object<T: Any + Send + Sync>(
        &self,
        key: KeyRef<'_>,
        load: impl FnOnce(&dyn Store) -> PgResult<Option<T>>,
    ) -> PgResult<Option<Arc<T>>> {
        let answer = self.answer(key, |store| {
            Ok(match load(store)? {
                Some(object) => Answer::Object(Arc::new(object)),
                None => Answer::Absent,
            })
        })?;
        match answer {
            Answer::Absent => Ok(None),
            Answer::Object(object) => Ok(Some(object.downcast().expect("a lookup has one type of answer"))),
            Answer::Oid(_) => unreachable!("a lookup of objects was answered by an OID"),
        }
    }

    /// All rows that a question is about.
    fn list<R: CatalogRow + Any + Send + Sync>(
        &self,
        key: KeyRef<'_>,
        index: Oid,
        columns: &[Datum],
    ) -> PgResult<Arc<Vec<Arc<R>>>> {
        let found = self.object(key, |store| {
            let rows: Vec<R> = probe_list(store, index, columns)?;
            Ok(Some(rows.into_iter().map(Arc::new).collect::<Vec<Arc<R>>>()))
        })?;
        Ok(found.expect("a list is never absent"))
    }

    /// The one row that a question is about.
    fn row<R: CatalogRow + Any + Send + Sync>(
        &self,
        key: KeyRef<'_>,
        index: Oid,
        columns: &[Datum],
    ) -> PgResult<Option<Arc<R>>> {
        self.object(key, |store| crate::store::probe_one(store, index, columns))
    }

    /// The OID that a name stands for.
    fn oid(
        &self,
        key: KeyRef<'_>,
        load: impl FnOnce(&dyn Store) -> PgResult<Option<Oid>>,
    ) -> PgResult<Option<Oid>> {
        let answer = self.answer(key, |store| Ok(load(store)?.map_or(Answer::Absent, Answer::Oid)))?;
        match answer {
            Answer::Absent => Ok(None),
            Answer::Oid(oid) => Ok(Some(oid)),
            Answer::Object(_) => unreachable!("a lookup of OIDs was answered by an object"),
        }
    }
}
