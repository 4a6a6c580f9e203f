//! The simple query protocol: one message, any number of statements.

use crate::session::Session;
use crate::statement_statistics::text_with_comments;
use redoubt_analyze::Params;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult, Severity};
use redoubt_functions::{Datum, timestamp};
use redoubt_sql::tree::{Statement, StatementKind, UtilityStatement};
use redoubt_statement::block::BlockState;
use redoubt_statement::client::Client;
use redoubt_statement::run::{BoundParams, PlannedStatement};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::Interrupt;
use std::borrow::Cow;
use std::sync::Arc;

impl Session {
    /// Executes the statements of a Query message. A statement's error is sent to the client.
    ///
    /// # Errors
    /// Returns only fatal errors, which end the connection.
    pub fn simple_query(&mut self, text: &str, client: &mut dyn Client) -> PgResult<()> {
        self.begin_message();
        let text = &*match self.to_standard_conforming_text(text) {
            Ok(text) => text,
            Err(error) => return self.reject_message(error, text, client),
        };
        self.report_running(text);
        let result = self.run_with_logging(text, None, |session| session.run_statements(text, client));
        self.stop_statement_timer();
        let settled = self.finish_command(result, text, client);
        self.report_idle();
        settled
    }

    /// Fails the current transaction as an error would, unless it has failed already, and marks the session as idle.
    pub fn abandon_statement(&mut self) {
        self.stop_statement_timer();
        self.handle_statement_failure();
        self.report_idle();
    }

    /// Reports a message that could not be parsed, with the same effects as a failed statement.
    ///
    /// # Errors
    /// Returns only fatal errors.
    pub fn reject_message(&mut self, error: PgError, text: &str, client: &mut dyn Client) -> PgResult<()> {
        self.stop_statement_timer();
        let settled = self.finish_command(Err(error), text, client);
        self.report_idle();
        settled
    }

