//! The extended protocol's Execute message.

use crate::cursor::portal_cannot_run_error;
use crate::held_rows::BufferedResultRows;
use crate::portals::{Portal, PortalState};
use crate::session::Session;
use redoubt_error::{PgError, PgResult};
use redoubt_sql::tree::{Statement, StatementKind, TransactionStatement, UtilityStatement};
use redoubt_statement::audit::AuditedPlan;
use redoubt_statement::captured_output::CapturedOutput;
use redoubt_statement::client::Client;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::run::command_tag;
use redoubt_statement::running::{ALL_ROWS, changes_rows};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::table_definitions::TableDefinitions;

impl Session {
    /// Handles an Execute message: sends up to `limit` rows of a portal, or all rows if `limit` is 0.
    ///
    /// # Errors
    /// Same as [`Session::parse`].
    pub fn execute(&mut self, name: &str, limit: u64, client: &mut dyn Client) -> PgResult<()> {
        self.begin_message();
        self.execute_portal(name, limit, false, client)
    }

    /// Handles an Execute of the unnamed portal that arrived together with its Bind, and so does not start a new
    /// statement.
    ///
    /// # Errors
    /// Same as [`Session::parse`].
    pub fn execute_with_bind(&mut self, limit: u64, client: &mut dyn Client) -> PgResult<()> {
        self.add_dependency_on_async_commits();
        self.execute_portal("", limit, true, client)
    }

    fn execute_portal(
        &mut self,
        name: &str,
        limit: u64,
        is_reported: bool,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        let mut portal = self.portals.take(name);
        let (text, for_log) = match &mut portal {
            Some(portal) => (portal.prepared.text.clone(), portal.name_and_params_for_log.take()),
            None => match self.with_cursor_for_portal(name, |cursor| cursor.text.clone()) {
                Ok(text) => (text, Some((format!("fetch from {name}"), None))),
                Err(error) => return self.finish_extended_command(Err(error), "", client),
            },
        };
        if !is_reported {
            self.report_running(&text);
        }
        let (limit, had_failed) = (if limit == 0 { ALL_ROWS } else { limit }, self.is_in_failed_block());
        let result = self.run_with_logging(&text, for_log.as_ref(), |session| {
            session.start_statement_timer()?;
            session.save_portals_before_statement()?;
            match portal.as_deref_mut() {
                Some(Portal { held_rows: Some(held), .. }) => held.send(session, limit, client),
                Some(portal) if !can_execute_portal(portal) => {
                    session.execute_spent_portal(name, portal, client)
                }
                Some(portal) => session.run_portal(portal, limit, client),
                None => session.run_cursor(name, &text, limit, client),
            }
        });
        self.stop_statement_timer();
        if let Some(mut portal) = portal {
            // In an already failed transaction block the portal is rejected without being run, so it is not marked as
            // failed.
            if result.is_err() && !had_failed {
                portal.fail();
            }
            if self.txn.get().is_some() && (result.is_err() || !self.has_portal_ended_transaction(&portal)) {
                portal.savepoint_level = portal.savepoint_level.min(self.transaction_block.savepoint_depth());
                self.portals.insert(name, portal);
            } else {
                portal.close();
            }
        }
        self.finish_extended_command(result, &text, client)
    }

    /// Handles Execute of a portal that has failed or finished. A utility statement that returns rows has no more.
    fn execute_spent_portal(&mut self, name: &str, portal: &Portal, client: &mut dyn Client) -> PgResult<()> {
        self.transaction_block.check_not_failed()?;
        match portal.prepared.utility.as_ref().map(|own| &own.kind) {
            Some(StatementKind::Utility(utility))
                if portal.state == PortalState::Finished
                    && self.result_columns(&portal.prepared)?.is_some() =>
            {
                self.complete_command(&crate::cursor::from_portal::utility_tag(utility, 0), client);
                Ok(())
            }
            _ => Err(portal_cannot_run_error(name)),
        }
    }

    /// Whether a portal's own statement has ended the transaction or subtransaction that the portal belongs to.
    #[inline]
    fn has_portal_ended_transaction(&self, portal: &Portal) -> bool {
        let Some(StatementKind::Utility(utility)) = portal.prepared.utility.as_ref().map(|own| &own.kind)
        else {
            return false;
        };
        match &**utility {
            UtilityStatement::Transaction(TransactionStatement::RollbackTo(_)) => {
                portal.savepoint_level >= self.transaction_block.savepoint_depth()
            }
            UtilityStatement::Transaction(
                TransactionStatement::Commit { .. } | TransactionStatement::Rollback { .. },
            ) => true,
            _ => false,
        }
    }

