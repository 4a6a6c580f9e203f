//! The one way to open a relation: lock it, take in what others have committed, then read its definition and storage.
//!
//! Whoever held the lock before may have altered, rewritten or dropped the relation. A scope's catalogs take that in when
//! the lock is granted, but a definition that was read earlier stays what it was.

use crate::scope::StatementScope;
use crate::settings::Parameter;
use redoubt_access::{Heap, LongValues, TableId};
use redoubt_buffer::RelNode;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{CatalogState, Relation};
use redoubt_error::{ErrorClass, PgError, PgResult};
use redoubt_exec::OpenTable;
use redoubt_functions::Oid;
use redoubt_plan::Plan;
use redoubt_plan::range::RangeKind;
use redoubt_txn::{LockMode, LockTag};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// The classes of SQLSTATEs that depend on definitions: features, data exceptions, syntax and access rules.
const REFUSALS: [ErrorClass; 3] =
    [ErrorClass::FeatureNotSupported, ErrorClass::DataException, ErrorClass::SyntaxOrAccessRule];

/// A relation's definition, read after the transaction had locked it. Only this leads to its rows.
pub struct LockedRelation(Arc<Relation>);

impl std::ops::Deref for LockedRelation {
    type Target = Arc<Relation>;

    fn deref(&self) -> &Arc<Relation> {
        &self.0
    }
}

/// The tables that a session has opened in one state of the catalogs.
#[derive(Default)]
pub(crate) struct OpenTables {
    under: Option<CatalogState>,
    by_oid: rustc_hash::FxHashMap<Oid, OpenTable>,
}

impl OpenTables {
    const MAX_TABLES: usize = 28;

    fn get(&self, now: CatalogState, oid: Oid) -> Option<OpenTable> {
        self.by_oid.get(&oid).filter(|_| self.under == Some(now)).cloned()
    }

    fn insert(&mut self, now: CatalogState, oid: Oid, table: OpenTable) {
        if self.under.replace(now) != Some(now) || self.by_oid.len() >= Self::MAX_TABLES {
            self.by_oid.clear();
        }
        self.by_oid.insert(oid, table);
    }
}

