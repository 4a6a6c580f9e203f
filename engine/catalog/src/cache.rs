//! The catalog cache, shared by all sessions of a database.
//!
//! An entry is the result of one lookup (a [`Key`]), positive or negative, and is valid for every snapshot at or after
//! the entry's `valid_from`. The following rules maintain this. They are numbered so that code can cite them:
//!
//! 1. A transaction that changes catalog rows records the keys of the old and new rows ([`crate::invalidation`]). Until
//!    it ends, it bypasses this cache for those keys and reads pages.
//! 2. Before its commit record is appended, its keys are marked *pending* here and their entries are removed. No
//!    snapshot can include the commit before that.
//! 3. Once the commit LSN is known, it is recorded as each key's last change, and the key is no longer pending. An
//!    abort only clears the pending mark.
//! 4. A lookup may use an entry if its snapshot is at or after the entry's `valid_from`.
//! 5. A result read from pages is cached only if the key is not pending and its last change is not after the lookup's
//!    snapshot. The LSN of that change becomes the entry's `valid_from`.
//!
//! Last-change LSNs are discarded one shard at a time. The shard's `default_last_change_lsn` then serves as the last
//! change of every key that has no recorded LSN, and is never lower than the real one.

use hashbrown::{Equivalent, HashMap};
use parking_lot::RwLock;
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use rustc_hash::{FxBuildHasher, FxHasher};
use std::any::Any;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The kinds of catalog lookup that are cached. Each has its own key shape and result type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)] // The variants say it.
pub enum LookupKind {
    NamespaceByOid,
    NamespaceByName,
    RelationByOid,
    RelationByName,
    IndexByOid,
    ConstraintByOid,
    ChildrenByParent,
    /// A superset of the bounds of a table's partitions. It is not read from pages, but passed on from one transaction
    /// that changes the partitions to the next; see [`crate::CatalogView::take_partition_bounds`].
    PartitionBounds,
    TypeByOid,
    TypeByName,
    DomainConstraints,
    EnumByType,
    EnumByOid,
    RangeByType,
    RangeByMultirange,
    CollationByOid,
    CollationsByName,
    CastByTypes,
    ProcByOid,
    ProcsByName,
    AggregateByProc,
    OperatorByOid,
    OperatorsByName,
    OpclassByOid,
    OpclassesByMethod,
    OpfamilyByOid,
    AmopsByFamily,
    AmopsByOperator,
    AmprocsByFamily,
    MethodByOid,
    MethodByName,
    LanguageByOid,
    LanguageByName,
    TsConfigByOid,
    TsConfigByName,
    TsDictByOid,
    TsDictByName,
    TsDictionary,
    TsMapping,
    TextSearchVersion,
    Publications,
    RoleByOid,
    RoleByName,
    MembershipsByMember,
    DatabaseByOid,
    DatabaseByName,
    TablespaceByOid,
    TablespaceByName,
    MembershipOptions,
    /// A pseudo-key that represents all per-database objects that cached plans do not track individually. It is never
    /// looked up. It is invalidated together with any per-database key that is not [`LookupKind::is_tracked_by_plans`].
    AllUntrackedObjects,
    /// A pseudo-key that represents all objects in the shared catalogs that cached plans do not track individually. It
    /// is never looked up, only invalidated.
    UntrackedSharedObjects,
    /// A pseudo-key that represents the labels of all enums, which are not part of
    /// [`LookupKind::AllUntrackedObjects`]. It is never looked up, only invalidated.
    AllEnumLabels,
}

impl LookupKind {
    /// Whether cached plans track their dependencies on this kind of lookup key by key, rather than as one group.
    pub(crate) fn is_tracked_by_plans(self) -> bool {
        matches!(
            self,
            LookupKind::NamespaceByOid
                | LookupKind::NamespaceByName
                | LookupKind::RelationByOid
                | LookupKind::RelationByName
                | LookupKind::IndexByOid
                | LookupKind::ConstraintByOid
                | LookupKind::ChildrenByParent
                | LookupKind::PartitionBounds
                | LookupKind::TypeByOid
                | LookupKind::TypeByName
        )
    }