    fn run_portal(&mut self, portal: &mut Portal, limit: u64, client: &mut dyn Client) -> PgResult<()> {
        if portal.prepared.plannable_tree.is_some() {
            return self.run_portal_plan(portal, limit, client);
        }
        let Some(statement @ Statement { kind: StatementKind::Utility(utility), .. }) =
            portal.prepared.utility.as_deref()
        else {
            // The portal lasts as long as the transaction.
            if !self.is_in_failed_block() {
                self.tx().ensure_transaction()?;
            }
            client.empty_query();
            return Ok(());
        };
        let began = self.capture_baseline();
        let text = &*portal.prepared.text;
        self.tx().record_statement_text(text, statement.text_range.start);
        let is_limited = limit != ALL_ROWS && self.result_columns(&portal.prepared)?.is_some();
        let mut captured = if is_limited {
            CapturedOutput::with_row_store(self.tx().work_limits())
        } else {
            CapturedOutput::default()
        };
        self.portal_formats = Some(portal.formats.clone());
        let receiver: &mut dyn Client = if is_limited { &mut captured } else { &mut *client };
        self.transaction_block.take_needs_commit();
        let frame = self.tx().begin_utility_audit(utility, self.audited_text(text), portal.bound_params());
        let tag = self.run_client_utility(utility, text, portal.bound_params(), receiver);
        self.tx().end_utility_audit(frame, &tag);
        self.portal_formats = None;
        let tag = tag?;
        self.count_parsed_statement(began, statement, text, &tag);
        if self.transaction_block.take_needs_commit() {
            self.commit_implicit_transaction()?;
        } else if !matches!(**utility, UtilityStatement::Transaction(_)) {
            self.transaction_block.begin_pipeline();
        }
        portal.state = PortalState::Finished;
        if is_limited {
            return portal
                .held_rows
                .insert(Box::new(BufferedResultRows::new(captured, tag)))
                .send(self, limit, client);
        }
        self.complete_command(&tag, client);
        Ok(())
    }

    fn run_portal_plan(&mut self, portal: &mut Portal, limit: u64, client: &mut dyn Client) -> PgResult<()> {
        let began = self.capture_baseline();
        self.transaction_block.check_not_failed()?;
        self.transaction_block.begin_pipeline();
        self.tx().ensure_transaction()?;
        let is_first = portal.state == PortalState::Bound;
        let limit = if portal.prepared.returns_rows() { limit } else { ALL_ROWS };
        let scope = match (portal.state, portal.snapshot.take()) {
            (PortalState::Bound, Some(bound_under)) if portal.table_definitions_at_bind.is_none() => {
                StatementScope::with_reused_snapshot(self.tx(), bound_under)?
            }
            (PortalState::Bound, bound_under) => self.scope_for_delayed_execute(portal, bound_under)?,
            (PortalState::Suspended, Some(snapshot)) => StatementScope::new(self.tx(), snapshot)?,
            _ => {
                let planned = portal.planned_statement.as_ref().ok_or_else(missing_plan_error)?;
                self.complete_command(&command_tag(&planned.plan, 0), client);
                return Ok(());
            }
        };
        let plan = &portal.planned_statement.as_ref().ok_or_else(missing_plan_error)?.plan;
        self.report_plan(plan);
        self.count_planning_time(plan);
        let mut audit = AuditedPlan::default();
        if is_first {
            // The transaction may have become read-only since Bind.
            self.tx().check_read_only(plan)?;
            let text = self.audited_text(&portal.prepared.text);
            audit = self.tx().audit_plan(plan, Some(text), portal.bound_params())?;
        }
        let statement = portal
            .statement
            .get_or_insert_with(|| scope.start_plan(plan, &portal.params, StatementCallerKind::Client));
        if is_first {
            statement.begin_auto_explain(self.tx());
        }
        if is_first && limit != ALL_ROWS {
            statement.move_to_subtransaction(portal.savepoint_level);
            statement.run_dml_to_completion(&scope)?;
        }
        let rows = statement.send_rows(&scope, &portal.columns, limit, client)?;
        portal.sent_row_count += rows;
        audit.finish(rows.max(statement.execution().rows_processed()));
        let Some(statement) = portal.statement.take_if(|_| rows < limit) else {
            self.tx().txn().advance_command()?;
            (portal.state, portal.snapshot) = (PortalState::Suspended, Some(scope.snapshot));
            self.count_fetch(began, &portal.prepared.text, rows, false);
            client.portal_suspended();
            return Ok(());
        };
        let count = statement.finish(&scope)?;
        self.tx().txn().advance_command()?;
        portal.state = PortalState::Finished;
        // After a suspension, the tag counts only the rows of the last Execute.
        let tag = command_tag(plan, if is_first { count } else { rows });
        self.record_statement_statistics(began, &portal.prepared.text, &tag);
        self.complete_command(&tag, client);
        Ok(())
    }

