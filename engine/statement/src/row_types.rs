//! Handles row types that a statement uses without naming their relations.
//!
//! A called routine may wait for another transaction that changes a table's columns. It would then return rows with the
//! new columns, which the calling statement would interpret with the old ones. The statement therefore waits for that
//! transaction first, by briefly locking the table. It does not retain the lock, because two calls of a function that
//! locks or truncates the table would then deadlock.

use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::query::{Call, Expr, Query, RteKind};
use redoubt_analyze::visit;
use redoubt_catalog::ddl::class;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, types};
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait};
use redoubt_version::is_built_in;

/// The OIDs of the relations that define a set of row types.
pub type RowTypeRelations = Vec<Oid>;

impl StatementScope<'_> {
    /// Returns the row types that a query depends on: those that it passes to or receives from routines, and the table
    /// row types whose values it constructs.
    pub fn query_row_types(&self, query: &mut Query) -> PgResult<RowTypeRelations> {
        let (mut passed, mut made, mut with_outputs) = (Vec::new(), Vec::new(), Vec::new());
        let is_users = |oid: &Oid| !is_built_in(*oid);
        visit::visit_query(query, 0, &mut |node, _| {
            for Call { proc_oid, arg_types, ty, .. } in
                visit::calls_made_by_node(node).filter(|call| is_users(&call.proc_oid))
            {
                passed.extend(arg_types.iter().copied().chain([ty.type_oid]).filter(is_users));
                with_outputs.extend((ty.type_oid == types::RECORD).then_some(*proc_oid));
            }
            if !matches!(node, Expr::Var(_) | Expr::Param { .. }) {
                made.extend(Some(node.ty().type_oid).filter(is_users));
            }
            true
        });
        visit::for_each_query(query, 0, &mut |query, _| {
            for entry in query.rtable.iter().filter(|entry| matches!(entry.kind, RteKind::Function { .. })) {
                made.extend(entry.columns.iter().map(|column| column.type_oid).filter(is_users));
            }
        });
        for function in with_outputs {
            passed.extend(
                self.catalog()
                    .proc_by_oid(function)?
                    .iter()
                    .flat_map(|row| row.proallargtypes.iter().flatten()),
            );
        }
        let mut relations = self.contained_row_types(passed)?;
        for oid in self.contained_row_types(made)? {
            // Skip standalone composite types. ALTER TYPE waits for writers of the tables that store the type, so those
            // writers must not wait for it.
            if !relations.contains(&oid) && self.relation(oid)?.kind != RelKind::CompositeType {
                relations.push(oid);
            }
        }
        Ok(relations)
    }

    /// Returns the row types among `types`, and the row types nested inside any of `types`.
    pub fn contained_row_types(&self, mut types: Vec<Oid>) -> PgResult<RowTypeRelations> {
        let (catalog, mut seen, mut relations) = (self.catalog(), Vec::new(), Vec::new());
        while let Some(oid) = types.pop() {
            if oid == 0 || is_built_in(oid) || seen.contains(&oid) {
                continue;
            }
            seen.push(oid);
            let Some(info) = catalog.type_info(oid)? else { continue };
            types.extend([info.elem, info.basetype]);
            if matches!(info.typtype, 'r' | 'm') {
                types.extend(catalog.range_type(oid)?.map(|range| range.subtype));
            } else if info.relation_oid != 0 {
                relations.push(info.relation_oid);
                types.extend(catalog.composite_desc(oid)?.attrs.iter().map(|column| column.type_oid));
            }
        }
        Ok(relations)
    }

    /// Waits for transactions that may be changing the columns of these relations (see
    /// [`Transaction::wait_for_row_type_changes`]). Returns whether this scope's view of the catalogs is outdated, so
    /// that the caller needs a new scope.
    pub fn wait_for_row_type_changes(&self, relations: &[Oid]) -> PgResult<bool> {
        let mut is_outdated = self.tx.wait_for_row_type_changes(relations)?;
        if relations.is_empty() || self.initial_catalog().state().is_some() {
            return Ok(is_outdated);
        }
        for oid in relations {
            let (then, now) =
                (self.initial_catalog().relation_by_oid(*oid)?, self.catalog().relation_by_oid(*oid)?);
            is_outdated |=
                then.as_deref().map(column_names_and_types) != now.as_deref().map(column_names_and_types);
        }
        Ok(is_outdated)
    }
}

impl Transaction<'_> {
    /// Waits for transactions that may be changing the columns of these relations, and returns whether it had to wait.
    /// If the session has used a relation's row type before, it waits only for transactions that added or dropped a
    /// column.
    pub fn wait_for_row_type_changes(self, relations: &[Oid]) -> PgResult<bool> {
        let (locks, backend, mode) =
            (self.session_info.shared.engine.locks(), &self.session_info.backend, LockMode::AccessShare);
        let mut has_waited = false;
        for &relation in relations {
            let tag = LockTag::Relation { database: self.session_info.database, relation };
            let is_first_use = self.state.caches.used_row_types.borrow_mut().insert(relation);
            if locks.strongest_held_mode(backend, tag).is_some() {
                continue;
            }
            if self.txn().lock(tag, mode, LockWait::NoWait)? == LockOutcome::NotAvailable {
                if !(is_first_use || self.has_pending_column_change(relation)?)
                    || self.has_locked_table_with_row_type(relation)?
                {
                    continue;
                }
                has_waited = true;
                self.txn().lock(tag, mode, LockWait::Block)?;
            }
            locks.release_before_txn_end(backend, tag, mode);
        }
        Ok(has_waited)
    }

    /// Whether another open transaction has added or dropped a column of the relation. Such a transaction holds an
    /// EXCLUSIVE lock on the relation's row type.
    fn has_pending_column_change(self, relation: Oid) -> PgResult<bool> {
        let scope = StatementScope::with_latest_snapshot(self)?;
        let Some(relation) = scope.catalog().relation_by_oid(relation)? else { return Ok(true) };
        let (database, object) = (self.session_info.database, relation.class.reltype);
        let tag = LockTag::Object { database, class: class::TYPE, object, sub: 0 };
        let outcome = self.txn().lock(tag, LockMode::RowShare, LockWait::NoWait)?;
        if outcome == LockOutcome::Acquired {
            self.session_info.shared.engine.locks().release_before_txn_end(
                &self.session_info.backend,
                tag,
                LockMode::RowShare,
            );
        }
        Ok(outcome == LockOutcome::NotAvailable)
    }

    /// Whether this transaction has locked a table that stores values of the relation's row type. A transaction that
    /// adds or drops a column of that type waits for the transactions that use such tables.
    fn has_locked_table_with_row_type(self, relation: Oid) -> PgResult<bool> {
        let (scope, mut types) = (StatementScope::with_latest_snapshot(self)?, Vec::new());
        for lock in self.session_info.shared.engine.locks().list_locks() {
            if lock.backend.id() == self.session_info.backend.id()
                && let LockTag::Relation { relation: locked, .. } = lock.tag
                && let Some(table) = scope.catalog().relation_by_oid(locked)?
                && matches!(table.kind, RelKind::Table | RelKind::MatView | RelKind::PartitionedTable)
            {
                types.push(table.class.reltype);
            }
        }
        Ok(scope.contained_row_types(types)?.contains(&relation))
    }
}

fn column_names_and_types(relation: &Relation) -> Vec<(&str, Oid, i32)> {
    relation.attributes.iter().map(|column| (&*column.attname, column.atttypid, column.atttypmod)).collect()
}