    /// Whether the lookup reads a catalog that all databases share.
    pub fn is_shared(self) -> bool {
        matches!(
            self,
            LookupKind::RoleByOid
                | LookupKind::RoleByName
                | LookupKind::MembershipsByMember
                | LookupKind::MembershipOptions
                | LookupKind::DatabaseByOid
                | LookupKind::DatabaseByName
                | LookupKind::TablespaceByOid
                | LookupKind::TablespaceByName
                | LookupKind::UntrackedSharedObjects
        )
    }
}

/// A cache key: a kind of lookup and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    lookup: LookupKind,
    first_oid: Oid,
    second_oid: Oid,
    name: Option<Arc<str>>,
}

/// A [`Key`] with a borrowed name, so that a lookup does not allocate.
#[derive(Clone, Copy, Debug)]
pub struct KeyRef<'a> {
    /// The kind of lookup.
    pub lookup: LookupKind,
    /// The first OID argument (the schema, in a lookup by name), or 0.
    pub first_oid: Oid,
    /// The second OID argument, or 0.
    pub second_oid: Oid,
    /// The name being looked up, if any.
    pub name: Option<&'a str>,
}

impl<'a> KeyRef<'a> {
    /// Returns the key for a lookup by one OID.
    pub fn by_oid(lookup: LookupKind, oid: Oid) -> Self {
        KeyRef { lookup, first_oid: oid, second_oid: 0, name: None }
    }

    /// Returns the key for a lookup by two OIDs.
    pub fn by_oid_pair(lookup: LookupKind, first_oid: Oid, second_oid: Oid) -> Self {
        KeyRef { lookup, first_oid, second_oid, name: None }
    }

    /// Returns the cache key for looking up an object by name in a schema. `schema` is 0 for objects that do not belong
    /// to a schema.
    pub fn by_name(lookup: LookupKind, schema: Oid, name: &'a str) -> Self {
        KeyRef { lookup, first_oid: schema, second_oid: 0, name: Some(name) }
    }

    /// Converts to an owned [`Key`].
    pub fn to_key(self) -> Key {
        Key {
            lookup: self.lookup,
            first_oid: self.first_oid,
            second_oid: self.second_oid,
            name: self.name.map(Arc::from),
        }
    }

    fn hash_code(&self) -> u64 {
        let mut hasher = FxHasher::default();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

impl Key {
    /// Returns a borrowed form of this key.
    pub fn as_ref(&self) -> KeyRef<'_> {
        KeyRef {
            lookup: self.lookup,
            first_oid: self.first_oid,
            second_oid: self.second_oid,
            name: self.name.as_deref(),
        }
    }

    /// Returns the kind of lookup.
    pub fn lookup_kind(&self) -> LookupKind {
        self.lookup
    }
}

impl Hash for KeyRef<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.first_oid) << 32 | u64::from(self.second_oid));
        state.write_u8(self.lookup as u8);
        if let Some(name) = self.name {
            state.write(name.as_bytes());
        }
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_ref().hash(state);
    }
}

impl Equivalent<Key> for KeyRef<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        self.lookup == key.lookup
            && self.first_oid == key.first_oid
            && self.second_oid == key.second_oid
            && self.name == key.name.as_deref()
    }
}

/// The result of a lookup.
#[derive(Clone, Debug)]
pub enum LookupResult {
    /// There is no such object.
    Absent,
    /// The object's OID. The object itself is fetched by a second lookup with that OID.
    Oid(Oid),
    /// The object that was found. Its concrete type depends on the kind of lookup.
    Object(Arc<dyn Any + Send + Sync>),
}

#[derive(Debug)]
struct Entry {
    valid_from: Lsn,
    result: LookupResult,
}

#[derive(Debug, Default)]
struct Shard {
    entries: HashMap<Key, Entry, FxBuildHasher>,
    /// The LSN of each key's last change. Keys not in the map last changed at or before `default_last_change_lsn`.
    last_change_lsns: HashMap<Key, Lsn, FxBuildHasher>,
    /// For each key, the number of transactions that changed it and are now committing.
    pending_change_counts: HashMap<Key, u32, FxBuildHasher>,
    default_last_change_lsn: Lsn,
}

