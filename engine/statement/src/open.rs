//! The only way to open a relation: lock it, catch up with other transactions' commits, then read its definition and
//! storage.
//!
//! This order matters because a previous holder of the lock may have altered, rewritten or dropped the relation. A
//! statement scope's catalogs are refreshed when the lock is granted, but a definition that was read earlier is not.

use crate::scope::StatementScope;
use crate::settings::Parameter;
use redoubt_access::{Heap, TableId, ToastOptions};
use redoubt_buffer::{Fork, RelNode};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{CatalogState, RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_exec::OpenTable;
use redoubt_functions::Oid;
use redoubt_plan::Plan;
use redoubt_plan::range::RangeKind;
use redoubt_txn::{LockMode, LockTag};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// A relation's definition, read after the transaction locked it. Access to the relation's rows requires one of these.
pub struct LockedRelation(Arc<Relation>);

impl std::ops::Deref for LockedRelation {
    type Target = Arc<Relation>;

    fn deref(&self) -> &Arc<Relation> {
        &self.0
    }
}

/// A session's cache of open tables, valid for one catalog state.
#[derive(Default)]
pub(crate) struct OpenTables {
    catalog_state: Option<CatalogState>,
    by_oid: rustc_hash::FxHashMap<Oid, OpenTable>,
}

impl OpenTables {
    const MAX_TABLES: usize = 28;

    fn get(&self, now: CatalogState, oid: Oid) -> Option<OpenTable> {
        self.by_oid.get(&oid).filter(|_| self.catalog_state == Some(now)).cloned()
    }

    fn insert(&mut self, now: CatalogState, oid: Oid, table: OpenTable) {
        if self.catalog_state.replace(now) != Some(now) || self.by_oid.len() >= Self::MAX_TABLES {
            self.by_oid.clear();
        }
        self.by_oid.insert(oid, table);
    }
}

impl StatementScope<'_> {
    /// Locks a relation until the transaction ends and returns its definition, or `None` if it has been dropped.
    ///
    /// # Errors
    /// Fails if the lock cannot be acquired or the catalogs cannot be read.
    pub fn try_open_relation(&self, oid: Oid, mode: LockMode) -> PgResult<Option<LockedRelation>> {
        let (seen, relation) = (self.catalog_lsn(), self.catalog().relation_by_oid(oid)?);
        crate::plan_locks::RelationLock::for_relation(self, oid, relation.as_deref(), mode)
            .acquire(self.tx.txn())?;
        let is_unchanged = seen == self.catalog_lsn() && self.catalog().state().is_some();
        if is_unchanged { Ok(relation.map(LockedRelation)) } else { self.read_locked_relation(oid) }
    }

    /// Like [`StatementScope::try_open_relation`], for a relation that must exist.
    ///
    /// # Errors
    /// `XX000` if it does not, as in PostgreSQL.
    pub fn open_relation(&self, oid: Oid, mode: LockMode) -> PgResult<LockedRelation> {
        self.try_open_relation(oid, mode)?.ok_or_else(|| missing_relation_error(oid))
    }

    /// Opens a relation under the lock that the transaction already has on it, or else under ACCESS SHARE.
    fn reopen_relation(&self, oid: Oid) -> PgResult<LockedRelation> {
        self.lock_unless_held(oid)?;
        self.read_locked_relation(oid)?.ok_or_else(|| missing_relation_error(oid))
    }

    /// Takes ACCESS SHARE on each of a plan's tables that the transaction has not locked. Returns whether it took any
    /// lock.
    ///
    /// # Errors
    /// Fails if a lock cannot be acquired.
    pub fn lock_remaining_plan_tables(&self, plan: &Plan) -> PgResult<bool> {
        plan.ranges.iter().try_fold(false, |any_new, range| match range.kind {
            RangeKind::Relation { relid, .. } => Ok(self.lock_unless_held(relid)? || any_new),
            _ => Ok(any_new),
        })
    }

    fn lock_unless_held(&self, oid: Oid) -> PgResult<bool> {
        let tag = LockTag::Relation { database: self.session_info().database, relation: oid };
        // System catalogs need no lock, since their columns and storage never change.
        let is_safe = is_built_in(oid)
            || self.engine().locks().strongest_held_mode(&self.session_info().backend, tag).is_some();
        Ok(!is_safe && self.tx.lock_relation(self, oid, LockMode::AccessShare)?)
    }

    fn read_locked_relation(&self, oid: Oid) -> PgResult<Option<LockedRelation>> {
        Ok(self.catalog().relation_by_oid(oid)?.map(LockedRelation))
    }

    /// Locks the relations that `list` returns. If the catalogs changed meanwhile, calls `list` again and repeats.
    ///
    /// # Errors
    /// Fails if `list` fails or a lock cannot be acquired.
    pub fn lock_relations_until_list_stable(
        &self,
        mode: LockMode,
        mut list: impl FnMut() -> PgResult<Vec<Oid>>,
    ) -> PgResult<Vec<Oid>> {
        loop {
            let (seen, listed) = (self.catalog_lsn(), list()?);
            listed.iter().try_for_each(|oid| self.tx.lock_relation(self, *oid, mode).map(drop))?;
            if seen == self.catalog_lsn() {
                return Ok(listed);
            }
        }
    }

    /// Opens the heap of a table or sequence.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn open_heap(&self, relation: &LockedRelation) -> PgResult<Arc<Heap>> {
        self.open_heap_by_rel_node(relation.node, relation).inspect(|heap| name_toast_table(heap, relation))
    }

    /// Creates a new, empty heap for a table, which keeps its old one until [`Ddl::switch_to_storage`].
    ///
    /// # Errors
    /// Fails if a page cannot be written.
    pub fn create_new_heap(&self, table: Oid) -> PgResult<Arc<Heap>> {
        let relation = self.reopen_relation(table)?;
        self.check_may_act_on_temp(&relation, "alter")?;
        self.open_heap_by_rel_node(
            Ddl::new(self.store(), &self.search_path).create_new_storage(table)?,
            &relation,
        )
        .inspect(|heap| name_toast_table(heap, &relation))
    }

    /// Returns the number of blocks in a table. This takes no lock, so the result may describe storage that is being
    /// replaced.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn table_block_count(&self, table: &Relation) -> PgResult<u32> {
        if table.persistence.is_temporary() {
            return Ok(self.temporary_block_count(table, Fork::Main));
        }
        Ok(self.open_heap_by_rel_node(table.node, table)?.nblocks())
    }

    /// Returns the number of blocks that hold a table's TOASTed values. Like [`StatementScope::table_block_count`],
    /// this takes no lock.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub fn toast_block_count(&self, table: &Relation) -> PgResult<u32> {
        if table.persistence.is_temporary() {
            return Ok(self.temporary_block_count(table, Fork::Overflow));
        }
        self.open_heap_by_rel_node(table.node, table)?.toast_block_count()
    }

    fn open_heap_by_rel_node(&self, node: RelNode, relation: &Relation) -> PgResult<Arc<Heap>> {
        let database = if relation.class.relisshared { 0 } else { self.session_info().database };
        self.engine().heap(node, TableId { database, relation: relation.oid })
    }

    /// Opens a table for the executor, using the session's cache if possible.
    pub(crate) fn open_table(&self, oid: Oid) -> PgResult<OpenTable> {
        self.lock_unless_held(oid)?;
        let is_lz4 = &*self.tx.settings.text(Parameter::DefaultToastCompression) == "lz4";
        let default_method = if is_lz4 { 'l' } else { 'p' };
        let Some(now) = self.catalog().state() else { return self.open_table_uncached(oid, default_method) };
        let known = self.tx.state.caches.open_tables.borrow().get(now, oid);
        if let Some(table) = known.filter(|table| table.toast_options.default_compression == default_method) {
            return Ok(table);
        }
        let table = self.open_table_uncached(oid, default_method)?;
        self.tx.state.caches.open_tables.borrow_mut().insert(now, oid, table.clone());
        Ok(table)
    }

    fn open_table_uncached(&self, oid: Oid, default_compression: char) -> PgResult<OpenTable> {
        let (catalog, relation) =
            (self.catalog(), self.read_locked_relation(oid)?.ok_or_else(|| missing_relation_error(oid))?);
        if relation.kind == RelKind::ForeignTable {
            catalog.check_foreign_table_writable(&relation, "change or lock rows of")?;
            return Err(PgError::unsupported(format!("this use of foreign table \"{}\"", relation.name)));
        }
        let schema = catalog.namespace_by_oid(relation.namespace)?;
        Ok(OpenTable {
            heap: self.open_heap(&relation)?,
            name: relation.name.clone(),
            schema: schema.map_or_else(|| "".into(), |row| row.nspname.clone()),
            fillfactor: relation.option("fillfactor").and_then(|text| text.parse().ok()).unwrap_or(100),
            toast_options: ToastOptions {
                storage_and_compression: relation.storage_and_compression_by_column.clone(),
                default_compression,
                target_bytes: relation.option("toast_tuple_target").and_then(|text| text.parse().ok()),
            },
        })
    }
}

/// Tells a heap under which TOAST table its out-of-line values are counted. Catalogs are also opened without their
/// definitions, so their TOAST rows count as their own.
fn name_toast_table(heap: &Heap, table: &Relation) {
    if table.class.reltoastrelid != 0 && !table.is_built_in() {
        heap.set_toast_table(table.class.reltoastrelid);
    }
}

pub(crate) fn missing_relation_error(oid: Oid) -> PgError {
    PgError::internal(format!("could not open relation with OID {oid}"))
}