    /// Returns the statement scope for a portal's first Execute when other statements have run since its Bind. A query
    /// keeps the snapshot from its Bind, unless those statements have altered its tables.
    #[cold]
    fn scope_for_delayed_execute(
        &self,
        portal: &mut Portal,
        bound_under: Option<redoubt_txn::Snapshot>,
    ) -> PgResult<StatementScope<'_>> {
        let tx = self.tx();
        let (old, definitions) = portal
            .planned_statement
            .as_ref()
            .zip(portal.table_definitions_at_bind.take())
            .ok_or_else(missing_plan_error)?;
        let new = definitions.replace_if_outdated(tx, &old.plan, || {
            self.plan_for_execution(&mut StatementScope::current(tx)?, &portal.prepared, &portal.params)
        })?;
        match (new, bound_under) {
            (None, Some(snapshot)) if !changes_rows(&old.plan) => StatementScope::new(tx, snapshot),
            (None, _) => {
                // The role or its privileges may have changed too.
                let scope = StatementScope::current(tx)?;
                tx.check_privileges(&scope, old).map(|()| scope)
            }
            (new, _) => {
                portal.close();
                portal.planned_statement = new;
                if portal.planned_statement.as_ref().is_some_and(|planned| !changes_rows(&planned.plan)) {
                    // A rollback of the DDL would drop indexes that the suspended query's new plan is still using.
                    portal.savepoint_level = self.transaction_block.savepoint_depth();
                }
                StatementScope::current(tx)
            }
        }
    }

    /// Saves the state of the open portals before another statement runs. That statement may change the rows or the
    /// definitions of the portals' tables.
    #[inline]
    pub(crate) fn save_portals_before_statement(&self) -> PgResult<()> {
        if self.portals.is_empty() || self.is_in_failed_block() {
            return Ok(());
        }
        self.portals.visit_newly_bound_portals(|portal| self.save_portal_state(portal))
    }

    fn save_portal_state(&self, portal: &mut Portal) -> PgResult<()> {
        let (tx, Some(planned)) = (self.tx(), &portal.planned_statement) else { return Ok(()) };
        if portal.state == PortalState::Bound && portal.table_definitions_at_bind.is_none() {
            portal.table_definitions_at_bind = Some(TableDefinitions::capture(tx, &planned.plan)?);
            // Bind may have waited for locks after it took its snapshot.
            portal.snapshot = match changes_rows(&planned.plan) {
                true => None,
                false => Some(tx.txn_for_snapshot().statement_snapshot()?),
            };
        }
        let is_idle =
            matches!(portal.state, PortalState::Bound | PortalState::Finished) && portal.statement.is_none();
        if is_idle && !changes_rows(&planned.plan) {
            let statement = portal.statement.insert(tx.start_with_new_execution(
                &planned.plan,
                &portal.params,
                StatementCallerKind::Client,
            ));
            statement.move_to_subtransaction(portal.savepoint_level);
        }
        Ok(())
    }
}

/// Whether a portal can be executed. A statement that returns no rows runs only once. A statement that returns rows can
/// be executed again after it has finished, and then returns none.
fn can_execute_portal(portal: &Portal) -> bool {
    match portal.state {
        PortalState::Bound | PortalState::Suspended => true,
        PortalState::Finished => portal.prepared.returns_rows(),
        PortalState::Failed => false,
    }
}

fn missing_plan_error() -> PgError {
    PgError::internal("a portal has no plan for its statement")
}