impl Shard {
    fn last_change_lsn(&self, key: &KeyRef<'_>) -> Lsn {
        self.last_change_lsns
            .get(key)
            .map_or(self.default_last_change_lsn, |lsn| (*lsn).max(self.default_last_change_lsn))
    }
}

const SHARD_COUNT: usize = 16;
/// A cache shard is cleared when it reaches this many entries. The limit only bounds memory use, and is not tuned to
/// fit a typical workload.
const MAX_SHARD_ENTRIES: usize = 16 * 1024;
/// The capacity that a shard's hash table retains on invalidation. It is limited because invalidations can be frequent,
/// and clearing takes time proportional to capacity, used or not.
pub(crate) const RETAINED_CAPACITY: usize = 256;
/// The maximum number of keys for which a cache shard stores the LSN of the last change. At this limit the LSNs are
/// discarded, and the shard's `default_last_change_lsn` is raised to at least the highest of them.
const MAX_LAST_CHANGE_LSNS: usize = 4 * 1024;

/// The catalog cache of one database. The cache of database 0 serves the shared catalogs.
#[derive(Debug, Default)]
pub struct DatabaseCache {
    shards: [RwLock<Shard>; SHARD_COUNT],
    /// The highest LSN of a commit that changed the catalogs.
    last_change_lsn: AtomicU64,
    /// The number of catalog-changing commits in progress.
    catalog_commits_in_progress: AtomicU64,
}

impl DatabaseCache {
    fn shard(&self, key: &KeyRef<'_>) -> &RwLock<Shard> {
        // The hash map uses the lowest and highest bits, so the bits used here are independent of its buckets.
        &self.shards[(key.hash_code() >> 40) as usize % SHARD_COUNT]
    }

    /// Returns the cached result if it is valid for a snapshot at LSN `snapshot` (rule 4 in the module documentation).
    pub fn get(&self, key: &KeyRef<'_>, snapshot: Lsn) -> Option<LookupResult> {
        let shard = self.shard(key).read();
        let entry = shard.entries.get(key)?;
        (entry.valid_from <= snapshot).then(|| entry.result.clone())
    }

    /// Like [`DatabaseCache::get`], but removes the entry, also if it is not valid for the snapshot.
    pub(crate) fn take(&self, key: &KeyRef<'_>, snapshot: Lsn) -> Option<LookupResult> {
        let entry = self.shard(key).write().entries.remove(key)?;
        (entry.valid_from <= snapshot).then_some(entry.result)
    }

    /// Caches a result that was read from pages at `snapshot`, unless the key has changed since then or a change to it
    /// is committing (rule 5 in the module documentation).
    pub fn put(&self, key: &KeyRef<'_>, snapshot: Lsn, result: LookupResult) {
        let mut shard = self.shard(key).write();
        let valid_from = shard.last_change_lsn(key);
        if shard.pending_change_counts.contains_key(key) || valid_from > snapshot {
            return;
        }
        if shard.entries.len() >= MAX_SHARD_ENTRIES {
            shard.entries.clear();
        }
        shard.entries.insert(key.to_key(), Entry { valid_from, result });
    }

    /// Whether the key has not changed after `version` and has no pending change.
    pub(crate) fn is_unchanged(&self, key: &KeyRef<'_>, version: Lsn) -> bool {
        let shard = self.shard(key).read();
        !shard.pending_change_counts.contains_key(key) && shard.last_change_lsn(key) <= version
    }

    /// Marks the key as having a pending change, and removes its entry (rule 2 in the module documentation).
    fn begin_change(&self, key: &Key) {
        let mut shard = self.shard(&key.as_ref()).write();
        *shard.pending_change_counts.entry(key.clone()).or_insert(0) += 1;
        shard.entries.remove(key);
    }

    /// Clears the key's pending mark and, on commit, records the LSN of the change (rule 3 in the module
    /// documentation).
    fn finish_pending_change(&self, key: &Key, committed: Option<Lsn>) {
        let mut shard = self.shard(&key.as_ref()).write();
        let count = shard.pending_change_counts.get_mut(key).expect("an ending key is pending");
        *count -= 1;
        if *count == 0 {
            shard.pending_change_counts.remove(key);
        }
        let Some(lsn) = committed else { return };
        if shard.last_change_lsns.len() >= MAX_LAST_CHANGE_LSNS {
            let highest = shard.last_change_lsns.values().copied().max().unwrap_or(Lsn::ZERO);
            shard.default_last_change_lsn = shard.default_last_change_lsn.max(highest);
            shard.last_change_lsns.clear();
        }
        let last = shard.last_change_lsns.entry(key.clone()).or_insert(lsn);
        *last = (*last).max(lsn);
    }

