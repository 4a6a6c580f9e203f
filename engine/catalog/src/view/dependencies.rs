//! Tracks the catalog lookups that a plan depends on, so that unrelated catalog changes do not invalidate it.
//!
//! Lookups of relations, types and schemas are tracked individually. All other objects change rarely and are tracked as
//! one group. Code that reads catalog rows directly, or reads the current transaction's own changes, depends on all of
//! the catalogs. An intermediate cache between a plan and the lookups stores its own [`CatalogDependencies`], and
//! passes them on with [`CatalogView::validate_and_record_dependencies`].

use super::{CatalogState, CatalogView, SessionCatalog};
use crate::cache::{Key, KeyRef, LookupKind};
use crate::ddl::DependencyKind;
use crate::index_oids::DEPEND_DEPENDER;
use crate::rows::{CatalogRow, PgAmop, PgDepend};
use crate::store::probe_rows_without_ids;
use hashbrown::HashSet;
use parking_lot::Mutex;
use redoubt_error::PgResult;
use redoubt_functions::memory::Interner;
use redoubt_functions::{Datum, Oid};
use redoubt_page::Lsn;
use rustc_hash::FxBuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The catalog lookups from which a plan or other cached object was built. The object is valid while their results are
/// unchanged. Only meaningful within one session.
#[derive(Debug)]
pub struct CatalogDependencies {
    recorded_catalog_state: CatalogState,
    /// The keys of the catalog lookups that were made. `None` means a dependency on all of the catalogs.
    lookup_keys: Option<Arc<[Key]>>,
    /// The latest [`CatalogState`] in which the recorded lookups were verified to give unchanged results, stored as
    /// that struct's two fields.
    last_verified_state: [AtomicU64; 2],
}

impl CatalogDependencies {
    fn new(recorded_state: CatalogState, keys: Option<Arc<[Key]>>) -> CatalogDependencies {
        CatalogDependencies {
            recorded_catalog_state: recorded_state,
            lookup_keys: keys,
            last_verified_state: catalog_state_to_array(recorded_state).map(AtomicU64::new),
        }
    }

    /// Creates a dependency on all of the catalogs, as they are in `state`.
    pub fn on_all_catalogs(state: CatalogState) -> CatalogDependencies {
        CatalogDependencies::new(state, None)
    }

    /// Whether the dependencies may include the current transaction's own catalog changes, and so become invalid when
    /// that transaction ends.
    pub fn may_include_uncommitted_changes(&self) -> bool {
        self.lookup_keys.is_none() && self.recorded_catalog_state.local_change_generation != 0
    }

    /// Returns the dependencies without the labels of enums. An analyzed statement keeps its enum constants when their
    /// labels change.
    #[must_use]
    pub fn without_enum_labels(self) -> CatalogDependencies {
        let others = |keys: Arc<[Key]>| {
            keys.iter().filter(|key| key.lookup_kind() != LookupKind::AllEnumLabels).cloned().collect()
        };
        CatalogDependencies::new(self.recorded_catalog_state, self.lookup_keys.map(others))
    }

    /// Interns the list of catalog cache keys that are depended on, so that sessions with the same list share one copy.
    pub fn intern(&mut self) {
        static INTERNED_KEY_LISTS: Interner<[Key]> = Interner::empty();
        self.lookup_keys.iter_mut().for_each(|keys| INTERNED_KEY_LISTS.intern(keys));
    }

    /// Returns the LSN of the last catalog change before the dependencies were recorded.
    pub fn catalog_version_lsn(&self) -> Lsn {
        self.recorded_catalog_state.version
    }
}

impl Clone for CatalogDependencies {
    fn clone(&self) -> Self {
        CatalogDependencies::new(self.recorded_catalog_state, self.lookup_keys.clone())
    }
}

#[inline]
fn catalog_state_to_array(state: CatalogState) -> [u64; 2] {
    [state.version.get(), state.local_change_generation]
}

/// A session's active dependency recordings. They can nest, because planning may call functions that plan their own
/// queries.
#[derive(Debug, Default)]
pub(super) struct DependencyRecorder {
    is_recording: AtomicBool,
    /// The lookup keys collected by each active recording, innermost last. `None` means a dependency on all of the
    /// catalogs.
    recordings: Mutex<Vec<Option<HashSet<Key, FxBuildHasher>>>>,
}

impl DependencyRecorder {
    #[inline]
    pub(super) fn add_key(&self, key: KeyRef<'_>) {
        if self.is_recording.load(Relaxed) && key.lookup.is_tracked_by_plans() {
            for keys in self.recordings.lock().iter_mut().flatten() {
                keys.get_or_insert_with(&key, |key| key.to_key());
            }
        }
    }

    pub(super) fn record_all_catalogs_dependency(&self) {
        if self.is_recording.load(Relaxed) {
            self.recordings.lock().fill(None);
        }
    }
}

/// Records a session's lookups until it is finished or dropped.
#[must_use]
pub struct DependencyRecording<'a> {
    session: &'a SessionCatalog,
    initial_state: Option<CatalogState>,
}

impl DependencyRecording<'_> {
    /// Returns the recorded dependencies, or `None` if another transaction was committing catalog changes when the
    /// recording began.
    pub fn finish(self) -> Option<CatalogDependencies> {
        let keys = self.session.dependency_recorder.recordings.lock().last_mut()?.take();
        let others =
            [LookupKind::AllUntrackedObjects, LookupKind::UntrackedSharedObjects, LookupKind::AllEnumLabels]
                .map(|all| KeyRef::by_oid(all, 0).to_key());
        let keys = keys.map(|keys| keys.into_iter().chain(others).collect::<Arc<[Key]>>());
        Some(CatalogDependencies::new(
            self.initial_state?,
            keys.filter(|keys| !self.session.has_changed_any_key(keys)),
        ))
    }
}