    /// Rewrites a client's text to its equivalent under `standard_conforming_strings = on`, which all other code
    /// assumes.
    pub(crate) fn to_standard_conforming_text<'t>(&self, text: &'t str) -> PgResult<Cow<'t, str>> {
        if memchr::memchr2(b'\\', b'&', text.as_bytes()).is_none() {
            return Ok(Cow::Borrowed(text));
        }
        self.tx().backslash_settings().rewrite_to_standard_strings(text, |warning, _| {
            if self.settings.bool(Parameter::EscapeStringWarning) {
                self.emit_notice_for_statement(&warning, text);
            }
        })
    }

    /// Prepares the session for a newly received client message.
    pub(crate) fn begin_message(&mut self) {
        self.has_client = true;
        self.reset_for_next_request();
    }

    /// Prepares for a message or a background job: sets the statement timestamp, and clears a cancel that arrived after
    /// the previous statement ended.
    pub(crate) fn reset_for_next_request(&mut self) {
        self.info.statement_timestamp_us = timestamp::now_us();
        self.info.backend.interrupts().clear(Interrupt::Cancel);
        self.info.backend.interrupts().clear(Interrupt::OutOfThreads);
        self.add_dependency_on_async_commits();
        self.apply_reloaded_settings();
        self.clear_exported_snapshot();
    }

    /// If `result` is an error, sends it to the client and rolls back the failed work. Fatal errors are returned
    /// instead.
    pub(crate) fn finish_command(
        &mut self,
        result: PgResult<()>,
        text: &str,
        client: &mut dyn Client,
    ) -> PgResult<()> {
        let Err(error) = result else { return Ok(()) };
        let error = self.with_collation_hint(error);
        redoubt_buffer::UsageCounter::Deadlocks
            .record((error.code() == redoubt_error::code::T_R_DEADLOCK_DETECTED).into());
        self.count_error(&error);
        redoubt_error::corruption::report_if_corruption(&error, Some(&*self.info.database_name));
        let is_fatal =
            error.fields().severity >= Severity::Fatal || self.settings.bool(Parameter::ExitOnError);
        if !is_fatal {
            self.log_error(&error, text);
        }
        self.handle_statement_failure();
        self.log_temporary_files();
        if is_fatal {
            return Err(error.with_severity(Severity::Fatal));
        }
        client.send_report(&error, text);
        Ok(())
    }

    /// Adds a hint about collation versions to errors that occur while a dump is being restored, because only a dump
    /// that creates its database records that database's sort order. A restore session is recognized by two
    /// settings that pg_dump's script turns off.
    fn with_collation_hint(&self, error: PgError) -> PgError {
        use redoubt_error::code::{CHECK_VIOLATION, INVALID_OBJECT_DEFINITION};
        let is_restore = !self.settings.bool(Parameter::CheckFunctionBodies)
            && !self.settings.bool(Parameter::RowSecurity);
        let may_be_order = [CHECK_VIOLATION, INVALID_OBJECT_DEFINITION].contains(&error.code());
        if !is_restore || !may_be_order || error.fields().hint.is_some() {
            return error;
        }
        error.hint(
            "If the dumped database sorted text differently, create this one with redoubt.collation_version set to \
             icu4x-2.4 (Redoubt 0.5.0 or earlier), glibc-2.28 (0.6.0) or glibc-2.26-r2 (Amazon RDS and Aurora).",
        )
    }

    fn run_statements(&mut self, text: &str, client: &mut dyn Client) -> PgResult<()> {
        if self.replication_connection.is_some() && self.run_replication_command(text, client)? {
            return Ok(());
        }
        self.start_statement_timer()?;
        self.move_past_online_rewrites();
        let began = self.capture_baseline();
        let known = self.transaction_statement_cache.get_mut().get_mut(text).cloned();
        if known.is_none()
            && let Some(tag) = self.run_from_cache(text, client)?
        {
            self.record_statement_statistics(began, text, &tag);
            self.end_simple_statement(true)?;
            self.complete_command(&tag, client);
            return Ok(());
        }
        let statements = match known {
            Some(statements) => statements,
            None => self.parse_text(text)?,
        };
        if statements.is_empty() {
            // An empty query does nothing, and is accepted even in a failed transaction block.
            client.empty_query();
            return Ok(());
        }
        self.replace_unnamed_portal()?;
        let several = statements.len() > 1;
        let last = statements.len() - 1;
        for (index, statement) in statements.iter().enumerate() {
            statement.notices.iter().for_each(|notice| self.emit_notice_for_statement(notice, text));
            if several {
                self.transaction_block.begin_implicit();
                self.report_substatement(&text[statement.text_range.clone()]);
            }
            self.start_statement_timer()?;
            self.move_past_online_rewrites();
            let began = self.capture_baseline();
            let own = &text[statement.text_range.clone()];
            // The meaning of backslashes was fixed when the whole text was read, and a SET may have changed it since. A
            // hint comment may be outside the statement's own text.
            let may_be_cached =
                several && statement.notices.is_empty() && !own.contains('\\') && !statement.kind.has_hints();
            let cached = if may_be_cached { self.run_from_cache(own, client)? } else { None };
            let audited = if several { own } else { text };
            let tag = cached.map_or_else(|| self.run_statement(statement, text, audited, client), Ok)?;
            let counted =
                if several && began.is_some() { text_with_comments(text, &statements, index) } else { text };
            self.count_parsed_statement(began, statement, counted, &tag);
            // Outside a transaction block, commit before reporting that the last statement succeeded.
            self.end_simple_statement(index == last)?;
            self.complete_command(&tag, client);
            // Each statement has its own timeout.
            self.stop_statement_timer();
        }
        Ok(())
    }

    /// Closes the unnamed portal, because a simple query replaces it.
    #[inline]
    fn replace_unnamed_portal(&self) -> PgResult<()> {
        if self.portals.is_empty() {
            return Ok(());
        }
        self.portals.close_unnamed();
        self.save_portals_before_statement()
    }

    /// Parses a query string. Transaction control statements such as BEGIN and COMMIT are cached, because every
    /// transaction sends them.
    fn parse_text(&self, text: &str) -> PgResult<Arc<[Statement]>> {
        self.info.shared.metrics.count_parse();
        let statements: Arc<[Statement]> = redoubt_sql::parse(text)?.into();
        let is_frame = |statement: &Statement| {
            matches!(&statement.kind, StatementKind::Utility(utility)
                if matches!(**utility, UtilityStatement::Transaction(_)))
                && statement.notices.is_empty()
        };
        if statements.iter().all(is_frame) {
            self.transaction_statement_cache.borrow_mut().insert(text.to_string(), statements.clone());
        }
        Ok(statements)
    }

    /// Commits the implicit transaction of a statement or message outside a transaction block.
    pub(crate) fn commit_implicit_transaction(&mut self) -> PgResult<()> {
        match self.transaction_block.state() {
            BlockState::Idle | BlockState::Implicit => {
                self.transaction_block.end_implicit();
                self.commit().map(drop)
            }
            BlockState::InProgress | BlockState::Failed => Ok(()),
        }
    }

    /// Runs a single statement with the cached plan of a statement that has the same normalized text. Returns `None` if
    /// there is no such plan.
    fn run_from_cache(&mut self, text: &str, client: &mut dyn Client) -> PgResult<Option<String>> {
        if self.transaction_block.state() == BlockState::Failed {
            return Ok(None);
        }
        let Some(normalised) = redoubt_sql::normalise(text) else { return Ok(None) };
        self.replace_unnamed_portal()?;
        self.tx().ensure_transaction()?;
        let Some((planned, scope, params)) = self.tx().cached_plan_for_text(text, normalised)? else {
            return Ok(None);
        };
        self.run_planned(&scope, &planned, &params, text, client).map(Some)
    }

    /// Sends the row description and runs a plan.
    fn run_planned(
        &self,
        scope: &StatementScope<'_>,
        planned: &PlannedStatement,
        params: &[Datum],
        text: &str,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        self.report_plan(&planned.plan);
        self.count_planning_time(&planned.plan);
        // The parameters are constants extracted from the text, so they are not audited as parameters.
        let mut audit =
            self.tx().audit_plan(&planned.plan, Some(self.audited_text(text)), BoundParams::default())?;
        let columns = &planned.columns;
        if !columns.is_empty() || planned.plan.command == CommandType::Select {
            client.send_reusable_row_description(columns)?;
        }
        let tag = match planned.plan.rule_generated_plans.is_some() && columns.is_empty() {
            true => self.tx().run_rule_actions(scope, &planned.plan, params, client)?,
            false => self.tx().run_plan(scope, planned, params, columns, client)?,
        };
        audit.finish_with_tag(&tag);
        self.tx().txn().advance_command()?;
        let command = scope.snapshot.command();
        let ran_no_other_command = self.tx().txn().command().get() == command.get() + 1;
        self.state.triggers.unfinished_command.set(ran_no_other_command.then_some(command));
        Ok(tag)
    }

    /// Ends a statement of a simple query, and with `is_last` its implicit transaction.
    fn end_simple_statement(&mut self, is_last: bool) -> PgResult<()> {
        let result = if is_last { self.commit_implicit_transaction() } else { Ok(()) };
        self.state.triggers.unfinished_command.set(None);
        result
    }

    /// Runs one statement of `text` and returns its command tag. `own` is the text of this statement alone.
    fn run_statement(
        &mut self,
        statement: &Statement,
        text: &str,
        own: &str,
        client: &mut dyn Client,
    ) -> PgResult<String> {
        self.tx().record_statement_text(text, statement.text_range.start);
        if let StatementKind::Utility(utility) = &statement.kind {
            if let UtilityStatement::Show { name } = &**utility {
                // Send the row description before the rows, but only once SHOW is known to succeed.
                self.transaction_block.check_not_failed()?;
                self.check_show_will_succeed(name.as_deref())?;
                client.row_description(&crate::show::result_columns(name.as_deref()))?;
            }
            if let UtilityStatement::Explain(explain) = &**utility {
                self.transaction_block.check_not_failed()?;
                client.row_description(&crate::explain::result_columns(explain))?;
            }
            let frame =
                self.tx().begin_utility_audit(utility, self.audited_text(own), BoundParams::default());
            let tag = self.run_client_utility(utility, text, BoundParams::default(), client);
            self.tx().end_utility_audit(frame, &tag);
            return tag;
        }
        self.transaction_block.check_not_failed()?;
        let dml = statement
            .kind
            .as_dml()
            .ok_or_else(|| PgError::internal("a statement is either planned or a utility"))?;
        self.tx().ensure_transaction()?;
        let planned = self.tx().plan(&dml, &Params::with_fixed_types(Vec::new()))?;
        self.run_planned(&StatementScope::current(self.tx())?, &planned, &[], own, client)
    }
}
