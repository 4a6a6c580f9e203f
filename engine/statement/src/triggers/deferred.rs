//! Deferred constraints: SET CONSTRAINTS, and the checks before a commit.

use crate::plan_cache::PlanConditions;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{Relation, index_oids};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::CatalogReader;
use redoubt_plan::metadata::{PlanCatalog, TableWriteInfo};
use redoubt_sql::tree::ObjectName;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// Cached `TableWriteInfo` by table, with the conditions under which they are valid.
pub(super) type CachedWriteInfo = (PlanConditions, FxHashMap<Oid, Arc<TableWriteInfo>>);

impl Transaction<'_> {
    /// Implements SET CONSTRAINTS. An empty `names` means ALL.
    ///
    /// # Errors
    /// `42704` for an unknown constraint, `42809` for one that is not deferrable, or a violation of a constraint that
    /// becomes immediate.
    pub fn set_constraints(self, names: &[ObjectName], deferred: bool) -> PgResult<()> {
        if !self.block.is_inside_block() && self.state.modes.call_depth.get() == 0 {
            let message = "SET CONSTRAINTS can only be used in transaction blocks";
            self.notice(PgError::report(Severity::Warning, code::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        self.ensure_transaction()?;
        // This is not a query, so it must not take the REPEATABLE READ snapshot.
        let scope = StatementScope::new(self, self.txn().latest_snapshot()?)?;
        let mut named = Vec::new();
        for name in names {
            for row in find_constraints_by_name(&scope, name)? {
                if deferred && !row.condeferrable {
                    let message = format!("constraint \"{}\" is not deferrable", row.conname);
                    return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
                }
                named.push(row.oid);
                named.extend(scope.catalog().descendant_constraints(row.oid)?.iter().map(|row| row.oid));
            }
        }
        self.state
            .triggers
            .deferred_events
            .borrow_mut()
            .set_mode((!names.is_empty()).then_some(&named), deferred);
        self.fire_deferred_events(false)
    }

    /// Fires the deferred events that are due: all of them when `committing`.
    pub fn fire_deferred_events(self, committing: bool) -> PgResult<()> {
        let (events, mut position) = (&self.state.triggers.deferred_events, 0);
        while !events.borrow().is_empty() {
            self.session_info.backend.check_for_interrupts()?;
            let Some(event) = events.borrow_mut().next_due_event(&mut position, committing)? else { break };
            StatementScope::current(self)?.with_executor(|context| event.fire(context))?;
        }
        Ok(())
    }

    /// Fails if a table has pending trigger events. An event refers to a row by TID and stores the row's columns. The
    /// table's TIDs and columns therefore must not change while any event is pending.
    ///
    /// # Errors
    /// `55006` if events are pending.
    pub fn check_no_pending_events(self, table: &Relation, statement: &str) -> PgResult<()> {
        if self.state.triggers.deferred_events.borrow().has_pending_for(table.oid) {
            return Err(pending_events_error(table, statement));
        }
        self.check_no_action_events(table, statement)
    }

    /// Fails if a foreign key action has changed a table, and the events of that change are still pending.
    ///
    /// # Errors
    /// `55006` if such events are pending.
    pub fn check_no_action_events(self, table: &Relation, statement: &str) -> PgResult<()> {
        if self.state.triggers.deferred_events.borrow().has_pending_fk_action_events(table.oid) {
            return Err(pending_events_error(table, statement));
        }
        Ok(())
    }

    /// Returns the tables for which [`Self::check_no_pending_events`] fails.
    pub fn tables_with_pending_events(self) -> Vec<Oid> {
        self.state.triggers.deferred_events.borrow().tables_with_pending_events().collect()
    }

    /// Returns the constraints and triggers that currently apply to a table's rows, or `None` if the table has been
    /// dropped.
    pub(crate) fn current_write_info(
        self,
        scope: &StatementScope<'_>,
        table: Oid,
    ) -> PgResult<Option<Arc<TableWriteInfo>>> {
        if scope.catalog().relation_by_oid(table)?.is_none() {
            return Ok(None);
        }
        let known = self
            .state
            .triggers
            .cached_write_info
            .take()
            .filter(|(made_under, _)| made_under.are_unchanged(scope));
        let (made_under, mut tables) = match known {
            Some((made_under, tables)) => (Some(made_under), tables),
            None => (PlanConditions::current(scope), FxHashMap::default()),
        };
        let env = scope.env();
        let facts =
            CatalogReader { view: scope.catalog(), env: &env, search_path: &scope.search_path, host: scope };
        let rules = tables.get(&table).cloned().map_or_else(|| facts.table_write_info(table), Ok)?;
        tables.insert(table, rules.clone());
        self.state.triggers.cached_write_info.replace(made_under.map(|made_under| (made_under, tables)));
        Ok(Some(rules))
    }
}

fn pending_events_error(table: &Relation, statement: &str) -> PgError {
    let message = format!("cannot {statement} \"{}\" because it has pending trigger events", table.name);
    PgError::new(code::OBJECT_IN_USE, message)
}

/// Returns all constraints with this name in the first schema that has any.
fn find_constraints_by_name(scope: &StatementScope<'_>, name: &ObjectName) -> PgResult<Vec<PgConstraint>> {
    scope.check_database_qualifier(name)?;
    let schemas = match scope.resolve_schema_qualifier(name)? {
        Some(schema) => vec![schema],
        None => scope.search_path.clone(),
    };
    for schema in schemas {
        scope.check_schema_usage(schema)?;
        let key = [Datum::text(name.last_part().as_str()), Datum::Oid(schema)];
        let rows: Vec<PgConstraint> = scope.catalog().probe(index_oids::CONSTRAINT_NAME, &key)?;
        if !rows.is_empty() {
            return Ok(rows);
        }
    }
    Err(PgError::new(
        code::UNDEFINED_OBJECT,
        format!("constraint \"{}\" does not exist", name.last_part().name),
    ))
}