impl Drop for DependencyRecording<'_> {
    fn drop(&mut self) {
        let mut recordings = self.session.dependency_recorder.recordings.lock();
        recordings.pop();
        self.session.dependency_recorder.is_recording.store(!recordings.is_empty(), Relaxed);
    }
}

impl SessionCatalog {
    /// Starts recording lookups. `state` is the [`CatalogView::state`] of the oldest catalog view through which the
    /// lookups will be made.
    pub fn start_recording(&self, state: Option<CatalogState>) -> DependencyRecording<'_> {
        self.dependency_recorder.recordings.lock().push(Some(HashSet::default()));
        self.dependency_recorder.is_recording.store(true, Relaxed);
        DependencyRecording { session: self, initial_state: state }
    }

    fn has_changed_any_key(&self, keys: &[Key]) -> bool {
        self.local.is_modified() && {
            let changed = &self.local.state.lock().changed_keys;
            keys.iter().any(|key| changed.contains(key))
        }
    }
}

impl<'a> CatalogView<'a> {
    /// Starts recording the lookups made through this view and later ones.
    pub fn start_recording(&self) -> DependencyRecording<'a> {
        self.session.start_recording(self.state())
    }

    /// Starts recording the lookups made through this view alone, in a transaction that changes nothing. This also
    /// works while other transactions commit catalog changes.
    pub fn start_recording_at_snapshot(&self) -> DependencyRecording<'a> {
        let state = CatalogState { version: self.snapshot_lsn, local_change_generation: 0 };
        self.session.start_recording(Some(state))
    }

    /// Whether the recorded lookups still have the same results in this view.
    #[inline]
    pub fn are_dependencies_unchanged(&self, dependencies: &CatalogDependencies) -> bool {
        let state = self.state().map(catalog_state_to_array);
        state == Some(dependencies.last_verified_state.each_ref().map(|part| part.load(Relaxed)))
            || self.are_keys_unchanged(dependencies, state)
    }

    fn are_keys_unchanged(&self, dependencies: &CatalogDependencies, state: Option<[u64; 2]>) -> bool {
        let (Some(keys), version) = (&dependencies.lookup_keys, dependencies.catalog_version_lsn()) else {
            return false;
        };
        let is_unchanged =
            |key: &Key| self.session.cache_for_lookup(key.lookup_kind()).is_unchanged(&key.as_ref(), version);
        // A moment's catalogs never change. So its session's privileges have, which no key represents.
        if self.snapshot_lsn < version
            || self.session.has_past_privileges()
            || self.session.has_changed_any_key(keys)
            || !keys.iter().all(is_unchanged)
        {
            return false;
        }
        for (checked, part) in dependencies.last_verified_state.iter().zip(state.into_iter().flatten()) {
            checked.store(part, Relaxed);
        }
        true
    }

    /// Whether the recorded lookups still have the same results in this view. If they do, also adds them to the
    /// dependencies that are currently being recorded.
    pub fn validate_and_record_dependencies(&self, dependencies: &CatalogDependencies) -> bool {
        let (recorder, is_good) =
            (&self.session.dependency_recorder, self.are_dependencies_unchanged(dependencies));
        if is_good && recorder.is_recording.load(Relaxed) {
            match &dependencies.lookup_keys {
                Some(keys) => keys.iter().for_each(|key| recorder.add_key(key.as_ref())),
                None => recorder.record_all_catalogs_dependency(),
            }
        }
        is_good
    }

    /// Makes every plan that is currently recording its dependencies depend on all catalogs, so that any catalog change
    /// invalidates it.
    pub fn depend_on_all_catalogs(&self) {
        self.session.dependency_recorder.record_all_catalogs_dependency();
    }

    /// Returns the extension that owns the operator class of a `pg_amop` row. No plan dependency is recorded, because
    /// the row always belongs to the same extension.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn extension_of_amop(&self, member: Oid) -> PgResult<Option<Oid>> {
        let owner = |catalog: Oid, object: Oid, kind: DependencyKind| {
            let rows: Vec<PgDepend> =
                probe_rows_without_ids(self.store, DEPEND_DEPENDER, &[catalog, object].map(Datum::Oid))?;
            PgResult::Ok(rows.into_iter().find(|row| row.deptype == kind.deptype_code()))
        };
        let Some(class) = owner(PgAmop::CATALOG.oid, member, DependencyKind::Internal)? else {
            return Ok(None);
        };
        Ok(owner(class.refclassid, class.refobjid, DependencyKind::Extension)?.map(|row| row.refobjid))
    }

    /// Like [`CatalogView::probe`], but records a plan dependency only on `relation`. Use it for catalog rows whose
    /// changes matter to plans only when that relation's descriptor also changes.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn probe_with_relation_dependency<R: CatalogRow>(
        &self,
        relation: Oid,
        index: Oid,
        key: &[Datum],
    ) -> PgResult<Vec<R>> {
        self.session.dependency_recorder.add_key(KeyRef::by_oid(LookupKind::RelationByOid, relation));
        probe_rows_without_ids(self.store, index, key)
    }
}
