//! Implements the executor's `Relations` interface for a statement scope.

use super::StatementScope;
use crate::settings::Parameter;
use redoubt_analyze::properties::FunctionProperties;
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::{
    DeferredEvents, ExecContext, Execution, ForeignChange, ForeignScanProgress, ForeignScanRequest,
    OpenTable, RowEvaluator, SessionInterface, TriggerFiring,
};
use redoubt_functions::{Datum, Oid, TupleDesc};
use redoubt_plan::metadata::{ForeignKey, PgTrigger, TableWriteInfo};
use redoubt_txn::{LockMode, Snapshot};
use std::cell::RefCell;
use std::sync::Arc;

impl SessionInterface for StatementScope<'_> {
    fn scan_counters(&self) -> redoubt_exec::TransactionScans {
        self.tx.state.transaction_stats.borrow().scan_stats.clone()
    }

    fn count_changes(&self, relid: Oid, changes: redoubt_exec::ChangeCounts) {
        self.tx.count_changes(relid, changes);
    }

    fn is_in_change_log(&self, relid: Oid) -> PgResult<bool> {
        self.should_log_rows(relid)
    }

    fn log_change(&self, relid: Oid, old: Option<&[Datum]>, new: Option<&[Datum]>) -> PgResult<()> {
        match redoubt_catalog::system_catalog(relid) {
            Some(catalog) => self.on_catalog_row_change(catalog, old, new),
            None => self.log_row(relid, old, new),
        }
    }

    fn open(&self, relid: Oid) -> PgResult<OpenTable> {
        self.open_table(relid)
    }

    fn lock_and_check_unchanged(
        &self,
        table: &Arc<redoubt_catalog::Relation>,
        mode: LockMode,
    ) -> PgResult<bool> {
        let Some(now) = self.try_open_relation(table.oid, mode)? else { return Ok(false) };
        self.check_no_omitted_versions(&now)?;
        Ok(Arc::ptr_eq(&now, table))
    }

    fn has_stale_catalogs(&self) -> bool {
        self.initial_catalog().state().is_none()
    }

    fn record_unpruned_children(
        &self,
        plan: &redoubt_plan::Plan,
        node: redoubt_plan::NodeId,
        kept: &[usize],
    ) {
        self.tx.record_unpruned_children(plan, node, kept);
    }

    fn has_default_partition_shrunk(&self, partition: Oid) -> bool {
        self.tx.has_default_partition_shrunk(partition)
    }

    fn with_snapshot(
        &self,
        snapshot: Snapshot,
        run: &mut dyn FnMut(&ExecContext<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        StatementScope::new(self.tx, snapshot)?.with_executor(run)
    }

    fn may_read(&self, relid: Oid, columns: &[i16]) -> PgResult<bool> {
        self.tx.may_read_columns(self, relid, columns)
    }

    fn is_subject_to_row_security(&self, relid: Oid) -> PgResult<bool> {
        redoubt_analyze::policies_apply_to(
            &self.catalog(),
            self.session_info().user_oid(),
            &*self.relation(relid)?,
        )
    }

    fn current_user(&self) -> Oid {
        self.session_info().user_oid()
    }

    fn run_as_user(&self, user: Oid, run: &mut dyn FnMut() -> PgResult<()>) -> PgResult<()> {
        self.tx.run_as_user(user, run)
    }

    fn run_as_table_owner(&self, relid: Oid, run: &mut dyn FnMut() -> PgResult<()>) -> PgResult<()> {
        self.tx.run_as_owner(self.relation(relid)?.owner, run)
    }

    fn run_in_next_command(
        &self,
        snapshot: &Snapshot,
        run: &mut dyn FnMut(&ExecContext<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        let txn = self.tx.txn();
        // Functions may have used later command IDs, even if the previous command wrote nothing itself.
        txn.command_id_for_write();
        txn.advance_command()?;
        self.with_snapshot(snapshot.with_command(txn.command()), run)
    }

    fn modify_foreign_row(&self, change: &ForeignChange<'_>) -> PgResult<Option<Vec<Datum>>> {
        self.tx.host.modify_foreign_table(self, change)
    }

    fn read_foreign_rows(
        &self,
        read: &ForeignScanRequest<'_>,
        cursor: &mut Option<redoubt_exec::RemoteCursor>,
        take: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
    ) -> PgResult<ForeignScanProgress> {
        if self.tx.is_internal_login() {
            return Err(PgError::unsupported(
                "FOR SYSTEM_TIME AS OF with a foreign partition or child table",
            ));
        }
        if read.past.is_none()
            && self.tx.settings.text(Parameter::RestrictNonsystemRelationKind).contains("foreign-table")
        {
            let message = "access to non-system foreign table is restricted";
            return Err(PgError::new(redoubt_error::code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        self.tx.host.read_foreign_table(self, read, cursor, take)
    }

    fn table_write_info(&self, relid: Oid) -> PgResult<Option<Arc<TableWriteInfo>>> {
        self.tx.current_write_info(self, relid)
    }

    fn compile(&self, expr: &Expr, desc: &TupleDesc) -> PgResult<RowEvaluator> {
        self.check_may_evaluate([expr])?;
        self.tx.with_planner(self, &self.tx.planner_settings(), |planner| {
            redoubt_plan::compile_row_program(std::slice::from_ref(expr), desc, planner)
                .map(RowEvaluator::new)
        })
    }

    fn deferred_events(&self) -> &RefCell<DeferredEvents> {
        &self.tx.state.triggers.deferred_events
    }

    fn function_properties(&self, function: Oid) -> PgResult<Option<FunctionProperties>> {
        Ok(self.catalog().proc_by_oid(function)?.map(|row| row.properties()))
    }

    fn pushdown_mode(&self) -> redoubt_exec::PushdownMode {
        redoubt_exec::PushdownMode::from_setting(self.tx.settings.borrow().text(Parameter::StoragePushdown))
    }

    fn is_replication_role_replica(&self) -> bool {
        self.tx.settings.borrow().text(Parameter::SessionReplicationRole) == "replica"
    }

    fn is_trigger_enabled(&self, trigger: &PgTrigger) -> bool {
        if !trigger.is_row_level() && self.tx.applies_replicated_row() {
            return false;
        }
        trigger.tgenabled == 'A'
            || trigger.tgenabled == if self.is_replication_role_replica() { 'R' } else { 'O' }
    }

    fn trigger_condition_passes(&self, fired: &TriggerFiring<'_>) -> PgResult<bool> {
        Ok(fired.trigger.tgqual.is_none() || self.tx.evaluate_when_condition(fired)?)
    }

    fn fire_trigger(
        &self,
        fired: &TriggerFiring<'_>,
        new: Option<Vec<Datum>>,
    ) -> PgResult<Option<Vec<Datum>>> {
        match self.initial_catalog().version() {
            Some(_) => self.tx.fire_trigger_in_scope(self, &self.snapshot, fired, new),
            None => {
                self.tx.fire_trigger_in_scope(&StatementScope::current(self.tx)?, &self.snapshot, fired, new)
            }
        }
    }

    fn detaching_partition_fkeys(&self, key: &ForeignKey) -> PgResult<Vec<Arc<ForeignKey>>> {
        StatementScope::with_latest_snapshot(self.tx)?.foreign_keys_in_detaching_partitions(key)
    }

    fn run_internal(
        &self,
        plan: &Arc<redoubt_plan::Plan>,
        params: &[Datum],
        run: &mut dyn FnMut(&mut Execution) -> PgResult<bool>,
    ) -> PgResult<bool> {
        let mut statement = self.start_plan(plan, params, crate::in_use::StatementCallerKind::Nested);
        // In PostgreSQL a foreign key's action is a trigger, so it counts for `pg_trigger_depth()`.
        let depth = &self.tx.state.triggers.trigger_depth;
        let outer_depth = depth.replace(depth.get() + 1);
        let found = statement.with_execution(run);
        depth.set(outer_depth);
        let found = found?;
        statement.finish(self).map(|_| found)
    }

    fn plan_internal(&self, text: &str, param_types: &[Oid]) -> PgResult<Arc<redoubt_plan::Plan>> {
        let plan = self.tx.internal_plan(text, param_types)?;
        self.tx.audit_foreign_key_action(&plan, text, param_types)?;
        Ok(plan)
    }
}
