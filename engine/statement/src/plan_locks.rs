//! Locks the relations of a finished plan. A cached plan needs them all. For a fresh plan, analysis has locked all but
//! the partitions and inheritance children.

use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::query::Perms;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_plan::node::{NodeKind, Plan};
use redoubt_plan::range::RangeKind;
use redoubt_txn::{LockMode, LockOutcome, LockTag, LockWait, Txn};

/// A relation lock to acquire, with all the catalog information needed to acquire it.
#[derive(Clone, Copy)]
pub(crate) struct RelationLock {
    tag: LockTag,
    mode: LockMode,
    is_temporary: bool,
}

impl RelationLock {
    fn new(scope: &StatementScope<'_>, relid: Oid, mode: LockMode) -> PgResult<RelationLock> {
        let relation = scope.catalog().relation_by_oid(relid)?;
        Ok(RelationLock::for_relation(scope, relid, relation.as_deref(), mode))
    }

    pub(crate) fn for_relation(
        scope: &StatementScope<'_>,
        relid: Oid,
        relation: Option<&Relation>,
        mode: LockMode,
    ) -> RelationLock {
        let is_temporary = relation.is_some_and(|relation| relation.persistence.is_temporary());
        let shared = relation.is_some_and(|relation| relation.class.relisshared);
        let database = if shared { 0 } else { scope.session_info().database };
        RelationLock { tag: LockTag::Relation { database, relation: relid }, mode, is_temporary }
    }

    /// Acquires the lock until the transaction ends. Returns whether it was newly acquired.
    pub(crate) fn acquire(&self, txn: &Txn) -> PgResult<bool> {
        if self.is_temporary {
            txn.mark_used_temp_objects();
        }
        match txn.lock(self.tag, self.mode, LockWait::Block)? {
            LockOutcome::NotAvailable => Err(PgError::internal("a lock that is waited for was not granted")),
            LockOutcome::Acquired => Ok(true),
            LockOutcome::AlreadyHeld => Ok(false),
        }
    }
}

impl Transaction<'_> {
    /// Locks every table of a plan in the mode that its use requires. Returns whether any lock is new or a row type may
    /// have changed.
    pub fn lock_tables(self, scope: &StatementScope<'_>, plan: &Plan) -> PgResult<bool> {
        self.lock_and_list_tables(scope, plan, &mut Vec::new())
    }

    /// Like [`Transaction::lock_tables`], and also appends the locks to `locks` in acquisition order.
    pub(crate) fn lock_and_list_tables(
        self,
        scope: &StatementScope<'_>,
        plan: &Plan,
        locks: &mut Vec<RelationLock>,
    ) -> PgResult<bool> {
        let mut any_new = false;
        for other in plan.rule_plans() {
            any_new |= self.lock_and_list_tables(scope, other, locks)?;
        }
        let mut lock = |relid, mode| {
            let lock = RelationLock::new(scope, relid, mode)?;
            locks.push(lock);
            lock.acquire(self.txn())
        };
        let mut views = plan.permissions.iter().filter(|used| used.relkind == RelKind::View).peekable();
        for (at, range) in plan.ranges.iter().enumerate() {
            // Lock a view before its tables. Otherwise this could deadlock with a transaction that drops the view in
            // order to alter them.
            while let Some(view) = views.next_if(|view| view.rt_index <= at) {
                let writes = view.perms.0 & (Perms::INSERT.0 | Perms::DELETE.0) != 0
                    || !view.modified_columns.is_empty();
                let mode = match writes {
                    true => LockMode::RowExclusive,
                    false if view.perms.0 & Perms::UPDATE.0 != 0 => LockMode::RowShare,
                    false => LockMode::AccessShare,
                };
                any_new |= lock(view.relid, mode)?;
            }
            let RangeKind::Relation { relid, .. } = range.kind else { continue };
            if plan.permissions.iter().any(|used| used.relid == relid && used.relkind == RelKind::View) {
                continue;
            }
            // An inheritance child is locked in the same mode as its parent.
            let of = match range.parent.map(|parent| &plan.ranges[parent].kind) {
                Some(RangeKind::Relation { relid, .. }) => *relid,
                _ => relid,
            };
            let perms = plan.permissions.iter().filter(|p| p.relid == of).fold(0, |all, p| all | p.perms.0);
            let writes = perms & (Perms::INSERT.0 | Perms::UPDATE.0 | Perms::DELETE.0) != 0;
            let mode = match writes {
                true if only_locks_rows(plan, of) => LockMode::RowShare,
                true => LockMode::RowExclusive,
                false => LockMode::AccessShare,
            };
            any_new |= lock(relid, mode)?;
            if let Some(relation) = scope.catalog().relation_by_oid(relid)? {
                self.check_not_other_session_temp(scope, &relation)?;
                check_populated(&relation)?;
                if perms != Perms::INSERT.0 {
                    scope.check_no_omitted_versions(&relation)?;
                }
            }
        }
        for table in &plan.tables_read_by_functions {
            any_new |= lock(*table, LockMode::AccessShare)?;
        }
        Ok(scope.wait_for_row_type_changes(&plan.row_type_source_relations)? || any_new)
    }

    /// Locks one relation until the transaction ends. Returns whether the lock is new.
    pub fn lock_relation(self, scope: &StatementScope<'_>, relid: Oid, mode: LockMode) -> PgResult<bool> {
        RelationLock::new(scope, relid, mode)?.acquire(self.txn())
    }
}

/// Whether a plan that needs a write privilege on a table only locks its rows, without changing them.
fn only_locks_rows(plan: &Plan, relid: Oid) -> bool {
    let changes = |node: &NodeKind| matches!(node, NodeKind::ModifyTable(modify) if modify.relid == relid);
    !plan.nodes.iter().any(|node| changes(&node.kind))
}

/// Rejects reading a materialized view that has not been populated.
///
/// # Errors
/// `55000` if it is unpopulated.
fn check_populated(relation: &Relation) -> PgResult<()> {
    if relation.class.relispopulated || relation.kind != RelKind::MatView {
        return Ok(());
    }
    let message = format!("materialized view \"{}\" has not been populated", relation.name);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Use the REFRESH MATERIALIZED VIEW command."))
}