    /// Returns the LSN of the last catalog change, if a snapshot at `snapshot` includes it. Two snapshots with the same
    /// result see identical catalogs. Returns `None` while a change is committing.
    #[inline]
    pub fn visible_catalog_version(&self, snapshot: Lsn) -> Option<Lsn> {
        // The order of the loads matters: if no commit is in progress, `last_change_lsn` covers every commit that a
        // snapshot can include (rule 2).
        if self.catalog_commits_in_progress.load(Ordering::Acquire) != 0 {
            return None;
        }
        let last = Lsn::new(self.last_change_lsn.load(Ordering::Acquire));
        (last <= snapshot).then_some(last)
    }

    /// Invalidates every key as of `lsn`, which no snapshot includes yet. This applies rules 2 and 3 of the module
    /// documentation to all keys at once.
    pub(crate) fn invalidate(&self, lsn: Lsn) {
        self.last_change_lsn.fetch_max(lsn.get(), Ordering::AcqRel);
        for shard in &self.shards {
            let mut shard = shard.write();
            shard.default_last_change_lsn = shard.default_last_change_lsn.max(lsn);
            shard.entries.clear();
            shard.entries.shrink_to(RETAINED_CAPACITY);
        }
    }

    /// Removes all entries and frees the memory of the hash tables.
    pub(crate) fn release_memory(&self) {
        self.invalidate(Lsn::new(self.last_change_lsn.load(Ordering::Acquire)));
        self.shards.iter().for_each(|shard| shard.write().entries.shrink_to_fit());
    }

    /// Removes all entries, so that later lookups read the catalogs again.
    pub fn clear(&self) {
        for shard in &self.shards {
            shard.write().entries.clear();
        }
    }
}

/// The keys changed by a committing transaction, marked pending in its database's cache and in the shared cache.
/// Dropping this without calling [`PendingInvalidations::mark_committed`] means that the transaction aborted.
#[derive(Debug)]
#[must_use = "keys stay pending until the transaction's end is told"]
pub struct PendingInvalidations {
    keys: Vec<Key>,
    database_cache: Arc<DatabaseCache>,
    shared_cache: Arc<DatabaseCache>,
    commit_lsn: Option<Lsn>,
    /// The results that are cached for changed keys if the transaction commits.
    pub(crate) results_after_commit: Vec<(Key, LookupResult)>,
}

impl PendingInvalidations {
    /// Marks the keys as having a pending change (rule 2 in the module documentation). Must be called before the commit
    /// record is appended.
    pub fn begin(
        keys: Vec<Key>,
        database_cache: Arc<DatabaseCache>,
        shared_cache: Arc<DatabaseCache>,
    ) -> PendingInvalidations {
        let pending = PendingInvalidations {
            keys,
            database_cache,
            shared_cache,
            commit_lsn: None,
            results_after_commit: Vec::new(),
        };
        pending.shared_cache.catalog_commits_in_progress.fetch_add(1, Ordering::AcqRel);
        pending.database_cache.catalog_commits_in_progress.fetch_add(1, Ordering::AcqRel);
        for key in &pending.keys {
            pending.cache_for_key(key).begin_change(key);
        }
        pending
    }

    fn cache_for_key(&self, key: &Key) -> &DatabaseCache {
        if key.lookup.is_shared() { &self.shared_cache } else { &self.database_cache }
    }

    /// Records that the transaction committed at `lsn`.
    pub fn mark_committed(mut self, lsn: Lsn) {
        self.commit_lsn = Some(lsn);
    }
}