impl StatementScope<'_> {
    /// Locks a relation until the transaction ends; nothing if it has been dropped.
    ///
    /// # Errors
    /// Those of locking and of reading the catalogs.
    pub fn try_open_relation(&self, oid: Oid, mode: LockMode) -> PgResult<Option<LockedRelation>> {
        let (seen, relation) = (self.catalog_seen(), self.catalog().relation_by_oid(oid)?);
        crate::run::RelationLock::on(self, oid, relation.as_deref(), mode).acquire(self.tx.txn())?;
        let is_unchanged = seen == self.catalog_seen() && self.catalog().state().is_some();
        if is_unchanged { Ok(relation.map(LockedRelation)) } else { self.read_locked(oid) }
    }

    /// As [`StatementScope::try_open_relation`], for one that must be there.
    ///
    /// # Errors
    /// `XX000` if it is not, as in PostgreSQL.
    pub fn open_relation(&self, oid: Oid, mode: LockMode) -> PgResult<LockedRelation> {
        self.try_open_relation(oid, mode)?.ok_or_else(|| missing(oid))
    }

    /// The same under whatever lock the transaction has on it, or else ACCESS SHARE.
    fn reopen(&self, oid: Oid) -> PgResult<LockedRelation> {
        self.ensure_lock(oid)?;
        self.read_locked(oid)?.ok_or_else(|| missing(oid))
    }

    /// Takes ACCESS SHARE on those of a plan's tables that the transaction has no lock on; says whether there were any.
    ///
    /// # Errors
    /// Those of locking.
    pub fn lock_unlocked_tables(&self, plan: &Plan) -> PgResult<bool> {
        plan.ranges.iter().try_fold(false, |any_new, range| match range.kind {
            RangeKind::Relation { relid, .. } => Ok(self.ensure_lock(relid)? || any_new),
            _ => Ok(any_new),
        })
    }

    fn ensure_lock(&self, oid: Oid) -> PgResult<bool> {
        let tag = LockTag::Relation { database: self.facts().database, relation: oid };
        // System catalogs keep their columns and their storage.
        let is_safe =
            is_built_in(oid) || self.engine().locks().strongest_held(&self.facts().backend, tag).is_some();
        Ok(!is_safe && self.tx.lock_relation(self, oid, LockMode::AccessShare)?)
    }

    fn read_locked(&self, oid: Oid) -> PgResult<Option<LockedRelation>> {
        Ok(self.catalog().relation_by_oid(oid)?.map(LockedRelation))
    }

    /// Locks the relations that `list` gives, and asks it again if the catalogs have changed meanwhile.
    ///
    /// # Errors
    /// Those of `list` and of locking.
    pub fn lock_listed(
        &self,
        mode: LockMode,
        mut list: impl FnMut() -> PgResult<Vec<Oid>>,
    ) -> PgResult<Vec<Oid>> {
        loop {
            let (seen, listed) = (self.catalog_seen(), list()?);
            listed.iter().try_for_each(|oid| self.tx.lock_relation(self, *oid, mode).map(drop))?;
            if seen == self.catalog_seen() {
                return Ok(listed);
            }
        }
    }

    /// Analyzes a statement whose relations are not locked yet. If it is refused, a migration that holds their locks may
    /// be about to make it valid, and is waited for. Nothing is returned when it is to be tried again in a new scope.
    ///
    /// # Errors
    /// Those of `analyze` and of locking.
    pub fn analyze_unlocked<T>(&self, analyze: impl FnOnce() -> PgResult<T>) -> PgResult<Option<T>> {
        let seen = self.catalog_seen();
        let (error, named) = match self.tx.catalog.noting_names(analyze) {
            (Err(error), named) if REFUSALS.contains(&error.class()) => (error, named),
            (result, _) => return result.map(Some),
        };
        for oid in &named {
            self.tx.lock_relation(self, *oid, LockMode::AccessShare)?;
        }
        if seen == self.catalog_seen() { Err(error) } else { Ok(None) }
    }

    /// The rows of a table or sequence.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn heap_of(&self, relation: &LockedRelation) -> PgResult<Arc<Heap>> {
        self.heap_in(relation.node, relation)
    }

    /// Empty storage for a table that keeps its old until [`Ddl::adopt_storage`].
    ///
    /// # Errors
    /// Those of writing pages.
    pub fn new_heap_for(&self, table: Oid) -> PgResult<Arc<Heap>> {
        let relation = self.reopen(table)?;
        self.heap_in(Ddl::new(self.store(), &self.path).new_storage(table)?, &relation)
    }

    /// How many blocks a table has. This takes no lock, so the answer may be about storage that is being replaced.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn blocks_of(&self, table: &Relation) -> PgResult<u32> {
        Ok(self.heap_in(table.node, table)?.nblocks())
    }

    /// The same for its long values.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn overflow_blocks_of(&self, table: &Relation) -> PgResult<u32> {
        self.heap_in(table.node, table)?.overflow_blocks()
    }

    fn heap_in(&self, node: RelNode, relation: &Relation) -> PgResult<Arc<Heap>> {
        let database = if relation.class.relisshared { 0 } else { self.facts().database };
        let heap = self.engine().heap(node, TableId { database, relation: relation.oid })?;
        // A table that changes its persistence gets other storage.
        if relation.persistence == 't' && node == relation.node {
            heap.mark_temporary();
        }
        Ok(heap)
    }

    /// What the executor needs of a table.
    pub(crate) fn open_table(&self, oid: Oid) -> PgResult<OpenTable> {
        self.ensure_lock(oid)?;
        let is_lz4 = &*self.tx.settings.text(Parameter::DefaultToastCompression) == "lz4";
        let default_method = if is_lz4 { 'l' } else { 'p' };
        let Some(now) = self.catalog().state() else { return self.read_table(oid, default_method) };
        let known = self.tx.state.open_tables.borrow().get(now, oid);
        if let Some(table) = known.filter(|table| table.long_values.default_method == default_method) {
            return Ok(table);
        }
        let table = self.read_table(oid, default_method)?;
        self.tx.state.open_tables.borrow_mut().insert(now, oid, table.clone());
        Ok(table)
    }

    fn read_table(&self, oid: Oid, default_method: char) -> PgResult<OpenTable> {
        let (catalog, relation) = (self.catalog(), self.read_locked(oid)?.ok_or_else(|| missing(oid))?);
        if relation.kind == 'f' {
            catalog.check_foreign_changes(&relation, "change or lock rows of")?;
            return Err(PgError::unsupported(format!("this use of foreign table \"{}\"", relation.name)));
        }
        let schema = catalog.namespace_by_oid(relation.namespace)?;
        Ok(OpenTable {
            heap: self.heap_of(&relation)?,
            name: relation.name.clone(),
            schema: schema.map_or_else(|| "".into(), |row| row.nspname.clone()),
            fillfactor: relation.option("fillfactor").and_then(|text| text.parse().ok()).unwrap_or(100),
            long_values: LongValues {
                columns: relation.column_storage.clone(),
                default_method,
                target_bytes: relation.option("toast_tuple_target").and_then(|text| text.parse().ok()),
            },
        })
    }
}

pub(crate) fn missing(oid: Oid) -> PgError {
    PgError::internal(format!("could not open relation with OID {oid}"))
}