impl Drop for PendingInvalidations {
    fn drop(&mut self) {
        for key in &self.keys {
            self.cache_for_key(key).finish_pending_change(key, self.commit_lsn);
        }
        if let Some(lsn) = self.commit_lsn {
            for (key, result) in std::mem::take(&mut self.results_after_commit) {
                self.cache_for_key(&key).put(&key.as_ref(), lsn, result);
            }
        }
        let touched = |shared| self.keys.iter().any(|key| key.lookup.is_shared() == shared);
        for (cache, touched) in [(&self.shared_cache, touched(true)), (&self.database_cache, touched(false))]
        {
            if let Some(lsn) = self.commit_lsn.filter(|_| touched) {
                cache.last_change_lsn.fetch_max(lsn.get(), Ordering::AcqRel);
            }
            cache.catalog_commits_in_progress.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lsn(n: u64) -> Lsn {
        Lsn::new(n)
    }

    fn cached_oid(cache: &DatabaseCache, key: &KeyRef<'_>, snapshot: u64) -> Option<Oid> {
        match cache.get(key, lsn(snapshot))? {
            LookupResult::Oid(oid) => Some(oid),
            other => panic!("unexpected {other:?}"),
        }
    }

    fn new_caches() -> (Arc<DatabaseCache>, Arc<DatabaseCache>) {
        Default::default()
    }

    #[test]
    fn entry_is_valid_for_snapshots_at_or_after_its_last_change() {
        let (own, shared) = new_caches();
        let key = KeyRef::by_name(LookupKind::RelationByName, 2200, "t");
        own.put(&key, lsn(5), LookupResult::Oid(1));
        assert_eq!(cached_oid(&own, &key, 1), Some(1), "nothing ever changed");

        assert_eq!(own.visible_catalog_version(lsn(9)), Some(lsn(0)));
        let pending = PendingInvalidations::begin(vec![key.to_key()], own.clone(), shared.clone());
        assert_eq!(cached_oid(&own, &key, 9), None);
        own.put(&key, lsn(9), LookupResult::Oid(1));
        assert_eq!(cached_oid(&own, &key, 9), None, "a pending key is not kept");
        assert_eq!(own.visible_catalog_version(lsn(9)), None, "a change is under way");
        pending.mark_committed(lsn(10));
        assert_eq!(
            (own.visible_catalog_version(lsn(9)), own.visible_catalog_version(lsn(11))),
            (None, Some(lsn(10)))
        );
        assert_eq!(shared.visible_catalog_version(lsn(9)), Some(lsn(0)));

        own.put(&key, lsn(9), LookupResult::Oid(1));
        assert_eq!(cached_oid(&own, &key, 9), None, "an older reader's answer is not kept");
        own.put(&key, lsn(12), LookupResult::Oid(2));
        assert_eq!(cached_oid(&own, &key, 10), Some(2));
        assert_eq!(cached_oid(&own, &key, 9), None, "nor does an older reader get the new answer");
    }

    #[test]
    fn abort_only_removes_the_entry() {
        let (own, shared) = new_caches();
        let key = KeyRef::by_oid(LookupKind::RoleByOid, 10);
        shared.put(&key, lsn(5), LookupResult::Oid(1));
        drop(PendingInvalidations::begin(vec![key.to_key()], own.clone(), shared.clone()));
        assert_eq!(
            (own.visible_catalog_version(lsn(0)), shared.visible_catalog_version(lsn(0))),
            (Some(lsn(0)), Some(lsn(0)))
        );
        shared.put(&key, lsn(1), LookupResult::Oid(1));
        assert_eq!(cached_oid(&shared, &key, 1), Some(1));
    }

    #[test]
    fn discarding_last_change_lsns_raises_the_default_lsn() {
        let (own, shared) = new_caches();
        let change = |n: u64| {
            let key = KeyRef::by_oid(LookupKind::TypeByOid, n as Oid).to_key();
            PendingInvalidations::begin(vec![key], own.clone(), shared.clone()).mark_committed(lsn(n));
        };
        (1..=200_000).for_each(change);
        for n in [1, 1000, 199_999] {
            let key = KeyRef::by_oid(LookupKind::TypeByOid, n);
            own.put(&key, lsn(u64::from(n) - 1), LookupResult::Oid(n));
            assert_eq!(cached_oid(&own, &key, 200_000), None, "{n} changed after that snapshot");
            own.put(&key, lsn(200_000), LookupResult::Oid(n));
            assert_eq!(cached_oid(&own, &key, 200_000), Some(n));
        }
    }
}
